//! A position in a `.proto` text: skips comments, and reads words, strings and options.

use std::collections::HashMap;

use super::tree::{Literal, Setting};
use super::{Reading, Result};
use crate::SchemaError;

/// The nesting limit of an option's value.
const OPTION_DEPTH_MAX: usize = 32;

pub(super) struct Cursor<'a> {
    text: &'a str,
    line_end: char,
    /// The offset in `text` of the next byte to read.
    pub(super) position: usize,
    /// The number of declarations and values so far.
    elements: usize,
    elements_max: usize,
    reading: Reading,
}

pub(super) fn is_word_byte(byte: u8) -> bool {
    byte.is_ascii_alphanumeric() || matches!(byte, b'_' | b'.' | b'-' | b'+')
}

/// The character that ends lines: CR only in a text without LF between its lines. In other texts CR ends no comment, as
/// for `protoc`.
fn line_end(text: &str) -> char {
    let inner = text.trim_end();
    if !inner.contains('\n') && inner.contains('\r') { '\r' } else { '\n' }
}

/// An error with its line and column.
pub(super) fn error_at(text: &str, position: usize, message: &str) -> SchemaError {
    let before = &text.as_bytes()[..position.min(text.len())];
    let end = line_end(text);
    let line = before.iter().filter(|byte| char::from(**byte) == end).count() + 1;
    let column = before.iter().rev().take_while(|byte| char::from(**byte) != end).count() + 1;
    SchemaError::invalid(format!("line {line}, column {column}: {message}"))
}

impl<'a> Cursor<'a> {
    pub(super) fn new(text: &'a str, elements_max: usize, reading: Reading) -> Self {
        Self { text, line_end: line_end(text), position: 0, elements: 0, elements_max, reading }
    }

    pub(super) fn fail<T>(&self, message: &str) -> Result<T> {
        Err(error_at(self.text, self.position, message))
    }

    pub(super) fn unexpected<T>(&self, expected: &str) -> Result<T> {
        match self.rest().chars().next() {
            Some(next) => self.fail(&format!("expected {expected}, but found {next:?}")),
            None => self.fail(&format!("expected {expected}, but the text ends")),
        }
    }

    /// Counts a declaration or a value towards the parser's limit. Each takes far more memory than its text.
    pub(super) fn count(&mut self) -> Result<()> {
        self.elements += 1;
        if self.elements > self.elements_max {
            return Err(SchemaError::too_large(format!(
                "the schema has more than {} declarations and values: move parts of it into references",
                self.elements_max
            )));
        }
        Ok(())
    }

    fn rest(&self) -> &'a str {
        &self.text[self.position..]
    }

    /// The next byte that is neither blank nor in a comment.
    pub(super) fn peek(&mut self) -> Result<Option<u8>> {
        loop {
            match &self.text.as_bytes()[self.position..] {
                [b' ' | b'\t'..=b'\r', ..] => self.position += 1,
                [b'/', b'/', ..] => {
                    self.position += self.rest().find(self.line_end).unwrap_or(self.rest().len());
                }
                [b'/', b'*', ..] => match self.rest()[2..].find("*/") {
                    Some(length) => self.position += length + 4,
                    None => return self.fail("the comment is not closed"),
                },
                rest => return Ok(rest.first().copied()),
            }
        }
    }

    /// Consumes `byte` if it is next, and returns whether it was.
    pub(super) fn eat(&mut self, byte: u8) -> Result<bool> {
        let is_next = self.peek()? == Some(byte);
        self.position += usize::from(is_next);
        Ok(is_next)
    }

    pub(super) fn require(&mut self, byte: u8) -> Result<()> {
        if self.eat(byte)? { Ok(()) } else { self.unexpected(&format!("'{}'", char::from(byte))) }
    }

    /// A name with its dots, or a number.
    pub(super) fn word(&mut self) -> Result<&'a str> {
        self.word_of(is_word_byte)
    }

    fn word_of(&mut self, belongs: fn(u8) -> bool) -> Result<&'a str> {
        self.peek()?;
        let rest = self.rest();
        let length = rest.bytes().take_while(|byte| belongs(*byte)).count();
        if length == 0 {
            return self.unexpected("a name or a value");
        }
        self.position += length;
        Ok(&rest[..length])
    }

    /// Reads a string literal, joined with adjacent literals. The cursor stops after the last quote.
    pub(super) fn string(&mut self) -> Result<String> {
        Ok(self.string_and_bytes()?.0)
    }

    /// Reads a string as the value of an option. Its escapes stand for bytes, which need not be UTF-8.
    pub(super) fn string_value(&mut self) -> Result<Literal> {
        let (letters, bytes) = self.string_and_bytes()?;
        Ok(match (self.reading, String::from_utf8(bytes)) {
            (Reading::Former, _) => Literal::Text(letters),
            (Reading::Exact, Ok(text)) => Literal::Text(text),
            (Reading::Exact, Err(error)) => Literal::Bytes(error.into_bytes()),
        })
    }

    /// Reads a string literal both as text, with one character for each escaped byte, and as raw bytes.
    fn string_and_bytes(&mut self) -> Result<(String, Vec<u8>)> {
        let mut letters = String::new();
        let mut bytes = Vec::new();
        let mut end = self.position;
        // Adjacent literals are joined into one, as in C.
        while let Some(quote @ (b'"' | b'\'')) = self.peek()? {
            let start = self.position;
            self.position += 1;
            loop {
                // An escape such as `\xff` stands for one raw byte. `\u` and plain letters stand
                // for the bytes of their UTF-8.
                let is_byte_escape =
                    self.rest().starts_with('\\') && !self.rest().starts_with("\\u");
                let letter = match self.letter() {
                    None => return Err(error_at(self.text, start, "the string is not closed")),
                    Some(letter) if letter == char::from(quote) => break,
                    Some('\\') => self.escape()?,
                    Some(letter) => letter,
                };

                letters.push(letter);
                match u8::try_from(letter) {
                    Ok(byte) if is_byte_escape => bytes.push(byte),
                    _ => bytes.extend(letter.encode_utf8(&mut [0; 4]).as_bytes()),
                }
            }
            end = self.position;
        }
        // Looking for another literal has skipped blanks and comments, so go back.
        self.position = end;
        Ok((letters, bytes))
    }

    fn letter(&mut self) -> Option<char> {
        let letter = self.rest().chars().next()?;
        self.position += letter.len_utf8();
        Some(letter)
    }

    /// Reads an escape whose backslash is consumed.
    fn escape(&mut self) -> Result<char> {
        if self.rest().starts_with(|letter: char| letter.is_digit(8)) {
            return self.code(8, 3);
        }
        Ok(match self.letter() {
            Some('a') => '\x07',
            Some('b') => '\x08',
            Some('f') => '\x0c',
            Some('n') => '\n',
            Some('r') => '\r',
            Some('t') => '\t',
            Some('v') => '\x0b',
            Some('x' | 'X') => self.code(16, 2)?,
            Some('u') => self.digits(16, 4).unwrap_or('u'),
            Some(letter) => letter,
            None => return self.fail("the string is not closed"),
        })
    }

    fn code(&mut self, radix: u32, digits_max: usize) -> Result<char> {
        let letter = self.digits(radix, digits_max);
        letter.map_or_else(|| self.unexpected("the digits of a character"), Ok)
    }

    /// Reads the digits of an escape. It builds no error, because finding an error's line scans the text from its
    /// start.
    fn digits(&mut self, radix: u32, digits_max: usize) -> Option<char> {
        let rest = self.rest();
        let length =
            rest.chars().take(digits_max).take_while(|digit| digit.is_digit(radix)).count();
        let letter = u32::from_str_radix(&rest[..length], radix).ok().and_then(char::from_u32)?;
        self.position += length;
        Some(letter)
    }

    /// Parses an option of the form `name = value`.
    pub(super) fn setting(&mut self) -> Result<Setting> {
        let is_extension = self.eat(b'(')?;
        let name = self.word()?.to_owned();
        if is_extension {
            self.require(b')')?;
        }
        let mut path = Vec::new();
        while self.eat(b'.')? {
            self.count()?;
            // Checks the depth now: normalizing nests a map for each name, even around a list without elements.
            self.check_depth(path.len() + 1)?;
            if self.eat(b'(')? {
                path.push(format!("({})", self.word()?));
                self.require(b')')?;
            } else {
                path.push(self.word_of(|byte| byte != b'.' && is_word_byte(byte))?.to_owned());
            }
        }
        self.require(b'=')?;
        let value = self.literal(path.len())?;
        Ok(Setting { name, is_extension, path, value })
    }

    /// Reads an option's value: one element, or a list of them in square brackets.
    fn literal(&mut self, depth: usize) -> Result<Literal> {
        if !self.eat(b'[')? {
            return self.element(depth);
        }
        let mut elements = Vec::new();
        while !self.eat(b']')? {
            elements.push(self.element(depth)?);
            if !self.eat(b',')? {
                self.require(b']')?;
                break;
            }
        }
        Ok(Literal::List(elements))
    }

    fn check_depth(&self, depth: usize) -> Result<()> {
        if depth > OPTION_DEPTH_MAX {
            return self.fail(&format!("the option is nested more than {OPTION_DEPTH_MAX} deep"));
        }
        Ok(())
    }

    fn element(&mut self, depth: usize) -> Result<Literal> {
        self.count()?;
        self.check_depth(depth)?;
        match self.peek()? {
            Some(b'{') => self.map(b'}', depth + 1),
            Some(b'<') => self.map(b'>', depth + 1),
            Some(b'"' | b'\'') => self.string_value(),
            _ => Ok(Literal::Word(self.word()?.to_owned())),
        }
    }

    /// Reads a message in Protobuf's text format, from its opening bracket to `close`. If a key
    /// occurs several times, its values are collected in a list.
    fn map(&mut self, close: u8, depth: usize) -> Result<Literal> {
        self.position += 1;
        let mut entries: Vec<(String, Literal)> = Vec::new();
        let mut index_by_key = HashMap::new();
        while !self.eat(close)? {
            // Count the entry towards the parser's limit of elements.
            self.count()?;
            let key = self.key()?;
            // The colon is optional before a message or a list.
            if !self.eat(b':')? && !matches!(self.peek()?, Some(b'{' | b'<' | b'[')) {
                return self.unexpected("':'");
            }
            let value = self.literal(depth)?;

            let index = *index_by_key.entry(key.clone()).or_insert(entries.len());
            match entries.get_mut(index) {
                None => entries.push((key, value)),
                Some((_, Literal::List(earlier))) => earlier.extend_from_slice(value.elements()),
                Some((_, earlier)) => {
                    *earlier = Literal::List([earlier.elements(), value.elements()].concat());
                }
            }
            // An entry may end with a comma, a semicolon, or neither.
            if !self.eat(b',')? {
                self.eat(b';')?;
            }
        }
        Ok(Literal::Map(entries))
    }

    /// Reads a key in the text format: a field's name, or an extension or a type URL in square
    /// brackets.
    fn key(&mut self) -> Result<String> {
        if !self.eat(b'[')? {
            return Ok(self.word()?.to_owned());
        }
        let mut name = self.word()?.to_owned();
        if self.eat(b'/')? {
            name = format!("{name}/{}", self.word()?);
        }
        self.require(b']')?;
        Ok(format!("[{name}]"))
    }
}
