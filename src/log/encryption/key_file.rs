//! Master keys in a file that the operator writes: a name and a key a line, like the other settings.
//!
//! ```text
//! # openssl rand -base64 32
//! orders-2026 = 8pZ0hTZ4o6bYb1k0m2CqQ4yR9c7f0lWn3xUuKpVtE1A=
//! # wrapped by Vault: see `wrapped`
//! orders-2027 = vault:v1:Xk3…
//! ```
//!
//! The key file is read again when it changes. A new key takes effect at once. A missing or different key takes effect
//! only when the next read confirms it, because an editor may be writing the file. If the file cannot be read, the old
//! keys stay in use.

use std::collections::BTreeMap;
use std::fmt;
use std::fs::File;
use std::io::Read;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};

use base64::engine::{DecodePaddingMode, GeneralPurpose, GeneralPurposeConfig};
use base64::{Engine, alphabet};
use parking_lot::{Mutex, RwLock};
use ring::aead::{Aad, NONCE_LEN, Nonce};
use ring::hmac;

use super::data_key::cipher;
use super::provider::{KEY_BYTES, KeyError, KeyProvider};
use super::wrapped::{Answer, WrappedKey, WrappedMaster, is_wrapped};
use vltava_config::parse_properties;
use vltava_protocol::encoding::from_hex;
use vltava_protocol::random;

/// The largest file that is read, in bytes.
const SIZE_MAX: u64 = 1 << 20;

pub(super) type Key = [u8; KEY_BYTES];
type Lines = BTreeMap<String, Line>;

/// A key as the file has it.
#[derive(Clone, PartialEq, Eq)]
#[cfg_attr(test, derive(Debug))]
pub(super) enum Line {
    Plain(Key),
    Wrapped(String),
}

/// The lines in use, and the state of the wrapped ones.
#[derive(Default)]
struct Keys {
    lines: Lines,
    wrapped: BTreeMap<String, WrappedMaster>,
}

impl Keys {
    fn get(&self, name: &str) -> Option<Key> {
        match self.lines.get(name)? {
            Line::Plain(key) => Some(*key),
            Line::Wrapped(_) => self.wrapped.get(name)?.key,
        }
    }

    /// Returns the keys after the file has changed to `lines`. An unchanged wrapped line keeps its
    /// state.
    fn with_lines(&self, lines: Lines) -> Self {
        let mut wrapped = BTreeMap::new();
        for (name, line) in &lines {
            let Line::Wrapped(text) = line else { continue };
            let entry = match self.wrapped.get(name) {
                Some(entry) if entry.state.text == *text => entry.clone(),
                _ => WrappedMaster::new(name, text, self.get(name)),
            };
            wrapped.insert(name.clone(), entry);
        }
        Self { lines, wrapped }
    }
}

/// The master keys of a file.
pub struct KeyFile {
    path: PathBuf,
    keys: RwLock<Keys>,
    changes: AtomicU64,
    reload: Mutex<ReloadState>,
}

/// Unconfirmed results of the last read of the file.
#[derive(Default)]
struct ReloadState {
    /// The keys of the last read, if it dropped or changed a key that is in use.
    unconfirmed: Option<Lines>,
    /// The reason why the file could not be read.
    problem: Option<String>,
}

impl fmt::Debug for KeyFile {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("KeyFile").field("path", &self.path).finish_non_exhaustive()
    }
}

impl KeyFile {
    /// Reads the file. The error names the file, and the key that is wrong.
    pub fn open(path: &Path) -> Result<Self, String> {
        let keys = read(path)?;
        let is_world_readable = File::open(path)
            .and_then(|file| file.metadata())
            .is_ok_and(|metadata| metadata.permissions().mode() & 0o004 != 0);
        if is_world_readable {
            tracing::warn!(path = %path.display(), "the master key file is readable by all users: run chmod o-r on it");
        }
        tracing::info!(path = %path.display(), keys = keys.len(), "read the master keys");
        Ok(Self {
            path: path.to_owned(),
            keys: RwLock::new(Keys::default().with_lines(keys)),
            changes: AtomicU64::new(0),
            reload: Mutex::default(),
        })
    }

    /// Keys without a file, for tests.
    #[cfg(test)]
    pub(crate) fn in_memory(text: &str) -> Self {
        Self {
            path: PathBuf::new(),
            keys: RwLock::new(Keys::default().with_lines(parse(text.as_bytes()).expect("keys"))),
            changes: AtomicU64::new(0),
            reload: Mutex::default(),
        }
    }

    #[cfg(test)]
    pub(crate) fn replace(&self, text: &str) {
        self.use_lines(parse(text.as_bytes()).expect("keys"));
    }

    fn use_lines(&self, lines: Lines) {
        let mut keys = self.keys.write();
        *keys = keys.with_lines(lines);
        self.changes.fetch_add(1, Ordering::AcqRel);
    }

    /// Every master key itself, for the tool that wraps them.
    pub fn all_keys(&self) -> BTreeMap<String, Result<[u8; KEY_BYTES], KeyError>> {
        let names: Vec<_> = self.keys.read().lines.keys().cloned().collect();
        names.into_iter().map(|name| (name.clone(), self.key(&name))).collect()
    }

    fn key(&self, master: &str) -> Result<Key, KeyError> {
        let keys = self.keys.read();
        keys.get(master).ok_or_else(|| match keys.wrapped.get(master) {
            Some(entry) => {
                let why = entry.state.problem.as_deref().unwrap_or("Vault has not answered yet");
                KeyError::Unavailable(format!("the master key {master} is not unwrapped: {why}"))
            }
            None => KeyError::Lost(format!(
                "there is no master key {master} in {}",
                self.path.display()
            )),
        })
    }
}

impl KeyProvider for KeyFile {
    /// The wrapped form is a random nonce, the encrypted key, and the tag.
    fn wrap(&self, master: &str, context: &str, data_key: &Key) -> Result<Vec<u8>, String> {
        let cipher = cipher(&self.key(master).map_err(|error| error.to_string())?);
        let mut wrapped = random::entropy()[..NONCE_LEN].to_vec();
        let mut nonce = [0; NONCE_LEN];
        nonce.copy_from_slice(&wrapped);
        let mut key = *data_key;
        let nonce = Nonce::assume_unique_for_key(nonce);
        let tag = cipher
            .seal_in_place_separate_tag(nonce, Aad::from(context), &mut key)
            .expect("a key is far below the cipher's limit");
        wrapped.extend_from_slice(&key);
        wrapped.extend_from_slice(tag.as_ref());
        Ok(wrapped)
    }

    fn unwrap(&self, master: &str, context: &str, wrapped: &[u8]) -> Result<Key, KeyError> {
        let cipher = cipher(&self.key(master)?);
        let wrong_key = || {
            KeyError::Lost(format!(
                "the master key {master} is not the key that wrapped this data key"
            ))
        };
        let (nonce, rest) = wrapped.split_first_chunk::<NONCE_LEN>().ok_or_else(wrong_key)?;
        let mut rest = rest.to_vec();
        let nonce = Nonce::assume_unique_for_key(*nonce);
        let key =
            cipher.open_in_place(nonce, Aad::from(context), &mut rest).map_err(|_| wrong_key())?;
        Key::try_from(&*key).map_err(|_| wrong_key())
    }

    fn derive(&self, master: &str, purpose: &str) -> Result<Key, KeyError> {
        let digest =
            hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, &self.key(master)?), purpose.as_bytes());
        Ok(digest.as_ref().try_into().expect("a digest of SHA-256 is as long as a key"))
    }

    fn changes(&self) -> u64 {
        self.changes.load(Ordering::Acquire)
    }

    fn wrapped(&self) -> Vec<WrappedKey> {
        self.keys.read().wrapped.values().map(|entry| entry.state.clone()).collect()
    }

    fn take_answer(&self, asked: &WrappedKey, answer: Answer) {
        let mut keys = self.keys.write();
        let entry =
            keys.wrapped.get_mut(&asked.name).filter(|entry| entry.state.text == asked.text);
        let Some(entry) = entry else { return };
        let before = entry.clone();
        entry.apply_answer(answer);
        let after = entry.clone();
        drop(keys);

        if after.key != before.key {
            self.changes.fetch_add(1, Ordering::AcqRel);
        }
        if after.state == before.state {
            return;
        }
        match after.state.problem_line() {
            Some(line) if after.state.is_held => tracing::warn!("{line}"),
            Some(line) => tracing::error!("{line}"),
            None => tracing::info!(key = asked.name, "Vault has unwrapped a master key"),
        }
    }

    fn has(&self, master: &str) -> bool {
        self.keys.read().get(master).is_some()
    }

    /// Reads the file again. A change that only adds keys takes effect at once. A change that
    /// removes or replaces a key takes effect only when two reads in a row have the same result,
    /// because an editor may be in the middle of writing the file.
    fn look(&self) {
        let mut reload = self.reload.lock();
        let read_lines = match read(&self.path) {
            Ok(read_lines) => read_lines,
            Err(why) => {
                // This runs periodically, so each problem is logged only once.
                if reload.problem.as_ref() != Some(&why) {
                    tracing::error!(%why, "cannot reload the master keys; the old ones stay in use");
                    reload.problem = Some(why);
                }
                return;
            }
        };

        reload.problem = None;
        let in_use = self.keys.read().lines.clone();
        if read_lines == in_use {
            reload.unconfirmed = None;
            return;
        }

        let only_adds_keys = in_use.iter().all(|(name, key)| read_lines.get(name) == Some(key));
        if !only_adds_keys && reload.unconfirmed.as_ref() != Some(&read_lines) {
            reload.unconfirmed = Some(read_lines);
            return;
        }

        reload.unconfirmed = None;
        let new = names_missing_in(&in_use, &read_lines);
        let gone = names_missing_in(&read_lines, &in_use);
        tracing::info!(path = %self.path.display(), new, gone, "the master keys have changed");
        self.use_lines(read_lines);
    }
}

/// Lists the names of the `keys` that `lines` lacks, or has with another value.
fn names_missing_in(lines: &Lines, keys: &Lines) -> String {
    let names: Vec<_> = keys
        .iter()
        .filter(|(name, key)| lines.get(*name) != Some(key))
        .map(|(name, _)| name.as_str())
        .collect();
    names.join(", ")
}

/// Reads and parses the key file. The error begins with its path.
fn read(path: &Path) -> Result<Lines, String> {
    let in_file = |why: &dyn fmt::Display| format!("{}: {why}", path.display());
    let mut bytes = Vec::new();
    let file = File::open(path).map_err(|error| in_file(&error))?;
    file.take(SIZE_MAX + 1).read_to_end(&mut bytes).map_err(|error| in_file(&error))?;
    if bytes.len() as u64 > SIZE_MAX {
        return Err(in_file(&"too large for a master key file"));
    }
    parse(&bytes).map_err(|why| in_file(&why))
}

/// Parses the content of a key file.
pub(super) fn parse(bytes: &[u8]) -> Result<Lines, String> {
    let mut keys = BTreeMap::new();
    for (name, text) in parse_properties(bytes)? {
        if name.is_empty() || name.contains(char::is_control) {
            return Err("a key has no name".to_owned());
        }

        let line = if is_wrapped(unquoted(&text)) {
            Line::Wrapped(unquoted(&text).to_owned())
        } else if let Some(key) = parse_key(&text) {
            Line::Plain(key)
        } else {
            return Err(format!(
                "{name} is not a key of 32 bytes in base64 or hex, nor a key wrapped by \
                 Vault (vault:v1:…): create a key with vltava master-keys"
            ));
        };
        if keys.insert(name.clone(), line.clone()).is_some_and(|other| other != line) {
            return Err(format!("the key {name} is defined twice"));
        }
    }
    Ok(keys)
}

fn unquoted(text: &str) -> &str {
    let text = text.trim();
    let quoted = |mark| text.strip_prefix(mark).and_then(|rest: &str| rest.strip_suffix(mark));
    quoted('"').or_else(|| quoted('\'')).unwrap_or(text)
}

/// The key in `text`, in hex or in either alphabet of base64, with quotes or without.
pub(super) fn parse_key(text: &str) -> Option<Key> {
    let text = unquoted(text);
    if text.len() == 2 * KEY_BYTES {
        return from_hex(text)?.try_into().ok();
    }
    let alphabet =
        if text.contains(['-', '_']) { &alphabet::URL_SAFE } else { &alphabet::STANDARD };
    let config =
        GeneralPurposeConfig::new().with_decode_padding_mode(DecodePaddingMode::Indifferent);
    GeneralPurpose::new(alphabet, config).decode(text).ok()?.try_into().ok()
}
