//! Prints the parts of a record with separators between them (`DefaultMessageFormatter`).

use std::io::Write;

use super::deserializer::Deserializer;
use super::pieces::Source;
use super::schemas::Decoding;
use super::search::Search;
use super::{coordinator, json};
use vltava_config::is_true;
use vltava_protocol::types::PartitionId;
use vltava_protocol::wire::records::{Record, TimestampType};
use vltava_schemas::catalog::Part;
use vltava_tools::clients::registry::{self, format_of};
use vltava_tools::options::Exception;
use vltava_tools::tool::{Properties, property};

/// A record with its topic and partition.
#[derive(Clone, Copy)]
pub(super) struct Message<'a> {
    pub(super) topic: &'a str,
    pub(super) partition: PartitionId,
    pub(super) timestamp_type: TimestampType,
    /// How often a share group has delivered the record.
    pub(super) deliveries: Option<i16>,
    pub(super) record: Record<'a>,
}

/// The supported formatter classes.
const CLASSES: [&str; 8] = [
    "DefaultMessageFormatter",
    "LoggingMessageFormatter",
    "NoOpMessageFormatter",
    "OffsetsMessageFormatter",
    "GroupMetadataMessageFormatter",
    "ShareGroupMessageFormatter",
    "ShareGroupStateMessageFormatter",
    "TransactionLogMessageFormatter",
];

/// Formats records as the chosen formatter class does.
pub(super) struct Formatter {
    /// The name of the formatter class, without its package.
    class: String,
    is_json: bool,
    // Which parts of a record are printed.
    timestamp: bool,
    key: bool,
    value: bool,
    partition: bool,
    offset: bool,
    delivery: bool,
    epoch: bool,
    headers: bool,
    /// The separator between any two parts, despite its name in Kafka.
    key_separator: Vec<u8>,
    line_separator: Vec<u8>,
    headers_separator: Vec<u8>,
    null_literal: Vec<u8>,
    key_deserializer: Deserializer,
    value_deserializer: Deserializer,
    headers_deserializer: Deserializer,
    /// The schema decoder; none unless keys or values have a schema.
    decoding: Option<Decoding>,
    search: Option<Search>,
}

impl Formatter {
    /// Creates a formatter from the `print.…`, separator and deserializer properties. JSON output,
    /// decoding by schemas and a search are off: `with_schemas` and `searching` add them.
    pub(super) fn new(class: &str, properties: &Properties) -> Self {
        let flag = |name, default| property(properties, name).map_or(default, is_true);
        let text =
            |name, default: &str| property(properties, name).unwrap_or(default).as_bytes().to_vec();
        Self {
            class: class.to_owned(),
            is_json: false,
            timestamp: flag("print.timestamp", false),
            key: flag("print.key", false),
            value: flag("print.value", true),
            partition: flag("print.partition", false),
            offset: flag("print.offset", false),
            delivery: flag("print.delivery", false),
            epoch: flag("print.epoch", false),
            headers: flag("print.headers", false),
            key_separator: text("key.separator", "\t"),
            line_separator: text("line.separator", "\n"),
            headers_separator: text("headers.separator", ","),
            null_literal: text("null.literal", "null"),
            key_deserializer: Deserializer::new(properties, "key.deserializer"),
            value_deserializer: Deserializer::new(properties, "value.deserializer"),
            headers_deserializer: Deserializer::new(properties, "headers.deserializer"),
            decoding: None,
            search: None,
        }
    }

    /// Creates a formatter that also decodes by schemas, if the class or a deserializer asks for
    /// that. With `is_json`, records are decoded whenever a registry is known.
    pub(super) fn with_schemas(
        class: &str,
        properties: &Properties,
        is_json: bool,
    ) -> Result<Self, Exception> {
        let has_schemas = format_of(class, "MessageFormatter").is_some();
        let plain =
            Self::new(if has_schemas { "DefaultMessageFormatter" } else { class }, properties);
        let has_schemas = has_schemas || (is_json && registry::is_named(properties));
        let prints_key = plain.key || is_json;
        let prints_value = plain.value || is_json;
        let decoding = Decoding::new(has_schemas, prints_key, prints_value, properties)?;
        Ok(Self { is_json, decoding, ..plain })
    }

    /// Restricts the formatter to the records that match `search`.
    pub(super) fn searching(self, search: Option<Search>) -> Self {
        Self { search, ..self }
    }

    /// Tells the user why the search may have missed records, if there is one.
    pub(super) fn report_search(&self) {
        if let Some(search) = &self.search {
            search.report();
        }
    }

    /// Whether the message matches the search, if there is one.
    pub(super) fn wants(&self, message: &Message<'_>) -> bool {
        self.search.as_ref().is_none_or(|search| search.wants(message))
    }

    /// Fetches the schemas that the first `max` of `records` need. Stops at the first missing
    /// schema, unless `skips` says that such records are skipped.
    pub(super) async fn prepare(
        &self,
        records: &impl Source,
        max: u64,
        skips: bool,
    ) -> Result<(), Exception> {
        // With a search, the first `max` matches may be anywhere among the records.
        let max = if self.search.is_some() { u64::MAX } else { max };
        if let Some(decoding) = self.search.as_ref().and_then(|search| search.decoding.as_ref()) {
            decoding.prepare(records, max, true, true).await?;
        }
        match &self.decoding {
            Some(decoding) => decoding.prepare(records, max, skips, self.is_json).await,
            None => Ok(()),
        }
    }

    /// Whether `class`, given without its package, is a supported formatter.
    pub(super) fn is_known(class: &str) -> bool {
        CLASSES.contains(&class) || format_of(class, "MessageFormatter").is_some()
    }

    /// Appends the text of `message` to `out`. Appends nothing if the message cannot be deserialised.
    pub(super) fn format(&self, message: &Message<'_>, out: &mut Vec<u8>) -> Result<(), Exception> {
        match self.class.as_str() {
            _ if self.is_json => {
                out.extend(json::line(message, self.decoding.as_ref()).into_bytes());
                return Ok(());
            }
            "NoOpMessageFormatter" => return Ok(()),
            "LoggingMessageFormatter" => self.log(message),
            "DefaultMessageFormatter" => {}
            class => {
                coordinator::format(class, &message.record, out);
                return Ok(());
            }
        }

        let start = out.len();
        let outcome = self.print_parts(message, out);
        if outcome.is_err() {
            out.truncate(start);
        }
        outcome
    }

    /// Appends the parts of a record that the `print.…` properties select, separated by
    /// `key.separator`, and ends the line. Appends nothing if no part is selected.
    fn print_parts(&self, message: &Message<'_>, out: &mut Vec<u8>) -> Result<(), Exception> {
        // Writing to a `Vec` cannot fail, so the results of `write!` are ignored.
        let start = out.len();
        let record = &message.record;
        if self.timestamp {
            match record.timestamp {
                -1 => out.extend_from_slice(b"NO_TIMESTAMP"),
                time => {
                    let _ = write!(out, "{}:{time}", message.timestamp_type.name());
                }
            }
            self.end_part(out);
        }
        if self.partition {
            let _ = write!(out, "Partition:{}", message.partition);
            self.end_part(out);
        }
        if self.offset {
            let _ = write!(out, "Offset:{}", record.offset);
            self.end_part(out);
        }
        if self.delivery {
            // The delivery count exists only in a share group.
            let _ = match message.deliveries {
                Some(count) => write!(out, "Delivery:{count}"),
                None => write!(out, "Delivery:NOT_PRESENT"),
            };
            self.end_part(out);
        }
        if self.epoch {
            // Kafka's console consumer passes no leader epoch to its formatter, so it prints this
            // too.
            out.extend_from_slice(b"Epoch:NOT_PRESENT");
            self.end_part(out);
        }

        if self.headers {
            self.print_headers(record, out)?;
            self.end_part(out);
        }
        if self.key {
            self.print_part(message, Part::Key, out)?;
            self.end_part(out);
        }
        if self.value {
            self.print_part(message, Part::Value, out)?;
            self.end_part(out);
        }

        if out.len() > start {
            // The line separator replaces the separator after the last part.
            out.truncate(out.len() - self.key_separator.len());
            out.extend_from_slice(&self.line_separator);
        }
        Ok(())
    }

    fn end_part(&self, out: &mut Vec<u8>) {
        out.extend_from_slice(&self.key_separator);
    }

    /// Appends the key or the value: decoded by its schema if it has one, else deserialised.
    fn print_part(
        &self,
        message: &Message<'_>,
        part: Part,
        out: &mut Vec<u8>,
    ) -> Result<(), Exception> {
        match (self.decoding.as_ref().filter(|decoding| decoding.decodes(part)), part) {
            (Some(decoding), _) => decoding.print(message, part, &self.null_literal, out),
            (None, Part::Key) => self.print(message.record.key, self.key_deserializer, out),
            (None, Part::Value) => self.print(message.record.value, self.value_deserializer, out),
        }
    }

    fn print(
        &self,
        bytes: Option<&[u8]>,
        deserializer: Deserializer,
        out: &mut Vec<u8>,
    ) -> Result<(), Exception> {
        match bytes {
            Some(bytes) => deserializer.print(bytes, out),
            None => {
                out.extend_from_slice(&self.null_literal);
                Ok(())
            }
        }
    }

    fn print_headers(&self, record: &Record<'_>, out: &mut Vec<u8>) -> Result<(), Exception> {
        if record.headers.is_empty() {
            out.extend_from_slice(b"NO_HEADERS");
        }
        for (number, header) in record.headers.enumerate() {
            if number > 0 {
                out.extend_from_slice(&self.headers_separator);
            }
            out.extend_from_slice(header.key);
            out.push(b':');
            self.print(header.value, self.headers_deserializer, out)?;
        }
        Ok(())
    }

    fn log(&self, message: &Message<'_>) {
        let text = |bytes: Option<&[u8]>| {
            bytes.map_or("null".into(), |bytes| String::from_utf8_lossy(bytes).into_owned())
        };
        let record = &message.record;
        tracing::info!(
            topic = message.topic,
            "{}:{}, key:{}, value:{}",
            message.timestamp_type.name(),
            record.timestamp,
            text(record.key),
            text(record.value)
        );
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use vltava_protocol::wire::records::{Batch, BatchBuilder, RecordHeader};

    fn format(properties: &[(&str, &str)]) -> String {
        let owned = properties.iter().map(|(name, value)| ((*name).into(), (*value).into()));
        let formatter = Formatter::new("DefaultMessageFormatter", &owned.collect());
        let mut builder = BatchBuilder::new().base_offset(7);
        let headers = [
            RecordHeader { key: b"a", value: Some(b"1") },
            RecordHeader { key: b"b", value: None },
        ];
        builder.append_with_headers(5, None, Some(b"v"), headers.into_iter());
        let bytes = builder.build();
        let batch = Batch::parse(&bytes).expect("a batch").expect("a whole one");
        let payload = batch.payload(1 << 20).expect("plain");
        let record = payload.records().next().expect("a record").expect("a good one");
        let timestamp_type = TimestampType::CreateTime;
        let message =
            Message { topic: "t", partition: 1, timestamp_type, deliveries: None, record };
        let mut out = Vec::new();
        formatter.format(&message, &mut out).expect("it can be read");
        String::from_utf8(out).expect("it is text")
    }

    #[test]
    fn the_parts_of_a_record_are_printed_in_order() {
        assert_eq!(format(&[]), "v\n");
        let all = [
            "print.timestamp",
            "print.partition",
            "print.offset",
            "print.delivery",
            "print.epoch",
            "print.headers",
            "print.key",
        ];
        assert_eq!(
            format(&all.map(|name| (name, "true"))),
            "CreateTime:5\tPartition:1\tOffset:7\tDelivery:NOT_PRESENT\tEpoch:NOT_PRESENT\ta:1,b:null\tnull\tv\n"
        );
        assert_eq!(
            format(&[
                ("print.key", "true"),
                ("key.separator", "@"),
                ("line.separator", "!"),
                ("null.literal", "NULL")
            ]),
            "NULL@v!"
        );
    }
}
