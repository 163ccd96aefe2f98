//! The cluster of `vltava dev --test`, which an application's tests control by commands such as `kill 2`.
//! Starts it, new or as a copy of a saved one, and runs each command until it has taken effect.

use std::path::Path;
use std::time::Duration;

use serde_json::{Value, json};

use super::command::Command;
use super::directory::Directory;
use super::faults::Faults;
use super::process::{Node, State};
use super::saved::{Saved, opening};
use super::settings::{self, Plan, Ports};
use super::{Options, PROTOCOL, access, refuse, topics, until};
use crate::cli::dev_cluster::CONTROLLERS_MAX;
use vltava_protocol::error::Error;
use vltava_protocol::types::NodeId;
use vltava_protocol::wire::messages::metadata::{MetadataResponse, MetadataResponsePartition};

/// How long to wait for one node to serve before checking that all nodes still run. The node may be
/// waiting for another that has ended.
const SERVE_CHECK: Duration = Duration::from_millis(200);

/// A running test cluster.
///
/// `nodes` comes before `directory`, so that it is dropped first: the removal of the directory waits
/// for the nodes to end.
pub(super) struct TestCluster {
    nodes: Vec<Node>,
    directory: Directory,
    identity: Saved,
    registry: Option<String>,
    advertised_registry: Option<String>,
    faults: Faults,
    _ports: Ports,
}

impl TestCluster {
    /// Starts all nodes, and waits until they serve.
    pub(super) async fn start(options: &Options) -> Result<Self, Error> {
        // The cluster's id and its number of nodes, from the saved cluster or new.
        let identity = match &options.from {
            Some(dir) => Saved::read(dir)?,
            None => Saved::new(options.nodes.unwrap_or(1)),
        };
        if options.nodes.is_some_and(|nodes| nodes != identity.nodes) {
            let saved = identity.nodes;
            return refuse(format!(
                "the cluster was saved with --nodes {saved}; leave --nodes out"
            ));
        }

        let directory = Directory::create()?;
        let Plan { nodes, registry, advertised_registry, ports } =
            settings::plan(options, identity.nodes, directory.path())?;
        if let Some(dir) = &options.from {
            // Copy the saved data.
            identity.load(dir, directory.path())?;
        }
        let nodes = (1..)
            .zip(nodes)
            .map(|(id, plan)| Node::new(id, plan, &directory, options.log))
            .collect();
        let faults = Faults::new(directory.path());
        let mut cluster = Self {
            nodes,
            directory,
            identity,
            registry,
            advertised_registry,
            faults,
            // The reserved ports are only held, so that no other test takes those of a node that
            // is starting or down.
            _ports: ports,
        };

        cluster.start_all().await?;
        if options.from.is_some() {
            // End the sessions and transactions of the original's clients, once all partitions serve.
            opening::open(&mut cluster.nodes).await?;
            // Wait for the followers of the partitions that have just got a leader.
            cluster.await_stable().await?;
        }
        for user in &options.users {
            access::create_user(&cluster.nodes, user).await?;
        }
        Ok(cluster)
    }

    /// Returns the fields of the first line of output, which tells the test where the cluster is.
    pub(super) fn description(&self) -> Value {
        let addresses: Vec<_> = self.nodes.iter().map(|node| &*node.plan.address).collect();
        let advertised: Option<Vec<_>> =
            self.nodes.iter().map(|node| node.plan.advertised.as_deref()).collect();
        json!({
            "protocol": PROTOCOL,
            "version": env!("CARGO_PKG_VERSION"),
            "bootstrap_servers": addresses.join(","),
            "cluster_id": self.identity.cluster_id,
            "schema_registry": self.registry,
            "advertised_servers": advertised.map(|servers| servers.join(",")),
            "advertised_schema_registry": self.advertised_registry,
            "directory": self.directory.path(),
            "nodes": self.node_list(),
        })
    }

    fn node_list(&self) -> Vec<Value> {
        self.nodes.iter().map(Node::description).collect()
    }

    /// Runs a command until it has taken effect, and returns the fields of its answer. The commands
    /// about nodes answer with the list of nodes.
    pub(super) async fn execute(&mut self, command: Command) -> Result<Value, Error> {
        // First notice the nodes whose processes have ended meanwhile.
        self.nodes.iter_mut().for_each(Node::refresh);

        match command {
            Command::Nodes => {}
            Command::Kill(id) => find(&mut self.nodes, id)?.kill()?,
            Command::Stop(id) => {
                let node = find(&mut self.nodes, id)?;
                node.begin_stop()?;
                node.await_end().await?;
            }
            Command::Pause(id) => find(&mut self.nodes, id)?.pause().await?,
            Command::Resume(id) => {
                find(&mut self.nodes, id)?.resume()?;
                self.await_stable().await?;
            }
            Command::Start(id) => {
                find(&mut self.nodes, id)?.start(&self.directory, &self.identity.cluster_id)?;
                self.await_stable().await?;
            }
            Command::Fail(rule) => {
                // A rule makes requests fail on purpose. A partition that it names must exist.
                if let Some(partition) = rule.place()
                    && self.has_quorum()
                {
                    topics::check_partition(&self.nodes, &partition).await?;
                }
                return self.faults.add(&rule);
            }
            Command::ListRules => return self.faults.list(),
            Command::UnusedRules => return Ok(json!({ "unused": self.faults.unused()? })),
            Command::RemoveRules => return self.faults.clear().map(empty_answer),
            Command::Topic(topic) => {
                return topics::create(self.nodes_with_quorum()?, *topic).await.map(empty_answer);
            }
            Command::Leader(partition) => {
                return Ok(
                    json!({ "leader": topics::leader(self.nodes_with_quorum()?, &partition).await? }),
                );
            }
            Command::Lead(partition, id) => {
                find(&mut self.nodes, id)?.require(&[State::Running])?;
                return topics::lead(self.nodes_with_quorum()?, &partition, id)
                    .await
                    .map(empty_answer);
            }
            // The coordinator expires the group or the transaction. The nodes are asked in turn
            // until one has done it.
            Command::ExpireGroup(name) => {
                return self.ask_any(&["group", &name]).await.map(empty_answer);
            }
            Command::ExpireTransaction(id) => {
                return self.ask_any(&["transaction", &id]).await.map(empty_answer);
            }
            Command::ExpireTopic(name, time) => {
                return topics::expire(self.nodes_with_quorum()?, &name, &time)
                    .await
                    .map(empty_answer);
            }
            Command::Save(dir) => return self.save(&dir).await.map(empty_answer),
        }
        Ok(json!({ "nodes": self.node_list() }))
    }

    async fn start_all(&mut self) -> Result<(), Error> {
        // The first node is the last to start, so that the others can vote when it stands for election.
        for node in self.nodes.iter_mut().rev() {
            node.start(&self.directory, &self.identity.cluster_id)?;
        }
        self.await_stable().await
    }

    fn controllers(&self) -> &[Node] {
        &self.nodes[..self.nodes.len().min(CONTROLLERS_MAX.into())]
    }

    fn has_quorum(&self) -> bool {
        let controllers = self.controllers();
        controllers.iter().filter(|node| node.is_running()).count() * 2 > controllers.len()
    }

    /// All nodes, if enough of them run to change the cluster's metadata.
    fn nodes_with_quorum(&mut self) -> Result<&mut [Node], Error> {
        if self.has_quorum() {
            return Ok(&mut self.nodes);
        }
        match self.controllers().len() {
            1 => refuse("node 1 does not run; start or resume it first"),
            count => refuse(format!(
                "the cluster has no quorum; two of the nodes 1 to {count} must run for this command"
            )),
        }
    }

    /// Waits until the running nodes serve, know each other, and have their replicas in sync.
    /// Without a quorum that cannot happen, so this returns at once. The later command that restores
    /// the quorum then waits for all nodes.
    async fn await_stable(&mut self) -> Result<(), Error> {
        if !self.has_quorum() {
            return Ok(());
        }

        let running: Vec<_> =
            self.nodes.iter().filter(|node| node.is_running()).map(|node| node.id).collect();
        // First, each node must serve, which it shows by answering the question "serve". The wait
        // for that is cut short from time to time, to notice a node that died. `until` repeats its
        // closure as long as that returns `Ok(None)`, as it does here after a timeout.
        for &id in &running {
            until(async || {
                self.check_alive(&running)?;
                let serving = find(&mut self.nodes, id)?.ask(&["serve"]);
                tokio::time::timeout(SERVE_CHECK, serving).await.ok().transpose()
            })
            .await?;
        }

        // Then each node's metadata must show all running nodes, with their replicas in sync.
        for &id in &running {
            until(async || {
                self.check_alive(&running)?;
                let allows_creation = false;
                let metadata =
                    find(&mut self.nodes, id)?.client().metadata(None, allows_creation).await;
                Ok(metadata.is_ok_and(|metadata| is_stable(&metadata, &running)).then_some(()))
            })
            .await?;
        }
        Ok(())
    }

    /// Fails if any of the nodes `ids` does not run.
    fn check_alive(&mut self, ids: &[NodeId]) -> Result<(), Error> {
        self.nodes.iter_mut().for_each(Node::refresh);
        let ended = self.nodes.iter().find(|node| ids.contains(&node.id) && !node.is_running());
        ended.map_or(Ok(()), Node::ended)
    }

    /// Asks the running nodes in turn until one has done the work: the coordinator, which may be moving.
    async fn ask_any(&mut self, words: &[&str]) -> Result<(), Error> {
        let nodes = self.nodes_with_quorum()?;
        until(async || {
            for node in nodes.iter_mut().filter(|node| node.is_running()) {
                if node.ask(words).await? {
                    return Ok(Some(()));
                }
            }
            Ok(None)
        })
        .await
    }

    /// Stops all nodes, copies their data to `target`, and starts them again.
    async fn save(&mut self, target: &Path) -> Result<(), Error> {
        self.nodes.iter().try_for_each(|node| node.require(&[State::Running]))?;
        self.directory.prepare_copy(target)?;

        // Fence all brokers while there is still a quorum. If the saved metadata showed a broker as a
        // leader, the followers in a copy would fetch from its old port, where this cluster may still
        // be running.
        for node in &mut self.nodes {
            until(async || Ok(node.ask(&["fence"]).await?.then_some(()))).await?;
        }

        self.nodes.iter_mut().try_for_each(Node::begin_stop)?;
        for node in &mut self.nodes {
            node.await_end().await?;
        }
        let copied = self.identity.save(self.directory.path(), target);
        self.start_all().await.and(copied)
    }
}

/// The answer to a command that has nothing to report.
fn empty_answer((): ()) -> Value {
    json!({})
}

fn find(nodes: &mut [Node], id: NodeId) -> Result<&mut Node, Error> {
    let existing = if nodes.len() == 1 {
        "only node 1".to_owned()
    } else {
        format!("nodes 1 to {}", nodes.len())
    };
    let node = nodes.iter_mut().find(|node| node.id == id);
    node.ok_or_else(|| Error::Config(format!("there is no node {id}; the cluster has {existing}")))
}

/// Whether `metadata` lists all `running` brokers, and each partition is stable.
fn is_stable(metadata: &MetadataResponse, running: &[NodeId]) -> bool {
    running.iter().all(|id| metadata.brokers.iter().any(|broker| broker.node_id == *id))
        && metadata
            .topics
            .iter()
            .flat_map(|topic| &topic.partitions)
            .all(|partition| is_partition_stable(partition, running))
}

/// Whether there is nothing to wait for in `partition`: no election is due, and if its leader runs,
/// all running replicas are in sync.
fn is_partition_stable(partition: &MetadataResponsePartition, running: &[NodeId]) -> bool {
    // After a crash of all replicas, the controller compares their logs before it elects one.
    if partition.leader_id < 0 && partition.offline_replicas.is_empty() {
        return !partition.replica_nodes.iter().all(|id| running.contains(id));
    }
    if !running.contains(&partition.leader_id) {
        return true;
    }
    partition
        .replica_nodes
        .iter()
        .filter(|id| running.contains(id))
        .all(|id| partition.isr_nodes.contains(id))
}

#[cfg(test)]
mod tests {
    use super::*;
    use vltava_protocol::wire::messages::metadata::{
        MetadataResponseBroker, MetadataResponseTopic,
    };

    #[test]
    fn a_partition_without_a_leader_is_awaited_once_all_its_replicas_are_back() {
        let with = |running: &[NodeId], offline_replicas| {
            let leader_id = -1;
            let replica_nodes = vec![1, 2];
            let partitions = vec![MetadataResponsePartition {
                leader_id,
                replica_nodes,
                offline_replicas,
                ..Default::default()
            }];
            let topics = vec![MetadataResponseTopic { partitions, ..Default::default() }];
            let brokers = [1, 2]
                .map(|node_id| MetadataResponseBroker { node_id, ..Default::default() })
                .into();
            is_stable(&MetadataResponse { brokers, topics, ..Default::default() }, running)
        };
        assert!(!with(&[1, 2], vec![]));
        assert!(with(&[1], vec![]), "the other node may have more records");
        assert!(with(&[1, 2], vec![2]), "the other node's disk has failed");
    }
}
