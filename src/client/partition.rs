//! Types for requests about a partition: `Target` names the partition, `Broker` is the receiver.

use std::sync::Arc;

use crate::consumer::is_transient;
use crate::{ClientError, Cluster, Connection};
use vltava_protocol::error::{ApiError, ErrorCode};
use vltava_protocol::types::{LeaderEpoch, NONE, NodeId, PartitionId, TopicId, TopicPartition};
use vltava_protocol::wire::message::Request;

/// The last version of Produce and of Fetch that names topics. Later versions need their ids.
pub const NAMED_VERSION_MAX: i16 = 12;

/// A partition as a request names it.
#[derive(Clone, Copy, Debug)]
pub struct Target<'a> {
    pub(crate) topic: &'a str,
    pub(crate) topic_id: TopicId,
    pub(crate) partition: PartitionId,
    pub(crate) leader_epoch: LeaderEpoch,
}

impl<'a> Target<'a> {
    /// A partition by its name alone.
    pub const fn new(topic: &'a str, partition: PartitionId) -> Self {
        Self { topic, topic_id: TopicId::ZERO, partition, leader_epoch: NONE }
    }

    /// Adds the topic's id, so that a re-created topic is not mistaken for it.
    pub const fn with_id(self, topic_id: TopicId) -> Self {
        Self { topic_id, ..self }
    }

    /// Adds the leader epoch, so that a former leader rejects a read. Produce has no such field.
    pub const fn in_epoch(self, leader_epoch: LeaderEpoch) -> Self {
        Self { leader_epoch, ..self }
    }
}

impl<'a> From<&'a TopicPartition> for Target<'a> {
    fn from(partition: &'a TopicPartition) -> Self {
        Self::new(&partition.topic, partition.partition)
    }
}

/// Sends requests to one broker: a connection, or a node's own client for another node.
pub trait Broker {
    /// Sends a request once, in the latest version up to `version_max` that both sides support.
    fn ask_up_to<R: Request>(
        &self,
        request: &R,
        version_max: i16,
    ) -> impl Future<Output = Result<R::Response, ClientError>>;
}

impl Broker for Connection {
    async fn ask_up_to<R: Request>(
        &self,
        request: &R,
        version_max: i16,
    ) -> Result<R::Response, ClientError> {
        self.send(request, self.version_up_to::<R>(version_max)?).await
    }
}

impl Cluster {
    /// A partition with its topic's id, if the latest metadata has one.
    pub fn target<'a>(&self, partition: &'a TopicPartition) -> Target<'a> {
        Target::from(partition).with_id(self.topic_id(&partition.topic).unwrap_or_default())
    }

    /// The leader of a partition. Asks for metadata if none is known.
    pub async fn find_leader(&mut self, partition: &TopicPartition) -> Result<NodeId, ClientError> {
        if self.leader(&partition.topic, partition.partition).is_none() {
            self.metadata(Some(std::slice::from_ref(&partition.topic)), false).await?;
        }
        self.leader(&partition.topic, partition.partition).ok_or_else(no_leader)
    }

    /// Runs `attempt` with a connection to the partition's leader. After a transient error it looks
    /// the leader up again, until the deadline. A timeout is transient too, because a leader that
    /// hangs is replaced in the end. So it must be harmless to repeat the attempt.
    pub async fn at_leader<T>(
        &mut self,
        partition: &TopicPartition,
        mut attempt: impl AsyncFnMut(&Self, &Connection) -> Result<T, ClientError>,
    ) -> Result<T, ClientError> {
        let mut attempt_once = async |cluster: &mut Self| {
            let leader = cluster.find_leader(partition).await?;
            let connection = cluster.node(leader).await?;
            attempt(cluster, &connection).await
        };
        self.retry_if(is_transient, async |cluster| {
            attempt_once(cluster).await.inspect_err(|_| cluster.forget_leader(partition))
        })
        .await
    }

    /// A connection to the leader of a partition in the latest metadata.
    pub async fn connect_to_leader(
        &mut self,
        topic: &str,
        partition: PartitionId,
    ) -> Result<Arc<Connection>, ClientError> {
        self.node(self.leader(topic, partition).ok_or_else(no_leader)?).await
    }
}

/// The last version of Produce or Fetch for topics with these ids.
pub(crate) fn version_max(mut ids: impl Iterator<Item = TopicId>) -> i16 {
    if ids.any(|id| id.is_zero()) { NAMED_VERSION_MAX } else { i16::MAX }
}

/// The error for a partition without a leader.
pub fn no_leader() -> ClientError {
    ClientError::Api(ErrorCode::LeaderNotAvailable.into())
}

/// The error for a response without the requested partition. It is not retriable.
pub fn missing() -> ClientError {
    ClientError::Api(ApiError::new(
        ErrorCode::UnknownServerError,
        "the response lacks the partition",
    ))
}
