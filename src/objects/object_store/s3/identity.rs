//! The identity of this process at other services of AWS, with the credentials that S3 would get.

use std::sync::{Arc, OnceLock};

use ring::digest::{SHA256, digest};

use super::account::{Account, Variables};
use super::credentials::{Chain, Credentials, Origin, Source};
use super::signature::{Unsigned, signed_for};
use crate::object_store::http::encoded;
use vltava_network::http::Url;
use vltava_protocol::clock::Clock;

/// The identity of this process at AWS. Clones share its credentials, which are found at their first use.
#[derive(Clone, Default)]
pub struct Identity(Arc<OnceLock<Credentials>>);

impl Identity {
    /// Returns the credentials, and the region of `host`, which belongs to one of these `services`.
    /// The credentials are looked for in `origins` at the first call, and kept.
    pub(super) fn credentials_for(
        &self,
        host: &str,
        services: &[&str],
        origins: &[Origin],
        variables: &Variables,
    ) -> Result<(&Credentials, String), String> {
        let region = match region_in(host, services) {
            Some(region) => Some(region.to_owned()),
            None => Account::read(variables, false)?
                .setting(&["AWS_REGION", "AWS_DEFAULT_REGION"], "region"),
        };
        let region = region.ok_or_else(|| {
            format!("The host name {host} does not contain an AWS region: set AWS_REGION.")
        })?;

        if let Some(credentials) = self.0.get() {
            return Ok((credentials, region));
        }
        let credentials = Credentials::new(&Source::First(Chain::new(origins)), variables, &region)
            .map_err(|why| format!("A login by IAM uses the same AWS credentials as S3. {why}"))?;
        Ok((self.0.get_or_init(|| credentials), region))
    }

    /// Returns the headers that sign a node's request to the AWS `service` at `server`: a GET of
    /// `target`, or a POST if there is a `body`. The query of `target` must be canonical.
    pub async fn sign(
        &self,
        service: &str,
        (server, target): (&Url, &str),
        body: Option<&str>,
    ) -> Result<Vec<(&'static str, String)>, String> {
        let variables: Variables = Arc::new(|name| std::env::var(name).ok());
        // Look for credentials in the same places as for S3. The region is the one in the host's
        // name, or else the configured one.
        let (credentials, region) =
            self.credentials_for(server.host_name(), &[service], Origin::FOR_NODES, &variables)?;
        let keys = credentials.keys().await.map_err(|error| error.to_string())?;

        let (path, query) = target.split_once('?').unwrap_or((target, ""));
        let hash = digest(&SHA256, body.unwrap_or_default().as_bytes());
        let request = Unsigned {
            method: if body.is_some() { "POST" } else { "GET" },
            // All services but S3 encode the path a second time.
            path: &encoded(path),
            query,
            headers: vec![("host", server.host())],
            hash: hash.as_ref(),
        };
        let headers = signed_for(service, request, &keys, &region, Clock::System.now());
        // The signature covers `host`, but that header is left to the caller's HTTP client.
        Ok(headers.into_iter().filter(|(name, _)| *name != "host").collect())
    }
}

/// The region in a name such as `b-1.orders.abc123.c2.kafka.eu-west-1.amazonaws.com`.
pub(super) fn region_in<'a>(host: &'a str, services: &[&str]) -> Option<&'a str> {
    let rest = host.strip_suffix(".cn").unwrap_or(host).strip_suffix(".amazonaws.com")?;
    let mut parts = rest.rsplit('.');
    let region = parts.next()?;
    let service = parts.next()?;
    services.contains(&service).then_some(region)
}
