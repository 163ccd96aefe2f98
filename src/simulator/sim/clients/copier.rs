//! Copies records from one topic to another, each exactly once: records and offsets go into one transaction.
//!
//! After an error whose effect is unknown the client begins again from the committed offset, as a restarted process
//! does. Now and then it repeats the request instead. And now and then the end of one transaction arrives a second time
//! in the middle of the next.

use super::{Client, INPUT, OUTPUT, records};
use crate::client::ClientError;
use crate::client::cluster::CoordinatorKind;
use crate::client::requests::produce;
use crate::types::{Offset, TopicPartition};
use crate::wire::message::Request;
use crate::wire::messages::end_txn::EndTxnRequest;
use crate::wire::messages::init_producer_id::InitProducerIdRequest;
use crate::wire::messages::txn_offset_commit::{
    TxnOffsetCommitRequest, TxnOffsetCommitRequestPartition, TxnOffsetCommitRequestTopic,
};

/// The transactional id, and the name of the group.
pub(in crate::sim) const ID: &str = "copier";
/// The first version of Produce that adds partitions to the transaction.
const PRODUCE: i16 = 12;
/// The first version of EndTxn that raises the producer's epoch.
const END: i16 = 5;
/// The pause between two transactions, in milliseconds.
const PAUSE_MS: usize = 800;
/// The most attempts of one request.
const ATTEMPTS: usize = 20;

/// A producer's id and epoch.
type Producer = (i64, i16);

/// Copies until the run is over and nothing is left.
pub(super) async fn run(mut client: Client) {
    let input = TopicPartition::new(INPUT, 0);
    let (mut least, mut last_end) = (0, None);
    loop {
        client.pause(PAUSE_MS).await;
        let Ok(mut producer) = begin(&mut client).await else { continue };
        let Ok(mut position) = position(&mut client).await else { continue };
        if position < least {
            let text = format!("the offset of {ID} went back from {least} to {position}");
            client.shared.diary.find(text);
        }
        loop {
            least = position;
            let is_drained = client.is_over() && client.shared.is_fed.get();
            match copy(&mut client, producer, position, &mut last_end).await {
                Ok(Some((next, successor))) => {
                    (position, producer) = (next, successor);
                    client.succeeded();
                }
                // A new leader may not know yet that its last records are committed, and gives none.
                Ok(None) if is_drained && position >= client.shared.known.borrow().end(&input) => {
                    return;
                }
                Ok(None) => client.succeeded(),
                Err(error) => {
                    client.shared.diary.note(format!("the copier begins again: {error}"));
                    break;
                }
            }
            client.pause(PAUSE_MS).await;
        }
    }
}

/// Fences earlier attempts, and ends their transactions.
async fn begin(client: &mut Client) -> Result<Producer, ClientError> {
    let request = InitProducerIdRequest {
        transactional_id: Some(ID.to_owned()),
        transaction_timeout_ms: 10_000,
        ..Default::default()
    };
    let answer = ask(client, CoordinatorKind::Transaction, &request, 5).await?;
    ClientError::check(answer.error_code, None)?;
    Ok((answer.producer_id, answer.producer_epoch))
}

/// The committed offset of the input.
async fn position(client: &mut Client) -> Result<Offset, ClientError> {
    let group = client.committed(ID, INPUT).await?;
    ClientError::check(group.error_code, None)?;
    let partition = &group.topics[0].partitions[0];
    ClientError::check(partition.error_code, None)?;
    Ok(partition.committed_offset.max(0))
}

/// Copies some records in one transaction. Returns the next position, and the producer's next epoch; none if there was
/// nothing to copy or the transaction was aborted on purpose.
async fn copy(
    client: &mut Client,
    producer: Producer,
    from: Offset,
    last_end: &mut Option<EndTxnRequest>,
) -> Result<Option<(Offset, Producer)>, ClientError> {
    let input = TopicPartition::new(INPUT, 0);
    let partition = client.fetch(&input, from, true).await?;
    let read = records::read(&partition, from).map_err(ClientError::Protocol)?;
    let (mut found, _) = read;
    found.truncate(1 + client.random.below(5));
    let Some((last, _)) = found.last() else { return Ok(None) };
    let next = last + 1;
    write(client, producer, &found).await?;
    if client.random.below(5) == 0
        && let Some(late) = last_end.take()
    {
        // It must not touch this transaction, which shows at the end. So the answer does not matter.
        let _ = ask(client, CoordinatorKind::Transaction, &late, END).await;
    }
    commit_offset(client, producer, next).await?;
    let committed = client.random.below(10) > 0;
    if committed {
        let mut known = client.shared.known.borrow_mut();
        found.iter().for_each(|(_, value)| known.decide(value));
    }
    let request = EndTxnRequest {
        transactional_id: ID.to_owned(),
        producer_id: producer.0,
        producer_epoch: producer.1,
        committed,
        ..Default::default()
    };
    let successor = end(client, &request).await?;
    *last_end = Some(request);
    let position = if committed { next } else { from };
    Ok(Some((position, successor)))
}

/// Writes the copies.
async fn write(
    client: &mut Client,
    (id, epoch): Producer,
    found: &[(Offset, String)],
) -> Result<(), ClientError> {
    let values = found.iter().map(|(_, value)| value);
    let batch = records::write(&[], values, (id, epoch, 0), true, client.clock.now());
    let output = TopicPartition::new(OUTPUT, 0);
    let mut request = produce(OUTPUT, 0, batch);
    request.transactional_id = Some(ID.to_owned());
    retry(client, async |client| {
        let answer = client.ask_leader(&output, &request, PRODUCE).await;
        client.cluster.forget_leader(&output);
        ClientError::check(answer?.responses[0].partition_responses[0].error_code, None)
    })
    .await
}

/// Adds the offset to the transaction.
async fn commit_offset(
    client: &mut Client,
    (producer_id, producer_epoch): Producer,
    offset: Offset,
) -> Result<(), ClientError> {
    let partition =
        TxnOffsetCommitRequestPartition { committed_offset: offset, ..Default::default() };
    let topic = TxnOffsetCommitRequestTopic {
        name: INPUT.to_owned(),
        partitions: vec![partition],
        ..Default::default()
    };
    let request = TxnOffsetCommitRequest {
        transactional_id: ID.to_owned(),
        group_id: ID.to_owned(),
        producer_id,
        producer_epoch,
        topics: vec![topic],
        ..Default::default()
    };
    retry(client, async |client| {
        let answer = ask(client, CoordinatorKind::Group, &request, 5).await?;
        ClientError::check(answer.topics[0].partitions[0].error_code, None)
    })
    .await
}

/// Commits or aborts the transaction. Returns the id and the epoch of the next one.
async fn end(client: &mut Client, request: &EndTxnRequest) -> Result<Producer, ClientError> {
    retry(client, async |client| {
        let answer = ask(client, CoordinatorKind::Transaction, request, END).await?;
        ClientError::check(answer.error_code, None)?;
        Ok((answer.producer_id, answer.producer_epoch))
    })
    .await
}

/// Sends a request to a coordinator, once.
async fn ask<R: Request>(
    client: &mut Client,
    kind: CoordinatorKind,
    request: &R,
    version: i16,
) -> Result<R::Response, ClientError> {
    let node = client.cluster.coordinator(kind, ID).await?;
    client.cluster.node(node.id).await?.send(request, version).await
}

/// Makes an attempt again while its error may pass. Now and then the client has no patience.
async fn retry<T>(
    client: &mut Client,
    mut attempt: impl AsyncFnMut(&mut Client) -> Result<T, ClientError>,
) -> Result<T, ClientError> {
    let attempts = if client.random.below(4) == 0 { 1 } else { ATTEMPTS };
    for _ in 1..attempts {
        match attempt(client).await {
            Err(ClientError::Api(error)) if !error.code.is_retriable() => {
                return Err(ClientError::api(error.code.code(), None));
            }
            Err(_) => client.pause(200).await,
            done => return done,
        }
    }
    attempt(client).await
}
