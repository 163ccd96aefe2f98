//! Transactions that wait for their coordinator's verification, or for their end markers.

use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};

use parking_lot::Mutex;

use crate::histogram::{self, Counts, Histogram};
use crate::{Family, Sample};
use vltava_protocol::types::Millis;

/// The shortest period of the quantiles, if there was a scrape that long ago, in ms.
const WINDOW_MS: Millis = 5 * 60_000;
/// The quantiles of Kafka's histograms.
const QUANTILES: [&str; 6] = ["0.5", "0.75", "0.95", "0.98", "0.99", "0.999"];

/// The times and counts of two earlier scrapes, the older one first.
type Moments = [(Millis, Counts); 2];

/// The counts of all transactions together.
#[derive(Debug, Default)]
pub struct TransactionMetrics {
    verifications: Histogram,
    failures: AtomicU64,
    moments: Mutex<Option<Moments>>,
    /// Transactions with a marker that a partition has refused for now.
    retried: AtomicUsize,
    /// Transactions with a partition that has no leader.
    without_leader: AtomicUsize,
    /// Transactions whose markers are being written.
    under_way: AtomicUsize,
    markers: AtomicU64,
}

/// The number of transactions that one marker sender is waiting on, by reason.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Waiting {
    /// Transactions whose markers are being written.
    pub under_way: usize,
    /// Transactions with a refused marker that is being retried.
    pub retried: usize,
    /// Transactions with a partition that has no leader.
    pub without_leader: usize,
}

impl TransactionMetrics {
    /// Records a coordinator's response, after `took_us`, to verifying or adding a transaction's partition.
    pub fn verified(&self, took_us: u64, agreed: bool) {
        self.verifications.record(took_us);
        self.failures.fetch_add(u64::from(!agreed), Ordering::Relaxed);
    }

    /// Counts markers written to their partitions.
    pub fn marked(&self, markers: usize) {
        self.markers.fetch_add(markers as u64, Ordering::Relaxed);
    }

    /// Updates the gauges when a marker sender's waiting counts change from `before` to `now`.
    pub fn wait_for(&self, before: Waiting, now: Waiting) {
        replace_share(&self.under_way, before.under_way, now.under_way);
        replace_share(&self.retried, before.retried, now.retried);
        replace_share(&self.without_leader, before.without_leader, now.without_leader);
    }

    /// The quantiles since the older of two earlier scrapes. Also advances the stored scrapes.
    fn quantiles(&self, counts: &Counts, now: Millis) -> Vec<Sample> {
        let mut moments = self.moments.lock();
        let moments = moments.get_or_insert([(0, [0; histogram::BUCKETS]); 2]);
        let recent = histogram::since(&moments[0].1, counts);
        if now.saturating_sub(moments[1].0) >= WINDOW_MS {
            moments.swap(0, 1);
            moments[1] = (now, *counts);
        }

        QUANTILES
            .into_iter()
            .map(|quantile| {
                let value = histogram::quantile_ms(&recent, quantile.parse().unwrap_or(0.5));
                Sample::labelled("quantile", quantile, value)
            })
            .collect()
    }

    /// The series of verifications and of end markers, under Kafka's names where it has them. In a
    /// verification, a partition's leader asks the coordinator to confirm that the partition
    /// belongs to the producer's transaction.
    pub(super) fn families(&self, now: Millis) -> Vec<Family> {
        let counts = self.verifications.counts();
        let duration_help =
            "How long coordinators took to confirm a transaction's partition, in ms.";

        vec![
            Family::counter(
                &verification_name("verificationfailurerate_count"),
                "Verifications of a transaction's partition that the coordinator rejected.",
                self.failures.load(Ordering::Relaxed) as f64,
            ),
            Family::counter(
                &verification_name("verificationtimems_count"),
                "Verifications of a transaction's partition with its coordinator.",
                histogram::count(&counts) as f64,
            ),
            Family::counter(
                &verification_name("verificationtimems_sum"),
                duration_help,
                self.verifications.sum_ms(),
            ),
            Family::gauges(
                &verification_name("verificationtimems"),
                duration_help,
                self.quantiles(&counts, now),
            ),
            waiting_gauge(
                marker_channel_name("unknowndestinationqueuesize"),
                "Ended transactions with a partition that has no leader.",
                &self.without_leader,
            ),
            waiting_gauge(
                marker_channel_name("logappendretryqueuesize"),
                "Ended transactions with a marker that is sent again.",
                &self.retried,
            ),
            waiting_gauge(
                "vltava_transaction_markers_under_way".to_owned(),
                "Ended transactions whose markers are being written.",
                &self.under_way,
            ),
            Family::counter(
                "vltava_transaction_markers_written_total",
                "Transaction markers that this coordinator has written to partitions.",
                self.markers.load(Ordering::Relaxed) as f64,
            ),
        ]
    }
}

/// Replaces one sender's share of `count`. It adds first, so that the count never falls below 0.
fn replace_share(count: &AtomicUsize, before: usize, now: usize) {
    count.fetch_add(now, Ordering::Relaxed);
    count.fetch_sub(before, Ordering::Relaxed);
}

fn verification_name(name: &str) -> String {
    format!("kafka_server_addpartitionstotxnmanager_{name}")
}

fn marker_channel_name(name: &str) -> String {
    format!("kafka_coordinator_transaction_transactionmarkerchannelmanager_{name}")
}

fn waiting_gauge(name: String, help: &'static str, count: &AtomicUsize) -> Family {
    Family::gauge(&name, help, count.load(Ordering::Relaxed) as f64)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn verifications_are_timed_and_waiting_transactions_counted_while_they_wait() {
        let metrics = TransactionMetrics::default();
        metrics.verified(2_000, true);
        metrics.verified(2_000, false);
        let nothing = Waiting::default();
        let some = Waiting { under_way: 3, retried: 1, without_leader: 2 };
        metrics.wait_for(nothing, some);
        let value = |name: &str| {
            let families = metrics.families(0);
            let found = families.into_iter().find(|family| family.name.ends_with(name));
            found.and_then(|family| family.samples.first().map(|sample| sample.value))
        };
        assert_eq!(value("_verificationfailurerate_count"), Some(1.0));
        assert_eq!(value("_verificationtimems_count"), Some(2.0));
        assert_eq!(value("_verificationtimems_sum"), Some(4.0));
        assert!(value("_verificationtimems").is_some_and(|ms| (1.7..2.3).contains(&ms)));
        assert_eq!(value("_unknowndestinationqueuesize"), Some(2.0));
        assert_eq!(value("_logappendretryqueuesize"), Some(1.0));
        assert_eq!(value("_markers_under_way"), Some(3.0));
        metrics.wait_for(some, nothing);
        assert_eq!(value("_markers_under_way"), Some(0.0));
    }
}
