//! Unsigned tokens, for experiments only: anybody can make one for any name.
//!
//! The options of the login module say what a server asks for (`unsecuredValidator…`) and what a client's token says
//! (`unsecuredLogin…`).

use std::collections::BTreeMap;

use base64::Engine;
use serde_json::{Map, Value};

use super::BadToken;
use super::jwt::{BASE64, Jwt};
use vltava_protocol::types::Millis;

type Options = BTreeMap<String, String>;

fn option<'a>(options: &'a Options, name: &str) -> Option<&'a str> {
    options.get(name).map(|value| value.trim()).filter(|value| !value.is_empty())
}

/// A server's validator of unsigned tokens.
pub(in crate::sasl) struct Validator {
    principal_claim: String,
    scope_claim: String,
    required_scope: Vec<String>,
    skew_ms: Millis,
}

impl Validator {
    /// Reads the options `unsecuredValidator…` of a listener's login module.
    pub(super) fn load(options: &Options) -> Result<Self, String> {
        let option = |name: &str| option(options, &format!("unsecuredValidator{name}"));
        let required_scope: Vec<String> = option("RequiredScope")
            .unwrap_or_default()
            .split_ascii_whitespace()
            .map(str::to_owned)
            .collect();
        // RFC 6749 allows all printable ASCII characters in a scope, except space, `"` and `\`.
        let is_scope = |c: char| matches!(c, '!' | '#'..='[' | ']'..='~');
        if let Some(wrong) = required_scope.iter().find(|scope| !scope.chars().all(is_scope)) {
            return Err(format!("Invalid scope value: {wrong}"));
        }

        let skew_ms = option("AllowableClockSkewMs")
            .map_or(Ok(0), |text| text.parse::<i32>().map_err(|_| text))
            .map_err(|text| {
                format!("unsecuredValidatorAllowableClockSkewMs is not a number: {text}")
            })?;
        if skew_ms < 0 {
            return Err(format!("The allowed clock skew of {skew_ms} ms is negative"));
        }
        Ok(Self {
            principal_claim: option("PrincipalClaimName").unwrap_or("sub").to_owned(),
            scope_claim: option("ScopeClaimName").unwrap_or("scope").to_owned(),
            required_scope,
            skew_ms: skew_ms.into(),
        })
    }

    /// Validates a token, and returns its principal name and expiration time.
    pub(super) fn check(&self, token: &str, now_ms: Millis) -> Result<(String, Millis), BadToken> {
        let jwt = Jwt::parse(token)?;
        if jwt.header("alg") != Some("none") || !jwt.signature.is_empty() {
            return Err(
                "This listener takes only unsigned tokens, with the algorithm 'none'".into()
            );
        }

        let principal =
            jwt.claim(&self.principal_claim).and_then(Value::as_str).unwrap_or_default();
        if principal.trim().is_empty() {
            return Err(format!("No principal name in JWT claim: {}", self.principal_claim).into());
        }

        let expires = jwt.time_ms("exp")?.ok_or("No expiration time in JWT")?;
        if now_ms.saturating_sub(self.skew_ms) >= expires {
            return Err("the token has expired".into());
        }
        if let Some(issued) = jwt.time_ms("iat")? {
            if issued > now_ms.saturating_add(self.skew_ms) {
                return Err("the token was issued in the future".into());
            }
            if expires <= issued {
                return Err("the token expires before it was issued".into());
            }
        }

        let scope = scopes(jwt.claim(&self.scope_claim));
        if let Some(missing) =
            self.required_scope.iter().find(|required| !scope.contains(&required.as_str()))
        {
            return Err(BadToken {
                is_temporary: false,
                // With this field the client is told `insufficient_scope`, and the scopes that it
                // needs.
                scope: Some(format!("[{}]", self.required_scope.join(", "))),
                cause: format!("the token lacks the scope {missing}"),
            });
        }
        Ok((principal.to_owned(), expires))
    }
}

/// The scopes of a claim. A text is one scope, even with spaces.
fn scopes(claim: Option<&Value>) -> Vec<&str> {
    match claim {
        Some(Value::String(scope)) => vec![scope.trim()],
        Some(Value::Array(scopes)) => {
            scopes.iter().filter_map(Value::as_str).map(str::trim).collect()
        }
        _ => Vec::new(),
    }
}

/// Builds a client's unsigned token from the options `unsecuredLogin…` of its login module.
///
/// Whether this fails depends only on the options, and not on `now_ms`. So the client calls it once
/// when it loads its settings, to find mistakes early.
pub(super) fn token(options: &Options, now_ms: Millis) -> Result<String, String> {
    let option = |name: &str| option(options, &format!("unsecuredLogin{name}"));
    if options.is_empty() {
        return Err(
            "The JAAS entry has no claims from which a client could make a token".to_owned()
        );
    }

    let seconds = option("LifetimeSeconds").unwrap_or("3600");
    let seconds: i32 = seconds
        .parse()
        .map_err(|_| format!("unsecuredLoginLifetimeSeconds is not a number: {seconds}"))?;
    let now = now_ms as f64 / 1000.0;
    let mut claims = Map::new();
    claims.insert("exp".to_owned(), (now + f64::from(seconds)).into());
    claims.insert("iat".to_owned(), now.into());

    // Options such as `unsecuredLoginStringClaim_sub` add claims.
    for (option, value) in options {
        let Some((kind, name)) =
            option.strip_prefix("unsecuredLogin").and_then(|option| option.split_once('_'))
        else {
            continue;
        };
        let value = match kind {
            "StringClaim" => Value::from(value.as_str()),
            "NumberClaim" => {
                let number: f64 = value
                    .trim()
                    .parse()
                    .map_err(|_| format!("the claim {name} is not a number"))?;
                number.into()
            }
            "ListClaim" => list_claim(value),
            _ => continue,
        };
        if ["exp", "iat"].contains(&name) {
            return Err(format!("Cannot explicitly set the '{name}' claim"));
        }
        claims.insert(name.to_owned(), value);
    }

    let principal = option("PrincipalClaimName").unwrap_or("sub");
    let name = claims.get(principal).and_then(Value::as_str).unwrap_or_default();
    if name.trim().is_empty() {
        return Err(format!("No principal name in JWT claim: {principal}"));
    }
    let claims = Value::Object(claims).to_string();
    // A JWT is header, claims and signature, separated by dots. The signature is empty here.
    Ok(format!("{}.{}.", BASE64.encode("{\"alg\":\"none\"}"), BASE64.encode(claims)))
}

/// Parses the value of a list claim. Its first character is the separator of its elements.
fn list_claim(text: &str) -> Value {
    let mut letters = text.chars();
    match letters.next() {
        Some(separator) => letters.as_str().split(separator).map(Value::from).collect(),
        None => Value::Array(Vec::new()),
    }
}
