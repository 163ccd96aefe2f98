//! The audit log: refused requests and logins, allowed ones, or changes, as records of a topic.
//!
//! [`Audit`] takes events from request handlers and never blocks them. Its queue is bounded, and dropped events are
//! counted. [`actor`] writes them to the topic, through the inter-broker listener and with the node's own login. The
//! topic is an ordinary one, so ACLs decide who may read it.

pub mod actor;

use std::collections::VecDeque;
use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::Mutex;
use serde::Serialize;

use vltava_config::Config;
use vltava_protocol::events::{self, Change};
use vltava_protocol::types::Millis;
use vltava_security::authorizer::{Rule, Subject};
use vltava_security::vocabulary::CLUSTER_NAME;

/// The most events in the queue. Further events are dropped.
const WAITING_MAX: usize = 10_000;
/// The size limit for each text field of an audit event, in bytes. Clients control most of these fields.
const TEXT_BYTES_MAX: usize = 1_024;
/// The most bytes of audit events in one batch. By default a topic accepts a batch of 1,048,588 bytes.
const TAKEN_BYTES_MAX: usize = 1_000_000;

/// An authentication or authorization decision about a peer.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Event {
    /// The time of the event, in ms since 1970.
    pub timestamp: Millis,
    /// The node that has decided.
    pub node: i32,
    /// `authorization`, `authentication` or `change`.
    pub event: &'static str,
    /// `allowed` or `denied`.
    pub result: &'static str,
    /// The peer, such as `User:alice`; empty if a login has failed.
    pub principal: String,
    /// The peer's address.
    pub host: String,
    /// The name of the listener.
    pub listener: String,
    /// The client id of the request.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub client_id: String,
    /// The request, or the mechanism of a login.
    pub request: String,
    /// The operation that the request needs.
    #[serde(skip_serializing_if = "str::is_empty")]
    pub operation: &'static str,
    /// The kind and the name of the resource, such as `Topic:orders`.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub resource: String,
    /// Why a login has failed.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub reason: String,
    /// The groups of a login.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub groups: String,
    /// The group or role whose ACL has decided.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub through: String,
    /// The ACL of that group or role.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub rule: String,
    /// The id of a change in the cluster's history.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub id: String,
    /// What the principal has changed.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub text: String,
    /// The setting that it has changed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub change: Option<Change>,
}

impl Event {
    /// The audit event's `result` text for a decision: `allowed` or `denied`.
    pub const fn result(is_allowed: bool) -> &'static str {
        if is_allowed { "allowed" } else { "denied" }
    }

    /// Adds the reason for the decision: the ACL and its group or role if such an ACL has decided,
    /// or the rule alone if Open Policy Agent has.
    pub fn decided_by(self, who: Subject<'_>, rule: &Rule<'_>) -> Self {
        match who.through(rule) {
            Some(through) => Self { through, rule: rule.to_string(), ..self },
            None if matches!(rule, Rule::Policy(_) | Rule::AllowOnError) => {
                Self { rule: rule.to_string(), ..self }
            }
            None => self,
        }
    }

    /// An upper bound for the size of the event's JSON, in which a control character takes six bytes.
    fn json_bytes_max(&self) -> usize {
        let texts = [
            &self.principal,
            &self.client_id,
            &self.resource,
            &self.reason,
            &self.groups,
            &self.through,
            &self.rule,
            &self.text,
            // Counted again for `change`, whose name and values are all in the text.
            &self.text,
        ];
        1_000 + 6 * texts.into_iter().map(String::len).sum::<usize>()
    }
}

/// The audit log's queue of events that are not written yet.
#[derive(Debug)]
pub struct Audit {
    topic: String,
    /// Whether denied requests and logins are recorded.
    has_denied: bool,
    /// Whether allowed requests and logins are recorded.
    has_allowed: bool,
    /// Whether the changes that users make are recorded.
    pub has_changes: bool,
    waiting: Mutex<VecDeque<Event>>,
    dropped: AtomicU64,
}

impl Audit {
    /// Creates the queue. Returns `None` if `audit.log.topic` is unset, or the node is no broker.
    pub fn from_config(config: &Config) -> Option<Self> {
        let topic = config.audit_log_topic();
        if topic.is_empty() || !config.is_broker() {
            return None;
        }
        Some(Self {
            topic: topic.to_owned(),
            has_denied: config.audit_log_events() != "changes",
            has_allowed: config.audit_log_events().starts_with("all"),
            has_changes: config.audit_log_events().ends_with("changes"),
            waiting: Mutex::default(),
            dropped: AtomicU64::new(0),
        })
    }

    /// Whether an event with this result is recorded. Events about the audit topic itself are not, or each record would
    /// cause another.
    pub fn wants(&self, is_allowed: bool, resource: &str) -> bool {
        if is_allowed { self.has_allowed && resource != self.topic } else { self.has_denied }
    }

    /// Queues a change from the cluster's history, once for each of its resources.
    pub fn record_change(&self, event: &events::Event) {
        let resources = match (event.group.as_str(), event.topics.len()) {
            ("", 0) => vec![format!("Cluster:{CLUSTER_NAME}")],
            ("", _) => event.topics.keys().map(|topic| format!("Topic:{topic}")).collect(),
            (group, _) => vec![format!("Group:{group}")],
        };
        for resource in resources {
            self.record(Event {
                timestamp: event.time,
                node: event.node,
                event: "change",
                result: Event::result(true),
                principal: event.user.clone(),
                resource,
                id: event.id(),
                text: event.text.clone(),
                change: event.change.clone(),
                ..Event::default()
            });
        }
    }

    /// Shortens the event's texts and queues it. Counts it as dropped if the queue is full.
    pub fn record(&self, mut event: Event) {
        for text in [
            &mut event.principal,
            &mut event.client_id,
            &mut event.resource,
            &mut event.reason,
            &mut event.groups,
            &mut event.through,
            &mut event.rule,
        ] {
            shorten(text);
        }

        let mut waiting = self.waiting.lock();
        if waiting.len() < WAITING_MAX {
            waiting.push_back(event);
        } else {
            self.dropped.fetch_add(1, Ordering::Relaxed);
        }
    }

    /// How many events were dropped.
    pub fn dropped(&self) -> u64 {
        self.dropped.load(Ordering::Relaxed)
    }

    /// Takes up to `max` of the oldest events, but only as many as fit into one batch. The topic
    /// would refuse a larger batch at every attempt.
    fn next_batch(&self, max: usize) -> Vec<Event> {
        let mut waiting = self.waiting.lock();
        let mut bytes = 0;
        let mut count = 0;
        for event in waiting.iter().take(max) {
            bytes += event.json_bytes_max();
            if bytes > TAKEN_BYTES_MAX {
                break;
            }
            count += 1;
        }
        waiting.drain(..count).collect()
    }

    /// Puts events back that could not be written, in front of the others.
    fn put_back(&self, events: Vec<Event>) {
        let mut waiting = self.waiting.lock();
        for event in events.into_iter().rev() {
            if waiting.len() < WAITING_MAX {
                waiting.push_front(event);
            } else {
                self.dropped.fetch_add(1, Ordering::Relaxed);
            }
        }
    }
}

/// Cuts `text` to at most `TEXT_BYTES_MAX` bytes, at a character boundary.
fn shorten(text: &mut String) {
    while text.len() > TEXT_BYTES_MAX {
        let last = text.char_indices().rev().find(|(index, _)| *index <= TEXT_BYTES_MAX);
        text.truncate(last.map_or(0, |(index, _)| index));
        // A truncated string keeps its capacity, which may have been a megabyte.
        text.shrink_to_fit();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn audit(events: &str) -> Audit {
        let settings = [("audit.log.topic", "audit"), ("audit.log.events", events)];
        Audit::from_config(&Config::combined(settings)).expect("it is on")
    }

    #[test]
    fn a_flood_costs_bounded_memory_and_is_counted() {
        let audit = audit("denied");
        for _ in 0..WAITING_MAX + 5 {
            audit.record(Event { resource: "ö".repeat(5_000), ..Event::default() });
        }
        assert_eq!(audit.dropped(), 5);
        let taken = audit.next_batch(10);
        assert!(taken.iter().all(|event| event.resource.capacity() <= TEXT_BYTES_MAX));
        audit.put_back(taken);
        assert_eq!(audit.waiting.lock().len(), WAITING_MAX);
    }

    #[test]
    fn a_batch_of_the_longest_events_fits_the_topic() {
        let audit = audit("denied");
        let text = "\u{1}".repeat(TEXT_BYTES_MAX);
        for _ in 0..500 {
            let client_id = text.clone();
            let resource = text.clone();
            audit.record(Event { client_id, resource, ..Event::default() });
        }
        let taken = audit.next_batch(500);
        let json = serde_json::to_vec(&taken).expect("events are texts and numbers");
        assert!(!taken.is_empty() && json.len() <= TAKEN_BYTES_MAX, "{}", json.len());
    }

    #[test]
    fn allowed_requests_are_recorded_if_configured() {
        assert!(audit("denied").wants(false, "t") && !audit("denied").wants(true, "t"));
        assert!(audit("all").wants(true, "t") && !audit("all").wants(true, "audit"));
        assert!(Audit::from_config(&Config::combined([])).is_none());
    }
}
