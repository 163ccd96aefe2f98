//! Asks a broker what the tenants use.

use std::time::Duration;

use crate::{ClientError, Cluster, Connection};
use vltava_protocol::extensions::tag;
use vltava_protocol::json::decode;
use vltava_protocol::tenants::Tenant;
use vltava_protocol::types::NodeId;
use vltava_protocol::wire::messages::describe_log_dirs::DescribeLogDirsRequest;

/// The tenants that the connection's user may see.
pub async fn ask(broker: &Connection) -> Result<Vec<Tenant>, ClientError> {
    let mut request = DescribeLogDirsRequest { topics: Some(Vec::new()), ..Default::default() };
    request.unknown_tags.push(tag::TENANTS, &[]);
    let answer = broker.ask(&request).await?;
    let tenants = answer.unknown_tags.get(tag::TENANTS).and_then(|json| decode(json).ok());
    tenants.ok_or_else(|| {
        ClientError::Unsupported("it runs Apache Kafka, or Vltava up to 0.3.0".to_owned())
    })
}

/// The tenants that own `topic` and have no room left, each with the one of `brokers` on which that
/// is so. A broker that does not answer within `limit`, or knows no tenants, is left out.
pub async fn full_owners(
    cluster: &mut Cluster,
    brokers: &[NodeId],
    topic: &str,
    limit: Duration,
) -> Vec<(NodeId, Tenant)> {
    let mut request = DescribeLogDirsRequest { topics: Some(Vec::new()), ..Default::default() };
    request.unknown_tags.push(tag::TENANTS, &[]);

    let mut full = Vec::new();
    for (id, answer) in cluster.ask_each(brokers, &request, limit).await {
        let Ok(answer) = answer else { continue };
        let Some(json) = answer.unknown_tags.get(tag::TENANTS) else { continue };
        for tenant in decode::<Vec<Tenant>>(json).unwrap_or_default() {
            if tenant.is_full() && topic.starts_with(&tenant.prefix) {
                full.push((id, tenant));
            }
        }
    }
    full
}
