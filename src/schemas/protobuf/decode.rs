//! From a payload to Protobuf's JSON mapping. Fields without presence are shown with their zeros; unknown fields and
//! extensions are skipped.

use std::borrow::Cow;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;

use super::names::{Kind, Scope};
use super::occurrences::{Entry, Fields, Occurrence, each_element, last, only};
use super::table::{FieldInfo, Special};
use super::tree::{Scalar, camel_case};
use super::wire::Raw;
use super::{ProtobufSchema, Result, invalid, time};
use crate::limits::{Budget, VALUE_DEPTH_MAX};
use crate::printer::{Object, Printer};

/// What a value costs of the budget, without its text.
pub(super) const VALUE_BYTES: usize = 64;

impl ProtobufSchema {
    /// Prints a payload, which is the message at `indexes`.
    pub(crate) fn print_record(
        &self,
        indexes: &[i32],
        payload: &[u8],
        out: Printer<'_>,
    ) -> Result<()> {
        let message = self.message_at(indexes)?;
        let mut decoder = Decoder::for_payload(payload);
        decoder.message(message, &only(Raw::Bytes(payload)), 1, out).map_err(|mut error| {
            error.message = format!("the record is not a valid '{}': {error}", message.full_name());
            error
        })
    }
}

pub(super) struct Decoder {
    pub(super) budget: Budget,
    /// The number of the last field that was skipped.
    pub(super) unknown: Option<i32>,
}

impl Decoder {
    pub(super) fn for_payload(payload: &[u8]) -> Self {
        Self { budget: Budget::for_payload(payload.len()), unknown: None }
    }

    /// Reads the occurrences of a message of the type `scope`, which is nested `depth` levels deep.
    pub(super) fn fields<'a>(
        &mut self,
        scope: Scope<'a>,
        parts: &[Occurrence<'a>],
        depth: usize,
    ) -> Result<Fields<'a>> {
        if depth >= VALUE_DEPTH_MAX {
            return invalid(format!("it is nested more than {VALUE_DEPTH_MAX} deep"));
        }
        let fields = Fields::read(scope.table(), parts, &mut self.budget)?;
        self.unknown = fields.unknown.or(self.unknown);
        Ok(fields)
    }

    /// Prints a message of the type `scope`. Well-known types such as `Timestamp` have forms of their own. One that
    /// does not fit its form, such as a time that is out of range, keeps its fields, so that the record stays readable.
    fn message(
        &mut self,
        scope: Scope<'_>,
        parts: &[Occurrence<'_>],
        depth: usize,
        out: Printer<'_>,
    ) -> Result<()> {
        let fields = self.fields(scope, parts, depth)?;
        let table = scope.table();
        match table.special {
            None => {}
            Some(Special::Any) => return self.any(scope, &fields, depth, out),
            Some(Special::Wrapper(name)) => {
                if let Some((field_info, values)) = fields.named(name) {
                    return self.field(scope, field_info, values, depth, out);
                }
            }
            Some(Special::Value) => {
                let Some((index, values)) = fields.iter().next() else {
                    out.raw("null");
                    return Ok(());
                };
                return self.field(scope, &table.fields[index], values, depth, out);
            }
            Some(special) => {
                if let Some(text) = text_form(special, &fields) {
                    self.budget.spend(text.len())?;
                    out.scalar(text);
                    return Ok(());
                }
            }
        }

        let mut object = out.record();
        self.members(scope, &fields, depth, &mut object)?;
        object.end();
        Ok(())
    }

    fn members(
        &mut self,
        scope: Scope<'_>,
        fields: &Fields<'_>,
        depth: usize,
        object: &mut Object<'_>,
    ) -> Result<()> {
        let table = scope.table();
        for (index, values) in fields.iter() {
            let field_info = &table.fields[index];
            self.budget.spend(VALUE_BYTES + field_info.json_name.len())?;
            self.field(scope, field_info, values, depth, object.member(&field_info.json_name))?;
        }
        Ok(())
    }

    /// Prints the value of a field, which may be a map or a list.
    fn field(
        &mut self,
        scope: Scope<'_>,
        field_info: &FieldInfo,
        values: &[Occurrence<'_>],
        depth: usize,
        out: Printer<'_>,
    ) -> Result<()> {
        let kind = field_info.kind;
        match field_info.map_key {
            Some(key_type) => self.map(scope, key_type, kind, values, depth + 1, out),
            None if field_info.is_repeated => {
                let mut list = out.list();
                each_element(kind, values, |value| {
                    self.single(scope, kind, value, depth + 1, list.element())
                })?;
                list.end();
                Ok(())
            }
            None => self.single(scope, kind, values, depth, out),
        }
    }

    fn map(
        &mut self,
        scope: Scope<'_>,
        key_type: Scalar,
        kind: Kind,
        entries: &[Occurrence<'_>],
        depth: usize,
        out: Printer<'_>,
    ) -> Result<()> {
        let mut object = out.map();
        for entry in entries {
            let Entry { key, values } = Entry::read(key_type, kind, entry.raw, &mut self.budget)?;
            let key = key_text(key_type, key)?;
            self.budget.spend(VALUE_BYTES + key.len())?;
            self.single(scope, kind, &values, depth, object.member(&key))?;
        }
        object.end();
        Ok(())
    }

    /// Prints one value of the type `kind` from its occurrences.
    pub(super) fn single(
        &mut self,
        scope: Scope<'_>,
        kind: Kind,
        values: &[Occurrence<'_>],
        depth: usize,
        out: Printer<'_>,
    ) -> Result<()> {
        self.budget.spend(VALUE_BYTES)?;
        match kind {
            Kind::Scalar(scalar_type) => {
                let raw = last(kind, values);
                self.budget.spend(raw.bytes().len())?;
                scalar(scalar_type, raw, out)?;
            }
            Kind::Enum(id) if scope.at(id).table().special == Some(Special::NullValue) => {
                out.raw("null")
            }
            Kind::Enum(id) => {
                let number = last(kind, values).bits() as i32;
                let name = scope.at(id).constant_name(number);
                self.budget.spend(name.map_or(0, str::len))?;
                match name {
                    Some(name) => out.scalar(name),
                    // The enum does not declare this number.
                    None => out.scalar(number),
                }
            }
            Kind::Message(id) => self.message(scope.at(id), values, depth + 1, out)?,
            Kind::Unknown => {
                return invalid(format!("a field of '{}' has an unknown type", scope.full_name()));
            }
        }
        Ok(())
    }

    /// Prints a `google.protobuf.Any`, which has a type URL and a packed message. That message stays
    /// base64 if the schema does not have its type.
    fn any(
        &mut self,
        scope: Scope<'_>,
        fields: &Fields<'_>,
        depth: usize,
        out: Printer<'_>,
    ) -> Result<()> {
        let raw = |name| {
            fields
                .named(name)
                .map_or(Raw::Bytes(&[]), |(field_info, values)| last(field_info.kind, values))
        };
        let url = raw("typeUrl").text()?;
        let packed = raw("value");
        self.budget.spend(VALUE_BYTES + url.len() + packed.bytes().len())?;

        let mut object = out.record();
        if !url.is_empty() || !packed.bytes().is_empty() {
            object.member("@type").scalar(url);
            match scope.packed_type(url) {
                // The fields of an ordinary message stand beside `@type`.
                Some(inner) if inner.table().special.is_none() => {
                    let fields = self.fields(inner, &only(packed), depth + 1)?;
                    self.members(inner, &fields, depth + 1, &mut object)?;
                }
                Some(inner) => {
                    self.message(inner, &only(packed), depth + 1, object.member("value"))?
                }
                None => scalar(Scalar::Bytes, packed, object.member("value"))?,
            }
        }
        object.end();
        Ok(())
    }
}

/// The value of an integer of the type `scalar`.
pub(super) fn integer(scalar: Scalar, raw: Raw<'_>) -> i128 {
    let bits = raw.bits();
    let zigzag = |bits: u64| (bits >> 1) as i64 ^ -((bits & 1) as i64);
    match scalar {
        Scalar::Int32 | Scalar::Sfixed32 => (bits as i32).into(),
        Scalar::Uint32 | Scalar::Fixed32 => (bits as u32).into(),
        Scalar::Sint32 => zigzag((bits as u32).into()).into(),
        Scalar::Int64 | Scalar::Sfixed64 => (bits as i64).into(),
        Scalar::Sint64 => zigzag(bits).into(),
        _ => bits.into(),
    }
}

fn scalar(scalar: Scalar, raw: Raw<'_>, out: Printer<'_>) -> Result<()> {
    let bits = raw.bits();
    match scalar {
        // Only a string can be invalid.
        Scalar::String => out.scalar(raw.text()?),
        _ if out.is_muted() => {}
        Scalar::Bytes => out.scalar(STANDARD.encode(raw.bytes())),
        Scalar::Bool => out.scalar(bits != 0),
        Scalar::Double => out.double(f64::from_bits(bits)),
        // Converts through the decimal digits, so that 0.1 does not become 0.10000000149011612.
        Scalar::Float => {
            out.double(f32::from_bits(bits as u32).to_string().parse().unwrap_or(f64::NAN))
        }
        Scalar::Int32 | Scalar::Sfixed32 | Scalar::Uint32 | Scalar::Fixed32 | Scalar::Sint32 => {
            out.scalar(integer(scalar, raw) as i64);
        }
        // A reader that uses doubles would round these.
        Scalar::Int64 | Scalar::Sfixed64 | Scalar::Uint64 | Scalar::Fixed64 | Scalar::Sint64 => {
            out.scalar(integer(scalar, raw).to_string());
        }
    }
    Ok(())
}

/// The key of a map as a name in JSON.
fn key_text(key_type: Scalar, key: Raw<'_>) -> Result<Cow<'_, str>> {
    Ok(match key_type {
        Scalar::String | Scalar::Bytes => key.text()?.into(),
        Scalar::Bool => (key.bits() != 0).to_string().into(),
        _ => integer(key_type, key).to_string().into(),
    })
}

/// The string that stands for a timestamp, a duration or a field mask.
fn text_form(special: Special, fields: &Fields<'_>) -> Option<String> {
    let bits =
        |name| fields.named(name).map(|(field_info, values)| last(field_info.kind, values).bits());
    let moment = || Some((bits("seconds")? as i64, i64::from(bits("nanos")? as i32)));
    match special {
        Special::Timestamp => time::print_timestamp(moment()?),
        Special::Duration => time::print_duration(moment()?),
        Special::FieldMask => {
            let (_, paths) = fields.named("paths")?;
            let paths = paths.iter().map(|path| path.raw.text().ok().map(camel_case));
            Some(paths.collect::<Option<Vec<_>>>()?.join(","))
        }
        _ => None,
    }
}
