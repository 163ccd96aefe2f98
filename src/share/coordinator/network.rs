//! Sends requests to the share coordinators, wherever they are, and retries while that may help.
//!
//! The metadata names each partition's coordinator. The shards of this node are called directly. Requests of many
//! callers to another broker are merged into few, each for the partitions of one group.

use std::collections::BTreeMap;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwap;
use tokio::time::Instant;

use super::by_partition::ByPartition;
use super::service::ShareCoordinator;
use super::state::SharePartition;
use vltava_metadata::Image;
use vltava_metadata::topics::PartitionRegistration;
use vltava_protocol::backoff::Backoff;
use vltava_protocol::error::ErrorCode;
use vltava_protocol::java::partition_for;
use vltava_protocol::types::{NodeId, PartitionId, SHARE_TOPIC, TopicId};
use vltava_protocol::wire::messages::delete_share_group_state::DeleteShareGroupStateRequest;
use vltava_protocol::wire::messages::initialize_share_group_state::InitializeShareGroupStateRequest;
use vltava_protocol::wire::messages::read_share_group_state::ReadShareGroupStateRequest;
use vltava_protocol::wire::messages::read_share_group_state_summary::ReadShareGroupStateSummaryRequest;
use vltava_protocol::wire::messages::write_share_group_state::WriteShareGroupStateRequest;
use vltava_replicas::coordinator_runtime::broker_batches::{BatchItem, BrokerBatches};
use vltava_replicas::coordinator_runtime::peers::Peers;
use vltava_runtime::together::together;

/// After this time a request is not sent again. A new coordinator is usually elected before.
const RETRY_PERIOD: Duration = Duration::from_secs(15);
/// The backoff between two tries.
const BACKOFF: Backoff = Backoff::new(50, 2_000);

/// Creates `__share_group_state`, and returns when this node knows it.
pub type CreateTopic = Arc<dyn Fn() -> Pin<Box<dyn Future<Output = ()>>> + Send + Sync>;

/// A partition within one group.
type Key = (TopicId, PartitionId);
type Results<R> = Vec<(Key, <R as ByPartition>::Result)>;

/// The coordinators of the cluster.
pub struct Network {
    node_id: NodeId,
    image: Arc<ArcSwap<Image>>,
    local: ShareCoordinator,
    create_topic: CreateTopic,
    initializing: Arc<BrokerBatches<Part<InitializeShareGroupStateRequest>>>,
    reading: Arc<BrokerBatches<Part<ReadShareGroupStateRequest>>>,
    /// Several connections for writes: a broker answers one request of a connection at a time, and groups must not wait
    /// long for each other.
    writing: [Arc<BrokerBatches<Part<WriteShareGroupStateRequest>>>; 4],
    deleting: Arc<BrokerBatches<Part<DeleteShareGroupStateRequest>>>,
    summarizing: Arc<BrokerBatches<Part<ReadShareGroupStateSummaryRequest>>>,
}

/// Selects the queue in which requests of one kind wait for other brokers.
pub(super) trait Lanes<R: ByPartition> {
    /// The queue for a group's requests.
    fn lane(&self, group_id: &str) -> &Arc<BrokerBatches<Part<R>>>;
}

macro_rules! lanes {
    ($($lane:ident: $request:ident;)*) => {$(
        impl Lanes<$request> for Network {
            fn lane(&self, _: &str) -> &Arc<BrokerBatches<Part<$request>>> {
                &self.$lane
            }
        }
    )*};
}

lanes! {
    initializing: InitializeShareGroupStateRequest;
    reading: ReadShareGroupStateRequest;
    deleting: DeleteShareGroupStateRequest;
    summarizing: ReadShareGroupStateSummaryRequest;
}

impl Lanes<WriteShareGroupStateRequest> for Network {
    fn lane(&self, group_id: &str) -> &Arc<BrokerBatches<Part<WriteShareGroupStateRequest>>> {
        let lane = partition_for(group_id, self.writing.len());
        &self.writing[usize::try_from(lane).unwrap_or(0)]
    }
}

/// A request of one caller to another broker about a group.
pub(super) struct Part<R: ByPartition> {
    group_id: Arc<str>,
    partitions: BTreeMap<Key, R::Partition>,
}

impl<R: ByPartition> BatchItem for Part<R> {
    type Request = R;
    type Result = Results<R>;

    fn conflicts(&self, other: &Self) -> bool {
        self.group_id != other.group_id
            || other.partitions.keys().any(|key| self.partitions.contains_key(key))
    }

    fn request(items: &[&Self]) -> R {
        let group_id = items.first().map_or(String::new(), |item| item.group_id.to_string());
        let partitions = items.iter().flat_map(|item| &item.partitions);
        request(group_id, partitions.map(|(key, data)| (*key, data.clone())))
    }

    fn result(&self, response: &R::Response) -> Results<R> {
        R::results(response)
            .map(|(topic_id, result)| ((topic_id, R::outcome(result).0), result))
            .filter(|(key, _)| self.partitions.contains_key(key))
            .map(|(key, result)| (key, result.clone()))
            .collect()
    }
}

fn request<R: ByPartition>(
    group_id: String,
    partitions: impl Iterator<Item = (Key, R::Partition)>,
) -> R {
    let mut topics: BTreeMap<TopicId, Vec<R::Partition>> = BTreeMap::new();
    for ((topic_id, _), data) in partitions {
        topics.entry(topic_id).or_default().push(data);
    }
    R::from_parts(group_id, topics.into_iter().collect())
}

impl Network {
    /// The cluster of `image`. `peers` makes connections to other brokers for one kind of request.
    pub fn new(
        node_id: NodeId,
        image: Arc<ArcSwap<Image>>,
        local: ShareCoordinator,
        create_topic: CreateTopic,
        peers: impl Fn() -> Peers,
    ) -> Self {
        Self {
            node_id,
            image,
            local,
            create_topic,
            initializing: BrokerBatches::new(peers()),
            reading: BrokerBatches::new(peers()),
            writing: std::array::from_fn(|_| BrokerBatches::new(peers())),
            deleting: BrokerBatches::new(peers()),
            summarizing: BrokerBatches::new(peers()),
        }
    }

    /// Sends the request to each partition's coordinator, and retries the partitions with a
    /// retriable error for up to [`RETRY_PERIOD`]. The response has all partitions, in the
    /// request's order.
    ///
    /// `R` is any of the requests about the state of share partitions. The bound `Lanes` only gives
    /// access to the queues in which requests of that kind wait to be sent to other brokers.
    pub(super) async fn ask<R: ByPartition>(&self, request: R) -> R::Response
    where
        Self: Lanes<R>,
    {
        let (group_id, topics) = request.into_parts();
        let group_id: Arc<str> = group_id.into();
        let request_order: Vec<(TopicId, Vec<PartitionId>)> = topics
            .iter()
            .map(|(id, partitions)| (*id, partitions.iter().map(R::partition).collect()))
            .collect();
        let mut remaining: BTreeMap<Key, R::Partition> = BTreeMap::new();
        for (id, partitions) in topics {
            for data in partitions {
                remaining.insert((id, R::partition(&data)), data);
            }
        }

        let mut results: BTreeMap<Key, R::Result> = BTreeMap::new();
        let deadline = Instant::now() + RETRY_PERIOD;
        let mut backoff = BACKOFF;
        loop {
            for (key, result) in self.try_once::<R>(&group_id, &remaining).await {
                let (_, error_code, ..) = R::outcome(&result);
                if !self.is_retriable(key, error_code) {
                    remaining.remove(&key);
                }
                // A retriable error is stored too: it is the answer if no later attempt succeeds.
                results.insert(key, result);
            }
            if remaining.is_empty() || Instant::now() + backoff.delay() >= deadline {
                break;
            }
            tokio::time::sleep(backoff.next_delay()).await;
        }

        // A partition has no result if its coordinator was never known.
        let mut topics = Vec::with_capacity(request_order.len());
        for (id, partitions) in request_order {
            let topic_results =
                partitions.into_iter().map(|partition| match results.get(&(id, partition)) {
                    Some(result) => result.clone(),
                    None => R::refused(partition, ErrorCode::CoordinatorNotAvailable.into()),
                });
            topics.push((id, topic_results.collect()));
        }
        R::response(topics)
    }

    /// Whether an error may be gone at the next try. An unknown partition counts if this broker
    /// knows it, because the coordinator may not have seen a new topic yet.
    fn is_retriable(&self, key: Key, code: i16) -> bool {
        let (topic_id, partition) = key;
        match ErrorCode::from_code(code) {
            Some(
                ErrorCode::CoordinatorNotAvailable
                | ErrorCode::CoordinatorLoadInProgress
                | ErrorCode::NotCoordinator
                | ErrorCode::BrokerNotAvailable
                | ErrorCode::NetworkException
                | ErrorCode::RequestTimedOut,
            ) => true,
            Some(ErrorCode::UnknownTopicOrPartition) => {
                self.image.load().topics.partition_by_id(topic_id, partition).is_some()
            }
            _ => false,
        }
    }

    /// Sends one request to each broker that coordinates some of `partitions`, concurrently. Partitions
    /// without a coordinator are missing in the result.
    async fn try_once<R: ByPartition>(
        &self,
        group_id: &Arc<str>,
        partitions: &BTreeMap<Key, R::Partition>,
    ) -> Results<R>
    where
        Self: Lanes<R>,
    {
        // The coordinators' topic is created at its first use.
        if self.image.load().topics.by_name(SHARE_TOPIC).is_none() {
            (self.create_topic)().await;
        }

        let image = self.image.load_full();
        let mut by_node: BTreeMap<NodeId, Part<R>> = BTreeMap::new();
        for (key, data) in partitions {
            let Some(node) = coordinator(&image, group_id, *key) else { continue };
            let part = by_node.entry(node).or_insert_with(|| Part {
                group_id: group_id.clone(),
                partitions: BTreeMap::new(),
            });
            part.partitions.insert(*key, data.clone());
        }

        let requests = by_node.into_iter().map(|(node, part)| self.ask_node(node, part));
        together(requests).await.into_iter().flatten().collect()
    }

    /// Asks one coordinator: directly if it is on this node, and otherwise in a merged request.
    async fn ask_node<R: ByPartition>(&self, node: NodeId, part: Part<R>) -> Results<R>
    where
        Self: Lanes<R>,
    {
        if node == self.node_id {
            let response = self.local.serve(Part::request(&[&part])).await;
            return part.result(&response);
        }

        let keys: Vec<Key> = part.partitions.keys().copied().collect();
        let lane = self.lane(&part.group_id);
        lane.ask(node, part).await.unwrap_or_else(|code: ErrorCode| {
            keys.into_iter().map(|key| (key, R::refused(key.1, code.into()))).collect()
        })
    }
}

/// The broker that coordinates a share partition, if there is one at present.
fn coordinator(image: &Image, group_id: &Arc<str>, key: Key) -> Option<NodeId> {
    let (topic_id, partition) = key;
    let topic = image.topics.by_name(SHARE_TOPIC)?;
    let share_partition = SharePartition { topic_id, partition, group_id: group_id.clone() };
    let shard = partition_for(&share_partition.to_string(), topic.partitions.len());
    topic.partition(shard).and_then(PartitionRegistration::leader)
}
