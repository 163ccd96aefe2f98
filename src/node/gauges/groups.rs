//! The series of groups and of their lag. Only the coordinator of a group reports them.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::sync::Arc;

use super::lags::{Group, Lag, NoLag, Position};
use super::{flag, samples_by};
use vltava_groups::request::GroupSummary;
use vltava_metrics::{Column, Family, Page, Sample, Table};

/// The states of classic groups, with Kafka's names of their series.
const STATES: [(&str, &str); 5] = [
    ("PreparingRebalance", "preparingrebalance"),
    ("CompletingRebalance", "completingrebalance"),
    ("Stable", "stable"),
    ("Dead", "dead"),
    ("Empty", "empty"),
];

/// The protocols of groups.
const PROTOCOLS: [&str; 4] = ["classic", "consumer", "share", "streams"];
/// The states of groups of the consumer protocol.
const CONSUMER_STATES: [&str; 5] = ["empty", "assigning", "reconciling", "stable", "dead"];
/// The states of share groups.
const SHARE_STATES: [&str; 3] = ["empty", "stable", "dead"];
/// The states of streams groups.
const STREAMS_STATES: [&str; 6] =
    ["empty", "notready", "assigning", "reconciling", "stable", "dead"];

const OFFSET: &str = "The next offset that the group reads.";
const LAG: &str = "Committed records that the group has not read.";
const OFFSET_SUM: &str = "The sum of a topic's next offsets.";
const LAG_SUM: &str = "The sum of a topic's unread records.";

/// The series by group, topic and partition.
const PARTITIONS: &[Column] = &[
    ("kafka_consumergroup_current_offset", OFFSET),
    ("kafka_consumergroup_lag", LAG),
    (
        "kafka_consumer_lag_millis",
        "The age of the first record that the group has not read, in ms.",
    ),
];
/// The series by partition, under the names of kafka-lag-exporter.
const LAG_EXPORTER: &[Column] = &[
    ("kafka_consumergroup_group_offset", OFFSET),
    ("kafka_consumergroup_group_lag", LAG),
    (
        "kafka_consumergroup_group_lag_seconds",
        "The age of the first record that the group has not read, in seconds.",
    ),
];
const BURROW: &[Column] = &[("kafka_burrow_partition_current_offset", OFFSET)];
/// The series by group and topic.
const TOPICS: &[Column] = &[
    ("kafka_consumergroup_current_offset_sum", OFFSET_SUM),
    ("kafka_consumergroup_lag_sum", LAG_SUM),
];
const KMINION: &[Column] = &[
    ("kminion_kafka_consumer_group_topic_offset_sum", OFFSET_SUM),
    ("kminion_kafka_consumer_group_topic_lag", LAG_SUM),
];
/// The series of each group's largest lag.
const WORST: &[Column] = &[
    ("kafka_consumergroup_group_max_lag", "The group's largest lag in any partition, in records."),
    (
        "kafka_consumergroup_group_max_lag_seconds",
        "The age of the oldest unread record, in seconds.",
    ),
];
const INCOMPLETE: &[Column] = &[(
    "vltava_consumergroup_lag_incomplete",
    "1 when partitions are missing in the group's lag, because their brokers do not answer.",
)];

/// All series of `groups`. `cluster` is the id of the cluster, and `lag_of` finds the lag of each
/// position.
pub(super) fn page(
    groups: &[Group],
    cluster: &str,
    lag_of: impl FnMut(&Position) -> Result<Lag, NoLag>,
) -> Page {
    let mut progress = Progress::new(cluster, lag_of);
    for group in groups {
        progress.add(group);
    }

    let surveyed = || groups.iter().map(|group| &group.surveyed);
    let members = samples_by(
        "consumergroup",
        surveyed().map(|group| (&group.group_id, group.members as f64)),
    );
    let offset_count: usize = surveyed().map(|group| group.offsets.len()).sum();

    let mut families = vec![Family::gauges("kafka_consumergroup_members", "Members.", members)];
    families.extend(metadata_manager_families(groups, offset_count));
    families.extend(coordinator_families(groups, offset_count));
    Page { families, tables: progress.tables.into() }
}

fn with_protocol<'a>(
    groups: &'a [Group],
    protocol: &'a str,
) -> impl Iterator<Item = &'a GroupSummary> {
    groups.iter().map(|group| &group.surveyed).filter(move |group| group.protocol == protocol)
}

/// The counts of offsets and classic groups, under the names of Kafka's `GroupMetadataManager`.
fn metadata_manager_families(groups: &[Group], offset_count: usize) -> Vec<Family> {
    let gauge = |name: &str, help, value: usize| {
        let name = format!("kafka_coordinator_group_groupmetadatamanager_{name}");
        Family::gauge(&name, help, value as f64)
    };

    let mut families = vec![
        gauge("numoffsets", "Committed offsets.", offset_count),
        gauge("numgroups", "Classic groups.", with_protocol(groups, "classic").count()),
    ];
    for (state, name) in STATES {
        let in_state =
            with_protocol(groups, "classic").filter(|group| group.state == state).count();
        let help = "Classic groups in the state that ends the metric's name.";
        families.push(gauge(&format!("numgroups{name}"), help, in_state));
    }
    families
}

/// The counts of offsets, and of groups by protocol and state, under the names of Kafka's group
/// coordinator.
fn coordinator_families(groups: &[Group], offset_count: usize) -> [Family; 6] {
    let gauges = |name: &str, help, samples: Vec<Sample>| {
        Family::gauges(&format!("kafka_server_group_coordinator_metrics_{name}"), help, samples)
    };
    let by_protocol = PROTOCOLS
        .map(|name| Sample::labelled("protocol", name, with_protocol(groups, name).count() as f64));
    let classic_states = STATES.map(|(_, state)| state);

    [
        gauges("group_count", "Groups by their protocol.", by_protocol.into()),
        gauges("offset_count", "Committed offsets.", vec![Sample::plain(offset_count as f64)]),
        gauges(
            "classic_group_count",
            "Classic groups by their state.",
            count_by_state(groups, "classic", &classic_states),
        ),
        gauges(
            "consumer_group_count",
            "Groups of the consumer protocol by their state.",
            count_by_state(groups, "consumer", &CONSUMER_STATES),
        ),
        gauges(
            "share_group_count",
            "Share groups by their state.",
            count_by_state(groups, "share", &SHARE_STATES),
        ),
        gauges(
            "streams_group_count",
            "Streams groups by their state.",
            count_by_state(groups, "streams", &STREAMS_STATES),
        ),
    ]
}

/// A sample for each of `states`, with the number of groups of `protocol` in that state.
fn count_by_state(groups: &[Group], protocol: &str, states: &[&str]) -> Vec<Sample> {
    states
        .iter()
        .map(|state| {
            let in_state = with_protocol(groups, protocol)
                .filter(|group| group.state.eq_ignore_ascii_case(state));
            Sample::labelled("state", state, in_state.count() as f64)
        })
        .collect()
}

/// The tables of the groups' progress: by partition, summed up by topic, and the largest lag.
struct Progress<'a, F> {
    cluster: &'a str,
    lag_of: F,
    tables: [Table; 7],
}

impl<'a, F: FnMut(&Position) -> Result<Lag, NoLag>> Progress<'a, F> {
    fn new(cluster: &'a str, lag_of: F) -> Self {
        let tables =
            [PARTITIONS, LAG_EXPORTER, BURROW, TOPICS, KMINION, WORST, INCOMPLETE].map(Table::new);
        Self { cluster, lag_of, tables }
    }

    /// Adds the offsets and lags of `group` to the tables: by partition, summed by topic, and the
    /// greatest lag of all. The same numbers go out under the labels of several exporters.
    fn add(&mut self, group: &Group) {
        let cluster = &self.cluster;
        let id = &group.surveyed.group_id;
        let [partitions, lag_exporter, burrow, topics, kminion, max_lags, incomplete] =
            &mut self.tables;

        // For each topic, the sum of the offsets, and the sum of the lags that are known.
        let mut sums: BTreeMap<Arc<str>, (f64, Option<f64>)> = BTreeMap::new();
        let mut max_records = None::<f64>;
        let mut max_seconds = None::<f64>;
        // A group's lag is incomplete if it is a share group whose positions could not be read, or
        // if the end of one of its partitions is unknown.
        let lacks_share_positions = group.shared.is_none();
        let mut is_incomplete = lacks_share_positions;
        for position in group.positions() {
            let lag = (self.lag_of)(&position);
            is_incomplete |= lag == Err(NoLag::UnknownEnd);
            let lag = lag.ok();
            let records = lag.map(|lag| lag.records as f64);
            let ms = lag.and_then(|lag| lag.ms).map(|ms| ms as f64);
            let seconds = ms.map(|ms| ms / 1e3);
            let offset = position.offset as f64;

            let topic: (&str, &dyn Display) = ("topic", &position.topic);
            let partition: (&str, &dyn Display) = ("partition", &position.partition);
            partitions.add(&[("consumergroup", id), topic, partition], [Some(offset), records, ms]);
            lag_exporter.add(
                &[("cluster_name", cluster), ("group", id), topic, partition],
                [Some(offset), records, seconds],
            );
            burrow.add(&[("cluster", cluster), ("group", id), topic, partition], [Some(offset)]);

            let (offset_sum, lag_sum) = sums.entry(position.topic.clone()).or_default();
            *offset_sum += offset;
            if let Some(records) = records {
                *lag_sum.get_or_insert(0.0) += records;
            }
            max_records = max_records.into_iter().chain(records).reduce(f64::max);
            max_seconds = max_seconds.into_iter().chain(seconds).reduce(f64::max);
        }

        for (topic, &(offset_sum, lag_sum)) in &sums {
            topics.add(&[("consumergroup", id), ("topic", topic)], [Some(offset_sum), lag_sum]);
            kminion.add(&[("group_id", id), ("topic_name", topic)], [Some(offset_sum), lag_sum]);
        }
        max_lags.add(&[("cluster_name", cluster), ("group", id)], [max_records, max_seconds]);
        incomplete.add(&[("consumergroup", id)], [Some(flag(is_incomplete))]);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn groups_are_counted_by_state_and_offsets_shown_by_partition() {
        let group = |id: &str, state, offsets: &[(i32, i64)]| GroupSummary {
            group_id: id.into(),
            state,
            protocol: match state {
                "Assigning" => "consumer",
                "NotReady" => "streams",
                _ => "classic",
            },
            members: 2,
            subscribed: Vec::new(),
            committed_at: None,
            offsets: offsets.iter().map(|(at, offset)| ("t".into(), *at, *offset)).collect(),
        };
        let groups = [
            group("a", "Stable", &[(0, 5), (1, 7), (2, 10)]),
            group("b", "Empty", &[]),
            group("c", "Assigning", &[]),
            group("d", "NotReady", &[]),
        ]
        .map(|surveyed| Group { surveyed, shared: Some(Vec::new()) });
        // The leader of the first partition does not answer.
        let lag_of = |at: &Position| {
            let lag = Lag { records: 10 - at.offset, ms: Some(1_500 - 150 * at.offset) };
            (at.partition > 0).then_some(lag).ok_or(NoLag::UnknownEnd)
        };
        let text = page(&groups, "cluster", lag_of).to_text();
        for line in [
            "kafka_consumergroup_current_offset{consumergroup=\"a\",topic=\"t\",partition=\"0\"} 5",
            "kafka_consumergroup_lag{consumergroup=\"a\",topic=\"t\",partition=\"1\"} 3",
            "kafka_consumer_lag_millis{consumergroup=\"a\",topic=\"t\",partition=\"1\"} 450",
            "kafka_consumergroup_current_offset_sum{consumergroup=\"a\",topic=\"t\"} 22",
            "kafka_consumergroup_lag_sum{consumergroup=\"a\",topic=\"t\"} 3",
            "kafka_consumergroup_members{consumergroup=\"b\"} 2",
            "vltava_consumergroup_lag_incomplete{consumergroup=\"a\"} 1",
            "vltava_consumergroup_lag_incomplete{consumergroup=\"b\"} 0",
            "kafka_consumergroup_group_max_lag{cluster_name=\"cluster\",group=\"a\"} 3",
            "kafka_consumergroup_group_max_lag_seconds{cluster_name=\"cluster\",group=\"a\"} 0.45",
            "kminion_kafka_consumer_group_topic_lag{group_id=\"a\",topic_name=\"t\"} 3",
            "kafka_coordinator_group_groupmetadatamanager_numgroups 2",
            "kafka_coordinator_group_groupmetadatamanager_numgroupsstable 1",
            "kafka_server_group_coordinator_metrics_group_count{protocol=\"consumer\"} 1",
            "kafka_server_group_coordinator_metrics_offset_count 3",
            "kafka_server_group_coordinator_metrics_classic_group_count{state=\"stable\"} 1",
            "kafka_server_group_coordinator_metrics_consumer_group_count{state=\"assigning\"} 1",
            "kafka_server_group_coordinator_metrics_streams_group_count{state=\"notready\"} 1",
        ] {
            assert!(text.lines().any(|one| one == line), "{line} in {text}");
        }
        let unknown = "kafka_consumergroup_lag{consumergroup=\"a\",topic=\"t\",partition=\"0\"}";
        assert!(
            !text.contains(unknown)
                && !text.contains("max_lag{cluster_name=\"cluster\",group=\"b\"}")
        );
    }
}
