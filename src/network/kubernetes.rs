//! A small client of Kubernetes' API, for a program in a pod.
//!
//! The address comes only from the variables that Kubernetes gives every pod, or from those that its Java client reads.
//! Requests go through no proxy and follow no redirection. No error has the token or the contents of an object.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::Value;
use tokio::time::{Instant, sleep};

use crate::http::{self, Endpoint, Message, Url};
use vltava_protocol::backoff::Backoff;
use vltava_protocol::types::host_port;

/// The folder with the token, the authority and the namespace of the pod's service account.
const ACCOUNT: &str = "/var/run/secrets/kubernetes.io/serviceaccount";
/// The size limit of a response. An object has at most 1.5 MiB, and a list has several.
const ANSWER_MAX: usize = 16 << 20;
/// How long [`Api::get`] retries while the API server is away.
const RETRY_TIME: Duration = Duration::from_secs(120);
/// The pauses between attempts.
const BACKOFF: Backoff = Backoff::new(200, 5_000);

/// The API server of the cluster that this pod runs in.
pub struct Api {
    endpoint: Endpoint,
    token: Token,
    namespace: Option<String>,
    retry_time: Duration,
}

/// The source of the bearer token for requests.
enum Token {
    /// No token is sent over `http:`, where others could read it.
    None,
    Text(String),
    /// A file, which the kubelet renews.
    File(PathBuf),
}

/// An object of the core API.
#[derive(Clone, Copy, Debug)]
pub struct Object<'a> {
    /// The kind, as in paths and roles: `secrets`, `configmaps`, `services`, `nodes`.
    pub resource: &'a str,
    /// The namespace; none for objects of the whole cluster.
    pub namespace: Option<&'a str>,
    pub name: &'a str,
}

impl Object<'_> {
    /// Returns the object's path in the API. Fails for a name that could change the path's meaning.
    fn path(&self) -> Result<String, String> {
        if let Some(wrong) =
            self.namespace.into_iter().chain([self.name]).find(|name| !Self::is_valid_name(name))
        {
            return Err(format!("'{wrong}' is not a valid name in Kubernetes"));
        }

        let namespace = self.namespace.map(|name| format!("namespaces/{name}/"));
        Ok(format!("/api/v1/{}{}/{}", namespace.unwrap_or_default(), self.resource, self.name))
    }

    /// Whether `name` can stand in a path as it is.
    fn is_valid_name(name: &str) -> bool {
        name.starts_with(|c: char| c.is_ascii_alphanumeric())
            && name.chars().all(|c| c.is_ascii_alphanumeric() || matches!(c, '-' | '.'))
    }
}

impl std::fmt::Display for Object<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let kind = match self.resource {
            "secrets" => "Secret",
            "configmaps" => "ConfigMap",
            "services" => "Service",
            "nodes" => "Node",
            "pods" => "Pod",
            other => other,
        };
        match self.namespace {
            Some(namespace) => write!(f, "the {kind} {namespace}/{}", self.name),
            None => write!(f, "the {kind} {}", self.name),
        }
    }
}

impl Api {
    /// Creates a client for the API server that the environment `variables` name, with the pod's
    /// service account. Sends no request.
    pub fn for_pod(variables: &BTreeMap<String, String>) -> Result<Self, String> {
        let variable = |name: &str| {
            variables
                .get(name)
                .map(|value| value.trim().to_owned())
                .filter(|value| !value.is_empty())
        };

        let service_address = || {
            let port = variable("KUBERNETES_SERVICE_PORT").map_or(Ok(443), |port| port.parse());
            let host = host_port(&variable("KUBERNETES_SERVICE_HOST")?, port.ok()?);
            Some(format!("https://{host}"))
        };
        let address = variable("KUBERNETES_MASTER").or_else(service_address).ok_or(
            "KUBERNETES_SERVICE_HOST and KUBERNETES_SERVICE_PORT name no API server: is this a pod of Kubernetes?",
        )?;
        let url = Url::parse(&address).ok_or(
            "the address of Kubernetes' API server is not a valid URL: check \
             KUBERNETES_MASTER or KUBERNETES_SERVICE_HOST",
        )?;

        // The token and the CA certificate are files of the service account, which Kubernetes
        // mounts into the pod, unless variables name other files.
        let file = |name: &str, usual: &str| variable(name).unwrap_or(format!("{ACCOUNT}/{usual}"));
        let token = match variable("KUBERNETES_AUTH_TOKEN") {
            // A token is never sent in clear text.
            _ if !url.origin().starts_with("https:") => Token::None,
            Some(text) => Token::Text(text),
            None => Token::File(file("KUBERNETES_AUTH_SERVICEACCOUNT_TOKEN", "token").into()),
        };
        let trust = BTreeMap::from([
            ("ssl.truststore.type".to_owned(), "PEM".to_owned()),
            ("ssl.truststore.location".to_owned(), file("KUBERNETES_CERTS_CA_FILE", "ca.crt")),
        ]);
        let endpoint = Endpoint::new(url, &trust).map_err(|why| {
            format!("cannot read the authority of Kubernetes' API server (is the service account mounted?): {why}")
        })?;

        let namespace = variable("KUBERNETES_NAMESPACE")
            .or_else(|| read_line(&Path::new(ACCOUNT).join("namespace")).ok());
        Ok(Self { endpoint: endpoint.direct(), token, namespace, retry_time: RETRY_TIME })
    }

    /// Makes [`get`](Self::get) give up after its first attempt.
    pub fn without_retries(self) -> Self {
        Self { retry_time: Duration::ZERO, ..self }
    }

    /// The pod's own namespace.
    pub fn namespace(&self) -> Option<&str> {
        self.namespace.as_deref()
    }

    /// Sends one request, and returns any status with its JSON (null if it has none). A PATCH is a merge patch.
    pub async fn send(
        &self,
        method: &str,
        path: &str,
        body: Option<&Value>,
    ) -> Result<(u16, Value), String> {
        let authorization = self.authorization()?;
        let content_type =
            if method == "PATCH" { "application/merge-patch+json" } else { "application/json" };
        let mut headers = vec![("Accept", "application/json")];
        if body.is_some() {
            headers.push(("Content-Type", content_type));
        }
        if let Some(authorization) = &authorization {
            headers.push(("Authorization", authorization.as_str()));
        }
        let message = Message {
            method,
            path: &format!("{}{path}", self.endpoint.url.path().trim_end_matches('/')),
            headers: &headers,
            body: body.map(|body| body.to_string().into()),
            answer_max: ANSWER_MAX,
        };

        let response = self.endpoint.call(&message, [http::TIMEOUT; 2]).await.map_err(|why| {
            format!("the API server at {} does not answer: {why}", self.endpoint.url.host())
        })?;
        Ok((response.status, serde_json::from_slice(&response.body).unwrap_or_default()))
    }

    /// Returns the value of the header `Authorization`. A token's file is read anew each time.
    fn authorization(&self) -> Result<Option<String>, String> {
        let token = match &self.token {
            Token::None => return Ok(None),
            Token::Text(text) => text.clone(),
            Token::File(path) => read_line(path)
                .map_err(|error| format!("cannot read the token {}: {error}", path.display()))?,
        };
        Ok(Some(format!("Bearer {token}")))
    }

    /// Reads an object, and retries for two minutes while the API server is away. Blocks the thread, so it is for the
    /// start of a program. The error names the object, and the right that is missing.
    pub fn get(&self, object: &Object<'_>) -> Result<Value, String> {
        // The caller may be inside a runtime already, so the request gets a thread of its own.
        let reading = || {
            let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
            runtime.map_err(|error| error.to_string())?.block_on(self.get_with_retries(object))
        };
        let read = std::thread::scope(|scope| scope.spawn(reading).join())
            .unwrap_or_else(|_| Err("the request has failed".to_owned()));
        read.map_err(|why| format!("cannot read {object}: {why}"))
    }

    /// Reads `object`. Retries until `retry_time` has passed if the server does not answer, is busy
    /// (429) or fails (5xx). Any other status is final.
    async fn get_with_retries(&self, object: &Object<'_>) -> Result<Value, String> {
        let path = object.path()?;
        let deadline = Instant::now() + self.retry_time;
        let mut backoff = BACKOFF;
        // Fail at once if the token cannot be read: retrying does not mount the service account.
        self.authorization()?;

        loop {
            let why = match self.send("GET", &path, None).await {
                Ok((200, json)) if json.is_object() => return Ok(json),
                Ok((401, _)) => return Err("the API server refuses the pod's token".to_owned()),
                Ok((403, _)) => {
                    return Err(format!(
                        "the pod's service account needs the right to `get` the resource `{}` with the name {}",
                        object.resource, object.name
                    ));
                }
                Ok((404, _)) => return Err("it does not exist".to_owned()),
                Ok((status @ (429 | 500..), _)) => {
                    format!("the API server answers with status {status}")
                }
                Ok((status, _)) => {
                    return Err(format!(
                        "the API server answers with status {status} and no object"
                    ));
                }
                Err(why) => why,
            };

            let pause = backoff.next_delay();
            if Instant::now() + pause > deadline {
                return Err(why);
            }
            tracing::warn!("cannot read {object} yet, trying again: {why}");
            sleep(pause).await;
        }
    }

    /// The values of a Secret or a ConfigMap by their keys. Blocks like [`get`](Self::get).
    pub fn values(&self, object: &Object<'_>) -> Result<BTreeMap<String, Vec<u8>>, String> {
        let json = self.get(object)?;

        let mut values = BTreeMap::new();
        for (key, value) in json.get("data").and_then(Value::as_object).into_iter().flatten() {
            // Secrets have their values in base64, and ConfigMaps as they are.
            let decoded = value.as_str().and_then(|text| match object.resource {
                "secrets" => STANDARD.decode(text).ok(),
                _ => Some(text.into()),
            });
            let bytes = decoded.ok_or_else(|| format!("{key} in {object} is malformed"))?;
            values.insert(key.clone(), bytes);
        }
        Ok(values)
    }
}

fn read_line(path: &Path) -> std::io::Result<String> {
    std::fs::read_to_string(path).map(|text| text.trim().to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn there_is_no_address_without_a_variable() {
        let error = Api::for_pod(&BTreeMap::new()).err().expect("this is no pod");
        assert!(error.contains("KUBERNETES_SERVICE_HOST"), "{error}");
    }

    #[test]
    fn no_token_goes_over_plain_http() {
        let variables =
            [("KUBERNETES_MASTER", "http://127.0.0.1:1"), ("KUBERNETES_AUTH_TOKEN", "t")];
        let api = Api::for_pod(&variables.map(|(name, value)| (name.into(), value.into())).into());
        assert_eq!(api.expect("an address").authorization(), Ok(None));
    }

    #[test]
    fn a_name_cannot_leave_its_path() {
        let path = |namespace, name| Object { resource: "secrets", namespace, name }.path();
        assert_eq!(path(Some("n"), "a.b-c").as_deref(), Ok("/api/v1/namespaces/n/secrets/a.b-c"));
        for name in ["", "..", "a/b", "a?watch=1"] {
            assert!(path(Some("n"), name).is_err() && path(Some(name), "a").is_err(), "{name}");
        }
    }
}
