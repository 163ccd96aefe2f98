//! Changes many mirrored topics with few requests. Each topic has its own result.
//!
//! A mirrored topic is a read-only copy of a topic of another cluster, the *source*, which a *link*
//! describes.

use std::collections::{BTreeMap, VecDeque};

use super::{Action, Start, change_resource, empty_response, start_resource};
use crate::admin::settings::{Scope, alter_request, describe_request};
use crate::{ClientError, Cluster, Connection};
use vltava_protocol::collect::CollectMap;
use vltava_protocol::error::ErrorCode;
use vltava_protocol::extensions::mirror_resource::PREVIEW;
use vltava_protocol::mirrors::state::Loss;
use vltava_protocol::mirrors::{SEND_ALONE, TOPICS_MAX};
use vltava_protocol::types::PartitionId;
use vltava_protocol::wire::messages::describe_configs::DescribeConfigsResult;
use vltava_protocol::wire::messages::incremental_alter_configs::AlterConfigsResource;

/// The most topics per request to start or preview mirroring: the broker queries the source before it responds.
pub const STARTS_MAX: usize = 100;

/// The result of each topic.
pub type Results<T = ()> = BTreeMap<String, Result<T, ClientError>>;

/// [`super::change`] for many topics.
pub async fn change(cluster: &mut Cluster, topics: &[String], action: Action) -> Results {
    let resources = topics.iter().map(|topic| change_resource(topic, action));
    send(cluster, resources.collect(), TOPICS_MAX, false).await
}

/// The results that [`change`] would have. Nothing changes.
pub async fn rehearse(cluster: &mut Cluster, topics: &[String], action: Action) -> Results {
    let resources = topics.iter().map(|topic| change_resource(topic, action));
    send(cluster, resources.collect(), TOPICS_MAX, true).await
}

/// [`super::start`] for many topics, without a preview. A partition that would lose records fails, unless
/// [`Start::truncate`] is given.
pub async fn start(
    cluster: &mut Cluster,
    link: &str,
    topics: &[String],
    options: Start,
) -> Results {
    let resources = topics.iter().map(|topic| start_resource(link, topic, options));
    send(cluster, resources.collect(), STARTS_MAX, false).await
}

/// Finds how many offsets each partition of `topics` would lose if they began to be mirrored over
/// `link`: those that the source does not have. Only a partition's leader knows that, so every broker
/// is asked. A topic gets an error if one of its leaders does not answer.
pub async fn preview(
    cluster: &mut Cluster,
    link: &str,
    topics: &[String],
) -> Result<Results<BTreeMap<PartitionId, Loss>>, ClientError> {
    // A partition's loss is `None` until its leader has reported it. A topic keeps its first error.
    let mut results = Results::<BTreeMap<PartitionId, Option<Loss>>>::new();
    for id in cluster.node_ids().await? {
        // A broker that cannot be reached matters only if it leads one of the partitions.
        let Ok(connection) = cluster.node(id).await else { continue };
        for chunk in topics.chunks(STARTS_MAX) {
            let previews = request_previews(&connection, link, chunk).await?;
            for (topic, preview) in chunk.iter().zip(previews) {
                let result = results.entry(topic.clone()).or_insert_with(|| Ok(BTreeMap::new()));
                if let Ok(losses) = result
                    && let Err(error) = add_losses(losses, preview)
                {
                    *result = Err(error);
                }
            }
        }
    }

    let complete = results.into_iter().map(|(topic, losses)| {
        let losses = losses.and_then(|losses| require_all_leaders(&topic, losses));
        (topic, losses)
    });
    Ok(complete.collect_map())
}

/// Returns the loss of each partition of `topic`. Fails if the leader of one has not reported.
fn require_all_leaders(
    topic: &str,
    losses: BTreeMap<PartitionId, Option<Loss>>,
) -> Result<BTreeMap<PartitionId, Loss>, ClientError> {
    let mut reported = BTreeMap::new();
    for (partition, loss) in losses {
        let Some(loss) = loss else {
            let text = format!("The leader of {topic}-{partition} does not answer.");
            return Err(ClientError::api(ErrorCode::LeaderNotAvailable.code(), Some(text)));
        };
        reported.insert(partition, loss);
    }
    Ok(reported)
}

/// Requests a preview for each of `topics`, and returns the results in the same order.
async fn request_previews(
    connection: &Connection,
    link: &str,
    topics: &[String],
) -> Result<Vec<DescribeConfigsResult>, ClientError> {
    let name = |topic: &String| format!("{link}:{topic}");
    let request = describe_request(PREVIEW, topics.iter().map(name), Scope::All);
    let results = connection.ask(&request).await?.results;
    if results.len() == topics.len() { Ok(results) } else { Err(empty_response()) }
}

/// Merges one broker's preview of a topic into `losses`, and keeps the largest loss of each
/// partition.
fn add_losses(
    losses: &mut BTreeMap<PartitionId, Option<Loss>>,
    result: DescribeConfigsResult,
) -> Result<(), ClientError> {
    ClientError::check(result.error_code, result.error_message)?;

    // The entry with a partition's total of truncated offsets comes first, then the entries that break it down.
    for entry in result.configs {
        if let Ok(partition) = entry.name.trim_end_matches(":parts").parse() {
            let loss = losses.entry(partition).or_default();
            let text = entry.value.unwrap_or_default();
            *loss = loss.iter().copied().chain(Loss::decode(&text)).max_by_key(|loss| loss.total());
        }
    }
    Ok(())
}

/// Sends the changes in `waiting`, at most `changes_per_request` in one request, and returns each
/// topic's result.
///
/// A broker may refuse to take a change together with others, which it says with the error message
/// `SEND_ALONE`. Such a change is queued again. With `validate_only`, nothing is changed.
pub async fn send(
    cluster: &mut Cluster,
    mut waiting: VecDeque<AlterConfigsResource>,
    mut changes_per_request: usize,
    validate_only: bool,
) -> Results {
    let mut results = Results::new();
    while !waiting.is_empty() {
        let resources: Vec<_> = waiting.drain(..changes_per_request.min(waiting.len())).collect();
        let sent_count = resources.len();
        let unsent_count = waiting.len();
        let mut request = alter_request(resources);
        request.validate_only = validate_only;

        // `failure` is the error of each topic that gets no response of its own.
        let (responses, failure) = match cluster.ask(&request).await {
            Ok(response) => (response.responses, empty_response()),
            Err(error) => (Vec::new(), error),
        };
        let mut responses: BTreeMap<_, _> = responses
            .into_iter()
            .map(|response| (response.resource_name.clone(), response))
            .collect_map();

        for resource in request.resources {
            let result = match responses.remove(&resource.resource_name) {
                Some(response)
                    if sent_count > 1 && response.error_message.as_deref() == Some(SEND_ALONE) =>
                {
                    waiting.push_back(resource);
                    continue;
                }
                Some(response) => ClientError::check(response.error_code, response.error_message),
                None => {
                    let code = failure.code().unwrap_or(ErrorCode::UnknownServerError);
                    Err(ClientError::api(code.code(), Some(failure.to_string())))
                }
            };
            results.insert(resource.resource_name, result);
        }

        // The same request would be refused again, as when it names a topic twice.
        let were_all_queued_again = waiting.len() == unsent_count + sent_count;
        if were_all_queued_again {
            changes_per_request = 1;
        }
    }
    results
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::sync::atomic::{AtomicUsize, Ordering};
    use std::time::Duration;

    use super::*;
    use crate::{Settings, testing};
    use vltava_protocol::wire::api_key::ApiKey;
    use vltava_protocol::wire::messages::incremental_alter_configs::{
        AlterConfigsResourceResponse, IncrementalAlterConfigsRequest,
        IncrementalAlterConfigsResponse,
    };

    /// Nodes and tools of 0.5.0 send and expect these very words.
    const REFUSAL: &str = "A request changes one cluster mirror or one topic.";

    #[tokio::test]
    async fn topics_share_a_request_unless_the_broker_refuses_that() {
        for (refuses, wanted) in [(false, 1), (true, 4)] {
            let requests = Arc::new(AtomicUsize::new(0));
            let counted = Arc::clone(&requests);
            let address = testing::serve(&[(ApiKey::IncrementalAlterConfigs, 1)], move |asked| {
                counted.fetch_add(1, Ordering::Relaxed);
                let request: IncrementalAlterConfigsRequest = asked.read();
                let is_refused = refuses && request.resources.len() > 1;
                let answer = |one: AlterConfigsResource| AlterConfigsResourceResponse {
                    error_code: if is_refused { ErrorCode::InvalidRequest.code() } else { 0 },
                    error_message: is_refused.then(|| REFUSAL.to_owned()),
                    resource_name: one.resource_name,
                    ..Default::default()
                };
                let responses = request.resources.into_iter().map(answer).collect();
                let response = IncrementalAlterConfigsResponse { responses, ..Default::default() };
                asked.answer::<IncrementalAlterConfigsRequest>(&response)
            });
            let deadline = Duration::from_secs(20);
            let mut cluster = Cluster::new(&address.await, Settings::default(), deadline);
            let topics = ["a", "b", "c"].map(str::to_owned);
            let results = change(&mut cluster, &topics, Action::StopNow).await;
            assert_eq!(results.values().filter(|result| result.is_ok()).count(), 3);
            assert_eq!(requests.load(Ordering::Relaxed), wanted);
        }
    }
}
