//! The producers of a mirrored topic, in the cluster that is its primary. Each acknowledgement is recorded in the
//! `Book`.

use std::cell::RefCell;
use std::rc::Rc;

use tokio::task::JoinHandle;
use tokio::time::Instant;

use super::transactions::{self, Producer};
use super::{Client, Shared, records};
use crate::regions::book::{Batch, BatchPosition, Book, Fate};
use crate::regions::{PARTITIONS, TOPIC};
use vltava_client::ClientError;
use vltava_protocol::error::ErrorCode;
use vltava_protocol::random::Random;
use vltava_protocol::types::{Offset, PartitionId, TopicPartition};
use vltava_runtime::task;

/// The names of the producers. The first has idempotence, the others have transactions.
pub(crate) const NAMES: [&str; 3] = ["writer", "teller-1", "teller-2"];
/// The id of the idempotent producer in every cluster, so that it always collides. No run uses up a block of ids.
/// A producer that follows another one in the same cluster has the next lower id.
const PRODUCER_ID: i64 = 999;
/// The pauses between two batches, between two transactions and within one, in milliseconds.
const PAUSE_MS: usize = 900;
const CLOSED_MS: usize = 2_500;
const OPEN_MS: usize = 900;

/// Starts all producers, after `earlier` others in this cluster. They write until the clients of `shared` are over.
pub(crate) fn start(
    random: &mut Random,
    shared: &Shared,
    book: &Rc<RefCell<Book>>,
    earlier: i64,
) -> Vec<JoinHandle<()>> {
    shared.is_over.set(false);
    let [first, second, third] = NAMES.map(|name| Client::new(name, random.next_u64(), shared));
    vec![
        task::spawn(write(first, PRODUCER_ID - earlier, book.clone())),
        task::spawn(transact(second, book.clone())),
        task::spawn(transact(third, book.clone())),
    ]
}

/// Tries once to write a record without idempotence to a topic that should refuse it. Returns the
/// response's code, if there is a response.
pub(crate) async fn intrude(client: &mut Client, value: String) -> Option<ErrorCode> {
    let tp = random_partition(client);
    let batch = records::write(&[], [value], (-1, -1, -1), false, client.clock.now());
    client.cluster.forget_leader(&tp);
    Some(client.produce(&tp, batch).await?.err().unwrap_or(ErrorCode::None))
}

/// Sends a batch without idempotence, once. Returns its offset if it is acknowledged.
pub(crate) async fn append(
    client: &mut Client,
    book: &RefCell<Book>,
    partition: PartitionId,
    batch: Batch,
) -> Option<Offset> {
    let tp = TopicPartition::new(TOPIC, partition);
    client.cluster.forget_leader(&tp);
    let offset = client.produce(&tp, batch.bytes(-1, -1, false)).await?.ok()?;
    book.borrow_mut().enter((partition, offset), batch, Fate::Visible, Instant::now());
    Some(offset)
}

fn random_partition(client: &mut Client) -> TopicPartition {
    TopicPartition::new(TOPIC, client.random.below(PARTITIONS as usize) as PartitionId)
}

/// Produces with idempotence, from epoch 0 and sequence 0 on.
async fn write(mut client: Client, id: i64, book: Rc<RefCell<Book>>) {
    let mut epoch = 0;
    let mut sequences = [0; PARTITIONS as usize];
    while !client.is_over() {
        let tp = random_partition(&mut client);
        let batch = book.borrow_mut().draft(id, 1 + client.random.below(3));
        let sequence = &mut sequences[tp.partition as usize];
        let Some(offset) = send(&mut client, &tp, &batch, epoch, *sequence).await else {
            return;
        };
        *sequence += batch.values.len() as i32;
        book.borrow_mut().enter((tp.partition, offset), batch, Fate::Visible, Instant::now());
        client.succeeded();

        if client.random.below(40) == 0 {
            // Bumps the epoch, as producers do after some errors (KIP-360). It must not fence the other cluster's.
            epoch += 1;
            sequences = [0; PARTITIONS as usize];
        }
        client.pause_up_to(PAUSE_MS).await;
    }
}

/// Sends one batch until it is acknowledged. Returns its offset, or none after reporting a violation.
async fn send(
    client: &mut Client,
    tp: &TopicPartition,
    batch: &Batch,
    epoch: i16,
    sequence: i32,
) -> Option<Offset> {
    // The leader may not have heard yet that the mirror is stopped.
    let is_transient = |code: ErrorCode| code.is_retriable() || code == ErrorCode::PolicyViolation;
    match client.deliver(tp, batch.bytes(epoch, sequence, false), is_transient).await {
        Ok(offset) => Some(offset),
        Err(code) => {
            let text =
                format!("a producer got {code:?} for {tp}, epoch {epoch}, sequence {sequence}");
            client.shared.event_log.report_violation(text);
            None
        }
    }
}

/// Writes to the first partition in transactions. None stays open unless the task is aborted.
async fn transact(mut client: Client, book: Rc<RefCell<Book>>) {
    loop {
        client.pause_up_to(200).await;
        let Ok(mut producer) = transactions::begin(&mut client).await else { continue };
        loop {
            if client.is_over() {
                return;
            }
            let Ok(next) = transaction(&mut client, producer, &book).await else { break };
            producer = next;
            client.succeeded();
            client.pause_up_to(CLOSED_MS).await;
        }
    }
}

/// Runs one transaction. Returns the producer id and epoch for the next one.
async fn transaction(
    client: &mut Client,
    producer: Producer,
    book: &RefCell<Book>,
) -> Result<Producer, ClientError> {
    let (id, epoch) = producer;
    let mut positions = Vec::new();
    let mut sequence = 0;
    for _ in 0..=client.random.below(2) {
        let batch = book.borrow_mut().draft(id, 1 + client.random.below(3));
        let count = batch.values.len() as i32;
        positions.push(add(client, book, batch, epoch, sequence).await?);
        sequence += count;
        client.pause_up_to(OPEN_MS).await;
    }
    let commits = client.random.below(3) > 0;
    end(client, book, producer, &positions, commits).await
}

/// Writes a batch in a transaction.
async fn add(
    client: &mut Client,
    book: &RefCell<Book>,
    batch: Batch,
    epoch: i16,
    sequence: i32,
) -> Result<BatchPosition, ClientError> {
    let offset = transactions::write(client, TOPIC, batch.bytes(epoch, sequence, true)).await?;
    book.borrow_mut().enter((0, offset), batch, Fate::Hidden, Instant::now());
    Ok((0, offset))
}

/// Ends the transaction that wrote the batches at `positions`. Returns the producer id and epoch
/// for the next one.
async fn end(
    client: &mut Client,
    book: &RefCell<Book>,
    producer: Producer,
    positions: &[BatchPosition],
    commits: bool,
) -> Result<Producer, ClientError> {
    if commits {
        book.borrow_mut().decide(positions, Fate::Unknown);
    }
    let request = transactions::end_request(client, producer, commits);
    let next = transactions::end(client, &request).await?;
    if commits {
        book.borrow_mut().decide(positions, Fate::Visible);
    }
    Ok(next)
}

/// A transactional producer whose steps are triggered one by one by the caller.
pub(crate) struct Teller {
    client: Client,
    book: Rc<RefCell<Book>>,
    /// The producer and the batch of the open transaction.
    open: Option<(Producer, BatchPosition)>,
}

impl Teller {
    pub(crate) fn new(seed: u64, shared: &Shared, book: &Rc<RefCell<Book>>) -> Self {
        Self { client: Client::new(NAMES[1], seed, shared), book: book.clone(), open: None }
    }

    /// Begins a transaction with one record, whose key no other record has. This aborts a
    /// transaction that is still open.
    pub(crate) async fn write(&mut self) -> Result<(), ClientError> {
        let (id, epoch) = transactions::begin(&mut self.client).await?;
        let batch = self.book.borrow_mut().draft_with_unique_key(id);
        let position = add(&mut self.client, &self.book, batch, epoch, 0).await?;
        self.open = Some(((id, epoch), position));
        Ok(())
    }

    /// Commits or aborts the transaction. If that fails, the next transaction or the timeout ends it.
    pub(crate) async fn end(&mut self, commits: bool) {
        if let Some((producer, position)) = self.open.take() {
            let _ = end(&mut self.client, &self.book, producer, &[position], commits).await;
        }
    }
}
