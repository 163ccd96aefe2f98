//! Brings kept records back in a new topic.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::time::Duration;

use super::acts::{Lost, rank};
use super::plan::{Commit, Plan, commit};
use super::{Survey, counted, reason, refusal};
use crate::admin::{TIMEOUT_MS, acls, topics};
use crate::cluster::Pause;
use crate::offsets::{LATEST, list_offsets};
use crate::{ClientError, Cluster};
use vltava_protocol::collect::CollectMap;
use vltava_protocol::error::{ApiError, ErrorCode};
use vltava_protocol::extensions::setting::UNDO_SOURCE;
use vltava_protocol::types::{LeaderEpoch, NodeId, Offset, PartitionId, TopicPartition};
use vltava_protocol::undo::{Cause, How, Position, Source, encode};
use vltava_protocol::wire::messages::create_topics::CreateTopicsRequest;

/// The elections that the records' topic may have between the plan and the copy.
const EPOCH_MARGIN: LeaderEpoch = 1_000;
/// The longest wait for the records of a new topic.
const READABLE_WITHIN: Duration = Duration::from_secs(120);
/// The same for a topic that an earlier run has created and waited for.
const READABLE_AGAIN_WITHIN: Duration = Duration::from_secs(10);

/// The return of one topic's records.
#[derive(Debug)]
pub(super) struct Restore {
    name: String,
    /// None if an earlier run has created the topic.
    request: Option<CreateTopicsRequest>,
    /// The offset up to which each partition must be readable.
    ends: BTreeMap<TopicPartition, Offset>,
    groups: BTreeMap<String, Vec<Position>>,
}

impl Plan {
    pub(super) async fn restore(
        &mut self,
        cluster: &mut Cluster,
        survey: &Survey,
        lost: &Lost,
        name: Option<&str>,
    ) -> Result<(), ClientError> {
        let (old, mut earlier) = (&lost.topic.name, None);
        if let Some((key, restored, source)) =
            lost.restored.as_ref().filter(|(_, it, _)| name.is_none_or(|name| name == it))
        {
            let found = cluster.metadata(Some(std::slice::from_ref(restored)), false).await?.topics;
            earlier = found
                .iter()
                .any(|it| key.ends_with(&it.topic_id.to_string()))
                .then_some((restored.as_str(), source));
        }
        let usual = if lost.since.is_some() { format!("{old}-restored") } else { old.clone() };
        let name = earlier.map(|(name, _)| name).or(name).map_or(usual, str::to_owned);
        let groups =
            if lost.since.is_none() { positions(survey, lost, &name) } else { BTreeMap::new() };
        let mut restore =
            Restore { name: name.clone(), request: None, ends: BTreeMap::new(), groups };
        match earlier {
            Some((_, source)) => {
                // The earlier run may have ended before the partitions were readable, or their copy was lost.
                let all = (0..).take(lost.topic.partitions);
                restore.ends.extend(all.map(|at| (TopicPartition::new(&name, at), source.end(at))));
                self.lines.push(format!("The records of {old} have returned as {name}."));
            }
            None => self.create(cluster, survey, lost, &mut restore).await?,
        }
        if !restore.groups.is_empty() {
            let groups = Vec::from_iter(restore.groups.keys().map(String::as_str)).join(", ");
            self.lines.push(format!(
                "Give these groups their offsets back, where they have none: {groups}."
            ));
        }
        self.topics.push(restore);
        Ok(())
    }

    async fn create(
        &mut self,
        cluster: &mut Cluster,
        survey: &Survey,
        lost: &Lost,
        restore: &mut Restore,
    ) -> Result<(), ClientError> {
        let (Lost { topic, since, copies, .. }, name) = (lost, &restore.name);
        let request = checked_request(cluster, survey, lost, name).await?;
        let mut doubts = Vec::new();
        for partition in (0..).take(topic.partitions) {
            let at = TopicPartition::new(name, partition);
            match copies.get(&partition).and_then(|all| all.first()) {
                Some((broker, best)) if best.epoch.is_none() => {
                    return Err(ClientError::Api(ApiError::new(
                        ErrorCode::ReplicaNotAvailable,
                        format!(
                            "broker {broker} has not synced its copy of partition {partition} yet"
                        ),
                    )));
                }
                Some((_, best)) => {
                    let is_short = !best.is_complete && since.is_none();
                    doubts.extend(is_short.then(|| {
                        format!("{at} may lack its last records: no copy is known to be complete")
                    }));
                    restore.ends.insert(at, best.note.end);
                }
                None => doubts.extend(
                    since.is_none().then(|| format!("{at} will be empty: no broker has a copy")),
                ),
            }
        }
        if *name != topic.name && acls::has_policy(cluster).await.unwrap_or(true) {
            doubts.push(format!("a policy may let others read {name} than {}", topic.name));
        }
        self.doubts.extend(doubts);
        let (records, partitions) =
            (counted(lost.records(), "record"), counted(restore.ends.len(), "partition"));
        self.lines.push(match since {
            None => format!("Create topic {name} with its settings, and {records} in {partitions} at their offsets."),
            Some(_) => format!(
                "Create topic {name} without a limit of retention, with the {records} that {} has lost in {partitions}, \
                 at their offsets. Some of the next records may follow them.",
                topic.name
            ),
        });
        restore.request = Some(request);
        Ok(())
    }
}

/// The request that creates the topic `name` from kept records, if the controller would accept it.
async fn checked_request(
    cluster: &mut Cluster,
    survey: &Survey,
    lost: &Lost,
    name: &str,
) -> Result<CreateTopicsRequest, ClientError> {
    let Lost { topic, since, copies, .. } = lost;
    if copies.is_empty() && topic.obstacle.is_none() {
        let none = format!("no broker that answers has a copy of {}", topic.name);
        return Err(refusal(survey.gaps.iter().fold(none, |text, gap| text + "; " + gap)));
    }
    let epochs = copies.values().flatten().filter_map(|(_, held)| held.epoch);
    let epoch = epochs.max().unwrap_or(0).saturating_add(EPOCH_MARGIN);
    let end = |at| copies.get(&at).and_then(|all| all.first()).map_or(0, |(_, best)| best.note.end);
    let ends = (0..).take(topic.partitions).map(end).collect();
    let mut source =
        Source { topic: topic.name.clone(), topic_id: topic.id, since: *since, epoch, ends };
    if encode(&source).len() > Source::BYTES_MAX {
        // With thousands of long partitions, there is only room to say which have records.
        source.ends.iter_mut().for_each(|end| *end = end.signum());
    }
    let mut new = topics::new(name, -1, -1, [(UNDO_SOURCE, encode(&source))]);
    let answering = Vec::from_iter(survey.brokers.keys().copied());
    new.assignments = topics::assignments(assign(lost, &survey.registered, &answering));
    let request =
        CreateTopicsRequest { topics: vec![new], timeout_ms: TIMEOUT_MS, ..Default::default() };
    cluster.call(&CreateTopicsRequest { validate_only: true, ..request.clone() }).await.map_err(
        |error| match error.code() {
            Some(ErrorCode::TopicAlreadyExists) => refusal(format!(
                "a topic {name} exists, and is not overwritten: choose another name"
            )),
            Some(ErrorCode::InvalidConfig) => refusal(format!(
                "{} (a controller of Kafka or of an earlier release restores nothing)",
                reason(&error)
            )),
            _ => error,
        },
    )?;
    Ok(request)
}

/// The replicas of each partition: one with the best copy, those that had the partition, and then any.
fn assign(
    lost: &Lost,
    registered: &[NodeId],
    answering: &[NodeId],
) -> Vec<(PartitionId, Vec<NodeId>)> {
    let (mut led, mut used) = (BTreeMap::<NodeId, usize>::new(), BTreeMap::<NodeId, usize>::new());
    let each = (0..).take(lost.topic.partitions).map(|partition| {
        let copies = lost.copies.get(&partition).map_or(&[][..], Vec::as_slice);
        let count = |counts: &BTreeMap<_, _>, id: &NodeId| counts.get(id).copied().unwrap_or(0);
        let best = copies
            .iter()
            .min_by_key(|(id, held)| (Reverse(rank(held)), count(&led, id)))
            .map(|(id, _)| id);
        let first = best.or_else(|| answering.iter().min_by_key(|id| count(&led, id)));
        let mut others = registered.to_vec();
        others.sort_by_key(|id| (!answering.contains(id), count(&used, id)));
        let had = copies.iter().flat_map(|(id, held)| [id].into_iter().chain(&held.replicas));
        let mut replicas = Vec::new();
        for id in first.into_iter().chain(had).chain(&others) {
            if replicas.len() < lost.topic.factor && !replicas.contains(id) {
                replicas.push(*id);
                *used.entry(*id).or_default() += 1;
            }
        }
        first.into_iter().for_each(|id| *led.entry(*id).or_default() += 1);
        (partition, replicas)
    });
    each.collect()
}

/// The offsets that groups have lost with a deleted topic, for its new name.
fn positions(survey: &Survey, lost: &Lost, name: &str) -> BTreeMap<String, Vec<Position>> {
    let (mut notes, mut latest) =
        (Vec::from_iter(survey.held().map(|(_, held)| &held.note)), BTreeMap::new());
    notes.sort_by_key(|note| note.since);
    for note in notes {
        let Cause::Offsets(groups) = &note.cause else { continue };
        for offsets in groups.iter().filter(|it| it.how == How::WithTopic) {
            let is_its = |it: &&Position| {
                it.topic == lost.topic.name
                    && (it.topic_id == lost.topic.id || it.topic_id.is_zero())
            };
            for position in offsets.positions.iter().filter(is_its) {
                // An offset that names the id is certain to be this topic's.
                let key = (&offsets.group, position.partition);
                let known = latest.entry(key).or_insert(position);
                if known.topic_id.is_zero() || !position.topic_id.is_zero() {
                    *known = position;
                }
            }
        }
    }
    let mut groups = BTreeMap::<_, Vec<_>>::new();
    for ((group, _), position) in latest {
        groups
            .entry(group.clone())
            .or_default()
            .push(Position { topic: name.to_owned(), ..position.clone() });
    }
    groups
}

impl Restore {
    pub(super) async fn execute(&self, cluster: &mut Cluster) -> Result<(), ClientError> {
        if let Some(request) = &self.request {
            // First the offsets: a running consumer that finds the topic without them would begin anew. A coordinator
            // of Kafka refuses them now, and gets them afterwards.
            for (group, positions) in &self.groups {
                drop(commit(cluster, group, positions, Commit::Ahead).await);
            }
            if let Err(error) = cluster.call(request).await {
                if error.code() != Some(ErrorCode::RequestTimedOut)
                    && matches!(error, ClientError::Api(_))
                {
                    self.withdraw_offsets(cluster).await;
                }
                return Err(error);
            }
        }
        self.until_readable(cluster).await?;
        let mut refused = Vec::new();
        for (group, positions) in &self.groups {
            refused.extend(
                commit(cluster, group, positions, Commit::Missing)
                    .await
                    .err()
                    .map(|error| format!("{group}: {}", reason(&error))),
            );
        }
        match refused.is_empty() {
            true => Ok(()),
            false => Err(refusal(format!(
                "{} is back, but not all offsets are: {}",
                self.name,
                refused.join("; ")
            ))),
        }
    }

    /// Another topic of that name must not begin with these offsets.
    async fn withdraw_offsets(&self, cluster: &mut Cluster) {
        for (group, positions) in &self.groups {
            let none = Vec::from_iter(positions.iter().map(|it| Position {
                offset: -1,
                leader_epoch: -1,
                ..it.clone()
            }));
            drop(commit(cluster, group, &none, Commit::Ahead).await);
        }
    }

    async fn until_readable(&self, cluster: &mut Cluster) -> Result<(), ClientError> {
        let (times, mut pause) = (
            self.ends.keys().map(|at| (at.clone(), LATEST)).collect_map(),
            Pause::until(if self.request.is_some() {
                READABLE_WITHIN
            } else {
                READABLE_AGAIN_WITHIN
            }),
        );
        loop {
            topics::refresh(cluster, self.ends.keys()).await?;
            let found = list_offsets(cluster, &times, 0).await.unwrap_or_default();
            let has =
                |at, end| found.get(at).is_some_and(|it| it.as_ref().is_ok_and(|it| it >= end));
            let Some((at, end)) = self.ends.iter().find(|(at, end)| !has(*at, *end)) else {
                return Ok(());
            };
            if !pause.again().await {
                return Err(refusal(format!(
                    "{at} is not readable up to offset {end} yet: `vltava why isr` may tell why. If its \
                     first replica has lost the records, restore another copy under another name"
                )));
            }
        }
    }
}
