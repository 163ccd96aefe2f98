//! Builds the context of the request handlers, with the values that it shares with the node's
//! actors.

use std::sync::Arc;

use arc_swap::ArcSwap;
use parking_lot::Mutex;
use tokio::sync::watch;

use super::share::{self, Services};
use super::tiering::Opened;
use crate::connections::{self, Routes};
use vltava_config::Config;
use vltava_controller::actor::Controller;
use vltava_log::manager::LogManager;
use vltava_metadata::Image;
use vltava_metrics::Metrics;
use vltava_mirrors::Mirrors;
use vltava_observers::audit::Audit;
use vltava_observers::history::History;
use vltava_observers::telemetry::Telemetry;
use vltava_protocol::clock::Clock;
use vltava_protocol::types::Uuid;
use vltava_quotas::{Quotas, SharedLimits};
use vltava_raft::Quorum;
use vltava_replicas::comparison::Comparer;
use vltava_replicas::coordinator_runtime::broker_batches::BrokerBatches;
use vltava_replicas::coordinator_runtime::shards::Shards;
use vltava_replicas::deletions::Deletions;
use vltava_replicas::partition::table::PartitionTable;
use vltava_requests::api::clients::Clients;
use vltava_requests::api::context::Context;
use vltava_requests::api::fetch_session::FetchSessions;
use vltava_requests::api::policy::Policy;
use vltava_requests::api::producer_ids::ProducerIds;
use vltava_requests::api::schemas;
use vltava_runtime::supervision::Handle;
use vltava_security::authorizer::Authorizer;

/// What a node has stored: the id of its cluster, its log directories, and its tiered storage.
#[derive(Clone, Copy)]
pub(crate) struct Stored<'a> {
    pub(crate) cluster_id: &'a str,
    pub(crate) logs: &'a Arc<LogManager>,
    pub(crate) remote: Option<&'a Opened>,
}

/// Builds the context, with an empty metadata image and no replicas yet. It opens no connection.
pub(crate) fn build(
    config: &Arc<Config>,
    stored: Stored<'_>,
    controller: &Handle<Controller>,
    clock: &Clock,
    routes: &Routes,
    policy: Option<Arc<Policy>>,
) -> Arc<Context> {
    let Stored { cluster_id, logs, remote } = stored;
    let node_id = config.node_id();
    let current = Arc::new(ArcSwap::new(config.clone()));
    let image = Arc::<ArcSwap<Image>>::default();
    let quorum = Quorum::default();
    let metrics = metrics(config);
    let partitions = partition_table(remote, cluster_id, &current, clock, &metrics);
    let share_coordinator = share::coordinator(&current, clock, &metrics);

    // The parts of share groups create topics through the context, which in turn holds them. So
    // they get a weak reference to the context while it is being built.
    Arc::new_cyclic(|context| {
        // Each call makes a separate pool of connections to the other brokers.
        let new_peers = || connections::to_brokers(&current, &image, routes);
        let share_persister =
            share::persister(node_id, &image, &share_coordinator, context, new_peers);
        let services = Services { config: &current, image: &image, clock, metrics: &metrics };
        let share_partitions =
            share::partitions(context, &partitions, services, &share_persister, new_peers());

        Context {
            node_id,
            cluster_id: cluster_id.to_owned(),
            stage: Mutex::default(),
            clock: clock.clone(),
            // The last metadata offset that `image` includes. Nothing is loaded yet.
            shown: Arc::new(watch::Sender::new(-1)),
            comparer: Some(Comparer::new(node_id, partitions.clone(), logs.clone(), new_peers())),
            partitions,
            logs: Some(logs.clone()),
            mover: Handle::default(),
            in_sync: Handle::default(),
            clients: Clients::new(clock.clone()),
            topic_usage: Default::default(),
            long: Arc::default(),
            shared_metadata: Default::default(),
            fetch_sessions: fetch_sessions(config),
            readers: Arc::default(),
            share_sessions: Default::default(),
            controller: connections::clients_controller(config, &quorum, controller, clock, routes),
            verifications: BrokerBatches::new(new_peers()),
            markers: BrokerBatches::new(new_peers()),
            brokers: new_peers(),
            groups: Shards::default(),
            transactions: Shards::default(),
            share_partitions,
            share_persister,
            share_coordinator,
            producer_ids: ProducerIds::new(logs),
            refused_batches: Default::default(),
            lost_topics: Default::default(),
            tenants: Default::default(),
            serving: Default::default(),
            notices: Mutex::default(),
            controller_files: Mutex::default(),
            health_checks: Default::default(),
            metrics,
            listeners: Mutex::default(),
            authorizer: Authorizer::from_config(config),
            policy,
            audit: Audit::from_config(config, clock).map(Arc::new),
            refusals: Default::default(),
            history: history(config, cluster_id, clock),
            quotas: quotas(config),
            healer: Arc::default(),
            leader_quota: Default::default(),
            telemetry: telemetry(config),
            schemas: schemas::Store::new(routes.brokers.clone()),
            tables: Default::default(),
            captures: Default::default(),
            mirrors: Box::new(Mirrors::new(routes.brokers.transport.clone())),
            config: current,
            image,
            quorum,
        }
    })
}

fn partition_table(
    remote: Option<&Opened>,
    cluster_id: &str,
    config: &Arc<ArcSwap<Config>>,
    clock: &Clock,
    metrics: &Arc<Metrics>,
) -> Arc<PartitionTable> {
    let tier = remote.map(|remote| remote.tier(cluster_id, config, clock, metrics));
    Arc::new(PartitionTable::new(tier, Deletions::new(config.clone())))
}

fn history(config: &Config, cluster_id: &str, clock: &Clock) -> Arc<History> {
    let bytes_max = usize::try_from(config.history_max_bytes()).unwrap_or(usize::MAX);
    Arc::new(History::new(cluster_id, config.node_id(), super::seed(), clock.clone(), bytes_max))
}

fn metrics(config: &Config) -> Arc<Metrics> {
    let metrics = Metrics::new();
    if let Ok(series_max) = usize::try_from(config.metrics_series_max()) {
        metrics.series_max.get_or_init(|| series_max);
    }
    metrics
}

fn fetch_sessions(config: &Config) -> FetchSessions {
    let slots = usize::try_from(config.max_incremental_fetch_session_cache_slots()).unwrap_or(0);
    FetchSessions::new(slots, 120_000, || {
        let [a, b, c, d, ..] = *Uuid::random().as_bytes();
        i32::from_be_bytes([a, b, c, d])
    })
}

fn quotas(config: &Config) -> Arc<Quotas> {
    let quotas = Quotas::new(quota_settings(config));
    if let Some(settings) = config.static_quotas() {
        let limits = [settings.produce, settings.fetch, settings.request];
        quotas.share(SharedLimits { limits, excluded: settings.excluded });
    }
    quotas
}

/// The windows over which quotas are measured.
fn quota_settings(config: &Config) -> vltava_quotas::QuotaSettings {
    vltava_quotas::QuotaSettings {
        clients: (config.quota_window_num(), config.quota_window_size_seconds()),
        controller: (
            config.controller_quota_window_num(),
            config.controller_quota_window_size_seconds(),
        ),
    }
}

/// The store for the metrics that clients push, or `None` if `client.telemetry.series.max` gives it
/// no room.
fn telemetry(config: &Config) -> Option<Arc<Telemetry>> {
    let series_max = usize::try_from(config.client_telemetry_series_max()).unwrap_or(0);
    let push_bytes_max = usize::try_from(config.telemetry_max_bytes()).unwrap_or(0);
    (series_max > 0).then(|| Arc::new(Telemetry::new(series_max, push_bytes_max)))
}
