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
/// The longest pause between the parts of one line: equal events of several nodes or partitions, and a group's.
const TOGETHER_MS: Millis = 30_000;
const REPEATED_MS: Millis = 30 * 60_000;
/// The number of the latest lines that an event may join.
const COMPARED_MAX: usize = 200;

/// Runs the command and returns the exit code.
pub(crate) fn run(args: &[String]) -> i32 {
    command::run(&TOOL, args, show)
}

async fn show(parsed: &Parsed, cluster: &mut Cluster) -> Result<i32, Failure> {
    let now = Clock::System.now();
    let moment = |option: &str| {
        let misread = || {
            Failure::misread(format!(
                "--{option} needs an age such as 12h, or a time such as 2027-01-31T03:00"
            ))
        };
        parsed.value(option).map(|text| parse_moment(text, now).ok_or_else(misread)).transpose()
    };
    let until = moment("until")?;
    let since = moment("since")?.unwrap_or(until.unwrap_or(now) - SINCE_MS);
    if until.is_some_and(|until| until < since) {
        return Err(Failure::misread("--until is earlier than --since"));
    }
    let [topic, group, user] =
        ["topic", "group", "user"].map(|it| parsed.value(it).map(str::to_owned));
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

/// Events that say the same.
struct Line {
    event: Event,
    times: usize,
    last: Millis,
}

impl Line {
    fn absorb(&mut self, event: &Event) -> bool {
        let pause_ms = event.time.saturating_sub(self.last);
        let own = &mut self.event;
        let is_same =
            own.is_like(event) && (&own.topics, &own.members) == (&event.topics, &event.members);
        match event.kind {
            Kind::Rebalance if is_same && pause_ms <= REPEATED_MS => self.times += 1,
            _ if pause_ms > TOGETHER_MS => return false,
            // Each node notices a gap.
            Kind::Gap if is_same => {}
            Kind::InSync | Kind::OutOfSync if own.absorb(event) => {}
            Kind::Node
                if own.brokers.is_disjoint(&event.brokers)
                    && deed(event).is_some_and(|it| deed(own) == Some(it)) =>
            {
                own.brokers.extend(&event.brokers);
            }
            _ => return false,
        }
        self.last = event.time;
        true
    }

    fn text(&self) -> String {
        match deed(&self.event) {
            Some((role, deed)) if self.event.brokers.len() > 1 => {
                format!("{role}s {} {deed}", list(&self.event.brokers))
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

/// The words before and after the id in the start or the stop of a node, which fit several nodes too.
fn deed(event: &Event) -> Option<(&str, &str)> {
    let (role, rest) = event.text.split_once(' ')?;
    let (_, deed) = rest.split_once(' ')?;
    let is_plain = event.kind == Kind::Node && event.topics.is_empty() && event.more == 0;
    (is_plain && !deed.contains("because")).then_some((role, deed))
}

fn day_and_time(time: Millis) -> (String, String) {
    let text = iso(time / 1_000);
    let (day, time) = text.split_once('T').unwrap_or_default();
    (day.to_owned(), time.to_owned())
}

fn text(answer: Answer, since: Millis, all: bool) -> String {
    let mut lines = Vec::<Line>::new();
    for event in answer.events {
        // An event joins no line before another one of its node: a return would stand before the loss.
        let is_between = |line: &Line| {
            event.kind != Kind::Rebalance && !line.event.brokers.is_disjoint(&event.brokers)
        };
        let latest = lines
            .iter()
            .rev()
            .take(COMPARED_MAX)
            .position(is_between)
            .map_or(COMPARED_MAX, |at| at + 1);
        if all || !lines.iter_mut().rev().take(latest).any(|line| line.absorb(&event)) {
            lines.push(Line { times: 1, last: event.time, event });
        }
    }
    let mut text = String::new();
    let mut today = String::new();
    // Writing to a string cannot fail.
    for line in &lines {
        let (day, time) = day_and_time(line.event.time);
        if day != today {
            let _ = writeln!(text, "{day}, UTC");
            today = day;
        }
        let _ = writeln!(text, "{time}  {}", line.text());
    }
    if lines.is_empty() {
        let _ = writeln!(text, "The history has no such event since {} UTC.", iso(since / 1_000));
    }
    answer.gaps.iter().fold(text, |text, gap| text + gap + "\n")
}
