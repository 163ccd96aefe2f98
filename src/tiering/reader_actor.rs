//! Follows `__remote_log_metadata`, and keeps the catalogs of the node's [`Tier`](vltava_replicas::remote_log::Tier) up
//! to date. Creates the topic if it is missing.
//!
//! It reads the partitions that have the metadata of this broker's replicas, and those that this broker leads: their
//! leader cleans up after deleted topics. There is one request at a time to each broker. It never gives up, and a node
//! whose topic cannot be read serves its local records.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use actix::fut::{ActorFutureExt, wrap_future};
use actix::{Actor, AsyncContext, Context};

use crate::reading::{self, News, ReadRequest};
use crate::{Tiering, snapshot};
use vltava_metadata::Image;
use vltava_metadata::configs::ResourceType;
use vltava_metadata::topics::TopicImage;
use vltava_protocol::error::ErrorCode;
use vltava_protocol::types::{
    Millis, NodeId, Offset, PartitionId, REMOTE_LOG_TOPIC, TopicId, TopicIdPartition,
};
use vltava_protocol::wire::messages::create_topics::CreateTopicsRequest;
use vltava_replicas::remote_log::Catalog;
use vltava_runtime::supervision::DeathWatch;

/// How often the metadata is checked, and failed requests are retried.
const TICK: Duration = Duration::from_millis(250);
/// A fetch of remote log metadata that returned nothing new in less than this time is not repeated at once.
const QUICK_MS: Millis = 100;
/// How long a partition may be unread before that is a problem, and how often it is logged.
const PROBLEM_MS: [Millis; 2] = [30_000, 60_000];
/// How long a catalog that no replica needs is kept: it is still used to clean up after a deleted topic.
const UNWANTED_MS: Millis = 10 * 60_000;
/// The backoff between attempts to create `__remote_log_metadata`.
const CREATE_PAUSE_MS: Millis = 1_000;
/// A catalog is written to its file after this many records, or after as many as it has segments if those are more.
const SNAPSHOT_RECORDS: Offset = 1_000;

/// A partition of `__remote_log_metadata` that this broker is reading.
#[derive(Debug)]
struct Followed {
    /// When a replica last needed this metadata partition.
    wanted_at: Millis,
    /// When the leader of this metadata partition last answered.
    read_at: Millis,
    /// The next offset according to the catalog's snapshot file.
    stored_offset: Offset,
}

/// The actor that reads the remote log metadata.
pub struct MetadataReader {
    tiering: Arc<Tiering>,
    /// The id of the `__remote_log_metadata` topic from which the catalogs were read.
    topic_id: Option<TopicId>,
    /// The metadata partitions that this broker must read, and the image from which they were computed.
    wanted: (BTreeSet<PartitionId>, Option<Arc<Image>>),
    followed: BTreeMap<PartitionId, Followed>,
    /// The brokers with a request in flight.
    busy: BTreeSet<NodeId>,
    /// The time of the next attempt to create `__remote_log_metadata`.
    create_at: Millis,
    /// When `__remote_log_metadata` was last usable, or else when the actor started.
    usable_at: Millis,
    error: String,
    logged_at: Option<Millis>,
    watch: DeathWatch,
}

impl MetadataReader {
    /// An actor that has read nothing.
    pub fn new(tiering: Arc<Tiering>, watch: DeathWatch) -> Self {
        Self {
            usable_at: tiering.passed(),
            tiering,
            topic_id: None,
            wanted: Default::default(),
            followed: BTreeMap::new(),
            busy: BTreeSet::new(),
            create_at: 0,
            error: String::new(),
            logged_at: None,
            watch,
        }
    }

    fn tick(&mut self, ctx: &mut Context<Self>) {
        let image = self.tiering.node.image.load_full();
        let now = self.tiering.passed();
        let partitions = self.tiering.node.settings.partitions as usize;
        match image.topics.by_name(REMOTE_LOG_TOPIC) {
            None => self.create(&image, now, ctx),
            Some(topic) if topic.partitions.len() != partitions => {
                let found = topic.partitions.len();
                self.error = format!(
                    "it has {found} partitions, and remote.log.metadata.topic.num.partitions is {partitions}"
                );
            }
            Some(topic) => {
                self.usable_at = now;
                self.follow(&image, topic, now);
                self.ask_idle(ctx);
            }
        }
        self.report(now);
    }

    /// Asks this broker to create `__remote_log_metadata`. Every broker tries, and the first one succeeds.
    fn create(&mut self, image: &Image, now: Millis, ctx: &mut Context<Self>) {
        if !image.cluster.is_alive(self.tiering.node.node_id) {
            self.usable_at = now;
            return;
        }
        if now < self.create_at {
            return;
        }
        self.create_at = Millis::MAX;
        let tiering = self.tiering.clone();
        let creating = async move {
            let node = &tiering.node;
            let topics = vec![crate::settings::topic(&tiering.node.settings)];
            let request = CreateTopicsRequest { topics, timeout_ms: 10_000, ..Default::default() };
            let response = node.forwarders.ask(node.node_id, &request).await;
            let result =
                response.map_err(|code| code.to_string())?.topics.pop().unwrap_or_default();
            match reading::code(result.error_code) {
                ErrorCode::None | ErrorCode::TopicAlreadyExists => Ok(()),
                code => Err(result.error_message.unwrap_or_else(|| code.to_string())),
            }
        };
        ctx.spawn(wrap_future::<_, Self>(creating).map(
            |created: Result<(), String>, reader, _| {
                reader.create_at = reader.tiering.passed() + CREATE_PAUSE_MS;
                if let Err(why) = created {
                    reader.error = format!("it cannot be created: {why}");
                }
            },
        ));
    }

    /// Creates and drops catalogs according to the cluster metadata.
    fn follow(&mut self, image: &Arc<Image>, topic: &TopicImage, now: Millis) {
        let tiering = &self.tiering;
        let (wanted, known) = &mut self.wanted;
        if self.topic_id.replace(topic.id) != Some(topic.id) {
            self.followed.clear();
            tiering.tier().change_catalogs(BTreeMap::clear);
        }
        let is_same = |known: &Arc<Image>| {
            known.topics.is_same(&image.topics) && known.configs.is_same(&image.configs)
        };
        if !known.as_ref().is_some_and(is_same) {
            *wanted = needed(tiering, image, topic);
            *known = Some(image.clone());
        }
        for number in wanted.iter().copied() {
            let followed = self.followed.entry(number).or_insert_with(|| {
                let (files, dir) = &tiering.node.snapshots;
                let catalog = snapshot::read(&**files, dir, (topic.id, number)).unwrap_or_default();
                let stored_offset = catalog.next_offset;
                tiering.tier().change_catalogs(|all| all.insert(number, catalog));
                Followed { wanted_at: now, read_at: now, stored_offset }
            });
            followed.wanted_at = now;
        }
        self.followed.retain(|number, followed| {
            let stays = now - followed.wanted_at < UNWANTED_MS;
            if !stays {
                tiering.tier().change_catalogs(|all| all.remove(number));
            }
            stays
        });
    }

    /// Sends a request to each leader that has none in flight.
    fn ask_idle(&mut self, ctx: &mut Context<Self>) {
        let image = self.tiering.node.image.load();
        let Some(topic) = self.topic_id.and_then(|id| image.topics.by_id(id)) else { return };
        let mut by_leader: BTreeMap<NodeId, Vec<ReadRequest>> = BTreeMap::new();
        for number in self.followed.keys().copied() {
            let Some(partition) = topic.partition(number) else { continue };
            let Some(leader) = partition.leader() else {
                self.error = ErrorCode::LeaderNotAvailable.to_string();
                continue;
            };
            let read_request = |catalog: &Catalog| ReadRequest {
                number,
                leader_epoch: partition.leader_epoch,
                offset: catalog.next_offset,
                needs_end: catalog.needed_offset.is_none(),
            };
            if !self.busy.contains(&leader) {
                by_leader
                    .entry(leader)
                    .or_default()
                    .extend(self.tiering.tier().with_catalog(number, read_request));
            }
        }
        for (leader, read_requests) in by_leader {
            self.busy.insert(leader);
            let tiering = self.tiering.clone();
            let topic_id = topic.id;
            let begun = self.tiering.passed();
            let asking = async move {
                reading::ask(&tiering.node.readers, leader, topic_id, read_requests).await
            };
            ctx.spawn(wrap_future::<_, Self>(asking).map(move |news, reader, ctx| {
                let now = reader.tiering.passed();
                let mut goes_on = false;
                for (number, news) in news {
                    goes_on |= reader.topic_id == Some(topic_id) && reader.take(number, news, now);
                }
                if goes_on || now - begun >= QUICK_MS {
                    reader.busy.remove(&leader);
                    return reader.ask_idle(ctx);
                }
                ctx.run_later(TICK, move |reader, ctx| {
                    reader.busy.remove(&leader);
                    reader.ask_idle(ctx);
                });
            }));
        }
    }

    /// Applies a leader's response for a partition, and returns whether its catalog has changed.
    fn take(&mut self, number: PartitionId, news: News, now: Millis) -> bool {
        let (tier, Some(followed)) = (self.tiering.tier(), self.followed.get_mut(&number)) else {
            return false;
        };
        let change = |change: &dyn Fn(&mut Catalog) -> bool| {
            tier.change_catalogs(|all| all.get_mut(&number).is_some_and(change))
        };
        match news {
            News::End(end) => change(&|catalog| *catalog.needed_offset.get_or_insert(end) == end),
            // Ignore these records: the catalog has been reset since they were requested.
            News::Records(from, _)
                if tier.with_catalog(number, |one| one.next_offset) < Some(from) =>
            {
                false
            }
            News::Records(_, bytes) => {
                let decoded = reading::decode(&bytes);
                let is_complete = tier.with_catalog(number, Catalog::is_complete) == Some(true);
                match &decoded.error {
                    Some(error) => self.error.clone_from(error),
                    // A leader may answer fetches but never report its end offset. That is no progress: nothing is
                    // uploaded or deleted then.
                    None if bytes.is_empty() && !is_complete => {}
                    None => followed.read_at = now,
                }
                let has_grown = !bytes.is_empty()
                    && change(&|catalog| {
                        let before = catalog.next_offset;
                        decoded.records.iter().for_each(|(at, record)| catalog.apply(*at, record));
                        catalog.next_offset = catalog.next_offset.max(decoded.next_offset);
                        catalog.next_offset > before
                    });
                if has_grown {
                    self.store(number);
                }
                has_grown
            }
            News::OutOfRange(start) => {
                followed.stored_offset = 0;
                change(&|catalog| {
                    restart(number, catalog, start);
                    false
                })
            }
            News::Failed(code) => {
                self.error = code.to_string();
                false
            }
        }
    }

    /// Writes a catalog's snapshot file, if enough records were applied since the last snapshot.
    fn store(&mut self, number: PartitionId) {
        let Some((followed, topic_id)) = self.followed.get_mut(&number).zip(self.topic_id) else {
            return;
        };
        let due = |catalog: &Catalog| {
            let new = catalog.next_offset - followed.stored_offset;
            let copies =
                || catalog.iter().map(|copies| copies.iter().len() as Offset).sum::<Offset>();
            (catalog.is_complete() && new >= SNAPSHOT_RECORDS && new >= copies())
                .then(|| catalog.clone())
        };
        let Some(catalog) = self.tiering.tier().with_catalog(number, due).flatten() else { return };
        followed.stored_offset = catalog.next_offset;
        let (files, dir) = self.tiering.node.snapshots.clone();
        drop(vltava_runtime::blocking::spawn_blocking(move || {
            if let Err(error) = snapshot::write(&*files, &dir, (topic_id, number), &catalog) {
                tracing::warn!(number, %error, "cannot write a snapshot of {REMOTE_LOG_TOPIC}; the next start will read more of the topic");
            }
        }));
    }

    fn report(&mut self, now: Millis) {
        let tier = self.tiering.tier();
        let is_ready =
            |number: &&PartitionId| tier.with_catalog(**number, Catalog::is_complete) == Some(true);
        let ready = self.followed.keys().filter(is_ready).count();
        let all = self.followed.len();
        self.watch.detail(format!("{ready} of {all} partitions are read to their end"));
        let oldest =
            self.followed.values().map(|one| one.read_at).fold(self.usable_at, Millis::min);
        let problem = (now - oldest >= PROBLEM_MS[0]).then(|| {
            let error = &self.error;
            format!("tiered storage is stalled, because {REMOTE_LOG_TOPIC} cannot be read: {error}")
        });
        if let Some(text) = &problem
            && self.logged_at.is_none_or(|at| now - at >= PROBLEM_MS[1])
        {
            self.logged_at = Some(now);
            tracing::warn!("{text}");
        }
        tier.set_node_problem("metadata", problem);
    }
}

/// Recovers from an out-of-range fetch, after the partition has turned out to start at `start`.
fn restart(number: PartitionId, catalog: &mut Catalog, start: Offset) {
    let offset = catalog.next_offset;
    if offset > 0 {
        tracing::warn!(number, offset, start, "a partition of {REMOTE_LOG_TOPIC} has lost records");
    }
    if start <= offset {
        // The partition ends before the fetch offset: no other broker will see these records, so start over.
        *catalog = Catalog::default();
    }
    catalog.next_offset = start;
}

/// The partitions of `__remote_log_metadata` that this broker leads, or that have the metadata of its replicas.
fn needed(tiering: &Tiering, image: &Image, topic: &TopicImage) -> BTreeSet<PartitionId> {
    let me = tiering.node.node_id;
    let led = topic.partitions.iter().filter(|(_, partition)| partition.leader == me);
    let mut needed: BTreeSet<_> = led.map(|(number, _)| number).collect();
    for (name, own) in image.configs.of_kind(ResourceType::TOPIC) {
        let Some(topic) = image.topics.by_name(name) else { continue };
        let is_set =
            |key: &str| own.get(key).is_some_and(|text| text.trim().eq_ignore_ascii_case("true"));
        if is_set("remote.storage.enable") || is_set("remote.log.delete.on.disable") {
            let here = topic.partitions.iter().filter(|(_, partition)| partition.is_replica(me));
            let ids = here.map(|(partition, _)| TopicIdPartition { topic_id: topic.id, partition });
            needed.extend(ids.map(|id| tiering.tier().catalog_of(&id)));
        }
    }
    needed
}

impl Actor for MetadataReader {
    type Context = Context<Self>;

    fn started(&mut self, ctx: &mut Self::Context) {
        ctx.run_interval(TICK, Self::tick);
    }
}

vltava_runtime::stops_at_once!(MetadataReader);
