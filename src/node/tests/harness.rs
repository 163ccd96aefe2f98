//! Test harness: a node on in-memory files, and helpers to send it requests. Never decides what a test expects.

use std::sync::Arc;
use std::time::Duration;

use bytes::{BufMut, BytesMut};
use tokio::time::Instant;

use super::builders::setting;
use crate::format::{Request as Format, standalone};
use crate::parts::Environment;
use vltava_client::{Connection, Settings};
use vltava_config::Config;
use vltava_log::files::Files;
use vltava_log::files::memory::MemoryFiles;
use vltava_metrics::Metrics;
use vltava_protocol::clock::Clock;
use vltava_protocol::principal::Principal;
use vltava_protocol::types::{TopicIdPartition, Uuid};
use vltava_protocol::wire::api_key::ListenerKind;
use vltava_protocol::wire::exchange::{self, LENGTH_BYTES};
use vltava_protocol::wire::message::Request;
use vltava_protocol::wire::messages::initialize_share_group_state::{
    InitializeShareGroupStateRequest, InitializeStateData, PartitionData,
};
use vltava_requests::api::answer::{Answer, Outgoing, Part};
use vltava_requests::api::authentication::Authentication;
use vltava_requests::api::context::{ContextRef, Session};
use vltava_runtime::supervision::Status;

pub(super) use crate::embedded::Node;

/// The settings for two log directories.
pub(super) const TWO_DISKS: [(&str, &str); 2] =
    [("log.dirs", "/data,/more"), ("metadata.log.dir", "/data")];

/// The settings of a standalone node that is both broker and controller.
pub(super) fn config(extra: &[(&str, &str)]) -> Config {
    let settings = [
        ("log.dirs", "/data"),
        ("listeners", "PLAINTEXT://127.0.0.1:0,CONTROLLER://127.0.0.1:0"),
        ("controller.quorum.bootstrap.servers", "127.0.0.1:9"),
        ("offsets.topic.replication.factor", "1"),
        ("offsets.topic.num.partitions", "2"),
        ("group.initial.rebalance.delay.ms", "0"),
        ("log.retention.ms", "-1"),
        ("share.coordinator.state.topic.replication.factor", "1"),
        ("share.coordinator.state.topic.min.isr", "1"),
        ("share.coordinator.state.topic.num.partitions", "1"),
    ];
    Config::combined(settings.iter().chain(extra).copied())
}

/// New files in memory, formatted for a cluster of one.
pub(super) fn formatted(config: &Config) -> MemoryFiles {
    let files = MemoryFiles::new();
    format(config, &files);
    files
}

/// Formats the log directories for a cluster of one.
pub(super) fn format(config: &Config, files: &dyn Files) {
    let mut request = Format::new(config, Uuid::random().to_string(), 1);
    request.initial_voters = Some(standalone(config).expect("a controller can stand alone"));
    request.run(files, &mut std::io::sink()).expect("the directories can be formatted");
}

pub(super) fn environment(files: &MemoryFiles) -> Environment {
    Environment { files: Arc::new(files.clone()), ..Environment::default() }
}

/// A manual clock that follows tokio's time, in steps of `tick_ms`.
pub(super) fn ticking_clock(tick_ms: u64) -> Clock {
    let clock = Clock::manual(1_700_000_000_000);
    let ticking = clock.clone();
    actix_rt::spawn(async move {
        loop {
            tokio::time::sleep(Duration::from_millis(tick_ms)).await;
            ticking.advance(tick_ms as i64);
        }
    });
    clock
}

/// Runs a test that must not hang.
pub(super) fn run(test: impl Future<Output = ()>) {
    actix_rt::System::new().block_on(async move {
        let in_time = tokio::time::timeout(Duration::from_secs(300), test).await;
        assert!(in_time.is_ok(), "something hangs");
    });
}

/// Runs a test on a new node with these settings, which must then stop gracefully.
pub(super) fn with_node(extra: &[(&str, &str)], test: impl AsyncFnOnce(&Node)) {
    run(async {
        let node = Node::fresh(extra).await;
        test(&node).await;
        node.stop().await;
    });
}

impl Node {
    /// Starts a node and waits until it serves.
    pub(super) async fn start(config: Config, environment: Environment) -> Self {
        let node = Self::launch(config, environment).expect("the node has its parts");
        let serving = tokio::time::timeout(Duration::from_secs(180), node.serving()).await;
        assert!(serving.is_ok(), "the node does not serve:\n{}", node.status().snapshot());
        node
    }

    /// A new node over files in memory.
    pub(super) async fn fresh(extra: &[(&str, &str)]) -> Self {
        Self::with_files(extra).await.0
    }

    /// Like `fresh`, and gives the files too.
    pub(super) async fn with_files(extra: &[(&str, &str)]) -> (Self, MemoryFiles) {
        let files = formatted(&config(extra));
        (Self::start(config(extra), environment(&files)).await, files)
    }

    /// The metrics of a node with all its gauges.
    pub(super) fn gauges(&self) -> Arc<Metrics> {
        let metrics = Metrics::new();
        crate::gauges::install(&metrics, &self.parts);
        metrics
    }

    /// Creates the state of a share group in a partition, as the group's coordinator does.
    pub(super) async fn initialize_share(
        &self,
        group: &str,
        topic: &str,
        partition: i32,
        state_epoch: i32,
    ) -> TopicIdPartition {
        let topic_id = self.image().topics.id(topic).expect("it was created");
        let partitions = vec![PartitionData { partition, state_epoch, ..Default::default() }];
        let topics = vec![InitializeStateData { topic_id, partitions, ..Default::default() }];
        let request = InitializeShareGroupStateRequest {
            group_id: group.into(),
            topics,
            ..Default::default()
        };
        let answer = self.parts.context.share_persister.initialize(request).await;
        assert_eq!(answer.results[0].partitions[0].error_code, 0, "{answer:?}");
        TopicIdPartition { topic_id, partition }
    }

    /// The address of the node's `n`th listener.
    pub(super) fn address(&self, n: usize) -> String {
        self.parts.addresses()[n].1.to_string()
    }

    /// A connection through the first listener.
    pub(super) async fn connect(&self, client_id: &str) -> Connection {
        let settings = Settings {
            client_id: client_id.to_owned(),
            request_timeout_ms: 60_000,
            ..Settings::default()
        };
        Connection::open(&self.address(0), settings).await.expect("the node accepts")
    }

    /// The status of the actor at the end of `path`, once it has `met` the condition. Panics if that takes too long.
    pub(super) async fn until(&self, path: &[&str], met: impl Fn(&Status) -> bool) -> Status {
        for _ in 0..12_000 {
            let mut status = Some(self.status.snapshot());
            for name in path {
                status = status.and_then(|status| status.child(name).cloned());
            }
            if let Some(status) = status.filter(|status| met(status)) {
                return status;
            }
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
        panic!("{path:?} does not become what it should:\n{}", self.status.snapshot());
    }

    pub(super) fn tree(&self) -> Status {
        self.status.snapshot()
    }

    /// Stops the node gracefully.
    pub(super) async fn stop(self) {
        self.shut_down().await.expect("the node stops gracefully");
    }

    /// Stops the node, and ignores errors: a failing disk may prevent a clean stop.
    pub(super) async fn try_stop(self) {
        // Ignores a failed shutdown: the calling test checks for lost records itself.
        let _ = self.shut_down().await;
    }

    /// Sets a dynamic setting of this broker. Returns the error, if any.
    pub(super) async fn configure(&self, name: &str, value: &str) -> Option<String> {
        let answer = self.ask(&setting(name, value), 1).await.expect("answered");
        let one = &answer.responses[0];
        (one.error_code != 0).then(|| one.error_message.clone().unwrap_or_default())
    }

    /// Sends a request without a socket; none if the node would close the connection.
    pub(super) async fn ask<R: Request>(&self, request: &R, version: i16) -> Option<R::Response> {
        let session = session(ListenerKind::Broker, "User:ANONYMOUS");
        self.ask_as(&session, request, version).await
    }

    /// Like `ask`, as another principal or on another listener.
    pub(super) async fn ask_as<R: Request>(
        &self,
        session: &Arc<Session>,
        request: &R,
        version: i16,
    ) -> Option<R::Response> {
        let frame = exchange::encode(request, version, 7, Some("simulation")).expect("encodes");
        let context = &ContextRef::new(self.parts.context.clone());
        let answer = vltava_requests::api::dispatch(context, session, frame, Instant::now())
            .expect("the request is one")
            .answered(context.metrics.clone());
        let Answer::Frame(outgoing) = answer.await else {
            return None;
        };
        let answer = bytes_of(outgoing).freeze().slice(LENGTH_BYTES..);
        Some(exchange::decode::<R>(answer, version).expect("the answer decodes"))
    }
}

/// A connection of `principal`.
pub(super) fn session(kind: ListenerKind, principal: &str) -> Arc<Session> {
    let listener = match kind {
        ListenerKind::Broker => "PLAINTEXT",
        ListenerKind::Controller => "CONTROLLER",
    };
    let authentication = Authentication::known(Principal::parse(principal));
    Arc::new(Session::new(listener.into(), kind, ([127, 0, 0, 1], 1).into(), authentication))
}

fn bytes_of(outgoing: Outgoing) -> BytesMut {
    let mut bytes = outgoing.head;
    for part in outgoing.tail {
        match part {
            Part::Bytes(more) => bytes.put(more),
            Part::Shared(more) => bytes.put(more),
            Part::File(slice) => {
                let mut records = Vec::new();
                slice.read_into(&mut records).unwrap();
                bytes.put(&records[..]);
            }
        }
    }
    bytes
}
