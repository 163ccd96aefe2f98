//! The metadata quorum: how fast its log grows, how long commits and elections take, and the vote of this node.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::Mutex;

use crate::Meter;
use crate::recent::Recent;
use vltava_protocol::types::{Millis, NONE, NodeId, Offset};

/// The figures of the quorum that only its leader knows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Leading {
    /// The nodes that fetch the log and are no voters.
    pub observers: usize,
    /// Whether a change of the voters is under way.
    pub is_changing: bool,
}

/// The metrics of this node's role in the metadata quorum.
#[derive(Debug, Default)]
pub struct QuorumMetrics {
    vote: Mutex<Option<NodeId>>,
    /// The start times of uncommitted proposals, by proposal number.
    proposed: Mutex<BTreeMap<u64, Millis>>,
    commits: Mutex<Recent>,
    /// The start of the election in which this node is a candidate; none once there is a leader.
    election_since: Mutex<Option<Millis>>,
    elections: Mutex<Recent>,
    /// How many leaders this node has known.
    leaders: AtomicU64,
    leading: Mutex<Option<Leading>>,
    /// The size of the latest snapshot, and when it was written. Before the first snapshot, the
    /// time is that of the first scrape.
    snapshot: Mutex<(usize, Option<Millis>)>,
    /// The end of the log at the last scrape.
    end: Mutex<Option<Offset>>,
    appended: Meter,
    fetched: Meter,
}

impl QuorumMetrics {
    /// Records this node's vote in the current epoch; −1 for none.
    pub fn set_vote(&self, candidate: NodeId) {
        *self.vote.lock() = Some(candidate);
    }

    /// The vote in the present epoch; −1 for none.
    pub fn vote(&self) -> NodeId {
        self.vote.lock().unwrap_or(NONE)
    }

    /// Records the start of a proposal, for the commit latency.
    pub fn proposed(&self, number: u64, now: Millis) {
        self.proposed.lock().insert(number, now);
    }

    /// Records the end of a proposal; `is_committed` unless it was refused.
    pub fn settled(&self, number: u64, is_committed: bool, now: Millis) {
        let since = self.proposed.lock().remove(&number);
        if let Some(since) = since
            && is_committed
        {
            self.commits.lock().add(now, now - since);
        }
    }

    /// The average and the longest time to a commit lately, in ms; none without commits.
    pub fn commit_ms(&self, now: Millis) -> Option<(f64, f64)> {
        self.commits.lock().average_and_max(now)
    }

    /// Records the start of an election in which this node is a candidate.
    pub fn election_started(&self, now: Millis) {
        *self.election_since.lock() = Some(now);
    }

    /// Records the end of an election: this node leads, or follows a leader.
    pub fn elected(&self, now: Millis) {
        if let Some(since) = self.election_since.lock().take() {
            self.elections.lock().add(now, now - since);
        }
    }

    /// The average and the longest time of elections lately, in ms; none without elections.
    pub fn election_ms(&self, now: Millis) -> Option<(f64, f64)> {
        self.elections.lock().average_and_max(now)
    }

    /// Counts a new leader, or the same one in a new epoch.
    pub fn count_leader(&self) {
        self.leaders.fetch_add(1, Ordering::Relaxed);
    }

    /// How many leaders the quorum has had since the start of this node.
    pub fn leaders(&self) -> u64 {
        self.leaders.load(Ordering::Relaxed)
    }

    /// Sets the leader-only metrics; none if this node does not lead.
    pub fn set_leading(&self, leading: Option<Leading>) {
        *self.leading.lock() = leading;
    }

    /// The leader-only metrics, if this node leads.
    pub fn leading(&self) -> Option<Leading> {
        *self.leading.lock()
    }

    /// Records that this node has written a metadata snapshot.
    pub fn snapshot_written(&self, bytes: usize, now: Millis) {
        *self.snapshot.lock() = (bytes, Some(now));
    }

    /// The size of the latest snapshot that this process has written, in bytes, and its age in ms. Without any the size
    /// is 0, and the age counts from the first call.
    pub fn snapshot(&self, now: Millis) -> (usize, Millis) {
        let (bytes, written) = &mut *self.snapshot.lock();
        (*bytes, now - *written.get_or_insert(now))
    }

    /// The records per second that this node has appended as the leader, and fetched as a follower. `end` is the
    /// current log end offset.
    pub fn record_rates(&self, end: Offset, is_leader: bool, now: Millis) -> (f64, f64) {
        let before = self.end.lock().replace(end).unwrap_or(end);
        let grown = u64::try_from(end - before).unwrap_or(0);
        let meter = if is_leader { &self.appended } else { &self.fetched };
        meter.add(grown);
        (self.appended.rate(now), self.fetched.rate(now))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn commits_are_timed_and_records_belong_to_the_role() {
        let metrics = QuorumMetrics::default();
        assert_eq!((metrics.vote(), metrics.commit_ms(0)), (NONE, None));
        metrics.proposed(1, 0);
        metrics.proposed(2, 0);
        metrics.proposed(3, 0);
        metrics.settled(1, true, 10);
        metrics.settled(2, true, 20);
        metrics.settled(3, false, 900);
        assert_eq!(metrics.commit_ms(1_000), Some((15.0, 20.0)));
        assert_eq!(metrics.record_rates(100, true, 0), (0.0, 0.0));
        assert_eq!(metrics.record_rates(150, true, 1_000), (50.0, 0.0));
        assert_eq!(metrics.record_rates(170, false, 2_000), (25.0, 10.0));
    }

    #[test]
    fn the_snapshot_age_grows_without_a_snapshot() {
        let metrics = QuorumMetrics::default();
        assert_eq!((metrics.snapshot(100), metrics.snapshot(150)), ((0, 0), (0, 50)));
        metrics.snapshot_written(7, 160);
        assert_eq!(metrics.snapshot(200), (7, 40));
    }

    #[test]
    fn an_election_is_timed_until_there_is_a_leader() {
        let metrics = QuorumMetrics::default();
        metrics.elected(5);
        assert_eq!(metrics.election_ms(5), None, "this node did not stand");
        metrics.election_started(10);
        metrics.election_started(100);
        metrics.elected(130);
        metrics.elected(900);
        assert_eq!(metrics.election_ms(1_000), Some((30.0, 30.0)));
    }
}
