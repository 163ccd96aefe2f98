//! Backups of a partition that changes meanwhile, against a scripted mock broker.

use std::ops::ControlFlow;
use std::time::Duration;

use super::bucket::Bucket;
use super::copying::PartitionBackup;
use super::place::Place;
use vltava_client::consumer::Chunk;
use vltava_client::offsets::EARLIEST;
use vltava_client::{Cluster, Settings, testing};
use vltava_objects::object_store::Memory;
use vltava_protocol::clock::Clock;
use vltava_protocol::error::ErrorCode;
use vltava_protocol::types::{LeaderEpoch, Offset, TopicPartition};
use vltava_protocol::wire::api_key::ApiKey;
use vltava_protocol::wire::messages::fetch::{
    EpochEndOffset, FetchPartition, FetchRequest, FetchResponse, FetchableTopicResponse,
    PartitionData,
};
use vltava_protocol::wire::messages::metadata::MetadataRequest;
use vltava_protocol::wire::records::BatchBuilder;

/// The mock broker's log of the partition.
struct Log {
    start: Offset,
    end: Offset,
    leader_epoch: LeaderEpoch,
}

/// Answers a fetch, and may change the log. None is an answer without partitions.
type Fetch = fn(&mut Log, &FetchPartition) -> Option<PartitionData>;

fn record(log: &Log, offset: Offset) -> Option<PartitionData> {
    let mut batch =
        BatchBuilder::new().base_offset(offset).partition_leader_epoch(log.leader_epoch);
    batch.append(0, None, None);
    let records = Some(batch.build());
    Some(PartitionData { records, last_stable_offset: log.end, ..Default::default() })
}

fn refusal(code: ErrorCode) -> Option<PartitionData> {
    Some(PartitionData { error_code: code.code(), ..Default::default() })
}

/// The address of a node whose log has the offsets 0 to 2 at first.
async fn serve(fetch: Fetch) -> String {
    let mut log = Log { start: 0, end: 3, leader_epoch: 0 };
    let versions = [(ApiKey::Metadata, 9), (ApiKey::ListOffsets, 6), (ApiKey::Fetch, 12)];
    let address = testing::serve(&versions, move |asked| match asked.key {
        ApiKey::Metadata => {
            let mut metadata = testing::metadata(&[(0, asked.port)], "t", &[0]);
            metadata.topics[0].partitions[0].leader_epoch = log.leader_epoch;
            asked.answer::<MetadataRequest>(&metadata)
        }
        ApiKey::ListOffsets => {
            asked.answer_offsets(|_, time| Ok(if time == EARLIEST { log.start } else { log.end }))
        }
        _ => {
            let found = fetch(&mut log, &asked.read::<FetchRequest>().topics[0].partitions[0]);
            let topic =
                FetchableTopicResponse { partitions: Vec::from_iter(found), ..Default::default() };
            asked.answer::<FetchRequest>(&FetchResponse {
                responses: vec![topic],
                ..Default::default()
            })
        }
    });
    address.await
}

/// Runs a backup against the mock. Returns the offsets in it and the printed lines, or its error.
async fn copy(is_compacted: bool, fetch: Fetch) -> Result<(Vec<Offset>, String), String> {
    let cluster =
        &mut Cluster::new(&serve(fetch).await, Settings::default(), Duration::from_secs(60));
    let place = &Place::Bucket(Bucket::new(Memory::new(Clock::System).store(), true));
    let at = &TopicPartition::new("t", 0);
    let mut lines = String::new();
    let mut offsets = Vec::new();
    let tell = &mut |line: String| lines += &line;
    let folder = "t/0";
    let backup = "monday";
    let progress = None;
    let master = None;
    let copier = PartitionBackup {
        cluster,
        place,
        partition: at,
        folder,
        backup_name: backup,
        progress,
        is_compacted,
        refuses_masked: false,
        master_key: master,
        tell,
    };
    for file in copier.copy(Vec::new(), None).await.map_err(|thrown| thrown.message)?.files {
        let bytes = place.get(&file.name).await.ok().flatten().expect("it is there");
        let read = Chunk::new(at.clone(), 0, bytes.into()).records(|_, record| {
            offsets.push(record.offset);
            ControlFlow::Continue(())
        });
        assert_eq!(read.ok(), Some(file.until));
    }
    Ok((offsets, lines))
}

#[tokio::test]
async fn a_quota_only_delays_a_backup() {
    let copied = copy(false, |log, asked| match std::mem::replace(&mut log.end, 9) {
        3 => None,
        _ => record(log, asked.fetch_offset),
    });
    assert_eq!(copied.await, Ok((vec![0, 1, 2], String::new())));
}

#[tokio::test]
async fn a_value_that_the_cleaner_replaces_meanwhile_is_saved_in_its_new_form() {
    // The record at offset 3 supersedes the record at offset 1.
    let fetch: Fetch = |log, asked| {
        log.end = 4;
        record(log, if asked.fetch_offset == 1 { 2 } else { asked.fetch_offset })
    };
    assert_eq!(copy(true, fetch).await, Ok((vec![0, 2, 3], String::new())));
    assert_eq!(copy(false, fetch).await, Ok((vec![0, 2], String::new())));
}

#[tokio::test]
async fn records_that_retention_deletes_meanwhile_are_reported() {
    let copied = copy(false, |log, asked| match asked.fetch_offset {
        1 => {
            log.start = 2;
            refusal(ErrorCode::OffsetOutOfRange)
        }
        offset => record(log, offset),
    });
    let line = "t-0: offsets 1 to 1 were deleted before they could be backed up";
    assert_eq!(copied.await, Ok((vec![0, 2], line.to_owned())));
}

#[tokio::test]
async fn a_log_that_is_truncated_and_grows_again_fails_the_backup() {
    let copied = copy(false, |log, asked| {
        if asked.fetch_offset == 2 {
            log.leader_epoch = 1;
        }
        if asked.current_leader_epoch == 0 && log.leader_epoch == 1 {
            return refusal(ErrorCode::FencedLeaderEpoch);
        }
        if asked.last_fetched_epoch == 0 {
            let diverging_epoch = EpochEndOffset { epoch: 0, end_offset: 1, ..Default::default() };
            return Some(PartitionData { diverging_epoch, ..Default::default() });
        }
        record(log, asked.fetch_offset)
    });
    assert_eq!(
        copied.await,
        Err("t-0 has lost records during the backup: run it again".to_owned())
    );
}
