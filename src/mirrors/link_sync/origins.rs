//! Where the copies of ACLs, quotas and schemas come from. The metadata has an entry for each, which is written before
//! the copy is. So no link copies an item back to the cluster that has removed it.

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
use vltava_protocol::mirrors::state::Phase;

/// The most entries in one request to the controller.
const ENTRIES_MAX: usize = 1_000;

/// The fingerprints of a link's copies. Each has the cluster that has made the item, and the one that it came from.
fn of_link<'a>(
    image: &'a Image,
    link: &str,
    part: Part,
) -> impl Iterator<Item = (&'a str, (&'a str, &'a str))> + use<'a> {
    let entries = mirrors::under(image, format!("{}{}:", mirrors::copies_key(link), part.name()));
    entries.filter_map(|(item, clusters)| Some((item, clusters.split_once('\n')?)))
}

/// The origins of the copies of all links.
pub(crate) fn all(image: &Image, part: Part) -> BTreeMap<String, String> {
    let all = mirrors::links(image).into_iter().flat_map(|link| of_link(image, &link.name, part));
    all.map(|(item, (origin, _))| (item.to_owned(), origin.to_owned())).collect()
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

    /// The source by its id alone, which every Kafka tells.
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

    /// Whether a switch has handed this cluster's clients to the source. All that both have is then the source's.
    pub(super) fn has_handed_over(&self) -> bool {
        switches::moved(&self.context.image()).is_some_and(|switch| switch.link == self.link.name)
    }

    /// Stores the origins of the items that are about to be copied, and returns those. `theirs` are the wanted items of
    /// the source, and `ours` those that are here, by fingerprint. Also returns the copies whose original is gone.
    pub(super) async fn trace(
        &mut self,
        part: Part,
        theirs: &BTreeSet<String>,
        ours: &BTreeSet<String>,
    ) -> Result<[BTreeSet<String>; 2], String> {
        let OriginsAnswer { side, mut origins } = self.origins_at_source(part).await?;
        let image = self.context.image();
        let has_handed_over = self.has_handed_over();
        origins.retain(|_, origin| !has_handed_over || *origin != self.context.cluster_id);
        let known = BTreeMap::from_iter(of_link(&image, &self.link.name, part));
        let mut missing = BTreeSet::new();
        let mut gone = BTreeSet::new();
        let mut changes = Vec::new();
        for item in
            theirs.iter().filter(|item| origins.get(*item) != Some(&self.context.cluster_id))
        {
            missing.extend((!ours.contains(item)).then(|| item.clone()));
            if (has_handed_over || !ours.contains(item)) && !known.contains_key(item.as_str()) {
                changes.push((
                    item.as_str(),
                    Some(format!("{}\n{}", origins.get(item).unwrap_or(&side.id), side.id)),
                ));
            }
        }
        // Once a topic has moved here, its clients must not depend on what becomes of the old cluster.
        let is_standby = mirrors::mirrors(&image).all(|(_, it)| {
            it.link != self.link.name || !matches!(it.phase, Phase::Sealing | Phase::Stopped)
        });
        for (item, (_, from)) in
            known.into_iter().filter(|(item, _)| part != Part::Schemas && !theirs.contains(*item))
        {
            if ours.contains(item) {
                gone.extend((is_standby && from == side.id).then(|| item.to_owned()))
            } else {
                changes.push((item, None))
            }
        }
        self.store(part, &changes).await?;
        Ok([missing, gone])
    }

    async fn store(&self, part: Part, changes: &[(&str, Option<String>)]) -> Ended {
        for some in changes.chunks(ENTRIES_MAX) {
            let entries =
                some.iter().map(|(item, value)| (format!("{}:{item}", part.name()), value.clone()));
            let request =
                alter_request(vec![resource_with((REPORT, &self.link.name), "copies", entries)]);
            let response = self
                .context
                .controller
                .send(request)
                .await
                .ok()
                .and_then(|mut it| it.responses.pop());
            // The second code is that of an earlier release, which stores no origins.
            if !response
                .is_some_and(|it| [0, ErrorCode::UnknownTopicId.code()].contains(&it.error_code))
            {
                return Err("The controller has not stored where the copies come from.".to_owned());
            }
        }
        Ok(())
    }
}
