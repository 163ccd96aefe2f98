//! Keeps the capture from passing for a synchronous standby, and reports the standbys that it waits for.
//!
//! With `synchronous_standby_names='*'`, each reader of the log counts. Confirming the slot would then tell
//! an application that a second server has its commit. So the slot is confirmed only up to commits that
//! no longer wait: those before a position, once all transactions have ended that ran at that time.

use std::cell::Cell;
use std::collections::BTreeSet;
use std::time::Duration;

use tokio::time::Instant;

use super::Session;
use crate::failure::Result;
use crate::postgres::Lsn;

const INTERVAL: Duration = Duration::from_secs(1);

pub(super) struct Standbys<'a> {
    due_at: Instant,
    /// How far the slot may be confirmed; `None` if the capture does not count as a standby.
    limit: &'a Cell<Option<Lsn>>,
    /// The next limit, and the transactions that must end first.
    next: Option<(Lsn, BTreeSet<String>)>,
}

impl<'a> Standbys<'a> {
    pub(super) fn new(limit: &'a Cell<Option<Lsn>>) -> Self {
        Self { due_at: Instant::now(), limit, next: None }
    }

    /// Notes the transactions that are `running`, after the stream has come to `lsn`.
    fn follow(&mut self, lsn: Lsn, running: BTreeSet<String>) {
        let mut limit = self.limit.get().unwrap_or(0);
        if let Some((next, _)) = self.next.take_if(|(_, awaited)| awaited.is_disjoint(&running)) {
            limit = next;
        }
        if running.is_empty() {
            limit = lsn;
        }
        self.limit.set(Some(limit));
        self.next.get_or_insert((lsn, running));
    }
}

impl Session<'_> {
    /// Looks at the database's settings for standbys, if that is due.
    pub(super) async fn watch_standbys(&mut self) -> Result<()> {
        if Instant::now() < self.standbys.due_at {
            return Ok(());
        }
        let found = self.database.standbys(&self.options.slot).await?;
        self.job.note_absent_standbys(&found.absent);

        if found.counts_reader {
            let lsn = self.lsn();
            let running = self.database.running_transactions().await?;
            self.standbys.follow(lsn, running);
        } else {
            self.standbys.limit.set(None);
            self.standbys.next = None;
        }
        self.standbys.due_at = Instant::now() + INTERVAL;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_position_is_confirmed_once_the_transactions_of_its_time_have_ended() {
        let limit = Cell::new(None);
        let mut standbys = Standbys::new(&limit);
        let mut limit_after = |lsn, running: &[&str]| {
            standbys.follow(lsn, running.iter().map(|xid| (*xid).to_owned()).collect());
            limit.get()
        };
        assert_eq!(limit_after(100, &["7"]), Some(0));
        assert_eq!(limit_after(200, &["7", "8"]), Some(0));
        assert_eq!(limit_after(300, &["8"]), Some(100));
        assert_eq!(limit_after(400, &[]), Some(400));
    }
}
