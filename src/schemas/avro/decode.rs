//! From Avro's binary encoding to JSON.
//!
//! No length in a payload is trusted: nothing is reserved for it, and each value is paid for from a budget.

use std::borrow::Cow;

use super::{AvroSchema, Id, Kind, Logical, Primitive, Record, Type};
use crate::SchemaError;
use crate::document::widen;
use crate::framing::read_zigzag;
use crate::limits::{Budget, VALUE_DEPTH_MAX};
use crate::mismatch::Mismatch;
use crate::printer::{Printer, Style};

impl AvroSchema {
    /// Prints a payload. Bytes after the record are ignored, as Java ignores them.
    pub(crate) fn print_record(
        &self,
        payload: &[u8],
        style: Style,
        out: Printer<'_>,
    ) -> Result<(), SchemaError> {
        let mut decoder = Decoder::new(self, payload, style);
        if self.is_bare_bytes() {
            return Ok(decoder.bytes(payload.len(), self.types[self.root].logical, out)?);
        }
        Ok(decoder.value(self.root, 0, out)?)
    }
}

pub(super) struct Decoder<'a> {
    pub(super) types: &'a [Type],
    /// The bytes of the payload that are not decoded yet.
    pub(super) rest: &'a [u8],
    style: Style,
    pub(super) budget: Budget,
}

fn cut_off() -> Mismatch {
    Mismatch::new("the record is cut off, or was not written with this schema")
}

impl<'a> Decoder<'a> {
    pub(super) fn new(schema: &'a AvroSchema, payload: &'a [u8], style: Style) -> Self {
        Self {
            types: &schema.types,
            rest: payload,
            style,
            budget: Budget::for_payload(payload.len()),
        }
    }

    /// Prints the next value, which has the type `id` and is nested `depth` levels deep.
    pub(super) fn value(&mut self, id: Id, depth: usize, out: Printer<'_>) -> Result<(), Mismatch> {
        // Even a value of no bytes costs time, so each is charged to the budget.
        self.budget.spend(64)?;
        if depth > VALUE_DEPTH_MAX {
            return Err(Mismatch::fatal(format!(
                "the record is nested too deeply: more than {VALUE_DEPTH_MAX} levels"
            )));
        }

        let value_type = &self.types[id];
        match &value_type.kind {
            Kind::Primitive(primitive) => self.primitive(*primitive, value_type.logical, out),
            Kind::Fixed(size) => self.bytes(*size, value_type.logical, out),
            Kind::Enum(enumeration) => {
                let symbol = self.choose(&enumeration.symbols, "symbol of the enum")?;
                self.budget.spend(symbol.len())?;
                out.scalar(symbol);
                Ok(())
            }
            Kind::Array(id) => self.array(*id, depth + 1, out),
            Kind::Map(id) => self.map(*id, depth + 1, out),
            Kind::Record(record) => self.record(record, depth + 1, out),
            Kind::Union(branches) => self.union(branches, depth, out),
        }
    }

    /// Prints the next value of a primitive type. In the readable style, the logical type `logical`
    /// turns a number into a date or a time, and bytes into a decimal.
    fn primitive(
        &mut self,
        primitive: Primitive,
        logical: Option<Logical>,
        out: Printer<'_>,
    ) -> Result<(), Mismatch> {
        match primitive {
            Primitive::Null => out.raw("null"),
            Primitive::Boolean => out.scalar(self.boolean()?),
            Primitive::Int | Primitive::Long => {
                let number = self.long()?;
                if primitive == Primitive::Int && i32::try_from(number).is_err() {
                    return Err(Mismatch::new("the number is too large for an int"));
                }
                match self.readable(logical, &out).and_then(|logical| logical.show_number(number)) {
                    Some(text) => out.scalar(text),
                    None => out.scalar(number),
                }
            }
            Primitive::Float => {
                let number = f32::from_le_bytes(self.chunk()?);
                if !out.is_muted() {
                    // `widen` keeps the printed digits: a plain cast would show 0.1 as 0.10000000149.
                    out.double(widen(number));
                }
            }
            Primitive::Double => out.double(f64::from_le_bytes(self.chunk()?)),
            Primitive::Bytes => {
                let length = self.length()?;
                self.bytes(length, logical, out)?;
            }
            Primitive::String => {
                let bytes = self.string()?;
                if !out.is_muted() {
                    out.scalar(lossy_text(bytes));
                }
            }
        }
        Ok(())
    }

    /// Avro's JSON encoding wraps any branch but null in an object that names its type, such as
    /// `{"int": 1}`. The readable style omits that wrapper.
    fn union(&mut self, branches: &[Id], depth: usize, out: Printer<'_>) -> Result<(), Mismatch> {
        let id = *self.choose(branches, "branch of the union")?;
        let branch = &self.types[id];
        if self.style == Style::Readable || branch.is(Primitive::Null) {
            return self.value(id, depth, out);
        }
        self.budget.spend(64 + branch.label().len())?;
        let mut wrapper = out.record();
        self.value(id, depth + 1, wrapper.member(branch.label()))?;
        wrapper.end();
        Ok(())
    }

    fn record(&mut self, record: &Record, depth: usize, out: Printer<'_>) -> Result<(), Mismatch> {
        let mut object = out.record();
        for field in &record.fields {
            self.budget.spend(64 + field.name.len())?;
            self.value(field.id, depth, object.member(&field.name))
                .map_err(|error| error.within(&field.name))?;
        }
        object.end();
        Ok(())
    }

    fn array(&mut self, id: Id, depth: usize, out: Printer<'_>) -> Result<(), Mismatch> {
        let mut list = out.list();
        let mut index = 0_usize;
        let mut left = 0;
        while self.has_next(&mut left)? {
            self.value(id, depth, list.element())
                .map_err(|error| error.within(&index.to_string()))?;
            index += 1;
        }
        list.end();
        Ok(())
    }

    fn map(&mut self, id: Id, depth: usize, out: Printer<'_>) -> Result<(), Mismatch> {
        let mut object = out.map();
        let mut left = 0;
        while self.has_next(&mut left)? {
            self.budget.spend(64)?;
            let key = lossy_text(self.string()?);
            self.value(id, depth, object.member(&key)).map_err(|error| error.within(&key))?;
        }
        object.end();
        Ok(())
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

    /// Returns `logical` if the value is printed, and in the readable style.
    fn readable(&self, logical: Option<Logical>, out: &Printer<'_>) -> Option<Logical> {
        logical.filter(|_| self.style == Style::Readable && !out.is_muted())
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

    /// Prints `length` bytes: in their logical type's readable form, or as a string with one character per byte.
    fn bytes(
        &mut self,
        length: usize,
        logical: Option<Logical>,
        out: Printer<'_>,
    ) -> Result<(), Mismatch> {
        let bytes = self.take(length)?;
        self.budget.spend(length)?;
        match self.readable(logical, &out).and_then(|logical| logical.show_bytes(bytes)) {
            Some(value) => out.scalar(value),
            None if out.is_muted() => {}
            None => out.scalar(String::from_iter(bytes.iter().copied().map(char::from))),
        }
        Ok(())
    }

    /// The bytes of the next string.
    fn string(&mut self) -> Result<&'a [u8], Mismatch> {
        let length = self.length()?;
        let bytes = self.take(length)?;
        self.budget.spend(length)?;
        Ok(bytes)
    }

    pub(super) fn boolean(&mut self) -> Result<bool, Mismatch> {
        match self.chunk()? {
            [byte @ (0 | 1)] => Ok(byte == 1),
            [byte] => Err(Mismatch::new(format!("the byte {byte} is not a boolean"))),
        }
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

/// `from_utf8` checks valid text several times as fast as `from_utf8_lossy`.
fn lossy_text(bytes: &[u8]) -> Cow<'_, str> {
    str::from_utf8(bytes).map_or_else(|_| String::from_utf8_lossy(bytes), Cow::Borrowed)
}
