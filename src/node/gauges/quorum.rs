//! The metadata quorum in this node's view, under both prefixes that dashboards use.

use super::flag;
use crate::parts::NodeParts;
use vltava_metrics::{Family, QuorumMetrics, Sample};
use vltava_protocol::types::{Millis, NONE};

/// One quorum series: its name without the prefix, its help text, and its value.
type Row = (&'static str, &'static str, f64);

/// The series of the quorum: its leader, epoch and log, this node's role, and its traffic.
pub(super) fn families(parts: &NodeParts) -> Vec<Family> {
    let quorum = &parts.quorum;
    let now = parts.clock.monotonic();
    let leadership = quorum.leader_and_epoch();
    let (end, end_epoch) = quorum.view().map_or((-1, -1), |view| {
        (view.log_end_offset(), view.latest_epoch().map_or(-1, |latest| latest.epoch))
    });
    let leader = leadership.leader_id.unwrap_or(NONE);
    let leads = leader == parts.config.node_id();
    let (append_rate, fetch_rate) = quorum.metrics().record_rates(end, leads, now);

    let mut rows = vec![
        ("current_leader", "The node that leads the quorum, or -1.", f64::from(leader)),
        ("current_epoch", "The epoch of the quorum.", f64::from(leadership.epoch)),
        (
            "current_vote",
            "The node that this one has voted for in the epoch, or -1.",
            f64::from(quorum.metrics().vote()),
        ),
        ("high_watermark", "The end of the committed metadata.", quorum.high_watermark() as f64),
        ("log_end_offset", "The end of the metadata log.", end as f64),
        (
            "log_end_epoch",
            "The epoch of the last record of the metadata log.",
            f64::from(end_epoch),
        ),
        ("number_of_voters", "Voters of the quorum.", quorum.voters().iter().count() as f64),
        (
            "append_records_rate",
            "Records per second that this node appends as the leader.",
            append_rate,
        ),
        (
            "fetch_records_rate",
            "Records per second that this node fetches from the leader.",
            fetch_rate,
        ),
    ];
    rows.extend(leader_rows(quorum.metrics()));
    rows.extend(latencies(quorum.metrics(), now));

    let mut families = Vec::new();
    for prefix in ["kafka_server_raft_metrics", "kafka_server_raftmetrics"] {
        families.extend(
            rows.iter().map(|(name, help, value)| {
                Family::gauge(&format!("{prefix}_{name}"), help, *value)
            }),
        );
    }

    // The role is a label, whose name also differs between the two prefixes.
    for (name, label) in [
        ("kafka_server_raft_metrics_current_state_info", "state"),
        ("kafka_server_raftmetrics_current_state", "current_state"),
    ] {
        let labels = vec![(label, quorum.role().to_owned())];
        let samples = vec![Sample { labels, value: 1.0 }];
        families.push(Family::gauges(name, "The role of the node in the quorum.", samples));
    }

    // The series of this node's requests to the other nodes of the quorum.
    families.extend(channel(parts));
    families
}

/// The series that only the leader reports, as in Kafka.
fn leader_rows(metrics: &QuorumMetrics) -> Vec<Row> {
    let Some(leading) = metrics.leading() else { return Vec::new() };
    vec![
        (
            "number_of_observers",
            "Nodes that fetch the metadata log and are not voters. Reported by the leader.",
            leading.observers as f64,
        ),
        (
            "uncommitted_voter_change",
            "1 while a change of the voters is under way. Reported by the leader.",
            flag(leading.is_changing),
        ),
    ]
}

/// The durations of recent commits and elections, if there were any.
fn latencies(metrics: &QuorumMetrics, now: Millis) -> Vec<Row> {
    let mut rows = Vec::new();
    if let Some((average, max)) = metrics.commit_ms(now) {
        let help = "The average time from a change to its commit lately, in ms.";
        rows.push(("commit_latency_avg", help, average));
        let help = "The longest time from a change to its commit lately, in ms.";
        rows.push(("commit_latency_max", help, max));
    }
    if let Some((average, max)) = metrics.election_ms(now) {
        let help =
            "The average duration of recent elections in which this node was a candidate, in ms.";
        rows.push(("election_latency_avg", help, average));
        let help =
            "The longest duration of a recent election in which this node was a candidate, in ms.";
        rows.push(("election_latency_max", help, max));
    }
    rows
}

/// Requests of this node to other nodes of the quorum.
fn channel(parts: &NodeParts) -> impl Iterator<Item = Family> {
    let (totals, _) = parts.features.quorum.traffic.counts();
    let rows = [
        ("request", "Requests to the quorum's nodes.", totals.requests.count()),
        ("response", "Responses from the quorum's nodes.", totals.responses.count()),
        ("outgoing_byte", "Bytes of requests to the quorum's nodes.", totals.requests.total()),
        ("incoming_byte", "Bytes of responses from the quorum's nodes.", totals.responses.total()),
    ];
    let prefixes = ["kafka_server_raftchannelmetrics", "kafka_server_raft_channel_metrics"];
    prefixes.into_iter().flat_map(move |prefix| {
        rows.map(|(name, help, value)| {
            Family::counter(&format!("{prefix}_{name}_total"), help, value)
        })
    })
}
