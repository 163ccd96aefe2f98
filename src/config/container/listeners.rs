//! Listeners that follow from other settings, as in Kafka's images.

use super::Map;
use vltava_protocol::types::{Address, list_items};

/// Adds the default listeners of a single node without cluster settings, unless listeners are configured.
pub(super) fn of_single(settings: &mut Map) {
    const PROTOCOLS: &str = "CONTROLLER:PLAINTEXT,PLAINTEXT:PLAINTEXT,PLAINTEXT_HOST:PLAINTEXT,SSL:SSL,\
                             SASL_PLAINTEXT:SASL_PLAINTEXT,SASL_SSL:SASL_SSL";
    let mut add = |name: &str, value: &str| {
        settings.entry(name.to_owned()).or_insert_with(|| value.to_owned());
    };
    add("listener.security.protocol.map", PROTOCOLS);
    if !settings.contains_key("listeners") && !settings.contains_key("advertised.listeners") {
        let listeners = "PLAINTEXT://:9092,CONTROLLER://:9093";
        let advertised = "PLAINTEXT://localhost:9092";
        settings.insert("listeners".to_owned(), listeners.to_owned());
        settings.insert("advertised.listeners".to_owned(), advertised.to_owned());
    }
}

/// Without `listeners`, a node listens on every address at the advertised ports, and a controller at its own port.
pub(super) fn complete(settings: &mut Map) {
    let Some(advertised) = settings.get("advertised.listeners").filter(|it| !it.is_empty()) else {
        return;
    };
    if settings.get("listeners").is_some_and(|listeners| !listeners.is_empty()) {
        return;
    }
    let entries = list_items(advertised).filter_map(Address::of_listener);
    let mut listeners: Vec<_> = entries.map(|it| (it.protocol.to_owned(), it.port)).collect();
    let text = |name: &str| settings.get(name).map(String::as_str).unwrap_or_default();
    if text("process.roles").contains("controller") {
        for name in list_items(text("controller.listener.names")) {
            if !listeners.iter().any(|(known, _)| known.eq_ignore_ascii_case(name)) {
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

/// The port at which others look for this node's controller.
fn controller_port(settings: &Map) -> u16 {
    let text = |name: &str| settings.get(name).map(String::as_str).unwrap_or_default();
    let id = settings.get("node.id").or(settings.get("broker.id")).map(String::as_str);
    let own = list_items(text("controller.quorum.voters")).find_map(|voter| {
        let (voter_id, address) = voter.split_once('@')?;
        (Some(voter_id) == id).then_some(address)
    });
    let first = list_items(text("controller.quorum.bootstrap.servers")).next();
    own.or(first).and_then(|address| Address::parse(address).ok()).map_or(9093, |it| it.port)
}
