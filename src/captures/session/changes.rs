//! Writes the events of the stream, and moves the position.

use super::Session;
use super::large_values::LookedUp;
use crate::checking;
use crate::doubts::Doubt;
use crate::events::envelope::{Operation, Source};
use crate::failure::{Failure, Result};
use crate::position::{Gap, Partial};
use crate::postgres::pgoutput::{Begin, Change, Event, Relation};
use crate::postgres::wire::row_too_large;
use crate::postgres::{Lsn, Oid};
use crate::sender::Commit;
use crate::statements::MARK_PREFIX;
use crate::takeover::{Inheritance, Writer};

/// The most tables that one stream may describe. A new session forgets those that were dropped.
const RELATIONS_MAX: usize = 50_000;

/// The database's transaction that the stream is in.
pub(super) struct Transaction {
    pub(super) begin: Begin,
    /// The number of its changes so far.
    changes: u64,
    /// So many of them were written by an earlier session.
    done: u64,
    origin: Option<(String, Lsn)>,
    /// Set if a connector has written changes of it before a takeover.
    inheritance: Option<Inheritance>,
    /// Whether the change that was counted last is the last one that the connector has begun to write.
    is_at_boundary: bool,
}

fn out_of_order() -> Failure {
    Failure::protocol("a change outside of a transaction, or for a table that it has not described")
}

impl Session<'_> {
    pub(super) async fn handle(&mut self, event: Event) -> Result<()> {
        match event {
            Event::KeepAlive { end, wants_reply } => {
                match (&self.transaction, self.position.partial) {
                    (None, None) => self.advance_to(end),
                    (None, Some(partial)) if end > partial.commit_lsn => {
                        return Err(self.stop_in_other_history().await);
                    }
                    _ => {}
                }
                self.is_asked |= wants_reply;
            }
            Event::Begin(begin) => self.begin_transaction(begin).await?,
            Event::Commit { end } => self.end_transaction(end).await?,
            Event::Origin { name, lsn } => {
                self.transaction.as_mut().ok_or_else(out_of_order)?.origin = Some((name, lsn));
            }
            Event::Relation(relation) => self.describe(relation)?,
            Event::Change(change) => self.take_change(&change).await?,
            Event::LargeChange { lsn, table } => self.take_large_change(table, lsn).await?,
            Event::Truncate { lsn, tables } => {
                self.upkeep.watch.last_described = None;
                // Each table counts as a change, so that the position can lie between two of them.
                for oid in tables {
                    self.take_truncation(oid, lsn).await?;
                }
            }
            Event::Message { prefix, content } if prefix == MARK_PREFIX => {
                self.is_asked |= content == checking::MARK.as_bytes();
                self.take_mark(&content).await?
            }
            Event::Message { prefix, .. } => self.note_message(&prefix),
            Event::Type => {}
        }
        Ok(())
    }

    fn advance_to(&mut self, lsn: Lsn) {
        self.position.lsn = self.position.lsn.max(Some(lsn));
        self.note_reached();
    }

    /// Stops because the stream lacks the transaction that the position is in.
    async fn stop_in_other_history(&mut self) -> Failure {
        let reason = "the database has lost changes that the capture has read, in a failover or a \
                      restore: its log no longer has the capture's last transaction";
        Box::pin(self.stop_at(Gap { reason: reason.to_owned(), needs_new_slot: false })).await
    }

    async fn begin_transaction(&mut self, begin: Begin) -> Result<()> {
        let done = match self.position.partial {
            None => 0,
            Some(_) if self.history.contradicts(&begin) => {
                return Err(self.stop_in_other_history().await);
            }
            Some(partial) if partial.commit_lsn == begin.commit_lsn => partial.changes,
            // Only transactions without a change for this capture can lie in between.
            Some(partial) if partial.commit_lsn > begin.commit_lsn => u64::MAX,
            Some(_) => return Err(self.stop_in_other_history().await),
        };
        let takeover = self.job.capture.takeover.filter(|_| self.history.inherits);
        let inheritance = takeover.and_then(|it| Inheritance::of(it, &begin));
        self.transaction = Some(Transaction {
            begin,
            changes: 0,
            done,
            origin: None,
            inheritance,
            is_at_boundary: false,
        });
        Ok(())
    }

    async fn end_transaction(&mut self, end: Lsn) -> Result<()> {
        let Transaction { begin, done, .. } = self.transaction.take().ok_or_else(out_of_order)?;
        self.position.partial.take_if(|partial| partial.commit_lsn <= begin.commit_lsn);
        if self.position.partial.is_none() {
            self.history.pass(begin, end);
        }
        self.previous_commit = Some(end);
        self.advance_to(end);
        // A witness may be old, and says nothing about the lag.
        if done != u64::MAX {
            self.note_commit_time(begin.commit_micros / 1_000);
        }

        // A busy stream may never pause between two transactions.
        self.work_between_transactions().await
    }

    /// The server also repeats a description after harmless events, such as an `ANALYZE`. It is then
    /// read from the catalog again, since a default or a key may have changed.
    fn describe(&mut self, relation: Relation) -> Result<()> {
        if self.relations.len() >= RELATIONS_MAX && !self.relations.contains_key(&relation.oid) {
            return Err(Failure::protocol(format!("descriptions of over {RELATIONS_MAX} tables")));
        }
        self.targets.remove(&relation.oid);
        self.barred.remove(&relation.oid);
        self.upkeep.watch.last_described = Some(relation.oid);
        self.relations.insert(relation.oid, relation);
        Ok(())
    }

    /// Counts a change. Returns where it comes from, unless an earlier session or a connector has written it.
    fn count_change(&mut self, lsn: Lsn) -> Result<Option<Source>> {
        let transaction = self.transaction.as_mut().ok_or_else(out_of_order)?;
        transaction.changes += 1;
        let writer = transaction.inheritance.as_mut().map_or(Writer::Capture, |it| it.next(lsn));
        transaction.is_at_boundary = writer == Writer::Both;
        if transaction.changes <= transaction.done || writer == Writer::Connector {
            return Ok(None);
        }
        Ok(Some(Source {
            micros: transaction.begin.commit_micros,
            snapshot: None,
            xid: transaction.begin.xid.into(),
            lsn,
            previous_commit: self.previous_commit,
            origin: transaction.origin.clone(),
            is_outdated: false,
        }))
    }

    /// Moves the position past the change that was counted last.
    async fn pass_change(&mut self) {
        if let Some(Transaction { begin, changes, .. }) = &self.transaction {
            self.position.partial =
                Some(Partial { commit_lsn: begin.commit_lsn, changes: *changes });
            self.position.written = self.position.written.max(begin.commit_lsn + 1);
            self.history.enter(*begin);
        }
        self.make_room(Commit::IfDue).await;
    }

    async fn take_change(&mut self, change: &Change) -> Result<()> {
        self.follow_partition_of(change.table).await?;
        let Some(source) = self.count_change(change.lsn)? else {
            if let (Some(transaction), Some(_)) = (&self.transaction, &change.new) {
                self.upkeep.watch.arrivals.note_unseen(transaction.begin.commit_lsn, change.table);
            }
            return Ok(());
        };
        let outcome = self.write_change(change, source).await;
        self.conclude_change(change.table, outcome).await
    }

    async fn take_large_change(&mut self, oid: Oid, lsn: Lsn) -> Result<()> {
        if self.count_change(lsn)?.is_none() {
            return Ok(());
        }
        let outcome = match self.target_unless_barred(oid).await {
            Ok(Some(_)) => Err(row_too_large()),
            Ok(None) => Ok(false),
            Err(failure) => Err(failure),
        };
        self.conclude_change(oid, outcome).await
    }

    /// Acts on the `outcome` of writing a change, which says whether its table is chosen.
    async fn conclude_change(&mut self, oid: Oid, outcome: Result<bool>) -> Result<()> {
        let outcome = match outcome {
            Err(Failure::Table(why)) => self.leave_change_out(oid, why).map(|()| true),
            other => other,
        };
        match outcome {
            Ok(true) => self.pass_change().await,
            Ok(false) => {}
            Err(failure) => {
                // The next attempt may fail here again. All that came before need not wait for that.
                self.commit().await;
                return Err(failure);
            }
        }
        Ok(())
    }

    /// Returns whether the change is one of a chosen table.
    async fn write_change(&mut self, change: &Change, mut source: Source) -> Result<bool> {
        let oid = change.table;
        let Some(mut target) = self.target_unless_barred(oid).await? else { return Ok(false) };
        let old = change.old.as_ref();
        let new = change.new.as_ref();
        if [old, new]
            .into_iter()
            .flatten()
            .any(|row| row.len() != target.layout.table.columns.len())
        {
            return Err(Failure::protocol("a row that does not fit its table"));
        }
        if self.is_left_to_snapshot(&target) {
            return Ok(true);
        }
        let commit_lsn = self.transaction.as_ref().map_or(0, |it| it.begin.commit_lsn);
        self.inspect(&mut target, change, commit_lsn).await?;

        let mut whole_row = None;
        let mut lacks_value = false;
        if let Some(row) = new.filter(|row| target.layout.lacks_value(row)) {
            match Box::pin(self.look_up(&target, row, source.xid as u32)).await? {
                LookedUp::Whole(row) => whole_row = Some(row),
                LookedUp::Gone => source.is_outdated = true,
                LookedUp::Unknown => lacks_value = true,
            }
        }
        let new = whole_row.as_ref().or(new);

        let operation = match (old, new) {
            (_, Some(new)) if change.is_update => {
                Operation::Update { old: old.map(Vec::as_slice), new }
            }
            (_, Some(new)) => Operation::Create(new),
            (Some(old), None) => Operation::Delete(old),
            (None, None) => return Err(out_of_order()),
        };
        if self.is_at_boundary() {
            self.inherited_records = Box::pin(self.count_inherited(&target, operation)).await?;
        }
        let records_before = self.outbox.unsent_records();
        if self.write_measured(&mut target, operation, &source).await? {
            self.targets.insert(oid, Some(target.clone()));
        }

        if lacks_value {
            self.tables.doubt(oid, Doubt::MissingValue);
        }
        // A change that the settings leave out has no record that could stand in for the chunk's row.
        if self.outbox.unsent_records() > records_before {
            self.note_for_chunk(&target, old, new);
        }
        Ok(true)
    }

    async fn take_truncation(&mut self, oid: Oid, lsn: Lsn) -> Result<()> {
        let Some(source) = self.count_change(lsn)? else { return Ok(()) };
        let outcome = self.write_truncation(oid, source).await;
        self.conclude_change(oid, outcome).await
    }

    /// Returns whether the table is chosen.
    async fn write_truncation(&mut self, oid: Oid, source: Source) -> Result<bool> {
        let Some(mut target) = self.target_unless_barred(oid).await? else { return Ok(false) };
        self.tables.follow_truncation(oid, source.xid as u32);

        if self.is_at_boundary() || self.is_left_to_snapshot(&target) {
            // The connector has written the truncation's only record, or the table's copy shows it.
        } else if self.options.skips("t") {
            self.tables.doubt(oid, Doubt::SkippedTruncation);
        } else if self.destination.topic_settings(&target.layout.topic).await?.is_compacted {
            // The event has no key, so a compacted topic would refuse it.
            self.delete_all_keys(&target, &source).await?;
        } else if self.options.unwrap.is_some() {
            self.tables.doubt(oid, Doubt::SkippedTruncation);
        } else {
            self.write(&mut target, Operation::Truncate, &source).await?;
        }
        Ok(true)
    }

    fn is_at_boundary(&self) -> bool {
        self.transaction.as_ref().is_some_and(|transaction| transaction.is_at_boundary)
    }

    /// The stream's description of a table.
    pub(super) fn relation(&self, oid: Oid) -> Result<&Relation> {
        self.relations.get(&oid).ok_or_else(out_of_order)
    }
}
