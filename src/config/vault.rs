//! The settings `vault.*`: where HashiCorp Vault is, and how to log in. The client is `network::vault`.
//!
//! They come only from a node's file, its variables and its command line. No dynamic setting counts, so a client can
//! neither send the node's login elsewhere nor have it read another secret.

use std::collections::BTreeMap;
use std::fmt;
use std::path::PathBuf;
use std::time::Duration;

use crate::keys::{self, Fallback};

/// The prefix of the settings.
pub const PREFIX: &str = "vault.";

/// Why a request to Vault failed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Failure {
    /// Vault refused the request. A key that it handed out earlier must not be used any more.
    Refused(String),
    /// Vault's decision is unknown: it is unreachable, sealed, or cannot be asked.
    Unknown(String),
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (Self::Refused(why) | Self::Unknown(why)) = self;
        f.write_str(why)
    }
}

/// A secret for the login.
#[derive(Clone, PartialEq, Eq)]
pub enum Credential {
    /// The secret itself.
    Text(String),
    /// A file with the secret. It is read again for each login, because another program may renew it.
    File(PathBuf),
}

/// The way to get a token.
#[derive(Clone, PartialEq, Eq)]
pub enum Login {
    /// The credential is the token.
    Token,
    /// AppRole, with this role id. The credential is the secret id.
    AppRole(String),
    /// Kubernetes, with this role. The credential is the token of the pod's service account.
    Kubernetes(String),
}

/// The validated settings. They contain secrets, so they do not implement `Debug`.
#[derive(Clone, PartialEq, Eq)]
pub struct Settings {
    /// Vault's URL.
    pub address: String,
    /// Whether Vault may be on another machine without TLS.
    pub allows_plaintext: bool,
    /// The namespace of all requests.
    pub namespace: Option<String>,
    /// The file with the CAs of Vault's certificate. `None` means the system's CAs.
    pub authorities: Option<String>,
    /// The way to get a token.
    pub login: Login,
    /// The secret for the login.
    pub credential: Credential,
    /// The path of the login method, below `auth/`.
    pub login_path: String,
    /// The path of the transit engine.
    pub transit_path: String,
    /// The transit key that wraps master keys.
    pub transit_key: String,
    /// How long the reading of a secret is retried.
    pub retry_time: Duration,
    /// How long another program may take to replace a dead token in its file.
    pub replacement_time: Duration,
}

impl Settings {
    /// Reads and validates the `vault.*` settings. A blank value counts as not set.
    ///
    /// `variable` looks up an environment variable. The variables of Vault's own tools, such as
    /// `VAULT_ADDR`, are used where a setting is missing.
    pub fn read(
        settings: &BTreeMap<String, String>,
        variable: &dyn Fn(&str) -> Option<String>,
    ) -> Result<Self, String> {
        let get = |name: &str| setting_or_default(settings, name);
        let variable = |name: &str| non_blank(&variable(name)?);

        let address = get("vault.address")
            .or_else(|| variable("VAULT_ADDR"))
            .ok_or("neither vault.address nor VAULT_ADDR says where Vault is")?;
        let (login, credential) = choose_login(&get, variable("VAULT_TOKEN"))?;

        // By default a login method is mounted under its own name. A given token needs no login
        // path.
        let method = if matches!(login, Login::AppRole(_)) { "approle" } else { "kubernetes" };
        let login_path = get("vault.auth.path").unwrap_or_else(|| method.to_owned());
        let login_path = login_path.trim_matches('/');

        Ok(Self {
            address,
            allows_plaintext: get("vault.plaintext.passwords")
                .is_some_and(|text| text.eq_ignore_ascii_case("true")),
            namespace: get("vault.namespace").or_else(|| variable("VAULT_NAMESPACE")),
            authorities: get("vault.ca.file").or_else(|| variable("VAULT_CACERT")),
            login,
            credential,
            login_path: login_path.strip_prefix("auth/").unwrap_or(login_path).to_owned(),
            transit_path: get("vault.transit.path").unwrap_or_default(),
            transit_key: get("vault.transit.key").unwrap_or_default(),
            retry_time: duration(settings, "vault.retry.timeout.ms")?,
            // How long to wait for another program to replace an invalid token. Five refresh
            // intervals are ten minutes by default, and Vault's agent pauses for up to five minutes
            // between its attempts.
            replacement_time: duration(settings, "vault.refresh.interval.ms")? * 5,
        })
    }
}

/// Returns `text` trimmed, or `None` if nothing is left.
fn non_blank(text: &str) -> Option<String> {
    let text = text.trim();
    if text.is_empty() { None } else { Some(text.to_owned()) }
}

fn setting_or_default(settings: &BTreeMap<String, String>, name: &str) -> Option<String> {
    settings.get(name).and_then(|text| non_blank(text)).or_else(|| non_blank(default_value(name)))
}

fn default_value(name: &str) -> &'static str {
    match keys::find_setting(name).map(|key| key.default) {
        Some(Fallback::Value(text)) => text,
        _ => "",
    }
}

/// Reads a setting whose value is a number of milliseconds.
fn duration(settings: &BTreeMap<String, String>, name: &str) -> Result<Duration, String> {
    let ms = setting_or_default(settings, name)
        .and_then(|text| text.parse::<u32>().ok())
        .ok_or_else(|| format!("{name} must be a number from 0 on"))?;
    Ok(Duration::from_millis(ms.into()))
}

/// Returns the login method that the settings choose, with its secret. They may choose at most one.
/// If they choose none, `token`, the value of `VAULT_TOKEN`, is used.
fn choose_login(
    get: &dyn Fn(&str) -> Option<String>,
    token: Option<String>,
) -> Result<(Login, Credential), String> {
    const LOGIN_SETTINGS: &str =
        "vault.token.file, vault.approle.role.id and vault.kubernetes.role";

    match (get("vault.token.file"), get("vault.approle.role.id"), get("vault.kubernetes.role")) {
        (Some(file), None, None) => Ok((Login::Token, Credential::File(file.into()))),
        // An AppRole needs a secret id, either in the setting or in a file.
        (None, Some(role), None) => {
            match (get("vault.approle.secret.id"), get("vault.approle.secret.id.file")) {
                (Some(text), None) => Ok((Login::AppRole(role), Credential::Text(text))),
                (None, Some(file)) => Ok((Login::AppRole(role), Credential::File(file.into()))),
                _ => {
                    Err("set one of vault.approle.secret.id and vault.approle.secret.id.file"
                        .into())
                }
            }
        }
        (None, None, Some(role)) => {
            // `get` falls back to the setting's default, so this always has a value.
            let file = get("vault.kubernetes.token.file").unwrap_or_default();
            Ok((Login::Kubernetes(role), Credential::File(file.into())))
        }
        (None, None, None) => match token {
            Some(token) => Ok((Login::Token, Credential::Text(token))),
            None => Err(format!(
                "there is no login to Vault: set VAULT_TOKEN, or one of {LOGIN_SETTINGS}"
            )),
        },
        _ => Err(format!("only one of {LOGIN_SETTINGS} may be set")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(settings: &str, variables: &str) -> Result<Settings, String> {
        let map = |text: &str| -> BTreeMap<String, String> {
            let pairs = text.split_whitespace().filter_map(|pair| pair.split_once('='));
            pairs.map(|(name, value)| (name.to_owned(), value.to_owned())).collect()
        };
        let variables = map(variables);
        Settings::read(&map(settings), &|name| variables.get(name).cloned())
    }

    #[test]
    fn settings_win_over_variables_and_there_is_no_default_address() {
        let variables = "VAULT_ADDR=https://b VAULT_TOKEN=t VAULT_NAMESPACE=n";
        let found = read("vault.address=https://a vault.kubernetes.role=r", variables).unwrap();
        assert_eq!((&*found.address, &*found.login_path), ("https://a", "kubernetes"));
        assert_eq!((found.namespace.as_deref(), &*found.transit_key), (Some("n"), "vltava"));
        assert!(found.login == Login::Kubernetes("r".to_owned()));
        assert!(read("", variables).unwrap().credential == Credential::Text("t".to_owned()));
        assert!(read("vault.token.file=/t", "").is_err_and(|why| why.contains("VAULT_ADDR")));
    }

    #[test]
    fn exactly_one_whole_login_is_needed() {
        for (settings, says) in [
            ("", "there is no login"),
            ("vault.token.file=/t vault.kubernetes.role=r", "only one of"),
            ("vault.approle.role.id=r", "vault.approle.secret.id.file"),
        ] {
            let found = read(settings, "VAULT_ADDR=https://b");
            assert!(found.is_err_and(|why| why.contains(says)), "{settings}");
        }
    }
}
