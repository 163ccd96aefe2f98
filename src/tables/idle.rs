//! Looks after *idle* Iceberg tables: those that have no writer, because they are turned off or
//! their topics are deleted. It carries out operators' *orders* for them (such as an erasure),
//! applies their retention, and records how many records of a deleted topic they lack.

use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use tokio::time::{Instant, sleep};

use crate::Result;
use crate::actor::Shared;
use crate::catalog::Entries;
use crate::orders::{Job, pause};
use crate::retention::{DAYS, GC_ENABLED};
use crate::table::Table;
use crate::writer::{BACKOFF, moment, retention_ms};
use vltava_metadata::support::{LAST_VALUES, TABLES};
use vltava_metadata::{Image, tables};
use vltava_protocol::tables::Count;
use vltava_protocol::types::{Offset, PartitionId, TopicId};

/// The interval between two looks at the retention, in intervals of commits.
const COMMIT_INTERVALS_PER_RETENTION: u64 = 30;

/// Whether a table has no writer, because its topic is deleted or its mode is off.
fn is_idle(image: &Image, table: &str) -> bool {
    let topic = tables::entry(image, table).and_then(|entry| image.topics.name(entry.topic_id));
    topic.is_none_or(|topic| tables::mode(image, topic).is_none())
}

/// Carries out the orders for idle tables, and applies their retention at intervals. Any broker
/// takes orders. Only the live broker with the lowest id that can write all tables applies the
/// retention.
pub(crate) async fn run(shared: Rc<Shared>) {
    let context = shared.context();
    // The erasure that is under way, if any. It takes several steps.
    let mut job = Job::default();
    let is_idle = |name: &str| is_idle(&context.image(), name);
    loop {
        let interval = u64::from(context.config.load().iceberg_commit_interval_ms().unsigned_abs());
        let due = Instant::now() + Duration::from_millis(COMMIT_INTERVALS_PER_RETENTION * interval);

        // Serve orders until the retention is due. Without an order, an unfinished erasure is
        // forgotten.
        while Instant::now() < due {
            // Wait until the retention is due, or until there is an order for an idle table.
            pause(context, due, is_idle).await;
            match context.tables.orders.open().into_iter().find(|(name, _)| is_idle(name)) {
                Some((name, order)) => job.advance(&shared, &name, &order).await,
                None => job = Job::default(),
            }
        }

        let image = context.image();
        let responsible_broker = image
            .cluster
            .alive_brokers()
            .map(|broker| broker.id)
            .filter(|&id| TABLES.is_on_broker(&image, id) && LAST_VALUES.is_on_broker(&image, id))
            .min();
        if responsible_broker != Some(context.node_id) || !shared.ownership.is_owner() {
            continue;
        }
        for (table, _) in tables::entries(&image).filter(|(name, _)| is_idle(name)) {
            if let Err(why) = Box::pin(apply_retention(&shared, table)).await {
                tracing::warn!(table, %why, "a table that is not written cannot be checked for old rows");
            }
        }
    }
}

/// Drops the old rows of a table that has a retention of its own, and deletes their files.
async fn apply_retention(shared: &Shared, name: &str) -> Result<()> {
    let mut table = Table::open(&shared.catalog, name).await?;
    let now = moment(shared.context());
    if !table.metadata.properties.contains_key(DAYS) || now.expiry.is_none() {
        return Ok(());
    }

    table.drop_old_days(now).await?;
    table.expire(retention_ms(shared.context()), now).await?;
    if !table.metadata.is_off(GC_ENABLED) {
        table.sweep().await?;
    }
    Ok(())
}

/// Notes in a table's entry how many records it lacks of a deleted topic's partitions, which had
/// these `ends` on this broker. Retries until that has succeeded.
pub(crate) async fn note_lack(
    shared: Rc<Shared>,
    topic_id: TopicId,
    ends: BTreeMap<PartitionId, Offset>,
) {
    let mut backoff = BACKOFF;
    while try_note_lack(&shared, topic_id, &ends).await.is_err() {
        sleep(backoff.next_delay()).await;
    }
}

/// Tries once to record in the table's entry how many records the table lacks of the deleted topic
/// `topic_id`. `ends` has the end offsets of the partitions that this broker led.
async fn try_note_lack(
    shared: &Shared,
    topic_id: TopicId,
    ends: &BTreeMap<PartitionId, Offset>,
) -> Result<()> {
    let context = shared.context();
    // Only a limited number of writers may work on their tables at a time, and this counts as one.
    let _turn = shared.turns.acquire().await?;
    let image = context.image();
    let Some((name, before)) = tables::table_of_topic(&image, topic_id) else { return Ok(()) };
    // The offsets up to which the table has the partitions. It has none if it was never created.
    let positions = match before.metadata {
        Some(_) => Table::open(&shared.catalog, name).await?.mark.positions,
        None => BTreeMap::new(),
    };

    let mut total = 0;
    for (partition, end) in ends {
        let written = positions.get(partition).map_or(0, |position| position.offset);
        total += (end - written).max(0);
    }
    if total < 1 {
        return Ok(());
    }

    // Each former leader has its own count in the entry, for the partitions that it has led.
    let mut after = before.clone();
    after.lacking.insert(context.node_id, Count { total, last: Some(context.clock.now()) });
    context.swap(name, Some(&before), &after).await
}
