//! Masks JSON records in one pass, without building a tree. [`crate::masking`] gives the overview.
//!
//! A value is *hidden* if it has a tag, such as `PII`, that the reader may not see: in a schema, or
//! by a *path* such as `**.ssn`, which is matched while the record is read. A hidden property is
//! left out. If it is required it gets a *blank* (an empty value), and if its tag has *pseudonyms*
//! it gets a keyed hash. Properties that the schema does not describe are left out too.
//!
//! `tags` compiles the [`JsonPlan`], which has a [`State`] for each position in a record.

use std::io::Write;
use std::sync::Arc;

use super::pattern::{PatternId, Patterns};
use crate::limits::VALUE_DEPTH_MAX;
use crate::masking::paths::Paths;
use crate::masking::{Misfit, Outcome, Output, TOO_DEEP};

/// The kinds of values, as bits. Null is allowed everywhere.
pub(super) const SCALAR: u8 = 1;
pub(super) const ARRAY: u8 = 2;
pub(super) const OBJECT: u8 = 4;

/// The state that describes nothing: it allows any value, and names no property.
pub(super) const UNDESCRIBED: usize = 0;
const NOT_JSON: Misfit = "it is not JSON";

/// The paths and the patterns of all versions.
#[derive(Default)]
pub(super) struct Matchers {
    pub(super) paths: Paths,
    pub(super) patterns: Patterns,
}

/// What to do with the values at one position in a record, such as `$.address.city`.
#[derive(Default)]
pub(super) struct State {
    /// The kinds of values that the schema allows, as bits.
    pub(super) kinds: u8,
    pub(super) is_hidden: bool,
    /// The tags with pseudonyms without which the schemas would not hide this value.
    pub(super) pseudonyms: Vec<usize>,
    /// The text that replaces a hidden value which cannot be left out.
    pub(super) blank: Vec<u8>,
    /// Whether the schema accepts that text.
    pub(super) is_blank_valid: bool,
    /// The state of an array's items.
    pub(super) items: usize,
    /// Whether the schema refuses an empty array.
    pub(super) needs_items: bool,
    /// The properties, by the length of their names and then by name.
    pub(super) properties: Vec<Property>,
    /// The state of the other properties. They are kept if `describes_all_names` is set or a
    /// pattern in `describing_patterns` matches them, unless a pattern in `hiding_patterns` does.
    pub(super) rest: usize,
    /// Whether the schema describes all other properties.
    pub(super) describes_all_names: bool,
    pub(super) describing_patterns: Vec<PatternId>,
    pub(super) hiding_patterns: Vec<PatternId>,
}

pub(super) struct Property {
    pub(super) name: Box<[u8]>,
    /// The index of its state. `None` if only other versions name it, so that it is left out.
    pub(super) state: Option<usize>,
    pub(super) is_required: bool,
}

pub(crate) struct JsonPlan {
    pub(super) states: Vec<State>,
    pub(super) root: usize,
    pub(super) has_tags: bool,
    pub(super) matchers: Arc<Matchers>,
    /// For each tag with pseudonyms, the paths of all other tags.
    pub(super) matchers_without_tag: Vec<Arc<Matchers>>,
    pub(crate) bytes: usize,
}

/// Buffers that are used again for each record.
#[derive(Default)]
pub(crate) struct Buffers {
    /// The path of the current property, if there are both paths and pseudonyms.
    path: Vec<u8>,
    /// The name of a property without its escapes.
    name: Vec<u8>,
    /// A stack of states of the path matcher: one for the record, and one for each enclosing
    /// property.
    paths: Vec<u64>,
}

impl JsonPlan {
    /// Copies the JSON in `payload` to `out`, without what is hidden or not named by the schema.
    /// Anything after the first value is dropped. `has_lost` in the outcome tells that data were
    /// removed, so that different records may have become equal.
    pub(crate) fn run(
        &self,
        payload: &[u8],
        scratch: &mut Buffers,
        out: Output<'_>,
    ) -> Result<Outcome, Misfit> {
        // Start matching the paths at `$`, which stands for the record.
        let paths = &self.matchers.paths;
        scratch.paths.clear();
        scratch.path.clear();
        scratch.path.push(b'$');
        scratch.paths.extend(paths.start());
        paths.advance(&mut scratch.paths, b"$");

        // Skip a byte order mark, and limit the work of matching names against regular expressions.
        let rest = payload.strip_prefix("\u{feff}".as_bytes()).unwrap_or(payload);
        let steps_left = 64 * payload.len() + 10_000;
        let outcome = Outcome::default();
        let mut run = Run { plan: self, rest, out, scratch, steps_left, outcome };

        // A tag on the root schema hides the whole value. Only properties are hidden by a path.
        let root = &self.states[self.root];
        let matches_tagged_path = false;
        if let Some(tag) = run.pseudonym_tag(root, matches_tagged_path)
            && root.is_hidden
        {
            run.write_pseudonym(tag, root)?;
        } else if root.is_hidden {
            run.skip_value(0)?;
            run.out.put_replacement(&root.blank)?;
        } else {
            run.value(self.root, 0)?;
        }

        // If anything can be hidden, each record counts as changed. Otherwise the outcome would
        // tell whether this record has a hidden property.
        let may_hide = self.has_tags || !paths.is_empty();
        let has_trailing_bytes = run.peek().is_some();
        Ok(Outcome {
            is_changed: may_hide || run.outcome.is_changed || has_trailing_bytes,
            has_hidden: self.has_tags || run.outcome.has_hidden,
            has_lost: run.outcome.has_lost || has_trailing_bytes,
            is_unsafe: false,
        })
    }
}

/// The state of masking one payload.
struct Run<'a, 'o> {
    plan: &'a JsonPlan,
    rest: &'a [u8],
    out: Output<'o>,
    scratch: &'a mut Buffers,
    /// The work that patterns may still take.
    steps_left: usize,
    outcome: Outcome,
}

impl<'a> Run<'a, '_> {
    /// The next byte behind white space.
    #[inline]
    fn peek(&mut self) -> Option<u8> {
        while let [b' ' | b'\t' | b'\n' | b'\r', rest @ ..] = self.rest {
            self.rest = rest;
        }
        self.rest.first().copied()
    }

    /// Consumes `byte` if it is next after white space, and returns whether it was.
    #[inline]
    fn take(&mut self, byte: u8) -> bool {
        let is_next = self.peek() == Some(byte);
        self.rest = &self.rest[usize::from(is_next)..];
        is_next
    }

    /// Reads a string, with its quotes. Also returns whether it has an escape.
    fn string(&mut self) -> Result<(&'a [u8], bool), Misfit> {
        if self.peek() != Some(b'"') {
            return Err(NOT_JSON);
        }
        let mut end = 1;
        let mut has_escape = false;
        loop {
            let rest = self.rest.get(end..).ok_or(NOT_JSON)?;
            end += rest.iter().position(|byte| matches!(byte, b'"' | b'\\')).ok_or(NOT_JSON)?;
            if self.rest[end] == b'"' {
                return Ok((self.rest.split_off(..=end).ok_or(NOT_JSON)?, has_escape));
            }
            end += 2;
            has_escape = true;
        }
    }

    /// Reads a string, a number or a word.
    fn scalar(&mut self) -> Result<&'a [u8], Misfit> {
        let is_digit = |byte: &&u8| matches!(byte, b'0'..=b'9' | b'-' | b'+' | b'.' | b'e' | b'E');
        // Python writes the last three for numbers that JSON lacks.
        let words = ["null", "true", "false", "NaN", "Infinity", "-Infinity"];
        let length = match self.rest {
            [b'"', ..] => return Ok(self.string()?.0),
            [b'0'..=b'9', ..] | [b'-', b'0'..=b'9', ..] => {
                self.rest.iter().take_while(is_digit).count()
            }
            rest => {
                words.iter().find(|word| rest.starts_with(word.as_bytes())).ok_or(NOT_JSON)?.len()
            }
        };
        self.rest.split_off(..length).ok_or(NOT_JSON)
    }

    /// Returns the tag whose pseudonym replaces the next value, which is hidden. That is the first
    /// tag without which the value would be shown. `matches_tagged_path` says that a path hides it,
    /// and then no path of another tag may match. Objects and arrays get no pseudonym.
    fn pseudonym_tag(&mut self, state: &State, matches_tagged_path: bool) -> Option<usize> {
        let is_only_cause = |tag: &usize| {
            let paths = &self.plan.matchers_without_tag[*tag].paths;
            !matches_tagged_path || !paths.advance(&mut paths.start().to_vec(), &self.scratch.path)
        };
        let tag = state.pseudonyms.iter().copied().find(is_only_cause)?;
        if matches!(self.peek(), Some(b'{' | b'[')) { None } else { Some(tag) }
    }

    /// Replaces a text or a whole number by its pseudonym, and any other scalar but null by a blank.
    fn write_pseudonym(&mut self, tag: usize, state: &State) -> Result<(), Misfit> {
        let value = self.scalar()?;
        let pseudonyms = &mut self.out.pseudonyms[tag];
        if let [b'"', text @ .., b'"'] = value {
            let hashed = if text.contains(&b'\\') {
                unescape(text, &mut self.scratch.name).map(|()| pseudonyms.text(&self.scratch.name))
            } else {
                Some(pseudonyms.text(text))
            };
            self.out.bytes.push(b'"');
            self.out.bytes.extend(hashed.ok_or(NOT_JSON)?);
            self.out.put_replacement(b"\"")
        } else if let Some(number) = str::from_utf8(value).ok().and_then(|text| text.parse().ok()) {
            write!(self.out.bytes, "{}", pseudonyms.number(number)).map_err(|_| NOT_JSON)
        } else {
            self.outcome.has_lost |= value != b"null";
            self.out.put_replacement(if value == b"null" { value } else { &state.blank })
        }
    }

    /// Reads over a value without copying it.
    fn skip_value(&mut self, depth: usize) -> Result<(), Misfit> {
        self.outcome.has_lost = true;
        let start = self.out.bytes.len();
        match self.peek() {
            Some(b'{' | b'[') => self.value(UNDESCRIBED, depth)?,
            _ => _ = self.scalar()?,
        }
        self.out.bytes.truncate(start);
        Ok(())
    }

    /// Reads the next value and copies it, without the hidden values within it. `state` is the
    /// index of the plan's state for its position.
    fn value(&mut self, state: usize, depth: usize) -> Result<(), Misfit> {
        let plan = self.plan;
        let state = &plan.states[state];
        let first = self.peek().ok_or(NOT_JSON)?;
        let (kind, close) = match first {
            b'{' => (OBJECT, b'}'),
            b'[' => (ARRAY, b']'),
            _ => (SCALAR, 0),
        };

        // A value of the wrong kind is refused: a string in place of an object may be that object,
        // encoded twice, with all its hidden properties. Null holds no data, and always passes.
        let is_null = first == b'n';
        let is_allowed_kind = state.kinds & kind != 0;
        if !is_allowed_kind && !is_null {
            return Err("a value has another type than its schema");
        }

        if kind == SCALAR {
            let text = self.scalar()?;
            self.out.bytes.extend_from_slice(text);
            return Ok(());
        }
        if depth > VALUE_DEPTH_MAX {
            return Err(TOO_DEEP);
        }

        self.rest = &self.rest[1..];
        self.out.bytes.push(first);
        // A comma is written after each member that is copied.
        let start = self.out.bytes.len();
        let mut is_closed = self.take(close);
        while !is_closed {
            if kind == OBJECT {
                self.property(state, depth + 1)?;
            } else {
                self.item(state, depth + 1)?;
            }
            is_closed = !self.take(b',');
            if is_closed && !self.take(close) {
                return Err(NOT_JSON);
            }
        }

        // Take back the comma behind the last member, if any member was copied.
        self.out.bytes.truncate(start.max(self.out.bytes.len() - 1));
        self.out.bytes.push(close);
        Ok(())
    }

    /// Reads an item of an array with the state `array`. Unless it is left out, appends it with a
    /// comma.
    fn item(&mut self, array: &State, depth: usize) -> Result<(), Misfit> {
        let item_state = &self.plan.states[array.items];
        // Paths name only properties.
        let matches_tagged_path = false;
        if !item_state.is_hidden {
            self.value(array.items, depth)?;
        } else if let Some(tag) = self.pseudonym_tag(item_state, matches_tagged_path) {
            self.write_pseudonym(tag, item_state)?;
        } else {
            return self.skip_value(depth);
        }
        self.out.bytes.push(b',');
        Ok(())
    }

    /// Reads a property of an object with the state `owner`. Unless it is left out, appends it with
    /// a comma: with its value, a pseudonym or a blank.
    fn property(&mut self, owner: &State, depth: usize) -> Result<(), Misfit> {
        let plan = self.plan;
        let (quoted, has_escape) = self.string()?;
        if !self.take(b':') {
            return Err(NOT_JSON);
        }

        let Buffers { name: unescaped, paths: matcher_stack, path } = &mut *self.scratch;
        let mut name = &quoted[1..quoted.len() - 1];
        if has_escape {
            unescape(name, unescaped).ok_or(NOT_JSON)?;
            name = unescaped.as_slice();
        }

        // Does a tagged path end at this property? Push a copy of the enclosing object's matcher
        // state, which is the last `paths.words()` entries of the stack, and advance it by `.name`.
        // It is popped at the end.
        let paths = &plan.matchers.paths;
        let outer_stack_len = matcher_stack.len();
        let outer_path_len = path.len();
        let mut matches_tagged_path = false;
        if !paths.is_empty() {
            // Only `pseudonym_tag` needs the path as a text.
            let has_pseudonym_tags = !plan.matchers_without_tag.is_empty();
            if has_pseudonym_tags {
                path.extend(b".".iter().chain(name));
            }
            matcher_stack.extend_from_within(outer_stack_len - paths.words()..);
            paths.advance(&mut matcher_stack[outer_stack_len..], b".");
            matches_tagged_path = paths.advance(&mut matcher_stack[outer_stack_len..], name);
        }
        self.outcome.has_hidden |= matches_tagged_path;

        let mut is_written = false;
        // `find` gives nothing if the schema does not describe the name, or a tagged pattern hides
        // it.
        if let Some((id, is_required)) = plan.find(owner, name, &mut self.steps_left)? {
            let state = &plan.states[id];
            let is_hidden = matches_tagged_path || state.is_hidden;
            let pseudonym =
                if is_hidden { self.pseudonym_tag(state, matches_tagged_path) } else { None };

            // A hidden property is left out, unless it is required or gets a pseudonym.
            is_written = !is_hidden || is_required || pseudonym.is_some();
            if is_written {
                self.out.bytes.extend_from_slice(quoted);
                self.out.bytes.push(b':');
                if let Some(tag) = pseudonym {
                    self.write_pseudonym(tag, state)?;
                } else if is_hidden {
                    self.skip_value(depth)?;
                    self.out.put_replacement(&state.blank)?;
                } else {
                    self.value(id, depth)?;
                }
                self.out.bytes.push(b',');
            }
        }
        if !is_written {
            self.outcome.is_changed = true;
            self.skip_value(depth)?;
        }

        self.scratch.paths.truncate(outer_stack_len);
        self.scratch.path.truncate(outer_path_len);
        Ok(())
    }
}

impl JsonPlan {
    /// Returns the state of the property `name` of `owner`, and whether it is required. Returns
    /// `None` if the property is left out.
    fn find(
        &self,
        owner: &State,
        name: &[u8],
        steps_left: &mut usize,
    ) -> Result<Option<(usize, bool)>, Misfit> {
        let position = owner.properties.binary_search_by(|property| {
            (property.name.len(), &*property.name).cmp(&(name.len(), name))
        });
        if let Ok(index) = position {
            let property = &owner.properties[index];
            return Ok(property.state.map(|state| (state, property.is_required)));
        }

        let is_named = owner.describes_all_names
            || self.matches_any(&owner.describing_patterns, name, steps_left)?;
        let is_kept = is_named && !self.matches_any(&owner.hiding_patterns, name, steps_left)?;
        Ok(is_kept.then_some((owner.rest, false)))
    }

    /// Whether any of `patterns` is found in `name`. The work is subtracted from `steps_left`.
    fn matches_any(
        &self,
        patterns: &[PatternId],
        name: &[u8],
        steps_left: &mut usize,
    ) -> Result<bool, Misfit> {
        for pattern in patterns {
            let name = str::from_utf8(name).map_err(|_| NOT_JSON)?;
            let spend = |steps| {
                let Some(left) = steps_left.checked_sub(steps) else { return false };
                *steps_left = left;
                true
            };
            let finds = self.matchers.patterns.finds(*pattern, name, spend);
            if finds.map_err(|_| "a pattern of its schema takes too long")? {
                return Ok(true);
            }
        }
        Ok(false)
    }
}

/// Consumes the four hexadecimal digits of a `\u` escape, and returns that UTF-16 code unit.
fn read_code_unit(text: &mut &[u8]) -> Option<u32> {
    let digits = text.split_off(..4)?;
    digits.iter().try_fold(0, |unit, digit| Some(unit * 16 + char::from(*digit).to_digit(16)?))
}

/// Replaces `out` by `text`, the inside of a JSON string, with its escapes resolved. Returns `None`
/// if an escape is invalid.
fn unescape(mut text: &[u8], out: &mut Vec<u8>) -> Option<()> {
    out.clear();
    while let Some(&byte) = text.split_off_first() {
        if byte != b'\\' {
            out.push(byte);
            continue;
        }
        let character = match *text.split_off_first()? {
            b'u' => match read_code_unit(&mut text)? {
                // A high surrogate must be followed by a low one. Together they are one character.
                high @ 0xd800..0xdc00 => {
                    text = text.strip_prefix(b"\\u")?;
                    let low = read_code_unit(&mut text)?
                        .checked_sub(0xdc00)
                        .filter(|low| *low < 0x400)?;
                    char::from_u32(0x10000 + ((high - 0xd800) << 10) + low)?
                }
                unit => char::from_u32(unit)?,
            },
            b'b' => '\u{8}',
            b'f' => '\u{c}',
            b'n' => '\n',
            b'r' => '\r',
            b't' => '\t',
            sign @ (b'"' | b'\\' | b'/') => char::from(sign),
            _ => return None,
        };
        out.extend(character.encode_utf8(&mut [0; 4]).as_bytes());
    }
    Some(())
}
