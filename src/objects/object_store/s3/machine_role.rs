//! Keys for the role of a container (ECS, EKS Pod Identity) or of an EC2 instance (IMDSv2).
//!
//! The address always comes from a setting or a variable. IMDSv1 is never tried.

use serde_json::Value;

use super::Keys;
use super::account::{Account, Variables};
use crate::object_store::Error;
use crate::object_store::tokens::{Asked, Issued, Issuer, Named, Server, Setback};
use vltava_protocol::calendar;

const FULL_URI: &str = "AWS_CONTAINER_CREDENTIALS_FULL_URI";
const RELATIVE_URI: &str = "AWS_CONTAINER_CREDENTIALS_RELATIVE_URI";
const ENDPOINT: &str = "AWS_EC2_METADATA_SERVICE_ENDPOINT";

/// A service that has the keys of a role.
pub(super) enum MachineRole {
    Container { server: Server, authorization: Option<String> },
    Instance(Server),
}

impl MachineRole {
    /// Returns the container's role, if a setting or the variables name the address of its keys.
    ///
    /// `base` is the address from the settings, and wins over the full URI in the variables. A
    /// relative URI in the variables is appended to it. A `Named` is a value together with the name
    /// of its setting or variable, for error messages.
    pub(super) fn for_container(
        variables: &Variables,
        base: Option<&Named>,
    ) -> Result<Option<Self>, String> {
        let variable = |name| Named::variable(variables, name);
        let address = match (base, variable(RELATIVE_URI), variable(FULL_URI)) {
            // Anything but a path could change the host.
            (Some(_), Some(path), _) if !path.value().starts_with('/') => {
                return Err(format!("{RELATIVE_URI} must begin with a slash"));
            }
            (Some(base), Some(path), _) => {
                base.with(&format!("{}{}", base.value().trim_end_matches('/'), path.value()))
            }
            (Some(whole), None, _) => whole.clone(),
            (None, _, Some(whole)) => whole,
            (None, Some(_), None) => {
                return Err(format!(
                    "{RELATIVE_URI} has only a path, and Vltava has no address built in: name the address of the \
                     container's credentials in storage.aws.container.url, or set {FULL_URI}. See \
                     docs/run/cloud-credentials.md"
                ));
            }
            (None, None, None) => return Ok(None),
        };

        let authorization = match variable("AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE") {
            Some(file) => Some(file.read()?),
            None => {
                variable("AWS_CONTAINER_AUTHORIZATION_TOKEN").map(|token| token.value().to_owned())
            }
        };
        if authorization.as_ref().is_some_and(|token| token.contains(char::is_control)) {
            return Err("the container's authorization token must be one line".to_owned());
        }

        let advice = "Check that the task has a role, or that the pod's service account is associated with one";
        Ok(Some(Self::Container { server: Server::for_machine(&address, advice)?, authorization }))
    }

    /// The instance's role, if `address`, a variable or the profile names its metadata service.
    pub(super) fn for_instance(
        account: &Account,
        address: Option<&Named>,
    ) -> Result<Option<Self>, String> {
        let usual = account.setting(&[ENDPOINT], "ec2_metadata_service_endpoint");
        let address = address.cloned().or_else(|| Some(Named::new(ENDPOINT, &usual?)));
        let Some(address) = address else { return Ok(None) };
        let disabled = account.variable("AWS_EC2_METADATA_DISABLED");
        if disabled.is_some_and(|flag| flag.eq_ignore_ascii_case("true")) {
            return Err(
                "S3 has no keys: AWS_EC2_METADATA_DISABLED forbids asking for the instance's role"
                    .to_owned(),
            );
        }
        let advice = "Check that the instance has a role, and that its metadata service is enabled";
        Ok(Some(Self::Instance(Server::for_machine(&address, advice)?)))
    }

    /// Asks for the role's current keys.
    pub(super) async fn keys(&self, issuer: &Issuer) -> Result<Issued<Keys>, Error> {
        let credential = match self {
            Self::Container { server, authorization } => {
                server.fingerprint(authorization.as_deref().as_slice())
            }
            Self::Instance(server) => server.fingerprint(&[]),
        };
        issuer.ask(credential, self.ask()).await
    }

    async fn ask(&self) -> Asked<Issued<Keys>> {
        match self {
            Self::Container { server, authorization } => {
                let secret = authorization.as_deref();
                let header = secret.map(|token| ("Authorization", token));
                let body = server
                    .ask("GET", server.path(), header.as_slice(), None, secret.as_slice())
                    .await?;
                server.read(&body, read_keys)
            }
            Self::Instance(server) => server.read(&ask_instance(server).await?, read_keys),
        }
    }
}

/// Asks an EC2 instance's metadata service for keys, by IMDSv2: opens a session, asks for the name
/// of the role, and then for its keys. Returns the JSON of that last answer.
async fn ask_instance(server: &Server) -> Asked<Vec<u8>> {
    let base = server.path().trim_end_matches('/');
    let path = format!("{base}/latest/api/token");
    let lifetime = [("X-aws-ec2-metadata-token-ttl-seconds", "300")];
    let answer = match server.ask("PUT", &path, &lifetime, Some(String::new()), &[]).await {
        // The usual cause is that the response to this PUT may cross only one network hop.
        Err((Setback::Unreachable, why)) => {
            let why = format!(
                "{why}. In a container, the instance's hop limit for metadata must be 2 or more"
            );
            return Err((Setback::Unreachable, why));
        }
        answer => answer?,
    };
    let session =
        first_word(answer).ok_or_else(|| server.unavailable("its answer has no session token"))?;

    let headers = [("X-aws-ec2-metadata-token", session.as_str())];
    let secrets = [session.as_str()];
    let path = format!("{base}/latest/meta-data/iam/security-credentials/");
    let roles = server.ask("GET", &path, &headers, None, &secrets).await?;
    let role = first_word(roles).ok_or_else(|| server.unavailable("its answer names no role"))?;

    server.ask("GET", &format!("{path}{role}"), &headers, None, &secrets).await
}

/// The first line of an answer, if it is one word that is safe in a path or a header.
fn first_word(body: Vec<u8>) -> Option<String> {
    let text = String::from_utf8(body).unwrap_or_default();
    let line = text.lines().next().unwrap_or_default().trim();
    let is_word = !line.is_empty()
        && line.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"+=,.@_-/".contains(&byte));
    is_word.then(|| line.to_owned())
}

fn read_keys(answer: &Value) -> Option<Issued<Keys>> {
    let text = |name: &str| answer[name].as_str().filter(|text| !text.is_empty());
    let id = text("AccessKeyId")?.to_owned();
    let secret = text("SecretAccessKey")?.to_owned();
    let keys = Keys { id, secret, token: text("Token").map(str::to_owned) };
    Some(keys.until(text("Expiration").and_then(calendar::parse)))
}
