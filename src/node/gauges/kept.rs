//! The series of records that a broker keeps outside of its logs, that it may have lost, or that
//! differ between replicas.

use std::collections::BTreeSet;

use crate::parts::NodeParts;
use vltava_log::kept::Kind;
use vltava_metrics::{Family, Sample};

/// The series of lost journal files, of replicas that differ, of compaction that waits for a
/// replica, and of records that are saved outside of the logs. Only brokers have them.
pub(super) fn families(parts: &NodeParts) -> Vec<Family> {
    if !parts.config.is_broker() {
        return Vec::new();
    }

    let set_aside = parts.logs.kept();
    let bytes_of_kind = |kind: Kind| {
        let bytes: u64 =
            set_aside.iter().filter(|kept| kept.kind == kind).map(|kept| kept.bytes).sum();
        Sample::labelled("kind", kind.name(), bytes as f64)
    };
    // The comparer checks that the replicas of a partition have the same records. It is optional,
    // so this iterator has one element or none.
    let comparer = parts.context.comparer.iter();
    let counts = comparer.clone().flat_map(|comparer| comparer.counts());

    // For each broker that is out of sync, the partitions whose compaction keeps tombstones for it.
    let awaited = parts.table.awaited_by_compaction();
    // A partition may wait for several replicas, and counts once.
    let waiting_partitions = BTreeSet::from_iter(awaited.values().flatten()).len();

    vec![
        Family::gauge(
            "vltava_journal_losses",
            "Files of journals that could not be replayed completely, so that acknowledged records may be lost. They stay until an operator removes them.",
            parts.logs.journal_losses().len() as f64,
        ),
        Family::gauge(
            "vltava_replica_differences",
            "Partitions in which this broker has found that replicas in sync have different records.",
            comparer.map(|comparer| comparer.findings().len()).sum::<usize>() as f64,
        ),
        Family::counters(
            "vltava_replica_comparisons_total",
            "Comparisons of the replicas of a partition by this broker, by result: equal, different or unknown.",
            counts.map(|(result, count)| Sample::labelled("result", result, count as f64)),
        ),
        Family::gauge(
            "vltava_compaction_waiting_partitions",
            "Partitions that this broker leads, in which compaction keeps old tombstones or markers for a replica that is out of sync.",
            waiting_partitions as f64,
        ),
        Family::gauges(
            "vltava_log_set_aside_bytes",
            "Records that are kept outside of the logs: cut though perhaps committed (aside), cut after a clean change of leader (tail), behind a damaged batch (damaged), in a log that no replica uses (stray), or deleted, while vltava undo can bring them back (undo).",
            [Kind::Aside, Kind::Tail, Kind::Damaged, Kind::Stray, Kind::Undo].map(bytes_of_kind),
        ),
    ]
}
