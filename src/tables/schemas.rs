//! Finds the schemas of the keys and the values of one turn, and remembers them. Pure.

use std::collections::BTreeMap;
use std::sync::Arc;

use crate::connect::{self, BARE_EVENT, EVENT_SCHEMA, Envelope};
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
    /// The offsets at which its records end, if the mirror has stopped.
    pub(crate) stops: BTreeMap<PartitionId, Offset>,
}

pub(crate) struct Parsed {
    pub(crate) schema: Schema,
    /// Its id in the registry.
    pub(crate) id: Option<i32>,
    /// Whether the records' id may mean another schema.
    pub(crate) is_guessed: bool,
}

/// One type of records.
pub(crate) struct Known {
    pub(crate) parsed: Arc<Parsed>,
    pub(crate) decoding: Decoding,
    pub(crate) envelope: Option<Envelope>,
    /// It differs from that of any other type in the turn.
    pub(crate) number: usize,
}

impl Known {
    pub(crate) fn shape(&self) -> &Shape {
        self.envelope.as_ref().map_or(&self.decoding.shape, |it| &it.row)
    }
}

/// A type, with the payload that has it.
pub(crate) type Typed<'a> = (Arc<Known>, &'a [u8]);

struct Remembered {
    parsed: Result<Arc<Parsed>, String>,
    /// By the indexes of a Protobuf message.
    types: BTreeMap<Vec<i32>, Result<Arc<Known>, String>>,
}

#[derive(Default)]
struct Side {
    are_expected: Option<bool>,
    /// By the bytes that name a schema.
    all: BTreeMap<Vec<u8>, Remembered>,
}

pub(crate) struct Schemas {
    registry: Registry,
    kind: Kind,
    /// For keys and for values, each for the cluster's own records and for mirrored ones.
    sides: [[Side; 2]; 2],
    types: usize,
    /// The memory of all that is remembered.
    pub(crate) bytes: usize,
}

fn never(why: impl ToString) -> Unusable {
    Unusable::Never(why.to_string())
}

impl Schemas {
    pub(crate) fn new(registry: Registry, kind: Kind) -> Self {
        Self { registry, kind, sides: Default::default(), types: 0, bytes: 0 }
    }

    pub(crate) fn forget(&mut self) {
        (self.sides, self.bytes) = Default::default();
    }

    /// The type of a record's key or value; none if it is null, or is meant to be bytes.
    pub(crate) fn find<'a>(
        &mut self,
        at: &TopicPartition,
        record: &Record<'a>,
        is_key: bool,
    ) -> Result<Option<Typed<'a>>, Unusable> {
        let (data, header) =
            if is_key { (record.key, KEY_HEADER) } else { (record.value, VALUE_HEADER) };
        let Some(data) = data else { return Ok(None) };
        let header =
            record.headers.filter(|it| it.key == header.as_bytes()).last().and_then(|it| it.value);
        let Registry { state, strategies, source, stops } = &self.registry;
        let source = source
            .as_ref()
            .filter(|_| stops.get(&at.partition).is_none_or(|end| record.offset < *end));
        let origin = source.map(|(cluster, progress)| Origin { cluster, progress: *progress });
        let subjects = TopicSchemas {
            state,
            topic: &at.topic,
            is_key,
            strategy: strategies[usize::from(!is_key)],
            origin,
        };
        let side = &mut self.sides[usize::from(!is_key)][usize::from(origin.is_some())];
        let is_expected =
            header.is_some() || *side.are_expected.get_or_insert_with(|| subjects.are_expected());
        let is_last = self.kind == Kind::Last && !is_key;
        let is_json = header.is_none()
            && self.kind != Kind::Plain
            && matches!(data.trim_ascii_start(), [b'{' | b'[', ..]);
        let (name, frame, payload) = match is_json.then(|| connect::split(data)) {
            Some(Some([schema, payload])) => (schema, None, payload),
            Some(None) if is_last && data.starts_with(BARE_EVENT) => (BARE_EVENT, None, data),
            Some(None) if !is_key => (&[][..], None, data),
            Some(None) => return Ok(None),
            None if !is_expected && (is_key || (is_last && !matches!(data, [0 | 1, ..]))) => {
                return Ok(None);
            }
            None => {
                let frame = Frame::read(header, data).map_err(never)?;
                let length = if matches!(frame.id, SchemaId::Id(_)) { 5 } else { 17 };
                (&header.unwrap_or(data)[..length], Some(frame), data)
            }
        };
        if !side.all.contains_key(name) {
            let parsed = parse(&subjects, name, frame.as_ref())?.map(Arc::new);
            self.bytes +=
                name.len() + parsed.as_ref().map_or(SHAPE_BYTES, |it| it.schema.parsed_bytes());
            side.all.insert(name.to_vec(), Remembered { parsed, types: BTreeMap::new() });
        }
        let Remembered { parsed, types } = side.all.get_mut(name).expect("it was inserted above");
        let parsed = parsed.as_ref().map_err(never)?;
        let inner = frame.map(|it| it.payload(parsed.schema.format()).map_err(never));
        let (indexes, payload) = inner.transpose()?.unwrap_or((Vec::new(), payload));
        let known = types.entry(indexes).or_insert_with_key(|indexes| {
            self.bytes = self.bytes + SHAPE_BYTES;
            self.types = self.types + 1;
            let decoding = parsed
                .schema
                .decoding(indexes, self.kind != Kind::Plain)
                .map_err(|it| it.message)?;
            let envelope = Envelope::of(&decoding.shape).filter(|_| is_last);
            Ok(Arc::new(Known { parsed: parsed.clone(), decoding, envelope, number: self.types }))
        });
        Ok(Some((known.clone().map_err(never)?, payload)))
    }
}

/// The schema of a frame, or else of JSON: `name` is Connect's schema, or empty if the record has none.
fn parse(
    subjects: &TopicSchemas<'_>,
    name: &[u8],
    frame: Option<&Frame<'_>>,
) -> Result<Result<Parsed, String>, Unusable> {
    let (registered, text) = match (frame, name) {
        (Some(frame), _) => (Some(subjects.find(frame)?), String::new()),
        (None, []) => (subjects.newest_of_json(), "{}".to_owned()),
        (None, BARE_EVENT) => (subjects.newest_of_json(), EVENT_SCHEMA.to_owned()),
        (None, _) => {
            (None, connect::json_schema(&serde_json::from_slice(name).map_err(never)?).to_string())
        }
    };
    let (parsed, id, is_guessed) = match registered {
        Some(it) => (it.parsed, Some(it.id), it.is_guessed),
        None => (
            Schema::parse(Format::Json, &text, &[], Strictness::Lenient).map_err(|it| it.message),
            None,
            false,
        ),
    };
    Ok(parsed.map(|schema| Parsed { schema, id, is_guessed }))
}
