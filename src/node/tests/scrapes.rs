//! The series of partitions follow the metadata from scrape to scrape, and others have the names of Kafka's dashboards.

use std::sync::Arc;
use std::time::Duration;

use super::harness::{Node, config, format};
use super::requests::*;
use crate::gauges;
use crate::parts::Environment;
use vltava_log::files::memory::MemoryFiles;
use vltava_metrics::Metrics;
use vltava_protocol::wire::messages::delete_topics::{DeleteTopicState, DeleteTopicsRequest};
use vltava_protocol::wire::messages::fetch::FetchRequest;

#[test]
fn the_metadata_has_series_for_brokers_and_for_controllers() {
    actix_rt::System::new().block_on(async {
        let node = Node::fresh(&[]).await;
        let metrics = Metrics::new();
        gauges::install(&metrics, &node.parts);
        let text = metrics.render(0).await;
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
        node.stop().await;
    });
}

#[test]
fn partitions_come_and_go_with_their_topic() {
    actix_rt::System::new().block_on(async {
        let (config, files) = (config(&[]), MemoryFiles::new());
        format(&config, &files);
        let environment = Environment { files: Arc::new(files), ..Environment::default() };
        let node = Node::start(config, environment).await;
        let metrics = Metrics::new();
        gauges::install(&metrics, &node.parts);
        let until_told = async |series: &str, wanted: &[&str]| loop {
            let text = metrics.render(0).await;
            let told: Vec<_> = text.lines().filter_map(|line| line.strip_prefix(series)).collect();
            if told == wanted {
                break;
            }
            tokio::time::sleep(Duration::from_millis(5)).await;
        };
        let replicas = "kafka_cluster_partition_replicascount";
        node.ask(&create("a", 2, &[]), CREATE).await.expect("answered");
        let both = ["{topic=\"a\",partition=\"0\"} 1", "{topic=\"a\",partition=\"1\"} 1"];
        until_told(replicas, &both).await;
        let request = produce("a", 1, batch(&["value".to_owned()], None));
        while produced(&node.ask(&request, PRODUCE).await.expect("answered")).error_code != 0 {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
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

        node.ask(&create("b", 1, &[]), CREATE).await.expect("answered");
        let topics = vec![DeleteTopicState { name: Some("a".into()), ..Default::default() }];
        let delete = DeleteTopicsRequest { topics, timeout_ms: 20_000, ..Default::default() };
        node.ask(&delete, 6).await.expect("answered");
        until_told(replicas, &["{topic=\"b\",partition=\"0\"} 1"]).await;
        node.stop().await;
    });
}
