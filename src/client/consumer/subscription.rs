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

/// The topics whose names match the pattern `text`. The partitions in `all` must be sorted.
fn matching(text: &str, all: &[TopicPartition]) -> Result<Found, ConsumerError> {
    let invalid = || ConsumerError::Pattern(format!("{text} is an invalid regex."));
    let pattern = Pattern::new(text).ok_or_else(invalid)?;
    let mut found = Found::default();
    for partitions in all.chunk_by(|one, other| one.topic == other.topic) {
        let topic = &partitions[0].topic;
        let slow =
            || ConsumerError::Pattern(format!("{text} takes too long to match the topic {topic}."));
        if pattern.matches(topic).ok_or_else(slow)? {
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
        let settings = &self.settings;
        let subscribes = matches!(
            settings.subject,
            Subject::Topic(_) | Subject::Topics(_) | Subject::Include(_)
        );
        let places = match settings.group.as_ref().filter(|_| subscribes) {
            Some(group) => {
                let member = self.member.get_or_insert_with(|| Member::new(group, settings));
                member.subscribe(self.found.topics.clone());
                member.join(&mut self.cluster).await?
            }
            None => self.found.partitions.clone(),
        };
        self.begin(&places);
        if self.member.is_some() {
            self.events.push_back(Event::Assigned(places));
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

    async fn find_partitions(&mut self) -> Result<Found, ConsumerError> {
        let found = match self.settings.subject.clone() {
            Subject::Partition(topic, partition, _) => {
                self.partitions_of(Some(vec![topic.clone()])).await?;
                let partitions = vec![TopicPartition::new(topic.clone(), partition)];
                Found { topics: vec![topic], partitions }
            }
            Subject::Topic(topic) | Subject::Whole(topic, _) => {
                let topics = vec![topic];
                Found { partitions: self.partitions_of(Some(topics.clone())).await?, topics }
            }
            Subject::Topics(topics) => {
                Found { partitions: self.partitions_of(Some(topics.clone())).await?, topics }
            }
            Subject::Partitions(partitions) => {
                let topics: BTreeSet<_> = partitions.iter().map(|p| p.topic.clone()).collect();
                let topics = Vec::from_iter(topics);
                self.partitions_of(Some(topics.clone())).await?;
                Found { topics, partitions }
            }
            Subject::Include(text) => {
                let all = self.partitions_of(None).await?;
                // Match on a blocking thread: a pattern may be slow, and HTTP consumers share a thread.
                let failed =
                    |_| ConsumerError::Pattern("The pattern cannot be matched.".to_owned());
                spawn_blocking(move || matching(&text, &all)).await.map_err(failed)??
            }
        };
        let leads = |place: &TopicPartition| self.cluster.leader(&place.topic, place.partition);
        let is_missing = found.partitions.is_empty() && !found.topics.is_empty();
        let is_whole = !is_missing && found.partitions.iter().all(|place| leads(place).is_some());
        let age = if is_whole { self.settings.metadata_max_age } else { INCOMPLETE_REFRESH };
        self.next_refresh = Instant::now() + age.min(self.settings.metadata_max_age);
        Ok(found)
    }

    /// The existing partitions of these topics, or of all topics, sorted. `exclude.internal.topics` decides whether
    /// "all" includes internal topics.
    async fn partitions_of(
        &mut self,
        topics: Option<Vec<String>>,
    ) -> Result<Vec<TopicPartition>, ConsumerError> {
        let allow_creation = self.settings.allow_auto_create_topics;
        let answer = self.cluster.metadata(topics.as_deref(), allow_creation).await?;
        let mut places = Vec::new();
        for topic in answer.topics {
            let name = topic.name.unwrap_or_default();
            match ErrorCode::from_code(topic.error_code) {
                Some(ErrorCode::InvalidTopicException) => {
                    return Err(ConsumerError::InvalidTopic(name));
                }
                Some(code) if code.is_error() && !code.is_retriable() => {
                    return Err(ClientError::Api(code.into()).into());
                }
                _ if topics.is_none()
                    && topic.is_internal
                    && self.settings.exclude_internal_topics =>
                {
                    continue;
                }
                _ => {}
            }
            let partitions = topic.partitions.into_iter();
            places.extend(partitions.map(|p| TopicPartition::new(name.clone(), p.partition_index)));
        }
        places.sort_unstable();
        Ok(places)
    }
}
