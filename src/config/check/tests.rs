//! A table of changes to one valid configuration, with the answers of Kafka 4.3.1.

use std::collections::BTreeMap;
use std::path::PathBuf;

use crate::server::Config;

/// Test cases: a line with a change (`-key` omits a key, `_SP_` is a space), then a line with `ok` or the error.
const CASES: &str = include_str!("cases.txt");

fn changed(changes: &str) -> Result<Config, String> {
    let mut settings = BTreeMap::from(
        [
            ("process.roles", "broker,controller"),
            ("node.id", "1"),
            ("listeners", "PLAINTEXT://:19092,CONTROLLER://:19093"),
            ("controller.listener.names", "CONTROLLER"),
            ("controller.quorum.voters", "1@localhost:19093"),
            ("log.dirs", "/tmp/config/v/d"),
            (
                "listener.security.protocol.map",
                "CONTROLLER:PLAINTEXT,PLAINTEXT:PLAINTEXT,EXT:PLAINTEXT",
            ),
        ]
        .map(|(key, value)| (key.to_string(), value.to_string())),
    );
    for change in changes.split_whitespace() {
        match (change.strip_prefix('-'), change.split_once('=')) {
            (Some(key), _) => drop(settings.remove(key)),
            (None, Some((key, value))) => {
                drop(settings.insert(key.to_string(), value.replace("_SP_", " ")))
            }
            (None, None) => panic!("a bad case: {change}"),
        }
    }
    Config::from_map(settings).map_err(|error| error.to_string())
}

#[test]
fn results_match_kafkas() {
    let mut lines = CASES.lines();
    let mut different = Vec::new();
    while let (Some(changes), Some(answer)) = (lines.next(), lines.next()) {
        let expected = answer.trim();
        let actual = changed(changes).map_or_else(|error| error, |_| "ok".to_string());
        if actual != expected {
            different.push(format!("{changes}\n  Kafka: {expected}\n  ours:  {actual}"));
        }
    }
    assert!(different.is_empty(), "{} differ:\n{}", different.len(), different.join("\n"));
}

#[test]
fn unsupported_settings_are_refused_with_a_reason() {
    for (changes, says) in [
        (
            "listener.security.protocol.map=CONTROLLER:PLAINTEXT,PLAINTEXT:SASL_SSL sasl.enabled.mechanisms=PLAIN",
            "requirement failed: Brokers could not log in to each other: sasl.enabled.mechanisms lacks the value of \
             sasl.mechanism.inter.broker.protocol",
        ),
        (
            "authorizer.class.name=com.example.Authorizer",
            "authorizer.class.name=com.example.Authorizer is not supported: only \
             org.apache.kafka.metadata.authorizer.StandardAuthorizer and org.openpolicyagent.kafka.OpaAuthorizer are",
        ),
        (
            "authorizer.class.name=org.openpolicyagent.kafka.OpaAuthorizer",
            "authorizer.class.name=org.openpolicyagent.kafka.OpaAuthorizer needs opa.authorizer.url",
        ),
        (
            "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer super.users=User:a;bob",
            "super.users: bob is not a principal such as User:alice",
        ),
        (
            "remote.log.storage.system.enable=true",
            "remote.log.storage.system.enable=true needs remote.log.storage.manager.class.name",
        ),
    ] {
        assert_eq!(changed(changes).expect_err("refused"), says);
    }
}

#[test]
fn settings_that_secure_nothing_get_a_warning() {
    let config = changed(
        "sasl.enabled.mechanisms=SCRAM-SHA-256 ssl.client.auth=required super.users=User:a",
    )
    .expect("a configuration");
    assert_eq!(
        config.warnings(),
        [
            "sasl.enabled.mechanisms secures nothing: no listener speaks SASL",
            "ssl.client.auth secures nothing: no listener speaks SSL",
            "super.users has no effect without authorizer.class.name",
        ]
    );
    assert!(!config.has_authorizer());
}

#[test]
fn a_foreign_selector_of_replicas_does_not_keep_a_node_from_starting() {
    let config = changed("replica.selector.class=com.example.Nearest").expect("a configuration");
    assert!(!config.has_rack_aware_selector());
    let warning = "replica.selector.class has no effect: there is no class com.example.Nearest";
    assert_eq!(config.warnings(), [warning]);
    let class = "org.apache.kafka.common.replica.RackAwareReplicaSelector";
    let config = changed(&format!("replica.selector.class={class}")).expect("a configuration");
    assert!(config.has_rack_aware_selector() && config.warnings().is_empty());
}

#[test]
fn a_socket_buffer_that_limits_a_distant_link_gets_a_warning() {
    let sizes = "socket.send.buffer.bytes=102400 socket.receive.buffer.bytes=-1 \
                 replica.socket.receive.buffer.bytes=4194304";
    let warning = "socket.send.buffer.bytes=102400 limits a connection with a round trip of 10 ms to about 10 MB/s: \
                   remove the line, and the buffer grows by itself";
    assert_eq!(changed(sizes).expect("a configuration").warnings(), [warning]);
}

#[test]
fn the_authorizer_is_taken_with_its_keys() {
    let config = changed(
        "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer \
         super.users=User:a;_SP_User:CN=b,O=c;; allow.everyone.if.no.acl.found=_SP_TRUE",
    )
    .expect("a configuration");
    assert!(config.has_authorizer() && config.allow_everyone_if_no_acl_found());
    assert_eq!(config.super_users().collect::<Vec<_>>(), ["User:a", "User:CN=b,O=c"]);
    assert!(config.warnings().is_empty(), "{:?}", config.warnings());
}

#[test]
fn controllers_that_would_refuse_each_other_get_a_warning() {
    let warnings = |more: &str| {
        let authorizer =
            "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer";
        changed(&format!("{authorizer} {more}")).expect("a configuration").warnings().to_vec()
    };
    let voters = "controller.quorum.voters=1@localhost:19093,2@localhost:19094";
    assert!(warnings("").is_empty());
    assert!(warnings(&format!("{voters} super.users=User:ANONYMOUS")).is_empty());
    let told = warnings(voters);
    assert!(matches!(&*told, [only] if only.starts_with("super.users should name")), "{told:?}");
}

#[test]
fn unknown_keys_are_accepted_with_a_warning() {
    let config = changed(
        "num.partition=3 zookeeper.connect=h:1 super.users=User:a wholly.foreign.thing=1 \
         listener.name.ext.ssl.keystore.location=/x",
    )
    .expect("a configuration");
    assert_eq!(
        config.warnings(),
        [
            "unknown setting num.partition: did you mean num.partitions?",
            "unknown setting wholly.foreign.thing",
            "zookeeper.connect is no longer a setting: ZooKeeper is gone: metadata lives in the controllers' quorum",
            "super.users has no effect without authorizer.class.name",
        ]
    );
    assert_eq!(config.get("num.partition").as_deref(), Some("3"));
}

#[test]
fn a_cordoned_directory_is_known_without_the_slash_at_its_end() {
    assert!(changed("log.dirs=/a/ cordoned.log.dirs=/a").is_ok());
    assert!(changed("log.dirs=/a/ cordoned.log.dirs=/b").is_err());
}

#[test]
fn settings_that_only_kafka_refuses_get_a_warning() {
    let controller = |name: &str| {
        format!(
            "process.roles=controller listeners=CONTROLLER://:3 inter.broker.listener.name={name}"
        )
    };
    let wrong = controller("CONTROLLER");
    let right = controller("PLAINTEXT");
    for (changes, warning) in [
        ("connections.max.idle.ms=100", Some("connections.max.idle.ms should be above ")),
        ("connections.max.idle.ms=101", None),
        (wrong.as_str(), Some("inter.broker.listener.name is the listener ")),
        (right.as_str(), None),
    ] {
        let config = changed(changes).expect("a configuration");
        let told = config.warnings();
        assert_eq!(told.len(), usize::from(warning.is_some()), "{told:?}");
        assert!(warning.is_none_or(|warning| told[0].starts_with(warning)), "{told:?}");
    }
}

#[test]
fn no_cleaner_thread_at_all_is_refused() {
    // With zero cleaner threads, Kafka fails with a division by zero.
    let refused = changed("log.cleaner.threads=0").expect_err("it is no number of threads");
    assert!(refused.ends_with("Log cleaner threads should be at least 1"), "{refused}");
}

/// Each example is a configuration that a node accepts without a warning.
#[test]
fn the_examples_are_valid() {
    let mut files =
        vec![PathBuf::from(vltava_testing::repository_file("config/server.properties"))];
    let secured =
        std::fs::read_dir(vltava_testing::repository_file("config/secured")).expect("the examples");
    files.extend(secured.map(|entry| entry.expect("a file").path()));
    for file in files {
        let text = std::fs::read(&file).expect("it can be read");
        let settings = crate::parse_properties(&text).expect("properties");
        let config = Config::from_map(settings)
            .unwrap_or_else(|error| panic!("{}: {error}", file.display()));
        assert!(config.warnings().is_empty(), "{}: {:?}", file.display(), config.warnings());
    }
}
