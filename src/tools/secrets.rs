//! Keeps secrets out of messages and bug reports. A value is shown only if it is known to be no secret.

use std::sync::LazyLock;

use regex::Regex;

use vltava_config::keys::{self, Kind};
use vltava_protocol::events::HIDDEN;

/// Patterns that each match a secret, with the text before it in the group `open` and the text after
/// it in `rest`.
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
    PATTERNS
        .iter()
        .fold(text.to_owned(), |text, pattern| pattern.replace_all(&text, &shown).into_owned())
}

/// Removes from `message` the secrets that occur on this process's command line. The message's own
/// examples, such as `password=P`, stay.
pub(crate) fn in_message(message: &str) -> String {
    let mut message = message.to_owned();
    for word in std::env::args_os().skip(1) {
        let word = word.to_string_lossy();
        for secret in PATTERNS.iter().flat_map(|pattern| pattern.find_iter(&word)) {
            // Some tools take the brackets off a value.
            let secret = secret.as_str().trim_end_matches(']');
            message = message.replace(secret, &in_text(secret));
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

/// Whether an unknown property looks like a setting, so that its name may be shown. Anything else may
/// be a piece of a secret that a stray line break has cut off.
pub fn is_setting(name: &str, value: &str) -> bool {
    let is_plain = |letter: char| {
        letter.is_ascii_lowercase() || letter.is_ascii_digit() || "._-".contains(letter)
    };
    !value.trim_matches('=').is_empty() && name.chars().all(is_plain)
}

/// The type of a setting of nodes, topics, groups or links; none if it is unknown.
pub fn kind_of(name: &str) -> Option<Kind> {
    let node_key = match name.strip_prefix("listener.name.").and_then(|rest| rest.split_once('.')) {
        // The name of a mechanism may follow that of the listener.
        Some((_, key)) => {
            keys::find_setting(key).or_else(|| keys::find_setting(key.split_once('.')?.1))
        }
        None => keys::find_setting(name),
    };
    let key = node_key
        .or_else(|| keys::find(keys::TOPIC, name))
        .or_else(|| keys::find(keys::GROUP, name));
    let is_link_setting =
        ["bootstrap.servers", "security.protocol", "sasl.mechanism"].contains(&name);
    match key {
        Some(key) => Some(key.kind),
        None if is_link_setting => Some(Kind::String),
        None => None,
    }
}

/// Returns as much of a setting's value as strangers may see. A value of an unknown setting, or one
/// that does not fit its `kind`, is hidden.
pub fn in_setting(name: &str, kind: Option<Kind>, value: &str) -> String {
    let value = value.trim();
    let is_safe = match kind {
        None | Some(Kind::Password) => false,
        Some(Kind::String | Kind::List | Kind::Class) => return in_free_value(name, value),
        Some(Kind::Boolean) => value.to_lowercase().parse::<bool>().is_ok(),
        Some(Kind::Int | Kind::Short | Kind::Long | Kind::Double) => value.parse::<f64>().is_ok(),
    };
    (if is_safe || value.is_empty() { value } else { HIDDEN }).to_owned()
}

/// Removes the secrets from the value of a setting that takes free text, such as an address.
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

    // Hide everything if the value seems to have parameters, a PEM key, or the next line of a file
    // after a backslash too many.
    let has_more = (shown.contains('=') && !has_principals)
        || shown.contains("-----")
        || (value.contains('@') && value.contains("://") && value.contains([' ', '"']));
    if has_more { HIDDEN.to_owned() } else { shown }
}
