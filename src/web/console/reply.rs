//! The response to a browser, with its security headers. Pure.

use serde_json::Value;

use super::fault::Fault;

/// The Content-Security-Policy: pages load only from this console, and no other page may embed them.
const POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; connect-src 'self'; \
                      form-action 'self'; base-uri 'none'; frame-ancestors 'none'";

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Reply {
    pub(super) status: u16,
    pub(super) content_type: &'static str,
    pub(super) body: Vec<u8>,
    /// The `ETag`; none for a response that must not be cached.
    pub(super) tag: Option<String>,
    /// The value of `Set-Cookie`.
    pub(super) cookie: Option<String>,
}

impl Reply {
    pub(super) fn json(status: u16, body: &Value) -> Self {
        let content_type = "application/json; charset=utf-8";
        Self { status, content_type, body: body.to_string().into_bytes(), ..Self::default() }
    }

    pub(super) fn text(status: u16, text: &str) -> Self {
        let content_type = "text/plain; charset=utf-8";
        Self { status, content_type, body: text.as_bytes().to_vec(), ..Self::default() }
    }

    /// The names and values of the response's HTTP headers.
    pub(super) fn headers(&self) -> Vec<(&'static str, String)> {
        let fixed = [
            ("Content-Type", self.content_type),
            ("Content-Security-Policy", POLICY),
            ("X-Content-Type-Options", "nosniff"),
            ("Referrer-Policy", "no-referrer"),
            ("Cross-Origin-Resource-Policy", "same-origin"),
            ("Cross-Origin-Opener-Policy", "same-origin"),
            ("Cache-Control", if self.tag.is_some() { "no-cache" } else { "no-store" }),
        ];
        let mut headers = Vec::from(fixed.map(|(name, value)| (name, value.to_owned())));
        headers.extend(self.tag.clone().map(|tag| ("ETag", tag)));
        headers.extend(self.cookie.clone().map(|cookie| ("Set-Cookie", cookie)));
        headers
    }
}

impl From<Result<Value, Fault>> for Reply {
    fn from(outcome: Result<Value, Fault>) -> Self {
        match outcome {
            Ok(body) => Self::json(200, &body),
            Err(fault) => Self::json(fault.status, &fault.to_json()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_response_has_security_headers_and_only_pages_are_cached() {
        let has =
            |reply: &Reply, name, value: &str| reply.headers().contains(&(name, value.to_owned()));
        let answer = Reply::from(Err(Fault::busy()));
        assert_eq!(answer.status, 503);
        assert!(has(&answer, "Content-Security-Policy", POLICY));
        assert!(has(&answer, "Cache-Control", "no-store"));
        let page = Reply { tag: Some("\"7\"".to_owned()), ..Reply::text(200, "hello") };
        assert!(has(&page, "ETag", "\"7\"") && has(&page, "Cache-Control", "no-cache"));
    }
}
