//! Saves and restores the start offsets of share groups.
//!
//! A share group has no committed offsets. All records before its start offset are finished, so a
//! restored group that begins there misses no job.

use std::collections::BTreeMap;

use super::manifest::Position;
use super::writing::Moved;
use vltava_client::admin::groups::{alter_share_offsets, share_offsets};
use vltava_client::{ClientError, Cluster};
use vltava_protocol::error::ErrorCode;
use vltava_protocol::types::{Offset, TopicPartition};

/// The errors for a group or a topic that has been deleted.
const GONE: [ErrorCode; 3] =
    [ErrorCode::GroupIdNotFound, ErrorCode::UnknownTopicOrPartition, ErrorCode::UnknownTopicId];

fn is_gone(error: &ClientError) -> bool {
    error.code().is_some_and(|code| GONE.contains(&code))
}

/// The start offsets of a share group. One is negative if the group has not read its partition yet.
pub(super) async fn read(cluster: &mut Cluster, group: &str) -> Result<Vec<Position>, ClientError> {
    let partitions = match share_offsets(cluster, group).await {
        Err(error) if is_gone(&error) => Vec::new(),
        described => described?,
    };

    let mut positions = Vec::new();
    for (TopicPartition { topic, partition }, state) in partitions {
        match ClientError::check(state.error_code, state.error_message) {
            Err(error) if is_gone(&error) => continue,
            checked => checked?,
        }
        let offset = state.start_offset;
        positions.push(Position { topic, partition, offset, metadata: String::new() });
    }
    Ok(positions)
}

/// The start offsets in the restored partitions.
fn translate(
    positions: &[Position],
    moved: &BTreeMap<TopicPartition, Moved>,
) -> BTreeMap<TopicPartition, Offset> {
    // Where the group has not begun, its settings decide where it will.
    let begun = positions.iter().filter(|position| position.offset >= 0);
    let translated = begun.filter_map(|position| {
        let partition = position.topic_partition();
        let offset = moved.get(&partition)?.find(position.offset);
        Some((partition, offset))
    });
    translated.collect()
}

/// Sets a share group's saved `positions`, translated by `moved` to the restored offsets, and reads
/// them back. Returns `false` if the group has no offset in any restored partition.
pub(super) async fn restore(
    cluster: &mut Cluster,
    group: &str,
    positions: &[Position],
    moved: &BTreeMap<TopicPartition, Moved>,
) -> Result<bool, ClientError> {
    let offsets = translate(positions, moved);
    if offsets.is_empty() {
        return Ok(false);
    }

    // A new cluster creates the topic for the groups' state only now, so partitions fail at first.
    let stored = cluster.retry(async |cluster| {
        if let Some((_, error)) = alter_share_offsets(cluster, group, &offsets).await?.pop() {
            return Err(error);
        }
        read(cluster, group).await
    });
    let stored: BTreeMap<_, _> =
        stored.await?.iter().map(|start| (start.topic_partition(), start.offset)).collect();

    match offsets.iter().find(|(partition, offset)| stored.get(*partition) != Some(*offset)) {
        Some((partition, _)) => Err(ClientError::Protocol(format!(
            "the start offset read back for {partition} differs from the one that was set"
        ))),
        None => Ok(true),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_begun_partitions_of_restored_topics_get_a_start_offset() {
        let at = |topic: &str, partition, offset| Position {
            topic: topic.to_owned(),
            partition,
            offset,
            metadata: String::new(),
        };
        let saved = [at("jobs", 0, 7), at("jobs", 1, -1), at("other", 0, 7)];
        let moved = [0, 1].map(|index| (TopicPartition::new("jobs", index), Moved::default()));
        let expected = BTreeMap::from([(TopicPartition::new("jobs", 0), 0)]);
        assert_eq!(translate(&saved, &moved.into()), expected);
    }
}
