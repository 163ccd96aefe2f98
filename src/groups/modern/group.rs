//! The state of one group. Members and their assignments change only by a [`Change`], whether it is written or
//! replayed, so that memory and log never differ.
//!
//! This file makes no decisions about groups.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use super::epochs::Epochs;
use super::member::{Current, Member};
use super::owners::Owners;
use super::protocol::Protocol;
use super::records::Change;
use vltava_coordinator::StoredRecord;
use vltava_protocol::types::Millis;

/// The state of a group with server-side assignment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum State {
    /// No members.
    Empty,
    /// A streams group's topics are missing or incorrectly partitioned.
    NotReady,
    /// The target assignment is older than the group's epoch.
    Assigning,
    /// Some members have not reached the target assignment.
    Reconciling,
    /// All members have their target assignment.
    Stable,
}

impl State {
    /// Kafka's name of the group state.
    pub(crate) const fn name(self) -> &'static str {
        match self {
            Self::Empty => "Empty",
            Self::NotReady => "NotReady",
            Self::Assigning => "Assigning",
            Self::Reconciling => "Reconciling",
            Self::Stable => "Stable",
        }
    }
}

/// A group of the protocol `P`.
#[derive(Clone)]
pub(crate) struct GroupOf<P: Protocol> {
    pub(crate) id: Arc<str>,
    pub(crate) epochs: Epochs,
    pub(crate) members: BTreeMap<Arc<str>, Member<P>>,
    /// The member ids of static members, by instance id.
    instances: BTreeMap<Arc<str>, Arc<str>>,
    pub(crate) targets: BTreeMap<Arc<str>, P::Target>,
    /// The owner of each partition or active task. A member owns it until it has revoked it.
    owners: Owners<P::Part>,
    /// The stored state that only this protocol has.
    pub(crate) specific: P,

    // The remaining fields are never written, and are reset when the shard is loaded.
    /// Whether a heartbeat has checked the metadata of the group's topics since it last changed.
    pub(crate) has_checked_topics: bool,
    /// When the group's epoch was last raised.
    pub(crate) changed_at: Millis,
    pub(crate) volatile: P::Volatile,
}

/// Shows the state that a replay restores.
impl<P: Protocol> fmt::Debug for GroupOf<P> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct(P::KIND.name())
            .field("id", &self.id)
            .field("epochs", &self.epochs)
            .field("members", &self.members)
            .field("instances", &self.instances)
            .field("targets", &self.targets)
            .field("owners", &self.owners)
            .field("own", &self.specific)
            .finish_non_exhaustive()
    }
}

impl<P: Protocol> GroupOf<P> {
    /// A group without members.
    pub(crate) fn new(id: Arc<str>) -> Self {
        let epoch = P::FIRST_EPOCH;
        Self {
            id,
            epochs: Epochs { group: epoch, assignment: epoch, ..Epochs::default() },
            members: BTreeMap::new(),
            instances: BTreeMap::new(),
            targets: BTreeMap::new(),
            owners: Owners::default(),
            specific: P::default(),
            has_checked_topics: false,
            changed_at: 0,
            volatile: Default::default(),
        }
    }

    pub(crate) fn state(&self) -> State {
        P::state(self)
    }

    /// The state that follows from the epochs of the group and its members.
    pub(crate) fn progress(&self) -> State {
        if self.members.is_empty() {
            State::Empty
        } else if self.epochs.is_assignment_due() {
            State::Assigning
        } else if self.members.values().all(|member| self.is_settled(member)) {
            State::Stable
        } else {
            State::Reconciling
        }
    }

    /// Whether the member has its whole target assignment, and no new target assignment is due.
    pub(crate) fn is_settled(&self, member: &Member<P>) -> bool {
        !self.epochs.is_assignment_due() && member.is_reconciled_to(self.epochs.assignment)
    }

    /// The target assignment of a member.
    pub(crate) fn target(&self, member_id: &str) -> Option<&P::Target> {
        self.targets.get(member_id)
    }

    /// The member that has a partition or an active task.
    pub(crate) fn owner(&self, part: &P::Part) -> Option<&Member<P>> {
        self.members.get(self.owners.owner(part)?)
    }

    /// The member with this instance id.
    pub(crate) fn static_member(&self, instance_id: &str) -> Option<&Member<P>> {
        self.members.get(self.instances.get(instance_id)?)
    }

    /// A copy of the member with this id; a new member if there is none.
    pub(crate) fn member_or_new(&self, member_id: &str) -> Member<P> {
        self.members.get(member_id).cloned().unwrap_or_else(|| Member::new(member_id.into()))
    }

    /// Writes the record of a change, and applies it.
    pub(crate) fn write(&mut self, change: Change<P>, out: &mut Vec<StoredRecord>) {
        out.push(P::record(&self.id, &change));
        self.apply(change);
    }

    /// Writes that the target assignment is the one for the group's epoch. `made_at` is 0 if none was computed.
    pub(crate) fn write_target_epoch(&mut self, made_at: Millis, out: &mut Vec<StoredRecord>) {
        self.write(Change::TargetEpoch(Some((self.epochs.group, made_at))), out);
    }

    /// Removes a member.
    pub(super) fn write_removal(&mut self, member_id: &Arc<str>, out: &mut Vec<StoredRecord>) {
        self.write(Change::Current(member_id.clone(), None), out);
        self.write(Change::Target(member_id.clone(), None), out);
        self.write(Change::Profile(member_id.clone(), None), out);
        P::member_removed(self, member_id, out);
    }

    /// Applies a change to the group in memory.
    pub(crate) fn apply(&mut self, change: Change<P>) {
        match change {
            Change::Profile(member_id, Some(profile)) => self.set_profile(member_id, profile),
            Change::Profile(member_id, None) => self.remove(&member_id),
            Change::Target(member_id, Some(target)) => {
                self.targets.insert(member_id, target);
            }
            Change::Target(member_id, None) => {
                self.targets.remove(&member_id);
            }
            Change::Current(member_id, None) if !self.members.contains_key(&member_id) => {}
            Change::Current(member_id, current) => {
                self.set_current(member_id, current.unwrap_or_default());
            }
            Change::TargetEpoch(Some((epoch, made_at))) => {
                self.epochs.assignment = epoch;
                self.epochs.assigned_at = made_at;
            }
            Change::TargetEpoch(None) => self.epochs.assignment = -1,
        }
    }

    fn set_profile(&mut self, member_id: Arc<str>, profile: Arc<P::Profile>) {
        let mut member = self.members.remove(&member_id).unwrap_or_else(|| Member::new(member_id));
        self.forget_profile(&member);
        self.specific.count(&profile, true);
        if let Some(instance) = P::instance_id(&profile) {
            self.instances.insert(instance.clone(), member.id.clone());
        }
        member.profile = profile;
        self.members.insert(member.id.clone(), member);
    }

    /// Removes a member's profile from the subscriber counts and from the instance ids.
    fn forget_profile(&mut self, member: &Member<P>) {
        self.specific.count(&member.profile, false);
        if let Some(instance) = P::instance_id(&member.profile)
            && self.instances.get(instance) == Some(&member.id)
        {
            self.instances.remove(instance);
        }
    }

    fn set_current(&mut self, member_id: Arc<str>, current: Current<P>) {
        // Create the member if needed: compaction may have removed its earlier metadata record.
        let member = self.members.entry(member_id).or_insert_with_key(|id| Member::new(id.clone()));
        self.owners.release(member.current.exclusive(), &member.id);
        self.owners.claim(current.exclusive(), &member.id);
        member.current = current;
    }

    fn remove(&mut self, member_id: &str) {
        self.targets.remove(member_id);
        if let Some(member) = self.members.remove(member_id) {
            self.owners.release(member.current.exclusive(), member_id);
            self.forget_profile(&member);
        }
    }
}
