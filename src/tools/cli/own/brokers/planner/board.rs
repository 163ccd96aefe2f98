//! The replicas on their brokers, and the moves that even them out.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use crate::cli::own::brokers::layout::Layout;
use crate::types::{NodeId, TopicPartition};

/// Smaller differences of bytes between two brokers are not worth a move.
const GAP_MIN: u64 = 64 << 20;
/// So are those below this part of the average.
const GAP_PART: u64 = 5;

/// A partition with its planned replicas.
#[derive(Debug)]
pub(super) struct Placed<'a> {
    pub(super) name: &'a TopicPartition,
    pub(super) replicas: Vec<NodeId>,
    bytes: u64,
}

/// The replicas of one broker.
#[derive(Debug, Default)]
struct Load {
    /// The indices of their partitions.
    held: BTreeSet<usize>,
    bytes: u64,
}

/// See the module.
#[derive(Debug)]
pub(super) struct Board<'a> {
    partitions: Vec<Placed<'a>>,
    /// The brokers that replicas may move to.
    open: BTreeSet<NodeId>,
    racks: BTreeMap<NodeId, &'a str>,
    loads: BTreeMap<NodeId, Load>,
    /// The number of replicas of each topic on each broker.
    of_topic: BTreeMap<(&'a str, NodeId), usize>,
}

impl<'a> Board<'a> {
    pub(super) fn new(layout: &'a Layout, open: BTreeSet<NodeId>) -> Self {
        let racks = layout.brokers.iter();
        let racks = racks.filter_map(|(id, broker)| Some((*id, broker.rack.as_deref()?)));
        let placed = layout.partitions.iter().map(|(name, partition)| Placed {
            name,
            replicas: partition.replicas.clone(),
            bytes: partition.bytes,
        });
        let mut board = Self {
            partitions: placed.collect(),
            loads: open.iter().map(|id| (*id, Load::default())).collect(),
            open,
            racks: racks.collect(),
            of_topic: BTreeMap::new(),
        };
        for index in 0..board.partitions.len() {
            for id in board.partitions[index].replicas.clone() {
                board.hold(index, id);
            }
        }
        board
    }

    pub(super) fn into_partitions(self) -> Vec<Placed<'a>> {
        self.partitions
    }

    fn hold(&mut self, index: usize, id: NodeId) {
        let Placed { name, bytes, .. } = self.partitions[index];
        let load = self.loads.entry(id).or_default();
        load.held.insert(index);
        load.bytes += bytes;
        *self.of_topic.entry((name.topic.as_str(), id)).or_default() += 1;
    }

    fn release(&mut self, index: usize, id: NodeId) {
        let Placed { name, bytes, .. } = self.partitions[index];
        let load = self.loads.entry(id).or_default();
        load.held.remove(&index);
        load.bytes -= bytes;
        *self.of_topic.entry((name.topic.as_str(), id)).or_default() -= 1;
    }

    /// Moves the replica of a partition. The new one has the place of the old one in the order.
    fn replace(&mut self, index: usize, from: NodeId, to: NodeId) {
        for id in &mut self.partitions[index].replicas {
            if *id == from {
                *id = to;
            }
        }
        self.release(index, from);
        self.hold(index, to);
    }

    fn held(&self, id: NodeId) -> usize {
        self.loads.get(&id).map_or(0, |load| load.held.len())
    }

    fn bytes(&self, id: NodeId) -> u64 {
        self.loads.get(&id).map_or(0, |load| load.bytes)
    }

    /// The number of racks of a partition once its replica has moved.
    fn racks_after(&self, index: usize, from: NodeId, to: NodeId) -> usize {
        let replicas = self.partitions[index].replicas.iter();
        let racks = replicas.map(|id| self.racks.get(if *id == from { &to } else { id }));
        racks.collect::<BTreeSet<_>>().len()
    }

    fn racks(&self, index: usize) -> usize {
        self.racks_after(index, -1, -1)
    }

    fn has(&self, index: usize, id: NodeId) -> bool {
        self.partitions[index].replicas.contains(&id)
    }

    fn may_move(&self, index: usize, from: NodeId, to: NodeId) -> bool {
        !self.has(index, to) && self.racks_after(index, from, to) >= self.racks(index)
    }

    /// Empties brokers, the largest replicas first. Returns the partitions that no other broker can take.
    pub(super) fn leave(&mut self, off: &BTreeSet<NodeId>) -> BTreeSet<usize> {
        let held = |id: &NodeId| self.loads.get(id).map(|load| (*id, &load.held));
        let leaving = off.iter().filter_map(held);
        let mut leaving: Vec<(usize, NodeId)> =
            leaving.flat_map(|(id, held)| held.iter().map(move |index| (*index, id))).collect();
        leaving.sort_by_key(|(index, id)| (Reverse(self.partitions[*index].bytes), *index, *id));
        let mut stuck = BTreeSet::new();
        for (index, from) in leaving {
            let others = self.open.iter().copied().filter(|to| !self.has(index, *to));
            let next = others.min_by_key(|to| {
                let racks = Reverse(self.racks_after(index, from, *to));
                (racks, self.held(*to), self.bytes(*to), *to)
            });
            match next {
                Some(to) => self.replace(index, from, to),
                None => {
                    stuck.insert(index);
                }
            }
        }
        stuck
    }

    /// Moves replicas that share a rack to racks without one.
    pub(super) fn spread_racks(&mut self) {
        for index in 0..self.partitions.len() {
            while let Some((from, to)) = self.move_to_new_rack(index) {
                self.replace(index, from, to);
            }
        }
    }

    fn move_to_new_rack(&self, index: usize) -> Option<(NodeId, NodeId)> {
        let now = self.racks(index);
        let replicas = &self.partitions[index].replicas;
        if now == replicas.len() {
            return None;
        }
        let others = || self.open.iter().filter(|to| !replicas.contains(to));
        let moves = replicas.iter().flat_map(|from| others().map(move |to| (*from, *to)));
        let better = moves.filter(|(from, to)| self.racks_after(index, *from, *to) > now);
        better.min_by_key(|(from, to)| (self.held(*to), Reverse(self.held(*from)), *to, *from))
    }

    /// Moves replicas to the brokers `onto` until these have as many as the others, or an average share.
    pub(super) fn level_counts(&mut self, onto: &BTreeSet<NodeId>) {
        let all: usize = self.open.iter().map(|id| self.held(*id)).sum();
        let share = all.div_ceil(self.open.len().max(1));
        while let Some((index, from, to)) = self.levelling_move(onto, share) {
            self.replace(index, from, to);
        }
    }

    fn levelling_move(
        &self,
        onto: &BTreeSet<NodeId>,
        share: usize,
    ) -> Option<(usize, NodeId, NodeId)> {
        let mut sources: Vec<_> = self.open.iter().map(|id| (self.held(*id), *id)).collect();
        sources.sort_by_key(|(count, id)| (Reverse(*count), *id));
        let is_target = |(count, id): &&(usize, NodeId)| *count < share && onto.contains(id);
        let targets: Vec<_> = sources.iter().rev().filter(is_target).collect();
        sources.iter().find_map(|(most, from)| {
            let fewer = targets.iter().take_while(|(least, _)| least + 2 <= *most);
            fewer.into_iter().find_map(|(_, to)| Some((self.choose(*from, *to)?, *from, *to)))
        })
    }

    /// The replica whose move evens out the bytes best. Among similar ones, that of the topic with the most replicas at
    /// the source, and then the smallest.
    fn choose(&self, from: NodeId, to: NodeId) -> Option<usize> {
        let bytes: u64 = self.open.iter().map(|id| self.bytes(*id)).sum();
        let average = bytes / self.open.len().max(1) as u64;
        let on = |topic, id| self.of_topic.get(&(topic, id)).copied().unwrap_or(0);
        let movable = self.loads.get(&from)?.held.iter().copied();
        movable.filter(|index| self.may_move(*index, from, to)).min_by_key(|index| {
            let Placed { name, bytes, .. } = &self.partitions[*index];
            let uneven = (self.bytes(from) - bytes).abs_diff(average)
                + (self.bytes(to) + bytes).abs_diff(average);
            let topic = name.topic.as_str();
            let crowded = Reverse((on(topic, from) + 1).saturating_sub(on(topic, to)));
            (uneven / (average / 20 + 1), crowded, *bytes, *index)
        })
    }

    /// Exchanges large replicas for small ones until no two brokers differ much. Returns whether there were any.
    pub(super) fn level_bytes(&mut self) -> bool {
        let mut is_changed = false;
        while let Some((large, heavy, small, light)) = self.exchange() {
            self.replace(large, heavy, light);
            self.replace(small, light, heavy);
            is_changed = true;
        }
        is_changed
    }

    fn exchange(&self) -> Option<(usize, NodeId, usize, NodeId)> {
        let mut brokers: Vec<_> = self.open.iter().map(|id| (self.bytes(*id), *id)).collect();
        brokers.sort_unstable();
        let bytes: u64 = brokers.iter().map(|(bytes, _)| bytes).sum();
        let gap_min = GAP_MIN.max(bytes / brokers.len().max(1) as u64 / GAP_PART);
        brokers.iter().rev().find_map(|(most, heavy)| {
            let lighter = brokers.iter().take_while(|(least, _)| least + gap_min < *most);
            lighter.into_iter().find_map(|(least, light)| {
                let (large, small) = self.pair(*heavy, *light, most - least)?;
                Some((large, *heavy, small, *light))
            })
        })
    }

    /// A replica of the broker `heavy` and a smaller one of `light` whose exchange closes much of the gap.
    fn pair(&self, heavy: NodeId, light: NodeId, gap: u64) -> Option<(usize, usize)> {
        let size = |index: &usize| self.partitions[*index].bytes;
        let movable = |from: NodeId, to: NodeId| {
            let held = self.loads.get(&from).map(|load| load.held.iter().copied());
            held.into_iter().flatten().filter(move |index| self.may_move(*index, from, to))
        };
        let small = movable(light, heavy).min_by_key(|index| (size(index), *index))?;
        // Half of the gap would be best. At a tenth or nine tenths of it the exchange is not worth its bytes.
        let gains = |index: &usize| {
            let moved = size(index).saturating_sub(size(&small));
            moved > gap / 10 && moved < gap - gap / 10
        };
        let large = movable(heavy, light).filter(gains);
        let large =
            large.min_by_key(|index| (((size(index) - size(&small)) * 2).abs_diff(gap), *index))?;
        Some((large, small))
    }
}
