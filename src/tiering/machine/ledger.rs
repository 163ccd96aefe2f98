//! A broker's record of the shared objects that belong to its cluster's history, and of its own reports.
//!
//! The ledger lies beside the logs, so an old snapshot of the disks has an old ledger. It covers an object only once
//! the logs have all references to it that there will ever be. So a covered object without a reference is not needed.
//! Of any other object the broker knows nothing: a later state of these disks, or another cluster with this id, may
//! need it.
//!
//! ```text
//! 0 HAS-REPORTED
//! NODE RUN OBJECTS ROUND            for each run
//! CRC-32C of the lines above
//! ```

use std::collections::BTreeMap;
use std::fmt::Write as _;

use super::census::Stamp;
use vltava_log::reference::ObjectId;
use vltava_protocol::types::{NodeId, Uuid};
use vltava_protocol::wire::records::checksum;

const VERSION: &str = "0";

/// The ledger entry for one run of a broker.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct Run {
    /// The run's shared objects below this number are covered: the logs have all references to them.
    objects: u64,
    /// The number of the run's last report that was begun on this broker's disks.
    round: u64,
}

/// A broker's ledger of shared objects and of its own reports.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Ledger {
    runs: BTreeMap<(NodeId, Uuid), Run>,
    /// Whether the ledger is initialised. False on a new disk, and after an upgrade from a release without ledgers,
    /// until the broker has looked for its report in the object store.
    has_reported: bool,
}

impl Ledger {
    /// Records that the logs have all references to the shared objects before `end` in the same broker run.
    pub(crate) fn cover_before(&mut self, end: ObjectId) {
        let run = self.runs.entry((end.node, end.run)).or_default();
        run.objects = run.objects.max(end.number);
    }

    /// Adds a referenced shared object and the earlier ones of its run to the ledger: references are appended in order.
    pub(crate) fn cover_referred(&mut self, object: ObjectId) {
        self.cover_before(ObjectId { number: object.number.saturating_add(1), ..object });
    }

    /// Whether the logs have all references to `object` that there will ever be.
    pub(crate) fn covers(&self, object: ObjectId) -> bool {
        self.runs.get(&(object.node, object.run)).is_some_and(|run| object.number < run.objects)
    }

    pub(crate) fn has_run(&self, node: NodeId, run: Uuid) -> bool {
        self.runs.contains_key(&(node, run))
    }

    /// Whether the ledger is initialised: see [`Ledger::begin`].
    pub(crate) const fn has_begun(&self) -> bool {
        self.has_reported
    }

    /// Initialises a new ledger: accepts the report `in_store` as the last one written before these
    /// disks were in use. Does nothing if the ledger is initialised.
    pub(crate) fn begin(&mut self, node: NodeId, in_store: Option<Stamp>) {
        if !std::mem::replace(&mut self.has_reported, true)
            && let Some((writer, round)) = in_store
        {
            self.runs.entry((node, writer)).or_default().round = round;
        }
    }

    /// Returns the stamp for the next report of `run`, which will replace the report `in_store`.
    ///
    /// Fails with that report's run, and leaves the ledger unchanged, if it was not written from
    /// these disks and is not `adopted`.
    pub(crate) fn next_report(
        &mut self,
        node: NodeId,
        run: Uuid,
        in_store: Option<Stamp>,
        adopted: &[Uuid],
    ) -> Result<Stamp, Uuid> {
        if let Some((writer, round)) = in_store {
            let is_own = self.runs.get(&(node, writer)).is_some_and(|entry| round <= entry.round);
            if !is_own && self.has_reported && !adopted.contains(&writer) {
                return Err(writer);
            }
            // Record that report: it stays in the store if the next write fails.
            let entry = self.runs.entry((node, writer)).or_default();
            entry.round = entry.round.max(round);
        }

        self.has_reported = true;
        let current = self.runs.entry((node, run)).or_default();
        current.round = current.round.saturating_add(1);
        Ok((run, current.round))
    }

    /// The node id of each broker run in the ledger.
    pub(crate) fn writers(&self) -> impl ExactSizeIterator<Item = NodeId> {
        self.runs.keys().map(|(node, _)| *node)
    }

    /// Removes a broker's runs from the ledger, except those in `kept`.
    pub(crate) fn forget_runs(&mut self, broker: NodeId, kept: &[Uuid]) {
        self.runs.retain(|(node, run), _| *node != broker || kept.contains(run));
    }

    /// The intersection of two ledgers. One of a broker's disks may be older than the others.
    pub(crate) fn common(mut self, other: &Self) -> Self {
        self.runs.retain(|key, run| {
            let Some(theirs) = other.runs.get(key) else { return false };
            *run = Run {
                objects: run.objects.min(theirs.objects),
                round: run.round.min(theirs.round),
            };
            true
        });
        self.has_reported &= other.has_reported;
        self
    }

    /// Encodes the ledger as the module's header shows.
    pub(crate) fn encode(&self) -> String {
        let mut text = format!("{VERSION} {}\n", self.has_reported);
        for ((node, run), Run { objects, round }) in &self.runs {
            writeln!(text, "{node} {run} {objects} {round}")
                .expect("writing to a String cannot fail");
        }
        format!("{text}{:08x}\n", checksum(text.as_bytes()))
    }

    /// Decodes a ledger; none if the bytes are damaged, or of another version.
    pub(crate) fn decode(bytes: &[u8]) -> Option<Self> {
        let text = std::str::from_utf8(bytes).ok()?;
        let (body, crc) = text.split_at_checked(text.len().checked_sub(9)?)?;
        if u32::from_str_radix(crc.trim_end(), 16).ok()? != checksum(body.as_bytes()) {
            return None;
        }

        let mut lines = body.lines().map(|line| line.split(' ').collect::<Vec<_>>());
        let [VERSION, has_reported] = lines.next()?[..] else { return None };
        let runs = lines.map(|words| {
            let [node, run, objects, round] = words[..] else { return None };
            let entry = Run { objects: objects.parse().ok()?, round: round.parse().ok()? };
            Some(((node.parse().ok()?, run.parse().ok()?), entry))
        });
        Some(Self { runs: runs.collect::<Option<_>>()?, has_reported: has_reported.parse().ok()? })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const FIRST: Uuid = Uuid::from_bytes([1; 16]);
    const SECOND: Uuid = Uuid::from_bytes([2; 16]);

    const fn object(run: Uuid, number: u64) -> ObjectId {
        ObjectId { node: 1, run, number }
    }

    #[test]
    fn an_old_ledger_covers_no_later_object_and_limits_a_newer_one() {
        let mut old = Ledger::default();
        old.cover_referred(object(FIRST, 2));
        let mut new = old.clone();
        new.cover_before(object(FIRST, 9));
        new.cover_before(object(SECOND, 9));
        let objects = [object(FIRST, 0), object(FIRST, 2), object(FIRST, 3), object(SECOND, 0)];
        assert_eq!(objects.map(|one| old.covers(one)), [true, true, false, false]);
        assert_eq!(objects.map(|one| new.covers(one)), [true; 4]);
        assert_eq!(new.common(&old), old);
    }

    #[test]
    fn a_report_from_a_later_state_of_the_disks_is_not_replaced() {
        let mut ledger = Ledger::default();
        let before_upgrade = Some((Uuid::ONE, 70));
        assert_eq!(ledger.next_report(1, FIRST, before_upgrade, &[]), Ok((FIRST, 1)));
        assert_eq!(ledger.next_report(1, FIRST, before_upgrade, &[]), Ok((FIRST, 2)));
        let mut check = |found, adopted| ledger.next_report(1, SECOND, Some(found), adopted);
        assert_eq!(check((FIRST, 3), &[]), Err(FIRST));
        assert_eq!(check((Uuid::ZERO, 1), &[]), Err(Uuid::ZERO));
        assert_eq!(check((FIRST, 2), &[]), Ok((SECOND, 1)));
        assert_eq!(check((FIRST, 3), &[FIRST]), Ok((SECOND, 2)));
    }

    #[test]
    fn disks_that_were_copied_before_their_first_report_accept_no_later_one() {
        let mut ledger = Ledger::default();
        ledger.begin(1, Some((Uuid::ONE, 70)));
        ledger.begin(1, Some((FIRST, 1)));
        assert_eq!(ledger.next_report(1, SECOND, Some((FIRST, 1)), &[]), Err(FIRST));
        assert_eq!(ledger.next_report(1, SECOND, Some((Uuid::ONE, 70)), &[]), Ok((SECOND, 1)));
    }

    #[test]
    fn a_ledger_is_read_back_unless_it_is_damaged() {
        let mut ledger = Ledger::default();
        ledger.cover_referred(object(FIRST, 2));
        ledger.next_report(1, SECOND, None, &[]).expect("there is no other");
        let mut bytes = ledger.encode().into_bytes();
        assert_eq!(Ledger::decode(&bytes), Some(ledger));
        assert!((0..bytes.len()).all(|len| Ledger::decode(&bytes[..len]).is_none()));
        bytes[20] ^= 1;
        assert_eq!(Ledger::decode(&bytes), None);
    }
}
