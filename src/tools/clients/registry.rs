//! The client of a schema registry, with the properties of Confluent's client.

use std::collections::BTreeMap;
use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde_json::Value;

use super::client_config::{config_exception, is_known, with_references_resolved};
use crate::options::Exception;
use crate::tool::{Properties, property};
use vltava_network::http::{Endpoint, Message, TIMEOUT, Url, unescaped};
use vltava_protocol::collect::CollectMap;
use vltava_protocol::types::list_items;
use vltava_schemas::Format;
use vltava_schemas::catalog::{self, Cache, Catalog, Refusal, Source};

/// The property with the addresses of the registry.
pub const URL: &str = "schema.registry.url";
/// The registry of `vltava dev`, and the default of Confluent's tools.
pub(super) const DEFAULT_URL: &str = "http://localhost:8081";
/// The prefix of settings for the registry among those for the cluster.
const PREFIX: &str = "schema.registry.";
const MEDIA_TYPE: &str = "application/vnd.schemaregistry.v1+json";
const ANSWER_BYTES_MAX: usize = 256 << 20;
const ANSWER_WAIT: Duration = Duration::from_secs(60);
/// The backoffs in ms before all registry addresses are tried again. The registry may be electing its writer.
const PAUSES_MS: [u64; 3] = [200, 1_000, 3_000];

/// A client of a schema registry with one or more servers.
pub struct Registry {
    /// The servers in the order in which they are tried, each with its header `Authorization`.
    servers: Vec<(Endpoint, Option<String>)>,
}

/// A catalog of the schemas in the registry that these properties name.
pub fn catalog(properties: &Properties) -> Result<Catalog<Registry>, Exception> {
    let properties = with_references_resolved(properties)?.into_iter().collect();
    let registry = Registry::new(&properties).map_err(config_exception)?;
    Ok(Catalog::new(registry, Cache::default()))
}

/// Whether the client of a registry has this setting.
pub(crate) fn has(name: &str) -> bool {
    const LOGIN: [&str; 4] = [
        "basic.auth.credentials.source",
        "basic.auth.user.info",
        "bearer.auth.credentials.source",
        "bearer.auth.token",
    ];
    match name.strip_prefix(PREFIX) {
        Some(rest) => {
            rest == "url" || LOGIN.contains(&rest) || (rest.starts_with("ssl.") && is_known(rest))
        }
        None => LOGIN.contains(&name),
    }
}

/// Checks the value of one such setting. Those of TLS are checked when they are used.
pub(crate) fn check(name: &str, value: &str) -> Result<(), String> {
    let properties = vec![(name.to_owned(), value.to_owned())];
    let is_address = |text: &str| Url::parse(&without_user(text).0).is_some();
    if name == URL && (value.is_empty() || !list_items(value).all(is_address)) {
        return Err(no_addresses());
    }
    authorization(&properties).map(drop)
}

fn no_addresses() -> String {
    format!("{URL} needs addresses such as {DEFAULT_URL}, with commas in between")
}

/// Whether these properties name a registry.
pub fn is_named(properties: &Properties) -> bool {
    properties.iter().any(|(name, value)| name.ends_with(URL) && !value.is_empty())
}

/// Picks from a client's properties those that are for the registry.
pub(crate) fn registry_properties(properties: &Properties) -> Properties {
    properties
        .iter()
        .filter(|(name, _)| has(name) || name.starts_with("config.providers"))
        .cloned()
        .collect()
}

/// A list of addresses without their users and passwords.
pub(crate) fn without_users(addresses: &str) -> String {
    list_items(addresses).map(|address| without_user(address).0).collect::<Vec<_>>().join(",")
}

/// The prefix of Confluent's class names for a format.
pub const fn class_prefix(format: Format) -> &'static str {
    match format {
        Format::Avro => "Avro",
        Format::Protobuf => "Protobuf",
        Format::Json => "JsonSchema",
    }
}

/// Returns the format of one of Confluent's classes, such as `AvroMessageReader`. `ending` is the
/// part of its name after the format. The package is optional.
pub fn format_of(class: &str, ending: &str) -> Option<Format> {
    let prefix = class.trim().rsplit('.').next()?.strip_suffix(ending)?;
    [Format::Avro, Format::Protobuf, Format::Json]
        .into_iter()
        .find(|format| class_prefix(*format) == prefix)
}

/// The exception for a record that cannot be written or read with its schema.
pub fn serialization(message: String) -> Exception {
    Exception::new("org.apache.kafka.common.errors.SerializationException", message)
}

impl Registry {
    fn new(properties: &Properties) -> Result<Self, String> {
        let tls: BTreeMap<_, _> = properties
            .iter()
            .filter_map(|(name, value)| {
                Some((name.strip_prefix(PREFIX)?.to_owned(), value.clone()))
            })
            .collect_map();
        let login = authorization(properties)?;

        let mut servers = Vec::new();
        for text in list_items(property(properties, URL).unwrap_or(DEFAULT_URL)) {
            let (text, user) = without_user(text);
            let endpoint = Endpoint::new(Url::parse(&text).ok_or_else(no_addresses)?, &tls)?;
            // A login in the properties wins over one in the address.
            let endpoint = endpoint.for_logins().keeping_connections();
            servers.push((endpoint, login.clone().or(user.as_deref().map(basic))));
        }
        if servers.is_empty() { Err(no_addresses()) } else { Ok(Self { servers }) }
    }

    /// Sends a request to each server in turn, until one answers without a server error. If none
    /// does, returns the last error, whose status is 0 if the server was not reached.
    async fn try_each_server(
        &self,
        method: &str,
        target: &str,
        body: Option<&Value>,
    ) -> Result<Value, Refusal> {
        let mut outcome = Err(Refusal::invalid("the registry has no address"));
        for (endpoint, authorization) in &self.servers {
            let mut headers = vec![("Accept", MEDIA_TYPE), ("Content-Type", MEDIA_TYPE)];
            // Tell the registry that this client tolerates fields that it does not know.
            headers.push(("Confluent-Accept-Unknown-Properties", "true"));
            if let Some(value) = authorization {
                headers.push(("Authorization", value.as_str()));
            }
            let message = Message {
                method,
                path: &format!("{}{target}", endpoint.url.path().trim_end_matches('/')),
                headers: &headers,
                body: body.map(|body| body.to_string().into()),
                answer_max: ANSWER_BYTES_MAX,
            };

            // A request that fails on a kept connection is repeated, which the deletion of a schema must not be.
            if method == "DELETE" && !target.starts_with("/mode/") {
                endpoint.close_connections();
            }
            outcome = match endpoint.call(&message, [TIMEOUT, ANSWER_WAIT]).await {
                Ok(response) => catalog::answer(response.status, &response.body),
                Err(error) => {
                    let hint = if error.why.contains("certificate") {
                        ". Its settings for TLS begin with schema.registry.ssl."
                    } else {
                        ""
                    };
                    let origin = endpoint.url.origin();
                    let message =
                        format!("the registry at {origin} does not answer: {error}{hint}");
                    Err(Refusal { status: 0, message })
                }
            };
            let has_server_failed = matches!(outcome, Err(Refusal { status: 0 | 500.., .. }));
            if !has_server_failed {
                break;
            }
        }
        outcome
    }
}

impl Source for Registry {
    async fn call(
        &self,
        method: &str,
        target: &str,
        body: Option<&Value>,
    ) -> Result<Value, Refusal> {
        // DELETE is not retried: repeating the deletion of the latest version would delete another.
        let pauses_ms: &[u64] = if method == "DELETE" { &[] } else { &PAUSES_MS };
        let mut pauses = pauses_ms.iter().copied();
        loop {
            let outcome = self.try_each_server(method, target, body).await;
            match (&outcome, pauses.next()) {
                (Err(Refusal { status: 500 | 503 | 504, .. }), Some(pause)) => {
                    tokio::time::sleep(Duration::from_millis(pause)).await;
                }
                _ => return outcome,
            }
        }
    }

    async fn compute<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, Refusal> {
        Ok(work())
    }
}

/// The header `Authorization` for the log-in that the properties name.
fn authorization(properties: &Properties) -> Result<Option<String>, String> {
    let get = |name: &str| {
        let value = property(properties, &format!("{PREFIX}{name}")).or(property(properties, name));
        value.map(str::trim).filter(|value| !value.is_empty())
    };

    for (name, supported) in [
        ("basic.auth.credentials.source", &["USER_INFO", "URL"][..]),
        ("bearer.auth.credentials.source", &["STATIC_TOKEN"]),
    ] {
        if let Some(source) =
            get(name).filter(|source| !supported.contains(&&*source.to_uppercase()))
        {
            return Err(format!(
                "{name}={source} is not supported: use {}",
                supported.join(" or ")
            ));
        }
    }

    let bearer = get("bearer.auth.token").map(|token| format!("Bearer {token}"));
    Ok(bearer.or(get("basic.auth.user.info").map(basic)))
}

/// The value of the header `Authorization` for a login, which is given as `USER:PASSWORD`.
pub fn basic(user_and_password: &str) -> String {
    format!("Basic {}", STANDARD.encode(user_and_password))
}

/// Splits a URL into the URL without `USER:PASSWORD@`, and the `USER:PASSWORD` if there is one.
pub fn without_user(address: &str) -> (String, Option<String>) {
    if let Some((protocol, rest)) = address.split_once("://")
        && let Some((user, location)) = rest.rsplit_once('@')
    {
        return (format!("{protocol}://{location}"), Some(unescaped(user)));
    }
    (address.to_owned(), None)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn log_ins(pairs: &[(&str, &str)]) -> Result<Vec<Option<String>>, String> {
        let properties =
            pairs.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned()));
        let servers = Registry::new(&properties.collect())?.servers;
        Ok(servers.into_iter().map(|(_, authorization)| authorization).collect())
    }

    #[test]
    fn log_ins_come_from_properties_or_from_the_address() {
        let two = (URL, "http://a:p%40ss@one.test, http://two.test:8081/");
        assert_eq!(log_ins(&[two]), Ok(vec![Some(basic("a:p@ss")), None]));
        let user = ("schema.registry.basic.auth.user.info", "b:c");
        assert_eq!(log_ins(&[two, user]), Ok(vec![Some("Basic Yjpj".to_owned()); 2]));
        assert_eq!(log_ins(&[("bearer.auth.token", "t ")]), Ok(vec![Some("Bearer t".to_owned())]));
        let inherited = log_ins(&[("basic.auth.credentials.source", "SASL_INHERIT")]);
        assert!(inherited.expect_err("it is not supported").contains("USER_INFO"));
        assert!(
            !log_ins(&[(URL, "a:secret@one.test")]).expect_err("no protocol").contains("secret")
        );
    }

    #[test]
    fn classes_name_their_format() {
        let class = "io.confluent.kafka.formatter.json.JsonSchemaMessageReader";
        assert_eq!(format_of(class, "MessageReader"), Some(Format::Json));
        assert_eq!(format_of("org.apache.kafka.tools.LineMessageReader", "MessageReader"), None);
    }
}
