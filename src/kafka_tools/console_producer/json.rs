//! A line of JSON as a record, in the form that `console-consumer --json` prints, or in that which the console
//! exports. A line that could mean two things is refused.

use std::collections::HashMap;
use std::collections::hash_map::Entry;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde::{Deserialize, Deserializer};
use serde_json::Value;
use serde_json::value::RawValue;

use super::options::Options;
use super::schemas;
use vltava_protocol::extensions::header::MASKED;
use vltava_protocol::types::Millis;
use vltava_schemas::Format;
use vltava_schemas::catalog::{Catalog, Choice, Naming, Part, Readers, Style, Writer};
use vltava_schemas::framing::Frame;
use vltava_tools::clients::registry::{self, Registry};
use vltava_tools::options::Exception;
use vltava_tools::tool::{Properties, property};

/// A key or a value; `None` is null.
type NullableBytes = Option<Vec<u8>>;

/// The fields of a line. The topic, the partition and the offset are accepted, but not used.
#[derive(Default, Deserialize)]
#[serde(deny_unknown_fields)]
struct Fields<'a> {
    #[serde(borrow, default, deserialize_with = "present")]
    key: Option<&'a RawValue>,
    key_base64: Option<String>,
    key_schema_id: Option<Value>,
    #[serde(default)]
    key_other_message: bool,
    #[serde(borrow, default, deserialize_with = "present")]
    value: Option<&'a RawValue>,
    value_base64: Option<String>,
    value_schema_id: Option<Value>,
    #[serde(default)]
    value_other_message: bool,
    #[serde(borrow)]
    headers: Option<Vec<Header<'a>>>,
    timestamp: Option<Millis>,
    #[serde(rename = "topic")]
    _topic: Option<String>,
    #[serde(rename = "partition")]
    _partition: Option<i32>,
    #[serde(rename = "offset")]
    _offset: Option<i64>,
    /// The marks of a line that the console has exported; none for any other line.
    #[serde(skip)]
    marks: Option<Vec<String>>,
}

/// A line that the console has exported. Its keys, values and headers are each null, a text, or [`Binary`].
/// The text of one that has a schema is its JSON, and its bytes are in a field of their own.
#[derive(Deserialize)]
struct Exported<'a> {
    #[serde(borrow)]
    key: &'a RawValue,
    key_base64: Option<String>,
    #[serde(borrow)]
    value: &'a RawValue,
    value_base64: Option<String>,
    #[serde(borrow)]
    headers: Vec<(&'a RawValue, &'a RawValue)>,
    timestamp: Option<Millis>,
    marks: Vec<String>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Binary {
    base64: String,
}

impl<'a> From<Exported<'a>> for Fields<'a> {
    fn from(line: Exported<'a>) -> Self {
        let split = |json: &'a RawValue, base64: Option<String>| match serde_json::from_str::<Binary>(
            json.get(),
        ) {
            Ok(binary) => (None, Some(binary.base64)),
            Err(_) => (Some(json), base64),
        };
        let headers = line.headers.into_iter().map(|(key, value)| {
            let (value, value_base64) = split(value, None);
            Header { key: Some(key), key_base64: None, value, value_base64 }
        });
        let (key, key_base64) = split(line.key, line.key_base64);
        let (value, value_base64) = split(line.value, line.value_base64);
        Self {
            key,
            key_base64,
            value,
            value_base64,
            headers: Some(headers.collect()),
            timestamp: line.timestamp,
            marks: Some(line.marks),
            ..Self::default()
        }
    }
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields, expecting = "a header with key and value")]
struct Header<'a> {
    #[serde(borrow, default, deserialize_with = "present")]
    key: Option<&'a RawValue>,
    key_base64: Option<String>,
    #[serde(borrow, default, deserialize_with = "present")]
    value: Option<&'a RawValue>,
    value_base64: Option<String>,
}

/// Deserialises a field so that `null` becomes `Some`, and only a missing field is `None`.
fn present<'de, D: Deserializer<'de>>(from: D) -> Result<Option<&'de RawValue>, D::Error> {
    <&RawValue>::deserialize(from).map(Some)
}

/// The fields of a key or a value.
struct Content<'a> {
    json: Option<&'a RawValue>,
    base64: Option<String>,
    schema_id: Option<Value>,
    /// Whether it is a Protobuf message other than the first of its schema.
    is_other_message: bool,
    /// Whether the console has exported it.
    is_exported: bool,
}

/// The record that a line describes.
pub(super) struct Read {
    /// `None` if the time of sending is to be used.
    pub(super) timestamp: Option<Millis>,
    pub(super) key: NullableBytes,
    pub(super) value: NullableBytes,
    pub(super) headers: Vec<(Vec<u8>, NullableBytes)>,
}

/// Reads lines of JSON, and caches the schemas that they name.
pub(super) struct JsonReader {
    topic: String,
    properties: Properties,
    /// The format of values that name no schema.
    format: Option<Format>,
    keeps_timestamps: bool,
    allows_masked: bool,
    /// `None` if no registry is known.
    catalog: Option<Catalog<Registry>>,
    readers: Readers,
    /// The writers by schema id. `None` stands for the schema in the reader properties.
    writers: HashMap<(Part, Option<i32>), Writer>,
    /// The writers for the latest version of the topic's subjects; `None` if there is no subject.
    latest: HashMap<Part, Option<Writer>>,
}

impl JsonReader {
    pub(super) fn new(options: &Options) -> Result<Self, Exception> {
        let has_registry = options.format.is_some() || registry::is_named(&options.reader);
        let catalog = if has_registry { Some(registry::catalog(&options.reader)?) } else { None };
        Ok(Self {
            topic: options.topic.clone(),
            properties: options.reader.clone(),
            format: options.format,
            keeps_timestamps: options.keeps_timestamps,
            allows_masked: options.allows_masked,
            catalog,
            readers: Readers::default(),
            writers: HashMap::new(),
            latest: HashMap::new(),
        })
    }

    /// Converts a line to a record. The error tells the user what is wrong with the line.
    pub(super) async fn read(&mut self, line: &[u8]) -> Result<Read, String> {
        let fields = parse(line)?;
        let mut headers = Vec::new();
        for header in fields.headers.unwrap_or_default() {
            let key = bytes_without_schema("key", header.key, header.key_base64)?;
            let value = bytes_without_schema("value", header.value, header.value_base64)?;
            headers.push((key.ok_or("a header needs a key")?, value));
        }
        let is_exported = fields.marks.is_some();
        let has_mark = |mark: &str| fields.marks.iter().flatten().any(|given| given == mark);
        if has_mark("aborted") {
            let why = "the record's transaction was aborted: remove the line, or its mark to send it all the same";
            return Err(why.to_owned());
        }
        // If a reader lacks the right to some fields, the broker removes them and marks the record
        // with this header. Sending such a record on would silently lose data.
        let is_masked =
            has_mark("masked") || headers.iter().any(|(key, _)| key == MASKED.as_bytes());
        if is_masked && !self.allows_masked {
            let why = "the record was masked for its reader, and lacks data: --allow-masked sends it as it is";
            return Err(why.to_owned());
        }

        let timestamp = match fields.timestamp {
            _ if !self.keeps_timestamps => None,
            // This is the range of present-day times in seconds. As milliseconds they would lie in
            // January 1970, and retention would delete the record at once.
            Some(time @ 1_000_000_000..10_000_000_000) => {
                return Err(format!("the timestamp {time} is in seconds: multiply it by 1000"));
            }
            // Any other time from 0 on is valid, and so is -1, which means "no timestamp".
            Some(time @ -1..) => Some(time),
            _ => {
                return Err("--keep-timestamps needs a timestamp in milliseconds since 1970".into());
            }
        };

        let key = Content {
            json: fields.key,
            base64: fields.key_base64,
            schema_id: fields.key_schema_id,
            is_other_message: fields.key_other_message,
            is_exported,
        };
        let value = Content {
            json: fields.value,
            base64: fields.value_base64,
            schema_id: fields.value_schema_id,
            is_other_message: fields.value_other_message,
            is_exported,
        };
        let key = self.encode(Part::Key, key, &mut headers).await?;
        let value = self.encode(Part::Value, value, &mut headers).await?;
        Ok(Read { timestamp, key, value, headers })
    }

    /// Returns the bytes of a key or a value, which the line gives as JSON, as base64, or as both:
    ///
    /// 1. Both, with a schema id: the base64 bytes, after a check that they match the JSON.
    /// 2. JSON with a named schema: encoded by that schema. The id becomes a prefix, and any header
    ///    with a schema id for this part is removed from `headers`.
    /// 3. A JSON object or array otherwise: encoded by the topic's latest schema, if there is one.
    /// 4. Anything else: the text of a string, other JSON as written, or the base64 bytes.
    async fn encode(
        &mut self,
        part: Part,
        content: Content<'_>,
        headers: &mut Vec<(Vec<u8>, NullableBytes)>,
    ) -> Result<NullableBytes, String> {
        let Content { json, base64, schema_id, is_other_message, is_exported } = content;
        let name = part.name();
        let has_schema = schema_id.is_some() || (part == Part::Value && self.format.is_some());
        match (json, base64) {
            // The consumer and the console give both forms. The original bytes are sent, if they match the JSON.
            (Some(json), Some(base64)) if schema_id.is_some() || is_exported => {
                let bytes = from_base64(name, &base64)?;
                let header = headers.iter().rfind(|(key, _)| key == part.header());
                let header = header.and_then(|(_, id)| id.as_deref());
                let shown = match serde_json::from_str::<String>(json.get()) {
                    Ok(text) if is_exported => (text, Style::Readable),
                    _ => (json.get().to_owned(), Style::Exact),
                };
                self.check_bytes_match_json(part, header, &bytes, shown).await?;
                Ok(Some(bytes))
            }
            // A schema is named, so the JSON is encoded by it.
            (Some(json), None) if has_schema && json.get() != "null" => {
                // A Protobuf schema may define several messages. The line only says that the record
                // was not the first one, so the user must tell which it is.
                let message = format!("{name}.schema.full.name");
                if is_other_message && property(&self.properties, &message).is_none() {
                    return Err(format!(
                        "name the Protobuf message in the reader property {message}"
                    ));
                }
                // The id is written as a prefix. An old id in a header must go, because readers
                // prefer it.
                headers.retain(|(key, _)| key != part.header());
                let encoded = self.writer(part, schema_id).await?.encode(json.get().as_bytes());
                encoded.map(Some).map_err(|why| format!("the {name} cannot be encoded: {why}"))
            }
            // An object or an array is encoded by the schema of the topic, if the topic has one.
            (Some(json), None) if json.get().starts_with(['{', '[']) => {
                match self.latest_writer(part).await? {
                    Some(writer) => {
                        let encoded = writer.encode(json.get().as_bytes());
                        encoded.map(Some).map_err(|why| {
                            format!("the {name} does not fit {}: {why}", writer.subject)
                        })
                    }
                    None => bytes_without_schema(name, Some(json), None),
                }
            }
            (json, base64) => bytes_without_schema(name, json, base64),
        }
    }

    /// Checks that `bytes` still decode to the `json` beside them. Somebody may have edited the
    /// JSON, and the schema id in the bytes may mean another schema in this registry.
    ///
    /// `header` is the value of the record's header with the schema id, if the id is not in the
    /// bytes.
    async fn check_bytes_match_json(
        &mut self,
        part: Part,
        header: Option<&[u8]>,
        bytes: &[u8],
        (json, style): (String, Style),
    ) -> Result<(), String> {
        let name = part.name();
        let topic_part = (self.topic.as_str(), part);
        let unreadable = |why: String| format!("{name}_base64 cannot be read by its schema: {why}");
        let id = Frame::read(header, bytes).map_err(|why| unreadable(why.message))?.id;
        let catalog = self.catalog.as_ref().ok_or_else(|| no_registry(name))?;
        self.readers.learn(catalog, topic_part, id).await.map_err(|why| unreadable(why.message))?;
        let decoded = self
            .readers
            .decode(topic_part, header, bytes, style)
            .map_err(|why| unreadable(why.message))?
            .value
            .to_string();

        // The same value may be spelled differently, so texts that differ are compared as JSON.
        if decoded == json {
            return Ok(());
        }
        if let Ok(from_bytes) = serde_json::from_str::<Value>(&decoded)
            && let Ok(given) = serde_json::from_str::<Value>(&json)
            && is_same_json(&from_bytes, &given)
        {
            return Ok(());
        }
        Err(format!(
            "{name} and {name}_base64 differ by this registry's schema: remove one of them"
        ))
    }

    /// Returns the writer for the latest version of the topic's subject, or `None` without a
    /// registry or without such a subject. It is looked up because plain text in a topic with a
    /// schema would stop the topic's consumers.
    async fn latest_writer(&mut self, part: Part) -> Result<Option<&Writer>, String> {
        let Some(catalog) = &self.catalog else { return Ok(None) };
        if let Entry::Vacant(entry) = self.latest.entry(part) {
            let topic = self.topic.as_str();
            let writer = match catalog
                .writer((topic, part), &Naming::Topic, &Choice::Version(-1), None)
                .await
            {
                Ok(writer) => Some(writer),
                Err(refusal) if refusal.is_missing() => None,
                Err(why) => return Err(format!("{}: {why}", part.subject(topic))),
            };
            entry.insert(writer);
        }
        Ok(self.latest.get(&part).and_then(Option::as_ref))
    }

    /// Returns the encoder for the schema `id` from a line, or without an id for the schema that
    /// the reader properties describe. Encoders are cached, so the registry is asked once for each.
    async fn writer(&mut self, part: Part, id: Option<Value>) -> Result<&Writer, String> {
        let name = part.name();
        let id = match id {
            Some(id) => {
                let number = id.as_i64().and_then(|id| i32::try_from(id).ok());
                Some(number.ok_or_else(|| {
                    format!("{name}_schema_id must be a number to encode the {name}")
                })?)
            }
            None => None,
        };

        let catalog = self.catalog.as_ref().ok_or_else(|| no_registry(name))?;
        let entry = match self.writers.entry((part, id)) {
            Entry::Occupied(cached) => return Ok(cached.into_mut()),
            Entry::Vacant(entry) => entry,
        };

        let topic = self.topic.as_str();
        let properties = &self.properties;
        let format = self.format.unwrap_or(Format::Avro);
        let schema_properties = schemas::SchemaProperties { format, topic, part, properties };
        let writer = match id {
            None => schema_properties.writer(catalog).await.map_err(|thrown| thrown.message)?,
            Some(id) => {
                let naming = schema_properties.naming().map_err(|thrown| thrown.message)?;
                let choice = Choice::Id(id);
                let message = schema_properties.get("schema.full.name");
                let writer = catalog.writer((topic, part), &naming, &choice, message).await;
                writer.map_err(|why| format!("{name}_schema_id {id}: {why}"))?
            }
        };
        Ok(entry.insert(writer))
    }
}

/// Parses a line, which must be one JSON object with a value.
fn parse(line: &[u8]) -> Result<Fields<'_>, String> {
    schemas::check_start(line).map_err(|_| "the input is UTF-16: save it as UTF-8")?;
    let line = std::str::from_utf8(line).map_err(|_| "the line is not UTF-8: save it as that")?;
    if !line.trim_start().starts_with('{') {
        return Err(r#"each line must be one object, such as {"key":"k","value":"v"}"#.to_owned());
    }
    let read = serde_json::from_str::<Fields<'_>>(line).or_else(|error| {
        serde_json::from_str::<Exported<'_>>(line).map(Fields::from).map_err(|_| error)
    });
    let fields = read.map_err(|error| {
        if error.is_eof() {
            "the object does not end in its line".to_owned()
        } else {
            error.to_string().replace(" at line 1 column ", " at column ")
        }
    })?;
    if fields.value.is_none() && fields.value_base64.is_none() {
        return Err(r#"there is no value: a tombstone has "value":null"#.to_owned());
    }
    Ok(fields)
}

/// Returns the bytes of a field without a schema: the text of a string, or other JSON as written.
fn bytes_without_schema(
    name: &str,
    json: Option<&RawValue>,
    base64: Option<String>,
) -> Result<NullableBytes, String> {
    match (json.map(RawValue::get), base64) {
        (Some(_), Some(_)) => Err(format!("{name} and {name}_base64 exclude each other")),
        (None, Some(base64)) => from_base64(name, &base64).map(Some),
        (None | Some("null"), None) => Ok(None),
        (Some(text), None) if text.starts_with('"') => serde_json::from_str::<String>(text)
            .map(|text| Some(text.into_bytes()))
            .map_err(|_| format!("{name} has an escape that is no character")),
        (Some(text), None) => Ok(Some(text.as_bytes().to_vec())),
    }
}

fn from_base64(name: &str, text: &str) -> Result<Vec<u8>, String> {
    STANDARD.decode(text).map_err(|why| format!("{name}_base64 is not base64: {why}"))
}

fn no_registry(name: &str) -> String {
    format!(
        "the {name} has a schema: name the registry in a profile, or in the reader property {}",
        registry::URL
    )
}

/// Compares JSON so that 1.0 equals 1, since programs such as jq print the former as the latter.
fn is_same_json(left: &Value, right: &Value) -> bool {
    match (left, right) {
        (Value::Number(a), Value::Number(b)) if a.is_f64() || b.is_f64() => {
            a.as_f64() == b.as_f64()
        }
        (Value::Array(a), Value::Array(b)) => {
            a.len() == b.len() && a.iter().zip(b).all(|(a, b)| is_same_json(a, b))
        }
        (Value::Object(a), Value::Object(b)) => {
            a.len() == b.len()
                && a.iter().all(|(key, a)| b.get(key).is_some_and(|b| is_same_json(a, b)))
        }
        _ => left == right,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(line: &str) -> Result<Read, String> {
        let args = crate::testing::words("-b 127.0.0.1:1 --topic t --json --keep-timestamps");
        let options = super::super::options::parse(&super::super::USAGE, &args, None).unwrap();
        let mut reader = JsonReader::new(&options).unwrap();
        vltava_tools::tool::run(reader.read(line.as_bytes()))
    }

    #[test]
    fn an_export_of_the_console_is_read() {
        let line = r#"{"topic":"t","partition":0,"offset":7,"timestamp":5,"key":null,"value":{"base64":"/w=="},
            "headers":[["a","b"],["c",{"base64":"AA=="}],["d",null]],"marks":[]}"#;
        let Read { timestamp, key, value, headers } = read(line).unwrap();
        assert_eq!((timestamp, key, value), (Some(5), None, Some(vec![0xff])));
        let expected = [(b'a', Some(vec![b'b'])), (b'c', Some(vec![0])), (b'd', None)];
        assert_eq!(headers, expected.map(|(key, value)| (vec![key], value)));

        for mark in ["aborted", "masked"] {
            let marked = line.replace("[]}", &format!("[\"{mark}\"]}}"));
            assert!(read(&marked).is_err_and(|why| why.contains(mark)), "{mark}");
        }
    }
}
