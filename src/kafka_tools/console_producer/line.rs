//! A line of input as a record: headers, key and value, told apart by separators (`LineMessageReader`).

use crate::separator::Separator;
use vltava_config::is_true;
use vltava_tools::options::Exception;
use vltava_tools::tool::{Properties, property};

/// The parts of a line that become one record.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Line<'a> {
    pub(super) headers: Vec<Header<'a>>,
    pub(super) key: Option<&'a [u8]>,
    pub(super) value: Option<&'a [u8]>,
}

/// The key and the value of a header.
type Header<'a> = (&'a [u8], Option<&'a [u8]>);

/// The settings by which an input line is split into headers, key and value.
pub(super) struct LineReader {
    parse_key: bool,
    parse_headers: bool,
    /// Whether a missing separator is tolerated instead of ending the tool.
    ignore_error: bool,
    key_separator: Vec<u8>,
    headers_delimiter: Vec<u8>,
    headers_separator: Separator,
    headers_key_separator: Vec<u8>,
    /// The text that stands for null in place of the headers, a key or a value.
    null_marker: Option<Vec<u8>>,
}

impl LineReader {
    /// Creates a reader from `properties`. Fails if the separators of headers are not distinct.
    pub(super) fn new(properties: &Properties) -> Result<Self, Exception> {
        let flag = |name| property(properties, name).is_some_and(is_true);
        let text =
            |name, default: &str| property(properties, name).unwrap_or(default).as_bytes().to_vec();
        let headers_separator = property(properties, "headers.separator").unwrap_or(",");
        let reader = Self {
            parse_key: flag("parse.key"),
            parse_headers: flag("parse.headers"),
            ignore_error: flag("ignore.error"),
            key_separator: text("key.separator", "\t"),
            headers_delimiter: text("headers.delimiter", "\t"),
            headers_separator: Separator::new(headers_separator),
            headers_key_separator: text("headers.key.separator", ":"),
            null_marker: property(properties, "null.marker").map(|text| text.as_bytes().to_vec()),
        };

        if reader.parse_headers {
            let refuse_equal = |first: &str, second: &str| {
                Err(Exception::plain(format!("{first} and {second} may not be equal")))
            };
            if reader.headers_delimiter == headers_separator.as_bytes() {
                return refuse_equal("headers.delimiter", "headers.separator");
            }
            if reader.headers_delimiter == reader.headers_key_separator {
                return refuse_equal("headers.delimiter", "headers.key.separator");
            }
            if reader.headers_key_separator == headers_separator.as_bytes() {
                return refuse_equal("headers.separator", "headers.key.separator");
            }
        }
        Ok(reader)
    }

    /// Splits a line into headers, key and value. `number` is the line's number, for errors, which
    /// are the same as Kafka's.
    pub(super) fn parse<'a>(&self, line: &'a [u8], number: usize) -> Result<Line<'a>, Exception> {
        let missing = |name: &str| {
            let line = String::from_utf8_lossy(line);
            Exception::plain(format!("No {name} found on line number {number}: '{line}'"))
        };
        let mut rest = line;
        let headers = self
            .take(self.parse_headers, &mut rest, &self.headers_delimiter, "headers delimiter")
            .map_err(missing)?;
        let key = self
            .take(self.parse_key, &mut rest, &self.key_separator, "key separator")
            .map_err(missing)?;

        let headers = match headers.filter(|headers| !self.is_null(headers)) {
            Some(headers) => self.parse_header_list(headers, number)?,
            None => Vec::new(),
        };
        Ok(Line {
            headers,
            key: key.and_then(|key| self.unless_null(key)),
            value: self.unless_null(rest),
        })
    }

    /// Takes the part before `separator` from `rest`, and drops the separator. Takes nothing unless
    /// `enabled`. If the separator is missing, the error is its `name`.
    fn take<'a>(
        &self,
        enabled: bool,
        rest: &mut &'a [u8],
        separator: &[u8],
        name: &'static str,
    ) -> Result<Option<&'a [u8]>, &'static str> {
        if !enabled {
            return Ok(None);
        }
        match find(rest, separator) {
            Some(position) => {
                let (taken, behind) = rest.split_at(position);
                *rest = behind.get(separator.len()..).unwrap_or_default();
                Ok(Some(taken))
            }
            None if self.ignore_error => Ok(None),
            None => Err(name),
        }
    }

    fn is_null(&self, bytes: &[u8]) -> bool {
        self.null_marker.as_deref() == Some(bytes)
    }

    fn unless_null<'a>(&self, bytes: &'a [u8]) -> Option<&'a [u8]> {
        if self.is_null(bytes) { None } else { Some(bytes) }
    }

    /// Splits `text`, the headers of the input line `number`, into names and values. A value that
    /// equals `null.marker` becomes null.
    fn parse_header_list<'a>(
        &self,
        text: &'a [u8],
        number: usize,
    ) -> Result<Vec<Header<'a>>, Exception> {
        // As in Java's `split`, empty pairs at the end do not count, unless the whole text is
        // empty.
        let mut pairs = self.headers_separator.split(text)?;
        while !text.is_empty() && pairs.last().is_some_and(|last| last.is_empty()) {
            pairs.pop();
        }

        let mut headers = Vec::new();
        for pair in pairs {
            let Some(position) = find(pair, &self.headers_key_separator) else {
                // With `ignore.error`, a header without a separator gets a null value.
                if self.ignore_error {
                    headers.push((pair, None));
                    continue;
                }
                return Err(Exception::plain(format!(
                    "The header '{}' in line {number} lacks headers.key.separator",
                    String::from_utf8_lossy(pair)
                )));
            };

            let (name, value) = pair.split_at(position);
            if self.is_null(name) {
                return Err(Exception::plain(format!(
                    "A header needs a name, and '{}' is the null.marker",
                    String::from_utf8_lossy(name)
                )));
            }
            let value = value.get(self.headers_key_separator.len()..).unwrap_or_default();
            headers.push((name, self.unless_null(value)));
        }
        Ok(headers)
    }
}

/// The position of `part` in `bytes`.
fn find(bytes: &[u8], part: &[u8]) -> Option<usize> {
    if part.is_empty() {
        return Some(0);
    }
    bytes.windows(part.len()).position(|window| window == part)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn reader(properties: &[(&str, &str)]) -> LineReader {
        let owned = properties.iter().map(|(name, value)| ((*name).into(), (*value).into()));
        LineReader::new(&owned.collect()).expect("it can be read")
    }

    fn bytes(text: &str) -> Option<&[u8]> {
        Some(text.as_bytes())
    }

    #[test]
    fn a_line_is_a_value() {
        let line = reader(&[]).parse(b"a\tb", 1);
        assert_eq!(line, Ok(Line { value: bytes("a\tb"), ..Line::default() }));
    }

    #[test]
    fn headers_key_and_value() {
        let reader =
            reader(&[("parse.key", "true"), ("parse.headers", "true"), ("null.marker", "NULL")]);
        let line = reader.parse(b"h1:v1,h2:NULL\tkey\tvalue\twith tab", 1).expect("a line");
        assert_eq!(line.headers, [(&b"h1"[..], bytes("v1")), (&b"h2"[..], None)]);
        assert_eq!((line.key, line.value), (bytes("key"), bytes("value\twith tab")));
        let line = reader.parse(b"h1:v1,,\tkey\tvalue", 1).expect("a line");
        assert_eq!(line.headers, [(&b"h1"[..], bytes("v1"))]);
        let line = reader.parse(b"NULL\tNULL\tNULL", 1);
        assert_eq!(line, Ok(Line::default()));
        let says = |line: &[u8]| reader.parse(line, 7).expect_err("it is wrong").message;
        assert_eq!(says(b"none"), "No headers delimiter found on line number 7: 'none'");
        assert_eq!(says(b"h:v\tno"), "No key separator found on line number 7: 'h:v\tno'");
        assert_eq!(says(b"h\tk\tv"), "The header 'h' in line 7 lacks headers.key.separator");
    }

    #[test]
    fn errors_can_be_ignored() {
        let reader = reader(&[("parse.key", "true"), ("ignore.error", "true")]);
        assert_eq!(reader.parse(b"v", 1), Ok(Line { value: bytes("v"), ..Line::default() }));
    }

    #[test]
    fn the_header_separator_is_a_regular_expression() {
        let reader = reader(&[("parse.headers", "true"), ("headers.separator", r"\|\s*")]);
        let line = reader.parse(b"a:1| b:2\tv", 1).expect("a line");
        assert_eq!(line.headers, [(&b"a"[..], bytes("1")), (&b"b"[..], bytes("2"))]);
    }
}
