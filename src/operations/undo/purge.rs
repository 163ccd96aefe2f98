//! Has all brokers erase what was deleted from a topic, and proves that they have.

use std::collections::BTreeMap;
use std::time::Duration;

use super::{Survey, refusal};
use vltava_client::admin::settings::{self, BROKER};
use vltava_client::{ClientError, Cluster};
use vltava_protocol::types::{Offset, PartitionId};
use vltava_protocol::undo::{Change, ORDERS, Order, Topic};
use vltava_protocol::wire::messages::incremental_alter_configs::AlterableConfig;
use vltava_runtime::pause::Pause;

/// The longest wait for the brokers that answer.
const ERASED_WITHIN: Duration = Duration::from_secs(120);
/// The protocol's operations on a list.
const APPEND: i8 = 2;
const SUBTRACT: i8 = 3;

async fn change_orders(
    cluster: &mut Cluster,
    config_operation: i8,
    orders: String,
) -> Result<(), ClientError> {
    let operation = AlterableConfig {
        name: ORDERS.to_owned(),
        config_operation,
        value: Some(orders),
        ..Default::default()
    };
    settings::alter(cluster, settings::change_by(BROKER, "", [operation])).await
}

/// The replicas that have not heard of a deletion yet.
fn lagging(
    survey: &Survey,
    living: Option<&Topic>,
    starts: &BTreeMap<PartitionId, Offset>,
) -> Vec<String> {
    let all = survey
        .brokers
        .iter()
        .flat_map(|(broker, it)| it.starts.iter().map(move |start| (broker, start)));
    let late = all.filter(|(_, (id, partition, start))| {
        living.is_none_or(|living| living.id != *id)
            || starts.get(partition).is_some_and(|least| start < least)
    });
    late.map(|(broker, (_, partition, _))| {
        format!("broker {broker} has not deleted its records of partition {partition}")
    })
    .collect()
}

impl Survey {
    /// The reason why an Iceberg table may have records of the topic that was asked for.
    pub fn in_table(&self) -> Option<String> {
        self.brokers.values().find_map(|it| it.in_table.clone())
    }
}

/// The reasons why the brokers cannot prove that a topic's deleted records are gone.
fn beyond_reach(survey: &Survey, topic: &str) -> Vec<String> {
    let deleted = survey.newest().acts.values().filter_map(|act| match &act.change {
        Change::Topic(deleted) if deleted.name == topic => Some(deleted),
        _ => None,
    });
    let mut kinds = deleted.chain(survey.topic(topic)).filter_map(|it| it.obstacle.as_ref());
    let remote = kinds
        .find(|kind| kind.may_be_remote())
        .map(|kind| format!("{topic} is or was {kind}, and the object store may have its records"))
        .or_else(|| survey.brokers.values().find_map(|it| it.in_store.clone()));
    let others = survey
        .others
        .iter()
        .map(|id| format!("broker {id} runs Kafka or an earlier release, and cannot purge"));
    survey.gaps.iter().cloned().chain(others).chain(remote).chain(survey.in_table()).collect()
}

/// Erases for good all that was deleted from topics of this name. Returns the reasons why that is not proved; then the
/// order stays, and brokers obey it when they return.
pub async fn purge(cluster: &mut Cluster, topic: &str) -> Result<Vec<String>, ClientError> {
    if topic.is_empty() || topic.contains(['@', ',']) {
        return Err(refusal(format!("{topic:?} is not the name of a topic")));
    }
    let first = Survey::take(cluster, Some(topic)).await?;
    let living = first.newest().topics.iter().find(|it| it.name == topic);
    let mut starts = BTreeMap::new();
    for (id, partition, start) in first.brokers.values().flat_map(|it| &it.starts) {
        let least = starts.entry(*partition).or_insert(0);
        *least = if living.is_some_and(|it| it.id == *id) { *start.max(least) } else { *least };
    }
    let times =
        first.brokers.values().map(|it| it.now).chain(first.held().map(|(_, it)| it.note.since));
    let time = times.chain(first.newest().acts.values().map(|act| act.time)).max().unwrap_or(0);
    let order = format!("{topic}@{time}");
    change_orders(cluster, APPEND, order.clone()).await?;
    let mut pause = Pause::until(ERASED_WITHIN);
    loop {
        let survey = Survey::take(cluster, Some(topic)).await?;
        let unaware = survey.brokers.iter().filter(|(_, it)| !it.orders.contains(&order));
        let mut left = Vec::from_iter(
            unaware.map(|(id, _)| format!("broker {id} has not received the order")),
        );
        left.extend(survey.traces().into_iter().chain(lagging(&survey, living, &starts)));
        if !left.is_empty() && pause.again().await {
            continue;
        }
        left.extend(beyond_reach(&survey, topic));
        // A broker that cannot be asked needs the last order. One that cannot obey gains nothing from it.
        let stays = |text: &str| {
            text == order
                && !left.is_empty()
                && (!survey.gaps.is_empty() || !survey.traces().is_empty())
        };
        let is_over = |text: &&str| {
            Order::parse(text).is_some_and(|it| it.topic == topic && it.time <= time)
                && !stays(text)
        };
        let over = Vec::from_iter(
            first.newest().orders.iter().chain([&order]).map(String::as_str).filter(is_over),
        );
        if !over.is_empty() {
            change_orders(cluster, SUBTRACT, over.join(",")).await?;
        }
        return Ok(left);
    }
}
