//! The names of subjects. `:.staging:orders-value` is in the context `.staging`, and `orders-value` in the default one.
//!
//! `:.staging:` alone names the context itself, in `/config` and `/mode`. The empty name is the default context.

use crate::fault::Fault;

/// The context of subject names that have no context prefix.
pub(super) const DEFAULT: &str = ".";
/// The context whose subjects only add tags to their namesakes. It has its own ids and its own mode.
pub(super) const TAGS: &str = ".tags";
/// Stands for all contexts in a prefix.
pub(super) const ANY: &str = "*";
/// The pseudo-subject that holds the global settings of all contexts.
pub(super) const GLOBAL: &str = ":.__GLOBAL:";

/// Splits a subject name into its context and the unqualified name.
pub(super) fn split(name: &str) -> (&str, &str) {
    match name.strip_prefix(':').filter(|rest| rest.starts_with('.') || rest.starts_with("*:")) {
        Some(rest) => rest.split_once(':').unwrap_or((rest, "")),
        None => (DEFAULT, name),
    }
}

pub(super) fn context_of(name: &str) -> &str {
    split(name).0
}

/// Qualifies the subject name `bare` with `context`.
pub(super) fn join(context: &str, bare: &str) -> String {
    if context == DEFAULT { bare.to_owned() } else { format!(":{context}:{bare}") }
}

/// The canonical spelling of a name that is used in `context`. A context in the name itself wins.
pub(super) fn within(context: &str, name: &str) -> String {
    let mut context = context;
    let mut bare = name;
    loop {
        let (named_context, rest) = split(bare);
        if rest.len() == bare.len() {
            return join(context, bare);
        }
        context = named_context;
        bare = rest;
        // `:.::.a:b` must not get past a check as a name of the default context, and then be stored as `:.a:b`.
        if named_context != DEFAULT {
            return join(context, bare);
        }
    }
}

/// Parses a URL path segment as a context name: `staging`, `.staging` or `:.staging:`.
pub(super) fn context_in_path(part: &str) -> Result<String, Fault> {
    let name = part.strip_prefix(':').unwrap_or(part);
    let name = name.strip_suffix(':').unwrap_or(name);
    if name.contains(':') {
        return Err(Fault::malformed("Context name cannot contain a colon"));
    }
    Ok(format!(".{}", name.strip_prefix('.').unwrap_or(name)))
}

/// Whether `subject` begins with `prefix`, in the context of the prefix.
pub(super) fn has_prefix(subject: &str, prefix: &str) -> bool {
    let (context, bare) = split(subject);
    let (wanted, start) = split(prefix);
    (wanted == ANY || wanted == context) && bare.starts_with(start)
}

/// Whether `owner` is the subject itself, its context, or the owner of all contexts' settings.
pub(super) fn covers(owner: &str, subject: &str) -> bool {
    match split(owner) {
        (context, "") => owner == GLOBAL || context == context_of(subject),
        _ => owner == subject,
    }
}

/// Validates a subject or context name for use in settings, or with `has_schemas` for registering schemas.
pub(super) fn check(name: &str, has_schemas: bool) -> Result<(), Fault> {
    let (context, bare) = split(name);
    let is_reserved = matches!(bare, "__GLOBAL" | "__EMPTY")
        || context == ANY
        || (has_schemas && (bare.is_empty() || name.starts_with(GLOBAL)));
    if is_reserved || name.chars().any(char::is_control) {
        Err(Fault::new(42208, format!("The specified subject {name:?} is not valid.")))
    } else {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_has_one_spelling() {
        for (context, name, to_bytes) in [
            (".", "a:b", "a:b"),
            (".", ":.:a", "a"),
            (".", ":.", ""),
            (".", ":.x", ":.x:"),
            (".", ":.::.x:a", ":.x:a"),
            (".x", "a", ":.x:a"),
            (".x", ":.:a", "a"),
            (".x", ":.y:a", ":.y:a"),
            (".x", "", ":.x:"),
        ] {
            assert_eq!(within(context, name), to_bytes, "{name} in {context}");
        }
    }

    #[test]
    fn a_prefix_stays_in_its_context() {
        assert!(has_prefix("ab", "") && has_prefix(":.x:ab", ":*:a") && has_prefix("ab", ":*:"));
        assert!(!has_prefix(":.x:ab", "") && !has_prefix("ab", ":.x:"));
    }
}
