//! Reads the committed records of one partition, for a backup and for the check of a restore.
//!
//! It skips an offset only if the leader confirms that it has no record, and notices when a new leader's log diverges
//! from the records already read (KIP-320).

use super::leaders::{at_leader, timeout_as_disconnect};
use vltava_client::consumer::{Chunk, gap};
use vltava_client::offsets::list_offset;
use vltava_client::partition::Target;
use vltava_client::{ClientError, Cluster, Connection, fetch};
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
    at: &'a TopicPartition,
    /// The epoch of the leader that sent the last batch, and the leader epoch in that batch.
    last: Option<(LeaderEpoch, LeaderEpoch)>,
}

/// The result of a fetch. It always advances beyond the fetch offset.
pub(super) struct Fetched {
    pub(super) chunk: Chunk,
    /// The header of the first batch. Without one, the chunk's position is the end of a gap.
    pub(super) first: Option<BatchHeader>,
    /// Whether the fetched batches have offset gaps, as after a compaction.
    pub(super) has_holes: bool,
    /// The end offset of the partition's committed records at the time of the fetch.
    pub(super) end: Offset,
}

impl<'a> Reader<'a> {
    pub(super) const fn new(at: &'a TopicPartition) -> Self {
        Self { at, last: None }
    }

    /// Fetches the batches from `from` on, continuing the previous fetch. A log that has lost the batches already read
    /// counts as [out of range](is_out_of_range).
    pub(super) async fn fetch(
        &mut self,
        cluster: &mut Cluster,
        from: Offset,
        bytes_max: i32,
    ) -> Result<Fetched, ClientError> {
        at_leader(cluster, self.at, async |cluster, leader| {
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
        // Use the leader epoch only with a version that can detect a diverging log.
        let epoch = if version == VERSION_MAX { cluster.leader_epoch(self.at) } else { NONE };
        let mut request = self.request(from, bytes_max, epoch);
        // Ask the leader to say where the gap ends, should it have no records at `from`.
        gap::ask(&mut request, version);

        let mut partitions = fetch::partitions(connection.send(&request, version).await?)?;
        // A throttled client gets a response without partitions.
        let mut response = partitions.pop().ok_or_else(|| self.no_records_error(from))?;
        ClientError::check(response.error_code, None)?;
        // The new leader lacks records that were read from the previous one.
        if response.diverging_epoch.end_offset >= 0 {
            return Err(ClientError::Api(ErrorCode::OffsetOutOfRange.into()));
        }

        let records = response.records.take().unwrap_or_default();
        let end = response.last_stable_offset;
        if records.is_empty() {
            // `is_planted` switches on a deliberate bug, which the simulator must find.
            let next = if faults::is_planted("backup-skips-empty-answer") {
                end
            } else {
                gap::next_offset(connection, self.at, from..end, &response).await?
            };
            if next <= from {
                return Err(self.no_records_error(from));
            }
            // Forget the epochs of the last batch, so that the next fetch, which begins after the
            // gap, is not checked for divergence against that batch.
            self.last = None;
            let chunk = Chunk::new(self.at.clone(), next, records);
            return Ok(Fetched { chunk, first: None, has_holes: true, end });
        }

        // The response may end with a truncated batch, which is ignored.
        let mut next = from;
        let mut has_holes = false;
        let mut first = None;
        for batch in split(&records).map_while(Result::ok) {
            let header = batch.header();
            first = first.or(Some(*header));
            // Offsets are missing, as after a compaction, if the batch begins later than expected,
            // or if it has fewer records than offsets. It spans `last_offset_delta + 1` offsets.
            has_holes |=
                header.base_offset > next || header.records_count <= header.last_offset_delta;
            next = next.max(header.next_offset());
            // After a change of leader, the next fetch sends this batch's epoch, by which the new
            // leader detects that its log has diverged.
            self.last = Some((epoch, header.partition_leader_epoch));
        }

        // The chunk skips the records of aborted transactions. If its whole batches do not get
        // past `from`, this fetch has made no progress.
        let chunk =
            Chunk::new(self.at.clone(), from, records).without(response.aborted_transactions);
        if chunk.end()? > from {
            Ok(Fetched { chunk, first, has_holes, end })
        } else {
            Err(self.no_records_error(from))
        }
    }

    fn request(&self, from: Offset, bytes_max: i32, leader_epoch: LeaderEpoch) -> FetchRequest {
        // The log can only diverge after a change of leader.
        let last = self.last.filter(|(leader, _)| *leader < leader_epoch);
        let (topic, mut partition) =
            Target::from(self.at).in_epoch(leader_epoch).read_from(from, bytes_max);
        partition.last_fetched_epoch = last.map_or(NONE, |(_, batch)| batch);
        FetchRequest {
            max_wait_ms: 500,
            min_bytes: 1,
            max_bytes: bytes_max,
            isolation_level: READ_COMMITTED,
            ..fetch::request([(topic, partition)])
        }
    }

    /// The retriable error for a fetch that returned no records.
    fn no_records_error(&self, from: Offset) -> ClientError {
        let why = format!("the leader of {} sends no records from offset {from} on", self.at);
        ClientError::Api(ApiError::new(ErrorCode::ReplicaNotAvailable, why))
    }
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
    cluster
        .retry(async |cluster| {
            cluster.find_leader(partition).await?;
            let offset = list_offset(cluster, partition, time, READ_COMMITTED).await;
            offset.inspect_err(|_| cluster.forget_leader(partition)).map_err(timeout_as_disconnect)
        })
        .await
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
