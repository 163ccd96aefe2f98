//! Computes the target assignment of a streams group. Moving the members is for `reconcile`.

use std::collections::BTreeMap;
use std::sync::Arc;

use tracing::info;

use super::assign::{Spec, SpecMember, assign};
use super::group::StreamsGroup;
use super::heartbeat::Inputs;
use super::tasks::Tasks;
use crate::group::step::Step;

impl StreamsGroup {
    /// Computes the target assignment for the current epoch, unless it must wait. Returns the reason to wait, as
    /// members are told.
    pub(super) fn assign_if_due(
        &mut self,
        inputs: Inputs<'_>,
        step: &mut Step,
    ) -> Option<&'static str> {
        if self.volatile.is_delayed {
            return Some("Assignment delayed due to the configured initial rebalance delay.");
        }
        if !self.epochs.is_assignment_due() {
            return None;
        }
        if self.epochs.is_assignment_recent(inputs.settings.assignment_interval_ms, step.now) {
            return Some("Assignment delayed due to the configured assignment interval.");
        }
        let ids: Vec<Arc<str>> = self.members.keys().cloned().collect();
        for (member_id, target) in ids.iter().zip(self.targets_anew(inputs)) {
            if self.target(member_id) != Some(&target) {
                self.write_target(member_id, target, &mut step.out.records);
            }
        }
        self.write_target_epoch(self.epochs.group, step.now, &mut step.out.records);
        info!(group = %self.id, epoch = self.epochs.group, members = ids.len(), "a new target assignment");
        None
    }

    /// One target for each member. While topics are missing nobody has tasks.
    fn targets_anew(&self, inputs: Inputs<'_>) -> Vec<Tasks> {
        let Some(configured) = self.configured().filter(|one| one.problem.is_none()) else {
            return vec![Tasks::default(); self.members.len()];
        };
        let nothing = BTreeMap::new();
        let members = self.members.values().map(|member| SpecMember {
            process_id: &member.profile.process_id,
            current: &member.current.held,
            offsets: self.volatile.offsets.get(&member.id).map_or(&nothing, |known| &known.offsets),
        });
        assign(&Spec {
            members: members.collect(),
            subtopologies: &configured.subtopologies,
            standbys: inputs.settings.standby_replicas,
        })
    }
}
