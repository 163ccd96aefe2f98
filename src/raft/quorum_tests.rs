//! Three voters, each with an actor and files of its own.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;

use actix::Addr;
use actix_rt::System;
use tokio::sync::oneshot;

use crate::Quorum;
use crate::actor::QuorumSpec;
use crate::actor_tests::{spec, start, stop, topic};
use crate::machine::shape::OffsetAndEpoch;
use crate::machine::step::ElectionRequest;
use crate::testing::{Network, thread_clock};
use crate::voters::{Endpoint, ReplicaKey, VoterSet};
use vltava_log::files::Files;
use vltava_log::files::memory::MemoryFiles;
use vltava_protocol::clock::Clock;
use vltava_protocol::error::ErrorCode;
use vltava_protocol::types::{NodeId, Offset, Uuid};
use vltava_runtime::faults::hold;
use vltava_runtime::supervision::{End, Supervisor};
use vltava_testing::until;

struct Member {
    files: MemoryFiles,
    quorum: Quorum,
    top: Addr<Supervisor>,
    end: oneshot::Receiver<End>,
}

/// The running voters of a quorum.
struct Voters {
    cluster_id: &'static str,
    clock: Clock,
    network: Arc<Network>,
    members: BTreeMap<NodeId, Member>,
}

fn port(id: NodeId) -> u16 {
    u16::try_from(9_092 + id).expect("a small id")
}

fn key(id: NodeId) -> ReplicaKey {
    ReplicaKey::new(id, Uuid::from_bytes([u8::try_from(id).expect("a small id"); 16]))
}

impl Voters {
    fn start() -> Self {
        Self::for_cluster("cluster")
    }

    fn for_cluster(cluster_id: &'static str) -> Self {
        let clock = thread_clock();
        let network = Arc::default();
        let mut voters = Self { cluster_id, clock, network, members: BTreeMap::new() };
        (1..=3).for_each(|id| voters.add(id, MemoryFiles::new()));
        voters
    }

    fn add(&mut self, id: NodeId, files: MemoryFiles) {
        self.add_with(id, files, Vec::new());
    }

    /// Only a node with `endpoints` counts as a controller, and marks an empty log.
    fn add_with(&mut self, id: NodeId, files: MemoryFiles, endpoints: Vec<Endpoint>) {
        let voters = [1, 2, 3].map(|id| (id, "localhost", port(id)));
        let spec = QuorumSpec {
            me: key(id),
            endpoints,
            cluster_id: self.cluster_id.to_owned(),
            fixed_voters: Some(VoterSet::fixed("CONTROLLER", voters)),
            // Longer than a fetch waits for records, or idle followers would elect another leader.
            fetch_timeout_ms: 800,
            election_timeout_ms: 200,
            election_backoff_max_ms: 200,
            peers: self.network.clone(),
            seed: id.unsigned_abs().into(),
            clock: self.clock.clone(),
            ..spec(&files)
        };
        let (quorum, top, end) = start(spec);
        self.network.add(port(id), &quorum);
        self.members.insert(id, Member { files, quorum, top, end });
    }

    /// Waits until one of these nodes leads, and the others follow it.
    async fn elect(&self, among: &[NodeId]) -> NodeId {
        let leader = || {
            let quorums = among.iter().map(|id| &self.members[id].quorum);
            let leaders: Vec<_> = quorums.map(Quorum::leader_and_epoch).collect();
            let leader = leaders[0].leader_id.filter(|id| among.contains(id))?;
            leaders.iter().all(|one| *one == leaders[0]).then_some(leader)
        };
        // A voter that asks for pre-votes still names its leader.
        let is_settled = |leader: NodeId| {
            among.iter().all(|id| {
                let role = if *id == leader { "leader" } else { "follower" };
                self.members[id].quorum.role() == role
            })
        };
        until(|| leader().is_some_and(is_settled)).await;
        leader().expect("elected")
    }

    /// Has the leader commit a record, and returns its offset.
    async fn commit(&self, leader: NodeId, name: &str) -> Offset {
        let quorum = &self.members[&leader].quorum;
        let epoch = quorum.leader_and_epoch().epoch;
        let committed = quorum.propose(epoch, None, vec![vec![topic(name)]]).await;
        committed.expect("it runs").expect("a majority is there")
    }

    /// Elects a leader, and waits until all voters know its first record. Returns the leader and the offset.
    async fn begin(&self) -> (NodeId, Offset) {
        let leader = self.elect(&[1, 2, 3]).await;
        let committed = self.commit(leader, "a").await;
        self.all_know(committed).await;
        (leader, committed)
    }

    async fn all_know(&self, committed: Offset) {
        let knows = |member: &Member| member.quorum.high_watermark() > committed;
        until(|| self.members.values().all(knows)).await;
    }
}

#[test]
fn a_new_leader_takes_over_from_one_that_stops_and_one_that_is_cut_off() {
    System::new().block_on(async {
        let mut voters = Voters::start();
        let (first, _) = voters.begin().await;

        let stopped = voters.members.remove(&first).expect("a member");
        stop(&stopped.top, stopped.end).await;
        voters.network.set_cut(port(first), true);
        let left: Vec<NodeId> = voters.members.keys().copied().collect();
        let second = voters.elect(&left).await;
        voters.commit(second, "b").await;
        voters.network.set_cut(port(first), false);
        voters.add(first, stopped.files);
        assert_eq!(voters.elect(&[1, 2, 3]).await, second, "it joins, and disturbs nobody");

        // A leader that resigns gives way at once, and follows.
        voters.members[&second].quorum.resign();
        until(|| voters.members[&second].quorum.leader_and_epoch().leader_id != Some(second)).await;
        let second = voters.elect(&[1, 2, 3]).await;

        // A leader without followers commits nothing, and its uncommitted records are overwritten.
        voters.network.set_cut(port(second), true);
        let quorum = voters.members[&second].quorum.clone();
        let lost = quorum.propose(quorum.leader_and_epoch().epoch, None, vec![vec![topic("lost")]]);
        let others: Vec<NodeId> = [1, 2, 3].into_iter().filter(|id| *id != second).collect();
        let third = voters.elect(&others).await;
        let last = voters.commit(third, "c").await;
        assert!(!matches!(lost.await, Ok(Ok(_))), "committed without a majority");
        voters.network.set_cut(port(second), false);
        voters.all_know(last).await;
        let logs: Vec<Vec<u8>> = voters
            .members
            .values()
            .map(|member| {
                let view = member.quorum.view().expect("open");
                view.read(0, 1 << 20, true, last + 1).expect("readable").to_vec().expect("readable")
            })
            .collect();
        assert!(logs[0] == logs[1] && logs[1] == logs[2], "the logs differ");
    });
}

#[test]
fn a_voter_with_a_new_disk_withholds_its_vote_until_it_has_caught_up() {
    System::new().block_on(async {
        let mut voters = Voters::start();
        let (leader, committed) = voters.begin().await;
        let others: Vec<NodeId> = [1, 2, 3].into_iter().filter(|id| *id != leader).collect();
        let emptied = others[0];
        let epoch = voters.members[&leader].quorum.leader_and_epoch().epoch;
        let old = voters.members.remove(&emptied).expect("a member");
        stop(&old.top, old.end).await;

        // The new node is alone at first, so that it cannot catch up.
        let mut alone = Voters {
            network: Arc::default(),
            members: BTreeMap::new(),
            clock: voters.clock.clone(),
            cluster_id: voters.cluster_id,
        };
        let files = MemoryFiles::new();
        let endpoint =
            Endpoint { name: "CONTROLLER".into(), host: "localhost".into(), port: port(emptied) };
        alone.add_with(emptied, files.clone(), vec![endpoint]);
        let mark = Path::new("/data/__cluster_metadata-0/quorum-incomplete");
        let new = alone.members.remove(&emptied).expect("a member");
        until(|| files.len(mark).is_ok() && new.quorum.actor().is_up()).await;
        let request = ElectionRequest::Vote {
            candidate: key(others[1]),
            epoch,
            last: OffsetAndEpoch::new(committed, epoch),
            voter: key(emptied),
            pre_vote: true,
        };
        let answer = new.quorum.elect(request).await;
        assert_eq!((answer.code, answer.granted), (None, false));

        stop(&new.top, new.end).await;
        voters.add(emptied, files.clone());
        until(|| files.len(mark).is_err()).await;
        assert!(voters.members[&emptied].quorum.view().expect("open").log_end_offset() > committed);
    });
}

#[test]
fn a_voter_with_a_full_disk_gives_no_vote_and_lives_on() {
    System::new().block_on(async {
        let voters = Voters::start();
        let (leader, committed) = voters.begin().await;
        let others: Vec<NodeId> = [1, 2, 3].into_iter().filter(|id| *id != leader).collect();
        let full = &voters.members[&others[0]];
        full.files.set_capacity(Some(full.files.used()));
        let state = Path::new("/data/__cluster_metadata-0/quorum-state");
        let before = full.files.read(state).expect("a state");
        voters.network.set_cut(port(leader), true);
        // The test sends the vote request in the other voter's name. That voter may never become a candidate: if the
        // voter with the full disk tries first, its files are closed nearly all the time, and it grants no pre-vote.
        let epoch = full.quorum.leader_and_epoch().epoch;
        let request = ElectionRequest::Vote {
            candidate: key(others[1]),
            epoch: epoch + 1,
            last: OffsetAndEpoch::new(committed + 1, epoch),
            voter: key(others[0]),
            pre_vote: false,
        };
        let answer = full.quorum.elect(request).await;
        assert_eq!((answer.code, answer.granted), (Some(ErrorCode::BrokerNotAvailable), false));
        assert_eq!(full.files.read(state).expect("a state"), before);
        full.files.set_capacity(None);
        voters.elect(&others).await;
    });
}

#[test]
fn a_leader_with_a_full_disk_gives_way() {
    System::new().block_on(async {
        let voters = Voters::start();
        let (first, _) = voters.begin().await;
        let full = &voters.members[&first];
        full.files.set_capacity(Some(full.files.used()));
        let epoch = full.quorum.leader_and_epoch().epoch;
        let lost = full.quorum.propose(epoch, None, vec![vec![topic("lost")]]);
        let others: Vec<NodeId> = [1, 2, 3].into_iter().filter(|id| *id != first).collect();
        let second = voters.elect(&others).await;
        let committed = voters.commit(second, "b").await;
        assert!(!matches!(lost.await, Ok(Ok(_))), "committed without room");
        full.files.set_capacity(None);
        voters.all_know(committed).await;
    });
}

#[test]
fn a_leader_whose_disk_hangs_gives_way() {
    System::new().block_on(async {
        let voters = Voters::for_cluster("hanging");
        let (first, _) = voters.begin().await;
        let names = ["hanging-1", "hanging-2", "hanging-3"];
        let name = names.into_iter().find(|name| name.ends_with(&first.to_string()));
        let hanging = hold("sync", name.expect("one of three"));
        let quorum = &voters.members[&first].quorum;
        let lost = quorum.propose(quorum.leader_and_epoch().epoch, None, vec![vec![topic("lost")]]);
        hanging.reached().await;
        let others: Vec<NodeId> = [1, 2, 3].into_iter().filter(|id| *id != first).collect();
        let second = voters.elect(&others).await;
        let committed = voters.commit(second, "b").await;
        assert!(!matches!(lost.await, Ok(Ok(_))), "committed without a sync");
        drop(hanging);
        voters.all_know(committed).await;
    });
}
