//! The targets that are also fuzzed with coverage, by the program in `guided`. They need only a few low crates, which
//! keeps its build short.

mod certificates;
mod journal;
mod json;
mod kerberos;
mod manifests;
mod proxy;

use std::time::Duration;

/// The time limit for one input in an unoptimised build. It is CPU time, so other load on the machine does not count.
pub(crate) const INPUT_TIME_MAX: Duration = Duration::from_secs(10);

/// The source that `manifests` includes expects this type at the root of its crate.
pub(crate) type Result<T, E = Box<dyn std::error::Error + Send + Sync>> = std::result::Result<T, E>;

/// Something that reads bytes.
pub(crate) struct Target {
    pub(crate) name: &'static str,
    pub(crate) corpus: fn() -> Vec<Vec<u8>>,
    /// Panics if an invariant is broken.
    pub(crate) run: fn(&[u8]),
}

pub(crate) const fn target(
    name: &'static str,
    corpus: fn() -> Vec<Vec<u8>>,
    run: fn(&[u8]),
) -> Target {
    Target { name, corpus, run }
}

pub(crate) const TARGETS: &[Target] = &[
    target("certificates", certificates::corpus, certificates::run),
    target("kerberos", kerberos::corpus, kerberos::run),
    target("proxy-header", proxy::corpus, proxy::run),
    target("journal", journal::corpus, journal::run),
    target("manifests", manifests::corpus, manifests::run),
    target("private-json", json::corpus, json::run),
];
