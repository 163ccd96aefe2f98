//! Searches ranges of offsets, also in keys and values that have a schema.
//!
//! Decoding needs the registry and a worker thread, so it cannot happen while a batch is read. The first reading
//! collects the encoded bytes; partitions with a match among them are read once more, for the whole records.

use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::mem::take;

use serde_json::Value;

use super::fault::Fault;
use super::stretch::{Stretch, read};
use crate::local_registry::{Local, Schemas};
use vltava_client::Cluster;
use vltava_operations::search::{Conditions, Decoder, Findings, Means, Search, Verdict};
use vltava_protocol::types::PartitionId;
use vltava_protocol::wire::records::Record;

/// The largest key or value that is decoded for a search.
pub(super) const SEARCHED_BYTES_MAX: usize = 1 << 20;
/// The most bytes that wait for their decoding. Each record counts as `RECORD_BYTES` more.
const COLLECTED_BYTES_MAX: usize = 8 << 20;
const RECORD_BYTES: usize = 192;

/// One call's search.
pub(super) struct DecodedSearch<'a> {
    search: Search,
    topic: &'a str,
    decoder: Option<Decoder<'a, Local>>,
    pub(super) findings: Findings,
}

impl<'a> DecodedSearch<'a> {
    pub(super) fn new(
        conditions: &Conditions,
        topic: &'a str,
        schemas: Option<&'a Schemas>,
    ) -> Result<Self, Fault> {
        let means = Means { has_registry: schemas.is_some(), bytes_max: SEARCHED_BYTES_MAX };
        Ok(Self {
            search: Search::new(conditions, means).map_err(Fault::too_large)?,
            topic,
            decoder: schemas.map(|schemas| Decoder::new(schemas, topic)),
            findings: Findings::default(),
        })
    }

    /// Reads `stretches`, each a range of offsets in one partition, and keeps the matching records
    /// in them, rendered by `render`. The bytes of the first reading are subtracted from `budget`.
    ///
    /// Returns false, and uses none of the budget, if `may_shrink` is set and the ranges have too
    /// much to decode at once. The caller must then try shorter ranges.
    pub(super) async fn read(
        &mut self,
        cluster: &mut Cluster,
        stretches: &mut Vec<Stretch>,
        may_shrink: bool,
        render: &dyn Fn(PartitionId, &Record<'_>) -> Value,
        budget: &mut usize,
    ) -> Result<bool, Fault> {
        let Self { search, topic, decoder, findings } = self;
        let initial_budget = *budget;

        // The first reading decides what needs no schema, and collects the rest.
        let collected = RefCell::new(Vec::new());
        let collected_bytes = Cell::new(0);
        let shared_findings = RefCell::new(&mut *findings);
        let show = |partition, record: &Record<'_>| {
            match search.screen(topic, record, &mut shared_findings.borrow_mut()) {
                Verdict::Match => return Some(render(partition, record)),
                Verdict::Miss => {}
                Verdict::Open(open) => {
                    collected_bytes.set(collected_bytes.get() + RECORD_BYTES + open.bytes());
                    if collected_bytes.get() <= COLLECTED_BYTES_MAX {
                        collected
                            .borrow_mut()
                            .push(((partition, record.offset), open.into_owned()));
                    }
                }
            }
            None
        };
        let mut left = *budget;
        read(cluster, topic, stretches, &show, &mut left).await?;
        if collected_bytes.get() > COLLECTED_BYTES_MAX {
            if may_shrink {
                return Ok(false);
            }
            findings.note_unread("too many large ones at once: choose a partition");
        }
        *budget = left;

        // The second reading gets the whole records, in the partitions where a decoded record
        // matches.
        let Some(decoder) = decoder else { return Ok(true) };
        let matches =
            BTreeSet::from_iter(decoder.matches(search, collected.take(), findings).await?);
        let partitions = BTreeSet::from_iter(matches.iter().map(|(partition, _)| *partition));
        let (again, done): (Vec<_>, Vec<_>) = take(stretches)
            .into_iter()
            .partition(|stretch| partitions.contains(&stretch.partition));
        // `Stretch::again` gives the part of a range that the first reading has passed.
        let mut again: Vec<_> = again.iter().map(Stretch::again).collect();
        let shared_findings = RefCell::new(findings);
        let show = |partition, record: &Record<'_>| {
            let screen = || search.screen(topic, record, &mut shared_findings.borrow_mut());
            let is_match =
                matches.contains(&(partition, record.offset)) || matches!(screen(), Verdict::Match);
            is_match.then(|| render(partition, record))
        };
        // The same bytes are read again, so they are not charged a second time.
        left = initial_budget;
        read(cluster, topic, &mut again, &show, &mut left).await?;
        *stretches = done.into_iter().chain(again).collect();
        Ok(true)
    }
}
