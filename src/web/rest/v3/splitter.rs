//! Cuts a stream of JSON objects into its objects, wherever its pieces end. Pure, and it looks at each byte once.

use crate::rest::body_limits::{BODY_BYTES_MAX, too_long};
use crate::rest::call::BOM;
use crate::rest::failure::Failure;
use vltava_schemas::Quoting;

/// The state of splitting a stream into JSON objects.
#[derive(Default)]
pub(super) struct Splitter {
    /// The bytes of the incomplete object so far.
    open: Vec<u8>,
    depth: usize,
    quoting: Quoting,
}

impl Splitter {
    /// Consumes bytes from the start of `piece` until an object is complete, and returns the
    /// object. Returns `None` if `piece` ends first. After an error the stream cannot go on,
    /// because the start of the next object is unknown.
    pub(super) fn take(&mut self, piece: &mut &[u8]) -> Result<Option<Vec<u8>>, Failure> {
        if self.depth == 0 {
            // Between objects, only white space and the bytes of a byte order mark may occur.
            let is_space = |byte: &&u8| byte.is_ascii_whitespace() || BOM.contains(byte);
            *piece = &piece[piece.iter().take_while(is_space).count()..];
            if piece.first().is_some_and(|byte| *byte != b'{') {
                return Err(Failure::wrong(
                    "The body must be objects in JSON, one after the other, without commas.",
                ));
            }
        }

        // Count the braces, except those within strings.
        let last = piece.iter().position(|&byte| {
            match (self.quoting.covers(byte), byte) {
                (false, b'{') => self.depth += 1,
                (false, b'}') => self.depth -= 1,
                _ => {}
            }
            self.depth == 0
        });
        let (taken, rest) = piece.split_at(last.map_or(piece.len(), |last| last + 1));
        *piece = rest;
        if self.open.len() + taken.len() > BODY_BYTES_MAX {
            return Err(too_long());
        }
        self.open.extend_from_slice(taken);
        Ok(last.map(|_| std::mem::take(&mut self.open)))
    }

    /// The bytes received so far of the incomplete JSON object.
    pub(super) const fn open_bytes(&self) -> usize {
        self.open.len()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn split(pieces: &[&[u8]]) -> Result<Vec<Vec<u8>>, u32> {
        let mut splitter = Splitter::default();
        let mut objects = Vec::new();
        for mut piece in pieces.iter().copied() {
            while let Some(object) = splitter.take(&mut piece).map_err(|failure| failure.code)? {
                objects.push(object);
            }
        }
        Ok(objects)
    }

    #[test]
    fn objects_are_found_wherever_a_piece_ends() {
        let objects = [r#"{"a":{"b":"}\"\\"}}"#, "{}", r#"{"c":["{"]}"#];
        let text = format!("\u{feff}{}\r\n{}{} ", objects[0], objects[1], objects[2]);
        for at in 0..text.len() {
            let (first, second) = text.as_bytes().split_at(at);
            assert_eq!(split(&[first, second]), Ok(objects.map(Vec::from).to_vec()), "{at}");
        }
    }

    #[test]
    fn other_values_and_endless_objects_are_refused() {
        assert_eq!(split(&[b"[{}]"]), Err(400));
        assert_eq!(split(&[b"{}}"]), Err(400));
        assert_eq!(split(&[&vec![b'{'; BODY_BYTES_MAX + 1]]), Err(413));
    }
}
