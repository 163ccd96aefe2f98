//! AlterPartition: a partition's leader proposes a new in-sync set (KIP-497, KIP-903). The controller accepts it only
//! from the current leader, at the current epochs, and with brokers that may be in sync.
//!
//! Two epochs guard the proposal. The leader epoch detects a leader that was replaced. The partition epoch counts all
//! changes, and detects one that the leader does not know of. The broker epochs detect a replica that has restarted
//! (KIP-903): it may have lost records that made it count as in sync.
//!
//! A leader continues from the new state in the response. After FENCED_LEADER_EPOCH, NEW_LEADER_ELECTED,
//! UNKNOWN_TOPIC_ID and UNKNOWN_TOPIC_OR_PARTITION it waits for newer metadata. After INVALID_UPDATE_VERSION,
//! INELIGIBLE_REPLICA and NOT_CONTROLLER it proposes again when it knows more.

use crate::elections::Election;
use crate::machine::Machine;
use crate::requests::Decision;
use vltava_metadata::delta::{NO_LEADER_CHANGE, merge};
use vltava_metadata::topics::{LeaderRecoveryState, PartitionRegistration, TopicImage};
use vltava_protocol::error::ErrorCode;
use vltava_protocol::log_ends::Inherited;
use vltava_protocol::ordered_start::OrderedStart;
use vltava_protocol::types::NodeId;
use vltava_protocol::wire::messages::alter_partition::{
    AlterPartitionRequest, AlterPartitionResponse, BrokerState, PartitionData,
    PartitionDataResponse, TopicData, TopicDataResponse,
};
use vltava_raft::events::VersionedRecord;
use vltava_runtime::faults;

/// Matches every epoch of the broker.
const ANY_EPOCH: i64 = -1;

impl Machine {
    /// Handles proposals of new in-sync sets; each partition has its own result.
    pub(crate) fn alter_partition(
        &self,
        request: &AlterPartitionRequest,
        version: i16,
    ) -> Decision<AlterPartitionResponse> {
        if let Err(error) = self.check_broker_epoch(request.broker_id, request.broker_epoch) {
            let error_code = error.code.code();
            return Decision::reply(AlterPartitionResponse { error_code, ..Default::default() });
        }
        let mut records = Vec::new();
        let topics = request
            .topics
            .iter()
            .map(|data| self.alter_topic(request.broker_id, data, version, &mut records))
            .collect();
        Decision::non_atomic(records, AlterPartitionResponse { topics, ..Default::default() })
    }

    /// Handles the proposals of `leader` for one topic, and adds the accepted changes to `records`.
    fn alter_topic(
        &self,
        leader: NodeId,
        data: &TopicData,
        version: i16,
        records: &mut Vec<VersionedRecord>,
    ) -> TopicDataResponse {
        let topic = self.topic_by_id(data.topic_id);
        let mut partitions = Vec::with_capacity(data.partitions.len());
        for proposal in &data.partitions {
            let isr = proposed_isr(proposal, version);
            let altered = match topic {
                Some(topic) => self.alter_isr(leader, topic, proposal, &isr, records),
                None => Err(ErrorCode::UnknownTopicId),
            };
            partitions.push(altered.unwrap_or_else(|code| PartitionDataResponse {
                partition_index: proposal.partition_index,
                error_code: code.code(),
                ..Default::default()
            }));
        }
        TopicDataResponse { topic_id: data.topic_id, partitions, ..Default::default() }
    }

    /// Handles the proposal of `leader` for one partition, whose new in-sync set is `isr`. Adds the
    /// change to `records`, and returns the partition's resulting state.
    fn alter_isr(
        &self,
        leader: NodeId,
        topic: &TopicImage,
        proposal: &PartitionData,
        isr: &[BrokerState],
        records: &mut Vec<VersionedRecord>,
    ) -> Result<PartitionDataResponse, ErrorCode> {
        let index = proposal.partition_index;
        let partition = topic.partition(index).ok_or(ErrorCode::UnknownTopicOrPartition)?;
        self.check_alteration(leader, partition, proposal, isr)?;

        // The change may also elect a new leader: the new in-sync set can complete a reassignment
        // that removes the present one. Only an active broker with an online log directory may win.
        let mut change = self.change(topic, index, partition, |node| self.serves(node, partition));
        if self.is_unclean_election_enabled(&topic.name) {
            change.election = Election::Unclean;
        }
        change.isr = isr.iter().map(|state| state.broker_id).collect();
        change.recovery = recovery(proposal)?;
        // A new leader may be about to commit records that it has inherited from earlier epochs.
        // The proposal then says where these end. The metadata stores that offset, because a later
        // election by the best log (`best_copy`) needs it to rank the logs. A report from another
        // leader epoch than the proposal's is ignored.
        change.inherited = Inherited::from_tags(&proposal.unknown_tags)
            .filter(|inherited| inherited.leader_epoch == proposal.leader_epoch);
        change.ordered_start = OrderedStart::from_tags(&proposal.unknown_tags)
            .filter(|start| start.leader_epoch == proposal.leader_epoch);

        // Without a record nothing changes, and the response has the current state.
        let Some(record) = change.build() else { return Ok(partition_response(index, partition)) };

        // The response contains the state after the record, which is not applied yet.
        let mut after = partition.clone();
        merge(&mut after, &record).map_err(|error| error.code())?;
        let new_leader = record.leader;
        records.push(self.change_record(record));
        if new_leader != leader && new_leader != NO_LEADER_CHANGE {
            // The change completed a reassignment that removes the leader: it must learn of the new leader first.
            return Err(ErrorCode::NewLeaderElected);
        }
        Ok(partition_response(index, &after))
    }

    /// Checks that a proposal comes from the current leader at the current epochs, and that `isr`
    /// is a valid in-sync set of brokers that may join it.
    fn check_alteration(
        &self,
        leader: NodeId,
        partition: &PartitionRegistration,
        proposal: &PartitionData,
        isr: &[BrokerState],
    ) -> Result<(), ErrorCode> {
        if proposal.leader_epoch > partition.leader_epoch
            || proposal.partition_epoch > partition.partition_epoch
        {
            // The leader's epoch is newer than ours, so there must be a newer controller.
            return Err(ErrorCode::NotController);
        }
        if proposal.leader_epoch < partition.leader_epoch {
            return Err(ErrorCode::FencedLeaderEpoch);
        }
        if leader != partition.leader {
            return Err(ErrorCode::InvalidRequest);
        }
        if proposal.partition_epoch < partition.partition_epoch {
            return Err(ErrorCode::InvalidUpdateVersion);
        }

        let mut members: Vec<NodeId> = isr.iter().map(|state| state.broker_id).collect();
        members.sort_unstable();
        let are_distinct = members.windows(2).all(|pair| pair[0] != pair[1]);
        let are_replicas = members.iter().all(|node| partition.replicas.contains(node));
        let has_leader = members.contains(&partition.leader);
        if members.is_empty() || !are_distinct || !are_replicas || !has_leader {
            return Err(ErrorCode::InvalidRequest);
        }

        // After an unclean election the leader stays alone in the in-sync set until it reports that its log is
        // recovered. A leader that has recovered cannot go back to recovering.
        let proposes_recovering = recovery(proposal)? == LeaderRecoveryState::Recovering;
        let has_recovered = partition.leader_recovery_state == LeaderRecoveryState::Recovered;
        if proposes_recovering && (members.len() > 1 || has_recovered) {
            return Err(ErrorCode::InvalidRequest);
        }

        // Every member must be an active broker that has not restarted since it caught up.
        if isr.iter().all(|state| self.is_eligible(state)) {
            Ok(())
        } else {
            Err(ErrorCode::IneligibleReplica)
        }
    }

    /// Whether a broker may join the in-sync set: it is active, and has not restarted since it caught up.
    fn is_eligible(&self, state: &BrokerState) -> bool {
        if !self.is_active(state.broker_id) {
            return false;
        }
        let Some(broker) = self.broker(state.broker_id) else { return false };
        // The last condition is a deliberate bug, which the simulator must find.
        state.broker_epoch == ANY_EPOCH
            || state.broker_epoch == broker.epoch
            || faults::is_planted("joined-with-old-epoch")
    }
}

/// The proposed in-sync set. Before version 3 of the request it has no broker epochs.
fn proposed_isr(proposal: &PartitionData, version: i16) -> Vec<BrokerState> {
    if version >= 3 {
        return proposal.new_isr_with_epochs.clone();
    }
    proposal
        .new_isr
        .iter()
        .map(|&broker_id| BrokerState { broker_id, broker_epoch: ANY_EPOCH, ..Default::default() })
        .collect()
}

fn recovery(proposal: &PartitionData) -> Result<LeaderRecoveryState, ErrorCode> {
    LeaderRecoveryState::from_code(proposal.leader_recovery_state).ok_or(ErrorCode::InvalidRequest)
}

fn partition_response(
    partition_index: i32,
    partition: &PartitionRegistration,
) -> PartitionDataResponse {
    PartitionDataResponse {
        partition_index,
        leader_id: partition.leader,
        leader_epoch: partition.leader_epoch,
        isr: partition.isr.clone(),
        leader_recovery_state: partition.leader_recovery_state.code(),
        partition_epoch: partition.partition_epoch,
        ..Default::default()
    }
}
