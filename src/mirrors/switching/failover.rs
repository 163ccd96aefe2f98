//! Fences the source's topics after a failover, so that they take no more writes. This is retried
//! until the link reaches the source.
//!
//! A *failover* makes a mirrored topic writable without waiting for the cluster that it was copied
//! from, the *source*. That cluster may come back, and its producers must not go on there.

use std::time::Duration;

use tokio::time::{sleep, timeout};

use crate::link_sync::{LinkSync, Mirrored};
use crate::requests::invalid;
use crate::{Mirrors, leading, link_coordinator, source};
use vltava_client::mirrors::{many, questions};
use vltava_client::{ClientError, Cluster};
use vltava_metadata::{Image, mirrors};
use vltava_protocol::error::{ApiError, ErrorCode};
use vltava_protocol::extensions::mirror_resource::{REPORT, TOPIC};
use vltava_protocol::json::encode;
use vltava_protocol::mirrors::link::Link;
use vltava_protocol::mirrors::questions::MirroredQuestion;
use vltava_protocol::mirrors::state::{Handover, Phase};
use vltava_protocol::mirrors::switch::{SWITCH, SwitchId};
use vltava_protocol::mirrors::{TOPICS_MAX, resource_with};
use vltava_protocol::wire::messages::incremental_alter_configs::AlterConfigsResource;
use vltava_requests::api::context::Context;

/// The pause between two attempts.
const PAUSE: Duration = Duration::from_millis(500);
/// The additional pause after the source has refused the link's user.
const REFUSAL_PAUSE: Duration = Duration::from_secs(10);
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
