//! A producer that follows the protocol and sometimes loses a response. Unless the coordinator itself aborted its
//! transaction or removed its id, it must never get an error that blames it.

use super::shard::{Replies, Shard};
use crate::request::{Producer, TransactionReply, TransactionRequest};
use vltava_protocol::error::ErrorCode;
use vltava_protocol::random::Random;
use vltava_protocol::types::TopicPartition;

/// The test client's transactional id, which no other producer uses.
pub(super) const ID: &str = "white";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Step {
    /// The client has no producer id yet.
    Begin,
    /// Between two transactions.
    Idle,
    Open,
    /// The client has sent EndTxn, and has no response yet.
    Ending(bool),
}

pub(super) struct Client {
    producer: Producer,
    version: i16,
    step: Step,
    /// Whether the coordinator acted on its own. Any response is possible then.
    pub(super) is_excused: bool,
}

impl Client {
    /// A client of this transaction version: 0 or 2.
    pub(super) fn new(version: i16) -> Self {
        Self { producer: (-1, -1), version, step: Step::Begin, is_excused: false }
    }

    /// Whether the client is between transactions, so that the test may exhaust its epochs.
    pub(super) fn is_idle(&self) -> bool {
        self.step == Step::Idle && !self.is_excused
    }

    /// Gives the client the identity that a lost response contained.
    pub(super) fn rename(&mut self, producer: Producer) {
        self.producer = producer;
    }

    /// Whether the client's next step may add partitions, and the id and epoch that it would end a transaction with.
    pub(super) fn intent(&self) -> (bool, Option<(Producer, i16)>) {
        let ends = matches!(self.step, Step::Open | Step::Ending(_));
        (self.step != Step::Begin, ends.then_some((self.producer, self.version)))
    }

    /// Takes the client's next step, and returns the shard's replies for the test's model.
    pub(super) fn go_on(&mut self, shard: &mut Shard, dice: &mut Random) -> Replies {
        match self.step {
            Step::Begin => self.begin(shard, dice),
            Step::Open if dice.below(2) == 0 => {
                self.step = Step::Ending(dice.below(3) > 0);
                self.end(shard, dice)
            }
            // Abort an empty transaction. The end of the previous one may still be in progress.
            Step::Idle if self.version == 2 && dice.below(4) == 0 => {
                self.step = Step::Ending(false);
                self.end(shard, dice)
            }
            Step::Idle | Step::Open => self.add(shard, dice),
            Step::Ending(_) => self.end(shard, dice),
        }
    }

    fn begin(&mut self, shard: &mut Shard, dice: &mut Random) -> Replies {
        let timeout_ms = *dice.choose(&[20_000, 60_000]);
        let replies = shard.ask_fully(|fresh_id| TransactionRequest::Init {
            transactional_id: ID.into(),
            timeout_ms,
            expected: None,
            fresh_id,
        });
        match own(shard, &replies) {
            Some(TransactionReply::Init(Ok(producer))) => {
                self.producer = *producer;
                self.step = Step::Idle;
                self.is_excused = false;
            }
            Some(TransactionReply::Init(Err(ErrorCode::ConcurrentTransactions))) => {}
            other => panic!("to InitProducerId: {other:?}"),
        }
        replies
    }

    fn add(&mut self, shard: &mut Shard, dice: &mut Random) -> Replies {
        let partition = TopicPartition { topic: "t".into(), partition: dice.below(3) as i32 };
        let replies = shard.ask(TransactionRequest::AddPartitions {
            transactional_id: ID.into(),
            producer_id: self.producer.0,
            producer_epoch: self.producer.1,
            partitions: vec![partition],
            verify_only: false,
            client_version: self.version,
        });
        let Some(TransactionReply::AddPartitions(answers)) = own(shard, &replies) else {
            panic!("to AddPartitionsToTxn: {replies:?}")
        };
        match answers[0].1 {
            // Sometimes act as if the response were lost, so that the client adds the partition again.
            ErrorCode::None if dice.below(4) > 0 => self.step = Step::Open,
            ErrorCode::None => {}
            ErrorCode::ConcurrentTransactions if self.step == Step::Idle => {}
            code => self.is_refused(code),
        }
        replies
    }

    fn end(&mut self, shard: &mut Shard, dice: &mut Random) -> Replies {
        let Step::Ending(committed) = self.step else { return Vec::new() };
        let (producer_id, producer_epoch) = self.producer;
        let client_version = self.version;
        let replies = shard.ask_fully(|fresh_id| TransactionRequest::End {
            transactional_id: ID.into(),
            producer_id,
            producer_epoch,
            committed,
            client_version,
            fresh_id,
        });
        match own(shard, &replies) {
            // The response is lost, and the client sends the request again.
            Some(TransactionReply::End(Ok(_))) if dice.below(4) == 0 => {}
            Some(TransactionReply::End(Ok(producer))) => {
                if producer.1 >= 0 {
                    self.producer = *producer;
                }
                self.step = Step::Idle;
            }
            Some(TransactionReply::End(Err(ErrorCode::ConcurrentTransactions))) => {}
            Some(TransactionReply::End(Err(code))) => self.is_refused(*code),
            other => panic!("to EndTxn: {other:?}"),
        }
        replies
    }

    fn is_refused(&mut self, code: ErrorCode) {
        assert!(self.is_excused, "{:?} of {:?} is answered {code:?}", self.step, self.producer);
        self.step = Step::Begin;
    }
}

/// The reply to the test client's latest request.
fn own<'a>(shard: &Shard, replies: &'a Replies) -> Option<&'a TransactionReply> {
    replies.iter().find(|(ticket, _)| *ticket == shard.last()).map(|(_, reply)| reply)
}
