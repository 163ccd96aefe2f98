//! The source cluster of a link: how to connect to it, and the plan for a topic that begins to be mirrored from it.
//!
//! A mirror is a read-only copy of a topic of another cluster, the *source*. A *link* holds that
//! cluster's address, the login and the settings. It may give its topics a *prefix* in this cluster.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use tokio::task::JoinSet;

use crate::topic_settings::Changes;
use crate::{Mirrors, machine};
use vltava_client::{ClientError, Cluster, Protection, Route, Security};
use vltava_config::{Config, java_switch};
use vltava_metadata::topics::TopicImage;
use vltava_metadata::{Image, mirrors};
use vltava_network::sasl::{self, Login, Mechanism};
use vltava_network::tls;
use vltava_network::transport::Transport;
use vltava_objects::object_store::{Identity, msk};
use vltava_protocol::advice::Command;
use vltava_protocol::collect::CollectMap;
use vltava_protocol::error::{ApiError, ErrorCode};
use vltava_protocol::mirrors::link::{Link, OPENED_BY};
use vltava_protocol::mirrors::state::{Described, Mirror, Phase, Point, Stored, plain_reason};
use vltava_protocol::types::{TopicId, list_items};
use vltava_protocol::wire::messages::metadata::{MetadataResponse, MetadataResponseTopic};
use vltava_requests::api::context::Context;

/// How long the source may take to accept a connection, or to name its leaders.
const TIME_LIMIT: Duration = Duration::from_secs(3);
/// How long the source may take for a login or a response, in ms, where a failure ends an operator's command. Work in
/// the background is repeated, and waits less.
const COMMAND_TIMEOUT_MS: u64 = 15_000;
/// The most addresses that are tried at once.
const ADDRESSES_TRIED_MAX: usize = 32;

/// Builds the TLS and SASL settings for connections to the source, and loads the files that they
/// name. `aws` is the broker's identity for Amazon MSK's IAM login. The error contains no secret.
fn security(link: &Link, config: &Config, aws: Identity) -> Result<Security, String> {
    // Looks up a client setting. All come from the link, except the following.
    let setting = |key: &str| match key {
        // These two would lead to the broker's own credentials, which must not be used for another
        // cluster.
        vltava_config::JAAS_FILE | sasl::LISTENER => None,
        // The URLs and files that a login may read are limited by the broker's Java system
        // properties and its configuration. A link must not override these limits.
        sasl::JAVA_ALLOWED_URLS | sasl::JAVA_ALLOWED_FILES => java_switch(key),
        sasl::ALLOWED_URLS => config.listener_setting("", None, key),
        _ => link.get(key).map(str::to_owned),
    };

    let protocol = link.protocol();
    let mut protection = Protection::default();
    // A connection that the source has opened has its TLS already.
    if protocol.ends_with("SSL") && link.get(OPENED_BY).is_none() {
        let user = format!("the link {}", link.name);
        protection.tls = Some(tls::Client::load(&setting)?.watched(user, tls::Role::Link));
    }

    if protocol.starts_with("SASL") && msk::is_asked(&setting) {
        // The IAM login signs for the source's host, which must be on the broker's list. If the source
        // opens the link, its host name is only its own claim, so no host is allowed.
        let hosts = if link.get(OPENED_BY).is_none() {
            config.mirror_aws_hosts().to_vec()
        } else {
            Vec::new()
        };
        protection.login = Some(Arc::new(aws.login(&setting, Some(hosts))?));
    } else if protocol.starts_with("SASL") {
        let name = link.get("sasl.mechanism").unwrap_or("GSSAPI").trim();
        let mechanism = Mechanism::from_name(name)
            .ok_or_else(|| format!("sasl.mechanism: unknown mechanism {name}"))?;
        let login = Login::load(mechanism, &|_: Mechanism, key: &str| setting(key))?;
        protection.login = Some(Arc::new(login));
    }
    Ok(Security::new(protection))
}

/// The name with which a link logs in, if it does so with a password. Such a login needs no file.
pub(super) fn user(link: &Link) -> Option<String> {
    let name = link.get("sasl.mechanism")?.trim();
    let has_password = name == "PLAIN" || name.starts_with("SCRAM-");
    let mechanism = Mechanism::from_name(name)?;
    if !has_password {
        return None;
    }

    let setting = |_: Mechanism, key: &str| {
        if key == "sasl.jaas.config" { link.get(key).map(str::to_owned) } else { None }
    };
    let login = Login::load(mechanism, &setting).ok()?;
    login.password_user().map(str::to_owned)
}

/// The settings of connections over `link`.
pub(super) async fn settings(
    context: &Context,
    link: &Link,
) -> Result<vltava_client::Settings, String> {
    let mirrors = Mirrors::from_context(context);
    let owned = link.clone();
    let config = context.config.load_full();
    let aws = mirrors.aws.clone();
    let transport = match link.get(OPENED_BY) {
        Some(_) => Transport::Offered(mirrors.offers(&link.name)),
        None => mirrors.transport.clone(),
    };
    let loading = vltava_runtime::blocking::spawn_blocking(move || security(&owned, &config, aws));
    let security = loading.await.map_err(|_| "The settings cannot be read.".to_owned())??;

    Ok(vltava_client::Settings {
        client_id: format!("mirror-{}-{}", link.name, context.node_id),
        connect_timeout_ms: 3_000,
        request_timeout_ms: 30_000,
        route: Route { transport, security },
        ..vltava_client::Settings::default()
    })
}

/// A client for the source cluster, not connected yet.
pub(super) fn cluster(link: &Link, settings: vltava_client::Settings) -> Cluster {
    cluster_at(link.bootstrap(), settings)
}

fn cluster_at(bootstrap: &str, settings: vltava_client::Settings) -> Cluster {
    let settings = vltava_client::Settings { request_timeout_ms: 5_000, ..settings };
    Cluster::new(bootstrap, settings, TIME_LIMIT)
}

/// Connects to the source at the first of its addresses that responds. All are tried at once, and only once.
pub(super) async fn connect_to_any(
    link: &Link,
    settings: vltava_client::Settings,
) -> Result<Cluster, ClientError> {
    let mut attempts = JoinSet::new();
    for address in list_items(link.bootstrap()).take(ADDRESSES_TRIED_MAX) {
        // With a time limit of zero, the client does not retry.
        let mut cluster = cluster_at(address, settings.clone()).within(Duration::ZERO);
        attempts.spawn_local(async move {
            match Box::pin(cluster.any()).await {
                Ok(_) => Ok(cluster.within(TIME_LIMIT)),
                Err(error) => Err(cluster.with_cause(error)),
            }
        });
    }

    let mut last_error = ClientError::Timeout("None of the source's addresses answers.".to_owned());
    while let Some(ended) = attempts.join_next().await {
        match ended {
            Ok(Ok(cluster)) => return Ok(cluster),
            Ok(Err(error)) => last_error = error,
            // The attempt's task has panicked or was cancelled.
            Err(_) => {}
        }
    }
    Err(last_error)
}

/// The reason why a mirrored topic cannot be copied from a cluster with this metadata.
pub(super) enum Missing {
    /// A temporary reason why the source topic cannot be mirrored.
    Transient(String),
    /// Permanent: the source is another cluster, or its topic is another topic of the same name.
    Permanent(String),
}

/// The topic in the source's metadata, if it is the one that `mirror` has begun with. `name` is its name here.
pub(super) fn find<'a>(
    metadata: &'a MetadataResponse,
    name: &str,
    mirror: &Mirror,
) -> Result<&'a MetadataResponseTopic, Missing> {
    let name = mirror.name_at_source(name);
    identify(metadata, listed(metadata, name), name, mirror)
}

/// Checks that `topic`, which the caller has looked up in the source's `metadata` under `name`, is
/// the topic that `mirror` has begun with: in the same cluster, and with the same id. An id of zero
/// is unknown, and matches any.
pub(super) fn identify<'a>(
    metadata: &MetadataResponse,
    topic: Option<&'a MetadataResponseTopic>,
    name: &str,
    mirror: &Mirror,
) -> Result<&'a MetadataResponseTopic, Missing> {
    let cluster = metadata.cluster_id.as_deref();
    let wanted = &mirror.source_cluster;
    if let Some(cluster) = cluster.filter(|cluster| *cluster != wanted.as_str()) {
        return Err(Missing::Permanent(format!(
            "The source is cluster {cluster}, not {wanted}. If it is the standby of that cluster, \
             go on from it with --recover."
        )));
    }

    let topic =
        answered(topic, name).map_err(|error| Missing::Transient(error.text().to_owned()))?;
    let id = topic.topic_id;
    let wanted = mirror.source_topic;
    if !id.is_zero() && !wanted.is_zero() && id != wanted {
        let remedy = match mirror.source_name {
            Some(_) => format!(
                " Keep the old records with --stop --now, then go on with {}.",
                Command::new("--start").option("--topics", name).flag("--as NAME")
            ),
            None => String::new(),
        };
        return Err(Missing::Permanent(format!(
            "The source's topic was deleted and created again: its id is {id}, not {wanted}.{remedy}"
        )));
    }
    Ok(topic)
}

fn listed<'a>(metadata: &'a MetadataResponse, name: &str) -> Option<&'a MetadataResponseTopic> {
    metadata.topics.iter().find(|topic| topic.name.as_deref() == Some(name))
}

/// The topic of a Metadata response, or its error.
fn answered<'a>(
    topic: Option<&'a MetadataResponseTopic>,
    name: &str,
) -> Result<&'a MetadataResponseTopic, ApiError> {
    let code = topic
        .and_then(|topic| ErrorCode::from_code(topic.error_code))
        .unwrap_or(ErrorCode::UnknownTopicOrPartition);
    match topic {
        Some(topic) if topic.error_code == 0 => Ok(topic),
        _ => Err(ApiError::new(code, format!("The source returned {} for '{name}'.", code.name()))),
    }
}

/// The plan for starting a topic's mirror.
pub(super) struct Plan {
    pub(super) mirror: Mirror,
    /// The number of the source's partitions.
    pub(super) partitions: usize,
    /// For an existing topic: up to where each partition may keep its local records.
    pub(super) keep: Vec<Stored>,
    /// The settings that the topic gets at once.
    pub(super) settings: Changes,
    /// Whether a new topic may have the id of its source.
    pub(super) keeps_id: bool,
}

/// The error for the operator when a request to the source has failed.
pub(super) fn source_error(error: ClientError) -> ApiError {
    let text = plain_reason(&format!("The request to the source failed: {error}"));
    ApiError::new(ErrorCode::InvalidRequest, text)
}

pub(super) fn refused(text: String) -> ApiError {
    ApiError::new(ErrorCode::PolicyViolation, text)
}

/// A connected source cluster of a link, with its metadata for the topics that are to be mirrored.
pub(super) struct Opened {
    pub(super) link: Link,
    pub(super) source: Cluster,
    metadata: MetadataResponse,
    /// The source's name of each topic, by its name here.
    pub(super) names: BTreeMap<String, String>,
    /// The topics that the source has mirrored itself, once it has been asked.
    mirrored: Option<BTreeMap<String, Described>>,
}

impl Opened {
    /// Connects to the source of `link`, and fetches its metadata of the topics in `names`. Each
    /// has its name here, and its name at the source if removing the link's prefix does not give
    /// that.
    pub(super) async fn new(
        context: &Context,
        image: &Image,
        link: &str,
        names: &[(&str, Option<&str>)],
    ) -> Result<Self, ApiError> {
        let unknown = format!("There is no cluster mirror '{link}'.");
        let link = mirrors::link(image, link)
            .ok_or_else(|| ApiError::new(ErrorCode::ResourceNotFound, unknown))?;
        // Where the source opens the connections, it has the link too, but mirrors nothing over it.
        if link.is_offer() {
            return Err(refused(
                "This cluster is the link's source, and only opens connections for it. Send \
                 the request to the destination."
                    .to_owned(),
            ));
        }

        let mut source_names = BTreeMap::new();
        for &(name, given) in names {
            source_names.insert(name.to_owned(), source_name(image, &link, name, given)?);
        }

        let settings = settings(context, &link)
            .await
            .map_err(|why| ApiError::new(ErrorCode::InvalidConfig, why))?;
        let settings =
            vltava_client::Settings { request_timeout_ms: COMMAND_TIMEOUT_MS, ..settings };
        let mut source = Cluster::new(link.bootstrap(), settings, TIME_LIMIT);
        let metadata = source
            .metadata(Some(&Vec::from_iter(source_names.values().cloned())), false)
            .await
            .map_err(|error| source_error(source.with_cause(error)))?;
        Ok(Self { link, source, metadata, mirrored: None, names: source_names })
    }

    /// The source's own mirrors, present and stopped, by topic name. They tell which records two topics
    /// share. The source is asked only once: for one topic if only one is planned, and else for all.
    pub(super) async fn mirrored(&mut self) -> Result<&BTreeMap<String, Described>, ClientError> {
        if self.mirrored.is_none() {
            let only = match self.metadata.topics.as_slice() {
                [topic] => topic.name.as_deref(),
                _ => None,
            };
            let mirrored = match vltava_client::mirrors::stored(&mut self.source, only).await {
                // Apache Kafka has no mirrors.
                Err(ClientError::Unsupported(_)) => Vec::new(),
                Err(ClientError::Api(error))
                    if error.code == ErrorCode::ClusterAuthorizationFailed =>
                {
                    let why = "for a topic that exists here, the link's user needs DescribeConfigs on the source cluster";
                    return Err(ClientError::Api(ApiError::new(error.code, why)));
                }
                answer => answer?,
            };
            let by_name =
                mirrored.into_iter().map(|described| (described.topic.clone(), described));
            self.mirrored = Some(by_name.collect_map());
        }
        Ok(self.mirrored.get_or_insert_default())
    }

    /// Returns the new source of the local topic `name`, if the link leads to another cluster than
    /// that of its `mirror`, and that cluster's topic is a copy of the same topic.
    pub(super) async fn successor(
        &mut self,
        context: &Context,
        name: &str,
        mirror: &Mirror,
    ) -> Option<Mirror> {
        let cluster = self.metadata.cluster_id.clone()?;
        if cluster == mirror.source_cluster || cluster == context.cluster_id {
            return None;
        }
        let source_name = self.names.get(name)?.clone();
        let id = answered(listed(&self.metadata, &source_name), &source_name).ok()?.topic_id;

        // A standby's topic usually has the id of its source. If not, its mirror state names that id.
        let theirs = self.mirrored().await.ok()?.get(&source_name).map(|topic| &topic.mirror);
        let is_copy = id == mirror.source_topic
            || theirs.is_some_and(|theirs| {
                is_mirror_of(theirs, &mirror.source_cluster, mirror.source_topic)
            });
        let is_from_here = theirs.is_some_and(|theirs| {
            theirs.source_cluster == context.cluster_id && theirs.phase != Phase::Stopped
        });
        if !is_copy || is_from_here || mirror.source_topic.is_zero() {
            return None;
        }

        // Like a start, this gets a higher generation than both clusters know.
        let their_generation = theirs.map_or(-1, |theirs| theirs.generation);
        let generation = mirror.generation.max(their_generation).saturating_add(1);
        Some(Mirror { source_cluster: cluster, source_topic: id, generation, ..mirror.clone() })
    }

    /// Plans the start of the mirror for the local topic `name`: its source, its number of partitions
    /// and, if it exists already, the records that it may keep. `starting` adds the settings.
    pub(super) async fn plan(
        &mut self,
        context: &Context,
        image: &Image,
        name: &str,
    ) -> Result<Plan, ApiError> {
        let source_name = self.names.get(name).cloned().unwrap_or_default();
        let theirs = answered(listed(&self.metadata, &source_name), &source_name)?;
        if theirs.partitions.iter().all(|partition| partition.leader_epoch < 0) {
            return Err(refused(
                "The source reports no leader epochs: Kafka 2.1 or later is required.".into(),
            ));
        }

        let mirror = Mirror {
            link: self.link.name.clone(),
            source_cluster: self.metadata.cluster_id.clone().unwrap_or_default(),
            source_topic: theirs.topic_id,
            source_name: if self.link.prefix().is_some() {
                Some(source_name.clone())
            } else {
                None
            },
            ..Mirror::default()
        };

        let partitions = theirs.partitions.len();
        let mut plan =
            Plan { mirror, partitions, keep: Vec::new(), settings: Vec::new(), keeps_id: false };
        if let Some(ours) = image.topics.by_name(name) {
            let theirs = self.mirrored().await.map_err(source_error)?.get(&source_name).cloned();
            plan_shared_records(context, image, &mut self.source, ours, theirs, &mut plan).await?;
        }
        Ok(plan)
    }
}

/// The source's name for the local topic `name`. On a link with a prefix it is the `given` name,
/// else the name from the topic's earlier mirror over this link, else `name` without the prefix.
fn source_name(
    image: &Image,
    link: &Link,
    name: &str,
    given: Option<&str>,
) -> Result<String, ApiError> {
    let Some(prefix) = link.prefix() else {
        if given.is_some() {
            return Err(refused(
                "Only a link with a prefix gives a topic another name.".to_owned(),
            ));
        }
        return Ok(name.to_owned());
    };
    let Some(without_prefix) = name.strip_prefix(prefix) else {
        return Err(refused(format!(
            "The name '{name}' does not begin with the link's prefix '{prefix}'."
        )));
    };
    if let Some(given) = given {
        return Ok(given.to_owned());
    }

    let earlier = image
        .topics
        .id(name)
        .and_then(|id| mirrors::mirror_of(image, id))
        .filter(|mirror| mirror.link == link.name)
        .and_then(|mirror| mirror.source_name);
    Ok(earlier.unwrap_or_else(|| without_prefix.to_owned()))
}

/// Whether `mirror` copies, or has copied, the topic `id` of `cluster`.
fn is_mirror_of(mirror: &Mirror, cluster: &str, id: TopicId) -> bool {
    mirror.source_cluster == cluster && mirror.source_topic == id
}

/// Adds to `plan` which records the existing topic `ours` shares with the source, and so may keep.
/// `theirs` is the source's own mirror state of its topic.
///
/// The shared part ends at the last stop of a mirror between the two topics, in either direction.
/// Without such a stop they share nothing. Each start of a mirror gets a higher *generation* than
/// both clusters know, so the higher generation tells which cluster has the last stop.
async fn plan_shared_records(
    context: &Context,
    image: &Image,
    source: &mut Cluster,
    ours: &TopicImage,
    theirs: Option<Described>,
    plan: &mut Plan,
) -> Result<(), ApiError> {
    let name = &*ours.name;
    if plan.mirror.source_topic == ours.id && plan.mirror.source_cluster == context.cluster_id {
        return Err(refused(format!("Topic '{name}' cannot be mirrored from itself.")));
    }
    if ours.partitions.len() > plan.partitions {
        return Err(refused(format!(
            "Topic '{name}' has more partitions than at the source, so it cannot be mirrored. \
             Add partitions at the source first."
        )));
    }

    // A topic that has never been a mirror has the generation -1.
    let their_generation = theirs.as_ref().map_or(-1, |theirs| theirs.mirror.generation);
    // From here on, the source's mirror counts only if it is a mirror of this very topic.
    let theirs = theirs.filter(|theirs| is_mirror_of(&theirs.mirror, &context.cluster_id, ours.id));
    if theirs.as_ref().is_some_and(|theirs| theirs.mirror.phase != Phase::Stopped) {
        return Err(refused(format!(
            "The source mirrors '{name}' from this cluster. Stop that mirror first."
        )));
    }

    let our_mirror = mirrors::mirror_of(image, ours.id);
    let our_generation = our_mirror.as_ref().map_or(-1, |our_mirror| our_mirror.generation);
    plan.mirror.generation = our_generation.max(their_generation).saturating_add(1);

    // Without an id, the source's topic may be another one of the same name.
    let cluster = plan.mirror.source_cluster.as_str();
    let id = plan.mirror.source_topic;
    let had_same_source = our_mirror
        .is_some_and(|our_mirror| is_mirror_of(&our_mirror, cluster, id) && !id.is_zero());
    let stops: Vec<Stored> = match theirs {
        // A failback: the source's topic was last a mirror of this one.
        Some(theirs) if their_generation > our_generation => {
            theirs.partitions.into_iter().map(|status| status.stored).collect()
        }
        // A restart: this topic was last a mirror of the source's.
        _ if had_same_source && our_generation > their_generation => {
            mirrors::all_stored(image, ours).into_iter().map(|(_, stored)| stored).collect()
        }
        _ => Vec::new(),
    };

    // A partition without such a stop keeps nothing.
    plan.keep = (0..ours.partitions.len())
        .map(|index| {
            let shared = stops.get(index).map_or(Point::NOTHING, machine::shared);
            Stored { keep: Some(shared), ..Stored::default() }
        })
        .collect();
    // Add the offsets at which the kept records begin.
    crate::starts::plan_start_offsets(context, image, source, name, plan)
        .await
        .map_err(source_error)
}
