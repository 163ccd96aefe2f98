//! OffsetDelete (47), version 0: deletes offsets of topics that a group no longer reads (KIP-496).
//!
//! GROUP_SUBSCRIBED_TO_TOPIC: members still read the topic. GROUP_ID_NOT_FOUND and NON_EMPTY_GROUP: errors of the whole
//! request.

use std::collections::HashMap;

use crate::api::context::Call;
use crate::api::{permissions, undo};
use vltava_groups::request::{GroupReply, GroupRequest};
use vltava_metadata::Image;
use vltava_protocol::error::ErrorCode;
use vltava_protocol::wire::messages::offset_delete::{
    OffsetDeleteRequest, OffsetDeleteRequestTopic, OffsetDeleteResponse,
    OffsetDeleteResponsePartition, OffsetDeleteResponseTopic,
};

pub(crate) async fn handle(
    call: Call,
    mut request: OffsetDeleteRequest,
) -> Result<OffsetDeleteResponse, ErrorCode> {
    call.check(&permissions::OFFSET_DELETE, &request.group_id).await?;
    let mut refused = Vec::new();
    let image = call.context.image();
    for mut topic in std::mem::take(&mut request.topics) {
        let granted = call.check(&permissions::OFFSET_DELETE_TOPIC, &topic.name).await;
        refused.extend(sift(&image, granted, &mut topic));
        if !topic.partitions.is_empty() {
            request.topics.push(topic);
        }
    }
    let group_id = request.group_id.clone();
    let asked = undo::signed(&call, GroupRequest::DeleteOffsets(request), false);
    match call.context.groups.ask(&group_id, asked).await? {
        GroupReply::DeleteOffsets(response) if response.error_code != 0 => Ok(response),
        GroupReply::DeleteOffsets(response) => Ok(merge(refused, response)),
        _ => Err(ErrorCode::UnknownServerError),
    }
}

/// Removes the partitions that do not exist or may not be changed. Returns their errors.
fn sift(
    image: &Image,
    granted: Result<(), ErrorCode>,
    topic: &mut OffsetDeleteRequestTopic,
) -> Option<OffsetDeleteResponseTopic> {
    let code = granted.err().unwrap_or(ErrorCode::UnknownTopicOrPartition);
    let known = image.topics.by_name(&topic.name).filter(|_| granted.is_ok());
    let gone = topic.partitions.extract_if(.., |partition| {
        known.is_none_or(|known| known.partition(partition.partition_index).is_none())
    });
    let refuse = |partition_index| OffsetDeleteResponsePartition {
        partition_index,
        error_code: code.code(),
        ..OffsetDeleteResponsePartition::default()
    };
    let partitions: Vec<_> = gone.map(|partition| refuse(partition.partition_index)).collect();
    let name = topic.name.clone();
    (!partitions.is_empty()).then(|| OffsetDeleteResponseTopic {
        name,
        partitions,
        ..Default::default()
    })
}

/// Combines the results of deleted and refused partitions, topic by topic.
fn merge(
    refused: Vec<OffsetDeleteResponseTopic>,
    mut response: OffsetDeleteResponse,
) -> OffsetDeleteResponse {
    let deleted = std::mem::replace(&mut response.topics, refused);
    let refused = response.topics.iter().enumerate().rev();
    let mut places: HashMap<_, _> = refused.map(|(at, topic)| (topic.name.clone(), at)).collect();
    for topic in deleted {
        match places.get(&topic.name) {
            Some(&at) => response.topics[at].partitions.extend(topic.partitions),
            None => {
                places.insert(topic.name.clone(), response.topics.len());
                response.topics.push(topic);
            }
        }
    }
    response
}
