//! Voters that come, go and lose their disks in the simulation of the metadata quorum. A voter's
//! *key* is its node id and the number of its disk, so a new disk makes a new voter.

use super::checker::{Entry, Node, key};
use super::{Happening, Request, World};
use crate::control::Control;
use crate::machine::role::Role;
use crate::machine::step::{Effect, Event, Report, VoterChange};
use crate::machine::{Machine, Settings};
use crate::tests::settings;
use crate::voters::{Endpoint, KRAFT_VERSIONS, ReplicaKey, Voter, VoterSet};
use vltava_protocol::error::ErrorCode;
use vltava_protocol::types::{LeaderEpoch, NodeId};

/// How many controllers there are beside the first voters.
const SPARE: NodeId = 2;
/// The port at which every controller listens.
const PORT: u16 = 9093;

pub(super) fn voter(key: ReplicaKey) -> Voter {
    let endpoint = Endpoint { name: "CONTROLLER".into(), host: "host".into(), port: PORT };
    Voter { key, endpoints: vec![endpoint], kraft_versions: KRAFT_VERSIONS }
}

fn has_right_address(voter: &Voter) -> bool {
    voter.endpoints.iter().all(|endpoint| endpoint.port == PORT)
}

impl World {
    /// Has a controller that is about to start sometimes advertise a wrong address.
    pub(super) fn choose_advertised_address(&mut self, id: NodeId) {
        let node = &self.nodes[&id];
        if node.machine.is_some() || node.directory == 0 {
            return;
        }
        // A sole voter stores its address untried.
        let may_be_wrong = node.history().voters().len() > 1;
        let is_wrong = may_be_wrong && self.chance(30);
        self.nodes.get_mut(&id).expect("a node").advertises_wrong_address = is_wrong;
    }

    /// Node `id` as it describes itself.
    fn advertised(&self, id: NodeId) -> Voter {
        let node = &self.nodes[&id];
        let mut voter = voter(key(id, node.directory));
        if node.advertises_wrong_address {
            voter.endpoints[0].port = PORT + 1;
        }
        voter
    }

    /// What node `from` learns when it asks `voter` for its versions.
    fn versions_of(&self, from: NodeId, voter: &Voter) -> Result<(i16, i16), ErrorCode> {
        let to = voter.key.id;
        let is_there = self.nodes[&to].machine.is_some() && !self.cut.contains(&(from, to));
        if is_there && has_right_address(voter) {
            Ok(KRAFT_VERSIONS)
        } else {
            Err(ErrorCode::NetworkException)
        }
    }

    /// Adds controllers, and moves the voters from the configuration into the log.
    pub(super) fn make_dynamic(&mut self) {
        let count = NodeId::try_from(self.nodes.len()).expect("a few");
        // The initial voter set may be small, so that the smallest quorums are tested too.
        let first = 1 + NodeId::try_from(self.random.below(usize::try_from(count).expect("a few")))
            .expect("a few");
        let voters = VoterSet::new((1..=first).map(|id| voter(key(id, 1))));
        for id in 1..=count.max(first + SPARE) {
            let formatted = (id <= first).then(|| voters.clone());
            self.nodes.insert(id, Node { directory: 1, formatted, ..Node::default() });
        }
        self.joins = self.random.below(2) == 0;
        self.later(500, 2_000, Happening::Change);
    }

    pub(super) fn settings(&self, id: NodeId) -> Settings {
        let directory = self.nodes[&id].directory;
        let Voter { key: me, endpoints, .. } = self.advertised(id);
        match directory {
            0 => settings(id),
            _ => {
                // Some of the nodes that join stay out once they were removed.
                let auto_join = self.joins;
                let auto_format = self.joins && id % 2 == 0;
                Settings { me, endpoints, auto_join, auto_format, ..settings(id) }
            }
        }
    }

    /// Has each leader add or remove a random voter, possibly itself, and schedules the next
    /// change. Voters change only while faults are injected. There may be several leaders, because
    /// a deposed one may not know it yet.
    pub(super) fn change_voters(&mut self) {
        if self.faulty {
            let leads = |node: &Node| {
                matches!(node.machine.as_ref().map(Machine::role), Some(Role::Leader(_)))
            };
            let leaders: Vec<_> =
                self.nodes.iter().filter(|(_, node)| leads(node)).map(|(id, _)| *id).collect();
            let ids: Vec<_> = self.nodes.keys().copied().collect();
            for leader in leaders {
                let id = *self.random.choose(&ids);
                let present_key = key(id, self.nodes[&id].directory);
                let voters =
                    self.nodes[&leader].machine.as_ref().expect("the leader is running").voters();
                let has_its_disk = |voter: &Voter| {
                    voter.key == key(voter.key.id, self.nodes[&voter.key.id].directory)
                };
                if !voters.iter().all(has_its_disk) {
                    // With one voter lost for good, removing another may leave no majority.
                    continue;
                }
                let change = match voters.get(id) {
                    Some(known) => VoterChange::Remove(known.key),
                    None => {
                        VoterChange::Add { voter: voter(present_key), ack_when_committed: true }
                    }
                };
                let ticket = self.random.next_u64();
                self.step(leader, Event::ChangeVoters { ticket, change });
            }
        }
        self.later(100, 1_500, Happening::Change);
    }

    /// Replaces the disk of node `id` by an empty one, but only if the quorum can survive that:
    /// nodes join by themselves, there are at least three voters, no voter change is under way, and
    /// no other disk is lost.
    pub(super) fn lose_disk(&mut self, id: NodeId) {
        // The latest committed voter set.
        let committed = &self.checker.committed;
        let voters = committed.iter().rev().find_map(|entry| match &entry.control {
            Control::Voters(voters) => Some(voters.clone()),
            _ => None,
        });
        let Some(voters) = voters else { return };
        if !self.joins || voters.len() < 3 {
            return;
        }

        // Whether the node is listed only with its present disk, both among the committed voters
        // and among the voters in its own log.
        let has_its_disk = |id: NodeId, node: &Node| {
            let lists_disk = |set: &VoterSet| {
                set.get(id).is_none_or(|voter| voter.key == key(id, node.directory))
            };
            lists_disk(&voters) && lists_disk(node.history().voters())
        };
        // Whether the node knows the committed voters, and is not about to write others.
        let has_committed_voters = |node: &Node| {
            let requested = node.machine.as_ref().map(Machine::requested);
            **node.history().voters() == voters && requested.is_none_or(|(due, _)| due.is_none())
        };
        if !self.nodes.values().all(has_committed_voters)
            || !self.nodes.iter().all(|(id, node)| has_its_disk(*id, node))
        {
            return;
        }

        // Raising the counters makes the node ignore syncs and responses from before the loss.
        self.crash(id);
        let node = self.nodes.get_mut(&id).expect("a node");
        let directory = node.directory + 1;
        let truncations = node.truncations + 1;
        let fetch_id = node.fetch_id + 1;
        let lost_log = std::mem::take(&mut node.log);
        *node = Node { directory, truncations, fetch_id, lost_log, ..Node::default() };
    }

    /// Carries out an effect that concerns the voters.
    pub(super) fn perform_change(&mut self, id: NodeId, effect: Effect) {
        match effect {
            Effect::AppendVoters { epoch, version, .. } => self.append_voters(id, epoch, version),
            // The controller responds after a random delay.
            Effect::VotersDue => self.later(1, 50, Happening::WriteVoters(id)),
            // The controller of a removed leader mostly resigns. Otherwise the machine's deadline
            // must act.
            Effect::RemovedFromVoters if self.below(10) > 0 => {
                self.later(1, 50, Happening::Resign(id))
            }
            Effect::RemovedFromVoters | Effect::Changed { .. } => {}
            Effect::AskVersions { ticket, voter } => {
                let versions = self.versions_of(id, &voter);
                self.later(1, 50, Happening::Tried(id, Event::VersionsOf { ticket, versions }));
            }
            Effect::TryAddress { ticket, voter } => {
                let outcome = self.versions_of(id, &voter).map(drop);
                let event = Event::AddressTried { ticket, voter, outcome };
                self.later(1, 50, Happening::Tried(id, event));
            }
            // The answer comes before the node can have restarted with another address.
            Effect::TryOwnAddresses { advertised, stored } => {
                let is_wrong = !has_right_address(&advertised) && has_right_address(&stored);
                let event = Event::OwnAddressesTried { is_wrong };
                self.later(1, 9, Happening::Tried(id, event));
            }
            Effect::Report { to, epoch, report } => {
                let entry = self.advertised(id);
                let change = match report {
                    Report::Update => VoterChange::Update { voter: entry, epoch },
                    Report::Join => VoterChange::Add { voter: entry, ack_when_committed: false },
                    Report::Replace(earlier) => VoterChange::Remove(earlier),
                };
                let request = Request::Change(change);
                self.send(id, to, Happening::Request { from: id, to, request });
            }
            other => unreachable!("{other:?} does not concern the voters"),
        }
    }

    /// Appends the voters in effect, and before them the level of `kraft.version`, if it is new.
    pub(super) fn append_voters(&mut self, id: NodeId, epoch: LeaderEpoch, version: Option<i16>) {
        let tag = self.random.next_u64();
        let node = self.nodes.get_mut(&id).expect("a node");
        let voters = node.machine.as_ref().expect("the node is running").voters();
        // The history on the disk still has the voters from before this record.
        let earlier = node.history();
        for voter in voters.iter().filter(|voter| !has_right_address(voter)) {
            let was_stored = earlier.voters().get(voter.key.id) == Some(voter);
            assert!(was_stored || voters.len() == 1, "a wrong address is stored: {voter:?}");
        }

        let voters = Control::Voters((**voters).clone());
        let control = version.map(Control::KraftVersion).into_iter().chain([voters]);
        for (nth, control) in (0..).zip(control) {
            node.log.push(Entry { epoch, tag: tag ^ nth, control });
        }
        self.sync(id);
    }

    pub(super) fn write_voters(&mut self, id: NodeId) {
        let ticket = self.random.next_u64();
        let machine = self.nodes[&id].machine.as_ref();
        let Some(epoch) = machine.map(Machine::epoch) else { return };
        self.step(id, Event::WriteVoters { ticket, epoch, first: None, upgrade: false });
    }
}
