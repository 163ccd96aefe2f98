//! Connects to the database, makes sure that the stream can go on without a gap, and starts it.

use std::time::Duration;

use tokio::time::sleep;

use crate::failure::{Failure, Result};
use crate::history::History;
use crate::position::{self, Gap, Position, Stored, check_slot};
use crate::postgres::connection::{Connection, silence, unexpected_answer};
use crate::postgres::login::Purpose;
use crate::postgres::replication::{Feedback, Stream, System};
use crate::postgres::slot::{FAILOVER_VERSION, Slot};
use crate::runner::Job;
use crate::sender::{self, States};
use crate::settings::{Options, Snapshots};
use crate::tables::Occasion;
use crate::takeover;
use vltava_client::transactions::Writer;
use vltava_protocol::captures::ConnectorOffset;
use vltava_protocol::json::encode;
use vltava_protocol::types::CAPTURES_TOPIC;

/// How often the database is asked whether it still works on the creation of the slot.
const CREATION_INTERVAL: Duration = Duration::from_secs(30);

pub(super) struct Started {
    /// The connection for queries.
    pub(super) database: Connection,
    pub(super) stream: Stream,
    pub(super) feedback: Feedback,
    /// Where the stream begins. It may not be stored yet.
    pub(super) position: Position,
    pub(super) history: History,
    /// Why the capture has no position of its own to go on from; `None` if it has.
    pub(super) occasion: Option<Occasion>,
}

/// See the fields of [`Started`].
type Beginning = (Position, History, Option<Occasion>);

/// The two connections, before one of them becomes the stream.
struct Starter<'a> {
    job: &'a Job,
    options: &'a Options,
    writer: &'a mut Writer,
    stored: &'a Stored,
    database: Connection,
    replication: Connection,
    system: System,
    slot: Option<Slot>,
}

pub(super) async fn start(
    job: &Job,
    options: &Options,
    writer: &mut Writer,
    stored: &Stored,
) -> Result<Started> {
    let gap = stored.position.as_ref().and_then(|position| position.gap.as_ref());
    if let Some(gap) = gap
        && !may_repair(job, options, stored)
    {
        // The capture stays stopped whatever the database is like by now.
        let _ = job.look_at_slot().await;
        return Err(job.gap(&gap.reason));
    }

    let mut database = job.connect(options, Purpose::Queries).await?;
    database.require_primary().await?;
    database.end_predecessors().await?;
    let mut replication = job.connect(options, Purpose::Replication).await?;
    let system = replication.identify_system().await?;
    let slot = database.slot(&options.slot).await?;
    job.note_slot(slot.as_ref());

    let mut starter = Starter { job, options, writer, stored, database, replication, system, slot };
    let (position, history, occasion) = starter.find_beginning().await?;
    starter.follow_failover_setting().await?;

    let Starter { mut database, replication, .. } = starter;
    let lsn = position.lsn.unwrap_or(0);
    let translation = database.translation().await?;
    let (stream, feedback) =
        replication.replicate(&options.slot, &options.publication, lsn, translation).await?;

    // Until now somebody else could have moved the slot.
    let slot = database.slot(&options.slot).await?;
    check_slot(slot.as_ref(), lsn).map_err(|why| job.gap(&why))?;
    Ok(Started { database, stream, feedback, position, history, occasion })
}

/// Whether an operator has ordered a repair that has not begun.
fn has_new_order(job: &Job, stored: &Stored) -> bool {
    let followed = stored.position.as_ref().and_then(|position| position.repair.as_ref());
    job.capture.repair.as_ref().is_some_and(|repair| Some(&repair.id) != followed)
}

/// Whether the capture may go on after a gap, by reading all tables again.
fn may_repair(job: &Job, options: &Options, stored: &Stored) -> bool {
    has_new_order(job, stored) || options.snapshots == Snapshots::WhenNeeded
}

impl Starter<'_> {
    async fn find_beginning(&mut self) -> Result<Beginning> {
        let stored = self.stored;
        match (&stored.position, self.job.capture.takeover) {
            (Some(Position { gap: Some(gap), .. }), _) => self.repair(&gap.reason).await,
            (Some(Position { lsn: None, .. }), _) => self.begin_anew(Occasion::Start).await,
            (Some(position), _) => self.resume(position).await,
            (None, _) if stored.is_lost => {
                self.repair(&format!("its position was lost with the topic {CAPTURES_TOPIC}")).await
            }
            (None, Some(offset)) => self.take_over(&offset).await,
            (None, None) => {
                self.claim_slot().await?;
                self.begin_anew(Occasion::Start).await
            }
        }
    }

    async fn resume(&mut self, stored: &Position) -> Result<Beginning> {
        let fork = self.replication.fork(self.system.timeline, stored.timeline).await?;
        let shared_end = match stored.shared_end(&self.system, fork, self.slot.as_ref()) {
            Ok(shared_end) => shared_end,
            Err(why) => return self.repair(why).await,
        };

        let takeover = self.job.capture.takeover.as_ref();
        let history = History::of(stored, self.stored.history.as_ref(), takeover);
        let lsn = stored.resume_at(&self.system, shared_end, self.slot.as_ref());
        let (lsn, mut history) = match (lsn, history) {
            (Ok(lsn), Ok(history)) => (lsn, history),
            (Err(why), _) | (_, Err(why)) => return self.stop_at(stored, why).await,
        };

        let timeline = self.system.timeline;
        let mut position = Position { lsn: Some(lsn), timeline, is_final: false, ..stored.clone() };
        history
            .rewind(&mut position, self.slot.as_ref().and_then(|it| it.confirmed).unwrap_or(lsn));
        if has_new_order(self.job, self.stored) {
            history.repair_until = self.system.end;
        }
        Ok((position, history, None))
    }

    /// Continues a connector's work after its `offset`.
    async fn take_over(&mut self, offset: &ConnectorOffset) -> Result<Beginning> {
        self.refuse_foreign_slot()?;
        let mut position = Position {
            system: self.system.id.clone(),
            timeline: self.system.timeline,
            lsn: Some(offset.lsn),
            // The connector may have written a part of a transaction whose commit is still to be read.
            written: self.system.end,
            ..Position::default()
        };
        let lsn = match takeover::start_of(offset, self.slot.as_ref()) {
            Ok(lsn) => lsn,
            Err(why) => return self.stop_at(&position, why).await,
        };

        position.lsn = Some(lsn);
        let mut history = History::beginning_at(lsn);
        history.inherits = true;
        Ok((position, history, Some(Occasion::Takeover)))
    }

    /// Stores that changes after `position` are missing, and goes on only with a repair.
    async fn stop_at(&mut self, position: &Position, reason: String) -> Result<Beginning> {
        let gap = Some(Gap { reason: reason.clone(), needs_new_slot: false });
        self.store(&Position { gap, ..position.clone() }).await?;
        self.repair(&reason).await
    }

    /// Begins anew if that is allowed. Otherwise fails with the `reason` why the stream cannot go on.
    async fn repair(&mut self, reason: &str) -> Result<Beginning> {
        if !may_repair(self.job, self.options, self.stored) {
            return Err(self.job.gap(reason));
        }
        tracing::warn!(capture = self.job.name, reason, "the capture repairs all tables");

        if let (Some(position), Some(slot)) = (&self.stored.position, &self.slot) {
            let is_stuck = position.gap.as_ref().is_some_and(|gap| gap.needs_new_slot);
            // A slot stays with its database when that is renamed.
            let is_useless =
                if slot.is_usable { is_stuck } else { position.owns(slot, &self.system) };
            if is_useless {
                self.database.drop_slot(&self.options.slot).await?;
                self.slot = None;
            }
        }
        self.begin_anew(Occasion::Gap).await
    }

    fn refuse_foreign_slot(&self) -> Result<()> {
        if self.slot.as_ref().is_none_or(|slot| slot.is_usable) {
            return Ok(());
        }
        Err(Failure::Refused(format!(
            "the slot {} is for another database, or another plug-in. Drop it if it is left over",
            self.options.slot
        )))
    }

    /// Stores that the capture is about to create its slot. A slot that it finds later is then its own.
    async fn claim_slot(&mut self) -> Result<()> {
        if self.slot.is_some() {
            let why = format!("somebody else has created the slot {}", self.options.slot);
            return Err(Failure::Refused(why));
        }
        self.store(&Position { system: self.system.id.clone(), ..Position::default() }).await
    }

    async fn store(&mut self, position: &Position) -> Result<()> {
        let capture = &self.job.capture;
        let states = States::from([(position::key(capture, None), Some(encode(position)))]);
        sender::commit(self.writer, capture.partition, states, self.job.now()).await
    }

    /// Begins where a working slot does, and creates one if there is none.
    async fn begin_anew(&mut self, occasion: Occasion) -> Result<Beginning> {
        self.refuse_foreign_slot()?;
        if self.slot.take_if(|slot| slot.is_invalidated).is_some() {
            self.database.drop_slot(&self.options.slot).await?;
        }
        if self.slot.is_none() {
            self.create_slot().await?;
        }

        let lsn =
            self.slot.as_ref().and_then(|slot| slot.confirmed).ok_or_else(unexpected_answer)?;
        let position = Position {
            system: self.system.id.clone(),
            timeline: self.system.timeline,
            lsn: Some(lsn),
            // All tables are read now, so an order to repair them is fulfilled.
            repair: self.job.capture.repair.as_ref().map(|repair| repair.id.clone()),
            ..Position::default()
        };
        let mut history = History::beginning_at(lsn);
        if occasion == Occasion::Gap {
            history.repair_until = self.system.end;
        }
        Ok((position, history, Some(occasion)))
    }

    async fn create_slot(&mut self) -> Result<()> {
        let name = &self.options.slot;
        let version = self.database.value("SHOW server_version_num").await?;
        let fails_over = self.options.slot_fails_over
            && version.parse().is_ok_and(|it: u32| it >= FAILOVER_VERSION);

        let what = "the database's running transactions, to create its slot";
        self.job.note_wait(Some(what.to_owned()));
        // That may take hours, in which the connection is silent. The other one tells whether it is lost.
        let creation = self.replication.create_slot(name, fails_over);
        tokio::pin!(creation);
        loop {
            tokio::select! {
                biased;
                created = &mut creation => break created?,
                () = sleep(CREATION_INTERVAL) => {}
            }
            if self.database.slot(name).await?.is_none_or(|slot| slot.confirmed.is_some()) {
                return Err(silence());
            }
        }

        self.job.note_wait(None);
        self.slot = self.database.slot(name).await?;
        Ok(())
    }

    /// Gives the slot the value of `slot.failover`. Without that setting, it keeps its own.
    async fn follow_failover_setting(&mut self) -> Result<()> {
        let wanted = self.options.slot_fails_over;
        let differs = self.slot.as_ref().is_some_and(|slot| slot.fails_over == Some(!wanted));
        if differs && self.job.capture.settings.contains_key("slot.failover") {
            self.replication.set_failover(&self.options.slot, wanted).await?;
        }
        Ok(())
    }
}
