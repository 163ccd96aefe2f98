//! Clusters of real processes for tests: start, stop, kill and pause nodes, and check that no acknowledged record is
//! lost.
//!
//! Nodes listen on free ports of 127.0.0.1 and keep them when they start again. Everything is asked through the
//! product's own tools, so that the tests say nothing about the inside of a node.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{BufRead, BufReader, Write, read_to_string};
use std::net::TcpListener;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Output, Stdio};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use super::live::{serving_threads, until};

/// The id of every cluster. Each has ports and directories of its own.
const CLUSTER_ID: &str = "4L6g3nShT-eMCtK--X86sw";

/// Settings for short tests with few partitions.
const COMMON: [&str; 11] = [
    "log.flush.interval.messages=9223372036854775807",
    "broker.heartbeat.interval.ms=500",
    "broker.session.timeout.ms=3000",
    "inter.broker.listener.name=PLAINTEXT",
    "listener.security.protocol.map=PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT",
    "controller.listener.names=CONTROLLER",
    "offsets.topic.num.partitions=4",
    "transaction.state.log.num.partitions=4",
    "transaction.state.log.min.isr=1",
    "share.coordinator.state.topic.num.partitions=4",
    "group.initial.rebalance.delay.ms=0",
];

/// One node, whether it runs or not.
struct Member {
    dir: PathBuf,
    broker_port: Option<u16>,
    process: Option<Child>,
    /// How often the node has started. Each run has its own log file.
    lives: usize,
}

/// How the nodes know the first controllers.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Voters {
    /// By `controller.quorum.voters`.
    Fixed,
    /// By the log, which formatting begins (KIP-853).
    InLog,
    /// By the log, which the nodes begin themselves, on empty disks.
    Asked,
}

/// A cluster. Dropping it kills all nodes.
pub(super) struct Cluster {
    members: BTreeMap<i32, Member>,
    /// The settings that all nodes share.
    common: Vec<String>,
    /// The file with the settings of the tools; none where they need none.
    client: Option<PathBuf>,
    dir: tempfile::TempDir,
}

/// The result of a producer that ran while something happened to the cluster.
pub(super) struct Produced {
    /// The values that the cluster has acknowledged.
    pub(super) acked: BTreeSet<u64>,
    /// The errors of the others.
    pub(super) errors: Vec<String>,
}

/// A running producer: see [`Cluster::load`].
pub(super) struct Load {
    producer: Child,
    /// Reads its output meanwhile: a full pipe would stop it after some hundred records.
    reader: JoinHandle<String>,
}

/// Ports that were free together a moment ago.
pub(super) fn free_ports(count: usize) -> Vec<u16> {
    let sockets: Vec<_> =
        (0..count).map(|_| TcpListener::bind("127.0.0.1:0").expect("a free port")).collect();
    sockets.iter().map(|socket| socket.local_addr().expect("it is bound").port()).collect()
}

/// An id for a new directory.
fn directory_id() -> String {
    let output = vltava().args(["storage", "random-uuid"]).output().expect("a tool");
    text(&output).trim().to_owned()
}

/// A command that runs the `vltava` binary.
pub(super) fn vltava() -> Command {
    Command::new(env!("CARGO_BIN_EXE_vltava"))
}

/// The output of a tool.
pub(super) fn text(output: &Output) -> String {
    String::from_utf8_lossy(&output.stdout).into_owned() + &String::from_utf8_lossy(&output.stderr)
}

impl Cluster {
    /// Starts `count` nodes, with the ids from 1 on, that are broker and controller each. `$DIR` in the overrides is
    /// the folder of each node, and `$RACK` is `a`, `b` and `c` in turn.
    pub(super) fn combined(count: i32, overrides: &[&str]) -> Self {
        let ids: Vec<_> = (1..=count).collect();
        Self::start_all(&ids, &ids, overrides, Voters::Fixed)
    }

    /// As `combined`, with nodes that format their disks themselves.
    pub(super) fn unformatted(count: i32, overrides: &[&str]) -> Self {
        let ids: Vec<_> = (1..=count).collect();
        Self::start_all(&ids, &ids, overrides, Voters::Asked)
    }

    /// Starts controllers with the ids from 3001 on and brokers with the ids from 1 on.
    pub(super) fn split(controllers: i32, brokers: i32, overrides: &[&str]) -> Self {
        let controllers: Vec<_> = (3001..=3000 + controllers).collect();
        let brokers: Vec<_> = (1..=brokers).collect();
        Self::start_all(&controllers, &brokers, overrides, Voters::Fixed)
    }

    /// As `split`, with three controllers in a dynamic quorum.
    pub(super) fn dynamic(brokers: i32, overrides: &[&str]) -> Self {
        let brokers: Vec<_> = (1..=brokers).collect();
        Self::start_all(&[3001, 3002, 3003], &brokers, overrides, Voters::InLog)
    }

    fn start_all(controllers: &[i32], brokers: &[i32], overrides: &[&str], voters: Voters) -> Self {
        let ports = free_ports(controllers.len() + brokers.len());
        let (of_controllers, of_brokers) = ports.split_at(controllers.len());
        let controller_ports: BTreeMap<_, _> = controllers.iter().zip(of_controllers).collect();
        let broker_ports: BTreeMap<_, _> = brokers.iter().zip(of_brokers).collect();
        let at = |(id, port)| match voters {
            Voters::Fixed => format!("{id}@127.0.0.1:{port}"),
            Voters::InLog | Voters::Asked => format!("127.0.0.1:{port}"),
        };
        let known = controller_ports.iter().map(at).collect::<Vec<_>>().join(",");
        let factor = brokers.len().min(3);
        let mut common = vec![
            match voters {
                Voters::Fixed => format!("controller.quorum.voters={known}"),
                Voters::InLog => format!("controller.quorum.bootstrap.servers={known}"),
                Voters::Asked => format!(
                    "controller.quorum.bootstrap.servers={known}\ncontroller.quorum.auto.format.enable=true"
                ),
            },
            format!("default.replication.factor={factor}"),
            format!("offsets.topic.replication.factor={factor}"),
            format!("transaction.state.log.replication.factor={factor}"),
        ];
        common.extend(serving_threads().map(str::to_owned));
        common.extend(COMMON.iter().chain(overrides).map(|&setting| setting.to_owned()));
        let dir = tempfile::tempdir().expect("a folder");
        let mut cluster = Self { members: BTreeMap::new(), common, client: None, dir };
        let first: Vec<_> = controller_ports
            .iter()
            .map(|(id, port)| format!("{id}@127.0.0.1:{port}:{}", directory_id()))
            .collect();
        let first = first.join(",");
        for &id in controllers.iter().chain(brokers).collect::<BTreeSet<_>>() {
            let broker = broker_ports.get(&id);
            let controller = controller_ports.get(&id);
            cluster.configure(id, broker.map(|port| **port), controller.map(|port| **port));
            match (voters, controller) {
                (Voters::Asked, _) => {}
                (Voters::Fixed, _) | (_, None) => cluster.format(id, &[]),
                _ => cluster.format(id, &["--initial-controllers", &first]),
            }
        }
        let ids: Vec<_> = cluster.members.keys().copied().collect();
        ids.iter().for_each(|&id| cluster.launch(id));
        ids.iter().for_each(|&id| cluster.await_serving(id));
        cluster
    }

    /// Writes the configuration of a node that listens on these ports.
    fn configure(&mut self, id: i32, broker_port: Option<u16>, controller_port: Option<u16>) {
        let roles = [broker_port.map(|_| "broker"), controller_port.map(|_| "controller")];
        let listeners = [
            broker_port.map(|port| format!("PLAINTEXT://127.0.0.1:{port}")),
            controller_port.map(|port| format!("CONTROLLER://127.0.0.1:{port}")),
        ];
        let dir = self.dir.path().join(format!("node-{id}"));
        std::fs::create_dir(&dir).expect("a folder");
        let roles: Vec<_> = roles.into_iter().flatten().collect();
        let listeners: Vec<_> = listeners.into_iter().flatten().collect();
        let mut settings = vec![
            format!("process.roles={}", roles.join(",")),
            format!("listeners={}", listeners.join(",")),
            format!("node.id={id}"),
            format!("log.dirs={}", dir.join("data").display()),
        ];
        // A dedicated controller may not name a listener that it lacks.
        let foreign = |line: &&String| broker_port.is_none() && line.starts_with("inter.broker");
        let rack = ["c", "a", "b"][id.unsigned_abs() as usize % 3];
        let here = dir.display().to_string();
        let common = self.common.iter().filter(|line| !foreign(line));
        settings.extend(common.map(|line| line.replace("$DIR", &here).replace("$RACK", rack)));
        std::fs::write(dir.join("server.properties"), settings.join("\n")).expect("written");
        self.members.insert(id, Member { dir, broker_port, process: None, lives: 0 });
    }

    fn format(&self, id: i32, arguments: &[&str]) {
        let mut tool = vltava();
        tool.args(["storage", "format", "-t", CLUSTER_ID]).args(arguments).arg("-c");
        let output =
            tool.arg(self.members[&id].dir.join("server.properties")).output().expect("a tool");
        assert!(output.status.success(), "{}", text(&output));
    }

    /// The folder of a node.
    pub(super) fn dir(&self, id: i32) -> &Path {
        &self.members[&id].dir
    }

    /// Replaces the data of a node that is down by a directory that was just formatted, as after the loss of its disk.
    pub(super) fn wipe(&self, id: i32) {
        assert!(self.members[&id].process.is_none(), "node {id} runs");
        std::fs::remove_dir_all(self.dir(id).join("data")).expect("removed");
        self.format(id, &[]);
    }

    /// Starts another controller, which is no voter yet.
    pub(super) fn start_controller(&mut self, id: i32) {
        self.configure(id, None, Some(free_ports(1)[0]));
        self.format(id, &["--no-initial-controllers"]);
        self.start(id);
    }

    /// Starts another controller with an empty disk.
    pub(super) fn start_unformatted_controller(&mut self, id: i32) {
        self.configure(id, None, Some(free_ports(1)[0]));
        self.start(id);
    }

    /// Makes a running controller a voter; the output of the tool.
    pub(super) fn add_controller(&self, id: i32) -> String {
        let file = self.members[&id].dir.join("server.properties");
        let file = file.to_str().expect("a plain name");
        self.tool("metadata-quorum", &["--command-config", file, "add-controller"], "")
    }

    /// Removes a controller from the voters; the output of the tool.
    pub(super) fn remove_controller(&self, id: i32) -> String {
        let file = self.members[&id].dir.join("data/meta.properties");
        let found = std::fs::read_to_string(file).expect("formatted");
        let directory = found.lines().find_map(|line| line.strip_prefix("directory.id="));
        let directory = directory.expect("an id");
        let id = id.to_string();
        let names = ["--controller-id", &id, "--controller-directory-id", directory];
        self.tool("metadata-quorum", &[&["remove-controller"], &names[..]].concat(), "")
    }

    /// The ids of the voters and of the observers, as the leader of the metadata quorum lists them.
    pub(super) fn quorum(&self) -> (Vec<i32>, Vec<i32>) {
        let said = self.tool("metadata-quorum", &["describe", "--status"], "");
        let ids = |name: &str| {
            let line = said.lines().find_map(|line| line.strip_prefix(name)).unwrap_or_default();
            let ids = line
                .split("\"id\": ")
                .skip(1)
                .map(|rest| rest.chars().take_while(char::is_ascii_digit).collect::<String>());
            ids.map(|id| id.parse().expect("a number")).collect()
        };
        (ids("CurrentVoters:"), ids("CurrentObservers:"))
    }

    /// Adds settings to those of a node, for its next start. The last value of a key counts.
    pub(super) fn change(&self, id: i32, settings: &str) {
        let file = self.members[&id].dir.join("server.properties");
        let old = std::fs::read_to_string(&file).expect("its settings");
        std::fs::write(file, format!("{old}\n{settings}\n")).expect("written");
    }

    /// Has clients connect to these ports of the brokers from now on, with these settings.
    pub(super) fn connect_by(&mut self, ports: &[(i32, u16)], settings: &str) {
        let file = self.dir.path().join("client.properties");
        std::fs::write(&file, settings).expect("written");
        self.client = Some(file);
        for (id, port) in ports {
            self.member(*id).broker_port = Some(*port);
        }
    }

    fn member(&mut self, id: i32) -> &mut Member {
        self.members.get_mut(&id).expect("a node of the cluster")
    }

    /// Starts a node and does not wait for it.
    pub(super) fn launch(&mut self, id: i32) {
        let member = self.member(id);
        assert!(member.process.is_none(), "node {id} runs already");
        member.lives += 1;
        let log = std::fs::File::create(member.log_file()).expect("a log");
        let mut command = vltava();
        command.arg("server").arg(member.dir.join("server.properties"));
        let process = command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(log).spawn();
        member.process = Some(process.expect("a process"));
    }

    /// Waits until a node that was launched serves clients.
    pub(super) fn await_serving(&mut self, id: i32) {
        let member = self.member(id);
        let log = member.log_file();
        until("the node serves", || {
            let ended = member.process.as_mut().and_then(|process| process.try_wait().ok()?);
            let log = std::fs::read_to_string(&log).unwrap_or_default();
            assert!(ended.is_none(), "node {id} has ended: {log}");
            log.contains("vltava::node: serving")
        });
    }

    /// Starts a node and waits until it serves clients.
    pub(super) fn start(&mut self, id: i32) {
        self.launch(id);
        self.await_serving(id);
    }

    /// The process of a node that runs.
    pub(super) fn process_id(&self, id: i32) -> u32 {
        self.members[&id].process.as_ref().expect("the node runs").id()
    }

    /// Sends a signal, such as `-TERM`, to a node.
    pub(super) fn signal(&self, id: i32, signal: &str) {
        let process = self.process_id(id).to_string();
        let sent = Command::new("kill").args([signal, &process]).status();
        assert!(sent.expect("a tool").success());
    }

    /// Stops a node gracefully. Returns how long that took.
    pub(super) fn stop(&mut self, id: i32) -> Duration {
        let begin = Instant::now();
        self.signal(id, "-TERM");
        let mut process = self.member(id).process.take().expect("the node runs");
        let status = process.wait().expect("an end");
        assert!(status.success(), "node {id}: {status}: {}", self.log(id));
        begin.elapsed()
    }

    /// Waits until a node that was told to stop has ended gracefully.
    pub(super) fn await_end(&mut self, id: i32) {
        let process = self.member(id).process.as_mut().expect("the node runs");
        until("the node has ended", || process.try_wait().is_ok_and(|end| end.is_some()));
        let status = self.member(id).process.take().map(|mut process| process.wait());
        assert!(matches!(status, Some(Ok(status)) if status.success()), "{}", self.log(id));
    }

    /// Kills a node.
    pub(super) fn kill(&mut self, id: i32) {
        let mut process = self.member(id).process.take().expect("the node runs");
        process.kill().and_then(|()| process.wait()).expect("an end");
    }

    /// Freezes a node: its connections stay open, and nothing answers.
    pub(super) fn pause(&self, id: i32) {
        self.signal(id, "-STOP");
    }

    /// Lets a frozen node go on.
    pub(super) fn resume(&self, id: i32) {
        self.signal(id, "-CONT");
    }

    /// The log of the node's latest run.
    pub(super) fn log(&self, id: i32) -> String {
        std::fs::read_to_string(self.members[&id].log_file()).unwrap_or_default()
    }

    /// The addresses of the brokers that run, as clients need them.
    pub(super) fn bootstrap(&self) -> String {
        self.bootstrap_without(-1)
    }

    /// The addresses of all brokers that run except for this one.
    pub(super) fn bootstrap_without(&self, id: i32) -> String {
        let running = self.members.iter().filter(|(_, member)| member.process.is_some());
        let others = running.filter(|(other, _)| **other != id);
        let ports = others.filter_map(|(_, member)| member.broker_port);
        ports.map(|port| format!("127.0.0.1:{port}")).collect::<Vec<_>>().join(",")
    }

    /// Starts a tool and does not wait for it.
    pub(super) fn spawn(&self, name: &str, arguments: &[&str]) -> Child {
        self.command(name, arguments).spawn().expect("a tool")
    }

    fn command(&self, name: &str, arguments: &[&str]) -> Command {
        let mut command = vltava();
        command.args(name.split(' ')).args(["--bootstrap-server", &self.bootstrap()]);
        if let Some(file) = &self.client {
            command.arg("--command-config").arg(file);
        }
        command.args(arguments);
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
        command
    }

    /// Runs a tool with `input`, and returns its output.
    pub(super) fn tool(&self, name: &str, arguments: &[&str], input: &str) -> String {
        let mut tool = self.spawn(name, arguments);
        let mut stdin = tool.stdin.take().expect("its input");
        // A tool that has ended early says why in its output.
        let _ = stdin.write_all(input.as_bytes());
        drop(stdin);
        text(&tool.wait_with_output().expect("an end"))
    }

    /// Creates a topic.
    pub(super) fn create(&self, topic: &str, partitions: u32, factor: u32) {
        let partitions = partitions.to_string();
        let factor = factor.to_string();
        let arguments = ["--create", "--topic", topic, "--partitions", &partitions];
        let arguments = [&arguments[..], &["--replication-factor", &factor]].concat();
        let said = self.tool("topics", &arguments, "");
        assert!(said.contains("Created topic"), "{said}");
    }

    /// The active controller, once the metadata quorum has a leader that answers.
    pub(super) fn active_controller(&self) -> i32 {
        let mut leader = None;
        until("there is an active controller", || {
            let said = self.tool("metadata-quorum", &["describe", "--status"], "");
            let id = said.lines().find_map(|line| line.strip_prefix("LeaderId:"));
            leader = id.and_then(|id| id.trim().parse().ok());
            leader.is_some()
        });
        leader.expect("found above")
    }

    /// The leaders of a topic's partitions; −1 for none.
    pub(super) fn leaders(&self, topic: &str) -> Vec<i32> {
        let said = self.tool("topics", &["--describe", "--topic", topic], "");
        let leaders = said.lines().filter_map(|line| line.split_once("\tLeader: "));
        leaders
            .map(|(_, rest)| rest.split('\t').next().and_then(|id| id.parse().ok()).unwrap_or(-1))
            .collect()
    }

    /// Waits until every broker serves and every replica is in sync.
    pub(super) fn await_healthy(&self) {
        until("the cluster is healthy", || {
            self.tool("cluster status", &[], "").lines().any(|line| line.ends_with(": well"))
        });
    }

    /// Starts a producer that sends growing numbers with `acks=all`, until [`Load::finish`].
    pub(super) fn load(&self, topic: &str) -> Load {
        // Use keys, or one partition would get all records.
        let arguments = ["--topic", topic, "--throughput", "200", "--repeating-keys", "100"];
        let mut producer = self.spawn("verifiable-producer", &arguments);
        let output = producer.stdout.take().expect("its output");
        Load { producer, reader: std::thread::spawn(move || read_to_string(output).expect("text")) }
    }

    /// Reads the topic from its beginning until every acknowledged record was there.
    pub(super) fn assert_has(&self, topic: &str, produced: &Produced) {
        let (read, lines) = std::sync::mpsc::channel();
        let consumers = (0..self.leaders(topic).len()).map(|partition| {
            let partition = partition.to_string();
            let arguments = ["--topic", topic, "--partition", &partition, "--offset", "earliest"];
            let mut consumer = self.spawn("console-consumer", &arguments);
            let output = BufReader::new(consumer.stdout.take().expect("its output"));
            let read = read.clone();
            std::thread::spawn(move || {
                // The test may have ended.
                output.lines().map_while(Result::ok).for_each(|line| drop(read.send(line)));
            });
            consumer
        });
        let consumers: Vec<_> = consumers.collect();
        let mut missing = produced.acked.clone();
        while !missing.is_empty() {
            let line = lines
                .recv_timeout(Duration::from_secs(30))
                .unwrap_or_else(|_| panic!("acknowledged and lost: {missing:?}"));
            missing.remove(&line.parse().expect("a number"));
        }
        for mut consumer in consumers {
            consumer.kill().and_then(|()| consumer.wait()).expect("gone");
        }
    }
}

impl Member {
    fn log_file(&self) -> PathBuf {
        self.dir.join(format!("log-{}", self.lives))
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        for process in self.members.values_mut().filter_map(|member| member.process.as_mut()) {
            // It may be gone already.
            let _ = process.kill();
            let _ = process.wait();
        }
    }
}

impl Load {
    /// Ends the producer when it has an answer for every record.
    pub(super) fn finish(self) -> Produced {
        let stopped =
            Command::new("kill").args(["-TERM", &self.producer.id().to_string()]).status();
        assert!(stopped.expect("a tool").success());
        self.producer.wait_with_output().expect("an end");
        let said = self.reader.join().expect("its output");
        let mut produced = Produced { acked: BTreeSet::new(), errors: Vec::new() };
        for line in said.lines() {
            if line.contains("producer_send_success") {
                produced.acked.insert(value(line).expect("the value of a record"));
            } else if line.contains("producer_send_error") {
                produced.errors.push(line.to_owned());
            }
        }
        produced
    }
}

/// The value of a record in a line of the producer.
fn value(line: &str) -> Option<u64> {
    let (_, rest) = line.split_once("\"value\":\"")?;
    rest.split_once('"')?.0.parse().ok()
}
