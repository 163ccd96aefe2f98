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
//! * `watching` notices the changes of which the database sends nothing, and `repairs` mends them.
//! * `checks` stores the result of a check.
//! * `troubles` leaves out the rows that cannot be written, and `standbys` watches the database's standbys.

mod changes;
mod checks;
mod hiding;
mod inherited;
mod large_values;
mod repairs;
mod snapshot;
mod standbys;
mod start;
mod sweep;
mod targets;
mod troubles;
mod upkeep;
mod watching;

use std::cell::Cell;
use std::collections::HashMap;
use std::rc::Rc;
use std::time::Duration;

use tokio::sync::{mpsc, watch};
use tokio::task::yield_now;
use tokio::time::{Instant, sleep_until};

use self::changes::Transaction;
use self::snapshot::Reading;
use self::standbys::Standbys;
use self::targets::Target;
use self::upkeep::Upkeep;
use crate::checking::{self, Finished};
use crate::destination::Destination;
use crate::events::envelope::Encoder;
use crate::failure::{Failure, Result};
use crate::hidden::Hidden;
use crate::history::History;
use crate::outbox::Outbox;
use crate::position::{self, Gap, Position, Stored};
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
    /// Whether even the records of small rows may be too large for their topics.
    measures_all_records: bool,

    /// The position after the records in the outbox.
    position: Position,
    history: History,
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
    /// The tables whose targets could not be made: the time of the next attempt, and the reason.
    barred: HashMap<Oid, (Instant, String)>,
    reading: Reading,
    standbys: Standbys<'a>,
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

    // Nothing is confirmed before the first look at the standbys either.
    let confirmation_limit = Cell::new(Some(0));
    let measures_all_records = std::mem::take(&mut job.troubles.lock().has_refused_size);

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
        measures_all_records,
        position: started.position,
        history: started.history,
        saved: (0, Instant::now()),
        is_asked: false,
        tables: Tables::new(stored.tables, Hidden::new(stored.hidden), stored.notes),
        transaction: None,
        previous_commit: None,
        relations: HashMap::new(),
        targets: HashMap::new(),
        barred: HashMap::new(),
        reading: Reading::new(),
        standbys: Standbys::new(&confirmation_limit),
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
        Err(failure) = sender::confirm(started.feedback, committed, &confirmation_limit) => Err(failure),
        never = checking => match never {},
    }
}

impl Session<'_> {
    /// Handles the events of the stream, and does the other work when it is due.
    async fn follow(&mut self, mut stream: Stream) -> Result<Lsn> {
        let mut heard_at = Instant::now();
        loop {
            while !self.can_halt() {
                match stream.buffered() {
                    Ok(Some(event)) => self.handle(event).await?,
                    Ok(None) => break,
                    Err(failure) => return Err(self.end_at_broken_stream(failure).await),
                }
            }
            if self.can_halt() {
                self.position.is_final = true;
                self.commit().await;
                return Ok(self.lsn());
            }

            self.watch_standbys().await?;
            self.keep_up().await?;
            if self.transaction.is_none() {
                self.work_between_transactions().await?;
            }

            tokio::select! {
                biased;
                filled = stream.fill() => {
                    filled?;
                    heard_at = Instant::now();
                }
                () = sleep_until(self.next_work_at()) => {
                    self.bear_silence(heard_at.elapsed()).await?;
                }
            }
        }
    }

    /// Explains the `failure` with which the stream has ended. If the database cannot send its next
    /// change, only a new slot gets past that, and only a repair makes up for the changes of the old one.
    async fn end_at_broken_stream(&mut self, failure: Failure) -> Failure {
        if !failure.is_lasting_refusal() {
            return failure;
        }
        let reason = format!("the next change cannot be read, since {failure}");
        if self.lsn() < self.history.repair_until {
            return self.stop_at(Gap { reason, needs_new_slot: true }).await;
        }
        // Nothing is lost yet, and the database's owner may be able to remove the cause.
        self.commit().await;
        self.job.gap(&reason)
    }

    /// Stores a `gap`, and returns the failure for it.
    async fn stop_at(&mut self, gap: Gap) -> Failure {
        // A repair that was ordered after the missing changes begins again, and then ends the gap.
        if self.lsn() < self.history.repair_until {
            self.position.repair = None;
        }
        let failure = self.job.gap(&gap.reason);
        self.position.gap = Some(gap);
        self.commit().await;
        failure
    }

    /// Whether the capture is being handed back, and its topics have exactly the changes before its
    /// position. A connector knows nothing of a capture's half-written transactions and snapshots.
    fn can_halt(&self) -> bool {
        self.job.capture.goal == Goal::HandBack
            && self.transaction.is_none()
            && self.position.partial.is_none()
            && self.tables.unread.is_empty()
            && self.lsn() >= self.position.written
    }

    /// Acts on a stream that has sent nothing for `silent_for`.
    async fn bear_silence(&mut self, silent_for: Duration) -> Result<()> {
        // The server may be busy with a transaction of which it sends nothing. It would have ended the
        // stream by now if it did not hear from the capture.
        if silent_for > SILENCE_MAX
            && !self.database.slot(&self.options.slot).await?.is_some_and(|slot| slot.is_active)
        {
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
        let history = self.history.stored_with(&self.position);
        let mut states = States::from([
            (position::key(capture, None), Some(encode(&self.position))),
            (position::history_key(capture), Some(encode(&history))),
        ]);
        for (oid, state) in self.tables.take_unsaved() {
            states.insert(position::key(capture, Some(oid)), state.map(encode));
        }
        for (oid, seen) in self.tables.hidden.take_unsaved() {
            states.insert(position::hidden_key(capture, oid), Some(encode(seen)));
        }
        states.extend(self.tables.notes.take_unsaved(&capture.id));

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
