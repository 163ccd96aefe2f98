//! Plans the undoing of one act, carries the plan out, and checks the result.

use super::acts::{Entry, Kind, value};
use super::restore::Restore;
use super::{Pending, Survey, counted, reason, refusal};
use crate::admin::settings::{self, Scope};
use crate::admin::{acls, topics};
use crate::offsets::{self, Committer};
use crate::{ClientError, Cluster};
use vltava_protocol::acl::Acl;
use vltava_protocol::collect::CollectMap;
use vltava_protocol::error::ErrorCode;
use vltava_protocol::extensions::tag;
use vltava_protocol::types::TopicPartition;
use vltava_protocol::undo::{Limits, LostOffsets, Position};
use vltava_protocol::wire::codec::UnknownTags;
use vltava_protocol::wire::messages::incremental_alter_configs::AlterConfigsResource;

/// The steps that undo one act.
#[derive(Debug, Default)]
pub struct Plan {
    /// The steps in words.
    pub lines: Vec<String>,
    /// The reasons why the result may be incomplete or unwanted. A person must accept them.
    pub doubts: Vec<String>,
    /// The id of the act, and the name under which its records return.
    asked: (String, Option<String>),
    settings: Option<AlterConfigsResource>,
    acls: Vec<Acl>,
    offsets: Option<(String, Vec<Position>)>,
    pub(super) topics: Vec<Restore>,
}

impl Plan {
    /// The plan for an act. Its records return under `name`, if that is given. Changes nothing.
    pub fn of<'a>(
        cluster: &'a mut Cluster,
        survey: &'a Survey,
        entry: &'a Entry,
        name: Option<&'a str>,
    ) -> Pending<'a, Self> {
        Box::pin(Self::make(cluster, survey, entry, name))
    }

    async fn make(
        cluster: &mut Cluster,
        survey: &Survey,
        entry: &Entry,
        name: Option<&str>,
    ) -> Result<Self, ClientError> {
        let mut plan =
            Self { asked: (entry.id.clone(), name.map(str::to_owned)), ..Self::default() };
        match (&entry.kind, name) {
            (Kind::Topic(lost) | Kind::Records(lost), _) => {
                plan.restore(cluster, survey, lost, name).await?
            }
            (Kind::Limits(limits, lost), _) if lost.len() == 1 || name.is_none() => {
                plan.revert(cluster, limits).await?;
                for lost in lost {
                    // The setting can be taken back all the same.
                    if let Err(error) = plan.restore(cluster, survey, lost, name).await {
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
                plan.lines.extend(
                    (!plan.acls.is_empty())
                        .then(|| format!("Create {} again.", counted(plan.acls.len(), "ACL"))),
                );
            }
            (Kind::Offsets(lost), None) => plan.recommit(cluster, lost).await?,
            _ => {
                return Err(refusal(
                    "only an act that has hit the records of one topic takes another name",
                ));
            }
        }
        if !plan.topics.is_empty() {
            plan.doubts.extend(
                survey
                    .gaps
                    .iter()
                    .map(|gap| format!("{gap}: it may have records, or offsets of groups")),
            );
        }
        Ok(plan)
    }

    /// The ACLs that the plan creates.
    pub fn acls(&self) -> &[Acl] {
        &self.acls
    }

    async fn revert(&mut self, cluster: &mut Cluster, limits: &Limits) -> Result<(), ClientError> {
        let Limits { resource_type, resource, values } = limits;
        let keys = Vec::from_iter(values.keys().map(String::as_str));
        // The protocol's numbers for a value of the topic, of all brokers, and of one.
        let own = match (*resource_type, resource.is_empty()) {
            (settings::TOPIC, _) => 1,
            (_, true) => 3,
            (_, false) => 2,
        };
        let described =
            settings::describe(cluster, *resource_type, resource, Scope::Keys(&keys)).await?;
        let mut back = Vec::new();
        for (key, (before, after)) in values {
            let present = described.iter().find(|it| it.name == *key && it.config_source == own);
            let present = present.and_then(|it| it.value.as_ref());
            if present == after.as_ref() {
                self.lines.push(format!("Set {key} back to {}.", value(before.as_ref())));
                back.push((key, before.as_ref()));
            } else if present != before.as_ref() {
                self.lines
                    .push(format!("Leave {key} at {}: it has changed since.", value(present)));
            }
        }
        self.settings =
            (!back.is_empty()).then(|| settings::change(*resource_type, resource, back));
        Ok(())
    }

    async fn recommit(
        &mut self,
        cluster: &mut Cluster,
        lost: &LostOffsets,
    ) -> Result<(), ClientError> {
        let (group, mut back) = (&lost.group, Vec::new());
        let present = offsets::committed(cluster, group, None).await?;
        let places = Vec::from_iter(lost.positions.iter().map(place));
        let known = topics::refresh(cluster, &places).await?;
        for (position, at) in lost.positions.iter().zip(&places) {
            let topic =
                known.iter().find(|it| it.name.as_ref() == Some(&at.topic) && it.error_code == 0);
            let now = present.get(at).map(|it| it.offset);
            if topic
                .is_none_or(|it| !position.topic_id.is_zero() && it.topic_id != position.topic_id)
            {
                self.doubts
                    .push(format!("the offset for {at} does not return: its topic was deleted"));
            } else if now != Some(position.offset) {
                let from = now.map_or_else(|| "none".to_owned(), |offset| offset.to_string());
                self.lines.push(format!(
                    "Move group {group} in {at} from {from} to {}.",
                    position.offset
                ));
                let has_moved = now.is_some() && now != position.after;
                self.doubts.extend(
                    has_moved.then(|| format!("the group has committed {from} for {at} since")),
                );
                back.push(position.clone());
            }
        }
        self.offsets = (!back.is_empty()).then(|| (group.clone(), back));
        Ok(())
    }

    /// Carries the plan out. Success means that the cluster has shown the result. Returns the steps that have
    /// changed because a setting went on deleting.
    pub fn execute<'a>(&'a self, cluster: &'a mut Cluster) -> Pending<'a, Vec<String>> {
        Box::pin(self.carry_out(cluster))
    }

    async fn carry_out(&self, cluster: &mut Cluster) -> Result<Vec<String>, ClientError> {
        let mut later = None;
        if let Some(change) = &self.settings {
            settings::alter(cluster, change.clone()).await?;
            later = self.again(cluster).await?;
        }
        if !self.acls.is_empty() {
            cluster.call(&acls::create_request(self.acls.iter().cloned())).await?;
        }
        if let Some((group, positions)) = &self.offsets {
            commit(cluster, group, positions, Commit::Ordinary).await.map_err(
                |error| match error.code() {
                    Some(ErrorCode::UnknownMemberId) => {
                        refusal(format!("group {group} has members: stop them first"))
                    }
                    _ => error,
                },
            )?;
        }
        let last = later.as_ref().unwrap_or(self);
        for topic in &last.topics {
            topic.execute(cluster).await?;
        }
        Ok(last.lines.iter().filter(|line| !self.lines.contains(line)).cloned().collect())
    }

    /// The plan once the setting is back: until then, it may have deleted more.
    async fn again(&self, cluster: &mut Cluster) -> Result<Option<Self>, ClientError> {
        let ((id, name), survey) = (&self.asked, Survey::take(cluster, None).await?);
        let Some(entry) = survey.entries().into_iter().find(|it| it.id == *id) else {
            return Ok(None);
        };
        let plan = Self::of(cluster, &survey, &entry, name.as_deref()).await?;
        match plan.doubts.iter().find(|doubt| !self.doubts.contains(doubt)) {
            Some(doubt) => Err(refusal(format!("the setting is back, but {doubt}: try again"))),
            None => Ok(Some(plan)),
        }
    }
}

fn place(position: &Position) -> TopicPartition {
    TopicPartition::new(&position.topic, position.partition)
}

/// The kind of a commit.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Commit {
    Ordinary,
    /// For a restored topic, whatever the group's members. It replaces no offset that was committed for that topic.
    Missing,
    /// The same before the topic exists, which only our coordinators accept.
    Ahead,
}

pub(super) async fn commit(
    cluster: &mut Cluster,
    group: &str,
    all: &[Position],
    kind: Commit,
) -> Result<(), ClientError> {
    let offsets = all.iter().map(|it| (place(it), (it.offset, it.leader_epoch))).collect_map();
    let metadata = all.iter().map(|it| (place(it), it.metadata.clone())).collect_map();
    let (committer, mut tags) = (Committer::default(), UnknownTags::default());
    if kind != Commit::Ordinary {
        tags.push(tag::UNDO, &[]);
    }
    let once = async |cluster: &mut Cluster| match offsets::commit_once(
        cluster,
        group,
        &committer,
        (&offsets, &metadata),
        tags.clone(),
    )
    .await
    {
        Err(error)
            if kind == Commit::Ahead
                && error.code() == Some(ErrorCode::UnknownTopicOrPartition) =>
        {
            Ok(())
        }
        done => done,
    };
    cluster.retry(once).await
}
