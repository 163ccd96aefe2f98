//! The backup files of an encrypted topic. Each has its own data key, wrapped by the topic's master key, and its
//! batches have the same form as in a log. So destroying the master key makes them unreadable too.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;

use super::manifest::{File, FileKey};
use vltava_log::encryption::{DataKey, MasterKeys, Nonces};
use vltava_protocol::wire::records::{BatchHeader, split};
use vltava_tools::argparse::Parsed;
use vltava_tools::key_file::{self, vault_settings};
use vltava_tools::options::Exception;

/// The master keys in the file of `--encryption-keys`, if there is one.
pub(super) fn master_keys(parsed: &Parsed) -> Result<Option<MasterKeys>, Exception> {
    let Some(path) = parsed.value("encryption-keys") else { return Ok(None) };
    let file = key_file::open(path, || vault_settings(parsed.value("vault-config")));
    Ok(Some(MasterKeys::new(file.map_err(Exception::plain)?)))
}

/// Encrypts the `batches` of the file `name` with a new data key, which the master key named `master`
/// wraps. Returns the bytes to store, and the wrapped key.
pub(super) fn encrypt(
    keys: &MasterKeys,
    master: &str,
    name: &str,
    batches: &[u8],
) -> Result<(Vec<u8>, FileKey), Exception> {
    let (key, wrapped) =
        DataKey::create(keys, &master.into(), 0, name).map_err(Exception::plain)?;
    let mut stored = Vec::with_capacity(batches.len());
    let mut nonces = Nonces::random();
    for batch in split(batches) {
        let batch = batch.map_err(|error| Exception::plain(format!("{name}: {error}")))?;
        key.encrypt(batch.header(), &batch.bytes()[BatchHeader::SIZE..], &mut nonces, &mut stored);
    }
    Ok((stored, FileKey { master: master.to_owned(), wrapped: STANDARD.encode(wrapped) }))
}

/// The data key of a file; none if it is not encrypted.
pub(super) fn key_of(file: &File, keys: Option<&MasterKeys>) -> Result<Option<DataKey>, Exception> {
    let Some(FileKey { master, wrapped }) = &file.key else { return Ok(None) };
    let wrong =
        |why: String| Exception::plain(format!("{} is encrypted with {master}: {why}", file.name));
    let keys = keys.ok_or_else(|| wrong("give --encryption-keys".to_owned()))?;
    let wrapped = STANDARD.decode(wrapped).map_err(|error| wrong(error.to_string()))?;
    let key = DataKey::open(keys, &master.as_str().into(), 0, &file.name, &wrapped);
    key.map(Some).map_err(|error| wrong(error.to_string()))
}

/// The plain batches of a file with these bytes.
pub(super) fn decrypt(
    file: &File,
    stored: Vec<u8>,
    keys: Option<&MasterKeys>,
) -> Result<Vec<u8>, Exception> {
    let Some(key) = key_of(file, keys)? else { return Ok(stored) };
    let mut plain = Vec::with_capacity(stored.len());
    for batch in split(&stored) {
        let is_decrypted = batch.is_ok_and(|batch| key.decrypt(&batch, &mut plain));
        if !is_decrypted {
            return Err(Exception::plain(format!(
                "{} is damaged: it cannot be decrypted",
                file.name
            )));
        }
    }
    Ok(plain)
}
