//! Serves the console's pages, which are compiled into the program.

use std::sync::LazyLock;

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use ring::digest::{SHA256, digest};

use super::reply::Reply;
use vltava_network::http::Head;

const HTML: &str = "text/html; charset=utf-8";
const CSS: &str = "text/css; charset=utf-8";
const SCRIPT: &str = "text/javascript; charset=utf-8";
const IMAGE: &str = "image/svg+xml";

struct File {
    path: &'static str,
    content_type: &'static str,
    text: &'static str,
}

macro_rules! files {
    ($($path:literal, $content_type:ident, $file:literal;)*) => {
        &[$(File { path: $path, content_type: $content_type, text: include_str!(concat!("pages/", $file)) }),*]
    };
}

static FILES: &[File] = files! {
    "/", HTML, "index.html";
    "/style.css", CSS, "style.css";
    "/icon.svg", IMAGE, "icon.svg";
    "/main.js", SCRIPT, "main.js";
    "/api.js", SCRIPT, "api.js";
    "/dom.js", SCRIPT, "dom.js";
    "/format.js", SCRIPT, "format.js";
    "/json.js", SCRIPT, "json.js";
    "/coloured.js", SCRIPT, "coloured.js";
    "/typed.js", SCRIPT, "typed.js";
    "/table.js", SCRIPT, "table.js";
    "/live.js", SCRIPT, "live.js";
    "/feed.js", SCRIPT, "feed.js";
    "/patch.js", SCRIPT, "patch.js";
    "/pulse.js", SCRIPT, "pulse.js";
    "/dialog.js", SCRIPT, "dialog.js";
    "/chart.js", SCRIPT, "chart.js";
    "/samples.js", SCRIPT, "samples.js";
    "/settings.js", SCRIPT, "settings.js";
    "/login.js", SCRIPT, "login.js";
    "/sign-on.js", SCRIPT, "sign-on.js";
    "/mirrors.js", SCRIPT, "mirrors.js";
    "/overview.js", SCRIPT, "overview.js";
    "/topics.js", SCRIPT, "topics.js";
    "/topic.js", SCRIPT, "topic.js";
    "/partitions.js", SCRIPT, "partitions.js";
    "/keys.js", SCRIPT, "keys.js";
    "/links.js", SCRIPT, "links.js";
    "/messages.js", SCRIPT, "messages.js";
    "/conditions.js", SCRIPT, "conditions.js";
    "/replay.js", SCRIPT, "replay.js";
    "/send.js", SCRIPT, "send.js";
    "/events.js", SCRIPT, "events.js";
    "/why.js", SCRIPT, "why.js";
    "/lag.js", SCRIPT, "lag.js";
    "/record.js", SCRIPT, "record.js";
    "/schemas.js", SCRIPT, "schemas.js";
    "/schema-changes.js", SCRIPT, "schema-changes.js";
    "/groups.js", SCRIPT, "groups.js";
    "/brokers.js", SCRIPT, "brokers.js";
    "/acls.js", SCRIPT, "acls.js";
    "/roles.js", SCRIPT, "roles.js";
    "/permissions.js", SCRIPT, "permissions.js";
    "/security.js", SCRIPT, "security.js";
    "/clients.js", SCRIPT, "clients.js";
    "/topic-usage.js", SCRIPT, "topic-usage.js";
    "/tables.js", SCRIPT, "tables.js";
    "/captures.js", SCRIPT, "captures.js";
    "/transactions.js", SCRIPT, "transactions.js";
    "/undo.js", SCRIPT, "undo.js";
    "/sidebar.js", SCRIPT, "sidebar.js";
    "/icons.js", SCRIPT, "icons.js";
    "/theme.js", SCRIPT, "theme.js";
    "/search.js", SCRIPT, "search.js";
    "/health.js", SCRIPT, "health.js";
    "/tenants.js", SCRIPT, "tenants.js";
    "/quotas.js", SCRIPT, "quotas.js";
    "/reassignments.js", SCRIPT, "reassignments.js";
    "/dead-letters.js", SCRIPT, "dead-letters.js";
    "/actors.js", SCRIPT, "actors.js";
};

/// The `ETag` of each entry of `FILES`: a hash by which a browser knows whether its copy is
/// current.
static TAGS: LazyLock<Vec<String>> = LazyLock::new(|| {
    FILES
        .iter()
        .map(|file| {
            let hash = digest(&SHA256, file.text.as_bytes());
            format!("\"{}\"", URL_SAFE_NO_PAD.encode(&hash.as_ref()[..12]))
        })
        .collect()
});

/// Responds with the file that a browser asks for, or with 304 if its cached copy is current.
pub(super) fn page(request: &Head) -> Reply {
    let Some(index) = FILES.iter().position(|file| file.path == request.path) else {
        return Reply::text(404, "there is no such page\n");
    };
    let file = &FILES[index];
    let tag = TAGS[index].clone();
    let is_cached = request.header("If-None-Match").is_some_and(|tags| tags.contains(&tag));
    let (status, text) = if is_cached { (304, "") } else { (200, file.text) };
    let body = text.as_bytes().to_vec();
    Reply { status, content_type: file.content_type, body, tag: Some(tag), cookie: None }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn get(path: &str, tag: &str) -> Reply {
        page(&Head::new("GET", path).with(&[("If-None-Match", tag)]))
    }

    #[test]
    fn a_browser_loads_a_page_once() {
        let first = get("/", "");
        assert_eq!((first.status, first.content_type), (200, HTML));
        let tag = first.tag.expect("it may be kept");
        let again = get("/", &tag);
        assert!(again.status == 304 && again.body.is_empty());
        assert_eq!((get("/main.js", &tag).status, get("/../Cargo.toml", "").status), (200, 404));
    }

    /// Links must be relative, because a proxy may serve the console below a path prefix.
    #[test]
    fn pages_name_each_other_by_relative_addresses() {
        let paths = FILES.iter().map(|file| file.path).filter(|path| *path != "/");
        for path in paths.chain(["/api/"]) {
            for (file, before) in
                FILES.iter().flat_map(|file| ['"', '`', '('].map(|one| (file, one)))
            {
                assert!(!file.text.contains(&format!("{before}{path}")), "{}: {path}", file.path);
            }
        }
    }

    /// Pages load nothing external and build no markup from text: the Content-Security-Policy would block both.
    #[test]
    fn pages_need_nothing_from_elsewhere_and_make_no_markup_of_texts() {
        for file in FILES {
            for banned in
                ["innerHTML", "outerHTML", "insertAdjacentHTML", "document.write", "eval("]
            {
                assert!(!file.text.contains(banned), "{}: {banned}", file.path);
            }
            let foreign = file.text.split("http").skip(1).filter(|rest| {
                (rest.starts_with("://") || rest.starts_with("s://"))
                    && !rest.starts_with("://www.w3.org/")
            });
            assert_eq!(foreign.count(), 0, "{} names another site", file.path);
            for line in file.text.lines().filter(|line| line.starts_with("import ")) {
                let from = line.rsplit('"').nth(1).unwrap_or_default().trim_start_matches('.');
                assert!(FILES.iter().any(|file| file.path == from), "{}: {line}", file.path);
            }
        }
    }
}
