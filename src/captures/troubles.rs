//! Remembers from one session to the next which tables are in trouble, and when their snapshots are
//! tried again. Pure. `session/troubles.rs` decides what becomes of their changes.

use std::collections::BTreeMap;

use tokio::time::Instant;

use crate::postgres::Oid;
use vltava_protocol::backoff::Backoff;

/// The pauses between the attempts to read a table. A lock is always given the shortest.
const BACKOFF: Backoff = Backoff::new(5_000, 60_000);

#[derive(Default)]
pub(crate) struct Troubles {
    /// Why rows of each table are missing from its topic.
    pub(crate) reasons: BTreeMap<Oid, String>,
    /// The tables that could not be read, with the time of the next attempt.
    put_off: BTreeMap<Oid, (Instant, Backoff)>,
    /// Whether a topic has refused a record for its size, so that the next session must measure each.
    pub(crate) has_refused_size: bool,
}

impl Troubles {
    /// Puts the snapshot of a table off. A `reason` is given unless the trouble passes by itself.
    pub(crate) fn put_off(&mut self, oid: Oid, reason: Option<String>, now: Instant) {
        let (due_at, backoff) = self.put_off.entry(oid).or_insert((now, BACKOFF));
        if reason.is_none() {
            backoff.reset();
        }
        *due_at = now + backoff.next_delay();
        self.reasons.extend(reason.map(|reason| (oid, reason)));
    }

    /// Notes that rows of a table have been read. `is_first` says whether its snapshot begins with them.
    pub(crate) fn note_reading(&mut self, oid: Oid, is_first: bool) {
        if self.put_off.remove(&oid).is_some() || is_first {
            self.reasons.remove(&oid);
        }
    }

    /// Notes that a table has been read in one piece. The reason stays for the rows that were left out.
    pub(crate) fn note_whole(&mut self, oid: Oid) {
        self.put_off.remove(&oid);
    }

    /// Whether the snapshot of a table waits for somebody to remove its trouble.
    pub(crate) fn is_stuck(&self, oid: Oid) -> bool {
        self.put_off.contains_key(&oid) && self.reasons.contains_key(&oid)
    }

    /// Which of the `unread` tables is read next, and from when on. One that was put off comes after
    /// all others, since each attempt at it may take long.
    pub(crate) fn next_to_read(
        &self,
        unread: impl IntoIterator<Item = Oid>,
        now: Instant,
    ) -> Option<(Oid, Instant)> {
        let mut next: Option<(Oid, Instant)> = None;
        for oid in unread {
            let Some(&(due_at, _)) = self.put_off.get(&oid) else { return Some((oid, now)) };
            if next.is_none_or(|(_, earliest)| due_at < earliest) {
                next = Some((oid, due_at));
            }
        }
        next
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn a_table_that_cannot_be_read_lets_the_others_pass() {
        let now = Instant::now();
        let mut troubles = Troubles::default();
        for _ in 0..2 {
            troubles.put_off(1, Some("why".to_owned()), now);
        }
        let later = now + Duration::from_secs(100);
        assert_eq!(troubles.next_to_read([1, 2], later), Some((2, later)));
        assert_eq!(troubles.next_to_read([1], now), Some((1, now + Duration::from_secs(10))));
        assert!(troubles.is_stuck(1));

        troubles.note_reading(1, false);
        assert_eq!(troubles.next_to_read([1, 2], now), Some((1, now)));
        assert!(troubles.reasons.is_empty());
    }
}
