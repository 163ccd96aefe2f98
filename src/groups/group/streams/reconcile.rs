//! Moves a member towards its target assignment: first it gives up tasks, then it gets those that are free.
//!
//! Kafka's rules. A task has one active owner. A process has one copy of a task's state, so none of its members gets a
//! task that another of them still has in any role. A member that changes its own role for a task does so in one step:
//! the state stays where it is. Pure.

use super::member::{Current, MemberState};
use super::tasks::{Held, TaskId, TaskSet, Tasks};
use crate::error::{ApiError, ErrorCode};

/// The inputs for the next step of one member.
pub(crate) struct Reconciler<'a> {
    /// Its current assignment.
    pub(crate) current: &'a Current,
    /// The epoch of the target assignment.
    pub(crate) target_epoch: i32,
    /// Its target assignment.
    pub(crate) target: &'a Tasks,
    /// The tasks that it reports; none without a report.
    pub(crate) owned: Option<&'a Tasks>,
    /// The member that has an active task, and whether it runs in the same process.
    pub(crate) owner: &'a dyn Fn(&TaskId) -> Option<bool>,
    /// All members of the same process, with this one.
    pub(crate) process: &'a [&'a Current],
}

/// The next assignment while it is being made: what stays, what goes, and what comes.
#[derive(Default)]
struct Next {
    held: Held,
    revoking: Held,
    coming: Held,
    waits: bool,
}

impl Reconciler<'_> {
    /// The next assignment; the current one if the member cannot move.
    ///
    /// # Errors
    /// `FENCED_MEMBER_EPOCH` if the member's state is unknown.
    pub(crate) fn step(&self) -> Result<Current, ApiError> {
        let current = self.current;
        Ok(match current.state {
            MemberState::Stable if current.epoch == self.target_epoch => current.clone(),
            MemberState::Stable | MemberState::UnreleasedTasks => self.next(current.epoch),
            MemberState::UnrevokedTasks if self.may_have(&current.revoking) => current.clone(),
            MemberState::UnrevokedTasks => self.next(current.epoch.saturating_add(1)),
            MemberState::Unknown if self.owned.is_some_and(Tasks::is_empty) => {
                self.next(self.target_epoch)
            }
            MemberState::Unknown => {
                return Err(ApiError::new(
                    ErrorCode::FencedMemberEpoch,
                    "The streams group member is in a unknown state. The member must abandon all its tasks and rejoin.",
                ));
            }
        })
    }

    /// Whether the member still has some of these tasks. Without a report it may.
    fn may_have(&self, tasks: &Held) -> bool {
        self.owned.is_none_or(|owned| tasks.overlaps(owned))
    }

    fn next(&self, epoch: i32) -> Current {
        let mut next = Next::default();
        self.sort_active(&mut next);
        self.sort_standby(&mut next);
        self.sort_warmup(&mut next);
        self.change_roles(&mut next);
        let must_revoke = !next.revoking.is_empty() && self.may_have(&next.revoking);
        self.keep_copies_until_promoted(&mut next, must_revoke);
        let previous_epoch = self.current.epoch;
        if must_revoke {
            let (held, revoking) = (next.held, next.revoking);
            let state = MemberState::UnrevokedTasks;
            return Current { epoch, previous_epoch, state, held, revoking };
        }
        next.held.active.extend(next.coming.active);
        next.held.standby.extend(next.coming.standby);
        next.held.warmup.extend(next.coming.warmup);
        let state = if next.waits { MemberState::UnreleasedTasks } else { MemberState::Stable };
        let revoking = Held::default();
        Current { epoch: self.target_epoch, previous_epoch, state, held: next.held, revoking }
    }

    fn sort_active(&self, next: &mut Next) {
        for (task, since) in &self.current.held.active {
            let is_wanted = self.target.active.contains(task);
            let into = if is_wanted { &mut next.held } else { &mut next.revoking };
            into.active.insert(task.clone(), *since);
        }
        for task in &self.target.active {
            if next.held.active.contains_key(task) {
                continue;
            }
            let is_taken = (self.owner)(task).is_some()
                || self.other_has(task, |held| &held.standby)
                || self.other_has(task, |held| &held.warmup);
            if is_taken {
                next.waits = true;
            } else {
                next.coming.active.insert(task.clone(), self.target_epoch);
            }
        }
    }

    fn sort_standby(&self, next: &mut Next) {
        let (kept, gone) = split(&self.current.held.standby, &self.target.standby);
        for task in self.target.standby.difference(&kept) {
            let is_active_here =
                (self.owner)(task) == Some(true) && !self.current.held.active.contains_key(task);
            if is_active_here
                || self.process_has(task, |held| &held.standby)
                || self.other_has(task, |held| &held.warmup)
            {
                next.waits = true;
            } else {
                next.coming.standby.insert(task.clone());
            }
        }
        (next.held.standby, next.revoking.standby) = (kept, gone);
    }

    fn sort_warmup(&self, next: &mut Next) {
        let (kept, gone) = split(&self.current.held.warmup, &self.target.warmup);
        for task in self.target.warmup.difference(&kept) {
            if (self.owner)(task) == Some(true)
                || self.other_has(task, |held| &held.standby)
                || self.process_has(task, |held| &held.warmup)
            {
                next.waits = true;
            } else {
                next.coming.warmup.insert(task.clone());
            }
        }
        (next.held.warmup, next.revoking.warmup) = (kept, gone);
    }

    /// A task whose state is on the member already gets its new role at once: from active to standby, and between
    /// standby and warm-up.
    fn change_roles(&self, next: &mut Next) {
        for task in self.current.held.active.keys() {
            if next.coming.standby.remove(task) {
                next.held.standby.insert(task.clone());
            }
        }
        for task in &self.current.held.standby {
            if next.coming.warmup.remove(task) {
                next.held.warmup.insert(task.clone());
                next.revoking.standby.remove(task);
            }
        }
        for task in &self.current.held.warmup {
            if next.coming.standby.remove(task) {
                next.held.standby.insert(task.clone());
                next.revoking.warmup.remove(task);
            }
        }
        // A copy that becomes active need not be given up.
        next.revoking.standby.retain(|task| !self.target.active.contains(task));
        next.revoking.warmup.retain(|task| !self.target.active.contains(task));
    }

    /// The member keeps the copy of a task that it is to process, until it gets the task.
    fn keep_copies_until_promoted(&self, next: &mut Next, must_revoke: bool) {
        let is_kept = |task: &&TaskId| {
            let comes_now = !must_revoke && next.coming.active.contains_key(*task);
            self.target.active.contains(*task) && !comes_now
        };
        let standby: Vec<TaskId> =
            self.current.held.standby.iter().filter(is_kept).cloned().collect();
        let warmup: Vec<TaskId> =
            self.current.held.warmup.iter().filter(is_kept).cloned().collect();
        next.held.standby.extend(standby);
        next.held.warmup.extend(warmup);
    }

    /// Whether a member of the process has the task in this role, or must still give it up.
    fn process_has(&self, task: &TaskId, role: fn(&Held) -> &TaskSet) -> bool {
        self.process.iter().any(|member| {
            role(&member.held).contains(task) || role(&member.revoking).contains(task)
        })
    }

    /// The same for the other members of the process.
    fn other_has(&self, task: &TaskId, role: fn(&Held) -> &TaskSet) -> bool {
        !role(&self.current.held).contains(task) && self.process_has(task, role)
    }
}

/// The tasks that stay, and those that go.
fn split(tasks: &TaskSet, target: &TaskSet) -> (TaskSet, TaskSet) {
    tasks.iter().cloned().partition(|task| target.contains(task))
}
