//! The sync's work for masked topics: schemas for readers that wait, and the consent to a stop that loses fields.
//!
//! A topic can *mask* (hide) the fields that its schemas mark with certain tags. The records of a
//! mirrored topic may arrive from the other cluster, the *source*, before their schemas do. Readers
//! then wait until the sync has copied the schemas. A [`Doubt`] is a partition with such readers.

use std::collections::{BTreeMap, BTreeSet};

use super::schemas::{self, Reading};
use super::{Ended, Round, RoundReason, at_source, in_this_cluster};
use crate::masked::NEEDS_CONSENT;
use crate::topic_settings::{self, Rules, Theirs};
use vltava_client::admin::acls::may_see_tags;
use vltava_client::admin::settings::{self, TOPIC};
use vltava_config::NameStrategy;
use vltava_metadata::masks::{self, MASKED_TAGS};
use vltava_metadata::mirrors;
use vltava_protocol::collect::CollectMap;
use vltava_protocol::mirrors::link::ACCEPT_MASKED;
use vltava_protocol::types::list_items;
use vltava_requests::api::masks::{Doubt, Doubts};

/// Holds up a graceful stop if the link's user may not see a topic's masked tags, and the operator
/// has not agreed to lose them. This also covers records that no fetcher has inspected: those from
/// before the tags were known here.
pub(super) async fn check_consent(round: &mut Round<'_>, name: &str, theirs: &Theirs) {
    let tags = list_items(theirs.get(MASKED_TAGS).map_or("", |setting| &setting.value));
    if round.occasion != RoundReason::GracefulStop
        || tags.clone().next().is_none()
        || round.link.is_on(ACCEPT_MASKED)
    {
        return;
    }

    match may_see_tags(&mut round.source, name, tags).await {
        Ok(true) => return,
        Ok(false) => round.fail(name, NEEDS_CONSENT),
        Err(error) => round.fail(name, at_source(error)),
    }
    round.lacks_consent = true;
}

/// Copies the source's schemas at once, for readers that wait because a masked topic may lack some
/// (`doubts`). The readers of each topic that then has all its schemas are released.
pub(super) async fn copy_schemas_for_readers(
    round: &mut Round<'_>,
    reading: &mut Reading,
    doubts: Vec<Doubt>,
) -> Ended {
    let context = round.context;
    let image = round.context.image();
    let [their_schemas, our_schemas] = schemas::copy(round, reading).await?;

    let ids: BTreeSet<_> = doubts.iter().map(|(id, _)| id.topic_id).collect();
    // The local name of each topic with waiting readers, by its name at the source.
    let local_names = BTreeMap::from_iter(ids.into_iter().filter_map(|id| {
        let mirror = mirrors::mirror_of(&image, id)
            .filter(|mirror| mirror.source_cluster == reading.cluster)?;
        // A topic that has another name at the source gets its schemas only while it is mirrored.
        let name = image
            .topics
            .name(id)
            .filter(|name| mirror.source_name.is_none() || mirrors::is_mirrored(&image, name))?;
        Some((mirror.name_at_source(name).to_owned(), name.to_string()))
    }));
    let names = Vec::from_iter(local_names.keys().cloned());
    let answer = topic_settings::ask(&mut round.source, &names).await.map_err(at_source)?;

    let rules = Rules::new(&context.config.load(), round.link);
    // The topics that have all their schemas. An error ends only the check of its topic.
    let mut complete = BTreeSet::new();
    let mut outcome = Ok(());
    for (name, theirs) in answer.topics {
        let name = local_names.get(&name).cloned().unwrap_or(name);
        let Some(our_settings) = masks::settings_of(&image, &name) else { continue };
        let checking = async {
            let theirs = theirs.map_err(at_source)?;
            let their_settings = theirs
                .iter()
                .map(|(key, setting)| (key.clone(), setting.value.clone()))
                .collect_map();
            let their_strategies = masks::strategies(&their_settings);

            // The subject name strategies, one for keys and one for values, say which schemas a
            // topic uses, so both clusters need the same. But a source without masks or validation
            // has no reason to set them. Its default, `Topic` for both, then says nothing.
            let has_source_chosen =
                rules.copies_masks(&theirs) || their_strategies != [NameStrategy::Topic; 2];
            if has_source_chosen && their_strategies != masks::strategies(our_settings) {
                let changes = rules.strategies(&theirs, Some(our_settings));
                if changes.is_empty() || !mirrors::is_mirrored(&context.image(), &name) {
                    return Err(
                        "It has another subject name strategy than at the source. Give it \
                         the source's strategy."
                            .to_owned(),
                    );
                }
                // The topic is not complete yet: it is checked again with the new strategies.
                let change = settings::change(TOPIC, &name, changes);
                return settings::alter(&mut round.here, change).await.map_err(in_this_cluster);
            }

            // The topic is complete if this registry has every version of the subjects that it
            // uses.
            let needed = their_schemas
                .fingerprints(&|subject| masks::depends_on(&name, our_settings, subject));
            if let Some(version) = our_schemas.lacking(needed).into_values().flatten().next() {
                return Err(format!("This cluster lacks {version}."));
            }
            complete.extend(image.topics.id(&name));
            Ok(())
        };
        outcome = outcome.and(checking.await.map_err(|why| format!("'{name}': {why}")));
    }

    let released = doubts.into_iter().filter(|(id, _)| complete.contains(&id.topic_id));
    Doubts::in_context(context).settle(context, released);
    outcome
}
