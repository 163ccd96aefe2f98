//! A shard of groups without an actor, and the short names of its members.

use std::ops::{Deref, DerefMut};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, Weak};

use bytes::{BufMut, Bytes, BytesMut};

use super::consumer::client::{change, cluster};
use crate::machine::GroupMachine;
use crate::request::{GroupReply, GroupRequest};
use crate::settings::GroupSettings;
pub(super) use vltava_coordinator::testing::BEGIN;
use vltava_coordinator::testing::{self, Ground};
use vltava_metadata::Image;
use vltava_protocol::undo::LostOffsets;

pub(super) type Replies = testing::Replies<GroupMachine>;

/// The runtime's shard, with methods for these tests.
pub(super) struct Shard(testing::Shard<Groups>);

impl Deref for Shard {
    type Target = testing::Shard<Groups>;

    fn deref(&self) -> &Self::Target {
        &self.0
    }
}

impl DerefMut for Shard {
    fn deref_mut(&mut self) -> &mut Self::Target {
        &mut self.0
    }
}

/// Creates the group machines of a test, with its settings and metadata image.
#[derive(Default)]
pub(crate) struct Groups {
    pub(super) settings: GroupSettings,
    pub(super) image: Arc<Image>,
    /// The offsets that were handed on for `vltava undo`.
    pub(super) noted: Arc<Mutex<Vec<LostOffsets>>>,
    /// The number of member ids generated so far.
    names: Arc<AtomicU64>,
}

impl Ground for Groups {
    type Machine = GroupMachine;

    fn empty(&self) -> GroupMachine {
        let names = self.names.clone();
        let next = move || u128::from(names.fetch_add(1, Ordering::Relaxed) + 1).to_be_bytes();
        let noted = self.noted.clone();
        let keep = move |_: &str, lost: Vec<LostOffsets>| {
            noted.lock().unwrap().extend(lost);
            Weak::new()
        };
        GroupMachine::new(self.settings.clone(), self.image.clone(), Box::new(next))
            .with_lost_offsets_sink(Arc::new(keep))
    }
}

impl Shard {
    pub(super) fn new(settings: GroupSettings) -> Self {
        Self(testing::Shard::begin(Groups { settings, ..Groups::default() }))
    }

    /// A shard with the default settings, in a cluster with these topics and numbers of partitions.
    pub(super) fn with_topics(topics: &[(&str, i32)]) -> Self {
        let mut shard = Self::new(GroupSettings::default());
        change(&mut shard, cluster(topics));
        shard
    }

    /// Sends a request, and returns its reply; none if the reply is deferred.
    pub(super) fn reply_to(&mut self, request: GroupRequest) -> Option<GroupReply> {
        let replies = self.ask(request);
        replies.into_iter().find(|(ticket, _)| *ticket == self.last()).map(|(_, reply)| reply)
    }
}

const UUID: &str = "-00000000-0000-4000-8000-";

/// `c-1` → the id of the first member of the client `c`.
pub(super) fn full_name(short: &str) -> String {
    match short.rsplit_once('-').map(|(client, number)| (client, number.parse::<u64>())) {
        Some((client, Ok(number))) => format!("{client}{UUID}{number:012x}"),
        _ => short.into(),
    }
}

/// The inverse of [`full_name`].
pub(super) fn short_name(full: &str) -> String {
    match full.split_once(UUID).map(|(client, number)| (client, u64::from_str_radix(number, 16))) {
        Some((client, Ok(number))) => format!("{client}-{number}"),
        _ => full.into(),
    }
}

/// The metadata of a consumer, version 1: topics, without user data and owned partitions.
pub(super) fn subscription(topics: &[&str]) -> Bytes {
    let mut bytes = BytesMut::new();
    bytes.put_i16(1);
    bytes.put_i32(topics.len() as i32);
    for topic in topics {
        bytes.put_i16(topic.len() as i16);
        bytes.put_slice(topic.as_bytes());
    }
    bytes.put_i32(-1);
    bytes.put_i32(0);
    bytes.freeze()
}
