//! The cluster's clients, and those of a topic.

use std::time::Duration;

use serde_json::Value;

use super::fault::Fault;
use super::lacks::Lacks;
use vltava_client::{Cluster, usage};
use vltava_operations::clients;
use vltava_protocol::usage::Question;

/// The time over which rates are measured.
const WATCH: Duration = Duration::from_secs(1);

/// Lists the clients of the cluster, or of one topic, with their current rates.
pub(super) async fn list(
    cluster: &mut Cluster,
    asked: Question,
    lacks: &mut Lacks,
) -> Result<Value, Fault> {
    let usage = usage::watch(cluster, asked.topic, WATCH).await?;
    for (id, why) in &usage.unknown {
        lacks.add(format!("The clients of broker {id} are missing: {why}."));
    }
    Ok(clients::json(&usage))
}
