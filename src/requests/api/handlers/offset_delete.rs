//! OffsetDelete (47), version 0: deletes offsets of topics that a group no longer reads (KIP-496).
//!
//! GROUP_SUBSCRIBED_TO_TOPIC: members still read the topic. GROUP_ID_NOT_FOUND and NON_EMPTY_GROUP: errors of the whole
//! request.

use std::collections::HashMap;

use crate::api::context::Call;
use crate::api::permissions;
use vltava_groups::request::{GroupReply, GroupRequest};
use vltava_metadata::Image;
use vltava_protocol::error::ErrorCode;
use vltava_protocol::wire::messages::offset_delete::{
    OffsetDeleteRequest, OffsetDeleteRequestTopic, OffsetDeleteResponse,
    OffsetDeleteResponsePartition, OffsetDeleteResponseTopic,
};

/// Has the group coordinator delete the offsets of the partitions that exist, and whose topics the
/// caller may read.
pub(crate) async fn handle(
    call: Call,
    mut request: OffsetDeleteRequest,
) -> Result<OffsetDeleteResponse, ErrorCode> {
    call.check(&permissions::OFFSET_DELETE, &request.group_id).await?;

    let mut refused = Vec::new();
    let image = call.context.image();
    for mut topic in std::mem::take(&mut request.topics) {
        let granted = call.check(&permissions::OFFSET_DELETE_TOPIC, &topic.name).await;
        refused.extend(remove_refused(&image, granted, &mut topic));
        if !topic.partitions.is_empty() {
            request.topics.push(topic);
        }
    }

    let group_id = request.group_id.clone();
    let delete = call.signed(GroupRequest::DeleteOffsets(request));
    match call.context.groups.ask(&group_id, delete).await? {
        GroupReply::DeleteOffsets(response) if response.error_code != 0 => Ok(response),
        GroupReply::DeleteOffsets(response) => Ok(merge(refused, response)),
        _ => Err(ErrorCode::UnknownServerError),
    }
}

/// Removes from `topic` the partitions that do not exist, or all if the permission is not
/// `granted`. Returns their errors.
fn remove_refused(
    image: &Image,
    granted: Result<(), ErrorCode>,
    topic: &mut OffsetDeleteRequestTopic,
) -> Option<OffsetDeleteResponseTopic> {
    // Without the permission the topic is treated as missing, so that all partitions are removed.
    let (existing, code) = match granted {
        Ok(()) => (image.topics.by_name(&topic.name), ErrorCode::UnknownTopicOrPartition),
        Err(code) => (None, code),
    };
    let partitions: Vec<_> = topic
        .partitions
        .extract_if(.., |partition| {
            existing.is_none_or(|existing| existing.partition(partition.partition_index).is_none())
        })
        .map(|partition| OffsetDeleteResponsePartition {
            partition_index: partition.partition_index,
            error_code: code.code(),
            ..OffsetDeleteResponsePartition::default()
        })
        .collect();

    if partitions.is_empty() {
        return None;
    }
    Some(OffsetDeleteResponseTopic { name: topic.name.clone(), partitions, ..Default::default() })
}

/// Combines the results of deleted and refused partitions, topic by topic.
fn merge(
    refused: Vec<OffsetDeleteResponseTopic>,
    mut response: OffsetDeleteResponse,
) -> OffsetDeleteResponse {
    let deleted = std::mem::replace(&mut response.topics, refused);
    // Collected in reverse, so that the first entry of a repeated name counts.
    let mut indexes: HashMap<_, _> = response
        .topics
        .iter()
        .enumerate()
        .rev()
        .map(|(index, topic)| (topic.name.clone(), index))
        .collect();
    for topic in deleted {
        match indexes.get(&topic.name) {
            Some(&index) => response.topics[index].partitions.extend(topic.partitions),
            None => {
                indexes.insert(topic.name.clone(), response.topics.len());
                response.topics.push(topic);
            }
        }
    }
    response
}
