//! Splits a stream into frames: four bytes with the length, then the request. Never waits, and never allocates ahead.
//!
//! ```text
//! length: i32, big-endian │ API key: i16 │ version: i16 │ correlation id: i32 │ the rest of header and body
//!                         └──────────────────────── length bytes ────────────────────────────────────┘
//! ```

use bytes::{Buf, Bytes, BytesMut};

use vltava_network::proxy_header;

/// The reason why a stream is invalid.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum FrameError {
    /// The length is negative.
    #[error("a request announces the negative size {0}")]
    Negative(i32),
    /// The length exceeds `socket.request.max.bytes`.
    #[error("a request announces {0} bytes, more than socket.request.max.bytes")]
    TooLarge(i32),
    /// The length is too large because it is the beginning of a load balancer's header.
    #[error("{}", super::proxy::UNEXPECTED)]
    ProxyHeader,
}

/// Takes a whole frame from the front of `input`, without its length; none if it is not complete.
pub(crate) fn take(input: &mut BytesMut, max_bytes: usize) -> Result<Option<Bytes>, FrameError> {
    let Some(announced) = input.first_chunk::<4>() else { return Ok(None) };
    let announced = i32::from_be_bytes(*announced);
    let size = usize::try_from(announced).map_err(|_| FrameError::Negative(announced))?;
    if size > max_bytes {
        let is_header = proxy_header::begins(announced.to_be_bytes());
        return Err(if is_header {
            FrameError::ProxyHeader
        } else {
            FrameError::TooLarge(announced)
        });
    }

    if input.len() - 4 < size {
        return Ok(None);
    }
    input.advance(4);
    // Take the whole buffer if it has only this frame: splitting would allocate.
    let frame = if size == input.len() { std::mem::take(input) } else { input.split_to(size) };
    Ok(Some(frame.freeze()))
}

/// The end of the frame at the front, by its length. The length's own bytes are included.
pub(crate) fn end(input: &[u8]) -> Option<usize> {
    input.first_chunk::<4>().map(|size| i32::from_be_bytes(*size).max(0) as usize + 4)
}

/// The number of bytes to make room for: the rest of the frame at the front, but never more than the connection has
/// already sent, in this frame or an earlier one (`earned`). So an announced length alone costs no memory.
pub(crate) fn room_wanted(input: &BytesMut, least: usize, earned: usize) -> usize {
    let lacking = end(input).map_or(0, |end| end.saturating_sub(input.len()));
    lacking.min(earned.max(input.len())).max(least)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn frames_are_taken_whole() {
        let mut input = BytesMut::from(&b"\0\0\0\x02ab\0\0\0\x00\0\0\0\x05abc"[..]);
        assert_eq!(take(&mut input, 100), Ok(Some(Bytes::from_static(b"ab"))));
        assert_eq!(take(&mut input, 100), Ok(Some(Bytes::new())));
        assert_eq!(take(&mut input, 100), Ok(None));
        assert_eq!(input.len(), 7);
    }

    #[test]
    fn sizes_are_bounded() {
        let mut input = BytesMut::from(&b"\xff\xff\xff\xff"[..]);
        assert_eq!(take(&mut input, 100), Err(FrameError::Negative(-1)));
        let mut input = BytesMut::from(&b"\0\0\0\x65"[..]);
        assert_eq!(take(&mut input, 100), Err(FrameError::TooLarge(101)));
    }

    #[test]
    fn an_announced_size_allocates_nothing() {
        let input = BytesMut::from(&b"\x05\xff\xff\xff\0"[..]);
        assert_eq!(room_wanted(&input, 4096, 0), 4096);
        // A connection that has sent 10,000 bytes in an earlier frame gets that much buffer at once.
        assert_eq!(room_wanted(&input, 4096, 10_000), 10_000);
        let input = BytesMut::from(&b"\0\x01\0\0\0"[..]);
        assert_eq!(room_wanted(&input, 4096, 1 << 20), (1 << 16) - 1);
    }

    /// The frames and the final error do not depend on how the stream is divided into reads.
    #[test]
    fn frames_do_not_depend_on_how_they_arrive() {
        let mut seed = 7_u64;
        let mut random = |below: u64| {
            seed = seed
                .wrapping_mul(6_364_136_223_846_793_005)
                .wrapping_add(1_442_695_040_888_963_407);
            (seed >> 33) % below
        };
        for _ in 0..2_000 {
            let mut stream = Vec::new();
            for _ in 0..random(6) {
                let size = if random(8) == 0 { random(1 << 32) as u32 } else { random(40) as u32 };
                stream.extend(size.to_be_bytes());
                stream.extend((0..random(50)).map(|byte| byte as u8));
            }
            let mut whole = BytesMut::from(&stream[..]);
            let expected: Vec<_> = std::iter::from_fn(|| take(&mut whole, 100).transpose())
                .take(50)
                .scan(false, |over, frame| {
                    (!std::mem::replace(over, frame.is_err())).then_some(frame)
                })
                .collect();
            let mut input = BytesMut::new();
            let mut found = Vec::new();
            let mut rest = &stream[..];
            while !rest.is_empty() && found.last().is_none_or(Result::is_ok) {
                let (piece, left) = rest.split_at(1 + random(rest.len() as u64) as usize);
                input.extend_from_slice(piece);
                rest = left;
                assert!(room_wanted(&input, 16, 0) <= input.len().max(16));
                while let Some(frame) = take(&mut input, 100).transpose() {
                    let over = frame.is_err();
                    found.push(frame);
                    if over {
                        break;
                    }
                }
            }
            assert_eq!(found, expected);
        }
    }
}
