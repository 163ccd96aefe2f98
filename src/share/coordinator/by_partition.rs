//! The common shape of the five requests to share coordinators: a group, topics, and partitions with a result each.
//!
//! Each partition has a coordinator of its own. So requests are taken apart on the way, and responses are put together.

use super::request::{Operation, Refusal, ShareReply};
use vltava_protocol::error::ErrorCode;
use vltava_protocol::types::{PartitionId, TopicId};
use vltava_protocol::wire::message::Request;
use vltava_protocol::wire::messages::{
    delete_share_group_state, initialize_share_group_state, read_share_group_state,
    read_share_group_state_summary, write_share_group_state,
};

/// Values of partitions, by topic.
pub type Topics<T> = Vec<(TopicId, Vec<T>)>;

/// A request about the state of share partitions.
pub trait ByPartition: Request + Send + Sync + 'static {
    /// The request's data for one partition.
    type Partition: Clone + Send + Sync + 'static;
    type Result: Clone + Send + Sync + 'static;

    /// The group and the partitions.
    fn into_parts(self) -> (String, Topics<Self::Partition>);

    /// The request for some partitions of a group.
    fn from_parts(group_id: String, topics: Topics<Self::Partition>) -> Self;

    fn results(response: &Self::Response) -> impl Iterator<Item = (TopicId, &Self::Result)>;

    /// The response with these results.
    fn response(results: Topics<Self::Result>) -> Self::Response;

    /// The number of a partition.
    fn partition(data: &Self::Partition) -> PartitionId;

    /// The number of the partition that a result is about, and its error code.
    fn outcome(result: &Self::Result) -> (PartitionId, i16);

    /// The request to the partition's shard.
    fn operation(data: Self::Partition) -> Operation;

    /// The result in the shard's reply.
    ///
    /// # Errors
    /// Why the shard has refused the request.
    fn result(reply: ShareReply) -> Result<Self::Result, Refusal>;

    /// The result of a partition for which the request failed.
    fn refused(partition: PartitionId, why: Refusal) -> Self::Result;
}

/// The response to a request that fails for all of its partitions.
pub fn refuse<R: ByPartition>(request: R, code: ErrorCode) -> R::Response {
    let (_, topics) = request.into_parts();
    let results = topics.into_iter().map(|(id, partitions)| {
        let refusals = partitions.iter().map(|data| R::refused(R::partition(data), code.into()));
        (id, refusals.collect())
    });
    R::response(results.collect())
}

/// Implements [`ByPartition`] for a request, given its [`Operation`] and the names of its types.
macro_rules! by_partition {
    ($variant:ident, $module:ident: $request:ident { $topic:ident } => $response:ident { $topic_result:ident }) => {
        impl ByPartition for $module::$request {
            type Partition = $module::PartitionData;
            type Result = $module::PartitionResult;

            fn into_parts(self) -> (String, Topics<Self::Partition>) {
                let topics =
                    self.topics.into_iter().map(|topic| (topic.topic_id, topic.partitions));
                (self.group_id, topics.collect())
            }

            fn from_parts(group_id: String, topics: Topics<Self::Partition>) -> Self {
                let topic = |(topic_id, partitions)| $module::$topic {
                    topic_id,
                    partitions,
                    ..Default::default()
                };
                let topics = topics.into_iter().map(topic).collect();
                Self { group_id, topics, ..Self::default() }
            }

            fn results(
                response: &Self::Response,
            ) -> impl Iterator<Item = (TopicId, &Self::Result)> {
                let topics = response.results.iter();
                topics.flat_map(|topic| {
                    topic.partitions.iter().map(|result| (topic.topic_id, result))
                })
            }

            fn response(results: Topics<Self::Result>) -> Self::Response {
                let topic = |(topic_id, partitions)| $module::$topic_result {
                    topic_id,
                    partitions,
                    ..Default::default()
                };
                let results = results.into_iter().map(topic).collect();
                $module::$response { results, ..Default::default() }
            }

            fn partition(data: &Self::Partition) -> PartitionId {
                data.partition
            }

            fn outcome(result: &Self::Result) -> (PartitionId, i16) {
                (result.partition, result.error_code)
            }

            fn operation(data: Self::Partition) -> Operation {
                Operation::$variant(data)
            }

            fn result(reply: ShareReply) -> Result<Self::Result, Refusal> {
                match reply {
                    ShareReply::$variant(result) => Ok(result),
                    ShareReply::Refused(why) => Err(why),
                    _ => Err(ErrorCode::UnknownServerError.into()),
                }
            }

            fn refused(partition: PartitionId, why: Refusal) -> Self::Result {
                $module::PartitionResult {
                    partition,
                    error_code: why.code.code(),
                    error_message: Some(why.reason.into()),
                    ..Default::default()
                }
            }
        }
    };
}

by_partition!(Initialize, initialize_share_group_state:
    InitializeShareGroupStateRequest { InitializeStateData }
    => InitializeShareGroupStateResponse { InitializeStateResult });
by_partition!(Read, read_share_group_state:
    ReadShareGroupStateRequest { ReadStateData } => ReadShareGroupStateResponse { ReadStateResult });
by_partition!(Write, write_share_group_state:
    WriteShareGroupStateRequest { WriteStateData } => WriteShareGroupStateResponse { WriteStateResult });
by_partition!(Delete, delete_share_group_state:
    DeleteShareGroupStateRequest { DeleteStateData } => DeleteShareGroupStateResponse { DeleteStateResult });
by_partition!(Summary, read_share_group_state_summary:
    ReadShareGroupStateSummaryRequest { ReadStateSummaryData }
    => ReadShareGroupStateSummaryResponse { ReadStateSummaryResult });
