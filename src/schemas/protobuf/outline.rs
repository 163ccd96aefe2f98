//! A pass over a `.proto` text before `protox-parse`: checks limits, and strips comments, options and strings.
//!
//! `protox-parse` knows the grammar of declarations. It forgets how an option was spelled, which the canonical text
//! must show, and it refuses options and comments that Confluent's registry has stored, such as a list as a value.

use super::cursor::{Cursor, is_word_byte};
use super::tree::Setting;
use super::{Reading, Result};
use crate::Strictness;

/// The nesting limit of messages, as in `protoc`.
pub(super) const NESTING_MAX: usize = 31;
/// The most declarations and values of a new schema. A stored one may have twice as many: normalising adds some.
const ELEMENTS_MAX: usize = 1 << 16;
/// The size limit of a declaration, without options and strings.
const DECLARATION_BYTES_MAX: usize = 2048;
/// The most ranges of an `extensions` statement with options, since each range gets a copy of them.
const RANGES_WITH_OPTIONS_MAX: usize = 16;

#[derive(Default)]
pub(super) struct Outline {
    /// The stripped text for the parser, in one line. Every token is at the same offset as in the original.
    pub(super) skeleton: String,
    /// The statements, in the order of the text.
    pub(super) statements: Vec<Statement>,
    pub(super) options: Vec<Setting>,
}

/// A declaration, with the options and strings that were stripped from it.
#[derive(Default)]
pub(super) struct Statement {
    pub(super) start: usize,
    /// The statement in whose braces this one stands.
    pub(super) parent: Option<usize>,
    /// The options in brackets.
    pub(super) options: Vec<Setting>,
    /// The `option` statements within this statement's braces.
    pub(super) inner_options: Vec<Setting>,
    pub(super) strings: Vec<String>,
    is_oneof: bool,
}

/// Splits `text` into a skeleton for `protox-parse`, and the options and strings of each statement.
/// The skeleton has the remaining words and signs at their original offsets. For a stored schema,
/// which is read leniently, this also repairs what other registries accept: empty oneofs, and
/// `optional` within a oneof.
pub(super) fn read(text: &str, strictness: Strictness, reading: Reading) -> Result<Outline> {
    // A stored schema may have twice as many declarations and values, since normalizing adds some.
    let elements_max =
        if strictness == Strictness::Strict { ELEMENTS_MAX } else { 2 * ELEMENTS_MAX };
    let mut reader = Reader {
        text,
        cursor: Cursor::new(text, elements_max, reading),
        outline: Outline::default(),
        blocks: Vec::new(),
    };

    let is_lenient = strictness == Strictness::Lenient;
    while let Some(byte) = reader.cursor.peek()? {
        let start = reader.cursor.position;
        // Count the statement towards that limit.
        reader.cursor.count()?;
        if byte == b'}' && is_lenient && reader.drop_empty_oneof() {
            continue;
        }
        if byte == b';' || byte == b'}' {
            // Copy the sign into the skeleton. `blocks` has the statements whose braces are open.
            reader.keep_sign();
            if byte == b'}' {
                reader.blocks.pop();
            }
            continue;
        }

        match reader.cursor.word()? {
            "option" => reader.option()?,
            // Skips `optional` in a oneof: some clients print both the label and proto3's synthetic oneof.
            "optional" if is_lenient && reader.open_oneof().is_some() => {}
            "edition" if reader.outline.statements.is_empty() => {
                reader.cursor.position = start;
                return reader.cursor.fail(
                    "a text with an edition cannot be registered: register its descriptor, or use proto2 or proto3",
                );
            }
            keyword => {
                // Go back, so that the keyword is read as part of its statement.
                reader.cursor.position = start;
                reader.statement(keyword)?;
            }
        }
    }
    Ok(reader.outline)
}

struct Reader<'a> {
    text: &'a str,
    cursor: Cursor<'a>,
    outline: Outline,
    /// The statements whose braces are open.
    blocks: Vec<usize>,
}

impl Reader<'_> {
    /// Puts `token` into the skeleton at the offset `start`, after blanks for all that was
    /// stripped.
    fn put(&mut self, start: usize, token: &str) {
        let skeleton = &mut self.outline.skeleton;
        skeleton.extend(std::iter::repeat_n(' ', start.saturating_sub(skeleton.len())));
        skeleton.push_str(token);
    }

    /// Copies the one byte at the cursor into the skeleton.
    fn keep_sign(&mut self) {
        let text = self.text;
        let start = self.cursor.position;
        self.cursor.position += 1;
        self.put(start, &text[start..=start]);
    }

    /// The statement of the oneof in whose braces the cursor is.
    fn open_oneof(&self) -> Option<usize> {
        self.blocks.last().copied().filter(|block| self.outline.statements[*block].is_oneof)
    }

    /// At a closing brace, leaves out a oneof without fields, which other registries take. False for any other block.
    fn drop_empty_oneof(&mut self) -> bool {
        let Some(block) = self.open_oneof() else { return false };
        let has_fields = block + 1 != self.outline.statements.len();
        if has_fields {
            return false;
        }

        self.outline.skeleton.truncate(self.outline.statements[block].start);
        self.outline.statements.pop();
        self.blocks.pop();
        self.cursor.position += 1;
        true
    }

    fn option(&mut self) -> Result<()> {
        let setting = self.cursor.setting()?;
        match self.blocks.last() {
            Some(block) => self.outline.statements[*block].inner_options.push(setting),
            None => self.outline.options.push(setting),
        }
        self.cursor.require(b';')
    }

    /// Reads a statement that begins with `keyword`, up to its semicolon or its opening brace. Its
    /// words and signs go into the skeleton, and its options and strings into a new [`Statement`].
    fn statement(&mut self, keyword: &str) -> Result<()> {
        let parent = self.blocks.last().copied();
        let mut statement = Statement {
            start: self.cursor.position,
            parent,
            is_oneof: keyword == "oneof",
            ..Statement::default()
        };
        // `item_bytes` is the size of the declaration since its last comma. Each item of a list,
        // such as the ranges of `reserved`, has the size limit for itself, and counts as an
        // element.
        let mut item_bytes = 0;
        let mut commas = 0;
        let mut may_have_options = false;
        loop {
            let next = self.cursor.peek()?;
            let start = self.cursor.position;
            match next {
                None | Some(b'}') => break,
                Some(sign @ (b';' | b'{')) => {
                    self.keep_sign();
                    if sign == b'{' {
                        self.blocks.push(self.outline.statements.len());
                    }
                    break;
                }
                Some(b'[') if may_have_options => statement.options = self.brackets(commas)?,
                Some(b'"' | b'\'') => statement.strings.push(self.string(keyword)?),
                Some(b',') => {
                    self.cursor.count()?;
                    item_bytes = 0;
                    commas += 1;
                    self.keep_sign();
                }
                Some(b'(' | b')' | b'<' | b'>' | b'=') => self.keep_sign(),
                Some(byte) if is_word_byte(byte) => {
                    let word = self.cursor.word()?;
                    self.put(start, word);
                    // Options in brackets follow the number of a field, a constant or an extension
                    // range.
                    let is_number = byte.is_ascii_digit() || byte == b'-' || word == "max";
                    may_have_options = is_number && keyword != "reserved";
                    item_bytes += word.len();
                }
                Some(_) => return self.cursor.unexpected("a name, a number or ';'"),
            }

            item_bytes += 1;
            if item_bytes > DECLARATION_BYTES_MAX {
                let message =
                    format!("the declaration has more than {DECLARATION_BYTES_MAX} bytes");
                return self.cursor.fail(&message);
            }
        }

        // One extra level, since the innermost message may hold an enum or a oneof. `protox-parse` limits messages.
        if self.blocks.len() > NESTING_MAX + 1 {
            return self.cursor.fail(&format!("messages are nested more than {NESTING_MAX} deep"));
        }
        self.outline.statements.push(statement);
        Ok(())
    }

    /// Reads a string literal. `protox-parse` gets a short placeholder instead, except in `syntax`.
    fn string(&mut self, keyword: &str) -> Result<String> {
        let start = self.cursor.position;
        let string = self.cursor.string()?;
        match (keyword, string.as_str()) {
            ("syntax", "proto2" | "proto3") => self.put(start, &format!("\"{string}\"")),
            ("syntax", _) => {
                self.cursor.position = start;
                return self.cursor.fail("the syntax must be \"proto2\" or \"proto3\"");
            }
            (_, "") => self.put(start, "\"\""),
            _ => self.put(start, "\"a\""),
        }
        Ok(string)
    }

    /// Reads the options in square brackets at the end of a statement that has had `commas` commas.
    fn brackets(&mut self, commas: usize) -> Result<Vec<Setting>> {
        if commas >= RANGES_WITH_OPTIONS_MAX {
            let message =
                format!("at most {RANGES_WITH_OPTIONS_MAX} ranges can share their options");
            return self.cursor.fail(&message);
        }
        self.cursor.position += 1;
        let mut options = Vec::new();
        loop {
            self.cursor.count()?;
            options.push(self.cursor.setting()?);
            if !self.cursor.eat(b',')? {
                break;
            }
        }
        self.cursor.require(b']')?;
        match self.cursor.peek()? {
            Some(b';' | b'{') => Ok(options),
            _ => self.cursor.unexpected("';'"),
        }
    }
}
