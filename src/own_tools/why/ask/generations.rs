//! The latest generations of a group, as its coordinator has written them to `__consumer_offsets`.

use std::collections::BTreeMap;
use std::ops::ControlFlow;

use bytes::Bytes;

use crate::why::group::{Client, Generation};
use vltava_client::admin::groups::{Group, Member};
use vltava_client::consumer::Chunk;
use vltava_client::offsets::{LATEST, list_offset};
use vltava_client::read::{self, Stall};
use vltava_client::{ClientError, Cluster};
use vltava_operations::why::owner;
use vltava_protocol::collect::CollectMap;
use vltava_protocol::java::partition_for;
use vltava_protocol::types::{Millis, OFFSETS_TOPIC, Offset, TopicPartition};
use vltava_protocol::wire::messages::fetch::FetchRequest;
use vltava_protocol::wire::stored::group::{GroupKey, GroupValue};

/// How far back the history is read.
pub(super) const WINDOW_MS: Millis = 30 * 60_000;
/// The most records that are read: a busy coordinator writes many offsets.
const RECORDS_MAX: Offset = 500_000;
const FETCH_BYTES: i32 = 8 << 20;

/// A change of a group.
#[derive(Clone, Debug, PartialEq, Eq)]
enum Event {
    /// The members of a classic group's generation.
    Generation(BTreeMap<String, Client>),
    /// A member of a consumer group joins or changes.
    Joined(String, Client),
    Left(String),
    /// A consumer group has a new epoch.
    Epoch,
}

/// Reads the group's partition of `__consumer_offsets` from the time `since` on, and returns the
/// members of each generation, the oldest first. Reads at most the last [`RECORDS_MAX`] records.
pub(super) async fn read(
    cluster: &mut Cluster,
    group: &Group,
    since: Millis,
) -> Result<Vec<Generation>, ClientError> {
    let answer = cluster.metadata(Some(&[OFFSETS_TOPIC.to_owned()]), false).await?;
    let partitions = answer.topics.first().map_or(0, |topic| topic.partitions.len());
    let partition = TopicPartition::new(OFFSETS_TOPIC, partition_for(&group.name, partitions));

    let read_uncommitted = 0;
    let end = list_offset(cluster, &partition, LATEST, read_uncommitted).await?;
    let mut next = match list_offset(cluster, &partition, since, read_uncommitted).await? {
        // The partition has no record at or after `since`.
        -1 => end,
        first => first.max(end - RECORDS_MAX),
    };

    let mut events = Vec::new();
    while next < end {
        let chunk = fetch(cluster, &partition, next, FETCH_BYTES).await?;
        let after = chunk.records(|_, record| {
            let key = record.key.map(Bytes::copy_from_slice).unwrap_or_default();
            let value = record.value.map(Bytes::copy_from_slice);
            if let Some(event) = event(&group.name, key, value) {
                events.push((record.timestamp, event));
            }
            ControlFlow::Continue(())
        })?;
        // The fetch has brought nothing new.
        if after <= next {
            break;
        }
        next = after;
    }

    let present = group.members.iter().map(|member| (member.id.clone(), client(member)));
    Ok(generations(events, present.collect_map()))
}

fn client(member: &Member) -> Client {
    Client { name: owner(&member.client_id, &member.host), ..Client::default() }
}

/// The batches from the one with `from` on, or an empty chunk at the end of a gap.
pub(super) async fn fetch(
    cluster: &mut Cluster,
    place: &TopicPartition,
    from: Offset,
    bytes_max: i32,
) -> Result<Chunk, ClientError> {
    let wanted = cluster.target(place).read_from(from, bytes_max);
    let options = FetchRequest { max_wait_ms: 500, ..Default::default() };
    let leader = cluster.leader(&place.topic, place.partition).unwrap_or(-1);
    let fetched = read::once(&*cluster.node(leader).await?, wanted, options).await?;
    if fetched.stall == Some(Stall::Throttled) {
        return Err(ClientError::Protocol("the response is empty".to_owned()));
    }
    Ok(fetched.chunk)
}

/// Decodes a record of `__consumer_offsets` into the change that it makes to `group`. Returns `None` for
/// committed offsets, for records of other groups, and for versions that are not known.
fn event(group: &str, key: Bytes, value: Option<Bytes>) -> Option<Event> {
    let key = GroupKey::decode(key).ok()?;
    let kind = key.key();
    let value = value.map(|value| GroupValue::decode(kind, value)).transpose().ok()?;

    match (key, value) {
        // The classic protocol writes all members with each generation.
        (GroupKey::GroupMetadata(key), Some(GroupValue::GroupMetadata(value)))
            if key.group == group =>
        {
            let members = value.members.into_iter().map(|member| {
                let client = Client {
                    name: owner(&member.client_id, &member.client_host),
                    session_ms: i64::from(member.session_timeout),
                    poll_ms: i64::from(member.rebalance_timeout),
                };
                (member.member_id, client)
            });
            Some(Event::Generation(members.collect_map()))
        }
        // The consumer protocol (KIP-848) writes the epoch and each member separately.
        (GroupKey::ConsumerGroupMetadata(key), Some(_)) if key.group_id == group => {
            Some(Event::Epoch)
        }
        (GroupKey::ConsumerGroupMemberMetadata(key), value) if key.group_id == group => {
            Some(match value {
                Some(GroupValue::ConsumerGroupMemberMetadata(value)) => {
                    let client = Client {
                        name: owner(&value.client_id, &value.client_host),
                        // In this protocol the session timeout is not the client's, and is not in
                        // the record. 0 stands for unknown.
                        session_ms: 0,
                        poll_ms: i64::from(value.rebalance_timeout_ms),
                    };
                    Event::Joined(key.member_id, client)
                }
                // A tombstone.
                _ => Event::Left(key.member_id),
            })
        }
        _ => None,
    }
}

/// Reconstructs the members of each generation from the `events`, the oldest first. `present` are the
/// group's members now.
///
/// The classic protocol records all members with each generation. The consumer protocol records only
/// who joins and who leaves, so its members before the first event must be inferred: they are the
/// present ones, without those that join later, and with those that leave.
fn generations(events: Vec<(Millis, Event)>, present: BTreeMap<String, Client>) -> Vec<Generation> {
    // Go back through the events to find the members at the start, and then forward again.
    let mut members = present;
    for (_, event) in events.iter().rev() {
        match event {
            Event::Joined(id, _) => {
                members.remove(id);
            }
            Event::Left(id) => {
                // A tombstone has only the member's id, so its client is unknown.
                let client = Client { name: format!("member {id}"), ..Client::default() };
                members.insert(id.clone(), client);
            }
            _ => {}
        }
    }

    let mut generations = Vec::new();
    for (at, event) in events {
        match event {
            Event::Generation(members) => generations.push(Generation { at, members }),
            Event::Epoch => generations.push(Generation { at, members: members.clone() }),
            Event::Joined(id, client) => {
                members.insert(id, client);
            }
            Event::Left(id) => {
                members.remove(&id);
            }
        }
    }
    generations
}

#[cfg(test)]
mod tests {
    use super::*;
    use vltava_protocol::wire::stored::group::{
        GroupMetadataKey, GroupMetadataValue, MemberMetadata,
    };

    fn client(name: &str) -> Client {
        Client { name: name.to_owned(), ..Client::default() }
    }

    #[test]
    fn members_of_consumer_groups_follow_from_their_changes() {
        let joined = |id: &str| Event::Joined(id.to_owned(), client(id));
        let events = vec![
            (1, Event::Left("old".to_owned())),
            (1, Event::Epoch),
            (2, joined("new")),
            (2, Event::Epoch),
        ];
        let present = ["kept", "new"].map(|id| (id.to_owned(), client(id)));
        let found = generations(events, present.into());
        let ids = |generation: &Generation| generation.members.keys().cloned().collect::<Vec<_>>();
        assert_eq!(found.iter().map(ids).collect::<Vec<_>>(), [vec!["kept"], vec!["kept", "new"]]);
    }

    #[test]
    fn generations_of_classic_groups_are_records() {
        let member = MemberMetadata {
            member_id: "a-1".to_owned(),
            client_id: "a".to_owned(),
            client_host: "/10.0.0.1".to_owned(),
            session_timeout: 10,
            rebalance_timeout: 20,
            ..Default::default()
        };
        let key = GroupKey::GroupMetadata(GroupMetadataKey {
            group: "g".to_owned(),
            ..Default::default()
        });
        let value = GroupMetadataValue { members: vec![member], ..Default::default() };
        let value = GroupValue::GroupMetadata(value).encode(3).expect("it has this version");
        let key = key.encode().expect("a key");
        let expected = Client { name: "a at 10.0.0.1".to_owned(), session_ms: 10, poll_ms: 20 };
        let found = event("g", key.clone(), Some(value.clone()));
        assert_eq!(found, Some(Event::Generation([("a-1".to_owned(), expected)].into())));
        assert_eq!(event("other", key.clone(), Some(value)), None);
        assert_eq!(event("g", key, Some(Bytes::from_static(b"\0"))), None);
    }
}
