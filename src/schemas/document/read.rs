//! Parses a JSON text, within limits of depth and memory.

use std::collections::HashMap;

use super::Json;
use crate::SchemaError;
use crate::decimal::Decimal;
use crate::limits::{Budget, DEPTH_MAX, VALUE_DEPTH_MAX};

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
    read(text, "the schema", comments, SCHEMA_DEPTH_MAX)
}

pub(crate) fn read_payload(payload: &[u8]) -> Result<Json, SchemaError> {
    let text = str::from_utf8(payload)
        .map_err(|_| SchemaError::invalid("the record is not JSON: it is not UTF-8"))?;
    read(text, "the record", Comments::Refused, VALUE_DEPTH_MAX)
}

fn read(
    text: &str,
    subject: &'static str,
    comments: Comments,
    depth_max: usize,
) -> Result<Json, SchemaError> {
    let text = text.strip_prefix('\u{feff}').unwrap_or(text);
    let budget = Budget::for_payload(text.len());
    let mut reader = Reader { text, rest: text, subject, comments, depth_max, budget };
    let value = reader.value(0)?;
    reader.skip_space()?;
    if reader.rest.is_empty() { Ok(value) } else { Err(reader.expected("the end of the text")) }
}

struct Reader<'a> {
    text: &'a str,
    rest: &'a str,
    /// The name of the text in errors.
    subject: &'static str,
    comments: Comments,
    depth_max: usize,
    budget: Budget,
}

impl Reader<'_> {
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
    fn take(&mut self, word: &str) -> bool {
        let Some(rest) = self.rest.strip_prefix(word) else { return false };
        self.rest = rest;
        true
    }

    /// Skips white space, and comments if they are allowed.
    fn skip_space(&mut self) -> Result<(), SchemaError> {
        loop {
            self.rest = self.rest.trim_ascii_start();
            if self.comments == Comments::Refused || !self.rest.starts_with('/') {
                return Ok(());
            } else if self.take("//") {
                self.rest = self.rest.split_once(['\n', '\r']).map_or("", |(_, rest)| rest);
            } else if self.take("/*") {
                let end = self.rest.split_once("*/");
                self.rest = end.ok_or_else(|| self.expected("the end of this comment"))?.1;
            } else {
                return Ok(());
            }
        }
    }

    fn take_after_space(&mut self, word: &str) -> Result<bool, SchemaError> {
        self.skip_space()?;
        Ok(self.take(word))
    }

    fn value(&mut self, depth: usize) -> Result<Json, SchemaError> {
        self.skip_space()?;
        if self.budget.spend(64).is_err() {
            return Err(SchemaError::too_large(format!("{} has too many values", self.subject)));
        }
        match self.rest.as_bytes().first() {
            Some(b'[' | b'{') if depth == self.depth_max => Err(self.too_deep()),
            Some(b'[') => self.array(depth),
            Some(b'{') => self.object(depth),
            Some(b'"') => self.string().map(Json::String),
            Some(b'-' | b'0'..=b'9') => self.number(),
            _ if self.take("null") => Ok(Json::Null),
            _ if self.take("true") => Ok(Json::Bool(true)),
            _ if self.take("false") => Ok(Json::Bool(false)),
            _ => Err(self.expected("a value")),
        }
    }

    fn too_deep(&self) -> SchemaError {
        let Self { subject, depth_max, .. } = self;
        SchemaError::invalid(format!(
            "{subject} is nested too deeply: more than {depth_max} levels of JSON"
        ))
    }

    fn array(&mut self, depth: usize) -> Result<Json, SchemaError> {
        self.take("[");
        let mut items = Vec::new();
        while !self.is_closed("]", items.is_empty())? {
            items.push(self.value(depth + 1)?);
        }
        Ok(Json::Array(items))
    }

    fn object(&mut self, depth: usize) -> Result<Json, SchemaError> {
        self.take("{");
        let mut entries = Vec::new();
        while !self.is_closed("}", entries.is_empty())? {
            entries.push((self.key()?, self.value(depth + 1)?));
        }
        Ok(Json::Object(keep_last(entries)))
    }

    /// Consumes the closing bracket and returns true, or consumes the comma before the next element.
    fn is_closed(&mut self, bracket: &str, is_first: bool) -> Result<bool, SchemaError> {
        if self.take_after_space(bracket)? {
            Ok(true)
        } else if is_first || self.take(",") {
            Ok(false)
        } else {
            Err(self.expected(&format!("',' or '{bracket}'")))
        }
    }

    fn key(&mut self) -> Result<String, SchemaError> {
        self.skip_space()?;
        let key = self.string()?;
        if self.take_after_space(":")? { Ok(key) } else { Err(self.expected("':'")) }
    }

    /// Reads a string in double quotes, and resolves its escapes.
    fn string(&mut self) -> Result<String, SchemaError> {
        if !self.take("\"") {
            return Err(self.expected("a name in double quotes"));
        }
        let mut text = String::new();
        loop {
            // Copy up to the next quote, backslash or control character.
            let end = self.rest.bytes().position(|byte| matches!(byte, b'"' | b'\\' | ..b' '));
            let (plain, rest) = self.rest.split_at(end.unwrap_or(self.rest.len()));
            text.push_str(plain);
            self.rest = rest;

            if self.take("\"") {
                return Ok(text);
            } else if self.rest.starts_with("\\u") {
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
        }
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

    fn number(&mut self) -> Result<Json, SchemaError> {
        let is_part = |byte: &u8| matches!(byte, b'0'..=b'9' | b'-' | b'+' | b'.' | b'e' | b'E');
        let (text, rest) = self.rest.split_at(self.rest.bytes().take_while(is_part).count());
        let digits = text.strip_prefix('-').unwrap_or(text).as_bytes();
        let has_leading_zero = matches!(digits, [b'0', b'0'..=b'9', ..]);
        // Printing may add a few bytes, and the printed text must be readable too.
        let is_short = |number: Decimal| {
            text.len() < NUMBER_BYTES_MAX / 2 || number.to_string().len() <= NUMBER_BYTES_MAX
        };
        if has_leading_zero || !Decimal::parse(text).is_some_and(is_short) {
            return Err(self.expected("a number"));
        }
        self.rest = rest;
        Ok(Json::Number(text.to_owned()))
    }
}

/// Removes duplicate keys: a repeated key keeps its first position and gets its last value.
fn keep_last(entries: Vec<(String, Json)>) -> Vec<(String, Json)> {
    let mut first = HashMap::with_capacity(entries.len());
    let mut places = Vec::with_capacity(entries.len());
    for (key, _) in &entries {
        let next = first.len();
        places.push(*first.entry(key).or_insert(next));
    }

    let mut kept = Vec::with_capacity(entries.len());
    for (entry, place) in entries.into_iter().zip(places) {
        match kept.get_mut(place) {
            Some(earlier) => *earlier = entry,
            None => kept.push(entry),
        }
    }
    kept
}
