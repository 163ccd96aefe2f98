//! Translates the stream of a database whose encoding has one byte for each letter, such as `WIN1252`.
//!
//! The server could do that too. But it ends the stream at a byte that is no letter, in whichever table,
//! and does so again at each attempt.

use bytes::Bytes;

use super::connection::Connection;
use crate::failure::{Failure, Result};

/// A byte that no text in UTF-8 has. It keeps a value that cannot be translated from being written.
const NO_LETTER: &[u8] = &[0xff];

/// The letters of the bytes from 128 on.
pub(crate) struct Alphabet(pub(super) Vec<Option<String>>);

/// How the texts of a database become UTF-8.
pub(crate) enum Translation {
    ByServer,
    /// The database has no encoding, so its bytes are taken as they are.
    Needless,
    Own(Alphabet),
}

impl Alphabet {
    pub(super) fn translate(&self, text: &mut Bytes) {
        if text.is_ascii() {
            return;
        }
        let mut translated = Vec::with_capacity(2 * text.len());
        for byte in text.iter() {
            match byte.checked_sub(128).map(|index| self.0.get(usize::from(index))) {
                None => translated.push(*byte),
                Some(Some(Some(letter))) => translated.extend_from_slice(letter.as_bytes()),
                Some(_) => translated.extend_from_slice(NO_LETTER),
            }
        }
        *text = translated.into();
    }
}

impl Connection {
    /// Asks the server for its alphabet, so that the stream and a query give the same letters.
    pub(crate) async fn translation(&mut self) -> Result<Translation> {
        let sql = "SELECT pg_encoding_max_length(pg_char_to_encoding(getdatabaseencoding()))";
        if self.value(sql).await? != "1" {
            return Ok(Translation::ByServer);
        }
        if self.value("SHOW server_encoding").await? == "SQL_ASCII" {
            return Ok(Translation::Needless);
        }

        let mut letters = Vec::new();
        for byte in 128..=255 {
            letters.push(match self.value(&format!("SELECT chr({byte})")).await {
                Ok(letter) => Some(letter),
                Err(Failure::Database { code, .. }) if code.starts_with("22") => None,
                Err(failure) => return Err(failure),
            });
        }
        Ok(Translation::Own(Alphabet(letters)))
    }
}
