//! Records as typed values, for the columns of a table: a [`Shape`] for each schema, and a [`Cell`] for each record.
//!
//! Each format has its part in a file `typed.rs`. A value that columns cannot hold, such as that of a recursive type,
//! becomes a text of JSON, so that nothing of a record is left out.

mod meaning;
#[cfg(test)]
mod tests;

use std::borrow::Cow;
use std::collections::BTreeSet;

use crate::{Parsed, Schema, SchemaError};
pub use meaning::Meaning;

/// Values that are nested more deeply become JSON.
const DEPTH_MAX: usize = 16;
/// The most types in a shape. A few named types that use each other can stand for billions.
const TYPES_MAX: usize = 2_000;

/// The type of a single value, and the cell that has it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Scalar {
    /// [`Cell::Long`]: 0 or 1.
    Boolean,
    /// [`Cell::Long`], of 32 bits.
    Int,
    /// [`Cell::Long`].
    Long,
    /// [`Cell::Double`], of 32 bits.
    Float,
    /// [`Cell::Double`].
    Double,
    /// [`Cell::Decimal`], with this precision and scale.
    Decimal(u32, u32),
    /// [`Cell::Long`]: days since 1970.
    Date,
    /// [`Cell::Long`]: microseconds since midnight.
    Time,
    /// [`Cell::Long`]: microseconds since 1970, in UTC.
    Instant,
    /// [`Cell::Long`]: microseconds since 1970, without a time zone.
    LocalTime,
    /// [`Cell::Bytes`], in UTF-8.
    String,
    /// [`Cell::Bytes`].
    Binary,
}

/// The type of a value. Every value but the key of a map may be null.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Shape {
    /// A single value.
    Scalar(Scalar),
    /// [`Cell::Bytes`]: a text of JSON.
    Json,
    /// [`Cell::Items`]: the elements.
    List(Box<Self>),
    /// [`Cell::Items`]: keys and values in turn, each key once.
    Map(Scalar, Box<Self>),
    /// [`Cell::Items`]: a value for each member. There is at least one.
    Struct(Vec<Member>),
    /// A value that is stored in this shape, and stands for another. [`Decoding::shape`] has none.
    Meant(Meaning, Box<Self>),
}

impl Shape {
    /// Returns the shape without meanings: with `is_stored` as its values are stored, and otherwise
    /// as their columns have them.
    fn plain(&self, is_stored: bool) -> Self {
        match self {
            Self::Meant(_, stored) if is_stored => stored.plain(true),
            Self::Meant(meaning, _) => Self::Scalar(meaning.scalar()),
            Self::List(element) => Self::List(element.plain(is_stored).into()),
            Self::Map(key, value) => Self::Map(*key, value.plain(is_stored).into()),
            Self::Struct(members) => Self::Struct(
                members
                    .iter()
                    .map(|member| Member { shape: member.shape.plain(is_stored), ..member.clone() })
                    .collect(),
            ),
            Self::Scalar(_) | Self::Json => self.clone(),
        }
    }

    /// Converts the values in `cell`, which has this shape, from their stored form to what they
    /// stand for, such as a date from a string. A value that cannot be converted becomes null. The
    /// first such value sets `flaw` to a message, which calls it `name`.
    fn convert(&self, name: &str, cell: &mut Cell<'_>, flaw: &mut Option<String>) {
        match (self, cell) {
            // `Meant` marks a value that has a meaning beyond its stored type.
            (Self::Meant(meaning, stored), cell) => {
                *cell = meaning.convert(stored, cell).unwrap_or_else(|| {
                    flaw.get_or_insert_with(|| {
                        format!("{name} is null: its value does not fit the column")
                    });
                    Cell::Null
                });
            }
            (Self::List(element), Cell::Items(items)) => {
                for item in items {
                    element.convert(name, item, flaw);
                }
            }
            (Self::Map(_, value), Cell::Items(items)) => {
                // Keys and values come in turns, and only the values are converted.
                for item in items.iter_mut().skip(1).step_by(2) {
                    value.convert(name, item, flaw);
                }
            }
            (Self::Struct(members), Cell::Items(items)) => {
                for (member, item) in members.iter().zip(items) {
                    member.shape.convert(&member.name, item, flaw);
                }
            }
            _ => {}
        }
    }
}

/// A field of a record, or a branch of a union.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Member {
    /// The name of the field, or of the branch's type.
    pub name: String,
    /// The texts that identify it in other versions of the schema: its name and aliases.
    pub keys: Vec<String>,
    /// In Protobuf: the name of its message, and its number.
    pub number: Option<(String, i32)>,
    /// The type of the member's values.
    pub shape: Shape,
}

impl Member {
    /// A member that is identified by its name.
    pub fn named(name: &str, shape: Shape) -> Self {
        Self { name: name.to_owned(), keys: vec![name.to_owned()], number: None, shape }
    }
}

/// A value of a [`Shape`].
#[derive(Clone, Debug, PartialEq)]
pub enum Cell<'a> {
    /// No value.
    Null,
    /// A whole number.
    Long(i64),
    /// A floating-point number.
    Double(f64),
    /// The digits of a decimal.
    Decimal(i128),
    /// Bytes, or a text.
    Bytes(Cow<'a, [u8]>),
    /// The values inside of another.
    Items(Vec<Self>),
}

impl Cell<'_> {
    pub fn text(text: impl ToString) -> Self {
        Self::Bytes(text.to_string().into_bytes().into())
    }

    /// A map, in which the last value of each key counts.
    pub(crate) fn map(entries: Vec<[Self; 2]>) -> Self {
        let mut seen = BTreeSet::new();
        // Walk backwards, so that the first sight of a key is its last entry. `pop` then yields
        // these flags in the entries' order.
        let mut is_last = Vec::from_iter(entries.iter().rev().map(|[key, _]| match key {
            Self::Long(number) => seen.insert(Err(i128::from(*number))),
            Self::Decimal(number) => seen.insert(Err(*number)),
            Self::Bytes(bytes) => seen.insert(Ok(&**bytes)),
            _ => false,
        }));
        Self::Items(entries.into_iter().filter(|_| is_last.pop() == Some(true)).flatten().collect())
    }
}

/// The walk through the types of a schema, each of which has an `Id`.
pub(crate) struct Walk<Id> {
    /// The types from the root down to the current one.
    open: Vec<Id>,
    types: usize,
    pub(crate) has_meanings: bool,
}

impl<Id: PartialEq> Walk<Id> {
    pub(crate) const fn new(has_meanings: bool) -> Self {
        Self { open: Vec::new(), types: 0, has_meanings }
    }

    /// Wraps `stored` with its meaning, unless the format has already given it a type such as a
    /// date.
    pub(crate) fn with_meaning(&self, meaning: Option<Meaning>, stored: Shape) -> Shape {
        use Scalar::{Binary, Int, Long, String};
        let is_bare =
            matches!(stored, Shape::Scalar(Int | Long | String | Binary) | Shape::Struct(_));
        match meaning {
            Some(meaning) if self.has_meanings && is_bare => Shape::Meant(meaning, stored.into()),
            _ => stored,
        }
    }

    /// The shape that `find` gives the type `id`; JSON if the type contains itself, lies too deep, or has no members.
    pub(crate) fn enter(
        &mut self,
        id: Id,
        find: impl FnOnce(&mut Self) -> Result<Shape, SchemaError>,
    ) -> Result<Shape, SchemaError> {
        self.types += 1;
        if self.types > TYPES_MAX {
            let why = format!("the schema would need more than {TYPES_MAX} columns");
            return Err(SchemaError::too_large(why));
        }
        if self.open.len() >= DEPTH_MAX || self.open.contains(&id) {
            return Ok(Shape::Json);
        }

        self.open.push(id);
        let shape = find(self)?;
        self.open.pop();
        Ok(if shape == Shape::Struct(Vec::new()) { Shape::Json } else { shape })
    }
}

/// How the records of a schema become cells.
pub struct Decoding {
    /// The type of the cells.
    pub shape: Shape,
    /// The name of the record or the message.
    pub name: Option<String>,
    indexes: Vec<i32>,
    /// The shape in which the values are stored, and the one with their meanings, if they have any.
    meant: Option<[Shape; 2]>,
}

impl Schema {
    /// Prepares to decode records; for Protobuf, those of the message at `indexes`. Without `has_meanings`, only the
    /// format's own types count.
    pub fn decoding(&self, indexes: &[i32], has_meanings: bool) -> Result<Decoding, SchemaError> {
        let full = match &self.0 {
            Parsed::Avro(schema) => schema.shape(has_meanings)?,
            Parsed::Protobuf(schema) => schema.shape(indexes, has_meanings)?,
            Parsed::Json(schema) => schema.shape(has_meanings)?,
        };
        let shape = full.plain(false);
        let meant = (shape != full).then(|| [full.plain(true), full]);
        Ok(Decoding { shape, name: self.record_name(indexes), indexes: indexes.to_vec(), meant })
    }

    /// Decodes a payload without its prefix. The text, if any, says what of the payload the cell
    /// lacks.
    pub fn cell<'a>(
        &'a self,
        decoding: &Decoding,
        payload: &'a [u8],
    ) -> Result<(Cell<'a>, Option<String>), SchemaError> {
        let shape = decoding.meant.as_ref().map_or(&decoding.shape, |[stored, _]| stored);
        let (mut cell, mut flaw) = match &self.0 {
            Parsed::Avro(schema) => (schema.cell(shape, payload)?, None),
            Parsed::Protobuf(schema) => schema.cell(&decoding.indexes, shape, payload)?,
            Parsed::Json(_) => crate::json::typed::cell(shape, payload)?,
        };
        if let Some([_, full]) = &decoding.meant {
            full.convert("value", &mut cell, &mut flaw);
        }
        Ok((cell, flaw))
    }
}
