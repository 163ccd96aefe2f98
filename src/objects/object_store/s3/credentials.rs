//! The keys by which requests are signed, and the choice of their source. `tokens` renews them.
//!
//! It starts no program. The role of a machine or container is asked for only at an address that the user has given.

use std::fmt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use super::account::{Account, Variables};
use super::machine_role::MachineRole;
use super::web_identity::Role;
use crate::object_store::tokens::{Cache, Issued, Issuer, Named};
use crate::object_store::{Error, run_blocking};
use vltava_config::parse_properties;
use vltava_config::user_file;
use vltava_protocol::clock::Clock;
use vltava_protocol::types::Millis;

/// The secrets by which requests are signed.
#[derive(Clone, PartialEq, Eq)]
pub(crate) struct Keys {
    pub(crate) id: String,
    pub(crate) secret: String,
    pub(crate) token: Option<String>,
}

impl fmt::Debug for Keys {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("[hidden]")
    }
}

impl Keys {
    /// These keys as a server has issued them, with the end that it has stated.
    pub(super) fn until(self, end: Option<Millis>) -> Issued<Self> {
        let left_ms = end.map(|end| end.saturating_sub(Clock::System.now()).max(0));
        Issued::expiring(self, left_ms.map(|ms| Duration::from_millis(ms.unsigned_abs())))
    }
}

/// A standard location where S3 tools look for keys.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Origin {
    Variables,
    WebIdentity,
    Profile,
    /// The role of an ECS task, or of a pod by EKS Pod Identity.
    Container,
    /// The role of an EC2 instance.
    Instance,
}

impl Origin {
    /// The order of Amazon's library for Java, which the plug-in uses.
    pub(crate) const FOR_NODES: &[Self] =
        &[Self::Variables, Self::WebIdentity, Self::Profile, Self::Container, Self::Instance];
    pub(super) const FOR_TOOLS: &[Self] =
        &[Self::Variables, Self::Profile, Self::WebIdentity, Self::Container, Self::Instance];
}

/// The locations where keys are looked for, in order.
#[derive(Clone, Debug)]
pub(crate) struct Chain {
    origins: Vec<Origin>,
    /// The address of the container's or the instance's service, if a setting has it.
    address: Option<Named>,
}

impl Chain {
    pub(crate) fn new(origins: &[Origin]) -> Self {
        Self { origins: origins.to_vec(), address: None }
    }

    /// The role of the container or the instance alone, from the address in a setting.
    pub(crate) fn at(origin: Origin, address: Named) -> Self {
        Self { origins: vec![origin], address: Some(address) }
    }
}

/// The source of the keys.
#[derive(Clone, Debug)]
pub(crate) enum Source {
    Fixed(Keys),
    /// A file of properties, which another program may replace.
    File(PathBuf),
    /// The first of these locations that has keys at the start.
    First(Chain),
}

/// The credentials found in the configured source of S3 access keys.
enum Given {
    Keys(Keys),
    Role(Role),
    MachineRole(Box<MachineRole>),
}

/// The current S3 access keys, with their source.
pub(super) struct Credentials(Cache<Keys>, pub(super) Arc<Issuer>);

impl Credentials {
    /// Loads the credentials from local files only, without a request. Fails if no access keys are configured.
    pub(super) fn new(
        source: &Source,
        variables: &Variables,
        region: &str,
    ) -> Result<Self, String> {
        let mut source = source.clone();
        let variables = variables.clone();
        let region = region.to_owned();
        let first = match source.read(&variables, &region)? {
            Given::Keys(keys) => Some(keys),
            Given::Role(_) | Given::MachineRole(_) => None,
        };
        let issuer = Arc::<Issuer>::default();
        let renewing_issuer = issuer.clone();
        let renew = move || {
            renew(source.clone(), variables.clone(), region.clone(), renewing_issuer.clone())
        };
        Ok(Self(Cache::new(first, renew), issuer))
    }

    /// The keys for a request.
    pub(super) async fn keys(&self) -> Result<Arc<Keys>, Error> {
        self.0.get().await
    }

    /// Renews the keys after the store has refused `old`, unless another request has done so.
    pub(super) async fn replace(&self, old: &Keys) -> Result<Arc<Keys>, Error> {
        self.0.replace(old).await
    }
}

/// Reads the source again, and asks for a role's keys if it names one.
async fn renew(
    mut source: Source,
    variables: Variables,
    region: String,
    issuer: Arc<Issuer>,
) -> Result<Issued<Keys>, Error> {
    // The files were in order at the start, so another program may just be writing them.
    match run_blocking(move || source.read(&variables, &region).map_err(Error::Unavailable)).await?
    {
        Given::Keys(keys) => Ok(Issued::local(keys)),
        Given::Role(role) => role.assume(&issuer).await,
        Given::MachineRole(role) => role.keys(&issuer).await,
    }
}

impl Source {
    /// Reads the access keys, or the role that hands them out, from local files and variables. It
    /// is called again whenever the keys are renewed.
    ///
    /// A `Chain` lists several places (`origins`) to look in. This narrows it for good to the first
    /// place that has anything. Otherwise a later call that finds a profile being rewritten would
    /// fall back to the machine's role, and so change the node's identity.
    fn read(&mut self, variables: &Variables, region: &str) -> Result<Given, String> {
        let Chain { origins, address } = match self {
            Self::Fixed(keys) => return Ok(Given::Keys(keys.clone())),
            Self::File(path) => return keys_from_file(path).map(Given::Keys),
            Self::First(chain) => chain,
        };

        let settings_have_keys = false;
        // `account` has AWS's environment variables and the profile in `~/.aws`.
        let account = Account::read(variables, settings_have_keys)?;
        let address = address.as_ref();
        // A profile with `role_arn` asks for another identity than the machine's, so do not fall
        // back to the machine's role. That does not apply if the role is the only place to look in.
        let assumes_other_role = origins.len() > 1 && account.setting(&[], "role_arn").is_some();
        let boxed = |role| Given::MachineRole(Box::new(role));

        for origin in origins.clone() {
            let given = match origin {
                Origin::Variables => keys_from_variables(&account)?.map(Given::Keys),
                Origin::WebIdentity => Role::read(&account, region)?.map(Given::Role),
                Origin::Profile => keys_from_profile(&account).map(Given::Keys),
                Origin::Container | Origin::Instance if assumes_other_role => None,
                Origin::Container => MachineRole::for_container(variables, address)?.map(boxed),
                Origin::Instance => MachineRole::for_instance(&account, address)?.map(boxed),
            };
            if let Some(given) = given {
                *origins = vec![origin];
                return Ok(given);
            }
        }

        Err(format!(
            "S3 needs the environment variables AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, keys in the profile {} \
             of ~/.aws/credentials, a web identity (AWS_ROLE_ARN and AWS_WEB_IDENTITY_TOKEN_FILE), or a container's \
             role (AWS_CONTAINER_CREDENTIALS_FULL_URI). For the role of an instance, name the address of the metadata \
             service in storage.aws.metadata.url or AWS_EC2_METADATA_SERVICE_ENDPOINT: Vltava has none built in. For \
             other roles or single sign-on, `aws configure export-credentials --format env` prints keys. See \
             docs/run/cloud-credentials.md",
            account.profile_name()
        ))
    }
}

fn keys_from_variables(account: &Account) -> Result<Option<Keys>, String> {
    let Some(id) = account.variable("AWS_ACCESS_KEY_ID") else { return Ok(None) };
    let secret = account
        .variable("AWS_SECRET_ACCESS_KEY")
        .ok_or("the environment variable AWS_SECRET_ACCESS_KEY is needed for S3")?;
    Ok(Some(Keys { id, secret, token: account.variable("AWS_SESSION_TOKEN") }))
}

fn keys_from_profile(account: &Account) -> Option<Keys> {
    // A profile with `role_arn` is skipped: its access keys only serve to assume that role.
    if account.setting(&[], "role_arn").is_some() {
        return None;
    }
    Some(Keys {
        id: account.setting(&[], "aws_access_key_id")?,
        secret: account.setting(&[], "aws_secret_access_key")?,
        token: account.setting(&[], "aws_session_token"),
    })
}

fn keys_from_file(path: &Path) -> Result<Keys, String> {
    let name = path.display();
    let bytes = user_file::read(path).map_err(|error| format!("{name} cannot be read: {error}"))?;
    // The parser's error is not shown: it might quote a line with a secret.
    let properties =
        parse_properties(&bytes).map_err(|_| format!("{name} is not a properties file"))?;
    let value = |key: &str| {
        let find = |key: &str| properties.iter().rfind(|(name, _)| name == key);
        let (_, value) = find(&format!("rsm.config.storage.{key}")).or_else(|| find(key))?;
        Some(value.trim().to_owned()).filter(|value| !value.is_empty())
    };
    let needed = |key: &str| value(key).ok_or_else(|| format!("{name} lacks {key}"));
    Ok(Keys {
        id: needed("aws.access.key.id")?,
        secret: needed("aws.secret.access.key")?,
        token: value("aws.session.token"),
    })
}
