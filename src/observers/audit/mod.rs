//! The audit log: refused requests and logins, allowed ones, or changes, as records of a topic.
//!
//! [`Audit`] takes events from request handlers and never blocks them. Repeated refusals come as counts ([`folding`]).
//! The queue is bounded, and dropped events raise a condition. [`actor`] writes the events to the topic, through the
//! inter-broker listener and with the node's own login. The topic is an ordinary one, so ACLs decide who may read it.

pub mod actor;
pub mod folding;
mod queue;

use parking_lot::Mutex;
use serde::Serialize;

use queue::Queue;
use vltava_config::Config;
use vltava_protocol::clock::Clock;
use vltava_protocol::events::{self, Change};
use vltava_protocol::problems::{Code, Problem};
use vltava_protocol::types::Millis;
use vltava_security::authorizer::{Rule, Subject};
use vltava_security::vocabulary::CLUSTER_NAME;

/// The size limit for each text field of an audit event, in bytes. Clients control most of these fields.
const TEXT_BYTES_MAX: usize = 1_024;
/// For how long a dropped event raises the condition.
const DROP_REPORTED_MS: Millis = 15 * 60_000;

/// What an event is about.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Kind {
    /// A request.
    #[default]
    Authorization,
    /// A login.
    Authentication,
    /// A failed handshake of TLS. It is only for the node's log.
    Handshake,
    /// A change that a user has made.
    Change,
}

/// An authentication or authorization decision about a peer.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Event {
    /// The time of the event, in ms since 1970.
    pub timestamp: Millis,
    /// The node that has decided.
    pub node: i32,
    /// What the event is about.
    pub event: Kind,
    /// `allowed` or `denied`.
    pub result: &'static str,
    /// For how many refusals the event stands, if they were folded. The time is that of the last.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub count: Option<u64>,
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
    /// The permission that would have helped, where `operation` and `resource` do not say it.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub needs: String,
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
    /// The ACL of that group or role, or the ACL that denies the request.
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
    /// or the rule alone if it is an ACL that denies, or Open Policy Agent.
    pub fn decided_by(self, who: Subject<'_>, rule: &Rule<'_>) -> Self {
        let is_named = match rule {
            Rule::Acl(_) => !rule.is_allowed(),
            _ => matches!(rule, Rule::Policy(_) | Rule::AllowOnError),
        };
        match who.through(rule) {
            Some(through) => Self { through, rule: rule.to_string(), ..self },
            None if is_named => Self { rule: rule.to_string(), ..self },
            None => self,
        }
    }

    /// Shortens the texts that clients control.
    fn shorten_texts(&mut self) {
        for text in [
            &mut self.principal,
            &mut self.client_id,
            &mut self.resource,
            &mut self.reason,
            &mut self.groups,
            &mut self.through,
            &mut self.rule,
        ] {
            shorten(text);
        }
    }

    /// An upper bound for the size of the event's JSON, in which a control character takes six bytes.
    fn json_bytes_max(&self) -> usize {
        let texts = [
            &self.principal,
            &self.client_id,
            &self.needs,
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
    queue: Mutex<Queue>,
    clock: Clock,
}

impl Audit {
    /// Creates the queue. Returns `None` if `audit.log.topic` is unset, or the node is no broker.
    pub fn from_config(config: &Config, clock: &Clock) -> Option<Self> {
        let topic = config.audit_log_topic();
        if topic.is_empty() || !config.is_broker() {
            return None;
        }
        Some(Self {
            topic: topic.to_owned(),
            has_denied: config.audit_log_events() != "changes",
            has_allowed: config.audit_log_events().starts_with("all"),
            has_changes: config.audit_log_events().ends_with("changes"),
            queue: Mutex::default(),
            clock: clock.clone(),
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
                event: Kind::Change,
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

    /// Shortens the event's texts and queues it. Counts it as dropped if its user has no room.
    pub fn record(&self, mut event: Event) {
        event.shorten_texts();
        let now = self.clock.monotonic();
        self.queue.lock().push(event, now);
    }

    /// The problem that events have been dropped lately, if they have.
    pub fn problem(&self) -> Option<Problem> {
        let queue = self.queue.lock();
        if self.clock.monotonic() - queue.last_dropped_at? > DROP_REPORTED_MS {
            return None;
        }
        Some(Code::AuditEventsDropped.problem(format!(
            "the audit log has dropped events: {} since this node's start. Check that the topic {} \
             takes writes, or record less with audit.log.events",
            queue.dropped, self.topic
        )))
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
        Audit::from_config(&Config::combined(settings), &Clock::manual(0)).expect("it is on")
    }

    #[test]
    fn long_texts_cost_bounded_memory() {
        let audit = audit("denied");
        audit.record(Event { resource: "ö".repeat(5_000), ..Event::default() });
        assert!(audit.queue.lock().next_batch(1)[0].resource.capacity() <= TEXT_BYTES_MAX);
    }

    #[test]
    fn a_dropped_event_is_a_problem_for_a_while() {
        let audit = audit("all");
        for _ in 0..10_000 {
            audit.record(Event::default());
        }
        assert_eq!(audit.problem(), None);

        audit.record(Event::default());
        audit.clock.advance(DROP_REPORTED_MS);
        assert!(audit.problem().expect("one is dropped").text.contains(": 1 since"));
        audit.clock.advance(1);
        assert_eq!(audit.problem(), None);
    }

    #[test]
    fn allowed_requests_are_recorded_if_configured() {
        assert!(audit("denied").wants(false, "t") && !audit("denied").wants(true, "t"));
        assert!(audit("all").wants(true, "t") && !audit("all").wants(true, "audit"));
        assert!(Audit::from_config(&Config::combined([]), &Clock::default()).is_none());
    }
}
