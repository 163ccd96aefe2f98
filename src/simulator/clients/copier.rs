//! Copies records from one topic to another, each exactly once: records and offsets go into one transaction.
//!
//! After an error whose effect is unknown the client begins again from the committed offset, as a restarted process
//! does. Now and then it repeats the request instead. And now and then the end of one transaction arrives a second time
//! in the middle of the next.

use super::transactions::{self, END, Producer, ask, begin, retry};
use super::{Client, INPUT, OUTPUT, records};
use vltava_client::ClientError;
use vltava_client::cluster::CoordinatorKind;
use vltava_protocol::types::{Offset, TopicPartition};
use vltava_protocol::wire::messages::end_txn::EndTxnRequest;
use vltava_protocol::wire::messages::txn_offset_commit::{
    TxnOffsetCommitRequest, TxnOffsetCommitRequestPartition, TxnOffsetCommitRequestTopic,
};

/// The name of the client, of its transactional id, and of its group.
pub(super) const ID: &str = "copier";
/// The pause between two transactions, in milliseconds.
const PAUSE_MS: usize = 800;

/// Copies `INPUT` to `OUTPUT` until the run is over and nothing is left. Each round of the outer
/// loop acts like a restart: it initializes the producer, and reads the committed position.
pub(super) async fn run(mut client: Client) {
    let input = TopicPartition::new(INPUT, 0);
    // The last position that is known to be committed.
    let mut last_position = 0;
    let mut last_end_txn = None;
    loop {
        client.pause_up_to(PAUSE_MS).await;
        let Ok(mut producer) = begin(&mut client).await else { continue };
        let Ok(mut position) = position(&mut client).await else { continue };
        if position < last_position {
            let text = format!("the offset of {ID} went back from {last_position} to {position}");
            client.shared.event_log.report_violation(text);
        }

        loop {
            last_position = position;
            // Evaluated before the fetch, so that an empty fetch really shows the end of the input.
            let is_input_final = client.is_over() && client.shared.is_input_complete.get();
            match copy(&mut client, producer, position, &mut last_end_txn).await {
                Ok(Some((next_position, next_producer))) => {
                    position = next_position;
                    producer = next_producer;
                    client.succeeded();
                }
                // An empty fetch alone does not prove the end: a new leader may not know yet that
                // its last records are committed. So the position must also be past all known ones.
                Ok(None)
                    if is_input_final && position >= client.shared.known.borrow().end(&input) =>
                {
                    return;
                }
                Ok(None) => client.succeeded(),
                Err(error) => {
                    client.shared.event_log.note(format!("the copier begins again: {error}"));
                    break;
                }
            }
            client.rest(PAUSE_MS).await;
        }
    }
}

/// The group's committed offset in the input topic.
async fn position(client: &mut Client) -> Result<Offset, ClientError> {
    let group = client.committed(ID, INPUT).await?;
    ClientError::check(group.error_code, None)?;
    let partition = &group.topics[0].partitions[0];
    ClientError::check(partition.error_code, None)?;
    Ok(partition.committed_offset.max(0))
}

/// Copies some records from the offset `from` on in one transaction, which sometimes aborts on
/// purpose. Returns the next position and the producer's next epoch; `None` if there was nothing to
/// copy.
///
/// `last_end_txn` keeps the previous transaction's EndTxn request, to send it again in this
/// transaction.
async fn copy(
    client: &mut Client,
    producer: Producer,
    from: Offset,
    last_end_txn: &mut Option<EndTxnRequest>,
) -> Result<Option<(Offset, Producer)>, ClientError> {
    let input = TopicPartition::new(INPUT, 0);
    let read_committed = true;
    let partition = client.fetch(&input, from, read_committed).await?;
    let (mut input_records, _) = records::read(&partition, from).map_err(ClientError::Protocol)?;
    // At the end of a run there are no faults, so the remaining records are copied in large transactions.
    input_records.truncate(if client.is_over() { 100 } else { 1 + client.random.below(5) });
    let Some((last, _)) = input_records.last() else { return Ok(None) };
    let next = last + 1;

    let values = input_records.iter().map(|(_, value)| value);
    let (id, epoch) = producer;
    // Each transaction has a new producer epoch, so its sequence numbers begin at 0.
    let sequence = 0;
    let is_transactional = true;
    let batch =
        records::write(&[], values, (id, epoch, sequence), is_transactional, client.clock.now());
    transactions::write(client, OUTPUT, batch).await?;
    if client.random.below(5) == 0
        && let Some(late) = last_end_txn.take()
    {
        // Repeat the previous transaction's EndTxn. Its response does not matter: the final check
        // verifies that it has not affected this transaction.
        let _ = ask(client, CoordinatorKind::Transaction, &late, END).await;
    }

    commit_offset(client, producer, next).await?;

    // One transaction in ten aborts. The checker hears of a commit before it is sent, because a
    // reader may see the records before the response comes.
    let committed = client.random.below(10) > 0;
    if committed {
        let mut known = client.shared.known.borrow_mut();
        for (_, value) in &input_records {
            known.expect_commit(value);
        }
    }
    let request = transactions::end_request(client, producer, committed);
    let next_producer = transactions::end(client, &request).await?;
    *last_end_txn = Some(request);
    let position = if committed { next } else { from };
    Ok(Some((position, next_producer)))
}

/// Adds the consumer group's offset commit to the transaction.
async fn commit_offset(
    client: &mut Client,
    producer: Producer,
    offset: Offset,
) -> Result<(), ClientError> {
    let (producer_id, producer_epoch) = producer;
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
        // From this version on, the request itself adds the group to the transaction (KIP-890).
        let version = 5;
        let answer = ask(client, CoordinatorKind::Group, &request, version).await?;
        ClientError::check(answer.topics[0].partitions[0].error_code, None)
    })
    .await
}
