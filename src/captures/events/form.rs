//! The encoding of a topic's keys, or of its values. Pure.

use super::{avro, json};
use crate::settings::given::Given;
use crate::values::schema::{Datum, Schema};

/// The first byte of a record in Avro. The id of its schema follows.
const MAGIC: u8 = 0;

/// The settings below `key.converter` or `value.converter`.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Format {
    pub(crate) is_avro: bool,
    /// Whether each record in JSON has its schema.
    pub(super) has_schemas: bool,
    /// Whether a null is written as its field's default, if that has one.
    pub(crate) replaces_nulls: bool,
    /// Whether that holds for the fields that are no columns, such as `source.snapshot`.
    pub(crate) fills_source: bool,
    /// Whether JSON has decimals as numbers, and not as their bytes in base64.
    pub(super) has_numeric_decimals: bool,
}

/// Writes the values of one schema.
pub(crate) struct Form {
    pub(super) format: Format,
    pub(super) schema: Schema,
    /// What all records begin with: the schema in JSON, or its id in the registry.
    prefix: Vec<u8>,
}

impl Format {
    /// Reads the settings of the converter for this `part` of records: `key` or `value`.
    pub(crate) fn read(given: &mut Given, part: &str) -> Self {
        let converter = format!("{part}.converter");
        let choices = [
            ("json", false),
            ("avro", true),
            ("org.apache.kafka.connect.json.JsonConverter", false),
            ("io.confluent.connect.avro.AvroConverter", true),
        ];
        if !given.has(&converter) {
            given.note(format!("{converter} is not set, so the {part}s are JSON."));
        }
        let is_avro = given.choice(&converter, &choices);
        let has_schemas = given.flag(&format!("{converter}.schemas.enable"), true);

        // Each converter has its own setting for this. Either counts for both, so that a change of
        // the converter does not begin to replace nulls.
        let replacing = format!("{converter}.replace.null.with.default");
        let keeping = format!("{converter}.ignore.default.for.nullables");
        let is_chosen = given.has(&replacing) || given.has(&keeping);
        let fills_source = if is_avro {
            let in_json = given.flag(&replacing, true);
            !given.flag(&keeping, !in_json)
        } else {
            let in_avro = !given.flag(&keeping, false);
            given.flag(&replacing, in_avro)
        };
        // A column's default in place of its NULL is a wrong value, so a row gets it only by choice.
        // A key keeps Debezium's bytes, which choose its partition.
        let replaces_nulls = fills_source && (is_chosen || part == "key");

        if !is_avro {
            let decimals = [("BASE64", false), ("NUMERIC", true)];
            return Self {
                is_avro,
                has_schemas,
                replaces_nulls,
                fills_source,
                has_numeric_decimals: given
                    .choice(&format!("{converter}.decimal.format"), &decimals),
            };
        }

        let url = given.text(&format!("{converter}.schema.registry.url"));
        if url.is_some() {
            given.note(format!(
                "{converter}.schema.registry.url is ignored: the schemas go to this cluster's own \
                 registry, and consumers must ask that."
            ));
        }
        Self { is_avro, replaces_nulls, fills_source, ..Self::default() }
    }
}

impl Form {
    /// A form of Avro must be given its id before it is used: see [`Self::avro_schema`].
    pub(super) fn new(format: Format, schema: Schema) -> Self {
        let mut prefix = Vec::new();
        if format.has_schemas {
            prefix.extend_from_slice(br#"{"schema":"#);
            json::write_schema(&mut prefix, &schema, None);
            prefix.extend_from_slice(br#","payload":"#);
        }
        Self { format, schema, prefix }
    }

    /// The schema that must be registered, if the form is Avro.
    pub(crate) fn avro_schema(&self) -> Option<String> {
        self.format.is_avro.then(|| avro::schema_text(&self.schema))
    }

    /// The schema, as far as the bytes of records depend on it.
    pub(super) fn written_schema(&self) -> Vec<u8> {
        self.avro_schema().map_or_else(|| self.prefix.clone(), String::into_bytes)
    }

    /// Sets the id that the registry has given to [`Self::avro_schema`].
    pub(crate) fn set_id(&mut self, id: i32) {
        self.prefix = [&[MAGIC][..], &id.to_be_bytes()].concat();
    }

    /// Whether `bytes` were written with the same schema, as far as they show that.
    pub(crate) fn could_have_written(&self, bytes: &[u8]) -> bool {
        bytes.starts_with(&self.prefix)
    }

    /// Replaces the contents of `out` by the bytes of `datum`.
    pub(super) fn write(&self, out: &mut Vec<u8>, datum: &Datum<'_>) {
        out.clear();
        out.extend_from_slice(&self.prefix);
        if self.format.is_avro {
            avro::write_present(out, &self.schema, datum, self.format);
        } else {
            json::write(out, &self.schema, datum, self.format);
        }
        if self.format.has_schemas {
            out.push(b'}');
        }
    }
}

/// Splits a key or a value in Avro into the id of its schema, and the rest.
pub(crate) fn split_avro(bytes: &[u8]) -> Option<(i32, &[u8])> {
    let (id, rest) = bytes.strip_prefix(&[MAGIC])?.split_first_chunk()?;
    Some((i32::from_be_bytes(*id), rest))
}
