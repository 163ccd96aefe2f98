//! Deletes the shared objects of diskless topics that no replica refers to.
//!
//! In each round a broker writes its report into the store, reads those of the others (`machine::census`), and lists
//! its own objects. An object goes if two rounds in a row find it without a need. Objects of deleted topics, of failed
//! uploads and of earlier runs need no rule of their own. The first living broker also sweeps for those that have left
//! the cluster.

use std::collections::{BTreeMap, BTreeSet};

use super::Tiering;
use super::machine::census::{Assigned, Census, Namesakes, Report};
use crate::archive;
use crate::blocking::spawn_blocking;
use crate::config::{DISKLESS_ENABLE, is_true};
use crate::error::Error;
use crate::faults;
use crate::log::reference::{Needs, ObjectId};
use crate::metadata::Image;
use crate::metadata::configs::ResourceType;
use crate::partition::replica::Replica;
use crate::types::{LeaderEpoch, NodeId, Offset, TopicIdPartition, Uuid};

/// The largest report that is read.
const REPORT_BYTES_MAX: usize = 64 << 20;
/// One round finds about so many objects to delete at most.
const UNNEEDED_MAX: usize = 200_000;

/// The result of a round.
#[derive(Default)]
pub(super) struct Round {
    census: Census,
    /// The objects that it has found without a need, and not deleted.
    unneeded: BTreeSet<ObjectId>,
}

impl Tiering {
    /// One round. `before` is the result of the last one. Error: the reason why nothing more can be deleted.
    pub(super) async fn sweep_shared(
        &self,
        before: &Round,
        namesakes: &mut Namesakes,
    ) -> Result<Round, String> {
        let (diskless, storage) = (&self.tier().diskless, &self.tier().storage);
        // Before the logs are read: they have all references to earlier objects of this run.
        let unsettled = diskless.first_unsettled();
        namesakes.rounds += 1;
        let own = Report { stamp: (unsettled.run, namesakes.rounds), ..self.own_report().await };
        // Before the report is written over that of a namesake. The others need the report even if this fails.
        let folders = self.own_folders(unsettled.run, namesakes).await;
        if !own.replicas.is_empty() || !folders.as_ref().is_ok_and(Vec::is_empty) {
            let path = self.report_path(self.node.node_id);
            storage.put_shared(&path, own.encode().into()).await.map_err(text)?;
        }
        let folders = folders?;
        if folders.is_empty() {
            return Ok(Round::default());
        }
        // A broker that has just started may not know all topics yet.
        self.confirm_deleted(Vec::new()).await?;
        let image = self.node.image.load_full();
        let assigned = assigned(&image);
        let mut reports = self.reports(&image, &assigned).await.map_err(text)?;
        reports.insert(self.node.node_id, own);
        let late = |(node, id, _): Assigned| {
            let topic = image.topics.name(id.topic_id).map_or("", |name| name);
            format!("broker {node} has no current report on {topic}-{}", id.partition)
        };
        let census = Census::of(&assigned, &reports).map_err(late)?;
        let is_confirmed =
            !before.unneeded.is_empty() && census.confirms(&before.census).map_err(late)?;
        let (needs, mut unneeded) = (&census.needs, BTreeSet::<ObjectId>::new());
        for (folder, first) in folders {
            let is_gone = image.cluster.broker(first.node).is_none()
                && assigned.iter().all(|(node, ..)| *node != first.node);
            let may_sweep = is_gone || first.node == self.node.node_id;
            if !may_sweep || needs.has_folder_of(first) || unneeded.len() >= UNNEEDED_MAX {
                continue;
            }
            let names = storage.list_shared(&folder).await.map_err(text)?.objects;
            let objects = names
                .iter()
                .filter_map(|name| Some(ObjectId { number: name.parse().ok()?, ..first }));
            let is_settled =
                |one: &ObjectId| one.run != unsettled.run || one.number < unsettled.number;
            unneeded.extend(objects.filter(is_settled).filter(|one| !needs.has(*one)));
        }
        if is_confirmed {
            let doomed = unneeded.intersection(&before.unneeded);
            let doomed: Vec<_> = doomed.map(|one| diskless.path_of(*one)).collect();
            diskless.count_deleted(storage.delete_shared(&doomed).await.map_err(text)?);
            unneeded.retain(|one| !before.unneeded.contains(one));
        }
        Ok(Round { census, unneeded })
    }

    fn report_path(&self, node: NodeId) -> String {
        format!("{}/reports/{node}", self.node.cluster_id)
    }

    /// The report about all diskless replicas that can be read.
    async fn own_report(&self) -> Report {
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

    /// The folders to sweep. Error: also if they may have the objects of another cluster.
    async fn own_folders(
        &self,
        run: Uuid,
        namesakes: &mut Namesakes,
    ) -> Result<Vec<(String, ObjectId)>, String> {
        let folders = match self.shared_folders().await {
            // Tiered storage alone needs no permission to list objects.
            Err(_) if assigned(&self.node.image.load()).is_empty() => return Ok(Vec::new()),
            listed => listed.map_err(text)?,
        };
        let nodes: BTreeSet<NodeId> = folders.iter().map(|(_, first)| first.node).collect();
        let mut found = BTreeMap::new();
        for node in nodes {
            if let Some(report) = self.report_of(node).await.map_err(text)? {
                found.insert(node, report.stamp);
            }
        }
        namesakes.check(run, found).map_err(|node| {
            format!("another process writes reports as broker {node}: does a cluster with this id share the prefix?")
        })?;
        Ok(folders)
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

    /// The folders that this broker may have to sweep, each with its first object.
    async fn shared_folders(&self) -> Result<Vec<(String, ObjectId)>, archive::Error> {
        let (storage, cluster) = (&self.tier().storage, &self.node.cluster_id);
        let (image, mut nodes) = (self.node.image.load_full(), vec![self.node.node_id]);
        if image.cluster.alive_brokers().map(|broker| broker.id).min() == Some(self.node.node_id) {
            let names = storage.list_shared(cluster).await?.folders;
            let writers = names.iter().filter_map(|name| name.parse::<NodeId>().ok());
            nodes.extend(writers.filter(|node| image.cluster.broker(*node).is_none()));
        }
        let mut folders = Vec::new();
        for node in nodes {
            for name in storage.list_shared(&format!("{cluster}/{node}")).await?.folders {
                if let Some(first) = ObjectId::of_folder(node, &name) {
                    folders.push((format!("{cluster}/{node}/{name}"), first));
                }
            }
        }
        Ok(folders)
    }

    /// The reports of the brokers with `assigned` replicas, as far as they are there and of their present incarnations.
    async fn reports(
        &self,
        image: &Image,
        assigned: &[Assigned],
    ) -> Result<BTreeMap<NodeId, Report>, archive::Error> {
        let nodes: BTreeSet<NodeId> = assigned.iter().map(|(node, ..)| *node).collect();
        let mut reports = BTreeMap::new();
        for node in nodes.into_iter().filter(|node| *node != self.node.node_id) {
            let report = self.report_of(node).await?;
            let report = report.filter(|report| report.incarnation == incarnation(image, node));
            reports.extend(report.map(|report| (node, report)));
        }
        Ok(reports)
    }
}

fn incarnation(image: &Image, node: NodeId) -> Uuid {
    image.cluster.broker(node).map_or(Uuid::ZERO, |broker| broker.incarnation_id)
}

fn text(error: archive::Error) -> String {
    error.to_string()
}

/// The objects that a replica's segments refer to, with the leader epoch and the high watermark. None if the log cannot
/// be read, or the epoch has changed meanwhile.
async fn needs_of(replica: &Replica) -> Option<((LeaderEpoch, Offset), Needs)> {
    // In the partition's actor, so that no append of an earlier epoch is under way.
    let seen = replica.with_log(|log| {
        (log.view().leader_epoch(), log.view().high_watermark(), log.view().segments())
    });
    let (epoch, committed, segments) = seen.await.ok()?;
    let spared = usize::from(faults::is_planted("needed-object-swept"));
    let reading = spawn_blocking(move || -> Result<Needs, Error> {
        let mut needs = Needs::default();
        for segment in segments.iter().rev().skip(spared) {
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

/// All replicas of diskless topics.
fn assigned(image: &Image) -> Vec<Assigned> {
    let mut all = Vec::new();
    for topic in image.topics.iter() {
        if !image
            .configs
            .value(ResourceType::TOPIC, &topic.name, DISKLESS_ENABLE)
            .is_some_and(is_true)
        {
            continue;
        }
        for (partition, state) in topic.partitions.iter() {
            let id = TopicIdPartition { topic_id: topic.id, partition };
            all.extend(state.replicas.iter().map(|node| (*node, id, state.leader_epoch)));
        }
    }
    all
}
