//! Reports on mirrors: what a stop waits for, what it lost, and what a start or a recovery would truncate. Pure.
//!
//! A mirror is a read-only topic that is copied from a source cluster over a *link*. Stopping it makes
//! it writable: either *gracefully*, after the source's last records, or at once, in a *failover*. To
//! *fence* the source is to make it refuse writes.

use std::collections::BTreeMap;

use serde::Serialize;
use serde_json::{Value, json};

use super::report::{cell, columns, problem};
use crate::command::counted;
use vltava_protocol::mirrors::state::{Described, Handover, Loss, Phase, Status, Stop};
use vltava_protocol::types::PartitionId;

/// The most partitions listed as holding up a mirror's stop.
const LISTED_MAX: usize = 10;

const ASIDE: &str = "truncated records stay on their leader's disk for a day, for dump-log: --describe says where\n";

/// The records of a mirrored partition that its source lacks, and that would be truncated.
#[derive(Serialize)]
pub(super) struct Cut {
    pub(super) topic: String,
    pub(super) partition: PartitionId,
    pub(super) records: i64,
    /// How many of the truncated records are older than all records of the source.
    head: i64,
    /// Whether the partition is copied again from its start.
    whole: bool,
}

impl Cut {
    /// The truncations that a preview reports for a topic's partitions.
    pub(super) fn from_preview(topic: &str, lost: BTreeMap<PartitionId, Loss>) -> Vec<Self> {
        let cuts = lost.into_iter().map(|(partition, loss)| Self {
            topic: topic.to_owned(),
            partition,
            records: loss.total(),
            head: loss.head,
            whole: loss.is_whole,
        });
        cuts.filter(|cut| cut.records > 0).collect()
    }

    /// Describes, for the user, the records that the truncation removes.
    fn parts(&self) -> String {
        let head = record_count(self.head);
        let tail = record_count(self.records - self.head);
        match self.head {
            _ if self.whole => format!("its {tail}, to be copied again from the source"),
            0 => format!("its last {tail}, which the source lacks"),
            _ if self.head == self.records => format!("its first {head}, which the source lacks"),
            _ => format!("its first {head} and its last {tail}, which the source lacks"),
        }
    }
}

fn record_count(count: i64) -> String {
    format!("{count} record{}", if count == 1 { "" } else { "s" })
}

fn cut_lines(cuts: &[Cut], is_allowed: bool) -> String {
    let verb = if is_allowed { "loses" } else { "would lose" };
    let mut text: String = cuts
        .iter()
        .map(|cut| format!("{}-{} {verb} {}\n", cut.topic, cut.partition, cut.parts()))
        .collect();
    if is_allowed && !cuts.is_empty() {
        text.push_str(ASIDE);
    }
    text
}

/// The message about the records that `--recover` truncates, or would truncate if that were allowed.
pub(super) fn recovery_text(cuts: &[Cut], is_allowed: bool) -> String {
    let mut text = cut_lines(cuts, is_allowed);
    if !is_allowed && !cuts.is_empty() {
        text.push_str("save what you need: --recover --truncate removes them\n");
    }
    text
}

/// The message about the records that `--start` truncates, or would truncate if that were allowed.
pub(super) fn start_text(cuts: &[Cut], is_allowed: bool) -> String {
    let mut text = cut_lines(cuts, is_allowed);
    if !is_allowed {
        text.push_str("nothing is started or truncated: save what you need, then add --truncate\n");
    }
    if !is_allowed && cuts.iter().any(|cut| cut.head > 0) {
        text.push_str(
            "to keep the first records, give the link mirror.topic.properties.exclude=retention.*,cleanup.policy\n",
        );
    }
    text
}

/// Whether a topic's mirroring is stopped, and all its partition leaders know that.
pub(super) fn is_writable(topic: &Described) -> bool {
    topic.mirror.phase == Phase::Stopped
        && topic.partitions.iter().all(|status| status.leader.is_some())
}

/// The topics of `stopped` that did not stop gracefully, and were not stopped `before` the command.
pub(super) fn unconfirmed(before: &[Described], stopped: &[Described]) -> Vec<String> {
    let running = before.iter().filter(|described| described.mirror.phase != Phase::Stopped);
    let was_running: Vec<_> = running.map(|described| &described.topic).collect();
    let ungraceful = stopped.iter().filter(|described| {
        !described.mirror.is_in_order && was_running.contains(&&described.topic)
    });
    ungraceful.map(|described| described.topic.clone()).collect()
}

/// The reason why a partition holds up the stop of its topic; none if it does not.
fn wait_reason(phase: Phase, status: &Status) -> Option<String> {
    let stop = status.stored.stop.as_ref();
    let why = match (phase, problem(status), status.lag()) {
        _ if status.leader.is_none() => "its leader does not answer".to_owned(),
        (Phase::Stopped, ..) => return None,
        (Phase::Sealing, ..) if stop.is_some_and(|stop| stop.is_sealed) => return None,
        (Phase::Sealing, problem, _) => {
            problem.unwrap_or("the stop markers are not on enough replicas yet").to_owned()
        }
        (Phase::Mirroring | Phase::Paused, ..) => "the stop was cancelled".to_owned(),
        (_, Some(problem), _) => problem.to_owned(),
        (_, None, Some(lag @ 1..)) => format!("its lag is {lag}: do producers still write there?"),
        (_, None, _) => "the source has not confirmed its end offset yet".to_owned(),
    };
    Some(why)
}

/// A line for each partition that holds up a mirror's stop. Those that only wait for other partitions come last.
pub(super) fn waits(topics: &[Described]) -> String {
    let mut lines = Vec::new();
    for Described { topic, mirror, partitions } in topics {
        for status in partitions {
            if let Some(why) = wait_reason(mirror.phase, status) {
                let line = format!("  {topic}-{}: {why}\n", status.partition);
                lines.push((status.stored.stop.is_some(), line));
            }
        }
    }
    lines.sort_by_key(|(has_ended, _)| *has_ended);
    let mut text: String = lines.iter().take(LISTED_MAX).map(|(_, line)| line.as_str()).collect();
    if lines.len() > LISTED_MAX {
        text.push_str(&format!("  and {} more: --describe has all\n", lines.len() - LISTED_MAX));
    }
    text
}

/// The number of offsets that the source is known to have had after the stop offset; none if its end was never seen.
fn known_lost(topic: &Described, stop: &Stop) -> Option<i64> {
    if topic.mirror.is_in_order {
        Some(0)
    } else {
        Some(stop.source_end?.saturating_sub(stop.at.offset).max(0))
    }
}

fn stops(topic: &Described) -> impl Iterator<Item = (PartitionId, &Stop)> {
    topic
        .partitions
        .iter()
        .filter_map(|status| Some((status.partition, status.stored.stop.as_ref()?)))
}

fn total(topics: &[Described]) -> i64 {
    topics
        .iter()
        .flat_map(|topic| stops(topic).filter_map(|(_, stop)| known_lost(topic, stop)))
        .sum()
}

/// Formats the outcome of stopping mirrored topics as text: a table of where each partition has
/// stopped, what is known to be lost, and whether the source still takes writes.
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

    // `is_in_order` means a graceful stop, in which the source has confirmed its last offsets.
    let verdict = if topics.iter().all(|topic| topic.mirror.is_in_order) {
        "Stopped gracefully: the source has confirmed that all its records are here.\nRecords written there from \
         now on are not copied.\n"
            .to_owned()
    } else {
        format!(
            "Failed over. Records known to be lost: {}. Markers of transactions count as records.\nAny records that \
             the source accepted after the last contact are lost too: all from STOPPED-AT on.\nTransactions that were \
             open at STOPPED-AT are aborted here, even if the source has committed them.\n",
            total(topics)
        )
    };
    // Even a graceful stop does not bring the records that retention has deleted, nor the fields
    // that the source has hidden (masked) from the link's user.
    let caveats: String = topics
        .iter()
        .flat_map(expired_lines)
        .chain(topics.iter().filter_map(masked_line))
        .collect();

    // A topic's `handover` says whether the source refuses writes to it now. If the topics differ,
    // print the first of these texts that applies, which is the one that needs the most care.
    let fence_notices = [
        (Handover::Unfenced, "The source cannot be fenced: keep its producers away from it.\n"),
        (
            Handover::FenceDue,
            "Keep the link: it fences a source that runs Vltava as soon as it reaches it.\n",
        ),
        (Handover::Fenced, "The source is fenced, and keeps its records.\n"),
    ];
    let handovers: Vec<_> = topics.iter().filter_map(|topic| topic.mirror.handover).collect();
    let fence_notice = fence_notices
        .into_iter()
        .find(|(handover, _)| handovers.contains(handover))
        .map_or("", |(_, text)| text);
    format!(
        "{}\n{verdict}{caveats}{fence_notice}These topics accept writes now.\n",
        columns(&heads, &rows)
    )
}

/// The number of the source's oldest offsets that retention had deleted at the destination; none after a failover.
fn expired(topic: &Described, partition: PartitionId) -> Option<i64> {
    let status = topic.partitions.iter().find(|status| status.partition == partition)?;
    if topic.mirror.is_in_order { Some(status.stored.expired.unwrap_or(0)) } else { None }
}

fn expired_lines(topic: &Described) -> impl Iterator<Item = String> {
    stops(topic).filter_map(|(partition, _)| {
        let name = &topic.topic;
        let count = expired(topic, partition).filter(|count| *count > 0)?;
        Some(format!("Retention has deleted the first {count} of the source's records in {name}-{partition}.\n"))
    })
}

/// The line for a topic with records that the source has masked.
pub(super) fn masked_line(Described { topic, partitions, .. }: &Described) -> Option<String> {
    let mut masked =
        partitions.iter().filter_map(|status| Some((status.partition, status.stored.masked_from?)));
    let (partition, offset) = masked.next()?;
    let count = 1 + masked.count();
    Some(format!(
        "In {} of {topic}, records lack the fields that the source has masked: in {topic}-{partition} from offset \
         {offset} on.\n",
        counted(count, "partition")
    ))
}

/// The outcome of stopping one mirrored topic, with each partition that has stopped.
fn topic_json(topic: &Described) -> Value {
    let mut partitions = Vec::new();
    for (partition, stop) in stops(topic) {
        let aborted = stop
            .aborted
            .iter()
            .map(|(id, first)| json!({"producer_id": id, "first_offset": first}));
        partitions.push(json!({
            "partition": partition,
            "stopped_at": stop.at.offset,
            "source_offset": stop.source_end,
            "known_lost": known_lost(topic, stop),
            "expired": expired(topic, partition),
            "aborted_transactions": stop.aborted_count,
            "aborted": aborted.collect::<Vec<_>>(),
        }));
    }

    let is_masked = topic.partitions.iter().any(|status| status.stored.masked_from.is_some());
    json!({"topic": topic.topic, "in_order": topic.mirror.is_in_order, "masked": is_masked, "partitions": partitions})
}

/// Formats the outcome of stopping mirrored topics as JSON.
pub(super) fn json(topics: &[Described]) -> Value {
    json!({
        "topics": topics.iter().map(topic_json).collect::<Vec<_>>(),
        "known_lost": total(topics),
        "is_loss_complete": !topics.is_empty() && topics.iter().all(|topic| topic.mirror.is_in_order),
    })
}
