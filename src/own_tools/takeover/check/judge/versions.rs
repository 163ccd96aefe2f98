//! Judges the features of the cluster, and the releases of its nodes.
//!
//! Vltava agrees with each node on the version of each request. Only the requests of clients that a broker forwards to
//! the controller keep the version that the client has chosen.
//!
//! This is a part of the check before Vltava replaces Kafka on a node (`Way::In`), or the reverse.
//! A finding is an *obstacle* (something will not work), a *difference*, or *unchecked*. Its
//! arguments are a category, its subject, the cause, and the operator's next step.

use std::collections::{BTreeMap, BTreeSet};

use super::super::look::cluster::Facts;
use super::super::report::{Findings, list_some};
use crate::command::list;
use vltava_metadata::features::{
    self, ELR_VERSION, Feature, METADATA_VERSION, MetadataVersion, SHARE_VERSION,
};
use vltava_protocol::collect::CollectMap;
use vltava_protocol::types::NodeId;
use vltava_protocol::wire::api_key::ApiKey;

/// The highest metadata version of Kafka 3.9, the oldest release beside which Vltava runs.
const OLDEST: i16 = 21;
/// The feature levels that a release accepts before they become its default, each with a metadata version of that
/// release.
const EARLY: [(&str, i16, i16); 2] = [(ELR_VERSION, 1, 23), (SHARE_VERSION, 1, 27)];

/// The release that knows the metadata versions up to `level`: `4.1`.
fn release(level: i16) -> &'static str {
    match MetadataVersion::from_level(level) {
        Some(version) => version.name().split('-').next().unwrap_or_default(),
        None if level < OLDEST => "before 3.3",
        None => "beyond 4.4",
    }
}

/// For a takeover: reports the feature levels that Vltava does not support, and the nodes whose
/// release it does not fit.
pub(super) fn way_in(facts: &Facts, findings: &mut Findings) {
    let supported = features::supported().collect_map();
    // Level 0 means that a feature is off.
    for (name, level) in facts.features.iter().filter(|(_, level)| **level > 0) {
        let (cause, next) = match supported.get(name.as_str()) {
            Some(range) if range.contains(*level) => continue,
            Some(range) if *level < range.min => (
                format!("Vltava needs at least level {}", range.min),
                "raise it with `kafka-features.sh upgrade`",
            ),
            Some(range) => (
                format!("Vltava knows the levels up to {}", range.max),
                "lower it with `kafka-features.sh downgrade` if Kafka allows that, or wait for a newer Vltava",
            ),
            None => (
                "Vltava does not know this feature, so the controller would refuse it".to_owned(),
                "turn it off with `kafka-features.sh disable`",
            ),
        };
        findings.obstacle("feature", format!("{name}={level}"), cause, next);
    }

    // A node's release shows in the highest metadata version that it supports.
    let mut by_release: BTreeMap<i16, Vec<NodeId>> = BTreeMap::new();
    for (id, level) in &facts.releases {
        by_release.entry(*level).or_default().push(*id);
    }
    for (level, ids) in by_release {
        let place = format!("node {}", list_some(ids));
        let name = release(level);
        if level < OLDEST {
            findings.obstacle(
                "release",
                place,
                format!("Vltava does not run beside Kafka {name}"),
                "upgrade to Kafka 3.9 or later first",
            );
        } else if level < MetadataVersion::LATEST.level() {
            let cause = format!("Vltava knows feature levels that Kafka {name} does not");
            findings.difference(
                "release",
                place,
                cause,
                "raise no feature as long as you may want to go back to that release",
            );
        } else if level > MetadataVersion::LATEST.level() {
            findings.difference(
                "release",
                place,
                "this Kafka knows feature levels that Vltava does not",
                "raise no feature beyond those of Kafka 4.4",
            );
        }
    }
    check_apis(facts, findings);
}

/// Compares the request versions of each node with Vltava's. Reports nodes that Vltava cannot talk to,
/// controllers that would refuse forwarded requests, and that very old clients would be refused.
fn check_apis(facts: &Facts, findings: &mut Findings) {
    let mut refused_if_forwarded = BTreeSet::new();
    let mut has_old_clients = false;
    for (node, versions) in &facts.apis {
        // Only a broker in ZooKeeper mode takes LeaderAndIsr.
        if versions.contains_key(&ApiKey::LeaderAndIsr.code()) {
            findings.obstacle(
                "zookeeper",
                node,
                "it runs with ZooKeeper",
                "migrate the cluster to KRaft with Kafka 3.9 first",
            );
            continue;
        }
        for (code, &(min, max)) in versions {
            let Some(api) = ApiKey::from_code(*code) else { continue };
            let supported = api.versions();
            // Compare only APIs that Vltava has: a Kafka 3.9 controller still offers one for ZooKeeper brokers.
            let is_between_nodes =
                (api.is_cluster_action() && !supported.is_empty()) || api == ApiKey::Fetch;
            if is_between_nodes && (max < *supported.start() || min > *supported.end()) {
                let cause = format!("it has no version of {} in common with Vltava", api.name());
                findings.obstacle(
                    "release",
                    node,
                    cause,
                    "bring it to a release from Kafka 3.9 to 4.4",
                );
            }
            // A broker forwards such a request to the controller in the version that the client
            // has chosen. So Vltava may forward a version that this node does not know.
            if api.is_forwardable() && max < *supported.end() {
                refused_if_forwarded.insert(api.name());
            }
            // This node still serves versions of Fetch that Vltava refuses, so old clients may exist.
            has_old_clients |= api == ApiKey::Fetch && min < *supported.start();
        }
    }

    if !refused_if_forwarded.is_empty() {
        let cause = format!(
            "a controller of this Kafka refuses the newest versions of {}, which clients may send to a Vltava broker",
            list(refused_if_forwarded)
        );
        findings.difference(
            "release",
            "the controllers",
            cause,
            "until a Vltava controller is active, send these with the tools of your release",
        );
    }
    if has_old_clients {
        let cause = "like Kafka 4, Vltava refuses the oldest versions of the protocol: those of clients before Kafka 2.1";
        findings.difference(
            "release",
            "old clients",
            cause,
            "look for them in Kafka's metric DeprecatedRequestsPerSec",
        );
    }
}

/// Reports the features that Kafka does not know: the release `named`, or else the oldest one in the cluster.
pub(super) fn way_back(facts: &Facts, named: Option<MetadataVersion>, findings: &mut Findings) {
    let oldest = facts.releases.values().min().copied().unwrap_or(MetadataVersion::LATEST.level());
    let known = named.map_or(oldest, MetadataVersion::level);
    for (name, level) in facts.features.iter().filter(|(_, level)| **level > 0) {
        let early = EARLY.iter().find(|(feature, early, _)| feature == name && early == level);
        let usual = || Some(Feature::find(name)?.level(*level)?.bootstrap.level());
        let needed = if name == METADATA_VERSION {
            Some(*level)
        } else {
            early.map(|(_, _, from)| *from).or_else(usual)
        };
        if let Some(needed) = needed.filter(|needed| *needed > known) {
            let cause = format!("Kafka {} does not know this level", release(known));
            findings.obstacle(
                "feature",
                format!("{name}={level}"),
                cause,
                format!("go back to Kafka {} or later", release(needed)),
            );
        }
    }
}
