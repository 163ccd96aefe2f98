//! The body of a request: read in pieces, decompressed if it is gzip, or read whole within a user's memory share.

use std::time::Duration;

use bytes::{Buf, Bytes};
use flate2::{Decompress, FlushDecompress, Status};
use http_body_util::BodyExt as _;
use hyper::body::{Body as _, Incoming};
use tokio::time::timeout;

use super::Head;
use super::pace::Peer;
use super::pool::{Pool, Reservation};

/// The most bytes that are decompressed at a time.
const UNPACKED_BYTES: usize = 32 << 10;
/// How long a slightly oversized body is drained before it is rejected.
const REFUSED_MAX: Duration = Duration::from_secs(2);
/// The size of gzip's window, as a power of two.
const WINDOW_BITS: u8 = 15;

/// The body of a request, which has not been read yet.
pub struct Upload {
    incoming: Incoming,
    piece_max: Duration,
    peer: Peer,
    coding: Coding,
}

enum Coding {
    Plain,
    Gzip(Gzip),
    Unknown,
}

#[derive(Default)]
struct Gzip {
    /// The decompressor of the current gzip member; none between two members.
    member: Option<Decompress>,
    compressed: Bytes,
    /// Whether the last decompression call filled the output buffer, so that `member` may hold more output.
    was_full: bool,
}

/// The reason why the body of a request was not read.
#[derive(Debug, PartialEq, Eq)]
pub enum Unread {
    /// The body exceeds the size limit.
    TooLong,
    /// The peer is too slow.
    TooSlow,
    /// The peer is gone, or has sent something else than HTTP.
    Broken,
    /// There is no memory for the body now.
    Busy,
    /// The body's encoding is not supported; the text explains why.
    Encoding(&'static str),
}

const NOT_GZIP: Unread =
    Unread::Encoding("Content-Encoding is gzip, but the body is not valid and complete gzip.");

impl Upload {
    pub(super) fn new(head: &Head, incoming: Incoming, piece_max: Duration, peer: Peer) -> Self {
        let named = head.header("Content-Encoding").map(str::to_ascii_lowercase);
        let coding = match named.as_deref().unwrap_or_default().trim() {
            // Some clients wrongly put their character set into `Content-Encoding`.
            "" | "identity" | "utf-8" | "utf8" => Coding::Plain,
            "gzip" | "x-gzip" => Coding::Gzip(Gzip::default()),
            _ => Coding::Unknown,
        };
        Self { incoming, piece_max, peer, coding }
    }

    /// The client's connection, for detecting a disconnect while the response is prepared.
    pub fn peer(&self) -> Peer {
        self.peer.clone()
    }

    /// Returns the next piece of the body, decompressed if necessary, or `None` at the body's end.
    /// The caller limits the time and the size.
    pub async fn piece(&mut self) -> Result<Option<Bytes>, Unread> {
        let gzip = match &mut self.coding {
            Coding::Plain => return receive(&mut self.incoming).await,
            Coding::Gzip(gzip) => gzip,
            Coding::Unknown => {
                // An unknown encoding does no harm if there is no body.
                return match receive(&mut self.incoming).await? {
                    None => Ok(None),
                    Some(_) => {
                        Err(Unread::Encoding("Content-Encoding must be gzip, or be left out."))
                    }
                };
            }
        };

        // Fetch more compressed bytes only if the decompressor has no input and no output left.
        // If its last call filled the output buffer, more output may follow.
        if gzip.compressed.is_empty() && !gzip.was_full {
            match receive(&mut self.incoming).await? {
                Some(compressed) => gzip.compressed = compressed,
                // Gzip data is a sequence of compressed streams, called members. The body may end
                // between two members, but not within one.
                None if gzip.member.is_none() => return Ok(None),
                None => return Err(NOT_GZIP),
            }
        }

        // Yields to other tasks, because a few bytes can take a long time to decompress.
        tokio::task::yield_now().await;
        gzip.unpack().map(Some)
    }

    /// Reads and discards a small body. A client would miss the response if its request were cut off.
    pub async fn discard(mut self, bytes_max: usize, time_max: Duration) {
        let is_small = self.incoming.size_hint().lower() <= bytes_max as u64;
        let reading = async {
            let mut bytes = 0;
            while bytes <= bytes_max
                && let Ok(Some(piece)) = receive(&mut self.incoming).await
            {
                bytes += piece.len();
            }
        };
        if is_small {
            let _ = timeout(time_max, reading).await;
        }
    }

    /// The whole body as it was sent, if it has at most `bytes_max` and arrives within `time_max`.
    pub async fn read(self, bytes_max: usize, time_max: Duration) -> Result<Vec<u8>, Unread> {
        let mut room = Pool::new(0, 0).with_free(bytes_max).empty("");
        Self { coding: Coding::Plain, ..self }.read_within(&mut room, bytes_max, time_max).await
    }

    /// Reads the whole body for JSON, decompressing it if needed. `room` is empty before, and covers the body
    /// afterwards.
    pub async fn read_json(
        self,
        room: &mut Reservation,
        bytes_max: usize,
        time_max: Duration,
    ) -> Result<Vec<u8>, Unread> {
        let body = self.read_within(room, bytes_max, time_max).await?;
        check_start(&body)?;
        Ok(body)
    }

    /// Reads and decompresses the whole body, and counts its bytes in `reservation`, the request's part
    /// of the user's memory share. Waiting for the memory and reading may each take `time_max`.
    async fn read_within(
        mut self,
        reservation: &mut Reservation,
        bytes_max: usize,
        time_max: Duration,
    ) -> Result<Vec<u8>, Unread> {
        // This is 0 if the request has no `Content-Length`.
        let content_length =
            usize::try_from(self.incoming.size_hint().lower()).unwrap_or(usize::MAX);
        if content_length > bytes_max {
            // Read and drop some of the body, so that a client that is still sending gets the refusal.
            self.discard(2 * bytes_max, REFUSED_MAX).await;
            return Err(Unread::TooLong);
        }

        // The size of a compressed body says nothing about the memory that it needs.
        let expected_bytes = if matches!(self.coding, Coding::Plain) { content_length } else { 0 };
        timeout(time_max, reservation.wait_for(expected_bytes)).await.map_err(|_| Unread::Busy)?;

        let reading = async {
            let mut body = Vec::with_capacity(expected_bytes);
            loop {
                let piece = timeout(self.piece_max, self.piece()).await;
                let Some(piece) = piece.map_err(|_| Unread::TooSlow)?? else { break };
                if body.len() + piece.len() > bytes_max {
                    return Err(Unread::TooLong);
                }
                // Grow the reservation if the body exceeds it. If nothing is reserved yet, this may
                // wait for `bytes_max`, because the final size is unknown. The excess is returned
                // below.
                make_room(reservation, body.len() + piece.len(), bytes_max).await?;
                body.extend_from_slice(&piece);
            }

            body.shrink_to_fit();
            reservation.shrink_to(body.len());
            Ok(body)
        };
        timeout(time_max, reading).await.unwrap_or(Err(Unread::TooSlow))
    }
}

/// Grows the reservation `room` to `bytes`, for a body of unknown size. Once the body is no longer small, waits for
/// `likely` bytes. Grows further only if memory is free, so that two bodies cannot deadlock.
pub async fn make_room(room: &mut Reservation, bytes: usize, likely: usize) -> Result<(), Unread> {
    if bytes > room.amount() && room.is_empty() {
        room.wait_for(bytes.max(likely)).await;
    }
    if room.try_grow_to(bytes) { Ok(()) } else { Err(Unread::Busy) }
}

/// Detects UTF-16 and gzip, which would otherwise be reported only as invalid JSON.
pub const fn check_start(body: &[u8]) -> Result<(), Unread> {
    match body {
        [0xff, 0xfe, ..] | [0xfe, 0xff, ..] | [0, 1..=255, ..] | [1..=255, 0, ..] => {
            Err(Unread::Encoding("The body is UTF-16: send it as UTF-8."))
        }
        [0x1f, 0x8b, ..] => Err(Unread::Encoding("The body is gzip: send Content-Encoding: gzip.")),
        _ => Ok(()),
    }
}

async fn receive(incoming: &mut Incoming) -> Result<Option<Bytes>, Unread> {
    let Some(frame) = incoming.frame().await else { return Ok(None) };
    Ok(Some(frame.map_err(|_| Unread::Broken)?.into_data().unwrap_or_default()))
}

impl Gzip {
    /// Decompresses up to [`UNPACKED_BYTES`] from the received bytes. The result may be empty.
    fn unpack(&mut self) -> Result<Bytes, Unread> {
        if self.member.is_none() && self.compressed.is_empty() {
            return Ok(Bytes::new());
        }

        let member = self.member.get_or_insert_with(|| Decompress::new_gzip(WINDOW_BITS));
        let read_before = member.total_in();
        let mut unpacked = Vec::with_capacity(UNPACKED_BYTES);
        let status = member.decompress_vec(&self.compressed, &mut unpacked, FlushDecompress::None);
        let has_ended = status.map_err(|_| NOT_GZIP)? == Status::StreamEnd;

        self.compressed.advance((member.total_in() - read_before) as usize);
        self.was_full = !has_ended && unpacked.len() == unpacked.capacity();
        if has_ended {
            self.member = None;
        }
        Ok(unpacked.into())
    }
}
