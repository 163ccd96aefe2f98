//! Keeps secrets out of messages and bug reports. A value is shown only if it is known to be no secret.

use std::sync::LazyLock;

use regex::Regex;

use vltava_config::keys::{self, Kind};
use vltava_protocol::events::HIDDEN;

/// Each finds a secret, with the text before it in the group `open` and the text after it in `rest`.
static PATTERNS: LazyLock<[Regex; 3]> = LazyLock::new(|| {
    [
        r#"(?x)(?<open>://) [^\s"]* (?<rest>@)"#,
        r#"(?x)(?<open>://[^\s"?\#]*[?\#]) [^\s"]+"#,
        r#"(?xi-u)(?<open>(?:password|passphrase|secret|token|credential|\.key|user\.info|jaas\.config)(?:\ ?=\ ?|:))
           (?u:"(?:\\.|[^"\\])*"|'[^']*'|[^\s"]+)"#,
    ]
    .map(|pattern| Regex::new(pattern).expect("the pattern is a constant"))
});

/// Text without the logins and queries of its URLs, and without the values after words such as `password=`.
pub fn in_text(text: &str) -> String {
    let shown = format!("${{open}}{HIDDEN}${{rest}}");
    PATTERNS.iter().fold(text.to_owned(), |text, it| it.replace_all(&text, &shown).into_owned())
}

/// A message without the secrets of this process's command line. Its own examples, such as `password=P`, stay.
pub(crate) fn in_message(message: &str) -> String {
    let mut message = message.to_owned();
    for word in std::env::args_os().skip(1) {
        let word = word.to_string_lossy();
        for found in PATTERNS.iter().flat_map(|pattern| pattern.find_iter(&word)) {
            // Some tools take the brackets off a value.
            let found = found.as_str().trim_end_matches(']');
            message = message.replace(found, &in_text(found));
        }
    }
    message
}

/// An address without the login that somebody has written before its host.
pub fn in_address(address: &str) -> String {
    address
        .rsplit_once('@')
        .map_or_else(|| in_text(address), |(_, host)| format!("{HIDDEN}@{host}"))
}

/// Whether an unknown property looks like a setting. Any other may be a piece of a secret that has lost its line.
pub fn is_setting(name: &str, value: &str) -> bool {
    let is_plain = |it: char| it.is_ascii_lowercase() || it.is_ascii_digit() || "._-".contains(it);
    !value.trim_matches('=').is_empty() && name.chars().all(is_plain)
}

/// The type of a setting of nodes, topics, groups or links; none if it is unknown.
pub fn kind_of(name: &str) -> Option<Kind> {
    let of_node = match name.strip_prefix("listener.name.").and_then(|it| it.split_once('.')) {
        // The name of a mechanism may follow that of the listener.
        Some((_, key)) => {
            keys::find_setting(key).or_else(|| keys::find_setting(key.split_once('.')?.1))
        }
        None => keys::find_setting(name),
    };
    let key =
        of_node.or_else(|| keys::find(keys::TOPIC, name)).or_else(|| keys::find(keys::GROUP, name));
    let of_link = ["bootstrap.servers", "security.protocol", "sasl.mechanism"].contains(&name);
    key.map(|key| key.kind).or(of_link.then_some(Kind::String))
}

/// The value of a setting, as far as strangers may see it.
pub fn in_setting(name: &str, kind: Option<Kind>, value: &str) -> String {
    let value = value.trim();
    let is_open = match kind {
        None | Some(Kind::Password) => false,
        Some(Kind::String | Kind::List | Kind::Class) => return in_free_value(name, value),
        Some(Kind::Boolean) => value.to_lowercase().parse::<bool>().is_ok(),
        Some(Kind::Int | Kind::Short | Kind::Long | Kind::Double) => value.parse::<f64>().is_ok(),
    };
    (if is_open || value.is_empty() { value } else { HIDDEN }).to_owned()
}

fn in_free_value(name: &str, value: &str) -> String {
    let has_principals = name == "super.users" || name.ends_with(".rules");
    let mut shown = if value.contains("://") || has_principals || name.ends_with(".voters") {
        in_text(value)
    } else {
        in_address(value)
    };
    // Some services have a token in their path.
    if let Some((scheme, rest)) = shown.split_once("://")
        && let Some((host, _)) = rest.split_once('/').filter(|(_, path)| !path.is_empty())
        && scheme.to_lowercase().starts_with("http")
    {
        shown = format!("{scheme}://{host}/{HIDDEN}");
    }
    // These are parameters, a key, or the next line of a file after a backslash too many.
    let has_more = (shown.contains('=') && !has_principals)
        || shown.contains("-----")
        || (value.contains('@') && value.contains("://") && value.contains([' ', '"']));
    if has_more { HIDDEN.to_owned() } else { shown }
}
