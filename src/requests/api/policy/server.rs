//! One question for Open Policy Agent over HTTP, and the meaning of its failures.

use std::collections::BTreeMap;
use std::time::Duration;

use parking_lot::Mutex;
use serde_json::Value;
use tokio::time::Instant;

use vltava_config::Config;
use vltava_network::http::{Endpoint, Message, NoResponse, Url};
use vltava_security::opa;

/// The timeout for connecting, and for the response, as in the plug-in.
const TIMEOUT: Duration = Duration::from_secs(5);
const RESPONSE_BYTES_MAX: usize = 1 << 20;
/// The rule, beside that of the URL, that decides about masked fields.
const UNMASK: &str = "unmask";
/// How long the policy counts as loaded, so that a flood of denials does not cost two requests each.
const LOADED_FOR: Duration = Duration::from_millis(250);

/// The reason why a question has no answer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Failure {
    /// The server does not respond, or a proxy in front of it says so.
    Unreachable,
    /// The server responds, but decides nothing now: it is busy, or has no policy yet.
    Unready,
    /// The server does not let this node ask at this path.
    Forbidden,
    /// The policy has an error for this input.
    Broken,
    /// The rule is undefined, and the server does not say whether it has the policy.
    Undefined,
    /// Any other failure of this request.
    Other,
    /// Too many questions are waiting on this node.
    Overloaded,
}

/// A result, or the failure with a text for the log.
pub(super) type Asked<T> = Result<T, (Failure, String)>;

/// The HTTP client for the server of Open Policy Agent.
pub(super) struct Server {
    endpoint: Endpoint,
    /// When the server last had the rule's package.
    loaded_at: Mutex<Option<Instant>>,
}

impl Server {
    /// Reads the URL and the trust store. The error says which setting cannot be used.
    pub(super) fn from_config(config: &Config) -> Result<Self, String> {
        let url = Url::parse(config.opa_authorizer_url().trim()).ok_or(
            "opa.authorizer.url must be an http or https URL without a user, such as \
             http://localhost:8181/v1/data/kafka/authz/allow",
        )?;

        let path = config.opa_authorizer_truststore_path();
        let kind = config.opa_authorizer_truststore_type();
        let mut options = BTreeMap::new();
        if !path.is_empty() {
            let mut set = |key: &str, value: &str| {
                options.insert(format!("ssl.truststore.{key}"), value.to_owned());
            };
            set("location", path);
            set("type", kind);
            if !kind.eq_ignore_ascii_case("PEM") {
                // "changeit" is the default password of Java's trust stores.
                set("password", config.opa_authorizer_truststore_password().unwrap_or("changeit"));
            }
        }

        let endpoint = Endpoint::new(url, &options)
            .map_err(|why| format!("opa.authorizer.truststore.path cannot be used: {why}"))?;
        // Connect directly: a proxy that is set for all programs of a machine could forge
        // decisions.
        Ok(Self { endpoint: endpoint.direct().keeping_connections(), loaded_at: Mutex::default() })
    }

    /// The server's address without the path, for the log.
    pub(super) fn origin(&self) -> String {
        self.endpoint.url.origin()
    }

    /// The path of the rule's package, and the rule's name.
    fn rule(&self) -> (&str, &str) {
        let path = self.endpoint.url.path().split('?').next().unwrap_or_default();
        path.trim_end_matches('/').rsplit_once('/').unwrap_or_default()
    }

    /// Asks the server whether the policy allows `input`. `was_allowed` tells that a denial would
    /// end a cached permission, and so must be certain.
    pub(super) async fn ask(&self, input: &str, was_allowed: bool) -> Asked<bool> {
        // Whether the server was recently seen to have the policy. If so, an undefined rule is a
        // denial without a second question.
        let is_loaded =
            self.loaded_at.lock().is_some_and(|loaded_at| loaded_at.elapsed() < LOADED_FOR);
        match self.evaluate(self.endpoint.url.path(), input).await? {
            Some(result) => return Ok(opa::is_allowed_by(&result)),
            None if is_loaded && !was_allowed => return Ok(false),
            None => {}
        }

        // The rule is undefined. That is how a policy without a default denies, but a server that
        // has not loaded the policy answers alike. So ask for the whole package.
        let (package, rule) = self.rule();
        match self.evaluate(package, input).await {
            Ok(Some(rules)) => {
                *self.loaded_at.lock() = Some(Instant::now());
                Ok(opa::is_allowed_by(&rules[rule]))
            }
            Ok(None) => {
                *self.loaded_at.lock() = None;
                Err((Failure::Unready, format!("it has no policy at {package}")))
            }
            // A cached permission must be treated as in any outage, not as an undefined rule.
            Err(failure @ (Failure::Unreachable, _)) if was_allowed => Err(failure),
            Err(_) => Err((Failure::Undefined, format!("the rule {rule} is undefined"))),
        }
    }

    /// The decision about masked fields. Only a policy that knows of tags reveals them: by the rule
    /// `unmask`, or by allowing the tag while it denies the same input without its type.
    pub(super) async fn ask_about_tag(&self, input: &str, was_allowed: bool) -> Asked<bool> {
        match self.evaluate(&format!("{}/{UNMASK}", self.rule().0), input).await {
            Ok(Some(result)) => return Ok(opa::is_allowed_by(&result)),
            // The rule is undefined, or the server lets nodes ask only the rule of the URL.
            Ok(None) | Err((Failure::Forbidden, _)) => {}
            Err(failure) => return Err(failure),
        }

        if !self.ask(input, was_allowed).await? {
            return Ok(false);
        }
        match self.ask(&opa::without_type(input), true).await {
            Err((Failure::Undefined, _)) => Ok(true),
            allows_any_type => Ok(!allows_any_type?),
        }
    }

    /// Whether the server answers its health check.
    async fn is_alive(&self) -> bool {
        let base = self.endpoint.url.path().split_once("/v1/").map_or("", |(base, _)| base);
        let path = format!("{base}/health");
        let message = Message {
            method: "GET",
            path: &path,
            headers: &[],
            body: None,
            answer_max: RESPONSE_BYTES_MAX,
        };
        self.endpoint
            .call(&message, [TIMEOUT / 5; 2])
            .await
            .is_ok_and(|response| response.status == 200)
    }

    /// Evaluates the rule or package at `path` for `input`. Returns `None` if it is undefined.
    async fn evaluate(&self, path: &str, input: &str) -> Asked<Option<Value>> {
        let message = Message {
            method: "POST",
            path,
            headers: &[("Content-Type", "application/json")],
            body: Some(input.to_owned().into()),
            answer_max: RESPONSE_BYTES_MAX,
        };
        let began = Instant::now();
        let response = match self.endpoint.call(&message, [TIMEOUT; 2]).await {
            Ok(response) => response,
            Err(NoResponse { why, is_too_long }) => {
                // An outage may allow everything (`allow.on.error`). So a server that is alive,
                // and only slow for this input, must not count as unreachable.
                let is_only_this_input =
                    is_too_long || (began.elapsed() >= TIMEOUT && self.is_alive().await);
                return Err((
                    if is_only_this_input { Failure::Other } else { Failure::Unreachable },
                    why,
                ));
            }
        };

        let failure = match response.status {
            200 => {
                return opa::result_in(&response.body)
                    .map_err(|why| (Failure::Other, why.to_owned()));
            }
            401 | 403 | 404 => Failure::Forbidden,
            408 | 429 => Failure::Unready,
            502..=504 => Failure::Unreachable,
            _ => Failure::Other,
        };
        // An error of the policy itself, described in the body, says more than the status.
        Err(match opa::policy_error(&response.body) {
            Some(why) => (Failure::Broken, why),
            None => (failure, format!("status {}: see the server's log", response.status)),
        })
    }
}
