//! Looks after the records that this node keeps outside of its logs ([`vltava_log::kept`]): notices folders that an
//! operator has removed, and removes those that are back in their log, or beyond their bounds.

use std::collections::HashMap;
use std::path::PathBuf;
use std::sync::Arc;

use parking_lot::Mutex;

use super::manager_actor::ManagerSpec;
use vltava_log::kept::{Bounds, Kept, Kind};

/// A disk with less free space than this, in percent, is nearly full.
const FREE_MIN: u64 = 15;

/// The regular review of all folders.
pub(super) struct Review {
    spec: ManagerSpec,
    /// For each log directory, how many reviews have found each folder's replica in sync. Locked while one runs.
    rounds: Vec<Mutex<HashMap<PathBuf, u32>>>,
}

impl Review {
    pub(super) fn new(spec: &ManagerSpec) -> Arc<Self> {
        let rounds = spec.logs.dirs().iter().map(|_| Mutex::default()).collect();
        Arc::new(Self { spec: spec.clone(), rounds })
    }

    /// Starts a review in the background, in each log directory that has folders.
    pub(super) fn begin(self: &Arc<Self>) {
        let mut all = self.spec.logs.kept();
        for (log_dir, device) in self.spec.logs.devices().iter().cloned().enumerate() {
            let own: Vec<_> = all.extract_if(.., |kept| kept.log_dir == log_dir).collect();
            if !own.is_empty() && self.spec.logs.is_working(log_dir) {
                let review = self.clone();
                actix_rt::spawn(async move { device.run(move || review.run(log_dir, own)).await });
            }
        }
    }

    fn run(&self, log_dir: usize, mut all: Vec<Kept>) {
        let Some(mut rounds) = self.rounds[log_dir].try_lock() else { return };
        // One failover may leave thousands of tails, and nobody waits for their report to end.
        all.retain(|kept| kept.kind == Kind::Tail || self.spec.logs.confirm_kept(kept));
        let before = std::mem::take(&mut *rounds);
        for kept in all.iter().filter(|kept| kept.kind == Kind::Aside) {
            let found = self.spec.table.find(&kept.partition);
            let Some(replica) = found.filter(|one| one.may_be_elected()) else { continue };
            let round = before.get(&kept.path).map_or(1, |round| round + 1);
            rounds.insert(kept.path.clone(), round);
            let (files, is_compacted) = (&**self.spec.logs.files(), replica.settings().log.compact);
            // A comparison reads the whole folder, so it is repeated less and less often.
            if let Some(view) = replica.open_view().filter(|_| round.is_power_of_two())
                && kept.is_back_in(files, &view, is_compacted).unwrap_or(false)
            {
                self.remove(kept, "the log has them again");
            }
        }
        for kept in self.bounds(log_dir).exceeded(&all) {
            self.remove(kept, "log.aside.retention.ms has passed, or the disk is full");
        }
    }

    fn bounds(&self, log_dir: usize) -> Bounds {
        let ManagerSpec { logs, table, clock, .. } = &self.spec;
        let (config, deletions) = (self.spec.config.load(), table.deletions());
        let volume = logs.files().volume(logs.dirs()[log_dir].path());
        Bounds {
            now: deletions.expiry_time(clock),
            retention_ms: config.log_aside_retention_ms(),
            reserved_bytes: u64::try_from(config.log_aside_reserved_bytes()).unwrap_or(u64::MAX),
            is_short: !deletions.is_paused()
                && volume.is_some_and(|it| it.free < it.total / 100 * FREE_MIN),
            is_full: logs.is_full(log_dir),
        }
    }

    fn remove(&self, kept: &Kept, why: &str) {
        let folder = kept.path.display();
        match self.spec.logs.remove_kept(kept) {
            Err(error) => {
                tracing::warn!(%folder, %error, "cannot remove records that were set aside")
            }
            Ok(()) if kept.kind == Kind::Aside => {
                tracing::warn!(%folder, bytes = kept.bytes, why, "removed records that were set aside");
            }
            Ok(()) => {}
        }
    }
}
