//! The nodes of a JSON Schema, in the shape that Confluent's rules of compatibility need.
//!
//! A node does one thing. An object of the text that does several, such as `type` with `enum`, becomes an `allOf` of
//! them, and a list of types becomes an `anyOf`.

use std::cmp::Ordering;
use std::collections::{BTreeMap, BTreeSet, HashSet};

use serde_json::{Number, Value};

use super::pattern::PatternId;
use crate::typed::Meaning;

pub(super) type Id = usize;

#[derive(Debug)]
pub(super) struct Node {
    pub(super) kind: Kind,
    pub(super) has_default: bool,
    /// Whether the node has `"connect.type": "bytes"`. The JSON type of Kafka Connect's decimals differs between its
    /// releases.
    pub(super) is_connect_bytes: bool,
    pub(super) meaning: Option<Meaning>,
    /// The schemas of `unevaluatedProperties` and `unevaluatedItems`. On the node, as they see all sibling keywords.
    pub(super) unevaluated_properties: Option<Id>,
    pub(super) unevaluated_items: Option<Id>,
}

impl From<Kind> for Node {
    fn from(kind: Kind) -> Self {
        Self {
            kind,
            has_default: false,
            is_connect_bytes: false,
            meaning: None,
            unevaluated_properties: None,
            unevaluated_items: None,
        }
    }
}

#[derive(Debug)]
pub(super) enum Kind {
    Any,
    Never,
    Typed(Typed),
    /// The allowed values, each in the comparable form that `key_of` gives.
    Enum(HashSet<String>),
    Const(String),
    Combined(Criterion, Vec<Branch>),
    Not(Id),
    Conditional {
        test: Option<Id>,
        then: Option<Id>,
        otherwise: Option<Id>,
    },
    Ref(Id),
    /// A `$ref` to a meta-schema, or in a stored schema to a document that another registry fetched.
    Foreign {
        uri: String,
        is_meta_schema: bool,
    },
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Criterion {
    All,
    Any,
    One,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Branch {
    pub(super) id: Id,
    /// The hash of the branch's text. Equal branches count once, and are paired first in a comparison.
    pub(super) digest: u64,
}

/// The keywords for one type of values.
#[derive(Debug)]
pub(super) struct Typed {
    /// Whether `type` names this type. If not, values of other types pass.
    pub(super) is_demanded: bool,
    pub(super) limits: Vec<Limit>,
    pub(super) rules: Rules,
}

#[derive(Debug)]
pub(super) enum Rules {
    Null,
    Boolean,
    String { pattern: Option<PatternId> },
    Number { is_integer: bool, multiple_of: Option<Number> },
    Array(Box<Array>),
    Object(Box<Object>),
}

#[derive(Debug)]
pub(super) struct Array {
    /// The schema of all items, if there is no tuple.
    pub(super) items: Option<Id>,
    pub(super) tuple: Option<Vec<Id>>,
    pub(super) rest: Rest,
    pub(super) contains: Option<Id>,
    pub(super) is_unique: bool,
}

#[derive(Debug)]
pub(super) struct Object {
    pub(super) properties: BTreeMap<String, Id>,
    pub(super) patterns: Vec<(PatternId, Id)>,
    pub(super) rest: Rest,
    pub(super) required: BTreeSet<String>,
    pub(super) names: Option<Id>,
    pub(super) dependent_names: BTreeMap<String, BTreeSet<String>>,
    pub(super) dependent_schemas: BTreeMap<String, Id>,
}

/// The rule for the properties or items that have no schema of their own.
#[derive(Clone, Copy, Debug)]
pub(super) struct Rest {
    pub(super) additional: Additional,
    pub(super) unevaluated: Option<Id>,
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Additional {
    Absent,
    True,
    False,
    Schema(Id),
}

/// The thing that a limit measures.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Measure {
    Length,
    Value,
    Items,
    Contained,
    Properties,
}

/// A keyword that sets a limit, with the kinds of its two incompatible changes.
#[derive(Debug, PartialEq)]
pub(super) struct Bound {
    pub(super) keyword: &'static str,
    pub(super) measure: Measure,
    pub(super) added: &'static str,
    pub(super) tightened: &'static str,
}

impl Bound {
    /// The ordering of a violating value relative to the limit: `Greater` for a maximum, `Less` for a minimum.
    pub(super) fn wider_direction(&self) -> Ordering {
        if self.tightened.ends_with("DECREASED") { Ordering::Greater } else { Ordering::Less }
    }
}

const fn bound(keyword: &'static str, measure: Measure, kinds: [&'static str; 2]) -> Bound {
    Bound { keyword, measure, added: kinds[0], tightened: kinds[1] }
}

pub(super) static BOUNDS: [Bound; 12] = [
    bound("maxLength", Measure::Length, ["MAX_LENGTH_ADDED", "MAX_LENGTH_DECREASED"]),
    bound("minLength", Measure::Length, ["MIN_LENGTH_ADDED", "MIN_LENGTH_INCREASED"]),
    bound("maximum", Measure::Value, ["MAXIMUM_ADDED", "MAXIMUM_DECREASED"]),
    bound("minimum", Measure::Value, ["MINIMUM_ADDED", "MINIMUM_INCREASED"]),
    bound(
        "exclusiveMaximum",
        Measure::Value,
        ["EXCLUSIVE_MAXIMUM_ADDED", "EXCLUSIVE_MAXIMUM_DECREASED"],
    ),
    bound(
        "exclusiveMinimum",
        Measure::Value,
        ["EXCLUSIVE_MINIMUM_ADDED", "EXCLUSIVE_MINIMUM_INCREASED"],
    ),
    bound("maxItems", Measure::Items, ["MAX_ITEMS_ADDED", "MAX_ITEMS_DECREASED"]),
    bound("minItems", Measure::Items, ["MIN_ITEMS_ADDED", "MIN_ITEMS_INCREASED"]),
    bound("maxContains", Measure::Contained, ["MAX_CONTAINS_ADDED", "MAX_CONTAINS_DECREASED"]),
    bound("minContains", Measure::Contained, ["MIN_CONTAINS_ADDED", "MIN_CONTAINS_INCREASED"]),
    bound(
        "maxProperties",
        Measure::Properties,
        ["MAX_PROPERTIES_ADDED", "MAX_PROPERTIES_DECREASED"],
    ),
    bound(
        "minProperties",
        Measure::Properties,
        ["MIN_PROPERTIES_ADDED", "MIN_PROPERTIES_INCREASED"],
    ),
];

#[derive(Debug)]
pub(super) struct Limit {
    pub(super) bound: &'static Bound,
    pub(super) value: Number,
    pub(super) is_exclusive: bool,
}

/// Integers are compared as integers, because a double cannot tell large ones apart.
pub(super) fn compare_numbers(a: &Number, b: &Number) -> Ordering {
    match (a.as_i128(), b.as_i128()) {
        (Some(a), Some(b)) => a.cmp(&b),
        _ => a.as_f64().partial_cmp(&b.as_f64()).unwrap_or(Ordering::Equal),
    }
}

/// A text that is equal for two values if JSON Schema calls them equal: `1.0` is `1`, and keys have no order.
pub(super) fn key_of(value: &Value) -> String {
    let mut key = String::new();
    write_key(value, &mut key);
    key
}

/// Appends to `key` a text that is the same for all values that JSON Schema counts as equal: `1.0`
/// is written as `1`, and the properties of an object are sorted.
fn write_key(value: &Value, key: &mut String) {
    match value {
        Value::Number(number) => match number.as_f64() {
            // The bound keeps the number within the range of an `i128`.
            Some(whole) if number.is_f64() && whole.fract() == 0.0 && whole.abs() < 1e30 => {
                key.push_str(&(whole as i128).to_string());
            }
            _ => key.push_str(&number.to_string()),
        },

        Value::Array(items) => {
            key.push('[');
            for (index, item) in items.iter().enumerate() {
                key.push_str(if index > 0 { "," } else { "" });
                write_key(item, key);
            }
            key.push(']');
        }

        Value::Object(entries) => {
            key.push('{');
            for (index, (name, value)) in BTreeMap::from_iter(entries).into_iter().enumerate() {
                key.push_str(&format!("{}{name:?}:", if index > 0 { "," } else { "" }));
                write_key(value, key);
            }
            key.push('}');
        }
        _ => key.push_str(&value.to_string()),
    }
}
