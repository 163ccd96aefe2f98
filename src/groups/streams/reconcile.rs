//! Moves a member towards its target assignment: first it gives up tasks, then it gets those that are free.
//!
//! The rules are Kafka's. A task has one active owner. A process has one replica of a task's state, so a member never
//! gets a task that another member of its process still has in any role. A member changes its own role for a task in
//! one step, since the state does not move. Pure.

use super::member::Current;
use super::tasks::{AssignedTasks, TaskId, TaskSet, Tasks};
use crate::modern::member::MemberState;
use vltava_protocol::error::{ApiError, ErrorCode};

/// The inputs for one member's next reconciliation step.
pub(crate) struct Reconciler<'a> {
    pub(crate) current: &'a Current,
    /// The epoch of the target assignment.
    pub(crate) target_epoch: i32,
    pub(crate) target: &'a Tasks,
    /// The tasks that the member reports owning; none if it sent no report.
    pub(crate) owned: Option<&'a Tasks>,
    /// For an active task: none if it has no owner, else whether the owner runs in the same process.
    pub(crate) owner: &'a dyn Fn(&TaskId) -> Option<bool>,
    /// The current assignments of all members of this member's process, including its own.
    pub(crate) process: &'a [&'a Current],
}

/// The next assignment under construction: the tasks to keep, to revoke and to add.
#[derive(Default)]
struct Next {
    assigned: AssignedTasks,
    revoking: AssignedTasks,
    adding: AssignedTasks,
    /// Whether the target has a task that another member must release first.
    waits: bool,
}

impl Reconciler<'_> {
    /// The member's next assignment; its current one if it cannot advance towards the target.
    ///
    /// # Errors
    /// `FENCED_MEMBER_EPOCH` if the member's state is unknown.
    pub(crate) fn step(&self) -> Result<Current, ApiError> {
        let current = self.current;
        Ok(match current.state {
            MemberState::Stable if current.epoch == self.target_epoch => current.clone(),
            MemberState::Stable | MemberState::Unreleased => self.next(current.epoch),
            MemberState::Unrevoked if self.may_have(&current.revoking) => current.clone(),
            MemberState::Unrevoked => self.next(current.epoch.saturating_add(1)),
            MemberState::Unknown if self.owned.is_some_and(Tasks::is_empty) => {
                self.next(self.target_epoch)
            }
            MemberState::Unknown => {
                return Err(ApiError::new(
                    ErrorCode::FencedMemberEpoch,
                    "The coordinator does not know this member's state. Give up the tasks, and join again.",
                ));
            }
        })
    }

    /// Whether the member may still own some of these tasks. True if it has not reported its tasks.
    fn may_have(&self, tasks: &AssignedTasks) -> bool {
        self.owned.is_none_or(|owned| tasks.overlaps(owned))
    }

    /// Computes the member's next assignment from its target.
    ///
    /// If the member must first revoke tasks, it gets `epoch` and no new tasks. Otherwise it
    /// advances to the target's epoch, and gets the tasks that are free.
    fn next(&self, epoch: i32) -> Current {
        // For each role, sort the tasks into those to keep (`assigned`), to revoke, and to add.
        // `waits` is set if another member must first release a task of the target.
        let mut next = Next::default();
        self.plan_active(&mut next);
        self.plan_standby(&mut next);
        self.plan_warmup(&mut next);
        // Tasks whose state is on this member already change their role without being revoked.
        self.change_roles(&mut next);
        // There is no revocation to wait for if the member reports that it has none of the tasks.
        let must_revoke = !next.revoking.is_empty() && self.may_have(&next.revoking);
        // A standby task that is to become active is kept until then, so that its state stays warm.
        self.keep_copies_until_promoted(&mut next, must_revoke);

        let previous_epoch = self.current.epoch;
        if must_revoke {
            let assigned = next.assigned;
            let revoking = next.revoking;
            let state = MemberState::Unrevoked;
            return Current { epoch, previous_epoch, state, assigned, revoking };
        }

        next.assigned.active.extend(next.adding.active);
        next.assigned.standby.extend(next.adding.standby);
        next.assigned.warmup.extend(next.adding.warmup);
        let state = if next.waits { MemberState::Unreleased } else { MemberState::Stable };
        let revoking = AssignedTasks::default();
        Current {
            epoch: self.target_epoch,
            previous_epoch,
            state,
            assigned: next.assigned,
            revoking,
        }
    }

    /// Decides which active tasks the member keeps, revokes and adds. It must wait for a task that
    /// has an owner, or whose state another member of its process uses.
    fn plan_active(&self, next: &mut Next) {
        for (task, since) in &self.current.assigned.active {
            let is_wanted = self.target.active.contains(task);
            let into = if is_wanted { &mut next.assigned } else { &mut next.revoking };
            into.active.insert(task.clone(), *since);
        }

        for task in &self.target.active {
            if next.assigned.active.contains_key(task) {
                continue;
            }
            let is_taken = (self.owner)(task).is_some()
                || self.other_has(task, |tasks| &tasks.standby)
                || self.other_has(task, |tasks| &tasks.warmup);
            if is_taken {
                next.waits = true;
            } else {
                next.adding.active.insert(task.clone(), self.target_epoch);
            }
        }
    }

    /// Decides which standby tasks the member keeps, revokes and adds. It must wait for a task
    /// whose state its process still uses, except that it may demote a task of its own.
    fn plan_standby(&self, next: &mut Next) {
        let (kept, revoked) = split(&self.current.assigned.standby, &self.target.standby);
        for task in self.target.standby.difference(&kept) {
            let is_active_here = (self.owner)(task) == Some(true)
                && !self.current.assigned.active.contains_key(task);
            if is_active_here
                || self.process_has(task, |tasks| &tasks.standby)
                || self.other_has(task, |tasks| &tasks.warmup)
            {
                next.waits = true;
            } else {
                next.adding.standby.insert(task.clone());
            }
        }
        next.assigned.standby = kept;
        next.revoking.standby = revoked;
    }

    /// Decides which warm-up tasks the member keeps, revokes and adds. It must wait for a task
    /// whose state its process still uses, except that it may convert a standby task of its own.
    fn plan_warmup(&self, next: &mut Next) {
        let (kept, revoked) = split(&self.current.assigned.warmup, &self.target.warmup);
        for task in self.target.warmup.difference(&kept) {
            if (self.owner)(task) == Some(true)
                || self.other_has(task, |tasks| &tasks.standby)
                || self.process_has(task, |tasks| &tasks.warmup)
            {
                next.waits = true;
            } else {
                next.adding.warmup.insert(task.clone());
            }
        }
        next.assigned.warmup = kept;
        next.revoking.warmup = revoked;
    }

    /// A task whose state is on the member already gets its new role at once: from active to standby, and between
    /// standby and warm-up.
    fn change_roles(&self, next: &mut Next) {
        for task in self.current.assigned.active.keys() {
            if next.adding.standby.remove(task) {
                next.assigned.standby.insert(task.clone());
            }
        }
        for task in &self.current.assigned.standby {
            if next.adding.warmup.remove(task) {
                next.assigned.warmup.insert(task.clone());
                next.revoking.standby.remove(task);
            }
        }
        for task in &self.current.assigned.warmup {
            if next.adding.standby.remove(task) {
                next.assigned.standby.insert(task.clone());
                next.revoking.warmup.remove(task);
            }
        }

        // A standby task that becomes active need not be revoked.
        next.revoking.standby.retain(|task| !self.target.active.contains(task));
        next.revoking.warmup.retain(|task| !self.target.active.contains(task));
    }

    /// The member keeps the standby of a task that it will run as active, until it gets that task.
    fn keep_copies_until_promoted(&self, next: &mut Next, must_revoke: bool) {
        let is_kept = |task: &&TaskId| {
            let comes_now = !must_revoke && next.adding.active.contains_key(*task);
            self.target.active.contains(*task) && !comes_now
        };
        let standby: Vec<TaskId> =
            self.current.assigned.standby.iter().filter(is_kept).cloned().collect();
        let warmup: Vec<TaskId> =
            self.current.assigned.warmup.iter().filter(is_kept).cloned().collect();
        next.assigned.standby.extend(standby);
        next.assigned.warmup.extend(warmup);
    }

    /// Whether a member of the process has the task in this role, or must still give it up.
    fn process_has(&self, task: &TaskId, role: fn(&AssignedTasks) -> &TaskSet) -> bool {
        self.process.iter().any(|member| {
            role(&member.assigned).contains(task) || role(&member.revoking).contains(task)
        })
    }

    /// Like `process_has`, but only for the other members of the process.
    fn other_has(&self, task: &TaskId, role: fn(&AssignedTasks) -> &TaskSet) -> bool {
        !role(&self.current.assigned).contains(task) && self.process_has(task, role)
    }
}

/// Splits `tasks` into those to keep and those to revoke.
fn split(tasks: &TaskSet, target: &TaskSet) -> (TaskSet, TaskSet) {
    tasks.iter().cloned().partition(|task| target.contains(task))
}
