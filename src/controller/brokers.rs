//! A broker's lifecycle, from the controller's view: heartbeats, fencing, controlled shutdown. This file finds the
//! affected partitions, `elections` changes them, and `registration` begins a broker's incarnation. The controller
//! never sends requests to a broker.
//!
//! Leaving the in-sync sets and being fenced are two steps. Fencing does both, and makes the broker's leaderships move.
//! A controlled shutdown does the first while the broker still serves, so that no partition is without a leader when
//! the broker stops.
//!
//! ```text
//!              registered               has read up to its registration
//! (unknown) ──────────────► Fenced ─────────────────────────────────────► Unfenced
//!                            │ ▲      silent for a session's time, or asks     │
//!                            │ └───────────────────────────────────────────────┤
//!        wants to shut down  │                                                 │ wants to shut down
//!                            ▼     leads nothing, and all others know          ▼
//!                       ShutdownNow ◄──────────────────────────────── ControlledShutdown
//! ```
//!
//! The state in records (fenced, in controlled shutdown, directories) is known to every controller. Only the active one
//! knows the time of each broker's last heartbeat; a new active controller gives every broker a full session from its
//! start.

use std::collections::BTreeSet;

use crate::elections::Election;
use crate::heartbeats::{BrokerState, Heartbeat};
use crate::machine::Machine;
use crate::requests::Decision;
use vltava_metadata::support::RECOVERY;
use vltava_protocol::error::ErrorCode;
use vltava_protocol::text::in_brackets;
use vltava_protocol::types::{Millis, NodeId, TopicIdPartition, Uuid};
use vltava_protocol::wire::messages::broker_heartbeat::{
    BrokerHeartbeatRequest, BrokerHeartbeatResponse,
};
use vltava_protocol::wire::stored::metadata::{BrokerRegistrationChangeRecord, MetadataRecord};
use vltava_raft::events::VersionedRecord;
use vltava_runtime::faults;

/// Values of `fenced` in a registration change.
const FENCE: i8 = 1;
const UNFENCE: i8 = -1;
/// The value of `in_controlled_shutdown` in a registration change.
const IN_CONTROLLED_SHUTDOWN: i8 = 1;

/// A change of a broker's state that affects its partitions.
#[derive(Clone, Copy, Default)]
pub(crate) struct BrokerTransition {
    /// This broker leaves every in-sync set.
    pub(crate) removed: Option<NodeId>,
    /// This broker may lead again, though the image still shows it as fenced.
    pub(crate) added: Option<NodeId>,
    /// This broker stopped uncleanly: it leaves the in-sync and the eligible sets.
    pub(crate) unclean: Option<NodeId>,
}

impl BrokerTransition {
    /// Broker `id` is fenced, begins to shut down, or has lost a log directory.
    pub(crate) fn leaving(id: NodeId) -> Self {
        Self { removed: Some(id), ..Self::default() }
    }

    /// Broker `id` is unfenced.
    fn returning(id: NodeId) -> Self {
        Self { added: Some(id), ..Self::default() }
    }

    /// Broker `id` may have lost records: it has stopped uncleanly, or is unregistered.
    pub(crate) fn lost_data(id: NodeId) -> Self {
        Self { unclean: Some(id), ..Self::default() }
    }
}

impl BrokerTransition {
    /// Whether the transition takes `node` out of the in-sync sets.
    fn removes(&self, node: NodeId) -> bool {
        self.removed == Some(node) || self.unclean == Some(node)
    }
}

impl Machine {
    /// Counts a heartbeat before it is decided, so that a busy controller does not fence brokers that are alive. Only
    /// the broker's registered epoch has a session.
    pub(crate) fn count_heartbeat(&mut self, broker: NodeId, epoch: i64, now: Millis) {
        if self.broker(broker).is_some_and(|registration| registration.epoch == epoch) {
            self.heartbeats.renew_session(broker, epoch, now);
        }
    }

    /// Handles a broker's heartbeat: renews its session, and moves it to its next state in the
    /// diagram of this file's header. Also acts on what the heartbeat reports about log
    /// directories, and about the logs of partitions without a leader.
    pub(crate) fn heartbeat(
        &mut self,
        request: &BrokerHeartbeatRequest,
        now: Millis,
    ) -> Decision<BrokerHeartbeatResponse> {
        let id = request.broker_id;
        let epoch = request.broker_epoch;
        // `registered_at` is the offset of the broker's registration in the metadata log. A broker
        // has caught up when it has read that far.
        let Some(registered_at) =
            self.check_broker_epoch(id, epoch).ok().and_then(|()| self.registered_at(id))
        else {
            let error_code = ErrorCode::StaleBrokerEpoch.code();
            return Decision::reply(BrokerHeartbeatResponse { error_code, ..Default::default() });
        };

        self.heartbeats.renew_session(id, epoch, now);
        self.store_log_report(request, now);
        let heartbeat = Heartbeat {
            metadata_offset: request.current_metadata_offset,
            // A fenced broker with a newly failed directory stays fenced, or it would lead partitions there.
            wants_fence: request.want_fence || self.has_failed_while_fenced(request),
            wants_shut_down: request.want_shut_down,
            registered_at,
            has_leaderships: self.index.has_leaderships(id),
            is_shutting_down: self.broker(id).is_some_and(|broker| broker.in_controlled_shutdown),
        };

        let (current, next) = self.heartbeats.next_state(id, &heartbeat);
        let mut records = Vec::new();
        if current != next {
            match next {
                // A fenced broker leads nothing, so it may stop without any record.
                BrokerState::ShutdownNow if current == BrokerState::Fenced => {}
                BrokerState::Fenced | BrokerState::ShutdownNow => self.fence(id, &mut records),
                BrokerState::Unfenced => self.unfence(id, epoch, &mut records),
                BrokerState::ControlledShutdown => self.begin_shutdown(id, epoch, &mut records),
            }
        }

        // Note the new state before its records are committed, because the next heartbeat may come
        // before the commit.
        self.heartbeats.note_state(id, next.fenced(), request.current_metadata_offset);
        self.report_directories(request, &mut records);
        // Hold the elections that the reported log ends allow, but only if there are no other
        // records: two changes of one partition would both start from its present state. Nothing is
        // lost by waiting, since the next heartbeat repeats the report.
        if records.is_empty() {
            self.elect_reported(id, &mut records);
        }

        if next == BrokerState::ControlledShutdown {
            // Brokers that have read up to `last_offset` know that the stopping broker leads no
            // partition.
            let last_offset = self.next_offset + i64::try_from(records.len()).unwrap_or(0) - 1;
            self.heartbeats.begin_shutdown(id, last_offset);
        }
        if next.should_shut_down() {
            // The broker's next incarnation need not wait for this session to expire.
            self.heartbeats.end_session(id, epoch);
        }

        let response = BrokerHeartbeatResponse {
            is_caught_up: request.current_metadata_offset >= registered_at,
            is_fenced: next.fenced(),
            should_shut_down: next.should_shut_down(),
            ..Default::default()
        };
        Decision::non_atomic(records, response)
    }

    /// Whether a fenced broker reports a failed directory that still counts as online.
    fn has_failed_while_fenced(&self, request: &BrokerHeartbeatRequest) -> bool {
        self.broker(request.broker_id).is_some_and(|broker| {
            broker.fenced
                && request.offline_log_dirs.iter().any(|dir| broker.log_dirs.contains(dir))
        })
    }

    /// Writes the changes that follow from the failed and the cordoned log directories in a
    /// heartbeat. The replicas in a failed directory leave their in-sync sets. A cordoned directory
    /// takes no new replicas (KIP-1066).
    fn report_directories(
        &self,
        request: &BrokerHeartbeatRequest,
        records: &mut Vec<VersionedRecord>,
    ) {
        let id = request.broker_id;
        let broker_epoch = request.broker_epoch;
        let Some(broker) = self.broker(id) else { return };
        let version = self.image().features.metadata_version();

        // Only directories that the broker has registered: an unknown directory holds no replica.
        let offline: Vec<Uuid> = request
            .offline_log_dirs
            .iter()
            .filter(|dir| broker.log_dirs.contains(dir))
            .copied()
            .collect();
        if version.is_directory_assignment_supported() && !offline.is_empty() {
            for directory in &offline {
                let partitions = self.index.in_directory(directory);
                self.update_partitions(partitions, BrokerTransition::leaving(id), records);
            }
            let online =
                broker.log_dirs.iter().filter(|dir| !offline.contains(dir)).copied().collect();
            let change = BrokerRegistrationChangeRecord {
                log_dirs: online,
                ..empty_change(id, broker_epoch)
            };
            // The first version of the record that has `log_dirs`.
            let record_version = 2;
            records.push((MetadataRecord::BrokerRegistrationChange(change), record_version));
            tracing::warn!(broker = id, offline = %in_brackets(&offline), "log directories went offline");
        }

        if let Some(cordoned) = request.cordoned_log_dirs.as_ref()
            && version.is_cordoned_log_dirs_supported()
        {
            let before: BTreeSet<&Uuid> = broker.cordoned_log_dirs.iter().flatten().collect();
            if before != cordoned.iter().collect() {
                let cordoned_log_dirs = Some(cordoned.clone());
                let change = BrokerRegistrationChangeRecord {
                    cordoned_log_dirs,
                    ..empty_change(id, broker_epoch)
                };
                // The first version of the record that has `cordoned_log_dirs`.
                let record_version = 3;
                records.push((MetadataRecord::BrokerRegistrationChange(change), record_version));
            }
        }
    }

    /// Fences one broker whose session has expired; none if there is no such broker.
    pub(crate) fn fence_stale_broker(&mut self, now: Millis) -> Option<Vec<VersionedRecord>> {
        loop {
            let (id, epoch) = self.heartbeats.take_expired(now)?;
            let Some(broker) = self.broker(id) else {
                self.heartbeats.remove(id);
                continue;
            };
            // The session belongs to an earlier incarnation of the broker, or the broker is fenced already.
            if broker.epoch != epoch || broker.fenced {
                continue;
            }
            tracing::info!(broker = id, epoch, "fencing a broker whose session has expired");
            let mut records = Vec::new();
            self.fence(id, &mut records);
            self.heartbeats.register(id, true);
            return Some(records);
        }
    }

    /// Removes the broker from every in-sync set, and so from every leadership; then marks it as fenced.
    fn fence(&self, id: NodeId, records: &mut Vec<VersionedRecord>) {
        let Some(epoch) = self.broker(id).map(|broker| broker.epoch) else { return };
        self.update_partitions(self.index.in_sync_on(id), BrokerTransition::leaving(id), records);
        let change = BrokerRegistrationChangeRecord { fenced: FENCE, ..empty_change(id, epoch) };
        records.push((MetadataRecord::BrokerRegistrationChange(change), 0));
    }

    /// Allows the broker to lead again. It does not join in-sync sets yet: the leaders add it when it has caught up.
    /// Partitions without a leader may elect it now.
    fn unfence(&self, id: NodeId, epoch: i64, records: &mut Vec<VersionedRecord>) {
        let change = BrokerRegistrationChangeRecord { fenced: UNFENCE, ..empty_change(id, epoch) };
        records.push((MetadataRecord::BrokerRegistrationChange(change), 0));
        let leaderless = self.index.leaderless().iter().copied().collect();
        self.update_partitions(leaderless, BrokerTransition::returning(id), records);
    }

    /// Moves the broker's leaderships while it still serves. It may stop when all other brokers know.
    fn begin_shutdown(&self, id: NodeId, epoch: i64, records: &mut Vec<VersionedRecord>) {
        if !self.broker(id).is_some_and(|broker| broker.in_controlled_shutdown) {
            let in_controlled_shutdown = IN_CONTROLLED_SHUTDOWN;
            let change = BrokerRegistrationChangeRecord {
                in_controlled_shutdown,
                ..empty_change(id, epoch)
            };
            records.push((MetadataRecord::BrokerRegistrationChange(change), 1));
        }
        self.update_partitions(self.index.in_sync_on(id), BrokerTransition::leaving(id), records);
    }

    /// Writes the partition changes for the end of the previous incarnation of broker `id`. `clean`
    /// says that it had synced all its logs.
    pub(super) fn broker_shut_down(
        &self,
        id: NodeId,
        clean: bool,
        records: &mut Vec<VersionedRecord>,
    ) {
        // After an unclean stop the broker's replicas may lack records. Without eligible leader
        // replicas, dropping them may empty an in-sync set, which only a controller that compares
        // logs would ever fill again. So every controller must be able to.
        if !clean && (self.is_elr_enabled() || self.controller_without(&RECOVERY).is_none()) {
            let transition = BrokerTransition::lost_data(id);
            self.update_partitions(self.index.in_sync_on(id), transition, records);
            self.update_partitions(self.index.eligible_on(id), transition, records);
        } else {
            self.update_partitions(
                self.index.in_sync_on(id),
                BrokerTransition::leaving(id),
                records,
            );
        }
    }

    /// Updates the in-sync set and the leader of each of `partitions` after a broker's
    /// `transition`, and adds the changes to `records`.
    pub(crate) fn update_partitions(
        &self,
        partitions: Vec<TopicIdPartition>,
        transition: BrokerTransition,
        records: &mut Vec<VersionedRecord>,
    ) {
        for id in partitions {
            let Some((topic, partition)) = self.partition(id) else { continue };
            let mut change = self.change(topic, id.partition, partition, |node| {
                self.serves_after(transition, node) && self.has_online_directory(node, partition)
            });
            change.isr.retain(|&node| !transition.removes(node));
            // A broker that may have lost records does not stay an eligible leader either.
            change.incomplete = transition.unclean;
            if self.is_unclean_election_enabled(&topic.name) {
                change.election = Election::Unclean;
            }
            records.extend(change.build().map(|record| self.change_record(record)));
        }
    }

    /// Whether broker `node` may lead after `transition`, whose record is not applied to the image
    /// yet.
    fn serves_after(&self, transition: BrokerTransition, node: NodeId) -> bool {
        let serves =
            !transition.removes(node) && (transition.added == Some(node) || self.is_active(node));
        // `is_planted` switches on a deliberate bug, which the simulator must find.
        serves || faults::is_planted("fenced-broker-leads")
    }
}

/// A change of a broker's registration that changes nothing yet.
fn empty_change(broker_id: NodeId, broker_epoch: i64) -> BrokerRegistrationChangeRecord {
    BrokerRegistrationChangeRecord { broker_id, broker_epoch, ..Default::default() }
}
