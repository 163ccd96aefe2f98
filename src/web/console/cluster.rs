//! Brokers, their disks, the quorum of controllers, and the actors of this node.

use std::collections::BTreeMap;

use serde_json::{Value, json};

use super::fault::{Fault, check};
use super::lacks::Lacks;
use super::service::Node;
use vltava_client::admin::{log_dirs, quorum};
use vltava_client::{Cluster, healer, problems};
use vltava_operations::health;
use vltava_protocol::wire::codec::Wire;
use vltava_protocol::wire::messages::describe_cluster::DescribeClusterRequest;
use vltava_protocol::wire::messages::describe_log_dirs::DescribeLogDirsResult;
use vltava_security::vocabulary::Operation;

/// Describes the cluster: its id, its controller, its brokers and the quorum of controllers.
pub(super) async fn describe(
    cluster: &mut Cluster,
    node: &Node,
    lacks: &Lacks,
) -> Result<Value, Fault> {
    let of_controllers = false;
    let with_fenced = true;
    let described = cluster.describe(of_controllers, with_fenced).await?;
    let image = node.registry.context().image();
    let brokers: Vec<_> = described
        .brokers
        .iter()
        .map(|broker| {
            // The response has the inter-broker addresses. Show those of the console users'
            // listener instead.
            let listener_endpoint = image.cluster.endpoint(broker.broker_id, &node.gate.listener);
            json!({
                "id": broker.broker_id,
                "host": listener_endpoint.map_or(&broker.host, |endpoint| &endpoint.host),
                "port": listener_endpoint.map_or(broker.port, |endpoint| endpoint.port.into()),
                "rack": broker.rack,
                "fenced": broker.is_fenced,
                "silent": lacks.seen.silent.contains(&broker.broker_id),
            })
        })
        .collect();

    // Tolerate an error: not every user may describe the quorum, and the broker list is useful without it.
    // `json(2)` prints the DescribeQuorum response with the fields of its version 2.
    let asking = async {
        lacks.require_controller()?;
        Ok::<_, Fault>(quorum::describe(cluster).await?.json(2))
    };
    let quorum = asking.await.unwrap_or_else(|fault| fault.to_json());
    Ok(json!({
        "id": described.cluster_id,
        "controller": described.controller_id,
        "node": node.id,
        "brokers": brokers,
        "quorum": quorum,
    }))
}

/// Lists each broker's log directories, and the bytes of each topic summed over all its replicas.
/// Fails only if no broker answers.
pub(super) async fn disks(cluster: &mut Cluster, lacks: &mut Lacks) -> Result<Value, Fault> {
    lacks.add_fenced("disks");
    let mut topics: BTreeMap<String, i64> = BTreeMap::new();
    let mut brokers = Vec::new();
    let mut refusal = None;
    let ids = cluster.node_ids().await?;
    for (id, dirs) in log_dirs::describe_each(cluster, &ids).await {
        match dirs.map_err(Fault::from) {
            Ok(dirs) => {
                for topic in dirs.iter().flat_map(|dir| &dir.topics) {
                    let bytes: i64 =
                        topic.partitions.iter().map(|partition| partition.partition_size).sum();
                    *topics.entry(topic.name.clone()).or_default() += bytes;
                }
                let dirs: Vec<_> = dirs.iter().map(dir_to_json).collect();
                brokers.push(json!({"id": id, "dirs": dirs}));
            }
            Err(fault) => {
                lacks.add(format!("The disks of broker {id} are missing: {}", fault.message));
                refusal = Some(fault);
            }
        }
    }

    match refusal {
        Some(fault) if brokers.is_empty() => Err(fault),
        _ => Ok(json!({"brokers": brokers, "topics": topics})),
    }
}

/// The problems that the brokers report.
pub(super) async fn problems(cluster: &mut Cluster) -> Result<Value, Fault> {
    let problems = problems::broker_problems(cluster, Vec::new()).await?;
    let troubles =
        problems.iter().map(|problem| json!({"broker": problem.node, "text": problem.text}));
    Ok(json!({"troubles": Value::from_iter(troubles)}))
}

/// The report of `vltava cluster status --json`.
pub(super) async fn health(cluster: &mut Cluster) -> Result<Value, Fault> {
    Ok(Box::pin(health::examine(cluster)).await?.json())
}

/// The decisions of the healer, with their reasons.
pub(super) async fn healer(cluster: &mut Cluster, lacks: &Lacks) -> Result<Value, Fault> {
    lacks.require_controller()?;
    let lines: Vec<_> = healer::ask(cluster)
        .await?
        .iter()
        .map(|line| json!({"kind": line.kind.name(), "reason": line.reason, "detail": line.detail}))
        .collect();
    Ok(json!({"lines": lines}))
}

fn dir_to_json(dir: &DescribeLogDirsResult) -> Value {
    let partitions = || dir.topics.iter().flat_map(|topic| &topic.partitions);
    json!({
        "path": dir.log_dir,
        "error": check(dir.error_code, None).err().map(|fault| fault.message),
        "partitions": partitions().count(),
        "bytes": partitions().map(|partition| partition.partition_size).sum::<i64>(),
        "total": dir.total_bytes,
        "usable": dir.usable_bytes,
        "cordoned": dir.is_cordoned,
    })
}

/// Whether the user has the permission Describe on the cluster.
pub(super) async fn may_describe_cluster(cluster: &mut Cluster) -> Result<bool, Fault> {
    let request = DescribeClusterRequest {
        include_cluster_authorized_operations: true,
        ..Default::default()
    };
    let allowed = cluster.ask(&request).await?.cluster_authorized_operations;
    Ok(allowed & (1 << Operation::Describe.code()) != 0)
}

/// The actors of this node, for users who may describe the cluster.
pub(super) async fn actors(cluster: &mut Cluster, node: &Node) -> Result<Value, Fault> {
    if !may_describe_cluster(cluster).await? {
        return Err(Fault::denied("The actors are for users who may describe the cluster."));
    }
    Ok(json!({"node": node.id, "tree": node.status.snapshot().to_json()}))
}
