//! From Protobuf's JSON mapping to a payload. A field may have its name from the schema or its name in JSON.

use std::collections::BTreeMap;

use base64::Engine;
use base64::engine::general_purpose::STANDARD_NO_PAD;
use serde_json::Value;

use super::names::{Kind, Scope};
use super::table::{FieldInfo, Special};
use super::tree::Scalar;
use super::wire::Raw;
use super::{Result, invalid, time};
use crate::SchemaError;
use crate::given::{Given, Member};
use crate::limits::VALUE_DEPTH_MAX;

pub(super) fn record(scope: Scope<'_>, value: &Given<'_>) -> Result<Vec<u8>> {
    message(scope, value, 1).map_err(|mut error| {
        error.message = format!("the value is not a valid '{}': {error}", scope.full_name());
        error
    })
}

fn expected<T>(wanted: &str, value: &Given<'_>) -> Result<T> {
    let found = match value {
        Given::Array(_) => "an array".to_owned(),
        Given::Object(_) => "an object".to_owned(),
        Given::Null => "null".to_owned(),
        Given::Bool(value) => value.to_string(),
        Given::Number(number) => number.to_string(),
        Given::String(text) => Value::from(&**text).to_string(),
    };
    invalid(format!("expected {wanted}, but found {found:.100}"))
}

/// Encodes `value` as the message `scope`. Well-known types have special forms in JSON, such as a
/// text for a `Timestamp`. Each such form is turned into the fields of its message.
fn message(scope: Scope<'_>, value: &Given<'_>, depth: usize) -> Result<Vec<u8>> {
    if depth >= VALUE_DEPTH_MAX {
        return invalid(format!("it is nested more than {VALUE_DEPTH_MAX} deep"));
    }

    // Encodes a timestamp or a duration, or fails with a description of the wanted text.
    let encode_seconds_and_nanos = |parsed: Option<(i64, i64)>, wanted: &str| match parsed {
        Some((seconds, nanos)) => {
            let [seconds, nanos] = [seconds, nanos].map(|number| Given::Number(number.into()));
            fields(scope, vec![("seconds", &seconds), ("nanos", &nanos)], depth)
        }
        None => expected(wanted, value),
    };

    match (scope.table().special, value) {
        // A message such as `Int32Value` stands for its one field, `name`.
        (Some(Special::Wrapper(name)), _) => fields(scope, vec![(name, value)], depth),
        (Some(Special::Value), _) => {
            let name = match value {
                Given::Null => "null_value",
                Given::Bool(_) => "bool_value",
                Given::Number(_) => "number_value",
                Given::String(_) => "string_value",
                Given::Array(_) => "list_value",
                Given::Object(_) => "struct_value",
            };
            fields(scope, vec![(name, value)], depth)
        }
        (Some(Special::Any), Given::Object(object)) if !object.is_empty() => {
            any(scope, object, depth)
        }
        (_, Given::Object(object)) => fields(scope, members(object), depth),
        (Some(Special::Timestamp), _) => encode_seconds_and_nanos(
            value.as_str().and_then(time::parse_timestamp),
            "a time like 2025-01-31T12:00:00Z",
        ),
        (Some(Special::Duration), _) => encode_seconds_and_nanos(
            value.as_str().and_then(time::parse_duration),
            "a duration like 1.5s",
        ),
        (Some(Special::FieldMask), Given::String(text)) => {
            let paths = text.split(',').filter(|path| !path.is_empty()).map(snake_case);
            let paths = Given::Array(paths.map(|path| Given::String(path.into())).collect());
            fields(scope, vec![("paths", &paths)], depth)
        }
        _ => expected("an object", value),
    }
}

fn members<'a>(object: &'a [Member<'a>]) -> Vec<(&'a str, &'a Given<'a>)> {
    object.iter().map(|(name, value)| (&**name, value)).collect()
}

fn snake_case(path: &str) -> String {
    let mut converted = String::new();
    for letter in path.chars() {
        if letter.is_ascii_uppercase() {
            converted.push('_');
        }
        converted.push(letter.to_ascii_lowercase());
    }
    converted
}

/// Encodes a `google.protobuf.Any`, which packs a message with the URL of its type. The fields of
/// that message stand beside `@type`, but the special form of a well-known type is in `value`. If
/// the schema lacks the type, the object must have just `@type` and a `value` in base64.
fn any(scope: Scope<'_>, object: &[Member<'_>], depth: usize) -> Result<Vec<u8>> {
    let member =
        |wanted: &str| object.iter().find(|(name, _)| **name == *wanted).map(|(_, value)| value);
    let Some(url) = member("@type").and_then(Given::as_str) else {
        return invalid("an Any needs '@type' with the URL of its type");
    };
    let bytes = match (scope.packed_type(url), member("value")) {
        (Some(packed), _) if packed.table().special.is_none() => {
            let mut content = members(object);
            content.retain(|(name, _)| *name != "@type");
            fields(packed, content, depth + 1)?
        }
        (Some(packed), Some(value)) => message(packed, value, depth + 1)?,
        (Some(_), None) => return invalid(format!("an Any of '{url:.100}' needs 'value'")),
        (None, Some(value)) if object.len() == 2 => base64(value)?,
        (None, _) => return invalid(format!("the schema and its references lack '{url:.100}'")),
    };

    // On the wire, the URL is field 1 and the content field 2.
    let mut out = Vec::new();
    for (number, bytes) in [(1, url.as_bytes()), (2, &bytes)] {
        if !bytes.is_empty() {
            Raw::Bytes(bytes).put(number, &mut out);
        }
    }
    Ok(out)
}

/// Encodes the members of a JSON object in the order of their Protobuf field numbers.
fn fields(scope: Scope<'_>, members: Vec<(&str, &Given<'_>)>, depth: usize) -> Result<Vec<u8>> {
    // `given` has the values by field number, and `chosen` the member given for each oneof.
    let table = scope.table();
    let mut given = BTreeMap::new();
    let mut chosen = BTreeMap::new();
    for (name, value) in members {
        let Some(field_info) = table.field_named(name) else {
            return invalid(format!("'{}' has no field '{name:.100}'", scope.full_name()));
        };
        // Null means that the field is not set, except in a type that can hold null.
        if value.is_null() && !holds_null(scope, field_info) {
            continue;
        }
        if given.insert(field_info.number, (field_info, value)).is_some() {
            return invalid(format!("the field '{}' is given twice", field_info.name));
        }
        if let Some(other) = field_info.oneof.and_then(|oneof| chosen.insert(oneof, name)) {
            return invalid(format!(
                "'{other}' and '{name}' are in one oneof: give only one of them"
            ));
        }
    }

    let mut required = table.required.iter().map(|place| &table.fields[*place]);
    if let Some(field_info) = required.find(|field_info| !given.contains_key(&field_info.number)) {
        return invalid(format!("the required field '{}' is missing", field_info.name));
    }

    let mut out = Vec::new();
    for (field_info, value) in given.into_values() {
        field(scope, field_info, value, depth, &mut out).map_err(|error| SchemaError {
            message: format!("in '{}': {error}", field_info.name),
            ..error
        })?;
    }
    Ok(out)
}

/// Whether `null` is a value of this field. For all others it means that the field is absent.
fn holds_null(scope: Scope<'_>, field_info: &FieldInfo) -> bool {
    let (Kind::Enum(id) | Kind::Message(id)) = field_info.kind else { return false };
    let special = scope.at(id).table().special;
    !field_info.is_repeated && matches!(special, Some(Special::Value | Special::NullValue))
}

/// Appends the field that `field_info` describes, with its number: a map's entries, a list's
/// elements, or a single value. A zero is left out unless the field has presence, as an `optional`
/// one has.
fn field(
    scope: Scope<'_>,
    field_info: &FieldInfo,
    value: &Given<'_>,
    depth: usize,
    out: &mut Vec<u8>,
) -> Result<()> {
    let mut put = |raw: Raw<'_>| match raw {
        Raw::Bytes(bytes) if field_info.is_group => Raw::Group(bytes).put(field_info.number, out),
        raw => raw.put(field_info.number, out),
    };

    let mut buffer = Vec::new();
    if let Some(key_type) = field_info.map_key {
        // A map is a repeated message with the key as field 1 and the value as field 2.
        let Given::Object(entries) = value else { return expected("an object", value) };
        for (key, value) in entries {
            let mut entry = Vec::new();
            scalar(key_type, &Given::String((**key).into()), &mut buffer)?.put(1, &mut entry);
            single(scope, field_info.kind, value, depth + 1, &mut buffer)?.put(2, &mut entry);
            put(Raw::Bytes(&entry));
        }
    } else if field_info.is_repeated {
        let Given::Array(elements) = value else { return expected("an array", value) };
        let mut packed = Vec::new();
        for element in elements {
            let raw = single(scope, field_info.kind, element, depth + 1, &mut buffer)?;
            if field_info.is_packed { raw.put_bare(&mut packed) } else { put(raw) }
        }
        if !packed.is_empty() {
            put(Raw::Bytes(&packed));
        }
    } else {
        let raw = single(scope, field_info.kind, value, depth, &mut buffer)?;
        if field_info.has_presence || raw != field_info.kind.zero() {
            put(raw);
        }
    }
    Ok(())
}

/// Encodes a single value. `buffer` holds its bytes, unless they can be borrowed from the JSON.
fn single<'a>(
    scope: Scope<'_>,
    kind: Kind,
    value: &'a Given<'_>,
    depth: usize,
    buffer: &'a mut Vec<u8>,
) -> Result<Raw<'a>> {
    match kind {
        Kind::Scalar(scalar_type) => scalar(scalar_type, value, buffer),
        Kind::Enum(id) => {
            let declared = scope.at(id);
            let is_null = value.is_null() && declared.table().special == Some(Special::NullValue);
            let number = value.as_str().and_then(|name| declared.constant_number(name));
            // A constant is given by its name or by its number. The only constant of
            // `google.protobuf.NullValue`, 0, may also be given as null.
            let number = number.or_else(|| read_integer(value)?.try_into().ok());
            match number.or(is_null.then_some(0)) {
                Some(number) => Ok(Raw::int(number)),
                None => expected(&format!("a constant of '{}'", declared.full_name()), value),
            }
        }
        Kind::Message(id) => {
            *buffer = message(scope.at(id), value, depth + 1)?;
            Ok(Raw::Bytes(buffer))
        }
        Kind::Unknown => invalid("its type is unknown"),
    }
}

/// Converts `value` to the wire form of a scalar type. `buffer` holds decoded `bytes`.
fn scalar<'a>(scalar: Scalar, value: &'a Given<'_>, buffer: &'a mut Vec<u8>) -> Result<Raw<'a>> {
    // An integer may be given as a JSON number or as a string.
    let int32 = || i32::try_from(read_integer(value)?).ok();
    let int64 = || i64::try_from(read_integer(value)?).ok();
    let uint32 = || u32::try_from(read_integer(value)?).ok();
    let uint64 = || u64::try_from(read_integer(value)?).ok();
    let zigzag = |number: i64| Raw::Varint(((number << 1) ^ (number >> 63)) as u64);

    let raw = match scalar {
        Scalar::Double => float(value).map(|number| Raw::Fixed64(number.to_bits())),
        // Refuse a number that would overflow a float to infinity.
        Scalar::Float => float(value)
            .filter(|number| number.is_finite() == (*number as f32).is_finite())
            .map(|number| Raw::Fixed32((number as f32).to_bits())),
        Scalar::Int32 => int32().map(Raw::int),
        Scalar::Int64 => int64().map(|number| Raw::Varint(number as u64)),
        Scalar::Uint32 => uint32().map(|number| Raw::Varint(number.into())),
        Scalar::Uint64 => uint64().map(Raw::Varint),
        Scalar::Sint32 => int32().map(|number| zigzag(number.into())),
        Scalar::Sint64 => int64().map(zigzag),
        Scalar::Fixed32 => uint32().map(Raw::Fixed32),
        Scalar::Fixed64 => uint64().map(Raw::Fixed64),
        Scalar::Sfixed32 => int32().map(|number| Raw::Fixed32(number as u32)),
        Scalar::Sfixed64 => int64().map(|number| Raw::Fixed64(number as u64)),
        // A bool may also be given as a string, because map keys in JSON are always strings.
        Scalar::Bool => {
            let truth = value.as_bool().or_else(|| value.as_str()?.parse().ok());
            truth.map(|truth| Raw::int(truth.into()))
        }
        Scalar::String => value.as_str().map(|text| Raw::Bytes(text.as_bytes())),
        Scalar::Bytes => {
            *buffer = base64(value)?;
            Some(Raw::Bytes(buffer))
        }
    };
    raw.map_or_else(|| expected(&format!("a value of the type {}", scalar.name()), value), Ok)
}

/// A whole number, also as a string or with an exponent. A float from 2^53 on may lack digits, and is refused.
fn read_integer(value: &Given<'_>) -> Option<i128> {
    let exact = match value {
        Given::String(text) => text.parse().ok(),
        _ => value.as_number()?.as_i128(),
    };
    if exact.is_some() {
        return exact;
    }
    let number = float(value)?;
    let is_whole = number.fract() == 0.0 && number.abs() < (1_u64 << 53) as f64;
    is_whole.then_some(number as i128)
}

fn float(value: &Given<'_>) -> Option<f64> {
    value
        .as_double()
        .or_else(|| value.as_str()?.parse().ok().filter(|number: &f64| number.is_finite()))
}

/// Bytes in either alphabet of base64, with or without padding.
fn base64(value: &Given<'_>) -> Result<Vec<u8>> {
    let bytes = value.as_str().and_then(|text| {
        let standard = text.trim_end_matches('=').replace('-', "+").replace('_', "/");
        STANDARD_NO_PAD.decode(standard).ok()
    });
    bytes.map_or_else(|| expected("bytes in base64", value), Ok)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_integer_is_never_rounded() {
        let read = |json: &str| read_integer(&serde_json::from_str::<Given<'_>>(json).unwrap());
        assert_eq!(read("9007199254740993"), Some(9_007_199_254_740_993));
        assert_eq!((read("9007199254740993.0"), read("1e3")), (None, Some(1_000)));
    }
}
