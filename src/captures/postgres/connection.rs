//! One connection to PostgreSQL, and the queries on it. `login` opens it.

use std::io;
use std::time::Duration;

use bytes::{Buf, BytesMut};
use serde::de::DeserializeOwned;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::time::timeout;

use super::wire::{self, Message, Row};
use crate::failure::{Failure, Result};
use vltava_network::transport::{ReadHalf, WriteHalf};

/// How long the server may be silent while something is expected of it.
pub(crate) const SILENCE_MAX: Duration = Duration::from_secs(120);
/// The room that is offered to each read from the socket.
const READ_BYTES: usize = 128 << 10;
/// The most memory for the rows of a query that is not read row by row.
const ANSWER_BYTES_MAX: usize = 32 << 20;

/// The messages that come from the server.
pub(crate) struct Incoming {
    socket: ReadHalf,
    buffer: BytesMut,
    /// The limit of a message's size. It is low until the server has accepted the login.
    pub(super) bytes_max: usize,
    /// How long [`Self::next`] waits for a byte.
    pub(super) silence_max: Duration,
    /// So many of the next bytes belong to a row that is too large.
    bytes_to_skip: usize,
}

/// The way to the server.
pub(crate) struct Outgoing(pub(super) WriteHalf);

/// A connection whose user is logged in.
pub(crate) struct Connection {
    pub(super) incoming: Incoming,
    pub(super) outgoing: Outgoing,
}

pub(crate) fn silence() -> Failure {
    io::Error::new(io::ErrorKind::TimedOut, "it does not answer").into()
}

impl Incoming {
    pub(super) fn new(socket: ReadHalf, bytes_max: usize) -> Self {
        Self {
            socket,
            buffer: BytesMut::new(),
            bytes_max,
            silence_max: SILENCE_MAX,
            bytes_to_skip: 0,
        }
    }

    /// The next message, if it has come whole. Notices and the server's reports of its settings
    /// are skipped.
    pub(super) fn buffered(&mut self) -> Result<Option<Message>> {
        loop {
            if self.bytes_to_skip > 0 {
                let skipped = self.bytes_to_skip.min(self.buffer.len());
                self.buffer.advance(skipped);
                self.bytes_to_skip -= skipped;
            }

            let Some(message) = wire::cut(&mut self.buffer, self.bytes_max)? else {
                return Ok(None);
            };
            self.bytes_to_skip = message.missing_bytes;
            if !matches!(message.kind, b'N' | b'S' | b'A') {
                return Ok(Some(message));
            }
        }
    }

    /// Waits for more bytes. Nothing is lost if the future is dropped.
    pub(super) async fn fill(&mut self) -> Result<()> {
        if self.buffer.capacity() - self.buffer.len() < READ_BYTES / 4 {
            self.buffer.reserve(READ_BYTES);
        }
        if self.socket.read_buf(&mut self.buffer).await? == 0 {
            return Err(io::Error::new(io::ErrorKind::UnexpectedEof, "it was closed").into());
        }
        Ok(())
    }

    /// Waits for the next message.
    pub(super) async fn next(&mut self) -> Result<Message> {
        loop {
            if let Some(message) = self.buffered()? {
                return Ok(message);
            }
            timeout(self.silence_max, self.fill()).await.map_err(|_| silence())??;
        }
    }
}

impl Outgoing {
    pub(super) async fn send(&mut self, kind: Option<u8>, body: &[u8]) -> Result<()> {
        self.send_frames(&wire::frame(kind, body)).await
    }

    pub(super) async fn send_frames(&mut self, frames: &[u8]) -> Result<()> {
        let sending = async {
            self.0.write_all(frames).await?;
            self.0.flush().await
        };
        Ok(timeout(SILENCE_MAX, sending).await.map_err(|_| silence())??)
    }
}

impl Connection {
    /// Sends one or more statements. The caller must then call [`Self::next_row`] until their end.
    pub(crate) async fn start(&mut self, sql: &str) -> Result<()> {
        self.outgoing.send(Some(b'Q'), &[sql.as_bytes(), &[0]].concat()).await
    }

    /// The next row of any of the statements; `None` when all have ended. After a
    /// [`Failure::Database`] or a [`Failure::Table`] the connection takes the next query, unless the
    /// server has closed it.
    pub(crate) async fn next_row(&mut self) -> Result<Option<Row>> {
        let mut is_too_large = false;
        loop {
            let mut message = self.incoming.next().await?;
            match message.kind {
                b'D' if is_too_large || message.missing_bytes > 0 => is_too_large = true,
                b'Z' if is_too_large => return Err(wire::row_too_large()),
                b'D' => return message.fields.row().map(Some),
                b'Z' => return Ok(None),
                b'E' => {
                    // The server says next that it is ready, or it goes away.
                    let _ = self.incoming.next().await;
                    return Err(message.fields.failure());
                }
                // The names of the columns, the end of a statement, and an empty statement.
                b'T' | b'C' | b'I' => {}
                _ => return Err(Failure::protocol("a message that does not answer a query")),
            }
        }
    }

    /// Runs statements, and returns their rows. A null becomes an empty text.
    pub(crate) async fn query(&mut self, sql: &str) -> Result<Vec<Vec<String>>> {
        self.start(sql).await?;

        let mut rows = Vec::new();
        let mut bytes = 0;
        while let Some(row) = self.next_row().await? {
            let mut texts = Vec::new();
            for cell in &row {
                bytes += size_of::<String>() + cell.size();
                texts.push(cell.text()?.unwrap_or_default().to_owned());
            }
            bytes += size_of::<Vec<String>>();
            if bytes > ANSWER_BYTES_MAX {
                let what = format!("an answer of more than {ANSWER_BYTES_MAX} bytes");
                return Err(Failure::protocol(what));
            }
            rows.push(texts);
        }
        Ok(rows)
    }

    /// Runs a `SELECT`, and reads each row as a `T` whose fields are named as its columns.
    pub(crate) async fn select<T: DeserializeOwned>(&mut self, sql: &str) -> Result<Vec<T>> {
        let rows = self.query(&format!("SELECT to_json(answer) FROM ({sql}) answer")).await?;
        let read = |row: Vec<String>| serde_json::from_str(row.first()?).ok();
        rows.into_iter().map(|row| read(row).ok_or_else(unexpected_answer)).collect()
    }

    /// Like [`Self::select`], for a statement with exactly one row.
    pub(crate) async fn select_one<T: DeserializeOwned>(&mut self, sql: &str) -> Result<T> {
        self.select(sql).await?.pop().ok_or_else(unexpected_answer)
    }

    /// Runs statements, and returns the first value of their last row.
    pub(crate) async fn value(&mut self, sql: &str) -> Result<String> {
        let last_row = self.query(sql).await?.pop();
        last_row.and_then(|row| row.into_iter().next()).ok_or_else(unexpected_answer)
    }
}

pub(crate) fn unexpected_answer() -> Failure {
    Failure::protocol("an answer that does not fit the query")
}
