//! Reads and changes the objects of Kubernetes in the pod's own namespace.

use std::time::Duration;

use serde_json::{Value, json};

use super::{ensure, until};
use crate::command::Failure;
use vltava_network::kubernetes::Api;
use vltava_protocol::collect::CollectMap;

/// A kind of object: the path of its API group, and its plural name.
pub(super) type Kind = (&'static str, &'static str);

pub(super) const BUDGETS: Kind = ("/apis/policy/v1", "poddisruptionbudgets");
pub(super) const CLAIMS: Kind = ("/api/v1", "persistentvolumeclaims");
pub(super) const CONFIG_MAPS: Kind = ("/api/v1", "configmaps");
pub(super) const JOBS: Kind = ("/apis/batch/v1", "jobs");
pub(super) const NODES: Kind = ("/api/v1", "nodes");
pub(super) const PODS: Kind = ("/api/v1", "pods");
pub(super) const SECRETS: Kind = ("/api/v1", "secrets");
pub(super) const SERVICES: Kind = ("/api/v1", "services");
pub(super) const SETS: Kind = ("/apis/apps/v1", "statefulsets");

const FORBIDDEN: u16 = 403;
const NOT_FOUND: u16 = 404;
const CONFLICT: u16 = 409;
const TOO_MANY_REQUESTS: u16 = 429;
/// How long a request is retried while the API server is away.
const OUTAGE_MAX: Duration = Duration::from_secs(120);

pub(super) struct Kubernetes {
    api: Api,
    pub(super) namespace: String,
}

impl Kubernetes {
    /// Connects with the service account of the pod in which this process runs.
    pub(super) fn for_pod() -> Result<Self, Failure> {
        let variables = std::env::vars_os()
            .filter_map(|(name, value)| name.into_string().ok().zip(value.into_string().ok()));
        let api = Api::for_pod(&variables.collect_map()).map_err(Failure::new)?;
        let namespace = api
            .namespace()
            .ok_or_else(|| {
                Failure::new(
                    "the namespace is unknown: this command must run in a pod that has a service \
                 account",
                )
            })?
            .to_owned();
        Ok(Self { namespace, api })
    }

    /// The object of this name, if it exists.
    pub(super) async fn get(&self, kind: Kind, name: &str) -> Result<Option<Value>, Failure> {
        self.call("GET", kind, &format!("/{name}"), None, &[NOT_FOUND]).await
    }

    /// Returns the object of this name, or JSON null if there is none. Returns `None` if the Job has
    /// no right to it.
    pub(super) async fn get_if_allowed(
        &self,
        kind: Kind,
        name: &str,
    ) -> Result<Option<Value>, Failure> {
        let (status, object) =
            self.send("GET", kind, &format!("/{name}"), None, &[FORBIDDEN, NOT_FOUND]).await?;
        Ok(match status {
            FORBIDDEN => None,
            NOT_FOUND => Some(Value::Null),
            _ => Some(object),
        })
    }

    /// The objects with the labels of `selector`.
    pub(super) async fn list(&self, kind: Kind, selector: &str) -> Result<Vec<Value>, Failure> {
        let query = format!("?labelSelector={}", selector.replace('=', "%3D"));
        let list = self.call("GET", kind, &query, None, &[]).await?.unwrap_or_default();
        let items = list["items"].as_array().cloned();
        items.ok_or_else(|| Failure::new(format!("the list of {} has no items", kind.1)))
    }

    /// Creates an object. One that exists stays as it is.
    pub(super) async fn create(&self, kind: Kind, object: &Value) -> Result<(), Failure> {
        self.call("POST", kind, "", Some(object), &[CONFLICT]).await.map(drop)
    }

    /// Merges `change` into an object.
    pub(super) async fn patch(
        &self,
        kind: Kind,
        name: &str,
        change: &Value,
    ) -> Result<(), Failure> {
        self.call("PATCH", kind, &format!("/{name}"), Some(change), &[]).await.map(drop)
    }

    /// Deletes an object, unless it is gone or the preconditions in `options` do not hold any more.
    pub(super) async fn delete(
        &self,
        kind: Kind,
        name: &str,
        options: &Value,
    ) -> Result<(), Failure> {
        let rest = format!("/{name}");
        self.call("DELETE", kind, &rest, Some(options), &[NOT_FOUND, CONFLICT]).await.map(drop)
    }

    /// As `delete`. Returns false if the Job has no right to the object.
    pub(super) async fn delete_if_allowed(
        &self,
        kind: Kind,
        object: &Value,
    ) -> Result<bool, Failure> {
        let rest = format!("/{}", name(object));
        let harmless = [NOT_FOUND, CONFLICT, FORBIDDEN];
        Ok(self.send("DELETE", kind, &rest, Some(&exactly(object)), &harmless).await?.0
            != FORBIDDEN)
    }

    /// As `delete`, for a pod, but only if its disruption budget allows that.
    pub(super) async fn evict(&self, pod: &str, options: &Value) -> Result<(), Failure> {
        let eviction = json!({
            "apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": pod}, "deleteOptions": options,
        });
        let rest = format!("/{pod}/eviction");
        self.call("POST", PODS, &rest, Some(&eviction), &[NOT_FOUND, CONFLICT]).await.map(drop)
    }

    /// The answer to a request; none if it has one of the `harmless` statuses.
    async fn call(
        &self,
        method: &'static str,
        kind: Kind,
        rest: &str,
        body: Option<&Value>,
        harmless: &[u16],
    ) -> Result<Option<Value>, Failure> {
        let (status, answer) = self.send(method, kind, rest, body, harmless).await?;
        Ok(if harmless.contains(&status) { None } else { Some(answer) })
    }

    /// Sends a request to the API server, and returns the status and the body of the response.
    ///
    /// `kind` is the type of object, and `rest` is what follows it in the path, such as an object's
    /// name. Retries for up to `OUTAGE_MAX` while the server is unreachable or overloaded. Fails for
    /// any status that is neither a success nor one of `harmless`.
    async fn send(
        &self,
        method: &'static str,
        kind: Kind,
        rest: &str,
        body: Option<&Value>,
        harmless: &[u16],
    ) -> Result<(u16, Value), Failure> {
        let (group, plural) = kind;
        // Nodes belong to no namespace.
        let path = if kind == NODES {
            format!("{group}/{plural}{rest}")
        } else {
            format!("{group}/namespaces/{}/{plural}{rest}", self.namespace)
        };
        let refusal = |status: u16, answer: &Value| {
            format!("{method} {path}: {status} {}", text(&answer["message"]))
        };

        let (status, answer) = until(OUTAGE_MAX, async || {
            let (status, answer) =
                self.api.send(method, &path, body).await.map_err(Failure::new)?;
            let is_temporary = status >= 500 || status == TOO_MANY_REQUESTS;
            ensure(!is_temporary, || refusal(status, &answer))?;
            Ok((status, answer))
        })
        .await?;

        let is_accepted = (200..300).contains(&status) || harmless.contains(&status);
        ensure(is_accepted, || refusal(status, &answer))?;
        Ok((status, answer))
    }
}

/// Returns the options that delete exactly this object, and not a later one of the same name.
pub(super) fn exactly(object: &Value) -> Value {
    json!({"preconditions": {"uid": object["metadata"]["uid"]}})
}

/// The text of a field; empty if it is missing.
pub(super) fn text(field: &Value) -> &str {
    field.as_str().unwrap_or_default()
}

pub(super) fn name(object: &Value) -> &str {
    text(&object["metadata"]["name"])
}

/// The elements of a list; none if it is missing.
pub(super) fn items(field: &Value) -> impl Iterator<Item = &Value> {
    field.as_array().into_iter().flatten()
}
