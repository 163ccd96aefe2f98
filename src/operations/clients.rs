//! Tells the cluster's own connections from those of its users. Pure.

use std::net::IpAddr;

use serde_json::Value;

use vltava_client::identity::SOFTWARE;
use vltava_client::usage::Usage;
use vltava_protocol::types::NodeId;
use vltava_protocol::usage::Identity;

/// The client ids of a node's own connections, without the node's id at their end.
const PREFIXES: [&str; 5] = ["node-", "broker-", "audit-", "vltava-schemas-", "console-history-"];

/// Whether a client is a node, a follower, the audit log, the schema registry or a console. Mirrors,
/// tables, captures and the REST proxy are not: they carry the records of users.
pub fn is_clusters_own(client: &Identity) -> bool {
    let id = client.client_id.as_str();
    let is_number = |text: &str| text.parse::<NodeId>().is_ok();

    // Kafka's followers have such an id too, but name no library.
    let follower = id.strip_prefix("broker-").and_then(|rest| rest.split_once("-fetcher-"));
    if follower.is_some_and(|(broker, fetcher)| is_number(broker) && is_number(fetcher)) {
        return true;
    }

    // A console's id ends with its user's address, unlike that of `vltava console-producer`. A
    // connection that acts for a user may name no library.
    let is_vltava = client.software.split(' ').next() == Some(SOFTWARE);
    let address = id.strip_prefix("console-");
    if id == "console" || address.is_some_and(|address| address.parse::<IpAddr>().is_ok()) {
        return is_vltava || client.software.is_empty();
    }

    // An application may well call itself `node-1`.
    is_vltava && PREFIXES.iter().any(|prefix| id.strip_prefix(prefix).is_some_and(is_number))
}

/// All clients as JSON, each with the field `isOwn`.
pub fn json(usage: &Usage) -> Value {
    let mut json = usage.json();
    for (index, (client, _)) in usage.clients.iter().enumerate() {
        json["clients"][index]["isOwn"] = is_clusters_own(client).into();
    }
    json
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_application_is_not_taken_for_a_node() {
        let is_own = |id: &str, software: &str| {
            let client_id = id.to_owned();
            is_clusters_own(&Identity {
                client_id,
                software: software.to_owned(),
                ..Default::default()
            })
        };
        for id in ["node-1", "broker-2-fetcher-0", "audit-3", "console", "console-::1"] {
            assert!(is_own(id, "vltava 0.6.0"), "{id}");
        }
        for id in ["console-producer", "broker-app", "vltava-capture-shop", "rest", ""] {
            assert!(!is_own(id, "vltava 0.6.0"), "{id}");
        }
        assert!(is_own("broker-2-fetcher-0", "") && is_own("console-::1", ""));
        assert!(!is_own("node-1", "") && !is_own("console", "apache-kafka-java 4.4.0"));
    }
}
