//! The topology of a streams application: its subtopologies with their topics. The first member of a group brings it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use vltava_protocol::collect::CollectMap;
use vltava_protocol::error::{ApiError, ErrorCode};
use vltava_protocol::wire::messages::streams_group_heartbeat as heartbeat;
use vltava_protocol::wire::stored::group::{
    CopartitionGroup, StreamsGroupTopologyValue, Subtopology, TopicConfig, TopicInfo,
};

#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Topology {
    /// The topology's version, set by the application.
    pub(crate) epoch: i32,
    /// The subtopologies, by id.
    pub(crate) subtopologies: BTreeMap<Arc<str>, Subtopology>,
}

impl Topology {
    /// Builds the topology from its record value.
    pub(crate) fn read(value: StreamsGroupTopologyValue) -> Self {
        let subtopologies = value.subtopologies.into_iter();
        Self {
            epoch: value.epoch,
            subtopologies: subtopologies
                .map(|subtopology| (subtopology.subtopology_id.as_str().into(), subtopology))
                .collect_map(),
        }
    }

    /// Converts the topology to its record value.
    pub(crate) fn write(&self) -> StreamsGroupTopologyValue {
        StreamsGroupTopologyValue {
            epoch: self.epoch,
            subtopologies: self.subtopologies.values().cloned().collect(),
            ..Default::default()
        }
    }

    /// Converts the topology that a heartbeat request carries.
    ///
    /// # Errors
    /// `STREAMS_INVALID_TOPOLOGY` if the topology contradicts itself.
    pub(crate) fn from_request(topology: &heartbeat::Topology) -> Result<Self, ApiError> {
        let mut subtopologies = BTreeMap::new();
        for sent in &topology.subtopologies {
            let subtopology = convert_subtopology(sent);
            check_topics(&subtopology)?;
            if subtopologies.insert(sent.subtopology_id.as_str().into(), subtopology).is_some() {
                let text = format!("Subtopology {} appears twice.", sent.subtopology_id);
                return Err(invalid(text));
            }
        }
        Ok(Self { epoch: topology.epoch, subtopologies })
    }

    /// Whether both are the same topology. Clients make its lists from sets and maps, so their order
    /// may differ between two instances of an application.
    pub(crate) fn is_equivalent_to(&self, other: &Self) -> bool {
        let ours = self.subtopologies.values().map(Unordered::new);
        self.epoch == other.epoch && ours.eq(other.subtopologies.values().map(Unordered::new))
    }

    /// The names of all topics that must exist before tasks can be assigned.
    pub(crate) fn required_topics(&self) -> BTreeSet<&str> {
        let mut names = BTreeSet::new();
        for subtopology in self.subtopologies.values() {
            names.extend(input_topics(subtopology));
            names
                .extend(subtopology.state_changelog_topics.iter().map(|topic| topic.name.as_str()));
        }
        names
    }

    /// The subtopology that reads a topic.
    pub(crate) fn reader_of(&self, topic: &str) -> Option<&Arc<str>> {
        self.subtopologies
            .iter()
            .find(|(_, subtopology)| input_topics(subtopology).any(|input| input == topic))
            .map(|(id, _)| id)
    }

    /// The topics that the subtopologies read.
    pub(crate) fn input_topics(&self) -> impl Iterator<Item = &str> {
        self.subtopologies.values().flat_map(input_topics)
    }
}

/// A subtopology without the order of its lists. It lacks the patterns of source topics, which
/// heartbeats may not have.
#[derive(PartialEq)]
struct Unordered<'a> {
    id: &'a str,
    sources: BTreeSet<&'a String>,
    repartition_sinks: BTreeSet<&'a String>,
    repartition_sources: BTreeSet<UnorderedTopic<'a>>,
    changelogs: BTreeSet<UnorderedTopic<'a>>,
    copartition_groups: BTreeSet<BTreeSet<&'a str>>,
}

/// An internal topic's name, number of partitions, replication factor and settings.
type UnorderedTopic<'a> = (&'a str, i32, i16, BTreeSet<(&'a String, &'a String)>);

impl<'a> Unordered<'a> {
    fn new(subtopology: &'a Subtopology) -> Self {
        let unordered = |topic: &'a TopicInfo| {
            let configs = topic.topic_configs.iter().map(|config| (&config.key, &config.value));
            (topic.name.as_str(), topic.partitions, topic.replication_factor, configs.collect())
        };
        let groups = subtopology.copartition_groups.iter();
        Self {
            id: &subtopology.subtopology_id,
            sources: subtopology.source_topics.iter().collect(),
            repartition_sinks: subtopology.repartition_sink_topics.iter().collect(),
            repartition_sources: subtopology
                .repartition_source_topics
                .iter()
                .map(unordered)
                .collect(),
            changelogs: subtopology.state_changelog_topics.iter().map(unordered).collect(),
            copartition_groups: groups.map(|group| copartitioned(subtopology, group)).collect(),
        }
    }
}

pub(super) fn invalid(text: impl Into<String>) -> ApiError {
    ApiError::new(ErrorCode::StreamsInvalidTopology, text.into())
}

/// The topics that a subtopology reads: user topics and repartition topics.
pub(super) fn input_topics(subtopology: &Subtopology) -> impl Iterator<Item = &str> {
    let repartition = subtopology.repartition_source_topics.iter().map(|topic| topic.name.as_str());
    subtopology.source_topics.iter().map(String::as_str).chain(repartition)
}

/// The topics of a copartition group. They are processed together, so they need equal partition counts.
pub(super) fn copartitioned<'a>(
    subtopology: &'a Subtopology,
    group: &'a CopartitionGroup,
) -> BTreeSet<&'a str> {
    let to_index = |index: &i16| usize::try_from(*index).ok();
    let sources = group
        .source_topics
        .iter()
        .filter_map(to_index)
        .filter_map(|index| subtopology.source_topics.get(index));
    let repartition = group
        .repartition_source_topics
        .iter()
        .filter_map(to_index)
        .filter_map(|index| subtopology.repartition_source_topics.get(index));
    sources.map(String::as_str).chain(repartition.map(|topic| topic.name.as_str())).collect()
}

/// Checks that no partition count is negative, and that copartition groups refer to existing
/// topics.
fn check_topics(subtopology: &Subtopology) -> Result<(), ApiError> {
    if subtopology.repartition_source_topics.iter().any(|topic| topic.partitions < 0) {
        return Err(invalid("Number of partitions must be at least 1."));
    }
    let are_groups_valid = subtopology.copartition_groups.iter().all(|group| {
        are_all_below(&group.source_topics, subtopology.source_topics.len())
            && are_all_below(
                &group.repartition_source_topics,
                subtopology.repartition_source_topics.len(),
            )
    });
    if are_groups_valid {
        return Ok(());
    }
    let id = &subtopology.subtopology_id;
    Err(invalid(format!(
        "A copartition group of subtopology {id} refers to a topic that the subtopology does not have."
    )))
}

/// Whether all `indexes` are valid for a list of `count` topics.
fn are_all_below(indexes: &[i16], count: usize) -> bool {
    indexes.iter().all(|index| usize::try_from(*index).is_ok_and(|index| index < count))
}

fn convert_subtopology(sent: &heartbeat::Subtopology) -> Subtopology {
    let groups = sent.copartition_groups.iter().map(|group| CopartitionGroup {
        source_topics: group.source_topics.clone(),
        source_topic_regex: group.source_topic_regex.clone(),
        repartition_source_topics: group.repartition_source_topics.clone(),
        ..Default::default()
    });
    Subtopology {
        subtopology_id: sent.subtopology_id.clone(),
        source_topics: sent.source_topics.clone(),
        source_topic_regex: sent.source_topic_regex.clone(),
        state_changelog_topics: sent.state_changelog_topics.iter().map(convert_topic).collect(),
        repartition_sink_topics: sent.repartition_sink_topics.clone(),
        repartition_source_topics: sent
            .repartition_source_topics
            .iter()
            .map(convert_topic)
            .collect(),
        copartition_groups: groups.collect(),
        ..Default::default()
    }
}

fn convert_topic(sent: &heartbeat::TopicInfo) -> TopicInfo {
    let configs = sent.topic_configs.iter().map(|config| TopicConfig {
        key: config.key.clone(),
        value: config.value.clone(),
        ..Default::default()
    });
    TopicInfo {
        name: sent.name.clone(),
        partitions: sent.partitions,
        replication_factor: sent.replication_factor,
        topic_configs: configs.collect(),
        ..Default::default()
    }
}
