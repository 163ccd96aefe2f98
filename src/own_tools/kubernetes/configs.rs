//! Builds the configuration of a pool as its nodes will, and so finds one that they would refuse. Pure.
//!
//! A Job has neither the nodes' Secrets nor their files. So it refuses nothing that a value from
//! there could put right.

use std::collections::BTreeMap;

use super::plan::{Plan, Pool, Settings};
use vltava_config::container::{self, Image};
use vltava_config::{Config, keys, parse_value};
use vltava_network::http::Url;
use vltava_network::ldap::Directory;
use vltava_objects::archive;
use vltava_security::listener::ListenerSecurity;

/// The beginning of a reference, which only a node can resolve.
const REFERENCE: &str = "${";
const LDAP_URL: &str = "java.naming.provider.url";

/// The configuration of a pool, as far as a Job can know it.
pub(super) struct Known {
    pub(super) config: Config,
    /// The settings that have their defaults here, and other values in the nodes.
    pub(super) left_out: Vec<String>,
}

impl Known {
    /// The configuration of the first pool of brokers.
    pub(super) fn for_brokers(plan: &Plan) -> Option<Self> {
        pool_config(plan, plan.pools.iter().find(|pool| pool.identity.broker)?).ok()?
    }

    /// The configuration of the first pool of controllers.
    pub(super) fn for_controllers(plan: &Plan) -> Option<Self> {
        pool_config(plan, plan.pools.iter().find(|pool| pool.identity.controller)?).ok()?
    }

    /// The value of a numeric setting, unless only the nodes know it.
    pub(super) fn number(&self, key: &str) -> Option<usize> {
        if self.left_out.iter().any(|name| name == key) {
            return None;
        }
        self.config.get(key)?.parse().ok()
    }
}

/// Fails if the nodes of a pool would not start.
pub(super) fn check(plan: &Plan) -> Result<(), String> {
    for (name, text) in plan.settings.iter().filter(|(_, text)| !text.contains(REFERENCE)) {
        check_value(name, text)?;
    }
    for pool in &plan.pools {
        pool_config(plan, pool)
            .map_err(|why| format!("the nodes of {} would not start: {why}", pool.name))?;
    }
    Ok(())
}

fn check_value(name: &str, text: &str) -> Result<(), String> {
    let Some(key) = keys::find_setting(name) else { return Ok(()) };
    parse_value(name, key.kind, key.validator, text).map(drop)
}

/// Builds the configuration of a pool. Fails if it is certainly invalid, and returns `None` if only a
/// node can tell.
fn pool_config(plan: &Plan, pool: &Pool) -> Result<Option<Known>, String> {
    let mut settings = pod_settings(plan, pool)?;
    check_plaintext(&settings)?;
    let mut unknown = settings.clone();
    unknown.retain(|_, text| text.contains(REFERENCE));
    let unreadable = unknown.iter().filter(|(name, text)| check_value(name, text).is_err());
    let left_out: Vec<_> = unreadable.map(|(name, _)| name.clone()).collect();
    settings.retain(|name, _| !left_out.contains(name));

    let is_complete = left_out.is_empty();
    let parse = |settings| Config::from_map(settings).map_err(|error| error.to_string());
    let mut known = settings.clone();
    known.retain(|name, _| !unknown.contains_key(name));
    match parse(settings) {
        Ok(config) if is_complete => {
            check_store(&config)?;
            ListenerSecurity::check_token_parties(&config)?;
            Ok(Some(Known { config, left_out }))
        }
        Ok(config) => Ok(Some(Known { config, left_out })),
        // An error that stays the same without the references does not depend on their values.
        Err(why) if is_complete && parse(known).is_err_and(|without| without == why) => Err(why),
        Err(_) => Ok(None),
    }
}

/// Fails if the nodes would refuse to send a secret to another machine in clear text.
fn check_plaintext(settings: &Settings) -> Result<(), String> {
    let get = |key: &str| settings.get(key).map_or("", |text| text.trim());
    let has_catalog_login =
        !get("iceberg.catalog.token").is_empty() || !get("iceberg.catalog.credential").is_empty();
    let uses_vault = !get("encryption.keys.location").is_empty()
        || settings.values().any(|text| text.contains("${vault:"));

    for (key, service, is_used) in [
        ("vault.address", "vault", uses_vault),
        ("console.oidc.issuer.url", "console.oidc", true),
        ("iceberg.catalog.uri", "iceberg.catalog", has_catalog_login),
        ("iceberg.catalog.oauth2.server.uri", "iceberg.catalog", has_catalog_login),
    ] {
        let consent = format!("{service}.plaintext.passwords");
        let is_forbidden = ["", "false"].contains(&get(&consent).to_lowercase().as_str());
        let is_exposed = !get(key).contains(REFERENCE)
            && Url::parse(get(key)).is_some_and(|url| url.is_exposed());
        if is_used && is_exposed && is_forbidden {
            return Err(format!(
                "{key}: secrets would go there in clear text. Use https://, or set {consent}=true"
            ));
        }
    }

    // The other settings of the directory may name files, which a Job lacks.
    let mut addressing = BTreeMap::new();
    for key in [LDAP_URL, "java.naming.security.protocol", "starttls.enable", "plaintext.passwords"]
    {
        if let Some(text) = settings.get(&format!("ldap.{key}")) {
            addressing.insert(key.to_owned(), text.clone());
        }
    }
    if !addressing.contains_key(LDAP_URL)
        || addressing.values().any(|text| text.contains(REFERENCE))
    {
        return Ok(());
    }
    let has_groups = false;
    Directory::shared(addressing, has_groups).map(drop)
}

fn check_store(config: &Config) -> Result<(), String> {
    let class = config.remote_log_storage_manager_class_name().unwrap_or_default();
    let settings = config.remote_storage_settings();
    let is_unknown =
        settings.values().map(String::as_str).chain([class]).any(|text| text.contains(REFERENCE));
    if is_unknown || !config.is_broker() || !config.remote_log_storage_system_enable() {
        return Ok(());
    }
    archive::Settings::parse(class, config.remote_log_storage_manager_impl_prefix(), &settings)
        .map(drop)
}

/// The settings of the pool's first pod, from its file and its variables.
fn pod_settings(plan: &Plan, pool: &Pool) -> Result<Settings, String> {
    let mut variables = pool.variables.clone();
    variables.insert("KAFKA_NODE_ID".to_owned(), pool.identity.first_id.to_string());
    variables
        .insert("KAFKA_CONTROLLER_QUORUM_BOOTSTRAP_SERVERS".to_owned(), plan.controllers.clone());
    let read = |path: &str| {
        path.ends_with("/server.properties").then(|| pool.properties.clone().into_bytes())
    };
    let mut settings = container::start(Image::Apache, &variables, &read, "")?.settings;
    for text in settings.values_mut() {
        for (name, value) in &variables {
            *text = text.replace(&format!("${{env:{name}}}"), value);
        }
    }
    Ok(settings)
}

/// The `min.insync.replicas` that the chart gives to so many brokers.
pub(super) fn usual_min_in_sync(brokers: usize) -> usize {
    brokers.clamp(2, 3) - 1
}
