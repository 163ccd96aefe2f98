//! Keys and values as they appear in JSON, and their bytes in a record.

use std::sync::Arc;

use base64::Engine;
use base64::alphabet::STANDARD;
use base64::engine::{DecodePaddingMode, GeneralPurpose, GeneralPurposeConfig};
use serde_json::value::RawValue;

use super::CALL_MAX;
use super::failure::Failure;
use crate::local_registry::Schemas;
use vltava_network::http::{Job, Reservation};
use vltava_schemas::catalog::{Part, Writer};
use vltava_schemas::{Format, Name, Quoting, values_in};

/// Base64 that is read with its padding or without.
pub(super) const BASE64: GeneralPurpose = GeneralPurpose::new(
    &STANDARD,
    GeneralPurposeConfig::new().with_decode_padding_mode(DecodePaddingMode::Indifferent),
);
/// The size of the records of one call. With the defaults of a schema they can be far larger than their JSON.
const ENCODED_BYTES_MAX: usize = 16 << 20;
/// The number of values in a key or a value with a schema. Each takes about a hundred bytes while it is encoded.
const VALUES_MAX: usize = 500_000;
/// The memory of a header besides its bytes.
const HEADER_BYTES: usize = 128;

/// Accounts for the memory that the encoded records of one call take.
pub(super) struct EncodingMemory {
    /// The size of all encoded keys, values and headers so far.
    bytes: usize,
    /// The bytes by which the encoded records exceed the size of their JSON.
    grown: usize,
    /// The reservation for `grown`. The rest is covered by the reservation for the request's body.
    room: Reservation,
}

impl EncodingMemory {
    pub(super) const fn begin(room: Reservation) -> Self {
        Self { bytes: 0, grown: 0, room }
    }

    /// Fails unless another record may be encoded. A schema's own limits apply only to single records.
    pub(super) fn check(&self, job: &Job) -> Result<(), Failure> {
        if self.bytes > ENCODED_BYTES_MAX {
            return Err(too_large());
        }
        if job.is_over() {
            return Err(Failure::new(
                413,
                "The records take too long to encode. Send fewer at a time.",
            ));
        }
        Ok(())
    }

    /// Counts the memory of `bytes` encoded bytes that were made from `json` bytes of JSON.
    fn count(&mut self, bytes: usize, json: usize) -> Result<(), Failure> {
        let grown = self.grown + bytes.saturating_sub(json);
        self.bytes += bytes;
        if !self.room.try_grow_to(grown) {
            return Err(if grown > ENCODED_BYTES_MAX { too_large() } else { Failure::busy() });
        }
        self.grown = grown;
        Ok(())
    }

    pub(super) fn count_headers(&mut self, count: usize) -> Result<(), Failure> {
        self.count(count * HEADER_BYTES, 0)
    }
}

fn too_large() -> Failure {
    Failure::new(413, format!("The records of a call may have {} MiB.", ENCODED_BYTES_MAX >> 20))
}

/// Runs `encode`: on a worker thread if a record has a schema, and otherwise at once, since it then
/// costs less than parsing the call did.
pub(super) async fn run_encoding<T: Send + 'static>(
    schemas: &Schemas,
    has_schema: bool,
    encode: impl FnOnce(&Job) -> T + Send + 'static,
) -> Result<T, Failure> {
    if has_schema {
        Ok(schemas.source.work(encode).await?)
    } else {
        Ok(encode(&Job::lasting(CALL_MAX)))
    }
}

/// The form of a key or a value in JSON.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Embedded {
    /// Any bytes, in base64.
    Binary,
    /// JSON as it is.
    Json,
    Text,
    /// The JSON encoding of a schema.
    Schema(Format),
}

/// Each form with its name, and its media type in version 2.
const FORMS: [(Embedded, &str, &str); 6] = [
    (Embedded::Binary, "BINARY", "application/vnd.kafka.binary.v2+json"),
    (Embedded::Json, "JSON", "application/vnd.kafka.json.v2+json"),
    (Embedded::Text, "STRING", "application/vnd.kafka.string.v2+json"),
    (Embedded::Schema(Format::Avro), "AVRO", "application/vnd.kafka.avro.v2+json"),
    (Embedded::Schema(Format::Protobuf), "PROTOBUF", "application/vnd.kafka.protobuf.v2+json"),
    (Embedded::Schema(Format::Json), "JSONSCHEMA", "application/vnd.kafka.jsonschema.v2+json"),
];

impl Embedded {
    /// Parses the name of an embedded format, in upper or lower case.
    pub(super) fn from_name(name: &str) -> Result<Self, Failure> {
        if let Some((form, ..)) =
            FORMS.iter().find(|(_, form_name, _)| form_name.eq_ignore_ascii_case(name))
        {
            return Ok(*form);
        }
        let names = FORMS.map(|(_, name, _)| name).join(", ");
        Err(Failure::wrong(format!("{name} is not one of {names}.")))
    }

    /// The forms whose media types stand in the value of a header.
    pub(super) fn mentioned_in(header: &str) -> impl Iterator<Item = Self> {
        FORMS
            .into_iter()
            .filter(move |(.., media_type)| header.contains(media_type))
            .map(|(form, ..)| form)
    }

    /// The name of this embedded format, such as `AVRO`.
    pub(super) fn name(self) -> &'static str {
        FORMS.into_iter().find(|(form, ..)| *form == self).map_or("", |(_, name, _)| name)
    }

    /// The media type of this embedded format in version 2.
    pub(super) fn media_type(self) -> &'static str {
        FORMS.into_iter().find(|(form, ..)| *form == self).map_or("", |(.., media_type)| media_type)
    }
}

/// Encodes JSON as the bytes of a key or a value.
#[derive(Clone)]
pub(super) enum Encoder {
    /// Encodes without a schema. A format that needs one accepts only null.
    Plain(Embedded),
    Schema(Arc<Writer>),
}

impl Encoder {
    pub(super) fn form(&self) -> Embedded {
        match self {
            Self::Plain(form) => *form,
            Self::Schema(writer) => Embedded::Schema(writer.format()),
        }
    }

    pub(super) fn writer(&self) -> Option<&Writer> {
        match self {
            Self::Plain(_) => None,
            Self::Schema(writer) => Some(writer),
        }
    }

    /// Encodes `json` as a record's key or value. A missing or null `json` gives `None` in every
    /// format. The bytes may be more than the JSON had, so `memory` reserves what they add.
    pub(super) fn encode(
        &self,
        part: Part,
        json: Option<&RawValue>,
        memory: &mut EncodingMemory,
    ) -> Result<Option<Vec<u8>>, Failure> {
        let Some(json) = json.map(RawValue::get) else { return Ok(None) };
        let wrong = |why: &str| Failure::wrong(format!("The {} {why}", part.name()));
        let text = || serde_json::from_str::<Name<'_>>(json).ok().map(|text| text.0);

        let bytes = match self {
            Self::Plain(Embedded::Binary) => text()
                .and_then(|text| BASE64.decode(&*text).ok())
                .ok_or_else(|| wrong("is not a string in base64."))?,
            Self::Plain(Embedded::Json) => compact(json),
            Self::Plain(Embedded::Text) => {
                text().ok_or_else(|| wrong("is not a string."))?.into_owned().into_bytes()
            }
            Self::Plain(Embedded::Schema(_)) => {
                // The format needs a schema, but the call names none.
                let code = if part == Part::Key { 42201 } else { 42202 };
                let part = part.name();
                return Err(Failure::new(
                    code,
                    format!("A {part} needs {part}_schema or {part}_schema_id."),
                ));
            }
            // A value takes at least one byte.
            Self::Schema(_)
                if json.len() > VALUES_MAX && values_in(json.as_bytes()) > VALUES_MAX =>
            {
                let part = part.name();
                return Err(Failure::new(
                    413,
                    format!("The {part} has more than {VALUES_MAX} values."),
                ));
            }
            Self::Schema(writer) => writer
                .encode(json.as_bytes())
                .map_err(|why| wrong(&format!("does not fit its schema: {why}")))?,
        };

        memory.count(bytes.len(), json.len())?;
        Ok(Some(bytes))
    }
}

/// JSON without spaces, so that a key finds its partition however it is laid out. Numbers stay as they are written.
fn compact(json: &str) -> Vec<u8> {
    let mut quoting = Quoting::default();
    let mut bytes = json.as_bytes().to_vec();
    bytes.retain(|byte| quoting.covers(*byte) || !byte.is_ascii_whitespace());
    bytes
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use vltava_network::http::Budget;

    fn memory() -> EncodingMemory {
        EncodingMemory::begin(Budget::new(0).share("a").answers())
    }

    fn encode(form: Embedded, json: &str) -> Result<Option<String>, u32> {
        let json: Option<&RawValue> = serde_json::from_str(json).expect("it is JSON");
        let bytes = Encoder::Plain(form)
            .encode(Part::Value, json, &mut memory())
            .map_err(|failure| failure.code)?;
        Ok(bytes.map(|bytes| String::from_utf8(bytes).expect("it is text")))
    }

    #[test]
    fn json_loses_only_its_spaces() {
        let json = "{ \"a \\\" b\\\\\" :\n [1.10, 123456789012345678901234567890] }";
        let compact = r#"{"a \" b\\":[1.10,123456789012345678901234567890]}"#;
        assert_eq!(encode(Embedded::Json, json), Ok(Some(compact.to_owned())));
    }

    #[test]
    fn each_form_takes_its_own_json_and_null() {
        assert_eq!(encode(Embedded::Binary, "\"YQ\""), Ok(Some("a".to_owned())));
        assert_eq!(encode(Embedded::Text, "\"\\u017e\""), Ok(Some("ž".to_owned())));
        assert_eq!(
            (encode(Embedded::Binary, "\"a b\""), encode(Embedded::Text, "1")),
            (Err(400), Err(400))
        );
        assert_eq!(encode(Embedded::Schema(Format::Avro), "1"), Err(42202));
        assert!(FORMS.iter().all(|(form, ..)| encode(*form, "null") == Ok(None)));
    }

    #[test]
    fn time_and_headers_are_counted() {
        let mut memory = memory();
        let job = Job::lasting(Duration::from_secs(3_600));
        assert_eq!(memory.check(&job), Ok(()));
        assert_eq!(memory.check(&Job::lasting(Duration::ZERO)).map_err(|it| it.code), Err(413));
        assert_eq!(memory.count_headers(ENCODED_BYTES_MAX / HEADER_BYTES + 1), Ok(()));
        assert_eq!(memory.check(&job).map_err(|failure| failure.code), Err(413));
    }
}
