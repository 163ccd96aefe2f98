//! Chooses the schema registry for a command that names none.
//!
//! A schema id from another cluster's registry would give records another meaning. So the brokers
//! and the registry must either be configured together, or not report different cluster ids.
//!
//! A *profile* is a stored file that names a cluster, and `vltava dev` runs a cluster on this machine.
//! `convention::is_kafkas` says that the tool was started as one of Kafka's scripts.

use std::time::Duration;

use tokio::time::timeout;

use super::client_config::{self, Client, ClientConfig};
use super::registry::{self, DEFAULT_URL, Registry, URL};
use crate::argparse::Parsed;
use crate::convention;
use crate::options::{Exception, Given};
use crate::profiles::file::Profile;
use crate::profiles::{BROKERS, dev};
use crate::tool::{self, Properties};
use vltava_schemas::catalog::{Catalog, Source};

/// The time in which brokers and registries must tell their cluster.
const ANSWER_MAX: Duration = Duration::from_secs(15);

/// Returns `format_properties`, those of a console tool's formatter or reader, preceded by the
/// properties of the registry that fits the cluster. `client` has the properties for the brokers, and
/// `needs_schemas` says that the format uses a registry.
///
/// If `format_properties` name a registry themselves, nothing is added, so that this registry is not
/// sent the login for another one.
pub fn complete(
    given: &Given,
    client: &Properties,
    format_properties: Properties,
    needs_schemas: bool,
) -> Result<Properties, Exception> {
    if registry::is_named(&format_properties) {
        return Ok(format_properties);
    }

    let searches = ["find", "field", "key-field"].iter().any(|name| given.has(name));
    // If a profile is in use, its registry is taken. Otherwise, and only if the format needs one, it
    // is that of the client properties, or else one on this machine.
    let chosen = match &given.registry {
        Some(profile) => {
            let is_used = needs_schemas || given.has("json") || searches;
            // If the command line has replaced the profile's brokers, its registry may no longer
            // fit. Then fail if the two report different cluster ids.
            if given.is_readdressed && is_used && registry::is_named(profile) {
                tool::run(check_profile(profile, client))?;
            }
            // The empty address keeps a profile without a registry from getting the default one, which
            // is on this machine.
            [vec![(URL.to_owned(), String::new())], profile.clone()].concat()
        }
        // The file of client properties names a registry. The Kafka client must not warn of these settings.
        None if (needs_schemas || searches)
            && registry::is_named(client)
            && !convention::is_kafkas() =>
        {
            let chosen = registry::registry_properties(client);
            client_config::accept(chosen.iter().map(|(name, _)| name));
            chosen
        }
        None if !needs_schemas => Vec::new(),
        None => tool::run(on_this_machine(client, &format_properties))?,
    };
    Ok([chosen, format_properties].concat())
}

/// The registry in the client properties of one of our own commands, which are those of its profile
/// unless it names a file. Returns `None` if they name no registry.
pub async fn of_client_file(parsed: &Parsed) -> Result<Option<Catalog<Registry>>, Exception> {
    let Some(path) = parsed.value("command-config") else { return Ok(None) };
    let mut properties = tool::read_properties(path)?;
    if !registry::is_named(&properties) {
        return Ok(None);
    }

    let chosen = registry::registry_properties(&properties);
    client_config::accept(chosen.iter().map(|(name, _)| name));

    let brokers = parsed.value("bootstrap-server").unwrap_or_default();
    if tool::property(&properties, BROKERS).is_some_and(|own| own.trim() != brokers) {
        properties.push((BROKERS.to_owned(), brokers.to_owned()));
        check_profile(&properties, &properties).await?;
    }
    registry::catalog(&chosen).map(Some)
}

/// Fails if the profile's registry reports another cluster id than the brokers do.
async fn check_profile(profile: &Properties, client: &Properties) -> Result<(), Exception> {
    match (id_of_registry(profile).await, id_of_brokers(client).await?) {
        (Some(registry_id), Some(brokers_id)) if registry_id != brokers_id => {
            Err(foreign_registry("of the profile"))
        }
        _ => Ok(()),
    }
}

/// Finds the registry on this machine that belongs to the brokers of `client`.
///
/// Returns the properties of the registry of a running `vltava dev`, or no properties if the default
/// address is to be used. `default_registry_login` is for that default address. Fails if the
/// default registry is known or likely to belong to another cluster, and no other fits.
pub async fn on_this_machine(
    client: &Properties,
    default_registry_login: &Properties,
) -> Result<Properties, Exception> {
    let devs = Vec::from_iter(dev::running().into_iter().filter(|dev| dev.registry.is_some()));
    let default_port = DEFAULT_URL.rsplit(':').next();
    let mut dev_urls = devs.iter().filter_map(|dev| dev.registry.as_ref());
    let default_is_dev = dev_urls.any(|url| url.rsplit(':').next() == default_port);

    // One registry can serve several clusters, and a script for Confluent's tools may rely on that.
    // So such a script gets the default address unchecked, unless `vltava dev` has that port.
    if convention::is_kafkas() && !default_is_dev {
        return Ok(Vec::new());
    }

    // Both a registry and brokers report the id of their Kafka cluster. If the default registry
    // reports none, and there is no other registry to choose, there is nothing to compare.
    let default_id = id_of_registry(default_registry_login).await;
    if default_id.is_none() && devs.is_empty() {
        return Ok(Vec::new());
    }

    let brokers_id = id_of_brokers(client).await?;
    let are_both_known = brokers_id.is_some() && default_id.is_some();
    if are_both_known && brokers_id == default_id {
        return Ok(Vec::new());
    }

    // Look for a running `vltava dev` whose registry belongs to these brokers.
    for profile in devs.iter().filter_map(|dev| Profile::read(&dev.profile).ok()) {
        if brokers_id.is_some()
            && id_of_registry(&profile.registry_properties()).await == brokers_id
        {
            return Ok(profile.registry_properties());
        }
    }

    // No registry of `vltava dev` fits. Refuse the default registry if it has reported another
    // cluster's id, or if it is that of a `vltava dev`, which has just been ruled out.
    if are_both_known || default_is_dev {
        Err(foreign_registry(&format!("at {DEFAULT_URL}")))
    } else {
        Ok(Vec::new())
    }
}

fn foreign_registry(which: &str) -> Exception {
    Exception::plain(format!(
        "The schema registry {which} does not show the cluster id of these brokers. Name their registry: in a \
         profile, by the reader's or formatter's property {URL}, or by --registry for 'vltava schemas'."
    ))
}

/// The cluster in which a registry keeps its schemas, if it tells that.
async fn id_of_registry(properties: &Properties) -> Option<String> {
    let registry = registry::catalog(properties).ok()?.source;
    let answer = timeout(ANSWER_MAX, registry.call("GET", "/v1/metadata/id", None)).await;
    answer.ok()?.ok()?["scope"]["clusters"]["kafka-cluster"].as_str().map(str::to_owned)
}

async fn id_of_brokers(client: &Properties) -> Result<Option<String>, Exception> {
    // An admin client would warn of a producer's or a consumer's other settings.
    const STARTS: [&str; 5] = ["bootstrap.", "security.", "ssl.", "sasl.", "config.providers"];
    let mut client = client.clone();
    client.retain(|(name, _)| STARTS.iter().any(|start| name.starts_with(start)));
    let config = ClientConfig::new(Client::Admin, &client)?;
    let mut cluster = config.cluster(config.connection("adminclient-1"), ANSWER_MAX);
    Ok(cluster.metadata(Some(&[]), false).await.ok().and_then(|metadata| metadata.cluster_id))
}
