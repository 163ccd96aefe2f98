//! The periodic work of a session: it follows the publication and the topics, and keeps the report current.

use std::collections::BTreeSet;
use std::time::Duration;

use tokio::time::Instant;

use super::Session;
use super::targets::Target;
use super::watching::Watch;
use crate::doubts::Pace;
use crate::failure::{Failure, Result};
use crate::mismatches::Mismatch;
use crate::postgres::Lsn;
use crate::tables::Occasion;
use vltava_protocol::captures::Phase;
use vltava_protocol::text::OnOneLine;
use vltava_protocol::types::Millis;

/// How often the slot is looked at, and how often the publication at most.
const INTERVAL: Duration = Duration::from_secs(1);
const LISTING_INTERVAL: Duration = Duration::from_secs(5);
/// A database with very many tables rests so many times as long as their listing has taken.
const LISTING_REST_FACTOR: u32 = 70;
/// The most differences, and the most omissions, in a report.
const REPORTED_MAX: usize = 100;

pub(super) struct Upkeep {
    pub(super) due_at: Instant,
    listing_due_at: Instant,
    pub(super) watch: Watch,
    pub(super) pace: Pace,
    /// Where the database's log ended at a time. The capture has yet to get there.
    goal: Option<(Lsn, Millis)>,
    /// Whether it has once got there.
    has_caught_up: bool,
    omissions: BTreeSet<String>,
    /// The omissions of chosen tables that the publication lacks.
    unpublished: Vec<String>,
}

impl Upkeep {
    pub(super) fn new() -> Self {
        Self {
            due_at: Instant::now(),
            listing_due_at: Instant::now(),
            watch: Watch::default(),
            pace: Pace::default(),
            goal: None,
            has_caught_up: false,
            omissions: BTreeSet::new(),
            unpublished: Vec::new(),
        }
    }
}

impl Session<'_> {
    /// Lists the tables, follows a new order to repair, and stores both with the position.
    pub(super) async fn begin(&mut self, occasion: Option<Occasion>) -> Result<()> {
        self.list_tables(occasion).await?;
        self.check_expressions()?;
        self.tables.hidden.note_complete();
        // The time of the first scheduled check must not move with each restart.
        if self.options.check_interval_ms.is_some() && !self.options.checks_at_once {
            self.position.checked_at.get_or_insert(self.job.now());
        }

        if let Some(repair) = &self.job.capture.repair
            && self.position.repair.as_ref() != Some(&repair.id)
        {
            self.repair_as_ordered(&repair.tables).await?;
            self.position.repair = Some(repair.id.clone());
            // An operator has just acted, and is shown the outcome and not the earlier failure.
            self.job.note_recovery();
        }
        self.repair_doubted_tables();

        self.commit().await;
        self.update_report();
        Ok(())
    }

    /// Does the periodic work if it is due.
    pub(super) async fn keep_up(&mut self) -> Result<()> {
        if Instant::now() < self.upkeep.due_at {
            return Ok(());
        }
        self.take_check().await;

        let slot = self.database.slot(&self.options.slot).await?;
        self.job.note_slot(slot.as_ref());
        if let Some(slot) = slot {
            self.upkeep.goal.get_or_insert((slot.end_of_log, self.job.now()));
            self.note_reached();
        }
        if Instant::now() >= self.upkeep.listing_due_at {
            match self.list_tables(None).await {
                Err(failure) if failure.is_lock() => {
                    self.upkeep.listing_due_at = Instant::now() + LISTING_INTERVAL;
                }
                listed => listed?,
            }
            self.check_rights().await?;
        }
        self.repair_doubted_tables();
        self.forget_outdated_targets();

        // A session that fails at the same change each time has not recovered in between.
        if self.outbox.has_delivered() || (self.upkeep.has_caught_up && self.outbox.is_settled()) {
            self.job.note_recovery();
        }
        self.update_report();
        self.upkeep.due_at = Instant::now() + INTERVAL;
        Ok(())
    }

    /// Reads the publication's tables, and follows their changes. `occasion` is that of a new slot.
    pub(super) async fn list_tables(&mut self, occasion: Option<Occasion>) -> Result<()> {
        let began = Instant::now();
        let name = &self.options.publication;
        let Some(publication) = self.database.publication(name).await? else {
            return Err(Failure::Refused(format!("the database has no publication {name}")));
        };
        if !publication.has_all_operations {
            self.note_omission(format!("the operations that the publication {name} lacks"));
        }

        let listing = self.database.tables_of(&publication).await?;
        let mut cost = began.elapsed();

        self.upkeep.watch.publication = publication;
        let born_in_stream =
            if occasion.is_none() { self.born_in_stream(&listing).await? } else { BTreeSet::new() };
        self.withhold_tables(&listing);
        let id_of = |topic: &str| self.destination.topic(topic).map(|topic| topic.id);
        self.tables.follow_topics(self.options, &listing, id_of);
        self.tables.follow(
            self.options,
            listing,
            occasion.unwrap_or(Occasion::Later),
            &born_in_stream,
        );
        self.follow_definitions().await?;

        let began = Instant::now();
        self.upkeep.unpublished = self.unpublished_tables().await?;
        cost += began.elapsed();
        if self.tables.has_new_snapshot {
            self.reading.forget_target();
        }
        if self.tables.unread.is_empty() {
            self.job.note_wait(None);
        }

        self.upkeep.listing_due_at =
            Instant::now() + LISTING_INTERVAL.max(cost * LISTING_REST_FACTOR);
        Ok(())
    }

    /// The owner may have lost a right since a topic was opened.
    async fn check_rights(&self) -> Result<()> {
        let targets = self.targets.values().flatten().map(|target| &**target);
        for target in targets.chain(self.reading.target()) {
            self.destination.check_right(&target.layout.topic).await?;
        }
        Ok(())
    }

    /// Has the targets made again whose topics were deleted, replaced, or given more partitions.
    fn forget_outdated_targets(&mut self) {
        let is_current =
            |target: &Target| self.destination.topic(&target.layout.topic) == Some(target.topic);
        self.targets.retain(|_, target| target.as_deref().is_none_or(is_current));
        if !self.reading.target().is_none_or(is_current) {
            self.reading.forget_target();
        }
    }

    pub(super) fn update_report(&self) {
        let differences = self.mismatches().iter().take(REPORTED_MAX).map(Mismatch::text).collect();
        let tables = self.tables.chosen().count();
        let ordered = self.job.capture.repair.iter().flat_map(|repair| &repair.tables);
        let mut unknown_tables = BTreeSet::from_iter(ordered.cloned());
        if !unknown_tables.is_empty() {
            for (table, _) in self.tables.chosen() {
                unknown_tables.remove(&table.full_name());
            }
            for notes in self.tables.notes.topics().values().filter(|notes| notes.is_dismissed) {
                unknown_tables.remove(&format!("{}.{}", notes.table.0, notes.table.1));
            }
        }

        let mut report = self.job.report.lock();
        if report.failure.is_none() {
            report.phase = if self.is_in_snapshot() { Phase::Snapshot } else { Phase::Streaming };
        }
        report.tables = tables;
        report.unread_tables = self.tables.unread.len();
        report.differences = differences;
        report.differences.splice(..0, self.trouble_lines().into_iter().take(REPORTED_MAX));
        report.omissions = self.upkeep.omissions.iter().cloned().collect();
        let unpublished = self.upkeep.unpublished.iter().take(REPORTED_MAX);
        report.omissions.extend(unpublished.map(|what| OnOneLine(what).to_string()));
        report.repair.clone_from(&self.position.repair);
        report.unknown_tables = Vec::from_iter(unknown_tables);
    }

    /// Notes that the position has moved, perhaps up to where the log has lately ended.
    pub(super) fn note_reached(&mut self) {
        let lsn = self.lsn();
        if let Some((_, time)) = self.upkeep.goal.take_if(|(end, _)| lsn >= *end) {
            self.upkeep.has_caught_up = true;
            self.note_commit_time(time);
        }
    }

    /// Notes that all changes up to `time` are read. The database's clock may be ahead.
    pub(super) fn note_commit_time(&self, time: Millis) {
        let mut report = self.job.report.lock();
        report.current_at = report.current_at.max(Some(time.min(self.job.now())));
    }

    /// Notes a message of `pg_logical_emit_message`, which Debezium would write to a topic.
    pub(super) fn note_message(&mut self, prefix: &str) {
        if !self.options.excluded_messages.as_ref().is_some_and(|patterns| patterns.matches(prefix))
        {
            self.note_omission("the messages of pg_logical_emit_message".to_owned());
        }
    }

    pub(super) fn note_omission(&mut self, what: String) {
        if self.upkeep.omissions.len() < REPORTED_MAX {
            self.upkeep.omissions.insert(OnOneLine(&what).to_string());
        }
    }
}
