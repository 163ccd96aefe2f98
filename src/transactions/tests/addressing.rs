//! The outcome of a transaction's markers for the responses that partition leaders may give.

use crate::addressing::apply_response;
use crate::request::Markers;
use vltava_protocol::error::ErrorCode;
use vltava_protocol::wire::messages::write_txn_markers::{
    WritableTxnMarkerPartitionResult, WritableTxnMarkerResult, WritableTxnMarkerTopicResult,
    WriteTxnMarkersResponse,
};

fn answer(codes: &[ErrorCode]) -> WriteTxnMarkersResponse {
    let partition = |(index, code): (usize, &ErrorCode)| WritableTxnMarkerPartitionResult {
        partition_index: index as i32,
        error_code: code.code(),
        ..Default::default()
    };
    let topic = WritableTxnMarkerTopicResult {
        name: "t".into(),
        partitions: codes.iter().enumerate().map(partition).collect(),
        ..Default::default()
    };
    let marker =
        WritableTxnMarkerResult { producer_id: 7, topics: vec![topic], ..Default::default() };
    WriteTxnMarkersResponse { markers: vec![marker], ..Default::default() }
}

#[test]
fn a_partition_that_refuses_keeps_no_other_from_its_marker() {
    let mut open = [Markers {
        transactional_id: "id".into(),
        producer_id: 7,
        producer_epoch: 0,
        committed: true,
        client_version: 2,
        partitions: [("t".into(), [0, 1, 2].into())].into(),
        asked: [].into(),
        is_refused: false,
    }];
    use ErrorCode::{InvalidProducerEpoch, None, NotLeaderOrFollower};
    assert_eq!(
        apply_response(&mut open, &answer(&[None, InvalidProducerEpoch, NotLeaderOrFollower])),
        1
    );
    assert_eq!(open[0].partitions, [("t".into(), [2].into())].into());
    assert!(open[0].is_refused);
}
