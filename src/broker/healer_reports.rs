//! The values that the healer (`src/healer`) exchanges with heartbeats and DescribeQuorum. They outlive the actors.

use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::Mutex;

use vltava_protocol::extensions::tag;
use vltava_protocol::healer::Status;
use vltava_protocol::types::{Millis, NodeId};
use vltava_protocol::wire::codec::UnknownTags;

/// The longest report that is kept.
const REPORT_BYTES_MAX: usize = 8 << 20;

/// A broker's report of its load, as it arrived.
#[derive(Debug)]
struct Report {
    arrived: Millis,
    /// The epoch of the sender's registration; none for the broker in this node.
    epoch: Option<i64>,
    text: Arc<str>,
}

/// The brokers' reports and the healer's status, shared within a node.
#[derive(Debug, Default)]
pub struct HealerReports {
    /// This broker's report, until a heartbeat takes it.
    outgoing: Mutex<Option<Arc<str>>>,
    reports: Mutex<BTreeMap<NodeId, Report>>,
    /// The outcome of the healer's latest run; none unless this node is the active controller.
    pub status: Mutex<Option<Status>>,
}

impl HealerReports {
    /// Stores this broker's load report for its next heartbeat, and for a healer in the same node.
    pub fn offer_report(&self, broker: NodeId, report: &str, now: Millis) {
        let report: Arc<str> = report.into();
        self.reports
            .lock()
            .insert(broker, Report { arrived: now, epoch: None, text: report.clone() });
        *self.outgoing.lock() = Some(report);
    }

    /// Adds the waiting report to the tagged fields of a heartbeat.
    pub(crate) fn attach_report(&self, tags: &mut UnknownTags) {
        if let Some(report) = self.outgoing.lock().take() {
            tags.push(tag::LOAD, report.as_bytes());
        }
    }

    /// Keeps the report in the tagged fields of a registered broker's heartbeat, if there is one.
    pub fn keep_report(&self, broker: NodeId, epoch: i64, tags: &UnknownTags, now: Millis) {
        let body = tags.get(tag::LOAD).filter(|body| body.len() <= REPORT_BYTES_MAX);
        if let Some(report) = body.and_then(|body| str::from_utf8(body).ok()) {
            self.reports
                .lock()
                .insert(broker, Report { arrived: now, epoch: Some(epoch), text: report.into() });
        }
    }

    /// The load reports that have arrived since `oldest`, from the current incarnation of each broker: a restarted
    /// broker may have another disk, or run Apache Kafka. Drops all other reports.
    pub fn reports_since(
        &self,
        oldest: Millis,
        epoch_of: impl Fn(NodeId) -> Option<i64>,
    ) -> Vec<(NodeId, Arc<str>)> {
        let mut reports = self.reports.lock();
        reports.retain(|id, report| {
            report.arrived >= oldest && (report.epoch.is_none() || report.epoch == epoch_of(*id))
        });
        reports.iter().map(|(id, report)| (*id, report.text.clone())).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_report_is_dropped_when_its_broker_restarts() {
        let broker = HealerReports::default();
        let controller = HealerReports::default();
        let mut tags = UnknownTags::default();
        broker.offer_report(3, "9 8", 0);
        broker.attach_report(&mut tags);
        controller.keep_report(3, 70, &tags, 0);
        assert_eq!(controller.reports_since(0, |_| Some(70)).len(), 1);
        assert!(controller.reports_since(0, |_| Some(71)).is_empty());
        assert_eq!(broker.reports_since(0, |_| Some(71)).len(), 1);
        assert!(broker.reports_since(1, |_| Some(71)).is_empty());
    }
}
