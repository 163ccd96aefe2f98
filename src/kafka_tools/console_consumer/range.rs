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
use vltava_protocol::clock::Clock;
use vltava_protocol::collect::CollectMap;
use vltava_protocol::error::ErrorCode;
use vltava_protocol::types::{Millis, Offset, TopicPartition};
use vltava_tools::options::{Exception, Given, Stop};
use vltava_tools::time;
use vltava_tools::tool::IncludeList;

/// The factor by which each step backwards is longer than the one before.
const GROWTH: i64 = 4;
/// `fetch.max.wait.ms` while reading backwards: a fetch that waits at the end delays the next step.
const STEP_WAIT_MS: i32 = 10;

type Offsets = BTreeMap<TopicPartition, Offset>;
/// The timestamps and offsets of a partition's last records, in the order of the log.
type Tail = VecDeque<(Millis, Offset)>;

/// The records that the command line asks for.
#[derive(Clone, Copy, Debug)]
pub(super) struct Range {
    last: Option<usize>,
    since: Option<Millis>,
    until: Option<Millis>,
    exits_at_end: bool,
    follows: bool,
}

impl Range {
    /// None without any of the options.
    pub(super) fn of(given: &Given, has_group: bool) -> Result<Option<Self>, Stop> {
        given.exclude("last", &["since", "until", "offset", "from-beginning"])?;
        given.exclude("since", &["offset", "from-beginning"])?;
        given.exclude("follow", &["exit-at-end"])?;
        let searches = super::search::OPTIONS.iter().any(|name| given.has(name));
        if given.has("follow") && !given.has("last") && !searches {
            return Err(Stop::Usage("--follow needs --last, or a search.".to_owned()));
        }
        match ["last", "since", "until"]
            .into_iter()
            .chain(super::search::OPTIONS)
            .find(|name| given.has(name))
        {
            Some(name) if has_group => {
                return Err(Stop::Usage(format!("--{name} would move the offsets of the group.")));
            }
            None if !given.has("exit-at-end") => return Ok(None),
            _ => {}
        }
        let wrong = |name: &str, takes: &str, text: &str| {
            Stop::Usage(format!("--{name} takes {takes}, not '{text}'."))
        };
        let now = Clock::System.now();
        let time = |name: &str| {
            let takes = time::MOMENTS;
            let read = |text| time::parse_moment(text, now).ok_or_else(|| wrong(name, takes, text));
            given.value(name)?.map(read).transpose()
        };
        let count =
            |text: &str| text.parse().map_err(|_| wrong("last", "a number from 0 up", text));
        let since = time("since")?;
        let until = time("until")?;
        if since.zip(until).is_some_and(|(since, until)| since >= until) {
            return Err(Stop::Usage("--since must be earlier than --until.".to_owned()));
        }
        Ok(Some(Self {
            last: given.value("last")?.map(count).transpose()?,
            since,
            until,
            exits_at_end: given.has("exit-at-end") || (searches && !given.has("until")),
            follows: given.has("follow"),
        }))
    }

    /// A consumer at the start of the range, and the window that ends it. With a `key`, it reads only the partition
    /// that Java's producers choose for that.
    pub(super) async fn open(
        self,
        mut settings: Settings,
        key: Option<&str>,
    ) -> Result<(Consumer, Window), Exception> {
        let mut cluster = settings.cluster();
        let mut places = partitions(&mut cluster, &settings).await?;
        if let Some((key, count @ 2..)) = key.zip(u32::try_from(places.len()).ok()) {
            let own = vltava_client::partitioner::partition_of(key.as_bytes(), count);
            places.retain(|place| u32::try_from(place.partition) == Ok(own));
            vltava_tools::complain(&format!(
                "Searching partition {own}, where Java's producers put this key, and the others only if it has none. \
                 --all-partitions searches all.\n"
            ));
        }
        let isolation = i8::from(settings.committed_only);
        let mut at = async |time| offsets_at(&mut cluster, &places, time, isolation).await;
        let firsts = at(EARLIEST).await?;
        let ends = at(LATEST).await?;
        let is_bounded = self.exits_at_end || self.until.is_some() || self.last.is_some();
        let window = Window {
            since: self.since,
            until: self.until,
            stops_at_until: !self.exits_at_end,
            ends: (is_bounded && !self.follows).then(|| Ends::new(ends.clone())),
            is_in_group: settings.group.is_some() && settings.auto_commit,
        };
        if window.is_in_group {
            return Ok((Consumer::new(settings), window));
        }
        let mut starts = match (self.since, &settings.subject) {
            (Some(since), _) => at(since).await?,
            (None, Subject::Partition(_, _, Start::Time(time))) => at(*time).await?,
            (None, Subject::Partition(_, _, Start::At(offset))) => {
                places.iter().map(|place| (place.clone(), *offset)).collect_map()
            }
            (None, _) => match settings.reset {
                Some(Reset::Latest) => ends.clone(),
                Some(Reset::Younger(age)) => at((Clock::System.now() - age).max(0)).await?,
                _ => firsts.clone(),
            },
        };
        // A group that commits nothing need not be joined.
        if let Some(group) = settings.group.take() {
            let committed = offsets::committed(&mut cluster, &group, Some(&places)).await?;
            starts.extend(committed.into_iter().map(|(place, found)| (place, found.offset)));
        }
        for (place, start) in &mut starts {
            let end = ends.get(place).copied().unwrap_or_default();
            // −1 means that no record is new enough.
            *start = if *start < 0 { end } else { end.min(*start) };
        }
        settings.subject = Subject::Partitions(places);
        // Without a group nothing is committed, and the consumer notes each move of a position for the window.
        settings.auto_commit = true;
        settings.reset = Some(Reset::Earliest);
        if let Some(count) = self.last {
            let tails = tails(settings.clone(), &firsts, &ends, count).await?;
            starts = ends;
            starts.extend(newest(tails, count));
        }
        let mut consumer = Consumer::new(settings);
        seek(&mut consumer, &starts).await?;
        Ok((consumer, window))
    }
}

/// The partitions to read. A range waits for no topic, and creates none.
async fn partitions(
    cluster: &mut Cluster,
    settings: &Settings,
) -> Result<Vec<TopicPartition>, Exception> {
    let (topic, partition, list) = match &settings.subject {
        Subject::Include(text) => (text, None, Some(IncludeList::new(text)?)),
        Subject::Partition(topic, partition, _) => (topic, Some(*partition), None),
        Subject::Topic(topic) => (topic, None, None),
        _ => return Ok(Vec::new()),
    };
    let named = list.is_none().then_some(std::slice::from_ref(topic));
    let mut places = Vec::new();
    for found in cluster.metadata(named, false).await?.topics {
        let name = found.name.unwrap_or_default();
        if let Some(list) = &list
            && (!list.includes(&name)? || (found.is_internal && settings.exclude_internal_topics))
        {
            continue;
        }
        if found.partitions.is_empty()
            && found.error_code != ErrorCode::UnknownTopicOrPartition.code()
        {
            ClientError::check(found.error_code, None)?;
        }
        let all = found.partitions.iter().map(|one| one.partition_index);
        let wanted = all.filter(|one| partition.is_none_or(|partition| partition == *one));
        places.extend(wanted.map(|one| TopicPartition::new(name.clone(), one)));
    }
    match partition {
        _ if !places.is_empty() => Ok(places),
        Some(partition) => {
            Err(Exception::plain(format!("There is no partition {topic}-{partition}.")))
        }
        None => {
            let all = cluster.metadata(None, false).await?.topics;
            let meant = vltava_protocol::text::did_you_mean(
                topic,
                all.iter().filter_map(|it| it.name.as_deref()),
            );
            Err(Exception::plain(format!("There is no topic {topic}.{meant}")))
        }
    }
}

async fn offsets_at(
    cluster: &mut Cluster,
    places: &[TopicPartition],
    time: Millis,
    isolation: i8,
) -> Result<Offsets, ClientError> {
    let times = places.iter().map(|place| (place.clone(), time)).collect_map();
    let mut topics: Vec<_> = places.iter().map(|place| place.topic.clone()).collect();
    topics.dedup();
    let attempt = async |cluster: &mut Cluster| {
        cluster.metadata(Some(&topics), false).await?;
        let found = offsets::list_offsets(cluster, &times, isolation).await?;
        found.into_iter().map(|(place, offset)| Ok((place, offset?))).collect()
    };
    cluster.retry(attempt).await
}

async fn seek(consumer: &mut Consumer, starts: &Offsets) -> Result<(), Exception> {
    while consumer.assignment().is_none() {
        consumer.maintain().await?;
    }
    for (place, start) in starts {
        consumer.seek_to(place, Start::At(*start));
    }
    Ok(())
}

/// The last `count` records of each partition, read backwards in growing steps.
async fn tails(
    mut settings: Settings,
    firsts: &Offsets,
    ends: &Offsets,
    count: usize,
) -> Result<BTreeMap<TopicPartition, Tail>, Exception> {
    settings.max_wait_ms = STEP_WAIT_MS;
    let mut consumer = Consumer::new(settings);
    let mut tails: BTreeMap<TopicPartition, Tail> = BTreeMap::new();
    let first = |place: &TopicPartition| firsts.get(place).copied().unwrap_or_default();
    let mut open = ends.clone();
    let mut step = i64::try_from(count).unwrap_or(i64::MAX);
    loop {
        open.retain(|place, end| {
            *end > first(place) && tails.get(place).map_or(0, Tail::len) < count
        });
        if open.is_empty() {
            return Ok(tails);
        }
        let back = |(place, end): (&TopicPartition, &Offset)| {
            (place.clone(), end.saturating_sub(step).max(first(place)))
        };
        let starts: Offsets = open.iter().map(back).collect_map();
        seek(&mut consumer, &starts).await?;
        let window = Window { ends: Some(Ends::new(open)), ..Window::default() };
        for (place, mut earlier) in read(&mut consumer, &window, count).await? {
            let tail = tails.entry(place).or_default();
            earlier.append(tail);
            *tail = earlier;
        }
        open = starts;
        step = step.saturating_mul(GROWTH);
    }
}

/// The last `count` records of each partition in a window.
async fn read(
    consumer: &mut Consumer,
    window: &Window,
    count: usize,
) -> Result<BTreeMap<TopicPartition, Tail>, Exception> {
    /// The longest time without a record.
    const SILENCE: Duration = Duration::from_secs(60);
    let mut found: BTreeMap<TopicPartition, Tail> = BTreeMap::new();
    let mut heard = std::time::Instant::now();
    while !window.is_done(consumer) {
        let Some(chunk) = window.poll(consumer, None).await? else {
            if heard.elapsed() > SILENCE {
                return Err(Exception::plain(
                    "The last records cannot be found: no leader returns them.",
                ));
            }
            continue;
        };
        heard = std::time::Instant::now();
        let tail = found.entry(chunk.place.clone()).or_default();
        let next = window.part_of(&chunk).each(|_, record, _| {
            tail.push_back((record.timestamp, record.offset));
            if tail.len() > count {
                tail.pop_front();
            }
            ControlFlow::Continue(())
        })?;
        consumer.mark_consumed(&chunk, next);
    }
    Ok(found)
}

/// The offsets from which the partitions have the `count` newest records together.
fn newest(mut tails: BTreeMap<TopicPartition, Tail>, count: usize) -> Offsets {
    let last =
        |(place, tail): (&TopicPartition, &mut Tail)| Some((tail.pop_back()?, place.clone()));
    let mut candidates: BinaryHeap<_> = tails.iter_mut().filter_map(last).collect();
    let mut starts = Offsets::new();
    for _ in 0..count {
        let Some(((_, offset), place)) = candidates.pop() else { break };
        let before = tails.get_mut(&place).and_then(Tail::pop_back);
        candidates.extend(before.map(|record| (record, place.clone())));
        starts.insert(place, offset);
    }
    starts
}
