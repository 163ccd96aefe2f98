//! The other names that dashboards have for the same series. They come from the rules by which jmx_exporter turns
//! Kafka's metrics into Prometheus': Kafka's examples, Strimzi's, Confluent's and Grafana's.
//!
//! | series | other spelling | reason |
//! |---|---|---|
//! | `…_count`, a counter | `…_count_total` | every counter ends in `_total` since jmx_exporter 1.0 |
//! | `…_total` of Kafka's meters | `…persec` | Confluent and Grafana keep the end of the metric's name |
//! | `…_current_state_info` | `…_current_state` | `_info` is reserved since jmx_exporter 1.0 |
//! | `…_coordinator_metrics_group_count{protocol="classic"}` | `…_metrics_protocol_classic_group_count` | Kafka's |
//! | `kafka_server_brokermetadatametrics_…` | `kafka_server_broker_metadata_metrics_…` | Strimzi |
//! | `…_socket_server_metrics_…{networkProcessor}` | `…_socketservermetrics_…{network_processor}` | Confluent |

use std::collections::BTreeMap;

use crate::{Family, Sample};

/// The start of the names of Kafka's coordinators' metrics, which keep the dashes of their JMX type as underscores.
const COORDINATORS: [&str; 3] = [
    "kafka_server_group_coordinator_metrics_",
    "kafka_server_share_coordinator_metrics_",
    "kafka_server_transaction_coordinator_metrics_",
];

/// The types of metrics whose counters are meters in Kafka, with names that end in `PerSec`.
const METERS: [&str; 8] = [
    "kafka_controller_controllerstats_",
    "kafka_network_requestmetrics_",
    "kafka_server_brokertopicmetrics_",
    "kafka_server_fetchsessioncache_",
    "kafka_server_fetcherstats_",
    "kafka_server_replicamanager_",
    "kafka_server_sharegroupmetrics_",
    "kafka_server_sharesessioncache_",
];

const SOCKETS: &str = "kafka_server_socket_server_metrics_";

/// Whether a counter is exposed both as `…_count` and as `…_count_total`.
pub(super) fn has_total_twin(name: &str) -> bool {
    name.starts_with("kafka_") && !name.contains("_metrics_") && name.ends_with("_count")
}

/// The other name of a series, if it has one with the same labels.
pub(super) fn other_name(name: &str, is_counter: bool) -> Option<String> {
    if is_counter && has_total_twin(name) {
        return Some(format!("{name}_total"));
    }
    if is_counter && METERS.iter().any(|prefix| name.starts_with(prefix)) {
        return name.strip_suffix("_total").map(|stem| format!("{stem}persec"));
    }
    if let Some(stem) = name.strip_suffix("_current_state_info") {
        return Some(format!("{stem}_current_state"));
    }
    let rest = name.strip_prefix("kafka_server_brokermetadatametrics_")?;
    Some(format!("kafka_server_broker_metadata_metrics_{rest}"))
}

/// Like [`other_name`], for scrapers of Strimzi's metrics reporter, in which a meter ends in `persec_total`.
pub(super) fn reporters_name(name: &str, is_counter: bool) -> Option<String> {
    let other = other_name(name, is_counter)?;
    Some(if other.ends_with("persec") { other + "_total" } else { other })
}

/// Alias families for a socket or coordinator metric: the same values, under other names and labels.
pub(super) fn relabelled(family: &Family) -> Vec<Family> {
    if let Some(rest) = family.name.strip_prefix(SOCKETS) {
        return vec![in_snake_case(format!("kafka_server_socketservermetrics_{rest}"), family)];
    }
    let coordinator = COORDINATORS.iter().find(|prefix| family.name.starts_with(*prefix));
    coordinator.map_or(Vec::new(), |prefix| with_tags_in_names(prefix, family))
}

fn in_snake_case(name: String, family: &Family) -> Family {
    let sample = |sample: &Sample| Sample {
        labels: sample
            .labels
            .iter()
            .map(|(name, value)| (snake_case_label(name), value.clone()))
            .collect(),
        value: sample.value,
    };
    Family { name, samples: family.samples.iter().map(sample).collect(), ..*family }
}

fn snake_case_label(label: &'static str) -> &'static str {
    match label {
        "networkProcessor" => "network_processor",
        "clientSoftwareName" => "client_software_name",
        "clientSoftwareVersion" => "client_software_version",
        label => label,
    }
}

/// A family for each sample that has a label: `num_partitions{state="active"}` is `state_active_num_partitions`.
fn with_tags_in_names(prefix: &str, family: &Family) -> Vec<Family> {
    let short = &family.name[prefix.len()..];
    let mut named: BTreeMap<String, Vec<Sample>> = BTreeMap::new();
    for sample in &family.samples {
        if let [(label, value)] = &sample.labels[..] {
            let name = format!("{prefix}{label}_{value}_{short}");
            named.entry(name).or_default().push(Sample::plain(sample.value));
        }
    }
    named.into_iter().map(|(name, samples)| Family { name, samples, ..*family }).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_in_both_spellings() {
        let counter = |name: &str| Family::counter(name, "", 3.0);
        let gauge = |name: &str| Family::gauge(name, "", 3.0);
        for (family, other) in [
            (
                counter("kafka_network_requestmetrics_totaltimems_count"),
                Some("kafka_network_requestmetrics_totaltimems_count_total"),
            ),
            (
                counter("kafka_server_brokertopicmetrics_bytesin_total"),
                Some("kafka_server_brokertopicmetrics_bytesinpersec"),
            ),
            (
                gauge("kafka_server_brokermetadatametrics_last_applied_record_offset"),
                Some("kafka_server_broker_metadata_metrics_last_applied_record_offset"),
            ),
            (
                gauge("kafka_server_raft_metrics_current_state_info"),
                Some("kafka_server_raft_metrics_current_state"),
            ),
            (counter("kafka_server_group_coordinator_metrics_offset_commit_count"), None),
            (counter("vltava_log_cleaner_runs_total"), None),
            (gauge("kafka_cluster_partition_replicascount"), None),
        ] {
            assert_eq!(
                other_name(&family.name, family.is_counter).as_deref(),
                other,
                "{}",
                family.name
            );
        }
    }

    #[test]
    fn labels_in_both_spellings() {
        let labelled = |name: &str, label, value: &str| Family {
            samples: vec![Sample { labels: vec![(label, value.to_owned())], value: 3.0 }],
            ..Family::gauge(name, "", 0.0)
        };
        let group = "kafka_server_group_coordinator_metrics_group_count";
        let others = relabelled(&labelled(group, "protocol", "classic"));
        assert_eq!(
            others[0].name,
            "kafka_server_group_coordinator_metrics_protocol_classic_group_count"
        );
        assert_eq!(others[0].samples, [Sample::plain(3.0)]);
        let sockets = "kafka_server_socket_server_metrics_connection_count";
        let others = relabelled(&labelled(sockets, "networkProcessor", "0"));
        let snake =
            labelled("kafka_server_socketservermetrics_connection_count", "network_processor", "0");
        assert_eq!(others, [snake]);
        assert_eq!(relabelled(&labelled("kafka_log_log_size", "topic", "t")), []);
    }
}
