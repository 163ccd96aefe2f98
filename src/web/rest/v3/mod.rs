//! Version 3 of the interface: administration, and producing. Each file has the routes below one kind of resource.

mod acls;
pub(super) mod configs;
mod groups;
mod links;
pub(super) mod produce;
mod splitter;
pub(super) mod topics;

use serde_json::{Value, json};

use super::call::{Answer, Call, number};
use super::failure::Failure;
use configs::Owner;
use links::{Links, Place};
use vltava_protocol::types::NodeId;
use vltava_protocol::wire::messages::describe_cluster::DescribeClusterBroker;

pub(super) fn check_cluster(call: &Call<'_>, id: &str) -> Result<(), Failure> {
    if id == call.shared.registry.cluster_id() {
        Ok(())
    } else {
        Err(Failure::missing(format!("The cluster {id}")))
    }
}

/// Answers a call of version 3. `path` has the segments after `/v3`.
pub(super) async fn route(call: &Call<'_>, path: &[&str]) -> Result<Answer, Failure> {
    // `links` builds the URLs that each resource and each list of resources has in a response.
    let links = Links::new(call);
    // All other routes lie below `/clusters/ID`. In them, a dash stands for all brokers or topics.
    let path = match (call.method(), path) {
        ("GET", ["clusters"]) => return links.cluster_list().finish_with([cluster(call).await?]),
        (_, ["clusters", id, rest @ ..]) => {
            check_cluster(call, id)?;
            rest
        }
        _ => return Err(Failure::no_route()),
    };

    match (call.method(), path) {
        ("GET", []) => Ok(cluster(call).await?.into()),
        ("GET", ["brokers"]) => links
            .list("KafkaBroker", "/brokers")
            .finish_with(brokers(call).await?.iter().map(|broker| broker_to_json(&links, broker))),
        ("GET", ["brokers", "-", "configs"]) => configs::list_for_all_brokers(call).await,
        (method, ["brokers", id, rest @ ..]) => {
            let id: NodeId = number(id)?;
            let described = brokers(call)
                .await?
                .into_iter()
                .find(|described| described.broker_id == id)
                .ok_or_else(|| Failure::missing(format!("The broker {id}")))?;
            match (method, rest) {
                ("GET", []) => Ok(broker_to_json(&links, &described).into()),
                ("GET", ["partition-replicas"]) => topics::replicas_on(call, id).await,
                _ => configs::route(call, Owner::Broker(id), rest).await,
            }
        }
        (_, ["broker-configs" | "broker-configs:alter", ..]) => {
            configs::route(call, Owner::Cluster, path).await
        }
        ("GET", ["topics", "-", "configs"]) => configs::list_for_all_topics(call).await,
        (_, ["topics", topic, "configs" | "configs:alter", ..]) => {
            configs::route(call, Owner::Topic(topic), &path[2..]).await
        }
        ("POST", ["topics", topic, "records:batch"]) => produce::batch(call, topic).await,
        (_, ["topics", rest @ ..]) => topics::route(call, rest).await,
        ("GET", ["consumer-groups", rest @ ..]) => groups::route(call, rest).await,
        (_, [name @ ("acls" | "acls:batch")]) => acls::route(call, name).await,
        _ => Err(Failure::no_route()),
    }
}

async fn cluster(call: &Call<'_>) -> Result<Value, Failure> {
    let links = Links::new(call);
    let controller = call.client().await?.cluster().describe(false, false).await?.controller_id;
    let fields = json!({
        "controller": links.related(&Place::broker(controller).path),
        "acls": links.related("/acls"),
        "brokers": links.related("/brokers"),
        "broker_configs": links.related("/broker-configs"),
        "consumer_groups": links.related("/consumer-groups"),
        "topics": links.related("/topics"),
        "partition_reassignments": links.related("/topics/-/partitions/-/reassignment"),
    });
    Ok(links.resource("KafkaCluster", &Place::default(), fields))
}

async fn brokers(call: &Call<'_>) -> Result<Vec<DescribeClusterBroker>, Failure> {
    let mut brokers = call.client().await?.cluster().describe(false, false).await?.brokers;
    brokers.sort_by_key(|broker| broker.broker_id);
    Ok(brokers)
}

fn broker_to_json(links: &Links, broker: &DescribeClusterBroker) -> Value {
    let place = Place::broker(broker.broker_id);
    let fields = json!({
        "broker_id": broker.broker_id,
        "host": broker.host,
        "port": broker.port,
        "rack": broker.rack,
        "configs": links.below(&place, "configs"),
        "partition_replicas": links.below(&place, "partition-replicas"),
    });
    links.resource("KafkaBroker", &place, fields)
}
