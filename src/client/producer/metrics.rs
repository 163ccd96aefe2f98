//! The producer's metrics, under Kafka's names. No decision depends on them.
//!
//! Metrics of authentication are always 0. Each check for responses counts as a `select`, the wait for them as
//! `io-wait`, and their handling as `io`.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Instant;

use super::Producer;
use super::batch::Batch;
use crate::cluster::Node;
use crate::meter::Meter;
use crate::traffic::{Counts, Traffic};
use vltava_protocol::clock::Clock;
use vltava_protocol::types::{Millis, NodeId};

/// A metric's value.
#[derive(Clone, Debug, PartialEq)]
pub enum Value {
    /// A count, a rate, a size or a time.
    Number(f64),
    /// A version or an id.
    Text(String),
}

/// The counters and meters of one producer.
pub(super) struct Metrics {
    start: Instant,
    started_ms: Millis,
    pub(super) traffic: Arc<Traffic>,
    /// The time when the latest metadata came.
    pub(super) metadata_at: Instant,
    pub(super) meters: Meters,
}

#[derive(Default)]
pub(super) struct Meters {
    pub(super) metadata_wait_ns: Meter,
    /// The time that records waited for buffer space, in nanoseconds.
    pub(super) room_wait_ns: Meter,
    pub(super) exhausted: Meter,
    /// The batches that were too large, and are sent in parts.
    pub(super) splits: Meter,
    pub(super) flush_ns: Meter,
    /// The time spent handling responses, in nanoseconds.
    pub(super) handling_ns: Meter,
    pub(super) waits_ns: Meter,
    /// The time spent initialising transactions, in nanoseconds.
    pub(super) init_ns: Meter,
    pub(super) commit_ns: Meter,
    pub(super) abort_ns: Meter,
    pub(super) records_per_request: Meter,
    /// The number of records that have failed.
    pub(super) failures: Meter,
    pub(super) retries: Meter,
    batch_bytes: Meter,
    compression_ratio: Meter,
    queued_ms: Meter,
    record_bytes: Meter,
    records: Meter,
    throttled_ms: Meter,
    latency_ms: Meter,
    latency_ms_by_node: BTreeMap<NodeId, Meter>,
}

/// Records the nanoseconds since `start`.
pub(super) fn time(meter: &mut Meter, start: Instant) {
    let now = Instant::now();
    meter.record(now, now.duration_since(start).as_nanos() as f64);
}

impl Meters {
    /// Records that a batch of this size was sent.
    pub(super) fn record_batch<T>(&mut self, batch: &Batch<T>, bytes: usize) {
        let now = Instant::now();
        let queued_ms = now.duration_since(batch.opened).as_secs_f64() * 1000.0;
        self.batch_bytes.record(now, bytes as f64);
        self.compression_ratio.record(now, batch.compression_ratio);
        self.queued_ms.record(now, queued_ms);
        self.record_bytes.record(now, batch.record_bytes_max as f64);
        self.records.record(now, batch.tags.len() as f64);
    }

    /// Records the response to a request that was sent at `sent`.
    pub(super) fn record_response(&mut self, node: NodeId, sent: Instant, throttle_time_ms: i32) {
        let now = Instant::now();
        let latency_ms = now.duration_since(sent).as_secs_f64() * 1000.0;
        self.latency_ms.record(now, latency_ms);
        self.latency_ms_by_node.entry(node).or_default().record(now, latency_ms);
        self.throttled_ms.record(now, f64::from(throttle_time_ms));
    }
}

impl Metrics {
    pub(super) fn new() -> Self {
        let start = Instant::now();
        let started_ms = Clock::System.now();
        Self {
            start,
            started_ms,
            traffic: Arc::default(),
            metadata_at: start,
            meters: Meters::default(),
        }
    }

    /// The fraction of recent time that `nanos` has measured, from 0 to 1.
    fn share(&self, nanos: &Meter, now: Instant) -> f64 {
        // The rate is in nanoseconds per second.
        if now == self.start { 0.0 } else { nanos.rate(now) / 1e9 }
    }

    /// Returns the metrics of the group `producer-metrics`, except those of requests and
    /// connections. The buffer's sizes are in bytes, and `in_flight` is a number of requests.
    fn client_metrics(
        &self,
        now: Instant,
        buffer_available: f64,
        buffer_total: f64,
        in_flight: f64,
    ) -> Vec<(&'static str, f64)> {
        let meters = &self.meters;
        let mut list = vec![
            ("batch-size-avg", meters.batch_bytes.average(now)),
            ("batch-size-max", meters.batch_bytes.max(now)),
            ("batch-split-rate", meters.splits.rate(now)),
            ("batch-split-total", meters.splits.total()),
            ("buffer-available-bytes", buffer_available),
            ("buffer-exhausted-rate", meters.exhausted.rate(now)),
            ("buffer-exhausted-total", meters.exhausted.total()),
            ("buffer-total-bytes", buffer_total),
            ("bufferpool-wait-ratio", self.share(&meters.room_wait_ns, now)),
            ("bufferpool-wait-time-ns-total", meters.room_wait_ns.total()),
            ("compression-rate-avg", meters.compression_ratio.average(now)),
            ("flush-time-ns-total", meters.flush_ns.total()),
            ("io-ratio", self.share(&meters.handling_ns, now)),
            ("io-time-ns-avg", meters.handling_ns.average(now)),
            ("io-time-ns-total", meters.handling_ns.total()),
            ("io-wait-ratio", self.share(&meters.waits_ns, now)),
            ("io-wait-time-ns-avg", meters.waits_ns.average(now)),
            ("io-wait-time-ns-total", meters.waits_ns.total()),
            ("metadata-age", now.duration_since(self.metadata_at).as_secs_f64()),
            ("metadata-wait-time-ns-total", meters.metadata_wait_ns.total()),
            ("produce-throttle-time-avg", meters.throttled_ms.average(now)),
            ("produce-throttle-time-max", meters.throttled_ms.max(now)),
            ("record-error-rate", meters.failures.rate(now)),
            ("record-error-total", meters.failures.total()),
            ("record-queue-time-avg", meters.queued_ms.average(now)),
            ("record-queue-time-max", meters.queued_ms.max(now)),
            ("record-retry-rate", meters.retries.rate(now)),
            ("record-retry-total", meters.retries.total()),
            ("record-send-rate", meters.records.rate(now)),
            ("record-send-total", meters.records.total()),
            ("record-size-avg", meters.record_bytes.average(now)),
            ("record-size-max", meters.record_bytes.max(now)),
            ("records-per-request-avg", meters.records_per_request.average(now)),
            ("request-latency-avg", meters.latency_ms.average(now)),
            ("request-latency-max", meters.latency_ms.max(now)),
            ("requests-in-flight", in_flight),
            ("select-rate", meters.handling_ns.count_rate(now)),
            ("select-total", meters.handling_ns.count()),
            ("txn-abort-time-ns-total", meters.abort_ns.total()),
            ("txn-begin-time-ns-total", 0.0),
            ("txn-commit-time-ns-total", meters.commit_ns.total()),
            ("txn-init-time-ns-total", meters.init_ns.total()),
            ("txn-prepare-time-ns-total", 0.0),
            ("txn-send-offsets-time-ns-total", 0.0),
            ("waiting-threads", 0.0),
        ];

        // This client does not measure authentication, so these are 0. The latencies are NaN, as
        // Kafka reports an average or a maximum without samples.
        list.extend(AUTHENTICATION_METRICS.iter().map(|name| (*name, 0.0)));
        list.extend(
            ["reauthentication-latency-avg", "reauthentication-latency-max"]
                .map(|name| (name, f64::NAN)),
        );
        list
    }

    fn topic_metrics(&self, now: Instant) -> [(&'static str, f64); 9] {
        let meters = &self.meters;
        [
            ("byte-rate", meters.batch_bytes.rate(now)),
            ("byte-total", meters.batch_bytes.total()),
            ("compression-rate", meters.compression_ratio.average(now)),
            ("record-error-rate", meters.failures.rate(now)),
            ("record-error-total", meters.failures.total()),
            ("record-retry-rate", meters.retries.rate(now)),
            ("record-retry-total", meters.retries.total()),
            ("record-send-rate", meters.records.rate(now)),
            ("record-send-total", meters.records.total()),
        ]
    }
}

/// The metrics of authentication, which are always 0.
const AUTHENTICATION_METRICS: [&str; 9] = [
    "failed-authentication-rate",
    "failed-authentication-total",
    "failed-reauthentication-rate",
    "failed-reauthentication-total",
    "successful-authentication-no-reauth-total",
    "successful-authentication-rate",
    "successful-authentication-total",
    "successful-reauthentication-rate",
    "successful-reauthentication-total",
];

/// The request and response metrics, for one node or for all together.
fn request_metrics(counts: &Counts, now: Instant) -> [(&'static str, f64); 10] {
    let Counts { requests, responses, .. } = counts;
    [
        ("incoming-byte-rate", responses.rate(now)),
        ("incoming-byte-total", responses.total()),
        ("outgoing-byte-rate", requests.rate(now)),
        ("outgoing-byte-total", requests.total()),
        ("request-rate", requests.count_rate(now)),
        ("request-size-avg", requests.average(now)),
        ("request-size-max", requests.max(now)),
        ("request-total", requests.count()),
        ("response-rate", responses.count_rate(now)),
        ("response-total", responses.count()),
    ]
}

fn connection_metrics(counts: &Counts, now: Instant) -> [(&'static str, f64); 7] {
    let Counts { requests, responses, opened, closed } = counts;
    [
        ("connection-close-rate", closed.rate(now)),
        ("connection-close-total", closed.total()),
        ("connection-count", opened.total() - closed.total()),
        ("connection-creation-rate", opened.rate(now)),
        ("connection-creation-total", opened.total()),
        ("network-io-rate", requests.count_rate(now) + responses.count_rate(now)),
        ("network-io-total", requests.count() + responses.count()),
    ]
}

impl<T: Send + 'static> Producer<T> {
    /// Returns all metrics, by names of the form `group:name:{tags}`.
    pub fn metrics(&self) -> BTreeMap<String, Value> {
        let now = Instant::now();
        let client = &self.settings.connection.client_id;
        let (total_counts, counts_by_address) = self.metrics.traffic.counts();
        let mut metrics = BTreeMap::new();
        let mut add = |group: &str, name: &str, tags: &str, value| {
            metrics.insert(format!("{group}:{name}:{{client-id={client}{tags}}}"), value);
        };

        let buffer_total = self.settings.buffer_bytes as f64;
        let buffer_available = buffer_total - self.buffered_bytes as f64;
        let client_metrics = self
            .metrics
            .client_metrics(now, buffer_available, buffer_total, self.requests.len() as f64)
            .into_iter()
            .chain(request_metrics(&total_counts, now))
            .chain(connection_metrics(&total_counts, now));
        for (name, value) in client_metrics {
            add("producer-metrics", name, "", Value::Number(value));
        }

        for (address, counts) in &counts_by_address {
            let node = self.node_at(address);
            let tags = format!(", node-id=node-{node}");
            let latency =
                self.metrics.meters.latency_ms_by_node.get(&node).copied().unwrap_or_default();
            let latency = [
                ("request-latency-avg", latency.average(now)),
                ("request-latency-max", latency.max(now)),
            ];
            for (name, value) in request_metrics(counts, now).into_iter().chain(latency) {
                add("producer-node-metrics", name, &tags, Value::Number(value));
            }
        }

        for (name, value) in self.metrics.topic_metrics(now) {
            let tags = format!(", topic={}", self.topic);
            add("producer-topic-metrics", name, &tags, Value::Number(value));
        }

        add("app-info", "commit-id", "", Value::Text("unknown".to_owned()));
        add("app-info", "start-time-ms", "", Value::Text(self.metrics.started_ms.to_string()));
        add("app-info", "version", "", Value::Text(env!("CARGO_PKG_VERSION").to_owned()));

        // The count includes itself.
        let count = metrics.len() as f64 + 1.0;
        metrics.insert(
            format!("kafka-metrics-count:count:{{client-id={client}}}"),
            Value::Number(count),
        );
        metrics
    }

    /// The id of the node at an address; −1 if only the address is known.
    fn node_at(&self, address: &str) -> NodeId {
        let mut nodes = self.cluster.nodes();
        nodes.find(|node| Node::address(node) == address).map_or(-1, |node| node.id)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::producer::Settings;

    #[test]
    fn metrics_before_anything_is_sent() {
        let metrics = Settings::for_tests().producer("127.0.0.1:1").metrics();
        let of = |name: &str| match metrics.get(name) {
            Some(Value::Number(number)) => *number,
            other => panic!("{name}: {other:?}"),
        };
        let tags = "{client-id=vltava}";
        assert!(of(&format!("producer-metrics:batch-size-avg:{tags}")).is_nan());
        assert!(of(&format!("producer-metrics:record-send-total:{tags}")) == 0.0);
        let available = "buffer-available-bytes";
        let total = "buffer-total-bytes";
        assert!(
            of(&format!("producer-metrics:{available}:{tags}"))
                == of(&format!("producer-metrics:{total}:{tags}"))
        );
        let count = of(&format!("kafka-metrics-count:count:{tags}"));
        assert!((count - metrics.len() as f64).abs() < 1e-9);
        assert!(
            metrics.contains_key("producer-topic-metrics:byte-rate:{client-id=vltava, topic=t}")
        );
    }
}
