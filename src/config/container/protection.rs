//! Finds a container's certificates by the conventions of each image. Explicit settings win.

use super::{Image, Map, Read, text};
use vltava_protocol::types::list_items;

/// Adds the settings of TLS.
pub(super) fn add(
    image: Image,
    variables: &Map,
    settings: &mut Map,
    read: Read<'_>,
) -> Result<(), String> {
    if image != Image::Bitnami {
        return secrets(variables, settings, read);
    }
    let protocols = protocols(settings, &[]);
    if protocols.iter().any(|(_, protocol)| protocol.ends_with("SSL")) {
        certificates(variables, &protocols, settings, read)?;
    }
    Ok(())
}

pub(super) fn insert(settings: &mut Map, name: impl Into<String>, value: impl Into<String>) {
    settings.entry(name.into()).or_insert_with(|| value.into());
}

pub(super) fn value<'a>(variables: &'a Map, name: &str) -> Option<&'a str> {
    variables.get(name).map(String::as_str).filter(|value| !value.is_empty())
}

/// `KAFKA_SSL_…_FILENAME` and `…_CREDENTIALS` name files of this folder.
const SECRETS: &str = "/etc/kafka/secrets";

fn secrets(variables: &Map, settings: &mut Map, read: Read<'_>) -> Result<(), String> {
    for (variable, key) in [
        ("KAFKA_SSL_KEYSTORE_FILENAME", "ssl.keystore.location"),
        ("KAFKA_SSL_TRUSTSTORE_FILENAME", "ssl.truststore.location"),
    ] {
        if let Some(file) = value(variables, variable) {
            let path = format!("{SECRETS}/{file}");
            read(&path).ok_or_else(|| format!("{variable}: there is no {path}"))?;
            insert(settings, key, path);
        }
    }
    for (variable, key) in [
        ("KAFKA_SSL_KEYSTORE_CREDENTIALS", "ssl.keystore.password"),
        ("KAFKA_SSL_KEY_CREDENTIALS", "ssl.key.password"),
        ("KAFKA_SSL_TRUSTSTORE_CREDENTIALS", "ssl.truststore.password"),
    ] {
        if let Some(file) = value(variables, variable) {
            let path = format!("{SECRETS}/{file}");
            let password = read(&path).ok_or_else(|| format!("{variable}: there is no {path}"))?;
            insert(settings, key, text(&password));
        }
    }
    Ok(())
}

/// Each listener of this node, and each of `others`, with its protocol, in capitals.
pub(super) fn protocols(settings: &Map, others: &[&str]) -> Vec<(String, String)> {
    const USUAL: &str =
        "PLAINTEXT:PLAINTEXT,SSL:SSL,SASL_PLAINTEXT:SASL_PLAINTEXT,SASL_SSL:SASL_SSL";
    let map = settings.get("listener.security.protocol.map").map_or(USUAL, String::as_str);
    let listeners = settings.get("listeners").map(|all| all.to_uppercase()).unwrap_or_default();
    let entries = list_items(map)
        .filter_map(|entry| entry.rsplit_once(':'))
        .map(|(name, protocol)| (name.trim().to_uppercase(), protocol.trim().to_uppercase()));
    let is_used =
        |name: &str| list_items(&listeners).any(|it| it.starts_with(&format!("{name}://")));
    entries.filter(|(name, _)| is_used(name) || others.contains(&name.as_str())).collect()
}

fn certificates(
    variables: &Map,
    protocols: &[(String, String)],
    settings: &mut Map,
    read: Read<'_>,
) -> Result<(), String> {
    let is_pem = value(variables, "KAFKA_TLS_TYPE").is_some_and(|kind| kind == "PEM");
    let ending = if is_pem { "pem" } else { "jks" };
    let folders = [Image::Bitnami.own_folder(), super::bitnamis_mounted_folder(variables)]
        .map(|folder| format!("{folder}/certs"));
    let find = |file: &str| {
        let mut paths = folders.iter().map(|folder| format!("{folder}/{file}"));
        paths.find_map(|path| Some((read(&path)?, path)))
    };
    let missing = |file: &str| format!("a listener has TLS, and {}/{file} is missing", folders[1]);
    let own = |file: String| find(&file).ok_or_else(|| missing(&file));
    let trusted = match value(variables, "KAFKA_TLS_TRUSTSTORE_FILE") {
        Some(path) => (read(path).ok_or_else(|| missing(path))?, path.to_owned()),
        None => own(format!("kafka.truststore.{ending}"))?,
    };
    let keys = own(format!("kafka.keystore.{ending}"))?;
    let kind = ending.to_uppercase();
    insert(settings, "ssl.keystore.type", kind.clone());
    insert(settings, "ssl.truststore.type", kind);
    if is_pem {
        insert(settings, "ssl.keystore.key", text(&own("kafka.keystore.key".to_owned())?.0));
        insert(settings, "ssl.keystore.certificate.chain", text(&keys.0));
        insert(settings, "ssl.truststore.certificates", text(&trusted.0));
    } else {
        insert(settings, "ssl.keystore.location", keys.1);
        insert(settings, "ssl.truststore.location", trusted.1);
    }
    if let Some(password) = value(variables, "KAFKA_CERTIFICATE_PASSWORD") {
        insert(settings, "ssl.key.password", password);
        if !is_pem {
            insert(settings, "ssl.keystore.password", password);
            insert(settings, "ssl.truststore.password", password);
        }
    }
    insert(
        settings,
        "ssl.client.auth",
        value(variables, "KAFKA_TLS_CLIENT_AUTH").unwrap_or("required"),
    );
    for (listener, _) in protocols {
        if let Some(auth) = value(variables, &format!("KAFKA_TLS_{listener}_CLIENT_AUTH")) {
            let name = format!("listener.name.{}.ssl.client.auth", listener.to_lowercase());
            insert(settings, name, auth);
        }
    }
    Ok(())
}
