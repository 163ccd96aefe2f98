//! `--describe --topology`: the nodes of an application, as the broker has recorded them (KIP-1331).

use std::collections::BTreeSet;

use crate::consumer_groups::print_error;
use vltava_protocol::text::OnOneLine;
use vltava_protocol::wire::messages::streams_group_describe::{
    DescribedGroup, TopologyDescription, TopologyDescriptionNode,
};
use vltava_tools::say;

/// The status codes of a topology description, and the types of its nodes.
const NOT_STORED: i8 = 1;
const FAILED: i8 = 2;
const AVAILABLE: i8 = 3;
const SOURCE: i8 = 1;
const PROCESSOR: i8 = 2;

/// Prints the topology of a group, or why there is none. Returns whether there is one.
pub(super) fn print(group: &DescribedGroup) -> bool {
    let name = &group.group_id;
    let why = match (group.topology_description_status, &group.topology_description) {
        (AVAILABLE, Some(topology)) => {
            say(&format!("{}\n", text(topology)));
            return true;
        }
        (NOT_STORED, _) => {
            format!("The broker has not recorded the topology of the group '{name}'.")
        }
        (FAILED, _) => format!(
            "The broker could not read the topology of the group '{name}'. Its log says why."
        ),
        _ => format!("The broker was not asked for the topology of the group '{name}'."),
    };
    print_error(&why);
    false
}

/// Formats a topology as `Topology::describe` of Kafka Streams does.
fn text(topology: &TopologyDescription) -> String {
    let mut text = "Topologies:\n".to_owned();
    for part in &topology.subtopologies {
        text.push_str(&format!("   Sub-topology: {}\n", OnOneLine(&part.subtopology_id)));
        for node in &part.nodes {
            text.push_str(&format!("    {}\n", node_text(node, &part.nodes)));
        }
        text.push('\n');
    }

    for (number, store) in (topology.subtopologies.len()..).zip(&topology.global_stores) {
        text.push_str(&format!(
            "   Sub-topology: {number} for global store (will not generate tasks)\n"
        ));
        let nodes = [store.source.clone(), store.processor.clone()];
        for node in &nodes {
            text.push_str(&format!("    {}\n", node_text(node, &nodes)));
        }
        text.push('\n');
    }
    text
}

/// Joins `names` with commas, sorted and without duplicates.
fn sorted_list(names: &[String]) -> String {
    let names: BTreeSet<_> = names.iter().map(String::as_str).collect();
    OnOneLine(&Vec::from_iter(names).join(", ")).to_string()
}

/// Formats a node with its successors and its predecessors, which are looked up among `nodes`.
fn node_text(node: &TopologyDescriptionNode, nodes: &[TopologyDescriptionNode]) -> String {
    let name = OnOneLine(&node.name);
    let or_none = |names: String| if names.is_empty() { "none".to_owned() } else { names };
    let next = or_none(sorted_list(&node.successors));
    let predecessors = nodes.iter().filter(|other| other.successors.contains(&node.name));
    let predecessor_names: Vec<_> = predecessors.map(|other| other.name.clone()).collect();
    let before = or_none(sorted_list(&predecessor_names));

    match node.node_type {
        SOURCE => {
            format!(
                "Source: {name} (topics: [{}])\n      --> {next}",
                sorted_list(&node.source_topics)
            )
        }
        PROCESSOR => format!(
            "Processor: {name} (stores: [{}])\n      --> {next}\n      <-- {before}",
            sorted_list(&node.stores)
        ),
        _ => {
            let topic = OnOneLine(node.sink_topic.as_deref().unwrap_or("null"));
            format!("Sink: {name} (topic: {topic})\n      <-- {before}")
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use vltava_protocol::wire::messages::streams_group_describe::TopologyDescriptionSubtopology;

    #[test]
    fn a_topology_as_text() {
        let node = |name: &str, node_type, next: &[&str]| TopologyDescriptionNode {
            name: name.to_owned(),
            node_type,
            successors: next.iter().map(|name| (*name).to_owned()).collect(),
            ..Default::default()
        };
        let nodes =
            vec![node("a", SOURCE, &["b"]), node("b", PROCESSOR, &["c"]), node("c", 3, &[])];
        let part = TopologyDescriptionSubtopology {
            subtopology_id: "0".to_owned(),
            nodes,
            ..Default::default()
        };
        let topology = TopologyDescription { subtopologies: vec![part], ..Default::default() };
        assert_eq!(
            text(&topology),
            "Topologies:\n   Sub-topology: 0\n    Source: a (topics: [])\n      --> b\n    Processor: b (stores: [])\n\
             \x20     --> c\n      <-- a\n    Sink: c (topic: null)\n      <-- b\n\n"
        );
    }
}
