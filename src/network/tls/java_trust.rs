//! The trust store named by the system property `javax.net.ssl.trustStore`. Java uses it wherever no setting names
//! another.

use std::path::Path;

use rustls::pki_types::CertificateDer;

use super::settings::{Files, Settings};
use super::{Lookup, store};

const SWITCH: &str = "javax.net.ssl.trustStore";

/// The certificates of the store that `javax.net.ssl.trustStore` names. None if it is unset or the file is missing.
pub(super) fn trusted(
    switch: Lookup<'_>,
    files: &mut Files,
) -> Result<Option<Vec<CertificateDer<'static>>>, String> {
    let Some(path) = switch(SWITCH) else { return Ok(None) };
    if !Path::new(&path).is_file() {
        tracing::warn!(
            "-D{SWITCH}={path} is not a file; trusting the system's authorities instead"
        );
        return Ok(None);
    }
    let settings = Settings::new(&|key| match key {
        "ssl.truststore.location" => Some(path.clone()),
        "ssl.truststore.type" => switch("javax.net.ssl.trustStoreType"),
        "ssl.truststore.password" => switch("javax.net.ssl.trustStorePassword"),
        _ => None,
    });
    store::trusted(&settings, files).map_err(|error| format!("-D{SWITCH}: {error}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_store_of_java_is_read_if_it_is_there() {
        let folder = tempfile::tempdir().expect("a folder");
        let path = folder.path().join("trust.jks").display().to_string();
        let read =
            || trusted(&|name| (name == SWITCH).then(|| path.clone()), &mut Files::default());
        assert_eq!(read(), Ok(None));
        std::fs::write(&path, include_bytes!("tests/stores/java-trust.jks")).expect("written");
        assert!(read().expect("it is a store").is_some_and(|all| !all.is_empty()));
        std::fs::write(&path, "nothing").expect("written");
        assert!(read().expect_err("it is no store").contains(SWITCH));
    }
}
