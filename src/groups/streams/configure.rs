//! Fits a topology to the topics that exist: checks its source topics, and finds the number of its tasks and its
//! missing internal topics.
//!
//! The checks, their order and their error texts match Kafka's, because applications display them. Pure.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::partitions;
use super::topology::{Topology, input_topics};
use vltava_metadata::Image;
use vltava_protocol::collect::CollectMap;
use vltava_protocol::error::ApiError;
use vltava_protocol::types::PartitionId;
use vltava_protocol::wire::messages::create_topics::{CreatableTopic, CreatableTopicConfig};
use vltava_protocol::wire::stored::group::TopicInfo;

/// A status code that heartbeat responses report to members.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Status {
    /// The member's topology is older than the group's.
    StaleTopology,
    /// A source topic does not exist.
    MissingSourceTopics,
    /// Topics that are read together have different numbers of partitions.
    IncorrectlyPartitionedTopics,
    /// Repartition or changelog topics do not exist yet.
    MissingInternalTopics,
    /// A member wants the whole application to stop.
    ShutdownApplication,
    /// The group waits before it assigns tasks.
    AssignmentDelayed,
    /// The member lacks client tags that standby tasks are to be spread by.
    MissingClientTags,
}

impl Status {
    /// The status code on the wire.
    pub const fn code(self) -> i8 {
        match self {
            Self::StaleTopology => 0,
            Self::MissingSourceTopics => 1,
            Self::IncorrectlyPartitionedTopics => 2,
            Self::MissingInternalTopics => 3,
            Self::ShutdownApplication => 4,
            Self::AssignmentDelayed => 5,
            Self::MissingClientTags => 6,
        }
    }
}

/// The reason why no tasks can be assigned.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Problem {
    pub(crate) status: Status,
    pub(crate) text: String,
}

impl Problem {
    pub(super) fn partitioned(text: String) -> Self {
        Self { status: Status::IncorrectlyPartitionedTopics, text }
    }
}

/// A failure to configure a topology: a problem that a new topic may solve, or an invalid topology.
#[derive(Debug)]
pub(super) enum Failure {
    Problem(Problem),
    Invalid(ApiError),
}

impl From<Problem> for Failure {
    fn from(problem: Problem) -> Self {
        Self::Problem(problem)
    }
}

impl From<ApiError> for Failure {
    fn from(error: ApiError) -> Self {
        Self::Invalid(error)
    }
}

/// A subtopology with the number of its tasks.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Configured {
    /// The subtopology's task count: the partition count of its largest input topic.
    pub(crate) tasks: PartitionId,
    /// Whether the subtopology has state, so that standby tasks make sense.
    pub(crate) is_stateful: bool,
    /// The topics that the subtopology reads.
    pub(crate) inputs: BTreeSet<String>,
}

/// A topology that was resolved against the existing topics.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct ConfiguredTopology {
    /// The subtopologies by id. Empty if there is a problem other than missing internal topics.
    pub(crate) subtopologies: BTreeMap<Arc<str>, Configured>,
    /// The number of partitions of each internal topic.
    pub(crate) internal: BTreeMap<String, PartitionId>,
    /// The internal topics that must be created.
    pub(crate) missing: Vec<CreatableTopic>,
    /// The reason why no tasks can be assigned, if any.
    pub(crate) problem: Option<Problem>,
}

/// Resolves a topology against the topics of a metadata image.
///
/// # Errors
/// `STREAMS_INVALID_TOPOLOGY` if the topology cannot run, whichever topics exist.
pub(crate) fn configure(
    topology: &Topology,
    image: &Image,
) -> Result<ConfiguredTopology, ApiError> {
    match fit(topology, image) {
        Ok(configured) => Ok(configured),
        Err(Failure::Problem(problem)) => {
            Ok(ConfiguredTopology { problem: Some(problem), ..Default::default() })
        }
        Err(Failure::Invalid(error)) => Err(error),
    }
}

/// Checks the source topics, sizes the internal topics, and derives each subtopology's task count.
fn fit(topology: &Topology, image: &Image) -> Result<ConfiguredTopology, Failure> {
    check_source_topics(topology, image)?;
    let internal = partitions::decide(topology, image)?;

    let count = |topic: &str| partitions::count(image, &internal, topic);
    let configured = topology.subtopologies.iter().map(|(id, subtopology)| {
        let configured = Configured {
            tasks: input_topics(subtopology).filter_map(count).max().unwrap_or(0),
            is_stateful: !subtopology.state_changelog_topics.is_empty(),
            inputs: input_topics(subtopology).map(Into::into).collect(),
        };
        (id.clone(), configured)
    });
    let subtopologies = configured.collect_map();

    let missing = missing_topics(topology, image, &internal)?;
    let problem = (!missing.is_empty()).then(|| {
        let names: Vec<&str> = missing.iter().map(|topic| topic.name.as_str()).collect();
        let text = format!("Internal topics are missing: {}", summary(&names));
        Problem { status: Status::MissingInternalTopics, text }
    });
    Ok(ConfiguredTopology { subtopologies, internal, missing, problem })
}

fn check_source_topics(topology: &Topology, image: &Image) -> Result<(), Problem> {
    let sources =
        topology.subtopologies.values().flat_map(|subtopology| &subtopology.source_topics);
    let missing: BTreeSet<&str> =
        sources.filter(|topic| image.topics.by_name(topic).is_none()).map(String::as_str).collect();
    if missing.is_empty() {
        return Ok(());
    }
    let names: Vec<&str> = missing.into_iter().collect();
    let text = format!("Source topics {} are missing.", summary(&names));
    Err(Problem { status: Status::MissingSourceTopics, text })
}

/// Lists the repartition and changelog topics that must be created. Fails if one exists with the
/// wrong number of partitions. `internal` has the numbers that were derived from the topology.
fn missing_topics(
    topology: &Topology,
    image: &Image,
    internal: &BTreeMap<String, PartitionId>,
) -> Result<Vec<CreatableTopic>, Problem> {
    let topics = topology.subtopologies.values().flat_map(|subtopology| {
        subtopology.repartition_source_topics.iter().chain(&subtopology.state_changelog_topics)
    });

    let mut missing = BTreeMap::new();
    for topic in topics {
        // With 0 partitions, the topology leaves the number to the coordinator.
        let wanted = match topic.partitions {
            0 => internal.get(&topic.name).copied().unwrap_or(0),
            fixed => fixed,
        };
        let Some(existing) = image.topics.by_name(&topic.name) else {
            missing.insert(&topic.name, creatable(topic, wanted));
            continue;
        };
        let actual = existing.partitions.len();
        if PartitionId::try_from(actual) != Ok(wanted) {
            return Err(Problem::partitioned(format!(
                "The topic {} has {actual} partitions, and the topology needs {wanted}",
                topic.name
            )));
        }
    }
    Ok(missing.into_values().collect())
}

fn creatable(topic: &TopicInfo, num_partitions: PartitionId) -> CreatableTopic {
    const CLUSTER_DEFAULT: i16 = -1;
    let configs = topic.topic_configs.iter().map(|config| CreatableTopicConfig {
        name: config.key.clone(),
        value: Some(config.value.clone()),
        ..Default::default()
    });
    CreatableTopic {
        name: topic.name.clone(),
        num_partitions,
        replication_factor: match topic.replication_factor {
            0 => CLUSTER_DEFAULT,
            given => given,
        },
        configs: configs.collect(),
        ..Default::default()
    }
}

/// Lists the first three names, followed by the number of further ones.
fn summary(names: &[&str]) -> String {
    const SHOWN_MAX: usize = 3;
    let shown = names[..names.len().min(SHOWN_MAX)].join(", ");
    match names.len().saturating_sub(SHOWN_MAX) {
        0 => shown,
        others => format!("{shown} and {others} additional topics"),
    }
}
