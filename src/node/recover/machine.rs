//! Turns a copy of the metadata into the image with which a new quorum begins. Pure.
//!
//! The lost quorum may have gone further than the copy. So every number that the metadata hands out jumps ahead, and
//! nothing is believed about leaders and in-sync sets. Broker epochs are offsets, and jump with them. The jumps end at
//! round numbers, so that controllers whose own logs differ a little still arrive at the same image.

use vltava_metadata::configs::ResourceType;
use vltava_metadata::features::ELR_VERSION;
use vltava_metadata::snapshot::SnapshotId;
use vltava_metadata::support::RECOVERY;
use vltava_metadata::{Delta, Image, Provenance};
use vltava_protocol::error::Error;
use vltava_protocol::types::{NONE, NodeId};
use vltava_protocol::wire::stored::metadata::{MetadataRecord, PartitionRecord};
use vltava_raft::copy::MetadataCopy;

/// The least jump of offsets and producer ids. An idle quorum needs 15 years for so many offsets.
const NUMBER_STEP: i64 = 1_000_000_000;
/// The least jump of the epochs of the quorum and of partitions. It leaves room for 500 recoveries.
const EPOCH_STEP: i64 = 1_000_000;
/// Voters refuse epochs from 2³⁰ on.
const EPOCH_MAX: i32 = 1_000_000_000;

/// A multiple of `step` that is more than `step` above `used`.
const fn beyond(used: i64, step: i64) -> i64 {
    (used / step + 2).saturating_mul(step)
}

/// A number that none of the copies' histories can have reached.
fn unused(copies: &[&MetadataCopy], step: i64, of: impl Fn(&MetadataCopy) -> i64) -> i64 {
    let next =
        |copy: &&MetadataCopy| if copy.is_unused { of(copy) } else { beyond(of(copy), step) };
    copies.iter().map(next).max().unwrap_or(0)
}

fn epoch(number: i64) -> Result<i32, Error> {
    let fitting = i32::try_from(number).ok().filter(|epoch| *epoch <= EPOCH_MAX);
    fitting.ok_or_else(|| Error::Corrupt(format!("an epoch cannot be raised to {number}")))
}

/// The reason why `own` must not be replaced by `source` unasked, if there is one.
pub(super) fn loss(own: &MetadataCopy, source: &MetadataCopy) -> Option<String> {
    let SnapshotId { offset, epoch } = own.end;
    if own.conflict(source).is_none() {
        let is_newer = (epoch, offset) > (source.end.epoch, source.end.offset);
        return is_newer.then(|| format!("is newer: it ends at epoch {epoch}, offset {offset}"));
    }
    let only =
        own.image.topics.iter().find(|topic| source.image.topics.by_id(topic.id).is_none())?;
    Some(format!("is of another history, with topics that the copy lacks, such as {}", only.name))
}

/// The image that continues `source`. `own` is the metadata that it replaces. If that cannot be read, `named` stands
/// for it: the highest position in the names of its files.
pub(super) fn recovered(
    source: &MetadataCopy,
    own: Option<&MetadataCopy>,
    named: SnapshotId,
) -> Result<Image, Error> {
    let copies: Vec<_> = own.into_iter().chain([source]).collect();
    let mut delta = Delta::new(&Image::default());
    for mut record in source.image.to_records(source.image.features.metadata_version()) {
        match &mut record {
            // A broker that still runs keeps its epoch, and its next heartbeat unfences it.
            MetadataRecord::RegisterBroker(broker) => broker.fenced = true,
            MetadataRecord::RegisterController(_) => continue,
            MetadataRecord::Partition(partition) => depose(partition, &source.image, &copies)?,
            _ => {}
        }
        delta.replay(&record)?;
    }
    let named = if own.is_some() { SnapshotId::default() } else { named };
    let end =
        unused(&copies, NUMBER_STEP, |copy| copy.end.offset).max(beyond(named.offset, NUMBER_STEP));
    let next = unused(&copies, EPOCH_STEP, |copy| copy.end.epoch.into());
    let epoch = epoch(next.max(beyond(named.epoch.into(), EPOCH_STEP)))?;
    let mut image = delta.apply(Provenance { offset: end - 1, epoch, ..source.image.provenance }).0;
    image.next_producer_id = unused(&copies, NUMBER_STEP, |copy| copy.image.next_producer_id);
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
) -> Result<(), Error> {
    let epochs = |copy: &MetadataCopy| {
        let known = copy.image.topics.partition_by_id(partition.topic_id, partition.partition_id);
        known.map_or((0, 0), |known| (known.leader_epoch, known.partition_epoch))
    };
    partition.leader_epoch = epoch(unused(copies, EPOCH_STEP, |copy| epochs(copy).0.into()))?;
    partition.partition_epoch = epoch(unused(copies, EPOCH_STEP, |copy| epochs(copy).1.into()))?;
    let leader = std::mem::replace(&mut partition.leader, NONE);
    let can_describe =
        |id: &NodeId| image.cluster.broker(*id).is_none() || RECOVERY.is_on_broker(image, *id);
    if partition.replicas.len() > 1 && partition.replicas.iter().all(can_describe) {
        partition.isr.clear();
        (partition.eligible_leader_replicas, partition.last_known_elr) = (None, None);
    } else if leader != NONE && image.features.level(ELR_VERSION) > 0 {
        // The fallback if all in-sync replicas return from a crash.
        partition.last_known_elr = Some(vec![leader]);
    }
    Ok(())
}
