//! Writes the events of the audit log to its topic, as a client of the cluster. Creates the topic if it is missing.
//!
//! Events that cannot be written wait, as long as there is room. A node that stops loses the events of the last second,
//! and the counts of repeated refusals that it has not reported yet.

use std::sync::Arc;
use std::time::Duration;

use actix::fut::{ActorFutureExt, wrap_future};
use actix::{Actor, AsyncContext, Context};
use arc_swap::ArcSwap;

use super::{Audit, Event};
use vltava_client::partition::Target;
use vltava_client::{ClientError, Cluster, Route, Settings, produce};
use vltava_config::Config;
use vltava_metadata::Image;
use vltava_protocol::error::ErrorCode;
use vltava_protocol::types::{Millis, host_port};
use vltava_protocol::wire::messages::create_topics::{CreatableTopic, CreateTopicsRequest};
use vltava_protocol::wire::records::BatchBuilder;
use vltava_runtime::supervision::DeathWatch;

/// How often events are written.
const WRITE_INTERVAL: Duration = Duration::from_secs(1);
/// The most events of one batch.
const BATCH_MAX: usize = 500;
/// How long one attempt may take.
const TIME_LIMIT: Duration = Duration::from_secs(10);
/// How long the leader waits for its followers, in ms.
const REPLICATION_MS: i32 = 20_000;

/// The dependencies of the audit writer.
#[derive(Clone)]
pub struct AuditSpec {
    /// The queue of audit events.
    pub audit: Arc<Audit>,
    /// The node's configuration, which names the listener.
    pub config: Arc<ArcSwap<Config>>,
    /// The cluster's metadata, which have this node's address.
    pub image: Arc<ArcSwap<Image>>,
    /// How to reach brokers.
    pub route: Route,
}

/// The actor that writes audit events to the topic.
pub struct AuditWriter {
    spec: AuditSpec,
    /// Whether the last attempt has failed: only the first failure is logged.
    is_failing: bool,
    /// The connections of the last attempt.
    cluster: Option<Cluster>,
    watch: DeathWatch,
}

impl AuditWriter {
    /// Creates the writer, which connects when it has its first events.
    pub fn new(spec: AuditSpec, watch: DeathWatch) -> Self {
        Self { spec, is_failing: false, cluster: None, watch }
    }

    /// Schedules the next write, which schedules the one after it when it ends.
    fn write_later(&self, ctx: &mut Context<Self>) {
        ctx.run_later(WRITE_INTERVAL, |writer, ctx| {
            let spec = writer.spec.clone();
            let cluster = writer.cluster.take();
            let writing = wrap_future::<_, Self>(write(spec, cluster));
            ctx.spawn(writing.map(|(cluster, written), writer, ctx| {
                // After a failure, start again with new connections.
                writer.cluster = if written.is_ok() { cluster } else { None };
                writer.report(written);
                writer.write_later(ctx);
            }));
        });
    }

    fn report(&mut self, written: Result<(), ClientError>) {
        let dropped = self.spec.audit.queue.lock().dropped;
        self.watch.detail(format!("{dropped} events dropped"));
        match written {
            Ok(()) => self.is_failing = false,
            Err(error) if !self.is_failing => {
                self.is_failing = true;
                tracing::warn!(%error, "cannot write the audit log; its events stay queued");
            }
            Err(_) => {}
        }
    }
}

impl Actor for AuditWriter {
    type Context = Context<Self>;

    fn started(&mut self, ctx: &mut Self::Context) {
        self.write_later(ctx);
    }
}

vltava_runtime::stops_at_once!(AuditWriter);

/// Writes all queued events. Keeps the connections open, because each new login would be another event.
async fn write(
    spec: AuditSpec,
    mut cluster: Option<Cluster>,
) -> (Option<Cluster>, Result<(), ClientError>) {
    loop {
        let events = spec.audit.queue.lock().next_batch(BATCH_MAX);
        let Some(last_timestamp) = events.last().map(|event| event.timestamp) else {
            return (cluster, Ok(()));
        };
        let connected = cluster.get_or_insert_with(|| connect(&spec));
        if let Err(error) = produce(connected, &spec, &events, last_timestamp).await {
            return (cluster, Err(error));
        }
        spec.audit.queue.lock().remove_written(events.len());
    }
}

/// A client of the cluster, through this broker's own inter-broker listener.
fn connect(spec: &AuditSpec) -> Cluster {
    let config = spec.config.load();
    let image = spec.image.load();
    let endpoint = image.cluster.endpoint(config.node_id(), &config.inter_broker_listener_name());
    let address =
        endpoint.map(|endpoint| host_port(&endpoint.host, endpoint.port)).unwrap_or_default();
    let settings = Settings {
        client_id: format!("audit-{}", config.node_id()),
        route: spec.route.clone(),
        ..Settings::default()
    };
    Cluster::new(&address, settings, TIME_LIMIT)
}

/// Writes `events` as one batch of JSON records, and creates the topic first if it is missing. No
/// record gets a timestamp after `timestamp_max`.
async fn produce(
    cluster: &mut Cluster,
    spec: &AuditSpec,
    events: &[Arc<Event>],
    timestamp_max: Millis,
) -> Result<(), ClientError> {
    let topic: &str = &spec.audit.topic;
    let topics = [topic.to_owned()];
    let allow_auto_creation = false;
    cluster.metadata(Some(&topics), allow_auto_creation).await?;
    if cluster.topic_id(topic).is_none() {
        // The replication factor for topics that a feature of the broker creates by itself.
        let factor = spec.config.load().added_replication_factor();
        create(cluster, topic, factor).await?;
        cluster.metadata(Some(&topics), allow_auto_creation).await?;
    }

    let mut batch = BatchBuilder::new();
    for event in events {
        let text = serde_json::to_vec(event.as_ref())
            .map_err(|error| ClientError::Protocol(error.to_string()))?;
        batch.append(event.timestamp.min(timestamp_max), None, Some(&text));
    }

    // The topic has a single partition, so that events keep their order.
    let partition = 0;
    let leader = cluster.connect_to_leader(topic, partition).await?;
    produce::send(&*leader, Target::new(topic, partition), batch.build(), REPLICATION_MS).await?;
    Ok(())
}

/// Creates the topic with one partition, so that events keep their order.
async fn create(
    cluster: &mut Cluster,
    name: &str,
    replication_factor: i16,
) -> Result<(), ClientError> {
    let topic = CreatableTopic {
        name: name.to_owned(),
        num_partitions: 1,
        replication_factor,
        ..Default::default()
    };
    let request =
        CreateTopicsRequest { topics: vec![topic], timeout_ms: 10_000, ..Default::default() };
    let response = cluster.ask(&request).await?;

    let refused = response.topics.into_iter().find(|topic| {
        let exists = ErrorCode::TopicAlreadyExists.code();
        topic.error_code != 0 && topic.error_code != exists
    });
    refused.map_or(Ok(()), |topic| ClientError::check(topic.error_code, topic.error_message))
}
