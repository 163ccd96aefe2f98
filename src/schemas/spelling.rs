//! Texts of JSON whose numbers keep their digits. A `Value` rounds all that do not fit into 64 bits.

use std::collections::HashSet;

use serde_json::Value;

use crate::avro::AvroSchema;
use crate::decimal::Decimal;
use crate::document::{Fractions, Json, read_payload};
use crate::given::Given;
use crate::printer::{Extent, Style};
use crate::{Parsed, Schema, SchemaError};

/// The number of digits that a double always preserves.
const KEPT_DIGITS: usize = 15;

/// The bit patterns of the doubles to which longer numbers of a text were rounded.
pub(super) type Rounded = HashSet<u64>;

impl Schema {
    /// Appends the payload of a value, which `text` has as JSON.
    pub(crate) fn encode_text(
        &self,
        indexes: &[i32],
        text: &[u8],
        out: &mut Vec<u8>,
    ) -> Result<(), SchemaError> {
        let no_json = |error| SchemaError::invalid(format!("this is not JSON: {error}"));
        let given = || serde_json::from_slice::<Given<'_>>(text).map_err(no_json);
        match &self.0 {
            Parsed::Avro(schema) => schema.encode(&given()?, &rounded_in(schema, text)?, out),
            Parsed::Protobuf(schema) => schema.encode(indexes, &given()?, out),
            Parsed::Json(schema) => {
                schema.validate(&serde_json::from_slice::<Value>(text).map_err(no_json)?)?;
                // Reprints the JSON, so that a repeated key keeps only the value that was validated.
                out.extend(self.print(indexes, text, Style::Exact, Extent::Whole)?.into_bytes());
                Ok(())
            }
        }
    }
}

/// Pretty-prints a JSON text with one line for each value; none if the text is not JSON.
pub(crate) fn indented(text: &str) -> Option<String> {
    let mut out = String::new();
    indent(&read_payload(text.as_bytes()).ok()?, 0, &mut out);
    Some(out)
}

/// Ends the line with `mark`, and indents the next one for the level `depth`.
fn begin_line(mark: char, depth: usize, out: &mut String) {
    out.extend([mark, '\n']);
    out.push_str(&"  ".repeat(depth));
}

/// Appends `json` to `out`, with its nested lines indented for the level `depth`.
fn indent(json: &Json, depth: usize, out: &mut String) {
    // `begin_line` writes the opening bracket or the comma, and then starts an indented line.
    let close = match json {
        Json::Array(items) if !items.is_empty() => {
            for (index, item) in items.iter().enumerate() {
                begin_line(if index == 0 { '[' } else { ',' }, depth + 1, out);
                indent(item, depth + 1, out);
            }
            ']'
        }
        Json::Object(entries) if !entries.is_empty() => {
            for (index, (key, value)) in entries.iter().enumerate() {
                begin_line(if index == 0 { '{' } else { ',' }, depth + 1, out);
                out.push_str(&Json::text(key).print(Fractions::Spelled));
                out.push_str(": ");
                indent(value, depth + 1, out);
            }
            '}'
        }
        // A registry may store `1.50` as `1.5`, which must not show up in a diff with a file. So a
        // fraction that a double keeps without loss is printed as that double.
        Json::Number(text) if is_short_fraction(text) => {
            return out.push_str(&json.clone().into_value().to_string());
        }
        _ => return out.push_str(&json.print(Fractions::Spelled)),
    };

    out.push('\n');
    out.push_str(&"  ".repeat(depth));
    out.push(close);
}

/// Whether a number has a fraction or an exponent, and a double keeps it.
fn is_short_fraction(text: &str) -> bool {
    let is_zero = text.bytes().all(|byte| matches!(byte, b'-' | b'0' | b'.'));
    text.contains(['.', 'e', 'E'])
        && (is_zero || text.parse::<f64>().is_ok_and(f64::is_normal))
        && Decimal::parse(text).is_some_and(|number| number.significant_digits() <= KEPT_DIGITS)
}

/// Finds the numbers in a JSON text that have too many digits for a double. The text is parsed only
/// if the schema has a decimal, and the text a run of digits that is long enough.
fn rounded_in(schema: &AvroSchema, text: &[u8]) -> Result<Rounded, SchemaError> {
    let mut rounded = Rounded::new();
    let mut runs = text.split(|byte| !matches!(byte, b'0'..=b'9' | b'.'));
    if schema.has_decimal() && runs.any(|run| run.len() > KEPT_DIGITS) {
        add_rounded(&read_payload(text)?, &mut rounded);
    }
    Ok(rounded)
}

fn add_rounded(json: &Json, rounded: &mut Rounded) {
    match json {
        Json::Number(text) => {
            let digits = Decimal::parse(text).map_or(0, |number| number.significant_digits());
            let nearest = json.as_number().filter(|number| number.is_f64() && digits > KEPT_DIGITS);
            rounded.extend(nearest.and_then(|number| number.as_f64()).map(f64::to_bits));
        }
        Json::Array(items) => {
            for item in items {
                add_rounded(item, rounded);
            }
        }
        Json::Object(entries) => {
            for (_, value) in entries {
                add_rounded(value, rounded);
            }
        }
        _ => {}
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Format, Strictness};

    /// Encodes a JSON record with the schema, and decodes it again.
    fn stored(format: Format, schema: &str, text: &str) -> Result<String, SchemaError> {
        let schema = Schema::parse(format, schema, &[], Strictness::Strict)?;
        let mut bytes = Vec::new();
        schema.encode_text(&[], text.as_bytes(), &mut bytes)?;
        schema.print(&[], &bytes, Style::Readable, Extent::Whole)
    }

    #[test]
    fn a_record_of_json_schema_keeps_its_numbers() {
        let stored = |text: &str| stored(Format::Json, r#"{"type":"array"}"#, text);
        let text = "[123456789012345678901234567890,1.000000000000000001,1.10,1e3]";
        assert_eq!(stored(text).as_deref(), Ok(text));
        assert_eq!(stored(r#"[ {"a": 1, "a": 2} ]"#).as_deref(), Ok(r#"[{"a":2}]"#));
        assert!(stored("1").is_err());
    }

    #[test]
    fn a_decimal_of_avro_is_never_rounded() {
        let decimals = r#"{"type":"array","items":{"type":"bytes","logicalType":"decimal","precision":38,"scale":18}}"#;
        for text in ["[1.000000000000000001]", "[20000000000000000001]"] {
            let error = stored(Format::Avro, decimals, text).unwrap_err();
            assert!(error.message.ends_with("put it in quotes"), "{error}");
        }
        let exact =
            stored(Format::Avro, decimals, r#"[1.500000000000000000,"1.000000000000000001"]"#);
        assert_eq!(exact.as_deref(), Ok(r#"[1.5,"1.000000000000000001"]"#));
        assert_eq!(stored(Format::Avro, "\"double\"", "0.10000000000000001").as_deref(), Ok("0.1"));
    }

    #[test]
    fn an_indented_text_keeps_long_numbers() {
        let usual = r#"{"a":[1,1.50,0.00,{"b\n":null},[]],"c":{},"d":"e"}"#;
        let value = serde_json::from_str::<Value>(usual).unwrap();
        assert_eq!(indented(usual), Some(format!("{value:#}")));
        for number in ["123456789012345678901234567890", "1.000000000000000001", "1e-400"] {
            assert_eq!(indented(&format!("[{number}]")), Some(format!("[\n  {number}\n]")));
        }
        assert_eq!(indented("message A {}"), None);
    }
}
