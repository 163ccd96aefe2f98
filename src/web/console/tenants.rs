//! What tenants use of their limits, and the quotas of users, clients and addresses.

use std::collections::BTreeMap;
use std::time::Duration;

use serde::Deserialize;
use serde_json::{Value, json};
use tokio::time::timeout;

use super::fault::Fault;
use super::lacks::Lacks;
use vltava_client::admin::quotas::{self, Quota};
use vltava_client::{Cluster, tenants};
use vltava_protocol::principal::user_name;
use vltava_protocol::wire::messages::describe_client_quotas::DescribeClientQuotasRequest;

/// The time that each broker has to answer.
const ANSWER_MAX: Duration = Duration::from_secs(5);

/// Returns each broker's figures of the tenants that the user may see, as `vltava tenants --json`
/// does. `missing` has the reason for each broker without figures.
pub(super) async fn list(cluster: &mut Cluster, lacks: &mut Lacks) -> Result<Value, Fault> {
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

    for (id, why) in &missing {
        lacks.add(format!("The tenants' figures of broker {id} are missing: {why}."));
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
    /// The entity's quotas as the user has seen them. They are empty for an entity that is added.
    #[serde(default)]
    seen: BTreeMap<String, f64>,
}

/// Whether these are the same quotas. JSON may have changed the last digit of a number.
fn are_same(present: &[(String, f64)], seen: &BTreeMap<String, f64>) -> bool {
    let is_seen = |(key, value): &(String, f64)| {
        seen.get(key).is_some_and(|seen| (seen - value).abs() <= value.abs() * 1e-12)
    };
    present.len() == seen.len() && present.iter().all(is_seen)
}

/// Sets or removes quotas of one entity, unless it has other quotas than the user has seen.
pub(super) async fn alter_quota(
    cluster: &mut Cluster,
    mut asked: QuotaChange,
) -> Result<Value, Fault> {
    let is_added = asked.seen.is_empty();
    if is_added && let Some(Some(user)) = asked.entity.get_mut("user") {
        *user = user_name(user).to_owned();
    }

    let all = quotas::describe(cluster, &DescribeClientQuotasRequest::default()).await?;
    let own =
        all.into_iter().find(|quota| BTreeMap::from_iter(quota.entity.clone()) == asked.entity);
    if !are_same(&own.map(|quota| quota.values).unwrap_or_default(), &asked.seen) {
        return Err(Fault::changed(if is_added {
            "This name has quotas already: use Change in its row."
        } else {
            "These quotas were changed meanwhile."
        }));
    }

    let change =
        Quota { entity: Vec::from_iter(asked.entity), values: Vec::from_iter(asked.values) };
    cluster.call(&quotas::alter_request([change])).await?;
    Ok(json!({}))
}
