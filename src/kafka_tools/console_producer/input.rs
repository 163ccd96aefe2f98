//! The input as blocks of whole lines. As in Java, a line ends with LF, CR, or both.

use std::io::{ErrorKind, Read};

use bytes::{Buf, Bytes, BytesMut};

use vltava_tools::say;

/// The size of a block, in bytes. A longer line makes a longer block.
const BLOCK_BYTES: usize = 256 << 10;

/// The longest line that is read, for a producer that sends at most `request_bytes_max`. Escapes and
/// the names of fields can make a line much longer than its record.
pub(super) fn line_bytes_max(request_bytes_max: usize) -> usize {
    request_bytes_max.saturating_mul(16).max(16 << 20)
}

fn ends_line(byte: &u8) -> bool {
    matches!(byte, b'\n' | b'\r')
}

/// Reads `input` and passes it to `on_block` in blocks of whole lines, until the input ends or
/// `on_block` returns false. With `prompt`, a `>` is printed before each read. The error says why
/// the next line is not read.
pub(super) fn read_blocks(
    mut input: impl Read,
    prompt: bool,
    line_bytes_max: usize,
    mut on_block: impl FnMut(Bytes) -> bool,
) -> Result<(), String> {
    let mut buffer = BytesMut::new();
    // A line that ends with CR is passed on without waiting for the LF that may follow.
    let mut last_read_ended_with_cr = false;
    loop {
        if prompt {
            say(">");
        }

        let start = buffer.len();
        buffer.resize(start + BLOCK_BYTES, 0);
        let read = input.read(&mut buffer[start..]);
        buffer.truncate(start + read.as_ref().map_or(0, |count| *count));
        match read {
            Ok(0) => break,
            Ok(_) => {}
            Err(error) if error.kind() == ErrorKind::Interrupted => continue,
            Err(error) => return Err(format!("it cannot be read: {error}")),
        }

        // Drop the LF of a CR LF whose CR ended the previous block.
        if last_read_ended_with_cr && buffer.starts_with(b"\n") {
            buffer.advance(1);
        }
        last_read_ended_with_cr = buffer.ends_with(b"\r");

        // Pass on all complete lines. The start of an incomplete one stays in the buffer.
        if let Some(end) = buffer[start..].iter().rposition(ends_line)
            && !on_block(buffer.split_to(start + end + 1).freeze())
        {
            return Ok(());
        }
        if buffer.len() > line_bytes_max {
            return Err(format!(
                "the line has more than {line_bytes_max} bytes. Each record needs a line of its own, \
                 and a large one a higher max.request.size"
            ));
        }
    }

    // The last line may lack a line end.
    if !buffer.is_empty() {
        on_block(buffer.freeze());
    }
    Ok(())
}

/// The lines of a block, without their ends.
pub(super) fn lines(mut block: &[u8]) -> impl Iterator<Item = &[u8]> {
    std::iter::from_fn(move || {
        if block.is_empty() {
            return None;
        }
        let (line, rest) = block.split_at(block.iter().position(ends_line).unwrap_or(block.len()));
        block = rest.strip_prefix(b"\r\n").or_else(|| rest.get(1..)).unwrap_or_default();
        Some(line)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_endless_line_is_refused() {
        let input = Read::chain(&b"a\n"[..], std::io::repeat(b'x').take(4 << 20));
        let mut blocks = Vec::new();
        let read = read_blocks(input, false, 1 << 20, |block| {
            blocks.push(block.len());
            true
        });
        assert!(read.is_err_and(|why| why.contains("more than 1048576 bytes")));
        assert_eq!(blocks, [2]);
    }

    #[test]
    fn lines_end_in_three_ways_wherever_a_read_ends() {
        let text = b"a\rb\r\n\nc\r\r\nd";
        for at in 0..text.len() {
            let (first, second) = text.split_at(at);
            let mut found = Vec::new();
            read_blocks(Read::chain(first, second), false, 10, |block| {
                found.extend(lines(&block).map(<[u8]>::to_vec));
                true
            })
            .expect("the lines are short");
            assert_eq!(found, [&b"a"[..], b"b", b"", b"c", b"", b"d"], "{at}");
        }
    }
}
