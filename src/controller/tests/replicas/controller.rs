//! The real controller as an immutable value. Many states of a search share one, and it decides each event only once.

use std::cell::RefCell;
use std::collections::HashMap;
use std::rc::Rc;

use crate::tests::histories::set_min_insync_replicas;
use crate::tests::{Cluster, alter_partition, reassignment};
use vltava_metadata::topics::PartitionRegistration;
use vltava_protocol::error::ErrorCode;
use vltava_protocol::extensions::feature::RECOVERY;
use vltava_protocol::log_ends::{self, Holding, Inherited, LogEnd};
use vltava_protocol::types::{LeaderEpoch, NodeId, TopicIdPartition};
use vltava_protocol::wire::messages::alter_partition::{BrokerState, PartitionData};
use vltava_protocol::wire::messages::broker_registration::Feature;
use vltava_protocol::wire::messages::create_topics::{
    CreatableReplicaAssignment, CreatableTopic, CreateTopicsRequest,
};
use vltava_protocol::wire::messages::elect_leaders::ElectLeadersRequest;
use vltava_replicas::partition::machine::{Altered, Proposal};
use vltava_testing::search::fingerprint;

use super::Bounds;

pub(super) const TOPIC: &str = "t";

pub(super) type Answer = Result<Altered, ErrorCode>;

/// What reaches the controller. Incarnations stand for broker epochs, which depend on the length of the metadata log.
#[derive(Hash)]
pub(super) enum Event<'a> {
    Register { id: NodeId, is_clean: bool, compares_logs: bool },
    Heartbeat { id: NodeId, leaves: bool, end: Option<(LeaderEpoch, LogEnd)> },
    Expire(NodeId),
    Alter { id: NodeId, incarnation: i64, proposal: &'a Proposal },
    Elect(NodeId),
    ElectPreferred,
    SetMinimum(&'a str, usize),
    Reassign(Option<Vec<NodeId>>),
}

/// One state of the controller, and the metadata that brokers learn from it.
pub(super) struct Controller {
    cluster: Cluster,
    pub(super) partition: PartitionRegistration,
    pub(super) isr_min: usize,
    /// The brokers that may be in sync, with their incarnations.
    pub(super) active: Vec<(NodeId, i64)>,
    /// The hash of all that decides, except for the partition epoch.
    pub(super) hash: u64,
}

impl Controller {
    /// All brokers run, and the first three are in sync.
    pub(super) fn first(bounds: &Bounds) -> Self {
        let mut cluster = Cluster::new(1);
        cluster.activate(bounds.has_elr);
        for id in 1..=bounds.brokers {
            register(&mut cluster, id, false, bounds.compares_logs);
            cluster.send(cluster.heartbeat(id), 2);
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
        cluster.send(CreateTopicsRequest { topics: vec![topic], ..Default::default() }, 7);
        set_min_insync_replicas(&mut cluster, TOPIC.to_owned(), bounds.isr_min);
        Self::from_cluster(cluster)
    }

    fn from_cluster(cluster: Cluster) -> Self {
        let machine = &cluster.machine;
        let id = partition_id(&cluster);
        let partition = machine.partition(id).expect("it is never deleted").1.clone();
        let minimum = |name| machine.topic_setting(name, "min.insync.replicas");
        let isr_min = minimum(TOPIC).and_then(|text| text.parse().ok()).expect("it is set");
        let brokers: Vec<_> = machine
            .brokers()
            .map(|it| (it.incarnation_id, it.fenced, it.in_controlled_shutdown))
            .collect();
        let active = machine
            .brokers()
            .filter(|it| it.is_active())
            .map(|it| (it.id, incarnation(&cluster, it.id).into()))
            .collect();
        let candidates = machine.candidates(id, &partition).unwrap_or_default();
        let ends: Vec<_> = candidates.iter().map(|it| it.holding.and_then(Holding::end)).collect();
        let hash = fingerprint(&(
            [&partition.replicas, &partition.adding_replicas, &partition.removing_replicas],
            [&partition.isr, &partition.elr, &partition.last_known_elr],
            (partition.leader, partition.leader_epoch, partition.leader_recovery_state),
            (partition.inherited, isr_min, minimum("another"), brokers, ends),
        ));
        Self { cluster, partition, isr_min, active, hash }
    }

    pub(super) fn is_active(&self, id: NodeId) -> bool {
        self.active.iter().any(|(active, _)| *active == id)
    }

    fn key(&self) -> (u64, i32) {
        (self.hash, self.partition.partition_epoch)
    }
}

/// The next state, and the answer if the event was a proposal.
type Outcome = (Rc<Controller>, Option<Answer>);

/// The states and the decisions so far.
#[derive(Default)]
pub(super) struct Decisions {
    states: RefCell<HashMap<(u64, i32), Rc<Controller>>>,
    outcomes: RefCell<HashMap<u64, Outcome>>,
}

impl Decisions {
    pub(super) fn after(&self, before: &Controller, event: &Event<'_>) -> Outcome {
        let decide = || {
            let Cluster { machine, now, .. } = &before.cluster;
            let mut cluster = Cluster { machine: machine.clone(), now: *now, log: Vec::new() };
            let answer = handle(&mut cluster, event);
            let next = Rc::new(Controller::from_cluster(cluster));
            (Rc::clone(self.states.borrow_mut().entry(next.key()).or_insert(next)), answer)
        };
        let key = fingerprint(&(before.key(), event));
        self.outcomes.borrow_mut().entry(key).or_insert_with(decide).clone()
    }
}

fn handle(cluster: &mut Cluster, event: &Event<'_>) -> Option<Answer> {
    let partition = partition_id(cluster);
    match *event {
        Event::Alter { id, incarnation, proposal } => {
            return Some(alter(cluster, (id, incarnation), proposal));
        }
        Event::Register { id, is_clean, compares_logs } => {
            register(cluster, id, is_clean, compares_logs);
        }
        Event::Heartbeat { id, leaves, end } => {
            let mut request = cluster.heartbeat(id);
            request.want_shut_down =
                leaves || cluster.machine.broker(id).is_some_and(|it| it.in_controlled_shutdown);
            let report = end.map(|(epoch, end)| (partition, (epoch, Holding::Log(end))));
            log_ends::attach(&mut request.unknown_tags, &report.into_iter().collect());
            cluster.send(request, 2);
        }
        Event::Expire(id) => {
            cluster.now += cluster.machine.settings.session_timeout_ms + 1;
            let all: Vec<_> = cluster.machine.brokers().map(|it| (it.id, it.epoch)).collect();
            for (other, epoch) in all.into_iter().filter(|(other, _)| *other != id) {
                cluster.machine.count_heartbeat(other, epoch, cluster.now);
            }
            let records = cluster.machine.fence_stale_broker(cluster.now);
            cluster.take(records.expect("the broker was active"));
        }
        Event::Elect(id) => {
            let machine = &cluster.machine;
            let (topic, state) = machine.partition(partition).expect("it is never deleted");
            let record = machine.change(topic, 0, state, |node| node == id).build();
            cluster.take(vec![machine.change_record(record.expect("another one led"))]);
        }
        Event::ElectPreferred => {
            cluster.send(ElectLeadersRequest { topic_partitions: None, ..Default::default() }, 2);
        }
        Event::SetMinimum(name, count) => set_min_insync_replicas(cluster, name.to_owned(), count),
        Event::Reassign(ref target) => {
            cluster.send(reassignment(TOPIC, std::slice::from_ref(target)), 1);
        }
    }
    None
}

fn partition_id(cluster: &Cluster) -> TopicIdPartition {
    let topic_id = cluster.machine.topic(TOPIC).expect("it is never deleted").id;
    TopicIdPartition { topic_id, partition: 0 }
}

fn incarnation(cluster: &Cluster, id: NodeId) -> u8 {
    cluster.machine.broker(id).map_or(0, |broker| broker.incarnation_id.as_bytes()[0])
}

fn register(cluster: &mut Cluster, id: NodeId, is_clean: bool, compares_logs: bool) {
    let epoch = cluster.epoch(id);
    cluster.machine.heartbeats.end_session(id, epoch);
    let previous = if is_clean { epoch } else { -1 };
    let mut request = cluster.register(id, incarnation(cluster, id) + 1, previous);
    if compares_logs {
        request.features.push(Feature { name: RECOVERY.to_owned(), ..Default::default() });
    }
    assert_eq!(cluster.send(request, 4).error_code, 0);
}

fn alter(cluster: &mut Cluster, leader: (NodeId, i64), proposal: &Proposal) -> Answer {
    let epoch_of = |(id, named): (NodeId, i64)| match named {
        -1 => -1,
        _ => cluster.epoch(id) - (i64::from(incarnation(cluster, id)) - named),
    };
    let state = |member: &(NodeId, i64)| BrokerState {
        broker_id: member.0,
        broker_epoch: epoch_of(if member.0 == leader.0 { leader } else { *member }),
        ..Default::default()
    };
    let data = PartitionData {
        leader_epoch: proposal.leader_epoch,
        partition_epoch: proposal.partition_epoch,
        new_isr_with_epochs: proposal.isr.iter().map(state).collect(),
        unknown_tags: proposal.inherited.map(Inherited::to_tags).unwrap_or_default(),
        ..Default::default()
    };
    let sender = (leader.0, epoch_of(leader));
    let reply = cluster.send(alter_partition(sender, partition_id(cluster).topic_id, data), 3);
    let answer = &reply.topics.first().ok_or(ErrorCode::StaleBrokerEpoch)?.partitions[0];
    match answer.error_code {
        0 => Ok(Altered {
            leader_epoch: answer.leader_epoch,
            partition_epoch: answer.partition_epoch,
            isr: answer.isr.clone(),
        }),
        code => Err(ErrorCode::from_code(code).expect("a known code")),
    }
}
