//! The columns of lists that cost a request for each row. A page asks only for the rows that it shows.

use std::collections::BTreeMap;

use serde::Deserialize;
use serde_json::{Map, Value, json};

use super::fault::Fault;
use super::groups::named;
use super::topics::offsets;
use crate::members;
use vltava_client::Cluster;
use vltava_client::admin::{groups, settings};
use vltava_client::offsets::{EARLIEST, LATEST};
use vltava_protocol::types::{Offset, TopicPartition};
use vltava_protocol::undo::WINDOW;

const ROWS_MAX: usize = 100;
const SHOWN: [&str; 3] = ["cleanup.policy", "retention.ms", "retention.bytes"];

#[derive(Deserialize)]
pub(super) struct Rows {
    names: Vec<String>,
}

impl Rows {
    fn first(&self) -> &[String] {
        &self.names[..self.names.len().min(ROWS_MAX)]
    }
}

/// The number of offsets in each topic, unknown while a partition does not answer, and its main settings.
pub(super) async fn of_topics(cluster: &mut Cluster, rows: &Rows) -> Result<Value, Fault> {
    let topics = cluster.metadata(Some(rows.first()), false).await?.topics;
    let places = Vec::from_iter(topics.iter().flat_map(|topic| {
        topic.partitions.iter().map(|one| TopicPartition::new(named(topic), one.partition_index))
    }));
    let begins = offsets(cluster, places.iter().cloned(), EARLIEST).await?;
    let ends = offsets(cluster, places.iter().cloned(), LATEST).await?;
    let mut counts = BTreeMap::<&str, Option<Offset>>::new();
    for place in &places {
        let count = ends.get(place).zip(begins.get(place)).map(|(end, begin)| end - begin);
        let sum = counts.entry(&place.topic).or_insert(Some(0));
        *sum = sum.zip(count).map(|(sum, count)| sum.saturating_add(count));
    }
    let settings = settings::of_topics(cluster, counts.keys(), &SHOWN).await?;
    let row = |(name, count): (&str, _)| {
        (name.to_owned(), json!({"records": count, "settings": settings.get(name)}))
    };
    Ok(Map::from_iter(counts.into_iter().map(row)).into())
}

/// The number of members of each consumer group.
pub(super) async fn of_groups(cluster: &mut Cluster, rows: &Rows) -> Result<Value, Fault> {
    let mut found = Map::new();
    for group in groups::listed(cluster).await?.into_values().flatten() {
        if rows.first().contains(&group.group_id) {
            let described = members::describe(cluster, &group, false).await.ok();
            found.insert(group.group_id, json!({"members": described.map(|it| it.members.len())}));
        }
    }
    Ok(found.into())
}

/// The time for which a deletion can be undone; null if the user may not read the brokers' settings.
pub(super) async fn undo_window(cluster: &mut Cluster) -> Result<Value, Fault> {
    let broker = cluster.node_ids().await?.first().copied().unwrap_or_default().to_string();
    let values = settings::values(cluster, settings::BROKER, &broker, &[WINDOW]).await.ok();
    let ms = values.and_then(|it| it.get(WINDOW)?.as_ref()?.parse::<i64>().ok());
    Ok(json!({"windowMs": ms}))
}
