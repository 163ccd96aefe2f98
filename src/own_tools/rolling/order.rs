//! The nodes to take down, and the order. Pure.

use std::collections::{BTreeMap, BTreeSet};

use vltava_planner::layout::Layout;
use vltava_protocol::types::NodeId;

/// A node of the cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Member {
    pub(crate) id: NodeId,
    /// The host for clients, or that of the controller's listener.
    pub(crate) host: String,
    /// The address of a node that is a controller alone.
    pub(crate) controller: Option<String>,
    /// Whether the node votes in the metadata quorum.
    pub(crate) votes: bool,
}

/// Lists all nodes of a cluster: the brokers, the nodes that are only controllers, and the brokers that
/// only replicas refer to. `controllers` has the host and the address of each controller.
pub(super) fn members(
    layout: &Layout,
    controllers: &BTreeMap<NodeId, (String, String)>,
) -> Vec<Member> {
    let mut members = Vec::new();
    for (id, broker) in &layout.brokers {
        let votes = layout.voters.contains_key(id);
        members.push(Member { id: *id, host: broker.host.clone(), controller: None, votes });
    }

    let only_controllers = layout.voters.keys().filter(|id| !layout.brokers.contains_key(id));
    members.extend(only_controllers.map(|id| {
        let (host, address) = controllers.get(id).cloned().unwrap_or_default();
        Member { id: *id, host, controller: Some(address), votes: true }
    }));

    // Kafka 3.9 does not list fenced brokers, so such a broker shows only in the replica lists.
    let replicas = layout.partitions.values().flat_map(|partition| &partition.replicas);
    let mut unlisted: BTreeSet<_> = replicas.copied().collect();
    for member in &members {
        unlisted.remove(&member.id);
    }
    for id in unlisted {
        members.push(Member { id, host: String::new(), controller: None, votes: false });
    }
    members
}

/// The index in `left` of the next node to stop: brokers, then controllers, and the active controller last.
pub(crate) fn next(left: &[Member], active: Option<NodeId>) -> Option<usize> {
    (0..left.len()).min_by_key(|index| {
        let member = &left[*index];
        (member.votes, active == Some(member.id), member.id)
    })
}

/// The shell command for a node. Hosts come from the cluster, so anything but a plain name is refused: it could inject
/// a command.
pub(crate) fn command(template: &str, member: &Member) -> Result<String, String> {
    let Member { id, host, .. } = member;
    let is_plain =
        host.chars().all(|letter| letter.is_ascii_alphanumeric() || ".-_:".contains(letter));
    let is_host = !host.is_empty() && !host.starts_with('-') && is_plain;
    if template.contains("{host}") && !is_host {
        return Err(format!("the host of node {id}, {host:?}, is not a plain name: use {{id}}"));
    }
    Ok(template.replace("{host}", host).replace("{id}", &id.to_string()))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn order(mut left: Vec<Member>, active: NodeId) -> Vec<NodeId> {
        let mut order = Vec::new();
        while let Some(index) = next(&left, Some(active)) {
            order.push(left.remove(index).id);
        }
        order
    }

    #[test]
    fn the_active_controller_is_last() {
        let mut layout = Layout::for_tests(&["", "", "", ""], &[]);
        layout.voters = [1, 2, 3].map(|id| (id, true)).into();
        assert_eq!(order(members(&layout, &BTreeMap::new()), 2), [4, 1, 3, 2]);
        layout.voters = [3001, 3002].map(|id| (id, true)).into();
        let address = |id| (id, (format!("c{id}"), format!("c{id}:9093")));
        let all = members(&layout, &[address(3001), address(3002)].into());
        assert_eq!(all[4].controller.as_deref(), Some("c3001:9093"));
        assert_eq!(order(all, 3001), [1, 2, 3, 4, 3002, 3001]);
    }

    #[test]
    fn only_plain_hosts_get_into_a_command() {
        let member =
            |host: &str| Member { id: 7, host: host.to_owned(), controller: None, votes: false };
        let restart = "ssh {host} restart {id}";
        assert_eq!(command(restart, &member("a.b")).as_deref(), Ok("ssh a.b restart 7"));
        for wrong in ["", "a;b", "$(a)", "-oProxy", "a b", "a\nb"] {
            assert!(command(restart, &member(wrong)).is_err(), "{wrong:?}");
            assert!(command("restart {id}", &member(wrong)).is_ok());
        }
    }
}
