//! Follows the schemas topic, and serves the requests to catch up with it.
//!
//! The leader reads its own log. Every other broker is a consumer of the leader, which may be a Kafka node.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use tokio::time::{Instant, sleep, sleep_until, timeout};

use super::Loaded;
use super::topic::{self, Place};
use crate::api::context::Context;
use vltava_client::offsets::{EARLIEST, LATEST};
use vltava_client::{Connection, Pool};
use vltava_protocol::error::{ApiError, ErrorCode};
use vltava_protocol::types::{Millis, Offset};
use vltava_protocol::wire::messages::fetch::{FetchPartition, FetchRequest, FetchTopic};
use vltava_protocol::wire::messages::list_offsets::{
    ListOffsetsPartition, ListOffsetsRequest, ListOffsetsTopic,
};
use vltava_protocol::wire::records::{RecordsError, split};
use vltava_runtime::blocking::spawn_blocking;
use vltava_runtime::logging::LogRateLimit;

/// The most bytes of one read.
const READ_BYTES: i32 = 4 << 20;
/// The largest size of a batch after decompression.
const UNPACKED_BYTES_MAX: usize = 256 << 20;
/// How long a read waits for new records, in ms.
const WAIT_MS: u16 = 500;
/// The initial and the maximum backoff after an error.
const PAUSES: [Duration; 2] = [Duration::from_millis(5), Duration::from_millis(500)];
/// The minimum interval between two end offset queries to another broker, however many look-ups miss.
const QUERY_INTERVAL: Duration = Duration::from_millis(1);
/// The minimum duration of an empty fetch. A leader that throttles it, for example, responds at once.
const EMPTY_FETCH_MIN: Duration = Duration::from_millis(20);
/// After this time the end of the topic is asked for again: the topic may be another one by now.
const REACH_MAX: Duration = Duration::from_secs(1);

static FAILED: LogRateLimit = LogRateLimit::new();
static SKIPPED: LogRateLimit = LogRateLimit::new();

/// Applies the records of the topic to the state, for ever.
pub(super) async fn follow(context: &Arc<Context>) {
    let (pool, mut pause) = (topic::pool(context), PAUSES[0]);
    loop {
        let place = Place::of(context);
        let Some(known) = place else {
            context.schemas.reset(None, 0);
            Place::changed(context, None).await;
            continue;
        };
        let Err(error) = step(context, &pool, known).await else {
            pause = PAUSES[0];
            continue;
        };
        // Logs only lasting failures: leaders change, and new ones need a moment.
        if pause == PAUSES[1] && FAILED.passes() {
            tracing::warn!(code = %error.code, why = error.text(), "cannot read the schemas topic");
        }
        let has_moved = timeout(pause, Place::changed(context, place)).await.is_ok();
        pause = if has_moved { PAUSES[0] } else { PAUSES[1].min(pause * 2) };
    }
}

/// Reads once.
async fn step(context: &Arc<Context>, pool: &Pool, place: Place) -> Result<(), ApiError> {
    let (store, topic) = (&context.schemas, Some(place.id.topic_id));
    let before = store.loaded();
    let read = match (before.topic == topic, place.leader == context.node_id) {
        (false, _) => Err(ErrorCode::OffsetOutOfRange.into()),
        (true, true) => read_here(context, place, before.next).await,
        (true, false) => fetch(context, pool, place, before.next).await,
    };
    let loaded = match read {
        Ok(batches) if batches.is_empty() => return Ok(()),
        Ok(batches) => {
            let context = context.clone();
            let applying =
                spawn_blocking(move || apply(&context, Loaded::clone(&before), &batches));
            let applied = applying.await.map_err(|_| ErrorCode::UnknownServerError)?;
            applied.map_err(|error| ApiError::new(error.code(), error.to_string()))?
        }
        // The topic was re-created, or has lost records that the state has.
        Err(error) if error.code == ErrorCode::OffsetOutOfRange => {
            store.reset(topic, offset(context, pool, place, EARLIEST).await?);
            return Ok(());
        }
        Err(error) => return Err(error),
    };
    store.loaded.send_replace(Arc::new(loaded));
    Ok(())
}

fn apply(context: &Context, mut loaded: Loaded, batches: &[u8]) -> Result<Loaded, RecordsError> {
    for batch in split(batches) {
        let batch = batch?;
        batch.check_crc()?;
        let mut records = batch.stream(UNPACKED_BYTES_MAX)?;
        while let Some(record) = records.next_record()? {
            if record.offset < loaded.next || batch.header().is_control() {
                continue;
            }
            let key = record.key.unwrap_or_default();
            if let Err(why) = loaded.state.apply(key, record.value, record.timestamp) {
                context.schemas.counts.unreadable.fetch_add(1, Ordering::Relaxed);
                if SKIPPED.passes() {
                    tracing::warn!(
                        offset = record.offset,
                        why,
                        "skipped an unreadable record of the schemas topic"
                    );
                }
            }
        }
        loaded.next = loaded.next.max(batch.header().last_offset() + 1);
    }
    Ok(loaded)
}

/// Reads committed batches of this broker's replica, or waits a while for some.
async fn read_here(context: &Context, place: Place, from: Offset) -> Result<Bytes, ApiError> {
    let replica = context.replica(&place.id)?;
    replica.check_leader(place.epoch)?;
    let view = replica.view().await?;
    let end = view.high_watermark();
    if from > view.log_end_offset() {
        return Err(ErrorCode::OffsetOutOfRange.into());
    }
    let reading = move || {
        let found = view.read(from, READ_BYTES as usize, true, end).map_err(|error| match error
            .code()
        {
            ErrorCode::CorruptMessage => replica.report_damage(from, &error),
            code => code,
        })?;
        found.to_vec().map_err(|_| ErrorCode::KafkaStorageError)
    };
    let batches = match from < end {
        true => spawn_blocking(reading).await.unwrap_or(Err(ErrorCode::UnknownServerError))?,
        false => Vec::new(),
    };
    if batches.is_empty() {
        // The timeout picks up records from ordinary producers, which send no notification.
        let _ = timeout(Duration::from_millis(WAIT_MS.into()), context.schemas.appended.notified())
            .await;
    }
    Ok(batches.into())
}

fn check(code: i16) -> Result<(), ApiError> {
    match ErrorCode::from_code(code).unwrap_or(ErrorCode::UnknownServerError) {
        ErrorCode::None => Ok(()),
        code => Err(code.into()),
    }
}

async fn fetch(
    context: &Context,
    pool: &Pool,
    place: Place,
    from: Offset,
) -> Result<Bytes, ApiError> {
    let partition = FetchPartition {
        current_leader_epoch: place.epoch,
        fetch_offset: from,
        partition_max_bytes: READ_BYTES,
        ..Default::default()
    };
    let topic = FetchTopic {
        topic: context.config.load().schema_registry_topic().to_owned(),
        topic_id: place.id.topic_id,
        partitions: vec![partition],
        ..Default::default()
    };
    let (max_wait_ms, topics) = (WAIT_MS.into(), vec![topic]);
    let request = FetchRequest { max_wait_ms, min_bytes: 1, topics, ..Default::default() };
    let begun = Instant::now();
    let response =
        place.ask(context, pool, async |leader: &Connection| leader.ask(&request).await).await?;
    check(response.error_code)?;
    let partition = response.responses.into_iter().flat_map(|topic| topic.partitions).next();
    let partition = partition.ok_or(ErrorCode::UnknownServerError)?;
    check(partition.error_code)?;
    let batches = partition.records.unwrap_or_default();
    if batches.is_empty() {
        sleep_until(begun + EMPTY_FETCH_MIN).await;
    }
    Ok(batches)
}

/// The start of the topic, or the end of its committed records.
async fn offset(
    context: &Context,
    pool: &Pool,
    place: Place,
    timestamp: Millis,
) -> Result<Offset, ApiError> {
    if place.leader == context.node_id {
        let replica = context.replica(&place.id)?;
        replica.check_leader(place.epoch)?;
        let view = replica.view().await?;
        // A replaced leader lacks the changes that the new leader has written.
        if timestamp != EARLIEST && !replica.still_leads().await {
            return Err(ErrorCode::NotLeaderOrFollower.into());
        }
        return match timestamp {
            EARLIEST => Ok(view.log_start_offset()),
            _ if replica.knows_committed() => Ok(view.high_watermark()),
            _ => Err(ErrorCode::OffsetNotAvailable.into()),
        };
    }
    let partition =
        ListOffsetsPartition { current_leader_epoch: place.epoch, timestamp, ..Default::default() };
    let name = context.config.load().schema_registry_topic().to_owned();
    let topics = vec![ListOffsetsTopic { name, partitions: vec![partition], ..Default::default() }];
    let request = ListOffsetsRequest { replica_id: -1, topics, ..Default::default() };
    let response =
        place.ask(context, pool, async |leader: &Connection| leader.ask(&request).await).await?;
    let partition = response.topics.into_iter().flat_map(|topic| topic.partitions).next();
    let partition = partition.ok_or(ErrorCode::UnknownServerError)?;
    check(partition.error_code).map(|()| partition.offset)
}

/// Serves the requests to catch up, for ever.
pub(super) async fn serve_catch_up_requests(context: &Context) {
    let (store, pool, mut pause) = (&context.schemas, topic::pool(context), PAUSES[0]);
    let mut catch_up_requests = store.catch_up_requests.subscribe();
    loop {
        let fulfilled = *store.fulfilled.borrow();
        let Ok(request_catch_up) =
            catch_up_requests.wait_for(|last| *last > fulfilled).await.map(|last| *last)
        else {
            return;
        };
        let place = Place::of(context);
        let end = match place {
            Some(place) => offset(context, &pool, place, LATEST).await,
            None => Ok(0),
        };
        let Ok(end) = end else {
            let has_moved = timeout(pause, Place::changed(context, place)).await.is_ok();
            pause = if has_moved { PAUSES[0] } else { PAUSES[1].min(pause * 2) };
            continue;
        };
        pause = PAUSES[0];
        let reaching = store.reach(place.map(|place| place.id.topic_id), end);
        if let Ok(loaded) = timeout(REACH_MAX, reaching).await {
            loaded.is_whole.store(true, Ordering::Release);
            store.fulfilled.send_replace(request_catch_up);
        }
        if place.is_some_and(|place| place.leader != context.node_id) {
            sleep(QUERY_INTERVAL).await;
        }
    }
}
