//! The state that the chart's values ask for. `config/helm/templates/_plan.tpl` writes it.

use std::collections::BTreeMap;

use serde::Deserialize;

use vltava_config::{keys, parse_value};
use vltava_protocol::types::NodeId;

#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Plan {
    /// The beginning of the names of all objects.
    pub(super) name: String,
    /// The end of the host names of all nodes, such as `.kafka.svc`.
    pub(super) domain: String,
    /// The labels of the StatefulSets, and of their pods and claims.
    pub(super) selector: String,
    /// The labels for objects that the Jobs make.
    pub(super) labels: BTreeMap<String, String>,
    /// The bootstrap servers of the brokers, and those of the controllers.
    pub(super) brokers: String,
    pub(super) controllers: String,
    pub(super) pools: Vec<Pool>,
    /// The settings in the values, of all pools.
    pub(super) settings: Vec<(String, String)>,
    pub(super) timeout_seconds: u32,
    /// The most bytes a second for each broker's moves.
    pub(super) throttle: Option<i64>,
    pub(super) ignore_racks: bool,
    pub(super) fill_new_brokers: bool,
    /// Whether the Job replaces outdated pods, because their StatefulSets do not.
    pub(super) evicts: bool,
    /// The Secrets to make, each with a random password.
    pub(super) passwords: Vec<String>,
    /// The users; none if clients do not log in.
    pub(super) users: Option<Vec<User>>,
    pub(super) topics: Vec<Topic>,
}

/// A StatefulSet.
#[derive(Debug, Deserialize)]
pub(super) struct Pool {
    pub(super) name: String,
    pub(super) replicas: i32,
    /// The size of each disk, as a quantity of Kubernetes.
    pub(super) size: String,
    pub(super) identity: Identity,
}

/// The properties of a pool that cannot change while it runs. Its pods have them in an annotation.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Identity {
    pub(super) first_id: NodeId,
    pub(super) broker: bool,
    pub(super) controller: bool,
    /// The security protocol between nodes.
    pub(super) protocol: String,
}

/// The node of one pod.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Member {
    pub(super) id: NodeId,
    pub(super) identity: Identity,
}

/// Nodes by the names of their pods.
pub(super) type Members = BTreeMap<String, Member>;

#[derive(Debug, Deserialize)]
pub(super) struct User {
    pub(super) name: String,
    /// The Secret with the password, and the key in it.
    pub(super) secret: String,
    pub(super) key: String,
    pub(super) acls: Vec<Rule>,
}

/// One ACL of a user, in the words of `kafka-acls`.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Deserialize, serde::Serialize)]
pub(super) struct Rule {
    pub(super) resource: String,
    pub(super) name: String,
    pub(super) pattern: String,
    pub(super) operation: String,
    pub(super) permission: String,
    pub(super) host: String,
}

#[derive(Debug, Deserialize)]
pub(super) struct Topic {
    pub(super) name: String,
    pub(super) partitions: Option<i32>,
    pub(super) replicas: Option<i16>,
    pub(super) config: BTreeMap<String, String>,
}

impl Identity {
    /// The node of the pod with this index.
    pub(super) fn member(&self, index: i32) -> Member {
        Member { id: self.first_id.saturating_add(index), identity: self.clone() }
    }
}

impl Pool {
    pub(super) fn members(&self) -> impl Iterator<Item = (String, Member)> {
        (0..self.replicas)
            .map(|index| (format!("{}-{index}", self.name), self.identity.member(index)))
    }
}

impl Plan {
    pub(super) fn members(&self) -> Members {
        self.pools.iter().flat_map(Pool::members).collect()
    }

    /// Finds a setting whose value no node would accept. Only a node can resolve a reference.
    pub(super) fn check_settings(&self) -> Result<(), String> {
        for (name, text) in self.settings.iter().filter(|(_, text)| !text.contains("${")) {
            if let Some(key) = keys::find_setting(name) {
                parse_value(name, key.kind, key.validator, text)?;
            }
        }
        Ok(())
    }

    /// Whether the node with this id and host was one of the chart's, and is no longer wanted. Nodes that somebody has
    /// added from elsewhere have other hosts.
    pub(super) fn has_dropped(&self, id: NodeId, host: &str) -> bool {
        let pod = host.strip_suffix(&self.domain).and_then(|pod| pod.strip_prefix(&self.name));
        let is_own = pod.is_some_and(|pod| pod.starts_with('-') && index(pod).is_some());
        is_own && self.members().values().all(|member| member.id != id)
    }
}

/// The number at the end of the name of a StatefulSet's pod.
pub(super) fn index(pod: &str) -> Option<i32> {
    pod.rsplit_once('-')?.1.parse().ok()
}
