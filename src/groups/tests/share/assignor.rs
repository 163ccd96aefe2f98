//! The assignor of share groups. `assignments.txt` has assignments by Kafka 4.4.0: groups that grow and shrink. Each
//! step starts from the targets of the last one. A line is a member: its id, nothing, its topics, and its target.

use std::collections::{BTreeMap, BTreeSet};

use crate::modern::assign::{SpecMember, Target, java_order};
use crate::modern::java::java_set_of_topics;
use crate::share::assign::assign;
use crate::share::states::Partitions;
use vltava_protocol::random::Random;
use vltava_protocol::types::{PartitionId, TopicId, Uuid};

const VECTORS: &str = include_str!("assignments.txt");

fn topic(number: usize) -> TopicId {
    let mut bytes = [7; 16];
    bytes[3] = number as u8;
    Uuid::from_bytes(bytes)
}

/// Members by name, with the numbers of their topics.
type Members = BTreeMap<String, Vec<usize>>;

fn run(members: &Members, assignable: &Partitions, targets: &mut BTreeMap<String, Target>) {
    let empty = Target::new();
    let spec = |(id, topics): (&'_ String, &Vec<usize>)| (id.clone(), topics.clone());
    let given: Vec<(String, Vec<usize>)> = members.iter().map(spec).collect();
    let mut specs: Vec<SpecMember<'_>> = given
        .iter()
        .map(|(id, topics)| SpecMember {
            id,
            instance_id: None,
            topics: topics.iter().map(|number| topic(*number)).collect(),
            current: targets.get(id).unwrap_or(&empty),
        })
        .collect();
    java_order(&mut specs);
    let all: BTreeSet<&Vec<usize>> = members.values().collect();
    let found = assign(&specs, all.len() <= 1, assignable);
    *targets = specs.iter().map(|member| member.id.to_owned()).zip(found).collect();
}

fn sharers(targets: &BTreeMap<String, Target>) -> BTreeMap<(TopicId, PartitionId), usize> {
    let mut sharers = BTreeMap::new();
    for (topic, partitions) in targets.values().flatten() {
        for partition in partitions {
            *sharers.entry((*topic, *partition)).or_default() += 1;
        }
    }
    sharers
}

fn partitions(counts: &[PartitionId]) -> Partitions {
    counts.iter().enumerate().map(|(at, count)| (topic(at), (0..*count).collect())).collect()
}

#[test]
fn few_members_divide_the_partitions_and_many_share_them() {
    let mut targets = BTreeMap::new();
    let members = |count| (0..count).map(|at| (format!("m{at}"), vec![0])).collect::<Members>();
    run(&members(2), &partitions(&[5]), &mut targets);
    let mut sizes: Vec<usize> = targets.values().map(|target| target[&topic(0)].len()).collect();
    sizes.sort_unstable();
    assert_eq!(sizes, [2, 3]);
    assert!(sharers(&targets).values().all(|sharers| *sharers == 1));

    run(&members(10), &partitions(&[5]), &mut targets);
    assert!(targets.values().all(|target| target[&topic(0)].len() == 1), "{targets:?}");
    assert!(sharers(&targets).values().all(|sharers| *sharers == 2), "{targets:?}");
}

#[test]
fn nothing_moves_without_a_reason() {
    let members: Members = (0..7).map(|at| (format!("m{at}"), vec![0, 1])).collect();
    let mut targets = BTreeMap::new();
    run(&members, &partitions(&[9, 4]), &mut targets);
    let before = targets.clone();
    run(&members, &partitions(&[9, 4]), &mut targets);
    assert_eq!(targets, before);
}

#[test]
fn each_partition_has_a_member_whatever_happens() {
    let mut dice = Random::new(7);
    for round in 0..300 {
        let mut members = Members::new();
        let mut targets = BTreeMap::new();
        for _ in 0..8 {
            for _ in 0..dice.below(4) {
                let topics = (0..3).filter(|_| dice.below(3) > 0).collect();
                members.insert(format!("m{}", dice.below(20)), topics);
            }
            if dice.below(3) == 0 {
                members.pop_first();
            }
            let counts: Vec<i32> = (0..3).map(|_| dice.below(9) as i32).collect();
            let assignable = partitions(&counts);
            run(&members, &assignable, &mut targets);
            let found = sharers(&targets);
            for (id, target) in &targets {
                for (topic_id, held) in target {
                    let wants = members[id].iter().any(|number| topic(*number) == *topic_id);
                    assert!(wants, "{round}: {id} does not want {topic_id:?}");
                    assert!(held.is_subset(&assignable[topic_id]), "{round}: {held:?}");
                }
            }
            for number in members.values().flatten() {
                for partition in 0..counts[*number] {
                    let has = found.contains_key(&(topic(*number), partition));
                    assert!(has, "{round}: nobody has {number}-{partition}: {targets:?}");
                }
            }
        }
    }
}

#[test]
fn assignments_are_kafkas() {
    let mut steps = 0;
    for case in VECTORS.split("simple ").skip(1) {
        let mut parts = case.split(" step ");
        let sizes = parts.next().expect("the topics").split_whitespace();
        let topics: Vec<(TopicId, PartitionId)> = sizes
            .filter_map(|word| word.split_once('='))
            .map(|(id, count)| (id.parse().expect("an id"), count.parse().expect("a number")))
            .collect();
        let assignable = topics.iter().map(|(id, count)| (*id, (0..*count).collect())).collect();
        let mut before: BTreeMap<String, Target> = BTreeMap::new();
        for step in parts {
            let (is_homogeneous, lines) = step.split_once('\n').expect("members");
            let empty = Target::new();
            let wanted: BTreeMap<String, (Vec<TopicId>, Target)> =
                lines.lines().map(|line| read(line, &topics)).collect();
            let mut specs: Vec<SpecMember<'_>> = Vec::new();
            for (id, (topics, _)) in &wanted {
                let current = before.get(id).unwrap_or(&empty);
                let topics = java_set_of_topics(topics);
                specs.push(SpecMember { id, instance_id: None, topics, current });
            }
            java_order(&mut specs);
            let found = assign(&specs, is_homogeneous == "true", &assignable);
            for (member, target) in specs.iter().zip(&found) {
                assert_eq!(*target, wanted[member.id].1, "{}: {case}", member.id);
            }
            drop(specs);
            before = wanted.into_iter().map(|(id, (_, target))| (id, target)).collect();
            steps += 1;
        }
    }
    assert_eq!(steps, 16 * 7);
}

fn read(line: &str, topics: &[(TopicId, PartitionId)]) -> (String, (Vec<TopicId>, Target)) {
    let words: Vec<&str> = line.split_whitespace().collect();
    let mut target = Target::new();
    for part in words[3].split('+').filter(|part| *part != "-") {
        let (topic, partitions) = part.split_once(':').expect("a topic");
        let topic: usize = topic.parse().expect("a number");
        let partitions = partitions.split('.').map(|id| id.parse().expect("a number"));
        target.insert(topics[topic].0, partitions.collect());
    }
    let said = words[2].bytes().map(|digit| topics[usize::from(digit - b'0')].0);
    (words[0].into(), (said.collect(), target))
}
