//! Keyed hashes in the place of values: AES-256-CMAC (NIST SP 800-38B) of a value's text, under the key of its tag.
//!
//! Records in other clusters hold these results, so they must never change.

use std::io::Write;

use aes::Aes256Enc;
use cmac::{Cmac, Mac};

/// Makes the pseudonyms of one tag.
pub struct Pseudonyms(Cmac<Aes256Enc>);

impl Pseudonyms {
    /// The pseudonyms under this key.
    pub fn new(key: &[u8; 32]) -> Self {
        Self(Cmac::new(key.into()))
    }

    fn hash(&mut self, value: &[u8]) -> u128 {
        self.0.update(value);
        u128::from_be_bytes(self.0.finalize_reset().into_bytes().into())
    }

    /// The pseudonym of a text or of bytes. It is a UUID of version 8, so that it also suits a field of that type.
    pub fn text(&mut self, value: &[u8]) -> [u8; 36] {
        const PLACES: [usize; 16] = [0, 2, 4, 6, 9, 11, 14, 16, 19, 21, 24, 26, 28, 30, 32, 34];
        const DIGITS: &[u8; 16] = b"0123456789abcdef";
        let mut bytes = self.hash(value).to_be_bytes();
        // Set the version and the variant of the UUID.
        bytes[6] = bytes[6] & 0x0f | 0x80;
        bytes[8] = bytes[8] & 0x3f | 0x80;

        let mut text = [b'-'; 36];
        for (byte, place) in bytes.into_iter().zip(PLACES) {
            text[place] = DIGITS[usize::from(byte >> 4)];
            text[place + 1] = DIGITS[usize::from(byte & 15)];
        }
        text
    }

    /// The pseudonym of a number: the first 63 bits of the hash of its decimal digits.
    pub fn number(&mut self, value: i128) -> i64 {
        let mut digits = std::io::Cursor::new([0; 40]);
        write!(digits, "{value}").expect("the longest number has 40 characters");
        (self.hash(&digits.get_ref()[..digits.position() as usize]) >> 65) as i64
    }
}
