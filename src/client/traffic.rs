//! Counts requests, responses and connections by address, for the tools that print a client's metrics.

use std::collections::BTreeMap;
use std::time::Instant;

use parking_lot::Mutex;

use crate::meter::Meter;

/// The counters of one address.
#[derive(Clone, Copy, Debug, Default)]
pub struct Counts {
    /// Requests, and their sizes in bytes.
    pub requests: Meter,
    /// Responses, and their sizes in bytes.
    pub responses: Meter,
    /// Connections that were opened.
    pub(crate) opened: Meter,
    /// Connections that were closed.
    pub(crate) closed: Meter,
}

/// The request, response and connection counters of a client, by address.
#[derive(Debug, Default)]
pub struct Traffic {
    /// The total, and the counters of each address.
    counts: Mutex<(Counts, BTreeMap<String, Counts>)>,
}

impl Traffic {
    fn count(&self, address: &str, meter: impl Fn(&mut Counts) -> &mut Meter, value: f64) {
        let now = Instant::now();
        let (total, by_address) = &mut *self.counts.lock();
        meter(total).record(now, value);
        match by_address.get_mut(address) {
            Some(counts) => meter(counts).record(now, value),
            None => meter(by_address.entry(address.to_owned()).or_default()).record(now, value),
        }
    }

    /// Counts a request.
    pub(crate) fn request(&self, address: &str, bytes: usize) {
        self.count(address, |counts| &mut counts.requests, bytes as f64);
    }

    /// Counts a response.
    pub(crate) fn response(&self, address: &str, bytes: usize) {
        self.count(address, |counts| &mut counts.responses, bytes as f64);
    }

    /// Counts an opened connection.
    pub(crate) fn opened(&self, address: &str) {
        self.count(address, |counts| &mut counts.opened, 1.0);
    }

    /// Counts a closed connection.
    pub(crate) fn closed(&self, address: &str) {
        self.count(address, |counts| &mut counts.closed, 1.0);
    }

    /// The total, and the counters of each address.
    pub fn counts(&self) -> (Counts, BTreeMap<String, Counts>) {
        self.counts.lock().clone()
    }
}
