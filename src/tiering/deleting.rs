//! Deletes remote segments: some of a partition, or all of one whose topic is deleted or not tiered any more (KIP-950).
//!
//! The last leader of a deleted topic begins at once. If it dies, the leader of the partition of
//! `__remote_log_metadata` finds segments of a topic that does not exist, and finishes. Both need proof that a person
//! has deleted the topic: controllers that were started from old disk snapshots lack topics too.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::Tiering;
use crate::failure::Failure;
use crate::machine::ids::is_of_cluster;
use vltava_metrics::RemoteEvent;
use vltava_objects::archive::Error as StoreError;
use vltava_protocol::types::{METADATA_TOPIC, Millis, Offset, REMOTE_LOG_TOPIC, TopicIdPartition};
use vltava_protocol::wire::messages::describe_quorum::{
    DescribeQuorumRequest, DescribeQuorumResponse, PartitionData, TopicData,
};
use vltava_replicas::partition::replica::Replica;
use vltava_replicas::remote_log::{Catalog, RemoteSegment, RemoteSegmentState, RemoteSegments};
use vltava_runtime::pause::poll_until;

/// The most remote segments in one batch of records, and in one request to the store.
const AT_ONCE: usize = 300;
/// How long a topic must be missing before the controller is asked. A controller that was replaced before the topic was
/// created has resigned by then.
const MISSING_MS: Millis = 10_000;
/// The interval of the warning about remote segments whose topic is missing without proof of its deletion.
const UNPROVEN_WARNING_MS: Millis = 6 * 3_600_000;

/// Marks a partition as being purged until it is dropped.
struct Purging<'a> {
    tiering: &'a Tiering,
    id: TopicIdPartition,
}

impl Drop for Purging<'_> {
    fn drop(&mut self) {
        self.tiering.purging.lock().remove(&self.id);
    }
}

impl Tiering {
    /// Deletes the remote segments `doomed` of the partition whose segments are `copies`. In the
    /// remote log metadata they are first marked as being deleted, and as gone once their objects
    /// are deleted.
    ///
    /// A failed deletion does not stop the others, unless the store is unavailable. It is returned
    /// as the error, and retried in the next run.
    pub(super) async fn delete(
        &self,
        copies: &RemoteSegments,
        doomed: &[RemoteSegment],
    ) -> Result<(), Failure> {
        let partition = copies.partition();
        let mut failure = None;
        for chunk in doomed.chunks(AT_ONCE) {
            let unmarked = chunk.iter().filter(|copy| copy.state != RemoteSegmentState::Deleting);
            self.mark(partition, unmarked, RemoteSegmentState::Deleting).await?;
        }

        for chunk in doomed.chunks(AT_ONCE) {
            self.node.ownership.confirm().await?;
            let keys: Vec<_> = chunk.iter().map(|copy| copies.key(copy)).collect();
            let results = self.tier().storage.delete(&keys).await;
            let deleted: Vec<_> = chunk
                .iter()
                .zip(&results)
                .filter(|(_, result)| result.is_ok())
                .map(|(copy, _)| copy.clone())
                .collect();

            let metrics = &self.tier().metrics.tiering;
            metrics.count(partition.0, RemoteEvent::DeleteRequest, chunk.len() as u64);
            metrics.count(
                partition.0,
                RemoteEvent::DeleteError,
                (chunk.len() - deleted.len()) as u64,
            );
            self.mark(partition, &deleted, RemoteSegmentState::Gone).await?;
            self.progress_table.change(&partition.1, |progress| progress.deleted(&deleted));

            let error = results.into_iter().find_map(Result::err);
            // If the store is unavailable and has deleted nothing, further chunks would only wait.
            let is_unavailable =
                deleted.is_empty() && matches!(error, Some(StoreError::Unavailable(_)));
            failure = error.or(failure);
            if is_unavailable {
                break;
            }
        }
        failure.map_or(Ok(()), |error| Err(error.into()))
    }

    /// Deletes all remote segments of a leader whose topic is not tiered any more.
    pub(super) async fn purge(&self, replica: &Replica) -> Result<(), Failure> {
        let Some(copies) =
            self.tier().segments(&replica.id).filter(|copies| copies.iter().len() > 0)
        else {
            return Ok(());
        };

        self.purging.lock().insert(replica.id);
        let _purging = Purging { tiering: self, id: replica.id };
        // Waits until the log has tiering turned off: only then does its start move past the remote segments.
        let is_off = replica.with_log(|log| !log.view().is_tiered()).await == Ok(true);
        if !is_off || !replica.still_leads().await {
            return Ok(());
        }

        let doomed: Vec<_> = copies.iter().cloned().collect();
        self.progress_table
            .change(&replica.id, |progress| progress.delete_lag = crate::progress::count(&doomed));
        self.delete(&copies, &doomed).await
    }

    /// Deletes the remote segments of a partition whose topic is missing: all of them if this node
    /// has seen the topic's removal, and otherwise only those that are marked for deletion. A topic
    /// may also be missing because the metadata is an old copy, and its records must then not be
    /// lost.
    pub(super) async fn purge_deleted(&self, id: TopicIdPartition) -> Result<(), Failure> {
        let Some(copies) = self.tier().segments(&id).filter(|copies| copies.iter().len() > 0)
        else {
            return Ok(());
        };
        let is_removed = self.node.image.load().removals.has(id.topic_id);
        let doomed: Vec<_> = copies
            .iter()
            .filter(|copy| is_removed || copy.state == RemoteSegmentState::Deleting)
            .cloned()
            .collect();
        self.delete(&copies, &doomed).await?;

        let storage = &self.tier().storage;
        let topic = copies.partition().0;
        if doomed.len() < copies.iter().len() {
            if self.claim_warning("unproven", UNPROVEN_WARNING_MS) {
                tracing::warn!(topic, topic_id = %id.topic_id,
                    "the metadata lacks a topic, and this broker has not seen it deleted: its remote segments are \
                     kept. Restore it with vltava restore --from-tiered, or delete its folder in the store");
            }
            return Ok(());
        }
        tracing::info!(
            topic,
            partition = id.partition,
            "deleted the remote segments of a deleted topic"
        );
        // Checks for leftover objects, since nothing visits this folder again. Only if orphan sweeps are on: nothing
        // else needs the right to list.
        if self.tier().config.load().remote_log_orphan_sweep_interval_ms() >= 0
            && let Ok(listed) = storage.list(topic, id.topic_id, id.partition).await
            && !listed.is_empty()
        {
            tracing::warn!(topic, topic_id = %id.topic_id, partition = id.partition, copies = listed.len(),
                "remote storage has segments of a deleted topic that this cluster has not recorded: they are kept. \
                 If no other state of these disks needs them, delete the topic's folder in the store");
        }
        Ok(())
    }

    /// Returns the partitions that have had remote segments but no topic for [`MISSING_MS`]. Only
    /// the partitions of `__remote_log_metadata` that this broker leads are searched. The *catalog*
    /// of each has the remote segments that it records.
    ///
    /// `missing` has the time since when each such partition is known, and is updated.
    pub(super) fn long_missing(
        &self,
        missing: &mut BTreeMap<TopicIdPartition, Millis>,
    ) -> Vec<TopicIdPartition> {
        let image = self.node.image.load();
        let now = self.monotonic_now();
        let before = std::mem::take(missing);

        let Some(topic) = image.topics.by_name(REMOTE_LOG_TOPIC) else { return Vec::new() };
        for (number, _) in
            topic.partitions.iter().filter(|(_, partition)| partition.leader == self.node.node_id)
        {
            self.tier().with_catalog(number, |catalog: &Catalog| {
                for copies in catalog.iter() {
                    let (_, id) = copies.partition();
                    // Only segments that this cluster has uploaded count. A record in the wrong
                    // metadata partition is ignored, because the record that ends it would go to
                    // the right one.
                    if image.topics.by_id(id.topic_id).is_none()
                        && copies.iter().any(|copy| is_of_cluster(copy.id, &self.node.cluster_id))
                        && self.tier().metadata_partition(&id) == number
                    {
                        missing.insert(id, before.get(&id).copied().unwrap_or(now));
                    }
                }
            });
        }

        missing.iter().filter(|(_, since)| now - **since >= MISSING_MS).map(|(id, _)| *id).collect()
    }

    /// Returns those of `missing` whose topics are surely deleted: they are still missing when this
    /// node has all the metadata that the active controller has now. A node that lags may simply
    /// not have heard of a new topic.
    ///
    /// Without partitions, it just waits until this node has caught up.
    pub(super) async fn confirm_deleted(
        &self,
        mut missing: Vec<TopicIdPartition>,
    ) -> Result<Vec<TopicIdPartition>, String> {
        // Ask the quorum where the metadata log ends now.
        let topic = TopicData {
            topic_name: METADATA_TOPIC.to_owned(),
            partitions: vec![PartitionData::default()],
            ..Default::default()
        };
        let request = DescribeQuorumRequest { topics: vec![topic], ..Default::default() };
        let response = self
            .node
            .forwarders
            .ask(self.node.node_id, &request)
            .await
            .map_err(|code| code.to_string())?;
        let end = metadata_log_end(&response).ok_or_else(|| {
            format!("DescribeQuorum has failed ({})", crate::reading::code(response.error_code))
        })?;

        // `provenance.offset` is the offset of the last record in this node's image.
        let is_caught_up = || self.node.image.load().provenance.offset + 1 >= end;
        if !poll_until(Duration::from_secs(5), is_caught_up).await {
            return Err("this node's metadata lags".to_owned());
        }
        let image = self.node.image.load();
        missing.retain(|id| image.topics.by_id(id.topic_id).is_none());
        Ok(missing)
    }
}

/// The end of the metadata log on the quorum's leader; none unless the quorum has committed
/// anything.
fn metadata_log_end(response: &DescribeQuorumResponse) -> Option<Offset> {
    let quorum = response
        .topics
        .iter()
        .flat_map(|topic| &topic.partitions)
        .find(|partition| partition.error_code == 0)?;
    let leader = quorum.current_voters.iter().find(|voter| voter.replica_id == quorum.leader_id)?;
    (quorum.high_watermark > 0).then_some(leader.log_end_offset.max(quorum.high_watermark))
}
