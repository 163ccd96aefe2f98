//! Moves a group to other offsets. One call previews them, and a second one commits exactly these.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::fault::{Fault, check};
use super::lacks::Lacks;
use super::progress::{self, Offsets, is_share};
use super::topics::{find_same_topic, find_topic, offsets};
use crate::members;
use vltava_client::Cluster;
use vltava_client::admin::{groups, topics};
use vltava_client::offsets::{Committer, EARLIEST, LATEST, Positions, commit_once};
use vltava_protocol::error::ErrorCode;
use vltava_protocol::extensions::tag;
use vltava_protocol::types::{Offset, PartitionId, TopicPartition};
use vltava_protocol::wire::codec::UnknownTags;

#[derive(Clone, Copy, Debug, Deserialize, PartialEq, Eq)]
#[serde(rename_all = "lowercase")]
enum Target {
    Earliest,
    Latest,
    /// Resets to the offset `at`.
    Offset,
    /// Shifts the offset by `at` records.
    Shift,
    /// Resets to the first record since `at`, in ms since 1970.
    Time,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Asked {
    group: String,
    /// The topic to reset; none for all that the group has offsets for.
    topic: Option<String>,
    partition: Option<PartitionId>,
    to: Target,
    #[serde(default)]
    at: i64,
}

/// The offsets of a preview.
#[derive(Deserialize, Serialize)]
struct Plan {
    group: String,
    /// The id of each topic.
    ids: BTreeMap<String, String>,
    moves: Vec<Move>,
}

#[derive(Deserialize, Serialize)]
struct Move {
    topic: String,
    partition: PartitionId,
    old: Option<Offset>,
    new: Offset,
}

impl Move {
    fn place(&self) -> TopicPartition {
        TopicPartition::new(&self.topic, self.partition)
    }
}

/// A [`Plan`] that the user has confirmed. It travels as a text, because a call has a limited number of values.
#[derive(Deserialize)]
pub(super) struct Confirmed {
    plan: String,
}

/// Returns the offset to commit, clamped to the partition's bounds. `old` is the committed offset,
/// and `since` is the first offset since the time `at`, for a reset to a time.
fn target(
    to: Target,
    at: i64,
    old: Option<Offset>,
    (begin, end): (Offset, Offset),
    since: Option<Offset>,
) -> Offset {
    let wanted = match to {
        Target::Earliest => begin,
        Target::Latest => end,
        Target::Offset => at,
        Target::Shift => old.unwrap_or(begin).saturating_add(at),
        // The offset is −1 if there is no record since that time.
        Target::Time => since.filter(|offset| *offset >= 0).unwrap_or(end),
    };
    wanted.clamp(begin, end.max(begin))
}

/// Returns whether `group` is a share group, and its present offsets. Fails if it has members.
async fn offsets_at_rest(cluster: &mut Cluster, group: &str) -> Result<(bool, Offsets), Fault> {
    // A group that is not found has no members, and may be reset.
    let listed = members::find(cluster, group).await.ok().map(|(_, listed)| listed);
    if listed.as_ref().is_some_and(|listed| !listed.group_state.eq_ignore_ascii_case("empty")) {
        let why = "The group has members. Stop them first.".to_owned();
        check(ErrorCode::NonEmptyGroup.code(), Some(why))?;
    }

    let is_share = listed.as_ref().is_some_and(is_share);
    Ok((is_share, progress::of_group(cluster, group, is_share).await?.offsets))
}

/// The partitions to reset: those of the named topic, or else all with an `old` offset.
async fn choose(
    cluster: &mut Cluster,
    asked: &Asked,
    old: &Offsets,
) -> Result<Vec<TopicPartition>, Fault> {
    let mut places: Vec<TopicPartition> = match &asked.topic {
        Some(name) => {
            let partitions = find_topic(cluster, name).await?.partitions.into_iter();
            partitions
                .map(|partition| TopicPartition::new(name, partition.partition_index))
                .collect()
        }
        None => {
            // Looking up offsets needs the leaders of these topics.
            topics::refresh(cluster, old.keys()).await?;
            old.keys().cloned().collect()
        }
    };
    places.sort();

    if let Some(only) = asked.partition {
        places.retain(|place| place.partition == only);
        if places.is_empty() {
            return Err(Fault::wrong(format!("There is no partition {only} to reset.")));
        }
    }
    if places.is_empty() {
        return Err(Fault::wrong("The group has no offsets. Choose a topic."));
    }
    Ok(places)
}

/// Computes a group's new offsets, and changes nothing. Fails unless every partition can be read.
pub(super) async fn preview(
    cluster: &mut Cluster,
    asked: &Asked,
    lacks: &mut Lacks,
) -> Result<Value, Fault> {
    let (_, old) = offsets_at_rest(cluster, &asked.group).await?;
    let places = choose(cluster, asked, &old).await?;
    let begins = offsets(cluster, places.iter().cloned(), EARLIEST, lacks).await;
    let ends = offsets(cluster, places.iter().cloned(), LATEST, lacks).await;
    let since = match asked.to {
        Target::Time => offsets(cluster, places.iter().cloned(), asked.at, lacks).await,
        _ => Offsets::new(),
    };
    lacks.require_partitions()?;

    let mut plan = Plan { group: asked.group.clone(), ids: BTreeMap::new(), moves: Vec::new() };
    let mut skipped: Offset = 0;
    for place in places {
        let known = (begins.get(&place), ends.get(&place), cluster.topic_id(&place.topic));
        let (Some(&begin), Some(&end), Some(id)) = known else {
            return Err(Fault::unknown(format!("{place} does not exist. Choose a topic.")));
        };
        let old = old.get(&place).copied();
        let new = target(asked.to, asked.at, old, (begin, end), since.get(&place).copied());
        skipped = skipped.saturating_add((new - old.unwrap_or(begin).max(begin)).max(0));
        plan.ids.insert(place.topic.clone(), id.to_string());
        plan.moves.push(Move { topic: place.topic, partition: place.partition, old, new });
    }
    Ok(json!({"offsets": plan.moves, "skipped": skipped, "plan": json!(plan).to_string()}))
}

/// Commits the offsets of a preview, unless the group or one of its topics has changed since.
pub(super) async fn commit(cluster: &mut Cluster, asked: &Confirmed) -> Result<Value, Fault> {
    let plan: Plan = super::routes::read(asked.plan.as_bytes())?;
    let (is_share, present) = offsets_at_rest(cluster, &plan.group).await?;
    for topic in BTreeSet::from_iter(plan.moves.iter().map(|one| one.topic.as_str())) {
        find_same_topic(cluster, topic, plan.ids.get(topic).map(String::as_str)).await?;
    }
    if let Some(moved) = plan.moves.iter().find(|one| present.get(&one.place()).copied() != one.old)
    {
        return Err(Fault::changed(format!("The group has moved in {} meanwhile.", moved.place())));
    }

    if is_share {
        let new = Offsets::from_iter(plan.moves.iter().map(|one| (one.place(), one.new)));
        let refused = groups::alter_share_offsets(cluster, &plan.group, &new).await?;
        return match refused.into_iter().next() {
            Some((place, error)) => {
                Err(Fault::from(error).followed_by(&format!("{place} is not reset.")))
            }
            None => Ok(json!({})),
        };
    }

    // Without the tagged field, a reset forwards looks like a consumer's progress, and undo keeps nothing.
    let mut tags = UnknownTags::default();
    tags.push(tag::BY_ADMIN, &[]);
    let no_epoch = -1;
    let positions =
        Positions::from_iter(plan.moves.iter().map(|one| (one.place(), (one.new, no_epoch))));
    let committer = Committer::default();
    let metadata = BTreeMap::new();
    cluster
        .retry(async |cluster| {
            commit_once(cluster, &plan.group, &committer, (&positions, &metadata), tags.clone())
                .await
        })
        .await?;
    Ok(json!({}))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_group_stays_within_the_partition() {
        let to = |kind, at, old, since| target(kind, at, old, (10, 50), since);
        assert_eq!(to(Target::Earliest, 0, Some(20), None), 10);
        assert_eq!(to(Target::Latest, 0, None, None), 50);
        assert_eq!(to(Target::Offset, 30, None, None), 30);
        assert_eq!(
            (to(Target::Offset, 3, None, None), to(Target::Offset, 99, None, None)),
            (10, 50)
        );
        assert_eq!(
            (to(Target::Shift, 5, Some(20), None), to(Target::Shift, 5, None, None)),
            (25, 15)
        );
        assert_eq!(to(Target::Shift, i64::MIN, Some(20), None), 10);
        assert_eq!(
            (to(Target::Time, 7, None, Some(44)), to(Target::Time, 7, None, Some(-1))),
            (44, 50)
        );
    }
}
