//! Chooses the schema registry of a command that names none. An id from another cluster's registry would give records
//! another meaning, so brokers and registry come from one source, or must not show different cluster ids.

use std::time::Duration;

use tokio::time::timeout;

use super::client_config::{self, Client, ClientConfig};
use super::registry::{self, DEFAULT_URL, URL};
use crate::convention;
use crate::options::{Exception, Given};
use crate::profiles::dev;
use crate::profiles::file::Profile;
use crate::tool::{self, Properties};
use vltava_schemas::catalog::Source;

/// The time in which brokers and registries must tell their cluster.
const ANSWER_MAX: Duration = Duration::from_secs(15);

/// Puts the registry before the `own` properties of a formatter or a reader. If these name a registry themselves, it
/// gets nobody else's login. `client` has the properties for the brokers.
pub fn complete(
    given: &Given,
    client: &Properties,
    own: Properties,
    needs_schemas: bool,
) -> Result<Properties, Exception> {
    if registry::is_named(&own) {
        return Ok(own);
    }
    let found = match &given.registry {
        Some(profile) => {
            let is_used = needs_schemas || given.has("json") || given.has("field");
            if given.is_readdressed && is_used && registry::is_named(profile) {
                tool::run(check_profile(profile, client))?;
            }
            // The registry on this machine is no default for the cluster of a profile.
            [vec![(URL.to_owned(), String::new())], profile.clone()].concat()
        }
        None if !needs_schemas => Vec::new(),
        None if registry::is_named(client) && !convention::is_kafkas() => {
            let found = registry::its_own(client);
            client_config::accept(found.iter().map(|(name, _)| name));
            found
        }
        None => tool::run(on_this_machine(client, &own))?,
    };
    Ok([found, own].concat())
}

async fn check_profile(profile: &Properties, client: &Properties) -> Result<(), Exception> {
    match (id_of_registry(profile).await, id_of_brokers(client).await?) {
        (Some(its), Some(wanted)) if its != wanted => Err(foreign("of the profile")),
        _ => Ok(()),
    }
}

/// The properties of the registry of the `vltava dev` that has the brokers of `client`, or none for the default
/// registry, to which `login` belongs.
pub async fn on_this_machine(
    client: &Properties,
    login: &Properties,
) -> Result<Properties, Exception> {
    let devs = Vec::from_iter(dev::running().into_iter().filter(|it| it.registry.is_some()));
    let has_default_port = |url: &String| url.rsplit(':').next() == DEFAULT_URL.rsplit(':').next();
    let default_is_dev = devs.iter().filter_map(|it| it.registry.as_ref()).any(has_default_port);
    // One registry can serve several clusters, and a script for Confluent's tools may rely on that.
    if convention::is_kafkas() && !default_is_dev {
        return Ok(Vec::new());
    }
    let default = id_of_registry(login).await;
    if default.is_none() && devs.is_empty() {
        return Ok(Vec::new());
    }
    let wanted = id_of_brokers(client).await?;
    let is_known = wanted.is_some() && default.is_some();
    if is_known && wanted == default {
        return Ok(Vec::new());
    }
    for profile in devs.iter().filter_map(|dev| Profile::read(&dev.profile).ok()) {
        if wanted.is_some() && id_of_registry(&profile.of_registry()).await == wanted {
            return Ok(profile.of_registry());
        }
    }
    if is_known || default_is_dev {
        Err(foreign(&format!("at {DEFAULT_URL}")))
    } else {
        Ok(Vec::new())
    }
}

fn foreign(which: &str) -> Exception {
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
    Ok(cluster.metadata(Some(&[]), false).await.ok().and_then(|found| found.cluster_id))
}
