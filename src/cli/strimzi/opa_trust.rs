//! The CA certificates for Open Policy Agent in a pod of Strimzi. Kafka's image makes a trust store
//! of them at its start.

use std::path::{Path, PathBuf};

use vltava_config::container::Map;
use vltava_protocol::error::Error;

/// The trust store that the operator names.
const STORE: &str = "/tmp/kafka/authz-opa.truststore.p12";
/// The mounted certificates, below Kafka's home: a folder for each Secret.
const MOUNTED: &str = "certificates/authz-opa-certs";
const PATH: &str = "opa.authorizer.truststore.path";

/// Joins the mounted certificates in one file in `temporary`, and makes the settings name that file.
pub(super) fn prepare(settings: &mut Map, home: &Path, temporary: &Path) -> Result<(), Error> {
    if settings.get(PATH).is_none_or(|path| path != STORE) {
        return Ok(());
    }

    let mut pem = Vec::new();
    for secret in entries(&home.join(MOUNTED))? {
        for file in entries(&secret)? {
            pem.extend(std::fs::read(&file).map_err(Error::io(file.display()))?);
            pem.push(b'\n');
        }
    }
    let store = temporary.join("vltava-opa-trust.pem");
    std::fs::write(&store, pem).map_err(Error::io(store.display()))?;

    settings.insert(PATH.to_owned(), store.display().to_string());
    settings.insert("opa.authorizer.truststore.type".to_owned(), "PEM".to_owned());
    settings.remove("opa.authorizer.truststore.password");
    Ok(())
}

/// The entries of a folder, without the hidden ones that Kubernetes adds to a volume.
fn entries(folder: &Path) -> Result<Vec<PathBuf>, Error> {
    let entries = std::fs::read_dir(folder)
        .and_then(Iterator::collect::<Result<Vec<_>, _>>)
        .map_err(Error::io(folder.display()))?;
    Ok(entries
        .into_iter()
        .filter(|entry| !entry.file_name().as_encoded_bytes().starts_with(b"."))
        .map(|entry| entry.path())
        .collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_mounted_certificates_replace_the_store_of_the_image() {
        let home = tempfile::tempdir().unwrap();
        let secret = home.path().join(MOUNTED).join("opa-ca-0");
        std::fs::create_dir_all(secret.join("..data")).unwrap();
        std::fs::write(secret.join("ca.crt"), "certificate").unwrap();
        let password = "opa.authorizer.truststore.password";
        let pairs = [(PATH, STORE), (password, "${strimzienv:CERTS_STORE_PASSWORD}")];
        let mut settings = Map::from(pairs.map(|(key, value)| (key.to_owned(), value.to_owned())));
        prepare(&mut settings, home.path(), home.path()).unwrap();
        assert_eq!(std::fs::read_to_string(&settings[PATH]).unwrap(), "certificate\n");
        assert!(!settings.contains_key(password));
    }
}
