//! Plans the start of many topics over one connection to the source: their settings, and the reasons to refuse them.

use std::collections::BTreeSet;
use std::sync::Arc;

use crate::link_sync::schemas::incomplete_subjects;
use crate::source::{Opened, Plan, refused, unanswered};
use crate::topic_settings::{self, Extent, Rules, Theirs};
use vltava_client::admin::settings::{BROKER, Scope, describe_request};
use vltava_client::{ClientError, Cluster, identity};
use vltava_config::master_key;
use vltava_metadata::Image;
use vltava_metadata::configs::ConfigMap;
use vltava_metadata::masks::{self, MASKED_TAGS};
use vltava_metadata::own_settings::ENCRYPTION_KEY;
use vltava_protocol::collect::CollectMap;
use vltava_protocol::error::ApiError;
use vltava_protocol::mirrors::link::{Link, REMOTE_TOPICS, SCHEMAS, remote_kind};
use vltava_requests::api::context::Context;

/// Plans the start of mirroring for each topic in `names`, in their order.
pub(super) async fn plan_all(
    context: &Arc<Context>,
    image: &Image,
    link: &str,
    names: &[String],
) -> Result<Vec<Result<Plan, ApiError>>, ApiError> {
    let mut opened = Opened::new(context, image, link, names).await?;
    let mut answer = topic_settings::ask(&mut opened.source, names).await.map_err(unanswered)?;
    // Best effort: if the source denies listing its own mirrors, a later failback may copy more than needed.
    let mirrored = opened.mirrored().await.cloned().unwrap_or_default();
    let key_of_all = encryption_key(&mut opened.source).await.unwrap_or_default();
    let (config, mut plans) = (context.config.load_full(), Vec::new());
    let rules = Rules::new(&config, &opened.link);
    let incomplete = match answer.topics.values().flatten().any(|it| rules.copies_masks(it)) {
        true => Box::pin(incomplete_subjects(context, &opened.link, &mut opened.source)).await,
        false => Ok(BTreeSet::new()),
    };
    for name in names {
        let planned = opened.plan(context, image, name).await;
        plans.push(planned.and_then(|mut plan| {
            let silent =
                || Err(ClientError::Protocol("The source returned no settings.".to_owned()));
            let theirs = answer.topics.remove(name).unwrap_or_else(silent).map_err(unanswered)?;
            check_storage(name, &theirs, &opened.link)?;
            if rules.copies_masks(&theirs) {
                check_masks(name, &theirs, config.has_authorizer(), &incomplete)?;
            }
            if image.topics.id(name).is_some() {
                // Never shortens retention yet: until compared with the source's, the local records may be the only
                // ones.
                let ours = image.configs.topic(name).map(|ours| &**ours);
                plan.settings = rules.changes(&theirs, ours, Extent::NoLoss);
                return Ok(plan);
            }
            let key = theirs.get(ENCRYPTION_KEY).map_or(&key_of_all, |it| &it.value);
            check_encryption(name, key, config.log_encryption_key())?;
            plan.settings = rules.first(&theirs);
            // The id may have been in use here if it has come from here, and it names objects in a bucket that both
            // clusters may share.
            plan.keeps_id = plan.mirror.source_cluster != context.cluster_id
                && mirrored
                    .get(name)
                    .is_none_or(|it| it.mirror.source_cluster != context.cluster_id)
                && remote_kind(|key| theirs.get(key).map(|it| it.value.as_str())).is_none();
            plan.mirror.generation =
                mirrored.get(name).map_or(0, |it| it.mirror.generation.saturating_add(1));
            Ok(plan)
        }));
    }
    Ok(plans)
}

/// The default encryption key for all topics, if the source runs Vltava. Earlier releases omit it when they describe a
/// topic.
async fn encryption_key(source: &mut Cluster) -> Option<String> {
    let id = source.nodes().next()?.id;
    let request = describe_request(BROKER, [id], Scope::Keys(&["log.encryption.key"]));
    let connection = source.node(id).await.ok()?;
    identity::is_vltava(&connection).await.ok().filter(|is_own| *is_own)?;
    let mut answer = connection.ask(&request).await.ok()?;
    answer.results.pop()?.configs.pop()?.value
}

/// Refuses a topic whose records are in object storage at the source, unless the link allows it.
fn check_storage(name: &str, theirs: &Theirs, link: &Link) -> Result<(), ApiError> {
    match remote_kind(|key| theirs.get(key).map(|it| it.value.as_str())) {
        Some(kind) if !link.filter("remote.topics").matches(name) => Err(refused(format!(
            "Topic '{name}' is {kind} at the source. Its mirror keeps all records on this cluster's disks, and a \
             failback cannot mirror into the source's topic. To accept that, name it in {REMOTE_TOPICS} of the \
             cluster mirror."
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
    incomplete: &Result<BTreeSet<String>, String>,
) -> Result<(), ApiError> {
    let settings: ConfigMap =
        theirs.iter().map(|(key, it)| (key.clone(), it.value.clone())).collect_map();
    let is_needed = |subject: &&String| {
        masks::depends_on(name, &settings, subject.rsplit(':').next().unwrap_or_default())
    };
    let why = match incomplete.as_ref().map(|all| all.iter().find(is_needed)) {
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
