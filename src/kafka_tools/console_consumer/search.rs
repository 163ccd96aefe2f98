//! `--key`, `--find` and `--field`: the records that a search wants, by the rules of the console's search.

use std::cell::Cell;

use regex::bytes::Regex;

use super::formatter::Message;
use super::schemas::Decoding;
use vltava_protocol::field::{Case, Field, text_pattern};
use vltava_schemas::catalog::{Part, Style};
use vltava_schemas::framing::Frame;
use vltava_tools::clients::registry;
use vltava_tools::complain;
use vltava_tools::options::{Given, Stop};
use vltava_tools::output::note_failure;
use vltava_tools::tool::Properties;

/// The options of a search.
pub(super) const OPTIONS: [&str; 3] = ["key", "find", "field"];

/// Conditions that a record must all meet.
pub(super) struct Search {
    key: Option<String>,
    text: Option<Regex>,
    field: Option<Field>,
    /// The decoder of values whose field is searched, if a registry is named.
    pub(super) decoding: Option<Decoding>,
    /// Whether the user has been told that some values cannot be searched.
    has_skipped: Cell<bool>,
}

impl Search {
    /// Reads the search from the command line. Returns `None` if no option asks for a search.
    /// `formatting` has the formatter's properties, which may name a schema registry.
    pub(super) fn parse(given: &Given, formatting: &Properties) -> Result<Option<Self>, Stop> {
        if given.has("ignore-case") && !given.has("field") {
            return Err(Stop::Usage("--ignore-case needs --field.".to_owned()));
        }
        if !OPTIONS.iter().any(|name| given.has(name)) {
            return Ok(None);
        }

        // `--find` looks for a literal text, in any case.
        let text = given.value("find")?.map(text_pattern).transpose().map_err(Stop::Usage)?;

        // `--field PATH=VALUE` looks into the value, which is decoded by its schema if a registry is named.
        let case = if given.has("ignore-case") { Case::Ignored } else { Case::Exact };
        let field = given
            .value("field")?
            .map(|text| match text.split_once('=') {
                Some((path, value)) => Field::new(path, Some(value), case),
                None => Field::new(text, None, case),
            })
            .transpose()
            .map_err(Stop::Usage)?;
        let has_schemas = field.is_some() && registry::is_named(formatting);
        let key = given.value("key")?.map(str::to_owned);
        let decodes_key = false;
        let decodes_value = has_schemas;
        let decoding = Decoding::new(has_schemas, decodes_key, decodes_value, formatting)?;
        Ok(Some(Self { key, text, field, decoding, has_skipped: Cell::new(false) }))
    }

    /// Whether the record meets all conditions. The text may be in its key, its value or a header.
    pub(super) fn wants(&self, message: &Message<'_>) -> bool {
        let record = &message.record;
        let headers = record.headers.flat_map(|header| [Some(header.key), header.value]);
        let mut parts = [record.key, record.value].into_iter().chain(headers).flatten();
        self.key.as_ref().is_none_or(|key| record.key == Some(key.as_bytes()))
            && self.text.as_ref().is_none_or(|text| parts.any(|part| text.is_match(part)))
            && self.field.as_ref().is_none_or(|field| self.has_field(field, message))
    }

    /// Whether the record's value has `field`, after decoding if the value has a known schema.
    fn has_field(&self, field: &Field, message: &Message<'_>) -> bool {
        let decode = |style| {
            let (decoded, _) = self.decoding.as_ref()?.read(message, Part::Value, style)?;
            Some(decoded.value.to_string())
        };
        if let Some(readable) = decode(Style::Readable) {
            return field.is_in_decoded(&readable, || decode(Style::Exact));
        }

        let value = message.record.value.unwrap_or_default();
        if Frame::read(None, value).is_ok() && !self.has_skipped.replace(true) {
            complain(
                "Some values were not searched: they seem to have a schema, and no registry of the profile has it.\n",
            );
            note_failure();
        }
        field.is_in(value)
    }
}
