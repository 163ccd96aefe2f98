//! Marks the offsets of this cluster's groups as copies, after a *switch* has moved the groups to the
//! cluster that this one now mirrors, the *source*.
//!
//! The switch back removes a copy whose original has been deleted meanwhile. Without the mark, an
//! offset of before the switch would pass for this cluster's own, and its group would return with it.

use std::collections::BTreeSet;

use super::coordinators::{self, Kind, Listed, Wanted};
use super::fence::Fence;
use super::groups::{awaits_rewind, by_name, drop_offsets_of_changed_topics};
use super::{BATCH, Ended, Mirrored, in_this_cluster};
use vltava_client::Cluster;
use vltava_metadata::{Image, switches};
use vltava_protocol::mirrors::link::Link;
use vltava_protocol::mirrors::state::Phase;
use vltava_requests::api::context::Context;

/// The mark of the offsets that are copied over `link`, if a switch has moved this cluster's clients
/// to the link's source.
pub(super) fn origin(image: &Image, link: &Link, topics: &[Mirrored]) -> Option<u32> {
    if switches::moved(image)?.link != link.name {
        return None;
    }
    let (_, mirror) = topics.first()?;
    let are_own_topics = false;
    Some(coordinators::origin(&mirror.source_cluster, are_own_topics))
}

/// Commits the offsets of the `listed` consumer groups again, with the mark `origin`. That concerns
/// those of `topics` that have just become mirrors.
pub(super) async fn mark_as_copies(
    context: &Context,
    here: &mut Cluster,
    fence: &mut Fence,
    topics: &[Mirrored],
    listed: &Listed,
    origin: u32,
) -> Ended {
    let image = context.image();
    // A topic that fails over is this cluster's own again.
    let names: BTreeSet<_> = topics
        .iter()
        .filter(|(topic, mirror)| mirror.phase != Phase::Sealing && awaits_rewind(&image, topic))
        .map(|(topic, _)| topic.name.to_string())
        .collect();
    let Some(groups) = listed.get(&Kind::Consumer) else { return Ok(()) };
    if names.is_empty() {
        return Ok(());
    }

    // Offsets that have the mark are not even read, so an attempt that ran out of time is not repeated.
    let unmarked =
        Wanted { kind: Kind::Consumer, topics: &names, is_stable: false, except: Some(origin) };
    let topics_by_name = by_name(topics);
    for chunk in Vec::from_iter(groups.iter().cloned()).chunks(BATCH) {
        for (group, offsets) in
            coordinators::read(here, chunk, unmarked).await.map_err(in_this_cluster)?
        {
            let failed = |error| format!("'{group}': {}", in_this_cluster(error));
            let mut offsets = offsets.map_err(failed)?;
            drop_offsets_of_changed_topics(context, fence, &topics_by_name, &mut offsets).await?;
            // A group with members refuses the commit. It reads here, so its offsets are its own.
            if !offsets.is_empty() {
                let writing =
                    coordinators::write(here, Kind::Consumer, &group, &offsets, Some(origin));
                writing.await.map_err(failed)?;
            }
        }
    }
    Ok(())
}
