//! Lets a leader confirm that it still leads, before it sends a response that a deposed leader would get wrong.
//!
//! The leader's state machine decides from the followers' fetches, which normally wait for records. During a check they
//! get an empty response at once, and the followers fetch again. So a check takes two round trips.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use tokio::time::{Instant, sleep};

use super::replica::Replica;
use vltava_log::waiters::Watch;
use vltava_protocol::backoff::Backoff;
use vltava_protocol::types::NodeId;

/// How long a leader waits for its followers. A client that is then rejected looks up the leader, and retries here if
/// it is still this node.
const CHECK_MAX: Duration = Duration::from_secs(3);
/// The backoff between two checks of the followers.
const BACKOFF: Backoff = Backoff::new(1, 16);

/// Counts a leadership check as running until this guard is dropped.
pub(super) struct CheckGuard<'a>(&'a AtomicUsize);

impl<'a> CheckGuard<'a> {
    pub(super) fn new(checks: &'a AtomicUsize) -> Self {
        checks.fetch_add(1, Ordering::SeqCst);
        Self(checks)
    }
}

impl Drop for CheckGuard<'_> {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::SeqCst);
    }
}

impl Replica {
    /// Whether this node has led the partition at some moment since the call. False also if that cannot be found out:
    /// a follower in sync is silent.
    pub async fn still_leads(&self) -> bool {
        if self.is_alone() {
            return self.leads();
        }
        let _running = CheckGuard::new(&self.leadership_checks);
        let Some(check) = self.machine.lock().check_leadership() else { return false };

        let begun = Instant::now();
        let mut backoff = BACKOFF;
        loop {
            if let Some(has_led) = self.machine.lock().has_led_at(&check) {
                return has_led;
            }
            if begun.elapsed() >= CHECK_MAX {
                return false;
            }
            // Wake on every iteration, because a fetch may have begun to wait in the meantime.
            self.shared_view().waiters().wake_tasks(Watch::LogEnd);
            sleep(backoff.next_delay()).await;
        }
    }

    /// Whether a follower's fetch should be answered at once, because a leadership check awaits its next fetch.
    pub fn awaits_fetch_from(&self, follower: NodeId) -> bool {
        self.leadership_checks.load(Ordering::SeqCst) > 0
            && self.machine.lock().awaits_fetch_from(follower)
    }
}

#[cfg(test)]
mod tests {
    use actix::System;

    use super::super::testing::{follower_has, lead_with_follower, replica};
    use super::*;

    #[test]
    fn a_leader_confirms_its_leadership_and_a_former_one_times_out() {
        System::new().block_on(async {
            let replica = replica();
            lead_with_follower(&replica, 3);
            let follower = replica.clone();
            let fetching = actix::spawn(async move {
                loop {
                    if follower.awaits_fetch_from(2) {
                        follower_has(&follower, 0);
                    }
                    sleep(Duration::from_millis(1)).await;
                }
            });
            assert!(replica.still_leads().await);
            assert!(!replica.awaits_fetch_from(2), "the check is over");
            fetching.abort();
            let begun = Instant::now();
            assert!(!replica.still_leads().await);
            assert!(begun.elapsed() >= CHECK_MAX);
        });
    }
}
