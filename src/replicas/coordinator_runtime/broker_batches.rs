//! Combines the items that many callers send to other brokers into few requests.
//!
//! One request at a time goes to each broker. Items that arrive meanwhile go together in the next one. So batches grow
//! under load, and a single item does not wait for others. Kafka sends transaction markers and verifications of
//! transactions in the same way.

use std::collections::{HashMap, VecDeque};
use std::sync::Arc;

use parking_lot::Mutex;
use tokio::sync::oneshot;

use super::peers::Peers;
use vltava_protocol::error::ErrorCode;
use vltava_protocol::types::NodeId;
use vltava_protocol::wire::message::Request;
use vltava_runtime::task;

/// The most items in one request.
const BATCH_MAX: usize = 256;
/// The most items that wait for one broker.
const WAITING_MAX: usize = 65_536;

/// A part of a request, with a result of its own.
pub trait BatchItem: Sized + Send + 'static {
    /// The request that carries the items.
    type Request: Request;
    type Result: Send + 'static;

    /// Whether the two items need separate requests, because one response cannot hold a result for each.
    fn conflicts(&self, other: &Self) -> bool;

    /// The request for all `items`.
    fn request(items: &[&Self]) -> Self::Request;

    fn result(&self, response: &<Self::Request as Request>::Response) -> Self::Result;
}

struct Waiting<T: BatchItem> {
    item: T,
    reply: oneshot::Sender<Result<T::Result, ErrorCode>>,
}

struct Queue<T: BatchItem> {
    waiting: VecDeque<Waiting<T>>,
    /// Whether a task is running that sends this queue's items.
    is_served: bool,
}

/// The items of one kind that wait for other brokers.
pub struct BrokerBatches<T: BatchItem> {
    queues: Mutex<HashMap<NodeId, Queue<T>>>,
    peers: Peers,
}

impl<T: BatchItem> BrokerBatches<T> {
    /// Creates empty queues.
    pub fn new(peers: Peers) -> Arc<Self> {
        Arc::new(Self { queues: Mutex::default(), peers })
    }

    /// Sends an item to the broker `node` with the next request.
    ///
    /// # Errors
    /// As [`Peers::ask`], and `NETWORK_EXCEPTION` if too many items wait.
    pub async fn ask(self: &Arc<Self>, node: NodeId, item: T) -> Result<T::Result, ErrorCode> {
        let (reply, result) = oneshot::channel();
        if self.add(node, Waiting { item, reply })? {
            let service = Service { batches: self.clone(), node, is_over: false };
            task::spawn(service.run());
        }
        // The reply channel is dropped if the sending task panics.
        result.await.unwrap_or(Err(ErrorCode::NetworkException))
    }

    /// Adds an item. Returns whether the caller must start a task that serves the queue.
    fn add(&self, node: NodeId, waiting: Waiting<T>) -> Result<bool, ErrorCode> {
        let mut queues = self.queues.lock();
        let queue = queues
            .entry(node)
            .or_insert_with(|| Queue { waiting: VecDeque::new(), is_served: false });
        if queue.waiting.len() >= WAITING_MAX {
            return Err(ErrorCode::NetworkException);
        }
        queue.waiting.push_back(waiting);
        Ok(!std::mem::replace(&mut queue.is_served, true))
    }

    /// Takes the items of the next request to `node`. Returns `None` if no item waits, and marks
    /// the queue as no longer served.
    fn next(&self, node: NodeId) -> Option<Vec<Waiting<T>>> {
        let mut queues = self.queues.lock();
        let queue = queues.get_mut(&node)?;
        let mut batch: Vec<Waiting<T>> = Vec::new();
        while batch.len() < BATCH_MAX
            && let Some(next) = queue.waiting.pop_front()
        {
            if next.reply.is_closed() {
                continue;
            }
            if batch.iter().any(|taken| taken.item.conflicts(&next.item)) {
                queue.waiting.push_front(next);
                break;
            }
            batch.push(next);
        }
        queue.is_served = !batch.is_empty();
        queue.is_served.then_some(batch)
    }
}

/// The task that sends the items of one queue.
struct Service<T: BatchItem> {
    batches: Arc<BrokerBatches<T>>,
    node: NodeId,
    /// Whether the task has ended because the queue was empty.
    is_over: bool,
}

impl<T: BatchItem> Service<T> {
    async fn run(mut self) {
        while let Some(batch) = self.batches.next(self.node) {
            let items: Vec<&T> = batch.iter().map(|waiting| &waiting.item).collect();
            let response = self.batches.peers.ask(self.node, &T::request(&items)).await;
            for Waiting { item, reply } in batch {
                // The caller may have given up.
                let _ = reply.send(match &response {
                    Ok(response) => Ok(item.result(response)),
                    Err(code) => Err(*code),
                });
            }
        }
        self.is_over = true;
    }
}

impl<T: BatchItem> Drop for Service<T> {
    /// A task that panics, or whose thread ends, leaves no caller waiting.
    fn drop(&mut self) {
        if !self.is_over
            && let Some(queue) = self.batches.queues.lock().get_mut(&self.node)
        {
            queue.is_served = false;
            queue.waiting.clear();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use vltava_client::testing;
    use vltava_protocol::wire::api_key::ApiKey;
    use vltava_protocol::wire::messages::write_txn_markers::{
        WritableTxnMarker, WritableTxnMarkerResult, WriteTxnMarkersRequest, WriteTxnMarkersResponse,
    };
    use vltava_runtime::together::together;

    fn marker(producer_id: i64) -> WritableTxnMarker {
        WritableTxnMarker { producer_id, ..Default::default() }
    }

    #[test]
    fn items_queued_for_a_broker_go_in_one_request() {
        actix_rt::System::new().block_on(async {
            let sizes = Arc::new(Mutex::new(Vec::new()));
            let noted = sizes.clone();
            let address = testing::serve(&[(ApiKey::WriteTxnMarkers, 1)], move |asked| {
                let request = asked.read::<WriteTxnMarkersRequest>();
                noted.lock().push(request.markers.len());
                let result = |marker: &WritableTxnMarker| WritableTxnMarkerResult {
                    producer_id: marker.producer_id,
                    ..Default::default()
                };
                let markers = request.markers.iter().map(result).collect();
                let response = WriteTxnMarkersResponse { markers, ..Default::default() };
                asked.answer::<WriteTxnMarkersRequest>(&response)
            });
            let batches = BrokerBatches::new(Peers::with_second(&address.await));
            // The response has one result for each producer, so the last marker needs a request of its own.
            let markers = [1, 2, 3, 4, 4].map(marker);
            let results = together(markers.map(|marker| batches.ask(2, marker))).await;
            for (result, producer_id) in results.into_iter().zip([1, 2, 3, 4, 4]) {
                assert_eq!(
                    result.expect("answered").expect("it is there").producer_id,
                    producer_id
                );
            }
            assert_eq!(*sizes.lock(), [4, 1]);
            let nobody = batches.ask(3, marker(5)).await;
            assert!(nobody.is_err_and(|code| code == ErrorCode::BrokerNotAvailable));
        });
    }
}
