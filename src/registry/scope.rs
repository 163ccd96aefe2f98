//! The state as one request may use it: the subjects that its sender may read, and the work that it may cause.

use std::cell::Cell;

use crate::fault::Fault;
use crate::routes::{Need, Rights};
use crate::state::State;

/// The sender of a request.
pub(super) struct Sender<'a> {
    pub(super) rights: &'a dyn Rights,
    /// Whether the request has been refused further work. Its outcome then means nothing.
    pub(super) is_cut_short: Cell<bool>,
}

/// See the module.
#[derive(Clone, Copy)]
pub(super) struct Scope<'a> {
    pub(super) state: &'a State,
    sender: Option<&'a Sender<'a>>,
    /// Whether the answer may show something of the schemas that are parsed.
    reveals: bool,
}

impl<'a> Scope<'a> {
    pub(super) const fn of(state: &'a State, sender: &'a Sender<'a>) -> Self {
        Self { state, sender: Some(sender), reveals: true }
    }

    /// An unrestricted scope, for the broker's own work.
    pub(super) const fn whole(state: &'a State) -> Self {
        Self { state, sender: None, reveals: false }
    }

    /// This scope, for work whose results no response reveals.
    pub(super) const fn hidden(self) -> Self {
        Self { reveals: false, ..self }
    }

    /// Refuses a subject that the sender may not read.
    pub(super) fn check_readable(self, subject: &str) -> Result<(), Fault> {
        let Some(Sender { rights, .. }) = self.sender.filter(|_| self.reveals) else {
            return Ok(());
        };
        // Only a denial goes to the audit log: a request may pass through a million references.
        match rights.sees(subject) || rights.may(Need::Read, Some(subject)) {
            true => Ok(()),
            false => Err(Fault::denied(Need::Read, &format!("the subject '{subject}'"))),
        }
    }

    /// Refuses schemas that would take more memory than one request may.
    pub(super) fn check_weight(self, bytes: usize) -> Result<(), Fault> {
        let bytes_max = self.sender.map_or(usize::MAX, |sender| sender.rights.weight_max());
        if bytes <= bytes_max {
            return Ok(());
        }
        Err(Fault::too_large(format!(
            "with its references it would take more than {} MiB, which is the limit for the memory of this broker",
            bytes_max >> 20
        )))
    }

    /// Asks for the next step of work, which parses schemas that take so many bytes.
    pub(super) fn spend(self, bytes: usize) -> Result<(), Fault> {
        let Some(sender) = self.sender else { return Ok(()) };
        sender.is_cut_short.set(sender.is_cut_short.get() || !sender.rights.may_spend(bytes));
        if self.is_cut_short() { Err(Fault::cut_short()) } else { Ok(()) }
    }

    pub(super) fn is_cut_short(self) -> bool {
        self.sender.is_some_and(|sender| sender.is_cut_short.get())
    }
}
