//! A sample of a message, with the first field of each oneof.

use std::collections::BTreeSet;

use serde_json::{Map, Value, json};

use super::names::{Kind, Scope};
use super::table::Special;
use super::tree::Scalar;
use crate::sample::Budget;

/// Returns a sample of the message `scope`, with one element in each list and map. Returns `None`
/// if it has no sample within the limits.
pub(super) fn message(scope: Scope<'_>, depth: usize, budget: &Budget) -> Option<Value> {
    let table = scope.table();
    // The budget counts values and levels. Past a first limit, optional parts are left out, so that
    // a recursive message ends. Past a second limit, the sample is given up.
    let has_optional_parts = budget.spend(depth)?;

    let mut fields = Map::new();
    let mut oneofs = BTreeSet::new();
    for (index, field_info) in table.fields.iter().enumerate() {
        // Only the first field of a oneof is set. Without optional parts only the required fields
        // are.
        let is_wanted =
            has_optional_parts && field_info.oneof.is_none_or(|oneof| oneofs.insert(oneof));
        if !is_wanted && !table.required.contains(&index) {
            continue;
        }

        let element = match field_info.kind {
            Kind::Scalar(kind) => scalar(kind),
            Kind::Enum(id) => json!(scope.at(id).enumeration()?.constants.first()?.name),
            // A well-known type has a special form in JSON. Only two of these get a real sample.
            Kind::Message(id) => match scope.at(id).table().special {
                None => message(scope.at(id), depth + 1, budget)?,
                Some(Special::Timestamp) => json!("1970-01-01T00:00:00Z"),
                Some(Special::Duration) => json!("0s"),
                Some(_) => Value::Null,
            },
            Kind::Unknown => Value::Null,
        };
        // JSON has the keys of a map as strings.
        let value = match field_info.map_key {
            _ if element.is_null() => element,
            Some(Scalar::String) => json!({"key": element}),
            Some(key) => json!({scalar(key).to_string(): element}),
            None if field_info.is_repeated => json!([element]),
            None => element,
        };
        fields.insert(field_info.json_name.clone(), value);
    }
    Some(fields.into())
}

fn scalar(kind: Scalar) -> Value {
    match kind {
        Scalar::Bool => json!(false),
        Scalar::String | Scalar::Bytes => json!(""),
        _ => json!(0),
    }
}
