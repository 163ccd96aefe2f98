//! Describes a decision for the cluster's history, before its records are applied. Pure.
//!
//! This file finds the cause and the changes of nodes. `changes` has what users ask for, `settings` hides secrets,
//! and `partitions` sums up leaders and in-sync replicas. The actor records the events once the records are committed.

mod changes;
mod partitions;
mod settings;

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
    /// The event of something that was asked for. Its text lacks the subject.
    fn sign(&self, event: Event) -> Event {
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
    /// The events of the records for a request, or for a timer.
    pub(crate) fn events(
        &self,
        asked: Option<(&ControllerRequest, &RequestContext)>,
        records: &[VersionedRecord],
    ) -> Vec<Event> {
        if matches!(records, [] | [(MetadataRecord::NoOp(_), _)]) {
            return Vec::new();
        }
        let of_broker = records.iter().find_map(|(record, _)| match record {
            MetadataRecord::BrokerRegistrationChange(change) => {
                self.cause_in(change, asked.map(|(request, _)| request))
            }
            _ => None,
        });
        let cause = of_broker.unwrap_or_else(|| match asked {
            Some((request, context)) => cause_of(request, context),
            None => cause_of_timer(records),
        });
        let mut events =
            Vec::from_iter(changes::of(self.image(), records).into_iter().map(|it| cause.sign(it)));
        events.extend(self.partition_events(records, &cause));
        events
    }

    fn cause_in(
        &self,
        change: &BrokerRegistrationChangeRecord,
        request: Option<&ControllerRequest>,
    ) -> Option<Cause> {
        let stops =
            matches!(request, Some(ControllerRequest::BrokerHeartbeat(it)) if it.want_shut_down);
        let id = change.broker_id;
        let (what, why) = match change.fenced {
            // The beginning of its shutdown has told all.
            1.. if stops && self.broker(id)?.in_controlled_shutdown => return None,
            1.. if stops => ("began a controlled shutdown", None),
            1.. if request.is_some() => ("was fenced", Some("it asked for that")),
            1.. if self.heartbeats.has_lost_link(id) => {
                ("was fenced", Some("its connections to the controller ended"))
            }
            1.. => ("was fenced", Some("it sent no heartbeat for broker.session.timeout.ms")),
            ..=-1 => ("began to serve", None),
            _ if change.in_controlled_shutdown > 0 => ("began a controlled shutdown", None),
            _ if !change.log_dirs.is_empty() => ("lost a log directory", None),
            _ => return None,
        };
        Some(Cause::Broker(id, what, why))
    }
}

fn cause_of(request: &ControllerRequest, context: &RequestContext) -> Cause {
    let (id, what) = match request {
        ControllerRequest::AlterPartition(_) => return Cause::Proposed,
        ControllerRequest::BrokerRegistration(it) => (it.broker_id, "was started again"),
        ControllerRequest::BrokerHeartbeat(it) if it.want_shut_down => (it.broker_id, "stopped"),
        ControllerRequest::BrokerHeartbeat(_) => {
            return Cause::Other("it had the best copy, and none was known to be complete".into());
        }
        ControllerRequest::AssignReplicasToDirs(it) => {
            let is_lost = it.directories.iter().any(|dir| dir.id == DIRECTORY_LOST);
            (
                it.broker_id,
                if is_lost {
                    "could not use its replica"
                } else {
                    "reported the disk of its replica"
                },
            )
        }
        _ => return Cause::Asked(context.is_of_client.then(|| context.principal.to_string())),
    };
    Cause::Other(format!("broker {id} {what}"))
}

fn cause_of_timer(records: &[VersionedRecord]) -> Cause {
    let recovering = LeaderRecoveryState::Recovering.code();
    let is_unclean = |(record, _): &VersionedRecord| match record {
        MetadataRecord::PartitionChange(it) => it.leader_recovery_state == recovering,
        _ => false,
    };
    Cause::Other(if records.iter().any(is_unclean) {
        "unclean.leader.election.enable is on".to_owned()
    } else {
        "the controller's periodic check found a better leader".to_owned()
    })
}

/// The event of a controller that becomes active. `before` is the last one that it has followed.
pub(crate) fn activation(id: NodeId, before: Option<NodeId>) -> Event {
    let why =
        before.map(|other| format!(", because controller {other} had stopped or did not answer"));
    let text = format!("controller {id} became the active one{}", why.unwrap_or_default());
    Kind::Controller.event(text).of_node(id).of_node(before.unwrap_or(id))
}
