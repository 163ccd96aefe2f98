//! Finds a text in bytes, and a field with a given path and value in JSON. Pure.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::sync::LazyLock;

use regex::bytes::{Captures, Regex, RegexBuilder};
use serde_json::value::RawValue;

/// The longest text, the longest path, and the longest value. A longer one can make a search very slow.
const TEXT_BYTES_MAX: usize = 1_000;
/// How many objects and lists deep a field is looked for. Each level reads its text again.
const DEPTH_MAX: usize = 16;

/// The pattern that finds `text` anywhere, in upper or lower case.
pub(crate) fn text_pattern(text: &str) -> Result<Regex, String> {
    if text.len() > TEXT_BYTES_MAX {
        return Err(format!("The text to find has more than {TEXT_BYTES_MAX} bytes."));
    }
    let mut pattern = RegexBuilder::new(&regex::escape(text));
    pattern.case_insensitive(true).build().map_err(|error| error.to_string())
}

/// Whether `bytes` have `text`, as it is or with the escapes of JSON.
pub(super) fn has_text(text: &Regex, bytes: &[u8]) -> bool {
    text.is_match(bytes) || (bytes.contains(&b'\\') && text.is_match(&unescaped(bytes)))
}

/// Replaces the escapes of JSON, such as `\u00fc`, by their letters.
fn unescaped(bytes: &[u8]) -> Cow<'_, [u8]> {
    // A letter may need two escapes, so a run of them is decoded together.
    static ESCAPES: LazyLock<Regex> = LazyLock::new(|| {
        Regex::new(r#"(?:\\u[0-9a-fA-F]{4}|\\["\\/bfnrt])+"#).expect("it is a valid pattern")
    });
    ESCAPES.replace_all(bytes, |found: &Captures<'_>| {
        let quoted = [&b"\""[..], &found[0], &b"\""[..]].concat();
        serde_json::from_slice::<String>(&quoted)
            .map_or_else(|_| found[0].to_vec(), String::into_bytes)
    })
}

/// The pattern for the whole `value` of the field or the header `name`. `*` stands for any text.
pub(super) fn value_pattern(
    name: &str,
    value: Option<&str>,
    case: Case,
) -> Result<Option<Regex>, String> {
    if name.len().max(value.map_or(0, str::len)) > TEXT_BYTES_MAX {
        return Err(format!(
            "The name and the value of a field or a header have at most {TEXT_BYTES_MAX} bytes."
        ));
    }
    let Some(value) = value else { return Ok(None) };

    let parts: Vec<String> = value.split('*').map(regex::escape).collect();
    let mut pattern = RegexBuilder::new(&format!("^{}$", parts.join("(?s-u:.)*")));
    let pattern = pattern.case_insensitive(case == Case::Ignored).build();
    pattern.map(Some).map_err(|error| error.to_string())
}

/// Whether a search tells upper case from lower case.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Case {
    /// The letters must be the same.
    Exact,
    /// A letter matches in both cases.
    Ignored,
}

/// A condition on one field.
pub(super) struct Field {
    /// Names with dots between them. Lists on the way count with each of their elements.
    path: String,
    value: Wanted,
    /// The wanted value, if it is a whole number.
    number: Option<i64>,
}

/// The values that meet a condition.
enum Wanted {
    /// Any value but null.
    Any,
    /// The values whose whole text matches.
    Text(Regex),
    /// This number, and no string with its digits.
    Number(i64),
}

impl Field {
    /// Creates a condition on the field at `path`. `value` must match the field's whole text, and
    /// `*` in it stands for any text. Without a `value`, all but null matches.
    pub(super) fn new(path: &str, value: Option<&str>, case: Case) -> Result<Self, String> {
        Ok(Self {
            value: value_pattern(path, value, case)?.map_or(Wanted::Any, Wanted::Text),
            path: path.strip_prefix("$.").unwrap_or(path).to_owned(),
            number: value.and_then(|value| value.parse().ok()),
        })
    }

    /// Whether a record with a schema has the field with its value. `readable` is the record as the
    /// console shows it. `exact` decodes it to the JSON that the tools print, in which Avro wraps
    /// the value of a union, and a time is a number. People copy their search from either form.
    pub(super) fn is_in_decoded(
        &self,
        readable: &str,
        exact: impl FnOnce() -> Option<String>,
    ) -> bool {
        if self.is_in(readable.as_bytes()) {
            return true;
        }

        // The exact form of a readable field must not be searched for a text, which could match the
        // wrapper of a union, or the bytes of a decimal.
        let has_path = is_at(readable, Some(&self.path), &Wanted::Any, DEPTH_MAX);
        // Protobuf's JSON has `orderId` for the field that its schema calls `order_id`.
        if !has_path && is_at(readable, Some(&camel_case(&self.path)), &self.value, DEPTH_MAX) {
            return true;
        }
        let number = self.number.map(Wanted::Number);
        let wanted = match &number {
            _ if !has_path => &self.value,
            Some(number) => number,
            None => return false,
        };
        exact().is_some_and(|json| is_at(&json, Some(&self.path), wanted, DEPTH_MAX))
    }

    /// Whether these bytes are JSON that has the field with its value.
    pub(super) fn is_in(&self, json: &[u8]) -> bool {
        serde_json::from_slice::<&RawValue>(json)
            .is_ok_and(|json| is_at(json.get(), Some(&self.path), &self.value, DEPTH_MAX))
    }
}

/// Drops each underscore, and makes the letter after it a capital.
fn camel_case(path: &str) -> String {
    let mut words = path.split('_');
    let mut joined = words.next().unwrap_or_default().to_owned();
    for word in words {
        let mut letters = word.chars();
        joined.extend(letters.next().map(|first| first.to_ascii_uppercase()));
        joined.extend(letters);
    }
    joined
}

/// Whether the JSON text `json` has the wanted field, with a value that is `wanted`.
/// Calls itself for the parts of `json`, at most `depth` levels down.
///
/// `rest` is the part of the field's dotted path that is still to be followed, or `None` if
/// `json` is already the field's value.
fn is_at(json: &str, rest: Option<&str>, wanted: &Wanted, depth: usize) -> bool {
    let Some(depth) = depth.checked_sub(1) else { return false };
    match (json.as_bytes().first(), rest, wanted) {
        // The path has ended, and no value is asked for: the field only has to exist.
        (_, None, Wanted::Any) => json != "null",
        // An array matches if any of its elements does.
        (Some(b'['), ..) => {
            let Ok(elements) = serde_json::from_str::<Vec<&RawValue>>(json) else {
                return false;
            };
            elements.iter().any(|element| is_at(element.get(), rest, wanted, depth))
        }
        (Some(b'{'), Some(rest), _) => {
            let members: BTreeMap<String, &RawValue> =
                serde_json::from_str(json).unwrap_or_default();
            // A name may have dots of its own, so the path cannot be split in advance.
            members.iter().any(|(name, member)| match rest.strip_prefix(name.as_str()) {
                Some("") => is_at(member.get(), None, wanted, depth),
                Some(deeper) if deeper.starts_with('.') => {
                    is_at(member.get(), deeper.get(1..), wanted, depth)
                }
                _ => false,
            })
        }
        // The path goes on, but this is no object.
        (_, Some(_), _) => false,
        (Some(b'"'), None, Wanted::Text(value)) => {
            serde_json::from_str::<String>(json).is_ok_and(|text| value.is_match(text.as_bytes()))
        }
        // Numbers are compared as they were written, so that none is rounded.
        (_, None, Wanted::Text(value)) => value.is_match(json.as_bytes()),
        (_, None, Wanted::Number(number)) => json.parse::<i64>() == Ok(*number),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_field_is_found_by_its_path_and_its_whole_value() {
        let json =
            br#" {"id": 9007199254740993, "to": {"city": "Z\u00fcrich"}, "a.b": true, "none": null,
            "items": [{"sku": "a"}, {"sku": "b", "tags": ["x", "y"]}]}"#;
        for (path, value, is_found) in [
            ("id", "9007199254740993", true),
            ("id", "9007199254740992", false),
            ("id", "9007", false),
            ("id", "9007*", true),
            ("$.to.city", "Zürich", true),
            ("to.city", "ZÜRICH", false),
            ("city", "Zürich", false),
            ("to.city", "Z.rich", false),
            ("to.city.more", "", false),
            ("a.b", "true", true),
            ("items.sku", "b", true),
            ("items.tags", "y", true),
            ("to", "", true),
            ("none", "", false),
            ("none", "null", true),
        ] {
            let wanted = (!value.is_empty()).then_some(value);
            let field = Field::new(path, wanted, Case::Exact).expect("it is short");
            assert_eq!(field.is_in(json), is_found, "{path}={value}");
        }
        let finds = |value, case| {
            Field::new("to.city", Some(value), case).expect("it is short").is_in(json)
        };
        assert!(finds("ZÜRICH", Case::Ignored) && !finds("", Case::Exact));

        let field = Field::new("a", None, Case::Exact).expect("it is short");
        let deep = format!("{}{{\"a\":1}}{}", "[".repeat(100_000), "]".repeat(100_000));
        assert!(
            !field.is_in(b"{\"a\":1") && !field.is_in(b"\xff") && !field.is_in(deep.as_bytes())
        );
    }

    #[test]
    fn a_text_to_find_is_short() {
        assert!(text_pattern("ü.").expect("it is short").is_match("GRÜ.N".as_bytes()));
        assert!(text_pattern(&"a".repeat(TEXT_BYTES_MAX + 1)).is_err());
    }

    #[test]
    fn a_text_is_found_behind_the_escapes_of_json() {
        let has = |text: &str, json: &str| {
            has_text(&text_pattern(text).expect("it is short"), json.as_bytes())
        };
        assert!(has("ZÜR", r#""Z\u00fcrich""#) && has("a/😀", r#""a\/\ud83d\ude00""#));
        assert!(has(r"\u00fc", r#""\u00fc""#) && !has("ü", r#""\\u00fc""#));
    }

    #[test]
    fn a_decoded_field_is_found_as_either_form_shows_it() {
        let readable = r#"{"coupon": "X", "day": "1970-01-08", "price": 0.49, "orderId": 3}"#;
        let exact = r#"{"coupon": {"string": "X"}, "day": 7, "price": "1"}"#;
        for (path, value, is_found) in [
            ("coupon", "X", true),
            ("coupon.string", "X", true),
            ("coupon", "*ring*", false),
            ("day", "1970-01-08", true),
            ("day", "7", true),
            ("price", "0.49", true),
            ("price", "1", false),
            ("order_id", "3", true),
        ] {
            let field = Field::new(path, Some(value), Case::Exact).expect("it is short");
            let found = field.is_in_decoded(readable, || Some(exact.to_owned()));
            assert_eq!(found, is_found, "{path}={value}");
        }
    }
}
