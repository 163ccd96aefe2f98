//! The Iceberg tables that this broker writes.

use crate::parts::NodeParts;
use vltava_metrics::{Family, Sample};
use vltava_protocol::tables::Writing;

/// The series of each table, labelled with its topic. There are none if the broker writes no table.
pub(super) fn families(parts: &NodeParts) -> Vec<Family> {
    // The state of each table's writer, by topic id. A writer copies records to its table in turns.
    let writers = parts.context.tables.writers.lock().clone();
    if writers.is_empty() {
        return Vec::new();
    }

    let image = parts.image.load();
    // One sample for each table for which `value` has a number.
    let samples = |value: &dyn Fn(&Writing) -> Option<i64>| {
        Vec::from_iter(writers.iter().filter_map(|(id, writer)| {
            Some(Sample::labelled("topic", &**image.topics.name(*id)?, value(writer)? as f64))
        }))
    };

    vec![
        Family::gauges(
            "vltava_table_lag_offsets",
            "Committed offsets of the topic that its table lacked at the writer's last turn.",
            samples(&|writer| writer.lag),
        ),
        Family::gauges(
            "vltava_table_lag_seconds",
            "The time since the table last had all committed records, or since this broker began to write it.",
            samples(&|writer| Some((parts.clock.now() - writer.current_at) / 1_000)),
        ),
        Family::gauges(
            "vltava_table_failing",
            "1 if the writer's last turns have failed, or it has found a damaged file. vltava tables says why.",
            samples(&|writer| {
                Some((writer.failure.is_some() || !writer.damaged.is_empty()).into())
            }),
        ),
        // The totals are reported only once the writer knows its lag.
        Family::counters(
            "vltava_table_rejected_records_total",
            "Records that fit no columns, and are in the table as bytes, since the table began.",
            samples(&|writer| writer.lag.is_some().then_some(writer.rejected.total)),
        ),
        Family::counters(
            "vltava_table_missed_offsets_total",
            "Offsets that were deleted from the topic before the table got them, since the table began.",
            samples(&|writer| writer.lag.is_some().then_some(writer.missed.total)),
        ),
    ]
}
