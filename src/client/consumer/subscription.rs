//! Finds the topics and partitions to read, and joins the group for its share of them. Repeats that from time to time:
//! topics and partitions may appear later.

use std::collections::BTreeSet;
use std::time::Duration;

use tokio::time::Instant;

use super::member::Member;
use super::settings::Subject;
use super::{Consumer, ConsumerError, Event};
use crate::ClientError;
use vltava_protocol::error::ErrorCode;
use vltava_protocol::java::Pattern;
use vltava_protocol::types::TopicPartition;
use vltava_runtime::blocking::spawn_blocking;

/// How soon metadata is refreshed when it lacks a topic or a partition's leader.
const INCOMPLETE_REFRESH: Duration = Duration::from_millis(500);

/// The topics to subscribe to, and their partitions.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Found {
    pub(super) topics: Vec<String>,
    partitions: Vec<TopicPartition>,
}

/// Selects the topics whose names match the pattern `text`. `candidates` must be sorted.
fn match_topics(text: &str, candidates: &[TopicPartition]) -> Result<Found, ConsumerError> {
    let pattern = Pattern::new(text)
        .ok_or_else(|| ConsumerError::Pattern(format!("{text} is an invalid regex.")))?;

    let mut found = Found::default();
    for partitions in candidates.chunk_by(|left, right| left.topic == right.topic) {
        let topic = &partitions[0].topic;
        let is_match = pattern.matches(topic).ok_or_else(|| {
            ConsumerError::Pattern(format!("{text} takes too long to match the topic {topic}."))
        })?;
        if is_match {
            found.topics.push(topic.clone());
            found.partitions.extend_from_slice(partitions);
        }
    }
    Ok(found)
}

impl Consumer {
    /// Joins the group, if there is one, and starts reading the assigned partitions.
    pub(super) async fn assign(&mut self) -> Result<(), ConsumerError> {
        self.found = self.find_partitions().await?;

        // Only a subscription to topics, by their names or by a pattern (`Include`), joins the
        // group. A consumer that names its own partitions does not, even if it has a group.
        let settings = &self.settings;
        let subscribes = matches!(
            settings.subject,
            Subject::Topic(_) | Subject::Topics(_) | Subject::Include(_)
        );
        let partitions = match &settings.group {
            Some(group) if subscribes => {
                let member = self.member.get_or_insert_with(|| Member::new(group, settings));
                member.subscribe(self.found.topics.clone());
                member.join(&mut self.cluster).await?
            }
            _ => self.found.partitions.clone(),
        };

        self.add_partitions(&partitions);
        if self.member.is_some() {
            self.events.push_back(Event::Assigned(partitions));
        }
        self.assigned = true;
        Ok(())
    }

    /// Asks for new metadata if that is due, and joins again if topics or partitions have changed.
    pub(super) async fn refresh_if_due(&mut self) -> Result<(), ConsumerError> {
        if Instant::now() < self.next_refresh {
            return Ok(());
        }

        let found = self.find_partitions().await?;
        match &mut self.member {
            Some(member) if found != self.found => {
                if member.rejoins_for(found.topics.clone()) {
                    self.revoke().await;
                }
                self.found = found;
            }
            Some(member) => {
                if member.has_outdated_assignment(&mut self.cluster).await? {
                    self.revoke().await;
                }
            }
            // Metadata may lack partitions for a moment: keep those that were found before.
            None => self.assigned = !self.positions.is_empty(),
        }
        Ok(())
    }

    /// Fetches the metadata of the consumer's topics, and returns the topics and partitions to
    /// read. Schedules the next refresh, which comes early if a topic or a leader is missing.
    async fn find_partitions(&mut self) -> Result<Found, ConsumerError> {
        let found = match self.settings.subject.clone() {
            // Where the partitions are given, the metadata is fetched only to learn their leaders.
            Subject::Partition(topic, partition, _) => {
                self.fetch_partitions(Some(vec![topic.clone()])).await?;
                let partitions = vec![TopicPartition::new(topic.clone(), partition)];
                Found { topics: vec![topic], partitions }
            }
            // `Whole` reads all partitions of a topic, without a group.
            Subject::Topic(topic) | Subject::Whole(topic, _) => {
                let topics = vec![topic];
                Found { partitions: self.fetch_partitions(Some(topics.clone())).await?, topics }
            }
            Subject::Topics(topics) => {
                Found { partitions: self.fetch_partitions(Some(topics.clone())).await?, topics }
            }
            Subject::Partitions(partitions) => {
                let topics: BTreeSet<_> =
                    partitions.iter().map(|partition| partition.topic.clone()).collect();
                let topics = Vec::from_iter(topics);
                self.fetch_partitions(Some(topics.clone())).await?;
                Found { topics, partitions }
            }
            Subject::Include(text) => {
                let candidates = self.fetch_partitions(None).await?;
                // Match on a blocking thread: a pattern may be slow, and HTTP consumers share a thread.
                spawn_blocking(move || match_topics(&text, &candidates)).await.map_err(|_| {
                    ConsumerError::Pattern("The pattern cannot be matched.".to_owned())
                })??
            }
        };

        let lacks_partitions = found.partitions.is_empty() && !found.topics.is_empty();
        let is_complete = !lacks_partitions
            && found.partitions.iter().all(|partition| {
                self.cluster.leader(&partition.topic, partition.partition).is_some()
            });
        let refresh_in =
            if is_complete { self.settings.metadata_max_age } else { INCOMPLETE_REFRESH };
        self.next_refresh = Instant::now() + refresh_in.min(self.settings.metadata_max_age);
        Ok(found)
    }

    /// Returns the existing partitions of `topics`, sorted. `None` stands for all topics, without
    /// the internal ones if `exclude.internal.topics` is set.
    async fn fetch_partitions(
        &mut self,
        topics: Option<Vec<String>>,
    ) -> Result<Vec<TopicPartition>, ConsumerError> {
        let allow_creation = self.settings.allow_auto_create_topics;
        let response = self.cluster.metadata(topics.as_deref(), allow_creation).await?;

        let excludes_internal = topics.is_none() && self.settings.exclude_internal_topics;
        let mut partitions = Vec::new();
        for topic in response.topics {
            let name = topic.name.unwrap_or_default();
            match ErrorCode::from_code(topic.error_code) {
                Some(ErrorCode::InvalidTopicException) => {
                    return Err(ConsumerError::InvalidTopic(name));
                }
                Some(code) if code.is_error() && !code.is_retriable() => {
                    return Err(ClientError::Api(code.into()).into());
                }
                // A retriable error, such as an unknown topic, only means that it has no partitions yet.
                _ => {}
            }
            if topic.is_internal && excludes_internal {
                continue;
            }
            for partition in topic.partitions {
                partitions.push(TopicPartition::new(name.clone(), partition.partition_index));
            }
        }

        partitions.sort_unstable();
        Ok(partitions)
    }
}
