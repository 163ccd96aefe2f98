//! A member of a consumer group. It consumes and commits, and now and then stalls, leaves or crashes, and returns.
//!
//! `protocols` gets its assignment, and `reading` its records and offsets. [`crate::groups`] has
//! the invariants.

mod protocols;
mod reading;

use std::collections::BTreeMap;
use std::time::Duration;

use tokio::task::JoinHandle;
use tokio::time::{sleep, timeout};

use super::{Client, Shared, TIME_LIMIT_MS};
use crate::counts::Event;
use crate::groups::{MEMBERS, Membership, Protocol, TOPIC};
use vltava_client::cluster::CoordinatorKind;
use vltava_client::{ClientError, Connection};
use vltava_protocol::random::Random;
use vltava_protocol::types::{Offset, PartitionId, TopicId, TopicPartition};
use vltava_protocol::wire::message::Request;
use vltava_runtime::task;

const NAMES: [[&str; MEMBERS]; 2] =
    [["classic-1", "classic-2", "classic-3"], ["consumer-1", "consumer-2", "consumer-3"]];
/// The session timeout, and the rebalance timeout.
const SESSION_MS: u16 = 6_000;
/// The time for a response that waits for the other members.
const REBALANCE_LIMIT_MS: u64 = SESSION_MS as u64 + TIME_LIMIT_MS;
/// The shortest pause between two rounds. The longest is twice that.
const PAUSE_MS: u16 = 800;

/// A partition by topic id, so that it differs from the partition of another topic with the same
/// name.
type Part = (TopicId, PartitionId);

/// A member's position in a partition.
#[derive(Clone)]
struct Position {
    tp: TopicPartition,
    topic_id: TopicId,
    offset: Offset,
    is_committed: bool,
}

struct Member {
    client: Client,
    protocol: Protocol,
    coordinator: Option<Connection>,
    membership: Membership,
    topics: Vec<String>,
    /// The assignment of the classic protocol, which has no topic ids.
    named: Vec<TopicPartition>,
    /// The member's partitions. Each has a position once its committed offset is known.
    owned: BTreeMap<Part, Option<Position>>,
    /// The member's last commit for each partition of [`TOPIC`].
    last_commits: BTreeMap<PartitionId, (Membership, Position)>,
}

/// Starts the members of both groups. They run until they are aborted.
pub(super) fn start(random: &mut Random, shared: &Shared) -> Vec<JoinHandle<()>> {
    let mut tasks = Vec::new();
    for (protocol, names) in Protocol::ALL.into_iter().zip(NAMES) {
        for name in names {
            // The next round retries: a client that did so at once would miss its heartbeats.
            let cluster = shared.tool(Duration::ZERO);
            let random = Random::new(random.next_u64());
            let member = Member {
                client: Client { cluster, random, ..Client::for_task(name, shared) },
                protocol,
                coordinator: None,
                membership: Membership::new(String::new(), 0),
                topics: Vec::new(),
                named: Vec::new(),
                owned: BTreeMap::new(),
                last_commits: BTreeMap::new(),
            };
            tasks.push(task::spawn(member.run()));
        }
    }
    tasks
}

impl Member {
    /// Runs rounds until the task is aborted, and publishes the member's assignment after each good
    /// one.
    async fn run(mut self) {
        let groups = self.client.shared.groups.clone();
        loop {
            self.sleep_at_least(PAUSE_MS).await;
            let outcome = self.round().await;
            groups.borrow_mut().assignments(self.protocol).remove(self.client.name);
            if outcome.is_err() {
                self.coordinator = None;
            } else if !groups.borrow().is_calm && self.client.random.below(20) == 0 {
                self.stay_away().await;
            } else {
                let tps = self.owned.values().flatten().map(|position| position.tp.clone());
                let assignment = (self.membership.epoch, tps.collect());
                groups.borrow_mut().assignments(self.protocol).insert(self.client.name, assignment);
            }
        }
    }

    /// Sends a heartbeat or joins, and then consumes and commits.
    async fn round(&mut self) -> Result<(), ClientError> {
        let mut topics = vec![TOPIC.to_owned()];
        let undone = self.client.shared.groups.borrow().undone.clone();
        topics.extend(undone.map(|undone| undone.tp.topic));
        if topics.len() > 1 || self.client.cluster.topic_id(TOPIC).is_none() {
            self.client.cluster.metadata(Some(&topics), false).await?;
        }

        // As with automatic commits, a position is committed a round later, when the partition may be gone.
        self.commit_positions().await;
        let assigned = self.assignment(topics).await?;
        self.owned.retain(|part, _| assigned.contains(part));
        for part in &assigned {
            self.owned.entry(*part).or_default();
        }
        self.repeat_old_commits().await;

        for part in assigned {
            self.consume(part).await?;
        }
        Ok(())
    }

    /// Makes this member stall, leave or crash, and keeps it silent for longer than a session.
    /// Unless it has crashed, it then commits as if nothing had happened. The coordinator must
    /// refuse those commits if another member has taken over.
    async fn stay_away(&mut self) {
        // A stall is listed twice to make it twice as likely.
        let (event, verb) = *self.client.random.choose(&[
            (Event::MemberStall, "stalls"),
            (Event::MemberStall, "stalls"),
            (Event::MemberLeave, "leaves"),
            (Event::MemberCrash, "crashes"),
        ]);
        self.client.shared.event_log.note(format!("{} {verb}", self.client.name));
        self.client.shared.event_log.count(event, 1);
        if event == Event::MemberLeave {
            self.leave().await;
        }

        self.sleep_at_least(SESSION_MS + PAUSE_MS).await;
        if event != Event::MemberCrash {
            // Only positions that count as uncommitted are sent, so mark them all.
            for position in self.owned.values_mut().flatten() {
                position.is_committed = false;
            }
            self.commit_positions().await;
        }
        // A stalled member does not know that it was removed, and keeps its member id.
        if event != Event::MemberStall {
            self.forget_membership();
        }
    }

    /// Gives up the partitions, and will join under a new member id.
    fn forget_membership(&mut self) {
        self.membership = Membership::new(String::new(), 0);
        self.owned.clear();
        self.last_commits.clear();
    }

    async fn sleep_at_least(&mut self, least_ms: u16) {
        let more_ms = self.client.random.below(least_ms.into()) as u64;
        sleep(Duration::from_millis(u64::from(least_ms) + more_ms)).await;
    }

    /// Sends a request to the coordinator, once. A connection without a response is not used again.
    async fn ask<R: Request>(
        &mut self,
        request: &R,
        version: i16,
        limit_ms: u64,
    ) -> Result<R::Response, ClientError> {
        let connection = match self.coordinator.take() {
            Some(connection) => connection,
            None => {
                let group = self.protocol.group();
                let node = self.client.cluster.coordinator(CoordinatorKind::Group, group).await?;
                self.client.shared.connect(node.id, REBALANCE_LIMIT_MS).await?
            }
        };

        let asking = timeout(Duration::from_millis(limit_ms), connection.send(request, version));
        let Ok(answer) = asking.await else {
            return Err(ClientError::Timeout("the coordinator does not answer".to_owned()));
        };
        let answer = answer?;
        self.coordinator = Some(connection);
        Ok(answer)
    }
}
