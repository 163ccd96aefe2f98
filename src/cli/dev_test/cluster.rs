//! A test cluster: starts it, and runs each command until it has taken effect.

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

/// How long one node is waited for before all are checked: it may be waiting for another that has ended.
const SERVE_CHECK: Duration = Duration::from_millis(200);

/// The nodes come before the directory, so that they are dropped first: its removal waits for their end.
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
            identity.load(dir, directory.path())?;
        }
        let node = |(id, plan)| Node::new(id, plan, &directory, options.log);
        let nodes = (1..).zip(nodes).map(node).collect();
        let faults = Faults::new(directory.path());
        let mut cluster = Self {
            nodes,
            directory,
            identity,
            registry,
            advertised_registry,
            faults,
            _ports: ports,
        };
        cluster.start_all().await?;
        if options.from.is_some() {
            opening::open(&mut cluster.nodes).await?;
            // Followers of the partitions that have just got a leader.
            cluster.settle().await?;
        }
        for user in &options.users {
            access::create_user(&cluster.nodes, user).await?;
        }
        Ok(cluster)
    }

    /// The fields of the first line.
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
            "advertised_servers": advertised.map(|all| all.join(",")),
            "advertised_schema_registry": self.advertised_registry,
            "directory": self.directory.path(),
            "nodes": self.node_list(),
        })
    }

    fn node_list(&self) -> Vec<Value> {
        self.nodes.iter().map(Node::description).collect()
    }

    /// Runs a command, and returns the fields of its answer.
    pub(super) async fn obey(&mut self, command: Command) -> Result<Value, Error> {
        self.nodes.iter_mut().for_each(Node::refresh);
        let done = |()| json!({});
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
                self.settle().await?;
            }
            Command::Start(id) => {
                find(&mut self.nodes, id)?.start(&self.directory, &self.identity.cluster_id)?;
                self.settle().await?;
            }
            Command::Fail(rule) => {
                if let Some(place) = rule.place()
                    && self.has_quorum()
                {
                    topics::check_partition(&self.nodes, &place).await?;
                }
                return self.faults.add(&rule);
            }
            Command::ListRules => return self.faults.list(),
            Command::UnusedRules => return Ok(json!({ "unused": self.faults.unused()? })),
            Command::RemoveRules => return self.faults.clear().map(done),
            Command::Topic(topic) => return topics::create(self.usable()?, *topic).await.map(done),
            Command::Leader(partition) => {
                return Ok(json!({ "leader": topics::leader(self.usable()?, &partition).await? }));
            }
            Command::Lead(partition, id) => {
                find(&mut self.nodes, id)?.require(&[State::Running])?;
                return topics::lead(self.usable()?, &partition, id).await.map(done);
            }
            Command::ExpireGroup(name) => return self.ask_any(&["group", &name]).await.map(done),
            Command::ExpireTransaction(id) => {
                return self.ask_any(&["transaction", &id]).await.map(done);
            }
            Command::ExpireTopic(name, time) => {
                return topics::expire(self.usable()?, &name, &time).await.map(done);
            }
            Command::Save(dir) => return self.save(&dir).await.map(done),
        }
        Ok(json!({ "nodes": self.node_list() }))
    }

    async fn start_all(&mut self) -> Result<(), Error> {
        // The first node is the last to start, so that the others can vote when it stands for election.
        for node in self.nodes.iter_mut().rev() {
            node.start(&self.directory, &self.identity.cluster_id)?;
        }
        self.settle().await
    }

    fn controllers(&self) -> &[Node] {
        &self.nodes[..self.nodes.len().min(CONTROLLERS_MAX.into())]
    }

    fn has_quorum(&self) -> bool {
        let controllers = self.controllers();
        controllers.iter().filter(|node| node.is_running()).count() * 2 > controllers.len()
    }

    /// All nodes, if enough of them run to change the cluster's metadata.
    fn usable(&mut self) -> Result<&mut [Node], Error> {
        match self.controllers().len() {
            _ if self.has_quorum() => Ok(&mut self.nodes),
            1 => refuse("node 1 does not run; start or resume it first"),
            all => refuse(format!(
                "the cluster has no quorum; two of the nodes 1 to {all} must run for this command"
            )),
        }
    }

    /// Waits until the running nodes serve, know each other, and have their replicas in sync. Without a quorum they
    /// cannot, so the command that restores it waits for all of them.
    async fn settle(&mut self) -> Result<(), Error> {
        if !self.has_quorum() {
            return Ok(());
        }
        let running: Vec<_> =
            self.nodes.iter().filter(|it| it.is_running()).map(|it| it.id).collect();
        for &id in &running {
            until(async || {
                self.check_alive(&running)?;
                let serving = find(&mut self.nodes, id)?.ask(&["serve"]);
                tokio::time::timeout(SERVE_CHECK, serving).await.ok().transpose()
            })
            .await?;
        }
        for &id in &running {
            until(async || {
                self.check_alive(&running)?;
                let metadata = find(&mut self.nodes, id)?.client().metadata(None, false).await;
                Ok(metadata.is_ok_and(|it| is_settled(&it, &running)).then_some(()))
            })
            .await?;
        }
        Ok(())
    }

    fn check_alive(&mut self, ids: &[NodeId]) -> Result<(), Error> {
        self.nodes.iter_mut().for_each(Node::refresh);
        let ended = self.nodes.iter().find(|node| ids.contains(&node.id) && !node.is_running());
        ended.map_or(Ok(()), Node::ended)
    }

    /// Asks the running nodes in turn until one has done the work: the coordinator, which may be moving.
    async fn ask_any(&mut self, words: &[&str]) -> Result<(), Error> {
        let nodes = self.usable()?;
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

    async fn save(&mut self, target: &Path) -> Result<(), Error> {
        self.nodes.iter().try_for_each(|node| node.require(&[State::Running]))?;
        self.directory.prepare_copy(target)?;
        // All brokers are fenced while there is a quorum. One that the saved metadata showed as a leader would make a
        // copy's followers fetch from its old port, where this cluster may still be running.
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

fn find(nodes: &mut [Node], id: NodeId) -> Result<&mut Node, Error> {
    let all = if nodes.len() == 1 {
        "only node 1".to_owned()
    } else {
        format!("nodes 1 to {}", nodes.len())
    };
    let node = nodes.iter_mut().find(|node| node.id == id);
    node.ok_or_else(|| Error::Config(format!("there is no node {id}; the cluster has {all}")))
}

/// Whether `metadata` has all `running` brokers, each in sync wherever one of them leads or is about to.
fn is_settled(metadata: &MetadataResponse, running: &[NodeId]) -> bool {
    let is_in_sync = |partition: &MetadataResponsePartition| {
        // After a crash of all replicas, the controller compares their logs before it elects one.
        if partition.leader_id < 0 && partition.offline_replicas.is_empty() {
            return !partition.replica_nodes.iter().all(|id| running.contains(id));
        }
        let mut replicas = partition.replica_nodes.iter().filter(|id| running.contains(id));
        !running.contains(&partition.leader_id)
            || replicas.all(|id| partition.isr_nodes.contains(id))
    };
    running.iter().all(|id| metadata.brokers.iter().any(|broker| broker.node_id == *id))
        && metadata.topics.iter().flat_map(|topic| &topic.partitions).all(is_in_sync)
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
            is_settled(&MetadataResponse { brokers, topics, ..Default::default() }, running)
        };
        assert!(!with(&[1, 2], vec![]));
        assert!(with(&[1], vec![]), "the other node may have more records");
        assert!(with(&[1, 2], vec![2]), "the other node's disk has failed");
    }
}
