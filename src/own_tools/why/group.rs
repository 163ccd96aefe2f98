//! Explains why a group does not work, or rebalances again and again. Pure.

use std::collections::BTreeMap;

use crate::command::counted;
use crate::units::span;
use vltava_operations::why::{Answer, Cause};
use vltava_protocol::types::Millis;

/// Something counts as recurring if it has happened this often within the window.
const REPEATS: usize = 3;
/// The time that a group needs to settle after a change.
const SETTLING_MS: Millis = 120_000;

/// A group and its latest generations.
#[derive(Clone, Debug, Default)]
pub(crate) struct Facts {
    pub(crate) group: String,
    /// The group's state, as Kafka names it.
    pub(crate) state: String,
    pub(crate) coordinator: i32,
    pub(crate) members: usize,
    /// The generations, the oldest first; none if they cannot be read.
    pub(crate) generations: Option<Vec<Generation>>,
    /// The times at which nodes have stopped or started, by the cluster's history.
    pub(crate) restarts: Vec<Millis>,
    /// The time window that the generations were read from.
    pub(crate) window_ms: Millis,
    pub(crate) now: Millis,
}

/// A generation of a classic group, or an epoch of a consumer group.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Generation {
    /// The time at which the generation began.
    pub(crate) at: Millis,
    /// The members, by member id.
    pub(crate) members: BTreeMap<String, Client>,
}

/// The client of a member.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Client {
    /// The client's name, as `client at host`.
    pub(crate) name: String,
    /// The client's `session.timeout.ms`; 0 if unknown.
    pub(crate) session_ms: Millis,
    /// The client's `max.poll.interval.ms`; 0 if unknown.
    pub(crate) poll_ms: Millis,
}

/// The joins and leaves of a client.
#[derive(Debug, Default)]
struct JoinsAndLeaves {
    joined: usize,
    /// How long each member that has left was in the group.
    stays: Vec<Millis>,
}

/// Explains the state of a consumer group: that it is empty, rebalances again and again, or is
/// rebalancing now. A stable group gets an answer without a cause.
pub(crate) fn explain(facts: &Facts) -> Answer {
    let group = &facts.group;
    let state = facts.state.as_str();
    let generations = facts.generations.as_deref().unwrap_or_default();
    let since = match generations.last() {
        Some(last) => format!("for {}", span(facts.now - last.at)),
        None if facts.generations.is_some() => format!("for more than {}", span(facts.window_ms)),
        None => "for an unknown time: __consumer_offsets cannot be read".to_owned(),
    };
    let members = counted(facts.members, "member");
    let answer = Answer::new(format!("group {group} is {state} with {members}, {since}"));

    // For each client, how often it has joined, and how long it stayed each time before it left.
    let by_client = joins_and_leaves(generations);
    if state == "Empty" {
        let mut cause = Cause::new("the group has no members").next("start its consumers");
        for (client, moves) in &by_client {
            if let Some(&stay) = moves.stays.last() {
                cause = cause.seen(format!(
                    "{} has left; it was there for {}",
                    client.name,
                    span(stay)
                ));
            }
        }
        return answer.because(cause);
    }

    // Rebalances recur either because a member keeps being replaced, or without any change of members.
    // Only in the first case is a client to blame.
    let is_flapping = is_recurring(&replacements(generations), facts.now);
    if is_flapping || is_recurring(&rejoins(generations, &facts.restarts), facts.now) {
        let suspects = if is_flapping { by_client } else { BTreeMap::new() };
        let count = generations.len();
        let seen = format!("{count} rebalances in {}", span(facts.window_ms));
        return answer.because(cause_of_rebalances(&suspects).seen(seen));
    }

    if state == "Stable" {
        return answer;
    }
    answer.because(
        Cause::new(
            "a rebalance is under way: members have to join again or to give partitions back",
        )
        .seen(format!("{members}, coordinator {}", facts.coordinator))
        .next("wait: it ends when all have done so, after max.poll.interval.ms at the latest")
        .next("a member that takes long finishes its records first: lower its max.poll.records"),
    )
}

/// Whether something that has happened at these times is frequent, and not over yet.
fn is_recurring(times: &[Millis], now: Millis) -> bool {
    let Some([first, .., last]) = times.last_chunk::<REPEATS>() else { return false };
    now - last < SETTLING_MS.max(last - first)
}

/// Finds a member that keeps being replaced, and returns the times at which it has left.
///
/// A member that joins is taken to succeed one that has left, which forms chains of members. Among the
/// chains with at least [`REPEATS`] departures, the most recent counts. A rolling restart of the
/// application replaces each member once, so it adds only one departure to each chain.
fn replacements(generations: &[Generation]) -> Vec<Millis> {
    let mut chains: BTreeMap<&str, Vec<Millis>> = BTreeMap::new();
    let mut vacant = Vec::new();
    for (before, after) in generations.iter().zip(generations.iter().skip(1)) {
        for id in before.members.keys().filter(|id| !after.members.contains_key(*id)) {
            let mut chain = chains.remove(id.as_str()).unwrap_or_default();
            chain.push(after.at);
            vacant.push(chain);
        }
        for id in after.members.keys().filter(|id| !before.members.contains_key(*id)) {
            chains.insert(id, vacant.pop().unwrap_or_default());
        }
    }

    let frequent = chains.into_values().chain(vacant).filter(|chain| chain.len() >= REPEATS);
    frequent.max_by_key(|chain| chain.last().copied()).unwrap_or_default()
}

/// The times of the rebalances that neither other members nor the restart of a node explain. A cooperative rebalance
/// takes two generations.
fn rejoins(generations: &[Generation], restarts: &[Millis]) -> Vec<Millis> {
    let mut times = Vec::new();
    for window in generations.windows(3) {
        let time = window[2].at;
        let has_same_members =
            window.iter().all(|generation| generation.members == window[0].members);
        if has_same_members
            && restarts.iter().all(|restart| (time - restart).abs() > SETTLING_MS / 4)
        {
            times.push(time);
        }
    }
    times
}

/// The joins and leaves between generations, by client.
fn joins_and_leaves(generations: &[Generation]) -> BTreeMap<&Client, JoinsAndLeaves> {
    let mut moves: BTreeMap<&Client, JoinsAndLeaves> = BTreeMap::new();
    let mut joined_at: BTreeMap<&str, Millis> = BTreeMap::new();
    if let Some(first) = generations.first() {
        for id in first.members.keys() {
            joined_at.insert(id, first.at);
        }
    }

    for (before, after) in generations.iter().zip(generations.iter().skip(1)) {
        for (id, client) in after.members.iter().filter(|(id, _)| !before.members.contains_key(*id))
        {
            moves.entry(client).or_default().joined += 1;
            joined_at.insert(id, after.at);
        }
        for (id, client) in before.members.iter().filter(|(id, _)| !after.members.contains_key(*id))
        {
            let since = joined_at.remove(id.as_str()).unwrap_or(before.at);
            moves.entry(client).or_default().stays.push(after.at - since);
        }
    }
    moves
}

/// Returns the cause of many rebalances: the client that has left most often, and why it probably does,
/// judging by how long it stays. Without `suspects`, the members have not changed.
fn cause_of_rebalances(suspects: &BTreeMap<&Client, JoinsAndLeaves>) -> Cause {
    let busiest = suspects.iter().max_by_key(|(_, moves)| moves.stays.len());
    let Some((client, moves)) = busiest else {
        return Cause::new("members rejoin although none has joined or left").next(
            "look for changes of their subscriptions, and of the partitions of their topics; the logs of the \
             clients name the reason of each rebalance",
        );
    };

    let name = &client.name;
    let joined = moves.joined;
    let left = moves.stays.len();
    let seen = format!("{name} has joined {joined} times and left {left} times");

    let mut stays = moves.stays.clone();
    stays.sort_unstable();
    let median_stay = stays.get(stays.len() / 2).copied().unwrap_or(0);
    let seen = format!("{seen}, mostly after {}", span(median_stay));

    let poll = client.poll_ms;
    let session = client.session_ms;
    // A client that misses its poll interval leaves at that time, even if it sends heartbeats. So
    // a typical stay of one to one and a half intervals points to that. A stay of at least the
    // session timeout fits a client that goes silent, and a shorter one a client that stops.
    let cause = if poll > 0 && median_stay >= poll && median_stay < poll * 3 / 2 {
        Cause::new(format!("{name} needs longer than max.poll.interval.ms for its records"))
            .seen(format!("its max.poll.interval.ms is {poll}"))
            .next("lower max.poll.records, or raise max.poll.interval.ms")
    } else if session > 0 && median_stay >= session {
        Cause::new(format!("{name} is lost again and again, and comes back"))
            .seen(format!("its session.timeout.ms is {session}"))
            .next("look for restarts, long pauses and a bad network at that client")
            .next("if it pauses for longer than its session, raise session.timeout.ms")
    } else {
        Cause::new(format!("{name} leaves and comes back again and again"))
            .next("look at the log of that client: it stops soon after each start")
    };
    cause.seen(seen)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Generations that begin `pause` apart, with the member ids of each. The id begins with the client's name.
    fn generations(pause: Millis, ids: &[&[&str]]) -> Vec<Generation> {
        let member = |id: &&str| {
            let name = id.split('-').next().unwrap_or_default().to_owned();
            ((*id).to_owned(), Client { name, session_ms: 45_000, poll_ms: 300_000 })
        };
        let generation = |(number, ids): (i64, &&[&str])| Generation {
            at: number * pause,
            members: ids.iter().map(member).collect(),
        };
        (0..).zip(ids).map(generation).collect()
    }

    fn told(state: &str, generations: Vec<Generation>) -> Cause {
        let facts = Facts {
            group: "g".into(),
            state: state.into(),
            members: generations.last().map_or(0, |last| last.members.len()),
            now: generations.last().map_or(0, |last| last.at + 5_000),
            generations: Some(generations),
            window_ms: 3_600_000,
            ..Facts::default()
        };
        explain(&facts).causes.pop().unwrap_or_default()
    }

    #[test]
    fn members_that_come_and_go() {
        let ids: [&[&str]; 5] =
            [&["a-1", "b-1"], &["a-1", "b-2"], &["a-1", "b-3"], &["a-1", "b-4"], &["a-1", "b-5"]];
        let cause = |pause| told("Stable", generations(pause, &ids)).what;
        assert_eq!(cause(310_000), "b needs longer than max.poll.interval.ms for its records");
        assert_eq!(cause(60_000), "b is lost again and again, and comes back");
        assert_eq!(cause(2_000), "b leaves and comes back again and again");
        let same: [&[&str]; 5] = [&["a-1"]; 5];
        assert!(told("Stable", generations(1_000, &same)).what.contains("members rejoin"));
        let growing: [&[&str]; 4] =
            [&["a-1"], &["a-1", "a-2"], &["a-1", "a-2", "a-3"], &["a-1", "a-2", "a-3", "a-4"]];
        assert_eq!(told("Stable", generations(1_000, &growing)), Cause::default());
        let rolled: [&[&str]; 4] = [
            &["a-1", "a-2", "a-3"],
            &["a-4", "a-2", "a-3"],
            &["a-4", "a-5", "a-3"],
            &["a-4", "a-5", "a-6"],
        ];
        assert_eq!(told("Stable", generations(1_000, &rolled)), Cause::default());
        assert!(rejoins(&generations(1_000, &same), &[0]).is_empty());
        assert!(!is_recurring(&replacements(&generations(2_000, &ids)), 600_000));
    }

    #[test]
    fn groups_without_frequent_rebalances() {
        let left = told("Empty", generations(60_000, &[&["a-1"], &[]]));
        assert_eq!(left.what, "the group has no members");
        assert_eq!(left.evidence, ["a has left; it was there for 60 s"]);
        assert_eq!(told("Stable", generations(1_000, &[&["a-1"]])), Cause::default());
        assert!(
            told("PreparingRebalance", Vec::new()).what.starts_with("a rebalance is under way")
        );
        let unread = explain(&Facts { state: "Stable".into(), ..Facts::default() });
        assert!(unread.state.contains("cannot be read") && unread.causes.is_empty());
    }
}
