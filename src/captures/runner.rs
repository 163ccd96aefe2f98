//! Carries out what the operator wants of one capture, and tries again after each failure.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::{Instant, sleep};

use crate::destination::Destination;
use crate::failure::{Failure, Result};
use crate::position::{self, Position, Stored, check_slot};
use crate::postgres::connection::Connection;
use crate::postgres::login::{self, Purpose};
use crate::postgres::slot::Slot;
use crate::settings::Options;
use crate::spill::Spill;
use crate::troubles::Troubles;
use crate::{sender, session};
use vltava_client::transactions::Writer;
use vltava_protocol::advice::Command;
use vltava_protocol::backoff::Backoff;
use vltava_protocol::captures::{Capture, Goal, Phase, Report};
use vltava_protocol::text::OnOneLine;
use vltava_requests::api::captures::forget;
use vltava_requests::api::context::Context;

/// The pauses between attempts. One that has lasted longer than [`HEALTHY_AFTER`] begins them anew.
const BACKOFF: Backoff = Backoff::new(100, 10_000);
const HEALTHY_AFTER: Duration = Duration::from_secs(10);
/// How often a paused capture asks how much log its slot keeps.
const WATCH_INTERVAL: Duration = Duration::from_secs(5);
/// A table without a key is read in one transaction, which may take so long.
const TRANSACTION_MS_MAX: i32 = 60 * 60_000;

/// One capture on the broker that runs it.
pub(crate) struct Job {
    pub(crate) context: Arc<Context>,
    pub(crate) name: String,
    pub(crate) capture: Capture,
    pub(crate) report: Arc<Mutex<Report>>,
    pub(crate) troubles: Mutex<Troubles>,
    /// The standbys that the stream waits for. A snapshot then waits for them too.
    awaited_standbys: Mutex<Option<String>>,
}

/// Runs until the capture is deleted, or its thread is stopped.
pub(crate) async fn run(job: Job) {
    let mut backoff = BACKOFF;
    loop {
        let began = Instant::now();
        let Err(failure) = attempt(&job).await else { return };
        job.note_failure(&failure);

        // The slot goes on growing, also while the fault is on this side.
        if matches!(failure, Failure::Cluster(_)) {
            let _ = job.look_at_slot().await;
        }
        if began.elapsed() > HEALTHY_AFTER {
            backoff.reset();
        }
        sleep(backoff.next_delay()).await;
    }
}

async fn attempt(job: &Job) -> Result<()> {
    // Fencing comes first, whatever the goal. It ends the predecessor's open transaction, which
    // would hold up the readers of the topics, and might still move the position.
    let mut destination = Destination::new(&job.context, &job.name, &job.capture);
    let timeout_ms = job.context.config.load().transaction_max_timeout_ms().min(TRANSACTION_MS_MAX);
    let transactional_id = format!("vltava-capture-{}", job.capture.id);
    let writer = Writer::begin(destination.cluster.twin(), transactional_id, timeout_ms).await?;
    let stored = position::load(&mut destination, &job.capture).await?;
    job.note_stored(&stored);

    let paused_at = stored.position.clone().filter(|_| job.capture.goal == Goal::Pause);
    match job.capture.goal {
        Goal::Delete | Goal::Abandon => return delete(job, writer, stored).await,
        Goal::Pause => job.report.lock().phase = Phase::Paused,
        Goal::Run | Goal::HandBack => {
            // The connector may have been given a final position, so the capture must not pass it.
            let is_halted = |it: &&Position| it.is_final && job.capture.goal == Goal::HandBack;
            let final_lsn = match stored.position.as_ref().filter(is_halted) {
                Some(position) => position.lsn,
                None => Some(session::run(job, destination, writer, stored).await?),
            };
            let mut report = job.report.lock();
            report.phase = Phase::Halted;
            report.final_lsn = final_lsn;
        }
    }
    watch_slot(job, paused_at).await.map(|never| match never {})
}

/// Reports how much log the slot of a capture keeps that writes nothing. Fails if the capture
/// could not go on from where it is `paused_at`.
async fn watch_slot(job: &Job, paused_at: Option<Position>) -> Result<Infallible> {
    let options = job.options()?;
    let mut database = job.connect(&options, Purpose::Queries).await?;
    loop {
        let slot = database.slot(&options.slot).await?;
        job.note_slot(slot.as_ref());
        match &paused_at {
            Some(Position { gap: Some(gap), .. }) => return Err(job.gap(&gap.reason)),
            Some(Position { lsn: Some(lsn), .. }) => {
                check_slot(slot.as_ref(), *lsn).map_err(|why| job.gap(&why))?;
            }
            _ => {}
        }
        job.note_recovery();
        sleep(WATCH_INTERVAL).await;
    }
}

/// Drops the slot if that is wanted, and then removes the position and the capture. Each step can be repeated.
async fn delete(job: &Job, mut writer: Writer, stored: Stored) -> Result<()> {
    job.report.lock().phase = Phase::Deleting;

    // A capture stores a position before it creates its slot.
    if job.capture.goal == Goal::Delete && (stored.position.is_some() || stored.is_lost) {
        drop_own_slot(job, &stored).await?;
    }

    // A repetition has nothing to remove, and must begin no transaction. The capture may be gone
    // already, and then nobody would end it: other captures would wait for it to read their positions.
    let tombstones: BTreeMap<_, _> = stored.keys(&job.capture).map(|key| (key, None)).collect();
    if !tombstones.is_empty() {
        sender::commit(&mut writer, job.capture.partition, tombstones, job.now()).await?;
    }
    Ok(forget(&job.context, &job.name, &job.capture.id).await?)
}

async fn drop_own_slot(job: &Job, stored: &Stored) -> Result<()> {
    let options = job.options()?;
    let mut database = job.connect(&options, Purpose::Queries).await?;
    database.end_predecessors().await?;
    let Some(slot) = database.slot(&options.slot).await? else { return Ok(()) };

    let system = job.connect(&options, Purpose::Replication).await?.identify_system().await?;
    let is_own = stored.position.as_ref().is_some_and(|position| position.owns(&slot, &system));
    if !is_own || !slot.is_usable {
        return Err(Failure::Refused(format!(
            "the slot {} is not as this capture has left it, and may be somebody else's. Drop it in \
             the database, or delete the capture with --keep-slot",
            options.slot
        )));
    }
    database.drop_slot(&options.slot).await
}

impl Job {
    pub(crate) fn new(
        context: Arc<Context>,
        name: String,
        capture: Capture,
        report: Arc<Mutex<Report>>,
    ) -> Self {
        let troubles = Mutex::default();
        Self { context, name, capture, report, troubles, awaited_standbys: Mutex::default() }
    }

    /// The command that repairs all tables.
    pub(crate) fn repair_command(&self) -> Command {
        Command::new("vltava captures").option("--capture", &self.name).flag("--repair")
    }

    /// The command that repairs the table with this full name. It repairs all if `--tables` would
    /// take the name for a list or a pattern.
    pub(crate) fn repair_command_for(&self, table: &str) -> Command {
        if table.contains([',', '*', '\\']) || table.trim() != table {
            return self.repair_command();
        }
        self.repair_command().option("--tables", table)
    }

    /// The failure for changes that are missing, or cannot be sent, for this reason.
    pub(crate) fn gap(&self, why: &str) -> Failure {
        Failure::Gap(format!("{why}. `{}` reads all tables again", self.repair_command()))
    }

    /// Reports how much log the slot keeps, with a connection for only that.
    pub(crate) async fn look_at_slot(&self) -> Result<()> {
        let options = self.options()?;
        let mut database = self.connect(&options, Purpose::Queries).await?;
        self.note_slot(database.slot(&options.slot).await?.as_ref());
        Ok(())
    }

    /// The checked settings. They are read for each attempt, since they depend on the broker's own.
    pub(crate) fn options(&self) -> Result<Options> {
        let read = Options::read(&self.capture.settings);
        let mut options = read.map_err(|mistakes| Failure::Refused(mistakes.join(" ")))?;
        options.database.admit(&self.context.config.load())?;
        self.report.lock().kept_bytes_max = options.kept_bytes_max;
        Ok(options)
    }

    /// Opens a connection under a name that only the runners of this capture use.
    pub(crate) async fn connect(&self, options: &Options, purpose: Purpose) -> Result<Connection> {
        login::open(&options.database, purpose, &format!("vltava {}", self.capture.id)).await
    }

    pub(crate) fn now(&self) -> i64 {
        self.context.clock.now()
    }

    /// Room for more keys than the memory has, in one of the broker's log directories.
    pub(crate) fn spill(&self) -> Spill {
        let folders = self.context.config.load().log_dirs();
        Spill::new(folders.into_iter().next().unwrap_or_default())
    }

    /// Reports what is stored, which is all that a paused or a stopped capture knows of its tables.
    fn note_stored(&self, stored: &Stored) {
        let chosen = || stored.tables.values().filter(|state| state.is_chosen);
        let mut report = self.report.lock();
        report.tables = chosen().count();
        report.unread_tables = chosen().filter(|state| state.snapshot.is_some()).count();
        report.repair = stored.position.as_ref().and_then(|position| position.repair.clone());
        report.check_order = stored.position.as_ref().and_then(|position| position.check.clone());
    }

    pub(crate) fn note_slot(&self, slot: Option<&Slot>) {
        let behind =
            |slot: &Slot| i64::try_from(slot.end_of_log.saturating_sub(slot.confirmed?)).ok();
        let mut report = self.report.lock();
        report.kept_bytes = slot.and_then(|slot| slot.kept_bytes);
        report.lag_bytes = slot.and_then(behind);
    }

    /// Notes `what` the capture waits for, or that it waits no longer.
    pub(crate) fn note_wait(&self, what: Option<String>) {
        let mut report = self.report.lock();
        let standbys = self.awaited_standbys.lock().clone();
        report.waits_for_standby = standbys.is_some();
        report.waits_for = standbys.or(what);
        self.update_held_since(&mut report);
    }

    /// Notes the `slots` of the standbys without which the database sends nothing.
    pub(crate) fn note_absent_standbys(&self, slots: &[String]) {
        let what = (!slots.is_empty()).then(|| {
            format!(
                "the standby with the slot {}, which the database's synchronized_standby_slots names",
                OnOneLine(&slots.join(", "))
            )
        });
        let before = std::mem::replace(&mut *self.awaited_standbys.lock(), what);
        if before.is_some() || !slots.is_empty() {
            self.note_wait(None);
        }
    }

    /// Notes that the capture works again.
    pub(crate) fn note_recovery(&self) {
        let mut report = self.report.lock();
        if report.failure.take().is_some() {
            tracing::info!(capture = self.name, "the capture works again");
            report.held_since = None;
            self.update_held_since(&mut report);
        }
    }

    fn note_failure(&self, failure: &Failure) {
        let text = failure.to_string();
        let mut report = self.report.lock();
        // Most failures repeat every few seconds.
        if report.failure.as_ref() != Some(&text) {
            tracing::warn!(
                capture = self.name,
                error = text,
                "the capture cannot go on, and tries again"
            );
        }

        report.phase = match (self.capture.goal, failure) {
            (Goal::HandBack, _) if report.final_lsn.is_some() => Phase::Halted,
            (Goal::Run | Goal::HandBack, Failure::Gap(_)) => Phase::Stopped,
            (Goal::Run | Goal::HandBack, _) => Phase::Failing,
            (Goal::Pause, _) => Phase::Paused,
            (Goal::Delete | Goal::Abandon, _) => Phase::Deleting,
        };
        if report.failure.replace(text).is_none() {
            report.held_since = None;
        }
        report.waits_for = None;
        report.waits_for_standby = false;
        report.checking = None;
        self.update_held_since(&mut report);
    }

    fn update_held_since(&self, report: &mut Report) {
        let is_held = report.failure.is_some() || report.waits_for.is_some();
        report.held_since = if is_held { report.held_since.or(Some(self.now())) } else { None };
    }
}
