//! A deletion of a partition's oldest records, as the metadata stores it for a replica that has
//! missed it. It travels in a tagged field, which Kafka and earlier releases skip.

use bytes::Buf;

use crate::extensions::tag;
use crate::log_ends::Inherited;
use crate::types::{LeaderEpoch, Offset};
use crate::wire::codec::UnknownTags;

/// The log start offset that a command has ordered. A later order is the greater one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct OrderedStart {
    /// The epoch of the leader that has reported it. Records of later epochs are not meant.
    pub leader_epoch: LeaderEpoch,
    /// The records before this offset are deleted.
    pub offset: Offset,
}

impl OrderedStart {
    /// Reads the value from tagged fields. Returns `None` if it is missing or cut short.
    pub fn from_tags(tags: &UnknownTags) -> Option<Self> {
        let mut body = tags.get(tag::ORDERED_START)?;
        Some(Self { leader_epoch: body.try_get_i32().ok()?, offset: body.try_get_i64().ok()? })
    }
}

/// The tagged fields with a leader's reports, for AlterPartition and the records of a partition.
pub fn partition_tags(inherited: Option<Inherited>, start: Option<OrderedStart>) -> UnknownTags {
    let mut tags = inherited.map(Inherited::to_tags).unwrap_or_default();
    if let Some(OrderedStart { leader_epoch, offset }) = start {
        let body = [&leader_epoch.to_be_bytes()[..], &offset.to_be_bytes()[..]].concat();
        tags.push(tag::ORDERED_START, &body);
    }
    tags
}
