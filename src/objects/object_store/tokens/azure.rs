//! Tokens for Azure Storage: by a client secret, a workload identity or a managed identity, or from a file.

use std::sync::Arc;

use serde_json::Value;

use super::input::{Named, at_most_one, field, reread};
use super::server::{Server, form};
use super::{Issued, Issuer, Token};
use crate::object_store::{Error, Variables};

/// The audience of the tokens, the same in all of Azure's clouds.
const RESOURCE: &str = "https://storage.azure.com/";
const AUTHORITY: &str = "https://login.microsoftonline.com";
const JWT_BEARER: &str = "urn:ietf:params:oauth:client-assertion-type:jwt-bearer";

/// The settings of an identity in Microsoft Entra ID. The default takes all from the environment.
#[derive(Clone, Debug, Default)]
pub(crate) struct AzureIdentity {
    tenant: Option<Named>,
    client: Option<Named>,
    authority: Option<Named>,
    choice: Choice,
}

/// The values that each choose a source, in the order of their precedence.
#[derive(Clone, Debug, Default)]
struct Choice {
    token_file: Option<Named>,
    secret: Option<Named>,
    assertion_file: Option<Named>,
    managed: Option<Named>,
}

impl Choice {
    const fn all(&self) -> [&Option<Named>; 4] {
        [&self.token_file, &self.secret, &self.assertion_file, &self.managed]
    }

    fn names_a_source(&self) -> bool {
        self.all().iter().any(|value| value.is_some())
    }

    /// Reads from Azure's environment variables how the node is to get tokens. The managed identity
    /// is chosen only if the variables name no token file, client secret or federated token.
    ///
    /// Fails for the kinds of identity that are not supported, so that the node does not silently
    /// use another identity than the operator meant.
    fn from_environment(variables: &Variables) -> Result<Self, String> {
        let variable = |name| Named::variable(variables, name);
        let choice = Self {
            token_file: variable("AZURE_ACCESS_TOKEN_FILE"),
            secret: variable("AZURE_CLIENT_SECRET"),
            assertion_file: variable("AZURE_FEDERATED_TOKEN_FILE"),
            managed: None,
        };
        if choice.names_a_source() {
            return Ok(choice);
        }

        for (name, kind) in [
            ("AZURE_CLIENT_CERTIFICATE_PATH", "a client certificate"),
            ("IMDS_ENDPOINT", "the managed identity of Azure Arc"),
            ("IDENTITY_SERVER_THUMBPRINT", "the managed identity of Service Fabric"),
        ] {
            if variable(name).is_some() {
                return Err(format!(
                    "{name} asks for {kind}, which Vltava does not support: use a client secret, a workload \
                     identity, or a file with an access token (AZURE_ACCESS_TOKEN_FILE)"
                ));
            }
        }
        Ok(Self { managed: variable("IDENTITY_ENDPOINT"), ..choice })
    }
}

/// The chosen source of tokens.
pub(super) enum Source {
    File(Named),
    /// The client credentials grant.
    Application {
        server: Server,
        client: Named,
        proof: Proof,
    },
    Managed {
        server: Server,
        client: Option<Named>,
        /// The secret that App Service and Container Apps demand.
        header: Option<Named>,
    },
}

/// How an application proves its identity.
#[derive(Clone)]
pub(super) enum Proof {
    Secret(Named),
    /// A file with a token that Kubernetes replaces from time to time.
    Assertion(Named),
}

impl AzureIdentity {
    /// Takes its keys out of the store's settings. `prefix` is only for messages. Pure.
    pub(crate) fn parse(
        prefix: &str,
        take: &mut dyn FnMut(&str) -> Option<String>,
    ) -> Result<Self, String> {
        let mut setting = |name: &str| {
            let key = format!("storage.azure.{name}");
            take(&key).map(|value| Named::new(format!("{prefix}{key}"), &value))
        };
        let choice = Choice {
            token_file: setting("access.token.file"),
            secret: setting("client.secret"),
            assertion_file: setting("federated.token.file"),
            managed: setting("managed.identity.url"),
        };
        at_most_one(&choice.all())?;
        let tenant = setting("tenant.id");
        let client = setting("client.id");
        Ok(Self { tenant, client, authority: setting("authority.host"), choice })
    }

    /// Whether any of the settings is set.
    pub(crate) fn is_set(&self) -> bool {
        let others = [&self.tenant, &self.client, &self.authority];
        self.choice.names_a_source() || others.iter().any(|value| value.is_some())
    }

    /// Chooses the source of tokens: by the settings if they name one, otherwise by the variables.
    /// A file is read once here, so that a mistake stops the node's start.
    ///
    /// The first of these that is configured wins:
    ///
    /// 1. A file with a ready access token.
    /// 2. An application that proves its identity with a client secret.
    /// 3. An application that proves it with a token in a file (a workload identity).
    /// 4. The machine's managed identity.
    pub(super) fn source(&self, variables: &Variables) -> Result<Source, String> {
        let variable = |name| Named::variable(variables, name);
        let choice = if self.choice.names_a_source() {
            self.choice.clone()
        } else {
            Choice::from_environment(variables)?
        };
        let client = self.client.clone().or_else(|| variable("AZURE_CLIENT_ID"));

        // A token file and a managed identity return at once. An application also needs its client
        // id and tenant, below.
        let proof = match choice {
            Choice { token_file: Some(file), .. } => {
                read_token(&file)?;
                return Ok(Source::File(file));
            }
            Choice { secret: Some(secret), .. } => Proof::Secret(secret),
            Choice { assertion_file: Some(file), .. } => {
                file.read()?;
                Proof::Assertion(file)
            }
            Choice { managed: Some(address), .. } => {
                // The secret in `IDENTITY_HEADER` belongs to the address in `IDENTITY_ENDPOINT`. It
                // must not be sent to an address from the settings.
                let is_from_settings = self.choice.managed.is_some();
                let header = if is_from_settings { None } else { variable("IDENTITY_HEADER") };
                let advice = "Check that the machine has a managed identity. If it has several, name one in \
                              storage.azure.client.id or AZURE_CLIENT_ID";
                // The metadata service answers 404 or 410 while it is being updated, so retry
                // those.
                let server = Server::for_machine(&address, advice)?.busy_with(&[404, 410]);
                return Ok(Source::Managed { server, client, header });
            }
            _ => return Err(NO_SOURCE.to_owned()),
        };

        let (Proof::Secret(chosen) | Proof::Assertion(chosen)) = &proof;
        let lacks = |names: &str| format!("{} needs {names} as well", chosen.name);
        let client = client.ok_or_else(|| lacks("storage.azure.client.id or AZURE_CLIENT_ID"))?;
        let tenant = self
            .tenant
            .clone()
            .or_else(|| variable("AZURE_TENANT_ID"))
            .ok_or_else(|| lacks("storage.azure.tenant.id or AZURE_TENANT_ID"))?;
        let authority = self.authority.clone().or_else(|| variable("AZURE_AUTHORITY_HOST"));
        Ok(Source::Application { server: token_endpoint(authority, &tenant)?, client, proof })
    }
}

const NO_SOURCE: &str = "Azure needs credentials: an account key, a SAS token or a connection string; a workload \
    identity (AZURE_FEDERATED_TOKEN_FILE) or a client secret (AZURE_CLIENT_SECRET), each with AZURE_TENANT_ID and \
    AZURE_CLIENT_ID; or a file with an access token (AZURE_ACCESS_TOKEN_FILE). For a managed identity, name the \
    address of the metadata service in storage.azure.managed.identity.url or IDENTITY_ENDPOINT: Vltava has none built \
    in. See docs/run/cloud-credentials.md";

/// The server that gives tokens to the applications of `tenant`.
fn token_endpoint(authority: Option<Named>, tenant: &Named) -> Result<Server, String> {
    if !tenant.value().bytes().all(|byte| byte.is_ascii_alphanumeric() || b".-".contains(&byte)) {
        return Err(format!("{} must be the id or the domain of a tenant", tenant.name));
    }
    let authority = authority.unwrap_or_else(|| Named::new("Microsoft Entra ID", AUTHORITY));
    // Azure's libraries take a bare host too.
    let protocol = if authority.value().contains("://") { "" } else { "https://" };
    let base = authority.value().trim_end_matches('/');
    let address = format!("{protocol}{base}/{}/oauth2/v2.0/token", tenant.value());
    let advice = "Check the ids of the tenant and the client, and the client's secret or federated credential";
    Server::for_logins(&authority.with(&address), advice)
}

/// Reads `{"access_token": …}`, the output of `az account get-access-token`, or a bare token.
fn read_token(file: &Named) -> Result<Token, String> {
    let text = file.read()?;
    let token = if text.starts_with('{') {
        serde_json::from_str::<Value>(&text).ok().and_then(|json| {
            Token::new(field(&json, "access_token").or_else(|| field(&json, "accessToken"))?)
        })
    } else {
        Token::new(&text)
    };
    token.ok_or_else(|| {
        format!("the file of {} must have a token, or {{\"access_token\": \"TOKEN\"}}", file.name)
    })
}

impl Source {
    /// Gets a new token.
    pub(super) async fn fetch(
        self: Arc<Self>,
        issuer: Arc<Issuer>,
    ) -> Result<Issued<Token>, Error> {
        match &*self {
            Self::File(file) => {
                let file = file.clone();
                reread(move || read_token(&file)).await.map(Issued::local)
            }
            Self::Application { server, client, proof } => {
                fetch_for_application(server, client, proof, &issuer).await
            }
            Self::Managed { server, client, header } => {
                fetch_managed(server, client.as_ref(), header.as_ref(), &issuer).await
            }
        }
    }
}

/// Asks Microsoft Entra ID for an application's token, by OAuth's client credentials grant. The
/// application proves its identity by a secret, or by a token from a file.
async fn fetch_for_application(
    server: &Server,
    client: &Named,
    proof: &Proof,
    issuer: &Issuer,
) -> Result<Issued<Token>, Error> {
    let scope = format!("{RESOURCE}.default");
    let mut fields = vec![
        ("grant_type", "client_credentials"),
        ("client_id", client.value()),
        ("scope", scope.as_str()),
    ];
    let (name, secret) = match proof.clone() {
        Proof::Secret(secret) => ("client_secret", secret.value().to_owned()),
        Proof::Assertion(file) => {
            // Kubernetes replaces the file from time to time, so read it for each request.
            fields.push(("client_assertion_type", JWT_BEARER));
            ("client_assertion", reread(move || file.read()).await?)
        }
    };
    fields.push((name, &secret));

    // `issuer` does not send credentials again soon after they were refused.
    let request = async { server.read(&server.post(&fields, &[&secret]).await?, Token::issued) };
    issuer.ask(server.fingerprint(&[client.value(), &secret]), request).await
}

/// Asks the machine's metadata service for the token of a managed identity. `client` selects one of
/// several identities.
///
/// `header` is the secret that App Service and Container Apps demand. They also speak another
/// version of the interface than a virtual machine does, so `header` decides the version too.
async fn fetch_managed(
    server: &Server,
    client: Option<&Named>,
    header: Option<&Named>,
    issuer: &Issuer,
) -> Result<Issued<Token>, Error> {
    let secret = header.map(Named::value);
    let (version, header) = match secret {
        Some(secret) => ("2019-08-01", ("X-IDENTITY-HEADER", secret)),
        None => ("2018-02-01", ("Metadata", "true")),
    };
    let mut fields = vec![("api-version", version), ("resource", RESOURCE)];
    fields.extend(client.map(|client| ("client_id", client.value())));
    // An address without a path gets the usual one.
    let path = match server.path().split('?').next() {
        None | Some("/") => "/metadata/identity/oauth2/token",
        Some(path) => path,
    };
    let path = format!("{path}?{}", form(&fields));

    let request = async {
        let body = server.ask("GET", &path, &[header], None, secret.as_slice()).await?;
        server.read(&body, Token::issued)
    };
    // `issuer` records the service's health, and does not repeat a request that was refused lately.
    issuer.ask(server.fingerprint(&[&path]), request).await
}
