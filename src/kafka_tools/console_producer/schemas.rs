//! Keys and values in JSON as records with a schema, with the properties of Confluent's `…MessageReader` classes.

use serde_json::{Value, json};

use super::line::Line;
use vltava_schemas::Format;
use vltava_schemas::catalog::{Catalog, Choice, Naming, Part, Refusal, Writer};
use vltava_schemas::framing::SchemaId;
use vltava_tools::clients::client_config::config_exception;
use vltava_tools::clients::registry::{self, Registry, serialization};
use vltava_tools::options::Exception;
use vltava_tools::tool::{Properties, property};
use vltava_tools::user_file;

/// The encoding of keys.
enum Keys {
    Schema(Writer),
    Text,
    /// An integer of this many bytes.
    Number(usize),
}

/// Encodes keys and values by their schemas in the registry.
pub(super) struct Encoding {
    keys: Keys,
    values: Writer,
}

impl Encoding {
    /// Finds or registers the schemas for the values of `topic`, and for its keys if they have one.
    pub(super) async fn new(
        format: Format,
        topic: &str,
        properties: &Properties,
    ) -> Result<Self, Exception> {
        let catalog = registry::catalog(properties)?;
        let properties_for = |part| SchemaProperties { format, topic, part, properties };

        // `key.serializer` can make the keys plain texts, or numbers of 2, 4 or 8 bytes.
        // Confluent's serializers for schemas have names that begin with `Kafka`. With such a
        // serializer, or without any, keys have a schema if the lines have keys (`parse.key`).
        let serializer = property(properties, "key.serializer");
        let keys = match serializer.and_then(|class| class.trim().rsplit('.').next()) {
            Some("StringSerializer") => Keys::Text,
            Some("ShortSerializer") => Keys::Number(2),
            Some("IntegerSerializer") => Keys::Number(4),
            Some("LongSerializer") => Keys::Number(8),
            Some(class) if !class.starts_with("Kafka") => {
                return Err(config_exception(format!(
                    "key.serializer={class} is not supported: use StringSerializer, ShortSerializer, \
                     IntegerSerializer, LongSerializer, or a schema"
                )));
            }
            _ if is_true(properties, "parse.key") => {
                Keys::Schema(properties_for(Part::Key).writer(&catalog).await?)
            }
            _ => Keys::Text,
        };
        Ok(Self { keys, values: properties_for(Part::Value).writer(&catalog).await? })
    }

    /// Encodes the key and the value of an input line by their schemas.
    pub(super) fn encode(
        &self,
        line: &Line<'_>,
        number: usize,
    ) -> Result<[Option<Vec<u8>>; 2], Exception> {
        let key = line.key.map(|key| match &self.keys {
            Keys::Schema(writer) => writer.encode(key),
            Keys::Text => Ok(key.to_vec()),
            Keys::Number(size) => encode_integer(key, *size),
        });
        let value = line.value.map(|value| self.values.encode(value));
        let wrong = |part: &str, why| {
            serialization(format!("The {part} in line {number} cannot be encoded: {why}"))
        };
        Ok([
            key.transpose().map_err(|why| wrong("key", why))?,
            value.transpose().map_err(|why| wrong("value", why))?,
        ])
    }
}

/// Refuses an input whose first line is UTF-16: its lines would be split in the middle of characters.
pub(super) fn check_start(line: &[u8]) -> Result<(), Exception> {
    match line {
        [0xff, 0xfe, ..]
        | [0xfe, 0xff, ..]
        | [1..=255, 0, 1..=255, 0, ..]
        | [0, 1..=255, 0, 1..=255, ..] => {
            Err(serialization("The input is UTF-16: save it as UTF-8.".to_owned()))
        }
        _ => Ok(()),
    }
}

/// Encodes a decimal `text` as a signed big-endian integer of `size` bytes.
fn encode_integer(text: &[u8], size: usize) -> Result<Vec<u8>, Refusal> {
    let number = String::from_utf8_lossy(text)
        .trim()
        .parse::<i64>()
        .ok()
        // The number fits if all bits from its sign bit upwards are equal.
        .filter(|number| matches!(number >> (size * 8 - 1), 0 | -1))
        .ok_or_else(|| Refusal::invalid(format!("it is not an integer of {size} bytes")))?;
    Ok(number.to_be_bytes()[8 - size..].to_vec())
}

fn is_true(properties: &Properties, name: &str) -> bool {
    property(properties, name).is_some_and(vltava_config::is_true)
}

/// The properties of the schema of keys or values.
pub(super) struct SchemaProperties<'a> {
    pub(super) format: Format,
    pub(super) topic: &'a str,
    pub(super) part: Part,
    pub(super) properties: &'a Properties,
}

impl SchemaProperties<'_> {
    /// The property `key.NAME` or `value.NAME`.
    pub(super) fn get(&self, name: &str) -> Option<&str> {
        property(self.properties, &format!("{}.{name}", self.part.name())).map(str::trim)
    }

    /// The text of a property, or of the file that the property with the suffix `.file` names.
    fn text(&self, name: &str) -> Result<Option<String>, Exception> {
        match self.get(name) {
            Some(text) => Ok(Some(text.to_owned())),
            None => self.get(&format!("{name}.file")).map(user_file::read_text).transpose(),
        }
    }

    fn wrong(&self, name: &str, why: &str) -> Exception {
        config_exception(format!("{}.{name} {why}", self.part.name()))
    }

    pub(super) fn naming(&self) -> Result<Naming, Exception> {
        const NAME: &str = "subject.name.strategy";
        match self.get(NAME).and_then(|class| class.rsplit('.').next()) {
            None | Some("TopicNameStrategy" | "AssociatedNameStrategy") => Ok(Naming::Topic),
            Some("RecordNameStrategy") => Ok(Naming::Record),
            Some("TopicRecordNameStrategy") => Ok(Naming::TopicRecord),
            Some(_) => Err(self.wrong(
                NAME,
                "must be TopicNameStrategy, RecordNameStrategy or TopicRecordNameStrategy",
            )),
        }
    }

    /// Returns the schema in the properties, as the JSON that the registry's API uses for a schema.
    fn described(&self) -> Result<Option<Value>, Exception> {
        let Some(text) = self.text("schema")? else { return Ok(None) };
        let mut described = json!({"schema": text, "schemaType": self.format.name()});
        for (name, field) in
            [("refs", "references"), ("metadata", "metadata"), ("rule.set", "ruleSet")]
        {
            if let Some(text) = self.text(name)? {
                let value = serde_json::from_str(&text);
                described[field] =
                    value.map_err(|error| self.wrong(name, &format!("is not JSON: {error}")))?;
            }
        }
        Ok(Some(described))
    }

    /// Returns the encoder for the schema that the properties select, for keys or for values.
    ///
    /// The schema is named by `schema.id`, or is given as text, or else is the subject's latest
    /// version. As with Confluent's serializers, a named or given schema is registered under the
    /// subject unless `auto.register.schemas=false`. If nothing is registered,
    /// `use.latest.version=true` overrides a named or given schema.
    pub(super) async fn writer(&self, catalog: &Catalog<Registry>) -> Result<Writer, Exception> {
        if self
            .get("schema.id.serializer")
            .is_some_and(|class| !class.ends_with("PrefixSchemaIdSerializer"))
        {
            return Err(
                self.wrong("schema.id.serializer", "is not supported: ids are written as a prefix")
            );
        }

        let failed = |refusal| {
            let part = self.part.name();
            serialization(format!(
                "There is no schema for the {part}s of {}: {refusal}",
                self.topic
            ))
        };
        let is_off =
            |name| property(self.properties, name).is_some() && !is_true(self.properties, name);
        let registers = !is_off("auto.register.schemas") && !is_off("auto.register");
        let normalizes = is_true(self.properties, "normalize.schemas");
        let id = self
            .get("schema.id")
            .map(str::parse::<i32>)
            .transpose()
            .map_err(|_| self.wrong("schema.id", "must be a number"))?;

        // The schema that the properties give as text, in the JSON of the registry's API.
        let given_schema = self.described()?;
        let latest_version = Choice::Version(-1);
        let choice = match (id, given_schema) {
            _ if !registers && is_true(self.properties, "use.latest.version") => latest_version,
            (Some(id), _) if !registers => Choice::Id(id),
            (Some(id), _) => {
                // Fetch the schema with this id, to register it under the topic's subject.
                let subject = self.part.subject(self.topic);
                let mut described =
                    catalog.described(SchemaId::Id(id), &subject).await.map_err(failed)?;
                let content = ["schema", "schemaType", "references", "metadata", "ruleSet"];
                if let Some(fields) = described.as_object_mut() {
                    fields.retain(|name, _| content.contains(&name.as_str()));
                }
                Choice::Given { described, registers, normalizes }
            }
            (None, Some(described)) => Choice::Given { described, registers, normalizes },
            (None, None) => latest_version,
        };

        // `naming` says how the subject is named. `message` selects one message of a Protobuf
        // schema.
        let naming = self.naming()?;
        let message = self.get("schema.full.name");
        catalog.writer((self.topic, self.part), &naming, &choice, message).await.map_err(failed)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_fit_their_size() {
        assert_eq!(encode_integer(b"-2", 2), Ok(vec![0xff, 0xfe]));
        assert_eq!(encode_integer(b" 300", 4), Ok(vec![0, 0, 1, 44]));
        assert_eq!(encode_integer(b"-1", 8), Ok(vec![0xff; 8]));
        assert!(encode_integer(b"32768", 2).is_err() && encode_integer(b"one", 8).is_err());
    }

    #[test]
    fn utf_16_input_is_refused_with_a_hint() {
        for line in [&b"\xff\xfe{\0"[..], b"\xfe\xff\0{", b"{\0}\0", b"\0{\0}\0"] {
            assert!(check_start(line).is_err_and(|thrown| thrown.message.contains("UTF-16")));
        }
        assert!(check_start(b"{}").is_ok() && check_start(b"\xef\xbb\xbf{}").is_ok());
    }
}
