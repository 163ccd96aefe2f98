//! Looks after the tables that are turned off, or whose topics are deleted: their orders, their retention, and what
//! they lack.

use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use tokio::time::{Instant, sleep};

use crate::Result;
use crate::actor::Shared;
use crate::catalog::Entries;
use crate::orders::{Job, pause};
use crate::retention::{COLLECTS, DAYS};
use crate::table::Table;
use crate::writer::{BACKOFF, moment, retention_ms};
use vltava_metadata::support::{LAST_VALUES, TABLES};
use vltava_metadata::{Image, tables};
use vltava_protocol::tables::Count;
use vltava_protocol::types::{Offset, PartitionId, TopicId};

/// The interval between two looks at the retention, in intervals of commits.
const INTERVALS: u64 = 30;

fn is_idle(image: &Image, table: &str) -> bool {
    let topic = tables::entry(image, table).and_then(|entry| image.topics.name(entry.topic_id));
    topic.is_none_or(|topic| tables::mode(image, topic).is_none())
}

/// Any broker takes orders. The first one that is alive applies the retention.
pub(crate) async fn run(shared: Rc<Shared>) {
    let context = shared.context();
    let mut job = Job::default();
    let is_idle = |name: &str| is_idle(&context.image(), name);
    loop {
        let interval = u64::from(context.config.load().iceberg_commit_interval_ms().unsigned_abs());
        let due = Instant::now() + Duration::from_millis(INTERVALS * interval);
        while Instant::now() < due {
            pause(context, due, is_idle).await;
            match context.tables.orders.open().into_iter().find(|(name, _)| is_idle(name)) {
                Some((name, order)) => job.advance(&shared, &name, &order).await,
                None => job = Job::default(),
            }
        }
        let image = context.image();
        let is_able =
            |id: &_| TABLES.is_on_broker(&image, *id) && LAST_VALUES.is_on_broker(&image, *id);
        let first = image.cluster.alive_brokers().map(|it| it.id).filter(is_able).min();
        for (table, _) in tables::entries(&image)
            .filter(|(name, _)| first == Some(context.node_id) && is_idle(name))
        {
            if let Err(why) = Box::pin(apply_retention(&shared, table)).await {
                tracing::warn!(table, %why, "a table that is not written cannot be checked for old rows");
            }
        }
    }
}

async fn apply_retention(shared: &Shared, name: &str) -> Result<()> {
    let mut table = Table::open(&shared.catalog, name).await?;
    let at = moment(shared.context());
    if table.metadata.properties.contains_key(DAYS) && at.expiry.is_some() {
        table.drop_old_days(at).await?;
        table.expire(retention_ms(shared.context()), at).await?;
        if !table.metadata.is_off(COLLECTS) {
            table.sweep().await?;
        }
    }
    Ok(())
}

/// Notes in a table's entry what it lacks of a deleted topic's partitions, which had these ends on this broker.
pub(crate) async fn note_lack(
    shared: Rc<Shared>,
    topic_id: TopicId,
    ends: BTreeMap<PartitionId, Offset>,
) {
    let context = shared.context();
    let mut backoff = BACKOFF;
    let note = async || -> Result<()> {
        let _turn = shared.turns.acquire().await?;
        let image = context.image();
        let Some((name, before)) = tables::of_topic(&image, topic_id) else { return Ok(()) };
        let positions = match before.metadata {
            Some(_) => Table::open(&shared.catalog, name).await?.mark.positions,
            None => BTreeMap::new(),
        };
        let lacks =
            ends.iter().map(|(at, end)| (end - positions.get(at).map_or(0, |it| it.offset)).max(0));
        let total @ 1.. = lacks.sum::<i64>() else { return Ok(()) };
        let mut after = before.clone();
        after.lacking.insert(context.node_id, Count { total, last: Some(context.clock.now()) });
        context.swap(name, Some(&before), &after).await
    };
    while note().await.is_err() {
        sleep(backoff.next_delay()).await;
    }
}
