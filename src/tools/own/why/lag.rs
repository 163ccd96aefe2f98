//! Why is a group behind? Pure.

use std::collections::BTreeMap;

use super::answer::{Answer, Cause};
use crate::own::command::{counted, list};
use crate::own::units::span;
use vltava_protocol::types::{Millis, Offset, TopicPartition};

/// A group, and the offsets of its partitions at two readings.
#[derive(Clone, Debug, Default)]
pub(crate) struct Facts {
    pub(crate) group: String,
    pub(crate) members: usize,
    pub(crate) partitions: BTreeMap<TopicPartition, Reading>,
    /// The partitions whose offsets could not be read.
    pub(crate) silent: Vec<TopicPartition>,
    /// The time between the two measurements of the group's offsets.
    pub(crate) over_ms: Millis,
}

/// The offsets of one partition.
#[derive(Clone, Debug, Default)]
pub(crate) struct Reading {
    /// The member that reads the partition, as `client at host`.
    pub(crate) owner: Option<String>,
    /// The committed offset at the first and at the second measurement.
    pub(crate) committed: [Option<Offset>; 2],
    /// The first offset of the partition.
    pub(crate) start: Offset,
    /// The last stable offset.
    pub(crate) stable: Offset,
    /// The end offset at the first and at the second measurement.
    pub(crate) end: [Offset; 2],
}

impl Reading {
    /// The number of records that the group can still read. Without a committed offset, all records count.
    fn lag(&self) -> Offset {
        (self.end[1] - self.committed[1].unwrap_or(0).max(self.start)).max(0)
    }

    /// The number of records that were deleted before the group read them.
    fn deleted(&self) -> Offset {
        self.committed[1].map_or(0, |committed| (self.start - committed).max(0))
    }

    fn read(&self) -> Offset {
        let [before, now] = self.committed.map(|offset| offset.unwrap_or(0).max(self.start));
        now - before
    }
}

/// Explains the lag of a group, the partitions with the largest lag first.
pub(crate) fn explain(facts: &Facts) -> Answer {
    let mut answer = Answer::new(state(facts));
    for (place, reading) in facts.partitions.iter().filter(|(_, reading)| reading.deleted() > 0) {
        let (start, deleted) = (reading.start, reading.deleted());
        answer = answer.because(
            Cause::new("records were deleted before the group read them")
                .seen(format!("{place}: {deleted} are gone, from offset {} to {}", start - deleted, start - 1))
                .next("its consumers go on as their auto.offset.reset says: with latest they skip the other records too")
                .next("raise retention.ms or retention.bytes to keep records longer"),
        );
    }
    let mut behind: Vec<_> =
        facts.partitions.iter().filter(|(_, reading)| reading.lag() > 0).collect();
    behind.sort_by_key(|(place, reading)| (-reading.lag(), *place));
    for (place, reading) in behind {
        let over = span(facts.over_ms);
        let commit = match reading.committed[1] {
            Some(offset) => format!("committed {offset} ({:+} in {over})", reading.read()),
            None => "nothing committed".to_owned(),
        };
        let written = reading.end[1] - reading.end[0];
        let seen = format!("{place}: {commit}, end {} ({written:+})", reading.end[1]);
        answer = answer.because(cause(facts, place, reading).seen(seen));
        if reading.committed[1].is_none() {
            answer = answer.because(
                Cause::new("the group has no commit in these partitions, so all their records count")
                    .seen(format!("{place}: {} to read", reading.lag()))
                    .next("a consumer that starts there begins as its auto.offset.reset says: with latest it skips them"),
            );
        }
    }
    facts.silent.iter().fold(answer, |answer, place| {
        let cause = Cause::new("the lag in these partitions is unknown");
        let next = format!("vltava why leader {}", facts.silent[0]);
        answer.because(cause.seen(format!("{place}: no leader has told its offsets")).next(next))
    })
}

/// The first line of the answer.
fn state(facts: &Facts) -> String {
    let (group, readings) = (&facts.group, facts.partitions.values());
    let all = counted(facts.partitions.len(), "partition");
    let lag: Offset = readings.clone().map(Reading::lag).sum();
    let deleted: Offset = readings.clone().map(Reading::deleted).sum();
    let behind = readings.filter(|reading| reading.lag() > 0).count();
    let mut state = match lag {
        0 if facts.partitions.is_empty() && facts.silent.is_empty() => {
            format!("group {group} has committed no offsets and reads no partition")
        }
        0 if deleted == 0 && facts.silent.is_empty() => {
            format!("group {group} has read everything in {all}")
        }
        0 => format!("group {group} has nothing to read in {all}"),
        _ => format!("group {group} has {lag} records to read, in {behind} of {all}"),
    };
    if deleted > 0 {
        state += &format!("; {deleted} unread records were deleted");
    }
    if !facts.silent.is_empty() {
        state += &format!("; its lag is unknown in {} more", facts.silent.len());
    }
    state
}

fn cause(facts: &Facts, place: &TopicPartition, reading: &Reading) -> Cause {
    let (group, over) = (&facts.group, span(facts.over_ms));
    if facts.members == 0 {
        return Cause::new("the group has no members")
            .next("start its consumers")
            .next(format!("vltava why group {group}"));
    }
    let Some(owner) = &reading.owner else {
        return Cause::new("no member reads these partitions")
            .next("subscribe a member to the topic; if none is to read it, delete the offsets: vltava consumer-groups \
                   --delete-offsets");
    };
    if reading.committed[1].unwrap_or(0).max(reading.start) >= reading.stable {
        return Cause::new("a transaction hides the newest records from read_committed")
            .next(format!("vltava why lso {place}"));
    }
    let (read, written) = (reading.read(), reading.end[1] - reading.end[0]);
    if read <= 0 {
        // A shift needs a commit, and one within the log.
        let reset = match reading.committed[1].filter(|committed| *committed >= reading.start) {
            Some(_) => "--shift-by 1".to_owned(),
            None => format!("--to-offset {}", reading.start + 1),
        };
        return Cause::new(format!("{owner} has committed nothing for {over}"))
            .next("look at that client: a record may fail again and again, or its work on one may take long")
            .next(format!(
                "to skip a record: vltava consumer-groups --group {group} --topic {}:{} --reset-offsets {reset}, \
                 while the group is stopped",
                place.topic, place.partition
            ));
    }
    if read > written {
        let rest = span(reading.lag().saturating_mul(facts.over_ms) / (read - written));
        return Cause::new(format!("{owner} catches up"))
            .seen(format!("{place}: about {rest} to go"))
            .next("wait");
    }
    let is_crowded = facts.partitions.len() > facts.members;
    Cause::new(format!("{owner} reads no faster than producers write")).next(match is_crowded {
        true => "start more members: there are more partitions than members",
        false => "make the work on each record faster, or give the topic more partitions and start more members",
    })
}

/// Formats the owner of a partition for a line of evidence.
pub(crate) fn owner(client: &str, host: &str) -> String {
    format!("{client} at {}", list([host.trim_start_matches('/')]))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn told(change: impl FnOnce(&mut Facts, &mut Reading)) -> String {
        answer(change).causes.into_iter().next().map(|cause| cause.what).unwrap_or_default()
    }

    fn answer(change: impl FnOnce(&mut Facts, &mut Reading)) -> Answer {
        let mut reading = Reading {
            owner: Some(owner("app", "/10.0.0.7")),
            committed: [Some(100), Some(150)],
            start: 0,
            stable: 900,
            end: [890, 900],
        };
        let mut facts = Facts { group: "g".into(), members: 1, over_ms: 5_000, ..Facts::default() };
        change(&mut facts, &mut reading);
        facts.partitions.insert(TopicPartition::new("t", 0), reading);
        explain(&facts)
    }

    #[test]
    fn each_cause_has_its_own_explanation() {
        assert_eq!(told(|_, _| ()), "app at 10.0.0.7 catches up");
        assert_eq!(
            told(|_, one| one.end = [800, 900]),
            "app at 10.0.0.7 reads no faster than producers write"
        );
        let stuck = told(|_, one| one.committed = [Some(150), Some(150)]);
        assert_eq!(stuck, "app at 10.0.0.7 has committed nothing for 5 s");
        assert_eq!(told(|facts, _| facts.members = 0), "the group has no members");
        assert_eq!(told(|_, one| one.owner = None), "no member reads these partitions");
        assert!(told(|_, one| one.start = 200).starts_with("records were deleted"));
        assert!(told(|_, one| one.stable = 150).starts_with("a transaction hides"));
        assert!(told(|_, one| one.committed = [None, None]).contains("has committed nothing"));
        assert_eq!(told(|_, one| one.committed = [Some(900), Some(900)]), "");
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
        let text = answer(|_, one| (one.committed, one.start) = ([None, None], 20)).text();
        assert!(text.contains("t-0: 880 to read") && text.contains("--to-offset 21,"), "{text}");
        let silent = answer(|facts, one| {
            one.committed = [Some(900); 2];
            facts.silent.push(TopicPartition::new("t", 1));
        });
        assert!(silent.state.ends_with("unknown in 1 more") && silent.text().contains("t-1: no"));
    }

    #[test]
    fn the_largest_lag_comes_first() {
        let reading = |committed| Reading {
            committed: [Some(committed); 2],
            stable: 100,
            end: [100, 100],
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
