//! Reads the committed records of one partition, for a backup and for the check of a restore.
//!
//! It skips an offset only if the leader confirms that it has no record, and notices when a new leader's log diverges
//! from the records already read (KIP-320).

use vltava_client::consumer::Chunk;
use vltava_client::offsets::offset_at;
use vltava_client::partition::Target;
use vltava_client::{ClientError, Cluster, Connection, read};
use vltava_protocol::error::{ApiError, ErrorCode};
use vltava_protocol::types::{LeaderEpoch, Millis, NONE, Offset, TopicPartition};
use vltava_protocol::wire::messages::fetch::FetchRequest;
use vltava_protocol::wire::records::{BatchHeader, Record, checksum, checksum_of, split};
use vltava_runtime::faults;

/// The size of a fetch, in bytes.
pub(super) const FETCH_BYTES: i32 = 8 << 20;
/// The last Fetch version with topic names, and the first with `last_fetched_epoch`.
const VERSION_MAX: i16 = 12;
const READ_COMMITTED: i8 = 1;

/// Fetches one partition, and checks for gaps and truncation.
pub(super) struct Reader<'a> {
    partition: &'a TopicPartition,
    /// The epochs of the batch that the next fetch continues, if there is one.
    last_batch: Option<BatchEpochs>,
}

/// The leader epochs of a fetched batch. After a change of leader, the next fetch sends
/// `written_in`, by which the new leader detects that its log has diverged.
#[derive(Clone, Copy)]
struct BatchEpochs {
    /// The epoch of the leader that sent the batch.
    fetched_in: LeaderEpoch,
    /// The leader epoch in the batch's header.
    written_in: LeaderEpoch,
}

/// The result of a fetch. It always advances beyond the fetch offset.
pub(super) struct Fetched {
    pub(super) chunk: Chunk,
    /// The header of the first batch. Without one, the chunk's position is the end of a gap.
    pub(super) first_header: Option<BatchHeader>,
    /// Whether the fetched batches have offset gaps, as after a compaction.
    pub(super) has_holes: bool,
    /// The end offset of the partition's committed records at the time of the fetch.
    pub(super) last_stable_offset: Offset,
}

impl<'a> Reader<'a> {
    pub(super) const fn new(partition: &'a TopicPartition) -> Self {
        Self { partition, last_batch: None }
    }

    /// Fetches the batches from `from` on, continuing the previous fetch. A log that has lost the batches already read
    /// counts as [out of range](is_out_of_range).
    pub(super) async fn fetch(
        &mut self,
        cluster: &mut Cluster,
        from: Offset,
        bytes_max: i32,
    ) -> Result<Fetched, ClientError> {
        cluster
            .at_leader(self.partition, async |cluster, leader| {
                self.fetch_once(cluster, leader, from, bytes_max).await
            })
            .await
    }

    /// Sends one Fetch request to the leader. If the response has no records, the leader must confirm
    /// that there is a gap, and the result is an empty chunk at the gap's end.
    async fn fetch_once(
        &mut self,
        cluster: &Cluster,
        connection: &Connection,
        from: Offset,
        bytes_max: i32,
    ) -> Result<Fetched, ClientError> {
        let version = connection.version_up_to::<FetchRequest>(VERSION_MAX)?;
        let detects_divergence = version == VERSION_MAX;
        let epoch = if detects_divergence { cluster.leader_epoch(self.partition) } else { NONE };
        // The log can only diverge after a change of leader.
        let last_batch = self.last_batch.filter(|batch| batch.fetched_in < epoch);
        let (target, mut asked) =
            Target::from(self.partition).in_epoch(epoch).read_from(from, bytes_max);
        asked.last_fetched_epoch = last_batch.map_or(NONE, |batch| batch.written_in);
        let options = FetchRequest {
            max_wait_ms: 500,
            min_bytes: 1,
            max_bytes: bytes_max,
            isolation_level: READ_COMMITTED,
            ..Default::default()
        };
        let read::Fetched { mut chunk, last_stable_offset, .. } =
            read::once(connection, (target, asked), options).await?;

        // `is_planted` switches on a deliberate bug, which the simulator must find.
        let is_empty = chunk.batches().is_empty();
        if is_empty && faults::is_planted("backup-skips-empty-answer") {
            chunk.position = last_stable_offset;
        }
        if chunk.end()? <= from {
            return Err(self.no_records_error(from));
        }

        let BatchScan { first_header, last_header, has_holes } =
            scan_batches(chunk.batches(), from);
        // A fetch that begins after a gap cannot be checked against the last batch.
        self.last_batch = last_header.map(|header| BatchEpochs {
            fetched_in: epoch,
            written_in: header.partition_leader_epoch,
        });
        Ok(Fetched { chunk, first_header, has_holes: has_holes || is_empty, last_stable_offset })
    }

    /// The retriable error for a fetch that returned no records.
    fn no_records_error(&self, from: Offset) -> ClientError {
        let why =
            format!("the leader of {} sends no records from offset {from} on", self.partition);
        ClientError::Api(ApiError::new(ErrorCode::ReplicaNotAvailable, why))
    }
}

/// What the headers of the batches in a fetch response show.
#[derive(Default)]
struct BatchScan {
    first_header: Option<BatchHeader>,
    last_header: Option<BatchHeader>,
    /// Whether offsets are missing, as after a compaction.
    has_holes: bool,
}

/// Reads the headers of `records`, which were fetched at the offset `from`. Ignores a truncated
/// batch at the end.
fn scan_batches(records: &[u8], from: Offset) -> BatchScan {
    let mut scan = BatchScan::default();
    let mut expected_offset = from;
    for batch in split(records).map_while(Result::ok) {
        let header = batch.header();
        scan.first_header = scan.first_header.or(Some(*header));
        scan.last_header = Some(*header);

        // A batch spans `last_offset_delta + 1` offsets.
        let lacks_records = header.records_count <= header.last_offset_delta;
        scan.has_holes |= header.base_offset > expected_offset || lacks_records;
        expected_offset = expected_offset.max(header.next_offset());
    }
    scan
}

pub(super) fn is_out_of_range(error: &ClientError) -> bool {
    error.code() == Some(ErrorCode::OffsetOutOfRange)
}

/// Lists an offset of a partition for `read_committed`: `time` is `EARLIEST` or `LATEST`.
pub(super) async fn offset(
    cluster: &mut Cluster,
    partition: &TopicPartition,
    time: Millis,
) -> Result<Offset, ClientError> {
    offset_at(cluster, partition, time, READ_COMMITTED).await
}

/// A checksum of the time, the key, the value and the headers of a record.
pub(super) fn fingerprint(record: &Record<'_>) -> u32 {
    let headers = record.headers.flat_map(|header| [Some(header.key), header.value]);
    let parts = [record.key, record.value].into_iter().chain(headers);
    parts.fold(checksum(&record.timestamp.to_be_bytes()), |before, part| {
        // The length is part of the checksum, so that a null part differs from an empty one.
        let head = (u64::from(before) << 32) | part.map_or(0, |part| part.len() as u64 + 1);
        checksum_of([&head.to_be_bytes(), part.unwrap_or_default()])
    })
}
