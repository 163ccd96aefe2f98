//! The outcome of a handler: a frame to send, nothing, or the end of the connection.
//!
//! A `Pending` is not `Send`: it stays on its connection's thread, which saves every handler a lock. Dropping it
//! abandons the request when the client has gone. Work that was already passed to an actor is still done, as in Kafka.

use std::future::Future;
use std::pin::Pin;

use bytes::{Bytes, BytesMut};

use vltava_log::view::RecordsSlice;
use vltava_protocol::wire::codec::ErrorCounts;

/// An answer that may not be ready yet.
pub type Pending = Pin<Box<dyn Future<Output = Answer>>>;

/// The answer to a request.
pub enum Answer {
    /// A whole frame, its length included.
    Frame(Outgoing),
    /// A whole frame, after which the connection is closed. Used to refuse a login.
    Last(Outgoing),
    /// No response: a produce request with `acks=0`.
    Nothing,
    /// The connection is closed, as in Kafka where there is no other way to report an error.
    Close,
}

/// A frame in pieces, so that records need not be copied into it.
pub struct Outgoing {
    /// The first bytes of the frame; for most responses, the whole frame.
    pub head: BytesMut,
    /// The pieces that follow `head`.
    pub tail: Vec<Part>,
    /// The error codes in the response, counted for the metrics.
    pub errors: ErrorCounts,
}

/// One piece of a frame.
pub enum Part {
    /// Bytes made for this answer.
    Bytes(BytesMut),
    /// Bytes that are shared with other answers.
    Shared(Bytes),
    /// Records that are read from their file while they are sent.
    File(RecordsSlice),
}

impl From<BytesMut> for Outgoing {
    fn from(head: BytesMut) -> Self {
        Self { head, tail: Vec::new(), errors: Vec::new() }
    }
}

impl Part {
    pub(super) fn len(&self) -> usize {
        match self {
            Self::Bytes(bytes) => bytes.len(),
            Self::Shared(bytes) => bytes.len(),
            Self::File(piece) => piece.len,
        }
    }
}
