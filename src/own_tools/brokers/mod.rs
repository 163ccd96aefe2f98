//! The placement of partitions on brokers: the current one (`layout`, read by `look`), the wanted one (`planner`,
//! `leading`), and the moves between them (`moving`, `throttles`). `stopping` finds what fails without a broker, and
//! `interruptions` what fails during the moves. `kept` finds what undo would lose with a broker.
//! For `drain`, `rebalance` and `roll`.

pub(crate) mod interruptions;
pub(crate) mod kept;
pub(crate) mod leading;
pub(crate) mod look;
pub(crate) mod moving;
pub(crate) mod report;
pub(crate) mod stopping;
pub(crate) mod throttles;
