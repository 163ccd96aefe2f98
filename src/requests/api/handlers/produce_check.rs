//! Checks the records of one batch of a produce request, so that the partition's actor only assigns offsets and writes.
//!
//! Most batches are checked on the connection's thread. A batch that takes long to compress or
//! decompress goes to another thread, or it would delay the small requests of other connections.

use std::sync::{Arc, LazyLock};

use bytes::Bytes;
use tokio::sync::Semaphore;
use tokio::time::Instant;

use crate::api::context::{Call, Context};
use crate::api::schemas::validation::{self, Lack};
use vltava_protocol::error::ErrorCode;
use vltava_protocol::wire::compression::Codec;
use vltava_protocol::wire::records::{self, BatchHeader, Options, Rejected, Target, Validated};
use vltava_replicas::partition::replica::Replica;

/// The largest batch that is decompressed or compressed on the connection's thread, in bytes.
const PACKED_HERE_MAX: usize = 32 << 10;
/// The largest decompressed size that is handled on the connection's thread, in bytes.
const UNPACKED_HERE_MAX: usize = 256 << 10;

/// Limits the concurrent checks on other threads to one per core.
static HEAVY_CHECKS: LazyLock<Semaphore> =
    LazyLock::new(|| Semaphore::new(std::thread::available_parallelism().map_or(1, usize::from)));

/// The state of the check of a batch.
pub(super) enum Check {
    /// The batch is ready to be appended, or is rejected.
    Done(Result<Validated, Rejected>),
    /// The check needs data from the schema registry.
    NeedsSchemas(Lack),
    /// The check is expensive, and must run on another thread: see [`on_other_thread`].
    Heavy(Arc<Replica>),
}

/// Checks a batch on this thread, or returns [`Check::Heavy`] if that would take long.
///
/// `has_latest_schemas` tells that this broker has caught up with the schema registry since the
/// request came.
pub(super) fn on_this_thread(
    context: &Context,
    replica: &Arc<Replica>,
    records: Bytes,
    has_latest_schemas: bool,
) -> Check {
    let is_compressed = matches!(BatchHeader::parse(&records), Ok(Some(header)) if header.codec() != Ok(Codec::None));
    let mut options = options(context, replica);
    let topic_compresses =
        matches!(options.compression, Target::To(target) if target.codec != Codec::None);
    if (is_compressed || topic_compresses) && records.len() > PACKED_HERE_MAX {
        return Check::Heavy(replica.clone());
    }

    options.max_unpacked_bytes = options.max_unpacked_bytes.min(UNPACKED_HERE_MAX);
    match check(context, replica, records, &options, has_latest_schemas) {
        // A batch that exceeds this thread's lower decompression limit may still be valid.
        Check::Done(Err(rejected)) if is_compressed && rejected.record_errors.is_empty() => {
            Check::Heavy(replica.clone())
        }
        checked => checked,
    }
}

/// Checks a batch on another thread. The time counts for the client's quota.
pub(super) async fn on_other_thread(
    call: &Call,
    replica: Arc<Replica>,
    records: Bytes,
    has_latest_schemas: bool,
) -> Check {
    let context = call.context.clone();
    let _permit = HEAVY_CHECKS.acquire().await;
    let checking = vltava_runtime::blocking::spawn_blocking(move || {
        let begun = Instant::now();
        let options = options(&context, &replica);
        (check(&context, &replica, records, &options, has_latest_schemas), begun.elapsed())
    });

    let Ok((checked, took)) = checking.await else {
        return Check::Done(Err(rejected(ErrorCode::UnknownServerError)));
    };
    if let Some(meter) = &call.meter {
        meter.add(took);
    }
    checked
}

fn options<'a>(context: &Context, replica: &'a Replica) -> Options<'a> {
    replica.settings().check_options(&replica.name.topic, replica.id.partition, context.clock.now())
}

/// Validates the batch and its records, and their schema ids if the topic asks for that.
fn check(
    context: &Context,
    replica: &Replica,
    records: Bytes,
    options: &Options<'_>,
    has_latest_schemas: bool,
) -> Check {
    let config = &replica.settings().config;
    let wanted_schemas = [config.key_schemas, config.value_schemas];
    if matches!(wanted_schemas, [None, None]) {
        return Check::Done(records::check(records, options));
    }

    let mut lack = None;
    let checked = validation::check(
        &context.schemas,
        records,
        options,
        wanted_schemas,
        has_latest_schemas,
        &mut lack,
    );
    lack.map_or(Check::Done(checked), Check::NeedsSchemas)
}

/// Counts a refused batch and its size in the metrics.
pub(super) fn count_refusal(
    context: &Context,
    replica: &Replica,
    bytes: usize,
    rejected: &Rejected,
) {
    // As in Kafka, errors that clients handle by themselves do not count as failed appends.
    let is_failure = !matches!(
        rejected.code,
        ErrorCode::MessageTooLarge
            | ErrorCode::RecordListTooLarge
            | ErrorCode::CorruptMessage
            | ErrorCode::NotLeaderOrFollower
            | ErrorCode::UnknownTopicOrPartition
            | ErrorCode::KafkaStorageError
    );
    replica.traffic().records_refused(bytes, is_failure);
    if let Some(fault) = rejected.fault {
        context.metrics.topics.refused(fault);
    }
}

/// A refusal with the usual message of its code.
pub(super) fn rejected(code: ErrorCode) -> Rejected {
    Rejected { code, message: code.message().to_owned(), record_errors: Vec::new(), fault: None }
}
