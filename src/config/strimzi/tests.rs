//! The settings of a pod, the plug-ins, and the levels of the log.

use std::time::Duration;

use super::*;
use crate::describe::describe_broker;

fn map(pairs: &[(&str, &str)]) -> Map {
    pairs.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect()
}

const FILE: (&str, &str) = ("config.providers", "strimzienv,strimzisecrets");
const POD: [(&str, &str); 2] = [("HOSTNAME", "c-pool-1"), ("KAFKA_CLUSTER_NAME", "c")];
const REPORTERS: (&str, &str) =
    ("metric.reporters", "io.strimzi.kafka.metrics.prometheus.ServerKafkaMetricsReporter");

#[test]
fn only_settings_that_kafka_does_not_know_are_added() {
    let others = [
        ("KAFKA_JMX_EXPORTER_ENABLED", "true"),
        ("KAFKA_LOG_RETENTION_MS", "1"),
        ("VLTAVA_NUM_PARTITIONS", "9"),
        ("VLTAVA_HEALER_LEVEL", "on"),
    ];
    let mut settings = map(&[FILE]);
    let warnings = complete(&mut settings, &map(&[&POD[..], &others].concat()), None);
    assert!(matches!(warnings.as_deref(), Ok([one]) if one.contains("num.partitions is ignored")));
    let mut of_kafka = settings.keys().filter(|name| keys::find(keys::BROKER, name).is_some());
    assert!(of_kafka.all(|name| name == FILE.0));
    assert_eq!((&*settings["healer.level"], &*settings[METRICS_LISTENER]), ("on", ":9404"));
    assert_eq!(
        settings["listener.name.strimzi-agent.ssl.truststore.certificates"],
        "${strimzisecrets:c-cluster-ca-cert:*.crt}"
    );
    assert!(complete(&mut Map::new(), &map(&POD), None).is_err_and(|why| why.contains("too old")));
}

#[test]
fn the_agents_file_chooses_its_protection() {
    let keys_of = |agent: &[(&str, &str)]| {
        let mut settings = map(&[FILE]);
        complete(&mut settings, &Map::new(), Some(map(agent))).expect("nothing is missing");
        settings.retain(|name, _| name.starts_with("listener."));
        settings.into_values().collect::<Vec<_>>()
    };
    assert_eq!(keys_of(&[]), [""; 0]);
    assert_eq!(
        keys_of(&[("namespace", "n"), ("sslKeyStoreSecretName", "p")]),
        ["${strimzisecrets:n/p:p.crt}", "${strimzisecrets:n/p:p.key}", "PEM"]
    );
}

#[test]
fn the_reporter_gets_its_listener_and_its_settings_are_described() {
    let listener = ("prometheus.metrics.reporter.listener", "http://:9404");
    let address = |pairs: &[_]| metrics_listener(&map(pairs), &Map::new()).map(|(_, it)| it);
    assert_eq!(address(&[REPORTERS, listener]).as_deref(), Some("http://:9404"));
    assert_eq!(address(&[listener]), None);
    assert_eq!(
        address(&[REPORTERS, ("prometheus.metrics.reporter.listener.enable", "false")]),
        None
    );
    let allowed = ("prometheus.metrics.reporter.allowlist", "kafka_log.*, a{1,2}");
    let config = Config::combined([REPORTERS, listener, allowed, (METRICS_LISTENER, listener.1)]);
    assert_eq!(config.warnings(), [""; 0]);
    let entry = describe_broker(&config).into_iter().find(|entry| entry.name == allowed.0);
    assert_eq!(entry.and_then(|entry| entry.value).as_deref(), Some(allowed.1));
}

#[test]
fn quotas_are_read_and_checked() {
    let with = |pairs: &[(&str, &str)]| {
        let mut settings = Config::combined([]).originals().clone();
        settings.insert("client.quota.callback.class".into(), QUOTA_CALLBACK.into());
        let named = |key| format!("client.quota.callback.static.{key}");
        settings.extend(pairs.iter().map(|(key, value)| (named(key), (*value).to_owned())));
        Config::from_map(settings).map(|config| config.static_quotas())
    };
    let ratio = ("storage.per.volume.limit.min.available.ratio", "0.1");
    let users = ("excluded.principal.name.list", "User:CN=c-kafka,O=io.strimzi;User:b");
    let quotas = with(&[("produce", "1000"), ratio, users]).expect("valid").expect("named");
    assert_eq!((quotas.produce, quotas.fetch), (Some(1000.0), None));
    assert_eq!(quotas.excluded, ["CN=c-kafka,O=io.strimzi", "b"]);
    assert_eq!(quotas.storage, Some((FreeSpace::Ratio(0.1), Duration::from_secs(60))));
    assert!(
        FreeSpace::Ratio(0.1).is_reached(10, 100) && !FreeSpace::Ratio(0.1).is_reached(11, 100)
    );
    let bytes = ("storage.per.volume.limit.min.available.bytes", "5");
    for wrong in [&[("fetch", "NaN")][..], &[(users.0, "b")], &[(ratio.0, "2")], &[ratio, bytes]] {
        assert!(with(wrong).is_err(), "{wrong:?}");
    }
}

#[test]
fn a_logger_has_the_level_of_its_nearest_package() {
    let file = "rootLogger = warn, console\nproperty.low = DEBUG\n\
                logger.a.name = kafka\nlogger.a.level = INFO\n\
                logger.b.name = kafka.log\nlogger.b.level = ${low}\n\
                logger.c.name = org.apache\nlogger.c = OFF, console\n";
    let names =
        ["root", "kafka.server.KafkaApis", "kafka.log.LogManager", "kafka.logs", "org.apache.x"];
    let levels: Vec<_> = log_levels(file.as_bytes(), names)
        .expect("the file is valid")
        .into_iter()
        .map(|(_, level)| level)
        .collect();
    assert_eq!(levels, ["WARN", "INFO", "DEBUG", "INFO", "FATAL"]);
    assert!(log_levels(b"rootLogger.level=LOUD", names).is_err_and(|why| why.contains("LOUD")));
}
