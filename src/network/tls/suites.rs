//! Versions of TLS and cipher suites, by the names that Java gives them.

use std::sync::Arc;

use rustls::crypto::CryptoProvider;
use rustls::time_provider::TimeProvider;
use rustls::{
    ConfigBuilder, ConfigSide, SupportedCipherSuite, SupportedProtocolVersion, WantsVerifier,
    WantsVersions,
};

use super::server::Time;
use super::settings::Settings;
use super::signature;
use vltava_protocol::clock::Clock;

/// The protocol names that Java knows. Obsolete ones are accepted only alongside newer ones.
const VERSIONS: [(&str, Option<&SupportedProtocolVersion>); 6] = [
    ("TLSv1.3", Some(&rustls::version::TLS13)),
    ("TLSv1.2", Some(&rustls::version::TLS12)),
    ("TLSv1.1", None),
    ("TLSv1", None),
    ("SSLv3", None),
    ("SSLv2Hello", None),
];

type Begin<S> = fn(Arc<CryptoProvider>, Arc<dyn TimeProvider>) -> ConfigBuilder<S, WantsVersions>;

/// Begins the configuration of either side, with the suites and versions of the settings.
pub(super) fn builder<S: ConfigSide>(
    begin: Begin<S>,
    settings: &Settings,
    clock: &Clock,
) -> Result<ConfigBuilder<S, WantsVerifier>, String> {
    begin(provider(settings)?, Arc::new(Time(clock.clone())))
        .with_protocol_versions(&versions(settings)?)
        .map_err(|_| {
            "ssl.cipher.suites has no suite for the versions in ssl.enabled.protocols".to_owned()
        })
}

/// Returns the TLS versions of `ssl.enabled.protocols`. If that is empty, returns those up to
/// `ssl.protocol`, as in Java. Versions before 1.2 are left out with a warning, and are an error if
/// no other remains.
fn versions(settings: &Settings) -> Result<Vec<&'static SupportedProtocolVersion>, String> {
    let highest = settings.filled("ssl.protocol").unwrap_or("TLSv1.3");
    // Besides a version, Java accepts these general names, which set no upper limit.
    if !["TLS", "SSL", "Default"].contains(&highest)
        && !VERSIONS.iter().any(|(name, _)| *name == highest)
    {
        return Err(format!("ssl.protocol={highest} is not a protocol: use TLSv1.3 or TLSv1.2"));
    }

    let mut names = settings.list("ssl.enabled.protocols");
    if names.is_empty() {
        names = if highest == "TLSv1.2" { vec!["TLSv1.2"] } else { vec!["TLSv1.2", "TLSv1.3"] };
    }

    let mut versions = Vec::new();
    let mut too_old = Vec::new();
    for name in names {
        match VERSIONS.iter().find(|(version_name, _)| *version_name == name) {
            Some((_, Some(version))) => versions.push(*version),
            // Java knows this version, but it is not supported here.
            Some((_, None)) => too_old.push(name),
            None => {
                return Err(format!(
                    "ssl.enabled.protocols: {name} is not a protocol: use TLSv1.2,TLSv1.3"
                ));
            }
        }
    }

    let too_old = too_old.join(", ");
    if versions.is_empty() {
        return Err(format!(
            "ssl.enabled.protocols: {too_old} is too old to be safe: use TLSv1.2,TLSv1.3"
        ));
    }
    if !too_old.is_empty() {
        tracing::warn!(
            "ssl.enabled.protocols: {too_old} is too old to be safe, and is not enabled"
        );
    }
    Ok(versions)
}

/// Returns the cryptography of *ring* with the cipher suites of `ssl.cipher.suites`, in that order,
/// or with all safe ones if that is empty. Unsupported names are left out with a warning, and are
/// an error if no other remains.
fn provider(settings: &Settings) -> Result<Arc<CryptoProvider>, String> {
    let mut provider = signature::provider();
    let configured = settings.list("ssl.cipher.suites");
    if configured.is_empty() {
        return Ok(Arc::new(provider));
    }

    let available = std::mem::take(&mut provider.cipher_suites);
    let names: Vec<String> = available.iter().map(java_name).collect();
    let index_of = |configured: &str| names.iter().position(|name| name == configured);
    let (supported, unknown): (Vec<&str>, Vec<&str>) =
        configured.into_iter().partition(|name| index_of(name).is_some());

    let unknown = unknown.join(", ");
    if supported.is_empty() {
        let names = names.join(", ");
        return Err(format!(
            "ssl.cipher.suites: none of {unknown} is supported. Choose from {names}"
        ));
    }
    if !unknown.is_empty() {
        tracing::warn!(
            "ssl.cipher.suites: {unknown} is not supported; {} remains",
            supported.join(", ")
        );
    }

    provider.cipher_suites =
        supported.into_iter().filter_map(index_of).map(|index| available[index]).collect();
    Ok(Arc::new(provider))
}

/// Java's name of a suite, such as `TLS_AES_256_GCM_SHA384`; rustls starts it with `TLS13`.
fn java_name(suite: &SupportedCipherSuite) -> String {
    format!("{:?}", suite.suite()).replacen("TLS13_", "TLS_", 1)
}
