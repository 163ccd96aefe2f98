//! The state of a master key that Vault wraps. Others ask Vault, and pass its answers in.
//!
//! A key is dropped only if Vault refuses it. While Vault's decision is unknown, a key that is held stays in use.

use ring::digest::{SHA256, digest};

use super::key_file::{Key, parse_key};
use vltava_config::vault::Failure;

/// Vault's answer for one key.
pub type Answer = Result<Vec<u8>, Failure>;

/// A line of the key file that Vault must unwrap, and its state.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct WrappedKey {
    /// The key's name.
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
pub(super) struct Held {
    pub(super) state: WrappedKey,
    pub(super) key: Option<Key>,
    /// The digest of Vault's first key for this text. It outlasts a refusal: records under another key would be lost.
    first: Option<Vec<u8>>,
}

impl Held {
    /// The state of a new line. The key of an earlier line stays in use until Vault answers: wrapping a key, or
    /// wrapping it again, must not interrupt its topics.
    pub(super) fn new(name: &str, text: &str, key: Option<Key>) -> Self {
        let name = name.to_owned();
        let text = text.to_owned();
        let state = WrappedKey { name, text, is_held: key.is_some(), is_new: true, problem: None };
        Self { state, key, first: None }
    }

    /// Applies Vault's answer.
    pub(super) fn take(&mut self, answer: Answer) {
        // `vault write` is easily given the text of a key in place of its bytes.
        let key_in = |bytes: Vec<u8>| {
            let key = Key::try_from(&*bytes)
                .ok()
                .or_else(|| parse_key(std::str::from_utf8(&bytes).ok()?));
            key.ok_or_else(|| Failure::Unknown("Vault's answer is no key of 32 bytes".to_owned()))
        };
        let digest_of = |key: &Key| digest(&SHA256, key).as_ref().to_vec();
        self.state.problem = match answer.and_then(key_in) {
            Ok(key) if self.first.as_ref().is_some_and(|first| *first != digest_of(&key)) => {
                Some("Vault has answered with another key than before".to_owned())
            }
            Ok(key) => {
                self.key = Some(key);
                self.first = Some(digest_of(&key));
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

/// Whether a text has the form of the transit engine: `vault:v`, a version, a colon, and base64.
pub(super) fn is_wrapped(text: &str) -> bool {
    let parts = text.strip_prefix("vault:v").and_then(|rest| rest.split_once(':'));
    parts.is_some_and(|(version, rest)| {
        let is_base64 = |byte: u8| byte.is_ascii_alphanumeric() || b"+/=".contains(&byte);
        version.parse::<u32>().is_ok() && !rest.is_empty() && rest.bytes().all(is_base64)
    })
}
