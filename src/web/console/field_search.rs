//! Searches ranges of offsets for records with a field: in plain JSON, and in keys or values that have a schema.
//!
//! Decoding needs the registry and a worker thread, so it cannot happen while a batch is read. The first reading
//! collects the encoded bytes; partitions with a match among them are read once more, for the whole records.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeSet, HashMap};
use std::mem::take;

use serde_json::Value;

use super::fault::Fault;
use super::stretch::{Stretch, read};
use crate::local_registry::{Schemas, framed};
use vltava_client::Cluster;
use vltava_network::http::Job;
use vltava_protocol::field::Field;
use vltava_protocol::types::{Offset, PartitionId};
use vltava_protocol::wire::records::Record;
use vltava_schemas::catalog::{Part, Readers, Style};
use vltava_schemas::framing::{Frame, SchemaId};

/// The largest key or value that is searched for a field.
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

/// One call's search for a field.
pub(super) struct FieldSearch<'a> {
    field: Field,
    topic: &'a str,
    part: Part,
    schemas: Option<&'a Schemas>,
    /// The keys or values of the current reading that wait to be decoded, by their schema.
    collected: RefCell<HashMap<SchemaId, Vec<Encoded>>>,
    /// The bytes of all encoded records of this reading, also of those that did not fit.
    collected_bytes: Cell<usize>,
    /// The first reason why a record could not be searched.
    skipped: RefCell<Option<String>>,
}

impl<'a> FieldSearch<'a> {
    pub(super) fn new(
        field: Field,
        topic: &'a str,
        part: Part,
        schemas: Option<&'a Schemas>,
    ) -> Self {
        Self {
            field,
            topic,
            part,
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
            let collect = |id, header: Option<&[u8]>, data: &[u8]| {
                self.collect(id, (partition, record.offset), header, data);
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

    /// Returns whether a record has the field. For a key or value with a schema, `encoded` decides:
    /// it gets the schema id, the header with that id, if any, and the bytes.
    fn wants(
        &self,
        record: &Record<'_>,
        encoded: impl FnOnce(SchemaId, Option<&[u8]>, &[u8]) -> bool,
    ) -> bool {
        let Some((header, data)) = framed(record, self.part) else { return false };
        if data.len() > SEARCHED_BYTES_MAX {
            self.skip("they are larger than 1 MiB");
            return false;
        }
        match (Frame::read(header, data), self.schemas) {
            (Ok(frame), Some(_)) => encoded(frame.id, header, data),
            (Ok(_), None) if header.is_none() => {
                self.skip("they seem to have a schema, and this cluster has no registry");
                false
            }
            _ => self.field.is_in(data),
        }
    }

    /// Keeps a key or value for decoding, unless this reading has collected too many bytes.
    fn collect(&self, id: SchemaId, place: Place, header: Option<&[u8]>, data: &[u8]) {
        let bytes = RECORD_BYTES + header.map_or(0, <[u8]>::len) + data.len();
        self.collected_bytes.set(self.collected_bytes.get() + bytes);
        if self.collected_bytes.get() <= COLLECTED_BYTES_MAX {
            let encoded =
                Encoded { place, header: header.map(<[u8]>::to_vec), data: data.to_vec() };
            self.collected.borrow_mut().entry(id).or_default().push(encoded);
        }
    }

    /// Notes that some records were not searched. Only the first reason is kept.
    fn skip(&self, why: &str) {
        self.skipped.borrow_mut().get_or_insert_with(|| why.to_owned());
    }

    /// Decodes the collected records on a worker thread, and returns the places of those that have
    /// the field. One schema is in memory at a time.
    async fn decode(
        &self,
        collected: HashMap<SchemaId, Vec<Encoded>>,
    ) -> Result<BTreeSet<Place>, Fault> {
        let mut matches = BTreeSet::new();
        let Some(schemas) = self.schemas else { return Ok(matches) };
        for (id, records) in collected {
            let mut readers = Readers::default();
            if let Err(refusal) = readers.learn(schemas, (self.topic, self.part), id).await {
                self.skip(&refusal.message);
                continue;
            }

            let field = self.field.clone();
            let topic = self.topic.to_owned();
            let part = self.part;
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
                            if field.is_in_decoded(&readable, || decode(Style::Exact).ok()) =>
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
