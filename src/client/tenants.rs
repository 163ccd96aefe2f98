//! Asks a broker what the tenants use.

use crate::{ClientError, Connection};
use vltava_protocol::extensions::tag;
use vltava_protocol::json::decode;
use vltava_protocol::tenants::Tenant;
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
