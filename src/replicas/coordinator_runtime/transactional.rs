//! Transactions in a shard's partition: transactional records, and the markers that end a transaction.
//!
//! The partition may refuse transactional records and markers: the producer is fenced, or may not begin. So the shard
//! waits until they are written or refused before it does anything else. Refused records were never applied, and the
//! offsets of later records stay right.
//!
//! Only transactional appends and markers block a shard for the time of a write. The shard does not wait for other
//! replicas: as for all records, only the replies do.

use actix::fut::{ActorFutureExt, wrap_future};
use actix::{AsyncContext, Context, Handler};
use bytes::Bytes;
use tokio::sync::oneshot;
use tokio::sync::oneshot::error::RecvError;

use super::actor::{Deferred, Shard, Work};
use crate::partition::append::{Append, AppendResult};
use crate::partition::replica::Replica;
use vltava_config::TimestampType;
use vltava_coordinator::{Machine, StoredRecord, Ticket, Transaction};
use vltava_log::append::Appended;
use vltava_log::producers::VerificationGuard;
use vltava_protocol::error::ErrorCode;
use vltava_protocol::types::{Millis, Offset};
use vltava_protocol::wire::records::{BatchBuilder, ControlType, EndTxnMarker, NO_SEQUENCE};

/// The end of a producer's transaction in one partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct End {
    pub producer_id: i64,
    /// The epoch of the marker.
    pub producer_epoch: i16,
    /// The epoch of the coordinator that decided to end the transaction.
    pub coordinator_epoch: i32,
    /// Whether the transaction commits.
    pub is_committed: bool,
    /// The producer's transaction version. From 2 on, the marker's epoch is above the transaction's.
    pub transaction_version: i16,
}

impl End {
    /// Builds the control batch that holds the marker.
    fn batch(&self, replica: &Replica, now: Millis) -> Bytes {
        let kind = if self.is_committed { ControlType::Commit } else { ControlType::Abort };
        let value = EndTxnMarker { coordinator_epoch: self.coordinator_epoch }.encode();
        let mut batch = BatchBuilder::new()
            .producer(self.producer_id, self.producer_epoch, NO_SEQUENCE)
            .transactional(true)
            .control(true);
        if replica.settings().config.message_timestamp_type == TimestampType::LogAppendTime {
            batch = batch.log_append_time(now);
        }
        batch.append(now, Some(&kind.key()), Some(&value));
        batch.build()
    }

    /// Makes the append of the marker, and the receiver of its result.
    pub fn append(
        &self,
        replica: &Replica,
        now: Millis,
    ) -> (Append, oneshot::Receiver<AppendResult>) {
        let (reply, answer) = oneshot::channel();
        let append = Append {
            transaction_version: self.transaction_version,
            ..Append::from_coordinator(self.batch(replica, now), reply)
        };
        (append, answer)
    }
}

/// Asks a shard to write a marker.
pub struct EndTransaction {
    pub end: End,
    /// Receives the result once the marker is committed.
    pub reply: oneshot::Sender<Result<(), ErrorCode>>,
}

vltava_runtime::without_reply!(EndTransaction);

impl<M: Machine> Handler<EndTransaction> for Shard<M> {
    type Result = ();

    fn handle(&mut self, end: EndTransaction, ctx: &mut Context<Self>) {
        self.accept_work(Work::End(end), ctx);
    }
}

/// Whether the partition has refused an append and is unchanged. After any other error its content is unknown.
const fn is_refusal(code: ErrorCode) -> bool {
    matches!(
        code,
        ErrorCode::InvalidProducerEpoch
            | ErrorCode::NotEnoughReplicas
            | ErrorCode::InvalidTxnState
            | ErrorCode::TransactionCoordinatorFenced
            | ErrorCode::OutOfOrderSequenceNumber
            | ErrorCode::RecordListTooLarge
    )
}

/// Waits until an append is in the log or refused, and returns that outcome. If the append was
/// written, `answer` is returned too: it completes when the records are committed.
async fn until_written(
    written: oneshot::Receiver<Appended>,
    answer: oneshot::Receiver<AppendResult>,
) -> (Result<AppendResult, RecvError>, Option<oneshot::Receiver<AppendResult>>) {
    match written.await {
        Ok(appended) => (Ok(Ok(appended)), Some(answer)),
        Err(_) => (answer.await, None),
    }
}

impl<M: Machine> Shard<M> {
    /// Sends transactional records, such as the offsets of a TxnOffsetCommit, to the partition. If
    /// it accepts them, they are applied to the machine, and the replies are sent after their
    /// commit. If it refuses them, the replies get that error.
    pub(super) fn append_in_transaction(
        &mut self,
        records: Vec<StoredRecord>,
        mut replies: Vec<(Ticket, M::Reply)>,
        transaction: Transaction,
        ctx: &mut Context<Self>,
    ) {
        let Transaction { producer_id, producer_epoch, verification_guard } = transaction;
        let now = self.spec.now();
        let mut batch = BatchBuilder::new()
            .producer(producer_id, producer_epoch, NO_SEQUENCE)
            .transactional(true);
        for record in &records {
            batch.append(now, Some(&record.key), record.value.as_deref());
        }

        let (reply, answer) = oneshot::channel();
        let append =
            Append { verification_guard, ..Append::from_coordinator(batch.build(), reply) };
        self.send_alone(append, answer, ctx, move |shard, outcome| {
            match outcome {
                Ok(base) => {
                    if let Some(machine) = shard.machine() {
                        for (record, offset) in records.iter().zip(base..) {
                            machine.apply_transactional(offset, now, producer_id, record);
                        }
                    }
                }
                Err(code) => {
                    for (_, reply) in &mut replies {
                        M::append_refused(reply, code);
                    }
                }
            }
            Deferred::Replies(replies)
        });
    }

    /// Writes a marker, then ends the transaction in the machine.
    pub(super) fn end_transaction(&mut self, order: EndTransaction, ctx: &mut Context<Self>) {
        let EndTransaction { end, reply } = order;
        if !self.spec.replica.has_enough_in_sync() {
            return self.release(Deferred::End(reply, Err(ErrorCode::NotEnoughReplicas)));
        }
        let (append, answer) = end.append(&self.spec.replica, self.spec.now());
        let append = Append { verification_guard: VerificationGuard::Waived, ..append };
        self.send_alone(append, answer, ctx, move |shard, outcome| {
            if outcome.is_ok()
                && let Some(machine) = shard.machine()
            {
                machine.end_transaction(end.producer_id, end.is_committed);
            }
            Deferred::End(reply, outcome.map(drop))
        });
    }

    /// Sends an append that the partition may refuse. The shard does nothing else until the records
    /// are in the log or refused.
    ///
    /// `answer` is the append's own reply channel, which completes on a refusal or at the commit.
    /// `on_outcome` gets the records' first offset or the error, and returns the replies to the
    /// clients. These are held back until the records are committed, or sent at once after a
    /// refusal.
    fn send_alone(
        &mut self,
        append: Append,
        answer: oneshot::Receiver<AppendResult>,
        ctx: &mut Context<Self>,
        on_outcome: impl FnOnce(&mut Self, Result<Offset, ErrorCode>) -> Deferred<M> + 'static,
    ) {
        // A second channel reports the write itself, so that the shard need not wait for the
        // commit.
        let (written, written_receiver) = oneshot::channel();
        if self.send(Append { written: Some(written), ..append }).is_err() {
            return self.fail(ctx, "the partition does not accept appends");
        }

        // `ctx.wait` blocks the mailbox, and the flag holds back the backlog and the timers.
        self.awaits_append = true;
        let writing = wrap_future::<_, Self>(until_written(written_receiver, answer));
        ctx.wait(writing.map(|(written, answer), shard, ctx| {
            shard.awaits_append = false;
            match written {
                Ok(Ok(Appended { base_offset, last_offset, .. }))
                    if base_offset == shard.next_offset =>
                {
                    shard.next_offset = last_offset + 1;
                    let replies = on_outcome(shard, Ok(base_offset));
                    shard.hold(replies);
                    if let Some(answer) = answer {
                        shard.await_commit(base_offset, last_offset + 1, answer, ctx);
                    }
                }
                Ok(Err(error)) if is_refusal(error.code) => {
                    let replies = on_outcome(shard, Err(error.code));
                    shard.release(replies);
                }
                // The records are not where the machine expects them, or their fate is unknown.
                failed => return shard.append_failed(&failed, ctx),
            }

            // Catch up with the timers and requests that were held back.
            shard.fire_due(ctx);
            shard.process_backlog(ctx);
        }));
    }
}
