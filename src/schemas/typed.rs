//! Records as typed values, for the columns of a table: a [`Shape`] for each schema, and a [`Cell`] for each record.
//!
//! Each format has its part in a file `typed.rs`. A value that columns cannot hold, such as that of a recursive type,
//! becomes a text of JSON, so that nothing of a record is left out.

use std::borrow::Cow;
use std::collections::BTreeSet;

use crate::{Parsed, Schema, SchemaError};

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
}

/// A field of a record, or a branch of a union.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Member {
    /// Its name.
    pub name: String,
    /// The texts that identify it in other versions of the schema: its name and aliases, or its number.
    pub keys: Vec<String>,
    /// Its type.
    pub shape: Shape,
}

impl Member {
    /// A member that is identified by its name.
    pub fn named(name: &str, shape: Shape) -> Self {
        Self { name: name.to_owned(), keys: vec![name.to_owned()], shape }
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
    /// A text.
    pub fn text(text: impl ToString) -> Self {
        Self::Bytes(text.to_string().into_bytes().into())
    }

    /// A map, in which the last value of each key counts.
    pub(crate) fn map(entries: Vec<[Self; 2]>) -> Self {
        let mut seen = BTreeSet::new();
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
    open: Vec<Id>,
    types: usize,
}

impl<Id: PartialEq> Walk<Id> {
    pub(crate) const fn new() -> Self {
        Self { open: Vec::new(), types: 0 }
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

impl Schema {
    /// The type of the records; for Protobuf, of the message at `indexes`.
    pub fn shape(&self, indexes: &[i32]) -> Result<Shape, SchemaError> {
        match &self.0 {
            Parsed::Avro(schema) => schema.shape(),
            Parsed::Protobuf(schema) => schema.shape(indexes),
            Parsed::Json(schema) => schema.shape(),
        }
    }

    /// Decodes a payload without its prefix. `shape` is the one of this schema and these `indexes`.
    pub fn cell<'a>(
        &'a self,
        indexes: &[i32],
        shape: &Shape,
        payload: &'a [u8],
    ) -> Result<Cell<'a>, SchemaError> {
        match &self.0 {
            Parsed::Avro(schema) => schema.cell(shape, payload),
            Parsed::Protobuf(schema) => schema.cell(indexes, shape, payload),
            Parsed::Json(_) => crate::json::typed::cell(shape, payload),
        }
    }
}
