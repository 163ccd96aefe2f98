//! Reads ranges of offsets (stretches) from partitions, and keeps the records that the search will show.
//!
//! Only a fetch for `read_committed` lists aborted transactions, and it ends at the first open one. So a stretch is
//! fetched that way as far as possible, and the rest of it for `read_uncommitted`.

use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;
use std::time::Duration;

use serde_json::{Value, json};

use super::fault::{Fault, check};
use vltava_client::Cluster;
use vltava_client::consumer::{Aborts, gap};
use vltava_client::fetch::{self, Wanted};
use vltava_client::partition::{NAMED_VERSION_MAX, Target};
use vltava_protocol::error::ErrorCode;
use vltava_protocol::types::{NodeId, Offset, PartitionId, TopicPartition};
use vltava_protocol::wire::messages::fetch::{FetchRequest, PartitionData};
use vltava_protocol::wire::records::{Batch, Record, split};

/// The size of a response, and of one partition in it. A larger batch comes alone.
const RESPONSE_BYTES: i32 = 4 << 20;
const PARTITION_BYTES: i32 = 1 << 20;
/// The most that a batch may decompress to.
const UNPACKED_BYTES: usize = 64 << 20;
/// The task yields after this many decompressed bytes, since a small batch can take long. Each record counts as
/// `RECORD_BYTES` more.
const STEP_BYTES: usize = 1 << 20;
const RECORD_BYTES: usize = 1 << 10;
/// How often a search retries for records that a leader holds back, and the backoff.
const RETRIES_MAX: u32 = 20;
const RETRY_BACKOFF: Duration = Duration::from_millis(100);

/// The direction in which a search continues.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Direction {
    /// Towards older records.
    Back,
    /// Towards newer records.
    Forth,
}

impl Direction {
    /// The next `span` offsets from `edge` on, within a partition's bounds.
    pub(super) fn next(
        self,
        edge: Offset,
        (begin, end): (Offset, Offset),
        span: i64,
    ) -> Range<Offset> {
        match self {
            Self::Back => edge.saturating_sub(span).max(begin)..edge,
            Self::Forth => edge..edge.saturating_add(span).min(end),
        }
    }
}

/// An offset range of one partition, and the records found in it.
pub(super) struct Stretch {
    pub(super) partition: PartitionId,
    range: Range<Offset>,
    /// The offset of the next record to read.
    position: Offset,
    direction: Direction,
    /// How many records are kept: the first ones, or in a backward search the last ones.
    keep_max: usize,
    kept: VecDeque<(Offset, Value)>,
    /// Whether older matches were dropped from `kept` to stay within `keep_max`.
    has_dropped: bool,
    /// Whether `position` is below the last stable offset, as far as is known.
    is_stable: bool,
    /// The bytes decompressed since the task last yielded.
    unyielded: usize,
}

impl Stretch {
    pub(super) fn new(
        partition: PartitionId,
        range: Range<Offset>,
        direction: Direction,
        keep_max: usize,
    ) -> Self {
        Self {
            partition,
            position: range.start,
            range,
            direction,
            keep_max,
            kept: VecDeque::new(),
            has_dropped: false,
            is_stable: true,
            unyielded: 0,
        }
    }

    fn is_full(&self) -> bool {
        self.direction == Direction::Forth && self.kept.len() >= self.keep_max
    }

    fn is_done(&self) -> bool {
        self.position >= self.range.end || self.is_full()
    }

    fn keep(&mut self, offset: Offset, record: Value) {
        self.kept.push_back((offset, record));
        if self.kept.len() > self.keep_max {
            self.kept.pop_front();
            self.has_dropped = true;
        }
    }

    /// The offset at which the search continues. A backward search rereads a range that was not read to its end.
    pub(super) fn edge(&self) -> Offset {
        match (self.direction, self.kept.front()) {
            (Direction::Forth, _) => self.position.max(self.range.start),
            (Direction::Back, _) if !self.is_done() => self.range.end,
            (Direction::Back, Some((oldest, _))) if self.has_dropped => *oldest,
            (Direction::Back, _) => self.range.start,
        }
    }

    /// The part of the range that the search has passed, to be read again.
    pub(super) fn again(&self) -> Self {
        let range = match self.direction {
            Direction::Forth => self.range.start..self.edge(),
            Direction::Back => self.edge()..self.range.end,
        };
        Self::new(self.partition, range, self.direction, self.keep_max)
    }

    /// Returns the records found. An unfinished backward stretch gives none, since it is read
    /// again.
    pub(super) fn into_records(self) -> impl Iterator<Item = Value> {
        let is_usable = self.direction == Direction::Forth || self.is_done();
        self.kept.into_iter().filter(move |_| is_usable).map(|(_, record)| record)
    }

    /// Keeps the records of a fetch response that `show` wants. Each is marked with the state of
    /// its transaction: `committed`, `aborted`, `undecided`, or null if it is in none.
    async fn take_response(&mut self, response: &PartitionData, show: &Show<'_>) {
        let mut aborts = Aborts::new(response.aborted_transactions.as_deref());
        for batch in split(response.records.as_deref().unwrap_or_default()).map_while(Result::ok) {
            if self.is_done() {
                break;
            }

            let header = batch.header();
            let is_aborted = aborts.covers(header);
            if header.is_control() {
                aborts.end(header.producer_id);
            }
            // Beyond the last stable offset, the outcome of a transaction is not known yet.
            let state = match (self.is_stable, is_aborted) {
                (false, _) => "undecided",
                (true, true) => "aborted",
                (true, false) => "committed",
            };

            let marked = |partition, record: &Record<'_>| {
                let mut shown = show(partition, record)?;
                shown["transaction"] = header.is_transactional().then_some(state).into();
                Some(shown)
            };
            self.take_batch(&batch, &marked).await;
        }
    }

    /// Keeps the records of a batch that `show` wants. An unreadable batch is kept as one entry
    /// with its `error`.
    async fn take_batch(&mut self, batch: &Batch<'_>, show: &Show<'_>) {
        let next = batch.header().next_offset().min(self.range.end);
        if !batch.header().is_control()
            && let Err(error) = self.take_records(batch, show).await
        {
            let partition = self.partition;
            let offset = batch.header().base_offset.max(self.position);
            self.keep(offset, json!({"partition": partition, "offset": offset, "error": error}));
            // Continue after the batch: reading within it would only repeat the error.
            self.position = self.position.max(next);
        }
        if !self.is_full() {
            self.position = self.position.max(next);
        }
    }

    /// Decompresses a batch, and keeps the wanted records from the position to the end of the
    /// range. Yields to other tasks every `STEP_BYTES`.
    async fn take_records(&mut self, batch: &Batch<'_>, show: &Show<'_>) -> Result<(), String> {
        // Check the CRC, because the console can send a copy of a record. The copy of a damaged
        // record would get a valid checksum, and so hide the damage.
        batch.check_crc().map_err(|error| error.to_string())?;
        let mut records = batch.stream(UNPACKED_BYTES).map_err(|error| error.to_string())?;
        while !self.is_full()
            && let Some(record) = records.next_record().map_err(|error| error.to_string())?
        {
            self.unyielded += record.size_in_bytes + RECORD_BYTES;
            if self.unyielded >= STEP_BYTES {
                self.unyielded = 0;
                tokio::task::yield_now().await;
            }

            if record.offset < self.position {
                continue;
            }
            if record.offset >= self.range.end {
                break;
            }
            self.position = record.offset + 1;
            if let Some(shown) = show(self.partition, &record) {
                self.keep(record.offset, shown);
            }
        }
        Ok(())
    }
}

/// The JSON of a record, if it is wanted.
pub(super) type Show<'a> = dyn Fn(PartitionId, &Record<'_>) -> Option<Value> + 'a;

/// Reads `stretches` from the leaders in the latest metadata, and keeps the records that `show`
/// wants. Stops when all are done or `budget`, from which the fetched bytes are subtracted, is
/// spent.
pub(super) async fn read(
    cluster: &mut Cluster,
    topic: &str,
    stretches: &mut [Stretch],
    show: &Show<'_>,
    budget: &mut usize,
) -> Result<(), Fault> {
    let mut tries = 0;
    while *budget > 0 {
        // A stretch is stable while it is below the last stable offset, and is then fetched with
        // `read_committed`. The isolation level applies to a whole request, so these get their own.
        let mut leaders: BTreeMap<(NodeId, bool), Vec<Wanted<'_>>> = BTreeMap::new();
        for stretch in stretches.iter().filter(|stretch| !stretch.is_done()) {
            let leader = cluster
                .leader(topic, stretch.partition)
                .ok_or_else(|| Fault::unknown("A partition has no leader."))?;
            let wanted =
                Target::new(topic, stretch.partition).read_from(stretch.position, PARTITION_BYTES);
            leaders.entry((leader, stretch.is_stable)).or_default().push(wanted);
        }

        let mut round = Round::default();
        for ((leader, is_stable), partitions) in leaders {
            let source = FetchSource { leader, topic, is_stable };
            fetch(cluster, source, partitions, stretches, show, &mut round).await?;
        }

        // The round has brought nothing. Retry if a quota or remote storage has held records back.
        if round.bytes == 0 && !round.has_advanced {
            if !round.is_held_back {
                // The remaining offset ranges lie beyond the ends of their partitions.
                break;
            }
            tries += 1;
            if tries > RETRIES_MAX {
                return Err(Fault::unknown(
                    "Remote storage or a quota holds the records back. Try again.",
                ));
            }
            tokio::time::sleep(RETRY_BACKOFF).await;
        }
        *budget = budget.saturating_sub(round.bytes);
    }
    Ok(())
}

/// The results of one fetch from each leader.
#[derive(Default)]
struct Round {
    bytes: usize,
    /// Whether a stretch has passed a gap, or reached the last stable offset.
    has_advanced: bool,
    /// Whether a leader withheld records, because of a quota or remote storage, so that the fetch must be retried.
    is_held_back: bool,
}

/// Where a fetch request goes, and what it reads.
#[derive(Clone, Copy)]
struct FetchSource<'a> {
    leader: NodeId,
    topic: &'a str,
    /// Whether the request is for `read_committed`.
    is_stable: bool,
}

/// Fetches `partitions` from one leader, passes the records to their stretches, and adds the
/// outcome to `round`. `is_stable` in `source` chooses `read_committed`.
async fn fetch(
    cluster: &mut Cluster,
    source: FetchSource<'_>,
    partitions: Vec<Wanted<'_>>,
    stretches: &mut [Stretch],
    show: &Show<'_>,
    round: &mut Round,
) -> Result<(), Fault> {
    let FetchSource { leader, topic, is_stable } = source;
    let mut request = FetchRequest { max_bytes: RESPONSE_BYTES, ..fetch::request(partitions) };
    request.isolation_level = is_stable.into();
    let node = cluster.node(leader).await?;
    let version = node.version_up_to::<FetchRequest>(NAMED_VERSION_MAX)?;
    // Ask the broker to say whether a response without records means a gap in the offsets.
    gap::ask(&mut request, version);
    let partitions = fetch::partitions(node.send(&request, version).await?)?;

    // A throttled client gets a response without partitions.
    round.is_held_back |= partitions.is_empty();
    let bytes: usize = partitions
        .iter()
        .flat_map(|partition| &partition.records)
        .map(|records| records.len())
        .sum();
    round.bytes += bytes;

    for partition in &partitions {
        // Retry: a broker that has just started does not know its remote segments yet.
        if partition.error_code == ErrorCode::ReplicaNotAvailable.code() {
            round.is_held_back = true;
            continue;
        }
        check(partition.error_code, None)?;
        let Some(stretch) =
            stretches.iter_mut().find(|stretch| stretch.partition == partition.partition_index)
        else {
            continue;
        };

        let end = if is_stable { partition.last_stable_offset } else { partition.high_watermark };
        // No records came although offsets are left. Either these offsets are a gap, which
        // compaction can leave, and the position skips it, or the broker holds the records back.
        // Look only if the whole response is empty: otherwise this partition may just not have
        // fitted.
        if bytes == 0 && stretch.position < end {
            let place = TopicPartition::new(topic, stretch.partition);
            let next = gap::next_offset(&node, &place, stretch.position..end, partition).await?;
            round.has_advanced |= next > stretch.position;
            round.is_held_back |= next == stretch.position;
            stretch.position = next.min(stretch.range.end);
        }
        stretch.take_response(partition, show).await;

        // From the last stable offset on, continue with `read_uncommitted`.
        if (end..partition.high_watermark).contains(&stretch.position) {
            stretch.is_stable = false;
            round.has_advanced = true;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use vltava_protocol::wire::records::BatchBuilder;

    /// Reads `range` of a partition with offsets 0 to 9, five per batch. Returns the shown offsets and the edge.
    async fn read(
        range: Range<Offset>,
        direction: Direction,
        keep_max: usize,
    ) -> (Vec<Value>, Offset) {
        let mut stretch = Stretch::new(0, range, direction, keep_max);
        for base in [0, 5] {
            let mut batch = BatchBuilder::new().base_offset(base);
            (0..5).for_each(|_| batch.append(0, None, Some(b"x")));
            let bytes = batch.build();
            let batch = split(&bytes).next().expect("there is one").expect("it is whole");
            if !stretch.is_done() && batch.header().next_offset() > stretch.position {
                // Every second record is wanted.
                stretch
                    .take_batch(&batch, &|_, record| {
                        (record.offset % 2 == 0).then(|| json!(record.offset))
                    })
                    .await;
            }
        }
        let edge = stretch.edge();
        (stretch.into_records().collect(), edge)
    }

    #[tokio::test]
    async fn a_search_goes_on_where_it_has_ended() {
        use Direction::{Back, Forth};
        let values = |all: &[Offset]| all.iter().map(|offset| json!(offset)).collect::<Vec<_>>();
        assert_eq!(read(0..10, Forth, 9).await, (values(&[0, 2, 4, 6, 8]), 10));
        assert_eq!(read(0..10, Forth, 2).await, (values(&[0, 2]), 3));
        assert_eq!(read(3..7, Forth, 9).await, (values(&[4, 6]), 7));
        assert_eq!(read(0..10, Back, 9).await, (values(&[0, 2, 4, 6, 8]), 0));
        assert_eq!(read(0..10, Back, 2).await, (values(&[6, 8]), 6));
        assert_eq!(read(3..7, Back, 2).await, (values(&[4, 6]), 3));
        // The offset range could not be read to its end.
        assert_eq!(read(3..20, Back, 2).await, (Vec::new(), 20));
    }

    #[tokio::test]
    async fn a_search_continues_after_a_damaged_batch() {
        let mut batch = BatchBuilder::new();
        (0..5).for_each(|_| batch.append(0, None, Some(b"x")));
        let mut bytes = batch.build().to_vec();
        // Corrupt the batch: its attributes now claim gzip compression.
        bytes[22] = 1;
        let batch = split(&bytes).next().expect("there is one").expect("its header is whole");
        let mut stretch = Stretch::new(0, 0..9, Direction::Forth, 1);
        stretch.take_batch(&batch, &|_, _| None).await;
        assert_eq!(stretch.edge(), 5);
        assert_eq!(stretch.into_records().filter(|record| record["error"].is_string()).count(), 1);
    }

    #[test]
    fn the_next_stretch_stays_within_the_partition() {
        use Direction::{Back, Forth};
        assert_eq!((Back.next(50, (10, 90), 20), Forth.next(50, (10, 90), 20)), (30..50, 50..70));
        assert_eq!((Back.next(15, (10, 90), 20), Forth.next(85, (10, 90), 20)), (10..15, 85..90));
        assert!(Back.next(10, (10, 90), 20).is_empty() && Forth.next(90, (10, 90), 20).is_empty());
    }
}
