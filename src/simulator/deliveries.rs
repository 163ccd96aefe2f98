//! The deliveries to the members of the share group, and their rules: a record whose acceptance was confirmed
//! is never delivered again, none is delivered more often than the limit allows, and in the end each one is accepted,
//! rejected, or has reached the limit.
//!
//! A fetch without an answer may have been a delivery that nobody saw. So a record counts as being at the limit if its
//! last known delivery and the unanswered fetches after it are enough for that.

use std::collections::BTreeMap;

use tokio::time::Instant;

use crate::counts::Event;
use crate::event_log::EventLog;
use vltava_protocol::types::{NodeId, Offset, TopicPartition};

/// `group.share.delivery.count.limit`.
pub(super) const LIMIT: i16 = 6;
/// The most unanswered fetches that may take effect at another time than they are counted: one for
/// each member, which is still on its way.
const LATE: i64 = 2;

/// A snapshot of the delivery bookkeeping, taken when a share fetch is sent.
pub(super) struct Fetch {
    pub(super) tp: TopicPartition,
    pub(super) node: NodeId,
    sent: Instant,
    /// The number of the partition's earlier fetches that got no response.
    unanswered: i64,
}

struct Record {
    /// The record's delivery count minus the unanswered fetches before that delivery; the highest such value.
    deliveries: i64,
    /// Whether a member's acceptance or rejection may have taken effect.
    may_be_done: bool,
    /// The node that has confirmed the record's acceptance, and when.
    accepted: Option<(NodeId, Instant)>,
}

#[derive(Default)]
struct Partition {
    records: BTreeMap<Offset, Record>,
    /// The fetches so far that had no answer.
    unanswered: i64,
    /// The value of `unanswered` before the first delivery of each of these offsets. No later record was delivered
    /// before then.
    first_deliveries: BTreeMap<Offset, i64>,
    /// The value of `unanswered` when each of these start offsets of the group was seen. No earlier record was
    /// delivered after then.
    starts: BTreeMap<Offset, i64>,
}

/// The deliveries that the share group's members have seen, and the checks of their rules.
pub(super) struct Deliveries {
    event_log: EventLog,
    partitions: BTreeMap<TopicPartition, Partition>,
    /// Accepted records that were delivered by another node than the one that confirmed it.
    suspects: Vec<(TopicPartition, Offset, NodeId)>,
}

impl Deliveries {
    pub(super) const fn new(event_log: EventLog) -> Self {
        Self { event_log, partitions: BTreeMap::new(), suspects: Vec::new() }
    }

    fn partition(&mut self, tp: &TopicPartition) -> &mut Partition {
        self.partitions.entry(tp.clone()).or_default()
    }

    /// Records that a member is about to fetch from `node`.
    pub(super) fn begin(&mut self, tp: &TopicPartition, node: NodeId) -> Fetch {
        let unanswered = self.partition(tp).unanswered;
        Fetch { tp: tp.clone(), node, sent: Instant::now(), unanswered }
    }

    /// Records a failed fetch, which may have acquired records.
    pub(super) fn miss(&mut self, fetch: &Fetch) {
        self.partition(&fetch.tp).unanswered += 1;
    }

    /// Records that `fetch` has delivered the record at `offset` with the delivery count `count`,
    /// and checks that this delivery was allowed.
    pub(super) fn deliver(&mut self, fetch: &Fetch, offset: Offset, count: i16) {
        let Fetch { tp, node, sent, unanswered } = fetch;
        self.event_log.count(if count > 1 { Event::Redelivery } else { Event::Delivery }, 1);
        self.event_log.count_if(Event::LastDelivery, count == LIMIT);
        if !(1..=LIMIT).contains(&count) {
            self.event_log
                .report_violation(format!("{tp}@{offset} has the delivery count {count}"));
        }

        let partition = self.partition(tp);
        // Note how many fetches had gone unanswered before this first delivery. Those cannot have
        // delivered any later record.
        if count == 1 {
            partition.first_deliveries.entry(offset).or_insert(*unanswered);
        }

        // Each fetch that goes unanswered from now on may deliver the record again, unseen. Instead
        // of updating all records then, store the count minus the unanswered fetches so far. Adding
        // their number at a later time gives the most deliveries that the record can have had.
        let deliveries = i64::from(count) - unanswered;
        let new = Record { deliveries, may_be_done: false, accepted: None };
        let record = partition.records.entry(offset).or_insert(new);
        record.deliveries = record.deliveries.max(deliveries);

        // A record must not be delivered by a fetch that was sent after its acceptance was
        // confirmed. If another node has confirmed it, this one may be a former leader that does
        // not know of its replacement, which is excusable. `check` decides about those suspects
        // later.
        if let Some((confirming_node, confirmed_at)) = record.accepted
            && confirmed_at < *sent
        {
            if confirming_node == *node {
                self.report_redelivery(tp, offset, *node);
            } else {
                self.suspects.push((tp.clone(), offset, *node));
            }
        }
    }

    /// Records that a member has accepted or rejected a record, and was not told that it had lost the lock.
    pub(super) fn finish(&mut self, tp: &TopicPartition, offset: Offset) {
        if let Some(record) = self.partition(tp).records.get_mut(&offset) {
            record.may_be_done = true;
        }
    }

    /// Records that the node of a fetch has confirmed the acceptance of a record.
    pub(super) fn confirm(&mut self, fetch: &Fetch, offset: Offset) {
        self.event_log.count(Event::Acceptance, 1);
        if let Some(record) = self.partition(&fetch.tp).records.get_mut(&offset) {
            record.accepted.get_or_insert((fetch.node, Instant::now()));
        }
    }

    /// Records that a description of the share group shows it done with all records before `start`.
    pub(super) fn note_start(&mut self, tp: &TopicPartition, start: Offset) {
        let partition = self.partition(tp);
        partition.starts.entry(start).or_insert(partition.unanswered);
    }

    /// Checks the accepted records that another node has delivered again. As in Kafka, a replaced leader that does not
    /// know it yet may do that: it does not confirm its leadership before it hands out records.
    pub(super) fn check(&mut self, leader: impl Fn(&TopicPartition) -> Option<NodeId>) {
        for (tp, offset, node) in std::mem::take(&mut self.suspects) {
            if leader(&tp) == Some(node) {
                self.report_redelivery(&tp, offset, node);
            } else {
                self.event_log.count(Event::DeliveryByFormerLeader, 1);
            }
        }
    }

    /// Whether the group may legitimately be done with a record: a member has accepted or rejected
    /// it, or it may have reached the delivery limit, counting the unanswered fetches.
    pub(super) fn is_settled(&self, tp: &TopicPartition, offset: Offset) -> bool {
        let Some(partition) = self.partitions.get(tp) else { return false };
        let deliveries = match partition.records.get(&offset) {
            Some(record) if record.may_be_done => return true,
            Some(record) => record.deliveries,
            // No member has seen the record. Only the fetches since the first delivery of an
            // earlier record can have acquired it.
            None => -partition.first_deliveries.range(..offset).next_back().map_or(0, |(_, n)| *n),
        };
        // Fetches after the group's start offset has passed the record cannot have acquired it.
        let passed = partition.starts.range(offset + 1..).next();
        let unanswered = passed.map_or(partition.unanswered, |(_, unanswered)| *unanswered);
        deliveries + unanswered + LATE >= i64::from(LIMIT)
    }

    fn report_redelivery(&self, tp: &TopicPartition, offset: Offset, node: NodeId) {
        self.event_log.report_violation(format!(
            "{tp}@{offset} was accepted, and node {node} delivers it again"
        ));
    }
}
