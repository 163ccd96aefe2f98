//! The head of a request that a server has received, and the host name that the client used. Pure.

use vltava_protocol::types::split_authority;

/// The head of a request.
#[derive(Debug, PartialEq, Eq)]
pub struct Head {
    /// `GET`, `POST` and so on.
    pub method: String,
    /// The request path, without the query.
    pub path: String,
    query: String,
    headers: Vec<(String, String)>,
}

impl Head {
    /// A head without headers. `target` is the path with the query.
    pub fn new(method: &str, target: &str) -> Self {
        let (path, query) = target.split_once('?').unwrap_or((target, ""));
        Self {
            method: method.to_owned(),
            path: path.to_owned(),
            query: query.to_owned(),
            headers: Vec::new(),
        }
    }

    /// Adds headers.
    pub fn with(mut self, headers: &[(&str, &str)]) -> Self {
        let owned = headers.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned()));
        self.headers.extend(owned);
        self
    }

    /// The values of all headers of this name, which may be in any case.
    pub fn headers(&self, name: &'static str) -> impl Iterator<Item = &str> {
        self.headers
            .iter()
            .filter(move |(header_name, _)| header_name.eq_ignore_ascii_case(name))
            .map(|(_, value)| value.as_str())
    }

    /// The value of the first header of this name.
    pub fn header(&self, name: &'static str) -> Option<&str> {
        self.headers(name).next()
    }

    /// The path with the query, as they were sent.
    pub fn target(&self) -> String {
        if self.query.is_empty() {
            self.path.clone()
        } else {
            format!("{}?{}", self.path, self.query)
        }
    }

    /// The value of a parameter of the query, as it was sent.
    pub fn parameter(&self, name: &str) -> Option<&str> {
        self.query.split('&').find_map(|pair| pair.strip_prefix(name)?.strip_prefix('='))
    }

    /// The name in `Host`, without its port and brackets.
    pub fn host(&self) -> &str {
        host_name(self.header("Host").unwrap_or_default())
    }

    /// The name in `Origin`, without its protocol, port and brackets.
    pub fn origin(&self) -> Option<&str> {
        Some(host_name(self.header("Origin")?.split_once("://")?.1))
    }
}

/// Strips the port and the brackets from `host`. If the port is no number, `host` stays as it is.
fn host_name(host: &str) -> &str {
    match split_authority(host) {
        (_, Some(port)) if !port.bytes().all(|digit| digit.is_ascii_digit()) => host,
        (name, _) => name,
    }
}
