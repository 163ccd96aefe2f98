//! Tells a group's coordinator what waits after its offsets. It reads only headers of batches, opens no log, and never
//! waits for remote storage. Unlike a fetch, it is no use of the topic, and needs no permission for it.

use super::context::Context;
use vltava_log::view::PartitionView;
use vltava_protocol::types::{Millis, Offset, TopicPartition};
use vltava_protocol::unread::{POSITIONS_MAX, Position, Unread};
use vltava_replicas::remote_read::Remote;

/// The most markers and aborted batches that are skipped in search of a record.
const SKIPPED_MAX: usize = 100;

/// An answer for each position; none if this node does not lead an open log there, or cannot read it.
pub async fn answer(context: &Context, positions: &[Position]) -> Vec<Option<Unread>> {
    let mut all = Vec::new();
    for position in positions.iter().take(POSITIONS_MAX) {
        all.push(after(context, position).await);
    }
    all
}

async fn after(context: &Context, position: &Position) -> Option<Unread> {
    let replica =
        context.partitions.find(&TopicPartition::new(&position.topic, position.partition))?;
    let view = replica.open_view().filter(|_| replica.leads())?;
    let config = context.config.load_full();
    let log = replica.settings().log.clone();
    let deletes = log.delete && !config.deletions_paused();
    let unread = Unread {
        end: view.high_watermark(),
        is_overtaken: position.offset < view.log_start_offset(),
        retention_ms: Some(log.retention_ms).filter(|ms| deletes && *ms >= 0),
        retention_bytes: u64::try_from(log.retention_bytes).ok().filter(|_| deletes),
        ..Unread::default()
    };
    let from = position.offset.max(view.log_start_offset());
    let now = context.clock.now();
    if from >= unread.end {
        return Some(unread);
    }
    if from < view.local_start_offset() {
        let written =
            Remote::new(&context.partitions, &replica, &view).ok()?.newest_timestamp_at(from);
        let age_ms = written.map(|at| now.saturating_sub(at));
        // A single offset may be a marker.
        return Some(Unread { waits: unread.end - from > 1, age_ms, bytes: view.size(), ..unread });
    }
    replica.device().run(move || with_first_record(unread, &view, from, now)).await.ok()?
}

fn with_first_record(
    unread: Unread,
    view: &PartitionView,
    mut from: Offset,
    now: Millis,
) -> Option<Unread> {
    let segments = view.segments();
    for _ in 0..SKIPPED_MAX {
        let first = segments.partition_point(|one| one.base_offset() <= from).saturating_sub(1);
        let mut later = segments.iter().enumerate().skip(first);
        let found =
            later.find_map(|(at, one)| Some((at, one.locate(from, one.size()).transpose()?)));
        let Some((at, batch)) = found else { break };
        let batch = batch.ok()?;
        let header = &batch.header;
        if header.base_offset >= unread.end {
            break;
        }
        from = header.next_offset();
        if header.is_control() || header.records_count == 0 {
            continue;
        }
        if header.is_transactional() {
            let aborted = view.aborted_transactions(header.base_offset, from).ok()?;
            if aborted
                .iter()
                .any(|it| it.producer_id == header.producer_id && it.first_offset < from)
            {
                continue;
            }
        }
        let size: u64 = segments.iter().skip(at).map(|one| one.size()).sum();
        return Some(Unread {
            waits: true,
            age_ms: (header.max_timestamp >= 0).then(|| now - header.max_timestamp),
            bytes: size.saturating_sub(batch.position),
            is_in_transaction: header.base_offset >= view.last_stable_offset(),
            ..unread
        });
    }
    Some(unread)
}
