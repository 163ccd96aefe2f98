//! A model of three replicas of a compacted partition, in which all records have the same key.
//!
//! Each replica compacts its log by itself, and in time removes tombstones and transaction markers.
//! A follower that has an old value, and fetches after the leader has removed the tombstone, would
//! keep that value for ever. All it sees is a gap in the offsets of the response. The real [`Gap`]
//! then decides whether the follower must truncate its log and fetch again.
//!
//! The model imitates the log cleaner, and the offsets that [`vltava_log::removals`] stores for
//! this decision. The search (see the parent module) checks that a consumer reads the same from
//! every replica in sync as from a log that was never compacted, and that no follower fetches again
//! without need.

use std::fmt;
use std::hash::{Hash, Hasher};

use crate::tombstones::Gap;
use vltava_protocol::types::Offset;
use vltava_testing::search::{Model, finds, holds};

/// A record in the log. Values are told apart by their offsets.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum Record {
    /// A value outside of any transaction.
    Value,
    Tombstone,
    /// A value in a transaction. There is only one transactional producer.
    Pending,
    /// The marker that commits the open transaction.
    Commit,
    /// The marker that aborts the open transaction.
    Abort,
}

/// One event in a history. A `usize` is the index of a replica.
#[derive(Clone, Copy, Debug)]
enum Step {
    /// All replicas in sync get a record.
    Write(Record),
    /// A replica compacts up to an offset, while its tombstones and markers are too young to go.
    Compact(usize, Offset),
    /// A replica compacts up to an offset, after its tombstones and markers have expired.
    Expire(usize, Offset),
    /// A follower gets the records before an offset. Empty batches let a response end anywhere.
    Fetch(usize, Offset),
    /// A follower that has caught up joins the in-sync set.
    Join(usize),
    /// A follower that is in sync becomes the leader.
    Elect(usize),
    /// A follower restarts, and has lost the records from an offset on.
    Restart(usize, Offset),
    /// A follower restarts without its stored offsets: Kafka has opened the log in between, and has
    /// removed their file.
    Forget(usize),
    /// A follower's disk is taken out, to come back later with its old content. Nobody keeps
    /// tombstones for that follower until it fetches again.
    Shelve(usize),
}

/// A set of small offsets, with one bit for each.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
struct OffsetSet(u32);

impl OffsetSet {
    const ALL: Self = Self(u32::MAX);

    const fn is_empty(self) -> bool {
        self.0 == 0
    }

    const fn contains(self, offset: Offset) -> bool {
        self.0 & (1 << offset) != 0
    }

    const fn insert(&mut self, offset: Offset) {
        self.0 |= 1 << offset;
    }

    const fn insert_all(&mut self, other: Self) {
        self.0 |= other.0;
    }

    const fn remove(&mut self, offset: Offset) {
        self.0 &= !(1 << offset);
    }

    /// Returns the offsets of this set that are less than `end`.
    const fn before(self, end: Offset) -> Self {
        Self(self.0 & ((1 << end) - 1))
    }

    fn first(self) -> Option<Offset> {
        if self.is_empty() { None } else { Some(self.0.trailing_zeros().into()) }
    }

    fn last(self) -> Option<Offset> {
        self.0.checked_ilog2().map(Offset::from)
    }
}

/// A replica with its log. The records themselves are in [`World::written`].
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
struct Replica {
    is_leader: bool,
    is_out_of_sync: bool,
    /// Whether its disk has been taken out. See [`Step::Shelve`].
    is_disk_away: bool,
    /// The offsets whose records are in the log.
    records: OffsetSet,
    /// The log end offset.
    end: Offset,
    /// From this offset on, no tombstone or marker has expired from the log.
    complete_from: Offset,
    /// How far this replica's own cleaner has compacted the log.
    cleaned_to: Offset,
    /// How far the logs were compacted from which this one was copied.
    copied_compacted_to: Offset,
    /// Whether the whole log has come from the present leader since the replica fell out of sync.
    is_first_copy: bool,
    /// The offset from which the records have come from the present leader, if it has sent any
    /// since the replica fell out of sync.
    followed_from: Option<Offset>,
}

impl Replica {
    /// The offsets of the records in the log, in order.
    fn offsets(self) -> impl DoubleEndedIterator<Item = Offset> {
        (0..self.end).filter(move |offset| self.records.contains(*offset))
    }

    /// The log has no record that a tombstone or an abort marker before this offset would remove.
    fn compacted_to(self) -> Offset {
        self.cleaned_to.max(self.copied_compacted_to)
    }

    /// Removes the records from `end` on.
    fn truncate(&mut self, end: Offset) {
        self.end = end;
        self.records = self.records.before(end);
        self.cleaned_to = self.cleaned_to.min(end);
        self.is_first_copy = false;
        self.followed_from = self.followed_from.map(|from| from.min(end));
    }

    /// Forgets which records have come from the present leader.
    fn forget_leader(&mut self) {
        self.is_first_copy = false;
        self.followed_from = None;
    }
}

/// A log as a consumer with `read_committed` sees it.
#[derive(Default)]
struct CommittedView {
    /// The values and tombstones that the consumer gets.
    visible: OffsetSet,
    /// The records of the transaction that has no marker yet.
    open_transaction: OffsetSet,
    /// The markers whose transactions still have records in the log. They must not expire.
    needed_markers: OffsetSet,
}

/// The state of the replicas, and all that was ever written to the partition.
#[derive(Clone, Default)]
struct World {
    /// How many records may be written in a history.
    records_max: usize,
    /// How many more restarts and compactions there may be.
    faults_left: u8,
    compactions_left: u8,
    /// A deliberate bug: followers trust `delete.retention.ms` in place of the leader's stored
    /// offset, although a clock or that setting has changed.
    trusts_retention_time: bool,
    /// The record at each offset, whether or not a replica still has it.
    written: Vec<Record>,
    replicas: [Replica; 3],
}

impl World {
    fn new(records_max: usize, faults_left: u8, compactions_left: u8) -> Self {
        let mut world = Self { records_max, faults_left, compactions_left, ..Self::default() };
        world.replicas[0].is_leader = true;
        world
    }

    fn leader(&self) -> Replica {
        *self.replicas.iter().find(|replica| replica.is_leader).expect("one leads")
    }

    /// Reads the log of `replica` as a consumer with `read_committed` would.
    fn read_committed(&self, replica: Replica) -> CommittedView {
        let mut view = CommittedView::default();
        for offset in replica.offsets() {
            match self.written[offset as usize] {
                Record::Value | Record::Tombstone => view.visible.insert(offset),
                Record::Pending => view.open_transaction.insert(offset),
                marker @ (Record::Commit | Record::Abort) => {
                    let transaction = std::mem::take(&mut view.open_transaction);
                    if !transaction.is_empty() {
                        view.needed_markers.insert(offset);
                    }
                    if marker == Record::Commit {
                        view.visible.insert_all(transaction);
                    }
                }
            }
        }
        view
    }

    /// Returns the offset of the key's current value on `replica`, or `None` if the key has none or
    /// is deleted.
    fn current_value(&self, replica: Replica) -> Option<Offset> {
        let newest = self.read_committed(replica).visible.last();
        newest.filter(|offset| self.written[*offset as usize] != Record::Tombstone)
    }

    /// Compacts the log of a replica before `end`, as the cleaner does: of the values and
    /// tombstones only the newest committed one stays. If `is_retention_over`,
    /// `delete.retention.ms` has passed, so tombstones go too, and markers whose transactions have
    /// no records left.
    fn compact(&mut self, index: usize, end: Offset, is_retention_over: bool) {
        self.compactions_left -= 1;
        let view = self.read_committed(self.replicas[index]);
        let newest = view.visible.before(end).last();

        let replica = &mut self.replicas[index];
        for offset in replica.offsets().take_while(|offset| *offset < end) {
            let (is_obsolete, may_expire) = match self.written[offset as usize] {
                Record::Value | Record::Pending => (newest != Some(offset), false),
                Record::Tombstone => (newest != Some(offset), true),
                Record::Commit | Record::Abort => (false, !view.needed_markers.contains(offset)),
            };
            let expires = is_retention_over && may_expire;
            if expires {
                replica.complete_from = replica.complete_from.max(offset + 1);
            }
            if is_obsolete || expires {
                replica.records.remove(offset);
            }
        }
        replica.cleaned_to = end;
    }

    /// Describes the gaps in a response that brings `follower` up to `end`, as the real
    /// `follower_log::gap_in` does. Returns `None` if the leader has every record in that range.
    fn find_gap(&self, follower: Replica, end: Offset) -> Option<Gap> {
        let leader = self.leader();
        let last_missing = (follower.end..end).rfind(|offset| !leader.records.contains(*offset))?;
        let open_before_leader = self
            .read_committed(follower)
            .open_transaction
            .first()
            .filter(|first| follower.followed_from.is_none_or(|from| *first < from));

        Some(Gap {
            end: follower.end,
            gaps_end: last_missing + 1,
            compacted_to: follower.compacted_to(),
            open_before_leader,
            complete_from: Some(leader.complete_from),
            is_stored: !self.trusts_retention_time,
            high_watermark: leader.end,
            // No time passes in the model, so a rule that goes by time never sees a danger.
            copied_ms: follower.is_first_copy.then_some(0),
            age_ms: 0,
            delete_retention_ms: 1,
        })
    }

    /// Lets a follower handle a response with the leader's records before `end`. It appends them,
    /// unless the real [`Gap`] says that it may have missed a tombstone or a marker.
    fn fetch(&mut self, index: usize, end: Offset) {
        let leader = self.leader();
        let gap = self.find_gap(self.replicas[index], end);
        let follower = &mut self.replicas[index];
        // The model can take out a follower's disk. A follower that fetches has it back.
        follower.is_disk_away = false;

        // An empty log has no record that a missed tombstone would have removed.
        let was_empty = follower.end == 0;
        if !was_empty && let Some(from) = gap.and_then(|gap| gap.fetch_again_from()) {
            // Fetching again is needless if the leader has all tombstones from the follower's end
            // on, or if the follower has copied its whole log from this leader.
            let is_needless = leader.complete_from <= follower.end || follower.is_first_copy;
            assert!(!is_needless, "a copy begins again without need");
            follower.truncate(from);
            return;
        }

        // The follower will lack the tombstones that the leader lacks, so the offset from which it
        // has them all may rise.
        if let Some(gap) = gap {
            follower.complete_from =
                follower.complete_from.max(gap.inherited(follower.complete_from));
        }

        // A follower that copies compacted records is as compacted as their source was.
        if was_empty {
            follower.copied_compacted_to = leader.compacted_to();
            follower.is_first_copy = true;
        } else {
            // This leader may be less compacted than the earlier source. That affects only the
            // records that it sends, which begin at the follower's end.
            let first_uncompacted_from_leader = leader.compacted_to().max(follower.end);
            follower.copied_compacted_to =
                follower.copied_compacted_to.min(first_uncompacted_from_leader);
        }
        // The offset from which the records have come from the present leader.
        follower.followed_from.get_or_insert(follower.end);

        for offset in (follower.end..end).filter(|offset| leader.records.contains(*offset)) {
            follower.records.insert(offset);
        }
        follower.end = end;
    }

    /// Restarts a follower, which leaves the in-sync set. Returns it, for the caller to add damage.
    fn restart(&mut self, index: usize) -> &mut Replica {
        self.faults_left -= 1;
        let follower = &mut self.replicas[index];
        follower.is_out_of_sync = true;
        follower.forget_leader();
        follower
    }

    /// Adds the compactions that the replica with this index can run.
    fn add_compaction_steps(&self, index: usize, steps: &mut Vec<Step>) {
        let replica = self.replicas[index];
        if self.compactions_left == 0 || replica.is_disk_away {
            return;
        }

        // A broker removes no tombstone or marker while another replica is out of sync. But nobody
        // waits for a disk that was taken out.
        let is_another_lagging = self.replicas.iter().enumerate().any(|(other_index, other)| {
            other_index != index && other.is_out_of_sync && !other.is_disk_away
        });
        let last_stable_offset =
            self.read_committed(replica).open_transaction.first().unwrap_or(replica.end);
        for end in replica.cleaned_to.max(1)..=last_stable_offset {
            steps.push(Step::Compact(index, end));
            if !is_another_lagging {
                steps.push(Step::Expire(index, end));
            }
        }
    }

    /// Adds the fetches, changes of role and faults that can happen to the follower with this
    /// index.
    fn add_follower_steps(&self, index: usize, steps: &mut Vec<Step>) {
        let follower = self.replicas[index];
        let leader = self.leader();
        steps.extend((follower.end + 1..=leader.end).map(|end| Step::Fetch(index, end)));
        if follower.end == leader.end {
            steps.push(if follower.is_out_of_sync {
                Step::Join(index)
            } else {
                Step::Elect(index)
            });
        }
        if self.faults_left > 0 {
            steps.extend([Step::Shelve(index), Step::Forget(index)]);
            steps.extend((0..=follower.end).map(|end| Step::Restart(index, end)));
        }
    }
}

impl Model for World {
    type Step = Step;

    /// Lists the steps that can happen in this state.
    fn steps(&self) -> Vec<Step> {
        let mut steps = Vec::new();
        if self.written.len() < self.records_max {
            steps.extend([Record::Value, Record::Tombstone, Record::Pending].map(Step::Write));
            if !self.read_committed(self.leader()).open_transaction.is_empty() {
                steps.extend([Record::Commit, Record::Abort].map(Step::Write));
            }
        }

        for (index, replica) in self.replicas.iter().enumerate() {
            self.add_compaction_steps(index, &mut steps);
            if !replica.is_leader {
                self.add_follower_steps(index, &mut steps);
            }
        }
        steps
    }

    /// Applies `step` to the replicas.
    fn take(&mut self, step: Step) {
        match step {
            Step::Write(record) => {
                self.written.push(record);
                for replica in self.replicas.iter_mut().filter(|replica| !replica.is_out_of_sync) {
                    replica.records.insert(replica.end);
                    replica.end += 1;
                }
            }
            Step::Compact(index, end) | Step::Expire(index, end) => {
                let is_retention_over = matches!(step, Step::Expire(..));
                self.compact(index, end, is_retention_over);
            }
            Step::Fetch(index, end) => self.fetch(index, end),
            Step::Join(index) => {
                let follower = &mut self.replicas[index];
                follower.is_out_of_sync = false;
                follower.is_disk_away = false;
                follower.forget_leader();
            }
            Step::Elect(elected) => {
                for (index, replica) in self.replicas.iter_mut().enumerate() {
                    replica.is_leader = index == elected;
                    replica.forget_leader();
                }
            }
            // The follower restarts, and has lost its records from `end` on.
            Step::Restart(index, end) => self.restart(index).truncate(end),
            Step::Forget(index) => {
                // Without its stored offsets, a log assumes that any of its tombstones may be gone.
                let follower = self.restart(index);
                follower.complete_from = follower.end;
                follower.copied_compacted_to = 0;
            }
            // The follower's disk is taken out. Nobody keeps tombstones for it until it fetches
            // again.
            Step::Shelve(index) => self.restart(index).is_disk_away = true,
        }
    }

    /// Requires that each replica in sync reads like a log that has every record ever written.
    fn check(&self) {
        let never_compacted = Replica { records: OffsetSet::ALL, ..self.leader() };
        let value = self.current_value(never_compacted);
        let open_transaction = self.read_committed(never_compacted).open_transaction;

        for replica in self.replicas.into_iter().filter(|replica| !replica.is_out_of_sync) {
            assert!(self.current_value(replica) == value, "a replica in sync has a wrong value");
            assert!(
                self.read_committed(replica).open_transaction == open_transaction,
                "a replica in sync has missed a marker"
            );
        }
    }
}

impl Hash for World {
    fn hash<H: Hasher>(&self, hasher: &mut H) {
        // The search visits each hash once. States that differ only in the order of the replicas
        // are equivalent, so sorting them saves work.
        let mut replicas = self.replicas;
        replicas.sort_unstable();
        (replicas, self.faults_left, self.compactions_left, &self.written).hash(hasher);
    }
}

impl fmt::Display for World {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        for replica in &self.replicas {
            let role = super::role(replica.is_leader, replica.is_out_of_sync);
            let offsets = format!("{:?}", Vec::from_iter(replica.offsets()));
            write!(out, "| {role:5} {offsets:9} end {}, ", replica.end)?;
            write!(
                out,
                "complete {}, compacted {} ",
                replica.complete_from,
                replica.compacted_to()
            )?;
        }
        Ok(())
    }
}

#[test]
fn the_search_finds_nothing() {
    holds("tombstones", &World::new(2, 1, 2));
}

#[test]
fn the_search_finds_a_tombstone_that_is_missed_by_trust_in_the_time() {
    let with_bug = World { trusts_retention_time: true, ..World::new(2, 1, 2) };
    assert_eq!(finds("has a wrong value", &with_bug), 6);
}

#[test]
#[ignore = "scripts/drill search"]
fn the_long_search_finds_nothing() {
    holds("tombstones", &World::new(3, 1, 3));
}
