//! Explains why a replica is not in sync. Pure.

use crate::units::span;
use vltava_operations::why::{Answer, Cause};
use vltava_protocol::advice::Command;
use vltava_protocol::types::{Millis, NodeId, Offset, TopicPartition};

/// A partition that lacks replicas in sync.
#[derive(Clone, Debug)]
pub(crate) struct Facts {
    pub(crate) place: TopicPartition,
    pub(crate) replicas: usize,
    pub(crate) in_sync: Vec<NodeId>,
    pub(crate) min_in_sync: usize,
    pub(crate) leader: Option<NodeId>,
    pub(crate) missing: Vec<Missing>,
}

/// A replica that is not in sync.
#[derive(Clone, Debug, Default)]
pub(crate) struct Missing {
    pub(crate) id: NodeId,
    /// Whether the replica's broker is serving.
    pub(crate) serves: bool,
    /// The time since the controller last heard from the replica's broker.
    pub(crate) silence_ms: Option<Millis>,
    /// Why the replica is offline, if it is.
    pub(crate) offline: Option<Cause>,
    /// Whether a reassignment is adding the replica.
    pub(crate) is_new: bool,
    /// The replication throttle of its broker, in bytes a second, if this replica is throttled.
    pub(crate) throttle: Option<i64>,
    /// The replica's lag in records at two readings; none if its broker or the leader did not say.
    pub(crate) behind: Option<[Offset; 2]>,
    /// The time between the two measurements of the replica's lag.
    pub(crate) over_ms: Millis,
    /// The age of the first record that the replica lacks.
    pub(crate) since_ms: Option<Millis>,
}

/// Explains the partitions of `subject` that are `lacking` replicas, out of `partition_count`.
pub(crate) fn explain(subject: &str, partition_count: usize, lacking: &[Facts]) -> Answer {
    let state = match lacking {
        [] => return Answer::new(format!("all replicas of {subject} are in sync")),
        [only] if partition_count == 1 => format!(
            "{subject} has {} of {} replicas in sync; writes with acks=all need {}",
            only.in_sync.len(),
            only.replicas,
            only.min_in_sync
        ),
        _ => format!(
            "{} of {partition_count} partitions of {subject} lack replicas in sync",
            lacking.len()
        ),
    };

    let mut answer = Answer::new(state);
    for facts in lacking {
        for missing in &facts.missing {
            answer = answer.because(cause(facts, missing));
        }
    }
    answer
}

/// Says why one replica is out of sync: its broker is down, it is offline or throttled, or else by
/// how its lag has changed between the two readings.
fn cause(facts: &Facts, missing: &Missing) -> Cause {
    let place = &facts.place;
    let id = missing.id;
    if !missing.serves {
        let heard = match missing.silence_ms {
            Some(silence_ms) => format!("last heard from broker {id} {} ago", span(silence_ms)),
            None => format!("has fenced broker {id}, or never heard of it"),
        };
        return Cause::new(format!("broker {id} does not serve"))
            .seen(format!("{place}: the controller {heard}"))
            .next(format!("start broker {id}; if it runs, its log says why it cannot register"));
    }
    if let Some(cause) = &missing.offline {
        return cause.clone();
    }

    // The lag in records at the first and at the second reading.
    let Some([earlier_lag, lag]) = missing.behind else {
        return Cause::new(format!("broker {id} does not replicate, or its progress is unknown"))
            .seen(match facts.leader {
                Some(leader) => format!("{place}: the leader is broker {leader}"),
                None => format!("{place}: there is no leader to replicate from"),
            })
            .next(Command::new("vltava why leader").operand(place));
    };

    let mut evidence = format!("{place}: it lacks {lag} records, {earlier_lag} a moment ago");
    if let Some(since_ms) = missing.since_ms
        && lag > 0
    {
        evidence.push_str(&format!("; the first of them is {} old", span(since_ms)));
    }
    if let Some(rate) = missing.throttle
        && lag > 0
    {
        return Cause::new(format!("broker {id} replicates with a limit of {rate} bytes a second"))
            .seen(evidence)
            .next(
                "raise follower.replication.throttled.rate and leader.replication.throttled.rate, \
                 or remove them if no reassignment needs them",
            );
    }

    let activity = if missing.is_new { "builds its new replica" } else { "catches up" };
    // By how many records the lag has shrunk between the two readings, which are `over_ms` apart.
    match earlier_lag - lag {
        _ if lag == 0 => Cause::new(format!("broker {id} has just caught up"))
            .seen(evidence)
            .next("wait: the leader adds it to the in-sync set within seconds"),
        gained @ 1.. => {
            let time_left = span(lag.saturating_mul(missing.over_ms) / gained);
            Cause::new(format!("broker {id} {activity}"))
                .seen(format!("{evidence}; {time_left} to go"))
                .next("wait")
        }
        0 => Cause::new(format!("broker {id} replicates nothing"))
            .seen(evidence)
            .next(format!("look for errors of the fetcher in the log of broker {id}"))
            .next(format!("check that broker {id} reaches the leader's listener")),
        _ => Cause::new(format!("broker {id} replicates more slowly than producers write"))
            .seen(evidence)
            .next(format!("look at the disk, the network and the processor of broker {id}"))
            .next("spread the load: vltava rebalance"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn told(change: impl FnOnce(&mut Missing)) -> String {
        let mut missing = Missing {
            id: 3,
            serves: true,
            behind: Some([100, 80]),
            over_ms: 1_000,
            ..Missing::default()
        };
        change(&mut missing);
        let facts = Facts {
            place: TopicPartition::new("t", 0),
            replicas: 3,
            in_sync: vec![1, 2],
            min_in_sync: 2,
            leader: Some(1),
            missing: vec![missing],
        };
        let answer = explain("t-0", 1, &[facts]);
        assert_eq!(answer.state, "t-0 has 2 of 3 replicas in sync; writes with acks=all need 2");
        assert!(!answer.causes[0].next.is_empty());
        answer.causes[0].what.clone()
    }

    #[test]
    fn each_cause_has_its_own_explanation() {
        assert_eq!(told(|_| ()), "broker 3 catches up");
        assert_eq!(told(|one| one.is_new = true), "broker 3 builds its new replica");
        assert_eq!(told(|one| one.serves = false), "broker 3 does not serve");
        assert_eq!(told(|one| one.offline = Some(Cause::new("full").next("wait"))), "full");
        assert_eq!(told(|one| one.behind = Some([80, 80])), "broker 3 replicates nothing");
        assert_eq!(told(|one| one.behind = Some([80, 0])), "broker 3 has just caught up");
        assert!(told(|one| one.behind = Some([80, 90])).contains("more slowly"));
        assert!(told(|one| one.throttle = Some(1_000)).contains("a limit of 1000 bytes"));
        assert!(told(|one| one.behind = None).contains("does not replicate"));
    }

    #[test]
    fn the_first_missing_record_dates_the_lag() {
        let missing = Missing {
            serves: true,
            behind: Some([9, 9]),
            since_ms: Some(3_600_000),
            ..Missing::default()
        };
        let facts = Facts {
            place: TopicPartition::new("t", 0),
            replicas: 2,
            in_sync: vec![1],
            min_in_sync: 1,
            leader: Some(1),
            missing: vec![missing],
        };
        let answer = explain("t-0", 1, &[facts]);
        let expected = "t-0: it lacks 9 records, 9 a moment ago; the first of them is 60 min old";
        assert_eq!(answer.causes[0].evidence, [expected]);
    }

    #[test]
    fn a_dead_broker_is_silent_since_some_time() {
        let missing = Missing { id: 3, silence_ms: Some(90_000), ..Missing::default() };
        let facts = Facts {
            place: TopicPartition::new("t", 0),
            replicas: 2,
            in_sync: vec![1],
            min_in_sync: 1,
            leader: Some(1),
            missing: vec![missing],
        };
        let expected = "t-0: the controller last heard from broker 3 90 s ago";
        assert_eq!(explain("t-0", 1, &[facts]).causes[0].evidence, [expected]);
    }

    #[test]
    fn partitions_with_one_cause_are_put_together() {
        let facts = |number| Facts {
            place: TopicPartition::new("t", number),
            replicas: 2,
            in_sync: vec![1],
            min_in_sync: 1,
            leader: Some(1),
            missing: vec![Missing { id: 2, ..Missing::default() }],
        };
        let answer = explain("t", 3, &[facts(0), facts(2)]);
        assert_eq!(answer.state, "2 of 3 partitions of t lack replicas in sync");
        let expected = "t-0, t-2: the controller has fenced broker 2, or never heard of it";
        assert_eq!(
            (answer.causes.len(), &answer.causes[0].evidence),
            (1, &vec![expected.to_owned()])
        );
        assert!(explain("t", 3, &[]).causes.is_empty());
    }
}
