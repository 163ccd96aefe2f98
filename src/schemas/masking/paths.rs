//! The paths of `metadata.tags`, such as `**.ssn`. `*` stands for any text without a dot, and `**` for any text.
//!
//! A version's metadata uses them to give tags to fields, which masking then hides from a reader.
//!
//! All paths are matched at once by the shift-and (bitap) algorithm, so no text is read twice. The
//! paths lie end to end in a vector of bits, with one *place* for each byte or star, and one for
//! each path's end. In a *state* of the matcher, a bit is set if the text so far matches its path
//! up to that place.

use std::collections::BTreeSet;

use crate::SchemaError;

/// The size limit of all paths together.
const BYTES_MAX: usize = 64 << 10;

#[derive(Clone, Copy, PartialEq)]
enum Part {
    Byte(u8),
    /// Any text without a dot.
    Name,
    /// Any text.
    Deep,
}

/// A set of paths. Each vector of bits has [`Paths::words`] words.
#[derive(Default)]
pub(crate) struct Paths {
    /// The first place of each path, and the next too if that is a star.
    start: Vec<u64>,
    /// The place after the end of each path.
    ends: Vec<u64>,
    /// The places of `*` and `**`.
    stars: Vec<u64>,
    /// The places of `**`.
    deep: Vec<u64>,
    /// For each byte, the places that have it.
    bytes: Vec<u64>,
}

/// Splits a path into bytes and stars. Adjacent stars are merged into one.
fn parts(path: &str) -> Vec<Part> {
    let path = path.replace("**.*", "**");
    let mut parts = Vec::new();
    let mut bytes = path.bytes();
    while let Some(byte) = bytes.next() {
        match (byte, parts.last_mut()) {
            (b'*', Some(last @ (Part::Name | Part::Deep))) => *last = Part::Deep,
            (b'?', Some(Part::Name | Part::Deep)) => {}
            // `?` is one character, of any number of bytes. As `*` it hides no less.
            (b'*' | b'?', _) => parts.push(Part::Name),
            (b'\\', _) => parts.push(Part::Byte(bytes.next().unwrap_or(byte))),
            _ => parts.push(Part::Byte(byte)),
        }
    }
    parts
}

fn set_bit(bits: &mut [u64], place: usize) {
    bits[place / 64] |= 1 << (place % 64);
}

impl Paths {
    /// Compiles `paths` to bit vectors, in which each path has a bit for each of its parts and one
    /// for its end. A part is a literal byte, a `*` (`Name`) or a `**` (`Deep`). The vectors mark:
    ///
    /// * `start`: the places at which matching begins.
    /// * `ends`: the place after each path, which means a match.
    /// * `stars`: the places of `*` and `**`, and `deep` those of `**` only.
    /// * `bytes`: for each of the 256 byte values in turn, the places that have it.
    pub(crate) fn new(paths: &BTreeSet<String>) -> Result<Self, SchemaError> {
        let places: usize = paths.iter().map(|path| path.len() + 1).sum();
        if places > BYTES_MAX {
            let why = format!("the paths in the metadata have more than {BYTES_MAX} bytes");
            return Err(SchemaError::too_large(why));
        }

        let words = places.div_ceil(64);
        let [mut start, mut ends, mut stars, mut deep] = [(); 4].map(|()| vec![0; words]);
        let mut bytes = vec![0; 256 * words];
        let mut place = 0;

        for parts in paths.iter().map(|path| parts(path)) {
            set_bit(&mut start, place);
            // A leading star may stand for nothing, so a match can also begin behind it.
            if matches!(parts.first(), Some(Part::Name | Part::Deep)) {
                set_bit(&mut start, place + 1);
            }
            for part in parts {
                match part {
                    Part::Byte(byte) => set_bit(&mut bytes[usize::from(byte) * words..], place),
                    Part::Name | Part::Deep => set_bit(&mut stars, place),
                }
                if part == Part::Deep {
                    set_bit(&mut deep, place);
                }
                place += 1;
            }
            set_bit(&mut ends, place);
            place += 1;
        }
        Ok(Self { start, ends, stars, deep, bytes })
    }

    /// Whether there is no path.
    pub(crate) fn is_empty(&self) -> bool {
        self.start.is_empty()
    }

    /// The length of a state; 0 if there is no path.
    pub(crate) fn words(&self) -> usize {
        self.start.len()
    }

    /// The state before any text.
    pub(crate) fn start(&self) -> &[u64] {
        &self.start
    }

    /// Moves `state` over `text`. Returns whether a path matches all the text so far.
    pub(crate) fn advance(&self, state: &mut [u64], text: &[u8]) -> bool {
        for &byte in text {
            // A place that expects this byte moves on by one. A star consumes the byte and stays.
            let having = &self.bytes[usize::from(byte) * self.words()..];
            let staying = if byte == b'.' { &self.deep } else { &self.stars };
            let mut carry = 0;
            for (word, bits) in state.iter_mut().enumerate() {
                let moved = *bits & having[word];
                let next = (moved << 1) | carry | (*bits & staying[word]);
                // A star may stand for nothing, and is never followed by another.
                let passed = next & self.stars[word];
                *bits = next | (passed << 1);
                carry = (moved | passed) >> 63;
            }
        }
        state.iter().zip(&self.ends).any(|(bits, ends)| bits & ends != 0)
    }

    pub(crate) fn matches(&self, text: &str) -> bool {
        self.advance(&mut self.start.clone(), text.as_bytes())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn wildcards_respect_dots_wherever_a_path_lies_in_the_words() {
        let cases = [
            ("**.ssn", "a.b.ssn", true),
            ("**.ssn", "a.b.ssn2", false),
            ("**.ssn", "a.xssn", false),
            ("*.ssn", "a.b.ssn", false),
            ("a*.b.e*", "alice.b.e", true),
            ("a.**.*", "a.b", true),
            ("a.s?n", "a.sün", true),
            ("a.\\*", "a.b", false),
        ];
        for (path, text, expected) in cases {
            for padding in 0..130 {
                let paths = Paths::new(&["!".repeat(padding), path.to_owned()].into()).unwrap();
                assert_eq!(paths.matches(text), expected, "{path} {text} {padding}");
            }
        }
    }
}
