//! A short run of the simulator, and what it must find. `SEED=n` runs that seed, `SEEDS=n` so many.

use std::collections::BTreeMap;

use super::diary::Diary;
use super::known::Known;
use super::{Finding, Plan, run};
use crate::faults::PLANTED;
use crate::types::{Offset, TopicPartition};

fn number(variable: &str) -> Option<u64> {
    std::env::var(variable).ok()?.parse().ok()
}

fn text(finding: &Finding) -> String {
    let last = finding.steps.len().saturating_sub(40);
    format!(
        "SEED={}\n{}\n\nthe last steps:\n{}",
        finding.seed,
        finding.findings.join("\n"),
        finding.steps[last..].join("\n")
    )
}

#[test]
fn known_records_must_be_there_in_order() {
    let place = TopicPartition::new("apples", 0);
    let is_wrong = |found: &[(Offset, &str)]| {
        let diary = Diary::new(false);
        let mut known = Known::new(diary.clone());
        known.learn(&place, 1, "producer-1/1", "acknowledged");
        let found = found.iter().map(|(offset, value)| (*offset, (*value).to_owned()));
        known.compare(&place, &found.collect::<BTreeMap<Offset, String>>());
        diary.has_findings()
    };
    assert!(!is_wrong(&[(0, "producer-1/0"), (1, "producer-1/1"), (2, "producer-2/0")]));
    assert!(is_wrong(&[(0, "producer-1/0")]), "an acknowledged record is missing");
    assert!(is_wrong(&[(0, "producer-1/2"), (1, "producer-1/1")]), "a later record comes first");
    assert!(is_wrong(&[(0, "a stray one"), (1, "producer-1/1")]), "nobody has sent it");
}

#[test]
fn records_of_an_open_transaction_must_not_be_read() {
    let (place, diary) = (TopicPartition::new("output", 0), Diary::new(false));
    let mut known = Known::new(diary.clone());
    known.decide("feeder/0");
    known.check_decided(&place, "feeder/0");
    assert!(!diary.has_findings());
    known.check_decided(&place, "feeder/1");
    assert!(diary.has_findings());
}

#[test]
fn clusters_survive_their_faults() {
    let seeds = match number("SEED") {
        Some(seed) => seed..seed + 1,
        None => 0..number("SEEDS").unwrap_or(4),
    };
    for seed in seeds {
        let plan = Plan { seed, steps: 40, is_loud: false, planted: None };
        if let Err(finding) = run(plan) {
            panic!("{}", text(&finding));
        }
    }
}

#[test]
#[ignore = "takes minutes: each mistake needs up to a thousand runs"]
fn planted_mistakes_are_found() {
    for planted in PLANTED {
        let plan = |seed| Plan { seed, steps: 60, is_loud: false, planted: Some(planted) };
        let found = (0..1_000).find_map(|seed| run(plan(seed)).err());
        let found = found.unwrap_or_else(|| panic!("{planted} is not found"));
        println!("{planted}: seed {}: {}", found.seed, found.findings[0]);
    }
}
