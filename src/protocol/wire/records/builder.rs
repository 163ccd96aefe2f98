//! Builds batches, for the coordinators, the metadata log, recompression, compaction, clients and tests.

use std::io::Write;

use bytes::Bytes;

use super::header::{BatchHeader, NO_TIMESTAMP, TimestampType, checksum};
use super::record::RecordHeader;
use crate::types::{LeaderEpoch, Millis, Offset};
use crate::wire::compression::{Codec, Compression, Compressor};
use crate::wire::varint::{varint_size, varlong_size, write_varint, write_varlong};

const MEMORY: &str = "writing to memory cannot fail, and every compression level is accepted";

/// A batch under construction. Set its properties before the first record.
pub struct BatchBuilder {
    header: BatchHeader,
    compression: Compression,
    /// The timestamp of all records, if the batch has the type `LogAppendTime`.
    append_time: Option<Millis>,
    delete_horizon: Option<Millis>,
    /// The offset of the next record, counted from the base offset.
    next_delta: i32,
    /// The last offset delta of the header, if it is not that of the last record.
    last_delta: Option<i32>,
    compressor: Option<Compressor>,
    /// Without compression the whole batch so far. With it, the record that is being encoded.
    scratch: Vec<u8>,
    /// The size of the batch so far in bytes, before compression.
    uncompressed: usize,
}

impl Default for BatchBuilder {
    fn default() -> Self {
        Self::new()
    }
}

impl BatchBuilder {
    /// A batch at offset 0, without a leader epoch or a producer, uncompressed, with the records' own timestamps.
    pub fn new() -> Self {
        Self {
            header: BatchHeader::default(),
            compression: Compression::default(),
            append_time: None,
            delete_horizon: None,
            next_delta: 0,
            last_delta: None,
            compressor: None,
            scratch: Vec::new(),
            uncompressed: BatchHeader::SIZE,
        }
    }

    /// A batch with the offset, leader epoch, producer, flags and timestamps of `header`, but without its records.
    pub fn like(header: &BatchHeader, compression: Compression) -> Self {
        let mut builder = Self::new().compression(compression);
        builder.header = BatchHeader {
            last_offset_delta: -1,
            base_timestamp: NO_TIMESTAMP,
            max_timestamp: NO_TIMESTAMP,
            records_count: 0,
            ..*header
        };
        builder.header.set_timestamp_type(header.timestamp_type());
        builder.header.set_has_delete_horizon(false);
        builder.append_time = (header.timestamp_type() == TimestampType::LogAppendTime)
            .then_some(header.max_timestamp);
        builder.delete_horizon = header.delete_horizon_ms();
        builder
    }

    pub fn base_offset(mut self, offset: Offset) -> Self {
        self.header.base_offset = offset;
        self
    }

    /// The epoch of the leader that appends the batch.
    pub fn partition_leader_epoch(mut self, epoch: LeaderEpoch) -> Self {
        self.header.partition_leader_epoch = epoch;
        self
    }

    /// The compression of the records.
    pub fn compression(mut self, compression: impl Into<Compression>) -> Self {
        self.compression = compression.into();
        self
    }

    /// The idempotent producer, its epoch, and the sequence of the first record.
    pub fn producer(mut self, id: i64, epoch: i16, base_sequence: i32) -> Self {
        self.header.producer_id = id;
        self.header.producer_epoch = epoch;
        self.header.base_sequence = base_sequence;
        self
    }

    /// Whether the records are part of a transaction.
    pub fn transactional(mut self, on: bool) -> Self {
        self.header.set_transactional(on);
        self
    }

    /// Whether these are control records.
    pub fn control(mut self, on: bool) -> Self {
        self.header.set_control(on);
        self
    }

    /// Gives all records the time of the append as their timestamp.
    pub fn log_append_time(mut self, time: Millis) -> Self {
        self.append_time = Some(time);
        self
    }

    /// The time from which the batch's tombstones and markers may be removed (KIP-534).
    pub fn delete_horizon(mut self, horizon: Option<Millis>) -> Self {
        self.delete_horizon = horizon;
        self
    }

    /// Sets the last offset independently of the last record, because compaction keeps the offsets of batches.
    pub fn last_offset(mut self, offset: Offset) -> Self {
        self.last_delta = i32::try_from(offset.wrapping_sub(self.header.base_offset)).ok();
        self
    }

    /// Appends a record at the next offset.
    pub fn append(&mut self, timestamp: Millis, key: Option<&[u8]>, value: Option<&[u8]>) {
        self.append_with(self.next_delta, timestamp, key, value, [].into_iter());
    }

    /// Appends a record with headers at the next offset.
    pub fn append_with_headers<'h>(
        &mut self,
        timestamp: Millis,
        key: Option<&[u8]>,
        value: Option<&[u8]>,
        headers: impl ExactSizeIterator<Item = RecordHeader<'h>> + Clone,
    ) {
        self.append_with(self.next_delta, timestamp, key, value, headers);
    }

    /// Appends `record` at its own offset, which must be higher than those before.
    pub fn append_record(&mut self, record: &super::Record<'_>) {
        let delta = self.delta_of(record);
        self.append_with(delta, record.timestamp, record.key, record.value, record.headers);
    }

    /// Like [`Self::append_record`], with another key, another value and other headers.
    pub fn append_changed(
        &mut self,
        record: &super::Record<'_>,
        [key, value]: [Option<&[u8]>; 2],
        headers: &[RecordHeader<'_>],
    ) {
        let delta = self.delta_of(record);
        let headers = headers.iter().copied();
        self.append_with(delta, record.timestamp, key, value, headers);
    }

    /// Returns the offset of `record`, counted from the base offset. If that does not fit into a
    /// delta, the record gets the next offset.
    fn delta_of(&self, record: &super::Record<'_>) -> i32 {
        i32::try_from(record.offset.wrapping_sub(self.header.base_offset))
            .unwrap_or(self.next_delta)
    }

    /// Appends `record` at the next offset instead of its own.
    pub fn append_renumbered(&mut self, record: &super::Record<'_>) {
        self.append_with(
            self.next_delta,
            record.timestamp,
            record.key,
            record.value,
            record.headers,
        );
    }

    /// Encodes a record at the offset `delta`, counted from the batch's base offset, and updates
    /// the batch's header.
    fn append_with<'h>(
        &mut self,
        delta: i32,
        timestamp: Millis,
        key: Option<&[u8]>,
        value: Option<&[u8]>,
        headers: impl ExactSizeIterator<Item = RecordHeader<'h>> + Clone,
    ) {
        // For the first record, this sets the base timestamp and starts the compressor if there is
        // a codec.
        self.begin(timestamp);
        self.header.max_timestamp = self.header.max_timestamp.max(timestamp);
        self.header.last_offset_delta = delta;
        self.header.records_count += 1;
        self.next_delta = delta.saturating_add(1);

        // A record begins with its size, so that is computed first.
        let attributes_size = 1;
        let timestamp_delta = timestamp.wrapping_sub(self.header.base_timestamp);
        let headers_size: usize = headers
            .clone()
            .map(|header| field_size(Some(header.key)) + field_size(header.value))
            .sum();
        let size = attributes_size
            + varlong_size(timestamp_delta)
            + varint_size(delta)
            + field_size(key)
            + field_size(value)
            + varint_size(length(headers.len()))
            + headers_size;

        let out = &mut self.scratch;
        let before = out.len();
        write_varint(out, length(size));
        out.push(0); // The attributes, which no record uses.
        write_varlong(out, timestamp_delta);
        write_varint(out, delta);
        write_field(out, key);
        write_field(out, value);
        write_varint(out, length(headers.len()));
        for header in headers {
            write_field(out, Some(header.key));
            write_field(out, header.value);
        }
        self.uncompressed += out.len() - before;

        // Without compression, the records pile up in `scratch`, which becomes the batch. With it,
        // `scratch` holds only this record, until the compressor has taken it.
        if let Some(compressor) = &mut self.compressor {
            compressor.write_all(out).expect(MEMORY);
            out.clear();
        }
    }

    /// Starts the batch before its first record, with room for the header. That room is in `scratch`
    /// for an uncompressed batch, and else in the compressor's output.
    fn begin(&mut self, first_timestamp: Millis) {
        if self.header.records_count > 0 {
            return;
        }
        self.header.base_timestamp = self.delete_horizon.unwrap_or(first_timestamp);
        let room = vec![0; BatchHeader::SIZE];
        if self.compression.codec == Codec::None {
            self.scratch = room;
        } else {
            self.compressor = Some(Compressor::new(self.compression, room).expect(MEMORY));
        }
    }

    /// The number of records.
    pub const fn len(&self) -> usize {
        self.header.records_count as usize
    }

    /// Whether there are no records yet.
    pub const fn is_empty(&self) -> bool {
        self.header.records_count == 0
    }

    /// The uncompressed size so far.
    pub const fn uncompressed_size(&self) -> usize {
        self.uncompressed
    }

    /// A lower bound of the final size.
    pub fn size_so_far(&self) -> usize {
        self.compressor.as_ref().map_or(self.uncompressed, Compressor::written)
    }

    /// The finished batch. Without records it is only a header.
    pub fn build(mut self) -> Bytes {
        self.begin(NO_TIMESTAMP);
        let mut bytes = match self.compressor.take() {
            Some(_) if self.is_empty() => vec![0; BatchHeader::SIZE],
            Some(compressor) => compressor.finish().expect(MEMORY),
            None => self.scratch,
        };

        let header = &mut self.header;
        header.set_codec(self.compression.codec);
        header.set_has_delete_horizon(self.delete_horizon.is_some());
        if let Some(time) = self.append_time {
            header.set_timestamp_type(TimestampType::LogAppendTime);
            header.max_timestamp = time;
        }
        header.last_offset_delta = self.last_delta.unwrap_or(header.last_offset_delta);

        seal_into(header, &mut bytes);
        bytes.into()
    }
}

/// A batch without records that keeps the offsets, producer and timestamps of `header`. Compaction leaves it for the
/// last batch of a producer.
pub fn empty_batch(header: &BatchHeader) -> Bytes {
    let mut bytes = vec![0; BatchHeader::SIZE];
    let timestamp = header.max_timestamp;
    let mut empty = BatchHeader { base_timestamp: timestamp, records_count: 0, ..*header };
    empty.set_timestamp_type(header.timestamp_type());
    empty.set_codec(Codec::None);
    empty.set_has_delete_horizon(false);
    seal_into(&mut empty, &mut bytes);
    bytes.into()
}

/// Writes `header` into its place at the start of `bytes`, with the right length and CRC.
fn seal_into(header: &mut BatchHeader, bytes: &mut [u8]) {
    header.batch_length = length(bytes.len() - 12);
    bytes[..BatchHeader::SIZE].copy_from_slice(&header.encode());
    header.crc = checksum(&bytes[BatchHeader::ATTRIBUTES_AT..]);
    bytes[..BatchHeader::SIZE].copy_from_slice(&header.encode());
}

fn length(length: usize) -> i32 {
    i32::try_from(length).expect("a batch is below 2 GiB")
}

/// The number of bytes that [`write_field`] appends.
fn field_size(field: Option<&[u8]>) -> usize {
    field.map_or(varint_size(-1), |bytes| varint_size(length(bytes.len())) + bytes.len())
}

/// Appends a key or a value after its length, which is −1 for null.
fn write_field(out: &mut Vec<u8>, field: Option<&[u8]>) {
    match field {
        None => write_varint(out, -1),
        Some(bytes) => {
            write_varint(out, length(bytes.len()));
            out.extend_from_slice(bytes);
        }
    }
}
