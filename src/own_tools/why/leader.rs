//! Explains why a partition has no leader, or not its preferred one. Pure.
//!
//! A replica is *complete* if it has all committed records: it is in sync, or an eligible leader
//! (KIP-966). Its [`Holding`] is what its broker reports of its log.

use super::problem::offline_cause;
use vltava_metadata::leader_racks::Rank;
use vltava_operations::why::{Answer, Cause};
use vltava_protocol::advice::Command;
use vltava_protocol::log_ends::{Holding, LogEnd};
use vltava_protocol::problems::{Code, Problem};
use vltava_protocol::types::{NodeId, Offset, TopicPartition};

/// A partition and its replicas.
#[derive(Clone, Debug)]
pub(crate) struct Facts {
    pub(crate) place: TopicPartition,
    pub(crate) leader: Option<NodeId>,
    pub(crate) epoch: i32,
    /// The replicas, the preferred leader first.
    pub(crate) replicas: Vec<Replica>,
    /// The racks that are chosen for the leader, the best first.
    pub(crate) leader_racks: Vec<String>,
    /// Whether there is an active controller.
    pub(crate) has_controller: bool,
    /// The problems of the replicas' brokers.
    pub(crate) problems: Vec<Problem>,
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct Replica {
    pub(crate) id: NodeId,
    /// The rank of the replica's broker by the chosen racks.
    pub(crate) rank: Rank,
    /// Whether the replica's broker is serving.
    pub(crate) serves: bool,
    /// Whether the metadata shows the replica as offline.
    pub(crate) is_offline: bool,
    /// Whether the replica has all committed records: it is in sync, or eligible to lead (KIP-966).
    pub(crate) is_complete: bool,
    /// Its records, by its broker's report. Kafka and earlier releases make none.
    pub(crate) holding: Option<Holding>,
    /// The end of its log, by ListOffsets.
    pub(crate) end: Option<Offset>,
}

/// Says which broker leads a partition, and if that is not the preferred one, or there is none, why.
pub(crate) fn explain(facts: &Facts) -> Answer {
    let place = &facts.place;
    let epoch = facts.epoch;
    let preferred = facts.replicas.first();
    let Some(leader) = facts.leader else { return explain_leaderless(facts) };
    let mut state = format!("broker {leader} leads {place}, in epoch {epoch}");
    if !facts.leader_racks.is_empty() {
        state = format!("{state}, with leader.racks={}", facts.leader_racks.join(","));
    }
    let mut state = Answer::new(state);
    state.causes.extend(first_rack_cause(facts));
    let Some(preferred) = preferred.filter(|preferred| preferred.id != leader) else {
        return state;
    };

    let id = preferred.id;
    let cause = match preferred {
        Replica { serves: false, .. } => {
            Cause::new(format!("the preferred leader, broker {id}, does not serve"))
                .next(format!("start broker {id}"))
        }
        Replica { is_complete: false, .. } => {
            Cause::new(format!("the preferred leader, broker {id}, is not in sync"))
                .next(Command::new("vltava why isr").operand(place))
        }
        Replica { is_offline: true, .. } => offline_cause(id, place, &facts.problems),
        _ => {
            let rest =
                format!("broker {id} is in sync, and takes over at the next preferred election");
            return Answer { state: format!("{}; {rest}", state.state), ..state };
        }
    };
    state.because(cause.seen(format!("replicas: {}", replicas(facts))))
}

/// Says why the preferred leader is not in the first of the chosen racks, if it is not.
fn first_rack_cause(facts: &Facts) -> Option<Cause> {
    let rack = facts.leader_racks.first()?;
    if facts.replicas.first()?.rank == Rank::Chosen(0) {
        return None;
    }

    let cause =
        Cause::new(format!("no broker in the rack {rack} has a replica and is free to lead"));
    Some(match facts.replicas.iter().find(|replica| replica.rank == Rank::Cordoned) {
        Some(Replica { id, .. }) => {
            cause.seen(format!("broker {id} is cordoned")).next(format!("vltava drain --undo {id}"))
        }
        None => cause.next("if the rack has brokers, move a replica there: vltava rebalance"),
    })
}

/// Explains a partition without a leader. There are three cases:
///
/// 1. No controller is active that could elect one.
/// 2. No replica is complete, and the election waits to compare the logs of all replicas.
/// 3. Some replicas are complete. Each gets a cause that says why it does not lead yet.
///
/// An unclean election is offered only where the replicas with all records may be lost for good.
fn explain_leaderless(facts: &Facts) -> Answer {
    let place = &facts.place;
    let answer = Answer::new(format!("{place} has no leader since epoch {}", facts.epoch));
    if !facts.has_controller {
        return answer.because(
            Cause::new("there is no active controller, which elects leaders")
                .next("start controllers until a majority runs: vltava cluster status"),
        );
    }

    let complete: Vec<_> = facts.replicas.iter().filter(|replica| replica.is_complete).collect();
    let seen = format!("replicas: {}", replicas(facts));
    if complete.is_empty() {
        let mut cause = Cause::new("no replica is known to have all committed records").seen(seen);
        for Replica { id, serves, holding, .. } in &facts.replicas {
            if !serves {
                cause = cause.next(format!("start broker {id}: the election waits for its log"));
            } else if *holding == Some(Holding::Unknown) {
                cause = cause.next(format!(
                    "repair the disk or the log of broker {id}: the election waits for it"
                ));
            }
        }
        return answer.because(with_unclean_election(cause, facts));
    }

    // The committed records may be lost only if each complete replica is down or has lost its log.
    // One that is offline merely for lack of disk space or of an encryption key still has them.
    let may_be_lost = complete.iter().all(|replica| {
        !replica.serves || (replica.is_offline && has_lost_logs(replica.id, &facts.problems))
    });

    let mut answer = answer;
    for replica in complete {
        let id = replica.id;
        let cause = match replica {
            Replica { serves: false, .. } => {
                Cause::new(format!("broker {id} has all records, and does not serve"))
                    .next(format!("start broker {id}"))
            }
            Replica { is_offline: true, .. } => offline_cause(id, place, &facts.problems)
                .seen(format!("broker {id} has all records: keep its disk")),
            _ => Cause::new(format!("broker {id} has all records, and is about to be elected"))
                .next("ask again in a few seconds"),
        };
        answer = answer.because(cause.seen(seen.clone()));
    }

    // Offer the unclean election once, with the last cause.
    if may_be_lost && let Some(last) = answer.causes.pop() {
        answer.causes.push(with_unclean_election(last, facts));
    }
    answer
}

fn has_lost_logs(broker: NodeId, problems: &[Problem]) -> bool {
    problems.iter().any(|problem| {
        problem.node == broker && matches!(problem.code, Code::DiskFailed | Code::LogsOffline)
    })
}

/// The end of a replica's log, if its broker has reported one, in the form in which an election
/// compares it with those of the other replicas.
fn comparable_end(replica: &Replica, facts: &Facts) -> Option<LogEnd> {
    let all_ends = facts.replicas.iter().filter_map(|other| other.holding?.end());
    Some(replica.holding?.end()?.among(all_ends))
}

/// Adds an unclean election to the cause's next steps as a last resort, with the records that it would
/// lose. Returns the cause unchanged if no incomplete replica could lead.
fn with_unclean_election(cause: Cause, facts: &Facts) -> Cause {
    // The candidates are the running, incomplete replicas that have a log. A broker that does not
    // report its log, such as one of Apache Kafka, is taken to have one.
    let candidates: Vec<_> = facts
        .replicas
        .iter()
        .filter(|replica| {
            replica.serves
                && !replica.is_offline
                && !replica.is_complete
                && (replica.holding.is_none() || comparable_end(replica, facts).is_some())
        })
        .collect();

    // The election takes the longest log if all candidates report theirs, and else the first one.
    // `max_by_key` returns the last of equal elements, so search backwards to get the first.
    let can_compare = candidates.iter().all(|replica| replica.holding.is_some());
    let best = candidates
        .iter()
        .rev()
        .max_by_key(|replica| if can_compare { comparable_end(replica, facts) } else { None });
    let Some(&&Replica { id, holding, end: listed_end, .. }) = best else { return cause };
    let log_end = holding.and_then(Holding::end).map(|end| end.offset).or(listed_end);
    let lost = log_end.map_or("that it lacks".to_owned(), |end| format!("from offset {end} on"));

    let price = if can_compare {
        format!(
            "an election now takes broker {id}, and gives up the records {lost}; a replica that returns with them sets them aside"
        )
    } else {
        format!(
            "not all brokers report their logs, so an election may take broker {id}, the first in the list, and give up the records {lost}: stop the brokers with shorter logs first"
        )
    };
    let election = Command::new("vltava leader-election --election-type unclean")
        .option("--topic", &facts.place.topic)
        .option("--partition", facts.place.partition);
    cause
        .seen(price)
        .next(format!("only if that data is lost for good, give up the newest records: {election}"))
}

/// Describes the state and the log of each replica, in one line.
fn replicas(facts: &Facts) -> String {
    let descriptions = facts.replicas.iter().map(|replica| {
        let state = match replica {
            Replica { serves: false, .. } => "does not serve",
            Replica { is_offline: true, .. } => "offline",
            Replica { is_complete: true, .. } => "in sync",
            _ if facts.leader.is_none() => "serves",
            _ => "behind",
        };
        let log = match (replica.holding, replica.end) {
            (
                Some(
                    Holding::Log(LogEnd { epoch, offset })
                    | Holding::Unserved(LogEnd { epoch, offset }),
                ),
                _,
            ) => {
                format!(" (ends at offset {offset} in epoch {epoch})")
            }
            (Some(Holding::Nothing), _) => " (has no log)".to_owned(),
            (_, Some(end)) => format!(" (ends at offset {end})"),
            _ => String::new(),
        };
        format!("{} {state}{log}", replica.id)
    });
    descriptions.collect::<Vec<_>>().join(", ")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn facts(leader: Option<NodeId>) -> Facts {
        let replica = |id| Replica {
            id,
            rank: Rank::Other,
            serves: true,
            is_offline: false,
            is_complete: true,
            holding: None,
            end: None,
        };
        Facts {
            place: TopicPartition::new("t", 1),
            leader,
            epoch: 7,
            replicas: vec![replica(1), replica(2)],
            leader_racks: Vec::new(),
            has_controller: true,
            problems: Vec::new(),
        }
    }

    fn told(leader: Option<NodeId>, change: impl FnOnce(&mut Facts)) -> (String, String) {
        let mut facts = facts(leader);
        change(&mut facts);
        let answer = explain(&facts);
        let cause = answer.causes.first().cloned().unwrap_or_default();
        (cause.what, cause.next.join("; "))
    }

    #[test]
    fn a_leader_outside_the_first_chosen_rack_has_a_cause() {
        let with_ranks = |ranks: [Rank; 2]| {
            told(Some(1), |facts| {
                facts.leader_racks = vec!["a".to_owned(), "b".to_owned()];
                [facts.replicas[0].rank, facts.replicas[1].rank] = ranks;
            })
        };
        assert_eq!(with_ranks([Rank::Chosen(0), Rank::Other]).0, "");
        let (cause, next) = with_ranks([Rank::Chosen(1), Rank::Other]);
        assert!(cause.contains("rack a") && next.ends_with("vltava rebalance"), "{cause} {next}");
        assert_eq!(with_ranks([Rank::Other, Rank::Cordoned]).1, "vltava drain --undo 2");
    }

    #[test]
    fn partitions_with_a_leader() {
        assert_eq!(explain(&facts(Some(1))), Answer::new("broker 1 leads t-1, in epoch 7"));
        let rolled = explain(&facts(Some(2)));
        assert!(rolled.causes.is_empty() && rolled.state.contains("next preferred election"));
        let down = told(Some(2), |facts| facts.replicas[0].serves = false);
        assert_eq!(down.0, "the preferred leader, broker 1, does not serve");
        let behind = told(Some(2), |facts| facts.replicas[0].is_complete = false);
        assert_eq!(behind.1, "vltava why isr t-1");
    }

    #[test]
    fn an_election_is_offered_with_its_price() {
        let mut facts = facts(None);
        for (replica, offset) in facts.replicas.iter_mut().zip([100, 1_000]) {
            replica.is_complete = false;
            replica.end = Some(offset);
            replica.holding = Some(Holding::Log(LogEnd { epoch: 3, offset }));
        }
        let evidence = |facts: &Facts| explain(facts).causes[0].evidence.join("; ");
        assert!(evidence(&facts).contains("1 serves (ends at offset 100 in epoch 3)"));
        assert!(
            evidence(&facts)
                .contains("takes broker 2, and gives up the records from offset 1000 on")
        );
        facts.replicas[0].holding = None;
        assert!(evidence(&facts).contains("may take broker 1, the first in the list"));
    }

    #[test]
    fn partitions_without_a_leader() {
        let down = |facts: &mut Facts| {
            facts.replicas[0].serves = false;
            facts.replicas[1].is_complete = false;
        };
        let (cause, next) = told(None, down);
        assert_eq!(cause, "broker 1 has all records, and does not serve");
        assert!(next.starts_with("start broker 1; only if") && next.contains("unclean"), "{next}");
        let both_down = told(None, |facts| {
            down(facts);
            facts.replicas[1].serves = false;
        });
        assert_eq!(both_down.1, "start broker 1");
        let offline = |problem: Problem| {
            told(None, |facts| {
                facts.replicas[0].is_offline = true;
                facts.replicas[1].is_complete = false;
                facts.problems.push(problem.on(1));
            })
        };
        let failed = offline(Problem::has_failed("/a"));
        assert!(failed.0.contains("has failed") && failed.1.contains("unclean"));
        assert!(!offline(Problem::no_room("/a")).1.contains("unclean"));
        assert!(!told(None, |facts| facts.replicas[1].is_complete = false).1.contains("unclean"));
        assert!(
            told(None, |facts| facts.has_controller = false).0.contains("no active controller")
        );
        let none = told(None, |facts| {
            facts.replicas.iter_mut().for_each(|replica| replica.is_complete = false);
        });
        assert!(none.0.starts_with("no replica is known") && none.1.contains("unclean"));
        assert!(told(None, |_| ()).0.contains("about to be elected"));
    }
}
