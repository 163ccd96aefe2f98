//! Finds out which nodes answer at this moment, with the node's own login.
//!
//! The metadata shows a broker's death only after its session has timed out, and never without an active controller.
//! All pages and calls share one probe, and nothing is sent while nobody uses the console.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::time::Duration;

use serde_json::{Value, json};
use tokio::sync::Mutex;
use tokio::time::timeout;

use super::sampler::inter_broker_client;
use vltava_client::admin::quorum;
use vltava_client::{Cluster, Route};
use vltava_operations::health::ClusterState;
use vltava_protocol::error::ErrorCode;
use vltava_protocol::types::{Millis, NodeId};
use vltava_protocol::wire::messages::metadata::MetadataRequest;
use vltava_requests::api::context::Context;

/// The time that a node has to answer.
const ANSWER_MAX: Duration = Duration::from_secs(3);
/// The age up to which a probe answers a page's question for the pulse.
pub(super) const FRESH_MS: Millis = 1_000;
/// The age up to which a probe serves other calls. An open page renews it sooner, so they do not wait.
pub(super) const RECENT_MS: Millis = 6_000;

/// The result of a probe.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Seen {
    /// The brokers that serve by the metadata, but do not answer.
    pub(super) silent: BTreeSet<NodeId>,
    /// The brokers that do not serve by the metadata.
    pub(super) fenced: BTreeSet<NodeId>,
    /// The controllers that do not follow the active one.
    silent_voters: BTreeSet<NodeId>,
    pub(super) lacks_controller: bool,
}

impl Seen {
    /// The reasons why the metadata may differ from the truth, and with it every answer.
    pub(super) fn doubts(&self) -> Vec<String> {
        let silent = self.silent.iter().map(|id| format!("Broker {id} does not answer."));
        let controller = self.lacks_controller.then(|| "No active controller answers.".to_owned());
        silent.chain(controller).collect()
    }

    /// The answer to the call `pulse`. `troubles` are the failures that the metadata knows.
    pub(super) fn to_json(&self) -> Value {
        let fenced = self.fenced.iter().map(|id| format!("Broker {id} does not serve."));
        let voters = self
            .silent_voters
            .iter()
            .filter(|id| !self.silent.contains(*id) && !self.fenced.contains(*id))
            .map(|id| format!("Controller {id} is silent."));
        json!({"lacks": self.doubts(), "troubles": Vec::from_iter(fenced.chain(voters))})
    }
}

/// A probe with the time of its end.
struct Probe {
    ended_ms: Millis,
    /// The serving brokers with their epochs. A probe says nothing about a broker that has started since.
    brokers: Vec<(NodeId, i64)>,
    seen: Seen,
}

/// The node's own clients. There are two, because both questions are asked at once.
struct Clients {
    of_brokers: Cluster,
    /// None after the node's own login was refused the quorum's description: each refusal is logged.
    of_quorum: Option<Cluster>,
}

pub(super) struct Pulse {
    route: Route,
    /// Its lock lets only one probe run at a time.
    clients: Mutex<Option<Clients>>,
    latest: RefCell<Option<Probe>>,
}

impl Pulse {
    pub(super) fn new(route: Route) -> Self {
        Self { route, clients: Mutex::default(), latest: RefCell::default() }
    }

    /// Returns the latest probe if it is not older than `age_max_ms`, and else a new one.
    pub(super) async fn take(&self, context: &Context, age_max_ms: Millis) -> Seen {
        if let Some(seen) = self.kept(context, age_max_ms) {
            return seen;
        }
        let mut clients = self.clients.lock().await;
        // Another call may have probed while this one waited.
        if let Some(seen) = self.kept(context, age_max_ms) {
            return seen;
        }

        if clients.is_none() {
            *clients = inter_broker_client(context, &self.route).map(Clients::new);
        }
        let Some(clients) = clients.as_mut() else { return Seen::default() };
        let brokers = serving(context);
        let seen = Box::pin(clients.probe(context)).await;
        let ended_ms = context.clock.monotonic();
        self.latest.replace(Some(Probe { ended_ms, brokers, seen: seen.clone() }));
        seen
    }

    fn kept(&self, context: &Context, age_max_ms: Millis) -> Option<Seen> {
        let latest = self.latest.borrow();
        let probe = latest.as_ref()?;
        let is_young = context.clock.monotonic() - probe.ended_ms <= age_max_ms;
        (is_young && probe.brokers == serving(context)).then(|| probe.seen.clone())
    }
}

fn serving(context: &Context) -> Vec<(NodeId, i64)> {
    let image = context.image();
    Vec::from_iter(image.cluster.alive_brokers().map(|broker| (broker.id, broker.epoch)))
}

impl Clients {
    fn new(mut of_brokers: Cluster) -> Self {
        // Any other broker may be the one that hangs.
        let own_address = of_brokers.bootstrap().first().cloned();
        let mut of_quorum = of_brokers.twin();
        of_brokers.ask_only(own_address.clone());
        of_quorum.ask_only(own_address);
        Self { of_brokers, of_quorum: Some(of_quorum) }
    }

    async fn probe(&mut self, context: &Context) -> Seen {
        let (silent, (lacks_controller, silent_voters)) = tokio::join!(
            silent_brokers(&mut self.of_brokers, context.node_id),
            ask_quorum(&mut self.of_quorum)
        );

        let image = context.image();
        let fenced = image.cluster.brokers.values().filter(|broker| broker.fenced);
        let fenced = BTreeSet::from_iter(fenced.map(|broker| broker.id));
        let silent = silent.difference(&fenced).copied().collect();
        Seen { silent, fenced, silent_voters, lacks_controller }
    }
}

/// The serving brokers that do not answer a request for no topics.
async fn silent_brokers(cluster: &mut Cluster, own_id: NodeId) -> BTreeSet<NodeId> {
    let Ok(Ok(mut ids)) = timeout(ANSWER_MAX, cluster.node_ids()).await else {
        return BTreeSet::from([own_id]);
    };
    ids.retain(|id| *id != own_id);

    let ping = MetadataRequest { topics: Some(Vec::new()), ..Default::default() };
    let answers = cluster.ask_each(&ids, &ping, ANSWER_MAX).await;
    answers.into_iter().filter(|(_, answer)| answer.is_err()).map(|(id, _)| id).collect()
}

/// Returns whether no active controller answers, and the voters that do not follow it.
async fn ask_quorum(client: &mut Option<Cluster>) -> (bool, BTreeSet<NodeId>) {
    let Some(cluster) = client.as_mut() else { return (false, BTreeSet::new()) };
    let answer = timeout(ANSWER_MAX, quorum::describe(cluster)).await;
    match answer {
        Ok(Ok(quorum)) if quorum.leader_id >= 0 => {
            let state = ClusterState { quorum: Some(quorum), ..ClusterState::default() };
            (false, state.silent_voters())
        }
        Ok(Err(error)) if error.code() == Some(ErrorCode::ClusterAuthorizationFailed) => {
            *client = None;
            (false, BTreeSet::new())
        }
        _ => (true, BTreeSet::new()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_node_is_named_once_and_only_what_the_metadata_lacks_is_a_doubt() {
        let seen = Seen {
            silent: [2].into(),
            fenced: [3].into(),
            silent_voters: [2, 3, 9].into(),
            lacks_controller: false,
        };
        let troubles = ["Broker 3 does not serve.", "Controller 9 is silent."];
        let expected = json!({"lacks": ["Broker 2 does not answer."], "troubles": troubles});
        assert_eq!(seen.to_json(), expected);
    }
}
