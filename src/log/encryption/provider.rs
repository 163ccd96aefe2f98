//! The source of master keys. A file is the only one so far; a key service would be another.

use std::fmt;
use std::sync::Arc;

/// The size of every key in bytes.
pub(crate) const KEY_BYTES: usize = 32;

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
    ) -> Result<[u8; KEY_BYTES], String>;

    /// Counts the changes of the master keys. A data key that was unwrapped before the last one may not be used any
    /// more.
    fn changes(&self) -> u64;

    /// Checks for changed master keys. Called every second, on a thread that may block.
    fn look(&self);
}

/// The master keys of a node. By default it has none.
#[derive(Clone, Debug, Default)]
pub struct MasterKeys(Option<Arc<dyn KeyProvider>>);

impl MasterKeys {
    /// The keys of a provider.
    pub fn of(provider: Arc<dyn KeyProvider>) -> Self {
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
    ) -> Result<[u8; KEY_BYTES], String> {
        self.provider()?.unwrap(master, context, wrapped)
    }

    /// Wraps a data key with another master key.
    pub(crate) fn rewrap(
        &self,
        (from, to): (&str, &str),
        context: &str,
        wrapped: &[u8],
    ) -> Result<Vec<u8>, String> {
        self.wrap(to, context, &self.unwrap(from, context, wrapped)?)
    }

    /// See [`KeyProvider::changes`].
    pub fn changes(&self) -> u64 {
        self.0.as_ref().map_or(0, |provider| provider.changes())
    }

    /// See [`KeyProvider::look`].
    pub fn look(&self) {
        if let Some(provider) = &self.0 {
            provider.look();
        }
    }
}
