//! `vltava dev --nodes N`: a whole cluster for a developer, each node a process of its own. Lines of standard input
//! stop, kill, freeze and start single nodes.
//!
//! The configuration files are rewritten at each start; the data stays.

use std::collections::BTreeMap;
use std::fs::{File, OpenOptions};
use std::io::{BufRead as _, BufReader};
use std::net::TcpListener;
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use rustix::process::{Pid, Signal, kill_process};
use tokio::net::TcpStream;
use tokio::sync::mpsc;
use tokio::time::Instant;

use super::dev::{self, Options};
use super::{complain, say, tool};
use vltava_client::Cluster;
use vltava_config::{Config, Sources};
use vltava_node::format::format_if_new;
use vltava_protocol::clock::Clock;
use vltava_protocol::error::Error;
use vltava_protocol::types::{Address, host_port};
use vltava_runtime::system::system;
use vltava_web::console::gate;

/// The most nodes of a development cluster.
pub(super) const NODES_MAX: u16 = 9;
/// The most controllers: three survive the loss of one.
pub(super) const CONTROLLERS_MAX: u16 = 3;
/// The timeout for the nodes to start serving.
const START_MAX: Duration = Duration::from_secs(60);
/// The interval between two checks of the node processes.
const CHECK_INTERVAL: Duration = Duration::from_millis(100);

/// The variable that gives a node the process id of its `vltava dev`.
const PARENT: &str = "DEV_CLUSTER_PID";

const COMMANDS: &str = "\
commands: stop N, kill N, start N, pause N (it hangs), resume N, nodes; Ctrl-C stops all
";

/// One node of the cluster.
struct Member {
    id: u16,
    dir: PathBuf,
    address: String,
    /// The address of the node's console, if it has one with a known port.
    console: Option<String>,
    /// The address of the node's schema registry, if it has one with a known port.
    registry: Option<String>,
    /// The node's process, or `None` while the node is down.
    process: Option<Child>,
    /// Whether the node logs to this process's standard error instead of to its file.
    logs_here: bool,
}

/// Runs the cluster until it is told to stop.
pub(super) fn run(options: &Options) -> Result<(), Error> {
    let members = prepare(options)?;
    tool::run(serve(members, options))
}

/// In a node of a dev cluster, makes the node end when its parent `vltava dev` is gone, even after
/// `kill -9` and while the node is paused. Returns `false` if the parent is gone already.
pub(super) fn end_with_parent() -> bool {
    let Some(parent) = std::env::var(PARENT).ok().and_then(|pid| pid.parse::<u32>().ok()) else {
        return true;
    };
    if !system().kill_with_parent() {
        // POSIX continues a paused node when its process group has lost its parent.
        exit_without(parent);
    }
    std::os::unix::process::parent_id() == parent
}

/// Ends this process soon after the process `parent` has stopped being its parent.
pub(super) fn exit_without(parent: u32) {
    std::thread::spawn(move || {
        while std::os::unix::process::parent_id() == parent {
            std::thread::sleep(CHECK_INTERVAL);
        }
        std::process::exit(1);
    });
}

/// A command that runs this program as a child that [`end_with_parent`] can end.
pub(super) fn own_command() -> Result<Command, Error> {
    let mut command = Command::new(std::env::current_exe()?);
    // Settings in environment variables are not meant for these nodes.
    for (name, _) in std::env::vars_os() {
        let text = name.to_string_lossy();
        if text.starts_with("KAFKA_") || text.starts_with("VLTAVA_") {
            command.env_remove(&name);
        }
    }
    // Ctrl-C reaches only this process, which stops the nodes.
    command.env(PARENT, std::process::id().to_string()).process_group(0);
    Ok(command)
}

/// Returns the ports of the brokers and those of the controllers: `port` and the following ones,
/// or any free ones if `port` is 0.
fn ports(port: u16, nodes: u16) -> Result<(Vec<u16>, Vec<u16>), Error> {
    let count = nodes * 2;
    let mut brokers =
        if port == 0 { any_free_ports(count)? } else { free_ports_from(port, count)? };
    let controllers = brokers.split_off(usize::from(nodes));
    Ok((brokers, controllers))
}

fn any_free_ports(count: u16) -> std::io::Result<Vec<u16>> {
    // The sockets stay open until all are bound, so that no port is taken twice.
    let sockets =
        (0..count).map(|_| TcpListener::bind("127.0.0.1:0")).collect::<Result<Vec<_>, _>>()?;
    sockets.iter().map(|socket| Ok(socket.local_addr()?.port())).collect()
}

/// Returns `count` ports from `port` on, and fails unless all of them are free.
fn free_ports_from(port: u16, count: u16) -> Result<Vec<u16>, Error> {
    if port > u16::MAX - count {
        return Err(Error::Config(format!(
            "the cluster needs {count} ports, which do not fit between {port} and 65535: choose \
             a lower --port"
        )));
    }
    if let Some(taken) = (port..port + count).find(|port| !dev::is_free(*port)) {
        return Err(Error::Config(format!(
            "the port {taken} is in use or not allowed; choose another one with --port"
        )));
    }
    Ok((port..port + count).collect())
}

/// Resolves port 0 to a free port: the first node's console and registry ports must be known before it starts.
fn known_port(port: u16) -> Result<u16, Error> {
    match port {
        0 => Ok(TcpListener::bind("127.0.0.1:0")?.local_addr()?.port()),
        usual => Ok(usual),
    }
}

/// Whether an override names a port of the console, the registry or the metrics. Only one node can have it.
pub(super) fn is_for_first_node(setting: &str) -> bool {
    let Some((name, value)) = setting.split_once('=') else { return false };
    matches!(
        name.trim(),
        "console.listener" | "metrics.prometheus.listener" | "schema.registry.listener"
    ) && Address::parse_http(value).is_some_and(|address| address.port != 0)
}

/// Returns the URL of an HTTP listener, or `None` if there is no listener or its port is unknown.
pub(super) fn url(listener: Option<(&str, u16)>, protocol: &str) -> Option<String> {
    let (host, port) = listener.filter(|(_, port)| *port != 0)?;
    let is_secure = protocol == "SSL";
    let host = if matches!(host, "" | "0.0.0.0") { "127.0.0.1" } else { host };
    Some(format!("http{}://{}", if is_secure { "s" } else { "" }, host_port(host, port)))
}

/// Whether the nodes of a cluster have their directories in `dir`.
pub(super) fn has_nodes(dir: &Path) -> bool {
    dir.join("node-1/server.properties").exists()
}

/// The parent of the nodes' directories. In a single node's data directory `node-1` would look like a stray partition,
/// so there they get a subfolder.
fn home(dir: &Path) -> PathBuf {
    if dir.join("meta.properties").exists() && !has_nodes(dir) {
        dir.join("cluster")
    } else {
        dir.to_owned()
    }
}

/// Writes the configuration of each node, and formats the directories that are new. Returns the
/// nodes, which are not started yet. Only the first one runs the console and the schema registry.
fn prepare(options: &Options) -> Result<Vec<Member>, Error> {
    let home = home(&options.dir);
    let (broker_ports, controller_ports) = ports(options.port, options.nodes)?;
    let voters: Vec<_> = (1..=options.nodes.min(CONTROLLERS_MAX))
        .zip(&controller_ports)
        .map(|(id, port)| format!("{id}@127.0.0.1:{port}"))
        .collect();
    // These two ports must be known before the first node starts, so 0 is resolved to a free port.
    let console = known_port(dev::console_port(options.port, &home))?;
    let registry = known_port(dev::registry_port(options.port, console, &options.overrides))?;

    let mut members = Vec::new();
    let mut cluster_id: Option<String> = None;
    for ((id, broker_port), controller_port) in (1..).zip(&broker_ports).zip(&controller_ports) {
        let dir = home.join(format!("node-{id}"));
        std::fs::create_dir_all(&dir)?;
        let dir = dir.canonicalize()?;
        let file = dir.join("server.properties");

        let mut settings = node_settings(id, *broker_port, *controller_port, options.nodes);
        settings.push(format!("controller.quorum.voters={}", voters.join(",")));
        settings.push(format!("log.dirs={}", dir.join("data").display()));
        settings.extend(dev::table_settings(&home.canonicalize()?));
        settings.push(dev::ANY_DATABASE.to_owned());
        if id == 1 {
            settings.push(format!("console.listener=127.0.0.1:{console}"));
            settings.push(format!("schema.registry.listener=127.0.0.1:{registry}"));
            settings.extend(
                options.advertised.iter().flat_map(|advertised| advertised.registry(registry)),
            );
        }
        // An override that names a port of the console, the registry or the metrics can apply to
        // only one node.
        settings.extend(
            options
                .overrides
                .iter()
                .filter(|setting| id == 1 || !is_for_first_node(setting))
                .cloned(),
        );
        if let Some(advertised) = &options.advertised {
            advertised.add_listener(id, &mut settings);
        }

        let config = write_configuration(&file, id, &settings)?;

        // The first node's directory gives the cluster id to the others.
        let formatted = format_if_new(&config, cluster_id.as_deref(), Clock::System.now());
        cluster_id = Some(formatted.map_err(|failure| Error::Config(failure.to_string()))?);

        let address = format!("127.0.0.1:{broker_port}");
        let console_url = url(config.console_listener(), config.console_security_protocol());
        let registry_url =
            url(config.schema_registry_listener(), config.schema_registry_security_protocol());
        members.push(Member {
            id,
            dir,
            address,
            console: console_url,
            registry: registry_url,
            process: None,
            logs_here: options.log,
        });
    }
    Ok(members)
}

/// Writes `settings` to `file`, the `server.properties` of the node `id`, and loads them. Turns off the
/// first node's console and schema registry if nobody could log in to them.
fn write_configuration(file: &Path, id: u16, settings: &[String]) -> Result<Config, Error> {
    let mut text = format!("# Written by vltava dev at each start.\n{}\n", settings.join("\n"));
    std::fs::write(file, &text)?;
    let sources = Sources { file: Some(file), variables: BTreeMap::new(), overrides: vec![] };
    let config = sources.load()?;

    if id == 1 && gate::listener(&config).is_err() {
        // The console needs a login by password, which the node's settings do not allow.
        text.push_str("console.listener=\n");
    }
    if id == 1 && vltava_node::check_logins(&config).is_err() {
        text.push_str("schema.registry.listener=\n");
    }
    std::fs::write(file, &text)?;
    sources.load()
}

/// Returns the basic settings of the node `id`, whose listeners have the ports `broker` and
/// `controller`, in a cluster of `nodes` nodes.
fn node_settings(id: u16, broker: u16, controller: u16, nodes: u16) -> Vec<String> {
    let factor = nodes.min(3);
    let min_isr = if nodes >= 3 { 2 } else { 1 };
    let (roles, controller_listener) = if id <= CONTROLLERS_MAX {
        ("broker,controller", format!(",CONTROLLER://127.0.0.1:{controller}"))
    } else {
        ("broker", String::new())
    };
    let settings = [
        format!("process.roles={roles}"),
        format!("node.id={id}"),
        format!("listeners=PLAINTEXT://127.0.0.1:{broker}{controller_listener}"),
        "controller.listener.names=CONTROLLER".to_owned(),
        format!("default.replication.factor={factor}"),
        format!("min.insync.replicas={min_isr}"),
        dev::UNDO.to_owned(),
    ];
    settings.into_iter().chain(dev::coordinator_settings(factor, min_isr)).collect()
}

/// Starts the nodes, lets the user control them until a signal comes, and then stops them.
async fn serve(mut members: Vec<Member>, options: &Options) -> Result<(), Error> {
    let started = members.iter_mut().try_for_each(Member::start);
    let outcome = match started {
        Ok(()) => {
            tokio::select! {
                outcome = run_commands(&mut members, options) => outcome,
                // Stop the nodes on a signal: in their own process groups, they would outlive a closed terminal.
                _ = tool::interrupted_or_hung_up() => Ok(()),
            }
        }
        Err(error) => Err(error),
    };

    if outcome.is_ok() {
        complain(dev::STOPPING);
    }
    // A second signal ends the wait for the nodes.
    tokio::select! {
        () = end_all(&mut members) => {}
        _ = tool::interrupted() => {}
    }
    // Kill whichever node is still running.
    members.iter_mut().for_each(Member::kill);
    outcome
}

/// Waits until the cluster serves, then runs commands from standard input. Returns only with an error.
async fn run_commands(members: &mut [Member], options: &Options) -> Result<(), Error> {
    await_serving(members).await?;
    say(&welcome(members, options));
    // Keep the console's port for the next start, so that a bookmark goes on working.
    if let Some(url) = members.iter().find_map(|member| member.console.as_deref()) {
        dev::remember_console(url, &home(&options.dir));
    }

    // After the end of the input, go on reporting the nodes that end.
    let mut lines = lines_of_input();
    let mut input_ended = false;
    loop {
        tokio::select! {
            line = lines.recv(), if !input_ended => match line {
                Some(line) => say(&run_command(members, &line)),
                None => input_ended = true,
            },
            () = tokio::time::sleep(CHECK_INTERVAL) => {}
        }
        for member in members.iter_mut() {
            if let Some(ended) = member.ended() {
                say(&format!(
                    "node {} has ended ({ended}); start {} runs it again\n",
                    member.id, member.id
                ));
            }
        }
    }
}

/// Waits until every node is a broker of the cluster, and the console and the schema registry
/// listen. Fails if a node ends or the time is up.
async fn await_serving(members: &mut [Member]) -> Result<(), Error> {
    let bootstrap = addresses(members);
    let deadline = Instant::now() + START_MAX;
    let mut cluster =
        Cluster::new(&bootstrap, vltava_client::Settings::default(), Duration::from_secs(5));

    loop {
        for member in members.iter_mut() {
            if let Some(ended) = member.ended() {
                let why = format!("node {} has ended ({ended}){}", member.id, member.log_excerpt());
                return Err(Error::Config(why));
            }
        }

        let wants_controllers = false;
        let wants_fenced = false;
        let described = tokio::time::timeout(
            Duration::from_secs(5),
            cluster.describe(wants_controllers, wants_fenced),
        );
        if let Ok(Ok(described)) = described.await
            && described.brokers.len() == members.len()
            && are_listening(members).await
        {
            return Ok(());
        }
        if Instant::now() >= deadline {
            return Err(Error::Config(
                "the nodes have not started in time: see their logs".to_owned(),
            ));
        }
        tokio::time::sleep(CHECK_INTERVAL).await;
    }
}

/// Whether the consoles and schema registries of the nodes take connections. A node opens them
/// only after its broker has joined the cluster.
async fn are_listening(members: &[Member]) -> bool {
    for url in members.iter().flat_map(|member| [&member.console, &member.registry]).flatten() {
        let address = url.split_once("://").map_or(url.as_str(), |(_, address)| address);
        let connecting = tokio::time::timeout(Duration::from_secs(5), TcpStream::connect(address));
        if !matches!(connecting.await, Ok(Ok(_))) {
            return false;
        }
    }
    true
}

fn addresses(members: &[Member]) -> String {
    members.iter().map(|member| &*member.address).collect::<Vec<_>>().join(",")
}

/// Records the cluster's addresses for the tools, and returns the text that tells the user the
/// addresses and the next steps.
fn welcome(members: &[Member], options: &Options) -> String {
    let program = dev::program();
    let bootstrap = addresses(members);
    let nodes: String = members.iter().map(Member::line).collect();
    let console_url = members.iter().find_map(|member| member.console.as_deref());
    let console = console_url.map(|url| format!("console: {url}\n")).unwrap_or_default();
    let registry = members.iter().find_map(|member| member.registry.as_deref());
    let client_settings = "";
    let metrics_address = None;
    dev::offer(&home(&options.dir), &bootstrap, registry, client_settings, metrics_address);

    let cluster_option = format!(" -b {bootstrap}");
    let for_containers = options
        .advertised
        .as_ref()
        .map(|advertised| advertised.lines(registry))
        .unwrap_or_default();
    let registry = registry.map(|url| format!("schema registry: {url}\n")).unwrap_or_default();
    format!(
        "\
vltava is running: {bootstrap}
{console}{registry}{for_containers}{nodes}data and logs: {}
{COMMANDS}
connect any Kafka client, or copy these to another terminal:
  {program} cluster status{cluster_option}
  {program} topics{cluster_option} --create --topic hello
  echo world | {program} console-producer{cluster_option} --topic hello
  {program} console-consumer{cluster_option} --topic hello --from-beginning
",
        home(&options.dir).display()
    )
}

/// A channel of the lines of standard input. End of input does not stop the cluster.
fn lines_of_input() -> mpsc::Receiver<String> {
    let (sender, lines) = mpsc::channel(1);
    std::thread::spawn(move || {
        for line in std::io::stdin().lock().lines().map_while(Result::ok) {
            if sender.blocking_send(line).is_err() {
                return;
            }
        }
    });
    lines
}

/// Runs one command from standard input, such as stopping a node. Returns the text to print.
fn run_command(members: &mut [Member], line: &str) -> String {
    let words: Vec<_> = line.split_whitespace().collect();
    let (verb, id) = match words[..] {
        [] => return String::new(),
        ["nodes"] => return members.iter().map(Member::line).collect(),
        [verb, id] => (verb, id),
        _ => return COMMANDS.to_owned(),
    };
    let Some(member) = members.iter_mut().find(|member| member.id.to_string() == id) else {
        return format!("there is no node {id}\n");
    };

    let done = match verb {
        "start" => member.start(),
        "stop" => member.signal(Signal::TERM),
        "kill" => member.signal(Signal::KILL),
        "pause" => member.signal(Signal::STOP),
        "resume" => member.signal(Signal::CONT),
        _ => return COMMANDS.to_owned(),
    };
    match done {
        Ok(()) => member.line(),
        Err(error) => format!("{error}\n"),
    }
}

/// Tells each running node to stop, and waits until all have ended.
async fn end_all(members: &mut [Member]) {
    for member in members.iter_mut().filter(|member| member.process.is_some()) {
        // A frozen process handles no signal until it is continued. Errors mean that it has exited already.
        let _ = member.signal(Signal::TERM).and_then(|()| member.signal(Signal::CONT));
    }
    while members.iter_mut().any(|member| member.ended().is_none() && member.process.is_some()) {
        tokio::time::sleep(CHECK_INTERVAL).await;
    }
}

impl Member {
    fn start(&mut self) -> Result<(), Error> {
        if self.process.is_some() {
            return Err(Error::Config(format!("node {} is already running", self.id)));
        }
        let mut command = own_command()?;
        command.arg("server").arg(self.dir.join("server.properties"));
        command.stdin(Stdio::null()).stdout(Stdio::null());
        if !self.logs_here {
            command.stderr(log_file(&self.dir)?);
        }
        self.process = Some(command.spawn()?);
        Ok(())
    }

    fn signal(&self, signal: Signal) -> Result<(), Error> {
        let Some(process) = &self.process else {
            return Err(Error::Config(format!("node {} does not run", self.id)));
        };
        Ok(kill_process(Pid::from_child(process), signal).map_err(std::io::Error::from)?)
    }

    fn kill(&mut self) {
        if let Some(mut process) = self.process.take() {
            // Ignore the error: the process may have exited.
            let _ = process.kill();
            let _ = process.wait();
        }
    }

    /// The exit status of a process that has ended since the last call.
    fn ended(&mut self) -> Option<std::process::ExitStatus> {
        let status = self.process.as_mut()?.try_wait().ok().flatten()?;
        self.process = None;
        Some(status)
    }

    /// Returns the end of an error message: the last line of the node's log, which says why the node
    /// has ended, and the log's path.
    fn log_excerpt(&self) -> String {
        if self.logs_here {
            return String::new();
        }
        let path = self.dir.join("log");
        let last = last_line(&path);
        format!(": {last}\nits log is {}", path.display())
    }

    /// Returns the node's line in the list of nodes.
    fn line(&self) -> String {
        let state = match &self.process {
            Some(process) => format!("process {}", process.id()),
            None => "down".to_owned(),
        };
        format!("  node {}   {}   {state}\n", self.id, self.address)
    }
}

/// The last line of a node's log, which says why it has ended.
pub(super) fn last_line(log: &Path) -> String {
    let lines = File::open(log).into_iter().flat_map(|file| BufReader::new(file).lines());
    let last = lines.map_while(Result::ok).last().unwrap_or_default();
    last.strip_prefix("vltava: ").unwrap_or(&last).to_owned()
}

pub(super) fn log_file(dir: &Path) -> Result<File, Error> {
    Ok(OpenOptions::new().create(true).append(true).open(dir.join("log"))?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_nodes_of_a_plan_form_one_cluster() {
        let folder = tempfile::tempdir().expect("a folder");
        let dir = folder.path().join("data");
        let overrides = ["num.partitions=3", "console.listener=:1"].map(str::to_owned).to_vec();
        let options = Options { dir, nodes: 4, overrides, ..Options::default() };
        let ids = |members: &[Member]| {
            let read = |member: &Member| {
                let text = std::fs::read_to_string(member.dir.join("data/meta.properties"))
                    .expect("it is formatted");
                let id = text.lines().find(|line| line.starts_with("cluster.id="));
                id.expect("it has a cluster").to_owned()
            };
            members.iter().map(read).collect::<Vec<_>>()
        };
        let members = prepare(&options).expect("it can be done");
        let first = ids(&members);
        assert_eq!(first.len(), 4);
        assert!(first.iter().all(|id| *id == first[0]), "{first:?}");
        assert_eq!(ids(&prepare(&options).expect("again")), first, "the data stays");
        let text = std::fs::read_to_string(members[3].dir.join("server.properties"))
            .expect("it is written");
        assert!(text.contains("process.roles=broker\n") && text.contains("num.partitions=3"));
        let consoles: Vec<_> = members.iter().map(|member| member.console.as_deref()).collect();
        assert_eq!(consoles, [Some("http://127.0.0.1:1"), None, None, None]);
        let why = "the listener L cannot be opened: Address already in use";
        std::fs::write(members[1].dir.join("log"), format!("starting\nvltava: {why}\n"))
            .expect("written");
        assert!(members[1].log_excerpt().starts_with(&format!(": {why}\n")));
        let taken = TcpListener::bind("127.0.0.1:0").expect("a port");
        let refusal =
            ports(taken.local_addr().expect("it is bound").port(), 3).expect_err("it is taken");
        assert!(refusal.to_string().ends_with("choose another one with --port"), "{refusal}");
        assert!(ports(u16::MAX, 3).is_err());
    }

    #[test]
    fn a_cluster_keeps_apart_from_a_single_node() {
        let folder = tempfile::tempdir().expect("a folder");
        let dir = folder.path();
        assert_eq!(home(dir), dir);
        std::fs::write(dir.join("meta.properties"), "").expect("written");
        assert_eq!(home(dir), dir.join("cluster"));
        std::fs::create_dir(dir.join("node-1")).expect("made");
        std::fs::write(dir.join("node-1/server.properties"), "").expect("written");
        assert_eq!(home(dir), dir, "its data stays where it is");
    }

    #[tokio::test]
    async fn a_node_counts_as_started_only_when_its_registry_listens() {
        let socket = tokio::net::TcpSocket::new_v4().expect("a socket");
        socket.bind(([127, 0, 0, 1], 0).into()).expect("a free port");
        let members = [Member {
            id: 1,
            dir: PathBuf::new(),
            address: String::new(),
            console: None,
            registry: Some(format!("http://{}", socket.local_addr().expect("an address"))),
            process: None,
            logs_here: false,
        }];
        assert!(!are_listening(&members).await);

        let _listener = socket.listen(1).expect("a listener");
        assert!(are_listening(&members).await);
    }

    #[test]
    fn invalid_commands_get_an_answer() {
        let folder = tempfile::tempdir().expect("a folder");
        let member = Member {
            id: 1,
            dir: folder.path().to_owned(),
            address: "h:1".to_owned(),
            console: None,
            registry: None,
            process: None,
            logs_here: false,
        };
        let mut members = [member];
        for (line, says) in [
            ("", ""),
            ("nodes", "  node 1   h:1   down\n"),
            ("stop 2", "there is no node 2\n"),
            ("stop 1", "node 1 does not run\n"),
            ("eat 1", COMMANDS),
            ("help", COMMANDS),
        ] {
            assert_eq!(run_command(&mut members, line), says, "{line}");
        }
    }
}
