//! Keeps groups from skipping records whose offsets in this cluster are ahead of those at the *source*,
//! the cluster from which this one mirrors. Somebody may have tried their application here.
//!
//! A regular round never undoes progress that was made here. But when the mirror stops, the source's
//! consumers arrive. A graceful stop waits for the operator's choice. A *failover* cannot wait, and moves
//! the group back to the last offset that the sync has seen at the source. For the groups that are known
//! to be ahead, these offsets are in the metadata, so that they outlast this broker.
//!
//! A group with members here keeps its progress, and so do all groups of a link with a prefix, whose
//! topics never take the place of their source.

use std::collections::{BTreeMap, BTreeSet};

use parking_lot::Mutex;

use super::coordinators::{self, Listed, Offsets, Wanted};
use super::fence::Fence;
use super::groups::{by_name, drop_offsets_of_changed_topics};
use super::{BATCH, Ended, Mirrored, Round, RoundReason, in_this_cluster};
use vltava_client::offsets::{self, Committed, EARLIEST};
use vltava_client::{ClientError, Cluster};
use vltava_metadata::{Image, mirrors};
use vltava_protocol::collect::CollectMap;
use vltava_protocol::mirrors::link::Link;
use vltava_protocol::mirrors::link_sync::Part;
use vltava_protocol::mirrors::questions::fingerprint;
use vltava_protocol::mirrors::state::Phase;
use vltava_protocol::types::{NONE, Offset, PartitionId, TopicId};
use vltava_requests::api::context::Context;

/// The most offsets that one round stores in the metadata. Further ones are only in memory.
const STORED_MAX: usize = 10_000;

/// The offsets of groups at the source, by [`key`].
pub(super) type SourceOffsets = BTreeMap<String, Offset>;

/// Identifies a group's offset in a partition, for the present start of the topic's mirror.
fn key(group: &str, (topic, mirror): &Mirrored, partition: PartitionId) -> String {
    let item = format!("{}:{partition}:{group}", mirror.generation);
    format!("{}:{}", topic.id, fingerprint(item.as_bytes()))
}

fn topic_in(key: &str) -> Option<TopicId> {
    key.split_once(':')?.0.parse().ok()
}

fn stored(image: &Image, link: &Link) -> SourceOffsets {
    let prefix = format!("{}{}:", mirrors::copies_key(&link.name), Part::Groups.name());
    let entries = mirrors::under(image, prefix);
    entries.filter_map(|(key, offset)| Some((key.to_owned(), offset.parse().ok()?))).collect()
}

/// The source's offsets that one round has read.
#[derive(Default)]
pub(super) struct Seen {
    all: SourceOffsets,
    /// Those that are behind the offsets here, and their groups.
    behind: SourceOffsets,
    groups_ahead: BTreeSet<String>,
}

impl Seen {
    /// Notes the offsets of `group` at the source (`theirs`). Here it has `ours`, and is about to get
    /// the `changes`. `topics` must have the same names in both clusters.
    pub(super) fn note(
        &mut self,
        group: &str,
        topics: &BTreeMap<&str, &Mirrored>,
        [theirs, ours, changes]: [&Offsets; 3],
    ) {
        for (partition, at_source) in theirs {
            let Some(mirrored) = topics.get(partition.topic.as_str()) else { continue };
            let key = key(group, mirrored, partition.partition);
            let here = changes.get(partition).or_else(|| ours.get(partition));
            if here.is_some_and(|here| here.offset > at_source.offset) {
                self.behind.insert(key.clone(), at_source.offset);
                self.groups_ahead.insert(group.to_owned());
            }
            self.all.insert(key, at_source.offset);
        }
    }

    /// Keeps the offsets for a failover, and fails if a group that is ahead must hold up a graceful
    /// stop. `complete` are the topics for which the round has read all groups.
    pub(super) async fn settle(self, round: &mut Round<'_>, complete: &[Mirrored]) -> Ended {
        let image = round.context.image();
        let mut unread: BTreeSet<_> = mirrors::mirrors(&image)
            .filter(|(_, mirror)| mirror.link == round.link.name && mirror.phase != Phase::Stopped)
            .map(|(topic, _)| topic.id)
            .collect();
        for (topic, _) in complete {
            unread.remove(&topic.id);
        }
        let stays = |key: &str| topic_in(key).is_some_and(|id| unread.contains(&id));

        let before = stored(&image, round.link);
        let mut changes = Vec::new();
        for key in before.keys().filter(|key| !self.behind.contains_key(*key)) {
            if self.all.contains_key(key) || !stays(key) {
                changes.push((key.as_str(), None));
            }
        }
        for (key, offset) in self.behind.iter().take(STORED_MAX) {
            if before.get(key) != Some(offset) {
                changes.push((key.as_str(), Some(offset.to_string())));
            }
        }
        {
            let mut remembered = round.source_offsets.lock();
            remembered.retain(|key, _| stays(key));
            remembered.extend(self.all);
        }
        round.store(Part::Groups, &changes).await?;

        if round.occasion != RoundReason::GracefulStop || self.groups_ahead.is_empty() {
            return Ok(());
        }
        let in_use = coordinators::with_members(&mut round.here).await.map_err(in_this_cluster)?;
        match self.groups_ahead.difference(&in_use).next() {
            Some(group) => Err(format!(
                "'{group}': It is ahead in this cluster, so the source's consumers would skip records. Delete the \
                 group here to get the source's offsets, or name it in mirror.groups.exclude to keep its own."
            )),
            None => Ok(()),
        }
    }
}

/// Moves the offsets that were committed here in `topics`, which fail over, back to those that their
/// groups last had at the source.
pub(super) async fn take_back(
    context: &Context,
    link: &Link,
    here: &mut Cluster,
    fence: &mut Fence,
    topics: &[Mirrored],
    remembered: &Mutex<SourceOffsets>,
) -> Ended {
    let mut at_source = stored(&context.image(), link);
    at_source.extend(remembered.lock().clone());
    let Some((_, mirror)) = topics.first().filter(|_| !at_source.is_empty()) else {
        return Ok(());
    };

    let mut listed = Listed::new();
    let listing = coordinators::list(here, &link.filter("groups"), &mut listed).await;
    let mut outcome = listing.map_err(in_this_cluster);
    let topics_by_name = by_name(topics);
    let names: BTreeSet<_> = topics.iter().map(|(topic, _)| topic.name.to_string()).collect();
    let are_own_topics = false;
    let except = Some(coordinators::origin(&mirror.source_cluster, are_own_topics));
    for (kind, groups) in listed {
        let wanted = Wanted { kind, topics: &names, is_stable: false, except };
        for chunk in Vec::from_iter(groups).chunks(BATCH) {
            let offsets = coordinators::read(here, chunk, wanted).await.map_err(in_this_cluster)?;
            for (group, ours) in offsets {
                let failed = |error| format!("'{group}': {}", in_this_cluster(error));
                let rewinds = match ours {
                    Ok(ours) => rewinds(here, &group, ours, &topics_by_name, &at_source).await,
                    Err(error) => Err(error),
                };
                let written = match rewinds {
                    Ok(mut rewinds) if !rewinds.is_empty() => {
                        drop_offsets_of_changed_topics(
                            context,
                            fence,
                            &topics_by_name,
                            &mut rewinds,
                        )
                        .await?;
                        coordinators::write(here, kind, &group, &rewinds, except).await.map(drop)
                    }
                    other => other.map(drop),
                };
                outcome = outcome.and(written.map_err(failed));
            }
        }
    }
    outcome
}

/// The replacements for those of a group's offsets, `ours`, that are ahead of the ones `at_source`.
async fn rewinds(
    here: &mut Cluster,
    group: &str,
    ours: Offsets,
    topics: &BTreeMap<&str, &Mirrored>,
    at_source: &SourceOffsets,
) -> Result<Offsets, ClientError> {
    let mut rewinds = Offsets::new();
    for (partition, committed) in ours {
        let Some(mirrored) = topics.get(partition.topic.as_str()) else { continue };
        if let Some(&offset) = at_source.get(&key(group, mirrored, partition.partition))
            && offset < committed.offset
        {
            rewinds.insert(partition, Committed { offset, leader_epoch: NONE, ..committed });
        }
    }
    if rewinds.is_empty() {
        return Ok(rewinds);
    }

    // Before the log's start, a consumer would fall back on `auto.offset.reset`, and so skip to the end.
    let names: BTreeSet<_> = rewinds.keys().map(|partition| partition.topic.clone()).collect();
    here.metadata(Some(&Vec::from_iter(names)), false).await?;
    let times = rewinds.keys().map(|partition| (partition.clone(), EARLIEST)).collect_map();
    let read_uncommitted = 0;
    let starts = offsets::list_offsets(here, &times, read_uncommitted).await?;
    for (partition, rewind) in &mut rewinds {
        if let Some(Ok(start)) = starts.get(partition) {
            rewind.offset = rewind.offset.max(*start);
        }
    }
    Ok(rewinds)
}
