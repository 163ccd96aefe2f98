//! Checks single records against the topic's settings, and collects the errors.

use super::header::{BatchHeader, NO_TIMESTAMP, TimestampType};
use super::record::{PartialRecord, Record};
use super::validate::{Fault, Judge, Options, Rejected};
use crate::error::ErrorCode;
use crate::types::Millis;

/// An invalid record.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RecordError {
    /// The record's index in the batch, from 0.
    pub batch_index: i32,
    pub message: String,
}

/// Collects the errors of single records, and their latest timestamp.
pub(super) struct Inspector<'a> {
    options: &'a Options<'a>,
    /// Whether the batch has the timestamp type `LogAppendTime`, which only a leader may set.
    claims_append_time: bool,
    /// The index of the next record in the batch.
    index: i32,
    max_timestamp: Millis,
    /// Whether any error is about a timestamp, which decides the error code.
    has_timestamp_error: bool,
    /// The number of records that lack a key.
    keyless: u32,
    errors: Vec<RecordError>,
}

/// The most invalid records in one response, which keeps it small.
const RECORD_ERRORS_MAX: usize = 1_000;

impl<'a> Inspector<'a> {
    pub(super) const fn new(header: &BatchHeader, options: &'a Options<'a>) -> Self {
        Self {
            options,
            claims_append_time: matches!(header.timestamp_type(), TimestampType::LogAppendTime),
            index: 0,
            max_timestamp: NO_TIMESTAMP,
            has_timestamp_error: false,
            keyless: 0,
            errors: Vec::new(),
        }
    }

    /// Whether `timestamp` is further in the past or the future than the topic allows.
    #[inline(always)]
    pub(super) const fn is_out_of_range(&self, timestamp: Millis) -> bool {
        let Options { now, timestamp_before_max_ms: before, timestamp_after_max_ms: after, .. } =
            self.options;
        timestamp != NO_TIMESTAMP
            && (now.wrapping_sub(timestamp) > *before || timestamp.wrapping_sub(*now) > *after)
    }

    /// Checks the next record. `class` is the name of Kafka's Java class for it, which an error's
    /// text has.
    #[inline(always)]
    pub(super) fn inspect(&mut self, record: PartialRecord, class: &str) {
        let create_time = matches!(self.options.timestamp_type, TimestampType::CreateTime);
        let lacks_key = self.options.compacted && record.key_size < 0;
        let is_out_of_range = create_time && self.is_out_of_range(record.timestamp);
        if lacks_key || is_out_of_range || self.claims_append_time {
            self.report_error(record, class, lacks_key, is_out_of_range);
        }
        self.max_timestamp = self.max_timestamp.max(record.timestamp);
        self.index = self.index.wrapping_add(1);
    }

    /// Runs the extra check `judge` on the next record. Call it before [`Self::inspect`].
    #[inline(always)]
    pub(super) fn ask_judge(&mut self, judge: Judge<'_>, record: &Record<'_>) {
        if self.errors.len() < RECORD_ERRORS_MAX
            && let Err(message) = judge(record)
        {
            self.fail(message);
        }
    }

    /// Notes the error of a record, with Kafka's text. The caller has found one of three things, of
    /// which the first that applies is reported:
    ///
    /// 1. The record `lacks_key`, and the topic is compacted.
    /// 2. Its timestamp `is_out_of_range`.
    /// 3. Its batch claims `LogAppendTime`, which a producer must not set. As in Kafka, that is
    ///    tolerated if the topic uses `CreateTime` and the record has a timestamp.
    ///
    /// `class` is the name of the Java class by which Kafka's text calls the record.
    #[cold]
    fn report_error(
        &mut self,
        record: PartialRecord,
        class: &str,
        lacks_key: bool,
        is_out_of_range: bool,
    ) {
        let PartialRecord { offset, timestamp, key_size: key, value_size: value } = record;
        if lacks_key {
            self.keyless += 1;
            let topic = self.options.topic;
            let partition = self.options.partition;
            let what = "Compacted topic cannot accept message without key in topic partition";
            self.fail(format!("{what} {topic}-{partition}"));
        } else if is_out_of_range {
            self.has_timestamp_error = true;
            let earliest = self.options.now.wrapping_sub(self.options.timestamp_before_max_ms);
            let latest = self.options.now.wrapping_add(self.options.timestamp_after_max_ms);
            self.fail(format!(
                "Timestamp {timestamp} of message with offset {offset} is out of range. The timestamp should be \
                 within [{earliest}, {latest}]"
            ));
        } else if self.options.timestamp_type != TimestampType::CreateTime
            || timestamp == NO_TIMESTAMP
        {
            self.has_timestamp_error = true;
            // Kafka prints a null key or value as 0 bytes for this class, and else as −1.
            let (key, value) =
                if class == "DefaultRecord" { (key.max(0), value.max(0)) } else { (key, value) };
            self.fail(format!(
                "Invalid timestamp type in message {class}(offset={offset}, timestamp={timestamp}, key={key} bytes, \
                 value={value} bytes). Producer should not set timestamp type to LogAppendTime."
            ));
        }
    }

    fn fail(&mut self, message: String) {
        if self.errors.len() < RECORD_ERRORS_MAX {
            self.errors.push(RecordError { batch_index: self.index, message });
        }
    }

    /// Returns the latest timestamp of the records, or the rejection if any record was invalid.
    pub(super) fn finish(self) -> Result<Millis, Rejected> {
        if self.errors.is_empty() {
            return Ok(self.max_timestamp);
        }

        let (code, message) = if self.has_timestamp_error {
            let message =
                "One or more records have been rejected due to invalid timestamp".to_owned();
            (ErrorCode::InvalidTimestamp, message)
        } else {
            let shown: Vec<_> = self
                .errors
                .iter()
                .take(3)
                .map(|error| {
                    format!(
                        "RecordError(batchIndex={}, message='{}')",
                        error.batch_index, error.message
                    )
                })
                .collect();
            let message = format!(
                "One or more records have been rejected due to {} record errors in total, and only showing the first \
                 three errors at most: [{}]",
                self.errors.len(),
                shown.join(", ")
            );
            (ErrorCode::InvalidRecord, message)
        };

        // The metrics count the records without a key.
        let fault = (self.keyless > 0).then_some(Fault::NoKey(self.keyless));
        Err(Rejected { code, message, record_errors: self.errors, fault })
    }
}
