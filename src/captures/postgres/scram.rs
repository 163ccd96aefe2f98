//! The client's side of SCRAM-SHA-256 as PostgreSQL has it. Pure.
//!
//! That differs from the brokers' own SCRAM: it can be bound to the server's certificate, it takes any
//! number of iterations, and it prepares a password in a way of its own.

use std::borrow::Cow;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use ring::{digest, hmac};
use stringprep::tables;

use vltava_network::sasl::scram::Mechanism;

const PLAIN: &str = "SCRAM-SHA-256";
const BOUND: &str = "SCRAM-SHA-256-PLUS";
/// More iterations would keep the capture's thread busy for longer than a login may take.
const ITERATIONS_MAX: u32 = 10_000_000;

/// One exchange with a server.
pub(super) struct Scram {
    /// Begins the first message, and says whether the exchange is bound to a certificate.
    header: &'static str,
    /// The hash of that certificate.
    binding: Option<Vec<u8>>,
    nonce: String,
}

impl Scram {
    /// `offered` has the names of the server's mechanisms, each with a zero byte at its end.
    /// `certificate_hash` is given if the client could bind the exchange.
    pub(super) fn new(offered: &[u8], certificate_hash: Option<Vec<u8>>, nonce: String) -> Self {
        let server_binds = offered.split(|byte| *byte == 0).any(|name| name == BOUND.as_bytes());
        let header = match certificate_hash {
            Some(_) if server_binds => "p=tls-server-end-point,,",
            // This lets the server notice that somebody has removed its offer.
            Some(_) => "y,,",
            None => "n,,",
        };
        Self { header, binding: certificate_hash.filter(|_| server_binds), nonce }
    }

    pub(super) const fn is_bound(&self) -> bool {
        self.binding.is_some()
    }

    /// The body of the first message. PostgreSQL has the user's name already.
    pub(super) fn first(&self) -> Vec<u8> {
        let mechanism = if self.is_bound() { BOUND } else { PLAIN };
        let first = format!("{}n=,r={}", self.header, self.nonce);
        let length = (first.len() as u32).to_be_bytes();
        [mechanism.as_bytes(), &[0], &length, first.as_bytes()].concat()
    }

    /// Returns the answer to the server's `challenge`, and the last message by which the server then
    /// proves that it knows the password. `None` if the challenge is not valid.
    pub(super) fn answer(&self, challenge: &[u8], password: &str) -> Option<(String, String)> {
        let challenge = std::str::from_utf8(challenge).ok()?;
        let field = |key: &str| challenge.split(',').find_map(|part| part.strip_prefix(key));
        let nonce = field("r=")?;
        let salt = STANDARD.decode(field("s=")?).ok()?;
        let iterations: u32 = field("i=")?.parse().ok()?;
        if !nonce.starts_with(&self.nonce) || !(1..=ITERATIONS_MAX).contains(&iterations) {
            return None;
        }

        let channel =
            [self.header.as_bytes(), self.binding.as_deref().unwrap_or_default()].concat();
        let unproven = format!("c={},r={nonce}", STANDARD.encode(channel));
        let exchanged = format!("n=,r={},{challenge},{unproven}", self.nonce);

        let salted = Mechanism::Sha256.salted_password(&prepared(password), &salt, iterations);
        let client_key = sign(&salted, "Client Key");
        let stored_key = digest::digest(&digest::SHA256, &client_key);
        let signature = sign(stored_key.as_ref(), &exchanged);
        let proof = Vec::from_iter(client_key.iter().zip(signature).map(|(key, it)| key ^ it));
        let server_proof = sign(&sign(&salted, "Server Key"), &exchanged);

        let answer = format!("{unproven},p={}", STANDARD.encode(proof));
        Some((answer, format!("v={}", STANDARD.encode(server_proof))))
    }
}

fn sign(key: &[u8], text: &str) -> Vec<u8> {
    hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, key), text.as_bytes()).as_ref().to_vec()
}

/// Normalizes a password, unless it has a forbidden character or would become empty. Unlike the
/// standard, PostgreSQL looks for these characters before it normalizes.
fn prepared(password: &str) -> Cow<'_, str> {
    let is_forbidden = |letter: char| {
        tables::unassigned_code_point(letter)
            || tables::change_display_properties_or_deprecated(letter)
    };
    match stringprep::saslprep(password) {
        Ok(normalized) if !normalized.is_empty() && !password.contains(is_forbidden) => normalized,
        _ => password.into(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const BOTH: &[u8] = b"SCRAM-SHA-256-PLUS\0SCRAM-SHA-256\0\0";

    fn channel(offered: &[u8], certificate_hash: Option<&str>) -> String {
        let scram = Scram::new(offered, certificate_hash.map(Vec::from), "ours".to_owned());
        let (answer, _) = scram.answer(b"r=ours+theirs,s=c2FsdA==,i=1", "secret").unwrap();
        let encoded = answer.strip_prefix("c=").unwrap().split(',').next().unwrap();
        String::from_utf8(STANDARD.decode(encoded).unwrap()).unwrap()
    }

    #[test]
    fn an_exchange_is_bound_if_both_sides_can_do_that() {
        assert_eq!(channel(BOTH, Some("hash")), "p=tls-server-end-point,,hash");
        assert_eq!(channel(b"SCRAM-SHA-256\0\0", Some("hash")), "y,,");
        assert_eq!(channel(BOTH, None), "n,,");
    }

    #[test]
    fn a_challenge_with_another_nonce_or_endless_iterations_is_refused() {
        let scram = Scram::new(BOTH, None, "ours".to_owned());
        assert_eq!(scram.answer(b"r=other,s=c2FsdA==,i=1", "secret"), None);
        assert_eq!(scram.answer(b"r=ours+,s=c2FsdA==,i=2000000000", "secret"), None);
    }

    #[test]
    fn a_password_is_normalized_only_where_postgresql_does_that() {
        assert_eq!(prepared("\u{2168}\u{ad}"), "IX");
        assert_eq!(prepared("\u{2150}"), "\u{2150}");
        assert_eq!(prepared("\u{ad}"), "\u{ad}");
    }
}
