//! The assignor `uniform` for members with different topics. Members keep their partitions if they can, free partitions
//! go to the members with the fewest, and then one topic after the other is balanced until nothing moves.
//!
//! Kafka's `UniformHeterogeneousAssignmentBuilder`, including the order of members with equal load, because two brokers
//! must come to the same result.

use std::collections::{BTreeMap, HashMap};

use crate::modern::assign::{Spec, Target};
use crate::modern::java::signed;
use vltava_protocol::types::{PartitionId, TopicId};

/// The limit for rounds of balancing. Most groups need two.
const ROUNDS_MAX: usize = 16;

/// The assignment under construction. Members are identified by their index in the [`Spec`].
struct Builder {
    /// The number of partitions of each member.
    sizes: Vec<usize>,
    /// The subscribers of each topic, in the order of the members.
    subscribers: BTreeMap<TopicId, Vec<usize>>,
    /// The new owner of each partition.
    owners: HashMap<TopicId, Vec<Option<usize>>>,
}

/// Returns one target for each member of `spec`, in their order.
pub(super) fn assign(spec: &Spec<'_>) -> Vec<Target> {
    let mut builder = Builder::new(spec);
    let topics: Vec<TopicId> = builder.subscribers.keys().copied().collect();
    for topic in builder.sorted(topics.clone()) {
        builder.assign_free(topic);
    }
    builder.balance(topics);

    let mut targets = vec![Target::new(); spec.members.len()];
    for (topic, owners) in &builder.owners {
        for (partition, owner) in (0..).zip(owners) {
            if let Some(target) = owner.and_then(|owner| targets.get_mut(owner)) {
                target.entry(*topic).or_default().insert(partition);
            }
        }
    }
    targets
}

impl Builder {
    /// Starts from the previous target assignment: each member keeps its partitions of the topics that
    /// it still subscribes to, and all other partitions have no owner.
    fn new(spec: &Spec<'_>) -> Self {
        let mut subscribers: BTreeMap<TopicId, Vec<usize>> = BTreeMap::new();
        for (index, member) in spec.members.iter().enumerate() {
            for topic in &member.topics {
                subscribers.entry(*topic).or_default().push(index);
            }
        }

        // For each topic, a list with one slot for each partition. A slot holds the position of
        // the partition's owner in `spec.members`.
        let mut owners: HashMap<TopicId, Vec<Option<usize>>> = subscribers
            .keys()
            .map(|topic| {
                let partitions = spec.partitions.get(topic).copied().unwrap_or(0);
                (*topic, vec![None; usize::try_from(partitions).unwrap_or(0)])
            })
            .collect();

        // The number of partitions of each member, over all topics.
        let mut sizes = vec![0; spec.members.len()];
        for (index, member) in spec.members.iter().enumerate() {
            for (topic, partitions) in member.current {
                if !member.topics.contains(topic) {
                    // The member no longer subscribes, so its partitions of this topic are free.
                    continue;
                }
                let Some(owners) = owners.get_mut(topic) else { continue };
                for partition in partitions {
                    let slot = usize::try_from(*partition)
                        .ok()
                        .and_then(|position| owners.get_mut(position));
                    let Some(slot) = slot else { continue };
                    *slot = Some(index);
                    sizes[index] += 1;
                }
            }
        }
        Self { sizes, subscribers, owners }
    }

    /// Sorts topics into the order in which they are assigned: most partitions for each subscriber
    /// first, then fewest subscribers, then by id.
    fn sorted(&self, mut topics: Vec<TopicId>) -> Vec<TopicId> {
        let rank = |topic: &TopicId| {
            let subscribers = self.subscribers.get(topic).map_or(1, Vec::len);
            let partitions = self.owners.get(topic).map_or(0, Vec::len);
            (partitions as f64 / subscribers as f64, subscribers)
        };
        topics.sort_by(|a, b| {
            let (load_a, subscribers_a) = rank(a);
            let (load_b, subscribers_b) = rank(b);
            load_b
                .total_cmp(&load_a)
                .then(subscribers_a.cmp(&subscribers_b))
                .then_with(|| signed(a).cmp(&signed(b)))
        });
        topics
    }

    /// Gives each unowned partition of a topic to the subscriber with the fewest partitions.
    fn assign_free(&mut self, topic: TopicId) {
        let Some(subscribers) = self.subscribers.get(&topic) else { return };
        let Some(owners) = self.owners.get_mut(&topic) else { return };
        if owners.iter().all(Option::is_some) {
            return;
        }

        let mut balancer = Balancer::new(subscribers, &self.sizes);
        for slot in owners.iter_mut().filter(|slot| slot.is_none()) {
            let member = balancer.next_least_loaded(&self.sizes);
            *slot = Some(member);
            self.sizes[member] += 1;
        }
    }

    /// Balances the topics in turn, until no partition has moved for a whole round.
    fn balance(&mut self, mut topics: Vec<TopicId>) {
        // A topic with a single subscriber cannot be balanced.
        topics.retain(|topic| self.subscribers.get(topic).is_some_and(|members| members.len() > 1));
        let topics = self.sorted(topics);

        // The first topic starts as the last moved one, so that a round without any move ends the loop.
        let mut last_moved = None;
        for _ in 0..ROUNDS_MAX {
            for (index, topic) in topics.iter().enumerate() {
                if last_moved == Some(index) {
                    return;
                }
                if self.balance_topic(*topic) > 0 || last_moved.is_none() {
                    last_moved = Some(index);
                }
            }
        }
    }

    /// Moves partitions of one topic from the subscribers with the most partitions, counted over all
    /// topics, to those with the fewest, until they differ by at most one. Returns the number of moves.
    fn balance_topic(&mut self, topic: TopicId) -> usize {
        let Some(subscribers) = self.subscribers.get(&topic) else { return 0 };
        let Some(owners) = self.owners.get_mut(&topic) else { return 0 };
        let mut balancer = Balancer::new(subscribers, &self.sizes);
        if balancer.imbalance(&self.sizes) <= 1 {
            return 0;
        }

        // The partitions of this topic by member, in ascending order.
        let mut partitions_by_member: HashMap<usize, Vec<PartitionId>> = HashMap::new();
        for (partition, owner) in (0..).zip(owners.iter()) {
            if let Some(owner) = owner {
                partitions_by_member.entry(*owner).or_default().push(partition);
            }
        }

        let mut moved = 0;
        while !balancer.is_balanced() {
            // Take the highest partition of the most loaded member that has any in this topic.
            let partition = loop {
                let Some(member) = balancer.next_most_loaded(&self.sizes) else { return moved };
                match partitions_by_member.get_mut(&member).and_then(Vec::pop) {
                    Some(partition) => break partition,
                    None => balancer.exclude_most_loaded(),
                }
            };

            let to = balancer.next_least_loaded(&self.sizes);
            // Picking the two members has advanced the balancer's highest and lowest load, which
            // may now differ by at most one. A move would then gain nothing.
            if balancer.is_balanced() {
                break;
            }

            let slot =
                usize::try_from(partition).ok().and_then(|position| owners.get_mut(position));
            if let Some(slot) = slot {
                if let Some(from) = slot.replace(to) {
                    self.sizes[from] -= 1;
                }
                self.sizes[to] += 1;
            }
            moved += 1;
        }
        moved
    }
}

/// Finds the least and the most loaded subscribers of a topic, while partitions move between them.
///
/// The members are sorted by load once. The range of the least loaded members grows upward from the
/// start of that list, and the range of the most loaded members grows downward from its end.
struct Balancer {
    /// The members, by their partition count at the start.
    sorted: Vec<usize>,
    /// The end of the range of least loaded members, which starts at 0.
    least_end: usize,
    /// The partition count of each member in the range of least loaded members.
    least_count: isize,
    /// The position of the member that `next_least_loaded` returns next.
    next_least_loaded: usize,
    /// The start of the range of most loaded members, which ends before `most_end`.
    most_start: usize,
    most_end: usize,
    /// The partition count of each member in the range of most loaded members.
    most_count: isize,
    /// The position of the member that `next_most_loaded` returns next. It counts down, and can be
    /// -1.
    next_most_loaded: isize,
}

impl Balancer {
    fn new(members: &[usize], sizes: &[usize]) -> Self {
        let mut sorted = members.to_vec();
        sorted.sort_by_key(|member| (sizes[*member], *member));
        let size = |member: Option<&usize>| member.map_or(0, |member| sizes[*member]).cast_signed();
        Self {
            least_end: 0,
            least_count: size(sorted.first()) - 1,
            next_least_loaded: 0,
            most_start: sorted.len(),
            most_end: sorted.len(),
            most_count: size(sorted.last()) + 1,
            next_most_loaded: sorted.len().cast_signed() - 1,
            sorted,
        }
    }

    /// The difference between the largest and the smallest partition count.
    fn imbalance(&self, sizes: &[usize]) -> usize {
        let size = |member: Option<&usize>| member.map_or(0, |member| sizes[*member]);
        size(self.sorted.last()) - size(self.sorted.first())
    }

    fn size(&self, position: usize, sizes: &[usize]) -> isize {
        sizes[self.sorted[position]].cast_signed()
    }

    /// Returns the next member with the fewest partitions. After all of them have had their turn,
    /// they have one more, and the range grows by the members that have as many.
    fn next_least_loaded(&mut self, sizes: &[usize]) -> usize {
        if self.next_least_loaded >= self.least_end {
            self.least_count += 1;
            while self.least_end < self.sorted.len()
                && self.size(self.least_end, sizes) == self.least_count
            {
                self.least_end += 1;
            }
            self.next_least_loaded = 0;
        }
        let member = self.sorted[self.next_least_loaded];
        self.next_least_loaded += 1;
        member
    }

    /// Returns the next member with the most partitions, like [`Self::next_least_loaded`] from the
    /// other end.
    fn next_most_loaded(&mut self, sizes: &[usize]) -> Option<usize> {
        if self.next_most_loaded < self.most_start.cast_signed() {
            if self.most_end <= self.most_start && self.most_start > 0 {
                self.most_count = self.size(self.most_start - 1, sizes);
            } else {
                self.most_count -= 1;
            }
            while self.most_start > 0 && self.size(self.most_start - 1, sizes) == self.most_count {
                self.most_start -= 1;
            }
            self.next_most_loaded = self.most_end.cast_signed() - 1;
        }
        let position = usize::try_from(self.next_most_loaded).ok()?;
        self.next_most_loaded -= 1;
        Some(self.sorted[position])
    }

    /// Removes the last returned member from the most loaded range: it has no partition to give away.
    fn exclude_most_loaded(&mut self) {
        let position = (self.next_most_loaded + 1).unsigned_abs();
        self.sorted.swap(position, self.most_end - 1);
        self.most_end -= 1;
    }

    fn is_balanced(&self) -> bool {
        self.most_count - self.least_count <= 1
    }
}
