//! From a payload to Protobuf's JSON mapping. Fields without presence are shown with their zeros; unknown fields and
//! extensions are skipped.

use std::collections::{BTreeMap, HashMap};

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Map, Value};

use super::names::{Kind, Scope};
use super::table::{FieldInfo, Special, Table};
use super::tree::{Scalar, camel_case};
use super::wire::{self, Input, Raw};
use super::{Result, invalid, time};
use crate::document::double_value;
use crate::limits::{Budget, VALUE_DEPTH_MAX};

/// The memory of a value of JSON, without its text.
pub(super) const VALUE_BYTES: usize = 64;

pub(super) fn record(message: Scope<'_>, payload: &[u8]) -> Result<Value> {
    let mut decoder = Decoder::for_payload(payload);
    decoder.message(message, &[Raw::Bytes(payload)], 1).map_err(|mut error| {
        error.message = format!("the record is not a valid '{}': {error}", message.full_name());
        error
    })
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

    /// Decodes the message of the type `scope` to JSON. A message field may occur several times in
    /// a payload, and Protobuf merges these occurrences: `parts` has them all.
    fn message(&mut self, scope: Scope<'_>, parts: &[Raw<'_>], depth: usize) -> Result<Value> {
        if depth >= VALUE_DEPTH_MAX {
            return invalid(format!("it is nested more than {VALUE_DEPTH_MAX} deep"));
        }

        let table = scope.table();
        let mut object = Map::new();
        for (index, values) in self.group_by_field(table, parts)? {
            let field_info = &table.fields[index];
            self.budget.spend(VALUE_BYTES + field_info.json_name.len())?;
            let value = match field_info.map_key {
                Some(key) => self.map(scope, key, field_info.kind, &values, depth + 1)?,
                None if field_info.is_repeated => {
                    let element = |raw| self.single(scope, field_info.kind, &[raw], depth + 1);
                    Value::Array(each_element(field_info.kind, &values, element)?)
                }
                None => self.single(scope, field_info.kind, &values, depth)?,
            };
            object.insert(field_info.json_name.clone(), value);
        }

        // Well-known types such as `Timestamp` have JSON forms of their own.
        match table.special {
            Some(Special::Any) => self.any(scope, object, depth),
            Some(special) => Ok(special_form(special, object)),
            None => Ok(Value::Object(object)),
        }
    }

    /// Groups the wire values in `parts`, the occurrences of one message, by their field: by the
    /// index of the field in `table`. Fields that the JSON always shows get an entry even without
    /// values. Unknown fields are skipped, and the number of the last is left in `self.unknown`.
    pub(super) fn group_by_field<'a>(
        &mut self,
        table: &Table,
        parts: &[Raw<'a>],
    ) -> Result<BTreeMap<usize, Vec<Raw<'a>>>> {
        let mut by_field: BTreeMap<usize, Vec<Raw<'a>>> =
            table.always_shown.iter().map(|index| (*index, Vec::new())).collect();
        let mut oneof_choices = HashMap::new();
        for part in parts {
            let mut input = Input(part.bytes());
            while let Some((number, raw)) = input.field()? {
                let field_info = table
                    .by_number
                    .get(&number)
                    .and_then(|index| Some((*index, table.fields.get(*index)?)));
                // A value with the wrong wire type counts as an unknown field.
                let Some((index, field_info)) =
                    field_info.filter(|(_, field_info)| fits(field_info, raw))
                else {
                    self.unknown = Some(number);
                    continue;
                };

                // The last member of a oneof wins.
                let earlier = field_info.oneof.and_then(|oneof| oneof_choices.insert(oneof, index));
                if let Some(earlier) = earlier.filter(|earlier| *earlier != index) {
                    by_field.remove(&earlier);
                }
                self.budget.spend(size_of::<Raw<'_>>())?;
                by_field.entry(index).or_default().push(raw);
            }
        }
        Ok(by_field)
    }

    /// The key of a map's entry, and the occurrences of its value.
    pub(super) fn entry<'a>(
        &mut self,
        key_type: Scalar,
        kind: Kind,
        entry: Raw<'a>,
    ) -> Result<(Raw<'a>, Vec<Raw<'a>>)> {
        let mut key = Raw::zero(key_type);
        let mut values = Vec::new();
        let mut input = Input(entry.bytes());
        while let Some((number, raw)) = input.field()? {
            if number == 1 && Kind::Scalar(key_type).arrives_as(raw) {
                key = raw;
            } else if number == 2 && kind.arrives_as(raw) {
                self.budget.spend(size_of::<Raw<'_>>())?;
                values.push(raw);
            }
        }
        Ok((key, values))
    }

    fn map(
        &mut self,
        scope: Scope<'_>,
        key_type: Scalar,
        kind: Kind,
        entries: &[Raw<'_>],
        depth: usize,
    ) -> Result<Value> {
        let mut object = Map::new();
        for entry in entries {
            let (key, values) = self.entry(key_type, kind, *entry)?;
            let key = match self.single(scope, Kind::Scalar(key_type), &[key], depth)? {
                Value::String(text) => text,
                other => other.to_string(),
            };
            object.insert(key, self.single(scope, kind, &values, depth)?);
        }
        Ok(Value::Object(object))
    }

    /// Decodes one value of the type `kind` from its occurrences: the last for a scalar or an enum,
    /// and all merged for a message.
    pub(super) fn single(
        &mut self,
        scope: Scope<'_>,
        kind: Kind,
        values: &[Raw<'_>],
        depth: usize,
    ) -> Result<Value> {
        let raw = values.last().copied().unwrap_or(kind.zero());
        let value = match kind {
            Kind::Scalar(scalar_type) => scalar(scalar_type, raw)?,
            Kind::Enum(id) if scope.at(id).table().special == Some(Special::NullValue) => {
                Value::Null
            }
            // A number that the enum does not declare is shown as a number.
            Kind::Enum(id) => {
                let number = raw.bits() as i32;
                scope.at(id).constant_name(number).map_or(number.into(), Value::from)
            }
            Kind::Message(id) => self.message(scope.at(id), values, depth + 1)?,
            Kind::Unknown => {
                return invalid(format!("a field of '{}' has an unknown type", scope.full_name()));
            }
        };
        self.budget.spend(VALUE_BYTES + value.as_str().map_or(0, str::len))?;
        Ok(value)
    }

    /// Turns a `google.protobuf.Any` into its JSON form. `fields` has it decoded as a plain
    /// message: a type URL, and the packed message in base64. That message is decoded too, but
    /// stays base64 if the schema does not have its type.
    fn any(
        &mut self,
        scope: Scope<'_>,
        mut fields: Map<String, Value>,
        depth: usize,
    ) -> Result<Value> {
        let mut take_text = |name: &str| match fields.remove(name) {
            Some(Value::String(take_text)) => take_text,
            _ => String::new(),
        };
        let url = take_text("typeUrl");
        let base64 = take_text("value");
        if url.is_empty() && base64.is_empty() {
            return Ok(Value::Object(Map::new()));
        }

        let packed_type = scope.packed_type(&url);
        let mut object = Map::from_iter([("@type".to_owned(), url.into())]);
        let value = match (packed_type, STANDARD.decode(&base64)) {
            (Some(packed_type), Ok(bytes)) => {
                self.message(packed_type, &[Raw::Bytes(&bytes)], depth + 1)?
            }
            _ => base64.into(),
        };
        // The fields of an ordinary message stand beside `@type`. A well-known type with a special
        // form, or the base64, goes under `value`.
        match value {
            Value::Object(members)
                if packed_type.is_some_and(|packed_type| packed_type.table().special.is_none()) =>
            {
                object.extend(members);
            }
            value => {
                object.insert("value".to_owned(), value);
            }
        }
        Ok(Value::Object(object))
    }
}

/// Decodes each element of a repeated field, whether it is packed or not.
pub(super) fn each_element<'a, T>(
    kind: Kind,
    values: &[Raw<'a>],
    mut decode: impl FnMut(Raw<'a>) -> Result<T>,
) -> Result<Vec<T>> {
    let mut list = Vec::new();
    for raw in values {
        if kind.arrives_as(*raw) {
            list.push(decode(*raw)?);
            continue;
        }
        let mut packed = Input(raw.bytes());
        while !packed.0.is_empty() {
            list.push(decode(packed.bare(kind.zero().wire_type())?)?);
        }
    }
    Ok(list)
}

pub(super) const fn zigzag(bits: u64) -> i64 {
    (bits >> 1) as i64 ^ -((bits & 1) as i64)
}

/// Whether a value has the wire type of its field. Otherwise it counts as an unknown field.
fn fits(field_info: &FieldInfo, raw: Raw<'_>) -> bool {
    match raw {
        Raw::Bytes(_) if field_info.is_repeated => true,
        _ => field_info.map_key.is_none() && field_info.kind.arrives_as(raw),
    }
}

fn scalar(scalar: Scalar, raw: Raw<'_>) -> Result<Value> {
    let bits = raw.bits();
    Ok(match scalar {
        Scalar::Double => double_value(f64::from_bits(bits)),
        // Converts through the decimal digits, so that 0.1 does not become 0.10000000149011612.
        Scalar::Float => {
            double_value(f32::from_bits(bits as u32).to_string().parse().unwrap_or(f64::NAN))
        }
        Scalar::Int32 | Scalar::Sfixed32 => (bits as i32).into(),
        Scalar::Uint32 | Scalar::Fixed32 => (bits as u32).into(),
        Scalar::Sint32 => zigzag(u64::from(bits as u32)).into(),
        Scalar::Int64 | Scalar::Sfixed64 => (bits as i64).to_string().into(),
        Scalar::Uint64 | Scalar::Fixed64 => bits.to_string().into(),
        Scalar::Sint64 => zigzag(bits).to_string().into(),
        Scalar::Bool => (bits != 0).into(),
        Scalar::String => wire::text(raw)?.into(),
        Scalar::Bytes => STANDARD.encode(raw.bytes()).into(),
    })
}

/// The JSON form of a well-known type. An out-of-range time keeps its two fields, so that the record stays readable.
fn special_form(special: Special, mut fields: Map<String, Value>) -> Value {
    let moment = || {
        let seconds = fields.get("seconds")?.as_str()?.parse().ok()?;
        Some((seconds, fields.get("nanos")?.as_i64()?))
    };
    let form = match special {
        Special::Timestamp => moment().and_then(time::print_timestamp).map(Value::from),
        Special::Duration => moment().and_then(time::print_duration).map(Value::from),
        Special::FieldMask => fields.get("paths").and_then(Value::as_array).map(|paths| {
            let paths: Vec<String> =
                paths.iter().filter_map(Value::as_str).map(camel_case).collect();
            paths.join(",").into()
        }),
        Special::Value => Some(fields.values_mut().next().map_or(Value::Null, Value::take)),
        Special::Wrapper(name) => fields.remove(name),
        Special::Any | Special::NullValue => None,
    };
    form.unwrap_or(Value::Object(fields))
}
