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
    /// The number of records that the group has not read. Without a committed offset, all records count.
    fn lag(&self) -> Offset {
        (self.end[1] - self.committed[1].unwrap_or(self.start)).max(0)
    }

    fn read(&self) -> Offset {
        self.committed[1].unwrap_or(0) - self.committed[0].unwrap_or(0)
    }
}

/// Explains the lag of a group, the partitions with the largest lag first.
pub(crate) fn explain(facts: &Facts) -> Answer {
    let mut behind: Vec<_> =
        facts.partitions.iter().filter(|(_, reading)| reading.lag() > 0).collect();
    behind.sort_by_key(|(place, reading)| (-reading.lag(), *place));
    let (group, all) = (&facts.group, facts.partitions.len());
    if behind.is_empty() {
        return Answer::new(match all {
            0 => format!("group {group} has committed no offsets and reads no partition"),
            _ => format!("group {group} has read everything in {}", counted(all, "partition")),
        });
    }
    let lag: Offset = behind.iter().map(|(_, reading)| reading.lag()).sum();
    let state = format!(
        "group {group} has {lag} records to read, in {} of {}",
        behind.len(),
        counted(all, "partition")
    );
    behind.into_iter().fold(Answer::new(state), |answer, (place, reading)| {
        let over = span(facts.over_ms);
        let commit = match reading.committed[1] {
            Some(offset) => format!("committed {offset} ({:+} in {over})", reading.read()),
            None => "nothing committed".to_owned(),
        };
        let written = reading.end[1] - reading.end[0];
        let seen = format!("{place}: {commit}, end {} ({written:+})", reading.end[1]);
        answer.because(cause(facts, place, reading).seen(seen))
    })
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
    match reading.committed[1] {
        Some(committed) if committed < reading.start => {
            return Cause::new("records were deleted before the group read them")
                .seen(format!("{place}: the first record is {}", reading.start))
                .next("the member goes on as its auto.offset.reset says; raise retention.ms to keep records longer");
        }
        Some(committed) if committed >= reading.stable => {
            return Cause::new("a transaction hides the newest records from read_committed")
                .next(format!("vltava why lso {place}"));
        }
        _ => {}
    }
    let (read, written) = (reading.read(), reading.end[1] - reading.end[0]);
    if read <= 0 {
        return Cause::new(format!("{owner} has committed nothing for {over}"))
            .next("look at that client: a record may fail again and again, or its work on one may take long")
            .next(format!(
                "to skip a record: vltava consumer-groups --group {group} --topic {}:{} --reset-offsets --shift-by 1, \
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
        explain(&facts).causes.pop().map(|cause| cause.what).unwrap_or_default()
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
