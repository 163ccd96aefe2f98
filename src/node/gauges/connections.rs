//! Series of connections by listener, of fetch sessions, and of the listeners' certificates.

use std::collections::HashMap;

use parking_lot::Mutex;

use crate::parts::NodeParts;
use vltava_metrics::{Family, Rate, Sample};
use vltava_protocol::types::Millis;

/// How fast each listener accepts connections and closes them.
#[derive(Debug, Default)]
pub(super) struct Rates(Mutex<HashMap<String, [Rate; 2]>>);

/// One listener at a scrape.
struct Listener {
    name: String,
    count: usize,
    accepted: u64,
    /// How long a connection limit has kept the listener from accepting connections, in ns.
    paused_ns: u64,
    rates: [f64; 2],
    /// When the listener's certificate expires, in seconds since 1970; none without TLS.
    certificate_expires_at: Option<i64>,
}

impl Rates {
    pub(super) fn families(&self, parts: &NodeParts) -> Vec<Family> {
        let listeners = self.listeners(parts, parts.clock.monotonic());
        let sockets = |name: &str, help, is_counter, value: fn(&Listener) -> f64| {
            let sample = |one: &Listener| {
                let processor = ("networkProcessor", "0".to_owned());
                Sample {
                    labels: vec![("listener", one.name.clone()), processor],
                    value: value(one),
                }
            };
            let name = format!("kafka_server_socket_server_metrics_{name}");
            Family { name, help, is_counter, samples: listeners.iter().map(sample).collect() }
        };
        let of = |one: &Listener, value| Sample::of("listener", &one.name, value);
        let expires = |one: &Listener| Some(of(one, one.certificate_expires_at? as f64));
        let paused = |one: &Listener| of(one, one.paused_ns as f64);
        let mut families = vec![
            sockets("connection_count", "Open connections.", false, |one| one.count as f64),
            sockets("connection_creation_total", "Connections accepted.", true, |one| {
                one.accepted as f64
            }),
            sockets("connection_close_total", "Connections closed.", true, |one| {
                one.accepted.saturating_sub(one.count as u64) as f64
            }),
            sockets("connection_creation_rate", "Connections accepted per second.", false, |one| {
                one.rates[0]
            }),
            sockets("connection_close_rate", "Connections closed per second.", false, |one| {
                one.rates[1]
            }),
            Family::counters(
                "kafka_network_acceptor_acceptorblockedpercent",
                "How long a limit has kept a listener from accepting connections, in ns.",
                listeners.iter().map(paused),
            ),
            Family::gauges(
                "vltava_tls_certificate_expiry_timestamp_seconds",
                "When a listener's certificate expires, in seconds since 1970.",
                listeners.iter().filter_map(expires),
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

    fn listeners(&self, parts: &NodeParts, now: Millis) -> Vec<Listener> {
        let (mut rates, bound) = (self.0.lock(), parts.bound.lock());
        let read = |bound: &crate::binding::Bound| {
            let name = bound.listener.name.clone();
            let count = parts.features.listeners.limits.count_of(&name);
            let totals = parts.features.listeners.limits.totals_of(&name);
            let closed = totals.accepted.saturating_sub(count as u64);
            let [accepting, closing] = rates.entry(name.clone()).or_default();
            Listener {
                rates: [accepting.of(totals.accepted, now), closing.of(closed, now)],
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
            }
        };
        bound.iter().map(read).collect()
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
