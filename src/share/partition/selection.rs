//! Beyond Kafka: a share group may get its records with a delay, in the order of their keys or priorities, or filtered.
//! The group's configuration says so, and it works with any share group client.
//!
//! A batch is unpacked when its records are first inspected. [`Facts`] then keeps the relevant fields of each record in
//! flight, so that later decisions read nothing again.

use std::collections::BTreeMap;
use std::hash::{BuildHasher, RandomState};
use std::sync::LazyLock;

use super::runs::Span;
use vltava_config::RecordFilter;
use vltava_metadata::configs::ConfigMap;
use vltava_protocol::clock::Clock;
use vltava_protocol::types::{Millis, Offset};
use vltava_protocol::wire::records::{Batch, Record, RecordsError};

/// The settings of a share group that require inspecting its records: delay, key order, priority and filter.
#[derive(Clone, Debug, PartialEq)]
pub struct Selection {
    /// `share.delivery.delay.ms`: how long after its timestamp a record is delivered for the first time.
    delay_ms: Millis,
    /// `share.key.order`: whether records with the same key are delivered in order, one at a time.
    has_key_order: bool,
    /// `share.priority.header`: the header with a record's priority.
    priority_header: Option<String>,
    /// `share.filter`: the records that the group gets.
    filter: Option<RecordFilter>,
}

/// The properties of a record that decide whether and when a group gets it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Fact {
    pub(super) offset: Offset,
    /// The monotonic time from which on the record is delivered.
    pub(super) due: Millis,
    /// A hash of the key; none without a key. Collisions are rare.
    pub(super) key: Option<u64>,
    /// The priority: records with a higher one come first.
    pub(super) priority: i32,
    /// Whether the group gets the record.
    pub(super) is_wanted: bool,
}

/// The due times, keys, priorities and filter results of one batch's records. Compaction may have removed some.
#[derive(Clone, Debug)]
pub struct BatchFacts {
    pub(super) batch: Span,
    pub(super) facts: Vec<Fact>,
}

impl BatchFacts {
    /// A batch without records for the group.
    pub(super) const fn nothing(batch: Span) -> Self {
        Self { batch, facts: Vec::new() }
    }
}

impl Selection {
    /// Parses a group's delay, ordering and filter settings; none if it gets its records as in Kafka.
    pub(super) fn from_group_config(config: &ConfigMap) -> Option<Self> {
        let value = |name: &str| config.get(name).map(|value| value.trim());
        let header = value("share.priority.header").filter(|header| !header.is_empty());
        let selection = Self {
            delay_ms: value("share.delivery.delay.ms").and_then(|ms| ms.parse().ok()).unwrap_or(0),
            has_key_order: value("share.key.order")
                .is_some_and(|enabled| enabled.eq_ignore_ascii_case("true")),
            priority_header: header.map(str::to_owned),
            // Parsing should not fail: the controller has validated the filter.
            filter: value("share.filter").and_then(|text| RecordFilter::parse(text).ok()?),
        };

        let is_plain = selection.delay_ms <= 0
            && !selection.has_key_order
            && selection.priority_header.is_none()
            && selection.filter.is_none();
        (!is_plain).then_some(selection)
    }

    /// Extracts the due time, key hash, priority and filter result of each record of a batch.
    ///
    /// Errors: the batch cannot be unpacked.
    pub fn inspect(&self, batch: &Batch<'_>, clock: &Clock) -> Result<BatchFacts, RecordsError> {
        let header = *batch.header();
        // Timestamps use the wall clock, and delays the monotonic clock.
        let shift = clock.monotonic() - clock.now();
        let mut facts = Vec::new();
        // Needs memory for one record only. The log accepts no batch that unpacks to much more than its own size.
        let mut records = batch.stream(i32::MAX as usize)?;
        while let Some(record) = records.next_record()? {
            facts.push(self.fact(&record, shift));
        }
        Ok(BatchFacts { batch: Span::new(header.base_offset, header.last_offset()), facts })
    }

    /// Inspects one record. `shift` converts its wall-clock timestamp to monotonic time.
    fn fact(&self, record: &Record<'_>, shift: Millis) -> Fact {
        static SEED: LazyLock<RandomState> = LazyLock::new(RandomState::new);
        // As in Kafka's clients, the last header of a name counts.
        let header = |name: &str| {
            let last = record.headers.filter(|header| header.key == name.as_bytes()).last()?;
            Some(last.value.unwrap_or_default().to_vec())
        };
        let priority = self
            .priority_header
            .as_deref()
            .and_then(header)
            .and_then(|value| std::str::from_utf8(&value).ok()?.trim().parse().ok());

        let due = record.timestamp.saturating_add(self.delay_ms).saturating_add(shift);
        Fact {
            offset: record.offset,
            due: if self.delay_ms > 0 { due } else { Millis::MIN },
            key: if self.has_key_order { record.key.map(|key| SEED.hash_one(key)) } else { None },
            priority: priority.unwrap_or(0),
            is_wanted: self.filter.as_ref().is_none_or(|filter| filter.matches(&header)),
        }
    }
}

/// The due times, keys, priorities and filter results of the records in flight.
#[derive(Debug, Default)]
pub(super) struct Facts {
    /// The per-record delivery properties of each batch, by its first offset.
    batches: BTreeMap<Offset, BatchFacts>,
}

impl Facts {
    pub(super) fn add(&mut self, facts: impl IntoIterator<Item = BatchFacts>) {
        self.batches.extend(facts.into_iter().map(|facts| (facts.batch.first, facts)));
    }

    /// Whether the records of the batch that begins at `base` were inspected.
    pub(super) fn have(&self, base: Offset) -> bool {
        self.batches.contains_key(&base)
    }

    /// Forgets the batches before `offset`.
    pub(super) fn forget_before(&mut self, offset: Offset) {
        while let Some(first) = self.batches.first_entry()
            && first.get().batch.last < offset
        {
            first.remove();
        }
    }

    /// The offsets of `span` in order, each with its record's facts, or `None` if the log does not
    /// have the record. Batches that were not inspected are left out.
    pub(super) fn within(&self, span: Span) -> impl Iterator<Item = (Offset, Option<&Fact>)> {
        let from =
            self.batches.range(..=span.first).next_back().map_or(span.first, |(first, _)| *first);
        let batches = self.batches.range(from..=span.last.max(from));
        batches.flat_map(move |(_, inspected)| {
            let part = inspected.batch.intersect(span);
            let index = inspected.facts.partition_point(|fact| fact.offset < part.first);
            let mut facts = inspected.facts[index..].iter().peekable();
            (part.first..=part.last)
                .map(move |offset| (offset, facts.next_if(|fact| fact.offset == offset)))
        })
    }
}
