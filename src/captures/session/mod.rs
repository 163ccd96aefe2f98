//! One attempt to run a capture, from its stored position until something fails.
//!
//! A session is a single loop. Between two events of the stream it may do other work, and the stream
//! waits meanwhile. So nothing here runs at the same time as anything else, except for the `sender`,
//! and for a check.
//!
//! * `start` checks that the stream can go on, and creates the slot.
//! * `changes` writes the events of the stream, and `targets` prepares a table's topic for that.
//! * `snapshot` reads the rows of tables, and `sweep` deletes the keys that have left them.
//! * `hiding` keeps renamed tables and columns hidden, and `large_values` completes updates.
//! * `inherited` finishes the change at which a connector has stopped, after a takeover.
//! * `upkeep` follows the publication, and keeps the report current.
//! * `publication` notices the rows of which the database sends nothing.
//! * `checks` stores the result of a check.

mod changes;
mod checks;
mod hiding;
mod inherited;
mod large_values;
mod publication;
mod snapshot;
mod start;
mod sweep;
mod targets;
mod upkeep;

use std::collections::HashMap;
use std::rc::Rc;
use std::time::Duration;

use tokio::sync::{mpsc, watch};
use tokio::task::yield_now;
use tokio::time::{Instant, sleep_until};

use self::changes::Transaction;
use self::snapshot::Reading;
use self::targets::Target;
use self::upkeep::Upkeep;
use crate::checking::{self, Finished};
use crate::destination::Destination;
use crate::events::envelope::Encoder;
use crate::failure::Result;
use crate::hidden::Hidden;
use crate::outbox::Outbox;
use crate::position::{self, Position, Stored};
use crate::postgres::connection::{Connection, SILENCE_MAX, silence};
use crate::postgres::pgoutput::Relation;
use crate::postgres::replication::Stream;
use crate::postgres::{Lsn, Oid};
use crate::runner::Job;
use crate::sender::{self, Commit, Committed, States};
use crate::settings::Options;
use crate::tables::Tables;
use vltava_client::transactions::Writer;
use vltava_protocol::captures::Goal;
use vltava_protocol::json::encode;

/// How often a position is stored that has moved without any record. The slot can release the log of
/// other tables and databases only after that.
const IDLE_INTERVAL: Duration = Duration::from_secs(5);
/// How long records wait for the rest of their transaction in the database, if nothing arrives.
const STALL_MAX: Duration = Duration::from_secs(1);
/// After so many records the sender gets a turn.
const RECORDS_IN_TURN: u32 = 64;

struct Session<'a> {
    job: &'a Job,
    options: &'a Options,
    /// The connection for queries.
    database: Connection,
    destination: Destination,
    encoder: Encoder<'a>,
    outbox: Outbox,
    /// Counts the records, for the turns of the sender and for the partitions of those without a key.
    count: u32,
    /// So many of the next records are left out, because the connector has written them before a takeover.
    inherited_records: usize,

    /// The position after the records in the outbox.
    position: Position,
    /// The `lsn` of the position that the sender has last been told to commit, and when that was.
    saved: (Lsn, Instant),
    /// Whether a check waits for the position, or the database does, as before a shutdown.
    is_asked: bool,
    tables: Tables,

    /// The transaction that the stream is in.
    transaction: Option<Transaction>,
    previous_commit: Option<Lsn>,
    /// The stream's last description of each table.
    relations: HashMap<Oid, Relation>,
    /// How the changes of each table are written; `None` for a table that is not chosen.
    targets: HashMap<Oid, Option<Rc<Target>>>,
    reading: Reading,
    upkeep: Upkeep,
    /// The checks that have ended.
    checks: mpsc::Receiver<Finished>,
}

/// Runs the capture of `job` from what it has `stored`, until something fails. Only a capture that is
/// handed back ends otherwise, with its final position.
pub(crate) async fn run(
    job: &Job,
    destination: Destination,
    mut writer: Writer,
    stored: Stored,
) -> Result<Lsn> {
    let options = job.options()?;
    let started = start::start(job, &options, &mut writer, &stored).await?;

    let (parcels, waiting_parcels) = mpsc::channel(1);
    // Nothing is confirmed before this session's first commit. A new slot has no stored position yet.
    let (commits, committed) = watch::channel(Committed::default());
    let (finished_checks, checks) = mpsc::channel(1);
    let last_check = (started.position.check.clone(), started.position.checked_at);
    let checking = checking::run(job, &options, last_check, committed.clone(), finished_checks);

    let mut session = Session {
        job,
        options: &options,
        database: started.database,
        destination,
        encoder: Encoder::new(&options),
        outbox: Outbox::new(
            &options.topics.prefix,
            options.topics.codec,
            parcels,
            committed.clone(),
        ),
        count: 0,
        inherited_records: 0,
        position: started.position,
        saved: (0, Instant::now()),
        is_asked: false,
        tables: Tables::new(stored.tables, Hidden::new(stored.hidden), stored.partitions),
        transaction: None,
        previous_commit: None,
        relations: HashMap::new(),
        targets: HashMap::new(),
        reading: Reading::new(),
        upkeep: Upkeep::new(),
        checks,
    };

    let reading = async {
        session.begin(started.occasion).await?;
        session.follow(started.stream).await
    };
    tokio::select! {
        outcome = reading => outcome,
        Err(failure) = sender::send(job, writer, waiting_parcels, commits) => Err(failure),
        Err(failure) = sender::confirm(started.feedback, committed) => Err(failure),
        never = checking => match never {},
    }
}

impl Session<'_> {
    /// Handles the events of the stream, and does the other work when it is due.
    async fn follow(&mut self, mut stream: Stream) -> Result<Lsn> {
        let mut heard_at = Instant::now();
        loop {
            while !self.can_halt()
                && let Some(event) = stream.buffered()?
            {
                self.handle(event).await?;
                heard_at = Instant::now();
            }
            if self.can_halt() {
                self.position.is_final = true;
                self.commit().await;
                return Ok(self.lsn());
            }

            self.keep_up().await?;
            if self.transaction.is_none() {
                self.work_between_transactions().await?;
            }

            tokio::select! {
                biased;
                filled = stream.fill() => filled?,
                () = sleep_until(self.next_work_at()) => {
                    self.bear_silence(heard_at.elapsed()).await?;
                }
            }
        }
    }

    /// Whether the capture is being handed back, and its topics have exactly the changes before its
    /// position. A connector knows nothing of a capture's half-written transactions and snapshots.
    fn can_halt(&self) -> bool {
        self.job.capture.goal == Goal::HandBack
            && self.transaction.is_none()
            && self.tables.unread.is_empty()
            && self.lsn() >= self.position.written
    }

    /// Acts on a stream that has sent nothing for `silent_for`.
    async fn bear_silence(&mut self, silent_for: Duration) -> Result<()> {
        if silent_for > SILENCE_MAX {
            return Err(silence());
        }
        // The stream has stalled within a transaction of the database. An open transaction of ours
        // would hold up the readers of the topics for as long.
        if silent_for > STALL_MAX && self.outbox.due_at().is_some() {
            self.flush(Commit::Now).await;
        }
        Ok(())
    }

    /// Commits and reads on, if that is due. So a small transaction of the database stays within one of ours.
    async fn work_between_transactions(&mut self) -> Result<()> {
        if self.commit_due_at().is_some_and(|due_at| due_at <= Instant::now()) {
            self.flush(Commit::Now).await;
        }
        self.advance_snapshot().await
    }

    /// When something is due that needs no event of the stream.
    fn next_work_at(&self) -> Instant {
        if self.transaction.is_some() {
            return self.upkeep.due_at;
        }
        let others = [self.commit_due_at(), self.snapshot_due_at()];
        others.into_iter().flatten().fold(self.upkeep.due_at, Instant::min)
    }

    /// When the position should be stored; `None` if it is.
    fn commit_due_at(&self) -> Option<Instant> {
        let (saved_lsn, saved_at) = self.saved;
        if let Some(due_at) = self.outbox.due_at() {
            return Some(due_at);
        }
        if self.tables.has_unsaved() {
            return Some(saved_at);
        }
        let interval = if self.is_asked { Duration::ZERO } else { IDLE_INTERVAL };
        (self.lsn() > saved_lsn).then_some(saved_at + interval)
    }

    fn lsn(&self) -> Lsn {
        self.position.lsn.unwrap_or(0)
    }

    /// Hands the records so far to the sender, with the position after them.
    async fn flush(&mut self, commit: Commit) {
        let capture = &self.job.capture;
        let mut states =
            States::from([(position::key(capture, None), Some(encode(&self.position)))]);
        for (oid, state) in self.tables.take_unsaved() {
            states.insert(position::key(capture, Some(oid)), state.map(encode));
        }
        for (oid, seen) in self.tables.hidden.take_unsaved() {
            states.insert(position::hidden_key(capture, oid), Some(encode(seen)));
        }
        for (oid, partitions) in self.tables.take_unsaved_partitions() {
            states.insert(position::partitions_key(capture, oid), partitions.map(encode));
        }

        if commit == Commit::Now {
            self.saved = (self.lsn(), Instant::now());
            self.is_asked = false;
        }
        self.outbox.send(states, self.lsn(), commit).await;
    }

    /// Commits the records so far, and waits for that.
    async fn commit(&mut self) {
        self.flush(Commit::Now).await;
        self.outbox.settle().await;
    }

    /// Call this after each change or row, when the position is that after it.
    async fn make_room(&mut self, commit: Commit) {
        self.count = self.count.wrapping_add(1);
        if self.outbox.is_full() {
            self.flush(commit).await;
        } else if self.count.is_multiple_of(RECORDS_IN_TURN) {
            yield_now().await;
        }
    }
}
