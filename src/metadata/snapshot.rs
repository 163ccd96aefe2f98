//! Snapshots of the metadata log, in Kafka's format (KIP-630): `<20 digits: end offset>-<10 digits: epoch>.checkpoint`.
//!
//! ```text
//! control batch   SnapshotHeader, and where kraft.version > 0: KRaftVersion, KRaftVoters
//! batches         the image's records, at most 1024 to a batch, offsets counted from the file's beginning
//! control batch   SnapshotFooter
//! ```
//!
//! The end offset is one beyond the last record in the snapshot, and the epoch is that record's. Other modules decide
//! when to write a snapshot.

use std::io;
use std::path::Path;

use bytes::Bytes;

use crate::delta::Delta;
use crate::features::MetadataVersion;
use crate::image::{Image, Provenance};
use crate::records::{for_each_record, record_version};
use vltava_log::files::{Durability, Files, remove_if_there, replace};
use vltava_protocol::error::Error;
use vltava_protocol::types::{LeaderEpoch, Millis, Offset};
use vltava_protocol::wire::codec::{Reader, Writer};
use vltava_protocol::wire::message::Message;
use vltava_protocol::wire::records::{Batch, BatchBuilder, ControlType, split};
use vltava_protocol::wire::stored::metadata::MetadataRecord;
use vltava_protocol::wire::stored::raft::{
    KRaftVersionRecord, SnapshotFooterRecord, SnapshotHeaderRecord, VotersRecord,
};
use vltava_runtime::faults;

/// The ending of every snapshot's file name.
pub(crate) const SUFFIX: &str = ".checkpoint";

/// A batch is closed at this many records, or at [`BATCH_BYTES_MAX`].
const BATCH_RECORDS_MAX: usize = 1_024;
const BATCH_BYTES_MAX: usize = 1 << 20;
/// The largest uncompressed size of one batch of metadata, in the log and in snapshots, in bytes. Kafka writes at most
/// 8 MiB. The limit protects against damaged data, and equals the amount that may wait to be written.
pub const BATCH_UNPACKED_MAX: usize = 256 << 20;

/// Identifies a snapshot by the position in the log that it reaches.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default)]
pub struct SnapshotId {
    /// One beyond the offset of the snapshot's last record.
    pub offset: Offset,
    /// The leader epoch of the snapshot's last record.
    pub epoch: LeaderEpoch,
}

impl SnapshotId {
    /// The id of the snapshot that a cluster is formatted with.
    pub const BOOTSTRAP: Self = Self { offset: 0, epoch: 0 };

    /// The id of a snapshot of an image that reaches up to `provenance`.
    pub const fn from_provenance(provenance: Provenance) -> Self {
        Self { offset: provenance.snapshot_offset(), epoch: provenance.epoch }
    }

    pub fn file_name(self) -> String {
        format!("{:020}-{:010}{SUFFIX}", self.offset, self.epoch)
    }

    /// The id in a snapshot's file name; none for other files.
    pub fn parse(file_name: &str) -> Option<Self> {
        let (offset, epoch) = file_name.strip_suffix(SUFFIX)?.split_once('-')?;
        let has_digits = |text: &str, count| {
            text.len() == count && text.bytes().all(|byte| byte.is_ascii_digit())
        };
        if !has_digits(offset, 20) || !has_digits(epoch, 10) {
            return None;
        }
        Some(Self { offset: offset.parse().ok()?, epoch: epoch.parse().ok()? })
    }
}

/// The data of a snapshot besides the image's records.
#[derive(Clone, PartialEq, Debug, Default)]
pub struct Contents {
    /// The append time of the snapshot's last record; 0 without records.
    pub last_contained_log_timestamp: Millis,
    /// The quorum's feature level.
    pub kraft_version: i16,
    /// The quorum's voters; none if the configuration names them.
    pub voters: Option<VotersRecord>,
}

/// Builds a snapshot in memory.
pub struct SnapshotWriter {
    /// Complete batches.
    out: Vec<u8>,
    /// The current batch.
    batch: BatchBuilder,
    /// The next offset, counted from the file's beginning. It is independent of the log's offsets.
    next_offset: Offset,
    epoch: LeaderEpoch,
    now: Millis,
}

impl SnapshotWriter {
    /// Begins the snapshot `id` at the time `now`.
    pub fn new(id: SnapshotId, contents: &Contents, now: Millis) -> Self {
        let batch = BatchBuilder::new();
        let mut writer = Self { out: Vec::new(), batch, next_offset: 0, epoch: id.epoch, now };

        let header = SnapshotHeaderRecord {
            last_contained_log_timestamp: contents.last_contained_log_timestamp,
            ..Default::default()
        };
        let mut control = writer.control_batch();
        control.append(now, Some(&ControlType::SnapshotHeader.key()), Some(&message(&header)));
        if contents.kraft_version > 0 {
            let version =
                KRaftVersionRecord { kraft_version: contents.kraft_version, ..Default::default() };
            control.append(now, Some(&ControlType::KraftVersion.key()), Some(&message(&version)));
            if let Some(voters) = &contents.voters {
                control.append(now, Some(&ControlType::KraftVoters.key()), Some(&message(voters)));
            }
        }

        writer.push(control);
        writer.batch = writer.data_batch();
        writer
    }

    /// Adds a record in the version that a cluster at `version` writes. Fails if that version cannot express the
    /// record.
    pub fn append(
        &mut self,
        record: &MetadataRecord,
        version: MetadataVersion,
    ) -> Result<(), Error> {
        if self.batch.len() >= BATCH_RECORDS_MAX
            || self.batch.uncompressed_size() >= BATCH_BYTES_MAX
        {
            self.flush();
        }
        let value = record.encode(record_version(record, version)).map_err(corrupt)?;
        self.batch.append(self.now, None, Some(&value));
        Ok(())
    }

    pub fn finish(mut self) -> Bytes {
        // A deliberate bug, which the simulator must find: the last batch is dropped.
        if !faults::is_planted("snapshot-without-tail") {
            self.flush();
        }
        let mut control = self.control_batch();
        let footer = message(&SnapshotFooterRecord::default());
        control.append(self.now, Some(&ControlType::SnapshotFooter.key()), Some(&footer));
        self.push(control);
        self.out.into()
    }

    /// Closes the current batch, unless it is empty, and begins the next one.
    fn flush(&mut self) {
        if !self.batch.is_empty() {
            let batch = std::mem::take(&mut self.batch);
            self.push(batch);
            self.batch = self.data_batch();
        }
    }

    fn push(&mut self, batch: BatchBuilder) {
        self.next_offset += i64::try_from(batch.len()).unwrap_or(0);
        self.out.extend_from_slice(&batch.build());
    }

    fn data_batch(&self) -> BatchBuilder {
        BatchBuilder::new().base_offset(self.next_offset).partition_leader_epoch(self.epoch)
    }

    fn control_batch(&self) -> BatchBuilder {
        self.data_batch().control(true)
    }
}

impl std::fmt::Debug for SnapshotWriter {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("SnapshotWriter")
            .field("next_offset", &self.next_offset)
            .finish_non_exhaustive()
    }
}

/// The snapshot of `image`, made at the time `now`.
pub fn encode(image: &Image, contents: &Contents, now: Millis) -> Result<Bytes, Error> {
    let version = image.features.metadata_version();
    let mut writer =
        SnapshotWriter::new(SnapshotId::from_provenance(image.provenance), contents, now);
    let mut outcome = Ok(());
    image.visit_records(version, |record| {
        if outcome.is_ok() {
            outcome = writer.append(&record, version);
        }
    });
    outcome?;
    Ok(writer.finish())
}

/// Decodes a snapshot, and passes each metadata record to `visit`. Returns what its control records
/// say. Fails if the snapshot is damaged or incomplete.
pub fn decode(
    bytes: &[u8],
    mut visit: impl FnMut(MetadataRecord) -> Result<(), Error>,
) -> Result<Contents, Error> {
    let mut contents = Contents::default();
    let mut has_header = false;
    let mut has_footer = false;
    // The base offset and the epoch that the next batch must have.
    let mut expected = None;
    let mut batches = split(bytes);
    for batch in &mut batches {
        let batch = batch.map_err(corrupt)?;
        batch.check_crc().map_err(corrupt)?;
        if has_footer {
            return Err(corrupt("there is data after the footer"));
        }

        // All batches must have the same epoch, and no offset may be missing. This detects pieces
        // of two snapshots in one file.
        let epoch = batch.header().partition_leader_epoch;
        if expected.is_some_and(|expected| expected != (batch.header().base_offset, epoch)) {
            return Err(corrupt("its batches have a gap or differing epochs"));
        }
        expected = Some((batch.header().next_offset(), epoch));

        if batch.header().is_control() {
            decode_control(&batch, &mut contents, &mut has_header, &mut has_footer)?;
        } else if has_header {
            for_each_record(&batch, BATCH_UNPACKED_MAX, |_, record| visit(record))?;
        }
        // The first batch must have brought the header.
        if !has_header {
            return Err(corrupt("it does not begin with a header"));
        }
    }

    if !has_footer {
        return Err(corrupt("it ends without a footer"));
    }
    // Bytes that are no whole batch end the loop without an error.
    if batches.position() != bytes.len() {
        return Err(corrupt("there is data after the footer"));
    }
    Ok(contents)
}

/// Reads the records of a control batch into `contents`, and sets `has_header` or `has_footer` when
/// it meets those.
fn decode_control(
    batch: &Batch<'_>,
    contents: &mut Contents,
    has_header: &mut bool,
    has_footer: &mut bool,
) -> Result<(), Error> {
    for record in batch.payload(BATCH_UNPACKED_MAX).map_err(corrupt)?.records() {
        let record = record.map_err(corrupt)?;
        let value = record.value.unwrap_or_default();

        match ControlType::parse(record.key).map_err(corrupt)? {
            ControlType::SnapshotHeader if !*has_header => {
                let header: SnapshotHeaderRecord = parse(value)?;
                contents.last_contained_log_timestamp = header.last_contained_log_timestamp;
                *has_header = true;
            }
            ControlType::KraftVersion => {
                contents.kraft_version = parse::<KRaftVersionRecord>(value)?.kraft_version
            }
            ControlType::KraftVoters => contents.voters = Some(parse(value)?),
            ControlType::SnapshotFooter => {
                // The footer has nothing of use, and is parsed only to check it.
                parse::<SnapshotFooterRecord>(value)?;
                *has_footer = true;
            }
            other => {
                return Err(corrupt(format_args!(
                    "unexpected control record of type {}",
                    other.name()
                )));
            }
        }
    }
    Ok(())
}

/// Decodes the image of the snapshot `id`.
pub fn image(bytes: &[u8], id: SnapshotId) -> Result<(Image, Contents), Error> {
    let mut delta = Delta::new(&Image::default());
    let contents = decode(bytes, |record| delta.replay(&record))?;
    let timestamp = contents.last_contained_log_timestamp;
    let provenance = Provenance { offset: id.offset - 1, epoch: id.epoch, timestamp };
    let (image, _) = delta.apply(provenance);
    Ok((image, contents))
}

/// The snapshots in the directory of the metadata log, oldest first; none if the directory does not exist.
pub fn list(files: &dyn Files, dir: &Path) -> Result<Vec<SnapshotId>, Error> {
    let entries = match files.list(dir) {
        Ok(entries) => entries,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
        Err(error) => return Err(Error::io(dir.display())(error)),
    };
    let mut ids: Vec<_> =
        entries.iter().filter_map(|entry| SnapshotId::parse(&entry.name)).collect();
    ids.sort_unstable();
    Ok(ids)
}

/// The bytes of the snapshot `id`.
pub fn read(files: &dyn Files, dir: &Path, id: SnapshotId) -> Result<Bytes, Error> {
    let path = dir.join(id.file_name());
    files.read(&path).map(Bytes::from).map_err(Error::io(path.display()))
}

/// Writes the snapshot `id` durably. A reader sees the whole file or none.
pub fn write(files: &dyn Files, dir: &Path, id: SnapshotId, bytes: &[u8]) -> Result<(), Error> {
    let path = dir.join(id.file_name());
    replace(files, &path, bytes, Durability::All).map_err(Error::io(path.display()))
}

/// Removes the snapshot `id`.
pub fn remove(files: &dyn Files, dir: &Path, id: SnapshotId) -> Result<(), Error> {
    let path = dir.join(id.file_name());
    remove_if_there(files, &path).map_err(Error::io(path.display()))
}

/// Encodes the value of a control record.
fn message(message: &impl Message) -> Bytes {
    let mut writer = Writer::new();
    message.encode(&mut writer, 0).expect("version 0 has every field that is set");
    writer.freeze()
}

/// Decodes the value of a control record.
fn parse<M: Message>(value: &[u8]) -> Result<M, Error> {
    M::decode(&mut Reader::new(Bytes::copy_from_slice(value)), 0).map_err(corrupt)
}

fn corrupt(what: impl std::fmt::Display) -> Error {
    Error::Corrupt(format!("metadata snapshot: {what}"))
}
