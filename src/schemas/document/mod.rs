//! JSON texts as Java's Jackson reads and writes them. `read` parses, and this file prints.
//!
//! A registry finds a schema by the hash of the text that Jackson printed. serde_json cannot give that text: it forgets
//! how a number was spelled (`1.50`, or 30 digits), refuses the comments of Avro, and stops at 32 nested records.

mod read;

use std::fmt::Write;

use serde_json::{Number, Value};

use crate::decimal::Decimal;
pub(super) use read::{Comments, Reader, Token, print_payload, read_payload, read_schema};

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) enum Json {
    Null,
    Bool(bool),
    /// A number, in its original spelling.
    Number(String),
    String(String),
    Array(Vec<Self>),
    /// An object's entries in the order of the text, each key once.
    Object(Vec<(String, Self)>),
}

/// How a number with a fraction or an exponent is printed.
#[derive(Clone, Copy)]
pub(super) enum Fractions {
    /// As Java's `Double`: `1.50` becomes `1.5`.
    Double,
    /// As Java's `BigDecimal`: `1.50` stays.
    Exact,
    /// Every number exactly as it was written in the source text.
    Spelled,
}

impl Json {
    pub(super) fn text(text: &str) -> Self {
        Self::String(text.to_owned())
    }

    /// A double as JSON. Like Java, writes NaN and the infinities as strings.
    pub(super) fn double(number: f64) -> Self {
        let text = java_double(number);
        if number.is_finite() { Self::Number(text) } else { Self::String(text) }
    }

    pub(super) fn get(&self, key: &str) -> Option<&Self> {
        self.as_object()?.iter().find(|(name, _)| name == key).map(|(_, value)| value)
    }

    pub(super) fn as_bool(&self) -> Option<bool> {
        if let Self::Bool(value) = self { Some(*value) } else { None }
    }

    pub(super) fn as_str(&self) -> Option<&str> {
        if let Self::String(text) = self { Some(text) } else { None }
    }

    pub(super) fn as_array(&self) -> Option<&[Self]> {
        if let Self::Array(items) = self { Some(items) } else { None }
    }

    pub(super) fn as_object(&self) -> Option<&[(String, Self)]> {
        if let Self::Object(entries) = self { Some(entries) } else { None }
    }

    pub(super) fn as_strings(&self) -> Option<Vec<&str>> {
        self.as_array()?.iter().map(Self::as_str).collect()
    }

    /// The number, if it is spelled as an integer that `T` holds.
    pub(super) fn as_integer<T: std::str::FromStr>(&self) -> Option<T> {
        if let Self::Number(text) = self { text.parse().ok() } else { None }
    }

    /// The nearest number that serde_json has.
    pub(crate) fn as_number(&self) -> Option<Number> {
        let Self::Number(text) = self else { return None };
        let integer = text.parse().ok().and_then(Number::from_i128);
        integer.or_else(|| Number::from_f64(text.parse::<f64>().ok()?.clamp(f64::MIN, f64::MAX)))
    }

    pub(super) fn into_value(self) -> Value {
        match self {
            Self::Null => Value::Null,
            Self::Bool(value) => Value::Bool(value),
            Self::Number(_) => self.as_number().map_or(Value::Null, Value::Number),
            Self::String(text) => Value::String(text),
            Self::Array(items) => {
                let mut values = Vec::with_capacity(items.len());
                for item in items {
                    values.push(item.into_value());
                }
                Value::Array(values)
            }
            Self::Object(entries) => {
                let mut values = serde_json::Map::with_capacity(entries.len());
                for (key, value) in entries {
                    values.insert(key, value.into_value());
                }
                Value::Object(values)
            }
        }
    }

    /// The approximate size of a clone, in bytes.
    pub(super) fn size(&self) -> usize {
        32 + match self {
            Self::Null | Self::Bool(_) => 0,
            Self::Number(text) | Self::String(text) => text.len(),
            Self::Array(items) => items.iter().map(Self::size).sum(),
            Self::Object(entries) => {
                entries.iter().map(|(key, value)| key.len() + value.size()).sum()
            }
        }
    }

    /// Sorts the keys of all objects in this value, as Java sorts strings.
    pub(super) fn sort(&mut self) {
        match self {
            Self::Array(items) => items.iter_mut().for_each(Self::sort),
            Self::Object(entries) => {
                entries.sort_by(|(a, _), (b, _)| a.encode_utf16().cmp(b.encode_utf16()));
                for (_, value) in entries {
                    value.sort();
                }
            }
            _ => {}
        }
    }

    /// The compact text.
    pub(super) fn print(&self, fractions: Fractions) -> String {
        let mut out = String::new();
        self.write(fractions, &mut out);
        out
    }

    /// Appends this value to `out` as JSON without white space. `fractions` says how a number such
    /// as `1.50` is printed: as Java's `Double` or `BigDecimal` would, or as the source spelled it.
    fn write(&self, fractions: Fractions, out: &mut String) {
        match self {
            Self::Null => out.push_str("null"),
            Self::Bool(value) => out.push_str(if *value { "true" } else { "false" }),
            Self::Number(text) if matches!(fractions, Fractions::Spelled) => out.push_str(text),
            Self::Number(text) => write_number(text, fractions, out),
            Self::String(text) => write_string(text, out),

            Self::Array(items) => {
                out.push('[');
                for (index, item) in items.iter().enumerate() {
                    if index > 0 {
                        out.push(',');
                    }
                    item.write(fractions, out);
                }
                out.push(']');
            }

            Self::Object(entries) => {
                out.push('{');
                for (index, (key, value)) in entries.iter().enumerate() {
                    if index > 0 {
                        out.push(',');
                    }
                    write_string(key, out);
                    out.push(':');
                    value.write(fractions, out);
                }
                out.push('}');
            }
        }
    }
}

/// Appends the number `text` as Jackson prints it. One that overflows a double becomes a string.
fn write_number(text: &str, fractions: Fractions, out: &mut String) {
    match (fractions, text.parse::<f64>(), Decimal::parse(text)) {
        (Fractions::Double, Ok(number), _) if text.contains(['.', 'e', 'E']) => {
            let quote = if number.is_finite() { "" } else { "\"" };
            out.extend([quote, &java_double(number), quote]);
        }
        (_, _, Some(decimal)) => out.push_str(&decimal.to_string()),
        _ => out.push_str(text),
    }
}

fn write_string(text: &str, out: &mut String) {
    out.push('"');
    for character in text.chars() {
        match character {
            '"' => out.push_str("\\\""),
            '\\' => out.push_str("\\\\"),
            '\u{8}' => out.push_str("\\b"),
            '\u{c}' => out.push_str("\\f"),
            '\n' => out.push_str("\\n"),
            '\r' => out.push_str("\\r"),
            '\t' => out.push_str("\\t"),
            ..' ' => _ = write!(out, "\\u{:04X}", u32::from(character)),
            _ => out.push(character),
        }
    }
    out.push('"');
}

/// A number as Java's `Double.toString` prints it.
pub(super) fn java_double(number: f64) -> String {
    if number.is_nan() {
        return "NaN".to_owned();
    }
    if number.is_infinite() {
        return if number > 0.0 { "Infinity" } else { "-Infinity" }.to_owned();
    }
    if number == 0.0 || (1e-3..1e7).contains(&number.abs()) {
        return format!("{number:?}");
    }
    let shortest = format!("{number:E}");
    if shortest.contains('.') { shortest } else { format!("{number:.1E}") }
}

/// The `f64` that is printed with the digits of this `f32`: 0.1 stays 0.1.
pub(super) fn widen(number: f32) -> f64 {
    let shortest = format!("{number:e}");
    let text = if shortest.contains('.') { shortest } else { format!("{number:.1e}") };
    text.parse().unwrap_or(f64::from(number))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn reprint(text: &str, fractions: Fractions) -> String {
        read_schema(text, Comments::Allowed).unwrap().print(fractions)
    }

    #[test]
    fn numbers_are_printed_as_java_prints_them() {
        let text =
            "[1.50, 1e3, 1e7, 0.0001, 1e-7, -0, -0.0, 4.9e-324, 123456789012345678901234567890]";
        assert_eq!(
            reprint(text, Fractions::Double),
            "[1.5,1000.0,1.0E7,1.0E-4,1.0E-7,0,-0.0,4.9E-324,123456789012345678901234567890]"
        );
        assert_eq!(
            reprint(text, Fractions::Exact),
            "[1.50,1E+3,1E+7,0.0001,1E-7,0,0.0,4.9E-324,123456789012345678901234567890]"
        );
    }

    #[test]
    fn strings_comments_and_repeated_keys_are_read_as_jackson_reads_them() {
        let text = r#"{"a": 1, /* one */ "b": "\u001f\/\u00e9\ud83d\ude00\n", // two
            "a": 2}"#;
        assert_eq!(reprint(text, Fractions::Exact), r#"{"a":2,"b":"\u001F/é😀\n"}"#);
        assert!(read_schema(text, Comments::Refused).is_err());
    }

    #[test]
    fn an_error_names_the_line_and_the_column() {
        let error = read_schema("{\r\n  \"é\": 1,\r\n}", Comments::Refused).unwrap_err();
        assert!(error.message.ends_with("at line 3, column 1"), "{error}");
        for text in
            ["", "01", "1.", "-", "+1", "1e", "[1,]", "{} {}", "\"a", "\"\\x\"", "nul", "/*"]
        {
            assert!(read_schema(text, Comments::Allowed).is_err(), "{text}");
        }
    }

    #[test]
    fn a_very_long_fraction_is_an_error() {
        let text = format!("1.{}", "0".repeat(70_000));
        assert!(read_schema(&text, Comments::Refused).is_err());
        assert!(read_payload(text.as_bytes()).is_err());
    }
}
