//! From Avro's binary encoding to JSON.
//!
//! No length in a payload is trusted: nothing is reserved for it, and each value is paid for from a budget.

use serde_json::{Map, Value};

use super::{AvroSchema, Id, Kind, Logical, Primitive, Record, Type};
use crate::SchemaError;
use crate::document::{double_value, widen};
use crate::framing::read_zigzag;
use crate::limits::{Budget, VALUE_DEPTH_MAX};
use crate::mismatch::Mismatch;

#[derive(Clone, Copy, PartialEq)]
pub(super) enum Form {
    /// Avro's JSON encoding: `{"int": 1}` in a union, and logical types as they are stored.
    Standard,
    /// For people: unions have no wrapper, and logical types are dates and decimals.
    Readable,
}

/// Decodes an Avro payload. Bytes after the record are ignored, as Java ignores them.
pub(super) fn decode(
    schema: &AvroSchema,
    payload: &[u8],
    form: Form,
) -> Result<Value, SchemaError> {
    let budget = Budget::for_payload(payload.len());
    let mut decoder = Decoder { types: &schema.types, rest: payload, form, budget };
    if schema.is_bare_bytes() {
        return Ok(decoder.bytes(payload.len(), schema.types[schema.root].logical)?);
    }
    Ok(decoder.value(schema.root, 0)?)
}

pub(super) struct Decoder<'a> {
    pub(super) types: &'a [Type],
    /// The bytes of the payload that are not decoded yet.
    pub(super) rest: &'a [u8],
    pub(super) form: Form,
    pub(super) budget: Budget,
}

fn cut_off() -> Mismatch {
    Mismatch::new("the record is cut off, or was not written with this schema")
}

impl<'a> Decoder<'a> {
    /// Decodes the next value, which has the type `id` and is nested `depth` levels deep.
    pub(super) fn value(&mut self, id: Id, depth: usize) -> Result<Value, Mismatch> {
        // Even a value of no bytes costs memory, so each is charged to the budget.
        self.budget.spend(64)?;
        if depth > VALUE_DEPTH_MAX {
            return Err(Mismatch::fatal(format!(
                "the record is nested too deeply: more than {VALUE_DEPTH_MAX} levels"
            )));
        }

        let value_type = &self.types[id];
        match &value_type.kind {
            Kind::Primitive(primitive) => self.primitive(*primitive, value_type.logical),
            Kind::Fixed(size) => self.bytes(*size, value_type.logical),
            Kind::Enum(enumeration) => {
                let symbol = self.choose(&enumeration.symbols, "symbol of the enum")?;
                self.text(symbol).map(Value::String)
            }
            Kind::Array(id) => self.array(*id, depth + 1),
            Kind::Map(id) => self.map(*id, depth + 1),
            Kind::Record(record) => self.record(record, depth + 1),
            Kind::Union(branches) => {
                let id = *self.choose(branches, "branch of the union")?;
                let branch = &self.types[id];
                if self.form == Form::Readable || branch.is(Primitive::Null) {
                    return self.value(id, depth);
                }
                // Avro's JSON encoding wraps any branch but null in an object that names its type,
                // such as `{"int": 1}`. The readable form, which is for people, omits that wrapper.
                let entry = (self.key(branch.label())?, self.value(id, depth + 1)?);
                Ok(Value::Object(Map::from_iter([entry])))
            }
        }
    }

    /// Decodes the next value of a primitive type. In the readable form, the logical type `logical`
    /// turns a number into a date or a time, and bytes into a decimal.
    pub(super) fn primitive(
        &mut self,
        primitive: Primitive,
        logical: Option<Logical>,
    ) -> Result<Value, Mismatch> {
        Ok(match primitive {
            Primitive::Null => Value::Null,
            Primitive::Boolean => match self.chunk()? {
                [byte @ (0 | 1)] => Value::Bool(byte == 1),
                [byte] => return Err(Mismatch::new(format!("the byte {byte} is not a boolean"))),
            },
            Primitive::Int | Primitive::Long => {
                let number = self.long()?;
                if primitive == Primitive::Int && i32::try_from(number).is_err() {
                    return Err(Mismatch::new("the number is too large for an int"));
                }
                let text = self.readable(logical).and_then(|logical| logical.show_number(number));
                text.map_or(number.into(), Value::String)
            }
            // `widen` keeps the printed digits: a plain cast would show 0.1 as 0.10000000149.
            Primitive::Float => double_value(widen(f32::from_le_bytes(self.chunk()?))),
            Primitive::Double => double_value(f64::from_le_bytes(self.chunk()?)),
            Primitive::Bytes => {
                let length = self.length()?;
                self.bytes(length, logical)?
            }
            Primitive::String => Value::String(self.string()?),
        })
    }

    fn record(&mut self, record: &Record, depth: usize) -> Result<Value, Mismatch> {
        let mut values = Map::new();
        for field in &record.fields {
            let value = self.value(field.id, depth).map_err(|error| error.within(&field.name))?;
            values.insert(self.key(&field.name)?, value);
        }
        Ok(Value::Object(values))
    }

    fn array(&mut self, id: Id, depth: usize) -> Result<Value, Mismatch> {
        let mut items = Vec::new();
        let mut left = 0;
        while self.has_next(&mut left)? {
            let index = items.len();
            let item = self.value(id, depth).map_err(|error| error.within(&index.to_string()))?;
            items.push(item);
        }
        Ok(Value::Array(items))
    }

    fn map(&mut self, id: Id, depth: usize) -> Result<Value, Mismatch> {
        let mut values = Map::new();
        let mut left = 0;
        while self.has_next(&mut left)? {
            self.budget.spend(64)?;
            let key = self.string()?;
            let value = self.value(id, depth).map_err(|error| error.within(&key))?;
            values.insert(key, value);
        }
        Ok(Value::Object(values))
    }

    /// Returns whether an array or a map has another element. `left` counts the elements that
    /// remain in the current block, and starts at 0. A block begins with its count, and a negative
    /// count is followed by the block's size in bytes.
    pub(super) fn has_next(&mut self, left: &mut u64) -> Result<bool, Mismatch> {
        if *left == 0 {
            let count = self.long()?;
            if count < 0 {
                self.long()?;
            }
            *left = count.unsigned_abs();
        }
        if *left == 0 {
            return Ok(false);
        }
        *left -= 1;
        Ok(true)
    }

    /// Returns `logical` if values are decoded into the readable form.
    fn readable(&self, logical: Option<Logical>) -> Option<Logical> {
        if self.form == Form::Readable { logical } else { None }
    }

    /// Reads an index, and returns that entry of `choices`. `noun` names an entry in the error.
    pub(super) fn choose<'c, T>(
        &mut self,
        choices: &'c [T],
        noun: &str,
    ) -> Result<&'c T, Mismatch> {
        let index = self.long()?;
        let choice = usize::try_from(index).ok().and_then(|index| choices.get(index));
        choice.ok_or_else(|| Mismatch::new(format!("no {noun} has the index {index}")))
    }

    /// Decodes `length` bytes: in their logical type's readable form, or as a string with one character per byte.
    fn bytes(&mut self, length: usize, logical: Option<Logical>) -> Result<Value, Mismatch> {
        let bytes = self.take(length)?;
        self.budget.spend(length)?;
        let readable = self.readable(logical).and_then(|logical| logical.show_bytes(bytes));
        Ok(match readable {
            Some(value) => value,
            None => Value::String(bytes.iter().copied().map(char::from).collect()),
        })
    }

    fn string(&mut self) -> Result<String, Mismatch> {
        let length = self.length()?;
        let text = String::from_utf8_lossy(self.take(length)?);
        self.budget.spend(text.len())?;
        Ok(text.into_owned())
    }

    fn text(&mut self, text: &str) -> Result<String, Mismatch> {
        self.budget.spend(text.len())?;
        Ok(text.to_owned())
    }

    fn key(&mut self, name: &str) -> Result<String, Mismatch> {
        self.budget.spend(64)?;
        self.text(name)
    }

    pub(super) fn long(&mut self) -> Result<i64, Mismatch> {
        read_zigzag(&mut self.rest).ok_or_else(cut_off)
    }

    pub(super) fn length(&mut self) -> Result<usize, Mismatch> {
        usize::try_from(self.long()?).map_err(|_| cut_off())
    }

    pub(super) fn take(&mut self, length: usize) -> Result<&'a [u8], Mismatch> {
        self.rest.split_off(..length).ok_or_else(cut_off)
    }

    pub(super) fn chunk<const N: usize>(&mut self) -> Result<[u8; N], Mismatch> {
        self.take(N)?.try_into().map_err(|_| cut_off())
    }
}
