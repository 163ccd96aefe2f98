//! The placement of partitions on brokers: as it is (`layout`, read by `look`), as it should be (`planner`, `leading`),
//! and the way there (`moving`). `stopping` says what a broker is needed for. For `drain`, `rebalance` and `roll`.

pub(crate) mod leading;
pub(crate) mod look;
pub(crate) mod moving;
pub(crate) mod report;
pub(crate) mod stopping;
