//! Encodes spans in the JSON form of OTLP. Pure.
//!
//! The span of a request covers its whole time. If the request had to wait, its stages are child
//! spans, under the names that Kafka's metrics have for them: `queue`, `local` and `remote`.

use serde_json::{Value, json};
use tokio::time::Instant;

use super::Span;
use vltava_protocol::encoding::hex;
use vltava_protocol::random::Random;
use vltava_protocol::types::Millis;

/// OTLP's span kinds: server, and internal for the stages of a request.
const SERVER: u8 = 2;
const INTERNAL: u8 = 1;
/// OTLP's span status code for an error.
const FAILED: u8 = 2;

/// One moment as both monotonic time and wall-clock time.
#[derive(Clone, Copy, Debug)]
pub(super) struct Now {
    pub(super) instant: Instant,
    pub(super) unix_ms: Millis,
}

impl Now {
    /// Returns the time `later_us` after `instant`, in nanoseconds since 1970. It is a text because
    /// JSON's numbers are not precise enough.
    fn unix_ns(&self, instant: Instant, later_us: u64) -> String {
        let ago = i128::try_from(self.instant.saturating_duration_since(instant).as_nanos());
        let ns = i128::from(self.unix_ms) * 1_000_000 - ago.unwrap_or(0);
        (ns + i128::from(later_us) * 1_000).to_string()
    }
}

/// Encodes spans as the JSON body of an OTLP export request.
pub(super) fn encode(
    spans: &[Span],
    resource: &[(String, String)],
    now: Now,
    random: &mut Random,
) -> Value {
    let spans: Vec<_> = spans.iter().flat_map(|span| encode_request(span, now, random)).collect();
    let scope = json!({"name": "vltava", "version": env!("CARGO_PKG_VERSION")});
    let resource: Vec<_> = resource.iter().map(|(key, value)| attribute(key, value)).collect();
    json!({"resourceSpans": [{
        "resource": {"attributes": resource},
        "scopeSpans": [{"scope": scope, "spans": spans}],
    }]})
}

fn attribute(key: &str, text: &str) -> Value {
    json!({"key": key, "value": {"stringValue": text}})
}

/// Encodes one request as a new trace: its own span, followed by the spans of its stages.
fn encode_request(span: &Span, now: Now, random: &mut Random) -> Vec<Value> {
    // `asked` describes the request and its sender, and `took` has its durations in microseconds.
    let asked = &span.asked;
    let took = span.took;
    // A trace id has 16 bytes, and a span id 8.
    let trace_id = hex(&random.bytes());
    let span_id = hex(&random.bytes()[..8]);
    // The span starts when the request was ready, before it waited in the queue.
    let ready = span
        .began
        .checked_sub(std::time::Duration::from_micros(took.queued_us))
        .unwrap_or(span.began);

    let mut attributes = vec![
        attribute("messaging.system", "kafka"),
        attribute("enduser.id", asked.principal.as_str()),
        attribute("client.address", &asked.peer.to_string()),
        json!({"key": "kafka.api.version", "value": {"intValue": asked.version.to_string()}}),
    ];
    attributes.extend(asked.client_id.as_ref().map(|id| attribute("messaging.client.id", id)));
    attributes.extend(span.error.map(|error| attribute("error.type", error.name())));

    let times = |from_us: u64, to_us: u64| [now.unix_ns(ready, from_us), now.unix_ns(ready, to_us)];
    let total_us = took.queued_us + took.handled_us;
    let [start, end] = times(0, total_us);
    let mut spans = vec![json!({
        "traceId": trace_id,
        "spanId": span_id,
        "name": asked.api,
        "kind": SERVER,
        "startTimeUnixNano": start,
        "endTimeUnixNano": end,
        "attributes": attributes,
        "status": if span.error.is_some() { json!({"code": FAILED}) } else { json!({}) },
    })];

    // A request is handled locally until it begins to wait, as for replication or for records. Each
    // stage has its start and end in microseconds after `ready`.
    let local_end_us = took.queued_us + took.waited_from_us.unwrap_or(took.handled_us);
    let stages = [
        ("queue", 0, took.queued_us),
        ("local", took.queued_us, local_end_us),
        ("remote", local_end_us, total_us),
    ];
    let has_waited = took.queued_us > 0 || took.waited_from_us.is_some();
    if has_waited {
        for (name, from, to) in stages.into_iter().filter(|(_, from, to)| to > from) {
            let [start, end] = times(from, to);
            spans.push(json!({
                "traceId": trace_id,
                "spanId": hex(&random.bytes()[..8]),
                "parentSpanId": span_id,
                "name": name,
                "kind": INTERNAL,
                "startTimeUnixNano": start,
                "endTimeUnixNano": end,
            }));
        }
    }
    spans
}
