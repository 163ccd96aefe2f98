//! Debezium's events, and the records that one change of a row becomes. Pure.

use super::json;
use super::layout::{Age, Layout, Misfit};
use super::unwrap::{Deletions, Header, Unwrap, Unwrapped};
use crate::postgres::Lsn;
use crate::postgres::wire::Cell;
use crate::settings::Options;
use crate::values::schema::{Datum, Schema, Shape};

/// The field `source.version`. Debezium has its own release there.
const VERSION: &str = concat!("vltava-", env!("CARGO_PKG_VERSION"));
/// The headers that connect the deletion and the creation which a change of the key becomes.
const NEW_KEY: &str = "__debezium.newkey";
const OLD_KEY: &str = "__debezium.oldkey";

/// The indexes of fields in the [`schema`] of an event.
pub(super) const BEFORE: usize = 0;
pub(super) const AFTER: usize = 1;
pub(super) const SOURCE: usize = 2;
pub(super) const TRANSACTION: usize = 3;
pub(super) const OPERATION: usize = 4;

/// Where an event comes from.
#[derive(Clone, Debug, Default)]
pub(crate) struct Source {
    /// When the database has committed the change, or when the row was read.
    pub(crate) micros: i64,
    /// The place of a row in a snapshot, such as `first` or `true`.
    pub(crate) snapshot: Option<&'static str>,
    pub(crate) xid: u64,
    pub(crate) lsn: Lsn,
    /// The end of the transaction before this one.
    pub(crate) previous_commit: Option<Lsn>,
    /// The database from which the change was replicated, and its position there.
    pub(crate) origin: Option<(String, Lsn)>,
    /// Whether the row has a placeholder, and a later change is known to delete it.
    pub(crate) is_outdated: bool,
}

/// What has happened to a table. A row has a cell for each column of the layout.
#[derive(Clone, Copy)]
pub(crate) enum Operation<'a> {
    Read(&'a [Cell]),
    Create(&'a [Cell]),
    Update { old: Option<&'a [Cell]>, new: &'a [Cell] },
    Delete(&'a [Cell]),
    Truncate,
}

impl<'a> Operation<'a> {
    /// The row after the operation, if there is one.
    pub(crate) const fn new_row(self) -> Option<&'a [Cell]> {
        match self {
            Self::Read(row) | Self::Create(row) | Self::Update { new: row, .. } => Some(row),
            Self::Delete(_) | Self::Truncate => None,
        }
    }
}

/// A record for the layout's topic.
#[derive(Clone, Copy)]
pub(crate) struct Record<'a> {
    pub(crate) key: Option<&'a [u8]>,
    pub(crate) value: Option<&'a [u8]>,
    /// A header that only this record has.
    pub(crate) header: Option<(&'static str, &'a [u8])>,
    /// The headers that the unwrapping adds.
    pub(crate) added_headers: &'a [Header<'a>],
}

/// Makes records. It keeps its buffers from one to the next.
pub(crate) struct Encoder<'a> {
    options: &'a Options,
    key: Vec<u8>,
    value: Vec<u8>,
}

/// One event that is converted, but not encoded yet.
struct Event<'a> {
    letter: &'static str,
    key: Datum<'a>,
    before: Datum<'a>,
    after: Datum<'a>,
    /// The name of a header, and the other key that it has.
    other_key: Option<(&'static str, Datum<'a>)>,
}

/// The schema of the events of a table, whose schemas begin with `name`.
pub(super) fn schema(name: &str, row: Schema) -> Schema {
    let transaction = Shape::Struct(vec![
        Shape::Text.required().field("id"),
        Shape::Int64.required().field("total_order"),
        Shape::Int64.required().field("data_collection_order"),
    ]);
    let fields = vec![
        row.clone().optional().field("before"),
        row.optional().field("after"),
        source_schema().field("source"),
        transaction.meaning("event.block").optional().field("transaction"),
        Shape::Text.required().field("op"),
        Shape::Int64.optional().field("ts_ms"),
        Shape::Int64.optional().field("ts_us"),
        Shape::Int64.optional().field("ts_ns"),
    ];
    Schema { version: Some(2), ..Shape::Struct(fields).meaning(&format!("{name}.Envelope")) }
}

fn source_schema() -> Schema {
    let places =
        "true,first,first_in_data_collection,last_in_data_collection,last,false,incremental";
    let place = Shape::Text.meaning("io.debezium.data.Enum").with_parameter("allowed", places);
    let snapshot = Schema { default: Some(Datum::Text("false".into())), ..place.optional() };

    let fields = vec![
        Shape::Text.required().field("version"),
        Shape::Text.required().field("connector"),
        Shape::Text.required().field("name"),
        Shape::Int64.required().field("ts_ms"),
        snapshot.field("snapshot"),
        Shape::Text.required().field("db"),
        Shape::Text.optional().field("sequence"),
        Shape::Int64.optional().field("ts_us"),
        Shape::Int64.optional().field("ts_ns"),
        Shape::Text.required().field("schema"),
        Shape::Text.required().field("table"),
        Shape::Int64.optional().field("txId"),
        Shape::Int64.optional().field("lsn"),
        Shape::Int64.optional().field("xmin"),
        Shape::Text.optional().field("origin"),
        Shape::Int64.optional().field("origin_lsn"),
    ];
    Shape::Struct(fields).meaning("io.debezium.connector.postgresql.Source")
}

impl<'a> Encoder<'a> {
    pub(crate) const fn new(options: &'a Options) -> Self {
        Self { options, key: Vec::new(), value: Vec::new() }
    }

    /// Calls `emit` with each record of an `operation`. After an error it has not been called.
    /// `now_micros` is the time of the events.
    pub(crate) fn encode(
        &mut self,
        layout: &Layout,
        operation: Operation<'_>,
        source: &Source,
        now_micros: i64,
        mut emit: impl FnMut(Record<'_>),
    ) -> Result<(), Misfit> {
        for event in events_of(layout, operation)?.into_iter().flatten() {
            if self.options.skips(event.letter) {
                continue;
            }
            let key_form = layout.key_form.as_ref().filter(|_| event.letter != "t");
            let mut other_key = Vec::new();
            if let Some(form) = key_form {
                form.write(&mut self.key, &event.key);
                if let Some((_, key)) = &event.other_key {
                    json::write_for_header(&mut other_key, &form.schema, key);
                }
            }

            let header = event.other_key.map(|(name, _)| (name, other_key.as_slice()));
            let key = key_form.map(|_| self.key.as_slice());
            let rows = [event.before, event.after];
            let fields = event_fields(self.options, layout, event.letter, rows, source, now_micros);
            let has_tombstone = event.letter == "d" && self.options.writes_tombstones;
            let tombstone = Record { key, value: None, header, added_headers: &[] };

            if let Some(unwrap) = &self.options.unwrap {
                let mut headers = unwrap.headers(&fields);
                let record = Record { added_headers: &headers, ..tombstone };
                emit_unwrapped(unwrap, layout, fields, &mut self.value, record, &mut emit);
                if has_tombstone && unwrap.deletions == Deletions::RewriteWithTombstone {
                    headers.extend(unwrap.tombstone_headers());
                    emit(Record { added_headers: &headers, ..tombstone });
                }
            } else {
                layout.value_form.write(&mut self.value, &Datum::List(fields));
                emit(Record { value: Some(&self.value), ..tombstone });
                if has_tombstone {
                    emit(tombstone);
                }
            }
        }
        Ok(())
    }

    /// The event of a deletion whose row is not known. `None` if the topic has rows and no events.
    pub(crate) fn deletion(
        &mut self,
        layout: &Layout,
        source: &Source,
        now_micros: i64,
    ) -> Option<&[u8]> {
        if self.options.unwrap.is_some() {
            return None;
        }
        let rows = [Datum::Null, Datum::Null];
        let fields = event_fields(self.options, layout, "d", rows, source, now_micros);
        layout.value_form.write(&mut self.value, &Datum::List(fields));
        Some(&self.value)
    }
}

/// Emits the record, if any, that `unwrap` makes of an event with these `fields`. Its value is written
/// to `buffer`, and its other parts are those of `record`.
fn emit_unwrapped(
    unwrap: &Unwrap,
    layout: &Layout,
    fields: Vec<Datum<'_>>,
    buffer: &mut Vec<u8>,
    record: Record<'_>,
    emit: &mut impl FnMut(Record<'_>),
) {
    let value = match (unwrap.apply(fields, &layout.value_form.schema), &layout.null_form) {
        (Unwrapped::Dropped, _) => return,
        (Unwrapped::Row(row), _) => {
            layout.value_form.write(buffer, &row);
            Some(buffer.as_slice())
        }
        (Unwrapped::Null, Some(null_form)) => {
            null_form.write(buffer, &Datum::Null);
            Some(buffer.as_slice())
        }
        (Unwrapped::Null | Unwrapped::Tombstone, _) => None,
    };
    emit(Record { value, ..record });
}

/// The values of the fields of an event, in the order of its [`schema`].
fn event_fields<'a>(
    options: &'a Options,
    layout: &'a Layout,
    letter: &'static str,
    [before, after]: [Datum<'a>; 2],
    source: &'a Source,
    now_micros: i64,
) -> Vec<Datum<'a>> {
    let sequence = match source.previous_commit {
        Some(previous) => format!(r#"["{previous}","{}"]"#, source.lsn),
        None => format!(r#"[null,"{}"]"#, source.lsn),
    };
    let origin = source.origin.as_ref();
    let is_filled = options.value_format.fills_source && options.unwrap.is_none();
    let place = source.snapshot.or(is_filled.then_some("false"));
    let source = vec![
        Datum::Text(VERSION.into()),
        Datum::Text("postgresql".into()),
        Datum::Text(options.topics.prefix.as_str().into()),
        Datum::Int(source.micros / 1_000),
        place.map_or(Datum::Null, |place| Datum::Text(place.into())),
        Datum::Text(options.database.name.as_str().into()),
        Datum::Text(sequence.into()),
        Datum::Int(source.micros),
        Datum::Int(source.micros.saturating_mul(1_000)),
        Datum::Text(layout.table.schema.as_str().into()),
        Datum::Text(layout.table.name.as_str().into()),
        Datum::Int(source.xid as i64),
        Datum::Int(source.lsn as i64),
        Datum::Null,
        origin.map_or(Datum::Null, |(name, _)| Datum::Text(name.as_str().into())),
        origin.map_or(Datum::Null, |(_, lsn)| Datum::Int(*lsn as i64)),
    ];

    vec![
        before,
        after,
        Datum::List(source),
        Datum::Null,
        Datum::Text(letter.into()),
        Datum::Int(now_micros / 1_000),
        Datum::Int(now_micros),
        Datum::Int(now_micros.saturating_mul(1_000)),
    ]
}

/// Converts an operation. An update that changes the key is a deletion and a creation, since the two
/// keys may lie in different partitions.
fn events_of<'a>(
    layout: &Layout,
    operation: Operation<'a>,
) -> Result<[Option<Event<'a>>; 2], Misfit> {
    let with_new = |letter, row| {
        let key = layout.key(row, Age::New)?;
        let after = layout.value(row, Age::New)?;
        Ok(Event { letter, key, before: Datum::Null, after, other_key: None })
    };
    let deletion = |row| {
        let key = layout.key(row, Age::Old)?;
        let before = layout.value(row, Age::Old)?;
        Ok(Event { letter: "d", key, before, after: Datum::Null, other_key: None })
    };

    let only = match operation {
        Operation::Read(row) => with_new("r", row)?,
        Operation::Create(row) => with_new("c", row)?,
        Operation::Update { old: None, new } => with_new("u", new)?,
        Operation::Delete(row) => deletion(row)?,
        Operation::Truncate => Event {
            letter: "t",
            key: Datum::Null,
            before: Datum::Null,
            after: Datum::Null,
            other_key: None,
        },
        Operation::Update { old: Some(old), new } => {
            let mut deleted = deletion(old)?;
            let mut created = with_new("c", new)?;
            if deleted.key == created.key {
                Event { letter: "u", before: deleted.before, ..created }
            } else {
                deleted.other_key = Some((NEW_KEY, created.key.clone()));
                created.other_key = Some((OLD_KEY, deleted.key.clone()));
                return Ok([Some(deleted), Some(created)]);
            }
        }
    };
    Ok([Some(only), None])
}
