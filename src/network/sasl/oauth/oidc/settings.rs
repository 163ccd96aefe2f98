//! The settings below `console.oidc.`, checked.

use std::collections::BTreeMap;

use crate::dependency::Secret;
use crate::http::{Endpoint, Url};
use vltava_config::Config;
use vltava_protocol::collect::CollectMap;

const ISSUER: &str = "console.oidc.issuer.url";
const DOCUMENT: &str = "/.well-known/openid-configuration";
const REDIRECT: &str = "console.oidc.redirect.url";
/// The parameters of the authorization request that the flow itself depends on.
const RESERVED: [&str; 9] = [
    "client_id",
    "code_challenge",
    "code_challenge_method",
    "nonce",
    "redirect_uri",
    "response_mode",
    "response_type",
    "scope",
    "state",
];

pub(super) struct Settings {
    /// The issuer, without a slash at its end.
    pub(super) issuer: String,
    pub(super) discovery: Endpoint,
    /// Whether endpoints on other machines may lack TLS.
    pub(super) allows_plaintext: bool,
    pub(super) client_id: String,
    /// None for a public client, which has only PKCE.
    pub(super) secret: Option<Secret>,
    pub(super) redirect_url: String,
    pub(super) scope: String,
    /// Further parameters of the authorization request.
    pub(super) parameters: Vec<(String, String)>,
    /// The `ssl.…` settings for the provider's endpoints.
    pub(super) tls: BTreeMap<String, String>,
}

impl Settings {
    /// Reads and checks the settings. Returns `None` if single sign-on is not configured at all.
    pub(super) fn load(config: &Config) -> Result<Option<Self>, String> {
        let issuer = config.console_oidc_issuer_url();
        let client_id = config.console_oidc_client_id();
        let redirect_url = config.console_oidc_redirect_url();
        let needed =
            [(ISSUER, issuer), ("console.oidc.client.id", client_id), (REDIRECT, redirect_url)];
        if needed.iter().all(|(_, value)| value.is_empty()) {
            return Ok(None);
        }
        if let Some((key, _)) = needed.iter().find(|(_, value)| value.is_empty()) {
            return Err(format!("single sign-on needs {key}"));
        }

        // Providers' own pages often show the URL of the discovery document instead of the
        // issuer's. Both are accepted: `DOCUMENT` is the well-known path that the former adds to
        // the latter.
        let issuer = issuer.trim_end_matches(DOCUMENT).trim_end_matches('/');
        let document = plain_url(ISSUER, &format!("{issuer}{DOCUMENT}"))?;
        let allows_plaintext = config.console_oidc_plaintext_passwords();
        if document.is_exposed() && !allows_plaintext {
            return Err(format!(
                "{ISSUER}: passwords and tokens would go to {} in clear text. Use https://, or set \
                 console.oidc.plaintext.passwords=true to allow it",
                document.host_name()
            ));
        }
        if !plain_url(REDIRECT, redirect_url)?.path().ends_with('/') {
            return Err(format!(
                "{REDIRECT} must be the console's own address and end with a slash, such as \
                 https://kafka.example.com/"
            ));
        }

        let tls = tls(config);
        let discovery = Endpoint::new(document, &tls)
            .map_err(|why| format!("cannot set up TLS for {ISSUER}: {why}"))?;

        // The scope `openid` always comes first, and only once.
        let others =
            config.console_oidc_scopes().iter().flat_map(|scopes| scopes.split_whitespace());
        let scopes = ["openid"].into_iter().chain(others.filter(|scope| *scope != "openid"));
        let parameters = config.console_oidc_authorization_parameters().iter();
        let secret = config.console_oidc_client_secret().filter(|secret| !secret.is_empty());
        Ok(Some(Self {
            issuer: issuer.to_owned(),
            discovery: discovery.for_logins(),
            allows_plaintext,
            client_id: client_id.to_owned(),
            secret: secret
                .map(|secret| Secret::new("console.oidc.client.secret", secret.to_owned())),
            redirect_url: redirect_url.to_owned(),
            scope: scopes.collect::<Vec<_>>().join(" "),
            parameters: parameters.map(|pair| parameter(pair)).collect::<Result<_, _>>()?,
            tls,
        }))
    }
}

/// Parses the URL in the setting `key`, which may have no query and no fragment. The error omits the
/// value, which may have a password in it.
fn plain_url(key: &str, text: &str) -> Result<Url, String> {
    match Url::parse(text) {
        Some(url) if !text.contains(['?', '#']) => Ok(url),
        _ => Err(format!(
            "{key} must begin with https:// or http://, and have no user, query or fragment"
        )),
    }
}

fn tls(config: &Config) -> BTreeMap<String, String> {
    let store = [
        ("ssl.truststore.location", config.console_oidc_truststore_location()),
        ("ssl.truststore.password", config.console_oidc_truststore_password().unwrap_or_default()),
        ("ssl.truststore.type", config.console_oidc_truststore_type()),
    ];
    store
        .into_iter()
        .filter(|(_, value)| !value.is_empty())
        .map(|(key, value)| (key.to_owned(), value.to_owned()))
        .collect_map()
}

fn parameter(pair: &str) -> Result<(String, String), String> {
    const KEY: &str = "console.oidc.authorization.parameters";
    match pair.split_once('=').map(|(name, value)| (name.trim(), value.trim())) {
        Some((name, _)) if RESERVED.contains(&name) => {
            Err(format!("{KEY} cannot set {name}: the console chooses it"))
        }
        Some((name, value)) if !name.is_empty() => Ok((name.to_owned(), value.to_owned())),
        _ => Err(format!("{KEY} must be a list of NAME=VALUE")),
    }
}
