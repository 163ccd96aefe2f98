//! A data key, ready for use. Only its wrapped form is ever stored.

use std::fmt;
use std::sync::Arc;

use ring::aead::{AES_256_GCM, LessSafeKey, UnboundKey};

use super::provider::{KEY_BYTES, KeyError, MasterKeys};
use vltava_protocol::random;

/// A key that encrypts batches.
pub struct DataKey {
    id: u32,
    master: Arc<str>,
    /// The change counter of the master keys when this key was unwrapped.
    changes: u64,
    pub(super) cipher: LessSafeKey,
}

impl fmt::Debug for DataKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "DataKey({:08x}, wrapped by {})", self.id, self.master)
    }
}

pub(super) fn cipher(key: &[u8; KEY_BYTES]) -> LessSafeKey {
    LessSafeKey::new(UnboundKey::new(&AES_256_GCM, key).expect("the key has the cipher's length"))
}

impl DataKey {
    /// A new key with the number `id`, and its form wrapped by the master key `master`.
    pub fn create(
        keys: &MasterKeys,
        master: &Arc<str>,
        id: u32,
        context: &str,
    ) -> Result<(Self, Vec<u8>), String> {
        let changes = keys.changes();
        let mut key = [0; KEY_BYTES];
        key[..16].copy_from_slice(&random::entropy());
        key[16..].copy_from_slice(&random::entropy());
        let wrapped = keys.wrap(master, context, &key)?;
        Ok((Self { id, master: master.clone(), changes, cipher: cipher(&key) }, wrapped))
    }

    /// Unwraps the data key in `wrapped`.
    pub fn open(
        keys: &MasterKeys,
        master: &Arc<str>,
        id: u32,
        context: &str,
        wrapped: &[u8],
    ) -> Result<Self, KeyError> {
        // Read before the key is unwrapped, so that a change in between marks the key as outdated.
        let changes = keys.changes();
        let key = keys.unwrap(master, context, wrapped)?;
        Ok(Self { id, master: master.clone(), changes, cipher: cipher(&key) })
    }

    /// The key's id, which is stored in each batch that it encrypts.
    pub(crate) const fn id(&self) -> u32 {
        self.id
    }

    /// The name of the master key that wraps this data key.
    pub(crate) const fn master(&self) -> &Arc<str> {
        &self.master
    }

    /// Whether the master keys are unchanged since this key was unwrapped. Otherwise it must be unwrapped again.
    pub(crate) fn is_current(&self, keys: &MasterKeys) -> bool {
        self.changes == keys.changes()
    }
}
