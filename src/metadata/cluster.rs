//! Registered brokers and controllers. Heartbeats are not metadata: only the active controller knows them.
//!
//! The image has only the content of records: whether a broker is fenced, but not its last heartbeat. A broker that is
//! gone stays registered until an administrator unregisters it.

use std::sync::Arc;

use imbl::OrdMap;

use vltava_protocol::types::{NodeId, Uuid};

/// The address of a listener.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Endpoint {
    /// The listener's name, in upper case.
    pub name: String,
    /// The host that clients connect to.
    pub host: String,
    /// The port that clients connect to.
    pub port: u16,
    /// The security protocol's number: 0 PLAINTEXT, 1 SSL, 2 SASL_PLAINTEXT, 3 SASL_SSL.
    pub security_protocol: i16,
}

/// The range of a feature's levels that a node supports.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct VersionRange {
    /// The lowest level.
    pub min: i16,
    /// The highest level.
    pub max: i16,
}

impl VersionRange {
    /// Whether the node supports `level`. Level 0 always counts: it means that the feature is off.
    pub const fn contains(self, level: i16) -> bool {
        level == 0 || (self.min <= level && level <= self.max)
    }
}

/// The features that a node supports, in the order of its registration, so that a snapshot repeats the record.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct SupportedFeatures(Vec<(String, VersionRange)>);

impl SupportedFeatures {
    /// The supported levels of the feature `name`.
    pub fn get(&self, name: &str) -> Option<&VersionRange> {
        self.0.iter().find(|(feature, _)| feature == name).map(|(_, range)| range)
    }

    /// Every feature with its levels.
    pub fn iter(&self) -> impl Iterator<Item = (&str, VersionRange)> {
        self.0.iter().map(|(name, range)| (name.as_str(), *range))
    }
}

impl FromIterator<(String, VersionRange)> for SupportedFeatures {
    fn from_iter<I: IntoIterator<Item = (String, VersionRange)>>(features: I) -> Self {
        Self(features.into_iter().collect())
    }
}

/// One registered broker.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct BrokerRegistration {
    pub id: NodeId,
    /// The broker epoch: the offset of its registration record, which differs for each incarnation.
    pub epoch: i64,
    /// A random id of this run of the process.
    pub incarnation_id: Uuid,
    pub listeners: Vec<Endpoint>,
    pub supported_features: SupportedFeatures,
    /// `broker.rack`.
    pub rack: Option<String>,
    /// Whether the broker may neither lead nor be in sync: it has just started, or its heartbeats have timed out.
    pub fenced: bool,
    /// Whether the broker is moving its leaderships away in order to stop.
    pub in_controlled_shutdown: bool,
    /// A field from Kafka's migration off ZooKeeper, kept so that a snapshot repeats the record.
    pub is_migrating_zk_broker: bool,
    /// The ids of the broker's log directories, sorted.
    pub log_dirs: Vec<Uuid>,
    /// The log directories that take no new replicas, sorted (KIP-1066); none if the broker does not support that.
    pub cordoned_log_dirs: Option<Vec<Uuid>>,
}

impl BrokerRegistration {
    /// The address of the listener `listener`.
    pub fn endpoint(&self, listener: &str) -> Option<&Endpoint> {
        self.listeners.iter().find(|endpoint| endpoint.name == listener)
    }

    /// Whether the broker may lead: it is neither fenced nor stopping.
    pub const fn is_active(&self) -> bool {
        !self.fenced && !self.in_controlled_shutdown
    }

    /// Whether all log directories of the broker are cordoned, so that it takes no new replicas.
    pub fn is_cordoned(&self) -> bool {
        let Some(cordoned) = &self.cordoned_log_dirs else { return false };
        !self.log_dirs.is_empty() && self.log_dirs.iter().all(|dir| cordoned.contains(dir))
    }

    /// Whether `directory` is one of the broker's online directories. True if it registered none.
    pub fn has_online_dir(&self, directory: Uuid) -> bool {
        use crate::topics::{DIRECTORY_LOST, DIRECTORY_MIGRATING, DIRECTORY_UNASSIGNED};
        match directory {
            DIRECTORY_MIGRATING | DIRECTORY_UNASSIGNED => true,
            DIRECTORY_LOST => false,
            _ => self.log_dirs.is_empty() || self.log_dirs.binary_search(&directory).is_ok(),
        }
    }
}

/// One registered controller.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct ControllerRegistration {
    pub id: NodeId,
    /// A random id of this run of the process.
    pub incarnation_id: Uuid,
    /// A field from Kafka's migration off ZooKeeper, kept so that a snapshot repeats the record.
    pub zk_migration_ready: bool,
    pub listeners: Vec<Endpoint>,
    pub supported_features: SupportedFeatures,
}

impl ControllerRegistration {
    /// The address of the listener `listener`.
    pub fn endpoint(&self, listener: &str) -> Option<&Endpoint> {
        self.listeners.iter().find(|endpoint| endpoint.name == listener)
    }
}

/// Every registered node, by id.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct ClusterImage {
    pub brokers: OrdMap<NodeId, Arc<BrokerRegistration>>,
    pub controllers: OrdMap<NodeId, Arc<ControllerRegistration>>,
}

impl ClusterImage {
    /// The broker `id`.
    pub fn broker(&self, id: NodeId) -> Option<&Arc<BrokerRegistration>> {
        self.brokers.get(&id)
    }

    /// The address of the listener `listener` of the broker `id`.
    pub fn endpoint(&self, id: NodeId, listener: &str) -> Option<&Endpoint> {
        self.brokers.get(&id)?.endpoint(listener)
    }

    /// Whether the broker `id` is registered and not fenced.
    pub fn is_alive(&self, id: NodeId) -> bool {
        self.brokers.get(&id).is_some_and(|broker| !broker.fenced)
    }

    /// Whether the broker `id` is registered, not fenced and not stopping.
    pub fn is_active(&self, id: NodeId) -> bool {
        self.brokers.get(&id).is_some_and(|broker| broker.is_active())
    }

    /// The brokers that are not fenced, lowest id first.
    pub fn alive_brokers(&self) -> impl Iterator<Item = &Arc<BrokerRegistration>> {
        self.brokers.values().filter(|broker| !broker.fenced)
    }
}
