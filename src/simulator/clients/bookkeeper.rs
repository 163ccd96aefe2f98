//! A simulated client that writes values and tombstones for a few keys to the compacted topic, in
//! transactions of which many abort. It tells the [`crate::ledger`], the model of that topic's
//! expected content, what it commits.

use super::transactions::{self, Producer};
use super::{Client, LEDGER};
use crate::counts::Event;
use crate::ledger::Entry;
use vltava_client::ClientError;
use vltava_protocol::wire::records::BatchBuilder;

/// The pause between two transactions, in milliseconds.
const PAUSE_MS: usize = 1_600;
/// The pause within a transaction, in milliseconds: those of two clients overlap, and span segments.
const OPEN_MS: usize = 400;
/// The number of keys. The higher ones are rare, so that their last values are in old segments.
const KEYS: usize = 24;

/// Writes until the run is over. No transaction stays open.
pub(super) async fn run(mut client: Client) {
    let mut next_value = 0;
    loop {
        client.pause_up_to(200).await;
        let Ok(mut producer) = transactions::begin(&mut client).await else { continue };
        if client.is_over() {
            return;
        }
        while !client.is_over() {
            client.pause_up_to(PAUSE_MS).await;
            let Ok(next) = run_transaction(&mut client, producer, &mut next_value).await else {
                break;
            };
            producer = next;
            client.succeeded();
        }
    }
}

/// Runs one transaction of one or two batches, and commits or aborts it. Returns the producer id
/// and epoch for the next transaction. `next_value` numbers the values, so that each is unique.
async fn run_transaction(
    client: &mut Client,
    producer: Producer,
    next_value: &mut u64,
) -> Result<Producer, ClientError> {
    let mut entries = Vec::new();
    for _ in 0..=client.random.below(2) {
        // Each transaction has a new producer epoch, so its sequence numbers begin at 0.
        let sequence = entries.len() as i32;
        entries.extend(write(client, producer, sequence, next_value).await?);
        client.pause_up_to(OPEN_MS).await;
    }

    let commits = client.random.below(5) < 3;
    // Tell the model before the commit is sent: a reader may see the records before the response
    // comes.
    let transaction_number =
        if commits { Some(client.shared.ledger.borrow_mut().expect_commit(entries)) } else { None };
    let sends_end_txn = commits || client.random.below(4) > 0;
    let next_producer = if sends_end_txn {
        transactions::end(client, &transactions::end_request(client, producer, commits)).await?
    } else {
        // Initialize the producer again, as after a restart of the client. The coordinator then
        // aborts the transaction.
        transactions::begin(client).await?
    };

    if let Some(transaction_number) = transaction_number {
        client.shared.ledger.borrow_mut().confirm(transaction_number);
    }
    client.shared.event_log.count(if commits { Event::Commit } else { Event::Abort }, 1);
    Ok(next_producer)
}

/// Writes one batch of one to three random records, and returns them with their offsets. A
/// tombstone is returned with the empty value.
async fn write(
    client: &mut Client,
    producer: Producer,
    sequence: i32,
    next_value: &mut u64,
) -> Result<Vec<Entry>, ClientError> {
    let (id, epoch) = producer;
    let mut batch = BatchBuilder::new().producer(id, epoch, sequence).transactional(true);
    let mut records = Vec::new();
    // With the feature `tombstones` there are four times as many keys and tombstones.
    let factor = if client.shared.site.features.tombstones { 4 } else { 1 };
    for _ in 0..=client.random.below(3) {
        // The first draw limits the second, so that high keys are rare.
        let key_limit = 1 + client.random.below(factor * KEYS);
        let key = client.random.below(key_limit) as u8;
        *next_value += 1;
        let is_tombstone = client.random.below(10) < factor;
        let value = if is_tombstone { None } else { Some(format!("{}/{next_value}", client.name)) };
        batch.append(client.clock.now(), Some(&[key]), value.as_deref().map(str::as_bytes));
        records.push((key, value.unwrap_or_default()));
    }

    let first_offset = transactions::write(client, LEDGER, batch.build()).await?;
    Ok((first_offset..)
        .zip(records)
        .map(|(offset, (key, value))| Entry { offset, key, value })
        .collect())
}
