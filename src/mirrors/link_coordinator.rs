//! The work of a link for whole topics: adds the partitions that the source has added, and finishes stops.
//!
//! The live broker with the lowest id is the link coordinator, and does this work. For a moment there may be two, so
//! the controller checks each report.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::{Instant, sleep, timeout};

use crate::dispatching::refresh_interval;
use crate::leading;
use crate::link_sync::{LinkSync, Mirrored};
use crate::source::{self, Missing};
use crate::switching::failover::fence_source;
use vltava_client::offsets::{self, LATEST};
use vltava_client::{ClientError, Cluster};
use vltava_metadata::topics::TopicImage;
use vltava_metadata::{Image, mirrors};
use vltava_protocol::collect::CollectMap;
use vltava_protocol::extensions::mirror_resource::REPORT;
use vltava_protocol::mirrors::link::Link;
use vltava_protocol::mirrors::state::{Mirror, Phase, Stop, plain_reason};
use vltava_protocol::mirrors::{ACTION, entry_of, resource_with};
use vltava_protocol::types::{Offset, TopicPartition};
use vltava_protocol::wire::messages::incremental_alter_configs::AlterConfigsResource;
use vltava_protocol::wire::messages::metadata::MetadataResponse;
use vltava_requests::api::context::Context;

/// The shortest and the longest interval between two checks of a link's topics by the link coordinator.
const PAUSES: [Duration; 2] = [Duration::from_millis(50), Duration::from_secs(1)];

type Ends = Result<BTreeMap<TopicPartition, Result<Offset, ClientError>>, ClientError>;

/// A topic of the link that is not stopped.
struct Topic {
    image: Arc<TopicImage>,
    mirror: Mirror,
    /// The stop positions of the topic's partitions, once every partition has reported one.
    stops: Option<Vec<Stop>>,
}

impl Topic {
    fn report(&self, action: &str, entry: Option<(&str, String)>) -> AlterConfigsResource {
        let entries = entry.map(|(name, value)| (name, Some(value)));
        resource_with((REPORT, &self.image.id.to_string()), action, entries)
    }

    fn mirrored(&self) -> Mirrored {
        (self.image.clone(), self.mirror.clone())
    }

    fn source_name(&self) -> &str {
        self.mirror.name_at_source(&self.image.name)
    }

    /// The partitions at the source.
    fn places(&self) -> impl Iterator<Item = TopicPartition> {
        self.image
            .partitions
            .iter()
            .map(|(number, _)| TopicPartition::new(self.source_name(), number))
    }

    fn is_drained(&self) -> bool {
        self.mirror.phase == Phase::Draining && self.stops.is_some()
    }

    fn is_sealed(&self) -> bool {
        let stops = self.stops.as_ref().filter(|_| self.mirror.phase == Phase::Sealing);
        stops.is_some_and(|stops| stops.iter().all(|stop| stop.is_sealed))
    }
}

/// Whether this broker is the link coordinator.
pub(super) fn is_here(context: &Context, image: &Image) -> bool {
    image.cluster.alive_brokers().next().is_some_and(|first| first.id == context.node_id)
}

/// The topics of `link`; none if another broker is the link coordinator.
fn topics(context: &Context, image: &Image, link: &Link) -> Vec<Topic> {
    if !is_here(context, image) {
        return Vec::new();
    }
    let mut topics = Vec::new();
    for (topic, mirror) in mirrors::mirrors(image).filter(|it| it.1.link == link.name) {
        let stops = match mirror.phase {
            Phase::Paused | Phase::Stopped => continue,
            Phase::Mirroring => None,
            Phase::Draining | Phase::Sealing => {
                mirrors::all_stored(image, topic).into_iter().map(|it| it.1.stop).collect()
            }
        };
        topics.push(Topic { image: topic.clone(), mirror, stops });
    }
    topics
}

pub(super) async fn run(context: Arc<Context>, link: Link) {
    let link_sync = LinkSync::new(&context, &link);
    // Concurrent loops, so that a failover never waits for a source that is gone.
    tokio::join!(
        finish_stops(&context, &link, &link_sync),
        follow_source(&context, &link, &link_sync),
        fence_source(&context, &link, &link_sync),
        async {
            tokio::join!(link_sync.run(), link_sync.serve_readers(), link_sync.serve_switches())
        }
    );
}

/// Makes a topic writable once the markers that end its mirroring are committed in all partitions.
async fn finish_stops(context: &Context, link: &Link, link_sync: &LinkSync<'_>) {
    let mut shown = context.shown.subscribe();
    loop {
        let all = topics(context, &context.image(), link);
        let mut sealed: Vec<_> = all.into_iter().filter(Topic::is_sealed).collect();
        // Runs the last sync for topics that fail over: their logs are final, and no client has written yet. Topics
        // that stop gracefully have already had theirs.
        let sudden: Vec<_> =
            sealed.iter().filter(|topic| !topic.mirror.is_in_order).map(Topic::mirrored).collect();
        if !link_sync.before_fail_over(&sudden).await {
            sealed.retain(|topic| topic.mirror.is_in_order);
        }
        let reports = sealed.iter().map(|topic| topic.report("finish", None)).collect();
        leading::send(context, reports).await;
        let _ = timeout(PAUSES[1], shown.changed()).await;
        sleep(PAUSES[0]).await;
    }
}

async fn follow_source(context: &Context, link: &Link, link_sync: &LinkSync<'_>) {
    let mut shown = context.shown.subscribe();
    let mut source = None;
    let mut due_at = Instant::now();
    loop {
        let mut all = topics(context, &context.image(), link);
        let is_due = Instant::now() >= due_at;
        all.retain(|it| it.is_drained() || (is_due && it.mirror.phase != Phase::Sealing));
        if !all.is_empty() && source.is_none() {
            let settings = source::settings(context, link).await.ok();
            source = settings.map(|settings| source::cluster(link, settings));
        }
        if !all.is_empty() && is_due {
            due_at = Instant::now() + refresh_interval(link);
        }
        if let Some(cluster) = source.as_mut()
            && !all.is_empty()
            && let Err(why) = look(context, cluster, link_sync, &all).await
        {
            let why = plain_reason(&why);
            tracing::info!(link = %link.name, %why, "a request to a mirror's source failed");
            source = None;
            sleep(PAUSES[1]).await;
        }
        let _ = timeout(PAUSES[1], shown.changed()).await;
        sleep(PAUSES[0]).await;
    }
}

async fn look(
    context: &Context,
    source: &mut Cluster,
    link_sync: &LinkSync<'_>,
    topics: &[Topic],
) -> Result<(), String> {
    let names: Vec<_> = topics.iter().map(|topic| topic.source_name().to_owned()).collect();
    let metadata = source.metadata(Some(&names), false).await.map_err(|it| it.to_string())?;
    let mut reports = Vec::new();
    let mut level = Vec::new();
    let mut outcome = Ok(());
    let ends = source_ends(source, topics.iter()).await;
    for topic in topics {
        match next_step(&metadata, &ends, topic) {
            Ok(Some(report)) if entry_of(&report, ACTION) == Some("seal") => level.push(topic),
            Ok(report) => reports.extend(report),
            Err(why) => outcome = Err(why),
        }
    }
    send_steps(context, link_sync, topics, std::mem::take(&mut reports)).await;
    // The last sync runs before the stop markers, while a stop can still be cancelled or become a failover.
    let mirrored: Vec<_> = level.iter().map(|topic| topic.mirrored()).collect();
    if !level.is_empty() && !link_sync.before_seal(&mirrored).await {
        return Err("The last sync holds up the stop: see its status.".to_owned());
    }
    // Reads the source's end offsets again: they may have moved during the sync.
    let ends = source_ends(source, level.iter().copied()).await;
    for topic in level {
        match next_step(&metadata, &ends, topic) {
            Ok(report) => reports.extend(report),
            Err(why) => outcome = Err(why),
        }
    }
    leading::send(context, reports).await;
    outcome
}

/// Sends the controller reports about `topics`. Refusals to add partitions show in the link's sync status.
async fn send_steps(
    context: &Context,
    link_sync: &LinkSync<'_>,
    topics: &[Topic],
    reports: Vec<AlterConfigsResource>,
) {
    let (grows, others): (Vec<_>, Vec<_>) =
        reports.into_iter().partition(|report| entry_of(report, ACTION) == Some("grow"));
    let mut refusals = BTreeMap::from_iter(leading::send_for_refusals(context, grows).await);
    let outcomes =
        topics.iter().map(|topic| (&*topic.image, refusals.remove(&topic.image.id.to_string())));
    link_sync.note_growth(outcomes.collect());
    leading::send(context, others).await;
}

/// The source's end offsets for the topics whose partitions have all stopped, with one request to each of its brokers.
async fn source_ends(source: &mut Cluster, topics: impl Iterator<Item = &Topic>) -> Ends {
    let places = topics.filter(|topic| topic.stops.is_some()).flat_map(Topic::places);
    let times = places.map(|place| (place, LATEST)).collect_map();
    offsets::list_offsets(source, &times, 0).await
}

fn next_step(
    metadata: &MetadataResponse,
    ends: &Ends,
    topic: &Topic,
) -> Result<Option<AlterConfigsResource>, String> {
    let name = &*topic.image.name;
    let count = match source::find(metadata, name, &topic.mirror) {
        Ok(theirs) => theirs.partitions.len(),
        // The source topic is gone or replaced, so cancel the drain: the leaders fetch again, and fail with the reason.
        Err(Missing::Permanent(_)) if topic.is_drained() => {
            return Ok(Some(topic.report("reopen", None)));
        }
        Err(Missing::Transient(why) | Missing::Permanent(why)) => return Err(why),
    };
    if count > topic.image.partitions.len() {
        return Ok(Some(topic.report("grow", Some(("partitions", count.to_string())))));
    }
    let Some(stops) = &topic.stops else { return Ok(None) };
    // Each partition caught up at a different time. A producer may have written to the source since.
    let ends = ends.as_ref().map_err(ClientError::to_string)?;
    let end = |place| match ends.get(&place) {
        Some(end) => end.as_ref().copied().map_err(ClientError::to_string),
        None => Err(format!("The source returned no end offset for {place}.")),
    };
    let ends: Vec<_> = topic.places().map(end).collect::<Result<_, _>>()?;
    let ends = if vltava_runtime::faults::is_planted("mirror-ends-not-compared") {
        stops.iter().map(|stop| stop.at.offset).collect()
    } else {
        ends
    };
    if !ends.iter().copied().eq(stops.iter().map(|stop| stop.at.offset)) {
        return Ok(Some(topic.report("reopen", None)));
    }
    let sum = ends.into_iter().fold(0, i64::wrapping_add);
    Ok(Some(topic.report("seal", Some(("ends", sum.to_string())))))
}
