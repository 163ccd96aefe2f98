//! Finds a text in bytes, and a field with a given path and value in JSON. Pure.

use std::borrow::Cow;
use std::fmt;
use std::sync::LazyLock;

use regex::bytes::{Captures, Regex, RegexBuilder};
use serde::Deserializer as _;
use serde::de::{IgnoredAny, MapAccess, Visitor};
use serde_json::value::RawValue;
use smallvec::SmallVec;

use vltava_schemas::catalog::Style;
use vltava_schemas::{Extent, Name};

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

    /// Whether a record with a schema has the field with its value. `decode` gives a part of the
    /// record as JSON. The readable style is what the console shows. The exact one is what the tools
    /// print, in which Avro wraps the value of a union, and a time is a number. People copy their
    /// search from either.
    pub(super) fn is_in_decoded<E>(
        &self,
        decode: impl Fn(Style, Extent<'_>) -> Result<String, E>,
    ) -> Result<bool, E> {
        let look = |style, path: &str, wanted: &Wanted| {
            let json = decode(style, Extent::Along(path))?;
            Ok(look_at(&json, Extent::Along(path), wanted, DEPTH_MAX))
        };
        // Only the readable style says whether a record can be read.
        let has_exactly = |wanted: &Wanted| {
            look(Style::Exact, &self.path, wanted).is_ok_and(|it| it == Found::Wanted)
        };

        Ok(match look(Style::Readable, &self.path, &self.value)? {
            Found::Wanted => true,
            // The exact form of a readable field must not be searched for a text, which could match
            // the wrapper of a union, or the bytes of a decimal.
            Found::Other => self.number.is_some_and(|number| has_exactly(&Wanted::Number(number))),
            Found::Nothing => {
                // Protobuf's JSON has `orderId` for the field that its schema calls `order_id`.
                let has_camel_case = self.path.contains('_')
                    && look(Style::Readable, &camel_case(&self.path), &self.value)?
                        == Found::Wanted;
                has_camel_case || has_exactly(&self.value)
            }
        })
    }

    /// Whether these bytes are JSON that has the field with its value.
    pub(super) fn is_in(&self, json: &[u8]) -> bool {
        let Ok(json) = str::from_utf8(json) else { return false };
        look_at(json.trim_ascii_start(), Extent::Along(&self.path), &self.value, DEPTH_MAX)
            == Found::Wanted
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

/// What a record has at the path of a field.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Found {
    /// No value, or null.
    Nothing,
    Other,
    Wanted,
}

/// Follows the `rest` of a field's path into the JSON text `json`, at most `depth` levels down.
/// [`Extent::Whole`] means that `json` is already the field's value.
fn look_at(json: &str, rest: Extent<'_>, wanted: &Wanted, depth: usize) -> Found {
    let Some(depth) = depth.checked_sub(1) else { return Found::Nothing };
    let unless_wanted =
        if rest == Extent::Whole && json != "null" { Found::Other } else { Found::Nothing };
    let is_wanted = match (json.as_bytes().first(), rest, wanted) {
        // The path has ended, and no value is asked for: the field only has to exist.
        (_, Extent::Whole, Wanted::Any) => json != "null",
        // An array matches if any of its elements does.
        (Some(b'['), ..) => {
            let elements: Vec<&RawValue> = serde_json::from_str(json).unwrap_or_default();
            let found = elements.iter().map(|element| look_at(element.get(), rest, wanted, depth));
            return found.fold(unless_wanted, Found::max);
        }
        (Some(b'{'), Extent::Along(_), _) => {
            let mut parser = serde_json::Deserializer::from_str(json);
            let found = parser.deserialize_map(Members { rest, wanted, depth });
            return found.and_then(|found| parser.end().map(|()| found)).unwrap_or(Found::Nothing);
        }
        // The path goes on, but this is no object.
        (_, Extent::Along(_) | Extent::Nothing, _) => false,
        (Some(b'"'), _, Wanted::Text(value)) => {
            serde_json::from_str::<Name<'_>>(json).is_ok_and(|text| value.is_match(text.as_bytes()))
        }
        // Numbers are compared as they were written, so that none is rounded.
        (_, _, Wanted::Text(value)) => value.is_match(json.as_bytes()),
        (_, _, Wanted::Number(number)) => json.parse::<i64>() == Ok(*number),
    };
    if is_wanted { Found::Wanted } else { unless_wanted }
}

/// Follows a path into the members of an object, and keeps none of them.
struct Members<'a> {
    rest: Extent<'a>,
    wanted: &'a Wanted,
    depth: usize,
}

impl<'de> Visitor<'de> for Members<'_> {
    type Value = Found;

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("an object")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut object: A) -> Result<Found, A::Error> {
        // The members on the path. Their names are beginnings of it, and so differ in their lengths.
        let mut on_path = SmallVec::<[(usize, &RawValue, Extent<'_>); 1]>::new();
        while let Some(name) = object.next_key::<Name<'_>>()? {
            let rest = self.rest.of_member(&name);
            if rest == Extent::Nothing {
                object.next_value::<IgnoredAny>()?;
                continue;
            }
            // Of a repeated name, the last value counts.
            on_path.retain(|(length, ..)| *length != name.len());
            on_path.push((name.len(), object.next_value()?, rest));
        }
        let found = on_path
            .iter()
            .map(|(_, value, rest)| look_at(value.get(), *rest, self.wanted, self.depth));
        Ok(found.max().unwrap_or(Found::Nothing))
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
            let decode = |style, _: Extent<'_>| {
                Ok::<_, ()>(if style == Style::Exact { exact } else { readable }.to_owned())
            };
            assert_eq!(field.is_in_decoded(decode), Ok(is_found), "{path}={value}");
        }
    }
}
