//! Facts about the cluster: from a node's metadata log, which needs no permission, and from the running nodes. Also
//! tries the connections that the node makes, with its own certificate and login.
//!
//! This is a part of the check before Vltava replaces Kafka on a node (`Way::In`), or the reverse.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use super::super::settings::Settings;
use super::super::{TIME_LIMIT, Way};
use super::metadata::Stored;
use crate::brokers::look::layout_of;
use vltava_client::admin::settings::{BROKER, Scope, describe_request};
use vltava_client::admin::{self, log_dirs};
use vltava_client::{ClientError, Cluster, Connection, Route, Security};
use vltava_config::Config;
use vltava_config::describe::ConfigSource as Source;
use vltava_metadata::Image;
use vltava_metadata::configs::ResourceType;
use vltava_metadata::features::METADATA_VERSION;
use vltava_metadata::own_settings::{ENCRYPTION_KEY, former_master_key};
use vltava_operations::health;
use vltava_planner::layout::Layout;
use vltava_protocol::acl::Acl;
use vltava_protocol::collect::CollectMap;
use vltava_protocol::mirrors::state::Phase;
use vltava_protocol::principal::is_group_or_role;
use vltava_protocol::types::{NodeId, TopicPartition, Uuid, host_port};
use vltava_protocol::wire::messages::api_versions::ApiVersionsRequest;
use vltava_protocol::wire::messages::describe_configs::DescribeConfigsResult;
use vltava_security::outbound::Outbound;

/// The name under which [`Facts::unknown`] lists topic settings that could not be read.
pub(crate) const TOPIC_SETTINGS: &str = "the settings of topics";

/// The most resources in one DescribeConfigs.
const RESOURCES_MAX: usize = 500;
/// The most brokers, and the most controllers, to which the check connects with the node's credentials.
const TRIED_MAX: usize = 7;
/// The time that a node has to answer.
const ANSWER_MAX: Duration = Duration::from_secs(10);

/// The first and the last version of each API, by its number.
pub(crate) type Versions = BTreeMap<i16, (i16, i16)>;

/// The facts about the cluster.
#[derive(Debug, Default)]
pub(crate) struct Facts {
    pub(crate) cluster_id: Option<String>,
    pub(crate) features: BTreeMap<String, i16>,
    /// The highest metadata version that each node knows, which tells its release.
    pub(crate) releases: BTreeMap<NodeId, i16>,
    /// The APIs of each node that has answered, by a name for the node.
    pub(crate) apis: BTreeMap<String, Versions>,
    /// Whether a migration from ZooKeeper has begun and is not finished.
    pub(crate) is_migrating: bool,
    pub(crate) topics: BTreeMap<String, Settings>,
    pub(crate) groups: BTreeMap<String, Settings>,
    /// The topics whose mirrors are not stopped.
    pub(crate) mirrored: BTreeSet<String>,
    /// The topics that a switch or a failover has fenced.
    pub(crate) fenced: BTreeSet<String>,
    /// The names of the captures of databases.
    pub(crate) captures: BTreeSet<String>,
    /// The ACLs for groups and roles.
    pub(crate) group_acls: Vec<Acl>,
    /// The dynamic settings of each broker, and under `None` those of all.
    pub(crate) dynamic: BTreeMap<Option<NodeId>, Settings>,
    /// The settings in each broker's file, and those that it has by default.
    pub(crate) files: BTreeMap<NodeId, Settings>,
    pub(crate) defaults: BTreeMap<NodeId, Settings>,
    /// The ids of the log directories with which each broker is registered.
    pub(crate) directories: BTreeMap<NodeId, Vec<Uuid>>,
    pub(crate) offline_dirs: Vec<(NodeId, String)>,
    /// The replicas that each broker moves between its log directories.
    pub(crate) moves: BTreeMap<NodeId, BTreeSet<TopicPartition>>,
    pub(crate) layout: Option<Layout>,
    /// The addresses that refuse the node's own certificate or login, each with the reason.
    pub(crate) refusals: Vec<(String, String)>,
    /// The aspects of the cluster that could not be examined, each with the reason.
    pub(crate) unknown: Vec<(String, String)>,
}

impl Facts {
    /// Extracts the facts that a node's metadata log has: features, releases, settings, directories,
    /// and the use of features that Kafka lacks.
    pub(crate) fn from_log(stored: &Stored) -> Self {
        /// Kafka's states `MIGRATION` and `PRE_MIGRATION`.
        const UNFINISHED: [i8; 2] = [1, 2];
        let image = &stored.image;
        let serving =
            Vec::from_iter(image.cluster.brokers.values().filter(|broker| !broker.fenced));
        let mut facts = Self {
            is_migrating: UNFINISHED.contains(&stored.migration)
                || serving.iter().any(|broker| broker.is_migrating_zk_broker),
            topics: settings_by_name(image, ResourceType::TOPIC),
            groups: settings_by_name(image, ResourceType::GROUP),
            group_acls: group_acls_among(image.acls.by_id().values().map(|acl| &**acl)),
            ..Self::default()
        };
        facts.features =
            image.features.iter().map(|(name, level)| (name.to_owned(), level)).collect_map();

        // The empty name, which is no id, has the settings of all brokers.
        for (id, settings) in settings_by_name(image, ResourceType::BROKER) {
            facts.dynamic.insert(id.parse().ok(), settings);
        }
        for broker in image.cluster.brokers.values() {
            facts.directories.insert(broker.id, broker.log_dirs.clone());
        }

        // A node's release shows in the highest metadata version that it has registered.
        let brokers = serving.iter().map(|node| (node.id, &node.supported_features));
        let controllers =
            image.cluster.controllers.values().map(|node| (node.id, &node.supported_features));
        for (id, features) in controllers.chain(brokers) {
            if let Some(range) = features.get(METADATA_VERSION) {
                facts.releases.insert(id, range.max);
            }
        }

        facts
            .captures
            .extend(vltava_metadata::captures::texts(image).map(|(name, _)| name.to_owned()));
        for topic in image.topics.iter() {
            if vltava_metadata::mirrors::is_mirrored(image, &topic.name) {
                facts.mirrored.insert(topic.name.to_string());
            }
            if vltava_metadata::switches::is_fenced(image, &topic.name) {
                facts.fenced.insert(topic.name.to_string());
            }
            // A topic that was encrypted earlier may still have encrypted segments. So treat it as
            // if it still had its key, which makes the rule for encrypted topics report it.
            if let Some(key) = former_master_key(image, &topic.name) {
                let settings = facts.topics.entry(topic.name.to_string()).or_default();
                settings.entry(ENCRYPTION_KEY.to_owned()).or_insert_with(|| key.to_owned());
            }
        }
        facts
    }

    /// Notes that `part` of the cluster is unknown, if asking for it has failed.
    fn note(&mut self, part: impl Into<String>, outcome: Result<(), ClientError>) {
        if let Err(error) = outcome {
            self.unknown.push((part.into(), error.to_string()));
        }
    }
}

/// The dynamic settings of each topic, group or broker.
fn settings_by_name(image: &Image, kind: ResourceType) -> BTreeMap<String, Settings> {
    image
        .configs
        .iter()
        .filter(|(of_kind, ..)| *of_kind == kind)
        .map(|(_, name, map)| (name.to_string(), map.into_owned()))
        .collect_map()
}

/// Whether a node with these settings applies ACLs for groups and roles.
pub(crate) fn has_groups(settings: &Settings) -> bool {
    settings.get("authorizer.groups.enable").is_some_and(|text| vltava_config::is_true(text))
}

fn group_acls_among<'a>(acls: impl Iterator<Item = &'a Acl>) -> Vec<Acl> {
    acls.filter(|acl| is_group_or_role(&acl.principal)).cloned().collect()
}

/// Adds to `facts` what the running cluster tells. Returns whether a broker has answered.
///
/// First it tries the connections that the node makes, with the node's own credentials. Then it asks
/// the cluster `named` by `--bootstrap-server`, or else the brokers that the node knows.
pub(crate) async fn visit(
    named: Option<Cluster>,
    config: Option<&Config>,
    image: Option<&Image>,
    way: Way,
    facts: &mut Facts,
) -> bool {
    let mut own_client = None;
    if let Some(config) = config
        && let Ok(outbound) = Outbound::load(config)
    {
        let brokers = broker_addresses(config, image);
        if way == Way::In {
            try_connections(
                "controller",
                &controller_addresses(config, image),
                &outbound.controllers,
                facts,
            )
            .await;
        }
        if way == Way::In && config.is_broker() {
            try_connections("broker", &brokers, &outbound.brokers, facts).await;
        }
        if !brokers.is_empty() {
            own_client =
                Some(Cluster::new(&brokers.join(","), settings(&outbound.brokers), TIME_LIMIT));
        }
    }

    let Some(mut cluster) = named.or(own_client) else {
        facts.unknown.push((
            "the cluster".to_owned(),
            "this node has no address by which to reach a broker".to_owned(),
        ));
        return false;
    };

    let asked = ask(&mut cluster, facts).await;
    let has_answered = asked.is_ok();
    // `note` lists a part of the cluster as unknown if asking for it has failed.
    facts.note("the cluster", asked);
    // Only Vltava has mirrors, fences and captures, so they matter only when going back to Kafka.
    if has_answered && way != Way::In {
        ask_own_features(&mut cluster, facts).await;
    }

    if has_answered {
        match health::read_metadata(&mut cluster).await {
            Ok(seen) => facts.layout = Some(layout_of(&seen)),
            Err(error) => facts.note("the replicas", Err(error)),
        }
    }
    if let Some(layout) = facts.layout.as_ref().filter(|layout| !layout.voters.is_empty()) {
        // Drop nodes that are neither brokers nor voters: a removed controller stays registered.
        facts
            .releases
            .retain(|id, _| layout.brokers.contains_key(id) || layout.voters.contains_key(id));
    }
    has_answered
}

/// Notes the mirrors, fences and captures, which no setting of a topic shows.
pub(crate) async fn ask_own_features(cluster: &mut Cluster, facts: &mut Facts) {
    ask_mirrors(cluster, facts).await;
    match vltava_client::captures::list(cluster).await {
        Ok(captures) => facts.captures = captures.into_iter().map(|it| it.name).collect(),
        Err(error) => facts.note("the captures", Err(error)),
    }
}

/// Notes the topics that are mirrored from another cluster, and those that are fenced, which refuse
/// writes after a switch to another cluster. Kafka has neither.
async fn ask_mirrors(cluster: &mut Cluster, facts: &mut Facts) {
    match vltava_client::mirrors::stored(cluster, None).await {
        Ok(stored) => {
            let live =
                stored.into_iter().filter(|described| described.mirror.phase != Phase::Stopped);
            facts.mirrored = live.map(|described| described.topic).collect();

            let side = vltava_client::mirrors::questions::side(cluster).await.unwrap_or_default();
            let fenced = side.topics.into_iter().filter(|(_, topic)| topic.fence.is_some());
            facts.fenced = fenced.map(|(name, _)| name).collect();
        }
        // The broker is Kafka, which has no mirrors. The facts from the metadata log are enough.
        Err(ClientError::Unsupported(_)) => {}
        Err(error) => facts.note("the cluster mirrors", Err(error)),
    }
}

fn settings(security: &Security) -> vltava_client::Settings {
    vltava_client::Settings {
        client_id: "vltava-takeover-check".to_owned(),
        connect_timeout_ms: 2_000,
        request_timeout_ms: 10_000,
        route: Route { security: security.clone(), ..Route::default() },
        ..vltava_client::Settings::default()
    }
}

/// The addresses at which this node reaches brokers, taken from their registrations in the metadata
/// `image`. A broker uses their inter-broker listener. A node that is only a controller has no
/// security settings for reaching brokers, so it can use only a PLAINTEXT listener.
fn broker_addresses(config: &Config, image: Option<&Image>) -> Vec<String> {
    const PLAINTEXT: i16 = 0;
    let name = config.inter_broker_listener_name();
    let serving = image
        .iter()
        .flat_map(|image| image.cluster.brokers.values())
        .filter(|broker| !broker.fenced);
    let endpoints = serving.filter_map(|broker| {
        if config.is_broker() {
            broker.endpoint(&name)
        } else {
            broker.listeners.iter().find(|endpoint| endpoint.security_protocol == PLAINTEXT)
        }
    });
    let mut addresses: Vec<_> =
        endpoints.map(|endpoint| host_port(&endpoint.host, endpoint.port)).collect();

    // Without a metadata log, the node's own address is the only one known.
    let own_listener = config.advertised_broker_listeners().find(|listener| listener.name == name);
    if let Some(own_listener) = own_listener
        && addresses.is_empty()
    {
        let host = if own_listener.host.is_empty() {
            vltava_runtime::host_name::host_name()
        } else {
            &own_listener.host
        };
        addresses.push(host_port(host, own_listener.port));
    }
    addresses
}

fn controller_addresses(config: &Config, image: Option<&Image>) -> Vec<String> {
    let voters =
        config.controller_quorum_voters().iter().map(|voter| host_port(&voter.host, voter.port));
    let servers = config
        .controller_quorum_bootstrap_servers()
        .iter()
        .map(|(host, port)| host_port(host, port));
    let name = config.controller_listener_name();
    let registered = image
        .iter()
        .flat_map(|image| image.cluster.controllers.values())
        .filter_map(|controller| controller.endpoint(&name))
        .map(|endpoint| host_port(&endpoint.host, endpoint.port));

    let mut addresses: BTreeSet<_> = voters.chain(servers).collect();
    // Static voters are reached only at the addresses in the file.
    if config.controller_quorum_voters().is_empty() {
        addresses.extend(registered);
    }
    addresses.into_iter().collect()
}

/// Connects to some nodes of one `kind`, "broker" or "controller", with this node's own certificate
/// and login, and notes those that refuse them. A single unreachable node is left to the health
/// check. Only if none is reached are these connections noted as unchecked.
async fn try_connections(kind: &str, addresses: &[String], security: &Security, facts: &mut Facts) {
    // A node that refuses the login or the certificate has been reached too.
    let mut is_reached = false;
    let mut last_error = Ok(());
    for address in addresses.iter().take(TRIED_MAX) {
        let name = format!("the {kind} at {address}");
        let opening = Connection::open(address, settings(security));
        let opened = tokio::time::timeout(ANSWER_MAX, opening)
            .await
            .unwrap_or_else(|_| Err(ClientError::Timeout(format!("{address} does not answer"))));

        match opened {
            Ok(connection) => {
                is_reached = true;
                // Brokers are asked for their versions later, but controllers only here.
                if kind == "controller" {
                    let outcome = ask_versions(&connection, name.clone(), facts).await;
                    facts.note(name, outcome.map(drop));
                }
            }
            Err(error @ (ClientError::Login(_) | ClientError::Tls(_))) => {
                is_reached = true;
                facts.refusals.push((name, error.to_string()));
            }
            Err(error) => last_error = Err(error),
        }
    }

    if !is_reached {
        facts.note(format!("this node's connections to {kind}s"), last_error);
    }
}

/// Notes the APIs of a node and the features of its cluster. Returns the highest metadata version that it knows.
async fn ask_versions(
    connection: &Connection,
    name: String,
    facts: &mut Facts,
) -> Result<Option<i16>, ClientError> {
    let request = ApiVersionsRequest {
        client_software_name: "vltava".to_owned(),
        client_software_version: env!("CARGO_PKG_VERSION").to_owned(),
        ..Default::default()
    };
    let answer = connection.ask(&request).await?;
    ClientError::check(answer.error_code, None)?;

    facts
        .apis
        .insert(name, connection.versions().map(|(api, min, max)| (api, (min, max))).collect_map());
    // A node sets this flag when it is configured for a migration from ZooKeeper.
    facts.is_migrating |= answer.zk_migration_ready;
    facts.features.extend(
        answer
            .finalized_features
            .into_iter()
            .map(|feature| (feature.name, feature.max_version_level)),
    );
    Ok(answer
        .supported_features
        .iter()
        .find(|feature| feature.name == METADATA_VERSION)
        .map(|feature| feature.max_version))
}

/// Collects the cluster's facts from its brokers: versions, directories, and the settings of brokers,
/// topics and groups. Fails if none answers; refused requests are noted as unknown.
pub(crate) async fn ask(cluster: &mut Cluster, facts: &mut Facts) -> Result<(), ClientError> {
    let mut metadata = admin::topics::metadata_with_hidden(cluster).await?;

    // The hidden topics are those that this user may not describe.
    let hidden =
        Vec::from_iter(metadata.topics.extract_if(.., |topic| admin::topics::is_hidden(topic)));
    let why = health::lacks_permission(
        "Describe",
        hidden.iter().filter_map(|topic| topic.name.as_deref()),
    );
    if let Some(why) = why {
        facts.unknown.push((TOPIC_SETTINGS.to_owned(), why));
    }
    facts.cluster_id = metadata.cluster_id;

    for id in metadata.brokers.iter().map(|broker| broker.node_id) {
        let outcome = ask_broker(cluster, id, facts).await;
        facts.note(format!("broker {id}"), outcome);
    }

    let topics: Vec<_> = metadata.topics.into_iter().filter_map(|topic| topic.name).collect();
    let outcome = ask_settings(cluster, ResourceType::TOPIC, &topics, &mut facts.topics).await;
    facts.note(TOPIC_SETTINGS, outcome);

    // ACLs for groups of users matter only if a broker applies them.
    if facts.files.values().any(has_groups) {
        match admin::acls::all(cluster).await {
            Ok(acls) => facts.group_acls = group_acls_among(acls.iter().flatten()),
            Err(error) => facts.note("the ACLs of groups and roles", Err(error)),
        }
    }

    // Kafka before 4.1 cannot list the settings of groups, and has none that would matter.
    if let Ok(groups) = admin::settings::resources(cluster, ResourceType::GROUP.0).await {
        let outcome = ask_settings(cluster, ResourceType::GROUP, &groups, &mut facts.groups).await;
        facts.note("the settings of groups", outcome);
    }
    Ok(())
}

/// The settings in a DescribeConfigs result that have this `config_source`. Secret values are missing.
fn values(
    result: &DescribeConfigsResult,
    source: Source,
) -> impl Iterator<Item = (String, String)> {
    let configs = result.configs.iter().filter(move |config| config.config_source == source.code());
    configs.filter_map(|config| Some((config.name.clone(), config.value.clone()?)))
}

/// Adds the own settings of topics or groups. A refusal for one does not hide the others.
async fn ask_settings(
    cluster: &mut Cluster,
    kind: ResourceType,
    names: &[String],
    by_name: &mut BTreeMap<String, Settings>,
) -> Result<(), ClientError> {
    let source = if kind == ResourceType::TOPIC { Source::DynamicTopic } else { Source::Group };
    let mut outcome = Ok(());
    for names in names.chunks(RESOURCES_MAX) {
        for result in cluster.ask(&describe_request(kind.0, names, Scope::All)).await?.results {
            by_name
                .entry(result.resource_name.clone())
                .or_default()
                .extend(values(&result, source));
            outcome = outcome.and(ClientError::check(result.error_code, result.error_message));
        }
    }
    outcome
}

/// Notes the versions, the log directories and the settings of broker `id`.
async fn ask_broker(
    cluster: &mut Cluster,
    id: NodeId,
    facts: &mut Facts,
) -> Result<(), ClientError> {
    let connection = cluster.node(id).await?;
    let release = ask_versions(&connection, format!("broker {id}"), facts).await?;
    facts.releases.extend(release.map(|release| (id, release)));

    let dirs = log_dirs::describe(cluster, id, None).await?;
    for dir in dirs.results {
        // A future replica is being moved between the broker's log directories.
        for (partition, _) in log_dirs::replicas(&dir).filter(|(_, copy)| copy.is_future_key) {
            facts.moves.entry(id).or_default().insert(partition);
        }
        if dir.error_code != 0 {
            facts.offline_dirs.push((id, dir.log_dir));
        }
    }

    for result in connection.ask(&describe_request(BROKER, [id], Scope::All)).await?.results {
        ClientError::check(result.error_code, result.error_message.clone())?;

        // Sort the settings by where they come from. `None` stands for all brokers.
        facts.dynamic.entry(Some(id)).or_default().extend(values(&result, Source::DynamicBroker));
        facts
            .dynamic
            .entry(None)
            .or_default()
            .extend(values(&result, Source::DynamicDefaultBroker));
        facts.files.insert(id, values(&result, Source::StaticBroker).collect_map());
        facts.defaults.insert(id, values(&result, Source::Default).collect_map());
    }

    // This error is reported only now, so that the settings are known in spite of it.
    ClientError::check(dirs.error_code, None)
}
