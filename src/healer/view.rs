//! The cluster at one moment, as the healer needs it: from an image and the reports of brokers.

use std::collections::BTreeMap;
use std::sync::Arc;

use crate::journal::Journal;
use crate::load::Load;
use vltava_metadata::Image;
use vltava_metadata::configs::ResourceType;
use vltava_metadata::healer_journal::journal_of;
use vltava_planner::layout::{Broker, Layout, Partition};
use vltava_protocol::collect::CollectMap;
use vltava_protocol::types::{NodeId, TopicPartition};

const MIN_IN_SYNC: &str = "min.insync.replicas";

/// A reassignment that is under way.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Moving {
    pub(super) adding: Vec<NodeId>,
    pub(super) removing: Vec<NodeId>,
}

/// A snapshot of the cluster for one run of the healer.
#[derive(Clone, Debug, Default)]
pub struct View {
    /// The placement of replicas. A moving partition has its target replicas here.
    pub layout: Layout,
    pub(super) moving: BTreeMap<TopicPartition, Moving>,
    pub(super) loads: BTreeMap<NodeId, Load>,
    pub(super) journal: Journal,
}

impl View {
    /// Builds the view from a metadata image and the brokers' latest load reports.
    pub(crate) fn of(image: &Image, reports: &[(NodeId, Arc<str>)]) -> Self {
        let mut view = Self { journal: Journal::parse(journal_of(image)), ..Self::default() };
        for broker in image.cluster.brokers.values() {
            let rack = broker.rack.clone();
            let serves = broker.is_active();
            view.layout.brokers.insert(broker.id, Broker { host: String::new(), rack, serves });
            let cordoned = broker.cordoned_log_dirs.as_deref().unwrap_or_default();
            if !cordoned.is_empty() && broker.log_dirs.iter().all(|dir| cordoned.contains(dir)) {
                view.layout.cordoned.insert(broker.id);
            }
        }
        view.add_partitions(image);
        let loads = reports.iter().filter_map(|(id, text)| Some((*id, Load::decode(text)?)));
        view.loads = loads.collect_map();
        for (place, replica) in view.loads.values().flat_map(|load| &load.replicas) {
            if let Some(partition) = view.layout.partitions.get_mut(place) {
                partition.bytes = partition.bytes.max(replica.bytes);
            }
        }
        view
    }

    fn add_partitions(&mut self, image: &Image) {
        let usual = image.configs.value(ResourceType::BROKER, "", MIN_IN_SYNC);
        let mut partitions = Vec::new();
        for topic in image.topics.iter() {
            let own = image.configs.value(ResourceType::TOPIC, &topic.name, MIN_IN_SYNC);
            let min_in_sync = own.or(usual).and_then(|text| text.trim().parse().ok()).unwrap_or(1);
            for (number, known) in topic.partitions.iter() {
                let place = TopicPartition::new(&*topic.name, number);
                let removing = &known.removing_replicas;
                if known.is_reassigning() {
                    let adding = known.adding_replicas.clone();
                    self.moving
                        .insert(place.clone(), Moving { adding, removing: removing.clone() });
                }
                let is_offline = |id: &NodeId| {
                    let found = image.cluster.broker(*id).zip(known.directory(*id));
                    found.is_some_and(|(broker, dir)| !broker.has_online_dir(dir))
                };
                let replicas = || known.replicas.iter().copied();
                let partition = Partition {
                    replicas: replicas().filter(|id| !removing.contains(id)).collect(),
                    in_sync: known.isr.clone(),
                    offline: replicas().filter(is_offline).collect(),
                    leader: known.leader(),
                    epoch: known.leader_epoch,
                    min_in_sync,
                    bytes: 0,
                };
                partitions.push((place, partition));
            }
        }
        self.layout.partitions = partitions.into_iter().collect_map();
    }

    pub(super) fn bytes(&self, place: &TopicPartition) -> u64 {
        self.layout.partitions.get(place).map_or(0, |partition| partition.bytes)
    }

    /// The produce rate in bytes a second, which a new replica must exceed to catch up.
    pub(super) fn rate_in(&self, place: &TopicPartition) -> u64 {
        let staying = self.layout.partitions.get(place).into_iter().flat_map(|one| &one.replicas);
        let leaving = self.moving.get(place).into_iter().flat_map(|one| &one.removing);
        let reported =
            staying.chain(leaving).filter_map(|id| self.loads.get(id)?.replicas.get(place));
        reported.map(|replica| replica.rate_in).sum()
    }

    /// The bytes of a partition that a broker does not have yet.
    pub(super) fn lacking(&self, place: &TopicPartition, id: NodeId) -> u64 {
        let replica = self.loads.get(&id).and_then(|load| load.replicas.get(place));
        self.bytes(place).saturating_sub(replica.map_or(0, |replica| replica.bytes))
    }
}
