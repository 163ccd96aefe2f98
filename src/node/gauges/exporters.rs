//! The series of topics and brokers under the names that KMinion, kafka-lag-exporter and Burrow
//! give them. The dashboards of these exporters then work without the exporters.
//!
//! An exporter reports the whole cluster. Here each node reports itself and the partitions that it leads.

use super::cluster::Reporter;
use super::replicas::{LocalReplicas, ScrapedReplica};
use crate::parts::NodeParts;
use vltava_config::LogConfig;
use vltava_metadata::Image;
use vltava_metrics::{Column, Family, Page, Sample, Table, labels};
use vltava_protocol::types::TopicIdPartition;

const KMINION_PARTITIONS: &[Column] = &[
    (
        "kminion_kafka_topic_partition_high_water_mark",
        "The offset after the last committed record.",
    ),
    ("kminion_kafka_topic_partition_low_water_mark", "The first offset."),
];
const KMINION_TOPICS: &[Column] = &[
    (
        "kminion_kafka_topic_high_water_mark_sum",
        "The sum of the high watermarks of the topic's partitions led here.",
    ),
    (
        "kminion_kafka_topic_low_water_mark_sum",
        "The sum of the first offsets of the topic's partitions led here.",
    ),
    ("kminion_kafka_topic_log_dir_size_total_bytes", "Bytes of records of the replicas here."),
];
const LAG_EXPORTER: &[Column] =
    &[("kafka_partition_latest_offset", "The offset after the last committed record.")];
const BURROW: &[Column] =
    &[("kafka_burrow_topic_partition_offset", "The offset after the last committed record.")];

/// The sums over the replicas of one topic on this node. A sum is `None` if no replica has the
/// value.
#[derive(Default)]
struct TopicSums {
    /// The high watermarks of the partitions that are led here.
    ends: Option<f64>,
    /// The first offsets of the partitions that are led here.
    starts: Option<f64>,
    /// The sizes of all replicas.
    bytes: Option<f64>,
}

/// The series of all three exporters for this node and the partitions that it leads.
pub(super) fn topics(
    local: &LocalReplicas<'_>,
    parts: &NodeParts,
    image: &Image,
    reporter: Reporter,
) -> Page {
    let mut kminion_partitions = Table::new(KMINION_PARTITIONS);
    let mut kminion_topics = Table::new(KMINION_TOPICS);
    let mut lag_exporter = Table::new(LAG_EXPORTER);
    let mut burrow = Table::new(BURROW);
    // The cluster's label, as a prefix for the labels of each partition.
    let lag_exporter_cluster = labels(&[("cluster_name", &parts.cluster_id)]) + ",";
    let burrow_cluster = labels(&[("cluster", &parts.cluster_id)]) + ",";

    // A topic's size counts all local replicas, and its offsets only the partitions led here.
    // `listed` is a replica as the metadata has it, with its labels ready as text.
    let mut topics: Vec<(&str, TopicSums)> = Vec::new();
    for ScrapedReplica { listed, replica, view, size, end } in &local.replicas {
        let topic = &*replica.name.topic;
        // A topic's partitions are adjacent in the list.
        if topics.last().is_none_or(|(last, _)| *last != topic) {
            topics.push((topic, TopicSums::default()));
        }
        let Some((_, sums)) = topics.last_mut() else { continue };
        add(&mut sums.bytes, size.map(|size| size as f64));
        if !replica.leads() {
            continue;
        }

        let end = end.map(|end| end as f64);
        let start = view.as_ref().map(|view| view.log_start_offset() as f64);
        add(&mut sums.ends, end);
        add(&mut sums.starts, start);
        kminion_partitions.add_text(&listed.kminion_labels(), [end, start]);
        lag_exporter.add_text(&[&lag_exporter_cluster, &listed.labels], [end]);
        burrow.add_text(&[&burrow_cluster, &listed.labels], [end]);
    }
    for (topic, sums) in &topics {
        kminion_topics.add(&[("topic_name", topic)], [sums.ends, sums.starts, sums.bytes]);
    }

    let bytes = local.replicas.iter().filter_map(|scraped| scraped.size).sum::<u64>() as f64;
    let mut families = kminion(parts, image, bytes);
    let infos = topic_infos(parts, image, reporter);
    families.push(Family::gauges("kminion_kafka_topic_info", "1 for each topic.", infos));
    Page { families, tables: vec![kminion_partitions, lag_exporter, burrow, kminion_topics] }
}

/// Adds `value` to `sum`, if there is a value.
fn add(sum: &mut Option<f64>, value: Option<f64>) {
    if let Some(value) = value {
        *sum.get_or_insert(0.0) += value;
    }
}

/// KMinion's descriptions of this broker, whose replicas hold `bytes`, and on the active controller
/// that of the cluster.
fn kminion(parts: &NodeParts, image: &Image, bytes: f64) -> Vec<Family> {
    let node_id = parts.config.node_id();
    let active_controller = parts.quorum.leader_and_epoch().leader_id;
    let gauges =
        |name: &str, help, samples| Family::gauges(&format!("kminion_kafka_{name}"), help, samples);

    let mut families = Vec::new();
    if let Some(broker) = image.cluster.broker(node_id) {
        let id = ("broker_id", node_id.to_string());
        let listener = broker.listeners.first();
        let labels = vec![
            id.clone(),
            ("address", listener.map(|listener| listener.host.clone()).unwrap_or_default()),
            ("port", listener.map(|listener| listener.port.to_string()).unwrap_or_default()),
            ("rack_id", broker.rack.clone().unwrap_or_default()),
            ("is_controller", (active_controller == Some(node_id)).to_string()),
        ];
        let info = vec![Sample { labels, value: 1.0 }];
        families.push(gauges("broker_info", "1 for each broker, reported by that broker.", info));
        let size = vec![Sample { labels: vec![id], value: bytes }];
        families.push(gauges("broker_log_dir_size_total_bytes", "Bytes of records.", size));
    }

    if active_controller == Some(node_id) {
        let brokers = image.cluster.alive_brokers().count();
        let labels = vec![
            ("cluster_version", KAFKA_VERSION.to_owned()),
            ("broker_count", brokers.to_string()),
            ("controller_id", node_id.to_string()),
            ("cluster_id", parts.cluster_id.clone()),
        ];
        let info = vec![Sample { labels, value: brokers as f64 }];
        families.push(gauges(
            "cluster_info",
            "Brokers that serve, reported by the active controller.",
            info,
        ));
    }
    families
}

/// The release of Kafka whose protocol the node speaks.
const KAFKA_VERSION: &str = "4.4";

/// KMinion's description of each topic that this node reports.
fn topic_infos(parts: &NodeParts, image: &Image, reporter: Reporter) -> Vec<Sample> {
    let mut infos = Vec::new();
    for topic in image.topics.iter().filter(|topic| reporter.reports_topic(topic)) {
        // One partition stands for the topic: the first that has a leader, or else the first of
        // all. If it has a leader, that is this node, because that leader reports the topic.
        let led = topic.partitions.iter().find(|(_, state)| state.leader().is_some());
        let Some((partition, state)) = led.or_else(|| topic.partitions.iter().next()) else {
            continue;
        };
        // Take the settings from the local replica, or compute them if there is none.
        let policy = match parts.table.get(&TopicIdPartition { topic_id: topic.id, partition }) {
            Some(replica) => cleanup_policy(&replica.settings().config),
            None => {
                let overrides = image.configs.topic(&topic.name).cloned().unwrap_or_default();
                cleanup_policy(&LogConfig::lenient(&parts.current.load(), &overrides))
            }
        };

        let labels = vec![
            ("topic_name", topic.name.to_string()),
            ("partition_count", topic.partitions.len().to_string()),
            ("replication_factor", state.replicas.len().to_string()),
            ("cleanup_policy", policy),
        ];
        infos.push(Sample { labels, value: 1.0 });
    }
    infos
}

/// The value of `cleanup.policy`, as a list with commas.
fn cleanup_policy(config: &LogConfig) -> String {
    [(config.compact, "compact"), (config.delete, "delete")]
        .into_iter()
        .filter(|(is_set, _)| *is_set)
        .map(|(_, name)| name)
        .collect::<Vec<_>>()
        .join(",")
}
