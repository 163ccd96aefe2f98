//! Reads and writes CSV, quoted as Kafka's tools quote it. A name stays text in a spreadsheet, and is read back as it
//! was: where a spreadsheet would compute or change it, it is *guarded* by an apostrophe before it.

use vltava_protocol::text::{OnOneLine, for_terminal, is_unprintable};
use vltava_tools::convention;
use vltava_tools::options::Exception;

/// Kafka's CSV writer quotes longer values whatever they contain.
const UNQUOTED_MAX: usize = 24;
/// The longest row. A group's name has at most 32 KiB, and an escape has six bytes.
const ROW_BYTES_MAX: usize = 256 << 10;
/// The most characters of a row that an error repeats.
const SHOWN_MAX: usize = 300;
/// The most digits of a number that a spreadsheet writes back unchanged.
const DIGITS_MAX: usize = 11;

/// A row that has values.
pub(crate) struct Row<'a> {
    /// The number of the line in which it begins, from 1.
    pub(crate) line: usize,
    text: &'a str,
    /// The values, without their quotes and the spaces around them, and without empty ones at the end.
    pub(crate) cells: Vec<String>,
}

impl Row<'_> {
    /// An error that names the row. `why` goes on from "Line 3, 'a,b',".
    pub(crate) fn error(&self, why: &str) -> Exception {
        let shown: String = self.text.chars().take(SHOWN_MAX).collect();
        Exception::plain(format!(
            "Line {}, '{}', {}.",
            self.line,
            OnOneLine(&shown),
            OnOneLine(why)
        ))
    }

    /// The name in the cell with this index, without its guard; empty if the row is shorter.
    pub(crate) fn name(&self, index: usize) -> String {
        let cell = self.cells.get(index).map_or("", String::as_str);
        unguarded(cell).unwrap_or_else(|| cell.to_owned())
    }
}

/// The rows of a file. Those without values are left out: spreadsheets write them as commas.
pub(crate) fn rows(mut text: &str) -> Result<Vec<Row<'_>>, Exception> {
    let mut rows = Vec::new();
    let mut line = 1;
    while !text.is_empty() {
        let (row_text, rest) = text.split_at(row_end(text));
        let mut row = Row { line, text: row_text, cells: Vec::new() };
        if row_text.len() > ROW_BYTES_MAX {
            return Err(row.error("is longer than 256 KiB, or lacks a closing quote"));
        }
        row.cells = cells(row_text).map_err(|why| row.error(why))?;

        line += 1 + row_text.matches('\n').count();
        text = rest.strip_prefix("\r\n").or_else(|| rest.get(1..)).unwrap_or_default();
        if !row.cells.is_empty() {
            rows.push(row);
        }
    }
    Ok(rows)
}

/// The position of the first line end that is not within a quoted value, or else the end of `text`.
fn row_end(text: &str) -> usize {
    let mut is_quoted = false;
    // A quote opens a value only at its beginning. It may also be the second of a doubled one.
    let mut may_open = true;
    for (at, byte) in text.bytes().enumerate() {
        match byte {
            b'"' if is_quoted || may_open => is_quoted = !is_quoted,
            _ if is_quoted => {}
            b'\n' | b'\r' => return at,
            b',' => may_open = true,
            b' ' | b'\t' => {}
            _ => may_open = false,
        }
    }
    text.len()
}

fn cells(row: &str) -> Result<Vec<String>, &'static str> {
    let mut cells = Vec::new();
    let mut rest = Some(row);
    while let Some(cell) = rest {
        // A value without quotes ends at the next comma.
        let Some(mut quoted) = cell.trim_start().strip_prefix('"') else {
            let (text, behind) = cell.split_once(',').map_or((cell, None), |(a, b)| (a, Some(b)));
            cells.push(text.trim().to_owned());
            rest = behind;
            continue;
        };

        let mut text = String::new();
        // A quote within quotes is doubled.
        let behind = loop {
            let (part, behind) = quoted.split_once('"').ok_or("lacks a closing quote")?;
            text.push_str(part);
            let Some(more) = behind.strip_prefix('"') else { break behind.trim_start() };
            text.push('"');
            quoted = more;
        };

        cells.push(text);
        rest = behind.strip_prefix(',');
        if rest.is_none() && !behind.is_empty() {
            return Err("needs a comma after the closing quote");
        }
    }

    while cells.last().is_some_and(String::is_empty) {
        cells.pop();
    }
    Ok(cells)
}

/// The cell for a name.
pub(crate) fn cell(name: &str) -> String {
    // Kafka's tool knows no guard, so scripts for it get one only for names that are not ordinary.
    let is_guarded = is_unsafe(name) || (is_like_number(name) && !convention::is_kafkas());
    let text = if is_guarded { guarded(name) } else { name.to_owned() };

    // Separators, quotes, spaces and line ends sort before `-`.
    let is_plain = text.chars().all(|letter| letter >= '-' && !letter.is_whitespace());
    if is_plain && text.encode_utf16().count() <= UNQUOTED_MAX {
        return text;
    }
    format!("\"{}\"", text.replace('"', "\"\""))
}

/// Whether a spreadsheet would take `name` for a formula, a terminal would not show it, or it could be
/// mistaken for another name with a guard.
fn is_unsafe(name: &str) -> bool {
    let bare = name.trim_start_matches('\'');
    let looks_guarded = bare != name && (name.contains('\\') || is_like_number(bare));
    let is_formula = bare.trim_start().starts_with(['=', '+', '-', '@']);
    looks_guarded || is_formula || name.contains(is_unprintable)
}

/// Whether a spreadsheet would take `name` for a number or a date, and write it back in another spelling.
fn is_like_number(name: &str) -> bool {
    let is_digit = |letter: char| letter.is_ascii_digit();
    let is_kept =
        name.len() <= DIGITS_MAX && name.parse::<u64>().is_ok_and(|it| it.to_string() == name);
    name.starts_with(is_digit)
        && name.ends_with(is_digit)
        && name.chars().all(|letter| is_digit(letter) || ".-/:eE".contains(letter))
        && !is_kept
}

/// An apostrophe, and `name` with backslashes and unprintable characters escaped as in JSON.
fn guarded(name: &str) -> String {
    let escaped = name.replace('\\', r"\\").replace('\n', r"\n").replace('\t', r"\t");
    format!("'{}", for_terminal(&escaped))
}

/// The name for which [`guarded`] has written `cell`; none if the apostrophe is the name's own.
fn unguarded(cell: &str) -> Option<String> {
    let escaped = cell.strip_prefix('\'')?.replace('"', "\\\"");
    let name: String = serde_json::from_str(&format!("\"{escaped}\"")).ok()?;
    (is_unsafe(&name) || is_like_number(&name)).then_some(name)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_stays_text_in_a_spreadsheet() {
        for (name, written) in [
            ("billing-2", "billing-2"),
            ("2024", "2024"),
            ("a,\"b\"", "\"a,\"\"b\"\"\""),
            ("'tis", "\"'tis\""),
            ("=1+1", "\"'=1+1\""),
            ("'@a", "\"''@a\""),
            ("2024.10", "\"'2024.10\""),
            ("a\nb\r", r#""'a\nb\u000d""#),
        ] {
            assert_eq!(cell(name), written);
            assert_eq!(rows(written).expect("it can be read")[0].name(0), name);
        }
    }

    #[test]
    fn a_row_may_have_several_lines() {
        let read = rows("\"a\"\"\nb\" , 5\" ,,\r\n,\rc").expect("it can be read");
        let read = Vec::from_iter(read.iter().map(|row| (row.line, row.cells.join("|"))));
        assert_eq!(read, [(1, "a\"\nb|5\"".to_owned()), (4, "c".to_owned())]);
    }

    #[test]
    fn a_long_row_is_refused_in_few_words() {
        let message = rows(&"a,".repeat(ROW_BYTES_MAX)).err().expect("it is long").message;
        assert!(message.len() < 400 && message.contains("longer than 256 KiB"), "{message}");
    }
}
