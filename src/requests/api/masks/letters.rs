//! Applies a topic's mask to the copies of its records in dead-letter queues.
//!
//! A broker masks each copy before it stores it. But a mask also protects old records, whose copies
//! were stored in clear, or with fewer fields hidden. So the letters are masked once more when they
//! are read, in one pass for each topic that they come from. Blanks stay as they are. A pseudonym
//! would not, so a letter says which tags have become pseudonyms already.

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;

use super::{Bounds, Mask, Served, batches, load, strategies};
use crate::api::context::Call;
use crate::api::permissions::Permission;
use vltava_log::view::RecordsSlice;
use vltava_metadata::masks::{self, LETTER_PSEUDONYMS, WHOLE_KEYS};
use vltava_metadata::{Image, mirrors};
use vltava_protocol::error::ErrorCode;
use vltava_protocol::types::{TopicId, TopicIdPartition, list_items};
use vltava_protocol::wire::records::{Batch, Record, RecordsError, split};
use vltava_runtime::blocking::spawn_blocking;

/// The beginning of the headers that a broker adds to a dead letter.
pub(super) const HEADER_PREFIX: &[u8] = b"__dlq.errors.";
const TOPIC_HEADER: &str = "__dlq.errors.topic";
/// The setting that lets share groups use a topic as a queue.
const QUEUE_SETTING: &str = "errors.deadletterqueue.group.enable";
/// The usual beginning of a queue's name. It still marks a queue whose setting was removed.
const QUEUE_PREFIX: &str = "dlq.";
/// No further batch is begun once a read needs this many passes.
const PASSES_MAX: usize = 16;

/// The letters that one pass masks.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Selection {
    /// The topic that they come from.
    topic: String,
    /// Its name in their headers, which lacks the prefix of a mirror.
    named: String,
    /// What that topic replaces by pseudonyms now, as the header [`LETTER_PSEUDONYMS`] would list it.
    current: String,
    /// The items of `current` that are pseudonyms in these letters already.
    replaced: Vec<String>,
}

impl Selection {
    /// The letters that are like one whose headers have the topic `named`, and list `pseudonyms`.
    /// `None` if their topic, whose name here begins with `prefix`, has no mask.
    fn new(image: &Image, prefix: &str, named: &str, pseudonyms: &str) -> Option<Self> {
        let topic = format!("{prefix}{named}");
        masks::of_copies(image, &topic)?;
        let current = masks::pseudonyms_in_copies(image, &topic);
        let replaced = shared_items(&current, pseudonyms).map(str::to_owned).collect();
        Some(Self { topic, named: named.to_owned(), current, replaced })
    }

    pub(super) fn has(&self, record: &Record<'_>) -> bool {
        origin(record).is_some_and(|(topic, pseudonyms)| {
            let replaced = self.replaced.iter().map(String::as_str);
            topic == self.named && shared_items(&self.current, pseudonyms).eq(replaced)
        })
    }

    /// Whether the keys of these letters are pseudonyms as a whole.
    pub(super) fn has_replaced_keys(&self) -> bool {
        self.replaced.iter().any(|item| item == WHOLE_KEYS)
    }
}

/// The items of `list` that `other` has too.
fn shared_items<'a>(list: &'a str, other: &'a str) -> impl Iterator<Item = &'a str> {
    list_items(list).filter(move |item| list_items(other).any(|listed| listed == *item))
}

/// The topic that a letter comes from, and its list of pseudonyms. `None` if the record is no letter.
fn origin<'a>(record: &Record<'a>) -> Option<(&'a str, &'a str)> {
    let text = |name: &str| {
        let mut headers = record.headers;
        str::from_utf8(headers.find(|header| header.key == name.as_bytes())?.value?).ok()
    };
    Some((text(TOPIC_HEADER)?, text(LETTER_PSEUDONYMS).unwrap_or_default()))
}

/// The prefix that a mirror has given to the name of the queue `id`, and so to its letters' topics.
fn mirror_prefix(image: &Image, id: TopicId) -> &str {
    let source_name = mirrors::mirror_of(image, id).and_then(|mirror| mirror.source_name);
    let both = image.topics.name(id).zip(source_name);
    both.and_then(|(name, source_name)| name.strip_suffix(source_name.as_str())).unwrap_or_default()
}

/// Whether the topic `id` may have dead letters from a masked topic.
pub(in crate::api) fn may_need_masks(image: &Image, id: TopicId) -> bool {
    let is_queue = image.topics.name(id).is_some_and(|name| {
        let at_start = |at| at == 0 || at == mirror_prefix(image, id).len();
        name.match_indices(QUEUE_PREFIX).any(|(at, _)| at_start(at))
            || image
                .configs
                .topic(name)
                .is_some_and(|settings| settings.contains_key(QUEUE_SETTING))
    });
    is_queue && masks::any_was_masked(image)
}

/// Masks the letters in the first batches of `slices`, which are of the queue's partition `id`, for
/// a reader that needs `permission` on the tags.
///
/// # Errors
/// Those of [`Mask::apply`].
pub(in crate::api) async fn mask(
    call: &Call,
    permission: &Permission,
    id: TopicIdPartition,
    slices: Vec<RecordsSlice>,
    bounds: Bounds,
) -> Result<Served, ErrorCode> {
    let context = &call.context;
    let image = context.image();
    let slot = context.schemas.mask_slots.clone().acquire_owned().await;
    let surveyed_image = image.clone();
    let surveying = spawn_blocking(move || {
        let _slot = slot;
        let stored = load(&slices, bounds).map_err(|error| error.code())?;
        let prefix = mirror_prefix(&surveyed_image, id.topic_id);
        survey(&surveyed_image, prefix, &stored, bounds).map_err(|_| ErrorCode::CorruptMessage)
    });
    let (mut served, selections) = surveying.await.map_err(|_| ErrorCode::UnknownServerError)??;

    for selection in selections {
        let Some(settings) = masks::of_copies(&image, &selection.topic) else { continue };
        let hidden = call.hidden_tags(permission, &selection.topic, &settings).await;
        if hidden.is_empty() {
            continue;
        }

        let mask = Arc::new(Mask {
            topic: selection.topic.clone(),
            hidden,
            strategies: strategies(&settings),
            source: None,
            details: masks::has_details(&settings).then_some(settings),
            reader_awaits_schemas: false,
            letters: Some(selection),
        });
        let slices = vec![RecordsSlice::in_memory(served.batches)];
        let pass = mask.apply(context, call.meter.as_deref(), id, slices, bounds).await?;
        served = Served { batches: pass.batches, unpacked: served.unpacked + pass.unpacked };
    }
    Ok(served)
}

impl Mask {
    /// The hidden tags whose fields are not pseudonyms yet.
    pub(super) fn tags_to_mask(&self) -> Vec<String> {
        let mut tags = self.hidden.clone();
        if let Some(letters) = &self.letters {
            tags.retain(|tag| !letters.replaced.contains(tag));
        }
        tags
    }
}

/// Takes the first batches of `stored`, as far as `bounds` allow, and finds the passes that their
/// letters need. Fails if the very first batch is damaged.
fn survey(
    image: &Image,
    prefix: &str,
    stored: &Bytes,
    bounds: Bounds,
) -> Result<(Served, BTreeSet<Selection>), RecordsError> {
    let mut selections = BTreeSet::new();
    let mut length = 0;
    let mut unpacked = 0;
    let mut offsets = 0;
    for batch in split(stored) {
        let surveyed = batch
            .and_then(|batch| Ok((batch, survey_batch(image, prefix, &batch, &mut selections)?)));
        let (batch, batch_unpacked) = match surveyed {
            Ok(surveyed) => surveyed,
            Err(error) if length == 0 => return Err(error),
            Err(_) => break,
        };

        length += batch.bytes().len();
        unpacked += batch_unpacked;
        offsets += batches::offsets_in(batch.header());
        let is_exhausted = unpacked >= bounds.unpacked_max || offsets >= bounds.offsets_max;
        if is_exhausted || selections.len() >= PASSES_MAX {
            break;
        }
    }
    Ok((Served { batches: stored.slice(..length), unpacked }, selections))
}

/// Adds the passes that the letters of `batch` need to `selections`. Returns the records' size.
fn survey_batch(
    image: &Image,
    prefix: &str,
    batch: &Batch<'_>,
    selections: &mut BTreeSet<Selection>,
) -> Result<usize, RecordsError> {
    if batch.header().is_control() || batch.header().records_count == 0 {
        return Ok(0);
    }

    let mut unpacked = 0;
    let mut records = batch.stream(i32::MAX as usize)?;
    while let Some(record) = records.next_record()? {
        unpacked += record.size_in_bytes;
        if let Some((topic, pseudonyms)) = origin(&record) {
            selections.extend(Selection::new(image, prefix, topic, pseudonyms));
        }
    }
    Ok(unpacked)
}
