//! Reads the committed records of a topic from its leaders, up to the ends that its partitions had
//! when the writer's turn began.
//!
//! The writer copies a topic into an Iceberg table, in periodic *turns*. The table's *mark* has a
//! position for each partition: the offset up to which the table has its records.
//!
//! A partition that fails is left out until the next turn, and the others go on.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::ControlFlow;

use crate::mark::{Mark, Position};
use vltava_client::consumer::{Chunk, gap};
use vltava_client::offsets::{self, EARLIEST, LATEST};
use vltava_client::partition::{Broker, Target, missing};
use vltava_client::{ClientError, fetch, internal_topic};
use vltava_metadata::topics::TopicImage;
use vltava_metadata::{Image, support};
use vltava_protocol::error::ErrorCode;
use vltava_protocol::random::entropy;
use vltava_protocol::types::{
    LeaderEpoch, Millis, NONE, NodeId, Offset, PartitionId, TopicPartition,
};
use vltava_protocol::wire::messages::fetch::{FetchPartition, FetchRequest, PartitionData};
use vltava_protocol::wire::messages::list_offsets::ListOffsetsRequest;
use vltava_protocol::wire::records::split;
use vltava_replicas::coordinator_runtime::peers::{Peer, Peers};
use vltava_runtime::together::together;

const READ_COMMITTED: i8 = 1;
/// Other clients wait while the leader copies a response, and larger ones do not make a writer faster.
const FETCH_BYTES: i32 = 512 << 10;
const FETCH_PARTITIONS_MAX: usize = 64;
/// How long a leader may take to get records from its disk or its store. Other tables share the connection.
const WAIT_MS: i32 = 200;
/// After so many responses in a row without any record, their partitions wait for the next turn.
const EMPTY_FETCHES_MAX: usize = 25;

/// A partition with its leader and leader epoch.
#[derive(Clone, Copy)]
struct LedPartition {
    number: PartitionId,
    leader: NodeId,
    epoch: LeaderEpoch,
}

/// Reads one topic for one turn of its writer.
pub(crate) struct Reader<'a> {
    peers: &'a Peers,
    topic: &'a TopicImage,
    /// The last stable offset of each partition whose leader has answered.
    pub(crate) ends: BTreeMap<PartitionId, Offset>,
    /// The partitions that may have more records, the next one first.
    queue: VecDeque<LedPartition>,
    /// The number of fetches in a row that have neither brought records nor finished a partition.
    empty_fetches: usize,
    /// Whether compaction had removed any of the offsets that were read.
    pub(crate) has_gaps: bool,
    /// Whether the table has begun a partition whose first records were deleted already.
    pub(crate) has_late_start: bool,
    /// The first reason why a partition is left out.
    pub(crate) failure: Option<String>,
}

impl<'a> Reader<'a> {
    /// Starts a turn: asks the leaders for the last stable offset of each partition, and queues the
    /// partitions for which they answer. The others are left out.
    pub(crate) async fn begin(peers: &'a Peers, image: &Image, topic: &'a TopicImage) -> Self {
        let mut reader = Self {
            peers,
            topic,
            ends: BTreeMap::new(),
            queue: VecDeque::new(),
            empty_fetches: 0,
            has_gaps: false,
            has_late_start: false,
            failure: None,
        };

        let mut by_leader: BTreeMap<NodeId, Vec<LedPartition>> = BTreeMap::new();
        for (number, partition) in topic.partitions.iter() {
            let led =
                LedPartition { number, leader: partition.leader, epoch: partition.leader_epoch };
            match led.leader {
                NONE => reader.fail(led, "it has no leader"),
                // A leader of an older release would not mask (hide) the fields of records that
                // must not appear in a table.
                id if !support::TABLES.is_on_broker(image, id) => {
                    reader.fail(led, format!("broker {id} runs {}", support::TABLES.lacked_by));
                }
                id => by_leader.entry(id).or_default().push(led),
            }
        }

        // Send one ListOffsets request to each leader, all at once, in the latest version that it
        // supports.
        let requests = by_leader.iter().map(async |(leader, partitions)| {
            let request =
                offsets::request(partitions.iter().map(|led| (reader.target(*led), LATEST)));
            let request = ListOffsetsRequest { isolation_level: READ_COMMITTED, ..request };
            let listed = offsets::listed(Peer(peers, *leader).ask_up_to(&request, i16::MAX).await?);
            let ends = BTreeMap::from_iter(listed.map(|(place, end)| (place.partition, end)));
            Ok::<_, ClientError>(ends)
        });
        for (partitions, answer) in by_leader.values().zip(together(requests).await) {
            for &led in partitions {
                match answer.as_ref().map(|ends| ends.get(&led.number)) {
                    // The leader has answered for this partition, without an error, with a real
                    // offset.
                    Ok(Some(Ok(end @ 0..))) => {
                        reader.ends.insert(led.number, *end);
                        reader.queue.push_back(led);
                    }
                    Ok(Some(Err(error))) if error.code() == Some(ErrorCode::PolicyViolation) => {
                        reader.fail(
                            led,
                            "the topic is encrypted, and a table would have its records in clear",
                        );
                    }
                    Err(error) | Ok(Some(Err(error))) => reader.fail(led, error),
                    _ => reader.fail(led, "its leader has not reported an end offset"),
                }
            }
        }

        // A turn may end before it reaches the last partitions. Start at a random one, so that no
        // partition is always left over.
        let first = (u128::from_be_bytes(entropy()) as usize).checked_rem(reader.queue.len());
        reader.queue.rotate_left(first.unwrap_or(0));
        reader
    }

    fn target(&self, led: LedPartition) -> Target<'a> {
        Target::new(&self.topic.name, led.number).with_id(self.topic.id).in_epoch(led.epoch)
    }

    fn fail(&mut self, led: LedPartition, why: impl std::fmt::Display) {
        self.leave_out(
            led.number,
            format!("{}-{} cannot be read: {why}", self.topic.name, led.number),
        );
    }

    /// Stops reading `partition` in this turn.
    pub(crate) fn leave_out(&mut self, partition: PartitionId, why: String) {
        self.queue.retain(|led| led.number != partition);
        self.failure.get_or_insert(why);
    }

    /// The number of offsets that a table with this mark lacks.
    pub(crate) fn lag(&self, mark: &Mark) -> i64 {
        let next = |number| mark.positions.get(number).map_or(0, |position| position.offset);
        self.ends.iter().map(|(number, end)| (end - next(number)).max(0)).sum()
    }

    /// Whether a table with this mark has all records of a partition. A new leader is asked once
    /// even without new records, because its log may differ from the table.
    fn is_read(&self, led: &LedPartition, mark: &Mark) -> bool {
        mark.positions.get(&led.number).is_some_and(|position| {
            position.offset >= self.ends[&led.number] && position.leader == led.epoch
        })
    }

    /// Whether a table with this mark has all records that can be read in this turn.
    pub(crate) fn is_done(&self, mark: &Mark) -> bool {
        self.queue.iter().all(|led| self.is_read(led, mark))
    }

    /// Compares the witness of each partition that is not yet `verified` with the leader's log.
    /// Where they differ, the position in `mark` goes back to the witness.
    pub(crate) async fn verify(
        &mut self,
        mark: &mut Mark,
        verified: &mut BTreeSet<PartitionId>,
        now: Millis,
    ) {
        for led in self.queue.clone() {
            let mut unknown = Position::default();
            let position = mark.positions.get_mut(&led.number).unwrap_or(&mut unknown);
            let has_diverged = match position.witness {
                Some((offset, timestamp)) if !verified.contains(&led.number) => {
                    self.has_other_record(led, offset, timestamp).await
                }
                _ => Ok(false),
            };
            match has_diverged {
                Ok(true) => mark.diverged.add(position.return_to_witness(led.epoch), now),
                Ok(false) => verified.extend([led.number]),
                Err(error) => self.fail(led, error),
            }
        }
    }

    /// Whether the log has a committed record at `offset` whose timestamp is not `timestamp`.
    async fn has_other_record(
        &self,
        led: LedPartition,
        offset: Offset,
        timestamp: Millis,
    ) -> Result<bool, ClientError> {
        let request = fetch::request([self.target(led).read_from(offset, 1)]);
        let data = fetch::send(&Peer(self.peers, led.leader), &request)
            .await?
            .pop()
            .ok_or_else(missing)?;
        if data.error_code != ErrorCode::OffsetOutOfRange.code() {
            ClientError::check(data.error_code, None)?;
        }

        let mut differs = false;
        self.chunk(led, offset, &data).records(|_, record| {
            differs = record.offset == offset && record.timestamp != timestamp;
            ControlFlow::Break(())
        })?;
        Ok(differs)
    }

    fn chunk(&self, led: LedPartition, from: Offset, data: &PartitionData) -> Chunk {
        let place = TopicPartition::new(&*self.topic.name, led.number);
        Chunk::new(place, from, data.records.clone().unwrap_or_default())
            .without(data.aborted_transactions.clone())
    }

    /// Sends one fetch to the leader of the next partitions, and returns the chunks with new
    /// records.
    ///
    /// The caller moves the positions in `mark` past the records that it takes. This moves a
    /// position only where the log has no records for it.
    pub(crate) async fn next(&mut self, mark: &mut Mark, now: Millis) -> Vec<Chunk> {
        let asked = self.take_next(mark);
        let Some(leader) = asked.first().map(|led| Peer(self.peers, led.leader)) else {
            return Vec::new();
        };

        let is_retry = self.empty_fetches > 0;
        let is_last_try = self.empty_fetches + 1 >= EMPTY_FETCHES_MAX;
        let request = self.fetch_request(&asked, mark, is_retry);
        let answer = fetch::send(&leader, &request).await;

        let mut chunks = Vec::new();
        let mut has_finished_partition = false;
        // In reverse, so that the partitions which return to the front of the queue keep their
        // order.
        for led in asked.into_iter().rev() {
            let data = answer.as_ref().map(|partitions| {
                partitions.iter().find(|data| data.partition_index == led.number)
            });
            let taken = match data {
                Ok(Some(data)) => self.take_response(led, data, mark, now).await,
                Ok(None) => Ok(None),
                Err(error) => Err(error.clone()),
            };
            match taken {
                // A partition with records goes to the back of the queue.
                Ok(Some(chunk)) => {
                    self.queue.push_back(led);
                    chunks.push(chunk);
                }
                // A partition that is read to its end leaves the queue, which is progress too.
                Ok(None) if self.is_read(&led, mark) => has_finished_partition = true,
                // Any other is asked again first, a limited number of times.
                Ok(None) if has_finished_partition || !is_last_try => self.queue.push_front(led),
                Ok(None) => self.fail(led, "its leader sends no records"),
                Err(error) => self.fail(led, error),
            }
        }

        // Count anew after progress, and also after giving up, for the next partitions.
        let has_progressed = has_finished_partition || !chunks.is_empty();
        self.empty_fetches = if has_progressed || is_last_try { 0 } else { self.empty_fetches + 1 };
        chunks
    }

    /// Builds the fetch of the `asked` partitions, from their positions in `mark`.
    fn fetch_request(&self, asked: &[LedPartition], mark: &Mark, is_retry: bool) -> FetchRequest {
        let wanted = asked.iter().map(|led| {
            let position = mark.positions.get(&led.number).copied().unwrap_or_default();
            let (target, partition) = self.target(*led).read_from(position.offset, FETCH_BYTES);
            // With the epoch of the last record, the leader reports if its log has diverged.
            let last_fetched_epoch = position.epoch.map_or(NONE, |(epoch, _)| epoch);
            (target, FetchPartition { last_fetched_epoch, ..partition })
        });
        let mut request = FetchRequest {
            isolation_level: READ_COMMITTED,
            max_bytes: FETCH_BYTES,
            min_bytes: 1,
            // Only a retry waits: the leader may have to get the records from a disk or store.
            max_wait_ms: if is_retry { WAIT_MS } else { 0 },
            ..fetch::request(wanted)
        };

        // Ask the leader to say where offsets without records end, as after compaction. `gap::ask`
        // leaves the question out in old versions of Fetch, but a leader that supports tables
        // speaks a recent one.
        let any_recent_version = i16::MAX;
        gap::ask(&mut request, any_recent_version);
        request
    }

    /// Takes the partitions for the next fetch out of the queue. They all have the same leader.
    /// Partitions that are read to their end leave the queue.
    fn take_next(&mut self, mark: &Mark) -> Vec<LedPartition> {
        let mut next: Vec<LedPartition> = Vec::new();
        for led in std::mem::take(&mut self.queue) {
            let fits = next.len() < FETCH_PARTITIONS_MAX
                && next.first().is_none_or(|first| first.leader == led.leader);
            match mark.positions.get(&led.number) {
                Some(position) if position.leader > led.epoch => {
                    self.fail(
                        led,
                        "the table has records of a later leader than this broker knows",
                    );
                }
                _ if self.is_read(&led, mark) => {}
                _ if fits => next.push(led),
                _ => self.queue.push_back(led),
            }
        }
        next
    }

    /// Handles one partition of a fetch response. Returns its records if any are new to the table.
    ///
    /// If the log starts later than the table's position, has diverged from the table, or has a gap
    /// there, the position in `mark` is moved, and any loss is counted.
    async fn take_response(
        &mut self,
        led: LedPartition,
        data: &PartitionData,
        mark: &mut Mark,
        now: Millis,
    ) -> Result<Option<Chunk>, ClientError> {
        // The topic has deleted the records at the position, so go on at the start of the log.
        let next_offset = mark.positions.get(&led.number).map(|position| position.offset);
        if data.error_code == ErrorCode::OffsetOutOfRange.code()
            && let Some(start) = self.log_start(led).await
            && Some(start) > next_offset
        {
            // What was deleted before the table began does not count as missed. A partition that
            // was added to the topic later has missed all its deleted records.
            let is_added = mark.partitions.is_some_and(|initial_count| led.number >= initial_count);
            let missed = match next_offset {
                Some(offset) => start - offset,
                None if is_added => start,
                None => 0,
            };
            mark.missed.add(missed, now);
            self.has_late_start |= missed == 0;
            mark.positions.insert(
                led.number,
                Position { offset: start, leader: led.epoch, ..Position::default() },
            );
            return Ok(None);
        }
        ClientError::check(data.error_code, None)?;

        let position = mark.positions.entry(led.number).or_default();
        // Remember the leader's epoch: an earlier leader may lack these records, and must not be
        // believed afterwards.
        position.leader = led.epoch;

        // The leader's log lacks records that the table has, as after an unclean election. Move the
        // position back to where they diverge, and count the offsets that the log has lost.
        let diverging = &data.diverging_epoch;
        if diverging.end_offset >= 0 {
            mark.diverged.add(position.diverge(diverging.epoch, diverging.end_offset), now);
            return Ok(None);
        }

        let end = self.ends[&led.number];
        // The leader may have said that there are no records from the position up to some offset.
        if let Some(next) = gap::attached(data).map(|gap_end| gap_end.min(end))
            && next > position.offset
        {
            self.has_gaps = true;
            // No record says in which epoch the gap ends.
            *position = Position { offset: next, epoch: None, ..*position };
        }

        // Compaction leaves gaps between batches, and within a batch that has fewer records than
        // offsets. The writer must know of any gap, because tombstones may have been in it.
        let mut next = position.offset;
        for batch in split(data.records.as_deref().unwrap_or_default()).map_while(Result::ok) {
            let header = batch.header();
            let has_gap_before = header.base_offset > next;
            let has_gap_within = header.records_count <= header.last_offset_delta;
            self.has_gaps |= has_gap_before || has_gap_within;
            next = header.last_offset() + 1;
        }

        let chunk = self.chunk(led, position.offset, data);
        // The chunk counts only if it reaches beyond the position, and that is before the turn's
        // end.
        let has_new_records = position.offset < chunk.end()?.min(end);
        Ok(has_new_records.then_some(chunk))
    }

    /// Whether the leaders of all partitions say that these still begin at offset 0.
    pub(crate) async fn has_all_records(&self) -> bool {
        for (number, partition) in self.topic.partitions.iter() {
            let led =
                LedPartition { number, leader: partition.leader, epoch: partition.leader_epoch };
            if !self.ends.contains_key(&number) || self.first_offset(led).await != Some(0) {
                return false;
            }
        }
        true
    }

    /// Asks the leader for the log start offset. `None` if that fails, or if the log starts at 0.
    async fn log_start(&self, led: LedPartition) -> Option<Offset> {
        self.first_offset(led).await.filter(|start| *start > 0)
    }

    async fn first_offset(&self, led: LedPartition) -> Option<Offset> {
        let leader = Peer(self.peers, led.leader);
        internal_topic::offsets(&leader, &[self.target(led)], EARLIEST).await.pop()?.1.ok()
    }
}
