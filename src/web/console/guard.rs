//! Tells the requests of this console's pages from those that other pages make in the same browser. Pure.
//!
//! A foreign page can make a browser send requests here and, by DNS rebinding, even read the responses. So the name in
//! `Host` must be one that no third party controls, and a call needs the session's token in a header, which a foreign
//! page can neither know nor set.

use super::fault::Fault;
use vltava_network::http::Head;

/// The header that has the session's token.
pub(super) const TOKEN: &str = "X-Console-Token";

/// Refuses a request whose `Host` is not a name of this console. IP addresses and `localhost` are always accepted.
pub(super) fn check_host(request: &Head, names: &[String]) -> Result<(), Fault> {
    if request.has_own_host(names) {
        Ok(())
    } else {
        Err(Fault::foreign(format!(
            "{:?} is not a name of this console: add it to console.host.names",
            request.host()
        )))
    }
}

/// Refuses a call that a page of another origin has made.
pub(super) fn check_origin(request: &Head, names: &[String]) -> Result<(), Fault> {
    // For a foreign page's request with this content type a browser sends a CORS preflight, which is never granted.
    let is_json = request
        .header("Content-Type")
        .is_some_and(|content_type| content_type.starts_with("application/json"));
    let refusal = "Only the console's own pages may ask this.";
    match request.origin() {
        _ if is_json && request.is_from_own_page(names) => Ok(()),
        Some(name) if is_json && !request.is_from_other_site() => Err(Fault::foreign(format!(
            "{refusal} If {name:?} is a proxy for it, add that to console.host.names."
        ))),
        _ => Err(Fault::foreign(refusal)),
    }
}

/// The value of a cookie. A proxy that speaks HTTP/2 to the browser may pass each on in a header of its own.
pub(super) fn cookie<'a>(request: &'a Head, name: &str) -> Option<&'a str> {
    request
        .headers("Cookie")
        .flat_map(|line| line.split(';'))
        .filter_map(|pair| pair.split_once('='))
        .find(|(cookie_name, _)| cookie_name.trim() == name)
        .map(|(_, value)| value.trim())
}

#[cfg(test)]
mod tests {
    use super::*;

    const SAME: (&str, &str) = ("Sec-Fetch-Site", "same-origin");

    fn passes(headers: &[(&str, &str)]) -> bool {
        let usual = [("Host", "127.0.0.1:8080"), ("Content-Type", "application/json")];
        let head = Head::new("POST", "/api/topics").with(headers).with(&usual);
        check_origin(&head, &["kafka.example".to_owned()]).is_ok()
    }

    #[test]
    fn another_page_cannot_make_calls() {
        assert!(passes(&[]) && passes(&[("Origin", "http://127.0.0.1:8080")]));
        for foreign in [
            ("Content-Type", "text/plain"),
            ("Origin", "http://127.0.0.1:9000"),
            ("Origin", "http://evil.example"),
            ("Sec-Fetch-Site", "cross-site"),
            ("Sec-Fetch-Site", "same-site"),
        ] {
            assert!(!passes(&[foreign]), "{foreign:?}");
        }
    }

    #[test]
    fn a_proxy_may_change_the_host() {
        let origin = ("Origin", "https://kafka.example:8443");
        assert!(passes(&[origin]) && passes(&[origin, ("Host", "kafka.example")]));
        assert!(passes(&[("Origin", "http://localhost:9000"), SAME]));
        assert!(!passes(&[origin, ("Sec-Fetch-Site", "same-site")]), "a page at another port");
        assert!(!passes(&[("Origin", "http://evil.example"), SAME]), "its name leads to the proxy");
    }

    #[test]
    fn a_cookie_is_found_among_others() {
        let cookies = [("Cookie", "c=3"), ("Cookie", "a=1; console-8080=x=y ;b=2")];
        let request = Head::new("POST", "/api/topics").with(&cookies);
        assert_eq!(cookie(&request, "console-8080"), Some("x=y"));
        assert_eq!(cookie(&request, "console"), None);
    }
}
