//! A provider's endpoints, from its discovery document (OpenID Connect Discovery 1.0).

use std::sync::Arc;

use serde_json::Value;

use super::settings::Settings;
use crate::http::{self, Endpoint, Request, Url};

pub(super) struct Endpoints {
    /// The issuer as its tokens name it.
    pub(super) issuer: String,
    /// The page where people log in.
    pub(super) authorization: String,
    /// The page where people log out.
    pub(super) end_session: Option<String>,
    pub(super) token: Endpoint,
    pub(super) keys: Endpoint,
    pub(super) revocation: Option<Endpoint>,
    /// Whether the client's secret belongs into the form, because the provider does not take it in a header.
    pub(super) takes_secret_in_form: bool,
    document: Value,
}

/// The text at an endpoint.
pub(super) async fn get(endpoint: &Endpoint) -> Result<String, String> {
    let request = Request { headers: &[("Accept", "application/json")], body: None };
    match endpoint.send(&request, [http::TIMEOUT; 2]).await {
        Ok(response) if response.status == 200 => {
            Ok(String::from_utf8_lossy(&response.body).into_owned())
        }
        Ok(response) => Err(format!("{}: status {}", endpoint.url, response.status)),
        Err(why) => Err(format!("{}: {why}", endpoint.url)),
    }
}

impl Endpoints {
    /// Fetches the document. Returns `known` if it is unchanged, since new endpoints read their trust store again.
    pub(super) async fn discover(
        settings: &Settings,
        known: Option<Arc<Self>>,
    ) -> Result<Arc<Self>, String> {
        let wrong = |why: String| format!("{}: {why}", settings.discovery.url);
        let document: Value = serde_json::from_str(&get(&settings.discovery).await?)
            .map_err(|error| wrong(format!("this is not JSON: {error}")))?;
        match known.filter(|known| known.document == document) {
            Some(known) => Ok(known),
            None => Self::read(document, settings).map(Arc::new).map_err(wrong),
        }
    }

    /// Reads the endpoints from a discovery document, which must be that of the configured issuer.
    fn read(document: Value, settings: &Settings) -> Result<Self, String> {
        let issuer = document["issuer"].as_str().unwrap_or_default().to_owned();
        if issuer.trim_end_matches('/') != settings.issuer {
            return Err(format!(
                "the provider names its issuer {issuer:?}, which differs from \
                 console.oidc.issuer.url"
            ));
        }

        // Browsers are sent to some of the document's URLs, so only https is accepted. Plain http
        // is allowed too if the document itself came that way, but to another machine only with consent.
        let allows_http = |url: &Url| {
            !settings.discovery.url.is_https() && (settings.allows_plaintext || !url.is_exposed())
        };
        // Returns the URL in the field `name` in two forms: as it is written, and parsed.
        let address = |name: &str| {
            let text = document[name].as_str().ok_or_else(|| format!("{name} is missing"))?;
            match Url::parse(text) {
                Some(url) if !text.contains('#') && (url.is_https() || allows_http(&url)) => {
                    Ok((text.to_owned(), url))
                }
                _ => Err(format!("{name} is not an https URL")),
            }
        };
        let endpoint = |name: &str| {
            let (_, url) = address(name)?;
            // These requests carry secrets, so `for_logins` keeps them away from `HTTP_PROXY`.
            Endpoint::new(url, &settings.tls).map(Endpoint::for_logins)
        };

        let methods = document["token_endpoint_auth_methods_supported"].as_array();
        let has = |method: &str| methods.into_iter().flatten().any(|supported| supported == method);
        Ok(Self {
            issuer,
            authorization: address("authorization_endpoint").map(|(text, _)| text)?,
            end_session: address("end_session_endpoint").ok().map(|(text, _)| text),
            token: endpoint("token_endpoint")?,
            keys: endpoint("jwks_uri")?,
            revocation: endpoint("revocation_endpoint").ok(),
            takes_secret_in_form: has("client_secret_post") && !has("client_secret_basic"),
            document,
        })
    }
}
