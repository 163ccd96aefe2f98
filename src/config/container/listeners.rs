//! Listeners that follow from other settings, as in Kafka's images.

use super::Map;
use super::protection::insert_default;
use vltava_protocol::types::{Address, list_items};

/// Adds the default listeners of a single node without cluster settings, unless listeners are configured.
pub(super) fn add_single_node_defaults(settings: &mut Map) {
    const PROTOCOLS: &str = "CONTROLLER:PLAINTEXT,PLAINTEXT:PLAINTEXT,PLAINTEXT_HOST:PLAINTEXT,SSL:SSL,\
                             SASL_PLAINTEXT:SASL_PLAINTEXT,SASL_SSL:SASL_SSL";
    insert_default(settings, "listener.security.protocol.map", PROTOCOLS);

    if !settings.contains_key("listeners") && !settings.contains_key("advertised.listeners") {
        let listeners = "PLAINTEXT://:9092,CONTROLLER://:9093";
        let advertised = "PLAINTEXT://localhost:9092";
        settings.insert("listeners".to_owned(), listeners.to_owned());
        settings.insert("advertised.listeners".to_owned(), advertised.to_owned());
    }
}

/// Sets `listeners` from `advertised.listeners`, unless it is set already.
///
/// The node then listens on every address at the advertised ports, and a controller also at its
/// controller port.
pub(super) fn derive_from_advertised(settings: &mut Map) {
    let Some(advertised) = settings.get("advertised.listeners").filter(|text| !text.is_empty())
    else {
        return;
    };
    if settings.get("listeners").is_some_and(|listeners| !listeners.is_empty()) {
        return;
    }

    let mut listeners: Vec<_> = list_items(advertised)
        .filter_map(Address::parse_listener)
        .map(|address| (address.protocol.to_owned(), address.port))
        .collect();
    if value_or_empty(settings, "process.roles").contains("controller") {
        for name in list_items(value_or_empty(settings, "controller.listener.names")) {
            if !listeners.iter().any(|(existing, _)| existing.eq_ignore_ascii_case(name)) {
                listeners.push((name.to_owned(), controller_port(settings)));
            }
        }
    }

    let listeners = listeners
        .iter()
        .map(|(name, port)| format!("{name}://0.0.0.0:{port}"))
        .collect::<Vec<_>>()
        .join(",");
    settings.insert("listeners".to_owned(), listeners);
}

/// Returns the port at which other nodes look for this node's controller.
fn controller_port(settings: &Map) -> u16 {
    let id = settings.get("node.id").or(settings.get("broker.id")).map(String::as_str);
    let voter_address =
        list_items(value_or_empty(settings, "controller.quorum.voters")).find_map(|voter| {
            let (voter_id, address) = voter.split_once('@')?;
            (Some(voter_id) == id).then_some(address)
        });
    let first_bootstrap =
        list_items(value_or_empty(settings, "controller.quorum.bootstrap.servers")).next();
    voter_address
        .or(first_bootstrap)
        .and_then(|address| Address::parse(address).ok())
        .map_or(9093, |address| address.port)
}

fn value_or_empty<'a>(settings: &'a Map, name: &str) -> &'a str {
    settings.get(name).map(String::as_str).unwrap_or_default()
}
