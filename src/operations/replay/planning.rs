//! Checks that a destination may get the copies, and finds the offsets to go through.

use std::collections::{BTreeMap, VecDeque};

use serde::{Deserialize, Serialize};

use super::Order;
use crate::records::reading::{Isolation, offsets_at};
use crate::records::{explained, invalid};
use vltava_client::admin::{settings, topics};
use vltava_client::offsets::{EARLIEST, LATEST};
use vltava_client::{ClientError, Cluster};
use vltava_protocol::advice::Command;
use vltava_protocol::error::ErrorCode;
use vltava_protocol::text::{OnOneLine, counted, did_you_mean};
use vltava_protocol::types::{Offset, PartitionId, TopicPartition};
use vltava_protocol::wire::messages::metadata::MetadataResponseTopic;

const ENCRYPTION_KEY: &str = "encryption.key";
const MASKED_TAGS: &str = "masked.tags";
const TAKES_LETTERS: &str = "errors.deadletterqueue.group.enable";
const BATCH_BYTES: &str = "max.message.bytes";
/// The size of a batch, if the destination takes that much.
const BATCH_BYTES_MAX: usize = 512 << 10;
/// The size of a batch if the user may not see the destination's limit. Kafka's producer has it.
const BLIND_BATCH_BYTES: usize = 16 << 10;
/// An upper bound for the header of a batch.
const BATCH_HEADER_BYTES: usize = 100;

/// The records of one partition that are still to be handled.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(super) struct Span {
    pub(super) partition: PartitionId,
    /// The partition of the destination.
    pub(super) to: PartitionId,
    pub(super) next: Offset,
    pub(super) end: Offset,
}

/// The records that a replay has still to go through: those that were committed when it began.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Plan {
    pub(super) source_id: String,
    pub(super) destination_id: String,
    pub(super) spans: VecDeque<Span>,
    /// What the user should know before the copying.
    pub notes: Vec<String>,
}

impl Plan {
    /// Whether no record is left.
    pub fn is_done(&self) -> bool {
        self.spans.is_empty()
    }

    /// How many partitions are left.
    pub fn partitions_left(&self) -> usize {
        self.spans.len()
    }

    /// How many offsets are left.
    pub fn offsets_left(&self) -> u64 {
        let lengths = self.spans.iter().map(|span| span.end.abs_diff(span.next));
        lengths.fold(0, u64::saturating_add)
    }

    /// Fails if one of the order's topics is no longer the one that was planned for.
    pub(super) async fn check_topics(
        &self,
        cluster: &mut Cluster,
        order: &Order,
    ) -> Result<(), ClientError> {
        let planned =
            [(&order.source, &self.source_id), (&order.destination, &self.destination_id)];
        for (topic, id) in planned {
            if topics::find(cluster, topic).await?.topic_id.to_string() != *id {
                return Err(invalid(format!("The topic {topic} was created anew. Begin again.")));
            }
        }
        Ok(())
    }
}

/// Finds the records that `order` has to go through now.
pub async fn plan(cluster: &mut Cluster, order: &Order) -> Result<Plan, ClientError> {
    let Order { source, destination, conditions, .. } = order;
    let from = find(cluster, source, "").await?;
    let count = from.partitions.len();
    conditions.check(source, count).map_err(invalid)?;
    let create = Command::new("vltava topics --create");
    let create = create.option("--topic", destination).option("--partitions", count);
    let to = find(cluster, destination, &format!(" To create it, run: {create}")).await?;
    check_destination(cluster, order).await?;

    let numbers = (0..count as PartitionId).filter(|number| conditions.has_partition(*number));
    let places = Vec::from_iter(numbers.map(|number| TopicPartition::new(source, number)));
    let mut notes = Vec::from_iter(compare_partitions(order, &places, count, to.partitions.len())?);

    let mut list = async |time, isolation: Isolation| {
        let listed = offsets_at(cluster, &places, time, isolation as i8).await;
        listed.map_err(|error| explained(error, &format!("{source} cannot be read")))
    };
    let high_watermarks = list(LATEST, Isolation::Uncommitted).await?;
    let ends = list(LATEST, Isolation::Committed).await?;
    let since = conditions.since.map_or(EARLIEST, |since| since.max(0));
    let starts = list(since, Isolation::Committed).await?;

    let mut spans = VecDeque::new();
    let mut held_back = 0;
    for place in &places {
        let before = order.before_offset.unwrap_or(Offset::MAX);
        let end = ends[place].min(before);
        held_back += usize::from(end < high_watermarks[place].min(before));

        // The start is −1 if no record is new enough.
        let start = starts[place];
        let next = start.max(order.offset.unwrap_or(0));
        if start >= 0 && next < end {
            let to = place.partition % to.partitions.len().max(1) as PartitionId;
            spans.push_back(Span { partition: place.partition, to, next, end });
        }
    }
    if held_back > 0 {
        notes.push(format!(
            "An open transaction holds back the newest records of {}. A later run copies them.",
            counted(held_back, "partition")
        ));
    }

    let source_id = from.topic_id.to_string();
    Ok(Plan { source_id, destination_id: to.topic_id.to_string(), spans, notes })
}

/// Looks a topic up. The error for a missing one ends with `remedy`.
async fn find(
    cluster: &mut Cluster,
    topic: &str,
    remedy: &str,
) -> Result<MetadataResponseTopic, ClientError> {
    let shown = OnOneLine(topic);
    match topics::find(cluster, topic).await {
        Err(error) if error.code() == Some(ErrorCode::UnknownTopicOrPartition) => {
            let known = cluster.metadata(None, false).await?.topics;
            let meant = did_you_mean(topic, known.iter().filter_map(|it| it.name.as_deref()));
            Err(invalid(format!("There is no topic {shown}.{meant}{remedy}")))
        }
        found => found.map_err(|error| explained(error, &format!("The topic {shown}"))),
    }
}

/// Fails if the destination lacks one of the partitions `places`. Returns a note if the topics have
/// different numbers of partitions.
fn compare_partitions(
    order: &Order,
    places: &[TopicPartition],
    source_count: usize,
    count: usize,
) -> Result<Option<String>, ClientError> {
    let Order { source, destination, .. } = order;
    if count == source_count {
        return Ok(None);
    }
    let difference = format!(
        "{source} has {}, and {destination} has {count}",
        counted(source_count, "partition")
    );
    if places.iter().all(|place| (place.partition as usize) < count) {
        return Ok(Some(format!(
            "{difference}. The copies keep their partitions, so producers may put the same keys elsewhere."
        )));
    }
    if !order.fold_partitions {
        return Err(invalid(format!(
            "{difference}, so the records cannot keep their partitions. Add partitions, or fold the \
             partitions (--fold-partitions)."
        )));
    }
    Ok(Some(format!("{difference}. The records of partition N go to partition N modulo {count}.")))
}

/// Fails if the destination must not get the records, or protects them less than the source does and
/// the user has not allowed that. Returns how many bytes of records a batch may have.
pub(super) async fn check_destination(
    cluster: &mut Cluster,
    order: &Order,
) -> Result<usize, ClientError> {
    let Order { source, destination, .. } = order;
    if source == destination {
        return Err(invalid(format!(
            "{source} cannot be its own destination: the next run would find the copies, and copy \
             them again. To let a group read the records again, reset its offsets."
        )));
    }
    if destination.starts_with('_') {
        return Err(invalid(format!(
            "{destination} cannot be a destination: names that begin with _ are for internal topics."
        )));
    }

    let keys = [ENCRYPTION_KEY, MASKED_TAGS, TAKES_LETTERS, BATCH_BYTES];
    let mut values = settings::topic_values(cluster, [source, destination], &keys).await?;
    let from = values.remove(source).unwrap_or_default();
    let to = values.remove(destination).unwrap_or_default();
    check_protection(order, &from, &to).map_err(invalid)?;

    let limit = to.get(BATCH_BYTES).and_then(|limit| limit.parse().ok());
    Ok(limit.unwrap_or(BLIND_BATCH_BYTES).min(BATCH_BYTES_MAX).saturating_sub(BATCH_HEADER_BYTES))
}

/// Compares the settings of the source and of the destination. They are empty if the user may not
/// see them.
fn check_protection(
    order: &Order,
    from: &BTreeMap<String, String>,
    to: &BTreeMap<String, String>,
) -> Result<(), String> {
    let Order { source, destination, allow_unencrypted, allow_unmasked, .. } = order;
    if from.is_empty() && !(*allow_unencrypted && *allow_unmasked) {
        return Err(format!(
            "Without DescribeConfigs on {source}, it is unknown whether it is encrypted or masked. \
             Get that permission, or allow unencrypted and unmasked copies (--allow-unencrypted \
             --allow-unmasked)."
        ));
    }

    let is_encrypted = |settings: &BTreeMap<String, String>| {
        settings.get(ENCRYPTION_KEY).is_some_and(|key| !matches!(key.trim(), "" | "none"))
    };
    if is_encrypted(from) && !is_encrypted(to) && !allow_unencrypted {
        let state = if to.is_empty() { "hides its settings from you" } else { "is not" };
        return Err(format!(
            "{source} is encrypted, and {destination} {state}. Set {ENCRYPTION_KEY} there, or allow \
             unencrypted copies (--allow-unencrypted)."
        ));
    }

    // The same tags on the destination prove nothing: the schemas of its own subject must have them.
    let has_masks = from.get(MASKED_TAGS).is_some_and(|tags| !tags.trim().is_empty());
    let is_queue = from.get(TAKES_LETTERS).is_some_and(|value| value.eq_ignore_ascii_case("true"));
    if (has_masks || is_queue) && !allow_unmasked {
        let has = if has_masks { "has" } else { "is a dead-letter queue, and may have" };
        return Err(format!(
            "{source} {has} masked fields. The copies have only the masks of {destination}, so check \
             those, and then allow unmasked copies (--allow-unmasked)."
        ));
    }
    Ok(())
}
