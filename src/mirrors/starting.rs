//! Plans the start of many topics over one connection to the source: their settings, and the reasons to refuse them.
//!
//! A mirror is a read-only copy of a topic of another cluster, the *source*, which a *link*
//! describes. A link may give its topics a *prefix* here. A topic with *masks* hides the fields that
//! its schemas tag as sensitive, so it needs these schemas before its first record is read.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use crate::exposure::{self, Occasion};
use crate::holding::why_misread;
use crate::link_sync::schemas::{self, Lacking, Reading};
use crate::source::{Opened, Plan, refused, source_error};
use crate::topic_settings::{self, Answer, Extent, Rules, Theirs, storage_kind};
use vltava_client::admin::settings::{BROKER, Scope, describe_request};
use vltava_client::mirrors::questions;
use vltava_client::{ClientError, Cluster, identity};
use vltava_config::master_key;
use vltava_metadata::configs::ConfigMap;
use vltava_metadata::masks::{self, MASKED_TAGS};
use vltava_metadata::own_settings::ENCRYPTION_KEY;
use vltava_metadata::{Image, mirrors};
use vltava_protocol::collect::CollectMap;
use vltava_protocol::error::ApiError;
use vltava_protocol::mirrors::link::{
    ACCEPT_CONFLICTS, Link, PREFIX, REMOTE_TOPICS, SCHEMAS, TIERED,
};
use vltava_protocol::mirrors::questions::{BucketQuestion, fingerprint};
use vltava_protocol::mirrors::state::{Described, Mirror, Phase};
use vltava_protocol::types::is_topic_of_nodes;
use vltava_registry::Misread;
use vltava_requests::api::context::Context;

/// Plans the start of mirroring for each topic in `names`, in their order: which local records it
/// keeps, and which settings it gets. A topic that must not be mirrored gets its own error.
///
/// Each entry of `names` has the topic's name here, and perhaps an explicit name at the source.
///
/// What all topics need is read from the source first. Then each topic is refused if:
///
/// - its name under the link's prefix would make a second or a circular copy;
/// - its records are in object storage at the source, and the link does not allow that;
/// - its masked fields would not be hidden here from the first record on;
/// - it would lose the protection of the source's authorizer, or arrive without its masked fields;
/// - its schema ids mean other schemas here; or
/// - it is new here, is encrypted at the source, and would not be encrypted here.
pub(super) async fn plan_all(
    context: &Arc<Context>,
    image: &Image,
    link: &str,
    names: &[(&str, Option<&str>)],
) -> Result<Vec<Result<Plan, ApiError>>, ApiError> {
    let mut opened = Opened::new(context, image, link, names).await?;
    let source_names = Vec::from_iter(opened.names.values().cloned());
    let mut source_settings =
        topic_settings::ask(&mut opened.source, &source_names).await.map_err(source_error)?;
    // Best effort: if the source denies listing its own mirrors, a later failback may copy more than needed.
    let source_mirrors = opened.mirrored().await.cloned().unwrap_or_default();
    // The source's default encryption key, for topics that do not name one.
    let default_key = encryption_key(&mut opened.source).await.unwrap_or_default();

    let config = context.config.load_full();
    let rules = Rules::new(&config, &opened.link);
    // The local names of the topics that the link mirrors already, by their names at the source.
    let local_names = live_names(image, link);

    // The schemas are compared for the topics that are not mirrored yet, and whose settings were read.
    let mut new_topics: BTreeMap<_, _> =
        opened.names.clone().into_iter().map(|(ours, theirs)| (theirs, ours)).collect();
    new_topics.retain(|theirs, ours| {
        !local_names.contains_key(theirs)
            && !mirrors::is_mirrored(image, ours)
            && matches!(source_settings.topics.get(theirs), Some(Ok(_)))
    });
    let has_masks =
        source_settings.topics.values().flatten().any(|theirs| rules.copies_masks(theirs));
    let (lacking, misread) =
        Box::pin(compare_schemas(context, &mut opened, new_topics, has_masks)).await;

    let may_share_bucket = may_share_bucket(context, &mut opened.source, &source_settings).await;

    // If the source gives no answer, `holding` asks again before the first fetch.
    let finding =
        exposure::find(context, &opened.link, &mut opened.source, &opened.names, Occasion::Start);
    let mut exposed = Box::pin(finding).await.unwrap_or_default();

    let mut plans = Vec::new();
    for &(name, _) in names {
        let planned = opened.plan(context, image, name).await;
        let source_name = opened.names.get(name).cloned().unwrap_or_default();
        let settings = source_settings.topics.get(&source_name);
        let exposure = exposed.remove(name);
        let access = Box::pin(check_access(&mut opened, &source_name, settings, exposure)).await;
        plans.push(planned.and_then(|mut plan| {
            // The source's own mirror state of the topic, if it has itself copied it from another cluster.
            let upstream = source_mirrors.get(&source_name);
            check_renaming(context, &opened.link, name, &plan.mirror, &local_names, upstream)?;

            let theirs = source_settings
                .topics
                .remove(&source_name)
                .unwrap_or_else(|| {
                    Err(ClientError::Protocol("The source returned no settings.".to_owned()))
                })
                .map_err(source_error)?;
            if !rules.copies_tiering(&theirs) {
                check_storage(&source_name, &theirs, &opened.link)?;
            }
            if rules.copies_masks(&theirs) {
                let incomplete = lacking.as_ref().map(|lacking| &lacking.incomplete);
                check_masks(name, &theirs, config.has_authorizer(), incomplete)?;
                check_upstream(&source_name, &theirs, &lacking)?;
            }
            // Generation 0 means that neither topic has been a mirror before. The way back of a switch
            // must not be refused, and `holding` keeps its records back instead.
            if plan.mirror.generation == 0 && !mirrors::is_mirrored(image, name) {
                check_conflicts(name, &theirs, &opened.link, &lacking)?;
                check_misread(name, &misread)?;
                access?;
            }

            if image.topics.id(name).is_some() {
                // An existing topic gets no shorter retention yet. Until its records are compared
                // with the source's, they may be the only copy.
                let ours = image.configs.topic(name).map(|ours| &**ours);
                plan.settings = rules.changes(&theirs, ours, Extent::NoLoss);
                return Ok(plan);
            }

            // The topic will be created.
            let key = theirs.get(ENCRYPTION_KEY).map_or(&default_key, |setting| &setting.value);
            if opened.link.topic_settings().all(|(key, _)| key != ENCRYPTION_KEY) {
                check_encryption(name, key, config.log_encryption_key())?;
            }
            plan.settings = rules.initial_settings(&theirs);

            // The new topic gets the source's id, unless the id may have been in use here, or it
            // names objects in a bucket that both clusters may share.
            let uses_bucket = may_share_bucket && storage_kind(&theirs).is_some();
            plan.keeps_id = !uses_bucket && is_id_unused(context, &plan.mirror, upstream);
            // The generation counts the starts of mirrors, and goes on from that of the source.
            plan.mirror.generation =
                upstream.map_or(0, |upstream| upstream.mirror.generation.saturating_add(1));
            Ok(plan)
        }));
    }
    Ok(plans)
}

/// Whether the id of the source's topic cannot have been in use here, nor come into use by another copy.
/// `upstream` is the source's own mirror state of the topic.
fn is_id_unused(context: &Context, mirror: &Mirror, upstream: Option<&Described>) -> bool {
    let is_from_here = mirror.source_cluster == context.cluster_id
        || upstream.is_some_and(|upstream| upstream.mirror.source_cluster == context.cluster_id);
    let is_renamed = mirror.source_name.is_some();
    !is_from_here && !is_renamed
}

/// Refuses the source's topic `name` for the reason `exposure`, or if a standby would get blanks for its
/// masked fields. `theirs` are its settings.
async fn check_access(
    opened: &mut Opened,
    name: &str,
    theirs: Option<&Result<Theirs, ClientError>>,
    exposure: Option<String>,
) -> Result<(), ApiError> {
    if let Some(why) = exposure {
        return Err(refused(why));
    }
    let tags = theirs.and_then(|theirs| theirs.as_ref().ok()?.get(MASKED_TAGS));
    let tags = tags.map_or("", |setting| setting.value.as_str());
    let why = exposure::why_blank(&opened.link, &mut opened.source, name, tags).await;
    why.map_err(source_error)?.map_or(Ok(()), |why| Err(refused(why)))
}

/// Refuses a masked topic whose schemas the source has itself failed to copy from another cluster. Only
/// the source knows which of its ids are in doubt, so the wrong fields could be masked here.
fn check_upstream(
    name: &str,
    theirs: &Theirs,
    lacking: &Result<Lacking, String>,
) -> Result<(), ApiError> {
    let mut in_doubt = lacking.iter().flat_map(|lacking| &lacking.in_doubt);
    match in_doubt.find(|subject| uses_subject(name, theirs, subject)) {
        Some(subject) => Err(refused(format!(
            "The source has mirrored '{name}' itself, and its schemas of '{subject}' differ from the original ones. \
             Resolve that at the source first."
        ))),
        None => Ok(()),
    }
}

/// Finds which of the source's schemas this cluster lacks, if masks or the link need them, and which
/// would be misread here. `new_topics` has the names here, by those at the source.
async fn compare_schemas(
    context: &Arc<Context>,
    opened: &mut Opened,
    new_topics: BTreeMap<String, String>,
    has_masks: bool,
) -> (Result<Lacking, String>, Result<Misread, String>) {
    let Opened { link, source, .. } = opened;
    let misread = Reading::default().misread(context, link, source, new_topics.clone()).await;
    if has_masks || link.is_on(SCHEMAS) {
        (schemas::before_start(context, link, source, new_topics).await, misread)
    } else {
        (Ok(Lacking::default()), misread)
    }
}

/// The topics that a link mirrors now under another name: their names here, by those at the source.
pub(super) fn live_names(image: &Image, link: &str) -> BTreeMap<String, String> {
    mirrors::mirrors(image)
        .filter(|(_, mirror)| mirror.link == link && mirror.phase != Phase::Stopped)
        .filter_map(|(topic, mirror)| Some((mirror.source_name?, topic.name.to_string())))
        .collect()
}

/// On a link with a prefix, refuses a second copy of a topic, an internal topic, and a topic whose
/// records would go round in a circle under ever longer names.
///
/// `local_names` maps the source's name of each of the link's topics to its name here. `upstream`
/// describes the source's topic, if that is itself a mirror of a third cluster.
fn check_renaming(
    context: &Context,
    link: &Link,
    local_name: &str,
    mirror: &Mirror,
    local_names: &BTreeMap<String, String>,
    upstream: Option<&Described>,
) -> Result<(), ApiError> {
    let Some((prefix, source_name)) = link.prefix().zip(mirror.source_name.as_ref()) else {
        return Ok(());
    };

    // The records have passed through this cluster if the source has copied them from here, or from
    // a topic that got this link's prefix, such as `east.orders`.
    let is_from_here = |mirror: &Mirror| mirror.source_cluster == context.cluster_id;
    let has_our_prefix =
        |mirror: &Mirror| mirror.source_name.as_ref().is_some_and(|name| name.contains(prefix));
    let mirror_at_source =
        upstream.map(|topic| &topic.mirror).filter(|it| it.phase != Phase::Stopped);
    let is_circular = is_from_here(mirror)
        || mirror_at_source.is_some_and(|it| is_from_here(it) || has_our_prefix(it));

    let why = match local_names.get(source_name).filter(|other| *other != local_name) {
        Some(other) => format!("is mirrored into '{other}': stop that first"),
        None if is_topic_of_nodes(source_name) => "is internal".to_owned(),
        None if is_circular => "has its records from this cluster".to_owned(),
        None => return Ok(()),
    };
    Err(refused(format!("The source's topic '{source_name}' {why}.")))
}

/// Whether the records of the topic `name` may have the schemas of `subject`.
fn uses_subject(name: &str, theirs: &Theirs, subject: &str) -> bool {
    let settings: ConfigMap =
        theirs.iter().map(|(key, setting)| (key.clone(), setting.value.clone())).collect_map();
    masks::depends_on(name, &settings, subject.rsplit(':').next().unwrap_or_default())
}

/// Refuses a topic whose schemas the link is to copy, and cannot.
fn check_conflicts(
    name: &str,
    theirs: &Theirs,
    link: &Link,
    lacking: &Result<Lacking, String>,
) -> Result<(), ApiError> {
    if !link.is_on(SCHEMAS) || link.is_on(ACCEPT_CONFLICTS) {
        return Ok(());
    }
    let mut conflicts = lacking.iter().flat_map(|lacking| &lacking.conflicts);
    let Some(subject) = conflicts.find(|subject| uses_subject(name, theirs, subject)) else {
        return Ok(());
    };
    Err(refused(format!(
        "The schemas of '{subject}' conflict with others in this cluster, so '{name}' would be decoded wrongly. \
         A link with {PREFIX} keeps the schemas of its source apart."
    )))
}

/// Refuses a topic whose schema ids may mean other schemas here: its readers would get wrong values,
/// and no error.
fn check_misread(name: &str, misread: &Result<Misread, String>) -> Result<(), ApiError> {
    let misread = misread.as_ref().map_err(|why| {
        refused(format!(
            "This cluster has schemas, and it is not known whether their ids mean the same at the source. {why} Let \
             the link's user read that topic, or set {ACCEPT_CONFLICTS}=true on the cluster mirror."
        ))
    })?;
    match misread.possible_subject_of(name) {
        Some(subject) => Err(refused(why_misread(name, subject))),
        None => Ok(()),
    }
}

/// The default encryption key for all topics, if the source runs Vltava. Earlier releases omit it when they describe a
/// topic.
async fn encryption_key(source: &mut Cluster) -> Option<String> {
    let id = source.nodes().next()?.id;
    let request = describe_request(BROKER, [id], Scope::Keys(&["log.encryption.key"]));
    let connection = source.node(id).await.ok()?;
    if !identity::is_vltava(&connection).await.ok()? {
        return None;
    }
    let mut answer = connection.ask(&request).await.ok()?;
    answer.results.pop()?.configs.pop()?.value
}

/// The fingerprint of the place in which this cluster keeps tiered topics, if it has one.
pub(super) fn own_bucket(context: &Context) -> Option<String> {
    let tier = context.partitions.tier()?;
    Some(fingerprint(tier.storage.bucket_and_prefix().as_bytes()))
}

/// Whether some of the topics with these `settings` are in a bucket that this cluster may use too. Only
/// a source that runs Vltava can rule that out.
async fn may_share_bucket(context: &Context, source: &mut Cluster, settings: &Answer) -> bool {
    if settings.topics.values().flatten().all(|theirs| storage_kind(theirs).is_none()) {
        return false;
    }
    let Some(ours) = own_bucket(context) else { return true };
    let answer = Box::pin(questions::ask(source, &BucketQuestion)).await;
    !answer.is_ok_and(|answer| answer.bucket.is_some_and(|theirs| theirs != ours))
}

/// Refuses a topic whose records are in object storage at the source, unless the link allows it.
fn check_storage(name: &str, theirs: &Theirs, link: &Link) -> Result<(), ApiError> {
    match storage_kind(theirs) {
        Some(kind) if !link.filter("remote.topics").matches(name) => Err(refused(format!(
            "Topic '{name}' is {kind} at the source. Unless it is tiered here, its mirror keeps all records on this \
             cluster's disks, and a failback may be impossible. To accept that, name it in {REMOTE_TOPICS} of the \
             cluster mirror. If this cluster has tiered storage, {TIERED}=true tiers the mirrors of tiered topics."
        ))),
        _ => Ok(()),
    }
}

/// Refuses a topic with masked fields unless they would be masked here from the first record on. `incomplete` has the
/// source's subjects that have not all arrived.
fn check_masks(
    name: &str,
    theirs: &Theirs,
    has_authorizer: bool,
    incomplete: Result<&BTreeSet<String>, &String>,
) -> Result<(), ApiError> {
    let lacking_subject = incomplete
        .map(|subjects| subjects.iter().find(|subject| uses_subject(name, theirs, subject)));
    let why = match lacking_subject {
        _ if !has_authorizer => format!(
            "this cluster has no authorizer. To mirror it without masks, name {MASKED_TAGS} in \
             mirror.topic.properties.exclude."
        ),
        Err(why) => format!("its schemas cannot be compared. {why}"),
        Ok(Some(subject)) => format!(
            "the schemas of '{subject}' have not all arrived. Set {SCHEMAS}=true, and start it after the sync."
        ),
        Ok(None) => return Ok(()),
    };
    Err(refused(format!("Topic '{name}' has {MASKED_TAGS} at the source, and {why}")))
}

/// Refuses a new topic that is encrypted at the source and would be unencrypted here. `own_key` is this cluster's
/// default key.
fn check_encryption(name: &str, their_key: &str, own_key: &str) -> Result<(), ApiError> {
    if master_key(their_key).is_some() && master_key(own_key).is_none() {
        return Err(refused(format!(
            "Topic '{name}' is encrypted at the source. Create it here with an {ENCRYPTION_KEY}, or with \
             {ENCRYPTION_KEY}=none, and start it then."
        )));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_encrypted_topic_is_not_created_unencrypted() {
        let is_created = |theirs, own_key| check_encryption("t", theirs, own_key).is_ok();
        assert!(!is_created("k", "") && !is_created("k", "none"));
        assert!(is_created("k", "all") && is_created("none", ""));
    }
}
