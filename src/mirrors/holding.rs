//! Holds the mirror of a topic back while its records would be exposed or misread in this cluster.
//!
//! A mirror copies a topic of another cluster, the *source*. `starting` refuses such a topic, but
//! the source may get a key, a mask, an ACL or a schema later. So each broker compares the topics
//! that it leads before it fetches them, and again at each interval of the link's sync. A hold
//! removes no record, and ends by itself when its cause is gone.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use tokio::time::{Instant, timeout};

use crate::exposure::{self, Occasion};
use crate::fetching::Job;
use crate::leading::{Halt, LedPartition};
use crate::link_sync::schemas::{Names, Reading};
use vltava_client::Cluster;
use vltava_client::admin::settings::topic_values;
use vltava_config::master_key;
use vltava_metadata::Image;
use vltava_metadata::configs::ResourceType;
use vltava_metadata::masks::MASKED_TAGS;
use vltava_metadata::own_settings::ENCRYPTION_KEY;
use vltava_protocol::mirrors::link::{ACCEPT_CONFLICTS, Link, SYNC_MS};
use vltava_protocol::types::{TopicId, list_items};
use vltava_registry::Misread;
use vltava_requests::api::context::Context;

/// The longest time for which a comparison delays the link's other work on this broker.
const COMPARISON_MAX: Duration = Duration::from_secs(10);
/// The longest interval, so that a deadline cannot overflow the clock.
const INTERVAL_MS_MAX: i64 = 86_400_000;

pub(super) const NEEDS_KEY: &str = "The topic is encrypted at the source, and would be stored in clear here. Give it \
    an encryption.key in this cluster, or encryption.key=none, and the mirror goes on.";

/// Whether the partition's records are stored unencrypted, although nobody has chosen that for its
/// topic.
pub(super) fn stores_in_clear(image: &Image, led: &LedPartition) -> bool {
    let chosen = image.configs.value(ResourceType::TOPIC, &led.replica.name.topic, ENCRYPTION_KEY);
    // The replica may not have applied a new key yet.
    led.replica.settings().log.encryption_key.is_none()
        && chosen.is_none_or(|name| master_key(name).is_some())
}

/// The content of the tagged field with which a fetch for `jobs` asks the source to withhold records
/// that have just become encrypted. `None` if no job needs that.
pub(super) fn clear_copy_tag<'a>(jobs: impl Iterator<Item = &'a Job>) -> Option<Vec<u8>> {
    let (clear, exempt): (Vec<_>, Vec<_>) = jobs.partition(|job| job.stores_in_clear);
    if clear.is_empty() {
        return None;
    }
    let mut ids = BTreeSet::from_iter(exempt.iter().map(|job| job.source_topic));
    for job in clear {
        ids.remove(&job.source_topic);
    }
    Some(ids.iter().flat_map(|id| *id.as_bytes()).collect())
}

/// Explains why `topic` is not mirrored, whose `subject` has an id that means another schema here.
pub(super) fn why_misread(topic: &str, subject: &str) -> String {
    format!(
        "An id of the source's subject '{subject}' means another schema in this cluster, so '{topic}' would be decoded \
         wrongly. If its readers use the source's registry, or the context of a link with a prefix, set \
         {ACCEPT_CONFLICTS}=true on the cluster mirror."
    )
}

/// What one broker knows of the source's protections and schemas, for one link.
pub(super) struct Holds {
    /// Whether the link copies the setting `masked.tags`.
    copies_tags: bool,
    /// The topics that have been compared.
    compared: BTreeSet<TopicId>,
    /// The source's encryption key and masked tags, by the topic's name there.
    protections: BTreeMap<String, BTreeMap<String, String>>,
    /// Why a topic would be open to more users here than at the source, by its name here.
    exposed: BTreeMap<String, String>,
    /// Why a topic would arrive without its masked fields, by its name here.
    blanked: BTreeMap<String, String>,
    schemas: Reading,
    misread: Misread,
    /// When all topics are compared again.
    pub(super) due_at: Instant,
}

impl Holds {
    pub(super) fn new(copies_tags: bool) -> Self {
        Self {
            copies_tags,
            compared: BTreeSet::new(),
            protections: BTreeMap::new(),
            exposed: BTreeMap::new(),
            blanked: BTreeMap::new(),
            schemas: Reading::default(),
            misread: Misread::default(),
            due_at: Instant::now(),
        }
    }

    /// Compares those topics of `partitions` with the source's that are new or due. If the source
    /// does not answer, its earlier answers hold.
    pub(super) async fn refresh(
        &mut self,
        context: &Arc<Context>,
        link: &Link,
        source: &mut Cluster,
        partitions: &[LedPartition],
    ) {
        let is_due = Instant::now() >= self.due_at;
        if is_due {
            self.compared.clear();
            let led_names: BTreeSet<_> = partitions.iter().map(LedPartition::source_name).collect();
            self.protections.retain(|name, _| led_names.contains(name.as_str()));
        }
        // The names at the source, by those here.
        let mut names = BTreeMap::new();
        for led in partitions {
            if self.compared.insert(led.replica.id.topic_id) {
                names.insert(led.replica.name.topic.to_string(), led.source_name().to_owned());
            }
        }

        if !names.is_empty() {
            let comparing = async {
                let keys = [ENCRYPTION_KEY, MASKED_TAGS];
                if let Ok(values) = topic_values(source, names.values(), &keys).await {
                    self.protections.extend(values);
                }
                if let Ok(misread) = self.schemas.misread(context, link, source, Names::new()).await
                {
                    self.misread = misread;
                }
                self.compare_access(context, link, source, &names).await;
            };
            let _ = timeout(COMPARISON_MAX, Box::pin(comparing)).await;
        }
        if is_due {
            let interval_ms = link.number(SYNC_MS).min(INTERVAL_MS_MAX);
            self.due_at = Instant::now() + Duration::from_millis(interval_ms.unsigned_abs());
        }
    }

    /// Finds those of the topics `names` that the source's ACLs would protect better than the ones here,
    /// and those whose masked fields it hides from the link.
    async fn compare_access(
        &mut self,
        context: &Context,
        link: &Link,
        source: &mut Cluster,
        names: &BTreeMap<String, String>,
    ) {
        if let Ok(exposed) = exposure::find(context, link, source, names, Occasion::Running).await {
            self.exposed.retain(|name, _| !names.contains_key(name));
            self.exposed.extend(exposed);
        }

        for (name, source_name) in names {
            let tags = self.protections.get(source_name).and_then(|values| values.get(MASKED_TAGS));
            let tags = tags.map_or("", String::as_str);
            match exposure::why_blank(link, source, source_name, tags).await {
                Ok(Some(why)) => self.blanked.insert(name.clone(), why),
                Ok(None) => self.blanked.remove(name),
                Err(_) => return,
            };
        }
    }

    /// Fails with the reason if the partition of `job` must not be fetched now.
    pub(super) fn check(&self, image: &Image, job: &Job) -> Result<(), Halt> {
        let topic: &str = &job.led.replica.name.topic;
        let protections = self.protections.get(job.led.source_name());
        let theirs =
            |key: &str| protections.and_then(|values| values.get(key)).map_or("", String::as_str);

        if job.stores_in_clear && master_key(theirs(ENCRYPTION_KEY)).is_some() {
            return Err(Halt::Problem(NEEDS_KEY.to_owned()));
        }

        let our_tags = image.configs.value(ResourceType::TOPIC, topic, MASKED_TAGS).unwrap_or("");
        let lacks_tag = list_items(theirs(MASKED_TAGS))
            .any(|tag| list_items(our_tags).all(|our_tag| our_tag != tag));
        if self.copies_tags && lacks_tag {
            return Err(Halt::Problem(format!(
                "The source masks fields that would not be masked here. The mirror goes on when the sync has copied \
                 {MASKED_TAGS}, which needs an authorizer, or if mirror.topic.properties.exclude names that setting."
            )));
        }

        if let Some(why) = self.exposed.get(topic).or_else(|| self.blanked.get(topic)) {
            return Err(Halt::Problem(why.clone()));
        }

        match self.misread.subject_of(topic) {
            Some(subject) => Err(Halt::Problem(why_misread(topic, subject))),
            None => Ok(()),
        }
    }
}
