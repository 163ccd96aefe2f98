//! One connection of a server: gives its requests to a handler, one after the other, and sends the replies.

use std::future::poll_fn;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::Bytes;
use hyper::body::{Frame, Incoming, SizeHint};
use hyper::server::conn::http1::Builder;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use parking_lot::Mutex;
use tokio::sync::{mpsc, oneshot};
use tokio::time::{Instant, sleep};

use super::pace::{Pace, Paced, Peer};
use super::{Head, Pool, Reservation, Stream, Upload, explain};

/// A response body is sent in pieces of this size.
const PIECE_BYTES: usize = 64 * 1024;

/// The limits of a connection.
#[derive(Clone, Copy, Debug)]
pub struct Limits {
    /// The longest head of a request; hyper takes no limit below 8 KiB.
    pub head_bytes_max: usize,
    /// How long the next request may take to begin. None allows one request, whose time counts from the start.
    pub idle_max: Option<Duration>,
    /// The timeout for a whole request head. Without it, a peer that sends byte by byte could hold a connection for
    /// days.
    pub head_max: Duration,
    /// How long the peer may stall while sending a request or reading a response.
    pub piece_max: Duration,
}

/// A request handler. It enforces its own timeouts.
pub type Handler<'a> = dyn Fn(Head, Upload) -> Pin<Box<dyn Future<Output = Reply> + 'a>> + 'a;

/// A response. Its body is omitted for a HEAD request.
pub struct Reply {
    /// The status code.
    pub status: u16,
    /// The response headers, as names and values.
    pub headers: Vec<(&'static str, String)>,
    /// The response body.
    pub body: Body,
    /// The time by which the peer must have read the whole response.
    pub deadline: Instant,
    /// How long the peer may stall while reading the response, if that is longer than [`Limits::piece_max`].
    pub time_limit: Duration,
}

/// Makes the next piece of a response; an empty one is the end.
type Next = dyn FnMut(&mut Context<'_>) -> Poll<Vec<u8>>;

/// The content of a response, piece by piece.
pub struct Body {
    next: Box<Next>,
    /// The bytes that are left, if that is known.
    left: Option<usize>,
}

impl Body {
    /// A body of known length.
    pub fn whole(bytes: Vec<u8>) -> Self {
        let length = bytes.len();
        let mut sent = 0;
        let next = move |_: &mut Context<'_>| {
            let from = sent;
            sent = length.min(from + PIECE_BYTES);
            Poll::Ready(bytes[from..sent].to_vec())
        };
        Self { next: Box::new(next), left: Some(length) }
    }

    /// A body that is generated while it is sent. An empty piece ends it.
    pub fn in_pieces(mut next: impl FnMut() -> Vec<u8> + 'static) -> Self {
        Self { next: Box::new(move |_| Poll::Ready(next())), left: None }
    }

    /// A body whose pieces are sent as they arrive. It ends when their sender is dropped.
    pub fn streamed(mut pieces: mpsc::Receiver<Vec<u8>>) -> Self {
        let next = move |cx: &mut Context<'_>| pieces.poll_recv(cx).map(Option::unwrap_or_default);
        Self { next: Box::new(next), left: None }
    }

    /// Signals `sent` when the last piece of a body of known length is sent.
    pub fn reporting(self, sent: oneshot::Sender<()>) -> Self {
        let Self { mut next, left } = self;
        let mut sent = Some(sent);
        let mut unsent = left.unwrap_or(usize::MAX);
        let next = move |cx: &mut Context<'_>| {
            let piece = ready!(next(cx));
            unsent -= piece.len();
            if unsent == 0
                && let Some(sent) = sent.take()
            {
                let _ = sent.send(());
            }
            Poll::Ready(piece)
        };
        Self { next: Box::new(next), left }
    }

    /// Holds `permit` until the last piece of the body is sent.
    pub fn holding(self, permit: impl Sized + 'static) -> Self {
        let Self { mut next, left } = self;
        let next = move |cx: &mut Context<'_>| {
            let _held = &permit;
            next(cx)
        };
        Self { next: Box::new(next), left }
    }
}

/// A [`Body`] for hyper.
struct Sending {
    body: Body,
    /// Yields to other tasks between two pieces, since the socket may never be full.
    pause: Option<Pin<Box<dyn Future<Output = ()>>>>,
    pace: Arc<Mutex<Pace>>,
}

impl hyper::body::Body for Sending {
    type Data = Bytes;
    type Error = std::convert::Infallible;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Self::Error>>> {
        if let Some(pause) = &mut self.pause {
            ready!(pause.as_mut().poll(cx));
            self.pause = None;
        }
        let piece = ready!((self.body.next)(cx));
        self.pause = Some(Box::pin(tokio::task::yield_now()));
        self.body.left = self.body.left.map(|left| left - piece.len());
        if piece.is_empty() {
            return Poll::Ready(None);
        }
        Poll::Ready(Some(Ok(Frame::data(piece.into()))))
    }

    fn is_end_stream(&self) -> bool {
        self.body.left == Some(0)
    }

    fn size_hint(&self) -> SizeHint {
        self.body.left.map_or_else(SizeHint::new, |left| SizeHint::with_exact(left as u64))
    }
}

impl Drop for Sending {
    fn drop(&mut self) {
        self.pace.lock().written();
    }
}

/// Serves a peer until it goes, is too slow, or sends something else than HTTP. An error says why the peer did not get
/// a whole response; port scanners and health checks that come and go without a request cause none.
pub async fn serve(
    stream: Box<dyn Stream>,
    limits: Limits,
    handler: &Handler<'_>,
) -> Result<(), String> {
    serve_within(stream, limits, Pool::new(1, 1).empty(""), handler).await
}

/// Serves the requests of one connection until the peer leaves, is too slow, or sends no valid HTTP.
/// Fails only if the peer was still owed a response.
///
/// A request with very long headers needs a larger buffer. The listener limits how many connections
/// have one, so the connection must then first grow the reservation `long_head` by one slot.
pub(super) async fn serve_within(
    stream: Box<dyn Stream>,
    limits: Limits,
    long_head: Reservation,
    handler: &Handler<'_>,
) -> Result<(), String> {
    // `pace` tracks the phase of the connection (idle, reading headers, handling, sending) and the
    // deadline of that phase. The stream wrapper `Paced` and `respond` update it.
    let pace = Arc::new(Mutex::new(Pace::new(limits)));
    let peer = Peer::new(stream);
    let stream: Box<dyn Stream> =
        Box::new(Paced { peer: peer.clone(), pace: pace.clone(), long_head });
    let service = service_fn(|request| respond(request, limits, handler, &pace, &peer));

    let mut builder = Builder::new();
    // Allows half-close: a peer may close its side after the request, as `nc` does.
    builder.half_close(true).keep_alive(limits.idle_max.is_some()).title_case_headers(true);
    // hyper's own timeout for headers is turned off, because `pace` covers that phase too.
    builder.header_read_timeout(None).max_buf_size(limits.head_bytes_max);
    let mut connection = pin!(builder.serve_connection(TokioIo::new(stream), service));

    // Drive the connection, and end it at the deadline of the phase that it is in.
    let mut alarm = pin!(sleep(Duration::ZERO));
    let driving = poll_fn(|cx| {
        if let Poll::Ready(ended) = connection.as_mut().poll(cx) {
            return Poll::Ready(ended.map_err(|error| explain(&error)));
        }
        let Some(deadline) = pace.lock().deadline() else { return Poll::Pending };
        alarm.as_mut().reset(deadline);
        alarm.as_mut().poll(cx).map(|()| Err("the client reads the response too slowly".to_owned()))
    });
    let ended = driving.await;

    // An error counts only if the peer still waits for a response. So the text about slow reading
    // is never reported for the deadlines of an idle connection or of incomplete headers.
    let owes_response = pace.lock().owes_response();
    if owes_response { ended } else { Ok(()) }
}

/// Passes a request to `handler`, and converts its reply for hyper. Tells `pace`, which keeps the
/// connection's timeouts, when the handler starts and when sending starts.
async fn respond(
    request: hyper::Request<Incoming>,
    limits: Limits,
    handler: &Handler<'_>,
    pace: &Arc<Mutex<Pace>>,
    peer: &Peer,
) -> Result<hyper::Response<Sending>, hyper::http::Error> {
    pace.lock().begin_handling();

    let (parts, incoming) = request.into_parts();
    let target = parts.uri.path_and_query().map_or("", |target| target.as_str());
    let mut head = Head::new(parts.method.as_str(), target);
    for (name, value) in &parts.headers {
        // Decodes header values lossily: the cookies of other programs on this host need not be ASCII.
        head = head.with(&[(name.as_str(), &*String::from_utf8_lossy(value.as_bytes()))]);
    }
    drop(parts);

    let upload = Upload::new(&head, incoming, limits.piece_max, peer.clone());
    let reply = handler(head, upload).await;
    pace.lock().begin_sending(reply.deadline, reply.time_limit);

    let mut response = hyper::Response::builder().status(reply.status);
    for (name, value) in reply.headers {
        response = response.header(name, value);
    }
    response.body(Sending { body: reply.body, pause: None, pace: pace.clone() })
}
