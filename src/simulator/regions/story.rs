//! The *story* of a run with two clusters: what happens besides starting and stopping the mirror
//! that copies a topic from the east cluster to the west. A third of the seeds has none.

use vltava_protocol::random::Random;
use vltava_protocol::types::Millis;

pub(super) const HOUR_MS: Millis = 3_600_000;
pub(super) const DAY_MS: Millis = 24 * HOUR_MS;
/// A retention of a month, in each of the units that a broker has for it.
const MONTHS: [(&str, &str); 5] = [
    ("log.retention.hours", "720"),
    ("log.retention.hours", "720"),
    ("log.retention.minutes", "43200"),
    ("log.retention.minutes", "43200"),
    ("log.retention.ms", "2592000000"),
];

pub(super) type Settings = Vec<(&'static str, &'static str)>;

/// The operator's additional work in one seed.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Story {
    /// Whether the west is a hub, which renames the topic and tiers it.
    pub(super) is_hub: bool,
    pub(super) history: Option<History>,
    /// Whether the topic is compacted. The mirror then misses a tombstone and the end of a transaction.
    pub(super) is_compacted: bool,
    pub(super) loss: Option<Loss>,
    /// Whether the run has only planned switches.
    pub(super) is_planned: bool,
}

/// The topic begins with records that are 20 days old. By default the east keeps a month, and the west a week.
#[derive(Clone, Copy, Debug)]
pub(super) struct History {
    /// The retention setting of one month that the east cluster has by default.
    month: (&'static str, &'static str),
    /// For each cluster, by subnet: whether its link excludes `retention.*` from the settings that are mirrored.
    pub(super) excludes: [bool; 2],
    /// Whether the west cluster, if it has a retention of its own, keeps 100 days instead of a week.
    pub(super) is_archive: bool,
    pub(super) expiry: Option<Expiry>,
    /// Whether more old records come and expire while the mirror stands still.
    pub(super) is_missed: bool,
}

/// The reason why the east cluster deletes its old records.
#[derive(Clone, Copy, Debug)]
pub(super) enum Expiry {
    Time,
    Setting,
}

/// The source loses records that the mirror has.
#[derive(Clone, Copy, Debug)]
pub(super) struct Loss {
    pub(super) cause: Cause,
    /// Whether the cluster link is set to truncate the mirror when the source loses records.
    pub(super) is_followed: bool,
    /// Whether the source grows to the mirror's ends, or past them, before the mirror sees it again.
    pub(super) is_covered: bool,
    /// Whether the operator fails over instead of recovering the mirror.
    pub(super) fails_over: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Cause {
    /// All nodes start from a snapshot that was taken while they ran.
    Snapshot,
    /// All nodes start from a copy that was made while they were off. The leader epochs that followed it are used
    /// again.
    Copy,
    UncleanElection,
}

impl Story {
    pub(crate) const HUB: Self = Self { is_hub: true, is_planned: false, ..Self::SWITCHES };
    pub(crate) const SWITCHES: Self =
        Self { history: None, is_compacted: false, loss: None, is_planned: true, is_hub: false };

    /// Draws a story: in a third of the cases with old records, in a sixth with a compacted topic,
    /// and independently of that, in a third with a source that loses records.
    pub(super) fn draw(random: &mut Random) -> Self {
        // Both scenarios are drawn first, whether or not they are used. `History` and `Loss`
        // explain the fields. An entry that is repeated in a list is more likely to be chosen.
        let history = History {
            month: *random.choose(&MONTHS),
            excludes: [random.below(2) == 0, random.below(2) == 0],
            is_archive: random.below(5) < 2,
            expiry: *random.choose(&[None, None, Some(Expiry::Time), Some(Expiry::Setting)]),
            is_missed: random.below(3) > 0,
        };
        let loss = Loss {
            cause: *random.choose(&[
                Cause::Snapshot,
                Cause::Copy,
                Cause::Copy,
                Cause::Copy,
                Cause::UncleanElection,
            ]),
            is_followed: random.below(4) == 0,
            is_covered: random.below(4) > 0,
            fails_over: random.below(3) == 0,
        };

        let kind = random.below(6);
        Self {
            history: (kind < 2).then_some(history),
            is_compacted: kind == 2,
            loss: (random.below(3) == 0).then_some(loss),
            is_planned: false,
            is_hub: false,
        }
    }

    pub(super) const fn is_plain(&self) -> bool {
        self.history.is_none() && !self.is_compacted && self.loss.is_none()
    }

    /// Whether this cluster's link excludes `retention.*` from the settings that are mirrored.
    pub(super) fn excludes_retention(&self, subnet: u8) -> bool {
        self.history.is_some_and(|history| history.excludes[usize::from(subnet)])
    }

    /// Changes the default settings of the nodes of the cluster in `subnet`, if the story needs it.
    pub(super) fn adjust(&self, subnet: u8, defaults: &mut Settings) {
        if self.is_planned {
            // ACLs can only be stored with an authorizer. They restrict nobody here.
            defaults.extend([
                (
                    "authorizer.class.name",
                    "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
                ),
                ("super.users", "User:ANONYMOUS"),
            ]);
        }
        if let Some(history) = self.history {
            *defaults = vec![
                ("log.initial.task.delay.ms", "0"),
                ("log.retention.check.interval.ms", "2000"),
            ];
            if subnet == 0 {
                defaults.push(history.month);
            }
        }
    }

    /// The settings of the mirrored topic in the east cluster.
    pub(super) fn topic_settings(&self) -> Settings {
        if !self.is_compacted {
            return Vec::new();
        }
        // A replica that is away for longer than `delete.retention.ms` misses markers, as in Kafka.
        // No fault lasts an hour.
        vec![("cleanup.policy", "compact"), ("delete.retention.ms", "3600000")]
    }

    /// The settings with which the operator creates the topic in the west; none if the mirror creates it.
    pub(super) fn standby_settings(&self) -> Option<Settings> {
        let history = self.history?;
        if !self.excludes_retention(1) {
            return None;
        }
        Some(vec![("retention.ms", if history.is_archive { "8640000000" } else { "604800000" })])
    }
}
