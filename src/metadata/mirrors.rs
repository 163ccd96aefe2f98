//! Cluster mirrors in the metadata. They are stored as settings of all brokers, which Kafka's nodes can read and keep,
//! and an image has them among the duplicates of [`crate::own_settings`]:
//!
//! ```text
//! vltava.mirror:link:<name>:<setting>
//! vltava.mirror:topic:<topic id>
//! vltava.mirror:partition:<topic id>:<number>
//! vltava.mirror:partition:<topic id>:<number>:cut
//! vltava.mirror:copy:<link>:<part of the sync>:<fingerprint>   where an ACL, a quota or a schema comes from
//! vltava.mirror:copy:<link>:groups:<topic id>:<fingerprint>   the source's offset of a group that is ahead here
//! vltava.mirror:retired:<topic id>                            a deleted topic had the id of its source
//! vltava.mirror:secret:<master key>                           the fingerprint of a secret for pseudonyms
//! ```

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use crate::image::Image;
use crate::topics::TopicImage;
use vltava_protocol::extensions::setting::MIRROR;
use vltava_protocol::mirrors::link::Link;
use vltava_protocol::mirrors::state::{Handover, Mirror, Phase, Point, Stored};
use vltava_protocol::types::{Offset, PartitionId, TopicId, TopicIdPartition};

/// The producer ids of a linked cluster begin at a random number above this one, so that no two clusters share any.
pub const LINKED_PRODUCER_IDS: i64 = 1 << 48;

/// Whether the cluster has a link, or anything that a link has left.
pub fn is_linked(image: &Image) -> bool {
    under(image, MIRROR.to_owned()).any(|(key, _)| !key.starts_with("secret:"))
}

/// The metadata key of the fingerprint that the master key `name` had when it first made pseudonyms.
pub fn secret_key(name: &str) -> String {
    format!("{MIRROR}secret:{name}")
}

/// The beginning of the keys that tell where the copies of a link come from.
pub fn copies_key(link: &str) -> String {
    format!("{MIRROR}copy:{link}:")
}

/// The metadata key that keeps a topic id from being used again.
pub fn retired_key(id: TopicId) -> String {
    format!("{MIRROR}retired:{id}")
}

/// The metadata key of a link's setting.
pub fn link_key(link: &str, key: &str) -> String {
    format!("{MIRROR}link:{link}:{key}")
}

/// The metadata key of a topic's mirror state.
pub fn topic_key(id: TopicId) -> String {
    format!("{MIRROR}topic:{id}")
}

/// The topic whose [`topic_key`] this is.
pub fn topic_in_key(key: &str) -> Option<TopicId> {
    key.strip_prefix(MIRROR)?.strip_prefix("topic:")?.parse().ok()
}

/// The metadata key of a partition's mirror state.
pub fn partition_key(id: TopicId, partition: PartitionId) -> String {
    format!("{MIRROR}partition:{id}:{partition}")
}

/// The metadata key of a partition's [`cut`] offset.
pub fn cut_key(id: TopicId, partition: PartitionId) -> String {
    format!("{}:cut", partition_key(id, partition))
}

/// The offset from which a mirror replaces the records of a partition by other ones. Kept until the groups' offsets are
/// moved back to it.
pub fn cut(image: &Image, id: TopicId, partition: PartitionId) -> Option<Offset> {
    image.configs.copies().get(&cut_key(id, partition))?.parse().ok()
}

/// A checksum of the [`cut`] offsets of a topic's partitions, or `None` if it has none.
pub fn cuts_checksum(image: &Image, id: TopicId) -> Option<i64> {
    under(image, format!("{MIRROR}partition:{id}:"))
        .filter(|(key, _)| key.ends_with(":cut"))
        .filter_map(|(_, offset)| offset.parse::<Offset>().ok())
        .map(|offset| offset.wrapping_add(1))
        .reduce(i64::wrapping_add)
}

/// The mirror metadata entries whose keys begin with `prefix`, with that prefix removed.
pub fn under(image: &Image, prefix: String) -> impl Iterator<Item = (&str, &str)> {
    image
        .configs
        .copies()
        .range(prefix.clone()..)
        .map_while(move |(name, value)| Some((name.strip_prefix(prefix.as_str())?, value.as_str())))
}

/// The keys of all mirror metadata entries of a topic.
pub fn keys_of_topic(image: &Image, id: TopicId) -> Vec<String> {
    let prefix = format!("{MIRROR}partition:{id}:");
    let partitions = under(image, prefix.clone()).map(|(number, _)| format!("{prefix}{number}"));
    partitions.chain([topic_key(id), crate::switches::fence_key(id)]).collect()
}

/// All mirror links, in the order of their names.
pub fn links(image: &Image) -> Vec<Link> {
    let mut links: BTreeMap<&str, BTreeMap<String, String>> = BTreeMap::new();
    for (name, value) in under(image, format!("{MIRROR}link:")) {
        if let Some((link, key)) = name.split_once(':') {
            links.entry(link).or_default().insert(key.to_owned(), value.to_owned());
        }
    }
    links.into_iter().map(|(name, settings)| Link { name: name.to_owned(), settings }).collect()
}

pub fn link(image: &Image, name: &str) -> Option<Link> {
    let settings: BTreeMap<_, _> = under(image, link_key(name, ""))
        .map(|(key, value)| (key.to_owned(), value.to_owned()))
        .collect();
    (!settings.is_empty()).then(|| Link { name: name.to_owned(), settings })
}

/// The state of a topic that is or was mirrored.
pub fn mirror_of(image: &Image, id: TopicId) -> Option<Mirror> {
    let copies = image.configs.copies();
    if copies.is_empty() {
        return None;
    }
    Mirror::decode(copies.get(&topic_key(id))?)
}

/// The ids of `cluster` and of the clusters from which the mirrors of `link` have followed their
/// topics to it. All of them count as one source.
pub fn with_former_sources(image: &Image, link: &str, cluster: &str) -> BTreeSet<String> {
    mirrors(image)
        .filter(|(_, mirror)| mirror.link == link && mirror.source_cluster == cluster)
        .flat_map(|(_, mirror)| mirror.former_clusters)
        .chain([cluster.to_owned()])
        .collect()
}

/// Whether a topic refuses writes, because it is mirrored and not stopped.
pub fn is_mirrored(image: &Image, topic: &str) -> bool {
    let copies = image.configs.copies();
    let Some(id) = image.topics.id(topic) else { return false };
    if copies.is_empty() {
        return false;
    }

    // A state that cannot be read must not open the topic for writes.
    copies.get(&topic_key(id)).is_some_and(|text| Phase::decode(text) != Some(Phase::Stopped))
}

/// Whether a planned switch has brought a topic here, with its producers.
pub fn is_switched(image: &Image, topic: &str) -> bool {
    let mirror = image.topics.id(topic).and_then(|id| mirror_of(image, id));
    mirror.is_some_and(|mirror| mirror.handover == Some(Handover::Switched))
}

/// The name of a topic that is mirrored, if there is one.
pub(crate) fn any_mirrored(image: &Image) -> Option<&str> {
    let ids = under(image, format!("{MIRROR}topic:")).filter_map(|(id, _)| id.parse().ok());
    ids.filter_map(|id| Some(&*image.topics.by_id(id)?.name)).find(|name| is_mirrored(image, name))
}

/// The ends of the mirrored records in a topic's partitions; none unless its mirror is stopped.
pub fn mirrored_ends(image: &Image, topic: &str) -> Option<BTreeMap<PartitionId, Point>> {
    let topic = image.topics.by_name(topic)?;
    if mirror_of(image, topic.id)?.phase != Phase::Stopped {
        return None;
    }

    let ends = all_stored(image, topic)
        .into_iter()
        .filter_map(|(partition, stored)| Some((partition, stored.stop?.at)));
    Some(ends.collect())
}

/// All topics that are or were mirrored.
pub fn mirrors(image: &Image) -> impl Iterator<Item = (&Arc<TopicImage>, Mirror)> {
    under(image, format!("{MIRROR}topic:")).filter_map(move |(id, text)| {
        Some((image.topics.by_id(id.parse().ok()?)?, Mirror::decode(text)?))
    })
}

/// The mirror state of one partition.
pub fn stored(image: &Image, id: TopicId, partition: PartitionId) -> Stored {
    let text = image.configs.copies().get(&partition_key(id, partition));
    text.map(|text| Stored::decode(text)).unwrap_or_default()
}

/// The mirror states of all partitions of a topic.
pub fn all_stored(image: &Image, topic: &TopicImage) -> Vec<(PartitionId, Stored)> {
    topic
        .partitions
        .iter()
        .map(|(partition, _)| (partition, stored(image, topic.id, partition)))
        .collect()
}

/// Whether a truncation of the partition is under way, or waits for an operator's consent.
pub fn may_be_cut(image: &Image, id: TopicIdPartition) -> bool {
    let stored = stored(image, id.topic_id, id.partition);
    stored.keep.or(stored.proposed).is_some()
}
