//! Holds the offsets of groups back until the records that their applications have written are mirrored too.
//!
//! An application that reads one topic and writes another commits its input's offset with or after its
//! output. If only the offset came over from the *source*, the cluster from which this one mirrors, nobody
//! would make that output after a failover. Which topics a group writes is unknown, so a round of the sync
//! reads the offsets, and then the source's ends of all mirrored partitions. The offsets count once the
//! last stable offsets here have reached those ends: a transaction's marker may come after its offsets.
//!
//! A busy mirror is always a little behind, so offsets that must wait are kept for a later round.

use std::collections::BTreeMap;
use std::time::Duration;

use tokio::time::{Instant, sleep};

use super::coordinators::Offsets;
use super::groups::{READ_COMMITTED, aligned, before_stop};
use super::{BATCH, Mirrored, Round, RoundReason, at_source, in_this_cluster, name_at_source};
use crate::source::{self, Missing};
use vltava_client::offsets::{self, EARLIEST, LATEST};
use vltava_metadata::mirrors;
use vltava_protocol::collect::CollectMap;
use vltava_protocol::error::ErrorCode;
use vltava_protocol::mirrors::state::Phase;
use vltava_protocol::types::{Offset, TopicPartition};

const READ_UNCOMMITTED: i8 = 0;
/// How often a round looks again whether the mirrors have caught up, and the pause before it does.
const LOOKS: usize = 4;
const PAUSE: Duration = Duration::from_millis(250);
/// How long offsets may wait for a running mirror before the sync's status says so. Some applications
/// keep each transaction open for minutes.
const PATIENCE: Duration = Duration::from_secs(300);
/// Stands for an end that the source has not told. A later round replaces it.
const UNKNOWN: Offset = Offset::MAX;

/// An offset in each partition, by the partition's name here.
type Marks = BTreeMap<TopicPartition, Offset>;
/// The offsets of groups at the source.
pub(super) type ByGroup = BTreeMap<String, Offsets>;

/// Offsets that wait for records.
pub(super) struct Waiting {
    offsets: ByGroup,
    /// The source's ends after the offsets were read, as far as they are not reached yet.
    ends: Marks,
    since: Instant,
}

/// How far the groups may advance in a round whose own offsets must wait.
pub(super) struct Limits {
    /// Offsets of an earlier round, whose records have arrived.
    earlier: ByGroup,
    starts: Marks,
    /// What the sync's status says if a group is held back.
    pub(super) complaint: Option<String>,
}

impl Limits {
    /// The highest offset for `group` in a partition, which has the names `there` and `here`.
    ///
    /// It is never before the log's start, because a consumer without a valid offset may skip to the end.
    pub(super) fn highest(
        &self,
        group: &str,
        [there, here]: [&TopicPartition; 2],
        ours: Option<Offset>,
    ) -> Option<Offset> {
        let earlier = self.earlier.get(group).and_then(|offsets| offsets.get(there));
        earlier.map(|committed| committed.offset).max(ours).max(self.starts.get(here).copied())
    }
}

/// Decides whether `offsets`, which the round has just read at the source, may be committed in the
/// partitions `inputs`. Returns the limits if they may not. `pass` tells the passes of a round apart.
pub(super) async fn limits(
    round: &mut Round<'_>,
    pass: usize,
    offsets: ByGroup,
    inputs: Vec<TopicPartition>,
) -> Result<Option<Limits>, String> {
    // In a graceful stop and a switch no record is lost, so the offsets are exact.
    if round.occasion == RoundReason::GracefulStop || offsets.values().all(Offsets::is_empty) {
        round.waiting.lock()[pass] = None;
        return Ok(None);
    }

    let since = Instant::now();
    let topics = outputs(round);
    let mut fresh = Waiting { offsets, ends: source_ends(round, &topics).await?, since };
    let mut older = round.waiting.lock()[pass].take();
    if let Some(older) = &mut older {
        lower(&mut older.ends, &fresh.ends);
    }

    // A mirror that was behind in the last round is not worth a wait, and a failover has no time.
    let may_wait = older.is_none() && round.occasion != RoundReason::FailOver;
    let looks = if may_wait { LOOKS } else { 0 };
    for look in 0..=looks {
        if look > 0 {
            sleep(PAUSE).await;
        }
        let reached = stable_ends(round, &topics, &fresh.ends).await?;
        for waiting in older.iter_mut().chain([&mut fresh]) {
            remove_reached(&mut waiting.ends, &reached);
        }
        if fresh.ends.is_empty() {
            return Ok(None);
        }
    }

    let (earlier, waiting) = advance(older, fresh);
    let complaint = complaint(round, &topics, &waiting);
    round.waiting.lock()[pass] = Some(waiting);

    let times = inputs.into_iter().map(|partition| (partition, EARLIEST)).collect_map();
    let starts = offsets::list_offsets(&mut round.here, &times, READ_UNCOMMITTED).await;
    let starts = starts.map_err(in_this_cluster)?.into_iter();
    let starts = starts.filter_map(|(partition, start)| Some((partition, start.ok()?)));
    Ok(Some(Limits { earlier, starts: starts.collect(), complaint }))
}

/// Returns the offsets that may be committed now, and those that wait. The older ones keep their turn:
/// behind a mirror that lags by more than a round, no offsets would ever count otherwise.
fn advance(older: Option<Waiting>, fresh: Waiting) -> (ByGroup, Waiting) {
    match older {
        Some(older) if older.ends.is_empty() => (older.offsets, fresh),
        Some(older) => (ByGroup::new(), older),
        None => (ByGroup::new(), fresh),
    }
}

/// Adapts `ends` to those of a `later` round: a mirror may have ended, or its source have lost records.
fn lower(ends: &mut Marks, later: &Marks) {
    ends.retain(|partition, end| {
        let Some(later) = later.get(partition) else { return false };
        *end = (*end).min(*later);
        true
    });
}

fn remove_reached(ends: &mut Marks, reached: &Marks) {
    ends.retain(|partition, end| reached.get(partition).copied().unwrap_or(0) < *end);
}

/// The link's topics that the source's applications may have written to.
fn outputs(round: &Round<'_>) -> Vec<Mirrored> {
    let image = round.context.image();
    let topics = mirrors::mirrors(&image).filter(|(_, mirror)| {
        // The topics of one failover do not all finish at once.
        let counts_when_stopped = round.occasion == RoundReason::FailOver && !mirror.is_in_order;
        mirror.link == round.link.name && (mirror.phase != Phase::Stopped || counts_when_stopped)
    });
    topics.map(|(topic, mirror)| (topic.clone(), mirror)).collect()
}

/// The high watermarks of `topics` at the source, also in partitions that do not exist here yet.
async fn source_ends(round: &mut Round<'_>, topics: &[Mirrored]) -> Result<Marks, String> {
    let mut ends = Marks::new();
    for chunk in topics.chunks(BATCH) {
        let names: Vec<_> = chunk.iter().map(name_at_source).collect();
        let metadata = round.source.metadata(Some(&names), false).await.map_err(at_source)?;
        let is_deleted = |name: &str| {
            metadata.topics.iter().any(|topic| {
                topic.name.as_deref() == Some(name)
                    && topic.error_code == ErrorCode::UnknownTopicOrPartition.code()
            })
        };

        let mut local_names = BTreeMap::new();
        for ((topic, mirror), name) in chunk.iter().zip(&names) {
            let here = |number| TopicPartition::new(&*topic.name, number);
            match source::find(&metadata, &topic.name, mirror) {
                Ok(found) => {
                    for number in found.partitions.iter().map(|it| it.partition_index) {
                        local_names
                            .insert(TopicPartition::new(name.as_str(), number), here(number));
                    }
                }
                Err(Missing::Transient(_)) if !is_deleted(name) => {
                    let numbers = topic.registrations().map(|(id, _)| id.partition);
                    ends.extend(numbers.map(|number| (here(number), UNKNOWN)));
                }
                // No more records will come from a topic that is gone.
                Err(_) => {}
            }
        }

        let times = local_names.keys().map(|partition| (partition.clone(), LATEST)).collect_map();
        let listed = offsets::list_offsets(&mut round.source, &times, READ_UNCOMMITTED).await;
        let mut listed = listed.map_err(at_source)?;
        for (there, here) in local_names {
            let end = listed.remove(&there).and_then(Result::ok).filter(|end| *end >= 0);
            ends.insert(here, end.unwrap_or(UNKNOWN));
        }
    }
    Ok(ends)
}

/// The offsets up to which the partitions `wanted` have the source's records, with their transactions decided.
async fn stable_ends(
    round: &mut Round<'_>,
    topics: &[Mirrored],
    wanted: &Marks,
) -> Result<Marks, String> {
    let mut ends = Marks::new();
    for chunk in topics.chunks(BATCH) {
        let image = round.context.image();
        let partitions = chunk.iter().flat_map(|(topic, _)| aligned(&image, topic));
        let times = partitions
            .filter(|(partition, _)| wanted.contains_key(partition))
            .map(|(partition, _)| (partition, LATEST))
            .collect_map();
        if times.is_empty() {
            continue;
        }

        let names: Vec<_> = chunk.iter().map(|(topic, _)| topic.name.to_string()).collect();
        round.here.metadata(Some(&names), false).await.map_err(in_this_cluster)?;
        let listed = offsets::list_offsets(&mut round.here, &times, READ_COMMITTED).await;
        let mut listed = listed.map_err(in_this_cluster)?;

        // A stop may have begun meanwhile, and its markers are not the source's.
        let image = round.context.image();
        for (partition, stored) in chunk.iter().flat_map(|(topic, _)| aligned(&image, topic)) {
            if let Some(Ok(end)) = listed.remove(&partition) {
                ends.insert(partition, stored.stop.map_or(end, |stop| before_stop(end, &stop)));
            }
        }
    }
    Ok(ends)
}

/// Says what the offsets wait for, if that needs an operator or has taken long.
fn complaint(round: &Round<'_>, topics: &[Mirrored], waiting: &Waiting) -> Option<String> {
    if round.occasion != RoundReason::Interval {
        return None;
    }
    let paused = topics.iter().find(|(topic, mirror)| {
        let first = TopicPartition::new(&*topic.name, 0);
        let next = waiting.ends.range(first..).next();
        mirror.phase == Phase::Paused && next.is_some_and(|(next, _)| next.topic == *topic.name)
    });
    let cause = match paused {
        Some((topic, _)) => format!("the mirror of {} is paused. Resume or stop it", topic.name),
        None if waiting.since.elapsed() < PATIENCE => return None,
        None => format!(
            "the mirror of {} is behind or has an open transaction. Let it catch up, or stop it",
            waiting.ends.keys().next()?
        ),
    };
    Some(format!("Its offsets wait for records that it may have written: {cause}."))
}

#[cfg(test)]
mod tests {
    use super::*;
    use vltava_client::offsets::Committed;

    fn place() -> TopicPartition {
        TopicPartition::new("t", 0)
    }

    fn waiting(offset: Offset, end: Offset) -> Waiting {
        let committed = Committed { offset, metadata: String::new(), leader_epoch: 0 };
        let offsets = [("g".to_owned(), [(place(), committed)].into())].into();
        Waiting { offsets, ends: [(place(), end)].into(), since: Instant::now() }
    }

    #[test]
    fn offsets_advance_behind_a_mirror_that_never_catches_up() {
        let mut older = None::<Waiting>;
        let mut committed = Vec::new();
        for round in 1..=7 {
            if let Some(older) = &mut older {
                remove_reached(&mut older.ends, &[(place(), round * 10 - 25)].into());
            }
            let (earlier, next) = advance(older, waiting(round, round * 10));
            committed.extend(earlier.get("g").map(|offsets| (round, offsets[&place()].offset)));
            older = Some(next);
        }
        assert_eq!(committed, [(4, 1), (7, 4)]);
    }

    #[test]
    fn no_offset_waits_for_records_that_will_never_come() {
        let [lost, untold, stopped, grown] = [0, 1, 2, 3].map(|it| TopicPartition::new("t", it));
        let mut ends: Marks =
            [(lost.clone(), 9), (untold.clone(), UNKNOWN), (stopped, 9), (grown.clone(), 2)].into();
        lower(&mut ends, &[(lost, 4), (untold, 5), (grown, 6)].into());
        assert_eq!(Vec::from_iter(ends.into_values()), [4, 5, 2]);
    }

    #[test]
    fn a_group_that_waits_keeps_a_valid_offset() {
        let starts = [(place(), 3)].into();
        let limits = Limits { earlier: waiting(7, 0).offsets, starts, complaint: None };
        let highest = |group, ours| limits.highest(group, [&place(), &place()], ours);
        assert_eq!([highest("g", Some(5)), highest("g", Some(8))], [Some(7), Some(8)]);
        assert_eq!([highest("new", None), highest("old", Some(1))], [Some(3), Some(3)]);
    }
}
