//! Opens the file of master keys, for the tools that read encrypted records.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;

use vltava_config::Sources;
use vltava_log::encryption::{KeyFile, MasterKeys};
use vltava_network::vault::{unwrap_keys, wait_for};
use vltava_protocol::collect::CollectMap;

/// The settings that say how to reach Vault.
pub type Settings = BTreeMap<String, String>;

/// The settings for Vault: those of the file of `--vault-config`, and of the variables.
pub fn vault_settings(file: Option<&str>) -> Result<Settings, String> {
    let variables = std::env::vars_os()
        .filter_map(|(name, value)| Some((name.into_string().ok()?, value.into_string().ok()?)));
    let sources = Sources {
        file: file.map(Path::new),
        variables: variables.collect_map(),
        overrides: vec![],
    };
    sources.settings_without_vault().map_err(|error| error.to_string())
}

/// Reads a key file, and asks Vault once to unwrap its wrapped keys. A key that Vault does not
/// unwrap causes an error only when it is used. `settings` is called only if there are wrapped keys.
pub fn open(
    path: &str,
    settings: impl FnOnce() -> Result<Settings, String>,
) -> Result<Arc<KeyFile>, String> {
    let file = Arc::new(KeyFile::open(Path::new(path))?);
    let keys = MasterKeys::new(file.clone());
    let wrapped = keys.wrapped();
    if !wrapped.is_empty() {
        let texts: Vec<_> = wrapped.iter().map(|key| key.text.clone()).collect();
        keys.take_answers(&wrapped, wait_for(unwrap_keys(&settings()?, &texts)));
    }
    Ok(file)
}
