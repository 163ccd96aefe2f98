//! Explains why a consumer group is behind, from the offsets that `watch` has sampled. Pure.
//!
//! A [`Reading`] has the samples of one partition. Its `read` and `written` are how far the committed
//! offset and the end offset have moved during the watch. A partition is *overdue* if a record has
//! waited for its commit for longer than `patience_ms`.

use std::collections::BTreeMap;

use super::answer::{Answer, Cause};
use super::progress::{Pace, Reading};
use vltava_protocol::advice::Command;
use vltava_protocol::text::counted;
use vltava_protocol::text::span;
use vltava_protocol::types::{Millis, Offset, TopicPartition};

/// How long a watch must last to confirm an old lag. It is longer than the commit interval of Kafka
/// Streams.
const CONFIRMATION_MS: Millis = 35_000;

/// A group, and what a watch has seen of its partitions.
#[derive(Clone, Debug, Default)]
pub(super) struct Facts {
    pub(super) group: String,
    pub(super) members: usize,
    pub(super) is_rebalancing: bool,
    /// A partition whose leader has never answered has no samples.
    pub(super) partitions: BTreeMap<TopicPartition, Reading>,
    /// What is wrong with the transactions at which the group waits, as far as that is known.
    pub(super) transactions: BTreeMap<TopicPartition, Vec<Cause>>,
    /// How long a record may wait for its commit.
    pub(super) patience_ms: Millis,
}

impl Facts {
    /// Whether the watch has seen a commit.
    pub(super) fn has_commits(&self) -> bool {
        self.partitions.values().any(|reading| reading.commits().next().is_some())
    }

    /// Names the consumer that reads a partition, if there is one. Consumers that assign their
    /// partitions themselves are not members, and show only by their commits.
    fn reader<'a>(&self, reading: &'a Reading) -> Option<&'a str> {
        if let Some(owner) = &reading.owner {
            return Some(owner);
        }
        let has_consumer = self.is_rebalancing || reading.commits().next().is_some();
        if has_consumer { Some("a consumer") } else { None }
    }
}

/// Whether a longer watch would tell nothing more.
pub(super) fn is_decided(facts: &Facts) -> bool {
    facts.partitions.values().all(|reading| {
        let is_overdue = reading.is_overdue(facts.patience_ms);
        let is_confirmed = is_overdue && reading.last().at_ms >= CONFIRMATION_MS;
        match facts.reader(reading) {
            Some(_) => reading.keeps_up() || reading.pace().is_some() || is_confirmed,
            None => is_overdue || reading.written() == 0,
        }
    })
}

/// Explains the lag of a group, the partitions with the largest lag first.
///
/// Each `Cause` has evidence (`seen`) and advice (`next`). `Answer::because` merges causes with the
/// same text, so a cause that many partitions share is listed once, with the evidence of each.
pub(super) fn explain(facts: &Facts) -> Answer {
    let mut answer = Answer::new(state(facts));

    // Records that were deleted before the group got to them.
    for (partition, reading) in facts.partitions.iter().filter(|(_, reading)| reading.deleted() > 0)
    {
        let start = reading.start;
        let deleted = reading.deleted();
        answer = answer.because(
            Cause::new("records were deleted before the group read them")
                .seen(format!("{partition}: {deleted} are gone, from offset {} to {}", start - deleted, start - 1))
                .next("its consumers go on as their auto.offset.reset says: with latest they skip the other records too")
                .next("raise retention.ms or retention.bytes to keep records longer"),
        );
    }

    // The cause of each lag that is not normal, with the offsets as evidence.
    let mut behind: Vec<_> =
        facts.partitions.iter().filter(|(_, reading)| reading.lag() > 0).collect();
    behind.sort_by_key(|(partition, reading)| (-reading.lag(), *partition));
    for (partition, reading) in &behind {
        let Some(cause) = find_cause(facts, partition, reading) else { continue };

        let last = reading.last();
        let commit = match last.committed {
            Some(offset) => {
                format!("committed {offset} ({:+} in {})", reading.read(), span(last.at_ms))
            }
            None => "nothing committed".to_owned(),
        };
        let seen = format!("{partition}: {commit}, end {} ({:+})", last.end, reading.written());
        answer = answer.because(cause.seen(seen));

        for transaction_cause in facts.transactions.get(partition).into_iter().flatten() {
            answer = answer.because(transaction_cause.clone());
        }
        if last.committed.is_none() {
            answer = answer
                .because(without_commit().seen(format!("{partition}: {} to read", reading.lag())));
        }
    }

    // Partitions whose leader has not answered. The advice names only the first of them.
    let unanswered =
        Vec::from_iter(facts.partitions.iter().filter(|(_, reading)| reading.samples.is_empty()));
    for (partition, _) in &unanswered {
        let cause = Cause::new("the lag in these partitions is unknown");
        let (first_unanswered, _) = unanswered[0];
        let next = Command::new("vltava why leader").operand(first_unanswered);
        answer = answer
            .because(cause.seen(format!("{partition}: no leader has told its offsets")).next(next));
    }

    // There is a lag but no cause, so say why the lag is harmless.
    if answer.causes.is_empty() && !behind.is_empty() {
        let reassurance = if behind.iter().any(|(_, reading)| reading.is_at_transaction()) {
            "; it waits for a transaction that has only just begun".to_owned()
        } else if behind.iter().all(|(_, reading)| reading.keeps_up()) {
            "; it keeps up, and these have come since its last commit".to_owned()
        } else {
            format!("; none is known to have waited for more than {}", span(facts.patience_ms))
        };
        answer.state += &reassurance;
    }
    answer
}

fn without_commit() -> Cause {
    Cause::new("the group has no commit in these partitions, so all their records count")
        .next("a consumer that starts there begins as its auto.offset.reset says: with latest it skips them")
}

/// Returns the first line of the answer, which sums up the lag of all partitions.
fn state(facts: &Facts) -> String {
    let group = &facts.group;
    let readings = facts.partitions.values();
    let unanswered = readings.clone().filter(|reading| reading.samples.is_empty()).count();
    let partitions = counted(facts.partitions.len() - unanswered, "partition");
    let lag: Offset = readings.clone().map(Reading::lag).sum();
    let deleted: Offset = readings.clone().map(Reading::deleted).sum();
    let behind = readings.filter(|reading| reading.lag() > 0).count();

    let mut state = match lag {
        0 if facts.partitions.is_empty() => {
            format!("group {group} has committed no offsets and reads no partition")
        }
        0 if deleted == 0 && unanswered == 0 => {
            format!("group {group} has read everything in {partitions}")
        }
        0 => format!("group {group} has nothing to read in {partitions}"),
        _ => format!("group {group} has {lag} records to read, in {behind} of {partitions}"),
    };

    if deleted > 0 {
        state += &format!("; {deleted} unread records were deleted");
    }
    if unanswered > 0 {
        state += &format!("; its lag is unknown in {unanswered} more");
    }
    state
}

/// Finds why the group is behind in `partition`. Returns `None` if the lag is normal.
///
/// The cases, in the order in which they are checked:
///
/// 1. No consumer reads the partition.
/// 2. The group has read up to an open transaction. That is normal unless it lasts too long.
/// 3. The group's latest commit had all but the newest records, which is normal.
/// 4. The commits are too close together to measure a pace, so only the age of the lag counts.
/// 5. The group reads faster than producers write. That is reported only if the lag is overdue.
/// 6. The group reads no faster than producers write.
fn find_cause(facts: &Facts, partition: &TopicPartition, reading: &Reading) -> Option<Cause> {
    let Some(reader) = facts.reader(reading) else { return Some(unread(facts)) };
    let is_overdue = reading.is_overdue(facts.patience_ms);
    if reading.is_at_transaction() {
        // Use the findings on the transaction if it was examined, and else go by the age of the lag.
        let is_abnormal = match facts.transactions.get(partition) {
            Some(causes) => !causes.is_empty(),
            None => is_overdue,
        };
        if !is_abnormal {
            return None;
        }
        let cause = Cause::new("a transaction hides the newest records from read_committed");
        return Some(cause.next(Command::new("vltava why lso").operand(partition)));
    }

    if reading.keeps_up() {
        return None;
    }
    // The pace is the number of records read and written in the same `over_ms`, if it is known.
    let Some(Pace { read, written, over_ms }) = reading.pace() else {
        return if is_overdue { Some(overdue(facts, reader, reading)) } else { None };
    };

    if read > written {
        if !is_overdue {
            return None;
        }
        let time_left = span(reading.lag().saturating_mul(over_ms) / (read - written));
        return Some(
            Cause::new(format!("{reader} catches up"))
                .seen(format!("{partition}: about {time_left} to go"))
                .next("wait"),
        );
    }

    // A sample sees a commit up to a second late, so the measured pace is imprecise. The group
    // counts as too slow only if it has read over a quarter less than was written, or is overdue.
    if !is_overdue && read >= written - written / 4 {
        return None;
    }
    let partition_count =
        facts.partitions.keys().filter(|other| other.topic == partition.topic).count();
    let advice = if partition_count > facts.members {
        "start more members: there are more partitions than members"
    } else {
        "make the work on each record faster; more partitions would allow more members, but change \
         the partition of each key"
    };
    Some(Cause::new(format!("{reader} reads no faster than producers write")).next(advice))
}

/// The cause for partitions that no consumer reads.
fn unread(facts: &Facts) -> Cause {
    match facts.members {
        0 => Cause::new("the group has no members")
            .next("start its consumers")
            .next("if they run and assign their partitions themselves, look whether they still commit")
            .next(Command::new("vltava why group").operand(&facts.group)),
        _ => Cause::new("no member reads these partitions")
            .next("subscribe a member to the topic, if the group is still to read it"),
    }
}

/// The cause for an old lag when the rate of reading is unknown. It never advises skipping records,
/// because only the application can tell whether a record may be skipped.
fn overdue(facts: &Facts, reader: &str, reading: &Reading) -> Cause {
    let ask = |question| Command::new(question).operand(&facts.group);
    let over_ms = reading.last().at_ms;
    if facts.is_rebalancing && reading.read() == 0 {
        return Cause::new("the group rebalances").next(ask("vltava why group"));
    }
    if reading.last().committed.is_none() && reading.written() == 0 {
        return without_commit();
    }

    let what = match reading.read() {
        0 if over_ms >= CONFIRMATION_MS => {
            format!("{reader} has committed nothing for {}", span(over_ms))
        }
        _ => format!("{reader} is more than {} behind with its commits", span(facts.patience_ms)),
    };
    let watch = ask("vltava why lag").option("--seconds", facts.patience_ms / 200);
    Cause::new(what)
        .next("look at that client's log: a record may fail again and again, or its work may take long")
        .next(format!("if it commits rarely, watch for longer: {watch}"))
}

/// Names a member for a line of evidence.
pub fn owner(client: &str, host: &str) -> String {
    format!("{client} at {}", host.trim_start_matches('/'))
}

#[cfg(test)]
mod tests {
    use super::super::progress::Sample;
    use super::*;

    /// A watch of 40 s, in which a partition grows by `rate` a second to 900. Its first 200 records are old.
    fn watched(rate: Offset, committed: impl Fn(i64) -> Option<Offset>) -> Reading {
        let sample = |second| {
            let end = 900 - (40 - second) * rate;
            Sample { at_ms: second * 1_000, committed: committed(second), stable: end, end }
        };
        let owner = Some(owner("app", "/10.0.0.7"));
        Reading {
            owner,
            samples: (0..=40).map(sample).collect(),
            old_until: 200,
            ..Reading::default()
        }
    }

    fn told(change: impl FnOnce(&mut Facts, &mut Reading)) -> String {
        answer(change).causes.into_iter().next().map(|cause| cause.what).unwrap_or_default()
    }

    fn answer(change: impl FnOnce(&mut Facts, &mut Reading)) -> Answer {
        let mut reading = watched(0, |second| Some(110 + second));
        let mut facts =
            Facts { group: "g".into(), members: 1, patience_ms: 65_000, ..Facts::default() };
        change(&mut facts, &mut reading);
        if facts.members == 0 {
            reading = Reading { owner: None, samples: vec![reading.last()], ..reading };
        }
        facts.partitions.insert(TopicPartition::new("t", 0), reading);
        explain(&facts)
    }

    #[test]
    fn each_cause_has_its_own_explanation() {
        assert_eq!(told(|_, _| ()), "app at 10.0.0.7 catches up");
        for from in [110, 300] {
            let slow = told(|_, one| *one = watched(9, |second| Some(from + second)));
            assert_eq!(slow, "app at 10.0.0.7 reads no faster than producers write");
        }
        let stuck = || watched(1, |_| Some(150));
        assert_eq!(told(|_, one| *one = stuck()), "app at 10.0.0.7 has committed nothing for 40 s");
        assert_eq!(told(|facts, _| facts.members = 0), "the group has no members");
        assert_eq!(
            told(|_, one| *one = Reading { owner: None, ..stuck() }),
            "no member reads these partitions"
        );
        assert!(told(|_, one| one.start = 200).starts_with("records were deleted"));
        assert!(told(|_, one| one.samples[40].stable = 150).starts_with("a transaction hides"));
        assert!(told(|_, one| *one = watched(1, |_| None)).contains("has committed nothing"));
    }

    #[test]
    fn consumers_that_keep_up_are_not_blamed() {
        let every =
            |seconds| watched(10, move |second| Some(468 + (second + 3) / seconds * seconds * 10));
        let healthy = [
            every(5),
            every(30),
            every(60),
            Reading { old_until: 900, ..every(60) },
            Reading { owner: None, ..every(30) },
            watched(0, |_| Some(900)),
            Reading { old_until: 900, void: 899..900, ..watched(0, |_| Some(899)) },
        ];
        for (number, reading) in healthy.into_iter().enumerate() {
            assert_eq!(told(|_, one| *one = reading), "", "{number}");
        }
    }

    #[test]
    fn deleted_records_are_not_promised_to_a_group_without_members() {
        let some = answer(|facts, one| (facts.members, one.start) = (0, 800));
        let state =
            "group g has 100 records to read, in 1 of 1 partition; 650 unread records were deleted";
        assert_eq!(some.state, state);
        assert_eq!(some.causes[0].evidence, ["t-0: 650 are gone, from offset 150 to 799"]);
        assert_eq!(some.causes[1].what, "the group has no members");
        let all = answer(|facts, one| (facts.members, one.start) = (0, 900));
        assert!(all.state.contains("nothing to read") && all.causes.len() == 1, "{all:?}");
    }

    #[test]
    fn a_partition_without_a_commit_or_a_leader_is_named() {
        let text = answer(|_, one| *one = Reading { start: 20, ..watched(0, |_| None) }).text();
        assert!(text.contains("t-0: 880 to read") && !text.contains("--reset-offsets"), "{text}");
        let silent = answer(|facts, one| {
            *one = watched(0, |_| Some(900));
            facts.partitions.insert(TopicPartition::new("t", 1), Reading::default());
        });
        assert!(silent.state.ends_with("unknown in 1 more") && silent.text().contains("t-1: no"));
    }

    #[test]
    fn the_largest_lag_comes_first() {
        let reading = |committed| Reading {
            samples: vec![Sample { at_ms: 0, committed: Some(committed), stable: 100, end: 100 }],
            ..Reading::default()
        };
        let place = |number| TopicPartition::new("t", number);
        let facts = Facts {
            group: "g".into(),
            partitions: [
                (place(0), reading(90)),
                (place(1), reading(10)),
                (place(2), reading(100)),
            ]
            .into(),
            ..Facts::default()
        };
        let answer = explain(&facts);
        assert_eq!(answer.state, "group g has 100 records to read, in 2 of 3 partitions");
        assert_eq!(
            answer.causes[0].evidence,
            [
                "t-1: committed 10 (+0 in 0 ms), end 100 (+0)",
                "t-0: committed 90 (+0 in 0 ms), end 100 (+0)"
            ]
        );
    }
}
