//! The description of one child, as its supervisor needs it. Never holds the child itself.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use actix::dev::channel::channel;
use actix::{Actor, Addr, Context, Handler, Recipient};
use actix_rt::ArbiterHandle;

use super::handle::{DeathWatch, Handle};
use crate::device::Device;
use crate::task;

/// The reaction of a supervisor to the death of a child.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Restart {
    /// Restart the child, whatever the cause of its death.
    Always,
    /// Restart the child only after a panic or a failure that it has reported; a normal end is final.
    OnPanic,
    /// The supervisor gives up as soon as the child dies.
    Never,
}

/// At most `restarts` restarts within `window`; one more is too many.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Intensity {
    /// How many restarts are accepted.
    pub restarts: usize,
    /// The period in which restarts are counted.
    pub window: Duration,
}

impl Intensity {
    /// `restarts` restarts within a minute.
    pub const fn per_minute(restarts: usize) -> Self {
        Self { restarts, window: Duration::from_secs(60) }
    }
}

/// Asks a supervised actor to end: it finishes its work and then calls `ctx.stop()`. Its [`DeathWatch`] reports the end
/// to the supervisor.
#[derive(Clone, Copy, Debug)]
pub struct Stop;

crate::without_reply!(Stop);

/// Makes actors handle [`Stop`] by stopping at once: they have no work to finish.
#[macro_export]
macro_rules! stops_at_once {
    ($actor:ty) => {
        impl actix::Handler<$crate::supervision::Stop> for $actor {
            type Result = ();

            fn handle(&mut self, _: $crate::supervision::Stop, ctx: &mut Self::Context) {
                actix::ActorContext::stop(ctx);
            }
        }
    };
}

/// Makes types messages of actors that get no reply.
#[macro_export]
macro_rules! without_reply {
    ($($message:ty),+) => {
        $(impl actix::Message for $message {
            type Result = ();
        })+
    };
}

/// The thread on which a child runs, and the disk that it uses.
#[derive(Clone, Debug, Default)]
pub struct Host {
    /// The child's thread; none for the supervisor's own.
    pub thread: Option<ArbiterHandle>,
    /// The disk that the child may wait for on that thread.
    pub device: Option<Arc<Device>>,
}

/// A type-erased handle to a running child.
pub(super) struct Incarnation {
    /// The address for asking the child to stop.
    pub(super) stop: Recipient<Stop>,
}

pub(super) type Start = dyn Fn(DeathWatch) -> Incarnation + Send + Sync;
pub(super) type OnGiveUp = dyn Fn(&str) + Send + Sync;

/// The specification of one child: its name, its factory, and its restart policy.
#[derive(Clone)]
pub struct Child {
    pub(super) name: Arc<str>,
    /// The restart policy.
    pub(super) restart: Restart,
    /// The child's own restart limit; none if its restarts count together with its siblings'.
    pub(super) intensity: Option<Intensity>,
    /// Called with the child's name when it is left down; without this callback the supervisor gives up instead.
    pub(super) on_give_up: Option<Arc<OnGiveUp>>,
    /// How long the supervisor waits for the child to stop.
    pub(super) stop_within: Duration,
    /// Whether the child may stop concurrently with adjacent children that have this set too.
    pub(super) together: bool,
    /// Starts the actor and points its handle to it.
    pub(super) start: Arc<Start>,
    /// Clears the child's handle, so that it points to no actor.
    pub(super) clear: Arc<dyn Fn() + Send + Sync>,
}

impl fmt::Debug for Child {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Child({}, {:?})", self.name, self.restart)
    }
}

impl Child {
    /// A child that `make` rebuilds on every start, on the supervisor's own thread. `mailbox` is its capacity for
    /// messages; `handle` will point to it. By default it is always restarted and has five seconds to stop.
    pub fn new<A>(
        name: impl Into<Arc<str>>,
        mailbox: usize,
        handle: &Handle<A>,
        make: impl Fn(DeathWatch) -> A + Send + Sync + 'static,
    ) -> Self
    where
        A: Actor<Context = Context<A>> + Handler<Stop>,
    {
        Self::on(name, Host::default, mailbox, handle, make)
    }

    /// Like `new`, but on the thread of `arbiter`; the factory runs there too.
    pub fn on_arbiter<A>(
        name: impl Into<Arc<str>>,
        arbiter: ArbiterHandle,
        mailbox: usize,
        handle: &Handle<A>,
        make: impl Fn(DeathWatch) -> A + Send + Sync + 'static,
    ) -> Self
    where
        A: Actor<Context = Context<A>> + Handler<Stop>,
    {
        let host = move || Host { thread: Some(arbiter.clone()), device: None };
        Self::on(name, host, mailbox, handle, make)
    }

    /// Describes a child actor that runs on the thread which `host` returns at each start.
    ///
    /// `make` builds the actor anew for every start. The actor must keep the `DeathWatch` that it
    /// is given, because dropping that tells the supervisor of the actor's end. `mailbox` is the
    /// actor's capacity for messages. `handle` is kept pointing to the running actor, so that
    /// others can reach it across restarts.
    ///
    /// By default the child is always restarted, and has five seconds to stop.
    pub fn on<A>(
        name: impl Into<Arc<str>>,
        host: impl Fn() -> Host + Send + Sync + 'static,
        mailbox: usize,
        handle: &Handle<A>,
        make: impl Fn(DeathWatch) -> A + Send + Sync + 'static,
    ) -> Self
    where
        A: Actor<Context = Context<A>> + Handler<Stop>,
    {
        let make = Arc::new(make);
        let handle_to_set = handle.clone();
        let handle_to_clear = handle.clone();
        // The supervisor calls `start` for each start of the child, and `clear` when it has ended.
        // All that it keeps of a running child is the address to which it can send `Stop`.
        let start = move |watch| {
            let make = Arc::clone(&make);
            let addr = launch(host(), mailbox, move || make(watch));
            handle_to_set.set(Some(addr.clone()));
            Incarnation { stop: addr.recipient() }
        };

        Self {
            name: name.into(),
            restart: Restart::Always,
            intensity: None,
            on_give_up: None,
            stop_within: Duration::from_secs(5),
            together: false,
            start: Arc::new(start),
            clear: Arc::new(move || handle_to_clear.set(None)),
        }
    }

    /// Renames the child.
    pub fn named(mut self, name: impl Into<Arc<str>>) -> Self {
        self.name = name.into();
        self
    }

    /// Sets the child's restart policy.
    #[cfg(test)]
    pub(crate) fn restart(mut self, restart: Restart) -> Self {
        self.restart = restart;
        self
    }

    /// Counts this child's restarts by themselves instead of with its siblings'.
    pub fn intensity(mut self, intensity: Intensity) -> Self {
        self.intensity = Some(intensity);
        self
    }

    /// Leaves only this child down where the supervisor would otherwise give up, and calls
    /// `callback` with its name.
    pub fn on_give_up(mut self, callback: impl Fn(&str) + Send + Sync + 'static) -> Self {
        self.on_give_up = Some(Arc::new(callback));
        self
    }

    /// Sets how long the child may take to stop before the supervisor goes on without it.
    pub fn stop_within(mut self, deadline: Duration) -> Self {
        self.stop_within = deadline;
        self
    }

    /// Lets the child stop concurrently with adjacent children that have this set too: none of them needs another.
    pub fn together(mut self) -> Self {
        self.together = true;
        self
    }
}

/// Starts an actor on its host's thread, and returns its address at once. `make` runs later, on
/// that thread, so a panic in it kills the new actor and not the caller.
fn launch<A>(
    Host { thread, device }: Host,
    mailbox: usize,
    make: impl FnOnce() -> A + Send + 'static,
) -> Addr<A>
where
    A: Actor<Context = Context<A>>,
{
    // Create the mailbox before the actor, so that messages can be sent to the address at once.
    let (sender, receiver) = channel(mailbox);
    let run = move || {
        let actor = Context::with_receiver(receiver).into_future(make());
        match device {
            // A simulated fault of the disk slows down the actor that uses it.
            Some(device) => task::spawn(device.pace(Box::new(actor))),
            None => task::spawn(actor),
        };
    };

    match thread {
        // If the arbiter's thread has ended, it drops the closure. That drops the `DeathWatch` in
        // `make`, which reports the child's death to the supervisor.
        Some(arbiter) => {
            arbiter.spawn_fn(run);
        }
        None => {
            task::spawn(async move { run() });
        }
    }
    Addr::new(sender)
}
