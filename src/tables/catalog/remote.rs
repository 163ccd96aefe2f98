//! The client of a REST catalog outside of the cluster, with a token, OAuth2 or the signatures of AWS.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use serde::Deserialize;
use serde_json::{Value, json};
use tokio::sync::{Mutex, OnceCell};
use tokio::time::Instant;

use crate::folder::READ_BYTES_MAX;
use crate::iceberg::metadata::Metadata;
use crate::{Failure, Result};
use vltava_config::Config;
use vltava_network::dependency::{Dependency, Fingerprint, PAUSE, Secret};
use vltava_network::http::{Endpoint, Message, Response, TIMEOUT, Url};
use vltava_objects::object_store::Identity;
use vltava_protocol::tables::split_name;
use vltava_schemas::catalog::escaped;

const TIMES: [Duration; 2] = [TIMEOUT, Duration::from_secs(30)];
/// The longest time for which a token of OAuth2 is used, in seconds.
const TOKEN_SECONDS_MAX: u64 = 3_600;

/// The properties by which a catalog deletes its old metadata files, of which it writes one for each commit.
pub(crate) const METADATA_CLEANUP: [(&str, &str); 2] = [
    ("write.metadata.delete-after-commit.enabled", "true"),
    ("write.metadata.previous-versions-max", "10"),
];

/// The catalog of `iceberg.catalog.uri`.
pub struct Remote {
    endpoint: Endpoint,
    warehouse: String,
    /// The token, or with an `issuer` the client's id and secret.
    secret: Secret,
    /// The endpoint for tokens, and their scope.
    issuer: Option<(Endpoint, String)>,
    /// The issuer's last token, and the time to ask for the next.
    token: Mutex<Option<(String, Instant)>>,
    /// The service of AWS for which requests are signed.
    signer: Option<(String, Identity)>,
    /// The path of the namespaces, which the catalog chooses.
    namespaces: OnceCell<String>,
    dependency: Arc<Dependency>,
}

impl Remote {
    /// Creates the client of the catalog that the settings name, if any. It sends no request.
    ///
    /// # Errors
    /// A message that names the setting that is wrong.
    pub fn from_config(config: &Config) -> Result<Option<Self>, String> {
        let uri = config.iceberg_catalog_uri().trim_end_matches('/');
        if uri.is_empty() {
            return Ok(None);
        }

        let truststore = config.iceberg_catalog_truststore_location();
        let mut options = BTreeMap::new();
        if !truststore.is_empty() {
            options.insert("ssl.truststore.location".to_owned(), truststore.to_owned());
            options.insert("ssl.truststore.type".to_owned(), "PEM".to_owned());
        }
        let token = config.iceberg_catalog_token().unwrap_or_default();
        let credential = config.iceberg_catalog_credential().unwrap_or_default();
        let has_secret = !token.is_empty() || !credential.is_empty();
        // Both endpoints get secrets, so `for_logins` keeps them from going through a proxy that
        // only `HTTP_PROXY` names.
        let endpoint = |key: &str, uri: &str| {
            let url = Url::parse(uri)
                .ok_or(format!("{key} must be an http or https URL without a user"))?;
            if has_secret && url.is_exposed() && !config.iceberg_catalog_plaintext_passwords() {
                return Err(format!(
                    "{key}: the login to the catalog would go to {} in clear text. Use https://, or \
                     set iceberg.catalog.plaintext.passwords=true to allow it",
                    url.host_name()
                ));
            }
            Endpoint::new(url, &options)
                .map(Endpoint::for_logins)
                .map_err(|why| format!("iceberg.catalog.truststore.location cannot be used: {why}"))
        };
        let catalog = endpoint("iceberg.catalog.uri", uri)?;

        // At most one of these three may be set. An empty setting is one that is not set.
        let aws_service =
            Some(config.iceberg_catalog_signing_name()).filter(|name| !name.is_empty());
        let are_set = [!token.is_empty(), !credential.is_empty(), aws_service.is_some()];
        if are_set.into_iter().filter(|is_set| *is_set).count() > 1 {
            return Err(
                "set only one of iceberg.catalog.token, .credential and .signing.name".to_owned()
            );
        }

        let (secret, issuer) = if credential.is_empty() {
            (Secret::new("iceberg.catalog.token", token.to_owned()), None)
        } else {
            // An OAuth2 credential is exchanged for tokens at the `issuer`.
            let issuer_uri = match config.iceberg_catalog_oauth2_server_uri() {
                "" => format!("{uri}/v1/oauth/tokens"),
                named => named.to_owned(),
            };
            let issuer = endpoint("iceberg.catalog.oauth2.server.uri", &issuer_uri)?;
            let secret = Secret::new("iceberg.catalog.credential", credential.to_owned());
            (secret, Some((issuer, config.iceberg_catalog_scope().to_owned())))
        };

        Ok(Some(Self {
            endpoint: catalog,
            warehouse: config.iceberg_catalog_warehouse().to_owned(),
            secret,
            issuer,
            token: Mutex::default(),
            signer: aws_service.map(|aws_service| (aws_service.to_owned(), Identity::default())),
            namespaces: OnceCell::new(),
            dependency: Dependency::on("iceberg-catalog"),
        }))
    }

    /// Reads the metadata of a table. `None` if the catalog has no such table.
    pub(crate) async fn load(&self, name: &str) -> Result<Option<Metadata>> {
        #[derive(Deserialize)]
        struct Loaded {
            metadata: Metadata,
        }
        let response = self.call(&self.path_of(name).await?, None, &[404]).await?;
        if response.status == 404 {
            return Ok(None);
        }
        let loaded: Loaded =
            serde_json::from_slice(&response.body).map_err(|error| self.unreadable(&error))?;
        Ok(Some(loaded.metadata))
    }

    /// Creates a namespace if the catalog lacks it, and returns its path.
    async fn ensure_namespace(&self, namespace: &str) -> Result<String> {
        let root = self.namespaces().await?;
        let path = format!("{root}/{namespace}");
        if self.call(&path, None, &[403, 404]).await?.status == 404 {
            let request = json!({"namespace": [namespace], "properties": {}});
            self.call(root, Some(&request), &[409]).await?;
        }
        Ok(path)
    }

    /// Registers an existing table, whose current metadata is in `file`.
    pub(super) async fn register(&self, name: &str, file: &str) -> Result<()> {
        let (namespace, table) = split_name(name);
        let request = json!({"name": table, "metadata-location": file});
        let path = self.ensure_namespace(namespace).await? + "/register";
        self.call(&path, Some(&request), &[409]).await?;
        Ok(())
    }

    /// Creates a table, unless there is one of its name.
    pub(super) async fn create(&self, name: &str, first: &Metadata) -> Result<()> {
        let (namespace, table) = split_name(name);
        let mut request = json!({
            "name": table,
            "partition-spec": first.partition_specs.first(),
            "location": first.location,
            "schema": first.schemas.first(),
            "properties": first.properties,
        });
        request["properties"]["format-version"] = first.format_version.to_string().into();
        for (name, value) in METADATA_CLEANUP {
            if !first.properties.contains_key(name) {
                request["properties"][name] = value.into();
            }
        }

        let path = self.ensure_namespace(namespace).await? + "/tables";
        self.call(&path, Some(&request), &[409]).await?;
        self.load(name).await?.map(drop).ok_or_else(|| "the catalog has not created it".into())
    }

    pub(super) async fn commit(&self, name: &str, request: &Value) -> Result<()> {
        let response = self.call(&self.path_of(name).await?, Some(request), &[409]).await?;
        if response.status == 409 { Err(refusal(&response).into()) } else { Ok(()) }
    }

    async fn path_of(&self, name: &str) -> Result<String> {
        let (namespace, table) = split_name(name);
        Ok(format!("{}/{namespace}/tables/{table}", self.namespaces().await?))
    }

    /// The path of the namespaces. The catalog is asked for it only once.
    async fn namespaces(&self) -> Result<&String> {
        self.namespaces.get_or_try_init(|| self.ask_for_namespaces()).await
    }

    /// Reads the catalog's configuration, which may have a prefix for the path of the namespaces.
    async fn ask_for_namespaces(&self) -> Result<String> {
        let root = format!("{}/v1", self.endpoint.url.path().trim_end_matches('/'));
        let path = match self.warehouse.as_str() {
            "" => format!("{root}/config"),
            warehouse => format!("{root}/config?warehouse={}", escaped(warehouse)),
        };
        let body = self.call(&path, None, &[]).await?.body;
        let config: Value =
            serde_json::from_slice(&body).map_err(|error| self.unreadable(&error))?;

        let prefix =
            ["overrides", "defaults"].iter().find_map(|key| config[key]["prefix"].as_str());
        Ok(match prefix {
            None | Some("") => format!("{root}/namespaces"),
            Some(prefix) => format!("{root}/{}/namespaces", prefix.trim_matches('/')),
        })
    }

    /// Sends an authenticated request to the catalog: a GET, or a POST of `body`. Any status but a
    /// success or one of `expected` is a failure.
    ///
    /// The outcome is reported to `self.dependency`, which tracks the catalog's health.
    async fn call(&self, path: &str, body: Option<&Value>, expected: &[u16]) -> Result<Response> {
        let secret = self.secret.value(&self.dependency).await;
        let fingerprint = Fingerprint::new(&[&self.endpoint.url.origin(), &secret]);
        // Fails without a request during the pause after the catalog has refused this credential.
        self.dependency.admit(fingerprint)?;
        let (token, is_fresh) = self.token(secret, fingerprint).await?;

        let bearer = format!("Bearer {token}");
        let mut headers = vec![("Content-Type", "application/json")];
        if !token.is_empty() {
            headers.push(("Authorization", bearer.as_str()));
        }
        let body = body.map(Value::to_string);
        let mut signature = Vec::new();
        if let Some((aws_service, identity)) = &self.signer {
            signature =
                identity.sign(aws_service, (&self.endpoint.url, path), body.as_deref()).await?;
        }
        headers.extend(signature.iter().map(|(name, value)| (*name, value.as_str())));

        let response = self.send(&self.endpoint, path, &headers, body).await?;
        if (200..300).contains(&response.status) || expected.contains(&response.status) {
            self.dependency.accepted();
            return Ok(response);
        }

        // AWS repeats the headers of a request whose signature it refuses, so hide the secrets.
        let secrets = signature
            .iter()
            .map(|(_, value)| value)
            .chain([&token])
            .filter(|secret| !secret.is_empty());
        let why = secrets.fold(refusal(&response), |why, secret| why.replace(secret, "…"));
        // 401 and 419 refuse the token. If it is fresh, the credential is wrong, and calls pause. A
        // remembered token may only have expired, so the next call asks for a new one.
        match response.status {
            401 | 419 if is_fresh => self.dependency.refused(fingerprint, PAUSE, &why),
            401 | 419 => *self.token.lock().await = None,
            _ => self.dependency.failed(&why),
        }
        Err(why.into())
    }

    /// Returns the token for a request, and whether it is fresh. Without OAuth2, `secret` is the
    /// token. Otherwise it is `client id:client secret`, and the token is a remembered one, or a
    /// new one from the OAuth2 server. Only a remembered token is not fresh.
    ///
    /// `fingerprint` identifies `secret`, so that a refused one is not tried again at once.
    async fn token(&self, secret: String, fingerprint: Fingerprint) -> Result<(String, bool)> {
        let Some((issuer, scope)) = &self.issuer else { return Ok((secret, true)) };
        let mut remembered = self.token.lock().await;
        if let Some((token, until)) = remembered.as_ref()
            && Instant::now() < *until
        {
            return Ok((token.clone(), false));
        }

        // Fails without a request during the pause after this credential was refused.
        self.dependency.admit(fingerprint)?;
        let (id, secret) = secret.split_once(':').unwrap_or(("", &secret));
        let [id, secret, scope] = [id, secret, scope].map(escaped);
        let form = format!(
            "grant_type=client_credentials&client_id={id}&client_secret={secret}&scope={scope}"
        );
        let headers = [("Content-Type", "application/x-www-form-urlencoded")];
        let response = self.send(issuer, issuer.url.path(), &headers, Some(form)).await?;
        let answer: Value = serde_json::from_slice(&response.body).unwrap_or_default();
        let Some(token) = answer["access_token"].as_str() else {
            let why = format!(
                "{} gives no token for iceberg.catalog.credential: status {}",
                issuer.url, response.status
            );
            self.dependency.refused(fingerprint, PAUSE, &why);
            return Err(why.into());
        };

        // Renew the token after half of its lifetime.
        let seconds = answer["expires_in"].as_u64().unwrap_or(u64::MAX).min(TOKEN_SECONDS_MAX);
        *remembered = Some((token.to_owned(), Instant::now() + Duration::from_secs(seconds) / 2));
        Ok((token.to_owned(), true))
    }

    /// Sends one HTTP request. No answer, a server error and throttling are failures, and mark the
    /// catalog as unavailable.
    async fn send(
        &self,
        endpoint: &Endpoint,
        path: &str,
        headers: &[(&str, &str)],
        body: Option<String>,
    ) -> Result<Response> {
        let method = if body.is_some() { "POST" } else { "GET" };
        let message = Message {
            method,
            path,
            headers,
            body: body.map(Into::into),
            answer_max: READ_BYTES_MAX,
        };
        let why = match endpoint.call(&message, TIMES).await {
            Ok(response) if response.status < 500 && response.status != 429 => return Ok(response),
            Ok(response) => format!("{} answers with the status {}", endpoint.url, response.status),
            Err(error) => format!("{} does not answer: {error}", endpoint.url),
        };
        self.dependency.unavailable(&why);
        Err(why.into())
    }

    /// Marks the catalog as unavailable because its answer cannot be parsed, and returns the
    /// failure.
    fn unreadable(&self, error: &serde_json::Error) -> Failure {
        let why = format!(
            "{} does not answer as an Iceberg catalog: {:.200}",
            self.endpoint.url,
            error.to_string()
        );
        self.dependency.unavailable(&why);
        why.into()
    }
}

/// Describes an error response of the catalog, with its message unless that is very long.
fn refusal(response: &Response) -> String {
    let answer: Value = serde_json::from_slice(&response.body).unwrap_or_default();
    let message = answer.get("error").unwrap_or(&answer)["message"]
        .as_str()
        .filter(|text| text.len() <= 1_000);
    format!(
        "the catalog answers with the status {}: {}",
        response.status,
        message.unwrap_or("no reason")
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_token_leaves_the_machine_in_clear_text_only_with_consent() {
        let refusal = |uri: &str, token: &str, consent: &str| {
            let config = Config::from_map([
                ("process.roles", "broker"),
                ("node.id", "1"),
                ("listeners", "PLAINTEXT://127.0.0.1:9092"),
                ("controller.listener.names", "CONTROLLER"),
                ("controller.quorum.voters", "2@127.0.0.1:9093"),
                ("iceberg.catalog.uri", uri),
                ("iceberg.catalog.token", token),
                ("iceberg.catalog.plaintext.passwords", consent),
            ]);
            Remote::from_config(&config.expect("a configuration")).err()
        };
        let why = refusal("http://a.test", "secret", "false").expect("it is refused");
        assert!(why.contains("iceberg.catalog.plaintext.passwords=true"), "{why}");
        assert_eq!(refusal("http://a.test", "secret", "true"), None);
        assert_eq!(refusal("http://a.test", "", "false"), None);
        assert_eq!(refusal("http://localhost", "secret", "false"), None);
    }
}
