//! Refuses TLS and SASL settings that a mirror link would store and never read. A link holds the
//! client settings with which this cluster connects to another one, to copy its topics.

use vltava_config::SecurityProtocol;
use vltava_protocol::mirrors::link::{BOOTSTRAP, Link, PROTOCOL};
use vltava_protocol::types::{Address, list_items};

/// The settings that the client's side of TLS reads, after `ssl.`.
const TLS_SETTINGS: [&str; 15] = [
    "cipher.suites",
    "crl.location",
    "enabled.protocols",
    "endpoint.identification.algorithm",
    "key.password",
    "keystore.certificate.chain",
    "keystore.key",
    "keystore.location",
    "keystore.password",
    "keystore.type",
    "protocol",
    "truststore.certificates",
    "truststore.location",
    "truststore.password",
    "truststore.type",
];
/// The settings that a SASL login reads, after `sasl.`.
const SASL_SETTINGS: [&str; 29] = [
    "client.callback.handler.class",
    "jaas.config",
    "kerberos.min.time.before.relogin",
    "kerberos.service.name",
    "kerberos.ticket.renew.window.factor",
    "login.callback.handler.class",
    "login.connect.timeout.ms",
    "login.read.timeout.ms",
    "login.retry.backoff.max.ms",
    "login.retry.backoff.ms",
    "mechanism",
    "oauthbearer.assertion.algorithm",
    "oauthbearer.assertion.claim.aud",
    "oauthbearer.assertion.claim.exp.seconds",
    "oauthbearer.assertion.claim.iss",
    "oauthbearer.assertion.claim.jti.include",
    "oauthbearer.assertion.claim.nbf.seconds",
    "oauthbearer.assertion.claim.sub",
    "oauthbearer.assertion.file",
    "oauthbearer.assertion.private.key.file",
    "oauthbearer.assertion.private.key.passphrase",
    "oauthbearer.assertion.template.file",
    "oauthbearer.client.credentials.client.id",
    "oauthbearer.client.credentials.client.secret",
    "oauthbearer.header.urlencode",
    "oauthbearer.jwt.retriever.class",
    "oauthbearer.jwt.validator.class",
    "oauthbearer.scope",
    "oauthbearer.token.endpoint.url",
];

/// Rejects TLS and SASL settings of `link` that are unknown, or that its security protocol does not
/// use. `before` is the link before the change, if it exists: values that it had already may stay.
pub(super) fn check_effect(link: &Link, before: Option<&Link>) -> Result<(), String> {
    let protocol =
        SecurityProtocol::from_name(&link.protocol()).unwrap_or(SecurityProtocol::Plaintext);
    for (key, value) in &link.settings {
        if before.is_some_and(|before| before.get(key) == Some(value.as_str())) {
            continue;
        }
        let (is_known, is_used) = match key.split_once('.') {
            Some(("ssl", rest)) => (TLS_SETTINGS.contains(&rest), protocol.has_tls()),
            Some(("sasl", rest)) => (SASL_SETTINGS.contains(&rest), protocol.has_sasl()),
            _ if key == BOOTSTRAP => {
                // Refuse an address such as `SSL://host` without a security protocol: the prefix
                // has no effect, but looks as if it enabled TLS.
                check_prefixes(link, value)?;
                continue;
            }
            _ => continue,
        };
        if !is_known {
            return Err(format!("A cluster mirror has no setting {key}."));
        }
        if !is_used {
            return Err(format!("{key} has no effect with {PROTOCOL}={protocol}."));
        }
    }
    Ok(())
}

/// Rejects a prefix such as `SSL://` before an address: it has no effect, but looks as if it enabled TLS.
fn check_prefixes(link: &Link, servers: &str) -> Result<(), String> {
    let named = list_items(servers)
        .filter_map(|item| SecurityProtocol::from_name(Address::parse(item).ok()?.protocol))
        .find(|named| *named != SecurityProtocol::Plaintext);
    if let Some(named) = named
        && link.get(PROTOCOL).is_none()
    {
        return Err(format!("{named}:// in {BOOTSTRAP} has no effect: set {PROTOCOL}."));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn link(more: &[(&str, &str)]) -> Link {
        let all = [(BOOTSTRAP, "PLAINTEXT://a:1, [::1]:2,")].iter().chain(more);
        let settings = all.map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect();
        Link { name: "east".to_owned(), settings }
    }

    #[test]
    fn new_settings_without_an_effect_are_refused() {
        let good = link(&[(PROTOCOL, "sasl_ssl"), ("ssl.protocol", "x"), ("sasl.mechanism", "y")]);
        assert_eq!((good.check(), check_effect(&good, None)), (Ok(()), Ok(())));
        for (settings, says) in [
            (&[(PROTOCOL, "SSL"), ("ssl.trustore.location", "x")][..], "has no setting"),
            (&[(PROTOCOL, "SASL_SSL"), ("sasl.oauthbearer.allowed.urls", "x")], "has no setting"),
            (&[(PROTOCOL, "SSL"), ("sasl.mechanism", "PLAIN")], "no effect with"),
            (&[(PROTOCOL, "SASL_PLAINTEXT"), ("ssl.truststore.type", "PEM")], "no effect with"),
            (&[(BOOTSTRAP, "SSL://a:1")], "set security.protocol"),
        ] {
            let link = link(settings);
            assert!(check_effect(&link, None).is_err_and(|why| why.contains(says)), "{settings:?}");
            assert_eq!(check_effect(&link, Some(&link)), Ok(()), "a stored one stays");
        }
    }
}
