//! The settings that all protocols have: the broker's for all groups, and a group's own within the broker's limits.

use std::str::FromStr;

use crate::kind::GroupKind;
use vltava_metadata::Image;
use vltava_metadata::configs::{ConfigMap, ResourceType};
use vltava_protocol::types::Millis;

/// For this long after a change, in milliseconds, members send heartbeats more often, because more changes often
/// follow.
pub(crate) const RECENT_CHANGE_MS: Millis = 1_000;

/// Whether a group has changed recently. False if the clock was set back since.
pub(crate) fn has_changed_recently(changed_at: Millis, now: Millis) -> bool {
    (changed_at..changed_at.saturating_add(RECENT_CHANGE_MS)).contains(&now)
}

/// A numeric broker setting that a group may override within limits.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Bounded<N = i32> {
    /// The value in effect.
    pub value: N,
    /// Whether the group has overridden the broker's value.
    pub(crate) is_overridden: bool,
    min: N,
    max: N,
}

/// The broker's `value`, and its limits for groups.
pub(crate) const fn bounded<N>(value: N, min: N, max: N) -> Bounded<N> {
    Bounded { value, is_overridden: false, min, max }
}

impl<N: Copy + Ord + FromStr> Bounded<N> {
    /// Applies the group's override of the setting `name`, if it has one, clamped to the limits.
    pub(crate) fn read(&mut self, overrides: &ConfigMap, name: &str) {
        if let Some(value) = overrides.get(name).and_then(|text| text.trim().parse::<N>().ok()) {
            self.value = value.min(self.max).max(self.min);
            self.is_overridden = true;
        }
    }
}

/// The settings that all protocols have. A group's keys begin with the protocol's name, the broker's with `group.` and
/// that name.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct CommonSettings {
    /// `session.timeout.ms`: without a heartbeat for this long a member is removed.
    pub(crate) session_timeout_ms: Bounded,
    /// `heartbeat.interval.ms`, for members without pending changes.
    pub(crate) heartbeat_interval_ms: Bounded,
    /// `assignment.interval.ms`: the least time between two assignments.
    pub(crate) assignment_interval_ms: Bounded,
    /// `max.size`.
    pub(crate) size_max: usize,
}

impl CommonSettings {
    /// These settings with the group's overrides.
    pub(crate) fn with_group_overrides(
        mut self,
        kind: GroupKind,
        image: &Image,
        group_id: &str,
    ) -> Self {
        if let Some(overrides) = image.configs.get(ResourceType::GROUP, group_id) {
            let kind = kind.name();
            self.session_timeout_ms.read(overrides, &format!("{kind}.session.timeout.ms"));
            self.heartbeat_interval_ms.read(overrides, &format!("{kind}.heartbeat.interval.ms"));
            self.assignment_interval_ms.read(overrides, &format!("{kind}.assignment.interval.ms"));
        }
        self
    }

    /// The length of a session.
    pub(crate) fn session_ms(&self) -> Millis {
        Millis::from(self.session_timeout_ms.value)
    }

    /// The heartbeat interval of members without pending changes, on a node with this many members. They send
    /// heartbeats often, so that one that leaves is noticed soon, but all together no more than the node can answer.
    /// The broker's interval is the upper limit, and a group's own is used as it is.
    pub(crate) fn idle_ms(&self, members_on_node: usize) -> i32 {
        const IDLE_MS_MIN: i32 = 200;
        let Bounded { value, is_overridden, .. } = self.heartbeat_interval_ms;
        // Spread heartbeats so that the node gets at most three per millisecond.
        let scaled_ms = i32::try_from(members_on_node / 3).unwrap_or(i32::MAX);
        if is_overridden { value } else { value.min(scaled_ms.max(IDLE_MS_MIN)) }
    }

    /// The least time between two assignments of a group with this many members. Assignments are cheaper here than in
    /// Kafka, so the time grows with the group, and the broker's setting only caps it. A group's own setting is used as
    /// it is.
    pub(crate) fn assignment_ms(&self, members: usize) -> Millis {
        let Bounded { value, is_overridden, .. } = self.assignment_interval_ms;
        let scaled_ms = i32::try_from(members / 8).unwrap_or(i32::MAX);
        Millis::from(if is_overridden { value } else { value.min(scaled_ms) })
    }
}

impl Default for CommonSettings {
    /// Kafka's defaults.
    fn default() -> Self {
        Self {
            session_timeout_ms: bounded(45_000, 45_000, 60_000),
            heartbeat_interval_ms: bounded(5_000, 5_000, 15_000),
            assignment_interval_ms: bounded(1_000, 0, 15_000),
            size_max: i32::MAX as usize,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn idle_members_send_heartbeats_as_often_as_the_node_can_answer() {
        let mut settings = CommonSettings::default();
        let idle_ms = |members| settings.idle_ms(members);
        assert_eq!([0, 100, 600, 1_000, 9_000].map(idle_ms), [200, 200, 200, 333, 3_000]);
        assert_eq!([15_000, usize::MAX].map(idle_ms), [5_000; 2], "the setting is the bound");
        settings.heartbeat_interval_ms.is_overridden = true;
        assert_eq!(settings.idle_ms(100), 5_000, "a group's own is kept to");
    }

    #[test]
    fn the_value_of_a_group_stays_within_the_limits_of_the_broker() {
        let read = |text: &str| {
            let mut number = bounded(5, 2, 10);
            number.read(&[("key".to_owned(), text.to_owned())].into(), "key");
            (number.value, number.is_overridden)
        };
        assert_eq!(
            ["1", " 7 ", "11", "x"].map(read),
            [(2, true), (7, true), (10, true), (5, false)]
        );
    }
}
