//! The checks of OffsetCommit and OffsetFetch for groups whose coordinator assigns.
//!
//! A member can commit before it learns its new epoch. The old epoch is then accepted for partitions that it had in
//! that epoch and still has, because no other member can have read them in between (KIP-1251).

use super::any::ModernGroup;
use vltava_protocol::error::ErrorCode;
use vltava_protocol::types::{PartitionId, TopicId};
use vltava_runtime::faults;

/// A client that commits offsets.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Committer<'a> {
    pub(crate) member_id: &'a str,
    pub(crate) instance_id: Option<&'a str>,
    pub(crate) epoch: i32,
    /// The version of OffsetCommit; none in a transaction.
    pub(crate) version: Option<i16>,
}

/// A partition, with the name and the id of its topic. The id is zero if it is not known.
pub(crate) type Read<'a> = (&'a str, TopicId, PartitionId);

/// The details of a member that are needed to check its offset requests.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Reader {
    pub(crate) epoch: i32,
    /// Whether the member uses the classic protocol.
    pub(crate) is_classic: bool,
}

impl Reader {
    /// The error for a request with a wrong epoch, in the member's protocol.
    const fn wrong_epoch_error(self) -> ErrorCode {
        if self.is_classic { ErrorCode::IllegalGeneration } else { ErrorCode::StaleMemberEpoch }
    }
}

/// Checks that a client may commit offsets for all of these partitions. If the member has lost one
/// of them, the whole request is refused, because the member must learn that it is behind.
///
/// `committer.version` is the version of OffsetCommit, or `None` for TxnOffsetCommit.
pub(crate) fn check_commit<'a>(
    group: &dyn ModernGroup,
    committer: Committer<'_>,
    mut partitions: impl Iterator<Item = Read<'a>>,
) -> Result<(), ErrorCode> {
    // A client outside the group, such as a tool, may commit while there are no members.
    if committer.epoch < 0 && group.member_count() == 0 {
        return Ok(());
    }

    // Before version 3, TxnOffsetCommit does not name the member, so there is nothing to check.
    let names_no_member =
        committer.epoch == -1 && committer.member_id.is_empty() && committer.instance_id.is_none();
    let is_transactional = committer.version.is_none();
    if is_transactional && names_no_member {
        return Ok(());
    }

    // A deliberate bug, which the simulator must find: a removed member may still commit.
    if faults::is_planted("group-removed-member-commits")
        && group.reader(committer.member_id).is_none()
    {
        return Ok(());
    }

    // Look up the member's current epoch and its protocol.
    let member = group.reader(committer.member_id).ok_or(ErrorCode::UnknownMemberId)?;
    // Member epochs exist only from version 9 of OffsetCommit on.
    if !member.is_classic && committer.version.is_some_and(|version| version < 9) {
        return Err(ErrorCode::UnsupportedVersion);
    }

    // An older epoch is enough for partitions that the member has owned ever since (KIP-1251).
    let owned_at_epoch = |partition| {
        group
            .reads_since(committer.member_id, partition)
            .is_some_and(|since| committer.epoch >= since)
    };
    if committer.epoch == member.epoch
        || (committer.epoch < member.epoch && partitions.all(owned_at_epoch))
    {
        Ok(())
    } else {
        Err(member.wrong_epoch_error())
    }
}

/// Checks that a client may fetch offsets.
pub(crate) fn check_fetch(
    group: &dyn ModernGroup,
    member_id: Option<&str>,
    epoch: i32,
) -> Result<(), ErrorCode> {
    // Tools name no member.
    if member_id.is_none() && epoch < 0 {
        return Ok(());
    }
    let member = group.reader(member_id.unwrap_or_default()).ok_or(ErrorCode::UnknownMemberId)?;
    if member.epoch == epoch { Ok(()) } else { Err(member.wrong_epoch_error()) }
}
