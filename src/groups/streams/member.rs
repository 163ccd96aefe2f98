//! One member of a streams group: its profile and its tasks. Decides nothing.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::protocol::Streams;
use crate::modern::member;

pub(crate) type Member = member::Member<Streams>;
pub(crate) type Current = member::Current<Streams>;

/// The metadata that a streams member reports about itself.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Profile {
    /// The `group.instance.id` of a static member.
    pub(crate) instance_id: Option<Arc<str>>,
    pub(crate) rack_id: Option<String>,
    pub(crate) client_id: String,
    /// The client's address, with a leading slash.
    pub(crate) client_host: String,
    /// The time limit for the member to revoke tasks.
    pub(crate) rebalance_timeout_ms: i32,
    /// The epoch of the member's topology.
    pub(crate) topology_epoch: i32,
    /// The id of the process that runs this member, and perhaps others.
    pub(crate) process_id: Arc<str>,
    /// The host and port where the application serves interactive queries.
    pub(crate) endpoint: Option<(String, u16)>,
    /// The client tags, which describe where the process runs.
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
