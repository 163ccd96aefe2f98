//! Finds the schemas of the keys and the values that a table's writer reads in one turn (one round
//! of reading and committing), and remembers them. Pure.
//!
//! A record names its schema in a *frame*: the schema registry's prefix with an id, in the data or
//! in a header. JSON without a frame may embed a schema of Kafka Connect, or have none.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use serde_json::Value;

use crate::connect;
use crate::debezium::{BARE_EVENT, BareEvent, Envelope};
use crate::mark::Kind;
use vltava_protocol::types::{Offset, PartitionId, TopicPartition};
use vltava_protocol::wire::records::Record;
use vltava_registry::{Origin, Progress, State, Strategy, TopicSchemas, Unusable};
use vltava_schemas::framing::{Frame, KEY_HEADER, SchemaId, VALUE_HEADER};
use vltava_schemas::typed::{Decoding, Shape};
use vltava_schemas::{Format, Schema, Strictness};

/// The estimate for the memory of a shape.
const SHAPE_BYTES: usize = 64 << 10;

/// The registry, as of a moment at which all records of the turn were in their logs.
pub(crate) struct Registry {
    pub(crate) state: State,
    /// For keys and for values.
    pub(crate) strategies: [Strategy; 2],
    /// The source of a mirrored topic, and how its schemas come here.
    pub(crate) source: Option<(String, Progress)>,
    /// The offsets at which the mirrored records end, if the mirror has stopped.
    pub(crate) stops: BTreeMap<PartitionId, Offset>,
}

/// A schema of keys or values.
pub(crate) struct Parsed {
    pub(crate) schema: Schema,
    /// The schema's id in the registry, if it is registered.
    pub(crate) id: Option<i32>,
    /// Whether the records' id may mean another schema.
    pub(crate) is_guessed: bool,
}

/// How a value holds its row. Only a table of last values looks for Debezium's events.
pub(crate) enum Wrapping {
    /// The value is the row.
    None,
    /// The value is an event, and its schema describes the whole event.
    Envelope(Envelope),
    /// The value is an event without a schema. The type describes only the row in it.
    BareEvent,
}

/// One type of keys or values. A Protobuf schema can have several, one for each of its messages.
pub(crate) struct RecordType {
    pub(crate) parsed: Arc<Parsed>,
    pub(crate) decoding: Decoding,
    pub(crate) wrapping: Wrapping,
    /// A number that no other type in the turn has.
    pub(crate) number: usize,
    /// In a table of last values: the fields with a default. `None` if the schema cannot tell.
    defaulted: Option<BTreeSet<String>>,
}

impl RecordType {
    /// The shape of what goes into the table: for an event, that of the row in it.
    pub(crate) fn shape(&self) -> &Shape {
        match &self.wrapping {
            Wrapping::Envelope(envelope) => &envelope.row,
            _ => &self.decoding.shape,
        }
    }

    /// Whether the database may have a default for the column of this `field`.
    pub(crate) fn may_have_default(&self, field: &str) -> bool {
        self.defaulted.as_ref().is_none_or(|fields| fields.contains(field))
    }

    /// Whether the values are the rows of a database: in events, or taken out of them by Debezium,
    /// which names their schema `TOPIC.Value`.
    pub(crate) fn has_database_rows(&self) -> bool {
        !matches!(self.wrapping, Wrapping::None)
            || self.decoding.name.as_ref().is_some_and(|name| name.ends_with(".Value"))
    }
}

/// A type, with the payload that has it.
pub(crate) type Typed<'a> = (Arc<RecordType>, &'a [u8]);

/// A schema with its types, or the reasons why they cannot be used.
struct Remembered {
    parsed: Result<Arc<Parsed>, String>,
    /// By the indexes of a Protobuf message.
    types: BTreeMap<Vec<i32>, Result<Arc<RecordType>, String>>,
}

/// The schemas of the keys, or those of the values.
#[derive(Default)]
struct Side {
    /// Whether the registry expects schemas here; `None` until it has been asked.
    are_expected: Option<bool>,
    /// By the bytes in a record that name the schema.
    by_name: BTreeMap<Vec<u8>, Remembered>,
}

/// The schemas that the records of one turn have used so far.
pub(crate) struct Schemas {
    registry: Registry,
    kind: Kind,
    /// For keys and for values, each for the cluster's own records and for mirrored ones.
    sides: [[Side; 2]; 2],
    /// The number of types so far. [`Self::forget`] keeps it, so no number is used twice.
    type_count: usize,
    /// An estimate of the memory that the remembered schemas and types take.
    pub(crate) bytes: usize,
}

fn never(why: impl ToString) -> Unusable {
    Unusable::Never(why.to_string())
}

impl Schemas {
    pub(crate) fn new(registry: Registry, kind: Kind) -> Self {
        Self { registry, kind, sides: Default::default(), type_count: 0, bytes: 0 }
    }

    /// Frees all remembered schemas.
    pub(crate) fn forget(&mut self) {
        self.sides = Default::default();
        self.bytes = 0;
    }

    /// Finds the type of a record's key or value, and the payload that has this type. Returns
    /// `None` if the key or value is null, or is meant to be bytes.
    ///
    /// The steps:
    ///
    /// 1. Decide whose schema ids the record has: this cluster's, or those of a mirror's source.
    /// 2. Find the bytes that name the schema.
    /// 3. Parse that schema, unless it is remembered under those bytes.
    /// 4. Choose the message within the schema, and build its type, unless that is remembered.
    pub(crate) fn find<'a>(
        &mut self,
        topic_partition: &TopicPartition,
        record: &Record<'a>,
        is_key: bool,
    ) -> Result<Option<Typed<'a>>, Unusable> {
        let (data, header_key) =
            if is_key { (record.key, KEY_HEADER) } else { (record.value, VALUE_HEADER) };
        let Some(data) = data else { return Ok(None) };
        let header = last_header(record, header_key);

        // The schema ids in mirrored records are those of the source cluster. If the mirror has
        // stopped, `stops` has for each partition the offset at which the mirrored records end.
        let Registry { state, strategies, source, stops } = &self.registry;
        let is_mirrored = source.is_some()
            && stops.get(&topic_partition.partition).is_none_or(|end| record.offset < *end);
        let source = if is_mirrored { source.as_ref() } else { None };
        let origin = source.map(|(cluster, progress)| Origin { cluster, progress: *progress });
        let side_index = if is_key { 0 } else { 1 };
        let subjects = TopicSchemas {
            state,
            topic: &topic_partition.topic,
            is_key,
            strategy: strategies[side_index],
            origin,
        };
        // There are four caches: for keys and for values, each for own and for mirrored records.
        let cache = &mut self.sides[side_index][usize::from(origin.is_some())];

        // Find `schema_key`, the bytes that name the schema: Connect's embedded schema, or a
        // frame's id. They are empty for bare JSON. A plain table, the kind that release 0.3.0 has
        // made, does not recognize JSON without a frame.
        let expects_frame =
            header.is_some() || *cache.are_expected.get_or_insert_with(|| subjects.are_expected());
        let is_last_value = self.kind == Kind::Last && !is_key;
        let is_json = header.is_none()
            && self.kind != Kind::Plain
            && matches!(data.trim_ascii_start(), [b'{' | b'[', ..]);
        let begins_like_frame = matches!(data, [0 | 1, ..]);
        let embedded = if is_json { connect::split(data) } else { None };
        let (schema_key, frame, payload) = match embedded {
            // JSON with Connect's schema.
            Some([schema, payload]) => (schema, None, payload),
            // JSON without a schema: a Debezium event, any other value, or a key, which stays
            // bytes.
            None if is_json && is_last_value && data.starts_with(BARE_EVENT) => {
                (BARE_EVENT, None, data)
            }
            None if is_json && !is_key => (&[][..], None, data),
            None if is_json => return Ok(None),
            // If the registry expects no schema, a key stays bytes. So does a last value, unless it
            // begins like a frame, with the byte 0 or 1.
            None if !expects_frame && is_key => return Ok(None),
            None if !expects_frame && is_last_value && !begins_like_frame => return Ok(None),
            None => {
                let frame = Frame::read(header, data).map_err(never)?;
                (id_bytes(&frame, header.unwrap_or(data)), Some(frame), data)
            }
        };

        // Parse each schema only once, and remember a failure too.
        if !cache.by_name.contains_key(schema_key) {
            let parsed = parse(&subjects, schema_key, frame.as_ref())
                .map_err(|unusable| unless_a_number(unusable, data, expects_frame))?
                .map(Arc::new);
            // `self.bytes` estimates the memory of all that is remembered.
            self.bytes += schema_key.len()
                + parsed.as_ref().map_or(SHAPE_BYTES, |parsed| parsed.schema.parsed_bytes());
            cache
                .by_name
                .insert(schema_key.to_vec(), Remembered { parsed, types: BTreeMap::new() });
        }
        let Remembered { parsed, types } =
            cache.by_name.get_mut(schema_key).expect("it was inserted above");
        let parsed = parsed.as_ref().map_err(never)?;

        // A Protobuf schema has several messages, and the frame's indexes choose one.
        let (indexes, payload) = match frame {
            Some(frame) => frame.payload(parsed.schema.format()).map_err(never)?,
            None => (Vec::new(), payload),
        };
        let record_type = types.entry(indexes).or_insert_with_key(|indexes| {
            self.bytes += SHAPE_BYTES;
            self.type_count += 1;
            let decoding = parsed
                .schema
                .decoding(indexes, self.kind != Kind::Plain)
                .map_err(|error| error.message)?;
            let wrapping =
                if is_last_value { find_wrapping(&decoding, schema_key) } else { Wrapping::None };
            let number = self.type_count;
            let text = embedded.map_or(parsed.schema.canonical().as_bytes(), |[schema, _]| schema);
            let defaulted = is_last_value.then(|| defaulted_fields(text)).flatten();
            let parsed = parsed.clone();
            Ok(Arc::new(RecordType { parsed, decoding, wrapping, number, defaulted }))
        });
        with_payload(record_type.clone().map_err(never)?, payload).map(Some)
    }
}

/// The bytes of `framed` that name the schema: the first one, and an id of 4 bytes or a GUID of 16.
fn id_bytes<'a>(frame: &Frame<'_>, framed: &'a [u8]) -> &'a [u8] {
    &framed[..if matches!(frame.id, SchemaId::Id(_)) { 5 } else { 17 }]
}

/// Ends the wait for the schema of `data` that are a long integer, and begin like a frame by chance.
fn unless_a_number(unusable: Unusable, data: &[u8], expects_frame: bool) -> Unusable {
    match unusable {
        Unusable::NotYet(why) if !expects_frame && data.len() == size_of::<i64>() => never(why),
        other => other,
    }
}

/// The names of the fields, at any depth, whose default is not null in a schema of Connect or Avro,
/// or in a JSON Schema. `None` for Protobuf, whose `text` is no JSON.
fn defaulted_fields(text: &[u8]) -> Option<BTreeSet<String>> {
    let schema: Value = serde_json::from_slice(text).ok()?;
    let mut names = BTreeSet::new();
    // Each node comes with its key, which is the field's name in a JSON Schema.
    let mut nodes = vec![("", &schema)];
    while let Some((key, node)) = nodes.pop() {
        match node {
            Value::Array(items) => nodes.extend(items.iter().map(|item| (key, item))),
            Value::Object(members) => {
                if !node["default"].is_null() {
                    let name = node["field"].as_str().or(node["name"].as_str()).unwrap_or(key);
                    names.insert(name.to_owned());
                }
                for (inner, member) in members {
                    nodes.push((if inner == "oneOf" { key } else { inner.as_str() }, member));
                }
            }
            _ => {}
        }
    }
    Some(names)
}

/// Tells whether the values of a table of last values are Debezium's events. Such a table stores
/// the row within an event, and not its envelope.
fn find_wrapping(decoding: &Decoding, schema_key: &[u8]) -> Wrapping {
    match Envelope::find(&decoding.shape) {
        Some(envelope) => Wrapping::Envelope(envelope),
        None if schema_key == BARE_EVENT => Wrapping::BareEvent,
        None => Wrapping::None,
    }
}

/// The value of the record's last header with this key.
fn last_header<'a>(record: &Record<'a>, key: &str) -> Option<&'a [u8]> {
    record.headers.filter(|header| header.key == key.as_bytes()).last()?.value
}

/// Pairs a type with the part of `payload` that it describes.
fn with_payload(record_type: Arc<RecordType>, payload: &[u8]) -> Result<Typed<'_>, Unusable> {
    if matches!(record_type.wrapping, Wrapping::BareEvent) {
        let row = BareEvent::read(payload).map_err(never)?.row();
        return Ok((record_type, row));
    }
    Ok((record_type, payload))
}

/// Finds and parses the schema of a `frame`, or without a frame that of a JSON record. For JSON,
/// `name` is Connect's embedded schema, [`BARE_EVENT`], or empty if the record has no schema.
///
/// The outer error says that the schema was not found. The inner error says that it cannot be
/// parsed, and is worth remembering.
fn parse(
    subjects: &TopicSchemas<'_>,
    name: &[u8],
    frame: Option<&Frame<'_>>,
) -> Result<Result<Parsed, String>, Unusable> {
    // `text` is the JSON Schema to use if none is registered.
    let (registered, text) = match (frame, name) {
        (Some(frame), _) => (Some(subjects.find(frame)?), String::new()),
        (None, [] | BARE_EVENT) => (subjects.newest_json_schema(), "{}".to_owned()),
        (None, _) => {
            (None, connect::json_schema(&serde_json::from_slice(name).map_err(never)?).to_string())
        }
    };

    let Some(registered) = registered else {
        let parsed = Schema::parse(Format::Json, &text, &[], Strictness::Lenient)
            .map(|schema| Parsed { schema, id: None, is_guessed: false })
            .map_err(|error| error.message);
        return Ok(parsed);
    };
    let id = Some(registered.id);
    let is_guessed = registered.is_guessed;
    Ok(registered.parsed.map(|schema| Parsed { schema, id, is_guessed }))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn defaults_are_found_in_each_kind_of_schema() {
        for schema in [
            r#"{"fields":[{"field":"a"},{"field":"b","name":"io.debezium.time.Date","default":0}]}"#,
            r#"{"name":"Value","fields":[{"name":"a","default":null},{"name":"b","default":7}]}"#,
            r#"{"properties":{"a":{},"b":{"oneOf":[{"type":"null"},{"default":false}]}}}"#,
        ] {
            assert_eq!(defaulted_fields(schema.as_bytes()), Some(["b".to_owned()].into()));
        }
        assert_eq!(defaulted_fields(b"message Value {}"), None);
    }

    #[test]
    fn a_long_integer_waits_for_no_schema_unless_one_is_expected() {
        let waits = |data: &[u8], expects_frame| {
            let unknown = Unusable::NotYet(String::new());
            matches!(unless_a_number(unknown, data, expects_frame), Unusable::NotYet(_))
        };
        assert!(!waits(&[0; 8], false));
        assert!(waits(&[0; 8], true) && waits(&[0; 9], false));
    }
}
