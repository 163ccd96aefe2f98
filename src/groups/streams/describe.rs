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
            Ok(group) => described(group),
            Err(error) => DescribedGroup {
                group_id: group_id.into(),
                error_code: error.code.code(),
                error_message: Some(error.text().into()),
                ..DescribedGroup::default()
            },
        }
    }
}

fn described(group: &StreamsGroup) -> DescribedGroup {
    let configured = group.configured().filter(|configured| configured.problem.is_none());
    let topology = group.own.topology.as_ref();
    DescribedGroup {
        group_id: group.id.as_ref().into(),
        group_state: group.state().name().into(),
        group_epoch: group.epochs.group,
        assignment_epoch: group.epochs.assignment,
        topology: topology.map(|topology| topology_of(topology, configured.map(AsRef::as_ref))),
        members: group.members.values().map(|member| member_of(group, member)).collect(),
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
fn topology_of(topology: &Topology, configured: Option<&ConfiguredTopology>) -> DescribedTopology {
    let topic = |topic: &StoredTopic| TopicInfo {
        name: topic.name.clone(),
        partitions: match configured.and_then(|one| one.internal.get(&topic.name)) {
            Some(decided) if topic.partitions == 0 => *decided,
            _ => topic.partitions,
        },
        replication_factor: topic.replication_factor,
        topic_configs: topic
            .topic_configs
            .iter()
            .map(|config| KeyValue {
                key: config.key.clone(),
                value: config.value.clone(),
                ..KeyValue::default()
            })
            .collect(),
        ..TopicInfo::default()
    };
    let topics = |topics: &[StoredTopic]| -> Vec<TopicInfo> {
        let by_name: BTreeMap<&str, TopicInfo> =
            topics.iter().map(|one| (one.name.as_str(), topic(one))).collect_map();
        by_name.into_values().collect()
    };
    let subtopologies = topology.subtopologies.iter().map(|(id, subtopology)| Subtopology {
        subtopology_id: id.as_ref().into(),
        source_topics: sorted(&subtopology.source_topics),
        repartition_sink_topics: sorted(&subtopology.repartition_sink_topics),
        state_changelog_topics: topics(&subtopology.state_changelog_topics),
        repartition_source_topics: topics(&subtopology.repartition_source_topics),
        ..Subtopology::default()
    });
    DescribedTopology {
        epoch: topology.epoch,
        subtopologies: Some(subtopologies.collect()),
        ..DescribedTopology::default()
    }
}

fn member_of(group: &StreamsGroup, member: &Member) -> DescribedMember {
    let profile = &member.profile;
    let assigned = &member.current.assigned;
    let target = group.target(&member.id).cloned().unwrap_or_default();
    let reported = group.volatile.offsets.get(&member.id).cloned().unwrap_or_default();
    let tag = |(key, value): (&String, &String)| KeyValue {
        key: key.clone(),
        value: value.clone(),
        ..KeyValue::default()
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
        user_endpoint: profile.endpoint.as_ref().map(|(host, port)| Endpoint {
            host: host.clone(),
            port: *port,
            ..Endpoint::default()
        }),
        client_tags: profile.client_tags.iter().map(tag).collect(),
        task_offsets: offsets(&reported.offsets),
        task_end_offsets: offsets(&reported.end_offsets),
        assignment: Assignment {
            active_tasks: task_ids(assigned.active.keys()),
            standby_tasks: task_ids(&assigned.standby),
            warmup_tasks: task_ids(&assigned.warmup),
            ..Assignment::default()
        },
        target_assignment: Assignment {
            active_tasks: task_ids(&target.active),
            standby_tasks: task_ids(&target.standby),
            warmup_tasks: task_ids(&target.warmup),
            ..Assignment::default()
        },
        ..DescribedMember::default()
    }
}

fn offsets(offsets: &BTreeMap<TaskId, i64>) -> Vec<TaskOffset> {
    let offset = |(task, offset): (&TaskId, &i64)| TaskOffset {
        subtopology_id: task.subtopology.as_ref().into(),
        partition: task.partition,
        offset: *offset,
        ..TaskOffset::default()
    };
    offsets.iter().map(offset).collect()
}

fn task_ids<'a>(tasks: impl IntoIterator<Item = &'a TaskId>) -> Vec<TaskIds> {
    let ids =
        |(subtopology_id, partitions)| TaskIds { subtopology_id, partitions, ..TaskIds::default() };
    grouped(tasks).into_iter().map(ids).collect()
}
