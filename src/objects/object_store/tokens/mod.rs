//! Credentials that expire: the access tokens of Azure and Google Cloud, and the renewal that S3's keys share.
//!
//! `cache` keeps a credential and renews it, `server` asks for one, and `input` reads settings and files. `azure` and
//! `google` choose the source and know its requests. `issuer` sorts their failures.
//!
//! Invariants:
//! * No address of a metadata service is built in. The identity of a machine or pod comes only from an address in a
//!   setting or a variable, which is reached without a proxy.
//! * The source is chosen once, without a request. If it fails later, no other identity takes its place.
//! * No redirection is followed, and answers and files have a size limit.

mod azure;
mod cache;
mod google;
mod input;
mod issuer;
mod server;
#[cfg(test)]
pub(super) mod tests;

use std::sync::Arc;
use std::time::Duration;

use serde_json::Value;

use super::{Error, Variables};
pub(crate) use azure::AzureIdentity;
pub(super) use cache::{Cache, Issued};
pub(crate) use google::GoogleIdentity;
pub(crate) use input::Named;
use input::{Secret, field};
pub(super) use issuer::{Asked, Issuer, Setback};
pub(super) use server::Server;
use vltava_protocol::clock::Clock;

/// An access token of OAuth 2.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Token(Secret);

impl Token {
    const SCHEME: &str = "Bearer ";

    /// None if the text cannot be the value of a header.
    fn new(text: &str) -> Option<Self> {
        let is_word = !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_graphic());
        is_word.then(|| Self(Secret(format!("{}{text}", Self::SCHEME))))
    }

    /// The token in an answer of a token endpoint, with its lifetime.
    fn issued(answer: &Value) -> Option<Issued<Self>> {
        // Azure writes some numbers as strings.
        let number = |name| answer[name].as_i64().or_else(|| field(answer, name)?.parse().ok());
        let left = number("expires_on").map(|end| end.saturating_sub(Clock::System.now() / 1_000));

        // An answer may state the lifetime, the end, or both. The earlier one counts.
        let seconds = number("expires_in").into_iter().chain(left).min();
        let lifetime = seconds.map(|seconds| Duration::from_secs(seconds.max(0).unsigned_abs()));
        Some(Issued::expiring(Self::new(field(answer, "access_token")?)?, lifetime))
    }

    /// The value of the header `Authorization`.
    pub(crate) fn header(&self) -> &str {
        &self.0.0
    }

    /// The bare token, which no error may show.
    pub(crate) fn secret(&self) -> &str {
        &self.header()[Self::SCHEME.len()..]
    }
}

/// The access tokens of one identity.
pub(crate) struct Tokens(Cache<Token>, Arc<Issuer>);

impl Tokens {
    /// Chooses the source of tokens for Azure Storage. Reads local files, and sends no request.
    pub(crate) fn azure(identity: &AzureIdentity, variables: &Variables) -> Result<Self, String> {
        let source = Arc::new(identity.source(variables)?);
        let issuer = Arc::<Issuer>::default();
        let fetching_issuer = issuer.clone();
        Ok(Self(Cache::new(None, move || source.clone().fetch(fetching_issuer.clone())), issuer))
    }

    /// Chooses the source of tokens for Google Cloud Storage; none if requests go without credentials. Reads local
    /// files, and sends no request.
    pub(crate) fn google(
        identity: &GoogleIdentity,
        variables: &Variables,
    ) -> Result<Option<Self>, String> {
        let Some(source) = identity.source(variables)?.map(Arc::new) else { return Ok(None) };
        let issuer = Arc::<Issuer>::default();
        let fetching_issuer = issuer.clone();
        Ok(Some(Self(
            Cache::new(None, move || source.clone().fetch(fetching_issuer.clone())),
            issuer,
        )))
    }

    /// Whether the token service's last answer was that it is busy.
    pub(crate) fn is_busy(&self) -> bool {
        self.1.is_busy()
    }

    /// The token for a request.
    pub(crate) async fn get(&self) -> Result<Arc<Token>, Error> {
        self.0.get().await
    }

    /// Drops a token that the store has refused, and returns whether the source has another.
    pub(crate) async fn replace(&self, refused: &Token) -> Result<bool, Error> {
        Ok(*self.0.replace(refused).await? != *refused)
    }
}
