//! Chooses the log directories of replicas: the one where the replica was found, else the one in the metadata, else the
//! preferred one, else the one with the fewest replicas. Pure.
//!
//! A partition may be in two log directories, if the node stopped while a copy replaced its log. The metadata decides
//! which one counts; the other is set aside.

use std::collections::HashMap;
use std::path::{Path, PathBuf};

use vltava_log::manager::Discovered;
use vltava_log::names::Directory;
use vltava_protocol::types::TopicPartition;

/// The size of one generation of [`PreferredDirs`].
const PREFERRED_MAX: usize = 10_000;

/// The log directories that AlterReplicaLogDirs has named for replicas before they exist. Some never will, so the older
/// generation is dropped when the newer is full.
#[derive(Debug, Default)]
pub(super) struct PreferredDirs {
    newer: HashMap<TopicPartition, usize>,
    older: HashMap<TopicPartition, usize>,
}

impl PreferredDirs {
    pub(super) fn insert(&mut self, name: TopicPartition, log_dir: usize) {
        if self.newer.len() >= PREFERRED_MAX {
            self.older = std::mem::take(&mut self.newer);
        }
        self.newer.insert(name, log_dir);
    }

    pub(super) fn take(&mut self, name: &TopicPartition) -> Option<usize> {
        let older = self.older.remove(name);
        self.newer.remove(name).or(older)
    }
}

/// The log directories of the node's replicas.
pub(super) struct Places {
    /// The log directories of the partitions that were found at the start.
    found: HashMap<TopicPartition, usize>,
    /// The second log directory of partitions that were found twice.
    doubles: Vec<(TopicPartition, usize)>,
    /// Unfinished copies that were found at the start: their log directories and paths.
    copies: HashMap<TopicPartition, (usize, PathBuf)>,
    /// The paths of unfinished future logs of offline replicas.
    kept: HashMap<TopicPartition, PathBuf>,
    /// The number of replicas in each log directory.
    counts: Vec<usize>,
}

impl Places {
    /// `dirs` log directories without partitions.
    pub(super) fn new(dirs: usize) -> Self {
        Self {
            found: HashMap::new(),
            doubles: Vec::new(),
            copies: HashMap::new(),
            kept: HashMap::new(),
            counts: vec![0; dirs],
        }
    }

    /// Records the partition directories found at startup, and returns those that should be removed.
    pub(super) fn record_discovered(&mut self, discovered: Vec<Discovered>) -> Vec<PathBuf> {
        let mut deleted = Vec::new();
        for directory in discovered {
            match directory.kind {
                Directory::Partition(name) if self.found.contains_key(&name) => {
                    self.doubles.push((name, directory.log_dir));
                }
                Directory::Partition(name) => {
                    self.found.insert(name, directory.log_dir);
                }
                Directory::Future(name) if self.copies.contains_key(&name) => {
                    deleted.push(directory.path);
                }
                Directory::Future(name) => {
                    self.copies.insert(name, (directory.log_dir, directory.path));
                }
                Directory::Deleted(_) => deleted.push(directory.path),
                _ => {}
            }
        }
        deleted
    }

    /// Whether the partition was found at the start.
    pub(super) fn has_found(&self, name: &TopicPartition) -> bool {
        self.found.contains_key(name)
    }

    /// The log directories in which the partition was found: one, as a rule.
    pub(super) fn found_in(&self, name: &TopicPartition) -> Vec<usize> {
        let doubles =
            self.doubles.iter().filter(|(double, _)| double == name).map(|(_, log_dir)| *log_dir);
        self.found.get(name).copied().into_iter().chain(doubles).collect()
    }

    /// Makes a stray of the directory that was found with this name, unless it is in `log_dir`.
    pub(super) fn disown(&mut self, name: &TopicPartition, log_dir: usize) {
        if self.found.get(name) != Some(&log_dir) {
            self.doubles.extend(self.found.remove_entry(name));
        }
    }

    /// Chooses the log directory of a replica, and counts the replica there. `wanted` is the one in the metadata;
    /// `pick` chooses by the number of replicas in each.
    pub(super) fn place(
        &mut self,
        name: &TopicPartition,
        wanted: Option<usize>,
        pick: impl FnOnce(&[usize]) -> Option<usize>,
    ) -> usize {
        // Of two directories with this name, the one in the metadata counts.
        let double = self
            .doubles
            .iter_mut()
            .find(|(double, log_dir)| double == name && wanted == Some(*log_dir));
        if let (Some((_, double)), Some(found)) = (double, self.found.get_mut(name)) {
            std::mem::swap(double, found);
        }

        let found = self.found.get(name).copied().or(wanted);
        let log_dir = found.or_else(|| pick(&self.counts)).unwrap_or(0);
        if let Some(count) = self.counts.get_mut(log_dir) {
            *count += 1;
        }
        log_dir
    }

    /// Removes a replica, and returns the path of the unfinished future log kept for it. A later replica of the same
    /// name may use another log directory.
    pub(super) fn forget(&mut self, name: &TopicPartition, log_dir: usize) -> Option<PathBuf> {
        self.found.remove(name);
        self.copies.remove(name);
        if let Some(count) = self.counts.get_mut(log_dir) {
            *count = count.saturating_sub(1);
        }
        self.kept.remove(name)
    }

    /// Keeps an offline replica's unfinished future log for the next start: it may be the only copy left. A replacement
    /// replica compacts different records, so it must never continue that future log.
    pub(super) fn keep_copy(&mut self, name: &TopicPartition, path: PathBuf) {
        self.kept.insert(name.clone(), path);
    }

    /// The path of the unfinished copy of a partition that was found at the start.
    pub(super) fn copy_path(&self, name: &TopicPartition) -> Option<&Path> {
        self.copies.get(name).map(|(_, path)| path.as_path())
    }

    /// Takes the unfinished copy of a partition: its log directory and path.
    pub(super) fn take_copy(&mut self, name: &TopicPartition) -> Option<(usize, PathBuf)> {
        self.copies.remove(name)
    }

    /// Takes all unfinished copies that are left.
    pub(super) fn take_copies(&mut self) -> impl Iterator<Item = (TopicPartition, PathBuf)> {
        self.copies.drain().map(|(name, (_, path))| (name, path))
    }

    /// Takes the partitions that are not assigned to this node, and the second directories of those that were found
    /// twice.
    pub(super) fn take_strays(
        &mut self,
        is_stray: impl Fn(&TopicPartition) -> bool,
    ) -> Vec<(TopicPartition, usize)> {
        let mut strays: Vec<_> = self.found.extract_if(|name, _| is_stray(name)).collect();
        strays.append(&mut self.doubles);
        strays
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn discovered(log_dir: usize, kind: Directory) -> Discovered {
        Discovered { log_dir, path: PathBuf::from(format!("/{log_dir}")), kind }
    }

    fn fewest(counts: &[usize]) -> Option<usize> {
        (0..counts.len()).min_by_key(|at| counts[*at])
    }

    #[test]
    fn the_newest_preferred_directories_are_kept_and_used_once() {
        let mut preferred = PreferredDirs::default();
        let name = |at| TopicPartition::new("t", at);
        (0..25_000).for_each(|at| preferred.insert(name(at), 1));
        preferred.insert(name(15_000), 2);
        let taken = [0, 14_999, 15_000, 15_000].map(|at| preferred.take(&name(at)));
        assert_eq!(taken, [None, Some(1), Some(2), None]);
    }

    #[test]
    fn found_logs_stay_and_new_ones_go_to_the_directory_with_fewest() {
        let name = |n| TopicPartition::new("t", n);
        let mut places = Places::new(2);
        assert!(
            places.record_discovered(vec![discovered(1, Directory::Partition(name(0)))]).is_empty()
        );
        let placed = |places: &mut Places, n, wanted| places.place(&name(n), wanted, fewest);
        assert_eq!(placed(&mut places, 0, Some(0)), 1);
        assert_eq!(placed(&mut places, 1, None), 0);
        assert_eq!(placed(&mut places, 2, Some(1)), 1);
        assert_eq!(placed(&mut places, 3, None), 0);
        places.forget(&name(0), 1);
        places.forget(&name(2), 1);
        assert_eq!(placed(&mut places, 0, None), 1);
    }

    #[test]
    fn of_two_directories_the_metadata_picks_one_and_the_other_is_a_stray() {
        let name = TopicPartition::new("t", 0);
        for wanted in 0..2 {
            let mut places = Places::new(2);
            let twice = (0..2).map(|at| discovered(at, Directory::Partition(name.clone())));
            places.record_discovered(twice.collect());
            assert_eq!(places.place(&name, Some(wanted), fewest), wanted);
            assert_eq!(places.take_strays(|_| false), [(name.clone(), 1 - wanted)]);
        }
    }

    #[test]
    fn a_copy_is_kept_as_long_as_its_replica() {
        let mut places = Places::new(2);
        let name = TopicPartition::new("t", 0);
        places.keep_copy(&name, PathBuf::from("/1"));
        assert_eq!(places.take_copies().count(), 0, "it is no stray");
        assert_eq!(places.forget(&name, 0), Some(PathBuf::from("/1")));
        assert_eq!(places.forget(&name, 0), None);
    }

    #[test]
    fn a_second_unfinished_copy_is_discarded() {
        let name = TopicPartition::new("t", 0);
        let mut places = Places::new(2);
        let twice = (0..2).map(|at| discovered(at, Directory::Future(name.clone())));
        assert_eq!(places.record_discovered(twice.collect()), [PathBuf::from("/1")]);
        assert_eq!(places.take_copy(&name), Some((0, PathBuf::from("/0"))));
        assert_eq!(places.take_copies().count(), 0);
    }
}
