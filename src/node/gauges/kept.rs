//! The records that a broker keeps outside of its logs.

use crate::parts::NodeParts;
use vltava_log::kept::Kind;
use vltava_metrics::{Family, Sample};

pub(super) fn families(parts: &NodeParts) -> Vec<Family> {
    if !parts.config.is_broker() {
        return Vec::new();
    }
    let all = parts.logs.kept();
    let sample = |kind: Kind| {
        let bytes: u64 = all.iter().filter(|one| one.kind == kind).map(|one| one.bytes).sum();
        Sample::of("kind", kind.name(), bytes as f64)
    };
    vec![Family::gauges(
        "vltava_log_set_aside_bytes",
        "Records that are kept outside of the logs: cut though perhaps committed (aside), cut after a clean change of leader (tail), behind a damaged batch (damaged), in a log that no replica uses (stray), or deleted, while vltava undo can bring them back (undo).",
        [Kind::Aside, Kind::Tail, Kind::Damaged, Kind::Stray, Kind::Undo].map(sample),
    )]
}
