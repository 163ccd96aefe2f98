//! Keys and values with a schema as JSON, with the properties of Confluent's `…MessageFormatter` classes.

use std::cell::{Ref, RefCell};
use std::collections::HashSet;
use std::ops::ControlFlow;

use super::formatter::Message;
use super::pieces::Source;
use vltava_config::is_true;
use vltava_operations::search::framed;
use vltava_schemas::catalog::{Catalog, Decoded, Part, Readers, Refusal, Style, id_text};
use vltava_schemas::framing::Frame;
use vltava_tools::clients::registry::{self, Registry, serialization};
use vltava_tools::options::Exception;
use vltava_tools::tool::{Properties, property};

/// Decodes keys and values by their schemas in the registry.
pub(super) struct Decoding {
    catalog: Catalog<Registry>,
    /// Which of the printed record parts (key, value) have a schema.
    parts: Vec<Part>,
    /// The separator between a key or value and the id of its schema, if ids are printed.
    id_separator: Option<String>,
    readers: RefCell<Readers>,
}

/// Whether a class is one of Confluent's deserializers that use a registry.
pub(super) fn is_deserializer(class: &str) -> bool {
    let name = class.trim().rsplit('.').next().and_then(|name| name.strip_prefix("Kafka"));
    name.is_some_and(|name| registry::format_of(name, "Deserializer").is_some())
}

impl Decoding {
    /// Creates a decoder, or returns `None` if neither the printed keys nor the printed values have
    /// a schema.
    ///
    /// Keys and values are decided separately: by `key.deserializer` or `value.deserializer` if
    /// that is set, which must then be one for schemas, and otherwise by `has_schemas`.
    pub(super) fn new(
        has_schemas: bool,
        prints_key: bool,
        prints_value: bool,
        properties: &Properties,
    ) -> Result<Option<Self>, Exception> {
        let mut parts = Vec::new();
        for (part, is_printed) in [(Part::Key, prints_key), (Part::Value, prints_value)] {
            let deserializer = property(properties, &format!("{}.deserializer", part.name()));
            if is_printed && deserializer.map_or(has_schemas, is_deserializer) {
                parts.push(part);
            }
        }
        Self::of_parts(parts, properties)
    }

    /// Creates a decoder of `parts`, or returns `None` if there are none.
    pub(super) fn of_parts(
        parts: Vec<Part>,
        properties: &Properties,
    ) -> Result<Option<Self>, Exception> {
        if parts.is_empty() {
            return Ok(None);
        }

        // Properties such as `value.deserializer.schema.registry.url` are meant for the registry
        // too. Add them without their prefix.
        let mut registry_properties = properties.clone();
        for part in &parts {
            let prefix = format!("{}.deserializer.", part.name());
            registry_properties.extend(properties.iter().filter_map(|(given, value)| {
                Some((given.strip_prefix(&prefix)?.to_owned(), value.clone()))
            }));
        }

        let prints_ids = property(properties, "print.schema.ids").is_some_and(is_true);
        let separator = property(properties, "schema.id.separator").unwrap_or("\t");
        Ok(Some(Self {
            catalog: registry::catalog(&registry_properties)?,
            parts,
            id_separator: prints_ids.then(|| separator.to_owned()),
            readers: RefCell::default(),
        }))
    }

    /// The schemas that [`Self::prepare`] has fetched.
    pub(super) fn readers(&self) -> Ref<'_, Readers> {
        self.readers.borrow()
    }

    pub(super) fn decodes(&self, part: Part) -> bool {
        self.parts.contains(&part)
    }

    /// Fetches from the registry the schemas that the first `max` records need, so that printing
    /// them need not wait.
    ///
    /// A missing or invalid schema is no error here: printing reports it at its record. Printing
    /// will end there, so the fetching stops too, unless `skips_errors` is set.
    ///
    /// A registry that fails or refuses the user is an error: the records are valid, and must not
    /// be skipped. `is_guess` means that the records need not have a schema, so that their bytes
    /// may only look like an id. A refusal for such an id is ignored too.
    pub(super) async fn prepare(
        &self,
        records: &impl Source,
        mut max: u64,
        skips_errors: bool,
        is_guess: bool,
    ) -> Result<(), Exception> {
        // Collect the distinct schema ids first, because the callback cannot `await`. An id is in a
        // header, or else at the start of the key or value.
        let mut ids = Vec::new();
        let mut seen = HashSet::new();
        // A damaged chunk is reported later, when it is printed.
        let _ = records.for_each_record(|_, record, _| {
            for &part in &self.parts {
                if let Some((header, data)) = framed(record, part)
                    && let Ok(frame) = Frame::read(header, data)
                    && seen.insert((part, frame.id))
                {
                    ids.push((part, frame.id));
                }
            }
            max = max.saturating_sub(1);
            if max == 0 { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
        });

        // The cache is taken out of its `RefCell`, so that no borrow is held across an `await`.
        let mut readers = self.readers.take();
        // Ask again for the schemas that were missing earlier.
        readers.forget_failures();
        for (part, id) in ids {
            match readers.learn(&self.catalog, (&records.place().topic, part), id).await {
                Ok(()) => {}
                // 403: no permission. 404: no such schema. 422: the schema is invalid.
                Err(Refusal { status: 403 | 404 | 422, .. }) if is_guess => {}
                Err(Refusal { status: 404 | 422, .. }) if skips_errors => {}
                Err(Refusal { status: 404 | 422, .. }) => break,
                Err(refusal) => return Err(serialization(format!("Error retrieving {refusal}"))),
            }
        }
        self.readers.replace(readers);
        Ok(())
    }

    /// Decodes a record's key or value, if it has a known schema. The flag is false if it is a
    /// Protobuf message other than the first of its schema.
    pub(super) fn read(&self, message: &Message<'_>, part: Part) -> Option<(Decoded, bool)> {
        if !self.decodes(part) {
            return None;
        }
        let (header, data) = framed(&message.record, part)?;
        let decoded =
            self.readers.borrow().decode((message.topic, part), header, data, Style::Exact).ok()?;
        let (indexes, _) = Frame::read(header, data).ok()?.payload(decoded.format).ok()?;
        Some((decoded, matches!(indexes[..], [] | [0])))
    }

    /// Appends a record's key or value as JSON, and then its schema id if ids are printed. If the
    /// key or value is null, the text `null` (`null.literal`) is printed in place of both.
    pub(super) fn print(
        &self,
        message: &Message<'_>,
        part: Part,
        null: &[u8],
        out: &mut Vec<u8>,
    ) -> Result<(), Exception> {
        // Decode with the schemas that `prepare` has fetched, to the format's own JSON encoding.
        let decode = |(header, data)| {
            self.readers.borrow().decode((message.topic, part), header, data, Style::Exact)
        };
        let decoded = framed(&message.record, part).map(decode).transpose().map_err(|why| {
            let Message { topic, partition, record, .. } = message;
            let part = part.name();
            let offset = record.offset;
            serialization(format!(
                "The {part} at offset {offset} of {topic}-{partition} cannot be read: {why}"
            ))
        })?;

        out.extend(decoded.as_ref().map_or(null, |decoded| decoded.value.as_bytes()));
        if let Some(separator) = &self.id_separator {
            out.extend(separator.as_bytes());
            let id = decoded.map(|decoded| id_text(decoded.id));
            out.extend(id.as_ref().map_or(null, String::as_bytes));
        }
        Ok(())
    }
}
