//! A login between the browser's leaving for the provider and its return. Pure.
//!
//! Nothing is stored for it, so a flood of logins that never finish takes no memory and displaces nobody's. The browser
//! keeps a secret with a deadline. The state, the nonce and the PKCE verifier are keyed hashes of that secret, so the
//! address with the code is useless without it, and nobody can move the deadline.

use base64::Engine;
use ring::digest::{SHA256, digest};
use ring::hmac::{self, HMAC_SHA256, Key};
use subtle::ConstantTimeEq;

use crate::sasl::oauth::jwt::BASE64;
use vltava_protocol::random::entropy;
use vltava_protocol::types::Millis;

/// How long a person has for the provider's pages.
const ATTEMPT_MS: Millis = 15 * 60 * 1000;

/// The key of all attempts. It lasts as long as the process.
pub(super) struct Attempts(Key);

pub(super) struct Attempt {
    pub(super) secret: String,
    pub(super) state: String,
    pub(super) nonce: String,
    pub(super) verifier: String,
}

impl Attempts {
    pub(super) fn new() -> Self {
        Self(Key::new(HMAC_SHA256, &[entropy(), entropy()].concat()))
    }

    pub(super) fn begin(&self, now_ms: Millis) -> Attempt {
        self.derive(format!("{}.{}", now_ms + ATTEMPT_MS, BASE64.encode(entropy())))
    }

    /// The attempt that began with this secret and this state, unless its time is over.
    pub(super) fn resume(&self, secret: &str, state: &str, now_ms: Millis) -> Option<Attempt> {
        let deadline_ms: Millis = secret.split_once('.')?.0.parse().ok()?;
        let attempt = self.derive(secret.to_owned());
        let is_ours = bool::from(attempt.state.as_bytes().ct_eq(state.as_bytes()));
        (is_ours && now_ms < deadline_ms).then_some(attempt)
    }

    fn derive(&self, secret: String) -> Attempt {
        let [state, nonce, verifier] = ["state", "nonce", "verifier"].map(|purpose| {
            BASE64.encode(hmac::sign(&self.0, format!("{purpose} {secret}").as_bytes()))
        });
        Attempt { secret, state, nonce, verifier }
    }
}

impl Attempt {
    /// The challenge of PKCE's method S256 (RFC 7636).
    pub(super) fn challenge(&self) -> String {
        BASE64.encode(digest(&SHA256, self.verifier.as_bytes()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_attempt_needs_its_secret_its_state_its_process_and_its_time() {
        let attempts = Attempts::new();
        let one = attempts.begin(0);
        let other = attempts.begin(0);
        let verifier = |secret: &str, state: &str, now_ms| {
            attempts.resume(secret, state, now_ms).map(|attempt| attempt.verifier)
        };
        assert_eq!(verifier(&one.secret, &one.state, ATTEMPT_MS - 1), Some(one.verifier.clone()));
        assert_eq!(verifier(&one.secret, &one.state, ATTEMPT_MS), None);
        assert_eq!(verifier(&format!("9{}", one.secret), &one.state, ATTEMPT_MS), None);
        assert_eq!(verifier(&other.secret, &one.state, 0), None);
        assert_eq!(verifier("", "", 0), None);
        assert!(Attempts::new().resume(&one.secret, &one.state, 0).is_none());
    }
}
