//! Controls the cluster mirrors (KIP-1279) of a cluster of Vltava, for the tools, the console and the brokers.
//!
//! A mirror is a read-only copy of a topic of another cluster, the *source*. A *link* holds that
//! cluster's address and the settings. Its *sync* copies offsets, schemas, settings, ACLs and quotas.
//! All requests travel as resources of DescribeConfigs and IncrementalAlterConfigs.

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
use vltava_protocol::mirrors::questions::ProbeQuestion;
use vltava_protocol::mirrors::state::{Described, Loss, Mirror, Status};
use vltava_protocol::mirrors::switch::{FENCE, FENCE_STOPPED};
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
    /// Like `Stop`, and the source is then fenced.
    StopAndFence,
    /// Fails over: stops without waiting for the source, which is fenced as soon as the link reaches it.
    StopNow,
    /// Like `StopNow`, but the source goes on taking writes.
    Detach,
    /// Like `StopNow`, but it also fences the source of a mirror that has stopped without a fence.
    Fence,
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
    let response =
        cluster.ask(&request).await?.responses.into_iter().next().ok_or_else(empty_response)?;
    ClientError::check(response.error_code, response.error_message)
}

/// Fails unless the brokers are Vltava's.
async fn require_vltava(cluster: &mut Cluster) -> Result<(), ClientError> {
    let connection = cluster.any().await?;
    if crate::identity::is_vltava(&connection).await? {
        Ok(())
    } else {
        Err(ClientError::Unsupported("Only Vltava's brokers have cluster mirrors.".into()))
    }
}

fn empty_response() -> ClientError {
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

    send(cluster, start_resource(link, topic, options)).await
}

/// Starts mirroring the source's topic `source` into a new topic with another name than the link would choose.
pub async fn start_as(
    cluster: &mut Cluster,
    link: &str,
    [source, topic]: [&str; 2],
    options: Start,
) -> Result<(), ClientError> {
    let mut start = start_resource(link, topic, options);
    start.configs.push(operation(SOURCE_NAME, Some(source.to_owned()), false));
    send(cluster, start).await
}

/// Builds the config resource that asks to start mirroring `topic` through `link`.
fn start_resource(link: &str, topic: &str, options: Start) -> AlterConfigsResource {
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
    send(cluster, change_resource(topic, action)).await
}

/// Builds the config resource that asks to apply `action` to the mirror of `topic`.
fn change_resource(topic: &str, action: Action) -> AlterConfigsResource {
    let name = match action {
        Action::Pause => "pause",
        Action::Resume => "resume",
        Action::Stop | Action::StopAndFence => "stop",
        Action::StopNow | Action::Detach | Action::Fence => "stop-now",
        Action::Recover | Action::RecoverAndTruncate => "recover",
    };
    let flags = [
        (TRUNCATE, action == Action::RecoverAndTruncate),
        (FENCE, matches!(action, Action::StopAndFence | Action::StopNow | Action::Fence)),
        (FENCE_STOPPED, action == Action::Fence),
    ];
    resource_with((TOPIC, topic), name, flags.map(|(flag, is_on)| (flag, Some(is_on.to_string()))))
}

/// Whether the source of `link` gives no sign of life.
///
/// A source that answers may be half working, so that its clients must leave it, or in production,
/// with this cluster as a copy for tests. Only the operator knows whether it is to be fenced.
pub async fn is_source_silent(cluster: &mut Cluster, link: &str) -> Result<bool, ClientError> {
    Ok(questions::ask(cluster, &ProbeQuestion(link.to_owned())).await?.is_silent)
}

fn describe_resource_request(resource_type: i8, name: &str) -> DescribeConfigsRequest {
    describe_request(resource_type, [name], Scope::All)
}

/// Returns the name and value of each entry of the one resource that `response` describes.
fn parse_entries(response: DescribeConfigsResponse) -> Result<Vec<(String, String)>, ClientError> {
    let result = response.results.into_iter().next().ok_or_else(empty_response)?;
    ClientError::check(result.error_code, result.error_message)?;
    Ok(result
        .configs
        .into_iter()
        .map(|entry| (entry.name, entry.value.unwrap_or_default()))
        .collect())
}

/// All links, in the order of their names.
pub async fn list(cluster: &mut Cluster) -> Result<Vec<Link>, ClientError> {
    require_vltava(cluster).await?;

    // Each entry is one setting, named `link:key`.
    let mut links: BTreeMap<String, BTreeMap<String, String>> = BTreeMap::new();
    for (name, value) in parse_entries(cluster.ask(&describe_resource_request(LINK, "")).await?)? {
        if let Some((link, key)) = name.split_once(':') {
            links.entry(link.to_owned()).or_default().insert(key.to_owned(), value);
        }
    }
    Ok(links.into_iter().map(|(name, settings)| Link { name, settings }).collect())
}

/// The outcome of a link's latest sync for each of its parts, such as offsets or ACLs, and the user
/// with whose rights it runs.
pub async fn copier_status(cluster: &mut Cluster, link: &str) -> Result<SyncStatus, ClientError> {
    require_vltava(cluster).await?;
    let request = describe_resource_request(REPORT, link);
    let mut entries = parse_entries(cluster.ask(&request).await?)?;

    // Ask every broker: a link's metadata sync moves to another broker when brokers join or leave.
    for id in cluster.node_ids().await? {
        let Ok(connection) = cluster.node(id).await else { continue };
        entries.extend(connection.ask(&request).await.and_then(parse_entries).unwrap_or_default());
    }

    let mut status = SyncStatus::default();
    for (name, text) in entries {
        let part = Part::ALL.into_iter().find(|part| part.name() == name);
        if let Some((part, outcome)) = part.zip(Outcome::decode(&text)) {
            // The latest outcome wins. But in the part `Offers`, a failure wins over any success.
            // Offers are the connections that the source cluster opens for the destination. Each
            // broker opens its own, so one broker's success must not hide another's failure.
            let rank =
                |outcome: &Outcome| (part == Part::Offers && outcome.problem.is_some(), outcome.at);
            if status.parts.get(&part).is_none_or(|current| rank(current) < rank(&outcome)) {
                status.parts.insert(part, outcome);
            }
        } else if name == "owner" {
            status.owner = text;
        }
    }
    Ok(status)
}

/// Returns the user with which a link logs in at its source. `None` unless it uses a password.
pub async fn source_user(cluster: &mut Cluster, link: &str) -> Result<Option<String>, ClientError> {
    let entries = parse_entries(cluster.ask(&describe_resource_request(REPORT, link)).await?)?;
    Ok(entries.into_iter().find(|(name, _)| name == SOURCE_USER).map(|(_, user)| user))
}

/// Parses topics from entries. A topic's entry has its name, and is followed by those of its partitions,
/// `topic:number`.
fn parse_topics(entries: Vec<(String, String)>) -> Vec<Described> {
    let mut topics: Vec<Described> = Vec::new();
    for (name, text) in entries {
        let Some((topic, number)) = name.split_once(':') else {
            if let Some(mirror) = Mirror::decode(&text) {
                topics.push(Described { topic: name, mirror, partitions: Vec::new() });
            }
            continue;
        };
        if let Some(last) = topics.last_mut()
            && last.topic == topic
            && let Ok(number) = number.parse()
        {
            last.partitions.push(Status::decode(number, &text));
        }
    }
    topics
}

/// Returns the mirror state of `topic` from the metadata of any broker. `None` asks for all topics
/// that are or were mirrored.
pub async fn stored(
    cluster: &mut Cluster,
    topic: Option<&str>,
) -> Result<Vec<Described>, ClientError> {
    require_vltava(cluster).await?;
    let response =
        cluster.ask(&describe_resource_request(TOPIC, topic.unwrap_or_default())).await?;
    Ok(parse_topics(parse_entries(response)?))
}

/// Describes the mirror of `topic`, or all mirrors for `None`: the state from the metadata, and each
/// partition's offsets and lag, which only its leader knows. Brokers that do not answer are skipped.
pub async fn describe(
    cluster: &mut Cluster,
    topic: Option<&str>,
) -> Result<Vec<Described>, ClientError> {
    // Begin with what the metadata has, and then add what each leader reports.
    let mut topics = stored(cluster, topic).await?;
    let request = describe_resource_request(TOPIC, topic.unwrap_or_default());
    let index_by_name: BTreeMap<_, _> =
        topics.iter().map(|described| described.topic.clone()).zip(0_usize..).collect_map();

    for id in cluster.node_ids().await? {
        let Ok(connection) = cluster.node(id).await else { continue };
        let Ok(entries) = connection.ask(&request).await.and_then(parse_entries) else { continue };
        for reported in parse_topics(entries) {
            let Some(described) =
                index_by_name.get(&reported.topic).and_then(|index| topics.get_mut(*index))
            else {
                continue;
            };

            // A broker whose metadata is older or newer describes another state, so ignore it.
            if described.mirror != reported.mirror {
                continue;
            }
            for (status, reported_status) in
                described.partitions.iter_mut().zip(reported.partitions)
            {
                // A broker names a leader only for the partitions that it leads itself.
                if reported_status.leader.is_some() {
                    *status = reported_status;
                }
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

/// The number of offsets that [`start`] would remove from each partition of a topic. The map is
/// empty if the topic does not exist.
pub async fn preview(
    cluster: &mut Cluster,
    link: &str,
    topic: &str,
) -> Result<BTreeMap<PartitionId, Loss>, ClientError> {
    require_vltava(cluster).await?;
    let mut results = many::preview(cluster, link, &[topic.to_owned()]).await?;
    results.remove(topic).unwrap_or_else(|| Ok(BTreeMap::new()))
}
