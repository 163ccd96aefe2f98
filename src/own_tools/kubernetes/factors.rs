//! Gives the topics of the plan, and the brokers' own, the number of replicas that a new installation would.
//!
//! A topic loses replicas only if the values state their number, or if the chart has added them.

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

/// The wanted numbers of replicas.
pub(super) struct Factors {
    /// For each topic: its wanted replication factor, and a range `(low, high)`. A partition with
    /// more than `low` and at most `high` replicas is lowered to `low`.
    topics: BTreeMap<String, (usize, (usize, usize))>,
    /// The brokers of the plan.
    brokers: Ids,
}

impl Factors {
    /// Works out the factor of the brokers' own topics and of each topic in the plan. Without a
    /// stated number, a topic gets the configured default, and loses only the replicas that
    /// `record` says the chart has added.
    pub(super) fn new(plan: &Plan, record: &Record) -> Self {
        let brokers = plan.broker_ids();
        let default_factor = |topic: &str, known: &Known, prefix: &str| {
            let factor =
                known.number(&format!("{prefix}.replication.factor"))?.min(brokers.len()).max(1);
            let (from, to) = record.raised.get(topic).copied().unwrap_or_default();
            Some((topic.to_owned(), (factor, (from.max(factor), to))))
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

        let controllers = Known::for_controllers(plan);
        topics.extend(plan.topics.iter().filter_map(|topic| {
            match topic.replicas.map(usize::try_from) {
                Some(Ok(factor @ 1..)) => {
                    Some((topic.name.clone(), (factor, (factor, usize::MAX))))
                }
                _ => default_factor(&topic.name, controllers.as_ref()?, "default"),
            }
        }));
        Self { topics, brokers }
    }

    /// Returns new replicas for the partitions that have too many. Replicas that are out of sync are
    /// dropped first, then those on brokers that leave, then those in the most crowded rack.
    pub(super) fn lowered(&self, layout: &Layout) -> Assignment {
        let mut targets = Assignment::new();
        for (place, partition) in &layout.partitions {
            let Some((_, (low, high))) = self.topics.get(&place.topic) else { continue };
            let mut replicas = partition.replicas.clone();
            while (low + 1..=*high).contains(&replicas.len()) {
                let surplus = replicas.iter().copied().max_by_key(|id| {
                    (
                        !partition.in_sync.contains(id),
                        !self.brokers.contains(id),
                        in_rack(layout, &replicas, *id),
                    )
                });
                replicas.retain(|id| Some(*id) != surplus);
                targets.insert(place.clone(), replicas.clone());
            }
        }

        // Without a leader nobody knows which replica has all records.
        targets.retain(|place, _| {
            layout.partitions.get(place).is_some_and(|partition| partition.leader.is_some())
        });
        targets
    }

    /// Returns new replicas for the partitions that have too few.
    pub(super) fn raised(&self, layout: &Layout) -> Result<Assignment, Failure> {
        let factor = |topic: &str| self.topics.get(topic).map(|(factor, _)| *factor);
        factors::raised(layout, self.brokers.iter().copied(), factor).map_err(Failure::new)
    }
}

/// Adds and removes replicas until each topic has its wanted factor.
pub(super) async fn apply(job: &Job, cluster: &mut Cluster) -> Result<(), Failure> {
    let factors = Factors::new(&job.plan, &job.record());
    let layout = until(job.timeout(), async || moves::final_layout(cluster).await).await?;
    let is_done = factors.lowered(&layout).is_empty()
        && factors.raised(&layout).is_ok_and(|targets| targets.is_empty());
    if !is_done {
        evicting::await_replaced(job).await?;
        let (layout, mut targets) = until(job.timeout(), async || {
            let layout = moves::idle_layout(job, cluster).await?;
            factors.raised(&layout).map(|targets| (layout, targets))
        })
        .await?;

        job.note(|record| {
            for (place, replicas) in &targets {
                let from = layout
                    .partitions
                    .get(place)
                    .map_or(replicas.len(), |partition| partition.replicas.len());
                let (_, to) = record.raised.entry(place.topic.clone()).or_insert((from, from));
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

    let known = Known::for_brokers(&job.plan);
    let raised = job.record().raised;
    let layout = until(job.timeout(), async || Ok(look::layout(cluster).await?)).await?;
    let max_replicas = |topic: &str| {
        let partitions = layout.partitions.iter().filter(|(place, _)| place.topic == topic);
        partitions.map(|(_, partition)| partition.replicas.len()).max()
    };
    // The internal topics got their own `min.insync.replicas` from the brokers' files when they were
    // created, so it must follow a raised factor.
    for (topic, prefix) in INTERNAL
        .into_iter()
        .filter(|(topic, _)| raised.contains_key(*topic) && max_replicas(topic).is_some())
    {
        let value = known.as_ref().and_then(|known| known.number(&format!("{prefix}.min.isr")));
        topics::alter(
            cluster,
            topic,
            value.map(|value| (MIN_IN_SYNC.to_owned(), Some(value.to_string()))),
        )
        .await?;
    }
    job.note(|record| record.raised.retain(|topic, (from, _)| max_replicas(topic) > Some(*from)))
        .await
}
