//! The parts of a bug report that each node has of its own: version, settings, metrics and actors.

use std::collections::BTreeSet;
use std::net::IpAddr;

use serde_json::{Value, json};

use super::cluster::described;
use super::{Report, shown};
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

/// The nodes that the report has. A combined node is both among the brokers and among the controllers.
#[derive(Default)]
pub(super) struct Seen {
    cluster_id: Option<String>,
    nodes: BTreeSet<NodeId>,
}

/// Adds the brokers or the controllers of `cluster`.
pub(super) async fn gather(report: &mut Report, cluster: &mut Cluster, seen: &mut Seen) {
    let found = if cluster.is_of_controllers() {
        report.get("the controllers", cluster.describe(true, false)).await
    } else {
        report.get("the brokers", cluster.registered()).await
    };
    let Some(found) = found else { return };
    if *seen.cluster_id.get_or_insert_with(|| found.cluster_id.clone()) != found.cluster_id {
        return report.miss("the controllers", "from here their address leads to another cluster");
    }
    for node in found.brokers.iter().filter(|node| seen.nodes.insert(node.broker_id)) {
        let name = format!("node-{}", node.broker_id);
        let Some((version, all)) = report.get(&name, describe(cluster, node.broker_id)).await
        else {
            continue;
        };
        report.versions += &format!("{name}: {version}\n");
        let of_source = |(source, title): (i8, &str)| {
            let some = all.iter().filter(|it| it.config_source == source);
            (
                title.to_owned(),
                Value::from_iter(some.map(|it| (shown_name(&it.name, HIDDEN), described(it)))),
            )
        };
        report.json(&format!("{name}/settings.json"), SOURCES.into_iter().map(of_source).collect());
        monitoring(report, &name, endpoint(node, &all)).await;
    }
}

/// The addresses of the controllers that are no brokers, if there are any.
pub(super) async fn other_controllers(
    brokers: &mut Cluster,
    seen: &Seen,
) -> Result<Option<String>, ClientError> {
    let answer = brokers.ask(&quorum::request()).await?;
    let others = answer.nodes.iter().filter(|node| !seen.nodes.contains(&node.node_id));
    let listeners = others.filter_map(|node| node.listeners.first());
    let addresses = Vec::from_iter(listeners.map(|it| host_port(&it.host, it.port))).join(",");
    let voters = quorum::described(answer)?.current_voters;
    if addresses.is_empty() && voters.iter().any(|it| !seen.nodes.contains(&it.replica_id)) {
        return Err(ClientError::Protocol("it has no addresses; add --controllers".to_owned()));
    }
    Ok(Some(addresses).filter(|it| !it.is_empty()))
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

/// The address at which this machine reaches a node's endpoint for monitoring.
fn endpoint(node: &DescribeClusterBroker, settings: &[Setting]) -> Result<String, String> {
    let is_local =
        |host: &str| host == "localhost" || host.parse::<IpAddr>().is_ok_and(|ip| ip.is_loopback());
    let listener = settings
        .iter()
        .find(|it| it.name == status::KEY)
        .and_then(|it| Address::of_http(it.value.as_ref()?));
    let Address { host, port, .. } =
        listener.ok_or_else(|| format!("it has no {}", status::KEY))?;
    let host = if matches!(host, "" | "0.0.0.0" | "::") { &node.host } else { host };
    let devs = profiles::dev::running();
    let own = devs.iter().find(|dev| dev.brokers == host_port(&node.host, node.port));
    if let Some(address) = own.and_then(|dev| dev.status.clone()) {
        return Ok(address);
    }
    // On this machine that port would be another node's.
    let is_taken = devs.iter().any(|dev| dev.status == Some(host_port("127.0.0.1", port)));
    if port == 0 || (is_local(host) && (is_taken || !is_local(&node.host))) {
        return Err(format!(
            "{host}:{port} does not lead there from here; add --metrics HOST:PORT"
        ));
    }
    Ok(host_port(host, port))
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
    match tool::properties_of(path) {
        Ok(all) => {
            let all = all.iter().map(|(name, value)| (shown_name(name, value), shown(name, value)));
            let content = json!({"file": path, "settings": Value::from_iter(all)});
            report.json(&format!("file-{number}.json"), content);
        }
        Err(thrown) => {
            // The error may quote a line.
            complain(&format!("vltava bug-report: {}\n", thrown.message));
            report.miss(path, "it cannot be read as properties");
        }
    }
}

/// The name of a setting, unless it may be a line of a secret.
fn shown_name(name: &str, value: &str) -> String {
    let is_name = secrets::kind_of(name).is_some()
        || (name.contains('.') && secrets::is_setting(name, value));
    (if is_name { name } else { HIDDEN }).to_owned()
}
