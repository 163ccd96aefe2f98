//! What tenants use of their limits, and the quotas of users, clients and addresses.

use std::collections::BTreeMap;
use std::time::Duration;

use serde::Deserialize;
use serde_json::{Value, json};
use tokio::time::timeout;

use super::fault::Fault;
use vltava_client::admin::quotas::{self, Quota};
use vltava_client::{Cluster, tenants};
use vltava_protocol::wire::messages::describe_client_quotas::DescribeClientQuotasRequest;

/// The time that each broker has to answer.
const ANSWER_MAX: Duration = Duration::from_secs(5);

/// Returns each broker's figures of the tenants that the user may see, as `vltava tenants --json`
/// does. `missing` has the reason for each broker without figures.
pub(super) async fn list(cluster: &mut Cluster) -> Result<Value, Fault> {
    let mut brokers = BTreeMap::new();
    let mut missing = BTreeMap::new();
    for id in cluster.node_ids().await? {
        let asking = async { tenants::ask(&*cluster.node(id).await?).await };
        match timeout(ANSWER_MAX, asking).await {
            Ok(Ok(tenants)) => {
                brokers.insert(id, tenants);
            }
            Ok(Err(error)) => {
                missing.insert(id, crate::message_of(&error));
            }
            Err(_) => {
                missing.insert(id, "it does not answer".to_owned());
            }
        }
    }
    Ok(json!({"brokers": brokers, "missing": missing}))
}

/// Lists all quotas, each with its `entity` and its `values`.
pub(super) async fn quotas(cluster: &mut Cluster) -> Result<Value, Fault> {
    let mut listed = Vec::new();
    for quota in quotas::describe(cluster, &DescribeClientQuotasRequest::default()).await? {
        let entity = BTreeMap::from_iter(quota.entity);
        listed.push(json!({"entity": entity, "values": BTreeMap::from_iter(quota.values)}));
    }
    Ok(json!({"quotas": listed}))
}

/// Changes to the quotas of one entity.
#[derive(Deserialize)]
pub(super) struct QuotaChange {
    /// The name for each type, such as `user`. No name stands for the type's default.
    entity: BTreeMap<String, Option<String>>,
    /// The new values. None removes a quota.
    values: BTreeMap<String, Option<f64>>,
}

/// Sets or removes quotas of one entity.
pub(super) async fn alter_quota(cluster: &mut Cluster, asked: QuotaChange) -> Result<Value, Fault> {
    let change =
        Quota { entity: Vec::from_iter(asked.entity), values: Vec::from_iter(asked.values) };
    cluster.call(&quotas::alter_request([change])).await?;
    Ok(json!({}))
}
