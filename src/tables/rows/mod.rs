//! Turns the records of one turn into the rows of one file. Pure, and slow: it runs on a thread of its own.
//!
//! The writer copies a topic into an Iceberg table in periodic *turns*, each of which makes one
//! Parquet file. A *plan* says how rows of one schema are divided into the file's columns. A table
//! of *last values* keeps only the newest row of each key, and the *identity* of a key is its hash.
//!
//! A row has the writer's own columns, and beside them the fields of the record's value. The columns of a file cannot
//! change, so a schema that needs others ends the turn, unless it comes with the first record.

pub(crate) mod key_form;
pub(crate) mod last_value;

use std::collections::BTreeMap;
use std::ops::ControlFlow;
use std::sync::Arc;

use self::key_form::KeyForm;
use crate::Result;
use crate::columns::file::{FileWriter, GROUP_BYTES};
use crate::columns::layout::Layout;
use crate::columns::plan::Plan;
use crate::columns::splits;
use crate::erasure::Erased;
use crate::last::{Identity, Keys};
use crate::mark::{Kind, Position};
use crate::outdated::Ages;
use crate::schemas::{RecordType, Registry, Schemas, Typed};
use crate::truncation::Origin;
use vltava_client::consumer::Chunk;
use vltava_protocol::extensions::header::MASKED;
use vltava_protocol::tables::WITHHELD;
use vltava_protocol::types::{Millis, Offset, TopicPartition};
use vltava_protocol::wire::records::Record;
use vltava_registry::Unusable;
use vltava_schemas::typed::{Cell, Member, Scalar, Shape};

/// The column with the time at which the table got a row. Producers cannot choose that time, so all
/// rows of a turn are in one partition of the table.
pub(crate) const WRITTEN: &str = "_written";
/// The text by which the column `_key` is known in the table's layout.
pub(crate) const RECORD_KEY: &str = "record key";
/// The most memory for remembered schemas and plans.
const REMEMBERED_BYTES_MAX: usize = 16 << 20;
/// The end of the year 9999, in ms. Many readers fail at later times.
const TIMESTAMP_MAX: i64 = 253_402_300_799_999;
const BYTES: &Shape = &Shape::Scalar(Scalar::Binary);

/// The columns that the writer adds to each row, beside the fields of the record: the struct
/// `_kafka` with the record's metadata, and two timestamps. `kind` is the kind of table.
pub(crate) fn own_members(kind: Kind) -> Vec<Member> {
    let scalar_column = |name, scalar| Member::named(name, Shape::Scalar(scalar));
    let pair_struct = |fields: [_; 2]| {
        Shape::Struct(fields.map(|(name, scalar)| scalar_column(name, scalar)).into())
    };
    let header = pair_struct([("key", Scalar::String), ("value", Scalar::Binary)]);
    let mut kafka = vec![
        scalar_column("partition", Scalar::Int),
        scalar_column("offset", Scalar::Long),
        scalar_column("timestamp", Scalar::Instant),
        scalar_column("key", Scalar::Binary),
        Member::named("headers", Shape::List(header.into())),
        scalar_column("tombstone", Scalar::Boolean),
        scalar_column("raw", Scalar::Binary),
        scalar_column("error", Scalar::String),
        Member::named("schema", pair_struct([("id", Scalar::Int), ("name", Scalar::String)])),
    ];
    if kind == Kind::Last {
        kafka.push(Member::named(
            "identity",
            pair_struct([("high", Scalar::Long), ("low", Scalar::Long)]),
        ));
        kafka.push(scalar_column("position", Scalar::Long));
    }

    let mut members = vec![Member::named("_kafka", Shape::Struct(kafka))];
    // Add the record's timestamp, and the time at which the table got the row (`WRITTEN`), at the
    // top level: some readers skip files only by such columns. A plain table, the unpartitioned
    // kind of release 0.3.0, does not get them, because a query by them would miss its old rows.
    if kind != Kind::Plain {
        members.extend(["_timestamp", WRITTEN].map(|name| scalar_column(name, Scalar::Instant)));
    }
    members
}

fn bytes(data: Option<&[u8]>) -> Cell<'_> {
    data.map_or(Cell::Null, |data| Cell::Bytes(data.into()))
}

/// The cell for a timestamp, in microseconds. It is null if readers could fail on the time.
fn time(ms: Millis) -> Cell<'static> {
    if (0..=TIMESTAMP_MAX).contains(&ms) { Cell::Long(ms * 1_000) } else { Cell::Null }
}

/// The reason why a record has not become a row.
#[derive(Debug, PartialEq)]
pub(crate) enum Stop {
    /// The record needs the next file.
    Full,
    /// The record's schema is unknown, but may still arrive.
    Waits(String),
}

/// Anything that keeps a record out of the file.
enum Obstacle {
    Stop(Stop),
    /// The record fits no columns.
    Unfit(String),
    Failed(crate::Failure),
}

fn unfit(why: impl ToString) -> Obstacle {
    Obstacle::Unfit(why.to_string())
}

/// A decoded key or value, with its type.
type Decoded<'a> = Option<(&'a RecordType, Cell<'a>)>;

/// A record on its way to becoming a row.
struct Draft<'a> {
    origin: Origin,
    record: &'a Record<'a>,
    /// The hash of the key, in a table of last values.
    identity: Option<Identity>,
    key: Decoded<'a>,
    value: Decoded<'a>,
    /// Whether the value goes into a column as bytes, without being decoded.
    is_bytes: bool,
    /// The reason why the columns lack a part of the record.
    error: Option<String>,
}

impl<'a> Draft<'a> {
    /// The columns that this row needs.
    fn members(&self, kind: Kind) -> Vec<Member> {
        let mut members = own_members(kind);
        if let Some((key, _)) = &self.key {
            members.push(Member {
                name: "_key".to_owned(),
                ..Member::named(RECORD_KEY, key.shape().clone())
            });
        }

        let value_shape = match &self.value {
            Some((value_type, _)) => Some(value_type.shape()),
            None if self.is_bytes => Some(BYTES),
            None => None,
        };
        match value_shape.cloned() {
            Some(Shape::Struct(fields)) => members.extend(fields),
            other => members.extend(other.map(|shape| Member::named("value", shape))),
        }
        members
    }

    /// Builds the row, with a cell for each of the [members](Self::members), in their order. The
    /// decoded key and value are moved out of the draft. `written` is the time for the column
    /// [`WRITTEN`].
    fn row(&mut self, kind: Kind, written: Millis) -> Cell<'a> {
        let record = self.record;
        let value_type = self.value.as_ref().map(|(value_type, _)| *value_type);
        let headers = record.headers.map(|header| {
            Cell::Items(vec![Cell::text(String::from_utf8_lossy(header.key)), bytes(header.value)])
        });
        // The raw value is kept if the columns lack a part of it, or may have it wrong. The schema
        // is *guessed* if nothing ties its id to this topic, so that it may be another registry's.
        let is_guessed = value_type.is_some_and(|value_type| value_type.parsed.is_guessed);
        let raw = if self.error.is_some() || is_guessed { record.value } else { None };
        let schema = value_type.map_or(Cell::Null, |value_type| {
            let id = value_type.parsed.id.map_or(Cell::Null, |id| Cell::Long(id.into()));
            Cell::Items(vec![id, bytes(value_type.decoding.name.as_deref().map(str::as_bytes))])
        });
        let identity =
            (kind == Kind::Last).then(|| self.identity.unwrap_or_default().map(Cell::Long));

        let is_tombstone = record.value.is_none();

        // In the order of the fields in `own_members`.
        let kafka = Cell::Items(vec![
            Cell::Long(self.origin.partition.into()),
            Cell::Long(record.offset),
            time(record.timestamp),
            bytes(record.key),
            Cell::Items(headers.collect()),
            Cell::Long(is_tombstone.into()),
            bytes(raw),
            self.error.as_ref().map_or(Cell::Null, Cell::text),
            schema,
            identity.map_or(Cell::Null, |halves| Cell::Items(halves.into())),
            self.origin.position.map_or(Cell::Null, Cell::Long),
        ]);

        // The fields of a struct become columns of their own. Any other value is a single column.
        let fields = match self.value.take() {
            Some((value_type, Cell::Items(fields)))
                if matches!(value_type.shape(), Shape::Struct(_)) =>
            {
                fields
            }
            other => vec![other.map_or(bytes(record.value), |(_, cell)| cell)],
        };

        // Up to four cells precede the fields: `_kafka`, the two times, and the key.
        let mut cells = Vec::with_capacity(4 + fields.len());
        cells.push(kafka);
        if kind != Kind::Plain {
            cells.extend([record.timestamp, written].map(time));
        }
        cells.extend(self.key.take().map(|(_, cell)| cell));
        cells.extend(fields);
        Cell::Items(cells)
    }
}

/// Decodes a key or a value. Also returns the reason if it cannot be decoded, or only in part.
fn decode<'a>(typed: &'a Result<Option<Typed<'a>>, String>) -> (Decoded<'a>, Option<String>) {
    let (record_type, payload) = match typed {
        Ok(Some(typed)) => typed,
        Ok(None) => return (None, None),
        Err(why) => return (None, Some(why.clone())),
    };
    match record_type.parsed.schema.cell(&record_type.decoding, payload) {
        Ok((cell, loss)) => (Some((record_type, cell)), loss),
        Err(why) => (None, Some(why.to_string())),
    }
}

/// The numbers of the types of a key and a value, and whether the value is bytes.
type PlanKey = ([Option<usize>; 2], bool);

/// The file of one turn, while records are added to it.
#[derive(Default)]
pub(crate) struct Rows {
    pub(crate) layout: Layout,
    /// `None` until there is a row.
    pub(crate) file: Option<FileWriter>,
    /// The number of rows that have an error.
    pub(crate) rejected: i64,
    pub(crate) keys: Keys,
    /// In a table of last values: the latest truncation of the database's table.
    pub(crate) truncation: Option<Origin>,
    /// In a table of last values: the form of the last key.
    pub(crate) key_form: KeyForm,
    /// The records and the keys that an operator has erased.
    pub(crate) erased: Erased,
    /// The time in the column [`WRITTEN`] of all rows.
    pub(crate) written: Millis,
    /// In a table of last values: the timestamp of the row with which the database's columns last changed.
    pub(crate) columns_changed_at: Option<Millis>,
    pub(crate) ages: Ages,
    /// The number of the type of the last row from a database.
    database_type: Option<usize>,
    kind: Kind,
    /// `None` if the values stay bytes.
    schemas: Option<Schemas>,
    plans: BTreeMap<PlanKey, Result<Arc<Plan>, String>>,
}

impl Rows {
    pub(crate) fn new(
        layout: Layout,
        kind: Kind,
        registry: Option<Registry>,
        written: Millis,
    ) -> Self {
        Self {
            layout,
            kind,
            written,
            schemas: registry.map(|registry| Schemas::new(registry, kind)),
            ..Self::default()
        }
    }

    /// Adds the records of `chunk` that lie before the offset `end` as rows, and moves the
    /// partition's `position` past them. Returns `Some` if it has to stop at an earlier record,
    /// with the reason.
    ///
    /// Fails if a record fits no columns even as a raw value, or if the file cannot be written.
    pub(crate) fn add(
        &mut self,
        chunk: &Chunk,
        end: Offset,
        position: &mut Position,
    ) -> Result<Option<Stop>> {
        let mut obstacle = None;
        let next = chunk.records(|batch, record| {
            if record.offset >= end {
                return ControlFlow::Break(());
            }
            if !self.erased.has(chunk.partition.partition, record) {
                obstacle = self.add_record(&chunk.partition, record).err();
            } else if self.kind == Kind::Last && record.key.is_some() {
                // An earlier value of the key must not take the place of the erased one.
                let deletion = Record { value: None, ..*record };
                obstacle = self.add_record(&chunk.partition, &deletion).err();
            }
            if obstacle.is_some() {
                return ControlFlow::Break(());
            }
            position.pass(record.offset, record.timestamp, batch.partition_leader_epoch);
            ControlFlow::Continue(())
        })?;

        match obstacle {
            // Also move past what makes no rows, such as transaction markers and aborted records.
            None => position.skip_to(next.min(end), chunk.epoch_before(end)),
            Some(Obstacle::Stop(stop)) => return Ok(Some(stop)),
            Some(Obstacle::Unfit(why)) => return Err(why.into()),
            Some(Obstacle::Failed(failure)) => return Err(failure),
        }
        Ok(None)
    }

    /// Finds the type of a record's key or value.
    ///
    /// The outer error says that the record must wait for its schema. The inner error is the reason
    /// why it gets no typed columns, and `None` means that it is null or meant to be bytes.
    fn find_type<'a>(
        &mut self,
        partition: &TopicPartition,
        record: &Record<'a>,
        is_key: bool,
    ) -> Result<Result<Option<Typed<'a>>, String>, Obstacle> {
        // The topic may have fields that must be masked (hidden) in the table. A leader that cannot
        // mask a value sends an empty one, with the reason in a header.
        let masking_failure = if !is_key && record.value == Some(&[]) {
            let mut headers = record.headers;
            headers.find(|header| header.key == MASKED.as_bytes()).and_then(|header| header.value)
        } else {
            None
        };
        // `WITHHELD` is the reason that the leader does not know the record's schema yet. A table
        // that takes all values as bytes has no `schemas`.
        let typed = match (masking_failure, &mut self.schemas) {
            (Some(WITHHELD), _) => Err(Unusable::NotYet(
                "the topic is masked, and the record's schema is unknown".to_owned(),
            )),
            (Some(_), Some(_)) => Err(Unusable::Never(
                "the topic is masked, and the record fits no schema".to_owned(),
            )),
            (None, Some(schemas)) => schemas.find(partition, record, is_key),
            (_, None) => Ok(None),
        };

        match typed {
            // The wait has no limit: a row without its columns would stay so after the schema came.
            Err(Unusable::NotYet(why)) => {
                let offset = record.offset;
                let why = format!("{partition} waits at offset {offset} for a schema: {why}");
                Err(Obstacle::Stop(Stop::Waits(why)))
            }
            Err(Unusable::Never(why)) => Ok(Err(why)),
            Ok(typed) => Ok(Ok(typed)),
        }
    }

    /// Adds the row of one record to the file. A record that fits no typed columns still gets a
    /// row, with its raw value and the error. In a table of last values, a deletion gets none.
    fn add_record(
        &mut self,
        topic_partition: &TopicPartition,
        record: &Record<'_>,
    ) -> Result<(), Obstacle> {
        if self.file.as_ref().is_some_and(FileWriter::is_full) {
            return Err(Obstacle::Stop(Stop::Full));
        }

        // Limit the memory of the cached schemas and plans.
        let plan_bytes = self.plans.len() * self.layout.last_id as usize * size_of::<Plan>();
        if let Some(schemas) = &mut self.schemas
            && schemas.bytes + plan_bytes > REMEMBERED_BYTES_MAX
        {
            schemas.forget();
            self.plans.clear();
        }

        let is_key = true;
        let key = self.find_type(topic_partition, record, is_key)?;
        let is_key = false;
        let value = self.find_type(topic_partition, record, is_key)?;
        // The value goes into its column undecoded if the table uses no schemas, or if `find_type`
        // has found that this value is meant to be bytes.
        let is_bytes =
            self.schemas.is_none() || (record.value.is_some() && matches!(value, Ok(None)));
        // Decode before columns are planned, so that bytes which only look like a schema id add no
        // columns.
        let (key, key_error) = decode(&key);
        let (value, error) = decode(&value);
        let origin = Origin {
            partition: topic_partition.partition,
            timestamp: record.timestamp,
            position: None,
        };
        let draft = Draft { origin, record, identity: None, key, value, is_bytes, error };

        if self.kind == Kind::Last {
            self.add_last_value(draft, key_error)
        } else {
            self.add_row(draft)
        }
    }

    /// Adds the row of `draft` to the file, without typed columns if it fits none.
    fn add_row(&mut self, mut draft: Draft<'_>) -> Result<(), Obstacle> {
        match self.push(&mut draft) {
            // Try again, so that the row has only the raw value and the error.
            Err(Obstacle::Unfit(why)) => {
                draft = Draft { key: None, value: None, error: Some(why), ..draft };
                self.push(&mut draft)?;
            }
            pushed => pushed?,
        }
        if draft.error.is_some() {
            self.rejected += 1;
        }
        Ok(())
    }

    /// Appends the row of `draft` to the file.
    fn push(&mut self, draft: &mut Draft<'_>) -> Result<(), Obstacle> {
        let is_typed = draft.key.is_some() || draft.value.is_some();
        let plan = self.plan(draft)?;
        let row = draft.row(self.kind, self.written);
        let cost = plan.cost(&row);
        if is_typed && cost > GROUP_BYTES {
            return Err(unfit("the record would take too much memory as columns"));
        }
        let file = self.file.as_mut().expect("the first plan has begun the file");
        file.push(&plan, &row, cost).map_err(Obstacle::Failed)
    }

    /// Returns the plan for rows with the types of `draft`. For new types it adds the columns that
    /// they need, which is only possible before the file has begun. The first plan begins the file.
    fn plan(&mut self, draft: &Draft<'_>) -> Result<Arc<Plan>, Obstacle> {
        let type_numbers = [&draft.key, &draft.value]
            .map(|decoded| decoded.as_ref().map(|(record_type, _)| record_type.number));
        let cache_key = (type_numbers, draft.is_bytes);
        let database_type = draft.value.as_ref().map(|(value_type, _)| *value_type);
        let database_type =
            database_type.filter(|it| self.kind == Kind::Last && it.has_database_rows());
        // A column that is dropped and added again brings an earlier type back, whose remembered
        // plan would hide that change.
        if let Some(RecordType { number, .. }) = database_type
            && self.database_type.replace(*number) != Some(*number)
        {
            self.plans.clear();
        }
        if let Some(plan) = self.plans.get(&cache_key) {
            return plan.clone().map_err(unfit);
        }

        // Add the columns that these types need to the table's. A failure is remembered too.
        let members = draft.members(self.kind);
        let (mut layout, sources) = match self.layout.with(&members) {
            Ok(grown) => grown,
            Err(why) => {
                self.plans.insert(cache_key, Err(why.clone()));
                return Err(unfit(why));
            }
        };
        let file = match &mut self.file {
            // The open file lacks columns for this record, so it goes into the next file.
            Some(_) if !layout.has_columns_of(&self.layout) => {
                return Err(Obstacle::Stop(Stop::Full));
            }
            Some(file) => file,
            no_file => no_file.insert(
                FileWriter::new(layout.parquet().map_err(unfit)?).map_err(Obstacle::Failed)?,
            ),
        };

        let plan = Arc::new(Plan::new(&file.schema(), &sources));
        if let Some(value_type) = database_type {
            let row = splits::Row {
                sources: &sources,
                timestamp: draft.record.timestamp,
                may_have_default: &|position| value_type.may_have_default(&members[position].name),
            };
            for why in splits::find(&self.layout, &mut layout, &row, &mut self.columns_changed_at) {
                self.keys.note_stale(&why);
                self.ages.note_change(self.written);
            }
            self.ages.has_former_columns = splits::has_former_columns(&layout, &sources);
        }
        self.layout = layout;
        self.plans.insert(cache_key, Ok(plan.clone()));
        Ok(plan)
    }
}
