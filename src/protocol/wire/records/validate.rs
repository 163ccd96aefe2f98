//! Checks records before a leader appends them, and converts them if the topic needs that. A pure function of the
//! bytes, the topic's settings and the time.
//!
//! It runs when the request is read, without access to the log. The log later sets the offset and the leader epoch in
//! the first bytes of the batch, which the CRC does not cover.
//!
//! The common cases are the cheap ones. Uncompressed records are checked without a copy. For a compressed batch that is
//! stored as it came, header and CRC suffice, unless the topic or [`Depth::Records`] requires a check of its records.
//! Only a change of the codec builds a new batch. In some cases Kafka responds with −1, because its decompressor
//! failed; the error is `INVALID_RECORD` here.

use bytes::{Bytes, BytesMut};

use super::batch::{Batch, split};
use super::builder::BatchBuilder;
use super::error::RecordsError;
use super::header::{BatchHeader, LOG_OVERHEAD, MAGIC_END, NO_TIMESTAMP, TimestampType, i32_at};
use super::inspect::{Inspector, RecordError};
use super::mutate::BatchMut;
use super::record::Record;
use super::stream::RecordStream;
use crate::error::{ApiError, ErrorCode};
use crate::types::{Millis, PartitionId};
use crate::wire::compression::{Codec, Compression};

/// The origin of records.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Origin {
    /// A producer. Everything about the batch is checked.
    Client,
    /// A coordinator of this broker. It is responsible for its offsets, counts and control records.
    Coordinator,
}

/// The depth of the checks for compressed records.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Depth {
    /// Checks only header and CRC, unless a setting requires more.
    #[default]
    Headers,
    /// Checks every record, as Kafka does.
    Records,
}

/// The topic's `compression.type`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Target {
    /// Keeps the producer's codec.
    #[default]
    Producer,
    /// Converts batches to this codec.
    To(Compression),
}

/// The topic's settings for its records.
#[derive(Clone, Debug)]
pub struct Options<'a> {
    /// The topic's name, for error messages.
    pub topic: &'a str,
    /// The partition, for error messages.
    pub partition: PartitionId,
    /// The origin of the records.
    pub origin: Origin,
    /// `compression.type`, with the compression level.
    pub compression: Target,
    /// `message.timestamp.type`.
    pub timestamp_type: TimestampType,
    /// `message.timestamp.before.max.ms`.
    pub timestamp_before_max_ms: Millis,
    /// `message.timestamp.after.max.ms`.
    pub timestamp_after_max_ms: Millis,
    /// `max.message.bytes`.
    pub max_message_bytes: i32,
    /// `segment.bytes`.
    pub segment_bytes: i32,
    /// Whether `cleanup.policy` has `compact`, so that every record needs a key.
    pub compacted: bool,
    /// How thoroughly compressed records are checked.
    pub depth: Depth,
    /// The largest decompressed size of a batch, in bytes.
    pub max_unpacked_bytes: usize,
    /// The largest size of a record in a compressed batch, in bytes.
    pub max_record_bytes: usize,
    /// The current time.
    pub now: Millis,
}

impl<'a> Options<'a> {
    /// The default settings.
    pub fn new(topic: &'a str, partition: PartitionId, now: Millis) -> Self {
        Self {
            topic,
            partition,
            origin: Origin::Client,
            compression: Target::Producer,
            timestamp_type: TimestampType::CreateTime,
            timestamp_before_max_ms: i64::MAX,
            timestamp_after_max_ms: 3_600_000,
            max_message_bytes: 1_048_588,
            segment_bytes: 1 << 30,
            compacted: false,
            depth: Depth::Headers,
            max_unpacked_bytes: i32::MAX as usize,
            max_record_bytes: i32::MAX as usize,
            now,
        }
    }
}

/// The faults of records that metrics count.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fault {
    /// The CRC of the batch is wrong.
    Crc,
    /// The batch has offsets or sequence numbers that no client may send.
    OffsetOrSequence,
    /// This many records of a compacted topic have no key.
    NoKey(u32),
}

/// The error of records that may not be appended.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{code}: {message}")]
pub struct Rejected {
    /// The error code for the producer.
    pub code: ErrorCode,
    /// The reason, for the log. See [`Self::client_message`].
    pub message: String,
    /// The errors of individual records, if any.
    pub record_errors: Vec<RecordError>,
    /// The fault, if metrics count it.
    pub fault: Option<Fault>,
}

impl Rejected {
    fn new(code: ErrorCode, message: String) -> Self {
        Self { code, message, record_errors: Vec::new(), fault: None }
    }

    fn with_fault(self, fault: Fault) -> Self {
        Self { fault: Some(fault), ..self }
    }

    /// The error message for the producer. Kafka sends one only together with record errors.
    pub fn client_message(&self) -> Option<&str> {
        (!self.record_errors.is_empty()).then_some(&self.message)
    }
}

impl From<RecordsError> for Rejected {
    fn from(error: RecordsError) -> Self {
        Self::new(error.code(), error.to_string())
    }
}

impl From<Rejected> for ApiError {
    fn from(rejected: Rejected) -> Self {
        Self { code: rejected.code, message: Some(rejected.message) }
    }
}

/// A valid batch. The log only has to set its offset and leader epoch, which the CRC does not cover.
#[derive(Clone, Debug)]
pub struct Validated {
    /// The batch's bytes. They share the request's memory if nothing had to change.
    pub bytes: Bytes,
    pub header: BatchHeader,
    /// The append time for the response; −1 if records keep their own timestamps.
    pub log_append_time: Millis,
    /// Whether the records were recompressed.
    pub is_converted: bool,
}

/// Checks the records that a produce request has for one partition, as far as that needs no topic
/// settings: they must be exactly one batch of format 2, and may use zstd only if the request's
/// `version` is at least 7.
pub fn check_request(records: &[u8], version: i16) -> Result<(), Rejected> {
    // The usual case needs no parsing.
    if is_one_batch(records) && version >= 7 {
        return Ok(());
    }

    let refuse = |code, what: &str| {
        Err(Rejected::new(code, format!("Produce requests with version {version} {what}")))
    };
    let mut batches = split(records);
    let first = match batches.next() {
        None => {
            return refuse(
                ErrorCode::InvalidRecord,
                "must have at least one record batch per partition",
            );
        }
        Some(Err(RecordsError::OldMagic(_))) => {
            let what = "are only allowed to contain record batches with magic version 2";
            return refuse(ErrorCode::InvalidRecord, what);
        }
        Some(first) => first?,
    };

    if version < 7 && first.header().codec() == Ok(Codec::Zstd) {
        return refuse(
            ErrorCode::UnsupportedCompressionType,
            "are not allowed to use ZStandard compression",
        );
    }

    match batches.next() {
        None => Ok(()),
        // Any second batch is refused, even one in an old format. If it is damaged, that is the
        // error.
        Some(Err(error)) if !matches!(error, RecordsError::OldMagic(_)) => Err(error.into()),
        Some(_) => refuse(
            ErrorCode::InvalidRecord,
            "are only allowed to contain exactly one record batch per partition",
        ),
    }
}

/// Whether `records` are exactly one batch of the current format. Reads only the length and the magic byte.
fn is_one_batch(records: &[u8]) -> bool {
    let Some(head) = records.first_chunk::<{ BatchHeader::SIZE }>() else { return false };
    let length = usize::try_from(i32_at(head, 8)).ok();
    head[MAGIC_END - 1] as i8 == BatchHeader::MAGIC
        && length.and_then(|length| length.checked_add(LOG_OVERHEAD)) == Some(records.len())
}

/// Checks `records`, and converts them to the form that the topic stores. Drops an incomplete batch after the first.
pub fn check(records: Bytes, options: &Options<'_>) -> Result<Validated, Rejected> {
    check_each(records, options, None)
}

/// A further check of each record. Its error is the message for the producer.
pub type Judge<'a> = &'a mut dyn FnMut(&Record<'_>) -> Result<(), String>;

/// Checks the one batch in `records`, and converts it to the form that the topic stores. An incomplete
/// batch after it is dropped.
///
/// `judge` is an optional further check of each record, which the caller supplies. It runs in the
/// same pass as the other checks, so that the batch is decompressed only once.
pub fn check_each(
    mut records: Bytes,
    options: &Options<'_>,
    judge: Option<Judge<'_>>,
) -> Result<Validated, Rejected> {
    // Check the batch's base offset, size and CRC, and then the counts in its header.
    let batch = only_batch(&records, options)?;
    check_header(batch.header(), options)?;

    let source_codec = batch.header().codec()?;
    // The codec to store the batch with, by the topic's `compression.type`.
    let target = match options.compression {
        // Control records are never compressed.
        Target::To(_) if source_codec == Codec::None && batch.header().is_control() => {
            source_codec.into()
        }
        Target::To(target) => target,
        Target::Producer => source_codec.into(),
    };

    let header = *batch.header();
    // With the same codec the batch is kept, and only its header may change. Otherwise it is built anew.
    let validated = if source_codec == target.codec {
        let max_timestamp = match (source_codec, judge) {
            (Codec::None, None) => check_uncompressed(&batch, options)?,
            (Codec::None, Some(judge)) => judge_uncompressed(&batch, options, judge)?,
            (_, judge) => check_compressed(&batch, options, judge)?,
        };
        records.truncate(header.size_in_bytes());
        // Write the topic's timestamp type and the true latest timestamp into the header, if they
        // differ.
        stamp_in_place(records, header, max_timestamp, options)?
    } else {
        rebuild(&batch, target, options, judge)?
    };

    check_segment_size(&validated, options)?;
    Ok(validated)
}

/// The only batch of `records`, with valid CRC and size.
fn only_batch<'r>(records: &'r [u8], options: &Options<'_>) -> Result<Batch<'r>, Rejected> {
    let mut only = None;
    for (index, batch) in split(records).enumerate() {
        let batch = batch?;
        check_frame(&batch, options)?;
        if index > 0 {
            let message = "Compressed outer record has more than one batch".to_owned();
            return Err(Rejected::new(ErrorCode::InvalidRecord, message));
        }
        only = Some(batch);
    }
    only.ok_or_else(|| {
        Rejected::new(ErrorCode::InvalidRecord, "There is no whole record batch".to_owned())
    })
}

/// Checks a batch's base offset, size and CRC. The error texts are Kafka's.
fn check_frame(batch: &Batch<'_>, options: &Options<'_>) -> Result<(), Rejected> {
    let Options { topic, partition, max_message_bytes: limit, .. } = options;
    let header = batch.header();
    if options.origin == Origin::Client && header.base_offset != 0 {
        let message = format!(
            "The baseOffset of the record batch in the append to {topic}-{partition} should be 0, but it is {}",
            header.base_offset
        );
        return Err(Rejected::new(ErrorCode::InvalidRecord, message));
    }

    let size = header.size_in_bytes();
    if is_over(size, *limit) {
        let message = format!(
            "The record batch size in the append to {topic}-{partition} is {size} bytes which exceeds the maximum \
             configured value of {limit})."
        );
        return Err(Rejected::new(ErrorCode::MessageTooLarge, message));
    }

    if batch.check_crc().is_err() {
        let message = format!(
            "Record is corrupt (stored crc = {}) in topic partition {topic}-{partition}.",
            header.crc
        );
        // The "fault" tells the metrics which kind of invalid batch to count.
        return Err(Rejected::new(ErrorCode::CorruptMessage, message).with_fault(Fault::Crc));
    }
    Ok(())
}

/// Whether `size` exceeds `limit`. A negative limit is no limit.
fn is_over(size: usize, limit: i32) -> bool {
    usize::try_from(limit).is_ok_and(|limit| size > limit)
}

/// Checks the offsets, the count and the sequence number in the header of a producer's batch. A
/// batch from one of this broker's own coordinators is trusted, and may be a control batch.
fn check_header(header: &BatchHeader, options: &Options<'_>) -> Result<(), Rejected> {
    if options.origin != Origin::Client {
        return Ok(());
    }
    let base = header.base_offset;
    let last = header.last_offset();
    let count = header.records_count;
    let offset_count = last.wrapping_sub(base).wrapping_add(1);

    let fault = if offset_count <= 0 {
        format!("Batch has an invalid offset range: [{base}, {last}]")
    } else if count <= 0 {
        format!("Invalid reported count for record batch: {count}")
    } else if offset_count != i64::from(count) {
        format!("Inconsistent batch offset range [{base}, {last}] and count of records {count}")
    } else if header.is_control() {
        "Clients are not allowed to write control records".to_owned()
    } else if header.has_producer_id() && header.base_sequence < 0 {
        let sequence = header.base_sequence;
        let id = header.producer_id;
        format!("Invalid sequence number {sequence} in record batch with producerId {id}")
    } else {
        return Ok(());
    };

    let message = format!("{fault} in topic partition {}-{}", options.topic, options.partition);
    Err(Rejected::new(ErrorCode::InvalidRecord, message).with_fault(Fault::OffsetOrSequence))
}

/// Checks uncompressed records, and returns their latest timestamp.
fn check_uncompressed(batch: &Batch<'_>, options: &Options<'_>) -> Result<Millis, Rejected> {
    let mut inspector = Inspector::new(batch.header(), options);
    batch.payload(0)?.records().walk(|record| inspector.inspect(record, "DefaultRecord"))?;
    inspector.finish()
}

/// Checks uncompressed records with `judge` as well, and returns their latest timestamp.
fn judge_uncompressed(
    batch: &Batch<'_>,
    options: &Options<'_>,
    judge: Judge<'_>,
) -> Result<Millis, Rejected> {
    let mut inspector = Inspector::new(batch.header(), options);
    batch.payload(0)?.records().walk_whole(|record| {
        inspector.ask_judge(judge, record);
        inspector.inspect(record.partial(), "DefaultRecord");
    })?;
    inspector.finish()
}

/// Checks the records of a compressed batch that keeps its codec, and returns their latest
/// timestamp.
///
/// Decompressing is costly, so the header is trusted unless the records must be seen: for a
/// compacted topic, for a check of their timestamps, if the options ask for it, or for the caller's
/// `judge`.
///
/// The records' offsets must then be 0, 1, 2 and so on, because the batch is stored as it is. Kafka
/// refuses other offsets as well: it tries to renumber the records, and fails because it has
/// skipped their keys and values. Only a change of the codec renumbers them.
fn check_compressed(
    batch: &Batch<'_>,
    options: &Options<'_>,
    judge: Option<Judge<'_>>,
) -> Result<Millis, Rejected> {
    let header = batch.header();
    if judge.is_none() && !needs_records(header, options) {
        return Ok(header.max_timestamp);
    }

    // The inspector checks each record's key and timestamp, and collects the errors.
    let mut inspector = Inspector::new(header, options);
    let mut stream = stream(batch, options)?;
    let mut in_order = true;
    let mut expected_offset = header.base_offset;
    let mut note_offset = |offset| {
        in_order &= offset == expected_offset;
        expected_offset = expected_offset.wrapping_add(1);
    };
    // Without a judge, keys and values are skipped. The name of the Java class appears in Kafka's
    // error texts, and is the same with a judge so that the texts do not differ.
    match judge {
        None => stream.walk(|partial| {
            note_offset(partial.offset);
            inspector.inspect(partial, "PartialDefaultRecord");
        })?,
        Some(judge) => stream.walk_whole(|record| {
            note_offset(record.offset);
            inspector.ask_judge(judge, record);
            inspector.inspect(record.partial(), "PartialDefaultRecord");
        })?,
    }

    let max_timestamp = inspector.finish()?;
    if !in_order {
        let topic = options.topic;
        let partition = options.partition;
        let message = format!(
            "The offsets of compressed records are not in sequence in topic partition {topic}-{partition}"
        );
        return Err(Rejected::new(ErrorCode::InvalidRecord, message));
    }
    Ok(max_timestamp)
}

/// The records of a compressed batch, within the topic's size limits.
fn stream<'r>(batch: &Batch<'r>, options: &Options<'_>) -> Result<RecordStream<'r>, Rejected> {
    Ok(batch.stream(options.max_unpacked_bytes)?.max_record_bytes(options.max_record_bytes))
}

/// Whether the records of a compressed batch must be checked, and not only its header.
fn needs_records(header: &BatchHeader, options: &Options<'_>) -> bool {
    let create_time = options.timestamp_type == TimestampType::CreateTime;
    options.depth == Depth::Records
        || options.compacted
        || header.timestamp_type() == TimestampType::LogAppendTime
        || (create_time && options.timestamp_before_max_ms != i64::MAX)
        || (create_time && Inspector::new(header, options).is_out_of_range(header.max_timestamp))
}

/// Accepts the batch as it is, except that its header gets the topic's timestamp type and the true
/// latest timestamp. The batch is copied only if the header changes and its memory is shared.
fn stamp_in_place(
    batch: Bytes,
    header: BatchHeader,
    max_timestamp: Millis,
    options: &Options<'_>,
) -> Result<Validated, Rejected> {
    let kind = options.timestamp_type;
    let (max_timestamp, log_append_time) = match kind {
        TimestampType::CreateTime => (max_timestamp, NO_TIMESTAMP),
        TimestampType::LogAppendTime => (options.now, options.now),
    };

    if header.timestamp_type() == kind && header.max_timestamp == max_timestamp {
        return Ok(Validated { bytes: batch, header, log_append_time, is_converted: false });
    }

    let mut bytes = batch.try_into_mut().unwrap_or_else(|shared| BytesMut::from(&shared[..]));
    let mut changed = BatchMut::parse(&mut bytes)?.expect("a whole batch was parsed here before");
    changed.set_max_timestamp(kind, max_timestamp);
    let header = *changed.header();
    Ok(Validated { bytes: bytes.freeze(), header, log_append_time, is_converted: false })
}

/// Checks the records, also by the caller's `judge`, and builds a new batch with the codec `target`.
/// Needs memory for one record and the result, and stops as soon as the result exceeds
/// `max.message.bytes`.
fn rebuild(
    batch: &Batch<'_>,
    target: Compression,
    options: &Options<'_>,
    mut judge: Option<Judge<'_>>,
) -> Result<Validated, Rejected> {
    let Options { topic, partition, max_message_bytes: limit, .. } = options;
    let too_large = |size: usize| {
        let message = format!(
            "Message batch size is {size} bytes in append to partition {topic}-{partition} which exceeds the maximum \
             configured size of {limit}."
        );
        Rejected::new(ErrorCode::MessageTooLarge, message)
    };

    let mut inspector = Inspector::new(batch.header(), options);
    let mut builder = builder_for(batch.header(), target, options);
    let mut stream = stream(batch, options)?;
    while let Some(record) = stream.next_record()? {
        if let Some(judge) = &mut judge {
            inspector.ask_judge(*judge, &record);
        }
        inspector.inspect(record.partial(), "DefaultRecord");
        // The record gets the next offset of the new batch, whatever offset it had.
        builder.append_renumbered(&record);
        if is_over(builder.size_so_far(), *limit) {
            return Err(too_large(builder.size_so_far()));
        }
    }
    // Fails if the inspector has collected errors of any records.
    inspector.finish()?;

    // Check the size again, because the compressor writes out what it has buffered only now.
    let bytes = builder.build();
    if is_over(bytes.len(), *limit) {
        return Err(too_large(bytes.len()));
    }
    let header = BatchHeader::parse(&bytes)?.expect("a batch just built has a header");
    let log_append_time = match options.timestamp_type {
        TimestampType::CreateTime => NO_TIMESTAMP,
        TimestampType::LogAppendTime => options.now,
    };
    Ok(Validated { bytes, header, log_append_time, is_converted: true })
}

/// Starts a batch with the producer and the flags of `header`, and the compression `target`.
fn builder_for(header: &BatchHeader, target: Compression, options: &Options<'_>) -> BatchBuilder {
    let builder = BatchBuilder::new()
        .compression(target)
        .producer(header.producer_id, header.producer_epoch, header.base_sequence)
        .transactional(header.is_transactional())
        .control(header.is_control());
    match options.timestamp_type {
        TimestampType::CreateTime => builder,
        TimestampType::LogAppendTime => builder.log_append_time(options.now),
    }
}

/// Checks that the batch fits into a log segment.
fn check_segment_size(validated: &Validated, options: &Options<'_>) -> Result<(), Rejected> {
    let size = validated.bytes.len();
    let limit = options.segment_bytes;
    if !is_over(size, limit) {
        return Ok(());
    }
    let message = format!(
        "Message batch size is {size} bytes in append to partition {}-{}, which exceeds the maximum configured segment \
         size of {limit}.",
        options.topic, options.partition
    );
    Err(Rejected::new(ErrorCode::RecordListTooLarge, message))
}
