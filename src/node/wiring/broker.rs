//! A broker's membership of its cluster: its lifecycle, and its reports of in-sync sets and of log directories.

use std::sync::{Arc, OnceLock};

use super::listeners::advertised;
use super::{MAILBOX, child};
use crate::connections::{controller_client, reporting_client};
use crate::parts::NodeParts;
use vltava_broker::assignments_actor::{Assignments, AssignmentsSpec};
use vltava_broker::in_sync_actor::{InSync, InSyncSpec};
use vltava_broker::lifecycle::Settings as LifecycleSettings;
use vltava_broker::lifecycle_actor::{LifecycleActor, LifecycleSpec};
use vltava_controller::client::ControllerClient;
use vltava_metadata::support;
use vltava_protocol::types::{Millis, Uuid};
use vltava_protocol::wire::messages::broker_registration::{BrokerRegistrationRequest, Feature};
use vltava_replicas::partition::log_ends::Surveyor;
use vltava_runtime::device::Health;
use vltava_runtime::supervision::{Child, Handle};

#[derive(Default)]
pub(crate) struct Parts {
    pub(crate) lifecycle: Handle<LifecycleActor>,
    pub(super) assignments: Handle<Assignments>,
    /// The ids of the online log directories, from `storage format`.
    pub(super) directory_ids: Vec<Uuid>,
    /// See [`heartbeats`].
    pub(super) heartbeats: OnceLock<ControllerClient>,
}

/// The client that sends the heartbeats. Its connection is open for as long as the broker is alive.
fn heartbeats(parts: &NodeParts) -> &ControllerClient {
    parts.features.broker.heartbeats.get_or_init(|| controller_client(parts))
}

pub(crate) fn assignments(parts: &Arc<NodeParts>, name: &str) -> Child {
    let spec = AssignmentsSpec {
        node_id: parts.config.node_id(),
        state_and_epoch: parts.standing.clone(),
        image: parts.image.clone(),
        controller: reporting_client(parts, heartbeats(parts)),
    };
    child(name, 65_536, &parts.features.broker.assignments, spec, Assignments::new)
}

pub(crate) fn in_sync(parts: &Arc<NodeParts>, name: &str) -> Child {
    let spec = InSyncSpec {
        node_id: parts.config.node_id(),
        state_and_epoch: parts.standing.clone(),
        config: parts.current.clone(),
        table: parts.table.clone(),
        controller: reporting_client(parts, heartbeats(parts)),
        metrics: parts.context.metrics.clone(),
        clock: parts.clock.clone(),
    };
    child(name, 65_536, &parts.context.in_sync, spec, InSync::new)
}

/// Builds the actor that registers the broker and sends its heartbeats. What can change while the
/// broker runs, such as its listeners and its failed directories, is passed as a function.
pub(crate) fn lifecycle(parts: &Arc<NodeParts>, name: &str) -> Child {
    let config = &parts.config;
    let spec = LifecycleSpec {
        node_id: config.node_id(),
        settings: LifecycleSettings {
            heartbeat_interval_ms: Millis::from(config.broker_heartbeat_interval_ms()),
            session_timeout_ms: Millis::from(config.broker_session_timeout_ms()),
            registration_timeout_ms: Millis::from(config.initial_broker_registration_timeout_ms()),
        },
        previous_epoch: previous_epoch(parts),
        registration: registration(parts),
        listeners: Arc::new({
            let bound = parts.bound.clone();
            let config = parts.current.clone();
            move || advertised(&bound, &config.load())
        }),
        controller: heartbeats(parts).clone(),
        // Through these three the actor tells the node the broker's state and epoch, whether the
        // listeners may serve connections, and why the node cannot go on, if that happens.
        state_and_epoch: parts.standing.clone(),
        admission: parts.admission.clone(),
        lost: parts.lost.clone(),
        healer: parts.context.healer.clone(),
        // Finds the ends of the logs that have no leader, which the heartbeats report.
        surveyor: Surveyor { table: parts.table.clone(), logs: parts.logs.clone() },
        failed_dirs: Arc::new({
            let logs = parts.logs.clone();
            move || crate::directories::failed(&logs)
        }),
        metadata_disk_hangs: Arc::new({
            let device = parts.features.quorum.host.device.clone();
            move || device.as_ref().is_some_and(|device| device.health() == Health::Hung)
        }),
        cordoned_dirs: Arc::new({
            let logs = parts.logs.clone();
            let config = parts.current.clone();
            move |image| crate::directories::cordoned(&logs, &config.load(), image)
        }),
        clock: parts.clock.clone(),
    };

    child(name, MAILBOX, &parts.features.broker.lifecycle, spec, LifecycleActor::new)
}

/// The broker epoch of the last process, if it closed all log directories cleanly. Otherwise records may be missing,
/// and the controller must not treat this broker's replicas as complete (KIP-966).
pub(crate) fn previous_epoch(parts: &NodeParts) -> Option<i64> {
    let log_dirs = parts.config.log_dirs();
    let mut epochs = parts
        .logs
        .dirs()
        .iter()
        .filter(|dir| log_dirs.iter().any(|path| path == dir.path()))
        .map(|dir| dir.previous_broker_epoch());
    let first = epochs.next()??;
    epochs.all(|epoch| epoch == Some(first)).then_some(first)
}

/// The parts of the broker's registration that stay the same while the process runs.
fn registration(parts: &NodeParts) -> BrokerRegistrationRequest {
    let features = support::registered(&parts.config).map(|(name, range)| Feature {
        name: name.to_owned(),
        min_supported_version: range.min,
        max_supported_version: range.max,
        ..Default::default()
    });
    BrokerRegistrationRequest {
        broker_id: parts.config.node_id(),
        cluster_id: parts.cluster_id.clone(),
        incarnation_id: parts.incarnation_id,
        features: features.collect(),
        rack: parts.config.broker_rack().map(str::to_owned),
        log_dirs: parts.features.broker.directory_ids.clone(),
        ..Default::default()
    }
}
