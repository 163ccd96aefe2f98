//! Security settings: refuses those that cannot be satisfied, so that no node is less protected than its configuration
//! says, and warns of those that protect nothing. Files and secrets are read later, by `security`.

use super::{Checked, demand, require};
use crate::server::Config;
use crate::strimzi::{self, StaticQuotas};
use vltava_protocol::principal::is_group_or_role;
use vltava_protocol::types::list_items;

/// Refuses security settings that cannot be satisfied.
pub(super) fn check(config: &Config) -> Checked {
    check_inter_broker_login(config)?;
    check_authorizer(config)?;

    for (key, class) in [
        ("create.topic.policy.class.name", config.create_topic_policy_class_name()),
        ("alter.config.policy.class.name", config.alter_config_policy_class_name()),
        ("client.quota.callback.class", config.client_quota_callback_class()),
    ] {
        let class = class.unwrap_or_default();
        let advice = if key.contains(".policy.") {
            ", and write its conditions as topic.rule.NAME"
        } else {
            ""
        };
        demand(
            class.is_empty() || strimzi::is_built_in(key, class),
            format!("{key}={class} is not supported yet: leave {key} out{advice}"),
        )?;
    }

    StaticQuotas::parse(config).map(drop)
}

/// Checks that the inter-broker listener accepts the mechanism with which brokers log in.
fn check_inter_broker_login(config: &Config) -> Checked {
    let listener = config.inter_broker_listener_name();
    let has_sasl = config.security_protocol(&listener).is_some_and(|protocol| protocol.has_sasl());
    let enabled =
        config.listener_setting(&listener, None, "sasl.enabled.mechanisms").unwrap_or_default();
    let mechanism = config.sasl_mechanism_inter_broker_protocol();
    require(
        !config.is_broker() || !has_sasl || list_items(&enabled).any(|name| name == mechanism),
        "Brokers could not log in to each other: sasl.enabled.mechanisms lacks the value of \
         sasl.mechanism.inter.broker.protocol",
    )
}

const STANDARD_AUTHORIZER: &str = "org.apache.kafka.metadata.authorizer.StandardAuthorizer";
/// The class of Open Policy Agent's plug-in for Kafka, which is built in.
pub const OPA_AUTHORIZER: &str = "org.openpolicyagent.kafka.OpaAuthorizer";

/// Checks that the authorizer is a built-in one (Kafka's standard one, or Open Policy Agent), and
/// has the settings that it needs. `demand` fails with its message unless its condition holds.
fn check_authorizer(config: &Config) -> Checked {
    let class = config.authorizer_class_name();
    demand(
        class.is_empty() || class == STANDARD_AUTHORIZER || config.has_opa(),
        format!(
            "authorizer.class.name={class} is not supported: only {STANDARD_AUTHORIZER} and {OPA_AUTHORIZER} are"
        ),
    )?;
    demand(
        !config.has_opa() || !config.opa_authorizer_url().is_empty(),
        format!("authorizer.class.name={OPA_AUTHORIZER} needs opa.authorizer.url"),
    )?;
    demand(
        config.has_authorizer() || !config.authorizer_groups_enable(),
        format!("authorizer.groups.enable=true needs authorizer.class.name={STANDARD_AUTHORIZER}"),
    )?;

    if !config.has_authorizer() {
        return Ok(());
    }
    for user in config.super_users() {
        demand(
            user.contains(':'),
            format!("super.users: {user} is not a principal such as User:alice"),
        )?;
    }
    Ok(())
}

/// Returns warnings about security settings that protect nothing, or are risky.
pub(super) fn warnings(config: &Config) -> impl Iterator<Item = String> {
    // These have no effect without a listener of their protocol. Kafka ignores them too.
    const ONLY_WITH: [(&str, &str); 6] = [
        ("sasl.enabled.mechanisms", "SASL"),
        ("sasl.mechanism.inter.broker.protocol", "SASL"),
        ("sasl.mechanism.controller.protocol", "SASL"),
        ("ssl.client.auth", "SSL"),
        ("ssl.keystore.location", "SSL"),
        ("ssl.truststore.location", "SSL"),
    ];

    ONLY_WITH
        .into_iter()
        .filter(|(key, _)| {
            config.originals().get(*key).is_some_and(|value| !value.trim().is_empty())
        })
        .filter(|(_, protocol)| !has_listener_with(config, protocol))
        .map(|(key, protocol)| format!("{key} secures nothing: no listener speaks {protocol}"))
        .chain(group_warnings(config))
        .chain(opa_warnings(config).into_iter().map(str::to_owned))
}

/// Whether any listener speaks `protocol`, which is `SASL` or `SSL`.
fn has_listener_with(config: &Config, protocol: &str) -> bool {
    config.listeners().iter().any(|listener| match protocol {
        "SASL" => listener.security_protocol.has_sasl(),
        _ => listener.security_protocol.has_tls(),
    })
}

/// Returns warnings about Open Policy Agent settings that are risky, or do nothing.
fn opa_warnings(config: &Config) -> Vec<&'static str> {
    if !config.has_opa() {
        if config.opa_authorizer_url().is_empty() {
            return Vec::new();
        }
        return vec![
            "opa.authorizer.url has no effect: authorizer.class.name does not name Open Policy Agent",
        ];
    }

    let is_cached = config.opa_authorizer_cache_expire_after_seconds() > 0
        && config.opa_authorizer_cache_maximum_size() > 0;
    let candidates = [
        (
            config.super_users().next().is_none(),
            "super.users should name the nodes' principal: otherwise the cluster does not start while Open Policy \
             Agent is away",
        ),
        (
            config.opa_authorizer_allow_on_error(),
            "opa.authorizer.allow.on.error=true lets every client do everything while Open Policy Agent is away",
        ),
        (
            !is_cached,
            "opa.authorizer.cache: without a cache every request waits for Open Policy Agent",
        ),
        (
            config.allow_everyone_if_no_acl_found(),
            "allow.everyone.if.no.acl.found has no effect: Open Policy Agent decides",
        ),
    ];
    candidates.into_iter().filter_map(|(applies, why)| applies.then_some(why)).collect()
}

/// Returns warnings about settings for user groups that do not do what they seem to.
fn group_warnings(config: &Config) -> Vec<String> {
    if config.authorizer_groups_enable() {
        return config
            .super_users()
            .filter(|user| is_group_or_role(user))
            .map(|user| format!("super.users takes only users: {user} gives its members nothing"))
            .collect();
    }

    let group_sources = ["sasl.oauthbearer.groups.claim.name", "ssl.groups.attribute"];
    config
        .originals()
        .keys()
        .filter(|name| group_sources.iter().any(|key| name.ends_with(key)))
        .map(|name| format!("{name} changes no permission without authorizer.groups.enable=true"))
        .collect()
}
