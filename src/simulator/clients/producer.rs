//! A producer with idempotence and `acks=all`. It sends each batch until it knows that the batch is there.

use std::collections::BTreeMap;

use super::{Client, records};
use vltava_protocol::error::ErrorCode;
use vltava_protocol::types::{Offset, TopicPartition};
use vltava_protocol::wire::messages::init_producer_id::InitProducerIdRequest;

/// The pause between two batches, in milliseconds.
const PAUSE_MS: usize = 600;

/// Produces batches of one to four unique values to random partitions of `tps`, until the run is
/// over. Tells the checker `known` of each acknowledged record, which must never be lost.
pub(super) async fn run(mut client: Client, tps: Vec<TopicPartition>) {
    let Some(producer_id) = new_producer(&mut client).await else { return };
    let mut sequences: BTreeMap<TopicPartition, i32> = BTreeMap::new();
    let mut next_value = 0;
    while !client.is_over() {
        client.rest(PAUSE_MS).await;
        let tp = client.random.choose(&tps).clone();
        let count = 1 + client.random.below(4);
        let name = client.name;
        let values: Vec<_> = (0..count).map(|n| format!("{name}/{}", next_value + n)).collect();
        next_value += count;

        let sequence = sequences.entry(tp.clone()).or_default();
        let Some(offset) = send(&mut client, &tp, &values, producer_id, *sequence).await else {
            return;
        };
        *sequence += count as i32;

        let mut known = client.shared.known.borrow_mut();
        for (offset, value) in (offset..).zip(&values) {
            known.learn(&tp, offset, value, "acknowledged");
        }
        drop(known);
        client.succeeded();
    }
}

/// Asks for a producer id, which must be a new one. None when the run is over.
pub(super) async fn new_producer(client: &mut Client) -> Option<i64> {
    let request = InitProducerIdRequest { transactional_id: None, ..Default::default() };
    while !client.is_over() {
        match client.cluster.ask(&request).await {
            Ok(answer) if answer.error_code == 0 => {
                let id = answer.producer_id;
                if !client.shared.producer_ids.borrow_mut().insert(id) {
                    client
                        .shared
                        .event_log
                        .report_violation(format!("the producer id {id} is used twice"));
                }
                return Some(id);
            }
            _ => client.pause_up_to(200).await,
        }
    }
    None
}

/// Sends one batch until it is acknowledged. Returns its offset, or none if the producer must give up.
async fn send(
    client: &mut Client,
    tp: &TopicPartition,
    values: &[String],
    producer_id: i64,
    sequence: i32,
) -> Option<Offset> {
    // Long keys now and then, so that segments roll.
    let is_large = client.shared.site.features.large_batches && client.random.below(20) == 0;
    let key = vec![0; if is_large { 100_000 } else { 0 }];
    let now = client.clock.now();
    let records = records::write(&key, values, (producer_id, 0, sequence), false, now);
    match client.deliver(tp, records, ErrorCode::is_retriable).await {
        Ok(offset) => Some(offset),
        Err(code) => {
            let name = client.name;
            let text = format!("{name} got {code:?} for {tp}, {values:?}, sequence {sequence}");
            client.shared.event_log.report_violation(text);
            None
        }
    }
}
