//! Lists the dead-letter queues, and sends letters back as `vltava dead-letters` does.
//!
//! A queue may have more letters than one call could handle. So the page asks for the queue's
//! spans, and then makes one call for each step.

use serde::Deserialize;
use serde_json::{Value, json};

use super::fault::Fault;
use super::groups::topic_name;
use super::records::to_decode;
use super::schemas::decode;
use super::service::Node;
use super::topics::Named;
use crate::local_registry::Schemas;
use vltava_client::Cluster;
use vltava_client::admin::settings;
use vltava_operations::dead_letters::{self, Order, RECEIPTS_SUFFIX, Report, SampleRecord, Span};
use vltava_protocol::types::Millis;
use vltava_schemas::catalog::Part;

/// The setting that lets share groups write their dead letters to a topic.
const TAKES_LETTERS: &str = "errors.deadletterqueue.group.enable";
/// The most topics whose settings one request asks for.
const TOPICS_AT_ONCE: usize = 1_000;
/// How many bytes of a decoded key or value a sample shows.
const SHOWN_BYTES: usize = 200;

/// One step through a span of a queue.
#[derive(Deserialize)]
pub(super) struct Step {
    order: Order,
    span: Span,
}

/// Lists the queues that the user may see. A topic with the prefix of queues counts as one, unless
/// the user can see that it takes no dead letters.
pub(super) async fn queues(cluster: &mut Cluster, node: &Node) -> Result<Value, Fault> {
    let prefix = node.registry.context().config.load().dead_letter_topic_name_prefix().to_owned();
    let topics = cluster.metadata(None, false).await?.topics;
    let mut candidates = Vec::from_iter(topics.iter().map(topic_name));
    candidates.retain(|name| name.starts_with(&prefix) && !name.ends_with(RECEIPTS_SUFFIX));

    let mut queues = Vec::new();
    for names in candidates.chunks(TOPICS_AT_ONCE) {
        let settings = settings::topic_values(cluster, names, &[TAKES_LETTERS]).await?;
        for &name in names {
            let takes_letters = settings.get(name).and_then(|values| values.get(TAKES_LETTERS));
            if takes_letters.is_none_or(|value| value != "false") {
                queues.push(name);
            }
        }
    }
    Ok(json!({"queues": queues, "prefix": prefix}))
}

/// The offsets of the letters that a queue has now.
pub(super) async fn spans(cluster: &mut Cluster, asked: &Named) -> Result<Value, Fault> {
    Ok(json!({"spans": dead_letters::spans(cluster, &asked.topic).await?}))
}

/// Previews or sends the next letters of a span. A `failure` is part of the answer, so that the page
/// also learns what was sent before it. By `ready`, the page counts a record once over all steps.
pub(super) async fn step(
    cluster: &mut Cluster,
    asked: Step,
    schemas: Option<&Schemas>,
    now: Millis,
) -> Result<Value, Fault> {
    let Step { order, mut span } = asked;
    let mut report = Report::default();
    let outcome = Box::pin(dead_letters::step(cluster, &order, &mut span, &mut report, now)).await;

    let failure = match outcome.map_err(Fault::from) {
        Ok(()) => None,
        Err(fault) if report.outcomes.is_empty() => return Err(fault),
        Err(fault) => Some(fault.message),
    };

    let mut shown = json!(report);
    if let Some(schemas) = schemas {
        for (index, sample) in report.samples.iter().enumerate() {
            shown["samples"][index]["decoded"] = decoded(schemas, &sample.record).await;
        }
    }
    let mut ready = json!({});
    for (topic, ids) in &report.ready {
        ready[topic] = ids
            .iter()
            .map(|(partition, offset, sum)| format!("{partition}@{offset} {sum}"))
            .collect();
    }
    Ok(json!({"report": shown, "ready": ready, "span": span, "failure": failure}))
}

/// The key and the value of a record, each with the field `schema` if it has one.
async fn decoded(schemas: &Schemas, record: &SampleRecord) -> Value {
    let mut pieces = json!({});
    for (part, data) in [(Part::Key, &record.key), (Part::Value, &record.value)] {
        let Some(data) = data else { continue };
        let header = record.headers.iter().rfind(|(name, _)| name[..] == *part.header());
        let id = header.and_then(|(_, value)| value.as_deref());
        pieces[part.name()] = json!({"framed": to_decode(id, data)});
    }
    let records = decode(schemas, &record.topic, vec![pieces], SHOWN_BYTES).await;
    records.ok().and_then(|mut records| records.pop()).unwrap_or_default()
}
