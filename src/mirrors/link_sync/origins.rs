//! Where the copies of ACLs, quotas and schemas come from. The metadata has an entry for each, which is written before
//! the copy is. So no link copies an item back to the cluster that has removed it.
//!
//! Two clusters may mirror each other, each over a *link* that names the other as its *source*. An
//! item's *origin* is the cluster in which it was created, and its *fingerprint* is a hash of it.

use std::collections::{BTreeMap, BTreeSet};

use super::{Ended, Round, at_source};
use vltava_client::ClientError;
use vltava_client::admin::settings::alter_request;
use vltava_client::mirrors::questions;
use vltava_metadata::{Image, mirrors, switches};
use vltava_protocol::error::ErrorCode;
use vltava_protocol::extensions::mirror_resource::REPORT;
use vltava_protocol::mirrors::answers::{MirroredAnswer, OriginsAnswer, Side};
use vltava_protocol::mirrors::link_sync::Part;
use vltava_protocol::mirrors::questions::{MirroredQuestion, OriginsQuestion, TypedQuestion};
use vltava_protocol::mirrors::resource_with;

/// The most entries in one request to the controller.
const ENTRIES_MAX: usize = 1_000;

/// The fingerprints of a link's copies. Each comes with the ids of the cluster that created the
/// item, and of the cluster from which it was copied.
fn copies_of_link<'a>(
    image: &'a Image,
    link: &str,
    part: Part,
) -> impl Iterator<Item = (&'a str, (&'a str, &'a str))> + use<'a> {
    let entries = mirrors::under(image, format!("{}{}:", mirrors::copies_key(link), part.name()));
    entries.filter_map(|(item, clusters)| Some((item, clusters.split_once('\n')?)))
}

/// The cluster that created each copied item, by fingerprint, over all links.
pub(crate) fn all(image: &Image, part: Part) -> BTreeMap<String, String> {
    mirrors::links(image)
        .into_iter()
        .flat_map(|link| copies_of_link(image, &link.name, part))
        .map(|(item, (origin, _))| (item.to_owned(), origin.to_owned()))
        .collect()
}

impl Round<'_> {
    /// Asks the source about its own links. Returns `None` if it cannot tell: Apache Kafka and earlier releases have no
    /// such answers.
    async fn ask_source<Q: TypedQuestion>(
        &mut self,
        question: &Q,
    ) -> Result<Option<Q::Answer>, String> {
        match Box::pin(questions::ask(&mut self.source, question)).await {
            Ok(answer) => Ok(Some(answer)),
            Err(ClientError::Unsupported(_)) => Ok(None),
            // The link reads another registry than the source's own.
            Err(error) if error.code() == Some(ErrorCode::TopicAuthorizationFailed) => Ok(None),
            Err(error) => Err(at_source(error)),
        }
    }

    /// Describes the source by its cluster id alone, which any Kafka reports.
    async fn source_side(&mut self) -> Result<Side, String> {
        let metadata = self.source.metadata(Some(&[]), false).await.map_err(at_source)?;
        Ok(Side::with_id(metadata.cluster_id.unwrap_or_default()))
    }

    /// Asks the source which of this cluster's topics it mirrors.
    pub(super) async fn mirrored_at_source(&mut self) -> Result<MirroredAnswer, String> {
        let question = MirroredQuestion(self.context.cluster_id.clone());
        match self.ask_source(&question).await? {
            Some(answer) => Ok(answer),
            None => Ok(MirroredAnswer { side: self.source_side().await?, ..Default::default() }),
        }
    }

    /// Asks the source where its own copies come from.
    async fn origins_at_source(&mut self, part: Part) -> Result<OriginsAnswer, String> {
        match self.ask_source(&OriginsQuestion(part)).await? {
            Some(answer) => Ok(answer),
            None => Ok(OriginsAnswer { side: self.source_side().await?, ..Default::default() }),
        }
    }

    /// Whether a switch has handed this cluster's clients to the source. Whatever both clusters
    /// have then counts as the source's.
    pub(super) fn has_handed_over(&self) -> bool {
        switches::moved(&self.context.image()).is_some_and(|switch| switch.link == self.link.name)
    }

    /// Decides which items to copy and which copies to remove, and returns `[missing, gone]` as
    /// fingerprints. The origins of the new copies are stored in the metadata first.
    ///
    /// `theirs` are the wanted items of the source, and `ours` the items here. An item that this
    /// cluster has created is not copied back, until this cluster has handed its clients over to the
    /// source: from then on, all items count as the source's.
    pub(super) async fn plan_copies(
        &mut self,
        part: Part,
        theirs: &BTreeSet<String>,
        ours: &BTreeSet<String>,
    ) -> Result<[BTreeSet<String>; 2], String> {
        // `side.id` is the source's cluster id, and `origins` has the origin of each item that the
        // source has itself copied from elsewhere.
        let OriginsAnswer { side, mut origins } = self.origins_at_source(part).await?;
        let image = self.context.image();
        let has_handed_over = self.has_handed_over();
        // The items of this cluster that the source had copied before the switch, and has removed
        // since. They may be gone before this link has ever seen them there.
        let mut removed_since_switch = BTreeSet::new();
        if has_handed_over {
            for (item, origin) in &origins {
                if *origin == self.context.cluster_id
                    && ours.contains(item)
                    && !theirs.contains(item)
                {
                    removed_since_switch.insert(item.clone());
                }
            }
            origins.retain(|_, origin| *origin != self.context.cluster_id);
        }
        // The entries that this link has stored for its copies so far.
        let recorded = BTreeMap::from_iter(copies_of_link(&image, &self.link.name, part));

        let mut missing = BTreeSet::new();
        let mut changes = Vec::new();
        for item in theirs {
            let origin = origins.get(item);
            let is_from_here = origin == Some(&self.context.cluster_id);
            if is_from_here {
                continue;
            }
            let is_missing = !ours.contains(item);
            if is_missing {
                missing.insert(item.clone());
            }
            let counts_as_copy = has_handed_over || is_missing;
            if counts_as_copy && !recorded.contains_key(item.as_str()) {
                // The entry has two lines: the item's origin, and the cluster from which it is
                // copied. An item that the source has not copied from elsewhere has its origin
                // there.
                let origin = origin.unwrap_or(&side.id);
                changes.push((item.as_str(), Some(format!("{}\n{}", origin, side.id))));
            }
        }

        let sources = mirrors::with_former_sources(&image, &self.link.name, &side.id);
        let mut gone = removed_since_switch;
        for (item, (_, copied_from)) in recorded {
            // Schemas are never removed.
            if part == Part::Schemas || theirs.contains(item) {
                continue;
            }
            if !ours.contains(item) {
                // Both the original and the copy are gone, so their entry can go too.
                changes.push((item, None));
            } else if sources.contains(copied_from) {
                gone.insert(item.to_owned());
            }
        }

        self.store(part, &changes).await?;
        Ok([missing, gone])
    }

    /// The fingerprints of the items that this link has copied, or has meant to copy.
    pub(super) fn recorded(&self, part: Part) -> BTreeSet<String> {
        let image = self.context.image();
        copies_of_link(&image, &self.link.name, part).map(|(item, _)| item.to_owned()).collect()
    }

    /// Records `items` as copies from the source, which has no such items. So they go as soon as
    /// nothing keeps them.
    pub(super) async fn record_derived(&mut self, part: Part, items: &[String]) -> Ended {
        let id = self.source_side().await?.id;
        let clusters = format!("{id}\n{id}");
        let changes = items.iter().map(|item| (item.as_str(), Some(clusters.clone())));
        self.store(part, &Vec::from_iter(changes)).await
    }

    /// Has the controller store the origins of items. An entry without a value is removed.
    pub(super) async fn store(&self, part: Part, changes: &[(&str, Option<String>)]) -> Ended {
        for chunk in changes.chunks(ENTRIES_MAX) {
            let entries = chunk
                .iter()
                .map(|(item, value)| (format!("{}:{item}", part.name()), value.clone()));
            let request =
                alter_request(vec![resource_with((REPORT, &self.link.name), "copies", entries)]);
            let response = self
                .context
                .controller
                .send(request)
                .await
                .ok()
                .and_then(|mut response| response.responses.pop());
            // A controller of an earlier release stores no origins, and answers `UNKNOWN_TOPIC_ID`.
            // That counts as success.
            let has_succeeded = response.is_some_and(|response| {
                [0, ErrorCode::UnknownTopicId.code()].contains(&response.error_code)
            });
            if !has_succeeded {
                return Err(
                    "The controller has not stored from which cluster the copies come, so \
                     nothing was copied. The next sync round tries again."
                        .to_owned(),
                );
            }
        }
        Ok(())
    }
}
