//! Creates, reads and writes the *state topic*: the compacted topic with one partition in which
//! `vltava apply` keeps its notes. It is an ordinary topic, so that `apply` works with Apache Kafka
//! too. This file knows nothing of the records' meaning, which `record` and `turns` give them.

use std::ops::ControlFlow;

use crate::command::{Failure, list};
use vltava_client::admin::{TIMEOUT_MS, acls, settings, topics};
use vltava_client::internal_topic::for_each_record;
use vltava_client::offsets::{EARLIEST, LATEST, list_offset};
use vltava_client::partition::{Target, no_leader};
use vltava_client::{ClientError, Cluster, fetch, produce};
use vltava_protocol::clock::Clock;
use vltava_protocol::error::ErrorCode;
use vltava_protocol::types::{Offset, TopicPartition};
use vltava_protocol::wire::records::BatchBuilder;
use vltava_security::trusted::incidental_writers;

const POLICY: &str = "cleanup.policy";
const COMPACT: &str = "compact";
const REPLICAS_MAX: usize = 3;
const BATCH_BYTES: usize = 256 << 10;
const FETCH_BYTES: i32 = 4 << 20;
const UNPACKED_MAX: usize = 64 << 20;
/// The isolation level of ListOffsets that ignores transactions.
const READ_UNCOMMITTED: i8 = 0;

/// A record to write: its key, and its value unless it is a tombstone.
pub(super) type Entry = (String, Option<String>);

/// A state topic, and how far it has been read.
pub(super) struct StateTopic {
    partition: TopicPartition,
    /// The offset at which the next read begins; `None` before the first.
    next: Option<Offset>,
}

impl StateTopic {
    pub(super) fn new(name: &str) -> Self {
        Self { partition: TopicPartition::new(name, 0), next: None }
    }

    pub(super) fn name(&self) -> &str {
        &self.partition.topic
    }

    pub(super) async fn exists(&self, cluster: &mut Cluster) -> Result<bool, Failure> {
        let found = cluster.retry(async |cluster| match topics::find(cluster, self.name()).await {
            Ok(_) => Ok(true),
            Err(error) if error.code() == Some(ErrorCode::UnknownTopicOrPartition) => Ok(false),
            Err(error) => Err(error),
        });
        found.await.map_err(|error| self.failure(error))
    }

    /// Creates the topic, unless another run has just done so.
    pub(super) async fn create(&self, cluster: &mut Cluster) -> Result<(), Failure> {
        let replicas = cluster.node_ids().await?.len().min(REPLICAS_MAX) as i16;
        let settings = [(POLICY, COMPACT.to_owned())];
        let topic = topics::new(self.name(), 1, replicas, settings);
        match cluster.call(&topics::create_request(vec![topic], TIMEOUT_MS)).await {
            Err(error) if error.code() != Some(ErrorCode::TopicAlreadyExists) => {
                Err(self.failure(error))
            }
            _ => Ok(()),
        }
    }

    /// Makes the topic compacted, if somebody else has created it with a retention. That would delete
    /// the notes, and an ACL that leaves the files would then stay in the cluster.
    pub(super) async fn end_retention(&self, cluster: &mut Cluster) -> Result<(), Failure> {
        // A user who may not see the topic's settings gets none.
        let described = settings::topic_values(cluster, [self.name()], &[POLICY]).await?;
        let policy = described.get(self.name()).and_then(|values| values.get(POLICY));
        if !policy.is_some_and(|policy| policy.contains("delete")) {
            return Ok(());
        }

        let change = settings::change(settings::TOPIC, self.name(), [(POLICY, Some(COMPACT))]);
        settings::alter(cluster, change).await.map_err(|error| {
            Failure::new(format!(
                "{} needs {POLICY}={COMPACT}, to keep its notes: {error}",
                self.name()
            ))
        })
    }

    /// Fails if an ACL that is meant for other topics lets somebody write to this one. A forged note
    /// would make `apply` remove what no file has ever declared.
    pub(super) async fn check_writers(&self, cluster: &mut Cluster) -> Result<(), Failure> {
        let acls = match acls::all(cluster).await {
            Ok(acls) => acls.unwrap_or_default(),
            // A user who may not see the ACLs cannot remove any.
            Err(error) if error.code() == Some(ErrorCode::ClusterAuthorizationFailed) => Vec::new(),
            Err(error) => return Err(error.into()),
        };
        let writers = incidental_writers(&acls, self.name());
        if writers.is_empty() {
            return Ok(());
        }
        Err(Failure::new(format!(
            "a removal relies on the notes in {}, which {} could forge by a permission for many \
             topics. Deny them Write on that topic, or allow it by an ACL with the topic's name.",
            self.name(),
            list(writers)
        )))
    }

    /// Writes `entries` in their order, and returns when all in-sync replicas have them.
    pub(super) async fn append(
        &self,
        cluster: &mut Cluster,
        entries: &[Entry],
    ) -> Result<(), Failure> {
        let mut unsent = entries.iter().peekable();
        while unsent.peek().is_some() {
            let mut batch = BatchBuilder::new();
            let now = Clock::System.now();
            while batch.size_so_far() < BATCH_BYTES
                && let Some((key, value)) = unsent.next()
            {
                batch.append(now, Some(key.as_bytes()), value.as_deref().map(str::as_bytes));
            }

            let batch = batch.build();
            let sending = cluster.retry(async |cluster| {
                self.find_leader(cluster).await?;
                let leader = cluster.connect_to_leader(self.name(), 0).await?;
                let target = Target::from(&self.partition);
                produce::send(&*leader, target, batch.clone(), TIMEOUT_MS).await
            });
            sending.await.map_err(|error| self.failure(error))?;
        }
        Ok(())
    }

    /// Calls `visit` with the key and the value of each record that has not been read yet.
    pub(super) async fn read_new(
        &mut self,
        cluster: &mut Cluster,
        mut visit: impl FnMut(&[u8], Option<&[u8]>),
    ) -> Result<(), Failure> {
        let read = cluster.retry(async |cluster| self.read_to_end(cluster, &mut visit).await).await;
        read.map_err(|error| self.failure(error))
    }

    /// One attempt of [`Self::read_new`]. After an error, the next attempt goes on where this one
    /// has stopped.
    async fn read_to_end(
        &mut self,
        cluster: &mut Cluster,
        visit: &mut impl FnMut(&[u8], Option<&[u8]>),
    ) -> Result<(), ClientError> {
        self.find_leader(cluster).await?;
        let mut next = match self.next {
            Some(next) => next,
            None => list_offset(cluster, &self.partition, EARLIEST, READ_UNCOMMITTED).await?,
        };
        let end = list_offset(cluster, &self.partition, LATEST, READ_UNCOMMITTED).await?;
        let leader = cluster.connect_to_leader(self.name(), 0).await?;

        while next < end {
            let request =
                fetch::request([Target::from(&self.partition).read_from(next, FETCH_BYTES)]);
            let fetched = fetch::send(&*leader, &request).await?.pop().ok_or_else(no_leader)?;
            ClientError::check(fetched.error_code, None)?;

            // `for_each_record` advances `next`.
            let fetched_from = next;
            let batches = fetched.records.unwrap_or_default();
            let read = for_each_record::<()>(&batches, &mut next, UNPACKED_MAX, |record| {
                visit(record.key.unwrap_or_default(), record.value);
                ControlFlow::Continue(())
            });
            read.map_err(|error| ClientError::Protocol(error.to_string()))?;
            if next == fetched_from {
                // The fetch has brought nothing. Fail with an error that the caller retries.
                return Err(no_leader());
            }
            self.next = Some(next);
        }
        Ok(())
    }

    /// Refreshes the client's metadata of the topic. A broker may not know a new topic yet, which is
    /// reported as a missing leader, so that the caller retries.
    async fn find_leader(&self, cluster: &mut Cluster) -> Result<(), ClientError> {
        match topics::find(cluster, self.name()).await {
            Err(error) if error.code() == Some(ErrorCode::UnknownTopicOrPartition) => {
                Err(no_leader())
            }
            found => found.map(drop),
        }
    }

    fn failure(&self, error: ClientError) -> Failure {
        let Failure { code, why } = error.into();
        Failure {
            code,
            why: format!("the topic {}, which notes what is applied: {why}", self.name()),
        }
    }
}
