//! Topics and brokers under the names of other exporters: KMinion, kafka-lag-exporter and Burrow. Their dashboards then
//! work without them.
//!
//! An exporter reports the whole cluster. Here each node reports itself and the partitions that it leads.

use super::cluster::Reporter;
use super::replicas::{Here, One};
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
        "The sum of the high watermarks of the topic's partitions led here.",
    ),
    ("kminion_kafka_topic_log_dir_size_total_bytes", "Bytes of records of the replicas here."),
];
const LAG_EXPORTER: &[Column] =
    &[("kafka_partition_latest_offset", "The offset after the last committed record.")];
const BURROW: &[Column] =
    &[("kafka_burrow_topic_partition_offset", "The offset after the last committed record.")];

pub(super) fn topics(
    here: &Here<'_>,
    parts: &NodeParts,
    image: &Image,
    reporter: Reporter,
) -> Page {
    let cluster = &parts.cluster_id;
    let mut tables = [KMINION_PARTITIONS, LAG_EXPORTER, BURROW, KMINION_TOPICS].map(Table::new);
    // For each topic the offsets of partitions led here, and the bytes of all replicas.
    let mut sums: Vec<(&str, [Option<f64>; 3])> = Vec::new();
    let of_cluster = |name: &str| labels(&[(name, cluster)]) + ",";
    let lag_exporter = of_cluster("cluster_name");
    let burrow = of_cluster("cluster");
    for One { known, replica, view, size, end } in &here.all {
        let topic = &*replica.name.topic;
        // A topic's partitions are adjacent in the list.
        if sums.last().is_none_or(|(last, _)| *last != topic) {
            sums.push((topic, [None; 3]));
        }
        let Some((_, sum)) = sums.last_mut() else { continue };
        add(&mut sum[2], size.map(|size| size as f64));
        if !replica.leads() {
            continue;
        }
        let end = end.map(|end| end as f64);
        let start = view.as_ref().map(|view| view.log_start_offset() as f64);
        add(&mut sum[0], end);
        add(&mut sum[1], start);
        tables[0].add_text(&known.kminion_labels(), [end, start]);
        tables[1].add_text(&[&lag_exporter, &known.labels], [end]);
        tables[2].add_text(&[&burrow, &known.labels], [end]);
    }
    for (topic, sums) in &sums {
        tables[3].add(&[("topic_name", topic)], *sums);
    }
    let bytes = here.all.iter().filter_map(|one| one.size).sum::<u64>() as f64;
    let mut families = kminion(parts, image, bytes);
    let infos = topic_infos(parts, image, reporter);
    families.push(Family::gauges("kminion_kafka_topic_info", "1 for each topic.", infos));
    Page { families, tables: tables.into() }
}

fn add(sum: &mut Option<f64>, value: Option<f64>) {
    if let Some(value) = value {
        *sum.get_or_insert(0.0) += value;
    }
}

/// KMinion's descriptions of the broker and the cluster.
fn kminion(parts: &NodeParts, image: &Image, bytes: f64) -> Vec<Family> {
    let node_id = parts.config.node_id();
    let active = parts.quorum.leader_and_epoch().leader_id;
    let named =
        |name: &str, help, samples| Family::gauges(&format!("kminion_kafka_{name}"), help, samples);
    let mut families = Vec::new();
    if let Some(broker) = image.cluster.broker(node_id) {
        let id = ("broker_id", node_id.to_string());
        let at = broker.listeners.first();
        let labels = vec![
            id.clone(),
            ("address", at.map(|at| at.host.clone()).unwrap_or_default()),
            ("port", at.map(|at| at.port.to_string()).unwrap_or_default()),
            ("rack_id", broker.rack.clone().unwrap_or_default()),
            ("is_controller", (active == Some(node_id)).to_string()),
        ];
        let info = vec![Sample { labels, value: 1.0 }];
        families.push(named("broker_info", "1 for each broker, reported by that broker.", info));
        let size = vec![Sample { labels: vec![id], value: bytes }];
        families.push(named("broker_log_dir_size_total_bytes", "Bytes of records.", size));
    }
    if active == Some(node_id) {
        let brokers = image.cluster.alive_brokers().count();
        let labels = vec![
            ("cluster_version", KAFKA_VERSION.to_owned()),
            ("broker_count", brokers.to_string()),
            ("controller_id", node_id.to_string()),
            ("cluster_id", parts.cluster_id.clone()),
        ];
        let info = vec![Sample { labels, value: brokers as f64 }];
        families.push(named(
            "cluster_info",
            "Brokers that serve, reported by the active controller.",
            info,
        ));
    }
    families
}

/// The release of Kafka whose protocol the node speaks.
const KAFKA_VERSION: &str = "4.4";

fn topic_infos(parts: &NodeParts, image: &Image, reporter: Reporter) -> Vec<Sample> {
    let mut infos = Vec::new();
    for topic in image.topics.iter().filter(|topic| reporter.has(topic)) {
        let led = topic.partitions.iter().find(|(_, state)| state.leader().is_some());
        let Some((partition, state)) = led.or_else(|| topic.partitions.iter().next()) else {
            continue;
        };
        let policies =
            |config: &LogConfig| [(config.compact, "compact"), (config.delete, "delete")];
        let policies = match parts.table.get(&TopicIdPartition { topic_id: topic.id, partition }) {
            Some(replica) => policies(&replica.settings().config),
            None => {
                let own = image.configs.topic(&topic.name).cloned().unwrap_or_default();
                policies(&LogConfig::lenient(&parts.current.load(), &own))
            }
        };
        let policies = policies.into_iter().filter(|(is_set, _)| *is_set).map(|(_, name)| name);
        let labels = vec![
            ("topic_name", topic.name.to_string()),
            ("partition_count", topic.partitions.len().to_string()),
            ("replication_factor", state.replicas.len().to_string()),
            ("cleanup_policy", policies.collect::<Vec<_>>().join(",")),
        ];
        infos.push(Sample { labels, value: 1.0 });
    }
    infos
}
