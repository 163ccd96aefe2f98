//! Brings kept records back in a new topic.
//!
//! When a topic or the start of its logs is deleted, each replica keeps a *copy* of the records for a
//! while, with a note on their offsets. [`Lost`] lists these copies, the best first. Its `since` is
//! `None` if the whole topic was deleted. A *namesake* is a topic that was created under the name of
//! a deleted one: its records move to an *interim* topic, so that the deleted one can return. A
//! plan's `lines` describe its steps, and its `doubts` are warnings that the user must accept.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::time::Duration;

use tokio::time::timeout;

use super::acts::{Kind, Lost, rank};
use super::plan::{Names, Plan, commit};
use super::{Survey, counted, reason, refusal};
use crate::why::producers;
use vltava_client::admin::{TIMEOUT_MS, acls, topics};
use vltava_client::offsets::{LATEST, list_offsets};
use vltava_client::{ClientError, Cluster};
use vltava_protocol::collect::CollectMap;
use vltava_protocol::error::{ApiError, ErrorCode};
use vltava_protocol::extensions::setting::UNDO_SOURCE;
use vltava_protocol::extensions::tag;
use vltava_protocol::json::encode;
use vltava_protocol::types::{LeaderEpoch, NodeId, Offset, PartitionId, TopicId, TopicPartition};
use vltava_protocol::undo::{Position, Restoring, Source, UndoFolder};
use vltava_protocol::wire::codec::UnknownTags;
use vltava_protocol::wire::messages::create_topics::CreateTopicsRequest;
use vltava_runtime::pause::Pause;

/// The elections that the records' topic may have between the plan and the copy.
const EPOCH_MARGIN: LeaderEpoch = 1_000;
/// The longest wait for the records of a new topic.
const READABLE_WITHIN: Duration = Duration::from_secs(120);
/// The longest wait for the records of a topic that an earlier run has created and waited for.
const READABLE_AGAIN_WITHIN: Duration = Duration::from_secs(10);
/// The longest wait for a coordinator before the topic is created.
const AHEAD_WITHIN: Duration = Duration::from_secs(5);
/// The most names `NAME-interim-N` that are tried, and the longest NAME that leaves room for the rest.
const INTERIMS_MAX: usize = 99;
const STEM_BYTES_MAX: usize = 238;

/// The part of a plan that brings back the records of one topic.
#[derive(Debug)]
pub(super) struct Restore {
    /// The name of the topic in which the records return.
    name: String,
    /// The id of the topic that lost the records.
    topic_id: TopicId,
    /// The request that creates the topic. `None` if an earlier run has created it.
    pub(super) request: Option<CreateTopicsRequest>,
    /// The offset up to which each partition must be readable.
    ends: BTreeMap<TopicPartition, Offset>,
    /// The offsets to give back to each group.
    groups: BTreeMap<String, Vec<Position>>,
}

impl Plan {
    /// Adds the steps that bring back the records in `lost`.
    ///
    /// If an earlier run has created the topic, adds only what may be left: checking the records,
    /// committing the offsets, and restoring the topic that had taken the name in between.
    pub(super) async fn restore(
        &mut self,
        cluster: &mut Cluster,
        survey: &Survey,
        lost: &Lost,
        names: &Names,
    ) -> Result<(), ClientError> {
        let old_name = &lost.topic.name;

        // An earlier restoration counts if it has the requested name, and its topic still exists.
        let mut earlier = None;
        if let Some((key, restored, source)) = &lost.restored
            && names.records.as_ref().is_none_or(|asked| asked == restored)
        {
            let may_create = false;
            let topics =
                cluster.metadata(Some(std::slice::from_ref(restored)), may_create).await?.topics;
            // The key of a restoration in the metadata ends with the id of the topic that it created.
            if topics.iter().any(|topic| key.ends_with(&topic.topic_id.to_string())) {
                earlier = Some((restored, source));
            }
        }

        // Records from the start of a log cannot return into their own topic, so they get a new one.
        let is_topic_deleted = lost.since.is_none();
        let default_name =
            if is_topic_deleted { old_name.clone() } else { format!("{old_name}-restored") };
        // The topic's name is, in this order: that of the earlier restoration, the user's choice,
        // the interim name if the lost topic is itself a namesake, or the default.
        let name = earlier
            .map(|(name, _)| name)
            .or(names.records.as_ref())
            .or(lost.moves_to.as_ref())
            .cloned()
            .unwrap_or(default_name);
        // Groups lose their offsets only with a whole topic.
        let groups = if is_topic_deleted { survey.positions(lost, &name) } else { BTreeMap::new() };
        let topic_id = lost.topic.id;
        let mut restore =
            Restore { name: name.clone(), topic_id, request: None, ends: BTreeMap::new(), groups };

        match earlier {
            Some((_, source)) => {
                // Check again that the records are readable: the earlier run may have ended before
                // they were, or their copy may have been lost.
                let partitions = (0..).take(lost.topic.partitions);
                restore.ends.extend(partitions.map(|partition| {
                    (TopicPartition::new(&name, partition), source.end(partition))
                }));
                self.lines.push(format!("The records of {old_name} have returned as {name}."));
                // `gaps` names the brokers and disks that could not be asked.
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

        // If the earlier run has replaced a namesake, restore that topic's records too.
        let Some(namesake_id) = earlier.and_then(|(_, source)| source.namesake) else {
            return Ok(());
        };
        for entry in survey.entries() {
            if let Kind::Topic(namesake) = entry.kind
                && namesake.topic.id == namesake_id
                && !namesake.is_empty()
            {
                let names = Names { records: names.namesake.clone(), namesake: None };
                Box::pin(self.restore(cluster, survey, &namesake, &names)).await?;
            }
        }
        Ok(())
    }

    /// Builds the CreateTopics request for the topic of `restore`, and stores it there, together
    /// with the end offsets that the new partitions must reach. Describes the steps in the plan's
    /// `lines`, and what would be missing or exposed in its `doubts`. Creates nothing yet.
    async fn create(
        &mut self,
        cluster: &mut Cluster,
        survey: &Survey,
        lost: &Lost,
        names: &Names,
        restore: &mut Restore,
    ) -> Result<(), ClientError> {
        let Lost { topic, since, copies, .. } = lost;
        let name = &restore.name;
        let mut source = describe_source(survey, lost)?;

        // Note if records end up under a name that they did not have, since permissions go by name.
        let mut other_name = if *name == topic.name { None } else { Some(name.clone()) };
        // A deleted topic that returns under its own name may find a namesake in its place.
        let is_topic_deleted = since.is_none();
        if is_topic_deleted && other_name.is_none() {
            let (exists, interim) = namesake(cluster, name, names).await?;
            if exists {
                self.lines.push(format!(
                    "A topic {name} exists again. Move its records to {interim}, and have its consumers join again."
                ));
                self.name_lone_readers(cluster, name, lost.time).await;
                // The deleted topic hides fields from some readers by `masked.tags`.
                if lost.is_masked() {
                    self.doubts
                        .push(format!("{interim} will have no masked fields, unlike {name}"));
                }
                other_name = Some(interim.clone());
            }
            // Set in any case, since a namesake may appear before the request is sent.
            source.namesake_as = Some(interim);
        }

        let (request, warnings) = checked_request(cluster, survey, lost, name, source).await?;
        self.doubts.extend(survey.differences(lost, name).into_iter().chain(warnings));
        // An authorization policy may give other users access under the other name. If it is
        // unknown whether the cluster has such a policy, assume that it has.
        if let Some(other) = other_name
            && acls::has_policy(cluster).await.unwrap_or(true)
        {
            self.doubts.push(format!("a policy may let others read {other} than {}", topic.name));
        }

        for partition in copies.keys() {
            if let Some(end) = restored_end(lost, *partition) {
                restore.ends.insert(TopicPartition::new(name, *partition), end);
            }
        }

        if !is_topic_deleted {
            self.check_transactions_ended(cluster, &topic.name, &restore.ends).await?;
        }

        let records = counted(lost.records(), "record");
        let partitions = counted(restore.ends.len(), "partition");
        self.lines.push(match since {
            None => format!("Create topic {name} with its settings, and {records} in {partitions} at their offsets."),
            Some(_) => format!(
                "Create topic {name} with the {records} that {} has lost in {partitions}, at their offsets. \
                 It has no limit of retention, and may also get a few later records that were not deleted.",
                topic.name
            ),
        });

        // A transaction that was open when the topic was deleted has ended elsewhere since. It
        // gets the same outcome in the restored topic.
        let outcomes = survey.transactions(lost);
        for (is_committed, verb) in [(true, "Commit"), (false, "Abort")] {
            let count = outcomes.values().filter(|outcome| **outcome == Some(is_committed)).count();
            if count > 0 {
                let transactions = counted(count, "open transaction");
                self.lines
                    .push(format!("{verb} {transactions} in {name}, as in all other topics."));
            }
        }
        if is_topic_deleted {
            self.name_share_groups(cluster, survey, &topic.name).await;
        }
        restore.request = Some(request);
        Ok(())
    }

    /// Fails while a transaction of `topic` is open that began before one of the `ends`. Its marker will
    /// only reach `topic`, so the new topic would have to abort records that may still be committed.
    async fn check_transactions_ended(
        &mut self,
        cluster: &mut Cluster,
        topic: &str,
        ends: &BTreeMap<TopicPartition, Offset>,
    ) -> Result<(), ClientError> {
        for (new_partition, end) in ends {
            let partition = TopicPartition::new(topic, new_partition.partition);
            let asking = cluster.retry(async |cluster| {
                cluster.find_leader(&partition).await?;
                producers(cluster, &partition)
                    .await
                    .inspect_err(|_| cluster.forget_leader(&partition))
            });
            let Ok(states) = asking.await else {
                self.doubts.push(format!(
                    "records of an open transaction would return as aborted: the leader of {partition} \
                     does not say whether it has one"
                ));
                // Each further partition might wait just as long.
                break;
            };

            let open =
                states.iter().find(|state| (0..*end).contains(&state.current_txn_start_offset));
            if let Some(state) = open {
                let text = format!(
                    "the deleted records of {partition} include an open transaction of producer {}: \
                     try again when it has ended, or see `vltava why lso`",
                    state.producer_id
                );
                return Err(ClientError::Api(ApiError::new(
                    ErrorCode::ConcurrentTransactions,
                    text,
                )));
            }
        }
        Ok(())
    }
}

/// The offset at which a partition will end once its best copy is restored. Returns `None` if there
/// is no copy, or if the partition has lost no records from the start of its log that are still kept.
fn restored_end(lost: &Lost, partition: PartitionId) -> Option<Offset> {
    let (_, best) = lost.copies.get(&partition)?.first()?;
    let is_whole_topic = lost.since.is_none();
    (is_whole_topic || best.note.start < best.note.end).then_some(best.note.end)
}

/// Returns whether a topic `name` exists, and the name to which its records would move: the one that
/// the user has chosen, or else the first free `NAME-interim`, `NAME-interim-2` and so on.
async fn namesake(
    cluster: &mut Cluster,
    name: &str,
    names: &Names,
) -> Result<(bool, String), ClientError> {
    let stem = &name[..name.len().min(STEM_BYTES_MAX)];
    let usual = format!("{stem}-interim");
    let mut asked = vec![name.to_owned(), usual.clone()];
    let mut topics = cluster.metadata(Some(&asked), false).await?.topics;
    // The numbered names matter only if the usual one is taken.
    if topics.iter().any(|topic| topic.name.as_ref() == Some(&usual) && topic.error_code == 0) {
        asked.extend((2..=INTERIMS_MAX).map(|number| format!("{usual}-{number}")));
        topics = cluster.metadata(Some(&asked), false).await?.topics;
    }
    let exists = |name: &String| {
        topics.iter().any(|topic| topic.name.as_ref() == Some(name) && topic.error_code == 0)
    };
    let free = asked[1..].iter().find(|name| !exists(name));
    Ok((exists(&asked[0]), names.namesake.as_ref().or(free).cloned().unwrap_or(usual)))
}

/// Describes the best copies of the lost records, for the brokers that will create the new topic
/// from them. Fails if there is no copy, or if one of the best copies is not synced yet.
fn describe_source(survey: &Survey, lost: &Lost) -> Result<Source, ClientError> {
    let Lost { topic, since, copies, .. } = lost;
    let is_topic_deleted = since.is_none();
    let has_no_copy = copies.is_empty() || (!is_topic_deleted && lost.records() == 0);
    // A topic with an obstacle, such as tiered storage, has no copies by its nature. The controller
    // gives the reason when it checks the request.
    if has_no_copy && topic.obstacle.is_none() {
        let summary = format!("no broker that answers has a copy of {}", topic.name);
        let gaps = survey.gaps.iter().cloned().chain(survey.unreadable());
        return Err(refusal(gaps.fold(summary, |text, gap| text + "; " + &gap)));
    }
    for (partition, partition_copies) in copies {
        // A copy gets its epoch only once it is synced to disk.
        if let Some((broker, best)) = partition_copies.first()
            && best.epoch.is_none()
        {
            let text =
                format!("broker {broker} has not synced its copy of partition {partition} yet");
            return Err(ClientError::Api(ApiError::new(ErrorCode::ReplicaNotAvailable, text)));
        }
    }

    // The new topic begins with a leader epoch above that of any restored record. The margin allows
    // for elections in the old topic between this plan and the copying of its records.
    let epochs = copies.values().flatten().filter_map(|(_, copy)| copy.epoch);
    let epoch = epochs.max().unwrap_or(0).saturating_add(EPOCH_MARGIN);

    let partitions = (0..).take(topic.partitions);
    let ends = partitions.map(|partition| restored_end(lost, partition).unwrap_or(0)).collect();
    // The producers whose open transactions are to be committed. All others are aborted.
    let committed =
        survey.transactions(lost).into_iter().filter(|(_, outcome)| *outcome == Some(true));
    let mut source = Source {
        topic: topic.name.clone(),
        topic_id: topic.id,
        since: *since,
        epoch,
        ends,
        committed: committed.map(|(producer_id, _)| producer_id).collect(),
        // By this count the controller refuses one of two commands that run at once.
        times_restored: Some(lost.times_restored),
        ..Source::default()
    };

    // The source is sent as the value of a setting, whose length is limited. Leave room for the
    // name of an interim topic, which is filled in later.
    if encode(&source).len() > Source::BYTES_MAX - 2 * STEM_BYTES_MAX {
        // With thousands of long partitions, there is only room to say which have records: 1 or 0.
        for end in &mut source.ends {
            *end = end.signum();
        }
    }
    Ok(source)
}

/// Builds the request that creates the topic `name` from kept records, and has the controller
/// validate it. Returns the request and the controller's warnings.
async fn checked_request(
    cluster: &mut Cluster,
    survey: &Survey,
    lost: &Lost,
    name: &str,
    source: Source,
) -> Result<(CreateTopicsRequest, Vec<String>), ClientError> {
    let assignments = topics::assignments(assign(lost, survey));
    let build_request = |source: &Source, validate_only| {
        // The partition count and the replication factor are -1, because the assignments give them.
        let mut topic = topics::new(name, -1, -1, [(UNDO_SOURCE, encode(source))]);
        topic.assignments.clone_from(&assignments);
        CreateTopicsRequest { validate_only, ..topics::create_request(vec![topic], TIMEOUT_MS) }
    };

    // Asked for its warnings, the controller sends them as the error POLICY_VIOLATION, which may
    // hide a real objection. So in that case validate once more, without asking for warnings.
    let validate_only = true;
    let with_warnings = Source { asks_warnings: true, ..source.clone() };
    let mut checked = cluster.call(&build_request(&with_warnings, validate_only)).await;
    let mut warnings = Vec::new();
    if let Err(error) = &checked
        && error.code() == Some(ErrorCode::PolicyViolation)
    {
        warnings.extend(reason(error).lines().map(str::to_owned));
        checked = cluster.call(&build_request(&source, validate_only)).await;
    }

    checked.map_err(|error| explain_refusal(error, name, &source))?;

    let validate_only = false;
    Ok((build_request(&source, validate_only), warnings))
}

/// Rewords the controller's refusal to create the topic `name` from `source`.
fn explain_refusal(error: ClientError, name: &str, source: &Source) -> ClientError {
    match error.code() {
        Some(ErrorCode::TopicAlreadyExists) if source.namesake_as.is_none() => {
            refusal(format!("a topic {name} exists, and is not overwritten: choose another name"))
        }
        Some(ErrorCode::TopicAlreadyExists) => {
            // Another command has been faster, and the next survey shows it, so use a retriable code.
            // A controller of release 0.2.0 always answers so.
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
    }
}

/// Assigns the replicas of each partition of the new topic.
///
/// The first replica is a broker with the best copy, and among equals the one that leads the fewest
/// partitions so far. Then come the brokers that had the partition, and then the least used ones.
///
/// A drained broker gets its own replicas back, as if they had never been deleted. But it leads, or
/// gets another replica, only if no other broker can.
fn assign(lost: &Lost, survey: &Survey) -> Vec<(PartitionId, Vec<NodeId>)> {
    let is_drained = |id: &NodeId| survey.drained.contains(id);
    let mut leader_counts = BTreeMap::<NodeId, usize>::new();
    let mut replica_counts = BTreeMap::<NodeId, usize>::new();

    let mut assignments = Vec::new();
    for partition in (0..).take(lost.topic.partitions) {
        let copies = lost.copies.get(&partition).map_or(&[][..], Vec::as_slice);
        // If the topic still exists, a copy lists the partition's replicas. An empty list means
        // that this broker is no replica any more. It may have been drained on purpose, so it is
        // used only if it has the best copy, which has records.
        let is_topic_deleted = lost.since.is_none();
        let is_needed = |copy: &UndoFolder| {
            copy.note.start < copy.note.end
                && copies.first().is_some_and(|(_, best)| rank(copy) == rank(best))
        };
        let copies = copies
            .iter()
            .filter(|(_, copy)| is_topic_deleted || !copy.replicas.is_empty() || is_needed(copy));

        let best = copies.clone().min_by_key(|(id, copy)| {
            (Reverse(rank(copy)), is_drained(id), count(&leader_counts, id))
        });
        let leader = match best {
            Some((id, _)) => Some(id),
            None => {
                survey.brokers.keys().min_by_key(|id| (is_drained(id), count(&leader_counts, id)))
            }
        };

        let former_replicas = copies.flat_map(|(id, copy)| [id].into_iter().chain(&copy.replicas));
        // All brokers: those that answer first, and among them the least used.
        let mut all_brokers = survey.registered.clone();
        all_brokers.sort_by_key(|id| {
            (is_drained(id), !survey.brokers.contains_key(id), count(&replica_counts, id))
        });

        let mut replicas = Vec::new();
        for id in leader.into_iter().chain(former_replicas).chain(&all_brokers) {
            if replicas.len() < lost.topic.factor && !replicas.contains(id) {
                replicas.push(*id);
                *replica_counts.entry(*id).or_default() += 1;
            }
        }
        // The order of the followers decides which of them leads next.
        if let Some((_, followers)) = replicas.split_first_mut() {
            followers.sort_by_key(is_drained);
        }
        if let Some(id) = leader {
            *leader_counts.entry(*id).or_default() += 1;
        }
        assignments.push((partition, replicas));
    }
    assignments
}

fn count(counts: &BTreeMap<NodeId, usize>, broker: &NodeId) -> usize {
    counts.get(broker).copied().unwrap_or(0)
}

impl Restore {
    /// Creates the topic unless it exists, waits until its records are readable, and gives the
    /// groups their offsets back.
    pub(super) async fn execute(&self, cluster: &mut Cluster) -> Result<(), ClientError> {
        if let Some(request) = &self.request {
            // Send the offsets before the topic is created. The coordinator holds them, and commits
            // them at the moment when the topic returns. Errors are ignored: an Apache Kafka
            // coordinator refuses such offsets, and gets them by the second commit below.
            for (group, positions) in &self.groups {
                let is_before_creation = true;
                let committing = commit(cluster, group, positions, self.tags(is_before_creation));
                drop(timeout(AHEAD_WITHIN, committing).await);
            }
            cluster.call(request).await?;
        }

        self.until_readable(cluster).await?;

        let mut refused = Vec::new();
        for (group, positions) in &self.groups {
            let is_before_creation = false;
            let tags = self.tags(is_before_creation);
            if let Err(error) = commit(cluster, group, positions, tags).await {
                refused.push(format!("{group}: {}", reason(&error)));
            }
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

    /// Returns the tagged fields that let a coordinator accept offsets for a group with members.
    /// `is_ahead` says that the topic does not exist yet.
    fn tags(&self, is_ahead: bool) -> UnknownTags {
        let mut tags = UnknownTags::default();
        tags.push(tag::UNDO, encode(&Restoring { topic_id: self.topic_id, is_ahead }).as_bytes());
        tags
    }

    /// Waits until the end offset of each partition has reached that of its kept records.
    async fn until_readable(&self, cluster: &mut Cluster) -> Result<(), ClientError> {
        let times = self.ends.keys().map(|partition| (partition.clone(), LATEST)).collect_map();
        // Without a request, an earlier run has created the topic and has already waited for it, so
        // the time limit is shorter.
        let mut pause = Pause::until(if self.request.is_some() {
            READABLE_WITHIN
        } else {
            READABLE_AGAIN_WITHIN
        });
        loop {
            topics::refresh(cluster, self.ends.keys()).await?;
            // An error counts as not readable yet, since the partitions may still lack leaders.
            let read_uncommitted = 0;
            let latest = list_offsets(cluster, &times, read_uncommitted).await.unwrap_or_default();
            let behind = self.ends.iter().find(|(partition, end)| {
                !matches!(latest.get(*partition), Some(Ok(offset)) if offset >= *end)
            });
            let Some((partition, end)) = behind else {
                return Ok(());
            };
            if !pause.again().await {
                return Err(refusal(format!(
                    "{partition} is not readable up to offset {end} yet: `vltava why isr` may tell why. If its \
                     first replica has lost the records, restore another copy under another name"
                )));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use vltava_protocol::undo::{Cause, Holdings, Topic, UndoManifest, Whole};

    /// The replicas of a deleted partition with three, of which these brokers have a copy that ends
    /// at the given offset. Broker 1 is drained.
    fn replicas(copies: &[(NodeId, Offset)]) -> Vec<NodeId> {
        let copy = |end| UndoFolder {
            note: UndoManifest {
                topic: "t".to_owned(),
                partition: 0,
                since: 0,
                start: 0,
                end,
                cause: Cause::Topic(Whole::default()),
                kept_from: None,
            },
            epoch: Some(0),
            is_complete: true,
            replicas: Vec::new(),
            given_up: 0,
            taken_to: None,
        };
        let lost = Lost {
            topic: Topic { partitions: 1, factor: 3, ..Topic::default() },
            since: None,
            copies: [(0, copies.iter().map(|(id, end)| (*id, copy(*end))).collect())].into(),
            time: 0,
            restored: None,
            times_restored: 0,
            moves_to: None,
        };
        let survey = Survey {
            brokers: (1..=4).map(|id| (id, Holdings::default())).collect_map(),
            registered: vec![1, 2, 3, 4],
            drained: vec![1],
            ..Survey::default()
        };
        assign(&lost, &survey).remove(0).1
    }

    #[test]
    fn a_drained_broker_gets_only_its_own_replicas_and_leads_only_with_the_best_copy() {
        assert_eq!(replicas(&[(1, 5), (2, 5), (3, 5)]), [2, 3, 1]);
        assert_eq!(replicas(&[(1, 6), (2, 5), (3, 5)]), [1, 2, 3]);
        assert_eq!(replicas(&[(2, 5)]), [2, 3, 4]);
        assert_eq!(replicas(&[]), [2, 3, 4]);
    }
}
