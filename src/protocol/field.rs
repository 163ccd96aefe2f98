//! Tests whether a JSON document has a field with a given path and value. Pure.

use std::collections::BTreeMap;

use regex::{Regex, RegexBuilder};
use serde_json::value::RawValue;

/// The longest path, and the longest value.
const TEXT_BYTES_MAX: usize = 1_000;
/// How many objects and lists deep a field is looked for. Each level reads its text again.
const DEPTH_MAX: usize = 16;

/// A condition on one field.
#[derive(Clone)]
pub struct Field {
    /// Names with dots between them. Lists on the way count with each of their elements.
    path: String,
    /// The pattern for the value, or `None` if any value but null will do.
    value: Option<Regex>,
}

impl Field {
    /// Creates a condition on the field at `path`. `value` must match the field's whole text,
    /// ignoring case, and `*` in it stands for any text. An empty `value` matches all but null.
    pub fn new(path: &str, value: &str) -> Result<Self, String> {
        if path.len().max(value.len()) > TEXT_BYTES_MAX {
            let why = format!("A field's name and its value have at most {TEXT_BYTES_MAX} bytes.");
            return Err(why);
        }

        let path = path.strip_prefix("$.").unwrap_or(path).to_owned();
        if value.is_empty() {
            return Ok(Self { path, value: None });
        }

        let parts: Vec<String> = value.split('*').map(regex::escape).collect();
        let pattern = RegexBuilder::new(&format!("(?s)^{}$", parts.join(".*")))
            .case_insensitive(true)
            .build()
            .map_err(|error| error.to_string())?;
        Ok(Self { path, value: Some(pattern) })
    }

    /// Whether these bytes are JSON that has the field with its value.
    pub fn is_in(&self, json: &[u8]) -> bool {
        serde_json::from_slice::<&RawValue>(json)
            .is_ok_and(|json| self.is_at(json.get(), Some(&self.path), DEPTH_MAX))
    }

    /// Whether the JSON text `json` has the wanted field, with a value that matches `self.value` if
    /// that is set. Calls itself for the parts of `json`, at most `depth` levels down.
    ///
    /// `rest` is the part of the field's dotted path that is still to be followed, or `None` if
    /// `json` is already the field's value.
    fn is_at(&self, json: &str, rest: Option<&str>, depth: usize) -> bool {
        let Some(depth) = depth.checked_sub(1) else { return false };
        match (json.as_bytes().first(), rest, &self.value) {
            // The path has ended, and no value is asked for: the field only has to exist.
            (_, None, None) => json != "null",
            // An array matches if any of its elements does.
            (Some(b'['), ..) => {
                let Ok(elements) = serde_json::from_str::<Vec<&RawValue>>(json) else {
                    return false;
                };
                elements.iter().any(|element| self.is_at(element.get(), rest, depth))
            }
            (Some(b'{'), Some(rest), _) => {
                let members: BTreeMap<String, &RawValue> =
                    serde_json::from_str(json).unwrap_or_default();
                // A name may have dots of its own, so the path cannot be split in advance.
                members.iter().any(|(name, member)| match rest.strip_prefix(name.as_str()) {
                    Some("") => self.is_at(member.get(), None, depth),
                    Some(deeper) if deeper.starts_with('.') => {
                        self.is_at(member.get(), deeper.get(1..), depth)
                    }
                    _ => false,
                })
            }
            // The path goes on, but this is no object.
            (_, Some(_), _) => false,
            (Some(b'"'), None, Some(value)) => {
                serde_json::from_str::<String>(json).is_ok_and(|text| value.is_match(&text))
            }
            // Numbers are compared as they were written, so that none is rounded.
            (_, None, Some(value)) => value.is_match(json),
        }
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
            ("$.to.city", "ZÜRICH", true),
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
            let field = Field::new(path, value).expect("it is short");
            assert_eq!(field.is_in(json), is_found, "{path}={value}");
        }
        let field = Field::new("a", "").expect("it is short");
        let deep = format!("{}{{\"a\":1}}{}", "[".repeat(100_000), "]".repeat(100_000));
        assert!(
            !field.is_in(b"{\"a\":1") && !field.is_in(b"\xff") && !field.is_in(deep.as_bytes())
        );
    }
}
