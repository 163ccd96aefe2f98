//! Short simulator runs, and the planted bugs that they must find. `SEED=n` runs one seed, `SEEDS=n` n seeds.

use std::collections::BTreeMap;

use crate::counts::{Counts, Event};
use crate::course::{Course, Features, Step};
use crate::deliveries::{Deliveries, LIMIT};
use crate::event_log::EventLog;
use crate::known::KnownRecords;
use crate::ledger::{Entry, Ledger};
use crate::remembered_tests::search;
use crate::run::follow;
use crate::{Finding, Plan, find_planted, run, run_mirrors};
use vltava_protocol::random::Random;
use vltava_protocol::types::{Offset, TopicPartition};
use vltava_runtime::faults::PLANTED;
use vltava_testing::for_seeds;

pub(super) fn number(variable: &str) -> Option<u64> {
    std::env::var(variable).ok()?.parse().ok()
}

pub(super) fn text(finding: &Finding) -> String {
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
    let tp = TopicPartition::new("apples", 0);
    let is_wrong = |found: &[(Offset, &str)]| {
        let event_log = EventLog::new(false);
        let mut known = KnownRecords::new(event_log.clone());
        known.learn(&tp, 1, "producer-1/1", "acknowledged");
        let found = found.iter().map(|(offset, value)| (*offset, (*value).to_owned()));
        known.compare(&tp, &found.collect::<BTreeMap<Offset, String>>());
        event_log.has_findings()
    };
    assert!(!is_wrong(&[(0, "producer-1/0"), (1, "producer-1/1"), (2, "producer-2/0")]));
    assert!(is_wrong(&[(0, "producer-1/0")]), "an acknowledged record is missing");
    assert!(is_wrong(&[(0, "producer-1/2"), (1, "producer-1/1")]), "a later record comes first");
    assert!(is_wrong(&[(0, "a stray one"), (1, "producer-1/1")]), "nobody has sent it");
}

#[test]
fn only_deleted_records_and_those_of_a_lost_object_may_be_missing() {
    let tp = TopicPartition::new("pears", 0);
    let is_wrong = |offsets: &[Offset]| {
        let event_log = EventLog::new(false);
        let mut known = KnownRecords::new(event_log.clone());
        (0..5).for_each(|at| known.learn(&tp, at, &format!("producer-2/{at}"), "acknowledged"));
        known.delete(&tp, 1);
        known.excuse(&tp, 2..4);
        assert_eq!([0, 1, 2, 3, 4].map(|at| known.next_readable(&tp, at)), [1, 1, 4, 4, 4]);
        let found = offsets.iter().map(|at| (*at, format!("producer-2/{at}"))).collect();
        known.compare(&tp, &found);
        known.check_gaps(&tp, &found);
        event_log.has_findings()
    };
    assert!(!is_wrong(&[1, 4]));
    assert!(is_wrong(&[1]) && is_wrong(&[4]));
    assert!(is_wrong(&[1, 4, 6]), "an offset is skipped");
}

#[test]
fn records_of_an_open_transaction_must_not_be_read() {
    let tp = TopicPartition::new("output", 0);
    let event_log = EventLog::new(false);
    let mut known = KnownRecords::new(event_log.clone());
    known.expect_commit("feeder/0");
    known.learn_committed(&tp, 0, "feeder/0", "consumed");
    assert!(!event_log.has_findings());
    known.learn_committed(&tp, 1, "feeder/1", "consumed");
    assert!(event_log.has_findings());
}

#[test]
fn the_ledger_has_the_last_committed_values_and_no_others() {
    let is_wrong = |offsets: &[Offset]| {
        let event_log = EventLog::new(false);
        let mut ledger = Ledger::new(event_log.clone());
        let entry = |offset: Offset, key| Entry { offset, key, value: offset.to_string() };
        for entries in [vec![entry(0, 1), entry(1, 2)], vec![entry(3, 1)]] {
            let number = ledger.expect_commit(entries);
            ledger.confirm(number);
        }
        // The transaction at 5 is aborted. The answer to the last commit did not arrive.
        ledger.expect_commit(vec![entry(7, 1), entry(8, 3)]);
        let found: Vec<_> = offsets.iter().map(|offset| (*offset, offset.to_string())).collect();
        ledger.check_whole("a reader", 10, &found);
        event_log.has_findings()
    };
    for right in [&[0, 1, 3][..], &[1, 3], &[1, 3, 7, 8], &[1, 7, 8]] {
        assert!(!is_wrong(right), "{right:?}");
    }
    assert!(is_wrong(&[0, 1]), "a key has an old value");
    assert!(is_wrong(&[3]), "a key is gone");
    assert!(is_wrong(&[1, 3, 5]), "an aborted value is there");
    assert!(is_wrong(&[1, 7]), "half of a transaction is there");
}

#[tokio::test(start_paused = true)]
async fn an_accepted_record_may_only_come_again_from_a_replaced_leader() {
    for (node, leader, is_wrong) in [(1, 1, true), (1, 2, true), (2, 2, true), (2, 1, false)] {
        let tp = TopicPartition::new("input", 0);
        let event_log = EventLog::new(false);
        let mut deliveries = Deliveries::new(event_log.clone());
        let first = deliveries.begin(&tp, 1);
        deliveries.deliver(&first, 0, 1);
        deliveries.confirm(&first, 0);
        tokio::time::sleep(std::time::Duration::from_millis(1)).await;
        let second = deliveries.begin(&tp, node);
        deliveries.deliver(&second, 0, 1);
        deliveries.check(|_| Some(leader));
        assert_eq!(event_log.has_findings(), is_wrong, "from {node}, while {leader} leads");
    }
}

#[test]
fn only_unanswered_fetches_in_its_time_excuse_a_record_that_nobody_got() {
    let tp = TopicPartition::new("input", 0);
    let mut deliveries = Deliveries::new(EventLog::new(false));
    let miss_many = |deliveries: &mut Deliveries| {
        let fetch = deliveries.begin(&tp, 1);
        (0..LIMIT).for_each(|_| deliveries.miss(&fetch));
    };
    miss_many(&mut deliveries);
    let fetch = deliveries.begin(&tp, 1);
    [(1, 1), (2, 1), (3, LIMIT)].iter().for_each(|(at, n)| deliveries.deliver(&fetch, *at, *n));
    deliveries.finish(&tp, 1);
    deliveries.note_start(&tp, 5);
    miss_many(&mut deliveries);
    let settled: Vec<_> = (0..6).filter(|offset| deliveries.is_settled(&tp, *offset)).collect();
    assert_eq!(settled, [0, 1, 3, 5]);
}

#[test]
fn share_groups_moves_and_compaction_survive_their_faults() {
    let features =
        Features { share_group: true, directories: true, compaction: true, ..Features::default() };
    let aims = [
        (Step::Wait, Event::Acceptance),
        (Step::KillDisk, Event::DiskDeath),
        (Step::StartWithoutDisk, Event::StartWithoutDisk),
        (Step::MoveWithoutController, Event::MoveWithoutController),
        (Step::DieInMove, Event::DeathInMove),
        (Step::FailShareLeader, Event::ShareLeaderFailure),
        (Step::LosePowerInCompaction, Event::PowerFailureInCompaction),
        (Step::LosePowerAfterCleanStart, Event::PowerFailureAfterCleanStart),
    ];
    // A targeted fault may miss its trigger condition, so each is repeated until it hits.
    let mut turns = 0..60;
    let steps = Box::new(move |counts: &Counts| {
        turns.next()?;
        aims.iter().find(|(_, event)| counts.get(*event) == 0).map(|(step, _)| *step)
    });
    let plan = Plan { seed: number("SEED").unwrap_or(0), steps: 0, is_loud: false, planted: None };
    let counts = follow(plan, Course { features, steps })
        .unwrap_or_else(|finding| panic!("{}", text(&finding)));
    let besides =
        [Event::Redelivery, Event::Move, Event::Abort, Event::CompactedRecord, Event::Audit];
    for event in aims.map(|(_, event)| event).into_iter().chain(besides) {
        assert!(counts.get(event) > 0, "no {event:?}:\n{counts}");
    }
}

#[test]
fn tiered_topics_survive_their_faults() {
    let features = Features { tiering: true, ..Features::default() };
    let round = [
        Step::Wait,
        Step::InjectStoreFault,
        Step::Kill,
        Step::Wait,
        Step::Revive,
        Step::Repair,
        Step::Wait,
    ];
    let mut steps = round.into_iter().cycle().take(20 * round.len()).enumerate();
    let steps = Box::new(move |counts: &Counts| {
        let (taken, step) = steps.next()?;
        (taken < 2 * round.len() || counts.get(Event::LocalDeletion) < 10).then_some(step)
    });
    let plan = Plan { seed: number("SEED").unwrap_or(0), steps: 0, is_loud: false, planted: None };
    let counts = follow(plan, Course { features, steps })
        .unwrap_or_else(|finding| panic!("{}", text(&finding)));
    assert!(counts.get(Event::Copy) > 0 && counts.get(Event::LocalDeletion) >= 10, "{counts}");
    assert!(counts.get(Event::Reference) > 0, "{counts}");
}

#[test]
fn tables_survive_their_faults() {
    let features = Features { tables: true, ..Features::default() };
    let round =
        [Step::InjectStoreFault, Step::Wait, Step::Kill, Step::Wait, Step::Revive, Step::Repair];
    let mut steps = round.into_iter().cycle().take(2 * round.len());
    let plan = Plan { seed: number("SEED").unwrap_or(0), steps: 0, is_loud: false, planted: None };
    let counts = follow(plan, Course { features, steps: Box::new(move |_| steps.next()) })
        .unwrap_or_else(|finding| panic!("{}", text(&finding)));
    assert!(counts.get(Event::TableRow) > 0, "{counts}");
}

#[test]
fn clusters_survive_their_faults() {
    for_seeds("", 2, |seed| {
        let plan = Plan { seed, steps: 40, is_loud: false, planted: None };
        let counts = run(plan).unwrap_or_else(|finding| panic!("{}", text(&finding)));
        assert_eq!(counts.get(Event::SettledGroup), 2);
    });
}

#[test]
fn a_single_node_loses_nothing_acknowledged() {
    if std::env::var_os("RUST_LOG").is_some() {
        let filter = tracing_subscriber::EnvFilter::from_default_env();
        tracing_subscriber::fmt().with_env_filter(filter).with_writer(std::io::stderr).init();
    }
    let mut counts = Counts::default();
    for_seeds("", 6, |seed| {
        let features =
            Features { single_node: true, large_batches: seed % 2 == 0, ..Features::default() };
        let plan = Plan { seed, steps: 0, is_loud: false, planted: None };
        let more = follow(plan, Course::with(features, Random::new(!seed), 50));
        counts.add(&more.unwrap_or_else(|finding| panic!("{}", text(&finding))));
    });
    for event in [Event::CrashInWrite, Event::PowerFailure, Event::Rebalance] {
        assert!(counts.get(event) > 0 || number("SEED").is_some(), "no {event:?}");
    }
}

#[test]
fn mirrors_survive_their_faults() {
    let first = number("SEED").unwrap_or(0);
    for seed in (first..).take(number("SEEDS").unwrap_or(2) as usize) {
        let counts = run_mirrors(Plan { seed, steps: 24, is_loud: false, planted: None })
            .unwrap_or_else(|finding| panic!("{}", text(&finding)));
        for event in [Event::Failback, Event::MirroredWrite, Event::RefusedWrite] {
            assert!(counts.get(event) > 0, "no {event:?} with seed {seed}:\n{counts}");
        }
    }
}

/// Plants a mistake, and repeats `round` in some clusters. One of them must have a finding with `sign`.
pub(super) fn must_find(
    planted: &'static str,
    features: Features,
    round: &'static [Step],
    sign: &str,
) {
    let first = search(planted, 0..10, |seed| {
        let mut steps = round.iter().copied().cycle().take(24);
        let course = Course { features, steps: Box::new(move |_| steps.next()) };
        follow(Plan { seed, steps: 0, is_loud: false, planted: Some(planted) }, course).err()
    });
    assert!(first.findings.iter().any(|one| one.contains(sign)), "{}", text(&first));
}

#[test]
fn planted_read_beyond_the_high_watermark_is_found() {
    must_find("uncommitted-from-memory", Features::default(), &[Step::Wait], "readers must stop");
}

#[test]
fn planted_abort_in_a_partition_added_after_undo_is_found() {
    let features = Features { undo: true, ..Features::default() };
    must_find("undo-ends-later-transactions", features, &[Step::Wait], "committed transaction");
}

#[test]
fn planted_journal_without_syncs_is_found() {
    let features = Features { single_node: true, ..Features::default() };
    let round = &[Step::Wait, Step::Wait, Step::LosePower, Step::Revive];
    must_find("journal-not-synced", features, round, "was committed");
}

#[test]
fn planted_sole_copy_without_syncs_is_found() {
    let features = Features { single_node: true, ..Features::default() };
    let round = &[Step::Wait, Step::Wait, Step::LosePower, Step::Revive];
    must_find("sole-copy-not-synced", features, round, "was committed");
}

#[test]
fn planted_snapshot_with_one_batch_is_found() {
    let features = Features { single_node: true, ..Features::default() };
    let round = &[Step::Wait, Step::RestartWithBatchesUnderWay];
    must_find("snapshot-has-one-batch", features, round, "repeater");
}

#[test]
fn planted_deletions_that_miss_full_followers_are_found() {
    let round = &[Step::DeleteOnFullDisks];
    must_find("full-follower-keeps-records", Features::default(), round, "full disks keep");
    must_find("deletion-skips-eligible", Features::default(), round, "could be elected");
}

#[test]
fn planted_tombstones_that_go_by_time_are_found() {
    let features = Features { compaction: true, tombstones: true, ..Features::default() };
    let round = &[Step::Wait, Step::Wait, Step::Wait, Step::Wait, Step::StayAway, Step::Wait];
    must_find("tombstones-go-by-time", features, round, "ledger");
}

#[test]
#[ignore = "takes minutes: each mistake needs up to a thousand runs"]
fn planted_mistakes_are_found() {
    for planted in PLANTED {
        let plan = Plan { seed: 0, steps: 60, is_loud: false, planted: Some(planted) };
        let found = find_planted(plan, 0..1_000);
        let found = found.unwrap_or_else(|| panic!("{planted} is not found"));
        println!("{planted}: seed {}: {}", found.seed, found.findings[0]);
    }
}
