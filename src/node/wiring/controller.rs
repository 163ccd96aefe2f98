//! The controller, and the actor that registers it.

use std::sync::Arc;

use super::listeners::{Advertised, resolve_addresses};
use super::{MAILBOX, child, seed};
use crate::connections::controller_client;
use crate::parts::NodeParts;
use vltava_broker::registrar_actor::{RegistrarActor, RegistrarSpec};
use vltava_config::Config;
use vltava_controller::actor::{Controller, ControllerSpec};
use vltava_controller::machine::Settings;
use vltava_log::manager::LogManager;
use vltava_metadata::{bootstrap, support};
use vltava_protocol::error::Error;
use vltava_protocol::wire::messages::controller_registration::{
    ControllerRegistrationRequest, Feature, Listener,
};
use vltava_raft::events::VersionedRecord;
use vltava_runtime::supervision::{Child, Handle};

pub(crate) struct Parts {
    pub(crate) actor: Handle<Controller>,
    pub(super) registrar: Handle<RegistrarActor>,
    /// The first records of a new cluster's metadata log, in the versions of its metadata version.
    bootstrap: Vec<VersionedRecord>,
}

impl Parts {
    /// Reads the first records that formatting has left in the metadata directory.
    pub(super) fn read(
        actor: Handle<Controller>,
        config: &Config,
        logs: &LogManager,
    ) -> Result<Self, Error> {
        let records = bootstrap::read(&**logs.files(), &config.metadata_log_dir())?;
        let bootstrap = records.into_iter().map(|record| (record, 0)).collect();
        Ok(Self { actor, registrar: Handle::default(), bootstrap })
    }
}

pub(crate) fn actor(parts: &Arc<NodeParts>, name: &str) -> Child {
    let settings =
        Settings { cluster_id: parts.cluster_id.clone(), ..Settings::new(parts.config.clone()) };
    let spec = ControllerSpec {
        settings,
        bootstrap: parts.features.controller.bootstrap.clone(),
        proposer: Arc::new(parts.quorum.clone()),
        clock: parts.clock.clone(),
        seed: Arc::new(seed),
        events: parts.context.history.recorder.clone(),
    };
    Controller::child(spec, &parts.features.controller.actor).named(name)
}

/// The actor that registers this controller, with its listeners and features, at the active
/// controller.
pub(crate) fn registrar(parts: &Arc<NodeParts>, name: &str) -> Child {
    let listeners = resolve_addresses(&parts.bound, parts.config.advertised_controller_listeners())
        .map(|Advertised { name, host, port, security_protocol }| Listener {
            name,
            host,
            port,
            security_protocol,
            ..Default::default()
        });
    let features = support::registered(&parts.config).map(|(name, range)| Feature {
        name: name.to_owned(),
        min_supported_version: range.min,
        max_supported_version: range.max,
        ..Default::default()
    });

    let spec = RegistrarSpec {
        registration: ControllerRegistrationRequest {
            controller_id: parts.config.node_id(),
            incarnation_id: parts.incarnation_id,
            zk_migration_ready: false,
            listeners: listeners.collect(),
            features: features.collect(),
            ..Default::default()
        },
        controller: controller_client(parts),
        clock: parts.clock.clone(),
    };
    child(name, MAILBOX, &parts.features.controller.registrar, spec, RegistrarActor::new)
}
