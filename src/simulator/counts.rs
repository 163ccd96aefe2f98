//! Counts how often the events that a simulation is meant to exercise have really happened. A run without findings says
//! little if they have not.

use std::collections::BTreeMap;
use std::fmt;

/// A kind of event that a simulation counts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Event {
    PowerFailure,
    CrashInWrite,
    Rebalance,
    HungDisk,
    HandOver,
    SlowDisk,
    Delivery,
    Redelivery,
    Acceptance,
    LastDelivery,
    DeliveryByFormerLeader,
    ShareLeaderFailure,
    Move,
    MoveWithoutController,
    DeathInMove,
    DiskDeath,
    StartWithoutDisk,
    DiskReplacement,
    Commit,
    Abort,
    CompactedRecord,
    PowerFailureInCompaction,
    PowerFailureAfterCleanStart,
    Audit,
    Copy,
    LocalDeletion,
    StoreFault,
    Expiry,
    Reference,
    ForgetfulStore,
    LostObject,
    LostRecord,
    SavedRecord,
    Retention,
    Backup,
    IncrementalBackup,
    SlowBackup,
    FailedBackup,
    Restore,
    RestoredRecord,
    DiskCopy,
    OldCluster,
    OldDisk,
    Setting,
    NewBroker,
    BrokerLoss,
    HealerMove,
    KeptRecord,
    Blackout,
    ForcedElection,
    WrongClock,
    Refusals,
    RefusedFirstBatch,
    ErasedControllers,
    OldControllers,
    Strays,
    Stray,
    ServedRecord,
    RecordAside,
    DestroyedRecord,
    MirrorStart,
    Failback,
    Pause,
    LinkCut,
    RefusedWrite,
    GracefulStop,
    Failover,
    SourceDeath,
    FaultInChange,
    MirroredWrite,
    NamedLoss,
    NamedAbort,
    EqualLogs,
    OtherDefaults,
    OwnRetention,
    PauseBeyondRetention,
    FailbackWithHistory,
    ChangedSetting,
    MissedMarker,
    SourceRestore,
    ReusedEpoch,
    UncleanElection,
    FollowedLoss,
    FailedMirror,
    FailoverAfterLoss,
    Recovery,
    SetAside,
}

const TEXTS: [(Event, &str); 58] = [
    (Event::PowerFailure, "power failures"),
    (Event::HungDisk, "disks: hangs"),
    (Event::HandOver, "disks: leaderships moved away from a hung disk"),
    (Event::SlowDisk, "disks: slow periods"),
    (Event::Delivery, "share groups: records delivered"),
    (Event::Redelivery, "share groups: records delivered again"),
    (Event::Acceptance, "share groups: acceptances confirmed"),
    (Event::LastDelivery, "share groups: records at their delivery limit"),
    (Event::DeliveryByFormerLeader, "share groups: accepted records from a replaced leader"),
    (Event::ShareLeaderFailure, "share groups: targeted failures of leaders"),
    (Event::Move, "log directories: replicas moved"),
    (Event::MoveWithoutController, "log directories: nodes that began moves without a controller"),
    (Event::DeathInMove, "log directories: nodes that died in a move"),
    (Event::DiskDeath, "log directories: disks that died"),
    (Event::StartWithoutDisk, "log directories: starts without a disk"),
    (Event::DiskReplacement, "log directories: single disks replaced"),
    (Event::Commit, "compaction: transactions committed"),
    (Event::Abort, "compaction: transactions aborted"),
    (Event::CompactedRecord, "compaction: committed records removed"),
    (Event::PowerFailureInCompaction, "compaction: power failures during compaction"),
    (Event::PowerFailureAfterCleanStart, "compaction: power failures soon after a clean start"),
    (Event::Audit, "compaction: replicas checked directly"),
    (Event::Copy, "tiered storage: remote segments at the end"),
    (Event::LocalDeletion, "tiered storage: local log starts that moved past uploaded records"),
    (Event::StoreFault, "tiered storage: faults of the store"),
    (Event::Expiry, "tiered storage: records deleted by request"),
    (Event::Reference, "diskless topics: references in the logs at the end"),
    (Event::ForgetfulStore, "store: times that it answered 200 and kept nothing"),
    (Event::LostObject, "store: objects lost"),
    (Event::LostRecord, "store: records in these objects"),
    (Event::SavedRecord, "store: lost records that are in a backup"),
    (Event::Retention, "store: topics emptied by a short retention"),
    (Event::Backup, "backups: successful, and compared with the known records"),
    (Event::IncrementalBackup, "backups: incremental"),
    (Event::SlowBackup, "backups: begun with slow downloads and an empty cache"),
    (Event::FailedBackup, "backups: failed or killed"),
    (Event::Restore, "backups: restored into a new cluster"),
    (Event::RestoredRecord, "backups: records read back after a restore"),
    (Event::DiskCopy, "old disks: copies of all disks"),
    (Event::OldCluster, "old disks: clusters that ran from copies, with the same store"),
    (Event::OldDisk, "old disks: single nodes that started from copies"),
    (Event::Setting, "settings of topics and brokers changed"),
    (Event::NewBroker, "healer: brokers that joined"),
    (Event::BrokerLoss, "healer: brokers gone for good"),
    (Event::HealerMove, "healer: moves completed"),
    (Event::KeptRecord, "records not meant to be deleted, read back at the end"),
    (Event::Blackout, "disasters: power failures of all nodes"),
    (Event::ForcedElection, "disasters: forced elections"),
    (Event::WrongClock, "disasters: wrong clocks"),
    (Event::Refusals, "disasters: leaders that refused batches for a while"),
    (Event::RefusedFirstBatch, "disasters: first batches refused with others in flight"),
    (Event::ErasedControllers, "disasters: erased controllers"),
    (Event::OldControllers, "disasters: controllers with old metadata"),
    (Event::Strays, "disasters: starts without the metadata"),
    (Event::Stray, "disasters: logs that became strays"),
    (Event::ServedRecord, "disasters: delivered records that are served"),
    (Event::RecordAside, "disasters: delivered records that are set aside and reported"),
    (Event::DestroyedRecord, "disasters: delivered records that no disk had any more"),
];

/// The events that runs with two clusters report, each with its label.
const MIRROR_TEXTS: [(Event, &str); 28] = [
    (Event::PowerFailure, "power failures"),
    (Event::MirrorStart, "mirrors started"),
    (Event::Failback, "mirrors started for a failback"),
    (Event::Pause, "pauses"),
    (Event::LinkCut, "links cut"),
    (Event::RefusedWrite, "writes refused by a mirrored topic"),
    (Event::GracefulStop, "graceful stops"),
    (Event::Failover, "failovers"),
    (Event::SourceDeath, "deaths of the whole source"),
    (Event::FaultInChange, "faults during a start or a stop"),
    (Event::MirroredWrite, "records acknowledged"),
    (Event::NamedLoss, "acknowledged records lost beyond a stop"),
    (Event::NamedAbort, "transactions aborted by a stop"),
    (Event::EqualLogs, "partitions with equal bytes in both clusters at the end"),
    (Event::OtherDefaults, "pairs of clusters with different default retentions"),
    (Event::OwnRetention, "of them with a mirror that excludes retention.*"),
    (Event::PauseBeyondRetention, "mirrors that stood still beyond the source's retention"),
    (Event::FailbackWithHistory, "failbacks to a cluster with more history"),
    (Event::ChangedSetting, "settings of topics and links changed"),
    (Event::MissedMarker, "abort markers and tombstones compacted before the mirror read them"),
    (Event::SourceRestore, "sources started from old copies of their disks"),
    (Event::ReusedEpoch, "partitions that grew to the mirror's end in the same leader epoch"),
    (Event::UncleanElection, "unclean elections at the source"),
    (Event::FollowedLoss, "losses that a link followed by its setting"),
    (Event::FailedMirror, "losses at which the mirror failed"),
    (Event::FailoverAfterLoss, "of them followed by a failover"),
    (Event::Recovery, "recoveries with truncation"),
    (Event::SetAside, "records found only where a mirror set them aside"),
];

/// The counts of one run, or of many. Displayed with one line for each kind of event.
#[derive(Clone, Debug, Default)]
pub struct Counts(BTreeMap<Event, u64>);

impl Counts {
    /// Adds the counts of another run.
    pub fn add(&mut self, other: &Self) {
        other.0.iter().for_each(|(event, times)| self.count(*event, *times));
    }

    pub(super) fn count(&mut self, event: Event, times: u64) {
        *self.0.entry(event).or_default() += times;
    }

    pub(super) fn of(&self, event: Event) -> u64 {
        self.0.get(&event).copied().unwrap_or(0)
    }
}

impl fmt::Display for Counts {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let texts = if self.of(Event::MirrorStart) > 0 { &MIRROR_TEXTS[..] } else { &TEXTS[..] };
        texts.iter().try_for_each(|(event, text)| writeln!(f, "{:>9} {text}", self.of(*event)))
    }
}
