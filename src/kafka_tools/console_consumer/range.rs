//! Finds the offsets for `--last`, `--since`, `--until` and `--exit-at-end`.
//!
//! Offsets do not count records: compaction leaves gaps, and markers and aborted records have offsets too. So the last
//! records are found by reading backwards, and a partition ends by its position, not by a printed record.

use std::collections::{BTreeMap, BinaryHeap, VecDeque};
use std::ops::ControlFlow;
use std::time::Duration;

use super::pieces::Source;
use super::window::{Ends, Window};
use crate::clients::consumer::Consumer;
use crate::clients::consumer::settings::Settings;
use vltava_client::consumer::{Reset, Start, Subject};
use vltava_client::offsets::{self, EARLIEST, LATEST};
use vltava_client::{ClientError, Cluster};
use vltava_operations::records::reading::offsets_at;
use vltava_operations::search::Conditions;
use vltava_protocol::clock::Clock;
use vltava_protocol::collect::CollectMap;
use vltava_protocol::error::ErrorCode;
use vltava_protocol::types::{Millis, Offset, TopicPartition};
use vltava_tools::options::{Exception, Given, Stop};
use vltava_tools::search;
use vltava_tools::tool::IncludeList;

/// The factor by which each step backwards is longer than the one before.
const GROWTH: i64 = 4;
/// `fetch.max.wait.ms` while reading backwards: a fetch that waits at the end delays the next step.
const STEP_WAIT_MS: i32 = 10;

type Offsets = BTreeMap<TopicPartition, Offset>;
/// The timestamps and offsets of a partition's last records, in the order of the log.
type Tail = VecDeque<(Millis, Offset)>;

/// The records that the command line asks for.
#[derive(Debug)]
pub(super) struct Range {
    /// How many of the newest records to print, over all partitions.
    last: Option<usize>,
    /// Has the times and the partitions.
    conditions: Conditions,
    /// The offset at which the only partition ends, exclusive.
    before_offset: Option<Offset>,
    /// Whether to stop at the end offsets that the partitions had at the start.
    exits_at_end: bool,
    /// Whether to go on with new records after the range.
    follows: bool,
}

impl Range {
    /// Reads the range from the command line. Returns `None` if no option asks for a range. A
    /// search for records counts as a range too. `has_group` says that the user has named a
    /// consumer group.
    pub(super) fn parse(
        given: &Given,
        conditions: &Conditions,
        has_group: bool,
    ) -> Result<Option<Self>, Stop> {
        given.exclude("last", &["since", "until", "offset", "from-beginning"])?;
        given.exclude("since", &["offset", "from-beginning"])?;
        given.exclude("follow", &["exit-at-end", "before-offset"])?;
        if given.has("before-offset") && !given.has("partition") {
            return Err(Stop::Usage("--before-offset needs --partition.".to_owned()));
        }
        let searches = search::OPTIONS.iter().any(|name| given.has(name));
        if given.has("follow") && !given.has("last") && !searches {
            return Err(Stop::Usage("--follow needs --last, or a search.".to_owned()));
        }

        // These options choose their own start, so they cannot be combined with a group.
        let mut seeking_options =
            ["last", "since", "until", "before-offset"].into_iter().chain(search::OPTIONS);
        let seeking_option = seeking_options.find(|name| given.has(name));
        if has_group && let Some(name) = seeking_option {
            return Err(Stop::Usage(format!("--{name} would move the offsets of the group.")));
        }
        if seeking_option.is_none() && !given.has("exit-at-end") {
            return Ok(None);
        }

        let invalid_value = |name: &str, takes: &str, text: &str| {
            Stop::Usage(format!("--{name} takes {takes}, not '{text}'."))
        };
        let parse_count = |text: &str| {
            text.parse().map_err(|_| invalid_value("last", "a number from 0 up", text))
        };
        let parse_offset = |text: &str| {
            let offset = text.parse::<Offset>().ok().filter(|offset| *offset >= 0);
            offset.ok_or_else(|| invalid_value("before-offset", "a number from 0 up", text))
        };
        let before_offset = given.value("before-offset")?.map(parse_offset).transpose()?;
        Ok(Some(Self {
            last: given.value("last")?.map(parse_count).transpose()?,
            conditions: conditions.clone(),
            before_offset,
            exits_at_end: given.has("exit-at-end") || searches,
            follows: given.has("follow"),
        }))
    }

    /// Returns a consumer at the start of the range, and the `Window` that filters its records and
    /// tells when the range is over.
    ///
    /// A consumer in a group that commits its offsets joins the group as usual, and only gets an
    /// end. Any other consumer is assigned its partitions here, and is moved to the start of the
    /// range in each.
    pub(super) async fn open(
        &self,
        mut settings: Settings,
    ) -> Result<(Consumer, Window), Exception> {
        let mut cluster = settings.cluster();
        let Conditions { since, until, .. } = self.conditions;
        let mut to_read = partitions(&mut cluster, &settings).await?;
        if let Subject::Topic(topic) = &settings.subject {
            self.conditions.check(topic, to_read.len()).map_err(Exception::plain)?;
            to_read.retain(|place| self.conditions.has_partition(place.partition));
        }

        // The range ends at the offsets that the partitions have at this moment.
        let isolation = i8::from(settings.committed_only);
        let mut list_offsets =
            async |time| offsets_at(&mut cluster, &to_read, time, isolation).await;
        let firsts = list_offsets(EARLIEST).await?;
        let mut ends = list_offsets(LATEST).await?;
        if let Some(before) = self.before_offset {
            for (place, end) in &mut ends {
                *end = before.min(*end).max(firsts.get(place).copied().unwrap_or_default());
            }
        }
        let is_bounded = self.exits_at_end
            || self.before_offset.is_some()
            || until.is_some()
            || self.last.is_some();
        let has_end = is_bounded && !self.follows;
        let window_ends = has_end.then(|| Ends::new(ends.clone()));
        let window = Window {
            since,
            until,
            ends: window_ends,
            is_in_group: settings.group.is_some() && settings.auto_commit,
        };
        if window.is_in_group {
            // The group's committed offsets decide where to start.
            return Ok((Consumer::new(settings), window));
        }

        // Find the offset at which each partition starts: by `--since`, by `--offset`, or else by
        // `auto.offset.reset`. `Younger` stands for its value `by_duration`.
        let mut starts = match (since, &settings.subject) {
            (Some(since), _) => list_offsets(since).await?,
            (None, Subject::Partition(_, _, Start::Time(time))) => list_offsets(*time).await?,
            (None, Subject::Partition(_, _, Start::At(offset))) => {
                to_read.iter().map(|place| (place.clone(), *offset)).collect_map()
            }
            (None, _) => match settings.reset {
                Some(Reset::Latest) => ends.clone(),
                Some(Reset::Younger(age)) => {
                    list_offsets((Clock::System.now() - age).max(0)).await?
                }
                _ => firsts.clone(),
            },
        };
        // A group that commits nothing need not be joined. Its committed offsets only replace the
        // starts.
        if let Some(group) = settings.group.take() {
            let committed = offsets::committed(&mut cluster, &group, Some(&to_read)).await?;
            starts
                .extend(committed.into_iter().map(|(place, committed)| (place, committed.offset)));
        }
        for (place, start) in &mut starts {
            let end = ends.get(place).copied().unwrap_or_default();
            // −1 means that no record is new enough.
            *start = if *start < 0 { end } else { end.min(*start) };
        }

        settings.subject = Subject::Partitions(to_read);
        // There is no group any more, so this commits nothing. It makes the consumer record each
        // move of a position, from which the window learns that a partition has reached its end.
        settings.auto_commit = true;
        settings.reset = Some(Reset::Earliest);

        // `--last` reads backwards to find the newest records. A partition with none of them starts
        // at its end.
        if let Some(count) = self.last {
            let tails = read_tails(settings.clone(), &firsts, &ends, count).await?;
            starts = ends;
            starts.extend(find_newest(tails, count));
        }

        let mut consumer = Consumer::new(settings);
        seek(&mut consumer, &starts).await?;
        Ok((consumer, window))
    }
}

/// Lists the partitions to read. Unlike a plain consumer, it neither waits for a missing topic nor
/// creates one.
async fn partitions(
    cluster: &mut Cluster,
    settings: &Settings,
) -> Result<Vec<TopicPartition>, Exception> {
    // With `--include`, `topic` is the text of the pattern, and serves only for the error.
    let (topic, partition, pattern) = match &settings.subject {
        Subject::Include(text) => (text, None, Some(IncludeList::new(text)?)),
        Subject::Partition(topic, partition, _) => (topic, Some(*partition), None),
        Subject::Topic(topic) => (topic, None, None),
        _ => return Ok(Vec::new()),
    };

    // A pattern needs the metadata of all topics.
    let named = if pattern.is_none() { Some(std::slice::from_ref(topic)) } else { None };
    let mut places = Vec::new();
    for metadata in cluster.metadata(named, false).await?.topics {
        let name = metadata.name.unwrap_or_default();
        let is_excluded = metadata.is_internal && settings.exclude_internal_topics;
        if let Some(pattern) = &pattern
            && (!pattern.includes(&name)? || is_excluded)
        {
            continue;
        }
        // A missing topic is reported below, with a suggestion.
        if metadata.partitions.is_empty()
            && metadata.error_code != ErrorCode::UnknownTopicOrPartition.code()
        {
            ClientError::check(metadata.error_code, None)?;
        }
        for index in metadata.partitions.iter().map(|partition| partition.partition_index) {
            if partition.is_none_or(|wanted| wanted == index) {
                places.push(TopicPartition::new(name.clone(), index));
            }
        }
    }
    if !places.is_empty() {
        return Ok(places);
    }

    match partition {
        Some(partition) => {
            Err(Exception::plain(format!("There is no partition {topic}-{partition}.")))
        }
        None => {
            let topics = cluster.metadata(None, false).await?.topics;
            let suggestion = vltava_protocol::text::did_you_mean(
                topic,
                topics.iter().filter_map(|topic| topic.name.as_deref()),
            );
            Err(Exception::plain(format!("There is no topic {topic}.{suggestion}")))
        }
    }
}

/// Waits until the consumer has its partitions, and moves it to `starts`.
async fn seek(consumer: &mut Consumer, starts: &Offsets) -> Result<(), Exception> {
    while consumer.assignment().is_none() {
        consumer.maintain().await?;
    }
    for (place, start) in starts {
        consumer.seek_to(place, Start::At(*start));
    }
    Ok(())
}

/// Finds the timestamps and offsets of the last `count` records of each partition (its `Tail`),
/// between the offsets `firsts` and `ends`.
///
/// The last `count` offsets may hold fewer records, because of compaction and transactions. So this
/// reads backwards in growing steps, until it has enough records or reaches the partition's start.
async fn read_tails(
    mut settings: Settings,
    firsts: &Offsets,
    ends: &Offsets,
    count: usize,
) -> Result<BTreeMap<TopicPartition, Tail>, Exception> {
    // A fetch that waits at the end of a partition would delay the next step.
    settings.max_wait_ms = STEP_WAIT_MS;
    let mut consumer = Consumer::new(settings);
    let mut tails: BTreeMap<TopicPartition, Tail> = BTreeMap::new();
    let first_offset_of = |place: &TopicPartition| firsts.get(place).copied().unwrap_or_default();
    // For each partition that needs more records, the offset from which it has been read.
    let mut read_from = ends.clone();
    let mut step = i64::try_from(count).unwrap_or(i64::MAX);
    loop {
        read_from.retain(|place, unread_end| {
            *unread_end > first_offset_of(place) && tails.get(place).map_or(0, Tail::len) < count
        });
        if read_from.is_empty() {
            return Ok(tails);
        }

        // Read the next stretch before what has been read, and put its records in front of the
        // others.
        let mut starts = Offsets::new();
        for (place, unread_end) in &read_from {
            starts
                .insert(place.clone(), unread_end.saturating_sub(step).max(first_offset_of(place)));
        }
        seek(&mut consumer, &starts).await?;
        let window = Window { ends: Some(Ends::new(read_from)), ..Window::default() };
        for (place, mut earlier) in read_window(&mut consumer, &window, count).await? {
            let tail = tails.entry(place).or_default();
            earlier.append(tail);
            *tail = earlier;
        }
        read_from = starts;
        step = step.saturating_mul(GROWTH);
    }
}

/// Reads all records in `window`, and returns the timestamps and offsets of the last `count`
/// records of each partition.
async fn read_window(
    consumer: &mut Consumer,
    window: &Window,
    count: usize,
) -> Result<BTreeMap<TopicPartition, Tail>, Exception> {
    /// The longest time without a record.
    const SILENCE: Duration = Duration::from_secs(60);

    let mut tails: BTreeMap<TopicPartition, Tail> = BTreeMap::new();
    let mut last_chunk_at = std::time::Instant::now();
    while !window.is_done(consumer) {
        // `poll` returns `None` at short intervals, because a position can advance without a
        // record.
        let Some(chunk) = window.poll(consumer, None).await? else {
            if last_chunk_at.elapsed() > SILENCE {
                return Err(Exception::plain(
                    "The last records cannot be found: no leader returns them.",
                ));
            }
            continue;
        };
        last_chunk_at = std::time::Instant::now();

        let tail = tails.entry(chunk.partition.clone()).or_default();
        let next = window.part_of(&chunk).for_each_record(|_, record, _| {
            tail.push_back((record.timestamp, record.offset));
            if tail.len() > count {
                tail.pop_front();
            }
            ControlFlow::Continue(())
        })?;
        consumer.mark_consumed(&chunk, next);
    }
    Ok(tails)
}

/// Picks the `count` newest records over all partitions, and returns the offset of the first of
/// them in each partition.
fn find_newest(mut tails: BTreeMap<TopicPartition, Tail>, count: usize) -> Offsets {
    // The heap holds each partition's last record that has not been picked yet.
    let mut candidates: BinaryHeap<_> = tails
        .iter_mut()
        .filter_map(|(place, tail)| Some((tail.pop_back()?, place.clone())))
        .collect();
    let mut starts = Offsets::new();
    for _ in 0..count {
        let Some(((_, offset), place)) = candidates.pop() else { break };
        let before = tails.get_mut(&place).and_then(Tail::pop_back);
        if let Some(record) = before {
            candidates.push((record, place.clone()));
        }
        starts.insert(place, offset);
    }
    starts
}
