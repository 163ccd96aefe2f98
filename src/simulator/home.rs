//! One simulated node's machine: its files and its clock, which outlive the process, and the
//! process if it runs. A [`Site`] is the configuration that all machines of a simulated cluster
//! share.

use std::cell::Cell;
use std::fmt;
use std::net::{IpAddr, Ipv4Addr};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use actix_rt::Arbiter;

use crate::clients::{PLUMS, worker};
use crate::course::Features;
use crate::{deliveries, groups, tables, tiering};
use vltava_config::Config;
use vltava_log::files::Files;
use vltava_log::files::memory::{MemoryFiles, Quirks};
use vltava_metadata::features::ELR_VERSION;
use vltava_network::transport::Transport;
use vltava_network::transport::memory::Network;
use vltava_node::Environment;
use vltava_node::embedded::Node;
use vltava_node::format::{InitialVoter, Request as Format};
use vltava_objects::object_store::{Faults, Memory};
use vltava_protocol::clock::Clock;
use vltava_protocol::error::Error;
use vltava_protocol::random::Random;
use vltava_protocol::types::{Millis, NodeId, Uuid};
use vltava_protocol::wire::records::split;
use vltava_runtime::device::Fault;
use vltava_runtime::task;

/// The time at which every simulation begins.
pub(super) const BEGINNING: Millis = 1_700_000_000_000;
/// The log directories of the partitions. Most clusters have only the first.
pub(super) const DISKS: [&str; 2] = ["/data", "/more"];
/// The directory of the metadata log.
pub(super) const METADATA: &str = "/meta";
/// The bytes at the beginning of a batch that its checksum does not cover.
const UNCHECKED_BYTES: usize = 21;
/// The number of nodes that are brokers and controllers. A cluster with racks has further brokers.
pub(super) const NODES: i32 = 3;
/// The racks of a cluster that has racks.
pub(super) const RACKS: [&str; 2] = ["even", "odd"];
/// `healer.broker.gone.ms`.
pub(super) const HEALER_GONE: Duration = Duration::from_secs(5);

/// The voters of the metadata quorum.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Voters {
    /// The voters are fixed in the configuration.
    Fixed,
    /// The voters are in the log. An administrator removes some, which join again by themselves.
    Removed,
    /// The voters are in the log. Some lose the disk of their metadata log, and join again with a new one.
    Replaced,
}

/// The configuration that all nodes of a simulated cluster share.
#[derive(Clone, Debug)]
pub(super) struct Site {
    pub(super) cluster_id: String,
    /// The third byte of the cluster's IP addresses.
    pub(super) subnet: u8,
    pub(super) voters: Voters,
    /// The voters in the log at the beginning.
    initial_voters: Option<Vec<InitialVoter>>,
    /// Whether the controller knows eligible leader replicas (KIP-966).
    pub(super) has_elr: bool,
    /// Whether each batch is synced before it is acknowledged. Then all machines may lose their power at once.
    pub(super) is_durable: bool,
    /// Whether the nodes have `log.flush.interval.messages=1`. A single node is durable without it.
    syncs_each: bool,
    /// A bit mask: bit `id % 8` says whether that node has its leaders stream records to it.
    streaming: usize,
    /// How the file systems and kernels of the machines behave.
    quirks: Quirks,
    pub(super) features: Features,
    /// The node with the only replica of [`PLUMS`]. It never gets a new disk.
    pub(super) unreplicated_node: Option<NodeId>,
    /// Further settings of the cluster's nodes, such as their default retention.
    pub(super) defaults: Vec<(&'static str, &'static str)>,
}

impl fmt::Display for Site {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { voters, has_elr, is_durable, quirks, features, .. } = self;
        write!(
            f,
            "a new cluster: voters {voters:?}, eligible replicas {has_elr}, synced {is_durable}, \
             {quirks:?}, {features:?}"
        )
    }
}

impl Site {
    /// Draws the configuration of a new cluster with these `features`. `subnet` tells its addresses
    /// from those of another cluster in the same network.
    pub(super) fn new(random: &mut Random, features: Features, subnet: u8) -> Self {
        let voters = [Voters::Fixed, Voters::Removed, Voters::Replaced][random.below(3)];
        // The only voter cannot be removed.
        let removes_sole_voter = features.single_node && voters == Voters::Removed;
        let voters = if removes_sole_voter { Voters::Replaced } else { voters };
        // Lazy: the directory ids are drawn below, after the cluster's id, and only if they are
        // needed.
        let initial_voters = features.controllers().map(|id| InitialVoter {
            id,
            directory_id: Uuid::random(),
            host: ip_in(subnet, id).to_string(),
            port: 9093,
        });
        let syncs_each = random.below(3) == 0;

        Self {
            cluster_id: Uuid::random().to_string(),
            subnet,
            voters,
            initial_voters: (voters != Voters::Fixed).then(|| initial_voters.collect()),
            // Without syncs a node may lose records, and without eligible leader replicas (ELR) it
            // could then be elected cleanly. So ELR is off only in some runs that sync each batch.
            has_elr: !syncs_each || random.below(4) > 0,
            is_durable: syncs_each || features.single_node,
            syncs_each,
            // A bit mask of the nodes to which leaders stream records without waiting for each
            // fetch: no node, every node, or a random set.
            streaming: [0, usize::MAX, random.below(256)][random.below(3)],
            // The ways in which real file systems and kernels differ.
            quirks: Quirks {
                has_links: random.below(4) > 0,
                reads_short: random.below(3) == 0,
                leaves_stale_bytes: random.below(3) == 0,
            },
            features,
            unreplicated_node: features
                .directories
                .then(|| 1 + random.below(NODES as usize) as NodeId),
            defaults: vec![("log.retention.ms", "-1")],
        }
    }

    /// The address of node `id`.
    pub(super) fn ip_of(&self, id: NodeId) -> IpAddr {
        ip_in(self.subnet, id)
    }

    /// The value of `bootstrap.servers`.
    pub(super) fn bootstrap(&self) -> String {
        (1..=self.features.nodes())
            .map(|id| format!("{}:9092", self.ip_of(id)))
            .collect::<Vec<_>>()
            .join(",")
    }

    /// The log directories of each node.
    pub(super) fn disks(&self) -> &'static [&'static str] {
        if self.features.directories { &DISKS } else { &DISKS[..1] }
    }
}

/// The rack of a broker, in a cluster with racks.
pub(super) const fn rack_of(id: NodeId) -> &'static str {
    RACKS[id.unsigned_abs() as usize % RACKS.len()]
}

fn ip_in(subnet: u8, id: NodeId) -> IpAddr {
    Ipv4Addr::new(10, 0, subnet, id.unsigned_abs() as u8).into()
}

/// One node's machine: its files, its clock and its process.
pub(super) struct Machine {
    pub(super) id: NodeId,
    pub(super) ip: IpAddr,
    pub(super) clock: Clock,
    site: Site,
    pub(super) config: Config,
    files: MemoryFiles,
    /// The remote storage, with the faults that it has for this machine.
    store: Memory,
    /// Whether a disk error has hit the current process, or is set up to hit it.
    pub(super) has_bad_disk: bool,
    /// Whether a bit of its records was ever flipped.
    pub(super) has_flipped_bit: bool,
    /// The log directory whose disk fails at everything, also for later processes.
    dead_disk: Option<&'static str>,
    /// Whether a disk hangs or is slow for the present process.
    has_disk_fault: Cell<bool>,
    /// Whether this node's process has died since its replica of the compacted topic was last checked.
    pub(super) needs_compaction_check: bool,
    /// The node's process, while it runs.
    pub(super) node: Option<Node>,
}

impl Machine {
    /// A machine with formatted directories. Its clock gains `gain` milliseconds in a million.
    pub(super) fn new(id: NodeId, site: &Site, gain: i64, store: &Memory) -> Self {
        let config = config(id, site);
        let files = MemoryFiles::with(site.quirks);
        let machine = Self {
            id,
            ip: site.ip_of(id),
            clock: Clock::simulated(BEGINNING, gain),
            site: site.clone(),
            config,
            files,
            store: store.apart(),
            has_bad_disk: false,
            has_flipped_bit: false,
            dead_disk: None,
            has_disk_fault: Cell::new(false),
            needs_compaction_check: false,
            node: None,
        };
        machine.format(machine.initial_voters());
        machine
    }

    /// The voters with which a controller of a new cluster is formatted, if they are in the log.
    fn initial_voters(&self) -> Option<Vec<InitialVoter>> {
        if self.is_controller() { self.site.initial_voters.clone() } else { None }
    }

    /// Formats the directories that are new.
    fn format(&self, initial_voters: Option<Vec<InitialVoter>>) {
        let mut request = Format::new(&self.config, self.site.cluster_id.as_str(), BEGINNING);
        request.ignore_formatted = true;
        request.initial_voters = initial_voters;
        request.feature_levels.insert(ELR_VERSION.to_owned(), i16::from(self.site.has_elr));
        request.run(&self.files, &mut std::io::sink()).expect("memory can be formatted");
        // Syncs the directories, as if they had been created long before the node starts.
        self.files.fsync_dir(Path::new("/")).expect("memory can be synced");
    }

    /// Starts the process.
    pub(super) fn start(&mut self, network: &Network) -> Result<(), Error> {
        let environment = Environment {
            files: Arc::new(self.files.clone()),
            clock: self.clock.clone(),
            transport: Transport::Memory(network.host(self.ip)),
            threads: Some([Arbiter::current()].into()),
            store: Some(self.store.hasty_store(tiering::TIME_LIMIT)),
        };
        self.has_bad_disk = false;
        self.has_disk_fault.set(false);
        self.set_dead_disk(self.dead_disk);
        self.node = Some(Node::launch(self.config.clone(), environment)?);
        Ok(())
    }

    /// Stops the process gracefully.
    pub(super) async fn stop(&mut self, network: &Network) -> Result<(), Error> {
        // Ends disk hangs first: a graceful stop would otherwise wait for a disk that hangs.
        self.wake_disks();
        let Some(node) = self.node.take() else { return Ok(()) };
        let stopped = node.shut_down().await;
        network.kill(self.ip);
        self.files = self.files.after_kill();
        stopped
    }

    /// Kills the node's process. Everything that it has written survives, even if it was not synced.
    pub(super) fn kill(&mut self, network: &Network) {
        let surviving = self.files.after_kill();
        self.end(surviving);
        network.kill(self.ip);
    }

    /// Takes the power from the machine. Anything that was not synced may be lost.
    pub(super) fn lose_power(&mut self, network: &Network, seed: u64) {
        let surviving = self.files.after_power_loss(seed);
        self.end(surviving);
        network.switch_off(self.ip);
    }

    /// Like `lose_power`, on a machine that writes each file back in order.
    pub(super) fn lose_file_ends(&mut self, network: &Network, seed: u64) {
        let surviving = self.files.after_ordered_power_loss(seed);
        self.end(surviving);
        network.switch_off(self.ip);
    }

    /// Kills the process, and replaces the disks of these directories by new ones.
    pub(super) fn wipe(&mut self, network: &Network, directories: &[&str]) {
        self.erase(network, directories);
        self.format(None);
    }

    /// Like `wipe`, and formats the disks as for a new cluster, with the same ids.
    pub(super) fn wipe_as_new_cluster(&mut self, network: &Network, directories: &[&str]) {
        self.erase(network, directories);
        self.format(self.initial_voters());
    }

    fn erase(&mut self, network: &Network, directories: &[&str]) {
        self.kill(network);
        for directory in directories {
            self.files.remove_dir(Path::new(directory)).expect("memory can be wiped");
        }
        // Syncs the removal before the new disks come, so that a power failure does not bring the old ones back.
        self.files.fsync_dir(Path::new("/")).expect("memory can be synced");
    }

    /// Kills the process, and puts a copy of the disks in their place.
    pub(super) fn put_back(&mut self, network: &Network, copy: &MemoryFiles) {
        self.end(copy.after_kill());
        network.kill(self.ip);
    }

    /// Like `put_back`, for the log directories alone.
    pub(super) fn put_back_logs(&mut self, network: &Network, copy: &MemoryFiles) {
        self.erase(network, self.site.disks());
        for disk in self.site.disks() {
            self.files.copy_from(copy, Path::new(disk));
        }
    }

    /// Ends the current process: all its file operations fail from now on. The next process gets
    /// the files `surviving`.
    fn end(&mut self, surviving: MemoryFiles) {
        self.files.crash_at(self.files.changes());
        self.files = surviving;
        self.needs_compaction_check = true;
        if let Some(node) = self.node.take() {
            drop(task::spawn(node.abandon()));
        }
    }

    /// Whether a failed disk has taken replicas offline, which stay so until the next start. A
    /// replica whose log was missing at the start does not count: it must return by itself.
    pub(super) fn has_offline_replicas(&self) -> bool {
        let node = self.node.as_ref();
        node.is_some_and(|node| {
            node.replicas()
                .all()
                .iter()
                .any(|replica| replica.is_offline() && !replica.status().lacks_log())
        })
    }

    /// Lets the disk of a log directory fail at everything; none lets it work again, with its content.
    pub(super) fn set_dead_disk(&mut self, disk: Option<&'static str>) {
        self.dead_disk = disk;
        self.files.break_under(disk.map(Path::new));
    }

    /// Whether a disk is dead, or the process has taken a log directory offline.
    pub(super) fn lacks_disk(&self) -> bool {
        self.dead_disk.is_some() || self.node.as_ref().is_some_and(Node::has_offline_directory)
    }

    /// Whether this node has the only replica of a topic.
    pub(super) fn has_unreplicated_topic(&self) -> bool {
        self.site.unreplicated_node == Some(self.id)
    }

    pub(super) fn is_controller(&self) -> bool {
        self.site.features.controllers().contains(&self.id)
    }

    pub(super) const fn is_broker(&self) -> bool {
        self.site.features.is_broker(self.id)
    }

    /// Whether the node's process runs, and is an active broker according to its own metadata.
    pub(super) fn serves(&self) -> bool {
        self.node.as_ref().is_some_and(|node| {
            let broker = node.image().cluster.broker(self.id).cloned();
            broker.is_some_and(|broker| {
                broker.is_active() && broker.incarnation_id == node.incarnation_id()
            })
        })
    }

    /// The node's role in the metadata quorum; none while it is down.
    pub(super) fn role(&self) -> Option<&'static str> {
        self.node.as_ref().map(|node| node.quorum().role())
    }

    /// Flips one bit of a random batch in a closed segment, and returns the segment's path. `None`
    /// if there is no such segment.
    pub(super) fn corrupt_segment(&self, random: &mut Random) -> Option<PathBuf> {
        let mut closed = Vec::new();
        for dir in self.replicated_logs() {
            let names = self.files.list(&dir).ok()?.into_iter().map(|entry| entry.name);
            let mut logs: Vec<_> = names.filter(|name| name.ends_with(".log")).collect();
            logs.sort_unstable();
            // The last segment is the active one.
            logs.pop();
            closed.extend(logs.iter().map(|name| dir.join(name)));
        }
        closed.retain(|path| self.files.len(path).is_ok_and(|len| len > 0));
        if closed.is_empty() {
            return None;
        }

        let path = random.choose(&closed).clone();
        let bytes = self.files.read(&path).ok()?;
        let sizes: Vec<_> =
            split(&bytes).filter_map(Result::ok).map(|batch| batch.bytes().len()).collect();
        // Choose a batch, and then a byte that the batch's checksum covers, so that the damage can
        // be noticed.
        let index = random.below(sizes.len().max(1));
        let size = sizes.get(index).filter(|size| **size > UNCHECKED_BYTES)?;
        let byte = sizes[..index].iter().sum::<usize>()
            + UNCHECKED_BYTES
            + random.below(size - UNCHECKED_BYTES);
        self.files.flip_bit(&path, (byte * 8 + random.below(8)) as u64).ok()?;
        Some(path)
    }

    /// The directories of the partitions that have other replicas too.
    fn replicated_logs(&self) -> Vec<PathBuf> {
        let mut dirs = Vec::new();
        for disk in self.site.disks().iter().map(Path::new) {
            let entries = self.files.list(disk).unwrap_or_default().into_iter();
            let logs = entries.filter(|entry| entry.is_dir && !entry.name.starts_with(PLUMS));
            dirs.extend(logs.map(|entry| disk.join(entry.name)));
        }
        dirs
    }

    /// Ends the faults of the disks, also those that have not happened yet. A dead disk stays dead.
    pub(super) fn repair_disks(&self) {
        self.files.forget_failures();
        self.wake_disks();
        self.make_room();
    }

    /// Lets the disk of a directory hang or be slow, until [`Machine::wake_disks`] or the end of
    /// the process.
    pub(super) fn set_disk_fault(&self, directory: &str, fault: Fault) {
        if let Some(node) = &self.node {
            node.set_disk_fault(Path::new(directory), fault);
        }
        self.has_disk_fault.set(true);
    }

    /// Ends the hangs and delays of all disks.
    pub(super) fn wake_disks(&self) {
        if let Some(node) = &self.node {
            node.end_disk_faults();
        }
        self.has_disk_fault.set(false);
    }

    /// Whether a disk hangs or is slow, or the process does not trust one again yet. Its replicas may be about to leave
    /// the in-sync sets.
    pub(super) fn has_unhealthy_disk(&self) -> bool {
        self.has_disk_fault.get() || self.node.as_ref().is_some_and(Node::has_hung_disk)
    }

    /// Ends a full-disk fault, so that files can grow again.
    pub(super) fn make_room(&self) {
        self.files.fill_under(None);
    }

    /// Sets the faults of the remote storage.
    pub(super) fn set_store_faults(&self, faults: Faults) {
        self.store.set_faults(faults);
    }

    /// Ends the faults of the remote storage.
    pub(super) fn repair_store(&self) {
        self.set_store_faults(Faults::default());
    }

    /// The machine's file system, for injecting faults.
    pub(super) const fn files(&self) -> &MemoryFiles {
        &self.files
    }
}

/// The configuration of node `id` in the cluster `site`: its roles and addresses, the common
/// settings, and those of the cluster's features.
fn config(id: NodeId, site: &Site) -> Config {
    let ip = site.ip_of(id);
    let is_controller = site.features.controllers().contains(&id);
    let (roles, listeners) = if !is_controller {
        ("broker", format!("PLAINTEXT://{ip}:9092"))
    } else if site.features.is_broker(id) {
        ("broker,controller", format!("PLAINTEXT://{ip}:9092,CONTROLLER://{ip}:9093"))
    } else {
        ("controller", format!("CONTROLLER://{ip}:9093"))
    };

    let is_dynamic = site.voters != Voters::Fixed;
    let controllers = controller_list(site, is_dynamic);
    let quorum_key =
        if is_dynamic { "controller.quorum.bootstrap.servers" } else { "controller.quorum.voters" };
    // Leaders may stream records to a follower without waiting for each fetch. `streaming` has a
    // bit for each node. A minimum round trip of 0 means always to stream, and -1 never.
    let is_streaming = site.streaming & (1 << (id % 8)) != 0;
    let stream_min_ms = if is_streaming { "0" } else { "-1" };
    let auto_join = if is_dynamic && is_controller { "true" } else { "false" };

    // With racks the healer may run, which replaces brokers that are gone by reassigning their
    // replicas.
    let gone_ms = HEALER_GONE.as_millis().to_string();
    let with_racks = [
        ("broker.rack", rack_of(id)),
        ("healer.broker.gone.ms", &gone_ms),
        ("healer.exclude.topics", PLUMS),
        ("healer.interval.ms", "1000"),
        // Each empty record of the metadata log is work for every node.
        ("metadata.max.idle.interval.ms", "2000"),
    ];

    let id = id.to_string();
    let disks = site.disks().join(",");
    let lock_ms = worker::LOCK_MS.to_string();
    let limit = deliveries::LIMIT.to_string();
    let settings = [
        ("process.roles", roles),
        ("node.id", id.as_str()),
        ("listeners", &listeners),
        ("controller.listener.names", "CONTROLLER"),
        (quorum_key, &controllers),
        ("controller.quorum.auto.join.enable", auto_join),
        ("log.dirs", &disks),
        ("metadata.log.dir", METADATA),
        ("replica.stream.min.round.trip.ms", stream_min_ms),
        ("group.share.record.lock.duration.ms", &lock_ms),
        ("group.share.delivery.count.limit", &limit),
    ];

    // A later value of a key replaces an earlier one.
    let mut settings = settings.to_vec();
    if site.syncs_each {
        settings.push(("log.flush.interval.messages", "1"));
    }
    if site.features.racks {
        settings.extend(with_racks);
    }
    settings.extend(SETTINGS);
    settings.extend(&site.defaults);
    let optional = [
        (site.features.tiering, tiering::SETTINGS),
        (site.features.tables, tables::SETTINGS),
        (site.features.single_node, SINGLE_NODE),
        (site.features.groups, groups::SETTINGS),
    ];
    for (is_enabled, feature_settings) in optional {
        if is_enabled {
            settings.extend(feature_settings);
        }
    }
    Config::from_map(settings).expect("the settings of a simulated node are valid")
}

/// The addresses of the controllers. Those of a fixed quorum have the node ids too.
fn controller_list(site: &Site, is_dynamic: bool) -> String {
    let addresses: Vec<_> = site
        .features
        .controllers()
        .map(|id| {
            if is_dynamic {
                format!("{}:9093", site.ip_of(id))
            } else {
                format!("{id}@{}:9093", site.ip_of(id))
            }
        })
        .collect();
    addresses.join(",")
}

/// The settings that all nodes of all clusters have.
const SETTINGS: &[(&str, &str)] = &[
    ("auto.create.topics.enable", "false"),
    ("min.insync.replicas", "2"),
    ("offsets.topic.replication.factor", "3"),
    ("offsets.topic.num.partitions", "1"),
    ("transaction.state.log.replication.factor", "3"),
    ("transaction.state.log.min.isr", "2"),
    ("transaction.state.log.num.partitions", "1"),
    ("share.coordinator.state.topic.num.partitions", "1"),
    // The state of the share group is rewritten and pruned throughout the run.
    ("share.coordinator.snapshot.update.records.per.snapshot", "20"),
    ("share.coordinator.state.topic.prune.interval.ms", "10000"),
    ("group.share.min.record.lock.duration.ms", "1000"),
    ("group.initial.rebalance.delay.ms", "0"),
    // The clocks of nodes and clients may be hours apart.
    ("log.message.timestamp.after.max.ms", "9223372036854775807"),
    ("log.segment.bytes", "1048576"),
    // The journal turns to its other file every few seconds.
    ("log.journal.bytes", "65536"),
    // The logs of the coordinators are compacted all along.
    ("log.roll.ms", "15000"),
    ("log.cleaner.backoff.ms", "3000"),
    ("log.cleaner.min.cleanable.ratio", "0.01"),
    ("log.cleaner.delete.retention.ms", "5000"),
    ("replica.comparison.interval.ms", "20000"),
    ("replica.lag.time.max.ms", "5000"),
    ("replica.socket.timeout.ms", "5000"),
    ("request.timeout.ms", "5000"),
    ("metadata.log.max.record.bytes.between.snapshots", "4000"),
    ("metadata.log.segment.ms", "10000"),
    ("metadata.max.retention.ms", "10000"),
];

/// The settings in which a single node differs.
const SINGLE_NODE: &[(&str, &str)] = &[
    ("min.insync.replicas", "1"),
    ("offsets.topic.replication.factor", "1"),
    ("offsets.topic.num.partitions", "2"),
    ("transaction.state.log.replication.factor", "1"),
    ("transaction.state.log.min.isr", "1"),
    // Only large batches end a segment, so that some runs recover long ones.
    ("log.roll.ms", "604800000"),
];
