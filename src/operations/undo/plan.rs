//! Plans the undoing of one act, carries the plan out, and checks the result.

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

/// A run brings a topic back, then its namesake, and then finds nothing left. One more is for a second command at once.
const ROUNDS_MAX: usize = 5;

/// The names that a person has chosen.
#[derive(Clone, Debug, Default)]
pub struct Names {
    /// The topic in which the records return.
    pub records: Option<String>,
    /// The topic to which those of a namesake move.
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
    settings: Option<AlterConfigsResource>,
    acls: Vec<Acl>,
    offsets: Option<(String, Vec<Position>)>,
    pub(super) topics: Vec<Restore>,
}

impl Plan {
    /// The plan for an act. Changes nothing.
    pub fn of<'a>(
        cluster: &'a mut Cluster,
        survey: &'a Survey,
        entry: &'a Entry,
        names: &'a Names,
    ) -> Pending<'a, Self> {
        Box::pin(Self::make(cluster, survey, entry, names))
    }

    async fn make(
        cluster: &mut Cluster,
        survey: &Survey,
        entry: &Entry,
        names: &Names,
    ) -> Result<Self, ClientError> {
        let mut plan = Self { id: entry.id.clone(), names: names.clone(), ..Self::default() };
        let name = names.records.as_deref();
        match (&entry.kind, name) {
            (Kind::Topic(lost) | Kind::Records(lost), _) => {
                plan.restore(cluster, survey, lost, names).await?
            }
            (Kind::Limits(limits, lost), _) if lost.len() == 1 || name.is_none() => {
                plan.revert(cluster, limits).await?;
                for lost in lost {
                    // The setting can be taken back all the same.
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
                plan.lines.extend(
                    (!plan.acls.is_empty())
                        .then(|| format!("Create {} again.", counted(plan.acls.len(), "ACL"))),
                );
            }
            (Kind::Offsets(_), None) if entry.is_undone => {}
            (Kind::Offsets(lost), None) => plan.recommit(cluster, lost).await?,
            _ => {
                return Err(refusal(
                    "only an act that has hit the records of one topic takes another name",
                ));
            }
        }
        if let Kind::Limits(limits, _) = &entry.kind
            && plan.topics.is_empty()
        {
            plan.doubts.extend(survey.gaps.iter().map(|gap| format!("{gap}: it may have records")));
            if limits.resource_type == settings::TOPIC {
                let unknown = survey.unknown_to_all(&limits.resource, entry.time).into_iter();
                plan.doubts.extend(unknown.map(|at| {
                    format!("no replica of {}-{at} has noted all that it has lost", limits.resource)
                }));
            }
        }
        let mut known = BTreeSet::new();
        plan.doubts.retain(|doubt| known.insert(doubt.clone()));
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
            let present = described
                .iter()
                .find(|it| it.name == *key && it.config_source == own)
                .and_then(|it| it.value.as_ref());
            if present == after.as_ref() {
                self.lines.push(format!("Set {key} back to {}.", value(before.as_ref())));
                self.doubts.extend(deletes_more(cluster, limits, own, key).await);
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
        let group = &lost.group;
        let mut back = Vec::new();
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

    /// Carries the plan out. Success means that the cluster has shown the result. Returns the steps that were not in
    /// the plan, because a setting went on deleting, or a namesake had to move.
    pub fn execute<'a>(&'a self, cluster: &'a mut Cluster) -> Pending<'a, Vec<String>> {
        Box::pin(self.carry_out(cluster))
    }

    /// The tagged fields by which a request is known as a step of this plan, and not as another mistake.
    fn signature(&self) -> UnknownTags {
        let mut tags = UnknownTags::default();
        tags.push(tag::UNDOES, self.id.as_bytes());
        tags
    }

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
            commit(cluster, group, positions, self.signature()).await.map_err(
                |error| match error.code() {
                    Some(ErrorCode::UnknownMemberId) => {
                        refusal(format!("group {group} has members: stop them first"))
                    }
                    _ => error,
                },
            )?;
        }
        // Until a setting is back, it may delete more.
        let mut later = if self.settings.is_some() { self.again(cluster).await? } else { None };
        let mut done = Vec::new();
        for _ in 0..ROUNDS_MAX {
            let plan = later.as_ref().unwrap_or(self);
            for topic in &plan.topics {
                match topic.execute(cluster).await {
                    // Another command has been faster. The next plan finishes its work.
                    Err(error) if error.code() == Some(ErrorCode::TopicAlreadyExists) => break,
                    executed => executed?,
                }
            }
            if plan.topics.iter().all(|topic| topic.request.is_none()) {
                return Ok(done);
            }
            let is_new = |line: &&String| !self.lines.contains(line) && !done.contains(*line);
            done.extend(Vec::from_iter(plan.lines.iter().filter(is_new).cloned()));
            later = self.again(cluster).await?;
            if later.is_none() {
                return Err(refusal("the act has left the list, so its undo is not proved"));
            }
        }
        Err(refusal("others keep changing these topics: run the command again"))
    }

    /// The plan for what is left to do; none if the act is no longer listed. Fails if it has new warnings.
    async fn again(&self, cluster: &mut Cluster) -> Result<Option<Self>, ClientError> {
        let planned = cluster.retry(async |cluster| {
            let survey = Survey::take(cluster, None).await?;
            let Some(entry) = survey.entries().into_iter().find(|it| it.id == self.id) else {
                return Ok(None);
            };
            Self::of(cluster, &survey, &entry, &self.names).await.map(Some)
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

/// The warning if the earlier value of a limit is lower than the present one. `own` is the source of that value.
async fn deletes_more(
    cluster: &mut Cluster,
    limits: &Limits,
    own: i8,
    key: &str,
) -> Option<String> {
    let (before, after) = limits.values.get(key)?;
    // Only a single broker describes the defaults of all.
    let any = cluster.nodes().next()?.id.to_string();
    let resource = if limits.resource.is_empty() { &any } else { &limits.resource };
    let described =
        settings::describe(cluster, limits.resource_type, resource, Scope::Synonyms).await.ok()?;
    let synonyms = &described.iter().find(|it| it.name == key)?.synonyms;
    let limit = |name: &str, text: &str| {
        let unit_ms = match name.rsplit('.').next() {
            Some("hours") => 3_600_000,
            Some("minutes") => 60_000,
            _ => 1,
        };
        Some(
            u64::try_from(text.trim().parse::<i64>().ok()?)
                .map_or(u64::MAX, |it| it.saturating_mul(unit_ms)),
        )
    };
    let default = synonyms
        .iter()
        .find_map(|it| limit(&it.name, it.value.as_ref().filter(|_| it.source > own)?));
    let [before, after] =
        [before, after].map(|text| text.as_ref().map_or(default, |text| limit(key, text)));
    (before? < after?).then(|| {
        format!("the earlier {key} is lower than the present one, and will delete records")
    })
}

fn place(position: &Position) -> TopicPartition {
    TopicPartition::new(&position.topic, position.partition)
}

pub(super) async fn commit(
    cluster: &mut Cluster,
    group: &str,
    all: &[Position],
    tags: UnknownTags,
) -> Result<(), ClientError> {
    let offsets = all.iter().map(|it| (place(it), (it.offset, it.leader_epoch))).collect_map();
    let metadata = all.iter().map(|it| (place(it), it.metadata.clone())).collect_map();
    let committer = Committer::default();
    let once = async |cluster: &mut Cluster| {
        offsets::commit_once(cluster, group, &committer, (&offsets, &metadata), tags.clone()).await
    };
    cluster.retry(once).await
}
