//! Checks an ID token (OpenID Connect Core, 3.1.3.7): the proof that the tokens answer this client's own request. Pure.

use serde_json::Value;

use crate::sasl::oauth::jwt::Jwt;
use crate::sasl::oauth::keys::{Keys, NoProof};
use vltava_protocol::types::Millis;

/// How far this machine's clock may be ahead of the provider's.
const SKEW_MS: Millis = 60_000;

pub(super) struct Expected<'a> {
    pub(super) issuer: &'a str,
    pub(super) client_id: &'a str,
    pub(super) nonce: &'a str,
}

/// Checks that one of `keys` has signed the ID token, that it has the `expected` issuer, client and
/// nonce, and that it has not expired.
pub(super) fn check(
    token: Option<&str>,
    keys: &Keys,
    expected: &Expected<'_>,
    now_ms: Millis,
) -> Result<(), String> {
    let jwt = Jwt::parse(token.ok_or("the provider has sent none")?)?;
    keys.check(&jwt).map_err(|error| match error {
        NoProof::UnknownKey => "none of the provider's keys has signed it".to_owned(),
        NoProof::Wrong(why) => why,
    })?;

    let text = |name: &str| jwt.claim(name).and_then(Value::as_str);
    let is_for_client = match jwt.claim("aud") {
        Some(Value::Array(audiences)) => {
            audiences.iter().any(|audience| audience == expected.client_id)
        }
        _ => text("aud") == Some(expected.client_id),
    };
    let expires_ms = jwt.time_ms("exp")?;

    // Each condition that must hold, with the error if it does not. `azp` is the "authorized
    // party".
    let checks = [
        (text("iss") == Some(expected.issuer), "it has another issuer"),
        (is_for_client, "it is for another client"),
        (text("azp").is_none_or(|party| party == expected.client_id), "it is for another client"),
        (text("nonce") == Some(expected.nonce), "it has the nonce of another login"),
        (
            expires_ms.is_some_and(|end_ms| now_ms - SKEW_MS < end_ms),
            "it has expired: compare the clocks",
        ),
    ];
    match checks.into_iter().find(|(holds, _)| !holds) {
        Some((_, why)) => Err(why.to_owned()),
        None => Ok(()),
    }
}
