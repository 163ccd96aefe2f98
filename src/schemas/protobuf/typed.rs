//! Protobuf's messages and records for the columns of a table.
//!
//! A field with presence is null when it is absent, and any other has its zero.

use super::decode::{Decoder, VALUE_BYTES, integer};
use super::names::{Kind, Scope};
use super::occurrences::{Entry, Occurrence, each_element, last, only};
use super::table::{FieldInfo, Special};
use super::tree::{Field, Literal, Scalar as Declared};
use super::wire::Raw;
use super::{ProtobufSchema, Result, invalid};
use crate::printer::{Extent, print};
use crate::typed::{Cell, Meaning, Member, Scalar, Shape, Walk};

impl ProtobufSchema {
    pub(crate) fn shape(&self, indexes: &[i32], has_meanings: bool) -> Result<Shape> {
        let scope = self.message_at(indexes)?;
        shape_of(scope, Kind::Message(scope.id), &mut Walk::new(has_meanings))
    }

    /// Decodes a payload to a cell of the given `shape`. The text is a warning if the payload has a
    /// field that the schema lacks.
    pub(crate) fn cell<'a>(
        &'a self,
        indexes: &[i32],
        shape: &Shape,
        payload: &'a [u8],
    ) -> Result<(Cell<'a>, Option<String>)> {
        let scope = self.message_at(indexes)?;
        let mut decoder = Decoder::for_payload(payload);
        let cell =
            decoder.cell(scope, Kind::Message(scope.id), shape, &only(Raw::Bytes(payload)))?;
        Ok((cell, decoder.unknown.map(|number| format!("its field {number} is not in its schema"))))
    }
}

fn shape_of(scope: Scope<'_>, kind: Kind, walk: &mut Walk<Kind>) -> Result<Shape> {
    walk.enter(kind, |walk| match kind {
        Kind::Scalar(declared) => Ok(Shape::Scalar(scalar(declared))),
        Kind::Enum(_) => Ok(Shape::Scalar(Scalar::String)),
        Kind::Message(id) => message_shape(scope.at(id), walk),
        Kind::Unknown => Ok(Shape::Json),
    })
}

/// Returns the shape of a message, which is the type of the table column that holds it: a struct of
/// its fields, or a scalar or JSON for a well-known type.
fn message_shape(scope: Scope<'_>, walk: &mut Walk<Kind>) -> Result<Shape> {
    let table = scope.table();
    match (table.special, table.fields.as_slice()) {
        (Some(Special::Timestamp), _) => return Ok(Shape::Scalar(Scalar::Instant)),
        // A wrapper such as `Int32Value` has the type of its one field.
        (Some(Special::Wrapper("value")), [FieldInfo { kind: Kind::Scalar(declared), .. }]) => {
            return Ok(Shape::Scalar(scalar(*declared)));
        }
        (Some(Special::Any | Special::Value | Special::Wrapper(_)), _) => return Ok(Shape::Json),
        _ => {}
    }

    let fields = scope.message().into_iter().flat_map(|message| &message.fields);
    let members = table.fields.iter().zip(fields).map(|(field_info, field)| {
        // Apply what the value stands for, such as a date or a decimal, to its stored type.
        let stored = shape_of(scope, field_info.kind, walk)?;
        let single = walk.with_meaning(meaning(scope, field_info.kind, field), stored);
        let shape = match field_info.map_key {
            Some(key) => Shape::Map(scalar(key), single.into()),
            None if field_info.is_repeated => Shape::List(single.into()),
            None => single,
        };

        // The name and the number identify the column in other versions of the schema.
        let message = scope.full_name();
        let keys = vec![format!("{message}.{}", field_info.name)];
        Ok(Member {
            name: field_info.name.clone(),
            keys,
            number: Some((message, field_info.number)),
            shape,
        })
    });
    members.collect::<Result<_>>().map(Shape::Struct)
}

/// Returns the meaning of a field, by its message type or by the parameters that Connect's
/// converter writes, such as `(confluent.field_meta) = { params: [{ key: "scale", value: "2" }] }`.
fn meaning(scope: Scope<'_>, kind: Kind, field: &Field) -> Option<Meaning> {
    let mut parameters = Vec::new();
    for meta in field.options.iter().filter(|setting| setting.name.ends_with("field_meta")) {
        match &meta.value {
            Literal::Map(entries) if meta.path.is_empty() => {
                parameters.extend(entries.iter().flat_map(|(_, value)| value.elements()));
            }
            value => parameters.extend(value.elements()),
        }
    }

    let parameter = |key| {
        let entry = parameters
            .iter()
            .find(|entry| entry.get("key").and_then(Literal::as_str) == Some(key))?;
        entry.get("value")?.as_str()
    };
    match kind {
        Kind::Message(id) => Meaning::named(&scope.at(id).full_name(), parameter("scale")),
        _ => Meaning::named(parameter("connect.name")?, parameter("scale")),
    }
}

const fn scalar(declared: Declared) -> Scalar {
    match declared {
        Declared::Double => Scalar::Double,
        Declared::Float => Scalar::Float,
        Declared::Int32 | Declared::Sint32 | Declared::Sfixed32 => Scalar::Int,
        Declared::Uint32 | Declared::Fixed32 => Scalar::Long,
        Declared::Int64 | Declared::Sint64 | Declared::Sfixed64 => Scalar::Long,
        Declared::Uint64 | Declared::Fixed64 => Scalar::Decimal(20, 0),
        Declared::Bool => Scalar::Boolean,
        Declared::String => Scalar::String,
        Declared::Bytes => Scalar::Binary,
    }
}

fn single(declared: Declared, raw: Raw<'_>) -> Result<Cell<'_>> {
    let bits = raw.bits();
    Ok(match declared {
        Declared::Double => Cell::Double(f64::from_bits(bits)),
        Declared::Float => Cell::Double(f32::from_bits(bits as u32).into()),
        Declared::Uint64 | Declared::Fixed64 => Cell::Decimal(bits.into()),
        Declared::Bool => Cell::Long((bits != 0).into()),
        Declared::String => Cell::Bytes(raw.text()?.as_bytes().into()),
        Declared::Bytes => Cell::Bytes(raw.bytes().into()),
        _ => Cell::Long(integer(declared, raw) as i64),
    })
}

impl Decoder {
    /// Decodes one value of the type `kind` to a cell of a table, whose column has the type
    /// `shape`. `values` are the field's occurrences in the payload: the last counts for a scalar,
    /// those of a message are merged, and with none the value is zero.
    fn cell<'a>(
        &mut self,
        scope: Scope<'a>,
        kind: Kind,
        shape: &Shape,
        values: &[Occurrence<'a>],
    ) -> Result<Cell<'a>> {
        self.budget.spend(VALUE_BYTES)?;
        let raw = last(kind, values);
        match (kind, shape) {
            (Kind::Scalar(declared), Shape::Scalar(_)) => single(declared, raw),
            (Kind::Enum(id), Shape::Scalar(_)) => {
                let number = raw.bits() as i32;
                let name = scope.at(id).constant_name(number);
                // A number that the enum does not know is shown as its digits.
                Ok(match name {
                    Some(name) => Cell::Bytes(name.as_bytes().into()),
                    None => Cell::text(number),
                })
            }
            // Only a `Timestamp` and the wrappers such as `Int32Value` are messages with a scalar
            // shape.
            (Kind::Message(id), Shape::Scalar(_)) => self.well_known(scope.at(id), values),
            (Kind::Message(id), Shape::Struct(members)) => {
                let table = scope.at(id).table();
                self.budget.spend(size_of::<Cell<'_>>() * members.len())?;
                let mut items = vec![Cell::Null; members.len()];
                for (index, values) in self.fields(scope.at(id), values, 0)?.iter() {
                    items[index] = self.field_cell(
                        scope,
                        &table.fields[index],
                        &members[index].shape,
                        values,
                    )?;
                }
                Ok(Cell::Items(items))
            }
            // Everything else goes into a column of JSON texts.
            _ => print(Extent::Whole, 0, |out| self.single(scope, kind, values, 0, out))
                .map(Cell::text),
        }
    }

    /// Decodes a field, which may be a map or a list, from its occurrences in the payload.
    fn field_cell<'a>(
        &mut self,
        scope: Scope<'a>,
        field_info: &FieldInfo,
        shape: &Shape,
        values: &[Occurrence<'a>],
    ) -> Result<Cell<'a>> {
        let kind = field_info.kind;
        match (shape, field_info.map_key) {
            (Shape::Map(_, shape), Some(key_type)) => {
                let entries = values.iter().map(|entry| {
                    let Entry { key, values } =
                        Entry::read(key_type, kind, entry.raw, &mut self.budget)?;
                    Ok([single(key_type, key)?, self.cell(scope, kind, shape, &values)?])
                });
                entries.collect::<Result<_>>().map(Cell::map)
            }
            (Shape::List(shape), _) => {
                let mut items = Vec::new();
                each_element(kind, values, |value| {
                    self.cell(scope, kind, shape, value).map(|cell| items.push(cell))
                })?;
                Ok(Cell::Items(items))
            }
            _ => self.cell(scope, kind, shape, values),
        }
    }

    /// A timestamp, or the value of a wrapper.
    fn well_known<'a>(&mut self, scope: Scope<'a>, parts: &[Occurrence<'a>]) -> Result<Cell<'a>> {
        let table = scope.table();
        let fields = self.fields(scope, parts, 0)?;
        let last = |wanted| {
            let field = fields.iter().find(|(index, _)| *index == wanted);
            field.and_then(|(_, values)| values.last()).map_or(Raw::int(0), |value| value.raw)
        };
        if let (Some(Special::Wrapper(_)), [FieldInfo { kind: Kind::Scalar(declared), .. }]) =
            (table.special, table.fields.as_slice())
        {
            return single(*declared, last(0));
        }
        let seconds = i128::from(last(0).bits() as i64);
        let microseconds = seconds * 1_000_000 + i128::from(last(1).bits() as i32 / 1_000);
        microseconds.try_into().map(Cell::Long).or_else(|_| invalid("a timestamp is out of range"))
    }
}
