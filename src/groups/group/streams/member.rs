//! One member of a streams group: what it says about itself, and its tasks. Decides nothing.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::tasks::{Held, TaskId};

/// The state of a member between two assignments.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum MemberState {
    /// It has the tasks of its epoch.
    Stable,
    /// It must give up tasks first.
    UnrevokedTasks,
    /// It waits for tasks that other members have not given up yet.
    UnreleasedTasks,
    /// A state of a later Kafka version.
    Unknown,
}

impl MemberState {
    /// Kafka's number.
    pub(crate) const fn code(self) -> i8 {
        match self {
            Self::Stable => 1,
            Self::UnrevokedTasks => 2,
            Self::UnreleasedTasks => 3,
            Self::Unknown => 127,
        }
    }

    /// The state with Kafka's number.
    pub(crate) const fn from_code(code: i8) -> Self {
        match code {
            1 => Self::Stable,
            2 => Self::UnrevokedTasks,
            3 => Self::UnreleasedTasks,
            _ => Self::Unknown,
        }
    }
}

/// A member's description of itself.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Profile {
    /// The `group.instance.id` of a static member.
    pub(crate) instance_id: Option<Arc<str>>,
    /// Its rack.
    pub(crate) rack_id: Option<String>,
    /// The client id.
    pub(crate) client_id: String,
    /// The client's address, with a leading slash.
    pub(crate) client_host: String,
    /// The time limit for giving up tasks.
    pub(crate) rebalance_timeout_ms: i32,
    /// The epoch of its topology.
    pub(crate) topology_epoch: i32,
    /// The process that runs it, perhaps together with other members.
    pub(crate) process_id: Arc<str>,
    /// The host and port where the application answers queries about its state.
    pub(crate) endpoint: Option<(String, u16)>,
    /// Where the process runs, in the application's own terms.
    pub(crate) client_tags: BTreeMap<String, String>,
}

impl Default for Profile {
    fn default() -> Self {
        Self {
            instance_id: None,
            rack_id: None,
            client_id: String::new(),
            client_host: String::new(),
            rebalance_timeout_ms: -1,
            topology_epoch: -1,
            process_id: "".into(),
            endpoint: None,
            client_tags: BTreeMap::new(),
        }
    }
}

/// The current assignment of a member.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Current {
    /// The epoch of its assignment.
    pub(crate) epoch: i32,
    /// The epoch before that one.
    pub(crate) previous_epoch: i32,
    /// The member's state.
    pub(crate) state: MemberState,
    /// Its tasks.
    pub(crate) held: Held,
    /// The tasks that it must give up.
    pub(crate) revoking: Held,
}

impl Default for Current {
    fn default() -> Self {
        Self {
            epoch: 0,
            previous_epoch: 0,
            state: MemberState::Stable,
            held: Held::default(),
            revoking: Held::default(),
        }
    }
}

impl Current {
    /// The active tasks that the member has, or must still give up.
    pub(crate) fn active(&self) -> impl Iterator<Item = &TaskId> {
        self.held.active.keys().chain(self.revoking.active.keys())
    }

    /// Whether the member has its whole assignment of this epoch.
    pub(crate) fn is_reconciled_to(&self, epoch: i32) -> bool {
        self.state == MemberState::Stable && self.epoch == epoch
    }
}

/// A member of a streams group.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Member {
    /// Its member id.
    pub(crate) id: Arc<str>,
    /// Its description of itself.
    pub(crate) profile: Arc<Profile>,
    /// Its current assignment.
    pub(crate) current: Current,
}

impl Member {
    /// A new member.
    pub(crate) fn new(id: Arc<str>) -> Self {
        Self { id, profile: Arc::default(), current: Current::default() }
    }
}
