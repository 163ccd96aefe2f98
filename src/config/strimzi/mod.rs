//! Strimzi: the settings of a node in one of its pods, and those of its plug-ins that are built in. Pure.
//!
//! The operator compares each of Kafka's settings, as the node describes it, with the file that it wrote, and restarts
//! the node if they differ. So [`complete`] adds only settings that Kafka does not know, and changes none of the file.
//!
//! `loggers` reads `log4j2.properties`, and `quotas` the settings of the quota plug-in.

mod loggers;
mod quotas;
#[cfg(test)]
mod tests;

pub use loggers::log_levels;
pub use quotas::{FreeSpace, StaticQuotas};

use crate::container::Map;
use crate::keys::{self, OWN};
use crate::server::Config;
use crate::{is_true, parse_list, settings_in_container};
use vltava_protocol::types::Address;

/// The class that checks tokens in Strimzi's OAuth plug-in.
pub const OAUTH_HANDLER: &str =
    "io.strimzi.kafka.oauth.server.JaasServerOauthValidatorCallbackHandler";
/// The listener whose `ssl.…` settings the agent uses.
pub const AGENT: &str = "strimzi-agent";
/// The name that the operator gives to the provider of Secrets.
const SECRETS: &str = "strimzisecrets";
const QUOTA_CALLBACK: &str = "io.strimzi.kafka.quotas.StaticQuotaCallback";
const REPORTER_PACKAGE: &str = "io.strimzi.kafka.metrics.";
/// The prefix of the settings of Strimzi's metrics reporter.
const REPORTER: &str = "prometheus.metrics.reporter.";
const METRICS_LISTENER: &str = "metrics.prometheus.listener";

/// Whether `class`, as a value of the setting `key`, is one of Strimzi's plug-ins that are built in.
pub fn is_built_in(key: &str, class: &str) -> bool {
    match key {
        "client.quota.callback.class" => class == QUOTA_CALLBACK,
        // It keeps the token beside the name, which only Strimzi's authorizer needs.
        "principal.builder.class" => {
            class == "io.strimzi.kafka.oauth.server.OAuthKafkaPrincipalBuilder"
        }
        "sasl.server.callback.handler.class" => class == OAUTH_HANDLER,
        "metric.reporters" | "kafka.metrics.reporters" => class.starts_with(REPORTER_PACKAGE),
        _ => false,
    }
}

/// Whether `name` is a setting of a built-in plug-in.
pub(crate) fn is_setting(name: &str) -> bool {
    name.starts_with(REPORTER) || quotas::is_setting(name)
}

/// Whether `name` is a plug-in setting whose value may be shown to clients.
///
/// The operator sets the reporter's `allowlist` again and again unless it can read the value.
pub(crate) fn is_public(name: &str) -> bool {
    name.strip_prefix(REPORTER)
        .is_some_and(|rest| matches!(rest, "allowlist" | "listener" | "listener.enable"))
}

/// Whether the plug-in classes in `value`, the value of the setting `key`, all work on this node,
/// and at least one of them is a built-in Strimzi plug-in.
pub(crate) fn takes_effect(config: &Config, key: &str, value: &str) -> bool {
    let classes = parse_list(value);
    let has_built_in = classes.iter().any(|class| is_built_in(key, class));
    let are_all_supported =
        classes.iter().all(|class| is_built_in(key, class) || class.ends_with(".JmxReporter"));
    let lacks_listener = key.ends_with("reporters") && config.metrics_listener().is_none();
    has_built_in && are_all_supported && !lacks_listener
}

/// Whether Strimzi's operator has written these settings.
pub fn is_from_operator(settings: &Map) -> bool {
    settings
        .get("config.providers")
        .is_some_and(|providers| parse_list(providers).iter().any(|name| name == SECRETS))
}

fn has_reporter(settings: &Map) -> bool {
    let classes = parse_list(settings.get("metric.reporters").map_or("", String::as_str));
    classes.iter().any(|class| class.starts_with(REPORTER_PACKAGE))
}

impl Config {
    /// Whether the settings name Strimzi's metrics reporter, so that scrapers expect its names.
    pub fn has_strimzi_reporter(&self) -> bool {
        has_reporter(self.originals())
    }

    /// Returns the host and the port of `strimzi.agent.listener`, if it is set. An empty host means
    /// every address.
    pub fn strimzi_agent_listener(&self) -> Option<(&str, u16)> {
        Address::parse_http(self.strimzi_agent_listener_text())
            .map(|address| (address.host, address.port))
    }
}

/// Returns the name and the value of the setting `metrics.prometheus.listener` that takes the place
/// of Strimzi's reporter or of the JMX exporter.
///
/// Returns `None` if the setting is there already, or if neither of the two would listen.
pub fn metrics_listener(settings: &Map, variables: &Map) -> Option<(&'static str, String)> {
    if settings.contains_key(METRICS_LISTENER) {
        return None;
    }

    let reporter_setting = |key: &str| settings.get(&format!("{REPORTER}{key}"));
    let reporter_listens = has_reporter(settings)
        && reporter_setting("listener.enable").is_none_or(|value| is_true(value));
    let address = if reporter_listens {
        reporter_setting("listener").map_or("http://:8080", String::as_str)
    } else if variables.get("KAFKA_JMX_EXPORTER_ENABLED").is_some_and(|value| is_true(value)) {
        ":9404"
    } else {
        return None;
    };
    Some((METRICS_LISTENER, address.to_owned()))
}

/// Adds the pod's `VLTAVA_…` variables, the metrics listener and the agent's listener to `settings`,
/// the content of `server.config`. Returns warnings for the operator.
///
/// `agent` is the content of `agent.config`, if this release of Strimzi writes that file.
pub fn complete(
    settings: &mut Map,
    variables: &Map,
    agent: Option<Map>,
) -> Result<Vec<String>, String> {
    // The file of a supported operator always lists its provider of Secrets.
    if !is_from_operator(settings) {
        return Err(format!(
            "config.providers lacks {SECRETS}: this release of Strimzi is too old, see docs/start/strimzi.md"
        ));
    }

    // Kafka reads no `KAFKA_…` variable as a setting in these pods, so only `VLTAVA_…` counts. Even
    // those may set only Vltava's own keys: if one of Kafka's differed from the file, the operator
    // would restart the node.
    let mut vltava_variables = variables.clone();
    vltava_variables.retain(|name, _| name.starts_with("VLTAVA_"));
    let no_file = Map::new();
    let (from_variables, mut warnings) = settings_in_container(&vltava_variables, &no_file);
    for (name, value) in from_variables {
        let is_http_listener_setting = ["console", "registry"]
            .iter()
            .any(|listener| name.starts_with(&format!("listener.name.{listener}.")));
        if keys::find(OWN, &name).is_some() || is_http_listener_setting {
            settings.insert(name, value);
        } else {
            warnings.push(format!(
                "the variable for {name} is ignored: put Kafka's own settings in the Kafka \
                 resource"
            ));
        }
    }

    if let Some((name, address)) = metrics_listener(settings, variables) {
        settings.insert(name.to_owned(), address);
    }

    // Strimzi's operator asks an agent in each pod for the node's state.
    settings.entry("strimzi.agent.listener".to_owned()).or_insert_with(|| ":8443".to_owned());
    let agent = match agent {
        Some(agent) => agent,
        None => default_agent_config(variables)?,
    };
    add_agent_tls(settings, &agent);
    Ok(warnings)
}

/// Returns the agent's settings for releases of Strimzi that have no `agent.config`.
fn default_agent_config(variables: &Map) -> Result<Map, String> {
    let variable = |name: &str| {
        variables
            .get(name)
            .ok_or_else(|| format!("the variable {name} is missing: is this a pod of Strimzi?"))
    };
    Ok(Map::from([
        ("sslKeyStoreSecretName".to_owned(), variable("HOSTNAME")?.clone()),
        (
            "sslTrustStoreSecretName".to_owned(),
            format!("{}-cluster-ca-cert", variable("KAFKA_CLUSTER_NAME")?),
        ),
    ]))
}

/// Sets the agent's certificate, and the CA of its clients, as references to their Secrets.
fn add_agent_tls(settings: &mut Map, agent: &Map) {
    let Some(keystore) = agent.get("sslKeyStoreSecretName") else { return };
    let namespace = agent.get("namespace").map(|name| format!("{name}/")).unwrap_or_default();
    let secret = |name: &str, key: &str| format!("${{{SECRETS}:{namespace}{name}:{key}}}");
    let mut set = |key: &str, value: &str| {
        settings.insert(format!("listener.name.{AGENT}.ssl.{key}"), value.to_owned());
    };

    set("keystore.type", "PEM");
    set("keystore.certificate.chain", &secret(keystore, &format!("{keystore}.crt")));
    set("keystore.key", &secret(keystore, &format!("{keystore}.key")));
    if let Some(authority) = agent.get("sslTrustStoreSecretName") {
        set("client.auth", "required");
        set("truststore.type", "PEM");
        set("truststore.certificates", &secret(authority, "*.crt"));
    }
}
