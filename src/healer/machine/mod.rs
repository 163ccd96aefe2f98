//! The healer's decisions. Each step looks at the whole cluster: it follows the moves that are under way
//! (`following`), finds the reasons to wait, and chooses further moves (`choosing`). Pure.

mod choosing;
mod disks;
mod following;
mod memory;
mod shares;
mod traffic;

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use crate::journal::{Cause, Journal, Move};
use crate::settings::{Level, Settings};
use crate::view::View;
use choosing::{Choice, Chooser};
use disks::Disks;
use following::Progress;
use memory::Memory;
use shares::Shares;
use traffic::Traffic;
use vltava_protocol::collect::CollectMap;
use vltava_protocol::healer::{Kind, Line, Status};
use vltava_protocol::types::{Millis, NodeId, TopicPartition};

/// The most moves that are suggested at once, and the most problems that are listed.
const LISTED_MAX: usize = 100;
/// The number of past events kept in the healer's status.
const EVENTS_MAX: usize = 50;
/// How long moves wait after a broker comes back: in a rolling restart the next broker is about to stop.
const CALM_MS: Millis = 120_000;

/// The actions decided by one healer run. They are carried out in field order, stopping at the first failure.
#[derive(Debug, Default)]
pub struct Step {
    /// The new text of the journal, if it changes.
    pub journal: Option<String>,
    /// The new replicas of partitions; none cancels a move.
    pub reassign: Vec<(TopicPartition, Option<Vec<NodeId>>)>,
    /// The partitions whose preferred leader is to be elected.
    pub elect: Vec<TopicPartition>,
    /// Messages for the node's log.
    pub events: Vec<String>,
    /// The healer's status after this run.
    pub status: Status,
    /// Whether moves are under way, so that the healer should run again soon.
    pub is_busy: bool,
}

/// The healer's decision state. It lives as long as its controller is active.
#[derive(Debug, Default)]
pub struct Healer {
    now: Millis,
    has_begun: bool,
    /// The brokers that have replicas and are down, and since when.
    down_since: BTreeMap<NodeId, Millis>,
    gone: BTreeSet<NodeId>,
    /// The brokers that are up and have replicas in a failed log directory, and since when.
    failed_since: BTreeMap<NodeId, Millis>,
    /// The broker that most recently came back up, and when.
    returned: Option<(NodeId, Millis)>,
    shares: Shares,
    filling: BTreeSet<NodeId>,
    relieving: BTreeSet<NodeId>,
    uneven_since: Option<Millis>,
    progress: BTreeMap<TopicPartition, Progress>,
    memory: Memory,
    events: VecDeque<(Millis, Line)>,
    unlogged: Vec<String>,
    done: u64,
    cancelled: u64,
}

impl Healer {
    /// Decides the healer's next actions. `view` must reflect all changes made by earlier calls.
    pub fn step(&mut self, view: &View, settings: &Settings, now: Millis) -> Step {
        self.now = now;
        self.memory.expire(now);
        self.observe(view, settings);
        let mut step = Step::default();
        let mut disks = Disks::new(view, settings);
        let mut moves = self.follow(view, &disks, &mut step);
        let running = moves.iter().map(|one| (&one.place, one.from, one.to));
        for (place, from, to) in running.chain(self.memory.latest(now - settings.lag_ms)) {
            disks.add(view, place, from, to);
        }
        let looks = settings.level != Level::Off && view.layout.brokers.len() > 1;
        let waits = if looks { self.waits(view, settings, &moves) } else { Vec::new() };
        if looks && waits.is_empty() {
            for choice in self.choose(view, settings, disks, &moves, &mut step.status.lines) {
                moves.extend(self.begin(choice, settings.level, &mut step));
            }
        } else {
            self.uneven_since = None;
        }
        step.status.lines.extend(waits);
        step.is_busy = !moves.is_empty() || !step.reassign.is_empty();
        let mut journal = Journal { moves, ..Journal::default() };
        if settings.level == Level::On {
            journal.gone = self.gone.clone();
            journal.filling = self.filling.clone();
        }
        step.journal = (journal != view.journal).then(|| journal.text());
        self.sum_up(settings.level, &mut step);
        step
    }

    /// Records that the controller refused to reassign a partition.
    pub(crate) fn refused(&mut self, place: &TopicPartition, why: &str) {
        self.skipped(place);
        if !self.memory.is_resting(place) {
            self.memory.rest(place, self.now);
            self.note(why.to_owned(), format!("could not change {place}"));
        }
    }

    /// Records that a move was not requested because its partition changed meanwhile. It may be chosen again.
    pub(crate) fn skipped(&mut self, place: &TopicPartition) {
        self.progress.retain(|known, progress| known != place || progress.is_cancelled);
    }

    /// Records that the moves of `step` may not have begun, since the controller did not answer.
    pub(crate) fn interrupted(&mut self, step: &Step) {
        for (place, _) in step.reassign.iter().filter(|(_, replicas)| replicas.is_some()) {
            self.skipped(place);
        }
    }

    /// Notes which brokers are down, and which have too few replicas.
    fn observe(&mut self, view: &View, settings: &Settings) {
        let layout = &view.layout;
        let now = self.now;
        let replicas = layout.partitions.values().flat_map(|partition| &partition.replicas);
        let leaving = view.moving.values().flat_map(|moving| &moving.removing);
        let holders: BTreeSet<NodeId> = replicas.chain(leaving).copied().collect();
        if let Some(id) = self.down_since.keys().find(|id| layout.serves(**id)) {
            self.returned = Some((*id, now));
        }
        let down = holders.iter().filter(|id| !layout.serves(**id));
        let since = |id: &NodeId| (*id, self.down_since.get(id).copied().unwrap_or(now));
        self.down_since = down.map(since).collect_map();
        let gone = self.down_since.iter().filter(|(id, since)| {
            now - **since >= settings.gone_ms || view.journal.gone.contains(id)
        });
        self.gone = gone.map(|(id, _)| *id).collect();
        let offline = layout.partitions.values().flat_map(|partition| &partition.offline);
        let noticed = |id: &NodeId| (*id, self.failed_since.get(id).copied().unwrap_or(now));
        self.failed_since = offline.filter(|id| layout.serves(**id)).map(noticed).collect_map();

        let takes = |id: &NodeId| layout.serves(*id) && !layout.cordoned.contains(id);
        // Read `filling` from the journal only on the first run: later it would re-add a broker that has enough.
        if !std::mem::replace(&mut self.has_begun, true) {
            self.filling.extend(&view.journal.filling);
        }
        self.filling.extend(self.shares.far_below(layout));
        // A broker that restarts while replicas are being moved to it keeps receiving them afterwards.
        let restarts = |id: &NodeId| self.down_since.contains_key(id) && !self.gone.contains(id);
        self.filling.retain(|id| takes(id) || restarts(id));
    }

    /// The reasons to begin no move.
    fn waits(&self, view: &View, settings: &Settings, own: &[Move]) -> Vec<Line> {
        let layout = &view.layout;
        let mut lines = Vec::new();
        let serving = || layout.brokers.keys().filter(|id| layout.serves(**id));
        let all = serving().count() + self.down_since.len();
        if self.gone.len() * 100 > all * settings.lost_percent {
            let reason = "too much of the cluster is lost: this looks like a failure of the network or of a site";
            let detail = format!(
                "{} of {all} brokers are gone; see healer.lost.max.percent",
                self.gone.len()
            );
            lines.push(Line::new(Kind::Stuck, reason, detail));
        }
        for (id, since) in self.down_since.iter().filter(|(id, _)| !self.gone.contains(id)) {
            let left = (settings.gone_ms - (self.now - since)) / 1000;
            let detail = format!("it counts as gone in {left} s");
            lines.push(Line::new(Kind::Waits, format!("broker {id} may be restarting"), detail));
        }
        if let Some((id, at)) = self.returned
            && self.now - at < CALM_MS.min(settings.gone_ms)
        {
            let reason = format!("broker {id} has just returned");
            lines.push(Line::new(Kind::Waits, reason, "another broker may restart next"));
        }
        let foreign = view.moving.keys().filter(|place| own.iter().all(|one| one.place != **place));
        for place in foreign.take(LISTED_MAX) {
            lines.push(Line::new(
                Kind::Waits,
                "another reassignment is in progress",
                place.to_string(),
            ));
        }
        for id in serving().filter(|id| !view.loads.contains_key(id)) {
            let reason = "some brokers have not reported their disks: they have just started, or run Apache Kafka";
            lines.push(Line::new(Kind::Waits, reason, format!("broker {id}")));
        }
        lines
    }

    /// The brokers whose failed log directories count as lost by now. Adds the remaining wait of the others to `lines`.
    fn failed(&self, settings: &Settings, lines: &mut Vec<Line>) -> BTreeSet<NodeId> {
        let mut failed = BTreeSet::new();
        for (id, since) in &self.failed_since {
            let left_ms = settings.gone_ms - (self.now - since);
            if left_ms > 0 {
                let reason =
                    format!("a log directory of broker {id} has failed, and may still be repaired");
                let detail = format!("it counts as lost in {} s", left_ms / 1000);
                lines.push(Line::new(Kind::Waits, reason, detail));
            } else {
                failed.insert(*id);
            }
        }
        failed
    }

    /// The next moves, the most urgent first.
    fn choose(
        &mut self,
        view: &View,
        settings: &Settings,
        disks: Disks,
        running: &[Move],
        lines: &mut Vec<Line>,
    ) -> Vec<Choice> {
        let ids = view.layout.brokers.keys().copied();
        self.relieving.extend(ids.filter(|id| disks.stays_full(*id)));
        self.relieving
            .extend(running.iter().filter(|one| one.cause == Cause::Disk).map(|one| one.from));
        self.relieving.retain(|id| {
            view.layout.serves(*id) && (disks.needs_relief(*id) || disks.is_settling(*id))
        });
        let traffic = Traffic::new(view);
        let now = self.now;
        let is_uneven = running.is_empty() && traffic.is_uneven(settings);
        self.uneven_since = is_uneven.then_some(self.uneven_since.unwrap_or(now));
        let is_uneven = self.uneven_since.is_some_and(|since| now - since >= settings.window_ms);
        let limit = match settings.level {
            Level::On => settings.moves_max.saturating_sub(running.len()),
            _ => LISTED_MAX,
        };
        let failed = self.failed(settings, lines);
        let is_whole = self.gone.is_empty() && failed.is_empty();
        let is_healthy = is_whole && self.relieving.is_empty() && self.filling.is_empty();
        if limit == 0 || (is_healthy && !is_uneven) {
            return Vec::new();
        }
        let mut chooser = Chooser::new(view, settings, &self.memory, disks, limit);
        chooser.replace_lost(&self.gone, &failed);
        self.relieving.retain(|id| chooser.relieve(*id));
        // Keep brokers in `filling` while moves run: a partition that is moving now may be a candidate later.
        let is_quiet = running.is_empty() && chooser.choices.is_empty();
        self.filling.retain(|id| chooser.fill(*id) || !is_quiet);
        if is_uneven && chooser.choices.is_empty() {
            chooser.even_out(traffic);
            // Wait one load window, so that the load reports show the effect of these moves.
            if settings.level == Level::On {
                self.uneven_since = None;
            }
        }
        lines.extend(chooser.stuck.into_iter().take(LISTED_MAX));
        chooser.choices
    }

    /// Begins or suggests a move. Returns it if it belongs into the journal.
    fn begin(&mut self, choice: Choice, level: Level, step: &mut Step) -> Option<Move> {
        let Choice { planned, replicas, is_handover } = choice;
        let subject = if is_handover { "the leadership of " } else { "" };
        let detail = format!("{subject}{}", planned.text());
        if level != Level::On {
            step.status.lines.push(Line::new(Kind::Suggests, planned.reason(), detail));
            return None;
        }
        step.reassign.push((planned.place.clone(), Some(replicas)));
        if is_handover {
            step.elect.push(planned.place.clone());
            self.finish(&planned, "moved the leadership of");
            return None;
        }
        self.unlogged.push(format!("moves {detail}: {}", planned.reason()));
        step.status.lines.push(Line::new(Kind::Moves, planned.reason(), detail));
        self.progress.insert(planned.place.clone(), Progress::new(self.now));
        Some(planned)
    }

    fn note(&mut self, reason: String, detail: String) {
        self.unlogged.push(format!("{detail}: {reason}"));
        self.events.push_front((self.now, Line::new(Kind::Did, reason, detail)));
        self.events.truncate(EVENTS_MAX);
    }

    fn sum_up(&mut self, level: Level, step: &mut Step) {
        let lines = &mut step.status.lines;
        let has = |kind: Kind| lines.iter().any(|line| line.kind == kind);
        let states = [
            (Kind::Moves, "moves replicas"),
            (Kind::Stuck, "cannot repair everything"),
            (Kind::Waits, "waits"),
            (Kind::Suggests, "suggests moves"),
        ];
        let state = states.into_iter().find(|(kind, _)| has(*kind));
        let state = state.map_or("has nothing to do", |(_, state)| state);
        let level = match level {
            Level::Off => "off",
            Level::Suggest => "suggest",
            Level::On => "on",
        };
        lines.insert(
            0,
            Line::new(Kind::State, format!("the healer {state}"), format!("level {level}")),
        );
        lines.extend(self.events.iter().map(|(at, line)| Line {
            detail: format!("{} s ago: {}", (self.now - at) / 1000, line.detail),
            ..line.clone()
        }));
        step.status.done = self.done;
        step.status.cancelled = self.cancelled;
        step.events = std::mem::take(&mut self.unlogged);
    }
}
