//! Tells the requests of this console's pages from those that other pages make in the same browser. Pure.
//!
//! A page elsewhere can have a browser send requests here, and by a name of its own that leads to this address (DNS
//! rebinding) even read the answers. So the name in `Host` must be one that no stranger controls, and a call needs the
//! session's token in a header, which a foreign page can neither know nor set.

use super::fault::Fault;
use crate::net::http::Request;

/// The header that has the session's token.
pub(super) const TOKEN: &str = "X-Console-Token";

/// Refuses a request that goes to a name which is not this console's. Addresses and `localhost` always are.
pub(super) fn check_host(request: &Request<'_>, names: &[String]) -> Result<(), Fault> {
    match request.has_own_host(names) {
        true => Ok(()),
        false => Err(Fault::foreign(format!(
            "{:?} is not a name of this console: add it to console.host.names",
            request.host()
        ))),
    }
}

/// Refuses a call that a page of another origin has made.
pub(super) fn check_origin(request: &Request<'_>) -> Result<(), Fault> {
    let host = request.header("Host").unwrap_or_default();
    let origin = request.header("Origin").and_then(|origin| origin.split_once("://"));
    let is_own = origin.is_none_or(|(_, from)| from.eq_ignore_ascii_case(host));
    let site = request.header("Sec-Fetch-Site").unwrap_or("same-origin");
    // A browser asks before it sends a foreign page's request with this type, and never gets the permission.
    let kind = request.header("Content-Type").unwrap_or_default();
    match is_own && site == "same-origin" && kind.starts_with("application/json") {
        true => Ok(()),
        false => Err(Fault::foreign("Only the console's own pages may ask this.")),
    }
}

/// The value of a cookie.
pub(super) fn cookie<'a>(request: &Request<'a>, name: &str) -> Option<&'a str> {
    let mut all = request.header("Cookie")?.split(';').filter_map(|one| one.split_once('='));
    all.find(|(known, _)| known.trim() == name).map(|(_, value)| value.trim())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn request(headers: &str) -> String {
        format!("POST /api/topics HTTP/1.1\r\n{headers}\r\n\r\n")
    }

    #[test]
    fn another_page_cannot_make_calls() {
        let passes = |headers: &str| {
            let head = request(&format!("Host: 127.0.0.1:8080\r\n{headers}"));
            check_origin(&Request::parse(&head)).is_ok()
        };
        let json = "Content-Type: application/json";
        assert!(passes(json));
        assert!(passes(&format!("{json}\r\nOrigin: http://127.0.0.1:8080")));
        assert!(!passes("Content-Type: text/plain"));
        for foreign in [
            "Origin: http://127.0.0.1:9000",
            "Origin: http://evil.example",
            "Sec-Fetch-Site: cross-site",
            "Sec-Fetch-Site: same-site",
        ] {
            assert!(!passes(&format!("{json}\r\n{foreign}")), "{foreign}");
        }
    }

    #[test]
    fn a_cookie_is_found_among_others() {
        let head = request("Cookie: a=1; console-8080=x=y ;b=2");
        let request = Request::parse(&head);
        assert_eq!(cookie(&request, "console-8080"), Some("x=y"));
        assert_eq!(cookie(&request, "console"), None);
    }
}
