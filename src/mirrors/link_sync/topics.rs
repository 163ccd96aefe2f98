//! Starts the mirrors of the source's new topics, and copies the settings of mirrored ones.
//!
//! The *source* is the cluster from which this one mirrors. A [`Round`] is one run of the sync that
//! keeps everything but records in step with it.

use super::fence::is_current;
use super::{
    BATCH, Ended, Mirrored, Round, RoundReason, at_source, in_this_cluster, masks, name_at_source,
};
use crate::starting::live_names;
use crate::topic_settings::{self, Extent, Rules};
use vltava_client::admin::settings::{TOPIC, alter_request, change};
use vltava_client::mirrors::{Start, many};
use vltava_metadata::{Image, mirrors};
use vltava_protocol::mirrors::state::Phase;
use vltava_protocol::types::TopicId;

/// The most mirrors that one round starts, so that the sync of group offsets is not delayed for long.
const STARTS_MAX: u64 = 500;

/// Starts mirroring the source's topics that match the link's filter and are missing here. An
/// unrelated local topic of the same name is reported as a problem, and left as it is, because a
/// mirror would make it read-only.
pub(super) async fn start_new(round: &mut Round<'_>) -> Ended {
    let filter = round.link.filter("topics");
    let topics = round.source.metadata(None, false).await.map_err(at_source)?.topics;
    // Topics that begin with `_` hold the state of a cluster, or of its schema registry.
    let mut names: Vec<_> = topics
        .into_iter()
        .filter(|topic| topic.error_code == 0)
        .filter_map(|topic| Some((topic.name?, topic.topic_id)))
        .filter(|(name, _)| !name.starts_with('_') && filter.matches(name))
        .collect();
    // Leave out the source's own mirrors of this cluster's topics. Otherwise a topic that was
    // deleted here would come back.
    let mirrored_from_here = round.mirrored_at_source().await?.mirrored;
    names.retain(|(name, _)| !mirrored_from_here.contains_key(name));

    // The local names of the topics that the link mirrors already, by their names at the source.
    let local_names = live_names(&round.context.image(), &round.link.name);
    for chunk in names.chunks(BATCH) {
        let image = round.context.image();
        let mut missing = Vec::new();
        for (theirs, their_id) in chunk {
            round.outcome.seen += 1;
            let name =
                local_names.get(theirs).cloned().unwrap_or_else(|| round.link.name_here(theirs));
            if let Some(id) = image.topics.id(&name) {
                // A local topic has this name. It is in conflict with the source's topic unless it
                // has, or once had, that topic's records.
                let rival = describe_rival(&image, &round.link.name, id, *their_id);
                if rival.is_some() || mirrors::mirror_of(&image, id).is_none() {
                    round.outcome.skipped += 1;
                }
                if let Some(rival) = rival {
                    round.fail(theirs, format!("It is not mirrored, because '{name}' is {rival}. See docs/join/hub.md, or name it in mirror.topics.exclude."));
                }
            } else if round.outcome.copied < STARTS_MAX {
                // The limit keeps a round's new mirrors from delaying the sync of offsets.
                missing.push(name);
            }
        }

        let starting = many::start(&mut round.here, &round.link.name, &missing, Start::default());
        for (name, result) in starting.await {
            match result {
                Ok(()) => round.outcome.copied += 1,
                Err(error) => round.fail(&name, in_this_cluster(error)),
            }
        }
    }
    Ok(())
}

/// Describes the local topic `ours` if it is in the way of the source's topic `theirs`, which would
/// get the same name. `None` if it has the records of that topic, or once had.
fn describe_rival(image: &Image, link: &str, ours: TopicId, theirs: TopicId) -> Option<String> {
    match mirrors::mirror_of(image, ours) {
        _ if ours == theirs => None,
        None => Some("this cluster's own topic".to_owned()),
        Some(mirror)
            if mirror.source_topic == theirs && (mirror.link == link || !theirs.is_zero()) =>
        {
            None
        }
        Some(mirror) if mirror.link != link => {
            Some(format!("a topic of the cluster mirror '{}'", mirror.link))
        }
        Some(mirror) if mirror.source_topic.is_zero() || mirror.phase != Phase::Stopped => None,
        Some(_) => Some("the copy of an earlier topic".to_owned()),
    }
}

/// How far a topic's settings follow the source now. A shorter retention must not delete the records that a pause, a
/// failure or a failover is meant to preserve.
fn extent(image: &Image, mirrored: &Mirrored, occasion: RoundReason) -> Extent {
    let (topic, mirror) = mirrored;
    let mut partitions = mirrors::all_stored(image, topic).into_iter();
    let is_held = partitions.any(|(_, stored)| stored.keep.is_some() || stored.failure.is_some());
    match occasion {
        _ if is_held || mirror.phase == Phase::Paused => Extent::KeepMore,
        RoundReason::FailOver => Extent::NoLoss,
        _ => Extent::All,
    }
}

/// Copies the source's settings to the mirrored `topics`. A topic that is paused, has failed or
/// fails over gets none with which it would retain fewer records (see [`extent`]).
pub(super) async fn copy_settings(round: &mut Round<'_>, topics: &[Mirrored]) -> Ended {
    // Go on only with the topics that still exist at the source, and were not re-created there.
    let confirmed = round.existing_at_source(topics).await?;
    let names: Vec<_> = confirmed.iter().map(name_at_source).collect();
    let mut answer = topic_settings::ask(&mut round.source, &names).await.map_err(at_source)?;
    let context = round.context;
    let rules = Rules::new(&round.context.config.load(), round.link);

    for chunk in confirmed.chunks(BATCH) {
        let image = context.image();
        let mut resources = Vec::new();
        let mut touched = Vec::new();
        // Skips topics whose mirror state has changed since the sync round began, such as by a stop.
        for mirrored in chunk.iter().filter(|mirrored| is_current(context, mirrored)) {
            let (topic, mirror) = mirrored;
            let name = &*topic.name;
            round.outcome.seen += 1;
            let theirs = match answer.topics.remove(mirror.name_at_source(name)) {
                Some(Ok(theirs)) => theirs,
                Some(Err(error)) => {
                    round.fail(name, at_source(error));
                    continue;
                }
                None => {
                    round.fail(name, "The source returned no settings.");
                    continue;
                }
            };

            // The topic's other settings are still copied.
            if let Some(why) = rules.refused(&theirs) {
                round.fail(name, format!("This cluster rejects a setting of the source: {why}"));
            }
            // If the source masks fields for the link's user, the copy lacks them. A graceful stop
            // must then wait until the operator has agreed to that.
            Box::pin(masks::check_consent(round, mirror.name_at_source(name), &theirs)).await;

            let ours = image.configs.topic(name).map(|ours| &**ours);
            let extent = extent(&image, mirrored, round.occasion);
            let mut changes = rules.changes(&theirs, ours, extent);
            // A source broker that has not answered may have defaults that retain more than the others.
            if extent == Extent::All && !answer.is_complete {
                let safe = rules.changes(&theirs, ours, Extent::NoLoss);
                if safe != changes {
                    changes = safe;
                    round.fail(
                        name,
                        "The topic's retention is not reduced until all of the source's brokers answer.",
                    );
                }
            }
            if !changes.is_empty() {
                touched.push(mirrored);
                resources.push(change(TOPIC, name, changes));
            }
        }

        if !resources.is_empty() {
            // The controller must confirm that these topics are still mirrored.
            round.fence.confirm(context, &touched).await?;
            let request = alter_request(resources);
            for response in round.here.ask(&request).await.map_err(in_this_cluster)?.responses {
                round.count(&response.resource_name, response.error_code, response.error_message);
            }
        }
    }
    Ok(())
}
