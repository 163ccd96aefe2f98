//! Turns the records of one turn into the rows of one file. Pure, and slow: it runs on a thread of its own.
//!
//! A row has the struct `_kafka`, and beside it the fields of the record's value. The columns of a file cannot change,
//! so a schema that needs others ends the turn, unless it comes with the first record.

use std::collections::{BTreeMap, HashMap};
use std::ops::ControlFlow;
use std::sync::Arc;

use crate::Result;
use crate::columns::file::{FileWriter, GROUP_BYTES};
use crate::columns::layout::Layout;
use crate::columns::plan::Plan;
use crate::mark::Position;
use vltava_client::consumer::Chunk;
use vltava_protocol::types::{Offset, PartitionId};
use vltava_protocol::wire::records::Record;
use vltava_registry::{Origin, Progress, State, Unusable, ValueSchemas};
use vltava_schemas::Schema;
use vltava_schemas::framing::{Frame, SchemaId, VALUE_HEADER};
use vltava_schemas::typed::{Cell, Member, Scalar, Shape};

/// The most memory for the schemas and the plans of one turn, and the estimate for a column in a plan.
const SCHEMA_BYTES_MAX: usize = 16 << 20;
const COLUMN_BYTES: usize = 256;
/// The end of the year 9999, in ms. Many readers fail at later times.
const TIMESTAMP_MAX: i64 = 253_402_300_799_999;

pub(crate) fn kafka_member() -> Member {
    let single = |name, scalar| Member::named(name, Shape::Scalar(scalar));
    let header =
        Shape::Struct(vec![single("key", Scalar::String), single("value", Scalar::Binary)]);
    let members = vec![
        single("partition", Scalar::Int),
        single("offset", Scalar::Long),
        single("timestamp", Scalar::Instant),
        single("key", Scalar::Binary),
        Member::named("headers", Shape::List(header.into())),
        single("tombstone", Scalar::Boolean),
        single("raw", Scalar::Binary),
        single("error", Scalar::String),
    ];
    Member::named("_kafka", Shape::Struct(members))
}

fn bytes(data: Option<&[u8]>) -> Cell<'_> {
    data.map_or(Cell::Null, |data| Cell::Bytes(data.into()))
}

fn kafka_cell<'a>(partition: PartitionId, record: &Record<'a>, error: Option<&str>) -> Cell<'a> {
    let headers = record.headers;
    let headers = headers
        .map(|it| Cell::Items(vec![Cell::text(String::from_utf8_lossy(it.key)), bytes(it.value)]));
    let has_time = (0..=TIMESTAMP_MAX).contains(&record.timestamp);
    Cell::Items(vec![
        Cell::Long(partition.into()),
        Cell::Long(record.offset),
        if has_time { Cell::Long(record.timestamp * 1_000) } else { Cell::Null },
        bytes(record.key),
        Cell::Items(headers.collect()),
        Cell::Long(record.value.is_none().into()),
        bytes(error.and(record.value)),
        error.map_or(Cell::Null, Cell::text),
    ])
}

/// The registry, as of a moment at which all records of the turn were in their logs.
pub(crate) struct Schemas {
    pub(crate) state: State,
    pub(crate) is_guarded: bool,
    /// The source of a mirrored topic, and how its schemas come here.
    pub(crate) source: Option<(String, Progress)>,
    /// The offsets at which its records end, if the mirror has stopped.
    pub(crate) stops: BTreeMap<PartitionId, Offset>,
    /// The offsets below which records have waited long enough for their schemas.
    pub(crate) settled: BTreeMap<PartitionId, Offset>,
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

/// A schema, and whether its id is that of a mirror's source.
type SchemaKey = (SchemaId, bool);
/// A schema with the indexes of a Protobuf message.
type ShapeKey = (SchemaKey, Vec<i32>);
type Known<T> = Result<Arc<T>, String>;

pub(crate) struct Rows {
    pub(crate) layout: Layout,
    /// None until there is a row.
    pub(crate) file: Option<FileWriter>,
    pub(crate) rejected: i64,
    /// None if the values stay bytes.
    registry: Option<Schemas>,
    schemas: HashMap<SchemaKey, Known<Schema>>,
    shapes: HashMap<ShapeKey, Known<Shape>>,
    /// Without a key: the plan for rows without a schema.
    plans: HashMap<Option<ShapeKey>, Known<Plan>>,
    schema_bytes: usize,
}

impl Rows {
    pub(crate) fn new(layout: Layout, registry: Option<Schemas>) -> Self {
        let (schemas, shapes, plans) = Default::default();
        Self { layout, file: None, rejected: 0, registry, schemas, shapes, plans, schema_bytes: 0 }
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
            obstacle = self.add_record(chunk, record).err();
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

    fn add_record(&mut self, chunk: &Chunk, record: &Record<'_>) -> Result<(), Obstacle> {
        if self
            .file
            .as_ref()
            .is_some_and(|file| file.is_full() || self.schema_bytes > SCHEMA_BYTES_MAX)
        {
            return Err(Obstacle::Stop(Stop::Full));
        }
        let mut error = None;
        if let Some(value) = record.value.filter(|_| self.registry.is_some()) {
            match self.add_typed(chunk, record, value) {
                Err(Obstacle::Unfit(why)) => error = Some(why),
                added => return added,
            }
        }
        let shape = self.registry.is_none().then_some(Shape::Scalar(Scalar::Binary));
        let plan = self.plan(None, shape.as_ref())?;
        let kafka = kafka_cell(chunk.place.partition, record, error.as_deref());
        let row = Cell::Items(vec![kafka, bytes(record.value)]);
        self.rejected += i64::from(error.is_some());
        self.push(&plan, &row, plan.cost(&row))
    }

    fn add_typed(
        &mut self,
        chunk: &Chunk,
        record: &Record<'_>,
        value: &[u8],
    ) -> Result<(), Obstacle> {
        let header = record.headers.filter(|it| it.key == VALUE_HEADER.as_bytes()).last();
        let frame = Frame::read(header.and_then(|it| it.value), value).map_err(unfit)?;
        let (key, schema) = self.schema(chunk, record.offset, &frame)?;
        let (indexes, payload) = frame.payload(schema.format()).map_err(unfit)?;
        let shape = self.shapes.entry((key, indexes.clone())).or_insert_with(|| {
            self.schema_bytes += SCHEMA_BYTES_MAX / 256;
            schema.shape(&indexes).map(Arc::new).map_err(|error| error.message)
        });
        let shape = shape.clone().map_err(unfit)?;
        // Decoded first, so that bytes which only look like a schema id add no columns.
        let mut cells = match (&*shape, schema.cell(&indexes, &shape, payload).map_err(unfit)?) {
            (Shape::Struct(_), Cell::Items(cells)) => cells,
            (_, cell) => vec![cell],
        };
        cells.insert(0, kafka_cell(chunk.place.partition, record, None));
        let row = Cell::Items(cells);
        let plan = self.plan(Some((key, indexes)), Some(&shape))?;
        match plan.cost(&row) {
            cost @ ..=GROUP_BYTES => self.push(&plan, &row, cost),
            _ => Err(unfit("the record would take too much memory as columns")),
        }
    }

    fn schema(
        &mut self,
        chunk: &Chunk,
        offset: Offset,
        frame: &Frame<'_>,
    ) -> Result<(SchemaKey, Arc<Schema>), Obstacle> {
        let registry = self.registry.as_ref().expect("only a table with schemas looks for one");
        let is_below =
            |ends: &BTreeMap<_, Offset>| ends.get(&chunk.place.partition).map(|end| offset < *end);
        let source = registry.source.as_ref().filter(|_| is_below(&registry.stops) != Some(false));
        let key = (frame.id, source.is_some());
        if let Some(known) = self.schemas.get(&key) {
            return Ok((key, known.clone().map_err(unfit)?));
        }
        let values = ValueSchemas {
            state: &registry.state,
            topic: &chunk.place.topic,
            origin: source.map(|(cluster, progress)| Origin { cluster, progress: *progress }),
            is_guarded: registry.is_guarded,
        };
        let parsed = match values.find(frame) {
            Ok(parsed) => parsed.map(Arc::new),
            Err(Unusable::NotYet(why)) if is_below(&registry.settled) != Some(true) => {
                let why = format!("{} waits at offset {offset} for a schema: {why}", chunk.place);
                return Err(Obstacle::Stop(Stop::Waits(why)));
            }
            Err(Unusable::NotYet(why) | Unusable::Never(why)) => return Err(unfit(why)),
        };
        self.schema_bytes += parsed.as_ref().map_or(COLUMN_BYTES, |schema| schema.parsed_bytes());
        self.schemas.insert(key, parsed.clone());
        Ok((key, parsed.map_err(unfit)?))
    }

    /// The plan for rows whose values have this shape.
    fn plan(
        &mut self,
        key: Option<ShapeKey>,
        shape: Option<&Shape>,
    ) -> Result<Arc<Plan>, Obstacle> {
        if let Some(known) = self.plans.get(&key) {
            return known.clone().map_err(unfit);
        }
        let mut members = vec![kafka_member()];
        match shape.cloned() {
            Some(Shape::Struct(own)) => members.extend(own),
            other => members.extend(other.map(|shape| Member::named("value", shape))),
        }
        let grown = self.layout.with(&members);
        let grown = grown.inspect_err(|why| drop(self.plans.insert(key.clone(), Err(why.clone()))));
        let (layout, sources) = grown.map_err(unfit)?;
        if self.file.is_some() && layout != self.layout {
            return Err(Obstacle::Stop(Stop::Full));
        }
        let columns = layout.parquet().map_err(unfit)?;
        let plan = Arc::new(Plan::new(&columns, &sources));
        if self.file.is_none() {
            self.file = Some(FileWriter::new(columns).map_err(Obstacle::Failed)?);
        }
        self.schema_bytes += COLUMN_BYTES * layout.keys.len();
        self.layout = layout;
        self.plans.insert(key, Ok(plan.clone()));
        Ok(plan)
    }

    fn push(&mut self, plan: &Plan, row: &Cell<'_>, cost: usize) -> Result<(), Obstacle> {
        let file = self.file.as_mut().expect("the first plan has begun the file");
        file.push(plan, row, cost).map_err(Obstacle::Failed)
    }
}
