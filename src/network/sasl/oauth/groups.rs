//! The groups in a valid token: `sasl.oauthbearer.groups.claim.name`.
//!
//! A token without the claim has no groups. One whose groups cannot be read is refused: a group may have denials.

use serde_json::Value;

use super::jwt::Jwt;
use super::{BadToken, Checked, FirstMessage, source, strimzi};
use crate::sasl::jaas::Module;
use crate::sasl::{Identity, Lookup};
use vltava_protocol::principal::{GROUP_BYTES_MAX, Groups};

const KEY: &str = "sasl.oauthbearer.groups.claim.name";

/// The place of the groups in a listener's tokens.
pub(in crate::sasl) struct GroupsClaim {
    /// The setting. A claim with exactly this name counts first: names such as `https://example.com/groups` have dots.
    name: String,
    /// The names from a claim down to the groups; never empty.
    path: Vec<String>,
    /// The text between two groups, if the claim is a text.
    delimiter: String,
}

impl GroupsClaim {
    /// Reads the place of the groups from Kafka-style settings, or else from Strimzi's options. Returns
    /// `None` if tokens give no groups.
    pub(in crate::sasl) fn load(
        module: &Module,
        settings: Lookup<'_>,
    ) -> Result<Option<Self>, String> {
        let has_groups = source::is_on(settings, "authorizer.groups.enable");
        let strimzi_option =
            |key| strimzi::option(module, key).filter(|text| has_groups && !text.is_empty());
        let (key, name) = match (source::setting(settings, KEY), strimzi_option("groups.claim")) {
            (Some(name), _) => (KEY, name),
            (None, Some(name)) => ("oauth.groups.claim", name),
            (None, None) => return Ok(None),
        };

        let path = match name.strip_prefix('$') {
            Some(path) => parse_path(path),
            None if name.contains('[') => parse_path(&format!(".{name}")),
            None => Some(name.split('.').map(str::to_owned).collect()),
        };
        let Some(path) = path else {
            return Err(format!("{key}={name} is not a path such as $.a.b or $['a.b'].c"));
        };
        let delimiter = strimzi_option("groups.claim.delimiter").unwrap_or_else(|| ",".to_owned());
        Ok(Some(Self { path, name, delimiter }))
    }

    /// Adds the groups to the result of checking the first `message` of a client.
    pub(in crate::sasl) fn add(&self, message: &[u8], checked: Checked) -> Checked {
        let Checked::Valid(identity) = checked else { return checked };
        let token = FirstMessage::parse(message).map_or("", |first| first.token);
        match Jwt::parse(token).and_then(|jwt| self.read(&jwt)) {
            Ok(groups) => Checked::Valid(Identity { groups, ..identity }),
            Err(why) => {
                let bad = BadToken::from(format!("the groups of {}: {why}", identity.principal));
                Checked::Invalid { json: bad.json(), cause: bad.cause }
            }
        }
    }

    /// Reads the groups from a token's claim, which may be a list or a text with delimiters.
    ///
    /// `self.name` is the configured name of the claim, and `self.path` is that name split into the
    /// steps that lead to a claim within nested objects.
    fn read(&self, jwt: &Jwt<'_>) -> Result<Groups, String> {
        let malformed = || format!("the claim {} is neither a text nor a list of texts", self.name);
        let (first, rest) = self.path.split_first().ok_or_else(malformed)?;

        // In place of more than 200 groups, Entra ID sends a link in `_claim_names`, or
        // `hasgroups`. Such a token is refused: treating it as one without groups would evade their
        // denying ACLs.
        let links = jwt.claim("_claim_names");
        let has_link = [first, &self.name]
            .iter()
            .any(|name| links.is_some_and(|links| links.get(name).is_some()));
        let has_omitted_groups =
            first == "groups" && jwt.claim("hasgroups") == Some(&Value::Bool(true));
        if has_link || has_omitted_groups {
            return Err(
                "the token has only a link to them. Have the provider send fewer groups".into()
            );
        }

        // A claim with the whole name comes first. Otherwise the name is a path into nested objects.
        let mut claim = jwt.claim(&self.name);
        if claim.is_none() {
            claim = jwt.claim(first);
            for step in rest {
                let Some(value) = claim else { break };
                claim = value
                    .as_object()
                    .ok_or_else(malformed)?
                    .get(step)
                    .filter(|inner| !inner.is_null());
            }
        }

        match claim {
            None => Ok(Groups::default()),
            Some(Value::String(text)) => {
                // Some providers send a single group as a text, and its name may contain the
                // delimiter. So the whole text counts as a group too, besides its pieces.
                let whole = (text.len() <= GROUP_BYTES_MAX).then_some(text.as_str());
                Groups::new(text.split(&self.delimiter).chain(whole).map(str::trim))
            }
            Some(Value::Array(names)) if names.iter().all(Value::is_string) => {
                Groups::new(names.iter().filter_map(Value::as_str))
            }
            Some(_) => Err(malformed()),
        }
    }
}

/// The names in a JSON path after its `$`: `.a`, `['a']` or `.['a']`, and perhaps `[*]` at the end.
fn parse_path(path: &str) -> Option<Vec<String>> {
    let mut rest = path.strip_suffix("[*]").unwrap_or(path);
    let mut names = Vec::new();
    while !rest.is_empty() {
        let (step, after) = match rest.strip_prefix('.').unwrap_or(rest).strip_prefix("['") {
            Some(quoted) => quoted.split_once("']")?,
            None => {
                let plain = rest.strip_prefix('.')?;
                plain.split_at(plain.find(['.', '[']).unwrap_or(plain.len()))
            }
        };
        if step.is_empty() || step == "*" {
            return None;
        }
        names.push(step.to_owned());
        rest = after;
    }
    (!names.is_empty()).then_some(names)
}
