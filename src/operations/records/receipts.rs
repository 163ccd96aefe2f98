//! A topic of receipts, in which an operation notes as JSON which records it has copied.
//!
//! The topic has one partition, whose order decides between two runs. It is compacted, so a receipt
//! never expires. What a receipt means is up to the operation.

use std::ops::{ControlFlow, Range};

use serde::Serialize;

use super::writing::WRITE_TIMEOUT_MS;
use super::{explained, invalid, reading};
use vltava_client::admin::{settings, topics};
use vltava_client::{ClientError, Cluster, produce};
use vltava_protocol::error::ErrorCode;
use vltava_protocol::random::entropy;
use vltava_protocol::types::{Millis, Offset, TopicPartition};
use vltava_protocol::wire::records::BatchBuilder;

const CLEANUP_POLICY: &str = "cleanup.policy";
/// The time that the controller has to create the topic.
const CREATE_TIMEOUT_MS: i32 = 10_000;

/// A topic of receipts, which need not exist yet.
#[derive(Clone)]
pub(crate) struct ReceiptTopic {
    pub(crate) place: TopicPartition,
}

impl ReceiptTopic {
    pub(crate) fn new(name: String) -> Self {
        Self { place: TopicPartition::new(name, 0) }
    }

    pub(crate) async fn exists(&self, cluster: &mut Cluster) -> Result<bool, ClientError> {
        let topic = &self.place.topic;
        match topics::find(cluster, topic).await {
            Ok(_) => Ok(true),
            Err(error) if error.code() == Some(ErrorCode::UnknownTopicOrPartition) => Ok(false),
            Err(error) => Err(explained(error, &format!("The receipts in {topic} cannot be read"))),
        }
    }

    /// Creates the topic. If it exists, checks that it never deletes a receipt, as far as the user
    /// may see its settings.
    pub(crate) async fn prepare(&self, cluster: &mut Cluster) -> Result<(), ClientError> {
        let topic = &self.place.topic;
        if self.exists(cluster).await? {
            let values = settings::topic_values(cluster, [topic], &[CLEANUP_POLICY]).await?;
            let policy = values.get(topic).and_then(|values| values.get(CLEANUP_POLICY));
            return match policy {
                Some(policy) if policy != "compact" => Err(invalid(format!(
                    "The topic {topic} has {CLEANUP_POLICY}={policy}, so it would forget what was \
                     sent. Set {CLEANUP_POLICY}=compact."
                ))),
                _ => Ok(()),
            };
        }

        let default_replicas = -1;
        let new = topics::new(topic, 1, default_replicas, [(CLEANUP_POLICY, "compact".to_owned())]);
        match cluster.call(&topics::create_request(vec![new], CREATE_TIMEOUT_MS)).await {
            Err(error) if error.code() != Some(ErrorCode::TopicAlreadyExists) => Err(explained(
                error,
                &format!("The topic {topic}, for receipts, cannot be created"),
            )),
            _ => Ok(()),
        }
    }

    /// Calls `take` with the offset, the key and the value of each receipt in `range`.
    pub(crate) async fn read(
        &self,
        cluster: &mut Cluster,
        mut range: Range<Offset>,
        mut take: impl FnMut(Offset, &[u8], Option<&[u8]>) -> Result<(), serde_json::Error>,
    ) -> Result<(), ClientError> {
        let place = &self.place;
        while !range.is_empty() {
            let mut unreadable = None;
            range.start = reading::read(cluster, place, range.clone(), |record, _| {
                if take(record.offset, record.key.unwrap_or_default(), record.value).is_err() {
                    unreadable = Some(record.offset);
                    return ControlFlow::Break(());
                }
                ControlFlow::Continue(())
            })
            .await?;

            if let Some(offset) = unreadable {
                return Err(invalid(format!(
                    "The record at offset {offset} of {place} is no receipt, so it is unknown what \
                     was sent. To forget all receipts, delete that topic."
                )));
            }
        }
        Ok(())
    }

    /// Appends a receipt, and returns its offset. A retry may write it twice. `key` gives the key of
    /// each attempt.
    pub(crate) async fn append(
        &self,
        cluster: &mut Cluster,
        key: impl Fn() -> Vec<u8>,
        receipt: &impl Serialize,
        now: Millis,
    ) -> Result<Offset, ClientError> {
        let value = serde_json::to_vec(receipt).expect("a receipt has only texts and numbers");
        let place = &self.place;
        let written = cluster
            .at_leader(place, async |_, leader| {
                let mut batch = BatchBuilder::new();
                batch.append(now, Some(&key()), Some(&value));
                produce::send(leader, place.into(), batch.build(), WRITE_TIMEOUT_MS).await
            })
            .await;
        written.map_err(|error| explained(error, &format!("{place} takes no receipt")))
    }
}

/// A key that no other receipt has.
pub(crate) fn random_key() -> Vec<u8> {
    format!("{:032x}", u128::from_be_bytes(entropy())).into_bytes()
}

/// The first and the last offset of each run of consecutive `offsets`, which must rise.
pub(crate) fn runs_of(offsets: impl IntoIterator<Item = Offset>) -> Vec<(Offset, Offset)> {
    let mut runs: Vec<(Offset, Offset)> = Vec::new();
    for offset in offsets {
        match runs.last_mut() {
            Some((_, last)) if *last + 1 == offset => *last = offset,
            _ => runs.push((offset, offset)),
        }
    }
    runs
}
