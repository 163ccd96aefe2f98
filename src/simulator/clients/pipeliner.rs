//! Short-lived producers with idempotence and `acks=all`, which have several batches in flight.
//!
//! They report delivery as librdkafka does: a batch that succeeds confirms all earlier ones, whatever their own
//! responses said, because a broker takes a producer's batches only in their order.

use std::cell::RefCell;
use std::collections::VecDeque;
use std::rc::Rc;

use bytes::Bytes;

use super::producer::new_producer;
use super::{Client, records};
use crate::counts::Event;
use crate::disasters::Receipts;
use vltava_client::requests::{PRODUCE, produce, produced};
use vltava_protocol::error::ErrorCode;
use vltava_protocol::types::{Offset, TopicPartition};

/// The most batches in flight that idempotence allows.
const IN_FLIGHT_MAX: usize = 5;
/// The pause between two batches in flight, and after their delivery, in milliseconds.
const GAP_MS: usize = 300;
const PAUSE_MS: usize = 1_500;

/// A batch of one record.
struct Batch {
    sequence: i32,
    value: String,
    bytes: Bytes,
}

/// Writes to `tp` with one producer after the other, until the run is over.
pub(crate) async fn run(mut client: Client, tp: TopicPartition, receipts: Rc<RefCell<Receipts>>) {
    while let Some(id) = new_producer(&mut client).await {
        let mut sequences = 0..;
        for _ in 0..=client.random.below(2) {
            let count = 2 + client.random.below(IN_FLIGHT_MAX - 1);
            let now = client.clock.now();
            let batches = sequences.by_ref().take(count).map(|sequence| {
                let value = format!("{id}/{sequence}");
                let bytes = records::write(&[], [&value], (id, 0, sequence), false, now);
                Batch { sequence, value, bytes }
            });
            if let Err(code) = deliver(&mut client, &tp, batches.collect(), &receipts).await {
                receipts.borrow().give_up(&tp, id, code);
                break;
            }
            client.pause_up_to(PAUSE_MS).await;
        }
    }
}

/// Sends `batches` until all count as delivered, or the oldest is refused for good. Adds each
/// delivered record to `receipts`, the list of records that the cluster must still have in the end.
async fn deliver(
    client: &mut Client,
    tp: &TopicPartition,
    mut batches: VecDeque<Batch>,
    receipts: &RefCell<Receipts>,
) -> Result<(), ErrorCode> {
    loop {
        // `losses` counts the disasters that have destroyed records so far. It is read just before
        // the batches are sent, because only a later disaster can excuse their loss.
        let mut losses = 0;
        let answers = send(client, tp, &batches, || losses = receipts.borrow().losses()).await;
        // Count the risky case: a producer's very first batch is refused while later ones are in
        // flight.
        let is_first_batch = batches[0].sequence == 0;
        if is_first_batch && answers.len() > 1 && answers[0].is_err() {
            client.shared.event_log.count(Event::RefusedFirstBatch, 1);
        }

        // A batch that succeeds confirms all earlier ones.
        let delivered = answers.iter().rposition(Result::is_ok).map_or(0, |last| last + 1);
        for (batch, answer) in batches.drain(..delivered).zip(&answers) {
            receipts.borrow_mut().add(tp, batch.value, answer.ok(), losses);
            client.succeeded();
        }

        // Look at the answer for the oldest batch that is not delivered yet.
        match answers.get(delivered) {
            Some(Err(code)) if !code.is_retriable() => return Err(*code),
            _ if batches.is_empty() => return Ok(()),
            _ => client.cluster.forget_leader(tp),
        }
        // Wait longer if the leader has not answered at all.
        client.pause_up_to(if answers.is_empty() { PAUSE_MS / 2 } else { GAP_MS / 3 }).await;
    }
}

/// Sends all `batches` before it reads a response. Returns the offset or the error of each, up to
/// the first response that does not come. Calls `on_connected` just before the first batch is sent.
async fn send(
    client: &mut Client,
    tp: &TopicPartition,
    batches: &VecDeque<Batch>,
    on_connected: impl FnOnce(),
) -> Vec<Result<Offset, ErrorCode>> {
    let mut in_flight = Vec::new();
    let mut answers = Vec::new();
    let Ok(leader) = client.cluster.find_leader(tp).await else { return answers };
    let Ok(connection) = client.cluster.node(leader).await else { return answers };
    on_connected();

    for batch in batches {
        if !in_flight.is_empty() {
            client.pause_up_to(GAP_MS).await;
        }
        let request = produce(&tp.topic, tp.partition, batch.bytes.clone());
        let Ok(answer) = connection.start(&request, PRODUCE) else { break };
        in_flight.push(answer);
    }

    for answer in in_flight {
        let Ok(answer) = answer.wait().await else { break };
        let partition = produced(&answer);
        answers.push(match ErrorCode::from_code(partition.error_code) {
            Some(ErrorCode::None) => Ok(partition.base_offset),
            code => Err(code.unwrap_or(ErrorCode::UnknownServerError)),
        });
    }
    answers
}
