//! A request's view of the registry state, limited by the client's read permissions and a work budget.

use std::cell::Cell;

use crate::fault::Fault;
use crate::routes::{Need, Rights};
use crate::state::State;

/// The client that has sent a request.
pub(super) struct Sender<'a> {
    pub(super) rights: &'a dyn Rights,
    /// Whether the request has exhausted its work budget. Its result is then invalid.
    pub(super) is_cut_short: Cell<bool>,
}

/// A request's view of the registry state, limited by the client's read permissions and a work budget.
#[derive(Clone, Copy)]
pub(super) struct Scope<'a> {
    pub(super) state: &'a State,
    sender: Option<&'a Sender<'a>>,
    /// Whether the response may reveal content of the parsed schemas.
    reveals: bool,
}

impl<'a> Scope<'a> {
    pub(super) const fn for_request(state: &'a State, sender: &'a Sender<'a>) -> Self {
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

    /// The same limits for another state.
    pub(super) const fn with_state(self, state: &'a State) -> Self {
        Self { state, ..self }
    }

    /// Refuses a subject that the client may not read.
    pub(super) fn check_readable(self, subject: &str) -> Result<(), Fault> {
        let Some(Sender { rights, .. }) = self.sender else { return Ok(()) };
        if !self.reveals {
            return Ok(());
        }

        // Only a denial goes to the audit log: a request may pass through a million references.
        if rights.sees(subject) || rights.may(Need::Read, Some(subject)) {
            Ok(())
        } else {
            Err(Fault::denied(Need::Read, &format!("the subject '{subject}'")))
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

    /// Charges the work budget for parsing schemas that take `bytes` of memory. Fails if it is exhausted.
    pub(super) fn spend(self, bytes: usize) -> Result<(), Fault> {
        let Some(sender) = self.sender else { return Ok(()) };
        sender.is_cut_short.set(sender.is_cut_short.get() || !sender.rights.may_spend(bytes));
        if self.is_cut_short() { Err(Fault::cut_short()) } else { Ok(()) }
    }

    pub(super) fn is_cut_short(self) -> bool {
        self.sender.is_some_and(|sender| sender.is_cut_short.get())
    }
}
