//! Brings the questions of `network::dependency` about refused credentials to the active controller.
//!
//! Those refusals belong to the process, so this is no actor of the tree, and simulated nodes do without it.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::{sleep, timeout};

use crate::connections::pool;
use crate::parts::NodeParts;
use vltava_client::{Pool, survey};
use vltava_network::dependency;
use vltava_protocol::types::host_port;
use vltava_runtime::task;

/// The interval between two checks whether Vault's secret id will soon expire.
const WATCH_EVERY: Duration = Duration::from_secs(2);
/// The time after which a question is dropped.
const QUESTION_MAX: Duration = Duration::from_secs(5);

/// Passes this process's questions to the active controller for as long as the node runs, and
/// starts the background tasks that go with them.
pub(crate) async fn attend(parts: Arc<NodeParts>) {
    let Some(mut questions) = dependency::questions_for_controller() else { return };
    let connections = pool(&parts.config, &parts.routes.controllers);
    task::spawn(dependency::exchange_refusals());
    task::spawn(async {
        loop {
            vltava_network::vault::watch_secret_id().await;
            sleep(WATCH_EVERY).await;
        }
    });

    while let Some((question, reply)) = questions.recv().await {
        let parts = parts.clone();
        let connections = connections.clone();
        task::spawn(timeout(QUESTION_MAX, async move {
            if let Some(answer) = ask(&parts, &connections, &question).await {
                drop(reply.send(answer));
            }
        }));
    }
}

/// Asks the active controller, which may be this node. Returns `None` if there is no answer.
async fn ask(parts: &NodeParts, connections: &Pool, question: &str) -> Option<String> {
    if parts.quorum.leader_and_epoch().leader_id? == parts.config.node_id() {
        return Some(dependency::answer_node(question));
    }
    let (host, port) = parts.quorum.leader_address()?;
    let connection = connections.connection(&host_port(&host, port)).await.ok()?;
    survey::ask_about_refusals(&connection, question).await.ok()?
}
