//! Repairs the metadata log if a batch of it is damaged. Opening a log truncates it at its first damaged batch. That is
//! not enough here, because committed records may follow the damage:
//!
//! * If a snapshot covers the damage, the log restarts at the snapshot's end, and keeps all later records.
//! * A torn end was never committed, and is cut off.
//! * Lost committed records are fetched from the leader again. Until then this node votes for no candidate that lacks
//!   them, and does not stand for election. A sole voter refuses to start: the operator decides how to go on.
//!
//! The checksum of a batch covers neither its offset nor its epoch. But in this log no offset is missing, and an epoch
//! begins with a control batch, the change of leader.

use std::io;
use std::path::{Path, PathBuf};

use crate::machine::history::History;
use crate::machine::shape::OffsetAndEpoch;
use crate::store::control_records;
use crate::{batch, copy};
use vltava_log::files::{Durability, Files, remove_if_there, replace};
use vltava_log::names;
use vltava_log::salvage::intact_batches;
use vltava_log::scan::{ScanError, Scanner};
use vltava_metadata::snapshot::{self, BATCH_UNPACKED_MAX, SnapshotId};
use vltava_protocol::advice::quoted;
use vltava_protocol::error::Error;
use vltava_protocol::types::{LeaderEpoch, Millis, Offset};
use vltava_protocol::wire::records::{Batch, BatchHeader, split};

/// Records that are this much older than the last ones were committed, and are not a torn tail: a leader without a
/// majority resigns after seconds, and operating systems flush their caches within a minute.
const SETTLED_MS: Millis = 120_000;

/// The batch that must come next in an intact log.
#[derive(Clone, Copy, Debug)]
struct Expected {
    offset: Offset,
    /// The epoch of the previous batch; none at the log's beginning.
    last_epoch: Option<LeaderEpoch>,
}

impl Expected {
    const fn at(offset: Offset) -> Self {
        Self { offset, last_epoch: None }
    }

    /// Whether this batch is the expected one. If so, advances to the next.
    fn accepts(&mut self, header: &BatchHeader) -> bool {
        let epoch = header.partition_leader_epoch;
        // Only a control batch, the change of leader, can begin a new epoch.
        let has_valid_epoch = self
            .last_epoch
            .is_none_or(|last| epoch == last || (epoch > last && header.is_control()));
        let is_expected =
            header.base_offset == self.offset && header.last_offset_delta >= 0 && has_valid_epoch;
        if is_expected {
            *self = Self { offset: header.next_offset(), last_epoch: Some(epoch) };
        }
        is_expected
    }
}

/// A segment's base offset, and the path of its `.log` file.
type Segment = (Offset, PathBuf);

/// The first damaged position in the log.
#[derive(Debug)]
struct Damage {
    /// The end of the intact batches before the damage.
    offset: Offset,
    /// The base offset of the damaged segment.
    segment: Offset,
    /// The byte position of the damage in the segment's file.
    position: u64,
}

/// Repairs the log in `dir`, if it is damaged. Returns the end of the lost committed records, if
/// there are any. `is_sole_voter` tells from the log's voter history whether this node is the only
/// voter.
///
/// Errors: `Io`; `Corrupt` if the only voter has lost committed records. Then the files are left as they are.
pub(super) fn repair(
    files: &dyn Files,
    dir: &Path,
    is_sole_voter: impl FnOnce(History) -> bool,
) -> Result<Option<OffsetAndEpoch>, Error> {
    let segments = segments(files, dir)?;
    let Some(damage) = find_damage(files, &segments)? else { return Ok(None) };

    let latest = snapshot::list(files, dir)?.pop();
    let snapshot_end = latest.map_or(0, |id| id.offset);
    let intact = IntactBatches::read(files, &segments, snapshot_end)?;
    let lost = intact.lost();
    let segment = dir.join(names::file(damage.segment, names::LOG));
    // No other node could give a sole voter its lost records back, so leave the files to the
    // operator.
    if let Some(lost) = lost
        && is_sole_voter(read_history(files, dir, latest, &intact)?)
    {
        return Err(sole_voter_error(&segments, &segment, &damage, lost.offset));
    }

    tracing::warn!(segment = %segment.display(), offset = damage.offset, position = damage.position,
        "the metadata log is damaged at this position");
    if damage.offset < snapshot_end {
        // The snapshot replaces the damaged records, so the batches after it can stay.
        restart_log_at(files, dir, &segments, snapshot_end, &intact.contiguous)?;
    } else {
        truncate_at_damage(files, dir, &segments, &damage)?;
    }

    if let Some(OffsetAndEpoch { offset: end, .. }) = lost {
        tracing::warn!(
            end,
            "this node has lost committed metadata records, and must fetch them from another controller. Until then \
             it votes for no candidate that lacks them"
        );
    }
    Ok(lost)
}

/// The voter history from the latest snapshot and the intact batches.
fn read_history(
    files: &dyn Files,
    dir: &Path,
    latest: Option<SnapshotId>,
    intact: &IntactBatches,
) -> Result<History, Error> {
    let mut history = History::default();
    if let Some(id) = latest {
        let contents = snapshot::decode(&snapshot::read(files, dir, id)?, |_| Ok(()))?;
        history.restart_at(id.offset, &control_records(contents));
    }
    for (offset, control) in batch::control(&[&*intact.contiguous, &*intact.separated].concat())? {
        history.add(offset, &control);
    }
    Ok(history)
}

/// The error for a sole voter that has lost the committed records up to `lost`: the operator decides. Later segments
/// must be deleted with the truncation, or the next start would refuse them.
fn sole_voter_error(segments: &[Segment], segment: &Path, damage: &Damage, lost: Offset) -> Error {
    let later = segments.iter().filter(|(base, _)| *base > damage.segment);
    let later = Vec::from_iter(later.map(|(_, path)| quoted(&path.to_string_lossy())));
    let removal =
        if later.is_empty() { String::new() } else { format!(" && rm {}", later.join(" ")) };
    Error::Corrupt(format!(
        "{0}: the record at offset {1} is damaged, and committed records up to {lost} are behind it. No other \
         controller has them. Use `vltava storage recover` with a broker's copy (docs/recovery.md). If no other node \
         has one, restore a backup. Or give up all later changes: save the directory, remove its file \
         quorum-committed, and run this before `vltava storage recover`: truncate --size={2} {3}{removal}",
        segment.display(),
        damage.offset,
        damage.position,
        quoted(&segment.to_string_lossy())
    ))
}

/// The segments in `dir`, in their order.
pub(super) fn segments(files: &dyn Files, dir: &Path) -> Result<Vec<Segment>, Error> {
    let entries = match files.list(dir) {
        Ok(entries) => entries,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
        Err(error) => return Err(Error::io(dir.display())(error)),
    };
    let mut segments: Vec<Segment> = entries
        .iter()
        .filter_map(|entry| Some((names::offset(&entry.name, names::LOG)?, dir.join(&entry.name))))
        .collect();
    segments.sort_unstable();
    Ok(segments)
}

/// Finds the first batch that is corrupt, or whose offset or epoch does not follow the previous
/// batch. Returns `None` if the log is intact.
fn find_damage(files: &dyn Files, segments: &[Segment]) -> Result<Option<Damage>, Error> {
    let mut expected = Expected::at(segments.first().map_or(0, |(base, _)| *base));
    for (base, path) in segments {
        let file = files.open(path).map_err(Error::io(path.display()))?;
        let size = file.len().map_err(Error::io(path.display()))?;
        let mut scanner = Scanner::batches(&*file, 0, size, *base);
        loop {
            let damage =
                Damage { offset: expected.offset, segment: *base, position: scanner.position() };
            // A gap before this segment is damage: the previous segment may have lost its end.
            if *base > expected.offset {
                return Ok(Some(damage));
            }
            match check_next(&mut scanner, &mut expected) {
                Ok(Some(true)) => {}
                Ok(None) => break,
                Err(ScanError::Io(error)) => return Err(Error::io(path.display())(error)),
                Ok(Some(false)) | Err(_) => return Ok(Some(damage)),
            }
        }
    }
    Ok(None)
}

/// Whether the next batch of a segment is the expected one; none at the segment's end.
fn check_next(
    scanner: &mut Scanner<'_>,
    expected: &mut Expected,
) -> Result<Option<bool>, ScanError> {
    let Some(found) = scanner.next_header()? else { return Ok(None) };
    scanner.batch(&found)?.check_crc()?;
    Ok(Some(expected.accepts(&found.header)))
}

/// The intact batches of a damaged log that no snapshot covers.
#[derive(Debug, Default)]
pub(super) struct IntactBatches {
    /// The batches that follow the snapshot without a gap.
    pub(super) contiguous: Vec<u8>,
    /// The batches after the next damaged one.
    pub(super) separated: Vec<u8>,
}

impl IntactBatches {
    /// Salvages the batches with valid checksums from `segments`, skipping over damage. Leaves out
    /// the records before `covered`, the end of the latest snapshot.
    pub(super) fn read(
        files: &dyn Files,
        segments: &[Segment],
        covered: Offset,
    ) -> Result<Self, Error> {
        let mut intact = Self::default();
        let mut expected = Expected::at(covered);
        for (base, path) in segments {
            let mut previous_end = *base;
            // The checksum does not cover a batch's base offset, so that may be damaged unnoticed.
            // A damaged offset fits neither the previous batch nor the next. So a batch that does
            // not continue the previous one is put aside, and counts only if the next batch
            // continues it.
            let mut unconfirmed: Option<(BatchHeader, Vec<u8>)> = None;
            let visit = |batch: &Batch<'_>| {
                let header = *batch.header();
                let continues_previous = header.base_offset == previous_end;
                previous_end = header.next_offset();
                if !continues_previous {
                    unconfirmed = Some((header, batch.bytes().to_vec()));
                    return;
                }

                if let Some((previous_header, previous_bytes)) = unconfirmed.take() {
                    intact.add(&previous_header, &previous_bytes, &mut expected);
                }
                intact.add(&header, batch.bytes(), &mut expected);
            };

            copy::open(files, path)
                .and_then(|file| intact_batches(&*file, BATCH_UNPACKED_MAX, visit))
                .map_err(Error::io(path.display()))?;
        }
        Ok(intact)
    }

    /// Sorts a batch into `contiguous` or `separated`, unless it ends before the expected offset.
    fn add(&mut self, header: &BatchHeader, bytes: &[u8], expected: &mut Expected) {
        if header.next_offset() <= expected.offset {
            return;
        }
        if self.separated.is_empty() && expected.accepts(header) {
            self.contiguous.extend_from_slice(bytes);
        } else {
            self.separated.extend_from_slice(bytes);
        }
    }

    /// The end of the records behind the damage that were committed for certain, because they are
    /// [`SETTLED_MS`] older than the newest record. `None` if there are no such records.
    fn lost(&self) -> Option<OffsetAndEpoch> {
        let headers: Vec<BatchHeader> =
            split(&self.separated).filter_map(Result::ok).map(|batch| *batch.header()).collect();
        let newest = headers.iter().map(|header| header.max_timestamp).max()?;
        let settled_until = newest.saturating_sub(SETTLED_MS);
        let last = headers.iter().rposition(|header| header.max_timestamp <= settled_until)?;

        // Epochs never decrease, unless a batch's epoch field is damaged.
        let epoch = headers.iter().skip(last).map(|header| header.partition_leader_epoch).min()?;
        Some(OffsetAndEpoch::new(headers.get(last)?.next_offset(), epoch))
    }
}

/// Rewrites the log to begin at `start` with the given batches. After a crash midway, the later segments repeat some of
/// these batches, and are truncated.
fn restart_log_at(
    files: &dyn Files,
    dir: &Path,
    segments: &[Segment],
    start: Offset,
    batches: &[u8],
) -> Result<(), Error> {
    let path = dir.join(names::file(start, names::LOG));
    replace(files, &path, batches, Durability::All).map_err(Error::io(path.display()))?;
    for (base, _) in segments.iter().rev() {
        if *base != start {
            remove_segment(files, dir, *base)?;
        }
    }
    Ok(())
}

/// Truncates the log at the damage, last segment first, so that a crash midway leaves no gap.
fn truncate_at_damage(
    files: &dyn Files,
    dir: &Path,
    segments: &[Segment],
    damage: &Damage,
) -> Result<(), Error> {
    let first = segments.first().map_or(0, |(base, _)| *base);
    for (base, path) in segments.iter().rev().take_while(|(base, _)| *base >= damage.segment) {
        // A segment that would become empty is removed too, unless it is the first of the log.
        if *base > damage.segment || (damage.position == 0 && *base > first) {
            remove_segment(files, dir, *base)?;
            continue;
        }
        let file = files.open(path).map_err(Error::io(path.display()))?;
        let shortened = file.truncate(damage.position).and_then(|()| file.fdatasync());
        shortened.map_err(Error::io(path.display()))?;
    }
    Ok(())
}

fn remove_segment(files: &dyn Files, dir: &Path, segment: Offset) -> Result<(), Error> {
    names::SEGMENT_SUFFIXES.iter().try_for_each(|suffix| {
        let path = dir.join(names::file(segment, suffix));
        remove_if_there(files, &path).map_err(Error::io(path.display()))
    })
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;
    use crate::control::LeaderChange;
    use crate::machine::Machine;
    use crate::machine::role::Role;
    use crate::machine::shape::Shape;
    use crate::machine::step::{Effect, ElectionRequest, Event, Voted};
    use crate::quorum_state::ElectionState;
    use crate::tests::settings;
    use crate::voters::{ReplicaKey, VoterSet};
    use vltava_log::files::memory::MemoryFiles;
    use vltava_metadata::Image;
    use vltava_metadata::snapshot::Contents;
    use vltava_protocol::random::Random;
    use vltava_protocol::types::{NONE, Uuid};

    const DIR: &str = "/metadata";
    const DAMAGED: usize = 5;

    /// The change of leader that begins epoch 1, and a record in each of the next minutes.
    fn batches() -> Vec<Bytes> {
        let voters = VoterSet::default();
        let epoch = 1;
        let first = 0;
        let leader_id = 1;
        let change = LeaderChange {
            epoch,
            first,
            leader_id,
            voters: &voters,
            granting: &[],
            bootstrap: None,
        };
        let record =
            |at: Offset| batch::encode(at, epoch, at * 60_000, &[Bytes::from_static(b"a")]);
        [change.to_batch(0)].into_iter().chain((1..12).map(record)).collect()
    }

    fn log(base: Offset) -> PathBuf {
        Path::new(DIR).join(names::file(base, names::LOG))
    }

    /// The log with one bit of a batch in the middle flipped, for each of its bits.
    fn damaged() -> impl Iterator<Item = MemoryFiles> {
        let batches = batches();
        let start = batches[..DAMAGED].iter().map(Bytes::len).sum::<usize>() * 8;
        (start..start + batches[DAMAGED].len() * 8).map(move |bit| {
            let files = MemoryFiles::new();
            files.create_dir(Path::new(DIR)).unwrap();
            files.create(&log(0)).unwrap().write_at(&batches.concat(), 0).unwrap();
            files.flip_bit(&log(0), bit as u64).unwrap();
            files
        })
    }

    #[test]
    fn a_voter_notes_its_lost_records_and_the_only_voter_cuts_nothing() {
        let batches = batches();
        let lost = OffsetAndEpoch::new(10, 1);
        for files in damaged() {
            let before = files.read(&log(0)).unwrap();
            let refused = repair(&files, Path::new(DIR), |_| true).unwrap_err().to_string();
            assert!(refused.contains("the record at offset 5 is damaged"), "{refused}");
            assert_eq!(files.read(&log(0)).unwrap(), before);
            assert_eq!(repair(&files, Path::new(DIR), |_| false).unwrap(), Some(lost));
            assert_eq!(files.read(&log(0)).unwrap(), batches[..DAMAGED].concat());
            assert_eq!(repair(&files, Path::new(DIR), |_| true).unwrap(), None);
        }
    }

    #[test]
    fn the_only_voter_starts_again_when_its_operator_has_cut_the_damaged_log() {
        let batches = batches();
        let files = MemoryFiles::new();
        files.create_dir(Path::new(DIR)).unwrap();
        for (base, end) in [(0, 3), (3, 6), (6, 9), (9, 12)] {
            let bytes = batches[base..end].concat();
            files.create(&log(base as Offset)).unwrap().write_at(&bytes, 0).unwrap();
        }
        let position = batches[3].len() as u64;
        files.flip_bit(&log(3), (position + 30) * 8).unwrap();
        let refused = repair(&files, Path::new(DIR), |_| true).unwrap_err().to_string();
        let [damaged, third, last] = [3, 6, 9].map(|base| log(base).display().to_string());
        let way_on = format!("truncate --size={position} {damaged} && rm {third} {last}");
        assert!(refused.ends_with(&way_on), "{refused}");
        files.open(&log(3)).unwrap().truncate(position).unwrap();
        [6, 9].iter().for_each(|base| files.remove(&log(*base)).unwrap());
        assert_eq!(repair(&files, Path::new(DIR), |_| true).unwrap(), None);
        assert_eq!(files.read(&log(3)).unwrap(), batches[3]);
    }

    #[test]
    fn damage_that_a_snapshot_covers_costs_nothing() {
        let id = SnapshotId { offset: 8, epoch: 1 };
        let snapshot = snapshot::encode(&Image::default(), &Contents::default(), 0).unwrap();
        for files in damaged() {
            snapshot::write(&files, Path::new(DIR), id, &snapshot).unwrap();
            assert_eq!(repair(&files, Path::new(DIR), |_| true).unwrap(), None);
            assert_eq!(files.read(&log(8)).unwrap(), batches()[8..].concat());
            assert!(files.read(&log(0)).is_err(), "the damaged file is left");
            assert_eq!(repair(&files, Path::new(DIR), |_| true).unwrap(), None);
        }
    }

    #[test]
    fn a_torn_end_is_cut_off() {
        let batches = batches();
        let whole = batches.concat();
        for len in 0..whole.len() {
            let files = MemoryFiles::new();
            files.create_dir(Path::new(DIR)).unwrap();
            files.create(&log(0)).unwrap().write_at(&whole[..len], 0).unwrap();
            assert_eq!(repair(&files, Path::new(DIR), |_| true).unwrap(), None);
            let left = files.read(&log(0)).unwrap();
            assert!(whole.starts_with(&left) && len - left.len() < batches[0].len(), "{len}");
        }
    }

    /// A Raft state machine for one of `voters`, whose log ends at 5 and has lost committed records up to 10.
    fn damaged_voter(voters: VoterSet) -> Machine {
        let mut shape = Shape::default();
        shape.append(1, 5);
        shape.synced = 5;
        let history = History::default().with_fixed(voters);
        let state = ElectionState { epoch: 1, ..ElectionState::default() };
        let machine = Machine::new(settings(1), history, state, shape, Random::new(1), 0);
        machine.with_lost(OffsetAndEpoch::new(10, 1))
    }

    #[test]
    fn a_voter_that_has_lost_the_voter_set_does_not_lead_alone() {
        let mut machine = damaged_voter(VoterSet::fixed("C", [(1, "a", 1)]));
        for (event, now) in [(Event::Start, 0), (Event::Tick, 10_000)] {
            let effects = machine.step(event, now);
            let asks = effects.iter().any(|effect| matches!(effect, Effect::Fetch { .. }));
            assert!(asks && matches!(machine.role(), Role::Unattached(_)), "{effects:?}");
        }
    }

    #[test]
    fn a_voter_that_has_lost_records_votes_for_no_candidate_without_them() {
        let voters = VoterSet::fixed("C", [(1, "a", 1), (2, "b", 1), (3, "c", 1)]);
        let mut machine = damaged_voter(voters);
        let mut votes_for = |end: Offset| {
            let request = ElectionRequest::Vote {
                candidate: ReplicaKey::new(2, Uuid::ZERO),
                epoch: 1,
                last: OffsetAndEpoch::new(end, 1),
                voter: ReplicaKey::new(NONE, Uuid::ZERO),
                pre_vote: true,
            };
            machine.elect(&request, 0).0.granted
        };
        assert!(!votes_for(9) && votes_for(10));
        machine.step(Event::Tick, 10_000);
        assert!(matches!(machine.role(), Role::Prospective(_)));
        let vote = Some(Voted { granted: true, ..Voted::default() });
        machine.step(Event::Voted { voter: 2, epoch: 1, pre_vote: true, vote }, 10_000);
        assert!(matches!(machine.role(), Role::Unattached(_)), "{:?}", machine.role());
    }
}
