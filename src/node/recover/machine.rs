//! Turns a copy of the metadata into the image with which a new quorum begins. Pure.
//!
//! The lost quorum may have gone further than the copy. So every number that the metadata hands out jumps ahead, and
//! nothing is believed about leaders and in-sync sets. Broker epochs are offsets, and jump with them.
//!
//! The jumps end in a [`Lane`] that follows from the new voters. So the voters of one recovery arrive at the same
//! image, even if their own logs differ a little, and two recoveries at different numbers.

use std::collections::BTreeSet;

use vltava_metadata::configs::ResourceType;
use vltava_metadata::features::ELR_VERSION;
use vltava_metadata::snapshot::SnapshotId;
use vltava_metadata::support::RECOVERY;
use vltava_metadata::{Delta, Image, Provenance};
use vltava_protocol::error::Error;
use vltava_protocol::types::{NONE, NodeId, TopicPartition, Uuid};
use vltava_protocol::wire::stored::metadata::{MetadataRecord, PartitionRecord};
use vltava_raft::copy::MetadataCopy;

/// The numbers from which a recovery chooses repeat in so many lanes.
const LANES: i64 = 10_000;
/// The lanes of single voters: so many for each node id, and after these the lanes of larger quorums.
const LANES_OF_NODE: i64 = 100;
const NODES: i64 = 97;
/// Offsets and producer ids. An idle quorum needs 15 years for a billion offsets.
const NUMBERS: Scale = Scale { jump: 1_000_000_000, width: 1_000_000_000 };
/// The epochs of the quorum and of partitions. They leave room for about a hundred recoveries.
const EPOCHS: Scale = Scale { jump: 1_000_000, width: 1_000 };
/// Voters refuse epochs from 2³⁰ on.
const EPOCH_MAX: i32 = 1_000_000_000;

#[derive(Clone, Copy)]
struct Scale {
    /// The least jump.
    jump: i64,
    /// The numbers that a recovery has before it reaches the next lane.
    width: i64,
}

/// The numbers that are one recovery's own.
#[derive(Clone, Debug)]
pub(super) struct Lane {
    number: i64,
    /// The ids of the voters' directories; none if the settings name the voters.
    directories: BTreeSet<Uuid>,
}

impl Lane {
    /// The lane of a single voter, which needs to agree with nobody. The `random` part is for a second recovery on
    /// the same node.
    pub(super) fn of_one(id: NodeId, random: u32, directories: BTreeSet<Uuid>) -> Self {
        Self {
            number: i64::from(id) % NODES * LANES_OF_NODE + i64::from(random) % LANES_OF_NODE,
            directories,
        }
    }

    /// The lane of several voters, by a checksum of what they all know.
    pub(super) fn of_several(checksum: u32, directories: BTreeSet<Uuid>) -> Self {
        let first = NODES * LANES_OF_NODE;
        Self { number: first + i64::from(checksum) % (LANES - first), directories }
    }

    /// The lane's first number above `used`.
    const fn above(&self, used: i64, scale: Scale) -> i64 {
        let own = self.number * scale.width;
        let round = LANES * scale.width;
        (used.saturating_sub(own).div_euclid(round) + 1).saturating_mul(round).saturating_add(own)
    }

    /// A number that none of the copies' histories can have reached.
    fn unused(
        &self,
        copies: &[&MetadataCopy],
        scale: Scale,
        of: impl Fn(&MetadataCopy) -> i64,
    ) -> i64 {
        let next = |copy: &&MetadataCopy| {
            let directories =
                BTreeSet::from_iter(copy.voters.iter().map(|voter| voter.key.directory_id));
            match copy.is_unused {
                // The same recovery is repeated, or another of its voters takes it over.
                true if directories == self.directories => of(copy),
                true => self.above(of(copy), scale),
                false => self.above(of(copy).saturating_add(scale.jump), scale),
            }
        };
        copies.iter().map(next).max().unwrap_or(0)
    }
}

fn epoch(number: i64) -> Result<i32, Error> {
    let fitting = i32::try_from(number).ok().filter(|epoch| *epoch <= EPOCH_MAX);
    fitting.ok_or_else(|| Error::Corrupt(format!("an epoch cannot be raised to {number}")))
}

/// The reason why `own` must not be replaced by `source` unasked, if there is one.
pub(super) fn loss(own: &MetadataCopy, source: &MetadataCopy) -> Option<String> {
    let SnapshotId { offset, epoch } = own.end;
    let is_newer = (epoch, offset) > (source.end.epoch, source.end.offset);
    if is_newer && own.was_recovered_without(source) {
        return Some("was recovered from an older copy than this one. If this copy is the right one, add --replace".to_owned());
    }
    let advice = "Recover from it, or give it up with --replace";
    if own.conflict(source).is_none() {
        return is_newer
            .then(|| format!("is newer: it ends at epoch {epoch}, offset {offset}. {advice}"));
    }
    let only =
        own.image.topics.iter().find(|topic| source.image.topics.by_id(topic.id).is_none())?;
    Some(format!(
        "is of another history, with topics that the copy lacks, such as {}. {advice}",
        only.name
    ))
}

/// The partitions of a recovered image that have no leader as long as the brokers `absent` are down.
pub(super) fn offline(image: &Image, absent: &[NodeId]) -> Vec<TopicPartition> {
    let mut all = Vec::new();
    for topic in image.topics.iter() {
        let waiting = topic.partitions.iter().filter(|(_, partition)| {
            if partition.isr.is_empty() {
                partition.replicas.iter().any(|id| absent.contains(id))
            } else {
                partition.isr.iter().all(|id| absent.contains(id))
            }
        });
        all.extend(waiting.map(|(number, _)| TopicPartition::new(&*topic.name, number)));
    }
    all.sort_unstable();
    all
}

/// The image that continues `source`. `own` is the metadata that it replaces. If that cannot be read, `named` stands
/// for it: the highest position in the names of its files.
pub(super) fn recovered(
    source: &MetadataCopy,
    own: Option<&MetadataCopy>,
    named: SnapshotId,
    lane: &Lane,
) -> Result<Image, Error> {
    let copies: Vec<_> = own.into_iter().chain([source]).collect();
    let mut delta = Delta::new(&Image::default());
    for mut record in source.image.to_records(source.image.features.metadata_version()) {
        match &mut record {
            // A broker that still runs keeps its epoch, and its next heartbeat unfences it.
            MetadataRecord::RegisterBroker(broker) => broker.fenced = true,
            MetadataRecord::RegisterController(_) => continue,
            MetadataRecord::Partition(partition) => {
                depose(partition, &source.image, &copies, lane)?
            }
            _ => {}
        }
        delta.replay(&record)?;
    }
    let named = if own.is_some() { SnapshotId::default() } else { named };
    let end = lane.unused(&copies, NUMBERS, |copy| copy.end.offset);
    let next = lane.unused(&copies, EPOCHS, |copy| copy.end.epoch.into());
    let (end, next) = match named.offset {
        0 => (end, next),
        offset => (
            end.max(lane.above(offset.saturating_add(NUMBERS.jump), NUMBERS)),
            next.max(lane.above(i64::from(named.epoch) + EPOCHS.jump, EPOCHS)),
        ),
    };
    let epoch = epoch(next)?;
    let mut image = delta.apply(Provenance { offset: end - 1, epoch, ..source.image.provenance }).0;
    image.next_producer_id = lane.unused(&copies, NUMBERS, |copy| copy.image.next_producer_id);
    if end.max(image.next_producer_id) > i64::MAX / 2 {
        return Err(Error::Corrupt(
            "an offset or a producer id is too high to be raised".to_owned(),
        ));
    }
    image.configs.set(ResourceType::BROKER, "", "deletions.paused", Some("true"));
    Ok(image)
}

/// Takes a partition's leader away. Without an in-sync set the controller compares the replicas' logs. A partition
/// keeps its set if it has one replica, or one on a node that cannot describe its log.
fn depose(
    partition: &mut PartitionRecord,
    image: &Image,
    copies: &[&MetadataCopy],
    lane: &Lane,
) -> Result<(), Error> {
    let epochs = |copy: &MetadataCopy| {
        let known = copy.image.topics.partition_by_id(partition.topic_id, partition.partition_id);
        known.map_or((0, 0), |known| (known.leader_epoch, known.partition_epoch))
    };
    partition.leader_epoch = epoch(lane.unused(copies, EPOCHS, |copy| epochs(copy).0.into()))?;
    partition.partition_epoch = epoch(lane.unused(copies, EPOCHS, |copy| epochs(copy).1.into()))?;
    let leader = std::mem::replace(&mut partition.leader, NONE);
    let can_describe =
        |id: &NodeId| image.cluster.broker(*id).is_none() || RECOVERY.is_on_broker(image, *id);
    if partition.replicas.len() > 1 && partition.replicas.iter().all(can_describe) {
        partition.isr.clear();
        partition.eligible_leader_replicas = None;
        partition.last_known_elr = None;
    } else if leader != NONE && image.features.level(ELR_VERSION) > 0 {
        // The fallback if all in-sync replicas return from a crash.
        partition.last_known_elr = Some(vec![leader]);
    }
    Ok(())
}
