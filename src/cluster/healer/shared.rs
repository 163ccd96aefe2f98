//! The values that the healer's parts in one node pass to each other. They outlive the actors.

use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::Mutex;

use super::machine::Status;
use crate::types::{Millis, NodeId};
use crate::wire::codec::UnknownTags;

/// The number of the tagged field of a heartbeat that has a report.
const TAG: u32 = 30_306;
/// The longest report that is kept.
const REPORT_BYTES_MAX: usize = 8 << 20;

/// See the module.
#[derive(Debug, Default)]
pub struct Shared {
    /// This broker's report, until a heartbeat takes it.
    outgoing: Mutex<Option<Arc<str>>>,
    /// The latest report of each broker, with the time of its arrival.
    reports: Mutex<BTreeMap<NodeId, (Millis, Arc<str>)>>,
    /// The outcome of the latest step; none unless this node is the active controller.
    pub status: Mutex<Option<Status>>,
}

impl Shared {
    /// Takes the report of this broker: for its next heartbeat, and for a healer in the same node.
    pub fn offer_report(&self, broker: NodeId, report: &str, now: Millis) {
        let report: Arc<str> = report.into();
        self.reports.lock().insert(broker, (now, report.clone()));
        *self.outgoing.lock() = Some(report);
    }

    /// Adds the waiting report to the tagged fields of a heartbeat.
    pub fn attach_report(&self, tags: &mut UnknownTags) {
        if let Some(report) = self.outgoing.lock().take() {
            tags.push(TAG, report.as_bytes());
        }
    }

    /// Keeps the report in the tagged fields of a registered broker's heartbeat, if there is one.
    pub fn keep_report(&self, broker: NodeId, tags: &UnknownTags, now: Millis) {
        let found = tags.iter().find(|(tag, body)| *tag == TAG && body.len() <= REPORT_BYTES_MAX);
        if let Some(report) = found.and_then(|(_, body)| str::from_utf8(body).ok()) {
            self.reports.lock().insert(broker, (now, report.into()));
        }
    }

    /// The reports that have arrived since `oldest`. Forgets the others.
    pub fn reports_since(&self, oldest: Millis) -> Vec<(NodeId, Arc<str>)> {
        let mut reports = self.reports.lock();
        reports.retain(|_, (at, _)| *at >= oldest);
        reports.iter().map(|(id, (_, report))| (*id, report.clone())).collect()
    }
}
