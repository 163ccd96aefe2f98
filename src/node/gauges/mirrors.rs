//! Series of cluster mirrors, which copy topics from another cluster over a link. The leader of a
//! mirrored partition reports it.

use std::collections::BTreeMap;

use vltava_metrics::{Column, Family, Page, Sample, Table, labels};
use vltava_mirrors::{Mirrors, described};
use vltava_protocol::mirrors::state::Phase;
use vltava_requests::api::context::Context;

const COLUMNS: &[Column] = &[
    (
        "vltava_mirror_lag_records",
        "Offsets that the source is known to have, and this cluster lacks.",
    ),
    ("vltava_mirror_lag_seconds", "Time since the partition last had all records of the source."),
];
const COUNTERS: &[Column] = &[
    ("vltava_mirror_bytes_total", "Bytes that were copied from the source."),
    (
        "vltava_mirror_cut_records_total",
        "Offsets that were truncated with permission, and backed up for a day.",
    ),
    (
        "vltava_mirror_missed_records_total",
        "Offsets that the source deleted before they were copied.",
    ),
];
const SYNC_FAILURES: &[Column] = &[(
    "vltava_mirror_copier_failures_total",
    "Sync rounds of a mirror link in which a part has failed.",
)];

/// The series of the mirrored partitions that this broker leads, and of failed sync rounds. The
/// page is empty without mirrors.
pub(super) fn page(context: &Context) -> Page {
    let mut lags = Table::new(COLUMNS);
    let mut counters = Table::for_counters(COUNTERS);
    // The number of partitions for each link and state.
    let mut states: BTreeMap<(String, &str), u32> = BTreeMap::new();
    for mirrored in described(context) {
        let link = &mirrored.mirror.link;
        let topic = &mirrored.topic;
        let phase = mirrored.mirror.phase;
        // `leader` is set only for the partitions that this broker leads.
        for status in mirrored.partitions.iter().filter(|status| status.leader.is_some()) {
            *states.entry((link.clone(), status.state(phase).name())).or_default() += 1;
            // A stopped mirror copies nothing, so it has no lag.
            if phase == Phase::Stopped {
                continue;
            }

            let labels =
                labels(&[("mirror", link), ("topic", topic), ("partition", &status.partition)]);
            let seconds = status.lag_ms.map(|ms| ms as f64 / 1_000.0);
            lags.add_text(&[&labels], [status.lag().map(|lag| lag as f64), seconds]);
            // The bytes that were copied, the offsets that were truncated here, and the offsets
            // that the source deleted before they were copied.
            counters.add_text(
                &[&labels],
                [status.bytes as f64, status.cut as f64, status.missed as f64].map(Some),
            );
        }
    }

    // A link's periodic sync rounds have several parts, whose failures are counted separately.
    let failures = Mirrors::from_context(context).sync_failures();
    let mut sync_failures = Table::for_counters(SYNC_FAILURES);
    for (link, part, count) in &failures {
        let labels = labels(&[("mirror", link), ("part", part)]);
        sync_failures.add_text(&[&labels], [Some(*count as f64)]);
    }
    let mut tables = if failures.is_empty() { Vec::new() } else { vec![sync_failures] };
    if states.is_empty() {
        return Page { families: Vec::new(), tables };
    }

    let samples = states.into_iter().map(|((link, state), count)| Sample {
        labels: vec![("mirror", link), ("state", state.to_owned())],
        value: f64::from(count),
    });
    let family =
        Family::gauges("vltava_mirror_partitions", "Mirrored partitions by state.", samples);
    tables.extend([lags, counters]);
    Page { families: vec![family], tables }
}
