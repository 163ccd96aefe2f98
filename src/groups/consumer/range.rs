//! The assignor `range`: divides each topic into ranges, one for each subscriber. Topics of equal size are divided in
//! the same way, so that partitions with the same number go to the same member. Static members come first, by instance
//! id, then the others by member id.
//!
//! ```text
//! a topic of 7 partitions, three members:   0 1 2 │ 3 4 │ 5 6        the first ones get what the division leaves
//! ```

use std::collections::HashMap;

use crate::modern::assign::{Spec, Target};
use vltava_protocol::types::{PartitionId, TopicId};

/// The progress of dividing one topic into ranges.
struct Division {
    partitions: PartitionId,
    /// The number of partitions that every subscriber gets.
    quota: PartitionId,
    /// The number of subscribers that will still get one partition more than the quota.
    extra: PartitionId,
    /// The first partition of the next range.
    next: PartitionId,
}

/// Divides each topic into consecutive ranges of partitions, one for each subscriber. Returns the
/// target assignment of each member of `spec`, in their order.
pub(super) fn assign(spec: &Spec<'_>) -> Vec<Target> {
    // Static members come first, by instance id: a restart changes a member's id but not its
    // instance id, so the member keeps its ranges.
    let mut order: Vec<usize> = (0..spec.members.len()).collect();
    order.sort_by_cached_key(|index| {
        let member = &spec.members[*index];
        let instance = member.instance_id.map(str::to_owned);
        (instance.is_none(), instance, member.id.to_owned())
    });

    // Count each topic's subscribers. Each of them gets `quota` partitions, and the first `extra`
    // subscribers get one more. `next` is the first partition that has not been given out.
    let mut subscribers: HashMap<TopicId, PartitionId> = HashMap::new();
    for topic in spec.members.iter().flat_map(|member| &member.topics) {
        *subscribers.entry(*topic).or_default() += 1;
    }
    let mut divisions: HashMap<TopicId, Division> = subscribers
        .iter()
        .map(|(topic, members)| {
            let partitions = spec.partitions.get(topic).copied().unwrap_or(0);
            let quota = partitions / members;
            let extra = partitions % members;
            (*topic, Division { partitions, quota, extra, next: 0 })
        })
        .collect();

    let mut targets = vec![Target::new(); spec.members.len()];
    for index in order {
        for topic in &spec.members[index].topics {
            let Some(division) = divisions.get_mut(topic) else { continue };
            let mut size = division.quota;
            if division.extra > 0 {
                division.extra -= 1;
                size += 1;
            }

            let start = division.next;
            division.next = (start + size).min(division.partitions);
            if start < division.next {
                targets[index].insert(*topic, (start..division.next).collect());
            }
        }
    }
    targets
}
