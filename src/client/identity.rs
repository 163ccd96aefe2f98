//! Distinguishes a Vltava node from an Apache Kafka node.
//!
//! A node of Vltava adds an empty tagged field to its ApiVersions response, and only for a client that names Vltava as
//! its software. Other clients get the same bytes as from Kafka.

use std::collections::BTreeSet;
use std::time::Duration;

use crate::{ClientError, Cluster, Connection};
use vltava_protocol::extensions::tag;
use vltava_protocol::types::NodeId;
use vltava_protocol::wire::codec::UnknownTags;
use vltava_protocol::wire::messages::api_versions::ApiVersionsRequest;

/// The name of this software in ApiVersions (KIP-511).
pub const SOFTWARE: &str = "vltava";
/// The ApiVersions version to use. Every KRaft node knows it, and it has tagged fields.
const VERSION: i16 = 3;
/// The time that each of several brokers has to answer.
pub(crate) const ANSWER_MAX: Duration = Duration::from_secs(5);

/// Whether a client with this `software` is Vltava.
pub fn is_own(software: &str) -> bool {
    software == SOFTWARE
}

/// Tags an ApiVersions response as coming from Vltava, if the client's `software` is Vltava too.
pub fn attach(tags: &mut UnknownTags, software: &str, serves_diskless: bool) {
    if is_own(software) {
        tags.push(tag::VLTAVA, &[]);
        if serves_diskless {
            tags.push(tag::SERVES_DISKLESS, &[]);
        }
        tags.push(tag::WRITES_WHILE_ADDING, &[]);
    }
}

/// Whether Vltava is at the other end.
pub async fn is_vltava(connection: &Connection) -> Result<bool, ClientError> {
    has_tag(connection, tag::VLTAVA).await
}

/// Whether the other end knows diskless topics, and has a store for them.
pub async fn serves_diskless(connection: &Connection) -> Result<bool, ClientError> {
    has_tag(connection, tag::SERVES_DISKLESS).await
}

/// Those of `brokers` that count the replicas which a reassignment is adding when they cap
/// `min.insync.replicas`: they run Kafka, or Vltava up to 0.5.0. One that does not answer is left out.
pub async fn counting_new_replicas(cluster: &mut Cluster, brokers: &[NodeId]) -> BTreeSet<NodeId> {
    let answers = brokers_by_tag(cluster, brokers, tag::WRITES_WHILE_ADDING).await;
    answers.into_iter().filter_map(|(id, has_tag)| (!has_tag).then_some(id)).collect()
}

/// Each of `brokers` that answers, and whether its ApiVersions response has the field `wanted`.
pub(crate) async fn brokers_by_tag(
    cluster: &mut Cluster,
    brokers: &[NodeId],
    wanted: u32,
) -> Vec<(NodeId, bool)> {
    let answers = cluster.ask_each(brokers, &request(UnknownTags::default()), ANSWER_MAX).await;
    answers
        .into_iter()
        .filter_map(|(id, answer)| Some((id, answer.ok()?.unknown_tags.get(wanted).is_some())))
        .collect()
}

async fn has_tag(connection: &Connection, wanted: u32) -> Result<bool, ClientError> {
    Ok(exchange_tags(connection, UnknownTags::default()).await?.get(wanted).is_some())
}

/// Sends ApiVersions with these tagged fields, and returns those of the response.
pub(super) async fn exchange_tags(
    connection: &Connection,
    unknown_tags: UnknownTags,
) -> Result<UnknownTags, ClientError> {
    let answer = connection.send(&request(unknown_tags), VERSION).await?;
    ClientError::check(answer.error_code, None)?;
    Ok(answer.unknown_tags)
}

fn request(unknown_tags: UnknownTags) -> ApiVersionsRequest {
    ApiVersionsRequest {
        unknown_tags,
        client_software_name: SOFTWARE.to_owned(),
        client_software_version: env!("CARGO_PKG_VERSION").to_owned(),
        ..Default::default()
    }
}
