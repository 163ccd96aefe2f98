//! Finds the metrics that a client should push: the cluster's client metrics resources that match it.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::Arc;

use crc_fast::{CrcAlgorithm, checksum};

use super::Subscription;
use vltava_config::parse_list;
use vltava_metadata::configs::{ConfigMap, ConfigsImage, ResourceType};
use vltava_protocol::java::Pattern;
use vltava_protocol::types::Uuid;

/// The default interval between two pushes.
const INTERVAL_MS: i32 = 300_000;
/// Matches all metrics.
const ALL: &str = "*";

/// The properties of a client that subscriptions can match.
#[derive(Clone, Copy, Debug)]
pub struct Client<'a> {
    /// The client instance id that the broker has assigned.
    pub instance: Uuid,
    pub client_id: &'a str,
    /// The name and version of the client's software.
    pub software: (&'a str, &'a str),
    /// The client's IP address, as Java formats it.
    pub host: &'a str,
    /// The client's address and port.
    pub peer: SocketAddr,
}

impl Client<'_> {
    fn attribute(&self, name: &str) -> String {
        match name {
            "client_instance_id" => self.instance.to_string(),
            "client_id" => self.client_id.to_owned(),
            "client_software_name" => self.software.0.to_owned(),
            "client_software_version" => self.software.1.to_owned(),
            "client_source_address" => self.host.to_owned(),
            _ => self.peer.port().to_string(),
        }
    }
}

/// One `client-metrics` resource of the cluster's configuration, parsed.
#[derive(Debug)]
struct Resource {
    /// The settings in the metadata. The same pointer means that nothing has changed.
    settings: Arc<ConfigMap>,
    metrics: Vec<String>,
    interval_ms: i32,
    /// The patterns, which must all match. Without any, every client matches.
    patterns: Vec<(String, Pattern)>,
}

impl Resource {
    fn new(settings: &Arc<ConfigMap>) -> Self {
        let text = |key: &str| settings.get(key).map_or("", String::as_str);
        Self {
            metrics: parse_list(text("metrics")),
            interval_ms: text("interval.ms").parse().unwrap_or(INTERVAL_MS),
            patterns: parse_list(text("match"))
                .iter()
                .filter_map(|entry| parse_match(entry))
                .collect(),
            settings: settings.clone(),
        }
    }

    fn matches(&self, client: &Client<'_>) -> bool {
        // A pattern that takes too long counts as not matching.
        self.patterns
            .iter()
            .all(|(name, pattern)| pattern.matches(&client.attribute(name)).unwrap_or(false))
    }
}

/// Parses one `attribute=pattern` entry of the setting `match`.
fn parse_match(entry: &str) -> Option<(String, Pattern)> {
    let (attribute, pattern) = entry.split_once('=')?;
    let pattern = Pattern::new(pattern.trim())?;
    Some((attribute.trim().to_owned(), pattern))
}

/// The subscriptions of the cluster.
#[derive(Debug, Default)]
pub(super) struct Subscriptions {
    resources: Vec<Resource>,
    version: u64,
}

impl Subscriptions {
    /// Parses the resources again and raises the version, if any has changed in the metadata.
    pub(super) fn follow(&mut self, configs: &ConfigsImage) {
        let current =
            || configs.resources(ResourceType::CLIENT_METRICS).map(|(_, settings)| settings);
        let is_unchanged = current().count() == self.resources.len()
            && current().zip(&self.resources).all(|(new, old)| Arc::ptr_eq(new, &old.settings));
        if is_unchanged {
            return;
        }
        self.resources = current().map(Resource::new).collect();
        self.version += 1;
    }

    /// The number of changes to the subscriptions so far.
    pub(super) fn version(&self) -> u64 {
        self.version
    }

    /// The subscription of a client: the metrics of all matching resources, at the shortest of their intervals.
    pub(super) fn for_client(&self, client: &Client<'_>) -> Subscription {
        let mut metrics = BTreeSet::new();
        let mut interval_ms = INTERVAL_MS;
        for resource in self.resources.iter().filter(|resource| resource.matches(client)) {
            metrics.extend(resource.metrics.iter().cloned());
            interval_ms = interval_ms.min(resource.interval_ms);
        }
        if metrics.contains(ALL) {
            metrics.retain(|prefix| prefix == ALL);
        }
        let metrics: Vec<String> = metrics.into_iter().collect();

        let text = format!("[{}]{interval_ms}", metrics.join(", "));
        let id =
            checksum(CrcAlgorithm::Crc32Iscsi, text.as_bytes()) as u32 ^ folded(client.instance);
        Subscription { id: id.cast_signed(), metrics, interval_ms }
    }
}

/// Reduces an instance's id to 32 bits.
fn folded(instance: Uuid) -> u32 {
    instance
        .as_bytes()
        .chunks_exact(4)
        .map(|bytes| bytes.iter().fold(0, |word, byte| word << 8 | u32::from(*byte)))
        .fold(0, |folded, word| folded ^ word)
}
