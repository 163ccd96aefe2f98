//! The placement of partitions on brokers: as it is (`layout`, read by `look`), as it should be (`planner`, `leading`),
//! and the way there (`moving`). `stopping` says what a broker is needed for. For `drain`, `rebalance` and `roll`.

pub(super) mod layout;
pub(super) mod leading;
pub(super) mod look;
pub(super) mod moving;
pub(super) mod planner;
pub(super) mod report;
pub(super) mod stopping;
