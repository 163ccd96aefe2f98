//! `kafka-metadata-quorum`: describes the voters and observers of the metadata quorum, and changes the voters, with
//! Kafka's options, output and exit codes.

use std::path::Path;
use std::time::Duration;

use vltava_client::Cluster;
use vltava_client::admin::quorum;
use vltava_log::files::disk::Disk;
use vltava_log::meta_properties::MetaProperties;
use vltava_protocol::clock::Clock;
use vltava_protocol::java;
use vltava_protocol::types::{Address, Millis, NodeId, Uuid, host_port, list_items};
use vltava_protocol::wire::messages::add_raft_voter::{AddRaftVoterRequest, Listener};
use vltava_protocol::wire::messages::describe_quorum::{
    DescribeQuorumResponse, PartitionDataResponse, ReplicaState,
};
use vltava_protocol::wire::messages::remove_raft_voter::RemoveRaftVoterRequest;
use vltava_protocol::wire::messages::unregister_controller::UnregisterControllerRequest;
use vltava_runtime::host_name::host_name;
use vltava_tools::argparse::Parsed;
use vltava_tools::help::commands::metadata::METADATA_QUORUM as TOOL;
use vltava_tools::options::Exception;
use vltava_tools::say;
use vltava_tools::tool::{self, Properties, property};

/// Runs the tool and returns the exit code.
pub(crate) fn run(args: &[String]) -> i32 {
    let parsed = TOOL.parse(args).and_then(|parsed| {
        let id = TOOL.number::<NodeId>(&parsed, "controller-id")?;
        Ok((parsed, id.unwrap_or_default()))
    });
    match parsed {
        Ok((parsed, id)) => match execute(&parsed, id) {
            Ok(()) => 0,
            Err(thrown) => thrown.report(),
        },
        Err(stop) => stop.report(1),
    }
}

/// Runs the subcommand. `id` is the controller to remove.
fn execute(parsed: &Parsed, id: NodeId) -> Result<(), Exception> {
    let file = parsed.value("command-config");
    if let Some(path) = file.filter(|path| !Path::new(path).exists()) {
        return Err(Exception::plain(format!("Properties file {path} does not exists!")));
    }
    let mut cluster = tool::cluster_of(parsed, file)?;
    match parsed.command {
        "describe" => tool::run(describe(&mut cluster, parsed)),
        "remove-controller" => tool::run(remove(&mut cluster, parsed, id)),
        _ => {
            let Some(path) = file else {
                return Err(Exception::plain(
                    "add-controller needs the new controller's configuration as --command-config.",
                ));
            };
            let properties = tool::read_properties(path)?;
            tool::run(add(&mut cluster, &properties, parsed.has("dry-run")))
        }
    }
}

/// Prints the state of the quorum with `--status`, or that of each replica with `--replication`.
async fn describe(cluster: &mut Cluster, parsed: &Parsed) -> Result<(), Exception> {
    let human = parsed.has("human-readable");
    match (parsed.has("status"), parsed.has("replication")) {
        (true, true) => {
            return Err(Exception::plain("--status and --replication exclude each other"));
        }
        (false, false) => {
            return Err(Exception::plain("describe needs --status or --replication"));
        }
        (true, _) if human => {
            return Err(Exception::plain("--human-readable needs --replication"));
        }
        _ => {}
    }

    // The response has a single partition: that of the metadata log.
    let mut answer = cluster.call(&quorum::request()).await?;
    let partition =
        answer.topics.first_mut().and_then(|topic| topic.partitions.pop()).unwrap_or_default();
    if parsed.has("status") {
        // DescribeQuorum lacks the cluster's id, so get that by DescribeCluster.
        let described = cluster.describe(parsed.has("bootstrap-controller"), false).await?;
        say(&status(&described.cluster_id, &answer, &partition));
    } else {
        let now = human.then(|| Clock::System.now());
        say(&replication(&partition, now));
    }
    Ok(())
}

/// The output of `describe --status`. The maximum lags are those of the voter with the shortest
/// log.
fn status(
    cluster_id: &str,
    answer: &DescribeQuorumResponse,
    partition: &PartitionDataResponse,
) -> String {
    let leader = partition
        .current_voters
        .iter()
        .find(|voter| voter.replica_id == partition.leader_id)
        .cloned()
        .unwrap_or_default();
    let slowest =
        partition.current_voters.iter().min_by_key(|voter| voter.log_end_offset).unwrap_or(&leader);
    let lag_ms = match (leader.last_caught_up_timestamp, slowest.last_caught_up_timestamp) {
        _ if slowest.replica_id == leader.replica_id => 0,
        // The leader has a time, but the slowest voter has never caught up (-1). Its lag in time is
        // then unknown, which is printed as -1.
        (1.., -1) => -1,
        (leader, slowest) => leader - slowest,
    };

    let shown = |replicas: &[ReplicaState]| {
        let shown: Vec<_> = replicas.iter().map(|replica| replica_text(answer, replica)).collect();
        shown.join(", ")
    };
    [
        ("ClusterId", cluster_id.to_owned()),
        ("LeaderId", partition.leader_id.to_string()),
        ("LeaderEpoch", partition.leader_epoch.to_string()),
        ("HighWatermark", partition.high_watermark.to_string()),
        ("MaxFollowerLag", (leader.log_end_offset - slowest.log_end_offset).to_string()),
        ("MaxFollowerLagTimeMs", lag_ms.to_string()),
        ("CurrentVoters", format!("[{}]", shown(&partition.current_voters))),
        ("CurrentObservers", format!("[{}]", shown(&partition.observers))),
    ]
    .map(|(name, value)| format!("{:<24}{value}\n", format!("{name}:")))
    .concat()
}

/// A replica as Kafka's tool prints it, with its directory id and its endpoints if it has any.
fn replica_text(answer: &DescribeQuorumResponse, replica: &ReplicaState) -> String {
    let mut parts = vec![format!("\"id\": {}", replica.replica_id)];
    if !replica.replica_directory_id.is_zero() {
        parts.push(format!("\"directoryId\": \"{}\"", replica.replica_directory_id));
    }
    let node = answer.nodes.iter().find(|node| node.node_id == replica.replica_id);
    let endpoints = node.map(|node| node.listeners.as_slice()).unwrap_or_default();
    if !endpoints.is_empty() {
        let endpoints = endpoints
            .iter()
            .map(|listener| format!("\"{}\"", uri(&listener.name, &listener.host, listener.port)));
        parts.push(format!("\"endpoints\": [{}]", endpoints.collect::<Vec<_>>().join(", ")));
    }
    format!("{{{}}}", parts.join(", "))
}

fn uri(name: &str, host: &str, port: u16) -> String {
    format!("{name}://{}", host_port(host, port))
}

/// A table of the leader, the other voters and the observers. With `now`, times are printed as ages.
fn replication(partition: &PartitionDataResponse, now: Option<Millis>) -> String {
    let is_leader = |replica: &&ReplicaState| replica.replica_id == partition.leader_id;
    let voters = || partition.current_voters.iter();
    let leader_end = voters().find(is_leader).map_or(0, |leader| leader.log_end_offset);
    // The time -1 means never.
    let time = |time: Millis| match (now, time) {
        (_, -1) | (None, _) => time.to_string(),
        (Some(now), time) => format!("{} ms ago", now - time),
    };
    let row = |replica: &ReplicaState, status: &str| {
        vec![
            replica.replica_id.to_string(),
            replica.replica_directory_id.to_string(),
            replica.log_end_offset.to_string(),
            (leader_end - replica.log_end_offset).to_string(),
            time(replica.last_fetch_timestamp),
            time(replica.last_caught_up_timestamp),
            status.to_owned(),
        ]
    };

    let headers = [
        "NodeId",
        "DirectoryId",
        "LogEndOffset",
        "Lag",
        "LastFetchTimestamp",
        "LastCaughtUpTimestamp",
        "Status",
    ];
    let leaders = voters().filter(is_leader).map(|replica| row(replica, "Leader"));
    let followers =
        voters().filter(|replica| !is_leader(replica)).map(|replica| row(replica, "Follower"));
    let observers = partition.observers.iter().map(|replica| row(replica, "Observer"));
    tool::table(&headers, &leaders.chain(followers).chain(observers).collect::<Vec<_>>())
}

/// Removes the controller `id` from the voters, and with `--unregister` also its registration.
async fn remove(cluster: &mut Cluster, parsed: &Parsed, id: NodeId) -> Result<(), Exception> {
    if id < 0 {
        return Err(Exception::plain(format!("Invalid negative --controller-id: {id}")));
    }

    let directory = directory(parsed.value("controller-directory-id").unwrap_or_default())?;
    let name = format!("KRaft controller {id} with directory id {directory}");
    if parsed.has("dry-run") {
        // The closure gives the reason for which the real command would be refused.
        warn_of_refusal(cluster, |voters| {
            let is_voter = voters
                .iter()
                .any(|voter| voter.replica_id == id && voter.replica_directory_id == directory);
            if !is_voter {
                Some("no voter has this id and directory id")
            } else if voters.len() == 1 {
                Some("it is the last voter")
            } else {
                None
            }
        })
        .await;
        say(&format!("DRY RUN of removing {name}\n"));
        if parsed.has("unregister") {
            say(&format!("DRY RUN of unregistering KRaft controller {id}\n"));
        }
        return Ok(());
    }

    let request = RemoveRaftVoterRequest {
        cluster_id: None,
        voter_id: id,
        voter_directory_id: directory,
        ..Default::default()
    };
    cluster.call(&request).await.map_err(Exception::from)?;
    say(&format!("Removed {name}\n"));
    if parsed.has("unregister") { unregister(cluster, id).await } else { Ok(()) }
}

/// Warns in a dry run if the real run would fail. `refusal` gives the reason, from the current
/// voters. Scripts rely on the output and the exit code of a dry run, so this changes neither.
async fn warn_of_refusal(
    cluster: &mut Cluster,
    refusal: impl Fn(&[ReplicaState]) -> Option<&'static str>,
) {
    let asked = tokio::time::timeout(Duration::from_secs(5), quorum::describe(cluster)).await;
    let Ok(Ok(quorum)) = asked else {
        return vltava_tools::output::remark(
            "The quorum cannot be described, so the change is not checked.",
        );
    };
    let voters = quorum.current_voters;
    let is_static = voters.iter().all(|voter| voter.replica_directory_id == Uuid::ZERO);
    let why =
        if is_static { Some("the quorum is static (kraft.version=0)") } else { refusal(&voters) };
    if let Some(why) = why {
        vltava_tools::output::remark(&format!("The real run would fail: {why}."));
    }
}

async fn unregister(cluster: &mut Cluster, controller_id: NodeId) -> Result<(), Exception> {
    let request = UnregisterControllerRequest { controller_id, ..Default::default() };
    cluster.call(&request).await.map_err(|error| {
        Exception::plain(format!(
            "Controller {controller_id} is still registered: {}. Try again with `vltava cluster \
             unregister-controller --id {controller_id}`.",
            Exception::from(error).message
        ))
    })?;
    say(&format!("Unregistered KRaft controller {controller_id}\n"));
    Ok(())
}

fn directory(text: &str) -> Result<Uuid, Exception> {
    text.parse().map_err(|_| {
        let bytes = text.trim_end_matches('=').len() * 3 / 4;
        Exception::plain(format!(
            "--controller-directory-id needs 16 bytes in base64, and `{text}` has {bytes}"
        ))
    })
}

/// Adds the controller that `properties` configure to the voters. A dry run only prints what would
/// be added, and warns if the quorum would refuse it.
async fn add(
    cluster: &mut Cluster,
    properties: &Properties,
    dry_run: bool,
) -> Result<(), Exception> {
    let id = controller_id(properties)?;
    let directory = metadata_directory_id(properties)?;
    let listeners = controller_listeners(properties)?;
    let endpoints: Vec<_> = listeners
        .iter()
        .map(|listener| uri(&listener.name, &listener.host, listener.port))
        .collect();

    if dry_run {
        warn_of_refusal(cluster, |voters| {
            voters
                .iter()
                .any(|voter| voter.replica_id == id)
                .then_some("a voter has this id already")
        })
        .await;
    } else {
        let request = AddRaftVoterRequest {
            cluster_id: None,
            timeout_ms: 30_000,
            voter_id: id,
            voter_directory_id: directory,
            listeners,
            ..Default::default()
        };
        cluster.call(&request).await.map_err(Exception::from)?;
    }

    let added = if dry_run { "DRY RUN of adding" } else { "Added" };
    let endpoints = endpoints.join(", ");
    say(&format!(
        "{added} controller {id} with directory id {directory} and endpoints: {endpoints}\n"
    ));
    Ok(())
}

const CONFIG_HINT: &str = "Is this a valid controller configuration file?";

fn controller_id(properties: &Properties) -> Result<NodeId, Exception> {
    let roles = property(properties, "process.roles").unwrap_or_default();
    if !list_items(roles).any(|role| role == "controller") {
        return Err(Exception::plain(format!("process.roles lacks 'controller'. {CONFIG_HINT}")));
    }
    let Some(text) = property(properties, "node.id") else {
        return Err(Exception::plain(format!(
            "node.id not found in configuration file. {CONFIG_HINT}"
        )));
    };
    let id =
        java::parse_integer::<NodeId>(text.trim()).ok_or_else(|| Exception::not_a_number(text))?;
    match id {
        0.. => Ok(id),
        _ => Err(Exception::plain(format!(
            "node.id was negative in configuration file. {CONFIG_HINT}"
        ))),
    }
}

/// Reads the directory id from the `meta.properties` in the controller's metadata directory.
fn metadata_directory_id(properties: &Properties) -> Result<Uuid, Exception> {
    let first = ["metadata.log.dir", "log.dirs", "log.dir"]
        .iter()
        .find_map(|name| property(properties, name))
        .and_then(|dirs| list_items(dirs).next());
    let Some(path) = first else {
        return Err(Exception::plain(format!(
            "Neither metadata.log.dir nor log.dirs were found. {CONFIG_HINT}"
        )));
    };
    let meta = MetaProperties::read(&Disk, Path::new(path))
        .map_err(|error| {
            Exception::plain(format!("Unable to read meta.properties from {path}: {error}"))
        })?
        .ok_or_else(|| Exception::plain(format!("Unable to read meta.properties from {path}")))?;
    meta.directory_id.ok_or_else(|| Exception::plain(format!("No directory id found in {path}")))
}

/// Returns the address of each listener in `controller.listener.names`: the advertised one, or else
/// the one that it binds to.
fn controller_listeners(properties: &Properties) -> Result<Vec<Listener>, Exception> {
    let Some(names) = property(properties, "controller.listener.names") else {
        return Err(Exception::plain(format!(
            "controller.listener.names was not found. {CONFIG_HINT}"
        )));
    };

    let mut listeners = Vec::new();
    for name in java::split(names, ',').into_iter().map(str::trim) {
        let listener = find_listener(properties, "advertised.listeners", name)
            .or_else(|| find_listener(properties, "listeners", name));
        let Some(listener) = listener else {
            return Err(Exception::plain(format!(
                "Cannot find information about controller listener name: {name}"
            )));
        };
        listeners.push(listener);
    }
    Ok(listeners)
}

/// Finds the listener `name` in the property `key`. An empty host stands for this machine's name.
fn find_listener(properties: &Properties, key: &str, name: &str) -> Option<Listener> {
    let mut listed = list_items(property(properties, key)?).filter_map(Address::parse_listener);
    let Address { host, port, .. } =
        listed.find(|address| address.protocol.eq_ignore_ascii_case(name))?;
    let host = if host.is_empty() { host_name() } else { host };
    Some(Listener { name: name.to_owned(), host: host.to_owned(), port, ..Default::default() })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn partition() -> PartitionDataResponse {
        let replica = |replica_id, log_end_offset, last_caught_up_timestamp| ReplicaState {
            replica_id,
            log_end_offset,
            last_fetch_timestamp: 90,
            last_caught_up_timestamp,
            ..Default::default()
        };
        PartitionDataResponse {
            leader_id: 2,
            current_voters: vec![replica(1, 7, 60), replica(2, 10, 90)],
            ..Default::default()
        }
    }

    #[test]
    fn the_leader_comes_first() {
        let table = replication(&partition(), Some(100));
        let lines: Vec<_> = table.lines().collect();
        assert!(
            lines[1].starts_with("2     \tAAAAAAAAAAAAAAAAAAAAAA\t10          \t0  \t10 ms ago")
        );
        assert!(lines[2].contains("\t3  \t10 ms ago         \t40 ms ago            \tFollower\t"));
    }

    #[test]
    fn the_status_shows_the_largest_lag_of_followers() {
        let text = status("id", &DescribeQuorumResponse::default(), &partition());
        assert!(text.contains("MaxFollowerLag:         3\nMaxFollowerLagTimeMs:   30\n"));
        assert!(text.contains("CurrentVoters:          [{\"id\": 1}, {\"id\": 2}]\n"));
    }

    #[test]
    fn a_controllers_configuration_is_read() {
        let listed = |text: &str| tool::properties_in(&text.split(' ').collect::<Vec<_>>());
        let why = controller_id(&listed("process.roles=broker")).expect_err("no controller");
        assert!(why.message.starts_with("process.roles lacks 'controller'"));
        let properties = listed(
            "process.roles=broker,controller node.id=3 controller.listener.names=C listeners=P://:1,C://h:2",
        );
        assert_eq!(controller_id(&properties), Ok(3));
        let listeners = controller_listeners(&properties).expect("there is one");
        assert_eq!(uri(&listeners[0].name, &listeners[0].host, listeners[0].port), "C://h:2");
    }
}
