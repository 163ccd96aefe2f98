//! Disasters in which the controllers have another history of the metadata than the one that the
//! brokers' logs belong to.
//!
//! The *victims* are the controllers that lose their metadata, or get an old copy. As a majority
//! they can form a *false quorum*. The *survivors* are the other nodes, which still have the true
//! metadata. The operator rebuilds the quorum from their copies with `vltava storage recover`.
//!
//! The methods return `None` after a violated invariant, which ends the run.

use std::path::{Path, PathBuf};
use std::time::Duration;

use super::census::files_below;
use super::{BROKERS, Disaster, TOPIC, WRITERS};
use crate::clients::{CLIENTS, topics};
use crate::counts::Event;
use crate::home::{DISKS, METADATA, Machine, Voters};
use crate::metadata::Metadata;
use crate::operator::{copy_directory, with_directories};
use crate::world::World;
use vltava_log::files::Files;
use vltava_log::files::memory::MemoryFiles;
use vltava_metadata::configs::ResourceType;
use vltava_network::transport::memory::Link;
use vltava_node::recover::{Plan, Request, Survivor, rejoin};
use vltava_protocol::error::Error;
use vltava_protocol::types::Uuid;

/// How long nodes are exposed to false metadata. They may well refuse it.
const EXPOSURE: Duration = Duration::from_secs(4);
/// The metadata log in its directory.
const METADATA_LOG: &str = "/meta/__cluster_metadata-0";

impl Disaster {
    /// The id of the topic in the true history.
    pub(super) fn topic_id(&self) -> Option<Uuid> {
        Some(self.world.metadata.newest()?.topics.by_name(TOPIC)?.id)
    }

    /// The controllers, in a random order.
    fn controllers(&mut self) -> Vec<usize> {
        let mut nodes = self.shuffled(self.world.machines.len());
        nodes.retain(|node| self.world.machines[*node].is_controller());
        nodes
    }

    /// Picks the controllers that the disaster hits: a majority, or perhaps all of them if separate
    /// brokers have further copies of the metadata.
    fn pick_victims(&mut self) -> Vec<usize> {
        let mut nodes = self.controllers();
        if self.world.site.features.separate_controllers == 0 || self.one_in(2) {
            nodes.truncate(2);
        }
        nodes
    }

    /// Copies the files of each machine, as a kill would leave them.
    fn copy_disks(&self) -> Vec<MemoryFiles> {
        self.world.machines.iter().map(|machine| machine.files().after_kill()).collect()
    }

    /// Kills a node, and gives it the metadata directory of `copy`.
    fn put_metadata(&mut self, node: usize, copy: &MemoryFiles) {
        let machine = &mut self.world.machines[node];
        let files = with_directories(machine.files(), copy, &[METADATA]);
        machine.put_back(&self.world.network, &files.expect("memory can be copied"));
    }

    /// Suspends the checks that assume one history, and keeps the clients away from the false one.
    fn begin_false_history(&mut self) {
        self.world.has_two_histories = true;
        self.cut_clients_off();
    }

    fn cut_clients_off(&self) {
        let clients = self.world.site.ip_of(CLIENTS);
        let cut = Link { is_cut: true, ..Link::default() };
        for machine in &self.world.machines {
            self.world.network.set_link(clients, machine.ip, cut);
        }
    }

    /// Starts all nodes, and resumes the checks. The partitions' committed records and leaders stay known.
    async fn end_false_history(&mut self) -> Option<()> {
        self.world.metadata = Metadata::new(self.world.event_log.clone());
        self.world.replicas.forget_metadata();
        self.world.has_two_histories = false;
        self.world.network.repair();
        let gap_ms = *self.world.random.choose(&[1, 3_000]);
        self.start_all(gap_ms).await;
        self.recover_fully().await
    }

    /// Most controllers lose their disks, and are formatted as for a new cluster. Usually they then
    /// start and elect a leader. In the end the operator recovers the metadata from the other
    /// nodes.
    pub(super) async fn erase_controllers(&mut self) -> Option<()> {
        // A restart of a broker gives the logs several leader epochs.
        let restarts = self.world.random.below(2);
        self.restart_brokers(restarts).await?;
        self.world.pause_up_to(3_000).await;

        let victims = self.pick_victims();
        // A victim that is a broker too mostly loses the disks with its partitions as well.
        let disks = if self.one_in(3) { &[] } else { self.world.site.disks() };
        // Suspend the checks that assume one history of the metadata, and cut the clients off.
        self.begin_false_history();
        for node in &victims {
            let machine = &mut self.world.machines[*node];
            let lost_data_disks = if machine.is_broker() { disks } else { &[] };
            let lost = [lost_data_disks, &[METADATA]].concat();
            self.world
                .event_log
                .note(format!("node {} loses {lost:?}, and is formatted", machine.id));
            machine.wipe_as_new_cluster(&self.world.network, &lost);
        }

        let survivors = self.others(&victims);
        if self.one_in(4) {
            // The operator knows of the loss, and starts no empty controller. The survivors serve on.
            self.world.network.repair();
            self.world.pause_up_to(6_000).await;
        } else {
            self.expose_to_false_quorum(&victims, &survivors).await?;
        }
        self.recover(&survivors).await
    }

    /// Most controllers, or all nodes, start on earlier copies of their metadata, although leaders
    /// have changed since. Then the operator recovers the metadata.
    pub(super) async fn start_old_controllers(&mut self) -> Option<()> {
        let copies = self.copy_disks();
        let restarts = 1 + self.world.random.below(2);
        self.restart_brokers(restarts).await?;

        // The clients of an ordinary run create internal topics, which the old copies may lack. So
        // with them, some node must keep the true metadata.
        let is_all_old = !self.has_applications && self.one_in(3);
        let victims =
            if is_all_old { self.shuffled(self.world.machines.len()) } else { self.pick_victims() };
        // Suspend the checks that assume one history of the metadata, and cut the clients off.
        self.begin_false_history();
        for node in &victims {
            self.note(format!("node {} gets its old metadata", self.world.machines[*node].id));
            self.put_metadata(*node, &copies[*node]);
        }

        // No node has the true metadata, so the operator recovers from the old copies.
        if is_all_old {
            self.start_all(1).await;
            self.world.run_for(2 * EXPOSURE).await;
            self.end_all().await;
            return self.recover(&victims).await;
        }

        let survivors = self.others(&victims);
        self.expose_to_false_quorum(&victims, &survivors).await?;
        self.recover(&survivors).await
    }

    /// Lets the `victims` elect a leader among themselves, and then lets the `survivors` meet that
    /// false quorum and restart. Checks that each survivor still has its copy of the true metadata.
    async fn expose_to_false_quorum(
        &mut self,
        victims: &[usize],
        survivors: &[usize],
    ) -> Option<()> {
        let topic_id = self.topic_id();
        let kills_survivors = self.one_in(2);
        // Keep the survivors out of the election: they are either down or cut off.
        for node in survivors {
            if kills_survivors {
                self.world.kill_node(*node);
            } else if self.world.machines[*node].is_controller() {
                // A surviving controller would win the election.
                self.world.isolate(*node);
                self.cut_clients_off();
            }
        }

        // Each start raises the epoch of the false quorum. With one to four starts, that epoch ends
        // below, at or above the true one.
        for _ in 0..=self.world.random.below(4) {
            for node in victims {
                self.world.kill_node(*node);
            }
            for node in victims {
                self.world.start(*node);
            }
            self.wait(2 * EXPOSURE, |world| {
                victims.iter().any(|node| world.machines[*node].role() == Some("leader"))
            })
            .await;
            self.world.pause_up_to(1_000).await;
        }

        self.world.network.repair();
        self.cut_clients_off();
        // The survivors meet the false quorum twice, with a restart after each time.
        for _ in 0..2 {
            self.start_all(1).await;
            self.world.run_for(EXPOSURE).await;
            for node in survivors {
                self.stop_or_kill(*node).await;
            }
        }

        for machine in survivors.iter().map(|node| &self.world.machines[*node]) {
            if !topic_id.is_some_and(|id| knows_topic(machine, id)) {
                self.world.event_log.report_violation(format!(
                    "node {} has erased its copy of the metadata",
                    machine.id
                ));
            }
        }
        self.stop_on_finding()
    }

    /// All nodes except `nodes`, in a random order.
    fn others(&mut self, nodes: &[usize]) -> Vec<usize> {
        let mut others = self.shuffled(self.world.machines.len());
        others.retain(|node| !nodes.contains(node));
        others
    }

    /// Follows the manual: stops the controllers, recovers the metadata from the survivors' copies,
    /// starts the cluster, and lets deletions go on.
    ///
    /// A careless operator first tries the command on a broker, then runs it twice, and on a second
    /// controller too.
    async fn recover(&mut self, survivors: &[usize]) -> Option<()> {
        let controllers = self.controllers();
        for node in &controllers {
            self.world.kill_node(*node);
        }
        let is_dynamic = self.world.site.voters != Voters::Fixed;
        let is_careless = self.one_in(2);
        // A dynamic quorum starts again with one voter. A fixed quorum is recovered on every voter.
        let voter_count = if is_dynamic { 1 } else { controllers.len() };
        let (voters, others) = controllers.split_at(voter_count);
        // The other victims must give up their false metadata, and then fetch the recovered one.
        let mut rejoining: Vec<_> =
            others.iter().copied().filter(|node| !survivors.contains(node)).collect();

        let copies = self.copy_disks();
        // The command must refuse a broker, and must be safe to repeat.
        if is_careless {
            for node in self.others(&controllers) {
                if self.run_recover(node, survivors, &copies).is_ok() {
                    self.world.event_log.report_violation("storage recover accepts a broker");
                }
            }
        }
        let rounds = if is_careless { 2 } else { 1 };
        for _ in 0..rounds {
            for node in voters {
                self.require_success(self.run_recover(*node, survivors, &copies))?;
            }
        }
        // The careless operator creates a second quorum. Afterwards every other node must rejoin.
        if let Some(second) = others.first()
            && is_careless
        {
            self.require_success(self.run_recover(*second, survivors, &copies))?;
            self.run_two_quorums([voters[0], *second]).await?;
            rejoining = self.others(voters);
        }

        for node in rejoining {
            self.world.kill_node(node);
            let machine = &self.world.machines[node];
            self.note(format!("node {} gives its metadata up", machine.id));
            self.require_success(
                rejoin(machine.files(), &machine.config, &self.world.site.cluster_id).map(drop),
            )?;
        }

        // Start the recovered controller first: without it, the other voters of a dynamic quorum
        // would go on as the old quorum. Then start all other nodes, and resume the checks.
        self.world.start(controllers[0]);
        self.end_false_history().await?;
        // A recovery pauses all deletions, until the operator has checked its result.
        self.operate("the end of the pause", async |client| {
            topics::set(client, ResourceType::BROKER, "", &[("deletions.paused", "false")]).await;
        })
        .await
    }

    /// Reports a finding, and returns `None`, if `storage recover` has failed.
    fn require_success(&self, outcome: Result<(), Error>) -> Option<()> {
        outcome
            .map_err(|error| {
                self.world.event_log.report_violation(format!("storage recover fails: {error}"))
            })
            .ok()
    }

    /// Runs `storage recover` on a node, from the `copies` of the survivors' disks.
    fn run_recover(
        &self,
        node: usize,
        survivors: &[usize],
        copies: &[MemoryFiles],
    ) -> Result<(), Error> {
        let machine = &self.world.machines[node];
        let standalone = self.world.site.voters != Voters::Fixed;
        let mut request = Request { standalone, replace: true, ..Request::default() };
        for survivor in survivors {
            let target = PathBuf::from(format!("/copy-{survivor}"));
            drop(machine.files().remove_dir(&target));
            copy_directory(&copies[*survivor], Path::new(METADATA), machine.files(), &target)
                .expect("memory can be copied");
            request.from.push(target);
        }

        self.note(format!("node {} recovers: {request:?}", machine.id));
        Plan::new(machine.files(), &machine.config, &request)?
            .execute(machine.files(), &machine.config)
            .map(drop)
    }

    /// Starts two controllers that were both recovered as the only voter. They must differ in their
    /// epoch and in their next producer id, and each must report the other as a rival quorum.
    async fn run_two_quorums(&mut self, nodes: [usize; 2]) -> Option<()> {
        self.world.network.repair();
        self.cut_clients_off();

        // The epoch and the next producer id with which each recovered quorum begins.
        let numbers = nodes.map(|node| {
            let copy =
                Survivor::read(self.world.machines[node].files(), Path::new(METADATA)).ok()?.copy;
            Some((copy.end.epoch, copy.image.next_producer_id))
        });
        let are_distinct = match numbers {
            [Some((epoch, producer_id)), Some((other_epoch, other_producer_id))] => {
                epoch != other_epoch && producer_id != other_producer_id
            }
            _ => false,
        };
        if !are_distinct {
            self.world.event_log.report_violation(format!("two recoveries begin with {numbers:?}"));
        }

        for node in nodes {
            self.world.start(node);
        }
        self.reach("a report of the other quorum", |world| {
            nodes.iter().all(|node| has_noticed_rival(&world.machines[*node]))
        })
        .await?;
        self.world.event_log.count(Event::SecondQuorum, 1);
        self.world.kill_node(nodes[0]);
        Some(())
    }

    /// Starts the cluster without its metadata, so that the brokers take their logs for *strays*:
    /// logs of unknown topics, which they set aside. Then the controllers' disks return, and the
    /// records must be served again.
    pub(super) async fn make_strays(&mut self) -> Option<()> {
        let restarts = self.world.random.below(2);
        self.restart_brokers(restarts).await?;
        self.end_all().await;

        // Suspend the checks that assume one history of the metadata, and cut the clients off.
        self.begin_false_history();
        let copies = self.copy_disks();
        self.note("all nodes get empty volumes for the metadata");
        for machine in &mut self.world.machines {
            machine.wipe_as_new_cluster(&self.world.network, &[METADATA]);
        }

        self.start_all(1).await;
        // Mostly wait until each broker has set all its logs aside; there is one partition for each
        // writer. Sometimes the mistake is noticed after the first stray.
        let awaited = if self.one_in(4) { 1 } else { BROKERS * WRITERS.len() };
        self.wait(3 * EXPOSURE, |world| count_all_strays(world) >= awaited).await;
        self.world.event_log.count(Event::Stray, count_all_strays(&self.world));

        self.end_all().await;
        self.note("the controllers' volumes return");
        for (node, copy) in copies.iter().enumerate() {
            // A broker gets its old metadata back too, or starts without any.
            if self.world.machines[node].is_controller() || self.one_in(2) {
                self.put_metadata(node, copy);
            } else {
                remove_metadata_log(&self.world.machines[node]);
            }
        }
        self.end_false_history().await
    }
}

fn has_noticed_rival(machine: &Machine) -> bool {
    machine.node.as_ref().is_some_and(|running| running.quorum().rival_quorum_problem().is_some())
}

fn count_all_strays(world: &World) -> usize {
    world.machines.iter().map(count_strays).sum()
}

fn remove_metadata_log(machine: &Machine) {
    // A node that has not run has none.
    let _ = machine.files().remove_dir(Path::new(METADATA_LOG));
}

/// The number of the topic's logs that a machine has set aside as strays.
fn count_strays(machine: &Machine) -> usize {
    DISKS
        .iter()
        .flat_map(|disk| machine.files().list(Path::new(disk)).unwrap_or_default())
        .filter(|entry| entry.name.starts_with(TOPIC) && entry.name.ends_with("-stray"))
        .count()
}

/// Whether a segment or a snapshot of the node's metadata log has this topic id.
fn knows_topic(machine: &Machine, id: Uuid) -> bool {
    files_below(machine.files(), Path::new(METADATA_LOG))
        .into_iter()
        .filter(|path| {
            path.extension().is_some_and(|ending| ending == "log" || ending == "checkpoint")
        })
        .filter_map(|path| machine.files().read(&path).ok())
        .any(|bytes| bytes.windows(16).any(|window| window == id.as_bytes()))
}
