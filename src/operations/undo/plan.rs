//! Plans the undoing of one act, carries the plan out, and checks the result.
//!
//! An *act* is a destructive change that `vltava undo` can take back: the deletion of a topic, of
//! records, of ACLs or of a group's offsets, or a change of *limits* (retention or cleanup policy).
//! A [`Survey`] tells what the brokers have kept of it. A plan has *lines*, which describe its steps,
//! and *doubts*, which are warnings that the user must accept before it runs.

use std::collections::BTreeSet;

use super::acts::{Entry, Kind, value};
use super::restore::Restore;
use super::{Pending, Survey, counted, reason, refusal};
use vltava_client::admin::settings::{self, Scope};
use vltava_client::admin::{Checked, acls, topics};
use vltava_client::offsets::{self, Committer};
use vltava_client::{ClientError, Cluster};
use vltava_protocol::acl::Acl;
use vltava_protocol::collect::CollectMap;
use vltava_protocol::error::ErrorCode;
use vltava_protocol::extensions::tag;
use vltava_protocol::types::TopicPartition;
use vltava_protocol::undo::{Limits, LostOffsets, Position};
use vltava_protocol::wire::codec::UnknownTags;
use vltava_protocol::wire::messages::incremental_alter_configs::AlterConfigsResource;

/// The most rounds of planning and restoring. A run brings a topic back, then the topic that had
/// taken its name, and then finds nothing left. The rest is for a second command that runs at once.
const ROUNDS_MAX: usize = 5;

/// Kafka's `ConfigSource` for a value of a topic, of one broker, and of all brokers. A source with
/// a lower number overrides one with a higher number.
const TOPIC_CONFIG: i8 = 1;
const BROKER_CONFIG: i8 = 2;
const DEFAULT_BROKER_CONFIG: i8 = 3;

/// The names that a person has chosen.
#[derive(Clone, Debug, Default)]
pub struct Names {
    /// The topic in which the records return.
    pub records: Option<String>,
    /// If another topic has taken the name: the topic to which its records move.
    pub namesake: Option<String>,
}

/// The steps that undo one act.
#[derive(Debug, Default)]
pub struct Plan {
    /// The steps in words.
    pub lines: Vec<String>,
    /// The reasons why the result may be incomplete or unwanted. A person must accept them.
    pub doubts: Vec<String>,
    /// The id of the act.
    id: String,
    names: Names,
    /// The change that sets limits back.
    settings: Option<AlterConfigsResource>,
    acls: Vec<Acl>,
    /// A group, and the offsets to commit for it.
    offsets: Option<(String, Vec<Position>)>,
    pub(super) topics: Vec<Restore>,
}

impl Plan {
    /// Plans how to undo the act `entry`. Changes nothing in the cluster.
    pub fn for_entry<'a>(
        cluster: &'a mut Cluster,
        survey: &'a Survey,
        entry: &'a Entry,
        names: &'a Names,
    ) -> Pending<'a, Self> {
        Box::pin(Self::make(cluster, survey, entry, names))
    }

    /// Plans the steps that undo the act `entry`, according to its kind. Fails if the user has chosen
    /// a name for the restored records, but the act has not hit the records of exactly one topic.
    async fn make(
        cluster: &mut Cluster,
        survey: &Survey,
        entry: &Entry,
        names: &Names,
    ) -> Result<Self, ClientError> {
        let mut plan = Self { id: entry.id.clone(), names: names.clone(), ..Self::default() };
        let chosen_name = names.records.as_deref();
        match (&entry.kind, chosen_name) {
            (Kind::Topic(lost) | Kind::Records(lost), _) => {
                plan.restore(cluster, survey, lost, names).await?
            }
            (Kind::Limits(limits, lost), _) if lost.len() == 1 || chosen_name.is_none() => {
                plan.plan_settings(cluster, limits).await?;
                if let Some(act) = &entry.undoes
                    && plan.settings.is_some()
                    && plan.doubts.is_empty()
                {
                    plan.doubts.push(format!("this repeats the act {act}, and may delete records"));
                }
                for lost in lost {
                    // The setting can be taken back even if the records cannot return.
                    if let Err(error) = plan.restore(cluster, survey, lost, names).await {
                        plan.doubts.push(format!(
                            "the records of {} do not return: {}",
                            lost.topic.name,
                            reason(&error)
                        ));
                    }
                }
            }
            (Kind::Acls(removed), None) => {
                let present = acls::describe(cluster, acls::any()).await?;
                plan.acls = removed.iter().filter(|acl| !present.contains(acl)).cloned().collect();
                if !plan.acls.is_empty() {
                    plan.lines.push(format!("Create {} again.", counted(plan.acls.len(), "ACL")));
                }
            }
            // The offsets have been given back once, so nothing is left to do.
            (Kind::Offsets(_), None) if entry.is_undone => {}
            (Kind::Offsets(lost), None) => plan.plan_offsets(cluster, lost).await?,
            // What remains are the cases in which the user has chosen a name that cannot apply.
            _ => {
                return Err(refusal(
                    "--as is only for an act that has deleted the records of exactly one \
                     topic: leave it out",
                ));
            }
        }

        // No records were found for this change of limits, but some may be on a broker that could not
        // be asked, or in a partition whose replicas have not recorded what they deleted.
        if let Kind::Limits(limits, _) = &entry.kind
            && plan.topics.is_empty()
        {
            plan.doubts.extend(survey.gaps.iter().map(|gap| format!("{gap}: it may have records")));
            if limits.resource_type == settings::TOPIC {
                let unknown = survey.unknown_to_all(&limits.resource, entry.time).into_iter();
                plan.doubts.extend(unknown.map(|partition| {
                    format!(
                        "no replica of {}-{partition} has noted all that it has lost",
                        limits.resource
                    )
                }));
            }
        }

        // Several topics can raise the same doubt. Keep its first occurrence.
        let mut distinct = BTreeSet::new();
        plan.doubts.retain(|doubt| distinct.insert(doubt.clone()));
        Ok(plan)
    }

    pub fn acls(&self) -> &[Acl] {
        &self.acls
    }

    /// Plans to set each changed limit back, unless somebody has changed it again since.
    async fn plan_settings(
        &mut self,
        cluster: &mut Cluster,
        limits: &Limits,
    ) -> Result<(), ClientError> {
        let Limits { resource_type, resource, values } = limits;
        let keys = Vec::from_iter(values.keys().map(String::as_str));
        // Only a value at the level at which the limit was changed counts, not an inherited one.
        let config_source = match *resource_type {
            settings::TOPIC => TOPIC_CONFIG,
            _ if resource.is_empty() => DEFAULT_BROKER_CONFIG,
            _ => BROKER_CONFIG,
        };

        let described =
            settings::describe(cluster, *resource_type, resource, Scope::Keys(&keys)).await?;

        let mut reverted = Vec::new();
        // `before` and `after` are the values around the act, and `None` means not set.
        for (key, (before, after)) in values {
            let present = described
                .iter()
                .find(|config| config.name == *key && config.config_source == config_source)
                .and_then(|config| config.value.as_ref());
            if present == after.as_ref() {
                self.lines.push(format!("Set {key} back to {}.", value(before.as_ref())));
                // Warn if the earlier value is the stricter one, and so deletes records itself.
                self.doubts.extend(deletes_more(cluster, limits, config_source, key).await);
                reverted.push((key, before.as_ref()));
            } else if present != before.as_ref() {
                self.lines
                    .push(format!("Leave {key} at {}: it has changed since.", value(present)));
            }
        }

        if !reverted.is_empty() {
            self.settings = Some(settings::change(*resource_type, resource, reverted));
        }
        Ok(())
    }

    /// Plans to commit the offsets that a group has lost, except those whose topic was deleted.
    async fn plan_offsets(
        &mut self,
        cluster: &mut Cluster,
        lost: &LostOffsets,
    ) -> Result<(), ClientError> {
        let group = &lost.group;
        let mut to_commit = Vec::new();
        let committed_offsets = offsets::committed(cluster, group, None).await?;
        let partitions = Vec::from_iter(lost.positions.iter().map(topic_partition));
        let metadata = topics::refresh(cluster, &partitions).await?;

        for (position, partition) in lost.positions.iter().zip(&partitions) {
            let topic = metadata.iter().find(|topic| {
                topic.name.as_ref() == Some(&partition.topic) && topic.error_code == 0
            });
            // A topic with the same name but another id was deleted and created again.
            let is_deleted = topic.is_none_or(|topic| {
                !position.topic_id.is_zero() && topic.topic_id != position.topic_id
            });

            let current = committed_offsets.get(partition).map(|committed| committed.offset);
            if is_deleted {
                self.doubts.push(format!(
                    "the offset for {partition} does not return: its topic was deleted"
                ));
            } else if current != Some(position.offset) {
                let from = current.map_or_else(|| "none".to_owned(), |offset| offset.to_string());
                self.lines.push(format!(
                    "Move group {group} in {partition} from {from} to {}.",
                    position.offset
                ));
                // `after` is the offset that the act itself has left, if any.
                let has_moved = current.is_some() && current != position.after;
                if has_moved {
                    self.doubts
                        .push(format!("the group has committed {from} for {partition} since"));
                }
                to_commit.push(position.clone());
            }
        }

        if !to_commit.is_empty() {
            self.offsets = Some((group.clone(), to_commit));
        }
        Ok(())
    }

    /// Carries the plan out. Success means that the cluster has shown the result. Returns the steps that were not in
    /// the plan, because a setting went on deleting, or a namesake had to move.
    pub fn execute<'a>(&'a self, cluster: &'a mut Cluster) -> Pending<'a, Vec<String>> {
        Box::pin(self.carry_out(cluster))
    }

    /// Carries out plans that each bring back a deleted topic of another name. Returns for each
    /// what [`Self::execute`] would. A survey reads all that the brokers keep, so one checks them all.
    pub fn execute_together<'a>(
        cluster: &'a mut Cluster,
        plans: &'a [&'a Self],
    ) -> Pending<'a, Vec<Result<Vec<String>, ClientError>>> {
        Box::pin(async move {
            let mut first_rounds = Vec::new();
            for plan in plans {
                first_rounds.push(plan.execute_topics(cluster).await);
            }

            // Without this survey, each plan takes its own.
            let survey = Survey::take(cluster, None).await.ok();
            let entries = survey.as_ref().map(Survey::entries).unwrap_or_default();
            let mut results = Vec::new();
            for (plan, first_round) in plans.iter().zip(first_rounds) {
                let entry = entries.iter().find(|entry| entry.id == plan.id);
                results.push(match first_round {
                    Ok(()) => plan.finish(cluster, survey.as_ref().zip(entry)).await,
                    Err(error) => Err(error),
                });
            }
            Ok(results)
        })
    }

    /// Does what is left after the first round. `seen` is a survey from after that round, with this
    /// plan's act in it.
    async fn finish(
        &self,
        cluster: &mut Cluster,
        seen: Option<(&Survey, &Entry)>,
    ) -> Result<Vec<String>, ClientError> {
        if self.topics.iter().all(|topic| topic.request.is_none()) {
            return Ok(Vec::new());
        }
        let planned = match seen {
            Some((survey, entry)) => {
                Self::for_entry(cluster, survey, entry, &self.names).await.ok()
            }
            None => None,
        };
        // A failure or a new doubt may come from the survey's age, so only a fresh survey counts.
        let is_accepted = |plan: &Self| plan.doubts.iter().all(|doubt| self.doubts.contains(doubt));
        let newer_plan = match planned.filter(is_accepted) {
            Some(plan) => plan,
            None => self.replan(cluster).await?.ok_or_else(no_longer_listed)?,
        };
        self.restore_topics(cluster, Some(newer_plan)).await
    }

    /// Returns the tagged fields that mark a request as a step of this undo, so that the brokers do
    /// not list it as another mistake.
    fn signature(&self) -> UnknownTags {
        let mut tags = UnknownTags::default();
        tags.push(tag::UNDOES, self.id.as_bytes());
        tags
    }

    /// Restores the settings, the ACLs and the offsets, and then the records. Returns the
    /// descriptions of any steps that turned out to be needed besides those in the plan.
    ///
    /// Changing settings or offsets can be an act itself. So these requests carry a `signature`:
    /// tagged fields that mark them as steps of this undo, and not as another mistake.
    async fn carry_out(&self, cluster: &mut Cluster) -> Result<Vec<String>, ClientError> {
        if let Some(change) = &self.settings {
            let mut request = settings::alter_request(vec![change.clone()]);
            request.unknown_tags = self.signature();
            settings::ask(cluster, change.resource_type, &change.resource_name, &request)
                .await?
                .checked()?;
        }

        if !self.acls.is_empty() {
            cluster.call(&acls::create_request(self.acls.iter().cloned())).await?;
        }

        if let Some((group, positions)) = &self.offsets {
            // A coordinator refuses a commit from outside a group that has members.
            commit(cluster, group, positions, self.signature()).await.map_err(
                |error| match error.code() {
                    Some(ErrorCode::UnknownMemberId) => {
                        refusal(format!("group {group} has members: stop them first"))
                    }
                    _ => error,
                },
            )?;
        }

        // Until it was set back, a limit may have deleted more records than this plan knows of.
        // So plan again in that case.
        let newer_plan = if self.settings.is_some() { self.replan(cluster).await? } else { None };
        self.restore_topics(cluster, newer_plan).await
    }

    /// One round of restoring the plan's topics.
    async fn execute_topics(&self, cluster: &mut Cluster) -> Result<(), ClientError> {
        for topic in &self.topics {
            match topic.execute(cluster).await {
                // Another command has been faster. The next plan finishes its work.
                Err(error) if error.code() == Some(ErrorCode::TopicAlreadyExists) => break,
                executed => executed?,
            }
        }
        Ok(())
    }

    /// Restores the plan's topics, and returns the steps that turned out to be needed besides those
    /// in the plan.
    ///
    /// Restoring a topic can leave more to do: if another topic had taken its name, that topic's
    /// records must return under another name next. So each round ends by planning again, until a
    /// plan has no topic left to create. Without a `newer_plan`, the first round uses this one.
    async fn restore_topics(
        &self,
        cluster: &mut Cluster,
        mut newer_plan: Option<Self>,
    ) -> Result<Vec<String>, ClientError> {
        let mut extra_steps = Vec::new();
        for _ in 0..ROUNDS_MAX {
            let plan = newer_plan.as_ref().unwrap_or(self);
            plan.execute_topics(cluster).await?;
            // A plan that has no topic to create only checks the result, and so is the last.
            if plan.topics.iter().all(|topic| topic.request.is_none()) {
                return Ok(extra_steps);
            }

            // Collect the steps of a newer plan that the user has not been told of.
            let new_steps: Vec<_> = plan
                .lines
                .iter()
                .filter(|line| !self.lines.contains(line) && !extra_steps.contains(*line))
                .cloned()
                .collect();
            extra_steps.extend(new_steps);
            newer_plan = Some(self.replan(cluster).await?.ok_or_else(no_longer_listed)?);
        }
        Err(refusal("others keep changing these topics: run the command again"))
    }

    /// Plans what is left to do. Returns `None` if the act is no longer listed. Fails if the new
    /// plan has a doubt that the user has not accepted.
    async fn replan(&self, cluster: &mut Cluster) -> Result<Option<Self>, ClientError> {
        let planned = cluster.retry(async |cluster| {
            let survey = Survey::take(cluster, None).await?;
            let Some(entry) = survey.entries().into_iter().find(|entry| entry.id == self.id) else {
                return Ok(None);
            };
            Self::for_entry(cluster, &survey, &entry, &self.names).await.map(Some)
        });
        let plan = planned.await?;
        match plan.iter().flat_map(|plan| &plan.doubts).find(|doubt| !self.doubts.contains(doubt)) {
            Some(doubt) => {
                Err(refusal(format!("a part is done, but {doubt}: run the command again")))
            }
            None => Ok(plan),
        }
    }
}

fn no_longer_listed() -> ClientError {
    refusal(
        "the act is no longer in the list of `vltava undo`, so its undo is not proved: check the \
         restored topics",
    )
}

/// Returns a warning if the earlier value of the limit `key` is lower than the present one, so that
/// setting it back deletes records. `config_source` is the level at which the limit was changed.
/// Returns `None` also if the values cannot be read or compared.
async fn deletes_more(
    cluster: &mut Cluster,
    limits: &Limits,
    config_source: i8,
    key: &str,
) -> Option<String> {
    let (before, after) = limits.values.get(key)?;
    // The empty name means all brokers. Their defaults show only in the description of a broker.
    let any_broker = cluster.nodes().next()?.id.to_string();
    let resource = if limits.resource.is_empty() { &any_broker } else { &limits.resource };
    let described =
        settings::describe(cluster, limits.resource_type, resource, Scope::Synonyms).await.ok()?;
    let synonyms = &described.iter().find(|config| config.name == key)?.synonyms;

    // Where the limit is not set at this level, it is inherited from the next more general level.
    // Kafka numbers the config sources from the most specific to the most general.
    let mut inherited = synonyms
        .iter()
        .filter(|synonym| synonym.source > config_source)
        .find_map(|synonym| parse_limit(&synonym.name, synonym.value.as_ref()?));
    // As in Kafka, the synonyms leave out a retention that the brokers have only in other units.
    if inherited.is_none() && key.ends_with("retention.ms") {
        let keys = ["log.retention.minutes", "log.retention.hours"];
        let values = settings::values(cluster, settings::BROKER, &any_broker, &keys)
            .await
            .unwrap_or_default();
        inherited = keys.iter().find_map(|key| parse_limit(key, values.get(*key)?.as_ref()?));
    }

    let [before, after] = [before, after].map(|value| match value {
        Some(text) => parse_limit(key, text),
        None => inherited,
    });
    if before? >= after? {
        return None;
    }
    Some(format!("the earlier {key} is lower than the present one, and will delete records"))
}

/// Parses the value of the setting `name`, with hours and minutes converted to milliseconds. A
/// negative value means no limit, and gives `u64::MAX`.
fn parse_limit(name: &str, text: &str) -> Option<u64> {
    let unit_ms = match name.rsplit('.').next() {
        Some("hours") => 3_600_000,
        Some("minutes") => 60_000,
        _ => 1,
    };
    let value = text.trim().parse::<i64>().ok()?;
    Some(u64::try_from(value).map_or(u64::MAX, |value| value.saturating_mul(unit_ms)))
}

fn topic_partition(position: &Position) -> TopicPartition {
    TopicPartition::new(&position.topic, position.partition)
}

/// Commits `positions` for `group`, with `tags` in the request.
pub(super) async fn commit(
    cluster: &mut Cluster,
    group: &str,
    positions: &[Position],
    tags: UnknownTags,
) -> Result<(), ClientError> {
    let offsets = positions
        .iter()
        .map(|position| (topic_partition(position), (position.offset, position.leader_epoch)))
        .collect_map();
    let metadata = positions
        .iter()
        .map(|position| (topic_partition(position), position.metadata.clone()))
        .collect_map();
    let committer = Committer::default();
    cluster
        .retry(async |cluster| {
            offsets::commit_once(cluster, group, &committer, (&offsets, &metadata), tags.clone())
                .await
        })
        .await
}
