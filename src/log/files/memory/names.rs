//! The names of the files in memory: the present ones, and the unsynced changes in order. Knows nothing about contents.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

/// What a path stands for: a directory, or the file with this node id.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Name {
    Dir,
    File(u64),
}

/// An unsynced change to a directory entry.
#[derive(Clone, Debug)]
pub(super) enum NameChange {
    Put(PathBuf, Name),
    Move(PathBuf, PathBuf),
    Remove(PathBuf),
}

/// Simulates a sync of the directory `dir`: applies those of the unsynced `name_changes` that are
/// in `dir` to the `durable` names. Returns the other changes, which a power loss may still undo.
pub(super) fn sync(
    durable: &mut BTreeMap<PathBuf, Name>,
    name_changes: Vec<NameChange>,
    dir: &Path,
) -> Vec<NameChange> {
    let synced = find_synced(&name_changes, dir);
    let mut pending = Vec::new();
    for (mut name_change, is_synced) in name_changes.into_iter().zip(synced) {
        if !is_synced {
            pending.push(name_change);
            continue;
        }

        // This change becomes durable before earlier ones that stay pending. Either may be the
        // rename of a directory in the other's path. So swap it with each pending change, from last
        // to first, and rewrite the paths of both for their new order.
        let mut adjusted = Vec::with_capacity(pending.len());
        for earlier in pending.into_iter().rev() {
            let reordered = name_change.moved_before(&earlier);
            adjusted.extend(earlier.moved_after(&name_change));
            name_change = reordered;
        }
        adjusted.reverse();
        pending = adjusted;
        apply(durable, &name_change);
    }
    pending
}

/// Which of the changes a sync of the directory `dir` makes durable: those in it, by the name that it had at the time.
fn find_synced(name_changes: &[NameChange], dir: &Path) -> Vec<bool> {
    let mut dir = dir;
    let mut synced = vec![false; name_changes.len()];
    for (name_change, synced) in name_changes.iter().zip(&mut synced).rev() {
        match name_change {
            NameChange::Move(from, to) if to == dir => dir = from,
            name_change => *synced = name_change.touches(dir),
        }
    }
    synced
}

/// Applies one change to a set of names.
pub(super) fn apply(names: &mut BTreeMap<PathBuf, Name>, name_change: &NameChange) {
    match name_change {
        NameChange::Put(path, name) => {
            names.insert(path.clone(), *name);
        }
        NameChange::Move(from, to) => rename_all(names, from, to),
        NameChange::Remove(path) => {
            remove_all(names, path);
        }
    }
}

impl NameChange {
    /// Whether this changes an entry of the directory `dir`.
    fn touches(&self, dir: &Path) -> bool {
        let inside = |path: &PathBuf| path.parent() == Some(dir);
        match self {
            Self::Put(path, _) | Self::Remove(path) => inside(path),
            Self::Move(from, to) => inside(from) || inside(to),
        }
    }

    /// This change, with its paths adjusted to run before `earlier`.
    fn moved_before(&self, earlier: &Self) -> Self {
        match earlier {
            Self::Move(from, to) => self.with_paths(|path| moved(path, to, from)),
            Self::Put(..) | Self::Remove(_) => self.clone(),
        }
    }

    /// This change, with its paths adjusted to run after `later`. None if it then has no effect.
    fn moved_after(self, later: &Self) -> Option<Self> {
        let removed = match later {
            Self::Put(..) => return Some(self),
            Self::Move(from, to) => return Some(self.with_paths(|path| moved(path, from, to))),
            Self::Remove(removed) => removed,
        };
        match self {
            Self::Put(path, _) | Self::Remove(path) if path.starts_with(removed) => None,
            Self::Move(from, to) if to.starts_with(removed) => {
                (!from.starts_with(removed)).then_some(Self::Remove(from))
            }
            other => Some(other),
        }
    }

    fn with_paths(&self, change: impl Fn(&Path) -> PathBuf) -> Self {
        match self {
            Self::Put(path, name) => Self::Put(change(path), *name),
            Self::Move(from, to) => Self::Move(change(from), change(to)),
            Self::Remove(path) => Self::Remove(change(path)),
        }
    }
}

/// The name of `path` after `from` was renamed to `to`.
fn moved(path: &Path, from: &Path, to: &Path) -> PathBuf {
    match path.strip_prefix(from) {
        Ok(rest) if rest.as_os_str().is_empty() => to.to_owned(),
        Ok(rest) => to.join(rest),
        Err(_) => path.to_owned(),
    }
}

fn rename_all(names: &mut BTreeMap<PathBuf, Name>, from: &Path, to: &Path) {
    for (path, name) in remove_all(names, from) {
        names.insert(moved(&path, from, to), name);
    }
}

/// Removes `top` and all below it, and returns them.
fn remove_all(names: &mut BTreeMap<PathBuf, Name>, top: &Path) -> Vec<(PathBuf, Name)> {
    let inside: Vec<_> = within(names, top).map(|(path, _)| path.clone()).collect();
    inside.iter().filter_map(|path| names.remove_entry(path)).collect()
}

/// `top` and all below it.
pub(super) fn within<'a>(
    names: &'a BTreeMap<PathBuf, Name>,
    top: &'a Path,
) -> impl Iterator<Item = (&'a PathBuf, &'a Name)> {
    names.range(top.to_owned()..).take_while(move |(path, _)| path.starts_with(top))
}
