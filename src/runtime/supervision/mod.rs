//! Supervision: a parent starts its children from factories and is notified of every death. It starts a dead child
//! again with new state, or gives up and dies itself. Knows nothing about the work of the children.
//!
//! A [`Supervisor`] is an actor, so supervisors nest. It holds [`Child`]ren: a name, a factory, a policy. The factory
//! receives a [`DeathWatch`], which the new actor keeps as its last field. When the actor stops or panics, the watch is
//! dropped with it and notifies the supervisor. Other actors reach the child through a [`Handle`], which stays valid
//! across restarts, or a [`Port`], which is a handle for one kind of message. A [`StatusTree`] shows the state of every
//! actor and its restarts.
//!
//! actix's own `Supervisor` restarts only after `ctx.stop()`, keeps the old (possibly corrupt) value, and does not
//! survive a panic; this module replaces it. Never glob-import actix's prelude: it exports that name too.
//!
//! # The lifecycle of a child
//!
//! ```text
//!             start                 Stop, or RemoveChild
//! (added) ──────────► Running ────────────────────────────► Stopping ── gone, or overdue ──► Stopped
//!                      ▲   │ its watch is dropped
//!                      │   ▼
//!                      └─ died: may it restart (its policy, its intensity or its siblings')?
//!                              yes: start, a new life       no: Offline, and either `on_give_up` or
//!                              a quiet end: Stopped             the supervisor ends: GaveUp, a death in turn
//! ```
//!
//! Each start is a new, numbered *incarnation*. A death notice names the incarnation that ended. A late notice, for a
//! child that was given up as overdue and perhaps started again, is ignored.
//!
//! # What must stay true
//!
//! - At most one incarnation of a child runs, except for an overdue one: it was told to stop, and the supervisor has
//!   stopped waiting for it.
//! - Children stop one after the other, in the reverse order of their start, so that no child outlives another that it
//!   needs. Neighbours that are marked as independent stop together.
//! - A [`Handle`] points to a dead actor only until its death is reported. A request in that time fails with [`Down`]
//!   and never hangs.
//! - The `DeathWatch` is an actor's last field: when the supervisor is notified, the actor has released everything else
//!   that it held (files, locks, ports), so its next incarnation can take them.
//! - A factory runs on the child's own task: a panic in it is a death like any other, and never the supervisor's.
//!
//! # What is deliberately missing
//!
//! Erlang's strategies that restart siblings together: a child reaches another through its handle, and must handle its
//! being down. There is no delay between restarts either; a child that should restart less often has an intensity of
//! its own.

mod child;
mod handle;
mod status;
mod supervisor;
mod task;
#[cfg(test)]
mod tests;

pub use child::{Child, Host, Intensity, Restart, Stop};
pub use handle::{DeathWatch, Down, Handle, Port, Refused};
pub use status::{State, Status, StatusTree};
pub use supervisor::{AddChild, End, NotAdded, RemoveChild, Settle, Supervisor};
pub use task::Task;
