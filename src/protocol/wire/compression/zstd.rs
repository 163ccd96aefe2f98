//! Reads zstd (RFC 8878) frame by frame, with a context that is kept for the next batch.
//!
//! A context has 160 KiB and a window. Creating one takes as long as unpacking a small batch. A context with a large
//! window is not kept. All threads share the contexts: the blocking pool may have hundreds of threads, and each would
//! otherwise hold megabytes.

use std::io;
use std::sync::Mutex;

use ::zstd::zstd_safe::{DCtx, DParameter, InBuffer, OutBuffer, ResetDirective, get_error_name};

/// The largest window that a frame may use (2^27 bytes, the default of zstd's tools). This limits the memory that a
/// frame can cost.
const WINDOW_LOG_MAX: u32 = 27;
/// The number of bytes decompressed at a time.
const BUFFER: usize = 16 << 10;
/// The size of the largest context that is reused, in bytes. Java's producers ask for windows of 2 MiB, and use little
/// of them.
const KEPT_MAX: usize = 4 << 20;

/// How many contexts are kept.
const CONTEXTS_MAX: usize = 32;

/// The contexts that no reader uses. The last one is the warmest.
static KEPT: Mutex<Vec<Box<Context>>> = Mutex::new(Vec::new());

struct Context {
    decoder: DCtx<'static>,
    /// The most recently decompressed bytes.
    unpacked: [u8; BUFFER],
}

pub(super) struct ZstdReader<'a> {
    /// The decoder context; `Some` until the reader is dropped.
    context: Option<Box<Context>>,
    packed: InBuffer<'a>,
    /// Whether a frame has begun and not ended. At least one frame is needed.
    is_in_frame: bool,
    /// The length of the last output, and how much of it was read.
    length: usize,
    position: usize,
}

impl<'a> ZstdReader<'a> {
    pub(super) fn new(data: &'a [u8]) -> io::Result<Self> {
        let context = match KEPT.lock().ok().and_then(|mut kept| kept.pop()) {
            Some(mut kept) => {
                // Resets the decoder, which may be in the middle of a frame, and keeps the memory.
                kept.decoder.reset(ResetDirective::SessionOnly).map_err(failed)?;
                kept
            }
            None => {
                let mut decoder = DCtx::try_create().ok_or(io::ErrorKind::OutOfMemory)?;
                decoder.set_parameter(DParameter::WindowLogMax(WINDOW_LOG_MAX)).map_err(failed)?;
                Box::new(Context { decoder, unpacked: [0; BUFFER] })
            }
        };
        let packed = InBuffer::around(data);
        Ok(Self { context: Some(context), packed, is_in_frame: true, length: 0, position: 0 })
    }

    pub(super) fn fill_buf(&mut self) -> io::Result<&[u8]> {
        while self.position == self.length && self.unpack()? {}
        let unpacked = self.context.as_ref().map_or(&[][..], |context| &context.unpacked);
        Ok(&unpacked[self.position..self.length])
    }

    pub(super) fn consume(&mut self, bytes: usize) {
        self.position += bytes;
    }

    /// Decompresses the next piece, which may be empty. Returns false at the end of the stream.
    fn unpack(&mut self) -> io::Result<bool> {
        let is_input_used_up = self.packed.pos() == self.packed.src.len();
        if is_input_used_up && !self.is_in_frame {
            return Ok(false);
        }
        let Some(context) = &mut self.context else { return Ok(false) };

        self.length = 0;
        self.position = 0;
        let mut unpacked = OutBuffer::around(&mut context.unpacked[..]);
        let hint = context.decoder.decompress_stream(&mut unpacked, &mut self.packed);
        let length = unpacked.pos();
        // The decoder's hint for the next input size is 0 at the end of a frame.
        self.is_in_frame = hint.map_err(failed)? > 0;
        self.length = length;

        if is_input_used_up && self.is_in_frame && length == 0 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        Ok(true)
    }
}

impl Drop for ZstdReader<'_> {
    fn drop(&mut self) {
        if let Some(context) = self.context.take().filter(|it| it.decoder.sizeof() <= KEPT_MAX)
            && let Ok(mut kept) = KEPT.lock()
            && kept.len() < CONTEXTS_MAX
        {
            kept.push(context);
        }
    }
}

fn failed(code: usize) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, get_error_name(code))
}

#[cfg(test)]
mod tests {
    use ::zstd::stream::encode_all;

    use super::*;

    fn read(data: &[u8]) -> io::Result<Vec<u8>> {
        let mut reader = ZstdReader::new(data)?;
        let mut all = Vec::new();
        loop {
            let some = reader.fill_buf()?;
            if some.is_empty() {
                return Ok(all);
            }
            let taken = some.len().div_ceil(2);
            all.extend_from_slice(&some[..taken]);
            reader.consume(taken);
        }
    }

    fn content() -> Vec<u8> {
        (0..200_000_u32).map(|i| (i.wrapping_mul(2_654_435_761) >> 29) as u8 + b'a').collect()
    }

    #[test]
    fn frames_follow_each_other_and_none_is_cut() {
        let packed = encode_all(&content()[..], 3).unwrap();
        assert!(read(&packed).unwrap() == content());
        let two = [&packed[..], &encode_all(&b"behind"[..], 1).unwrap()].concat();
        assert!(read(&two).unwrap() == [&content()[..], b"behind"].concat());
        assert!(read(&[]).is_err());
        assert_eq!(read(&encode_all(&[][..], 3).unwrap()).unwrap(), b"");
        let short = encode_all(&content()[..3_000], 3).unwrap();
        for cut in 0..short.len() {
            assert!(read(&short[..cut]).is_err(), "{cut}");
        }
        assert!(read(&[&short[..], &[1, 2, 3, 4, 5]].concat()).is_err());
    }

    #[test]
    fn a_new_thread_gets_the_context_of_another() {
        let packed = encode_all(&content()[..], 3).unwrap();
        let memory =
            || ZstdReader::new(&packed).unwrap().context.as_ref().unwrap().decoder.sizeof();
        // Other tests of this process may take the context in between.
        assert!((0..100).any(|_| {
            read(&packed).unwrap();
            std::thread::scope(|threads| threads.spawn(memory).join().unwrap()) > 1 << 20
        }));
    }

    #[test]
    fn a_context_is_reusable_after_any_batch() {
        let packed = encode_all(&content()[..], 3).unwrap();
        for cut in [5, packed.len() / 2] {
            assert!(read(&packed[..cut]).is_err());
            assert!(read(&packed).unwrap() == content());
        }
        let mut damaged = packed.clone();
        damaged[packed.len() / 3] ^= 0x55;
        let _ = read(&damaged);
        assert!(read(&packed).unwrap() == content());
        // A reader that is dropped in the middle of a frame, and two readers at a time.
        let mut first = ZstdReader::new(&packed).unwrap();
        let begin = first.fill_buf().unwrap().to_vec();
        assert!(!begin.is_empty() && content().starts_with(&begin));
        assert!(read(&packed).unwrap() == content());
        drop(first);
        assert!(read(&packed).unwrap() == content());
    }
}
