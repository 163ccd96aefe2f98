//! Keeps the lineage of a metadata log in two files beside it. The lineage is a list of *spans*:
//! the offsets of each epoch, with a *mark*, the checksum of the epoch's first batch.
//!
//! Kafka and earlier releases ignore these files, and may change the log meanwhile: so the log
//! decides, and a file that contradicts it, or is damaged, is not used.
//!
//! * `quorum-history` has the epochs that snapshots cover, and the node's objection to its controllers.
//!   If it cannot be decoded, a copy is kept before it is written again.
//! * `quorum-committed` has the end of the last committed change. It is overwritten in place and synced a little later,
//!   so that no commit waits for it.
//!
//! Each is a checksum, a space, and JSON.

use std::collections::VecDeque;
use std::io;
use std::path::Path;
use std::sync::Arc;

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::guard::Objection;
use super::{Lineage, Span, is_leader_change};
use crate::copy::scan;
use crate::peers::Address;
use vltava_log::files::{Durability, File, Files, replace, spare_unreadable};
use vltava_metadata::snapshot::SnapshotId;
use vltava_protocol::error::Error;
use vltava_protocol::types::{LeaderEpoch, Millis, Offset};
use vltava_protocol::wire::records::{Batch, BatchHeader, checksum};

pub(crate) const HISTORY: &str = "quorum-history";
const COMMITTED: &str = "quorum-committed";
/// The least time between two syncs of `quorum-committed`.
const SYNC_INTERVAL_MS: Millis = 1_000;
/// The most uncommitted changes that are tracked separately. Further changes extend the last entry.
const CHANGES_MAX: usize = 1_024;
/// A `NoOpRecord` as the only record of a batch.
const NO_OP: [u8; 11] = [20, 0, 0, 0, 1, 8, 1, 20, 0, 0, 0];

/// The contents of `quorum-history`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Stored {
    pub(crate) lineage: Lineage,
    /// The configured addresses with which this node last followed a leader.
    pub(crate) servers: Vec<Address>,
    /// The reason why this node does not follow its controllers.
    pub(crate) objection: Option<Objection>,
}

impl Stored {
    pub(crate) fn write(&self, files: &dyn Files, dir: &Path) -> Result<(), Error> {
        let path = dir.join(HISTORY);
        if let Ok(bytes) = files.read(&path)
            && decode::<Self>(&bytes).is_none()
        {
            spare_unreadable(files, &path, &bytes).map_err(Error::io(path.display()))?;
        }
        let written = replace(files, &path, encode(self).as_bytes(), Durability::All);
        written.map_err(Error::io(path.display()))
    }
}

/// The contents of `quorum-committed`: an offset, with the epoch and the mark of the record before it.
type Committed = (Offset, LeaderEpoch, Option<u32>);

/// Encodes `value` as a checksum, a space, and JSON. The JSON is padded, so that writing
/// `quorum-committed` in place covers all of its previous text.
fn encode(value: &impl Serialize) -> String {
    let json = serde_json::to_string(value).expect("numbers and texts can be written as JSON");
    format!("{:08x} {json:54}\n", checksum(json.as_bytes()))
}

/// Reads a file that [`encode`] has written. Returns `None` if it is missing or damaged.
fn read_file<T: DeserializeOwned>(files: &dyn Files, path: &Path) -> Result<Option<T>, Error> {
    let bytes = match files.read(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        read => read.map_err(Error::io(path.display()))?,
    };
    Ok(decode(&bytes))
}

fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Option<T> {
    let text = String::from_utf8_lossy(bytes);
    let (sum, json) = text.trim_end().split_once(' ')?;
    if u32::from_str_radix(sum, 16) != Ok(checksum(json.as_bytes())) {
        return None;
    }
    serde_json::from_str(json).ok()
}

/// The lineage of a log, and the state of its files.
#[derive(Debug, Default)]
pub(crate) struct Ledger {
    pub(crate) lineage: Lineage,
    pub(crate) stored: Stored,
    /// The offset in `quorum-committed` when it was read. A damaged log may end before it.
    pub(crate) noted_commit: Offset,
    /// The end offsets of the batches that change something, and are not known to be committed. An
    /// idle quorum writes only no-ops and changes of leader; a leader without those has lost
    /// nothing.
    changes: VecDeque<Offset>,
    /// `quorum-committed`, kept open once it has been written.
    file: Option<Arc<dyn File>>,
    /// Whether `file` was written since its last sync.
    is_unsynced: bool,
    /// The earliest time of the next sync of `file`.
    sync_at: Option<Millis>,
}

impl Ledger {
    /// Reads the lineage of the log in `dir`, whose latest snapshot is `latest`, by combining the
    /// log's batches with both files. Changes no file.
    pub(crate) fn read(files: &dyn Files, dir: &Path, latest: SnapshotId) -> Result<Self, Error> {
        // The file notes a committed offset. `epoch` and `mark` identify the span of the record
        // before that offset.
        let committed: Option<Committed> = read_file(files, &dir.join(COMMITTED))?;
        let (noted_commit, epoch, mark) = committed.unwrap_or_default();
        let mut ledger = Self { noted_commit, ..Self::default() };

        // Scan the log, to build its spans. `append` also lists in `changes` the batches that
        // change metadata and wait for their commit. A batch before the noted offset, or within the
        // snapshot, is committed already.
        scan(files, dir, |batch| {
            ledger.append(batch);
            if batch.header().next_offset() <= noted_commit.max(latest.offset) {
                ledger.changes.clear();
            }
        })?;

        // Where the log lacks the snapshot's last record, the snapshot's id stands in for it.
        let mut scanned = std::mem::take(&mut ledger.lineage);
        if latest.offset > 0 && scanned.before(latest.offset).is_none() {
            scanned.spans.retain(|span| span.start >= latest.offset);
            scanned.spans.insert(0, Span::for_snapshot(latest));
        }
        scanned.committed = latest.offset;

        // `quorum-history` adds the older epochs, unless the log is empty or contradicts it.
        ledger.stored = read_file(files, &dir.join(HISTORY))?.unwrap_or_default();
        let stored = &mut ledger.stored.lineage;
        if scanned.spans.is_empty() || stored.conflict(&scanned).is_some() {
            *stored = Lineage::default();
        }
        let mut lineage = stored.clone();
        for span in scanned.spans {
            lineage.push(span);
        }

        // `quorum-committed` counts only if the log still has the record that it describes.
        let has_noted_record = lineage.before(noted_commit).is_some_and(|span| {
            span.epoch == epoch
                && span.mark.zip(mark).is_none_or(|(in_log, in_file)| in_log == in_file)
        });
        lineage.committed = latest.offset.max(if has_noted_record { noted_commit } else { 0 });
        Ok(Self { lineage, ..ledger })
    }

    /// Creates `quorum-committed`, so that the next sync of the directory covers its name.
    pub(crate) fn create(files: &dyn Files, dir: &Path) -> io::Result<Arc<dyn File>> {
        let path = dir.join(COMMITTED);
        match files.open(&path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => files.create(&path),
            opened => opened,
        }
    }

    /// Notes a batch that was written to the log.
    pub(crate) fn append(&mut self, batch: &Batch<'_>) {
        self.lineage.append(batch);
        let is_idle = batch.bytes().get(BatchHeader::SIZE..) == Some(&NO_OP)
            || (batch.header().last_offset_delta == 0 && is_leader_change(batch));
        if !is_idle {
            self.changes.truncate(CHANGES_MAX - 1);
            self.changes.push_back(batch.header().next_offset());
        }
    }

    pub(crate) fn truncate(&mut self, end: Offset) {
        self.lineage.truncate(end);
        self.lineage.committed = self.lineage.committed.min(end);
        self.changes.retain(|change| *change <= end);
    }

    /// Writes the end of the last change below `high_watermark` to `quorum-committed`, without a
    /// sync. If the write fails, the offset is still known until the next restart.
    pub(crate) fn commit(&mut self, files: &dyn Files, dir: &Path, high_watermark: Offset) {
        let count = self.changes.partition_point(|end| *end <= high_watermark);
        let Some(end) = self.changes.drain(..count).next_back() else { return };
        self.lineage.committed = self.lineage.committed.max(end);

        let Some(span) = self.lineage.before(end) else { return };
        let text = encode(&(end, span.epoch, span.mark));
        let file = self.file.take().map_or_else(|| Self::create(files, dir), Ok);
        match file.and_then(|file| file.write_at(text.as_bytes(), 0).map(|()| file)) {
            Ok(file) => {
                self.file = Some(file);
                self.is_unsynced = true;
            }
            Err(error) => tracing::debug!(%error, "cannot store the committed offset"),
        }
    }

    /// Returns `quorum-committed` if it is time to sync it, which the caller must then do. `now` is
    /// monotonic.
    pub(crate) fn take_due(&mut self, now: Millis) -> Option<Arc<dyn File>> {
        if !self.is_unsynced || self.sync_at.is_some_and(|at| now < at) {
            return None;
        }
        self.is_unsynced = false;
        self.sync_at = Some(now + SYNC_INTERVAL_MS);
        self.file.clone()
    }

    /// Changes `quorum-history`. A full disk must not stop the quorum, so a failure is only logged.
    pub(crate) fn store(
        &mut self,
        files: &dyn Files,
        dir: &Path,
        change: impl FnOnce(&mut Stored),
    ) {
        let before = self.stored.clone();
        change(&mut self.stored);
        if self.stored != before
            && let Err(error) = self.stored.write(files, dir)
        {
            tracing::warn!(%error, "cannot store the history of the metadata log");
            self.stored.lineage = before.lineage;
        }
    }

    /// Stores the epochs that a snapshot covers, before their records are deleted.
    pub(crate) fn cover(&mut self, files: &dyn Files, dir: &Path, id: SnapshotId) {
        self.lineage.committed = self.lineage.committed.max(id.offset);
        if self.stored.lineage.spans.last().is_none_or(|last| last.epoch != id.epoch) {
            let mut covered = Lineage { committed: id.offset, ..self.lineage.clone() };
            covered.truncate(id.offset);
            self.store(files, dir, |stored| stored.lineage = covered);
        }
    }

    /// Continues the lineage at the snapshot `id`, which has replaced the log. `offered` is the
    /// lineage of the leader that sent it.
    pub(crate) fn restart_at(&mut self, id: SnapshotId, mut offered: Lineage) {
        self.truncate(self.lineage.committed);
        offered.truncate(id.offset);
        for span in offered.spans {
            self.lineage.push(span);
        }
        self.lineage.push(Span::for_snapshot(id));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use vltava_protocol::json::{encode, has_all};

    #[test]
    fn the_samples_of_all_releases_are_read_without_loss() {
        let again = |json: &str| encode(&serde_json::from_str::<Stored>(json).unwrap());
        vltava_testing::json::check_json("quorum-history", again, has_all);
    }

    #[test]
    fn an_unreadable_history_is_copied_before_it_is_written_again() {
        let files = vltava_log::files::memory::MemoryFiles::new();
        let dir = Path::new("/d");
        files.create_dir(dir).unwrap();
        replace(&files, &dir.join(HISTORY), b"later", Durability::All).unwrap();
        (0..2).for_each(|_| Stored::default().write(&files, dir).unwrap());
        assert_eq!(files.read(&dir.join("quorum-history.unreadable")).unwrap(), b"later");
    }
}
