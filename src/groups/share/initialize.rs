//! Initializes the state of partitions at the share coordinator. Only partitions with such state are assigned.

use std::collections::BTreeMap;

use super::heartbeat::Inputs;
use super::protocol::{Share, ShareGroup};
use super::states::{Partitions, TopicState};
use crate::machine::GroupMachine;
use crate::step::Step;
use vltava_protocol::collect::CollectMap;
use vltava_protocol::types::{Millis, Offset, PartitionId, TopicId};
use vltava_protocol::wire::messages::initialize_share_group_state::{
    InitializeShareGroupStateRequest, InitializeStateData, PartitionData,
};

/// The backoff after the share coordinator has refused a request, in milliseconds.
const PAUSE_MS: Millis = 1_000;
/// The start offset of a partition whose first reader finds it by `share.auto.offset.reset`.
const UNKNOWN_START: Offset = -1;

/// The answer of the share coordinator to an [`InitializeShareGroupStateRequest`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Outcome {
    /// The epoch of the request.
    pub epoch: i32,
    /// The partitions whose state was initialized.
    pub initialized: Partitions,
    /// The partitions whose state was not initialized.
    pub refused: Partitions,
    /// The highest state epoch that has fenced the request. An earlier group of the same name has left such state.
    pub fenced_by: Option<i32>,
}

impl ShareGroup {
    /// The partitions of the members' topics for which the share coordinator must be asked to
    /// initialize state now. Those with a recent request that is still unanswered are left out.
    /// Returns none for a while after the share coordinator has refused a request, and while a
    /// request to delete state may be in flight.
    pub(super) fn partitions_without_state(
        &self,
        inputs: Inputs<'_>,
        now: Millis,
    ) -> BTreeMap<TopicId, TopicState> {
        let paused_until = self.volatile.paused_until;
        // The pause after a refusal lasts `PAUSE_MS`. Its start is checked too, so that a clock
        // that was set back cannot prolong it.
        let is_paused = (paused_until.saturating_sub(PAUSE_MS)..paused_until).contains(&now);
        // The group's requests to the share coordinator that may still be in flight.
        let calls = &self.volatile.calls;
        let image = inputs.image;
        // State that is initialized during a deletion may be deleted too, or outlive its group.
        if is_paused || calls.may_be_deleting(now) {
            return BTreeMap::new();
        }

        let retry_ms = Millis::from(inputs.settings.initialize_retry_interval_ms);
        self.specific
            .topics
            .keys()
            .filter_map(|name| image.topics.by_name(name))
            .filter_map(|topic| {
                let is_waiting = |id| calls.awaits((topic.id, id), retry_ms, now);
                Some((topic.id, self.specific.states.missing(topic, is_waiting)?))
            })
            .collect_map()
    }

    /// Whether the share coordinator was asked about one of these partitions in the group's present epoch. The next
    /// request needs a higher one, so that the two cannot be mistaken for each other.
    pub(super) fn was_requested_in_this_epoch(
        &self,
        topics: &BTreeMap<TopicId, TopicState>,
    ) -> bool {
        self.volatile.calls.had_epoch(&partitions_in(topics), self.epochs.group)
    }

    /// Returns the request that initializes the `stateless` partitions, or `None` if there are
    /// none.
    pub(super) fn initialize(
        &mut self,
        stateless: BTreeMap<TopicId, TopicState>,
        step: &mut Step,
    ) -> Option<InitializeShareGroupStateRequest> {
        if stateless.is_empty() {
            return None;
        }

        let starts = stateless
            .iter()
            .map(|(id, topic)| {
                // Start at offset 0 for a new partition of a known topic, and for a repeated request, as Kafka does:
                // otherwise records written in the meantime would be skipped.
                let start = if self.specific.states.knows_topic(*id) { 0 } else { UNKNOWN_START };
                (*id, topic.partitions.iter().map(|partition| (*partition, start)).collect_map())
            })
            .collect_map();
        Some(self.request_initialization(stateless, starts, step))
    }

    /// Records that the partitions of `topics` are being initialized, and returns the request for
    /// the share coordinator. `starts` has the start offset of each partition.
    pub(super) fn request_initialization(
        &mut self,
        topics: BTreeMap<TopicId, TopicState>,
        starts: BTreeMap<TopicId, BTreeMap<PartitionId, Offset>>,
        step: &mut Step,
    ) -> InitializeShareGroupStateRequest {
        self.volatile.calls.record_initialization(
            &partitions_in(&topics),
            self.epochs.group,
            step.now,
        );
        self.specific.states.mark_initializing(topics);
        self.write_states(&mut step.out.records);
        initialize_request(&self.id, self.epochs.group, starts)
    }
}

impl GroupMachine {
    /// Handles the share coordinator's answer to a request to initialize state. Partitions that have
    /// their state can be assigned from now on, and the refused ones are tried again later.
    pub(super) fn share_initialized(&mut self, group_id: &str, outcome: Outcome, step: &mut Step) {
        // The group may have been deleted while the request was in flight.
        let Ok(group) = self.group_mut::<Share>(group_id) else { return };
        let Outcome { epoch, initialized, refused, fenced_by } = outcome;
        let group_epoch = group.epochs.group;
        // Record the answer, and keep only the partitions that have not been asked about again
        // since.
        let initialized = group.volatile.calls.answered(initialized, epoch, group_epoch);
        let refused = group.volatile.calls.answered(refused, epoch, group_epoch);

        let before = group.specific.states.clone();
        group.specific.states.mark_initialized(&initialized);
        group.specific.states.stop_initializing(&refused);
        if group.specific.states != before {
            group.write_states(&mut step.out.records);
        }

        if refused.is_empty() {
            return;
        }
        // Try again after a pause. An earlier group of the same name may have left state with an
        // epoch that fences this group's requests (`fenced_by`), so continue above that epoch.
        group.volatile.paused_until = step.now.saturating_add(PAUSE_MS);
        if let Some(state_epoch) = fenced_by.filter(|epoch| *epoch >= group.epochs.group) {
            group.raise_epoch(state_epoch.saturating_add(1), step);
        }
    }
}

fn partitions_in(topics: &BTreeMap<TopicId, TopicState>) -> Partitions {
    topics.iter().map(|(id, topic)| (*id, topic.partitions.clone())).collect_map()
}

/// The request that initializes the state of partitions with these start offsets.
fn initialize_request(
    group_id: &str,
    state_epoch: i32,
    starts: BTreeMap<TopicId, BTreeMap<PartitionId, Offset>>,
) -> InitializeShareGroupStateRequest {
    let topics =
        starts.into_iter().map(|(topic_id, partitions)| {
            let partitions = partitions.into_iter().map(|(partition, start_offset)| {
                PartitionData { partition, state_epoch, start_offset, ..PartitionData::default() }
            });
            InitializeStateData {
                topic_id,
                partitions: partitions.collect(),
                ..InitializeStateData::default()
            }
        });
    InitializeShareGroupStateRequest {
        group_id: group_id.into(),
        topics: topics.collect(),
        ..InitializeShareGroupStateRequest::default()
    }
}
