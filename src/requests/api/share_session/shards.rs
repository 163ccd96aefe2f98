//! The share sessions of a node, in shards with a lock each, so that groups seldom wait for each other.

use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::sync::Arc;

use parking_lot::{Mutex, MutexGuard};

use super::{Member, SessionCounts, Shard};
use vltava_protocol::types::TopicIdPartition;

/// All share sessions of a node.
#[derive(Debug)]
pub struct ShareSessions(Box<[Mutex<Shard>]>);

const SHARDS: usize = 32;

impl Default for ShareSessions {
    fn default() -> Self {
        let totals = Arc::default();
        Self(
            (0..SHARDS)
                .map(|_| Mutex::new(Shard { totals: Arc::clone(&totals), ..Shard::default() }))
                .collect(),
        )
    }
}

impl ShareSessions {
    /// The current session counts.
    pub fn counts(&self) -> SessionCounts {
        self.0[0].lock().counts()
    }

    /// Locks the shard that has all sessions of the member's group.
    pub(crate) fn lock_shard(&self, member: &Member) -> MutexGuard<'_, Shard> {
        let hash = BuildHasherDefault::<DefaultHasher>::new().hash_one(&member.group);
        self.0[hash as usize % SHARDS].lock()
    }

    /// See [`Shard::disconnected`].
    pub(crate) fn disconnected(
        &self,
        connection: &Arc<()>,
    ) -> Vec<(Member, Vec<TopicIdPartition>)> {
        self.0.iter().flat_map(|shard| shard.lock().disconnected(connection)).collect()
    }
}
