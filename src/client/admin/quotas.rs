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
        entity: entry.entity.into_iter().map(|part| (part.entity_type, part.entity_name)).collect(),
        values: entry.values.into_iter().map(|value| (value.key, value.value)).collect(),
    });
    Ok(quotas.collect())
}

/// The request that changes quotas.
pub fn alter_request<V: Into<Option<f64>>>(
    changes: impl IntoIterator<Item = Quota<V>>,
) -> AlterClientQuotasRequest {
    let entries = changes.into_iter().map(|change| {
        let entity = change.entity.into_iter().map(|(entity_type, entity_name)| EntityData {
            entity_type,
            entity_name,
            ..Default::default()
        });
        let ops = change.values.into_iter().map(|(key, value)| match value.into() {
            Some(value) => OpData { key, value, ..Default::default() },
            None => OpData { key, remove: true, ..Default::default() },
        });
        EntryData { entity: entity.collect(), ops: ops.collect(), ..Default::default() }
    });
    AlterClientQuotasRequest { entries: entries.collect(), ..Default::default() }
}
