//! Faults that are aimed at moments which random faults rarely hit. Each watches the nodes until its moment comes, or
//! gives up.

use std::time::Duration;

use crate::clients::{administrator, topics};
use crate::counts::Event;
use crate::home::Home;
use crate::world::World;
use vltava_network::transport::memory::Link;
use vltava_protocol::types::{TopicIdPartition, TopicPartition};
use vltava_protocol::wire::records::split;
use vltava_runtime::task;

/// How long a targeted fault waits for its trigger condition, in milliseconds.
const MOMENT_MAX_MS: usize = 5_000;
/// How often [`World::gather`] looks whether all replicas are in sync, and the pause between two looks.
const LOOKS_MAX: usize = 75;
const LOOK: Duration = Duration::from_millis(200);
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
/// How long a process may go on after its files have crashed.
const CRASH_NOTICE: Duration = Duration::from_millis(5);
/// The most bytes that are read from a log at once.
const READ_BYTES: usize = 1 << 20;

impl World {
    /// A replica loses power just when its leader proposes it for the in-sync set, and so loses the records that it has
    /// just replicated. The controller learns of the new incarnation first, and then gets the proposal, which is about
    /// the old one (KIP-903).
    pub(super) async fn restart_joining(&mut self) {
        let node = self.random.below(self.homes.len());
        if !self.gather().await || !self.may_die(node) || !self.may_lose(node) {
            return;
        }
        self.event_log.note(format!("node {} restarts as it joins", self.homes[node].id));
        self.homes[node].kill(&self.network);
        self.pass(AWAY).await;
        self.slow_all();
        self.start(node);
        if let Some((leader, controller)) =
            self.moment(|world| world.leader_and_controller(node)).await
        {
            let ips = [leader, controller, node].map(|node| self.homes[node].ip);
            self.event_log
                .note(format!("{} proposes it as in sync, and cannot reach {}", ips[0], ips[1]));
            self.network.set_link(ips[0], ips[1], CUT);
            self.network.set_link(ips[2], ips[0], CUT);
            self.take_power(node);
            self.start(node);
            self.moment(|world| world.works_for(controller, node).then_some(())).await;
            self.open_logs(node).await;
            self.network.set_link(ips[0], ips[1], Link::default());
            self.pass(Duration::from_millis(1_000)).await;
        }
        self.network.repair();
    }

    /// Ends the present faults, and waits until all replicas are in sync: only then may a node lose records. False if
    /// that takes too long.
    pub(super) async fn gather(&mut self) -> bool {
        self.network.repair();
        self.homes.iter().for_each(Home::repair_disks);
        for node in 0..self.homes.len() {
            if self.homes[node].node.is_none() {
                self.homes[node].set_dead_disk(None);
                self.start(node);
            }
        }
        self.return_disks().await;
        for _ in 0..LOOKS_MAX {
            if self.is_whole() {
                return true;
            }
            self.pass(LOOK).await;
        }
        false
    }

    /// The active controller is cut off from the other voters, and asked for a topic. It cannot commit that, so it must
    /// not say that the topic is there.
    pub(super) async fn strand_controller(&mut self) {
        let Some(old) = self.leading() else { return };
        let id = self.homes[old].id;
        self.event_log.note(format!("node {id} leads the quorum, and is cut off"));
        self.isolate(old);
        let topic = format!("asked-{}", self.random.below(1_000_000));
        drop(task::spawn(administrator::insist(self.shared.clone(), id, topic)));
        self.pass(STRANDED).await;
        self.network.repair();
    }

    /// The quorum's current leader is cut off from the other voters again and again, each time long enough to lose its
    /// role. Its process must survive that.
    pub(super) async fn flap(&mut self) {
        for _ in 0..FLAPS {
            let Some(old) = self.leading() else { break };
            self.event_log.note(format!(
                "node {} leads the quorum, and is cut off a while",
                self.homes[old].id
            ));
            self.isolate(old);
            self.pass(FLAP).await;
            self.network.repair();
            self.pass(Duration::from_millis(1_000)).await;
        }
    }

    /// While the share group is at work, the leader of one of its partitions or of its state dies, or is cut off from
    /// the other nodes and goes on serving clients.
    pub(super) async fn fail_share_leader(&mut self) {
        if !self.gather().await {
            return;
        }
        self.pause(3_000).await;
        let mut places = topics::shared_partitions(&self.site);
        places.push(TopicPartition::new("__share_group_state", 0));
        let place = self.random.one(&places);
        let leader = self.metadata.leader(place);
        let Some(node) = self.node_with(leader).filter(|node| self.may_die(*node)) else { return };
        self.event_log.note(format!("node {} leads {place}, and fails", self.homes[node].id));
        self.event_log.count(Event::ShareLeaderFailure, 1);
        if self.random.below(3) == 0 {
            return self.isolate(node);
        }
        self.die(node);
        self.pause(1_000).await;
        self.start(node);
    }

    /// Cuts a node off from the others, and repairs all other links. Clients still reach it.
    pub(super) fn isolate(&self, node: usize) {
        self.network.repair();
        let here = self.homes[node].ip;
        for other in self.homes.iter().filter(|other| other.ip != here) {
            self.network.set_link(here, other.ip, CUT);
            self.network.set_link(other.ip, here, CUT);
        }
    }

    /// All nodes die while they elect a leader of the metadata quorum. The one that has won comes back last.
    pub(super) async fn kill_electorate(&mut self) {
        let may_die = (0..self.homes.len()).all(|node| self.may_die(node));
        let Some(old) = self.leading().filter(|_| may_die) else { return };
        self.event_log.note(format!("node {} leads, and dies", self.homes[old].id));
        self.slow_all();
        self.homes[old].kill(&self.network);
        let Some(won) = self.moment(Self::leading).await else { return self.network.repair() };
        self.event_log
            .note(format!("node {} has won the election, and all die", self.homes[won].id));
        self.look();
        for home in &mut self.homes {
            home.kill(&self.network);
        }
        for node in (0..self.homes.len()).filter(|node| *node != won) {
            self.start(node);
        }
        self.pass(Duration::from_millis(3_000)).await;
        self.start(won);
        self.network.repair();
    }

    /// Opens the logs of a node that has just started, so that the invariant checks can detect lost records.
    async fn open_logs(&self, node: usize) {
        let Some(running) = &self.homes[node].node else { return };
        for replica in running.replicas().all() {
            // An offline replica stays closed.
            let _ = replica.view().await;
        }
    }

    /// Reads the logs of a node from their beginnings, as consumers may, so that the node finds its damaged records.
    pub(super) async fn read_logs(&self, node: usize) {
        let Some(running) = &self.homes[node].node else { return };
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

    fn slow_all(&self) {
        for from in &self.homes {
            for to in &self.homes {
                self.network.set_link(from.ip, to.ip, SLOW);
            }
        }
    }

    /// Waits until `find` returns a value, or gives up after a time limit.
    async fn moment<T>(&self, find: impl Fn(&Self) -> Option<T>) -> Option<T> {
        for _ in 0..MOMENT_MAX_MS {
            if let Some(found) = find(self) {
                return Some(found);
            }
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
        None
    }

    /// Waits until the files of a node crash at the call that was chosen for it: then the caller must end the process.
    /// False if that takes longer than `most`; then they will not crash.
    pub(super) async fn wait_for_crash(&mut self, node: usize, most: Duration) -> bool {
        for turn in 0..most.as_millis() / CRASH_NOTICE.as_millis() {
            if turn % 20 == 0 {
                self.look();
            }
            tokio::time::sleep(CRASH_NOTICE).await;
            if self.homes[node].files().has_crashed() {
                return true;
            }
        }
        self.homes[node].files().forget_crash();
        false
    }

    /// The node that leads the metadata quorum, even if the others do not know it yet.
    fn leading(&self) -> Option<usize> {
        self.homes.iter().position(|home| home.role() == Some("leader"))
    }

    /// A leader that is proposing `node` for an in-sync set, and the active controller, if that is another node. The
    /// replica must have records that a power failure may lose.
    fn leader_and_controller(&self, node: usize) -> Option<(usize, usize)> {
        let controller = self.leading().filter(|controller| *controller != node)?;
        let id = self.homes[node].id;
        let wants = |leader: &usize| {
            let replicas = self.homes[*leader].node.iter().flat_map(|node| node.replicas().all());
            let mut outside = replicas.filter(|replica| !replica.is_in_sync(id));
            outside.any(|replica| {
                let proposal = replica.proposal();
                proposal.is_some_and(|one| one.isr.iter().any(|(member, _)| *member == id))
                    && (self.site.is_durable || self.has_unsynced(node, &replica.id))
            })
        };
        let mut others = (0..self.homes.len()).filter(|one| *one != controller && *one != node);
        others.find(wants).map(|leader| (leader, controller))
    }

    /// Whether the log of a partition has records on `node` that are not synced.
    fn has_unsynced(&self, node: usize, partition: &TopicIdPartition) -> bool {
        let running = self.homes[node].node.as_ref();
        let replica = running.and_then(|running| running.replicas().get(partition));
        let view = replica.and_then(|replica| replica.open_view());
        view.is_some_and(|view| view.recovery_point() < view.log_end_offset())
    }

    /// Whether the controller knows the current incarnation of a node, and has unfenced it.
    fn works_for(&self, controller: usize, node: usize) -> bool {
        let Some(active) = &self.homes[controller].node else { return false };
        let image = active.image();
        let home = &self.homes[node];
        let incarnation = home.node.as_ref().map(|node| node.incarnation_id());
        let broker = image.cluster.broker(home.id).filter(|broker| broker.is_active());
        broker.is_some_and(|broker| Some(broker.incarnation_id) == incarnation)
    }
}
