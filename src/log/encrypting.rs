//! The data key that a log writes with, and the periodic maintenance of its keys.
//!
//! Each encrypted segment has a random *data key*, which is stored encrypted by a *master key*. The
//! topic's setting `encryption.key` names that master key.
//!
//! All batches of a segment have the same key, or none. If the topic's setting or the master key has changed, the next
//! append begins a new segment.
//!
//! The topic's encryption setting may get lost: Kafka's controllers drop unknown settings. So an encrypted log keeps
//! using its last master key until the setting says `none`.

use std::collections::BTreeSet;
use std::sync::Arc;

use crate::data_keys::KeysTask;
use crate::encryption::DataKey;
use crate::segment::{Place, Segment};
use crate::settings::LogSettings;
use crate::view::PartitionView;
use crate::{Log, names};
use vltava_protocol::error::{ApiError, Error, ErrorCode};

/// How the batches of the active segment are encrypted.
#[derive(Debug, Default)]
pub(super) enum Encryption {
    /// Unencrypted, or without batches.
    #[default]
    Plain,
    /// Encrypted with this key.
    With(Arc<DataKey>),
    /// Encrypted with a key that cannot be unwrapped.
    Locked,
}

impl Encryption {
    /// The encryption of a segment whose batches name the data key `id`, or no key. Only an I/O
    /// error fails: any other problem with the key gives `Locked`.
    fn for_key_id(place: &Place, id: Option<u32>) -> Result<Self, Error> {
        let Some(id) = id else { return Ok(Self::Plain) };
        match place.data_key(id) {
            Ok(key) => Ok(Self::With(key)),
            Err(error @ Error::Io(_)) => Err(error),
            Err(_) => Ok(Self::Locked),
        }
    }
}

impl Place {
    /// Returns the master key for segments that are built from existing ones: the topic's setting,
    /// or the log's last master key if the setting is missing. `None` means no encryption.
    pub(super) fn master_for_copies(
        &self,
        settings: &LogSettings,
    ) -> Result<Option<Arc<str>>, Error> {
        if settings.encryption_key.is_some() || settings.encryption_off {
            return Ok(settings.encryption_key.clone());
        }
        Ok(self.last_keys()?.and_then(|keys| keys.master))
    }
}

impl PartitionView {
    /// Whether the log may have encrypted batches.
    pub fn has_data_keys(&self) -> bool {
        self.segments().first().is_some_and(|first| first.place().data_keys.in_use())
    }

    /// Returns the name of the missing or wrong master key that has made a read of a segment fail.
    /// The failure is forgotten when the node's master keys change, or the segment is deleted.
    pub fn locked_by(&self) -> Option<Arc<str>> {
        let segments = self.segments();
        let first = segments.first()?;
        let keys = &first.place().data_keys;
        let (changes, base_offset, master) = keys.locked.lock().clone()?;
        let is_still_locked =
            changes == keys.masters.changes() && base_offset >= first.base_offset();
        is_still_locked.then_some(master)
    }
}

impl Log {
    /// The master key for new records.
    fn master(&self) -> Option<&Arc<str>> {
        self.settings.encryption_key.as_ref().or(self.kept_master.as_ref())
    }

    /// Returns the fallback master key: the one that the log has used last, and goes on using while
    /// the topic's `encryption.key` is missing. `None` if the setting is there, or if the log is
    /// not encrypted.
    ///
    /// Fails with `KAFKA_STORAGE_ERROR` if the log is encrypted and its master key is unknown.
    fn find_fallback_master(&self) -> Result<Option<Arc<str>>, Error> {
        if self.settings.encryption_key.is_some() || self.settings.encryption_off {
            return Ok(None);
        }
        // What the log's key file says about its newest data key. No file means no encryption.
        let Some(keys) = self.place.last_keys()? else { return Ok(None) };

        let segments = self.view.segments();
        let newest = segments.iter().rfind(|segment| segment.size() > 0);
        let is_after_last_key = |segment: &Segment| {
            keys.base_offset.is_none_or(|last_key_base| last_key_base < segment.base_offset())
        };
        // If plain records follow all encrypted ones, the encryption was switched off on purpose.
        if let Some(newest) = newest
            && is_after_last_key(newest)
            && newest.data_key_id()?.is_none()
        {
            return Ok(None);
        }

        // The key file names no master key, although the log has records or the file is damaged.
        // The log may be encrypted, so writing plain records could expose secrets.
        if keys.master.is_none() && (newest.is_some() || keys.has_damaged) {
            let text = format!(
                "{} is encrypted, but neither encryption.key nor its data keys name a \
                 master key: set encryption.key to the name of a master key, or to none to \
                 write unencrypted records",
                self.topic_partition
            );
            return Err(ApiError::new(ErrorCode::KafkaStorageError, text).into());
        }
        Ok(keys.master)
    }

    /// Makes this log, a copy of `source`, encrypted if `source` is, even if the topic's setting is missing.
    pub fn encrypt_like(&mut self, source: &PartitionView) -> Result<(), Error> {
        let segments = source.segments();
        if self.settings.encryption_key.is_none()
            && !self.place.data_keys.in_use()
            && let Some(segment) = segments.last()
            && let Some(master) = segment.place().master_for_copies(&self.settings)?
        {
            self.place.add_data_key(self.active.segment.base_offset(), &master)?;
            self.unsynced.keys_changed();
            self.unsynced.names_changed();
        }
        Ok(())
    }

    /// Whether the active segment's encryption differs from the topic's setting.
    pub(super) fn has_outdated_encryption(&self) -> bool {
        match (self.master(), &self.active.encryption) {
            (None, Encryption::Plain) => false,
            (Some(master), Encryption::With(key)) => master != key.master(),
            _ => true,
        }
    }

    /// Finds out how the active segment is encrypted.
    pub(super) fn load_encryption(&mut self) -> Result<(), Error> {
        let segment = &self.active.segment;
        let keys = &self.place.data_keys;
        let id = segment.data_key_id()?;
        if id.is_some() && !keys.in_use() && segment.has_valid_first_batch()? {
            // The file of data keys is lost.
            keys.mark_in_use();
        }
        let id = if id.is_some() && keys.in_use() { id } else { None };
        self.active.encryption = Encryption::for_key_id(&self.place, id)?;
        Ok(())
    }

    /// Chooses the data key for the next batches, and creates a key if they are the first batches
    /// of their segment. Fails with `KAFKA_STORAGE_ERROR` if the topic's master key is missing.
    pub(super) fn choose_data_key(&mut self) -> Result<(), Error> {
        // While the setting is missing, the log's last master key is used. Warn when that begins.
        let fallback = self.find_fallback_master()?;
        if let Some(master) = fallback.as_ref()
            && self.kept_master.is_none()
        {
            tracing::warn!(partition = %self.topic_partition, %master,
                "encryption.key is missing, so the log goes on using its last master key: \
                 set encryption.key again, or set it to none to write unencrypted records");
        }
        self.kept_master = fallback;

        let wanted_master = self.settings.encryption_key.as_ref().or(self.kept_master.as_ref());
        if wanted_master.is_none() && matches!(self.active.encryption, Encryption::Plain) {
            return Ok(());
        }

        // If the node's master keys have changed since the data key was unwrapped, unwrap it again:
        // its master key may be gone.
        if let Encryption::With(key) = &self.active.encryption
            && !self.place.data_keys.is_current(key)
        {
            self.active.encryption = Encryption::for_key_id(&self.place, Some(key.id()))?;
        }

        // The segment's encryption may differ from the wanted one, but only an empty segment can
        // change its key.
        if self.active.segment.size() == 0 && self.has_outdated_encryption() {
            self.active.encryption = match wanted_master {
                None => Encryption::Plain,
                Some(master) => {
                    let base_offset = self.active.segment.base_offset();
                    let key = self.place.add_data_key(base_offset, master)?;
                    // The next flush must sync the key file, which may be new, along with the
                    // records.
                    self.unsynced.keys_changed();
                    self.unsynced.names_changed();
                    Encryption::With(key)
                }
            };
        }

        // If the active segment has batches with another key, a new segment is rolled before this key is used.
        if let Encryption::With(key) = &self.active.encryption {
            self.buffer.encrypt_with(key.clone());
        }
        Ok(())
    }

    /// The periodic maintenance of the data keys: see [`KeysTask`]. None if there is nothing to do.
    pub fn prepare_keys(&self) -> Result<Option<KeysTask>, Error> {
        // Deleted segments may still be read until their files are removed, so their keys must
        // stay.
        let waiting: BTreeSet<_> = self
            .deletions
            .iter()
            .flat_map(|deletion| &deletion.paths)
            .filter_map(|path| path.file_name()?.to_str())
            .filter_map(names::leading_offset)
            .collect();
        let master = self.settings.encryption_key.clone().or(self.find_fallback_master()?);
        KeysTask::prepare(&self.place, self.view.segments(), &waiting, master)
    }
}
