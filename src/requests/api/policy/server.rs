//! One request to Open Policy Agent over HTTP, and the meaning of its failures.

use std::collections::BTreeMap;
use std::time::Duration;

use vltava_config::Config;
use vltava_network::http::{Endpoint, Message, TOO_LONG, Url};
use vltava_security::opa;

/// The timeout for connecting, and for the response, as in the plug-in.
const TIMEOUT: Duration = Duration::from_secs(5);
const RESPONSE_BYTES_MAX: usize = 1 << 20;

/// The reason why a question has no answer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Failure {
    /// The server does not respond, or a proxy in front of it says so.
    Unreachable,
    /// The server responds with an error, or with something that is no decision.
    Refused,
    /// Too many questions are waiting on this node.
    Overloaded,
}

pub(super) struct Server(Endpoint);

impl Server {
    pub(super) fn of(config: &Config) -> Result<Self, String> {
        let url = Url::parse(config.opa_authorizer_url().trim()).ok_or(
            "opa.authorizer.url must be an http or https URL without a user, such as \
             http://localhost:8181/v1/data/kafka/authz/allow",
        )?;
        let (path, kind) =
            (config.opa_authorizer_truststore_path(), config.opa_authorizer_truststore_type());
        let mut options = BTreeMap::new();
        if !path.is_empty() {
            let mut set = |key: &str, value: &str| {
                options.insert(format!("ssl.truststore.{key}"), value.to_owned());
            };
            set("location", path);
            set("type", kind);
            if !kind.eq_ignore_ascii_case("PEM") {
                set("password", config.opa_authorizer_truststore_password().unwrap_or("changeit"));
            }
        }
        let endpoint = Endpoint::new(url, &options)
            .map_err(|why| format!("opa.authorizer.truststore.path cannot be used: {why}"))?;
        // A proxy that is set for all programs of a machine could forge decisions.
        Ok(Self(endpoint.direct().keeping_connections()))
    }

    /// The server's address without the path, for the log.
    pub(super) fn origin(&self) -> String {
        self.0.url.origin()
    }

    /// The policy's decision about `input`, or the failure with a text for the log.
    pub(super) async fn ask(&self, input: String) -> Result<bool, (Failure, String)> {
        let message = Message {
            method: "POST",
            path: self.0.url.path(),
            headers: &[("Content-Type", "application/json")],
            body: Some(input.into()),
            answer_max: RESPONSE_BYTES_MAX,
        };
        let response = self.0.call(&message, [TIMEOUT; 2]).await.map_err(|why| {
            (if why.starts_with(TOO_LONG) { Failure::Refused } else { Failure::Unreachable }, why)
        })?;
        match response.status {
            200 => opa::is_allowed_by(&response.body)
                .ok_or_else(|| (Failure::Refused, "the response is no JSON object".to_owned())),
            status @ 502..=504 => Err((Failure::Unreachable, format!("status {status}"))),
            status => Err((Failure::Refused, format!("status {status}: see the server's log"))),
        }
    }
}
