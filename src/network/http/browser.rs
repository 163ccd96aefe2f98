//! Detects cross-site requests: those that a foreign web page makes a browser send. Pure.
//!
//! Any page can make a browser send requests here. With a host name of its own that resolves to this address (DNS
//! rebinding), it can even read the responses. `names` always means the host names that the operator has listed.

use std::net::IpAddr;

use super::Head;

fn is_listed(name: &str, names: &[String]) -> bool {
    names.iter().any(|listed| listed.eq_ignore_ascii_case(name))
}

/// Whether a name is one that no outsider controls: an address, `localhost`, or a listed one.
fn is_own_name(name: &str, names: &[String]) -> bool {
    name.parse::<IpAddr>().is_ok()
        || name.eq_ignore_ascii_case("localhost")
        || is_listed(name, names)
}

impl Head {
    /// Whether no outsider controls the name in `Host`.
    pub fn has_own_host(&self, names: &[String]) -> bool {
        is_own_name(self.host(), names)
    }

    /// Whether a browser sent the request. A page can set `User-Agent`, but can neither omit `Accept-Language` nor add
    /// a `Sec-` header. Node's `fetch` sends a language too, but unlike any browser it sends `Sec-Fetch-Mode` without
    /// `Sec-Fetch-Site`.
    fn is_from_browser(&self) -> bool {
        // PowerShell and many health checkers use a browser-like `User-Agent`.
        let has_browser_agent = self.header("User-Agent").is_some_and(|agent| {
            agent.starts_with("Mozilla/")
                && !["PowerShell/", "compatible;"].iter().any(|word| agent.contains(word))
        });
        has_browser_agent
            || self.header("Sec-Fetch-Site").is_some()
            || self.header("Origin").is_some()
            || (self.header("Accept-Language").is_some() && self.header("Sec-Fetch-Mode").is_none())
    }

    /// Whether a browser uses a host name that a foreign page may control. Other clients may use any name.
    pub fn is_by_foreign_name(&self, names: &[String]) -> bool {
        self.is_from_browser() && !self.has_own_host(names)
    }

    /// Whether the request comes from a page whose origin is not listed.
    pub fn is_from_unlisted_page(&self, names: &[String]) -> bool {
        self.header("Origin").is_some() && !self.origin().is_some_and(|name| is_listed(name, names))
    }

    /// Whether the browser marks the request as coming from another origin, even if it is only for an image.
    pub fn is_from_other_site(&self) -> bool {
        matches!(self.header("Sec-Fetch-Site"), Some("cross-site" | "same-site"))
    }

    /// Whether the request comes from a page that this listener served, or from no page at all.
    pub fn is_from_own_page(&self, names: &[String]) -> bool {
        let site = self.header("Sec-Fetch-Site");
        if site.is_some_and(|site| site != "same-origin") {
            return false;
        }
        let Some(name) = self.origin() else { return true };

        let origin = self.header("Origin").and_then(|origin| origin.split_once("://"));
        let host = self.header("Host").unwrap_or_default();
        let is_origin_the_host =
            origin.is_some_and(|(_, authority)| authority.eq_ignore_ascii_case(host));
        // A proxy may rewrite `Host`, or drop the port. Then the page's `Origin` must have a listed host name, or an IP
        // address for which the browser marks the request as same-origin.
        is_origin_the_host || is_listed(name, names) || (site.is_some() && is_own_name(name, names))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_names_that_no_outsider_controls_lead_here() {
        let names = ["console.example.org".to_owned()];
        let passes =
            |host: &str| Head::new("GET", "/").with(&[("host", host)]).has_own_host(&names);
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

    fn is_browser(headers: &[(&str, &str)]) -> bool {
        Head::new("GET", "/").with(headers).is_from_browser()
    }

    #[test]
    fn a_page_cannot_hide_its_browser() {
        let agent = ("User-Agent", "node");
        let language = ("Accept-Language", "*");
        let mode = ("Sec-Fetch-Mode", "cors");
        let site = ("Sec-Fetch-Site", "same-origin");
        assert!(is_browser(&[agent, language]) && is_browser(&[agent, language, mode, site]));
        assert!(!is_browser(&[agent]) && !is_browser(&[agent, language, mode]));
    }

    #[test]
    fn powershell_and_health_checkers_are_no_browsers() {
        let agent = ("User-Agent", "Mozilla/5.0 (Windows NT 10.0; en-US) WindowsPowerShell/5.1");
        assert!(!is_browser(&[agent]) && is_browser(&[("User-Agent", "Mozilla/5.0")]));
        assert!(!is_browser(&[("User-Agent", "Mozilla/5.0 (compatible; Checker/2.0)")]));
        assert!(is_browser(&[agent, ("Accept-Language", "en")]), "a page may choose this name");
    }
}
