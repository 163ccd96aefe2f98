//! Says what a stop waits for, what it has lost, and what a start or a recovery would cut. Pure.

use std::collections::BTreeMap;

use serde::Serialize;
use serde_json::{Value, json};

use super::report::{cell, columns, problem};
use crate::client::mirrors::state::{Described, Phase, Status, Stop};
use crate::types::PartitionId;

/// The most partitions in a list of what a stop waits for.
const LISTED_MAX: usize = 10;

/// The records that a partition has, and its new source has not.
#[derive(Serialize)]
pub(super) struct Cut {
    pub(super) topic: String,
    pub(super) partition: PartitionId,
    pub(super) records: i64,
}

impl Cut {
    /// The cuts in the preview of a topic.
    pub(super) fn all(topic: &str, lost: BTreeMap<PartitionId, i64>) -> Vec<Self> {
        let lost = lost.into_iter().filter(|(_, records)| *records > 0);
        lost.map(|(partition, records)| Self { topic: topic.to_owned(), partition, records })
            .collect()
    }
}

fn cut_lines(cuts: &[Cut], is_allowed: bool) -> String {
    let verb = if is_allowed { "loses" } else { "would lose" };
    let line = |Cut { topic, partition, records }: &Cut| {
        let noun = if *records == 1 { "record" } else { "records" };
        format!("{topic}-{partition} {verb} its last {records} {noun}, which the source lacks\n")
    };
    cuts.iter().map(line).collect::<Vec<_>>().concat()
}

/// The cuts of a recovery, which makes them or not.
pub(super) fn of_recovery(cuts: &[Cut], is_allowed: bool) -> String {
    let mut text = cut_lines(cuts, is_allowed);
    if !is_allowed && !cuts.is_empty() {
        text.push_str("save what you need: --recover --truncate cuts them\n");
    }
    text
}

/// The cuts of a start, which is allowed to make them or not.
pub(super) fn cuts(cuts: &[Cut], is_allowed: bool) -> String {
    let mut text = cut_lines(cuts, is_allowed);
    if !is_allowed {
        text.push_str("nothing is started or cut: save what you need, then add --truncate\n");
    }
    text
}

/// Whether a topic is stopped, and each of its leaders knows that.
pub(super) fn is_writable(topic: &Described) -> bool {
    topic.mirror.phase == Phase::Stopped && topic.partitions.iter().all(|it| it.leader.is_some())
}

/// Those of `stopped` that are not in order, and were not stopped `before` the command.
pub(super) fn unconfirmed(before: &[Described], stopped: &[Described]) -> Vec<String> {
    let was_running =
        |name: &str| before.iter().any(|it| it.topic == name && it.mirror.phase != Phase::Stopped);
    let found = stopped.iter().filter(|it| !it.mirror.is_in_order && was_running(&it.topic));
    found.map(|it| it.topic.clone()).collect()
}

/// The reason why a partition holds up the stop of its topic; none if it does not.
fn wait(phase: Phase, status: &Status) -> Option<String> {
    let stop = status.stored.stop.as_ref();
    let why = match (phase, problem(status), status.lag()) {
        _ if status.leader.is_none() => "its leader does not answer".to_owned(),
        (Phase::Stopped, ..) => return None,
        (Phase::Sealing, ..) if stop.is_some_and(|stop| stop.is_sealed) => return None,
        (Phase::Sealing, problem, _) => {
            problem.unwrap_or("enough replicas must have the markers of the stop").to_owned()
        }
        (Phase::Mirroring | Phase::Paused, ..) => "the stop was called off".to_owned(),
        (_, Some(problem), _) => problem.to_owned(),
        (_, None, Some(lag @ 1..)) => format!("its lag is {lag}: do producers still write there?"),
        (_, None, _) => "the source must confirm its end".to_owned(),
    };
    Some(why)
}

/// A line for each partition that holds up a stop. Those that only wait for others come last.
pub(super) fn waits(topics: &[Described]) -> String {
    let mut lines = Vec::new();
    for Described { topic, mirror, partitions } in topics {
        lines.extend(partitions.iter().filter_map(|status| {
            let line = format!("  {topic}-{}: {}\n", status.partition, wait(mirror.phase, status)?);
            Some((status.stored.stop.is_some(), line))
        }));
    }
    lines.sort_by_key(|(has_ended, _)| *has_ended);
    let mut text: String = lines.iter().take(LISTED_MAX).map(|(_, line)| line.as_str()).collect();
    if lines.len() > LISTED_MAX {
        text.push_str(&format!("  and {} more: --describe has all\n", lines.len() - LISTED_MAX));
    }
    text
}

/// The offsets that the source is known to have had behind the stop; none if its end was never seen.
fn known_lost(topic: &Described, stop: &Stop) -> Option<i64> {
    match topic.mirror.is_in_order {
        true => Some(0),
        false => Some(stop.source_end?.saturating_sub(stop.at.offset).max(0)),
    }
}

fn stops(topic: &Described) -> impl Iterator<Item = (PartitionId, &Stop)> {
    topic.partitions.iter().filter_map(|it| Some((it.partition, it.stored.stop.as_ref()?)))
}

fn total(topics: &[Described]) -> i64 {
    let lost = |topic: &Described| -> i64 {
        stops(topic).filter_map(|(_, stop)| known_lost(topic, stop)).sum()
    };
    topics.iter().map(lost).sum()
}

/// The result of stops, for people.
pub(super) fn text(topics: &[Described]) -> String {
    if topics.is_empty() {
        return String::new();
    }
    let mut rows = Vec::new();
    for topic in topics {
        rows.extend(stops(topic).map(|(partition, stop)| {
            vec![
                topic.topic.clone(),
                partition.to_string(),
                stop.at.offset.to_string(),
                cell(stop.source_end),
                known_lost(topic, stop).map_or("unknown".to_owned(), |lost| lost.to_string()),
                stop.aborted_count.to_string(),
            ]
        }));
    }
    let heads =
        ["TOPIC", "PARTITION", "STOPPED-AT", "SOURCE-OFFSET", "KNOWN-LOST", "ABORTED-TRANSACTIONS"];
    let verdict = match topics.iter().all(|topic| topic.mirror.is_in_order) {
        true => "Stopped in order: the source has confirmed that all its records are here.\n\
                 What is written there from now on is not copied.\n"
            .to_owned(),
        false => format!(
            "Failed over. Records known to be lost: {}. Markers of transactions count as records.\n\
             What the source took after the last contact is unknown, and is lost too: all from STOPPED-AT on.\n\
             Transactions that were open at STOPPED-AT are aborted here, even if the source has committed them.\n",
            total(topics)
        ),
    };
    format!("{}\n{verdict}These topics accept writes now.\n", columns(&heads, &rows))
}

/// The same for programs.
pub(super) fn json(topics: &[Described]) -> Value {
    let topic = |topic: &Described| {
        let partitions = stops(topic).map(|(partition, stop)| {
            let aborted = stop.aborted.iter();
            let aborted =
                aborted.map(|(id, first)| json!({"producer_id": id, "first_offset": first}));
            json!({
                "partition": partition,
                "stopped_at": stop.at.offset,
                "source_offset": stop.source_end,
                "known_lost": known_lost(topic, stop),
                "aborted_transactions": stop.aborted_count,
                "aborted": aborted.collect::<Vec<_>>(),
            })
        });
        let partitions: Vec<_> = partitions.collect();
        json!({"topic": topic.topic, "in_order": topic.mirror.is_in_order, "partitions": partitions})
    };
    json!({
        "topics": topics.iter().map(topic).collect::<Vec<_>>(),
        "known_lost": total(topics),
        "is_loss_complete": !topics.is_empty() && topics.iter().all(|topic| topic.mirror.is_in_order),
    })
}
