//! Describes and alters the quotas of users, clients and addresses (KIP-546).

use crate::{ClientError, Cluster};
use vltava_protocol::wire::messages::alter_client_quotas::{
    AlterClientQuotasRequest, EntityData, EntryData, OpData,
};
use vltava_protocol::wire::messages::describe_client_quotas::DescribeClientQuotasRequest;

/// The quotas of one entity. In a change, `V` is optional, and none removes a quota.
#[derive(Clone, Debug, PartialEq)]
pub struct Quota<V = f64> {
    /// Pairs of entity type and name; no name means the type's default entity.
    pub entity: Vec<(String, Option<String>)>,
    /// The quotas with their keys.
    pub values: Vec<(String, V)>,
}

/// The quotas that `request` asks for. The default request asks for all.
pub async fn describe(
    cluster: &mut Cluster,
    request: &DescribeClientQuotasRequest,
) -> Result<Vec<Quota>, ClientError> {
    let entries = cluster.call(request).await?.entries.into_iter().flatten();
    let quotas = entries.map(|entry| Quota {
        entity: entry.entity.into_iter().map(|it| (it.entity_type, it.entity_name)).collect(),
        values: entry.values.into_iter().map(|it| (it.key, it.value)).collect(),
    });
    Ok(quotas.collect())
}

/// The request that changes quotas.
pub fn alter_request<V: Into<Option<f64>>>(
    changes: impl IntoIterator<Item = Quota<V>>,
) -> AlterClientQuotasRequest {
    let part =
        |(entity_type, entity_name)| EntityData { entity_type, entity_name, ..Default::default() };
    let operation = |(key, value): (String, V)| match value.into() {
        Some(value) => OpData { key, value, ..Default::default() },
        None => OpData { key, remove: true, ..Default::default() },
    };
    let entries = changes.into_iter().map(|change| EntryData {
        entity: change.entity.into_iter().map(part).collect(),
        ops: change.values.into_iter().map(operation).collect(),
        ..Default::default()
    });
    AlterClientQuotasRequest { entries: entries.collect(), ..Default::default() }
}
