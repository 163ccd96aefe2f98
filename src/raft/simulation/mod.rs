//! Whole quorums of pure machines over a network that delays, drops, repeats and partitions, with crashes that lose
//! unsynced records: all from a seed. After each step the invariants of [`Checker`] hold; when the faults end the
//! quorum commits again. With odd seeds voters come and go, too, and restart with wrong addresses.
//! With even seeds the voters are fixed, and their disks are replaced by empty ones.
//!
//! `QUORUM_SEEDS=5000` runs more seeds, `QUORUM_SEED=7` one of them.

mod checker;
mod faults;
mod voters;

use std::collections::{BTreeMap, BTreeSet};

use checker::{Checker, Entry, Node, key, len, summary, to_index};

use crate::control::Control;
use crate::machine::role::Role;
use crate::machine::shape::OffsetAndEpoch;
use crate::machine::step::{
    Effect, ElectionRequest, Event, FetchTarget, Fetched, Voted, VoterChange,
};
use crate::machine::{LeaderAndEpoch, Machine};
use crate::voters::{ReplicaKey, VoterSet};
use vltava_protocol::error::ErrorCode;
use vltava_protocol::random::Random;
use vltava_protocol::types::{LeaderEpoch, Millis, NodeId, Offset};

/// How long the faults last, and how long the quorum may take to recover.
const FAULTS_MS: Millis = 40_000;
const RECOVERY_MS: Millis = 20_000;
const REQUEST_TIMEOUT_MS: Millis = 2_000;

#[derive(Clone, Debug)]
enum Reply {
    Voted { epoch: LeaderEpoch, pre_vote: bool, vote: Option<Voted> },
    Named(LeaderAndEpoch),
    Fetched { id: u64, fetched: Fetched, entries: Vec<Entry> },
    Snapshot { id: u64, snapshot: OffsetAndEpoch, entries: Vec<Entry> },
    Failed { id: u64, disconnected: bool },
}

#[derive(Clone, Debug)]
enum Request {
    Elect(ElectionRequest),
    Fetch { id: u64, epoch: LeaderEpoch, position: OffsetAndEpoch },
    Snapshot { id: u64, epoch: LeaderEpoch, snapshot: OffsetAndEpoch },
    Change(VoterChange),
}

#[derive(Clone, Debug)]
enum Happening {
    Request {
        from: NodeId,
        to: NodeId,
        request: Request,
    },
    Reply {
        from: NodeId,
        to: NodeId,
        reply: Reply,
    },
    Wake(NodeId),
    Synced {
        node: NodeId,
        end: Offset,
        truncations: u64,
    },
    Restart(NodeId),
    Fault,
    Propose,
    /// A change of the voters is requested.
    Change,
    /// A node learns what has come of trying an address.
    Tried(NodeId, Event),
    WriteVoters(NodeId),
    Resign(NodeId),
}

struct World {
    random: Random,
    now: Millis,
    nodes: BTreeMap<NodeId, Node>,
    queue: BTreeMap<(Millis, u64), Happening>,
    sequence: u64,
    /// The links (from, to) on which all messages are dropped.
    cut: BTreeSet<(NodeId, NodeId)>,
    faulty: bool,
    /// Whether controllers become voters by themselves.
    joins: bool,
    checker: Checker,
}

impl World {
    /// A quorum of three or five nodes that are about to start, with the first fault and proposal
    /// scheduled. With an odd seed the voters are in the log, and change.
    fn new(seed: u64) -> Self {
        let mut random = Random::new(seed);
        let count = *random.choose(&[3, 3, 5]);
        let mut world = Self {
            random,
            now: 0,
            nodes: (1..=count).map(|id| (id, Node::default())).collect(),
            queue: BTreeMap::new(),
            sequence: 0,
            cut: BTreeSet::new(),
            faulty: true,
            joins: false,
            checker: Checker::default(),
        };
        if seed % 2 == 1 {
            world.make_dynamic();
        }
        for id in world.nodes.keys().copied().collect::<Vec<_>>() {
            world.later(1, 500, Happening::Restart(id));
        }
        world.later(1, 100, Happening::Fault);
        world.later(1, 100, Happening::Propose);
        world
    }

    fn below(&mut self, bound: Millis) -> Millis {
        Millis::try_from(self.random.below(usize::try_from(bound).expect("positive")))
            .expect("small")
    }

    fn chance(&mut self, percent: Millis) -> bool {
        self.faulty && self.below(100) < percent
    }

    /// Schedules `happening` after `least` milliseconds, and a random time below `spread`.
    fn later(&mut self, least: Millis, spread: Millis, happening: Happening) {
        let time = self.now + least + self.below(spread);
        self.at_time(time, happening);
    }

    fn at_time(&mut self, time: Millis, happening: Happening) {
        self.sequence += 1;
        self.queue.insert((time.max(self.now), self.sequence), happening);
    }

    /// Sends over a network that may lose a message, hold it back or deliver it twice.
    fn send(&mut self, from: NodeId, to: NodeId, happening: Happening) {
        if self.chance(2) || self.cut.contains(&(from, to)) {
            return;
        }
        if self.chance(3) {
            self.later(1, 2_000, happening.clone());
        }
        let spread = if self.chance(5) { 1_000 } else { 10 };
        self.later(1, spread, happening);
    }

    fn run_until(&mut self, end: Millis) {
        while let Some(entry) = self.queue.first_entry().filter(|entry| entry.key().0 <= end) {
            let ((time, _), happening) = entry.remove_entry();
            self.now = time;
            self.happen(happening);
        }
        self.now = end;
    }

    /// Carries out a scheduled happening whose time has come.
    fn happen(&mut self, happening: Happening) {
        match happening {
            Happening::Request { from, to, request } => self.serve(from, to, request),
            Happening::Reply { from, to, reply } => self.reply(from, to, reply),
            Happening::Wake(id) => {
                let node = self.nodes.get_mut(&id).expect("a node");
                // Ignore a timer that has been replaced by a later one.
                if node.wake.take_if(|time| *time <= self.now).is_some() {
                    self.step(id, Event::Tick);
                }
            }
            Happening::Synced { node, end, truncations } => {
                let disk = self.nodes.get_mut(&node).expect("a node");
                // A sync that began before a crash or a truncation says nothing about the present
                // log. `truncations` counts both, so it must not have changed since the sync began.
                if disk.machine.is_some() && disk.truncations == truncations {
                    disk.synced = disk.synced.max(end);
                    let end = disk.synced;
                    self.step(node, Event::Synced { end });
                }
                self.sync(node);
            }
            Happening::Restart(id) => self.restart(id),
            Happening::Fault => self.fault(),
            Happening::Propose => self.propose(),
            Happening::Change => self.change_voters(),
            Happening::Tried(id, event) => self.step(id, event),
            Happening::WriteVoters(id) => self.write_voters(id),
            Happening::Resign(id) => self.step(id, Event::Resign),
        }
    }

    fn restart(&mut self, id: NodeId) {
        let ids = self.nodes.keys().map(|id| (*id, "host", 9093));
        let voters = VoterSet::fixed("CONTROLLER", ids.collect::<Vec<_>>());
        let seed = self.random.next_u64();
        let now = self.now;
        self.choose_advertised_address(id);
        let settings = self.settings(id);
        let node = self.nodes.get_mut(&id).expect("a node");
        if node.machine.is_none() && now >= node.down_until {
            node.synced = len(&node.log);
            let state = node.state;
            node.is_incomplete |= node.log.is_empty() && state.voted.is_none();
            let shape = node.shape();
            let random = Random::new(seed);
            let history = match node.directory {
                0 => node.history().with_fixed(voters),
                _ => node.history(),
            };
            let machine = Machine::new(settings, history, state, shape, random, now);
            node.machine = Some(machine.with_incomplete_log(node.is_incomplete));
            self.step(id, Event::Start);
        }
    }

    fn propose(&mut self) {
        let leading: Vec<(NodeId, LeaderEpoch)> = self
            .nodes
            .iter()
            .filter_map(|(id, node)| match node.machine.as_ref()?.role() {
                Role::Leader(leader) => Some((*id, leader.epoch)),
                _ => None,
            })
            .collect();
        for (id, epoch) in leading {
            let ticket = self.random.next_u64();
            let count = 1 + self.below(3);
            self.step(id, Event::Propose { ticket, epoch, first: None, count });
        }
        self.later(5, 200, Happening::Propose);
    }

    fn step(&mut self, id: NodeId, event: Event) {
        let now = self.now;
        let Some(machine) = self.nodes.get_mut(&id).expect("a node").machine.as_mut() else {
            return;
        };
        let effects = machine.step(event, now);
        self.perform(id, effects);
    }

    fn perform(&mut self, id: NodeId, effects: Vec<Effect>) {
        for effect in effects {
            self.perform_one(id, effect);
        }
        let node = self.nodes.get_mut(&id).expect("a node");
        let next = node.machine.as_ref().and_then(Machine::next_wake);
        if let Some(time) = next.filter(|next| node.wake.is_none_or(|known| *next < known)) {
            node.wake = Some(time);
            self.at_time(time, Happening::Wake(id));
        }
    }

    /// Carries out one effect of node `id` on its simulated disk or the network, as the actor
    /// would, and tells the checker of votes, leaders and commits.
    fn perform_one(&mut self, id: NodeId, effect: Effect) {
        // The unique value of any record that this effect appends.
        let tag = self.random.next_u64();
        let node = self.nodes.get_mut(&id).expect("a node");
        match effect {
            Effect::WriteState(state) => {
                node.state = state;
                if let Some(candidate) = state.voted {
                    self.checker.vote((id, node.directory), state.epoch, candidate.id);
                }
            }
            Effect::LogComplete => node.is_incomplete = false,
            Effect::AppendLeaderChange { epoch, bootstrap, .. } => {
                self.checker.lead(id, epoch, &node.log);
                node.log.push(Entry { epoch, tag, control: Control::Other });
                // The leader also writes `kraft.version` 1 and the voters.
                if bootstrap {
                    self.append_voters(id, epoch, Some(1));
                }
                self.sync(id);
            }
            Effect::Append { epoch, first, .. } => {
                assert_eq!(first, len(&node.log), "a proposal has another offset");
                let end = node.machine.as_ref().expect("the node is running").shape().end;
                for offset in first..end {
                    let tag = tag ^ offset.cast_unsigned();
                    node.log.push(Entry { epoch, tag, control: Control::Other });
                }
                self.sync(id);
            }
            Effect::AppendFetched => {
                let mut entries = std::mem::take(&mut node.fetched);
                node.log.append(&mut entries);
                self.sync(id);
            }
            Effect::Truncate(to) => {
                node.log.truncate(to_index(to));
                node.synced = node.synced.min(to);
                // Counting the truncation voids any sync that is under way.
                node.truncations += 1;
                self.sync(id);
            }
            Effect::Advance(end) => self.checker.commit(&self.nodes, id, end),
            Effect::Committed { last, .. } => {
                assert!(
                    to_index(last) < self.checker.committed.len(),
                    "answered before the commit"
                );
            }
            Effect::Refuse { .. } | Effect::Publish(_) => {}
            Effect::Fetch { from, epoch, position } => {
                let request = Request::Fetch { id: self.next_fetch(id), epoch, position };
                self.ask(id, from, request);
            }
            Effect::FetchSnapshot { from, epoch, snapshot } => {
                let request = Request::Snapshot { id: self.next_fetch(id), epoch, snapshot };
                self.ask(id, FetchTarget::Leader(from), request);
            }
            Effect::RequestVotes { .. } | Effect::BeginEpoch { .. } | Effect::EndEpoch { .. } => {
                self.tell_voters(id, effect);
            }
            // The remaining effects concern changes of the voters.
            effect => self.perform_change(id, effect),
        }
    }

    /// Sends the requests of the election protocol that `effect` of node `id` asks for.
    fn tell_voters(&mut self, id: NodeId, effect: Effect) {
        match effect {
            Effect::RequestVotes { epoch, last, pre_vote, to } => {
                // Schedule a timeout for each request. It is delivered even if the response has
                // come before.
                for voter in &to {
                    let reply = Reply::Voted { epoch, pre_vote, vote: None };
                    let time = self.now + REQUEST_TIMEOUT_MS;
                    self.at_time(time, Happening::Reply { from: *voter, to: id, reply });
                }
                let candidate = key(id, self.nodes[&id].directory);
                self.tell(id, to, |voter| ElectionRequest::Vote {
                    candidate,
                    epoch,
                    last,
                    voter,
                    pre_vote,
                });
            }
            Effect::BeginEpoch { epoch, to } => {
                self.tell(id, to, |voter| ElectionRequest::BeginEpoch {
                    leader_id: id,
                    epoch,
                    voter,
                });
            }
            Effect::EndEpoch { epoch, to } => {
                let successors: Vec<_> = to.iter().map(|to| self.key_of(id, *to)).collect();
                self.tell(id, to, |_| {
                    let successors = successors.clone();
                    ElectionRequest::EndEpoch { leader_id: id, epoch, successors }
                });
            }
            other => unreachable!("{other:?} is not a message to another voter"),
        }
    }

    fn tell(
        &mut self,
        from: NodeId,
        voters: Vec<NodeId>,
        request: impl Fn(ReplicaKey) -> ElectionRequest,
    ) {
        for to in voters {
            let request = Request::Elect(request(self.key_of(from, to)));
            self.send(from, to, Happening::Request { from, to, request });
        }
    }

    /// The key of voter `id`, as node `by` knows it.
    fn key_of(&self, by: NodeId, id: NodeId) -> ReplicaKey {
        let machine = self.nodes[&by].machine.as_ref();
        let known = machine.and_then(|machine| machine.voters().get(id)).map(|voter| voter.key);
        known.unwrap_or(key(id, 0))
    }

    fn next_fetch(&mut self, id: NodeId) -> u64 {
        let node = self.nodes.get_mut(&id).expect("a node");
        node.fetch_id += 1;
        node.fetch_id
    }

    fn ask(&mut self, from: NodeId, target: FetchTarget, request: Request) {
        let others: Vec<NodeId> = self.nodes.keys().copied().filter(|id| *id != from).collect();
        let to = match target {
            FetchTarget::Leader(id) => id,
            FetchTarget::Anyone => *self.random.choose(&others),
        };
        let id = self.nodes[&from].fetch_id;
        let reply = Reply::Failed { id, disconnected: false };
        let time = self.now + REQUEST_TIMEOUT_MS;
        self.at_time(time, Happening::Reply { from: to, to: from, reply });
        self.send(from, to, Happening::Request { from, to, request });
    }

    fn sync(&mut self, id: NodeId) {
        let node = &self.nodes[&id];
        let end = len(&node.log);
        let truncations = node.truncations;
        if node.machine.is_some() && node.synced < end {
            self.later(1, 20, Happening::Synced { node: id, end, truncations });
        }
    }

    /// Has node `to` answer a request of node `from`, and sends the response.
    fn serve(&mut self, from: NodeId, to: NodeId, request: Request) {
        let now = self.now;
        let ticket = self.random.next_u64();
        let replica = Some(key(from, self.nodes[&from].directory));
        let node = self.nodes.get_mut(&to).expect("a node");
        let Some(machine) = node.machine.as_mut() else {
            // The node is down. Only a fetch notices that at once, as a lost connection.
            if let Request::Fetch { id, .. } | Request::Snapshot { id, .. } = request {
                let reply = Reply::Failed { id, disconnected: true };
                self.send(to, from, Happening::Reply { from: to, to: from, reply });
            }
            return;
        };
        let reply = match request {
            Request::Change(change) => {
                return self.step(to, Event::ChangeVoters { ticket, change });
            }
            Request::Elect(request) => {
                let (answer, effects) = machine.elect(&request, now);
                let leader = machine.leader();
                self.perform(to, effects);
                match request {
                    ElectionRequest::Vote { epoch, pre_vote, .. } => {
                        let vote = Some(Voted { leader, granted: answer.granted });
                        Reply::Voted { epoch, pre_vote, vote }
                    }
                    _ => Reply::Named(leader),
                }
            }
            Request::Fetch { id, epoch, position } => {
                let (compared, effects) = machine.fetch(replica, epoch, position, now);
                let (fetched, entries) = node.read(compared, position.offset);
                self.perform(to, effects);
                Reply::Fetched { id, fetched, entries }
            }
            Request::Snapshot { id, epoch, snapshot } => {
                let allowed = machine.fetch_snapshot(replica, epoch, now);
                // A node has one snapshot, which ends at its log's start. The simulation keeps the
                // records before that, and sends them as the snapshot's contents.
                if allowed.is_ok() && snapshot.offset == node.start {
                    let entries = node.log[..to_index(snapshot.offset)].to_vec();
                    Reply::Snapshot { id, snapshot, entries }
                } else {
                    let code = allowed.err().unwrap_or(ErrorCode::SnapshotNotFound);
                    let (fetched, entries) = node.read(Err(code), 0);
                    Reply::Fetched { id, fetched, entries }
                }
            }
        };
        self.send(to, from, Happening::Reply { from: to, to: from, reply });
    }

    /// Delivers the response of node `from` to node `to`. The response to a fetch counts only if
    /// its `id` is that of the fetch under way. The node's `fetch_id` then advances, so a late or
    /// repeated response is dropped.
    fn reply(&mut self, from: NodeId, to: NodeId, reply: Reply) {
        let node = self.nodes.get_mut(&to).expect("a node");
        let event = match reply {
            Reply::Voted { epoch, pre_vote, vote } => {
                Event::Voted { voter: from, epoch, pre_vote, vote }
            }
            Reply::Named(leader) => Event::LeaderNamed(leader),
            Reply::Failed { id, disconnected } if id == node.fetch_id => {
                node.fetch_id += 1;
                Event::FetchFailed { disconnected }
            }
            Reply::Fetched { id, fetched, entries } if id == node.fetch_id => {
                node.fetch_id += 1;
                node.fetched = entries;
                Event::Fetched(fetched)
            }
            Reply::Snapshot { id, snapshot, entries } if id == node.fetch_id => {
                node.fetch_id += 1;
                // Install the snapshot only if the machine still waits for it.
                let known = node.machine.as_ref().and_then(|machine| machine.role().known_leader());
                if known.is_none_or(|leader| leader.snapshot != Some(snapshot)) {
                    return;
                }
                node.start = snapshot.offset;
                node.synced = snapshot.offset;
                // The control records that the snapshot carries: `kraft.version` and the voters.
                let control = summary(&entries);
                node.log = entries;
                node.truncations += 1;
                Event::SnapshotFetched(snapshot, control)
            }
            Reply::Failed { .. } | Reply::Fetched { .. } | Reply::Snapshot { .. } => return,
        };
        self.step(to, event);
    }

    /// Ends the faults, and waits until every node has what is committed now.
    fn recover(&mut self) {
        self.faulty = false;
        self.cut.clear();
        let ids: Vec<NodeId> = self.nodes.keys().copied().collect();
        ids.into_iter().for_each(|id| self.restart(id));
        let end = self.now + RECOVERY_MS;
        let committed = self.checker.committed.len();
        while self.now < end {
            self.run_until(self.now + 100);
            let knows = |node: &Node| to_index(node.high_watermark()) > committed;
            if self.nodes.values().all(knows) {
                let all = &self.checker.committed[..committed];
                let holds = |node: &Node| node.log.starts_with(all);
                return assert!(self.nodes.values().all(holds), "a committed record is lost");
            }
        }
        panic!("nothing is committed after the faults have ended");
    }
}

#[test]
fn a_quorum_keeps_its_invariants_through_all_faults() {
    let mut committed = 0;
    vltava_testing::for_seeds("QUORUM_", 40, |seed| {
        let mut world = World::new(seed);
        world.run_until(FAULTS_MS);
        world.recover();
        committed += world.checker.committed.len();
    });
    assert!(committed > 100, "hardly anything was committed: {committed}");
}

#[test]
#[cfg(debug_assertions)]
#[should_panic(expected = "lacks committed records")]
fn an_empty_voter_that_elects_anybody_is_found() {
    vltava_runtime::faults::plant_here(Some("empty-voter-elects-anybody"));
    for seed in (0..400).step_by(2) {
        World::new(seed).run_until(FAULTS_MS);
    }
}
