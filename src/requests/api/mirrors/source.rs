//! The other cluster of a link: the way to it, and the plan for a topic that begins to be mirrored from it.

use std::sync::Arc;
use std::time::Duration;

use tokio::task::JoinSet;

use super::machine;
use crate::api::context::Context;
use crate::client::mirrors::link::{BOOTSTRAP, Link};
use crate::client::mirrors::state::{Described, Mirror, Phase, Point, Stored, plain_reason};
use crate::client::{self, ClientError, Cluster, Protection, Route, Security};
use crate::config::{Config, java_switch, master_key};
use crate::error::{ApiError, ErrorCode};
use crate::metadata::topics::TopicImage;
use crate::metadata::{Image, mirrors};
use crate::sasl::{self, Login, Mechanism};
use crate::tls;
use crate::wire::messages::describe_configs::{DescribeConfigsRequest, DescribeConfigsResource};
use crate::wire::messages::metadata::{MetadataResponse, MetadataResponseTopic};

/// How long the source may take to accept a connection, or to name its leaders.
const PATIENCE: Duration = Duration::from_secs(3);
/// The settings that a new topic has from its first moment: with others it might drop records, or refuse them later.
const FIRST_SETTINGS: [&str; 6] = [
    "cleanup.policy",
    "delete.retention.ms",
    "max.message.bytes",
    "min.compaction.lag.ms",
    "retention.bytes",
    "retention.ms",
];
/// The setting of a topic that is encrypted on the disk. Its keys belong to one cluster.
const ENCRYPTION: &str = "encryption.key";
/// The most addresses that are tried at once.
const GREETED_MAX: usize = 32;
/// The source of a value in DescribeConfigs that nobody has set.
const DEFAULT: i8 = 5;

/// Reads the files that the link names. The error has no secret.
fn security(link: &Link, config: &Config) -> Result<Security, String> {
    let setting = |key: &str| match key {
        // The broker's own login is not for another cluster, and its limits are not the link's to lift.
        sasl::JAAS_FILE | sasl::LISTENER => None,
        sasl::JAVA_ALLOWED_URLS | sasl::JAVA_ALLOWED_FILES => java_switch(key),
        sasl::ALLOWED_URLS => config.of_listener("", None, key),
        _ => link.get(key).map(str::to_owned),
    };
    let (protocol, mut protection) = (link.protocol(), Protection::default());
    if protocol.ends_with("SSL") {
        protection.tls = Some(Arc::new(tls::Client::load(&setting)?));
    }
    if protocol.starts_with("SASL") {
        let name = link.get("sasl.mechanism").unwrap_or("GSSAPI").trim();
        let mechanism = Mechanism::from_name(name);
        let mechanism = mechanism.ok_or_else(|| format!("sasl.mechanism: there is no {name}"))?;
        let login = Login::load(mechanism, &|_: Mechanism, key: &str| setting(key))?;
        protection.login = Some(Arc::new(login));
    }
    Ok(Security::new(protection))
}

/// The settings of connections over `link`.
pub(super) async fn settings(context: &Context, link: &Link) -> Result<client::Settings, String> {
    let (owned, config) = (link.clone(), context.config.load_full());
    let loading = crate::blocking::spawn_blocking(move || security(&owned, &config));
    let security = loading.await.map_err(|_| "The settings cannot be read.".to_owned())??;
    Ok(client::Settings {
        client_id: format!("mirror-{}-{}", link.name, context.node_id),
        connect_timeout_ms: 3_000,
        request_timeout_ms: 30_000,
        route: Route { transport: context.mirrors.transport.clone(), security },
        ..client::Settings::default()
    })
}

/// The source as a client sees it. Nothing is connected yet.
pub(super) fn cluster(link: &Link, settings: client::Settings) -> Cluster {
    cluster_at(link.get(BOOTSTRAP).unwrap_or_default(), settings)
}

fn cluster_at(bootstrap: &str, settings: client::Settings) -> Cluster {
    let settings = client::Settings { request_timeout_ms: 5_000, ..settings };
    Cluster::new(bootstrap, settings, PATIENCE)
}

/// The source, connected at the first of its addresses that answers. All are tried at once, for a caller in a hurry.
pub(super) async fn greeted(
    link: &Link,
    settings: client::Settings,
) -> Result<Cluster, ClientError> {
    let mut attempts = JoinSet::new();
    for address in link.get(BOOTSTRAP).unwrap_or_default().split(',').take(GREETED_MAX) {
        let mut one = cluster_at(address, settings.clone());
        attempts.spawn_local(async move {
            let opened = Box::pin(one.any()).await;
            opened.map(|_| one)
        });
    }
    let mut last = ClientError::Timeout("No address answers.".to_owned());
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
    /// It may pass.
    ForNow(String),
    /// It is another cluster, or another topic.
    ForGood(String),
}

/// The topic in the source's metadata, if it is the one that `mirror` has begun with.
pub(super) fn find<'a>(
    metadata: &'a MetadataResponse,
    name: &str,
    mirror: &Mirror,
) -> Result<&'a MetadataResponseTopic, Missing> {
    let (cluster, wanted) = (metadata.cluster_id.as_deref(), &mirror.source_cluster);
    if let Some(cluster) = cluster.filter(|cluster| *cluster != wanted.as_str()) {
        return Err(Missing::ForGood(format!("The source is cluster {cluster}, not {wanted}.")));
    }
    let topic = named(metadata, name).map_err(|error| Missing::ForNow(error.text().to_owned()))?;
    let (id, wanted) = (topic.topic_id, mirror.source_topic);
    if !id.is_zero() && !wanted.is_zero() && id != wanted {
        return Err(Missing::ForGood(format!(
            "The source's topic was deleted and made anew: its id is {id}, not {wanted}."
        )));
    }
    Ok(topic)
}

fn named<'a>(
    metadata: &'a MetadataResponse,
    name: &str,
) -> Result<&'a MetadataResponseTopic, ApiError> {
    let topic = metadata.topics.iter().find(|topic| topic.name.as_deref() == Some(name));
    let code = topic.and_then(|topic| ErrorCode::from_code(topic.error_code));
    let code = code.unwrap_or(ErrorCode::UnknownTopicOrPartition);
    let refusal =
        || ApiError::new(code, format!("The source answers {} for '{name}'.", code.name()));
    topic.filter(|topic| topic.error_code == 0).ok_or_else(refusal)
}

/// The facts for the start of a mirror.
pub(super) struct Plan {
    pub(super) mirror: Mirror,
    /// The number of the source's partitions.
    pub(super) partitions: usize,
    /// The part that each partition of an existing topic may keep.
    pub(super) keep: Vec<Point>,
    /// The settings of a new topic.
    pub(super) settings: Vec<(String, Option<String>)>,
}

fn unanswered(error: ClientError) -> ApiError {
    let text = plain_reason(&format!("The source cannot be asked: {error}"));
    ApiError::new(ErrorCode::InvalidRequest, text)
}

fn refused(text: String) -> ApiError {
    ApiError::new(ErrorCode::PolicyViolation, text)
}

/// Asks the source of the link `link` about the topic `name`.
pub(super) async fn plan(
    context: &Context,
    image: &Image,
    link: &str,
    name: &str,
) -> Result<Plan, ApiError> {
    let unknown = format!("There is no cluster mirror '{link}'.");
    let link = mirrors::link(image, link);
    let link = link.ok_or_else(|| ApiError::new(ErrorCode::ResourceNotFound, unknown))?;
    let settings = settings(context, &link).await;
    let settings = settings.map_err(|why| ApiError::new(ErrorCode::InvalidConfig, why))?;
    let mut source = cluster(&link, settings);
    let metadata = source.metadata(Some(&[name.to_owned()]), false).await.map_err(unanswered)?;
    let theirs = named(&metadata, name)?;
    if theirs.partitions.iter().all(|partition| partition.leader_epoch < 0) {
        return Err(refused(
            "The source names no leader epochs: Kafka has them from 2.1 on.".into(),
        ));
    }
    let mirror = Mirror {
        link: link.name,
        source_cluster: metadata.cluster_id.clone().unwrap_or_default(),
        source_topic: theirs.topic_id,
        ..Mirror::default()
    };
    let partitions = theirs.partitions.len();
    let mut plan = Plan { mirror, partitions, keep: Vec::new(), settings: Vec::new() };
    match image.topics.by_name(name) {
        Some(ours) => relate(context, image, &mut source, ours, &mut plan).await?,
        None => {
            plan.settings = first_settings(&mut source, name).await.map_err(unanswered)?;
            check_encryption(name, &mut plan.settings, context.config.load().log_encryption_key())?;
            // Without the permission to ask, a later way back may copy more than the difference.
            let theirs = their_mirror(&mut source, name).await.ok().flatten();
            plan.mirror.generation = theirs.map_or(0, |it| it.mirror.generation.saturating_add(1));
        }
    }
    Ok(plan)
}

/// Takes the source's key out of a new topic's settings. Refuses if the records would be in clear here. `own_key` is
/// this cluster's key for all topics.
fn check_encryption(
    name: &str,
    settings: &mut Vec<(String, Option<String>)>,
    own_key: &str,
) -> Result<(), ApiError> {
    let theirs = settings.iter().find(|(key, _)| key == ENCRYPTION);
    let is_encrypted = theirs.and_then(|(_, value)| master_key(value.as_deref()?)).is_some();
    settings.retain(|(key, _)| key != ENCRYPTION);
    if is_encrypted && master_key(own_key).is_none() {
        return Err(refused(format!(
            "Topic '{name}' is encrypted at the source. Create it here with an {ENCRYPTION}, or with \
             {ENCRYPTION}=none, and start it then."
        )));
    }
    Ok(())
}

/// The values of [`FIRST_SETTINGS`] and of [`ENCRYPTION`] that are set at the source.
async fn first_settings(
    source: &mut Cluster,
    name: &str,
) -> Result<Vec<(String, Option<String>)>, ClientError> {
    let keys: Vec<_> = FIRST_SETTINGS.into_iter().chain([ENCRYPTION]).map(str::to_owned).collect();
    let resource = DescribeConfigsResource {
        resource_type: 2,
        resource_name: name.to_owned(),
        configuration_keys: Some(keys.clone()),
        ..Default::default()
    };
    let request = DescribeConfigsRequest { resources: vec![resource], ..Default::default() };
    let mut settings = Vec::new();
    for result in source.ask(&request).await?.results {
        ClientError::check(result.error_code, result.error_message)?;
        let set = result
            .configs
            .into_iter()
            .filter(|config| config.config_source != DEFAULT && keys.contains(&config.name));
        settings.extend(set.map(|config| (config.name, config.value)));
    }
    Ok(settings)
}

/// The state of the topic at the source, if that has mirrored it too.
async fn their_mirror(source: &mut Cluster, name: &str) -> Result<Option<Described>, ClientError> {
    match client::mirrors::stored(source, Some(name)).await {
        Err(ClientError::Unsupported(_)) => Ok(None),
        found => Ok(found?.pop()),
    }
}

/// Finds the part that an existing topic shares with the source, by the last stop of a mirror between the two, in
/// either direction. Without one it shares nothing.
async fn relate(
    context: &Context,
    image: &Image,
    source: &mut Cluster,
    ours: &TopicImage,
    plan: &mut Plan,
) -> Result<(), ApiError> {
    let name = &*ours.name;
    if plan.mirror.source_topic == ours.id {
        return Err(refused(format!("Topic '{name}' cannot be mirrored from itself.")));
    }
    if ours.partitions.len() > plan.partitions {
        return Err(refused(format!("Topic '{name}' has more partitions than at the source.")));
    }
    let theirs = their_mirror(source, name).await.map_err(unanswered)?;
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
    let (cluster, id) = (plan.mirror.source_cluster.as_str(), plan.mirror.source_topic);
    let is_again = own.is_some_and(|own| is_from(&own, cluster, id) && !id.is_zero());
    let stops: Vec<Stored> = match theirs {
        // A stop counts only if the other side has not been mirrored into since.
        Some(theirs) if their_generation > own_generation => {
            theirs.partitions.into_iter().map(|status| status.stored).collect()
        }
        _ if is_again && own_generation > their_generation => {
            mirrors::all_stored(image, ours).into_iter().map(|it| it.1).collect()
        }
        _ => Vec::new(),
    };
    let shared = |index: usize| stops.get(index).map_or(Point::NOTHING, machine::shared);
    plan.keep = (0..ours.partitions.len()).map(shared).collect();
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_encrypted_topic_is_not_created_in_clear() {
        let checked = |theirs: &str, own_key: &str| {
            let mut settings = vec![(ENCRYPTION.to_owned(), Some(theirs.to_owned()))];
            check_encryption("t", &mut settings, own_key).ok().map(|()| settings.len())
        };
        assert_eq!((checked("k", ""), checked("k", "none")), (None, None));
        assert_eq!((checked("k", "all"), checked("none", "")), (Some(0), Some(0)));
    }
}
