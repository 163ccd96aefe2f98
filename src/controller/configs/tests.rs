//! Changes of settings, decided for images that a test builds.

use super::*;
use vltava_metadata::Delta;
use vltava_metadata::features::{ELR_VERSION, METADATA_VERSION};
use vltava_protocol::clock::Clock;
use vltava_protocol::error::ErrorCode;
use vltava_protocol::types::Uuid;
use vltava_protocol::wire::messages::incremental_alter_configs::{
    AlterConfigsResource, AlterableConfig,
};
use vltava_protocol::wire::stored::metadata::{
    ConfigRecord, FeatureLevelRecord, MetadataRecord, RegisterBrokerRecord,
    RegisterControllerRecord, TopicRecord,
};

struct Cluster {
    delta: Delta,
    config: Config,
    is_direct: bool,
}

impl Cluster {
    fn new(elr: i16) -> Self {
        let config = Config::combined([]);
        let mut cluster = Self { delta: Delta::new(&Image::default()), config, is_direct: false };
        cluster.replay(&[
            MetadataRecord::FeatureLevel(FeatureLevelRecord {
                name: ELR_VERSION.to_owned(),
                feature_level: elr,
                ..Default::default()
            }),
            MetadataRecord::Topic(TopicRecord {
                name: "t".to_owned(),
                topic_id: Uuid::from_bytes([7; 16]),
                ..Default::default()
            }),
            MetadataRecord::RegisterBroker(RegisterBrokerRecord {
                broker_id: 1,
                ..Default::default()
            }),
            MetadataRecord::RegisterController(RegisterControllerRecord {
                controller_id: 3,
                ..Default::default()
            }),
        ]);
        cluster
    }

    fn replay(&mut self, records: &[MetadataRecord]) {
        for record in records {
            self.delta.replay(record).expect("a record that fits");
        }
    }

    /// Runs `KIND NAME OP:key=value …`, applies the records, and returns them with the response.
    fn run(&mut self, case: &str) -> String {
        let mut words = case.split_whitespace();
        let kind = match words.next() {
            Some("TOPIC") => 2,
            Some("BROKER") => 4,
            Some("CLIENT_METRICS") => 16,
            Some("GROUP") => 32,
            _ => 99,
        };
        let name = words.next().map(|name| name.trim_matches('\'')).expect("a name");
        let operations = ["SET", "DELETE", "APPEND", "SUBTRACT"];
        let change = |word: &str| {
            let (operation, rest) = word.split_once(':').expect("an operation");
            let code =
                operations.iter().position(|known| *known == operation).expect("an operation");
            let (key, value) =
                rest.split_once('=').map_or((rest, None), |(key, value)| (key, Some(value)));
            AlterableConfig {
                name: key.to_owned(),
                config_operation: i8::try_from(code).expect("small"),
                value: value.map(str::to_owned),
                ..Default::default()
            }
        };
        let resource = AlterConfigsResource {
            resource_type: kind,
            resource_name: name.to_owned(),
            configs: words.map(change).collect(),
            ..Default::default()
        };
        let request =
            IncrementalAlterConfigsRequest { resources: vec![resource], ..Default::default() };
        let decision = incremental_alter(
            self.delta.image(),
            &self.config,
            &request,
            &RequestContext { is_direct: self.is_direct, ..RequestContext::default() },
        );
        let shown: Vec<String> = decision.records.iter().map(|(record, _)| show(record)).collect();
        let records: Vec<_> = decision.records.into_iter().map(|(record, _)| record).collect();
        self.replay(&records);
        match decision.reply.responses.first() {
            Some(answer) if answer.error_code == 0 => {
                format!("ok {}", shown.join(" ")).trim_end().to_owned()
            }
            Some(answer) => {
                let code = ErrorCode::from_code(answer.error_code).expect("a code");
                format!("{code}: {}", answer.error_message.clone().unwrap_or_default())
            }
            None => "no answer".to_owned(),
        }
    }
}

fn show(record: &MetadataRecord) -> String {
    match record {
        MetadataRecord::Config(config) => {
            format!("{}={}", config.name, config.value.as_deref().unwrap_or("null"))
        }
        MetadataRecord::ClearElr(clear) => format!("clear-elr({})", clear.topic_name),
        other => panic!("no such record was expected: {other:?}"),
    }
}

#[test]
fn settings_change_as_kafka_changes_them() {
    let mut cluster = Cluster::new(1);
    for (case, expected) in [
        (
            "TOPIC t SET:retention.ms=5 SET:cleanup.policy=compact",
            "ok retention.ms=5 cleanup.policy=compact",
        ),
        ("TOPIC t SET:retention.ms=5", "ok"),
        ("TOPIC t DELETE:segment.ms DELETE:no.such", "ok"),
        ("TOPIC t APPEND:cleanup.policy=delete", "ok cleanup.policy=compact,delete"),
        ("TOPIC t SUBTRACT:cleanup.policy=compact,delete", "ok cleanup.policy="),
        (
            "TOPIC t DELETE:cleanup.policy DELETE:retention.ms",
            "ok cleanup.policy=null retention.ms=null",
        ),
        ("TOPIC t SET:min.insync.replicas=2", "ok min.insync.replicas=2 clear-elr(t)"),
        ("TOPIC t SET:min.insync.replicas=2", "ok"),
        ("BROKER '' SET:min.insync.replicas=1", "ok min.insync.replicas=1 clear-elr()"),
        ("BROKER 1 SET:num.io.threads=9", "ok num.io.threads=9"),
        ("BROKER 1 SET:num.io.threads=9", "ok num.io.threads=9"),
        ("BROKER 3 SET:max.connections=9", "ok max.connections=9"),
        ("GROUP g SET:consumer.session.timeout.ms=50000", "ok consumer.session.timeout.ms=50000"),
        ("CLIENT_METRICS m SET:interval.ms=200", "ok interval.ms=200"),
    ] {
        assert_eq!(cluster.run(case), expected, "{case}");
    }
}

#[test]
fn a_stored_setting_that_no_longer_exists_forbids_no_change() {
    let mut cluster = Cluster::new(0);
    cluster.replay(&[MetadataRecord::Config(ConfigRecord {
        resource_type: 2,
        resource_name: "t".to_owned(),
        name: "message.format.version".to_owned(),
        value: Some("2.8-IV0".to_owned()),
        ..Default::default()
    })]);
    assert_eq!(cluster.run("TOPIC t SET:retention.ms=5"), "ok retention.ms=5");
    assert_eq!(
        cluster.run("TOPIC t SET:message.format.version=3.0"),
        "INVALID_CONFIG: Unknown topic config name: message.format.version"
    );
    assert_eq!(
        cluster.run("TOPIC t DELETE:message.format.version"),
        "ok message.format.version=null"
    );
}

#[test]
fn errors_match_kafkas() {
    let mut cluster = Cluster::new(1);
    for (case, expected) in [
        (
            "TOPIC t SET:retention.ms",
            "INVALID_REQUEST: Null value not supported for : retention.ms",
        ),
        (
            "TOPIC t SET:retention.ms=1 SET:retention.ms=2",
            "INVALID_REQUEST: Error due to duplicate config keys",
        ),
        (
            "TOPIC t APPEND:retention.ms=5",
            "INVALID_CONFIG: Can't APPEND to key retention.ms because its type is not LIST.",
        ),
        (
            "TOPIC t SUBTRACT:no.such=5",
            "INVALID_CONFIG: Can't SUBTRACT to key no.such because its type is not LIST.",
        ),
        (
            "TOPIC t APPEND:cleanup.policy=",
            "INVALID_CONFIG: Configuration 'cleanup.policy' values must not be empty.",
        ),
        (
            "TOPIC none SET:retention.ms=5",
            "UNKNOWN_TOPIC_OR_PARTITION: The topic 'none' does not exist.",
        ),
        (
            "TOPIC none SET:retention.ms=x",
            "INVALID_CONFIG: Invalid value x for configuration retention.ms: Not a number of type LONG",
        ),
        (
            "TOPIC a/b SET:retention.ms=5",
            "INVALID_TOPIC_EXCEPTION: Topic name is invalid: 'a/b' may have only a-z, A-Z, 0-9, '.', '_' and '-'",
        ),
        (
            "TOPIC '' SET:retention.ms=5",
            "INVALID_REQUEST: Default topic resources are not allowed.",
        ),
        (
            "BROKER 1 SET:min.insync.replicas=2",
            "INVALID_CONFIG: With eligible leader replicas (ELR), min.insync.replicas is set for the cluster or a \
             topic, not for one broker.",
        ),
        (
            "BROKER '' DELETE:min.insync.replicas",
            "INVALID_CONFIG: Eligible leader replicas (ELR) need the cluster's min.insync.replicas: it can be \
             changed, but not removed.",
        ),
        (
            "BROKER 1 SET:cordoned.log.dirs=*",
            "INVALID_CONFIG: cordoned.log.dirs requires metadata.version >= 4.3-IV0",
        ),
        ("BROKER 9 SET:num.io.threads=9", "BROKER_ID_NOT_REGISTERED: No node with id 9 found."),
        (
            "GROUP '' SET:consumer.session.timeout.ms=50000",
            "INVALID_REQUEST: Default group resources are not allowed.",
        ),
        ("GROUP g SET:no.such=1", "INVALID_CONFIG: Unknown group config name: no.such"),
        (
            "CLIENT_METRICS '' SET:interval.ms=100",
            "INVALID_REQUEST: Subscription name can't be empty",
        ),
        ("UNKNOWN x SET:a=b", "INVALID_REQUEST: Unknown resource type 99"),
    ] {
        assert_eq!(cluster.run(case), expected, "{case}");
    }
    let mut without = Cluster::new(0);
    assert_eq!(without.run("BROKER 1 SET:min.insync.replicas=2"), "ok min.insync.replicas=2");
}

#[test]
fn direct_requests_to_a_controller_can_only_uncordon() {
    let mut cluster = Cluster::new(0);
    cluster.replay(&[MetadataRecord::FeatureLevel(FeatureLevelRecord {
        name: METADATA_VERSION.to_owned(),
        feature_level: 30,
        ..Default::default()
    })]);
    let set = "ok cordoned.log.dirs=/a,/b";
    assert_eq!(cluster.run("BROKER 1 SET:cordoned.log.dirs=/a,/b"), set);
    cluster.is_direct = true;
    let refused = "INVALID_CONFIG: A controller can only take directories out of cordoned.log.dirs. Ask the broker to \
         add one.";
    for (case, expected) in [
        ("BROKER 1 SET:cordoned.log.dirs=/b,/c", refused),
        ("BROKER 1 SET:cordoned.log.dirs=/b", "ok cordoned.log.dirs=/b"),
        ("BROKER 1 APPEND:cordoned.log.dirs=/a", refused),
        ("BROKER 1 DELETE:cordoned.log.dirs", "ok cordoned.log.dirs=null"),
    ] {
        assert_eq!(cluster.run(case), expected, "{case}");
    }
}

#[test]
fn legacy_alter_configs_replaces_all_settings() {
    let mut cluster = Cluster::new(0);
    assert_eq!(
        cluster.run("TOPIC t SET:retention.ms=5 SET:segment.ms=9"),
        "ok retention.ms=5 segment.ms=9"
    );
    let change = alter_configs::AlterableConfig {
        name: "flush.ms".to_owned(),
        value: Some("3".to_owned()),
        ..Default::default()
    };
    let resource = alter_configs::AlterConfigsResource {
        resource_type: 2,
        resource_name: "t".to_owned(),
        configs: vec![change],
        ..Default::default()
    };
    let mut request =
        AlterConfigsRequest { resources: vec![resource.clone()], ..Default::default() };
    let decision =
        alter(cluster.delta.image(), &cluster.config, &request, &RequestContext::default());
    let shown: Vec<String> = decision.records.iter().map(|(record, _)| show(record)).collect();
    assert_eq!(shown, ["flush.ms=3", "retention.ms=null", "segment.ms=null"]);
    request.validate_only = true;
    assert!(
        alter(cluster.delta.image(), &cluster.config, &request, &RequestContext::default())
            .records
            .is_empty()
    );
    request.resources.push(resource);
    let twice =
        alter(cluster.delta.image(), &cluster.config, &request, &RequestContext::default()).reply;
    let messages: Vec<_> = twice.responses.iter().map(|one| one.error_message.as_deref()).collect();
    assert_eq!(messages, [Some("Each resource must appear at most once."); 2]);
}

/// A client may send hundreds of thousands of invented names.
#[test]
fn validation_time_is_linear_in_the_number_of_resources() {
    let cluster = Cluster::new(0);
    let resource = |number: usize| AlterConfigsResource {
        resource_type: 2,
        resource_name: format!("made-up-{number:06}"),
        ..Default::default()
    };
    let resources = (0..60_000).map(resource).collect();
    let request = IncrementalAlterConfigsRequest { resources, ..Default::default() };
    let began = Clock::System.monotonic();
    let decision = incremental_alter(
        cluster.delta.image(),
        &cluster.config,
        &request,
        &RequestContext::default(),
    );
    let unknown = ErrorCode::UnknownTopicOrPartition.code();
    assert!(decision.reply.responses.iter().all(|one| one.error_code == unknown));
    let took_ms = Clock::System.monotonic() - began;
    assert!(took_ms < 60_000, "{took_ms} ms");
}
