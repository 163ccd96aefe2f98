//! Checks ports, advertised names and the quorum: whether clients and other nodes will find this node, and it will find
//! them.

use std::collections::BTreeSet;
use std::io::ErrorKind;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use super::Findings;
use super::host::Host;
use vltava_config::Config;
use vltava_protocol::types::{host_port, without_brackets};

/// Tries to bind every port that the node will listen on.
///
/// If the node `is_running`, a port that is taken is not reported, because it may be the node's own.
pub(super) fn check_ports(
    config: &Config,
    is_running: bool,
    machine: &dyn Host,
    findings: &mut Findings,
) {
    // Each endpoint is its name in messages, its host and its port.
    let mut endpoints: Vec<_> = config
        .listeners()
        .iter()
        .map(|listener| (format!("listeners: {listener}"), &*listener.host, listener.port))
        .collect();

    // An HTTP listener must not have the port of an earlier listener.
    for (key, (host, port)) in config.http_listeners() {
        let name = format!("{key}: {}", host_port(host, port));
        let conflict = endpoints.iter().find(|(_, other_host, other_port)| {
            port != 0 && *other_port == port && overlap(host, other_host)
        });
        if let Some((other, ..)) = conflict {
            findings.error(format!("{name} has the port of {other}"), "choose another port");
        } else {
            endpoints.push((name, host, port));
        }
    }

    for (name, host, port) in endpoints {
        if let Some((cause, remedy)) = bind_problem(machine, host, port, is_running) {
            findings.error(format!("{name} cannot be opened: {cause}"), remedy);
        }
    }
}

/// Warns of hosts in `max.connections.per.ip.overrides` that do not resolve, because the node would
/// ignore their limits.
pub(super) fn check_limited_hosts(config: &Config, machine: &dyn Host, findings: &mut Findings) {
    for (host, _) in config.max_connections_per_ip_overrides() {
        if machine.addresses(without_brackets(&host)).is_empty() {
            findings.warning(
                format!("max.connections.per.ip.overrides: {host} has no address"),
                "write one IP address, or a name that this machine can resolve",
            );
        }
    }
}

/// Whether listeners on these two hosts would conflict if they used the same port.
fn overlap(one: &str, other: &str) -> bool {
    one == other || [one, other].iter().any(|host| matches!(*host, "" | "0.0.0.0"))
}

/// Returns why a port cannot be bound and what the operator should do about it, or `None` if there
/// is nothing to report.
fn bind_problem(
    machine: &dyn Host,
    host: &str,
    port: u16,
    is_running: bool,
) -> Option<(String, String)> {
    // Like the node, take an empty host and 0.0.0.0 for all addresses, of IPv6 too.
    let everywhere = [IpAddr::V6(Ipv6Addr::UNSPECIFIED), IpAddr::V4(Ipv4Addr::UNSPECIFIED)];
    let mut addresses = match host {
        "" | "0.0.0.0" => everywhere.to_vec(),
        host => machine.addresses(host),
    };
    // Of a host's addresses, prefer IPv4, as Java and the node do. The wildcard addresses keep their
    // order, with IPv6 first.
    let goes_last = |address: &IpAddr| address.is_ipv6() && !address.is_unspecified();
    addresses.sort_by_key(goes_last);
    let Some(first) = addresses.first() else {
        return Some((
            format!("{host} has no address"),
            "write an address of this machine, or nothing for all of them".to_owned(),
        ));
    };

    let mut tried = machine.try_port((*first, port).into());
    if first.is_unspecified()
        && tried.as_ref().is_err_and(|error| error.kind() != ErrorKind::AddrInUse)
    {
        // The machine may lack IPv6: retry on the IPv4 wildcard address.
        tried = machine.try_port((Ipv4Addr::UNSPECIFIED, port).into());
    }

    let error = tried.err()?;
    Some(match error.kind() {
        // A running node may hold the port itself, or have a capability that this user lacks.
        ErrorKind::AddrInUse | ErrorKind::PermissionDenied if is_running => return None,
        ErrorKind::AddrInUse => (
            format!("port {port} is taken"),
            format!("`ss -ltnp 'sport = :{port}'` shows the process: stop it, or choose another port"),
        ),
        ErrorKind::AddrNotAvailable => (
            format!("{first} is not an address of this machine"),
            "leave the host out of listeners, and write the external address into advertised.listeners"
                .to_owned(),
        ),
        ErrorKind::PermissionDenied => (
            format!("this user may not open port {port}"),
            "choose a port above 1023, or give the node the capability CAP_NET_BIND_SERVICE".to_owned(),
        ),
        _ => (error.to_string(), "choose another address or port".to_owned()),
    })
}

/// Whether a name or an address leads back to the machine that uses it.
fn is_loopback(host: &str) -> bool {
    let host = without_brackets(host);
    let is_address = host.parse::<IpAddr>().is_ok_and(|address| address.is_loopback());
    is_address
        || host.eq_ignore_ascii_case("localhost")
        || host.to_lowercase().starts_with("localhost.")
}

/// The hosts of the controllers that the configuration names.
fn controllers(config: &Config) -> Vec<&str> {
    let voters = config.controller_quorum_voters().iter().map(|voter| &*voter.host);
    let servers = config.controller_quorum_bootstrap_servers().iter().map(|(host, _)| &**host);
    voters.chain(servers).collect()
}

/// Whether the configuration is that of a single node with both roles.
fn is_alone(config: &Config) -> bool {
    let voters = config.controller_quorum_voters().len();
    let servers = config.controller_quorum_bootstrap_servers().len();
    config.is_broker() && config.is_controller() && voters.max(servers) < 2
}

/// Checks that the hosts which the node advertises resolve, and are not loopback addresses.
pub(super) fn check_advertised_hosts(config: &Config, machine: &dyn Host, findings: &mut Findings) {
    let has_remote_controllers = controllers(config).iter().any(|host| !is_loopback(host));
    // Whether this is a single node with both roles.
    let is_alone = is_alone(config);

    let mut advertised = Vec::new();
    if config.is_broker() {
        advertised.extend(config.advertised_broker_listeners());
    }
    // A controller's advertised address matters only in a dynamic quorum with other nodes. With
    // static voters, the others take that address from their own settings.
    if config.is_controller() && config.controller_quorum_voters().is_empty() && !is_alone {
        advertised.extend(config.advertised_controller_listeners());
    }

    let mut checked_hosts = BTreeSet::new();
    for listener in advertised {
        let is_wildcard = matches!(&*listener.host, "" | "0.0.0.0");
        let host = if is_wildcard { machine.own_name() } else { listener.host.clone() };
        let name = &listener.name;
        if is_loopback(&host) {
            let cause = format!(
                "advertised.listeners: {name} is {host}, a loopback address that other machines cannot use"
            );
            let remedy = "write the name of this machine that others know";
            // With controllers on other machines, the cluster itself cannot use that address.
            if has_remote_controllers && !is_alone {
                findings.error(cause, remedy)
            } else {
                findings.warning(cause, format!("if clients run on other machines, {remedy}"))
            }
        } else if checked_hosts.insert(host.clone()) && machine.addresses(&host).is_empty() {
            let origin = if is_wildcard { " (the name of this machine)" } else { "" };
            findings.error(
                format!("advertised.listeners: {name} is {host}{origin}, which does not resolve here"),
                "write a name or an address that clients and nodes can resolve, or add it to DNS or /etc/hosts",
            );
        }
    }
}

/// Checks the controllers that the configuration names: their hosts resolve, their addresses differ,
/// their number is odd, and this controller listens on the port that the list gives it.
pub(super) fn check_quorum(config: &Config, machine: &dyn Host, findings: &mut Findings) {
    let voters = config.controller_quorum_voters();
    let key = if voters.is_empty() {
        "controller.quorum.bootstrap.servers"
    } else {
        "controller.quorum.voters"
    };
    let hosts: BTreeSet<&str> = controllers(config).into_iter().collect();
    for host in hosts.into_iter().filter(|host| machine.addresses(host).is_empty()) {
        findings.error(
            format!("{key}: {host} does not resolve here"),
            "correct the name, or add it to DNS or /etc/hosts: the node looks for controllers there",
        );
    }

    for (index, voter) in voters.iter().enumerate() {
        let duplicate = voters[..index]
            .iter()
            .find(|other| other.host == voter.host && other.port == voter.port);
        if let Some(other) = duplicate {
            findings.error(
                format!("{key}: {} and {} have the same address", other.id, voter.id),
                "give each controller its own host or port",
            );
        }
    }

    if !voters.is_empty() && voters.len().is_multiple_of(2) {
        let count = voters.len();
        let fewer = voters.len() - 1;
        findings.warning(
            format!("{key}: {count} controllers survive no more failures than {fewer}"),
            "use an odd number: 3, or 5",
        );
    }

    if config.is_controller()
        && let Some(this_voter) = voters.iter().find(|voter| voter.id == config.node_id())
    {
        let ports: Vec<_> = config.controller_listeners().map(|listener| listener.port).collect();
        // Port 0 stands for any free port, so nothing can be said then.
        if !ports.contains(&this_voter.port) && !ports.contains(&0) {
            let ports = ports.iter().map(u16::to_string).collect::<Vec<_>>().join(", ");
            let port = this_voter.port;
            findings.warning(
                format!("{key}: others look for this controller at port {port}, and it listens on {ports}"),
                "use the same port, unless something forwards the one to the other",
            );
        }
    }
}

/// Checks that the replication settings are consistent, and that a single node can satisfy them.
pub(super) fn check_replication(config: &Config, findings: &mut Findings) {
    for (key, factor) in config.coordinator_factors() {
        if is_alone(config) && factor > 1 {
            findings.warning(
                format!("{key} is {factor}, and this node looks like the only one: its clients will wait for more brokers"),
                format!("set {key}=1, or start {factor} brokers"),
            );
        }
    }

    let factor = config.default_replication_factor();
    let min_isr = config.min_insync_replicas();
    if config.is_broker() && min_isr > factor {
        findings.warning(
            format!("min.insync.replicas is {min_isr} and default.replication.factor {factor}: nobody can write to new topics with acks=all"),
            "make min.insync.replicas smaller than default.replication.factor",
        );
    }
}
