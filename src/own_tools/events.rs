//! `vltava events`: what has happened in the cluster, who has done it, and why.

use std::fmt::Write as _;

use super::command::{self, Failure, list};
use vltava_client::{Cluster, events};
use vltava_protocol::calendar::iso;
use vltava_protocol::clock::Clock;
use vltava_protocol::events::{Answer, Event, Kind, Question};
use vltava_protocol::types::Millis;
use vltava_tools::argparse::Parsed;
use vltava_tools::help::commands::cluster::EVENTS as TOOL;
use vltava_tools::say;
use vltava_tools::time::parse_moment;

/// The default of `--since`.
const SINCE_MS: Millis = 24 * 3_600_000;
/// The longest pause between equal events of several nodes or partitions that share a line.
const TOGETHER_MS: Millis = 30_000;
/// The longest time from the first to the last start or stop of the nodes that share a line.
const AT_ONCE_MS: Millis = 5_000;
/// The longest pause between equal rebalances of a group that share a line.
const REPEATED_MS: Millis = 30 * 60_000;
/// The number of the latest lines that an event may join.
const COMPARED_MAX: usize = 200;

/// Runs the command and returns the exit code.
pub(crate) fn run(args: &[String]) -> i32 {
    command::run(&TOOL, args, show)
}

/// Reads the events that the options select, and prints them.
async fn show(parsed: &Parsed, cluster: &mut Cluster) -> Result<i32, Failure> {
    let now = Clock::System.now();
    let until = moment(parsed, "until", now)?;
    let since = moment(parsed, "since", now)?.unwrap_or(until.unwrap_or(now) - SINCE_MS);
    if until.is_some_and(|until| until < since) {
        return Err(Failure::misread("--until is earlier than --since"));
    }

    let [topic, group, user] =
        ["topic", "group", "user"].map(|option| parsed.value(option).map(str::to_owned));
    let broker = parsed.value("broker").map(command::id).transpose()?;
    let answer =
        events::read(cluster, &Question { since, until, topic, group, broker, user }).await?;
    say(&if parsed.has("json") {
        format!("{}\n", events::json(&answer))
    } else {
        text(answer, since, parsed.has("all"))
    });
    Ok(0)
}

/// Parses the point in time that `option` gives, if it is present.
fn moment(parsed: &Parsed, option: &str, now: Millis) -> Result<Option<Millis>, Failure> {
    let Some(text) = parsed.value(option) else { return Ok(None) };
    parse_moment(text, now).map(Some).ok_or_else(|| {
        Failure::misread(format!(
            "--{option} needs an age such as 12h, or a time such as 2027-01-31T03:00"
        ))
    })
}

/// One line of the output, which stands for one or more events that say the same.
struct Line {
    event: Event,
    times: usize,
    /// The time of the latest of these events.
    last: Millis,
}

impl Line {
    /// Merges `event` into this line if it says the same and is close in time. Returns whether it did.
    fn absorb(&mut self, event: &Event) -> bool {
        let pause_ms = event.time.saturating_sub(self.last);
        let merged = &mut self.event;
        let is_same = merged.is_like(event)
            && (&merged.topics, &merged.members) == (&event.topics, &event.members);
        match event.kind {
            Kind::Rebalance if is_same && pause_ms <= REPEATED_MS => self.times += 1,
            _ if pause_ms > TOGETHER_MS => return false,
            // Each node notices a gap.
            Kind::Gap if is_same => {}
            Kind::InSync | Kind::OutOfSync if merged.absorb(event) => {}
            Kind::Node
                if event.time.saturating_sub(merged.time) <= AT_ONCE_MS
                    && merged.brokers.is_disjoint(&event.brokers)
                    && node_action(event)
                        .is_some_and(|action| node_action(merged) == Some(action)) =>
            {
                merged.brokers.extend(&event.brokers);
            }
            _ => return false,
        }
        self.last = event.time;
        true
    }

    fn text(&self) -> String {
        match node_action(&self.event) {
            Some((role, action)) if self.event.brokers.len() > 1 => {
                format!("{role}s {} {action}", list(&self.event.brokers))
            }
            _ if self.times > 1 => format!(
                "{} ({} times, until {})",
                self.event,
                self.times,
                day_and_time(self.last).1
            ),
            _ => self.event.to_string(),
        }
    }
}

/// For the plain start or stop of a node, returns the words before and after the node's id. They
/// fit several nodes too. Returns `None` for other events.
fn node_action(event: &Event) -> Option<(&str, &str)> {
    let (role, rest) = event.text.split_once(' ')?;
    let (_, action) = rest.split_once(' ')?;
    let is_plain = event.kind == Kind::Node && event.topics.is_empty() && event.more == 0;
    if is_plain && !action.contains("because") { Some((role, action)) } else { None }
}

fn day_and_time(time: Millis) -> (String, String) {
    let text = iso(time / 1_000);
    let (day, time) = text.split_once('T').unwrap_or_default();
    (day.to_owned(), time.to_owned())
}

/// Turns events into lines. An event is merged into a recent line that says the same, unless
/// `shows_all` is set.
fn merge_into_lines(events: Vec<Event>, shows_all: bool) -> Vec<Line> {
    let mut lines = Vec::<Line>::new();
    for event in events {
        if shows_all || !merge_into_recent(&mut lines, &event) {
            lines.push(Line { times: 1, last: event.time, event });
        }
    }
    lines
}

/// Merges `event` into one of the latest `lines`, if one says the same. Returns whether it did.
///
/// A line says that its events happened together. So no event joins a line that a later line has
/// overtaken: a node that stops after another node has returned was never down together with it.
fn merge_into_recent(lines: &mut [Line], event: &Event) -> bool {
    if event.kind == Kind::Rebalance {
        return lines.iter_mut().rev().take(COMPARED_MAX).any(|line| line.absorb(event));
    }
    if !matches!(event.kind, Kind::Node | Kind::InSync | Kind::OutOfSync | Kind::Gap) {
        return false;
    }

    for index in (0..lines.len()).rev().take(COMPARED_MAX) {
        let (earlier, later) = lines.split_at_mut(index + 1);
        let line = &mut earlier[index];
        let is_candidate = line.event.kind == event.kind
            && event.time.saturating_sub(line.last) <= TOGETHER_MS
            && !later.iter().any(|next| overtakes(&next.event, &line.event));
        if is_candidate && line.absorb(event) {
            return true;
        }
        // Joining an even earlier line could print a node's return before its loss.
        if overtakes(event, &line.event) {
            break;
        }
    }
    false
}

/// Whether the `later` event may have ended the state that the `earlier` one reports, because it
/// concerns the same node, or has the opposite news about the in-sync replicas of a partition.
fn overtakes(later: &Event, earlier: &Event) -> bool {
    if !later.brokers.is_disjoint(&earlier.brokers) {
        return true;
    }

    let is_opposite = matches!(
        (&later.kind, &earlier.kind),
        (Kind::InSync, Kind::OutOfSync) | (Kind::OutOfSync, Kind::InSync)
    );
    is_opposite
        && later.topics.iter().any(|(topic, partitions)| {
            earlier.topics.get(topic).is_some_and(|others| !others.is_disjoint(partitions))
        })
}

/// Formats the events by day, and then the notes on gaps in the history. Equal events share a line,
/// unless `shows_all` is set. `since` is the start of the time that was asked for.
fn text(answer: Answer, since: Millis, shows_all: bool) -> String {
    let lines = merge_into_lines(answer.events, shows_all);

    let mut text = String::new();
    let mut current_day = String::new();
    // Writing to a string cannot fail.
    for line in &lines {
        let (day, time) = day_and_time(line.event.time);
        if day != current_day {
            let _ = writeln!(text, "{day}, UTC");
            current_day = day;
        }
        let _ = writeln!(text, "{time}  {}", line.text());
    }
    if lines.is_empty() {
        let _ = writeln!(text, "The history has no such event since {} UTC.", iso(since / 1_000));
    }
    for gap in &answer.gaps {
        let _ = writeln!(text, "{gap}");
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    fn node(second: Millis, id: i32, action: &str) -> Event {
        let event = Kind::Node.event(format!("node {id} {action}")).with_node(id);
        Event { time: second * 1_000, ..event }
    }

    fn lines(events: impl Into<Vec<Event>>) -> Vec<String> {
        let shows_all = false;
        merge_into_lines(events.into(), shows_all).iter().map(Line::text).collect()
    }

    #[test]
    fn nodes_share_a_line_only_if_they_were_down_together() {
        let roll = [(1, "stopped"), (1, "started"), (2, "stopped"), (2, "started")];
        assert_eq!(lines(roll.map(|(id, action)| node(0, id, action))).len(), 4);

        let outage = [(1, "stopped"), (2, "stopped"), (1, "started"), (2, "started")];
        assert_eq!(
            lines(outage.map(|(id, action)| node(0, id, action))),
            ["nodes 1, 2 stopped", "nodes 1, 2 started"]
        );
    }

    #[test]
    fn killed_nodes_that_return_one_by_one_keep_their_own_times() {
        assert_eq!(lines([node(0, 1, "started"), node(20, 2, "started")]).len(), 2);
    }

    #[test]
    fn partitions_share_a_line_only_if_they_refused_writes_together() {
        let refused = |number| Kind::OutOfSync.event("refused").with_partition("t", number);
        let accepted = |number| Kind::InSync.event("accepted").with_partition("t", number);
        assert_eq!(lines([refused(0), accepted(0), refused(1), accepted(1)]).len(), 4);
        assert_eq!(
            lines([refused(0), refused(1), accepted(0), accepted(1)]),
            ["t-0, t-1: refused", "t-0, t-1: accepted"]
        );
    }
}
