//! Power failures at the moments when compaction and aborted transactions are most vulnerable, and a check of the
//! compacted topic's replicas afterwards. Clients only read from the leader, and would miss most of the damage.

use std::path::Path;
use std::time::Duration;

use crate::clients::{LEDGER, records};
use crate::counts::Event;
use crate::world::World;
use vltava_log::view::PartitionView;
use vltava_protocol::types::{Offset, TopicPartition};

/// How long the next compaction may take to come.
const COMPACTION_MAX: Duration = Duration::from_secs(15);
/// The most bytes that are read from a log at once.
const READ_BYTES: usize = 1 << 20;

impl World {
    /// A node loses its power in one of the calls that write compacted segments or put them in the place of the old
    /// ones, or soon after them.
    pub(super) async fn lose_power_in_compaction(&mut self) {
        let Some(node) = self.choose_for_power_failure().await else { return };
        let calls = self.random.below(40) as u64;
        self.homes[node].files().crash_after_creating(is_compacted_segment, calls);
        if !self.wait_for_crash(node, COMPACTION_MAX).await {
            return;
        }
        self.event_log
            .note(format!("node {} is {calls} calls into a compaction", self.homes[node].id));
        if self.take_power_or_kill(node) {
            self.event_log.count(Event::PowerFailureInCompaction, 1);
        }
        self.pause(1_000).await;
        self.start(node);
    }

    /// A node restarts gracefully, so that it trusts its files, and soon loses power: if possible, just when it has
    /// created or emptied an index of aborted transactions.
    pub(super) async fn lose_power_after_clean_start(&mut self) {
        let Some(node) = self.choose_for_power_failure().await else { return };
        if !self.site.is_durable {
            self.mark_losing_records(node);
        }
        self.stop_node(node).await;
        self.start(node);
        let calls = self.random.below(40) as u64;
        self.homes[node].files().crash_after_creating(is_index_of_aborted, calls);
        let most = Duration::from_millis(self.random.below(6_000) as u64);
        self.wait_for_crash(node, most).await;
        if self.take_power_or_kill(node) {
            self.event_log.count(Event::PowerFailureAfterCleanStart, 1);
        }
        self.pause(1_000).await;
        self.start(node);
    }

    /// Ends the present faults, and chooses a node that may lose records.
    pub(super) async fn choose_for_power_failure(&mut self) -> Option<usize> {
        let node = self.node_with_damage.unwrap_or_else(|| self.random.below(self.homes.len()));
        (self.gather().await && self.may_die(node) && self.may_lose(node)).then_some(node)
    }

    /// Checks the compacted topic's records on each node that awaits a check, as soon as its replica is in sync.
    pub(super) fn audit(&mut self) {
        let place = TopicPartition::new(LEDGER, 0);
        for home in self.homes.iter_mut().filter(|home| home.is_audit_due) {
            let Some(node) = &home.node else { continue };
            let image = node.image();
            let incarnation = image.cluster.broker(home.id).map(|broker| broker.incarnation_id);
            let is_in_sync = incarnation == Some(node.incarnation_id())
                && image.topics.partition(LEDGER, 0).is_some_and(|one| one.is_in_sync(home.id));
            let replica = node.replicas().find(&place).filter(|_| is_in_sync);
            let Some(view) = replica.and_then(|replica| replica.open_view()) else { continue };
            let end = view.last_stable_offset();
            // Read errors are skipped: they are faults that the simulation has injected.
            let Some(found) = committed_records(&view, end) else { continue };
            home.is_audit_due = false;
            self.event_log.count(Event::Audit, 1);
            let reader = format!("node {}", home.id);
            let mut ledger = self.shared.ledger.borrow_mut();
            if end == view.log_end_offset() {
                ledger.check_whole(&reader, end, &found)
            } else {
                ledger.check(&reader, 0..end, &found)
            }
        }
    }
}

/// The records before `end` that a consumer of committed records would get from this log.
pub(super) fn committed_records(
    view: &PartitionView,
    end: Offset,
) -> Option<Vec<(Offset, String)>> {
    let mut found = Vec::new();
    let mut from = view.log_start_offset();
    while from < end {
        let data = view.read(from, READ_BYTES, true, end).ok()?;
        let aborted = data.aborted_transactions(from).ok()?;
        let aborted = aborted.iter().map(|one| (one.first_offset, one.producer_id)).collect();
        let (more, next) = records::parse(&data.to_vec().ok()?, aborted, from).ok()?;
        if next == from {
            break;
        }
        found.extend(more);
        from = next;
    }
    Some(found)
}

fn is_compacted_segment(path: &Path) -> bool {
    path.extension().is_some_and(|extension| extension == "cleaned")
}

fn is_index_of_aborted(path: &Path) -> bool {
    path.to_string_lossy().contains(".txnindex")
}
