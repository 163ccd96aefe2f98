//! StreamsGroupDescribe.

use std::collections::BTreeMap;

use super::assign;
use super::configure::ConfiguredTopology;
use super::member::Member;
use super::protocol::{Streams, StreamsGroup};
use super::tasks::{TaskId, grouped};
use super::topology::Topology;
use crate::machine::GroupMachine;
use vltava_protocol::collect::CollectMap;
use vltava_protocol::wire::messages::streams_group_describe::{
    Assignment, DescribedGroup, Endpoint, KeyValue, Member as DescribedMember, Subtopology,
    TaskIds, TaskOffset, TopicInfo, Topology as DescribedTopology,
};
use vltava_protocol::wire::stored::group::TopicInfo as StoredTopic;

impl GroupMachine {
    pub(crate) fn describe_streams(&self, group_id: &str) -> DescribedGroup {
        match self.group::<Streams>(group_id) {
            Ok(group) => describe_group(group),
            Err(error) => DescribedGroup {
                group_id: group_id.into(),
                error_code: error.code.code(),
                error_message: Some(error.text().into()),
                ..DescribedGroup::default()
            },
        }
    }
}

fn describe_group(group: &StreamsGroup) -> DescribedGroup {
    let configured = group.configured().filter(|configured| configured.problem.is_none());
    let topology = group.specific.topology.as_ref();
    DescribedGroup {
        group_id: group.id.as_ref().into(),
        group_state: group.state().name().into(),
        group_epoch: group.epochs.group,
        assignment_epoch: group.epochs.assignment,
        topology: topology
            .map(|topology| describe_topology(topology, configured.map(AsRef::as_ref))),
        members: group.members.values().map(|member| describe_member(group, member)).collect(),
        assignor_name: Some(assign::NAME.into()),
        ..DescribedGroup::default()
    }
}

fn sorted(names: &[String]) -> Vec<String> {
    let mut names = names.to_vec();
    names.sort_unstable();
    names
}

/// Describes a topology. Partition counts of internal topics are only known once all topics exist.
fn describe_topology(
    topology: &Topology,
    configured: Option<&ConfiguredTopology>,
) -> DescribedTopology {
    let subtopologies = topology.subtopologies.iter().map(|(id, subtopology)| Subtopology {
        subtopology_id: id.as_ref().into(),
        source_topics: sorted(&subtopology.source_topics),
        repartition_sink_topics: sorted(&subtopology.repartition_sink_topics),
        state_changelog_topics: describe_topics(&subtopology.state_changelog_topics, configured),
        repartition_source_topics: describe_topics(
            &subtopology.repartition_source_topics,
            configured,
        ),
        ..Subtopology::default()
    });
    DescribedTopology {
        epoch: topology.epoch,
        subtopologies: Some(subtopologies.collect()),
        ..DescribedTopology::default()
    }
}

/// Describes internal topics, sorted by name and without duplicates.
fn describe_topics(
    topics: &[StoredTopic],
    configured: Option<&ConfiguredTopology>,
) -> Vec<TopicInfo> {
    let by_name: BTreeMap<&str, TopicInfo> = topics
        .iter()
        .map(|topic| (topic.name.as_str(), describe_topic(topic, configured)))
        .collect_map();
    by_name.into_values().collect()
}

fn describe_topic(topic: &StoredTopic, configured: Option<&ConfiguredTopology>) -> TopicInfo {
    // With 0 partitions, the topology leaves the count to the coordinator.
    let partitions = match configured.and_then(|configured| configured.internal.get(&topic.name)) {
        Some(decided) if topic.partitions == 0 => *decided,
        _ => topic.partitions,
    };
    let configs = topic.topic_configs.iter().map(|config| KeyValue {
        key: config.key.clone(),
        value: config.value.clone(),
        ..KeyValue::default()
    });
    TopicInfo {
        name: topic.name.clone(),
        partitions,
        replication_factor: topic.replication_factor,
        topic_configs: configs.collect(),
        ..TopicInfo::default()
    }
}

/// A member's entry in the response, with its current and target tasks and the offsets it has
/// reported.
fn describe_member(group: &StreamsGroup, member: &Member) -> DescribedMember {
    let profile = &member.profile;
    let assigned = &member.current.assigned;
    let target = group.target(&member.id).cloned().unwrap_or_default();
    let reported = group.volatile.offsets.get(&member.id).cloned().unwrap_or_default();
    let tags = profile.client_tags.iter().map(|(key, value)| KeyValue {
        key: key.clone(),
        value: value.clone(),
        ..KeyValue::default()
    });

    let endpoint = profile.endpoint.as_ref().map(|(host, port)| Endpoint {
        host: host.clone(),
        port: *port,
        ..Endpoint::default()
    });

    let assignment = Assignment {
        active_tasks: task_ids(assigned.active.keys()),
        standby_tasks: task_ids(&assigned.standby),
        warmup_tasks: task_ids(&assigned.warmup),
        ..Assignment::default()
    };
    let target_assignment = Assignment {
        active_tasks: task_ids(&target.active),
        standby_tasks: task_ids(&target.standby),
        warmup_tasks: task_ids(&target.warmup),
        ..Assignment::default()
    };

    DescribedMember {
        member_id: member.id.as_ref().into(),
        member_epoch: member.current.epoch,
        instance_id: profile.instance_id.as_deref().map(Into::into),
        rack_id: profile.rack_id.clone(),
        client_id: profile.client_id.clone(),
        client_host: profile.client_host.clone(),
        topology_epoch: profile.topology_epoch,
        process_id: profile.process_id.as_ref().into(),
        user_endpoint: endpoint,
        client_tags: tags.collect(),
        task_offsets: offsets(&reported.offsets),
        task_end_offsets: offsets(&reported.end_offsets),
        assignment,
        target_assignment,
        ..DescribedMember::default()
    }
}

fn offsets(offsets: &BTreeMap<TaskId, i64>) -> Vec<TaskOffset> {
    offsets
        .iter()
        .map(|(task, offset)| TaskOffset {
            subtopology_id: task.subtopology.as_ref().into(),
            partition: task.partition,
            offset: *offset,
            ..TaskOffset::default()
        })
        .collect()
}

fn task_ids<'a>(tasks: impl IntoIterator<Item = &'a TaskId>) -> Vec<TaskIds> {
    grouped(tasks)
        .into_iter()
        .map(|(subtopology_id, partitions)| TaskIds {
            subtopology_id,
            partitions,
            ..TaskIds::default()
        })
        .collect()
}
