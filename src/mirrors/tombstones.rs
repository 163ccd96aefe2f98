//! Fails a compacted partition that may have missed a tombstone, or the marker of a transaction.
//!
//! [`vltava_replicas::tombstones`] has the rule. This file knows how long a mirror has been behind.
//!
//! A mirror copies a partition from another cluster, the *source*. Compaction there removes a
//! tombstone after `delete.retention.ms`. A mirror that is behind for longer keeps the deleted key.

use tokio::time::{Duration, Instant};

use crate::asking;
use crate::leading::{Halt, LedPartition};
use crate::retention::Retention;
use vltava_client::Connection;
use vltava_protocol::mirrors::link::FOLLOW_LOSSES;
use vltava_protocol::mirrors::state::Point;
use vltava_protocol::types::{Millis, Offset};
use vltava_replicas::tombstones::{end_of_gaps, may_have_missed_tombstones};
use vltava_requests::api::context::Context;

/// The least time between two reports of [`CaughtUp`]. Each raises the partition's leader epoch.
const REPORT_MIN_MS: Millis = 300_000;
/// How long the source's settings are cached.
const SETTINGS_CACHE_TIME: Duration = Duration::from_secs(10);

/// The latest wall-clock time up to which all records are mirrored. It is reported periodically, for the next leader.
#[derive(Debug, Default)]
pub(super) struct CaughtUp {
    at: Option<Millis>,
    /// An end offset of the source that is not committed here yet, and when it was seen. A busy partition never reaches
    /// the current end.
    goal: Option<(Offset, Millis)>,
    /// The caught-up time last reported to the controller, which may not have stored it.
    reported: Option<Millis>,
}

impl CaughtUp {
    /// Initializes the time to `at`, unless it is set already.
    pub(super) fn begin(&mut self, at: Millis) {
        self.at.get_or_insert(at);
    }

    /// Returns the caught-up time for a report to the controller, and remembers it as reported.
    pub(super) const fn report(&mut self) -> Option<Millis> {
        self.reported = self.at;
        self.at
    }

    /// Notes that the source's log ended at `source_end` at `time` or later, while the local log is
    /// `committed` up to the given offset. Returns true if that reaches the goal, and so moves the
    /// time.
    fn note(&mut self, source_end: Offset, time: Millis, committed: Offset) -> bool {
        let open = self.goal.filter(|(end, _)| committed < source_end && *end <= source_end);
        let (end, since) = open.unwrap_or((source_end, time));
        let is_reached = committed >= end;
        self.goal = Some(if is_reached { (source_end, time) } else { (end, since) });
        if is_reached {
            self.at = Some(since);
        }
        is_reached
    }

    fn is_report_due(&self, stored: Option<Millis>, tombstones_ms: Millis) -> bool {
        let interval_ms = (tombstones_ms / 4).max(REPORT_MIN_MS);
        let last_reported = stored.max(self.reported);
        self.at.is_some_and(|at| {
            last_reported.is_none_or(|last_reported| at.saturating_sub(last_reported) > interval_ms)
        })
    }
}

/// Checks one partition's fetches for missed tombstones, from one log comparison to the next.
#[derive(Default)]
pub(super) struct Guard {
    /// Whether the log has been empty since it was compared with the source's, and has not caught up since.
    is_first_copy: bool,
    /// The source's retention settings, and when they were fetched.
    cached_retention: Option<(Instant, Retention)>,
}

impl Guard {
    /// Begins the first copy into an empty log. Such a log has no key whose tombstone it could
    /// miss, so it counts as caught up `now`.
    fn begin_first_copy(&mut self, led: &LedPartition, now: Millis) {
        self.is_first_copy = true;
        let caught_up = &mut led.progress.lock().caught_up;
        caught_up.at = Some(now);
        caught_up.goal = None;
    }

    /// Records the source's end offset from a fetch sent at `asked_at`.
    pub(super) fn note_source_end(&mut self, led: &LedPartition, end: Offset, asked_at: Millis) {
        let Some(view) = led.replica.open_view() else { return };
        if led.progress.lock().caught_up.note(end, asked_at, view.high_watermark()) {
            self.is_first_copy = false;
        }
    }

    /// Checks that the `records` that were fetched at the offset `end` may be appended.
    ///
    /// Gaps in the offsets show that the source has compacted them. If the mirror has been behind
    /// for longer than the source keeps tombstones, it may have missed one, and must be copied
    /// again.
    pub(super) async fn check(
        &mut self,
        context: &Context,
        connection: &Connection,
        led: &LedPartition,
        end: Offset,
        records: &[u8],
    ) -> Result<(), Halt> {
        let now = context.clock.now();
        if is_empty(led).await? {
            self.begin_first_copy(led, now);
            // Have the controller store that time before the first record arrives. A report halts
            // the partition, so a later one would interrupt the initial mirroring.
            return if must_report(led) { Err(led.report_progress()) } else { Ok(()) };
        }

        let has_gaps = end_of_gaps(records, end).is_some();
        // `is_planted` switches on a deliberate bug, which the simulator must find.
        if !has_gaps || vltava_runtime::faults::is_planted("mirror-outlasts-tombstones") {
            return Ok(());
        }

        let ours = Retention::from_log_config(&led.replica.settings().config);
        let cached =
            self.cached_retention.filter(|(asked_at, _)| asked_at.elapsed() < SETTINGS_CACHE_TIME);
        let theirs = match cached {
            Some((_, theirs)) => theirs,
            None => {
                // If the source does not show its settings, assume that they equal the local ones.
                let theirs =
                    asking::retention(connection, led.source_name()).await?.unwrap_or(ours);
                self.cached_retention = Some((Instant::now(), theirs));
                theirs
            }
        };

        let behind_ms = now.saturating_sub(led.progress.lock().caught_up.at.unwrap_or(0));
        let is_too_far_behind =
            may_have_missed_tombstones(behind_ms, theirs.tombstones_ms, self.is_first_copy);
        let is_compacted = ours.compacts || theirs.compacts;
        if !is_too_far_behind || !is_compacted {
            return Ok(());
        }

        let hint = if self.is_first_copy { " Raise that setting for the first copy." } else { "" };
        let why = format!(
            "It has been behind for up to {} s, longer than the source's delete.retention.ms, and may have missed \
             tombstones or the end of a transaction.{hint}",
            behind_ms / 1_000
        );
        // No automatic truncation during the initial mirroring: starting over would take just as long.
        let is_allowed = !self.is_first_copy && led.link(context).is_on(FOLLOW_LOSSES);
        Err(led.require_truncation(Point::NOTHING, &why, is_allowed))
    }
}

async fn is_empty(led: &LedPartition) -> Result<bool, Halt> {
    // Not `open_view`: the broker keeps a log closed while it is new and has no records.
    let view = led.replica.view().await?;
    Ok(view.log_start_offset() >= view.log_end_offset())
}

/// Whether the partition must report its [`CaughtUp`] to the controller.
pub(super) fn must_report(led: &LedPartition) -> bool {
    let log = &led.replica.settings().log;
    let caught_up = &led.progress.lock().caught_up;
    log.compact && caught_up.is_report_due(led.stored.caught_up_at, log.delete_retention_ms)
}

#[cfg(test)]
mod tests {
    use actix_rt::System;

    use super::*;
    use vltava_replicas::partition::testing::running;

    #[test]
    fn a_closed_log_without_records_begins_its_first_copy() {
        System::new().block_on(async {
            let (replica, _top) = running().await;
            assert!(replica.open_view().is_none());
            let led = LedPartition {
                replica,
                leader_epoch: 0,
                mirror: Default::default(),
                stored: Default::default(),
                progress: Default::default(),
            };
            let mut guard = Guard::default();
            assert!(is_empty(&led).await.unwrap());
            guard.begin_first_copy(&led, 7);
            assert!(guard.is_first_copy);
            assert_eq!(led.progress.lock().caught_up.at, Some(7));
        });
    }

    #[test]
    fn a_busy_partition_catches_up_with_earlier_ends() {
        let mut it = CaughtUp::default();
        it.begin(1);
        let mut note = |source_end, time, committed| {
            it.note(source_end, time, committed);
            it.at
        };
        assert_eq!(note(100, 10, 50), Some(1));
        assert_eq!(note(200, 20, 99), Some(1));
        assert_eq!(note(300, 30, 150), Some(10));
        assert_eq!(note(400, 40, 300), Some(30));
        assert_eq!(note(400, 50, 400), Some(50));
    }

    #[test]
    fn a_report_that_is_not_stored_is_not_repeated_at_once() {
        let mut it = CaughtUp::default();
        let day = 86_400_000;
        it.begin(0);
        assert!(it.is_report_due(None, day) && !it.is_report_due(Some(0), day));
        it.report();
        assert!(!it.is_report_due(None, day));
        it.note(5, day / 4 + 1, 5);
        assert!(it.is_report_due(Some(0), day));
    }
}
