//! Chooses the number of fetchers for each leader, and changes it safely. Pure.
//!
//! A change has up to two steps. Each asks some fetchers for a *check*: one request that the leader
//! answers at once, and that is sent only after the fetcher has taken over its new partitions.
//!
//! ```text
//! steady ── more traffic ──▶ trial ── new fetchers have checked ──▶ handover ── old ones have checked ──▶ steady
//!    ╰───── less traffic, or another num.replica.fetchers ────────────▲
//! ```
//!
//! # What must stay true
//!
//! * No partition is fetched by two fetchers at once. A late request of the old fetcher would tell
//!   the leader that the follower has lost records. So a partition that changes its fetcher has
//!   none until the old one has checked, or has stopped.
//! * Widening never stops replication. A new fetcher gets partitions only after the leader has
//!   served it, and a leader that refuses connections or fetch sessions gets fewer fetchers.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};

use super::Spread;
use crate::replication::targets::{FetcherId, Plan, Target};
use vltava_protocol::types::{Millis, NodeId};

/// The traffic for which a leader gets another fetcher, in bytes per second.
const BYTES_PER_S_PER_FETCHER: u64 = 16 << 20;
/// An append costs a fetcher about as much as so many bytes of records.
const BYTES_PER_APPEND: u64 = 16 << 10;
/// The most fetchers that a broker chooses for one leader.
const WIDTH_MAX: usize = 8;
/// How long fewer fetchers must have been enough before the others are stopped. This is short, because
/// fetchers are not free: with more of them, each request carries fewer records.
const NARROW_AFTER_MS: Millis = 10_000;
/// How long the fetchers may take for a check.
const CHECK_MAX_MS: Millis = 5_000;
/// How long a leader gets no more fetchers after it has refused one.
const REFUSAL_MS: Millis = 10 * 60_000;

/// What limits the number of fetchers. The leader's settings are not known, so this broker's stand
/// in for them.
#[derive(Clone, Copy, Debug)]
pub(in crate::replication) struct Limits {
    /// The serving threads of this broker.
    pub threads: usize,
    /// `max.incremental.fetch.session.cache.slots`.
    pub session_slots: usize,
    /// `max.connections.per.ip`.
    pub connections_per_ip: usize,
}

impl Limits {
    /// The most fetchers for one leader, if that has so many `followers`.
    pub(super) fn width_max(self, followers: usize) -> usize {
        // A follower's session takes the slot of a consumer's, so all followers together get only a
        // tenth of the slots.
        let by_slots = self.session_slots / 10 / followers.max(1);
        let most = WIDTH_MAX.min(self.threads / 2).min(by_slots).min(self.connections_per_ip / 8);
        1 << most.max(1).ilog2()
    }
}

/// What all fetchers of a leader have met in a period.
#[derive(Clone, Copy, Debug, Default)]
pub(in crate::replication) struct Traffic {
    /// The bytes of the appended records.
    pub bytes: u64,
    /// The number of appends that had records.
    pub appends: u64,
    /// Whether a fetcher has kept failing, or has got no fetch session.
    pub is_refused: bool,
}

impl Traffic {
    /// The number of fetchers that this traffic needs, if it came in `period_ms`.
    fn width(self, period_ms: Millis) -> usize {
        let cost = self.bytes + self.appends * BYTES_PER_APPEND;
        let per_second = cost.saturating_mul(1_000) / period_ms.unsigned_abs().max(1);
        let needed = per_second.div_ceil(BYTES_PER_S_PER_FETCHER).min(WIDTH_MAX as u64);
        (needed as usize).next_power_of_two()
    }
}

/// The step of a change that is under way.
#[derive(Clone, Copy, Debug)]
enum Step {
    /// The additional fetchers of `to` show that the leader serves them. They have no partitions.
    Trial { to: Spread },
    /// The plan has the new spread, and the fetchers of `from` give partitions up.
    Handover { from: Spread },
}

/// A change of a leader's width.
#[derive(Debug)]
struct Change {
    step: Step,
    /// The number of the check that this step asks for.
    check: u64,
    /// The fetchers that have not checked yet.
    awaited: BTreeSet<usize>,
    /// When the check has taken too long. `None` once the late fetchers were told to stop.
    deadline: Option<Millis>,
}

/// The state of one leader.
#[derive(Debug)]
struct Leader {
    /// The width that the traffic asks for.
    wanted: usize,
    /// Since when at most half of that width has been needed.
    window_start: Millis,
    /// The greatest width that was needed since then.
    peak_needed: usize,
    /// The width must not grow before this time.
    refused_until: Millis,
    change: Option<Change>,
}

impl Leader {
    /// A leader that has not sent anything yet.
    const fn new(now: Millis) -> Self {
        Self { wanted: 1, window_start: now, peak_needed: 1, refused_until: now, change: None }
    }

    /// Begins to watch anew whether fewer fetchers are enough.
    const fn begin_window(&mut self, now: Millis) {
        self.window_start = now;
        self.peak_needed = 1;
    }

    /// Goes back to `width` fetchers, and stays there for a while.
    fn hold_at(&mut self, width: usize, now: Millis) {
        self.wanted = width.max(1);
        self.refused_until = now + REFUSAL_MS;
    }
}

/// The widths of all leaders.
#[derive(Debug, Default)]
pub(in crate::replication) struct Widths {
    leaders: BTreeMap<NodeId, Leader>,
    /// The number of the latest check.
    checks: u64,
}

impl Widths {
    /// Takes the `traffic` that came from the leader `id` in the last `period_ms`. Returns whether that changes
    /// its wanted *width*, the number of its fetchers. The width grows at once, is halved if the leader
    /// refuses a fetcher, and shrinks after `NARROW_AFTER_MS` in which fewer were enough.
    pub(in crate::replication) fn measure(
        &mut self,
        id: NodeId,
        traffic: Traffic,
        period_ms: Millis,
        limits: Limits,
        now: Millis,
    ) -> bool {
        // A leader has about as many followers as this broker has leaders.
        let width_max = limits.width_max(self.leaders.len());
        let Some(leader) = self.leaders.get_mut(&id) else { return false };
        let before = leader.wanted;
        let needed = traffic.width(period_ms).min(width_max);

        if needed >= before {
            leader.begin_window(now);
        } else {
            leader.peak_needed = leader.peak_needed.max(needed);
        }

        if traffic.is_refused {
            leader.hold_at(before / 2, now);
        } else if needed > before && now >= leader.refused_until {
            leader.wanted = needed;
        } else if before > width_max || now - leader.window_start >= NARROW_AFTER_MS {
            // After a refusal the width may be below what was needed, and must not grow here.
            leader.wanted = leader.peak_needed.min(before).min(width_max);
            leader.begin_window(now);
        }
        leader.wanted != before
    }

    /// Wants another width for every leader, whatever the traffic. This is for tests.
    pub(in crate::replication) fn shuffle(&mut self) {
        for leader in self.leaders.values_mut() {
            leader.wanted = if leader.wanted >= 4 { 1 } else { 2 * leader.wanted };
        }
    }

    /// Notes that a fetcher has passed the check with the number `check`.
    pub(in crate::replication) fn checked(&mut self, (leader, number): FetcherId, check: u64) {
        if let Some(change) = self.change_mut(leader)
            && change.check == check
        {
            change.awaited.remove(&number);
        }
    }

    /// Notes that a fetcher has stopped, and so has given up all its partitions.
    pub(in crate::replication) fn stopped(&mut self, (leader, number): FetcherId) {
        if let Some(change) = self.change_mut(leader)
            && matches!(change.step, Step::Handover { .. })
        {
            change.awaited.remove(&number);
        }
    }

    fn change_mut(&mut self, leader: NodeId) -> Option<&mut Change> {
        self.leaders.get_mut(&leader)?.change.as_mut()
    }

    /// When [`Widths::advance`] must be called again, because a check has taken too long.
    pub(in crate::replication) fn deadline(&self) -> Option<Millis> {
        self.leaders.values().filter_map(|leader| leader.change.as_ref()?.deadline).min()
    }

    /// Takes all changes as far as they can go, and begins new ones. `set` is the operator's
    /// `num.replica.fetchers`, and `exists` tells which fetchers run or are still stopping.
    ///
    /// Returns the fetchers that must be stopped, because they keep others waiting.
    pub(in crate::replication) fn advance(
        &mut self,
        plan: &mut Plan,
        set: Option<usize>,
        exists: impl Fn(FetcherId) -> bool,
        now: Millis,
    ) -> Vec<FetcherId> {
        self.leaders.retain(|id, _| plan.spread(*id).is_some());
        let mut late = Vec::new();
        for (id, spread) in plan.spreads() {
            let leader = self.leaders.entry(id).or_insert(Leader::new(now));

            // End the present step, if it can end.
            let mut tried = None;
            if let Some(change) = &mut leader.change {
                let is_late = change.deadline.is_some_and(|deadline| now >= deadline);
                match change.step {
                    Step::Trial { to } if change.awaited.is_empty() => tried = Some(to),
                    Step::Trial { .. } if is_late => leader.hold_at(spread.width(), now),
                    Step::Handover { .. } if change.awaited.is_empty() => {}
                    Step::Handover { .. } if is_late => {
                        late.extend(change.awaited.iter().map(|number| (id, *number)));
                        change.deadline = None;
                        continue;
                    }
                    Step::Trial { .. } | Step::Handover { .. } => continue,
                }
                leader.change = None;
            }

            // Begin the next step, if another spread is wanted.
            let wanted = set.map_or(Spread::Chosen(leader.wanted), Spread::Set);
            if wanted == spread {
                continue;
            }
            let needs_trial =
                set.is_none() && wanted.width() > spread.width() && tried != Some(wanted);
            let (step, awaited) = if needs_trial {
                (Step::Trial { to: wanted }, (spread.width()..wanted.width()).collect())
            } else {
                plan.respread(id, wanted);
                let mut old = BTreeSet::new();
                old.extend((0..spread.width()).filter(|number| exists((id, *number))));
                (Step::Handover { from: spread }, old)
            };
            if !awaited.is_empty() {
                self.checks += 1;
                let deadline = Some(now + CHECK_MAX_MS);
                leader.change = Some(Change { step, check: self.checks, awaited, deadline });
            }
        }
        late
    }

    /// The work that each fetcher must have now: that of `plan`, as far as the changes allow it.
    pub(in crate::replication) fn targets<'a>(
        &self,
        plan: &'a Plan,
    ) -> Cow<'a, BTreeMap<FetcherId, Target>> {
        let mut targets = Cow::Borrowed(plan.targets());
        for (&leader, state) in &self.leaders {
            let Some(change) = &state.change else { continue };
            let targets = targets.to_mut();
            let without_work = || plan.empty_target(leader);

            match change.step {
                // Those that have checked already keep their connections.
                Step::Trial { to } => {
                    for number in plan.spread(leader).map_or(0, Spread::width)..to.width() {
                        targets.entry((leader, number)).or_insert_with(without_work);
                    }
                }
                Step::Handover { from } => {
                    let own = targets.range_mut((leader, 0)..=(leader, usize::MAX));
                    for ((_, number), target) in own {
                        withhold(target, *number, from, &change.awaited);
                    }
                }
            }
            for number in &change.awaited {
                let target = targets.entry((leader, *number)).or_insert_with(without_work);
                target.check = Some(change.check);
            }
        }
        targets
    }
}

/// Takes from the `target` of the fetcher `number` the partitions that another fetcher has had under
/// the spread `from`, if that one is still `awaited`.
fn withhold(target: &mut Target, number: usize, from: Spread, awaited: &BTreeSet<usize>) {
    for (id, followed) in &target.partitions.clone() {
        let old_number = from.fetcher_number(&followed.topic, id.partition);
        if old_number != number && awaited.contains(&old_number) {
            target.partitions.remove(id);
        }
    }
}
