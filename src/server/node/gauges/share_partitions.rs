//! Series of share partitions, as Kafka's `SharePartitionMetrics` has them.

use crate::metrics::{Column, Family, Page, Sample, Table};
use crate::share_partition::registry::SharePartitions;

const COLUMNS: &[Column] = &[
    (
        "kafka_server_sharepartitionmetrics_inflightmessagecount",
        "Records from the first to the last one in flight.",
    ),
    ("kafka_server_sharepartitionmetrics_inflightbatchcount", "Batches in flight."),
];

/// The series of the share partitions that are open.
pub(super) fn page(partitions: &SharePartitions) -> Page {
    let mut table = Table::new(COLUMNS);
    let mut timeouts = Vec::new();
    for partition in partitions.all() {
        let (name, counts) = (partition.name(), partition.counts());
        let (group, topic, number) = (partition.group(), &name.topic, name.partition);
        let in_flight = [counts.records, counts.batches].map(|count| Some(count as f64));
        table.add(&[("group", &group), ("topic", topic), ("partition", &number)], in_flight);
        timeouts.push(Sample {
            labels: vec![
                ("group", group.to_owned()),
                ("topic", topic.clone()),
                ("partition", number.to_string()),
            ],
            value: counts.lock_timeouts as f64,
        });
    }
    let timeouts = Family {
        name: "kafka_server_sharepartitionmetrics_acquisitionlocktimeout_total".to_owned(),
        help: "Records whose members neither acknowledged nor renewed them in time.",
        is_counter: true,
        samples: timeouts,
    };
    Page { families: vec![timeouts], tables: vec![table] }
}
