//! The output of `--list` and `--describe`, for people and for programs. Pure.
//!
//! A *link*, called a cluster mirror in the output, has the settings for reaching a source cluster. A
//! *mirror* is a read-only topic that is copied over it. The link's *sync* copies the rest at
//! intervals, such as settings and the offsets of groups.

use std::collections::BTreeMap;

use serde_json::{Value, json};

use crate::units;
use vltava_protocol::collect::CollectMap;
use vltava_protocol::mirrors::link::{BOOTSTRAP, Link, is_secret};
use vltava_protocol::mirrors::link_sync::SyncStatus;
use vltava_protocol::mirrors::state::{Aside, Described, Handover, Mirror, Phase, State, Status};
use vltava_protocol::types::Millis;
use vltava_tools::tool;

/// A partition counts as lagging if it has not been caught up with its source for this long.
pub(crate) const LAGGING_MS: Millis = 60_000;

/// The sync status of a link, or the reason why it is unknown.
pub(super) type SyncReport = Result<SyncStatus, String>;

/// Escapes control characters as in JSON, except line ends: names and errors from the source must not control the
/// terminal. JSON text keeps its meaning.
pub(crate) fn escaped(text: &str) -> String {
    let mut shown = String::with_capacity(text.len());
    for letter in text.chars() {
        if letter.is_control() && letter != '\n' {
            shown.push_str(&format!("\\u{:04x}", u32::from(letter)))
        } else {
            shown.push(letter)
        }
    }
    shown
}

/// A table without blanks at the ends of its lines.
pub(crate) fn columns(heads: &[&str], rows: &[Vec<String>]) -> String {
    let table = tool::table(heads, rows);
    let lines: Vec<_> = table.lines().map(|line| line.trim_end().replace('\t', "  ")).collect();
    lines.join("\n") + "\n"
}

/// A number, or a dash if it is unknown.
pub(super) fn cell(value: Option<i64>) -> String {
    value.map_or("-".to_owned(), |value| value.to_string())
}

/// The reason why a partition has failed, or makes no progress for now.
pub(crate) fn problem(status: &Status) -> Option<&str> {
    status.stored.failure.as_deref().or(status.problem.as_deref())
}

/// The numbers of a link's topics that are mirrored, and that are stopped.
fn counts(link: &Link, topics: &[Described]) -> (usize, usize) {
    let link_topics = topics.iter().filter(|described| described.mirror.link == link.name);
    let stopped =
        link_topics.clone().filter(|described| described.mirror.phase == Phase::Stopped).count();
    (link_topics.count() - stopped, stopped)
}

pub(super) fn list(links: &[Link], topics: &[Described]) -> String {
    let mut rows = Vec::new();
    for link in links {
        let (mirrored, stopped) = counts(link, topics);
        let source = link.get(BOOTSTRAP).unwrap_or_default().to_owned();
        rows.push(vec![link.name.clone(), mirrored.to_string(), stopped.to_string(), source]);
    }
    columns(&["MIRROR", "MIRRORED-TOPICS", "STOPPED-TOPICS", "SOURCE"], &rows)
}

pub(super) fn list_json(links: &[Link], topics: &[Described]) -> Value {
    let mirrors = links.iter().map(|link| {
        let (mirrored, stopped) = counts(link, topics);
        json!({"name": link.name, "source": link.get(BOOTSTRAP), "mirrored": mirrored, "stopped": stopped})
    });
    json!({"mirrors": mirrors.collect::<Vec<_>>()})
}

/// A link's settings; secrets have no value.
fn settings(link: &Link) -> BTreeMap<&str, Option<&str>> {
    link.settings
        .iter()
        .map(|(key, value)| {
            (key.as_str(), if is_secret(key) { None } else { Some(value.as_str()) })
        })
        .collect_map()
}

/// Formats the results of a link's latest sync runs, below a heading.
pub(super) fn sync_text(link_sync: &SyncReport) -> String {
    let text = match link_sync {
        Ok(status) => status.to_string(),
        Err(why) => format!("unknown: {why}"),
    };
    let lines: Vec<_> = text.lines().map(|line| format!("  {line}\n")).collect();
    format!("sync\n{}", lines.concat())
}

fn sync_json(link_sync: &SyncReport) -> Value {
    let status = match link_sync {
        Ok(status) => status,
        Err(why) => return json!({"error": why}),
    };
    let mut parts = BTreeMap::new();
    for (part, outcome) in &status.parts {
        let outcome = json!({
            "at": outcome.at,
            "seen": outcome.seen,
            "copied": outcome.copied,
            "skipped": outcome.skipped,
            "problem": outcome.problem,
        });
        parts.insert(part.name(), outcome);
    }
    json!({"owner": status.owner, "parts": parts})
}

/// Formats a link for `--describe`: its settings, the state of its sync, a row for each partition of
/// its `topics`, and where recently truncated records are kept.
pub(super) fn text(link: &Link, link_sync: &SyncReport, topics: &[&Described]) -> String {
    let mut text = format!("cluster mirror {}\n", link.name);
    for (key, value) in settings(link) {
        text.push_str(&format!("  {key}={}\n", value.unwrap_or("(hidden)")));
    }
    text.push_str(&sync_text(link_sync));

    let mut rows = Vec::new();
    for Described { topic, mirror, partitions } in topics.iter().copied() {
        rows.extend(partitions.iter().map(|status| {
            vec![
                topic.clone(),
                status.partition.to_string(),
                cell(status.source_end),
                cell(status.end),
                cell(status.lag()),
                status.lag_ms.map_or("-".to_owned(), units::span),
                status.state(mirror.phase).name().to_owned(),
                note(mirror, status),
            ]
        }));
    }
    if rows.is_empty() {
        return format!("{text}\nno topics\n");
    }

    let heads = [
        "TOPIC",
        "PARTITION",
        "SOURCE-OFFSET",
        "DESTINATION-OFFSET",
        "LAG",
        "LAG-TIME",
        "STATE",
        "NOTE",
    ];
    let truncations: String = topics.iter().copied().flat_map(aside_lines).collect();
    format!("{text}\n{}{truncations}", columns(&heads, &rows))
}

/// The column NOTE of a partition: how it was stopped, or else what is wrong with it.
fn note(mirror: &Mirror, status: &Status) -> String {
    if let Some(stop) = &status.stored.stop
        && mirror.phase == Phase::Stopped
    {
        let how = if mirror.is_in_order { "stopped gracefully" } else { "failed over" };
        let writers = if mirror.handover.is_some() {
            format!("; writes go to {}", mirror.writers())
        } else {
            String::new()
        };
        return format!("{how} at offset {}{writers}", stop.at.offset);
    }
    let fallback = if status.leader.is_none() { "its leader does not answer" } else { "" };
    problem(status).unwrap_or(fallback).to_owned()
}

/// For each partition truncated in the last day, a line with the broker and path that hold the removed records.
fn aside_lines(described: &Described) -> impl Iterator<Item = String> {
    described.partitions.iter().filter_map(|status| {
        let topic = &described.topic;
        let Aside { broker, path, .. } = status.stored.aside.as_ref()?;
        Some(format!(
            "{topic}-{}: the truncated records are on broker {broker} in {path}\n",
            status.partition
        ))
    })
}

fn partition_json(mirror: &Mirror, status: &Status) -> Value {
    json!({
        "partition": status.partition,
        "state": status.state(mirror.phase).name(),
        "leader": status.leader,
        "source_offset": status.source_end,
        "destination_offset": status.end,
        "lag": status.lag(),
        "lag_ms": status.lag_ms,
        "contact_at": status.contact_at,
        "bytes": status.bytes,
        "problem": problem(status),
        "stopped_at": status.stored.stop.as_ref().map(|stop| stop.at.offset),
        "aside": status.stored.aside.as_ref().map(|Aside { broker, path, until }| {
            json!({"broker": broker, "path": path, "until": until})
        }),
    })
}

fn topic_json(Described { topic, mirror, partitions }: &Described) -> Value {
    let partitions = partitions.iter().map(|status| partition_json(mirror, status));
    json!({
        "topic": topic,
        "phase": mirror.phase.name(),
        "in_order": mirror.is_in_order,
        "handover": mirror.handover.map(Handover::name),
        "partitions": partitions.collect::<Vec<_>>(),
    })
}

pub(super) fn json(link: &Link, link_sync: &SyncReport, topics: &[&Described]) -> Value {
    let topics: Vec<_> = topics.iter().copied().map(topic_json).collect();
    json!({"name": link.name, "settings": settings(link), "copier": sync_json(link_sync), "topics": topics})
}

/// A line about the first failing part of a link's sync; none if no part fails.
pub(super) fn sync_problem(link: &str, status: &SyncStatus) -> Option<String> {
    status.parts.iter().find_map(|(part, outcome)| {
        Some(format!("the sync of {link} fails for {}: {}", part.name(), outcome.problem.as_ref()?))
    })
}

/// A line about a topic's first failed partition, or else about the one that lags most; none if the topic is healthy.
pub(super) fn problem_line(described: &Described) -> Option<String> {
    let Described { topic, mirror, partitions } = described;
    let place = |status: &Status| format!("{topic}-{} from {}", status.partition, mirror.link);
    if let Some(failed) =
        partitions.iter().find(|status| status.state(mirror.phase) == State::Failed)
    {
        return Some(format!("{} has failed: {}", place(failed), problem(failed)?));
    }
    let last = partitions.iter().max_by_key(|status| status.lag_ms)?;
    let ms = last.lag_ms.filter(|ms| *ms >= LAGGING_MS && mirror.phase != Phase::Paused)?;
    let why = problem(last).map(|why| format!(": {why}")).unwrap_or_default();
    Some(format!("{} is {} behind{why}", place(last), units::span(ms)))
}
