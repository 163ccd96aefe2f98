//! Takes a JSON web token apart (RFC 7519). Checks nothing but its form.

use base64::Engine;
use base64::alphabet::URL_SAFE;
use base64::engine::{DecodePaddingMode, GeneralPurpose, GeneralPurposeConfig};
use serde_json::{Map, Value};

/// Reads base64 with and without padding.
pub(super) const BASE64: GeneralPurpose = GeneralPurpose::new(
    &URL_SAFE,
    GeneralPurposeConfig::new()
        .with_encode_padding(false)
        .with_decode_padding_mode(DecodePaddingMode::Indifferent)
        .with_decode_allow_trailing_bits(true),
);

const MALFORMED: &str = "Malformed JWT: it does not have three parts with dots between them";

/// A parsed token. Nothing in it can be trusted before its signature is checked.
pub(super) struct Jwt<'a> {
    header: Map<String, Value>,
    claims: Map<String, Value>,
    /// The part that the signature is for.
    pub(super) signed: &'a str,
    pub(super) signature: Vec<u8>,
}

impl<'a> Jwt<'a> {
    pub(super) fn parse(token: &'a str) -> Result<Self, String> {
        let (signed, signature) = token.rsplit_once('.').ok_or(MALFORMED)?;
        let (header, claims) = signed.split_once('.').ok_or(MALFORMED)?;
        let signature =
            BASE64.decode(signature).map_err(|_| "the signature of the JWT is not base64")?;
        Ok(Self {
            header: decode_object(header)?,
            claims: decode_object(claims)?,
            signed,
            signature,
        })
    }

    /// A string field of the token's header.
    pub(super) fn header(&self, name: &str) -> Option<&str> {
        self.header.get(name)?.as_str()
    }

    /// Whether the header lists critical extensions. None are supported.
    pub(super) fn is_critical(&self) -> bool {
        self.header.contains_key("crit")
    }

    /// A claim; none if it is missing or null.
    pub(super) fn claim(&self, name: &str) -> Option<&Value> {
        self.claims.get(name).filter(|value| !value.is_null())
    }

    /// The milliseconds of a claim that is a time in seconds.
    pub(super) fn time_ms(&self, name: &str) -> Result<Option<i64>, String> {
        let Some(claim) = self.claim(name) else { return Ok(None) };
        let seconds = claim.as_f64().ok_or_else(|| format!("the claim {name} is not a number"))?;
        // The cast saturates, so a huge time stays huge.
        Ok(Some((seconds * 1000.0).round() as i64))
    }
}

/// Decodes the header or the claims of a token.
fn decode_object(text: &str) -> Result<Map<String, Value>, &'static str> {
    let json = BASE64.decode(text).ok().and_then(|json| serde_json::from_slice(&json).ok());
    match json {
        Some(Value::Object(object)) => Ok(object),
        _ => Err("a part of the JWT is not a base64-encoded JSON object"),
    }
}
