//! Random histories of one partition: the controller, the leaders that it elects, and their followers. Brokers learn of
//! changes late, stop cleanly or crash, and lose records when they crash. After each step every replica that may be
//! elected has all committed records.

use super::histories::{reassign, set_min_insync_replicas};
use super::{Cluster, alter_partition};
use vltava_metadata::Image;
use vltava_metadata::configs::ResourceType;
use vltava_metadata::topics::{LeaderRecoveryState, PartitionRegistration};
use vltava_protocol::error::ErrorCode;
use vltava_protocol::random::Random;
use vltava_protocol::types::{LeaderEpoch, Millis, NodeId, Offset};
use vltava_protocol::wire::messages::alter_partition::{BrokerState, PartitionData};
use vltava_protocol::wire::messages::broker_heartbeat::BrokerHeartbeatRequest;
use vltava_protocol::wire::messages::create_topics::{
    CreatableReplicaAssignment, CreatableTopic, CreateTopicsRequest,
};
use vltava_protocol::wire::messages::elect_leaders::ElectLeadersRequest;
use vltava_replicas::partition::machine::{Altered, Limits, Machine, Progress, Proposal};
use vltava_runtime::faults;

const TOPIC: &str = "t";
const MIN_INSYNC_REPLICAS: &str = "min.insync.replicas";
const LAG_MAX_MS: Millis = 2_000;

/// A record: the epoch of the leader that wrote it, and a unique number.
type Record = (LeaderEpoch, u32);

#[derive(Default)]
struct Broker {
    /// Whether the broker's process runs.
    is_up: bool,
    /// Whether the broker's last process stopped cleanly.
    is_clean: bool,
    /// Whether the broker has requested a controlled shutdown.
    leaves: bool,
    incarnation: u8,
    epoch: i64,
    /// The index of the latest image that the broker has seen; none before the one with its registration.
    seen: Option<usize>,
    /// The index of the first metadata image that contains the broker's registration.
    registered: usize,
    machine: Machine,
    log: Vec<Record>,
    high_watermark: Offset,
}

struct World {
    random: Random,
    cluster: Cluster,
    brokers: Vec<Broker>,
    /// All metadata images so far, each with its next offset.
    images: Vec<(Offset, Image)>,
    committed: Vec<Record>,
    /// Leaders of earlier epochs are not checked any more, because an unclean election has dropped records.
    counts_from: LeaderEpoch,
    written: u32,
    /// Proposals on their way to the controller, and its answers on their way back.
    sent: Vec<(NodeId, i64, Proposal)>,
    answers: Vec<(NodeId, Proposal, Result<Altered, ErrorCode>)>,
}

fn partition(image: &Image) -> Option<&PartitionRegistration> {
    image.topics.by_name(TOPIC)?.partition(0)
}

fn at(id: NodeId) -> usize {
    usize::try_from(id - 1).expect("a broker")
}

fn end(log: &[Record]) -> Offset {
    Offset::try_from(log.len()).expect("short logs")
}

/// The leader's ISR limits (minimum size, maximum lag) according to `image`.
fn limits(image: &Image) -> Limits {
    let value = |kind, name| image.configs.value(kind, name, MIN_INSYNC_REPLICAS);
    let isr_min = value(ResourceType::TOPIC, TOPIC).or_else(|| value(ResourceType::BROKER, ""));
    Limits {
        isr_min: isr_min.map_or(1, |text| text.parse().expect("a number")),
        lag_max_ms: LAG_MAX_MS,
    }
}

impl World {
    fn new(seed: u64) -> Self {
        let mut cluster = Cluster::new(seed);
        cluster.activate(!seed.is_multiple_of(3));
        let mut world = Self {
            random: Random::new(seed),
            images: vec![(cluster.machine.next_offset, cluster.machine.image().clone())],
            cluster,
            brokers: (1..=4).map(|_| Broker::default()).collect(),
            committed: Vec::new(),
            counts_from: 0,
            written: 0,
            sent: Vec::new(),
            answers: Vec::new(),
        };
        for id in 1..=4 {
            world.start(id);
            world.learn(id);
            world.beat(id);
        }
        let assignment =
            CreatableReplicaAssignment { broker_ids: vec![1, 2, 3], ..Default::default() };
        let topic = CreatableTopic {
            name: TOPIC.to_owned(),
            num_partitions: -1,
            replication_factor: -1,
            assignments: vec![assignment],
            ..Default::default()
        };
        let request = CreateTopicsRequest { topics: vec![topic], ..Default::default() };
        world.cluster.send(request, 7);
        set_min_insync_replicas(&mut world.cluster, TOPIC.to_owned(), 2);
        world.publish();
        world
    }

    /// Publishes the controller's changes as a new image.
    fn publish(&mut self) {
        let image = self.cluster.machine.image().clone();
        let before = self.images.last().and_then(|(_, image)| partition(image));
        if let (Some(before), Some(now)) = (before, partition(&image))
            && now.leader_epoch > before.leader_epoch
            && now.leader > 0
            && now.leader_recovery_state == LeaderRecoveryState::Recovering
        {
            // No replica is known to have all committed records, so the new leader's log becomes the reference.
            let log = &self.brokers[at(now.leader)].log;
            let kept = log.iter().zip(&self.committed).take_while(|(one, other)| one == other);
            let kept = kept.count();
            self.committed.truncate(kept);
            self.counts_from = now.leader_epoch;
        }
        self.images.push((self.cluster.machine.next_offset, image));
    }

    /// The partition as a broker knows it, if it runs and has a replica.
    fn known(&self, id: NodeId) -> Option<(&Image, &PartitionRegistration)> {
        let image = &self.images[self.brokers[at(id)].seen?].1;
        Some((image, partition(image)?)).filter(|(_, known)| known.is_replica(id))
    }

    fn learn(&mut self, id: NodeId) {
        let broker = &mut self.brokers[at(id)];
        if !broker.is_up {
            return;
        }
        let from = broker.seen.unwrap_or(0).max(broker.registered);
        let seen = from + self.random.below(self.images.len() - from);
        broker.seen = Some(seen);
        match partition(&self.images[seen].1).filter(|known| known.is_replica(id)) {
            Some(known) => {
                broker.machine.update(id, self.cluster.now, known);
                if known.replicas != [id] && broker.machine.needs_begin(known.leader_epoch) {
                    broker.machine.begin(broker.high_watermark, end(&broker.log), None);
                }
            }
            None => {
                broker.log.clear();
                (broker.machine, broker.high_watermark) = (Machine::default(), 0);
            }
        }
        self.commit(id);
    }

    fn write(&mut self, id: NodeId) {
        let Some((_, known)) = self.known(id).filter(|(_, known)| known.leader == id) else {
            return;
        };
        let record = (known.leader_epoch, self.written);
        self.written += 1;
        self.brokers[at(id)].log.push(record);
        self.commit(id);
    }

    fn commit(&mut self, id: NodeId) {
        let Some((image, known)) = self.known(id).filter(|(_, known)| known.leader == id) else {
            return;
        };
        let (limits, epoch, is_alone) = (limits(image), known.leader_epoch, known.replicas == [id]);
        let broker = &mut self.brokers[at(id)];
        let written = end(&broker.log);
        let to = match is_alone {
            true => Some(written),
            false => broker.machine.commit(written, self.cluster.now, limits),
        };
        let Some(to) = to.filter(|_| epoch >= self.counts_from) else { return };
        broker.high_watermark = to;
        let log = &broker.log[..usize::try_from(to).expect("an offset")];
        if log.len() > self.committed.len() {
            assert!(log.starts_with(&self.committed), "{log:?} for {:?}", self.committed);
            self.committed = log.to_vec();
        }
    }

    /// A follower fetches from its leader, if both know the same epoch.
    fn fetch(&mut self, id: NodeId) {
        let Some((_, known)) = self.known(id) else { return };
        let (leader, epoch) = (known.leader, known.leader_epoch);
        let Some((image, theirs)) =
            (leader > 0 && leader != id).then(|| self.known(leader)).flatten()
        else {
            return;
        };
        if (theirs.leader, theirs.leader_epoch) != (leader, epoch) {
            return;
        }
        let broker_epoch = self.brokers[at(id)].epoch;
        let is_eligible = image
            .cluster
            .broker(id)
            .is_some_and(|one| one.is_active() && one.epoch == broker_epoch);
        let theirs = self.brokers[at(leader)].log.clone();
        let own = &mut self.brokers[at(id)].log;
        let common = own.iter().zip(&theirs).take_while(|(one, other)| one == other).count();
        if common < own.len() {
            return own.truncate(common);
        }
        let progress = Progress {
            follower: id,
            broker_epoch,
            log_start: 0,
            log_end: end(own),
            leader_epoch: epoch,
            leader_end: end(&theirs),
            is_eligible,
            session: (0, 0),
            unanswered: 0,
        };
        let machine = &mut self.brokers[at(leader)].machine;
        match machine.fetched(&progress, self.cluster.now) {
            Ok(true) => self.propose(leader),
            Ok(false) => {}
            // The follower gets no records.
            Err(_) => return,
        }
        let some = self.random.below(5).min(theirs.len() - common);
        let own = &mut self.brokers[at(id)];
        own.log.extend_from_slice(&theirs[common..common + some]);
        self.commit(leader);
        let known = self.brokers[at(leader)].high_watermark;
        let own = &mut self.brokers[at(id)];
        own.high_watermark = own.high_watermark.max(known.min(end(&own.log)));
    }

    fn propose(&mut self, leader: NodeId) {
        let broker = &self.brokers[at(leader)];
        self.sent
            .extend(broker.machine.proposal().map(|proposal| (leader, broker.epoch, proposal)));
    }

    fn look_for_lags(&mut self, id: NodeId) {
        let Some((image, _)) = self.known(id).filter(|(_, known)| known.leader == id) else {
            return;
        };
        let limits = limits(image);
        let broker = &mut self.brokers[at(id)];
        if broker.machine.check_lag(end(&broker.log), self.cluster.now, limits) {
            self.propose(id);
        }
    }

    /// One of the proposals reaches the controller. Its answer may get lost.
    fn alter(&mut self) {
        if self.sent.is_empty() {
            return;
        }
        let (leader, broker_epoch, proposal) =
            self.sent.swap_remove(self.random.below(self.sent.len()));
        let Some(topic) = self.cluster.machine.topic(TOPIC) else { return };
        let state = |&(broker_id, epoch): &(NodeId, i64)| {
            let broker_epoch = if broker_id == leader { broker_epoch } else { epoch };
            BrokerState { broker_id, broker_epoch, ..Default::default() }
        };
        let data = PartitionData {
            leader_epoch: proposal.leader_epoch,
            partition_epoch: proposal.partition_epoch,
            new_isr_with_epochs: proposal.isr.iter().map(state).collect(),
            ..Default::default()
        };
        let request = alter_partition((leader, broker_epoch), topic.id, data);
        let reply = self.cluster.send(request, 3);
        let answer = reply.topics.first().and_then(|topic| topic.partitions.first());
        let answer = answer.map_or(Err(ErrorCode::StaleBrokerEpoch), |one| match one.error_code {
            0 => Ok(Altered {
                leader_epoch: one.leader_epoch,
                partition_epoch: one.partition_epoch,
                isr: one.isr.clone(),
            }),
            code => Err(ErrorCode::from_code(code).expect("a known code")),
        });
        let is_lost = self.random.below(4) == 0;
        let answer = if is_lost { Err(ErrorCode::NetworkException) } else { answer };
        self.answers.push((leader, proposal, answer));
    }

    fn answer(&mut self) {
        if self.answers.is_empty() {
            return;
        }
        let (leader, proposal, answer) =
            self.answers.swap_remove(self.random.below(self.answers.len()));
        if self.brokers[at(leader)].machine.altered(&proposal, answer) {
            self.propose(leader);
        }
        self.commit(leader);
    }

    fn beat(&mut self, id: NodeId) {
        let broker = &self.brokers[at(id)];
        if !broker.is_up {
            return;
        }
        let request = BrokerHeartbeatRequest {
            broker_id: id,
            broker_epoch: broker.epoch,
            current_metadata_offset: broker.seen.map_or(-1, |seen| self.images[seen].0 - 1),
            want_shut_down: broker.leaves,
            ..Default::default()
        };
        let reply = self.cluster.send(request, 2);
        if reply.should_shut_down {
            self.stop(id, true);
        }
    }

    fn stop(&mut self, id: NodeId, is_clean: bool) {
        let broker = &mut self.brokers[at(id)];
        (broker.is_up, broker.is_clean, broker.leaves, broker.seen) =
            (false, is_clean, false, None);
        broker.machine = Machine::default();
    }

    /// A broker starts. After a crash its log may lack records, unless it is the only in-sync replica and eligible
    /// leader replicas are off: nothing could detect that loss.
    fn start(&mut self, id: NodeId) {
        let known = partition(self.cluster.machine.image());
        let is_last =
            !self.cluster.machine.is_elr_enabled() && known.is_some_and(|known| known.isr == [id]);
        let broker = &mut self.brokers[at(id)];
        if broker.is_up {
            return;
        }
        broker.incarnation = broker.incarnation.wrapping_add(1);
        let previous = if broker.is_clean { broker.epoch } else { -1 };
        let request = self.cluster.register(id, broker.incarnation, previous);
        let reply = self.cluster.send(request, 4);
        if reply.error_code != 0 {
            return;
        }
        self.publish();
        let broker = &mut self.brokers[at(id)];
        (broker.is_up, broker.epoch, broker.registered) =
            (true, reply.broker_epoch, self.images.len() - 1);
        if !broker.is_clean && !is_last {
            broker.log.truncate(self.random.below(broker.log.len() + 1));
            broker.high_watermark = broker.high_watermark.min(end(&broker.log));
        }
        broker.is_clean = false;
    }

    fn step(&mut self) {
        let id = 1 + NodeId::try_from(self.random.below(4)).expect("a broker");
        let leader = partition(self.cluster.machine.image()).map_or(id, |known| known.leader);
        let leader = if leader > 0 && self.random.below(4) > 0 { leader } else { id };
        match self.random.below(200) {
            0 => self.stop(id, false),
            1 => self.brokers[at(id)].leaves = true,
            2 => {
                let count = 1 + self.random.below(3);
                let name = if self.random.below(2) == 0 { TOPIC } else { "" };
                set_min_insync_replicas(&mut self.cluster, name.to_owned(), count);
            }
            3 => reassign(&mut self.cluster, &mut self.random, TOPIC.to_owned()),
            4 => {
                let request = ElectLeadersRequest { topic_partitions: None, ..Default::default() };
                self.cluster.send(request, 2);
            }
            5..9 => {
                self.cluster.now += Millis::try_from(self.random.below(2_000)).expect("short");
                self.cluster.due();
            }
            9..17 => self.start(id),
            17..23 => self.look_for_lags(leader),
            23..43 => self.alter(),
            43..63 => self.answer(),
            63..93 => self.beat(id),
            93..129 => self.learn(id),
            129..150 => self.write(leader),
            _ => self.fetch(id),
        }
        self.publish();
    }

    fn check(&self, seed: u64) {
        let Some(now) = partition(self.cluster.machine.image()) else { return };
        for id in now.isr.iter().chain(&now.elr) {
            let log = &self.brokers[at(*id)].log;
            assert!(
                log.starts_with(&self.committed),
                "seed {seed}: {id} has {log:?} of {:?}: {now:?}",
                self.committed
            );
        }
    }
}

/// Runs `seeds` histories, and returns the number of committed records.
fn run(seeds: u64) -> usize {
    let mut committed = 0;
    for seed in 0..seeds {
        let mut world = World::new(seed);
        for _ in 0..1_000 {
            world.step();
            world.check(seed);
        }
        committed += world.committed.len();
    }
    committed
}

#[test]
fn every_electable_replica_has_all_committed_records() {
    let seeds = std::env::var("REPLICA_FUZZ_SEEDS");
    let committed = run(seeds.map_or(100, |text| text.parse().expect("a number")));
    assert!(committed > 500, "only {committed} records were committed in all");
}

#[test]
fn a_high_watermark_that_runs_ahead_is_found() {
    faults::plant_here(Some("high-watermark-ahead"));
    let outcome = std::panic::catch_unwind(|| run(100));
    faults::plant_here(None);
    assert!(outcome.is_err());
}
