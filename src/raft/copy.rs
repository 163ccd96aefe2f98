//! Reads a copy of the metadata log outside a running quorum, without changing it, for
//! `vltava storage recover`. Also writes the snapshot from which the recovered quorum starts.

use std::io;
use std::path::Path;
use std::sync::Arc;

use crate::batch;
use crate::lineage::guard::Objection;
use crate::lineage::ledger::{HISTORY, Ledger, Stored};
use crate::lineage::{Lineage, Span};
use crate::log_repair::{IntactBatches, segments};
use crate::machine::history::History;
use crate::store::{control_records, provenance, replay};
use crate::voters::VoterSet;
use vltava_log::files::disk::Disk;
use vltava_log::files::{File, Files};
use vltava_log::scan::{ScanError, Scanner};
use vltava_metadata::snapshot::{self, SnapshotId};
use vltava_metadata::{Image, Loader};
use vltava_protocol::error::Error;
use vltava_protocol::types::Offset;
use vltava_protocol::wire::records::{Batch, checksum};

/// Opens a file to read it. A copy may be on a volume that cannot be written.
pub(crate) fn open(files: &dyn Files, path: &Path) -> io::Result<Arc<dyn File>> {
    use io::ErrorKind::{PermissionDenied, ReadOnlyFilesystem};
    files.open(path).or_else(|error| match error.kind() {
        PermissionDenied | ReadOnlyFilesystem if files.is_disk() => Disk::open_to_read(path),
        _ => Err(error),
    })
}

/// Calls `visit` for the batches of each segment in `dir`. A damaged batch ends its segment, and
/// the scan goes on with the next segment.
pub(crate) fn scan(
    files: &dyn Files,
    dir: &Path,
    mut visit: impl FnMut(&Batch<'_>),
) -> Result<(), Error> {
    for (base, path) in segments(files, dir)? {
        if let Err(ScanError::Io(error)) = scan_segment(files, &path, base, &mut visit) {
            return Err(Error::io(path.display())(error));
        }
    }
    Ok(())
}

fn scan_segment(
    files: &dyn Files,
    path: &Path,
    base: Offset,
    visit: &mut impl FnMut(&Batch<'_>),
) -> Result<(), ScanError> {
    let file = open(files, path).map_err(ScanError::Io)?;
    let mut scanner = Scanner::batches(&*file, 0, file.len().map_err(ScanError::Io)?, base);
    while let Some(found) = scanner.next_header()? {
        let batch = scanner.batch(&found)?;
        batch.check_crc()?;
        visit(&batch);
    }
    Ok(())
}

/// Keeps the node of the log in `dir` out of elections until a leader has answered it. Returns the file's name.
///
/// Errors: `Io`.
pub fn abstain(files: &dyn Files, dir: &Path) -> Result<String, Error> {
    Stored { objection: Some(Objection::Rejoining), ..Stored::default() }.write(files, dir)?;
    Ok(HISTORY.to_owned())
}

/// The contents of a directory `__cluster_metadata-0`.
#[derive(Clone, Debug)]
pub struct MetadataCopy {
    /// The metadata at the end of the log, which may have been committed even if this node has not heard so.
    pub image: Image,
    /// The log end offset, and the epoch of the last record.
    pub end: SnapshotId,
    /// The voters in the log; none if the settings name them.
    pub voters: Arc<VoterSet>,
    /// Whether a recovery has written this copy, and no node has opened it since.
    pub is_unused: bool,
    lineage: Lineage,
}

impl MetadataCopy {
    /// Rebuilds the metadata from the latest snapshot in `dir` and all records after it. Returns
    /// `None` if that gives no `metadata.version`, which means that the copy has no metadata.
    ///
    /// Errors: `Io`; `Corrupt` if more is lost than a partly written batch at the end.
    pub fn read(files: &dyn Files, dir: &Path) -> Result<Option<Self>, Error> {
        let latest = snapshot::list(files, dir)?.pop().unwrap_or_default();
        let mut loader = Loader::default();
        // The history of the voters and of `kraft.version`, from the control records.
        let mut history = History::default();
        let mut end = latest;
        if latest.offset > 0 {
            let bytes = snapshot::read(files, dir, latest)?;
            let (image, contents) = snapshot::image(&bytes, latest)?;
            history.restart_at(latest.offset, &control_records(contents));
            loader = Loader::new(image);
        }

        // The lineage tells which leader wrote which offsets. The node has also noted beside its
        // log how far that log was committed.
        let Ledger { mut lineage, noted_commit, .. } = Ledger::read(files, dir, latest)?;
        let segments = segments(files, dir)?;
        let intact = IntactBatches::read(files, &segments, latest.offset)?;
        for decoded in batch::decode(&intact.contiguous) {
            let batch::Decoded { batch, control } = decoded?;
            for (offset, record) in (batch.first..).zip(&control) {
                history.add(offset, record);
            }
            replay(&mut loader, &batch)?;
            // This only moves the loader's image to this batch. The image is read after the loop.
            loader.take(provenance(&batch));
            end = SnapshotId::from_provenance(provenance(&batch));
        }

        // Intact batches after a gap prove that records are lost. So does a committed offset or a
        // segment that lies beyond the replayed end.
        let last_base = segments.last().map(|(base, _)| *base);
        let proven_end = noted_commit.max(last_base.unwrap_or(0));
        if !intact.separated.is_empty() || proven_end > end.offset {
            let why = format!("records are damaged or missing at offset {}", end.offset);
            return Err(Error::Corrupt(why));
        }

        let image = loader.image().clone();
        let voters = history.voters().clone();
        if image.features.metadata_version.is_none() {
            return Ok(None);
        }

        // Note whether the copy is the result of an earlier recovery from which no node has run
        // yet. That is so if a recovery has written its last records, and no node has begun a
        // segment at its end since.
        lineage.push(Span::for_snapshot(end));
        let is_recovery = lineage.spans.last().is_some_and(|span| span.is_recovery);
        let is_unused = is_recovery && last_base < Some(end.offset);
        Ok(Some(Self { image, end, voters, is_unused, lineage }))
    }

    /// Returns an offset at which the two copies contradict each other, if there is one.
    pub fn conflict(&self, other: &Self) -> Option<Offset> {
        self.lineage.conflict(&other.lineage)
    }

    /// Whether this history was recovered from a copy that ended before `other` does.
    pub fn was_recovered_without(&self, other: &Self) -> bool {
        self.lineage.recovery_after(&other.lineage).is_some_and(|(end, _)| end < other.end.offset)
    }

    /// Whether this copy is an unused recovery from `source`.
    pub fn is_made_from(&self, source: &Self) -> bool {
        let start = self.lineage.spans.last().map(|span| span.start);
        let continues = start == Some(source.end.offset) || self.end == source.end;
        self.is_unused && continues && self.conflict(source).is_none()
    }

    /// Continues this copy's history in `dir` with the encoded snapshot `bytes`, whose `id` must
    /// lie beyond all records there. Returns the names of the written files.
    ///
    /// The snapshot is written last, and commits the recovery: a node that finds it drops the older
    /// log, and a node that does not find it drops the new lineage. Equal snapshots give equal
    /// lineages, so several voters can be recovered separately.
    ///
    /// Errors: `Io`.
    pub fn continue_in(
        &self,
        files: &dyn Files,
        dir: &Path,
        id: SnapshotId,
        bytes: &[u8],
    ) -> Result<[String; 2], Error> {
        let mut lineage = Lineage { committed: id.offset, ..self.lineage.clone() };

        // A repeated recovery replaces the span of the previous one, if no node has used that.
        let unused = if self.is_unused { lineage.spans.pop() } else { None };
        let start = unused.map_or(lineage.end(), |span| span.start);
        let mark = Some(checksum(bytes));
        lineage.push(Span { epoch: id.epoch, start, end: id.offset, mark, is_recovery: true });

        Stored { lineage, ..Stored::default() }.write(files, dir)?;
        snapshot::write(files, dir, id, bytes)?;
        Ok([HISTORY.to_owned(), id.file_name()])
    }
}
