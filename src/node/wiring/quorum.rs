//! The metadata quorum: the actor of the metadata log.

use std::sync::Arc;

use super::listeners::{Advertised, is_anywhere, resolve_addresses};
use super::seed;
use crate::connections::counted_pool;
use crate::parts::NodeParts;
use vltava_client::traffic::Traffic;
use vltava_protocol::types::{METADATA_TOPIC, Millis, TopicPartition, Uuid};
use vltava_runtime::supervision::{Child, Host};

pub(crate) struct Parts {
    pub(super) host: Host,
    /// Requests of the metadata quorum to other nodes.
    pub(crate) traffic: Arc<Traffic>,
}

/// The actor that keeps this node's copy of the metadata log, as a voter or an observer.
pub(crate) fn actor(parts: &Arc<NodeParts>, name: &str) -> Child {
    let config = &parts.config;
    parts.quorum.set_listener(config.controller_listener_name());

    // A static quorum has its voters in the settings, and a dynamic one in its log (KIP-853).
    let voters = config.controller_quorum_voters();
    let fixed_voters = (!voters.is_empty()).then(|| {
        let listener = config.controller_listener_name();
        let voters = voters.iter().map(|voter| (voter.id, voter.host.as_str(), voter.port));
        vltava_raft::voters::VoterSet::fixed(&listener, voters)
    });

    // Snapshot backups go inside the metadata partition's directory: Kafka would not start with one beside it.
    let metadata_dir = TopicPartition::new(METADATA_TOPIC, 0).to_string();
    let backup =
        vltava_metadata::store::SnapshotBackup::new(&config.metadata_log_dir().join(metadata_dir));
    // Each call makes a separate pool of connections to the controllers.
    let new_pool = || {
        counted_pool(config, &parts.routes.controllers, Some(parts.features.quorum.traffic.clone()))
    };

    let spec = vltava_raft::actor::QuorumSpec {
        me: vltava_raft::voters::ReplicaKey::new(config.node_id(), directory_id(parts)),
        cluster_id: parts.cluster_id.clone(),
        fixed_voters,
        endpoints: resolve_addresses(&parts.bound, config.advertised_controller_listeners())
            .map(|Advertised { name, host, port, .. }| vltava_raft::voters::Endpoint {
                name,
                host,
                port,
            })
            .collect(),
        // A listener on all addresses names no host to advertise, so the host name is guessed.
        is_host_guessed: config
            .advertised_controller_listeners()
            .any(|listener| is_anywhere(&listener.host)),
        bootstrap_servers: config.controller_quorum_bootstrap_servers().to_vec(),
        log_dir: config.metadata_log_dir(),
        files: parts.logs.files().clone(),
        cache: parts.logs.cache().clone(),
        store: vltava_raft::store::StoreSettings {
            segment_bytes: u32::try_from(config.metadata_log_segment_bytes()).unwrap_or(1 << 30),
            segment_ms: config.metadata_log_segment_ms(),
            retention_bytes: config.metadata_max_retention_bytes(),
            retention_ms: config.metadata_max_retention_ms(),
        },
        fetch_timeout_ms: Millis::from(config.controller_quorum_fetch_timeout_ms()),
        election_timeout_ms: Millis::from(config.controller_quorum_election_timeout_ms()),
        election_backoff_max_ms: Millis::from(config.controller_quorum_election_backoff_max_ms()),
        retry_backoff_ms: Millis::from(config.controller_quorum_retry_backoff_ms()),
        request_timeout_ms: Millis::from(config.controller_quorum_request_timeout_ms()),
        auto_join: config.controller_quorum_auto_join_enable(),
        auto_format: config.controller_quorum_auto_format_enable(),
        // One pool each for fetches, for elections and for changes.
        peers: Arc::new(vltava_raft::peers::Links::new(new_pool(), new_pool(), new_pool())),
        backup: parts.logs.files().is_disk().then_some(backup),
        seed: seed(),
        clock: parts.clock.clone(),
    };
    vltava_raft::actor::QuorumActor::child(spec, &parts.quorum, parts.features.quorum.host.clone())
        .named(name)
}

/// The id of the metadata log's directory, or zero if it has none.
fn directory_id(parts: &NodeParts) -> Uuid {
    let path = parts.config.metadata_log_dir();
    let dir = parts.logs.dirs().iter().find(|dir| dir.path() == path);
    dir.and_then(|dir| dir.properties()?.directory_id).unwrap_or(Uuid::ZERO)
}
