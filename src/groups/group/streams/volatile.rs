//! The state of a streams group that is not written. It starts anew when the shard is loaded.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use super::configure::ConfiguredTopology;
use super::tasks::TaskId;
use crate::types::Millis;

/// How far a member has restored the state of its tasks, and how far that state goes, as it reports.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct TaskOffsets {
    pub(crate) offsets: BTreeMap<TaskId, i64>,
    pub(crate) end_offsets: BTreeMap<TaskId, i64>,
}

/// The part of a group's state that has no records.
#[derive(Clone, Default)]
pub(crate) struct Volatile {
    /// The topology as it fits the topics.
    pub(crate) configured: Option<Arc<ConfiguredTopology>>,
    /// Whether topics have not changed since `configured` was made.
    pub(crate) is_fresh: bool,
    /// Whether a group that was empty waits for more members.
    pub(crate) is_delayed: bool,
    /// When the group's epoch was last raised. A new shard takes the time of the record.
    pub(crate) changed_at: Millis,
    /// The member that wants the whole application to stop.
    pub(crate) shutdown: Option<Arc<str>>,
    /// Raised whenever the application's endpoints or their partitions change.
    pub(crate) endpoint_epoch: i32,
    /// The reports of members.
    pub(crate) offsets: BTreeMap<Arc<str>, TaskOffsets>,
}

impl fmt::Debug for Volatile {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Volatile")
    }
}

impl PartialEq for Volatile {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}
