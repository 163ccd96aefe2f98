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
    /// A partition with more than `lower_to` and at most `lower_from` replicas is lowered to `lower_to`.
    lower_to: usize,
    lower_from: usize,
}

/// The wanted numbers of replicas.
pub(super) struct Factors {
    topics: BTreeMap<String, Factor>,
    /// The brokers of the plan.
    brokers: Ids,
}

impl Factors {
    /// Works out the replication factor of the brokers' own topics and of each topic in the plan.
    /// Without a stated number, a topic gets the configured default, and loses only the replicas
    /// that `record` says the chart has added.
    ///
    /// A `Factor` has two rules. A partition with fewer than `wanted` replicas is raised to that.
    /// One with more than `lower_to` and at most `lower_from` replicas is lowered to `lower_to`.
    pub(super) fn new(plan: &Plan, record: &Record) -> Self {
        let brokers = plan.broker_ids();
        // Reads the default factor from the setting `PREFIX.replication.factor`, and caps it at the
        // number of brokers. `Known` is the nodes' configuration, as far as a Job can know it.
        let default_factor = |topic: &str, known: &Known, prefix: &str| {
            let wanted =
                known.number(&format!("{prefix}.replication.factor"))?.min(brokers.len()).max(1);
            // A topic that no Job has raised gets 0 for both, and so is never lowered.
            let (raised_from, raised_to) = record.raised.get(topic).copied().unwrap_or_default();
            let factor =
                Factor { wanted, lower_to: raised_from.max(wanted), lower_from: raised_to };
            Some((topic.to_owned(), factor))
        };

        let mut topics = BTreeMap::new();
        if let Some(known) = Known::for_brokers(plan) {
            if known.config.schema_registry_listener().is_some() {
                let topic = known.config.schema_registry_topic();
                topics.extend(default_factor(topic, &known, "schema.registry.topic"));
            }
            for (topic, prefix) in INTERNAL {
                topics.extend(default_factor(topic, &known, prefix));
            }
        }

        // The controllers create the other topics, so their default counts for these.
        let controllers = Known::for_controllers(plan);
        for topic in &plan.topics {
            if let Some(Ok(wanted @ 1..)) = topic.replicas.map(usize::try_from) {
                // The values state the number, so any partition with more replicas is lowered.
                let factor = Factor { wanted, lower_to: wanted, lower_from: usize::MAX };
                topics.insert(topic.name.clone(), factor);
            } else if let Some(known) = &controllers {
                topics.extend(default_factor(&topic.name, known, "default"));
            }
        }
        Self { topics, brokers }
    }

    /// Returns new replicas for the partitions that have too many. Replicas that are out of sync are
    /// dropped first, then those on brokers that leave, then those in the most crowded rack.
    pub(super) fn lowered(&self, layout: &Layout) -> Assignment {
        let mut targets = Assignment::new();
        for (name, partition) in &layout.partitions {
            let Some(factor) = self.topics.get(&name.topic) else { continue };
            let mut replicas = partition.replicas.clone();
            while factor.lower_to < replicas.len() && replicas.len() <= factor.lower_from {
                let surplus = replicas.iter().copied().max_by_key(|id| {
                    (
                        !partition.in_sync.contains(id),
                        !self.brokers.contains(id),
                        in_rack(layout, &replicas, *id),
                    )
                });
                replicas.retain(|id| Some(*id) != surplus);
                targets.insert(name.clone(), replicas.clone());
            }
        }

        // Without a leader nobody knows which replica has all records.
        targets.retain(|name, _| {
            layout.partitions.get(name).is_some_and(|partition| partition.leader.is_some())
        });
        targets
    }

    /// Returns new replicas for the partitions that have too few.
    pub(super) fn raised(&self, layout: &Layout) -> Result<Assignment, Failure> {
        factors::raise_factors(layout, self.brokers.iter().copied(), |topic: &str| {
            self.topics.get(topic).map(|factor| factor.wanted)
        })
        .map_err(Failure::new)
    }
}

/// Adds and removes replicas until each topic has its wanted factor.
pub(super) async fn apply(job: &Job, cluster: &mut Cluster) -> Result<(), Failure> {
    let factors = Factors::new(&job.plan, &job.record());
    // Judge by the layout that there will be when the present moves have ended. `lowered` and
    // `raised` return the new replicas of the partitions that have too many, or too few.
    let layout = until(job.timeout(), async || moves::final_layout(cluster).await).await?;
    let is_done = factors.lowered(&layout).is_empty()
        && factors.raised(&layout).is_ok_and(|targets| targets.is_empty());
    if !is_done {
        // Let the pods restart first, and wait until no partition moves.
        evicting::await_replaced(job).await?;
        let (layout, mut targets) = until(job.timeout(), async || {
            let layout = moves::idle_layout(job, cluster).await?;
            factors.raised(&layout).map(|targets| (layout, targets))
        })
        .await?;

        // Record the counts before and after, so that a later Job can take back what this one adds.
        job.note(|record| {
            for (name, replicas) in &targets {
                let from = layout
                    .partitions
                    .get(name)
                    .map_or(replicas.len(), |partition| partition.replicas.len());
                let (_, to) = record.raised.entry(name.topic.clone()).or_insert((from, from));
                *to = replicas.len().max(*to);
            }
        })
        .await?;
        targets.extend(factors.lowered(&layout));
        say(&format!(
            "changing the number of replicas of {}\n",
            counted(targets.len(), "partition")
        ));
        moves::carry_out(job, cluster, &layout, &targets).await?;
    }

    adjust_min_in_sync(job, cluster).await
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
