//! The columns of lists that cost a request for each row. A page asks only for the rows that it shows.

use std::collections::BTreeMap;

use serde::Deserialize;
use serde_json::{Map, Value, json};

use super::fault::Fault;
use super::groups::{listed, topic_name};
use super::lacks::Lacks;
use super::topics::offsets;
use crate::members;
use vltava_client::Cluster;
use vltava_client::admin::settings;
use vltava_client::offsets::{EARLIEST, LATEST};
use vltava_protocol::types::{Offset, TopicPartition};
use vltava_protocol::undo::WINDOW;

/// The most rows that one call describes.
const ROWS_MAX: usize = 100;
/// The settings that the list of topics shows.
const SHOWN: [&str; 3] = ["cleanup.policy", "retention.ms", "retention.bytes"];

/// The names of the topics or groups that a page shows.
#[derive(Deserialize)]
pub(super) struct Rows {
    names: Vec<String>,
}

impl Rows {
    fn limited_names(&self) -> &[String] {
        &self.names[..self.names.len().min(ROWS_MAX)]
    }
}

/// Returns, for each topic that the page shows, its main settings and its number of offsets from
/// the start to the end of its partitions. The number is null while one of these does not answer.
pub(super) async fn topic_details(
    cluster: &mut Cluster,
    rows: &Rows,
    lacks: &mut Lacks,
) -> Result<Value, Fault> {
    let topics = cluster.metadata(Some(rows.limited_names()), false).await?.topics;
    let places = Vec::from_iter(topics.iter().flat_map(|topic| {
        topic
            .partitions
            .iter()
            .map(|partition| TopicPartition::new(topic_name(topic), partition.partition_index))
    }));
    let begins = offsets(cluster, places.iter().cloned(), EARLIEST, lacks).await;
    let ends = offsets(cluster, places.iter().cloned(), LATEST, lacks).await;

    // Add up each topic's partitions. One unknown partition makes the sum unknown.
    let mut counts = BTreeMap::<&str, Option<Offset>>::new();
    for place in &places {
        let count = ends.get(place).zip(begins.get(place)).map(|(end, begin)| end - begin);
        let sum = counts.entry(&place.topic).or_insert(Some(0));
        *sum = sum.zip(count).map(|(sum, count)| sum.saturating_add(count));
    }

    let settings = settings::topic_values(cluster, counts.keys(), &SHOWN).await?;
    let details = counts.into_iter().map(|(name, count)| {
        (name.to_owned(), json!({"records": count, "settings": settings.get(name)}))
    });
    Ok(json!({"rows": Map::from_iter(details)}))
}

/// The number of members of each consumer group.
pub(super) async fn group_details(
    cluster: &mut Cluster,
    rows: &Rows,
    lacks: &mut Lacks,
) -> Result<Value, Fault> {
    let mut details = Map::new();
    for group in listed(cluster, lacks).await?.into_values().flatten() {
        if rows.limited_names().contains(&group.group_id) {
            let described = members::describe(cluster, &group, false).await.ok();
            let member_count = described.map(|described| described.members.len());
            details.insert(group.group_id, json!({"members": member_count}));
        }
    }
    Ok(json!({"rows": details}))
}

/// The time for which a deletion can be undone; null if the user may not read the brokers' settings.
pub(super) async fn undo_window(cluster: &mut Cluster) -> Result<Value, Fault> {
    let broker = cluster.node_ids().await?.first().copied().unwrap_or_default().to_string();
    let values = settings::values(cluster, settings::BROKER, &broker, &[WINDOW]).await.ok();
    let ms = values.and_then(|values| values.get(WINDOW)?.as_ref()?.parse::<i64>().ok());
    Ok(json!({"windowMs": ms}))
}
