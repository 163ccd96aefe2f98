//! Asks other brokers where their partitions end, and when records were written.
//!
//! It sends only requests that Kafka's brokers answer too, over the inter-broker listener and with its login. Each
//! leader has at most one query under way, in a task that outlives the scrape: a slow login is not restarted at every
//! scrape, and only one scrape waits for a request that hangs.

use std::cmp::Reverse;
use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::{Instant, timeout_at};

use super::memory::{Finding, Record};
use super::timestamp_of;
use vltava_client::fetch;
use vltava_client::offsets::{self, LATEST};
use vltava_client::partition::Target;
use vltava_protocol::clock::Clock;
use vltava_protocol::error::ErrorCode;
use vltava_protocol::types::{LeaderEpoch, Millis, NodeId, Offset, PartitionId, TopicIdPartition};
use vltava_protocol::wire::messages::fetch::FetchRequest;
use vltava_protocol::wire::messages::offset_for_leader_epoch::{
    OffsetForLeaderEpochRequest, OffsetForLeaderPartition, OffsetForLeaderTopic,
};
use vltava_replicas::coordinator_runtime::peers::Peers;
use vltava_runtime::task;

/// How long scrapes wait for a leader's answer.
const WAIT_MAX: Duration = Duration::from_secs(1);
/// The limits for the fetches of one lag query to a leader: their time, their number and their bytes.
const FETCHING_MAX: Duration = Duration::from_millis(500);
const FETCHES_MAX: usize = 1_000;
const FETCHED_BYTES_MAX: usize = 8 << 20;

/// A query to one leader: the partitions whose end offsets are wanted.
pub(super) type Question = BTreeMap<TopicIdPartition, Wanted>;

/// One partition of a query to a leader.
#[derive(Debug)]
pub(super) struct Wanted {
    pub(super) topic: Arc<str>,
    pub(super) leader_epoch: LeaderEpoch,
    /// The offsets of the records whose timestamps are wanted, each with the time since which it has been wanted.
    pub(super) records: BTreeMap<Offset, Millis>,
}

impl Wanted {
    fn target(&self, id: TopicIdPartition) -> Target<'_> {
        Target::new(&self.topic, id.partition).with_id(id.topic_id).in_epoch(self.leader_epoch)
    }
}

/// A lag query in flight to a leader. Its task closes the `ended` channel when it ends.
#[derive(Clone)]
struct Sent {
    ended: watch::Receiver<()>,
    wait_until: Instant,
}

/// Queries other brokers, as partition leaders, for end offsets and timestamps.
pub(super) struct Leaders {
    asker: Arc<Asker>,
    sent: Mutex<HashMap<NodeId, Sent>>,
}

/// The state shared by the tasks that query leaders.
struct Asker {
    peers: Peers,
    clock: Clock,
    /// The leaders' responses. Emptied before each new query, so at most two queries per leader have results here.
    findings: Mutex<Vec<Finding>>,
}

impl Leaders {
    pub(super) fn new(peers: Peers, clock: Clock) -> Self {
        let asker = Asker { peers, clock, findings: Mutex::default() };
        Self { asker: Arc::new(asker), sent: Mutex::default() }
    }

    /// Asks all leaders at once, and waits a short time for their answers.
    pub(super) async fn ask(&self, questions: BTreeMap<NodeId, Question>) {
        for Sent { mut ended, wait_until } in self.send(questions) {
            // A leader's response that misses the timeout is used by the next scrape.
            let _ = timeout_at(wait_until, ended.changed()).await;
        }
    }

    /// Takes the end offsets and timestamps that leaders have returned since the last call.
    pub(super) fn take_findings(&self) -> Vec<Finding> {
        std::mem::take(&mut *self.asker.findings.lock())
    }

    /// Starts a query to each leader that has none under way. Returns the query in flight for each
    /// leader of `questions`.
    fn send(&self, questions: BTreeMap<NodeId, Question>) -> Vec<Sent> {
        let mut sent = self.sent.lock();
        sent.retain(|_, query| query.ended.has_changed().is_ok());

        let mut in_flight = Vec::with_capacity(questions.len());
        for (leader, question) in questions {
            let query = sent.entry(leader).or_insert_with(|| self.start(leader, question));
            in_flight.push(query.clone());
        }
        in_flight
    }

    /// Spawns the task that asks `leader`.
    fn start(&self, leader: NodeId, question: Question) -> Sent {
        let (alive, ended) = watch::channel(());
        let asker = self.asker.clone();
        task::spawn(async move {
            let _alive = alive;
            if let Err(code) = asker.ask(leader, &question).await {
                tracing::debug!(
                    leader,
                    ?code,
                    "cannot get offsets from a leader for the lag of groups"
                );
            }
        });
        Sent { ended, wait_until: Instant::now() + WAIT_MAX }
    }
}

/// The partitions of a query, by topic name.
type ByTopic<'a> = BTreeMap<&'a str, BTreeMap<PartitionId, (TopicIdPartition, &'a Wanted)>>;

impl Asker {
    /// Asks `leader` with ListOffsets for the end offsets of the partitions in `question`. Then
    /// asks for the timestamps of the records that `question` names in them, as far as these lie
    /// before the end. The answers go to `findings`.
    async fn ask(&self, leader: NodeId, question: &Question) -> Result<(), ErrorCode> {
        // The response names topics, and not their ids, so index the question by topic name.
        let mut topics = ByTopic::new();
        for (id, wanted) in question {
            topics.entry(&wanted.topic).or_default().insert(id.partition, (*id, wanted));
        }

        let request =
            offsets::request(question.iter().map(|(id, wanted)| (wanted.target(*id), LATEST)));
        let mut denied = ByTopic::new();
        // The records whose timestamps are wanted. Each comes after two sort keys: since when it
        // has been wanted (`due`), and its lag.
        let mut unread = Vec::new();
        for (target, end) in offsets::listed(self.peers.ask(leader, &request).await?) {
            let Some((id, wanted)) = find(&topics, &target.topic, target.partition) else {
                continue;
            };
            match end.map_err(ErrorCode::from) {
                Err(ErrorCode::TopicAuthorizationFailed) => {
                    denied.entry(&wanted.topic).or_default().insert(id.partition, (id, wanted));
                }
                Ok(end @ 0..) => {
                    self.note_end(id, end);
                    for (offset, due) in wanted.records.range(..end) {
                        unread.push((*due, Reverse(end - offset), (id, *offset)));
                    }
                }
                // After any other error, the partition's end is not updated.
                _ => {}
            }
        }

        // This node lacks the permission to describe these topics. OffsetForLeaderEpoch, as
        // followers send it, does not need that permission, and gives the end of the log too.
        if !denied.is_empty() {
            self.ask_as_follower(leader, &denied).await?;
        }

        // Only a limited number of timestamps is fetched. So those that have been wanted longest
        // come first, and among them those with the greatest lag.
        unread.sort_unstable();
        self.ask_timestamps(leader, question, unread.into_iter().map(|(.., record)| record)).await
    }

    /// Reads end offsets with OffsetForLeaderEpoch, as followers do, which needs no permission to describe the topic.
    /// The result is the log end offset, which includes records that are not committed yet.
    async fn ask_as_follower(&self, leader: NodeId, topics: &ByTopic<'_>) -> Result<(), ErrorCode> {
        let response = self.peers.ask(leader, &epoch_ends(topics)).await?;
        for topic in &response.topics {
            for partition in &topic.partitions {
                if let Some((id, _)) = find(topics, &topic.topic, partition.partition)
                    && partition.error_code == 0
                    && partition.end_offset >= 0
                {
                    self.note_end(id, partition.end_offset);
                }
            }
        }
        Ok(())
    }

    /// Reads the timestamps of records by fetching their batches: no request returns the timestamp of an offset.
    async fn ask_timestamps(
        &self,
        leader: NodeId,
        question: &Question,
        records: impl Iterator<Item = Record>,
    ) -> Result<(), ErrorCode> {
        let until = Instant::now() + FETCHING_MAX;
        let mut bytes = 0;
        for record in records.take(FETCHES_MAX) {
            let (id, offset) = record;
            // A limit of one byte fetches exactly one batch: the first is sent whatever its size.
            let wanted = question[&id].target(id).read_from(offset, 1);
            let request = FetchRequest { max_bytes: 1, ..fetch::request([wanted]) };
            let response = self.peers.ask(leader, &request).await?;

            let partition = response.responses.iter().flat_map(|topic| &topic.partitions).next();
            let batch =
                partition.and_then(|partition| partition.records.as_deref()).unwrap_or_default();
            let timestamp = timestamp_of(batch);
            let at = self.clock.monotonic();
            self.findings.lock().push(Finding::Written { record, timestamp, at });

            bytes += batch.len();
            // Stops at an authorization error, because each refusal is a line in the leader's log.
            let refusal = ErrorCode::TopicAuthorizationFailed.code();
            let is_denied = partition.is_some_and(|partition| partition.error_code == refusal);
            if is_denied || bytes >= FETCHED_BYTES_MAX || Instant::now() >= until {
                break;
            }
        }
        Ok(())
    }

    fn note_end(&self, id: TopicIdPartition, end: Offset) {
        self.findings.lock().push(Finding::End { of: id, end, at: self.clock.monotonic() });
    }
}

fn find<'a>(
    topics: &ByTopic<'a>,
    topic: &str,
    partition: PartitionId,
) -> Option<(TopicIdPartition, &'a Wanted)> {
    topics.get(topic)?.get(&partition).copied()
}

/// Builds the request for the end offset of each partition's current leader epoch.
fn epoch_ends(topics: &ByTopic<'_>) -> OffsetForLeaderEpochRequest {
    let partition = |(id, wanted): &(TopicIdPartition, &Wanted)| OffsetForLeaderPartition {
        partition: id.partition,
        current_leader_epoch: wanted.leader_epoch,
        leader_epoch: wanted.leader_epoch,
        ..Default::default()
    };
    let topics = topics.iter().map(|(name, partitions)| OffsetForLeaderTopic {
        topic: (*name).to_owned(),
        partitions: partitions.values().map(partition).collect(),
        ..Default::default()
    });
    OffsetForLeaderEpochRequest { topics: topics.collect(), ..Default::default() }
}

#[cfg(test)]
mod tests {
    use super::*;
    use vltava_client::testing;
    use vltava_protocol::types::Uuid;
    use vltava_protocol::wire::api_key::ApiKey;

    #[test]
    fn only_one_scrape_waits_for_a_leader_that_hangs() {
        actix_rt::System::new().block_on(async {
            let address = testing::serve(&[(ApiKey::ListOffsets, 7)], |_| None).await;
            let leaders = Leaders::new(Peers::with_second(&address), Clock::System);
            let questions = || {
                let id = TopicIdPartition { topic_id: Uuid::ZERO, partition: 0 };
                let wanted =
                    Wanted { topic: "t".into(), leader_epoch: 0, records: BTreeMap::new() };
                BTreeMap::from([(2, Question::from([(id, wanted)]))])
            };
            leaders.ask(questions()).await;
            let sent = leaders.send(questions());
            assert!(sent[0].ended.has_changed().is_ok(), "the request is still under way");
            assert!(sent[0].wait_until <= Instant::now(), "a second request was sent");
        });
    }
}
