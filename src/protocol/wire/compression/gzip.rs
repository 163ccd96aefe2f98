//! Reads gzip as Java does. The size that a stream claims is ignored.

use std::io::{self, Read};

use flate2::bufread::GzDecoder;

/// The first bytes of a gzip member: its magic, and the number of the method "deflate".
const MEMBER_START: [u8; 3] = [0x1f, 0x8b, 8];

/// A gzip reader like Java's: there may be several members, and other bytes after a member are ignored.
pub(super) struct Gunzip<'a>(GzDecoder<&'a [u8]>);

impl<'a> Gunzip<'a> {
    pub(super) fn new(data: &'a [u8]) -> io::Result<Self> {
        if data.is_empty() {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        Ok(Self(GzDecoder::new(data)))
    }
}

impl Read for Gunzip<'_> {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        loop {
            let read = self.0.read(into)?;
            let rest = *self.0.get_ref();
            if read > 0 || into.is_empty() || !rest.starts_with(&MEMBER_START) {
                return Ok(read);
            }
            self.0 = GzDecoder::new(rest);
        }
    }
}
