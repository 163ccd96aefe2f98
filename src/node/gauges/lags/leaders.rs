//! Asks other brokers where their partitions end, and when records were written.
//!
//! It needs only requests that Kafka's brokers answer too, over the inter-broker listener and with its login. Each
//! leader has at most one query under way, in a task that outlives the scrape: a slow login is not restarted at every
//! scrape, and only one scrape waits for a request that hangs.

use std::cmp::Reverse;
use std::collections::{BTreeMap, HashMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::{Instant, timeout_at};

use super::memory::{Finding, Next, Record};
use vltava_client::consumer::Aborts;
use vltava_client::fetch;
use vltava_client::offsets::{self, EARLIEST, LATEST};
use vltava_client::partition::Target;
use vltava_protocol::clock::Clock;
use vltava_protocol::error::ErrorCode;
use vltava_protocol::types::{LeaderEpoch, Millis, NodeId, Offset, PartitionId, TopicIdPartition};
use vltava_protocol::unread::{POSITIONS_MAX, Position};
use vltava_protocol::wire::messages::fetch::{FetchRequest, PartitionData};
use vltava_protocol::wire::messages::offset_for_leader_epoch::{
    OffsetForLeaderEpochRequest, OffsetForLeaderPartition, OffsetForLeaderTopic,
};
use vltava_protocol::wire::records::BatchHeader;
use vltava_replicas::coordinator_runtime::peers::Peers;
use vltava_requests::api::unread::UnreadAsker;
use vltava_runtime::task;

/// How long scrapes wait for a leader's answer.
const WAIT_MAX: Duration = Duration::from_secs(1);
/// The limits for the fetches of one lag query to a leader: their time, their number and their bytes.
const FETCHING_MAX: Duration = Duration::from_millis(500);
const FETCHES_MAX: usize = 1_000;
const FETCHED_BYTES_MAX: usize = 8 << 20;
/// How long a leader's word on a record counts, before it is asked whether the record still exists.
const TOLD_VALID_MS: Millis = 15_000;
/// The same for a record that was fetched, which costs much more.
const FETCHED_VALID_MS: Millis = 5 * 60_000;
/// The isolation level with which a fetch names the aborted transactions.
const READ_COMMITTED: i8 = 1;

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

/// The search for the first record that a group has yet to read in one partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Search {
    /// The group's position.
    record: Record,
    /// The offset that the search has reached.
    from: Offset,
    /// The end of the partition.
    end: Offset,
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
    unread: UnreadAsker,
    clock: Clock,
    /// The leaders' responses. Emptied before each new query, so at most two queries per leader have results here.
    findings: Mutex<Vec<Finding>>,
}

impl Leaders {
    pub(super) fn new(peers: Peers, clock: Clock) -> Self {
        let asker =
            Asker { peers, unread: UnreadAsker::default(), clock, findings: Mutex::default() };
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
                        let search = Search { record: (id, *offset), from: *offset, end };
                        unread.push((*due, Reverse(end - offset), search));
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
        let searches = Vec::from_iter(unread.into_iter().map(|(.., search)| search));
        let unanswered = self.ask_unread(leader, question, &searches).await;
        self.search_by_fetching(leader, question, unanswered).await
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

    /// Asks the leader itself what is unread. Returns the searches that it has not answered, because
    /// it runs Kafka or has not opened the log.
    async fn ask_unread(
        &self,
        leader: NodeId,
        question: &Question,
        searches: &[Search],
    ) -> VecDeque<Search> {
        let position = |search: &Search| {
            let (id, offset) = search.record;
            Position { topic: question[&id].topic.to_string(), partition: id.partition, offset }
        };

        let until = Instant::now() + FETCHING_MAX;
        let mut unanswered = VecDeque::new();
        for chunk in searches.chunks(POSITIONS_MAX).take_while(|_| Instant::now() < until) {
            let positions = Vec::from_iter(chunk.iter().map(position));
            let answers = self.unread.ask(&self.peers, leader, &positions).await;
            let mut answers = answers.into_iter().flatten();
            for search in chunk {
                if let Some(unread) = answers.next().flatten() {
                    let next = Next::from_unread(unread, self.clock.now(), TOLD_VALID_MS);
                    self.note_next(search, next);
                } else {
                    unanswered.push_back(*search);
                }
            }
        }
        unanswered
    }

    /// Finds the unread records by fetching one batch after the other: no request of Kafka returns
    /// the timestamp of an offset. The searches take turns.
    async fn search_by_fetching(
        &self,
        leader: NodeId,
        question: &Question,
        mut searches: VecDeque<Search>,
    ) -> Result<(), ErrorCode> {
        let until = Instant::now() + FETCHING_MAX;
        let mut bytes = 0;
        for _ in 0..FETCHES_MAX {
            let Some(search) = searches.pop_front() else { break };
            let (id, _) = search.record;
            let target = question[&id].target(id);
            let fetched = self.fetch_batch(leader, target, search.from).await?;

            let is_deleted = fetched.error_code == ErrorCode::OffsetOutOfRange.code();
            let step = if is_deleted {
                self.ask_start(leader, target).await?.map_or(Step::Unknown, Step::SkipTo)
            } else {
                Step::after(&fetched)
            };
            match step {
                Step::SkipTo(from) if from >= search.end => {
                    self.note_next(&search, Some(Next::Nothing { end: search.end }));
                }
                Step::SkipTo(from) if from > search.from => {
                    searches.push_back(Search { from, ..search });
                }
                Step::Found(timestamp) => {
                    let next = Next::Record { timestamp, valid_ms: FETCHED_VALID_MS };
                    self.note_next(&search, Some(next));
                }
                Step::SkipTo(_) | Step::Unknown => self.note_next(&search, None),
            }

            bytes += fetched.records.map_or(0, |records| records.len());
            // Stops at an authorization error, because each refusal is a line in the leader's log.
            let is_denied = fetched.error_code == ErrorCode::TopicAuthorizationFailed.code();
            if is_denied || bytes >= FETCHED_BYTES_MAX || Instant::now() >= until {
                break;
            }
        }
        Ok(())
    }

    /// Fetches the batch at `offset`, with the aborted transactions that may concern it.
    async fn fetch_batch(
        &self,
        leader: NodeId,
        target: Target<'_>,
        offset: Offset,
    ) -> Result<PartitionData, ErrorCode> {
        // A limit of one byte fetches exactly one batch: the first is sent whatever its size.
        let request = FetchRequest {
            max_bytes: 1,
            isolation_level: READ_COMMITTED,
            ..fetch::request([target.read_from(offset, 1)])
        };
        let response = self.peers.ask(leader, &request).await?;
        let mut partitions = response.responses.into_iter().flat_map(|topic| topic.partitions);
        Ok(partitions.next().unwrap_or_default())
    }

    /// Asks for the log start offset of a partition. Returns `None` if the leader refuses.
    async fn ask_start(
        &self,
        leader: NodeId,
        target: Target<'_>,
    ) -> Result<Option<Offset>, ErrorCode> {
        let response = self.peers.ask(leader, &offsets::request([(target, EARLIEST)])).await?;
        Ok(offsets::listed(response).next().and_then(|(_, start)| start.ok()))
    }

    fn note_next(&self, search: &Search, next: Option<Next>) {
        let at = self.clock.monotonic();
        self.findings.lock().push(Finding::Next { record: search.record, next, at });
    }

    fn note_end(&self, id: TopicIdPartition, end: Offset) {
        self.findings.lock().push(Finding::End { of: id, end, at: self.clock.monotonic() });
    }
}

/// What one fetch has shown to a [`Search`].
#[derive(Debug, PartialEq, Eq)]
enum Step {
    /// A record with this timestamp waits.
    Found(Millis),
    /// A consumer gets nothing before this offset.
    SkipTo(Offset),
    /// The leader has sent no batch, or one without a timestamp.
    Unknown,
}

impl Step {
    /// Judges the first batch in `fetched`.
    fn after(fetched: &PartitionData) -> Self {
        let bytes = fetched.records.as_deref().unwrap_or_default();
        let Ok(Some(header)) = BatchHeader::parse(bytes) else { return Self::Unknown };

        let is_aborted = Aborts::new(fetched.aborted_transactions.as_deref()).covers(&header);
        if header.is_control() || header.records_count == 0 || is_aborted {
            Self::SkipTo(header.next_offset())
        } else if header.max_timestamp >= 0 {
            Self::Found(header.max_timestamp)
        } else {
            Self::Unknown
        }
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
