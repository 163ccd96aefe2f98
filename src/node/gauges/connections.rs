//! Series of connections by listener, of fetch sessions, and of the listeners' certificates.

use std::collections::HashMap;

use parking_lot::Mutex;

use crate::parts::NodeParts;
use vltava_metrics::{Family, Rate, Sample};
use vltava_protocol::types::Millis;

/// For each listener, the rates at which it accepts connections and closes them.
#[derive(Debug, Default)]
pub(super) struct Rates(Mutex<HashMap<String, [Rate; 2]>>);

/// One listener at a scrape.
struct Listener {
    name: String,
    /// The number of open connections.
    count: usize,
    /// The number of connections accepted since the start.
    accepted: u64,
    /// How long a connection limit has kept the listener from accepting connections, in ns.
    paused_ns: u64,
    accepted_per_second: f64,
    closed_per_second: f64,
    /// When the listener's certificate expires, in seconds since 1970; none without TLS.
    certificate_expires_at: Option<i64>,
}

impl Rates {
    /// Returns the series of connections, certificates, response memory and fetch sessions. It also
    /// advances the rates of accepted and closed connections to the present.
    pub(super) fn families(&self, parts: &NodeParts) -> Vec<Family> {
        let listeners = self.read_listeners(parts, parts.clock.monotonic());
        let pauses = listeners.iter().map(|listener| {
            Sample::labelled("listener", &listener.name, listener.paused_ns as f64)
        });
        let expiries = listeners.iter().filter_map(|listener| {
            Some(Sample::labelled(
                "listener",
                &listener.name,
                listener.certificate_expires_at? as f64,
            ))
        });

        let mut families = vec![
            socket_gauge(&listeners, "connection_count", "Open connections.", |listener| {
                listener.count as f64
            }),
            socket_counter(
                &listeners,
                "connection_creation_total",
                "Connections accepted.",
                |listener| listener.accepted as f64,
            ),
            socket_counter(
                &listeners,
                "connection_close_total",
                "Connections closed.",
                |listener| listener.accepted.saturating_sub(listener.count as u64) as f64,
            ),
            socket_gauge(
                &listeners,
                "connection_creation_rate",
                "Connections accepted per second.",
                |listener| listener.accepted_per_second,
            ),
            socket_gauge(
                &listeners,
                "connection_close_rate",
                "Connections closed per second.",
                |listener| listener.closed_per_second,
            ),
            Family::counters(
                // Despite its name, this series of Kafka's is a count of nanoseconds.
                "kafka_network_acceptor_acceptorblockedpercent",
                "How long a limit has kept a listener from accepting connections, in ns.",
                pauses,
            ),
            Family::gauges(
                "vltava_tls_certificate_expiry_timestamp_seconds",
                "When a listener's certificate expires, in seconds since 1970.",
                expiries,
            ),
            Family::gauge(
                "kafka_network_requestchannel_requestqueuesize",
                "Requests that wait for memory (queued.max.request.bytes).",
                parts.features.listeners.limits.waiting() as f64,
            ),
        ];
        families.extend(response_memory(parts));
        families.extend(sessions(parts));
        families.extend(share_sessions(parts));
        families
    }

    /// Reads the counters of each bound listener, and advances its rates to `now`.
    fn read_listeners(&self, parts: &NodeParts, now: Millis) -> Vec<Listener> {
        let mut rates = self.0.lock();
        let bound_listeners = parts.bound.lock();

        let mut listeners = Vec::with_capacity(bound_listeners.len());
        for bound in bound_listeners.iter() {
            let name = bound.listener.name.clone();
            let count = parts.features.listeners.limits.count_of(&name);
            let totals = parts.features.listeners.limits.totals_of(&name);
            // Closed connections are not counted: they are the accepted ones that are not open.
            let closed = totals.accepted.saturating_sub(count as u64);
            let [accepting, closing] = rates.entry(name.clone()).or_default();
            listeners.push(Listener {
                accepted_per_second: accepting.per_second(totals.accepted, now),
                closed_per_second: closing.per_second(closed, now),
                name,
                count,
                accepted: totals.accepted,
                paused_ns: u64::try_from(totals.paused.as_nanos()).unwrap_or(u64::MAX),
                certificate_expires_at: bound
                    .security
                    .load()
                    .tls
                    .as_ref()
                    .and_then(|tls| tls.expires_at()),
            });
        }
        listeners
    }
}

/// The sessions of fetches (KIP-227).
fn sessions(parts: &NodeParts) -> [Family; 3] {
    let counts = parts.context.fetch_sessions.counts();
    let name = |name: &str| format!("kafka_server_fetchsessioncache_{name}");
    [
        Family::gauge(
            &name("numincrementalfetchsessions"),
            "Fetch sessions.",
            counts.sessions as f64,
        ),
        Family::gauge(
            &name("numincrementalfetchpartitionscached"),
            "Partitions of all fetch sessions.",
            counts.partitions as f64,
        ),
        Family::counter(
            &name("incrementalfetchsessionevictions_total"),
            "Fetch sessions that were evicted for others.",
            counts.evictions as f64,
        ),
    ]
}

/// The sessions of share groups' members.
fn share_sessions(parts: &NodeParts) -> [Family; 3] {
    let counts = parts.context.share_sessions.counts();
    let name = |name: &str| format!("kafka_server_sharesessioncache_{name}");
    [
        Family::gauge(
            &name("sharesessionscount"),
            "Sessions of members of share groups.",
            counts.sessions as f64,
        ),
        Family::gauge(
            &name("sharepartitionscount"),
            "Partitions of all sessions of share groups.",
            counts.partitions as f64,
        ),
        Family::counter(
            &name("sharesessionevictions_total"),
            "Sessions of share groups that ended with their connection.",
            counts.evictions as f64,
        ),
    ]
}

/// The memory that the responses to long requests hold until they are sent.
fn response_memory(parts: &NodeParts) -> [Family; 3] {
    let long = &parts.context.long;
    [
        Family::gauge(
            "vltava_response_memory_bytes",
            "Memory of the responses to long requests that are not sent yet.",
            long.unsent_bytes() as f64,
        ),
        Family::gauge(
            "vltava_response_memory_limit_bytes",
            "The memory from which large responses to long requests wait.",
            long.unsent_bytes_max() as f64,
        ),
        Family::gauge(
            "vltava_response_memory_waiting_requests",
            "Long requests that wait for memory for their responses.",
            long.without_room() as f64,
        ),
    ]
}

/// A gauge of Kafka's socket server, with a sample for each listener. Dashboards expect the label
/// of a network thread, so all connections are reported under thread 0.
fn socket_gauge(
    listeners: &[Listener],
    name: &str,
    help: &'static str,
    value: fn(&Listener) -> f64,
) -> Family {
    let samples = listeners.iter().map(|listener| Sample {
        labels: vec![("listener", listener.name.clone()), ("networkProcessor", "0".to_owned())],
        value: value(listener),
    });
    let name = format!("kafka_server_socket_server_metrics_{name}");
    Family { name, help, is_counter: false, samples: samples.collect() }
}

/// A counter of Kafka's socket server, with the same labels as [`socket_gauge`].
fn socket_counter(
    listeners: &[Listener],
    name: &str,
    help: &'static str,
    value: fn(&Listener) -> f64,
) -> Family {
    Family { is_counter: true, ..socket_gauge(listeners, name, help, value) }
}
