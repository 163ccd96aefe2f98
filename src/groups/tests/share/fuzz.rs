//! Random histories of a share group, with a share coordinator that is late, refuses, or never answers. After each step
//! the invariants hold, and the log alone leads to the same state. In the end each partition has state and a member.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::super::builders::{alter_offsets_of, delete_offsets_of};
use super::super::consumer::client::{change, cluster};
use super::super::replies::recorded;
use super::super::shard::Shard;
use super::fake_coordinator::{Answer, FakeShareCoordinator, Partition};
use crate::machine::Group;
use crate::request::{GroupReply, GroupRequest, RequestContext};
use crate::settings::GroupSettings;
use crate::share::protocol::ShareGroup;
use crate::share::request::{ShareHeartbeat, ShareReply, ShareRequest};
use vltava_metadata::Image;
use vltava_metadata::topics::{PartitionRegistration, TopicImage};
use vltava_protocol::random::Random;
use vltava_protocol::types::{PartitionId, TopicId};
use vltava_protocol::wire::messages::share_group_heartbeat::ShareGroupHeartbeatRequest;
use vltava_testing::for_seeds;

const TOPICS: [&[&str]; 4] = [&["a"], &["a", "b"], &["b"], &["a", "b", "c"]];

#[derive(Debug)]
struct Client {
    id: String,
    epoch: i32,
    topics: &'static [&'static str],
    has_told: bool,
    assigned: BTreeSet<(TopicId, PartitionId)>,
}

struct World {
    shard: Shard,
    clients: Vec<Client>,
    keeper: FakeShareCoordinator,
    epochs: (i32, i32),
}

pub(super) fn ask(shard: &mut Shard, request: ShareRequest) -> Option<ShareReply> {
    let replies = shard.ask(GroupRequest::Share(Box::new(request)));
    replies.into_iter().find_map(|(_, reply)| match reply {
        GroupReply::Share(reply) => Some(*reply),
        _ => None,
    })
}

impl World {
    fn beat(&mut self, at: usize) {
        let client = &mut self.clients[at];
        let names = client.topics.iter().map(|name| (*name).into()).collect();
        let request = ShareGroupHeartbeatRequest {
            group_id: "s".into(),
            member_id: client.id.clone(),
            member_epoch: client.epoch,
            subscribed_topic_names: (client.epoch == 0 || !client.has_told).then_some(names),
            ..ShareGroupHeartbeatRequest::default()
        };
        let heartbeat = ShareHeartbeat { request, context: RequestContext::default() };
        let reply = ask(&mut self.shard, ShareRequest::Heartbeat(Box::new(heartbeat)));
        let Some(ShareReply::Heartbeat { response, initialize }) = reply else {
            panic!("no reply to a heartbeat: {reply:?}")
        };
        if let Some(request) = initialize {
            self.keeper.begin(&request, self.shard.now);
        }
        if response.error_code != 0 {
            // The member is fenced, and joins again.
            client.epoch = 0;
            client.has_told = false;
            client.assigned.clear();
            return;
        }
        client.has_told = true;
        client.epoch = response.member_epoch;
        if let Some(assignment) = response.assignment {
            let topics = assignment.topic_partitions.iter();
            let all =
                topics.flat_map(|topic| topic.partitions.iter().map(|id| (topic.topic_id, *id)));
            client.assigned = all.collect();
        }
    }

    /// Lets the share coordinator carry out a request. The group gets the result only if `is_told`.
    fn work(&mut self, is_told: bool, dice: &mut Random) {
        let used = self.used();
        let image = self.shard.ground.image.clone();
        let answer = self.keeper.work(&image, |partition| used.contains(partition), dice);
        let Some(answer) = answer.filter(|_| is_told) else { return };
        let group_id = "s".to_owned();
        let told = match answer {
            Answer::Begun(outcome) => ShareRequest::Initialized { group_id, outcome },
            Answer::Deleted { topics, is_whole } => {
                let group_ids = vec![group_id.clone()];
                if is_whole {
                    self.shard.ask(GroupRequest::Delete { group_ids });
                    if self.group().is_none() {
                        // The epochs of the next group of this name start from zero.
                        self.epochs = (0, 0);
                        return;
                    }
                }
                ShareRequest::OffsetsDeleted { group_id, deleted: topics, kept: Vec::new() }
            }
        };
        ask(&mut self.shard, told);
    }

    /// Somebody sets the group's offsets, deletes them, or deletes the group.
    fn administer(&mut self, dice: &mut Random) {
        let group_id = "s".to_owned();
        let now = self.shard.now;
        let name = ["a", "b", "c"][dice.below(3)].to_owned();
        match dice.below(3) {
            0 => {
                let reply = ask(&mut self.shard, alter_offsets_of(&name, 2));
                if let Some(ShareReply::AlterOffsets { initialize: Some(request), .. }) = reply {
                    self.keeper.begin(&request, now);
                }
            }
            1 => {
                let reply = ask(&mut self.shard, delete_offsets_of(group_id, vec![name]));
                if let Some(ShareReply::DeleteOffsets { delete: Some(request), .. }) = reply {
                    self.keeper.delete(&request, false, now);
                }
            }
            _ => {
                let reply = ask(&mut self.shard, ShareRequest::PrepareDeletion { group_id });
                if let Some(ShareReply::PrepareDeletion(Some(request))) = reply {
                    self.keeper.delete(&request, true, now);
                }
            }
        }
    }

    /// A topic gets one partition more.
    fn grow(&mut self, dice: &mut Random) {
        let image = &self.shard.ground.image;
        let Some(topic) = image.topics.by_name(["a", "b", "c"][dice.below(3)]) else { return };
        let mut topic = TopicImage::clone(topic);
        let next = topic.partitions.len() as PartitionId;
        topic.partitions.insert(next, PartitionRegistration::default());
        let mut image = Image::clone(image);
        image.topics.insert(topic);
        change(&mut self.shard, Arc::new(image));
    }

    fn act(&mut self, dice: &mut Random) {
        let at = dice.below(self.clients.len().max(1));
        match dice.below(20) {
            0 | 1 if self.clients.len() < 9 => {
                let id = format!("m{}", dice.below(14));
                if !self.clients.iter().any(|client| client.id == id) {
                    let topics = TOPICS[dice.below(4)];
                    let assigned = BTreeSet::new();
                    self.clients.push(Client { id, epoch: 0, topics, has_told: false, assigned });
                }
            }
            2 if !self.clients.is_empty() => {
                self.clients[at].epoch = -1;
                self.beat(at);
                self.clients.remove(at);
            }
            3 if !self.clients.is_empty() => {
                self.clients[at].topics = TOPICS[dice.below(4)];
                self.clients[at].has_told = false;
            }
            // A client disappears.
            4 if !self.clients.is_empty() => drop(self.clients.remove(at)),
            5 => {
                let images = [[("a", 3), ("b", 2)], [("a", 5), ("c", 1)], [("b", 2), ("c", 4)]];
                change(&mut self.shard, cluster(&images[dice.below(3)]));
            }
            6 => self.shard.reload(),
            7 => drop(self.shard.advance(dice.below(50_000) as i64)),
            8 => self.administer(dice),
            9 => self.grow(dice),
            10 => self.work(false, dice),
            11..=13 => self.work(true, dice),
            _ if !self.clients.is_empty() => {
                self.beat(at);
                self.shard.advance(dice.below(300) as i64);
            }
            _ => {}
        }
    }

    fn group(&self) -> Option<&ShareGroup> {
        match self.shard.machine.groups.get("s") {
            Some(Group::Share(group)) => Some(group),
            _ => None,
        }
    }

    /// The partitions that members have, with the number of their members.
    fn held(&self) -> BTreeMap<Partition, usize> {
        let mut held = BTreeMap::new();
        let members = self.group().into_iter().flat_map(|group| group.members.values());
        for (topic, ids) in members.flat_map(|member| &member.current.assigned) {
            ids.iter().for_each(|id| *held.entry((*topic, *id)).or_default() += 1);
        }
        held
    }

    /// The partitions that members have, and whose state the group considers initialized. A new topic may have the id
    /// of a deleted one here, so members may have partitions that are gone.
    fn used(&self) -> BTreeSet<Partition> {
        let begun = self.group().map(|group| &group.specific.states.initialized);
        let has_state = |(topic, id): &Partition| {
            let topic = begun.and_then(|begun| begun.get(topic));
            topic.is_some_and(|topic| topic.partitions.contains(id))
        };
        self.held().into_keys().filter(has_state).collect()
    }

    fn check(&mut self) {
        self.keeper.tidy(&self.shard.ground.image, self.shard.now);
        let successor = recorded(&self.shard.successor());
        assert_eq!(successor, recorded(&self.shard.successor_after_compaction()), "compacted");
        assert_eq!(recorded(&self.shard.machine), successor, "a successor sees something else");
        let Some(group) = self.group() else { return };
        let epochs = (group.epochs.group, group.epochs.assignment);
        assert!(epochs.0 >= self.epochs.0 && epochs.1 >= self.epochs.1, "{epochs:?}");
        assert!(epochs.1 <= epochs.0, "an assignment for an epoch to come");
        for member in group.members.values() {
            assert!(member.current.epoch <= epochs.1, "{} is ahead", member.id);
        }
        self.epochs = epochs;
    }

    /// Each partition of a subscribed topic has a member, and each client knows what it has.
    fn check_settled(&self) {
        let Some(group) = self.group() else { return };
        let image = &self.shard.ground.image;
        let held = self.held();
        for client in &self.clients {
            let member = &group.members[client.id.as_str()];
            let known = member
                .current
                .assigned
                .iter()
                .flat_map(|(topic, ids)| ids.iter().map(|id| (*topic, *id)));
            assert_eq!(client.assigned, known.collect(), "{}", client.id);
        }
        for topic in group.specific.topics.keys().filter_map(|name| image.topics.by_name(name)) {
            for (id, _) in topic.partitions.iter() {
                assert!(held.contains_key(&(topic.id, id)), "nobody has {}-{id}", topic.name);
                let has_state = self.keeper.states.contains_key(&(topic.id, id));
                assert!(has_state, "{}-{id} has no state", topic.name);
            }
        }
    }
}

fn run(seed: u64) {
    let mut dice = Random::new(seed);
    let shard = Shard::new(GroupSettings::default());
    let keeper = FakeShareCoordinator::default();
    let mut world = World { shard, clients: Vec::new(), keeper, epochs: (0, 0) };
    change(&mut world.shard, cluster(&[("a", 3), ("b", 2)]));
    // An earlier group with the same id has left state at the share coordinator.
    let topic_id = world.shard.ground.image.topics.id("a").expect("it is there");
    world.keeper.states.insert((topic_id, 0), 40);
    for _ in 0..100 {
        world.act(&mut dice);
        world.check();
    }
    for _ in 0..60 {
        for at in 0..world.clients.len() {
            world.beat(at);
        }
        world.work(true, &mut dice);
        world.shard.advance(1_000);
        world.check();
    }
    world.check_settled();
}

#[test]
fn random_histories_keep_the_invariants() {
    for_seeds("GROUP_FUZZ_", 40, run);
}
