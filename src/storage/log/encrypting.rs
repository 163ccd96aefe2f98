//! The data key that a log writes with, and the regular work on its keys.
//!
//! All batches of a segment have the same key, or none. If the topic's setting or the master key has changed, the next
//! append begins a new segment.

use std::collections::BTreeSet;
use std::sync::Arc;

use super::Log;
use super::data_keys::KeysTask;
use super::names;
use super::segment::Place;
use crate::encryption::DataKey;
use crate::error::Error;

/// How the batches of the active segment are encrypted.
#[derive(Debug, Default)]
pub(super) enum Encryption {
    /// Not at all. Also a segment without batches.
    #[default]
    Plain,
    /// With this key.
    With(Arc<DataKey>),
    /// With a key that cannot be unwrapped.
    Locked,
}

impl Encryption {
    fn by(place: &Place, id: Option<u32>) -> Result<Self, Error> {
        let Some(id) = id else { return Ok(Self::Plain) };
        match place.data_key(id) {
            Ok(key) => Ok(Self::With(key)),
            Err(error @ Error::Io(_)) => Err(error),
            Err(_) => Ok(Self::Locked),
        }
    }
}

impl Log {
    /// Whether the active segment is encrypted otherwise than the topic asks for.
    pub(super) fn is_encrypted_otherwise(&self) -> bool {
        match (&self.settings.encryption_key, &self.active.encryption) {
            (None, Encryption::Plain) => false,
            (Some(master), Encryption::With(key)) => master != key.master(),
            _ => true,
        }
    }

    /// Finds out how the active segment is encrypted.
    pub(super) fn load_encryption(&mut self) -> Result<(), Error> {
        let id = match self.place.data_keys.in_use() {
            true => self.active.segment.data_key_id()?,
            false => None,
        };
        self.active.encryption = Encryption::by(&self.place, id)?;
        Ok(())
    }

    /// Chooses the key for the next batches, and makes one if they are the first of their segment. Error:
    /// `KAFKA_STORAGE_ERROR` if the topic's master key is missing.
    pub(super) fn choose_data_key(&mut self) -> Result<(), Error> {
        let wanted = self.settings.encryption_key.as_ref();
        if wanted.is_none() && matches!(self.active.encryption, Encryption::Plain) {
            return Ok(());
        }
        if let Encryption::With(key) = &self.active.encryption
            && !self.place.data_keys.is_current(key)
        {
            self.active.encryption = Encryption::by(&self.place, Some(key.id()))?;
        }
        if self.active.segment.size() == 0 && self.is_encrypted_otherwise() {
            self.active.encryption = match wanted {
                None => Encryption::Plain,
                Some(master) => {
                    let base_offset = self.active.segment.base_offset();
                    let key = self.place.add_data_key(base_offset, master)?;
                    self.unsynced.keys_changed();
                    self.unsynced.names_changed();
                    Encryption::With(key)
                }
            };
        }
        // If the segment has other batches already, the next one begins before this key is used.
        if let Encryption::With(key) = &self.active.encryption {
            self.buffer.encrypt_with(key.clone());
        }
        Ok(())
    }

    /// The regular work on the data keys: see [`KeysTask`]. None if there is nothing to do.
    pub fn prepare_keys(&self) -> Result<Option<KeysTask>, Error> {
        let paths = self.deletions.iter().flat_map(|deletion| &deletion.paths);
        let names = paths.filter_map(|path| path.file_name()?.to_str());
        let waiting: BTreeSet<_> = names.filter_map(names::leading_offset).collect();
        let master = self.settings.encryption_key.clone();
        KeysTask::prepare(&self.place, self.view.segments(), &waiting, master)
    }
}
