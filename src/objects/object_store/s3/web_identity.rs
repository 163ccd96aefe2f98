//! Keys for a role, in exchange for a token in a file, as Kubernetes gives it to a pod.

use std::time::Duration;

use super::account::{Account, amazon};
use super::answer::{is_busy, refusal};
use super::link::endpoint;
use super::{Keys, xml};
use crate::object_store::Error;
use crate::object_store::http::query;
use crate::object_store::tokens::{Asked, Issued, Issuer, Setback};
use vltava_config::user_file;
use vltava_network::dependency::Fingerprint;
use vltava_network::http::{Endpoint, Message, Url};
use vltava_protocol::encoding;

/// The connect and response timeouts for a key renewal. Short, so the S3 request that waits for it has time left.
const TIMES: [Duration; 2] = [Duration::from_secs(3), Duration::from_secs(5)];
const ANSWER_MAX: usize = 64 << 10;

/// An IAM role with its web identity token.
pub(super) struct Role {
    name: String,
    session: String,
    token: String,
    service: Box<Endpoint>,
}

impl Role {
    /// Reads the IAM role and its token, as the environment variables or the AWS profile name them.
    /// Returns `None` if they name no token file. `region` is the bucket's.
    pub(super) fn read(account: &Account, region: &str) -> Result<Option<Self>, String> {
        let file = account.setting(&["AWS_WEB_IDENTITY_TOKEN_FILE"], "web_identity_token_file");
        let Some(file) = file else { return Ok(None) };
        let role_arn = account
            .setting(&["AWS_ROLE_ARN"], "role_arn")
            .ok_or("a web identity needs the environment variable AWS_ROLE_ARN")?;
        let bytes =
            user_file::read(&file).map_err(|error| format!("{file} cannot be read: {error}"))?;
        let token =
            encoding::decode(&bytes).ok_or_else(|| format!("{file}: {}", encoding::NotText))?;
        let session = account.setting(&["AWS_ROLE_SESSION_NAME"], "role_session_name");

        let address =
            account.setting(&["AWS_ENDPOINT_URL_STS", "AWS_ENDPOINT_URL"], "endpoint_url");
        // The token is exchanged at AWS's Security Token Service (STS). A private network may reach
        // only the STS of its own region, which need not be the bucket's.
        let local_region = account.variable("AWS_REGION");
        let region = local_region.as_deref().unwrap_or(region);
        let url = Url::parse(&address.unwrap_or_else(|| amazon("sts", region)))
            .ok_or("AWS_ENDPOINT_URL_STS is not http(s)://HOST[:PORT]")?;
        let authorities = account.setting(&["AWS_CA_BUNDLE"], "ca_bundle");
        Ok(Some(Self {
            name: role_arn,
            session: session.unwrap_or_else(|| "vltava".to_owned()),
            token: token.trim().to_owned(),
            service: Box::new(endpoint(url, authorities.as_deref())?),
        }))
    }

    /// Assumes the role, and returns new keys with their lifetime.
    pub(super) async fn assume(&self, issuer: &Issuer) -> Result<Issued<Keys>, Error> {
        let credential = Fingerprint::new(&[&self.service.url.origin(), &self.name, &self.token]);
        issuer.ask(credential, self.ask()).await
    }

    /// Trades the token for access keys, by the request AssumeRoleWithWebIdentity of AWS's Security
    /// Token Service. A failure comes with its kind, which tells whether another attempt may help:
    ///
    /// - `Unreachable`: the service itself has not answered.
    /// - `Busy`: the service asks to try again later.
    /// - `Doubtful`: a refusal that the service also gives when it has trouble itself.
    /// - `Refused`: the service rejects the token or the role.
    async fn ask(&self) -> Asked<Issued<Keys>> {
        let body = query(&[
            ("Action", "AssumeRoleWithWebIdentity".to_owned()),
            ("Version", "2011-06-15".to_owned()),
            ("RoleArn", self.name.clone()),
            ("RoleSessionName", self.session.clone()),
            ("WebIdentityToken", self.token.clone()),
        ]);
        let message = Message {
            method: "POST",
            path: self.service.url.path(),
            headers: &[("Content-Type", "application/x-www-form-urlencoded")],
            body: Some(body.into()),
            answer_max: ANSWER_MAX,
        };

        let about = format!(
            "cannot get keys for the role {} from {}",
            self.name,
            self.service.url.origin()
        );
        let answer = self
            .service
            .call(&message, TIMES)
            .await
            .map_err(|why| (Setback::Unreachable, format!("{about}: {why}")))?;

        let text = String::from_utf8_lossy(&answer.body);
        let part = |name| xml::text(&text, name).map(|part| part.trim().to_owned());
        let (200, Some(id), Some(secret)) =
            (answer.status, part("AccessKeyId"), part("SecretAccessKey"))
        else {
            let why = refusal(&answer, &[&self.token]);
            let setback = match part("Code").unwrap_or_default().as_str() {
                _ if is_busy(&answer) => Setback::Busy,
                "IDPCommunicationError"
                | "Throttling"
                | "ThrottlingException"
                | "RequestLimitExceeded" => Setback::Busy,
                // AWS also answers this if it could not fetch the keys of the token's issuer.
                "InvalidIdentityToken" => Setback::Doubtful,
                // A success without keys does not come from the service itself.
                _ if answer.status == 200 => Setback::Unreachable,
                _ => Setback::Refused,
            };
            return Err((setback, format!("{about}: {why}")));
        };
        Ok(Keys { id, secret, token: part("SessionToken") }.until(xml::time(&text, "Expiration")))
    }
}
