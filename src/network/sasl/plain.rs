//! The server's side of PLAIN (RFC 4616). The users stand in the options `user_NAME="PASSWORD"` of the login module.
//!
//! A check costs the same for every user, known or not, and for every password of the same length. The passwords
//! themselves are not kept.

use std::collections::HashMap;
use std::sync::LazyLock;

use ring::hmac;

use super::jaas::Module;
use super::{Identity, PLAIN_MODULE, Refusal};

/// The HMAC key for the password digests. It differs from one start to the next, and outlasts a change
/// of the users, so that an open connection can tell whether its password is still the same.
static KEY: LazyLock<hmac::Key> =
    LazyLock::new(|| hmac::Key::new(hmac::HMAC_SHA256, &vltava_protocol::random::entropy()));

/// The users of one listener.
pub(super) struct Accounts {
    /// The digests of the passwords, by user.
    digests: HashMap<String, hmac::Tag>,
}

impl Accounts {
    pub(super) fn new(modules: &[Module]) -> Self {
        let mut digests = HashMap::new();
        // The first module that names a user counts, as in Kafka.
        for module in modules.iter().rev().filter(|module| module.class == PLAIN_MODULE) {
            for (option, password) in &module.options {
                if let Some(user) = option.strip_prefix("user_") {
                    digests.insert(user.to_owned(), hmac::sign(&KEY, password.as_bytes()));
                }
            }
        }
        Self { digests }
    }

    pub(super) fn into_names(self) -> Vec<String> {
        self.digests.into_keys().collect()
    }

    pub(super) fn has(&self, user: &str) -> bool {
        self.digests.contains_key(user)
    }

    pub(super) fn digest(&self, user: &str) -> Option<&[u8]> {
        self.digests.get(user).map(AsRef::as_ref)
    }

    /// The user and the password of a well-formed message, unless the user is one of these accounts.
    pub(super) fn credentials_of_other_user(&self, message: &[u8]) -> Option<(String, String)> {
        let parts: Vec<&str> = str::from_utf8(message).ok()?.splitn(4, '\0').collect();
        let [authorization_id, user, password] = parts[..] else { return None };
        let is_valid = !user.is_empty()
            && !password.is_empty()
            && (authorization_id.is_empty() || authorization_id == user);
        (is_valid && !self.has(user)).then(|| (user.to_owned(), password.to_owned()))
    }

    /// Verifies the only PLAIN message: `[authorization id] NUL user NUL password`.
    ///
    /// In a `Refusal`, the `told` text is sent to the client. A `hidden` one goes only to the log.
    pub(super) fn check(&self, message: &[u8]) -> Result<Identity, Refusal> {
        let text = String::from_utf8_lossy(message);
        // For the error text, a message with more than four NUL-separated fields counts as having four.
        let parts: Vec<&str> = text.splitn(5, '\0').take(4).collect();
        let [authorization_id, user, password] = parts[..] else {
            let count = parts.len();
            let told = format!("Invalid SASL/PLAIN response: expected 3 tokens, got {count}");
            return Err(Refusal::told(told));
        };

        if user.is_empty() {
            return Err(Refusal::told("Authentication failed: username not specified"));
        }
        if password.is_empty() {
            return Err(Refusal::told("Authentication failed: password not specified"));
        }

        // `digests` has an HMAC of each user's password. The password of an unknown user is
        // compared with a dummy, so that the response time does not reveal that the user is
        // unknown.
        let stored = self.digests.get(user);
        let digest = stored.map_or(&[0; 32][..], AsRef::as_ref);
        let is_right = hmac::verify(&KEY, password.as_bytes(), digest).is_ok();
        if !is_right || stored.is_none() {
            let why = if stored.is_none() { "an unknown user" } else { "a wrong password" };
            // The client gets the same text in both cases. Only the log tells them apart.
            return Err(Refusal {
                told: Some("Authentication failed: Invalid username or password".to_owned()),
                ..Refusal::hidden(format!("{why}, {user:?}"))
            });
        }

        if !authorization_id.is_empty() && authorization_id != user {
            return Err(Refusal::told(super::OTHER_AUTHORIZATION_ID));
        }
        Ok(Identity::for_user(user))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// CVE-2021-38153: a comparison that ends at the first difference tells how much of a guess is right.
    #[test]
    fn a_nearly_right_password_has_a_different_digest() {
        let right = "a".repeat(32);
        let module = Module {
            class: PLAIN_MODULE.to_owned(),
            options: [("user_bob".to_owned(), right.clone())].into(),
        };
        let accounts = Accounts::new(&[module]);
        let known = accounts.digests["bob"].as_ref();
        let common = |password: &str| {
            let digest = hmac::sign(&KEY, password.as_bytes());
            known.iter().zip(digest.as_ref()).take_while(|(one, other)| one == other).count()
        };
        assert_eq!(common(&right), known.len());
        assert!(common(&format!("{}b", &right[1..])) < 8);
    }
}
