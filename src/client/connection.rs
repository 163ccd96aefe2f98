//! One pipelined connection to one node. Requests are sent in order, and correlation ids match the responses to them.
//!
//! Two tasks own the socket, one for each direction. At most [`Settings::in_flight_max`] requests are under way;
//! further ones wait. Responses longer than [`FRAME_BYTES_MAX`] end the connection. Nothing is retried here.

use std::collections::HashMap;
use std::io;
use std::marker::PhantomData;
use std::ops::Range;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use parking_lot::Mutex;
use tokio::io::{AsyncBufReadExt, AsyncRead, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc, oneshot};
use tokio::task::{JoinHandle, spawn_local};
use tokio::time::{Instant, timeout};

use crate::ClientError;
use crate::security::Route;
use crate::traffic::Traffic;
use vltava_network::transport::{Buffers, Handle, ReadHalf, WriteHalf};
use vltava_protocol::error::ErrorCode;
use vltava_protocol::extensions::tag;
use vltava_protocol::wire::api_key::ApiKey;
use vltava_protocol::wire::exchange::{self, LENGTH_BYTES};
use vltava_protocol::wire::message::{Message, Request};
use vltava_protocol::wire::messages::api_versions::{ApiVersionsRequest, ApiVersionsResponse};
use vltava_protocol::wire::messages::envelope::EnvelopeRequest;

/// The longest response: a gigabyte, far above the size that any setting makes a broker send.
pub(crate) const FRAME_BYTES_MAX: usize = 1 << 30;

/// The response sizes for which the buffer is reused; otherwise the kernel would zero new pages for each response.
const LARGE_BYTES: Range<usize> = 128 << 10..16 << 20;
/// How long a large buffer is kept for the next response.
const LARGE_BUFFER_LIFETIME: Duration = Duration::from_secs(1);

/// Why a client fetches records. A broker of Vltava notes only work as the use of a topic.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Purpose {
    /// An application, a mirror or a table depends on the records.
    Work,
    /// A person or a check looks at them.
    Look,
}

/// The settings of a connection.
#[derive(Clone, Debug)]
pub struct Settings {
    /// The client id in the header of each request.
    pub client_id: String,
    /// The name of this software (KIP-511).
    pub client_software_name: &'static str,
    /// Why the client fetches records.
    pub purpose: Purpose,
    /// How long a node may take to accept a connection, in milliseconds.
    pub connect_timeout_ms: u64,
    /// The time limit of a response, in milliseconds.
    pub request_timeout_ms: u64,
    /// The number of requests that may be under way.
    pub in_flight_max: usize,
    /// The sizes of the socket's buffers.
    pub buffers: Buffers,
    /// The transport, and the TLS and SASL settings.
    pub route: Route,
    /// The counters of requests and responses, if they are counted.
    pub traffic: Option<Arc<Traffic>>,
    /// The envelope that a broker sends first when it connects on behalf of a client. The connection then has that
    /// client's rights.
    pub acts_for: Option<Arc<EnvelopeRequest>>,
    /// Whether a local task of an arbiter opens and uses the connection. Then its own tasks are local too, which saves
    /// a system call for each response.
    pub is_local: bool,
}

impl Default for Settings {
    fn default() -> Self {
        Self {
            client_id: "vltava".to_owned(),
            client_software_name: crate::identity::SOFTWARE,
            purpose: Purpose::Work,
            connect_timeout_ms: 10_000,
            request_timeout_ms: 30_000,
            in_flight_max: 5,
            buffers: Buffers::default(),
            route: Route::default(),
            traffic: None,
            acts_for: None,
            is_local: false,
        }
    }
}

/// A node's address, with the traffic counters to update, if any.
#[derive(Clone)]
struct TrafficCounter {
    address: String,
    traffic: Option<Arc<Traffic>>,
}

impl TrafficCounter {
    /// Calls `update` with the counters and the node's address, if traffic is counted.
    fn count(&self, update: impl FnOnce(&Traffic, &str)) {
        if let Some(traffic) = &self.traffic {
            update(traffic, &self.address);
        }
    }
}

/// The callers that wait for a response, by correlation id; none once the connection has ended.
type Waiting = Arc<Mutex<Option<HashMap<i32, oneshot::Sender<Bytes>>>>>;

type Boxed<'a, T> = Pin<Box<dyn Future<Output = T> + Send + 'a>>;

struct Outgoing {
    frame: Bytes,
    /// Signalled when the frame has been written to the socket.
    written: Option<oneshot::Sender<()>>,
}

/// A pipelined connection to one node. Dropping it closes the connection.
pub struct Connection {
    settings: Settings,
    /// The queue of the writing task.
    outgoing: mpsc::Sender<Outgoing>,
    /// The callers that wait for a response. Shared with the task that reads the socket.
    waiting: Waiting,
    /// Whether a response did not come in time. Shared with the waiting callers.
    is_late: Arc<AtomicBool>,
    /// Whether any request that gets no response (`acks=0`) was sent. Such requests are never retried.
    has_sent_without_response: AtomicBool,
    /// One permit for each request that may be in flight.
    permits: Arc<Semaphore>,
    /// The next correlation id. Wraps around, which is safe: no request stays in flight for 2³² later ones.
    next_correlation_id: Mutex<i32>,
    /// The first and the last version of each API that the node supports.
    versions: HashMap<i16, (i16, i16)>,
    /// The writing and the reading task.
    tasks: [JoinHandle<()>; 2],
    socket: Handle,
    counter: TrafficCounter,
    /// The time from which another connection should be used, because the SASL session is about to expire.
    used_up_at: Option<Instant>,
}

impl Drop for Connection {
    fn drop(&mut self) {
        // The caller will retry the timed-out request. The original must not arrive after the retry, where it could end
        // a later transaction.
        if self.is_late() && !self.has_sent_without_response.load(Ordering::Relaxed) {
            self.socket.discard_unsent();
        }
        for task in &self.tasks {
            task.abort();
        }
        end(&self.waiting, &self.counter);
    }
}

impl Connection {
    /// Connects to `host:port`, and asks for the versions that the node supports. Works only within a tokio runtime.
    pub fn open(address: &str, settings: Settings) -> Boxed<'_, Result<Self, ClientError>> {
        // Each crate that awaits an `async fn` compiles it again, here with TLS and SASL.
        Box::pin(Self::connect(address, settings))
    }

    /// Opens the socket, sets up TLS and the login, starts the reading and the writing task, and
    /// asks for the node's API versions.
    async fn connect(address: &str, settings: Settings) -> Result<Self, ClientError> {
        let wait = Duration::from_millis(settings.connect_timeout_ms);
        let timed_out = || io::Error::new(io::ErrorKind::TimedOut, format!("{address}: no answer"));
        let (stream, attempt) =
            timeout(wait, settings.route.transport.connect(address, settings.buffers))
                .await
                .map_err(|_| timed_out())?
                .map_err(|error| io::Error::new(error.kind(), format!("{address}: {error}")))?;

        // The kernel accepts a connection, but a busy node and perhaps its identity provider must answer a login. If
        // that had less time than a request, a slow login would be given up at every attempt.
        let wait = wait.max(Duration::from_millis(settings.request_timeout_ms));
        // `used_up_at` is when the connection should be replaced, because its login will expire.
        let protected = settings.route.security.protect(stream, address, &settings.client_id);
        let (stream, used_up_at) = timeout(wait, protected).await.map_err(|_| timed_out())??;

        let socket = stream.handle();
        let (read, write) = stream.into_split();
        let counter =
            TrafficCounter { address: address.to_owned(), traffic: settings.traffic.clone() };
        counter.count(Traffic::opened);
        // The callers that wait for a response, by correlation id. It becomes `None` when the
        // connection ends.
        let waiting: Waiting = Arc::new(Mutex::new(Some(HashMap::new())));
        // A permit limits the requests in flight. The extra capacity is for requests that are sent
        // without one.
        let (outgoing, frames) = mpsc::channel(settings.in_flight_max.max(1) * 2 + 8);
        let futures: [Boxed<'static, ()>; 2] = [
            Box::pin(write_frames(write, frames, Arc::clone(&waiting), counter.clone())),
            Box::pin(read_frames(read, Arc::clone(&waiting), counter.clone())),
        ];
        let tasks = futures.map(if settings.is_local { spawn_local } else { tokio::spawn });

        let permits = Arc::new(Semaphore::new(settings.in_flight_max.max(1)));
        let mut connection = Self {
            settings,
            outgoing,
            waiting,
            is_late: Arc::default(),
            has_sent_without_response: AtomicBool::new(false),
            permits,
            next_correlation_id: Mutex::new(0),
            versions: HashMap::new(),
            tasks,
            socket,
            counter,
            used_up_at,
        };

        connection.versions = connection.ask_versions().await?;
        // A broker that connects on behalf of a client first says whose rights the connection has.
        if let Some(envelope) = &connection.settings.acts_for {
            ClientError::check(connection.send(&**envelope, 0).await?.error_code, None)?;
        }
        // Tell the transport that the node at this address works.
        attempt.answered();
        Ok(connection)
    }

    /// Asks for the first and the last version of each API. A node that does not know this client's
    /// ApiVersions is asked again in version 0.
    async fn ask_versions(&self) -> Result<HashMap<i16, (i16, i16)>, ClientError> {
        let mut request = ApiVersionsRequest {
            client_software_name: self.settings.client_software_name.to_owned(),
            client_software_version: env!("CARGO_PKG_VERSION").to_owned(),
            ..Default::default()
        };
        if self.settings.purpose == Purpose::Look {
            request.unknown_tags.push(tag::ONLY_LOOKS, &[]);
        }
        let mut answer: ApiVersionsResponse =
            self.send(&request, *ApiVersionsRequest::VERSIONS.end()).await?;
        if answer.error_code == ErrorCode::UnsupportedVersion.code() {
            answer = self.send(&ApiVersionsRequest::default(), 0).await?;
        }
        ClientError::check(answer.error_code, None)?;
        let versions = answer.api_keys.iter();
        Ok(versions.map(|api| (api.api_key, (api.min_version, api.max_version))).collect())
    }

    /// Whether more requests may be sent: the connection is not known to be closed, and its SASL session does not
    /// expire soon.
    pub fn is_open(&self) -> bool {
        self.waiting.lock().is_some()
            && self.used_up_at.is_none_or(|used_up_at| Instant::now() < used_up_at)
    }

    /// Marks the connection as timed out, so that closing it discards the bytes that the node has not received.
    pub(super) fn give_up(&self) {
        self.is_late.store(true, Ordering::Relaxed);
    }

    /// Whether a response did not come in time. The node may be gone without having closed the connection.
    pub fn is_late(&self) -> bool {
        self.is_late.load(Ordering::Relaxed)
    }

    #[cfg(test)]
    pub(super) fn waiting(&self) -> usize {
        self.waiting.lock().as_ref().map_or(0, HashMap::len)
    }

    /// The latest version of `R` that both sides support.
    pub fn version_of<R: Request>(&self) -> Result<i16, ClientError> {
        self.version_up_to::<R>(i16::MAX)
    }

    /// The latest version of `R` up to `limit` that both sides support.
    pub fn version_up_to<R: Request>(&self, limit: i16) -> Result<i16, ClientError> {
        let ours = R::VERSIONS;
        let theirs = self.versions.get(&R::KEY.code()).copied();
        let latest = theirs.map(|(min, max)| (min, max.min(*ours.end()).min(limit)));
        match latest {
            Some((min, version)) if version >= min && version >= *ours.start() => Ok(version),
            _ => Err(ClientError::Unsupported(format!("The node does not support {}", R::KEY))),
        }
    }

    /// Whether the node supports any version of `api`.
    pub fn supports(&self, api: ApiKey) -> bool {
        self.versions.contains_key(&api.code())
    }

    /// Every API that the node supports: its number, first and last version.
    pub fn versions(&self) -> impl Iterator<Item = (i16, i16, i16)> {
        self.versions.iter().map(|(&key, &(min, max))| (key, min, max))
    }

    /// Sends a request in the latest version that both sides support, and waits for the response.
    pub async fn ask<R: Request>(&self, request: &R) -> Result<R::Response, ClientError> {
        self.send(request, self.version_of::<R>()?).await
    }

    /// Sends a request in `version`, and waits for the response at most [`Settings::request_timeout_ms`].
    pub async fn send<R: Request>(
        &self,
        request: &R,
        version: i16,
    ) -> Result<R::Response, ClientError> {
        let wait = Duration::from_millis(self.settings.request_timeout_ms);
        self.send_within(request, version, wait).await
    }

    /// Sends a request in `version`, and waits for the response at most `wait`.
    pub(crate) async fn send_within<R: Request>(
        &self,
        request: &R,
        version: i16,
        wait: Duration,
    ) -> Result<R::Response, ClientError> {
        let permit = Arc::clone(&self.permits).acquire_owned().await.map_err(|_| closed())?;
        let mut answer = self.begin(request, version, Some(permit))?;
        answer.frame.wait = wait;
        answer.wait().await
    }

    /// Queues a request at once, so that requests are sent in call order. The caller must respect
    /// [`Settings::in_flight_max`]; far beyond that limit this fails.
    pub fn start<R: Request>(&self, request: &R, version: i16) -> Result<Answer<R>, ClientError> {
        self.begin(request, version, Arc::clone(&self.permits).try_acquire_owned().ok())
    }

    fn begin<R: Request>(
        &self,
        request: &R,
        version: i16,
        permit: Option<OwnedSemaphorePermit>,
    ) -> Result<Answer<R>, ClientError> {
        let (correlation_id, frame) = self.frame(request, version)?;
        Ok(Answer {
            frame: self.enqueue(correlation_id, frame, permit)?,
            version,
            request: PhantomData,
        })
    }

    /// Registers the caller as waiting for `correlation_id`, and queues the frame for the writing
    /// task. The `permit` is held until the response arrives or is abandoned.
    fn enqueue(
        &self,
        correlation_id: i32,
        frame: Bytes,
        permit: Option<OwnedSemaphorePermit>,
    ) -> Result<AwaitedFrame, ClientError> {
        let (reply, bytes) = oneshot::channel();
        match self.waiting.lock().as_mut() {
            Some(waiting) => waiting.insert(correlation_id, reply),
            // The connection has ended.
            None => return Err(closed().into()),
        };

        // The queue is full or the writing task has ended, so no response will come.
        if self.outgoing.try_send(Outgoing { frame, written: None }).is_err() {
            if let Some(waiting) = self.waiting.lock().as_mut() {
                waiting.remove(&correlation_id);
            }
            return Err(closed().into());
        }

        Ok(AwaitedFrame {
            bytes,
            correlation_id,
            wait: Duration::from_millis(self.settings.request_timeout_ms),
            waiting: Arc::clone(&self.waiting),
            is_late: Arc::clone(&self.is_late),
            _permit: permit,
        })
    }

    /// Queues a request that gets no response: Produce with `acks=0`. The returned future completes when it is written
    /// to the socket.
    pub(crate) fn start_without_response<R: Request>(
        &self,
        request: &R,
        version: i16,
    ) -> Result<impl Future<Output = Result<(), ClientError>> + Send + 'static + use<R>, ClientError>
    {
        self.has_sent_without_response.store(true, Ordering::Relaxed);
        let (_, frame) = self.frame(request, version)?;
        let (written, done) = oneshot::channel();
        let outgoing = Outgoing { frame, written: Some(written) };
        self.outgoing.try_send(outgoing).map_err(|_| closed())?;
        Ok(async move { Ok(done.await.map_err(|_| closed())?) })
    }

    fn frame<R: Request>(&self, request: &R, version: i16) -> Result<(i32, Bytes), ClientError> {
        let correlation_id = {
            let mut next = self.next_correlation_id.lock();
            *next = next.wrapping_add(1);
            *next
        };
        let client_id = Some(self.settings.client_id.as_str());
        Ok((correlation_id, exchange::frame(request, version, correlation_id, client_id)?))
    }
}

/// A pending response. Dropping it abandons the response.
pub struct Answer<R: Request> {
    frame: AwaitedFrame,
    version: i16,
    request: PhantomData<fn() -> R>,
}

/// The part of an [`Answer`] that is compiled once for all APIs.
struct AwaitedFrame {
    bytes: oneshot::Receiver<Bytes>,
    correlation_id: i32,
    wait: Duration,
    waiting: Waiting,
    is_late: Arc<AtomicBool>,
    _permit: Option<OwnedSemaphorePermit>,
}

impl<R: Request> Answer<R> {
    /// Waits for the response, up to the connection's request timeout.
    pub async fn wait(self) -> Result<R::Response, ClientError> {
        decode::<R>(self.frame.wait(R::KEY).await?, self.version)
    }
}

impl AwaitedFrame {
    async fn wait(self, api: ApiKey) -> Result<Bytes, ClientError> {
        match timeout(self.wait, self.bytes).await {
            Ok(answer) => Ok(answer.map_err(|_| closed())?),
            Err(_) => {
                self.is_late.store(true, Ordering::Relaxed);
                if let Some(waiting) = self.waiting.lock().as_mut() {
                    waiting.remove(&self.correlation_id);
                }
                Err(ClientError::Timeout(format!("no answer to {api} in time")))
            }
        }
    }
}

fn closed() -> io::Error {
    io::Error::new(io::ErrorKind::ConnectionReset, "the node closed the connection")
}

fn decode<R: Request>(answer: Bytes, version: i16) -> Result<R::Response, ClientError> {
    match exchange::decode::<R>(answer.clone(), version) {
        // A broker that does not know the request's version responds in version 0.
        Err(_) if R::KEY == ApiKey::ApiVersions && version != 0 => {
            Ok(exchange::decode::<R>(answer, 0)?)
        }
        other => Ok(other?),
    }
}

/// The writing task: sends the queued frames in order, and ends the connection on an error.
async fn write_frames(
    mut write: WriteHalf,
    mut frames: mpsc::Receiver<Outgoing>,
    waiting: Waiting,
    counter: TrafficCounter,
) {
    while let Some(Outgoing { frame, written }) = frames.recv().await {
        if write.write_all(&frame).await.is_err() || write.flush().await.is_err() {
            break;
        }
        counter.count(|traffic, address| traffic.request(address, frame.len()));
        if let Some(written) = written {
            let _ = written.send(());
        }
    }
    let _ = write.shutdown().await;
    end(&waiting, &counter);
}

/// Ends the connection. Callers that wait for a response see their response channel close.
fn end(waiting: &Waiting, counter: &TrafficCounter) {
    if waiting.lock().take().is_some() {
        counter.count(Traffic::closed);
    }
}

/// The reading task: passes each response to the caller that waits for its correlation id, and ends
/// the connection on an error.
async fn read_frames(read: ReadHalf, waiting: Waiting, counter: TrafficCounter) {
    // With a `BufReader`, a small response takes one system call.
    let mut read = BufReader::new(read);
    // The last large response. Its buffer can be reused once the caller has dropped it.
    let mut last_large_frame = None::<Bytes>;
    loop {
        // Free that buffer if the connection stays idle.
        if last_large_frame.is_some()
            && timeout(LARGE_BUFFER_LIFETIME, read.fill_buf()).await.is_err()
        {
            last_large_frame = None;
        }

        let spare = last_large_frame
            .take()
            .and_then(|last_large_frame| last_large_frame.try_into_mut().ok());
        let Ok(frame) = read_frame(&mut read, spare).await else { break };
        last_large_frame = LARGE_BYTES.contains(&frame.len()).then(|| frame.clone());
        counter.count(|traffic, address| traffic.response(address, frame.len() + LENGTH_BYTES));

        let Some(correlation_id) = frame.first_chunk::<4>().map(|id| i32::from_be_bytes(*id))
        else {
            break;
        };
        let reply = waiting.lock().as_mut().and_then(|waiting| waiting.remove(&correlation_id));
        // Nobody waits for a response that has timed out or was abandoned, so it is dropped.
        if let Some(reply) = reply {
            let _ = reply.send(frame);
        }
    }
    end(&waiting, &counter);
}

/// Reads one response, without its length prefix. `spare` is the buffer of an earlier large response,
/// which is reused if this one is large too and fits.
pub(super) async fn read_frame(
    read: &mut (impl AsyncRead + Unpin),
    spare: Option<BytesMut>,
) -> io::Result<Bytes> {
    let size = usize::try_from(read.read_i32().await?)
        .ok()
        .filter(|size| *size <= FRAME_BYTES_MAX)
        .ok_or_else(|| {
            io::Error::new(io::ErrorKind::InvalidData, "the response has an invalid length")
        })?;

    let mut frame = match spare {
        Some(spare) if LARGE_BYTES.contains(&size) && spare.capacity() >= size => spare,
        // The extra capacity lets a somewhat larger next response reuse this buffer. Pages that are
        // never touched cost no memory.
        _ if LARGE_BYTES.contains(&size) => BytesMut::with_capacity(size + size / 2),
        // A huge length is not trusted: the buffer grows only as the bytes arrive.
        _ => BytesMut::with_capacity(size.min(LARGE_BYTES.end)),
    };

    frame.clear();
    while frame.len() < size {
        let left = (size - frame.len()) as u64;
        if (&mut *read).take(left).read_buf(&mut frame).await? == 0 {
            return Err(closed());
        }
    }
    Ok(frame.freeze())
}
