//! The keys by which requests are signed, and their renewal.
//!
//! It starts no program and never queries an instance metadata service, so the IAM roles of machines and containers
//! give it no keys.

use std::fmt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

use super::account::{Account, Variables};
use super::web_identity::Role;
use crate::object_store::{Error, aside};
use vltava_config::parse_properties;

/// The time after which files with keys are read again, and a renewal that has failed is repeated.
const REREAD: Duration = Duration::from_secs(10);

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

/// A standard location where S3 tools look for keys.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Origin {
    Variables,
    WebIdentity,
    Profile,
}

/// The source of the keys.
#[derive(Clone, Debug)]
pub(crate) enum Source {
    Fixed(Keys),
    /// A file of properties, which another program may replace.
    File(PathBuf),
    /// The first of these locations that has keys.
    First(&'static [Origin]),
}

/// The credentials found in the configured source of S3 access keys.
enum Given {
    Keys(Keys),
    Role(Role),
}

/// The current S3 access keys, with the state of their renewal.
pub(super) struct Credentials {
    source: Source,
    variables: Variables,
    region: String,
    /// The keys, with the time of their next renewal; none means at once.
    current: Mutex<(Option<Arc<Keys>>, Option<Instant>)>,
    /// Held while the access keys are renewed.
    renewing: tokio::sync::Mutex<()>,
}

impl Credentials {
    /// Loads the credentials from local files only, without a request. Fails if no access keys are configured.
    pub(super) fn new(
        source: &Source,
        variables: &Variables,
        region: &str,
    ) -> Result<Self, String> {
        let keys = match source.read(variables, region)? {
            Given::Keys(keys) => Some(Arc::new(keys)),
            Given::Role(_) => None,
        };
        let (source, variables, region) = (source.clone(), variables.clone(), region.to_owned());
        let (current, renewing) = (Mutex::new((keys, None)), tokio::sync::Mutex::default());
        Ok(Self { source, variables, region, current, renewing })
    }

    /// The keys for a request. One request renews them in time, and the others go on with the old ones.
    pub(super) async fn keys(&self) -> Result<Arc<Keys>, Error> {
        let (keys, renewal) = self.current.lock().clone();
        let Some(keys) = keys else { return self.replace(None).await };
        if renewal.is_some_and(|renewal| Instant::now() < renewal) {
            return Ok(keys);
        }
        let Ok(_turn) = self.renewing.try_lock() else { return Ok(keys) };
        // Set before the renewal, which the request's deadline may cut short.
        self.current.lock().1 = Some(Instant::now() + REREAD);
        Ok(self.renew().await.unwrap_or_else(|error| {
            tracing::warn!(
                "cannot renew the credentials for the store; the old ones stay in use: {error}"
            );
            keys
        }))
    }

    /// Renews the keys after the store has refused `old`, unless another request has done so.
    pub(super) async fn replace(&self, old: Option<&Keys>) -> Result<Arc<Keys>, Error> {
        let _turn = self.renewing.lock().await;
        let newer = self.current.lock().0.clone().filter(|keys| Some(&**keys) != old);
        match newer {
            Some(keys) => Ok(keys),
            None => self.renew().await,
        }
    }

    async fn renew(&self) -> Result<Arc<Keys>, Error> {
        let (source, variables, region) =
            (self.source.clone(), self.variables.clone(), self.region.clone());
        let given = aside(move || source.read(&variables, &region).map_err(Error::Refused));
        let (keys, fresh_for) = match given.await? {
            Given::Keys(keys) => (keys, REREAD),
            Given::Role(role) => {
                let (keys, incarnation) = role.assume().await?;
                (keys, REREAD.max(incarnation / 2))
            }
        };
        let keys = Arc::new(keys);
        *self.current.lock() = (Some(keys.clone()), Some(Instant::now() + fresh_for));
        Ok(keys)
    }
}

impl Source {
    fn read(&self, variables: &Variables, region: &str) -> Result<Given, String> {
        let origins = match self {
            Self::Fixed(keys) => return Ok(Given::Keys(keys.clone())),
            Self::File(path) => return in_file(path).map(Given::Keys),
            Self::First(origins) => origins,
        };
        let account = Account::read(variables, false)?;
        for origin in *origins {
            let given = match origin {
                Origin::Variables => in_variables(&account)?.map(Given::Keys),
                Origin::WebIdentity => Role::read(&account, region)?.map(Given::Role),
                Origin::Profile => in_profile(&account).map(Given::Keys),
            };
            if let Some(given) = given {
                return Ok(given);
            }
        }
        Err(format!(
            "S3 needs the environment variables AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, keys in the profile {} \
             of ~/.aws/credentials, or a web identity (AWS_ROLE_ARN and AWS_WEB_IDENTITY_TOKEN_FILE). The roles of \
             machines are not asked for. For other roles or single sign-on, `aws configure export-credentials \
             --format env` prints keys",
            account.profile_name()
        ))
    }
}

fn in_variables(account: &Account) -> Result<Option<Keys>, String> {
    let Some(id) = account.variable("AWS_ACCESS_KEY_ID") else { return Ok(None) };
    let secret = account.variable("AWS_SECRET_ACCESS_KEY");
    let secret = secret.ok_or("the environment variable AWS_SECRET_ACCESS_KEY is needed for S3")?;
    Ok(Some(Keys { id, secret, token: account.variable("AWS_SESSION_TOKEN") }))
}

fn in_profile(account: &Account) -> Option<Keys> {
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

fn in_file(path: &Path) -> Result<Keys, String> {
    let name = path.display();
    let bytes = std::fs::read(path).map_err(|error| format!("{name} cannot be read: {error}"))?;
    // The parser's error is not shown: it might quote a line with a secret.
    let all = parse_properties(&bytes).map_err(|_| format!("{name} is not a properties file"))?;
    let value = |key: &str| {
        let of = |key: &str| all.iter().rfind(|(name, _)| name == key);
        let (_, value) = of(&format!("rsm.config.storage.{key}")).or_else(|| of(key))?;
        Some(value.trim().to_owned()).filter(|value| !value.is_empty())
    };
    let needed = |key: &str| value(key).ok_or_else(|| format!("{name} lacks {key}"));
    Ok(Keys {
        id: needed("aws.access.key.id")?,
        secret: needed("aws.secret.access.key")?,
        token: value("aws.session.token"),
    })
}
