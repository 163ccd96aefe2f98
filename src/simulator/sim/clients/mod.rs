//! The clients of a simulated cluster. Each is a task of its own, and retries as real clients do.
//!
//! A client tells [`Shared::progress`] of each success: after all faults have ended, every client must have some.

// Creates and deletes topics, and moves replicas.
pub(super) mod administrator;

// Commits a group's offsets.
mod committer;

// Consumes, transforms and produces in transactions.
mod copier;

// Produces with idempotence.
mod producer;

// Consumes what others produce.
mod reader;

// Records of a fetch, without those of aborted transactions.
pub(super) mod records;

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr};
use std::rc::Rc;
use std::time::Duration;

use tokio::task::JoinHandle;

use super::diary::Diary;
use super::home::{BEGINNING, Voters, ip_of};
use super::known::Known;
use crate::client::cluster::CoordinatorKind;
use crate::client::requests::{COMMITTED, FETCH, committed, create, fetch};
use crate::client::{ClientError, Cluster, Route, Settings};
use crate::clock::Clock;
use crate::error::ErrorCode;
use crate::random::Random;
use crate::transport::Transport;
use crate::transport::memory::{Host, Network};
use crate::types::{Offset, TopicPartition};
use crate::wire::message::Request;
use crate::wire::messages::fetch::PartitionData;
use crate::wire::messages::offset_fetch::OffsetFetchResponseGroup;

/// The topics with their partitions and replicas.
pub(super) const TOPICS: [(&str, i32, i16); 4] =
    [("apples", 2, 3), ("pears", 1, 2), (INPUT, 1, 3), (OUTPUT, 1, 3)];
/// The records that transactions copy.
pub(super) const INPUT: &str = "input";
/// The copies.
pub(super) const OUTPUT: &str = "output";

/// How long a client waits for a response, and retries, in milliseconds.
const PATIENCE_MS: u64 = 3_000;
/// The patience of a hasty client with a response. It sends its request again while the first one is on its way, so
/// that this arrives late, perhaps after others.
const HASTE_MS: u64 = 300;

/// The host of the clients.
pub(super) const CLIENTS: IpAddr = IpAddr::V4(Ipv4Addr::new(10, 0, 0, 100));

/// The values that all clients of a run share. Clones are the same.
#[derive(Clone)]
pub(super) struct Shared {
    pub(super) diary: Diary,
    pub(super) known: Rc<RefCell<Known>>,
    host: Host,
    pub(super) voters: Voters,
    /// The topics whose creation was acknowledged, and that nobody deletes.
    pub(super) kept: Rc<RefCell<Vec<String>>>,
    /// Set when the clients are to end.
    pub(super) is_over: Rc<Cell<bool>>,
    /// Set when nothing more comes for the client that copies.
    pub(super) is_fed: Rc<Cell<bool>>,
    /// The successes of each client.
    pub(super) progress: Rc<RefCell<BTreeMap<&'static str, u64>>>,
}

impl Shared {
    pub(super) fn new(diary: &Diary, network: &Network, voters: Voters) -> Self {
        Self {
            diary: diary.clone(),
            known: Rc::new(RefCell::new(Known::new(diary.clone()))),
            host: network.host(CLIENTS),
            voters,
            kept: Rc::default(),
            is_over: Rc::default(),
            is_fed: Rc::default(),
            progress: Rc::default(),
        }
    }
}

/// One client.
pub(super) struct Client {
    name: &'static str,
    pub(super) cluster: Cluster,
    clock: Clock,
    random: Random,
    pub(super) shared: Shared,
}

impl Client {
    pub(super) fn new(name: &'static str, seed: u64, shared: &Shared) -> Self {
        shared.progress.borrow_mut().insert(name, 0);
        let bootstrap: Vec<_> = (1..=3).map(|id| format!("{}:9092", ip_of(id))).collect();
        let mut random = Random::new(seed);
        let settings = Settings {
            client_id: name.to_owned(),
            connect_timeout_ms: 1_000,
            request_timeout_ms: if random.below(3) == 0 { HASTE_MS } else { PATIENCE_MS },
            route: Route { transport: Transport::Memory(shared.host.clone()), ..Route::default() },
            ..Settings::default()
        };
        let patience = Duration::from_millis(PATIENCE_MS);
        Self {
            name,
            cluster: Cluster::new(&bootstrap.join(","), settings, patience),
            clock: Clock::simulated(BEGINNING, 0),
            random,
            shared: shared.clone(),
        }
    }

    fn is_over(&self) -> bool {
        self.shared.is_over.get()
    }

    /// Notes a success.
    fn succeeded(&self) {
        *self.shared.progress.borrow_mut().entry(self.name).or_default() += 1;
    }

    /// Waits up to `most` milliseconds.
    async fn pause(&mut self, most: usize) {
        let pause = Duration::from_millis(self.random.below(most) as u64);
        tokio::time::sleep(pause).await;
    }

    /// Sends a request to the leader of a partition, once.
    async fn ask_leader<R: Request>(
        &mut self,
        place: &TopicPartition,
        request: &R,
        version: i16,
    ) -> Result<R::Response, ClientError> {
        if self.cluster.leader(&place.topic, place.partition).is_none() {
            self.cluster.metadata(Some(std::slice::from_ref(&place.topic)), false).await?;
        }
        let leader = self.cluster.leader(&place.topic, place.partition);
        let Some(leader) = leader else {
            return Err(ClientError::api(ErrorCode::LeaderNotAvailable.code(), None));
        };
        let answer = match self.cluster.node(leader).await {
            Ok(connection) => connection.send(request, version).await,
            Err(error) => Err(error),
        };
        if answer.is_err() {
            self.cluster.forget_leader(place);
        }
        answer
    }

    /// The committed offsets of `group`, from the node that coordinates it.
    async fn committed(
        &mut self,
        group: &str,
        topic: &str,
    ) -> Result<OffsetFetchResponseGroup, ClientError> {
        let mut request = committed(group, topic);
        request.require_stable = true;
        let node = self.cluster.coordinator(CoordinatorKind::Group, group).await?;
        let mut answer = self.cluster.node(node.id).await?.send(&request, COMMITTED).await?;
        match answer.groups.pop() {
            Some(group) => Ok(group),
            None => Err(ClientError::Protocol("the group is missing".to_owned())),
        }
    }

    /// Fetches records from `offset` on. An error of the partition is an error here.
    pub(super) async fn fetch(
        &mut self,
        place: &TopicPartition,
        offset: Offset,
        committed: bool,
    ) -> Result<PartitionData, ClientError> {
        let mut request = fetch(&place.topic, place.partition, offset);
        request.isolation_level = i8::from(committed);
        let mut answer = self.ask_leader(place, &request, FETCH).await?;
        let topic = answer.responses.pop().and_then(|mut topic| topic.partitions.pop());
        let Some(partition) = topic else {
            return Err(ClientError::Protocol("the partition is missing".to_owned()));
        };
        if partition.error_code != 0 {
            self.cluster.forget_leader(place);
        }
        ClientError::check(partition.error_code, None)?;
        Ok(partition)
    }
}

/// Creates the topics. Retries until all are there.
pub(super) async fn create_topics(shared: &Shared) {
    let mut client = Client::new("setup", 0, shared);
    shared.progress.borrow_mut().clear();
    for (topic, partitions, replicas) in TOPICS {
        loop {
            let mut request = create(topic, partitions, &[]);
            request.topics[0].replication_factor = replicas;
            let answer = client.cluster.ask(&request).await;
            let code = answer.map_or(-1, |answer| answer.topics[0].error_code);
            if code == 0 || code == ErrorCode::TopicAlreadyExists.code() {
                break;
            }
            client.pause(200).await;
        }
    }
}

/// Starts all clients. The one that copies is the last.
pub(super) fn start(random: &mut Random, shared: &Shared) -> Vec<JoinHandle<()>> {
    let mut client = |name| Client::new(name, random.next_u64(), shared);
    let apples = |partition| TopicPartition::new("apples", partition);
    vec![
        actix_rt::spawn(producer::run(client("producer-1"), vec![apples(0), apples(1)])),
        actix_rt::spawn(producer::run(
            client("producer-2"),
            vec![apples(0), TopicPartition::new("pears", 0)],
        )),
        actix_rt::spawn(producer::run(client("feeder"), vec![TopicPartition::new(INPUT, 0)])),
        actix_rt::spawn(reader::run(client("reader-1"), apples(0), false)),
        actix_rt::spawn(reader::run(client("reader-2"), TopicPartition::new("pears", 0), false)),
        actix_rt::spawn(reader::run(client("reader-3"), TopicPartition::new(OUTPUT, 0), true)),
        actix_rt::spawn(committer::run(client("committer"))),
        actix_rt::spawn(administrator::run(client("administrator"))),
        actix_rt::spawn(copier::run(client("copier"))),
    ]
}
