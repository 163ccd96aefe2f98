//! Checks the KRaft quorum. Every node reports when it reaches no active controller, and the active
//! controller reports the controllers that have no vote. `machine::votes` decides and words both.

use std::time::Duration;

use tokio::time::timeout;

use super::machine::votes::{NonVoter, missing_votes, no_controller};
use super::{PAUSE, STALE_AFTER};
use crate::parts::NodeParts;
use vltava_client::membership;
use vltava_metadata::Image;
use vltava_protocol::problems::Problem;
use vltava_protocol::types::{Millis, NodeId, host_port};
use vltava_protocol::wire::api_key::ListenerKind;
use vltava_runtime::together::together;

/// The time that a voter has to answer. A request waits only a second for fresh findings.
const ANSWER_MAX: Duration = Duration::from_millis(700);
/// A controller counts as running if it has fetched within this time. It fetches twice a second.
const FETCHED_MS: Millis = 5_000;

/// Checks the quorum again and again, and publishes the findings. Returns at once in a simulation,
/// whose network must carry only the traffic that follows from the seed.
pub(super) async fn watch(parts: &NodeParts) {
    if !super::is_real(parts) {
        return;
    }

    let check = async || {
        let problems = if parts.quorum.hears_leader() {
            find_missing_votes(parts).await
        } else {
            vec![describe_lost_controller(parts).await]
        };
        (problems, PAUSE / 2)
    };
    parts.context.health_checks.run_repeatedly("quorum", STALE_AFTER, check).await;
}

/// Returns the problem that this node reaches no active controller. It asks each voter, so that the
/// problem can name those that are down.
async fn describe_lost_controller(parts: &NodeParts) -> Problem {
    let voters = parts.quorum.voters();
    let others = voters.iter().filter(|voter| voter.key.id != parts.config.node_id());
    let connections = &parts.context.controller.connections;

    let asking = others.map(async |voter| {
        let endpoint = voter.endpoint_for(parts.quorum.listener())?;
        let address = host_port(&endpoint.host, endpoint.port);
        let question = membership::ask(connections, &address, ListenerKind::Controller);
        let has_answered = match timeout(ANSWER_MAX, question).await {
            Ok(Ok(_)) => true,
            // An error code is an answer too, for example if this node lacks a permission.
            Ok(Err(error)) => error.code().is_some(),
            Err(_) => false,
        };
        if has_answered { None } else { Some((voter.key.id, address)) }
    });
    let silent = Vec::from_iter(together(asking).await.into_iter().flatten());
    no_controller(voters.len(), &silent)
}

/// Returns the problems of the registered controllers that are not voters. Only the active
/// controller finds any, because only it knows which of them run.
async fn find_missing_votes(parts: &NodeParts) -> Vec<Problem> {
    let is_active = parts.quorum.leader_and_epoch().leader_id == Some(parts.config.node_id());
    if !is_active {
        return Vec::new();
    }
    let Ok(Ok(description)) = timeout(ANSWER_MAX, parts.quorum.describe()).await else {
        return Vec::new();
    };

    // The observers are the nodes that copy the metadata without voting.
    let fetched_since = parts.clock.now() - FETCHED_MS;
    let observes = |id| {
        let mut observers = description.replicas.observers.iter();
        observers.any(|(key, progress)| key.id == id && progress.last_fetch_ms >= fetched_since)
    };

    let image = parts.context.image();
    let version = image.features.metadata_version;
    let can_unregister =
        version.is_some_and(|version| version.is_controller_unregistration_supported());

    let mut non_voters = Vec::new();
    for &id in image.cluster.controllers.keys() {
        // A voter whose disk was replaced still has its old entry, and shows as a silent voter.
        if description.voters.get(id).is_some() {
            continue;
        }

        let state = if observes(id) && !is_only_broker(&image, id) {
            NonVoter::Running
        } else if can_unregister {
            NonVoter::Absent
        } else {
            NonVoter::AbsentForGood
        };
        non_voters.push((id, state));
    }
    missing_votes(description.voters.len(), &non_voters)
}

/// Whether node `id` runs as a broker, and its registration as a controller is left from an earlier
/// process. A node with both roles registers both with the same incarnation id.
fn is_only_broker(image: &Image, id: NodeId) -> bool {
    match (image.cluster.broker(id), image.cluster.controllers.get(&id)) {
        (Some(broker), Some(controller)) => {
            !broker.fenced && broker.incarnation_id != controller.incarnation_id
        }
        _ => false,
    }
}
