//! The group coordinator.

use std::sync::Arc;

use super::notes;
use super::shards::{self, live_settings};
use crate::parts::NodeParts;
use vltava_groups::losses::LostOffsetsSink;
use vltava_groups::machine::GroupMachine;
use vltava_groups::member_count::MemberCount;
use vltava_groups::settings::GroupSettings;
use vltava_protocol::types::{OFFSETS_TOPIC, Uuid};
use vltava_protocol::undo::Cause;
use vltava_runtime::supervision::Child;

/// The manager of the group coordinator's shards.
pub(crate) fn manager(parts: &Arc<NodeParts>, name: &str) -> Child {
    let settings = live_settings(&parts.current, GroupSettings::from_config);
    let metrics = parts.context.metrics.groups.clone();
    let member_count = MemberCount::default();
    let events = parts.context.history.recorder.clone();

    // Offsets that a group loses are saved in a note, so that `vltava undo` can restore them.
    let write_note = notes::writer(parts, OFFSETS_TOPIC);
    let save_lost_offsets: LostOffsetsSink =
        Arc::new(move |group, lost| write_note(group, Cause::Offsets(lost)));

    shards::manager(
        parts,
        name,
        &parts.features.groups,
        OFFSETS_TOPIC,
        &parts.context.groups,
        // Builds the state machine of one shard. All shards add to one count of the node's members.
        move |image| {
            let randomness = Box::new(|| *Uuid::random().as_bytes());
            GroupMachine::new(settings(), image.clone(), randomness)
                .with_live_settings(settings.clone())
                .with_metrics(metrics.clone())
                .with_recorder(events.clone())
                .with_lost_offsets_sink(save_lost_offsets.clone())
                .with_member_count(member_count.for_another_shard())
        },
    )
}
