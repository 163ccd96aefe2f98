//! Has all brokers erase what was deleted from a topic, and proves that they have.
//!
//! Brokers keep deleted records for a while, so that `vltava undo` can restore them. A purge adds an
//! *order* of the form `TOPIC@TIME` to a cluster-wide setting, which tells them to erase what the
//! topic has lost up to that time. It then asks them for *traces*: places that still have such records.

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
/// The operations of IncrementalAlterConfigs on a setting that is a list.
const APPEND: i8 = 2;
const SUBTRACT: i8 = 3;

/// Appends `orders` to the cluster-wide list of purge orders, or subtracts them from it.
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

/// Returns a line for each replica that has not carried out a deletion yet.
///
/// `living` is the topic that has the name today, if any, and `starts` are the log start offsets
/// that its replicas must reach.
fn lagging(
    survey: &Survey,
    living: Option<&Topic>,
    starts: &BTreeMap<PartitionId, Offset>,
) -> Vec<String> {
    let mut lines = Vec::new();
    for (broker, holdings) in &survey.brokers {
        for (id, partition, start) in &holdings.starts {
            let is_of_deleted_topic = living.is_none_or(|living| living.id != *id);
            let is_behind = starts.get(partition).is_some_and(|least| start < least);
            if is_of_deleted_topic || is_behind {
                lines.push(format!(
                    "broker {broker} has not deleted its records of partition {partition}"
                ));
            }
        }
    }
    lines
}

impl Survey {
    /// The reason why an Iceberg table may have records of the topic that was asked for.
    pub fn in_table(&self) -> Option<String> {
        self.brokers.values().find_map(|holdings| holdings.in_table.clone())
    }
}

/// The reasons why the brokers cannot prove that a topic's deleted records are gone.
fn beyond_reach(survey: &Survey, topic: &str) -> Vec<String> {
    let deleted = survey.newest().acts.values().filter_map(|act| match &act.change {
        Change::Topic(deleted) if deleted.name == topic => Some(deleted),
        _ => None,
    });
    let mut kinds = deleted.chain(survey.topic(topic)).filter_map(|topic| topic.obstacle.as_ref());
    let remote = match kinds.find(|kind| kind.may_be_remote()) {
        Some(kind) => {
            Some(format!("{topic} is or was {kind}, and the object store may have its records"))
        }
        None => survey.brokers.values().find_map(|holdings| holdings.in_store.clone()),
    };

    let others = survey
        .unsupported
        .iter()
        .map(|id| format!("broker {id} runs Kafka or an earlier release, and cannot purge"));
    survey.gaps.iter().cloned().chain(others).chain(remote).chain(survey.in_table()).collect()
}

/// Erases for good everything that was deleted from topics of this name.
///
/// Returns the reasons why the erasure is not proved, which are empty on success. If a broker could
/// not be asked or still has traces, the order stays, and brokers obey it when they return.
pub async fn purge(cluster: &mut Cluster, topic: &str) -> Result<Vec<String>, ClientError> {
    // These characters separate the parts of an order, and the orders in the setting.
    if topic.is_empty() || topic.contains(['@', ',']) {
        return Err(refusal(format!("{topic:?} is not the name of a topic")));
    }

    // If the topic exists, a replica that has not deleted as far as the others still has deleted
    // records. So find the highest log start offset of each partition, which all must reach.
    let initial = Survey::take(cluster, Some(topic)).await?;
    let existing = initial.newest().topics.iter().find(|existing| existing.name == topic);
    let mut starts = BTreeMap::<PartitionId, Offset>::new();
    for (id, partition, start) in initial.brokers.values().flat_map(|holdings| &holdings.starts) {
        let highest = starts.entry(*partition).or_insert(0);
        if existing.is_some_and(|existing| existing.id == *id) {
            *highest = (*highest).max(*start);
        }
    }

    // The order gets the latest time that any broker knows, so that it covers all earlier losses.
    let clocks = initial.brokers.values().map(|holdings| holdings.now);
    let note_times = initial.folders().map(|(_, folder)| folder.note.since);
    let act_times = initial.newest().acts.values().map(|act| act.time);
    let time = clocks.chain(note_times).chain(act_times).max().unwrap_or(0);
    let order = format!("{topic}@{time}");
    change_orders(cluster, APPEND, order.clone()).await?;

    // Wait until every broker has obeyed, or the time is over.
    let mut pause = Pause::until(ERASED_WITHIN);
    loop {
        let survey = Survey::take(cluster, Some(topic)).await?;
        let without_order =
            survey.brokers.iter().filter(|(_, holdings)| !holdings.orders.contains(&order));
        let mut unproved = Vec::from_iter(
            without_order.map(|(id, _)| format!("broker {id} has not received the order")),
        );
        // Also unproved are the traces that are left, and the replicas that have yet to delete.
        unproved.extend(survey.traces().into_iter().chain(lagging(&survey, existing, &starts)));
        // `again` sleeps before the next survey, and returns `false` once the time is over.
        if !unproved.is_empty() && pause.again().await {
            continue;
        }
        // Add what waiting would not settle: brokers that cannot be asked or cannot purge, and
        // records that may be outside the brokers, as in an object store.
        unproved.extend(beyond_reach(&survey, topic));

        // Withdraw this order and the earlier ones for the topic. But keep this order if a broker
        // could not be asked or still has traces, so that the broker obeys it later. A broker that
        // cannot purge at all is no reason to keep it.
        let is_proved = unproved.is_empty();
        let has_unasked_broker = !survey.gaps.is_empty();
        let keeps_order = !is_proved && (has_unasked_broker || !survey.traces().is_empty());
        let to_withdraw: Vec<_> = initial
            .newest()
            .orders
            .iter()
            .chain([&order])
            .map(String::as_str)
            .filter(|text| {
                Order::parse(text)
                    .is_some_and(|parsed| parsed.topic == topic && parsed.time <= time)
            })
            .filter(|text| !(keeps_order && *text == order))
            .collect();
        if !to_withdraw.is_empty() {
            change_orders(cluster, SUBTRACT, to_withdraw.join(",")).await?;
        }
        return Ok(unproved);
    }
}
