//! One member of a share group: its subscription and its assignment. Decides nothing.

use std::collections::BTreeSet;
use std::sync::Arc;

use crate::group::modern::assign::Target;

/// The subscription and description of a member.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Subscription {
    /// Its rack.
    pub(crate) rack_id: Option<String>,
    /// The client id.
    pub(crate) client_id: String,
    /// The client's address, with a leading slash.
    pub(crate) client_host: String,
    /// The topics that it subscribes to.
    pub(crate) topics: BTreeSet<String>,
}

/// A member of a share group. It has no state between two assignments: nobody must give up a partition before another
/// member gets it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Member {
    /// Its member id.
    pub(crate) id: Arc<str>,
    /// Its subscription.
    pub(crate) subscription: Subscription,
    /// The epoch of its assignment.
    pub(crate) epoch: i32,
    /// The epoch before that one.
    pub(crate) previous_epoch: i32,
    /// Its partitions.
    pub(crate) assigned: Target,
}

impl Member {
    /// A new member.
    pub(crate) fn new(id: Arc<str>) -> Self {
        Self {
            id,
            subscription: Subscription::default(),
            epoch: 0,
            previous_epoch: -1,
            assigned: Target::new(),
        }
    }
}
