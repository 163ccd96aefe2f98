//! Applies the metadata to the replicas of this node: starts, configures and removes them, and sets their leadership.
//!
//! The manager keeps the table in which every request looks up its partitions. An actor costs little, so each replica
//! has one from the start; its log is opened when it is needed. The directories of new replicas are created in the
//! background, even if nobody writes to them. The manager itself reads and writes no log.
//!
//! The manager's other files: `home` and `reports` (log directories), `configs` (settings), `starting` (actors),
//! `directories` (removals), `kept` (records outside of the logs), `undo` (deleted ones among them).
//!
//! # The effects of an image
//!
//! | in the image | here |
//! |---|---|
//! | a topic that is new, or has new partitions of this node | a replica, its actor, its directory |
//! | a leader or its epoch | the replica's, at once; waiting appends are checked against it |
//! | a topic that is gone, or a replica of it | out of the table, renamed, removed later |
//! | the same, unless this node has replayed the decision | out of the table, set aside: the reason is unknown |
//! | a configuration | the settings, then the open log's |
//! | the first with this process's registration | all replicas start; unwanted directories are set aside |
//!
//! Images from before this process's registration have no effect. A starting node replays metadata that may be older
//! than its disks. Following it would delete logs that were later assigned to the node again, and create empty logs in
//! directories that logs have moved from.

use std::collections::{BTreeSet, HashSet};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use actix::{Actor, ActorContext, AsyncContext, Context, Handler};
use arc_swap::ArcSwap;
use parking_lot::Mutex;
use tokio::task::JoinHandle;

use super::configs::opening_max;
use super::directories::{Fate, make_dirs, remove_deleted};
use super::home::{Home, has_failed_directory};
use super::kept::Review;
use super::mover_actor::Mover;
use super::name_queue::NameQueue;
use super::opening::Opening;
use super::places::Places;
use super::replica::Replica;
use super::reports::{Placed, Reporter};
use super::settings::TopicSettings;
use super::status::Cause;
use super::table::PartitionTable;
use super::undo::UndoState;
use super::upkeep_actor::ROOM_EVERY;
use super::writers::Writers;
use vltava_config::Config;
use vltava_log::manager::LogManager;
use vltava_log::names::Directory;
use vltava_metadata::Image;
use vltava_metadata::topics::{PartitionRegistration, TopicImage, TopicsImage};
use vltava_metrics::Metrics;
use vltava_protocol::clock::Clock;
use vltava_protocol::error::Error;
use vltava_protocol::types::{
    METADATA_TOPIC, NodeId, Offset, TopicIdPartition, TopicPartition, Uuid,
};
use vltava_runtime::supervision::{DeathWatch, Handle, Port, Settle};
use vltava_runtime::task;

/// How long publishing metadata may wait for a new replica that waits for a deleted replica of the same name.
const LATE_MAX: Duration = Duration::from_millis(500);

/// How often the manager looks for logs that have failed, and for directories that the controller must learn of.
const CHECK_EVERY: Duration = Duration::from_secs(5);

/// A new image of the cluster's metadata.
#[derive(Clone)]
pub struct ImageChanged(pub Arc<Image>);

vltava_runtime::without_reply!(ImageChanged);

/// The dependencies of the manager.
#[derive(Clone)]
pub struct ManagerSpec {
    pub node_id: NodeId,
    /// The id of this process, which the controller knows.
    pub incarnation_id: Uuid,
    /// The node's configuration, dynamic values included.
    pub config: Arc<ArcSwap<Config>>,
    /// The log directories.
    pub logs: Arc<LogManager>,
    /// The table in which requests look up this node's replicas.
    pub table: Arc<PartitionTable>,
    /// The threads for the partitions' actors.
    pub writers: Writers,
    pub clock: Clock,
    pub metrics: Arc<Metrics>,
    /// The mover, which resumes the directory moves of an earlier process.
    pub mover: Handle<Mover>,
    /// Receives a replica's actual log directory when the metadata names another one.
    pub placed: Port<Placed>,
    /// Orders the replicas of one name, if a topic is deleted and created again.
    pub names: Arc<Mutex<NameQueue>>,
}

/// The parent of all replicas of the node.
#[doc(alias = "ReplicaManager")]
pub struct PartitionManager {
    pub(super) spec: ManagerSpec,
    /// Limits how many logs are opened at a time.
    pub(super) opening: Arc<Opening>,
    /// Limits how many logs are closed at a time.
    pub(super) closing: Arc<Opening>,
    /// The partitions that were found at the start, and the number of replicas in each log directory.
    pub(super) places: Places,
    /// Whether a metadata image with this process's registration was applied, and stray directories were set aside.
    pub(super) has_started: bool,
    pub(super) image: Arc<Image>,
    pub(super) undo_state: UndoState,
    pub(super) settings: TopicSettings,
    /// The broker configuration that the replicas have.
    pub(super) config: Arc<Config>,
    /// Replicas whose actors were started and may not take messages yet.
    pub(super) started: Vec<Arc<Replica>>,
    /// Starts of replicas that wait for a deleted one of the same name.
    pub(super) delayed_starts: Vec<JoinHandle<()>>,
    /// The partitions whose replica was replaced because its log was unusable. That is done once for each: if the new
    /// log fails too, the cause is not the log.
    pub(super) replaced: HashSet<TopicIdPartition>,
    pub(super) reporter: Arc<Reporter>,
    /// The number of log failures at the manager's last check.
    log_failures: u64,
    /// The topics at the last check of the log directories, if that found all replicas online and
    /// in the directory that the metadata names. The next check is skipped while the topics are the
    /// same.
    pub(super) agreed: Option<TopicsImage>,
    pub(super) watch: DeathWatch,
}

impl PartitionManager {
    /// A manager without metadata.
    pub fn new(spec: ManagerSpec, watch: DeathWatch) -> Self {
        let dirs = spec.logs.dirs().len();
        let config = spec.config.load_full();
        let ManagerSpec { node_id, table, logs, placed, .. } = spec.clone();
        Self {
            spec,
            reporter: Arc::new(Reporter { node_id, table, logs, placed }),
            opening: Opening::new(dirs, opening_max(&config)),
            closing: Opening::new(dirs, opening_max(&config)),
            places: Places::new(dirs),
            has_started: false,
            image: Arc::default(),
            undo_state: UndoState::default(),
            settings: TopicSettings::default(),
            config,
            started: Vec::new(),
            delayed_starts: Vec::new(),
            replaced: HashSet::new(),
            log_failures: 0,
            agreed: None,
            watch,
        }
    }

    /// Lists the log directories. Deletions that an earlier process has begun are finished.
    fn discover(&mut self) -> Result<(), Error> {
        let mut directories = self.spec.logs.discover()?;
        let logs = &self.spec.logs;
        for directory in &directories {
            if matches!(directory.kind, Directory::Stray(_)) {
                logs.note_stray(directory.log_dir, directory.path.clone());
            }
        }

        // The directory of a deleted topic stays if `vltava undo` may bring it back.
        directories.retain(|directory| {
            let is_kept = matches!(directory.kind, Directory::Deleted(_))
                && logs.note_deleted(directory.log_dir, directory.path.clone()).is_some();
            !is_kept
        });
        let deleted = self.places.record_discovered(directories);
        self.remove_dirs(deleted);
        Ok(())
    }

    /// Removes directories from the disk, in the background.
    pub(super) fn remove_dirs(&self, paths: Vec<PathBuf>) {
        if paths.is_empty() {
            return;
        }
        let logs = self.spec.logs.clone();
        drop(vltava_runtime::blocking::spawn_blocking(move || {
            for path in &paths {
                remove_deleted(&logs, path);
            }
        }));
    }

    /// Brings the replicas in line with a new metadata image. Then publishes the image's offset, by
    /// which others know that the replicas have applied it.
    pub(super) fn apply_image(&mut self, image: Arc<Image>) {
        // Skip images from before registration, unless the manager has restarted and already has replicas.
        if !self.has_started && !self.is_registered_in(&image) && self.spec.table.is_empty() {
            return self.spec.table.set_applied_offset(image.provenance.offset);
        }

        let before = std::mem::replace(&mut self.image, image.clone());
        self.spec.table.image.store(image.clone());
        // Replicas of the same name wait for each other in a queue. Drop the queues that are empty.
        self.spec.names.lock().forget_free();

        // Settings first: the image may shrink an in-sync set and raise `min.insync.replicas` at
        // once, and the smaller set must not be judged by the old value.
        self.apply_configs(&before, &image);
        if !image.topics.is_same(&before.topics) {
            self.apply_topics(&before, &image);
        }
        if before.topics.is_empty() {
            // The manager may have restarted, and missed the deletion of topics.
            self.remove_orphans(&image);
        }

        if image.next_producer_id > before.next_producer_id {
            // Each log directory keeps a note of how far the producer ids have been given out.
            self.note_producer_ids(image.next_producer_id);
        }
        if !self.has_started && self.is_registered_in(&image) {
            self.finish_start(&image);
        }
        self.publish_applied_offset(image.provenance.offset);
    }

    /// Notes in each log directory that the producer ids below `next` have been given out.
    fn note_producer_ids(&self, next: i64) {
        for (log_dir, device) in self.spec.logs.devices().iter().cloned().enumerate() {
            let logs = self.spec.logs.clone();
            if logs.is_working(log_dir) {
                task::spawn(async move {
                    device.run(move || logs.note_used_producer_ids(log_dir, next)).await
                });
            }
        }
    }

    /// Removes the replicas of deleted topics, and updates those of new and changed topics.
    fn apply_topics(&mut self, before: &Image, image: &Image) {
        for topic in before.topics.gone_in(&image.topics) {
            self.topic_gone(topic);
            self.spec.metrics.topics.forget(&topic.name);
        }
        for topic in image.topics.differing_from(&before.topics) {
            let old = before.topics.by_id(topic.id);
            if !old.is_some_and(|old| Arc::ptr_eq(old, topic)) {
                self.topic_changed(image, topic, old);
            }
        }
    }

    /// Publishes the offset of the applied image, as soon as the actors of new replicas take messages. Their
    /// directories are created afterwards: a client that creates a topic does not wait for them.
    fn publish_applied_offset(&mut self, offset: Offset) {
        let table = self.spec.table.clone();
        let started = std::mem::take(&mut self.started);
        let supervisor = match self.watch.supervisor() {
            Some(supervisor) if !started.is_empty() => supervisor,
            // There is no new actor to wait for.
            _ => return table.set_applied_offset(offset),
        };

        // A start is delayed if a deleted replica of the same name has to be removed first.
        let delayed_starts = std::mem::take(&mut self.delayed_starts);
        // Opening a log creates its directory. Nothing happens until this future is awaited below.
        let to_open = started
            .into_iter()
            .filter(|replica| !replica.is_offline() && self.must_open_at_once(replica))
            .collect();
        let making_dirs = make_dirs(self.opening.clone(), to_open);

        task::spawn(async move {
            let all_started = async {
                for start in delayed_starts {
                    // An error means that the node is stopping.
                    let _ = start.await;
                }
            };
            // Wait only briefly: one delayed replica must not hold up the metadata of all others.
            let _ = tokio::time::timeout(LATE_MAX, all_started).await;
            // The supervisor answers when the new actors take messages. An error means that it has
            // ended, and all replicas with it.
            let _ = supervisor.send(Settle).await;
            table.set_applied_offset(offset);
            making_dirs.await;
        });
    }

    /// Removes replicas whose topics are deleted. A restarted manager has no earlier image to compare with, but the
    /// table still has the replicas.
    fn remove_orphans(&mut self, image: &Image) {
        let mut orphans = self.spec.table.all();
        orphans.retain(|replica| image.topics.by_id(replica.id.topic_id).is_none());
        for replica in orphans {
            self.remove_unassigned(&replica);
            self.spec.metrics.topics.forget(&replica.name.topic);
        }
    }

    /// Deals with what the node has found on its disks at its start. Runs once, for the first image
    /// that has the registration of this process, since that image includes all earlier decisions.
    fn finish_start(&mut self, image: &Image) {
        self.has_started = true;
        // Only now is the metadata current enough to tell which offline replicas may start empty,
        // and copy their records from the leader.
        self.replace_offline(image);

        let assigned: HashSet<_> =
            self.spec.table.all().iter().map(|replica| replica.name.clone()).collect();
        let strays = self
            .places
            .take_strays(|name| !assigned.contains(name) && name.topic != METADATA_TOPIC);
        self.remove_abandoned_copies();
        self.set_strays_aside(strays);
    }

    /// Removes the unfinished copies from moves between log directories that were not resumed.
    fn remove_abandoned_copies(&mut self) {
        let moves = self.spec.table.moves();
        let moving: HashSet<_> = moves.iter().map(|moving| &moving.replica.name).collect();
        let abandoned_copies = self
            .places
            .take_copies()
            .filter(|(name, _)| !moving.contains(name))
            .map(|(_, path)| path)
            .collect();
        self.remove_dirs(abandoned_copies);
    }

    /// Replaces the offline replicas whose records others have ([`PartitionManager::is_replaceable`]).
    fn replace_offline(&mut self, image: &Image) {
        let offline = self.spec.table.filtered(Replica::is_offline);
        let topics: BTreeSet<_> = offline.iter().map(|replica| replica.id.topic_id).collect();
        for topic in topics.into_iter().filter_map(|id| image.topics.by_id(id)) {
            self.topic_changed(image, topic, None);
        }
    }

    /// Replaces offline replicas if logs have failed since the last call. An image does the same, but may never come:
    /// if the metadata has the directory as lost already, the report of the failure changes nothing there.
    pub(super) fn replace_failed(&mut self) {
        let failures = self.spec.table.log_failures();
        if std::mem::replace(&mut self.log_failures, failures) == failures {
            return;
        }
        let image = self.image.clone();
        self.replace_offline(&image);
        if !self.started.is_empty() {
            self.publish_applied_offset(image.provenance.offset);
        }
    }

    /// Applies a topic's new metadata to its replicas: removes those that are no longer assigned to
    /// this node, replaces lost ones, starts new ones, and updates their leadership. Online
    /// replicas whose partition is unchanged from `old` are skipped.
    fn topic_changed(&mut self, image: &Image, topic: &TopicImage, old: Option<&Arc<TopicImage>>) {
        let traffic = self.spec.metrics.topics.counts(&topic.name);
        // The topic's settings are computed only if a replica is created, and only once.
        let mut settings = None;
        let mut started = Vec::new();
        for (id, registration) in topic.registrations() {
            if !registration.is_replica(self.spec.node_id) {
                if let Some(replica) = self.spec.table.get(&id) {
                    self.remove_unassigned(&replica);
                }
                continue;
            }

            let mut existing = self.spec.table.get(&id);
            if existing.as_ref().is_some_and(|replica| !replica.is_offline())
                && old.is_some_and(|old| old.partitions.is_same(&topic.partitions, id.partition))
            {
                continue;
            }

            // An offline replica whose records others have is removed, and so created anew below.
            if let Some(lost) =
                existing.take_if(|replica| self.is_replaceable(replica, image, registration))
            {
                let is_unusable = lost.status().has_unusable_log();
                if is_unusable {
                    tracing::warn!(partition = %lost.name, "the replica's log is unusable: fetching its records from other replicas");
                    self.replaced.insert(id);
                }
                // An unclean election may have made this the only log with some records.
                self.remove(&lost, if is_unusable { Fate::Kept } else { Fate::Deleted });
            }

            let replica = existing.unwrap_or_else(|| {
                let settings =
                    settings.get_or_insert_with(|| self.topic_settings(image, &topic.name)).clone();
                let name = TopicPartition::new(&*topic.name, id.partition);
                let devices = self.spec.logs.devices().clone();
                let replica = Replica::new(name, id, devices, settings, traffic.clone());
                self.assign_log_dir(&replica, image, registration);
                let replica = Arc::new(replica);
                started.push(replica.clone());
                replica
            });
            replica.update(self.spec.node_id, self.spec.clock.monotonic(), registration);
            // Tell the controller if the metadata names the wrong log directory. Clearing `agreed`
            // makes the next regular check compare the directories of all replicas.
            self.reporter.compare(&replica, registration);
            self.agreed = None;
        }

        self.start_replicas(started);
    }

    /// Gives a new replica its log directory, or takes it offline if its log is missing.
    fn assign_log_dir(
        &mut self,
        replica: &Replica,
        image: &Image,
        registration: &PartitionRegistration,
    ) {
        // With `unclean.leader.election.enable`, a replica may even lead without its records.
        let may_lose_records = replica.settings().config.unclean_leader_election_enable
            && !has_failed_directory(&self.spec.logs);
        let home = match self.claim_old_log(replica, image, registration) {
            Some(log_dir) => Home::Named(log_dir),
            None => self.home(&replica.name, replica.id, registration),
        };

        let required_dir = match home {
            Home::Named(log_dir) => Some(log_dir),
            Home::Any => None,
            // The replica starts empty if the topic accepts the loss, or if that is safe because
            // another replica leads and this one cannot be elected.
            Home::Missing if may_lose_records || self.may_copy(image, registration) => None,
            Home::Missing | Home::Unknown => {
                tracing::error!(partition = %replica.name, "the replica's log is missing: it stays offline until another replica leads; see docs/recovery.md");
                let cause = if home == Home::Unknown { Cause::Unlocated } else { Cause::Missing };
                replica.set_offline(cause);
                // An offline replica still needs some log directory, so it gets the first.
                Some(0)
            }
        };
        replica.set_log_dir(self.place(&replica.name, replica.id, required_dir));
    }

    /// Chooses the log directory of a replica. This function gathers the candidates, and
    /// [`Places::place`] takes the first that exists:
    ///
    /// 1. A directory in which the log was found at the start, which `Places` remembers.
    /// 2. `required_dir`, which the metadata names.
    /// 3. The directory that an AlterReplicaLogDirs has asked for in advance.
    /// 4. The directory that the log manager picks, by the number of replicas in each.
    fn place(
        &mut self,
        name: &TopicPartition,
        id: TopicIdPartition,
        required_dir: Option<usize>,
    ) -> usize {
        let required_dir = required_dir.or_else(|| self.choose_among_duplicates(name, id));

        let logs = &self.spec.logs;
        let config = self.spec.config.load();
        // The metadata log may have a directory of its own, which takes no partitions.
        let data_dirs = config.log_dirs();
        let takes_no_new_logs = |dir: &Path| {
            config.is_cordoned(dir) || data_dirs.iter().all(|data_dir| data_dir != dir)
        };
        let requested_dir = self.spec.table.preferred_dirs.lock().take(name).filter(|log_dir| {
            let dir = logs.dirs().get(*log_dir).filter(|dir| !dir.is_offline());
            dir.is_some_and(|dir| !takes_no_new_logs(dir.path()) && !dir.device().is_stuck())
        });
        self.places.place(name, required_dir, |replica_counts: &[usize]| {
            requested_dir.or_else(|| logs.pick_dir(replica_counts, takes_no_new_logs))
        })
    }

    /// If a log of this name was found in several log directories, returns the one with the right
    /// topic id. The others may belong to a deleted topic.
    fn choose_among_duplicates(
        &self,
        name: &TopicPartition,
        id: TopicIdPartition,
    ) -> Option<usize> {
        match &*self.places.found_in(name) {
            [] | [_] => None,
            several => {
                several.iter().copied().find(|log_dir| self.has_topic_id(*log_dir, name, id))
            }
        }
    }

    fn topic_gone(&mut self, topic: &TopicImage) {
        #[cfg(debug_assertions)]
        vltava_runtime::faults::pass("gone", &topic.name);
        for (id, _) in topic.registrations() {
            if let Some(replica) = self.spec.table.get(&id) {
                self.remove_unassigned(&replica);
            }
        }
    }
}

impl Actor for PartitionManager {
    type Context = Context<Self>;

    fn started(&mut self, ctx: &mut Self::Context) {
        if let Err(error) = self.discover() {
            // Stop the manager: otherwise logs that were not found would be recreated, empty.
            tracing::error!(%error, "the log directories cannot be listed");
            self.watch.fail();
            return ctx.stop();
        }

        let review = Review::new(&self.spec);
        let urgent = review.clone();
        ctx.run_interval(ROOM_EVERY, move |_, _| urgent.begin_if_full());
        ctx.run_interval(CHECK_EVERY, move |manager, _| {
            review.begin();
            let image = manager.image.clone();
            manager.apply_configs(&image, &image);
            manager.replace_failed();
            manager.report_directories(&manager.image.clone());
        });
    }
}

impl Handler<ImageChanged> for PartitionManager {
    type Result = ();

    fn handle(&mut self, ImageChanged(image): ImageChanged, _: &mut Self::Context) {
        self.apply_image(image);
    }
}

vltava_runtime::stops_at_once!(PartitionManager);
