//! The Jobs' memory, in the ConfigMap `NAME-applied`. A change is recorded before it is made, so that a later Job can
//! complete it or take it back, and can tell it from the changes of people.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::api::{self, CONFIG_MAPS, Kubernetes};
use super::plan::{Ids, Member, Plan, Rule, Settings};
use crate::command::Failure;
use crate::declared::overrides::Overrides;

/// The keys of the ConfigMap. Earlier releases know only the first, and need it.
const USERS: &str = "users.json";
const STATE: &str = "state.json";

/// Users with their ACLs.
pub(super) type Users = BTreeMap<String, BTreeSet<Rule>>;

#[derive(Clone, Debug, Default, PartialEq, Deserialize, Serialize)]
#[serde(default, rename_all = "camelCase")]
pub(super) struct Record {
    #[serde(skip)]
    pub(super) users: Users,
    /// The Secrets whose passwords are in use.
    pub(super) passwords: BTreeSet<String>,
    /// The Secrets of deleted users. A later user of the same name must not get their passwords.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub(super) retired: BTreeSet<String>,
    /// The node that each pod's claim belongs to.
    pub(super) volumes: BTreeMap<String, Member>,
    /// The pods whose nodes have left the cluster.
    pub(super) departed: BTreeSet<String>,
    pub(super) cordoned: Ids,
    /// The brokers that still lack their share of the replicas.
    pub(super) filling: Ids,
    /// While a Job moves replicas: the throttles from before.
    pub(super) throttles: Option<Throttles>,
    /// The topics that have got more replicas: from how many, and to how many.
    pub(super) raised: BTreeMap<String, (usize, usize)>,
    /// The values of the cluster's `min.insync.replicas` that may be the chart's.
    pub(super) min_in_sync: BTreeSet<usize>,
    pub(super) topics: BTreeMap<String, Overrides>,
}

/// The throttle settings of brokers and of topics, by their names.
#[derive(Clone, Debug, Default, PartialEq, Deserialize, Serialize)]
pub(super) struct Throttles {
    pub(super) brokers: BTreeMap<String, Settings>,
    pub(super) topics: BTreeMap<String, Settings>,
}

fn name(plan: &Plan) -> String {
    format!("{}-applied", plan.name)
}

impl Record {
    /// The stored record, or an empty one.
    pub(super) async fn read(kubernetes: &Kubernetes, plan: &Plan) -> Result<Self, Failure> {
        let config_map =
            kubernetes.get_if_allowed(CONFIG_MAPS, &name(plan)).await?.ok_or_else(|| {
                Failure::new(
                    "the Job may not read the ConfigMap in which earlier Jobs have noted their \
                 changes: check the Role of its service account",
                )
            })?;
        Self::parse(&config_map["data"])
            .map_err(|error| Failure::new(format!("ConfigMap {}: {error}", name(plan))))
    }

    /// Parses the `data` of the ConfigMap. A missing key counts as empty.
    fn parse(data: &Value) -> Result<Self, serde_json::Error> {
        let users = serde_json::from_str(data[USERS].as_str().unwrap_or("{}"))?;
        let state = serde_json::from_str(data[STATE].as_str().unwrap_or("{}"))?;
        Ok(Self { users, ..state })
    }

    pub(super) async fn write(&self, kubernetes: &Kubernetes, plan: &Plan) -> Result<(), Failure> {
        let data = json!({USERS: json!(self.users).to_string(), STATE: json!(self).to_string()});
        let object = json!({"metadata": lasting_metadata(plan, &name(plan)), "data": data});
        kubernetes.create(CONFIG_MAPS, &object).await?;
        kubernetes.patch(CONFIG_MAPS, api::name(&object), &object).await
    }
}

/// The metadata of an object that a Job makes. No template has it, so Argo CD would prune it.
pub(super) fn lasting_metadata(plan: &Plan, name: &str) -> Value {
    json!({"name": name, "labels": plan.labels, "annotations": {
        "argocd.argoproj.io/sync-options": "Prune=false,Delete=false",
        "argocd.argoproj.io/compare-options": "IgnoreExtraneous",
    }})
}
