//! Brings kept records back in a new topic.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::time::Duration;

use tokio::time::timeout;

use super::acts::{Kind, Lost, rank};
use super::plan::{Names, Plan, commit};
use super::{Survey, counted, reason, refusal};
use vltava_client::admin::{TIMEOUT_MS, acls, topics};
use vltava_client::offsets::{LATEST, list_offsets};
use vltava_client::{ClientError, Cluster};
use vltava_protocol::collect::CollectMap;
use vltava_protocol::error::{ApiError, ErrorCode};
use vltava_protocol::extensions::setting::UNDO_SOURCE;
use vltava_protocol::extensions::tag;
use vltava_protocol::json::encode;
use vltava_protocol::types::{LeaderEpoch, NodeId, Offset, PartitionId, TopicId, TopicPartition};
use vltava_protocol::undo::{Position, Restoring, Source};
use vltava_protocol::wire::codec::UnknownTags;
use vltava_protocol::wire::messages::create_topics::CreateTopicsRequest;
use vltava_runtime::pause::Pause;

/// The elections that the records' topic may have between the plan and the copy.
const EPOCH_MARGIN: LeaderEpoch = 1_000;
/// The longest wait for the records of a new topic.
const READABLE_WITHIN: Duration = Duration::from_secs(120);
/// The same for a topic that an earlier run has created and waited for.
const READABLE_AGAIN_WITHIN: Duration = Duration::from_secs(10);
/// The longest wait for a coordinator before the topic is created.
const AHEAD_WITHIN: Duration = Duration::from_secs(5);
/// The most names `NAME-interim-N` that are tried, and the longest NAME that leaves room for the rest.
const INTERIMS_MAX: usize = 99;
const STEM_BYTES_MAX: usize = 238;

/// The return of one topic's records.
#[derive(Debug)]
pub(super) struct Restore {
    name: String,
    /// The id of the topic that had them.
    topic_id: TopicId,
    /// None if an earlier run has created the topic.
    pub(super) request: Option<CreateTopicsRequest>,
    /// The offset up to which each partition must be readable.
    ends: BTreeMap<TopicPartition, Offset>,
    groups: BTreeMap<String, Vec<Position>>,
}

impl Plan {
    /// Adds the return of a topic's records. If an earlier run has begun that, adds the rest.
    pub(super) async fn restore(
        &mut self,
        cluster: &mut Cluster,
        survey: &Survey,
        lost: &Lost,
        names: &Names,
    ) -> Result<(), ClientError> {
        let old = &lost.topic.name;
        let mut earlier = None;
        let is_asked = |name: &String| names.records.as_ref().is_none_or(|asked| asked == name);
        if let Some((key, restored, source)) =
            lost.restored.as_ref().filter(|(_, it, _)| is_asked(it))
        {
            let found = cluster.metadata(Some(std::slice::from_ref(restored)), false).await?.topics;
            earlier = found
                .iter()
                .any(|it| key.ends_with(&it.topic_id.to_string()))
                .then_some((restored, source));
        }
        let usual = if lost.since.is_some() { format!("{old}-restored") } else { old.clone() };
        let name = earlier
            .map(|(name, _)| name)
            .or(names.records.as_ref())
            .or(lost.moves_to.as_ref())
            .cloned()
            .unwrap_or(usual);
        let groups =
            if lost.since.is_none() { survey.positions(lost, &name) } else { BTreeMap::new() };
        let topic_id = lost.topic.id;
        let mut restore =
            Restore { name: name.clone(), topic_id, request: None, ends: BTreeMap::new(), groups };
        match earlier {
            Some((_, source)) => {
                // The earlier run may have ended before the partitions were readable, or their copy was lost.
                let all = (0..).take(lost.topic.partitions);
                restore.ends.extend(all.map(|at| (TopicPartition::new(&name, at), source.end(at))));
                self.lines.push(format!("The records of {old} have returned as {name}."));
                self.doubts.extend(
                    survey
                        .gaps
                        .iter()
                        .map(|gap| format!("{gap}: it may have records, or offsets of groups")),
                );
            }
            None => self.create(cluster, survey, lost, names, &mut restore).await?,
        }
        if !restore.groups.is_empty() {
            let groups = Vec::from_iter(restore.groups.keys().map(String::as_str)).join(", ");
            self.lines.push(format!(
                "Give these groups their offsets in {name} back, where they have none: {groups}."
            ));
        }
        self.topics.push(restore);
        let Some(id) = earlier.and_then(|(_, source)| source.namesake) else { return Ok(()) };
        for entry in survey.entries() {
            if let Kind::Topic(namesake) = entry.kind
                && namesake.topic.id == id
                && !namesake.is_empty()
            {
                let names = Names { records: names.namesake.clone(), namesake: None };
                Box::pin(self.restore(cluster, survey, &namesake, &names)).await?;
            }
        }
        Ok(())
    }

    async fn create(
        &mut self,
        cluster: &mut Cluster,
        survey: &Survey,
        lost: &Lost,
        names: &Names,
        restore: &mut Restore,
    ) -> Result<(), ClientError> {
        let (Lost { topic, since, copies, .. }, name) = (lost, &restore.name);
        let mut source = source(survey, lost)?;
        let mut other_name = Some(name.clone()).filter(|name| *name != topic.name);
        if since.is_none() && other_name.is_none() {
            let (exists, interim) = namesake(cluster, name, names).await?;
            if exists {
                self.lines.push(format!(
                    "A topic {name} exists again. Move its records to {interim}, and have its consumers join again."
                ));
                let is_masked = lost
                    .is_masked()
                    .then(|| format!("{interim} will have no masked fields, unlike {name}"));
                self.doubts.extend(is_masked);
                other_name = Some(interim.clone());
            }
            source.namesake_as = Some(interim);
        }
        let (request, warnings) = checked_request(cluster, survey, lost, name, source).await?;
        self.doubts.extend(survey.differences(lost, name).into_iter().chain(warnings));
        if let Some(other) = other_name
            && acls::has_policy(cluster).await.unwrap_or(true)
        {
            self.doubts.push(format!("a policy may let others read {other} than {}", topic.name));
        }
        let best = copies
            .iter()
            .filter_map(|(at, all)| Some((*at, &all.first()?.1.note)))
            .filter(|(_, note)| since.is_none() || note.start < note.end);
        restore.ends.extend(best.map(|(at, note)| (TopicPartition::new(name, at), note.end)));
        let records = counted(lost.records(), "record");
        let partitions = counted(restore.ends.len(), "partition");
        self.lines.push(match since {
            None => format!("Create topic {name} with its settings, and {records} in {partitions} at their offsets."),
            Some(_) => format!(
                "Create topic {name} without a limit of retention, with the {records} that {} has lost in {partitions}, \
                 at their offsets. Some of the next records may follow them.",
                topic.name
            ),
        });
        let outcomes = survey.transactions(lost);
        for (is_committed, verb) in [(true, "Commit"), (false, "Abort")] {
            let count = outcomes.values().filter(|it| **it == Some(is_committed)).count();
            let line = format!(
                "{verb} {} in {name}, as in all other topics.",
                counted(count, "open transaction")
            );
            self.lines.extend((count > 0).then_some(line));
        }
        restore.request = Some(request);
        Ok(())
    }
}

/// Whether a topic `name` exists, and the name under which its records would go on.
async fn namesake(
    cluster: &mut Cluster,
    name: &str,
    names: &Names,
) -> Result<(bool, String), ClientError> {
    let stem = &name[..name.len().min(STEM_BYTES_MAX)];
    let usual = format!("{stem}-interim");
    let mut asked = vec![name.to_owned(), usual.clone()];
    asked.extend((2..=INTERIMS_MAX).map(|number| format!("{usual}-{number}")));
    let found = cluster.metadata(Some(&asked), false).await?.topics;
    let exists =
        |name: &String| found.iter().any(|it| it.name.as_ref() == Some(name) && it.error_code == 0);
    let free = asked[1..].iter().find(|name| !exists(name));
    Ok((exists(&asked[0]), names.namesake.as_ref().or(free).cloned().unwrap_or(usual)))
}

/// The description of the best copies for the brokers.
fn source(survey: &Survey, lost: &Lost) -> Result<Source, ClientError> {
    let Lost { topic, since, copies, .. } = lost;
    if (copies.is_empty() || (since.is_some() && lost.records() == 0)) && topic.obstacle.is_none() {
        let none = format!("no broker that answers has a copy of {}", topic.name);
        let gaps = survey.gaps.iter().cloned().chain(survey.unreadable());
        return Err(refusal(gaps.fold(none, |text, gap| text + "; " + &gap)));
    }
    for (partition, all) in copies {
        if let Some((broker, _)) = all.first().filter(|(_, best)| best.epoch.is_none()) {
            let text =
                format!("broker {broker} has not synced its copy of partition {partition} yet");
            return Err(ClientError::Api(ApiError::new(ErrorCode::ReplicaNotAvailable, text)));
        }
    }
    let epochs = copies.values().flatten().filter_map(|(_, held)| held.epoch);
    let end = |at| {
        let best = copies.get(&at).and_then(|all| all.first()).map(|(_, best)| &best.note);
        best.filter(|note| since.is_none() || note.start < note.end).map_or(0, |note| note.end)
    };
    let committed = survey.transactions(lost).into_iter().filter(|(_, it)| *it == Some(true));
    let mut source = Source {
        topic: topic.name.clone(),
        topic_id: topic.id,
        since: *since,
        epoch: epochs.max().unwrap_or(0).saturating_add(EPOCH_MARGIN),
        ends: (0..).take(topic.partitions).map(end).collect(),
        committed: committed.map(|(id, _)| id).collect(),
        times_restored: Some(lost.times_restored),
        ..Source::default()
    };
    if encode(&source).len() > Source::BYTES_MAX - 2 * STEM_BYTES_MAX {
        // With thousands of long partitions, there is only room to say which have records.
        source.ends.iter_mut().for_each(|end| *end = end.signum());
    }
    Ok(source)
}

/// The request that creates the topic `name` from kept records, if the controller would accept it, and its warnings.
async fn checked_request(
    cluster: &mut Cluster,
    survey: &Survey,
    lost: &Lost,
    name: &str,
    source: Source,
) -> Result<(CreateTopicsRequest, Vec<String>), ClientError> {
    let answering = Vec::from_iter(survey.brokers.keys().copied());
    let assignments = topics::assignments(assign(lost, &survey.registered, &answering));
    let request = |source: &Source, validate_only| {
        let mut new = topics::new(name, -1, -1, [(UNDO_SOURCE, encode(source))]);
        new.assignments.clone_from(&assignments);
        CreateTopicsRequest { validate_only, ..topics::create_request(vec![new], TIMEOUT_MS) }
    };
    let mut checked =
        cluster.call(&request(&Source { asks_warnings: true, ..source.clone() }, true)).await;
    let mut warnings = Vec::new();
    if let Err(error) = &checked
        && error.code() == Some(ErrorCode::PolicyViolation)
    {
        warnings.extend(reason(error).lines().map(str::to_owned));
        checked = cluster.call(&request(&source, true)).await;
    }
    checked.map_err(|error| match error.code() {
        Some(ErrorCode::TopicAlreadyExists) if source.namesake_as.is_none() => {
            refusal(format!("a topic {name} exists, and is not overwritten: choose another name"))
        }
        Some(ErrorCode::TopicAlreadyExists) => {
            // Another command has been faster, and the next survey shows it. A controller of 0.2.0 always says this.
            let text = format!(
                "a topic {name} exists, and the controller does not replace it: {}",
                reason(&error)
            );
            ClientError::Api(ApiError::new(ErrorCode::ReplicaNotAvailable, text))
        }
        Some(ErrorCode::InvalidConfig) => refusal(format!(
            "{} (a controller of Kafka or of an earlier release restores nothing)",
            reason(&error)
        )),
        _ => error,
    })?;
    Ok((request(&source, false), warnings))
}

/// The replicas of each partition: one with the best copy, those that had the partition, and then any.
fn assign(
    lost: &Lost,
    registered: &[NodeId],
    answering: &[NodeId],
) -> Vec<(PartitionId, Vec<NodeId>)> {
    let mut led = BTreeMap::<NodeId, usize>::new();
    let mut used = BTreeMap::<NodeId, usize>::new();
    let each = (0..).take(lost.topic.partitions).map(|partition| {
        let copies = lost.copies.get(&partition).map_or(&[][..], Vec::as_slice);
        let count = |counts: &BTreeMap<_, _>, id: &NodeId| counts.get(id).copied().unwrap_or(0);
        // A broker that has only a note left may have been drained.
        let copies =
            copies.iter().filter(|(_, held)| lost.since.is_none() || !held.replicas.is_empty());
        let best = copies
            .clone()
            .min_by_key(|(id, held)| (Reverse(rank(held)), count(&led, id)))
            .map(|(id, _)| id);
        let first = best.or_else(|| answering.iter().min_by_key(|id| count(&led, id)));
        let mut others = registered.to_vec();
        others.sort_by_key(|id| (!answering.contains(id), count(&used, id)));
        let had = copies.flat_map(|(id, held)| [id].into_iter().chain(&held.replicas));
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

impl Restore {
    pub(super) async fn execute(&self, cluster: &mut Cluster) -> Result<(), ClientError> {
        if let Some(request) = &self.request {
            // A coordinator of Kafka refuses the offsets now, and gets them afterwards.
            for (group, positions) in &self.groups {
                drop(
                    timeout(AHEAD_WITHIN, commit(cluster, group, positions, self.tags(true))).await,
                );
            }
            cluster.call(request).await?;
        }
        self.until_readable(cluster).await?;
        let mut refused = Vec::new();
        for (group, positions) in &self.groups {
            refused.extend(
                commit(cluster, group, positions, self.tags(false))
                    .await
                    .err()
                    .map(|error| format!("{group}: {}", reason(&error))),
            );
        }
        if refused.is_empty() {
            Ok(())
        } else {
            Err(refusal(format!(
                "{} is back, but not all offsets are: {}",
                self.name,
                refused.join("; ")
            )))
        }
    }

    fn tags(&self, is_ahead: bool) -> UnknownTags {
        let mut tags = UnknownTags::default();
        tags.push(tag::UNDO, encode(&Restoring { topic_id: self.topic_id, is_ahead }).as_bytes());
        tags
    }

    async fn until_readable(&self, cluster: &mut Cluster) -> Result<(), ClientError> {
        let times = self.ends.keys().map(|at| (at.clone(), LATEST)).collect_map();
        let mut pause = Pause::until(if self.request.is_some() {
            READABLE_WITHIN
        } else {
            READABLE_AGAIN_WITHIN
        });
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
