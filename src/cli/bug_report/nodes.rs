//! The parts of a bug report that each node has of its own: version, settings, metrics and actors.

use std::collections::BTreeSet;
use std::net::IpAddr;

use serde_json::{Value, json};

use super::cluster::described;
use super::{Report, redacted};
use crate::cli::{complain, status, tool};
use vltava_client::admin::quorum;
use vltava_client::admin::settings::{self, Scope, Setting};
use vltava_client::{ClientError, Cluster, identity};
use vltava_protocol::events::HIDDEN;
use vltava_protocol::extensions::tag;
use vltava_protocol::types::{Address, NodeId, host_port};
use vltava_protocol::wire::messages::describe_cluster::DescribeClusterBroker;
use vltava_tools::{profiles, secrets};

/// The sources of a node's settings in DescribeConfigs.
const SOURCES: [(i8, &str); 4] = [
    (2, "set for this node"),
    (3, "set for all brokers"),
    (4, "set at the start"),
    (5, "defaults"),
];

/// The nodes that are in the report already. A combined node is both among the brokers and among the
/// controllers.
#[derive(Default)]
pub(super) struct Seen {
    cluster_id: Option<String>,
    nodes: BTreeSet<NodeId>,
}

/// Adds the version, the settings and the monitoring pages of each broker or controller of `cluster`
/// that is not in `seen` yet.
pub(super) async fn gather(report: &mut Report, cluster: &mut Cluster, seen: &mut Seen) {
    let description = if cluster.is_for_controllers() {
        let wants_controllers = true;
        let wants_fenced = false;
        report.get("the controllers", cluster.describe(wants_controllers, wants_fenced)).await
    } else {
        report.get("the brokers", cluster.registered()).await
    };
    let Some(description) = description else { return };

    // The first description fixes the cluster's id. That of the controllers comes later, and must match.
    let cluster_id = seen.cluster_id.get_or_insert_with(|| description.cluster_id.clone());
    if *cluster_id != description.cluster_id {
        return report.miss(
            "the controllers",
            "from this machine their address leads to another cluster; name the right one with \
             --controllers",
        );
    }

    for node in &description.brokers {
        if !seen.nodes.insert(node.broker_id) {
            continue;
        }
        let name = format!("node-{}", node.broker_id);
        let Some((version, settings)) = report.get(&name, describe(cluster, node.broker_id)).await
        else {
            continue;
        };
        report.versions += &format!("{name}: {version}\n");
        report.json(&format!("{name}/settings.json"), group_by_source(&settings));
        monitoring(report, &name, endpoint(node, &settings)).await;
    }
}

/// Returns a JSON object with the `settings` of a node under the titles of their [`SOURCES`].
fn group_by_source(settings: &[Setting]) -> Value {
    SOURCES
        .into_iter()
        .map(|(source, title)| {
            let group: Value = settings
                .iter()
                .filter(|setting| setting.config_source == source)
                .map(|setting| (redacted_name(&setting.name, HIDDEN), described(setting)))
                .collect();
            (title.to_owned(), group)
        })
        .collect()
}

/// The addresses of the controllers that are no brokers, if there are any.
pub(super) async fn other_controllers(
    brokers: &mut Cluster,
    seen: &Seen,
) -> Result<Option<String>, ClientError> {
    let answer = brokers.ask(&quorum::request()).await?;
    let addresses = answer
        .nodes
        .iter()
        .filter(|node| !seen.nodes.contains(&node.node_id))
        .filter_map(|node| node.listeners.first())
        .map(|listener| host_port(&listener.host, listener.port))
        .collect::<Vec<_>>()
        .join(",");
    let voters = quorum::described(answer)?.current_voters;

    if !addresses.is_empty() {
        return Ok(Some(addresses));
    }
    if voters.iter().any(|voter| !seen.nodes.contains(&voter.replica_id)) {
        return Err(ClientError::Protocol("it has no addresses; add --controllers".to_owned()));
    }
    Ok(None)
}

/// The version and the settings of a node.
async fn describe(
    cluster: &mut Cluster,
    id: NodeId,
) -> Result<(String, Vec<Setting>), ClientError> {
    let node = cluster.node(id).await?;
    let is_vltava = identity::is_vltava(&node).await?;
    let mut request = settings::describe_request(settings::BROKER, [id], Scope::All);
    if is_vltava {
        request.unknown_tags.push(tag::RELEASE, &[]);
    }

    let answer = node.ask(&request).await?;
    let version = match answer.unknown_tags.get(tag::RELEASE) {
        Some(release) => format!("Vltava {}", String::from_utf8_lossy(release)),
        None if is_vltava => "Vltava 0.3.0 or earlier".to_owned(),
        None => "Kafka, which does not tell its release".to_owned(),
    };
    Ok((version, settings::described(answer)?))
}

/// Returns the address at which this machine reaches a node's endpoint for monitoring. The error says
/// why there is none.
fn endpoint(node: &DescribeClusterBroker, settings: &[Setting]) -> Result<String, String> {
    let listener = settings
        .iter()
        .find(|setting| setting.name == status::KEY)
        .and_then(|setting| Address::parse_http(setting.value.as_ref()?));
    let Address { host, port, .. } =
        listener.ok_or_else(|| format!("it has no {}", status::KEY))?;
    let host = if matches!(host, "" | "0.0.0.0" | "::") { &node.host } else { host };

    // If the node was started by `vltava dev` on this machine, it has recorded its real address.
    let devs = profiles::dev::running();
    let same_dev = devs.iter().find(|dev| dev.brokers == host_port(&node.host, node.port));
    if let Some(address) = same_dev.and_then(|dev| dev.status.clone()) {
        return Ok(address);
    }

    // A local address leads to another process if the node runs elsewhere, or if a node of
    // `vltava dev` on this machine has that port.
    let is_port_of_dev_node =
        devs.iter().any(|dev| dev.status == Some(host_port("127.0.0.1", port)));
    let leads_elsewhere = is_local(host) && (is_port_of_dev_node || !is_local(&node.host));
    let is_port_unknown = port == 0;
    if is_port_unknown || leads_elsewhere {
        return Err(format!(
            "its endpoint {host}:{port} cannot be reached from this machine; add --metrics \
             HOST:PORT"
        ));
    }
    Ok(host_port(host, port))
}

fn is_local(host: &str) -> bool {
    host == "localhost" || host.parse::<IpAddr>().is_ok_and(|ip| ip.is_loopback())
}

/// Adds the pages of an endpoint for monitoring, in the folder `name`.
pub(super) async fn monitoring(report: &mut Report, name: &str, address: Result<String, String>) {
    for (path, what) in [("/metrics", "metrics"), ("/status", "actors")] {
        let asking = async {
            let address = address.clone()?;
            match status::exchange(&address, path, false).await {
                Ok(answer) if answer.status == 200 => Ok(answer.body),
                Ok(answer) => Err(format!("{address} answers with the status {}", answer.status)),
                Err(why) => Err(format!("{address}: {why}")),
            }
        };
        let Some(page) = report.get(&format!("the {what} of {name}"), asking).await else { return };
        report.text(&format!("{name}/{what}.txt"), &String::from_utf8_lossy(&page));
    }
}

/// Adds the settings in a `server.properties`, without its comments. References to secrets are not followed.
pub(super) fn file(report: &mut Report, number: usize, path: &str) {
    match tool::read_properties(path) {
        Ok(properties) => {
            let settings = properties
                .iter()
                .map(|(name, value)| (redacted_name(name, value), redacted(name, value)));
            let content = json!({"file": path, "settings": Value::from_iter(settings)});
            report.json(&format!("file-{number}.json"), content);
        }
        Err(thrown) => {
            // The error may quote a line.
            complain(&format!("vltava bug-report: {}\n", thrown.message));
            report.miss(path, "it cannot be read as properties");
        }
    }
}

/// Returns the name of a setting, or a placeholder if the "name" may be a line of a secret.
fn redacted_name(name: &str, value: &str) -> String {
    let is_name = secrets::kind_of(name).is_some()
        || (name.contains('.') && secrets::is_setting(name, value));
    (if is_name { name } else { HIDDEN }).to_owned()
}
