//! Watches the offsets of a consumer group until its commits show whether it keeps up.
//!
//! [`Facts`] collects what the watch sees, with a [`Reading`] of samples for each partition. A *void*
//! is a range of offsets with only transaction markers and aborted records. It looks like a lag,
//! because many clients never commit past it.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::{ControlFlow, RangeInclusive};
use std::time::Duration;

use tokio::time::{Instant, sleep};

use super::lag::{Facts, explain, is_decided, owner};
use super::progress::{PATIENCE, Reading, Sample};
use super::transactions::{READ_COMMITTED, READ_UNCOMMITTED};
use super::{Answer, TRANSACTION_USUAL_MS, lso, recall};
use vltava_client::admin::groups::Group;
use vltava_client::admin::partitions::known_offsets;
use vltava_client::admin::topics;
use vltava_client::offsets::{EARLIEST, LATEST, committed};
use vltava_client::{ClientError, Cluster, read};
use vltava_protocol::clock::Clock;
use vltava_protocol::events::{Event, Kind, Question};
use vltava_protocol::types::{Millis, Offset, TopicPartition};
use vltava_protocol::wire::messages::fetch::FetchRequest;

/// The most samples of a partition, and the shortest time between two.
const SAMPLES_MAX: u32 = 65;
const PAUSE: Duration = Duration::from_secs(1);
/// The most partitions whose transactions are explained, and the most topics whose history is read.
const EXPLAINED_MAX: usize = 5;
/// The most partitions in which a watch finds a record behind the commit before it stops looking.
const FETCHED_MAX: usize = 50;
const FETCH_BYTES: i32 = 64 << 10;

fn millis(time: Duration) -> Millis {
    Millis::try_from(time.as_millis()).unwrap_or(Millis::MAX)
}

/// Watches a consumer group, and explains its lag. `time` is the shortest and the longest duration of
/// the watch. Between the two it ends as soon as a longer watch would tell nothing more.
pub async fn lag(
    cluster: &mut Cluster,
    group: &Group,
    time: RangeInclusive<Duration>,
) -> Result<Answer, ClientError> {
    let mut facts = list_partitions(cluster, group).await?;
    // How long a record may wait for its commit before its partition counts as overdue.
    facts.patience_ms = millis(PATIENCE.max(*time.end()));

    let began = Instant::now();
    let first_sample_ms = 0;
    sample(cluster, &mut facts, first_sample_ms).await?;
    find_voids(cluster, &mut facts).await;
    let mut elapsed = Duration::ZERO;
    while !facts.partitions.is_empty()
        && (elapsed < *time.start() || (elapsed < *time.end() && !is_decided(&facts)))
    {
        sleep(PAUSE.max(*time.end() / SAMPLES_MAX)).await;
        elapsed = began.elapsed();
        sample(cluster, &mut facts, millis(elapsed)).await?;
    }
    // A commit has moved the group's position, perhaps to the start of another void.
    if facts.has_commits() {
        find_voids(cluster, &mut facts).await;
    }

    // Where the group has read up to an open transaction, find out why that is still open. Only a
    // few partitions are examined: the overdue ones first, and then those with the largest lag.
    let mut waiting =
        Vec::from_iter(facts.partitions.iter().filter(|(_, reading)| reading.is_at_transaction()));
    waiting.sort_by_key(|(_, reading)| (!reading.is_overdue(facts.patience_ms), -reading.lag()));
    for (partition, _) in waiting.into_iter().take(EXPLAINED_MAX) {
        // This only adds detail, so the lag is explained even if it fails.
        if let Ok(answer) = lso(cluster, partition, TRANSACTION_USUAL_MS).await {
            facts.transactions.insert(partition.clone(), answer.causes);
        }
    }
    // Append the recent events that concern the group to the explanation.
    Ok(explain(&facts).after(&history(cluster, &facts).await))
}

/// Returns the initial facts of a watch: the partitions that the consumer group reads, each with the
/// member that owns it, but without samples.
async fn list_partitions(cluster: &mut Cluster, group: &Group) -> Result<Facts, ClientError> {
    let mut facts = Facts {
        group: group.name.clone(),
        members: group.members.len(),
        is_rebalancing: !group.members.is_empty() && group.state != "Stable",
        ..Facts::default()
    };
    let mut used = Vec::from_iter(committed(cluster, &group.name, None).await?.into_keys());
    used.extend(group.members.iter().flat_map(|member| member.partitions()));

    // All partitions of these topics count: a member may have ended before its first commit in one.
    for topic in topics::refresh(cluster, &used).await? {
        let name = topic.name.unwrap_or_default();
        for partition in &topic.partitions {
            let key = TopicPartition::new(&name, partition.partition_index);
            facts.partitions.insert(key, Reading::default());
        }
    }

    for member in &group.members {
        for partition in member.partitions() {
            let name = Some(owner(&member.client_id, &member.host));
            if let Some(reading) = facts.partitions.get_mut(&partition) {
                reading.owner = name;
            }
        }
    }
    Ok(facts)
}

/// Adds a sample to each partition whose leader answers. `at_ms` is the time since the watch began.
async fn sample(
    cluster: &mut Cluster,
    facts: &mut Facts,
    at_ms: Millis,
) -> Result<(), ClientError> {
    // A record from before this time has waited too long if it is not committed yet.
    let recent_since = Clock::System.now().saturating_sub(facts.patience_ms).max(0);
    let partitions = Vec::from_iter(facts.partitions.keys().cloned());
    let asking =
        cluster.retry(async |cluster| read_offsets(cluster, &partitions, recent_since).await);
    let [starts, stables, ends, recent] = asking.await?;
    // Read the commits after the log start offsets. In the other order, records that are committed
    // and deleted between the two requests would seem to have been deleted unread.
    let commits = committed(cluster, &facts.group, None).await?;

    for (partition, reading) in &mut facts.partitions {
        let offsets =
            [&starts, &stables, &ends].map(|by_partition| by_partition.get(partition).copied());
        let [Some(start), Some(stable), Some(end)] = offsets else { continue };
        let committed = commits.get(partition).map(|commit| commit.offset);
        reading.samples.push(Sample { at_ms, committed, stable, end });
        reading.start = start;
        // The records before `old_until` have waited too long. ListOffsets returns a negative
        // offset if no record is as recent as `recent_since`, and then all records are old.
        reading.old_until =
            recent.get(partition).map_or(0, |&offset| if offset < 0 { end } else { offset });
    }
    Ok(())
}

/// Reads four offsets of each partition whose leader answers: its start, its last stable offset,
/// its end, and the first offset with a timestamp from `recent_since` on.
///
/// A stable offset is below its end only if a transaction holds it back.
async fn read_offsets(
    cluster: &mut Cluster,
    partitions: &[TopicPartition],
    recent_since: Millis,
) -> Result<[BTreeMap<TopicPartition, Offset>; 4], ClientError> {
    topics::refresh(cluster, partitions).await?;
    let starts = known_offsets(cluster, partitions.to_vec(), EARLIEST, READ_UNCOMMITTED).await?;

    // Read the ends first. In the other order, the records that arrive between the two requests
    // would seem to be hidden by a transaction.
    let ends = known_offsets(cluster, partitions.to_vec(), LATEST, READ_UNCOMMITTED).await?;
    let mut stables = known_offsets(cluster, partitions.to_vec(), LATEST, READ_COMMITTED).await?;
    for (partition, stable) in &mut stables {
        if let Some(&end) = ends.get(partition) {
            *stable = end.min(*stable);
        }
    }

    let recent =
        known_offsets(cluster, partitions.to_vec(), recent_since, READ_UNCOMMITTED).await?;
    Ok([starts, stables, ends, recent])
}

/// For each partition whose lag would be reported, checks whether the lag begins with offsets that
/// give a consumer no record, and notes them in [`Reading::void`].
async fn find_voids(cluster: &mut Cluster, facts: &mut Facts) {
    let mut behind = Vec::from_iter(facts.partitions.iter_mut().filter(|(_, reading)| {
        !reading.keeps_up() && (reading.lag() == 1 || reading.is_overdue(facts.patience_ms))
    }));
    behind.sort_by_key(|(_, reading)| reading.lag());

    let mut left = FETCHED_MAX;
    for (place, reading) in behind {
        let from = reading.last().committed.unwrap_or(0).max(reading.start);
        reading.void = from..next_record(cluster, place, from).await.unwrap_or(from);
        if reading.void.is_empty() {
            left -= 1;
        }
        if left == 0 {
            break;
        }
    }
}

/// Returns the offset, starting at `from`, up to which a `read_committed` consumer gets no record.
/// Returns `None` if the fetch fails, as it does for a user who may not read.
async fn next_record(
    cluster: &mut Cluster,
    place: &TopicPartition,
    from: Offset,
) -> Option<Offset> {
    let wanted = cluster.target(place).read_from(from, FETCH_BYTES);
    let options = FetchRequest { isolation_level: READ_COMMITTED, ..Default::default() };
    let leader = cluster.connect_to_leader(&place.topic, place.partition).await.ok()?;
    let chunk = read::once(&leader, wanted, options).await.ok()?.chunk;

    let mut first = None;
    let end = chunk.records_within(4 << 20, |_, record| {
        first = Some(record.offset);
        ControlFlow::Break(())
    });
    first.or(end.ok())
}

/// The group's events, and the changes that may have deleted its records.
async fn history(cluster: &mut Cluster, facts: &Facts) -> Vec<Event> {
    let overtaken = facts.partitions.iter().filter(|(_, reading)| reading.deleted() > 0);
    let topics = BTreeSet::from_iter(overtaken.map(|(place, _)| place.topic.clone()));
    let mut questions = vec![Question { group: Some(facts.group.clone()), ..Question::default() }];
    for topic in topics.into_iter().take(EXPLAINED_MAX) {
        questions.push(Question { topic: Some(topic), ..Question::default() });
    }

    recall(cluster, questions, |event| {
        let is_change = event.group.is_empty() && matches!(event.kind, Kind::Setting | Kind::Data);
        event.group == facts.group || is_change
    })
    .await
}

#[cfg(test)]
mod tests {
    use super::*;
    use vltava_client::{Settings, testing};
    use vltava_protocol::wire::api_key::ApiKey;
    use vltava_protocol::wire::messages::metadata::MetadataRequest;

    #[test]
    fn records_that_arrive_during_a_sample_do_not_look_like_a_transaction() {
        // A partition without transactions, which grows by a record between any two requests.
        let mut end = 0;
        let versions = [(ApiKey::Metadata, 9), (ApiKey::ListOffsets, 7)];
        let serving = testing::serve(&versions, move |asked| {
            if asked.key == ApiKey::Metadata {
                let metadata = testing::metadata(&[(1, asked.port)], "t", &[1]);
                return asked.answer::<MetadataRequest>(&metadata);
            }
            end += 1;
            asked.answer_offsets(|_, _| Ok(end))
        });

        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
        let [_, stables, ends, _] = runtime.expect("a runtime").block_on(async {
            let mut cluster = Cluster::new(&serving.await, Settings::default(), PAUSE);
            let partitions = [TopicPartition::new("t", 0)];
            read_offsets(&mut cluster, &partitions, 0).await.expect("the node answers")
        });
        assert_eq!(ends.len(), 1);
        assert_eq!(stables, ends);
    }
}
