//! The follower's side of a fetch session (KIP-227): which partitions the leader remembers, and with which offsets. A
//! request names only the differences.
//!
//! ```text
//! epoch 0          a full request, which begins a session and ends the one that it names
//! epoch 1, 2, …    the partitions that have changed since the last request, and those to forget
//! ```
//!
//! After any error the next request is a full one.

use std::collections::BTreeMap;
use std::sync::Arc;

use vltava_protocol::error::ErrorCode;
use vltava_protocol::types::{LeaderEpoch, Offset, TopicIdPartition};

/// One partition of a request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Asked {
    /// The topic's name, for leaders that do not know topic ids.
    pub topic: Arc<str>,
    /// The leader epoch that the follower knows.
    pub leader_epoch: LeaderEpoch,
    /// The first offset to read.
    pub fetch_offset: Offset,
    /// The epoch of the follower's last record.
    pub last_fetched_epoch: LeaderEpoch,
    /// The follower's log start offset.
    pub log_start_offset: Offset,
}

/// The parts of a request that depend on the session.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Outline {
    /// The session; 0 for none.
    pub session_id: i32,
    /// The number of the request in the session.
    pub session_epoch: i32,
    /// The partitions to add or to change, in this order.
    pub asked: Vec<(TopicIdPartition, Asked)>,
    /// The partitions to forget.
    pub forgotten: Vec<(TopicIdPartition, Arc<str>)>,
}

/// The follower's state of one fetch session.
#[derive(Debug, Default)]
pub struct Session {
    id: i32,
    /// The epoch of the next request; 0 for a full one.
    epoch: i32,
    /// The partitions that the leader knows, as it knows them.
    known: BTreeMap<TopicIdPartition, Asked>,
}

impl Session {
    /// Whether the next request must name all partitions.
    pub const fn is_full(&self) -> bool {
        self.epoch == 0
    }

    /// The partition as the last request had it.
    pub(super) fn known(&self, id: &TopicIdPartition) -> Option<&Asked> {
        self.known.get(id)
    }

    /// Builds the next request, and remembers what it tells the leader. For a full request,
    /// `wanted` has all partitions to fetch. Otherwise it has all that may have changed, with
    /// `None` for those that the leader shall forget.
    pub fn next(
        &mut self,
        wanted: impl Iterator<Item = (TopicIdPartition, Option<Asked>)>,
    ) -> Outline {
        if self.is_full() {
            self.known.clear();
        }

        let mut outline =
            Outline { session_id: self.id, session_epoch: self.epoch, ..Default::default() };
        for (id, asked) in wanted {
            match asked {
                Some(asked) if self.known.get(&id) != Some(&asked) => {
                    self.known.insert(id, asked.clone());
                    outline.asked.push((id, asked));
                }
                // The leader remembers the partition just as it is.
                Some(_) => {}
                None => {
                    if let Some(known) = self.known.remove(&id) {
                        outline.forgotten.push((id, known.topic));
                    }
                }
            }
        }
        outline
    }

    /// Handles the leader's successful response to the last request.
    pub fn answered(&mut self, session_id: i32) {
        // Without a session the leader remembers nothing, and each request is a full one.
        self.id = session_id;
        self.advance();
    }

    /// Moves on to the next request.
    pub(super) fn advance(&mut self) {
        self.epoch = match (self.id, self.epoch) {
            (0, _) => 0,
            (_, i32::MAX) => 1,
            (_, epoch) => epoch + 1,
        };
    }

    /// Records that the leader refused or did not answer a fetch. The next fetch ends this session, if it still exists.
    pub fn failed(&mut self, code: Option<ErrorCode>) {
        self.epoch = 0;
        if code == Some(ErrorCode::FetchSessionIdNotFound) {
            self.id = 0;
        }
    }
}
