//! The JSON files of tools, read with the types of Kafka's tools. An error names the entry and the field.

use serde_json::{Deserializer, Value};

use vltava_tools::options::Exception;
use vltava_tools::output::remark;

/// The JSON value that `text` begins with; the error is what is wrong with it, and where.
///
/// Kafka's tools ignore any text after the value. So does this function, but it prints a warning.
pub(super) fn parse(text: &str) -> Result<Value, String> {
    let mut values = Deserializer::from_str(text).into_iter::<Value>();
    let value = match values.next() {
        Some(value) => value.map_err(|error| error.to_string())?,
        None => return Err("there is no JSON".to_owned()),
    };
    let rest = text.get(values.byte_offset()..).unwrap_or_default().trim();
    if !rest.is_empty() {
        let shown: String = rest.chars().take(40).collect();
        remark(&format!("ignored the text after the JSON value: {shown}"));
    }
    Ok(value)
}

/// A field of an object, where it has that field.
pub(super) fn optional<'a>(object: &'a Value, name: &str) -> Result<Option<&'a Value>, Exception> {
    Ok(object.as_object().ok_or_else(|| unexpected_type("an object in { }", object))?.get(name))
}

/// A field that an object must have, decoded.
pub(super) fn field<T>(
    object: &Value,
    name: &str,
    decode: impl Fn(&Value) -> Result<T, Exception>,
) -> Result<T, Exception> {
    let value = optional(object, name)?
        .ok_or_else(|| Exception::plain(format!("\"{name}\" is missing")))?;
    decode(value).map_err(|thrown| Exception::plain(format!("\"{name}\": {}", thrown.message)))
}

/// The elements of the array that an object must have in a field, decoded.
pub(super) fn entries<T>(
    object: &Value,
    name: &str,
    decode: impl Fn(&Value) -> Result<T, Exception>,
) -> Result<Vec<T>, Exception> {
    field(object, name, |value| list(value, &decode))
}

/// The version of a file's format, which is 1 unless the file says otherwise.
pub(super) fn version(file: &Value) -> Result<i32, Exception> {
    match optional(file, "version")? {
        Some(_) => field(file, "version", integer),
        None => Ok(1),
    }
}

/// Every element of an array, decoded.
fn list<T>(
    value: &Value,
    decode: impl Fn(&Value) -> Result<T, Exception>,
) -> Result<Vec<T>, Exception> {
    let elements = value.as_array().ok_or_else(|| unexpected_type("a list in [ ]", value))?;
    (1..)
        .zip(elements)
        .map(|(number, element)| {
            decode(element)
                .map_err(|thrown| Exception::plain(format!("entry {number}: {}", thrown.message)))
        })
        .collect()
}

pub(super) fn text(value: &Value) -> Result<String, Exception> {
    Ok(value.as_str().ok_or_else(|| unexpected_type("text in quotes", value))?.to_owned())
}

/// A whole number of 32 bits: neither `"1"` nor `1.0`.
pub(super) fn integer(value: &Value) -> Result<i32, Exception> {
    let number = value.as_i64().and_then(|number| i32::try_from(number).ok());
    number.ok_or_else(|| unexpected_type("a whole number of 32 bits", value))
}

/// A whole number of 64 bits.
pub(super) fn long(value: &Value) -> Result<i64, Exception> {
    value.as_i64().ok_or_else(|| unexpected_type("a whole number", value))
}

fn unexpected_type(expected: &str, value: &Value) -> Exception {
    Exception::plain(format!("{:.60} is not {expected}", value.to_string()))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn types_are_exact() {
        assert_eq!(integer(&json!(-7)), Ok(-7));
        for (value, shown) in [
            (json!("2"), "\"2\""),
            (json!(2.0), "2.0"),
            (json!(null), "null"),
            (json!(true), "true"),
            (json!([2]), "[2]"),
            (json!(3_000_000_000_i64), "3000000000"),
        ] {
            let message = integer(&value).expect_err("it is no integer").message;
            assert_eq!(message, format!("{shown} is not a whole number of 32 bits"));
        }
        assert_eq!(long(&json!(3_000_000_000_i64)), Ok(3_000_000_000));
        assert!(long(&json!(1e30)).is_err() && text(&json!(5)).is_err());
        let entries = list(&json!([1, "2"]), integer).expect_err("one is text").message;
        assert_eq!(entries, "entry 2: \"2\" is not a whole number of 32 bits");
        let says = field(&json!([1]), "topic", text).expect_err("it is no object").message;
        assert_eq!(says, "[1] is not an object in { }");
    }

    #[test]
    fn text_after_the_value_is_ignored() {
        assert_eq!(parse("{\"a\": 1} ;\n"), Ok(json!({"a": 1})));
        assert_eq!(parse("{\"a\": 1,}").map_err(|why| why.contains("line 1 column 9")), Err(true));
        assert!(parse("").is_err() && parse("partitions: []").is_err());
    }
}
