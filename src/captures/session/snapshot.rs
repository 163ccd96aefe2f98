//! Reads the rows that tables already have, between the events of the stream.
//!
//! A table with a key is read in chunks: see [`crate::chunk`]. One without a key cannot be divided. It
//! is read in one piece while the stream waits, and written in one transaction. The stream then leaves
//! out the changes that this copy shows.

use std::rc::Rc;
use std::time::Duration;

use tokio::time::Instant;

use super::Session;
use super::targets::Target;
use crate::chunk::{Chunk, Guard};
use crate::events::envelope::{Operation, Source};
use crate::failure::{Failure, Result};
use crate::postgres::catalog::Table;
use crate::postgres::connection::unexpected_answer;
use crate::postgres::listing::Published;
use crate::postgres::visibility::Visibility;
use crate::postgres::wire::{Cell, Row};
use crate::postgres::{Lsn, Oid, identifier, parse_lsn};
use crate::sender::Commit;
use crate::statements::{self, key_texts};
use crate::tables::{Progress, WholeCopy};
use vltava_protocol::types::Uuid;

/// The memory that a chunk should take. The number of its rows follows from that of the last one.
const CHUNK_BYTES: usize = 4 << 20;
const FIRST_CHUNK_ROWS: usize = 256;
/// The pause while transactions must end first.
const PAUSE: Duration = Duration::from_millis(50);

/// What a session has in memory about its snapshots.
pub(super) struct Reading {
    guard: Guard,
    /// The table that was read last, as the catalog has described it, and its target.
    prepared: Option<(Table, Rc<Target>)>,
    chunk_rows: usize,
    held: Option<Held>,
    start: Start,
    /// The time of the next query, unless a chunk is held.
    due_at: Instant,
}

/// New snapshots wait until the stream has brought all earlier changes. Those may have former columns
/// and keys, and a sweep would take their records for those of the repair.
#[derive(PartialEq)]
enum Start {
    Unmarked,
    Awaits(String),
    Reached,
}

/// A chunk that waits for its mark.
struct Held {
    target: Rc<Target>,
    chunk: Chunk,
    mark: String,
    source: Source,
    /// The key of the last row that was read, whether it is dropped or not.
    last_key: Option<Vec<String>>,
    is_last: bool,
}

/// An open transaction of the database, in which a table is locked against changes of its columns.
struct Opened {
    seen: Visibility,
    source: Source,
    /// The statement that reads the rows, without an order or a limit.
    select: String,
}

impl Reading {
    pub(super) fn new() -> Self {
        Self {
            guard: Guard::default(),
            prepared: None,
            chunk_rows: FIRST_CHUNK_ROWS,
            held: None,
            start: Start::Unmarked,
            due_at: Instant::now(),
        }
    }

    /// Forgets the target, because its topic or its table's state has changed.
    pub(super) fn forget_target(&mut self) {
        self.prepared = None;
    }

    pub(super) fn target(&self) -> Option<&Target> {
        self.prepared.as_ref().map(|(_, target)| &**target)
    }
}

impl Session<'_> {
    /// When the next query of a snapshot is due; `None` if there is none, or a chunk waits.
    pub(super) fn snapshot_due_at(&self) -> Option<Instant> {
        self.next_step().map(|(_, due_at)| due_at)
    }

    /// Whether the stream is still before the beginning of the newest snapshots.
    pub(super) fn is_before_snapshots(&self) -> bool {
        self.tables.has_new_snapshot || self.reading.start != Start::Reached
    }

    /// Whether a snapshot is going to read all rows of the table after the stream's present change.
    pub(super) fn will_read_all_rows(&self, oid: Oid) -> bool {
        let progress = self.tables.progress(oid);
        let is_unbegun = progress.is_some_and(|it| it.after.is_none() && !it.is_read);
        is_unbegun && self.is_before_snapshots() && self.reading.held.is_none()
    }

    /// The table that is read next, and when.
    fn next_step(&self) -> Option<(Oid, Instant)> {
        let awaits_mark =
            self.reading.held.is_some() || matches!(self.reading.start, Start::Awaits(_));
        if awaits_mark || self.tables.unread.is_empty() {
            return None;
        }
        let unread = self.tables.unread.iter().copied();
        let (oid, due_at) = self.job.troubles.lock().next_to_read(unread, Instant::now())?;
        Some((oid, due_at.max(self.reading.due_at)))
    }

    /// Takes the next step of a snapshot, if one is due.
    pub(super) async fn advance_snapshot(&mut self) -> Result<()> {
        self.follow_new_snapshots();
        let Some((oid, _)) = self.next_step().filter(|(_, due_at)| *due_at <= Instant::now())
        else {
            return Ok(());
        };

        // The database may take long to answer, and the records so far should not wait for that.
        if self.outbox.due_at().is_some() {
            self.flush(Commit::Now).await;
        }
        if self.reading.start == Start::Unmarked {
            let mark = Uuid::random().to_string();
            self.database.query(&statements::emit_mark(&mark)).await?;
            self.reading.start = Start::Awaits(mark);
            return Ok(());
        }
        Box::pin(self.take_step(oid)).await
    }

    /// The guard has not seen the earlier changes of a table whose snapshot is new, and a held chunk
    /// may belong to the snapshot before.
    fn follow_new_snapshots(&mut self) {
        if std::mem::take(&mut self.tables.has_new_snapshot) {
            self.reading.guard = Guard::default();
            self.reading.held = None;
            self.reading.start = Start::Unmarked;
        }
    }

    async fn take_step(&mut self, oid: Oid) -> Result<()> {
        let (table, target) = match self.prepare_table(oid).await {
            Ok(Some(prepared)) => prepared,
            Ok(None) => return self.list_tables(None).await,
            Err(failure) => return self.put_off(oid, failure),
        };
        self.follow_new_snapshots();
        if self.reading.start != Start::Reached {
            return Ok(());
        }
        let Some(progress) = self.tables.progress(oid) else { return Ok(()) };
        if progress.is_read {
            return self.sweep_and_end(&target).await;
        }
        if progress.is_repair && progress.sweep_from.is_none() {
            self.upkeep.pace.note_turn(oid, self.job.now());
            self.begin_sweep(&target).await?;
        }

        let opened = match self.open(&table, &target).await {
            Ok(Some(opened)) => opened,
            Ok(None) => return self.roll_back().await,
            Err(failure) => {
                self.put_off(oid, failure)?;
                return self.roll_back().await;
            }
        };
        if target.layout.row_key.is_empty() {
            self.job.note_wait(None);
            let Err(failure) = self.copy_whole(target, opened).await else { return Ok(()) };
            // Only the end of the session aborts the rows so far. The next one reads other tables first.
            let text = failure.to_string();
            self.put_off(oid, failure)?;
            return Err(Failure::Table(text));
        }
        match self.read_chunk(target, opened).await {
            Ok(()) => self.job.note_wait(None),
            Err(failure) => {
                self.put_off(oid, failure)?;
                self.roll_back().await?;
            }
        }
        Ok(())
    }

    async fn roll_back(&mut self) -> Result<()> {
        self.database.query("ROLLBACK").await?;
        self.reading.due_at = Instant::now() + PAUSE;
        Ok(())
    }

    /// Lets the stream and the other tables go on when a table cannot be read, as while it is locked.
    /// Returns any other `failure`.
    fn put_off(&mut self, oid: Oid, failure: Failure) -> Result<()> {
        if !matches!(failure, Failure::Database { .. } | Failure::Table(_)) {
            return Err(failure);
        }
        let name = self.tables.listed.get(&oid).map(Published::full_name).unwrap_or_default();
        self.job.note_wait(Some(format!("{name}, which it cannot read: {failure}")));

        let is_lasting = matches!(failure, Failure::Table(_)) || failure.is_lasting_refusal();
        let reason = is_lasting.then(|| failure.to_string());
        self.job.troubles.lock().put_off(oid, reason, Instant::now());
        Ok(())
    }

    /// Describes a table, and returns the target for its rows; `None` if it is gone. That may create a
    /// topic, so it is done before the table is locked.
    async fn prepare_table(&mut self, oid: Oid) -> Result<Option<(Table, Rc<Target>)>> {
        let Some(table) = self.database.table(oid).await? else { return Ok(None) };
        if self.reading.prepared.as_ref().is_none_or(|(prepared, _)| *prepared != table) {
            self.catch_up_with(Some(&table)).await?;
            let as_read = self.as_read(table.clone());
            let target = self.prepare(as_read).await?;
            self.reading.prepared = Some((table, target));
            self.reading.chunk_rows = FIRST_CHUNK_ROWS;
        }
        Ok(self.reading.prepared.clone())
    }

    /// Begins the transaction that reads `table`. Returns `None` if it cannot be used, and must be
    /// rolled back.
    async fn open(&mut self, table: &Table, target: &Target) -> Result<Option<Opened>> {
        if self.reading.guard.barrier.is_none() {
            let lsn = self.database.value("SELECT pg_current_wal_insert_lsn()").await?;
            self.reading.guard.barrier_lsn = parse_lsn(&lsn).ok_or_else(unexpected_answer)?;
            let xid = self.database.value("SELECT pg_current_xact_id()").await?;
            self.reading.guard.barrier = Some(xid.parse().map_err(|_| unexpected_answer())?);
        }

        let seen = self.database.value(&statements::begin_reading(table)).await?;
        let seen = Visibility::parse(&seen).ok_or_else(unexpected_answer)?;

        if !self.reading.guard.admits(&seen) {
            self.job
                .note_wait(Some(format!("the end of the database's transaction {}", seen.xmin)));
            return Ok(None);
        }
        if self.database.table(table.oid).await?.as_ref() != Some(table) {
            return Ok(None);
        }

        let lsn = self.reading.guard.barrier_lsn;
        let source =
            Source { micros: self.job.now() * 1_000, xid: seen.xmax, lsn, ..Source::default() };
        let select =
            statements::select(&target.layout, self.row_filter(table.oid).await?.as_deref());
        Ok(Some(Opened { seen, source, select }))
    }

    /// The condition that the published rows of a table meet, as SQL.
    pub(super) async fn row_filter(&mut self, oid: Oid) -> Result<Option<String>> {
        match self.tables.listed.get(&oid) {
            Some(published) => self.database.row_filter(published).await,
            None => Ok(None),
        }
    }

    /// Reads the next rows, and holds them until their mark arrives.
    async fn read_chunk(&mut self, target: Rc<Target>, opened: Opened) -> Result<()> {
        let layout = &target.layout;
        let sql = self.chunk_statement(&target, &opened.select);
        self.database.start(&sql).await?;

        // One row more than wanted shows that the table goes on.
        let mut rows = Vec::new();
        let mut bytes = 0;
        let mut is_last = true;
        while let Some(row) = self.next_row(&target).await? {
            if rows.len() == self.reading.chunk_rows || bytes > 2 * CHUNK_BYTES {
                is_last = false;
                continue;
            }
            bytes += size_of::<Row>()
                + row.iter().map(|cell| size_of::<Cell>() + cell.size()).sum::<usize>();
            rows.push(row);
        }
        let fitting_rows = (CHUNK_BYTES * rows.len() / bytes.max(1)).max(1);
        self.reading.chunk_rows = fitting_rows.min(8 * self.reading.chunk_rows);
        if self.tables.is_mending(layout.table.oid) {
            let rate = self.options.checked_rows_per_second.get();
            self.reading.chunk_rows = self.reading.chunk_rows.min(rate as usize);
            self.reading.due_at = Instant::now() + Duration::from_secs(rows.len() as u64) / rate;
        }

        let (mark, _) = self.mark_and_commit().await?;
        let last_key = rows.last().map(|row| key_texts(row, &layout.row_key)).transpose()?;
        let chunk = Chunk::new(opened.seen, &layout.table.columns, layout.row_key.clone(), rows);
        self.reading.held =
            Some(Held { target, chunk, mark, source: opened.source, last_key, is_last });
        Ok(())
    }

    /// Adds the order and the range of the next chunk to `select`.
    fn chunk_statement(&mut self, target: &Target, select: &str) -> String {
        let table = &target.layout.table;
        let key_columns = target.layout.row_key.iter().map(|index| &table.columns[*index]);
        let order =
            Vec::from_iter(key_columns.map(|column| (column.name.clone(), column.type_oid)));
        let limit = self.reading.chunk_rows + 1;

        let progress = self.progress(table.oid);
        if progress.order != order {
            progress.order = order;
            progress.after = None;
        }
        statements::chunk(select, &target.layout, &target.types, progress.after.as_deref(), limit)
    }

    async fn next_row(&mut self, target: &Target) -> Result<Option<Row>> {
        let row = self.database.next_row().await?;
        if row.as_ref().is_some_and(|row| row.len() != target.layout.table.columns.len()) {
            return Err(unexpected_answer());
        }
        Ok(row)
    }

    /// Ends the open transaction with a mark. Returns its content, and its position.
    ///
    /// The table is still locked, so no truncation and no change of its columns comes before the mark.
    async fn mark_and_commit(&mut self) -> Result<(String, Lsn)> {
        let mark = Uuid::random().to_string();
        let sql = format!("{}; COMMIT", statements::emit_mark(&mark));
        let lsn = parse_lsn(&self.database.value(&sql).await?).ok_or_else(unexpected_answer)?;
        Ok((mark, lsn))
    }

    /// The progress of a table that is being read.
    pub(super) fn progress(&mut self, oid: Oid) -> &mut Progress {
        self.tables.change(oid).snapshot.get_or_insert_default()
    }

    /// Writes the held chunk, if this is its mark. Other captures and earlier sessions have marks too.
    pub(super) async fn take_mark(&mut self, mark: &[u8]) -> Result<()> {
        self.follow_new_snapshots();
        if matches!(&self.reading.start, Start::Awaits(awaited) if awaited.as_bytes() == mark) {
            self.reading.start = Start::Reached;
        }
        let Some(held) = self.reading.held.take_if(|held| held.mark.as_bytes() == mark) else {
            return Ok(());
        };
        Box::pin(self.write_chunk(held)).await
    }

    async fn write_chunk(&mut self, held: Held) -> Result<()> {
        let Held { mut target, chunk, mut source, last_key, is_last, .. } = held;
        let oid = target.layout.table.oid;
        let Some(progress) = self.tables.progress(oid) else { return Ok(()) };
        let mut is_first = progress.after.is_none();
        let Some(rows) = chunk.into_current_rows() else { return Ok(()) };
        if let Some(transaction) = &self.transaction {
            self.position.written = self.position.written.max(transaction.begin.commit_lsn);
        }
        self.history.read_at = source.lsn;
        self.job.troubles.lock().note_reading(oid, is_first);

        for (index, row) in rows.iter().enumerate() {
            let ends_table = is_last && index + 1 == rows.len();
            source.snapshot = Some(self.place(oid, is_first, ends_table).await);
            is_first = false;
            match self.write_measured(&mut target, Operation::Read(row), &source).await {
                Ok(is_replaced) => {
                    if is_replaced && let Some((_, prepared)) = &mut self.reading.prepared {
                        prepared.clone_from(&target);
                    }
                }
                Err(Failure::Table(why)) => self.leave_row_out(oid, why),
                Err(failure) => return Err(failure),
            }
            // A new target may have begun the snapshot again.
            if self.tables.has_new_snapshot {
                return Ok(());
            }

            if self.outbox.is_full() {
                self.progress(oid).after = Some(key_texts(row, &target.layout.row_key)?);
            }
            self.make_room(Commit::IfDue).await;
        }

        if last_key.is_some() {
            self.progress(oid).after = last_key;
        }
        if is_last {
            self.end_reading(oid);
        }
        Ok(())
    }

    /// Reads a table in one piece, and writes it in one transaction.
    async fn copy_whole(&mut self, mut target: Rc<Target>, opened: Opened) -> Result<()> {
        let Opened { seen, mut source, select } = opened;
        let oid = target.layout.table.oid;
        self.flush(Commit::Now).await;
        self.database.start(&select).await?;
        self.job.troubles.lock().reasons.remove(&oid);

        // Each row waits for the next, which tells that it is not the last.
        let mut waiting = self.next_row(&target).await?;
        let mut is_first = true;
        while let Some(row) = waiting.take() {
            waiting = self.next_row(&target).await?;
            if waiting.is_none() {
                // No other query can run before this one has ended.
                waiting = Some(row);
                break;
            }
            source.snapshot = Some(self.place(oid, is_first, false).await);
            is_first = false;
            self.write_row_of_whole(&mut target, &row, &source).await?;
            self.make_room(Commit::NotYet).await;
        }

        let (_, until) = self.mark_and_commit().await?;
        if let Some(row) = waiting {
            source.snapshot = Some(self.place(oid, is_first, true).await);
            self.write_row_of_whole(&mut target, &row, &source).await?;
        }
        self.history.read_at = source.lsn;
        self.job.troubles.lock().note_whole(oid);
        self.position.written = self.position.written.max(until);
        self.tables.change(oid).copy = Some(WholeCopy { seen, until });
        self.end_reading(oid);
        self.flush(Commit::Now).await;
        Ok(())
    }

    /// Notes that all rows of a table are written.
    fn end_reading(&mut self, oid: Oid) {
        if self.progress(oid).is_repair {
            self.progress(oid).is_read = true;
        } else {
            self.end_snapshot(oid);
        }
    }

    pub(super) fn end_snapshot(&mut self, oid: Oid) {
        self.tables.end_snapshot(oid);
        self.note_rest(oid);
        if self.tables.unread.is_empty() {
            self.position.has_snapshot_rows = false;
        }
        self.update_report();
    }

    /// The field `source.snapshot` of a row, which may be the first or the last of its table.
    async fn place(&mut self, oid: Oid, is_first: bool, is_last: bool) -> &'static str {
        let is_first_of_all = !std::mem::replace(&mut self.position.has_snapshot_rows, true);
        if is_last && Box::pin(self.are_others_empty(oid)).await {
            "last"
        } else if is_first_of_all {
            "first"
        } else if is_last {
            "last_in_data_collection"
        } else if is_first {
            "first_in_data_collection"
        } else {
            "true"
        }
    }

    /// Whether no other table has rows that are still to be read.
    async fn are_others_empty(&mut self, oid: Oid) -> bool {
        for other in self.tables.unread.iter().filter(|other| **other != oid) {
            let Some(table) = self.tables.listed.get(other) else { continue };
            let name = format!("{}.{}", identifier(&table.schema), identifier(&table.name));
            let answer = self.database.query(&format!("SELECT 1 FROM {name} LIMIT 1")).await;
            if !answer.is_ok_and(|rows| rows.is_empty()) {
                return false;
            }
        }
        true
    }

    /// Notes that the stream's transaction changes the table of `target`. Returns whether the change
    /// is left out, because a copy of the whole table shows it, or will.
    pub(super) fn is_left_to_snapshot(&mut self, target: &Target) -> bool {
        self.follow_new_snapshots();
        let oid = target.layout.table.oid;
        let (Some(transaction), Some(state)) = (&self.transaction, self.tables.get(oid)) else {
            return false;
        };
        let begin = transaction.begin;

        let Some(progress) = state.snapshot.as_ref().filter(|progress| !progress.is_read) else {
            return state
                .copy
                .as_ref()
                .is_some_and(|copy| begin.commit_lsn < copy.until && copy.seen.sees(begin.xid));
        };
        self.reading.guard.note(begin.xid);
        let has_chunks = progress.after.is_some()
            || self.reading.held.as_ref().is_some_and(|held| held.target.layout.table.oid == oid);
        target.layout.row_key.is_empty() && !has_chunks
    }

    /// Tells the held chunk about a change that was written.
    pub(super) fn note_for_chunk(&mut self, target: &Target, old: Option<&Row>, new: Option<&Row>) {
        let table = &target.layout.table;
        if let (Some(held), Some(transaction)) = (&mut self.reading.held, &self.transaction)
            && held.target.layout.table.oid == table.oid
        {
            held.chunk.note(transaction.begin.xid, &table.columns, old, new);
        }
    }
}
