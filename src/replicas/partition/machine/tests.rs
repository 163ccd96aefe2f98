//! Single steps, and random histories of a whole partition: a controller, leaders that change, and followers that
//! fetch, lag and restart. After each step every replica that may be elected has all committed records.

use super::leadership_check::LeadershipCheck;
use super::*;
use crate::partition::inherited::tests::{epochs_of, rank};
use crate::partition::inherited::to_report;
use vltava_protocol::log_ends::LogEnd;
use vltava_protocol::random::Random;

const LIMITS: Limits = Limits { isr_min: 2, lag_max_ms: 100 };

fn partition(leader: NodeId, epoch: LeaderEpoch, isr: &[NodeId]) -> PartitionRegistration {
    PartitionRegistration {
        replicas: vec![1, 2, 3],
        isr: isr.to_vec(),
        leader,
        leader_epoch: epoch,
        partition_epoch: epoch,
        ..Default::default()
    }
}

fn leader(isr: &[NodeId]) -> Machine {
    let mut machine = Machine::default();
    machine.update(1, 0, &partition(1, 5, isr));
    assert!(machine.needs_begin(5) && !machine.needs_begin(4));
    machine.begin(10, 20, None);
    machine
}

fn fetch(machine: &mut Machine, follower: NodeId, log_end: Offset, now: Millis) -> bool {
    let progress = Progress {
        follower,
        broker_epoch: 7,
        log_start: 0,
        log_end,
        leader_epoch: 5,
        leader_end: 30,
        is_eligible: true,
        session: (0, 0),
        unanswered: 0,
    };
    machine.fetched(&progress, now).unwrap()
}

fn answer(machine: &mut Machine, answer: Result<Altered, ErrorCode>) -> bool {
    let sent = machine.proposal().expect("a proposal");
    machine.altered(&sent, answer)
}

fn accepted(machine: &Machine) -> Altered {
    let proposal = machine.proposal().expect("a proposal");
    Altered {
        leader_epoch: proposal.leader_epoch,
        partition_epoch: proposal.partition_epoch + 1,
        isr: proposal.isr.iter().map(|(id, _)| *id).collect(),
    }
}

#[test]
fn the_high_watermark_waits_for_all_replicas_in_sync() {
    let mut machine = leader(&[1, 2, 3]);
    assert_eq!(machine.commit(30, 0, LIMITS), Some(10), "nobody has fetched");
    fetch(&mut machine, 2, 30, 1);
    fetch(&mut machine, 3, 25, 1);
    assert!(machine.can_commit(30, 1, LIMITS));
    assert_eq!(machine.commit(30, 1, LIMITS), Some(25));
    assert_eq!(machine.commit(24, 1, LIMITS), Some(25), "it never goes back");
}

#[test]
fn inherited_records_wait_for_the_controller_or_for_a_record_of_the_leaders_epoch() {
    let inherited = Some(Inherited { leader_epoch: 5, end: LogEnd { epoch: 3, offset: 20 } });
    let waiting = || {
        let mut machine = leader(&[1, 2]);
        machine.begin(10, 20, inherited);
        for (log_end, reports) in [(19, false), (20, true), (20, false)] {
            fetch(&mut machine, 2, log_end, 1);
            assert_eq!(machine.can_commit(30, 1, LIMITS), reports);
            assert_eq!(machine.check_inherited(30, 1, LIMITS), reports);
            assert_eq!(machine.commit(30, 1, LIMITS), Some(10));
        }
        assert_eq!(machine.proposal().unwrap().inherited, inherited);
        machine
    };
    let mut machine = waiting();
    let skipped = Altered { partition_epoch: 5, ..accepted(&machine) };
    answer(&mut machine, Ok(skipped));
    assert_eq!(machine.commit(30, 1, LIMITS), Some(20), "a controller of Kafka has answered");

    let mut machine = waiting();
    let changed = PartitionRegistration { partition_epoch: 6, ..partition(1, 5, &[1, 2]) };
    machine.update(1, 1, &changed);
    assert!(machine.check_inherited(30, 1, LIMITS), "another change has overtaken the report");
    machine.update(1, 1, &PartitionRegistration { partition_epoch: 7, inherited, ..changed });
    assert_eq!(machine.commit(30, 1, LIMITS), Some(20));

    let mut machine = waiting();
    fetch(&mut machine, 2, 21, 1);
    assert_eq!(machine.commit(30, 1, LIMITS), Some(21), "producers need no controller");
}

/// Reports request `number` of node 2's stream. Nine earlier ones were unanswered, and each brings one record.
fn streamed(machine: &mut Machine, number: i32) {
    let progress = Progress {
        follower: 2,
        broker_epoch: 7,
        log_start: 0,
        log_end: 20 + Offset::from(number),
        leader_epoch: 5,
        leader_end: 30 + Offset::from(number),
        is_eligible: true,
        session: (1, number),
        unanswered: 9,
    };
    machine.fetched(&progress, number.into()).unwrap();
}

#[test]
fn a_follower_that_is_one_round_trip_behind_a_busy_stream_stays_in_sync() {
    let mut machine = leader(&[1, 2]);
    (1..500).for_each(|number| streamed(&mut machine, number));
    assert!(!machine.check_lag(530, 500, LIMITS) && machine.check_lag(530, 700, LIMITS));
}

#[test]
fn requests_that_were_under_way_together_prove_no_leadership() {
    let mut machine = leader(&[1, 2]);
    (1..=10).for_each(|number| streamed(&mut machine, number));
    let check = machine.check_leadership().unwrap();
    (11..=20).for_each(|number| streamed(&mut machine, number));
    assert_eq!(machine.has_led_at(&check), None);
    streamed(&mut machine, 21);
    assert_eq!(machine.has_led_at(&check), Some(true));
}

#[test]
fn a_follower_that_lags_is_proposed_to_leave_and_counts_until_the_controller_agrees() {
    let mut machine = leader(&[1, 2, 3]);
    fetch(&mut machine, 2, 30, 90);
    assert!(!machine.check_lag(30, 100, LIMITS));
    assert!(machine.check_lag(30, 101, LIMITS) && !machine.check_lag(30, 101, LIMITS));
    assert_eq!(machine.proposal().unwrap().isr, [(1, -1), (2, 7)]);
    assert_eq!(machine.commit(30, 101, LIMITS), Some(10));
    assert!(answer(&mut machine, Err(ErrorCode::NetworkException)), "it is sent again");
    let altered = accepted(&machine);
    assert!(!answer(&mut machine, Ok(altered)));
    assert_eq!(machine.commit(30, 101, LIMITS), Some(10), "it may be eligible by new settings");
    let known = PartitionRegistration { partition_epoch: 6, ..partition(1, 5, &[1, 2]) };
    machine.update(1, 101, &known);
    assert_eq!(machine.commit(30, 101, LIMITS), Some(30));
}

#[test]
fn a_response_without_a_change_also_ends_a_proposal() {
    let mut machine = leader(&[1, 2]);
    assert!(fetch(&mut machine, 3, 30, 1));
    let known = Altered { partition_epoch: 5, ..accepted(&machine) };
    assert!(!answer(&mut machine, Ok(known)));
    assert_eq!(machine.proposal(), None);
    assert!(machine.check_lag(30, 500, LIMITS), "the next change is proposed");
}

#[test]
fn a_silent_follower_leaves_when_the_leader_needs_its_answer() {
    let mut machine = leader(&[1, 2]);
    fetch(&mut machine, 2, 30, 0);
    assert!(!machine.check_lag(30, 500, LIMITS), "nothing is written");
    machine.check_leadership().unwrap();
    assert!(!machine.check_lag(30, 100, LIMITS));
    assert!(machine.check_lag(30, 101, LIMITS));
}

#[test]
fn a_follower_joins_with_all_committed_records_and_those_before_the_epoch() {
    let mut machine = leader(&[1, 2]);
    fetch(&mut machine, 2, 30, 1);
    assert!(!fetch(&mut machine, 3, 12, 1), "above the high watermark, but before the epoch");
    assert!(fetch(&mut machine, 3, 20, 2));
    // From now on the follower may be elected, so the high watermark waits for it.
    assert_eq!(machine.commit(30, 500, LIMITS), Some(20));
    assert!(!answer(&mut machine, Err(ErrorCode::IneligibleReplica)));
    assert_eq!(machine.commit(30, 500, LIMITS), Some(30));
    assert!(!fetch(&mut machine, 3, 29, 501), "the high watermark has passed it");
}

#[test]
fn a_follower_that_returns_is_waited_for_when_it_has_caught_up() {
    let mut machine = leader(&[1, 2, 3]);
    fetch(&mut machine, 2, 30, 1);
    fetch(&mut machine, 3, 30, 1);
    assert_eq!(machine.commit(30, 1, LIMITS), Some(30));
    let known = PartitionRegistration { partition_epoch: 6, ..partition(1, 5, &[1, 2]) };
    machine.update(1, 2, &known);
    fetch(&mut machine, 2, 40, 3);
    fetch(&mut machine, 3, 25, 3);
    assert_eq!(machine.commit(40, 3, LIMITS), Some(40), "it has much to copy");
    fetch(&mut machine, 3, 30, 4);
    fetch(&mut machine, 2, 50, 4);
    assert_eq!(machine.commit(50, 4, LIMITS), Some(40), "it would never join under load");
}

#[test]
fn a_follower_that_joins_has_time_to_copy_uncommitted_records() {
    let mut machine = leader(&[1, 2]);
    fetch(&mut machine, 2, 30, 500);
    assert!(fetch(&mut machine, 3, 20, 500));
    let altered = accepted(&machine);
    answer(&mut machine, Ok(altered));
    assert!(!machine.check_lag(30, 600, LIMITS));
    assert!(machine.check_lag(30, 601, LIMITS));
    assert_eq!(machine.proposal().unwrap().isr, [(1, -1), (2, 7)]);
}

#[test]
fn consumers_are_sent_to_followers_that_have_their_records() {
    let mut machine = leader(&[1, 2, 3]);
    fetch(&mut machine, 2, 25, 1);
    fetch(&mut machine, 3, 30, 1);
    assert_eq!(machine.in_sync_with(25), [3, 2], "at the end of a log, too");
    assert_eq!(machine.in_sync_with(26), [3]);
    assert!(machine.in_sync_with(31).is_empty());
}

#[test]
fn a_follower_is_proposed_with_the_epoch_in_which_it_has_caught_up() {
    let mut machine = leader(&[1, 2]);
    assert!(fetch(&mut machine, 3, 30, 1));
    let restarted = Progress {
        follower: 3,
        broker_epoch: 8,
        log_start: 0,
        log_end: 2,
        leader_epoch: 5,
        leader_end: 30,
        is_eligible: true,
        session: (0, 0),
        unanswered: 0,
    };
    machine.fetched(&restarted, 2).unwrap();
    assert_eq!(machine.proposal().unwrap().isr, [(1, -1), (2, -1), (3, 7)]);
}

#[test]
fn a_log_that_is_opened_again_must_have_all_that_followers_have() {
    let mut machine = leader(&[1, 2]);
    assert!(!machine.has_lost(5, 25, 30), "nobody was sent the others");
    fetch(&mut machine, 2, 25, 1);
    assert!(machine.has_lost(5, 29, 30), "they may be on their way");
    assert!(!machine.has_lost(5, 30, 30) && !machine.has_lost(6, 29, 30));
    assert!(machine.has_lost(5, 24, 24), "the follower has one more");
    machine.update(1, 2, &PartitionRegistration { partition_epoch: 6, ..partition(1, 5, &[1]) });
    assert!(!machine.has_lost(5, 29, 30), "nobody else could lead");
    assert!(machine.has_lost(5, 24, 30), "the follower has one more");
}

#[test]
fn with_too_few_in_sync_nothing_is_committed() {
    let mut machine = leader(&[1]);
    assert!(!machine.has_enough(2) && machine.has_enough(1));
    assert_eq!(machine.commit(30, 0, LIMITS), Some(10));
    assert_eq!(machine.commit(30, 0, Limits { isr_min: 1, ..LIMITS }), Some(30));
}

#[test]
fn fetches_of_unknown_replicas_and_earlier_incarnations_are_rejected() {
    let mut machine = leader(&[1, 2, 3]);
    fetch(&mut machine, 2, 30, 1);
    let progress = Progress {
        follower: 2,
        broker_epoch: 6,
        log_start: 0,
        log_end: 1,
        leader_epoch: 5,
        leader_end: 30,
        is_eligible: true,
        session: (0, 0),
        unanswered: 0,
    };
    assert_eq!(machine.fetched(&progress, 2), Err(ErrorCode::NotLeaderOrFollower));
    let outsider = Progress { follower: 9, ..progress };
    assert_eq!(machine.fetched(&outsider, 2), Err(ErrorCode::UnknownLeaderEpoch));
    let late = Progress { broker_epoch: 7, leader_epoch: 4, ..progress };
    assert_eq!(machine.fetched(&late, 2), Err(ErrorCode::NotLeaderOrFollower));
}

#[test]
fn older_metadata_do_not_undo_an_answer_of_the_controller() {
    let mut machine = leader(&[1, 2]);
    fetch(&mut machine, 3, 30, 1);
    let altered = accepted(&machine);
    answer(&mut machine, Ok(altered));
    machine.update(1, 2, &partition(1, 5, &[1, 2]));
    assert!(machine.has_enough(3));
    machine.update(1, 2, &partition(2, 6, &[1, 2]));
    assert_eq!(machine.commit(99, 2, LIMITS), None);
}

/// A simulated partition. A replica's log is just its records' leader epochs, so equal logs are equal vectors.
struct World {
    random: Random,
    now: Millis,
    /// The controller's state.
    partition: PartitionRegistration,
    logs: [Vec<LeaderEpoch>; 3],
    high_watermarks: [Offset; 3],
    machines: [Machine; 3],
    /// The leader epoch that each node knows.
    known_epochs: [LeaderEpoch; 3],
    broker_epochs: [i64; 3],
    /// The committed records: the prefix that some leader has declared.
    committed: Vec<LeaderEpoch>,
    /// Proposals on their way to the controller, and its answers on the way back.
    sent: Vec<(NodeId, Proposal)>,
    answers: Vec<(NodeId, Proposal, Result<Altered, ErrorCode>)>,
    /// The leaders of all epochs, from 1 on.
    leaders: Vec<NodeId>,
    /// Each node's running leadership check, and whether the node really led when the check began.
    checks: [Option<(LeadershipCheck, bool)>; 3],
    /// The number of fetches so far.
    fetches: i32,
    confirmed: usize,
}

fn at(node: NodeId) -> usize {
    usize::try_from(node - 1).unwrap()
}

impl World {
    fn new(seed: u64) -> Self {
        Self {
            random: Random::new(seed),
            now: 0,
            partition: partition(1, 1, &[1, 2, 3]),
            logs: Default::default(),
            high_watermarks: [0; 3],
            machines: Default::default(),
            known_epochs: [0; 3],
            broker_epochs: [1; 3],
            committed: Vec::new(),
            sent: Vec::new(),
            answers: Vec::new(),
            leaders: vec![1],
            checks: Default::default(),
            fetches: 0,
            confirmed: 0,
        }
    }

    fn pick(&mut self) -> NodeId {
        1 + NodeId::try_from(self.random.below(3)).unwrap()
    }

    /// A node learns the controller's present state.
    fn learn(&mut self, node: NodeId) {
        let (machine, now) = (&mut self.machines[at(node)], self.now);
        machine.update(node, now, &self.partition);
        self.known_epochs[at(node)] = self.partition.leader_epoch;
        if machine.needs_begin(self.partition.leader_epoch) {
            let end = self.logs[at(node)].len() as Offset;
            let (epochs, committed) =
                (epochs_of(&self.logs[at(node)]), self.high_watermarks[at(node)]);
            let PartitionRegistration { leader_epoch, inherited, .. } = self.partition;
            machine.begin(
                committed,
                end,
                to_report(&epochs, leader_epoch, committed, end, inherited),
            );
        }
    }

    fn write(&mut self, node: NodeId) {
        let epoch = self.machines[at(node)].leader_epoch;
        if self.machines[at(node)].begun.is_some() {
            self.logs[at(node)].push(epoch);
        }
        self.commit(node);
    }

    fn commit(&mut self, node: NodeId) {
        let end = self.logs[at(node)].len() as Offset;
        let machine = &mut self.machines[at(node)];
        if machine.check_inherited(end, self.now, LIMITS) {
            self.sent.extend(machine.proposal().map(|proposal| (node, proposal)));
        }
        let Some(to) = machine.commit(end, self.now, LIMITS) else { return };
        self.high_watermarks[at(node)] = to;
        let log = &self.logs[at(node)][..usize::try_from(to).unwrap()];
        if log.len() > self.committed.len() {
            assert!(log.starts_with(&self.committed), "{log:?} for {:?}", self.committed);
            self.committed = log.to_vec();
        }
    }

    /// `node` fetches from the leader, if both know the present epoch.
    fn fetch(&mut self, node: NodeId) {
        self.fetches += 1;
        let (leader, epoch) = (self.partition.leader, self.partition.leader_epoch);
        let knows = |node: NodeId| self.known_epochs[at(node)] == epoch;
        if leader == node || !knows(leader) || !knows(node) {
            return;
        }
        let theirs = self.logs[at(leader)].clone();
        let own = &mut self.logs[at(node)];
        let common = own.iter().zip(&theirs).take_while(|(a, b)| a == b).count();
        if common < own.len() {
            return own.truncate(common);
        }
        let is_eligible = self.random.below(5) > 0;
        let progress = Progress {
            follower: node,
            broker_epoch: self.broker_epochs[at(node)],
            log_start: 0,
            log_end: common as Offset,
            leader_epoch: epoch,
            leader_end: theirs.len() as Offset,
            is_eligible,
            session: (node, self.fetches),
            unanswered: 0,
        };
        let machine = &mut self.machines[at(leader)];
        if machine.fetched(&progress, self.now) == Ok(true) {
            self.sent.extend(machine.proposal().map(|proposal| (leader, proposal)));
        }
        let some = self.random.below(4).min(theirs.len() - common);
        self.logs[at(node)].extend_from_slice(&theirs[common..common + some]);
        let end = self.logs[at(node)].len() as Offset;
        let known = self.high_watermarks[at(leader)].min(end);
        self.high_watermarks[at(node)] = self.high_watermarks[at(node)].max(known);
        self.commit(leader);
    }

    /// `node` begins a leadership check, or polls its result. A deposed leader must never be told that it leads.
    fn check_leadership(&mut self, node: NodeId) {
        let machine = &mut self.machines[at(node)];
        match &self.checks[at(node)] {
            Some((check, has_led)) => {
                let Some(leads) = machine.has_led_at(check) else { return };
                assert!(!leads || *has_led, "{node} led no longer");
                self.confirmed += usize::from(leads);
                self.checks[at(node)] = None;
            }
            None => {
                let known = usize::try_from(machine.leader_epoch).unwrap();
                let has_led = self.leaders.iter().skip(known.max(1) - 1).all(|id| *id == node);
                self.checks[at(node)] = machine.check_leadership().map(|check| (check, has_led));
            }
        }
    }

    /// The controller handles a proposal as `controller/alter_partition.rs` does.
    fn decide(&mut self) {
        if self.sent.is_empty() {
            return;
        }
        let at_random = self.random.below(self.sent.len());
        let (leader, proposal) = self.sent.swap_remove(at_random);
        let known = &mut self.partition;
        let is_stale =
            |(id, epoch): &(NodeId, i64)| *epoch != -1 && *epoch != self.broker_epochs[at(*id)];
        let result = if proposal.leader_epoch != known.leader_epoch {
            Err(ErrorCode::FencedLeaderEpoch)
        } else if proposal.partition_epoch != known.partition_epoch {
            Err(ErrorCode::InvalidUpdateVersion)
        } else if proposal.isr.iter().any(is_stale) {
            Err(ErrorCode::IneligibleReplica)
        } else {
            known.partition_epoch += 1;
            known.inherited = proposal.inherited.or(known.inherited);
            known.isr = proposal.isr.iter().map(|(id, _)| *id).collect();
            let (leader_epoch, partition_epoch) = (known.leader_epoch, known.partition_epoch);
            Ok(Altered { leader_epoch, partition_epoch, isr: known.isr.clone() })
        };
        match self.random.below(4) {
            0 => self.answers.push((leader, proposal, Err(ErrorCode::NetworkException))),
            _ => self.answers.push((leader, proposal, result)),
        }
    }

    fn answer(&mut self) {
        if let Some((leader, proposal, result)) = self.answers.pop() {
            if self.machines[at(leader)].altered(&proposal, result) {
                self.sent.extend(self.machines[at(leader)].proposal().map(|next| (leader, next)));
            }
            self.commit(leader);
        }
    }

    /// A leader is lost or replaced. Only a replica in sync may follow it.
    fn elect(&mut self) {
        let isr = self.partition.isr.clone();
        let to = *self.random.one(&isr);
        self.partition.leader = to;
        self.leaders.push(to);
        self.partition.leader_epoch += 1;
        self.partition.partition_epoch += 1;
    }

    /// Restarts a broker without its last records. The controller first removes it from the ISR, unless it is alone.
    fn restart(&mut self, node: NodeId) {
        if self.partition.isr == [node] || self.partition.leader == node {
            return;
        }
        self.broker_epochs[at(node)] += 1;
        if self.partition.isr.contains(&node) {
            self.partition.isr.retain(|id| *id != node);
            self.partition.partition_epoch += 1;
        }
        let keep = self.random.below(1 + self.logs[at(node)].len());
        self.logs[at(node)].truncate(keep);
        let end = keep as Offset;
        self.high_watermarks[at(node)] = self.high_watermarks[at(node)].min(end);
        (self.machines[at(node)], self.known_epochs[at(node)]) = (Machine::default(), 0);
    }

    fn step(&mut self) {
        let node = self.pick();
        self.now += self.random.below(20) as Millis;
        match self.random.below(26) {
            0 => self.elect(),
            1 => self.restart(node),
            2..4 => {
                let end = self.logs[at(node)].len() as Offset;
                if self.machines[at(node)].check_lag(end, self.now, LIMITS) {
                    let proposal = self.machines[at(node)].proposal();
                    self.sent.extend(proposal.map(|proposal| (node, proposal)));
                }
            }
            4..7 => self.learn(node),
            7..11 => self.write(node),
            11..19 => self.fetch(node),
            19..22 => self.decide(),
            22..24 => self.check_leadership(node),
            _ => self.answer(),
        }
    }

    fn check(&self) {
        for node in &self.partition.isr {
            let log = &self.logs[at(*node)];
            assert!(log.starts_with(&self.committed), "{node} lacks committed records: {log:?}");
            let rank = |log: &[LeaderEpoch]| rank(log, self.partition.inherited);
            for other in self.logs.iter().filter(|other| !other.starts_with(&self.committed)) {
                assert!(rank(other) < rank(log), "after a crash {other:?} would win over {log:?}");
            }
        }
    }
}

#[test]
fn every_replica_that_may_be_elected_has_all_committed_records() {
    let (mut committed, mut confirmed) = (0, 0);
    for seed in 0..2_000 {
        let mut world = World::new(seed);
        for _ in 0..300 {
            world.step();
            world.check();
        }
        committed += world.committed.len();
        confirmed += world.confirmed;
    }
    assert!(confirmed > 1_000, "only {confirmed} leaders were sure that they lead");
    assert!(committed > 2_000, "only {committed} records were committed in all");
}

#[test]
fn a_follower_that_has_lost_committed_records_leaves_the_in_sync_set() {
    let mut machine = leader(&[1, 2, 3]);
    fetch(&mut machine, 2, 30, 1);
    fetch(&mut machine, 3, 30, 1);
    assert_eq!(machine.commit(30, 1, LIMITS), Some(30));
    assert!(fetch(&mut machine, 3, 29, 2), "it would be elected without the last record");
    let isr: Vec<_> = machine.proposal().unwrap().isr.iter().map(|(id, _)| *id).collect();
    assert_eq!(isr, [1, 2]);
}

#[test]
fn a_leader_knows_that_it_leads_when_its_followers_have_received_an_answer_since() {
    let mut machine = leader(&[1, 2]);
    let fetch = |machine: &mut Machine, follower, session| {
        let progress = Progress {
            follower,
            broker_epoch: 7,
            log_start: 0,
            log_end: 30,
            leader_epoch: 5,
            leader_end: 30,
            is_eligible: false,
            session,
            unanswered: 0,
        };
        machine.fetched(&progress, 1).unwrap();
    };
    fetch(&mut machine, 2, (0, 0));
    fetch(&mut machine, 2, (9, 1));
    let check = machine.check_leadership().unwrap();
    fetch(&mut machine, 2, (9, 2));
    assert!(machine.has_led_at(&check).is_none(), "it may have been sent before the check");
    // The follower has begun a new session, perhaps in a new incarnation.
    fetch(&mut machine, 2, (9, 0));
    fetch(&mut machine, 2, (10, 1));
    fetch(&mut machine, 3, (8, 3));
    assert!(
        machine.has_led_at(&check).is_none()
            && machine.awaits_fetch_of(2)
            && !machine.awaits_fetch_of(3)
    );
    fetch(&mut machine, 2, (10, 3));
    assert_eq!((machine.has_led_at(&check), machine.awaits_fetch_of(2)), (Some(true), false));

    let check = machine.check_leadership().unwrap();
    machine.update(1, 2, &partition(1, 6, &[1, 2]));
    assert_eq!(machine.has_led_at(&check), Some(false), "another one may have led in between");
    machine.update(1, 2, &partition(2, 7, &[1, 2]));
    assert!(machine.check_leadership().is_none());
}
