//! The first voters of a dynamic quorum (KIP-853): `7@host:9093:JEXY6aqzQY-32P5TStzaFg,…`.

use std::collections::BTreeMap;

use super::Failure;
use vltava_config::Config;
use vltava_protocol::java;
use vltava_protocol::types::{NodeId, Uuid};
use vltava_protocol::wire::stored::raft::{Endpoint, KRaftVersionFeature, Voter, VotersRecord};

/// One of the first voters of a quorum.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct InitialVoter {
    pub id: NodeId,
    /// The id of the voter's metadata log directory.
    pub directory_id: Uuid,
    /// The host of the voter's controller listener.
    pub host: String,
    /// The port of the voter's controller listener.
    pub port: u16,
}

/// Parses the argument of `--initial-controllers`. Returns the voters in the order of their node
/// ids.
pub fn parse(text: &str) -> Result<Vec<InitialVoter>, Failure> {
    if text.trim().is_empty() {
        return Err(Failure::new("No voters given."));
    }
    let mut voters = BTreeMap::new();
    for part in java::tokens(text.trim(), ',') {
        let voter = parse_voter(part)?;
        let id = voter.id;
        if voters.insert(id, voter).is_some() {
            return Err(Failure::new(format!("Node id {id} was specified more than once.")));
        }
    }
    Ok(voters.into_values().collect())
}

/// Parses `id@host:port:directory`. It goes field by field, to give Kafka's error message for each
/// missing one.
fn parse_voter(text: &str) -> Result<InitialVoter, Failure> {
    let (id, rest) = text
        .trim()
        .split_once('@')
        .ok_or_else(|| Failure::new("No @ found in dynamic voter string."))?;
    let id: NodeId = id.parse().map_err(|_| Failure::new("A voter's node id is not a number."))?;
    if id < 0 {
        return Err(Failure::new(format!("The voter's node id {id} is negative.")));
    }

    // A prefix such as `CONTROLLER://` is ignored.
    let rest = rest.split_once("://").map_or(rest, |(_, address)| address);
    let (host, rest) = match rest.strip_prefix('[') {
        Some(rest) => rest
            .split_once(']')
            .ok_or_else(|| Failure::new("A voter's IPv6 address lacks its closing bracket."))?,
        None => rest.split_at(rest.find(':').unwrap_or(rest.len())),
    };
    let rest = rest
        .strip_prefix(':')
        .ok_or_else(|| Failure::new("No colon following hostname could be found."))?;

    let (port, directory) = rest
        .split_once(':')
        .ok_or_else(|| Failure::new("No colon following port could be found."))?;
    // The port is parsed as a wide number first, so that one out of range gets its own message.
    let port: i64 = port.parse().map_err(|_| Failure::new("A voter's port is not a number."))?;
    let port = u16::try_from(port)
        .map_err(|_| Failure::new(format!("Invalid port {port} in dynamic voter string.")))?;
    let directory_id =
        directory.parse().map_err(|_| Failure::new("A voter's directory id is not valid."))?;
    Ok(InitialVoter { id, directory_id, host: host.to_owned(), port })
}

/// The only voter of `--standalone`: this node, in a directory with a new id.
pub fn standalone(config: &Config) -> Result<Vec<InitialVoter>, Failure> {
    if !config.is_controller() {
        return Err(Failure::Terse(
            "--standalone is for controllers, and this node is not one.".into(),
        ));
    }
    let Some(listener) = config.advertised_controller_listeners().next() else {
        return Err(Failure::new("No controller listeners found."));
    };
    let host = if listener.host.is_empty() { "localhost" } else { &listener.host };
    let id = config.node_id();
    let directory_id = Uuid::random();
    Ok(vec![InitialVoter { id, directory_id, host: host.to_owned(), port: listener.port }])
}

/// The record of the voters in the quorum's log; `listener` is the name of their controller listeners.
pub(crate) fn record(voters: &[InitialVoter], listener: &str) -> VotersRecord {
    let voters = voters.iter().map(|voter| Voter {
        voter_id: voter.id,
        voter_directory_id: voter.directory_id,
        endpoints: vec![Endpoint {
            name: listener.to_owned(),
            host: voter.host.clone(),
            port: voter.port,
            ..Default::default()
        }],
        kraft_version_feature: KRaftVersionFeature {
            max_supported_version: 1,
            ..Default::default()
        },
        ..Default::default()
    });
    VotersRecord { voters: voters.collect(), ..Default::default() }
}
