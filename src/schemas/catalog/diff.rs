//! Displays schemas: their formatted texts, line diffs, and the reasons why two are incompatible.

use serde_json::Value;

use crate::indented;

/// The size limit for pretty-printing a schema text. Indentation could make a text a hundred times as long.
const INDENTED_BYTES_MAX: usize = 256 << 10;
/// The most cells of the longest-common-subsequence table. Beyond it, all lines between the first and the last
/// difference count as changed.
const CELLS_MAX: usize = 4 << 20;

/// The status of a line in a diff.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Change {
    /// The line is in both texts.
    Kept,
    /// The line is only in the old text.
    Removed,
    /// The line is only in the new text.
    Added,
}

impl Change {
    /// The prefix character of such a line in a unified diff.
    pub const fn mark(self) -> char {
        match self {
            Self::Kept => ' ',
            Self::Removed => '-',
            Self::Added => '+',
        }
    }
}

/// The text of a schema as the registry describes it. JSON is indented, since the registry keeps it in one line.
pub fn readable(described: &Value) -> String {
    let text = described["schema"].as_str().unwrap_or_default();
    let lines = if text.len() <= INDENTED_BYTES_MAX { indented(text) } else { None };
    lines.unwrap_or_else(|| text.trim_end().to_owned())
}

/// The lines of two described schemas, with their references, metadata and rules, and the diff status of each.
pub fn between(old: &Value, new: &Value) -> Vec<(Change, String)> {
    let old = with_extras(old);
    let new = with_extras(new);
    let old: Vec<_> = old.lines().collect();
    let new: Vec<_> = new.lines().collect();

    // A property gains a comma when another is added after it, which does not count as a change.
    let is_same =
        |(old_line, new_line): &(&&str, &&str)| without_comma(old_line) == without_comma(new_line);
    let head = old.iter().zip(&new).take_while(is_same).count();
    let tail = old[head..].iter().rev().zip(new[head..].iter().rev()).take_while(is_same).count();

    let kept = |line: &&str| (Change::Kept, (*line).to_owned());
    let mut lines: Vec<_> = new[..head].iter().map(kept).collect();
    lines.extend(compare(&old[head..old.len() - tail], &new[head..new.len() - tail]));
    lines.extend(new[new.len() - tail..].iter().map(kept));
    lines
}

/// The messages in the answer to a check of compatibility, as sentences. The old schema is left out.
pub fn reasons(answer: &Value) -> Vec<String> {
    let messages = answer["messages"].as_array().into_iter().flatten().filter_map(Value::as_str);
    messages.filter_map(plain_reason).collect()
}

/// Turns a message such as `{errorType:'…', description:'…', additionalInfo:'…'}` into a sentence.
/// Returns `None` for the messages that only quote the old schema or the settings.
fn plain_reason(message: &str) -> Option<String> {
    let inner = message.strip_prefix('{').and_then(|inner| inner.strip_suffix('}'));
    let Some((name, rest)) = inner.and_then(|inner| inner.split_once(':')) else {
        return Some(message.to_owned());
    };

    match (name, rest.split_once("description:")) {
        ("oldSchema" | "validateFields", _) => None,
        ("oldSchemaVersion", _) => Some(format!("(compared with version {})", rest.trim())),
        ("errorType", Some((_, text))) => Some(match text.split_once(", additionalInfo:") {
            Some((text, more)) if unquoted(more).contains(' ') => {
                format!("{}: {}", unquoted(text), unquoted(more))
            }
            Some((text, _)) => unquoted(text),
            None => unquoted(text),
        }),
        _ => Some(message.to_owned()),
    }
}

fn unquoted(text: &str) -> String {
    let trimmed = text.trim();
    let unopened = trimmed.strip_prefix(['\'', '"']).unwrap_or(trimmed);
    unopened.strip_suffix(['\'', '"']).unwrap_or(unopened).to_owned()
}

fn without_comma(line: &str) -> &str {
    line.trim_end_matches(',')
}

/// The readable text of a schema, followed by its references, metadata and rules.
fn with_extras(described: &Value) -> String {
    let mut text = readable(described);
    for reference in described["references"].as_array().into_iter().flatten() {
        let name = &reference["name"];
        let subject = &reference["subject"];
        text.push_str(&format!("\nreference {name}: {subject}, version {}", reference["version"]));
    }
    for extra in ["metadata", "ruleSet"].into_iter().filter(|extra| described[extra].is_object()) {
        text.push_str(&format!("\n{extra}: {:#}", described[extra]));
    }
    text
}

/// Diffs two lists of lines by their longest common subsequence. Returns all lines in order, each
/// marked as kept, added or removed. A trailing comma does not make two lines differ.
fn compare(old: &[&str], new: &[&str]) -> Vec<(Change, String)> {
    let width = new.len() + 1;
    let cells = (old.len() + 1).saturating_mul(width);
    // A table with a row for each old line and a column for each new one. A cell has the number of
    // common lines from these two positions on. The table stays empty if it would be too large.
    let mut common_counts = vec![0_u32; if cells <= CELLS_MAX { cells } else { 0 }];
    let has_table = !common_counts.is_empty();
    let rows = if has_table { old.len() } else { 0 };
    for row in (0..rows).rev() {
        for column in (0..new.len()).rev() {
            let cell = row * width + column;
            common_counts[cell] = if without_comma(old[row]) == without_comma(new[column]) {
                common_counts[cell + width + 1] + 1
            } else {
                common_counts[cell + width].max(common_counts[cell + 1])
            };
        }
    }

    // Walk through both lists, along the path with the most common lines. Without the table, the
    // diff is coarser: where two lines differ, the old one always counts as removed.
    let mut row = 0;
    let mut column = 0;
    let mut lines = Vec::new();
    loop {
        let cell = row * width + column;
        let (change, line) = match (old.get(row), new.get(column)) {
            (None, None) => return lines,
            (Some(old_line), Some(new_line))
                if without_comma(old_line) == without_comma(new_line) =>
            {
                (Change::Kept, new_line)
            }
            // Skipping the new line leaves more common lines than skipping the old one.
            (Some(_), Some(new_line))
                if has_table && common_counts[cell + 1] > common_counts[cell + width] =>
            {
                (Change::Added, new_line)
            }
            (Some(old_line), _) => (Change::Removed, old_line),
            (None, Some(new_line)) => (Change::Added, new_line),
        };
        if change != Change::Added {
            row += 1;
        }
        if change != Change::Removed {
            column += 1;
        }
        lines.push((change, (*line).to_owned()));
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn changes(old: &Value, new: &Value) -> Vec<String> {
        let changed = between(old, new).into_iter().filter(|(change, _)| *change != Change::Kept);
        changed.map(|(change, line)| format!("{}{}", change.mark(), line.trim())).collect()
    }

    #[test]
    fn only_changed_lines_are_marked() {
        let text = |text: &str| json!({"schema": text});
        assert_eq!(changes(&text("a\nb\nc\nd\n"), &text("x\nb\nd\ne")), ["-a", "+x", "-c", "+e"]);
        assert_eq!(changes(&text(r#"{"a":1}"#), &text(r#"{"a":1,"b":2}"#)), [r#"+"b": 2"#]);
        assert!(changes(&text("a\na"), &text("a\na")).is_empty());
        assert_eq!(changes(&text("a"), &text("a\na")), ["+a"]);
    }

    #[test]
    fn a_new_version_of_a_reference_is_a_change() {
        let with = |version| json!({"schema": "a", "references": [{"name": "n", "subject": "s", "version": version}]});
        assert_eq!(changes(&with(1), &with(2))[1], r#"+reference "n": "s", version 2"#);
    }

    #[test]
    fn reasons_are_sentences() {
        let messages = [
            "{errorType:'T', description:'The field 'a' is new', additionalInfo:'a'}",
            "{errorType:'T', description:'The type differs', additionalInfo:'int is not long'}",
            "{oldSchemaVersion: 2}",
            "{oldSchema: '{}'}",
            "Another type",
        ];
        let plain = [
            "The field 'a' is new",
            "The type differs: int is not long",
            "(compared with version 2)",
            "Another type",
        ];
        assert_eq!(reasons(&json!({"messages": messages})), plain);
    }

    #[test]
    fn long_texts_are_compared_without_a_table() {
        let text = |mark: &str| json!({"schema": (0..5_000).map(|line| format!("{mark}{line}\n")).collect::<String>()});
        assert_eq!(changes(&text("a"), &text("b")).len(), 10_000);
    }
}
