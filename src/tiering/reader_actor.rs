//! Follows `__remote_log_metadata`, and keeps the catalogs of the node's [`Tier`](vltava_replicas::remote_log::Tier) up
//! to date. Creates the topic if it is missing.
//!
//! A *catalog* is the in-memory state of one partition of that topic: the remote segments that its
//! records describe.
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
use vltava_protocol::problems::Severity;
use vltava_protocol::types::{Millis, NodeId, Offset, PartitionId, REMOTE_LOG_TOPIC, TopicId};
use vltava_protocol::wire::messages::create_topics::CreateTopicsRequest;
use vltava_replicas::remote_log::Catalog;
use vltava_runtime::supervision::DeathWatch;

/// How often the metadata is checked, and failed requests are retried.
const TICK: Duration = Duration::from_millis(250);
/// A fetch of remote log metadata that returned nothing new in less than this time is not repeated at once.
const QUICK_MS: Millis = 100;
/// How long a partition may be unread before that is a problem.
const STALLED_MS: Millis = 30_000;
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
    /// The metadata partitions that this broker must read.
    wanted: BTreeSet<PartitionId>,
    /// The image from which `wanted` was computed.
    wanted_from: Option<Arc<Image>>,
    followed: BTreeMap<PartitionId, Followed>,
    /// The brokers with a request in flight.
    busy: BTreeSet<NodeId>,
    /// The time of the next attempt to create `__remote_log_metadata`.
    create_at: Millis,
    /// When `__remote_log_metadata` was last usable, or else when the actor started.
    usable_at: Millis,
    /// The last error, as the end of the sentence that the topic cannot be read.
    error: String,
    watch: DeathWatch,
}

impl MetadataReader {
    /// An actor that has read nothing.
    pub fn new(tiering: Arc<Tiering>, watch: DeathWatch) -> Self {
        Self {
            usable_at: tiering.monotonic_now(),
            tiering,
            topic_id: None,
            wanted: BTreeSet::new(),
            wanted_from: None,
            followed: BTreeMap::new(),
            busy: BTreeSet::new(),
            create_at: 0,
            error: String::new(),
            watch,
        }
    }

    /// Creates the topic if it is missing, and otherwise reads the partitions that this broker
    /// needs.
    fn tick(&mut self, ctx: &mut Context<Self>) {
        let image = self.tiering.node.image.load_full();
        let now = self.tiering.monotonic_now();
        let partitions = self.tiering.node.settings.partitions as usize;
        match image.topics.by_name(REMOTE_LOG_TOPIC) {
            None => self.create(&image, now, ctx),
            Some(topic) if topic.partitions.len() != partitions => {
                let actual = topic.partitions.len();
                self.error = format!(
                    "it has {actual} partitions, and remote.log.metadata.topic.num.partitions is {partitions}"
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
        // Until this broker is unfenced it does not try. A stall is measured from `usable_at`, so
        // this wait does not count as one.
        if !image.cluster.is_alive(self.tiering.node.node_id) {
            self.usable_at = now;
            return;
        }
        if now < self.create_at {
            return;
        }

        // No other attempt begins until this one has ended.
        self.create_at = Millis::MAX;
        let tiering = self.tiering.clone();
        let creating = async move {
            let node = &tiering.node;
            let topics = vec![crate::settings::topic(&tiering.node.settings)];
            let request = CreateTopicsRequest { topics, timeout_ms: 10_000, ..Default::default() };
            let mut response = node
                .forwarders
                .ask(node.node_id, &request)
                .await
                .map_err(|code| code.to_string())?;
            let result = response.topics.pop().unwrap_or_default();
            match reading::code(result.error_code) {
                ErrorCode::None | ErrorCode::TopicAlreadyExists => Ok(()),
                code => Err(result.error_message.unwrap_or_else(|| code.to_string())),
            }
        };

        ctx.spawn(wrap_future::<_, Self>(creating).map(
            |created: Result<(), String>, reader, _| {
                reader.create_at = reader.tiering.monotonic_now() + CREATE_PAUSE_MS;
                if let Err(why) = created {
                    reader.error = format!("it cannot be created: {why}");
                }
            },
        ));
    }

    /// Creates a catalog, from its snapshot if there is one, for each metadata partition that this
    /// broker needs by `image`. Drops those that have not been needed for [`UNWANTED_MS`], and all
    /// of them if the `topic` was created anew.
    fn follow(&mut self, image: &Arc<Image>, topic: &TopicImage, now: Millis) {
        let tiering = &self.tiering;
        let previous_id = self.topic_id.replace(topic.id);
        if previous_id != Some(topic.id) {
            self.followed.clear();
            tiering.tier().change_catalogs(BTreeMap::clear);
        }

        // The needed partitions are computed again only if topics or settings have changed since
        // the image from which they were last computed.
        let is_up_to_date = self.wanted_from.as_ref().is_some_and(|earlier| {
            earlier.topics.is_same(&image.topics) && earlier.configs.is_same(&image.configs)
        });
        if !is_up_to_date {
            self.wanted = needed_partitions(tiering, image, topic);
            self.wanted_from = Some(image.clone());
        }

        for number in self.wanted.iter().copied() {
            let followed = self.followed.entry(number).or_insert_with(|| {
                let (files, dir) = &tiering.node.snapshots;
                let catalog = snapshot::read(&**files, dir, topic.id, number).unwrap_or_default();
                let stored_offset = catalog.next_offset;
                tiering.tier().change_catalogs(|catalogs| catalogs.insert(number, catalog));
                Followed { wanted_at: now, read_at: now, stored_offset }
            });
            followed.wanted_at = now;
        }

        self.followed.retain(|number, followed| {
            let stays = now - followed.wanted_at < UNWANTED_MS;
            if !stays {
                tiering.tier().change_catalogs(|catalogs| catalogs.remove(number));
            }
            stays
        });
    }

    /// Sends a fetch for the followed metadata partitions to each of their leaders that has no
    /// request in flight.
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
            if self.busy.contains(&leader) {
                continue;
            }

            let request =
                self.tiering.tier().with_catalog(number, |catalog: &Catalog| ReadRequest {
                    number,
                    leader_epoch: partition.leader_epoch,
                    offset: catalog.next_offset,
                    // A catalog is not used before it is read up to the leader's end offset. Ask
                    // for that offset until the leader has reported it.
                    needs_end: catalog.needed_offset.is_none(),
                });
            by_leader.entry(leader).or_default().extend(request);
        }

        for (leader, read_requests) in by_leader {
            self.ask(leader, topic.id, read_requests, ctx);
        }
    }

    /// Sends `read_requests` to `leader`, applies its answers, and asks again. A quick answer
    /// without anything new is followed by a pause, so that errors cause no busy loop.
    fn ask(
        &mut self,
        leader: NodeId,
        topic_id: TopicId,
        read_requests: Vec<ReadRequest>,
        ctx: &mut Context<Self>,
    ) {
        self.busy.insert(leader);
        let tiering = self.tiering.clone();
        let begun = self.tiering.monotonic_now();
        let asking = async move {
            reading::ask(&tiering.node.readers, leader, topic_id, read_requests).await
        };

        ctx.spawn(wrap_future::<_, Self>(asking).map(move |answers, reader, ctx| {
            let now = reader.tiering.monotonic_now();
            let mut has_changed = false;
            for (number, news) in answers {
                // Answers about an earlier topic of this name are dropped.
                if reader.topic_id == Some(topic_id) {
                    has_changed |= reader.apply(number, news, now);
                }
            }

            let ask_again = move |reader: &mut Self, ctx: &mut Context<Self>| {
                reader.busy.remove(&leader);
                reader.ask_idle(ctx);
            };
            if has_changed || now - begun >= QUICK_MS {
                ask_again(reader, ctx);
            } else {
                ctx.run_later(TICK, ask_again);
            }
        }));
    }

    /// Applies a leader's response for a partition, and returns whether its catalog has changed.
    fn apply(&mut self, number: PartitionId, news: News, now: Millis) -> bool {
        let Some(followed) = self.followed.get_mut(&number) else { return false };
        match news {
            News::End(end) => self
                .change_catalog(number, |catalog| *catalog.needed_offset.get_or_insert(end) == end),
            News::Records(from, bytes) => self.apply_records(number, from, &bytes, now),
            News::OutOfRange(start) => {
                followed.stored_offset = 0;
                self.change_catalog(number, |catalog| {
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

    /// Applies the batches in `bytes`, which were fetched from the offset `from` of the metadata
    /// partition `number`, to its catalog. Returns whether the catalog has advanced.
    fn apply_records(
        &mut self,
        number: PartitionId,
        from: Offset,
        bytes: &[u8],
        now: Millis,
    ) -> bool {
        let tier = self.tiering.tier();
        // Ignore these records: the catalog has been reset since they were requested.
        if tier.with_catalog(number, |catalog| catalog.next_offset) < Some(from) {
            return false;
        }

        let decoded = reading::decode(bytes);
        // A catalog is complete once it is read up to the end offset that the leader has reported.
        let is_complete = tier.with_catalog(number, Catalog::is_complete) == Some(true);
        // A leader may answer fetches but never report its end offset. That is no progress: nothing
        // is uploaded or deleted then.
        let is_progress = !bytes.is_empty() || is_complete;
        if let Some(error) = &decoded.error {
            self.error.clone_from(error);
        } else if is_progress && let Some(followed) = self.followed.get_mut(&number) {
            followed.read_at = now;
        }
        if bytes.is_empty() {
            return false;
        }

        let has_grown = self.change_catalog(number, |catalog| {
            let before = catalog.next_offset;
            for (offset, record) in &decoded.records {
                catalog.apply(*offset, record);
            }
            catalog.next_offset = catalog.next_offset.max(decoded.next_offset);
            catalog.next_offset > before
        });
        if has_grown {
            // Write a snapshot of the catalog, if one is due.
            self.store(number);
        }
        has_grown
    }

    /// Changes the catalog of a metadata partition, and returns the result of `change`; `false` if
    /// there is no such catalog.
    fn change_catalog(&self, number: PartitionId, change: impl Fn(&mut Catalog) -> bool) -> bool {
        self.tiering
            .tier()
            .change_catalogs(|catalogs| catalogs.get_mut(&number).is_some_and(&change))
    }

    /// Writes a catalog's snapshot file, if enough records were applied since the last snapshot.
    fn store(&mut self, number: PartitionId) {
        let Some(followed) = self.followed.get_mut(&number) else { return };
        let Some(topic_id) = self.topic_id else { return };
        let due = self.tiering.tier().with_catalog(number, |catalog: &Catalog| {
            is_snapshot_due(catalog, followed.stored_offset).then(|| catalog.clone())
        });
        let Some(catalog) = due.flatten() else { return };

        followed.stored_offset = catalog.next_offset;
        let (files, dir) = self.tiering.node.snapshots.clone();
        drop(vltava_runtime::blocking::spawn_blocking(move || {
            if let Err(error) = snapshot::write(&*files, &dir, topic_id, number, &catalog) {
                tracing::warn!(number, %error, "cannot write a snapshot of {REMOTE_LOG_TOPIC}; the next start will read more of the topic");
            }
        }));
    }

    /// Updates the actor's status line, and the node's problem if a partition has long been unread.
    fn report(&mut self, now: Millis) {
        let tier = self.tiering.tier();
        let ready = self
            .followed
            .keys()
            .filter(|&&number| tier.with_catalog(number, Catalog::is_complete) == Some(true))
            .count();
        let total = self.followed.len();
        self.watch.detail(format!("{ready} of {total} partitions are read to their end"));

        // The earliest of the times at which each partition was last read, and at which the topic
        // was last usable at all.
        let oldest = self
            .followed
            .values()
            .map(|followed| followed.read_at)
            .fold(self.usable_at, Millis::min);
        let problem = (now - oldest >= STALLED_MS).then(|| {
            let error = &self.error;
            format!("tiered storage is stalled, because {REMOTE_LOG_TOPIC} cannot be read: {error}")
        });
        self.tiering.set_problem("metadata", Severity::Failing, problem);
    }
}

/// Whether `catalog` is read to its end, and has enough records after `stored_offset` to be worth a
/// new snapshot: see [`SNAPSHOT_RECORDS`].
fn is_snapshot_due(catalog: &Catalog, stored_offset: Offset) -> bool {
    let new_records = catalog.next_offset - stored_offset;
    catalog.is_complete()
        && new_records >= SNAPSHOT_RECORDS
        && new_records >= catalog.iter().map(|copies| copies.iter().len() as Offset).sum::<Offset>()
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
fn needed_partitions(
    tiering: &Tiering,
    image: &Image,
    topic: &TopicImage,
) -> BTreeSet<PartitionId> {
    let node_id = tiering.node.node_id;
    let mut numbers: BTreeSet<_> = topic
        .partitions
        .iter()
        .filter(|(_, partition)| partition.leader == node_id)
        .map(|(number, _)| number)
        .collect();

    for (name, settings) in image.configs.resources(ResourceType::TOPIC) {
        let Some(topic) = image.topics.by_name(name) else { continue };
        let is_set = |key: &str| {
            settings.get(key).is_some_and(|text| text.trim().eq_ignore_ascii_case("true"))
        };
        // A topic whose tiering was switched off may still have remote segments to delete.
        if !is_set("remote.storage.enable") && !is_set("remote.log.delete.on.disable") {
            continue;
        }

        for (id, partition) in topic.registrations() {
            if partition.is_replica(node_id) {
                numbers.insert(tiering.tier().metadata_partition(&id));
            }
        }
    }
    numbers
}

impl Actor for MetadataReader {
    type Context = Context<Self>;

    fn started(&mut self, ctx: &mut Self::Context) {
        ctx.run_interval(TICK, Self::tick);
    }
}

vltava_runtime::stops_at_once!(MetadataReader);
