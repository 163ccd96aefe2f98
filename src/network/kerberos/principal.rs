//! Kerberos principals: `alice@EXAMPLE.COM`, `kafka/host@EXAMPLE.COM`.

use std::fmt;

use super::der::{self, Malformed, Reader, Result};

/// The types of the names of users and of services.
const USER: i64 = 1;
const SERVICE: i64 = 2;

/// A principal with its realm.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub(super) struct Principal {
    pub(super) parts: Vec<String>,
    pub(super) realm: String,
}

impl Principal {
    /// Parses `kafka/host@REALM`. A backslash escapes the next character.
    pub(super) fn parse(
        text: &str,
        default_realm: Option<&str>,
    ) -> std::result::Result<Self, String> {
        let mut parts = vec![String::new()];
        let mut realm = None;
        let mut letters = text.chars();
        while let Some(letter) = letters.next() {
            let is_in_realm = realm.is_some();
            let current = realm.as_mut().or(parts.last_mut()).expect("there is always a part");
            match letter {
                '\\' => current.extend(letters.next()),
                '/' if !is_in_realm => parts.push(String::new()),
                '@' if !is_in_realm => realm = Some(String::new()),
                '@' => return Err(format!("the Kerberos principal {text} has two realms")),
                letter => current.push(letter),
            }
        }

        let realm = realm.or_else(|| default_realm.map(str::to_owned)).ok_or_else(|| {
            format!(
                "the Kerberos principal {text} has no realm: append @REALM, or set \
                 default_realm in krb5.conf"
            )
        })?;
        if realm.is_empty() || parts.iter().any(String::is_empty) {
            return Err(format!("{text} is not a Kerberos principal"));
        }
        Ok(Self { parts, realm })
    }

    pub(super) fn service(service: &str, host: &str, realm: &str) -> Self {
        Self { parts: vec![service.to_owned(), host.to_owned()], realm: realm.to_owned() }
    }

    /// The principal that issues the tickets of `realm` for clients of `client_realm`.
    pub(super) fn ticket_granting(realm: &str, client_realm: &str) -> Self {
        Self::service("krbtgt", realm, client_realm)
    }

    /// Reads a principal name from a message, which has the realm in a separate field.
    pub(super) fn read(mut name: Reader<'_>, realm: String) -> Result<Self> {
        let mut fields = name.sequence()?;
        // Skip the type of the name.
        fields.field(0)?.integer()?;
        let mut names = fields.field(1)?.sequence()?;
        let mut parts = Vec::new();
        while !names.is_empty() {
            parts.push(names.text()?);
        }
        if parts.is_empty() { Err(Malformed) } else { Ok(Self { parts, realm }) }
    }

    /// Writes the name without its realm.
    pub(super) fn write(&self) -> Vec<u8> {
        self.write_as(if self.parts.len() == 2 { SERVICE } else { USER })
    }

    /// Encodes the principal with the name type of a user, for an AS-REQ. A node logs in as a user too, and Active
    /// Directory looks names up by their type.
    pub(super) fn write_as_user(&self) -> Vec<u8> {
        self.write_as(USER)
    }

    fn write_as(&self, kind: i64) -> Vec<u8> {
        let parts: Vec<_> = self.parts.iter().map(|part| der::text(part)).collect();
        der::sequence(&[der::field(0, &der::integer(kind)), der::field(1, &der::sequence(&parts))])
    }
}

impl fmt::Display for Principal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (index, part) in self.parts.iter().enumerate() {
            if index > 0 {
                f.write_str("/")?;
            }
            for letter in part.chars() {
                if matches!(letter, '/' | '@' | '\\') {
                    f.write_str("\\")?;
                }
                write!(f, "{letter}")?;
            }
        }
        write!(f, "@{}", self.realm)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn principals_are_read() {
        for (text, parts, realm) in [
            ("alice@A.B", &["alice"][..], "A.B"),
            ("kafka/host", &["kafka", "host"], "DEFAULT"),
            (r"a\/b\@c/d@R", &["a/b@c", "d"], "R"),
        ] {
            let principal = Principal::parse(text, Some("DEFAULT")).expect(text);
            assert_eq!(
                (principal.parts.as_slice(), principal.realm.as_str()),
                (&parts.iter().map(|part| (*part).to_owned()).collect::<Vec<_>>()[..], realm)
            );
            assert_eq!(Principal::parse(&principal.to_string(), None), Ok(principal));
        }
        for wrong in ["", "@R", "a/@R", "a@", "a@b@c"] {
            assert!(Principal::parse(wrong, Some("R")).is_err(), "{wrong}");
        }
        assert!(Principal::parse("alice", None).is_err());
    }
}
