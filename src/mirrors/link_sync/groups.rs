//! Syncs the committed offsets of groups, up to the records that have been mirrored.
//!
//! This cluster (`here`) mirrors topics from another, the *source*, and copies the offsets of its
//! consumer and share groups in *rounds*. A *failover* makes a mirrored topic writable at once, a
//! *graceful stop* after all records have arrived, and a *failback* reverses the direction. A
//! *switch* is a planned move of all clients to the mirroring cluster.
//!
//! Offsets also come back for this cluster's own topics that the source mirrors, since a group may read them there.
//!
//! A failback, or a recovery from a loss at the source, truncates a log and refills it with other records. Earlier
//! committed offsets beyond the truncation point are then meaningless, so they are first rewound to it. The metadata
//! keeps the truncation point until that is done.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::ahead::Seen;
use super::coordinators::{self, Listed, Offsets, OffsetsByGroup, Wanted, WriteOutcome};
use super::fence::{Fence, is_current};
use super::machine::{self, Arrived, Ceiling, Generation, Written};
use super::outputs::{self, ByGroup, Limits};
use super::{
    BATCH, Ended, Mirrored, Round, RoundReason, at_source, handover, in_this_cluster,
    name_at_source,
};
use crate::leading;
use vltava_client::offsets::{self, Committed};
use vltava_client::{ClientError, Cluster};
use vltava_metadata::topics::TopicImage;
use vltava_metadata::{Image, mirrors, switches};
use vltava_protocol::collect::CollectMap;
use vltava_protocol::extensions::mirror_resource::REPORT;
use vltava_protocol::mirrors::link::Link;
use vltava_protocol::mirrors::resource_with;
use vltava_protocol::mirrors::state::{Mirror, Phase, Stop, Stored};
use vltava_protocol::types::{Offset, TopicPartition};
use vltava_requests::api::context::Context;
use vltava_runtime::faults::is_planted;

pub(super) const READ_COMMITTED: i8 = 1;

/// The partitions that need no truncation: all their records from before the mirror's start are the source's too.
pub(super) fn aligned(image: &Image, topic: &TopicImage) -> Vec<(TopicPartition, Stored)> {
    mirrors::all_stored(image, topic)
        .into_iter()
        .filter(|(_, stored)| stored.keep.is_none())
        .map(|(number, stored)| (TopicPartition::new(&*topic.name, number), stored))
        .collect()
}

/// Whether the metadata has truncation points for the topic.
fn has_truncation_points(image: &Image, topic: &TopicImage) -> bool {
    mirrors::cuts_checksum(image, topic.id).is_some()
}

/// Whether the topic has no more logs to truncate, and the groups' offsets are not rewound yet.
pub(super) fn awaits_rewind(image: &Image, topic: &TopicImage) -> bool {
    has_truncation_points(image, topic) && aligned(image, topic).len() == topic.partitions.len()
}

/// Removes the offsets of topics whose mirror state has changed: after a stop they belong to this cluster's consumers.
pub(super) async fn drop_offsets_of_changed_topics(
    context: &Context,
    fence: &mut Fence,
    topics: &BTreeMap<&str, &Mirrored>,
    offsets: &mut Offsets,
) -> Ended {
    let current = |partition: &TopicPartition| {
        topics.get(partition.topic.as_str()).copied().filter(|topic| is_current(context, topic))
    };
    let touched: Vec<&Mirrored> = offsets.keys().filter_map(current).collect();
    fence.confirm(context, &touched).await?;
    offsets.retain(|partition, _| current(partition).is_some());
    Ok(())
}

pub(super) fn by_name(topics: &[Mirrored]) -> BTreeMap<&str, &Mirrored> {
    topics.iter().map(|mirrored| (&*mirrored.0.name, mirrored)).collect_map()
}

/// The generation of the partition's records; -1 for an unknown topic.
fn generation(
    image: &Image,
    topics: &BTreeMap<&str, &Mirrored>,
    partition: &TopicPartition,
) -> Generation {
    let Some((topic, mirror)) = topics.get(partition.topic.as_str()) else { return (-1, None) };
    (mirror.generation, mirrors::cut(image, topic.id, partition.partition))
}

/// Whether a truncation point of the topic marks records that were really removed.
fn has_lost_records(image: &Image, topic: &TopicImage) -> bool {
    mirrors::all_stored(image, topic).iter().any(|(number, stored)| {
        stored.aside.is_some() && mirrors::cut(image, topic.id, *number).is_some()
    })
}

/// The highest committed offsets that groups may have: the offsets at which logs were truncated or failed over.
fn ceilings(image: &Image, topics: &[Mirrored]) -> BTreeMap<TopicPartition, Ceiling> {
    let mut ceilings = BTreeMap::new();
    for (topic, mirror) in topics {
        let is_sealing = mirror.phase == Phase::Sealing;
        if !is_sealing && !awaits_rewind(image, topic) {
            continue;
        }
        for (number, stored) in mirrors::all_stored(image, topic) {
            // A truncation point counts only once all replicas have truncated; a failover may come before that.
            let cut =
                if stored.keep.is_none() { mirrors::cut(image, topic.id, number) } else { None };
            let stop = if is_sealing { stored.stop.map(|stop| stop.at.offset) } else { None };
            ceilings.insert(TopicPartition::new(&*topic.name, number), Ceiling { stop, cut });
        }
    }
    ceilings
}

/// Moves back those committed offsets of this cluster's groups that lie beyond the offset at which
/// their log was truncated or failed over. Such a group would otherwise skip records. Once that has
/// succeeded for all groups, the controller is told to forget the truncation points.
///
/// After a switch, this is also the moment at which the groups' offsets here become copies of the
/// source's (`handover`).
///
/// `copied_offsets` tells which offsets the sync has copied itself, and `fence` has the controller
/// confirm a topic's state before each write.
pub(super) async fn rewind(
    context: &Context,
    link: &Link,
    here: &mut Cluster,
    fence: &mut Fence,
    topics: &[Mirrored],
    copied_offsets: &Written,
) -> Ended {
    let image = context.image();
    let filter = link.filter("groups");
    let mut listed = Listed::new();
    // For each partition, the highest offset that a group may have.
    let ceilings = ceilings(&image, topics);
    let topics_by_name = by_name(topics);
    // Removed records also concern the groups that the link does not copy, such as a hub's readers.
    let concerns_all = topics.iter().any(|(topic, _)| has_lost_records(&image, topic));
    if !ceilings.is_empty() && concerns_all {
        coordinators::list_where(here, &|_| true, &mut listed).await.map_err(in_this_cluster)?;
    } else if !ceilings.is_empty() && !filter.is_empty() {
        coordinators::list(here, &filter, &mut listed).await.map_err(in_this_cluster)?;
    }

    let names: BTreeSet<_> = ceilings.keys().map(|partition| partition.topic.clone()).collect();
    let origin = handover::origin(&image, link, topics);
    let mut outcome = Ok(());
    for (kind, groups) in listed.clone() {
        let wanted = Wanted { kind, topics: &names, is_stable: false, except: None };
        for chunk in Vec::from_iter(groups).chunks(BATCH) {
            let offsets = coordinators::read(here, chunk, wanted).await.map_err(in_this_cluster)?;
            for (group, ours) in offsets {
                let failed = |error| format!("'{group}': {}", in_this_cluster(error));
                // The other groups are still rewound, and the first error is returned at the end.
                let ours = match ours {
                    Ok(ours) => ours,
                    Err(error) => {
                        outcome = outcome.and(Err(failed(error)));
                        continue;
                    }
                };
                let last_copied = |partition: &TopicPartition| {
                    let generation = generation(&image, &topics_by_name, partition);
                    copied_offsets.get(&group, partition, generation)
                };
                let mut changes = rewound_offsets(&ours, &ceilings, last_copied);
                // Drop the changes for topics whose mirror state has changed since the round began.
                drop_offsets_of_changed_topics(context, fence, &topics_by_name, &mut changes)
                    .await?;
                if changes.is_empty() {
                    continue;
                }

                let is_copied = filter.matches(&group);
                // Consumers that commit leader epochs notice a truncation by themselves (KIP-320).
                let notices = changes.keys().all(|partition| ours[partition].leader_epoch >= 0);
                let origin = origin.filter(|_| is_copied);
                let writing = write_rewinds(here, topics, wanted, &group, &changes, origin);
                outcome = outcome.and(match writing.await {
                    Ok(WriteOutcome::GroupInUse) if is_copied || !notices => Err(format!(
                        "'{group}': It would skip records. It is moved back when it has no members \
                         here, so stop its consumers."
                    )),
                    written => written.map(drop).map_err(failed),
                });
            }
        }
    }
    outcome?;
    if let Some(origin) = origin {
        for groups in listed.values_mut() {
            groups.retain(|group| filter.matches(group));
        }
        handover::mark_as_copies(context, here, fence, topics, &listed, origin).await?;
    }
    report_rewound(context, &image, topics).await;
    Ok(())
}

/// Commits the `rewinds` of `group`, with the mark `origin`. Without one, copies keep their mark, so that
/// they go on following the source backwards.
async fn write_rewinds(
    here: &mut Cluster,
    topics: &[Mirrored],
    wanted: Wanted<'_>,
    group: &str,
    rewinds: &Offsets,
    mut origin: Option<u32>,
) -> Result<WriteOutcome, ClientError> {
    if let (None, Some((_, mirror))) = (origin, topics.first()) {
        let are_own_topics = false;
        let except = Some(coordinators::origin(&mirror.source_cluster, are_own_topics));
        let names = [group.to_owned()];
        let mut found = coordinators::read(here, &names, Wanted { except, ..wanted }).await?;
        let local = found.remove(group).transpose()?.unwrap_or_default();
        if rewinds.keys().all(|partition| !local.contains_key(partition)) {
            origin = except;
        }
    }
    coordinators::write(here, wanted.kind, group, rewinds, origin).await
}

/// Tells the controller to forget the truncation points that `topics` have in `image`.
async fn report_rewound(context: &Context, image: &Image, topics: &[Mirrored]) {
    let rewound_topics = topics.iter().filter(|mirrored @ (topic, _)| {
        awaits_rewind(image, topic) && is_current(context, mirrored)
    });
    let reports = rewound_topics.map(|(topic, mirror)| {
        let cuts = mirrors::cuts_checksum(image, topic.id).map(|checksum| checksum.to_string());
        let entries = [("generation", Some(mirror.generation.to_string())), ("cuts", cuts)];
        resource_with((REPORT, &topic.id.to_string()), "rewound", entries)
    });
    leading::send_reports(context, reports.collect()).await;
}

/// The replacements for those of a group's offsets, `ours`, that are beyond their ceiling. `last_copied`
/// gives the offset that the sync has copied since the truncation.
fn rewound_offsets(
    ours: &Offsets,
    ceilings: &BTreeMap<TopicPartition, Ceiling>,
    last_copied: impl Fn(&TopicPartition) -> Option<Offset>,
) -> Offsets {
    let mut changes = Offsets::new();
    for (partition, committed) in ours {
        let Some(ceiling) = ceilings.get(partition) else { continue };
        let is_copy = last_copied(partition) == Some(committed.offset);
        if let Some(rewound) = machine::rewound(committed, is_copy, *ceiling) {
            changes.insert(partition.clone(), rewound);
        }
    }
    changes
}

/// Finds how far each partition of `topics` has arrived here, which limits the offsets that groups
/// get: up to its last stable offset. Partitions that still await a truncation are left out, and
/// so are those whose leader does not answer.
///
/// `are_own_topics` says that the topics belong to this cluster, and the source mirrors them.
async fn arrived(
    round: &mut Round<'_>,
    topics: &[Mirrored],
    are_own_topics: bool,
) -> Result<BTreeMap<TopicPartition, Arrived>, String> {
    let image = round.context.image();
    let mut arrived = BTreeMap::new();
    for chunk in topics.chunks(BATCH) {
        let names: Vec<_> = chunk.iter().map(|(topic, _)| topic.name.to_string()).collect();
        // The response is not needed: the request makes the client learn the leaders.
        round.here.metadata(Some(&names), false).await.map_err(in_this_cluster)?;

        // Leave out a topic while a failback has truncated only some of its partitions. Offsets
        // that were synced beyond a truncation point would later be mistaken for old ones, and
        // rewound.
        let ready = chunk.iter().filter(|(topic, _)| {
            let is_partly_truncated =
                has_truncation_points(&image, topic) && !awaits_rewind(&image, topic);
            !is_partly_truncated
        });
        // The partitions that need no truncation, each with its state in the metadata.
        let stored = ready.flat_map(|(topic, _)| aligned(&image, topic)).collect_map();
        let times =
            stored.keys().map(|partition| (partition.clone(), offsets::LATEST)).collect_map();
        let mut ends = offsets::list_offsets(&mut round.here, &times, READ_COMMITTED)
            .await
            .map_err(in_this_cluster)?;

        for (partition, stored) in stored {
            let mut end = match ends.remove(&partition) {
                Some(Ok(end)) if end >= 0 => end,
                Some(Err(error)) => {
                    round.fail(&partition.to_string(), in_this_cluster(error));
                    continue;
                }
                _ => {
                    round.fail(
                        &partition.to_string(),
                        "The partition's leader returned no end offset.",
                    );
                    continue;
                }
            };

            if let Some(stop) = stored.stop.as_ref()
                && !are_own_topics
            {
                if round.occasion == RoundReason::GracefulStop && end < stop.at.offset {
                    round.fail(
                        &partition.to_string(),
                        "The partition's last records are not committed yet.",
                    );
                }
                end = before_stop(end, stop);
            }

            let registration = image.topics.partition(&partition.topic, partition.partition);
            let leader_epoch = registration.map_or(0, |registration| registration.leader_epoch);
            arrived.insert(partition, Arrived { end, leader_epoch });
        }
    }
    Ok(arrived)
}

/// The abort markers of a `stop` advance the last stable offset, `end`. So this goes back to the offset
/// of the stop, or to the start of the first transaction that it has aborted.
pub(super) fn before_stop(end: Offset, stop: &Stop) -> Offset {
    let firsts = stop.aborted.iter().map(|(_, first)| *first);
    firsts.fold(end.min(stop.at.offset), Offset::min)
}

/// The data that all groups share during one round of the offset sync.
struct Scope<'a> {
    /// The metadata from before `arrived` was read.
    image: Arc<Image>,
    /// The name of each topic here, by that at the source.
    local_names: BTreeMap<String, &'a str>,
    topics: BTreeMap<&'a str, &'a Mirrored>,
    arrived: BTreeMap<TopicPartition, Arrived>,
    /// Whether the topics are this cluster's own.
    are_own_topics: bool,
    /// The [`coordinators::origin`] that the copied offsets are marked with.
    origin: u32,
    /// How far the groups may advance, if their offsets wait for records.
    limits: Option<Limits>,
}

/// This cluster's own topics that the source mirrors, and the source's id.
async fn own_topics(round: &mut Round<'_>) -> Result<(Vec<Mirrored>, String), String> {
    let answer = round.mirrored_at_source().await?;
    let image = round.context.image();
    let topics = answer.mirrored.into_iter().filter_map(|(name, id)| {
        let topic = image.topics.by_name(&name).filter(|topic| Some(topic.id.to_string()) == id)?;
        Some((topic.clone(), Mirror { generation: -1, ..Mirror::default() }))
    });
    Ok((topics.collect(), answer.side.id))
}

/// Syncs the groups' offsets for the `mirrored` topics, and for this cluster's own topics that the
/// source mirrors. `copied_offsets` remembers the offsets that the sync has copied.
///
/// In the last round of a graceful stop, it also fails if a group may have been missed, or if a
/// topic has changed meanwhile.
pub(super) async fn copy(
    round: &mut Round<'_>,
    mirrored: &[Mirrored],
    copied_offsets: &mut Written,
) -> Ended {
    if mirrored.is_empty() {
        return Ok(());
    }

    // A failover has done its rewind before the round.
    if round.occasion != RoundReason::FailOver
        && let Err(why) = rewind(
            round.context,
            round.link,
            &mut round.here,
            &mut round.fence,
            mirrored,
            copied_offsets,
        )
        .await
    {
        round.outcome.problem = Some(why);
    }

    // Go on only with the topics that still exist at the source, and were not re-created there.
    let topics = round.existing_at_source(mirrored).await?;
    let filter = round.link.filter("groups");
    let is_last_round = round.occasion == RoundReason::GracefulStop;
    let mut listed = Listed::new();
    let mut outcome =
        coordinators::list(&mut round.source, &filter, &mut listed).await.map_err(at_source);

    if is_last_round {
        Box::pin(check_all_are_listed(round)).await?;
        // A group whose coordinator is moving may be missing from the source's list, so local groups are listed too.
        let mut local = Listed::new();
        let here = coordinators::list(&mut round.here, &filter, &mut local).await;
        outcome = outcome.and(here.map_err(in_this_cluster));
        let kind = coordinators::Kind::Consumer;
        listed.entry(kind).or_default().extend(local.remove(&kind).unwrap_or_default());
    }

    // There are two passes. The first is for the mirrored topics. The second brings back the
    // offsets of groups that read this cluster's own topics at the source.
    let (own_topics, source_id) = own_topics(round).await?;
    for (topics, are_own_topics) in [(&topics, false), (&own_topics, true)] {
        if topics.is_empty() {
            continue;
        }
        let image = round.context.image();
        let arrived = arrived(round, topics, are_own_topics).await?;
        // The mark that is stored with each copied offset, and tells where it came from.
        let origin = coordinators::origin(&source_id, are_own_topics);
        let local_names = topics
            .iter()
            .map(|mirrored @ (topic, _)| (name_at_source(mirrored), &*topic.name))
            .collect_map();
        let scope = Scope {
            image,
            local_names,
            topics: by_name(topics),
            arrived,
            are_own_topics,
            origin,
            limits: None,
        };
        let seen = Box::pin(copy_pass(round, scope, &listed, copied_offsets)).await?;
        if !are_own_topics {
            let is_complete = outcome.is_ok() && round.outcome.problem.is_none();
            let complete = if is_complete { topics.as_slice() } else { &[] };
            outcome = outcome.and(Box::pin(seen.settle(round, complete)).await);
        }
    }

    let is_unchanged_and_rewound = |mirrored: &Mirrored| {
        let (topic, _) = mirrored;
        is_current(round.context, mirrored) && !has_truncation_points(&round.context.image(), topic)
    };
    if is_last_round && !mirrored.iter().all(is_unchanged_and_rewound) {
        return outcome.and(Err("A topic changed during the final sync round.".to_owned()));
    }
    outcome
}

/// Syncs the offsets of the `listed` groups in the topics of `scope`.
async fn copy_pass(
    round: &mut Round<'_>,
    mut scope: Scope<'_>,
    listed: &Listed,
    copied_offsets: &mut Written,
) -> Result<Seen, String> {
    let names: BTreeSet<_> = scope.topics.keys().map(|name| (*name).to_owned()).collect();
    // Offsets that the source has copied from this cluster must not come back. The flag in their
    // mark is the opposite, because this cluster's own topics are the source's mirrored ones.
    let except = Some(coordinators::origin(&round.context.cluster_id, !scope.are_own_topics));
    // The last round must not read offsets that an open transaction may still change.
    let is_stable = round.occasion == RoundReason::GracefulStop;

    let mut batches = Vec::new();
    for (&kind, groups) in listed {
        let wanted = Wanted { kind, topics: &names, is_stable, except };
        for chunk in Vec::from_iter(groups.iter().cloned()).chunks(BATCH) {
            batches.push((wanted, read_at_source(round, &scope, chunk, wanted).await?));
        }
    }

    let all: ByGroup = batches.iter().flat_map(|(_, theirs)| theirs.clone()).collect();
    let inputs = scope.arrived.keys().cloned().collect();
    scope.limits = outputs::limits(round, usize::from(scope.are_own_topics), all, inputs).await?;

    let mut seen = Seen::default();
    for (wanted, theirs) in batches {
        copy_groups(round, &scope, theirs, wanted, copied_offsets, &mut seen).await?;
    }
    Ok(seen)
}

/// Fails if the source may hide groups from the link, unless the operator has chosen the groups.
async fn check_all_are_listed(round: &mut Round<'_>) -> Ended {
    let wants_all = round.link.get("mirror.groups.include").is_none_or(|list| list.trim() == ".*");
    if wants_all && coordinators::may_hide_groups(&mut round.source).await.map_err(at_source)? {
        return Err("The link's user may not describe all groups of the source, so their offsets could stay behind. \
                    Give it Describe on the group *, or name the groups in mirror.groups.include."
            .to_owned());
    }
    Ok(())
}

/// Decides which offsets `group` gets here, given those that it has at the source (`theirs`) and
/// here (`ours`). Offsets that are equal already are noted in `copied_offsets`, as copies.
///
/// An offset that is only a copy follows the source backwards too, while one that a local consumer
/// has committed only moves forwards. `known_copies` are those of `ours` that count as copies
/// although the sync may not remember writing them.
///
/// Also returns whether the limits of `scope` hold the group back.
fn offset_changes(
    scope: &Scope<'_>,
    group: &str,
    theirs: &Offsets,
    ours: &Offsets,
    known_copies: &BTreeSet<TopicPartition>,
    copied_offsets: &mut Written,
) -> (Offsets, bool) {
    let mut changes = Offsets::new();
    let mut is_held = false;
    for (there, their_offset) in theirs {
        let Some(name) = scope.local_names.get(&there.topic) else { continue };
        let partition = TopicPartition::new(*name, there.partition);
        let Some(mut arrived) = scope.arrived.get(&partition).copied() else { continue };

        let our_offset = ours.get(&partition).map(|committed| committed.offset);
        // What was copied in an earlier generation is ignored.
        let generation = generation(&scope.image, &scope.topics, &partition);
        let last_copied = copied_offsets.get(group, &partition, generation);
        // An offset in one of this cluster's own topics is copied back only once. If the local one
        // differs afterwards, it may have been reset here on purpose.
        if scope.are_own_topics && last_copied == Some(their_offset.offset) {
            continue;
        }

        if let Some(limits) = &scope.limits {
            let Some(end) = limits.highest(group, [there, &partition], our_offset) else {
                continue;
            };
            is_held |= end < their_offset.offset.min(arrived.end);
            arrived.end = arrived.end.min(end);
        }

        let is_remembered = last_copied == our_offset && !scope.are_own_topics;
        let is_copy = is_remembered || known_copies.contains(&partition);
        // The new offset is limited to the records that have arrived here.
        if let Some(next) = machine::offset_to_commit(their_offset, our_offset, is_copy, arrived) {
            changes.insert(partition, next);
        } else if our_offset == Some(their_offset.offset) {
            copied_offsets.set(group, &partition, generation, their_offset.offset);
        }
    }
    (changes, is_held)
}

/// Finds, for each group, those of its offsets here (`ours`) that are only copies of the source's.
///
/// A copy carries the mark of its origin, which outlasts a restart of the sync. Reading the marks
/// takes another request, so only groups that are ahead of the source are asked about.
async fn known_copies(
    round: &mut Round<'_>,
    scope: &Scope<'_>,
    wanted: Wanted<'_>,
    theirs: &BTreeMap<String, Offsets>,
    ours: &OffsetsByGroup,
) -> Result<BTreeMap<String, BTreeSet<TopicPartition>>, String> {
    let mut copies = BTreeMap::new();
    for (group, offsets) in ours {
        let (Ok(offsets), Some(their_offsets)) = (offsets, theirs.get(group)) else { continue };
        let is_ahead = |(partition, committed): &(&TopicPartition, &Committed)| {
            let Some(mirrored) = scope.topics.get(partition.topic.as_str()) else { return false };
            let at_source = TopicPartition::new(name_at_source(mirrored), partition.partition);
            their_offsets.get(&at_source).is_none_or(|theirs| theirs.offset < committed.offset)
        };
        let ahead: BTreeSet<_> =
            offsets.iter().filter(is_ahead).map(|(partition, _)| partition.clone()).collect();
        if !ahead.is_empty() {
            copies.insert(group.clone(), ahead);
        }
    }

    // Once a switch has moved this cluster's clients to the source, all offsets here follow the
    // source's. But the switch back removes copies without an original, so it needs the marks.
    let has_handed_over = round.has_handed_over();
    if has_handed_over && round.occasion != RoundReason::GracefulStop {
        return Ok(copies);
    }
    // In this cluster's own topics, the source has no say in moving an offset backwards.
    if scope.are_own_topics {
        return Ok(BTreeMap::new());
    }

    // What remains when the copies are left out was committed in this cluster.
    let names: Vec<_> = copies.keys().cloned().collect();
    let without_copies = Wanted { except: Some(scope.origin), ..wanted };
    let local = coordinators::read(&mut round.here, &names, without_copies).await;
    for (group, offsets) in local.map_err(in_this_cluster)? {
        let offsets = offsets.map_err(|error| format!("'{group}': {}", in_this_cluster(error)))?;
        if let Some(ahead) = copies.get_mut(&group) {
            let follows_source = |partition: &TopicPartition| {
                has_handed_over
                    && theirs.get(&group).is_some_and(|theirs| theirs.contains_key(partition))
            };
            ahead.retain(|partition| !offsets.contains_key(partition) || follows_source(partition));
        }
    }
    Ok(copies)
}

/// Commits the `rewinds` that a group needs before a switch brings its consumers here.
async fn hand_over(
    round: &mut Round<'_>,
    scope: &Scope<'_>,
    kind: coordinators::Kind,
    group: &str,
    mut rewinds: Offsets,
) -> Ended {
    drop_offsets_of_changed_topics(round.context, &mut round.fence, &scope.topics, &mut rewinds)
        .await?;
    if rewinds.is_empty() {
        return Ok(());
    }

    match coordinators::write(&mut round.here, kind, group, &rewinds, Some(scope.origin)).await {
        Ok(WriteOutcome::Done) => round.outcome.copied += 1,
        // The group's consumers have moved here before the switch, so its progress is real.
        Ok(WriteOutcome::GroupInUse) => round.outcome.skipped += 1,
        Err(error) => round.fail(group, in_this_cluster(error)),
    }
    Ok(())
}

/// Reads the offsets of the groups `names` at the source. A group that cannot be read is noted as a
/// problem of the round, and left out.
async fn read_at_source(
    round: &mut Round<'_>,
    scope: &Scope<'_>,
    names: &[String],
    wanted: Wanted<'_>,
) -> Result<BTreeMap<String, Offsets>, String> {
    // The source knows the topics by its own names.
    let topics = &scope.local_names.keys().cloned().collect();
    let found = coordinators::read(&mut round.source, names, Wanted { topics, ..wanted }).await;

    let mut offsets_by_group = BTreeMap::new();
    for (group, offsets) in found.map_err(at_source)? {
        match offsets {
            Ok(offsets) => {
                offsets_by_group.insert(group, offsets);
            }
            Err(error) => round.fail(&group, at_source(error)),
        }
    }
    Ok(offsets_by_group)
}

/// Compares the offsets of groups at the source, `theirs`, with those here, and commits those that
/// must change. A group with members here is skipped.
async fn copy_groups(
    round: &mut Round<'_>,
    scope: &Scope<'_>,
    mut theirs: ByGroup,
    wanted: Wanted<'_>,
    copied_offsets: &mut Written,
    seen: &mut Seen,
) -> Ended {
    let switch =
        switches::arriving(&round.context.image(), &round.link.name).map(|(_, switch)| switch);
    let moves_clients = switch.is_some_and(|switch| switch.terms.moves_clients);
    let hands_over =
        moves_clients && round.occasion == RoundReason::GracefulStop && !scope.are_own_topics;

    // A group without offsets at the source matters only if its copies here must be removed.
    theirs.retain(|_, offsets| hands_over || !offsets.is_empty());

    let names: Vec<String> = theirs.keys().cloned().collect();
    let ours = coordinators::read(&mut round.here, &names, Wanted { except: None, ..wanted })
        .await
        .map_err(in_this_cluster)?;

    let mut known_copies = known_copies(round, scope, wanted, &theirs, &ours).await?;
    for (group, ours) in ours {
        round.outcome.seen += 1;
        let ours = match ours {
            Ok(ours) => ours,
            Err(error) => {
                round.fail(&group, in_this_cluster(error));
                continue;
            }
        };

        let theirs = theirs.remove(&group).unwrap_or_default();
        let copies = known_copies.remove(&group).unwrap_or_default();
        // `is_planted` switches on a deliberate bug, which the simulator must find.
        if hands_over && !is_planted("switch-keeps-copied-offsets") {
            let rewinds = machine::rewinds_for_switch(&theirs, &ours, &copies, &scope.arrived);
            hand_over(round, scope, wanted.kind, &group, rewinds).await?;
        }

        let (mut changes, is_held) =
            offset_changes(scope, &group, &theirs, &ours, &copies, copied_offsets);
        let complaint = scope.limits.as_ref().and_then(|limits| limits.complaint.as_ref());
        if let Some(why) = complaint.filter(|_| is_held) {
            round.fail(&group, why);
        }
        if !scope.are_own_topics {
            if !hands_over && round.link.prefix().is_none() {
                seen.note(&group, &scope.topics, [&theirs, &ours, &changes]);
            }
            // Drop the offsets of topics that have stopped being mirrored since the round began.
            drop_offsets_of_changed_topics(
                round.context,
                &mut round.fence,
                &scope.topics,
                &mut changes,
            )
            .await?;
        }
        if changes.is_empty() {
            continue;
        }

        let result =
            coordinators::write(&mut round.here, wanted.kind, &group, &changes, Some(scope.origin))
                .await;
        match result {
            Ok(WriteOutcome::Done) => {
                for (partition, committed) in &changes {
                    let generation = generation(&scope.image, &scope.topics, partition);
                    copied_offsets.set(&group, partition, generation, committed.offset);
                }
                round.outcome.copied += 1;
            }
            // The group has members here. That is an error only if a switch is about to move the
            // source's consumers, which need their offsets.
            Ok(WriteOutcome::GroupInUse) if moves_clients => {
                round.fail(
                    &group,
                    "It has members in this cluster too, so it cannot get the source's \
                     offsets. Stop its consumers here.",
                );
            }
            Ok(WriteOutcome::GroupInUse) => round.outcome.skipped += 1,
            Err(error) => round.fail(&group, in_this_cluster(error)),
        }
    }
    Ok(())
}
