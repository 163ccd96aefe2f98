//! As much of HTTP/1.1 as a request for a token, for keys or for a file of a backup needs: one request, one answer of a
//! bounded size. No redirections: the address that was allowed is the only one that is asked.

use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::timeout;
use tokio_rustls::TlsConnector;

use crate::tls;

/// The time to connect, and that for the answer, where no setting says otherwise.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(10);
/// The largest answer with a token or with keys.
const ANSWER_MAX: usize = 1 << 20;

/// An address. It never contains a password.
#[derive(Clone, PartialEq, Debug)]
pub struct Url {
    is_secure: bool,
    host: String,
    port: u16,
    /// The path with the query.
    path: String,
}

impl fmt::Display for Url {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let protocol = if self.is_secure { "https" } else { "http" };
        write!(f, "{protocol}://{}{}", crate::types::host_port(&self.host, self.port), self.path)
    }
}

impl Url {
    /// Reads an address that begins with `http://` or `https://`.
    pub fn parse(text: &str) -> Option<Self> {
        let (protocol, rest) = text.split_once("://")?;
        let is_secure = protocol.eq_ignore_ascii_case("https");
        if !is_secure && !protocol.eq_ignore_ascii_case("http")
            || !text.bytes().all(|byte| byte.is_ascii_graphic())
        {
            return None;
        }
        let rest = rest.split('#').next()?;
        let (authority, path) = rest.split_at(rest.find(['/', '?']).unwrap_or(rest.len()));
        let after_ipv6 = authority.rfind(']').map_or(0, |end| end + 1);
        let (host, port) = match authority[after_ipv6..].find(':') {
            Some(at) => {
                let (host, port) = authority.split_at(after_ipv6 + at);
                (host, port[1..].parse().ok()?)
            }
            None => (authority, if is_secure { 443 } else { 80 }),
        };
        let host = host.strip_prefix('[').and_then(|host| host.strip_suffix(']')).unwrap_or(host);
        let path = if path.starts_with('/') { path.to_owned() } else { format!("/{path}") };
        let is_host = !host.is_empty() && !host.contains(['@', '[', ']', '\\']);
        is_host.then(|| Self { is_secure, host: host.to_owned(), port, path })
    }

    /// The header `Host`.
    pub fn host(&self) -> String {
        let host = crate::types::host_port(&self.host, self.port);
        let is_default = self.port == if self.is_secure { 443 } else { 80 };
        match host.rsplit_once(':') {
            Some((host, _)) if is_default => host.to_owned(),
            _ => host,
        }
    }
}

/// An address that answers.
pub struct Endpoint {
    /// The address.
    pub(crate) url: Url,
    /// Trusted authorities. None for `http:`.
    tls: Option<tls::Client>,
}

/// Any request.
pub struct Message<'a> {
    /// `GET`, `POST` and so on.
    pub method: &'a str,
    /// The path with the query.
    pub path: &'a str,
    /// Names and values.
    pub headers: &'a [(&'a str, &'a str)],
    /// The body, if it has one.
    pub body: Option<&'a [u8]>,
    /// The largest answer, in bytes.
    pub answer_max: usize,
}

/// A GET, or a POST if it has a body.
pub(crate) struct Request<'a> {
    /// Names and values.
    pub(crate) headers: &'a [(&'a str, &'a str)],
    /// The body of a POST.
    pub(crate) body: Option<&'a str>,
}

/// An answer.
#[derive(PartialEq, Debug)]
pub struct Response {
    /// 200 and so on.
    pub status: u16,
    /// The content.
    pub body: Vec<u8>,
}

impl Endpoint {
    /// The options of the login module have the `ssl.…` settings for it, as in Kafka.
    pub fn new(url: Url, options: &BTreeMap<String, String>) -> Result<Self, String> {
        let tls = url
            .is_secure
            .then(|| tls::Client::load(&|key| options.get(key).cloned()))
            .transpose()?;
        Ok(Self { url, tls })
    }

    /// Sends a request. The two times are those to connect and to answer.
    pub(crate) async fn send(
        &self,
        request: &Request<'_>,
        times: [Duration; 2],
    ) -> Result<Response, String> {
        let message = Message {
            method: if request.body.is_some() { "POST" } else { "GET" },
            path: &self.url.path,
            headers: request.headers,
            body: request.body.map(str::as_bytes),
            answer_max: ANSWER_MAX,
        };
        self.call(&message, times).await
    }

    /// The same for any request.
    pub async fn call(
        &self,
        message: &Message<'_>,
        [connect, answer]: [Duration; 2],
    ) -> Result<Response, String> {
        let host = self.url.host.as_str();
        let stream = timeout(connect, TcpStream::connect((host, self.url.port))).await;
        let stream =
            stream.map_err(|_| "no connection in time")?.map_err(|error| error.to_string())?;
        let head = message.head(&self.url);
        let answered = async {
            let Some(tls) = &self.tls else { return exchange(stream, &head, message).await };
            let connector = TlsConnector::from(tls.config());
            let stream = connector.connect(tls.server_name(host)?, stream).await;
            exchange(stream.map_err(|error| tls::explain(&error))?, &head, message).await
        };
        timeout(answer, answered).await.map_err(|_| "no answer in time")?
    }
}

async fn exchange(
    mut stream: impl AsyncRead + AsyncWrite + Unpin,
    head: &str,
    message: &Message<'_>,
) -> Result<Response, String> {
    let failed = |error: std::io::Error| error.to_string();
    stream.write_all(head.as_bytes()).await.map_err(failed)?;
    stream.write_all(message.body.unwrap_or_default()).await.map_err(failed)?;
    stream.flush().await.map_err(failed)?;
    let mut answer = Vec::new();
    loop {
        let count = stream.read_buf(&mut answer).await.map_err(failed)?;
        if let Some(response) = parse(&answer, count == 0)? {
            return Ok(response);
        }
        if count == 0 {
            return Err("the answer is cut".to_owned());
        }
        if answer.len() > message.answer_max {
            return Err("the answer is too long".to_owned());
        }
    }
}

impl Message<'_> {
    fn head(&self, url: &Url) -> String {
        let (method, path, host) = (self.method, self.path, url.host());
        let mut head = format!("{method} {path} HTTP/1.1\r\nHost: {host}\r\nConnection: close\r\n");
        for (name, value) in self.headers {
            head.extend([name, ": ", value, "\r\n"]);
        }
        if let Some(body) = self.body {
            head.push_str(&format!("Content-Length: {}\r\n", body.len()));
        }
        head + "\r\n"
    }
}

/// The response in `answer`. None: more must come.
fn parse(answer: &[u8], is_end: bool) -> Result<Option<Response>, String> {
    let Some(end) = answer.windows(4).position(|bytes| bytes == b"\r\n\r\n") else {
        return Ok(None);
    };
    let (head, rest) = (&answer[..end], &answer[end + 4..]);
    let head = std::str::from_utf8(head).map_err(|_| "the answer is not HTTP")?;
    let mut lines = head.split("\r\n");
    let status =
        lines.next().and_then(|line| line.strip_prefix("HTTP/1.")?.split(' ').nth(1)?.parse().ok());
    let status = status.ok_or("the answer is not HTTP")?;
    let header = |name: &str| {
        let pairs = lines.clone().filter_map(|line| line.split_once(':'));
        pairs
            .filter(|(key, _)| key.eq_ignore_ascii_case(name))
            .map(|(_, value)| value.trim())
            .next()
    };
    let body = if header("Transfer-Encoding")
        .is_some_and(|coding| coding.eq_ignore_ascii_case("chunked"))
    {
        unchunk(rest)?
    } else if let Some(length) = header("Content-Length") {
        let length: usize = length.parse().map_err(|_| "the answer has no right length")?;
        rest.get(..length).map(<[u8]>::to_vec)
    } else {
        is_end.then(|| rest.to_vec())
    };
    Ok(body.map(|body| Response { status, body }))
}

/// The body whose parts are in `rest`. None: more must come.
fn unchunk(mut rest: &[u8]) -> Result<Option<Vec<u8>>, String> {
    let mut body = Vec::new();
    loop {
        let Some(end) = rest.windows(2).position(|bytes| bytes == b"\r\n") else { return Ok(None) };
        let size = std::str::from_utf8(&rest[..end]).ok().and_then(|line| line.split(';').next());
        let size = size.and_then(|size| usize::from_str_radix(size.trim(), 16).ok());
        let size = size.ok_or("the answer has a part without a right length")?;
        if size == 0 {
            return Ok(Some(body));
        }
        let behind = &rest[end + 2..];
        let Some(part) = behind.get(..size) else { return Ok(None) };
        body.extend_from_slice(part);
        let Some(next) = behind.get(size + 2..) else { return Ok(None) };
        rest = next;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parts_may_be_as_long_as_the_answer() {
        let part = "x".repeat(ANSWER_MAX + 1);
        let body = format!("{:x}\r\n{part}\r\n1;a=b\r\ny\r\n0\r\n\r\n", part.len());
        let whole = unchunk(body.as_bytes()).expect("it is right").expect("it is whole");
        assert_eq!(whole, format!("{part}y").into_bytes());
        assert_eq!(unchunk(&body.as_bytes()[..100]), Ok(None));
        assert_eq!(unchunk(b"ffffffffffffffff\r\nx"), Ok(None));
        assert!(unchunk(b"-1\r\nx").is_err());
    }
}
