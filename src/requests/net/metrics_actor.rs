//! The endpoint for monitoring: `GET /metrics` has the node's series for Prometheus, `GET /status` the states of its
//! actors. `GET /healthz` says whether the process works, `GET /readyz` whether the node serves as it should; if not,
//! the response has status 503 and names the causes. Health checkers may ask by HEAD or OPTIONS too.
//!
//! One request a connection, bounded in size. A slow scraper is served as long as it makes progress. Never sees a
//! secret.
//!
//! There is no authentication: the endpoint should listen where only scrapers can reach it. A browser must use a known
//! host name of this node, so that no foreign web page can read the responses.

use std::pin::Pin;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use actix::fut::{ActorFutureExt, wrap_future};
use actix::{Actor, ActorContext, AsyncContext, Context};
use serde_json::json;
use tokio::sync::Semaphore;
use tokio::time::{Instant, timeout_at};

use vltava_metrics::Metrics;
use vltava_network::http::{
    AcceptedConnection, Body, Head, Limits, Listener, Reply, Service, Upload,
};
use vltava_protocol::clock::Clock;
use vltava_runtime::supervision::{DeathWatch, StatusTree};
use vltava_runtime::system::DescriptorUser;

/// The HTTP limits. A scraper may pause its reading for longer than `piece_max` if it announces a longer scrape
/// timeout.
const LIMITS: Limits = Limits {
    head_bytes_max: 8 * 1024,
    idle_max: None,
    head_max: Duration::from_secs(10),
    piece_max: Duration::from_secs(10),
};
/// The longest time limit that a scraper may claim.
const SCRAPE_TIMEOUT_MAX: Duration = Duration::from_secs(60 * 60);
/// How long a scraper may stay connected after its request, unless it announces a longer timeout. Its slot must become
/// free again.
const SEND_TIMEOUT: Duration = Duration::from_secs(10 * 60);
/// The most connections at once. At the limit, silent connections are closed, or new ones wait.
const CONNECTIONS_MAX: usize = 128;
/// The most scrapers that are served at once; more wait. Health checks never wait, because an unanswered one gets the
/// node restarted.
const SCRAPERS_MAX: usize = 8;
/// The most scrapers that are served or waiting. More are refused, so that a connection is always left for health
/// checks.
const SCRAPERS_PRESENT_MAX: usize = 100;
/// Prometheus' text format.
const SERIES_TYPE: &str = "text/plain; version=0.0.4; charset=utf-8";
const TEXT_TYPE: &str = "text/plain; charset=utf-8";

/// The dependencies of the metrics endpoint.
#[derive(Clone)]
pub struct MetricsSpec {
    /// The bound socket, listening already.
    pub socket: Arc<std::net::TcpListener>,
    /// The node's metrics.
    pub metrics: Arc<Metrics>,
    /// Whether scrapers expect the names of Strimzi's metrics reporter.
    pub is_like_reporter: bool,
    /// The states of the node's actors.
    pub status: StatusTree,
    /// The health and readiness checks.
    pub checks: Checks,
    /// The host names that browsers may use, besides IP addresses.
    pub host_names: Vec<String>,
    pub clock: Clock,
}

/// The future result of a health check: one message for each problem, empty if the node is healthy.
type Causes = Pin<Box<dyn Future<Output = Vec<String>>>>;
/// A health check, which returns the problems that it finds.
pub type Check = Arc<dyn Fn() -> Causes + Send + Sync>;

/// The health checks, for supervisors that restart nodes and load balancers that send clients to them.
#[derive(Clone)]
pub struct Checks {
    /// Liveness: whether the process works. If not, a restart might help.
    pub works: Check,
    /// Whether the node serves as it should.
    pub is_ready: Check,
}

/// The concurrency limits for scrapers.
struct Scrapers {
    /// Permits for scrapers that are served or waiting.
    present: Arc<Semaphore>,
    /// Permits for scrapers that are served.
    served: Arc<Semaphore>,
}

/// The actor of the HTTP endpoint for metrics and health checks.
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
                tracing::error!(%error, "the metrics endpoint has failed");
                actor.watch.fail();
            }
            ctx.stop();
        }));
    }
}

vltava_runtime::stops_at_once!(MetricsActor);

async fn accept(spec: MetricsSpec) -> std::io::Result<()> {
    let listener = Listener {
        name: "metrics",
        socket: spec.socket.clone(),
        tls: None,
        connections_max: CONNECTIONS_MAX,
        // Scrapers and health checks may all come through one proxy.
        per_address_max: CONNECTIONS_MAX,
        descriptor_user: DescriptorUser::Operations,
        limits: LIMITS,
    };
    let scrapers = Scrapers {
        present: Arc::new(Semaphore::new(SCRAPERS_PRESENT_MAX)),
        served: Arc::new(Semaphore::new(SCRAPERS_MAX)),
    };
    listener.run(Rc::new(Endpoint { spec, scrapers })).await
}

struct Endpoint {
    spec: MetricsSpec,
    scrapers: Scrapers,
}

impl Service for Endpoint {
    /// Some load balancers send it with their health checks too. No answer here depends on an address.
    fn skips_proxy_header(&self) -> bool {
        true
    }

    fn answer<'a>(
        &'a self,
        head: Head,
        _: Upload,
        visit: &'a AcceptedConnection,
    ) -> Pin<Box<dyn Future<Output = Reply> + 'a>> {
        // Only connections that have sent no request are closed to make room.
        visit.has_user.set(true);
        Box::pin(reply(head, &self.spec, &self.scrapers))
    }
}

/// Answers one HTTP request. Health checks are answered at once, and all other requests wait for a
/// turn.
async fn reply(head: Head, spec: &MetricsSpec, scrapers: &Scrapers) -> Reply {
    // Prometheus says how long it will wait. It gets that long, and `SEND_TIMEOUT` at least.
    let time_limit = scrape_timeout(&head).unwrap_or_default();
    let deadline = Instant::now() + time_limit.max(SEND_TIMEOUT);

    let answering = async {
        if matches!(&*head.path, "/healthz" | "/readyz") {
            return Some(respond(&head, spec).await);
        }
        let queue_slot = scrapers.present.clone().try_acquire_owned().ok()?;
        let serving_slot = scrapers.served.clone().acquire_owned().await.ok()?;
        let answer = respond(&head, spec).await;
        // The permits are held until the body has been sent.
        Some(Answer { body: answer.body.holding((queue_slot, serving_slot)), ..answer })
    };
    let answer = timeout_at(deadline, answering).await.ok().flatten();

    let Answer { status, content_type, body } =
        answer.unwrap_or_else(|| Answer::text(503, "too many scrapers are waiting\n"));
    let mut headers = vec![("Content-Type", content_type.to_owned())];
    if status == 405 {
        headers.push(("Allow", "GET, HEAD".to_owned()));
    }
    Reply { status, headers, body, deadline, time_limit }
}

/// The time that Prometheus gives a scrape.
fn scrape_timeout(head: &Head) -> Option<Duration> {
    let seconds = head.header("X-Prometheus-Scrape-Timeout-Seconds")?.parse().ok()?;
    Duration::try_from_secs_f64(seconds).ok().map(|given| given.min(SCRAPE_TIMEOUT_MAX))
}

/// Whether a person reads the answer: a browser, or a request for plain text.
fn wants_text(head: &Head) -> bool {
    let asks_for = |kind: &str| head.header("Accept").unwrap_or_default().contains(kind);
    match head.parameter("format") {
        Some(format) => format == "text",
        None => (asks_for("text/plain") || asks_for("text/html")) && !asks_for("json"),
    }
}

/// The answer to a request.
struct Answer {
    status: u16,
    content_type: &'static str,
    body: Body,
}

impl Answer {
    fn text(status: u16, text: &str) -> Self {
        Self::whole(status, true, text.to_owned())
    }

    /// A response with a complete body: plain text if `is_text`, otherwise JSON.
    fn whole(status: u16, is_text: bool, content: String) -> Self {
        let content_type = if is_text { TEXT_TYPE } else { "application/json" };
        Self { status, content_type, body: Body::whole(content.into_bytes()) }
    }
}

/// Routes a request by its method and its path.
async fn respond(head: &Head, spec: &MetricsSpec) -> Answer {
    if head.is_by_foreign_name(&spec.host_names) {
        let text =
            "unknown host name: use the node's address, or add the name to console.host.names\n";
        return Answer::text(403, text);
    }
    match (&*head.method, &*head.path) {
        ("GET" | "HEAD", "/metrics") => series(spec).await,
        ("GET" | "HEAD", "/status") => status(&spec.status, wants_text(head)).await,
        // HAProxy asks by OPTIONS unless it is told otherwise.
        ("GET" | "HEAD" | "OPTIONS", "/healthz") => {
            health(&spec.checks.works, wants_text(head)).await
        }
        ("GET" | "HEAD" | "OPTIONS", "/readyz") => {
            health(&spec.checks.is_ready, wants_text(head)).await
        }
        ("GET" | "HEAD", _) => Answer::text(404, "see /metrics, /status, /healthz and /readyz\n"),
        _ => Answer::text(405, "GET and HEAD only\n"),
    }
}

/// The response to `GET /metrics`. It is rendered while it is sent, because the text may not fit in memory.
async fn series(spec: &MetricsSpec) -> Answer {
    let mut series = if spec.is_like_reporter {
        spec.metrics.scrape_like_reporter(spec.clock.now()).await
    } else {
        spec.metrics.scrape(spec.clock.now()).await
    };
    let body = Body::in_pieces(move || {
        let mut piece = String::new();
        series.write(&mut piece);
        piece.into_bytes()
    });
    Answer { status: 200, content_type: SERIES_TYPE, body }
}

/// Runs a health check, and answers with status 200, or with 503 and the causes.
async fn health(check: &Check, is_text: bool) -> Answer {
    let causes = check().await;
    let (status, word) = if causes.is_empty() { (200, "ok") } else { (503, "failed") };
    let content = if is_text {
        causes.iter().fold(format!("{word}\n"), |text, cause| text + cause + "\n")
    } else {
        format!("{}\n", json!({ "status": word, "causes": causes }))
    };
    Answer::whole(status, is_text, content)
}

async fn status(tree: &StatusTree, is_text: bool) -> Answer {
    let tree = tree.clone();
    // Renders on the blocking pool: a node may have tens of thousands of partitions, and this thread serves other
    // connections.
    let rendering = vltava_runtime::blocking::spawn_blocking(move || {
        if is_text {
            tree.snapshot().to_string()
        } else {
            format!("{}\n", tree.snapshot().to_json())
        }
    });
    match rendering.await {
        Ok(content) => Answer::whole(200, is_text, content),
        Err(_) => Answer::text(500, "the status cannot be shown\n"),
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::TcpStream;
    use tokio::time::timeout;

    use super::*;
    use vltava_metrics::{Found, Page, Table};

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
            is_like_reporter: false,
            socket: Arc::new(socket),
            metrics: Metrics::new(),
            status,
            checks: Checks { works: check(&[]), is_ready: check(&["the broker is fenced"]) },
            clock: Clock::manual(0),
            host_names: vec!["node".to_owned()],
        }
    }

    /// The status and the body of the response to a request in HTTP/1.0, which has no chunks.
    fn ask(spec: &MetricsSpec, start: &str, headers: &str) -> (u16, String) {
        actix_rt::System::new().block_on(async {
            actix_rt::spawn(accept(spec.clone()));
            let address = spec.socket.local_addr().expect("it is bound");
            let mut stream = TcpStream::connect(address).await.expect("connected");
            let head = format!("{start} HTTP/1.0\r\n{headers}\r\n");
            stream.write_all(head.as_bytes()).await.expect("sent");
            let mut text = String::new();
            stream.read_to_string(&mut text).await.expect("an answer");
            let (head, body) = text.split_once("\r\n\r\n").expect("a head");
            (head[9..12].parse().expect("a status"), body.to_owned())
        })
    }

    #[test]
    fn the_status_is_served_and_nothing_else() {
        let spec = spec();
        let ask = |start: &str| ask(&spec, start, "");
        assert!(ask("GET /status").1.contains("\"state\":\"running\""));
        assert_eq!(ask("GET /status?format=text").1, "node  running, for 0 s\n");
        assert_eq!(ask("GET /healthz"), (200, "{\"status\":\"ok\",\"causes\":[]}\n".to_owned()));
        let is_ready = ask("GET /readyz?verbose&format=text");
        assert_eq!(is_ready, (503, "failed\nthe broker is fenced\n".to_owned()));
        assert_eq!((ask("GET /secrets").0, ask("POST /metrics").0), (404, 405));
    }

    #[test]
    fn health_checks_work_with_several_methods() {
        let spec = spec();
        for (path, status) in [("/healthz", 200), ("/readyz", 503), ("/metrics", 200)] {
            assert_eq!(ask(&spec, &format!("HEAD {path}"), ""), (status, String::new()));
        }
        for (start, status) in
            [("OPTIONS /healthz", 200), ("OPTIONS /readyz", 503), ("GET http://node/healthz", 200)]
        {
            assert_eq!(ask(&spec, start, "").0, status, "{start}");
        }
    }

    #[test]
    fn a_request_with_an_unknown_host_name_is_refused() {
        let spec = spec();
        let status = |headers: &str| ask(&spec, "GET /status", headers).0;
        assert_eq!(status("Host: evil.example:9404\r\nAccept-Language: en\r\n"), 403);
        assert_eq!(status("Host: node:9404\r\nAccept-Language: en\r\n"), 200);
        assert_eq!(status("Host: any.name.of.the.node:9404\r\n"), 200, "it is a scraper");
    }

    #[test]
    fn all_pieces_of_the_series_are_sent() {
        let spec = spec();
        spec.metrics.topics.counts("t").records_in(5, 1);
        spec.metrics.on_scrape(|| {
            let mut rows = Table::new(&[("row", "Rows.")]);
            (0..10_000).for_each(|row| rows.add(&[("number", &row)], [Some(1.0)]));
            Page { families: Vec::new(), tables: vec![rows] }
        });
        let (_, body) = ask(&spec, "GET /metrics", "");
        assert!(body.contains("bytesin_total 5\n") && body.ends_with("row{number=\"9999\"} 1\n"));
    }

    #[test]
    fn stuck_scrapers_do_not_block_health_checks() {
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
            let mut probe = ask("/healthz").await;
            let mut answer = String::new();
            let reading = timeout(Duration::from_secs(60), probe.read_to_string(&mut answer));
            assert!(reading.await.is_ok() && answer.starts_with("HTTP/1.1 200 OK"), "{answer}");
        });
    }

    #[test]
    fn many_scrapers_at_once_are_served_in_turn() {
        actix_rt::System::new().block_on(async {
            let spec = spec();
            let gate = Arc::new(Semaphore::new(0));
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
            // Once the last scraper has its response, the others are known to be waiting.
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

    #[test]
    fn a_scraper_can_announce_its_timeout() {
        let timeout = |value: &str| {
            let header = ("x-prometheus-scrape-timeout-seconds", value);
            scrape_timeout(&Head::new("GET", "/metrics").with(&[header]))
        };
        assert_eq!(timeout("9.5"), Some(Duration::from_millis(9_500)));
        assert_eq!(timeout("999999"), Some(SCRAPE_TIMEOUT_MAX));
        for wrong in ["1e300", "-1", "NaN", "soon", ""] {
            assert_eq!(timeout(wrong), None, "{wrong}");
        }
    }

    #[test]
    fn people_get_text_and_programs_json() {
        let wants_text = |target: &str, accepted: &str| {
            wants_text(&Head::new("GET", target).with(&[("Accept", accepted)]))
        };
        assert!(wants_text("/status", "text/html,application/xhtml+xml,*/*;q=0.8"));
        assert!(wants_text("/status", "text/plain") && wants_text("/status?format=text", "*/*"));
        assert!(!wants_text("/status", "*/*") && !wants_text("/status", "application/json"));
        assert!(!wants_text("/status?format=json", "text/html"));
    }
}
