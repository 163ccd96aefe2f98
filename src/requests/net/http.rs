//! As much of HTTP/1.1 as a scraper needs: the head of a request, and a response that ends the connection.
//!
//! Pure: bytes to a request, a response to bytes. Bodies of requests are not read.

use std::net::IpAddr;
use std::time::Duration;

/// The longest time limit that a scraper may claim.
const SCRAPE_TIMEOUT_MAX: Duration = Duration::from_secs(60 * 60);

/// The head of a request.
#[derive(Debug, PartialEq, Eq)]
pub struct Request<'a> {
    /// `GET`, `POST` and so on.
    pub method: &'a str,
    /// Without the query.
    pub path: &'a str,
    query: &'a str,
    headers: Vec<(&'a str, &'a str)>,
}

impl<'a> Request<'a> {
    /// Reads a head. Whatever is missing is empty.
    pub fn parse(head: &'a str) -> Self {
        let mut lines = head.lines();
        let mut words = lines.next().unwrap_or_default().split_whitespace();
        let (method, target) = (words.next().unwrap_or_default(), words.next().unwrap_or_default());
        let (path, query) = target.split_once('?').unwrap_or((target, ""));
        let headers = lines.map_while(|line| line.split_once(':'));
        let headers = headers.map(|(name, value)| (name.trim(), value.trim())).collect();
        Self { method, path, query, headers }
    }

    /// The value of a header; its name may be in any case.
    pub fn header(&self, name: &str) -> Option<&'a str> {
        let found = self.headers.iter().find(|(known, _)| known.eq_ignore_ascii_case(name));
        found.map(|(_, value)| *value)
    }

    /// The name in `Host`, without its port and brackets.
    pub fn host(&self) -> &'a str {
        let host = self.header("Host").unwrap_or_default();
        let bare = match host.rsplit_once(':') {
            Some((name, port)) if port.bytes().all(|digit| digit.is_ascii_digit()) => name,
            _ => host,
        };
        bare.strip_prefix('[').and_then(|bare| bare.strip_suffix(']')).unwrap_or(bare)
    }

    /// Whether the name in `Host` is one that no stranger controls: an address, `localhost`, or one of `names`. By a
    /// name of its own that leads here (DNS rebinding), a foreign page could read the answers.
    pub fn has_own_host(&self, names: &[String]) -> bool {
        let host = self.host();
        host.parse::<IpAddr>().is_ok()
            || host.eq_ignore_ascii_case("localhost")
            || names.iter().any(|known| known.eq_ignore_ascii_case(host))
    }

    /// Whether a browser has sent it. No page can leave out all of these headers.
    pub(super) fn is_from_browser(&self) -> bool {
        ["Accept-Language", "Sec-Fetch-Site", "Origin", "Referer"]
            .iter()
            .any(|name| self.header(name).is_some())
    }

    /// The time that Prometheus gives a scrape.
    pub(super) fn scrape_timeout(&self) -> Option<Duration> {
        let seconds = self.header("X-Prometheus-Scrape-Timeout-Seconds")?.parse().ok()?;
        Duration::try_from_secs_f64(seconds).ok().map(|given| given.min(SCRAPE_TIMEOUT_MAX))
    }

    /// Whether a person reads the answer: a browser, or a request for plain text.
    pub(super) fn wants_text(&self) -> bool {
        let accepted = self.header("Accept").unwrap_or_default();
        let asks_for = |kind: &str| accepted.contains(kind);
        match self.query.strip_prefix("format=") {
            Some(format) => format == "text",
            None => (asks_for("text/plain") || asks_for("text/html")) && !asks_for("json"),
        }
    }
}

/// The response.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Response {
    pub(super) status: &'static str,
    pub(super) content_type: &'static str,
    pub(super) body: String,
}

impl Response {
    /// An object for programs.
    pub(super) fn json(status: &'static str, object: &serde_json::Value) -> Self {
        Self { status, content_type: "application/json", body: format!("{object}\n") }
    }

    /// Text for people.
    pub(super) fn text(status: &'static str, body: impl Into<String>) -> Self {
        Self { status, content_type: "text/plain; charset=utf-8", body: body.into() }
    }

    /// Everything before the body, which may be too large to be copied.
    pub(super) fn head(&self) -> String {
        let Self { status, content_type, body } = self;
        let length = body.len();
        format!(
            "HTTP/1.1 {status}\r\nContent-Type: {content_type}\r\nContent-Length: {length}\r\n\
             Connection: close\r\n\r\n"
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_scraper_says_how_long_it_waits() {
        let timeout = |value: &str| {
            let head = format!(
                "GET /metrics HTTP/1.1\r\nx-prometheus-scrape-timeout-seconds: {value}\r\n\r\n"
            );
            Request::parse(&head).scrape_timeout()
        };
        assert_eq!(timeout("9.5"), Some(Duration::from_millis(9_500)));
        assert_eq!(timeout("1e300"), None);
        assert_eq!(timeout("999999"), Some(SCRAPE_TIMEOUT_MAX));
        for wrong in ["-1", "NaN", "soon", ""] {
            assert_eq!(timeout(wrong), None, "{wrong}");
        }
    }

    #[test]
    fn only_names_that_no_stranger_controls_lead_here() {
        let names = ["console.example.org".to_owned()];
        let passes = |host: &str| {
            let head = format!("GET / HTTP/1.1\r\nHost: {host}\r\n\r\n");
            Request::parse(&head).has_own_host(&names)
        };
        for ours in [
            "127.0.0.1:8080",
            "[::1]:8080",
            "[::1]",
            "10.0.0.7",
            "localhost",
            "LocalHost:1",
            "Console.example.org:8080",
        ] {
            assert!(passes(ours), "{ours}");
        }
        for foreign in ["", "evil.example:8080", "localhost.evil.example", "127.0.0.1.evil.example"]
        {
            assert!(!passes(foreign), "{foreign}");
        }
    }

    #[test]
    fn people_get_text_and_programs_json() {
        let wants_text = |target: &str, accepted: &str| {
            let head = format!("GET {target} HTTP/1.1\r\nHost: x\r\nAccept: {accepted}\r\n\r\n");
            let request = Request::parse(&head);
            assert_eq!((request.method, request.path), ("GET", "/status"));
            request.wants_text()
        };
        assert!(wants_text("/status", "text/html,application/xhtml+xml,*/*;q=0.8"));
        assert!(wants_text("/status", "text/plain") && wants_text("/status?format=text", "*/*"));
        assert!(!wants_text("/status", "*/*") && !wants_text("/status", "application/json"));
        assert!(!wants_text("/status?format=json", "text/html"));
    }
}
