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
    collected: RefCell<HashMap<SchemaId, Vec<Encoded>>>,
    /// The bytes of all encoded records of this reading, also of those that did not fit.
    collected_bytes: Cell<usize>,
    /// The first reason why a record could not be searched.
    skipped: RefCell<Option<String>>,
}

impl<'a> FieldSearch<'a> {
    pub(super) fn new(
        field: Field,
        (topic, part): (&'a str, Part),
        schemas: Option<&'a Schemas>,
    ) -> Self {
        let (collected, collected_bytes, skipped) = Default::default();
        Self { field, topic, part, schemas, collected, collected_bytes, skipped }
    }

    /// The reason why some records were not searched, if there were any.
    pub(super) fn into_skipped(self) -> Option<String> {
        self.skipped.into_inner()
    }

    /// Reads the ranges, and keeps the matches in them as `shown` has them. Returns false, and uses none of the budget,
    /// if `may_shrink` and the ranges have too much to decode at once: then they must be tried shorter.
    pub(super) async fn read(
        &self,
        cluster: &mut Cluster,
        (stretches, may_shrink): (&mut Vec<Stretch>, bool),
        shown: &dyn Fn(PartitionId, &Record<'_>) -> Value,
        budget: &mut usize,
    ) -> Result<bool, Fault> {
        let whole = *budget;
        let mut left = *budget;
        let show = |partition, record: &Record<'_>| {
            let collect = |id, header: Option<&[u8]>, data: &[u8]| {
                self.collect(id, (partition, record.offset), header, data);
                false
            };
            self.wants(record, collect).then(|| shown(partition, record))
        };
        read(cluster, self.topic, stretches, &show, &mut left).await?;
        let collected = self.collected.take();
        if self.collected_bytes.take() > COLLECTED_BYTES_MAX {
            if may_shrink {
                return Ok(false);
            }
            self.skip("too many large ones at once: choose a partition");
        }
        *budget = left;
        let matches = self.decode(collected).await?;
        let partitions: BTreeSet<PartitionId> = matches.iter().map(|place| place.0).collect();
        let (again, done): (Vec<_>, Vec<_>) =
            take(stretches).into_iter().partition(|one| partitions.contains(&one.partition));
        let mut again: Vec<_> = again.iter().map(Stretch::again).collect();
        let show = |partition, record: &Record<'_>| {
            let is_match = matches.contains(&(partition, record.offset));
            self.wants(record, |_, _, _| is_match).then(|| shown(partition, record))
        };
        left = whole;
        read(cluster, self.topic, &mut again, &show, &mut left).await?;
        *stretches = done.into_iter().chain(again).collect();
        Ok(true)
    }

    /// Whether a record has the field. `encoded` answers for one with a schema.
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

    fn collect(&self, id: SchemaId, place: Place, header: Option<&[u8]>, data: &[u8]) {
        let bytes = RECORD_BYTES + header.map_or(0, <[u8]>::len) + data.len();
        self.collected_bytes.set(self.collected_bytes.get() + bytes);
        if self.collected_bytes.get() <= COLLECTED_BYTES_MAX {
            let encoded =
                Encoded { place, header: header.map(<[u8]>::to_vec), data: data.to_vec() };
            self.collected.borrow_mut().entry(id).or_default().push(encoded);
        }
    }

    fn skip(&self, why: &str) {
        self.skipped.borrow_mut().get_or_insert_with(|| why.to_owned());
    }

    /// The places of the encoded records that have the field. One schema is in memory at a time.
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
                let mut found = Vec::new();
                let mut skipped = None;
                for Encoded { place, header, data } in records {
                    if job.is_over() {
                        return (found, Some("they take too long to decode".to_owned()));
                    }
                    match readers.decode((&topic, part), header.as_deref(), &data, Style::Readable)
                    {
                        Ok(one) if field.is_in(one.value.to_string().as_bytes()) => {
                            found.push(place)
                        }
                        Ok(_) => {}
                        Err(refusal) => skipped = Some(refusal.message),
                    }
                }
                (found, skipped)
            };
            let (found, skipped) = schemas.source.work(searching).await?;
            matches.extend(found);
            if let Some(why) = skipped {
                self.skip(&why);
            }
        }
        Ok(matches)
    }
}
