//! Explains why a fetch returns no records although its offset is below the partition's end.
//!
//! Usually the records are only delayed: by remote storage, a shared object, or a quota. Rarely the log has an offset
//! gap that no batch spans. Only the broker knows which. A reader asks with an empty tagged field in its request, and
//! the broker answers with a tagged field in the partition's response. Other clients get the same bytes as from Kafka.

use crate::admin::settings::{self, Scope, TOPIC};
use crate::partition::missing;
use crate::{ClientError, Connection, offsets};
use vltava_protocol::extensions::tag::GAP;
use vltava_protocol::types::{Millis, Offset, TopicPartition};
use vltava_protocol::wire::messages::fetch::{FetchRequest, PartitionData};
use vltava_protocol::wire::messages::list_offsets::ListOffsetsRequest;

/// The first version of Fetch that can have the tagged fields.
const TAGS_VERSION_MIN: i16 = 12;
/// The timestamp that means the beginning of a local log, and the first version of ListOffsets that has it.
const EARLIEST_LOCAL: (Millis, i16) = (-4, 8);
const DISKLESS: &str = "diskless.enable";

/// Adds the tagged field that asks the broker why a partition returns no records.
pub fn ask(request: &mut FetchRequest, version: i16) {
    if version >= TAGS_VERSION_MIN {
        request.unknown_tags.push(GAP, &[]);
    }
}

/// Whether a fetch request asks the broker why partitions return no records.
pub fn is_asked(request: &FetchRequest) -> bool {
    request.unknown_tags.get(GAP).is_some()
}

/// Adds the broker's answer: no records exist from the fetch offset to `end`. If records are only delayed, `end` is the
/// fetch offset.
pub fn attach(partition: &mut PartitionData, end: Offset) {
    partition.unknown_tags.push(GAP, &end.to_be_bytes());
}

/// The broker's answer, if it has given one.
pub fn attached(partition: &PartitionData) -> Option<Offset> {
    Some(Offset::from_be_bytes(partition.unknown_tags.get(GAP)?.try_into().ok()?))
}

/// Returns the offset at which to resume after `answer`, an empty response to a fetch at
/// `wanted.start`. `wanted.end` is the partition's end for this reader, according to `answer`. A
/// result of `wanted.start` means that the records are only delayed, and the fetch must be
/// repeated.
///
/// Kafka and earlier Vltava releases send no tagged field about gaps. They never hold back records on their local disk,
/// so the gap is skipped if the leader confirms that the fetch offset is in a local log.
pub async fn next_offset(
    leader: &Connection,
    partition: &TopicPartition,
    wanted: std::ops::Range<Offset>,
    answer: &PartitionData,
) -> Result<Offset, ClientError> {
    if wanted.is_empty() {
        return Ok(wanted.start);
    }
    if let Some(end) = attached(answer) {
        return Ok(end.clamp(wanted.start, wanted.end));
    }

    let may_wait = is_remote(leader, partition, wanted.start).await?
        || may_be_diskless(leader, partition).await?;
    Ok(if may_wait { wanted.start } else { wanted.end })
}

/// Whether the leader has the record at `offset` only in remote storage.
async fn is_remote(
    leader: &Connection,
    partition: &TopicPartition,
    offset: Offset,
) -> Result<bool, ClientError> {
    let (timestamp, since_version) = EARLIEST_LOCAL;
    if leader.version_of::<ListOffsetsRequest>()? < since_version {
        return Ok(false);
    }
    let response = leader.ask(&offsets::request([(partition.into(), timestamp)])).await?;
    let (_, local_start) = offsets::listed(response).next().ok_or_else(missing)?;
    Ok(offset < local_start?)
}

/// Whether the topic may be diskless: false only if the leader returns its settings and they say it is not.
async fn may_be_diskless(
    leader: &Connection,
    partition: &TopicPartition,
) -> Result<bool, ClientError> {
    let request = settings::describe_request(TOPIC, [&partition.topic], Scope::Keys(&[DISKLESS]));
    let Ok(configs) = settings::described(leader.ask(&request).await?) else { return Ok(true) };
    let setting = configs.iter().find(|config| config.name == DISKLESS);
    Ok(setting.is_some_and(|setting| setting.value.as_deref() != Some("false")))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Settings, testing};
    use vltava_protocol::wire::api_key::ApiKey;
    use vltava_protocol::wire::messages::describe_configs::{
        DescribeConfigsRequest, DescribeConfigsResourceResult, DescribeConfigsResponse,
        DescribeConfigsResult,
    };

    /// Runs `next_offset` on an empty response for 5..9, with a mock leader's local start and [`DISKLESS`] value.
    async fn next(
        told: Option<Offset>,
        offset: Offset,
        diskless: Result<Option<&'static str>, i16>,
    ) -> Offset {
        let versions = [(ApiKey::ListOffsets, 8), (ApiKey::DescribeConfigs, 4)];
        let address = testing::serve(&versions, move |asked| {
            if asked.key == ApiKey::ListOffsets {
                return asked.answer_offsets(|_, _| Ok(offset));
            }
            let setting = diskless.ok().flatten().map(|value| DescribeConfigsResourceResult {
                name: DISKLESS.to_owned(),
                value: Some(value.to_owned()),
                ..Default::default()
            });
            let error_code = diskless.err().unwrap_or(0);
            let configs = Vec::from_iter(setting);
            let results = vec![DescribeConfigsResult { error_code, configs, ..Default::default() }];
            let answer = DescribeConfigsResponse { results, ..Default::default() };
            asked.answer::<DescribeConfigsRequest>(&answer)
        });
        let leader = Connection::open(&address.await, Settings::default()).await.expect("it runs");
        let mut answer = PartitionData::default();
        told.into_iter().for_each(|end| attach(&mut answer, end));
        next_offset(&leader, &TopicPartition::new("t", 0), 5..9, &answer).await.expect("an answer")
    }

    #[tokio::test]
    async fn the_brokers_tagged_field_decides() {
        assert_eq!(next(Some(5), 0, Ok(None)).await, 5);
        assert_eq!(next(Some(7), 8, Ok(Some("true"))).await, 7);
        assert_eq!(next(Some(99), 0, Ok(None)).await, 9);
    }

    #[tokio::test]
    async fn other_brokers_have_gaps_only_in_local_logs() {
        assert_eq!(next(None, 0, Ok(None)).await, 9, "Kafka");
        assert_eq!(next(None, 5, Ok(Some("false"))).await, 9);
        assert_eq!(next(None, 6, Ok(None)).await, 5, "remote storage");
        assert_eq!(next(None, 0, Ok(Some("true"))).await, 5);
        assert_eq!(next(None, 0, Err(29)).await, 5, "the settings are not shown");
    }
}
