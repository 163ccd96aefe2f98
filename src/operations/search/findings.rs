//! What a search has learnt besides its matches: why it may have missed records. Pure.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use serde_json::Value;

use vltava_protocol::text::{OnOneLine, did_you_mean};

/// The largest record from which a misspelt field is corrected.
const SUGGESTING_BYTES_MAX: usize = 64 << 10;
/// The most paths of that record that are compared, and the longest.
const PATHS_MAX: usize = 500;
const PATH_BYTES_MAX: usize = 200;

/// What is known of a field or a header that a condition names.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
enum Presence {
    /// Some record has it.
    Seen,
    /// No record had it so far. The text may suggest another name.
    Absent(String),
}

/// The doubts of one search.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Findings {
    /// The named fields and headers that were looked for, by their description.
    names: BTreeMap<String, Presence>,
    /// The first reason for which a record's fields could not be read.
    unread: Option<String>,
    /// The first reason for which a text was looked for only in the stored bytes. Binary data can
    /// look as if it had a schema, so this is no failure.
    undecoded: Option<String>,
    /// Whether masks have hidden fields from the search.
    pub(super) has_masked: bool,
}

impl Findings {
    /// Whether some records may match although they were not found.
    pub const fn is_incomplete(&self) -> bool {
        self.unread.is_some()
    }

    /// Whether a condition names a field or a header that none of the searched records has.
    pub(crate) fn has_absent_name(&self) -> bool {
        self.names.values().any(|presence| *presence != Presence::Seen)
    }

    /// The first reason why some records were not fully searched.
    pub fn skipped(&self) -> Option<&str> {
        self.unread.as_deref().or(self.undecoded.as_deref())
    }

    /// One sentence or two for each of the other doubts.
    pub fn hints(&self) -> Vec<String> {
        let mut hints = Vec::new();
        for (described, presence) in &self.names {
            if let Presence::Absent(suggestion) = presence {
                hints.push(format!("No searched record has {described}.{suggestion}"));
            }
        }
        if self.has_masked {
            hints.push("Some records have masked fields, which a search cannot see.".to_owned());
        }
        hints
    }

    /// All doubts, each on one line.
    pub fn notes(&self) -> Vec<String> {
        let mut notes = self.hints();
        if let Some(why) = self.skipped() {
            let how = if self.is_incomplete() {
                "not searched"
            } else {
                "searched only as they are stored"
            };
            notes.push(format!("Some records were {how}: {why}."));
        }
        Vec::from_iter(notes.iter().map(|note| OnOneLine(note).to_string()))
    }

    /// Notes that a record with fields to test could not be read.
    pub fn note_unread(&mut self, why: &str) {
        self.unread.get_or_insert_with(|| why.trim_end_matches('.').to_owned());
    }

    /// Notes that a record could not be decoded to look for a text.
    pub(super) fn note_undecoded(&mut self, why: &str) {
        self.undecoded.get_or_insert_with(|| why.trim_end_matches('.').to_owned());
    }

    /// Notes whether a record has the field or the header that is `described`. `is_present` is asked
    /// only until one record has it, and `suggest` only for the first record.
    pub(super) fn note_name(
        &mut self,
        described: &str,
        is_present: impl FnOnce() -> bool,
        suggest: impl FnOnce() -> String,
    ) {
        let known = self.names.get(described);
        if known == Some(&Presence::Seen) {
            return;
        }
        if is_present() {
            self.names.insert(described.to_owned(), Presence::Seen);
        } else if known.is_none() {
            self.names.insert(described.to_owned(), Presence::Absent(suggest()));
        }
    }
}

/// Suggests the field of a record's `json` that the user may have meant by `path`.
pub(super) fn suggest_field(path: &str, json: &[u8]) -> String {
    if json.len() > SUGGESTING_BYTES_MAX {
        return String::new();
    }
    let root: Value = serde_json::from_slice(json).unwrap_or_default();

    let mut paths = Vec::new();
    let mut unvisited = vec![(String::new(), &root)];
    while let Some((prefix, value)) = unvisited.pop() {
        match value {
            Value::Array(items) => unvisited.extend(items.first().map(|item| (prefix, item))),
            Value::Object(members) => {
                for (name, member) in members {
                    if paths.len() < PATHS_MAX && prefix.len() + name.len() <= PATH_BYTES_MAX {
                        paths.push(format!("{prefix}{name}"));
                        unvisited.push((format!("{prefix}{name}."), member));
                    }
                }
            }
            _ => {}
        }
    }
    // The record may have the very field, but with null.
    if paths.iter().any(|known| known == path) {
        return String::new();
    }
    did_you_mean(path, paths.iter().map(String::as_str))
}
