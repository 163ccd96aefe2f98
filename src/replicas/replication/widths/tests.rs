//! Tests of the choice of a width, and of its changes, with fetchers that are only modelled.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::{Limits, Spread, Traffic, Widths};
use crate::replication::targets::{FetcherId, Plan, Target};
use crate::replication::tests::image;
use vltava_protocol::random::Random;
use vltava_protocol::types::{Millis, PartitionId};

const LEADER: i32 = 2;
const PARTITIONS: usize = 16;
const SERVER: Limits = Limits { threads: 12, session_slots: 1_000, connections_per_ip: usize::MAX };
const IDLE: Traffic = Traffic { bytes: 0, appends: 0, is_refused: false };
const FLOOD: Traffic = Traffic { bytes: 1 << 30, ..IDLE };

/// A follower of one leader.
struct Follower {
    plan: Plan,
    widths: Widths,
    set: Option<usize>,
    targets: BTreeMap<FetcherId, Target>,
    /// The partitions that each fetcher has had since its last check, and so may have asked for.
    asked: BTreeMap<FetcherId, BTreeSet<PartitionId>>,
    now: Millis,
}

fn partitions(target: &Target) -> BTreeSet<PartitionId> {
    target.partitions.keys().map(|id| id.partition).collect()
}

impl Follower {
    fn new() -> Self {
        let mut plan = Plan::new(1);
        let image = image(&[(LEADER, 0); PARTITIONS], &[3]);
        plan.update(&Arc::new(image), "INTERNAL", Spread::Chosen(1));
        let mut follower = Self {
            plan,
            widths: Widths::default(),
            set: None,
            targets: BTreeMap::new(),
            asked: BTreeMap::new(),
            now: 0,
        };
        follower.follow();
        follower
    }

    /// Does what the manager does after any event, and checks that no partition has two fetchers.
    fn follow(&mut self) {
        let exists = |id| self.asked.contains_key(&id);
        let late = self.widths.advance(&mut self.plan, self.set, exists, self.now);
        if !late.is_empty() {
            for id in late {
                self.asked.remove(&id);
                self.widths.stopped(id);
            }
            return self.follow();
        }

        self.targets = self.widths.targets(&self.plan).into_owned();
        for (id, target) in &self.targets {
            self.asked.entry(*id).or_default().extend(partitions(target));
        }
        let all: Vec<_> = self.asked.values().flatten().collect();
        assert_eq!(BTreeSet::from_iter(&all).len(), all.len(), "{:?}", self.asked);
        self.asked.retain(|id, _| self.targets.contains_key(id));
    }

    fn measure(&mut self, traffic: Traffic) {
        self.now += 1_000;
        self.widths.measure(LEADER, traffic, 1_000, SERVER, self.now);
        self.follow();
    }

    fn check(&mut self, number: usize) {
        let id = (LEADER, number);
        if let Some(target) = self.targets.get(&id)
            && let Some(check) = target.check
        {
            self.asked.insert(id, partitions(target));
            self.widths.checked(id, check);
            self.follow();
        }
    }

    /// Lets all checks succeed. Returns the number of fetchers, which have all partitions then.
    fn settle(&mut self) -> usize {
        while self.targets.values().any(|target| target.check.is_some()) {
            (0..8).for_each(|number| self.check(number));
        }
        assert_eq!(self.fetched(), PARTITIONS);
        self.targets.len()
    }

    fn fetched(&self) -> usize {
        self.targets.values().map(|target| target.partitions.len()).sum()
    }

    fn run(&mut self, seconds: usize, traffic: Traffic) -> usize {
        for _ in 0..seconds {
            self.measure(traffic);
            self.settle();
        }
        self.targets.len()
    }
}

#[test]
fn the_width_grows_at_once_and_shrinks_soon_after_a_burst() {
    let mut follower = Follower::new();
    assert_eq!(follower.run(100, Traffic { bytes: 1 << 20, appends: 100, ..IDLE }), 1);
    assert_eq!(follower.run(1, FLOOD), 4);
    assert_eq!([9, 1, 600].map(|seconds| follower.run(seconds, IDLE)), [4, 1, 1]);
    assert_eq!(follower.run(1, Traffic { appends: 50_000, ..IDLE }), 4);
}

#[test]
fn the_width_shrinks_only_to_the_most_that_was_needed_lately() {
    let for_two = Traffic { bytes: 24 << 20, ..IDLE };
    let mut follower = Follower::new();

    // Bursts with short pauses keep their fetchers.
    for _ in 0..5 {
        assert_eq!(follower.run(1, FLOOD), 4);
        assert_eq!(follower.run(9, IDLE), 4);
    }

    assert_eq!(follower.run(1, FLOOD), 4);
    assert_eq!(follower.run(1, for_two), 4);
    assert_eq!([9, 9, 1].map(|seconds| follower.run(seconds, IDLE)), [2, 2, 1]);
}

#[test]
fn the_operators_number_holds_whatever_the_traffic() {
    let mut follower = Follower::new();
    follower.set = Some(1);
    assert_eq!(follower.run(5, FLOOD), 1);
    follower.set = Some(3);
    assert_eq!(follower.run(500, IDLE), 3);
}

#[test]
fn the_width_leaves_room_for_others() {
    let by_threads = |threads| Limits { threads, ..SERVER }.width_max(2);
    assert_eq!([1, 3, 6, 12, 48].map(by_threads), [1, 1, 2, 4, 8]);
    assert_eq!([20, 40, 200].map(|followers| SERVER.width_max(followers)), [4, 2, 1]);
    assert_eq!(Limits { connections_per_ip: 10, ..SERVER }.width_max(2), 1);
}

#[test]
fn a_leader_that_takes_no_more_connections_is_followed_without_a_pause() {
    let mut follower = Follower::new();
    for _ in 0..6 {
        follower.measure(FLOOD);
        follower.check(1);
        assert_eq!(follower.fetched(), PARTITIONS);
    }
    assert_eq!(follower.targets.len(), 1);
    assert_eq!([599, 1].map(|seconds| follower.run(seconds, FLOOD)), [1, 4]);
}

#[test]
fn a_leader_without_free_sessions_gets_fewer_fetchers() {
    let mut follower = Follower::new();
    assert_eq!(follower.run(1, FLOOD), 4);
    assert_eq!(follower.run(1, Traffic { is_refused: true, ..FLOOD }), 2);
    assert_eq!(follower.run(500, FLOOD), 2);
}

#[test]
fn a_fetcher_that_does_not_give_its_partitions_up_is_stopped() {
    let mut follower = Follower::new();
    follower.set = Some(2);
    follower.measure(IDLE);
    assert_eq!(follower.fetched(), PARTITIONS / 2);
    (0..5).for_each(|_| follower.measure(IDLE));
    assert_eq!(follower.fetched(), PARTITIONS);
}

#[test]
fn no_order_of_events_gives_a_partition_two_fetchers_or_none_for_good() {
    for seed in 0..100 {
        let mut dice = Random::new(seed);
        let mut follower = Follower::new();
        for _ in 0..200 {
            match dice.below(12) {
                0 => follower.measure(FLOOD),
                1 => follower.measure(Traffic { is_refused: dice.below(9) == 0, ..IDLE }),
                2 => follower.widths.shuffle(),
                3 => follower.set = [None, None, Some(1), Some(3)][dice.below(4)],
                _ => follower.check(dice.below(4)),
            }
        }
        follower.settle();
    }
}

#[test]
fn a_chosen_width_spreads_the_partitions_of_one_leader_among_any_number_of_brokers() {
    for brokers in 2..=6 {
        let mut counts = [0; 4];
        for partition in (0..48).map(|index| index * brokers) {
            let number = Spread::Chosen(4).fetcher_number("orders", partition);
            assert_eq!(number % 2, Spread::Chosen(2).fetcher_number("orders", partition));
            counts[number] += 1;
        }
        assert!(counts.iter().all(|count| (8..=16).contains(count)), "{brokers}: {counts:?}");
    }
}
