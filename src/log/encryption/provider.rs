//! The source of master keys. A file is the only one; Vault's answers for its wrapped keys are passed in.

use std::fmt;
use std::sync::Arc;

use super::wrapped::{Answer, WrappedKey};

/// The size of every key in bytes.
pub(crate) const KEY_BYTES: usize = 32;

/// The reason why a data key cannot be unwrapped.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum KeyError {
    /// The master key is not in the file, or is not the one that has wrapped the data key.
    Lost(String),
    /// Vault has not given the master key, and may do so later. This says nothing about the stored data.
    Unavailable(String),
}

impl fmt::Display for KeyError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (Self::Lost(why) | Self::Unavailable(why)) = self;
        f.write_str(why)
    }
}

/// Wraps data keys with master keys, which never leave it. Errors are texts for the operator, without secrets.
///
/// A partition's writer calls `wrap` when it begins a segment, and readers call `unwrap`. So a provider that calls a
/// key service must cache the results in advance, or fail at once.
pub trait KeyProvider: Send + Sync + fmt::Debug {
    /// Encrypts a data key with the master key `master`. Only the same `context` unwraps it.
    fn wrap(
        &self,
        master: &str,
        context: &str,
        data_key: &[u8; KEY_BYTES],
    ) -> Result<Vec<u8>, String>;

    /// Decrypts a wrapped data key.
    fn unwrap(
        &self,
        master: &str,
        context: &str,
        wrapped: &[u8],
    ) -> Result<[u8; KEY_BYTES], KeyError>;

    /// A key for another purpose, which tells nothing about the master key: HMAC-SHA-256 of `purpose`.
    fn derive(&self, master: &str, purpose: &str) -> Result<[u8; KEY_BYTES], KeyError>;

    /// Counts the changes of the master keys. A data key that was unwrapped before the last one may not be used any
    /// more.
    fn changes(&self) -> u64;

    /// Checks for changed master keys. Called every second, on a thread that may block.
    fn look(&self);

    /// The master keys that Vault wraps.
    fn wrapped(&self) -> Vec<WrappedKey>;

    /// Applies Vault's answer for a key, unless its line has changed since.
    fn take_answer(&self, asked: &WrappedKey, answer: Answer);

    /// Whether this master key can be used now.
    fn has(&self, master: &str) -> bool;
}

/// The master keys of a node. By default it has none.
#[derive(Clone, Debug, Default)]
pub struct MasterKeys(Option<Arc<dyn KeyProvider>>);

impl MasterKeys {
    pub fn new(provider: Arc<dyn KeyProvider>) -> Self {
        Self(Some(provider))
    }

    fn provider(&self) -> Result<&dyn KeyProvider, String> {
        self.0.as_deref().ok_or_else(|| {
            "this node has no master keys: encryption.keys.location is not set".to_owned()
        })
    }

    /// See [`KeyProvider::wrap`].
    pub fn wrap(
        &self,
        master: &str,
        context: &str,
        data_key: &[u8; KEY_BYTES],
    ) -> Result<Vec<u8>, String> {
        self.provider()?.wrap(master, context, data_key)
    }

    /// See [`KeyProvider::unwrap`].
    pub fn unwrap(
        &self,
        master: &str,
        context: &str,
        wrapped: &[u8],
    ) -> Result<[u8; KEY_BYTES], KeyError> {
        self.provider().map_err(KeyError::Lost)?.unwrap(master, context, wrapped)
    }

    /// See [`KeyProvider::derive`].
    pub fn derive(&self, master: &str, purpose: &str) -> Result<[u8; KEY_BYTES], String> {
        self.provider()?.derive(master, purpose).map_err(|error| error.to_string())
    }

    /// Unwraps a data key with its master key and context, and wraps it with new ones.
    pub(crate) fn rewrap(
        &self,
        wrapped: &[u8],
        master: &str,
        context: &str,
        new_master: &str,
        new_context: &str,
    ) -> Result<Vec<u8>, String> {
        let key = self.unwrap(master, context, wrapped).map_err(|error| error.to_string())?;
        self.wrap(new_master, new_context, &key)
    }

    /// See [`KeyProvider::changes`].
    pub fn changes(&self) -> u64 {
        self.0.as_ref().map_or(0, |provider| provider.changes())
    }

    /// See [`KeyProvider::wrapped`].
    pub fn wrapped(&self) -> Vec<WrappedKey> {
        self.0.as_ref().map(|provider| provider.wrapped()).unwrap_or_default()
    }

    /// Applies Vault's answers, one for each key of `asked`.
    pub fn take_answers(&self, asked: &[WrappedKey], answers: Vec<Answer>) {
        let Some(provider) = &self.0 else { return };
        for (key, answer) in asked.iter().zip(answers) {
            provider.take_answer(key, answer);
        }
    }

    /// See [`KeyProvider::has`].
    pub fn has(&self, master: &str) -> bool {
        self.0.as_ref().is_some_and(|provider| provider.has(master))
    }

    /// See [`KeyProvider::look`].
    pub fn reload(&self) {
        if let Some(provider) = &self.0 {
            provider.look();
        }
    }
}
