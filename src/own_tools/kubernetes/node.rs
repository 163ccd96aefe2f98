//! Starts the node of a pod: finds the settings that differ between the pods of a StatefulSet, and becomes
//! `vltava container`.

use std::os::unix::process::CommandExt;
use std::process::Command;
use std::time::Duration;

use serde_json::Value;

use super::api::{Kubernetes, NODES, SERVICES, items, text};
use super::{plan, until};
use crate::command::{self, Failure};
use vltava_config::container::Image;
use vltava_config::parse_properties;
use vltava_protocol::types::host_port;
use vltava_tools::argparse::Parsed;

const ADVERTISED: &str = "KAFKA_ADVERTISED_LISTENERS";
const RACK: &str = "KAFKA_BROKER_RACK";
/// How long a cloud may take to give a load balancer its address.
const ADDRESS_MAX: Duration = Duration::from_secs(900);

/// Works out the node's id, advertised listeners and rack, and replaces this process with
/// `vltava container`. Returns only if the node cannot start.
pub(super) async fn start(parsed: &Parsed) -> Result<(), Failure> {
    // The pods of a StatefulSet are numbered from 0, and their nodes from `--first-id`.
    let pod = parsed.value("pod").unwrap_or_default();
    let first = command::id(parsed.value("first-id").unwrap_or("0"))?;
    let id = plan::index(pod)
        .and_then(|index| first.checked_add(index))
        .ok_or_else(|| Failure::misread("--pod needs a name that ends with an index"))?;

    // The chart gives all pods the same pattern for the advertised listeners. An external address
    // or port in it comes from the pod's own Service.
    let pattern = std::env::var(ADVERTISED).unwrap_or_default();
    let mut advertised = pattern.replace("{pod}", pod).replace("{id}", &id.to_string());
    if advertised.contains("{address}") || advertised.contains("{port}") {
        advertised = fill_from_service(parsed, pod, &advertised).await?;
    }

    let mut node = Command::new(std::env::current_exe().unwrap_or_else(|_| "vltava".into()));
    // `--like apache` makes it read `KAFKA_*` variables as the image of Apache Kafka does.
    node.args(["container", "--like", "apache"]);
    node.env("KAFKA_NODE_ID", id.to_string()).env(ADVERTISED, advertised);
    // If the rack cannot be looked up, keep that of this pod's former container: a later Helm
    // revision may have removed the pod's right to read its Kubernetes node.
    let rack = match rack(parsed).await {
        Ok(rack) => rack,
        Err(failure) => Some(former_setting("broker.rack").ok_or(failure)?),
    };
    match rack {
        Some(rack) => node.env(RACK, rack),
        None => node.env_remove(RACK),
    };
    // `exec` returns only if it fails.
    Err(Failure::new(format!("the node cannot be started: {}", node.exec())))
}

/// Fills in `{address}` or `{port}` in the advertised listeners from the pod's external Service. If
/// that has no address, uses the listeners of the pod's former container, or else waits for one.
async fn fill_from_service(parsed: &Parsed, pod: &str, pattern: &str) -> Result<String, Failure> {
    let kubernetes = Kubernetes::for_pod()?;
    let service = format!("{pod}-external");
    let node_address = parsed.value("node-address").unwrap_or_default();
    let read = async || {
        let object = kubernetes.get(SERVICES, &service).await?.unwrap_or_default();
        Ok::<_, Failure>(with_service(pattern, &object, node_address))
    };

    match (read().await, former_setting("advertised.listeners")) {
        (Ok(Some(listeners)), _) | (_, Some(listeners)) => Ok(listeners),
        // A missing right fails here, without the long wait.
        (Err(failure), None) => Err(failure),
        (Ok(None), None) => {
            until(ADDRESS_MAX, async || {
                let listeners = read().await?;
                listeners.ok_or_else(|| Failure::new(format!("Service {service} has no address")))
            })
            .await
        }
    }
}

/// Reads a setting of this pod's former container, as a fallback: a later revision may have removed
/// the object that it came from, or the right to read that.
fn former_setting(key: &str) -> Option<String> {
    let settings = parse_properties(&std::fs::read(Image::Apache.written_file()).ok()?).ok()?;
    settings.into_iter().find_map(|(name, value)| (name == key).then_some(value))
}

/// The rack: a label of the Node, or else the variable, which is empty if the pod lacks its label.
async fn rack(parsed: &Parsed) -> Result<Option<String>, Failure> {
    let Some((node, label)) = parsed.value("node").zip(parsed.value("rack-label")) else {
        return Ok(std::env::var(RACK).ok().filter(|rack| !rack.is_empty()));
    };
    let object = Kubernetes::for_pod()?.get(NODES, node).await?.unwrap_or_default();
    let rack = object["metadata"]["labels"][label].as_str().map(str::to_owned);
    rack.map(Some).ok_or_else(|| Failure::new(format!("Node {node} has no label {label}")))
}

/// Fills in `{address}` (host and port) or `{port}` from a pod's external Service; none while it lacks them.
pub(super) fn with_service(pattern: &str, service: &Value, node_address: &str) -> Option<String> {
    let is_node_port = service["spec"]["type"] == "NodePort";
    let port = &service["spec"]["ports"][0][if is_node_port { "nodePort" } else { "port" }];
    let port = u16::try_from(port.as_u64()?).ok()?;
    let filled = pattern.replace("{port}", &port.to_string());
    if !filled.contains("{address}") {
        return Some(filled);
    }

    let host = if is_node_port {
        node_address
    } else {
        items(&service["status"]["loadBalancer"]["ingress"])
            .flat_map(|entry| [text(&entry["hostname"]), text(&entry["ip"])])
            .find(|host| !host.is_empty())?
    };
    if host.is_empty() {
        return None;
    }
    Some(filled.replace("{address}", &host_port(host, port)))
}
