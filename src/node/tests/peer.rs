//! Client operations for tests, sent directly to a node or through a connection.

use std::time::Duration;

use super::harness::Node;
use super::requests::*;
use vltava_client::Connection;
use vltava_protocol::error::ErrorCode;
use vltava_protocol::types::{Offset, PartitionId};
use vltava_protocol::wire::message::Request;
use vltava_protocol::wire::messages::alter_replica_log_dirs::{
    AlterReplicaLogDir, AlterReplicaLogDirTopic, AlterReplicaLogDirsRequest,
};
use vltava_protocol::wire::messages::find_coordinator::FindCoordinatorRequest;
use vltava_testing::eventually;

pub(super) fn code_of(code: i16) -> ErrorCode {
    ErrorCode::from_code(code).expect("an error that Kafka has")
}

/// Retries, as a client does, until the attempt has no error. Panics at an error that is not retriable.
pub(super) async fn retry<T>(attempt: impl AsyncFn() -> (ErrorCode, T)) -> T {
    eventually(async || {
        let (code, value) = attempt().await;
        assert!(code == ErrorCode::None || code.is_retriable(), "{code:?} is not retriable");
        if code != ErrorCode::None {
            // A shard that kept failing is started again only after a minute.
            tokio::time::sleep(Duration::from_millis(4)).await;
        }
        (code == ErrorCode::None).then_some(value)
    })
    .await
}

/// The target of a test's requests: a node, or a connection to one.
pub(super) trait Peer {
    /// Sends a request that must get a response.
    async fn answer<R: Request>(&self, request: &R, version: i16) -> R::Response;

    async fn create_topic(&self, topic: &str, partitions: i32) {
        let answer = self.answer(&create(topic, partitions, &[]), CREATE).await;
        assert_eq!(answer.topics[0].error_code, 0, "{answer:?}");
    }

    /// Sends one record, once. Returns the error and the offset.
    async fn try_append(&self, topic: &str, partition: i32, value: &str) -> (ErrorCode, Offset) {
        let request = produce(topic, partition, batch(&[value.to_owned()], None));
        let answer = self.answer(&request, PRODUCE).await;
        (code_of(produced(&answer).error_code), produced(&answer).base_offset)
    }

    /// Sends one record until it is acknowledged. Returns its offset.
    async fn append_value(&self, topic: &str, partition: PartitionId, value: &str) -> Offset {
        retry(async || self.try_append(topic, partition, value).await).await
    }

    /// Finds the coordinator of a group (0) or a transaction (1), which creates its topic.
    async fn find_coordinator(&self, key: &str, key_type: i8) {
        let find = FindCoordinatorRequest { key: key.to_owned(), key_type, ..Default::default() };
        let found = self.answer(&find, 3).await;
        assert_eq!(found.error_code, 0, "{found:?}");
    }

    /// Commits an offset of the group `group` in the topic `topic`, once.
    async fn try_commit(&self, offset: Offset) -> ErrorCode {
        let answer = self.answer(&commit("group", "topic", offset), COMMIT).await;
        code_of(answer.topics[0].partitions[0].error_code)
    }

    /// Like `try_commit`, until it is acknowledged.
    async fn commit_offset(&self, offset: Offset) {
        retry(async || (self.try_commit(offset).await, ())).await;
    }

    /// The offset that `try_commit` sets, once the group's shard answers.
    async fn committed_offset(&self) -> Offset {
        eventually(async || {
            let group = self.answer(&committed("group", "topic"), COMMITTED).await.groups.remove(0);
            (group.error_code == 0).then(|| group.topics[0].partitions[0].committed_offset)
        })
        .await
    }

    /// Asks to move the first partition of a topic to a log directory. Returns the error.
    async fn move_replica(&self, topic: &str, path: &str) -> i16 {
        let name = topic.to_owned();
        let path = path.to_owned();
        let topic = AlterReplicaLogDirTopic { name, partitions: vec![0], ..Default::default() };
        let dirs = vec![AlterReplicaLogDir { path, topics: vec![topic], ..Default::default() }];
        let answer =
            self.answer(&AlterReplicaLogDirsRequest { dirs, ..Default::default() }, 2).await;
        answer.results[0].partitions[0].error_code
    }
}

impl Peer for Node {
    async fn answer<R: Request>(&self, request: &R, version: i16) -> R::Response {
        self.ask(request, version).await.expect("the node keeps the connection open")
    }
}

impl Peer for Connection {
    async fn answer<R: Request>(&self, request: &R, version: i16) -> R::Response {
        self.send(request, version).await.expect("the node answers")
    }
}
