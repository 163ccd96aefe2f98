//! Asks a node about its membership: whether its disk is empty, which cluster it is in, and whether it is stopping.
//!
//! Question and answer are a tagged field of DescribeCluster, the answer with lines of `KEY=VALUE`. Kafka's nodes skip
//! the field, and count as serving.

use crate::{ClientError, Pool};
use vltava_protocol::extensions::tag;
use vltava_protocol::types::{NodeId, Uuid, host_port};
use vltava_protocol::wire::api_key::ListenerKind;
use vltava_protocol::wire::codec::UnknownTags;
use vltava_protocol::wire::messages::describe_cluster::DescribeClusterRequest;

/// A controller whose disk is empty.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Empty {
    /// `node.id`.
    pub node_id: NodeId,
    /// The id that its metadata directory will have.
    pub directory_id: Uuid,
    /// The address of the only controller that it lets begin a cluster with that directory.
    pub founder: String,
}

/// The stage of a node between its first start and its stop.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum Stage {
    /// Its disk is empty, and it knows of no cluster that it could join.
    Empty(Empty),
    /// Its disk is empty, but it may be about to join a cluster.
    Formatting,
    /// It is in a cluster, and was not told to stop.
    #[default]
    Serving,
    /// It was told to stop, and waits until that is safe.
    Waiting,
    /// It stops next, unless another node claims the same.
    Claiming,
    /// It is stopping.
    Leaving,
}

/// The stages without values, by their names in an answer.
const STAGES: [(&str, Stage); 5] = [
    ("formatting", Stage::Formatting),
    ("serving", Stage::Serving),
    ("waiting", Stage::Waiting),
    ("claiming", Stage::Claiming),
    ("leaving", Stage::Leaving),
];

/// A node's report on itself.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Report {
    /// The node's stage.
    pub stage: Stage,
    /// Whether the node is, or hears, the leader of the metadata quorum.
    pub has_leader: bool,
    /// Whether the node is on its way to become a voter.
    pub is_joining: bool,
    /// Whether its cluster has no topics, while a node with other metadata treats it as its
    /// controller.
    pub is_disputed: bool,
    /// The voters that a controller knows, in the format of `--initial-controllers`.
    pub voters: String,
}

impl Report {
    /// Adds the report to the tagged fields of a response.
    pub fn attach(&self, tags: &mut UnknownTags) {
        let Self { stage, has_leader, is_joining, is_disputed, voters } = self;
        let stage = match stage {
            Stage::Empty(Empty { node_id, directory_id, founder }) => {
                format!("empty\nnode={node_id}\ndirectory={directory_id}\nfounder={founder}")
            }
            _ => {
                STAGES.iter().filter(|(_, listed)| listed == stage).map(|(name, _)| *name).collect()
            }
        };
        let text = format!(
            "stage={stage}\nleader={has_leader}\njoining={is_joining}\ndisputed={is_disputed}\nvoters={voters}"
        );
        tags.push(tag::MEMBERSHIP, text.as_bytes());
    }

    fn decode(bytes: &[u8]) -> Option<Self> {
        let text = std::str::from_utf8(bytes).ok()?;
        let value =
            |key: &str| text.lines().find_map(|line| line.strip_prefix(key)?.strip_prefix('='));
        let stage = match value("stage")? {
            "empty" => Stage::Empty(Empty {
                node_id: value("node")?.parse().ok().filter(|id| *id >= 0)?,
                directory_id: value("directory")?.parse().ok().filter(|id| *id != Uuid::ZERO)?,
                founder: value("founder")?.to_owned(),
            }),
            name => STAGES.into_iter().find(|(known, _)| *known == name)?.1,
        };

        Some(Self {
            stage,
            has_leader: value("leader")?.parse().ok()?,
            is_joining: value("joining")?.parse().ok()?,
            is_disputed: value("disputed") == Some("true"),
            voters: value("voters")?.to_owned(),
        })
    }
}

/// A node's answer.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Answer {
    /// The id of its cluster; empty if it has none.
    pub cluster_id: String,
    /// The addresses of the registered nodes of the listener's kind.
    pub addresses: Vec<String>,
    /// Its report on itself.
    pub report: Report,
}

/// Asks a node about its membership. `address` is that of one of its listeners, of the given
/// `kind`.
pub async fn ask(pool: &Pool, address: &str, kind: ListenerKind) -> Result<Answer, ClientError> {
    // In DescribeCluster, 1 asks for the brokers and 2 for the controllers.
    let endpoint_type = if kind == ListenerKind::Controller { 2 } else { 1 };
    let mut request = DescribeClusterRequest { endpoint_type, ..Default::default() };
    request.unknown_tags.push(tag::MEMBERSHIP, &[]);
    let response = pool.ask(address, &request).await?;
    ClientError::check(response.error_code, response.error_message)?;

    let report = match response.unknown_tags.get(tag::MEMBERSHIP) {
        Some(bytes) => Report::decode(bytes),
        // The field is missing, so this node runs Kafka. It counts as serving.
        None => Some(Report { has_leader: response.controller_id >= 0, ..Report::default() }),
    };

    // The cluster id may be written to `meta.properties`, so it must be safe for that format.
    let id = response.cluster_id;
    let is_id_safe = id.len() <= 255 && !id.contains(|c: char| c.is_control() || c == '\\');
    let report = match report {
        Some(report) if is_id_safe => report,
        _ => {
            return Err(ClientError::Protocol(format!(
                "{address} has answered the question about its cluster membership in an \
                 unknown format"
            )));
        }
    };

    let addresses = response.brokers.iter().map(|node| host_port(&node.host, node.port));
    Ok(Answer { cluster_id: id, addresses: addresses.collect(), report })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reports_are_read_back_and_broken_ones_are_refused() {
        let empty = Empty { node_id: 3, directory_id: Uuid::random(), founder: "[::1]:1".into() };
        for stage in STAGES.map(|(_, stage)| stage).into_iter().chain([Stage::Empty(empty)]) {
            let report = Report { stage, has_leader: true, ..Report::default() };
            let mut tags = UnknownTags::default();
            report.attach(&mut tags);
            let bytes = tags.get(tag::MEMBERSHIP).expect("it is attached");
            assert_eq!(Report::decode(bytes), Some(report));
            assert!((0..bytes.len()).all(|end| Report::decode(&bytes[..end]).is_none()));
        }
    }
}
