//! Cluster mirrors on a broker (KIP-1279): the leaders of mirrored partitions copy them from another cluster.
//!
//! # Terms
//!
//! * The *source* is the other cluster. A *link* holds its address, the login and the settings.
//! * A *graceful stop* makes a mirrored topic writable once it has all records of the source. A
//!   *failover* does so at once, and a *failback* then mirrors in the opposite direction.
//! * A *switch* is a planned move of the topics and their clients to the mirroring cluster.
//! * A *report* is a leader's request to the controller to store a new state of a mirror.
//!
//! # The life of a mirrored batch
//!
//! 1. `requests` answers the tools. Before a start, `starting` and `source` ask the other cluster, and `topic_settings`
//!    chooses the settings. `controller::mirrors` has the phases of a topic, `metadata::mirrors` stores them, and
//!    `protocol::mirrors` has the values. A mirrored partition refuses all other records.
//! 2. [`actor`] runs a task for each link. There `dispatching` gives the partitions that this broker leads to one
//!    `fetching` task for each broker of the source. `copying` has the leader epoch raised above the source's, and
//!    `leading` reports to the controller. `comparing`, `starts` and `tombstones` fail a log whose source lost records.
//!    `holding` keeps records back that would lose their encryption, masks or ACLs (`exposure`), or be decoded wrongly.
//! 3. The partition's actor checks the CRC, and appends the batch with its offsets and epoch, under this cluster's key
//!    if the topic is encrypted. From there it is replicated like any other. `masked` notes that it lacks fields.
//! 4. For a graceful stop, each partition reports its end when it has caught up, has no open transaction and has
//!    checked its start. `link_coordinator`, on one broker, has the source confirm all ends. A failover needs no
//!    source. That broker also runs `link_sync`, for offsets, settings, ACLs, quotas and schemas.
//! 5. `settling` stores the offset of the stop, aborts open transactions, and resets their producers by markers
//!    of epoch 0. When these are committed in all partitions, the topic accepts writes. On the way back, `source` asks
//!    for that offset, and `settling` truncates there with `cutting`. `machine` has these decisions.
//! 6. A planned switch takes the place of steps 4 and 5, and keeps the producers: see `switching`.
//!
//! With a prefix a topic has another name here, so each request to the source takes `Mirror::name_at_source`. If the
//! source opens the link, `offering` supplies the connections, and nothing else differs.
//!
//! # Invariants
//!
//! * A batch is appended only if its leader epoch is below the partition's. So the cluster's own batches have higher
//!   epochs than all mirrored ones, on every replica.
//! * A log changes only in the leader epoch for which the work was planned. After a truncation, nothing is appended in
//!   that epoch: the leader's view of its followers is wrong until the next one.
//! * Records are fetched only from a leader of the source that has been compared with the log, in its present epoch.
//! * Records are truncated only with permission for that one truncation, after a durable backup, and on all replicas
//!   before any other record is mirrored: an absent replica could have other records under the same epochs.
//! * Records in tiered storage are never truncated.

pub mod actor;
mod asking;
mod checking;
mod comparing;
mod copying;
mod cutting;
mod dispatching;
mod exposure;
mod fetching;
mod following;
mod holding;
mod leading;
mod link_coordinator;
mod link_sync;
mod machine;
mod masked;
mod offering;
mod previewing;
mod requests;
mod retention;
mod settling;
mod source;
mod stale_epochs;
mod starting;
mod starts;
mod stopping;
mod switching;
mod tombstones;
mod topic_settings;

use std::any::Any;
use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::Mutex;

use vltava_client::Connection;
use vltava_metadata::topics::TopicImage;
use vltava_metadata::{Image, mirrors};
use vltava_network::transport::{Offers, Transport};
use vltava_objects::object_store::Identity;
use vltava_protocol::mirrors::state::{Aside, Described, Mirror, Phase, Status};
use vltava_protocol::types::{LeaderEpoch, Millis, Offset, TopicIdPartition};
use vltava_protocol::wire::messages::describe_configs::{
    DescribeConfigsRequest, DescribeConfigsResponse,
};
use vltava_protocol::wire::messages::incremental_alter_configs::{
    IncrementalAlterConfigsRequest, IncrementalAlterConfigsResponse,
};
use vltava_requests::api::context::{Answering, Call, Context, MirrorService};

/// The leader's in-memory state of one mirrored partition, which is not in the metadata. Times are by the wall clock.
#[derive(Debug, Default)]
struct Progress {
    /// The source's high watermark, from the last fetch.
    source_end: Option<Offset>,
    source_epoch: Option<LeaderEpoch>,
    /// When the source last answered a fetch.
    contact_at: Option<Millis>,
    /// When the log last had all records of the source; at first, when this broker began to lead.
    last_caught_up_at: Millis,
    /// The bytes that this leader has appended.
    bytes: u64,
    /// Why mirroring cannot proceed for now.
    problem: Option<String>,
    /// The leader epoch in which the log was last truncated.
    cut_in: Option<LeaderEpoch>,
    /// The unfinished part of the log's last truncation, whose records are already backed up.
    backed_up_cut: Option<cutting::Cut>,
    /// Where the records of the last truncation are backed up.
    aside: Option<Aside>,
    /// The first masked record that this leader has seen.
    masked_from: Option<Offset>,
    /// See [`Status::cut`] and [`Status::missed`].
    cut: i64,
    missed: i64,
    /// The switch for which the log has passed the checks of a stop, and the leader epoch of that.
    checked_for: Option<(i64, LeaderEpoch)>,
    caught_up: tombstones::CaughtUp,
    /// The monotonic times of the first and the last answer from a leader with an epoch below that of the records.
    older_leader: Option<std::ops::Range<Millis>>,
}

/// The state of a broker's mirrors that outlasts their actor.
pub struct Mirrors {
    transport: Transport,
    progress: Mutex<BTreeMap<TopicIdPartition, Arc<Mutex<Progress>>>>,
    copied: Mutex<link_sync::Outcomes>,
    wishes: Mutex<link_sync::wishes::Queues>,
    successor: tokio::sync::Mutex<switching::peers::Successor>,
    /// The idle connections of each link that its source opens.
    offers: Mutex<BTreeMap<String, Arc<Offers>>>,
    aws: Identity,
}

impl Mirrors {
    /// Creates the mirror state of a broker that reaches other clusters over `transport`.
    pub fn new(transport: Transport) -> Self {
        Self {
            transport,
            progress: Default::default(),
            copied: Default::default(),
            wishes: Default::default(),
            successor: Default::default(),
            offers: Default::default(),
            aws: Default::default(),
        }
    }

    /// The mirrors of the broker that `context` belongs to.
    pub fn from_context(context: &Context) -> &Self {
        let service: &dyn Any = &*context.mirrors;
        service.downcast_ref().expect("a node has no other mirror service")
    }

    fn offers(&self, link: &str) -> Arc<Offers> {
        self.offers.lock().entry(link.to_owned()).or_default().clone()
    }

    /// The number of failed sync rounds on this broker, by link and by what is synced (offsets, schemas and so on).
    pub fn sync_failures(&self) -> Vec<(String, &'static str, u64)> {
        let outcomes = self.copied.lock();
        outcomes
            .iter()
            .map(|((link, part), (_, count))| (link.clone(), part.name(), *count))
            .collect()
    }
}

impl MirrorService for Mirrors {
    fn describe<'a>(
        &self,
        call: &'a Call,
        request: DescribeConfigsRequest,
    ) -> Answering<'a, DescribeConfigsResponse> {
        Box::pin(requests::describe(call, request))
    }

    fn alter<'a>(
        &self,
        call: &'a Call,
        request: IncrementalAlterConfigsRequest,
    ) -> Answering<'a, IncrementalAlterConfigsResponse> {
        Box::pin(requests::alter(call, request))
    }

    fn connect<'a>(
        &'a self,
        context: &'a Context,
        link: &'a str,
    ) -> Answering<'a, Option<Arc<Connection>>> {
        Box::pin(switching::peers::connect(context, link))
    }
}

/// After this long without a response, the source may have records that are not known here.
const SILENCE_MAX_MS: Millis = 2_000;

/// All topics that are or were mirrored, with the progress of the partitions that this broker leads.
pub fn described(context: &Context) -> Vec<Described> {
    let image = context.image();
    mirrors::mirrors(&image)
        .map(|(topic, mirror)| describe(context, &image, topic, mirror))
        .collect()
}

/// Describes a mirrored topic: each partition's stored state, and its progress if this broker leads
/// it.
fn describe(context: &Context, image: &Image, topic: &TopicImage, mirror: Mirror) -> Described {
    let now = context.clock.now();
    let mut partitions = Vec::new();
    for (partition, mut stored) in mirrors::all_stored(image, topic) {
        // Do not show the backup of truncated records once it has expired.
        stored.aside.take_if(|aside| aside.until < now);
        let id = TopicIdPartition { topic_id: topic.id, partition };
        let mut status = Status { partition, stored, ..Status::default() };

        if let Some(replica) = context.partitions.get(&id).filter(|replica| replica.leads()) {
            status.leader = Some(context.node_id);
            status.end = replica.open_view().map(|view| view.high_watermark());
            let progress = Mirrors::from_context(context).progress.lock().get(&id).cloned();
            if let Some(progress) = progress
                && mirror.phase != Phase::Stopped
            {
                add_progress(&mut status, &progress.lock(), replica.leader_epoch(), now);
            }
        }

        // This partition is ready for the graceful stop, so say what else the stop waits for.
        if mirror.phase == Phase::Draining && status.stored.stop.is_some() {
            let text = "Waiting for the other partitions, the final sync, and the source's confirmation of all end offsets.";
            status.problem = Some(text.to_owned());
        }
        partitions.push(status);
    }
    Described { topic: topic.name.to_string(), mirror, partitions }
}

/// Adds the leader's in-memory `progress` to a partition's status. `epoch` is the local leader
/// epoch.
fn add_progress(status: &mut Status, progress: &Progress, epoch: LeaderEpoch, now: Millis) {
    let is_caught_up = progress.contact_at == Some(progress.last_caught_up_at);
    let age_ms = (now - progress.last_caught_up_at).max(0);
    status.lag_ms = Some(if is_caught_up && age_ms <= SILENCE_MAX_MS { 0 } else { age_ms });

    status.source_end = progress.source_end;
    status.contact_at = progress.contact_at;
    status.problem.clone_from(&progress.problem);
    status.is_fencing = progress.source_epoch.is_some_and(|source| source >= epoch);
    status.bytes = progress.bytes;
    status.cut = progress.cut;
    status.missed = progress.missed;

    status.stored.masked_from = status.stored.masked_from.or(progress.masked_from);
    let aside = progress.aside.clone().filter(|aside| aside.until >= now);
    status.stored.aside = aside.or(status.stored.aside.take());
}
