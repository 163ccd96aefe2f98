//! Turns a copy of the metadata into the image with which a new quorum begins. Pure.
//!
//! The lost quorum may have gone further than the copy. So every number that the metadata hands out jumps ahead, and
//! nothing is believed about leaders and in-sync sets. Broker epochs are offsets, and jump with them.
//!
//! The numbers are divided into lanes, and each jump ends in the [`Lane`] that follows from the new
//! voters. So the voters of one recovery arrive at the same image, even if their own logs differ a
//! little, while two separate recoveries arrive at different numbers.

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

/// The number of lanes. After the last one, the numbers go on in the first lane again.
const LANES: i64 = 10_000;
/// The number of lanes that a node id has for recoveries with a single voter.
const LANES_PER_NODE: i64 = 100;
/// Node ids are taken modulo this number. The lanes after theirs are for quorums of several voters.
const NODES: i64 = 97;
/// The scale of offsets and producer ids. An idle quorum needs 15 years for a billion offsets.
const NUMBERS: Scale = Scale { jump: 1_000_000_000, width: 1_000_000_000 };
/// The scale of the epochs of the quorum and of partitions. It leaves room for about a hundred
/// recoveries.
const EPOCHS: Scale = Scale { jump: 1_000_000, width: 1_000 };
/// Voters refuse epochs from 2³⁰ on.
const EPOCH_MAX: i32 = 1_000_000_000;

/// How far one kind of number jumps in a recovery.
#[derive(Clone, Copy)]
struct Scale {
    /// The least jump.
    jump: i64,
    /// The width of a lane: the numbers that a recovery can use before it reaches the next lane.
    width: i64,
}

/// The ranges of numbers that belong to one recovery.
#[derive(Clone, Debug)]
pub(super) struct Lane {
    /// The index of the lane, below [`LANES`].
    number: i64,
    /// The ids of the voters' directories; none if the settings name the voters.
    directories: BTreeSet<Uuid>,
}

impl Lane {
    /// The lane of a single voter, which needs to agree with nobody. The `random` part is for a second recovery on
    /// the same node.
    pub(super) fn for_single_voter(id: NodeId, random: u32, directories: BTreeSet<Uuid>) -> Self {
        Self {
            number: i64::from(id) % NODES * LANES_PER_NODE + i64::from(random) % LANES_PER_NODE,
            directories,
        }
    }

    /// The lane of several voters, by a checksum of what they all know.
    pub(super) fn for_several_voters(checksum: u32, directories: BTreeSet<Uuid>) -> Self {
        let first = NODES * LANES_PER_NODE;
        Self { number: first + i64::from(checksum) % (LANES - first), directories }
    }

    /// The first start of this lane above `used`.
    const fn above(&self, used: i64, scale: Scale) -> i64 {
        let start_in_round = self.number * scale.width;
        let round_width = LANES * scale.width;
        let next_round = used.saturating_sub(start_in_round).div_euclid(round_width) + 1;
        next_round.saturating_mul(round_width).saturating_add(start_in_round)
    }

    /// Returns a number that none of the histories of `copies` can have reached. `number_in` reads
    /// the number in question from a copy.
    fn unused(
        &self,
        copies: &[&MetadataCopy],
        scale: Scale,
        number_in: impl Fn(&MetadataCopy) -> i64,
    ) -> i64 {
        copies.iter().map(|copy| self.unused_after(copy, number_in(copy), scale)).max().unwrap_or(0)
    }

    /// Returns a number that the history of `copy`, which stands at `used`, cannot have reached.
    fn unused_after(&self, copy: &MetadataCopy, used: i64, scale: Scale) -> i64 {
        if !copy.is_unused {
            return self.above(used.saturating_add(scale.jump), scale);
        }

        // The copy is the unused result of an earlier recovery, so it needs no jump.
        let directories =
            BTreeSet::from_iter(copy.voters.iter().map(|voter| voter.key.directory_id));
        if directories == self.directories {
            // The same recovery is repeated, or another of its voters takes it over.
            used
        } else {
            self.above(used, scale)
        }
    }
}

/// Converts a raised number to an epoch, unless it is beyond [`EPOCH_MAX`].
fn to_epoch(number: i64) -> Result<i32, Error> {
    match i32::try_from(number) {
        Ok(epoch) if epoch <= EPOCH_MAX => Ok(epoch),
        _ => Err(Error::Corrupt(format!("an epoch cannot be raised to {number}"))),
    }
}

/// Returns the reason why this node's `own` copy must not be replaced by `source` without
/// `--replace`, or `None` if nothing would be lost.
pub(super) fn describe_loss(own: &MetadataCopy, source: &MetadataCopy) -> Option<String> {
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

    let lost_topic =
        own.image.topics.iter().find(|topic| source.image.topics.by_id(topic.id).is_none())?;
    Some(format!(
        "is of another history, with topics that the copy lacks, such as {}. {advice}",
        lost_topic.name
    ))
}

/// The partitions of a recovered image that have no leader as long as the brokers `absent` are down.
pub(super) fn offline_partitions(image: &Image, absent: &[NodeId]) -> Vec<TopicPartition> {
    let mut offline = Vec::new();
    for topic in image.topics.iter() {
        for (number, partition) in topic.partitions.iter() {
            // Without an in-sync set, the controller compares the logs of all replicas.
            let is_offline = if partition.isr.is_empty() {
                partition.replicas.iter().any(|id| absent.contains(id))
            } else {
                partition.isr.iter().all(|id| absent.contains(id))
            };
            if is_offline {
                offline.push(TopicPartition::new(&*topic.name, number));
            }
        }
    }
    offline.sort_unstable();
    offline
}

/// Builds the image that continues `source`: with all brokers fenced, no leaders, raised numbers,
/// and deletions paused.
///
/// `own` is the metadata that the image replaces. If that cannot be read, `highest_named` stands
/// for it: the highest position in the names of its files.
pub(super) fn recovered_image(
    source: &MetadataCopy,
    own: Option<&MetadataCopy>,
    highest_named: SnapshotId,
    lane: &Lane,
) -> Result<Image, Error> {
    let copies: Vec<_> = own.into_iter().chain([source]).collect();
    let mut delta = Delta::new(&Image::default());
    for mut record in source.image.to_records(source.image.features.metadata_version()) {
        match &mut record {
            // A broker that still runs keeps its epoch, and its next heartbeat unfences it.
            MetadataRecord::RegisterBroker(broker) => broker.fenced = true,
            // The registrations of the lost quorum's controllers are left out.
            MetadataRecord::RegisterController(_) => continue,
            MetadataRecord::Partition(partition) => {
                remove_leader(partition, &source.image, &copies, lane)?
            }
            _ => {}
        }
        delta.replay(&record)?;
    }

    // Jump to an offset and an epoch that the lost quorum cannot have reached. `NUMBERS` says how
    // far offsets and ids jump, and `EPOCHS` how far epochs do.
    let mut end_offset = lane.unused(&copies, NUMBERS, |copy| copy.end.offset);
    let mut epoch = lane.unused(&copies, EPOCHS, |copy| copy.end.epoch.into());
    // The node's own metadata could not be read, so jump beyond what the names of its files show.
    if own.is_none() && highest_named.offset != 0 {
        end_offset =
            end_offset.max(lane.above(highest_named.offset.saturating_add(NUMBERS.jump), NUMBERS));
        epoch = epoch.max(lane.above(i64::from(highest_named.epoch) + EPOCHS.jump, EPOCHS));
    }
    let epoch = to_epoch(epoch)?;

    let (mut image, _) =
        delta.apply(Provenance { offset: end_offset - 1, epoch, ..source.image.provenance });

    // Producer ids jump in the same way.
    image.next_producer_id = lane.unused(&copies, NUMBERS, |copy| copy.image.next_producer_id);
    if end_offset.max(image.next_producer_id) > i64::MAX / 2 {
        return Err(Error::Corrupt(
            "an offset or a producer id is too high to be raised".to_owned(),
        ));
    }
    image.configs.set(ResourceType::BROKER, "", "deletions.paused", Some("true"));
    Ok(image)
}

/// Takes a partition's leader and in-sync set away, and raises its epochs.
///
/// If the in-sync set is empty, the controller compares the replicas' logs, and elects the best
/// copy. A partition keeps its set if there is nothing to compare, because it has only one replica,
/// or if a replica is on a broker that cannot describe its log.
fn remove_leader(
    partition: &mut PartitionRecord,
    image: &Image,
    copies: &[&MetadataCopy],
    lane: &Lane,
) -> Result<(), Error> {
    let topic_id = partition.topic_id;
    let number = partition.partition_id;
    // Both epochs jump to a number that the lost quorum cannot have reached, judging by each copy.
    partition.leader_epoch = to_epoch(lane.unused(copies, EPOCHS, |copy| {
        copy.image
            .topics
            .partition_by_id(topic_id, number)
            .map_or(0, |state| state.leader_epoch.into())
    }))?;
    partition.partition_epoch = to_epoch(lane.unused(copies, EPOCHS, |copy| {
        copy.image
            .topics
            .partition_by_id(topic_id, number)
            .map_or(0, |state| state.partition_epoch.into())
    }))?;

    let leader = std::mem::replace(&mut partition.leader, NONE);
    // `RECOVERY` is a broker's ability to report where its logs end.
    let all_can_describe_logs = partition
        .replicas
        .iter()
        .all(|id| image.cluster.broker(*id).is_none() || RECOVERY.is_on_broker(image, *id));
    if partition.replicas.len() > 1 && all_can_describe_logs {
        partition.isr.clear();
        partition.eligible_leader_replicas = None;
        partition.last_known_elr = None;
    } else if leader != NONE && image.features.level(ELR_VERSION) > 0 {
        // Remember the last leader. It is the fallback if all in-sync replicas return from a crash.
        partition.last_known_elr = Some(vec![leader]);
    }
    Ok(())
}
