//! The producers of a mirrored topic, in the cluster that is its primary. Each acknowledgement goes into the book.

use std::cell::RefCell;
use std::rc::Rc;

use tokio::task::JoinHandle;
use tokio::time::Instant;

use super::transactions::{self, Producer};
use super::{Client, Shared, records};
use crate::client::ClientError;
use crate::client::requests::{PRODUCE, produce};
use crate::error::ErrorCode;
use crate::random::Random;
use crate::sim::regions::book::{Batch, Book, Fate};
use crate::sim::regions::{PARTITIONS, TOPIC};
use crate::types::{Offset, PartitionId, TopicPartition};

/// The names of the producers. The first has idempotence, the others have transactions.
pub(in crate::sim) const NAMES: [&str; 3] = ["writer", "teller-1", "teller-2"];
/// The id of the idempotent producer in every cluster, so that it always collides. No run uses up a block of ids.
const PRODUCER_ID: i64 = 999;
/// The pauses between two batches, between two transactions and within one, in milliseconds.
const PAUSE_MS: usize = 900;
const CLOSED_MS: usize = 2_500;
const OPEN_MS: usize = 900;

/// Starts all producers. They write until the clients of `shared` are over.
pub(in crate::sim) fn start(
    random: &mut Random,
    shared: &Shared,
    book: &Rc<RefCell<Book>>,
) -> Vec<JoinHandle<()>> {
    shared.is_over.set(false);
    let [first, second, third] = NAMES.map(|name| Client::new(name, random.next_u64(), shared));
    vec![
        actix_rt::spawn(write(first, book.clone())),
        actix_rt::spawn(transact(second, book.clone())),
        actix_rt::spawn(transact(third, book.clone())),
    ]
}

/// Sends one record without idempotence, once. Returns the answer's code, if there is an answer.
pub(in crate::sim) async fn intrude(client: &mut Client, value: String) -> Option<ErrorCode> {
    let place = any_place(client);
    let batch = records::write(&[], [value], (-1, -1, -1), false, client.clock.now());
    let request = produce(TOPIC, place.partition, batch);
    client.cluster.forget_leader(&place);
    let answer = client.ask_leader(&place, &request, PRODUCE).await.ok()?;
    ErrorCode::from_code(answer.responses[0].partition_responses[0].error_code)
}

fn any_place(client: &mut Client) -> TopicPartition {
    TopicPartition::new(TOPIC, client.random.below(PARTITIONS as usize) as PartitionId)
}

/// Produces with idempotence, from epoch 0 and sequence 0 on.
async fn write(mut client: Client, book: Rc<RefCell<Book>>) {
    let (mut epoch, mut sequences) = (0, [0; PARTITIONS as usize]);
    while !client.is_over() {
        let place = any_place(&mut client);
        let batch = book.borrow_mut().draft(PRODUCER_ID, 1 + client.random.below(3));
        let sequence = &mut sequences[place.partition as usize];
        let Some(offset) = send(&mut client, &place, &batch, (epoch, *sequence)).await else {
            return;
        };
        *sequence += batch.values.len() as i32;
        book.borrow_mut().enter((place.partition, offset), batch, Fate::Visible, Instant::now());
        client.succeeded();
        if client.random.below(40) == 0 {
            // Real producers do so after some errors (KIP-360). This epoch must not fence one of the other cluster.
            (epoch, sequences) = (epoch + 1, [0; PARTITIONS as usize]);
        }
        client.pause(PAUSE_MS).await;
    }
}

/// Sends one batch until it is acknowledged. Returns its offset, or none after a finding.
async fn send(
    client: &mut Client,
    place: &TopicPartition,
    batch: &Batch,
    (epoch, sequence): (i16, i32),
) -> Option<Offset> {
    let producer = (batch.producer_id, epoch, sequence);
    let bytes = records::write(&[], &batch.values, producer, false, client.clock.now());
    let request = produce(TOPIC, place.partition, bytes);
    loop {
        if let Ok(answer) = client.ask_leader(place, &request, PRODUCE).await {
            let told = &answer.responses[0].partition_responses[0];
            match ErrorCode::from_code(told.error_code) {
                Some(ErrorCode::None) => return Some(told.base_offset),
                // The leader may not have heard yet that the mirror is stopped.
                Some(code) if code.is_retriable() || code == ErrorCode::PolicyViolation => {}
                code => {
                    client.shared.diary.find(format!(
                        "a producer is told {code:?} for {place}, epoch {epoch}, sequence {sequence}"
                    ));
                    return None;
                }
            }
        }
        client.cluster.forget_leader(place);
        client.pause(200).await;
    }
}

/// Writes to the first partition in transactions. None stays open unless the task is aborted.
async fn transact(mut client: Client, book: Rc<RefCell<Book>>) {
    loop {
        client.pause(200).await;
        let Ok(mut producer) = transactions::begin(&mut client).await else { continue };
        loop {
            if client.is_over() {
                return;
            }
            let Ok(next) = transaction(&mut client, producer, &book).await else { break };
            producer = next;
            client.succeeded();
            client.pause(CLOSED_MS).await;
        }
    }
}

/// One transaction. Returns the id and the epoch of the next one.
async fn transaction(
    client: &mut Client,
    (id, epoch): Producer,
    book: &RefCell<Book>,
) -> Result<Producer, ClientError> {
    let (mut places, mut sequence) = (Vec::new(), 0);
    for _ in 0..=client.random.below(2) {
        let batch = book.borrow_mut().draft(id, 1 + client.random.below(3));
        let now = client.clock.now();
        let bytes = records::write(&[], &batch.values, (id, epoch, sequence), true, now);
        let offset = transactions::write(client, TOPIC, bytes).await?;
        sequence += batch.values.len() as i32;
        book.borrow_mut().enter((0, offset), batch, Fate::Hidden, Instant::now());
        places.push((0, offset));
        client.pause(OPEN_MS).await;
    }
    let commits = client.random.below(3) > 0;
    if commits {
        book.borrow_mut().decide(&places, Fate::Unknown);
    }
    let request = transactions::ending(client, (id, epoch), commits);
    let next = transactions::end(client, &request).await?;
    if commits {
        book.borrow_mut().decide(&places, Fate::Visible);
    }
    Ok(next)
}
