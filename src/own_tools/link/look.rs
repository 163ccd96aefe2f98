//! Asks one of the two clusters of a cluster mirror for all that its clients rely on, so that
//! `vltava link check` can compare them. No request here changes or creates anything.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use serde_json::Value;

use vltava_client::admin::groups::every_group;
use vltava_client::offsets::committed;
use vltava_client::{ClientError, Cluster, admin};
use vltava_metadata::masks;
use vltava_protocol::clock::Clock;
use vltava_protocol::collect::CollectMap;
use vltava_protocol::mirrors::link::REMOTE_SWITCHES;
use vltava_protocol::mirrors::vendors::kafka_value;
use vltava_protocol::types::{Millis, Offset, TopicId, TopicPartition};
use vltava_security::vocabulary::{Operation, ResourceType, spelled};

/// The settings of topics that are compared.
const SETTINGS: [&str; 17] = [
    "cleanup.policy",
    "confluent.key.subject.name.strategy",
    "confluent.value.subject.name.strategy",
    "delete.retention.ms",
    "encryption.key",
    "masked.tags",
    "max.decompressed.message.bytes",
    "max.message.bytes",
    "message.timestamp.after.max.ms",
    "message.timestamp.before.max.ms",
    "message.timestamp.type",
    "min.compaction.lag.ms",
    "min.insync.replicas",
    "redpanda.key.subject.name.strategy",
    "redpanda.value.subject.name.strategy",
    "retention.bytes",
    "retention.ms",
];
/// The settings with which a topic refuses records without a registered schema.
pub(super) const VALIDATIONS: [&str; 4] = [
    "confluent.key.schema.validation",
    "confluent.value.schema.validation",
    "redpanda.key.schema.id.validation",
    "redpanda.value.schema.id.validation",
];
/// The timeout for reading a cluster's clock. A slower response would be too imprecise.
const CLOCK_TIMEOUT: Duration = Duration::from_secs(2);

/// The result of a query to a cluster, or the reason why it failed.
pub(super) type Asked<T> = Result<T, String>;
/// The descriptions of one kind of resource, such as quotas or users.
pub(super) type Names = BTreeSet<String>;
/// The committed offsets of each group.
pub(super) type Groups = BTreeMap<String, BTreeMap<TopicPartition, Offset>>;
/// The id and the text, without blanks, of each subject's versions.
pub(super) type Schemas = BTreeMap<(String, i64), (i64, String)>;

/// A topic in one cluster.
#[derive(Clone, Debug, Default)]
pub(super) struct Topic {
    pub(super) id: TopicId,
    pub(super) partitions: usize,
    /// The fewest replicas of a partition, and the fewest in sync.
    pub(super) replicas: usize,
    pub(super) in_sync: usize,
    /// The topic's settings; empty if the user may not read them.
    pub(super) settings: BTreeMap<String, String>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Acl {
    /// The whole ACL as text.
    pub(super) text: String,
    pub(super) principal: String,
    /// Whether the mirror syncs this kind of ACL: those of a topic, a group or a transactional id.
    pub(super) is_portable: bool,
    /// Whether the ACL's operation is ClusterAction, which only the cluster's own nodes need.
    pub(super) is_of_nodes: bool,
}

/// The state of one of the two clusters.
#[derive(Clone, Debug)]
pub(super) struct Side {
    pub(super) topics: BTreeMap<String, Topic>,
    /// The topics that the source mirrors from the destination; none if it runs Kafka or an earlier release.
    pub(super) mirrored_back: Option<Names>,
    pub(super) groups: Asked<Groups>,
    /// The ACLs; none without an authorizer.
    pub(super) acls: Asked<Option<BTreeSet<Acl>>>,
    /// Whether Open Policy Agent decides in the place of ACLs.
    pub(super) has_policy: bool,
    pub(super) quotas: Asked<Names>,
    pub(super) users: Asked<Names>,
    /// The schemas; none if no registry was named.
    pub(super) schemas: Option<Asked<Schemas>>,
    /// How far the active controller's clock is ahead of this machine's.
    pub(super) clock_ms: Option<Millis>,
}

/// Reads a cluster's state, except `schemas` and `mirrored_back`, which the caller fills in. Only a
/// failure to read the topics is an error: any other is stored as the reason why that part is unknown.
pub(super) async fn side(cluster: &mut Cluster) -> Result<Side, ClientError> {
    let why = |error: ClientError| error.to_string();
    let topics = topics(cluster).await?;
    let groups = groups(cluster).await.map_err(why);
    let acls = acls(cluster).await.map_err(why);
    let (acls, has_policy) = match (acls, admin::acls::has_policy(cluster).await) {
        // A cluster without ACLs is either open to all, or asks Open Policy Agent. Only its settings
        // tell which, so without them its authorization is unknown.
        (Ok(None), Err(error)) => {
            (Err(format!("authorizer.class.name cannot be read: {error}")), false)
        }
        (acls, has_policy) => (acls, matches!(has_policy, Ok(true))),
    };

    Ok(Side {
        topics,
        mirrored_back: None,
        groups,
        acls,
        has_policy,
        quotas: quotas(cluster).await.map_err(why),
        users: users(cluster).await.map_err(why),
        schemas: None,
        clock_ms: clock_ms(cluster).await,
    })
}

/// Reads all topics, with the settings that are compared. A topic's numbers of replicas and of
/// in-sync replicas are the lowest among its partitions.
async fn topics(cluster: &mut Cluster) -> Result<BTreeMap<String, Topic>, ClientError> {
    let mut topics = BTreeMap::new();
    // Ask for all topics, and create none.
    for topic in cluster.metadata(None, false).await?.topics {
        let partitions = &topic.partitions;
        let summary = Topic {
            id: topic.topic_id,
            partitions: partitions.len(),
            replicas: partitions
                .iter()
                .map(|partition| partition.replica_nodes.len())
                .min()
                .unwrap_or(0),
            in_sync: partitions
                .iter()
                .map(|partition| partition.isr_nodes.len())
                .min()
                .unwrap_or(0),
            settings: BTreeMap::new(),
        };
        topics.insert(topic.name.unwrap_or_default(), summary);
    }

    // The compared settings, and those that switch on schema validation or object storage.
    let remote_switches = REMOTE_SWITCHES.map(|(key, _)| key);
    let keys = [&SETTINGS[..], &masks::DETAILS, &VALIDATIONS, &remote_switches].concat();
    for (name, mut settings) in admin::settings::topic_values(cluster, topics.keys(), &keys).await?
    {
        for (key, value) in &mut settings {
            *value = kafka_value(key, value);
        }
        topics.entry(name).and_modify(|topic| topic.settings = settings);
    }
    Ok(topics)
}

/// Reads the offsets of listed groups only: FindCoordinator would otherwise create the offsets topic.
async fn groups(cluster: &mut Cluster) -> Result<Groups, ClientError> {
    let mut groups = Groups::new();
    for group in every_group(cluster).await? {
        if !group.group_type.eq_ignore_ascii_case("share") {
            let offsets = committed(cluster, &group.group_id, None).await?.into_iter();
            groups.insert(
                group.group_id,
                offsets.map(|(partition, commit)| (partition, commit.offset)).collect_map(),
            );
        }
    }
    Ok(groups)
}

/// Reads the offsets of the `source` again, if some of them are behind those of the `destination`.
/// The source was read first, and the sync may since have copied newer offsets of running groups.
pub(super) async fn refresh_offsets(cluster: &mut Cluster, source: &mut Side, destination: &Side) {
    let (Ok(in_source), Ok(in_destination)) = (&mut source.groups, &destination.groups) else {
        return;
    };
    for (group, offsets) in in_source {
        let Some(copies) = in_destination.get(group) else { continue };
        let is_behind = offsets
            .iter()
            .any(|(partition, offset)| copies.get(partition).is_some_and(|copy| copy > offset));
        if is_behind && let Ok(newer) = committed(cluster, group, None).await {
            for (partition, commit) in newer {
                offsets.entry(partition).and_modify(|offset| *offset = commit.offset);
            }
        }
    }
}

async fn acls(cluster: &mut Cluster) -> Result<Option<BTreeSet<Acl>>, ClientError> {
    let portable = [ResourceType::Topic, ResourceType::Group, ResourceType::TransactionalId];
    let Some(described) = admin::acls::all(cluster).await? else { return Ok(None) };
    let acls = described.into_iter().map(|acl| {
        let [kind, pattern, operation, allows] =
            spelled(acl.codes()).map(Option::unwrap_or_default);
        let user = &acl.principal;
        let host = &acl.host;
        let name = &acl.resource_name;
        Acl {
            text: format!("{allows} {user} at {host} {operation} {kind} {name} ({pattern})"),
            is_portable: portable.map(ResourceType::code).contains(&acl.resource_type)
                && acl.bound_role().is_none()
                && !acl.is_about_masked_fields(),
            is_of_nodes: acl.operation == Operation::ClusterAction.code(),
            principal: acl.principal,
        }
    });
    Ok(Some(acls.collect()))
}

async fn quotas(cluster: &mut Cluster) -> Result<Names, ClientError> {
    let mut names = Names::new();
    for quota in admin::quotas::describe(cluster, &Default::default()).await? {
        let mut parts: Vec<_> = quota
            .entity
            .iter()
            .map(|(kind, name)| format!("{kind} {}", name.as_deref().unwrap_or("(default)")))
            .collect();
        parts.sort_unstable();
        let who = parts.join(" ");
        names.extend(quota.values.iter().map(|(key, value)| format!("{who} {key}={value}")));
    }
    Ok(names)
}

async fn users(cluster: &mut Cluster) -> Result<Names, ClientError> {
    let mut names = Names::new();
    for (user, mechanisms) in admin::users::all(cluster).await? {
        names.extend(mechanisms.iter().map(|mechanism| format!("{user} ({})", mechanism.name())));
    }
    Ok(names)
}

/// The offset of the active controller's clock. DescribeQuorum reports its current time as its own last fetch.
async fn clock_ms(cluster: &mut Cluster) -> Option<Millis> {
    let before = Clock::System.now();
    let quorum =
        tokio::time::timeout(CLOCK_TIMEOUT, admin::quorum::describe(cluster)).await.ok()?.ok()?;
    let now = before + (Clock::System.now() - before) / 2;
    let leader = quorum.current_voters.iter().find(|voter| voter.replica_id == quorum.leader_id)?;
    if leader.last_fetch_timestamp > 0 { Some(leader.last_fetch_timestamp - now) } else { None }
}

/// Converts a registry's list of schema versions into the form that is compared.
pub(super) fn schemas(versions: &[Value]) -> Schemas {
    versions.iter().filter_map(parse_version).collect_map()
}

/// Returns the subject and version of a registry's entry, and its id and its schema without blanks.
fn parse_version(entry: &Value) -> Option<((String, i64), (i64, String))> {
    let key = (entry["subject"].as_str()?.to_owned(), entry["version"].as_i64()?);
    let text: String = entry["schema"].as_str()?.split_whitespace().collect();
    Some((key, (entry["id"].as_i64()?, text)))
}
