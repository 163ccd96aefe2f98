//! Masked fields. The fields of a schema can carry tags, such as `PII`. If a topic masks a tag, the
//! broker rewrites its records for each reader without the right to that tag, so that the fields
//! with the tag are blank.
//!
//! ```text
//! Fetch, ShareFetch ─► mask_for: the hidden tags ─► apply: a recent registry, a thread ─► batches: the new batches
//! dead letters      ─► with_all_masked ─────────────┘
//! ```
//!
//! `clearance` masks the responses of Fetch and ShareFetch.
//! `vltava_registry` masks one value. `origins` says which records have the schema ids of a mirror's source. `guards`
//! has the checks of requests that could uncover fields. `waits` shows where readers get nothing. `details` has
//! the secret of pseudonyms, and the list of what may be shown. `letters` masks the dead letters that are
//! older than a mask.
//!
//! # Invariants
//!
//! * Stored batches of a masked topic leave only for followers, and for readers with the right to all of its tags.
//! * Nothing is masked by a registry state that was last confirmed more than a few seconds ago.
//! * A value is emptied for an unknown schema only by a state that was confirmed after the record was read, and at
//!   a running mirror only after its source was asked too.

mod batches;
pub(super) mod clearance;
mod details;
pub(super) mod guards;
pub(super) mod letters;
mod origins;
pub(super) mod spelling;
mod waits;

use std::hint::black_box;
use std::sync::{Arc, Once};
use std::time::Duration;

use bytes::Bytes;
use tokio::time::Instant;

pub(super) use self::batches::Bounds;
use self::batches::Rewritten;
use self::details::MaskRules;
pub use self::origins::{Doubt, Doubts};
use self::origins::{Ends, Source};
pub use self::waits::Waits;
use super::context::{Call, Context};
use super::decision::Decision;
use super::permissions::{self, Permission};
use super::schemas::Loaded;
use super::throttle::Meter;
use vltava_config::NameStrategy;
use vltava_log::view::{BatchWalk, RecordsSlice, slices_of};
use vltava_metadata::configs::ConfigMap;
use vltava_metadata::support::LAST_VALUES;
use vltava_metadata::tables::unmasked_in;
use vltava_metadata::{Image, masks};
use vltava_protocol::acl::tag_resource;
use vltava_protocol::error::{ApiError, Error, ErrorCode};
use vltava_protocol::types::{TopicId, TopicIdPartition, TopicPartition};
use vltava_registry::{MaskedTopic, Masks, Strategy};
use vltava_runtime::blocking::spawn_blocking;
use vltava_runtime::logging::LogRateLimit;

/// The error while records cannot be masked for a temporary reason. Clients retry after it.
pub(super) const WITHHELD: ErrorCode = ErrorCode::ReplicaNotAvailable;
/// The most bytes that are unpacked for one response, plus one batch.
pub(super) const UNPACKED_BYTES_MAX: usize = 16 << 20;
/// Of a read that is larger than this, only the batches within the bounds are loaded into memory.
const LOADED_WHOLE_MAX: usize = 2 << 20;

static BEHIND: LogRateLimit = LogRateLimit::new();
static EMPTIED: LogRateLimit = LogRateLimit::new();
static REFUSED: LogRateLimit = LogRateLimit::new();

/// The fields of one topic that one reader may not see.
pub(super) struct Mask {
    topic: String,
    /// The tags whose fields are masked.
    hidden: Vec<String>,
    /// The strategies that name the subjects of keys and of values.
    strategies: [Strategy; 2],
    /// The cluster from which the topic is or was mirrored, whose schema ids its records may have.
    source: Option<Source>,
    /// The topic's settings, if it has pseudonyms or lists what readers get.
    details: Option<ConfigMap>,
    /// Whether the reader waits for a missing schema itself, and gives up after some time. The
    /// writer of a table does.
    reader_awaits_schemas: bool,
    /// The dead letters to mask, if the batches are those of a queue, and not of `topic`.
    letters: Option<letters::Selection>,
}

/// Masked batches.
pub(super) struct Served {
    pub(super) batches: Bytes,
    /// The unpacked size of the stored batches.
    pub(super) unpacked: usize,
}

impl Rewritten {
    /// The result if no batch can be masked for now, for the reason `why`.
    fn withheld(why: String) -> Self {
        let stop = Some(ApiError::new(WITHHELD, why));
        // No particular batch is at fault.
        Self { stop, stop_offset: -1, ..Self::default() }
    }
}

/// Whether the topic certainly has no masked tags.
pub(super) fn has_no_masks(image: &Image, id: TopicId) -> bool {
    image.topics.name(id).is_some_and(|name| masks::settings_of(image, name).is_none())
}

impl Call {
    /// Whether the caller may see the fields with `tag` in `topic`. Without an authorizer nobody may.
    pub(crate) fn may_see_tag(
        &self,
        permission: &Permission,
        tag: &str,
        topic: &str,
    ) -> Decision<bool> {
        if !self.has_authorizer() {
            return Decision::Known(false);
        }
        self.may(permission, &tag_resource(tag, topic))
    }

    /// The masked tags in the `settings` of `topic` for which the caller lacks the `permission`.
    async fn hidden_tags(
        &self,
        permission: &Permission,
        topic: &str,
        settings: &ConfigMap,
    ) -> Vec<String> {
        let mut hidden = Vec::new();
        for tag in masks::tags_in(settings) {
            // The caller may claim to be a broker that copies the topic into an Iceberg table. It
            // then needs a broker's right on the cluster, and sees only the tags that the topic's
            // settings unmask for the table.
            let may_see = if self.is_table_writer() {
                unmasked_in(settings).any(|unmasked| unmasked == tag)
                    && self.may_cluster(&permissions::FETCH_AS_FOLLOWER).await
            } else {
                self.may_see_tag(permission, tag, topic).await
            };
            if !may_see {
                hidden.push(tag.to_owned());
            }
        }
        hidden
    }

    /// Checks the caller's `permission` to read each masked tag of a topic. Returns the mask for the
    /// tags that it may not read, or `None` if there are none. Fails if the topic has just been
    /// deleted.
    pub(super) async fn mask_for(
        &self,
        permission: &Permission,
        id: TopicId,
    ) -> Result<Option<Arc<Mask>>, ErrorCode> {
        let image = self.context.image();
        let topic = image.topics.name(id).ok_or(ErrorCode::UnknownTopicOrPartition)?;
        let Some(settings) = masks::settings_of(&image, topic) else { return Ok(None) };

        let hidden = self.hidden_tags(permission, topic, settings).await;
        if hidden.is_empty() {
            return Ok(None);
        }

        // A table's writer can wait for a missing schema itself, if it gets the value empty and with
        // a mark. Every broker must support that, and those with the ability `LAST_VALUES` do.
        let reader_awaits_schemas =
            self.is_table_writer() && LAST_VALUES.broker_without(&image).is_none();
        Ok(Some(Arc::new(Mask {
            reader_awaits_schemas,
            ..Mask::new(&image, id, topic, settings, hidden)
        })))
    }
}

/// Masks all tags in the first of a partition's `batches`, for a copy whose readers are unknown.
pub async fn with_all_masked(
    context: &Context,
    id: TopicIdPartition,
    batches: Bytes,
) -> Result<Bytes, ErrorCode> {
    let image = context.image();
    let topic = image.topics.name(id.topic_id).ok_or(ErrorCode::UnknownTopicOrPartition)?;
    let Some(settings) = masks::settings_of(&image, topic) else { return Ok(batches) };
    let hidden = masks::tags_in(settings).map(str::to_owned).collect();
    let mask = Arc::new(Mask::new(&image, id.topic_id, topic, settings, hidden));
    let slices = vec![RecordsSlice::in_memory(batches)];
    Ok(mask.apply(context, None, id, slices, Bounds::default()).await?.batches)
}

/// A topic's strategies for the subjects of keys and of values.
pub fn strategies(settings: &ConfigMap) -> [Strategy; 2] {
    masks::strategies(settings).map(|strategy| match strategy {
        NameStrategy::Topic => Strategy::Topic,
        NameStrategy::Record => Strategy::Record,
        NameStrategy::TopicRecord => Strategy::TopicRecord,
    })
}

impl Mask {
    fn new(
        image: &Image,
        id: TopicId,
        topic: &str,
        settings: &ConfigMap,
        hidden: Vec<String>,
    ) -> Self {
        let strategies = strategies(settings);
        let source = Source::find(image, id);
        let details = masks::has_details(settings).then(|| settings.clone());
        Self {
            topic: topic.to_owned(),
            details,
            hidden,
            strategies,
            source,
            reader_awaits_schemas: false,
            letters: None,
        }
    }

    /// Masks the first batches of `slices`, which must be decrypted: at least one, and more within
    /// `bounds`. The time that this takes is added to `meter`, for the client's quota.
    ///
    /// The batches are masked with a recent state of the schema registry. If that lacks a schema,
    /// this node catches up with the registry, and masks them again.
    ///
    /// # Errors
    /// [`WITHHELD`]; `TOPIC_AUTHORIZATION_FAILED` for a key with a hidden tag; those of a damaged log.
    pub(super) async fn apply(
        self: &Arc<Self>,
        context: &Context,
        meter: Option<&Meter>,
        id: TopicIdPartition,
        slices: Vec<RecordsSlice>,
        bounds: Bounds,
    ) -> Result<Served, ErrorCode> {
        let store = &context.schemas;
        let slices = Arc::new(slices);

        // If the topic's pseudonym keys cannot be loaded, the reader must wait.
        let rules = match self.load_rules(context).await {
            Ok(rules) => Arc::new(rules),
            Err(why) => return self.finish(context, id, Rewritten::withheld(why)),
        };
        // For a mirrored topic, read up to which offsets the source's schemas are known. This comes
        // before the registry's state is taken, so that the state has those schemas.
        let known_ends =
            self.source.as_ref().map(|source| source.ends(context, id)).unwrap_or_default();

        // Masks the batches on another thread, with the given state of the registry.
        let mask_with = async |registry: Arc<Loaded>| {
            // Only a limited number of threads masks at a time.
            let slot = store.mask_slots.clone().acquire_owned().await;
            let mask = self.clone();
            let maskers = store.masks.clone();
            let slices = slices.clone();
            let rules = rules.clone();
            let working = spawn_blocking(move || {
                let _slot = slot;
                let began = Instant::now();
                (
                    mask.rewrite(&maskers, &rules, &registry, &slices, bounds, known_ends),
                    began.elapsed(),
                )
            });
            let (rewritten, spent): (_, Duration) =
                working.await.map_err(|_| ErrorCode::UnknownServerError)?;
            if let Some(meter) = meter {
                meter.add(spent);
            }
            rewritten.map_err(|error| {
                tracing::error!(topic = %self.topic, %error, "the log cannot be read");
                error.code()
            })
        };

        let recent = store.recent().await.ok_or_else(|| self.report_stale_registry(context, id))?;
        let mut rewritten = mask_with(recent.clone()).await?;
        if rewritten.has_missed {
            // The schema may have been registered a moment ago, on another broker.
            let latest =
                store.confirm().await.ok_or_else(|| self.report_stale_registry(context, id))?;
            let has_registry_changed = (latest.topic, latest.next) != (recent.topic, recent.next);
            if has_registry_changed {
                rewritten = mask_with(latest).await?;
            }
        }

        // Records of a mirrored topic were held back for a missing schema. Ask the source cluster
        // for its schemas, so that the client's retry can succeed.
        if let Some(source) = &self.source
            && rewritten.stop.as_ref().is_some_and(|stop| stop.code == WITHHELD)
        {
            source.ask(context, id);
        }
        self.finish(context, id, rewritten)
    }

    /// Loads the topic's pseudonym keys, and its lists of what readers may get. The error says why
    /// the reader must wait.
    async fn load_rules(&self, context: &Context) -> Result<MaskRules, String> {
        let rules = match &self.details {
            Some(settings) => {
                Box::pin(MaskRules::for_reader(context, settings, &self.hidden)).await?
            }
            None => MaskRules::default(),
        };
        // A reader that awaits schemas itself gives up after some time. It must not give up on a
        // mirrored topic, whose source cluster may still tell the schema after a long outage.
        let marks_withheld = self.reader_awaits_schemas && self.source.is_none();
        let letters = self.letters.clone();
        let has_replaced_keys = letters.as_ref().is_some_and(letters::Selection::has_replaced_keys);
        let key_tag = if has_replaced_keys { None } else { rules.key_tag };
        Ok(MaskRules { marks_withheld, letters, key_tag, ..rules })
    }

    /// Loads the batches within `bounds` and masks them. Waits for the disk, and may parse schemas,
    /// so it runs on the blocking pool.
    ///
    /// `rules` has the topic's pseudonym keys and its lists of what may be shown. For a mirrored
    /// topic, `known_ends` tells up to which offsets the source cluster's schemas are known.
    fn rewrite(
        &self,
        maskers: &Masks,
        rules: &MaskRules,
        registry: &Loaded,
        slices: &[RecordsSlice],
        bounds: Bounds,
        known_ends: Ends,
    ) -> Result<Rewritten, Error> {
        // The strategies derive the schema registry's subjects for keys and for values.
        let [key_strategy, value_strategy] = self.strategies;
        let has_pseudonyms_or_lists = self.details.is_some();
        let hidden = self.tags_to_mask();
        let topic = MaskedTopic {
            name: &self.topic,
            details: has_pseudonyms_or_lists.then_some(&rules.fields),
            hidden: &hidden,
            key_strategy,
            value_strategy,
        };
        // A batch that a mirror has copied has the schema ids of its source cluster.
        let origin_of = |offset| self.source.as_ref()?.origin(known_ends, offset);

        // Masking needs large buffers for each response. The first call in the process keeps the
        // allocator from returning them to the kernel.
        keep_freed_buffers();
        let stored = load(slices, bounds)?;
        Ok(batches::rewrite(
            &mut maskers.masker(&registry.state, topic),
            rules,
            &stored,
            bounds,
            origin_of,
        ))
    }

    /// Logs what went wrong in a rewrite, and returns its batches, or its error if not even the
    /// first batch was masked.
    fn finish(
        &self,
        context: &Context,
        id: TopicIdPartition,
        rewritten: Rewritten,
    ) -> Result<Served, ErrorCode> {
        let topic = &self.topic;
        // `EMPTIED` and `REFUSED` limit how often these messages are logged.
        if let Some(why) = rewritten.problem
            && EMPTIED.passes()
        {
            tracing::info!(topic, why, "a reader of masked fields gets empty values");
        }

        // If some batches were masked, the next read begins with the batch that has stopped this
        // one, and gets the error.
        let error = match rewritten.stop {
            Some(error) if rewritten.bytes.is_empty() => error,
            _ => {
                return Ok(Served {
                    batches: rewritten.bytes.into(),
                    unpacked: rewritten.unpacked,
                });
            }
        };

        let partition = id.partition;
        let offset = rewritten.stop_offset;
        let why = error.text();
        if REFUSED.passes() {
            tracing::warn!(topic, partition, offset, why, "records cannot be masked");
        }
        if error.code == WITHHELD {
            // A wait that lasts is reported among the node's problems.
            context.schemas.waits.note(TopicPartition::new(topic, partition), offset, why);
        }
        Err(error.code)
    }

    /// Reports that this broker's registry is out of date, and returns the error for the reader.
    fn report_stale_registry(&self, context: &Context, id: TopicIdPartition) -> ErrorCode {
        let partition = TopicPartition::new(&self.topic, id.partition);
        context.schemas.waits.note(
            partition,
            -1,
            "this broker cannot catch up with the schemas topic",
        );
        if BEHIND.passes() {
            tracing::warn!(
                topic = %self.topic,
                "readers of masked fields get no records: this broker cannot catch up with the schemas topic"
            );
        }
        WITHHELD
    }
}

/// Keeps the allocator from returning the buffers of rewrites to the kernel.
///
/// glibc gives free memory back to the kernel beyond twice the largest block that was ever freed. A rewrite frees two
/// buffers of its largest size, so without a larger block each one may begin with new pages, which doubles its cost.
fn keep_freed_buffers() {
    static ONCE: Once = Once::new();
    ONCE.call_once(|| drop(black_box(Vec::<u8>::with_capacity(2 * LOADED_WHOLE_MAX))));
}

/// Reads the batches of `slices` into memory. Of large slices it reads only the batches that may
/// fit into `bounds`.
fn load(slices: &[RecordsSlice], bounds: Bounds) -> Result<Bytes, Error> {
    let mut slices = slices.to_vec();
    if slices.iter().map(|slice| slice.len).sum::<usize>() > LOADED_WHOLE_MAX {
        let mut walk = BatchWalk::new(&slices);
        let mut wanted = Vec::new();
        let mut bytes = 0;
        let mut offsets = 0;
        while (wanted.is_empty() || (bytes < bounds.unpacked_max && offsets < bounds.offsets_max))
            && let Some(batch) = walk.next_batch()?
        {
            bytes += batch.header.size_in_bytes();
            offsets += batches::offsets_in(&batch.header);
            wanted.push(batch);
        }
        drop(walk);
        slices = slices_of(&slices, &wanted);
    }

    // A single slice that is in memory already needs no copy.
    if let [only] = slices.as_slice()
        && let Some(bytes) = only.bytes()
    {
        return Ok(bytes.clone());
    }
    let mut stored = Vec::with_capacity(slices.iter().map(|slice| slice.len).sum());
    for slice in &slices {
        slice.read_into(&mut stored)?;
    }
    Ok(stored.into())
}
