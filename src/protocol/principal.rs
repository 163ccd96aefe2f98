//! The identity of a peer: a type, nearly always `User`, and a name.
//!
//! The same value goes from the socket to the authorizer, the quotas, the log and the requests that a broker forwards.

use std::fmt;
use std::sync::Arc;

/// A peer's identity: a type, nearly always `User`, and a name. Cheap to clone.
#[derive(Clone)]
pub struct Principal {
    /// `User:alice`, as ACLs have it.
    text: Arc<str>,
    /// The length in bytes of the principal's type, such as `User`.
    kind_bytes: usize,
    /// Whether the peer authenticated with a delegation token. Such a peer may not create further tokens.
    by_token: bool,
}

impl Principal {
    /// The principal type of people and programs.
    pub const USER: &'static str = "User";

    /// A principal of any type.
    pub fn new(kind: &str, name: &str) -> Self {
        Self { text: format!("{kind}:{name}").into(), kind_bytes: kind.len(), by_token: false }
    }

    /// A principal of the type `User`.
    pub fn user(name: &str) -> Self {
        Self::new(Self::USER, name)
    }

    /// The principal of an unauthenticated peer.
    pub fn anonymous() -> Self {
        Self::user("ANONYMOUS")
    }

    /// Reads `User:alice`; a text without a type is the name of a user.
    pub fn of(text: &str) -> Self {
        match text.split_once(':') {
            Some((kind, name)) => Self::new(kind, name),
            None => Self::user(text),
        }
    }

    /// Sets whether the principal authenticated with a delegation token.
    pub fn by_token(self, by_token: bool) -> Self {
        Self { by_token, ..self }
    }

    /// Whether the peer authenticated with a delegation token.
    pub const fn is_by_token(&self) -> bool {
        self.by_token
    }

    /// Type and name with a colon between them.
    pub fn as_str(&self) -> &str {
        &self.text
    }

    /// The principal's type, such as `User`.
    pub fn kind(&self) -> &str {
        self.text.get(..self.kind_bytes).unwrap_or_default()
    }

    /// The principal's name, without the type.
    pub fn name(&self) -> &str {
        self.text.get(self.kind_bytes + 1..).unwrap_or_default()
    }
}

impl Default for Principal {
    fn default() -> Self {
        Self::anonymous()
    }
}

impl PartialEq for Principal {
    /// Compares type and name, and ignores whether a delegation token was used.
    fn eq(&self, other: &Self) -> bool {
        self.text == other.text
    }
}

impl Eq for Principal {}

impl fmt::Display for Principal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)
    }
}

impl fmt::Debug for Principal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_may_hold_colons() {
        let principal = Principal::of("User:CN=a:b,O=c");
        assert_eq!((principal.kind(), principal.name()), ("User", "CN=a:b,O=c"));
        assert_eq!(Principal::of("alice"), Principal::user("alice").by_token(true));
        assert_eq!(Principal::default().as_str(), "User:ANONYMOUS");
        assert_eq!((Principal::of(":").kind(), Principal::of(":").name()), ("", ""));
    }
}
