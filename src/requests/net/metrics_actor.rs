//! The endpoint for monitoring: `GET /metrics` has the node's series for Prometheus, `GET /status` the states of its
//! actors. `GET /healthz` says whether the process works, `GET /readyz` whether the node serves as it should; if not,
//! the response has status 503 and names the causes.
//!
//! One request a connection, bounded in size. A slow scraper is served as long as it makes progress. Never sees a
//! secret.
//!
//! There is no authentication: the endpoint should listen where only scrapers are. A browser must ask by a name of this
//! node, so that no foreign page can read the answers.

use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use actix::fut::{ActorFutureExt, wrap_future};
use actix::{Actor, ActorContext, AsyncContext, Context, Handler};
use serde_json::json;
use tokio::io::{AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::sync::Semaphore;
use tokio::time::timeout;

use super::http::{Request, Response};
use crate::clock::Clock;
use crate::metrics::{Exposition, Metrics};
use crate::supervision::{DeathWatch, StatusTree, Stop};

/// The longest head of a request.
const HEAD_BYTES_MAX: usize = 8 * 1024;
/// How long the head may take to arrive.
const HEAD_TIMEOUT: Duration = Duration::from_secs(10);
/// How long a scraper may take nothing of the response, unless it says that it waits longer.
const STALL_TIMEOUT: Duration = Duration::from_secs(10);
/// How long a scraper may be here after its request, unless it says that it waits longer: a place must become free
/// again.
const SEND_TIMEOUT: Duration = Duration::from_secs(10 * 60);
/// How long to wait after a connection could not be accepted.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);
/// How many connections there are at once; more wait.
const CONNECTIONS_MAX: usize = 128;
/// How many scrapers are served at once; more wait. Questions about the node's health never do: who gets no answer
/// restarts the node.
const SCRAPERS_MAX: usize = 8;
/// How many scrapers are served or wait; more are refused, so that there is always a connection for the questions.
const SCRAPERS_HERE_MAX: usize = 100;
/// Prometheus' text format.
const SERIES_TYPE: &str = "text/plain; version=0.0.4; charset=utf-8";
/// Room for the size of a chunk, which is known at its end.
const NO_SIZE: &str = "00000000\r\n";

/// The parts of the endpoint.
#[derive(Clone)]
pub struct MetricsSpec {
    /// The bound socket, listening already.
    pub socket: Arc<std::net::TcpListener>,
    /// The series.
    pub metrics: Arc<Metrics>,
    /// The states of the node's actors.
    pub status: StatusTree,
    /// Whether the node is well.
    pub checks: Checks,
    /// The names by which browsers may ask, besides addresses.
    pub host_names: Vec<String>,
    /// The time.
    pub clock: Clock,
}

/// Sentences that say what is wrong; none if nothing is.
type Causes = Pin<Box<dyn Future<Output = Vec<String>>>>;
/// Finds out whether something is wrong.
pub type Check = Arc<dyn Fn() -> Causes + Send + Sync>;

/// The questions of those that restart nodes, or send clients to them.
#[derive(Clone)]
pub struct Checks {
    /// Whether the process works. Another might, if it does not.
    pub works: Check,
    /// Whether the node serves as it should.
    pub is_ready: Check,
}

/// The places for scrapers.
struct Scrapers {
    /// For those that are served or wait.
    here: Semaphore,
    /// For those that are served.
    served: Semaphore,
}

/// The actor of the endpoint.
pub struct MetricsActor {
    spec: MetricsSpec,
    watch: DeathWatch,
}

impl MetricsActor {
    /// An endpoint on a bound socket.
    pub fn new(spec: MetricsSpec, watch: DeathWatch) -> Self {
        Self { spec, watch }
    }
}

impl Actor for MetricsActor {
    type Context = Context<Self>;

    fn started(&mut self, ctx: &mut Self::Context) {
        if let Ok(address) = self.spec.socket.local_addr() {
            self.watch.detail(address.to_string());
        }
        let accepting = accept(self.spec.clone());
        ctx.spawn(wrap_future::<_, Self>(accepting).map(|outcome, actor, ctx| {
            if let Err(error) = outcome {
                tracing::error!(%error, "the metrics endpoint fails");
                actor.watch.fail();
            }
            ctx.stop();
        }));
    }
}

impl Handler<Stop> for MetricsActor {
    type Result = ();

    fn handle(&mut self, _: Stop, ctx: &mut Self::Context) {
        ctx.stop();
    }
}

async fn accept(spec: MetricsSpec) -> std::io::Result<()> {
    let listener = tokio::net::TcpListener::from_std(spec.socket.try_clone()?)?;
    let places = Arc::new(Semaphore::new(CONNECTIONS_MAX));
    let scrapers = Arc::new(Scrapers {
        here: Semaphore::new(SCRAPERS_HERE_MAX),
        served: Semaphore::new(SCRAPERS_MAX),
    });
    loop {
        let Ok(place) = places.clone().acquire_owned().await else { return Ok(()) };
        let (stream, peer) = match listener.accept().await {
            Ok(accepted) => accepted,
            // One scraper's trouble, or the node has no file to spare: neither is for good.
            Err(error) => {
                tracing::warn!(%error, "a scraper could not be accepted");
                tokio::time::sleep(ACCEPT_PAUSE).await;
                continue;
            }
        };
        let (spec, scrapers) = (spec.clone(), scrapers.clone());
        actix_rt::spawn(async move {
            let _place = place;
            if let Err(error) = serve(stream, &spec, &scrapers).await {
                tracing::info!(%peer, %error, "a scraper did not get the whole response");
            }
        });
    }
}

async fn serve(
    mut stream: TcpStream,
    spec: &MetricsSpec,
    scrapers: &Scrapers,
) -> std::io::Result<()> {
    // Port scanners and health checks come and go without a request.
    let Ok(Some(head)) = timeout(HEAD_TIMEOUT, read_head(&mut stream)).await else {
        return Ok(());
    };
    let request = Request::parse(&head);
    let patience = request.scrape_timeout().unwrap_or_default();
    let stall_max = patience.max(STALL_TIMEOUT);
    // The body must not wait until the head has been acknowledged.
    stream.set_nodelay(true)?;
    let serving = async {
        let is_about_health = matches!(request.path, "/healthz" | "/readyz");
        let place = if is_about_health { None } else { scrapers.here.try_acquire().ok() };
        let _turn = match &place {
            Some(_) => scrapers.served.acquire().await.ok(),
            None => None,
        };
        let answer = match is_about_health || place.is_some() {
            true => respond(&request, spec).await,
            false => {
                Answer::Whole(Response::text("503 Service Unavailable", "too many scrapers wait\n"))
            }
        };
        match answer {
            Answer::Whole(response) => {
                send(&mut stream, response.head().as_bytes(), stall_max).await?;
                send(&mut stream, response.body.as_bytes(), stall_max).await?;
            }
            Answer::Series(series) => {
                let is_old = head.lines().next().is_some_and(|line| line.ends_with("HTTP/1.0"));
                send_series(&mut stream, series, !is_old, stall_max).await?;
            }
        }
        stream.shutdown().await
    };
    timeout(patience.max(SEND_TIMEOUT), serving).await.unwrap_or_else(|_| Err(too_slow()))
}

/// The head of a request; none where the connection ends before, or the head is too long.
async fn read_head(stream: &mut TcpStream) -> Option<String> {
    let mut head = Vec::new();
    while !head.windows(4).any(|end| end == b"\r\n\r\n") {
        if head.len() > HEAD_BYTES_MAX || stream.read_buf(&mut head).await.ok()? == 0 {
            return None;
        }
    }
    Some(String::from_utf8_lossy(&head).into_owned())
}

/// Sends a part of the response, as long as the receiver takes some of it within each `stall_max`.
async fn send(
    stream: &mut (impl AsyncWrite + Unpin),
    mut rest: &[u8],
    stall_max: Duration,
) -> std::io::Result<()> {
    while !rest.is_empty() {
        let sent = timeout(stall_max, stream.write(rest)).await.map_err(|_| too_slow())??;
        rest = &rest[sent..];
    }
    Ok(())
}

/// Sends the series piece by piece, so that none of them waits for the last one to be written. `in_chunks` is for
/// clients of HTTP/1.1, who then notice a response that was cut off.
async fn send_series(
    stream: &mut (impl AsyncWrite + Unpin),
    mut series: Exposition,
    in_chunks: bool,
    stall_max: Duration,
) -> std::io::Result<()> {
    let encoding = if in_chunks { "Transfer-Encoding: chunked\r\n" } else { "" };
    let mut piece = format!(
        "HTTP/1.1 200 OK\r\nContent-Type: {SERIES_TYPE}\r\n{encoding}Connection: close\r\n\r\n"
    );
    loop {
        let size_at = piece.len();
        if in_chunks {
            piece.push_str(NO_SIZE);
        }
        let text_at = piece.len();
        series.write(&mut piece);
        let bytes = piece.len() - text_at;
        if in_chunks {
            piece.replace_range(size_at..text_at, &format!("{bytes:08x}\r\n"));
            piece.push_str("\r\n");
        }
        send(stream, piece.as_bytes(), stall_max).await?;
        if bytes == 0 {
            return Ok(());
        }
        piece.clear();
        // The thread has others to serve, and the stream may never be full.
        tokio::task::yield_now().await;
    }
}

fn too_slow() -> std::io::Error {
    std::io::Error::new(std::io::ErrorKind::TimedOut, "it takes the response too slowly")
}

/// The answer to a request.
enum Answer {
    Whole(Response),
    /// The series, which may be too many to be in memory as text.
    Series(Exposition),
}

async fn respond(request: &Request<'_>, spec: &MetricsSpec) -> Answer {
    if request.is_from_browser() && !request.has_own_host(&spec.host_names) {
        let text = "this is no known name of the node: use its address, or add the name to console.host.names\n";
        return Answer::Whole(Response::text("403 Forbidden", text));
    }
    Answer::Whole(match (request.method, request.path) {
        ("GET", "/metrics") => {
            return Answer::Series(spec.metrics.scrape(spec.clock.now()).await);
        }
        ("GET", "/status") => status(&spec.status, request.wants_text()).await,
        ("GET", "/healthz") => health(&spec.checks.works, request.wants_text()).await,
        ("GET", "/readyz") => health(&spec.checks.is_ready, request.wants_text()).await,
        ("GET", _) => {
            Response::text("404 Not Found", "see /metrics, /status, /healthz and /readyz\n")
        }
        _ => Response::text("405 Method Not Allowed", "GET only\n"),
    })
}

async fn health(check: &Check, is_text: bool) -> Response {
    let causes = check().await;
    let (status, word) = match causes.is_empty() {
        true => ("200 OK", "ok"),
        false => ("503 Service Unavailable", "failed"),
    };
    if is_text {
        let lines = causes.iter().map(|cause| format!("{cause}\n"));
        return Response::text(status, format!("{word}\n{}", lines.collect::<String>()));
    }
    Response::json(status, &json!({ "status": word, "causes": causes }))
}

async fn status(tree: &StatusTree, is_text: bool) -> Response {
    let tree = tree.clone();
    // A node may have tens of thousands of partitions, and the thread has others to serve.
    let rendering = crate::blocking::spawn_blocking(move || match is_text {
        true => Response::text("200 OK", tree.snapshot().to_string()),
        false => Response::json("200 OK", &tree.snapshot().to_json()),
    });
    let failed = |_| Response::text("500 Internal Server Error", "the status cannot be shown\n");
    rendering.await.unwrap_or_else(failed)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::metrics::{Found, Page, Table};

    fn spec() -> MetricsSpec {
        let socket = std::net::TcpListener::bind("127.0.0.1:0").expect("a port");
        socket.set_nonblocking(true).expect("set");
        let status = StatusTree::new("node", Clock::manual(0));
        let check = |causes: &'static [&str]| -> Check {
            Arc::new(move || {
                let causes = causes.iter().map(|cause| (*cause).to_owned()).collect();
                Box::pin(std::future::ready(causes))
            })
        };
        MetricsSpec {
            socket: Arc::new(socket),
            metrics: Metrics::new(),
            status,
            checks: Checks { works: check(&[]), is_ready: check(&["the broker is fenced"]) },
            clock: Clock::manual(0),
            host_names: vec!["node".to_owned()],
        }
    }

    /// The response to a request for anything but the series.
    async fn whole(head: &str, spec: &MetricsSpec) -> Response {
        match respond(&Request::parse(head), spec).await {
            Answer::Whole(response) => response,
            Answer::Series(_) => panic!("nobody asked for series"),
        }
    }

    #[tokio::test]
    async fn the_status_is_served_and_nothing_else() {
        let spec = spec();
        let get = async |head: &str| whole(head, &spec).await;
        let json = get("GET /status HTTP/1.1\r\n\r\n").await;
        assert_eq!(json.content_type, "application/json");
        assert!(json.body.contains("\"state\":\"running\""), "{}", json.body);
        let text = get("GET /status?format=text HTTP/1.1\r\n\r\n").await;
        assert_eq!(text.body, "node  running, for 0 s\n");
        let works = get("GET /healthz HTTP/1.1\r\n\r\n").await;
        assert_eq!((works.status, &*works.body), ("200 OK", "{\"status\":\"ok\",\"causes\":[]}\n"));
        let is_ready = get("GET /readyz?format=text HTTP/1.1\r\n\r\n").await;
        assert!(is_ready.status.starts_with("503"), "{is_ready:?}");
        assert_eq!(is_ready.body, "failed\nthe broker is fenced\n");
        assert!(get("GET /secrets HTTP/1.1\r\n\r\n").await.status.starts_with("404"));
        assert!(get("POST /metrics HTTP/1.1\r\n\r\n").await.status.starts_with("405"));
    }

    #[tokio::test]
    async fn a_foreign_page_reads_nothing_by_a_name_of_its_own() {
        let spec = spec();
        let status = async |headers: &str| {
            let head = format!("GET /status HTTP/1.1\r\n{headers}\r\n\r\n");
            whole(&head, &spec).await.status
        };
        assert_eq!(status("Host: evil.example:9404\r\nAccept-Language: en").await, "403 Forbidden");
        assert_eq!(status("Host: node:9404\r\nAccept-Language: en").await, "200 OK");
        assert_eq!(status("Host: any.name.of.the.node:9404").await, "200 OK", "it is a scraper");
    }

    #[tokio::test]
    async fn series_come_in_chunks_for_those_who_know_them() {
        let metrics = Metrics::new();
        metrics.topics.of("t").records_in(5, 1);
        metrics.on_scrape(|| {
            let mut rows = Table::new(&[("row", "Rows.")]);
            (0..10_000).for_each(|row| rows.add(&[("number", &row)], [Some(1.0)]));
            Page { families: Vec::new(), tables: vec![rows] }
        });
        let received = async |in_chunks| {
            let (series, mut sent) = (metrics.scrape(0).await, Vec::new());
            let done = send_series(&mut sent, series, in_chunks, STALL_TIMEOUT).await;
            done.expect("nothing is in the way");
            let text = String::from_utf8(sent).expect("text");
            let (head, body) = text.split_once("\r\n\r\n").expect("a head");
            (head.to_owned(), body.to_owned())
        };
        let (head, body) = received(false).await;
        assert!(head.starts_with("HTTP/1.1 200 OK\r\n") && !head.contains("chunked"), "{head}");
        assert!(body.contains("bytesin_total 5\n") && body.ends_with("row{number=\"9999\"} 1\n"));
        let (head, chunks) = received(true).await;
        assert!(head.contains("\r\nTransfer-Encoding: chunked\r\n"), "{head}");
        let (mut rest, mut joined, mut count) = (&*chunks, String::new(), 0);
        while let Some((size, after)) = rest.split_once("\r\n") {
            let (chunk, end) = after.split_at(usize::from_str_radix(size, 16).expect("a size"));
            joined.push_str(chunk);
            (rest, count) = (end.strip_prefix("\r\n").expect("its end"), count + 1);
        }
        assert!(joined == body && count > 2 && chunks.ends_with("\r\n00000000\r\n\r\n"));
    }

    #[test]
    fn scrapers_do_not_keep_the_health_secret() {
        actix_rt::System::new().block_on(async {
            let spec = spec();
            // An actor that does not answer holds up each scrape.
            spec.metrics.on_scrape_ask(|| Box::pin(std::future::pending()));
            let address = spec.socket.local_addr().expect("it is bound");
            actix_rt::spawn(accept(spec));
            let ask = async |path: &str| {
                let mut stream = TcpStream::connect(address).await.expect("connected");
                let head = format!("GET {path} HTTP/1.1\r\n\r\n");
                stream.write_all(head.as_bytes()).await.expect("sent");
                stream
            };
            let mut scrapers = Vec::new();
            for _ in 0..=CONNECTIONS_MAX {
                scrapers.push(ask("/metrics").await);
            }
            let (mut probe, mut answer) = (ask("/healthz").await, String::new());
            let reading = timeout(Duration::from_secs(60), probe.read_to_string(&mut answer));
            assert!(reading.await.is_ok() && answer.starts_with("HTTP/1.1 200 OK"), "{answer}");
        });
    }

    #[test]
    fn many_scrapers_at_once_are_served_in_turn() {
        actix_rt::System::new().block_on(async {
            let (spec, gate) = (spec(), Arc::new(Semaphore::new(0)));
            let closed = gate.clone();
            spec.metrics.on_scrape_ask(move || {
                let gate = closed.clone();
                Box::pin(async move {
                    let _open = gate.acquire().await;
                    Box::new(Page::default) as Found
                })
            });
            let address = spec.socket.local_addr().expect("it is bound");
            actix_rt::spawn(accept(spec));
            let mut scrapers = Vec::new();
            for path in ["/metrics"; 64].into_iter().chain(["/healthz"]) {
                let mut stream = TcpStream::connect(address).await.expect("connected");
                let head = format!("GET {path} HTTP/1.1\r\n\r\n");
                stream.write_all(head.as_bytes()).await.expect("sent");
                scrapers.push(stream);
            }
            let mut answer = String::new();
            // When the last one has its answer, the others wait.
            let mut probe = scrapers.pop().expect("it is the last");
            probe.read_to_string(&mut answer).await.expect("an answer");
            gate.add_permits(1);
            for mut scraper in scrapers {
                answer.clear();
                scraper.read_to_string(&mut answer).await.expect("an answer");
                assert!(answer.starts_with("HTTP/1.1 200 OK"), "{answer}");
            }
        });
    }

    /// Takes a piece of the response every `pause`; whether that was all of it in the end.
    async fn scrape_slowly(header: &str, pause: Duration) -> bool {
        let (mut stream, mut scraper) = tokio::io::duplex(1_000);
        let head = format!("GET /metrics HTTP/1.1\r\n{header}\r\n\r\n");
        let patience = Request::parse(&head).scrape_timeout().unwrap_or_default();
        let sending = tokio::spawn(async move {
            send(&mut stream, &[b'x'; 10_000], patience.max(STALL_TIMEOUT)).await
        });
        let (mut taken, mut piece) = (0, [0; 1_000]);
        loop {
            tokio::time::sleep(pause).await;
            match scraper.read(&mut piece).await.expect("no error") {
                0 => break,
                bytes => taken += bytes,
            }
        }
        let is_sent = sending.await.expect("no panic").is_ok();
        assert_eq!(is_sent, taken == 10_000);
        is_sent
    }

    #[tokio::test(start_paused = true)]
    async fn a_slow_scraper_gets_everything_and_one_that_stalls_does_not() {
        assert!(scrape_slowly("", Duration::from_secs(4)).await);
        assert!(!scrape_slowly("", Duration::from_secs(40)).await);
        let header = "X-Prometheus-Scrape-Timeout-Seconds: 60";
        assert!(scrape_slowly(header, Duration::from_secs(40)).await);
    }
}
