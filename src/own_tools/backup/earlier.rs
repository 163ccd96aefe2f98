//! Encrypts what earlier backups have saved of a topic before it got its master key.
//!
//! Each backup can be restored after any step: first the encrypted files are written, then the
//! manifests name them, and only then are the unencrypted files emptied. Emptying a file needs no
//! right to delete.

use std::collections::{BTreeMap, BTreeSet};

use super::encrypted;
use super::manifest::{FORMAT, File, Topic};
use super::place::Place;
use vltava_log::encryption::MasterKeys;
use vltava_metadata::own_settings::ENCRYPTION_KEY;
use vltava_protocol::wire::records::checksum;
use vltava_tools::options::Exception;

/// An encrypted file has the name of the unencrypted one, this text, and the name of the backup that
/// has encrypted it. So two backups that run at once never write the same file.
const INFIX: &str = ".encrypted-";

/// Encrypts the unencrypted files that the backups in `place` have of `topics`, with the master key
/// of each topic. A second call finishes what an interrupted one has begun.
pub(super) async fn encrypt(
    place: &Place,
    topics: &[&Topic],
    keys: &MasterKeys,
    backup_name: &str,
) -> Result<(), Exception> {
    // The encrypted files, by the names of the unencrypted ones. Backups share their files.
    let mut replacements: BTreeMap<String, File> = BTreeMap::new();
    let mut outdated = BTreeSet::new();

    for name in place.backups().await? {
        let Some(mut manifest) = place.find(&name).await? else { continue };
        let mut is_changed = false;
        for saved in &mut manifest.topics {
            let topic = topics.iter().find(|it| it.name == saved.name && it.id == saved.id);
            let Some(master) = topic.and_then(|topic| topic.master_key()) else { continue };

            for file in saved.partitions.iter_mut().flat_map(|partition| &mut partition.files) {
                if file.key.is_none() {
                    if !replacements.contains_key(&file.name) {
                        let new_name = format!("{}{INFIX}{backup_name}", file.name);
                        let Some(new) = encrypt_file(place, file, new_name, keys, master).await?
                        else {
                            continue;
                        };
                        replacements.insert(file.name.clone(), new);
                    }
                    *file = replacements[&file.name].clone();
                    saved.configs.insert(ENCRYPTION_KEY.to_owned(), master.to_owned());
                    is_changed = true;
                }
                if let Some((unencrypted, _)) = file.name.split_once(INFIX) {
                    outdated.insert(unencrypted.to_owned());
                    replacements.insert(unencrypted.to_owned(), file.clone());
                }
            }
        }
        if is_changed {
            manifest.format = FORMAT;
            place.put_manifest(&name, &manifest).await?;
        }
    }

    for name in outdated {
        place.put(&name, &[]).await?;
    }
    Ok(())
}

/// Writes an encrypted copy of `file` under `name`, and returns its entry. `None` if the file is missing.
async fn encrypt_file(
    place: &Place,
    file: &File,
    name: String,
    keys: &MasterKeys,
    master: &str,
) -> Result<Option<File>, Exception> {
    let Some(plain) = place.get(&file.name).await? else { return Ok(None) };
    file.check(&plain)?;
    let (stored, key) = encrypted::encrypt(keys, master, &name, &plain)?;
    place.put(&name, &stored).await?;
    let bytes = stored.len() as u64;
    Ok(Some(File { name, bytes, crc: checksum(&stored), key: Some(key), ..file.clone() }))
}
