//! Builds images from the committed metadata log, and publishes them to the node.
//!
//! Everything that is committed while an image is being published becomes one change of the next image. The partitions
//! apply an image before it is published, so that a client that reads of a new leader can use it. Then the other
//! subscribers learn of it, in a fixed order. A slow subscriber gets one image for all that it missed. The publisher
//! also decides when a snapshot is due.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use actix::fut::{ActorFutureExt, wrap_future};
use actix::{Actor, ActorContext, AsyncContext, Context, Handler};
use arc_swap::ArcSwap;
use tokio::sync::watch;
use tokio::time::Instant;

use crate::settings::{self, Reconfigured};
use crate::snapshots::SnapshotSchedule;
use crate::{in_sync_changes, report};
use vltava_config::Config;
use vltava_metadata::changes::Changes;
use vltava_metadata::loader::Loader;
use vltava_metadata::topics::LeaderRecoveryState;
use vltava_metadata::{Image, Provenance};
use vltava_metrics::Metrics;
use vltava_protocol::clock::Clock;
use vltava_protocol::error::Error;
use vltava_protocol::types::{Millis, Offset};
use vltava_protocol::wire::stored::metadata::MetadataRecord;
use vltava_quotas::Quotas;
use vltava_raft::events::{CommittedBatch, QuorumEvent};
use vltava_raft::handle::Quorum;
use vltava_replicas::partition::table::PartitionTable;
use vltava_runtime::supervision::{DeathWatch, Port, Refused};

/// The capacity of the mailbox.
pub const MAILBOX: usize = 4096;
/// The backoff before a subscriber with a full mailbox is tried again.
const RETRY_AFTER: Duration = Duration::from_millis(5);
/// The longest wait for the partitions to apply an image: their manager may have just died.
const APPLY_TIMEOUT: Duration = Duration::from_secs(1);

/// A new image and its changes.
#[derive(Clone, Debug)]
pub struct Published {
    /// The current metadata.
    pub image: Arc<Image>,
    /// The difference from the last image that this subscriber received; for the first one, from an empty image.
    pub changes: Arc<Changes>,
}

/// The partitions of this node.
#[derive(Clone, Debug)]
pub struct Partitions {
    /// Receives images for the partition manager.
    pub port: Port<Published>,
    /// Shows which image the partitions have applied.
    pub table: Arc<PartitionTable>,
}

/// The publisher's configuration and its links to other parts.
#[derive(Clone)]
pub struct PublisherSpec {
    /// The source of the committed log.
    pub quorum: Quorum,
    /// The published image, which all parts of the node read.
    pub image: Arc<ArcSwap<Image>>,
    /// The offset of the published image. Handlers wait here until a change can be read back.
    pub shown: Arc<watch::Sender<Offset>>,
    /// The node's configuration: dynamic settings take effect before the image that brings them is published.
    pub config: Arc<ArcSwap<Config>>,
    /// Called when dynamic settings change, for the parts that keep a copy of one.
    pub reconfigured: Vec<Reconfigured>,
    /// The client quotas, which each image updates.
    pub quotas: Arc<Quotas>,
    /// Counts elections, changes of in-sync sets, and errors.
    pub metrics: Arc<Metrics>,
    /// The partitions, which apply an image before it is published; none on a node without partitions.
    pub partitions: Option<Partitions>,
    /// The subscribers that learn of each image after it is published, in this order.
    pub subscribers: Vec<Port<Published>>,
    /// The name of this publisher's subscription to the quorum.
    pub name: &'static str,
    /// `metadata.log.max.record.bytes.between.snapshots`.
    pub snapshot_bytes: i64,
    /// `metadata.log.max.snapshot.interval.ms`.
    pub snapshot_interval_ms: Millis,
    pub clock: Clock,
}

/// An image, and the changes that lead from it to the next.
type Change = (Arc<Image>, Arc<Changes>);

/// A receiver of images.
struct Subscriber {
    port: Port<Published>,
    /// The last image that the subscriber received.
    last_sent: Option<Arc<Image>>,
    /// Whether the subscriber has yet to get the latest image.
    behind: bool,
}

impl Subscriber {
    const fn new(port: Port<Published>) -> Self {
        Self { port, last_sent: None, behind: false }
    }

    /// Sends the image if the subscriber has missed the last one; false if it must be tried again.
    fn catch_up(&mut self, image: &Arc<Image>, latest: Option<&Change>) -> bool {
        if self.behind && self.send(image, latest) {
            self.behind = false;
        }
        !self.behind
    }

    /// Sends the image; false if it must be tried again. `latest` holds the changes since the image before.
    fn send(&mut self, image: &Arc<Image>, latest: Option<&Change>) -> bool {
        let changes = match (&self.last_sent, latest) {
            (Some(last_sent), Some((before, changes))) if Arc::ptr_eq(last_sent, before) => {
                changes.clone()
            }
            // The subscriber has missed images in between, so the two images are compared as a whole.
            (Some(last_sent), _) => Arc::new(Changes::between(last_sent, image)),
            (None, _) => Arc::new(Changes::between(&Image::default(), image)),
        };
        match self.port.try_send(Published { image: image.clone(), changes }) {
            Ok(()) => {
                self.last_sent = Some(image.clone());
                true
            }
            Err(Refused::Full(_)) => false,
            Err(Refused::Down(_)) => {
                // A restarted subscriber knows no image.
                self.last_sent = None;
                false
            }
        }
    }
}

/// Whether a partition was given a leader that may lack records: such a leader must recover first.
fn is_unclean_election(record: &MetadataRecord) -> bool {
    let recovering = LeaderRecoveryState::Recovering.code();
    matches!(record, MetadataRecord::PartitionChange(change) if change.leader_recovery_state == recovering)
}

/// The actor that builds metadata images and publishes them to the node.
#[doc(alias("BrokerMetadataPublisher", "MetadataLoader"))]
pub struct Publisher {
    spec: PublisherSpec,
    /// The latest image, which may not be published yet.
    latest: Arc<Image>,
    /// The partitions, which apply an image before it is published.
    partitions: Option<Subscriber>,
    subscribers: Vec<Subscriber>,
    loader: Loader,
    /// The place in the log up to which the loader has replayed.
    provenance: Provenance,
    /// Decides when the next snapshot is due.
    schedule: SnapshotSchedule,
    /// Whether a `Publish` message is on its way. It takes everything that is committed until then.
    due: bool,
    /// Whether a timer is set to try the subscribers with full mailboxes again.
    is_retry_due: bool,
    /// Whether the loaded state is older than the published image. The publisher then reads on, and publishes nothing
    /// until it has caught up.
    is_catching_up: bool,
    watch: DeathWatch,
}

impl Publisher {
    /// A publisher that has received no state.
    pub fn new(spec: PublisherSpec, watch: DeathWatch) -> Self {
        let subscribers = spec.subscribers.iter().cloned().map(Subscriber::new).collect();
        let partitions =
            spec.partitions.as_ref().map(|partitions| Subscriber::new(partitions.port.clone()));
        let now = spec.clock.monotonic();
        let schedule = SnapshotSchedule::new(spec.snapshot_bytes, spec.snapshot_interval_ms, now);
        Self {
            latest: spec.image.load_full(),
            spec,
            partitions,
            subscribers,
            loader: Loader::default(),
            provenance: Provenance::default(),
            schedule,
            due: false,
            is_retry_due: false,
            is_catching_up: false,
            watch,
        }
    }

    /// Applies a committed batch to the loader, and counts it for the metrics and the next
    /// snapshot.
    fn replay(&mut self, batch: &CommittedBatch) -> Result<(), Error> {
        #[cfg(debug_assertions)]
        for record in &batch.records {
            if let MetadataRecord::Topic(topic) = record {
                vltava_runtime::faults::pass("replay", &topic.name);
            }
        }
        batch.records.iter().try_for_each(|record| self.loader.replay(record))?;

        let unclean = batch.records.iter().filter(|record| is_unclean_election(record)).count();
        self.spec.metrics.unclean_elections.fetch_add(unclean as u64, Ordering::Relaxed);
        self.provenance =
            Provenance { offset: batch.last, epoch: batch.epoch, timestamp: batch.timestamp };
        self.schedule.committed(batch.bytes as u64);
        Ok(())
    }

    /// Takes the image with everything that was replayed so far, and begins to publish it.
    fn publish(&mut self, ctx: &mut Context<Self>) {
        self.due = false;
        match self.loader.take(self.provenance) {
            Some((image, changes)) if !self.is_catching_up => {
                report::log_changes(&image, &changes);
                self.prepare(Arc::new(image), changes, ctx);
            }
            Some((image, _)) => self.publish_unless_older(image, ctx),
            // Records that change nothing visible move the offset too.
            None => self.announce(),
        }
    }

    /// Starts from the quorum's state. After this actor or the quorum has died, that state may be older than the
    /// published image. Publishing it would delete the partitions that were created since, with all their data.
    fn load(&mut self, image: Arc<Image>, ctx: &mut Context<Self>) {
        self.provenance = image.provenance;
        if let Some(partitions) = &self.spec.partitions {
            partitions.table.set_loaded_offset(image.provenance.offset);
        }
        self.loader.replace((*image).clone());
        self.publish_unless_older(Arc::unwrap_or_clone(image), ctx);
    }

    /// Publishes an image if it is at least as new as the published one.
    fn publish_unless_older(&mut self, image: Image, ctx: &mut Context<Self>) {
        self.is_catching_up = image.provenance.offset < self.latest.provenance.offset;
        if !self.is_catching_up {
            let changes = Changes::between(&self.latest, &image);
            self.prepare(Arc::new(image), changes, ctx);
        }
    }

    /// Announces the offset of the published image.
    fn announce(&self) {
        let offset = self.provenance.offset;
        self.spec.shown.send_if_modified(|shown| {
            let is_newer = offset > *shown;
            *shown = offset.max(*shown);
            is_newer
        });
    }

    /// Has the partitions apply the image, then publishes it. The mailbox waits meanwhile.
    fn prepare(&mut self, image: Arc<Image>, changes: Changes, ctx: &mut Context<Self>) {
        settings::put_into_effect(&self.spec.config, &image.configs, &self.spec.reconfigured);
        if !changes.client_quotas.is_empty() {
            self.spec.quotas.update(&image.client_quotas);
        }

        let before = std::mem::replace(&mut self.latest, image);
        let node_id = self.spec.config.load().node_id();
        let counts = in_sync_changes::count(&before, &self.latest, &changes, node_id);
        let metrics = &self.spec.metrics;
        metrics.replication.in_sync_changed(counts.shrinks, counts.expansions);
        metrics.eligible_elections.fetch_add(counts.eligible, Ordering::Relaxed);

        let change = (before, Arc::new(changes));
        for subscriber in self.partitions.iter_mut().chain(&mut self.subscribers) {
            subscriber.behind = true;
        }
        self.wait_for_partitions(change, Instant::now() + APPLY_TIMEOUT, ctx);
    }

    /// Sends the latest image to the partitions, waits until they have applied it or `deadline` has
    /// come, and then publishes it. The actor handles no other message meanwhile.
    fn wait_for_partitions(&mut self, change: Change, deadline: Instant, ctx: &mut Context<Self>) {
        let (Some(partitions), Some(spec)) = (&mut self.partitions, &self.spec.partitions) else {
            // A node that is only a controller has no partitions.
            return self.publish_image(&change, ctx);
        };
        let is_delivered = partitions.catch_up(&self.latest, Some(&change));
        if !is_delivered && Instant::now() < deadline {
            // The partitions' manager is starting, for the first time or after a failure, and
            // cannot take the image yet. Try again soon.
            let delay = wrap_future::<_, Self>(tokio::time::sleep(RETRY_AFTER));
            return ctx.wait(delay.map(move |(), publisher, ctx| {
                publisher.wait_for_partitions(change, deadline, ctx)
            }));
        }

        let table = spec.table.clone();
        let offset = self.latest.provenance.offset;
        let applied = async move {
            tokio::time::timeout_at(deadline, table.until_applied(offset)).await.is_ok()
        };
        ctx.wait(wrap_future::<_, Self>(applied).map(move |in_time, publisher, ctx| {
            if !in_time {
                tracing::warn!(
                    offset,
                    "publishing metadata that the partitions have not applied yet"
                );
            }
            publisher.publish_image(&change, ctx);
        }));
    }

    /// Publishes the image: from here on every request sees it. The subscribers are notified afterwards.
    fn publish_image(&mut self, change: &Change, ctx: &mut Context<Self>) {
        self.spec.image.store(self.latest.clone());
        self.watch.detail(format!("offset {}", self.latest.provenance.offset));
        if self.schedule.take(self.spec.clock.monotonic()) {
            self.spec.quorum.offer_image(self.latest.clone());
        }
        self.notify_subscribers(Some(change), ctx);
        self.announce();
    }

    /// Sends the latest image to all that lack it, and retries soon for those that cannot take it.
    fn notify_subscribers(&mut self, latest: Option<&Change>, ctx: &mut Context<Self>) {
        let mut must_retry = false;
        for subscriber in self.partitions.iter_mut().chain(&mut self.subscribers) {
            must_retry |= !subscriber.catch_up(&self.latest, latest);
        }
        if must_retry && !self.is_retry_due {
            self.is_retry_due = true;
            ctx.run_later(RETRY_AFTER, |publisher, ctx| {
                publisher.is_retry_due = false;
                publisher.notify_subscribers(None, ctx);
            });
        }
    }
}

impl Actor for Publisher {
    type Context = Context<Self>;

    fn started(&mut self, ctx: &mut Self::Context) {
        let address = ctx.address();
        let port = Port::from_fn(move |event| {
            address.try_send(event).map_err(|error| match error {
                actix::dev::SendError::Full(event) => Refused::Full(event),
                actix::dev::SendError::Closed(event) => Refused::Down(event),
            })
        });
        self.spec.quorum.subscribe(self.spec.name, port);
    }
}

impl Handler<QuorumEvent> for Publisher {
    type Result = ();

    fn handle(&mut self, event: QuorumEvent, ctx: &mut Self::Context) {
        match event {
            QuorumEvent::Loaded { image, log_bytes } => {
                self.schedule.loaded(log_bytes);
                self.load(image, ctx);
            }
            QuorumEvent::Committed(batch) => {
                if let Err(error) = self.replay(&batch) {
                    self.spec.metrics.metadata_errors.fetch_add(1, Ordering::Relaxed);
                    tracing::error!(%error, offset = batch.first, "the metadata log cannot be replayed");
                    self.watch.fail();
                    return ctx.stop();
                }
                if !self.due {
                    self.due = true;
                    ctx.notify(Publish);
                }
            }
            // The quorum's other notifications concern only the active controller.
            _ => {}
        }
    }
}

/// Publishes everything that was committed so far.
struct Publish;

vltava_runtime::without_reply!(Published, Publish);

impl Handler<Publish> for Publisher {
    type Result = ();

    fn handle(&mut self, _: Publish, ctx: &mut Self::Context) {
        self.publish(ctx);
    }
}

vltava_runtime::stops_at_once!(Publisher);
