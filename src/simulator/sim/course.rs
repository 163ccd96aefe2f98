//! The course of a run, drawn from its seed: which features the cluster uses, and the kinds of its steps.

use super::counts::Counts;
use crate::random::Random;

/// The parts of a run that only some seeds have, so that a run stays cheap.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Features {
    /// A share group reads some topics.
    pub(super) share_group: bool,
    /// Each node has two log directories, and replicas move between them.
    pub(super) directories: bool,
    /// Transactions write to a compacted topic.
    pub(super) compaction: bool,
    /// Some batches are so large that segments fill, and messages come in pieces.
    pub(super) large_batches: bool,
    /// Some topics are tiered, and keep little on the disks.
    pub(super) tiering: bool,
}

/// A kind of step. [`World::step`](super::world::World::step) names the function of each.
#[derive(Clone, Copy, Debug)]
pub(super) enum Step {
    Wait,
    Flap,
    StrandController,
    RestartJoining,
    KillElectorate,
    Revive,
    Kill,
    Stop,
    LosePower,
    Cut,
    SlowDown,
    Mend,
    FailCall,
    Wipe,
    FillDisk,
    Rot,
    SetClock,
    FailShareLeader,
    MoveWithoutController,
    DieInMove,
    KillDisk,
    StartWithoutDisk,
    ReturnDisks,
    LosePowerInCompaction,
    LosePowerAfterCleanStart,
    UpsetStore,
}

/// The steps of every run, with their weights.
const COMMON: [(Step, usize); 17] = [
    (Step::Wait, 25),
    (Step::Flap, 1),
    (Step::StrandController, 1),
    (Step::RestartJoining, 2),
    (Step::KillElectorate, 1),
    (Step::Revive, 18),
    (Step::Kill, 10),
    (Step::Stop, 4),
    (Step::LosePower, 9),
    (Step::Cut, 9),
    (Step::SlowDown, 6),
    (Step::Mend, 6),
    (Step::FailCall, 3),
    (Step::Wipe, 2),
    (Step::FillDisk, 1),
    (Step::Rot, 1),
    (Step::SetClock, 1),
];
const WITH_SHARE_GROUP: [(Step, usize); 1] = [(Step::FailShareLeader, 3)];
const WITH_DIRECTORIES: [(Step, usize); 5] = [
    (Step::MoveWithoutController, 3),
    (Step::DieInMove, 3),
    (Step::KillDisk, 2),
    (Step::StartWithoutDisk, 2),
    (Step::ReturnDisks, 12),
];
const WITH_COMPACTION: [(Step, usize); 2] =
    [(Step::LosePowerInCompaction, 3), (Step::LosePowerAfterCleanStart, 2)];
const WITH_TIERING: [(Step, usize); 1] = [(Step::UpsetStore, 6)];

/// Gives the next step, and knows what has happened so far. None ends the faults.
pub(super) type Steps = Box<dyn FnMut(&Counts) -> Option<Step> + Send>;

/// See the module.
pub(super) struct Course {
    pub(super) features: Features,
    pub(super) steps: Steps,
}

impl Course {
    /// The course of a seed. Each feature is in a third of them.
    pub(super) fn draw(seed: u64, steps: usize) -> Self {
        // The world draws from the seed itself.
        let mut random = Random::new(!seed);
        let mut has = || random.below(3) == 0;
        let features = Features {
            share_group: has(),
            directories: has(),
            compaction: has(),
            large_batches: has(),
            tiering: has(),
        };
        let weighted = COMMON
            .iter()
            .chain(WITH_SHARE_GROUP.iter().filter(|_| features.share_group))
            .chain(WITH_DIRECTORIES.iter().filter(|_| features.directories))
            .chain(WITH_COMPACTION.iter().filter(|_| features.compaction))
            .chain(WITH_TIERING.iter().filter(|_| features.tiering));
        let lots: Vec<Step> =
            weighted.flat_map(|(step, weight)| std::iter::repeat_n(*step, *weight)).collect();
        let mut steps = (0..steps).map(move |_| *random.one(&lots));
        Self { features, steps: Box::new(move |_| steps.next()) }
    }
}
