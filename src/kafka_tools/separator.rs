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
        let pattern = (text.chars().count() > 1).then(|| Pattern::new(text)).flatten();
        let pattern = pattern.filter(|pattern| pattern.matches("") == Some(false));
        Self { text: text.to_owned(), pattern }
    }

    /// The parts before, between and after the separators, empty ones too. Their bytes need not be UTF-8.
    pub(super) fn split<'a>(&self, bytes: &'a [u8]) -> Result<Vec<&'a [u8]>, Exception> {
        let places = match &self.pattern {
            Some(pattern) => pattern.find_all(&of_same_length(bytes)).ok_or_else(|| {
                Exception::plain(format!("{} takes too long to match.", self.text))
            })?,
            None => self.find_text(bytes),
        };
        let mut parts = Vec::with_capacity(places.len() + 1);
        let mut start = 0;
        for place in places {
            parts.push(&bytes[start..place.start]);
            start = place.end;
        }
        parts.push(&bytes[start..]);
        Ok(parts)
    }

    fn find_text(&self, bytes: &[u8]) -> Vec<Range<usize>> {
        let text = self.text.as_bytes();
        let mut places = Vec::new();
        let mut at = 0;
        while at < bytes.len() && !text.is_empty() {
            if bytes[at..].starts_with(text) {
                places.push(at..at + text.len());
                at += text.len();
            } else {
                at += 1;
            }
        }
        places
    }
}

/// `bytes` as text in which everything keeps its place: a control character replaces each byte that is not UTF-8.
fn of_same_length(bytes: &[u8]) -> String {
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
