//! The search for a field of JSON: its path, and the value that it must have. Pure.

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
    /// None if any value but null will do.
    value: Option<Regex>,
}

impl Field {
    /// `value` is the field's whole text, in upper or lower case; `*` in it stands for any text.
    pub fn new(path: &str, value: &str) -> Result<Self, String> {
        if path.len().max(value.len()) > TEXT_BYTES_MAX {
            let why = format!("A field's name and its value have at most {TEXT_BYTES_MAX} bytes.");
            return Err(why);
        }
        let parts: Vec<String> = value.split('*').map(regex::escape).collect();
        let pattern = format!("(?s)^{}$", parts.join(".*"));
        let pattern = || RegexBuilder::new(&pattern).case_insensitive(true).build();
        let value = (!value.is_empty()).then(pattern).transpose();
        Ok(Self {
            path: path.strip_prefix("$.").unwrap_or(path).to_owned(),
            value: value.map_err(|error| error.to_string())?,
        })
    }

    /// Whether these bytes are JSON that has the field with its value.
    pub fn is_in(&self, json: &[u8]) -> bool {
        serde_json::from_slice::<&RawValue>(json)
            .is_ok_and(|json| self.is_at(json.get(), Some(&self.path), DEPTH_MAX))
    }

    /// `rest` is the part of the path that lies within `json`; none if `json` is the field.
    fn is_at(&self, json: &str, rest: Option<&str>, depth: usize) -> bool {
        let Some(depth) = depth.checked_sub(1) else { return false };
        match (json.as_bytes().first(), rest, &self.value) {
            (_, None, None) => json != "null",
            (Some(b'['), ..) => serde_json::from_str::<Vec<&RawValue>>(json)
                .is_ok_and(|all| all.iter().any(|one| self.is_at(one.get(), rest, depth))),
            (Some(b'{'), Some(rest), _) => {
                let all: BTreeMap<String, &RawValue> =
                    serde_json::from_str(json).unwrap_or_default();
                // A name may have dots of its own.
                all.iter().any(|(name, one)| match rest.strip_prefix(name.as_str()) {
                    Some("") => self.is_at(one.get(), None, depth),
                    Some(more) if more.starts_with('.') => {
                        self.is_at(one.get(), more.get(1..), depth)
                    }
                    _ => false,
                })
            }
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
