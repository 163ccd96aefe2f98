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

    /// Stores a member's profile, unless the group has it already. Returns whether it was stored.
    pub(crate) fn store_profile(
        &mut self,
        member_id: &Arc<str>,
        profile: P::Profile,
        step: &mut Step,
    ) -> bool {
        match self.members.get(member_id) {
            Some(member) if *member.profile == profile => return false,
            // A classic member sends another profile in each rebalance.
            Some(member) if member.is_classic() => {}
            Some(_) => {
                step.tell(&self.id, P::client(&profile), "sent a new subscription or new settings")
            }
            None => step.tell(&self.id, P::client(&profile), history::JOINED),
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

    /// Stores a member's next assignment, and starts or ends its time for revoking.
    pub(crate) fn store_current(
        &mut self,
        member_id: &Arc<str>,
        next: Current<P>,
        step: &mut Step,
    ) {
        let member = self.members.get(member_id);
        let Some(member) = member.filter(|member| member.current != next) else { return };
        match next.state {
            // A classic member revokes when it rejoins, and has its own timers for that.
            _ if member.is_classic() => {}
            MemberState::Unrevoked => self.watch_revocation(member, step),
            _ => step.cancel(self.revocation(member)),
        }
        self.write(Change::Current(member_id.clone(), Some(next)), &mut step.out.records);
    }

    pub(super) fn watch_revocation(&self, member: &Member<P>, step: &mut Step) {
        step.wake(self.revocation(member), Millis::from(P::rebalance_timeout_ms(&member.profile)));
    }

    fn revocation(&self, member: &Member<P>) -> Timer {
        Timer::Revocation { group: self.id.clone(), member: member.id.clone() }
    }

    /// The time until a member's next heartbeat: a short one if it has a pending change or the group
    /// `has_changed_recently`, else `idle_ms`.
    pub(crate) fn interval_ms(
        &self,
        member: &Member<P>,
        idle_ms: i32,
        has_changed_recently: bool,
    ) -> i32 {
        const SOON_MS: (i32, i32) = (50, 500);
        if self.is_settled(member) && !has_changed_recently {
            return idle_ms;
        }
        // A busy coordinator can answer four heartbeats per millisecond.
        let fair_ms = i32::try_from(self.members.len() / 4).unwrap_or(i32::MAX);
        fair_ms.clamp(SOON_MS.0, SOON_MS.1).min(idle_ms)
    }
}
