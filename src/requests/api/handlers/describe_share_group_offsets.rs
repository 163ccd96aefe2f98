//! DescribeShareGroupOffsets (90), versions 0-1: where share groups begin to read, and how much is left (KIP-932).
//!
//! v1 adds the lag (KIP-1226). A request without topics gets all of the group. A partition without state has the start
//! offset −1, and so has one whose state cannot be read.

use std::collections::BTreeMap;

use super::share_group_heartbeat::ask;
use crate::api::context::Call;
use crate::api::latest_offsets::latest_offsets;
use crate::api::permissions;
use vltava_groups::share::request::{ShareReply, ShareRequest};
use vltava_protocol::error::ErrorCode;
use vltava_protocol::types::{Offset, PartitionId, TopicId, TopicIdPartition};
use vltava_protocol::wire::messages::describe_share_group_offsets::{
    DescribeShareGroupOffsetsRequest, DescribeShareGroupOffsetsRequestGroup,
    DescribeShareGroupOffsetsRequestTopic, DescribeShareGroupOffsetsResponse,
    DescribeShareGroupOffsetsResponseGroup, DescribeShareGroupOffsetsResponsePartition,
    DescribeShareGroupOffsetsResponseTopic,
};
use vltava_protocol::wire::messages::read_share_group_state_summary::{
    PartitionData, PartitionResult, ReadShareGroupStateSummaryRequest,
    ReadShareGroupStateSummaryResponse, ReadStateSummaryData,
};

/// The start offset of a partition without state, and its lag.
const NONE: Offset = -1;

pub(crate) async fn handle(
    call: Call,
    request: DescribeShareGroupOffsetsRequest,
) -> DescribeShareGroupOffsetsResponse {
    let mut response = DescribeShareGroupOffsetsResponse::default();
    for group in request.groups {
        let mut described = DescribeShareGroupOffsetsResponseGroup {
            group_id: group.group_id.clone(),
            ..DescribeShareGroupOffsetsResponseGroup::default()
        };
        match describe(&call, group).await {
            Ok(topics) => described.topics = topics,
            Err(code) => described.error_code = code.code(),
        }
        response.groups.push(described);
    }
    response
}

/// Describes the offsets of one share group. If the request names no topics, the topics that the
/// caller may not see are left out. If it names such a topic, that topic gets an error.
async fn describe(
    call: &Call,
    group: DescribeShareGroupOffsetsRequestGroup,
) -> Result<Vec<DescribeShareGroupOffsetsResponseTopic>, ErrorCode> {
    if !call.serves_share_groups() {
        return Err(ErrorCode::UnsupportedVersion);
    }
    call.check(&permissions::DESCRIBE_SHARE_OFFSETS, &group.group_id).await?;

    // Sort the topics into those whose state must be read, and those that are answered at once.
    let image = call.context.image();
    let mut to_read: BTreeMap<TopicId, Vec<PartitionId>> = BTreeMap::new();
    let mut stateless = Vec::new();
    if let Some(topics) = &group.topics {
        for topic in topics {
            let name = &topic.topic_name;
            if let Err(code) = call.check(&permissions::DESCRIBE_SHARE_OFFSETS_TOPIC, name).await {
                stateless.push(without_state(topic, code));
            } else if let Some(id) = image.topics.id(name) {
                to_read.entry(id).or_default().extend(&topic.partitions);
            } else {
                // An unknown topic is no error: it only has no offsets.
                stateless.push(without_state(topic, ErrorCode::None));
            }
        }
    } else {
        // The group coordinator knows all partitions that the group has begun to read.
        let request = ShareRequest::Partitions { group_id: group.group_id.clone() };
        let ShareReply::Partitions(topics) = ask(&call.context, &group.group_id, request).await?
        else {
            return Err(ErrorCode::UnknownServerError);
        };
        for (topic, partitions) in topics {
            if let Some(name) = image.topics.name(topic)
                && call.may(&permissions::DESCRIBE_SHARE_OFFSETS_TOPIC, name).await
            {
                to_read.insert(topic, partitions.into_iter().collect());
            }
        }
    }

    if to_read.is_empty() {
        return Ok(stateless);
    }

    // The offsets themselves are stored by the share coordinators.
    let summary =
        call.context.share_persister.summary(summary_request(&group.group_id, to_read)).await;
    let mut topics = answer(call, summary).await;
    topics.extend(stateless);
    Ok(topics)
}

/// The request for the share coordinator's state of these partitions.
pub(super) fn summary_request(
    group_id: &str,
    wanted: impl IntoIterator<Item = (TopicId, Vec<PartitionId>)>,
) -> ReadShareGroupStateSummaryRequest {
    let topics = wanted
        .into_iter()
        .map(|(topic_id, partitions)| {
            let partitions = partitions.into_iter().map(|partition| PartitionData {
                partition,
                leader_epoch: -1,
                ..Default::default()
            });
            ReadStateSummaryData {
                topic_id,
                partitions: partitions.collect(),
                ..Default::default()
            }
        })
        .collect();
    ReadShareGroupStateSummaryRequest { group_id: group_id.into(), topics, ..Default::default() }
}

/// Whether the partition's lag can be computed.
fn is_lag_known(partition: &PartitionResult) -> bool {
    partition.error_code == 0
        && partition.start_offset != NONE
        && partition.delivery_complete_count != -1
}

/// Converts the share coordinator's `summary` for the response. The lags need the partitions'
/// latest offsets, which are asked from their leaders.
async fn answer(
    call: &Call,
    summary: ReadShareGroupStateSummaryResponse,
) -> Vec<DescribeShareGroupOffsetsResponseTopic> {
    let mut with_lag = Vec::new();
    for topic in &summary.results {
        let partitions = topic.partitions.iter().filter(|partition| is_lag_known(partition));
        with_lag.extend(partitions.map(|partition| TopicIdPartition {
            topic_id: topic.topic_id,
            partition: partition.partition,
        }));
    }
    let latest = latest_offsets(call, &with_lag).await;

    let image = call.context.image();
    let mut topics = Vec::with_capacity(summary.results.len());
    for topic in summary.results {
        let partitions = topic.partitions.iter().map(|partition| {
            let id = TopicIdPartition { topic_id: topic.topic_id, partition: partition.partition };
            described(partition, latest.get(&id).copied())
        });
        let name = image.topics.name(topic.topic_id);
        topics.push(DescribeShareGroupOffsetsResponseTopic {
            topic_name: name.map(|name| (**name).into()).unwrap_or_default(),
            topic_id: topic.topic_id,
            partitions: partitions.collect(),
            ..DescribeShareGroupOffsetsResponseTopic::default()
        });
    }
    topics
}

/// Describes one partition. Its lag is the number of offsets from its start offset to `latest`,
/// without those whose delivery is complete.
fn described(
    partition: &PartitionResult,
    latest: Option<Result<Offset, ErrorCode>>,
) -> DescribeShareGroupOffsetsResponsePartition {
    let described = DescribeShareGroupOffsetsResponsePartition {
        partition_index: partition.partition,
        ..DescribeShareGroupOffsetsResponsePartition::default()
    };
    // A state that could not be read is reported as no state, without an error.
    let is_read = partition.error_code == 0;
    let (start_offset, leader_epoch) =
        if is_read { (partition.start_offset, partition.leader_epoch) } else { (NONE, 0) };

    // The lag is -1 if it is unknown. If the partition's leader gave an error instead of its latest
    // offset, the partition gets that error.
    let latest = if is_lag_known(partition) { latest } else { None };
    let lag = match latest {
        None => NONE,
        // Saturate, because an administrator can set the start offset to any number.
        Some(Ok(latest)) => latest
            .saturating_sub(start_offset)
            .saturating_sub(partition.delivery_complete_count.into()),
        Some(Err(code)) => {
            return DescribeShareGroupOffsetsResponsePartition {
                error_code: code.code(),
                error_message: Some(code.message().into()),
                ..described
            };
        }
    };
    DescribeShareGroupOffsetsResponsePartition { start_offset, leader_epoch, lag, ..described }
}

fn without_state(
    topic: &DescribeShareGroupOffsetsRequestTopic,
    code: ErrorCode,
) -> DescribeShareGroupOffsetsResponseTopic {
    let partitions =
        topic.partitions.iter().map(|partition_index| DescribeShareGroupOffsetsResponsePartition {
            partition_index: *partition_index,
            start_offset: NONE,
            error_code: code.code(),
            error_message: (code != ErrorCode::None).then(|| code.message().into()),
            ..DescribeShareGroupOffsetsResponsePartition::default()
        });
    DescribeShareGroupOffsetsResponseTopic {
        topic_name: topic.topic_name.clone(),
        partitions: partitions.collect(),
        ..DescribeShareGroupOffsetsResponseTopic::default()
    }
}
