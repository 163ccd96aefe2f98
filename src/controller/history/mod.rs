//! Describes a decision for the cluster's history, before its records are applied. The history is a
//! log for operators, which tells in plain sentences what happened and why. Pure.
//!
//! This file finds the cause of a decision, and describes the changes of nodes. `changes` describes
//! what users ask for, `settings` describes settings without their secrets, and `partitions` sums
//! up leaders and in-sync replicas. The actor records the events once the records are committed.

mod changes;
mod partitions;
pub(crate) mod settings;

use crate::machine::Machine;
use crate::requests::{ControllerRequest, RequestContext};
use vltava_metadata::topics::{DIRECTORY_LOST, LeaderRecoveryState};
use vltava_protocol::events::{Event, Kind};
use vltava_protocol::types::NodeId;
use vltava_protocol::wire::stored::metadata::{BrokerRegistrationChangeRecord, MetadataRecord};
use vltava_raft::events::VersionedRecord;

/// The reason for a decision.
enum Cause {
    /// A user has asked for it. None for a request of this node, such as the healer's.
    Asked(Option<String>),
    /// A leader has proposed other in-sync replicas.
    Proposed,
    /// Something has happened to a broker. The second text is the reason for that, if one is known.
    Broker(NodeId, &'static str, Option<&'static str>),
    /// Any other, as the words after "because".
    Other(String),
}

impl Cause {
    /// Puts the subject before the text of `event`, which lacks one: the user who asked, or else
    /// "the cluster".
    fn with_subject(&self, event: Event) -> Event {
        match self {
            Self::Asked(Some(user)) => event.by(user),
            _ => Event { text: format!("the cluster {}", event.text), ..event },
        }
    }

    /// The words after "because".
    fn words(&self) -> String {
        match self {
            Self::Asked(user) => {
                format!("{} asked for a change", user.as_deref().unwrap_or("the healer"))
            }
            Self::Proposed => "a reassignment ended".to_owned(),
            Self::Broker(id, what, _) => format!("broker {id} {what}"),
            Self::Other(words) => words.clone(),
        }
    }
}

impl Machine {
    /// The history events for the `records` of one decision. `asked` is the request
    /// that led to the decision, or `None` if a timer did.
    pub(crate) fn events(
        &self,
        asked: Option<(&ControllerRequest, &RequestContext)>,
        records: &[VersionedRecord],
    ) -> Vec<Event> {
        if matches!(records, [] | [(MetadataRecord::NoOp(_), _)]) {
            return Vec::new();
        }

        // If a broker was fenced, unfenced or the like, that explains the changes of partitions
        // better than the request does.
        let broker_cause = records.iter().find_map(|(record, _)| match record {
            MetadataRecord::BrokerRegistrationChange(change) => {
                self.cause_from_broker_change(change, asked.map(|(request, _)| request))
            }
            _ => None,
        });
        let cause = broker_cause.unwrap_or_else(|| match asked {
            Some((request, context)) => cause_from_request(request, context),
            None => cause_from_timer(records),
        });

        let mut events: Vec<_> = changes::describe_records(self.image(), records)
            .into_iter()
            .map(|event| cause.with_subject(event))
            .collect();
        events.extend(self.partition_events(records, &cause));
        events
    }

    /// What happened to a broker, and why, as far as the `change` of its registration shows it.
    /// `request` is the request that led to the change, or `None` for a timer. Returns `None` for a
    /// change that needs no event.
    fn cause_from_broker_change(
        &self,
        change: &BrokerRegistrationChangeRecord,
        request: Option<&ControllerRequest>,
    ) -> Option<Cause> {
        let wants_shut_down = match request {
            Some(ControllerRequest::BrokerHeartbeat(heartbeat)) => heartbeat.want_shut_down,
            _ => false,
        };
        let id = change.broker_id;
        let is_fenced = change.fenced > 0;
        let is_unfenced = change.fenced < 0;
        let (what, why) = if is_fenced && wants_shut_down {
            if self.broker(id)?.in_controlled_shutdown {
                // This is the end of a shutdown, whose beginning has an event already.
                return None;
            }
            // A broker that leads nothing is fenced at once, so this is the beginning too.
            ("began a controlled shutdown", None)
        } else if is_fenced {
            let why = if request.is_some() {
                "it asked for that"
            } else if self.heartbeats.has_lost_link(id) {
                "its connections to the controller ended"
            } else {
                "it sent no heartbeat for broker.session.timeout.ms"
            };
            ("was fenced", Some(why))
        } else if is_unfenced {
            ("began to serve", None)
        } else if change.in_controlled_shutdown > 0 {
            ("began a controlled shutdown", None)
        } else if !change.log_dirs.is_empty() {
            ("lost a log directory", None)
        } else {
            return None;
        };
        Some(Cause::Broker(id, what, why))
    }
}

/// The cause that the history gives for the changes of partitions that `request` leads to: a
/// leader's proposal, something that a broker did, or else an administrative request. The last
/// names its user, unless this node itself has sent the request.
fn cause_from_request(request: &ControllerRequest, context: &RequestContext) -> Cause {
    let (id, what) = match request {
        ControllerRequest::AlterPartition(_) => return Cause::Proposed,
        ControllerRequest::BrokerRegistration(request) => (request.broker_id, "was started again"),
        ControllerRequest::BrokerHeartbeat(request) if request.want_shut_down => {
            (request.broker_id, "stopped")
        }
        // Any other heartbeat changes partitions by reporting its logs, so that a partition without
        // a leader can elect the replica with the best log. The words follow "because".
        ControllerRequest::BrokerHeartbeat(_) => {
            return Cause::Other("it had the best copy, and none was known to be complete".into());
        }
        ControllerRequest::AssignReplicasToDirs(request) => {
            let is_lost = request.directories.iter().any(|dir| dir.id == DIRECTORY_LOST);
            let what = if is_lost {
                "could not use its replica"
            } else {
                "reported the disk of its replica"
            };
            (request.broker_id, what)
        }
        _ => return Cause::Asked(context.is_from_client.then(|| context.principal.to_string())),
    };
    Cause::Other(format!("broker {id} {what}"))
}

fn cause_from_timer(records: &[VersionedRecord]) -> Cause {
    let recovering = LeaderRecoveryState::Recovering.code();
    let is_unclean = records.iter().any(|(record, _)| match record {
        MetadataRecord::PartitionChange(change) => change.leader_recovery_state == recovering,
        _ => false,
    });
    Cause::Other(if is_unclean {
        "unclean.leader.election.enable is on".to_owned()
    } else {
        "the controller's periodic check found a better leader".to_owned()
    })
}

/// The event of controller `id` becoming active. `before` is the last active controller that it has
/// followed.
pub(crate) fn activation(id: NodeId, before: Option<NodeId>) -> Event {
    let why =
        before.map(|other| format!(", because controller {other} had stopped or did not answer"));
    let text = format!("controller {id} became the active one{}", why.unwrap_or_default());
    Kind::Controller.event(text).with_node(id).with_node(before.unwrap_or(id))
}
