//! Whole nodes that start with empty disks, while networks are cut, processes crash and disks are wiped. There must
//! never be two clusters. `FOUNDING_SEED=n` runs one seed, `FOUNDING_SEEDS=n` n seeds.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr};
use std::path::Path;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use actix_rt::Arbiter;
use tokio::task::JoinHandle;

use crate::Plan;
use crate::event_log::EventLog;
use crate::home::BEGINNING;
use crate::run::watch;
use crate::tests::text;
use vltava_config::Config;
use vltava_log::files::memory::MemoryFiles;
use vltava_log::meta_properties::MetaProperties;
use vltava_network::transport::Transport;
use vltava_network::transport::memory::{Link, Network};
use vltava_node::Environment;
use vltava_node::embedded::Node;
use vltava_node::joining::{FirstStart, format_for_cluster};
use vltava_protocol::clock::Clock;
use vltava_protocol::random::Random;
use vltava_protocol::types::{NodeId, Uuid};
use vltava_testing::for_seeds;

/// The first controllers are the nodes 0 to 2. The pool may grow by the next two, and the last node is a broker.
const FIRST: usize = 3;
const BROKER: usize = 5;
/// The interval between two checks, in ms.
const LOOK_MS: usize = 20;

#[derive(Default)]
struct Machine {
    files: MemoryFiles,
    starting: Option<JoinHandle<()>>,
    node: Rc<RefCell<Option<Node>>>,
}

struct Run {
    random: Random,
    network: Network,
    event_log: EventLog,
    machines: Vec<Machine>,
    /// The size of the pool of controllers. A node reads it when it starts.
    controllers: usize,
    /// Whether any disk may be wiped at any time. Otherwise the cluster must survive.
    is_reckless: bool,
    /// The node that was wiped last, until the voters are complete again.
    wiped: Option<usize>,
    /// The clusters that have had a leader.
    led: BTreeSet<String>,
}

fn ip(at: usize) -> IpAddr {
    Ipv4Addr::new(10, 0, 0, 1 + at as u8).into()
}

fn config(at: usize, controllers: usize) -> Config {
    let servers: Vec<_> = (0..controllers).map(|at| format!("{}:9093", ip(at))).collect();
    let (role, listener) = match at {
        BROKER => ("broker", format!("PLAINTEXT://{}:9092", ip(at))),
        _ => ("controller", format!("CONTROLLER://{}:9093", ip(at))),
    };
    let settings = [
        ("process.roles", role),
        ("node.id", &at.to_string()),
        ("listeners", &listener),
        ("controller.listener.names", "CONTROLLER"),
        ("controller.quorum.bootstrap.servers", &servers.join(",")),
        ("controller.quorum.auto.format.enable", "true"),
        ("controller.quorum.auto.join.enable", if at == BROKER { "false" } else { "true" }),
        ("initial.broker.registration.timeout.ms", "3600000"),
        ("log.dirs", "/data"),
    ];
    Config::from_map(settings).expect("the settings are valid")
}

impl Run {
    fn members(&self) -> Vec<usize> {
        (0..self.controllers).chain([BROKER]).collect()
    }

    fn start(&mut self, at: usize) {
        let config = config(at, self.controllers);
        let machine = &mut self.machines[at];
        if machine.starting.is_some() {
            return;
        }
        let environment = Environment {
            files: Arc::new(machine.files.clone()),
            clock: Clock::simulated(BEGINNING, 0),
            transport: Transport::Memory(self.network.host(ip(at))),
            threads: Some([Arbiter::current()].into()),
            store: None,
        };
        let node = machine.node.clone();
        let files = machine.files.clone();
        machine.starting = Some(actix_rt::spawn(async move {
            let formatted = format_for_cluster(&config, &environment, FirstStart::default()).await;
            match formatted.and_then(|()| Node::launch(config, environment)) {
                Ok(launched) => *node.borrow_mut() = Some(launched),
                Err(error) => assert!(files.has_crashed(), "node {at} does not start: {error}"),
            }
        }));
    }

    /// Ends the process, and leaves `left` as its disk.
    fn end(&mut self, at: usize, left: MemoryFiles) {
        let fresh = Machine { files: left, ..Machine::default() };
        let old = std::mem::replace(&mut self.machines[at], fresh);
        old.files.crash_at(old.files.changes());
        old.starting.iter().for_each(JoinHandle::abort);
        if let Some(node) = old.node.take() {
            drop(actix_rt::spawn(node.abandon()));
        }
        self.network.kill(ip(at));
    }

    fn crash(&mut self, at: usize) {
        self.event_log.note(format!("node {at} loses power"));
        let left = self.machines[at].files.after_power_loss(self.random.next_u64());
        self.end(at, left);
    }

    fn wipe(&mut self, at: usize) {
        if self.is_reckless || self.wiped.is_none_or(|last| last == at) {
            self.event_log.note(format!("node {at} loses its disk"));
            self.wiped = Some(at);
            self.end(at, MemoryFiles::new());
        }
    }

    /// The cluster id and the directory id on a node's disk.
    fn stored(&self, at: usize) -> Option<(String, Uuid)> {
        let found = MetaProperties::read(&self.machines[at].files, Path::new("/data")).ok()??;
        found.cluster_id.zip(found.directory_id)
    }

    /// Whether every node runs, hears a leader, and knows the present disks of all controllers as the voters.
    fn is_complete(&self) -> bool {
        let disk = |at| Some((at as NodeId, self.stored(at)?.1));
        let disks: Vec<_> = (0..self.controllers).map(disk).collect();
        self.members().into_iter().all(|at| {
            self.machines[at].node.borrow().as_ref().is_some_and(|node| {
                let voters = node.quorum().voters();
                let keys = voters.iter().map(|one| Some((one.key.id, one.key.directory_id)));
                node.quorum().hears_leader() && keys.eq(disks.iter().copied())
            })
        })
    }

    fn check(&mut self) {
        self.event_log.count_check();
        // After the loss of all first disks, the other nodes still have the earlier cluster.
        let judged = if self.is_reckless { (0..FIRST).collect() } else { self.members() };
        let ids: BTreeSet<_> = judged.iter().filter_map(|at| Some(self.stored(*at)?.0)).collect();
        for at in 0..self.controllers {
            let role = self.machines[at].node.borrow().as_ref().map(|node| node.quorum().role());
            let led = self.stored(at).filter(|_| role == Some("leader"));
            self.led.extend(led.map(|(id, _)| id));
        }
        if ids.len() > 1 || (!self.is_reckless && self.led.len() > 1) {
            self.event_log
                .report_violation(format!("two clusters: {ids:?} on disks, {:?} led", self.led));
        }
        if self.wiped.is_some() && self.is_complete() {
            self.wiped = None;
        }
    }

    /// Lets up to `time_ms` pass. True as soon as `is_done` is.
    async fn run_for(&mut self, time_ms: usize, is_done: fn(&Self) -> bool) -> bool {
        for _ in 0..=time_ms / LOOK_MS {
            tokio::time::sleep(Duration::from_millis(LOOK_MS as u64)).await;
            self.check();
            if is_done(self) {
                return true;
            }
        }
        false
    }

    async fn step(&mut self) {
        let members = self.members();
        let at = *self.random.choose(&members);
        let other = *self.random.choose(&members);
        match self.random.below(12) {
            0 => self.crash(at),
            1 => self.wipe(at),
            2 | 3 => {
                let link = Link { is_cut: self.random.below(2) == 0, delay_max_ms: 700 };
                self.event_log.note(format!("from node {at} to node {other}: {link:?}"));
                self.network.set_link(ip(at), ip(other), link);
            }
            4 => self.network.repair(),
            5 if self.stored(at).is_none() => {
                // The process dies somewhere in its formatting.
                let files = &self.machines[at].files;
                files.crash_at(files.changes() + self.random.below(12) as u64);
                self.run_for(1_000, |_| false).await;
                self.crash(at);
            }
            6..=8 if self.stored(0).is_none() => {
                // The founder fails just after founding, while its answers are under way.
                members.iter().for_each(|at| self.start(*at));
                self.run_for(5_000, |run| run.stored(0).is_some()).await;
                let time_ms = self.random.below(500);
                self.run_for(time_ms, |_| false).await;
                if self.random.below(4) == 0 {
                    self.crash(0)
                } else {
                    self.wipe(0)
                }
                self.start(0);
            }
            9 if self.random.below(4) == 0 => self.controllers = BROKER,
            _ => members.iter().for_each(|at| self.start(*at)),
        }
        let time_ms = self.random.below(700);
        self.run_for(time_ms, |_| false).await;
    }
}

#[test]
fn empty_nodes_never_begin_two_clusters() {
    for_seeds("FOUNDING_", 12, |seed| {
        let plan = Plan { seed, steps: 25, is_loud: false, planted: None };
        let outcome = watch(plan, async move |event_log: EventLog| {
            let mut random = Random::new(seed);
            let mut run = Run {
                network: Network::new(random.next_u64()),
                random,
                event_log,
                machines: (0..=BROKER).map(|_| Machine::default()).collect(),
                controllers: FIRST,
                is_reckless: seed % 2 == 1,
                wiped: None,
                led: BTreeSet::new(),
            };
            for _ in 0..plan.steps {
                run.step().await;
            }
            run.network.repair();
            run.members().into_iter().for_each(|at| run.start(at));
            if run.is_reckless {
                run.run_for(3_000, |_| false).await;
            } else if !run.run_for(60_000, Run::is_complete).await {
                run.event_log
                    .report_violation("the nodes do not become one cluster with all voters");
            }
        });
        assert!(outcome.is_ok(), "{}", outcome.err().as_ref().map(text).unwrap_or_default());
    });
}
