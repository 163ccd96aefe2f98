//! Metadata versions and features: the levels that a cluster can have.
//!
//! [`FEATURES`] and [`MetadataVersion`] are the levels of Kafka 4.4.0, which the tools print and new clusters get. This
//! build supports all of them ([`supported`]).
//!
//! The cluster agrees on one level of each feature, and only `UpdateFeatures` changes it. A node registers with the
//! range of levels that it supports. The controller refuses a node that does not support the current level.

use std::fmt;

use crate::cluster::VersionRange;

/// The feature whose levels are metadata versions.
pub const METADATA_VERSION: &str = "metadata.version";
/// The feature of the quorum itself. From level 1 on, the voters are in records (KIP-853).
pub const KRAFT_VERSION: &str = "kraft.version";
/// The feature of transactions: flexible records from level 1, an epoch for each transaction from level 2 (KIP-890).
pub const TRANSACTION_VERSION: &str = "transaction.version";
/// The feature of groups: the new protocol of consumer groups from level 1 (KIP-848).
pub const GROUP_VERSION: &str = "group.version";
/// The feature of eligible leader replicas (KIP-966).
pub const ELR_VERSION: &str = "eligible.leader.replicas.version";
/// The feature of share groups (KIP-932).
pub const SHARE_VERSION: &str = "share.version";
/// The feature of streams groups (KIP-1071).
pub const STREAMS_VERSION: &str = "streams.version";

/// The levels of each feature that this build supports. Nodes register with them, and administrators may set them.
pub fn supported() -> impl Iterator<Item = (&'static str, VersionRange)> {
    let min = MetadataVersion::MINIMUM.0;
    let max = MetadataVersion::LATEST.0;
    let others = FEATURES.iter().map(|f| (f.name, VersionRange { min: 0, max: f.latest() }));
    std::iter::once((METADATA_VERSION, VersionRange { min, max })).chain(others)
}

/// Kafka's definition of a feature other than `metadata.version`.
#[derive(Debug)]
pub struct Feature {
    pub name: &'static str,
    /// The feature's levels, from 0 up.
    pub levels: &'static [FeatureLevel],
}

/// Kafka's definition of one level of a feature.
#[derive(Debug)]
pub struct FeatureLevel {
    /// The metadata version from which on new clusters get this level; none if it is never the default.
    pub default_from: Option<MetadataVersion>,
    /// The metadata version of the release that introduced this level.
    pub bootstrap: MetadataVersion,
    /// The lowest levels of other features that this level requires.
    pub dependencies: &'static [(&'static str, i16)],
}

/// A level without dependencies, by metadata versions. A `default_from` of 0 means never.
const fn level(default_from: i16, bootstrap: i16) -> FeatureLevel {
    let default_from = if default_from == 0 { None } else { Some(MetadataVersion(default_from)) };
    FeatureLevel { default_from, bootstrap: MetadataVersion(bootstrap), dependencies: &[] }
}

/// All features except `metadata.version`, in Kafka's order.
pub const FEATURES: [Feature; 6] = [
    Feature { name: KRAFT_VERSION, levels: &[level(7, 7), level(21, 21)] },
    Feature { name: TRANSACTION_VERSION, levels: &[level(7, 7), level(0, 24), level(24, 24)] },
    Feature { name: GROUP_VERSION, levels: &[level(7, 7), level(22, 22)] },
    Feature {
        name: ELR_VERSION,
        levels: &[
            level(7, 7),
            FeatureLevel {
                default_from: Some(MetadataVersion(26)),
                bootstrap: MetadataVersion(26),
                dependencies: &[(METADATA_VERSION, 23)],
            },
        ],
    },
    Feature { name: SHARE_VERSION, levels: &[level(7, 7), level(28, 28), level(31, 31)] },
    Feature { name: STREAMS_VERSION, levels: &[level(7, 7), level(29, 29)] },
];

impl Feature {
    /// The feature called `name`.
    pub fn find(name: &str) -> Option<&'static Self> {
        FEATURES.iter().find(|feature| feature.name == name)
    }

    /// The feature's highest level in Kafka.
    pub(crate) fn latest(&self) -> i16 {
        i16::try_from(self.levels.len()).unwrap_or(i16::MAX) - 1
    }

    /// The definition of `level`.
    pub fn level(&self, level: i16) -> Option<&'static FeatureLevel> {
        usize::try_from(level).ok().and_then(|level| self.levels.get(level))
    }

    /// The level that a new cluster at `version` has.
    pub fn default(&self, version: MetadataVersion) -> i16 {
        self.levels
            .iter()
            .rposition(|level| level.default_from.is_some_and(|from| from <= version))
            .and_then(|index| i16::try_from(index).ok())
            .unwrap_or(0)
    }
}

/// A level of `metadata.version`.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct MetadataVersion(i16);

/// The name of each metadata version, from level 7 up. The last one is not for production.
const NAMES: [&str; 28] = [
    "3.3-IV3", "3.4-IV0", "3.5-IV0", "3.5-IV1", "3.5-IV2", "3.6-IV0", "3.6-IV1", "3.6-IV2",
    "3.7-IV0", "3.7-IV1", "3.7-IV2", "3.7-IV3", "3.7-IV4", "3.8-IV0", "3.9-IV0", "4.0-IV0",
    "4.0-IV1", "4.0-IV2", "4.0-IV3", "4.1-IV0", "4.1-IV1", "4.2-IV0", "4.2-IV1", "4.3-IV0",
    "4.4-IV0", "4.4-IV1", "4.4-IV2", "4.5-IV0",
];

impl MetadataVersion {
    /// The lowest version of a KRaft cluster of this release.
    pub const MINIMUM: Self = Self(7);
    /// The highest version for production, and the default of new clusters.
    pub const LATEST: Self = Self(33);
    /// The highest version with a name. The tools know it; clusters may not use it.
    pub const LATEST_TESTING: Self = Self(34);

    /// The version at `level`, if a cluster may have it.
    pub const fn from_level(level: i16) -> Option<Self> {
        if level >= Self::MINIMUM.0 && level <= Self::LATEST.0 { Some(Self(level)) } else { None }
    }

    /// The version called `text`: `4.0-IV3`, or `4.0` (also `4.0.1`) for the highest of that release.
    pub fn from_name(text: &str) -> Option<Self> {
        // Cut off the patch number.
        let key = match text.match_indices('.').nth(1) {
            Some((end, _)) => text.get(..end)?,
            None => text,
        };
        if let Some(index) = NAMES.iter().position(|name| *name == key) {
            return Self::from_index(index);
        }

        // A release stands for its highest version that is meant for production.
        let production_count =
            usize::from(Self::LATEST.0.unsigned_abs() - Self::MINIMUM.0.unsigned_abs()) + 1;
        let index = NAMES
            .iter()
            .take(production_count)
            .rposition(|name| name.split_once("-IV").is_some_and(|(release, _)| release == key))?;
        Self::from_index(index)
    }

    /// The version at `index` of [`NAMES`].
    fn from_index(index: usize) -> Option<Self> {
        i16::try_from(index).ok().map(|index| Self(index + Self::MINIMUM.0))
    }

    /// Every version up to `last`, lowest first.
    pub fn all(last: Self) -> impl Iterator<Item = Self> {
        (Self::MINIMUM.0..=last.0).map(Self)
    }

    /// The version's level, as it appears in records and requests.
    pub const fn level(self) -> i16 {
        self.0
    }

    /// The full name: `4.3-IV0`.
    pub fn name(self) -> &'static str {
        usize::try_from(self.0 - Self::MINIMUM.0)
            .ok()
            .and_then(|index| NAMES.get(index))
            .copied()
            .unwrap_or("unknown")
    }

    /// Whether users may have SCRAM credentials in metadata.
    pub const fn is_scram_supported(self) -> bool {
        self.0 >= 11
    }

    /// Whether a shrinking ISR must raise the leader epoch.
    pub const fn is_leader_epoch_bump_required_on_isr_shrink(self) -> bool {
        self.0 < 12
    }

    /// Whether the metadata log may have transactions.
    pub const fn is_metadata_transaction_supported(self) -> bool {
        self.0 >= 13
    }

    pub const fn is_delegation_token_supported(self) -> bool {
        self.0 >= 14
    }

    /// Whether controllers register.
    pub const fn is_controller_registration_supported(self) -> bool {
        self.0 >= 15
    }

    /// Whether replicas are assigned to directories (KIP-858).
    pub const fn is_directory_assignment_supported(self) -> bool {
        self.0 >= 17
    }

    /// Whether partitions have eligible leader replicas (KIP-966), once their feature is on.
    pub(crate) const fn is_elr_supported(self) -> bool {
        self.0 >= 23
    }

    /// Whether log directories can be cordoned (KIP-1066).
    pub const fn is_cordoned_log_dirs_supported(self) -> bool {
        self.0 >= 30
    }

    /// Whether the host of an ACL may be a range of addresses (KIP-1274).
    pub const fn is_cidr_acl_supported(self) -> bool {
        self.0 >= 32
    }

    /// Whether controllers can be unregistered (KIP-1312).
    pub const fn is_controller_unregistration_supported(self) -> bool {
        self.0 >= 33
    }

    /// The version of `RegisterBrokerRecord`.
    pub const fn register_broker_record_version(self) -> i16 {
        match self.0 {
            30.. => 4,
            17.. => 3,
            8.. => 2,
            _ => 1,
        }
    }

    /// The version of `PartitionRecord` and of `PartitionChangeRecord`.
    pub const fn partition_record_version(self) -> i16 {
        match self.0 {
            23.. => 2,
            17.. => 1,
            _ => 0,
        }
    }
}

impl fmt::Display for MetadataVersion {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

impl fmt::Debug for MetadataVersion {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}({})", self.name(), self.0)
    }
}
