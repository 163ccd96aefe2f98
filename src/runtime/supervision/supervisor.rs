//! The actor that runs children: it starts them in order and restarts dead ones. It stops them last to first, and
//! independent ones together. Never panics itself, and never looks into a child.
//!
//! Every decision follows from an event (a death, a deadline, a request) and the state of a slot: `Running` and
//! `Stopping` children are alive as far as the supervisor knows, `Stopped` and `Offline` ones are not.

use std::collections::{BTreeMap, HashMap, VecDeque};
use std::fmt;
use std::sync::Arc;

use actix::{
    Actor, ActorContext, AsyncContext, Context, Handler, Message, ResponseFuture, SpawnHandle,
};
use tokio::sync::oneshot;

use super::child::{Child, Incarnation, Intensity, Restart, Stop};
use super::handle::DeathWatch;
use super::status::{State, StatusTree};
use vltava_protocol::clock::Clock;
use vltava_protocol::types::Millis;

/// How many of the children that may stop together are asked to stop at a time.
const TOGETHER_MAX: usize = 64;

/// The reason why a supervisor ended.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum End {
    /// The supervisor was asked to stop.
    Stopped,
    /// This child died too often, or must not die at all.
    GaveUp(String),
}

/// Adds a child to a running supervisor and starts it.
#[derive(Debug)]
pub struct AddChild(pub Child);

/// Why a child was not added.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NotAdded {
    /// There is a child of that name.
    Exists,
    /// The supervisor is stopping.
    Stopping,
}

impl fmt::Display for NotAdded {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Exists => "it runs already",
            Self::Stopping => "its supervisor is stopping",
        })
    }
}

impl Message for AddChild {
    type Result = Result<(), NotAdded>;
}

/// Stops a child for good and forgets it. The answer comes once it is gone (or overdue), and is false if there was no
/// such child.
#[derive(Debug)]
pub struct RemoveChild(pub Arc<str>);

impl Message for RemoveChild {
    type Result = bool;
}

/// Answered after all earlier messages, so that children added before it are started.
#[derive(Clone, Copy, Debug)]
pub struct Settle;

/// The notice that a child has ended, sent when its `DeathWatch` is dropped.
pub(super) struct ChildDown {
    pub(super) child: u64,
    pub(super) incarnation: u64,
    pub(super) failed: bool,
    pub(super) moves: bool,
}

crate::without_reply!(Settle, ChildDown);

/// A child, with its current state.
struct Slot {
    spec: Child,
    state: State,
    /// The incarnation number: notices about earlier incarnations are ignored.
    incarnation: u64,
    /// The running child; taken when it is asked to stop, so that it is asked once.
    stop: Option<Incarnation>,
    /// The timer that ends the wait for the child to stop.
    stop_deadline_timer: Option<SpawnHandle>,
    /// The times of the child's recent restarts, if it has an intensity of its own.
    recent: VecDeque<Millis>,
    status: StatusTree,
    /// Set when the child is being removed: the callers to notify when it is gone.
    removal: Option<Vec<oneshot::Sender<()>>>,
}

type OnEnd = dyn FnOnce(End) + Send;

/// The actor that starts, restarts and stops child actors.
pub struct Supervisor {
    name: Arc<str>,
    intensity: Intensity,
    clock: Clock,
    /// The children in start order, by a number that is never reused: a death notice may come for a removed child.
    slots: BTreeMap<u64, Slot>,
    /// The children's numbers by name, since there may be tens of thousands of children.
    by_name: HashMap<Arc<str>, u64>,
    next_id: u64,
    /// The times of the recent restarts of children without an intensity of their own.
    recent: VecDeque<Millis>,
    /// The reason why the supervisor is ending, set once. From then on no child starts, and all children stop.
    ending: Option<End>,
    on_end: Option<Box<OnEnd>>,
    status: StatusTree,
    watch: Option<DeathWatch>,
}

impl fmt::Debug for Supervisor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Supervisor({}, {} children)", self.name, self.slots.len())
    }
}

impl Supervisor {
    /// A supervisor without children that accepts restarts up to `intensity`.
    pub fn new(name: impl Into<Arc<str>>, intensity: Intensity, clock: Clock) -> Self {
        let name = name.into();
        let status = StatusTree::new(Arc::clone(&name), clock.clone());
        status.supervises();
        Self {
            name,
            intensity,
            clock,
            slots: BTreeMap::new(),
            by_name: HashMap::new(),
            next_id: 0,
            recent: VecDeque::new(),
            ending: None,
            on_end: None,
            status,
            watch: None,
        }
    }

    /// Makes this supervisor a child of another one.
    pub fn under(mut self, watch: DeathWatch) -> Self {
        let status = watch.status.clone();
        self.watch = Some(watch);
        self.with_status_tree(status)
    }

    /// Records the state of its children in an existing status tree.
    pub fn with_status_tree(mut self, status: StatusTree) -> Self {
        status.supervises();
        self.status = status;
        self
    }

    /// Calls `callback` when the supervisor has ended and all children are gone. For the root
    /// supervisor.
    pub fn on_end(mut self, callback: impl FnOnce(End) + Send + 'static) -> Self {
        self.on_end = Some(Box::new(callback));
        self
    }

    /// Adds a child that is started with the supervisor.
    ///
    /// # Panics
    /// If there is a child of that name already.
    pub fn child(mut self, child: Child) -> Self {
        assert!(!self.by_name.contains_key(&child.name), "two children named {}", child.name);
        self.insert(child);
        self
    }

    /// The states of the children.
    pub fn status(&self) -> StatusTree {
        self.status.clone()
    }

    /// Adds a slot for a child that is not started yet, and returns its number.
    fn insert(&mut self, spec: Child) -> u64 {
        let id = self.next_id;
        self.next_id += 1;
        self.by_name.insert(Arc::clone(&spec.name), id);
        let slot = Slot {
            status: StatusTree::new(Arc::clone(&spec.name), self.clock.clone()),
            spec,
            state: State::Stopped,
            incarnation: 0,
            stop: None,
            stop_deadline_timer: None,
            recent: VecDeque::new(),
            removal: None,
        };
        self.slots.insert(id, slot);
        id
    }

    /// Starts a new incarnation of a child.
    fn start(&mut self, id: u64, ctx: &mut Context<Self>) {
        let Some(slot) = self.slots.get_mut(&id) else { return };
        slot.incarnation += 1;
        slot.state = State::Running;
        match slot.incarnation {
            1 => self.status.add(id, slot.status.clone()),
            _ => slot.status.start_again(),
        }

        // The factory owns the `DeathWatch` from here: a panic in it drops the watch, which reports the death.
        let watch = DeathWatch {
            child: id,
            incarnation: slot.incarnation,
            parent: Some(ctx.address()),
            status: slot.status.clone(),
            failed: false,
            moves: false,
        };
        slot.stop = Some((slot.spec.start)(watch));
    }

    /// Asks a child to stop, and goes on without it after its deadline.
    fn stop_child(&mut self, id: u64, ctx: &mut Context<Self>) {
        let Some(slot) = self.slots.get_mut(&id) else { return };
        slot.state = State::Stopping;
        slot.status.set_state(State::Stopping);
        if let Some(incarnation) = slot.stop.take() {
            // Bypasses the mailbox limit, which is safe: each incarnation gets only one `Stop`.
            incarnation.stop.do_send(Stop);
        }
        let incarnation = slot.incarnation;
        let stop_deadline_timer = ctx.run_later(slot.spec.stop_within, move |supervisor, ctx| {
            supervisor.on_overdue(id, incarnation, ctx)
        });
        slot.stop_deadline_timer = Some(stop_deadline_timer);
    }

    /// Gives up waiting for an incarnation that has not stopped in time.
    fn on_overdue(&mut self, id: u64, incarnation: u64, ctx: &mut Context<Self>) {
        let Some(slot) = self.slots.get_mut(&id).filter(|slot| slot.incarnation == incarnation)
        else {
            return;
        };
        slot.stop_deadline_timer = None;
        if slot.state == State::Stopping {
            tracing::warn!(supervisor = %self.name, child = %slot.spec.name, "child has not stopped in time; going on without it");
            self.on_stopped(id, ctx);
        }
    }

    /// Begins to stop all children, last to first, unless that has begun already.
    fn end(&mut self, end: End, ctx: &mut Context<Self>) {
        if self.ending.is_none() {
            self.ending = Some(end);
            self.status.set_state(State::Stopping);
            self.stop_next_children(ctx);
        }
    }

    /// Takes the next step of the supervisor's shutdown, and is called again whenever a child has
    /// stopped.
    ///
    /// Children stop in the reverse order of their start. So this asks the last live child to stop.
    /// If that child is marked `together`, those directly before it that are marked too stop with
    /// it, up to `TOGETHER_MAX` at a time. Once no child is alive, the supervisor ends.
    fn stop_next_children(&mut self, ctx: &mut Context<Self>) {
        // During a shutdown, children that have stopped are removed from `slots`. So this loop
        // stays short however many children there were.
        let mut stopping_count = 0;
        let mut all_may_stop_together = true;
        let mut to_ask = Vec::new();
        for (&id, slot) in self.slots.iter().rev() {
            match slot.state {
                State::Stopped | State::Offline => continue,
                State::Stopping | State::Running => all_may_stop_together &= slot.spec.together,
            }
            // The first live child found stops in any case. Another joins it only if it and all
            // those found so far are marked `together`.
            if (stopping_count > 0 && !all_may_stop_together) || stopping_count == TOGETHER_MAX {
                break;
            }
            stopping_count += 1;
            // A child that is stopping counts, but has been asked already.
            if slot.state == State::Running {
                to_ask.push(id);
            }
        }

        for id in to_ask {
            self.stop_child(id, ctx);
        }
        if stopping_count == 0 {
            ctx.stop();
        }
    }

    /// Handles a child that was asked to stop and has ended, or has missed its deadline.
    fn on_stopped(&mut self, id: u64, ctx: &mut Context<Self>) {
        let Some(slot) = self.slots.get_mut(&id) else { return };
        slot.state = State::Stopped;
        slot.stop = None;
        if let Some(stop_deadline_timer) = slot.stop_deadline_timer.take() {
            ctx.cancel_future(stop_deadline_timer);
        }
        slot.status.set_state(State::Stopped);
        // Make the child's handle point to no actor.
        (slot.spec.clear)();

        // A child never starts again if somebody has asked to remove it, or if the whole supervisor
        // shuts down. Its slot is then dropped.
        let removal_waiters = slot.removal.take();
        let is_being_removed = removal_waiters.is_some();
        let is_shutting_down = self.ending.is_some();
        if is_being_removed {
            self.status.remove(id);
        }
        if is_being_removed || is_shutting_down {
            self.forget(id);
        }
        for waiter in removal_waiters.into_iter().flatten() {
            // The receiver may have been dropped.
            let _ = waiter.send(());
        }
        if is_shutting_down {
            self.stop_next_children(ctx);
        }
    }

    fn forget(&mut self, id: u64) {
        if let Some(slot) = self.slots.remove(&id) {
            self.by_name.remove(&slot.spec.name);
        }
    }

    /// Counts a restart; false once there are too many.
    fn may_restart(&mut self, id: u64) -> bool {
        let now = self.clock.monotonic();
        let Some(slot) = self.slots.get_mut(&id) else { return false };
        match slot.spec.intensity {
            Some(intensity) => count_restart(&mut slot.recent, intensity, now),
            None => count_restart(&mut self.recent, self.intensity, now),
        }
    }

    /// Handles a child that ended without being asked to stop. `failed` says that it panicked or
    /// reported a failure.
    ///
    /// 1. A child that is only restarted on a panic, and has ended normally, stays stopped.
    /// 2. Otherwise the child is restarted, unless its policy is `Never` or there have been too
    ///    many restarts lately.
    /// 3. Otherwise it stays offline. If it has an `on_give_up` callback, that is told. If not, the
    ///    supervisor itself ends.
    fn on_died(&mut self, id: u64, failed: bool, ctx: &mut Context<Self>) {
        let Some(slot) = self.slots.get_mut(&id) else { return };
        let name = Arc::clone(&slot.spec.name);
        let restart = slot.spec.restart;
        // Make the child's handle point to no actor.
        (slot.spec.clear)();
        slot.stop = None;

        if restart == Restart::OnPanic && !failed {
            tracing::debug!(supervisor = %self.name, child = %name, "child has ended");
            slot.state = State::Stopped;
            slot.status.set_state(State::Stopped);
            return;
        }

        if restart != Restart::Never && self.may_restart(id) {
            tracing::warn!(supervisor = %self.name, child = %name, failed, "child died; starting it again");
            if let Some(slot) = self.slots.get(&id) {
                self.status.child_restarted(&slot.status);
            }
            return self.start(id, ctx);
        }

        let Some(slot) = self.slots.get_mut(&id) else { return };
        slot.state = State::Offline;
        slot.status.set_state(State::Offline);
        match slot.spec.on_give_up.clone() {
            Some(on_give_up) => {
                tracing::error!(supervisor = %self.name, child = %name, "child stays offline");
                on_give_up(&name);
            }
            None => {
                tracing::error!(supervisor = %self.name, child = %name, failed, "child died; giving up");
                self.end(End::GaveUp(name.to_string()), ctx);
            }
        }
    }
}

/// Counts one more restart at `now`, and returns whether that is still within the intensity.
fn count_restart(recent: &mut VecDeque<Millis>, intensity: Intensity, now: Millis) -> bool {
    let window_ms = Millis::try_from(intensity.window.as_millis()).unwrap_or(Millis::MAX);
    while recent.front().is_some_and(|then| now - then > window_ms) {
        recent.pop_front();
    }
    recent.push_back(now);
    recent.len() <= intensity.restarts
}

impl Actor for Supervisor {
    type Context = Context<Self>;

    fn started(&mut self, ctx: &mut Self::Context) {
        let ids: Vec<_> = self.slots.keys().copied().collect();
        for id in ids {
            self.start(id, ctx);
        }
    }
}

impl Drop for Supervisor {
    /// Notifies the parent last: the children are gone by now, unless the supervisor was torn down.
    fn drop(&mut self) {
        for incarnation in self.slots.values_mut().rev().filter_map(|slot| slot.stop.take()) {
            incarnation.stop.do_send(Stop);
        }
        let end = self.ending.take().unwrap_or(End::Stopped);
        self.status.set_state(State::Stopped);
        if let (Some(watch), End::GaveUp(_)) = (&mut self.watch, &end) {
            watch.fail();
        }
        if let Some(on_end) = self.on_end.take() {
            on_end(end);
        }
    }
}

impl Handler<ChildDown> for Supervisor {
    type Result = ();

    fn handle(&mut self, down: ChildDown, ctx: &mut Self::Context) {
        let slot = self.slots.get(&down.child).filter(|slot| slot.incarnation == down.incarnation);
        let Some(state) = slot.map(|slot| slot.state) else { return };
        match state {
            State::Stopping => self.on_stopped(down.child, ctx),
            State::Running if self.ending.is_some() => self.on_stopped(down.child, ctx),
            State::Running if down.moves => self.start(down.child, ctx),
            State::Running => self.on_died(down.child, down.failed, ctx),
            State::Stopped | State::Offline => {}
        }
    }
}

impl Handler<Stop> for Supervisor {
    type Result = ();

    fn handle(&mut self, _: Stop, ctx: &mut Self::Context) {
        self.end(End::Stopped, ctx);
    }
}

impl Handler<AddChild> for Supervisor {
    type Result = Result<(), NotAdded>;

    fn handle(&mut self, AddChild(child): AddChild, ctx: &mut Self::Context) -> Self::Result {
        if self.ending.is_some() {
            return Err(NotAdded::Stopping);
        }
        if self.by_name.contains_key(&child.name) {
            return Err(NotAdded::Exists);
        }
        let id = self.insert(child);
        self.start(id, ctx);
        Ok(())
    }
}

impl Handler<Settle> for Supervisor {
    type Result = ();

    fn handle(&mut self, _: Settle, _: &mut Self::Context) {}
}

impl Handler<RemoveChild> for Supervisor {
    type Result = ResponseFuture<bool>;

    fn handle(&mut self, RemoveChild(name): RemoveChild, ctx: &mut Self::Context) -> Self::Result {
        let id = self.by_name.get(&name).copied();
        let Some((id, slot)) = id.and_then(|id| Some((id, self.slots.get_mut(&id)?))) else {
            return Box::pin(async { false });
        };

        let (sender, removed) = oneshot::channel();
        slot.removal.get_or_insert_default().push(sender);
        let state = slot.state;
        match state {
            State::Running if self.ending.is_none() => self.stop_child(id, ctx),
            State::Running | State::Stopping => {}
            State::Stopped | State::Offline => self.on_stopped(id, ctx),
        }
        Box::pin(async move {
            // The sender is dropped without a message only together with the supervisor, and then the child is gone as
            // well.
            let _ = removed.await;
            true
        })
    }
}
