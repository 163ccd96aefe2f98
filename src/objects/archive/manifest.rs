//! The manifest of a remote segment in Aiven's format: JSON that says where chunks and indexes are. Pure.

use std::ops::Range;

use serde_json::{Map, Value, json};

use super::chunks::{Chunks, decode_sizes, encode_sizes};
use super::sealing::{DataKey, KeyRing, SEAL_BYTES, Wrapped};
use super::{Error, SegmentUpload, damaged};
use vltava_log::encryption::MasterKeys;
use vltava_protocol::types::Offset;

/// The largest manifest. That of a segment with a million compressed chunks has some 3 MB.
pub(super) const BYTES_MAX: usize = 16 << 20;
/// The most bytes of a manifest outside of JSON strings. Parsed values take many times their size.
const STRUCTURE_MAX: usize = 256 << 10;
/// The largest index.
pub(super) const INDEX_BYTES_MAX: usize = 128 << 20;
/// The names of the indexes, in their order.
const INDEXES: [&str; 5] =
    ["offset", "timestamp", "producerSnapshot", "leaderEpoch", "transaction"];

/// The data needed to read a remote segment.
pub(super) struct Manifest {
    pub(super) chunks: Chunks,
    /// The byte range of each index within the segment's index object, in the order of `IndexKind`.
    pub(super) indexes: [Option<Range<u64>>; 5],
    pub(super) key: Option<DataKey>,
    /// The segment's last offset, if the manifest states it.
    pub(super) end_offset: Option<Offset>,
    /// If the segment's data key needs a master key: the master keys' change counter before it was unwrapped.
    pub(super) master_changes: Option<u64>,
}

/// The sizes of a remote segment whose log and indexes are uploaded.
pub(super) struct Written {
    pub(super) chunk_bytes: u64,
    /// The stored size of each chunk, if they are compressed.
    pub(super) sizes: Option<Vec<u32>>,
    /// The stored size of each index.
    pub(super) indexes: [Option<usize>; 5],
    pub(super) key: Option<Wrapped>,
}

/// Encodes the manifest of an uploaded segment, with its fields in the order of Aiven's plug-in.
///
/// `written` says how the segment was stored: the sizes of its chunks if they are compressed, its
/// wrapped data key if they are encrypted, and the sizes of its indexes.
pub(super) fn encode(upload: &SegmentUpload, written: &Written) -> Vec<u8> {
    // Compressed chunks differ in size, so their sizes are listed. Uncompressed chunks all have one
    // size, except for the last. Encryption adds a nonce and a tag to each.
    let size = upload.size;
    let chunk_bytes = written.chunk_bytes;
    let kind = if written.sizes.is_some() { "variable" } else { "fixed" };
    let mut chunks =
        json!({"type": kind, "originalChunkSize": chunk_bytes, "originalFileSize": size});
    if let Some(sizes) = &written.sizes {
        chunks["transformedChunks"] = encode_sizes(sizes).into();
    } else {
        let overhead = if written.key.is_some() { SEAL_BYTES as u64 } else { 0 };
        chunks["transformedChunkSize"] = (chunk_bytes + overhead).into();
        chunks["finalTransformedChunkSize"] =
            (last_chunk_bytes(size, chunk_bytes) + overhead).into();
    }

    // The indexes lie one after the other in a single object.
    let mut indexes = Map::new();
    let mut position = 0;
    for (name, size) in INDEXES.into_iter().zip(written.indexes) {
        let place = size.map(|size| json!({"position": position, "size": size}));
        indexes.insert(name.to_owned(), place.into());
        position += size.unwrap_or(0);
    }

    let mut manifest = json!({
        "version": "1",
        "chunkIndex": chunks,
        "segmentIndexes": indexes,
        "compression": written.sizes.is_some(),
    });
    if let Some(key) = &written.key {
        manifest["encryption"] = encryption(key);
    }

    // The segment's own metadata, as Kafka has it in `__remote_log_metadata`.
    let key = &upload.key;
    let epochs =
        upload.leader_epochs.iter().map(|(epoch, start)| (epoch.to_string(), json!(start)));
    let partition = json!({
        "topicId": key.topic_id.to_string(),
        "topicPartition": {"topic": key.topic, "partition": key.partition},
    });
    manifest["remoteLogSegmentMetadata"] = json!({
        "remoteLogSegmentId": {"topicIdPartition": partition, "id": key.id.to_string()},
        "startOffset": key.start_offset,
        "endOffset": upload.end_offset,
        "maxTimestampMs": upload.max_timestamp,
        "brokerId": upload.broker_id,
        "eventTimestampMs": upload.event_timestamp,
        "segmentLeaderEpochs": epochs.collect::<Map<_, _>>(),
        "txnIdxEmpty": upload.transactions.is_none(),
    });
    manifest.to_string().into_bytes()
}

/// The manifest's field `encryption`.
fn encryption(key: &Wrapped) -> Value {
    let mut encryption = json!({"dataKey": key.data_key, "aad": key.aad});
    if let Some((name, share)) = &key.master {
        encryption["masterKey"] = json!({"name": name, "share": share});
    }
    encryption
}

/// The wrapped key of a manifest, if it has one, with the RSA key pairs that may unwrap it.
fn read_wrapped_key<'a>(
    manifest: &Value,
    keys: Option<&'a KeyRing>,
) -> Result<Option<(Wrapped, &'a KeyRing)>, Error> {
    let encryption = &manifest["encryption"];
    let text = |text: &Value| text.as_str().unwrap_or_default().to_owned();
    if encryption.is_null() {
        return Ok(None);
    }
    let why = "it is encrypted, but encryption.enabled=true and its key pair are not configured";
    let keys = keys.ok_or_else(|| Error::Refused(why.to_owned()))?;
    let master = encryption.get("masterKey").map(|key| (text(&key["name"]), text(&key["share"])));
    let data_key = text(&encryption["dataKey"]);
    let aad = text(&encryption["aad"]);
    Ok(Some((Wrapped { data_key, aad, master }, keys)))
}

/// The same manifest with its key under another master key, or under none.
pub(super) fn rewrap(
    bytes: &[u8],
    keys: Option<&KeyRing>,
    masters: &MasterKeys,
    master: Option<&str>,
) -> Result<Vec<u8>, Error> {
    let mut manifest = parse(bytes)?;
    let (old, keys) =
        read_wrapped_key(&manifest, keys)?.ok_or_else(|| damaged("it is not encrypted"))?;
    manifest["encryption"] = encryption(&keys.rewrap(&old, masters, master)?);
    Ok(manifest.to_string().into_bytes())
}

const fn last_chunk_bytes(size: u64, chunk_bytes: u64) -> u64 {
    if size == 0 { 0 } else { (size - 1) % chunk_bytes + 1 }
}

/// A field that must be a non-negative Java `int`.
fn number(parent: &Value, name: &str) -> Result<u64, Error> {
    let number = parent[name].as_u64().filter(|number| i32::try_from(*number).is_ok());
    number.ok_or_else(|| damaged(format!("its manifest has no valid {name}")))
}

/// Parses a manifest as JSON, after checking that it cannot take too much memory.
fn parse(bytes: &[u8]) -> Result<Value, Error> {
    // Long strings are base64, and cheap to parse. Count all other bytes.
    let base64_bytes =
        bytes.iter().filter(|byte| byte.is_ascii_alphanumeric() || b"+/=".contains(byte)).count();
    if bytes.len() - base64_bytes > STRUCTURE_MAX {
        return Err(damaged("its manifest has more JSON structure than a valid one can have"));
    }
    let manifest: Value = serde_json::from_slice(bytes)
        .map_err(|error| damaged(format!("its manifest is not valid JSON: {error}")))?;
    if manifest["version"] != "1" {
        return Err(damaged("its manifest is not of version 1"));
    }
    Ok(manifest)
}

/// Reads a manifest. If the segment is encrypted, decrypts its data key with the operator's RSA
/// `keys` and, for an encrypted topic, with its master key. That takes milliseconds of CPU.
/// `piece_bytes` is the wanted size of a download.
pub(super) fn decode(
    bytes: &[u8],
    keys: Option<&KeyRing>,
    masters: &MasterKeys,
    piece_bytes: u64,
) -> Result<Manifest, Error> {
    let manifest = parse(bytes)?;
    let wrapped = read_wrapped_key(&manifest, keys)?;
    let needs_master = wrapped.as_ref().is_some_and(|(key, _)| key.master.is_some());
    // A cached manifest holds the decrypted data key, so it must be dropped when the master keys
    // change. Read their change counter before the key is unwrapped, so that no change is missed.
    let master_changes = needs_master.then(|| masters.changes());
    let key = wrapped.map(|(key, keys)| keys.unwrap_key(&key, masters)).transpose()?;

    let mut indexes = [const { None }; 5];
    for (place, name) in indexes.iter_mut().zip(INDEXES) {
        let index = &manifest["segmentIndexes"][name];
        // Only the index of transactions may be absent.
        if name == "transaction" && index.is_null() {
            continue;
        }
        let position = number(index, "position")?;
        let size = number(index, "size")?;
        if size > INDEX_BYTES_MAX as u64 {
            return Err(damaged(format!("its index {name} claims {size} bytes")));
        }
        *place = Some(position..position + size);
    }

    let chunks = read_chunks(&manifest, key.is_some(), piece_bytes)?;
    let end_offset = manifest["remoteLogSegmentMetadata"]["endOffset"].as_i64();
    Ok(Manifest { chunks, indexes, key, end_offset, master_changes })
}

fn chunks_do_not_fit() -> Error {
    damaged("the chunks in its manifest do not fit together")
}

/// Reads the layout of the chunks, and checks that its numbers agree. `is_sealed` tells whether the
/// segment is encrypted.
fn read_chunks(manifest: &Value, is_sealed: bool, piece_bytes: u64) -> Result<Chunks, Error> {
    let index = &manifest["chunkIndex"];
    let size = number(index, "originalFileSize")?;
    let chunk_bytes = number(index, "originalChunkSize")?;
    if chunk_bytes == 0 {
        return Err(chunks_do_not_fit());
    }

    // Compressed chunks must have variable sizes, and all others a fixed one.
    match (index["type"].as_str(), manifest["compression"].as_bool()) {
        (Some("variable"), Some(true)) => {
            let text = index["transformedChunks"].as_str().unwrap_or_default();
            let sizes =
                decode_sizes(text, size.div_ceil(chunk_bytes)).ok_or_else(chunks_do_not_fit)?;
            Chunks::transformed(size, chunk_bytes, Some(&sizes), piece_bytes)
        }
        (Some("fixed"), Some(false)) => {
            let overhead = if is_sealed { SEAL_BYTES as u64 } else { 0 };
            let fits = number(index, "transformedChunkSize")? == chunk_bytes + overhead
                && number(index, "finalTransformedChunkSize")?
                    == last_chunk_bytes(size, chunk_bytes) + overhead;
            if !fits {
                Err(chunks_do_not_fit())
            } else if is_sealed {
                Chunks::transformed(size, chunk_bytes, None, piece_bytes)
            } else {
                Ok(Chunks::plain(size, piece_bytes))
            }
        }
        _ => Err(chunks_do_not_fit()),
    }
}
