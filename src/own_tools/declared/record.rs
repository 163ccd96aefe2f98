//! The record of what earlier runs of `apply` have created. It is kept in a compacted topic, so that
//! it works with Apache Kafka too.
//!
//! An *owner* is a name that a set of files declares, so that several teams can manage one cluster.
//! Each item of each owner has its own key, so runs at the same time cannot erase each other's notes on other items.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::ControlFlow;

use super::model::Item;
use super::overrides::Overrides;
use crate::command::Failure;
use vltava_client::admin::{TIMEOUT_MS, topics};
use vltava_client::internal_topic::for_each_record;
use vltava_client::offsets::{EARLIEST, LATEST, list_offset};
use vltava_client::partition::{Target, no_leader};
use vltava_client::{ClientError, Cluster, fetch, produce};
use vltava_protocol::clock::Clock;
use vltava_protocol::error::ErrorCode;
use vltava_protocol::json::encode;
use vltava_protocol::types::TopicPartition;
use vltava_protocol::wire::records::BatchBuilder;

const BATCH_BYTES: usize = 256 << 10;
const UNPACKED_MAX: usize = 64 << 20;

/// The items of one owner. For a topic the value has the settings that it was given; for other items
/// it is empty.
pub(super) type Notes = BTreeMap<Item, Overrides>;

/// The contents of the state topic, seen by one owner.
pub(super) struct Record {
    partition: TopicPartition,
    owner: String,
    /// Whether the state topic exists.
    exists: bool,
    /// The items of this owner.
    pub(super) own: Notes,
    /// The items of other owners.
    pub(super) others: BTreeSet<Item>,
}

impl Record {
    /// A record that is kept in no cluster.
    #[cfg(test)]
    pub(super) fn empty() -> Self {
        Self {
            partition: TopicPartition::new("record", 0),
            owner: "default".to_owned(),
            exists: false,
            own: Notes::new(),
            others: BTreeSet::new(),
        }
    }

    /// Reads the record from `topic`, and divides its items into those of `owner` and those of others.
    /// A topic that does not exist gives an empty record.
    pub(super) async fn read(
        cluster: &mut Cluster,
        topic: &str,
        owner: &str,
    ) -> Result<Self, Failure> {
        let partition = TopicPartition::new(topic, 0);
        let stored = cluster
            .retry(async |cluster| read_latest_values(cluster, &partition).await)
            .await
            .map_err(|error| state_topic_failure(topic, error))?;

        let exists = stored.is_some();
        let mut record = Self {
            partition,
            owner: owner.to_owned(),
            exists,
            own: Notes::new(),
            others: BTreeSet::new(),
        };
        // A key is the JSON of an owner and an item. For a topic, the value says which settings
        // `apply` has given to it, and what they replaced.
        for (key, value) in stored.into_iter().flatten() {
            let key = serde_json::from_slice::<(String, Item)>(&key);
            let (Ok((item_owner, item)), Ok(overrides)) = (key, serde_json::from_slice(&value))
            else {
                return Err(Failure::new(format!(
                    "{topic} has records of another program, or of a later release: name \
                     another topic with --state-topic, or use that release"
                )));
            };
            if item_owner == owner {
                record.own.insert(item, overrides);
            } else {
                record.others.insert(item);
            }
        }
        Ok(record)
    }

    /// Replaces the owner's record with `notes`. Writes only the differences, and creates the topic
    /// if it is needed for that.
    pub(super) async fn write(
        &mut self,
        cluster: &mut Cluster,
        notes: &Notes,
    ) -> Result<(), Failure> {
        let changed = notes.keys().filter(|item| self.own.get(item) != notes.get(item));
        let removed = self.own.keys().filter(|item| !notes.contains_key(item));
        let mut to_write = Vec::from_iter(changed.chain(removed)).into_iter().peekable();

        let partition = &self.partition;
        // The topic has one partition, and up to three replicas. Another run may have just created it.
        if to_write.peek().is_some() && !self.exists {
            self.exists = true;
            let replicas = cluster.node_ids().await?.len().min(3) as i16;
            let new = topics::new(
                &partition.topic,
                1,
                replicas,
                [("cleanup.policy", "compact".to_owned())],
            );
            match cluster.call(&topics::create_request(vec![new], TIMEOUT_MS)).await {
                Err(error) if error.code() != Some(ErrorCode::TopicAlreadyExists) => {
                    return Err(state_topic_failure(&partition.topic, error));
                }
                _ => {}
            }
        }

        while to_write.peek().is_some() {
            let mut batch = BatchBuilder::new();
            let now = Clock::System.now();
            while batch.size_so_far() < BATCH_BYTES
                && let Some(item) = to_write.next()
            {
                let key = encode(&(&self.owner, item));
                // A removed item has no value, which makes a tombstone.
                let value = notes.get(item).map(encode);
                batch.append(now, Some(key.as_bytes()), value.as_deref().map(str::as_bytes));
            }

            let batch = batch.build();
            let sending = cluster.retry(async |cluster| {
                // A new topic may be unknown for a moment. Report that as a missing leader, which
                // is an error that `retry` tries again.
                topics::find(cluster, &partition.topic).await.map_err(|_| no_leader())?;
                let leader = cluster.connect_to_leader(&partition.topic, 0).await?;
                produce::send(&*leader, Target::from(partition), batch.clone(), TIMEOUT_MS).await
            });
            sending.await.map_err(|error| state_topic_failure(&partition.topic, error))?;
        }
        self.own.clone_from(notes);
        Ok(())
    }
}

fn state_topic_failure(topic: &str, error: ClientError) -> Failure {
    let failure = Failure::from(error);
    Failure {
        why: format!("the topic {topic}, which notes what is applied: {}", failure.why),
        ..failure
    }
}

/// Reads a whole partition, and returns the last value of each key that has no tombstone after it.
/// Returns `None` if the topic does not exist.
async fn read_latest_values(
    cluster: &mut Cluster,
    partition: &TopicPartition,
) -> Result<Option<BTreeMap<Vec<u8>, Vec<u8>>>, ClientError> {
    match topics::find(cluster, &partition.topic).await {
        Err(error) if error.code() == Some(ErrorCode::UnknownTopicOrPartition) => return Ok(None),
        found => found?,
    };

    let read_uncommitted = 0;
    let mut next = list_offset(cluster, partition, EARLIEST, read_uncommitted).await?;
    let end = list_offset(cluster, partition, LATEST, read_uncommitted).await?;
    let leader = cluster.connect_to_leader(&partition.topic, 0).await?;

    let mut values = BTreeMap::new();
    while next < end {
        // Fetch up to 4 MiB at a time.
        let request = fetch::request([Target::from(partition).read_from(next, 4 << 20)]);
        let data = fetch::send(&*leader, &request).await?.pop().ok_or_else(no_leader)?;
        ClientError::check(data.error_code, None)?;

        // `for_each_record` advances `next`.
        let before = next;
        let read = for_each_record::<()>(
            &data.records.unwrap_or_default(),
            &mut next,
            UNPACKED_MAX,
            |record| {
                let key = record.key.unwrap_or_default();
                match record.value {
                    Some(value) => values.insert(key.to_vec(), value.to_vec()),
                    None => values.remove(key),
                };
                ControlFlow::Continue(())
            },
        );
        read.map_err(|error| ClientError::Protocol(error.to_string()))?;
        // The fetch has brought nothing. Fail with an error that the caller retries.
        if next == before {
            return Err(no_leader());
        }
    }
    Ok(Some(values))
}
