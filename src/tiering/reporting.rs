//! Writes a broker's report about the shared objects that its replicas need, and reads those of the others.
//!
//! A diskless topic stores its batches in *shared objects* in object storage, and its logs have
//! only references to them. A *run* is one process of a broker. The broker's *ledger* is a local
//! file of the objects that belong to this cluster and may be deleted, and of the reports that it
//! has written, which it knows by their *stamps*.
//!
//! A broker replaces only a report written from its own disks. Any other report shows that its disks are an old
//! snapshot, or that another cluster has the same id. The broker then writes no report, so no broker of its cluster
//! deletes a shared object, and the conflicting report stays in the store as evidence.

use std::collections::{BTreeMap, BTreeSet};

use crate::Tiering;
use crate::failure::Failure;
use crate::machine::census::{Assigned, Report};
use vltava_log::reference::{ObjectId, ObjectSet};
use vltava_metadata::Image;
use vltava_objects::archive;
use vltava_protocol::error::Error;
use vltava_protocol::problems::Severity;
use vltava_protocol::types::{LeaderEpoch, NodeId, Offset, Uuid};
use vltava_replicas::partition::replica::Replica;
use vltava_runtime::blocking::spawn_blocking;
use vltava_runtime::faults;

/// The largest report that is read.
const REPORT_BYTES_MAX: usize = 64 << 20;

impl Tiering {
    /// Initialises the ledger on new disks, long before their logs refer to shared objects. Otherwise a disk snapshot
    /// from before the first report would also look like new disks, and accept reports written after the snapshot.
    pub(super) async fn begin_ledger(&self) -> Result<(), String> {
        if self.change_ledger(|ledger| ledger.has_begun()).await? {
            return Ok(());
        }
        let node = self.node.node_id;
        let stored = self.report_of(node).await.map_err(|error| error.to_string())?;
        self.change_ledger(move |ledger| ledger.begin(node, stored.map(|report| report.stamp)))
            .await
    }

    /// Uploads this broker's `report`, with its next stamp. Before that, it adds to the ledger the
    /// objects of earlier runs that the report needs, and those of this run before `unsettled`, the
    /// first upload that may still get a reference.
    ///
    /// Fails without an upload if the store has a report of this broker that these disks have not
    /// written.
    pub(super) async fn publish(
        &self,
        report: &mut Report,
        unsettled: ObjectId,
    ) -> Result<(), Failure> {
        let ObjectId { node, run: own_run, .. } = unsettled;
        let stored_report = self.report_of(node).await?;
        // `is_guarded` is false only with a deliberate bug, which the simulator must find.
        let stored_stamp = match stored_report {
            Some(stored) if is_guarded() => Some(stored.stamp),
            _ => None,
        };

        // The newest needed object of each other run. The ledger then covers that run's earlier
        // objects too.
        let referred: Vec<_> =
            report.needs.newest().filter(|object| object.run != own_run).collect();
        // The ledger must not get ahead of the logs on the disk, so it grows only if they are
        // synced.
        let is_synced = self.sync_references().await;
        let adopted = self.adopted_runs();
        let updating = self.change_ledger(move |ledger| {
            if is_synced {
                ledger.cover_before(unsettled);
                for object in referred {
                    ledger.cover_referred(object);
                }
            }
            // Fails with the run of the stored report if these disks have not written it, unless an
            // operator has adopted that run.
            ledger.next_report(node, own_run, stored_stamp, &adopted)
        });
        let next_stamp =
            updating.await?.map_err(|foreign_run| foreign_report_error(node, foreign_run));
        // Show the error in the node's status, or clear an earlier one.
        self.set_problem(
            "foreign report",
            Severity::Attention,
            next_stamp.as_ref().err().map(|why| not_deleted(why)),
        );
        report.stamp = next_stamp?;

        // The report of a copy would replace that of the original. And without it, no broker of the
        // copy deletes a shared object.
        if is_guarded() {
            self.node.ownership.confirm().await?;
        }
        let path = self.report_path(node);
        Ok(self.tier().storage.put_shared(&path, report.encode().into()).await?)
    }

    /// Syncs the diskless logs, so that no snapshot of a disk has a ledger that is ahead of them. False if one fails.
    async fn sync_references(&self) -> bool {
        let mut is_synced = true;
        let now = self.tier().clock.now();
        for replica in self.node.table.all().iter().filter(|replica| replica.is_diskless()) {
            let view = replica.open_view();
            if view.is_some_and(|view| view.recovery_point() < view.log_end_offset()) {
                let synced =
                    replica.with_log_blocking(move |log| log.flush(Offset::MAX, now)).await;
                is_synced &= matches!(synced, Ok(Ok(())));
            }
        }
        is_synced
    }

    /// The ids of broker runs whose shared objects and reports an operator has declared to belong to this cluster.
    pub(super) fn adopted_runs(&self) -> Vec<Uuid> {
        let config = self.tier().config.load();
        config.diskless_sweep_adopted_runs().iter().filter_map(|run| run.parse().ok()).collect()
    }

    fn report_path(&self, node: NodeId) -> String {
        format!("{}/reports/{node}", self.node.cluster_id)
    }

    /// The report about all diskless replicas that can be read.
    pub(super) async fn own_report(&self) -> Report {
        let incarnation = incarnation(&self.node.image.load(), self.node.node_id);
        let mut report = Report { incarnation, ..Report::default() };
        for replica in self.node.table.all().iter().filter(|replica| replica.is_diskless()) {
            if let Some((state, needs)) = needs_of(replica).await {
                report.replicas.insert(replica.id, state);
                report.needs.join(&needs);
            }
        }
        report
    }

    /// The report of a broker in the store; none if it is missing or damaged.
    async fn report_of(&self, node: NodeId) -> Result<Option<Report>, archive::Error> {
        let path = self.report_path(node);
        match self.tier().storage.get_shared(&path, REPORT_BYTES_MAX).await {
            Ok(bytes) => Ok(Report::decode(&bytes)),
            Err(archive::Error::NotFound(_)) => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// The reports of the brokers with `assigned` replicas, as far as they are there and of their present incarnations.
    pub(super) async fn reports(
        &self,
        image: &Image,
        assigned: &[Assigned],
    ) -> Result<BTreeMap<NodeId, Report>, archive::Error> {
        let nodes: BTreeSet<NodeId> = assigned.iter().map(|(node, ..)| *node).collect();
        let mut reports = BTreeMap::new();
        for node in nodes.into_iter().filter(|node| *node != self.node.node_id) {
            if let Some(report) = self.report_of(node).await?
                && report.incarnation == incarnation(image, node)
            {
                reports.insert(node, report);
            }
        }
        Ok(reports)
    }
}

/// The id of the broker's registered process; zero if it is not registered.
fn incarnation(image: &Image, node: NodeId) -> Uuid {
    image.cluster.broker(node).map_or(Uuid::ZERO, |broker| broker.incarnation_id)
}

/// Whether deletions are limited to the objects that the cluster has recorded.
pub(super) fn is_guarded() -> bool {
    // A deliberate bug, which the simulator must find, switches the limit off.
    !faults::is_planted("unknown-run-swept")
}

/// The text of the node's problem when a sweep has failed for this reason.
pub(super) fn not_deleted(why: &str) -> String {
    format!("shared objects of diskless topics are not deleted: {why}")
}

/// Returns a replica's leader epoch and high watermark, and the shared objects that its segments
/// refer to. `None` if the log cannot be read, or the epoch has changed meanwhile.
async fn needs_of(replica: &Replica) -> Option<((LeaderEpoch, Offset), ObjectSet)> {
    // Read the log's state in the partition's actor, so that no append of an earlier epoch is in progress.
    let state = replica.with_log(|log| {
        (log.view().leader_epoch(), log.view().high_watermark(), log.view().segments())
    });
    let (epoch, committed, segments) = state.await.ok()?;

    // A deliberate bug, which the simulator must find: the last segment is overlooked.
    let skipped = usize::from(faults::is_planted("needed-object-swept"));
    let reading = spawn_blocking(move || -> Result<ObjectSet, Error> {
        // The objects of deleted segments may go after this report, so a power loss must not bring
        // those segments back. Sync the log's directory first.
        if let Some(first) = segments.first() {
            first.sync_directory()?;
        }
        let mut needs = ObjectSet::default();
        for segment in segments.iter().rev().skip(skipped) {
            segment.add_needs(&mut needs)?;
        }
        Ok(needs)
    });

    match reading.await.ok()? {
        Ok(needs) => (replica.leader_epoch() == epoch).then_some(((epoch, committed), needs)),
        Err(error) => {
            tracing::warn!(partition = %replica.name, %error, "the references of a log cannot be read");
            None
        }
    }
}

/// Describes a report of the broker `node` from a `run` that this broker's disks have not recorded.
fn foreign_report_error(node: NodeId, run: Uuid) -> String {
    format!(
        "the store has a report of broker {node} from the run {run}, which these disks have not \
         recorded. They are an old copy, whose objects may be deleted already, or another process with \
         this cluster id may share the prefix. If no other state of the cluster is needed any more, add the \
         run to diskless.sweep.adopted.runs"
    )
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::*;
    use vltava_log::append::pending;
    use vltava_log::files::Files;
    use vltava_log::files::memory::MemoryFiles;
    use vltava_log::producers::Origin;
    use vltava_protocol::wire::records::BatchBuilder;
    use vltava_replicas::partition::testing::{replica, running_on};

    #[test]
    fn a_segment_that_a_report_leaves_out_does_not_come_back() {
        actix::System::new().block_on(async {
            let files = MemoryFiles::new();
            let (replica, _top) = running_on(files.clone(), replica()).await;
            let deleted = replica.with_log(|log| {
                let mut batch = BatchBuilder::new();
                batch.append(0, None, None);
                log.append_as_leader(&mut pending([batch.build()], Origin::Client), 0, 0)?;
                log.skip_to(5, 0)?;
                log.flush(5, 0)?;
                log.set_high_watermark(5);
                log.delete_records(5)?;
                log.retain(0)
            });
            assert_eq!(deleted.await.unwrap().unwrap().segments, 1);
            let path = Path::new("/one/t-0/00000000000000000000.log");
            let can_return = || (0..32).any(|seed| files.after_power_loss(seed).len(path).is_ok());
            assert!(can_return());
            needs_of(&replica).await.unwrap();
            assert!(!can_return());
        });
    }
}
