//! [`Presence`]: which nodes are known to be gone, because the system has closed all of their connections or refuses
//! new ones. A hanging node, or one behind a broken network, is not among them: its connections stay open.
//!
//! This lets the active controller fence a dead broker long before its heartbeat session expires.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};

use parking_lot::Mutex;

use vltava_protocol::collect::CollectMap;
use vltava_protocol::types::NodeId;

/// With more nodes than this, those without a connection are forgotten. No cluster has as many.
const NODES_MAX: usize = 4_096;

/// The state of one node's connections, for the active controller.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Link {
    /// Whether the node has no connection left, or refuses one.
    pub is_lost: bool,
    /// How often the node has reconnected after losing all connections.
    pub returns: u64,
}

#[derive(Debug, Default)]
struct Node {
    connections: Vec<Weak<()>>,
    returns: u64,
    /// Whether the last attempt to connect to the node was refused.
    refuses: bool,
}

impl Node {
    fn is_connected(&self) -> bool {
        self.connections.iter().any(|connection| connection.strong_count() > 0)
    }
}

/// Tracks the connections of other nodes to this one.
#[derive(Debug, Default)]
pub struct Presence(Mutex<BTreeMap<NodeId, Node>>);

impl Presence {
    /// Notes a request from node `id`. `connection` is a token that lives as long as the connection
    /// on which the request came.
    pub fn heard(&self, id: NodeId, connection: &Arc<()>) {
        let mut nodes = self.0.lock();
        if nodes.len() >= NODES_MAX {
            nodes.retain(|_, node| node.is_connected());
        }

        let node = nodes.entry(id).or_default();
        let is_known = node
            .connections
            .iter()
            .any(|known| std::ptr::eq(known.as_ptr(), Arc::as_ptr(connection)));
        if is_known {
            return;
        }

        let was_lost = node.refuses || (!node.connections.is_empty() && !node.is_connected());
        node.returns += u64::from(was_lost);
        node.refuses = false;
        node.connections.retain(|connection| connection.strong_count() > 0);
        node.connections.push(Arc::downgrade(connection));
    }

    /// Records that the node has refused a connection.
    pub(crate) fn refused(&self, id: NodeId) {
        let mut nodes = self.0.lock();
        let node = nodes.entry(id).or_default();
        node.refuses = !node.is_connected();
    }

    /// Forgets all nodes' connection states: another node leads, so connections to this node mean nothing.
    pub(crate) fn forget(&self) {
        self.0.lock().clear();
    }

    /// The connection state of every known node.
    pub fn links(&self) -> BTreeMap<NodeId, Link> {
        let nodes = self.0.lock();
        let link = |node: &Node| Link { is_lost: !node.is_connected(), returns: node.returns };
        nodes.iter().map(|(id, node)| (*id, link(node))).collect_map()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_is_lost_with_its_last_connection_and_returns_with_the_next() {
        let presence = Presence::default();
        let link = |id| presence.links().get(&id).copied();
        assert_eq!(link(1), None, "nothing is known of it");
        let fetches = Arc::new(());
        let heartbeats = Arc::new(());
        presence.heard(1, &fetches);
        presence.heard(1, &heartbeats);
        presence.heard(1, &fetches);
        drop(fetches);
        assert_eq!(link(1), Some(Link { is_lost: false, returns: 0 }));
        drop(heartbeats);
        assert_eq!(link(1), Some(Link { is_lost: true, returns: 0 }));
        let again = Arc::new(());
        presence.heard(1, &again);
        assert_eq!(link(1), Some(Link { is_lost: false, returns: 1 }));

        presence.refused(2);
        assert_eq!(link(2), Some(Link { is_lost: true, returns: 0 }));
        presence.refused(1);
        assert_eq!(link(1).map(|link| link.is_lost), Some(false), "its connection is open");
        presence.forget();
        assert_eq!(link(1), None);
    }
}
