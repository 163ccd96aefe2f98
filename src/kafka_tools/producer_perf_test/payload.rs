//! The values of the records: random letters, lines of a file, or growing numbers.

use std::io::ErrorKind;

use crate::separator::Separator;
use vltava_protocol::encoding;
use vltava_tools::argparse::Parsed;
use vltava_tools::options::Exception;
use vltava_tools::{say, user_file};

/// The size of the pool of random letters beyond one record. A record begins at a random place in the pool.
const POOL_BYTES: usize = 1 << 16;

/// The generator of record values.
pub(super) enum Payload {
    Random { pool: Vec<u8>, size: usize, state: u64 },
    Lines { lines: Vec<Vec<u8>>, state: u64 },
    Monotonic { text: String },
}

impl Payload {
    /// The payload that the options choose; by default `size` random letters.
    pub(super) fn new(parsed: &Parsed, size: u64, seed: u64) -> Result<Self, Exception> {
        if parsed.has("payload-monotonic") {
            return Ok(Self::Monotonic { text: String::new() });
        }
        if let Some(path) = parsed.value("payload-file") {
            return Ok(Self::Lines { lines: lines(parsed, path)?, state: seed });
        }
        let size = usize::try_from(size).unwrap_or(usize::MAX);
        let mut state = seed;
        let letter = |_| b'A' + u8::try_from(random(&mut state) % 26).unwrap_or(0);
        let pool = (0..size.saturating_add(POOL_BYTES)).map(letter).collect();
        Ok(Self::Random { pool, size, state })
    }

    /// The value of record `number`.
    pub(super) fn next(&mut self, number: u64) -> &[u8] {
        match self {
            Self::Random { pool, size, state } => {
                let start = random(state) as usize % POOL_BYTES;
                pool.get(start..start + *size).unwrap_or_default()
            }
            Self::Lines { lines, state } => {
                let index = random(state) as usize % lines.len().max(1);
                lines.get(index).map(Vec::as_slice).unwrap_or_default()
            }
            Self::Monotonic { text } => {
                *text = number.to_string();
                text.as_bytes()
            }
        }
    }
}

/// xorshift64*: repeatable, and good enough for letters. The state must not be 0.
pub(super) fn random(state: &mut u64) -> u32 {
    *state ^= *state >> 12;
    *state ^= *state << 25;
    *state ^= *state >> 27;
    (state.wrapping_mul(0x2545_f491_4f6c_dd1d) >> 33) as u32
}

/// Reads the payloads from the file at `path`.
fn lines(parsed: &Parsed, path: &str) -> Result<Vec<Vec<u8>>, Exception> {
    let absolute = std::path::absolute(path).unwrap_or_else(|_| path.into());
    say(&format!("Reading payloads from: {}\n", absolute.display()));
    let bytes = match user_file::read_up_to(path.as_ref(), user_file::BYTES_MAX) {
        Err(error) if error.kind() == ErrorKind::NotFound => Vec::new(),
        read => read.map_err(|error| user_file::refusal(path.as_ref(), &error))?,
    };
    let lines = split(bytes, parsed.value("payload-delimiter").unwrap_or("\n"))?;
    if lines.is_empty() {
        return Err(Exception::plain("The payload file is missing or empty."));
    }
    say(&format!("Number of records read: {}\n", lines.len()));
    Ok(lines)
}

/// Splits a file into payloads as Java's `Scanner` does: one delimiter at either end is skipped.
fn split(bytes: Vec<u8>, delimiter: &str) -> Result<Vec<Vec<u8>>, Exception> {
    // Without a byte-order mark the file may be binary, so its bytes are sent as they are.
    let is_marked =
        matches!(bytes[..], [0xef, 0xbb, 0xbf, ..] | [0xff, 0xfe, ..] | [0xfe, 0xff, ..]);
    let text = if is_marked { encoding::decode(&bytes) } else { None };
    let bytes = text.map_or(bytes, String::into_bytes);

    let mut parts = Separator::new(delimiter).split(&bytes)?;
    parts.pop_if(|last| last.is_empty());
    let skipped = usize::from(parts.first().is_some_and(|first| first.is_empty()));
    Ok(parts.into_iter().skip(skipped).map(<[u8]>::to_vec).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn payloads_are_random_letters() {
        let mut payload = Payload::new(&Parsed::default(), 100, 1).expect("letters");
        let first = payload.next(0).to_vec();
        assert!(first.len() == 100 && first.iter().all(u8::is_ascii_uppercase));
        assert_ne!(payload.next(1), first);
    }

    #[test]
    fn payloads_are_growing_numbers() {
        let mut payload = Payload::Monotonic { text: String::new() };
        assert_eq!(payload.next(7), b"7");
    }

    #[test]
    fn payloads_come_from_a_file() {
        let split = |bytes: &[u8], delimiter| split(bytes.to_vec(), delimiter).expect("payloads");
        assert_eq!(split(b"a\tb\tc", r"\t"), [b"a", b"b", b"c"]);
        assert_eq!(split(b"\na\n\n\xff\n\n", r"\n"), [&b"a"[..], b"", b"\xff", b""]);
        assert_eq!(split(b"\xff\xfea\0\r\0\n\0b\0", r"\r\n"), [b"a", b"b"]);
        assert!(split(b"", "\n").is_empty() && split(b"\n", "\n").is_empty());
    }
}
