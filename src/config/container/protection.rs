//! Finds a container's certificates by the conventions of each image. Explicit settings win.

use super::{Image, Map, Read, file_text};
use vltava_protocol::types::list_items;

/// Adds the TLS settings that `image` would derive from its variables and mounted files.
pub(super) fn add(
    image: Image,
    variables: &Map,
    settings: &mut Map,
    read: Read<'_>,
) -> Result<(), String> {
    if image != Image::Bitnami {
        return add_secret_files(variables, settings, read);
    }
    let protocols = protocols(settings, &[]);
    if protocols.iter().any(|(_, protocol)| protocol.ends_with("SSL")) {
        add_bitnami_certificates(variables, &protocols, settings, read)?;
    }
    Ok(())
}

/// Sets `name` unless it is set already.
pub(super) fn insert_default(
    settings: &mut Map,
    name: impl Into<String>,
    value: impl Into<String>,
) {
    settings.entry(name.into()).or_insert_with(|| value.into());
}

/// Returns the value of the variable `name`, unless it is missing or empty.
pub(super) fn non_empty<'a>(variables: &'a Map, name: &str) -> Option<&'a str> {
    variables.get(name).map(String::as_str).filter(|value| !value.is_empty())
}

/// `KAFKA_SSL_…_FILENAME` and `…_CREDENTIALS` name files of this folder.
const SECRETS: &str = "/etc/kafka/secrets";

/// Adds the key store, the trust store and their passwords, by the convention of the Apache and
/// Confluent images: variables name files in the folder [`SECRETS`]. A `…_CREDENTIALS` file holds a
/// password.
fn add_secret_files(variables: &Map, settings: &mut Map, read: Read<'_>) -> Result<(), String> {
    for (variable, key) in [
        ("KAFKA_SSL_KEYSTORE_FILENAME", "ssl.keystore.location"),
        ("KAFKA_SSL_TRUSTSTORE_FILENAME", "ssl.truststore.location"),
    ] {
        if let Some(file) = non_empty(variables, variable) {
            let path = format!("{SECRETS}/{file}");
            // Only checks that the file exists.
            read(&path).ok_or_else(|| format!("{variable}: there is no {path}"))?;
            insert_default(settings, key, path);
        }
    }

    for (variable, key) in [
        ("KAFKA_SSL_KEYSTORE_CREDENTIALS", "ssl.keystore.password"),
        ("KAFKA_SSL_KEY_CREDENTIALS", "ssl.key.password"),
        ("KAFKA_SSL_TRUSTSTORE_CREDENTIALS", "ssl.truststore.password"),
    ] {
        if let Some(file) = non_empty(variables, variable) {
            let path = format!("{SECRETS}/{file}");
            let password = read(&path).ok_or_else(|| format!("{variable}: there is no {path}"))?;
            insert_default(settings, key, file_text(&password));
        }
    }
    Ok(())
}

/// Returns the name and the security protocol, both in upper case, of each listener of this node
/// and of each listener in `others`.
pub(super) fn protocols(settings: &Map, others: &[&str]) -> Vec<(String, String)> {
    const USUAL: &str =
        "PLAINTEXT:PLAINTEXT,SSL:SSL,SASL_PLAINTEXT:SASL_PLAINTEXT,SASL_SSL:SASL_SSL";
    let map = settings.get("listener.security.protocol.map").map_or(USUAL, String::as_str);
    let listeners = settings.get("listeners").map(|list| list.to_uppercase()).unwrap_or_default();
    list_items(map)
        .filter_map(|entry| entry.rsplit_once(':'))
        .map(|(name, protocol)| (name.trim().to_uppercase(), protocol.trim().to_uppercase()))
        .filter(|(name, _)| {
            let is_local =
                list_items(&listeners).any(|listener| listener.starts_with(&format!("{name}://")));
            is_local || others.contains(&name.as_str())
        })
        .collect()
}

/// Adds the key store, the trust store and the rules for client certificates as `bitnami/kafka`
/// does. The files have fixed names, in the folder `certs` below the image's own configuration
/// folder or below the mounted one. `protocols` has the name and the security protocol of each
/// listener.
fn add_bitnami_certificates(
    variables: &Map,
    protocols: &[(String, String)],
    settings: &mut Map,
    read: Read<'_>,
) -> Result<(), String> {
    let is_pem = non_empty(variables, "KAFKA_TLS_TYPE").is_some_and(|kind| kind == "PEM");
    let ending = if is_pem { "pem" } else { "jks" };
    let folders = [Image::Bitnami.config_folder(), super::bitnami_mounted_folder(variables)]
        .map(|folder| format!("{folder}/certs"));
    let [_, mounted_folder] = &folders;
    let missing =
        |file: &str| format!("a listener has TLS, and {mounted_folder}/{file} is missing");
    // Returns the content and the path of a file in either folder.
    let read_required = |file: &str| find_file(&folders, file, read).ok_or_else(|| missing(file));

    let (truststore, truststore_path) = match non_empty(variables, "KAFKA_TLS_TRUSTSTORE_FILE") {
        Some(path) => (read(path).ok_or_else(|| missing(path))?, path.to_owned()),
        None => read_required(&format!("kafka.truststore.{ending}"))?,
    };
    let (keystore, keystore_path) = read_required(&format!("kafka.keystore.{ending}"))?;

    let kind = ending.to_uppercase();
    insert_default(settings, "ssl.keystore.type", kind.clone());
    insert_default(settings, "ssl.truststore.type", kind);
    // With PEM the key and its chain are two files, so their contents go into the settings.
    if is_pem {
        let (key, _) = read_required("kafka.keystore.key")?;
        insert_default(settings, "ssl.keystore.key", file_text(&key));
        insert_default(settings, "ssl.keystore.certificate.chain", file_text(&keystore));
        insert_default(settings, "ssl.truststore.certificates", file_text(&truststore));
    } else {
        insert_default(settings, "ssl.keystore.location", keystore_path);
        insert_default(settings, "ssl.truststore.location", truststore_path);
    }

    if let Some(password) = non_empty(variables, "KAFKA_CERTIFICATE_PASSWORD") {
        insert_default(settings, "ssl.key.password", password);
        if !is_pem {
            insert_default(settings, "ssl.keystore.password", password);
            insert_default(settings, "ssl.truststore.password", password);
        }
    }

    insert_default(
        settings,
        "ssl.client.auth",
        non_empty(variables, "KAFKA_TLS_CLIENT_AUTH").unwrap_or("required"),
    );
    for (listener, _) in protocols {
        if let Some(auth) = non_empty(variables, &format!("KAFKA_TLS_{listener}_CLIENT_AUTH")) {
            let name = format!("listener.name.{}.ssl.client.auth", listener.to_lowercase());
            insert_default(settings, name, auth);
        }
    }
    Ok(())
}

/// Returns the content and the path of `file` in the first of `folders` that has it.
fn find_file(folders: &[String], file: &str, read: Read<'_>) -> Option<(Vec<u8>, String)> {
    folders
        .iter()
        .map(|folder| format!("{folder}/{file}"))
        .find_map(|path| Some((read(&path)?, path)))
}
