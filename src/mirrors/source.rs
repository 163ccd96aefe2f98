//! The source cluster of a link: how to connect to it, and the plan for a topic that begins to be mirrored from it.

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
use vltava_protocol::collect::CollectMap;
use vltava_protocol::error::{ApiError, ErrorCode};
use vltava_protocol::mirrors::link::{Link, OPENED_BY};
use vltava_protocol::mirrors::state::{Described, Mirror, Phase, Point, Stored, plain_reason};
use vltava_protocol::types::list_items;
use vltava_protocol::wire::messages::metadata::{MetadataResponse, MetadataResponseTopic};
use vltava_requests::api::context::Context;

/// How long the source may take to accept a connection, or to name its leaders.
const TIME_LIMIT: Duration = Duration::from_secs(3);
/// The most addresses that are tried at once.
const GREETED_MAX: usize = 32;

/// Loads the link's security settings and the files that they name. The error contains no secret.
fn security(link: &Link, config: &Config, aws: Identity) -> Result<Security, String> {
    let setting = |key: &str| match key {
        // The broker's own credentials must not be used for another cluster, and a link must not override the broker's
        // limits.
        vltava_config::JAAS_FILE | sasl::LISTENER => None,
        sasl::JAVA_ALLOWED_URLS | sasl::JAVA_ALLOWED_FILES => java_switch(key),
        sasl::ALLOWED_URLS => config.of_listener("", None, key),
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
        // The host name of a source that opens the link is only its own claim.
        let hosts = if link.get(OPENED_BY).is_none() {
            config.mirror_aws_hosts().to_vec()
        } else {
            Vec::new()
        };
        protection.login = Some(Arc::new(aws.login(&setting, Some(hosts))?));
    } else if protocol.starts_with("SASL") {
        let name = link.get("sasl.mechanism").unwrap_or("GSSAPI").trim();
        let mechanism = Mechanism::from_name(name);
        let mechanism =
            mechanism.ok_or_else(|| format!("sasl.mechanism: unknown mechanism {name}"))?;
        let login = Login::load(mechanism, &|_: Mechanism, key: &str| setting(key))?;
        protection.login = Some(Arc::new(login));
    }
    Ok(Security::new(protection))
}

/// The name with which a link logs in, if it does so with a password. Such a login needs no file.
pub(super) fn user(link: &Link) -> Option<String> {
    let name = link.get("sasl.mechanism")?.trim();
    let has_password = name == "PLAIN" || name.starts_with("SCRAM-");
    let setting = |_: Mechanism, key: &str| {
        link.get(key).filter(|_| key == "sasl.jaas.config").map(str::to_owned)
    };
    let login = Login::load(Mechanism::from_name(name).filter(|_| has_password)?, &setting).ok()?;
    login.password_user().map(str::to_owned)
}

/// The settings of connections over `link`.
pub(super) async fn settings(
    context: &Context,
    link: &Link,
) -> Result<vltava_client::Settings, String> {
    let mirrors = Mirrors::of(context);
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
pub(super) async fn greeted(
    link: &Link,
    settings: vltava_client::Settings,
) -> Result<Cluster, ClientError> {
    let mut attempts = JoinSet::new();
    for address in list_items(link.bootstrap()).take(GREETED_MAX) {
        let mut one = cluster_at(address, settings.clone()).within(Duration::ZERO);
        attempts.spawn_local(async move {
            match Box::pin(one.any()).await {
                Ok(_) => Ok(one.within(TIME_LIMIT)),
                Err(error) => Err(one.with_cause(error)),
            }
        });
    }
    let mut last = ClientError::Timeout("None of the source's addresses answers.".to_owned());
    while let Some(ended) = attempts.join_next().await {
        match ended {
            Ok(Ok(cluster)) => return Ok(cluster),
            Ok(Err(error)) => last = error,
            Err(_) => {}
        }
    }
    Err(last)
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

/// Like `find`, for a caller that has looked the source's name up itself.
pub(super) fn identify<'a>(
    metadata: &MetadataResponse,
    topic: Option<&'a MetadataResponseTopic>,
    name: &str,
    mirror: &Mirror,
) -> Result<&'a MetadataResponseTopic, Missing> {
    let cluster = metadata.cluster_id.as_deref();
    let wanted = &mirror.source_cluster;
    if let Some(cluster) = cluster.filter(|cluster| *cluster != wanted.as_str()) {
        return Err(Missing::Permanent(format!("The source is cluster {cluster}, not {wanted}.")));
    }
    let topic =
        answered(topic, name).map_err(|error| Missing::Transient(error.text().to_owned()))?;
    let id = topic.topic_id;
    let wanted = mirror.source_topic;
    if !id.is_zero() && !wanted.is_zero() && id != wanted {
        let way = match mirror.source_name {
            Some(_) => format!(
                " Keep the old records with --stop --now, then go on with --start --topics {name} --as NAME."
            ),
            None => String::new(),
        };
        return Err(Missing::Permanent(format!(
            "The source's topic was deleted and created again: its id is {id}, not {wanted}.{way}"
        )));
    }
    Ok(topic)
}

fn listed<'a>(metadata: &'a MetadataResponse, name: &str) -> Option<&'a MetadataResponseTopic> {
    metadata.topics.iter().find(|topic| topic.name.as_deref() == Some(name))
}

fn answered<'a>(
    topic: Option<&'a MetadataResponseTopic>,
    name: &str,
) -> Result<&'a MetadataResponseTopic, ApiError> {
    let code = topic
        .and_then(|topic| ErrorCode::from_code(topic.error_code))
        .unwrap_or(ErrorCode::UnknownTopicOrPartition);
    let refusal =
        || ApiError::new(code, format!("The source returned {} for '{name}'.", code.name()));
    topic.filter(|topic| topic.error_code == 0).ok_or_else(refusal)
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

pub(super) fn unanswered(error: ClientError) -> ApiError {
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
    /// `names` has the topics' names here, each with the source's if the prefix does not lead to that.
    pub(super) async fn new(
        context: &Context,
        image: &Image,
        link: &str,
        names: &[(&str, Option<&str>)],
    ) -> Result<Self, ApiError> {
        let unknown = format!("There is no cluster mirror '{link}'.");
        let link = mirrors::link(image, link)
            .ok_or_else(|| ApiError::new(ErrorCode::ResourceNotFound, unknown))?;
        if link.is_offer() {
            return Err(refused(
                "This end of the link only opens connections: ask the destination.".to_owned(),
            ));
        }
        let prefix = link.prefix();
        let names = names.iter().map(|&(name, given)| {
            let former = || {
                mirrors::mirror_of(image, image.topics.id(name)?)
                    .filter(|it| it.link == link.name)?
                    .source_name
            };
            let theirs = match prefix {
                None if given.is_some() => {
                    Err("Only a link with a prefix gives a topic another name.".to_owned())
                }
                None => Ok(name.to_owned()),
                Some(prefix) => match name.strip_prefix(prefix) {
                    Some(rest) => Ok(given
                        .map(str::to_owned)
                        .or_else(former)
                        .unwrap_or_else(|| rest.to_owned())),
                    None => Err(format!(
                        "The name '{name}' does not begin with the link's prefix '{prefix}'."
                    )),
                },
            };
            Ok((name.to_owned(), theirs.map_err(refused)?))
        });
        let names: BTreeMap<_, _> = names.collect::<Result<_, ApiError>>()?;
        let settings = settings(context, &link).await;
        let settings = settings.map_err(|why| ApiError::new(ErrorCode::InvalidConfig, why))?;
        let mut source = cluster(&link, settings);
        let metadata = source
            .metadata(Some(&Vec::from_iter(names.values().cloned())), false)
            .await
            .map_err(|error| unanswered(source.with_cause(error)))?;
        Ok(Self { link, source, metadata, mirrored: None, names })
    }

    /// The topics that the source has itself mirrored, possibly more than those opened. One request fetches all.
    pub(super) async fn mirrored(&mut self) -> Result<&BTreeMap<String, Described>, ClientError> {
        if self.mirrored.is_none() {
            let topics = &self.metadata.topics;
            let only =
                topics.first().filter(|_| topics.len() == 1).and_then(|it| it.name.as_deref());
            let all = match vltava_client::mirrors::stored(&mut self.source, only).await {
                Err(ClientError::Unsupported(_)) => Vec::new(),
                Err(ClientError::Api(error))
                    if error.code == ErrorCode::ClusterAuthorizationFailed =>
                {
                    let why = "for a topic that exists here, the link's user needs DescribeConfigs on the source cluster";
                    return Err(ClientError::Api(ApiError::new(error.code, why)));
                }
                found => found?,
            };
            self.mirrored = Some(all.into_iter().map(|one| (one.topic.clone(), one)).collect_map());
        }
        Ok(self.mirrored.get_or_insert_default())
    }

    /// Plans which records one topic keeps when its mirror starts. `starting` adds the rest of the plan.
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
            source_name: self.link.prefix().map(|_| source_name.clone()),
            ..Mirror::default()
        };
        let partitions = theirs.partitions.len();
        let mut plan =
            Plan { mirror, partitions, keep: Vec::new(), settings: Vec::new(), keeps_id: false };
        if let Some(ours) = image.topics.by_name(name) {
            let theirs = self.mirrored().await.map_err(unanswered)?.get(&source_name).cloned();
            relate(context, image, &mut self.source, (ours, theirs), &mut plan).await?;
        }
        Ok(plan)
    }
}

/// Finds the part that an existing topic shares with the source, by the last stop of a mirror between the two, in
/// either direction. Without one it shares nothing.
async fn relate(
    context: &Context,
    image: &Image,
    source: &mut Cluster,
    (ours, theirs): (&TopicImage, Option<Described>),
    plan: &mut Plan,
) -> Result<(), ApiError> {
    let name = &*ours.name;
    if plan.mirror.source_topic == ours.id && plan.mirror.source_cluster == context.cluster_id {
        return Err(refused(format!("Topic '{name}' cannot be mirrored from itself.")));
    }
    if ours.partitions.len() > plan.partitions {
        return Err(refused(format!("Topic '{name}' has more partitions than at the source.")));
    }
    let their_generation = theirs.as_ref().map_or(-1, |theirs| theirs.mirror.generation);
    let is_from = |mirror: &Mirror, cluster: &str, id| {
        mirror.source_cluster == cluster && mirror.source_topic == id
    };
    let theirs = theirs.filter(|it| is_from(&it.mirror, &context.cluster_id, ours.id));
    if theirs.as_ref().is_some_and(|theirs| theirs.mirror.phase != Phase::Stopped) {
        return Err(refused(format!("The source mirrors '{name}' from here: stop that first.")));
    }
    let own = mirrors::mirror_of(image, ours.id);
    let own_generation = own.as_ref().map_or(-1, |own| own.generation);
    plan.mirror.generation = own_generation.max(their_generation).saturating_add(1);
    // Without an id, the source's topic may be another one of the same name.
    let cluster = plan.mirror.source_cluster.as_str();
    let id = plan.mirror.source_topic;
    let is_again = own.is_some_and(|own| is_from(&own, cluster, id) && !id.is_zero());
    let stops: Vec<Stored> = match theirs {
        // An earlier mirror's stop offsets count only if the other cluster's topic has not been mirrored into since.
        Some(theirs) if their_generation > own_generation => {
            theirs.partitions.into_iter().map(|status| status.stored).collect()
        }
        _ if is_again && own_generation > their_generation => {
            mirrors::all_stored(image, ours).into_iter().map(|it| it.1).collect()
        }
        _ => Vec::new(),
    };
    let shared = |index: usize| stops.get(index).map_or(Point::NOTHING, machine::shared);
    let kept = |index| Stored { keep: Some(shared(index)), ..Stored::default() };
    plan.keep = (0..ours.partitions.len()).map(kept).collect();
    crate::starts::plan_heads(context, image, source, name, plan).await.map_err(unanswered)
}
