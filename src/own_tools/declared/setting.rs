//! The value of a setting in a YAML file. It keeps its spelling: YAML alone would read `2024.10` as the number 2024.1.

use std::fmt;

use serde::de::{Error, SeqAccess, Visitor};
use serde::{Deserialize, Deserializer};
use serde_saphyr::{Location, Spanned};

use vltava_config::keys::{self, Kind};
use vltava_protocol::amounts::Unit;

/// A value with its place in the file.
#[derive(Deserialize)]
#[serde(from = "Spanned<Value>")]
pub(super) struct Setting {
    value: Value,
    place: Location,
}

impl From<Spanned<Value>> for Setting {
    fn from(spanned: Spanned<Value>) -> Self {
        Self { value: spanned.value, place: spanned.defined }
    }
}

enum Value {
    Text(String),
    /// A number or a boolean without quotes: what YAML makes of it, and how the file spells it.
    Bare {
        meant: String,
        spelled: String,
    },
    List(Vec<Setting>),
}

impl Setting {
    /// Looks up the spelling of numbers and booleans in `source`, the text that was parsed.
    pub(super) fn find_spelling(&mut self, source: &str) -> Result<(), String> {
        let place = self.place;
        match &mut self.value {
            Value::Text(_) => Ok(()),
            Value::List(elements) => {
                elements.iter_mut().try_for_each(|it| it.find_spelling(source))
            }
            Value::Bare { spelled, .. } => {
                let start = place.span().byte_offset().unwrap_or_default() as usize;
                let length = place.span().byte_len().unwrap_or_default() as usize;
                // An anchor or a tag may stand before the value.
                let word =
                    source.get(start..start + length).and_then(|it| it.split_whitespace().last());
                let word =
                    word.ok_or_else(|| format!("{}: put the value in quotes", place.line()))?;
                word.clone_into(spelled);
                Ok(())
            }
        }
    }

    /// The value as Kafka takes it for the setting `key`. A list has commas.
    pub(super) fn text(&self, key: &str) -> String {
        match &self.value {
            Value::Text(text) => text.trim_end_matches('\n').to_owned(),
            // Helm prints a large number as 8.64e+07.
            Value::Bare { meant, .. } if takes_no_text(key) => meant.clone(),
            Value::Bare { spelled, .. } => spelled.clone(),
            Value::List(elements) => {
                Vec::from_iter(elements.iter().map(|it| it.text(key))).join(",")
            }
        }
    }
}

/// Whether the setting `key` is known to be a number or a boolean.
fn takes_no_text(key: &str) -> bool {
    match keys::find(keys::TOPIC, key) {
        Some(known) => {
            !matches!(known.kind, Kind::String | Kind::List | Kind::Class | Kind::Password)
        }
        None => Unit::of_setting(key).is_some(),
    }
}

struct ValueVisitor;

macro_rules! visit_bare {
    ($($method:ident($type:ty))*) => {$(
        fn $method<E: Error>(self, value: $type) -> Result<Value, E> {
            Ok(Value::Bare { meant: value.to_string(), spelled: String::new() })
        }
    )*};
}

impl<'de> Visitor<'de> for ValueVisitor {
    type Value = Value;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a value or a list: write a setting's name with dots, as in retention.ms: 1000")
    }

    visit_bare!(visit_bool(bool) visit_i64(i64) visit_u64(u64) visit_i128(i128) visit_u128(u128) visit_f64(f64));

    fn visit_str<E: Error>(self, text: &str) -> Result<Value, E> {
        Ok(Value::Text(text.to_owned()))
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut list: A) -> Result<Value, A::Error> {
        let mut elements = Vec::new();
        while let Some(element) = list.next_element()? {
            elements.push(element);
        }
        Ok(Value::List(elements))
    }
}

impl<'de> Deserialize<'de> for Value {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        from.deserialize_any(ValueVisitor)
    }
}
