//! Follows the moves of the journal to their end, and cancels those that cannot end.

use super::disks::Disks;
use super::memory::Past;
use super::{Healer, Step};
use crate::journal::{Cause, Move};
use crate::view::View;
use vltava_planner::racks::{Racks, Shift};
use vltava_protocol::healer::{Kind, Line};
use vltava_protocol::types::{Millis, NodeId};

/// A move that has made no progress for this long is reported, or cancelled if it is only for balance.
const STALLED_MS: Millis = 900_000;

/// The state of a move.
#[derive(Debug)]
pub(super) struct Progress {
    /// The smallest lag of the new replica so far, in bytes, and when it was seen.
    least: (u64, Millis),
    pub(super) is_cancelled: bool,
}

impl Progress {
    pub(super) const fn new(now: Millis) -> Self {
        Self { least: (u64::MAX, now), is_cancelled: false }
    }
}

/// Whether completing a move keeps its partition as safe as it is now. Racks and the ISR may have changed.
fn is_safe(view: &View, one: &Move) -> bool {
    let Some(partition) = view.layout.partitions.get(&one.place) else { return true };
    let former = |id: &NodeId| if *id == one.to { one.from } else { *id };
    let replicas: Vec<_> = partition.replicas.iter().map(former).collect();
    let lagging: Vec<_> =
        replicas.iter().copied().filter(|id| !partition.in_sync.contains(id)).collect();
    let shift = Shift { replicas: &replicas, lagging: &lagging, from: one.from, to: one.to };
    Racks::new(&view.layout).allows(shift)
}

impl Healer {
    /// Returns the moves of the journal that are still under way.
    pub(super) fn follow(&mut self, view: &View, disks: &Disks, step: &mut Step) -> Vec<Move> {
        let mut running = Vec::new();
        for one in &view.journal.moves {
            let moving = view.moving.get(&one.place);
            if moving.is_some_and(|it| it.adding == [one.to] && it.removing == [one.from]) {
                self.watch(view, disks, one, step);
                running.push(one.clone());
            } else {
                self.conclude(view, one, step);
            }
        }
        self.progress.retain(|place, _| running.iter().any(|one| one.place == *place));
        running
    }

    fn watch(&mut self, view: &View, disks: &Disks, one: &Move, step: &mut Step) {
        let now = self.now;
        let lacking = view.lacking(&one.place, one.to);
        let partition = view.layout.partitions.get(&one.place);
        let progress = self.progress.entry(one.place.clone()).or_insert(Progress::new(now));
        // Before the first load report the lag reads as 0.
        if lacking > 0 && lacking < progress.least.0 {
            progress.least = (lacking, now);
        }
        let is_stalled = now - progress.least.1 > STALLED_MS;
        let obstacle = if self.gone.contains(&one.to) {
            Some("is gone")
        } else if disks.is_full(one.to) {
            Some("has become too full")
        } else if view.layout.cordoned.contains(&one.to) {
            Some("is cordoned")
        } else if is_stalled && matches!(one.cause, Cause::Empty | Cause::Load) {
            // Cancel a stalled balancing move: it would occupy a move slot that a repair may need.
            Some("does not catch up")
        } else if !is_safe(view, one) {
            Some("would put too many replicas into its rack")
        } else {
            let has_failed = partition.is_some_and(|it| it.offline.contains(&one.to));
            has_failed.then_some("has lost the replica's log directory")
        };
        if is_stalled {
            let reason = "moves make no progress: is healer.bytes.per.second below their partitions' traffic?";
            step.status.lines.push(Line::new(Kind::Stuck, reason, one.text()));
        }
        let detail = format!("{}, {} MB to copy", one.text(), lacking / 1_000_000);
        step.status.lines.push(Line::new(Kind::Moves, one.reason(), detail));
        let Some(obstacle) = obstacle else { return };
        step.reassign.push((one.place.clone(), None));
        if !std::mem::replace(&mut progress.is_cancelled, true) {
            self.cancelled += 1;
            self.memory.add(&one.place, Past { at: now, left: one.to, reached: None });
            self.note(format!("broker {} {obstacle}", one.to), format!("cancelled {}", one.text()));
        }
    }

    fn conclude(&mut self, view: &View, one: &Move, step: &mut Step) {
        let Some(partition) = view.layout.partitions.get(&one.place) else { return };
        let has_arrived = !view.moving.contains_key(&one.place)
            && partition.replicas.contains(&one.to)
            && !partition.replicas.contains(&one.from);
        let progress = self.progress.remove(&one.place);
        if has_arrived {
            // Record the end only once: the journal may still list a finished move in later runs.
            if self.memory.of(&one.place).last().is_none_or(|past| past.reached != Some(one.to)) {
                self.finish(one, "moved");
            }
            if partition.replicas.first() == Some(&one.to) && partition.leader != Some(one.to) {
                step.elect.push(one.place.clone());
            }
        } else if progress.is_some_and(|progress| !progress.is_cancelled) {
            self.memory.rest(&one.place, self.now);
            self.note(
                "another client has changed or cancelled the move".to_owned(),
                format!("gave up {}", one.text()),
            );
        }
    }

    pub(super) fn finish(&mut self, one: &Move, verb: &str) {
        self.done += 1;
        self.memory.add(&one.place, Past { at: self.now, left: one.from, reached: Some(one.to) });
        self.note(one.reason(), format!("{verb} {}", one.text()));
    }
}
