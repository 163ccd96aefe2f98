//! Avro's types and records for the columns of a table.
//!
//! A union of null and one type is that type. Any other is a struct, in which only the chosen branch has a value.

use super::decode::Decoder;
use super::logical::{has_room, unscaled};
use super::{AvroSchema, Id, Kind, Logical, Primitive, Type, split_name};
use crate::SchemaError;
use crate::framing::show_guid;
use crate::mismatch::Mismatch;
use crate::printer::{Extent, Style, print};
use crate::typed::{Cell, Meaning, Member, Scalar, Shape, Walk};

const DAY_MICROSECONDS: i64 = 86_400_000_000;

impl AvroSchema {
    pub(crate) fn shape(&self, has_meanings: bool) -> Result<Shape, SchemaError> {
        if self.is_bare_bytes() {
            Ok(Shape::Scalar(Scalar::Binary))
        } else {
            self.shape_of(self.root, &mut Walk::new(has_meanings))
        }
    }

    /// Returns the type of the table column that holds values of the type `id`. `walk.enter` makes
    /// it a column of JSON texts if the type contains itself, lies too deep, or has no members.
    fn shape_of(&self, id: Id, walk: &mut Walk<Id>) -> Result<Shape, SchemaError> {
        let avro_type = &self.types[id];
        // A union of null and one other type has the column of that type.
        if let Kind::Union(branches) = &avro_type.kind
            && let [only] = Vec::from_iter(non_null_branches(&self.types, branches))[..]
        {
            return self.shape_of(only, walk);
        }

        let stored = walk.enter(id, |walk| match &avro_type.kind {
            Kind::Array(id) => Ok(Shape::List(self.shape_of(*id, walk)?.into())),
            Kind::Map(id) => Ok(Shape::Map(Scalar::String, self.shape_of(*id, walk)?.into())),
            Kind::Record(record) => record
                .fields
                .iter()
                .map(|field| {
                    let mut member = Member::named(&field.name, self.shape_of(field.id, walk)?);
                    // A member's keys identify its column across versions of the schema. An alias
                    // is a former name, so it is a key too, unless another field now has that name.
                    let aliases =
                        field.aliases.iter().filter(|alias| record.field(alias).is_none());
                    member.keys.extend(aliases.cloned());
                    Ok(member)
                })
                .collect::<Result<_, _>>()
                .map(Shape::Struct),
            // Any other union is a struct with one member for each branch.
            Kind::Union(branches) => {
                let members = non_null_branches(&self.types, branches).map(|id| {
                    let label = self.types[id].label();
                    let member = Member::named(split_name(label).1, self.shape_of(id, walk)?);
                    Ok(Member { keys: vec![format!("branch {label}")], ..member })
                });
                members.collect::<Result<_, _>>().map(Shape::Struct)
            }
            _ => Ok(Shape::Scalar(scalar(avro_type))),
        })?;
        // Attach what the stored value stands for, such as a date, unless its type tells that.
        Ok(walk.with_meaning(meaning(avro_type), stored))
    }

    /// Decodes a whole payload to a cell of the given `shape`.
    pub(crate) fn cell<'a>(
        &'a self,
        shape: &Shape,
        payload: &'a [u8],
    ) -> Result<Cell<'a>, SchemaError> {
        if self.is_bare_bytes() {
            return Ok(Cell::Bytes(payload.into()));
        }
        let mut decoder = Decoder::new(self, payload, Style::Readable);
        let cell = decoder.cell(self.root, shape)?;
        match decoder.rest.len() {
            0 => Ok(cell),
            left => Err(SchemaError::invalid(format!("{left} bytes follow the end of the record"))),
        }
    }
}

/// The branches of a union that are not null.
fn non_null_branches(types: &[Type], branches: &[Id]) -> impl Iterator<Item = Id> {
    branches.iter().copied().filter(|id| !types[*id].is(Primitive::Null))
}

/// Returns the meaning that a type has as a decimal, or by the name that Kafka Connect gave it.
fn meaning(avro_type: &Type) -> Option<Meaning> {
    if let Some(Logical::Decimal { scale: scale @ ..=38, precision }) = avro_type.logical {
        return Some(Meaning::Decimal(Some(scale)).with_precision(precision));
    }
    let property =
        |name| avro_type.properties.iter().find(|(key, _)| key == name).map(|(_, value)| value);
    let scale =
        property("connect.parameters").and_then(|parameters| parameters.get("scale")?.as_str());
    Meaning::named(property("connect.name")?.as_str()?, scale)
}

/// Returns the column type for a primitive, an enum or a fixed type. Times in nanoseconds and
/// decimals of more than 38 digits are read as they are stored.
fn scalar(avro_type: &Type) -> Scalar {
    match (avro_type.logical, &avro_type.kind) {
        (Some(Logical::Decimal { precision: digits @ ..=38, scale }), _) => {
            Scalar::Decimal(digits, scale)
        }
        (Some(Logical::Date), _) => Scalar::Date,
        (Some(Logical::Time { .. }), _) => Scalar::Time,
        (Some(Logical::Timestamp { digits: ..=6, is_local: true }), _) => Scalar::LocalTime,
        (Some(Logical::Timestamp { digits: ..=6, .. }), _) => Scalar::Instant,
        (Some(Logical::Uuid), _) => Scalar::String,
        (_, Kind::Primitive(Primitive::Boolean)) => Scalar::Boolean,
        (_, Kind::Primitive(Primitive::Int)) => Scalar::Int,
        (_, Kind::Primitive(Primitive::Long)) => Scalar::Long,
        (_, Kind::Primitive(Primitive::Float)) => Scalar::Float,
        (_, Kind::Primitive(Primitive::Double)) => Scalar::Double,
        (_, Kind::Primitive(Primitive::Bytes) | Kind::Fixed(_)) => Scalar::Binary,
        _ => Scalar::String,
    }
}

fn out_of_range() -> Mismatch {
    Mismatch::new("the value is outside of the range of its type")
}

impl<'a> Decoder<'a> {
    /// Decodes the next value, of the type `id`, to a cell of a table. `shape` is the column's
    /// type, as `shape_of` gave it. The budget is charged a rough size in bytes for each cell and
    /// entry.
    fn cell(&mut self, id: Id, shape: &Shape) -> Result<Cell<'a>, Mismatch> {
        self.budget.spend(64)?;
        let avro_type = &self.types[id];
        // Avro writes the elements of an array or a map in blocks, each with its count.
        let mut left_in_block = 0;
        match (&avro_type.kind, shape) {
            // A column of JSON takes any type, as a text.
            (_, Shape::Json) => {
                let json = print(Extent::Whole, 0, |out| self.value(id, 0, out))?;
                Ok(if json == "null" { Cell::Null } else { Cell::Bytes(json.into_bytes().into()) })
            }
            (Kind::Union(branches), _) => self.branch(branches, shape),
            (Kind::Array(id), Shape::List(element)) => {
                let mut items = Vec::new();
                while self.has_next(&mut left_in_block)? {
                    items.push(self.cell(*id, element)?);
                }
                Ok(Cell::Items(items))
            }
            (Kind::Map(id), Shape::Map(_, value)) => {
                let mut entries = Vec::new();
                while self.has_next(&mut left_in_block)? {
                    self.budget.spend(128)?;
                    entries.push([self.checked_text()?, self.cell(*id, value)?]);
                }
                Ok(Cell::map(entries))
            }
            (Kind::Record(record), Shape::Struct(members)) => {
                let mut items = Vec::with_capacity(members.len() + 1);
                for (field, member) in record.fields.iter().zip(members) {
                    let cell = self.cell(field.id, &member.shape);
                    items.push(cell.map_err(|error| error.within(&field.name))?);
                }
                Ok(Cell::Items(items))
            }
            _ => self.scalar_cell(avro_type),
        }
    }

    /// Decodes a union. With several branches besides null, the cell is a struct in which only the
    /// chosen branch has a value.
    fn branch(&mut self, branches: &[Id], shape: &Shape) -> Result<Cell<'a>, Mismatch> {
        let types = self.types;
        let chosen = *self.choose(branches, "branch of the union")?;
        let Some(index) = non_null_branches(types, branches).position(|id| id == chosen) else {
            return Ok(Cell::Null);
        };
        match shape {
            Shape::Struct(members) if non_null_branches(types, branches).count() > 1 => {
                self.budget.spend(size_of::<Cell<'_>>() * members.len())?;
                let mut items = vec![Cell::Null; members.len()];
                items[index] = self.cell(chosen, &members[index].shape)?;
                Ok(Cell::Items(items))
            }
            _ => self.cell(chosen, shape),
        }
    }

    /// Decodes the next value of a primitive, an enum or a fixed type.
    fn scalar_cell(&mut self, avro_type: &'a Type) -> Result<Cell<'a>, Mismatch> {
        // The type of the column reflects the logical type.
        let column_type = scalar(avro_type);
        Ok(match (&avro_type.kind, column_type) {
            (Kind::Primitive(Primitive::Null), _) => Cell::Null,
            (Kind::Primitive(Primitive::String), _) => self.checked_text()?,
            (Kind::Primitive(Primitive::Int | Primitive::Long), _) => {
                // `number` converts a time or a timestamp to the unit of its column.
                Cell::Long(number(avro_type, self.long()?).ok_or_else(out_of_range)?)
            }
            (Kind::Enum(enumeration), _) => Cell::Bytes(
                self.choose(&enumeration.symbols, "symbol of the enum")?.as_bytes().into(),
            ),
            // A fixed type has a column of texts only if it is a UUID.
            (Kind::Fixed(_), Scalar::String) => Cell::text(show_guid(&self.chunk()?)),
            // A cell holds a boolean as 0 or 1.
            (_, Scalar::Boolean) => Cell::Long(self.boolean()?.into()),
            (_, Scalar::Float) => Cell::Double(f32::from_le_bytes(self.chunk()?).into()),
            (_, Scalar::Double) => Cell::Double(f64::from_le_bytes(self.chunk()?)),
            // What remains is `bytes` or a fixed type: a decimal, or plain bytes.
            (kind, scalar) => {
                let length = if let Kind::Fixed(size) = kind { *size } else { self.length()? };
                let bytes = self.take(length)?;
                let Scalar::Decimal(precision, _) = scalar else {
                    return Ok(Cell::Bytes(bytes.into()));
                };
                let digits = unscaled(bytes).filter(|digits| has_room(*digits, precision));
                Cell::Decimal(digits.ok_or_else(out_of_range)?)
            }
        })
    }

    fn checked_text(&mut self) -> Result<Cell<'a>, Mismatch> {
        let length = self.length()?;
        let text = str::from_utf8(self.take(length)?)
            .map_err(|_| Mismatch::new("a string is not UTF-8"))?;
        Ok(Cell::Bytes(text.as_bytes().into()))
    }
}

/// A stored number in the unit of its column; none if it is out of range.
fn number(avro_type: &Type, stored: i64) -> Option<i64> {
    let microseconds = |digits: u32| stored.checked_mul(10_i64.pow(6 - digits));
    match avro_type.logical {
        _ if avro_type.is(Primitive::Int) && i32::try_from(stored).is_err() => None,
        Some(Logical::Time { digits }) => {
            microseconds(digits).filter(|time| (0..DAY_MICROSECONDS).contains(time))
        }
        Some(Logical::Timestamp { digits: digits @ ..=6, .. }) => microseconds(digits),
        _ => Some(stored),
    }
}
