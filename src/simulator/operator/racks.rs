//! The healer in a cluster with two racks, and brokers that join or are gone for good. The healer
//! is the service that reassigns replicas by itself, to replace lost brokers and to use new ones.
//!
//! No move may raise the largest number of a partition's replicas in one rack. Only the topic that the administrator
//! moves is exempt. The healer must replace a broker that is gone: until then the cluster does not count as whole.

use std::collections::BTreeMap;
use std::time::Duration;

use tokio::time::Instant;

use crate::clients::{Client, PEARS, PLUMS, topics};
use crate::counts::Event;
use crate::event_log::EventLog;
use crate::home::{HEALER_GONE, Machine, NODES, RACKS, rack_of};
use crate::world::World;
use vltava_metadata::Image;
use vltava_metadata::configs::ResourceType;
use vltava_protocol::types::{NodeId, Offset, TopicIdPartition};
use vltava_protocol::wire::messages::unregister_broker::UnregisterBrokerRequest;
use vltava_runtime::task;

/// The number of brokers that each rack needs, for the topic with four replicas.
const PER_RACK: usize = 2;
/// How long a step waits for the healer's first move.
const MOVE_MAX: Duration = Duration::from_secs(12);
/// The time after which the controller has fenced a broker that has died.
const FENCED: Duration = Duration::from_secs(10);
/// How often the metadata is checked while waiting for a move.
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// A placeholder for the node that has lost records, when that broker is gone: none of the remaining nodes may die.
const GONE: usize = usize::MAX;

/// The partition reassignments that the healer has made so far.
pub(super) struct Racks {
    event_log: EventLog,
    /// The offset of the metadata that was last checked.
    checked_offset: Offset,
    /// The replicas of each partition when it was last seen without a reassignment.
    settled: BTreeMap<TopicIdPartition, Vec<NodeId>>,
    /// How often a partition was seen moving, or with new replicas.
    changes: usize,
    is_healer_on: bool,
    /// The highest id that a broker has had.
    last_id: NodeId,
}

impl Racks {
    pub(super) fn new(event_log: &EventLog) -> Self {
        Self {
            event_log: event_log.clone(),
            checked_offset: -1,
            settled: BTreeMap::new(),
            changes: 0,
            is_healer_on: false,
            last_id: NODES + 1,
        }
    }

    /// Compares each partition's target replicas in `image` with the replicas that it had before
    /// its move. No move may put more replicas into one rack, and none may touch the topic `PLUMS`,
    /// which the healer is told to leave alone. The topic `PEARS` is exempt, because a client moves
    /// it.
    fn check(&mut self, image: &Image) {
        if self.checked_offset == image.provenance.offset {
            return;
        }
        self.checked_offset = image.provenance.offset;

        for topic in image.topics.iter().filter(|topic| &*topic.name != PEARS) {
            for (number, partition) in topic.partitions.iter() {
                let mut target = partition.replicas.clone();
                target.retain(|id| !partition.removing_replicas.contains(id));
                target.sort_unstable();
                let id = TopicIdPartition { topic_id: topic.id, partition: number };
                let before = self.settled.entry(id).or_insert_with(|| target.clone());
                if *before == target {
                    continue;
                }

                self.changes += 1;
                let text = format!("{}-{number} moves from {before:?} to {target:?}", topic.name);
                if most_in_one_rack(&target) > most_in_one_rack(before) {
                    self.event_log.report_violation(format!(
                        "{text}, and has more replicas in one rack then"
                    ));
                }
                if &*topic.name == PLUMS {
                    self.event_log.report_violation(format!(
                        "{text}, though the healer is to leave it alone"
                    ));
                }
                // The move is complete, so the next one is compared with its result.
                if !partition.is_reassigning() {
                    self.event_log.count(Event::HealerMove, 1);
                    *before = target;
                }
            }
        }
    }
}

fn count_in_rack(ids: impl Iterator<Item = NodeId>, rack: &str) -> usize {
    ids.filter(|id| rack_of(*id) == rack).count()
}

fn most_in_one_rack(replicas: &[NodeId]) -> usize {
    RACKS.iter().map(|rack| count_in_rack(replicas.iter().copied(), rack)).max().unwrap_or(0)
}

impl World {
    /// Checks that no reassignment in the newest metadata worsens a partition's spread over the racks.
    pub(crate) fn check_racks(&mut self) {
        if let Some(image) = self.metadata.newest() {
            self.operator.racks.check(image);
        }
    }

    /// Turns the healer on, retrying until the cluster accepts that. It stays on.
    pub(crate) fn turn_healer_on(&mut self) {
        if std::mem::replace(&mut self.operator.racks.is_healer_on, true) {
            return;
        }
        self.event_log.note("the healer is turned on");
        let mut client = Client::for_task("operator", &self.shared);
        drop(task::spawn(async move {
            topics::set(&mut client, ResourceType::BROKER, "", &[("healer.level", "on")]).await;
        }));
    }

    /// A new broker joins one of the racks. The next faults strike while replicas are being reassigned to it.
    pub(crate) async fn add_broker(&mut self) {
        if !self.recover_fully().await {
            return;
        }
        self.turn_healer_on();
        let rack = *self.random.choose(&RACKS);
        self.join_rack(rack);
        self.wait_for_move(MOVE_MAX).await;
    }

    /// A broker that is not a controller dies for good. If its rack has no other broker for its replicas, a new one
    /// joins after the healer has had time to make a wrong move.
    pub(crate) async fn lose_broker(&mut self) {
        // The first `NODES` machines are controllers too.
        let node = NODES as usize + self.random.below(self.machines.len() - NODES as usize);
        if !self.recover_fully().await || !self.may_lose_records(node) {
            return;
        }
        self.turn_healer_on();

        let id = self.machines[node].id;
        self.event_log.note(format!("node {id} is gone for good"));
        self.event_log.count(Event::BrokerLoss, 1);
        // No other node may die until the healer has replaced the lost replicas. `GONE` is a
        // placeholder that matches no remaining node.
        self.mark_losing_records(GONE);
        self.node_with_damage = None;
        let seed = 0;
        self.machines.remove(node).lose_power(&self.network, seed);

        // Wait until the controller has fenced the broker, and the healer counts it as gone.
        self.wait_for_move(FENCED + HEALER_GONE + Duration::from_secs(2)).await;
        if count_in_rack(self.machines.iter().map(|machine| machine.id), rack_of(id)) < PER_RACK {
            self.join_rack(rack_of(id));
        }

        if self.recover_fully().await {
            // Once the dead broker is unregistered, another one takes over the cleanup of the
            // objects that it wrote for diskless topics. Without a response it may or may not stay
            // registered.
            let request = UnregisterBrokerRequest { broker_id: id, ..Default::default() };
            let answer = Client::for_task("operator", &self.shared).cluster.ask(&request).await;
            let code = answer.map(|answer| answer.error_code);
            self.event_log.note(format!("node {id} is unregistered: {code:?}"));
        }
    }

    /// Starts a new broker in `rack`.
    fn join_rack(&mut self, rack: &str) {
        let last = &mut self.operator.racks.last_id;
        // The rack follows from the id, and the two racks alternate.
        *last += if rack_of(*last + 1) == rack { 1 } else { 2 };
        self.event_log.note(format!("node {last} joins the rack {rack}"));
        self.event_log.count(Event::NewBroker, 1);
        self.machines.push(Machine::new(*last, &self.site, 0, &self.bucket.store));
        self.start(self.machines.len() - 1);
    }

    /// Waits until a partition is seen moving, but at most for `limit`.
    async fn wait_for_move(&mut self, limit: Duration) {
        let began = Instant::now();
        let before = self.operator.racks.changes;
        while began.elapsed() < limit
            && self.operator.racks.changes == before
            && !self.event_log.has_findings()
        {
            self.run_for(POLL_INTERVAL).await;
        }
    }
}
