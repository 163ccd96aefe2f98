//! Tests that partition series follow the metadata between scrapes, and that series have Kafka's dashboard names.

use std::time::Duration;

use super::builders::delete_topic;
use super::harness::with_node;
use super::peer::Peer;
use super::requests::*;
use vltava_protocol::wire::messages::fetch::FetchRequest;

#[test]
fn the_metadata_has_series_for_brokers_and_for_controllers() {
    with_node(&[], async |node| {
        let text = node.gauges().render(0).await;
        for wanted in [
            "kafka_controller_kafkacontroller_ignoredstaticvoters 0",
            "kafka_controller_kafkacontroller_metadataerrorcount 0",
            "kafka_server_broker_metadata_metrics_metadata_load_error_count 0",
            "kafka_server_metadataloader_currentcontrollerid 1",
            "kafka_controller_kafkacontroller_newactivecontrollerscount 1",
            "kafka_server_raft_metrics_number_of_observers 0",
            "kafka_server_raft_metrics_uncommitted_voter_change 0",
        ] {
            assert!(text.lines().any(|line| line == wanted), "{wanted} is not in:\n{text}");
        }
    });
}

#[test]
fn partitions_come_and_go_with_their_topic() {
    with_node(&[], async |node| {
        let metrics = node.gauges();
        let until_told = async |series: &str, wanted: &[&str]| loop {
            let text = metrics.render(0).await;
            let told: Vec<_> = text.lines().filter_map(|line| line.strip_prefix(series)).collect();
            if told == wanted {
                break;
            }
            tokio::time::sleep(Duration::from_millis(5)).await;
        };
        let replicas = "kafka_cluster_partition_replicascount";
        node.create_topic("a", 2).await;
        let both = ["{topic=\"a\",partition=\"0\"} 1", "{topic=\"a\",partition=\"1\"} 1"];
        until_told(replicas, &both).await;
        node.append_value("a", 1, "value").await;
        let line = "{topic_name=\"a\",partition_id=\"1\"} 1";
        let ends = "kminion_kafka_topic_partition_high_water_mark";
        until_told(&format!("{ends}{line}"), &[""]).await;
        until_told("kminion_kafka_topic_high_water_mark_sum", &["{topic_name=\"a\"} 1"]).await;
        let more = FetchRequest { min_bytes: 1, max_wait_ms: 600_000, ..fetch("a", 1, 1) };
        let waits = "kafka_server_delayedoperationpurgatory_purgatorysize";
        tokio::select! {
            _ = node.ask(&more, FETCH) => panic!("nobody writes more"),
            () = until_told(waits, &["{delayedOperation=\"Fetch\"} 1"]) => {}
        }

        node.create_topic("b", 1).await;
        node.answer(&delete_topic("a"), 6).await;
        until_told(replicas, &["{topic=\"b\",partition=\"0\"} 1"]).await;
    });
}
