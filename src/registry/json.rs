//! Reads the fields of bodies and records as leniently as Java does: null is absent, and a number may be in quotes.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Map, Value};

use crate::fault::Fault;

pub(super) type Object = Map<String, Value>;

fn wrong(name: &str, kind: &str) -> Fault {
    Fault::malformed(format!("The field '{name}' must be {kind}"))
}

/// Parses the JSON object in `bytes`, which may begin with a UTF-8 byte-order mark.
pub(super) fn parse(bytes: &[u8]) -> Result<Object, Fault> {
    if bytes.starts_with(b"\xff\xfe") || bytes.starts_with(b"\xfe\xff") {
        return Err(Fault::malformed("The body is UTF-16: send it as UTF-8"));
    }
    match serde_json::from_slice(bytes.strip_prefix(b"\xef\xbb\xbf").unwrap_or(bytes)) {
        Ok(Value::Object(object)) => Ok(object),
        Ok(_) => Err(Fault::malformed("The body must be a JSON object")),
        Err(error) => Err(Fault::malformed(format!("The body is not JSON: {error}"))),
    }
}

fn field<'a>(object: &'a Object, name: &str) -> Option<&'a Value> {
    object.get(name).filter(|value| !value.is_null())
}

fn as_text(value: &Value, name: &str) -> Result<String, Fault> {
    match value {
        Value::String(text) => Ok(text.clone()),
        Value::Number(_) | Value::Bool(_) => Ok(value.to_string()),
        _ => Err(wrong(name, "a string")),
    }
}

pub(super) fn text(object: &Object, name: &str) -> Result<Option<String>, Fault> {
    field(object, name).map(|value| as_text(value, name)).transpose()
}

pub(super) fn number(object: &Object, name: &str) -> Result<Option<i32>, Fault> {
    let Some(value) = field(object, name) else { return Ok(None) };
    let number = match value {
        Value::String(text) => text.trim().parse().ok(),
        _ => value.as_i64().and_then(|number| i32::try_from(number).ok()),
    };
    number.map(Some).ok_or_else(|| wrong(name, "a number"))
}

pub(super) fn flag(object: &Object, name: &str) -> Result<Option<bool>, Fault> {
    let Some(value) = field(object, name) else { return Ok(None) };
    let flag = value.as_bool().or_else(|| value.as_str()?.parse().ok());
    flag.map(Some).ok_or_else(|| wrong(name, "true or false"))
}

pub(super) fn object<'a>(object: &'a Object, name: &str) -> Result<Option<&'a Object>, Fault> {
    let Some(value) = field(object, name) else { return Ok(None) };
    value.as_object().map(Some).ok_or_else(|| wrong(name, "an object"))
}

fn list<'a>(object: &'a Object, name: &str) -> Result<&'a [Value], Fault> {
    match field(object, name) {
        None => Ok(&[]),
        Some(Value::Array(values)) => Ok(values),
        Some(_) => Err(wrong(name, "a list")),
    }
}

pub(super) fn objects<'a>(object: &'a Object, name: &str) -> Result<Vec<&'a Object>, Fault> {
    let objects: Option<Vec<_>> = list(object, name)?.iter().map(Value::as_object).collect();
    objects.ok_or_else(|| wrong(name, "a list of objects"))
}

pub(super) fn text_set(object: &Object, name: &str) -> Result<BTreeSet<String>, Fault> {
    list(object, name)?.iter().map(|value| as_text(value, name)).collect()
}

pub(super) fn text_map(outer: &Object, name: &str) -> Result<BTreeMap<String, String>, Fault> {
    let pairs = object(outer, name)?.into_iter().flatten().filter(|(_, value)| !value.is_null());
    pairs.map(|(key, value)| Ok((key.clone(), as_text(value, key)?))).collect()
}

/// Adds a field, unless it is null, an empty list or an empty object.
pub(super) fn put(object: &mut Object, name: &str, value: Value) {
    let is_empty =
        value.as_array().is_some_and(Vec::is_empty) || value.as_object().is_some_and(Map::is_empty);
    if !value.is_null() && !is_empty {
        object.insert(name.to_owned(), value);
    }
}

/// The approximate memory of an object's content, in bytes. Many small parts take far more than their text.
pub(super) fn weight(object: &Object) -> usize {
    256 + object.iter().map(|(name, value)| name.len() + value_weight(value)).sum::<usize>()
}

fn value_weight(value: &Value) -> usize {
    96 + match value {
        Value::String(text) => text.len(),
        Value::Array(values) => 256 + values.iter().map(value_weight).sum::<usize>(),
        Value::Object(object) => weight(object),
        _ => 0,
    }
}
