//! One connection: reads frames and sends answers, in order.
//!
//! Produce requests are pipelined: each is passed to its partitions as soon as it is read, and the answers are sent in
//! the order of the requests. So are the fetches of a follower's stream. All other requests are answered before the
//! next is started, as in Kafka. An idle connection has no buffer. Messages are decoded by the API table, not here.
//!
//! A bad request ends the connection, but only after the earlier requests are answered (`closing`).
//!
//! `work` repeats these steps until nothing changes: queue the answers that are ready, start requests from whole
//! frames, send the queue, and read from the socket if there is room for another request. When the connection stops
//! reading, TCP's window fills and the client has to wait.

mod deadlines;
mod moving;

use std::collections::VecDeque;
use std::future::poll_fn;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use tokio::sync::watch;
use tokio::time::Instant;

use super::closing::{self, Closed};
use super::input::Input;
use super::limits::ConnectionLimits;
use super::memory::{RequestMemory, Share};
use super::output::Output;
use super::unsent::Unsent;
use crate::api::answer::Answer;
use crate::api::context::{Context as ApiContext, ContextRef, Session};
use crate::api::measured::{Measured, Moment};
use crate::api::{self, share_end};
use moving::Moving;
pub(super) use moving::Parked;
use vltava_metrics::ApiSlot;
use vltava_network::occupants::Occupant;
use vltava_network::transport::Stream;
use vltava_protocol::wire::api_key::ApiKey;
use vltava_runtime::relay::before_copying;
use vltava_runtime::serving::{Destination, Seat};
use vltava_runtime::turns::{Stopwatch, TIME_SLICE_MAX, Turn};

/// The most requests in flight on one connection. Kafka's clients have five.
const IN_FLIGHT_MAX: usize = 64;
/// The most bytes of requests in flight on one connection. The last request may exceed it.
const IN_FLIGHT_BYTES_MAX: usize = 16 << 20;
/// No request is read while this many bytes of responses are unsent.
const OUTPUT_BYTES_MAX: usize = 4 << 20;
/// Only Produce requests are started while this many bytes of responses are unsent, because other responses can be far
/// larger than their requests. A client that keeps reading does not notice: the socket's own buffer stays full.
const UNREAD_BYTES_MAX: usize = 64 << 10;

/// The clock is read again after this many requests in a row, to check the time slice.
const CLOCKLESS_REQUESTS_MAX: usize = 8;
/// The time slice is also checked after each request of this many bytes: compressed ones can take long.
const CLOCKLESS_BYTES_MAX: usize = 64 << 10;

/// A connection is slow if a request takes this long to arrive.
const SLOW_AFTER: Duration = Duration::from_millis(500);
/// A client's connection that has done long work takes turns with the others of its kind for this long.
const HEAVY_FOR: Duration = Duration::from_secs(5);

/// The settings that a listener gives its connections.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ConnectionSettings {
    /// `socket.request.max.bytes`.
    pub(crate) request_bytes_max: usize,
    /// `connections.max.idle.ms`, which also limits the time for receiving one frame.
    pub(crate) idle_max: Duration,
}

/// A request that is started, and whose answer is not queued for sending yet.
struct InFlight {
    answer: Measured,
    /// Whether the next request must not start until this request is answered.
    barrier: bool,
    /// Whether the next request waits until this one has handed its batches to partitions
    /// ([`Session::blocks_next_request`]).
    is_starting: bool,
    /// The response, if it was ready before those of earlier requests.
    early_answer: Option<Box<Answer>>,
    /// The size of the request's frame.
    bytes: usize,
    /// The part of `bytes` that counts towards the request memory limit.
    charged: usize,
    /// Whether it is a fetch of the metadata log, during which the end of the peer must be noticed at once.
    is_quorum_fetch: bool,
}

/// How the serving of a connection on one thread has ended.
pub(crate) enum Served {
    /// The connection is closed.
    Closed(Closed),
    /// The connection must go on on another thread.
    Moves(Box<Parked>, Destination),
}

/// The state of one connection, which a single task serves.
pub(crate) struct Connection {
    stream: Stream,
    context: ContextRef,
    session: Arc<Session>,
    settings: ConnectionSettings,
    /// Received bytes that are not a whole frame yet.
    input: Input,
    /// Answers that are not sent yet.
    output: Output,
    /// Times the answers in `output`, for the metrics.
    unsent: Unsent,
    /// Requests without an answer, in the order of arrival.
    in_flight: VecDeque<InFlight>,
    /// The size of the requests in flight.
    in_flight_bytes: usize,
    /// The part of `in_flight_bytes` that counts towards the request memory limit: all but the batches of diskless
    /// topics.
    charged_bytes: usize,
    /// This connection's share of the memory for requests.
    share: Share,
    /// The request memory to switch to after the login; none on connections that need no login.
    authenticated_memory: Option<Arc<RequestMemory>>,
    /// When something was last received or sent, or the client was last waiting for the node.
    last_active: Instant,
    /// Since when the next request has been ready to start, as far as the client is concerned.
    ready_since: Instant,
    /// When the first byte of the current frame arrived.
    frame_began: Option<Instant>,
    /// Set once the connection reads nothing more. It closes with this reason when all answers are sent.
    closing: Option<Closed>,
    /// The API of the latest request.
    slot: Option<ApiSlot>,
    /// Until when the connection counts as one that does long work. See [`HEAVY_FOR`].
    heavy_until: Option<Instant>,
    /// Its place in the thread's queue for long work.
    turn: Turn,
    /// The only principal that is served, on a connection that a link has opened.
    pub(super) only_user: Option<Arc<str>>,
    moving: Moving,
}

impl Connection {
    /// Creates the state of a new connection. Until its peer has logged in, it uses the separate
    /// memory for logins.
    pub(crate) fn new(
        stream: Stream,
        context: Arc<ApiContext>,
        session: Arc<Session>,
        settings: ConnectionSettings,
        limits: &ConnectionLimits,
    ) -> Self {
        let needs_login = session.authentication.frame_bytes_max().is_some();
        let memory = if needs_login { limits.login_memory() } else { limits.memory() };
        let share = Share::new(memory.clone());
        let unsent = Unsent::new(context.metrics.clone());
        let output = Output::new(context.config.load().send_mode());
        let now = Instant::now();
        let authenticated_memory = needs_login.then(|| limits.memory().clone());

        Self {
            stream,
            context: ContextRef::new(context),
            session,
            settings,
            input: Input::default(),
            output,
            unsent,
            in_flight: VecDeque::new(),
            in_flight_bytes: 0,
            charged_bytes: 0,
            share,
            authenticated_memory,
            last_active: now,
            ready_since: now,
            frame_began: None,
            closing: None,
            slot: None,
            heavy_until: None,
            turn: Turn::default(),
            only_user: None,
            moving: Moving::No,
        }
    }

    /// Serves requests until the connection ends, or its `seat` tells it to move to another thread.
    /// A connection without a seat never moves. `occupant` is told how long the peer is idle.
    pub(crate) async fn serve(
        mut self,
        mut shutdown: watch::Receiver<bool>,
        seat: Option<&Seat>,
        occupant: Option<&Occupant>,
    ) -> Served {
        let mut timer = pin!(tokio::time::sleep_until(self.idle_end(self.frame_began)));
        let mut stop = pin!(async move {
            // An error means that the listener is gone, which has the same consequence.
            let _ = shutdown.wait_for(|stopping| *stopping).await;
        });
        let mut stopping = false;

        let outcome = poll_fn(|cx| {
            if !stopping && stop.as_mut().poll(cx).is_ready() {
                stopping = true;
            }
            if let Poll::Ready(closed) = self.poll_work(cx, stopping, seat) {
                return Poll::Ready(Err(closed));
            }
            if let Some(occupant) = occupant {
                let is_idle = !self.waits_for_node() && !self.session.mute.is_on();
                occupant.set_idle_since(is_idle.then_some(self.last_active));
            }
            if let Some(to) = self.ready_to_move() {
                return Poll::Ready(Ok(to));
            }
            self.poll_deadline(timer.as_mut(), cx).map(Err)
        })
        .await;

        match outcome {
            Ok(to) => Served::Moves(Box::new(self.park()), to),
            // Boxed, so that an open connection does not carry the room for its closing.
            Err(closed) => Served::Closed(Box::pin(self.close(closed)).await),
        }
    }

    /// Closes the socket of a connection that has ended for the reason `closed`.
    async fn close(self, closed: Closed) -> Closed {
        // The peer has offered this connection to a mirror link, which takes the socket over after
        // the last response. So it is not closed.
        if matches!(closed, Closed::Asked)
            && let Some(offer) = self.session.offer.get()
        {
            let (offers, address) = &**offer;
            offers.add(address.clone(), self.stream);
            return Closed::ByPeer;
        }

        // If this node ends the connection, the client may still be sending. Its bytes are read and
        // dropped for up to `drain_max` before the socket closes.
        let drain_max = match closed {
            Closed::Refused(_) | Closed::Frame(_) | Closed::Asked => closing::DRAIN_MAX,
            Closed::ShuttingDown => Duration::ZERO,
            _ => return closed,
        };
        closing::close(self.into_stream(), drain_max).await;
        closed
    }

    /// Keeps the socket, and frees the memory of the connection.
    fn into_stream(self) -> Stream {
        self.stream
    }

    /// Calls [`Self::work`], and measures its time. Ready when the connection ends.
    ///
    /// After long work, a client's connection counts as heavy for a while (`heavy_until`). Heavy
    /// connections take turns with each other, so that the thread's light connections are served
    /// in between. Connections between nodes never wait.
    fn poll_work(
        &mut self,
        cx: &mut Context<'_>,
        stopping: bool,
        seat: Option<&Seat>,
    ) -> Poll<Closed> {
        let began = Instant::now();
        if let Some(seat) = seat {
            self.update_move(seat, began);
        }
        if self.heavy_until.is_some_and(|until| began < until) || self.turn.is_waiting() {
            ready!(self.turn.poll_take(cx));
        }

        let watch = Stopwatch::start(began);
        let worked = self.work(cx, stopping, began.into());
        let (took, is_long) = watch.stop();

        if let Some(seat) = seat
            && self.is_movable()
        {
            seat.count_work(took);
        }
        if let Some(usage) = self.session.usage.get() {
            usage.add_busy_time(took);
        }
        // Long work is noted in the metrics, under the API of the last request, and makes a
        // client's connection "heavy".
        if let Some(slot) = self.slot
            && is_long
        {
            self.context.metrics.held.add(slot.name(), self.context.clock.monotonic(), took);
            let is_node = self.session.is_on_controller_listener()
                || self.session.by_follower.load(Ordering::Relaxed);
            self.heavy_until = (!is_node).then(|| began + HEAVY_FOR);
        }

        match worked {
            Ok(()) => Poll::Pending,
            Err(closed) => Poll::Ready(closed),
        }
    }

    /// Reads, starts and answers requests until nothing can be done without waiting, or the time
    /// slice is over.
    ///
    /// `moment` is the last reading of the clock, which is costly and so serves for many steps.
    /// Where time may have passed it is forgotten, and its next use reads the clock.
    ///
    /// # Errors
    /// The connection has ended.
    fn work(
        &mut self,
        cx: &mut Context<'_>,
        stopping: bool,
        mut moment: Moment,
    ) -> Result<(), Closed> {
        // A client over its quota is muted: no request of it is started. End the mute if its time
        // is over. The muted time does not count as the next request's time in the queue.
        if self.session.mute.is_on() {
            self.ready_since = Instant::now();
            self.session.mute.lift(self.ready_since);
        }

        // The end of the time slice. It is set when the first request starts, or much data has been
        // moved.
        let mut slice_end = None;
        loop {
            if stopping || self.closing.is_some() {
                // The requests of a follower's stream must not go on waiting for records.
                self.session.stream.break_off();
            }

            // Queue the answers that are ready, and start the requests that have arrived.
            let mut progress = self.poll_answers(&mut moment, cx);
            if !stopping && self.closing.is_none() {
                progress |= match self.take_frames(&mut slice_end, &mut moment, cx) {
                    Ok(has_begun) => has_begun,
                    Err(reason) => {
                        self.close_when_answered(reason);
                        true
                    }
                };
            }
            // Give back the request memory that answered requests have held.
            if self.share.is_held() {
                self.share.keep(self.charged_bytes + self.input_bytes());
            }

            // Send only when no more answers can be collected, so that they leave in one write.
            let is_over = slice_end.is_some_and(|slice_end| moment.now() >= slice_end);
            if progress && !is_over {
                continue;
            }
            let unsent = self.output.queued_bytes();
            progress |= self.poll_send(&mut moment, cx)?;
            // The time slice is over: go on after the thread's other connections have had a turn.
            if is_over {
                cx.waker().wake_by_ref();
                return Ok(());
            }

            // Read more, unless the connection is ending.
            if stopping || self.closing.is_some() {
                if self.in_flight.is_empty() && self.output.is_empty() {
                    return Err(self.closing.take().unwrap_or(Closed::ShuttingDown));
                }
            } else {
                progress |= self.read_if_wanted(&mut moment, cx)?;
            }
            if !progress {
                return Ok(());
            }

            // With a fast peer, a large request or response never waits for the socket, and this
            // loop would not end. So after much data, begin the time slice and read the clock anew.
            if unsent + self.input.len() >= CLOCKLESS_BYTES_MAX {
                slice_end.get_or_insert(moment.now() + TIME_SLICE_MAX);
                moment.forget();
            }
        }
    }

    /// Reads from the socket if the connection can take another request, or must watch its peer.
    /// Returns whether there was any progress.
    fn read_if_wanted(
        &mut self,
        moment: &mut Moment,
        cx: &mut Context<'_>,
    ) -> Result<bool, Closed> {
        if self.may_read() {
            return match self.poll_read(moment, cx) {
                // Pending requests are still answered: the peer may have closed only its sending side.
                Err(Closed::ByPeer) => {
                    self.close_when_answered(Closed::ByPeer);
                    Ok(true)
                }
                read => read,
            };
        }

        // While a fetch of the metadata log is waiting, read all the same, to notice at once if the
        // fetching node goes away.
        let is_quorum_fetch_waiting =
            self.in_flight.front().is_some_and(|request| request.is_quorum_fetch);
        if self.input.is_empty() && is_quorum_fetch_waiting {
            return self.poll_read(moment, cx);
        }
        Ok(false)
    }

    /// Sends queued answers. Returns whether the socket has taken any bytes.
    fn poll_send(&mut self, moment: &mut Moment, cx: &mut Context<'_>) -> Result<bool, Closed> {
        if self.output.is_empty() {
            return Ok(false);
        }

        let unsent = self.output.queued_bytes();
        before_copying(unsent);
        if let Poll::Ready(Err(error)) = self.output.poll_flush(&mut self.stream, cx) {
            return Err(Closed::Io(error));
        }

        self.unsent.sent(self.output.queued_bytes(), moment);
        let has_sent = self.output.queued_bytes() < unsent;
        // Sending counts as activity, so a client that reads slowly is not closed as idle.
        if has_sent {
            self.last_active = moment.now();
        }
        Ok(has_sent)
    }

    /// The memory to charge for the frame that is being received. A slow connection is charged for
    /// the whole frame at once.
    fn input_bytes(&self) -> usize {
        if self.share.is_slow { self.input.promised() } else { self.input.len() }
    }

    /// Reads nothing more, and closes when the requests in flight are answered.
    fn close_when_answered(&mut self, closed: Closed) {
        if matches!(closed, Closed::ByPeer) {
            // The connection's waiting requests must acquire no more records for share groups: nobody would get them.
            share_end::disconnected(&self.context, &self.session);
        }
        self.closing = Some(closed);
        self.input = Input::default();
        self.frame_began = None;
        self.last_active = Instant::now();
    }

    /// Queues the answers that are ready, in the order of their requests. Returns whether there was
    /// any progress.
    fn poll_answers(&mut self, moment: &mut Moment, cx: &mut Context<'_>) -> bool {
        // A large Produce request may still be handing its batches to partitions (`is_starting`).
        // It must go on with that even while earlier requests wait for their answers.
        let mut progress = self.poll_starting(moment, cx);
        while let Some(front) = self.in_flight.front_mut() {
            // A follower with several fetches under way may stop reading. Its requests must not all
            // be turned into responses, which would pile up here.
            if self.output.queued_bytes() >= OUTPUT_BYTES_MAX && self.session.stream.is_on() {
                break;
            }

            if !progress {
                // Read the clock anew only for the first answer: answers that are ready together
                // were probably completed by the same write.
                moment.forget();
            }
            // `poll_starting` has polled a starting request above, and may have got its answer.
            let polled = match front.early_answer.take() {
                Some(answer) => Poll::Ready(*answer),
                None if front.is_starting => Poll::Pending,
                None => front.answer.poll(cx, &self.context.metrics, moment),
            };
            let Poll::Ready(answer) = polled else { break };

            let slot = front.answer.slot();
            // Responses leave in request order, so only the oldest request is removed from the queue.
            if let Some(answered) = self.in_flight.pop_front() {
                self.in_flight_bytes -= answered.bytes;
                self.charged_bytes -= answered.charged;
            }
            if let Err(reason) = self.queue_answer(answer, slot, moment) {
                // Drops the later requests: with one response missing, the client could not match theirs.
                self.in_flight.clear();
                self.in_flight_bytes = 0;
                self.charged_bytes = 0;
                self.close_when_answered(reason);
                return true;
            }
            progress = true;
        }

        if progress {
            // The next request's time in the queue counts from now.
            self.ready_since = moment.now();
            // Activity is normally noted when bytes arrive. A closing connection reads nothing, and
            // would look idle while it is still being answered.
            if self.closing.is_some() {
                self.last_active = self.ready_since;
            }
        }
        progress
    }

    /// Polls the newest request if it has not handed all its batches to partitions yet, even while
    /// earlier requests wait. Returns `true` when it has just finished handing them over.
    fn poll_starting(&mut self, moment: &mut Moment, cx: &mut Context<'_>) -> bool {
        let Some(last) = self.in_flight.back_mut().filter(|last| last.is_starting) else {
            return false;
        };

        moment.forget();
        if let Poll::Ready(answer) = last.answer.poll(cx, &self.context.metrics, moment) {
            // No later batch may be written if this request has ended without writing its own.
            last.barrier |= matches!(answer, Answer::Close);
            last.early_answer = Some(Box::new(answer));
        }
        last.is_starting =
            last.early_answer.is_none() && self.session.blocks_next_request.load(Ordering::Relaxed);
        !last.is_starting
    }

    /// Queues the frame of `answer` for sending, if it has one. Fails if the connection must end
    /// after this answer.
    fn queue_answer(
        &mut self,
        answer: Answer,
        slot: ApiSlot,
        moment: &mut Moment,
    ) -> Result<(), Closed> {
        let is_last =
            matches!(answer, Answer::Last(_) | Answer::Close) || self.session.offer.get().is_some();
        if let Answer::Frame(outgoing) | Answer::Last(outgoing) = answer {
            let before = self.output.queued_bytes();
            self.output.push(outgoing, self.session.by_follower.load(Ordering::Relaxed));
            let bytes = self.output.queued_bytes() - before;
            self.unsent.push(slot, bytes, moment.now());
            if let Some(usage) = self.session.usage.get() {
                usage.count_response(bytes);
            }
        }
        if is_last { Err(Closed::Asked) } else { Ok(()) }
    }

    /// Whether the limits, the quotas, a move and the requests in flight allow another request to start.
    fn may_take(&self) -> bool {
        self.in_flight.len() < IN_FLIGHT_MAX
            && self.in_flight_bytes < IN_FLIGHT_BYTES_MAX
            && self.output.queued_bytes() < OUTPUT_BYTES_MAX
            && !self.session.mute.is_on()
            && self.moving.pause_end().is_none()
            && self.in_flight.back().is_none_or(|last| !last.barrier && !last.is_starting)
    }

    /// Whether the next frame must wait, because earlier requests are not answered, or their answers not read.
    fn next_must_wait(&self) -> bool {
        let is_behind = !self.in_flight.is_empty() || self.output.queued_bytes() > UNREAD_BYTES_MAX;
        is_behind
            && self.input.front().is_some_and(|frame| !api::is_pipelined(&self.session, frame))
    }

    fn may_read(&self) -> bool {
        self.may_take() && !self.next_must_wait()
    }

    /// Starts the requests that are completely received, until the time slice is over, after which
    /// the thread's other connections get their turn. Sets `slice_end` if the slice has not begun
    /// yet. Returns whether any request was started.
    fn take_frames(
        &mut self,
        slice_end: &mut Option<Instant>,
        moment: &mut Moment,
        cx: &mut Context<'_>,
    ) -> Result<bool, Closed> {
        let mut started = 0;
        while self.may_take() && !self.next_must_wait() {
            // Frames have a limit of their own only until the peer has logged in.
            let login_bytes_max = self.session.authentication.frame_bytes_max();
            if login_bytes_max.is_none() {
                self.after_login()?;
            }
            let bytes_max =
                login_bytes_max.unwrap_or(usize::MAX).min(self.settings.request_bytes_max);
            let Some(frame) = self.input.take(bytes_max).map_err(Closed::Frame)? else {
                break;
            };

            let began = self.frame_began.take();
            let slice_end = *slice_end.get_or_insert_with(|| moment.now() + TIME_SLICE_MAX);
            let is_large = frame.len() >= CLOCKLESS_BYTES_MAX;
            // A connection whose large requests arrive slowly may use less of the request memory.
            if is_large {
                self.share.is_slow = began.is_some_and(|began| moment.now() >= began + SLOW_AFTER);
            }
            self.start(frame, moment, cx)?;
            started += 1;

            // Reading the clock is costly, so several small requests share one reading.
            if is_large || started % CLOCKLESS_REQUESTS_MAX == 0 {
                moment.forget();
            }
            if moment.now() >= slice_end {
                break;
            }
        }
        Ok(started > 0)
    }

    /// Called before each request of an authenticated peer. Switches from the memory for logins to
    /// the memory for requests, and fails if the connection is reserved for another user.
    fn after_login(&mut self) -> Result<(), Closed> {
        if !self.share.is_held()
            && let Some(memory) = self.authenticated_memory.take()
        {
            self.share = Share::new(memory);
        }
        if self.only_user.as_deref().is_some_and(|user| user != self.session.principal().as_str()) {
            return Err(Closed::Io(std::io::ErrorKind::PermissionDenied.into()));
        }
        Ok(())
    }

    /// Starts the request in `frame`, and queues its answer if that is ready at once. Otherwise the
    /// request joins those in flight. `moment` is the last reading of the clock, and is updated if
    /// the request runs here for a while.
    fn start(
        &mut self,
        mut frame: bytes::Bytes,
        moment: &mut Moment,
        cx: &mut Context<'_>,
    ) -> Result<(), Closed> {
        // A request begins with its API key.
        let key: [u8; 2] = frame.first_chunk().copied().unwrap_or_default();
        let bytes = frame.len();

        // The connection's share of the request memory normally pays for a frame until the request
        // is answered. Some requests free their frame long before, so the frame gets a share of its
        // own. The bytes after the frame move to another buffer, or they would keep the frame alive.
        let mut frame_share = None;
        if self.share.is_held()
            && (api::is_large_produce(&frame) || api::is_long_poll(&self.session, &frame))
        {
            self.input.detach_remainder();
            let (charged_frame, share) = self.share.hand_over(frame);
            frame = charged_frame;
            frame_share = Some(share);
        }

        // A broker may have declared that its further requests are on behalf of one of its clients.
        // That client's session then replaces the broker's own.
        if let Some(successor) = self.session.successor.get().cloned() {
            self.session = successor;
        }
        // The Produce handler sets these two for its request, and they are read below.
        self.session.blocks_next_request.store(false, Ordering::Relaxed);
        self.session.diskless_bytes.store(0, Ordering::Relaxed);
        let mut answer = api::dispatch(&self.context, &self.session, frame, moment.now())
            .map_err(Closed::Refused)?;
        answer.set_ready_since(self.ready_since);
        self.slot = Some(answer.slot());
        if let Some(usage) = self.session.usage.get() {
            usage.count_request(bytes);
        }

        // Answers go out in order, so this one can be queued at once only if no other is waiting.
        if self.in_flight.is_empty() {
            let slot = answer.slot();
            moment.forget();
            if let Poll::Ready(answer) = answer.poll(cx, &self.context.metrics, moment) {
                self.ready_since = moment.now();
                return self.queue_answer(answer, slot, moment);
            }
        }

        // The request has to wait. Unless it is pipelined, it is a barrier for the next one. That
        // is checked only here, because the request may have begun or ended a follower's stream.
        let barrier = !api::is_pipelined(&self.session, &key);
        let is_starting = self.session.blocks_next_request.load(Ordering::Relaxed);
        // Batches for a diskless topic count towards the diskless buffer instead.
        let held_bytes = bytes.saturating_sub(self.session.diskless_bytes.load(Ordering::Relaxed));
        let charged = match frame_share {
            // The frame carries the charge, and the connection none.
            Some(share) => {
                share.lock().keep(held_bytes);
                0
            }
            None => held_bytes,
        };
        let is_quorum_fetch = self.session.is_on_controller_listener()
            && i16::from_be_bytes(key) == ApiKey::Fetch.code();
        self.in_flight.push_back(InFlight {
            answer,
            barrier,
            is_starting,
            early_answer: None,
            bytes,
            charged,
            is_quorum_fetch,
        });
        self.in_flight_bytes += bytes;
        self.charged_bytes += charged;
        Ok(())
    }

    /// Reads once from the socket, if the memory for requests allows it. Returns whether any bytes
    /// arrived.
    fn poll_read(&mut self, moment: &mut Moment, cx: &mut Context<'_>) -> Result<bool, Closed> {
        if self.input.is_empty() {
            // Frees the buffer before waiting for the next frame.
            self.input.free_if_empty();
            if self.stream.poll_read_ready(cx).map_err(Closed::Io)?.is_pending() {
                return Ok(false);
            }
        }

        let room = self.input.room_wanted();
        if !self.reserve_memory(room, moment, cx) {
            return Ok(false);
        }

        // A large read takes long, so first wake the threads that this one has sent messages to.
        before_copying(room);
        let read =
            self.input.poll_read(&mut self.stream, &mut self.share, cx).map_err(Closed::Io)?;
        match read {
            Poll::Pending => {
                self.input.free_if_empty();
                Ok(false)
            }
            Poll::Ready(0) => Err(Closed::ByPeer),
            Poll::Ready(_) => {
                // `moment` caches a reading of the clock, which is outdated after the read.
                moment.forget();
                self.last_active = moment.now();
                self.ready_since = self.last_active;
                self.frame_began.get_or_insert(self.last_active);
                Ok(true)
            }
        }
    }

    /// Asks the node's memory for requests for what a read of `room` bytes may need. Returns `false`
    /// if there is none. The task is then woken when some is released.
    fn reserve_memory(&mut self, room: usize, moment: &mut Moment, cx: &mut Context<'_>) -> bool {
        // A connection whose request arrives slowly may use less of that memory.
        self.share.is_slow |=
            self.frame_began.is_some_and(|began| moment.now() >= began + SLOW_AFTER);
        // A slow connection is charged for its whole frame, which may be more than this read brings.
        let input_after_read = self.input.len() + room;
        let wanted = self.input_bytes().max(input_after_read);
        if self.share.may_hold(self.charged_bytes + wanted, cx) {
            return true;
        }

        // The client is waiting for the node, so it is not idle.
        self.last_active = Instant::now();
        // The time for sending its frame runs on only if it already holds memory.
        if !self.share.is_held() {
            self.frame_began = None;
        }
        false
    }
}
