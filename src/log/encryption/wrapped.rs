//! The state of a master key that is stored *wrapped*: encrypted by HashiCorp Vault, which must be
//! asked to decrypt it. Other code asks Vault, and passes its answers in.
//!
//! A key is dropped only if Vault refuses it. While Vault's decision is unknown, a key that is
//! *held* (already in memory) stays in use.

use ring::digest::{SHA256, digest};

use super::key_file::{Key, parse_key};
use vltava_config::vault::Failure;

/// Vault's answer for one key.
pub type Answer = Result<Vec<u8>, Failure>;

/// A line of the key file that Vault must unwrap, and its state.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct WrappedKey {
    pub name: String,
    /// The wrapped key: `vault:v1:…`.
    pub text: String,
    /// Whether the key can be used.
    pub is_held: bool,
    /// Whether Vault has not been asked for this text yet.
    pub is_new: bool,
    /// The reason why Vault did not give the key when it was last asked.
    pub problem: Option<String>,
}

impl WrappedKey {
    /// The problem and its consequence, for the operator. Tools up to 0.2.0 recognise its words.
    pub fn problem_line(&self) -> Option<String> {
        let name = &self.name;
        let why = self.problem.as_ref()?;
        Some(if self.is_held {
            format!("the master key {name} stays in use, but a restart would lose it: {why}")
        } else {
            format!("the master key {name} is missing, so its topics are offline: {why}")
        })
    }
}

/// A wrapped key, and the key itself if it is known.
#[derive(Clone)]
pub(super) struct WrappedMaster {
    pub(super) state: WrappedKey,
    pub(super) key: Option<Key>,
    /// The digest of the first key that Vault gave for this text. It outlasts a refusal, so that
    /// another key is never accepted: records under the first one would be lost.
    first_digest: Option<Vec<u8>>,
}

impl WrappedMaster {
    /// The state of a new line. The key of an earlier line stays in use until Vault answers: wrapping a key, or
    /// wrapping it again, must not interrupt its topics.
    pub(super) fn new(name: &str, text: &str, key: Option<Key>) -> Self {
        let name = name.to_owned();
        let text = text.to_owned();
        let state = WrappedKey { name, text, is_held: key.is_some(), is_new: true, problem: None };
        Self { state, key, first_digest: None }
    }

    /// Whether Vault has given a different key than `key` for this line before.
    fn differs_from_first(&self, key: &Key) -> bool {
        self.first_digest.as_ref().is_some_and(|first_digest| *first_digest != digest_of(key))
    }

    /// Applies Vault's answer to a request to unwrap this key, and records the problem, if any.
    ///
    /// A refusal drops the key. Any other failure leaves a key that is in memory in use.
    pub(super) fn apply_answer(&mut self, answer: Answer) {
        self.state.problem = match answer.and_then(|bytes| key_from_answer(&bytes)) {
            // Accepting another key would make the records under the first one unreadable.
            Ok(key) if self.differs_from_first(&key) => {
                Some("Vault has answered with another key than before".to_owned())
            }
            Ok(key) => {
                self.key = Some(key);
                self.first_digest = Some(digest_of(&key));
                None
            }
            Err(Failure::Refused(why)) => {
                self.key = None;
                Some(why)
            }
            Err(Failure::Unknown(why)) => Some(why),
        };
        self.state.is_held = self.key.is_some();
        self.state.is_new = false;
    }
}

/// Reads a key from Vault's answer: its bytes, or its text, which `vault write` is easily given in
/// their place.
fn key_from_answer(bytes: &[u8]) -> Result<Key, Failure> {
    Key::try_from(bytes)
        .ok()
        .or_else(|| parse_key(std::str::from_utf8(bytes).ok()?))
        .ok_or_else(|| Failure::Unknown("Vault's answer has no key of 32 bytes".to_owned()))
}

fn digest_of(key: &Key) -> Vec<u8> {
    digest(&SHA256, key).as_ref().to_vec()
}

/// Whether a text has the form of the transit engine: `vault:v`, a version, a colon, and base64.
pub(super) fn is_wrapped(text: &str) -> bool {
    let parts = text.strip_prefix("vault:v").and_then(|rest| rest.split_once(':'));
    parts.is_some_and(|(version, rest)| {
        let is_base64 = |byte: u8| byte.is_ascii_alphanumeric() || b"+/=".contains(&byte);
        version.parse::<u32>().is_ok() && !rest.is_empty() && rest.bytes().all(is_base64)
    })
}
