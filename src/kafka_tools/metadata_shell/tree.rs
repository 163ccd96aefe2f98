//! A metadata image as directories and files, with Kafka's names.

use std::collections::BTreeMap;

use vltava_config::{SecurityProtocol, java_double};
use vltava_metadata::Image;
use vltava_metadata::cluster::{Endpoint, SupportedFeatures};
use vltava_metadata::features::METADATA_VERSION;
use vltava_metadata::quotas::QuotaEntity;
use vltava_metadata::topics::{LeaderRecoveryState, PartitionRegistration, TopicImage};
use vltava_network::sasl::scram::Mechanism;
use vltava_protocol::collect::CollectMap;
use vltava_protocol::text::in_brackets;
use vltava_protocol::types::Uuid;
use vltava_quotas::keys;
use vltava_tools::time;
use vltava_tools::tool::KAFKA_VERSION;

/// A directory or a file.
#[derive(Debug)]
pub(super) enum Node {
    Directory(BTreeMap<String, Self>),
    File(String),
}

impl Node {
    fn directory<N: Into<String>>(children: impl IntoIterator<Item = (N, Self)>) -> Self {
        Self::Directory(children.into_iter().map(|(name, node)| (name.into(), node)).collect_map())
    }

    fn file(text: impl ToString) -> Self {
        Self::File(text.to_string())
    }

    /// The paths of this node, which is at `path`, and of all nodes below it.
    pub(super) fn find(&self, path: &str) -> String {
        let mut text = format!("{path}\n");
        if let Self::Directory(children) = self {
            for (name, node) in children {
                text.push_str(&node.find(&format!("{path}/{name}")));
            }
        }
        text
    }

    /// This node and all nodes below it, indented by level.
    pub(super) fn tree(&self, depth: usize) -> String {
        let space = "  ".repeat(depth);
        match self {
            Self::File(text) => format!("{space}{text}\n"),
            Self::Directory(children) => children
                .iter()
                .map(|(name, node)| format!("{space}{name}:\n{}", node.tree(depth + 1)))
                .collect(),
        }
    }
}

/// Returns the node at an absolute path, and that path without `.` and `..`.
pub(super) fn find<'a>(root: &'a Node, path: &str) -> Option<(&'a Node, String)> {
    let mut ancestors: Vec<(&str, &Node)> = Vec::new();
    for part in path.split('/') {
        match part {
            "" | "." => {}
            ".." => {
                ancestors.pop();
            }
            name => {
                let Node::Directory(children) = ancestors.last().map_or(root, |(_, node)| node)
                else {
                    return None;
                };
                ancestors.push((name, children.get(name)?));
            }
        }
    }
    let clean: Vec<_> = ancestors.iter().map(|(name, _)| *name).collect();
    Some((ancestors.last().map_or(root, |(_, node)| node), format!("/{}", clean.join("/"))))
}

/// Builds the tree that shows the cluster's metadata `image`. `/image` has a directory for each
/// kind of metadata, and `/local` has the version of this tool.
pub(super) fn build(image: &Image) -> Node {
    // The provenance is the last record of the metadata log that the image includes.
    let provenance = image.provenance;
    // `iso` puts a comma before the milliseconds, as in log lines. Java's times have a dot there.
    let written_at = time::iso(provenance.timestamp).replace(',', ".");
    let offset = provenance.offset;
    let epoch = provenance.epoch;

    let parts = [
        ("acls", Node::directory([("byId", acls(image))])),
        ("clientQuotas", quotas(image)),
        ("cluster", cluster(image)),
        ("configs", configs(image)),
        // This directory is always empty: tokens are not shown.
        ("delegationToken", Node::directory::<String>([])),
        ("features", features(image)),
        ("producerIds", Node::directory([("nextProducerId", Node::file(image.next_producer_id))])),
        (
            "provenance",
            Node::File(format!("offset {offset}, epoch {epoch}, time {written_at}Z[UTC]")),
        ),
        ("scram", scram(image)),
        ("topics", topics(image)),
    ];

    let local = [
        ("commitId", Node::file(env!("CARGO_PKG_VERSION"))),
        ("version", Node::file(KAFKA_VERSION)),
    ];
    Node::directory([("image", Node::directory(parts)), ("local", Node::directory(local))])
}

/// A directory for each entity with quotas, named like `clientId(a)_user(b)`.
fn quotas(image: &Image) -> Node {
    let entities = image.client_quotas.iter().map(|(entity, limits)| {
        let files =
            limits.iter().map(|(key, limit)| (key.as_str(), Node::File(java_double(*limit))));
        (quota_entity_name(entity), Node::directory(files))
    });
    Node::directory(entities)
}

fn quota_entity_name(entity: &QuotaEntity) -> String {
    let mut parts = Vec::new();
    for (kind, label) in [(keys::CLIENT_ID, "clientId"), (keys::IP, "ip"), (keys::USER, "user")] {
        let Some(name) = entity.get(kind) else { continue };
        let escaped = match name.as_deref() {
            Some(name) => name.replace('\\', "\\\\").replace('(', "\\(").replace(')', "\\)"),
            None => "<default>".to_owned(),
        };
        parts.push(format!("{label}({escaped})"));
    }
    parts.join("_")
}

/// The users of each SCRAM mechanism. The credentials themselves are never shown.
fn scram(image: &Image) -> Node {
    const REDACTED: &str = "ScramCredentialData(salt=[redacted], storedKey=[redacted], serverKey=[redacted], iterations=[redacted])";
    Node::directory([Mechanism::Sha256, Mechanism::Sha512].map(|mechanism| {
        let users = image
            .scram
            .iter()
            .filter(move |(id, _, _)| *id == mechanism.id())
            .map(|(_, user, _)| (user.to_string(), Node::file(REDACTED)));
        (mechanism.name(), Node::directory(users))
    }))
}

fn acls(image: &Image) -> Node {
    let acls = image.acls.by_id().iter();
    Node::directory(acls.map(|(id, acl)| (id.to_string(), Node::File(format!("{acl:?}")))))
}

fn features(image: &Image) -> Node {
    let version = image
        .features
        .metadata_version
        .map_or("Optional.empty".to_owned(), |v| format!("Optional[{v}]"));
    let others = image
        .features
        .iter()
        .filter(|(name, _)| *name != METADATA_VERSION)
        .map(|(name, level)| (format!("finalized_{name}"), Node::file(level)));
    Node::directory(others.chain([("metadataVersion".to_owned(), Node::File(version))]))
}

fn configs(image: &Image) -> Node {
    let resources = image.configs.iter().map(|(kind, name, settings)| {
        let title = if name.is_empty() {
            kind.name().to_owned()
        } else {
            format!("{}:{name}", kind.name())
        };
        let values = settings.iter().map(|(key, value)| (key.to_string(), Node::file(value)));
        (title, Node::directory(values))
    });
    Node::directory(resources)
}

fn endpoints(endpoints: &[Endpoint]) -> String {
    in_brackets(endpoints.iter().map(|endpoint| {
        let protocol = SecurityProtocol::ALL
            .into_iter()
            .find(|protocol| protocol.id() == endpoint.security_protocol)
            .unwrap_or(SecurityProtocol::SaslSsl);
        format!(
            "Endpoint(listenerName='{}', securityProtocol={}, host='{}', port={})",
            endpoint.name, protocol, endpoint.host, endpoint.port
        )
    }))
}

fn supported(features: &SupportedFeatures) -> String {
    let mut ranges: Vec<_> = features
        .iter()
        .map(|(name, range)| format!("{name}: {}-{}", range.min, range.max))
        .collect();
    ranges.sort_unstable();
    format!("{{{}}}", ranges.join(", "))
}

/// The registrations of brokers and controllers, formatted as Kafka's classes print themselves.
fn cluster(image: &Image) -> Node {
    let brokers = image.cluster.brokers.values().map(|broker| {
        let rack = broker.rack.as_ref().map_or("Optional.empty".to_owned(), |rack| format!("Optional[{rack}]"));
        let cordoned: &[Uuid] = broker.cordoned_log_dirs.as_deref().unwrap_or_default();
        let text = format!(
            "BrokerRegistration(id={}, epoch={}, incarnationId={}, listeners={}, supportedFeatures={}, rack={rack}, \
             fenced={}, inControlledShutdown={}, isMigratingZkBroker={}, directories={}, cordonedDirectories={})",
            broker.id,
            broker.epoch,
            broker.incarnation_id,
            endpoints(&broker.listeners),
            supported(&broker.supported_features),
            broker.fenced,
            broker.in_controlled_shutdown,
            broker.is_migrating_zk_broker,
            in_brackets(&broker.log_dirs),
            in_brackets(cordoned)
        );
        (broker.id.to_string(), Node::File(text))
    });

    let controllers = image.cluster.controllers.values().map(|controller| {
        let text = format!(
            "ControllerRegistration(id={}, incarnationId={}, zkMigrationReady={}, listeners={}, supportedFeatures={})",
            controller.id,
            controller.incarnation_id,
            controller.zk_migration_ready,
            endpoints(&controller.listeners),
            supported(&controller.supported_features)
        );
        (controller.id.to_string(), Node::File(text))
    });

    Node::directory([
        ("brokers", Node::directory(brokers)),
        ("controllers", Node::directory(controllers)),
    ])
}

fn topics(image: &Image) -> Node {
    let by_id = image.topics.iter().map(|topic| (topic.id.to_string(), self::topic(topic)));
    let by_name = image.topics.iter().map(|topic| (topic.name.to_string(), self::topic(topic)));
    Node::directory([("byId", Node::directory(by_id)), ("byName", Node::directory(by_name))])
}

fn topic(topic: &TopicImage) -> Node {
    let partitions = topic.partitions.iter();
    let files =
        partitions.map(|(id, registration)| (id.to_string(), Node::File(partition(registration))));
    let attributes = [("id", Node::file(topic.id)), ("name", Node::file(&topic.name))];
    Node::directory(files.chain(attributes.map(|(name, node)| (name.to_owned(), node))))
}

fn partition(registration: &PartitionRegistration) -> String {
    let recovery = match registration.leader_recovery_state {
        LeaderRecoveryState::Recovered => "RECOVERED",
        LeaderRecoveryState::Recovering => "RECOVERING",
    };
    format!(
        "PartitionRegistration(replicas={}, directories={}, isr={}, removingReplicas={}, addingReplicas={}, elr={}, \
         lastKnownElr={}, leader={}, leaderRecoveryState={recovery}, leaderEpoch={}, partitionEpoch={})",
        in_brackets(&registration.replicas),
        in_brackets(&registration.directories),
        in_brackets(&registration.isr),
        in_brackets(&registration.removing_replicas),
        in_brackets(&registration.adding_replicas),
        in_brackets(&registration.elr),
        in_brackets(&registration.last_known_elr),
        registration.leader,
        registration.leader_epoch,
        registration.partition_epoch
    )
}
