//! The work of a link for whole topics: adds the partitions that the source has added, and finishes stops.
//!
//! The live broker with the lowest id is the link coordinator, and does this work. For a moment there may be two, so
//! the controller checks each report.
//!
//! A *link* describes the cluster from which this one mirrors, the *source*. In a graceful stop, a
//! topic is *drained* once each partition has copied its last records, and is then *sealed*: abort
//! markers end the source's transactions, and the topic becomes writable. A *report* asks the
//! controller for such a step. The *sync* copies the groups' offsets and the settings.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::{Instant, sleep, timeout};

use crate::dispatching::refresh_interval;
use crate::fetching::LOGIN_PAUSE;
use crate::leading;
use crate::link_sync::{Clearance, LinkSync, Mirrored};
use crate::source::{self, Missing};
use crate::switching::failover::{fence_source, watch_old_source};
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
use vltava_protocol::wire::messages::metadata::{
    MetadataRequest, MetadataRequestTopic, MetadataResponse,
};
use vltava_requests::api::context::Context;

/// The shortest interval between two checks of a link's topics.
const PAUSE_MIN: Duration = Duration::from_millis(50);
/// The longest wait for a change of the metadata between two checks.
const PAUSE_MAX: Duration = Duration::from_secs(1);

/// The time that each broker of the source has to confirm the leaders.
const CONFIRMATION_MAX: Duration = Duration::from_secs(5);

/// The end offsets of partitions at the source.
type Ends = Result<BTreeMap<TopicPartition, Result<Offset, ClientError>>, ClientError>;

/// Why a comparison of topics with the source's is incomplete.
enum Setback {
    /// The next comparison may succeed.
    Passing(String),
    /// The source refuses the login or the TLS handshake. Quick retries could lock the user out.
    Refused(String),
}

impl From<ClientError> for Setback {
    fn from(error: ClientError) -> Self {
        match error {
            ClientError::Login(_) | ClientError::Tls(_) => Self::Refused(error.to_string()),
            _ => Self::Passing(error.to_string()),
        }
    }
}

/// A topic of the link that is not stopped.
struct Topic {
    image: Arc<TopicImage>,
    mirror: Mirror,
    /// The stop positions of the topic's partitions, once every partition has reported one.
    stops: Option<Vec<Stop>>,
}

impl Topic {
    /// A report that asks the controller to take `action` on the topic.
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

    fn source_partitions(&self) -> impl Iterator<Item = TopicPartition> {
        self.image
            .partitions
            .iter()
            .map(|(number, _)| TopicPartition::new(self.source_name(), number))
    }

    /// Whether all partitions have caught up for a graceful stop.
    fn is_drained(&self) -> bool {
        self.mirror.phase == Phase::Draining && self.stops.is_some()
    }

    /// Whether the markers that end the mirroring are committed in all partitions.
    fn is_sealed(&self) -> bool {
        self.mirror.phase == Phase::Sealing
            && self.stops.as_ref().is_some_and(|stops| stops.iter().all(|stop| stop.is_sealed))
    }
}

/// Whether this broker is the link coordinator.
pub(super) fn is_here(context: &Context, image: &Image) -> bool {
    image.cluster.alive_brokers().next().is_some_and(|first| first.id == context.node_id)
}

/// The topics of `link` that are neither paused nor stopped; none if another broker is the link
/// coordinator.
fn topics(context: &Context, image: &Image, link: &Link) -> Vec<Topic> {
    if !is_here(context, image) {
        return Vec::new();
    }
    let mut topics = Vec::new();
    for (topic, mirror) in mirrors::mirrors(image).filter(|(_, mirror)| mirror.link == link.name) {
        let stops = match mirror.phase {
            Phase::Paused | Phase::Stopped => continue,
            Phase::Mirroring => None,
            Phase::Draining | Phase::Sealing => mirrors::all_stored(image, topic)
                .into_iter()
                .map(|(_, stored)| stored.stop)
                .collect(),
        };
        topics.push(Topic { image: topic.clone(), mirror, stops });
    }
    topics
}

/// The link coordinator's task. It runs on every broker, but has work on only one.
pub(super) async fn run(context: Arc<Context>, link: Link) {
    let link_sync = LinkSync::new(&context, &link);
    // Concurrent loops, so that a failover never waits for a source that is gone.
    tokio::join!(
        finish_stops(&context, &link, &link_sync),
        follow_source(&context, &link, &link_sync),
        fence_source(&context, &link, &link_sync),
        watch_old_source(&context, &link, &link_sync),
        async {
            tokio::join!(link_sync.run(), link_sync.serve_readers(), link_sync.serve_switches())
        }
    );
}

/// Makes a topic writable once the markers that end its mirroring are committed in all partitions.
async fn finish_stops(context: &Context, link: &Link, link_sync: &LinkSync<'_>) {
    let mut shown = context.shown.subscribe();
    loop {
        let mut sealed = topics(context, &context.image(), link);
        sealed.retain(Topic::is_sealed);

        // Runs the last sync for topics that fail over: their logs are final, and no client has written yet. Topics
        // that stop gracefully have already had theirs.
        let failing_over: Vec<_> =
            sealed.iter().filter(|topic| !topic.mirror.is_in_order).map(Topic::mirrored).collect();
        if link_sync.before_fail_over(&failing_over).await == Clearance::Wait {
            sealed.retain(|topic| topic.mirror.is_in_order);
        }

        let reports = sealed.iter().map(|topic| topic.report("finish", None)).collect();
        leading::send_reports(context, reports).await;
        let _ = timeout(PAUSE_MAX, shown.changed()).await;
        sleep(PAUSE_MIN).await;
    }
}

/// Compares the link's topics with the source's: each topic at the link's refresh interval, to find
/// new partitions, and drained topics at once, to complete their graceful stop.
async fn follow_source(context: &Context, link: &Link, link_sync: &LinkSync<'_>) {
    let mut metadata_changes = context.shown.subscribe();
    let mut source = None;
    let mut due_at = Instant::now();
    loop {
        let mut due_topics = topics(context, &context.image(), link);
        let is_due = Instant::now() >= due_at;
        due_topics
            .retain(|topic| topic.is_drained() || (is_due && topic.mirror.phase != Phase::Sealing));

        // Connect only when there is work. Faulty settings are reported by the fetchers' task.
        if !due_topics.is_empty() && source.is_none() {
            let settings = source::settings(context, link).await.ok();
            source = settings.map(|settings| source::cluster(link, settings));
        }
        if !due_topics.is_empty() && is_due {
            due_at = Instant::now() + refresh_interval(link);
        }

        if let Some(cluster) = source.as_mut()
            && !due_topics.is_empty()
            && let Err(setback) = check_topics(context, cluster, link_sync, &due_topics).await
        {
            let (why, pause) = match setback {
                Setback::Passing(why) => (why, PAUSE_MAX),
                Setback::Refused(why) => (why, LOGIN_PAUSE),
            };
            let why = plain_reason(&why);
            tracing::info!(link = %link.name, %why, "a request to a mirror's source failed");
            // Connect anew next time.
            source = None;
            sleep(pause).await;
        }

        // Wait for new metadata or for the timeout: either starts the next check.
        let _ = timeout(PAUSE_MAX, metadata_changes.changed()).await;
        sleep(PAUSE_MIN).await;
    }
}

/// Asks the source about `topics`, and reports the next step of each to the controller.
///
/// Before a topic whose end offsets equal the source's is sealed, the sync runs for it a last time.
/// It is sealed only if the offsets are still equal afterwards. One topic's error does not hold up
/// the others, and the last such error is returned.
async fn check_topics(
    context: &Context,
    source: &mut Cluster,
    link_sync: &LinkSync<'_>,
    topics: &[Topic],
) -> Result<(), Setback> {
    let names: Vec<_> = topics.iter().map(|topic| topic.source_name().to_owned()).collect();
    let may_create_topics = false;
    let metadata = source.metadata(Some(&names), may_create_topics).await?;

    let mut reports = Vec::new();
    let mut caught_up = Vec::new();
    let mut outcome = Ok(());
    let ends = source_ends(source, topics.iter()).await;
    // Send all reports at once, except those that would seal a topic, which wait for the last sync.
    for topic in topics {
        match next_step(&metadata, &ends, topic) {
            Ok(Some(report)) if entry_of(&report, ACTION) == Some("seal") => caught_up.push(topic),
            Ok(report) => reports.extend(report),
            Err(why) => outcome = Err(why),
        }
    }
    send_steps(context, link_sync, topics, std::mem::take(&mut reports)).await;

    // The last sync runs before the abort markers are written, while the stop can still be
    // cancelled or turned into a failover.
    let mirrored: Vec<_> = caught_up.iter().map(|topic| topic.mirrored()).collect();
    if !caught_up.is_empty() && link_sync.before_seal(&mirrored).await == Clearance::Wait {
        return Err(Setback::Passing(
            "The graceful stop waits, because the last sync of offsets and settings has failed. \
             The link's sync status has the reason."
                .to_owned(),
        ));
    }

    // Reads the source's end offsets again: they may have moved during the sync.
    let ends = source_ends(source, caught_up.iter().copied()).await;
    if !caught_up.is_empty() {
        Box::pin(confirm_leaders(source, &metadata, &caught_up)).await.map_err(Setback::Passing)?;
    }
    for topic in caught_up {
        match next_step(&metadata, &ends, topic) {
            Ok(report) => reports.extend(report),
            Err(why) => outcome = Err(why),
        }
    }
    leading::send_reports(context, reports).await;
    outcome.map_err(Setback::Passing)
}

/// Fails unless every broker of the source agrees with `metadata` on the leaders of `topics`. A leader that
/// is cut off from its cluster reports an old end offset, but the other brokers know its successor.
async fn confirm_leaders(
    source: &mut Cluster,
    metadata: &MetadataResponse,
    topics: &[&Topic],
) -> Result<(), String> {
    let asked = topics.iter().map(|topic| MetadataRequestTopic {
        name: Some(topic.source_name().to_owned()),
        ..Default::default()
    });
    let request = MetadataRequest {
        topics: Some(asked.collect()),
        allow_auto_topic_creation: false,
        ..Default::default()
    };

    let ids: Vec<_> = metadata.brokers.iter().map(|broker| broker.node_id).collect();
    for (id, answer) in source.ask_each(&ids, &request, CONFIRMATION_MAX).await {
        let answer = answer.map_err(|error| format!("The source's broker {id}: {error}"))?;
        if !has_same_leaders(&answer, metadata) {
            return Err(format!("The source's broker {id} knows other leaders than the rest."));
        }
    }
    Ok(())
}

/// Whether each partition in `answer` has the leader that it has in `known`.
fn has_same_leaders(answer: &MetadataResponse, known: &MetadataResponse) -> bool {
    let leaders = |metadata: &MetadataResponse| {
        let mut leaders = BTreeMap::new();
        for topic in &metadata.topics {
            for partition in &topic.partitions {
                leaders
                    .insert((topic.name.clone(), partition.partition_index), partition.leader_id);
            }
        }
        leaders
    };
    let known = leaders(known);
    leaders(answer).iter().all(|(partition, leader)| known.get(partition) == Some(leader))
}

/// Sends the controller reports about `topics`. Refusals to add partitions show in the link's sync status.
async fn send_steps(
    context: &Context,
    link_sync: &LinkSync<'_>,
    topics: &[Topic],
    reports: Vec<AlterConfigsResource>,
) {
    let (growths, others): (Vec<_>, Vec<_>) =
        reports.into_iter().partition(|report| entry_of(report, ACTION) == Some("grow"));
    let mut refusals = BTreeMap::from_iter(leading::send_for_refusals(context, growths).await);
    let outcomes =
        topics.iter().map(|topic| (&*topic.image, refusals.remove(&topic.image.id.to_string())));
    link_sync.note_growth(outcomes.collect());
    leading::send_reports(context, others).await;
}

/// The source's end offsets for the topics whose partitions have all stopped, with one request to each of its brokers.
async fn source_ends(source: &mut Cluster, topics: impl Iterator<Item = &Topic>) -> Ends {
    let times = topics
        .filter(|topic| topic.stops.is_some())
        .flat_map(Topic::source_partitions)
        .map(|partition| (partition, LATEST))
        .collect_map();
    offsets::list_offsets(source, &times, 0).await
}

/// Decides what the controller must do with a topic, given the source's `metadata` and end offsets:
///
/// * `grow` if the source has more partitions;
/// * `seal` if all partitions have stopped at the source's end offsets;
/// * `reopen`, which continues the mirroring, if they have stopped elsewhere or the source topic
///   is gone.
///
/// Returns the report that asks for this step, or `None` if there is nothing to do.
fn next_step(
    metadata: &MetadataResponse,
    ends: &Ends,
    topic: &Topic,
) -> Result<Option<AlterConfigsResource>, String> {
    let name = &*topic.image.name;
    let source_partitions = match source::find(metadata, name, &topic.mirror) {
        Ok(theirs) => theirs.partitions.len(),
        // The source topic is gone or replaced, so cancel the drain: the leaders fetch again, and fail with the reason.
        Err(Missing::Permanent(_)) if topic.is_drained() => {
            return Ok(Some(topic.report("reopen", None)));
        }
        Err(Missing::Transient(why) | Missing::Permanent(why)) => return Err(why),
    };
    if source_partitions > topic.image.partitions.len() {
        return Ok(Some(topic.report("grow", Some(("partitions", source_partitions.to_string())))));
    }

    // The offsets at which the partitions have stopped. They are known once all have reported one.
    let Some(stops) = &topic.stops else { return Ok(None) };

    // Each partition caught up at a different time. A producer may have written to the source since.
    let ends = ends.as_ref().map_err(ClientError::to_string)?;
    let mut source_ends = Vec::new();
    for partition in topic.source_partitions() {
        let end = ends
            .get(&partition)
            .ok_or_else(|| format!("The source returned no end offset for {partition}."))?;
        source_ends.push(*end.as_ref().map_err(ClientError::to_string)?);
    }

    // A deliberate bug, which the simulator must find: the source's ends are ignored.
    if vltava_runtime::faults::is_planted("mirror-ends-not-compared") {
        source_ends = stops.iter().map(|stop| stop.at.offset).collect();
    }

    if !source_ends.iter().copied().eq(stops.iter().map(|stop| stop.at.offset)) {
        return Ok(Some(topic.report("reopen", None)));
    }

    // The sum serves as a checksum of the offsets that were compared. The controller refuses the
    // report if the partitions have stopped at other offsets meanwhile.
    let sum = source_ends.into_iter().fold(0, i64::wrapping_add);
    Ok(Some(topic.report("seal", Some(("ends", sum.to_string())))))
}

#[cfg(test)]
mod tests {
    use super::*;
    use vltava_protocol::wire::messages::metadata::{
        MetadataResponsePartition, MetadataResponseTopic,
    };

    #[test]
    fn a_refused_login_is_no_passing_setback() {
        assert!(matches!(ClientError::Login("no".into()).into(), Setback::Refused(_)));
        assert!(matches!(ClientError::Timeout("late".into()).into(), Setback::Passing(_)));
    }

    #[test]
    fn a_broker_that_knows_another_leader_confirms_no_stop() {
        let led_by = |leader_id| {
            let partitions = vec![MetadataResponsePartition { leader_id, ..Default::default() }];
            let topics = vec![MetadataResponseTopic { partitions, ..Default::default() }];
            MetadataResponse { topics, ..Default::default() }
        };
        assert!(has_same_leaders(&led_by(1), &led_by(1)));
        assert!(!has_same_leaders(&led_by(2), &led_by(1)));
    }
}
