//! Tokens for Google Cloud Storage: by one of Google's JSON files of credentials, or from a metadata server.
//!
//! A file is read again for each token, so a new key needs no restart. No program is started for a token.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use ring::rand::SystemRandom;
use ring::signature::{RSA_PKCS1_SHA256, RsaKeyPair};
use serde_json::{Value, json};

use super::input::{Named, at_most_one, field, reread};
use super::server::Server;
use super::{Asked, Issued, Issuer, Token};
use crate::object_store::{Error, Variables};
use vltava_network::dependency::Fingerprint;
use vltava_network::tls;
use vltava_protocol::clock::Clock;

const STORAGE_SCOPE: &str = "https://www.googleapis.com/auth/devstorage.read_write";
/// The scope that an exchange of tokens and an impersonation need.
const PLATFORM_SCOPE: &str = "https://www.googleapis.com/auth/cloud-platform";
/// The token endpoint of a file that names none. It is the audience also behind a private endpoint or a proxy.
const TOKEN_URI: &str = "https://oauth2.googleapis.com/token";
const METADATA_PATH: &str = "/computeMetadata/v1/instance/service-accounts/default/token";
/// The lifetime of an assertion, and the usual one of an impersonated account's token, in seconds.
const HOUR_S: i64 = 3_600;

const NO_SOURCE: &str = "Google Cloud Storage needs credentials: a JSON file in storage.gcs.credentials.path or \
    GOOGLE_APPLICATION_CREDENTIALS. For the identity of a machine or of a pod in GKE, name the address of the metadata \
    server in storage.gcs.metadata.url or GCE_METADATA_HOST: Vltava has none built in. See docs/run/cloud-credentials.md";

/// The settings of an identity in Google Cloud. The default takes all from the environment.
#[derive(Clone, Debug, Default)]
pub(crate) struct GoogleIdentity {
    json: Option<Named>,
    file: Option<Named>,
    metadata: Option<Named>,
    /// Whether requests go without credentials, unless a setting has some.
    is_anonymous: bool,
}

/// The chosen source of tokens.
pub(super) enum Source {
    Credentials(Credentials),
    Metadata(Box<Server>),
}

/// The place of Google's JSON.
#[derive(Clone)]
pub(super) enum Credentials {
    Setting(Named),
    File(Named),
}

impl GoogleIdentity {
    /// Reads the settings of the identity. `take` removes a key from the store's settings, and
    /// returns its value. `prefix` is only for messages. Pure.
    pub(crate) fn parse(
        prefix: &str,
        take: &mut dyn FnMut(&str) -> Option<String>,
    ) -> Result<Self, String> {
        let mut setting = |name: &str| {
            let key = format!("storage.gcs.{name}");
            take(&key).map(|value| Named::new(format!("{prefix}{key}"), &value))
        };
        let json = setting("credentials.json");
        let file = setting("credentials.path");
        let metadata = setting("metadata.url");
        let default = setting("credentials.default");
        at_most_one(&[&json, &file, &metadata])?;

        // `credentials.default=false` asks for no credentials. `true` asks for those of the
        // environment, and so excludes any in the settings.
        let is_anonymous = match &default {
            Some(flag) if flag.value().eq_ignore_ascii_case("false") => true,
            Some(flag) if !flag.value().eq_ignore_ascii_case("true") => {
                return Err(format!("{} must be true or false", flag.name));
            }
            _ => {
                at_most_one(&[&json, &file, &default])?;
                false
            }
        };
        Ok(Self { json, file, metadata, is_anonymous })
    }

    /// No credentials, as for an emulator.
    pub(crate) fn anonymous() -> Self {
        Self { is_anonymous: true, ..Self::default() }
    }

    /// Chooses the source of tokens: by the settings, else by Google's variables and gcloud's file.
    /// Returns `None` if requests go without credentials.
    pub(super) fn source(&self, variables: &Variables) -> Result<Option<Source>, String> {
        let variable = |name| Named::variable(variables, name);
        let credentials = match self.clone() {
            Self { json: Some(json), .. } => Credentials::Setting(json),
            Self { file: Some(file), .. } => Credentials::File(file),
            Self { metadata: Some(address), .. } => return Source::metadata(&address).map(Some),
            Self { is_anonymous: true, .. } => return Ok(None),
            _ => {
                let file = variable("GOOGLE_APPLICATION_CREDENTIALS");
                let Some(file) = file.or_else(|| gcloud_credentials_file(variables)) else {
                    let address = variable("GCE_METADATA_HOST").ok_or(NO_SOURCE)?;
                    return Source::metadata(&address).map(Some);
                };
                Credentials::File(file)
            }
        };
        // Wrong credentials stop the start.
        credentials.plan()?;
        Ok(Some(Source::Credentials(credentials)))
    }
}

/// The file of `gcloud auth application-default login`, if there is one.
fn gcloud_credentials_file(variables: &Variables) -> Option<Named> {
    let variable = |name| Some(Named::variable(variables, name)?.value().to_owned());
    let folder = match variable("CLOUDSDK_CONFIG") {
        Some(folder) => folder,
        None => format!("{}/.config/gcloud", variable("HOME")?),
    };
    let path = format!("{folder}/application_default_credentials.json");
    Path::new(&path).is_file().then(|| Named::new("gcloud's default credentials", &path))
}

impl Source {
    fn metadata(address: &Named) -> Result<Self, String> {
        // The variable has a bare host.
        let protocol = if address.value().contains("://") { "" } else { "http://" };
        let base = address.value().trim_end_matches('/');
        let address = address.with(&format!("{protocol}{base}{METADATA_PATH}"));
        let advice =
            "Check that the machine has a service account, or that the pod has a workload identity";
        Ok(Self::Metadata(Box::new(Server::for_machine(&address, advice)?)))
    }

    /// Gets a new token: from the metadata server, or by the steps that the JSON credentials
    /// describe.
    pub(super) async fn fetch(
        self: Arc<Self>,
        issuer: Arc<Issuer>,
    ) -> Result<Issued<Token>, Error> {
        let credentials = match &*self {
            Self::Credentials(credentials) => credentials.clone(),
            Self::Metadata(server) => {
                let headers = [("Metadata-Flavor", "Google")];
                let request = async {
                    let body = server.ask("GET", server.path(), &headers, None, &[]).await?;
                    server.read(&body, Token::issued)
                };
                return issuer.ask(server.fingerprint(&[]), request).await;
            }
        };

        // Read the credentials anew, since their file may have been replaced.
        let Plan { first, impersonation, credential } = reread(move || credentials.plan()).await?;
        // They hold either a ready token, or an OAuth grant by which to request one.
        let grant = match first {
            First::Token(token) => return Ok(Issued::local(token)),
            First::Grant(grant) => grant,
        };
        let requests = async {
            let issued = grant.send().await?;
            // To impersonate a service account, exchange the token for one of that account.
            match impersonation {
                Some(impersonation) => impersonation.send(issued.value()).await,
                None => Ok(issued),
            }
        };
        // `issuer` sends nothing if the credentials with this fingerprint were refused lately.
        issuer.ask(credential, requests).await
    }
}

impl Credentials {
    /// Reads the credentials, and prepares the requests for one token. Blocks.
    fn plan(&self) -> Result<Plan, String> {
        let (name, text) = match self {
            Self::Setting(json) => (&json.name, json.value().to_owned()),
            Self::File(file) => (&file.name, file.read()?),
        };
        // A properties file turns the `\n` of a private key into line feeds, which JSON forbids in a string.
        let json: Value = serde_json::from_str(&text).or_else(|error| {
            serde_json::from_str(&text.replace(['\r', '\n'], " "))
                .map_err(|_| format!("the credentials of {name} are not JSON: {error}"))
        })?;
        Plan::read(&json).map_err(|why| format!("the credentials of {name} cannot be used: {why}"))
    }
}

/// The steps to a token.
struct Plan {
    first: First,
    impersonation: Option<Impersonation>,
    /// Identifies the credentials, so that refused ones are not sent again at once.
    credential: Fingerprint,
}

/// The first step to a token: one that the JSON has, or a request for one.
enum First {
    Token(Token),
    Grant(Box<Grant>),
}

/// A form for a token endpoint.
struct Grant {
    server: Server,
    fields: Vec<(&'static str, String)>,
    secrets: Vec<(&'static str, String)>,
}

/// The exchange of a token for that of a service account.
struct Impersonation {
    server: Server,
    delegates: Value,
    lifetime_s: u64,
}

fn needed<'a>(json: &'a Value, name: &str) -> Result<&'a str, String> {
    field(json, name).ok_or_else(|| format!("the field {name} is missing"))
}

/// The JSON's field `name`, as a field of the same name in a form.
fn form_field(json: &Value, name: &'static str) -> Result<(&'static str, String), String> {
    Ok((name, needed(json, name)?.to_owned()))
}

impl Plan {
    /// Reads Google's JSON credentials, and returns the steps that lead to a token.
    ///
    /// The JSON has either a ready token, or an identity for which a token must be requested by an
    /// OAuth grant. In a second step, that identity may impersonate a service account.
    fn read(json: &Value) -> Result<Self, String> {
        if let Some(token) = field(json, "access_token")
            && json["type"].is_null()
        {
            let token = Token::new(token).ok_or("the field access_token is not a token")?;
            let credential = Fingerprint::new(&[token.secret()]);
            return Ok(Self { first: First::Token(token), impersonation: None, credential });
        }

        // With impersonation, the identity's token is exchanged at a URL for a service account's.
        let url_field = "service_account_impersonation_url";
        let (identity, impersonation_url) = match needed(json, "type")? {
            "impersonated_service_account" => {
                (&json["source_credentials"], Some(needed(json, url_field)?))
            }
            _ => (json, field(json, url_field)),
        };
        // A token that is to be exchanged needs the scope for that exchange, and not that for
        // storage.
        let scope = if impersonation_url.is_some() { PLATFORM_SCOPE } else { STORAGE_SCOPE };
        let grant = match needed(identity, "type")? {
            "service_account" => Grant::for_service_account(identity, scope)?,
            "authorized_user" => Grant::for_user(identity)?,
            "external_account" => Grant::for_external_account(identity)?,
            _ => {
                return Err(
                    "the type must be service_account, authorized_user, external_account or \
                     impersonated_service_account"
                        .to_owned(),
                );
            }
        };

        let advice = "Check that the identity has the role Workload Identity User or Service Account Token Creator \
                      for the service account";
        let server = impersonation_url.map(|impersonation_url| {
            Server::for_logins(&Named::new(url_field, impersonation_url), advice)
        });
        let lifetime_s = json["service_account_impersonation"]["token_lifetime_seconds"].as_u64();
        let impersonation = server.transpose()?.map(|server| Impersonation {
            server,
            delegates: json["delegates"].clone(),
            lifetime_s: lifetime_s.unwrap_or(HOUR_S.unsigned_abs()),
        });

        // The fingerprint recognizes credentials that were refused, and must change when they do.
        // So it covers the JSON, and the token of an external account, which is stored elsewhere.
        // It leaves out a signed assertion, which differs each time, and whose key is in the JSON
        // anyway.
        let subject_token = grant.secrets.iter().find(|(name, _)| *name == "subject_token");
        let credential =
            Fingerprint::new(&[&*json.to_string(), subject_token.map_or("", |(_, token)| token)]);
        Ok(Self { first: First::Grant(Box::new(grant)), impersonation, credential })
    }
}

impl Grant {
    /// Prepares the token request of a service account, whose proof is a JWT signed with its
    /// private key.
    fn for_service_account(json: &Value, scope: &str) -> Result<Self, String> {
        let address = field(json, "token_uri").unwrap_or(TOKEN_URI);
        // Google refuses an assertion from the future, so backdate it in case this clock is ahead.
        let start_s = Clock::System.now() / 1_000 - 10;
        let mut header = json!({"alg": "RS256", "typ": "JWT"});
        if let Some(id) = field(json, "private_key_id") {
            header["kid"] = id.into();
        }
        let claims = json!({
            "iss": needed(json, "client_email")?,
            "scope": scope,
            "aud": TOKEN_URI,
            "iat": start_s,
            "exp": start_s + HOUR_S,
        });

        let text = [header, claims].map(|part| URL_SAFE_NO_PAD.encode(part.to_string())).join(".");
        let signature = sign(needed(json, "private_key")?, &text)
            .ok_or("the field private_key is not an RSA key in PKCS #8 of 2048 bits or more")?;

        let advice =
            "Check that the service account and its key still exist, and this machine's clock";
        Ok(Self {
            server: Server::for_logins(&Named::new("token_uri", address), advice)?,
            fields: vec![("grant_type", "urn:ietf:params:oauth:grant-type:jwt-bearer".to_owned())],
            secrets: vec![("assertion", format!("{text}.{}", URL_SAFE_NO_PAD.encode(signature)))],
        })
    }

    /// The grant for a user's refresh token.
    fn for_user(json: &Value) -> Result<Self, String> {
        let address = Named::new("token_uri", field(json, "token_uri").unwrap_or(TOKEN_URI));

        Ok(Self {
            fields: vec![
                ("grant_type", "refresh_token".to_owned()),
                form_field(json, "client_id")?,
            ],
            secrets: vec![form_field(json, "client_secret")?, form_field(json, "refresh_token")?],
            server: Server::for_logins(&address, "Run `gcloud auth application-default login`")?,
        })
    }

    /// The grant that exchanges the token of another issuer (workload identity federation).
    fn for_external_account(json: &Value) -> Result<Self, String> {
        let mut fields = vec![
            ("grant_type", "urn:ietf:params:oauth:grant-type:token-exchange".to_owned()),
            ("requested_token_type", "urn:ietf:params:oauth:token-type:access_token".to_owned()),
            ("scope", PLATFORM_SCOPE.to_owned()),
            form_field(json, "audience")?,
            form_field(json, "subject_token_type")?,
        ];
        let project = field(json, "workforce_pool_user_project");
        fields.extend(project.map(|name| ("options", json!({"userProject": name}).to_string())));
        let secrets = vec![("subject_token", subject_token(&json["credential_source"])?)];
        let address = Named::new("token_url", needed(json, "token_url")?);
        let advice = "Check that the provider of the workload identity pool accepts the token's issuer and audience";
        Ok(Self { server: Server::for_logins(&address, advice)?, fields, secrets })
    }

    async fn send(&self) -> Asked<Issued<Token>> {
        let fields: Vec<_> = self
            .fields
            .iter()
            .chain(&self.secrets)
            .map(|(name, value)| (*name, value.as_str()))
            .collect();
        let secrets: Vec<_> = self.secrets.iter().map(|(_, secret)| secret.as_str()).collect();
        self.server.read(&self.server.post(&fields, &secrets).await?, Token::issued)
    }
}

/// The RS256 signature of `text`. Gives no reason for a failure: that might quote the key.
fn sign(pem: &str, text: &str) -> Option<Vec<u8>> {
    let key = RsaKeyPair::from_pkcs8(tls::private_key(pem, None).ok()?.secret_der()).ok()?;
    let mut signature = vec![0; key.public().modulus_len()];
    key.sign(&RSA_PKCS1_SHA256, &SystemRandom::new(), text.as_bytes(), &mut signature).ok()?;
    Some(signature)
}

/// The token of another issuer, from the file that an external account names.
fn subject_token(source: &Value) -> Result<String, String> {
    let path = field(source, "file").ok_or(
        "credential_source must name a file: Vltava takes no token from a URL, a program, a certificate or AWS",
    )?;
    let text = Named::new("credential_source", path).read()?;
    if field(&source["format"], "type") != Some("json") {
        return Ok(text);
    }
    let name = needed(&source["format"], "subject_token_field_name")?;
    let json: Value = serde_json::from_str(&text).unwrap_or_default();
    let token = field(&json, name).map(str::to_owned);
    token.ok_or_else(|| format!("the file {path} is not JSON with the field {name}"))
}

impl Impersonation {
    /// Exchanges the identity's `own_token` for that of the service account.
    async fn send(&self, own_token: &Token) -> Asked<Issued<Token>> {
        let server = &self.server;
        let mut body =
            json!({"scope": [STORAGE_SCOPE], "lifetime": format!("{}s", self.lifetime_s)});
        if self.delegates.is_array() {
            body["delegates"] = self.delegates.clone();
        }
        let headers = [("Authorization", own_token.header()), ("Content-Type", "application/json")];
        let body = Some(body.to_string());
        let answer =
            server.ask("POST", server.path(), &headers, body, &[own_token.secret()]).await?;
        let token = server.read(&answer, |answer| Token::new(field(answer, "accessToken")?))?;
        Ok(Issued::expiring(token, Some(Duration::from_secs(self.lifetime_s))))
    }
}
