//! Members of a share group that wait for records, or find a backlog.

use std::time::Duration;

use super::dead_letters::GROUP;
use super::harness::with_node;
use super::peer::Peer;
use super::requests::{PRODUCE, batch, produce, produced};
use vltava_protocol::types::{Offset, TopicIdPartition};
use vltava_protocol::wire::messages::share_fetch::{
    FetchPartition, FetchTopic, ShareFetchRequest, ShareFetchResponse,
};
use vltava_runtime::together::together;

const MEMBERS: i64 = 20;

pub(super) fn fetch(
    member: i64,
    id: TopicIdPartition,
    epoch: i32,
    max_wait_ms: i32,
) -> ShareFetchRequest {
    let partition = FetchPartition { partition_index: id.partition, ..Default::default() };
    let topic =
        FetchTopic { topic_id: id.topic_id, partitions: vec![partition], ..Default::default() };
    ShareFetchRequest {
        group_id: Some(GROUP.to_owned()),
        member_id: Some(format!("member-{member}")),
        share_session_epoch: epoch,
        max_wait_ms,
        min_bytes: 1,
        max_records: 1,
        share_acquire_mode: 1,
        topics: if epoch == 0 { vec![topic] } else { Vec::new() },
        ..Default::default()
    }
}

pub(super) fn acquired(response: &ShareFetchResponse) -> Vec<(Offset, Offset)> {
    let partitions = response.responses.iter().flat_map(|topic| &topic.partitions);
    let ranges = partitions.flat_map(|partition| &partition.acquired_records);
    ranges.map(|range| (range.first_offset, range.last_offset)).collect()
}

/// The members' fetches wait far longer than the test may take, so each must be woken for its record.
#[test]
fn each_member_is_woken_for_a_record() {
    with_node(&[], async |node| {
        node.create_topic("jobs", 1).await;
        let id = node.initialize_share(GROUP, "jobs", 0, 1).await;
        for member in 0..MEMBERS {
            let first = node.answer(&fetch(member, id, 0, 0), 2).await;
            assert_eq!((first.error_code, acquired(&first)), (0, Vec::new()));
        }
        let members = together((0..MEMBERS).map(async |member| {
            let answer = node.answer(&fetch(member, id, 1, 600_000), 2).await;
            acquired(&answer)
        }));
        let records = async {
            // One record alone, and then many at once, of which each member takes one.
            for count in [1, usize::try_from(MEMBERS).expect("few") - 1] {
                let values = vec!["job".to_owned(); count];
                let written = node.ask(&produce("jobs", 0, batch(&values, None)), PRODUCE).await;
                assert_eq!(produced(&written.expect("an answer")).error_code, 0);
                tokio::task::yield_now().await;
            }
        };
        let all = async { tokio::join!(members, records).0 };
        let mut all: Vec<_> = tokio::time::timeout(Duration::from_secs(60), all)
            .await
            .expect("nobody waits in vain")
            .into_iter()
            .flatten()
            .collect();
        all.sort_unstable();
        assert_eq!(all, (0..MEMBERS).map(|offset| (offset, offset)).collect::<Vec<_>>());
    });
}

#[test]
fn a_backlog_costs_one_read_and_no_partition_starves() {
    with_node(&[], async |node| {
        node.create_topic("jobs", 4).await;
        let mut ids = Vec::new();
        for partition in 0..4 {
            ids.push(node.initialize_share(GROUP, "jobs", partition, 1).await);
        }
        let mut first = fetch(0, ids[0], 0, 0);
        for id in &ids {
            node.parts.context.share_partitions.open(GROUP, *id).await.expect("it opens");
            let records = batch(&vec!["job".to_owned(); 30], None);
            let written = node.ask(&produce("jobs", id.partition, records), PRODUCE).await;
            assert_eq!(produced(&written.expect("an answer")).error_code, 0);
            let named = FetchPartition { partition_index: id.partition, ..Default::default() };
            first.topics[0].partitions.push(named);
        }
        assert_eq!(acquired(&node.answer(&first, 2).await), [(0, 0)]);
        let reads = || node.parts.context.metrics.fetched_partitions.sum();
        let before = reads();
        let mut taken = Vec::new();
        for epoch in 1..=20 {
            taken.extend(acquired(&node.answer(&fetch(0, ids[0], epoch, 600_000), 2).await));
        }
        assert_eq!((taken.len(), reads() - before), (20, 20));
        assert_eq!(taken.iter().filter(|range| **range == (0, 0)).count(), 3, "{taken:?}");
    });
}
