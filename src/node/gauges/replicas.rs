//! The node's replicas: their number, size and offsets, and whether they are in sync.

use std::sync::Arc;

use super::flag;
use super::replica_list::{Known, ReplicaList, Sizes};
use vltava_log::manager::LogManager;
use vltava_log::view::PartitionView;
use vltava_metrics::{Column, Family, Page, Sample, Table};
use vltava_protocol::clock::Clock;
use vltava_protocol::types::{Millis, NodeId, Offset};
use vltava_replicas::partition::replica::Replica;

const LOGS: &[Column] = &[
    ("kafka_log_log_size", "Bytes of records."),
    ("kafka_log_log_numlogsegments", "Segments."),
    ("kafka_log_log_logstartoffset", "The first offset."),
    ("kafka_log_log_logendoffset", "The offset after the last record."),
    (
        "kafka_cluster_partition_laststableoffsetlag",
        "Committed records after the last stable offset, held back by open transactions.",
    ),
    ("kafka_log_log_retentionsizeinpercent", "The size in percent of retention.bytes."),
];

const SYNC: &[Column] = &[
    ("kafka_cluster_partition_replicascount", "Replicas."),
    ("kafka_cluster_partition_insyncreplicascount", "Replicas in sync."),
    ("kafka_cluster_partition_underreplicated", "1 when not all replicas are in sync."),
    ("kafka_cluster_partition_underminisr", "1 below min.insync.replicas."),
    ("kafka_cluster_partition_atminisr", "1 at min.insync.replicas."),
];

/// One replica at the time of a scrape.
pub(super) struct One<'a> {
    pub(super) known: &'a Known,
    pub(super) replica: Arc<Replica>,
    /// The view of the log; none if the log is closed.
    pub(super) view: Option<Arc<PartitionView>>,
    /// Bytes of records; none if they are not known yet.
    pub(super) size: Option<u64>,
    /// The offset after the last committed record.
    pub(super) end: Option<Offset>,
}

/// The node's replicas at the time of a scrape, by topic and partition.
pub(super) struct Here<'a> {
    pub(super) all: Vec<One<'a>>,
    /// The number of replicas, including those that the metadata does not have.
    count: usize,
}

impl<'a> Here<'a> {
    pub(super) fn read(replica_list: &'a ReplicaList, logs: &LogManager, clock: &Clock) -> Self {
        let sizes = Sizes::new(logs, clock);
        let read = |known: &'a Known| {
            let replica = known.replica.upgrade()?;
            let view = replica.open_view();
            let (size, end) = match &view {
                Some(view) => {
                    sizes.forget(known);
                    (Some(view.size()), Some(view.high_watermark()))
                }
                None => (
                    sizes.at_rest(known, &replica),
                    logs.high_watermark_at_rest(replica.log_dir(), &replica.name),
                ),
            };
            Some(One { known, replica, view, size, end })
        };
        Self {
            all: replica_list.known.iter().filter_map(read).collect(),
            count: replica_list.count,
        }
    }

    /// The replicas that lead their partitions.
    pub(super) fn led(&self) -> impl Iterator<Item = &One<'a>> {
        self.all.iter().filter(|one| one.replica.leads())
    }

    /// Kafka's replica series. A transaction is late if its producer has not written since `late_before`.
    pub(super) fn page(&self, node_id: NodeId, late_before: Millis) -> Page {
        let mut logs = Table::new(LOGS);
        let mut sync = Table::new(SYNC);
        let mut sums = [0usize; 4];
        for One { known, replica, view, size, .. } in &self.all {
            let of_view =
                |value: fn(&PartitionView) -> Offset| view.as_ref().map(|view| value(view) as f64);
            let values = [
                size.map(|size| size as f64),
                view.as_ref().map(|view| view.segments().len() as f64),
                of_view(PartitionView::log_start_offset),
                of_view(PartitionView::log_end_offset),
                of_view(|view| view.high_watermark() - view.last_stable_offset()),
                size.and_then(|size| percent_of(replica.settings().log.retention_bytes, size)),
            ];
            logs.add_text(&[&known.labels], values);
            if known.leader != node_id {
                continue;
            }
            let replicas = known.replicas;
            let in_sync = known.in_sync;
            // Caps `min.insync.replicas` at the number of replicas, as the check of a produce request does.
            let least = min_isr(replica).min(replicas);
            let told =
                [in_sync < replicas, in_sync < least, in_sync == least, known.is_reassigning];
            sums.iter_mut().zip(told).for_each(|(sum, is)| *sum += usize::from(is));
            let flags = [told[0], told[1], told[2]].map(|is| Some(flag(is)));
            let [lacks, is_under, is_at] = flags;
            let values = [Some(replicas as f64), Some(in_sync as f64), lacks, is_under, is_at];
            sync.add_text(&[&known.labels], values);
        }
        Page { families: self.counts(sums, late_before), tables: vec![logs, sync] }
    }

    /// The waiting fetches: the purgatory, in the words of Kafka.
    fn waits(&self) -> Family {
        let waiting = |one: &One<'_>| one.view.as_ref().map_or(0, |view| view.waiters().len());
        let sample = Sample::of(
            "delayedOperation",
            "Fetch",
            self.all.iter().map(waiting).sum::<usize>() as f64,
        );
        Family::gauges(
            "kafka_server_delayedoperationpurgatory_purgatorysize",
            "Partitions that fetches wait for, counted once for each fetch.",
            vec![sample],
        )
    }

    fn counts(&self, sums: [usize; 4], late_before: Millis) -> Vec<Family> {
        let count =
            |met: fn(&Replica) -> bool| self.all.iter().filter(|one| met(&one.replica)).count();
        let producers = |one: &One<'_>| one.view.as_ref().map_or(0, |view| view.producers());
        let is_late = |one: &&One<'_>| {
            let since = one.view.as_ref().and_then(|view| view.oldest_transaction());
            since.is_some_and(|since| since < late_before)
        };
        let rows = [
            ("partitioncount", "Replicas on this node.", self.count),
            ("leadercount", "Partitions that this node leads.", count(Replica::leads)),
            ("offlinereplicacount", "Replicas whose log has failed.", count(Replica::is_offline)),
            (
                "underreplicatedpartitions",
                "Partitions led here that lack replicas in sync.",
                sums[0],
            ),
            (
                "underminisrpartitioncount",
                "Partitions led here below min.insync.replicas.",
                sums[1],
            ),
            ("atminisrpartitioncount", "Partitions led here at min.insync.replicas.", sums[2]),
            ("reassigningpartitions", "Partitions led here that are being moved.", sums[3]),
            (
                "partitionswithlatetransactionscount",
                "Partitions led here with a transaction that is open beyond every timeout.",
                self.led().filter(is_late).count(),
            ),
            (
                "produceridcount",
                "Producers that the open logs know, each counted in every partition that it writes to.",
                self.all.iter().map(producers).sum(),
            ),
        ];
        let row = |(name, help, value): (&str, &'static str, usize)| {
            Family::gauge(&format!("kafka_server_replicamanager_{name}"), help, value as f64)
        };
        rows.into_iter().map(row).chain([self.waits()]).collect()
    }
}

/// The size in whole percent of `retention.bytes`; none without such a limit.
fn percent_of(retention_bytes: i64, size: u64) -> Option<f64> {
    let limit = u64::try_from(retention_bytes).ok().filter(|limit| *limit > 0)?;
    Some((size.saturating_mul(100) / limit) as f64)
}

fn min_isr(replica: &Replica) -> usize {
    usize::try_from(replica.settings().config.min_insync_replicas).unwrap_or(1)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_log_without_a_size_limit_has_no_retention_percentage() {
        assert_eq!((percent_of(-1, 500), percent_of(0, 500)), (None, None));
        assert_eq!((percent_of(1_000, 555), percent_of(100, 500)), (Some(55.0), Some(500.0)));
    }
}
