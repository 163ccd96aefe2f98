//! The series of groups and of their lag. Only the coordinator of a group reports them.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::sync::Arc;

use super::lags::{Group, Lag, NoLag, Position};
use super::{by, flag};
use vltava_groups::request::Surveyed;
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

/// All series of the groups of `cluster`.
pub(super) fn page(
    groups: &[Group],
    cluster: &str,
    lag_of: impl FnMut(&Position) -> Result<Lag, NoLag>,
) -> Page {
    let mut progress = Progress::new(cluster, lag_of);
    groups.iter().for_each(|group| progress.add(group));
    let groups = || groups.iter().map(|group| &group.surveyed);
    let members =
        by("consumergroup", groups().map(|group| (&group.group_id, group.members as f64)));
    let mut families = vec![Family::gauges("kafka_consumergroup_members", "Members.", members)];
    let count = |name: &str, help, value: usize| {
        let name = format!("kafka_coordinator_group_groupmetadatamanager_{name}");
        Family::gauge(&name, help, value as f64)
    };
    let committed: usize = groups().map(|group| group.offsets.len()).sum();
    families.push(count("numoffsets", "Committed offsets.", committed));
    let of = |protocol: &'static str| groups().filter(move |one| one.protocol == protocol);
    families.push(count("numgroups", "Classic groups.", of("classic").count()));
    families.extend(STATES.map(|(state, name)| {
        let in_state = of("classic").filter(|group| group.state == state).count();
        count(
            &format!("numgroups{name}"),
            "Classic groups in the state that ends the metric's name.",
            in_state,
        )
    }));
    let sample = |label, value: &str, count: usize| Sample::of(label, value, count as f64);
    let named = |name: &str, help, samples| {
        Family::gauges(&format!("kafka_server_group_coordinator_metrics_{name}"), help, samples)
    };
    let by_protocol = PROTOCOLS.map(|name| sample("protocol", name, of(name).count()));
    families.push(named("group_count", "Groups by their protocol.", by_protocol.into()));
    let offsets = Sample::plain(committed as f64);
    families.push(named("offset_count", "Committed offsets.", vec![offsets]));
    let by_state = |protocol, states: &[&str]| {
        let sample = |state: &&str| {
            let in_state = |group: &&Surveyed| group.state.eq_ignore_ascii_case(state);
            sample("state", state, of(protocol).filter(in_state).count())
        };
        states.iter().map(sample).collect()
    };
    let states = STATES.map(|(_, state)| state);
    let help = "Classic groups by their state.";
    families.push(named("classic_group_count", help, by_state("classic", &states)));
    let help = "Groups of the consumer protocol by their state.";
    families.push(named("consumer_group_count", help, by_state("consumer", &CONSUMER_STATES)));
    let help = "Share groups by their state.";
    families.push(named("share_group_count", help, by_state("share", &SHARE_STATES)));
    let help = "Streams groups by their state.";
    families.push(named("streams_group_count", help, by_state("streams", &STREAMS_STATES)));
    Page { families, tables: progress.tables.into() }
}

/// The progress of groups: by partition, summed up by topic, and the largest lag.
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

    fn add(&mut self, group: &Group) {
        let cluster = &self.cluster;
        let id = &group.surveyed.group_id;
        let [partitions, lag_exporter, burrow, topics, kminion, worst, incomplete] =
            &mut self.tables;
        let mut sums: BTreeMap<Arc<str>, (f64, Option<f64>)> = BTreeMap::new();
        let mut most = None::<f64>;
        let mut oldest = None::<f64>;
        let mut is_incomplete = group.shared.is_none();
        for position in group.positions() {
            let lag = (self.lag_of)(&position);
            is_incomplete |= lag == Err(NoLag::UnknownEnd);
            let (Position { topic, partition, offset, .. }, lag) = (&position, lag.ok());
            let records = lag.map(|lag| lag.records as f64);
            let ms = lag.and_then(|lag| lag.ms).map(|ms| ms as f64);
            let offset = *offset as f64;
            let seconds = ms.map(|ms| ms / 1e3);
            let of: [(&str, &dyn Display); 2] = [("topic", topic), ("partition", partition)];
            partitions.add(&[("consumergroup", id), of[0], of[1]], [Some(offset), records, ms]);
            lag_exporter.add(
                &[("cluster_name", cluster), ("group", id), of[0], of[1]],
                [Some(offset), records, seconds],
            );
            burrow.add(&[("cluster", cluster), ("group", id), of[0], of[1]], [Some(offset)]);
            let sum = sums.entry(topic.clone()).or_default();
            sum.0 += offset;
            if let Some(records) = records {
                *sum.1.get_or_insert(0.0) += records;
            }
            most = most.into_iter().chain(records).reduce(f64::max);
            oldest = oldest.into_iter().chain(seconds).reduce(f64::max);
        }
        for (topic, (offset, lag)) in &sums {
            let offset = *offset;
            let lag = *lag;
            topics.add(&[("consumergroup", id), ("topic", topic)], [Some(offset), lag]);
            kminion.add(&[("group_id", id), ("topic_name", topic)], [Some(offset), lag]);
        }
        worst.add(&[("cluster_name", cluster), ("group", id)], [most, oldest]);
        incomplete.add(&[("consumergroup", id)], [Some(flag(is_incomplete))]);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn groups_are_counted_by_state_and_offsets_shown_by_partition() {
        let group = |id: &str, state, offsets: &[(i32, i64)]| Surveyed {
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
