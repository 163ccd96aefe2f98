//! Series of the healer: the part of the active controller that moves replicas by itself, to repair
//! and balance the cluster. They are 0 on inactive controllers.

use crate::parts::NodeParts;
use vltava_metrics::Family;
use vltava_protocol::healer::Kind;

/// The healer's series, from its latest status. Only controllers have them.
pub(super) fn families(parts: &NodeParts) -> Vec<Family> {
    if !parts.config.is_controller() {
        return Vec::new();
    }

    let status = parts.context.healer.status.lock().clone().unwrap_or_default();
    let count = |kind: Kind| status.lines.iter().filter(|line| line.kind == kind).count() as f64;
    vec![
        Family::gauge("vltava_healer_moves", "Moves of the healer under way.", count(Kind::Moves)),
        Family::gauge(
            "vltava_healer_suggested_moves",
            "Moves that the healer would make if it were set to on; at most 100.",
            count(Kind::Suggests),
        ),
        Family::gauge(
            "vltava_healer_waits",
            "Reasons for which the healer is holding back moves.",
            count(Kind::Waits),
        ),
        Family::gauge(
            "vltava_healer_stuck",
            "Problems that the healer cannot repair.",
            count(Kind::Stuck),
        ),
        Family::counter(
            "vltava_healer_moves_completed_total",
            "Moves that the healer has completed since this controller became active.",
            status.done as f64,
        ),
        Family::counter(
            "vltava_healer_moves_cancelled_total",
            "Moves that the healer has cancelled because their target failed or filled up.",
            status.cancelled as f64,
        ),
    ]
}
