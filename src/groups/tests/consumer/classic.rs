//! Clients of the classic protocol in a group with members of the consumer protocol.

use std::collections::BTreeSet;

use bytes::Bytes;

use super::super::builders::{context_of, heartbeat_of, join_of, leave_of, sync_of};
use super::super::shard::Shard;
use crate::request::{GroupReply, GroupRequest, RequestContext};
use vltava_protocol::types::PartitionId;
use vltava_protocol::wire::codec::{Reader, Writer};
use vltava_protocol::wire::message::Message;
use vltava_protocol::wire::messages::join_group::JoinGroupResponse;
use vltava_protocol::wire::stored::consumer_protocol::{
    ConsumerProtocolAssignment, ConsumerProtocolSubscription, TopicPartition,
};

/// A cooperative consumer. It reports its partitions when it joins, and revokes those that it does not get again.
#[derive(Clone, Debug, Default)]
pub(super) struct Classic {
    pub(super) id: String,
    generation: i32,
    topics: Vec<String>,
    owned: BTreeSet<(String, PartitionId)>,
    /// Whether the client has joined, and has not been told to rejoin since.
    is_joined: bool,
}

impl Classic {
    pub(super) fn new(topics: &[&str]) -> Self {
        let topics = topics.iter().map(|topic| (*topic).into()).collect();
        Self { topics, generation: -1, ..Self::default() }
    }

    fn metadata(&self) -> Bytes {
        let of_topic = |topic: &String| TopicPartition {
            topic: topic.clone(),
            partitions: self
                .owned
                .iter()
                .filter(|(name, _)| name == topic)
                .map(|(_, id)| *id)
                .collect(),
            ..TopicPartition::default()
        };
        let names: BTreeSet<&String> = self.owned.iter().map(|(topic, _)| topic).collect();
        let said = ConsumerProtocolSubscription {
            topics: self.topics.clone(),
            owned_partitions: names.into_iter().map(of_topic).collect(),
            ..ConsumerProtocolSubscription::default()
        };
        let mut writer = Writer::new();
        writer.i16(1);
        said.encode(&mut writer, 1).unwrap();
        writer.freeze()
    }

    /// Sends the request that a real classic client would send next.
    pub(super) fn go_on(&mut self, shard: &mut Shard) {
        if self.is_joined {
            match shard.ask(heartbeat_of("g", &self.id, self.generation)).first() {
                Some((_, GroupReply::Heartbeat(reply))) if reply.error_code != 0 => {
                    self.hear(reply.error_code)
                }
                _ => {}
            }
        } else if let Some(reply) = self.join(shard) {
            match reply.error_code {
                0 | 79 => {
                    self.id = reply.member_id;
                    self.generation = reply.generation_id;
                }
                code => self.hear(code),
            }
            if reply.error_code == 0 {
                self.sync(shard);
            }
        }
    }

    /// Handles an error: the client must rejoin, or is no longer a member.
    fn hear(&mut self, code: i16) {
        self.is_joined = false;
        if code != 27 {
            self.id = String::new();
            self.generation = -1;
            self.owned.clear();
        }
    }

    fn join(&self, shard: &mut Shard) -> Option<JoinGroupResponse> {
        let mut request = join_of(&self.id, "cooperative", self.metadata());
        request.session_timeout_ms = 20_000;
        let context = RequestContext { client_id: "k".into(), ..context_of(9) };
        match shard.reply_to(GroupRequest::Join { request, context })? {
            GroupReply::Join(reply) => Some(reply),
            _ => None,
        }
    }

    fn sync(&mut self, shard: &mut Shard) {
        match shard.reply_to(GroupRequest::Sync(sync_of("g", &self.id, self.generation))) {
            Some(GroupReply::Sync(reply)) if reply.error_code != 0 => self.hear(reply.error_code),
            Some(GroupReply::Sync(reply)) => self.accept_assignment(&reply.assignment),
            // The leader of the classic group has not sent assignments yet, so this client retries.
            _ => {}
        }
    }

    fn accept_assignment(&mut self, assignment: &Bytes) {
        let given: BTreeSet<_> = partitions(assignment).collect();
        // Revoked partitions are reported by rejoining.
        let keeps_all = self.owned.is_subset(&given);
        self.owned = given;
        self.is_joined = keeps_all;
    }

    pub(super) fn leave(self, shard: &mut Shard) {
        shard.ask(leave_of("g", self.id, None));
    }
}

fn partitions(assignment: &Bytes) -> impl Iterator<Item = (String, PartitionId)> + use<> {
    let mut reader = Reader::new(assignment.clone());
    let version = reader.i16().unwrap_or(0);
    let read = ConsumerProtocolAssignment::decode(&mut reader, version).unwrap_or_default();
    read.assigned_partitions
        .into_iter()
        .flat_map(|topic| topic.partitions.into_iter().map(move |id| (topic.topic.clone(), id)))
}
