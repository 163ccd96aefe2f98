//! A request to the registry and its answer, without HTTP around them.

use serde_json::json;

use crate::fault::Fault;
use crate::names;

/// A request of Confluent's REST interface.
#[derive(Clone, Debug)]
pub struct Request {
    /// `GET`, `POST`, `PUT` or `DELETE`.
    pub method: String,
    /// The path and the query, escaped as in HTTP.
    pub target: String,
    /// JSON, or nothing.
    pub body: Vec<u8>,
    /// Whether the response may include newer JSON fields, which old Java clients cannot parse.
    pub takes_new_fields: bool,
}

impl Request {
    /// Creates a request whose client tolerates unknown response fields.
    pub fn new(method: &str, target: &str, body: Vec<u8>) -> Self {
        Self { method: method.to_owned(), target: target.to_owned(), body, takes_new_fields: true }
    }

    /// Whether the request may write records, so that only the registry's writer may handle it.
    pub fn is_change(&self) -> bool {
        match self.method.as_str() {
            "PUT" | "DELETE" => true,
            "POST" => self.matches(|parts, _| matches!(parts, ["subjects", _, "versions"])),
            _ => false,
        }
    }

    /// Whether the request takes only microseconds: it parses no schema, and does not go through all subjects.
    pub fn is_quick(&self) -> bool {
        self.method == "GET"
            && self.matches(|parts, target| {
                let is_list = matches!(
                    parts,
                    ["schemas" | "subjects" | "contexts" | "visibility" | "outline"]
                        | [.., "referencedby"]
                        | ["masks" | "copies", _]
                );
                !is_list && target.value("format").is_none()
            })
    }

    /// Whether the answer tells what does not exist, so that it must come from the latest state.
    pub fn needs_latest(&self) -> bool {
        self.target.contains("outline") && self.matches(|parts, _| parts == ["outline"])
    }

    fn matches(&self, test: impl FnOnce(&[&str], &Target) -> bool) -> bool {
        Target::parse(&self.target).is_ok_and(|target| test(&target.parts(), &target))
    }
}

/// The answer to a request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Answer {
    /// The status of HTTP.
    pub status: u16,
    /// JSON, or the bare text of a schema.
    pub body: Vec<u8>,
}

impl Answer {
    /// An error. The first three digits of its code are the status.
    pub fn error(code: u32, message: &str) -> Self {
        let status = u16::try_from(if code > 999 { code / 100 } else { code }).unwrap_or(500);
        let body = json!({"error_code": code, "message": message});
        Self { status, body: body.to_string().into_bytes() }
    }
}

/// The path and the query of a request, without their escapes.
pub(super) struct Target {
    /// The context of a path that begins with `/contexts/NAME/`.
    pub(super) context: Option<String>,
    /// The segments of the path, after any such context.
    parts: Vec<String>,
    query: Vec<(String, String)>,
}

impl Target {
    pub(super) fn parse(target: &str) -> Result<Self, Fault> {
        let (path, query) = target.split_once('?').unwrap_or((target, ""));
        let mut parts = path
            .split('/')
            .filter(|part| !part.is_empty())
            .map(unescape)
            .collect::<Result<Vec<_>, _>>()?;
        let mut context = None;
        if parts.len() > 2 && parts[0] == "contexts" {
            context = Some(names::context_in_path(&parts[1])?);
            parts.drain(..2);
        }

        let mut parameters = Vec::new();
        for pair in query.split('&').filter(|pair| !pair.is_empty()) {
            let pair = pair.replace('+', " ");
            let (name, value) = pair.split_once('=').unwrap_or((&pair, ""));
            parameters.push((unescape(name)?, unescape(value)?));
        }
        Ok(Self { context, parts, query: parameters })
    }

    pub(super) fn parts(&self) -> Vec<&str> {
        self.parts.iter().map(String::as_str).collect()
    }

    /// The canonical spelling of a name in this request.
    pub(super) fn name(&self, name: &str) -> String {
        names::within(self.context.as_deref().unwrap_or(names::DEFAULT), name)
    }

    pub(super) fn values(&self, name: &'static str) -> impl Iterator<Item = &str> {
        self.query.iter().filter(move |(key, _)| key == name).map(|(_, value)| value.as_str())
    }

    /// The value of a parameter, unless it is empty.
    pub(super) fn value(&self, name: &'static str) -> Option<&str> {
        self.values(name).next().filter(|value| !value.is_empty())
    }

    pub(super) fn flag(&self, name: &'static str) -> bool {
        self.value(name).is_some_and(|value| value.eq_ignore_ascii_case("true"))
    }

    /// The part of a list that `offset` and `limit` ask for, at most `limit_max` items.
    pub(super) fn page<I: Iterator>(
        &self,
        items: I,
        limit_max: usize,
    ) -> Result<impl Iterator<Item = I::Item> + use<I>, Fault> {
        let limit = self.count_parameter("limit")?;
        let limit = if (1..limit_max).contains(&limit) { limit } else { limit_max };
        Ok(items.skip(self.count_parameter("offset")?).take(limit))
    }

    /// The numeric parameter `name`, or 0 if it is missing or negative.
    fn count_parameter(&self, name: &'static str) -> Result<usize, Fault> {
        match self.value(name).map(str::parse::<i64>) {
            Some(Err(_)) => {
                Err(Fault::malformed(format!("The parameter '{name}' must be a number")))
            }
            Some(Ok(number)) => Ok(usize::try_from(number).unwrap_or(0)),
            None => Ok(0),
        }
    }
}

fn unescape(text: &str) -> Result<String, Fault> {
    // `percent_encoding` leaves an invalid escape as it is, so check the escapes here.
    let is_escape = |piece: &str| piece.bytes().take(2).filter(u8::is_ascii_hexdigit).count() == 2;
    match percent_encoding::percent_decode_str(text).decode_utf8() {
        Ok(plain) if text.split('%').skip(1).all(is_escape) => Ok(plain.into_owned()),
        _ => Err(Fault::malformed("The URL has an invalid escape, or is not UTF-8")),
    }
}
