//! The state that the chart's values ask for. `config/helm/templates/_plan.tpl` writes it.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use serde_json::Value;

use vltava_protocol::collect::CollectMap;
use vltava_protocol::types::NodeId;

pub(super) type Ids = BTreeSet<NodeId>;
pub(super) use crate::declared::{Settings, model::Rule};

#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Plan {
    /// The beginning of the names of all objects.
    pub(super) name: String,
    /// The end of the host names of all nodes, such as `.kafka.svc`.
    pub(super) domain: String,
    /// The labels of the StatefulSets, and of their pods and claims. All clusters of a release have them.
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
    /// The Job's own namespace.
    #[serde(skip)]
    pub(super) namespace: String,
    /// The place of the chart among the dependencies of another; empty if it is installed by itself.
    pub(super) chart: String,
    /// The Secrets that the nodes need and others make, each with a key.
    pub(super) secrets: Vec<(String, String)>,
    /// The names of all Services, and of the disruption budgets.
    pub(super) services: BTreeSet<String>,
    pub(super) budgets: BTreeSet<String>,
    /// The Services that have a fixed node port or class.
    pub(super) external: BTreeMap<String, External>,
    /// Whether brokers read their external addresses from their Services.
    pub(super) reads_services: bool,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct External {
    /// Zero if Kubernetes picks it.
    pub(super) node_port: u16,
    pub(super) class: String,
}

/// A StatefulSet.
#[derive(Debug, Default, Deserialize)]
pub(super) struct Pool {
    pub(super) name: String,
    pub(super) replicas: i32,
    /// The size of each disk, as a quantity of Kubernetes.
    pub(super) size: String,
    pub(super) identity: Identity,
    /// The storage class; empty for the default one.
    pub(super) class: String,
    /// The checksum of the pods' template, which they have in an annotation.
    pub(super) template: String,
    /// The nodes' file, and their variables. One whose value only a pod knows has a reference to itself.
    pub(super) properties: String,
    pub(super) variables: Settings,
}

/// The properties of a pool that cannot change while it runs. Its pods have them in an annotation.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize, Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Identity {
    pub(super) first_id: NodeId,
    pub(super) broker: bool,
    pub(super) controller: bool,
    /// The security protocol between nodes.
    pub(super) protocol: String,
}

/// The node of one pod.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize, Serialize)]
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

#[derive(Debug, Deserialize)]
pub(super) struct Topic {
    pub(super) name: String,
    pub(super) partitions: Option<i32>,
    pub(super) replicas: Option<i16>,
    pub(super) config: Settings,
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
        self.pools.iter().flat_map(Pool::members).collect_map()
    }

    pub(super) fn broker_ids(&self) -> Ids {
        brokers(&self.members())
    }

    /// Whether a StatefulSet or a pod of the release belongs to this cluster. `labelled` has the label of its pool.
    pub(super) fn owns(&self, name: &str, labelled: &Value) -> bool {
        let rest = name.strip_prefix(&self.name).and_then(|rest| rest.strip_prefix('-'));
        let pool = labelled["metadata"]["labels"]["vltava/pool"].as_str();
        rest.is_some_and(|rest| {
            pool.is_none_or(|pool| rest == pool || (index(rest).is_some() && set_of(rest) == pool))
        })
    }

    pub(super) fn has_release_labels(&self, object: &Value) -> bool {
        self.labels.iter().all(|(key, value)| object["metadata"]["labels"][key] == *value)
    }

    /// The beginning of a command in a message. Its reader may have another namespace as the current one.
    pub(super) fn kubectl(&self) -> String {
        format!("kubectl --namespace {}", self.namespace)
    }

    /// The way out for an installation whose first start has failed.
    pub(super) fn how_to_begin_again(&self) -> String {
        let release = self.labels.get("app.kubernetes.io/instance").unwrap_or(&self.name);
        let removal = if self.chart.is_empty() {
            format!("run 'helm uninstall --namespace {} {release}'", self.namespace)
        } else {
            format!("uninstall the dependency {}", self.chart)
        };
        format!("If the cluster has never run, {removal}, delete its claims, and install it again")
    }

    /// Whether the node with this id and host was one of the chart's, and is no longer wanted. Nodes that somebody has
    /// added from elsewhere have other hosts.
    pub(super) fn has_dropped(&self, id: NodeId, host: &str) -> bool {
        let pod = host.strip_suffix(&self.domain).and_then(|pod| pod.strip_prefix(&self.name));
        let is_own = pod.is_some_and(|pod| pod.starts_with('-') && index(pod).is_some());
        is_own && self.members().values().all(|member| member.id != id)
    }
}

pub(super) fn brokers(members: &Members) -> Ids {
    members.values().filter(|member| member.identity.broker).map(|member| member.id).collect()
}

pub(super) fn controllers(members: &Members) -> Ids {
    members.values().filter(|member| member.identity.controller).map(|member| member.id).collect()
}

/// The name of a pod's StatefulSet.
pub(super) fn set_of(pod: &str) -> &str {
    pod.rsplit_once('-').map_or(pod, |(set, _)| set)
}

/// The number at the end of the name of a StatefulSet's pod.
pub(super) fn index(pod: &str) -> Option<i32> {
    pod.rsplit_once('-')?.1.parse().ok()
}
