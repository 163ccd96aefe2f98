//! Decides what is a condition, and when it begins and ends. Pure.

pub(super) mod growth;
pub(super) mod ledger;
pub(super) mod progress;
#[cfg(test)]
mod tests;

use vltava_protocol::types::Millis;

const MINUTE_MS: Millis = 60_000;
const HOUR_MS: Millis = 60 * MINUTE_MS;

/// A time, in the largest unit of which it has two.
pub(super) fn span(ms: Millis) -> String {
    let units = [(24 * HOUR_MS, "days"), (HOUR_MS, "h"), (MINUTE_MS, "min")];
    let (unit_ms, unit) = units.into_iter().find(|(one, _)| ms >= 2 * one).unwrap_or((1_000, "s"));
    format!("{} {unit}", ms.max(0) / unit_ms)
}
