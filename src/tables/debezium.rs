//! Debezium's change events, each of which says what has happened to a row of a database. Pure.
//!
//! An event wraps the row in an *envelope*, with the fields `before`, `after`, `source` and `op`.
//! A *bare* event is one in JSON without any schema.

use std::sync::LazyLock;

use regex::bytes::Regex;
use serde::Deserialize;
use serde_json::value::RawValue;

use vltava_schemas::typed::{Cell, Shape};

/// The first bytes of a bare event.
pub(crate) const BARE_EVENT: &[u8] = br#"{"before":"#;
/// Debezium sends this for a large value that PostgreSQL has left out of its log.
const PLACEHOLDER: &str = "__debezium_unavailable_value";

/// Finds the forms that [`PLACEHOLDER`] takes in a text.
static PLACEHOLDER_IN_TEXT: LazyLock<Regex> = LazyLock::new(|| {
    let in_base64 = "X19kZWJleml1bV91bmF2YWlsYWJsZV92YWx1ZQ";
    let as_uuid = "b68a35a7-17ad-35b3-af2a-ae46edb4545a";
    let as_json_numbers =
        Vec::from_iter(PLACEHOLDER.bytes().map(|byte| byte.to_string())).join(",");
    let forms = [PLACEHOLDER, in_base64, as_uuid, &as_json_numbers];
    Regex::new(&forms.join("|")).expect("the forms have no special characters")
});

/// What an event does to the database's table.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Operation {
    /// A row is created, read or updated.
    Row,
    Deletion,
    Truncation,
    Other,
}

/// An event without its row.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) struct Event {
    pub(crate) operation: Operation,
    /// Whether a snapshot has read the row, which then need not have changed.
    pub(crate) is_read: bool,
    /// The position of the change in PostgreSQL's log. The events of other databases have none.
    pub(crate) position: Option<i64>,
}

impl Operation {
    /// `letter` is the event's field `op`, and `has_row` says whether its field `after` has a value.
    fn new(letter: &[u8], has_row: bool) -> Self {
        match letter {
            b"c" | b"r" | b"u" if has_row => Self::Row,
            b"d" => Self::Deletion,
            b"t" => Self::Truncation,
            _ => Self::Other,
        }
    }
}

/// Reads the position in the database's log from the JSON of an event's field `source`.
fn position_in_json(source: &[u8]) -> Option<i64> {
    #[derive(Deserialize)]
    struct Source {
        lsn: Option<i64>,
    }
    serde_json::from_slice::<Source>(source).ok()?.lsn
}

/// The parts of an envelope that has a schema, by the indexes of their fields.
pub(crate) struct Envelope {
    /// The field with the row after the change.
    after: usize,
    operation: usize,
    source: usize,
    /// The field `lsn` within `source`, if the schema has it.
    position: Option<usize>,
    /// The shape of the database's rows.
    pub(crate) row: Shape,
}

/// The index of the field `name`, if `shape` is a struct that has it.
fn index_of(shape: &Shape, name: &str) -> Option<usize> {
    let Shape::Struct(members) = shape else { return None };
    members.iter().position(|member| member.name == name)
}

impl Envelope {
    /// Finds Debezium's envelope in the `shape` of a record's value; none if it has other fields.
    pub(crate) fn find(shape: &Shape) -> Option<Self> {
        let Shape::Struct(members) = shape else { return None };
        index_of(shape, "before")?;
        let source = index_of(shape, "source")?;
        let after = index_of(shape, "after")?;
        Some(Self {
            after,
            operation: index_of(shape, "op")?,
            source,
            position: index_of(&members[source].shape, "lsn"),
            row: members[after].shape.clone(),
        })
    }

    /// Replaces the envelope in `value` by the row within it, and returns the rest of the event.
    pub(crate) fn open(&self, value: &mut Cell<'_>) -> Event {
        let Cell::Items(mut parts) = std::mem::replace(value, Cell::Null) else {
            return Event { operation: Operation::Other, is_read: false, position: None };
        };
        *value = std::mem::replace(&mut parts[self.after], Cell::Null);

        let operation = match &parts[self.operation] {
            Cell::Bytes(letter) => Operation::new(letter, *value != Cell::Null),
            _ => Operation::Other,
        };
        let position = match (&parts[self.source], self.position) {
            (Cell::Items(fields), Some(index)) => match fields[index] {
                Cell::Long(position) => Some(position),
                _ => None,
            },
            (Cell::Bytes(json), _) => position_in_json(json),
            _ => None,
        };
        let is_read = matches!(&parts[self.operation], Cell::Bytes(letter) if letter[..] == *b"r");
        Event { operation, is_read, position }
    }
}

/// The texts of the parts of a bare event.
#[derive(Deserialize)]
pub(crate) struct BareEvent<'a> {
    #[serde(borrow)]
    after: Option<&'a RawValue>,
    #[serde(borrow)]
    source: Option<&'a RawValue>,
    op: Option<String>,
}

impl<'a> BareEvent<'a> {
    /// Takes a record's value apart. The error shows nothing of the record.
    pub(crate) fn read(value: &'a [u8]) -> Result<Self, &'static str> {
        serde_json::from_slice(value)
            .map_err(|_| "it begins like an event of Debezium, but is none")
    }

    /// The JSON of the row after the change.
    pub(crate) fn row(&self) -> &'a [u8] {
        self.after.map_or("null", RawValue::get).as_bytes()
    }

    pub(crate) fn event(&self) -> Event {
        let letter = self.op.as_deref().unwrap_or_default();
        Event {
            operation: Operation::new(letter.as_bytes(), self.after.is_some()),
            is_read: letter == "r",
            position: self.source.and_then(|source| position_in_json(source.get().as_bytes())),
        }
    }
}

/// Whether a value, or any part of it, is Debezium's [`PLACEHOLDER`], in the form that fits its type.
pub(crate) fn has_placeholder(cell: &Cell<'_>) -> bool {
    match cell {
        Cell::Bytes(text) => text.len() >= PLACEHOLDER.len() && PLACEHOLDER_IN_TEXT.is_match(text),
        Cell::Items(items) => is_placeholder_in_numbers(items) || items.iter().any(has_placeholder),
        _ => false,
    }
}

/// An array of integers has a number for each byte of the placeholder.
fn is_placeholder_in_numbers(items: &[Cell<'_>]) -> bool {
    items.len() == PLACEHOLDER.len()
        && items
            .iter()
            .zip(PLACEHOLDER.bytes())
            .all(|(item, byte)| *item == Cell::Long(byte.into()))
}
