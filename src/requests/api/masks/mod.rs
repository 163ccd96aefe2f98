//! Masked fields: a reader without the right to a topic's tag gets the fields with that tag blank.
//!
//! ```text
//! Fetch, ShareFetch ─► mask_of: the hidden tags ─► apply: a recent registry, a thread ─► batches: the new batches
//! dead letters      ─► with_all_masked ────────────┘
//! ```
//!
//! `vltava_registry` masks one value. `guards` has the checks of requests that could uncover fields.
//!
//! # Invariants
//!
//! * Stored batches of a masked topic leave only for followers, and for readers with the right to all of its tags.
//! * Nothing is masked by a registry state that was last confirmed more than a few seconds ago.
//! * A value is emptied for an unknown schema only by a state that was confirmed after the record was read.

mod batches;
pub(super) mod guards;

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use tokio::time::Instant;

pub(super) use self::batches::Bounds;
use self::batches::Rewritten;
use super::context::{Call, Context};
use super::decision::Decision;
use super::permissions::Permission;
use super::schemas::Loaded;
use super::throttle::Meter;
use vltava_config::NameStrategy;
use vltava_log::view::{BatchWalk, RecordsSlice, slices_of};
use vltava_metadata::configs::ConfigMap;
use vltava_metadata::{Image, masks, mirrors};
use vltava_protocol::acl::tag_resource;
use vltava_protocol::error::{Error, ErrorCode};
use vltava_protocol::types::{Millis, TopicId};
use vltava_registry::{MaskedTopic, Masks, Strategy};
use vltava_runtime::blocking::spawn_blocking;
use vltava_runtime::logging::LogRateLimit;

/// The error while records cannot be masked for a reason that passes. Clients retry it.
pub(super) const WITHHELD: ErrorCode = ErrorCode::ReplicaNotAvailable;
/// The most bytes that are unpacked for one response, plus one batch.
pub(super) const UNPACKED_BYTES_MAX: usize = 16 << 20;
/// Of a larger read, only the batches within the bounds are loaded.
const LOADED_WHOLE_MAX: usize = 2 << 20;
/// How long a record of a mirrored topic waits for the sync to bring its schema.
const SCHEMA_SYNC_MS: Millis = 120_000;

static BEHIND: LogRateLimit = LogRateLimit::new();
static EMPTIED: LogRateLimit = LogRateLimit::new();
static REFUSED: LogRateLimit = LogRateLimit::new();

/// The fields of one topic that one reader may not see.
pub(super) struct Mask {
    topic: String,
    hidden: Vec<String>,
    /// For keys and for values.
    strategies: [Strategy; 2],
    /// The timestamps of the batches whose schemas may still be on their way.
    awaited: Range<Millis>,
}

/// Masked batches.
pub(super) struct Served {
    pub(super) batches: Bytes,
    /// The unpacked size of the stored batches.
    pub(super) unpacked: usize,
}

/// Whether the topic certainly has no masked tags.
pub(super) fn is_open(image: &Image, id: TopicId) -> bool {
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
        match self.is_guarded() {
            true => self.may(permission, &tag_resource(tag, topic)),
            false => Decision::Known(false),
        }
    }

    /// The caller's mask for a topic; none if it may see all. Fails if the topic has just been deleted.
    pub(super) async fn mask_of(
        &self,
        permission: &Permission,
        id: TopicId,
    ) -> Result<Option<Arc<Mask>>, ErrorCode> {
        let image = self.context.image();
        let topic = image.topics.name(id).ok_or(ErrorCode::UnknownTopicOrPartition)?;
        let Some(settings) = masks::settings_of(&image, topic) else { return Ok(None) };
        let mut hidden = Vec::new();
        for tag in masks::tags_in(settings) {
            if !self.may_see_tag(permission, tag, topic).await {
                hidden.push(tag.to_owned());
            }
        }
        Ok((!hidden.is_empty())
            .then(|| Mask::new(&self.context, &image, (topic, settings), hidden)))
    }
}

/// The first of a topic's `batches`, with all of its tags masked: for a copy whose readers are unknown.
pub async fn with_all_masked(
    context: &Context,
    id: TopicId,
    batches: Bytes,
) -> Result<Bytes, ErrorCode> {
    let image = context.image();
    let topic = image.topics.name(id).ok_or(ErrorCode::UnknownTopicOrPartition)?;
    let Some(settings) = masks::settings_of(&image, topic) else { return Ok(batches) };
    let hidden = masks::tags_in(settings).map(str::to_owned).collect();
    let mask = Mask::new(context, &image, (topic, settings), hidden);
    let slices = vec![RecordsSlice::in_memory(batches)];
    Ok(mask.apply(context, None, slices, Bounds::default()).await?.batches)
}

impl Mask {
    fn new(
        context: &Context,
        image: &Image,
        (topic, settings): (&str, &ConfigMap),
        hidden: Vec<String>,
    ) -> Arc<Self> {
        let strategies = masks::strategies(settings).map(|strategy| match strategy {
            NameStrategy::Topic => Strategy::Topic,
            NameStrategy::Record => Strategy::Record,
            NameStrategy::TopicRecord => Strategy::TopicRecord,
        });
        let now = context.clock.now();
        let awaited = match mirrors::is_mirrored(image, topic) {
            true => now - SCHEMA_SYNC_MS..now + SCHEMA_SYNC_MS,
            false => 0..0,
        };
        Arc::new(Self { topic: topic.to_owned(), hidden, strategies, awaited })
    }

    /// Masks the first batches of `slices`, which must be decrypted: at least one, and more within `bounds`.
    ///
    /// # Errors
    /// [`WITHHELD`]; `TOPIC_AUTHORIZATION_FAILED` for a key with a hidden tag; those of a damaged log.
    pub(super) async fn apply(
        self: &Arc<Self>,
        context: &Context,
        meter: Option<&Meter>,
        slices: Vec<RecordsSlice>,
        bounds: Bounds,
    ) -> Result<Served, ErrorCode> {
        let (store, slices) = (&context.schemas, Arc::new(slices));
        let attempt = async |loaded: Arc<Loaded>| {
            let slot = store.mask_slots.clone().acquire_owned().await;
            let (mask, plans, slices) = (self.clone(), store.masks.clone(), slices.clone());
            let working = spawn_blocking(move || {
                let (_slot, began) = (slot, Instant::now());
                (mask.rewrite(&plans, &loaded, &slices, bounds), began.elapsed())
            });
            let (done, spent): (_, Duration) =
                working.await.map_err(|_| ErrorCode::UnknownServerError)?;
            if let Some(meter) = meter {
                meter.add(spent);
            }
            done.map_err(|error| {
                tracing::error!(topic = %self.topic, %error, "the log cannot be read");
                error.code()
            })
        };
        let recent = store.recent().await.ok_or_else(|| self.behind())?;
        let mut done = attempt(recent.clone()).await?;
        if done.has_missed {
            // The schema may have been registered a moment ago, on another broker.
            let latest = store.confirm().await.ok_or_else(|| self.behind())?;
            if (latest.topic, latest.next) != (recent.topic, recent.next) {
                done = attempt(latest).await?;
            }
        }
        self.finish(done)
    }

    /// Waits for the disk, and may parse schemas.
    fn rewrite(
        &self,
        plans: &Masks,
        loaded: &Loaded,
        slices: &[RecordsSlice],
        bounds: Bounds,
    ) -> Result<Rewritten, Error> {
        let [key_strategy, value_strategy] = self.strategies;
        let topic =
            MaskedTopic { name: &self.topic, hidden: &self.hidden, key_strategy, value_strategy };
        let stored = load(slices, bounds)?;
        Ok(batches::rewrite(
            &mut plans.masker(&loaded.state, topic),
            &stored,
            bounds,
            &self.awaited,
        ))
    }

    fn finish(&self, done: Rewritten) -> Result<Served, ErrorCode> {
        let topic = &self.topic;
        if let Some(why) = done.problem.filter(|_| EMPTIED.passes()) {
            tracing::info!(topic, why, "a reader of masked fields gets empty values");
        }
        // The next read begins with the batch that has stopped this one, and gets the error.
        match done.stop.filter(|_| done.bytes.is_empty()) {
            Some(error) => {
                if REFUSED.passes() {
                    tracing::warn!(topic, why = error.text(), "records cannot be masked");
                }
                Err(error.code)
            }
            None => Ok(Served { batches: done.bytes.into(), unpacked: done.unpacked }),
        }
    }

    fn behind(&self) -> ErrorCode {
        if BEHIND.passes() {
            tracing::warn!(
                topic = %self.topic,
                "readers of masked fields get no records: this broker cannot catch up with the schemas topic"
            );
        }
        WITHHELD
    }
}

/// Reads the batches that may fit into `bounds`.
fn load(slices: &[RecordsSlice], bounds: Bounds) -> Result<Bytes, Error> {
    let mut slices = slices.to_vec();
    if slices.iter().map(|slice| slice.len).sum::<usize>() > LOADED_WHOLE_MAX {
        let (mut walk, mut wanted) = (BatchWalk::new(&slices), Vec::new());
        let (mut bytes, mut offsets) = (0, 0);
        while (wanted.is_empty() || bytes < bounds.unpacked_max && offsets < bounds.offsets_max)
            && let Some(batch) = walk.next_batch()?
        {
            bytes += batch.header.size_in_bytes();
            offsets += batches::offsets_in(&batch.header);
            wanted.push(batch);
        }
        drop(walk);
        slices = slices_of(&slices, &wanted);
    }
    if let [only] = slices.as_slice()
        && let Some(bytes) = only.bytes()
    {
        return Ok(bytes.clone());
    }
    let mut stored = Vec::with_capacity(slices.iter().map(|slice| slice.len).sum());
    slices.iter().try_for_each(|slice| slice.read_into(&mut stored))?;
    Ok(stored.into())
}
