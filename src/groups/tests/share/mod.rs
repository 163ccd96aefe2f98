//! Tests of share groups: random histories, and the assignor.

mod assignor;
mod fake_coordinator;
mod fuzz;
pub(super) mod scripting;

use self::fuzz::ask;
use super::builders::alter_offsets_of;
use super::consumer::client::{change, cluster};
use super::replies::recorded;
use super::shard::Shard;
use crate::machine::Group;
use crate::settings::GroupSettings;
use crate::share::protocol::ShareGroup;
use crate::share::states::TopicState;
use vltava_protocol::types::OFFSETS_TOPIC;

/// A group must not keep the topics that were deleted while its shard was idle or elsewhere: the share coordinator
/// refuses to delete their state, and then the group could not be deleted.
#[test]
fn topics_deleted_without_a_shard_are_forgotten() {
    let mut shard = Shard::new(GroupSettings::default());
    let image = cluster(&[("a", 1), ("b", 1)]);
    let mut group = ShareGroup::new("s".into());
    let state = |id, name: &str| (id, TopicState { name: name.into(), partitions: [0].into() });
    let known = ["a", "b"].map(|name| state(image.topics.id(name).expect("it is there"), name));
    group.specific.states.initialized = known.into();
    let mut records = Vec::new();
    group.write_states(&mut records);
    records.into_iter().for_each(|record| shard.put(record));
    let topics = |shard: &Shard| match shard.machine.groups.get("s") {
        Some(Group::Share(group)) => group.specific.states.initialized.len(),
        _ => panic!("the group is lost"),
    };

    // A topic missing from a metadata image older than the group does not count as deleted.
    shard.reload();
    assert_eq!(topics(&shard), 2);
    shard.ground.image = cluster(&[("a", 1), (OFFSETS_TOPIC, 2)]);
    shard.reload();
    assert_eq!(topics(&shard), 1);
}

/// A group whose topics were deleted still has records. Without tombstones the next shard would load it again.
#[test]
fn a_group_without_topics_does_not_vanish() {
    let mut shard = Shard::new(GroupSettings::default());
    for image in [cluster(&[("a", 1)]), cluster(&[])] {
        change(&mut shard, image);
        ask(&mut shard, alter_offsets_of("a", 1));
    }
    assert_eq!(recorded(&shard.machine), recorded(&shard.successor()));
}
