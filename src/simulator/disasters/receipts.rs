//! The records that producers have reported as delivered, and what the cluster owes for each after
//! a simulated disaster. A record is *set aside* if a broker keeps it in a folder that it does not
//! serve.

use std::collections::{BTreeMap, BTreeSet};

use crate::counts::Event;
use crate::event_log::EventLog;
use vltava_protocol::collect::CollectMap;
use vltava_protocol::error::ErrorCode;
use vltava_protocol::types::{Offset, TopicPartition};

/// A set of records, identified by their values, which are unique.
pub(super) type Values = BTreeSet<String>;

/// What the cluster owes for a delivered record, the weakest duty first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Duty {
    /// The record may be missing, because the disaster has taken it from all disks.
    Nothing,
    /// The record must be served, or else be set aside and reported.
    Keep,
    /// The record must be served.
    Serve,
}

/// The delivery report for one record.
struct Receipt {
    tp: TopicPartition,
    value: String,
    /// None if only a later batch has confirmed the record.
    offset: Option<Offset>,
    duty: Duty,
}

/// All delivery reports of a run.
pub(crate) struct Receipts {
    event_log: EventLog,
    receipts: Vec<Receipt>,
    /// The records that each event has taken from the disks, and the duty that remains.
    losses: Vec<(Values, Duty)>,
}

impl Receipts {
    pub(super) const fn new(event_log: EventLog) -> Self {
        Self { event_log, receipts: Vec::new(), losses: Vec::new() }
    }

    /// The number of events so far in which disks may have lost records.
    pub(crate) const fn losses(&self) -> usize {
        self.losses.len()
    }

    /// Notes a delivered record. `losses` is what `losses()` returned when the record was sent: the
    /// producer may report it only after a further loss, which then lowers the duty for it too.
    pub(crate) fn add(
        &mut self,
        tp: &TopicPartition,
        value: String,
        offset: Option<Offset>,
        losses: usize,
    ) {
        let duty = self.losses[losses..]
            .iter()
            .filter(|(lost, _)| lost.contains(&value))
            .map(|(_, duty)| *duty)
            .fold(Duty::Serve, Duty::min);
        self.receipts.push(Receipt { tp: tp.clone(), value, offset, duty });
    }

    /// Notes a producer that cannot go on. Only the loss of its earlier records explains that.
    pub(crate) fn give_up(&self, tp: &TopicPartition, producer: i64, code: ErrorCode) {
        let prefix = format!("{producer}/");
        let text = format!("producer {producer} got {code:?} for {tp}");
        let has_lost_records = self
            .receipts
            .iter()
            .any(|receipt| receipt.duty < Duty::Serve && receipt.value.starts_with(&prefix));
        if has_lost_records {
            self.event_log.note(text);
        } else {
            self.event_log.report_violation(text);
        }
    }

    /// Lowers the duty for the records that were on the disks `before` an event, and are not among those `left`.
    pub(super) fn lower_duty(&mut self, before: &Values, left: &Values, duty: Duty) {
        for receipt in &mut self.receipts {
            if before.contains(&receipt.value) && !left.contains(&receipt.value) {
                receipt.duty = duty.min(receipt.duty);
            }
        }
        self.losses.push((before - left, duty));
    }

    /// Checks that the cluster has done its duty for each delivered record of a partition, and
    /// reports the first record for which it has not.
    ///
    /// `served` has the records that the partition serves, `aside` those that are set aside on any
    /// disk, and `reported` those that are set aside on a node that reports it.
    pub(super) fn compare(
        &self,
        tp: &TopicPartition,
        served: &BTreeMap<Offset, String>,
        aside: &Values,
        reported: &Values,
    ) {
        let served_offsets = served.iter().map(|(offset, value)| (value, *offset)).collect_map();
        let receipts = self.receipts.iter().filter(|receipt| receipt.tp == *tp);
        for Receipt { value, offset, duty, .. } in receipts {
            let outcome = match (served_offsets.get(value), duty) {
                (Some(served_at), _) if offset.is_some_and(|offset| offset != *served_at) => {
                    Err("has another offset")
                }
                (Some(_), _) => Ok(Event::ServedRecord),
                (None, Duty::Nothing) => Ok(Event::DestroyedRecord),
                (None, _) if !aside.contains(value) => Err("is lost"),
                (None, Duty::Serve) => Err("is set aside instead of being served"),
                (None, Duty::Keep) if reported.contains(value) => Ok(Event::RecordAside),
                (None, Duty::Keep) => Err("is set aside, which no node reports"),
            };

            match outcome {
                Ok(event) => self.event_log.count(event, 1),
                Err(fate) => {
                    // A batch that was confirmed only by the success of a later one has no offset.
                    let how =
                        offset.map_or("with a later batch".to_owned(), |at| format!("at {at}"));
                    self.event_log
                        .report_violation(format!("{tp}: {value} was delivered {how}, and {fate}"));
                    return;
                }
            }
        }
    }
}
