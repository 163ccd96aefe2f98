//! `vltava dev`: a combined node for a developer's machine.
//!
//! Formats a new directory, runs broker and controller in one process, and prints the next steps. `dev_cluster` runs
//! several nodes, and `dev_test` the cluster of an application's tests.

use std::collections::BTreeMap;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use super::argparse::{Parsed, Stop};
use super::client_config::{Client, ClientConfig};
use super::dev_advertised::Advertised;
use super::{complain, dev_cluster, dev_secure, dev_test, hello, say, server, status, tool};
use crate::cli::help::DEV;
use vltava_config::{Config, Sources};
use vltava_protocol::advice::quoted;
use vltava_protocol::clock::Clock;
use vltava_protocol::error::Error;
use vltava_protocol::types::Address;
use vltava_runtime::task;
use vltava_tools::profiles;
use vltava_web::console::gate;

/// The port of the console, unless it is taken.
const CONSOLE_PORT: u16 = 8080;
/// The port of the schema registry, unless it is taken.
const REGISTRY_PORT: u16 = 8081;
/// The file in the data directory that records the console's port at the last start.
const CONSOLE_PORT_FILE: &str = "console.port";
/// The line that is printed after Ctrl-C. With thousands of partitions a shutdown takes seconds.
pub(super) const STOPPING: &str = "stopping: the logs are being closed, which may take a while\n";
/// A new cluster keeps what is deleted for six hours.
pub(super) const UNDO: &str = "undo.initial.window.ms=21600000";
/// The log filter with `--log`.
const VERBOSE_FILTER: &str = "info,sled=warn,actix=warn";
/// The log filter without `--log`.
const QUIET_FILTER: &str = "warn";

/// The command line of `vltava dev`.
#[derive(Default)]
pub(super) struct Options {
    pub(super) dir: PathBuf,
    pub(super) port: u16,
    pub(super) overrides: Vec<String>,
    pub(super) hello: bool,
    pub(super) log: bool,
    pub(super) nodes: u16,
    pub(super) secure: bool,
    pub(super) advertised: Option<Advertised>,
    /// The options of `--test`, which replace the others.
    pub(super) test: Option<dev_test::Options>,
}

/// Runs a development node until it is told to stop, and returns the exit code.
pub(super) fn run(arguments: &[String]) -> i32 {
    if let Some(code) = dev_test::child::run(arguments) {
        return code;
    }

    let options = match DEV.parse(arguments).and_then(parse_options) {
        Ok(options) => options,
        Err(stop) => return server::unparsed(stop),
    };
    if let Some(test) = &options.test {
        return dev_test::run(test);
    }

    let outcome = match options.nodes {
        1 => run_single_node(options),
        _ => dev_cluster::run(&options).map(|()| 0),
    };
    outcome.unwrap_or_else(|error| {
        complain(&format!("vltava dev: {error}\n"));
        1
    })
}

fn run_single_node(options: Options) -> Result<i32, Error> {
    let log = if options.log { VERBOSE_FILTER } else { QUIET_FILTER };
    let (config, client) = prepare(&options)?;
    let ready = move |running: &vltava_node::Running| welcome(running, &options, client.as_deref());
    Ok(server::serve_with_advice(config, Default::default(), log, ready, advice))
}

/// Reads the options, and refuses those that cannot be combined.
fn parse_options(parsed: Parsed) -> Result<Options, Stop> {
    let nodes = DEV.number(&parsed, "nodes")?.unwrap_or(1);
    if !(1..=dev_cluster::NODES_MAX).contains(&nodes) {
        return Err(DEV.wrong(format!("--nodes must be between 1 and {}", dev_cluster::NODES_MAX)));
    }
    if nodes > 1
        && let Some(name) = ["hello", "secure"].into_iter().find(|name| parsed.has(name))
    {
        return Err(DEV.wrong(format!("--{name} is for a single node")));
    }

    let port = DEV.number(&parsed, "port")?.unwrap_or(9092);
    // With `--test`, `--advertise` is read by `test_options` below instead.
    let host = if parsed.has("test") { None } else { parsed.value("advertise") };
    if host.is_some() && parsed.has("secure") {
        let why = "--advertise cannot be used with --secure, whose certificate is for this machine";
        return Err(DEV.wrong(why));
    }
    let advertised = host
        .map(|host| Advertised::new(host, port, nodes))
        .transpose()
        .map_err(|error| DEV.wrong(error.to_string()))?;

    Ok(Options {
        advertised,
        dir: PathBuf::from(parsed.value("dir").unwrap_or("vltava-data")),
        port,
        overrides: parsed.values("override").to_vec(),
        hello: parsed.has("hello"),
        log: parsed.has("log"),
        nodes,
        secure: parsed.has("secure"),
        test: test_options(&parsed, nodes)?,
    })
}

/// Reads the options of `--test`. Returns `None` without that option.
fn test_options(parsed: &Parsed, nodes: u16) -> Result<Option<dev_test::Options>, Stop> {
    if !parsed.has("test") {
        return match ["from", "user", "refuse-unknown"].into_iter().find(|name| parsed.has(name)) {
            Some(name) => Err(DEV.wrong(format!("--{name} needs --test"))),
            None => Ok(None),
        };
    }
    if let Some(name) = ["dir", "hello", "secure"].into_iter().find(|name| parsed.has(name)) {
        return Err(DEV.wrong(format!("--{name} cannot be used with --test")));
    }

    Ok(Some(dev_test::Options {
        nodes: parsed.has("nodes").then_some(nodes),
        port: DEV.number(parsed, "port")?.unwrap_or(0),
        overrides: parsed.values("override").to_vec(),
        log: parsed.has("log"),
        from: parsed.value("from").map(PathBuf::from),
        users: parsed.values("user").to_vec(),
        advertise: parsed.value("advertise").map(str::to_owned),
        refuses_unknown: parsed.has("refuse-unknown"),
    }))
}

/// Builds the configuration of a single node, and formats its directory if that is new.
///
/// With `--secure`, also returns the path of the file with the settings that a client needs.
fn prepare(options: &Options) -> Result<(Config, Option<PathBuf>), Error> {
    let dir = options.dir.display();
    if dev_cluster::has_nodes(&options.dir) {
        // A single node would mistake a dev cluster's node directories for stray partitions, and rename them.
        return Err(Error::Config(format!(
            "{dir} has the nodes of a cluster: start them with --nodes, or name another directory with --dir"
        )));
    }

    // Port 0 means any free port. The console and the registry get their usual ports if they can.
    let controller_port = if options.port == 0 { 0 } else { options.port.saturating_add(1) };
    let console = console_port(options.port, &options.dir);
    let registry = registry_port(options.port, console, &options.overrides);

    // A single node with both roles. Later settings override earlier ones.
    let mut settings = vec![
        "process.roles=broker,controller".to_owned(),
        "node.id=1".to_owned(),
        format!("log.dirs={dir}"),
        format!(
            "listeners=PLAINTEXT://127.0.0.1:{},CONTROLLER://127.0.0.1:{controller_port}",
            options.port
        ),
        "controller.listener.names=CONTROLLER".to_owned(),
        format!("controller.quorum.bootstrap.servers=127.0.0.1:{controller_port}"),
        format!(
            "metrics.prometheus.listener=127.0.0.1:{}",
            usual_port(options.port, status::DEFAULT_PORT)
        ),
        format!("console.listener=127.0.0.1:{console}"),
        format!("schema.registry.listener=127.0.0.1:{registry}"),
        // Keep what is deleted for six hours, for `vltava undo`.
        UNDO.to_owned(),
    ];
    // With `--advertise`, the registry, and below the broker, also listen for clients in containers.
    settings.extend(options.advertised.iter().flat_map(|advertised| advertised.registry(registry)));

    let mut users = Vec::new();
    let mut client_file = None;
    let mut security_settings = Vec::new();
    if options.secure {
        let secured = dev_secure::prepare(&options.dir, options.port, controller_port)?;
        users = vec![secured.user];
        client_file = Some(secured.client);
        security_settings = secured.settings;
    }

    let replication_factor = 1;
    let min_isr = 1;
    let mut overrides = [
        &settings[..],
        &coordinator_settings(replication_factor, min_isr),
        // The settings for Iceberg tables in the data directory.
        &table_settings(&options.dir),
        &[ANY_DATABASE.to_owned()],
        &security_settings,
        &options.overrides,
    ]
    .concat();
    if let Some(advertised) = &options.advertised {
        let node_id = 1;
        advertised.add_listener(node_id, &mut overrides);
    }
    let config = load(overrides, controller_port)?;

    vltava_node::format::format_with_users(&config, None, users, Clock::System.now())
        .map_err(|failure| Error::Config(failure.to_string()))?;
    Ok((config, client_file))
}

/// Loads the configuration from `overrides`, and adds the settings that those and an existing data
/// directory make necessary.
fn load(overrides: Vec<String>, controller_port: u16) -> Result<Config, Error> {
    let mut sources = Sources { file: None, variables: BTreeMap::new(), overrides };
    let mut config = sources.load()?;
    if config.metadata_log_dir().join("meta.properties").exists() {
        // A directory that was formatted for `controller.quorum.voters` names no voter itself. Other directories ignore
        // this setting.
        let voter = format!("{}@127.0.0.1:{}", config.node_id(), controller_port.max(1));
        sources.overrides.push(format!("controller.quorum.voters={voter}"));
        config = sources.load()?;
    }
    if gate::listener(&config).is_err() {
        // Disable the console: the node's settings allow no password login, which the console needs.
        sources.overrides.push("console.listener=".to_owned());
        config = sources.load()?;
    }
    if vltava_node::check_logins(&config).is_err() {
        // Disable the schema registry: with the node's settings nobody could log in to it.
        sources.overrides.push("schema.registry.listener=".to_owned());
        config = sources.load()?;
    }
    Ok(config)
}

/// Lets captures connect to any host. A developer's database may be in a container, under any name.
pub(super) const ANY_DATABASE: &str = "capture.allowed.hosts=*";

/// The settings for Iceberg tables in `home`, which show a record within seconds.
pub(super) fn table_settings(home: &Path) -> [String; 3] {
    [
        format!("iceberg.location={}", home.join("tables").display()),
        "iceberg.commit.interval.ms=2000".to_owned(),
        "iceberg.snapshot.retention.ms=300000".to_owned(),
    ]
}

/// The settings of the coordinators: the replication of their topics, and no wait before a group's
/// first rebalance.
pub(super) fn coordinator_settings(factor: u16, min_isr: u16) -> [String; 6] {
    [
        format!("offsets.topic.replication.factor={factor}"),
        format!("transaction.state.log.replication.factor={factor}"),
        format!("transaction.state.log.min.isr={min_isr}"),
        format!("share.coordinator.state.topic.replication.factor={factor}"),
        format!("share.coordinator.state.topic.min.isr={min_isr}"),
        "group.initial.rebalance.delay.ms=0".to_owned(),
    ]
}

/// Returns the port for the metrics, the console or the registry of a node whose broker listens on
/// `port`: `usual` if it is free, or else 0, which means any free port.
fn usual_port(port: u16, usual: u16) -> u16 {
    // Only the node on port 9092 gets the usual ports, so that two nodes never race for them.
    if port == 9092 && is_free(usual) { usual } else { 0 }
}

pub(super) fn is_free(port: u16) -> bool {
    std::net::TcpListener::bind(("127.0.0.1", port)).is_ok()
}

/// Returns the console's port for a node on `port`: the usual port, or else that of the last start
/// with `dir`, so that a bookmark goes on working, or else 0.
pub(super) fn console_port(port: u16, dir: &Path) -> u16 {
    match usual_port(port, CONSOLE_PORT) {
        0 if port != 0 => last_console_port(dir).filter(|last| is_free(*last)).unwrap_or(0),
        usual => usual,
    }
}

fn last_console_port(dir: &Path) -> Option<u16> {
    std::fs::read_to_string(dir.join(CONSOLE_PORT_FILE)).ok()?.trim().parse().ok()
}

/// Returns the registry's port for a node on `port`: the usual port, or 0 if the `console` has that
/// port or an override names it.
pub(super) fn registry_port(port: u16, console: u16, overrides: &[String]) -> u16 {
    let usual = format!(":{REGISTRY_PORT}");
    let is_taken =
        console == REGISTRY_PORT || overrides.iter().any(|setting| setting.contains(&usual));
    if is_taken { 0 } else { usual_port(port, REGISTRY_PORT) }
}

/// Keeps the port of the console's address for the next start with `dir`.
pub(super) fn remember_console(url: &str, dir: &Path) {
    if let Some(port) = Address::parse_http(url).map(|address| address.port) {
        // Ignore a write error: the next start then just picks another console port.
        let _ = std::fs::write(dir.join(CONSOLE_PORT_FILE), format!("{port}\n"));
    }
}

/// The advice to append to the error that has ended a node.
fn advice(error: &Error) -> &'static str {
    let is_taken =
        matches!(error, Error::Io(error) if error.kind() == std::io::ErrorKind::AddrInUse);
    if is_taken { "; choose another one with --port, unless --override names it" } else { "" }
}

/// Prints the node's addresses and the next steps, after the `--hello` round trip if that is asked
/// for. `client_file` has the client settings of a secure node.
fn welcome(running: &vltava_node::Running, options: &Options, client_file: Option<&Path>) {
    let address = running.broker_address();
    let metrics_address =
        running.metrics_address().map(|address| address.to_string()).unwrap_or_default();
    let dir = options.dir.display();
    let console = running.console_url().unwrap_or("off");
    let registry = running.registry_url().unwrap_or("off");

    // Keep the console's port for the next start, so that a bookmark goes on working.
    if options.port != 0 {
        remember_console(console, &options.dir);
    }
    // Tell the user at once when Ctrl-C has been received.
    task::spawn(async {
        tool::interrupted().await;
        complain(STOPPING);
    });

    // Record the addresses and the login, so that the tools find this node without options.
    let client_settings =
        client_file.and_then(|file| std::fs::read_to_string(file).ok()).unwrap_or_default();
    let login =
        client_settings.clone() + &client_file.map(dev_secure::registry_login).unwrap_or_default();
    offer(&options.dir, &address, running.registry_url(), &login, Some(&metrics_address));

    let for_containers = options
        .advertised
        .as_ref()
        .map(|advertised| advertised.lines(running.registry_url()))
        .unwrap_or_default();
    say(&format!(
        "vltava is running: {address}\nconsole: {console}\nschema registry: {registry}\n{for_containers}\
         data directory: {dir}\nstop it with Ctrl-C\n\n"
    ));
    if let Some(client_file) = client_file {
        say(&format!(
            "clients need these settings, from {}:\n{client_settings}\n",
            client_file.display()
        ));
        say(&dev_secure::console_login(client_file));
    }

    let client_file = client_file.map(|file| file.display().to_string());
    let config_option = client_file
        .as_ref()
        .map(|file| format!(" --command-config {}", quoted(file)))
        .unwrap_or_default();
    // The example commands name the node explicitly, because the terminal in which they are run may
    // have another profile, or be in the folder of another project.
    let cluster_options = format!(" -b {address}{config_option}");
    let node_options = if metrics_address.is_empty() {
        cluster_options.clone()
    } else {
        format!(" --address {metrics_address}")
    };

    // `--hello` creates the example topic. Without it, the next steps begin with creating that.
    let creates_topic = !options.hello;
    if !options.hello {
        say(&next_steps(&cluster_options, &node_options, creates_topic));
        return;
    }
    task::spawn(async move {
        match greet(&address, client_file.as_deref()).await {
            Ok(()) => say(&next_steps(&cluster_options, &node_options, creates_topic)),
            Err(error) => complain(&format!("vltava dev: --hello failed: {error}\n")),
        }
    });
}

/// Runs the `--hello` round trip with the client settings in the file `client`.
async fn greet(address: &str, client: Option<&str>) -> Result<(), String> {
    let mut properties = match client {
        Some(file) => tool::read_properties(file).map_err(|thrown| thrown.message)?,
        None => Vec::new(),
    };
    properties.push(("bootstrap.servers".to_owned(), address.to_owned()));
    let config = ClientConfig::new(Client::Admin, &properties).map_err(|thrown| thrown.message)?;
    hello::greet(config.cluster(config.connection("hello"), hello::TIME_LIMIT))
        .await
        .map_err(|error| error.to_string())
}

/// Records the cluster's addresses and client `settings`, so that the tools find the cluster without
/// an option. `status` is the address of the metrics listener.
pub(super) fn offer(
    data: &Path,
    brokers: &str,
    registry: Option<&str>,
    settings: &str,
    status: Option<&str>,
) {
    let registry = registry.map(|url| format!("schema.registry.url={url}\n")).unwrap_or_default();
    let properties = format!("bootstrap.servers={brokers}\n{registry}{settings}");
    // Without a home directory the tools need -b, which the printed commands have.
    let _ = profiles::dev::offer(data, &properties, status);
}

/// Returns example commands. `cluster` and `node` are the options by which a tool finds the cluster
/// and the node. If `creates_topic`, the first command creates the topic.
fn next_steps(cluster: &str, node: &str, creates_topic: bool) -> String {
    let program = program();
    let create = if creates_topic {
        format!("  {program} topics{cluster} --create --topic hello\n")
    } else {
        String::new()
    };
    format!(
        "\
connect any Kafka client, or copy these to another terminal:
{create}  echo world | {program} console-producer{cluster} --topic hello
  {program} console-consumer{cluster} --topic hello --from-beginning
  {program} status{node}
"
    )
}

/// The command that runs this program from a shell: its name if `PATH` finds it, else its full path.
pub(super) fn program() -> String {
    let Ok(path) = std::env::current_exe() else { return "vltava".to_owned() };
    let folders = std::env::var_os("PATH").unwrap_or_default();
    shell_name(&path, std::env::split_paths(&folders))
}

/// Returns the file name of `path` if a search of `folders` leads to it, or else the whole path.
fn shell_name(path: &Path, folders: impl Iterator<Item = PathBuf>) -> String {
    let name = path.file_name().unwrap_or_default();
    // The shell runs the first match in `PATH`.
    let first_match = folders.map(|folder| folder.join(name)).find(|file| is_executable(file));
    let is_found =
        first_match.is_some_and(|file| file.canonicalize().is_ok_and(|file| file == path));
    let text = if is_found { name.to_string_lossy() } else { path.to_string_lossy() };
    quoted(&text)
}

fn is_executable(file: &Path) -> bool {
    file.metadata().is_ok_and(|data| data.is_file() && data.permissions().mode() & 0o111 != 0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn command_lines_are_parsed() {
        let parse = |line: &str| {
            let words: Vec<_> = line.split_whitespace().map(str::to_owned).collect();
            DEV.parse(&words).and_then(parse_options)
        };
        let plain = parse("").expect("nothing is needed");
        assert_eq!((plain.port, plain.dir.to_str()), (9092, Some("vltava-data")));
        assert!(!plain.hello && !plain.log);
        let full = parse("--dir d --port 0 --hello --log --override a=b --override c=d")
            .expect("it is complete");
        assert_eq!((full.port, full.overrides.len()), (0, 2));
        assert!(full.hello && full.log);
        assert_eq!(parse("--nodes 3").map(|options| options.nodes).ok(), Some(3));
        for line in ["--nodes 0", "--nodes 3 --hello", "--port 70000", "--port x", "--dir", "d"] {
            assert!(matches!(parse(line), Err(Stop::Wrong(_))), "{line}");
        }
    }

    #[test]
    fn the_registry_leaves_its_usual_port_to_another_listener_of_the_node() {
        let metrics = ["metrics.prometheus.listener=127.0.0.1:8081".to_owned()];
        assert_eq!(registry_port(9092, CONSOLE_PORT, &metrics), 0);
        assert_eq!(registry_port(9092, REGISTRY_PORT, &[]), 0);
    }

    #[test]
    fn a_formatted_directory_needs_no_voter_of_its_own() {
        let folder = tempfile::tempdir().expect("a folder");
        let options = Options {
            dir: folder.path().join("data"),
            overrides: vec!["node.id=7".to_owned()],
            ..Options::default()
        };
        let voters = || {
            let (config, _) = prepare(&options).expect("a configuration");
            config.controller_quorum_voters().iter().map(|voter| voter.id).collect::<Vec<_>>()
        };
        assert!(voters().is_empty());
        assert_eq!(voters(), [7]);
        std::fs::create_dir(options.dir.join("node-1")).expect("a folder");
        std::fs::write(options.dir.join("node-1/server.properties"), "").expect("written");
        assert!(prepare(&options).is_err(), "a cluster has its data here");
    }

    #[test]
    fn the_program_is_called_so_that_a_shell_finds_it() {
        let folder = tempfile::tempdir().expect("a folder");
        let folder = folder.path().canonicalize().expect("it exists");
        let here = folder.join("it's here");
        let other = folder.join("other");
        for folder in [&here, &other] {
            std::fs::create_dir(folder).expect("a folder");
            let file = folder.join("vltava");
            std::fs::write(&file, "").expect("written");
            std::fs::set_permissions(&file, PermissionsExt::from_mode(0o755)).expect("set");
        }
        let path = here.join("vltava");
        let shell_name =
            |folders: &[&PathBuf]| shell_name(&path, folders.iter().map(|f| (*f).clone()));
        assert_eq!(shell_name(&[&folder, &here, &other]), "vltava");
        let quoted = format!("'{}/it'\\''s here/vltava'", folder.display());
        assert_eq!(shell_name(&[&other, &here]), quoted);
        assert_eq!(shell_name(&[]), quoted);
    }

    #[test]
    fn the_console_keeps_its_port_while_that_is_free() {
        let folder = tempfile::tempdir().expect("a folder");
        assert_eq!(console_port(26_000, folder.path()), 0);
        let socket = std::net::TcpListener::bind("127.0.0.1:0").expect("a port");
        let address = socket.local_addr().expect("an address");
        remember_console(&format!("http://{address}"), folder.path());
        assert_eq!(console_port(26_000, folder.path()), 0);
        drop(socket);
        assert_eq!(console_port(26_000, folder.path()), address.port());
    }
}
