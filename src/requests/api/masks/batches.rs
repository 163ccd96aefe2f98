//! Rewrites stored batches with masked values. Pure.
//!
//! A batch keeps its offsets and their gaps, its timestamps, producer, sequences, leader epoch and codec. Markers,
//! empty batches and batches with nothing to hide keep their bytes.

use bytes::Bytes;
use smallvec::SmallVec;

use super::details::MaskRules;
use super::letters::HEADER_PREFIX;
use super::{UNPACKED_BYTES_MAX, WITHHELD};
use vltava_protocol::error::{ApiError, ErrorCode};
use vltava_protocol::extensions::header::MASKED;
use vltava_protocol::tables;
use vltava_protocol::types::Offset;
use vltava_protocol::wire::compression::{Codec, Compression};
use vltava_protocol::wire::records::{
    Batch, BatchBuilder, BatchHeader, Record, RecordHeader, RecordsError, split,
};
use vltava_registry::{Masked, Masker, Origin};
use vltava_schemas::framing::{KEY_HEADER, VALUE_HEADER};
use vltava_schemas::masking::Approval;

/// A larger value is emptied: masking may enlarge it several times.
const VALUE_BYTES_MAX: usize = 64 << 20;
/// The most headers with a schema id of one key or value.
const IDS_MAX: usize = 32;
/// The largest batch that is built.
const BATCH_BYTES_MAX: usize = 512 << 20;

/// The limits of one rewrite. The first batch may exceed them.
#[derive(Clone, Copy, Debug)]
pub(in crate::api) struct Bounds {
    /// The size of the result.
    pub(in crate::api) bytes_max: usize,
    /// No batch is begun after so many bytes are unpacked.
    pub(in crate::api) unpacked_max: usize,
    /// No batch is begun after so many offsets.
    pub(in crate::api) offsets_max: usize,
}

impl Default for Bounds {
    fn default() -> Self {
        let most = UNPACKED_BYTES_MAX;
        Self { bytes_max: most, unpacked_max: most, offsets_max: usize::MAX }
    }
}

/// The masked form of the first stored batches.
#[derive(Default)]
pub(super) struct Rewritten {
    pub(super) bytes: Vec<u8>,
    /// The decompressed size of the stored batches that were read.
    pub(super) unpacked: usize,
    /// The reason why the next batch cannot be served.
    pub(super) stop: Option<ApiError>,
    /// The offset of that batch.
    pub(super) stop_offset: Offset,
    /// Whether a newer state of the registry might give another result.
    pub(super) has_missed: bool,
    /// The reason why a value was emptied.
    pub(super) problem: Option<String>,
}

pub(super) fn offsets_in(header: &BatchHeader) -> usize {
    usize::try_from(header.last_offset_delta).unwrap_or(0) + 1
}

/// Masks the batches in `stored`, up to the first that exceeds `bounds` or cannot be masked. The
/// error of such a batch is in the result's `stop`.
///
/// `masker` masks single values by their schemas. `rules` says what this reader may see of keys,
/// values and headers. `origin_of` tells where the batch at an offset has come from: a batch that a
/// mirror has copied has the schema ids of its source cluster.
pub(super) fn rewrite<'m>(
    masker: &mut Masker<'m>,
    rules: &MaskRules,
    stored: &[u8],
    bounds: Bounds,
    origin_of: impl Fn(Offset) -> Option<Origin<'m>>,
) -> Rewritten {
    let mut rewritten =
        Rewritten { bytes: Vec::with_capacity(stored.len()), ..Rewritten::default() };
    let mut work =
        Work { masker, rules, key: Vec::new(), value: Vec::new(), unpacked: 0, is_changed: false };
    let mut offsets = 0;

    for batch in split(stored) {
        let masked = batch.map_err(corrupt).and_then(|batch| {
            // Noted in advance, in case this batch fails.
            rewritten.stop_offset = batch.header().base_offset;
            work.masker.set_origin(origin_of(batch.header().base_offset));
            Ok((batch, work.mask_batch(&batch)?))
        });
        let (batch, changed) = match masked {
            Ok(masked) => masked,
            Err(error) => {
                rewritten.stop = Some(error);
                break;
            }
        };

        let bytes = changed.as_deref().unwrap_or(batch.bytes());
        // The first batch is taken whatever its size.
        if !rewritten.bytes.is_empty() && rewritten.bytes.len() + bytes.len() > bounds.bytes_max {
            break;
        }
        rewritten.bytes.extend_from_slice(bytes);
        offsets += offsets_in(batch.header());
        if work.unpacked >= bounds.unpacked_max || offsets >= bounds.offsets_max {
            break;
        }
    }

    // Tell the caller why a value was emptied (`problem`), and whether a newer state of the schema
    // registry might give another result (`has_missed`).
    let problem = work.masker.problem().map(str::to_owned);
    Rewritten {
        unpacked: work.unpacked,
        has_missed: work.masker.has_missed(),
        problem,
        ..rewritten
    }
}

fn corrupt(error: RecordsError) -> ApiError {
    ApiError::new(ErrorCode::CorruptMessage, error.to_string())
}

/// Whether `is_unsafe` holds for the schema id in any header called `name`. Too many such headers
/// count as unsafe too.
fn has_unsafe_id(
    record: &Record<'_>,
    name: &str,
    mut is_unsafe: impl FnMut(&[u8]) -> bool,
) -> bool {
    record
        .headers
        .filter(|header| header.key == name.as_bytes())
        .filter_map(|header| header.value)
        .enumerate()
        .any(|(index, id)| index == IDS_MAX || is_unsafe(id))
}

/// The schema ids in the headers of a record. Of several headers with the same name, the last one
/// counts.
#[derive(Default)]
struct HeaderIds<'a> {
    key: Option<&'a [u8]>,
    value: Option<&'a [u8]>,
    /// Whether the key or the value has further ids before the last one, by which another reader
    /// might decode it.
    has_earlier: bool,
}

impl<'a> HeaderIds<'a> {
    fn read(record: &Record<'a>) -> Self {
        let mut ids = Self::default();
        for header in record.headers {
            if header.key == KEY_HEADER.as_bytes() {
                ids.has_earlier |= std::mem::replace(&mut ids.key, header.value).is_some();
            } else if header.key == VALUE_HEADER.as_bytes() {
                ids.has_earlier |= std::mem::replace(&mut ids.value, header.value).is_some();
            }
        }
        ids
    }
}

/// The state of one rewrite, with the buffers that its records reuse.
struct Work<'a, 'm> {
    masker: &'a mut Masker<'m>,
    rules: &'a MaskRules,
    /// The current record's key with its pseudonyms.
    key: Vec<u8>,
    /// The masked value of the current record.
    value: Vec<u8>,
    /// The decompressed bytes so far.
    unpacked: usize,
    /// Whether a record of the current batch has changed.
    is_changed: bool,
}

impl Work<'_, '_> {
    /// Returns the masked form of `batch`, or `None` if it has nothing to hide.
    fn mask_batch(&mut self, batch: &Batch<'_>) -> Result<Option<Bytes>, ApiError> {
        let header = batch.header();
        // `unpacked` counts the decompressed bytes, by which the work for one response is limited.
        self.unpacked += BatchHeader::SIZE;
        // Check the CRC here. The reader could not notice damage behind a new checksum, nor damage
        // that has made records look like a marker.
        batch.check_crc().map_err(corrupt)?;
        if header.is_control() || header.records_count == 0 {
            return Ok(None);
        }

        let codec = header.codec().map_err(corrupt)?;
        // The batch is packed again for each reader, so speed counts for more than size.
        let level = match codec {
            Codec::Zstd => Some(1),
            // Level 1 uses fixed codes, and gives far more bytes.
            Codec::Gzip => Some(2),
            _ => None,
        };
        let mut builder = BatchBuilder::like(header, Compression { codec, level })
            .last_offset(header.last_offset());
        self.is_changed = false;

        match batch.payload(UNPACKED_BYTES_MAX) {
            Ok(payload) => {
                for record in payload.records() {
                    self.mask_record(&record.map_err(corrupt)?, &mut builder)?;
                }
            }
            // The batch is too large to be decompressed at once. Streaming it is slower, but needs
            // memory for one record only.
            Err(RecordsError::TooMuch(_)) => {
                let mut records = batch.stream(i32::MAX as usize).map_err(corrupt)?;
                while let Some(record) = records.next_record().map_err(corrupt)? {
                    self.mask_record(&record, &mut builder)?;
                }
            }
            Err(error) => return Err(corrupt(error)),
        }
        Ok(self.is_changed.then(|| builder.build()))
    }

    /// The error for a record that the masker does not serve.
    fn refusal(&self) -> ApiError {
        let why =
            "a key has a field with a hidden tag, or is not in masked.except, and has no pseudonym";
        match self.masker.doubt() {
            Some(doubt) => {
                ApiError::new(WITHHELD, format!("the reader gets no records for now: {doubt}"))
            }
            None => ApiError::new(ErrorCode::TopicAuthorizationFailed, why),
        }
    }

    /// Appends the masked form of `record` to `builder`. A changed record gets a header, the mark,
    /// that says what was masked.
    ///
    /// Fails if the batch grows too large, or if the key or the value cannot be masked.
    fn mask_record(
        &mut self,
        record: &Record<'_>,
        builder: &mut BatchBuilder,
    ) -> Result<(), ApiError> {
        self.unpacked += record.size_in_bytes;
        if builder.size_so_far() > BATCH_BYTES_MAX {
            let why = format!("a masked batch would have more than {BATCH_BYTES_MAX} bytes");
            return Err(ApiError::new(ErrorCode::MessageTooLarge, why));
        }

        if self.rules.letters.as_ref().is_some_and(|letters| !letters.has(record)) {
            builder.append_record(record);
            return Ok(());
        }
        // A letter that cannot be masked must not keep readers from those of other topics. So it
        // loses its copy instead.
        let is_letter = self.rules.letters.is_some();

        // The headers in which the record may carry the schema ids of its key and its value.
        let ids = HeaderIds::read(record);
        let is_key_changed = match self.mask_key(record, ids.key, ids.has_earlier) {
            Err(_) if is_letter => {
                self.append_without_copy(record, builder);
                return Ok(());
            }
            is_changed => is_changed?,
        };
        let masked = match self.mask_value(record, ids.value, ids.has_earlier) {
            Masked::Withheld if is_letter => Masked::Emptied,
            masked => masked,
        };

        // If the topic lists the headers that may be shown, every record counts as changed.
        // Otherwise the mark would reveal whether a record had an unlisted header.
        let is_more_than_value = is_key_changed || self.rules.headers != Approval::All;
        // `extent` becomes the value of the mark. A value is `Emptied` if it has no known schema or
        // does not fit it, and `Withheld` if it cannot be masked yet. Most readers must then wait,
        // but the writer of a table may accept an empty value with a special mark.
        let (value, extent): (_, &[u8]) = match (masked, is_more_than_value) {
            (Masked::Same, false) => {
                builder.append_record(record);
                return Ok(());
            }
            (Masked::Same, true) => (record.value, b"record"),
            (Masked::Changed, false) => (Some(&self.value[..]), b"fields"),
            (Masked::Changed, true) => (Some(&self.value[..]), b"record"),
            (Masked::Emptied, false) => (Some(&[][..]), b"value"),
            (Masked::Emptied, true) => (Some(&[][..]), b"record,value"),
            (Masked::Withheld, _) if self.rules.marks_withheld => (Some(&[][..]), tables::WITHHELD),
            (Masked::Withheld, _) => return Err(self.refusal()),
        };

        let mark = RecordHeader { key: MASKED.as_bytes(), value: Some(extent) };
        // Drop a mark that the producer has written, and the headers that may not be shown.
        let others = record.headers.filter(|header| {
            header.key != mark.key && (!is_more_than_value || self.rules.shows_header(header.key))
        });
        let headers: SmallVec<[RecordHeader<'_>; 8]> = others.chain([mark]).collect();
        let key = if is_key_changed { Some(&self.key[..]) } else { record.key };
        builder.append_changed(record, [key, value], &headers);
        self.is_changed = true;
        Ok(())
    }

    /// Appends a dead letter with only the broker's headers and the mark.
    fn append_without_copy(&mut self, letter: &Record<'_>, builder: &mut BatchBuilder) {
        let mark = RecordHeader { key: MASKED.as_bytes(), value: Some(b"record,value") };
        let brokers = letter.headers.filter(|header| header.key.starts_with(HEADER_PREFIX));
        let headers: SmallVec<[RecordHeader<'_>; 8]> = brokers.chain([mark]).collect();
        builder.append_changed(letter, [None, Some(&[][..])], &headers);
        self.is_changed = true;
    }

    /// Masks the record's value. If the result is `Changed`, the new value is in `self.value`.
    ///
    /// `id` is the last header with the value's schema id, and `has_earlier_ids` tells whether the
    /// record has several such headers. A value that cannot be masked safely is emptied.
    fn mask_value(
        &mut self,
        record: &Record<'_>,
        id: Option<&[u8]>,
        has_earlier_ids: bool,
    ) -> Masked {
        self.value.clear();
        let Some(data) = record.value else { return Masked::Same };
        if data.len() > VALUE_BYTES_MAX {
            return Masked::Emptied;
        }
        let masked = self.masker.value(id, data, &mut self.value);

        // A reader could decode the value by one of the earlier ids, so it must be safe under those
        // too.
        if has_earlier_ids
            && matches!(masked, Masked::Same | Masked::Changed)
            && let Some(last) = id
        {
            let served = if masked == Masked::Same { data } else { &self.value };
            if has_unsafe_id(record, VALUE_HEADER, |id| {
                self.masker.header_conflicts(id, last, data, served)
            }) {
                return Masked::Emptied;
            }
        }
        masked
    }

    /// Masks the record's key. Returns whether it was replaced by a key with pseudonyms, which is
    /// then in the buffer `self.key`.
    ///
    /// `id` is the last header with the key's schema id, and `has_earlier_ids` tells whether the
    /// record has several such headers.
    ///
    /// # Errors
    /// The key has a field to mask, and there is no pseudonym for it. Unlike a value, such a key is
    /// not served empty.
    fn mask_key(
        &mut self,
        record: &Record<'_>,
        id: Option<&[u8]>,
        has_earlier_ids: bool,
    ) -> Result<bool, ApiError> {
        let Some(key) = record.key else { return Ok(false) };
        self.key.clear();

        // A topic's settings can declare that its keys have no schema, and are sensitive as a whole.
        if let Some(tag) = self.rules.key_tag {
            self.replace_whole_key(key, tag);
            return Ok(true);
        }

        let has_hidden_field = self.masker.key_is_hidden(id, key);
        // A reader might decode the key by an earlier header, whose schema may hide other fields.
        let is_unsafe_by_earlier_id = has_earlier_ids
            && has_unsafe_id(record, KEY_HEADER, |other| {
                Some(other) != id && self.masker.earlier_key_is_hidden(other, key)
            });
        if is_unsafe_by_earlier_id {
            return Err(self.refusal());
        }

        let shows_only_listed_fields = self.rules.fields.keys != Approval::All;
        if !has_hidden_field && !shows_only_listed_fields {
            return Ok(false);
        }
        let is_masked = self.masker.key(id, key, &mut self.key);
        if is_masked { Ok(true) } else { Err(self.refusal()) }
    }

    /// Writes the pseudonym of `key` to `self.key`: a number for a key that is a number of eight
    /// bytes, and otherwise a text. `tag` is the index of the tag whose secret makes the pseudonym.
    fn replace_whole_key(&mut self, key: &[u8], tag: usize) {
        let pseudonyms = self.masker.pseudonyms(tag);
        if self.rules.are_keys_numbers
            && let Ok(bytes) = key.try_into()
        {
            let number = i64::from_be_bytes(bytes);
            self.key.extend(pseudonyms.number(number.into()).to_be_bytes());
        } else {
            self.key.extend(pseudonyms.text(key));
        }
    }
}
