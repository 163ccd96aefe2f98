//! Reads the big-endian fields of keytabs, ticket caches and Java's key stores.

use bytes::Buf;

/// A reader over the unread bytes of a binary file. Each method returns none if they end too early.
pub(crate) struct Fields<'a>(pub(crate) &'a [u8]);

impl<'a> Fields<'a> {
    pub(crate) fn take(&mut self, length: usize) -> Option<&'a [u8]> {
        self.0.split_off(..length)
    }

    pub(crate) fn number16(&mut self) -> Option<u16> {
        self.0.try_get_u16().ok()
    }

    pub(crate) fn number32(&mut self) -> Option<u32> {
        self.0.try_get_u32().ok()
    }

    /// Reads a byte string with a 16-bit length prefix.
    pub(crate) fn counted16(&mut self) -> Option<&'a [u8]> {
        self.number16().and_then(|length| self.take(length.into()))
    }

    /// Reads a byte string with a 32-bit length prefix.
    pub(crate) fn counted32(&mut self) -> Option<&'a [u8]> {
        self.number32().and_then(|length| self.take(length.try_into().ok()?))
    }
}
