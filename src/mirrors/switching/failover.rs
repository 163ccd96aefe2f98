//! Fences the source's topics after a failover, so that they take no more writes. This is retried
//! until the link reaches the source.
//!
//! A *failover* makes a mirrored topic writable without waiting for the cluster that it was copied
//! from, the *source*. That cluster may come back, and its producers must not go on there. The same
//! danger follows a planned *switch*, if the source is later started from disks of before that switch.

use std::time::Duration;

use tokio::time::{sleep, timeout};

use crate::link_sync::{LinkSync, Mirrored};
use crate::requests::invalid;
use crate::{Mirrors, leading, link_coordinator, source};
use vltava_client::mirrors::{many, questions};
use vltava_client::{ClientError, Cluster};
use vltava_metadata::{Image, mirrors, switches};
use vltava_protocol::error::{ApiError, ErrorCode};
use vltava_protocol::extensions::mirror_resource::{REPORT, TOPIC};
use vltava_protocol::json::encode;
use vltava_protocol::mirrors::answers::Side;
use vltava_protocol::mirrors::link::Link;
use vltava_protocol::mirrors::questions::{BrokersQuestion, MirroredQuestion};
use vltava_protocol::mirrors::state::{Handover, Phase};
use vltava_protocol::mirrors::switch::{SWITCH, Stage, SwitchId};
use vltava_protocol::mirrors::{TOPICS_MAX, resource_with};
use vltava_protocol::wire::messages::incremental_alter_configs::AlterConfigsResource;
use vltava_protocol::wire::messages::metadata::{MetadataRequest, MetadataRequestTopic};
use vltava_requests::api::context::Context;
use vltava_security::vocabulary::Operation;

/// The pause between two attempts.
const PAUSE: Duration = Duration::from_millis(500);
/// The additional pause after the source has refused the link's user.
const REFUSAL_PAUSE: Duration = Duration::from_secs(10);
/// The interval at which the source of a finished switch is asked whether it still knows of it.
const WATCH_PAUSE: Duration = Duration::from_secs(1);
/// That interval after the source has refused the link's user, which may be gone on purpose.
const WATCH_REFUSAL_PAUSE: Duration = Duration::from_secs(60);
/// How long a failover waits for a sign of life from the source.
const PROBE_MAX: Duration = Duration::from_secs(3);

/// Tries to reach the source of the link `name`, and returns whether it gives no sign of life.
pub(super) async fn is_source_silent(
    context: &Context,
    image: &Image,
    name: &str,
) -> Result<bool, ApiError> {
    let link = mirrors::link(image, name)
        .ok_or_else(|| invalid(&format!("There is no cluster mirror '{name}'.")))?;
    let settings = source::settings(context, &link).await.map_err(|why| invalid(&why))?;
    let topics: Vec<_> =
        mirrors::mirrors(image).filter(|(_, mirror)| mirror.link == name).collect();

    let began = context.clock.now();
    let asking = async {
        let mut source = source::connect_to_any(&link, settings).await?;
        source.metadata(Some(&[]), false).await
    };
    let has_answered = match timeout(PROBE_MAX, asking).await {
        // The source's host name may lead to another cluster by now, even to this one.
        Ok(Ok(metadata)) => {
            let id = metadata.cluster_id.unwrap_or_default();
            topics.iter().any(|(_, mirror)| mirror.source_cluster == id)
        }
        Ok(Err(error)) => is_refusal(&error),
        Err(_) => false,
    };

    // A busy source may be too slow for a new connection, and still serve the open ones.
    let progress = Mirrors::from_context(context).progress.lock();
    let has_served_a_fetch = topics
        .iter()
        .flat_map(|(topic, _)| topic.registrations())
        .filter_map(|(id, _)| progress.get(&id)?.lock().contact_at)
        .any(|contact_at| contact_at > began);
    Ok(!has_answered && !has_served_a_fetch)
}

/// The mirrored topics of `link` that its user could not fence at the source, for lack of AlterConfigs.
pub(crate) async fn unfenceable(
    context: &Context,
    image: &Image,
    link: &Link,
) -> Result<Vec<String>, ApiError> {
    let topics: Vec<_> = mirrors::mirrors(image)
        .filter(|(_, mirror)| mirror.link == link.name && mirror.phase != Phase::Stopped)
        .map(|(topic, mirror)| MetadataRequestTopic {
            name: Some(mirror.name_at_source(&topic.name).to_owned()),
            ..Default::default()
        })
        .collect();
    let settings = source::settings(context, link).await.map_err(|why| invalid(&why))?;
    let mut source = source::connect_to_any(link, settings).await.map_err(source::source_error)?;

    let alter_configs = 1_i32 << Operation::AlterConfigs.code();
    let mut names = Vec::new();
    for chunk in topics.chunks(TOPICS_MAX) {
        let request = MetadataRequest {
            topics: Some(chunk.to_vec()),
            allow_auto_topic_creation: false,
            include_topic_authorized_operations: true,
            ..Default::default()
        };
        let answered = source.ask(&request).await.map_err(source::source_error)?.topics;
        let refused = answered.into_iter().filter(|topic| {
            topic.error_code != ErrorCode::UnknownTopicOrPartition.code()
                && topic.topic_authorized_operations & alter_configs == 0
        });
        names.extend(refused.filter_map(|topic| topic.name));
    }
    Ok(names)
}

/// Whether the source is there, but does not accept the link's connection, login or request.
const fn is_refusal(error: &ClientError) -> bool {
    matches!(error, ClientError::Api(_) | ClientError::Login(_) | ClientError::Tls(_))
}

/// Fences the source of each topic of `link` that has failed over, in an endless loop. It runs on
/// every broker, but only the link coordinator, the live broker with the lowest id, does the work.
pub(crate) async fn fence_source(context: &Context, link: &Link, link_sync: &LinkSync<'_>) {
    loop {
        sleep(PAUSE).await;
        let image = context.image();
        if !link_coordinator::is_here(context, &image) {
            continue;
        }

        let due: Vec<_> = mirrors::mirrors(&image)
            .filter(|(_, mirror)| {
                mirror.link == link.name
                    && mirror.phase == Phase::Stopped
                    && mirror.handover == Some(Handover::FenceDue)
            })
            .map(|(topic, mirror)| (topic.clone(), mirror))
            .collect();
        if due.is_empty() {
            continue;
        }

        let fencing = async {
            // Faulty settings count as a TLS error, which gets the longer pause below.
            let settings = source::settings(context, link).await.map_err(ClientError::Tls)?;
            fence(context, &mut source::connect_to_any(link, settings).await?, &due).await
        };
        let error = Box::pin(fencing).await.err();
        link_sync.note_fencing(error.as_ref());
        if error.as_ref().is_some_and(is_refusal) {
            sleep(REFUSAL_PAUSE).await;
        }
    }
}

/// Fences the source of each topic that a switch has moved over `link`, if that source turns out to
/// have forgotten the switch. It runs for ever, and works only on the link coordinator.
///
/// A topic is fenced in this way only once, so that the operator can lift the fence on purpose.
pub(crate) async fn watch_old_source(context: &Context, link: &Link, link_sync: &LinkSync<'_>) {
    let mut client = None;
    let mut was_refused = false;
    loop {
        sleep(WATCH_PAUSE).await;
        let Some(id) = watched_switch(context, link) else {
            client = None;
            continue;
        };

        let watching = async {
            let mut source = match client.take() {
                Some(source) => source,
                None => {
                    let settings =
                        source::settings(context, link).await.map_err(ClientError::Tls)?;
                    source::connect_to_any(link, settings).await?.within(Duration::ZERO)
                }
            };
            if has_forgotten(context, &mut source, &id).await? {
                tracing::warn!(link = %link.name, "the source has state of before the switch; fencing its topics");
                let switched = Vec::from_iter(switched_topics(&context.image(), link, &id.peer));
                let fenced = fence(context, &mut source, &switched).await;
                link_sync.note_fencing(fenced.as_ref().err());
                fenced?;
            }
            Ok(source)
        };
        let outcome: Result<Cluster, ClientError> = Box::pin(watching).await;
        match outcome {
            Ok(source) => {
                client = Some(source);
                was_refused = false;
            }
            Err(error) if is_refusal(&error) => {
                if !was_refused {
                    tracing::warn!(link = %link.name, %error, "the old cluster of a switch refuses the link, and will not be fenced if it is restored from old disks");
                }
                was_refused = true;
                sleep(WATCH_REFUSAL_PAUSE).await;
            }
            // The old cluster is down, which is normal, and then takes no writes either.
            Err(_) => {}
        }
    }
}

/// The switch after which this cluster serves topics of `link` that have not been fenced again.
/// `None` if there is none, or if another broker is the link coordinator.
fn watched_switch(context: &Context, link: &Link) -> Option<SwitchId> {
    let image = context.image();
    if !link_coordinator::is_here(context, &image) {
        return None;
    }
    let (peer, switch) = switches::all(&image)
        .find(|(_, switch)| switch.link == link.name && switch.stage == Stage::Serving)?;

    // This runs every second, so it stops at the first topic.
    switched_topics(&image, link, peer).next()?;
    Some(SwitchId { peer: peer.to_owned(), serial: switch.serial })
}

/// The topics that a switch has moved here from the cluster `peer`, and that have not been fenced
/// there again.
fn switched_topics(image: &Image, link: &Link, peer: &str) -> impl Iterator<Item = Mirrored> {
    mirrors::mirrors(image)
        .filter(move |(_, mirror)| {
            mirror.link == link.name
                && mirror.source_cluster == peer
                && mirror.handover == Some(Handover::Switched)
                && !mirror.is_fenced_again
        })
        .map(|(topic, mirror)| (topic.clone(), mirror))
}

/// Whether the source is the other cluster of the switch `id`, and none of its brokers knows of that
/// switch. One broker is not enough, because its metadata may lag.
async fn has_forgotten(
    context: &Context,
    source: &mut Cluster,
    id: &SwitchId,
) -> Result<bool, ClientError> {
    let is_unaware = |side: &Side| {
        let latest = side.switches.get(&context.cluster_id);
        side.id == id.peer && latest.is_none_or(|switch| switch.serial < id.serial)
    };
    if !is_unaware(&questions::ask_at(&*source.any().await?, &BrokersQuestion).await?.side) {
        return Ok(false);
    }

    for broker in source.node_ids().await? {
        let answer = questions::ask_at(&*source.node(broker).await?, &BrokersQuestion).await?;
        if !is_unaware(&answer.side) {
            return Ok(false);
        }
    }
    Ok(true)
}

/// Fences the `due` topics at the source, and reports each success to the controller. If the source
/// cannot fence topics, as Apache Kafka cannot, they are reported as unfenced.
async fn fence(
    context: &Context,
    source: &mut Cluster,
    due: &[Mirrored],
) -> Result<(), ClientError> {
    // After a failover, the source's host name may lead to another cluster, even to this one.
    let id = source.metadata(Some(&[]), false).await?.cluster_id.unwrap_or_default();
    if due.iter().any(|(_, mirror)| mirror.source_cluster != id) {
        return Err(ClientError::Protocol(format!(
            "The link reaches the cluster {id}, which was not the source."
        )));
    }

    // The answer does not matter: a source that understands this question can also fence topics.
    if let Err(ClientError::Unsupported(_)) =
        questions::ask(source, &MirroredQuestion(String::new())).await
    {
        let reports = due.iter().map(|mirrored| report(mirrored, Handover::Unfenced));
        leading::send_reports(context, reports.collect()).await;
        return Ok(());
    }

    // A fence names the switch of clusters that it belongs to. The serial 0 stands for a failover.
    let switch_id = encode(&SwitchId { peer: context.cluster_id.clone(), serial: 0 });
    let resources = due.iter().map(|(topic, mirror)| {
        let entries = [
            (SWITCH, Some(switch_id.clone())),
            ("topic.id", Some(mirror.source_topic.to_string())),
            ("generation", Some(mirror.generation.to_string())),
        ];
        resource_with((TOPIC, &topic.name), "fence", entries)
    });

    let validate_only = false;
    let mut failed = many::send(source, resources.collect(), TOPICS_MAX, validate_only).await;
    // Keep only the failures. A topic that the source no longer has counts as fenced, since it
    // takes no writes either.
    failed.retain(|_, result| {
        result.as_ref().is_err_and(|error| error.code() != Some(ErrorCode::UnknownTopicOrPartition))
    });
    let done = due.iter().filter(|(topic, _)| !failed.contains_key(&*topic.name));
    let reports = done.map(|mirrored| report(mirrored, Handover::Fenced));
    leading::send_reports(context, reports.collect()).await;
    // Returns the first error, if any.
    failed.into_values().collect()
}

/// Builds the report that tells the controller the `result` of fencing a topic's source.
fn report(mirrored: &Mirrored, result: Handover) -> AlterConfigsResource {
    let (topic, mirror) = mirrored;
    let generation = [("generation", Some(mirror.generation.to_string()))];
    resource_with((REPORT, &topic.id.to_string()), result.name(), generation)
}
