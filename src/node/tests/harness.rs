//! Test harness: a node on in-memory files, and helpers to send it requests. Never decides what a test expects.

use std::sync::Arc;
use std::time::Duration;

use bytes::{BufMut, BytesMut};
use tokio::time::Instant;

use crate::format::{Request as Format, standalone};
use crate::parts::Environment;
use vltava_client::{Connection, Settings};
use vltava_config::Config;
use vltava_log::files::memory::MemoryFiles;
use vltava_protocol::principal::Principal;
use vltava_protocol::types::Uuid;
use vltava_protocol::wire::exchange::{self, LENGTH_BYTES};
use vltava_protocol::wire::message::Request;
use vltava_protocol::wire::messages::incremental_alter_configs::{
    AlterConfigsResource, AlterableConfig, IncrementalAlterConfigsRequest,
};
use vltava_requests::api::answer::{Answer, Outgoing, Part};
use vltava_requests::api::authentication::Authentication;
use vltava_requests::api::context::{ListenerKind, Session};
use vltava_runtime::supervision::Status;

pub(super) use crate::embedded::Node;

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
    ];
    Config::combined(settings.iter().chain(extra).copied())
}

/// Formats files in memory for a cluster of one.
pub(super) fn format(config: &Config, files: &MemoryFiles) {
    let mut request = Format::new(config, Uuid::random().to_string(), 1);
    request.initial_voters = Some(standalone(config).expect("a controller can stand alone"));
    request.run(files, &mut std::io::sink()).expect("memory can be formatted");
}

/// The request that sets something for this broker.
pub(super) fn setting(name: &str, value: &str) -> IncrementalAlterConfigsRequest {
    let config = AlterableConfig {
        name: name.to_owned(),
        value: Some(value.to_owned()),
        ..Default::default()
    };
    let resource = AlterConfigsResource {
        resource_type: 4,
        resource_name: "1".to_owned(),
        configs: vec![config],
        ..Default::default()
    };
    IncrementalAlterConfigsRequest { resources: vec![resource], ..Default::default() }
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
        let (config, files) = (config(extra), MemoryFiles::new());
        format(&config, &files);
        Self::start(config, Environment { files: Arc::new(files), ..Environment::default() }).await
    }

    /// The address of its `n`th listener.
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

    /// The current tree.
    pub(super) fn tree(&self) -> Status {
        self.status.snapshot()
    }

    /// Stops the node gracefully.
    pub(super) async fn stop(self) {
        self.shut_down().await.expect("the node stops in good order");
    }

    /// Stops the node, and ignores errors: a failing disk may prevent a clean stop.
    pub(super) async fn try_stop(self) {
        // The test looks for the records that this may lose.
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
        let context = &self.parts.context;
        let answer = vltava_requests::api::dispatch(context, session, frame, Instant::now());
        let answer = answer.expect("the request is one").answered(context.metrics.clone());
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
    Arc::new(Session {
        listener: listener.into(),
        kind,
        peer: ([127, 0, 0, 1], 1).into(),
        authentication: Authentication::known(Principal::of(principal)),
        host: "127.0.0.1".to_owned(),
        software: Default::default(),
        software_mark: Default::default(),
        by_follower: Default::default(),
        client_id: Default::default(),
        mute: Default::default(),
        is_long: Default::default(),
        collected: Default::default(),
        alive: Arc::default(),
        misdirected: None,
        successor: Default::default(),
    })
}

fn bytes_of(outgoing: Outgoing) -> BytesMut {
    let mut bytes = outgoing.head;
    for part in outgoing.tail {
        match part {
            Part::Bytes(more) => bytes.put(more),
            Part::Shared(more) => bytes.put(more),
            Part::File(_) => unreachable!("memory has no descriptors"),
        }
    }
    bytes
}
