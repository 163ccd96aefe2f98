//! A group member that uses either the classic or the consumer protocol, as the settings say.
//!
//! After a change, a classic member rejoins and receives its whole assignment again. A member of the consumer protocol
//! receives its new assignment with a heartbeat.

use tokio::time::Instant;

use super::classic::ClassicMember;
use super::modern::ModernMember;
use super::settings::{Protocol, Settings};
use crate::offsets::{Committer, Positions};
use crate::{ClientError, Cluster};
use vltava_protocol::types::TopicPartition;

/// An assignment change signalled by heartbeat responses.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Change {
    /// The assignment is unchanged.
    None,
    /// The member must give all partitions back and join again.
    Rejoin,
    /// The member has these partitions and no others.
    Assigned(Vec<TopicPartition>),
}

/// A group member of either protocol: classic or consumer (KIP-848).
pub(super) enum Member {
    Classic(ClassicMember),
    Modern(ModernMember),
}

impl Member {
    pub(super) fn new(group: &str, settings: &Settings) -> Self {
        match settings.protocol {
            Protocol::Classic => Self::Classic(ClassicMember::new(group, settings)),
            Protocol::Consumer => Self::Modern(ModernMember::new(group, settings)),
        }
    }

    /// Sets the topics to subscribe to.
    pub(super) fn subscribe(&mut self, topics: Vec<String>) {
        match self {
            Self::Classic(member) => member.subscribe(topics),
            Self::Modern(member) => member.subscribe(topics),
        }
    }

    /// Joins, or joins again, and returns the assigned partitions.
    pub(super) async fn join(
        &mut self,
        cluster: &mut Cluster,
    ) -> Result<Vec<TopicPartition>, ClientError> {
        match self {
            Self::Classic(member) => member.join(cluster).await,
            Self::Modern(member) => member.join(cluster).await,
        }
    }

    /// Sends a heartbeat if one is due. [`Member::take_change`] returns the outcome.
    pub(super) async fn heartbeat(&mut self, cluster: &mut Cluster) -> Result<(), ClientError> {
        match self {
            Self::Classic(member) => member.heartbeat(cluster).await,
            Self::Modern(member) => member.heartbeat(cluster).await,
        }
    }

    /// The assignment change that heartbeat responses have signalled since the last call.
    pub(super) async fn take_change(
        &mut self,
        cluster: &mut Cluster,
    ) -> Result<Change, ClientError> {
        match self {
            Self::Classic(member) => Ok(member.take_change()),
            Self::Modern(member) => member.take_change(cluster).await,
        }
    }

    /// Handles a change of the topics or of their partitions. Returns whether the member must rejoin.
    pub(super) fn rejoins_for(&mut self, topics: Vec<String>) -> bool {
        match self {
            Self::Classic(member) => member.rejoins_for(&topics),
            Self::Modern(member) => {
                member.subscribe(topics);
                false
            }
        }
    }

    /// Whether the member assigns topics that only others subscribe to, and their partitions have changed since.
    pub(super) async fn has_outdated_assignment(
        &self,
        cluster: &mut Cluster,
    ) -> Result<bool, ClientError> {
        match self {
            Self::Classic(member) => member.has_outdated_assignment(cluster).await,
            Self::Modern(_) => Ok(false),
        }
    }

    /// Whether the group has removed the member. Its partitions belong to others then.
    fn is_removed(&self) -> bool {
        match self {
            Self::Classic(member) => member.is_removed(),
            Self::Modern(member) => member.is_fenced(),
        }
    }

    /// The member id and generation for offset commits; none if the group has removed the member.
    pub(super) fn committer(&self) -> Option<&Committer> {
        let committer = match self {
            Self::Classic(member) => member.committer(),
            Self::Modern(member) => member.committer(),
        };
        (!self.is_removed()).then_some(committer)
    }

    /// The time of the next heartbeat.
    pub(super) fn next_heartbeat(&self) -> Instant {
        match self {
            Self::Classic(member) => member.next_heartbeat(),
            Self::Modern(member) => member.next_heartbeat(),
        }
    }

    /// Commits offsets. A member that the group has removed commits nothing: a group without members would accept the
    /// commit, and undo offsets that an administrator has set since.
    pub(super) async fn commit(
        &mut self,
        cluster: &mut Cluster,
        positions: &Positions,
    ) -> Result<(), ClientError> {
        if positions.is_empty() || self.is_removed() {
            return Ok(());
        }
        match self {
            Self::Classic(member) => member.commit(cluster, positions).await,
            Self::Modern(member) => member.commit(cluster, positions).await,
        }
    }

    /// Leaves the group, ignoring errors.
    pub(super) async fn leave(&self, cluster: &mut Cluster) {
        match self {
            Self::Classic(member) => member.leave(cluster).await,
            Self::Modern(member) => member.leave(cluster).await,
        }
    }
}
