//! Validates rules that span several settings: Kafka's rules, refusals of unimplemented features,
//! and warnings.
//!
//! Judges one node alone: it does not know whether other nodes or ports are available.
//!
//! The order matters: only the first broken rule is reported.
//!
//! `require` and `demand` both fail with their message unless their condition holds. `require` puts
//! "requirement failed: " in front, as Kafka's checks in Scala do.

use crate::server::Config;
pub use secured::OPA_AUTHORIZER;
pub(super) use unknown::{nearest, unknown_keys};

type Checked = Result<(), String>;

/// Makes Kafka's checks in its order, then refuses settings that are not implemented yet.
pub(super) fn check(config: &Config) -> Checked {
    // If only one of `node.id` and `broker.id` was set, `tie_node_id` has copied it to the other.
    if config.node_id() != config.broker_id_value() {
        return Err("node.id and its older name broker.id differ. Keep node.id alone.".to_string());
    }
    check_groups(config)?;
    check_logs(config)?;
    check_replication(config)?;
    check_inter_broker(config)?;
    check_roles(config)?;
    check_advertised(config)?;
    check_connections(config)?;
    check_early_start(config)?;
    tiered::check(config)?;
    for (setting, text) in config.originals() {
        crate::topic_rules::validate(setting, text, false)?;
    }
    secured::check(config)
}

/// Fails unless `holds`, with the message prefix of Scala's `require`, as in Kafka.
fn require(holds: bool, otherwise: impl std::fmt::Display) -> Checked {
    demand(holds, format!("requirement failed: {otherwise}"))
}

/// Fails unless `holds`, with the plain message, as Kafka's Java checks do.
fn demand(holds: bool, otherwise: impl Into<String>) -> Checked {
    if holds { Ok(()) } else { Err(otherwise.into()) }
}

/// Checks the group protocols, and that the intervals and timeouts of each kind of group are within
/// their bounds.
fn check_groups(config: &Config) -> Checked {
    if !config.group_coordinator_rebalance_protocols().iter().any(|protocol| protocol == "classic")
    {
        return Err("Disabling the 'classic' protocol is not supported.".to_string());
    }

    for (kind, relations) in [("consumer", CONSUMER), ("share", SHARE), ("streams", STREAMS)] {
        for &(left, relation, right) in [INTERVALS, relations, ASSIGNMENT].concat().iter() {
            let left = format!("group.{kind}.{left}");
            let right = format!("group.{kind}.{right}");
            let read = |name: &str| config.value(name).and_then(|value| value.as_i64());
            // Not every kind of group has every key.
            let (Some(first), Some(second)) = (read(&left), read(&right)) else { continue };
            let (holds, words) = match relation {
                NotBelow => (first >= second, "greater than or equal to"),
                NotAbove => (first <= second, "less than or equal to"),
                Below => (first < second, "less than"),
            };
            demand(holds, format!("{left} must be {words} {right}"))?;
        }
    }
    Ok(())
}

#[derive(Clone, Copy)]
enum Relation {
    NotBelow,
    NotAbove,
    Below,
}

use Relation::{Below, NotAbove, NotBelow};

type Relations = &'static [(&'static str, Relation, &'static str)];

/// Relations between settings of any group type, checked before the type-specific ones.
const INTERVALS: Relations = &[
    ("max.heartbeat.interval.ms", NotBelow, "min.heartbeat.interval.ms"),
    ("heartbeat.interval.ms", NotBelow, "min.heartbeat.interval.ms"),
    ("heartbeat.interval.ms", NotAbove, "max.heartbeat.interval.ms"),
    ("max.session.timeout.ms", NotBelow, "min.session.timeout.ms"),
    ("session.timeout.ms", NotBelow, "min.session.timeout.ms"),
    ("session.timeout.ms", NotAbove, "max.session.timeout.ms"),
];

/// Relations between assignment settings of any group type, checked after the type-specific ones.
const ASSIGNMENT: Relations = &[
    ("max.assignment.interval.ms", NotBelow, "min.assignment.interval.ms"),
    ("assignment.interval.ms", NotBelow, "min.assignment.interval.ms"),
    ("assignment.interval.ms", NotAbove, "max.assignment.interval.ms"),
];

const CONSUMER: Relations = &[("heartbeat.interval.ms", Below, "session.timeout.ms")];

const STREAMS: Relations = &[
    ("heartbeat.interval.ms", Below, "session.timeout.ms"),
    ("num.standby.replicas", NotAbove, "max.standby.replicas"),
    ("task.offset.interval.ms", NotBelow, "min.task.offset.interval.ms"),
    ("num.warmup.replicas", NotAbove, "max.warmup.replicas"),
];

const SHARE: Relations = &[
    ("max.record.lock.duration.ms", NotBelow, "min.record.lock.duration.ms"),
    ("record.lock.duration.ms", NotBelow, "min.record.lock.duration.ms"),
    ("max.record.lock.duration.ms", NotBelow, "record.lock.duration.ms"),
    ("max.delivery.count.limit", NotBelow, "min.delivery.count.limit"),
    ("delivery.count.limit", NotBelow, "min.delivery.count.limit"),
    ("max.delivery.count.limit", NotBelow, "delivery.count.limit"),
    ("max.partition.max.record.locks", NotBelow, "min.partition.max.record.locks"),
    ("partition.max.record.locks", NotBelow, "min.partition.max.record.locks"),
    ("max.partition.max.record.locks", NotBelow, "partition.max.record.locks"),
    ("max.share.sessions", NotBelow, "max.size"),
    ("heartbeat.interval.ms", Below, "session.timeout.ms"),
];

/// Checks the settings for logs: rolling, retention, cordoned directories, the cleaner, and the
/// codec of the offsets topic.
fn check_logs(config: &Config) -> Checked {
    require(config.log_roll_ms_value().is_none_or(|ms| ms >= 1), "log.roll.ms must be at least 1")?;
    require(
        config.log_roll_jitter_ms_value().is_none_or(|ms| ms >= 0),
        "log.roll.jitter.ms cannot be negative",
    )?;
    require(
        config.log_retention_ms() != 0,
        "log.retention.ms must be at least 1, or -1 for no limit",
    )?;

    let directories = config.log_dirs_list().unwrap_or(config.log_dir_list());
    let cordoned = config.cordoned_log_dirs();
    let cordons_all = cordoned.iter().any(|directory| directory == "*");
    require(
        !cordons_all || cordoned.len() == 1,
        "cordoned.log.dirs is either * alone or a list of directories",
    )?;
    // Paths are compared by what they mean, because one may be copied from DescribeLogDirs, which
    // spells it differently from the configuration.
    let is_known =
        |path: &String| directories.iter().any(|directory| crate::paths::is_same(directory, path));
    let unknown_paths: Vec<&str> = cordoned
        .iter()
        .filter(|directory| !cordons_all && !is_known(directory))
        .map(String::as_str)
        .collect();
    require(
        unknown_paths.is_empty(),
        format!(
            "cordoned.log.dirs names paths that are not log directories of this node: {}",
            unknown_paths.join(", ")
        ),
    )?;

    // `log.cleaner.threads` allows 0 by its range, but Kafka then fails with a division by zero.
    require(config.log_cleaner_threads() >= 1, "Log cleaner threads should be at least 1")?;
    require(
        config.log_cleaner_dedupe_buffer_size() / i64::from(config.log_cleaner_threads())
            > 1024 * 1024,
        "log.cleaner.dedupe.buffer.size leaves a cleaner thread less than 1 MB.",
    )?;

    // The ids of none, gzip, snappy, lz4 and zstd.
    let codec = config.offsets_topic_compression_codec();
    demand((0..=4).contains(&codec), format!("Unknown compression type id: {codec}"))
}

fn check_replication(config: &Config) -> Checked {
    require(
        config.replica_fetch_wait_max_ms() <= config.replica_socket_timeout_ms(),
        "replica.socket.timeout.ms is below replica.fetch.wait.max.ms, so an idle fetch would time out",
    )?;
    require(
        i64::from(config.replica_fetch_wait_max_ms()) <= config.replica_lag_time_max_ms(),
        "replica.fetch.wait.max.ms is above replica.lag.time.max.ms, so an idle follower would fall out of sync",
    )
}

fn check_inter_broker(config: &Config) -> Checked {
    match config.inter_broker_listener_name_text() {
        Some(_) if config.originals().contains_key("security.inter.broker.protocol") => {
            Err("Only one of inter.broker.listener.name and security.inter.broker.protocol should be set.".to_string())
        }
        Some("") => Err("A listener's name is empty".to_string()),
        Some(name) if config.security_protocol(name).is_none() => Err(format!(
            "inter.broker.listener.name is {}, which has no entry in listener.security.protocol.map.",
            name.to_uppercase()
        )),
        _ => Ok(()),
    }
}

/// Checks that the node can find the quorum, and that its listeners suit its roles.
fn check_roles(config: &Config) -> Checked {
    let is_broker = config.is_broker();
    let is_controller = config.is_controller();
    require(
        is_controller || !config.controller_quorum_auto_join_enable(),
        "controller.quorum.auto.join.enable is for controllers, and this node is not one.",
    )?;
    demand(
        !config.controller_quorum_voters().is_empty()
            || !config.controller_quorum_bootstrap_servers().is_empty(),
        "The node cannot find its controllers: set controller.quorum.bootstrap.servers or controller.quorum.voters.",
    )?;
    demand(
        !config.controller_quorum_auto_format_enable()
            || config.controller_quorum_voters().is_empty(),
        "controller.quorum.auto.format.enable needs a dynamic quorum: name the controllers in \
         controller.quorum.bootstrap.servers instead of controller.quorum.voters.",
    )?;

    // A static list of voters must have this node if it is a controller, and must not otherwise.
    check_voters(config)?;
    if !is_controller {
        require(
            config.controller_listeners().next().is_none(),
            "This node is only a broker, so listeners cannot have a name from controller.listener.names",
        )?;
    } else if !is_broker {
        require(
            config.broker_listeners().next().is_none(),
            "This node is only a controller, so each of its listeners must be in controller.listener.names",
        )?;
    }
    check_controller_listeners(config)
}

/// Checks that a static list of voters has this node exactly if it is a controller.
fn check_voters(config: &Config) -> Checked {
    let voters = config.controller_quorum_voters();
    if voters.is_empty() {
        return Ok(());
    }
    let id = config.node_id();
    let is_voter = voters.iter().any(|voter| voter.id == id);
    let ids: Vec<String> = voters.iter().map(|voter| voter.id.to_string()).collect();
    let set = format!("controller.quorum.voters=Set({})", ids.join(", "));
    if config.is_controller() {
        return require(is_voter, format!("Node {id} is a controller, but is missing from {set}"));
    }
    require(!is_voter, format!("Node {id} is only a broker, but is listed in {set}"))
}

/// Checks that a controller listens on each controller listener, and that a broker knows their
/// security protocols.
fn check_controller_listeners(config: &Config) -> Checked {
    if !config.is_controller() {
        // A broker has no controller listener itself, but must know its security protocol to connect to one.
        let unmapped = config
            .controller_listener_names()
            .iter()
            .find(|name| config.security_protocol(name).is_none());
        return match unmapped {
            None => Ok(()),
            Some(name) => Err(format!(
                "The controller listener {} needs an entry in listener.security.protocol.map. PLAINTEXT is assumed \
                 only if that map is not set and no listener is secured",
                name.to_uppercase()
            )),
        };
    }

    require(
        config.controller_listeners().next().is_some(),
        "This node is a controller, but none of its listeners is in controller.listener.names",
    )?;
    let listens_on_all = config.controller_listener_names().iter().all(|name| {
        config.listeners().iter().any(|listener| listener.name.eq_ignore_ascii_case(name))
    });
    require(
        listens_on_all,
        "This node is a controller, so each name in controller.listener.names needs an address in listeners",
    )
}

/// Checks that clients and other brokers can use the listeners that this node advertises.
fn check_advertised(config: &Config) -> Checked {
    let is_explicit = config.advertised_listeners_list().is_some();
    let wildcard_error = "advertised.listeners has 0.0.0.0, to which no client can connect. Give this node's name or \
         address.";
    // An explicit `advertised.listeners` must never have 0.0.0.0. Without that setting, `listeners`
    // is advertised, and may have 0.0.0.0 in a controller listener.
    if is_explicit {
        require(
            config.advertised_listeners().iter().all(|listener| listener.host != "0.0.0.0"),
            wildcard_error,
        )?;
    }

    if !config.is_broker() {
        return Ok(());
    }
    require(
        config.advertised_broker_listeners().next().is_some(),
        "This broker advertises nothing to clients: it needs a listener outside controller.listener.names.",
    )?;
    require(
        config.advertised_broker_listeners().all(|listener| listener.host != "0.0.0.0"),
        wildcard_error,
    )?;

    let advertised: Vec<&str> =
        config.advertised_broker_listeners().map(|listener| listener.name.as_str()).collect();
    require(
        advertised.contains(&config.inter_broker_listener_name().as_str()),
        format!(
            "inter.broker.listener.name is not among the advertised listeners, which are {}",
            advertised.join(",")
        ),
    )?;

    let listeners: Vec<&str> =
        config.listeners().iter().map(|listener| listener.name.as_str()).collect();
    require(
        advertised.iter().all(|name| listeners.contains(name)),
        format!(
            "advertised.listeners has a name that listeners lacks: it has {}, and listeners has {}",
            advertised.join(","),
            listeners.join(",")
        ),
    )
}

/// Checks the limits on connections and on queued requests.
fn check_connections(config: &Config) -> Checked {
    let text = config.max_connections_per_ip_overrides_text();
    for entry in crate::value::parse_list(text) {
        let Some((_, limit)) = entry.rsplit_once(':') else {
            let why = crate::value::no_colon(&entry);
            return Err(format!(
                "Error parsing configuration property 'max.connections.per.ip.overrides': {why}"
            ));
        };
        let limit = limit.trim();
        demand(limit.parse::<i32>().is_ok(), format!("For input string: \"{limit}\""))?;
    }

    require(
        config.max_connections_per_ip() != 0 || !text.is_empty(),
        "max.connections.per.ip=0 refuses everybody, unless max.connections.per.ip.overrides makes exceptions.",
    )?;
    require(
        config.queued_max_request_bytes() <= 0
            || config.queued_max_request_bytes() >= i64::from(config.socket_request_max_bytes()),
        "queued.max.request.bytes has no room for one request of socket.request.max.bytes",
    )
}

fn check_early_start(config: &Config) -> Checked {
    for name in config.early_start_listeners().unwrap_or_default() {
        let is_listener =
            config.listeners().iter().any(|listener| listener.name.eq_ignore_ascii_case(name))
                || config.is_controller_listener(name);
        demand(
            is_listener,
            format!("early.start.listeners names {name}, which is not a listener of this node"),
        )?;
    }
    Ok(())
}

/// Returns warnings about settings that work, but are probably a mistake.
pub(super) fn likely_mistakes(config: &Config) -> Vec<String> {
    // First the warnings that other functions find: security settings that protect nothing,
    // settings without effect here, settings that Kafka would refuse, socket buffers too small for
    // a distant link, invalid values for single listeners, and the settings of the PROXY protocol.
    let mut warnings: Vec<String> =
        secured::warnings(config).chain(idle::no_effect_warnings(config)).collect();
    warnings.extend(refused_by_kafka(config));
    warnings.extend(small_buffers(config));
    warnings.extend(idle::invalid_listener_values(config));
    warnings.extend(idle::proxy_protocol_warnings(config));

    if !config.has_authorizer() && config.super_users().next().is_some() {
        warnings.push("super.users has no effect without authorizer.class.name".to_string());
    }

    if config.is_controller()
        && config.sasl_mechanism_controller_protocol().starts_with("SCRAM")
        && config
            .security_protocol(&config.controller_listener_name())
            .is_some_and(|protocol| protocol.has_sasl())
    {
        warnings.push(
            "sasl.mechanism.controller.protocol: once all controllers have stopped, none can log in to another by \
             SCRAM, because the SCRAM users are stored in their own metadata log: use PLAIN, or certificates"
                .to_string(),
        );
    }

    // Controllers learn the ACLs from the metadata log, which they can only replicate once they
    // accept each other. Open Policy Agent does not use these ACLs, and has a warning of its own.
    let is_one_of_several_controllers =
        config.is_controller() && config.controller_quorum_voters().len() > 1;
    if config.has_authorizer()
        && !config.has_opa()
        && is_one_of_several_controllers
        && config.super_users().next().is_none()
    {
        warnings.push(
            "super.users should name the controllers' principal (User:ANONYMOUS without authentication): until they \
             know the ACLs, controllers refuse each other, and a new cluster never starts"
                .to_string(),
        );
    }

    let selector = config.replica_selector_class().filter(|class| !class.is_empty());
    if let Some(class) = selector
        && !config.has_rack_aware_selector()
    {
        // An unknown replica selector class is only a warning: the node works without it.
        warnings.push(format!("replica.selector.class has no effect: there is no class {class}"));
    }

    if !config.is_controller() && config.controller_listener_names().len() > 1 {
        warnings.push(
            "controller.listener.names has several entries: a broker uses the first".to_string(),
        );
    }

    if i64::from(config.broker_heartbeat_interval_ms()) * 2
        > i64::from(config.broker_session_timeout_ms())
    {
        warnings.push(
            "broker.heartbeat.interval.ms should be at most half of broker.session.timeout.ms"
                .to_string(),
        );
    }
    warnings
}

/// Warnings for socket buffers that limit a distant link, as those of Kafka's sample files do. A connection carries one
/// buffer for each round trip.
fn small_buffers(config: &Config) -> impl Iterator<Item = String> {
    const ENOUGH_BYTES: i32 = 1 << 20;
    let buffers = [
        ("socket.send.buffer.bytes", config.socket_send_buffer_bytes()),
        ("socket.receive.buffer.bytes", config.socket_receive_buffer_bytes()),
        ("replica.socket.receive.buffer.bytes", config.replica_socket_receive_buffer_bytes()),
    ];
    let is_small = |(key, bytes): &(&str, i32)| {
        config.is_broker()
            && config.originals().contains_key(*key)
            && (0..ENOUGH_BYTES).contains(bytes)
    };

    buffers.into_iter().filter(is_small).map(|(key, bytes)| {
        format!(
            "{key}={bytes} limits a connection with a round trip of 10 ms to about {} MB/s: remove the line, and the \
             buffer grows by itself",
            (bytes / 10_000).max(1)
        )
    })
}

/// Warnings for settings that Kafka refuses. A node works with them, so they need not stop it.
pub fn refused_by_kafka(config: &Config) -> Vec<String> {
    let mut warnings = Vec::new();
    let delay_ms = i64::from(config.connection_failed_authentication_delay_ms());
    if (0..=delay_ms).contains(&config.connections_max_idle_ms()) {
        warnings.push(
            "connections.max.idle.ms should be above connection.failed.authentication.delay.ms: a client whose login \
             fails would not be told why"
                .to_string(),
        );
    }

    let name = config.inter_broker_listener_name_text();
    if !config.is_broker() && name.is_some_and(|name| config.is_controller_listener(name)) {
        warnings.push(
            "inter.broker.listener.name is the listener of the controllers, and should be that of the brokers"
                .to_string(),
        );
    }
    warnings
}

mod idle;
mod secured;
#[cfg(test)]
mod tests;
mod tiered;
mod unknown;
