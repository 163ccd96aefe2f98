//! Records of a topic: a search in either direction, and one record as a whole.
//!
//! A search reads offset ranges of all chosen partitions until it has enough records, and returns the boundaries of
//! what it has read, from which the page can continue. It reads at most `BYTES_MAX`, so that a search for a rare text
//! ends soon.

use std::collections::BTreeMap;

use serde::Deserialize;
use serde_json::{Value, json};

use super::decoded_search::DecodedSearch;
use super::fault::Fault;
use super::lacks::Lacks;
use super::records::{render_record, render_with_framing};
use super::schemas::decode;
use super::stretch::{Direction, Show, Stretch, read};
use super::topics::{find_topic, offsets};
use crate::local_registry::Schemas;
use vltava_client::Cluster;
use vltava_client::offsets::{EARLIEST, LATEST};
use vltava_operations::search::Conditions;
use vltava_protocol::types::{Offset, PartitionId, TopicPartition};
use vltava_protocol::wire::records::Record;

/// The most records that one search returns.
const RECORDS_MAX: usize = 50;
/// A search reads no more bytes than this, unless it has to start again with shorter ranges.
const BYTES_MAX: usize = 64 << 20;
/// How many bytes of a key or a value are shown in a list, and in the view of one record.
const LISTED_BYTES: usize = 2 << 10;
pub(super) const WHOLE_BYTES: usize = 16 << 20;
/// How many records a text search reads before it counts its matches.
const SEARCHED_AT_ONCE: i64 = 2_000;
/// How many partitions are read together.
const PARTITIONS_MAX: usize = 250;

/// Where a search starts.
#[derive(Clone, Copy, Deserialize)]
#[serde(rename_all = "lowercase")]
enum Origin {
    Newest,
    Oldest,
    /// Starts at the offset `at`.
    Offset,
    /// Starts at the time `at`, in ms since 1970.
    Time,
    /// Continues before or after the `edges` of an earlier response.
    Before,
    After,
    /// Reads the newest records, but none before the `edges` of an earlier response.
    Live,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Search {
    topic: String,
    from: Origin,
    #[serde(default)]
    at: i64,
    #[serde(default)]
    edges: BTreeMap<PartitionId, Offset>,
    limit: Option<usize>,
    #[serde(default)]
    conditions: Conditions,
}

/// The start offset and the end offset of each partition.
type Bounds = BTreeMap<PartitionId, (Offset, Offset)>;

/// Returns the first offset and the end offset of each partition to search. Partitions that do not
/// answer go to `lacks`.
async fn fetch_bounds(
    cluster: &mut Cluster,
    asked: &Search,
    lacks: &mut Lacks,
) -> Result<Bounds, Fault> {
    let topic = find_topic(cluster, &asked.topic).await?;
    asked.conditions.check(&asked.topic, topic.partitions.len()).map_err(Fault::wrong)?;
    let chosen: Vec<_> = topic
        .partitions
        .iter()
        .map(|partition| partition.partition_index)
        .filter(|partition| asked.conditions.has_partition(*partition))
        .collect();
    if chosen.len() > PARTITIONS_MAX {
        return Err(Fault::wrong(format!("Choose one of the {} partitions.", chosen.len())));
    }

    let places = || chosen.iter().map(|partition| TopicPartition::new(&asked.topic, *partition));
    let begins = offsets(cluster, places(), EARLIEST, lacks).await;
    let ends = offsets(cluster, places(), LATEST, lacks).await;
    // No record before these offsets is new enough. They are −1 where there is no such record at all.
    let firsts_in_time = match asked.conditions.since {
        Some(since) => offsets(cluster, places(), since.max(0), lacks).await,
        None => BTreeMap::new(),
    };

    let mut bounds = Bounds::new();
    for place in places() {
        if let (Some(begin), Some(end)) = (begins.get(&place), ends.get(&place)) {
            let begin = match (asked.from, asked.edges.get(&place.partition)) {
                (Origin::Live, Some(shown)) if shown <= end => *begin.max(shown),
                _ => *begin,
            };
            let begin = match firsts_in_time.get(&place) {
                Some(..0) => *end,
                Some(first) => begin.max(*first.min(end)),
                None => begin,
            };
            bounds.insert(place.partition, (begin, *end));
        }
    }
    if bounds.is_empty() {
        return Err(Fault::unknown("No partition of the topic can be read."));
    }
    Ok(bounds)
}

/// Returns the direction of the search, and the offset at which it begins in each partition.
/// `bounds` has the first and the end offset of each partition. `asked.at` is a time or an offset,
/// as `asked.from` says.
async fn starting_point(
    cluster: &mut Cluster,
    asked: &Search,
    bounds: &Bounds,
    lacks: &mut Lacks,
) -> (Direction, BTreeMap<PartitionId, Offset>) {
    let offsets_at_time = match asked.from {
        Origin::Time => {
            let places =
                bounds.keys().map(|partition| TopicPartition::new(&asked.topic, *partition));
            offsets(cluster, places, asked.at, lacks).await
        }
        _ => BTreeMap::new(),
    };

    let mut edges = BTreeMap::new();
    for (&partition, &(begin, end)) in bounds {
        let wanted = match asked.from {
            Origin::Oldest => begin,
            Origin::Offset => asked.at,
            Origin::Time => {
                let place = TopicPartition::new(&asked.topic, partition);
                let Some(&since) = offsets_at_time.get(&place) else { continue };
                // The offset is −1 if there is no record since that time.
                if since >= 0 { since } else { end }
            }
            Origin::Newest | Origin::Live => end,
            // The page continues an earlier search from the offsets at which that stopped. A
            // partition that was missing then is read whole.
            Origin::Before => asked.edges.get(&partition).copied().unwrap_or(end),
            Origin::After => asked.edges.get(&partition).copied().unwrap_or(begin),
        };
        edges.insert(partition, wanted.clamp(begin, end.max(begin)));
    }

    let direction = match asked.from {
        Origin::Newest | Origin::Before | Origin::Live => Direction::Back,
        _ => Direction::Forth,
    };
    (direction, edges)
}

/// Searches a topic in rounds, each of which reads the next range of offsets in every partition,
/// until there are enough records, the byte budget is spent, or the partitions are exhausted.
///
/// The response has the `records`, the offsets `before` and `after` what was read, from which the
/// page can continue, the `unfinished` partitions that have more in this direction, and `over` if there
/// are none. `skipped` is the reason why some records could not be decoded for the search, and `hints`
/// name the fields that it has not seen.
pub(super) async fn search(
    cluster: &mut Cluster,
    asked: Search,
    schemas: Option<&Schemas>,
    lacks: &mut Lacks,
) -> Result<Value, Fault> {
    // With a registry, a record that may have a schema keeps all its bytes until `decode` below.
    let render = if schemas.is_some() { render_with_framing } else { render_record };
    let mut search = None;
    if !asked.conditions.takes_whole_partitions() {
        search = Some(DecodedSearch::new(&asked.conditions, &asked.topic, schemas)?);
    }
    let limit = asked.limit.unwrap_or(50).clamp(1, RECORDS_MAX);
    let bounds = fetch_bounds(cluster, &asked, lacks).await?;
    let (direction, start_edges) = starting_point(cluster, &asked, &bounds, lacks).await;

    // `span` is the number of offsets that a round reads in each partition: many if few records may
    // match. `edges` has the offset at which each partition continues. A *stretch* is one round's
    // range in one partition, and keeps at most `per_partition` records.
    let per_partition = limit.div_ceil(bounds.len());
    let span_min = if search.is_some() { SEARCHED_AT_ONCE / bounds.len() as i64 } else { 1 };
    let mut span = span_min.max(per_partition as i64);
    let mut span_max = i64::MAX;
    let mut edges = start_edges.clone();
    let mut records = Vec::new();
    let mut budget = BYTES_MAX;
    while records.len() < limit && budget > 0 {
        let mut stretches: Vec<_> = edges
            .iter()
            .filter_map(|(partition, edge)| {
                let range = direction.next(*edge, *bounds.get(partition)?, span);
                (!range.is_empty())
                    .then(|| Stretch::new(*partition, range, direction, per_partition))
            })
            .collect();
        if stretches.is_empty() {
            break;
        }

        let listed =
            |partition, record: &Record<'_>| render(&asked.topic, partition, record, LISTED_BYTES);
        if let Some(search) = &mut search {
            let may_shrink = span > 1;
            if !search.read(cluster, &mut stretches, may_shrink, &listed, &mut budget).await? {
                // There was too much to decode at once, so repeat the round with shorter ranges.
                span = (span / 4).max(1);
                span_max = span;
                continue;
            }
        } else {
            let show = |partition, record: &Record<'_>| Some(listed(partition, record));
            read(cluster, &asked.topic, &mut stretches, &show, &mut budget).await?;
        }
        for stretch in stretches {
            edges.insert(stretch.partition, stretch.edge());
            records.extend(stretch.into_records());
        }

        // A backward search advances only when it has read a whole range. If the budget ran out
        // before any partition advanced, start again with much shorter ranges.
        if budget == 0 && span > 1 && edges == start_edges {
            span = (span / 16).max(1);
            span_max = span;
            budget = BYTES_MAX;
        }
        // Widen the next offset range: transactions and compaction leave gaps without records.
        span = span.saturating_mul(4).min(span_max);
    }

    let (before, after) = match direction {
        Direction::Back => (&edges, &start_edges),
        Direction::Forth => (&start_edges, &edges),
    };
    let mut unfinished = Vec::from_iter(edges.keys().copied());
    unfinished
        .retain(|partition| !direction.next(edges[partition], bounds[partition], 1).is_empty());
    if let Some(schemas) = schemas {
        records = decode(schemas, &asked.topic, records, LISTED_BYTES).await?;
    }
    let findings = search.map(|search| search.findings).unwrap_or_default();
    Ok(json!({
        "records": records,
        "before": before,
        "after": after,
        "unfinished": unfinished,
        "over": unfinished.is_empty(),
        "skipped": findings.skipped(),
        "hints": findings.hints(),
    }))
}

#[derive(Deserialize)]
pub(super) struct Place {
    pub(super) topic: String,
    pub(super) partition: PartitionId,
    offset: Offset,
}

/// Reads the record at `place` and renders it with `show`. If its batch cannot be read, the result
/// has the `error` instead.
pub(super) async fn read_one(
    cluster: &mut Cluster,
    place: &Place,
    show: &Show<'_>,
) -> Result<Value, Fault> {
    find_topic(cluster, &place.topic).await?;
    let range = place.offset..place.offset.saturating_add(1);
    let mut stretches = vec![Stretch::new(place.partition, range, Direction::Forth, 1)];
    let mut budget = BYTES_MAX;
    read(cluster, &place.topic, &mut stretches, show, &mut budget).await?;
    let record = stretches.into_iter().flat_map(Stretch::into_records).next();
    record.ok_or_else(|| Fault::unknown("There is no record at this offset."))
}

/// Returns one record with up to `WHOLE_BYTES` of each of its parts, decoded by its schemas.
pub(super) async fn whole(
    cluster: &mut Cluster,
    asked: &Place,
    schemas: Option<&Schemas>,
) -> Result<Value, Fault> {
    let render = if schemas.is_some() { render_with_framing } else { render_record };
    let show =
        |partition, record: &Record<'_>| Some(render(&asked.topic, partition, record, WHOLE_BYTES));
    let record = read_one(cluster, asked, &show).await?;
    let Some(schemas) = schemas else { return Ok(record) };
    Ok(decode(schemas, &asked.topic, vec![record], WHOLE_BYTES).await?.pop().unwrap_or_default())
}
