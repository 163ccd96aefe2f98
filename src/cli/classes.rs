//! The Java classes of Kafka's tools, by which scripts call them through `kafka-run-class.sh`. No Java is run.

/// The name of each class, and the command that replaces it. The names have no package, because
/// the packages have changed between Kafka's releases.
static CLASSES: &[(&str, &str)] = &[
    ("AclCommand", "acls"),
    ("BrokerApiVersionsCommand", "broker-api-versions"),
    ("ClientCompatibilityTest", "client-compatibility-test"),
    ("ClientMetricsCommand", "client-metrics"),
    ("ClusterTool", "cluster"),
    ("ConfigCommand", "configs"),
    ("ConsoleConsumer", "console-consumer"),
    ("ConsoleProducer", "console-producer"),
    ("ConsoleShareConsumer", "console-share-consumer"),
    ("ConsumerGroupCommand", "consumer-groups"),
    ("ConsumerPerformance", "consumer-perf-test"),
    ("DelegationTokenCommand", "delegation-tokens"),
    ("DeleteRecordsCommand", "delete-records"),
    ("DumpLogSegments", "dump-log"),
    ("EndToEndLatency", "e2e-latency"),
    ("FeatureCommand", "features"),
    ("GetOffsetShell", "get-offsets"),
    ("GroupsCommand", "groups"),
    ("LeaderElectionCommand", "leader-election"),
    ("LogDirsCommand", "log-dirs"),
    ("MetadataQuorumCommand", "metadata-quorum"),
    ("MetadataShell", "metadata-shell"),
    ("ProducerPerformance", "producer-perf-test"),
    ("ReassignPartitionsCommand", "reassign-partitions"),
    ("ReplicaVerificationTool", "replica-verification"),
    ("ShareConsumerPerformance", "share-consumer-perf-test"),
    ("ShareGroupCommand", "share-groups"),
    ("StorageTool", "storage"),
    ("StreamsGroupCommand", "streams-groups"),
    ("StreamsResetter", "streams-application-reset"),
    ("TopicCommand", "topics"),
    ("TransactionsCommand", "transactions"),
    ("VerifiableConsumer", "verifiable-consumer"),
    ("VerifiableProducer", "verifiable-producer"),
    ("VerifiableShareConsumer", "verifiable-share-consumer"),
];

/// The command for a class such as `org.apache.kafka.tools.GetOffsetShell`.
pub(super) fn command_of(class: &str) -> Option<&'static str> {
    let below_kafka = class.trim_start_matches("org.apache.").strip_prefix("kafka.")?;
    let name = below_kafka.rsplit('.').next()?;
    CLASSES.iter().find(|(class_name, _)| *class_name == name).map(|(_, command)| *command)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_class_of_kafka_leads_to_a_command() {
        for (class, command) in CLASSES {
            assert!(crate::cli::commands().any(|(name, _)| name == command), "{class}");
        }
        assert_eq!(command_of("kafka.tools.DumpLogSegments"), Some("dump-log"));
        assert_eq!(command_of("com.example.TopicCommand"), None);
    }
}
