//! The end of a share session: the records that the member still holds become available to others.

use super::context::{Context, Session};
use super::share_session::Member;
use vltava_protocol::types::TopicIdPartition;

/// Ends a member's session, if there is one.
pub(super) fn end(context: &Context, member: &Member) {
    let ended = context.share_sessions.lock_shard(member).end(member);
    if let Some(partitions) = ended {
        release(context, member, &partitions);
    }
}

/// Ends the share sessions that a closed connection has started.
pub(crate) fn disconnected(context: &Context, session: &Session) {
    let ended = context.share_sessions.disconnected(&session.alive);
    for (member, partitions) in ended {
        release(context, &member, &partitions);
    }
}

/// Releases the member's records. That is done at once, so that a member that comes back keeps the records that it
/// acquires then.
fn release(context: &Context, member: &Member, partitions: &[TopicIdPartition]) {
    for id in partitions {
        if let Some(share) = context.share_partitions.get(&member.group, *id) {
            share.release(&member.id);
        }
    }

    // Holding the sessions lock keeps a new member from opening a share partition meanwhile.
    let sessions = context.share_sessions.lock_shard(member);
    if !sessions.has_group(&member.group) {
        context.share_partitions.forget_group(&member.group);
    }
}
