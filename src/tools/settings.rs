//! Reads single settings of topics and brokers.

use std::collections::BTreeMap;

use vltava_client::{ClientError, Cluster};
use vltava_protocol::types::NodeId;
use vltava_protocol::wire::messages::describe_configs::{
    DescribeConfigsRequest, DescribeConfigsResource, DescribeConfigsResponse,
};

const TOPIC: i8 = 2;
const BROKER: i8 = 4;

/// Values by key. A missing key is unknown; a key without a value is secret.
pub(super) type Settings = BTreeMap<String, Option<String>>;

fn request(kind: i8, name: &str, keys: &[&str]) -> DescribeConfigsRequest {
    let resource = DescribeConfigsResource {
        resource_type: kind,
        resource_name: name.to_owned(),
        configuration_keys: Some(keys.iter().map(|key| (*key).to_owned()).collect()),
        ..Default::default()
    };
    DescribeConfigsRequest { resources: vec![resource], ..Default::default() }
}

fn values(answer: DescribeConfigsResponse) -> Result<Settings, ClientError> {
    let mut values = Settings::new();
    for result in answer.results {
        ClientError::check(result.error_code, result.error_message)?;
        values.extend(result.configs.into_iter().map(|config| (config.name, config.value)));
    }
    Ok(values)
}

/// Settings of a topic, with the defaults of the cluster.
pub(super) async fn of_topic(
    cluster: &mut Cluster,
    topic: &str,
    keys: &[&str],
) -> Result<Settings, ClientError> {
    values(cluster.ask(&request(TOPIC, topic, keys)).await?)
}

/// Settings of a broker. Only the broker itself knows them.
pub(super) async fn of_broker(
    cluster: &mut Cluster,
    id: NodeId,
    keys: &[&str],
) -> Result<Settings, ClientError> {
    let request = request(BROKER, &id.to_string(), keys);
    values(cluster.node(id).await?.ask(&request).await?)
}
