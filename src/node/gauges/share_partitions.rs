//! Series of share partitions, as Kafka's `SharePartitionMetrics` has them.

use vltava_metrics::{Column, Page, Table, labels};
use vltava_share::partition::registry::SharePartitions;

const COLUMNS: &[Column] = &[
    (
        "kafka_server_sharepartitionmetrics_inflightmessagecount",
        "Records from the first to the last one in flight.",
    ),
    ("kafka_server_sharepartitionmetrics_inflightbatchcount", "Batches in flight."),
];
const TIMEOUTS: &[Column] = &[(
    "kafka_server_sharepartitionmetrics_acquisitionlocktimeout_total",
    "Records whose members neither acknowledged nor renewed them in time.",
)];

/// The series of the share partitions that are open.
pub(super) fn page(partitions: &SharePartitions) -> Page {
    let mut in_flight = Table::new(COLUMNS);
    let mut timeouts = Table::for_counters(TIMEOUTS);
    for partition in partitions.all() {
        let name = partition.name();
        let counts = partition.counts();
        let group = partition.group();
        let labels =
            labels(&[("group", &group), ("topic", &name.topic), ("partition", &name.partition)]);
        in_flight
            .add_text(&[&labels], [counts.records, counts.batches].map(|count| Some(count as f64)));
        timeouts.add_text(&[&labels], [Some(counts.lock_timeouts as f64)]);
    }
    Page { families: Vec::new(), tables: vec![in_flight, timeouts] }
}
