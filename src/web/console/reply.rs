//! The response to a browser, with the headers that keep a page to itself. Pure.

use serde_json::Value;

use super::fault::Fault;

/// Pages use nothing but this console, and no other page may show them.
const POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; connect-src 'self'; \
                      form-action 'self'; base-uri 'none'; frame-ancestors 'none'";

/// See the module.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Reply {
    pub(super) status: &'static str,
    pub(super) content_type: &'static str,
    pub(super) body: Vec<u8>,
    /// The tag by which a browser asks whether its copy is still good; none for what it must not keep.
    pub(super) tag: Option<String>,
    /// The value of `Set-Cookie`.
    pub(super) cookie: Option<String>,
}

impl Reply {
    pub(super) fn json(status: &'static str, body: &Value) -> Self {
        let content_type = "application/json; charset=utf-8";
        Self { status, content_type, body: body.to_string().into_bytes(), ..Self::default() }
    }

    pub(super) fn text(status: &'static str, text: &str) -> Self {
        let content_type = "text/plain; charset=utf-8";
        Self { status, content_type, body: text.as_bytes().to_vec(), ..Self::default() }
    }

    /// The bytes to send; without the body for a request that wants only the head.
    pub(super) fn into_bytes(mut self, keeps_open: bool, only_head: bool) -> Vec<u8> {
        let mut head = format!(
            "HTTP/1.1 {}\r\nContent-Type: {}\r\nContent-Security-Policy: {POLICY}\r\n\
             X-Content-Type-Options: nosniff\r\nReferrer-Policy: no-referrer\r\n\
             Cross-Origin-Resource-Policy: same-origin\r\nCross-Origin-Opener-Policy: same-origin\r\n",
            self.status, self.content_type,
        );
        // A browser's own copy keeps its own length.
        if !self.status.starts_with("304") {
            head.push_str(&format!("Content-Length: {}\r\n", self.body.len()));
        }
        match &self.tag {
            Some(tag) => head.push_str(&format!("Cache-Control: no-cache\r\nETag: {tag}\r\n")),
            None => head.push_str("Cache-Control: no-store\r\n"),
        }
        if let Some(cookie) = &self.cookie {
            head.push_str(&format!("Set-Cookie: {cookie}\r\n"));
        }
        head.push_str(if keeps_open { "\r\n" } else { "Connection: close\r\n\r\n" });
        if only_head {
            return head.into_bytes();
        }
        // In front of the body, which may be too large to be there twice.
        self.body.splice(..0, head.into_bytes());
        self.body
    }
}

impl From<Result<Value, Fault>> for Reply {
    fn from(outcome: Result<Value, Fault>) -> Self {
        match outcome {
            Ok(body) => Self::json("200 OK", &body),
            Err(fault) => Self::json(fault.status, &fault.to_json()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_response_is_guarded_and_only_pages_are_kept() {
        let text = |reply: &Reply| {
            String::from_utf8(reply.clone().into_bytes(false, false)).expect("the body is text")
        };
        let answer = text(&Reply::from(Err(Fault::busy())));
        assert!(answer.starts_with("HTTP/1.1 503 "), "{answer}");
        assert!(answer.contains("Content-Security-Policy: default-src 'none'"), "{answer}");
        assert!(answer.contains("no-store") && answer.contains("Connection: close"), "{answer}");
        let page = Reply { tag: Some("\"7\"".to_owned()), ..Reply::text("200 OK", "hello") };
        assert!(text(&page).contains("ETag: \"7\"") && text(&page).ends_with("\r\n\r\nhello"));
        assert!(page.into_bytes(true, true).ends_with(b"\r\n\r\n"));
    }
}
