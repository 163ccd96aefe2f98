//! Writes the records that share groups have given up to the groups' dead-letter queues (KIP-1191).
//!
//! The dead-letter queue is a topic that the group names (`errors.deadletterqueue.topic.name`) and that allows it
//! (`errors.deadletterqueue.group.enable`). A record of partition n goes to partition n of the queue, or to n modulo
//! the number of its partitions.
//!
//! Keys, values and headers of an encrypted topic never go to an unencrypted queue: the dead letters then have only the
//! broker's headers. The group chooses the queue, so the fields of all masked tags are masked there.
//!
//! A *dead letter* is the record in the queue, and its *original* the record that was rejected or
//! delivered too often. A topic can *mask* (hide) the fields that its schemas mark with certain tags.
//! Its records may be on the disk, or in the object store if it is *tiered* or *diskless*.

use std::collections::BTreeMap;
use std::pin::Pin;
use std::sync::Arc;

use arc_swap::ArcSwap;
use bytes::Bytes;

use crate::partition::registry::{
    DEAD_LETTER_TOPIC, DeadLetterRange, DeadLetters, Original, WriteLetters,
};
use vltava_client::partition::Target;
use vltava_client::produce;
use vltava_config::{Config, LogConfig, master_key};
use vltava_log::view::RecordsSlice;
use vltava_metadata::Image;
use vltava_metadata::configs::ResourceType;
use vltava_metadata::masks;
use vltava_metadata::own_settings::{ENCRYPTION_KEY, former_master_key};
use vltava_metrics::Metrics;
use vltava_protocol::clock::Clock;
use vltava_protocol::collect::CollectMap;
use vltava_protocol::error::ErrorCode;
use vltava_protocol::types::{NodeId, Offset, TopicIdPartition};
use vltava_protocol::wire::messages::create_topics::CreatableTopicConfig;
use vltava_protocol::wire::records::{BatchHeader, split};
use vltava_replicas::coordinator_runtime::peers::{Peer, Peers};
use vltava_replicas::partition::replica::Replica;
use vltava_replicas::partition::table::PartitionTable;
use vltava_replicas::remote_read::Remote;
use vltava_runtime::logging::LogRateLimit;

/// The topic's setting that allows groups to use it as a queue.
const QUEUE_ENABLE_SETTING: &str = "errors.deadletterqueue.group.enable";
/// The group setting that copies the original keys, values and headers into dead letters.
const COPY_RECORD_SETTING: &str = "errors.deadletterqueue.copy.record.enable";

/// The produce timeout: how long the leader waits for all replicas to have the dead letters.
const PRODUCE_TIMEOUT_MS: i32 = 30_000;
/// The most bytes of original records that are read at once.
const READ_BYTES: usize = 1 << 20;

static UNREAD_WARNING_LIMIT: LogRateLimit = LogRateLimit::new();
static WITHHELD_WARNING_LIMIT: LogRateLimit = LogRateLimit::new();

/// The keys and values of some records.
#[derive(Default)]
struct Originals {
    records: BTreeMap<Offset, Original>,
    /// The offset of the last record that the read covered.
    last: Offset,
    /// Whether the records were encrypted, and so need an encrypted queue.
    are_encrypted: bool,
}

/// The topic partition that dead letters are written to.
struct Queue {
    topic: String,
    id: TopicIdPartition,
    leader: NodeId,
    bytes_max: usize,
    is_encrypted: bool,
}

type Creating = Pin<Box<dyn Future<Output = Result<(), ErrorCode>>>>;

type Masking = Pin<Box<dyn Future<Output = Result<Bytes, ErrorCode>>>>;

/// The node's components that the dead-letter writer uses.
pub struct Context {
    /// This node's replicas.
    pub partitions: Arc<PartitionTable>,
    /// The cluster's metadata.
    pub image: Arc<ArcSwap<Image>>,
    /// The node's configuration, dynamic values included.
    pub config: Arc<ArcSwap<Config>>,
    pub clock: Clock,
    pub metrics: Arc<Metrics>,
    /// Creates a topic with these settings, and waits until this node's metadata has it.
    pub create_topic: Box<dyn Fn(String, Vec<CreatableTopicConfig>) -> Creating + Send + Sync>,
    /// Masks all tagged fields in the first of a topic's batches. For a topic without tags, it
    /// returns all batches unchanged.
    pub mask: Box<dyn Fn(TopicIdPartition, Bytes) -> Masking + Send + Sync>,
}

/// The function with which share partitions write dead letters.
pub fn writer(context: Context, peers: Peers) -> Box<WriteLetters> {
    let context = Arc::new(context);
    let peers = Arc::new(peers);
    Box::new(move |letters| Box::pin(write(context.clone(), peers.clone(), letters)))
}

/// Writes one batch of dead letters, for the first of the records, to their group's queue. Returns
/// the offset at which the next batch starts, or the reason why the letters have to wait.
async fn write(
    context: Arc<Context>,
    peers: Arc<Peers>,
    letters: DeadLetters,
) -> Result<Offset, String> {
    let topic = group_setting(&context.image.load(), &letters, DEAD_LETTER_TOPIC)
        .unwrap_or_default()
        .to_owned();
    // A group that no longer names a queue does without the letters.
    if topic.is_empty() {
        return Ok(Offset::MAX);
    }
    let Some(first_range) = letters.first_range_from(0) else { return Ok(Offset::MAX) };

    let queue = find_or_create_queue(&context, &letters, topic).await?;
    let originals = read_originals(&context, &letters, first_range).await?;
    send(&context, &peers, &letters, &queue, first_range.first, &originals).await
}

/// Sends one batch of dead letters, for the records from `from` on. Returns the offset at which the next batch starts.
async fn send(
    context: &Context,
    peers: &Peers,
    letters: &DeadLetters,
    queue: &Queue,
    from: Offset,
    originals: &Originals,
) -> Result<Offset, String> {
    // Encrypted keys and values must not end up in an unencrypted queue.
    let mut records_to_copy = &originals.records;
    let no_records = BTreeMap::new();
    if originals.are_encrypted && !queue.is_encrypted {
        if WITHHELD_WARNING_LIMIT.passes() {
            tracing::warn!(
                group = %letters.group, partition = %letters.name, queue = queue.topic,
                "dead letters are written without keys and values: the topic is encrypted, and the queue is not. Set \
                 encryption.key on the queue"
            );
        }
        records_to_copy = &no_records;
    }

    // The dead letters' timestamp decides when they expire. So it is this broker's time, unless its
    // clock is far behind those of the other brokers.
    let now = context.partitions.deletions().stamp(&context.clock);
    let (records, next_offset) =
        letters.batch(from..=originals.last, records_to_copy, now, queue.bytes_max);
    // The number of records in the batch is needed only for the metrics.
    let header = BatchHeader::parse(&records).ok().flatten();
    let count = header.map_or(0, |header| u64::try_from(header.records_count).unwrap_or(0));

    let target = Target::new(&queue.topic, queue.id.partition).with_id(queue.id.topic_id);
    let written =
        produce::send(&Peer(peers, queue.leader), target, records, PRODUCE_TIMEOUT_MS).await;
    context.metrics.dead_letters.sent(&letters.group, count, written.is_ok());
    written.map_err(|error| format!("{} does not take them: {error}", queue.topic))?;
    Ok(next_offset)
}

/// Finds the partition of the dead-letter queue `topic` for these records. If the topic is missing
/// and the broker may create it, it is created with the encryption key of the source topic.
async fn find_or_create_queue(
    context: &Context,
    letters: &DeadLetters,
    topic: String,
) -> Result<Queue, String> {
    let image = context.image.load_full();
    let config = context.config.load_full();
    let prefix = config.dead_letter_topic_name_prefix();
    // The broker writes with its own rights, so a group must not name an internal topic. Records in
    // the schemas topic could even remove masked tags.
    let is_internal = topic.starts_with("__") || topic == config.schema_registry_topic();
    // Nor may it name a topic without the prefix that the broker reserves for queues.
    if is_internal || !topic.starts_with(prefix) {
        return Err(format!("{topic} is internal, or its name does not begin with '{prefix}'"));
    }

    if let Some(queue) = find_queue(&image, letters, &topic, &config)? {
        return Ok(queue);
    }
    if !config.dead_letter_auto_create_topics_enable() {
        return Err(format!("{topic} does not exist: create it with {QUEUE_ENABLE_SETTING}=true"));
    }

    // The new topic must allow its use as a queue. It gets the source's encryption key, because
    // keys and values of an encrypted topic are never copied into an unencrypted queue.
    let mut configs = Vec::new();
    let source = context.partitions.get(&letters.id);
    let key = source.and_then(|replica| replica.settings().log.encryption_key.clone());
    let settings = [(QUEUE_ENABLE_SETTING, "true"), ("message.timestamp.type", "CreateTime")];
    for (name, value) in settings.into_iter().chain(key.as_deref().map(|key| (ENCRYPTION_KEY, key)))
    {
        let value = Some(value.to_owned());
        let setting = CreatableTopicConfig { name: name.to_owned(), value, ..Default::default() };
        configs.push(setting);
    }

    let creation = (context.create_topic)(topic.clone(), configs).await;
    creation.map_err(|code| format!("{topic} cannot be created: {code}"))?;
    find_queue(&context.image.load(), letters, &topic, &config)?
        .ok_or_else(|| format!("the controller has not created {topic}"))
}

fn group_setting<'a>(image: &'a Image, letters: &DeadLetters, name: &str) -> Option<&'a str> {
    image.configs.value(ResourceType::GROUP, &letters.group, name).map(str::trim)
}

/// Finds the partition for the dead letters in a queue topic. Returns `None` if the topic does not
/// exist, and an error if it cannot take dead letters.
fn find_queue(
    image: &Image,
    letters: &DeadLetters,
    topic: &str,
    config: &Config,
) -> Result<Option<Queue>, String> {
    let Some(queue_topic) = image.topics.by_name(topic) else { return Ok(None) };
    let settings = image
        .configs
        .topic(topic)
        .map(|overrides| LogConfig::lenient(config, overrides))
        .filter(|settings| settings.takes_dead_letters)
        .ok_or_else(|| format!("{topic} lacks the setting {QUEUE_ENABLE_SETTING}=true"))?;

    let count = i32::try_from(queue_topic.partitions.len()).unwrap_or(i32::MAX).max(1);
    let partition = letters.id.partition % count;
    let leader = queue_topic.partition(partition).and_then(|registration| registration.leader());

    Ok(Some(Queue {
        is_encrypted: settings.encryption_key.is_some()
            || (has_former_key(image, topic) && !settings.encryption_off),
        topic: topic.to_owned(),
        id: TopicIdPartition { topic_id: queue_topic.id, partition },
        leader: leader.ok_or_else(|| format!("{topic}-{partition} has no leader"))?,
        bytes_max: usize::try_from(settings.max_message_bytes).unwrap_or(0),
    }))
}

/// Whether the `encryption.key` of `topic` was removed. The topic then stays encrypted with its
/// former master key, unless encryption is turned off explicitly.
fn has_former_key(image: &Image, topic: &str) -> bool {
    former_master_key(image, topic).and_then(master_key).is_some()
}

/// Reads the keys and values of the records from `first_range` on, if the group wants them copied
/// into the dead letters. One call covers about a mebibyte, up to [`Originals::last`].
///
/// The letters of deleted records have only headers. Other records that cannot be read are an
/// error, since their letters may outlive them.
async fn read_originals(
    context: &Context,
    letters: &DeadLetters,
    first_range: DeadLetterRange,
) -> Result<Originals, String> {
    let from = first_range.first;
    let wants_copies = group_setting(&context.image.load(), letters, COPY_RECORD_SETTING)
        .is_some_and(|wants_copies| wants_copies.eq_ignore_ascii_case("true"));
    if !wants_copies {
        let last = letters.given_up.last().map_or(from, |range| range.last);
        return Ok(Originals { last, ..Default::default() });
    }

    let replica = context.partitions.get(&letters.id).ok_or("the partition has moved")?;
    if let Some(mut originals) = try_read_originals(context, &replica, letters, from).await {
        // Records from the object store do not show whether they were encrypted there.
        let is_off = replica.settings().log.encryption_off;
        originals.are_encrypted |=
            !is_off && has_former_key(&context.image.load(), &letters.name.topic);
        return Ok(originals);
    }

    let log_start = replica.start_for_readers();
    if from >= log_start {
        return Err(format!(
            "the record at offset {from} cannot be read or masked. With {COPY_RECORD_SETTING}=false, \
             the letters are written without copies"
        ));
    }

    if UNREAD_WARNING_LIMIT.passes() {
        tracing::warn!(
            group = %letters.group, partition = %letters.name, offset = from,
            "dead letters are written without keys and values: the original records are deleted"
        );
    }
    // In a topic with masks, the letters get a header which says that the value is masked, so that
    // they are not taken for tombstones.
    let deleted = DeadLetterRange { last: first_range.last.min(log_start - 1), ..first_range };
    if masks::settings_of(&context.image.load(), &letters.name.topic).is_some() {
        return Ok(unmaskable(deleted));
    }
    Ok(Originals { last: deleted.last, ..Default::default() })
}

/// Placeholders for records that cannot be masked. They have no key or value, but a header that
/// says so, lest their dead letters be taken for tombstones.
fn unmaskable(DeadLetterRange { first, last, .. }: DeadLetterRange) -> Originals {
    let marked = Original { is_unmaskable: true, ..Original::default() };
    let records = (first..=last).map(|offset| (offset, marked.clone())).collect_map();
    Originals { records, last, ..Default::default() }
}

/// Makes one attempt to read the original records from `from` on, from wherever they are stored,
/// and masks their tagged fields. Returns `None` if that fails.
async fn try_read_originals(
    context: &Context,
    replica: &Arc<Replica>,
    letters: &DeadLetters,
    from: Offset,
) -> Option<Originals> {
    let view = replica.view().await.ok()?;
    // This copy is moved to a blocking thread below.
    let letters_to_collect = letters.clone();
    let end = view.high_watermark();

    // Read from the object store if the records have left the disk (tiered), or were never on it
    // (diskless).
    let remote_batches = match Remote::new(&context.partitions, replica, &view) {
        Ok(remote) if (view.log_start_offset()..view.local_start_offset()).contains(&from) => {
            let read_committed = false;
            Some(remote.read((from, end), READ_BYTES, read_committed).await.ok()?.bytes)
        }
        _ if replica.is_diskless() => {
            let diskless = context.partitions.diskless()?;
            Some(diskless.read_real(&view, (from, end), READ_BYTES).await.ok()?)
        }
        _ => None,
    };

    // Otherwise read the local log, which may block.
    let log_config = replica.settings().log.clone();
    let reading = vltava_runtime::blocking::spawn_blocking(move || {
        let mut are_encrypted = log_config.encryption_key.is_some();
        let batches = match remote_batches {
            Some(batches) => batches,
            None => {
                // The first batch is read even if it is larger than `READ_BYTES`.
                let min_one_message = true;
                let read = view.read(from, READ_BYTES, min_one_message, end).ok()?;
                // A log stays encrypted with its last master key if the setting is merely removed.
                are_encrypted |= !log_config.encryption_off
                    && read.slices.iter().any(RecordsSlice::is_encrypted);
                read.to_vec().ok()?.into()
            }
        };
        Some((batches, are_encrypted))
    });
    let (batches, are_encrypted) = reading.await.ok()??;

    let current_pseudonyms =
        || masks::pseudonyms_in_copies(&context.image.load(), &letters.name.topic);
    let pseudonyms = current_pseudonyms();
    let batches = match (context.mask)(letters.id, batches).await {
        // The records' key has a masked tag, and keys cannot be masked. So nothing is copied, and
        // the dead letters only get a header that says so.
        Err(ErrorCode::TopicAuthorizationFailed) => {
            return letters.first_range_from(from).map(unmaskable);
        }
        masked => masked.ok()?,
    };

    // After a change of the settings, it is unknown which of them the mask has used.
    if current_pseudonyms() != pseudonyms {
        return None;
    }

    // Pick the records that need a dead letter out of the batches, which may mean decompressing.
    let collecting = vltava_runtime::blocking::spawn_blocking(move || {
        collect(&batches, from, &letters_to_collect)
    });
    let (mut records, last) = collecting.await.ok()?;
    for original in records.values_mut() {
        original.pseudonyms.clone_from(&pseudonyms);
    }
    Some(Originals { records, last, are_encrypted })
}

/// Copies out of `batches` the records from `from` on that get a dead letter (those in `wanted`), up
/// to about a mebibyte. Also returns the last offset that was examined. Records that cannot be
/// decoded are left out.
fn collect(
    batches: &[u8],
    from: Offset,
    wanted: &DeadLetters,
) -> (BTreeMap<Offset, Original>, Offset) {
    let mut originals = BTreeMap::new();
    let mut size = 0;
    let mut last_examined = from;
    for batch in split(batches).flatten() {
        // Decompress one record at a time. The argument limits the records' total size.
        let Ok(mut records) = batch.stream(i32::MAX as usize) else { break };
        while let Ok(Some(record)) = records.next_record() {
            if size > READ_BYTES {
                return (originals, last_examined);
            }
            // The first range of dead letters at or after this record. If there is none, all wanted
            // records have been seen.
            let Some(next_range) = wanted.first_range_from(record.offset) else {
                return (originals, record.offset);
            };
            if next_range.first == record.offset && record.offset >= from {
                size += record.size_in_bytes;
                originals.insert(record.offset, Original::from_record(&record));
            }
            last_examined = last_examined.max(record.offset);
        }
    }
    (originals, last_examined)
}

#[cfg(test)]
mod tests {
    use super::*;
    use vltava_metadata::delta::Delta;
    use vltava_metadata::own_settings::{self, FORMER_ENCRYPTION_KEY, topic_copy_name};
    use vltava_metadata::topics::{PartitionRegistration, TopicImage};
    use vltava_protocol::types::{TopicPartition, Uuid};
    use vltava_protocol::wire::stored::metadata::MetadataRecord;

    /// Whether a queue counts as encrypted, given its former master key and its `encryption.key`.
    fn is_encrypted(former_key: Option<&str>, key: Option<&str>) -> bool {
        let topic_id = Uuid::from_bytes([9; 16]);
        let mut topic = TopicImage::new("dlq", topic_id);
        topic.partitions.insert(0, PartitionRegistration { leader: 1, ..Default::default() });
        let mut image = Image::default();
        image.topics.insert(topic);

        let mut delta = Delta::new(&image);
        let name = topic_copy_name(FORMER_ENCRYPTION_KEY, topic_id);
        let record = own_settings::record(name, former_key.map(str::to_owned));
        delta.replay(&MetadataRecord::Config(record)).unwrap();
        for (name, value) in [(QUEUE_ENABLE_SETTING, Some("true")), (ENCRYPTION_KEY, key)] {
            let mut record = own_settings::record(name.to_owned(), value.map(str::to_owned));
            record.resource_type = ResourceType::TOPIC.0;
            record.resource_name = "dlq".to_owned();
            delta.replay(&MetadataRecord::Config(record)).unwrap();
        }
        let image = delta.apply(Default::default()).0;

        let letters = DeadLetters {
            group: "group".into(),
            name: TopicPartition::new("topic", 0),
            id: TopicIdPartition { topic_id: Uuid::from_bytes([8; 16]), partition: 0 },
            given_up: Vec::new(),
        };
        let config = Config::combined([("log.dirs", "/data")]);
        find_queue(&image, &letters, "dlq", &config).unwrap().unwrap().is_encrypted
    }

    #[test]
    fn a_queue_stays_encrypted_with_its_former_master_key() {
        assert!(!is_encrypted(None, None));
        assert!(is_encrypted(None, Some("k")));
        assert!(is_encrypted(Some("k"), None));
        assert!(!is_encrypted(Some("none"), None), "the setting was deleted by name");
        assert!(!is_encrypted(Some("k"), Some("none")), "encryption is turned off");
    }
}
