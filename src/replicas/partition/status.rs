//! The status of a replica, and the log directory that the controller must have for it (KIP-858). Pure.
//!
//! Kafka's protocol has no field for the health of a replica. But the controller elects a replica only while its
//! directory works, and takes it out of the in-sync set when that changes to one that does not. So a broker reports:
//!
//! | directory | meaning |
//! |---|---|
//! | the true one | the replica serves. If that directory has failed, heartbeats say so |
//! | a placeholder | the replica must not lead, and nothing is known to be lost |
//! | `LOST` | there was a log, and later starts wait for it. A replica that is online reports it only for a moment |

use vltava_metadata::topics::{DIRECTORY_LOST, is_reserved};
use vltava_protocol::types::Uuid;

use super::home::is_unknown_directory;

/// How far a replica can serve.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Status {
    /// It may lead and follow.
    #[default]
    Serving,
    /// It leaves the leadership to others for as long as it has an [obstacle](super::fitness::Obstacle).
    Yielding,
    /// It does nothing until the node starts again, or a new replica takes its place.
    Offline(Cause),
}

/// The reason why a replica is offline. Of two causes, the later one in this list is kept.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Cause {
    /// Its log directory has failed.
    DirectoryFailed,
    /// Its log keeps failing, for a reason that a restart may end.
    LogFailing,
    /// The volume ignores case, and another topic's directory has its name.
    NameTaken,
    /// The node has started without its log, which may have had records.
    Missing,
    /// Nothing shows that it ever had a log, but one may be in a directory that has failed.
    Unlocated,
    /// Only a copy of another replica's log can restore it.
    Unusable,
    /// Its log has a later leader epoch than the metadata.
    NewerThanMetadata,
}

impl Status {
    /// Whether the replica is offline because the node has not found its log.
    pub const fn lacks_log(self) -> bool {
        matches!(self, Self::Offline(Cause::Missing | Cause::Unlocated))
    }

    /// Whether the replica is offline with a log that will never open.
    pub(super) const fn has_unusable_log(self) -> bool {
        matches!(self, Self::Offline(Cause::Unusable | Cause::NewerThanMetadata))
    }
}

/// The reason for a report.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Occasion {
    /// The metadata may differ from the status.
    Comparison,
    /// The replica has stopped yielding. The metadata may not have the earlier report yet.
    Return,
    /// The replica must leave the in-sync set, because it yields or has damaged records.
    Resignation,
}

/// The facts that a report depends on, besides the status.
#[derive(Clone, Copy, Debug)]
pub(super) struct Facts {
    /// The replica's directory in the metadata.
    pub(super) named: Uuid,
    /// Whether that is a log directory of this node that works.
    pub(super) named_works: bool,
    /// The directory of the log, or of its copy in the last phase of a move; none if it has no id.
    pub(super) own: Option<Uuid>,
    /// Whether the log's directory works.
    pub(super) own_works: bool,
    /// Whether all log directories of the node work.
    pub(super) all_work: bool,
    /// The node's placeholder.
    pub(super) placeholder: Uuid,
    /// Whether the partition has no other replica.
    pub(super) is_alone: bool,
    /// Whether the replica is an eligible leader (KIP-966) while another one leads.
    pub(super) is_eligible_beside_leader: bool,
}

/// Returns the directory id to report for a replica, or `None` if the controller needs no report.
pub(super) fn report(status: Status, occasion: Occasion, facts: &Facts) -> Option<Uuid> {
    if let Status::Offline(cause) = status {
        if !must_report_loss(cause, facts) {
            return None;
        }
        return Some(offline_directory(cause, facts));
    }

    let wanted = wanted(status, facts.own, facts.placeholder);
    match occasion {
        Occasion::Comparison => wanted.filter(|wanted| *wanted != facts.named),
        Occasion::Return => wanted,
        Occasion::Resignation
            if status == Status::Yielding && !is_unknown_directory(facts.named) =>
        {
            wanted
        }
        // The controller acts only on a change. The next comparison reports the wanted directory again.
        Occasion::Resignation => Some(DIRECTORY_LOST),
    }
}

/// The directory for a replica that is online.
pub(super) fn wanted(status: Status, own: Option<Uuid>, placeholder: Uuid) -> Option<Uuid> {
    if status == Status::Yielding { Some(placeholder) } else { own }
}

/// The directory for an offline replica. Its log may never have been created, and then it must resume when its disks
/// are back.
fn offline_directory(cause: Cause, facts: &Facts) -> Uuid {
    match cause {
        Cause::Unlocated => facts.placeholder,
        Cause::DirectoryFailed | Cause::LogFailing if !facts.own_works => {
            facts.own.unwrap_or(DIRECTORY_LOST)
        }
        _ => DIRECTORY_LOST,
    }
}

/// Whether the controller has to act on an offline replica. It learns of failed directories by heartbeats.
fn must_report_loss(cause: Cause, facts: &Facts) -> bool {
    if facts.is_alone {
        return false;
    }

    let status = Status::Offline(cause);
    let is_permanent = status.has_unusable_log() || (status.lacks_log() && facts.all_work);
    // The first report takes the replica out of the in-sync set, perhaps into the eligible leaders, where it cannot be
    // replaced. So report again.
    if is_permanent && facts.is_eligible_beside_leader {
        return true;
    }

    let counts_as_working = is_reserved(&facts.named) || facts.named_works;
    // A placeholder would let the next start begin with an empty log.
    let hides_loss = is_unknown_directory(facts.named)
        && (is_permanent || (cause == Cause::LogFailing && facts.own_works));
    facts.named != DIRECTORY_LOST && (counts_as_working || hides_loss || status.has_unusable_log())
}

#[cfg(test)]
mod tests {
    use super::*;

    const OWN: Uuid = Uuid::from_bytes([7; 16]);
    const PLACEHOLDER: Uuid = Uuid::from_bytes(*b"vltava0123456789");
    const HEALTHY: Facts = Facts {
        named: OWN,
        named_works: true,
        own: Some(OWN),
        own_works: true,
        all_work: true,
        placeholder: PLACEHOLDER,
        is_alone: false,
        is_eligible_beside_leader: false,
    };
    const YIELDED: Facts = Facts { named: PLACEHOLDER, named_works: false, ..HEALTHY };
    const LOST: Facts = Facts { named: DIRECTORY_LOST, named_works: false, ..HEALTHY };

    #[test]
    fn a_replica_that_is_online_reports_its_directory_or_the_placeholder() {
        let table = [
            (Status::Serving, Occasion::Comparison, HEALTHY, None),
            (Status::Serving, Occasion::Comparison, YIELDED, Some(OWN)),
            (Status::Serving, Occasion::Comparison, LOST, Some(OWN)),
            (Status::Serving, Occasion::Return, HEALTHY, Some(OWN)),
            (Status::Serving, Occasion::Resignation, HEALTHY, Some(DIRECTORY_LOST)),
            (Status::Yielding, Occasion::Comparison, YIELDED, None),
            (Status::Yielding, Occasion::Comparison, LOST, Some(PLACEHOLDER)),
            (Status::Yielding, Occasion::Resignation, HEALTHY, Some(PLACEHOLDER)),
            (Status::Yielding, Occasion::Resignation, YIELDED, Some(DIRECTORY_LOST)),
        ];
        for (status, occasion, facts, expected) in table {
            assert_eq!(
                report(status, occasion, &facts),
                expected,
                "{status:?} {occasion:?} {facts:?}"
            );
        }
    }

    #[test]
    fn an_offline_replica_counts_as_lost_unless_a_failed_disk_may_have_its_log() {
        let failed = Facts { named_works: false, own_works: false, all_work: false, ..HEALTHY };
        let unassigned = Facts { named: Uuid::ZERO, ..failed };
        let eligible = Facts { is_eligible_beside_leader: true, ..LOST };
        let table = [
            (Cause::DirectoryFailed, failed, None),
            (Cause::DirectoryFailed, unassigned, Some(OWN)),
            (Cause::LogFailing, HEALTHY, Some(DIRECTORY_LOST)),
            (Cause::LogFailing, YIELDED, Some(DIRECTORY_LOST)),
            (Cause::LogFailing, eligible, None),
            (Cause::Missing, HEALTHY, Some(DIRECTORY_LOST)),
            (Cause::Missing, failed, None),
            (Cause::Missing, YIELDED, Some(DIRECTORY_LOST)),
            (Cause::Missing, eligible, Some(DIRECTORY_LOST)),
            (Cause::Unlocated, unassigned, Some(PLACEHOLDER)),
            (Cause::Unlocated, Facts { all_work: false, ..YIELDED }, None),
            (Cause::Unusable, failed, Some(DIRECTORY_LOST)),
            (Cause::Unusable, LOST, None),
            (Cause::Unusable, Facts { is_alone: true, ..HEALTHY }, None),
            (Cause::NewerThanMetadata, eligible, Some(DIRECTORY_LOST)),
        ];
        for (cause, facts, expected) in table {
            let reported = report(Status::Offline(cause), Occasion::Comparison, &facts);
            assert_eq!(reported, expected, "{cause:?} {facts:?}");
        }
    }
}
