//! The active controller without its actor: decides requests on the latest applied state, and applies records.
//!
//! `decide` returns the records to write, and changes none of the state that records hold. `apply` changes it, in the
//! same way for new records, replayed ones, and those of another controller. The caller appends the records of a
//! decision, applies them at once, and holds the response back until they are committed. If it cannot append, or loses
//! the leadership, it drops the machine and replays the log into a new one. Nothing is ever undone.
//!
//! `decide` may change soft state, which is never written: the times of heartbeats, timers, and the random numbers.
//!
//! The machine never reads a clock, never waits, and never does input or output.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use crate::best_copy::LogReports;
use crate::delegation_tokens::{TokenIds, TokenSettings};
use crate::heartbeats::Heartbeats;
use crate::index::Index;
use crate::requests::{ControllerReply, ControllerRequest, Decision, RequestContext};
use crate::timers::Timers;
use crate::{activation, configs, copies, names, quotas, scram};
use vltava_config::{Config, Overlay};
use vltava_metadata::configs::{ConfigMap, ResourceType};
use vltava_metadata::topics::PartitionRegistration;
use vltava_metadata::{Delta, Image};
use vltava_protocol::error::{ApiError, Error};
use vltava_protocol::random::Random;
use vltava_protocol::types::{Millis, NodeId, Offset, TopicIdPartition};
use vltava_protocol::wire::stored::metadata::{MetadataRecord, NoOpRecord};
use vltava_quotas::Permits;
use vltava_raft::events::VersionedRecord;

/// The machine's settings, read from the configuration once.
#[derive(Clone, Debug)]
pub struct Settings {
    /// `node.id`.
    pub node_id: NodeId,
    /// The cluster's id. Brokers must name it when they register.
    pub cluster_id: String,
    /// `default.replication.factor`.
    pub default_replication_factor: i16,
    /// `num.partitions`.
    pub num_partitions: i32,
    /// `broker.session.timeout.ms`.
    pub session_timeout_ms: Millis,
    /// The longest time that a live broker takes to send its first heartbeat to a new controller.
    pub first_heartbeat_max_ms: Millis,
    /// `metadata.max.idle.interval.ms`; none when it is 0.
    pub idle_interval_ms: Option<Millis>,
    /// `leader.imbalance.check.interval.seconds`, in milliseconds; none without `auto.leader.rebalance.enable`.
    pub balance_interval_ms: Option<Millis>,
    /// `unclean.leader.election.interval.ms`.
    pub unclean_interval_ms: Millis,
    /// `delete.topic.enable`.
    pub delete_topic_enable: bool,
    /// The settings of delegation tokens.
    pub tokens: TokenSettings,
    /// The level of `kraft.version`. It has no metadata record: the active controller gets it from the quorum.
    pub kraft_version: i16,
    /// The voters that the quorum has in its log, which count from `kraft.version` 1 on.
    pub logged_voters: Vec<NodeId>,
    /// The quorum's reason why `kraft.version` cannot be raised, if there is one.
    pub kraft_refusal: Option<ApiError>,
    /// Static values that topics inherit unless a dynamic one is set.
    pub config: Arc<Config>,
}

impl Settings {
    /// The settings of a node with this configuration. The caller adds the cluster's id.
    pub fn new(config: Arc<Config>) -> Self {
        let idle = Millis::from(config.metadata_max_idle_interval_ms());
        let balance = config.leader_imbalance_check_interval_seconds().saturating_mul(1_000);
        Self {
            node_id: config.node_id(),
            cluster_id: String::new(),
            default_replication_factor: i16::try_from(config.default_replication_factor())
                .unwrap_or(i16::MAX),
            num_partitions: config.num_partitions(),
            session_timeout_ms: Millis::from(config.broker_session_timeout_ms()),
            first_heartbeat_max_ms: Millis::from(config.broker_heartbeat_interval_ms()) + 500,
            idle_interval_ms: (idle > 0).then_some(idle),
            balance_interval_ms: config.auto_leader_rebalance_enable().then_some(balance),
            unclean_interval_ms: config.unclean_leader_election_interval_ms(),
            delete_topic_enable: config.delete_topic_enable(),
            tokens: TokenSettings::new(&config),
            kraft_version: 0,
            logged_voters: Vec::new(),
            kraft_refusal: None,
            config,
        }
    }

    /// The node ids of the quorum's voters.
    pub(crate) fn voter_ids(&self) -> Vec<NodeId> {
        if self.kraft_version > 0 {
            return self.logged_voters.clone();
        }
        self.config.controller_quorum_voters().iter().map(|voter| voter.id).collect()
    }
}

/// The active controller's state.
#[derive(Debug)]
#[cfg_attr(test, derive(Clone))]
#[doc(alias("QuorumController", "ReplicationControlManager", "ClusterControlManager"))]
pub struct Machine {
    pub(crate) settings: Settings,
    /// The node's configuration, including the dynamic settings of brokers.
    pub(crate) config: Config,
    /// The state: an image, and the changes since. `merge_changes` merges both.
    delta: Delta,
    /// Finds the partitions of a broker or a directory.
    pub(crate) index: Index,
    /// The sessions of brokers. Soft state.
    pub(crate) heartbeats: Heartbeats,
    /// The log ends that brokers have reported. Soft state.
    pub(crate) log_reports: LogReports,
    /// Random numbers for ids and placements. Soft state.
    pub(crate) random: Random,
    /// The offset of the next record, which is also the epoch of the next broker that registers.
    pub(crate) next_offset: Offset,
    /// The times of periodic tasks. Soft state.
    pub(crate) timers: Timers,
    /// The state from before the open transaction of the metadata log, if there is one. It is restored if the
    /// transaction of a failed controller is aborted.
    transaction: Option<Image>,
    /// Topics by their normalized metrics name, for finding name collisions.
    pub(crate) topics_by_metrics_name: BTreeMap<String, BTreeSet<Arc<str>>>,
    /// The offset of each broker's registration.
    pub(crate) registrations: BTreeMap<NodeId, Offset>,
    /// Finds a delegation token by its secret.
    pub(crate) token_ids: TokenIds,
    /// The offset in ms from the caller's monotonic time to the wall clock. Soft state.
    pub(crate) wall_ahead_ms: Millis,
}

impl Machine {
    /// A machine for the state `image`. The next record has the offset `next_offset`.
    pub(crate) fn new(settings: Settings, image: Image, next_offset: Offset, seed: u64) -> Self {
        let mut machine = Self {
            heartbeats: Heartbeats::new(settings.session_timeout_ms),
            config: Config::clone(&settings.config),
            timers: Timers::default(),
            log_reports: LogReports::default(),
            transaction: None,
            settings,
            index: Index::default(),
            random: Random::new(seed),
            next_offset,
            topics_by_metrics_name: BTreeMap::new(),
            registrations: BTreeMap::new(),
            token_ids: TokenIds::default(),
            wall_ahead_ms: 0,
            delta: Delta::new(&image),
        };
        machine.index_image();
        machine
    }

    /// The latest applied state, committed or not.
    pub(crate) fn image(&self) -> &Image {
        self.delta.image()
    }

    /// Builds the lookup tables that are derived from the image, and the brokers' heartbeat states.
    fn index_image(&mut self) {
        self.refresh_config();
        let image = self.image().clone();
        for topic in image.topics.iter() {
            // In the names of metrics `.` becomes `_`, so topics such as `a.b` and `a_b` collide.
            // This table finds such collisions. A name without either character needs no entry.
            if let Some(metrics_name) = names::metrics_name(&topic.name) {
                self.topics_by_metrics_name
                    .entry(metrics_name)
                    .or_default()
                    .insert(Arc::clone(&topic.name));
            }
            // `index` finds the partitions of a broker or a log directory.
            for (id, partition) in topic.registrations() {
                let before = None;
                self.index.update(id, before, Some(partition));
            }
        }

        // `token_ids` finds a delegation token by its secret, which is computed from its id.
        for id in image.delegation_tokens.keys() {
            self.token_ids.add(&self.settings.tokens, id);
        }
        for broker in image.cluster.brokers.values() {
            self.heartbeats.register(broker.id, broker.fenced);
            // A broker has caught up when it has read up to its registration. A snapshot lacks that
            // record's offset, so use the last applied offset as an upper bound.
            self.registrations.insert(broker.id, self.next_offset - 1);
        }
    }

    /// Updates the configuration from the dynamic settings of brokers.
    fn refresh_config(&mut self) {
        let configs = &self.image().configs;
        let settings_for = |resource: &str| {
            configs.get(ResourceType::BROKER, resource).map(|map| ConfigMap::clone(map))
        };
        let overlay = Overlay {
            default: settings_for("").unwrap_or_default(),
            broker: settings_for(&self.settings.node_id.to_string()).unwrap_or_default(),
        };
        if *self.config.overlay_given() != overlay {
            self.config = self.settings.config.with_overlay(overlay);
        }
    }

    /// Starts all sessions and timers, when this controller becomes active.
    pub(crate) fn activate(&mut self, now: Millis) {
        let serving: Vec<_> = self
            .brokers()
            .filter(|broker| !broker.fenced)
            .map(|broker| (broker.id, broker.epoch))
            .collect();
        for (id, epoch) in serving {
            // This process has just started, so a broker registered earlier under its own node id must be dead.
            let is_own_node = id == self.settings.node_id;
            let until = if is_own_node { now } else { now + self.settings.first_heartbeat_max_ms };
            self.heartbeats.assume(id, epoch, now, until);
        }
        self.timers = Timers::starting(&self.settings, now);
    }

    /// The first records of an active controller: `bootstrap` if the log is empty, the abort of an
    /// open transaction, and whatever an earlier controller has left out.
    pub(crate) fn activation_records(
        &mut self,
        bootstrap: &[VersionedRecord],
    ) -> Vec<VersionedRecord> {
        let committed = self.transaction.as_ref().unwrap_or(self.image());
        let first = activation::records(
            committed,
            bootstrap,
            &self.settings.config,
            self.transaction.is_some(),
        );
        let mut records = [first, copies::catch_up(committed)].concat();
        records.extend(self.additions_at_activation(&committed.clone()));
        records
    }

    /// Decides on one request. Besides the request's own records, the decision has those that
    /// update the duplicates of settings (`copies`), and those of the `additions`.
    pub(crate) fn decide(
        &mut self,
        request: &ControllerRequest,
        context: &RequestContext,
        now: Millis,
    ) -> Decision<ControllerReply> {
        let decision = self.decide_by_kind(request, context, now);
        let deletes_by_name = matches!(request, ControllerRequest::IncrementalAlterConfigs(_));
        let added = self.additions_to_decision(request, &decision.records, context, now);
        let mut records = copies::with_copies(self.image(), decision.records, deletes_by_name);
        records.extend(added);
        Decision { records, ..decision }
    }

    /// Passes the request to the handler of its kind.
    fn decide_by_kind(
        &mut self,
        request: &ControllerRequest,
        context: &RequestContext,
        now: Millis,
    ) -> Decision<ControllerReply> {
        use {ControllerReply as Reply, ControllerRequest as Request};
        let version = context.version;
        // The client's quota of created and deleted partitions.
        let permits = Permits::new(context.mutations.as_deref(), now);

        match request {
            Request::CreateTopics(request) => {
                // The stamp says who asks and when. It is stored if the request restores a deleted
                // topic for `vltava undo`.
                let stamp = self.stamp(context, now);
                self.create_topics(request, permits, Some(&stamp)).map(Reply::CreateTopics)
            }
            Request::DeleteTopics(request) => {
                self.delete_topics(request, version, permits).map(Reply::DeleteTopics)
            }
            Request::CreatePartitions(request) => {
                self.create_partitions(request, permits).map(Reply::CreatePartitions)
            }
            Request::AlterClientQuotas(request) => {
                quotas::alter(self.image(), request).map(Reply::AlterClientQuotas)
            }
            Request::AlterUserScramCredentials(request) => {
                scram::alter(self.image(), request).map(Reply::AlterUserScramCredentials)
            }
            Request::IncrementalAlterConfigs(request) => {
                // Besides settings, this API carries the changes of cluster mirrors and tables.
                self.alter_settings(request, context, permits).map(Reply::IncrementalAlterConfigs)
            }
            Request::AlterConfigs(request) => {
                configs::alter(self.image(), &self.config, request, context)
                    .map(Reply::AlterConfigs)
            }
            Request::AlterPartitionReassignments(request) => {
                self.alter_partition_reassignments(request).map(Reply::AlterPartitionReassignments)
            }
            Request::ElectLeaders(request) => self.elect_leaders(request).map(Reply::ElectLeaders),

            // The lifecycle of nodes, and the requests that brokers send in their own name.
            Request::BrokerRegistration(request) => {
                self.register_broker(request, version, now).map(Reply::BrokerRegistration)
            }
            Request::BrokerHeartbeat(request) => {
                self.heartbeat(request, now).map(Reply::BrokerHeartbeat)
            }
            Request::UnregisterBroker(request) => {
                self.unregister_broker(request).map(Reply::UnregisterBroker)
            }
            Request::ControllerRegistration(request) => {
                self.register_controller(request).map(Reply::ControllerRegistration)
            }
            Request::UnregisterController(request) => {
                self.unregister_controller(request).map(Reply::UnregisterController)
            }
            Request::AllocateProducerIds(request) => {
                self.allocate_producer_ids(request).map(Reply::AllocateProducerIds)
            }
            Request::AlterPartition(request) => {
                self.alter_partition(request, version).map(Reply::AlterPartition)
            }
            Request::AssignReplicasToDirs(request) => {
                self.assign_replicas_to_dirs(request).map(Reply::AssignReplicasToDirs)
            }

            // Access control and features.
            Request::CreateAcls(request) => self.create_acls(request).map(Reply::CreateAcls),
            Request::DeleteAcls(request) => self.delete_acls(request).map(Reply::DeleteAcls),
            Request::CreateDelegationToken(request) => self.create_token(request, context, now),
            Request::RenewDelegationToken(request) => self.renew_token(request, context, now),
            Request::ExpireDelegationToken(request) => self.expire_token(request, context, now),
            Request::UpdateFeatures(request) => {
                self.update_features(request, version).map(Reply::UpdateFeatures)
            }
        }
    }

    /// Runs one periodic task that is due by `now`, and returns its records. The caller applies
    /// them, and calls again until it gets `None`.
    pub(crate) fn due(&mut self, now: Millis) -> Option<Vec<VersionedRecord>> {
        // Fence expired brokers before other tasks: a dead broker's partitions have no leader until it is fenced.
        if let Some(records) = self.fence_stale_broker(now) {
            return Some(records);
        }

        // Each `take_…` tells whether its task is due, and if so sets the next time. A task does a
        // limited amount of work in one run. If more is left, the task becomes due again at once.
        let settings = &self.settings;
        if self.timers.take_balance(settings, now) {
            let (records, has_more) = self.balance_leaders();
            if has_more {
                self.timers.balance_again(now);
            } else if self.has_leader_racks() {
                self.timers.walk_racks_from("".into(), now);
            }
            return Some(records);
        }
        if let Some(first) = self.timers.take_racks(now) {
            let (records, next) = self.return_leaders_to_racks(&first);
            if let Some(next) = next {
                self.timers.walk_racks_from(next, now);
            }
            return Some(records);
        }
        if self.timers.take_unclean(settings, now) {
            let (records, has_more) = self.elect_unclean_leaders();
            if has_more {
                self.timers.unclean_again(now);
            }
            return Some(records);
        }
        if self.timers.take_tokens(settings, now) {
            let (records, has_more) = self.remove_expired_tokens(now);
            if has_more {
                self.timers.tokens_again(now);
            }
            return Some(records);
        }
        // As in Kafka, an idle controller writes a no-op record, so that the log keeps advancing.
        if self.timers.take_idle(settings, now) {
            return Some(vec![(MetadataRecord::NoOp(NoOpRecord::default()), 0)]);
        }
        None
    }

    /// The time of the next periodic task.
    pub(crate) fn next_due(&self) -> Option<Millis> {
        self.heartbeats.next_expiry().into_iter().chain(self.timers.next()).min()
    }

    /// Applies the record at `offset`, new or replayed. An error means that the record contradicts the state, and the
    /// machine must be dropped.
    pub(crate) fn apply(
        &mut self,
        offset: Offset,
        record: &MetadataRecord,
        now: Millis,
    ) -> Result<(), Error> {
        assert!(
            offset >= self.next_offset,
            "record offset {offset} is below the next expected offset {}",
            self.next_offset - 1
        );
        self.next_offset = offset + 1;
        // Any record postpones the no-op record that an idle controller writes.
        self.timers.postpone_idle_record(&self.settings, now);

        // The partitions before the change, so that the index can drop their old entries.
        let before: Vec<_> = self
            .changed_partitions(record)
            .into_iter()
            .map(|id| (id, self.registration(id)))
            .collect();
        // Remove a deleted topic from the lookup tables first: the record has only its id, and
        // after the replay the image no longer has its name.
        self.forget_removed_topic(record);
        self.delta.replay(record)?;
        for (id, before) in before {
            let after = self.delta.image().topics.partition_by_id(id.topic_id, id.partition);
            self.index.update(id, before.as_ref(), after);
        }

        self.update_derived_data(offset, record);
        if self.changes_leader_racks(record) {
            self.timers.balance_soon(now);
        }
        Ok(())
    }

    /// Merges the changes into the image, so that deleted topics leave the memory. Call it now and then.
    pub(crate) fn merge_changes(&mut self) {
        self.delta = Delta::new(self.delta.image());
    }

    /// The partitions that `record` changes, except for those that are deleted with their topic.
    fn changed_partitions(&self, record: &MetadataRecord) -> Vec<TopicIdPartition> {
        let (topic_id, partition) = match record {
            MetadataRecord::Partition(record) => (record.topic_id, record.partition_id),
            MetadataRecord::PartitionChange(record) => (record.topic_id, record.partition_id),
            MetadataRecord::ClearElr(_) => return self.index.eligible_anywhere(),
            _ => return Vec::new(),
        };
        vec![TopicIdPartition { topic_id, partition }]
    }

    fn registration(&self, id: TopicIdPartition) -> Option<PartitionRegistration> {
        self.partition(id).map(|(_, partition)| partition.clone())
    }

    /// If `record` deletes a topic, drops the derived data of that topic.
    fn forget_removed_topic(&mut self, record: &MetadataRecord) {
        let MetadataRecord::RemoveTopic(record) = record else { return };
        let Some(topic) = self.topic_by_id(record.topic_id).map(Arc::clone) else { return };
        for (id, partition) in topic.registrations() {
            self.index.update(id, Some(partition), None);
        }
        let Some(metrics_name) = names::metrics_name(&topic.name) else { return };
        if let Some(colliding) = self.topics_by_metrics_name.get_mut(&metrics_name) {
            colliding.remove(&topic.name);
            if colliding.is_empty() {
                self.topics_by_metrics_name.remove(&metrics_name);
            }
        }
    }

    /// Updates the lookup tables, the heartbeat states and the configuration after `record`, which
    /// has just been applied to the image at `offset`.
    fn update_derived_data(&mut self, offset: Offset, record: &MetadataRecord) {
        match record {
            MetadataRecord::Topic(topic) => {
                // Track names that could collide in metrics, where `.` becomes `_`.
                if let Some(metrics_name) = names::metrics_name(&topic.name) {
                    self.topics_by_metrics_name
                        .entry(metrics_name)
                        .or_default()
                        .insert(topic.name.as_str().into());
                }
            }
            MetadataRecord::RegisterBroker(broker) => {
                // A new incarnation of the broker. Heartbeats of the previous one do not count for it.
                self.registrations.insert(broker.broker_id, offset);
                self.heartbeats.remove(broker.broker_id);
                self.heartbeats.register(broker.broker_id, broker.fenced);
            }
            MetadataRecord::BrokerRegistrationChange(change) => {
                let fenced = self.broker(change.broker_id).is_some_and(|broker| broker.fenced);
                self.heartbeats.register(change.broker_id, fenced);
            }
            MetadataRecord::UnregisterBroker(broker) => {
                self.registrations.remove(&broker.broker_id);
                self.log_reports.forget(broker.broker_id);
                self.heartbeats.remove(broker.broker_id);
            }
            MetadataRecord::DelegationToken(token) => {
                self.token_ids.add(&self.settings.tokens, &token.token_id);
            }
            MetadataRecord::RemoveDelegationToken(token) => {
                self.token_ids.remove(&self.settings.tokens, &token.token_id);
            }
            // Dynamic broker settings also apply to the controller itself.
            MetadataRecord::Config(config) if config.resource_type == ResourceType::BROKER.0 => {
                self.refresh_config()
            }
            // The records of a metadata transaction (KIP-868) take effect here at once, and for
            // other nodes at its end. Keep the image from before it, which an abort restores.
            MetadataRecord::BeginTransaction(_) => self.transaction = Some(self.image().clone()),
            MetadataRecord::EndTransaction(_) => self.transaction = None,
            MetadataRecord::AbortTransaction(_) => self.abort_transaction(),
            _ => {}
        }
    }

    /// Restores the state from before the transaction, and computes the derived data again.
    fn abort_transaction(&mut self) {
        let Some(before) = self.transaction.take() else { return };
        self.delta = Delta::new(&before);
        self.index = Index::default();
        self.topics_by_metrics_name.clear();
        self.registrations.clear();
        self.token_ids = TokenIds::default();
        self.heartbeats = Heartbeats::new(self.settings.session_timeout_ms);
        self.index_image();
    }
}
