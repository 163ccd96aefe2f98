//! Tells a group's coordinator what is unread after the group's offsets.
//!
//! It reads only the headers of batches, opens no log, and never waits for remote storage. Unlike a
//! fetch, it does not count as a use of the topic, and needs no permission for it.

use std::collections::BTreeMap;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

use super::context::Context;
use vltava_log::view::PartitionView;
use vltava_protocol::extensions::tag;
use vltava_protocol::json::{decode, encode};
use vltava_protocol::types::{Millis, NodeId, Offset, TopicPartition};
use vltava_protocol::unread::{POSITIONS_MAX, Position, Unread};
use vltava_protocol::wire::messages::describe_log_dirs::DescribeLogDirsRequest;
use vltava_replicas::coordinator_runtime::peers::Peers;
use vltava_replicas::remote_read::Remote;

/// The most markers and aborted batches that are skipped in search of a record.
const SKIPPED_MAX: usize = 1_000;
/// How long a leader is not asked again after it has shown that it does not support the request.
const UNSUPPORTED_RETRY_AFTER: Duration = Duration::from_secs(600);

/// Asks other brokers what is unread in the partitions that they lead.
#[derive(Default)]
pub struct UnreadAsker {
    /// The brokers that do not support the request, because they run Kafka or an earlier release,
    /// and when that showed.
    unsupported: Mutex<BTreeMap<NodeId, Instant>>,
}

impl UnreadAsker {
    /// Asks `leader` for its [`answer`], with a tagged field of DescribeLogDirs. Returns `None` if
    /// it does not answer, or does not know the field.
    pub async fn ask(
        &self,
        peers: &Peers,
        leader: NodeId,
        positions: &[Position],
    ) -> Option<Vec<Option<Unread>>> {
        self.unsupported.lock().retain(|_, since| since.elapsed() < UNSUPPORTED_RETRY_AFTER);
        if self.unsupported.lock().contains_key(&leader) {
            return None;
        }

        let mut request = DescribeLogDirsRequest { topics: Some(Vec::new()), ..Default::default() };
        request.unknown_tags.push(tag::UNREAD, encode(&positions).as_bytes());
        let response = peers.ask(leader, &request).await.ok()?;

        let answer = response.unknown_tags.get(tag::UNREAD).and_then(|json| decode(json).ok());
        if answer.is_none() {
            self.unsupported.lock().insert(leader, Instant::now());
        }
        answer
    }
}

/// Returns what is unread after each of `positions`. An entry is `None` if this node does not lead
/// an open log there, or cannot read it.
pub async fn answer(context: &Context, positions: &[Position]) -> Vec<Option<Unread>> {
    let mut answers = Vec::new();
    for position in positions.iter().take(POSITIONS_MAX) {
        answers.push(unread_after(context, position).await);
    }
    answers
}

/// Describes the records from `position` on, and the retention that threatens them. Returns `None`
/// if this node does not lead the partition, or if its log is not open or cannot be read.
///
/// In the result, `waits` tells that there is a record to deliver, and `is_overtaken` that records
/// at the position have already been deleted.
async fn unread_after(context: &Context, position: &Position) -> Option<Unread> {
    let replica =
        context.partitions.find(&TopicPartition::new(&position.topic, position.partition))?;
    let view = replica.open_view()?;
    if !replica.leads() || replica.device().is_stuck() {
        return None;
    }

    let config = context.config.load_full();
    let log = replica.settings().log.clone();
    let deletes = log.delete && !config.deletions_paused();
    let unread = Unread {
        end: view.high_watermark(),
        is_overtaken: position.offset < view.log_start_offset(),
        retention_ms: (deletes && log.retention_ms >= 0).then_some(log.retention_ms),
        retention_bytes: if deletes { u64::try_from(log.retention_bytes).ok() } else { None },
        ..Unread::default()
    };

    let from = position.offset.max(view.log_start_offset());
    let now = context.clock.now();
    if from >= unread.end {
        return Some(unread);
    }

    // For records in remote storage, make do with the metadata of their segment.
    if from < view.local_start_offset() {
        let written =
            Remote::new(&context.partitions, &replica, &view).ok()?.newest_timestamp_at(from);
        let age_ms = written.map(|timestamp| now.saturating_sub(timestamp));
        // A single unread offset may be a transaction marker, so it does not count as a record.
        return Some(Unread { waits: unread.end - from > 1, age_ms, bytes: view.size(), ..unread });
    }

    replica.device().run(move || with_first_record(unread, &view, from, now)).await.ok()?
}

/// Completes `unread` from the first batch at or after `from` that a consumer would deliver:
/// markers, empty batches and aborted batches are skipped. Reads the disk, and returns `None` if
/// that fails.
///
/// If too many batches must be skipped, a record may still follow. The result then has the age of
/// the last skipped batch, although it does not say that a record waits.
pub fn with_first_record(
    unread: Unread,
    view: &PartitionView,
    mut from: Offset,
    now: Millis,
) -> Option<Unread> {
    let segments = view.segments();
    let mut age_ms = None;
    for _ in 0..SKIPPED_MAX {
        // Find the next batch, in the segment that contains `from` or in a later one.
        let first =
            segments.partition_point(|segment| segment.base_offset() <= from).saturating_sub(1);
        let next_batch = segments.iter().enumerate().skip(first).find_map(|(index, segment)| {
            Some((index, segment.locate(from, segment.size()).transpose()?))
        });
        let Some((segment_index, batch)) = next_batch else { return Some(unread) };
        let batch = batch.ok()?;
        let header = &batch.header;
        if header.base_offset >= unread.end {
            return Some(unread);
        }

        from = header.next_offset();
        age_ms = (header.max_timestamp >= 0).then(|| now - header.max_timestamp);
        if header.is_control() || header.records_count == 0 {
            continue;
        }
        if header.is_transactional() {
            let aborted = view.aborted_transactions(header.base_offset, from).ok()?;
            let is_aborted = aborted.iter().any(|transaction| {
                transaction.producer_id == header.producer_id && transaction.first_offset < from
            });
            if is_aborted {
                continue;
            }
        }

        // The unread bytes reach from this batch to the end of the log.
        let size: u64 = segments.iter().skip(segment_index).map(|segment| segment.size()).sum();
        return Some(Unread {
            waits: true,
            age_ms,
            bytes: size.saturating_sub(batch.position),
            is_in_transaction: header.base_offset >= view.last_stable_offset(),
            ..unread
        });
    }

    Some(Unread { age_ms, ..unread })
}
