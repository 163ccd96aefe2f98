//! Decides which folders of kept records must be removed. Pure.
//!
//! A node keeps records that were cut or deleted from a log in a folder for a while, so that they
//! can be recovered. [`Kind`] has the reasons. A folder for `vltava undo` has a *note*, a small
//! file that describes the deletion.

use super::{KEPT_MS, Kept, Kind};
use crate::undo;
use vltava_protocol::types::Millis;

/// The bounds for the folders of one log directory.
#[derive(Clone, Copy, Debug)]
pub struct Bounds {
    /// The current time; none while nothing may expire.
    pub now: Option<Millis>,
    /// `log.aside.retention.ms`.
    pub retention_ms: Millis,
    /// `log.aside.reserved.bytes`.
    pub reserved_bytes: u64,
    /// Whether the disk is nearly full.
    pub is_short: bool,
    /// Whether the disk takes no records.
    pub is_full: bool,
    /// `undo.window.ms`.
    pub window_ms: Millis,
    /// The bytes that the folders for undo must free on the disk.
    pub lacking_bytes: u64,
}

/// The part of a folder that must go.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Share {
    /// The whole folder.
    All,
    /// The folder's oldest segments, with at least this many bytes.
    Oldest(u64),
}

impl Bounds {
    /// Returns those of `folders` that must be removed now, each with the part that must go.
    ///
    /// 1. Folders that have expired.
    /// 2. Folders for undo, the oldest first, until the room that the disk lacks (`lacking_bytes`)
    ///    is freed.
    /// 3. If nothing else is due and the disk is full: the largest [`Kind::Aside`] folder. Its
    ///    records were cut from a log although they may have been committed, so it goes only if all
    ///    such folders together exceed `reserved_bytes` (`log.aside.reserved.bytes`).
    pub fn exceeded<'a>(&self, folders: &'a [Kept]) -> Vec<(&'a Kept, Share)> {
        let (expired, unexpired): (Vec<_>, Vec<_>) =
            folders.iter().partition(|folder| self.has_expired(folder));
        let freed: u64 = expired.iter().map(|folder| folder.bytes).sum();
        let mut due = Vec::from_iter(expired.into_iter().map(|folder| (folder, Share::All)));

        let lacking_bytes = self.lacking_bytes.saturating_sub(freed);
        due.extend(undo::oldest_for_room(unexpired, lacking_bytes, self.is_full));

        let aside = folders.iter().filter(|folder| folder.kind == Kind::Aside);
        if due.is_empty()
            && self.is_full
            && aside.clone().map(|folder| folder.bytes).sum::<u64>() > self.reserved_bytes
            && let Some(largest) = aside.max_by_key(|folder| folder.bytes)
        {
            due.push((largest, Share::All));
        }
        due
    }

    /// Whether a folder must go as a whole: by its age, or, for an uncommitted tail, as soon as the
    /// disk is short of room.
    fn has_expired(&self, folder: &Kept) -> bool {
        match folder.kind {
            Kind::Aside => self.is_older(folder, self.retention_ms),
            Kind::Tail => {
                self.is_short
                    || self.is_full
                    || self.is_older(folder, KEPT_MS)
                    || self.is_older(folder, self.retention_ms)
            }
            Kind::Undo => {
                let delay_ms = folder.whole.as_ref().map_or(0, |whole| whole.delay_ms);
                self.is_older(folder, delay_ms.max(self.window_ms))
            }
            Kind::Mirror => self.is_older(folder, KEPT_MS),
            Kind::Damaged | Kind::Stray => false,
        }
    }

    /// Whether a folder is older than `limit_ms`. A negative limit is never reached.
    fn is_older(&self, folder: &Kept, limit_ms: Millis) -> bool {
        limit_ms >= 0 && self.now.is_some_and(|now| now.saturating_sub(folder.since) > limit_ms)
    }
}

#[cfg(test)]
mod tests {
    use std::path::PathBuf;

    use super::*;
    use vltava_protocol::types::TopicPartition;

    #[test]
    fn committed_records_go_only_when_they_are_old_or_fill_the_disk() {
        let kept = |kind, bytes| Kept {
            kind,
            bytes,
            log_dir: 0,
            path: PathBuf::new(),
            partition: TopicPartition::new("t", 0),
            topic_id: None,
            since: 0,
            whole: None,
            is_unreadable: false,
        };
        let all = [
            kept(Kind::Tail, 1),
            kept(Kind::Aside, 2),
            kept(Kind::Aside, 30),
            kept(Kind::Stray, 400),
        ];
        let gone = |bounds: Bounds, all| {
            Vec::from_iter(bounds.exceeded(all).iter().map(|(one, _)| one.bytes))
        };
        let usual = Bounds {
            now: Some(1),
            retention_ms: 7 * KEPT_MS,
            reserved_bytes: 10,
            is_short: false,
            is_full: false,
            window_ms: 5,
            lacking_bytes: 0,
        };
        assert!(
            gone(usual, &all).is_empty()
                && gone(Bounds { now: None, retention_ms: 0, ..usual }, &all).is_empty()
        );
        assert_eq!(gone(Bounds { now: Some(2 * KEPT_MS), ..usual }, &all), [1]);
        assert_eq!(gone(Bounds { now: Some(8 * KEPT_MS), ..usual }, &all), [1, 2, 30]);
        assert_eq!(gone(Bounds { now: Some(8 * KEPT_MS), retention_ms: -1, ..usual }, &all), [1]);
        assert!(gone(Bounds { is_short: true, ..usual }, &all[1..]).is_empty());
        let deleted = [(0, 7), (-2, 8), (-1, 9), (-3, 0)]
            .map(|(since, bytes)| Kept { since, ..kept(Kind::Undo, bytes) });
        assert_eq!(gone(Bounds { now: Some(4), ..usual }, &deleted), [8, 0]);
        assert_eq!(gone(Bounds { lacking_bytes: 9, ..usual }, &deleted), [8, 9]);
        let shares = Bounds { lacking_bytes: 9, ..usual }
            .exceeded(&deleted)
            .into_iter()
            .map(|(_, share)| share);
        assert_eq!(Vec::from_iter(shares), [Share::Oldest(8), Share::Oldest(1)]);
        let unreadable = [Kept { is_unreadable: true, ..kept(Kind::Undo, 5) }];
        let short = Bounds { is_short: true, lacking_bytes: 9, ..usual };
        assert!(gone(short, &unreadable).is_empty());
        assert_eq!(gone(Bounds { is_full: true, ..short }, &unreadable), [5]);
        let cut = [kept(Kind::Mirror, 6)];
        assert!(gone(Bounds { now: Some(KEPT_MS), is_full: true, ..usual }, &cut).is_empty());
        assert_eq!(gone(Bounds { now: Some(KEPT_MS + 1), ..usual }, &cut), [6]);
        let full = Bounds { is_full: true, ..usual };
        assert_eq!(
            [gone(full, &all), gone(full, &all[1..]), gone(full, &all[1..2])],
            [vec![1], vec![30], vec![]]
        );
    }
}
