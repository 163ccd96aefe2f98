//! The strategies by which the leader of a classic group assigns partitions: Kafka's range and round robin. Pure.

use std::collections::BTreeMap;

use vltava_protocol::collect::CollectMap;
use vltava_protocol::types::PartitionId;

/// A member's sort key: static members come first, by instance id, because their member ids change with each restart
/// and their partitions should not.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Name {
    is_dynamic: bool,
    instance: Option<String>,
    pub(super) member_id: String,
}

impl Name {
    pub(super) fn new(member_id: &str, instance: Option<&str>) -> Self {
        let instance = instance.map(str::to_owned);
        Self { is_dynamic: instance.is_none(), instance, member_id: member_id.to_owned() }
    }
}

/// The partitions of every member, by topic.
pub(super) type Assigned = BTreeMap<Name, BTreeMap<String, Vec<PartitionId>>>;
/// The topics of every member.
pub(super) type Subscriptions = BTreeMap<Name, Vec<String>>;

/// An assignment strategy.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Assignor {
    /// Each member gets a contiguous range of each topic's partitions.
    Range,
    /// The partitions of all topics are dealt to the members one by one.
    RoundRobin,
    /// Joins groups of this strategy. As their leader it assigns by round robin, so more partitions move.
    Sticky,
    /// As `Sticky`, but other members keep their partitions during a rebalance (KIP-429).
    CooperativeSticky,
}

impl Assignor {
    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Range => "range",
            Self::RoundRobin => "roundrobin",
            Self::Sticky => "sticky",
            Self::CooperativeSticky => "cooperative-sticky",
        }
    }

    /// Assigns partitions, whose number is given for each topic, to the members.
    pub(super) fn assign(
        self,
        subscriptions: &Subscriptions,
        partitions: &BTreeMap<String, i32>,
    ) -> Assigned {
        let mut assigned: Assigned =
            subscriptions.keys().map(|member| (member.clone(), BTreeMap::new())).collect_map();
        match self {
            Self::Range => range(subscriptions, partitions, &mut assigned),
            Self::RoundRobin | Self::Sticky | Self::CooperativeSticky => {
                round_robin(subscriptions, partitions, &mut assigned)
            }
        }
        assigned
    }
}

/// Takes a topic's partitions that `owner` still reads from all other members. The owner then gives them up and joins
/// again, and that rebalance hands them over.
pub(super) fn withhold(assigned: &mut Assigned, owner: &Name, topic: &str, owned: &[PartitionId]) {
    let others = assigned.iter_mut().filter(|(member, _)| *member != owner);
    for partitions in others.filter_map(|(_, topics)| topics.get_mut(topic)) {
        partitions.retain(|partition| !owned.contains(partition));
    }
}

/// Gives each subscriber of a topic an even share of adjacent partitions, in the order of the members. The first
/// members get the remainder, one partition each.
fn range(
    subscriptions: &Subscriptions,
    partitions: &BTreeMap<String, i32>,
    assigned: &mut Assigned,
) {
    for (topic, &count) in partitions {
        let members: Vec<_> =
            subscriptions.iter().filter(|(_, topics)| topics.contains(topic)).collect();
        let Ok(member_count @ 1..) = i32::try_from(members.len()) else { continue };

        let mut next = 0;
        for ((member, _), index) in members.into_iter().zip(0..) {
            let end = next + count / member_count + i32::from(index < count % member_count);
            if end > next
                && let Some(topics) = assigned.get_mut(member)
            {
                topics.insert(topic.clone(), (next..end).collect());
            }
            next = end;
        }
    }
}

/// Gives each partition of all topics in turn to the next member that subscribes to its topic.
fn round_robin(
    subscriptions: &Subscriptions,
    partitions: &BTreeMap<String, i32>,
    assigned: &mut Assigned,
) {
    let members: Vec<_> = subscriptions.iter().collect();
    let mut turn = 0;
    for (topic, &count) in partitions {
        for partition in 0..count {
            let subscriber =
                (0..members.len()).map(|skipped| (turn + skipped) % members.len()).find(|index| {
                    members.get(*index).is_some_and(|(_, topics)| topics.contains(topic))
                });
            let Some(index) = subscriber else { break };
            if let Some((member, _)) = members.get(index)
                && let Some(topics) = assigned.get_mut(*member)
            {
                topics.entry(topic.clone()).or_default().push(partition);
            }
            turn = index + 1;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn name(member_id: &str) -> Name {
        Name::new(member_id, None)
    }

    #[test]
    fn static_members_come_first_by_their_instances() {
        let names = [Name::new("z", Some("1")), Name::new("y", Some("2")), name("a")];
        let subscriptions = names.iter().map(|name| (name.clone(), vec!["t".to_owned()]));
        let assigned = Assignor::Range.assign(&subscriptions.collect(), &partitions());
        assert_eq!(names.map(|name| assigned[&name]["t"].clone()), [[0], [1], [2]]);
    }

    fn subscriptions() -> Subscriptions {
        let topics = |names: &[&str]| names.iter().map(|name| (*name).to_owned()).collect();
        BTreeMap::from([
            (name("a"), topics(&["t", "u"])),
            (name("b"), topics(&["t"])),
            (name("c"), topics(&["none"])),
        ])
    }

    fn partitions() -> BTreeMap<String, i32> {
        BTreeMap::from([("t".to_owned(), 3), ("u".to_owned(), 2)])
    }

    #[test]
    fn ranges() {
        let assigned = Assignor::Range.assign(&subscriptions(), &partitions());
        assert_eq!(
            assigned[&name("a")],
            BTreeMap::from([("t".into(), vec![0, 1]), ("u".into(), vec![0, 1])])
        );
        assert_eq!(assigned[&name("b")], BTreeMap::from([("t".into(), vec![2])]));
        assert!(assigned[&name("c")].is_empty());
    }

    #[test]
    fn a_partition_that_is_still_read_goes_to_nobody_else() {
        let mut assigned = Assignor::CooperativeSticky.assign(&subscriptions(), &partitions());
        withhold(&mut assigned, &name("b"), "t", &[0, 1]);
        assert_eq!(["a", "b"].map(|it| assigned[&name(it)]["t"].clone()), [[2], [1]]);
    }

    #[test]
    fn round_robins() {
        let assigned = Assignor::RoundRobin.assign(&subscriptions(), &partitions());
        assert_eq!(
            assigned[&name("a")],
            BTreeMap::from([("t".into(), vec![0, 2]), ("u".into(), vec![0, 1])])
        );
        assert_eq!(assigned[&name("b")], BTreeMap::from([("t".into(), vec![1])]));
        assert!(assigned[&name("c")].is_empty());
    }
}
