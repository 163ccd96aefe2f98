//! Traffic by topic: bytes, records, requests. The caller keeps the counters of its topic, so that counting is an
//! atomic addition and no look-up.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::RwLock;

use crate::throughput::{self, Throughput};
use crate::{Column, Family, Page, Table};
use vltava_protocol::types::Millis;
use vltava_protocol::wire::records::Fault;

/// The counts of one topic.
#[derive(Debug, Default)]
pub struct TopicCounts {
    bytes_in: AtomicU64,
    bytes_out: AtomicU64,
    bytes_rejected: AtomicU64,
    messages_in: AtomicU64,
    converted: AtomicU64,
    produce_requests: AtomicU64,
    fetch_requests: AtomicU64,
    failed_produce_requests: AtomicU64,
    failed_fetch_requests: AtomicU64,
    throughput: Throughput,
}

fn add(counter: &AtomicU64, by: usize) {
    counter.fetch_add(by as u64, Ordering::Relaxed);
}

impl TopicCounts {
    /// Counts the records that a produce request has written.
    pub fn records_in(&self, bytes: usize, records: i32) {
        add(&self.produce_requests, 1);
        add(&self.bytes_in, bytes);
        add(&self.messages_in, usize::try_from(records).unwrap_or(0));
    }

    /// Counts records that were recompressed because the topic's `compression.type` differs from the producer's.
    pub fn converted(&self, records: i32) {
        add(&self.converted, usize::try_from(records).unwrap_or(0));
    }

    /// Counts refused produce records. `failed` also counts a failure: Kafka does not do so for errors that a client
    /// corrects by itself.
    pub fn records_refused(&self, bytes: usize, failed: bool) {
        add(&self.produce_requests, 1);
        add(&self.bytes_rejected, bytes);
        add(&self.failed_produce_requests, usize::from(failed));
    }

    /// Counts `bytes` of records in a fetch response.
    pub(crate) fn fetched(&self, bytes: usize) {
        add(&self.fetch_requests, 1);
        add(&self.bytes_out, bytes);
    }

    /// Counts a failed fetch request.
    pub fn fetch_failed(&self) {
        add(&self.fetch_requests, 1);
        add(&self.failed_fetch_requests, 1);
    }

    const fn counters(&self) -> [&AtomicU64; 9] {
        [
            &self.bytes_in,
            &self.bytes_out,
            &self.bytes_rejected,
            &self.messages_in,
            &self.converted,
            &self.produce_requests,
            &self.fetch_requests,
            &self.failed_produce_requests,
            &self.failed_fetch_requests,
        ]
    }

    fn values(&self) -> [u64; 9] {
        self.counters().map(|counter| counter.load(Ordering::Relaxed))
    }

    fn bytes(&self) -> [u64; 2] {
        [&self.bytes_in, &self.bytes_out].map(|counter| counter.load(Ordering::Relaxed))
    }

    fn absorb(&self, other: &Self) {
        for (counter, value) in self.counters().into_iter().zip(other.values()) {
            counter.fetch_add(value, Ordering::Relaxed);
        }
    }
}

/// Kafka's series of `BrokerTopicMetrics`, in the order of [`TopicCounts::counters`].
const COLUMNS: &[Column] = &[
    ("kafka_server_brokertopicmetrics_bytesin_total", "Bytes of records received from producers."),
    ("kafka_server_brokertopicmetrics_bytesout_total", "Bytes of records sent to consumers."),
    ("kafka_server_brokertopicmetrics_bytesrejected_total", "Bytes of records refused."),
    ("kafka_server_brokertopicmetrics_messagesin_total", "Records received from producers."),
    (
        "kafka_server_brokertopicmetrics_producemessageconversions_total",
        "Produced records that were recompressed for their topic.",
    ),
    (
        "kafka_server_brokertopicmetrics_totalproducerequests_total",
        "Produce requests, by partition.",
    ),
    ("kafka_server_brokertopicmetrics_totalfetchrequests_total", "Fetch requests, by partition."),
    (
        "kafka_server_brokertopicmetrics_failedproducerequests_total",
        "Produce requests that failed, by partition.",
    ),
    (
        "kafka_server_brokertopicmetrics_failedfetchrequests_total",
        "Fetch requests that failed, by partition.",
    ),
];

/// The counts of all topics.
#[derive(Debug, Default)]
pub struct TopicMetrics {
    by_topic: RwLock<HashMap<String, Arc<TopicCounts>>>,
    /// The counts of deleted topics, kept so that the all-topic totals never shrink.
    deleted: TopicCounts,
    /// The rates of all topics together.
    throughput: Throughput,
    /// Records without a key for compacted topics.
    keyless: AtomicU64,
    /// Batches with a wrong CRC.
    corrupt: AtomicU64,
    /// Batches with invalid offsets or sequence numbers.
    misnumbered: AtomicU64,
}

impl TopicMetrics {
    /// The counters of a topic.
    pub fn counts(&self, topic: &str) -> Arc<TopicCounts> {
        if let Some(counts) = self.by_topic.read().get(topic) {
            return counts.clone();
        }
        self.by_topic.write().entry(topic.to_owned()).or_default().clone()
    }

    /// Removes the series of a deleted topic.
    pub fn forget(&self, topic: &str) {
        if let Some(counts) = self.by_topic.write().remove(topic) {
            self.deleted.absorb(&counts);
        }
    }

    /// Counts records refused for this fault. As in Kafka, not by topic.
    pub fn refused(&self, fault: Fault) {
        let (counter, times) = match fault {
            Fault::NoKey(records) => (&self.keyless, records),
            Fault::Crc => (&self.corrupt, 1),
            Fault::OffsetOrSequence => (&self.misnumbered, 1),
        };
        counter.fetch_add(u64::from(times), Ordering::Relaxed);
    }

    fn faults(&self) -> [Family; 3] {
        let rows = [
            (
                "nokeycompactedtopicrecords",
                "Records refused because they have no key, and their topic is compacted.",
                &self.keyless,
            ),
            (
                "invalidmessagecrcrecords",
                "Batches of clients refused because their CRC is wrong.",
                &self.corrupt,
            ),
            (
                "invalidoffsetorsequencerecords",
                "Batches of clients refused because of their offsets or sequence numbers.",
                &self.misnumbered,
            ),
        ];
        rows.map(|(name, help, counter)| {
            let name = format!("kafka_server_brokertopicmetrics_{name}_total");
            Family::counter(&name, help, counter.load(Ordering::Relaxed) as f64)
        })
    }

    /// The average bytes per second in and out, by topic and in total.
    pub(super) fn rates(&self, now: Millis) -> Table {
        let mut table = Table::new(throughput::COLUMNS);
        let mut sums = self.deleted.bytes();
        for (topic, counts) in self.by_topic.read().iter() {
            let bytes = counts.bytes();
            counts.throughput.add_rows(&mut table, Some(topic), bytes, now);
            sums = [sums[0] + bytes[0], sums[1] + bytes[1]];
        }
        self.throughput.add_rows(&mut table, None, sums, now);
        table
    }

    /// The series of Kafka's `BrokerTopicMetrics`, each as a total without labels and by topic.
    pub(super) fn page(&self) -> Page {
        let by_topic = self.by_topic.read();
        // The totals include deleted topics, so that these counters never fall.
        let mut sums = self.deleted.values();
        let rows: Vec<_> =
            by_topic.iter().map(|(topic, counts)| (topic, counts.values())).collect();
        for (_, values) in &rows {
            for (sum, value) in sums.iter_mut().zip(values) {
                *sum += value;
            }
        }

        let mut table = Table::for_counters(COLUMNS);
        table.add(&[], cells(sums));
        for (topic, values) in rows {
            table.add(&[("topic", topic)], cells(values));
        }

        // Always 0. Kafka keeps this metric too, though it has not down-converted records since 4.0.
        let mut families = vec![Family::counter(
            "kafka_server_brokertopicmetrics_fetchmessageconversions_total",
            "Records converted for consumers. There are none: records are sent as they are stored.",
            0.0,
        )];
        // The counters of refused records: without a key, with a wrong CRC, or misnumbered.
        families.extend(self.faults());
        Page { families, tables: vec![table] }
    }
}

/// A row of the table.
fn cells(values: [u64; 9]) -> [Option<f64>; 9] {
    values.map(|value| Some(value as f64))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sums_never_shrink() {
        let metrics = TopicMetrics::default();
        metrics.counts("a").records_in(10, 2);
        metrics.counts("b").records_in(1, 1);
        metrics.counts("b").records_refused(5, true);
        let column = |at| {
            let page = metrics.page();
            let values: Vec<_> = page.tables[0].rows(at, 0).map(|(.., value)| value).collect();
            (values.len(), values[0])
        };
        assert_eq!(column(0), (3, 11.0));
        metrics.forget("a");
        assert_eq!(column(0), (2, 11.0));
        assert!(COLUMNS[7].0.contains("failedproducerequests") && column(7).1 == 1.0);
    }

    #[test]
    fn rates_have_the_labels_that_kafbat_ui_reads() {
        let metrics = TopicMetrics::default();
        metrics.counts("a");
        metrics.rates(0);
        metrics.counts("a").records_in(50, 1);
        let table = metrics.rates(10_000);
        let rows = Vec::from_iter(table.rows(0, 0).map(|(_, labels, rate)| (labels, rate)));
        let expected = [
            (r#"name="BytesInPerSec",topic="a""#, 5.0),
            (r#"name="BytesInPerSec""#, 5.0),
            (r#"name="BytesOutPerSec""#, 0.0),
        ];
        assert_eq!(rows, expected);
    }

    #[test]
    fn faults_count_only_in_the_total() {
        let metrics = TopicMetrics::default();
        metrics.counts("a");
        for fault in [Fault::NoKey(3), Fault::Crc, Fault::OffsetOrSequence, Fault::Crc] {
            metrics.refused(fault);
        }
        let families = metrics.page().families;
        let samples = families[families.len() - 3..].iter().flat_map(|family| &family.samples);
        assert_eq!(samples.map(|sample| sample.value).collect::<Vec<_>>(), [3.0, 2.0, 1.0]);
    }
}
