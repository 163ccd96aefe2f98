//! Collects facts about a node, and judges none. Nothing here writes a file or takes a lock.

pub(super) mod cluster;
pub(super) mod disks;
pub(super) mod host;
pub(super) mod metadata;
pub(super) mod process;
pub(super) mod protection;
pub(super) mod records;
pub(super) mod user;
