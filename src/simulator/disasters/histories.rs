//! Disasters in which controllers tell another history than the one that the brokers' logs belong to.

use std::path::{Path, PathBuf};
use std::time::Duration;

use super::census::files_below;
use super::{BROKERS, Disaster, TOPIC, WRITERS};
use crate::clients::{CLIENTS, topics};
use crate::counts::Event;
use crate::home::{DISKS, Home, METADATA, Voters};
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

/// How long nodes get to believe false metadata. They may well refuse it.
const TEMPTATION: Duration = Duration::from_secs(4);
/// The metadata log in its directory.
const METADATA_LOG: &str = "/meta/__cluster_metadata-0";

impl Disaster {
    /// The id of the topic in the true history.
    pub(super) fn topic_id(&self) -> Option<Uuid> {
        Some(self.world.metadata.newest()?.topics.by_name(TOPIC)?.id)
    }

    fn controllers(&mut self) -> Vec<usize> {
        let mut nodes = self.shuffled(self.world.homes.len());
        nodes.retain(|node| self.world.homes[*node].is_controller());
        nodes
    }

    /// A majority of the controllers, or all of them if brokers have further copies of the metadata.
    fn victims(&mut self) -> Vec<usize> {
        let mut nodes = self.controllers();
        if self.world.site.features.separate_controllers == 0 || self.one_in(2) {
            nodes.truncate(2);
        }
        nodes
    }

    fn copy_disks(&self) -> Vec<MemoryFiles> {
        self.world.homes.iter().map(|home| home.files().after_kill()).collect()
    }

    /// Kills a node, and gives it the metadata directory of `copy`.
    fn put_metadata(&mut self, node: usize, copy: &MemoryFiles) {
        let home = &mut self.world.homes[node];
        let files = with_directories(home.files(), copy, &[METADATA]);
        home.put_back(&self.world.network, &files.expect("memory can be copied"));
    }

    /// Suspends the checks that assume one history, and keeps the clients away from the false one.
    fn leave_history(&mut self) {
        self.world.has_two_histories = true;
        self.cut_clients_off();
    }

    fn cut_clients_off(&self) {
        let clients = self.world.site.ip_of(CLIENTS);
        let cut = Link { is_cut: true, ..Link::default() };
        self.world.homes.iter().for_each(|home| self.world.network.set_link(clients, home.ip, cut));
    }

    /// Starts all nodes, and resumes the checks. The partitions' committed records and leaders stay known.
    async fn resume_history(&mut self) -> Option<()> {
        self.world.metadata = Metadata::new(self.world.event_log.clone());
        self.world.replicas.forget_metadata();
        self.world.has_two_histories = false;
        self.world.network.repair();
        let gap_ms = *self.world.random.one(&[1, 3_000]);
        self.start_all(gap_ms).await;
        self.gather().await
    }

    /// Most controllers lose their disks, and are formatted as on their first day.
    pub(super) async fn erase_controllers(&mut self) -> Option<()> {
        let restarts = self.world.random.below(2);
        self.roll(restarts).await?;
        self.world.pause(3_000).await;
        let victims = self.victims();
        let disks = if self.one_in(3) { &[] } else { self.world.site.disks() };
        self.leave_history();
        for node in &victims {
            let home = &mut self.world.homes[*node];
            let lost = [if home.is_broker() { disks } else { &[] }, &[METADATA]].concat();
            self.world.event_log.note(format!("node {} loses {lost:?}, and is formatted", home.id));
            home.found_again(&self.world.network, &lost);
        }
        let survivors = self.others(&victims);
        if self.one_in(4) {
            // The operator knows of the loss, and starts no empty controller. The survivors serve on.
            self.world.network.repair();
            self.world.pause(6_000).await;
        } else {
            self.tempt(&victims, &survivors).await?;
        }
        self.recover(&survivors).await
    }

    /// Most controllers, or all nodes, get earlier copies of their metadata. Leaders have changed since.
    pub(super) async fn start_old_controllers(&mut self) -> Option<()> {
        let copies = self.copy_disks();
        let restarts = 1 + self.world.random.below(2);
        self.roll(restarts).await?;
        // Applications create internal topics, which the old copies may lack.
        let is_all_old = !self.has_applications && self.one_in(3);
        let victims = if is_all_old { self.others(&[]) } else { self.victims() };
        self.leave_history();
        for node in &victims {
            self.note(format!("node {} gets its old metadata", self.world.homes[*node].id));
            self.put_metadata(*node, &copies[*node]);
        }
        if is_all_old {
            self.start_all(1).await;
            self.world.pass(2 * TEMPTATION).await;
            self.end_all().await;
            return self.recover(&victims).await;
        }
        let survivors = self.others(&victims);
        self.tempt(&victims, &survivors).await?;
        self.recover(&survivors).await
    }

    /// The victims elect one of themselves. The other nodes meet them, and restart.
    async fn tempt(&mut self, victims: &[usize], survivors: &[usize]) -> Option<()> {
        let id = self.topic_id();
        let were_down = self.one_in(2);
        for node in survivors {
            if were_down {
                self.world.kill_node(*node);
            } else if self.world.homes[*node].is_controller() {
                // It would win the election.
                self.world.isolate(*node);
                self.cut_clients_off();
            }
        }
        let has_leader =
            |world: &World| victims.iter().any(|node| world.homes[*node].role() == Some("leader"));
        // Each start raises the epoch, which so ends below, at or above the true one.
        for _ in 0..=self.world.random.below(4) {
            victims.iter().for_each(|node| self.world.kill_node(*node));
            victims.iter().for_each(|node| self.world.start(*node));
            self.wait(2 * TEMPTATION, has_leader).await;
            self.world.pause(1_000).await;
        }
        self.world.network.repair();
        self.cut_clients_off();
        for _ in 0..2 {
            self.start_all(1).await;
            self.world.pass(TEMPTATION).await;
            for node in survivors {
                self.end(*node).await;
            }
        }
        for home in survivors.iter().map(|node| &self.world.homes[*node]) {
            if !id.is_some_and(|id| knows_topic(home, id)) {
                self.world
                    .event_log
                    .find(format!("node {} has erased its copy of the metadata", home.id));
            }
        }
        self.is_sound()
    }

    /// All nodes but these.
    fn others(&mut self, nodes: &[usize]) -> Vec<usize> {
        let mut others = self.shuffled(self.world.homes.len());
        others.retain(|node| !nodes.contains(node));
        others
    }

    /// The manual's remedy: stop the controllers, recover from the survivors' copies, start, and let deletions go on.
    /// A careless operator first tries a broker, gives the command twice, and on a second controller too.
    async fn recover(&mut self, survivors: &[usize]) -> Option<()> {
        let controllers = self.controllers();
        controllers.iter().for_each(|node| self.world.kill_node(*node));
        let is_dynamic = self.world.site.voters != Voters::Fixed;
        let is_careless = self.one_in(2);
        let (voters, others) = controllers.split_at(if is_dynamic { 1 } else { controllers.len() });
        let mut rejoining =
            Vec::from_iter(others.iter().copied().filter(|node| !survivors.contains(node)));
        let copies = self.copy_disks();
        if is_careless {
            for node in self.others(&controllers) {
                if self.run_recover(node, survivors, &copies).is_ok() {
                    self.world.event_log.find("storage recover accepts a broker");
                }
            }
        }
        for node in voters.iter().cycle().take(voters.len() * (1 + usize::from(is_careless))) {
            self.expect(self.run_recover(*node, survivors, &copies))?;
        }
        if let Some(second) = others.first()
            && is_careless
        {
            self.expect(self.run_recover(*second, survivors, &copies))?;
            self.run_two_quorums([voters[0], *second]).await?;
            rejoining = self.others(voters);
        }
        for node in rejoining {
            self.world.kill_node(node);
            let home = &self.world.homes[node];
            self.note(format!("node {} gives its metadata up", home.id));
            self.expect(rejoin(home.files(), &home.config, &self.world.site.cluster_id).map(drop))?;
        }
        // Without the recovered controller, the other voters of a dynamic quorum would go on as the old one.
        self.world.start(controllers[0]);
        self.resume_history().await?;
        self.operate("the end of the pause", async |client| {
            topics::set(client, ResourceType::BROKER, "", &[("deletions.paused", "false")]).await;
        })
        .await
    }

    fn expect(&self, outcome: Result<(), Error>) -> Option<()> {
        outcome
            .map_err(|error| self.world.event_log.find(format!("storage recover fails: {error}")))
            .ok()
    }

    /// Runs `storage recover` on a node, from the `copies` of the survivors' disks.
    fn run_recover(
        &self,
        node: usize,
        survivors: &[usize],
        copies: &[MemoryFiles],
    ) -> Result<(), Error> {
        let home = &self.world.homes[node];
        let standalone = self.world.site.voters != Voters::Fixed;
        let mut request = Request { standalone, replace: true, ..Request::default() };
        for node in survivors {
            let to = PathBuf::from(format!("/copy-{node}"));
            drop(home.files().remove_dir(&to));
            copy_directory((&copies[*node], Path::new(METADATA)), (home.files(), &to))
                .expect("memory can be copied");
            request.from.push(to);
        }
        self.note(format!("node {} recovers: {request:?}", home.id));
        Plan::new(home.files(), &home.config, &request)?
            .execute(home.files(), &home.config)
            .map(drop)
    }

    /// Starts two controllers that were both recovered as the only voter. They must not share their numbers, and must
    /// name each other.
    async fn run_two_quorums(&mut self, nodes: [usize; 2]) -> Option<()> {
        self.world.network.repair();
        self.cut_clients_off();
        let numbers = nodes.map(|node| {
            let copy =
                Survivor::read(self.world.homes[node].files(), Path::new(METADATA)).ok()?.copy;
            Some((copy.end.epoch, copy.image.next_producer_id))
        });
        if !matches!(numbers, [Some(one), Some(other)] if one.0 != other.0 && one.1 != other.1) {
            self.world.event_log.find(format!("two recoveries begin with {numbers:?}"));
        }
        nodes.iter().for_each(|node| self.world.start(*node));
        let has_noticed = |world: &World, node: usize| {
            world.homes[node].node.as_ref().is_some_and(|it| it.quorum().rivals().is_some())
        };
        self.reach("a report of the other quorum", |world| {
            nodes.iter().all(|node| has_noticed(world, *node))
        })
        .await?;
        self.world.event_log.count(Event::SecondQuorum, 1);
        self.world.kill_node(nodes[0]);
        Some(())
    }

    /// The cluster starts without its metadata, so the logs become strays. Then the controllers' disks return.
    pub(super) async fn make_strays(&mut self) -> Option<()> {
        let restarts = self.world.random.below(2);
        self.roll(restarts).await?;
        self.end_all().await;
        self.leave_history();
        let copies = self.copy_disks();
        self.note("all nodes get empty volumes for the metadata");
        for home in &mut self.world.homes {
            home.found_again(&self.world.network, &[METADATA]);
        }
        self.start_all(1).await;
        let strays = |world: &World| world.homes.iter().map(count_strays).sum::<usize>();
        // Sometimes the mistake is noticed before all brokers have acted on it.
        let wanted = if self.one_in(4) { 1 } else { BROKERS * WRITERS.len() };
        self.wait(3 * TEMPTATION, |world| strays(world) >= wanted).await;
        self.world.event_log.count(Event::Stray, strays(&self.world));
        self.end_all().await;
        self.note("the controllers' volumes return");
        for (node, copy) in copies.iter().enumerate() {
            if self.world.homes[node].is_controller() || self.one_in(2) {
                self.put_metadata(node, copy);
            } else {
                remove_metadata_log(&self.world.homes[node]);
            }
        }
        self.resume_history().await
    }
}

fn remove_metadata_log(home: &Home) {
    // A node that has not run has none.
    let _ = home.files().remove_dir(Path::new(METADATA_LOG));
}

fn count_strays(home: &Home) -> usize {
    let entries =
        DISKS.iter().flat_map(|disk| home.files().list(Path::new(disk)).unwrap_or_default());
    entries.filter(|it| it.name.starts_with(TOPIC) && it.name.ends_with("-stray")).count()
}

/// Whether a segment or a snapshot of the node's metadata log has this topic id.
fn knows_topic(home: &Home, id: Uuid) -> bool {
    let paths = files_below(home.files(), Path::new(METADATA_LOG)).into_iter();
    let kept =
        paths.filter(|path| path.extension().is_some_and(|it| it == "log" || it == "checkpoint"));
    let mut contents = kept.filter_map(|path| home.files().read(&path).ok());
    contents.any(|bytes| bytes.windows(16).any(|window| window == id.as_bytes()))
}
