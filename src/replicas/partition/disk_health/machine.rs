//! Determines the health of one disk from how long its I/O calls have been waiting. Pure.
//!
//! A slow call proves nothing: a busy disk needs seconds to sync a segment. It only starts a probe, one small synced
//! write, which a busy disk completes and a hung one does not. Time is counted in checks, so that a pause of the whole
//! process is not blamed on the disk.

use std::time::Duration;

use vltava_runtime::device::{Health, Waits};

/// The time between two checks.
pub(super) const CHECK_INTERVAL: Duration = Duration::from_millis(500);
/// A call that waits this long starts a probe.
const SUSPICIOUS_WAIT: Duration = Duration::from_secs(1);
/// A write that waits this long marks the disk as stalled.
const STALLED: Duration = Duration::from_millis(1_250);
/// The time for which a disk must respond after its first hang, before its replicas rejoin.
const RECOVERY_MIN: Duration = Duration::from_secs(2);
/// The longest such time, after repeated hangs.
const RECOVERY_MAX: Duration = Duration::from_secs(64);
/// After this long without a disk hang, the next hang counts as the first.
const FORGIVEN_AFTER: Duration = Duration::from_secs(600);

/// The health of one disk.
#[derive(Debug, Default)]
pub(super) struct Machine {
    health: Health,
    /// The time in the present state of health.
    time_in_state: Duration,
    /// How long the running probe write has waited; none if no probe is running.
    probe_wait: Option<Duration>,
    /// For how long every health check has found a read or a write waiting on the disk.
    blocked_for: Duration,
    /// The time that the disk must stay in [`Health::Recovering`]; zero before the first hang.
    recovery_time: Duration,
}

impl Machine {
    pub(super) const fn health(&self) -> Health {
        self.health
    }

    /// Whether a write has been waiting for seconds.
    pub(super) fn is_blocked(&self, waits: Waits) -> bool {
        waits.write >= STALLED && self.blocked_for > CHECK_INTERVAL
    }

    /// Advances the disk's health by one check, given how long its calls have been waiting. Returns
    /// `true` if a probe must be started. Without a `timeout` every disk counts as healthy.
    pub(super) fn check(&mut self, waits: Waits, timeout: Option<Duration>) -> bool {
        let Some(timeout) = timeout else {
            // Forget everything, except that a probe may still be running.
            *self = Self { probe_wait: self.probe_wait, ..Self::default() };
            return false;
        };

        let longest_wait = waits.read.max(waits.write);
        self.advance_timers(longest_wait);
        self.update_health(longest_wait, timeout);

        // A recovering disk is probed all the time. `waits.long` is for calls that may be slow on a
        // healthy disk, such as the sync of a segment. They start a probe, but are never a hang.
        let needs_probe =
            self.health == Health::Recovering || longest_wait.max(waits.long) >= SUSPICIOUS_WAIT;
        let starts_probe = needs_probe && self.probe_wait.is_none();
        if starts_probe {
            self.probe_wait = Some(Duration::ZERO);
        }
        starts_probe
    }

    /// Lets one check interval pass. No timer grows by more, so a pause of the process does not count.
    fn advance_timers(&mut self, longest_wait: Duration) {
        self.blocked_for = if longest_wait >= CHECK_INTERVAL {
            longest_wait.min(self.blocked_for + CHECK_INTERVAL)
        } else {
            Duration::ZERO
        };
        self.probe_wait = self.probe_wait.map(|waited| waited + CHECK_INTERVAL);
        self.time_in_state += CHECK_INTERVAL;
    }

    /// Moves the disk from `Healthy` to `Hung`, from there to `Recovering`, and then back to either.
    fn update_health(&mut self, longest_wait: Duration, timeout: Duration) {
        // A probe starts only when a call has waited for `SUSPICIOUS_WAIT`, so that time counts too.
        let is_probe_overdue =
            self.probe_wait.is_some_and(|waited| waited + SUSPICIOUS_WAIT >= timeout);
        // A disk may complete the probe, and still retry one bad sector for minutes.
        let is_blocked_too_long = self.blocked_for >= timeout.max(SUSPICIOUS_WAIT) * 2;
        let hangs = is_probe_overdue || is_blocked_too_long;
        let answers = self.probe_wait.is_none() && longest_wait < SUSPICIOUS_WAIT;

        match self.health {
            Health::Healthy | Health::Recovering if hangs => {
                // The recovery time doubles with each hang, unless the last one is long ago.
                let is_forgiven =
                    self.health == Health::Healthy && self.time_in_state >= FORGIVEN_AFTER;
                self.recovery_time = if is_forgiven {
                    RECOVERY_MIN
                } else {
                    (self.recovery_time * 2).clamp(RECOVERY_MIN, RECOVERY_MAX)
                };
                self.enter(Health::Hung);
            }
            Health::Hung if answers => self.enter(Health::Recovering),
            Health::Recovering if answers && self.time_in_state >= self.recovery_time => {
                self.enter(Health::Healthy)
            }
            _ => {}
        }
    }

    /// Records that the probe has ended, with or without an error.
    pub(super) const fn probed(&mut self) {
        self.probe_wait = None;
    }

    const fn enter(&mut self, health: Health) {
        self.health = health;
        self.time_in_state = Duration::ZERO;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TIMEOUT: Option<Duration> = Some(Duration::from_secs(6));

    /// Runs health checks for `seconds`; `waits` maps the elapsed time to the disk's I/O wait times. Returns the
    /// changes of health with their times in ms.
    fn watch(
        machine: &mut Machine,
        seconds: u32,
        answers_probes: bool,
        waits: fn(Duration) -> Waits,
    ) -> Vec<(u128, Health)> {
        let mut changes = Vec::new();
        for passed in (1..=seconds * 2).map(|looks| CHECK_INTERVAL * looks) {
            if answers_probes {
                machine.probed();
            }
            let before = machine.health();
            machine.check(waits(passed), TIMEOUT);
            changes.extend(
                (machine.health() != before).then(|| (passed.as_millis(), machine.health())),
            );
        }
        changes
    }

    fn write(write: Duration) -> Waits {
        Waits { write, ..Waits::default() }
    }

    #[test]
    fn a_disk_that_hangs_again_must_respond_for_longer() {
        let mut machine = Machine::default();
        for healthy_at in [2_500, 4_500, 8_500] {
            assert_eq!(watch(&mut machine, 20, false, write), [(6_000, Health::Hung)]);
            let changes = watch(&mut machine, 20, true, |_| Waits::default());
            assert_eq!(changes, [(500, Health::Recovering), (healthy_at, Health::Healthy)]);
        }
    }

    #[test]
    fn a_busy_disk_stays_healthy() {
        let busy =
            |long| Waits { long, read: Duration::from_secs(3), write: Duration::from_secs(2) };
        assert_eq!(watch(&mut Machine::default(), 300, true, busy), []);
    }

    #[test]
    fn one_call_that_never_ends_counts_although_probes_are_answered() {
        assert_eq!(watch(&mut Machine::default(), 60, true, write), [(12_000, Health::Hung)]);
    }

    #[test]
    fn a_pause_of_the_process_is_not_held_against_the_disk() {
        let mut machine = Machine::default();
        let after_pause = write(Duration::from_secs(600));
        assert!(machine.check(after_pause, TIMEOUT));
        assert!(machine.health() == Health::Healthy && !machine.is_blocked(after_pause));
    }
}
