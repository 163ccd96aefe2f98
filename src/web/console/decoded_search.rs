//! Searches ranges of offsets for a text or a field, also in keys and values that have a schema.
//!
//! Decoding needs the registry and a worker thread, so it cannot happen while a batch is read. The first reading
//! collects the encoded bytes; partitions with a match among them are read once more, for the whole records.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeSet, HashMap};
use std::mem::take;

use serde_json::Value;

use super::fault::Fault;
use super::records::Filter;
use super::stretch::{Stretch, read};
use crate::local_registry::{Schemas, framed};
use vltava_client::Cluster;
use vltava_network::http::Job;
use vltava_protocol::field::Field;
use vltava_protocol::types::{Offset, PartitionId, is_internal_topic};
use vltava_protocol::wire::records::Record;
use vltava_schemas::catalog::{Part, Readers, Style};
use vltava_schemas::framing::{Frame, SchemaId};

/// The largest key or value that is decoded for a search.
const SEARCHED_BYTES_MAX: usize = 1 << 20;
/// The most bytes that wait for their decoding. Each record counts as `RECORD_BYTES` more.
const COLLECTED_BYTES_MAX: usize = 8 << 20;
const RECORD_BYTES: usize = 128;

type Place = (PartitionId, Offset);

/// A key or a value with a schema.
struct Encoded {
    place: Place,
    /// The header with the id of the schema, if the id is not in the data.
    header: Option<Vec<u8>>,
    data: Vec<u8>,
}

/// What a search looks for.
#[derive(Clone)]
pub(super) enum Wanted {
    /// A text in the stored bytes, or in what they decode to.
    Text(Filter),
    /// A field of the key or of the value.
    Field(Field, Part),
}

impl Wanted {
    /// Whether a decoded key or value matches. `exact` gives it in the form that the tools print.
    fn is_in_decoded(&self, readable: &str, exact: impl FnOnce() -> Option<String>) -> bool {
        match self {
            Self::Text(filter) => filter.is_in(readable.as_bytes()),
            Self::Field(field, _) => field.is_in_decoded(readable, exact),
        }
    }
}

/// The keys or values that wait to be decoded, by their part and their schema.
type Collected = HashMap<(Part, SchemaId), Vec<Encoded>>;

/// One call's search.
pub(super) struct DecodedSearch<'a> {
    wanted: Wanted,
    topic: &'a str,
    schemas: Option<&'a Schemas>,
    /// Those of the current reading.
    collected: RefCell<Collected>,
    /// The bytes of all encoded records of this reading, also of those that did not fit.
    collected_bytes: Cell<usize>,
    /// The first reason why a record could not be searched.
    skipped: RefCell<Option<String>>,
}

impl<'a> DecodedSearch<'a> {
    pub(super) fn new(wanted: Wanted, topic: &'a str, schemas: Option<&'a Schemas>) -> Self {
        Self {
            wanted,
            topic,
            schemas,
            collected: RefCell::default(),
            collected_bytes: Cell::default(),
            skipped: RefCell::default(),
        }
    }

    /// The reason why some records were not searched, if there were any.
    pub(super) fn into_skipped(self) -> Option<String> {
        self.skipped.into_inner()
    }

    /// Reads `stretches`, each a range of offsets in one partition, and keeps the matching records
    /// in them, rendered by `render`. The bytes of the first reading are subtracted from `budget`.
    ///
    /// Returns false, and uses none of the budget, if `may_shrink` is set and the ranges have too
    /// much to decode at once. The caller must then try shorter ranges.
    pub(super) async fn read(
        &self,
        cluster: &mut Cluster,
        stretches: &mut Vec<Stretch>,
        may_shrink: bool,
        render: &dyn Fn(PartitionId, &Record<'_>) -> Value,
        budget: &mut usize,
    ) -> Result<bool, Fault> {
        let initial_budget = *budget;

        // The first reading matches plain JSON at once, and collects what has a schema.
        let mut left = *budget;
        let show = |partition, record: &Record<'_>| {
            let collect = |schema, header: Option<&[u8]>, data: &[u8]| {
                self.collect(schema, (partition, record.offset), header, data);
                // Not a match yet: that is known only after decoding.
                false
            };
            self.wants(record, collect).then(|| render(partition, record))
        };
        read(cluster, self.topic, stretches, &show, &mut left).await?;
        let collected = self.collected.take();
        // If there was too much to collect and the ranges cannot shrink, `skip` notes for the page
        // that some records were not searched.
        if self.collected_bytes.take() > COLLECTED_BYTES_MAX {
            if may_shrink {
                return Ok(false);
            }
            self.skip("too many large ones at once: choose a partition");
        }
        *budget = left;

        // The second reading gets the whole records, in the partitions where a decoded record
        // matches.
        let matches = self.decode(collected).await?;
        let partitions: BTreeSet<PartitionId> =
            matches.iter().map(|(partition, _)| *partition).collect();
        let (again, done): (Vec<_>, Vec<_>) = take(stretches)
            .into_iter()
            .partition(|stretch| partitions.contains(&stretch.partition));
        // `Stretch::again` gives the part of a range that the first reading has passed.
        let mut again: Vec<_> = again.iter().map(Stretch::again).collect();
        let show = |partition, record: &Record<'_>| {
            let is_match = matches.contains(&(partition, record.offset));
            self.wants(record, |_, _, _| is_match).then(|| render(partition, record))
        };
        // The same bytes are read again, so they are not charged a second time.
        left = initial_budget;
        read(cluster, self.topic, &mut again, &show, &mut left).await?;
        *stretches = done.into_iter().chain(again).collect();
        Ok(true)
    }

    /// Returns whether a record matches. For a key or value with a schema, `encoded` decides: it gets
    /// the part with its schema id, the header with that id, if any, and the bytes.
    fn wants(
        &self,
        record: &Record<'_>,
        encoded: impl Fn((Part, SchemaId), Option<&[u8]>, &[u8]) -> bool,
    ) -> bool {
        let is_in_part = |part: Part| {
            let Some((header, data)) = framed(record, part) else { return false };
            let frame = Frame::read(header, data).ok();
            let field = match &self.wanted {
                Wanted::Field(field, _) => Some(field),
                Wanted::Text(_) if frame.is_none() => return false,
                Wanted::Text(_) => None,
            };
            if data.len() > SEARCHED_BYTES_MAX {
                self.skip("they are larger than 1 MiB");
                return false;
            }
            match (frame, self.schemas) {
                (Some(frame), Some(_)) => encoded((part, frame.id), header, data),
                (Some(_), None) if header.is_none() => {
                    self.skip("they seem to have a schema, and this cluster has no registry");
                    false
                }
                _ => field.is_some_and(|field| field.is_in(data)),
            }
        };

        match &self.wanted {
            Wanted::Field(_, part) => is_in_part(*part),
            Wanted::Text(filter) => {
                // The keys of the coordinators' topics only look as if they had a schema.
                let is_decoded = self.schemas.is_some() && !is_internal_topic(self.topic);
                filter.wants(record)
                    || (is_decoded && filter.parts().iter().copied().any(is_in_part))
            }
        }
    }

    /// Keeps a key or value for decoding, unless this reading has collected too many bytes.
    fn collect(&self, schema: (Part, SchemaId), place: Place, header: Option<&[u8]>, data: &[u8]) {
        let bytes = RECORD_BYTES + header.map_or(0, <[u8]>::len) + data.len();
        self.collected_bytes.set(self.collected_bytes.get() + bytes);
        if self.collected_bytes.get() <= COLLECTED_BYTES_MAX {
            let encoded =
                Encoded { place, header: header.map(<[u8]>::to_vec), data: data.to_vec() };
            self.collected.borrow_mut().entry(schema).or_default().push(encoded);
        }
    }

    /// Notes that some records were not searched. Only the first reason is kept.
    fn skip(&self, why: &str) {
        self.skipped.borrow_mut().get_or_insert_with(|| why.to_owned());
    }

    /// Decodes the collected records on a worker thread, and returns the places of those that
    /// match. One schema is in memory at a time.
    async fn decode(&self, collected: Collected) -> Result<BTreeSet<Place>, Fault> {
        let mut matches = BTreeSet::new();
        let Some(schemas) = self.schemas else { return Ok(matches) };
        for ((part, id), records) in collected {
            let mut readers = Readers::default();
            if let Err(refusal) = readers.learn(schemas, (self.topic, part), id).await {
                self.skip(&refusal.message);
                continue;
            }

            let wanted = self.wanted.clone();
            let topic = self.topic.to_owned();
            let searching = move |job: &Job| {
                // `skipped` is the reason why some records could not be searched, for the page to show.
                let mut matching = Vec::new();
                let mut skipped = None;
                for Encoded { place, header, data } in records {
                    if job.is_over() {
                        return (matching, Some("they take too long to decode".to_owned()));
                    }
                    let decode = |style| {
                        let decoded =
                            readers.decode((&topic, part), header.as_deref(), &data, style);
                        decoded.map(|decoded| decoded.value.to_string())
                    };
                    match decode(Style::Readable) {
                        Ok(readable)
                            if wanted.is_in_decoded(&readable, || decode(Style::Exact).ok()) =>
                        {
                            matching.push(place)
                        }
                        Ok(_) => {}
                        Err(refusal) => skipped = Some(refusal.message),
                    }
                }
                (matching, skipped)
            };
            let (matching, skipped) = schemas.source.work(searching).await?;
            matches.extend(matching);
            if let Some(why) = skipped {
                self.skip(&why);
            }
        }
        Ok(matches)
    }
}
