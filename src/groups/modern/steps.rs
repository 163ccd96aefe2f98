//! The steps of a heartbeat that are the same in all protocols, in their order.

use std::sync::Arc;

use tracing::info;

use super::group::GroupOf;
use super::member::{Current, Member, MemberState};
use super::protocol::Protocol;
use super::records::Change;
use crate::history;
use crate::machine::Timer;
use crate::step::Step;
use vltava_coordinator::StoredRecord;
use vltava_protocol::types::Millis;

impl<P: Protocol> GroupOf<P> {
    /// Moves a returning static member to its new member id. `restore` rewrites the protocol's own records that were
    /// removed with the old id.
    pub(crate) fn replace(
        &mut self,
        old: &Arc<str>,
        new: &Arc<str>,
        step: &mut Step,
        restore: impl FnOnce(&mut Self, &mut Vec<StoredRecord>),
    ) {
        let Some(member) = self.members.get(old).cloned() else { return };
        let target = self.target(old).cloned().unwrap_or_default();
        info!(group = %self.id, old = %old, new = %new, "a static member has rejoined with a new member id");

        // Write each record after those that it depends on: removal, profile, target, current assignment.
        let out = &mut step.out.records;
        self.write_removal(old, out);
        self.write(Change::Profile(new.clone(), Some(member.profile)), out);
        restore(self, out);
        self.write(Change::Target(new.clone(), Some(target)), out);
        let current = Current { epoch: 0, previous_epoch: 0, ..member.current };
        self.write(Change::Current(new.clone(), Some(current)), out);
        step.cancel_all(&self.id, old);
    }

    /// Stores what a member reports about itself, such as its subscription, and notes the change in the
    /// group's history. Returns false, and does nothing, if the group has this `profile` already.
    pub(crate) fn store_profile(
        &mut self,
        member_id: &Arc<str>,
        profile: P::Profile,
        step: &mut Step,
    ) -> bool {
        match self.members.get(member_id) {
            Some(member) if *member.profile == profile => return false,
            // A classic member sends another profile in each rebalance, which is not worth an event.
            Some(member) if member.is_classic() => {}
            Some(_) => {
                let (client_id, host) = P::client(&profile);
                step.record_member_event(
                    &self.id,
                    client_id,
                    host,
                    "sent a new subscription or new settings",
                )
            }
            None => {
                let (client_id, host) = P::client(&profile);
                step.record_member_event(&self.id, client_id, host, history::JOINED)
            }
        }

        let change = Change::Profile(member_id.clone(), Some(Arc::new(profile)));
        self.write(change, &mut step.out.records);
        true
    }

    /// Stores the target assignment for the group's epoch. Only targets that have changed are written.
    pub(crate) fn store_targets(
        &mut self,
        targets: impl Iterator<Item = (Arc<str>, P::Target)>,
        assignor: &str,
        step: &mut Step,
    ) {
        for (member_id, target) in targets {
            if self.target(&member_id) != Some(&target) {
                self.write(Change::Target(member_id, Some(target)), &mut step.out.records);
            }
        }
        self.write_target_epoch(step.now, &mut step.out.records);
        let epoch = self.epochs.group;
        let members = self.members.len();
        info!(group = %self.id, epoch, members, assignor, "computed a new target assignment");
    }

    /// Stores a member's next assignment, if it differs, and sets or cancels its revocation timer.
    pub(crate) fn store_current(
        &mut self,
        member_id: &Arc<str>,
        next: Current<P>,
        step: &mut Step,
    ) {
        let Some(member) = self.members.get(member_id) else { return };
        if member.current == next {
            return;
        }

        match next.state {
            // A classic member revokes when it rejoins, and has its own timers for that.
            _ if member.is_classic() => {}
            MemberState::Unrevoked => self.set_revocation_timer(member, step),
            _ => step.cancel(self.revocation_timer(member)),
        }
        self.write(Change::Current(member_id.clone(), Some(next)), &mut step.out.records);
    }

    pub(super) fn set_revocation_timer(&self, member: &Member<P>, step: &mut Step) {
        step.set_timer(
            self.revocation_timer(member),
            Millis::from(P::rebalance_timeout_ms(&member.profile)),
        );
    }

    fn revocation_timer(&self, member: &Member<P>) -> Timer {
        Timer::Revocation { group: self.id.clone(), member: member.id.clone() }
    }

    /// The time until a member's next heartbeat: short if it has a pending change or the group has
    /// changed recently, and otherwise `idle_ms`.
    pub(crate) fn interval_ms(
        &self,
        member: &Member<P>,
        idle_ms: i32,
        has_changed_recently: bool,
    ) -> i32 {
        const SHORT_MS_MIN: i32 = 50;
        const SHORT_MS_MAX: i32 = 500;
        if self.is_settled(member) && !has_changed_recently {
            return idle_ms;
        }
        // A busy coordinator can answer four heartbeats per millisecond.
        let fair_ms = i32::try_from(self.members.len() / 4).unwrap_or(i32::MAX);
        fair_ms.clamp(SHORT_MS_MIN, SHORT_MS_MAX).min(idle_ms)
    }
}
