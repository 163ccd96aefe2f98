//! The writer that copies one topic into an Iceberg table. It works in periodic *turns*: in each it
//! reads the table, appends one file with the new records, and merges and expires what is due.
//!
//! The table's *mark* is the writer's state, such as the offsets that the table has, and is
//! committed with the rows. An *order* is an operator's command for the table, such as an erasure.
//!
//! What it remembers between turns only saves work or informs the operator. The position at which
//! to go on is read from the table each time.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::{Instant, sleep};

use crate::actor::Shared;
use crate::actor::compute;
use crate::catalog::Entries;
use crate::columns::layout::Layout;
use crate::columns::splits::COLUMNS_CHANGED_AT;
use crate::commit::{Change, Moment};
use crate::erasure::{ERASED_AT, Erased, has_unnoted_erasure};
use crate::mark::{Kind, Mark};
use crate::orders::{Job, pause};
use crate::outdated::{OUTDATED_ROWS, Outdated};
use crate::reader::Reader;
use crate::retention::{DAYS, GC_ENABLED};
use crate::rows::key_form::KEY_FORM;
use crate::rows::{Rows, Stop};
use crate::schemas::Registry;
use crate::shown::Mask;
use crate::table::{DAY_MS, Table};
use crate::truncation::TRUNCATION;
use crate::{Result, naming};
use vltava_config::LogConfig;
use vltava_metadata::tables::{self, Mode};
use vltava_metadata::topics::TopicImage;
use vltava_metadata::{Image, mirrors, undo};
use vltava_protocol::backoff::Backoff;
use vltava_protocol::json::encode;
use vltava_protocol::mirrors::link::SCHEMAS;
use vltava_protocol::mirrors::state::Phase;
use vltava_protocol::tables::{SUCCEEDS, Task, Writing};
use vltava_protocol::types::{Millis, Offset, PartitionId, TopicId};
use vltava_registry::Progress;
use vltava_requests::api::context::Context;
use vltava_requests::api::masks::strategies;
use vltava_requests::api::topic_usage::Use;
use vltava_runtime::faults::is_planted;

/// The longest time for which a turn reads, while other tables may wait for its buffer.
const READING_MAX: Duration = Duration::from_secs(10);
pub(crate) const BACKOFF: Backoff = Backoff::new(100, 30_000);
/// A failure is reported once it has lasted so long. Leaders change, and commits meet those of other engines.
const FAILING_MIN: Duration = Duration::from_secs(5);

type Open<'a> = Table<'a, Arc<Context>>;

/// The folder of a table, the next offset in each partition, and the time of the last erasure.
type Place = (String, Vec<(PartitionId, Offset)>, Option<String>);

fn place_of(table: &Open<'_>, mark: &Mark) -> Place {
    let offsets = mark.positions.iter().map(|(number, position)| (*number, position.offset));
    (mark.folder.clone(), offsets.collect(), table.metadata.properties.get(ERASED_AT).cloned())
}

#[derive(Default)]
struct Writer {
    topic_id: TopicId,
    /// The name of the table; empty until the first turn has found it.
    name: String,
    /// The mark of the table as it was last read, and the time of its next expiry.
    last_seen: Option<(Mark, Option<Millis>)>,
    /// The mask with which the table's rows were last compared.
    mask: Option<Mask>,
    /// What was erased as of the end of the last file, with the table's place then.
    erased: Option<(Place, Erased)>,
    /// A file whose commit has failed, with the layout on which it was begun.
    pending: Option<(Change, Layout)>,
    /// Whether merging and expiry have not run yet, or did not run to their end the last time.
    is_upkeep_due: bool,
    /// Whether the last turn has left records that could have been read.
    has_unread_records: bool,
    /// The partitions whose logs were found to have the history that the table has.
    verified: BTreeSet<PartitionId>,
    /// The start of the last turn that has read all records.
    current_at: Option<Millis>,
    /// Whether an order is waiting. Files are not merged then, because an erasure would have to
    /// search the merged files again.
    has_order: bool,
    job: Job,
    report: Writing,
}

/// Writes the table of a topic, for ever. Between the turns it carries out the operator's orders,
/// and waits for the commit interval or backs off after a failure.
pub(crate) async fn run(shared: Rc<Shared>, topic_id: TopicId) {
    let context = shared.context();
    let report = Writing { current_at: context.clock.now(), ..Writing::default() };
    let mut writer = Writer { topic_id, report, is_upkeep_due: true, ..Writer::default() };
    let mut backoff = BACKOFF;
    let mut failing_since = None;

    loop {
        // Make the writer's report, its state for operators, visible to the rest of the broker.
        writer.publish(context);
        let began = Instant::now();
        let order = context.tables.orders.open().remove(&writer.name);
        writer.has_order = order.is_some();
        let failure = writer.turn(&shared).await.err().map(|failure| failure.to_string());

        // Brief failures are normal, so only a lasting one is reported, and logged once.
        failing_since = if failure.is_some() { failing_since.or(Some(began)) } else { None };
        let is_lasting = failing_since.is_some_and(|since| since.elapsed() >= FAILING_MIN);
        let lasting_failure = if is_lasting { failure } else { None };
        if let Some(why) = lasting_failure.as_ref()
            && writer.report.failure.is_none()
        {
            tracing::warn!(table = writer.name, %topic_id, why, "a table cannot be written");
        }
        writer.report.failure = lasting_failure;
        writer.publish(context);

        // An erasure waits until the table has caught up, so that it finds all rows.
        let has_caught_up = failing_since.is_none() && !writer.has_unread_records;
        match (order, &writer.report.failure) {
            (Some(order), _) if !matches!(order.task, Task::Erase { .. }) || has_caught_up => {
                writer.job.advance(&shared, &writer.name, &order).await;
                // The order may have changed the table, so the next turn reads it again.
                writer.last_seen = None;
                writer.erased = None;
                continue;
            }
            // An erasure fails if the table cannot catch up.
            (Some(order), Some(why)) => {
                let why = format!("the table must first catch up, or have iceberg.mode=off: {why}");
                context.tables.orders.end(&writer.name, &order, Some(Err(why)));
            }
            // The erasure waits for a later turn.
            (Some(_), None) => {}
            // Without an order, an unfinished erasure is forgotten.
            (None, _) => writer.job = Job::default(),
        }

        let interval = Duration::from_millis(
            context.config.load().iceberg_commit_interval_ms().unsigned_abs().into(),
        );
        // The next turn begins at once if records are left, and after a backoff if this one has
        // failed. Otherwise it begins after the commit interval, or as soon as there is an order.
        if writer.has_unread_records {
            continue;
        }
        if failing_since.is_some() {
            sleep(backoff.next_delay().min(interval.max(FAILING_MIN / 2))).await;
        } else {
            backoff.reset();
            pause(context, began + interval, |name| name == writer.name).await;
        }
    }
}

/// The current time for a commit, and the time up to which snapshots and rows may expire.
pub(crate) fn moment(context: &Context) -> Moment {
    let deletions = context.partitions.deletions();
    let now = deletions.times(&context.clock).map_or(context.clock.now(), |(_, agreed)| agreed);
    Moment { now, expiry: deletions.expiry_time(&context.clock) }
}

pub(crate) fn retention_ms(context: &Context) -> Millis {
    context.config.load().iceberg_snapshot_retention_ms()
}

pub(crate) fn masked_tags(image: &Image, topic: &str) -> BTreeSet<String> {
    tables::masked_tags(image, topic).map(str::to_owned).collect()
}

fn log_config(context: &Context, topic: &str) -> LogConfig {
    let settings = context.image().configs.topic(topic).cloned().unwrap_or_default();
    LogConfig::lenient(&context.config.load(), &settings)
}

impl Writer {
    /// Makes the writer's report visible to the rest of the broker.
    fn publish(&self, context: &Context) {
        context.tables.writers.lock().insert(self.topic_id, self.report.clone());
    }

    /// Takes one turn: appends the new records to the table as one file, and then merges and
    /// expires what is due. The table is created if it does not exist.
    ///
    /// If some partitions cannot be read, the others are written before the turn fails.
    async fn turn(&mut self, shared: &Shared) -> Result<()> {
        self.has_unread_records = false;
        shared.ownership.confirm().await?;
        // Only a limited number of writers may be in their turns at a time.
        let _turn = shared.turns.acquire().await?;
        let context = shared.context();
        let image = context.image();
        let topic = image.topics.by_id(self.topic_id).ok_or("the topic is deleted")?;
        // A table that has all records fetches nothing, but still depends on its topic.
        context.note_topic_use(self.topic_id, Use::Reads);

        let began = context.clock.now();
        let mut reader = Reader::begin(&shared.peers, &image, topic).await;
        // No leader has answered.
        if reader.ends.is_empty() {
            return Err(reader.failure.unwrap_or_default().into());
        }

        // Find the table in the first turn, and again if its entry is gone or is another topic's.
        if context.get(&self.name).is_none_or(|entry| entry.topic_id != topic.id) {
            self.last_seen = None;
            self.name =
                naming::find_or_reserve_table(&shared.catalog, &topic.name, topic.id).await?;
        }

        // A table of last values has one row for each key, and any other table one for each record.
        let has_last_values = tables::mode(&image, &topic.name) == Some(Mode::Last);
        let matches_mode = |mark: &Mark| has_last_values == (mark.kind == Kind::Last);
        // `last_seen` is the mark as it was last read, by which an idle table is skipped without a
        // request to the store. Forget it if the mode has changed, so that the check below is made.
        self.last_seen.take_if(|(mark, _)| !matches_mode(mark));
        let masked = masked_tags(&image, &topic.name);
        let mask = Mask::of(context, &image, &topic.name).await?;
        self.last_seen
            .take_if(|(mark, _)| mark.unmasked_tag(&masked).is_some() || mask != self.mask);

        let mut upkeep_outcome = Ok(());
        if !self.has_nothing_to_do(context, &reader) {
            let kind = if has_last_values { Kind::Last } else { Kind::Daily };
            let former_ids = undo::former_ids(&image, &topic.name, topic.id);
            let now = moment(context).now;
            let mut table =
                Table::begin(&shared.catalog, &self.name, kind, &former_ids, now).await?;
            if !matches_mode(&table.mark) {
                return Err(
                    "an existing table cannot change to or from iceberg.mode=last: set the \
                     mode back, or begin again with a new table (see docs/lake/tables.md)"
                        .into(),
                );
            }
            if table.entry.topic_id != topic.id {
                return Err("the table has passed to another topic".into());
            }
            if let Some(mask) = &mask {
                self.follow_mask(context, &mut table, &reader, mask).await?;
            }
            self.mask = mask;
            self.update_report(context, &table, &reader);

            if let Err(failure) = self.append(shared, &mut table, &mut reader, &image, topic).await
            {
                // The metadata may be too large for another snapshot, so expire old ones anyway.
                // The first failure is the one to report.
                let _ = table.expire(retention_ms(context), moment(context)).await;
                return Err(failure);
            }
            self.has_unread_records = !reader.is_done(&table.mark);
            self.update_report(context, &table, &reader);

            if !self.has_unread_records && reader.failure.is_none() {
                upkeep_outcome = table.follow_outdated_rows(moment(context)).await;
            }
            upkeep_outcome = upkeep_outcome.and(self.run_upkeep(shared, &mut table).await);
            self.update_report(context, &table, &reader);
        }

        if !self.has_unread_records && reader.failure.is_none() {
            // The table has all records that the topic had when the turn began.
            self.report.current_at = began;
            self.current_at = Some(began);
        }
        reader.failure.map_or(upkeep_outcome, |why| Err(why.into()))
    }

    /// Empties a table with rows that lack a part of its `mask`, if its topic can fill it again.
    async fn follow_mask(
        &mut self,
        context: &Context,
        table: &mut Open<'_>,
        reader: &Reader<'_>,
        mask: &Mask,
    ) -> Result<()> {
        table.compare_with(mask, moment(context)).await?;

        let tags = masked_tags(&context.image(), &table.entry.topic);
        let is_compacted = log_config(context, &table.entry.topic).compact;
        if table.mark.unmasked_tag(&tags).is_some()
            && table.can_be_refilled(is_compacted)
            && reader.has_all_records().await
        {
            // If this fails after its commit, the next upkeep deletes the files.
            self.is_upkeep_due = true;
            table.empty(moment(context)).await?;
        }

        let has_new_records = reader.lag(&table.mark) > 0;
        table.note_shown(mask, has_new_records, moment(context)).await
    }

    /// Whether there is nothing to do. An idle table costs no request to the store or the catalog.
    fn has_nothing_to_do(&mut self, context: &Context, reader: &Reader<'_>) -> bool {
        let Some((mark, due)) = &self.last_seen else { return false };
        self.report.lag = Some(reader.lag(mark));
        let expires = due.is_some() && *due <= moment(context).expiry;
        self.is_read(reader, mark) && !expires && !self.is_upkeep_due
    }

    /// Whether a table with this mark has all records, and all partitions are verified.
    fn is_read(&self, reader: &Reader<'_>, mark: &Mark) -> bool {
        reader.is_done(mark) && reader.ends.keys().all(|number| self.verified.contains(number))
    }

    /// Remembers the state of `table` for the next turn, and publishes it in the report.
    fn update_report(&mut self, context: &Context, table: &Open<'_>, reader: &Reader<'_>) {
        let mark = &table.mark;
        // In a table that keeps its rows for some days, the next day may have to go at midnight.
        let midnight = if table.metadata.properties.contains_key(DAYS) {
            Some((moment(context).now / DAY_MS + 1) * DAY_MS)
        } else {
            None
        };
        let end_of_report = table.outdated().map(Outdated::reported_until);
        let end_of_report = end_of_report.filter(|time| *time > moment(context).now);
        let due = [table.expiry_due(retention_ms(context)), midnight, end_of_report];
        let due = due.into_iter().flatten().min();
        self.last_seen = Some((mark.clone(), due));

        self.report = Writing {
            rows: table.rows(),
            stale: mark.stale.clone(),
            lag: Some(reader.lag(mark)),
            rejected: mark.rejected,
            missed: mark.missed,
            diverged: mark.diverged,
            masked: mark.masked.clone(),
            succeeds: table.metadata.properties.get(SUCCEEDS).cloned(),
            ..self.report.clone()
        };
        self.publish(context);
    }

    /// Writes a file with the new records and commits it. If the last commit has failed, its file
    /// is committed instead, as long as the table is still the one for which it was written.
    async fn append(
        &mut self,
        shared: &Shared,
        table: &mut Open<'_>,
        reader: &mut Reader<'_>,
        image: &Image,
        topic: &TopicImage,
    ) -> Result<()> {
        // A pending file is useless once any writer has committed: the table then has its records,
        // or the file may have been deleted. `is_planted` switches on a deliberate bug, which the
        // simulator must find.
        let still_fits = |(change, layout): &(Change, Layout)| {
            (change.mark.sequence == table.mark.sequence || is_planted("table-committed-twice"))
                && change.mark.folder == table.mark.folder
                && *layout == table.layout
        };
        let change = match self.pending.take().filter(still_fits) {
            Some((change, _)) => change,
            None if self.is_read(reader, &table.mark) => return Ok(()),
            None => self.write_file(shared, table, reader, image, topic).await?,
        };

        // A change without news, such as one that only has new leaders, is not worth a commit.
        if change.mark.has_news(&table.mark) {
            // If the commit fails, the change stays pending for the next turn.
            self.pending = Some((change.clone(), table.layout.clone()));
            table.commit(&change, moment(shared.context())).await?;
            self.pending = None;
        } else {
            table.mark = change.mark;
        }
        Ok(())
    }

    /// Reads the new records, and uploads them as one data file. Returns the change that adds the
    /// file to the table, which the caller commits.
    ///
    /// Reading ends when all records are read, the file is full, or [`READING_MAX`] has passed.
    async fn write_file(
        &mut self,
        shared: &Shared,
        table: &Open<'_>,
        reader: &mut Reader<'_>,
        image: &Image,
        topic: &TopicImage,
    ) -> Result<Change> {
        let context = shared.context();
        let schemas = match tables::mode(image, &topic.name).ok_or("iceberg.mode is off")? {
            Mode::Schema | Mode::Last => Some(load_registry(context, image, topic).await?),
            Mode::Bytes => None,
        };
        // Only a limited number of writers may build a file at a time.
        let _buffer = shared.buffers.acquire().await?;

        let mut mark = table.mark.clone();
        // Remember how many partitions the table began with, to tell which ones were added later.
        let partitions_in_table = mark.positions.keys().last().map(|last| last + 1);
        mark.partitions
            .get_or_insert(partitions_in_table.unwrap_or(topic.partitions.len() as PartitionId));
        let mut rows = Rows::new(table.layout.clone(), mark.kind, schemas, moment(context).now);
        rows.truncation = table.truncation()?;
        rows.ages.outdated = table.outdated();
        rows.key_form.text = table.metadata.properties.get(KEY_FORM).cloned();
        rows.columns_changed_at =
            table.metadata.properties.get(COLUMNS_CHANGED_AT).and_then(|text| text.parse().ok());
        rows.erased = self.take_erased(table, image, topic).await?;
        rows.erased.lacks_keys |= has_unnoted_erasure(&table.metadata.properties);
        // Check once that the leaders' logs still have the history that the table has.
        reader.verify(&mut mark, &mut self.verified, context.clock.now()).await;

        let deadline = Instant::now() + READING_MAX;
        let mut upload = None;
        'file: while !reader.is_done(&mark) && Instant::now() < deadline {
            for chunk in reader.next(&mut mark, context.clock.now()).await {
                let partition = chunk.partition.partition;
                let end = reader.ends[&partition];
                // The rows and the mark go to another thread, and come back with the result.
                let stop;
                (stop, rows, mark) = compute(move || {
                    let position = mark.positions.entry(partition).or_default();
                    (rows.add(&chunk, end, position), rows, mark)
                })
                .await?;
                if let Some(file) = &mut rows.file {
                    table.folder.upload(&mut upload, mark.sequence, file).await?;
                }
                // The file is full, or this partition's next record must wait for its schema. Then
                // go on with the other partitions.
                match stop? {
                    Some(Stop::Full) => break 'file,
                    Some(Stop::Waits(why)) => reader.leave_out(partition, why),
                    None => {}
                }
            }
        }

        self.erased = Some((place_of(table, &mark), rows.erased));
        let has_read_all = reader.is_done(&mark) && reader.failure.is_none();
        mark.follow_refill(has_read_all);
        mark.rejected.add(rows.rejected, context.clock.now());
        let mut added = Vec::new();
        if let Some((upload, file)) = upload.zip(rows.file) {
            added.push(upload.finish(file).await?.in_day(table.day(rows.written)));
            // Record which tagged fields are masked (hidden) in all rows of the table. A tag counts
            // only if it was masked before and after the reading, and in all earlier files.
            let masked =
                &masked_tags(image, &topic.name) & &masked_tags(&context.image(), &topic.name);
            let masked_earlier = mark.masked.as_ref().unwrap_or(&masked);
            mark.masked = Some(masked_earlier & &masked);
        }

        let mut change =
            Change { operation: "append", mark, layout: rows.layout, added, ..Change::default() };
        if table.mark.kind == Kind::Last {
            note_missing_records(&table.mark, reader, &mut change.mark);
            self.check_tombstones(context, &topic.name, reader, &mut change.mark, rows.written);
            if let Some(truncation) = rows.truncation {
                change.properties.insert(TRUNCATION.to_owned(), encode(&truncation));
            }
            change.properties.extend(rows.key_form.text.map(|form| (KEY_FORM.to_owned(), form)));
            if let Some(time) = rows.columns_changed_at {
                change.properties.insert(COLUMNS_CHANGED_AT.to_owned(), time.to_string());
            }
            change
                .properties
                .extend(rows.ages.outdated.map(|it| (OUTDATED_ROWS.to_owned(), encode(&it))));
            table.delete_replaced(rows.keys, &mut change).await?;
        }
        Ok(change)
    }

    /// Returns what was erased from `table`. The store is not asked while the table goes on where it was.
    async fn take_erased(
        &mut self,
        table: &Open<'_>,
        image: &Image,
        topic: &TopicImage,
    ) -> Result<Erased> {
        match self.erased.take() {
            Some((place, erased)) if place == place_of(table, &table.mark) => Ok(erased),
            _ => {
                let former_ids = undo::former_ids(image, &topic.name, topic.id);
                table.read_erased(&former_ids).await
            }
        }
    }

    /// Marks a table of last values as stale if it may have missed a tombstone. The deleted row
    /// would stay for ever, unless a later record happens to have its key.
    ///
    /// It also moves `mark.current_at` to `began`, the start of the reading, if all was read.
    fn check_tombstones(
        &self,
        context: &Context,
        topic: &str,
        reader: &Reader<'_>,
        mark: &mut Mark,
        began: Millis,
    ) {
        let tombstone_retention_ms = log_config(context, topic).delete_retention_ms;
        // The last time at which the table is known to have had all records.
        let current_at = mark.current_at.max(self.current_at).unwrap_or(began);
        // Compaction has removed records that were not read. Tombstones may have been among them,
        // if the table has been behind for longer than tombstones are kept.
        if reader.has_gaps && context.clock.now() - current_at > tombstone_retention_ms {
            mark.note_stale("it was behind for longer than delete.retention.ms");
        }

        let has_read_all = reader.is_done(mark) && reader.failure.is_none();
        mark.current_at = Some(if has_read_all { began } else { current_at });
    }

    /// Drops old days, merges files, and expires snapshots. Snapshots expire even if one of the
    /// first two steps fails.
    async fn run_upkeep(&mut self, shared: &Shared, table: &mut Open<'_>) -> Result<()> {
        let context = shared.context();
        // If the last upkeep did not finish, its expiry may have ended before its deletions.
        let is_unswept = std::mem::replace(&mut self.is_upkeep_due, true);

        let mut merged = table.drop_old_days(moment(context)).await;
        if !self.has_order {
            merged = merged.and(
                table.merge(&shared.buffers, &mut self.report.damaged, || moment(context)).await,
            );
        }

        if is_unswept && moment(context).expiry.is_some() && !table.metadata.is_off(GC_ENABLED) {
            table.sweep().await?;
        }
        merged.and(table.expire(retention_ms(context), moment(context)).await)?;
        self.is_upkeep_due = false;
        Ok(())
    }
}

/// Marks a table of last values as stale if this turn has found that records are missing. `before`
/// is the table's mark at the start of the turn.
fn note_missing_records(before: &Mark, reader: &Reader<'_>, mark: &mut Mark) {
    if mark.missed != before.missed || mark.diverged != before.diverged {
        mark.note_stale("it has missed records, or the topic has lost some");
    }
    if reader.has_late_start {
        mark.note_stale("the topic had already deleted records when the table began");
    }
}

/// Waits until this broker has the latest schemas, and collects what is needed to find those of
/// the records of `topic`.
async fn load_registry(context: &Context, image: &Image, topic: &TopicImage) -> Result<Registry> {
    let loaded = context
        .schemas
        .latest()
        .await
        .ok_or("this broker cannot catch up with the schemas topic")?;

    // A mirror is a copy of another cluster's topic. Its records have the schema ids of that
    // cluster. `progress` says whether those schemas are still being copied to this one.
    let source = mirrors::mirror_of(image, topic.id).map(|mirror| {
        let progress = match mirrors::link(image, &mirror.link) {
            _ if mirror.phase == Phase::Stopped => Progress::Stopped,
            Some(link) if link.is_on(SCHEMAS) => Progress::Syncing,
            _ => Progress::Unsynced,
        };
        (mirror.registry(), progress)
    });

    // After a mirror has stopped, only the records before these offsets are from its source.
    let mut stops = BTreeMap::new();
    if matches!(source, Some((_, Progress::Stopped))) {
        for (number, _) in topic.partitions.iter() {
            let stop = mirrors::stored(image, topic.id, number).stop;
            stops.insert(number, stop.map_or(0, |stop| stop.at.offset));
        }
    }

    Ok(Registry {
        state: loaded.state.clone(),
        strategies: strategies(image.configs.topic(&topic.name).ok_or("iceberg.mode is off")?),
        stops,
        source,
    })
}
