//! The placement of partitions on brokers: as it is (`layout`, read by `look`), as it should be (`planner`, `leading`),
//! and the way there (`moving`). `stopping` says what a broker is needed for. For `drain`, `rebalance` and `roll`.

pub(in crate::cli) mod leading;
pub(in crate::cli) mod look;
pub(in crate::cli) mod moving;
pub(in crate::cli) mod report;
pub(in crate::cli) mod stopping;

pub(in crate::cli) use crate::planner::{self, layout};
