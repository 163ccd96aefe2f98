//! The settings of TLS by Kafka's names, and the files that they name.

use std::collections::BTreeMap;
use std::fs::File;
use std::io;
use std::path::PathBuf;

use ring::digest::{SHA256, digest};

use super::Lookup;
use vltava_config::user_file;
use vltava_protocol::collect::CollectMap;
use vltava_protocol::types::list_items;

/// Every setting that this module reads.
const KEYS: [&str; 20] = [
    "ssl.allow.dn.changes",
    "ssl.allow.san.changes",
    "ssl.cipher.suites",
    "ssl.client.auth",
    "ssl.crl.location",
    "ssl.enabled.protocols",
    "ssl.endpoint.identification.algorithm",
    "ssl.groups.attribute",
    "ssl.key.password",
    "ssl.keystore.certificate.chain",
    "ssl.keystore.key",
    "ssl.keystore.location",
    "ssl.keystore.password",
    "ssl.keystore.type",
    "ssl.principal.mapping.rules",
    "ssl.protocol",
    "ssl.truststore.certificates",
    "ssl.truststore.location",
    "ssl.truststore.password",
    "ssl.truststore.type",
];

/// No certificate store is larger. The limit protects from paths such as `/dev/zero`.
const FILE_BYTES_MAX: u64 = 64 << 20;

/// The settings as they were when they were loaded. They hold secrets, so they are never shown.
pub(super) struct Settings(BTreeMap<&'static str, String>);

impl Settings {
    pub(super) fn new(lookup: Lookup<'_>) -> Self {
        Self(KEYS.iter().filter_map(|key| Some((*key, lookup(key)?))).collect_map())
    }

    /// The text of a setting; none if it is not set.
    pub(super) fn get(&self, key: &str) -> Option<&str> {
        debug_assert!(KEYS.contains(&key), "{key} is not loaded");
        self.0.get(key).map(String::as_str)
    }

    /// The text of a setting; none if it is unset or empty.
    pub(super) fn filled(&self, key: &str) -> Option<&str> {
        self.get(key).map(str::trim).filter(|text| !text.is_empty())
    }

    /// The elements of a list.
    pub(super) fn list(&self, key: &str) -> Vec<&str> {
        let text = self.filled(key).unwrap_or_default();
        list_items(text).collect()
    }

    pub(super) fn flag(&self, key: &str) -> bool {
        self.filled(key).is_some_and(|text| text.eq_ignore_ascii_case("true"))
    }
}

/// The files that were read, with hashes of their contents.
#[derive(Default)]
pub(super) struct Files(Vec<(PathBuf, [u8; 32])>);

impl Files {
    /// Reads the file that the setting `key` names. An error names both.
    pub(super) fn read(&mut self, key: &str, path: &str) -> Result<Vec<u8>, String> {
        let path = PathBuf::from(path);
        let bytes =
            contents(&path).map_err(|error| format!("{key}={}: {error}", path.display()))?;
        self.0.push((path, hash(&bytes)));
        Ok(bytes)
    }

    /// Whether a file has another content, or cannot be read.
    pub(super) fn have_changed(&self) -> bool {
        self.0.iter().any(|(path, old_hash)| match contents(path) {
            Ok(bytes) => hash(&bytes) != *old_hash,
            Err(_) => true,
        })
    }
}

fn contents(path: &PathBuf) -> io::Result<Vec<u8>> {
    user_file::read_up_to(File::open(path)?, FILE_BYTES_MAX)
}

fn hash(bytes: &[u8]) -> [u8; 32] {
    digest(&SHA256, bytes).as_ref().try_into().expect("SHA-256 has 32 bytes")
}
