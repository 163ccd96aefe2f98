//! The ends of the partitions that this broker leads, on either side of a switch.
//!
//! A *switch* is a planned move of topics from one cluster, the *source*, to the *destination*, which
//! mirrors them. The source *fences* its topics, so that they take no writes. The destination opens
//! them for writes once each of its partitions has the same end offset.

use std::sync::Arc;

use crate::{Mirrors, SILENCE_MAX_MS};
use vltava_metadata::topics::TopicImage;
use vltava_metadata::{Image, mirrors, switches};
use vltava_protocol::mirrors::answers::EndsAnswer;
use vltava_protocol::mirrors::switch::SwitchId;
use vltava_protocol::types::Offset;
use vltava_replicas::partition::replica::Replica;
use vltava_requests::api::context::Context;
use vltava_runtime::together::together;

/// The most partitions that are asked at once.
const ASKED_MAX: usize = 256;

/// Where a partition ends for a switch.
enum End {
    At(Offset),
    /// Why the end does not count yet. The switch asks again.
    NotReady(String),
}

/// Collects the end offsets of the partitions that this broker leads in the switch `id`: the final
/// ends of fenced topics at the source, and the copied ends of mirrored topics at the destination.
/// A partition that is not ready is listed with the reason.
pub(super) async fn collect(context: &Context, image: &Image, id: &SwitchId) -> EndsAnswer {
    let mut answer = EndsAnswer::default();
    let Some(switch) = switches::with(image, &id.peer).filter(|switch| switch.serial == id.serial)
    else {
        return answer;
    };

    // As the source.
    let fenced: Vec<_> = switches::fences(image)
        .filter(|(_, fenced_by)| fenced_by == id)
        .flat_map(|(topic, _)| led_replicas(context, topic))
        .collect();
    let mut ends = Vec::new();
    for chunk in fenced.chunks(ASKED_MAX) {
        let final_ends = together(chunk.iter().map(final_end)).await;
        ends.extend(chunk.iter().cloned().zip(final_ends));
    }

    // As the destination.
    let mirrored = mirrors::mirrors(image)
        .filter(|(_, mirror)| mirror.link == switch.link && mirror.source_cluster == id.peer);
    for replica in mirrored.flat_map(|(topic, _)| led_replicas(context, topic)) {
        if replica.settings().is_mirrored {
            ends.push((replica.clone(), copied_end(context, image, &replica, id.serial)));
        } else if !mirrors::is_mirrored(image, &replica.name.topic) {
            // The topic has been opened for writes already.
            answer.open.push((replica.name.topic.clone(), replica.name.partition));
        }
    }

    for (replica, end) in ends {
        let name = &replica.name;
        match end {
            End::At(offset) => answer.ends.push((name.topic.clone(), name.partition, offset)),
            End::NotReady(why) => answer.add_not_ready(&name.topic, name.partition, &why),
        }
    }
    answer
}

fn led_replicas(context: &Context, topic: &TopicImage) -> Vec<Arc<Replica>> {
    topic
        .registrations()
        .filter_map(|(id, _)| context.partitions.get(&id))
        .filter(|replica| replica.leads())
        .collect()
}

/// The final end of a fenced log. It is read in the partition's actor, so no write is under way,
/// and all later leaders know the fence too.
async fn final_end(replica: &Arc<Replica>) -> End {
    let asked = replica.clone();
    let end = replica.with_log(move |log| {
        if !asked.settings().is_fenced || !log.view().is_leader() {
            return End::NotReady("Its leader at the source has changed.".into());
        }
        match log.producers().oldest_transaction() {
            Some(_) => {
                End::NotReady("A transaction is open at the source: see `vltava why lso`.".into())
            }
            None => End::At(log.log_end_offset()),
        }
    });
    end.await.unwrap_or_else(|code| End::NotReady(code.message().into()))
}

/// The committed end of a mirror that has passed the checks for this switch, and keeps up with its source.
fn copied_end(context: &Context, image: &Image, replica: &Replica, serial: i64) -> End {
    let shared_progress = Mirrors::from_context(context)
        .progress
        .lock()
        .get(&replica.id)
        .cloned()
        .unwrap_or_default();
    let progress = shared_progress.lock();
    let stored = mirrors::stored(image, replica.id.topic_id, replica.id.partition);
    if let Some(why) = stored.failure.or_else(|| progress.problem.clone()) {
        return End::NotReady(why);
    }

    // The fetcher must have checked the log for this very switch, in the present leader epoch, and
    // must have been caught up with the source a moment ago.
    let is_ready = progress.checked_for == Some((serial, replica.leader_epoch()))
        && context.clock.now() - progress.last_caught_up_at <= SILENCE_MAX_MS;
    match replica.open_view() {
        Some(view) if is_ready => End::At(view.high_watermark()),
        _ => End::NotReady("It has not caught up with the source.".to_owned()),
    }
}
