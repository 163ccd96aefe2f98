//! Computes the target assignment of a streams group. `reconcile` moves the members towards it.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::assign::{NAME, Spec, SpecMember, assign};
use super::heartbeat::Inputs;
use super::protocol::StreamsGroup;
use super::tasks::Tasks;
use crate::step::Step;
use vltava_protocol::types::Millis;

impl StreamsGroup {
    /// Computes the target assignment for the current epoch, unless it is delayed. Returns the reason for a delay,
    /// which is sent to the members.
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
        let interval_ms = Millis::from(inputs.settings.common.assignment_interval_ms.value);
        if self.epochs.is_assignment_recent(interval_ms, step.now) {
            return Some("The next assignment waits for the end of the assignment interval.");
        }

        let ids: Vec<Arc<str>> = self.members.keys().cloned().collect();
        let targets = self.new_targets(inputs);
        self.store_targets(ids.into_iter().zip(targets), NAME, step);
        None
    }

    /// One target for each member. While topics are missing nobody has tasks.
    fn new_targets(&self, inputs: Inputs<'_>) -> Vec<Tasks> {
        let Some(configured) = self.configured().filter(|configured| configured.problem.is_none())
        else {
            return vec![Tasks::default(); self.members.len()];
        };
        let nothing = BTreeMap::new();
        let members = self.members.values().map(|member| SpecMember {
            process_id: &member.profile.process_id,
            current: &member.current.assigned,
            offsets: self
                .volatile
                .offsets
                .get(&member.id)
                .map_or(&nothing, |reported| &reported.offsets),
        });
        assign(&Spec {
            members: members.collect(),
            subtopologies: &configured.subtopologies,
            standbys: usize::try_from(inputs.settings.standby_replicas.value).unwrap_or(0),
        })
    }
}
