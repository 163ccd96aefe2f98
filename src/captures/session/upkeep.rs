//! The periodic work of a session: it follows the publication and the topics, and keeps the report current.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use tokio::time::Instant;

use super::Session;
use super::targets::Target;
use crate::failure::{Failure, Result};
use crate::postgres::catalog::TABLES_IN_QUERY;
use crate::postgres::{Lsn, Oid};
use crate::settings::Snapshots;
use crate::tables::{Doubt, Occasion};
use vltava_protocol::captures::Phase;
use vltava_protocol::text::OnOneLine;
use vltava_protocol::types::Millis;

/// How often the slot is looked at, and how often the publication at most.
const INTERVAL: Duration = Duration::from_secs(1);
const LISTING_INTERVAL: Duration = Duration::from_secs(5);
/// The most differences, and the most omissions, in a report.
const REPORTED_MAX: usize = 100;

pub(super) struct Upkeep {
    pub(super) due_at: Instant,
    /// Whether this session has begun a repair of all tables.
    pub(super) repairs_all_tables: bool,
    listing_due_at: Instant,
    /// The name and the `version` of each table whose columns were compared with its state.
    versions: BTreeMap<Oid, String>,
    /// Where the database's log ended at a time. The capture has yet to get there.
    goal: Option<(Lsn, Millis)>,
    /// Whether it has once got there.
    has_caught_up: bool,
    omissions: BTreeSet<String>,
    /// The chosen tables that the publication lacks.
    unpublished: Vec<String>,
}

impl Upkeep {
    pub(super) fn new() -> Self {
        Self {
            due_at: Instant::now(),
            listing_due_at: Instant::now(),
            repairs_all_tables: false,
            versions: BTreeMap::new(),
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

        if let Some(repair) = &self.job.capture.repair
            && self.position.repair.as_ref() != Some(&repair.id)
        {
            let is_meant = |name: String| repair.tables.is_empty() || repair.tables.contains(&name);
            let meant = self.tables.chosen().filter(|(table, _)| is_meant(table.full_name()));
            for oid in Vec::from_iter(meant.map(|(table, _)| table.oid)) {
                self.tables.repair(oid);
            }
            self.position.repair = Some(repair.id.clone());
            self.upkeep.repairs_all_tables = repair.tables.is_empty();
            // An operator has just acted, and is shown the outcome and not the earlier failure.
            self.job.note_recovery();
        }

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
            self.list_tables(None).await?;
            self.check_rights().await?;
            self.repair_doubted_tables();
        }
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

        let listing = self.database.published_tables(name).await?;
        let later = Occasion::Later { has_all_tables: publication.has_all_tables };
        self.withhold_tables(&listing);
        self.tables.follow(self.options, listing, occasion.unwrap_or(later));
        self.follow_columns().await?;
        self.follow_partitions().await?;
        self.upkeep.unpublished = self.unpublished_tables().await?;
        if self.tables.has_new_snapshot {
            self.reading.forget_target();
        }
        if self.tables.unread.is_empty() {
            self.job.note_wait(None);
        }

        // A database with very many tables spends at most a twentieth of its time on this.
        self.upkeep.listing_due_at = Instant::now() + LISTING_INTERVAL.max(began.elapsed() * 20);
        Ok(())
    }

    async fn follow_columns(&mut self) -> Result<()> {
        let versions = self
            .tables
            .chosen()
            .map(|(table, _)| (table.oid, format!("{} {}", table.full_name(), table.version)));
        let versions = BTreeMap::from_iter(versions);
        let is_changed = |oid: &Oid| self.upkeep.versions.get(oid) != versions.get(oid);
        let changed = Vec::from_iter(versions.keys().copied().filter(is_changed));

        for oids in changed.chunks(TABLES_IN_QUERY) {
            for table in self.database.tables(oids).await? {
                self.follow_table_columns(table);
            }
        }
        self.upkeep.versions = versions;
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

    /// The tables whose topics may differ from them, with their names. Most doubts matter only for a
    /// topic that is meant to be a copy. Any other is a history of changes, and that is still right.
    fn doubted_tables(&self) -> impl Iterator<Item = (Oid, String, Doubt)> {
        self.tables.chosen().filter_map(|(table, state)| {
            let doubt = state.doubt?;
            let is_copy =
                state.topic.as_ref().is_some_and(|topic| self.destination.is_copy(&topic.name));
            let always_matters = matches!(doubt, Doubt::MissedChanges | Doubt::DifferentRows);
            (is_copy || always_matters).then(|| (table.oid, table.full_name(), doubt))
        })
    }

    /// Whether a table's topic is meant to be a copy, and has records that can replace each other.
    pub(super) fn is_keyed_copy(&self, oid: Oid) -> bool {
        let binding = self.tables.get(oid).and_then(|state| state.topic.as_ref());
        binding.is_some_and(|topic| topic.keyed && self.destination.is_copy(&topic.name))
    }

    fn repair_doubted_tables(&mut self) {
        for (oid, name, doubt) in Vec::from_iter(self.doubted_tables()) {
            let is_wanted = match doubt {
                // The capture has written the placeholder itself.
                Doubt::MissingValue if self.options.snapshots != Snapshots::Never => true,
                // An Iceberg table may lack rows because they were erased.
                Doubt::DifferentTable => false,
                _ => self.options.repairs_by_itself,
            };
            // Rows without keys cannot be replaced.
            let binding = self.tables.get(oid).and_then(|state| state.topic.as_ref());
            if is_wanted && binding.is_some_and(|topic| topic.keyed) {
                let reason = format!("{} {}", OnOneLine(&name), doubt.words());
                tracing::info!(capture = self.job.name, reason, "the capture repairs a table");
                self.tables.begin_snapshot(oid, true);
            }
        }
    }

    pub(super) fn update_report(&self) {
        let doubted = self.doubted_tables().take(REPORTED_MAX);
        let differences = doubted
            .map(|(_, name, doubt)| format!("{} {}", OnOneLine(&name), doubt.words()))
            .collect();
        let tables = self.tables.chosen().count();
        let ordered = self.job.capture.repair.iter().flat_map(|repair| &repair.tables);
        let mut unknown_tables = BTreeSet::from_iter(ordered.cloned());
        if !unknown_tables.is_empty() {
            for (table, _) in self.tables.chosen() {
                unknown_tables.remove(&table.full_name());
            }
        }

        let mut report = self.job.report.lock();
        if report.failure.is_none() {
            report.phase =
                if self.tables.unread.is_empty() { Phase::Streaming } else { Phase::Snapshot };
        }
        report.tables = tables;
        report.unread_tables = self.tables.unread.len();
        report.differences = differences;
        report.omissions = self.upkeep.omissions.iter().cloned().collect();
        for name in self.upkeep.unpublished.iter().take(REPORTED_MAX) {
            report
                .omissions
                .push(format!("the table {}, which the publication lacks", OnOneLine(name)));
        }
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
