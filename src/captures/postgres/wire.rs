//! The messages of PostgreSQL's protocol, version 3: their frames and their fields. Pure.
//!
//! A message is a letter for its kind, a length of four bytes that counts itself, and a body.

use bytes::{Buf, Bytes, BytesMut};

use crate::failure::{Failure, Result};

/// The largest message, and so the largest row. No topic takes a record of such a size as shipped.
pub(crate) const MESSAGE_BYTES_MAX: usize = 64 << 20;
/// No row that PostgreSQL sends is larger.
const ROW_BYTES_MAX: usize = (1 << 30) + 1_024;
/// So much of a row that is too large is kept, which is enough to tell its table.
const BEGINNING_BYTES: usize = 64;
/// The kind and the length.
const HEAD_BYTES: usize = 5;
/// The most characters of an error's message that are kept.
const ERROR_CHARACTERS_MAX: usize = 500;

/// A message of the server.
#[derive(Debug)]
pub(crate) struct Message {
    pub(crate) kind: u8,
    pub(crate) fields: Fields,
    /// The size of the rest of a row that is too large. The caller must skip so many bytes.
    pub(crate) missing_bytes: usize,
}

/// The value of one column in one row.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Cell {
    Null,
    /// A large value that an update has not changed. PostgreSQL leaves it out of its log.
    Unchanged,
    Text(Bytes),
}

pub(crate) type Row = Vec<Cell>;

impl Cell {
    /// The value, unless it is null or left out.
    pub(crate) fn text(&self) -> Result<Option<&str>> {
        let Self::Text(bytes) = self else { return Ok(None) };
        let text = std::str::from_utf8(bytes);
        text.map(Some).map_err(|_| Failure::Table("a value is not valid UTF-8".to_owned()))
    }

    pub(crate) fn size(&self) -> usize {
        match self {
            Self::Text(bytes) => bytes.len(),
            Self::Null | Self::Unchanged => 0,
        }
    }
}

/// Takes the first message out of `buffer`. Returns `None` if it has not come whole yet. Of a row with
/// more than `bytes_max`, only the beginning is taken.
pub(crate) fn cut(buffer: &mut BytesMut, bytes_max: usize) -> Result<Option<Message>> {
    let Some(&[kind, length @ ..]) = buffer.first_chunk::<HEAD_BYTES>() else { return Ok(None) };
    let length = u32::from_be_bytes(length) as usize;
    let Some(body_bytes) = length.checked_sub(4) else {
        return Err(Failure::protocol("a message that is shorter than its own length"));
    };
    let may_be_row = matches!(kind, b'd' | b'D') && body_bytes <= ROW_BYTES_MAX;
    if body_bytes > bytes_max && !may_be_row {
        return Err(Failure::protocol(format!(
            "a message of {body_bytes} bytes, and a capture takes at most {bytes_max}"
        )));
    }

    let taken_bytes = if body_bytes > bytes_max { BEGINNING_BYTES } else { body_bytes };
    if buffer.len() < HEAD_BYTES + taken_bytes {
        return Ok(None);
    }
    buffer.advance(HEAD_BYTES);
    let fields = Fields(buffer.split_to(taken_bytes).freeze());
    Ok(Some(Message { kind, fields, missing_bytes: body_bytes - taken_bytes }))
}

/// The failure for a row of more than [`MESSAGE_BYTES_MAX`].
pub(crate) fn row_too_large() -> Failure {
    let mebibytes = MESSAGE_BYTES_MAX >> 20;
    Failure::Table(format!("a row has more than {mebibytes} MiB. Exclude the large column"))
}

/// Frames a message of the client. Those before the login have no `kind`.
pub(crate) fn frame(kind: Option<u8>, body: &[u8]) -> Vec<u8> {
    let length = u32::try_from(body.len() + 4).unwrap_or(u32::MAX);
    [kind.as_slice(), &length.to_be_bytes(), body].concat()
}

/// The part of a message's body that is not read yet.
#[derive(Debug)]
pub(crate) struct Fields(pub(crate) Bytes);

fn cut_short<E>(_: E) -> Failure {
    Failure::protocol("a message that ends before its fields")
}

impl Fields {
    pub(crate) fn byte(&mut self) -> Result<u8> {
        self.0.try_get_u8().map_err(cut_short)
    }

    pub(crate) fn short(&mut self) -> Result<u16> {
        self.0.try_get_u16().map_err(cut_short)
    }

    pub(crate) fn int(&mut self) -> Result<u32> {
        self.0.try_get_u32().map_err(cut_short)
    }

    pub(crate) fn long(&mut self) -> Result<u64> {
        self.0.try_get_u64().map_err(cut_short)
    }

    pub(crate) fn bytes(&mut self, count: u32) -> Result<Bytes> {
        if count as usize > self.0.len() {
            return Err(cut_short(()));
        }
        Ok(self.0.split_to(count as usize))
    }

    /// A text that ends with a zero byte.
    pub(crate) fn string(&mut self) -> Result<String> {
        Ok(String::from_utf8_lossy(&self.string_bytes()?).into_owned())
    }

    /// Like [`Self::string`], in whichever encoding.
    pub(super) fn string_bytes(&mut self) -> Result<Bytes> {
        let end = self.0.iter().position(|byte| *byte == 0).ok_or(()).map_err(cut_short)?;
        let text = self.0.split_to(end);
        self.0.advance(1);
        Ok(text)
    }

    /// The body of a DataRow.
    pub(crate) fn row(&mut self) -> Result<Row> {
        let count = usize::from(self.short()?);
        let mut row = Vec::with_capacity(count.min(self.0.len()));
        for _ in 0..count {
            row.push(match self.int()? {
                u32::MAX => Cell::Null,
                length => Cell::Text(self.bytes(length)?),
            });
        }
        Ok(row)
    }

    /// The failure in the body of an ErrorResponse. Its detail and its context are dropped, because
    /// they may quote a row.
    pub(crate) fn failure(&mut self) -> Failure {
        let mut code = String::new();
        let mut message = String::new();
        while let Ok(field @ 1..) = self.byte() {
            let Ok(text) = self.string() else { break };
            match field {
                b'C' => code = text.chars().filter(char::is_ascii_alphanumeric).take(5).collect(),
                b'M' => message = text.chars().take(ERROR_CHARACTERS_MAX).collect(),
                _ => {}
            }
        }

        // The class 22 is that of invalid values, which even the primary message quotes.
        if code.starts_with("22") {
            message = format!("a value is invalid (SQLSTATE {code}); its own log has more");
        }
        Failure::Database { code, message: message.replace(char::is_control, " ") }
    }
}
