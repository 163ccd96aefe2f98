//! Prints the batches and records of log segments and metadata snapshots.

use std::fs::File;
use std::os::unix::fs::FileExt;
use std::path::Path;

use super::options::number;
use super::{
    Dump, Failure, absolute, base_offset, decoders, exception, file_name, note_mismatch,
    number_in_name, refused,
};
use vltava_log::data_keys::KeyReader;
use vltava_log::encryption::{MasterKeys, is_encrypted};
use vltava_log::reference::{Reference, is_reference};
use vltava_protocol::wire::records::{
    Batch, BatchHeader, ControlType, EndTxnMarker, Record, RecordsError,
};
use vltava_tools::key_file::{self, vault_settings};
use vltava_tools::progress::Progress;

/// The number of bytes of a batch up to and including its format version. They include its length.
const FRONT: u64 = 17;
/// The bytes of a batch that its length does not count: the base offset and the length itself.
const LOG_OVERHEAD: u64 = 12;
/// The smallest length that Kafka accepts, which is that of an empty record in format 0.
const RECORD_OVERHEAD: i32 = 14;
/// The limit for the decompressed records of one batch.
pub(super) const UNPACKED_MAX: usize = i32::MAX as usize;

/// A segment, read batch by batch.
pub(super) struct LogFile<'f> {
    file: File,
    path: &'f Path,
    /// The file position at which reading stops.
    end: u64,
    /// The file's size in bytes.
    pub(super) size: u64,
}

impl<'f> LogFile<'f> {
    /// Opens `path` to read at most its first `max_bytes`.
    pub(super) fn open(path: &'f Path, max_bytes: u64) -> Result<Self, Failure> {
        let file = File::open(path).map_err(|error| refused(path, &error))?;
        let size = file.metadata().map_err(|error| refused(path, &error))?.len();
        Ok(Self { file, path, end: size.min(max_bytes), size })
    }

    /// Limits reading to `bytes` from `position` on.
    pub(super) fn slice(&mut self, position: u64, bytes: u64) -> Result<(), Failure> {
        if position > self.size {
            let file = self.path.display();
            let what = format!("FileRecords(size={0}, file={file}, start=0, end={0})", self.size);
            let message = format!("Slice from position {position} exceeds end position of {what}");
            return Err(exception(message));
        }
        self.end = self.size.min(position.saturating_add(bytes));
        Ok(())
    }

    /// Reads the bytes of the batch at `position`. Returns `None` if no whole batch is left.
    pub(super) fn read(&self, position: u64) -> Result<Option<Vec<u8>>, Failure> {
        if position.saturating_add(FRONT) >= self.end {
            return Ok(None);
        }
        let mut front = [0; FRONT as usize];
        self.file.read_exact_at(&mut front, position).map_err(|error| self.unreadable(&error))?;
        let length = i32::from_be_bytes([front[8], front[9], front[10], front[11]]);
        if length < RECORD_OVERHEAD {
            let what = format!(
                "A length of {length} bytes is too short for any record, which needs {RECORD_OVERHEAD}"
            );
            let message = format!("{what} in file {}.", self.path.display());
            return Err(exception(message));
        }

        let length = u64::from(length.unsigned_abs());
        if position + LOG_OVERHEAD + length > self.end {
            return Ok(None);
        }
        let mut bytes = vec![0; (LOG_OVERHEAD + length) as usize];
        self.file.read_exact_at(&mut bytes, position).map_err(|error| self.unreadable(&error))?;
        Ok(Some(bytes))
    }

    fn unreadable(&self, error: &std::io::Error) -> Failure {
        exception(format_args!("{}: {error}", self.path.display()))
    }
}

pub(super) fn batch(bytes: &[u8]) -> Result<Batch<'_>, Failure> {
    Batch::parse(bytes).map_err(failure)?.ok_or_else(|| exception("the batch is cut off"))
}

/// The exception that Kafka's tool throws for an invalid batch.
pub(super) fn failure(error: RecordsError) -> Failure {
    match error {
        RecordsError::Codec(_) | RecordsError::Decompress(_) | RecordsError::TooMuch(_) => {
            exception(error)
        }
        RecordsError::Record(_) => {
            exception(format_args!("org.apache.kafka.common.InvalidRecordException: {error}"))
        }
        _ => exception(format_args!(
            "org.apache.kafka.common.errors.CorruptRecordException: {error}"
        )),
    }
}

impl Dump<'_> {
    /// Prints the batches of a segment or a snapshot, and their records if the options ask for them.
    pub(super) fn log(&mut self, file: &Path) -> Result<(), Failure> {
        let max_bytes = number("max-bytes", self.options.max_bytes.as_deref(), i32::MAX)?;
        // The command line names a decoder class that is not one of Kafka's own.
        if let Some(class) = self.options.foreign_class.as_ref() {
            let message = format!("There is no decoder {class}: no Java class is loaded.");
            return Err(exception(message));
        }
        self.print_heading(file)?;
        let log = LogFile::open(file, u64::try_from(max_bytes).unwrap_or(0))?;
        // The keys for an encrypted log, if the options name the master keys.
        let keys = self.keys(file)?;

        let mut position = 0;
        let mut last_offset = -1;
        let mut progress = Progress::beside_output("KiB", log.size / 1024);
        while let Some(bytes) = log.read(position)? {
            let batch = batch(&bytes)?;
            writeln!(self.out, "{}", describe(&batch, position)?)?;

            // Vltava can encrypt the records of a batch. They are printed only if the keys were
            // given.
            if self.options.deep_iteration || self.options.print_data_log {
                if !is_encrypted(batch.header()) {
                    self.print_records(&batch, file, &mut last_offset)?;
                } else if let Some(keys) = &keys {
                    let plain = keys.decrypt(&batch).map_err(exception)?;
                    self.print_records(&self::batch(&plain)?, file, &mut last_offset)?;
                } else {
                    writeln!(self.out, "| encrypted: --encryption-keys FILE shows the records")?;
                }
            }
            position += bytes.len() as u64;
            progress.at(position / 1024);
        }
        progress.end();

        // Bytes after the last batch are invalid, unless `--max-bytes` has ended the reading early.
        let is_unlimited = max_bytes == i32::MAX;
        if is_unlimited && log.size > position {
            let trailing = log.size - position;
            writeln!(self.out, "Found {trailing} invalid bytes at the end of {}", file_name(file))?;
        }
        Ok(())
    }

    /// Opens the data keys in the directory of `file`, if the options name the master keys.
    fn keys(&self, file: &Path) -> Result<Option<KeyReader>, Failure> {
        let Some(path) = &self.options.encryption_keys else { return Ok(None) };
        let masters = key_file::open(path, || vault_settings(self.options.vault_config.as_deref()))
            .map_err(exception)?;
        let file = absolute(file);
        let dir = Path::new(&file).parent().unwrap_or(Path::new("/"));
        Ok(KeyReader::open(dir, MasterKeys::new(masters)))
    }

    /// Prints the line before the batches, which depends on the kind of file.
    fn print_heading(&mut self, file: &Path) -> Result<(), Failure> {
        let name = file_name(file);
        if name.starts_with(vltava_log::journal::KEPT) {
            writeln!(self.out, "Batches from a journal")?;
        } else if name.ends_with(".log") {
            writeln!(self.out, "Log starting offset: {}", base_offset(file)?)?;
        } else if name == "bootstrap.checkpoint" {
            writeln!(self.out, "KRaft bootstrap snapshot")?;
        } else {
            let (offset, epoch) = snapshot_id(name)?;
            writeln!(self.out, "Snapshot end offset: {offset}, epoch: {epoch}")?;
        }
        Ok(())
    }

    /// Prints the records of a batch. `last_offset` is the offset of the previous record, by which
    /// gaps are noticed.
    ///
    /// In a diskless topic, a batch can be a *reference*: its records lie in object storage, and
    /// the log only says where. Then that location is printed.
    fn print_records(
        &mut self,
        batch: &Batch<'_>,
        file: &Path,
        last_offset: &mut i64,
    ) -> Result<(), Failure> {
        let reference = Reference::parse(batch).map_err(exception)?;
        if let Some(Reference { object, position, size, crc, .. }) = reference {
            *last_offset = batch.header().last_offset();
            writeln!(
                self.out,
                "| object: {} position: {position} size: {size} crc: {crc}",
                object.path()
            )?;
            return Ok(());
        }

        let payload = batch.payload(UNPACKED_MAX).map_err(failure)?;
        for record in payload.records() {
            let record = record.map_err(failure)?;
            if record.offset != last_offset.wrapping_add(1) {
                // Only note the gap. All are reported together at the end.
                note_mismatch(&mut self.complaints.gaps, file, (*last_offset, record.offset));
            }
            *last_offset = record.offset;

            let mut line = String::new();
            if !self.options.skip_record_metadata {
                line = describe_record(batch.header(), &record)?;
            }
            if self.options.print_data_log && !batch.header().is_control() {
                let mut separator = if self.options.skip_record_metadata { "| " } else { " " };
                let printed = decoders::print(self.options.decoder, &record);
                // As in Kafka, the record's metadata is printed even if its content cannot be
                // decoded.
                let (key, value) = printed.inspect_err(|_| {
                    let _ = write!(self.out, "{line}");
                })?;
                if let Some(key) = key {
                    line = line + separator + "key: " + &key;
                    separator = " ";
                }
                if let Some(value) = value {
                    line = line + separator + "payload: " + &value;
                }
            }
            writeln!(self.out, "{line}")?;
        }
        Ok(())
    }
}

/// The offset and the epoch in a snapshot's name: twenty digits, a dash, ten digits.
fn snapshot_id(name: &str) -> Result<(i64, i32), Failure> {
    let part = |from: usize, to: usize| {
        name.get(from..to).ok_or_else(|| {
            let message = format!("{name} is not the name of a snapshot.");
            exception(message)
        })
    };
    let offset = part(0, 20)?;
    let epoch = part(21, 31)?;
    Ok((number_in_name(offset)?, number_in_name(epoch)?))
}

/// A number as Java's `OptionalLong` prints it.
pub(super) fn optional(value: Option<i64>) -> String {
    value.map_or_else(|| "OptionalLong.empty".to_owned(), |value| format!("OptionalLong[{value}]"))
}

/// Formats the header of the batch at `position` as Kafka's tool does.
fn describe(batch: &Batch<'_>, position: u64) -> Result<String, Failure> {
    // In place of a codec there may be two values that are Vltava's own: the records are encrypted,
    // or the batch is a reference to records in object storage.
    let header = batch.header();
    let codec = if is_encrypted(header) {
        "encrypted"
    } else if is_reference(header) {
        "reference"
    } else {
        header.codec().map_err(failure)?.name()
    };

    Ok(format!(
        "baseOffset: {} lastOffset: {} count: {} baseSequence: {} lastSequence: {} producerId: {} producerEpoch: {} \
         partitionLeaderEpoch: {} isTransactional: {} isControl: {} deleteHorizonMs: {} position: {position} {}: {} \
         size: {} magic: {} compresscodec: {} crc: {} isvalid: {}",
        header.base_offset,
        header.last_offset(),
        header.records_count,
        header.base_sequence,
        header.last_sequence(),
        header.producer_id,
        header.producer_epoch,
        header.partition_leader_epoch,
        header.is_transactional(),
        header.is_control(),
        optional(header.delete_horizon_ms()),
        header.timestamp_type().name(),
        header.max_timestamp,
        header.size_in_bytes(),
        BatchHeader::MAGIC,
        codec,
        header.crc,
        batch.check_crc().is_ok(),
    ))
}

fn describe_record(batch: &BatchHeader, record: &Record<'_>) -> Result<String, Failure> {
    let size = |field: Option<&[u8]>| field.map_or(-1, |bytes| bytes.len() as i64);
    let headers: Vec<_> = record.headers.map(|header| header.key_text()).collect();
    let mut line = format!(
        "| offset: {} {}: {} keySize: {} valueSize: {} sequence: {} headerKeys: [{}]",
        record.offset,
        batch.timestamp_type().name(),
        record.timestamp,
        size(record.key),
        size(record.value),
        record.sequence,
        headers.join(","),
    );
    if batch.is_control() {
        line += &describe_control(record)?;
    }
    Ok(line)
}

fn describe_control(record: &Record<'_>) -> Result<String, Failure> {
    let kind = ControlType::parse(record.key).map_err(failure)?;
    Ok(match kind {
        ControlType::Abort | ControlType::Commit => {
            let epoch = EndTxnMarker::decode(record.value).map_err(failure)?.coordinator_epoch;
            format!(" endTxnMarker: {} coordinatorEpoch: {epoch}", kind.name())
        }
        ControlType::Unknown(id) => format!(" controlType: {}({id})", kind.name()),
        kind => decoders::control(kind, record.value)?,
    })
}
