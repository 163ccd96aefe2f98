//! Schedules the regular work on logs: retention, expiry of producers, syncs, checkpoints. Pure.
//!
//! Kafka's keys and their defaults: `log.retention.check.interval.ms` 5 min, `producer.id.expiration.check.interval.ms`
//! 10 min, `log.flush.scheduler.interval.ms` never, `log.flush.offset.checkpoint.interval.ms` and
//! `log.flush.start.offset.checkpoint.interval.ms` 1 min, `replica.high.watermark.checkpoint.interval.ms` 5 s.

use std::collections::BTreeMap;

use vltava_config::Config;
use vltava_protocol::types::Millis;

/// How often closed segments are synced.
const SEALED_INTERVAL_MS: Millis = 5_000;

/// How often the master keys are checked for changes, if there are any.
const MASTER_KEYS_INTERVAL_MS: Millis = 1_000;

/// A kind of regular work.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Task {
    /// Delete old segments, and those beyond the size limit.
    Retention,
    /// Remove producers that have not written for long.
    Producers,
    /// Sync logs whose `flush.ms` has passed.
    Flush,
    /// Sync closed segments, so that the next start need not check them.
    Sealed,
    /// Write the checkpoint of recovery points.
    RecoveryPoints,
    /// Write the checkpoint of log start offsets.
    StartOffsets,
    /// Write the checkpoint of high watermarks.
    HighWatermarks,
    /// Check whether the master keys have changed.
    MasterKeys,
    /// In full log directories: delete all that may be deleted, and remove the files at once. Not on the schedule.
    Room,
}

impl Task {
    const ALL: [Self; 8] = [
        Self::Retention,
        Self::Producers,
        Self::Flush,
        Self::Sealed,
        Self::RecoveryPoints,
        Self::StartOffsets,
        Self::HighWatermarks,
        Self::MasterKeys,
    ];

    /// The task's name in the node's status.
    pub(super) const fn name(self) -> &'static str {
        match self {
            Self::Retention => "retention",
            Self::Producers => "expiry of producers",
            Self::Flush => "syncs after flush.ms",
            Self::Sealed => "syncs of closed segments",
            Self::RecoveryPoints => "checkpoint of recovery points",
            Self::StartOffsets => "checkpoint of start offsets",
            Self::HighWatermarks => "checkpoint of high watermarks",
            Self::MasterKeys => "master keys",
            Self::Room => "room in full log directories",
        }
    }

    fn interval_ms(self, config: &Config) -> Millis {
        let interval_ms = match self {
            Self::Retention => config.log_retention_check_interval_ms(),
            Self::Producers => Millis::from(config.producer_id_expiration_check_interval_ms()),
            Self::Flush => config.log_flush_scheduler_interval_ms(),
            Self::Sealed => SEALED_INTERVAL_MS,
            Self::RecoveryPoints => Millis::from(config.log_flush_offset_checkpoint_interval_ms()),
            Self::StartOffsets => {
                Millis::from(config.log_flush_start_offset_checkpoint_interval_ms())
            }
            Self::HighWatermarks => config.replica_high_watermark_checkpoint_interval_ms(),
            Self::MasterKeys if config.encryption_keys_location().is_empty() => Millis::MAX,
            Self::MasterKeys => MASTER_KEYS_INTERVAL_MS,
            Self::Room => Millis::MAX,
        };
        interval_ms.max(1)
    }

    /// The delay before the first time, in ms. As in Kafka, most work waits until the node has started.
    fn first_ms(self, config: &Config) -> Millis {
        match self {
            Self::Producers | Self::Sealed | Self::HighWatermarks | Self::MasterKeys => {
                self.interval_ms(config)
            }
            _ => config.log_initial_task_delay_ms(),
        }
    }
}

/// The next time of each kind of work.
#[derive(Debug)]
pub(super) struct Schedule {
    /// The next due time of each task.
    due: BTreeMap<Task, Millis>,
}

impl Schedule {
    /// A schedule that starts at `now`.
    pub(super) fn new(config: &Config, now: Millis) -> Self {
        let first = |task: Task| (task, now.saturating_add(task.first_ms(config)));
        Self { due: Task::ALL.into_iter().map(first).collect() }
    }

    /// The tasks due at `now`. Each is rescheduled for one interval after `now`, even if this run was late.
    pub(super) fn take(&mut self, config: &Config, now: Millis) -> Vec<Task> {
        let mut taken = Vec::new();
        for (task, due) in &mut self.due {
            if *due <= now {
                *due = now.saturating_add(task.interval_ms(config));
                taken.push(*task);
            }
        }
        taken
    }

    /// The time of the next work.
    pub(super) fn next(&self) -> Millis {
        self.due.values().copied().min().unwrap_or(Millis::MAX)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tasks_run_at_their_intervals_and_not_during_startup() {
        let config = Config::combined([("log.retention.check.interval.ms", "100000")]);
        let mut schedule = Schedule::new(&config, 0);
        let mut done: BTreeMap<Task, Vec<Millis>> = BTreeMap::new();
        let mut now = 0;
        while now <= 240_000 {
            let taken = schedule.take(&config, now);
            taken.into_iter().for_each(|task| done.entry(task).or_default().push(now));
            now = schedule.next();
        }
        assert_eq!(done[&Task::Retention], [30_000, 130_000, 230_000]);
        assert_eq!(done[&Task::RecoveryPoints], [30_000, 90_000, 150_000, 210_000]);
        assert_eq!(done[&Task::HighWatermarks].len(), 48);
        // The flush scheduler only runs if its interval is set.
        assert_eq!(done[&Task::Flush], [30_000]);
        assert!(!done.contains_key(&Task::Producers));
        // After a jump of the clock, missed rounds are not made up for.
        let late = schedule.take(&config, 10_000_000);
        assert_eq!(late.len(), 6);
        assert!(schedule.take(&config, 10_000_000).is_empty());
    }
}
