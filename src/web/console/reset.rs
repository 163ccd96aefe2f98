//! Moves a group to other offsets. Shows them first: only a call with `apply` commits anything.

use std::collections::BTreeMap;

use serde::Deserialize;
use serde_json::{Value, json};

use super::fault::{Fault, check};
use super::topics::{find_topic, offsets};
use crate::members;
use vltava_client::Cluster;
use vltava_client::admin::topics;
use vltava_client::offsets::{Committer, EARLIEST, LATEST, commit, committed};
use vltava_protocol::collect::CollectMap;
use vltava_protocol::error::ErrorCode;
use vltava_protocol::types::{Offset, PartitionId, TopicPartition};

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
pub(super) struct Asked {
    group: String,
    /// The topic to reset; none for all that the group has offsets for.
    topic: Option<String>,
    partition: Option<PartitionId>,
    to: Target,
    #[serde(default)]
    at: i64,
    #[serde(default)]
    apply: bool,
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

/// Computes a group's new offsets, commits them if `apply` is set, and returns the old and the new
/// offsets. A group with members is refused. Partitions whose bounds are unknown are left out.
pub(super) async fn reset(cluster: &mut Cluster, asked: &Asked) -> Result<Value, Fault> {
    // A group that is not found has no members, and may be reset.
    if let Ok((_, group)) = members::find(cluster, &asked.group).await
        && !group.group_state.eq_ignore_ascii_case("empty")
    {
        // `check` turns this error code into the fault that is returned.
        check(
            ErrorCode::NonEmptyGroup.code(),
            Some("The group has members. Stop them first.".to_owned()),
        )?;
    }

    // Choose the partitions: those of the named topic, or else all with a committed offset.
    let old = committed(cluster, &asked.group, None).await?;
    let mut places: Vec<TopicPartition> = match &asked.topic {
        Some(name) => {
            let partitions = find_topic(cluster, name).await?.partitions;
            partitions
                .iter()
                .map(|partition| TopicPartition::new(name, partition.partition_index))
                .collect()
        }
        None => {
            // Looking up offsets needs the leaders of these topics.
            topics::refresh(cluster, old.keys()).await?;
            old.keys().cloned().collect()
        }
    };
    places.retain(|place| asked.partition.is_none_or(|only| place.partition == only));

    let begins = offsets(cluster, places.iter().cloned(), EARLIEST).await?;
    let ends = offsets(cluster, places.iter().cloned(), LATEST).await?;
    let since = match asked.to {
        Target::Time => offsets(cluster, places.iter().cloned(), asked.at).await?,
        _ => BTreeMap::new(),
    };
    // A failed search for the time must not pass for "no record since then", which moves the group to the end.
    if asked.to == Target::Time
        && let Some(place) = ends.keys().find(|place| !since.contains_key(place))
    {
        return Err(Fault::unavailable(format!(
            "{place} has not told its offset at that time. Try again."
        )));
    }

    let new: BTreeMap<_, _> = places
        .into_iter()
        .filter_map(|place| {
            let bounds = (*begins.get(&place)?, *ends.get(&place)?);
            let old = old.get(&place).map(|commit| commit.offset);
            // The offset that the user's choice `to` gives, kept within the partition's bounds.
            let offset = target(asked.to, asked.at, old, bounds, since.get(&place).copied());
            Some((place, offset))
        })
        .collect_map();

    if asked.apply && !new.is_empty() {
        commit(cluster, &asked.group, &Committer::default(), &new).await?;
    }
    let rows = new.iter().map(|(place, offset)| {
        let old = old.get(place).map(|commit| commit.offset);
        json!({"topic": place.topic, "partition": place.partition, "old": old, "new": offset})
    });
    Ok(json!({"offsets": rows.collect::<Vec<_>>()}))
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
