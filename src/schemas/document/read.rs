//! Reads a JSON text token by token, within limits of depth and memory.

use std::borrow::Cow;

use super::{Json, write_string};
use crate::SchemaError;
use crate::decimal::Decimal;
use crate::limits::{Budget, DEPTH_MAX, VALUE_DEPTH_MAX};
use crate::printer::Printer;
use crate::repeats::keep_last;

/// The depth limit of a schema's JSON. An Avro record in a union takes four levels.
const SCHEMA_DEPTH_MAX: usize = 4 * DEPTH_MAX + 8;
/// The length limit of a printed number. Jackson has the same limit.
const NUMBER_BYTES_MAX: usize = 1000;

#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Comments {
    Allowed,
    Refused,
}

pub(crate) fn read_schema(text: &str, comments: Comments) -> Result<Json, SchemaError> {
    Reader::new(text, "the schema", comments, SCHEMA_DEPTH_MAX).whole(|reader| reader.tree(0))
}

pub(crate) fn read_payload(payload: &[u8]) -> Result<Json, SchemaError> {
    Reader::of_payload(payload)?.whole(|reader| reader.tree(0))
}

/// Prints a payload without white space. Its numbers keep their spelling.
pub(crate) fn print_payload(payload: &[u8], out: Printer<'_>) -> Result<(), SchemaError> {
    Reader::of_payload(payload)?.whole(|reader| reader.print(0, out))
}

/// A single value, or the beginning of an array or an object.
pub(crate) enum Token<'a> {
    Null,
    Bool(bool),
    /// A number, in its original spelling.
    Number(&'a str),
    String(Cow<'a, str>),
    /// [`Reader::has_element`] tells whether an element follows.
    Array,
    /// [`Reader::next_name`] gives the name of each member.
    Object,
}

/// A position in a text. A clone can read the same value again.
#[derive(Clone)]
pub(crate) struct Reader<'a> {
    text: &'a str,
    rest: &'a str,
    /// Whether the last token has begun an array or an object, so that no comma may follow.
    has_just_opened: bool,
    /// The name of the text in errors.
    subject: &'static str,
    comments: Comments,
    depth_max: usize,
    budget: Budget,
}

impl<'a> Reader<'a> {
    fn new(text: &'a str, subject: &'static str, comments: Comments, depth_max: usize) -> Self {
        let text = text.strip_prefix('\u{feff}').unwrap_or(text);
        let budget = Budget::for_payload(text.len());
        Self { text, rest: text, has_just_opened: false, subject, comments, depth_max, budget }
    }

    pub(crate) fn of_payload(payload: &'a [u8]) -> Result<Self, SchemaError> {
        let text = str::from_utf8(payload)
            .map_err(|_| SchemaError::invalid("the record is not JSON: it is not UTF-8"))?;
        Ok(Self::new(text, "the record", Comments::Refused, VALUE_DEPTH_MAX))
    }

    /// Lets `read` take one value, and checks that nothing follows it.
    pub(crate) fn whole<T>(
        mut self,
        read: impl FnOnce(&mut Self) -> Result<T, SchemaError>,
    ) -> Result<T, SchemaError> {
        let value = read(&mut self)?;
        self.skip_space()?;
        if self.rest.is_empty() { Ok(value) } else { Err(self.expected("the end of the text")) }
    }

    #[cold]
    fn expected(&self, thing: &str) -> SchemaError {
        let before = &self.text[..self.text.len() - self.rest.len()];
        let line = before.matches('\n').count() + 1;
        let column = before.chars().rev().take_while(|c| *c != '\n').count() + 1;
        let subject = self.subject;
        SchemaError::invalid(format!(
            "{subject} is not JSON: expected {thing} at line {line}, column {column}"
        ))
    }

    /// Consumes `word` if the rest of the text begins with it, and returns whether it did.
    #[inline]
    fn take(&mut self, word: &str) -> bool {
        let Some(rest) = self.rest.strip_prefix(word) else { return false };
        self.rest = rest;
        true
    }

    /// Skips white space, and comments if they are allowed.
    #[inline]
    fn skip_space(&mut self) -> Result<(), SchemaError> {
        self.rest = self.rest.trim_ascii_start();
        if self.comments == Comments::Allowed { self.skip_comments() } else { Ok(()) }
    }

    fn skip_comments(&mut self) -> Result<(), SchemaError> {
        loop {
            if self.take("//") {
                self.rest = self.rest.split_once(['\n', '\r']).map_or("", |(_, rest)| rest);
            } else if self.take("/*") {
                let end = self.rest.split_once("*/");
                self.rest = end.ok_or_else(|| self.expected("the end of this comment"))?.1;
            } else {
                return Ok(());
            }
            self.rest = self.rest.trim_ascii_start();
        }
    }

    #[inline]
    fn take_after_space(&mut self, word: &str) -> Result<bool, SchemaError> {
        self.skip_space()?;
        Ok(self.take(word))
    }

    /// Reads the beginning of the next value, which is nested `depth` levels deep.
    #[inline]
    pub(crate) fn token(&mut self, depth: usize) -> Result<Token<'a>, SchemaError> {
        self.skip_space()?;
        if self.budget.spend(64).is_err() {
            return Err(SchemaError::too_large(format!("{} has too many values", self.subject)));
        }
        match self.rest.as_bytes().first() {
            Some(b'[' | b'{') if depth == self.depth_max => Err(self.too_deep()),
            Some(bracket @ (b'[' | b'{')) => {
                self.rest = &self.rest[1..];
                self.has_just_opened = true;
                Ok(if *bracket == b'[' { Token::Array } else { Token::Object })
            }
            Some(b'"') => self.string().map(Token::String),
            Some(b'-' | b'0'..=b'9') => self.number().map(Token::Number),
            _ if self.take("null") => Ok(Token::Null),
            _ if self.take("true") => Ok(Token::Bool(true)),
            _ if self.take("false") => Ok(Token::Bool(false)),
            _ => Err(self.expected("a value")),
        }
    }

    fn too_deep(&self) -> SchemaError {
        let Self { subject, depth_max, .. } = self;
        SchemaError::invalid(format!(
            "{subject} is nested too deeply: more than {depth_max} levels of JSON"
        ))
    }

    /// Reads the next value as a tree.
    pub(crate) fn tree(&mut self, depth: usize) -> Result<Json, SchemaError> {
        Ok(match self.token(depth)? {
            Token::Null => Json::Null,
            Token::Bool(value) => Json::Bool(value),
            Token::Number(text) => Json::Number(text.to_owned()),
            Token::String(text) => Json::String(text.into_owned()),
            Token::Array => {
                let mut items = Vec::new();
                while self.has_element()? {
                    items.push(self.tree(depth + 1)?);
                }
                Json::Array(items)
            }
            Token::Object => {
                let mut entries = Vec::new();
                while let Some(name) = self.next_name()? {
                    entries.push((name.into_owned(), self.tree(depth + 1)?));
                }
                Json::Object(keep_last(entries))
            }
        })
    }

    /// Prints the next value.
    fn print(&mut self, depth: usize, out: Printer<'_>) -> Result<(), SchemaError> {
        match self.token(depth)? {
            Token::Null => out.raw("null"),
            Token::Bool(value) => out.scalar(value),
            Token::Number(text) => out.raw(text),
            Token::String(Cow::Borrowed(text)) => out.plain_string(text),
            // Jackson has its own spelling of some escapes.
            Token::String(Cow::Owned(text)) => {
                let mut json = String::new();
                write_string(&text, &mut json);
                out.raw(&json);
            }
            Token::Array => {
                let mut list = out.list();
                while self.has_element()? {
                    self.print(depth + 1, list.element())?;
                }
                list.end();
            }
            Token::Object => {
                let mut object = out.map();
                while let Some(name) = self.next_name()? {
                    self.print(depth + 1, object.member(&name))?;
                }
                object.end();
            }
        }
        Ok(())
    }

    /// Goes to the next element of an array, or past its end.
    #[inline]
    pub(crate) fn has_element(&mut self) -> Result<bool, SchemaError> {
        self.goes_on("]")
    }

    /// Goes to the value of the next member of an object and returns its name, or goes past the object's end.
    #[inline]
    pub(crate) fn next_name(&mut self) -> Result<Option<Cow<'a, str>>, SchemaError> {
        if !self.goes_on("}")? {
            return Ok(None);
        }
        self.skip_space()?;
        let name = self.string()?;
        if self.take_after_space(":")? { Ok(Some(name)) } else { Err(self.expected("':'")) }
    }

    /// Consumes the comma before the next element and returns true, or consumes the closing bracket.
    #[inline]
    fn goes_on(&mut self, bracket: &str) -> Result<bool, SchemaError> {
        let is_first = std::mem::take(&mut self.has_just_opened);
        if self.take_after_space(bracket)? {
            Ok(false)
        } else if is_first || self.take(",") {
            Ok(true)
        } else {
            Err(self.expected(&format!("',' or '{bracket}'")))
        }
    }

    /// Reads a string in double quotes. It is borrowed if it has no escapes.
    #[inline]
    fn string(&mut self) -> Result<Cow<'a, str>, SchemaError> {
        if !self.take("\"") {
            return Err(self.expected("a name in double quotes"));
        }
        let plain = self.plain_run();
        if self.take("\"") {
            Ok(plain.into())
        } else {
            self.escaped_rest(plain.to_owned()).map(Cow::Owned)
        }
    }

    /// Consumes the text up to the next quote, backslash or control character.
    #[inline]
    fn plain_run(&mut self) -> &'a str {
        let end = self.rest.bytes().position(|byte| matches!(byte, b'"' | b'\\' | ..b' '));
        let (plain, rest) = self.rest.split_at(end.unwrap_or(self.rest.len()));
        self.rest = rest;
        plain
    }

    /// Reads the rest of a string that begins with `text`, and resolves its escapes.
    fn escaped_rest(&mut self, mut text: String) -> Result<String, SchemaError> {
        while !self.take("\"") {
            if self.rest.starts_with("\\u") {
                self.unicode_escapes(&mut text)?;
            } else if self.take("\\") {
                // Consume the escape's letter. The second list has the character for each letter.
                let letters = ["\"", "\\", "/", "b", "f", "n", "r", "t"];
                let index = letters
                    .iter()
                    .position(|letter| self.take(letter))
                    .ok_or_else(|| self.expected("an escape such as \\n or \\\\"))?;
                text.push(['"', '\\', '/', '\u{8}', '\u{c}', '\n', '\r', '\t'][index]);
            } else {
                return Err(self.expected("the closing quote"));
            }
            text.push_str(self.plain_run());
        }
        Ok(text)
    }

    /// Reads a run of `\uHHHH`, because two of them may be one character.
    fn unicode_escapes(&mut self, text: &mut String) -> Result<(), SchemaError> {
        let mut units = Vec::new();
        while self.take("\\u") {
            let digits = self.rest.get(..4).filter(|digits| !digits.starts_with('+'));
            let unit = digits.and_then(|digits| u16::from_str_radix(digits, 16).ok());
            units.push(unit.ok_or_else(|| self.expected("four hexadecimal digits"))?);
            self.rest = &self.rest[4..];
        }
        text.push_str(&String::from_utf16_lossy(&units));
        Ok(())
    }

    fn number(&mut self) -> Result<&'a str, SchemaError> {
        let is_part = |byte: &u8| matches!(byte, b'0'..=b'9' | b'-' | b'+' | b'.' | b'e' | b'E');
        let (text, rest) = self.rest.split_at(self.rest.bytes().take_while(is_part).count());
        if !is_number(text) {
            return Err(self.expected("a number"));
        }
        self.rest = rest;
        Ok(text)
    }
}

/// Whether `text` is a number as JSON spells it, and short enough.
fn is_number(text: &str) -> bool {
    let unsigned = text.strip_prefix('-').unwrap_or(text);
    if matches!(unsigned.as_bytes(), [b'0', b'0'..=b'9', ..]) {
        return false;
    }
    // Printing may add a few bytes, and the printed text must be readable too.
    let is_short = text.len() < NUMBER_BYTES_MAX / 2;
    let are_digits = |part: &[u8]| !part.is_empty() && part.iter().all(u8::is_ascii_digit);
    let is_plain = unsigned.as_bytes().splitn(2, |byte| *byte == b'.').all(are_digits);
    (is_short && is_plain)
        || Decimal::parse(text)
            .is_some_and(|number| is_short || number.to_string().len() <= NUMBER_BYTES_MAX)
}
