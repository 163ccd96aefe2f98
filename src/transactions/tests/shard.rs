//! A transaction shard without its actor.

use std::ops::{Deref, DerefMut};
use std::sync::Arc;

use crate::machine::TransactionMachine;
use crate::records::{self, Entry};
use crate::request::{TransactionReply, TransactionRequest};
use crate::settings::Settings;
use crate::state::Transaction;
use vltava_coordinator::StoredRecord;
pub(super) use vltava_coordinator::testing::BEGIN;
use vltava_coordinator::testing::{self, Ground};
use vltava_metadata::Image;

pub(super) type Replies = testing::Replies<TransactionMachine>;

/// The runtime's shard, with methods for these tests.
pub(super) struct Shard(testing::Shard<Transactions>);

impl Deref for Shard {
    type Target = testing::Shard<Transactions>;

    fn deref(&self) -> &Self::Target {
        &self.0
    }
}

impl DerefMut for Shard {
    fn deref_mut(&mut self) -> &mut Self::Target {
        &mut self.0
    }
}

/// The factory for a test's transaction machines.
pub(crate) struct Transactions {
    settings: Settings,
    level: i16,
    next_id: i64,
}

impl Ground for Transactions {
    type Machine = TransactionMachine;

    fn empty(&self) -> TransactionMachine {
        let mut machine = TransactionMachine::new(self.settings, &Image::default());
        machine.level = self.level;
        machine
    }
}

impl Shard {
    pub(super) fn new(settings: Settings, level: i16) -> Self {
        Self(testing::Shard::begin(Transactions { settings, level, next_id: 100 }))
    }

    /// Changes the level of `transaction.version`.
    pub(super) fn set_level(&mut self, level: i16) {
        self.machine.level = level;
        self.ground.level = level;
    }

    /// A new producer id.
    pub(super) fn fresh_id(&mut self) -> i64 {
        self.ground.next_id += 1;
        self.ground.next_id - 1
    }

    /// Sends a request as the handlers do: again with a new producer id, if the machine needs one.
    pub(super) fn ask_fully(
        &mut self,
        request: impl Fn(Option<i64>) -> TransactionRequest,
    ) -> Replies {
        let replies = self.ask(request(None));
        let is_wanted =
            replies.iter().any(|(_, reply)| *reply == TransactionReply::NeedsProducerId);
        if !is_wanted {
            return replies;
        }
        let id = self.fresh_id();
        self.ask(request(Some(id)))
    }

    /// Writes a state into the log, as another writer would.
    pub(super) fn put_state(&mut self, id: &str, state: &Transaction) {
        let record = records::transaction(id, state, self.machine.level).unwrap();
        self.put(record);
    }
}

/// Reads a record: the id, and its state.
pub(super) fn read(record: &StoredRecord) -> (Arc<str>, Option<Transaction>) {
    match records::parse(record).expect("a record of our own") {
        Entry::Transaction { transactional_id, state } => {
            (transactional_id, state.map(|state| *state))
        }
        Entry::Unknown => panic!("a record of an unknown type"),
    }
}
