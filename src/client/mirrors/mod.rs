//! Controls the cluster mirrors (KIP-1279) of a cluster of Vltava, for the tools, the console and the brokers.

pub mod many;
pub mod questions;

use std::collections::BTreeMap;

use crate::admin::settings::{Scope, alter_request, describe_request, operation};
use crate::{ClientError, Cluster};
use vltava_protocol::collect::CollectMap;
use vltava_protocol::error::ErrorCode;
use vltava_protocol::extensions::mirror_resource::{LINK, REPORT, TOPIC};
use vltava_protocol::mirrors::link::Link;
use vltava_protocol::mirrors::link_sync::{Outcome, Part, SyncStatus};
use vltava_protocol::mirrors::state::{Described, Loss, Mirror, Status};
use vltava_protocol::mirrors::switch::FENCE;
use vltava_protocol::mirrors::{SOURCE_NAME, SOURCE_USER, TRUNCATE, resource_with};
use vltava_protocol::types::PartitionId;
use vltava_protocol::wire::messages::describe_configs::{
    DescribeConfigsRequest, DescribeConfigsResponse,
};
use vltava_protocol::wire::messages::incremental_alter_configs::AlterConfigsResource;

/// A change of a mirrored topic.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Action {
    /// Pauses mirroring.
    Pause,
    /// Resumes after a pause, or cancels a graceful stop.
    Resume,
    /// Stops gracefully: once the source confirms that all records have arrived and no transaction is open.
    Stop,
    /// Fails over: stops without waiting for the source, which is fenced as soon as the link reaches it.
    StopNow,
    /// Like `StopNow`, but the source goes on taking writes.
    Detach,
    /// Tries failed partitions again.
    Recover,
    /// Retries failed partitions, and lets them remove records that the source does not have.
    RecoverAndTruncate,
}

/// The options of [`start`].
#[derive(Clone, Copy, Debug, Default)]
pub struct Start {
    /// Whether an existing topic may lose the records that the source does not share.
    pub truncate: bool,
    /// The replicas of a new topic; none for the cluster's default.
    pub replication_factor: Option<i16>,
}

/// Sends one change of a link, a mirror or a switch to the cluster.
pub async fn send(
    cluster: &mut Cluster,
    resource: AlterConfigsResource,
) -> Result<(), ClientError> {
    require_vltava(cluster).await?;
    let request = alter_request(vec![resource]);
    let response = cluster.ask(&request).await?.responses.into_iter().next();
    let response = response.ok_or_else(empty)?;
    ClientError::check(response.error_code, response.error_message)
}

async fn require_vltava(cluster: &mut Cluster) -> Result<(), ClientError> {
    let connection = cluster.any().await?;
    if crate::identity::is_vltava(&connection).await? {
        Ok(())
    } else {
        Err(ClientError::Unsupported("Only Vltava's brokers have cluster mirrors.".into()))
    }
}

fn empty() -> ClientError {
    ClientError::Protocol("The response is empty.".to_owned())
}

/// Creates a link. Nothing is mirrored yet.
pub async fn create(cluster: &mut Cluster, link: &Link) -> Result<(), ClientError> {
    let entries = link.settings.iter().map(|(key, value)| (key.as_str(), Some(value.clone())));
    send(cluster, resource_with((LINK, &link.name), "create", entries)).await
}

/// Sets settings of a link, and deletes those without a value.
pub async fn alter(
    cluster: &mut Cluster,
    link: &str,
    changes: BTreeMap<String, Option<String>>,
) -> Result<(), ClientError> {
    send(cluster, resource_with((LINK, link), "alter", changes)).await
}

/// Deletes a link whose topics are all stopped.
pub async fn delete(cluster: &mut Cluster, link: &str) -> Result<(), ClientError> {
    send(cluster, resource_with::<&str>((LINK, link), "delete", [])).await
}

/// Starts mirroring a topic, and creates it if it is missing. An existing topic keeps the records that it shares with
/// the source, which allows failback. If it has other records, nothing changes without [`Start::truncate`].
pub async fn start(
    cluster: &mut Cluster,
    link: &str,
    topic: &str,
    options: Start,
) -> Result<(), ClientError> {
    if !options.truncate {
        let records: i64 =
            preview(cluster, link, topic).await?.into_values().map(Loss::total).sum();
        if records > 0 {
            let text = format!(
                "Topic '{topic}' has {records} records that the source does not share. Mirroring must truncate them."
            );
            return Err(ClientError::api(ErrorCode::PolicyViolation.code(), Some(text)));
        }
    }
    send(cluster, start_of(link, topic, options)).await
}

/// Starts mirroring the source's topic `source` into a new topic with another name than the link would choose.
pub async fn start_as(
    cluster: &mut Cluster,
    link: &str,
    [source, topic]: [&str; 2],
    options: Start,
) -> Result<(), ClientError> {
    let mut start = start_of(link, topic, options);
    start.configs.push(operation(SOURCE_NAME, Some(source.to_owned()), false));
    send(cluster, start).await
}

fn start_of(link: &str, topic: &str, options: Start) -> AlterConfigsResource {
    let factor = options.replication_factor.unwrap_or(-1).to_string();
    let entries = [
        ("link", Some(link.to_owned())),
        (TRUNCATE, Some(options.truncate.to_string())),
        ("replication.factor", Some(factor)),
    ];
    resource_with((TOPIC, topic), "start", entries)
}

/// Requests a change. A stop continues after the response: [`describe`] tells when it is finished.
pub async fn change(cluster: &mut Cluster, topic: &str, action: Action) -> Result<(), ClientError> {
    send(cluster, change_of(topic, action)).await
}

fn change_of(topic: &str, action: Action) -> AlterConfigsResource {
    let name = match action {
        Action::Pause => "pause",
        Action::Resume => "resume",
        Action::Stop => "stop",
        Action::StopNow | Action::Detach => "stop-now",
        Action::Recover | Action::RecoverAndTruncate => "recover",
    };
    let truncate = (action == Action::RecoverAndTruncate).to_string();
    let fence = (action == Action::StopNow).to_string();
    resource_with((TOPIC, topic), name, [(TRUNCATE, Some(truncate)), (FENCE, Some(fence))])
}

fn question(resource_type: i8, name: &str) -> DescribeConfigsRequest {
    describe_request(resource_type, [name], Scope::All)
}

fn entries(response: DescribeConfigsResponse) -> Result<Vec<(String, String)>, ClientError> {
    let result = response.results.into_iter().next().ok_or_else(empty)?;
    ClientError::check(result.error_code, result.error_message)?;
    Ok(result.configs.into_iter().map(|one| (one.name, one.value.unwrap_or_default())).collect())
}

/// All links, in the order of their names.
pub async fn list(cluster: &mut Cluster) -> Result<Vec<Link>, ClientError> {
    require_vltava(cluster).await?;
    let mut links: BTreeMap<String, BTreeMap<String, String>> = BTreeMap::new();
    for (name, value) in entries(cluster.ask(&question(LINK, "")).await?)? {
        if let Some((link, key)) = name.split_once(':') {
            links.entry(link.to_owned()).or_default().insert(key.to_owned(), value);
        }
    }
    Ok(links.into_iter().map(|(name, settings)| Link { name, settings }).collect())
}

/// The outcome of a mirror link's latest metadata sync, for each kind of metadata.
pub async fn copier_status(cluster: &mut Cluster, link: &str) -> Result<SyncStatus, ClientError> {
    require_vltava(cluster).await?;
    let request = question(REPORT, link);
    let mut all = entries(cluster.ask(&request).await?)?;
    // Ask every broker: a link's metadata sync moves to another broker when brokers join or leave.
    for id in cluster.node_ids().await? {
        let Ok(connection) = cluster.node(id).await else { continue };
        all.extend(connection.ask(&request).await.and_then(entries).unwrap_or_default());
    }
    let mut status = SyncStatus::default();
    for (name, text) in all {
        let part = Part::ALL.into_iter().find(|part| part.name() == name);
        if let Some((part, outcome)) = part.zip(Outcome::decode(&text)) {
            // Each broker makes its own offers, so the success of one must not hide the failure of another.
            let rank = |it: &Outcome| (part == Part::Offers && it.problem.is_some(), it.at);
            if status.parts.get(&part).is_none_or(|known| rank(known) < rank(&outcome)) {
                status.parts.insert(part, outcome);
            }
        } else if name == "owner" {
            status.owner = text;
        }
    }
    Ok(status)
}

/// The name with which a link logs in at its source; none unless it does so with a password.
pub async fn source_user(cluster: &mut Cluster, link: &str) -> Result<Option<String>, ClientError> {
    let all = entries(cluster.ask(&question(REPORT, link)).await?)?;
    Ok(all.into_iter().find(|(name, _)| name == SOURCE_USER).map(|(_, user)| user))
}

/// Parses topics from entries. A topic's entry has its name, and is followed by those of its partitions,
/// `topic:number`.
fn topics_in(entries: Vec<(String, String)>) -> Vec<Described> {
    let mut topics: Vec<Described> = Vec::new();
    for (name, text) in entries {
        let Some((topic, number)) = name.split_once(':') else {
            let described = |mirror| Described { topic: name, mirror, partitions: Vec::new() };
            topics.extend(Mirror::decode(&text).map(described));
            continue;
        };
        if let Some(last) = topics.last_mut().filter(|last| last.topic == topic) {
            last.partitions.extend(number.parse().map(|number| Status::decode(number, &text)));
        }
    }
    topics
}

/// One topic that is or was mirrored, or all, as any broker's metadata has them.
pub async fn stored(
    cluster: &mut Cluster,
    topic: Option<&str>,
) -> Result<Vec<Described>, ClientError> {
    require_vltava(cluster).await?;
    let response = cluster.ask(&question(TOPIC, topic.unwrap_or_default())).await?;
    Ok(topics_in(entries(response)?))
}

/// Like [`stored`], plus the offsets and lags from all leaders that respond.
pub async fn describe(
    cluster: &mut Cluster,
    topic: Option<&str>,
) -> Result<Vec<Described>, ClientError> {
    let mut topics = stored(cluster, topic).await?;
    let request = question(TOPIC, topic.unwrap_or_default());
    let places: BTreeMap<_, _> =
        topics.iter().map(|one| one.topic.clone()).zip(0_usize..).collect_map();
    for id in cluster.node_ids().await? {
        let Ok(connection) = cluster.node(id).await else { continue };
        let Ok(seen) = connection.ask(&request).await.and_then(entries) else { continue };
        for one in topics_in(seen) {
            let Some(known) = places.get(&one.topic).and_then(|at| topics.get_mut(*at)) else {
                continue;
            };
            // Use a leader's partition states only if it reports the same mirror state for the topic.
            let pairs = known.partitions.iter_mut().zip(one.partitions);
            let is_current = known.mirror == one.mirror;
            for (known, led) in pairs.filter(|(_, seen)| is_current && seen.leader.is_some()) {
                *known = led;
            }
        }
    }
    Ok(topics)
}

/// The number of offsets that [`Action::RecoverAndTruncate`] would remove from each partition that is not truncated
/// yet.
pub async fn preview_recovery(
    cluster: &mut Cluster,
    topic: &str,
) -> Result<BTreeMap<PartitionId, Loss>, ClientError> {
    preview(cluster, "", topic).await
}

/// The number of offsets that [`start`] would remove from each partition of a topic; none of a missing topic.
pub async fn preview(
    cluster: &mut Cluster,
    link: &str,
    topic: &str,
) -> Result<BTreeMap<PartitionId, Loss>, ClientError> {
    require_vltava(cluster).await?;
    let mut all = many::preview(cluster, link, &[topic.to_owned()]).await?;
    all.remove(topic).unwrap_or_else(|| Ok(BTreeMap::new()))
}
