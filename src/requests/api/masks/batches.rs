//! Rewrites stored batches with masked values. Pure.
//!
//! A batch keeps its offsets and their gaps, its timestamps, producer, sequences, leader epoch and codec. Markers,
//! empty batches and batches with nothing to hide keep their bytes.

use std::ops::Range;

use bytes::Bytes;
use smallvec::SmallVec;

use super::{UNPACKED_BYTES_MAX, WITHHELD};
use vltava_protocol::error::{ApiError, ErrorCode};
use vltava_protocol::extensions::header::MASKED;
use vltava_protocol::types::Millis;
use vltava_protocol::wire::records::{
    Batch, BatchBuilder, BatchHeader, Record, RecordHeader, RecordsError, split,
};
use vltava_registry::{Masked, Masker};
use vltava_schemas::framing::{KEY_HEADER, VALUE_HEADER};

/// A larger value is emptied: masking may enlarge it several times.
const VALUE_BYTES_MAX: usize = 64 << 20;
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
    pub(super) unpacked: usize,
    /// The reason why the next batch cannot be served.
    pub(super) stop: Option<ApiError>,
    /// Whether a newer state of the registry might give another result.
    pub(super) has_missed: bool,
    /// The reason why a value was emptied.
    pub(super) problem: Option<String>,
}

pub(super) fn offsets_in(header: &BatchHeader) -> usize {
    usize::try_from(header.last_offset_delta).unwrap_or(0) + 1
}

/// Masks `stored` up to the first batch that does not fit or cannot be served. A batch with an unknown schema is not
/// served if its timestamp is `awaited`.
pub(super) fn rewrite(
    masker: &mut Masker<'_>,
    stored: &[u8],
    bounds: Bounds,
    awaited: &Range<Millis>,
) -> Rewritten {
    let mut done = Rewritten { bytes: Vec::with_capacity(stored.len()), ..Rewritten::default() };
    let mut work = Work { masker, value: Vec::new(), unpacked: 0, is_changed: false };
    let mut offsets = 0;
    for batch in split(stored) {
        let masked = batch.map_err(corrupt).and_then(|batch| Ok((batch, work.batch(&batch)?)));
        let (batch, changed) = match masked {
            Ok(masked) => masked,
            Err(error) => {
                done.stop = Some(error);
                break;
            }
        };
        if work.masker.has_missed() && awaited.contains(&batch.header().max_timestamp) {
            let why = "the sync of the mirror has not brought a record's schema yet";
            done.stop = Some(ApiError::new(WITHHELD, why));
            break;
        }
        let bytes = changed.as_deref().unwrap_or(batch.bytes());
        if !done.bytes.is_empty() && done.bytes.len() + bytes.len() > bounds.bytes_max {
            break;
        }
        done.bytes.extend_from_slice(bytes);
        offsets += offsets_in(batch.header());
        if work.unpacked >= bounds.unpacked_max || offsets >= bounds.offsets_max {
            break;
        }
    }
    let problem = work.masker.problem().map(str::to_owned);
    Rewritten { unpacked: work.unpacked, has_missed: work.masker.has_missed(), problem, ..done }
}

fn corrupt(error: RecordsError) -> ApiError {
    ApiError::new(ErrorCode::CorruptMessage, error.to_string())
}

struct Work<'a, 'm> {
    masker: &'a mut Masker<'m>,
    /// The masked value of the current record.
    value: Vec<u8>,
    unpacked: usize,
    /// Whether a record of the current batch has changed.
    is_changed: bool,
}

impl Work<'_, '_> {
    /// The masked form of `batch`; none if it has nothing to hide.
    fn batch(&mut self, batch: &Batch<'_>) -> Result<Option<Bytes>, ApiError> {
        let header = batch.header();
        self.unpacked += BatchHeader::SIZE;
        // The reader cannot notice damage behind a new checksum, or one that has made records look like a marker.
        batch.check_crc().map_err(corrupt)?;
        if header.is_control() || header.records_count == 0 {
            return Ok(None);
        }
        let codec = header.codec().map_err(corrupt)?;
        let mut builder =
            BatchBuilder::like(header, codec.into()).last_offset(header.last_offset());
        self.is_changed = false;
        match batch.payload(UNPACKED_BYTES_MAX) {
            Ok(payload) => {
                for record in payload.records() {
                    self.record(&record.map_err(corrupt)?, &mut builder)?;
                }
            }
            // Slower, but needs memory for one record only.
            Err(RecordsError::TooMuch(_)) => {
                let mut records = batch.stream(i32::MAX as usize).map_err(corrupt)?;
                while let Some(record) = records.next_record().map_err(corrupt)? {
                    self.record(&record, &mut builder)?;
                }
            }
            Err(error) => return Err(corrupt(error)),
        }
        Ok(self.is_changed.then(|| builder.build()))
    }

    fn record(&mut self, record: &Record<'_>, builder: &mut BatchBuilder) -> Result<(), ApiError> {
        self.unpacked += record.size_in_bytes;
        if builder.size_so_far() > BATCH_BYTES_MAX {
            let why = format!("a masked batch would have more than {BATCH_BYTES_MAX} bytes");
            return Err(ApiError::new(ErrorCode::MessageTooLarge, why));
        }
        let id_in = |name: &str| {
            record.headers.filter(|header| header.key == name.as_bytes()).last()?.value
        };
        if record.key.is_some_and(|key| self.masker.key_is_hidden(id_in(KEY_HEADER), key)) {
            let why = "a key has a field with a hidden tag, and keys cannot be masked";
            return Err(ApiError::new(ErrorCode::TopicAuthorizationFailed, why));
        }
        self.value.clear();
        let masked = match record.value {
            None => Masked::Same,
            Some(value) if value.len() > VALUE_BYTES_MAX => Masked::Emptied,
            Some(value) => self.masker.value(id_in(VALUE_HEADER), value, &mut self.value),
        };
        let (value, extent): (&[u8], &[u8]) = match masked {
            Masked::Same => {
                builder.append_record(record);
                return Ok(());
            }
            Masked::Changed => (&self.value, b"fields"),
            Masked::Emptied => (&[], b"value"),
        };
        let mark = RecordHeader { key: MASKED.as_bytes(), value: Some(extent) };
        let others = record.headers.filter(|header| header.key != mark.key);
        let headers: SmallVec<[RecordHeader<'_>; 8]> = others.chain([mark]).collect();
        builder.append_changed(record, value, &headers);
        self.is_changed = true;
        Ok(())
    }
}
