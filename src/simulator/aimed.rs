//! Faults that are aimed at moments which random faults rarely hit. Each watches the nodes until its moment comes, or
//! gives up.

use std::time::Duration;

use crate::clients::{administrator, topics};
use crate::counts::Event;
use crate::home::Machine;
use crate::world::World;
use vltava_network::transport::memory::Link;
use vltava_protocol::types::{TopicIdPartition, TopicPartition};
use vltava_protocol::wire::records::split;
use vltava_runtime::task;

/// How long a targeted fault waits for its trigger condition, in milliseconds.
const MOMENT_MAX_MS: usize = 5_000;
/// How often [`World::recover_fully`] checks whether all replicas are in sync, and the pause
/// between two checks.
const CHECKS_MAX: usize = 75;
const CHECK_INTERVAL: Duration = Duration::from_millis(200);
/// How long a replica is down before it rejoins: long enough that it has records to catch up on.
const AWAY: Duration = Duration::from_millis(3_000);
/// A network link that is slow enough for a fault to strike while a message is on its way.
const SLOW: Link = Link { is_cut: false, delay_max_ms: 30 };
/// How long a controller is cut off: longer than it stays leader without the other voters.
const STRANDED: Duration = Duration::from_millis(7_000);
/// How often [`World::flap`] cuts a controller off, and for how long.
const FLAPS: usize = 6;
const FLAP: Duration = Duration::from_millis(4_000);
const CUT: Link = Link { is_cut: true, delay_max_ms: 1 };
/// How long a process may go on after its simulated file system has crashed.
const CRASH_NOTICE: Duration = Duration::from_millis(5);
/// The most bytes that are read from a log at once.
const READ_BYTES: usize = 1 << 20;

impl World {
    /// A replica loses power just when its leader proposes it for the in-sync set, and so loses the records that it has
    /// just replicated. The controller learns of the new incarnation first, and then gets the proposal, which is about
    /// the old one (KIP-903).
    pub(super) async fn restart_joining(&mut self) {
        let node = self.random.below(self.machines.len());
        // Skip the fault if it could destroy the last replica of a record.
        if !self.recover_fully().await || !self.may_die(node) || !self.may_lose_records(node) {
            return;
        }

        // Take the node out of the in-sync sets, so that its leaders will propose it again.
        self.event_log.note(format!("node {} restarts as it joins", self.machines[node].id));
        self.machines[node].kill(&self.network);
        self.run_for(AWAY).await;
        self.slow_all_links();
        self.start(node);

        // Wait for the moment at which a leader proposes the node, while a third node is the active
        // controller.
        if let Some((leader, controller)) =
            self.wait_for(|world| world.leader_and_controller(node)).await
        {
            // Hold the proposal back, and keep the replica from fetching its lost records again.
            let leader_ip = self.machines[leader].ip;
            let controller_ip = self.machines[controller].ip;
            let replica_ip = self.machines[node].ip;
            self.event_log.note(format!(
                "{leader_ip} proposes it as in sync, and cannot reach {controller_ip}"
            ));
            self.network.set_link(leader_ip, controller_ip, CUT);
            self.network.set_link(replica_ip, leader_ip, CUT);

            self.take_power(node);
            self.start(node);
            // Wait until the controller knows the new incarnation. Then open the node's logs, so
            // that the checks of the invariants see which records it has lost.
            self.wait_for(|world| world.is_unfenced_by(controller, node).then_some(())).await;
            self.open_logs(node).await;

            // Let the outdated proposal through.
            self.network.set_link(leader_ip, controller_ip, Link::default());
            self.run_for(Duration::from_millis(1_000)).await;
        }
        self.network.repair();
    }

    /// Ends the present faults, starts all nodes, and waits until all replicas are in sync: only
    /// then may a node lose records. Returns `false` if that takes too long.
    pub(super) async fn recover_fully(&mut self) -> bool {
        self.network.repair();
        self.machines.iter().for_each(Machine::repair_disks);
        for node in 0..self.machines.len() {
            if self.machines[node].node.is_none() {
                self.machines[node].set_dead_disk(None);
                self.start(node);
            }
        }
        self.return_disks().await;

        for _ in 0..CHECKS_MAX {
            if self.is_fully_in_sync() {
                return true;
            }
            self.run_for(CHECK_INTERVAL).await;
        }
        false
    }

    /// The active controller is cut off from the other voters, and asked for a topic. It cannot commit that, so it must
    /// not say that the topic is there.
    pub(super) async fn strand_controller(&mut self) {
        let Some(leader) = self.quorum_leader() else { return };
        let id = self.machines[leader].id;
        self.event_log.note(format!("node {id} leads the quorum, and is cut off"));
        self.isolate(leader);
        let topic = format!("asked-{}", self.random.below(1_000_000));
        drop(task::spawn(administrator::create_at_node(self.shared.clone(), id, topic)));
        self.run_for(STRANDED).await;
        self.network.repair();
    }

    /// The quorum's current leader is cut off from the other voters again and again, each time long enough to lose its
    /// role. Its process must survive that.
    pub(super) async fn flap(&mut self) {
        for _ in 0..FLAPS {
            let Some(leader) = self.quorum_leader() else { break };
            self.event_log.note(format!(
                "node {} leads the quorum, and is cut off a while",
                self.machines[leader].id
            ));
            self.isolate(leader);
            self.run_for(FLAP).await;
            self.network.repair();
            self.run_for(Duration::from_millis(1_000)).await;
        }
    }

    /// While the share group is at work, the leader of one of its partitions or of its state dies, or is cut off from
    /// the other nodes and goes on serving clients.
    pub(super) async fn fail_share_leader(&mut self) {
        if !self.recover_fully().await {
            return;
        }
        self.pause_up_to(3_000).await;
        let mut tps = topics::shared_partitions(&self.site);
        tps.push(TopicPartition::new("__share_group_state", 0));
        let tp = self.random.choose(&tps);
        let leader = self.metadata.leader(tp);
        let Some(node) = self.node_with(leader).filter(|node| self.may_die(*node)) else { return };

        self.event_log.note(format!("node {} leads {tp}, and fails", self.machines[node].id));
        self.event_log.count(Event::ShareLeaderFailure, 1);
        if self.random.below(3) == 0 {
            return self.isolate(node);
        }
        self.die(node);
        self.pause_up_to(1_000).await;
        self.start(node);
    }

    /// Cuts a node off from the others, and repairs all other links. Clients still reach it.
    pub(super) fn isolate(&self, node: usize) {
        self.network.repair();
        let here = self.machines[node].ip;
        for other in self.machines.iter().filter(|other| other.ip != here) {
            self.network.set_link(here, other.ip, CUT);
            self.network.set_link(other.ip, here, CUT);
        }
    }

    /// Checks that nodes remember the quorum's epoch. Kills the leader of the metadata quorum, and
    /// then all nodes at the moment when another has won the election. The winner comes back last,
    /// so the others must remember its epoch by themselves.
    pub(super) async fn kill_electorate(&mut self) {
        let may_all_die = (0..self.machines.len()).all(|node| self.may_die(node));
        let Some(leader) = self.quorum_leader() else { return };
        if !may_all_die {
            return;
        }

        self.event_log.note(format!("node {} leads, and dies", self.machines[leader].id));
        // On slow links, the winner cannot announce itself before the moment is caught.
        self.slow_all_links();
        self.machines[leader].kill(&self.network);
        let Some(winner) = self.wait_for(Self::quorum_leader).await else {
            return self.network.repair();
        };

        self.event_log
            .note(format!("node {} has won the election, and all die", self.machines[winner].id));
        // The check notes each node's epoch, with which the epochs after the restart are compared.
        self.check_invariants();
        for machine in &mut self.machines {
            machine.kill(&self.network);
        }
        for node in (0..self.machines.len()).filter(|node| *node != winner) {
            self.start(node);
        }
        self.run_for(Duration::from_millis(3_000)).await;
        self.start(winner);
        self.network.repair();
    }

    /// Opens the logs of a node that has just started, so that the invariant checks can detect lost records.
    async fn open_logs(&self, node: usize) {
        let Some(running) = &self.machines[node].node else { return };
        for replica in running.replicas().all() {
            // An offline replica stays closed.
            let _ = replica.view().await;
        }
    }

    /// Reads the logs of a node from their beginnings, as consumers may, so that the node finds its damaged records.
    pub(super) async fn read_logs(&self, node: usize) {
        let Some(running) = &self.machines[node].node else { return };
        for replica in running.replicas().all() {
            let Ok(view) = replica.view().await else { continue };
            let mut next = view.local_start_offset();
            while next < view.log_end_offset()
                && let Ok(bytes) = replica.read_bytes(next, READ_BYTES).await
                && let Some(last) = split(&bytes).filter_map(Result::ok).last()
            {
                next = last.header().next_offset();
            }
        }
    }

    fn slow_all_links(&self) {
        for from in &self.machines {
            for to in &self.machines {
                self.network.set_link(from.ip, to.ip, SLOW);
            }
        }
    }

    /// Waits until `find` returns a value, or gives up after a time limit.
    async fn wait_for<T>(&self, find: impl Fn(&Self) -> Option<T>) -> Option<T> {
        for _ in 0..MOMENT_MAX_MS {
            if let Some(found) = find(self) {
                return Some(found);
            }
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
        None
    }

    /// Waits until the file system of a node crashes at the call that was chosen for it: then the
    /// caller must end the process. After `time_limit`, cancels the crash and returns `false`.
    pub(super) async fn wait_for_crash(&mut self, node: usize, time_limit: Duration) -> bool {
        for turn in 0..time_limit.as_millis() / CRASH_NOTICE.as_millis() {
            if turn % 20 == 0 {
                self.check_invariants();
            }
            tokio::time::sleep(CRASH_NOTICE).await;
            if self.machines[node].files().has_crashed() {
                return true;
            }
        }
        self.machines[node].files().forget_crash();
        false
    }

    /// The node that leads the metadata quorum, even if the others do not know it yet.
    fn quorum_leader(&self) -> Option<usize> {
        self.machines.iter().position(|machine| machine.role() == Some("leader"))
    }

    /// Returns a leader that is proposing `node` for an in-sync set, and the active controller, if
    /// these are three different nodes.
    fn leader_and_controller(&self, node: usize) -> Option<(usize, usize)> {
        let controller = self.quorum_leader().filter(|controller| *controller != node)?;
        let leader = (0..self.machines.len())
            .filter(|other| *other != controller && *other != node)
            .find(|other| self.is_proposing(*other, node))?;
        Some((leader, controller))
    }

    /// Whether `leader` is proposing `node` for the in-sync set of some partition. Unless all
    /// batches are synced, the replica on `node` must have records that a power failure may lose.
    fn is_proposing(&self, leader: usize, node: usize) -> bool {
        let Some(running) = &self.machines[leader].node else { return false };
        let id = self.machines[node].id;
        running.replicas().all().into_iter().filter(|replica| !replica.is_in_sync(id)).any(
            |replica| {
                let is_proposed = replica
                    .proposal()
                    .is_some_and(|proposal| proposal.isr.iter().any(|(member, _)| *member == id));
                is_proposed && (self.site.is_durable || self.has_unsynced(node, &replica.id))
            },
        )
    }

    /// Whether the log of a partition has records on `node` that are not synced.
    fn has_unsynced(&self, node: usize, partition: &TopicIdPartition) -> bool {
        let running = self.machines[node].node.as_ref();
        let replica = running.and_then(|running| running.replicas().get(partition));
        let view = replica.and_then(|replica| replica.open_view());
        view.is_some_and(|view| view.recovery_point() < view.log_end_offset())
    }

    /// Whether the controller knows the current incarnation of a node, and has unfenced it.
    fn is_unfenced_by(&self, controller: usize, node: usize) -> bool {
        let Some(active) = &self.machines[controller].node else { return false };
        let image = active.image();
        let machine = &self.machines[node];
        let incarnation = machine.node.as_ref().map(|node| node.incarnation_id());
        let broker = image.cluster.broker(machine.id).filter(|broker| broker.is_active());
        broker.is_some_and(|broker| Some(broker.incarnation_id) == incarnation)
    }
}
