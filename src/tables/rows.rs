//! Turns the records of one turn into the rows of one file. Pure, and slow: it runs on a thread of its own.
//!
//! A row has the writer's own columns, and beside them the fields of the record's value. The columns of a file cannot
//! change, so a schema that needs others ends the turn, unless it comes with the first record.

use std::collections::BTreeMap;
use std::ops::ControlFlow;
use std::sync::Arc;

use crate::Result;
use crate::columns::file::{FileWriter, GROUP_BYTES};
use crate::columns::layout::Layout;
use crate::columns::plan::Plan;
use crate::connect::{Event, has_placeholder};
use crate::last::{Identity, Keys, identity};
use crate::mark::{Kind, Position};
use crate::schemas::{Known, Registry, Schemas, Typed};
use vltava_client::consumer::Chunk;
use vltava_protocol::extensions::header::MASKED;
use vltava_protocol::tables::WITHHELD;
use vltava_protocol::types::{Millis, Offset, PartitionId, TopicPartition};
use vltava_protocol::wire::records::Record;
use vltava_registry::Unusable;
use vltava_schemas::typed::{Cell, Member, Scalar, Shape};

/// The column with the time at which the table got a row. Producers cannot choose it, so a turn has one partition.
pub(crate) const WRITTEN: &str = "_written";
/// The most memory for remembered schemas and plans.
const REMEMBERED_BYTES_MAX: usize = 16 << 20;
/// The end of the year 9999, in ms. Many readers fail at later times.
const TIMESTAMP_MAX: i64 = 253_402_300_799_999;
const BYTES: &Shape = &Shape::Scalar(Scalar::Binary);

/// The columns that each row has.
pub(crate) fn own_members(kind: Kind) -> Vec<Member> {
    let single = |name, scalar| Member::named(name, Shape::Scalar(scalar));
    let pair = |both: [_; 2]| Shape::Struct(both.map(|(name, scalar)| single(name, scalar)).into());
    let header = pair([("key", Scalar::String), ("value", Scalar::Binary)]);
    let mut kafka = vec![
        single("partition", Scalar::Int),
        single("offset", Scalar::Long),
        single("timestamp", Scalar::Instant),
        single("key", Scalar::Binary),
        Member::named("headers", Shape::List(header.into())),
        single("tombstone", Scalar::Boolean),
        single("raw", Scalar::Binary),
        single("error", Scalar::String),
        Member::named("schema", pair([("id", Scalar::Int), ("name", Scalar::String)])),
    ];
    if kind == Kind::Last {
        kafka
            .push(Member::named("identity", pair([("high", Scalar::Long), ("low", Scalar::Long)])));
    }
    let mut all = vec![Member::named("_kafka", Shape::Struct(kafka))];
    // Some readers skip files only by columns at the top. In an old table, a query by these would miss the old rows.
    if kind != Kind::Plain {
        all.extend(["_timestamp", WRITTEN].map(|name| single(name, Scalar::Instant)));
    }
    all
}

fn bytes(data: Option<&[u8]>) -> Cell<'_> {
    data.map_or(Cell::Null, |data| Cell::Bytes(data.into()))
}

/// The reason why a record has not become a row.
#[derive(Debug, PartialEq)]
pub(crate) enum Stop {
    /// It needs the next file.
    Full,
    /// Its schema may still come.
    Waits(String),
}

enum Obstacle {
    Stop(Stop),
    /// The record fits no columns.
    Unfit(String),
    Failed(crate::Failure),
}

fn unfit(why: impl ToString) -> Obstacle {
    Obstacle::Unfit(why.to_string())
}

/// A decoded key or value.
type Part<'a> = Option<(&'a Known, Cell<'a>)>;

/// A record on its way to a row.
struct Draft<'a> {
    partition: PartitionId,
    record: &'a Record<'a>,
    identity: Option<Identity>,
    key: Part<'a>,
    value: Part<'a>,
    /// Whether the value goes into a column as it is.
    is_bytes: bool,
    /// The reason why the columns lack something of it.
    error: Option<String>,
}

impl<'a> Draft<'a> {
    fn members(&self, kind: Kind) -> Vec<Member> {
        let mut members = own_members(kind);
        if let Some((key, _)) = &self.key {
            members.push(Member {
                name: "_key".to_owned(),
                ..Member::named("record key", key.shape().clone())
            });
        }
        match self
            .value
            .as_ref()
            .map(|(known, _)| known.shape())
            .or(self.is_bytes.then_some(BYTES))
            .cloned()
        {
            Some(Shape::Struct(own)) => members.extend(own),
            other => members.extend(other.map(|shape| Member::named("value", shape))),
        }
        members
    }

    /// A cell for each of the [members](Self::members). It takes the key and the value.
    fn row(&mut self, kind: Kind, written: Millis) -> Cell<'a> {
        let record = self.record;
        let known = self.value.as_ref().map(|(known, _)| *known);
        let headers = record.headers.map(|it| {
            Cell::Items(vec![Cell::text(String::from_utf8_lossy(it.key)), bytes(it.value)])
        });
        let time = |ms| {
            if (0..=TIMESTAMP_MAX).contains(&ms) { Cell::Long(ms * 1_000) } else { Cell::Null }
        };
        let keeps_bytes = self.error.is_some() || known.is_some_and(|it| it.parsed.is_guessed);
        let schema = known.map_or(Cell::Null, |it| {
            let id = it.parsed.id.map_or(Cell::Null, |id| Cell::Long(id.into()));
            Cell::Items(vec![id, bytes(it.decoding.name.as_deref().map(str::as_bytes))])
        });
        let identity =
            (kind == Kind::Last).then(|| self.identity.unwrap_or_default().map(Cell::Long));
        let kafka = Cell::Items(vec![
            Cell::Long(self.partition.into()),
            Cell::Long(record.offset),
            time(record.timestamp),
            bytes(record.key),
            Cell::Items(headers.collect()),
            Cell::Long(record.value.is_none().into()),
            bytes(record.value.filter(|_| keeps_bytes)),
            self.error.as_ref().map_or(Cell::Null, Cell::text),
            schema,
            identity.map_or(Cell::Null, |halves| Cell::Items(halves.into())),
        ]);
        let fields = match self.value.take() {
            Some((known, Cell::Items(fields))) if matches!(known.shape(), Shape::Struct(_)) => {
                fields
            }
            other => vec![other.map_or(bytes(record.value), |(_, cell)| cell)],
        };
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

/// Decodes a key or a value, and notes what is lost of it.
fn decode<'a>(
    found: &'a Result<Option<Typed<'a>>, String>,
    error: &mut Option<String>,
) -> Part<'a> {
    let (known, payload) =
        found.as_ref().inspect_err(|&why| *error = Some(why.clone())).ok()?.as_ref()?;
    let decoded = known.parsed.schema.cell(&known.decoding, payload);
    let cell;
    (cell, *error) = decoded.map_err(|why| *error = Some(why.to_string())).ok()?;
    Some((known, cell))
}

/// The numbers of the types of a key and a value, and whether the value is bytes.
type PlanKey = ([Option<usize>; 2], bool);

#[derive(Default)]
pub(crate) struct Rows {
    pub(crate) layout: Layout,
    /// None until there is a row.
    pub(crate) file: Option<FileWriter>,
    pub(crate) rejected: i64,
    pub(crate) keys: Keys,
    pub(crate) written: Millis,
    /// The offsets below which records have waited long enough for their schemas.
    pub(crate) settled: BTreeMap<PartitionId, Offset>,
    kind: Kind,
    /// None if the values stay bytes.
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
            schemas: registry.map(|it| Schemas::new(it, kind)),
            ..Self::default()
        }
    }

    /// Takes the records of a chunk that lie before `end`, and moves `position` past them.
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
            obstacle = self.add_record(&chunk.place, record).err();
            if obstacle.is_some() {
                return ControlFlow::Break(());
            }
            position.pass(record.offset, record.timestamp, batch.partition_leader_epoch);
            ControlFlow::Continue(())
        })?;
        match obstacle {
            None => position.skip_to(next.min(end), chunk.epoch_before(end)),
            Some(Obstacle::Stop(stop)) => return Ok(Some(stop)),
            Some(Obstacle::Unfit(why)) => return Err(why.into()),
            Some(Obstacle::Failed(failure)) => return Err(failure),
        }
        Ok(None)
    }

    /// The type of a key or a value, or the reason why it has none.
    fn find<'a>(
        &mut self,
        at: &TopicPartition,
        record: &Record<'a>,
        is_key: bool,
    ) -> Result<Result<Option<Typed<'a>>, String>, Obstacle> {
        let mut marks = record.headers.filter(|it| it.key == MASKED.as_bytes());
        let mark = (!is_key && record.value == Some(&[])).then(|| marks.next()?.value).flatten();
        let found = match (mark, &mut self.schemas) {
            (Some(WITHHELD), _) => Err(Unusable::NotYet(
                "the topic is masked, and the record's schema is unknown".to_owned(),
            )),
            (Some(_), Some(_)) => Err(Unusable::Never(
                "the topic is masked, and the record fits no schema".to_owned(),
            )),
            (None, Some(schemas)) => schemas.find(at, record, is_key),
            (_, None) => Ok(None),
        };
        let offset = record.offset;
        match found {
            Err(Unusable::NotYet(why))
                if self.settled.get(&at.partition).is_none_or(|end| offset >= *end) =>
            {
                let why = format!(
                    "{at} waits at offset {offset} for a schema, up to five minutes: {why}"
                );
                Err(Obstacle::Stop(Stop::Waits(why)))
            }
            found => Ok(found.map_err(|(Unusable::NotYet(why) | Unusable::Never(why))| why)),
        }
    }

    fn add_record(&mut self, at: &TopicPartition, record: &Record<'_>) -> Result<(), Obstacle> {
        if self.file.as_ref().is_some_and(FileWriter::is_full) {
            return Err(Obstacle::Stop(Stop::Full));
        }
        let plan_bytes = self.plans.len() * self.layout.last_id as usize * size_of::<Plan>();
        if let Some(schemas) =
            self.schemas.as_mut().filter(|it| it.bytes + plan_bytes > REMEMBERED_BYTES_MAX)
        {
            schemas.forget();
            self.plans.clear();
        }
        let key = self.find(at, record, true)?;
        let value = self.find(at, record, false)?;
        let is_bytes =
            self.schemas.is_none() || (record.value.is_some() && matches!(value, Ok(None)));
        // Decoded first, so that bytes which only look like a schema id add no columns.
        let mut key_error = None;
        let mut error = None;
        let key = decode(&key, &mut key_error);
        let value = decode(&value, &mut error);
        let mut draft =
            Draft { partition: at.partition, record, identity: None, key, value, is_bytes, error };
        let has_row = self.kind != Kind::Last || self.make_last(&mut draft, key_error)?;
        if has_row {
            match self.push(&mut draft) {
                Err(Obstacle::Unfit(why)) => {
                    draft = Draft { key: None, value: None, error: Some(why), ..draft };
                    self.push(&mut draft)?;
                }
                pushed => pushed?,
            }
            self.rejected += i64::from(draft.error.is_some());
        }
        if self.kind == Kind::Last {
            self.keys.note(draft.identity, at.partition, has_row);
        }
        Ok(())
    }

    /// Makes a draft that of a last value. False if the record deletes its key.
    fn make_last(
        &mut self,
        draft: &mut Draft<'_>,
        key_error: Option<String>,
    ) -> Result<bool, Obstacle> {
        // A key that has lost a part in its columns must not stand for other keys.
        draft.identity = match draft.key.as_ref().filter(|_| key_error.is_none()) {
            Some((known, cell)) => Some(identity(known.shape(), cell)),
            None => draft.record.key.map(|key| identity(BYTES, &bytes(Some(key)))),
        };
        if draft.identity.is_some_and(|it| !self.keys.has_room(it)) {
            return Err(Obstacle::Stop(Stop::Full));
        }
        if key_error.is_some() && draft.key.is_none() {
            self.keys.stale =
                Some("a key could not be decoded, and has replaced no row with a decoded key");
        }
        let mut deletes = draft.record.value.is_none();
        let mut flaw = None;
        if let Some((known @ Known { envelope: Some(envelope), .. }, event)) =
            draft.value.take_if(|(known, _)| known.envelope.is_some())
        {
            match envelope.open(event) {
                Event::Row(row) => {
                    flaw = has_placeholder(&row)
                        .then_some("Debezium has left out a value: set REPLICA IDENTITY FULL");
                    draft.value = Some((known, row));
                }
                Event::Deletion => deletes = true,
                Event::Truncation => self.keys.stale = Some("the database's table was truncated"),
                Event::Other => flaw = Some("it is no event that changes a row"),
            }
        }
        if draft.identity.is_none() {
            deletes = false;
            flaw = Some("it has no key");
        }
        draft.error = draft.error.take().or(flaw.map(str::to_owned));
        Ok(!deletes)
    }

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

    /// The plan for rows with the types of this one.
    fn plan(&mut self, draft: &Draft<'_>) -> Result<Arc<Plan>, Obstacle> {
        let key =
            ([&draft.key, &draft.value].map(|it| Some(it.as_ref()?.0.number)), draft.is_bytes);
        if let Some(known) = self.plans.get(&key) {
            return known.clone().map_err(unfit);
        }
        let grown = self
            .layout
            .with(&draft.members(self.kind))
            .inspect_err(|why| drop(self.plans.insert(key, Err(why.clone()))));
        let (layout, sources) = grown.map_err(unfit)?;
        let file = match &mut self.file {
            Some(_) if !layout.has_columns_of(&self.layout) => {
                return Err(Obstacle::Stop(Stop::Full));
            }
            Some(file) => file,
            none => none.insert(
                FileWriter::new(layout.parquet().map_err(unfit)?).map_err(Obstacle::Failed)?,
            ),
        };
        let plan = Arc::new(Plan::new(&file.schema(), &sources));
        self.layout = layout;
        self.plans.insert(key, Ok(plan.clone()));
        Ok(plan)
    }
}
