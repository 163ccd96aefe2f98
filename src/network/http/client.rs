//! An HTTP client with bounded response sizes. Each request opens its own connection, unless the endpoint keeps
//! connections alive.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use http_body_util::{BodyExt as _, Full};
use hyper::body::Body as _;
use hyper::client::conn::http1::{Builder, Connection, SendRequest};
use hyper::header::HeaderMap;
use hyper_util::rt::TokioIo;
use tokio::time::timeout;
use tokio_rustls::TlsConnector;

use super::idle::IdleConnections;
use super::proxy::{Proxies, Proxy};
use super::{Stream, Url, explain};
use crate::dial::{self, Buffers};
use crate::tls;
use vltava_config::java_switch;
use vltava_protocol::types::host_port;

/// The default timeout for connecting, and for the response.
pub const TIMEOUT: Duration = Duration::from_secs(10);
/// The size limit of a response with a token or keys.
const ANSWER_MAX: usize = 1 << 20;
/// The most room that is reserved for an answer before its bytes arrive. Pages that are never written cost nothing.
const RESERVE_MAX: usize = 8 << 20;
/// The most redirects that are followed, as in Java.
const REDIRECTIONS_MAX: usize = 20;
/// The default headers of each request. Firewalls reject requests that lack the first two headers.
const USUAL_HEADERS: [(&str, &str); 4] = [
    ("User-Agent", concat!("vltava/", env!("CARGO_PKG_VERSION"))),
    ("Accept", "*/*"),
    ("Accept-Encoding", "identity"),
    ("Connection", "close"),
];

type Outgoing = hyper::Request<Full<Bytes>>;

/// A server, and how to connect to it.
pub struct Endpoint {
    /// The server's URL.
    pub url: Url,
    /// Trusted authorities. None for `http:`.
    tls: Option<Arc<tls::Client>>,
    pub(super) proxies: Proxies,
    /// The idle keep-alive connections; none if each connection closes after its request.
    idle_connections: Option<IdleConnections<OpenConnection>>,
}

/// An HTTP request with any method.
#[derive(Clone)]
pub struct Message<'a> {
    /// `GET`, `POST` and so on.
    pub method: &'a str,
    /// The path with the query.
    pub path: &'a str,
    /// The request headers, as names and values.
    pub headers: &'a [(&'a str, &'a str)],
    pub body: Option<Bytes>,
    /// The size limit of the response body, in bytes.
    pub answer_max: usize,
}

/// A GET, or a POST if it has a body.
pub struct Request<'a> {
    /// The request headers, as names and values.
    pub headers: &'a [(&'a str, &'a str)],
    /// The body of a POST.
    pub body: Option<&'a [u8]>,
}

/// The reason why a request has no response.
#[derive(Debug)]
pub struct NoResponse {
    /// The reason in words.
    pub why: String,
    /// Whether the server has sent more than [`Message::answer_max`].
    pub is_too_long: bool,
}

impl<T: Into<String>> From<T> for NoResponse {
    fn from(why: T) -> Self {
        Self { why: why.into(), is_too_long: false }
    }
}

impl fmt::Display for NoResponse {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.why)
    }
}

/// An HTTP response.
#[derive(Debug)]
pub struct Response {
    /// The status code.
    pub status: u16,
    pub body: Vec<u8>,
    headers: HeaderMap,
}

impl Response {
    /// The value of a header.
    pub fn header(&self, name: &str) -> Option<&str> {
        self.headers.get(name)?.to_str().ok()
    }

    /// The backoff that a busy server asks for, if it gives it in seconds.
    pub fn retry_after(&self) -> Option<Duration> {
        self.header("retry-after")?.parse().ok().map(Duration::from_secs)
    }
}

impl Endpoint {
    /// A server that is reached through the proxy of the environment, if that has one. `options` has the `ssl.…`
    /// settings for it.
    pub fn new(url: Url, options: &BTreeMap<String, String>) -> Result<Self, String> {
        let tls = if url.is_secure {
            let client = tls::Client::for_https(&|key| options.get(key).cloned())?;
            Some(client.watched(format!("connections to {}", url.host), tls::Role::Outbound))
        } else {
            None
        };

        let proxies = Proxies::read(&java_switch, &|name| std::env::var(name).ok());
        if let Err(why) = proxies.choose(&url) {
            tracing::warn!("{why}");
        }
        Ok(Self { url, tls, proxies, idle_connections: None })
    }

    /// Makes [`call`](Self::call) reuse connections. A request that fails on a reused connection is sent once more on a
    /// new one, so it must be idempotent.
    pub fn keeping_connections(self) -> Self {
        Self { idle_connections: Some(IdleConnections::default()), ..self }
    }

    /// Closes the kept connections, so that the next request is sent only once, on a new one.
    pub fn close_connections(&self) {
        while self.idle_connections.as_ref().and_then(IdleConnections::take).is_some() {}
    }

    /// Disables all proxies for this endpoint.
    pub fn direct(self) -> Self {
        Self { proxies: Proxies::default(), ..self }
    }

    /// Marks the endpoint as receiving credentials. A proxy for `http:` can read secrets and replace keys, so only
    /// Java's system property may name one: `HTTP_PROXY` is often set for all programs of a machine.
    pub fn for_logins(mut self) -> Self {
        self.proxies.forget_plain_variables();
        self
    }

    /// Sends a request to the endpoint's URL. The two durations are the connect timeout and the response timeout.
    ///
    /// A GET follows redirections within one protocol, as in Java. A POST has secrets, so it follows only those that
    /// stay on the server and keep the method.
    pub async fn send(
        &self,
        request: &Request<'_>,
        timeouts: [Duration; 2],
    ) -> Result<Response, String> {
        let mut url = self.url.clone();
        let mut headers = request.headers.to_vec();
        let body = request.body.map(Bytes::copy_from_slice);

        for _ in 0..=REDIRECTIONS_MAX {
            let message = Message {
                method: if body.is_some() { "POST" } else { "GET" },
                path: url.path(),
                headers: &headers,
                body: body.clone(),
                answer_max: ANSWER_MAX,
            };
            let response =
                self.call_at(&url, &message, timeouts).await.map_err(|error| error.why)?;

            if !matches!(response.status, 301..=303 | 307 | 308) {
                return Ok(response);
            }
            let Some(location) = response.header("location") else { return Ok(response) };

            let next = url.join(location).ok_or("the server redirects to an invalid URL")?;
            let is_same_server = next.origin().eq_ignore_ascii_case(&url.origin());
            let is_post = body.is_some();
            let keeps_method = matches!(response.status, 307 | 308);
            let may_follow = if is_post {
                is_same_server && keeps_method
            } else {
                next.is_secure == url.is_secure
            };
            if !may_follow {
                return Err(format!("status {}: it has moved to {next}", response.status));
            }

            // The caller's headers may have secrets, so another server gets only `Accept`.
            headers.retain(|(name, _)| is_same_server || name.eq_ignore_ascii_case("Accept"));
            url = next;
        }
        Err("too many redirects".to_owned())
    }

    /// Sends any request to the endpoint's server, and follows no redirection.
    pub async fn call(
        &self,
        message: &Message<'_>,
        timeouts: [Duration; 2],
    ) -> Result<Response, NoResponse> {
        self.call_at(&self.url, message, timeouts).await
    }

    /// Sends a request to the server of `url`, through the proxy that the settings choose for it. An
    /// error also names that proxy, or says why a proxy setting was ignored.
    async fn call_at(
        &self,
        url: &Url,
        message: &Message<'_>,
        timeouts: [Duration; 2],
    ) -> Result<Response, NoResponse> {
        let proxy = self.proxies.choose(url);
        let usable = proxy.as_ref().ok().and_then(Option::as_ref);
        self.call_through(usable, url, message, timeouts).await.map_err(|error| {
            let why = match &proxy {
                Ok(None) => return error,
                Ok(Some(Proxy { url, setting, .. })) => {
                    format!("{error} (through the proxy {} of {setting})", url.host())
                }
                Err(why) => format!("{error} ({why})"),
            };
            NoResponse { why, ..error }
        })
    }

    /// Sends a request on an idle keep-alive connection if there is one, and else on a new
    /// connection, to `proxy` or directly to the server of `url`.
    ///
    /// A request that fails on an idle connection is sent again on a new one. That is safe, because
    /// only endpoints with idempotent requests keep connections alive.
    async fn call_through(
        &self,
        proxy: Option<&Proxy>,
        url: &Url,
        message: &Message<'_>,
        [connect_timeout, answer_timeout]: [Duration; 2],
    ) -> Result<Response, NoResponse> {
        // Only a plain HTTP request is addressed to the proxy, which forwards it. An HTTPS request
        // goes through a tunnel in the proxy, and so is addressed to the server.
        let forwarding_proxy = if url.is_secure { None } else { proxy };
        // Connections are kept only for the endpoint's own URL, and not for that of a redirection.
        let idle_connections = if *url == self.url { self.idle_connections.as_ref() } else { None };

        if let Some(connection) = idle_connections.and_then(IdleConnections::take) {
            let request = build_request(url, message, forwarding_proxy)?;
            let exchanging = exchange(connection, request, message.answer_max, idle_connections);
            let outcome =
                timeout(answer_timeout, exchanging).await.map_err(|_| "no answer in time")?;
            // On failure, falls through to a new connection: the server may have closed the idle one.
            if let Ok(response) = outcome {
                return Ok(response);
            }
        }

        let request = build_request(url, message, forwarding_proxy)?;
        let next_hop = proxy.map_or(url, |proxy| &proxy.url);
        let connecting = async {
            let addresses = dial::addresses((next_hop.host.as_str(), next_hop.port)).await?;
            dial::connect(addresses, Buffers::default()).await
        };
        let connected =
            timeout(connect_timeout, connecting).await.map_err(|_| "no connection in time")?;
        let (stream, attempt) = connected.map_err(|error| error.to_string())?;

        // The tunnel and the TLS handshake count towards the timeout of the answer.
        let answered = async {
            let mut stream: Box<dyn Stream> = Box::new(stream);
            if let Some(tls) = &self.tls {
                if let Some(proxy) = proxy {
                    stream = tunnel(stream, url, proxy).await?;
                }
                let connector = TlsConnector::from(tls.config());
                let secure = connector.connect(tls.server_name(&url.host)?, stream).await;
                stream = Box::new(secure.map_err(|error| tls::explain(&error))?);
            }
            exchange(handshake(stream).await?, request, message.answer_max, idle_connections).await
        };
        let response =
            timeout(answer_timeout, answered).await.map_err(|_| "no answer in time")??;

        // Dropping `attempt` without this call makes the next connection try this IP address last.
        // That is wanted after a 5xx status: another address of the host may do better.
        if response.status < 500 {
            attempt.answered();
        }
        Ok(response)
    }
}

/// Converts `message` to hyper's form, and adds the default headers that it lacks. `proxy` is a proxy
/// that passes the request on in clear text, and so needs the whole URL.
fn build_request(
    url: &Url,
    message: &Message<'_>,
    proxy: Option<&Proxy>,
) -> Result<Outgoing, String> {
    let origin = if proxy.is_some() { url.origin() } else { String::new() };
    let target = format!("{origin}{}", message.path);
    let mut request = hyper::Request::builder().method(message.method).uri(target);

    let host = url.host();
    let length = message.body.as_ref().map(|body| body.len().to_string());
    let proxy_authorization = proxy.and_then(|proxy| proxy.authorization.as_deref());
    let computed_headers = [
        Some(("Host", host.as_str())),
        length.as_deref().map(|length| ("Content-Length", length)),
        proxy_authorization.map(|value| ("Proxy-Authorization", value)),
    ];

    let is_given =
        |name: &str| message.headers.iter().any(|(given, _)| given.eq_ignore_ascii_case(name));
    let defaults = computed_headers
        .into_iter()
        .flatten()
        .chain(USUAL_HEADERS)
        .filter(|(name, _)| !is_given(name));
    for (name, value) in defaults.chain(message.headers.iter().copied()) {
        request = request.header(name, value);
    }

    let body = Full::new(message.body.clone().unwrap_or_default());
    request.body(body).map_err(|error| format!("the request cannot be sent: {error}"))
}

/// The two parts of hyper's connection: one takes requests, and the other must be polled meanwhile.
type OpenConnection = (SendRequest<Full<Bytes>>, Connection<TokioIo<Box<dyn Stream>>, Full<Bytes>>);

async fn handshake(stream: Box<dyn Stream>) -> Result<OpenConnection, String> {
    let mut builder = Builder::new();
    // Some old servers and proxies accept header names only in title case.
    builder.title_case_headers(true).allow_obsolete_multiline_headers_in_responses(true);
    builder.handshake(TokioIo::new(stream)).await.map_err(|error| explain(&error))
}

/// Asks the proxy at the other end of `stream` for a tunnel to the server of `url`.
async fn tunnel(
    stream: Box<dyn Stream>,
    url: &Url,
    proxy: &Proxy,
) -> Result<Box<dyn Stream>, String> {
    let target = host_port(&url.host, url.port);
    let mut request = hyper::Request::connect(&target).header("Host", &target);
    let proof = proxy.authorization.as_deref().map(|proof| ("Proxy-Authorization", proof));
    for (name, value) in proof.into_iter().chain([USUAL_HEADERS[0]]) {
        request = request.header(name, value);
    }
    let request = request.body(Full::default()).map_err(|error| error.to_string())?;

    let (mut sender, connection) = handshake(stream).await?;
    let asking = async {
        let status = sender.send_request(request).await.map_err(|error| explain(&error))?.status();
        if status.is_success() { Ok(()) } else { Err(format!("the proxy answers {status}")) }
    };
    let driving = async { connection.without_shutdown().await.map_err(|error| explain(&error)) };
    let ((), parts) = tokio::try_join!(asking, driving)?;
    // In TLS the client speaks first, so no bytes follow the proxy's response.
    Ok(parts.io.into_inner())
}

/// Sends a request, and reads its response. If the connection is fit for another request, it is then
/// put into `idle_connections`.
async fn exchange(
    open: OpenConnection,
    mut request: Outgoing,
    answer_max: usize,
    idle_connections: Option<&IdleConnections<OpenConnection>>,
) -> Result<Response, NoResponse> {
    let (mut sender, connection) = open;
    if idle_connections.is_some() {
        // Without the default `Connection: close`, the server keeps the connection open.
        request.headers_mut().remove("connection");
    }

    let mut connection = Some(connection);
    let asking = async {
        sender.ready().await.map_err(|error| explain(&error))?;
        let response = sender.send_request(request).await.map_err(|error| explain(&error))?;
        let (head, mut incoming) = response.into_parts();

        // Read the body, up to `answer_max` bytes.
        let content_length = usize::try_from(incoming.size_hint().lower()).unwrap_or(usize::MAX);
        let mut body = Vec::with_capacity(content_length.min(answer_max).min(RESERVE_MAX));
        while let Some(frame) = incoming.frame().await {
            let frame =
                frame.map_err(|error| format!("the response is truncated: {}", explain(&error)))?;
            let piece = frame.into_data().unwrap_or_default();
            if body.len() + piece.len() > answer_max {
                return Err(NoResponse {
                    why: "the answer is too long".to_owned(),
                    is_too_long: true,
                });
            }
            body.extend_from_slice(&piece);
        }
        Ok(Response { status: head.status.as_u16(), body, headers: head.headers })
    };

    // hyper's connection does the actual I/O, so it must be polled beside the request. This future
    // never completes. It leaves `None` behind if the connection has closed.
    let driving = async {
        // Ignores the connection's error: the request or its response reports every error that matters.
        if let Some(open) = &mut connection {
            let _ = open.await;
        }
        connection = None;
        std::future::pending().await
    };

    let response: Result<Response, NoResponse> = tokio::select! {
        biased;
        answer = asking => answer,
        never = driving => never,
    };

    // No reuse after an error: the server may not have read the whole request, and another address
    // of the host may do better. A 404 only says that something does not exist, so it is no error
    // here.
    let is_reusable =
        response.as_ref().is_ok_and(|response| response.status < 300 || response.status == 404);
    if let (Some(idle_connections), Some(connection)) = (idle_connections, connection)
        && is_reusable
    {
        idle_connections.put((sender, connection));
    }
    response
}
