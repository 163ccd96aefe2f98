//! Watches the offsets of a group until its commits show whether it keeps up.

use std::collections::BTreeSet;
use std::ops::{ControlFlow, RangeInclusive};
use std::time::Duration;

use tokio::time::{Instant, sleep};

use super::lag::{Facts, explain, is_decided, owner};
use super::progress::{PATIENCE, Reading, Sample};
use super::{Answer, TRANSACTION_USUAL_MS, lso, recall};
use vltava_client::admin::groups::Group;
use vltava_client::admin::partitions::known_offsets;
use vltava_client::admin::topics;
use vltava_client::consumer::Chunk;
use vltava_client::offsets::{EARLIEST, LATEST, committed};
use vltava_client::{ClientError, Cluster, fetch};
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

/// Watches a group, and explains its lag. The watch lasts at least for the start of `time`, and
/// ends once a longer one would tell nothing more, at the latest at the end of `time`.
pub async fn lag(
    cluster: &mut Cluster,
    group: &Group,
    time: RangeInclusive<Duration>,
) -> Result<Answer, ClientError> {
    let mut facts = list_partitions(cluster, group).await?;
    facts.patience_ms = millis(PATIENCE.max(*time.end()));

    let began = Instant::now();
    sample(cluster, &mut facts, 0).await?;
    find_voids(cluster, &mut facts).await;
    let mut elapsed = Duration::ZERO;
    while !facts.partitions.is_empty()
        && (elapsed < *time.start() || (elapsed < *time.end() && !is_decided(&facts)))
    {
        sleep(PAUSE.max(*time.end() / SAMPLES_MAX)).await;
        elapsed = began.elapsed();
        sample(cluster, &mut facts, millis(elapsed)).await?;
    }
    if facts.has_commits() {
        find_voids(cluster, &mut facts).await;
    }

    // Explain the transactions at which the group waits, the most pressing ones first.
    let mut held =
        Vec::from_iter(facts.partitions.iter().filter(|(_, reading)| reading.is_at_transaction()));
    held.sort_by_key(|(_, reading)| (!reading.is_overdue(facts.patience_ms), -reading.lag()));
    for (place, _) in held.into_iter().take(EXPLAINED_MAX) {
        if let Ok(answer) = lso(cluster, place, TRANSACTION_USUAL_MS).await {
            facts.transactions.insert(place.clone(), answer.causes);
        }
    }
    Ok(explain(&facts).after(&history(cluster, &facts).await))
}

/// Starts the facts with the partitions that the group reads and their owners, but no samples.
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
        let places = topic
            .partitions
            .iter()
            .map(|partition| TopicPartition::new(&name, partition.partition_index));
        facts.partitions.extend(places.map(|place| (place, Reading::default())));
    }

    for member in &group.members {
        for place in member.partitions() {
            let name = Some(owner(&member.client_id, &member.host));
            if let Some(reading) = facts.partitions.get_mut(&place) {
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
    let since = Clock::System.now().saturating_sub(facts.patience_ms).max(0);
    let places = Vec::from_iter(facts.partitions.keys().cloned());
    let ask = async |cluster: &mut Cluster| {
        topics::refresh(cluster, &places).await?;
        Ok([
            known_offsets(cluster, places.clone(), EARLIEST, 0).await?,
            known_offsets(cluster, places.clone(), LATEST, 1).await?,
            known_offsets(cluster, places.clone(), LATEST, 0).await?,
            known_offsets(cluster, places.clone(), since, 0).await?,
        ])
    };
    let [starts, stables, ends, recent] = cluster.retry(ask).await?;
    // The commits come last, so that records that are deleted after their commit do not seem lost.
    let commits = committed(cluster, &facts.group, None).await?;

    for (place, reading) in &mut facts.partitions {
        let offsets = [&starts, &stables, &ends].map(|by_place| by_place.get(place).copied());
        let [Some(start), Some(stable), Some(end)] = offsets else { continue };
        let committed = commits.get(place).map(|commit| commit.offset);
        reading.samples.push(Sample { at_ms, committed, stable, end });
        reading.start = start;
        // A negative offset means that no record is recent enough, so that all are old.
        reading.old_until =
            recent.get(place).map_or(0, |&offset| if offset < 0 { end } else { offset });
    }
    Ok(())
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
        left -= usize::from(reading.void.is_empty());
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
    let request = FetchRequest { isolation_level: 1, ..fetch::request([wanted]) };
    let leader = cluster.node(cluster.leader(&place.topic, place.partition)?).await.ok()?;
    let fetched = fetch::send(&*leader, &request).await.ok()?.pop()?;
    let chunk =
        Chunk::new(place.clone(), from, fetched.records?).without(fetched.aborted_transactions);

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
    questions.extend(
        topics
            .into_iter()
            .take(EXPLAINED_MAX)
            .map(|topic| Question { topic: Some(topic), ..Question::default() }),
    );
    let is_change =
        |event: &Event| event.group.is_empty() && matches!(event.kind, Kind::Setting | Kind::Data);
    recall(cluster, questions, |event| event.group == facts.group || is_change(event)).await
}
