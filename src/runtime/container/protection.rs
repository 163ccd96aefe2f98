//! Certificates and users of a container, found by the rules of each image. Settings that are given win.

use super::{Image, Map, Read, Start, text};

/// Adds the settings that protect the listeners.
pub(super) fn add(
    image: Image,
    variables: &Map,
    start: &mut Start,
    read: Read<'_>,
) -> Result<(), String> {
    if image != Image::Bitnami {
        return secrets(variables, &mut start.settings, read);
    }
    let protocols = protocols(&start.settings);
    if protocols.iter().any(|(_, protocol)| protocol.ends_with("SSL")) {
        certificates(variables, &protocols, &mut start.settings, read)?;
    }
    if protocols.iter().any(|(_, protocol)| protocol.starts_with("SASL")) {
        logins(variables, &protocols, start, read)?;
    }
    Ok(())
}

fn insert(settings: &mut Map, name: impl Into<String>, value: impl Into<String>) {
    settings.entry(name.into()).or_insert_with(|| value.into());
}

fn value<'a>(variables: &'a Map, name: &str) -> Option<&'a str> {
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

/// The folder for files of the user's own in `bitnami/kafka`.
pub(super) fn mounted_folder(variables: &Map) -> &str {
    value(variables, "KAFKA_MOUNTED_CONF_DIR").unwrap_or("/bitnami/kafka/config")
}

const OWN_FOLDER: &str = "/opt/bitnami/kafka/config";

/// Each listener with its protocol, in capitals.
fn protocols(settings: &Map) -> Vec<(String, String)> {
    const USUAL: &str =
        "PLAINTEXT:PLAINTEXT,SSL:SSL,SASL_PLAINTEXT:SASL_PLAINTEXT,SASL_SSL:SASL_SSL";
    let map = settings.get("listener.security.protocol.map").map_or(USUAL, String::as_str);
    let listeners = settings.get("listeners").map(|all| all.to_uppercase()).unwrap_or_default();
    let entries = map.split(',').filter_map(|entry| entry.trim().split_once(':'));
    let entries = entries.map(|(name, protocol)| (name.to_uppercase(), protocol.to_uppercase()));
    let is_used =
        |name: &str| listeners.split(',').any(|it| it.trim().starts_with(&format!("{name}://")));
    entries.filter(|(name, _)| is_used(name)).collect()
}

fn certificates(
    variables: &Map,
    protocols: &[(String, String)],
    settings: &mut Map,
    read: Read<'_>,
) -> Result<(), String> {
    let is_pem = value(variables, "KAFKA_TLS_TYPE").is_some_and(|kind| kind == "PEM");
    let ending = if is_pem { "pem" } else { "jks" };
    let folders = [OWN_FOLDER, mounted_folder(variables)].map(|folder| format!("{folder}/certs"));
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

/// A user with a password.
type User = (String, String);

/// The user by whom nodes log in to each other, if there is a password.
fn node_user(variables: &Map, role: &str, usual: &str) -> Option<User> {
    let password = value(variables, &format!("KAFKA_{role}_PASSWORD"))?;
    let name = value(variables, &format!("KAFKA_{role}_USER")).unwrap_or(usual);
    Some((name.to_owned(), password.to_owned()))
}

fn clients(variables: &Map) -> Result<Vec<User>, String> {
    let list = |name: &str| {
        let all = value(variables, name).unwrap_or_default().split([',', ';']).map(str::trim);
        all.filter(|one| !one.is_empty()).map(str::to_owned).collect::<Vec<_>>()
    };
    let (names, passwords) = (list("KAFKA_CLIENT_USERS"), list("KAFKA_CLIENT_PASSWORDS"));
    if names.len() != passwords.len() {
        let (names, passwords) = (names.len(), passwords.len());
        return Err(format!(
            "KAFKA_CLIENT_USERS has {names} users, and KAFKA_CLIENT_PASSWORDS {passwords} passwords"
        ));
    }
    Ok(names.into_iter().zip(passwords).collect())
}

fn logins(
    variables: &Map,
    protocols: &[(String, String)],
    start: &mut Start,
    read: Read<'_>,
) -> Result<(), String> {
    const ALL: &str = "PLAIN,SCRAM-SHA-256,SCRAM-SHA-512";
    let settings = &mut start.settings;
    insert(settings, "sasl.enabled.mechanisms", ALL);
    let text = |settings: &Map, name: &str| settings.get(name).cloned().unwrap_or_default();
    let enabled = text(settings, "sasl.enabled.mechanisms");
    let enabled: Vec<&str> = enabled.split(',').map(str::trim).collect();
    let clients = clients(variables)?;
    let between_brokers = node_user(variables, "INTER_BROKER", "user");
    let to_controllers = node_user(variables, "CONTROLLER", "controller_user");
    let (brokers, controllers) =
        (text(settings, "inter.broker.listener.name"), text(settings, "controller.listener.names"));
    let has_file = read(&format!("{OWN_FOLDER}/kafka_jaas.conf")).is_some();
    for (listener, _) in protocols.iter().filter(|(_, protocol)| protocol.starts_with("SASL")) {
        let prefix = format!("listener.name.{}", listener.to_lowercase());
        let is_controllers =
            controllers.split(',').any(|it| it.trim().eq_ignore_ascii_case(listener));
        let own = match (is_controllers, listener.eq_ignore_ascii_case(&brokers)) {
            (true, _) => to_controllers.as_ref(),
            (false, true) => between_brokers.as_ref(),
            (false, false) => None,
        };
        let only = text(settings, "sasl.mechanism.controller.protocol");
        let mechanisms = if is_controllers && !only.is_empty() {
            insert(settings, format!("{prefix}.sasl.enabled.mechanisms"), only.clone());
            vec![&*only]
        } else {
            enabled.clone()
        };
        for mechanism in mechanisms.into_iter().filter(|_| !has_file) {
            let users = if is_controllers { &[][..] } else { &clients[..] };
            if let Some(module) = module(mechanism, own, users) {
                let name = format!("{prefix}.{}.sasl.jaas.config", mechanism.to_lowercase());
                insert(settings, name, module);
            }
        }
    }
    for mechanism in enabled.iter().filter(|name| name.starts_with("SCRAM")) {
        for (name, password) in clients.iter().chain(&between_brokers).chain(&to_controllers) {
            start.users.push(format!("{mechanism}=[name={name},password={password}]"));
        }
    }
    Ok(())
}

/// The login module of a mechanism: the node's own user, and for PLAIN all that may log in.
fn module(mechanism: &str, own: Option<&User>, users: &[User]) -> Option<String> {
    const PACKAGE: &str = "org.apache.kafka.common.security";
    let class = match mechanism {
        "PLAIN" => "plain.PlainLoginModule",
        name if name.starts_with("SCRAM") => "scram.ScramLoginModule",
        _ => return None,
    };
    let quoted = |text: &str| format!("\"{}\"", text.replace('\\', "\\\\").replace('"', "\\\""));
    let mut module = format!("{PACKAGE}.{class} required");
    if let Some((name, password)) = own {
        module += &format!(" username={} password={}", quoted(name), quoted(password));
    }
    if mechanism == "PLAIN" {
        for (name, password) in users.iter().chain(own) {
            module += &format!(" user_{name}={}", quoted(password));
        }
    }
    Some(module + ";")
}
