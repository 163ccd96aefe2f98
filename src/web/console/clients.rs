//! The cluster's clients, and those of a topic.

use std::time::Duration;

use serde_json::Value;

use super::fault::Fault;
use vltava_client::{Cluster, usage};
use vltava_protocol::usage::Question;

/// The time over which rates are measured.
const WATCH: Duration = Duration::from_secs(1);

/// Lists the clients of the cluster, or of one topic, with their current rates.
pub(super) async fn list(cluster: &mut Cluster, asked: Question) -> Result<Value, Fault> {
    Ok(usage::watch(cluster, asked.topic, WATCH).await?.json())
}
