//! An idempotent producer that has not got the answers for five batches, and sends them again after a restart of the
//! brokers. Each must be recognized.

use bytes::Bytes;

use super::producer::new_producer;
use super::{Client, records};
use vltava_protocol::error::ErrorCode;
use vltava_protocol::types::TopicPartition;

/// Batches that are in the log, each with its value.
pub(crate) struct Sent(Vec<(String, Bytes)>);

/// Writes five batches of a new producer.
pub(crate) async fn send(client: &mut Client) -> Option<Sent> {
    let id = new_producer(client).await?;
    let now = client.clock.now();
    let batch = |sequence| {
        let value = format!("repeater-{id}/{sequence}");
        let bytes = records::write(&[], [&value], (id, 0, sequence), false, now);
        (value, bytes)
    };
    let sent = Sent((0..5).map(batch).collect());
    deliver(client, &sent).await;
    Some(sent)
}

/// Sends the batches, perhaps again. Then they must get the offsets that they have.
pub(crate) async fn deliver(client: &mut Client, Sent(batches): &Sent) {
    let tp = TopicPartition::new("apples", 0);
    for (value, bytes) in batches {
        match client.deliver(&tp, bytes.clone(), ErrorCode::is_retriable).await {
            Ok(offset) => {
                client.shared.known.borrow_mut().learn(&tp, offset, value, "acknowledged")
            }
            Err(code) => client
                .shared
                .event_log
                .report_violation(format!("{value} is refused with {code:?}")),
        }
    }
}
