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
/// A read returns its first batch even if that is larger than `READ_BYTES`.
const AT_LEAST_ONE_BATCH: bool = true;

impl World {
    /// A node loses its power in one of the file operations that write compacted segments or swap
    /// them with the old segments, or soon after them.
    pub(super) async fn lose_power_in_compaction(&mut self) {
        let Some(node) = self.choose_node_to_lose_records().await else { return };
        let calls = self.random.below(40) as u64;
        self.machines[node].files().crash_after_creating(is_compacted_segment, calls);
        if !self.wait_for_crash(node, COMPACTION_MAX).await {
            return;
        }

        self.event_log
            .note(format!("node {} is {calls} calls into a compaction", self.machines[node].id));
        if self.take_power_or_kill(node) {
            self.event_log.count(Event::PowerFailureInCompaction, 1);
        }
        self.pause_up_to(1_000).await;
        self.start(node);
    }

    /// A node restarts gracefully, so that it trusts its files, and soon loses power: if possible, just when it has
    /// created or emptied an index of aborted transactions.
    pub(super) async fn lose_power_after_clean_start(&mut self) {
        let Some(node) = self.choose_node_to_lose_records().await else { return };
        if !self.site.is_durable {
            self.mark_losing_records(node);
        }
        self.stop_node(node).await;
        self.start(node);

        let calls = self.random.below(40) as u64;
        self.machines[node].files().crash_after_creating(is_transaction_index, calls);
        let time_limit = Duration::from_millis(self.random.below(6_000) as u64);
        self.wait_for_crash(node, time_limit).await;
        if self.take_power_or_kill(node) {
            self.event_log.count(Event::PowerFailureAfterCleanStart, 1);
        }
        self.pause_up_to(1_000).await;
        self.start(node);
    }

    /// Ends the present faults, and chooses a node that may lose records.
    pub(super) async fn choose_node_to_lose_records(&mut self) -> Option<usize> {
        let node = self.node_with_damage.unwrap_or_else(|| self.random.below(self.machines.len()));
        (self.recover_fully().await && self.may_die(node) && self.may_lose_records(node))
            .then_some(node)
    }

    /// Checks the records of the compacted topic on each node that is marked for that, because it
    /// has died or been away. A node stays marked until its replica is in sync and can be read.
    pub(super) fn check_compacted_replicas(&mut self) {
        let tp = TopicPartition::new(LEDGER, 0);
        for machine in self.machines.iter_mut().filter(|machine| machine.needs_compaction_check) {
            let Some(node) = &machine.node else { continue };
            let image = node.image();
            // The node's metadata must know its present process, or "in sync" would be about an
            // earlier one.
            let incarnation = image.cluster.broker(machine.id).map(|broker| broker.incarnation_id);
            let is_registered = incarnation == Some(node.incarnation_id());
            let partition = image.topics.partition(LEDGER, 0);
            let is_in_sync = partition.is_some_and(|partition| partition.is_in_sync(machine.id));
            if !is_registered || !is_in_sync {
                continue;
            }
            let replica = node.replicas().find(&tp);
            let Some(view) = replica.and_then(|replica| replica.open_view()) else { continue };

            let end = view.last_stable_offset();
            // Read errors are skipped: they are faults that the simulation has injected.
            let Some(records) = committed_records(&view, end) else { continue };
            machine.needs_compaction_check = false;
            self.event_log.count(Event::Audit, 1);
            let reader = format!("node {}", machine.id);
            let mut ledger = self.shared.ledger.borrow_mut();
            // Without open transactions or uncommitted records, the stricter check of a whole log
            // applies.
            if end == view.log_end_offset() {
                ledger.check_whole(&reader, end, &records);
            } else {
                ledger.check(&reader, 0..end, &records);
            }
        }
    }
}

/// The records before `end` that a consumer of committed records would get from this log. `None`
/// after a read error.
pub(super) fn committed_records(
    view: &PartitionView,
    end: Offset,
) -> Option<Vec<(Offset, String)>> {
    let mut records = Vec::new();
    let mut from = view.log_start_offset();
    while from < end {
        let data = view.read(from, READ_BYTES, AT_LEAST_ONE_BATCH, end).ok()?;
        let aborted = data
            .aborted_transactions(from)
            .ok()?
            .iter()
            .map(|transaction| (transaction.first_offset, transaction.producer_id))
            .collect();
        let (more, next) = records::parse(&data.to_vec().ok()?, aborted, from).ok()?;
        if next == from {
            break;
        }
        records.extend(more);
        from = next;
    }
    Some(records)
}

fn is_compacted_segment(path: &Path) -> bool {
    path.extension().is_some_and(|extension| extension == "cleaned")
}

fn is_transaction_index(path: &Path) -> bool {
    path.to_string_lossy().contains(".txnindex")
}
