//! The Java system properties (`-DNAME=VALUE`, called switches here) that variables such as `KAFKA_OPTS` pass to
//! Kafka's JVM. Some have the same meaning here. Those that would change how Kafka connects or whom it trusts, but do
//! nothing here, are reported.

use std::collections::{BTreeMap, BTreeSet};

/// The variables that reach the VM through Kafka's scripts or Java itself. The first one with a switch wins.
const VARIABLES: [&str; 9] = [
    "_JAVA_OPTIONS",
    "EXTRA_ARGS",
    "STRIMZI_JAVA_SYSTEM_PROPERTIES",
    "KAFKA_OPTS",
    "KAFKA_JMX_OPTS",
    "KAFKA_JVM_PERFORMANCE_OPTS",
    "KAFKA_HEAP_OPTS",
    "JDK_JAVA_OPTIONS",
    "JAVA_TOOL_OPTIONS",
];

/// The prefixes of the system properties that are reported. Others concern the JVM itself, its log, or agents.
const FAMILIES: [&str; 15] = [
    "com.sun.net.",
    "com.sun.security.",
    "http.",
    "https.",
    "java.net.",
    "java.security.",
    "javax.net.",
    "javax.security.",
    "jdk.",
    "jsse.",
    "networkaddress.",
    "org.apache.kafka.",
    "socksProxy",
    "sun.net.",
    "sun.security.",
];

/// The system properties with those prefixes that are supported.
const READ: [&str; 14] = [
    "http.nonProxyHosts",
    "http.proxyHost",
    "http.proxyPort",
    "https.proxyHost",
    "https.proxyPort",
    "java.security.auth.login.config",
    "java.security.krb5.conf",
    "java.security.krb5.kdc",
    "java.security.krb5.realm",
    "javax.net.ssl.trustStore",
    "javax.net.ssl.trustStorePassword",
    "javax.net.ssl.trustStoreType",
    "org.apache.kafka.sasl.oauthbearer.allowed.files",
    "org.apache.kafka.sasl.oauthbearer.allowed.urls",
];

/// The properties with those prefixes that are not needed, because Vltava behaves that way already.
const NEEDLESS: [&str; 4] = [
    // Vltava prefers IPv4 anyway.
    "java.net.preferIPv4Stack",
    // Random numbers come from the system.
    "java.security.egd",
    // Names are looked up for each connection.
    "networkaddress.cache.ttl",
    "sun.net.inetaddr.ttl",
];

/// The effect of a Java system property here.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SwitchEffect {
    /// Vltava reads the property, with the same meaning as in Kafka.
    Read,
    /// The property would change how Kafka connects or whom it trusts, but does nothing in Vltava.
    Ignored,
    /// The property is not needed here.
    Needless,
}

/// The effect of the switch `-Dname=…`.
pub fn switch_effect(name: &str) -> SwitchEffect {
    if READ.contains(&name) {
        SwitchEffect::Read
    } else if FAMILIES.iter().any(|family| name.starts_with(family)) && !NEEDLESS.contains(&name) {
        SwitchEffect::Ignored
    } else {
        SwitchEffect::Needless
    }
}

/// The value of a Java system property in this process's environment variables.
pub fn java_switch(name: &str) -> Option<String> {
    let mut texts = VARIABLES.into_iter().filter_map(|variable| std::env::var(variable).ok());
    texts.find_map(|text| value_in(&text, name).map(str::to_owned))
}

fn value_in<'a>(text: &'a str, name: &str) -> Option<&'a str> {
    // If a property is given twice, Java uses the last value.
    switches(text).rev().find(|(switch, _)| *switch == name).map(|(_, value)| value)
}

fn switches(text: &str) -> impl DoubleEndedIterator<Item = (&str, &str)> {
    text.split_whitespace().filter_map(|word| {
        let (name, value) = word.trim_matches(['"', '\'']).strip_prefix("-D")?.split_once('=')?;
        Some((name, value.trim_matches(['"', '\''])))
    })
}

/// A warning for each variable with system properties that do nothing here. It omits their values, which may be
/// passwords.
pub(super) fn ignored(variables: &BTreeMap<String, String>) -> Vec<String> {
    let mut warnings = Vec::new();
    for variable in VARIABLES {
        let Some(text) = variables.get(variable) else { continue };
        let names: BTreeSet<_> = switches(text)
            .map(|(name, _)| name)
            .filter(|name| switch_effect(name) == SwitchEffect::Ignored)
            .collect();
        if !names.is_empty() {
            let names = Vec::from_iter(names).join(", ");
            warnings.push(format!(
                "these Java system properties in {variable} have no effect here: {names}"
            ));
        }
    }
    warnings
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_last_switch_of_a_name_counts() {
        let text = "-Xmx1g -Da=1 '-Da.b=2' -Da=\"x|y\" -Dc=";
        let values = ["a", "a.b", "c", "b"].map(|name| value_in(text, name));
        assert_eq!(values, [Some("x|y"), Some("2"), Some(""), None]);
    }

    #[test]
    fn switches_without_effect_are_named_without_their_values() {
        let text = "-Dhttps.proxyHost=p -DsocksProxyHost=s -Djavax.net.ssl.keyStorePassword=secret \
                    -Djava.awt.headless=true -Dorg.apache.kafka.disallowed.login.modules=a";
        let variables = BTreeMap::from([("KAFKA_OPTS".to_owned(), text.to_owned())]);
        let expected = "these Java system properties in KAFKA_OPTS have no effect here: \
                        javax.net.ssl.keyStorePassword, org.apache.kafka.disallowed.login.modules, socksProxyHost";
        assert_eq!(ignored(&variables), [expected]);
    }
}
