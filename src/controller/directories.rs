//! Records the log directory of each replica (KIP-858), as brokers with several directories report it.
//!
//! A broker with one log directory need not report: the controller knows where its replicas are. On a broker with
//! several, a replica's directory is `UNASSIGNED` until the report.
//!
//! A replica that is reported as `LOST` leaves the in-sync set, and may become an eligible leader (KIP-966): a replica
//! with a damaged batch recovers quickly. If it is reported as `LOST` while it is eligible, it leaves that set too, and
//! its broker may replace the log by an empty one. In a partition without a leader it stays eligible, because its files
//! may be the last replica of the data.

use crate::brokers::BrokerTransition;
use crate::machine::Machine;
use crate::requests::Decision;
use vltava_metadata::topics::DIRECTORY_LOST;
use vltava_protocol::error::ErrorCode;
use vltava_protocol::types::{NodeId, TopicIdPartition, Uuid};
use vltava_protocol::wire::messages::assign_replicas_to_dirs::{
    AssignReplicasToDirsRequest, AssignReplicasToDirsResponse, DirectoryData,
    DirectoryDataResponse, PartitionDataResponse, TopicDataResponse,
};
use vltava_raft::events::VersionedRecord;

impl Machine {
    /// Handles AssignReplicasToDirs: records the log directory of each replica that a broker
    /// reports. Each replica has its own result.
    pub(crate) fn assign_replicas_to_dirs(
        &self,
        request: &AssignReplicasToDirsRequest,
    ) -> Decision<AssignReplicasToDirsResponse> {
        if !self.image().features.metadata_version().is_directory_assignment_supported() {
            return refusal(ErrorCode::UnsupportedVersion);
        }
        if let Err(error) = self.check_broker_epoch(request.broker_id, request.broker_epoch) {
            return refusal(error.code);
        }

        let mut records = Vec::new();
        let mut lost = Vec::new();
        let directories = request
            .directories
            .iter()
            .map(|data| self.assign_directory(request.broker_id, data, &mut records, &mut lost))
            .collect();
        // A replica in a failed directory is out of sync.
        self.update_partitions(lost, BrokerTransition::leaving(request.broker_id), &mut records);
        Decision::non_atomic(
            records,
            AssignReplicasToDirsResponse { directories, ..Default::default() },
        )
    }

    /// Assigns the replicas that `broker` reports in one directory, and adds the changes to
    /// `records`. If the directory is not online, also adds their partitions to `lost`.
    fn assign_directory(
        &self,
        broker: NodeId,
        data: &DirectoryData,
        records: &mut Vec<VersionedRecord>,
        lost: &mut Vec<TopicIdPartition>,
    ) -> DirectoryDataResponse {
        let is_online = self.broker(broker).is_some_and(|broker| broker.has_online_dir(data.id));
        let mut topics = Vec::with_capacity(data.topics.len());
        for topic in &data.topics {
            let mut partitions = Vec::with_capacity(topic.partitions.len());
            for partition in &topic.partitions {
                let id = TopicIdPartition {
                    topic_id: topic.topic_id,
                    partition: partition.partition_index,
                };
                let code = match self.assign_replica(broker, id, data.id) {
                    Ok(record) => {
                        // There is no record if the metadata has the directory already. The
                        // response is a success all the same, or the broker would report it again.
                        records.extend(record);
                        if !is_online {
                            lost.push(id);
                        }
                        ErrorCode::None
                    }
                    Err(code) => code,
                };
                partitions.push(PartitionDataResponse {
                    partition_index: id.partition,
                    error_code: code.code(),
                    ..Default::default()
                });
            }
            topics.push(TopicDataResponse {
                topic_id: topic.topic_id,
                partitions,
                ..Default::default()
            });
        }
        DirectoryDataResponse { id: data.id, topics, ..Default::default() }
    }

    /// The record that puts the replica of `broker` into `directory`; `None` if nothing changes.
    fn assign_replica(
        &self,
        broker: NodeId,
        id: TopicIdPartition,
        directory: Uuid,
    ) -> Result<Option<VersionedRecord>, ErrorCode> {
        let topic = self.topic_by_id(id.topic_id).ok_or(ErrorCode::UnknownTopicId)?;
        let partition = topic.partition(id.partition).ok_or(ErrorCode::UnknownTopicOrPartition)?;
        if !partition.is_replica(broker) {
            return Err(ErrorCode::NotLeaderOrFollower);
        }

        // The present leader stays, whatever its directory. But a partition without a leader may
        // get one, now that this directory is known. The metadata does not have the new directory
        // yet, so the replica of `broker` is judged by `is_online`.
        let is_online =
            self.broker(broker).is_some_and(|registration| registration.has_online_dir(directory));
        let may_lead = move |node| {
            let has_online_replica =
                if node == broker { is_online } else { self.has_online_directory(node, partition) };
            self.is_active(node) && (node == partition.leader || has_online_replica)
        };
        let mut change = self.change(topic, id.partition, partition, may_lead);

        change.set_directory(broker, directory);
        // A replica that is eligible to lead (KIP-966) but not in sync stops being eligible when
        // its log is lost, unless the partition has no leader (see this file's header).
        if directory == DIRECTORY_LOST && partition.is_eligible_beside_leader(broker) {
            change.incomplete = Some(broker);
        }
        Ok(change.build().map(|record| self.change_record(record)))
    }
}

fn refusal(code: ErrorCode) -> Decision<AssignReplicasToDirsResponse> {
    Decision::reply(AssignReplicasToDirsResponse { error_code: code.code(), ..Default::default() })
}
