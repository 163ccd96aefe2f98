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

/// Whether the value of a plug-in's setting is no secret. The operator sets the reporter's `allowlist` again and again
/// unless it can read it.
pub(crate) fn is_public(name: &str) -> bool {
    name.strip_prefix(REPORTER)
        .is_some_and(|rest| matches!(rest, "allowlist" | "listener" | "listener.enable"))
}

/// Whether all plug-ins in the setting `key` have their effect on this node.
pub(crate) fn takes_effect(config: &Config, key: &str, value: &str) -> bool {
    let classes = parse_list(value);
    let is_met = |class: &String| is_built_in(key, class) || class.ends_with(".JmxReporter");
    let lacks_listener = key.ends_with("reporters") && config.metrics_listener().is_none();
    classes.iter().any(|class| is_built_in(key, class))
        && classes.iter().all(is_met)
        && !lacks_listener
}

/// Whether Strimzi's operator has written these settings.
pub fn is_from_operator(settings: &Map) -> bool {
    settings
        .get("config.providers")
        .is_some_and(|all| parse_list(all).iter().any(|it| it == SECRETS))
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

    /// `strimzi.agent.listener`: the host, empty for every address, and the port; none where it is not set.
    pub fn strimzi_agent_listener(&self) -> Option<(&str, u16)> {
        Address::of_http(self.strimzi_agent_listener_text()).map(|it| (it.host, it.port))
    }
}

/// The `metrics.prometheus.listener` that takes the place of the JMX exporter or of Strimzi's reporter, unless the
/// settings have one.
pub fn metrics_listener(settings: &Map, variables: &Map) -> Option<(&'static str, String)> {
    let of_reporter = |key: &str| settings.get(&format!("{REPORTER}{key}"));
    let address = if settings.contains_key(METRICS_LISTENER) {
        return None;
    } else if has_reporter(settings) && of_reporter("listener.enable").is_none_or(|it| is_true(it))
    {
        of_reporter("listener").map_or("http://:8080", String::as_str)
    } else if variables.get("KAFKA_JMX_EXPORTER_ENABLED").is_some_and(|it| is_true(it)) {
        ":9404"
    } else {
        return None;
    };
    Some((METRICS_LISTENER, address.to_owned()))
}

/// Adds the pod's `VLTAVA_…` variables, the metrics listener and the agent to the settings of `server.config`. `agent`
/// is `agent.config`, where the operator writes one. Returns warnings.
pub fn complete(
    settings: &mut Map,
    variables: &Map,
    agent: Option<Map>,
) -> Result<Vec<String>, String> {
    if !is_from_operator(settings) {
        return Err(format!(
            "config.providers lacks {SECRETS}: this release of Strimzi is too old, see docs/strimzi.md"
        ));
    }
    // Kafka reads no `KAFKA_…` variable as a setting in these pods.
    let mut own = variables.clone();
    own.retain(|name, _| name.starts_with("VLTAVA_"));
    let (named, mut warnings) = settings_in_container(&own, &Map::new());
    for (name, value) in named {
        let is_of_console = ["console", "registry"]
            .iter()
            .any(|listener| name.starts_with(&format!("listener.name.{listener}.")));
        if keys::find(OWN, &name).is_some() || is_of_console {
            settings.insert(name, value);
        } else {
            warnings.push(format!(
                "the variable for {name} is ignored: Kafka's own settings belong into the Kafka resource"
            ));
        }
    }
    let metrics = metrics_listener(settings, variables);
    settings.extend(metrics.map(|(name, address)| (name.to_owned(), address)));
    settings.entry("strimzi.agent.listener".to_owned()).or_insert_with(|| ":8443".to_owned());
    protect_agent(settings, &agent.map_or_else(|| usual_agent(variables), Ok)?);
    Ok(warnings)
}

/// The agent's settings in releases that have no `agent.config`.
fn usual_agent(variables: &Map) -> Result<Map, String> {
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

/// Names the agent's certificate, and the authority of its clients, as references to their Secrets.
fn protect_agent(settings: &mut Map, agent: &Map) {
    let Some(own) = agent.get("sslKeyStoreSecretName") else { return };
    let namespace = agent.get("namespace").map(|name| format!("{name}/")).unwrap_or_default();
    let secret = |name: &str, key: &str| format!("${{{SECRETS}:{namespace}{name}:{key}}}");
    let mut set = |key: &str, value: &str| {
        settings.insert(format!("listener.name.{AGENT}.ssl.{key}"), value.to_owned());
    };
    set("keystore.type", "PEM");
    set("keystore.certificate.chain", &secret(own, &format!("{own}.crt")));
    set("keystore.key", &secret(own, &format!("{own}.key")));
    if let Some(authority) = agent.get("sslTrustStoreSecretName") {
        set("client.auth", "required");
        set("truststore.type", "PEM");
        set("truststore.certificates", &secret(authority, "*.crt"));
    }
}
