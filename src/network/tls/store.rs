//! Key and trust stores, as the settings describe them: in a file, or as PEM within the settings.
//!
//! Which settings exclude each other follows Kafka. As in Java, `JKS` and `PKCS12` mean either of the two formats.

use std::path::Path;

use rustls::pki_types::{CertificateDer, PrivateKeyDer};

use super::settings::{Files, Settings};
use super::{jks, pem, pkcs12};
use vltava_protocol::encoding::decode_lossy;

#[derive(Default)]
pub(super) struct Store {
    pub(super) keys: Vec<KeyEntry>,
    pub(super) trusted: Vec<CertificateDer<'static>>,
}

/// A private key, with certificates that include its own.
pub(super) struct KeyEntry {
    pub(super) alias: String,
    pub(super) key: PrivateKeyDer<'static>,
    pub(super) certificates: Vec<CertificateDer<'static>>,
}

/// The handling of the keys in a store.
#[derive(Clone, Copy)]
pub(super) enum Keys<'a> {
    /// Keys are decrypted with one of these passwords.
    Read(&'a [&'a str]),
    /// The store is a trust store, where a key stands for its certificate.
    Skip,
}

/// Reads the keys of `ssl.keystore.…`, from the settings themselves or from a file. Returns an empty
/// list if no store is set. Settings that exclude each other are an error.
pub(super) fn key_entries(settings: &Settings, files: &mut Files) -> Result<Vec<KeyEntry>, String> {
    let kind = settings.filled("ssl.keystore.type").unwrap_or("JKS");
    let location = settings.filled("ssl.keystore.location");
    let password = settings.get("ssl.keystore.password");
    let key_password = settings.get("ssl.key.password");
    let is_pem = kind.eq_ignore_ascii_case("PEM");

    // The key and its certificates may be in the settings themselves, as PEM.
    match (settings.filled("ssl.keystore.key"), settings.filled("ssl.keystore.certificate.chain")) {
        (None, None) => {}
        (Some(_), None) => {
            return Err(
                "ssl.keystore.key is set, but ssl.keystore.certificate.chain is not".to_owned()
            );
        }
        (None, Some(_)) => {
            return Err(
                "ssl.keystore.certificate.chain is set, but ssl.keystore.key is not".to_owned()
            );
        }
        (Some(key), Some(chain)) => {
            if !is_pem {
                return Err(format!(
                    "ssl.keystore.key needs ssl.keystore.type=PEM, but the type is {kind}"
                ));
            }
            if location.is_some() {
                return Err(
                    "only one of ssl.keystore.location and ssl.keystore.key may be set".to_owned()
                );
            }
            if password.is_some() {
                return Err(no_pem_password("ssl.keystore"));
            }

            let key = pem::private_key(key, key_password)
                .map_err(|error| format!("ssl.keystore.key: {error}"))?;
            let certificates = pem::certificates(chain)
                .map_err(|error| format!("ssl.keystore.certificate.chain: {error}"))?;
            return Ok(vec![KeyEntry { alias: "kafka".to_owned(), key, certificates }]);
        }
    }

    // Otherwise they are in a file.
    let Some(location) = location else {
        return match password {
            Some(_) => {
                Err("ssl.keystore.password is set, but ssl.keystore.location is not".to_owned())
            }
            None => Ok(Vec::new()),
        };
    };

    let explain = |error| format!("ssl.keystore.location={location}: {error}");
    if is_pem {
        if password.is_some() {
            return Err(no_pem_password("ssl.keystore"));
        }
        let text = pem_text(location, files)?;
        let key = pem::private_key(&text, key_password).map_err(explain)?;
        let certificates = pem::certificates(&text).map_err(explain)?;
        return Ok(vec![KeyEntry { alias: "kafka".to_owned(), key, certificates }]);
    }

    let password =
        password.ok_or("ssl.keystore.location is set, but ssl.keystore.password is not")?;
    // A key is tried with `ssl.key.password`, and then with the password of the store.
    let passwords: Vec<&str> = key_password.into_iter().chain([password]).collect();
    let bytes = files.read("ssl.keystore.location", location)?;
    let store = read(kind, &bytes, Some(password), Keys::Read(&passwords)).map_err(explain)?;
    if store.keys.is_empty() {
        return Err(explain("there is no private key in it".to_owned()));
    }
    Ok(store.keys)
}

/// The text of a PEM key store: a file, or a folder with the two files of a Kubernetes Secret.
fn pem_text(location: &str, files: &mut Files) -> Result<String, String> {
    let mut read = |path: &str| {
        let bytes = files.read("ssl.keystore.location", path)?;
        decode_lossy(&bytes).map_err(|error| format!("ssl.keystore.location={path}: there is no private key in it, because PEM is text: {error}"))
    };
    if !Path::new(location).is_dir() {
        return read(location);
    }
    let key = read(&format!("{location}/tls.key"))?;
    Ok(format!("{key}\n{}", read(&format!("{location}/tls.crt"))?))
}

/// Reads the certificates of `ssl.truststore.…`, from the settings themselves or from a file. Returns
/// `None` if no store is set. Settings that exclude each other are an error.
pub(super) fn trusted(
    settings: &Settings,
    files: &mut Files,
) -> Result<Option<Vec<CertificateDer<'static>>>, String> {
    let kind = settings.filled("ssl.truststore.type").unwrap_or("JKS");
    let location = settings.filled("ssl.truststore.location");
    let password = settings.get("ssl.truststore.password");
    let is_pem = kind.eq_ignore_ascii_case("PEM");

    if let Some(certificates) = settings.filled("ssl.truststore.certificates") {
        if !is_pem {
            return Err(format!(
                "ssl.truststore.certificates needs ssl.truststore.type=PEM, but the type is {kind}"
            ));
        }
        if location.is_some() {
            return Err(
                "only one of ssl.truststore.location and ssl.truststore.certificates may be set"
                    .to_owned(),
            );
        }
        if password.is_some() {
            return Err(no_pem_password("ssl.truststore"));
        }
        return pem::certificates(certificates)
            .map(Some)
            .map_err(|error| format!("ssl.truststore.certificates: {error}"));
    }

    let Some(location) = location else {
        return match password {
            Some(_) => {
                Err("ssl.truststore.password is set, but ssl.truststore.location is not".to_owned())
            }
            None => Ok(None),
        };
    };
    if is_pem && password.is_some() {
        return Err(no_pem_password("ssl.truststore"));
    }

    let explain = |error| format!("ssl.truststore.location={location}: {error}");
    let bytes = files.read("ssl.truststore.location", location)?;
    if is_pem {
        let text = decode_lossy(&bytes).map_err(|error| {
            explain(format!("there is no certificate in it, because PEM is text: {error}"))
        })?;
        return pem::certificates(&text).map(Some).map_err(explain);
    }
    let store = read(kind, &bytes, password, Keys::Skip).map_err(explain)?;
    if store.trusted.is_empty() {
        return Err(explain("there is no trusted certificate in it".to_owned()));
    }
    Ok(Some(store.trusted))
}

fn no_pem_password(store: &str) -> String {
    let hint = if store == "ssl.keystore" { ", only its key (ssl.key.password)" } else { "" };
    format!("{store}.password is set, but a PEM store has no password{hint}")
}

/// Reads a store in JKS or PKCS #12. Its first bytes decide which, whatever `kind` says.
fn read(kind: &str, bytes: &[u8], password: Option<&str>, keys: Keys<'_>) -> Result<Store, String> {
    if !["JKS", "PKCS12", "P12"].iter().any(|supported| kind.eq_ignore_ascii_case(supported)) {
        return Err(format!(
            "stores of the type {kind} are not supported, only PEM, PKCS12 and JKS"
        ));
    }

    if bytes.starts_with(&jks::MAGIC) {
        jks::read(bytes, password, keys)
    } else if bytes.first() == Some(&vltava_protocol::der::SEQUENCE) {
        pkcs12::read(bytes, password, keys)
    } else if decode_lossy(bytes).is_ok_and(|text| text.contains("-----BEGIN ")) {
        Err(format!("this is a PEM file, but the store's type is {kind}: set it to PEM"))
    } else {
        Err("this is neither a PKCS12 nor a JKS key store".to_owned())
    }
}
