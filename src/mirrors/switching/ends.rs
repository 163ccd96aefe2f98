//! The ends of the partitions that this broker leads, on either side of a switch.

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

pub(super) async fn collect(context: &Context, image: &Image, id: &SwitchId) -> EndsAnswer {
    let mut answer = EndsAnswer::default();
    let Some(switch) = switches::with(image, &id.peer).filter(|it| it.serial == id.serial) else {
        return answer;
    };
    let led = |topic: &TopicImage| {
        let replicas = topic.registrations().filter_map(|(id, _)| context.partitions.get(&id));
        Vec::from_iter(replicas.filter(|replica| replica.leads()))
    };
    let fenced =
        Vec::from_iter(switches::fences(image).filter(|it| it.1 == *id).flat_map(|it| led(it.0)));
    let mut ends = Vec::new();
    for some in fenced.chunks(ASKED_MAX) {
        ends.extend(some.iter().cloned().zip(together(some.iter().map(final_end)).await));
    }
    let mirrored = mirrors::mirrors(image)
        .filter(|it| it.1.link == switch.link && it.1.source_cluster == id.peer);
    for replica in mirrored.flat_map(|it| led(it.0)) {
        if replica.settings().is_mirrored {
            ends.push((replica.clone(), copied_end(context, image, &replica, id.serial)));
        } else if !mirrors::is_mirrored(image, &replica.name.topic) {
            answer.open.push((replica.name.topic.clone(), replica.name.partition));
        }
    }
    for (replica, end) in ends {
        match end {
            Ok(end) => answer.ends.push((replica.name.topic.clone(), replica.name.partition, end)),
            Err(why) => answer.add_not_ready(&replica.name.topic, replica.name.partition, &why),
        }
    }
    answer
}

/// The end of a fenced log. Its actor answers, so no write is under way; and all later leaders know the fence too.
async fn final_end(replica: &Arc<Replica>) -> Result<Offset, String> {
    let asked = replica.clone();
    let end = replica.with_log(move |log| {
        if !asked.settings().is_fenced || !log.view().is_leader() {
            return Err("Its leader at the source has changed.");
        }
        match log.producers().oldest_transaction() {
            Some(_) => Err("A transaction is open at the source: see `vltava why lso`."),
            None => Ok(log.log_end_offset()),
        }
    });
    end.await.unwrap_or_else(|code| Err(code.message())).map_err(str::to_owned)
}

/// The committed end of a mirror that has passed the checks for this switch, and keeps up with its source.
fn copied_end(
    context: &Context,
    image: &Image,
    replica: &Replica,
    serial: i64,
) -> Result<Offset, String> {
    let progress =
        Mirrors::of(context).progress.lock().get(&replica.id).cloned().unwrap_or_default();
    let progress = progress.lock();
    let stored = mirrors::stored(image, replica.id.topic_id, replica.id.partition);
    if let Some(why) = stored.failure.or_else(|| progress.problem.clone()) {
        return Err(why);
    }
    let is_ready = progress.checked_for == Some((serial, replica.leader_epoch()))
        && context.clock.now() - progress.last_caught_up_at <= SILENCE_MAX_MS;
    let view = replica.open_view().filter(|_| is_ready);
    view.map(|view| view.high_watermark())
        .ok_or_else(|| "It has not caught up with the source.".to_owned())
}
