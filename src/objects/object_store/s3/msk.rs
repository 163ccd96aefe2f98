//! Logins at Amazon MSK by IAM, with the credentials that S3 would get.
//!
//! MSK takes a signed address as a token of OAUTHBEARER. That token is valid at every cluster of its region, so it goes
//! only over TLS, and from a link only to the hosts that the broker's own file names.

use std::sync::Arc;

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;

use super::Identity;
use super::account::Variables;
use super::credentials::Origin;
use super::signature;
use vltava_network::sasl::{Login, module_options};
use vltava_protocol::clock::Clock;

const SERVICES: &[&str] = &["kafka", "kafka-serverless"];
/// The options of Amazon's login module that do not change who logs in.
const IGNORED_OPTIONS: [&str; 4] =
    ["awsDebugCreds", "awsMaxRetries", "awsMaxBackOffTimeMs", "awsStsRegion"];

/// Whether a client's settings ask for IAM, in one of the two spellings of Amazon's library.
pub fn is_asked(setting: &dyn Fn(&str) -> Option<String>) -> bool {
    match setting("sasl.mechanism").as_deref().map(str::trim) {
        Some("AWS_MSK_IAM") => true,
        Some("OAUTHBEARER") => setting("sasl.login.callback.handler.class")
            .is_some_and(|class| is_amazon_class(&class)),
        _ => false,
    }
}

impl Identity {
    /// Builds the IAM login for a Kafka client whose settings `setting` looks up.
    ///
    /// `hosts` are those at which a broker's mirror link may log in. A tool passes `None`: it may
    /// log in anywhere, and may name an AWS profile.
    pub fn login(
        self,
        setting: &dyn Fn(&str) -> Option<String>,
        hosts: Option<Vec<String>>,
    ) -> Result<Login, String> {
        let is_sasl_ssl = setting("security.protocol")
            .is_some_and(|protocol| protocol.trim().eq_ignore_ascii_case("SASL_SSL"));
        if !is_sasl_ssl {
            return Err("A login by IAM needs security.protocol=SASL_SSL.".to_owned());
        }

        let mut options = setting("sasl.jaas.config")
            .as_deref()
            .map(module_options)
            .transpose()?
            .unwrap_or_default();
        let is_tool = hosts.is_none();
        let profile = if is_tool { options.remove("awsProfileName") } else { None };
        // Refuse any other option, since to ignore it could change who logs in.
        if let Some(option) =
            options.keys().find(|option| !IGNORED_OPTIONS.contains(&option.as_str()))
        {
            return Err(format!(
                "A login by IAM cannot use the option {option} here: see docs/run/cloud-credentials.md."
            ));
        }

        // The places in which to look for credentials. A broker and a tool search in different
        // orders.
        let origins = match &profile {
            Some(_) => &[Origin::Profile],
            None if is_tool => Origin::FOR_TOOLS,
            None => Origin::FOR_NODES,
        };
        let variables: Variables = Arc::new(move |name| match &profile {
            Some(profile) if name == "AWS_PROFILE" => Some(profile.clone()),
            _ => std::env::var(name).ok(),
        });

        // Each login gets a fresh token, but only for a host that is allowed.
        Ok(Login::with_tokens(Box::new(move |host| {
            let is_allowed = hosts
                .as_ref()
                .is_none_or(|allowed| allowed.iter().any(|entry| covers(entry, &host)));
            let identity = self.clone();
            let variables = variables.clone();
            Box::pin(async move {
                if is_allowed {
                    identity.token(origins, &variables, &host).await
                } else {
                    Err(format!(
                        "{host} is not among the broker's mirror.aws.hosts: add it there to \
                         allow a login by IAM."
                    ))
                }
            })
        })))
    }

    /// Makes the token for a login at `host`.
    async fn token(
        &self,
        origins: &[Origin],
        variables: &Variables,
        host: &str,
    ) -> Result<String, String> {
        let (credentials, region) = self.credentials_for(host, SERVICES, origins, variables)?;
        let keys = credentials.keys().await.map_err(|error| error.to_string())?;
        let address = signature::kafka_address(&keys, &region, Clock::System.now());
        Ok(URL_SAFE_NO_PAD.encode(address + "&User-Agent=vltava"))
    }
}

/// Whether an entry of `mirror.aws.hosts`, which may begin with `*`, matches `host`.
fn covers(entry: &str, host: &str) -> bool {
    entry.strip_prefix('*').map_or(entry == host, |end| host.ends_with(end))
}

/// Whether a Java class is one of Amazon's library for this login.
pub fn is_amazon_class(class: &str) -> bool {
    class.trim().starts_with("software.amazon.msk.auth.iam.")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_host_names_its_region_and_an_entry_covers_only_its_end() {
        let region_in = |host| super::super::identity::region_in(host, SERVICES);
        let host = "b-1.orders.abc123.c2.kafka.eu-west-1.amazonaws.com";
        assert_eq!(region_in(host), Some("eu-west-1"));
        assert_eq!(
            region_in("boot-a.c1.kafka-serverless.cn-north-1.amazonaws.com.cn"),
            Some("cn-north-1")
        );
        assert_eq!(region_in("a.eu-west-1.elb.amazonaws.com"), None);
        assert!(
            covers("*.amazonaws.com", host)
                && !covers("*.amazonaws.com", "a.amazonaws.com.example")
        );
    }
}
