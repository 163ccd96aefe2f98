//! Sends a record: one that the user has typed, a copy of a stored one, or a tombstone for the key of a stored one.
//!
//! A copy is read and written here, with the user's rights. Its bytes never pass through the page, which may have
//! only their beginning.

use std::cell::RefCell;

use bytes::Bytes;
use serde::Deserialize;
use serde_json::{Value, json};

use super::encoding::{Encoding, encode};
use super::fault::Fault;
use super::messages::{Place, WHOLE_BYTES, read_one};
use super::topics::find_same_topic;
use crate::local_registry::Schemas;
use vltava_client::partition::Target;
use vltava_client::partitioner::partition_of;
use vltava_client::{Cluster, produce};
use vltava_protocol::extensions::header::is_masked;
use vltava_protocol::types::{Millis, PartitionId};
use vltava_protocol::wire::records::{BatchBuilder, Record, RecordHeader};
use vltava_schemas::catalog::Part;

/// The timeout for producing a record, in ms.
const SEND_MS: i32 = 10_000;

/// A record that the user has typed.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Typed {
    topic: String,
    /// The id of the topic that the user has seen.
    id: Option<String>,
    partition: Option<PartitionId>,
    key: Option<String>,
    value: Option<String>,
    #[serde(default)]
    key_as: Encoding,
    #[serde(default)]
    value_as: Encoding,
    #[serde(default)]
    headers: Vec<(String, String)>,
}

/// Encodes and sends a typed record. Unless the user chose a partition, the key selects it as in
/// Kafka's Java producer. A record without a key goes to a random partition.
pub(super) async fn send(
    cluster: &mut Cluster,
    asked: Typed,
    schemas: Option<&Schemas>,
    now: Millis,
) -> Result<Value, Fault> {
    let topic = &*asked.topic;
    let count = find_same_topic(cluster, topic, asked.id.as_deref()).await?.partitions.len();
    let key = encode(schemas, topic, Part::Key, asked.key_as, asked.key).await?;
    let value = encode(schemas, topic, Part::Value, asked.value_as, asked.value).await?;
    let partition = asked.partition.unwrap_or_else(|| {
        let count = u32::try_from(count).unwrap_or(1).max(1);
        let random_key = vltava_protocol::random::entropy();
        partition_of(key.as_deref().unwrap_or(&random_key[..]), count).cast_signed()
    });

    let headers = asked
        .headers
        .iter()
        .map(|(name, value)| RecordHeader { key: name.as_bytes(), value: Some(value.as_bytes()) });
    let mut batch = BatchBuilder::new();
    batch.append_with_headers(now, key.as_deref(), value.as_deref(), headers);
    produce_batch(cluster, topic, partition, batch.build()).await
}

/// A stored record to send again, or whose key gets a tombstone.
#[derive(Deserialize)]
pub(super) struct Stored {
    #[serde(flatten)]
    place: Place,
    /// The timestamp that the page shows. A topic that was made again may have another record at the offset.
    timestamp: Millis,
    #[serde(default)]
    tombstone: bool,
}

/// Appends a copy of a record, or a tombstone for its key, to its partition.
pub(super) async fn send_again(
    cluster: &mut Cluster,
    asked: &Stored,
    now: Millis,
) -> Result<Value, Fault> {
    let batch = RefCell::new(None);
    // The record can only be borrowed while it is read, so build the copy in that callback.
    let keep = |_, record: &Record<'_>| {
        batch.replace(Some(copy(record, asked, now)));
        Some(json!({}))
    };
    if let Some(error) = read_one(cluster, &asked.place, &keep).await?["error"].as_str() {
        return Err(Fault::wrong(format!("The record cannot be read: {error}")));
    }

    let batch = batch.into_inner().expect("a record without an error was shown")?;
    produce_batch(cluster, &asked.place.topic, asked.place.partition, batch).await
}

/// Builds a batch with a copy of `record` at the time `now`, or with a tombstone for its key.
fn copy(record: &Record<'_>, asked: &Stored, now: Millis) -> Result<Bytes, Fault> {
    // The page has sent the timestamp that it saw, which tells whether this is still the same
    // record.
    if record.timestamp != asked.timestamp {
        return Err(Fault::wrong("Another record has this offset now. Read the records again."));
    }
    if record.size_in_bytes > WHOLE_BYTES {
        let why = format!("The console copies records of at most {} MiB.", WHOLE_BYTES >> 20);
        return Err(Fault::too_large(why));
    }

    let mut batch = BatchBuilder::new();
    match (asked.tombstone, record.key) {
        (true, None) => return Err(Fault::wrong("A tombstone needs a key.")),
        (true, key) => {
            // Without its schema id, readers could not decode the key.
            let id = record.headers.filter(|header| header.key == Part::Key.header()).last();
            batch.append_with_headers(now, key, None, id.into_iter());
        }
        (false, _) if is_masked(record) => {
            return Err(Fault::wrong(
                "This record is masked: a copy would lack the hidden fields.",
            ));
        }
        (false, key) => batch.append_with_headers(now, key, record.value, record.headers),
    }
    Ok(batch.build())
}

async fn produce_batch(
    cluster: &mut Cluster,
    topic: &str,
    partition: PartitionId,
    batch: Bytes,
) -> Result<Value, Fault> {
    let target = Target::new(topic, partition);
    let leader = cluster
        .leader(topic, partition)
        .ok_or_else(|| Fault::unknown("The partition has no leader."))?;
    let node = cluster.node(leader).await?;
    let offset = produce::send(&*node, target, batch, SEND_MS).await?;
    Ok(json!({"partition": partition, "offset": offset}))
}
