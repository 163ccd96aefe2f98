//! The offsets of a consumer group: when they expire, and when they are older than the group.

use super::super::builders::commit_of;
use super::super::replies::recorded;
use super::super::shard::Shard;
use super::client::{Client, change, cluster};
use crate::machine::Group;
use crate::request::GroupRequest;
use crate::settings::GroupSettings;

fn commit(client: &Client, shard: &mut Shard) {
    let mut request = commit_of("a", [0], 5);
    request.member_id = client.id.clone();
    request.generation_id_or_member_epoch = client.epoch;
    shard.ask(GroupRequest::CommitOffsets { request, version: 9 });
}

fn has_offsets(shard: &Shard) -> bool {
    shard.machine.offsets.committed_by("g").is_some()
}

/// A consumer of an idle topic may not commit for a long time. Its offsets must still be there when it restarts.
#[test]
fn offsets_stay_until_the_group_has_been_empty_for_long() {
    let settings = GroupSettings {
        offsets_retention_ms: 60_000,
        retention_check_interval_ms: 10_000,
        ..GroupSettings::default()
    };
    let mut shard = Shard::new(settings);
    change(&mut shard, cluster(&[("a", 1)]));
    let mut client = Client::new("m", &["a"]);
    client.beat("g", &mut shard);
    commit(&client, &mut shard);
    for _ in 0..4 {
        shard.advance(20_000);
        client.beat("g", &mut shard);
    }
    client.epoch = -1;
    client.beat("g", &mut shard);
    shard.advance(20_000);
    assert!(has_offsets(&shard), "the group has just become empty");
    shard.reload();
    shard.advance(30_000);
    assert!(has_offsets(&shard), "a new shard knows since when it is empty");
    shard.advance(20_000);
    assert!(!has_offsets(&shard));
}

/// The first commit under a name creates a classic group. After compaction the offsets precede the consumer group's
/// records, and the tombstones of the earlier group.
#[test]
fn a_compacted_log_that_begins_with_the_offsets_of_a_group_can_be_loaded() {
    let mut shard = Shard::with_topics(&[("a", 1)]);
    commit(&Client { epoch: -1, ..Client::default() }, &mut shard);
    assert!(has_offsets(&shard));
    for id in ["gone", "m"] {
        let mut client = Client::new(id, &["a"]);
        assert!(client.beat("g", &mut shard));
        if id == "gone" {
            client.epoch = -1;
            client.beat("g", &mut shard);
        }
    }
    let loaded = shard.successor_after_compaction();
    let Some(Group::Consumer(group)) = loaded.groups.get("g") else { panic!("it is lost") };
    assert_eq!(group.members.keys().map(|id| &**id).collect::<Vec<_>>(), ["m"]);
    assert_eq!(recorded(&loaded), recorded(&shard.machine));
    assert!(loaded.offsets.committed_by("g").is_some());
}

/// A follower that was away has its old records, and then those that the leader's compaction has left.
#[test]
fn a_partition_keeps_its_owner_if_compaction_has_removed_the_release_by_the_former_one() {
    let mut shard = Shard::with_topics(&[("a", 2), ("b", 1)]);
    let mut former = Client::new("former", &["a"]);
    let mut next = Client::new("next", &["a"]);
    former.beat("g", &mut shard);
    let away_from = shard.log.len();
    for _ in 0..3 {
        next.beat("g", &mut shard);
        former.beat("g", &mut shard);
    }
    assert_eq!(next.owned.len(), 1);
    former.topics.push("b".to_owned());
    former.beat("g", &mut shard);
    for (time, record) in shard.log.split_off(away_from) {
        let replaced = shard.log[away_from..].iter().position(|(_, it)| it.key == record.key);
        if let Some(at) = replaced {
            shard.log.remove(away_from + at);
        }
        shard.log.push((time, record));
    }
    assert_eq!(recorded(&shard.successor()), recorded(&shard.machine));
}
