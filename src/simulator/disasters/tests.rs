//! One run of each disaster, the planted mistakes that they must find, and the rules of the verdict.

use super::Kind;
use super::receipts::{Duty, Receipts, Values};
use crate::event_log::EventLog;
use crate::known::KnownRecords;
use crate::remembered_tests::search;
use crate::tests::text;
use crate::{Plan, find_planted, run_disaster};
use vltava_protocol::types::TopicPartition;
use vltava_testing::for_seeds;

const PLAN: Plan = Plan { seed: 0, steps: 0, is_loud: false, planted: None };

#[test]
fn clusters_survive_each_disaster() {
    for_seeds("", 7, |seed| {
        run_disaster(Plan { seed, ..PLAN }).unwrap_or_else(|finding| panic!("{}", text(&finding)));
    });
}

#[test]
fn a_record_that_a_disk_had_is_served_or_reported() {
    let tp = TopicPartition::new("t", 0);
    let none = Values::new();
    let one = Values::from(["7/0".to_owned()]);
    let is_wrong = |before: &Values, duty, at: Option<i64>, aside: &Values, reported: &Values| {
        let event_log = EventLog::new(false);
        let mut receipts = Receipts::new(event_log.clone());
        receipts.add(&tp, "7/0".to_owned(), Some(3), 0);
        receipts.lower_duty(before, &none, duty);
        let served = at.into_iter().zip(one.clone()).collect();
        receipts.compare(&tp, &served, aside, reported);
        event_log.has_findings()
    };
    assert!(!is_wrong(&one, Duty::Serve, Some(3), &none, &none));
    assert!(!is_wrong(&one, Duty::Keep, None, &one, &one));
    assert!(!is_wrong(&one, Duty::Nothing, None, &none, &none));
    assert!(is_wrong(&one, Duty::Serve, Some(4), &none, &none), "it has moved");
    assert!(is_wrong(&one, Duty::Serve, None, &one, &one), "it could have been served");
    assert!(is_wrong(&one, Duty::Keep, None, &one, &none), "nobody is told");
    assert!(is_wrong(&one, Duty::Keep, None, &none, &none), "it is destroyed");
    assert!(is_wrong(&none, Duty::Nothing, None, &none, &none), "it was lost before the disaster");
}

#[test]
fn a_gap_is_wrong_unless_a_power_failure_has_left_it() {
    let is_wrong = |left_at| {
        let tp = TopicPartition::new("t", 0);
        let event_log = EventLog::new(false);
        let mut known = KnownRecords::new(event_log.clone());
        known.allow_gap(tp.clone(), left_at);
        known.check_gaps(&tp, &[0, 1, 5].map(|offset| (offset, String::new())).into());
        event_log.has_findings()
    };
    assert_eq!([1, 2, 3].map(is_wrong), [true, false, true]);
}

/// Plants a mistake, and runs the disasters of one kind among 300 seeds. The first finding of one must have one
/// of `signs`. In others the mistake may only leave a partition without a leader.
fn must_find(planted: &'static str, kind: Kind, signs: &[&str]) {
    let seeds = (0..300).filter(|seed| Kind::from_seed(*seed) == kind);
    search(planted, seeds, |seed| {
        let found = find_planted(Plan { planted: Some(planted), ..PLAN }, seed..=seed)?;
        println!("{planted}: seed {seed}: {}", found.findings[0]);
        signs.iter().any(|sign| found.findings[0].contains(sign)).then_some(found)
    });
}

/// The signs of a leader that lacks records which another replica has.
const SHORT_LEADER: &[&str] =
    &["was committed", "instead of being served", "is lost", "OutOfOrder"];

#[test]
fn planted_election_of_a_short_log_is_found() {
    must_find("disaster-last-leader-leads", Kind::Blackout, SHORT_LEADER);
}

#[test]
fn planted_election_of_a_stale_replica_is_found() {
    must_find("disaster-first-replica-leads", Kind::ForcedElection, SHORT_LEADER);
}

#[test]
fn planted_cut_that_keeps_nothing_is_found() {
    must_find("disaster-cut-keeps-nothing", Kind::ForcedElection, &["is lost"]);
}

#[test]
fn planted_trust_in_one_clock_is_found() {
    must_find("disaster-own-clock-trusted", Kind::WrongClock, &["in sync, begins at"]);
}

#[test]
fn planted_overtaking_batch_is_found() {
    must_find("disaster-batch-overtakes", Kind::Refusals, &["with a later batch, and is lost"]);
}

#[test]
fn planted_trust_in_another_history_is_found() {
    must_find("disaster-any-history-followed", Kind::ErasedControllers, &["has erased its copy"]);
}

#[test]
fn planted_empty_log_beside_a_stray_is_found() {
    must_find("disaster-stray-ignored", Kind::Strays, SHORT_LEADER);
}
