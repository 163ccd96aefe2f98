//! Decides the records whose match depends on a schema: fetches the schemas, and decodes where the
//! registry's source runs slow work.

use std::collections::BTreeSet;
use std::mem::take;

use super::{Findings, Search, Undecided};
use crate::records::{Content, shorten};
use vltava_schemas::catalog::{Catalog, Part, Readers, Refusal, Source, Style};
use vltava_schemas::framing::{Frame, SchemaId};

/// One piece of work has at most so many records, or about so many bytes. Nothing stops it once it
/// runs, so it must be short.
const WORK_RECORDS_MAX: usize = 1_000;
const WORK_BYTES_MAX: usize = 256 << 10;
/// The most ids that are remembered. Binary data can seem to name any number of them.
const KNOWN_MAX: usize = 10_000;

/// Decodes the records of one topic.
pub struct Decoder<'a, S> {
    catalog: &'a Catalog<S>,
    topic: &'a str,
    readers: Readers,
    /// The schemas that `readers` has, or has failed to get.
    known: BTreeSet<(Part, SchemaId)>,
    /// The first failure of the registry itself, as opposed to a missing or forbidden schema.
    pub(crate) outage: Option<Refusal>,
}

impl<'a, S: Source> Decoder<'a, S> {
    /// A decoder that has no schemas yet.
    pub fn new(catalog: &'a Catalog<S>, topic: &'a str) -> Self {
        Self { catalog, topic, readers: Readers::default(), known: BTreeSet::new(), outage: None }
    }

    /// Returns the labels of those `records` that meet the conditions, in their order.
    pub async fn matches<Label: Send + 'static>(
        &mut self,
        search: &Search,
        records: Vec<(Label, Undecided<'static>)>,
        findings: &mut Findings,
    ) -> Result<Vec<Label>, Refusal> {
        let mut matches = Vec::new();
        let mut work = Vec::new();
        let mut work_bytes = 0;
        for (label, record) in records {
            let needs_schema = record.schemas().any(|schema| !self.known.contains(&schema));
            let needs_room =
                needs_schema && (self.known.len() >= KNOWN_MAX || self.readers.is_full());
            if needs_room || work.len() >= WORK_RECORDS_MAX || work_bytes >= WORK_BYTES_MAX {
                matches.extend(self.decide(search, take(&mut work), findings).await?);
                work_bytes = 0;
            }
            if needs_room {
                self.readers = Readers::default();
                self.known.clear();
            }

            if needs_schema {
                for (part, id) in record.schemas() {
                    self.learn(part, id).await;
                }
            }
            work_bytes += record.bytes();
            work.push((label, record));
        }
        matches.extend(self.decide(search, work, findings).await?);
        Ok(matches)
    }

    /// Fetches a schema. A failure is reported when a record is decoded with it.
    async fn learn(&mut self, part: Part, id: SchemaId) {
        if !self.known.insert((part, id)) {
            return;
        }
        match self.readers.learn(self.catalog, (self.topic, part), id).await {
            // 403: no permission. 404: no such schema. 422: the schema is invalid.
            Ok(()) | Err(Refusal { status: 403 | 404 | 422, .. }) => {}
            Err(refusal) => {
                self.outage.get_or_insert(refusal);
            }
        }
    }

    async fn decide<Label: Send + 'static>(
        &mut self,
        search: &Search,
        records: Vec<(Label, Undecided<'static>)>,
        findings: &mut Findings,
    ) -> Result<Vec<Label>, Refusal> {
        if records.is_empty() {
            return Ok(Vec::new());
        }
        let search = search.clone();
        let topic = self.topic.to_owned();
        let readers = self.readers.clone();
        let mut found = findings.clone();
        let deciding = move || {
            let mut matches = Vec::new();
            for (label, record) in records {
                if search.decide(&topic, &record, Some(&readers), &mut found) {
                    matches.push(label);
                }
            }
            (matches, found)
        };
        let (matches, found) = self.catalog.source.compute(deciding).await?;
        *findings = found;
        Ok(matches)
    }

    /// The beginning of a key or a value as JSON, if it has a schema and is not large.
    pub(crate) async fn show(&mut self, content: &Content, part: Part) -> Option<String> {
        let data = if part == Part::Key { &content.key } else { &content.value };
        let data = data.clone().filter(|data| data.len() <= WORK_BYTES_MAX)?;
        let header = content.headers.iter().rfind(|(name, _)| name[..] == *part.header());
        let header = header.and_then(|(_, value)| value.clone());
        let id = Frame::read(header.as_deref(), &data).ok()?.id;

        // An example has its own readers, so that its failure does not count as the search's.
        let mut readers = Readers::default();
        readers.learn(self.catalog, (self.topic, part), id).await.ok()?;
        let topic = self.topic.to_owned();
        let decoding =
            move || readers.decode((&topic, part), header.as_deref(), &data, Style::Readable);
        let decoded = self.catalog.source.compute(decoding).await.ok()?.ok()?;
        Some(shorten(decoded.value.as_bytes()))
    }
}
