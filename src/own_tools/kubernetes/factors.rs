//! Gives the topics of the plan, and the brokers' own, the number of replicas that a new installation would.
//!
//! A topic loses replicas only if the values state their number, or if the chart has added them.
//!
//! This runs in the Helm chart's Jobs around an upgrade. The *plan* is the state that the chart's
//! values ask for, and the *record* is what earlier Jobs have noted of their changes.

use std::collections::BTreeMap;

use super::configs::Known;
use super::plan::{Ids, Plan};
use super::record::Record;
use super::topics::{self, MIN_IN_SYNC};
use super::{Job, evicting, moves, until};
use crate::brokers::look;
use crate::command::{Failure, counted};
use vltava_client::Cluster;
use vltava_planner::factors::{self, in_rack};
use vltava_planner::layout::{Assignment, Layout};
use vltava_protocol::types::{OFFSETS_TOPIC, SHARE_TOPIC, TRANSACTION_TOPIC};
use vltava_tools::say;

/// The brokers' own topics, with the beginning of the names of their settings.
const INTERNAL: [(&str, &str); 3] = [
    (OFFSETS_TOPIC, "offsets.topic"),
    (TRANSACTION_TOPIC, "transaction.state.log"),
    (SHARE_TOPIC, "share.coordinator.state.topic"),
];

/// The wanted number of replicas of one topic.
struct Factor {
    /// A partition with fewer replicas is raised to this number.
    wanted: usize,
    /// When a partition loses replicas. With `None` it never does.
    lowering: Option<Lowering>,
}

/// The rule by which the partitions of a topic lose replicas.
struct Lowering {
    /// The number of replicas that a lowered partition keeps.
    target: usize,
    /// A partition with more replicas than this is left alone, because no Job has added those.
    ceiling: usize,
}

impl Factor {
    /// The factor of a topic whose number of replicas the values state. Any surplus is removed.
    fn stated(wanted: usize) -> Self {
        Self { wanted, lowering: Some(Lowering { target: wanted, ceiling: usize::MAX }) }
    }

    /// The factor of a `topic` that follows a default of the nodes. It loses only the replicas that
    /// `record` says a Job has added.
    fn by_default(topic: &str, wanted: usize, record: &Record) -> Self {
        let lowering = record.raised.get(topic).map(|&(before_raising, after_raising)| Lowering {
            target: before_raising.max(wanted),
            ceiling: after_raising,
        });
        Self { wanted, lowering }
    }
}

/// The wanted numbers of replicas.
pub(super) struct Factors {
    topics: BTreeMap<String, Factor>,
    /// The brokers that stay or join.
    planned_brokers: Ids,
}

impl Factors {
    /// Works out the replication factor of the brokers' own topics and of each topic in the plan.
    /// Without a stated number, a topic gets the configured default. It is left out if the Job cannot
    /// know that default.
    pub(super) fn new(plan: &Plan, record: &Record) -> Self {
        let mut factors = Self { topics: BTreeMap::new(), planned_brokers: plan.broker_ids() };
        if let Some(brokers) = Known::for_brokers(plan) {
            if brokers.config.schema_registry_listener().is_some() {
                let topic = brokers.config.schema_registry_topic();
                factors.add_by_default(topic, &brokers, "schema.registry.topic", record);
            }
            for (topic, prefix) in INTERNAL {
                factors.add_by_default(topic, &brokers, prefix, record);
            }
        }

        // The controllers create the other topics, so their default counts for these.
        let controllers = Known::for_controllers(plan);
        for topic in &plan.topics {
            if let Some(Ok(wanted @ 1..)) = topic.replicas.map(usize::try_from) {
                factors.topics.insert(topic.name.clone(), Factor::stated(wanted));
            } else if let Some(controllers) = &controllers {
                factors.add_by_default(&topic.name, controllers, "default", record);
            }
        }
        factors
    }

    /// Adds `topic` with the factor in the setting `PREFIX.replication.factor`, capped at the number
    /// of brokers. Adds nothing if only the nodes know that setting.
    fn add_by_default(&mut self, topic: &str, config: &Known, prefix: &str, record: &Record) {
        if let Some(default) = config.number(&format!("{prefix}.replication.factor")) {
            let wanted = default.min(self.planned_brokers.len()).max(1);
            self.topics.insert(topic.to_owned(), Factor::by_default(topic, wanted, record));
        }
    }

    /// Returns new replicas for the partitions that have too many. Replicas that are out of sync are
    /// dropped first, then those on brokers that leave, then those in the most crowded rack.
    pub(super) fn plan_lowering(&self, layout: &Layout) -> Assignment {
        let mut targets = Assignment::new();
        for (name, partition) in &layout.partitions {
            let Some(factor) = self.topics.get(&name.topic) else { continue };
            let Some(lowering) = &factor.lowering else { continue };
            // Replicas beyond those that a Job has added are somebody's deliberate choice.
            if partition.replicas.len() > lowering.ceiling {
                continue;
            }
            // Without a leader nobody knows which replica has all records.
            if partition.leader.is_none() {
                continue;
            }

            let mut replicas = partition.replicas.clone();
            while replicas.len() > lowering.target {
                let surplus = replicas.iter().copied().max_by_key(|id| {
                    let is_out_of_sync = !partition.in_sync.contains(id);
                    let is_leaving = !self.planned_brokers.contains(id);
                    let replicas_in_rack = in_rack(layout, &replicas, *id);
                    (is_out_of_sync, is_leaving, replicas_in_rack)
                });
                replicas.retain(|id| Some(*id) != surplus);
                targets.insert(name.clone(), replicas.clone());
            }
        }
        targets
    }

    /// Returns new replicas for the partitions that have too few. Fails if they cannot be placed.
    pub(super) fn plan_raising(&self, layout: &Layout) -> Result<Assignment, Failure> {
        factors::raise_factors(layout, self.planned_brokers.iter().copied(), |topic: &str| {
            self.topics.get(topic).map(|factor| factor.wanted)
        })
        .map_err(Failure::new)
    }
}

/// Adds and removes replicas until each topic has its wanted factor. Then adjusts
/// `min.insync.replicas` of the internal topics that have gained replicas.
pub(super) async fn apply(job: &Job, cluster: &mut Cluster) -> Result<(), Failure> {
    let factors = Factors::new(&job.plan, &job.record());
    let layout = until(job.timeout(), async || moves::final_layout(cluster).await).await?;
    let is_done = factors.plan_lowering(&layout).is_empty()
        && factors.plan_raising(&layout).is_ok_and(|targets| targets.is_empty());
    if !is_done {
        change_replica_counts(job, cluster, &factors).await?;
    }

    adjust_min_in_sync(job, cluster).await
}

/// Reassigns the partitions that have too few or too many replicas, once the outdated pods are
/// replaced and no other partition moves.
async fn change_replica_counts(
    job: &Job,
    cluster: &mut Cluster,
    factors: &Factors,
) -> Result<(), Failure> {
    evicting::await_replaced(job).await?;
    let (layout, mut targets) = until(job.timeout(), async || {
        let layout = moves::idle_layout(job, cluster).await?;
        let targets = factors.plan_raising(&layout)?;
        Ok((layout, targets))
    })
    .await?;
    job.note(|record| record_raising(record, &layout, &targets)).await?;

    targets.extend(factors.plan_lowering(&layout));
    say(&format!("changing the number of replicas of {}\n", counted(targets.len(), "partition")));
    moves::carry_out(job, cluster, &layout, &targets).await
}

/// Records each topic's number of replicas before and after it is raised to `targets`, so that a
/// later Job can take back what this one adds. An earlier Job's number for "before" stays.
fn record_raising(record: &mut Record, layout: &Layout, targets: &Assignment) {
    for (name, replicas) in targets {
        let partition = layout.partitions.get(name);
        let current = partition.map_or(replicas.len(), |partition| partition.replicas.len());
        let (_before, after) =
            record.raised.entry(name.topic.clone()).or_insert((current, current));
        *after = replicas.len().max(*after);
    }
}

/// Sets `min.insync.replicas` of the internal topics whose factor a Job has raised. Then removes from
/// the record each topic that no longer has more replicas than before it was raised.
async fn adjust_min_in_sync(job: &Job, cluster: &mut Cluster) -> Result<(), Failure> {
    let known = Known::for_brokers(&job.plan);
    let raised = job.record().raised;
    let layout = until(job.timeout(), async || Ok(look::layout(cluster).await?)).await?;

    // The internal topics got their own `min.insync.replicas` from the brokers' files when they were
    // created, so it must follow a raised factor.
    for (topic, prefix) in INTERNAL {
        if !raised.contains_key(topic) || max_replicas(&layout, topic).is_none() {
            continue;
        }
        let value = known.as_ref().and_then(|known| known.number(&format!("{prefix}.min.isr")));
        let change = value.map(|value| (MIN_IN_SYNC.to_owned(), Some(value.to_string())));
        topics::alter(cluster, topic, change).await?;
    }

    job.note(|record| {
        record.raised.retain(|topic, (from, _)| max_replicas(&layout, topic) > Some(*from));
    })
    .await
}

/// The most replicas that a partition of `topic` has, or `None` if the topic does not exist.
fn max_replicas(layout: &Layout, topic: &str) -> Option<usize> {
    let partitions = layout.partitions.iter().filter(|(name, _)| name.topic == topic);
    partitions.map(|(_, partition)| partition.replicas.len()).max()
}
