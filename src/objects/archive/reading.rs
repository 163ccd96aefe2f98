//! Reads records and indexes of a remote segment through the cache, and downloads ahead of a reader.
//! A segment is downloaded and cached in *pieces*: byte ranges of a fixed size.

use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;

use super::cache::{Download, Item, Key, Value};
use super::chunks::Chunks;
use super::layout::{INDEXES, LOG, Layout, MANIFEST, index_suffix};
use super::manifest::{self, INDEX_BYTES_MAX, Manifest};
use super::{Archive, Error, IndexKind, SegmentKey, Shared};
use crate::object_store::run_blocking;
use vltava_protocol::types::Offset;

/// The most download units (pieces) that are read ahead of a reader.
const AHEAD_MAX: u64 = 64;

impl Archive {
    /// The size of the segment's log, in bytes.
    pub async fn size(&self, key: &SegmentKey) -> Result<u64, Error> {
        Ok(self.manifest(key).await?.chunks.size)
    }

    /// Whether the segment is encrypted, with or without a master key.
    pub async fn has_data_key(&self, key: &SegmentKey) -> Result<bool, Error> {
        Ok(self.manifest(key).await?.key.is_some())
    }

    /// The segment's last offset, if the remote segment states it. Those in Kafka's layout do not.
    pub async fn stated_end(&self, key: &SegmentKey) -> Result<Option<Offset>, Error> {
        Ok(self.manifest(key).await?.end_offset)
    }

    /// `len` bytes of the segment from `position` on; fewer only at its end. The batches are not verified.
    pub async fn read(&self, key: &SegmentKey, position: u64, len: usize) -> Result<Bytes, Error> {
        let mut parts = self.read_parts(key, position, len).await?;
        Ok(if parts.len() == 1 { parts.swap_remove(0) } else { parts.concat().into() })
    }

    /// Reads `len` bytes of the segment from `position` on; fewer only at its end. Returns one part
    /// for each piece, without joining them: the caller's thread may be one that must not copy so
    /// many bytes. The batches are not verified.
    pub async fn read_parts(
        &self,
        key: &SegmentKey,
        position: u64,
        len: usize,
    ) -> Result<Vec<Bytes>, Error> {
        let manifest = self.manifest(key).await?;
        let chunks = &manifest.chunks;
        let end = position.saturating_add(len as u64).min(chunks.size);
        if position >= end {
            return Ok(Vec::new());
        }

        let first = position / chunks.piece_bytes;
        let last = (end - 1) / chunks.piece_bytes;
        let mut parts = Vec::new();
        for number in first..=last {
            let piece = chunks.piece(number);
            let cache_key = piece_key(key, chunks, number);
            // The wanted bytes, counted from the start of the piece.
            let range = position.max(piece.start) - piece.start..end.min(piece.end) - piece.start;

            // The reader seems to read sequentially if this piece was read ahead, or if the one
            // before it is cached. Then it is worth downloading several pieces ahead.
            let previous = piece_key(key, chunks, number.saturating_sub(1));
            let is_sequential =
                self.0.cache.note_reader_at(&cache_key, (number > 0).then_some(&previous));
            // A single lookup in a segment, as for an offset by time, reads only one piece ahead.
            let pieces_ahead = if is_sequential { AHEAD_MAX } else { 1 };

            // Start this piece and the next ones, and only then wait.
            let download = || self.0.download_piece(key, &manifest, number);
            let reading = self.0.cache.begin(cache_key, Some(range), &download);
            self.read_ahead(key, &manifest, number + 1, pieces_ahead);
            parts.push(self.0.cache.bytes(reading, &download).await?.unwrap_or_default());
        }
        Ok(parts)
    }

    /// An index, whose content is not verified. None only if the remote segment has no index of transactions.
    pub async fn index(&self, key: &SegmentKey, kind: IndexKind) -> Result<Option<Bytes>, Error> {
        let manifest = self.manifest(key).await?;
        match (&self.0.settings.layout, &manifest.indexes[kind as usize]) {
            (Layout::Aiven(_), None) => Ok(None),
            (Layout::Aiven(_), Some(place)) if place.is_empty() => Ok(Some(Bytes::new())),
            _ => {
                let download = || self.0.download_index(key, &manifest, kind);
                let reading = self.0.cache.begin(Key::new(key, Item::Index(kind)), None, &download);
                self.0.cache.bytes(reading, &download).await
            }
        }
    }

    /// Begins to download the manifest, the offset index and the first records of a remote segment, and returns at
    /// once.
    pub fn prefetch(&self, key: &SegmentKey) {
        let Some(turn) = self.0.cache.turn_to_prefetch(key) else { return };
        let archive = self.clone();
        let key = key.clone();
        self.0.worker.spawn(async move {
            if let Ok(manifest) = archive.manifest(&key).await {
                archive.read_ahead(&key, &manifest, 0, AHEAD_MAX);
                // Ignores a prefetch error: if it persists, the reader gets it later.
                let _ = archive.index(&key, IndexKind::Offset).await;
            }
            drop(turn);
        });
    }

    /// Drops the cached records that overlap `range`, and the remote segment's indexes and manifest.
    pub fn forget(&self, key: &SegmentKey, range: Range<u64>) {
        self.0.cache.forget(key, &range);
    }

    /// The manifest of a remote segment, from the cache unless the master keys have changed since
    /// it was read.
    async fn manifest(&self, key: &SegmentKey) -> Result<Arc<Manifest>, Error> {
        let download = || self.0.download_manifest(key);
        let read = || self.0.cache.manifest(Key::new(key, Item::Manifest), &download);
        let manifest = read().await?;
        if manifest.master_changes.is_none_or(|seen| seen == self.0.masters().changes()) {
            return Ok(manifest);
        }
        // Drops the cached manifest, since its master key may be destroyed. No cached record is read without it.
        self.forget(key, 0..0);
        read().await
    }

    /// Starts the downloads of at most `count` pieces from `first` on, as far as the settings and the cache allow.
    fn read_ahead(&self, key: &SegmentKey, manifest: &Arc<Manifest>, first: u64, count: u64) {
        let chunks = &manifest.chunks;
        let count = count.min(self.0.settings.cache.read_ahead.div_ceil(chunks.piece_bytes));
        for number in first..chunks.pieces().min(first + count) {
            let download = || self.0.download_piece(key, manifest, number);
            if !self.0.cache.fetch_ahead(piece_key(key, chunks, number), &download) {
                break;
            }
        }
    }
}

fn piece_key(key: &SegmentKey, chunks: &Chunks, number: u64) -> Key {
    let Range { start, end } = chunks.piece(number);
    Key::new(key, Item::Piece { start, end })
}

impl Shared {
    /// Builds a download of `bytes` that runs `work` with the common stem of the remote segment's
    /// object keys. Its errors name the segment.
    fn download<F: Future<Output = Result<Value, Error>> + Send + 'static>(
        self: &Arc<Self>,
        key: &SegmentKey,
        bytes: u64,
        work: impl FnOnce(Arc<Self>, String) -> F,
    ) -> Download {
        let name = self.settings.layout.name(key);
        let work = self.settings.layout.stem(key).map(|stem| work(self.clone(), stem));
        let work = async move { work?.await };
        Download {
            bytes,
            work: Box::pin(async move { work.await.map_err(|error| error.about(&name)) }),
        }
    }

    /// The download of a manifest. Kafka's layout has none, so one is made from the size of the
    /// log.
    fn download_manifest(self: &Arc<Self>, key: &SegmentKey) -> Download {
        self.download(key, 0, |shared, stem| async move {
            let piece_bytes = shared.settings.piece_bytes;
            let manifest = if let Layout::Kafka = shared.settings.layout {
                let chunks = Chunks::plain(shared.store.size(&(stem + LOG)).await?, piece_bytes);
                let indexes = [const { None }; 5];
                Manifest { chunks, indexes, key: None, end_offset: None, master_changes: None }
            } else {
                let bytes = shared.store.get(&(stem + MANIFEST), manifest::BYTES_MAX).await?;
                run_blocking(move || {
                    manifest::decode(&bytes, shared.keys.as_ref(), &shared.masters(), piece_bytes)
                })
                .await?
            };
            Ok(Value::Manifest(Arc::new(manifest)))
        })
    }

    /// Builds the download of one index of a segment. In Aiven's layout the index is a range of the
    /// object with all indexes, and may be encrypted. In Kafka's it is an object of its own.
    fn download_index(
        self: &Arc<Self>,
        key: &SegmentKey,
        manifest: &Arc<Manifest>,
        kind: IndexKind,
    ) -> Download {
        let manifest = manifest.clone();
        let range = manifest.indexes[kind as usize].clone();
        let bytes = range.as_ref().map_or(0, |range| range.end - range.start);
        // `stem` is the part of the key that all objects of the segment have in common.
        self.download(key, bytes, move |shared, stem| async move {
            // Only Aiven's layout has ranges in its manifest.
            let Some(range) = range else {
                return match shared.store.get(&(stem + index_suffix(kind)), INDEX_BYTES_MAX).await {
                    Err(Error::NotFound(_)) if kind == IndexKind::Transactions => Ok(Value::Absent),
                    result => result.map(Value::Bytes),
                };
            };
            let stored = shared.store.get_range(&(stem + INDEXES), range).await?;
            let opened = run_blocking(move || match &manifest.key {
                Some(key) => key.open(&mut Vec::from(stored)).map(Bytes::copy_from_slice),
                None => Ok(stored),
            });
            opened.await.map(Value::Bytes)
        })
    }

    /// The download of the piece `number`, decrypted and decompressed.
    fn download_piece(
        self: &Arc<Self>,
        key: &SegmentKey,
        manifest: &Arc<Manifest>,
        number: u64,
    ) -> Download {
        let manifest = manifest.clone();
        let piece = manifest.chunks.piece(number);
        self.download(key, piece.end - piece.start, move |shared, stem| async move {
            let place = manifest.chunks.in_object(&piece);
            let stored = shared.store.get_range(&(stem + LOG), place).await?;
            if manifest.chunks.is_plain() {
                return Ok(Value::Bytes(stored));
            }
            let plain =
                run_blocking(move || manifest.chunks.unpack(number, stored, manifest.key.as_ref()));
            plain.await.map(Value::Bytes)
        })
    }
}
