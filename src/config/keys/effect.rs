//! The keys of Kafka that do nothing here, and those that are refused, each with the reason. All others are in effect.
//!
//! A key with a listener's or a group's prefix has the same effect as the plain key.

use super::listener_key;

/// The consequence of setting a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Effect {
    /// The key does what its documentation says.
    Full,
    /// Every valid value is accepted, and changes nothing, for this reason.
    Nothing(&'static str),
    /// A value that enables the feature is refused, for this reason.
    Refused(&'static str),
}

/// Keys, or key prefixes (which end with a dot), grouped by reason.
type Reasons = &'static [(&'static str, &'static [&'static str])];

const NO_PLUG_INS: &str = "there are no plug-ins";

const REFUSED: Reasons = &[(
    NO_PLUG_INS,
    &[
        "alter.config.policy.class.name",
        "client.quota.callback.class",
        "create.topic.policy.class.name",
        "group.streams.topology.description.plugin.class",
    ],
)];

const IDLE: Reasons = &[
    (NO_PLUG_INS, &["group.share.dlq.manager.class.name"]),
    (
        "Vltava sizes its threads, buffers and queues itself",
        &[
            "background.threads",
            "delete.records.purgatory.purge.interval.requests",
            "fetch.purgatory.purge.interval.requests",
            "group.consumer.assignor.offload.enable",
            "group.coordinator.append.linger.ms",
            "group.coordinator.background.threads",
            "group.coordinator.cached.buffer.max.bytes",
            "group.coordinator.threads",
            "group.share.assignor.offload.enable",
            "group.streams.assignor.offload.enable",
            "log.cleaner.io.buffer.size",
            "num.io.threads",
            "offsets.load.buffer.size",
            "opa.authorizer.cache.initial.capacity",
            "producer.purgatory.purge.interval.requests",
            "queued.max.requests",
            "remote.log.manager.follower.thread.pool.size",
            "remote.log.manager.thread.pool.size",
            "share.coordinator.append.linger.ms",
            "share.coordinator.cached.buffer.max.bytes",
            "share.coordinator.load.buffer.size",
            "share.coordinator.threads",
            "share.fetch.purgatory.purge.interval.requests",
            "transaction.state.log.load.buffer.size",
        ],
    ),
    (
        NO_PLUG_INS,
        &[
            "group.share.assignors",
            "group.share.persister.class.name",
            "group.streams.assignors",
            "kafka.metrics.reporters",
            "metric.reporters",
            "principal.builder.class",
            "sasl.client.callback.handler.class",
            "sasl.login.class",
            "security.providers",
            "ssl.engine.factory.class",
        ],
    ),
    (
        "tiered storage is built in",
        &[
            "remote.log.metadata.manager.class.name",
            "remote.log.metadata.manager.class.path",
            "remote.log.storage.manager.class.path",
        ],
    ),
    (
        "remote log metadata goes through the listener between brokers",
        &["remote.log.metadata.manager.listener.name"],
    ),
    ("the metrics of Open Policy Agent are always there", &["opa.authorizer.metrics.enabled"]),
    ("the settings of the store size its caches", &["remote.log.index.file.cache."]),
    (
        "metrics are counters, and the monitoring system makes rates of them",
        &[
            "kafka.metrics.polling.interval.secs",
            "metrics.num.samples",
            "metrics.recording.level",
            "metrics.sample.window.ms",
        ],
    ),
    (
        "replication is throttled without samples",
        &[
            "alter.log.dirs.replication.quota.window.num",
            "alter.log.dirs.replication.quota.window.size.seconds",
            "replication.quota.window.num",
            "replication.quota.window.size.seconds",
        ],
    ),
    (
        "the quorum chooses the size of its batches itself",
        &[
            "controller.quorum.append.linger.ms",
            "controller.quorum.fetch.max.bytes",
            "controller.quorum.fetch.snapshot.max.bytes",
        ],
    ),
    (
        "the controller does not log the performance of its events",
        &[
            "controller.performance.always.log.threshold.ms",
            "controller.performance.sample.period.ms",
        ],
    ),
    (
        "controller.quorum.request.timeout.ms and request.timeout.ms apply instead",
        &["controller.socket.timeout.ms"],
    ),
    (
        "the timeout for connecting to another node is fixed at two seconds",
        &["socket.connection.setup.timeout.max.ms", "socket.connection.setup.timeout.ms"],
    ),
    (
        "a controller's listeners open at the start, and a broker's when it can serve",
        &["early.start.listeners"],
    ),
    (
        "a node keeps retrying without a time limit",
        &["log.dir.failure.timeout.ms", "server.max.startup.time.ms"],
    ),
    (
        "a commit waits as long as the coordinator leads its partition",
        &["offsets.commit.timeout.ms"],
    ),
    (
        "the share coordinator does not compress its records",
        &["share.coordinator.state.topic.compression.codec"],
    ),
    ("LZ4 has one level here, the fastest", &["compression.lz4.level"]),
    (
        "TLS is built in",
        &[
            "ssl.keymanager.algorithm",
            "ssl.provider",
            "ssl.secure.random.implementation",
            "ssl.trustmanager.algorithm",
        ],
    ),
    (
        "Kerberos is built in, and fetches a ticket when a connection needs it",
        &["sasl.kerberos.kinit.cmd", "sasl.kerberos.ticket.renew.jitter"],
    ),
    (
        "a token is renewed after four fifths of its lifetime",
        &[
            "sasl.login.refresh.buffer.seconds",
            "sasl.login.refresh.min.period.seconds",
            "sasl.login.refresh.window.factor",
            "sasl.login.refresh.window.jitter",
        ],
    ),
    (
        "the provider's keys are asked for again when a token needs them",
        &[
            "sasl.oauthbearer.jwks.endpoint.retry.backoff.max.ms",
            "sasl.oauthbearer.jwks.endpoint.retry.backoff.ms",
        ],
    ),
    ("it is for Kafka's own tests", &["internal.metadata."]),
    (
        "there are no unstable versions",
        &["unstable.api.versions.enable", "unstable.feature.versions.enable"],
    ),
    (
        "as in Kafka 4.4.0, no task is warmed up before it moves",
        &["group.streams.max.warmup.replicas", "group.streams.num.warmup.replicas"],
    ),
    ("heartbeats are answered at once", &["group.classic.heartbeat.wait.max.ms"]),
];

/// The effect of the key `name` of a broker or a topic.
pub fn effect(name: &str) -> Effect {
    let name = listener_key(name).unwrap_or(name);
    let reason = |reasons: Reasons| {
        let names = |key: &&str| name == *key || (key.ends_with('.') && name.starts_with(*key));
        reasons.iter().find(|(_, keys)| keys.iter().any(&names)).map(|(why, _)| *why)
    };
    match (reason(REFUSED), reason(IDLE)) {
        (Some(why), _) => Effect::Refused(why),
        (None, Some(why)) => Effect::Nothing(why),
        (None, None) => Effect::Full,
    }
}

/// The effect of the key `name` of a group.
pub(crate) fn group_effect(name: &str) -> Effect {
    match effect(&format!("group.{name}")) {
        Effect::Full => effect(name),
        other => other,
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;
    use std::path::{Path, PathBuf};

    use super::*;
    use crate::keys::{BROKER, GROUP, OWN, TOPIC, topic_synonyms};

    #[test]
    fn every_reason_is_about_known_keys() {
        let known: Vec<&str> =
            BROKER.iter().chain(OWN).chain(TOPIC).chain(GROUP).map(|key| key.name).collect();
        for (_, keys) in REFUSED.iter().chain(IDLE) {
            for key in *keys {
                assert!(known.iter().any(|name| name.starts_with(key)), "{key}");
            }
        }
    }

    #[test]
    fn prefixes_do_not_matter() {
        assert_eq!(effect("listener.name.x.ssl.provider"), effect("ssl.provider"));
        assert_eq!(group_effect("consumer.session.timeout.ms"), Effect::Full);
        assert_eq!(group_effect("share.isolation.level"), Effect::Full);
        assert!(matches!(group_effect("streams.num.warmup.replicas"), Effect::Nothing(_)));
        assert_eq!(group_effect("errors.deadletterqueue.topic.name"), Effect::Full);
        assert!(matches!(effect("client.quota.callback.class"), Effect::Refused(_)));
    }

    /// The text of every source file that may use a setting. Files that only define, describe or check settings are
    /// left out, and so are the tools, which have settings of their own.
    fn users() -> Vec<String> {
        // Include `cli/server.rs`: it is the only command that reads a node's settings.
        let server = std::fs::read_to_string("../cli/server.rs").expect("it is text");
        let mut texts = vec![server];
        let mut folders = vec![PathBuf::from("..")];
        while let Some(folder) = folders.pop() {
            for entry in std::fs::read_dir(&folder).expect("a source folder can be read") {
                let path = entry.expect("an entry").path();
                let config = path.strip_prefix("../config").map(Path::to_path_buf);
                let only_defines = config.is_ok_and(|path| {
                    let first = path.iter().next().and_then(|first| first.to_str());
                    let defining =
                        ["keys", "check", "check.rs", "describe.rs", "dynamic.rs", "accessors.rs"];
                    first.is_some_and(|first| defining.contains(&first))
                });
                if only_defines
                    || [
                        "tests",
                        "tests.rs",
                        "simulator",
                        "tools",
                        "kafka_tools",
                        "own_tools",
                        "cli",
                    ]
                    .iter()
                    .any(|it| path.ends_with(it))
                {
                    continue;
                }
                if path.is_dir() {
                    folders.push(path);
                } else {
                    let text = std::fs::read_to_string(&path).expect("a source file is text");
                    let code = text.split("#[cfg(test)]\nmod tests {").next();
                    texts.push(code.unwrap_or_default().to_owned());
                }
            }
        }
        texts
    }

    /// The keys that the source reads: by an accessor, or by name.
    fn read_keys() -> BTreeSet<String> {
        let source = std::fs::read_to_string("accessors.rs").expect("the accessors");
        let accessors = source.replace("\n        \"", " \"");
        let accessors: Vec<(String, String)> = accessors
            .lines()
            .filter_map(|line| {
                let (method, key) = line.strip_suffix("\";")?.split_once(" = \"")?;
                let method = method.split(':').next()?.rsplit(' ').next()?;
                Some((method.to_owned(), key.to_owned()))
            })
            .collect();
        assert!(accessors.len() > 100, "the accessors are not understood");
        let mut literals = BTreeSet::new();
        let mut calls = BTreeSet::new();
        // Some accessors are used only by other accessors in the same file.
        let shared = source.split_once("\nimpl Config {").expect("the last part").1.to_owned();
        for text in users().into_iter().chain([shared]) {
            literals.extend(text.split('"').map(str::to_owned));
            let names = text.split('.').filter_map(|rest| Some(rest.split_once("()")?.0));
            calls.extend(names.map(str::to_owned));
        }
        let called = accessors.into_iter().filter(|(method, _)| calls.contains(method));
        literals.extend(called.map(|(_, key)| key).collect::<Vec<_>>());
        literals
    }

    /// Checks the effect table: a key is listed as in effect if and only if some code reads it.
    #[test]
    fn a_key_is_in_effect_if_the_program_reads_it() {
        let read = read_keys();
        let by_topics = |name: &str| {
            let mut topics = TOPIC.iter().filter(|key| effect(key.name) == Effect::Full);
            topics.any(|key| topic_synonyms(key.name).iter().any(|synonym| synonym.name == name))
        };
        // The LZ4 level is passed to an encoder that has no levels. The others are read to recognise Strimzi's values.
        let only_read = [
            "compression.lz4.level",
            "kafka.metrics.reporters",
            "metric.reporters",
            "principal.builder.class",
            "ssl.secure.random.implementation",
        ];
        let mut wrong = Vec::new();
        for key in BROKER.iter().chain(OWN) {
            let is_read = read.contains(key.name) || by_topics(key.name);
            match effect(key.name) {
                Effect::Full if !is_read => {
                    wrong.push(format!("{} has no effect: name the reason in this file", key.name));
                }
                Effect::Nothing(_) if is_read && !only_read.contains(&key.name) => {
                    wrong.push(format!("{} has an effect: take it out of this file", key.name));
                }
                _ => {}
            }
        }
        assert!(wrong.is_empty(), "{}", wrong.join("\n"));
    }
}
