//! Separators that Kafka's tools read as regular expressions, such as `\t` or `,\s*`.
//!
//! A single character is taken literally, and so is a text that is not a valid expression or matches the empty string.
//! A user who types `|` or `||` means just that, where Kafka would split after every character.

use std::ops::Range;

use vltava_protocol::java::Pattern;
use vltava_tools::options::Exception;

/// A separator: a regular expression, or a literal text.
pub(super) struct Separator {
    text: String,
    /// The regular expression; none for a literal separator.
    pattern: Option<Pattern>,
}

impl Separator {
    pub(super) fn new(text: &str) -> Self {
        let may_be_expression = text.chars().count() > 1;
        let pattern = if may_be_expression {
            Pattern::new(text).filter(|pattern| pattern.matches("") == Some(false))
        } else {
            None
        };
        Self { text: text.to_owned(), pattern }
    }

    /// Splits `bytes`, which need not be UTF-8, at each separator. Empty parts are kept.
    pub(super) fn split<'a>(&self, bytes: &'a [u8]) -> Result<Vec<&'a [u8]>, Exception> {
        let matches = match &self.pattern {
            Some(pattern) => pattern.find_all(&to_text_of_same_length(bytes)).ok_or_else(|| {
                Exception::plain(format!("{} takes too long to match.", self.text))
            })?,
            None => self.find_text(bytes),
        };

        let mut parts = Vec::with_capacity(matches.len() + 1);
        let mut start = 0;
        for separator in matches {
            parts.push(&bytes[start..separator.start]);
            start = separator.end;
        }
        parts.push(&bytes[start..]);
        Ok(parts)
    }

    /// Returns the range of each occurrence of the literal separator in `bytes`.
    fn find_text(&self, bytes: &[u8]) -> Vec<Range<usize>> {
        let text = self.text.as_bytes();
        let mut matches = Vec::new();
        let mut position = 0;
        while position < bytes.len() && !text.is_empty() {
            if bytes[position..].starts_with(text) {
                matches.push(position..position + text.len());
                position += text.len();
            } else {
                position += 1;
            }
        }
        matches
    }
}

/// Converts `bytes` to text without shifting any position, so that the ranges of matches also
/// apply to `bytes`. A control character replaces each byte that is not UTF-8.
fn to_text_of_same_length(bytes: &[u8]) -> String {
    let mut text = String::with_capacity(bytes.len());
    for chunk in bytes.utf8_chunks() {
        text.push_str(chunk.valid());
        text.extend(chunk.invalid().iter().map(|_| '\u{1a}'));
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn expressions_and_plain_texts() {
        for (separator, between) in [
            (r"\t", "\t"),
            (" +", "   "),
            (r"\r?\n", "\r\n"),
            (r"\|", "|"),
            ("|", "|"),
            ("||", "||"),
            (".", "."),
            ("**", "**"),
            ("--", "--"),
        ] {
            let bytes = [b"gr\xf6\xdfe", between.as_bytes(), b"b"].concat();
            let parts = Separator::new(separator).split(&bytes);
            assert_eq!(parts, Ok(vec![&b"gr\xf6\xdfe"[..], b"b"]), "{separator}");
        }
        assert_eq!(Separator::new(",").split(b",a,"), Ok(vec![&b""[..], b"a", b""]));
        assert_eq!(Separator::new("").split(b"ab"), Ok(vec![&b"ab"[..]]));
    }
}
