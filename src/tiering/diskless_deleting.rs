//! Deletes the shared objects of diskless topics that no replica refers to.
//!
//! A diskless topic stores its batches in object storage, in *shared objects* that hold batches of
//! many partitions. Its logs have only references to them. A *run* is one process of a broker,
//! which numbers its objects. A broker's *ledger* is a local file of the runs and objects that are
//! known to belong to this cluster. An upload is *unsettled* while it may still get a reference.
//!
//! In each sweep a broker writes a report of the objects that it needs into the object store, reads those of the others
//! (`machine::census`), and lists its own objects. An object is deleted if the broker's ledger covers it
//! (`machine::ledger`), and two sweeps in a row find it unneeded. So objects of deleted topics, failed uploads and
//! earlier runs need no special rule. Those outside the ledger are only reported. The first live broker also sweeps for
//! removed brokers, and reports the objects of those that are down and have no replica left.

use std::collections::{BTreeMap, BTreeSet};

use tokio::time::sleep;

use crate::actor::WARNING_MS;
use crate::failure::Failure;
use crate::machine::census::{Assigned, Census, Report, Stamp};
use crate::machine::ledger::Ledger;
use crate::reporting::{is_guarded, not_deleted};
use crate::{Tiering, duration};
use vltava_config::{DISKLESS_ENABLE, is_true};
use vltava_log::reference::{ObjectId, ObjectSet};
use vltava_metadata::Image;
use vltava_metadata::configs::ResourceType;
use vltava_objects::archive;
use vltava_protocol::problems::Severity;
use vltava_protocol::types::{Millis, NodeId, TopicIdPartition, Uuid};

/// The approximate limit on the shared objects that one sweep selects for deletion.
const UNNEEDED_MAX: usize = 200_000;
/// After this many intervals without a sweep, the node's status reports a problem.
const FAILURES_MAX: u32 = 6;
/// The first pause between two sweeps.
const FIRST_PAUSE_MS: Millis = 100;
/// The longest pause between two checks for a first diskless replica.
const IDLE_PAUSE_MAX_MS: Millis = 1_000;
/// A crash leaves at most this many unreferenced uploads of one broker run. More are reported in the node's status.
const CRASH_REMAINS_MAX: u64 = 128;
/// If the ledger has more broker runs (process incarnations) than this, those without objects are forgotten.
const RUNS_MAX: usize = 1_000;
/// The most broker runs (process incarnations) that one log message lists.
const NAMED_MAX: usize = 20;

/// A folder in the store, and its first object.
type Folder = (String, ObjectId);

/// A stamp of the last report that was read from each broker, to detect a changed report.
type Stamps = BTreeMap<NodeId, Stamp>;

/// The result of one sweep of the shared objects.
#[derive(Default)]
struct Sweep {
    /// What all brokers' reports need.
    census: Census,
    /// The objects that this sweep has found unneeded, but has not deleted yet.
    unneeded: BTreeSet<ObjectId>,
    /// The number of objects that the ledger of own objects does not cover, by broker and process incarnation.
    unknown: BTreeMap<(NodeId, Uuid), u64>,
}

impl Tiering {
    /// Sweeps shared objects as long as the broker runs.
    ///
    /// A *regular* sweep runs once in `diskless.sweep.interval.ms`. From the first diskless replica
    /// on there are *early* sweeps too, with pauses that double until they reach that interval. They
    /// put the referenced objects into the ledger before retention deletes a reference, and give the
    /// store a report of each broker run.
    pub(super) async fn keep_sweeping(&self) {
        let mut last_sweep = Sweep::default();
        let mut failures = 0u32;
        let interval_ms = self.tier().config.load().diskless_sweep_interval_ms();
        let mut pause_ms = FIRST_PAUSE_MS;
        let mut last_regular_at = self.monotonic_now();
        let mut has_diskless_replica = false;
        // For each broker, what identifies the report that was last read.
        let mut stamps = Stamps::new();
        // An error is ignored: the ledger is then created with this broker's first report.
        drop(self.begin_ledger().await);

        loop {
            sleep(duration(pause_ms.min(interval_ms))).await;
            let is_regular = self.monotonic_now() - last_regular_at >= interval_ms;
            has_diskless_replica = has_diskless_replica
                || self.node.table.all().iter().any(|replica| replica.is_diskless());
            // The pause doubles up to the interval. Without a diskless replica it stays short, to
            // notice the first one soon, but only the regular sweeps run.
            pause_ms = pause_ms.saturating_mul(2);
            if !has_diskless_replica {
                pause_ms = pause_ms.min(IDLE_PAUSE_MAX_MS);
                if !is_regular {
                    continue;
                }
            }

            let problem = match self.sweep_shared(&last_sweep, &mut stamps).await {
                Ok(sweep) => {
                    last_sweep = sweep;
                    failures = 0;
                    None
                }
                Err(failure) => {
                    // The early extra sweeps do not count towards the limit of failures.
                    if is_regular {
                        failures = failures.saturating_add(1);
                    }
                    (failures >= FAILURES_MAX).then(|| not_deleted(&failure.explain()))
                }
            };
            self.set_problem("sweeping", Severity::Attention, problem);
            if is_regular {
                last_regular_at = self.monotonic_now();
            }
        }
    }

    /// Sets a problem in the node's status, and logs it with a rate limit.
    pub(super) fn set_problem(&self, kind: &'static str, severity: Severity, text: Option<String>) {
        if let Some(text) = text.as_ref()
            && self.claim_warning(kind, WARNING_MS)
        {
            tracing::warn!("{text}");
        }
        self.tier().set_node_problem(kind, severity, text);
    }

    /// Runs one sweep: publishes this broker's report, reads those of the others, and deletes the
    /// objects that neither this sweep nor the one `before` has found a need for. `stamps` identify
    /// the reports that were last read, and are updated.
    ///
    /// The error says why nothing more can be deleted.
    async fn sweep_shared(&self, before: &Sweep, stamps: &mut Stamps) -> Result<Sweep, Failure> {
        let diskless = &self.tier().diskless;
        // Note which uploads have settled before the logs are read. The logs then have every
        // reference that these objects will ever get.
        let unsettled = diskless.first_unsettled();
        let mut own_report = self.own_report().await;
        let folders = match self.shared_folders().await {
            // Without diskless topics a failed listing is ignored: tiered storage alone needs no permission to list.
            Err(_) if diskless_replicas(&self.node.image.load()).is_empty() => Ok(Vec::new()),
            listed => listed,
        };

        // Without diskless replicas or objects there is nothing to do, but to clear an earlier
        // problem.
        if own_report.replicas.is_empty() && folders.as_ref().is_ok_and(Vec::is_empty) {
            self.warn_of_unknown_objects(&Sweep::default(), before, &Ledger::default());
            return Ok(Sweep::default());
        }

        // Logs that no replica uses any more may still be recovered, so their objects are needed
        // too.
        own_report.needs.join(&self.needs_of_strays().await?);
        // Other brokers need this broker's report even if listing the folders has failed.
        self.publish(&mut own_report, unsettled).await?;
        let folders = folders?;

        // A broker that has just started may not know all topics yet. Asking the controller about no
        // topic at all waits until the metadata is current.
        self.confirm_deleted(Vec::new()).await?;
        let image = self.node.image.load_full();
        let diskless_replicas = diskless_replicas(&image);
        let mut reports = self.reports(&image, &diskless_replicas).await?;
        // `needs` are the objects that running brokers are known to refer to. A report counts here
        // only if it has changed since it was last read, which proves that its writer is alive.
        let mut needs = needs_of_living(&reports, stamps);
        needs.join(&own_report.needs);
        reports.insert(self.node.node_id, own_report);

        // An object that a log refers to belongs to this cluster, so add these to the ledger.
        let ledger = self.cover_referred(&needs, unsettled.run).await?;
        let describe_late_report = |(node, id, _): Assigned| {
            let topic = image.topics.name(id.topic_id).map_or("", |name| name);
            format!("broker {node} has no current report on {topic}-{}", id.partition)
        };
        // The *census* combines all reports into the set of needed objects, and needs a current
        // report on every replica. One census can miss a reference that is just being replicated.
        // So nothing is deleted unless this one confirms the census of the sweep before.
        let census = Census::new(&diskless_replicas, &reports).map_err(describe_late_report)?;
        let is_confirmed = !before.unneeded.is_empty()
            && census.confirms(&before.census).map_err(describe_late_report)?;

        let mut sweep = Sweep { census, ..Sweep::default() };
        for folder in &folders {
            let (_, first_object) = folder;
            if self.sweeps_objects_of(first_object.node, &image, &diskless_replicas) {
                self.find_unneeded(folder, &ledger, unsettled, &mut sweep).await?;
            }
        }

        // Objects that the ledger does not cover are never deleted.
        self.warn_of_unknown_objects(&sweep, before, &ledger);
        if is_confirmed && !self.node.table.deletions().is_paused() {
            self.delete_twice_unneeded(&mut sweep, before).await?;
        }
        // If the ledger has grown long, remove the runs that have no objects left.
        self.shorten_ledger(&ledger, unsettled.run).await?;
        Ok(sweep)
    }

    /// Whether this broker sweeps the objects that `node` has written: its own, and those of brokers
    /// that have left the cluster for good.
    fn sweeps_objects_of(
        &self,
        node: NodeId,
        image: &Image,
        diskless_replicas: &[Assigned],
    ) -> bool {
        let is_gone = image.cluster.broker(node).is_none()
            && diskless_replicas.iter().all(|(holder, ..)| *holder != node);
        is_gone || node == self.node.node_id
    }

    /// Deletes the objects that both `sweep` and the one `before` it have found unneeded, and takes
    /// them out of `sweep`.
    async fn delete_twice_unneeded(
        &self,
        sweep: &mut Sweep,
        before: &Sweep,
    ) -> Result<(), Failure> {
        let diskless = &self.tier().diskless;
        let paths: Vec<_> = sweep
            .unneeded
            .intersection(&before.unneeded)
            .map(|object| diskless.object_path(*object))
            .collect();
        diskless.count_deleted(self.tier().storage.delete_shared(&paths).await?);
        sweep.unneeded.retain(|object| !before.unneeded.contains(object));
        Ok(())
    }

    /// Adds the objects that any broker's logs refer to to the ledger, and returns it. So a broker
    /// with a new disk learns its earlier runs, and all learn those of a broker that may never come
    /// back.
    async fn cover_referred(&self, needs: &ObjectSet, own_run: Uuid) -> Result<Ledger, String> {
        let referred: Vec<_> = needs.newest().filter(|object| object.run != own_run).collect();
        self.change_ledger(move |ledger| {
            for object in referred {
                ledger.cover_referred(object);
            }
            ledger.clone()
        })
        .await
    }

    /// Lists a folder, and adds its objects that no log needs to `sweep`: as unneeded if `ledger`
    /// covers them, and otherwise as unknown. `unsettled` is the first upload of this process that
    /// may still get a reference. It and all later ones are left alone.
    ///
    /// The folder comes with the id of its first object, which has the broker and the run of all.
    async fn find_unneeded(
        &self,
        (folder, first): &Folder,
        ledger: &Ledger,
        unsettled: ObjectId,
        sweep: &mut Sweep,
    ) -> Result<(), archive::Error> {
        let needs = &sweep.census.needs;
        // Skip a folder that is needed as a whole, and stop when the sweep has enough to delete.
        if needs.has_folder_of(*first) || sweep.unneeded.len() >= UNNEEDED_MAX {
            return Ok(());
        }
        // An operator may have declared that all objects of a run belong to this cluster.
        // `is_guarded` is false only with a deliberate bug, which the simulator must find.
        let is_adopted = self.adopted_runs().contains(&first.run) || !is_guarded();
        let names = self.tier().storage.list_shared(folder).await?.objects;
        if names.is_empty() && !self.tier().diskless.object_path(unsettled).starts_with(folder) {
            // Remove an empty folder that takes no more uploads, or each sweep would list it again.
            // After a failure the next sweep tries again.
            drop(self.tier().storage.remove_shared_folder(folder).await);
        }

        for name in names {
            let Ok(number) = name.parse() else { continue };
            let object = ObjectId { number, ..*first };
            let is_own_run = first.run == unsettled.run;
            if needs.has(object) || (is_own_run && number >= unsettled.number) {
                continue;
            }
            if ledger.covers(object) || is_adopted {
                sweep.unneeded.insert(object);
            } else if !is_own_run {
                *sweep.unknown.entry((first.node, first.run)).or_default() += 1;
            }
        }
        Ok(())
    }

    /// Reports the objects that the ledger does not cover. A few of a known run, as a crash leaves
    /// them, are only logged when they change. More are a problem of the node.
    fn warn_of_unknown_objects(&self, sweep: &Sweep, before: &Sweep, ledger: &Ledger) {
        let count: u64 = sweep.unknown.values().sum();
        self.tier().diskless.set_unknown(count);

        let runs = sweep.unknown.keys().take(NAMED_MAX).map(|(_, run)| run.to_string());
        let text = format!(
            "{count} shared objects stay, because this cluster has not recorded them. A crash leaves a few; a later \
             state of these disks, or another cluster with this id, may need them. To delete them, add their runs to \
             diskless.sweep.adopted.runs: {}",
            runs.collect::<Vec<_>>().join(",")
        );
        let is_problem = sweep.unknown.iter().any(|((node, run), objects)| {
            *objects > CRASH_REMAINS_MAX || !ledger.has_run(*node, *run)
        });
        if !is_problem && count > 0 && sweep.unknown != before.unknown {
            tracing::warn!("{text}");
        }
        self.set_problem("unknown objects", Severity::Notice, is_problem.then_some(text));
    }

    /// Removes broker runs (process incarnations) without objects from the ledger, if it is long.
    async fn shorten_ledger(&self, ledger: &Ledger, own_run: Uuid) -> Result<(), Failure> {
        if ledger.writers().len() <= RUNS_MAX {
            return Ok(());
        }
        for node in ledger.writers().collect::<BTreeSet<_>>() {
            let folders = self.folders_of(node).await?;
            let kept: Vec<_> =
                folders.iter().map(|(_, first)| first.run).chain([own_run]).collect();
            self.change_ledger(move |ledger| ledger.forget_runs(node, &kept)).await?;
        }
        Ok(())
    }

    /// Lists the folders that this broker may have to sweep: its own, and, if it is the live broker
    /// with the lowest id, those of unregistered brokers.
    async fn shared_folders(&self) -> Result<Vec<Folder>, archive::Error> {
        let image = self.node.image.load_full();
        let mut nodes = vec![self.node.node_id];
        let mut down = Vec::new();
        if image.cluster.alive_brokers().map(|broker| broker.id).min() == Some(self.node.node_id) {
            let names = self.tier().storage.list_shared(&self.node.cluster_id).await?.folders;
            let writers = names.iter().filter_map(|name| name.parse::<NodeId>().ok());
            for node in writers.filter(|node| !image.cluster.is_alive(*node)) {
                match image.cluster.broker(node) {
                    Some(_) => down.push(node),
                    None => nodes.push(node),
                }
            }
        }

        self.report_unswept(&image, &down);
        let mut folders = Vec::new();
        for node in nodes {
            folders.extend(self.folders_of(node).await?);
        }
        Ok(folders)
    }

    /// Reports the brokers with objects that are `down` and have no diskless replica, so that no sweep misses them.
    /// Their objects stay: they may come back with logs that were set aside.
    fn report_unswept(&self, image: &Image, down: &[NodeId]) {
        let without_replicas = down
            .iter()
            .filter(|node| diskless_replicas(image).iter().all(|(holder, ..)| holder != *node));
        let lines = without_replicas.take(NAMED_MAX).map(|node| {
            format!(
                "the shared objects of broker {node} are not deleted while it is down: start it, or run vltava \
                 cluster unregister --id {node}"
            )
        });
        self.set_problem(
            "unswept objects",
            Severity::Notice,
            lines.reduce(|all, line| format!("{all}; {line}")),
        );
    }

    /// Lists the folders of the objects that the broker `node` has written.
    async fn folders_of(&self, node: NodeId) -> Result<Vec<Folder>, archive::Error> {
        let parent = format!("{}/{node}", self.node.cluster_id);
        let names = self.tier().storage.list_shared(&parent).await?.folders;
        Ok(names
            .iter()
            .filter_map(|name| {
                Some((format!("{parent}/{name}"), ObjectId::parse_folder(node, name)?))
            })
            .collect())
    }
}

/// The objects needed by the reports that have changed since they were last read. An unchanged one may be from a later
/// state of these disks: after a snapshot of running nodes, the metadata has the incarnation that later wrote it.
fn needs_of_living(reports: &BTreeMap<NodeId, Report>, stamps: &mut Stamps) -> ObjectSet {
    let mut needs = ObjectSet::default();
    for (node, report) in reports {
        if stamps.insert(*node, report.stamp).is_some_and(|before| before != report.stamp) {
            needs.join(&report.needs);
        }
    }
    needs
}

/// All replicas of diskless topics.
fn diskless_replicas(image: &Image) -> Vec<Assigned> {
    let mut replicas = Vec::new();
    for topic in image.topics.iter() {
        let is_diskless = image
            .configs
            .value(ResourceType::TOPIC, &topic.name, DISKLESS_ENABLE)
            .is_some_and(is_true);
        if !is_diskless {
            continue;
        }
        for (partition, state) in topic.partitions.iter() {
            let id = TopicIdPartition { topic_id: topic.id, partition };
            replicas.extend(state.replicas.iter().map(|node| (*node, id, state.leader_epoch)));
        }
    }
    replicas
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_unchanging_report_adds_nothing_to_the_ledger() {
        let object = ObjectId { node: 2, run: Uuid::ONE, number: 0 };
        let mut stamps = Stamps::new();
        let is_learned = |round| {
            let mut report = Report { stamp: (Uuid::ONE, round), ..Report::default() };
            report.needs.add(object);
            needs_of_living(&[(2, report)].into(), &mut stamps).has(object)
        };
        assert_eq!([7, 7, 8].map(is_learned), [false, false, true]);
    }
}
