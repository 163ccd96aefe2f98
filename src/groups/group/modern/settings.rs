//! Reads the settings of groups: the broker's for all groups, and a group's own within the broker's limits.

use crate::config::Config;
use crate::metadata::configs::ConfigMap;
use crate::types::Millis;

/// After a change members send heartbeats more often for this time, in milliseconds, because changes seldom come alone.
pub(crate) const RESTLESS_MS: Millis = 1_000;

/// Whether a group has changed a moment ago. A clock that was set back makes none seem so.
pub(crate) fn is_restless(changed_at: Millis, now: Millis) -> bool {
    (changed_at..changed_at.saturating_add(RESTLESS_MS)).contains(&now)
}

/// The least and the greatest value that a group may have.
pub(crate) type Range = (i32, i32);

/// A number of the broker; `or` if it has none.
pub(crate) fn int(config: &Config, name: &str, or: i32) -> i32 {
    let value = config.value(name).and_then(|value| value.as_i64());
    value.and_then(|value| i32::try_from(value).ok()).unwrap_or(or)
}

/// The broker's limits for a setting: `protocol.min.name` and `protocol.max.name`.
pub(crate) fn range(config: &Config, protocol: &str, name: &str, or: Range) -> Range {
    let bound = |which: &str, or| int(config, &format!("{protocol}.{which}.{name}"), or);
    (bound("min", or.0), bound("max", or.1))
}

/// A group's own number, within the broker's limits; none if it has none.
pub(crate) fn own_int(own: &ConfigMap, name: &str, (min, max): Range) -> Option<i32> {
    let value: i32 = own.get(name)?.trim().parse().ok()?;
    Some(value.min(max).max(min))
}

/// The heartbeat interval of members with a pending change, in a group with this many members.
pub(crate) fn soon_ms(members: usize) -> i32 {
    const SOON_MS: (i32, i32) = (50, 500);
    // A busy coordinator can answer four heartbeats per millisecond.
    i32::try_from(members / 4).unwrap_or(i32::MAX).clamp(SOON_MS.0, SOON_MS.1)
}

/// The heartbeat interval of members without pending changes, on a node with this many members. They send heartbeats
/// often, so that one that leaves is noticed soon, but all together no more than the node can answer. The configured
/// interval is the upper limit.
pub(crate) fn idle_ms(configured_ms: i32, members_on_node: usize) -> i32 {
    const IDLE_MS_MIN: i32 = 200;
    // Three heartbeats per millisecond.
    let fair = i32::try_from(members_on_node / 3).unwrap_or(i32::MAX);
    configured_ms.min(fair.max(IDLE_MS_MIN))
}

/// The least time between two assignments of a group with this many members. Kafka's default fits the cost of an
/// assignment there; here it is the limit of a time that grows with the group.
pub(crate) fn assignment_ms(configured_ms: Millis, members: usize) -> Millis {
    configured_ms.min(Millis::try_from(members / 8).unwrap_or(Millis::MAX))
}
