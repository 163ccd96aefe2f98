//! Turns facts into findings. Pure.
//!
//! `keys` judges the settings of the node, `process` its Java VM, `host` ports, rights and limits, `disks` its
//! directories, `cluster` all else, and `versions` features and releases. `back` has the rules that only the way back
//! has, and `time` the estimate.

pub(super) mod back;
pub(super) mod cluster;
pub(super) mod disks;
pub(super) mod host;
pub(super) mod keys;
pub(super) mod process;
pub(super) mod time;
mod versions;
