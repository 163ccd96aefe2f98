//! The states and the special epochs of members. Consumer and share groups store the same numbers; streams groups have
//! their own.

/// The epoch of a static member that has left temporarily.
pub(crate) const LEFT_FOR_A_WHILE: i32 = -2;
/// The epoch of a heartbeat that leaves the group.
pub(crate) const LEAVING: i32 = -1;

/// The state of a member between two assignments.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum MemberState {
    /// It has the assignment of its epoch.
    Stable,
    /// It must revoke partitions first.
    UnrevokedPartitions,
    /// It waits for partitions that other members have not revoked yet.
    UnreleasedPartitions,
    /// A state of a later Kafka version.
    Unknown,
}

impl MemberState {
    /// Kafka's number.
    pub(crate) const fn code(self) -> i8 {
        match self {
            Self::Stable => 0,
            Self::UnrevokedPartitions => 1,
            Self::UnreleasedPartitions => 2,
            Self::Unknown => 127,
        }
    }

    /// The state with Kafka's number.
    pub(crate) const fn from_code(code: i8) -> Self {
        match code {
            0 => Self::Stable,
            1 => Self::UnrevokedPartitions,
            2 => Self::UnreleasedPartitions,
            _ => Self::Unknown,
        }
    }
}
