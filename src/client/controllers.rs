//! Requests of tools that were given the addresses of controllers (KIP-919). They go to the active controller, since
//! the others refuse changes and may be behind.

use std::sync::Arc;

use serde_json::Value;

use crate::{ClientError, Cluster, Connection};
use vltava_protocol::error::ErrorCode;
use vltava_protocol::types::host_port;
use vltava_protocol::wire::messages::describe_cluster::DescribeClusterRequest;

/// The endpoint type of controllers in DescribeCluster.
pub(super) const ENDPOINT_TYPE: i8 = 2;

/// Finds the active controller by asking any controller, and connects to it. If there is none, or
/// it cannot be reached from here, this returns the connection to the controller that was asked,
/// which can still answer about itself.
pub(super) async fn find_active(cluster: &mut Cluster) -> Result<Arc<Connection>, ClientError> {
    let asked = cluster.any().await?;
    let request = DescribeClusterRequest { endpoint_type: ENDPOINT_TYPE, ..Default::default() };
    let Ok(answer) = asked.ask(&request).await else { return cluster.any().await };
    cluster.remember_nodes(&answer);

    let active = answer.brokers.iter().find(|node| node.broker_id == answer.controller_id);
    let Some(active) = active else { return Ok(asked) };
    Ok(cluster.connect(&host_port(&active.host, active.port)).await.unwrap_or(asked))
}

/// Whether a response, in Kafka's JSON, says in any of its parts that another controller is the active one.
pub(super) fn is_not_controller_response(response: &Value) -> bool {
    let codes = [ErrorCode::NotController, ErrorCode::NotLeaderOrFollower];
    match response {
        Value::Object(fields) => fields.iter().any(|(name, value)| match name.as_str() {
            "errorCode" => codes.iter().any(|code| *value == code.code()),
            _ => is_not_controller_response(value),
        }),
        Value::Array(parts) => parts.iter().any(is_not_controller_response),
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use parking_lot::Mutex;

    use super::*;
    use crate::{Settings, testing};
    use vltava_protocol::wire::api_key::ApiKey;
    use vltava_protocol::wire::messages::describe_cluster::{
        DescribeClusterBroker, DescribeClusterResponse,
    };
    use vltava_protocol::wire::messages::incremental_alter_configs::{
        AlterConfigsResourceResponse, IncrementalAlterConfigsRequest,
        IncrementalAlterConfigsResponse,
    };

    /// Mock controllers, whose ids are their indexes in `ports`.
    #[derive(Default)]
    struct Quorum {
        ports: Vec<i32>,
        leader: i32,
        /// The controllers that have received a change, in order.
        asked: Vec<i32>,
    }

    impl Quorum {
        fn answer(&mut self, id: i32, asked: &testing::Asked) -> Option<bytes::Bytes> {
            if asked.key == ApiKey::DescribeCluster {
                let nodes = (0..).zip(&self.ports).map(|(broker_id, &port)| {
                    let host = "127.0.0.1".to_owned();
                    DescribeClusterBroker { broker_id, host, port, ..Default::default() }
                });
                return asked.answer::<DescribeClusterRequest>(&DescribeClusterResponse {
                    endpoint_type: ENDPOINT_TYPE,
                    controller_id: self.leader,
                    brokers: nodes.collect(),
                    ..Default::default()
                });
            }
            self.asked.push(id);
            let error_code = if id == self.leader { 0 } else { ErrorCode::NotController.code() };
            let responses = vec![AlterConfigsResourceResponse { error_code, ..Default::default() }];
            let answer = IncrementalAlterConfigsResponse { responses, ..Default::default() };
            asked.answer::<IncrementalAlterConfigsRequest>(&answer)
        }
    }

    #[tokio::test]
    async fn requests_follow_the_active_controller() {
        let quorum = Arc::new(Mutex::new(Quorum::default()));
        let versions = [(ApiKey::DescribeCluster, 1), (ApiKey::IncrementalAlterConfigs, 1)];
        let mut address = String::new();
        for id in 0..3 {
            let shared = Arc::clone(&quorum);
            address = testing::serve(&versions, move |asked| shared.lock().answer(id, asked)).await;
            let port = address.rsplit(':').next().expect("a port").parse().expect("a number");
            quorum.lock().ports.push(port);
        }
        let cluster = Cluster::new(&address, Settings::default(), Duration::from_secs(20));
        let mut cluster = cluster.for_controllers();
        for leader in [0, 1] {
            quorum.lock().leader = leader;
            let answer = cluster.ask(&IncrementalAlterConfigsRequest::default()).await;
            assert_eq!(answer.expect("an answer").responses[0].error_code, 0);
        }
        assert_eq!(quorum.lock().asked, [0, 0, 1]);
        assert_eq!(cluster.node_ids().await.expect("an answer"), [0, 1, 2]);
    }
}
