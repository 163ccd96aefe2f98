//! Markers of transactions, as items of the requests that `broker_batches` sends to other brokers.

use super::broker_batches::BatchItem;
use vltava_protocol::wire::messages::write_txn_markers::{
    WritableTxnMarker, WritableTxnMarkerResult, WriteTxnMarkersRequest, WriteTxnMarkersResponse,
};

impl BatchItem for WritableTxnMarker {
    type Request = WriteTxnMarkersRequest;
    /// The result for this marker's producer; none if the response does not mention the producer.
    type Result = Option<WritableTxnMarkerResult>;

    /// Markers of one producer need separate requests, because results are grouped by producer id.
    fn conflicts(&self, other: &Self) -> bool {
        self.producer_id == other.producer_id
    }

    fn request(items: &[&Self]) -> WriteTxnMarkersRequest {
        let markers = items.iter().map(|marker| (*marker).clone()).collect();
        WriteTxnMarkersRequest { markers, ..Default::default() }
    }

    fn result(&self, response: &WriteTxnMarkersResponse) -> Option<WritableTxnMarkerResult> {
        response.markers.iter().find(|result| result.producer_id == self.producer_id).cloned()
    }
}
