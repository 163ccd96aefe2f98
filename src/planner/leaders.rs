//! Spreads the preferred leaders over the brokers, by the order of the replicas.
//!
//! Partitions are the edges of a graph: from the broker that leads one to each other broker with a replica of it. Along
//! a path from a broker with many leaderships to one with few, each broker passes one leadership on to the next.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use crate::placement::Placed;
use vltava_protocol::types::NodeId;

/// The graph of possible leadership transfers between brokers.
struct Graph {
    /// The number of partitions that each broker leads.
    led: BTreeMap<NodeId, usize>,
    /// The partitions that the first broker leads and the second could lead.
    edges: BTreeMap<(NodeId, NodeId), BTreeSet<usize>>,
}

/// Changes the order of the replicas of the partitions `free`, until no leadership can move to a broker that has at
/// least two fewer. Only `able` brokers are to lead.
pub(super) fn spread(
    partitions: &mut [Placed<'_>],
    free: &BTreeSet<usize>,
    able: &BTreeSet<NodeId>,
) {
    let mut graph = Graph { led: able.iter().map(|id| (*id, 0)).collect(), edges: BTreeMap::new() };
    for partition in partitions.iter() {
        if let Some(count) = partition.replicas.first().and_then(|id| graph.led.get_mut(id)) {
            *count += 1;
        }
    }
    for &index in free {
        let replicas = &mut partitions[index].replicas;
        let is_led = replicas.first().is_some_and(|id| able.contains(id));
        let led = |id: &NodeId| graph.led.get(id).copied();
        let fewest = replicas.iter().copied().filter(|id| able.contains(id)).min_by_key(led);
        let Some(next) = fewest else { continue };
        if !is_led {
            // The previous preferred leader moves to the end of the list.
            replicas.retain(|id| *id != next);
            replicas.rotate_left(1);
            replicas.insert(0, next);
            *graph.led.entry(next).or_default() += 1;
        }
        graph.connect(index, replicas);
    }
    while let Some(path) = graph.path() {
        for (from, to) in path {
            graph.pass(partitions, from, to);
        }
    }
}

impl Graph {
    fn connect(&mut self, index: usize, replicas: &[NodeId]) {
        let Some((leader, others)) = replicas.split_first() else { return };
        for other in others.iter().filter(|other| self.led.contains_key(other)) {
            self.edges.entry((*leader, *other)).or_default().insert(index);
        }
    }

    fn disconnect(&mut self, index: usize, replicas: &[NodeId]) {
        let Some((leader, others)) = replicas.split_first() else { return };
        for other in others {
            if let Some(edge) = self.edges.get_mut(&(*leader, *other)) {
                edge.remove(&index);
            }
        }
    }

    /// Has broker `to` lead a partition that `from` leads.
    fn pass(&mut self, partitions: &mut [Placed<'_>], from: NodeId, to: NodeId) {
        let edge = self.edges.get(&(from, to));
        let Some(&index) = edge.and_then(BTreeSet::first) else { return };
        let replicas = &mut partitions[index].replicas;
        self.disconnect(index, replicas);
        if let Some(place) = replicas.iter().position(|id| *id == to) {
            replicas.swap(0, place);
        }
        self.connect(index, replicas);
        *self.led.entry(from).or_default() -= 1;
        *self.led.entry(to).or_default() += 1;
    }

    /// The shortest path from a broker to one with at least two fewer leaderships; the busiest broker is tried first.
    fn path(&self) -> Option<Vec<(NodeId, NodeId)>> {
        let mut starts: Vec<_> = self.led.iter().map(|(id, count)| (*count, *id)).collect();
        starts.sort_unstable();
        let least = starts.first().map_or(0, |(count, _)| *count);
        let far = starts.iter().rev().take_while(|(count, _)| *count >= least + 2);
        far.into_iter().find_map(|(count, start)| self.path_from(*start, *count))
    }

    fn path_from(&self, start: NodeId, count: usize) -> Option<Vec<(NodeId, NodeId)>> {
        let mut before = BTreeMap::from([(start, start)]);
        let mut queue = VecDeque::from([start]);
        while let Some(at) = queue.pop_front() {
            if self.led.get(&at).is_some_and(|led| led + 2 <= count) {
                return Some(trace(&before, start, at));
            }
            let edges = self.edges.range((at, NodeId::MIN)..=(at, NodeId::MAX));
            for ((_, next), _) in edges.filter(|(_, partitions)| !partitions.is_empty()) {
                if !before.contains_key(next) {
                    before.insert(*next, at);
                    queue.push_back(*next);
                }
            }
        }
        None
    }
}

/// The hops from `start` to `end`. `before` maps each broker to its predecessor on the path.
fn trace(before: &BTreeMap<NodeId, NodeId>, start: NodeId, end: NodeId) -> Vec<(NodeId, NodeId)> {
    let mut steps = Vec::new();
    let mut at = end;
    while at != start {
        let Some(&from) = before.get(&at) else { break };
        steps.push((from, at));
        at = from;
    }
    steps.reverse();
    steps
}
