//! Keytabs: the files with the keys of services and of users that log in without a password (MIT's format 0x502).

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::SystemTime;

use parking_lot::Mutex;

use super::crypto::{Encryption, Key};
use super::messages::{Sealed, usage};
use super::principal::Principal;
use crate::fields::Fields;

/// The most keys that are tried for one ticket.
const TRIED_KEYS_MAX: usize = 4;
/// The size limit of a keytab.
const FILE_BYTES_MAX: u64 = 16 << 20;

/// A key of a principal.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct Entry {
    pub(super) principal: Principal,
    pub(super) version: u32,
    /// The key, or an error: old keytabs have keys of unsupported types.
    pub(super) key: Result<Key, String>,
}

/// Parses a keytab: two bytes of version, and then entries that each begin with their length. A
/// length of zero ends the list.
pub(super) fn parse(bytes: &[u8]) -> Result<Vec<Entry>, String> {
    let mut rest = match bytes {
        [5, 2, rest @ ..] => rest,
        [5, 1, ..] => {
            return Err("it has the old format 0x501; write it again with ktutil".to_owned());
        }
        _ => return Err("it is not a keytab".to_owned()),
    };

    let mut entries = Vec::new();
    while let Some((length, after)) = rest.split_first_chunk() {
        let length = i32::from_be_bytes(*length);
        // A negative length tells that the entry was deleted.
        let size = usize::try_from(length.unsigned_abs()).map_err(|_| "it is damaged")?;
        if size == 0 {
            break;
        }
        let (entry, after) = after.split_at_checked(size).ok_or("it is cut off")?;
        if length > 0 {
            entries.push(parse_entry(Fields(entry)).ok_or("it has a damaged entry")?);
        }
        rest = after;
    }
    Ok(entries)
}

/// Reads one entry of a keytab. Returns `None` if it is damaged.
fn parse_entry(mut rest: Fields<'_>) -> Option<Entry> {
    let count = rest.number16()?;
    let mut text = || String::from_utf8(rest.counted16()?.to_vec()).ok();
    let realm = text()?;
    let mut parts = Vec::new();
    for _ in 0..count {
        parts.push(text()?);
    }

    // Skips the entry's name type and timestamp, which are not needed.
    rest.take(8)?;
    let short_version = rest.take(1)?[0];
    let encryption = i64::from(rest.number16()?);
    let bytes = rest.counted16()?;

    // The version has one byte. A version of four bytes may follow the key, and replaces it unless 0.
    let long_version = rest.number32();
    let version = long_version.filter(|version| *version != 0).unwrap_or(short_version.into());
    let key =
        Encryption::from_number(encryption).and_then(|encryption| Key::new(encryption, bytes));
    Some(Entry { principal: Principal { parts, realm }, version, key })
}

/// A file's modification time and size, for detecting changes.
type Stamp = (Option<SystemTime>, u64);

/// A keytab, which is read again when a key is missing and the file has changed.
#[derive(Debug)]
pub(super) struct Keytab {
    path: PathBuf,
    loaded: Mutex<(Stamp, Arc<[Entry]>)>,
}

impl Keytab {
    pub(super) fn load(path: &Path) -> Result<Self, String> {
        let loaded = Mutex::new(read(path)?);
        Ok(Self { path: path.to_owned(), loaded })
    }

    pub(super) fn entries(&self) -> Arc<[Entry]> {
        self.loaded.lock().1.clone()
    }

    /// The keys of a principal that can be used, the newest ones first.
    pub(super) fn keys(&self, principal: &Principal) -> Vec<Key> {
        usable(&self.entries(), principal).into_iter().map(|(_, key)| key.clone()).collect()
    }

    /// Reads the file again if it has changed. Returns whether it did.
    pub(super) fn reload(&self) -> Result<bool, String> {
        let before = self.loaded.lock().0;
        if fs::metadata(&self.path).is_ok_and(|file| (file.modified().ok(), file.len()) == before) {
            return Ok(false);
        }
        let loaded = read(&self.path)?;
        *self.loaded.lock() = loaded;
        Ok(true)
    }

    /// Decrypts a ticket for `principal`. The error tells what the keytab lacks.
    pub(super) fn open(
        &self,
        principal: &Principal,
        ticket: &Sealed<'_>,
    ) -> Result<Vec<u8>, String> {
        open(&self.entries(), principal, ticket).or_else(|cause| match self.reload() {
            Ok(true) => open(&self.entries(), principal, ticket),
            Ok(false) => Err(cause),
            Err(error) => Err(format!("{cause}; {error}")),
        })
    }
}

fn read(path: &Path) -> Result<(Stamp, Arc<[Entry]>), String> {
    let failed = |cause: String| format!("cannot read the keytab {}: {cause}", path.display());
    let (file, bytes) =
        super::read_file(path, FILE_BYTES_MAX).map_err(|error| failed(error.to_string()))?;
    Ok(((file.modified().ok(), file.len()), parse(&bytes).map_err(failed)?.into()))
}

/// The keys of a principal that can be used, with their versions, the newest ones first.
fn usable<'a>(entries: &'a [Entry], principal: &Principal) -> Vec<(u32, &'a Key)> {
    let mut keys = Vec::new();
    for entry in entries {
        if entry.principal == *principal
            && let Ok(key) = &entry.key
        {
            keys.push((entry.version, key));
        }
    }
    keys.sort_by_key(|(version, _)| std::cmp::Reverse(*version));
    keys
}

/// Decrypts `ticket` with one of the keys that the keytab's `entries` have for `principal`. The error
/// says which key version the ticket needs, and which ones the keytab has.
fn open(entries: &[Entry], principal: &Principal, ticket: &Sealed<'_>) -> Result<Vec<u8>, String> {
    let encryption = Encryption::from_number(ticket.encryption)?;
    let mut keys = usable(entries, principal);
    keys.retain(|(_, key)| key.encryption() == encryption);

    // Try the key version that the ticket names first. Then try other versions, because some KDCs
    // send no version, or only its last byte. `usable` has put the newest first, and the sort is
    // stable.
    let ticket_version = ticket.key_version.unwrap_or_default();
    let is_other_version = |version| i64::from(version) != ticket_version;
    keys.sort_by_key(|(version, _)| is_other_version(*version));
    for (_, key) in keys.iter().take(TRIED_KEYS_MAX) {
        if let Some(content) = ticket.open(key, usage::TICKET) {
            return Ok(content);
        }
    }

    let versions: Vec<_> = keys.iter().map(|(version, _)| version.to_string()).collect();
    let versions = versions.join(", ");
    let available = if keys.is_empty() {
        "no such key".to_owned()
    } else {
        format!("another key version {versions}")
    };
    let name = encryption.name();
    Err(format!(
        "the ticket needs key version {ticket_version} of {principal} ({name}), and the keytab has {available}"
    ))
}
