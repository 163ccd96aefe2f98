//! The ports and the configuration of the nodes of a test cluster. Starts nothing.

use std::collections::BTreeMap;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::Path;

use socket2::{Domain, Socket, Type};

use super::access;
use super::{Options, refuse};
use crate::cli::dev_advertised::{ADVERTISED, bound_for, same_security};
use crate::cli::dev_cluster::{CONTROLLERS_MAX, is_for_first_node, url};
use crate::cli::{complain, dev};
use vltava_config::{Config, Sources};
use vltava_protocol::error::Error;
use vltava_requests::api::injected::INTERNAL_LISTENER;
use vltava_runtime::system::system;

/// The settings that the commands rely on, and that cannot be overridden.
const FIXED: [&str; 13] = [
    "node.id",
    "broker.id",
    "process.roles",
    "listeners",
    "advertised.listeners",
    "controller.listener.names",
    "inter.broker.listener.name",
    "security.inter.broker.protocol",
    "controller.quorum.voters",
    "controller.quorum.bootstrap.servers",
    "log.dirs",
    "log.dir",
    "metadata.log.dir",
];

/// The defaults that differ from a server's, so that tests do not wait.
const DEFAULTS: [&str; 19] = [
    "serving.threads=2",
    // The data does not outlive the test, so no record waits for a sync.
    "log.flush.interval.messages=9223372036854775807",
    "broker.heartbeat.interval.ms=250",
    "broker.session.timeout.ms=3000",
    // A follower that learns of a new partition before its leader would delay the first record by a second.
    "replica.fetch.backoff.ms=10",
    "controller.quorum.retry.backoff.ms=5",
    // Without sessions every fetch names its topics, so no rule has to ask the client for them.
    "max.incremental.fetch.session.cache.slots=0",
    "transaction.abort.timed.out.transaction.cleanup.interval.ms=500",
    "group.streams.initial.rebalance.delay.ms=0",
    "group.consumer.assignment.interval.ms=0",
    "group.share.assignment.interval.ms=0",
    "group.streams.assignment.interval.ms=0",
    "group.consumer.heartbeat.interval.ms=200",
    "group.share.heartbeat.interval.ms=200",
    "group.streams.heartbeat.interval.ms=200",
    "group.consumer.min.heartbeat.interval.ms=1",
    "group.share.min.heartbeat.interval.ms=1",
    "group.streams.min.heartbeat.interval.ms=1",
    "listener.security.protocol.map=PLAINTEXT:PLAINTEXT,INTERNAL:PLAINTEXT,CONTROLLER:PLAINTEXT",
];

/// The configuration of one node.
pub(super) struct NodePlan {
    /// The address for clients.
    pub(super) address: String,
    /// The address for other nodes and for the commands, where no rule applies.
    pub(super) internal_address: String,
    /// The address for clients in containers.
    pub(super) advertised: Option<String>,
    pub(super) settings: Vec<String>,
}

/// The configuration of all nodes.
pub(super) struct Plan {
    pub(super) nodes: Vec<NodePlan>,
    pub(super) registry: Option<String>,
    pub(super) advertised_registry: Option<String>,
    pub(super) ports: Ports,
}

/// Reserved ports, as sockets that are bound and never listen.
///
/// The system does not hand out such a port as a free one, but a node can still listen on it. So no
/// other test takes the port of a node that is starting or down.
#[derive(Default)]
pub(super) struct Ports(Vec<Socket>);

impl Ports {
    /// Reserves `port`, or a free one for 0.
    fn reserve(&mut self, port: u16) -> Result<u16, Error> {
        self.reserve_at(Ipv4Addr::LOCALHOST, port)
    }

    fn reserve_at(&mut self, ip: Ipv4Addr, port: u16) -> Result<u16, Error> {
        let socket = Socket::new(Domain::IPV4, Type::STREAM, None)?;
        socket.set_reuse_address(true)?;
        let address = SocketAddr::from((ip, port));
        socket.bind(&address.into()).map_err(Error::io(format!("port {port} cannot be used")))?;
        let bound = socket.local_addr()?.as_socket().map_or(port, |address| address.port());
        self.0.push(socket);
        Ok(bound)
    }
}

/// Reserves the ports of `count` nodes, and builds their settings, with their data in `root`.
///
/// The first nodes are also the controllers, and the very first runs the schema registry.
pub(super) fn plan(options: &Options, count: u16, root: &Path) -> Result<Plan, Error> {
    check(options, count)?;

    // Port 0 asks for any free port.
    let mut ports = Ports::default();
    let client_ports = (0..count)
        .map(|index| ports.reserve(if options.port == 0 { 0 } else { options.port + index }))
        .collect::<Result<Vec<_>, _>>()?;
    let controller_ports =
        (0..count.min(CONTROLLERS_MAX)).map(|_| ports.reserve(0)).collect::<Result<Vec<_>, _>>()?;
    let voters = (1..)
        .zip(&controller_ports)
        .map(|(id, port): (u16, _)| format!("{id}@127.0.0.1:{port}"))
        .collect::<Vec<_>>()
        .join(",");

    // With `--advertise`, each node gets a further listener, for clients in containers. It is bound
    // to that host if it is an address of this machine, and else to all addresses.
    let advertised_host = options.advertise.as_deref();
    let bind_address = advertised_host.map_or(Ok(Ipv4Addr::LOCALHOST), bound_for)?;

    let mut nodes = Vec::new();
    let mut registry = None;
    let mut advertised_registry = None;
    for (id, port) in (1..=count).zip(client_ports) {
        let address = format!("127.0.0.1:{port}");
        let internal_address = format!("127.0.0.1:{}", ports.reserve(0)?);
        let mut listeners =
            format!("listeners=PLAINTEXT://{address},{INTERNAL_LISTENER}://{internal_address}");
        let mut settings = defaults(id, count, options);
        let mut advertised = None;
        if let Some(advertised_host) = advertised_host {
            let port = ports.reserve_at(bind_address, 0)?;
            // `listeners` begins with `listeners=`, so this sets `advertised.listeners`.
            settings
                .push(format!("advertised.{listeners},{ADVERTISED}://{advertised_host}:{port}"));
            listeners = format!("{listeners},{ADVERTISED}://{bind_address}:{port}");
            advertised = Some(format!("{advertised_host}:{port}"));
        }

        settings.extend(match controller_ports.get(usize::from(id) - 1) {
            Some(port) => [
                "process.roles=broker,controller".to_owned(),
                format!("{listeners},CONTROLLER://127.0.0.1:{port}"),
            ],
            None => ["process.roles=broker".to_owned(), listeners],
        });

        settings.push(format!("controller.quorum.voters={voters}"));
        settings.push(format!("log.dirs={}/node-{id}/data", root.display()));
        if id == 1 {
            let port = ports.reserve_at(bind_address, 0)?;
            settings.push(format!("schema.registry.listener={bind_address}:{port}"));
        }
        let overrides =
            options.overrides.iter().filter(|setting| id == 1 || !is_for_first_node(setting));
        settings.extend(overrides.cloned());
        if advertised_host.is_some() {
            // The listener for containers gets the same security as that for local clients.
            settings.extend(same_security(&settings));
        }

        // Load the first node's settings, to check them and to learn the address of its registry.
        // `registry_url` switches the registry off if nobody could log in to it.
        if id == 1 {
            let config = load(&settings)?;
            check_loaded(options, &config)?;
            registry = registry_url(&config, &mut settings);
            if registry.is_some() {
                let port = config.schema_registry_listener().map(|(_, port)| port);
                advertised_registry =
                    url(advertised_host.zip(port), config.schema_registry_security_protocol());
            }
        }
        nodes.push(NodePlan { address, internal_address, advertised, settings });
    }

    // On some systems a node cannot listen on a port that is reserved, so release the ports there.
    if !system().shares_bound_ports() {
        ports = Ports::default();
    }
    Ok(Plan { nodes, registry, advertised_registry, ports })
}

/// The configuration that these settings make.
pub(super) fn load(settings: &[String]) -> Result<Config, Error> {
    Sources { file: None, variables: BTreeMap::new(), overrides: settings.to_vec() }.load()
}

/// Refuses a port range that does not fit, and overrides of the [`FIXED`] settings.
fn check(options: &Options, count: u16) -> Result<(), Error> {
    if options.port.checked_add(count - 1).is_none() {
        return refuse(format!(
            "the cluster needs {count} ports, which do not fit between {} and 65535: choose a \
             lower --port",
            options.port
        ));
    }
    let mut keys =
        options.overrides.iter().filter_map(|setting| Some(setting.split_once('=')?.0.trim()));
    match keys.find(|key| FIXED.contains(key)) {
        Some(key) => refuse(format!(
            "{key} cannot be overridden with --test, which chooses ids, ports and directories; see --nodes and --port"
        )),
        None => Ok(()),
    }
}

/// Checks the loaded `config` against the options, and prints its warnings.
fn check_loaded(options: &Options, config: &Config) -> Result<(), Error> {
    if let Some(warning) = config.mistyped()
        && options.refuses_unknown
    {
        return refuse(warning);
    }

    // A mistyped setting must not be reported only in a log file that is about to be removed.
    if !options.log {
        for warning in config.warnings() {
            complain(&format!("vltava: {warning}\n"));
        }
    }

    if options.users.is_empty() { Ok(()) } else { access::check_logins(config) }
}

/// The address of the first node's schema registry. Disables the registry if nobody could log in to it.
fn registry_url(config: &Config, settings: &mut Vec<String>) -> Option<String> {
    if vltava_node::check_logins(config).is_err() {
        settings.push("schema.registry.listener=".to_owned());
        return None;
    }
    url(config.schema_registry_listener(), config.schema_registry_security_protocol())
}

/// Returns the settings of the node `id` in a cluster of `count` nodes, apart from its addresses and
/// directories.
fn defaults(id: u16, count: u16, options: &Options) -> Vec<String> {
    let factor = count.min(3);
    let min_isr = if count >= 3 { 2 } else { 1 };
    // The first node stands for election soon, and the others leave it the time to win.
    let election_ms = if id == 1 { 30 } else { 300 };
    let mut settings = vec![
        format!("node.id={id}"),
        "controller.listener.names=CONTROLLER".to_owned(),
        format!("inter.broker.listener.name={INTERNAL_LISTENER}"),
        format!("controller.quorum.election.timeout.ms={election_ms}"),
        format!("default.replication.factor={factor}"),
        format!("min.insync.replicas={min_isr}"),
        format!("offsets.topic.num.partitions={count}"),
        format!("transaction.state.log.num.partitions={count}"),
        format!("share.coordinator.state.topic.num.partitions={count}"),
    ];
    settings.extend(dev::coordinator_settings(factor, min_isr));
    settings.extend(DEFAULTS.map(str::to_owned));

    if !options.users.is_empty() {
        settings.extend(access::LOGINS.map(str::to_owned));
    }
    if options.from.is_some() {
        // Saved records and offsets may be older than their retention by now, so put off their
        // deletion by a day.
        settings.push("log.initial.task.delay.ms=86400000".to_owned());
        settings.push("offsets.retention.check.interval.ms=86400000".to_owned());
    }
    settings
}
