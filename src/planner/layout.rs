//! The brokers, the partitions and the controllers of a cluster at one moment.

use std::collections::{BTreeMap, BTreeSet};

use vltava_metadata::leader_racks::{Brokers, LeaderRule};
use vltava_protocol::types::{NodeId, TopicPartition};

/// The replicas of partitions, in their order.
pub type Assignment = BTreeMap<TopicPartition, Vec<NodeId>>;

/// A registered broker.
#[derive(Clone, Debug, Default)]
pub struct Broker {
    /// The broker's address for clients.
    pub host: String,
    /// The broker's `broker.rack`.
    pub rack: Option<String>,
    /// Whether the broker is unfenced.
    pub serves: bool,
}

#[derive(Clone, Debug, Default)]
pub struct Partition {
    /// The replicas. [`Layout::leader_rule`] says which is the preferred leader.
    pub replicas: Vec<NodeId>,
    /// The replicas in sync.
    pub in_sync: Vec<NodeId>,
    /// The replicas whose broker or log directory is down.
    pub offline: Vec<NodeId>,
    /// The leader, if there is one.
    pub leader: Option<NodeId>,
    /// The leader epoch.
    pub epoch: i32,
    /// The replicas that must be in sync for writes with acks=all.
    pub min_in_sync: usize,
    /// The size of one replica; 0 if sizes were not requested.
    pub bytes: u64,
}

impl Partition {
    /// The replicas that are not in sync.
    pub(crate) fn lagging(&self) -> Vec<NodeId> {
        self.replicas.iter().copied().filter(|id| !self.in_sync.contains(id)).collect()
    }
}

/// The settings that choose racks for leaders.
#[derive(Clone, Debug, Default)]
pub struct LeaderRacks {
    /// The cluster's `default.leader.racks`.
    pub default: Vec<String>,
    /// The value of `leader.racks` for each topic that has one.
    pub by_topic: BTreeMap<String, String>,
}

/// The state of a cluster that a plan starts from.
#[derive(Clone, Debug, Default)]
pub struct Layout {
    /// The registered brokers.
    pub brokers: BTreeMap<NodeId, Broker>,
    pub partitions: BTreeMap<TopicPartition, Partition>,
    /// The brokers that take no new replicas (KIP-1066).
    pub cordoned: BTreeSet<NodeId>,
    /// The free bytes of the brokers that have reported them.
    pub room: BTreeMap<NodeId, u64>,
    /// The controllers that vote, and whether each follows the active one.
    pub voters: BTreeMap<NodeId, bool>,
    /// The racks that are chosen for leaders.
    pub leader_racks: LeaderRacks,
    /// `min.insync.replicas` of each topic, as far as it is known.
    pub min_insync_replicas: BTreeMap<String, usize>,
    /// The brokers that, as leaders, count new replicas at once when they cap that setting.
    pub counting_new_replicas: BTreeSet<NodeId>,
}

impl Brokers for Layout {
    fn rack(&self, id: NodeId) -> Option<&str> {
        self.brokers.get(&id)?.rack.as_deref()
    }

    fn is_cordoned(&self, id: NodeId) -> bool {
        self.cordoned.contains(&id)
    }
}

impl Layout {
    /// The rule for which replicas should lead the partitions of `topic`.
    pub fn leader_rule(&self, topic: &str) -> LeaderRule<'_> {
        let own = self.leader_racks.by_topic.get(topic).map(String::as_str);
        LeaderRule::new(own, &self.leader_racks.default, self)
    }

    /// The preferred leader of the partition `name`, if it has these `replicas`.
    pub fn preferred_leader(&self, name: &TopicPartition, replicas: &[NodeId]) -> Option<NodeId> {
        self.leader_rule(&name.topic).preferred(replicas)
    }

    /// Whether a broker is registered and not fenced.
    pub fn serves(&self, id: NodeId) -> bool {
        self.brokers.get(&id).is_some_and(|broker| broker.serves)
    }

    /// The same cluster once `nodes` serve again and their replicas are in sync.
    pub fn with_recovered(mut self, nodes: &BTreeSet<NodeId>) -> Self {
        for id in nodes {
            self.voters.entry(*id).and_modify(|follows| *follows = true);
            self.brokers.entry(*id).or_default().serves = true;
        }
        for partition in self.partitions.values_mut() {
            let in_sync = partition.in_sync.clone();
            partition.in_sync = partition
                .replicas
                .iter()
                .copied()
                .filter(|id| nodes.contains(id) || in_sync.contains(id))
                .collect();
            partition.offline.retain(|id| !nodes.contains(id));
            partition.leader = partition.leader.or(partition.in_sync.first().copied());
        }
        self
    }

    /// The partitions with a replica on a broker.
    pub fn hosted(&self, id: NodeId) -> impl Iterator<Item = (&TopicPartition, &Partition)> {
        self.partitions.iter().filter(move |(_, partition)| partition.replicas.contains(&id))
    }

    /// The number of partitions that a broker leads.
    pub fn led(&self, id: NodeId) -> usize {
        self.partitions.values().filter(|partition| partition.leader == Some(id)).count()
    }

    /// The replicas of a partition that could lead it without `id`.
    pub fn others_in_sync(
        &self,
        partition: &Partition,
        id: NodeId,
    ) -> impl Iterator<Item = NodeId> {
        partition.in_sync.iter().copied().filter(move |&other| other != id && self.serves(other))
    }

    /// The number of partitions for which each serving broker is the preferred leader.
    pub fn preferred(&self) -> BTreeMap<NodeId, usize> {
        let serving = self.brokers.iter().filter(|(_, broker)| broker.serves);
        let mut counts: BTreeMap<_, _> = serving.map(|(id, _)| (*id, 0)).collect();
        for (name, partition) in &self.partitions {
            let preferred = self.preferred_leader(name, &partition.replicas);
            if let Some(count) = preferred.and_then(|id| counts.get_mut(&id)) {
                *count += 1;
            }
        }
        counts
    }
}

impl Layout {
    /// A layout for tests: a broker in each of `racks`, with the ids from 1 on, and a partition of
    /// 1 GB for each list of `replicas`, all in sync.
    pub fn for_tests(racks: &[&str], replicas: &[&[NodeId]]) -> Self {
        let mut layout = Self::default();
        for (id, rack) in (1..).zip(racks) {
            let rack = if rack.is_empty() { None } else { Some((*rack).to_owned()) };
            layout.brokers.insert(id, Broker { host: format!("node{id}"), rack, serves: true });
        }

        for (number, replicas) in (0..).zip(replicas) {
            let partition = Partition {
                replicas: replicas.to_vec(),
                in_sync: replicas.to_vec(),
                leader: replicas.first().copied(),
                min_in_sync: 1,
                bytes: 1_000_000_000,
                ..Partition::default()
            };
            layout.partitions.insert(TopicPartition::new("t", number), partition);
        }
        layout
    }
}
