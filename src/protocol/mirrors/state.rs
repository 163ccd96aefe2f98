//! The state of mirrored topics, which are copies of another cluster's topics, and of their partitions,
//! with its text in metadata and in responses. Values only.
//!
//! A text has one `name=value` on each line. Unknown names are skipped, so that a later release can add some.

use std::fmt::{Display, Write};
use std::str::FromStr;

use crate::types::{LeaderEpoch, Millis, NodeId, Offset, PartitionId, TopicId};

/// The most aborted transactions that a stop lists for one partition.
pub const ABORTED_LISTED_MAX: usize = 500;
const REASON_CHARS_MAX: usize = 1_000;
/// The most former sources that a mirror remembers.
const FORMER_CLUSTERS_MAX: usize = 8;

/// Parses the value of the line `name=value` in `text`. Returns `None` if it is missing or invalid.
fn field<T: FromStr>(text: &str, name: &str) -> Option<T> {
    text.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix('='))?.parse().ok()
}

/// Appends the line `name=value` to `text`, if there is a value. Line breaks in it become spaces.
fn put(text: &mut String, name: &str, value: Option<impl Display>) {
    if let Some(value) = value {
        // Writing to a string cannot fail.
        let _ = writeln!(text, "{name}={}", value.to_string().replace(['\n', '\r'], " "));
    }
}

/// A failure reason as one short line. It may quote the source, so control characters are removed before printing.
pub fn plain_reason(reason: &str) -> String {
    reason
        .chars()
        .take(REASON_CHARS_MAX)
        .map(|letter| if letter.is_control() { ' ' } else { letter })
        .collect()
}

/// The phase of a mirrored topic. It rejects writes in all phases but the last.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Phase {
    /// Records are copied.
    #[default]
    Mirroring,
    /// Nothing is copied.
    Paused,
    /// A graceful stop is copying the last records. It can still be cancelled.
    Draining,
    /// The topic is being detached from the source: open transactions are aborted, and the source's producers are
    /// forgotten.
    Sealing,
    /// An ordinary topic again.
    Stopped,
}

impl Phase {
    const NAMES: [(Self, &str); 5] = [
        (Self::Mirroring, "mirroring"),
        (Self::Paused, "paused"),
        (Self::Draining, "draining"),
        (Self::Sealing, "sealing"),
        (Self::Stopped, "stopped"),
    ];

    /// Reads the phase from an encoded [`Mirror`]. A phase of a later release counts as paused.
    pub fn decode(text: &str) -> Option<Self> {
        let name: String = field(text, "phase")?;
        let entry = Self::NAMES.into_iter().find(|(_, phase_name)| *phase_name == name);
        Some(entry.map_or(Self::Paused, |(phase, _)| phase))
    }

    /// The phase's name in the encoded state.
    pub const fn name(self) -> &'static str {
        Self::NAMES[self as usize].1
    }
}

/// How a stopped mirror has taken the place of its source.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Handover {
    /// By a planned switch. The source's producers go on here.
    Switched,
    /// By a failover, of which the source does not know yet.
    FenceDue,
    /// By a failover. The source's topic takes no writes any more.
    Fenced,
    /// By a failover from a source that has no fences, such as Apache Kafka.
    Unfenced,
}

impl Handover {
    /// The name in the encoded state.
    pub const fn name(self) -> &'static str {
        ["switched", "fence-due", "fenced", "unfenced"][self as usize]
    }

    /// The value with this name.
    pub fn from_name(name: &str) -> Option<Self> {
        [Self::Switched, Self::FenceDue, Self::Fenced, Self::Unfenced]
            .into_iter()
            .find(|handover| handover.name() == name)
    }
}

/// A topic that is mirrored, or was.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Mirror {
    /// The name of the topic's mirror link.
    pub link: String,
    /// The topic's mirroring phase.
    pub phase: Phase,
    /// The id of the source's cluster.
    pub source_cluster: String,
    /// The topic's id at the source; zero if the source has no topic ids.
    pub source_topic: TopicId,
    /// Counts mirror starts in both directions, to decide which of two stops is the later.
    pub generation: i64,
    /// Whether the partitions may remove the records outside of their [`Stored::keep`].
    pub may_cut: bool,
    /// Whether the stop is graceful: the source has confirmed that all records have arrived.
    pub is_in_order: bool,
    /// How the stopped mirror has replaced its source. It is `None` after a stop that leaves the
    /// source alone.
    pub handover: Option<Handover>,
    /// The topic's name at the source, if its link renames topics.
    pub source_name: Option<String>,
    /// The clusters that were the source before the mirror has followed its topic to a standby,
    /// the latest first.
    pub former_clusters: Vec<String>,
    /// Whether the source had forgotten the switch, and its topic has been fenced a second time.
    pub is_fenced_again: bool,
}

impl Mirror {
    /// Returns the topic's name at the source. `here` is its name in this cluster.
    pub fn name_at_source<'a>(&'a self, here: &'a str) -> &'a str {
        self.source_name.as_deref().unwrap_or(here)
    }

    /// Takes the source of `successor` in the place of the present one.
    pub fn follow(&mut self, successor: Self) {
        let former = std::mem::replace(&mut self.source_cluster, successor.source_cluster);
        self.source_topic = successor.source_topic;
        self.generation = successor.generation;

        self.former_clusters.retain(|cluster| *cluster != self.source_cluster);
        self.former_clusters.insert(0, former);
        self.former_clusters.truncate(FORMER_CLUSTERS_MAX);
    }

    /// The name under which the registry knows the source's schemas: the link's context, or else the source's id.
    pub fn registry(&self) -> String {
        match self.source_name {
            Some(_) => super::link::context_of(&self.link),
            None => self.source_cluster.clone(),
        }
    }

    /// The clusters in which the topic takes writes, in words.
    pub const fn writers(&self) -> &'static str {
        match (self.phase, self.handover) {
            (Phase::Stopped, Some(Handover::Switched | Handover::Fenced)) => "this cluster",
            (Phase::Stopped, Some(Handover::FenceDue)) => {
                "this cluster, and the source until the link has fenced it"
            }
            (Phase::Stopped, _) => "this cluster, and perhaps the source",
            _ => "the source",
        }
    }

    /// Encodes the topic's mirror state as `name=value` lines.
    pub fn encode(&self) -> String {
        let mut text = String::new();
        put(&mut text, "link", Some(&self.link));
        put(&mut text, "phase", Some(self.phase.name()));
        put(&mut text, "source.cluster", Some(&self.source_cluster));
        put(&mut text, "source.topic", Some(self.source_topic));
        put(&mut text, "generation", Some(self.generation));
        put(&mut text, "may.cut", Some(self.may_cut));
        put(&mut text, "in.order", Some(self.is_in_order));
        put(&mut text, "handover", self.handover.map(Handover::name));
        put(&mut text, "source.name", self.source_name.as_ref());
        put(&mut text, "fenced.again", self.is_fenced_again.then_some(true));
        for cluster in &self.former_clusters {
            put(&mut text, "former.cluster", Some(cluster));
        }
        text
    }

    /// Parses the encoded form. An unknown phase counts as paused, in which nothing changes.
    pub fn decode(text: &str) -> Option<Self> {
        Some(Self {
            link: field(text, "link")?,
            phase: Phase::decode(text)?,
            source_cluster: field(text, "source.cluster")?,
            source_topic: field(text, "source.topic").unwrap_or_default(),
            generation: field(text, "generation")?,
            may_cut: field(text, "may.cut")?,
            is_in_order: field(text, "in.order")?,
            handover: field::<String>(text, "handover").as_deref().and_then(Handover::from_name),
            source_name: field(text, "source.name"),
            is_fenced_again: field(text, "fenced.again").unwrap_or_default(),
            former_clusters: text
                .lines()
                .filter_map(|line| line.strip_prefix("former.cluster="))
                .map(str::to_owned)
                .collect(),
        })
    }
}

/// The end of a log prefix: an offset and a leader epoch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Point {
    /// The offset after the last record of the log prefix.
    pub offset: Offset,
    /// The leader epoch of the log prefix's last record; −1 without records.
    pub epoch: LeaderEpoch,
}

impl Point {
    /// The end of an empty log prefix.
    pub const NOTHING: Self = Self { offset: 0, epoch: -1 };

    fn read(text: &str, name: &str) -> Option<Self> {
        let point: String = field(text, name)?;
        let (offset, epoch) = point.split_once('@')?;
        Some(Self { offset: offset.parse().ok()?, epoch: epoch.parse().ok()? })
    }

    fn text(self) -> String {
        format!("{}@{}", self.offset, self.epoch)
    }
}

/// The position at which a partition stopped mirroring.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Stop {
    /// The end of the mirrored records: its offset is the first that has not arrived.
    pub at: Point,
    /// Batches of this leader epoch and of later ones are this cluster's own.
    pub own_epoch: LeaderEpoch,
    /// The source's last known end; none if this leader has never reached the source.
    pub source_end: Option<Offset>,
    /// The producer id and the first offset of transactions that the stop aborts: at most [`ABORTED_LISTED_MAX`].
    pub aborted: Vec<(i64, Offset)>,
    /// The total number of transactions that stopping the mirror aborts, listed or not.
    pub aborted_count: usize,
    /// Whether the control markers written by the stop are committed.
    pub is_sealed: bool,
}

impl Stop {
    /// Reads the lines about the stop from an encoded [`Stored`], if it has them.
    fn read(text: &str) -> Option<Self> {
        let listed: String = field(text, "aborted")?;
        let aborted = listed
            .split(',')
            .filter_map(|transaction| {
                let (producer_id, first_offset) = transaction.split_once('@')?;
                Some((producer_id.parse().ok()?, first_offset.parse().ok()?))
            })
            .collect();
        Some(Self {
            at: Point::read(text, "stop")?,
            own_epoch: field(text, "own.epoch")?,
            source_end: field(text, "stop.source.end"),
            aborted,
            aborted_count: field(text, "aborted.count")?,
            is_sealed: field(text, "sealed")?,
        })
    }
}

/// Where the records of a partition's last truncation are set aside.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Aside {
    /// The wall-clock time at which the set-aside truncated records will be deleted.
    pub until: Millis,
    /// The broker that holds the set-aside truncated records.
    pub broker: NodeId,
    /// The directory that holds the set-aside truncated records.
    pub path: String,
}

impl Aside {
    fn read(text: &str) -> Option<Self> {
        let line: String = field(text, "aside")?;
        let mut words = line.splitn(3, ' ');
        let until = words.next()?.parse().ok()?;
        let broker = words.next()?.parse().ok()?;
        Some(Self { until, broker, path: words.next()?.to_owned() })
    }

    fn text(&self) -> String {
        format!("{} {} {}", self.until, self.broker, self.path)
    }
}

/// The number of offsets that a truncation removes from a partition.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Loss {
    /// The number of offsets removed because they precede the source's log start offset.
    pub head: i64,
    /// The number of offsets removed from the end of the log.
    pub tail: i64,
    /// Whether the tail is the whole log, which is then copied again.
    pub is_whole: bool,
}

impl Loss {
    /// The sum of head and tail.
    pub const fn total(self) -> i64 {
        self.head.saturating_add(self.tail)
    }

    /// Encodes the numbers of removed offsets as text.
    pub fn encode(self) -> String {
        format!("head={}\ntail={}\nwhole={}\n", self.head, self.tail, self.is_whole)
    }

    /// Parses the text of [`Self::encode`], or the plain total that earlier releases respond with.
    pub fn decode(text: &str) -> Option<Self> {
        if let Ok(tail) = text.parse() {
            return Some(Self { tail, ..Self::default() });
        }
        let head = field(text, "head")?;
        let tail = field(text, "tail")?;
        Some(Self { head, tail, is_whole: field(text, "whole")? })
    }
}

/// The part of a mirrored partition's state that is in the metadata.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Stored {
    /// The end of the part of the log that may be kept; none once all replicas have truncated the rest.
    pub keep: Option<Point>,
    /// The first offset to keep, if the source's log starts later and the link follows its retention.
    pub keep_from: Option<Offset>,
    /// Whether the link's settings allow the partition's pending truncation.
    pub may_cut: bool,
    /// The point from which a failed partition could continue. Only a recovery with truncation makes it
    /// [`Stored::keep`].
    pub proposed: Option<Point>,
    /// The reason why mirroring of the partition has failed.
    pub failure: Option<String>,
    /// The partition's stop position, set once it accepts no more mirrored records.
    pub stop: Option<Stop>,
    /// The number of offsets at the source's start that local retention had deleted at a graceful stop.
    pub expired: Option<i64>,
    /// For a compacted topic: a wall-clock time up to which all records had arrived. It may not be the latest such
    /// time.
    pub caught_up_at: Option<Millis>,
    /// Where the records of the partition's last truncation are set aside.
    pub aside: Option<Aside>,
    /// The offset of the first record that is known to have arrived without its masked fields.
    pub masked_from: Option<Offset>,
}

impl Stored {
    /// Keeps only the fields that a start request may set.
    pub fn planned(self) -> Self {
        Self { keep: self.keep, keep_from: self.keep_from, ..Self::default() }
    }

    /// The state after a recovery. Without `truncate` the partition is compared with its source again.
    pub fn recovered(self, truncate: bool) -> Self {
        let keep = if truncate { self.proposed.or(self.keep) } else { self.keep };
        Self { keep, proposed: None, failure: None, ..self }
    }

    /// Encodes the state that the metadata stores for a mirrored partition, as `name=value` lines.
    /// A field that is `None` gets no line.
    pub fn encode(&self) -> String {
        let mut text = String::new();
        // A pending truncation: the end and the start of the part of the log that is kept, and
        // whether the link's settings allow it.
        put(&mut text, "keep", self.keep.map(Point::text));
        put(&mut text, "keep.from", self.keep_from);
        put(&mut text, "may.cut", self.may_cut.then_some(true));
        // The point from which a failed partition could continue if a recovery truncated it there.
        put(&mut text, "proposed", self.proposed.map(Point::text));

        // How many of the source's first offsets local retention had deleted at a graceful stop.
        put(&mut text, "expired", self.expired);
        // A time up to which all records of a compacted topic had arrived.
        put(&mut text, "caught.up.at", self.caught_up_at);
        // Where the records of the last truncation are backed up.
        put(&mut text, "aside", self.aside.as_ref().map(Aside::text));
        // The first offset known to have arrived with fields that the source has hidden.
        put(&mut text, "masked.from", self.masked_from);
        put(&mut text, "failure", self.failure.as_deref().map(plain_reason));

        if let Some(stop) = &self.stop {
            // Mirroring has stopped at `stop.at`, and batches from `own_epoch` on are this
            // cluster's own. The stop aborts the open transactions, each listed as
            // `PRODUCER_ID@FIRST_OFFSET`. It is "sealed" once the markers that it writes are
            // committed.
            let listed: Vec<_> = stop
                .aborted
                .iter()
                .take(ABORTED_LISTED_MAX)
                .map(|(id, first)| format!("{id}@{first}"))
                .collect();
            put(&mut text, "stop", Some(stop.at.text()));
            put(&mut text, "own.epoch", Some(stop.own_epoch));
            put(&mut text, "stop.source.end", stop.source_end);
            put(&mut text, "aborted", Some(listed.join(",")));
            put(&mut text, "aborted.count", Some(stop.aborted_count));
            put(&mut text, "sealed", Some(stop.is_sealed));
        }
        text
    }

    /// Parses the encoded form.
    pub fn decode(text: &str) -> Self {
        Self {
            keep: Point::read(text, "keep"),
            keep_from: field(text, "keep.from"),
            may_cut: field(text, "may.cut").unwrap_or_default(),
            proposed: Point::read(text, "proposed"),
            failure: field(text, "failure"),
            stop: Stop::read(text),
            expired: field(text, "expired"),
            caught_up_at: field(text, "caught.up.at"),
            aside: Aside::read(text),
            masked_from: field(text, "masked.from"),
        }
    }
}

/// The state of a partition, by the names of KIP-1279.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum State {
    /// The partition's replicas truncate the records that the source does not have.
    LogAlignment,
    /// The partition's leader epoch must first rise above the source's.
    EpochFencing,
    /// The partition copies records from the source.
    Mirroring,
    /// Mirroring of the partition waits to be resumed.
    Paused,
    /// The partition is on its way to [`State::Stopped`].
    Stopping,
    /// Mirroring has ended, and the partition accepts writes.
    Stopped,
    /// Mirroring of the partition has failed, and waits for a recovery or a failover.
    Failed,
}

impl State {
    /// The name in KIP-1279.
    pub const fn name(self) -> &'static str {
        match self {
            Self::LogAlignment => "LOG_ALIGNMENT",
            Self::EpochFencing => "EPOCH_FENCING",
            Self::Mirroring => "MIRRORING",
            Self::Paused => "PAUSED",
            Self::Stopping => "STOPPING",
            Self::Stopped => "STOPPED",
            Self::Failed => "FAILED",
        }
    }
}

/// A mirrored partition at one moment. Only its leader knows the optional parts.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Status {
    /// The partition's number.
    pub partition: PartitionId,
    /// The partition's mirror state in the cluster metadata.
    pub stored: Stored,
    /// The partition's leader, if it has responded.
    pub leader: Option<NodeId>,
    /// The mirrored partition's high watermark.
    pub end: Option<Offset>,
    /// The source's high watermark at the last contact.
    pub source_end: Option<Offset>,
    /// The time since the partition last had all records of the source.
    pub lag_ms: Option<Millis>,
    /// The wall-clock time of the last successful response from the source.
    pub contact_at: Option<Millis>,
    /// The reason why the partition makes no progress. It retries by itself.
    pub problem: Option<String>,
    /// Whether the partition's leader epoch is not above the source's yet.
    pub is_fencing: bool,
    /// The bytes that this leader has mirrored.
    pub bytes: u64,
    /// The number of offsets that this leader has truncated.
    pub cut: i64,
    /// The offsets that the source has deleted before this leader could fetch them.
    pub missed: i64,
}

impl Status {
    /// The partition's state while its topic is in `phase`.
    pub const fn state(&self, phase: Phase) -> State {
        match phase {
            Phase::Stopped => State::Stopped,
            Phase::Sealing => State::Stopping,
            _ if self.stored.failure.is_some() => State::Failed,
            Phase::Draining => State::Stopping,
            Phase::Paused => State::Paused,
            Phase::Mirroring if self.stored.keep.is_some() => State::LogAlignment,
            Phase::Mirroring if self.is_fencing => State::EpochFencing,
            Phase::Mirroring => State::Mirroring,
        }
    }

    /// The offsets that the source is known to have, and that are not committed here.
    pub fn lag(&self) -> Option<i64> {
        Some(self.source_end?.saturating_sub(self.end?).max(0))
    }

    /// Encodes the status as `name=value` lines, without the partition number.
    pub fn encode(&self) -> String {
        let mut text = self.stored.encode();
        put(&mut text, "leader", self.leader);
        put(&mut text, "end", self.end);
        put(&mut text, "source.end", self.source_end);
        put(&mut text, "lag.ms", self.lag_ms);
        put(&mut text, "contact.at", self.contact_at);
        put(&mut text, "problem", self.problem.as_deref().map(plain_reason));
        put(&mut text, "fencing", Some(self.is_fencing));
        put(&mut text, "bytes", Some(self.bytes));
        put(&mut text, "cut", Some(self.cut));
        put(&mut text, "missed", Some(self.missed));
        text
    }

    /// Reads the text of [`Self::encode`].
    pub fn decode(partition: PartitionId, text: &str) -> Self {
        Self {
            partition,
            stored: Stored::decode(text),
            leader: field(text, "leader"),
            end: field(text, "end"),
            source_end: field(text, "source.end"),
            lag_ms: field(text, "lag.ms"),
            contact_at: field(text, "contact.at"),
            problem: field(text, "problem"),
            is_fencing: field(text, "fencing").unwrap_or_default(),
            bytes: field(text, "bytes").unwrap_or_default(),
            cut: field(text, "cut").unwrap_or_default(),
            missed: field(text, "missed").unwrap_or_default(),
        }
    }
}

/// A mirrored topic with its partitions, in their order.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Described {
    /// The topic's name in this cluster.
    pub topic: String,
    /// The topic's mirror state.
    pub mirror: Mirror,
    /// The status of each partition of the topic.
    pub partitions: Vec<Status>,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn states_round_trip_through_text() {
        for (phase, _) in Phase::NAMES {
            let mirror = Mirror { link: "east".to_owned(), phase, ..Mirror::default() };
            assert_eq!(Mirror::decode(&mirror.encode()), Some(mirror));
        }
        let stop = Stop {
            at: Point { offset: 7, epoch: 3 },
            own_epoch: 14,
            source_end: Some(9),
            aborted: vec![(1, 2), (3, 4)],
            aborted_count: 2,
            is_sealed: true,
        };
        let stored = Stored {
            keep: Some(Point::NOTHING),
            keep_from: Some(3),
            may_cut: true,
            proposed: Some(stop.at),
            failure: None,
            stop: Some(stop),
            expired: Some(2),
            caught_up_at: Some(99),
            masked_from: Some(4),
            aside: Some(Aside { until: 5, broker: 1, path: "/a b/t-0/cut.1".to_owned() }),
        };
        let status = Status { partition: 2, stored, end: Some(7), ..Status::default() };
        assert_eq!(Status::decode(2, &status.encode()), status);
        let forged = Stored { failure: Some("a\nkeep=1@1".to_owned()), ..Stored::default() };
        assert_eq!(Stored::decode(&forged.encode()).keep, None);
    }

    #[test]
    fn a_mirror_remembers_each_former_source_once() {
        let at = |cluster: &str| Mirror { source_cluster: cluster.to_owned(), ..Mirror::default() };
        let mut mirror = at("east");
        for cluster in ["west", "north", "east"] {
            mirror.follow(at(cluster));
        }
        assert_eq!(mirror.source_cluster, "east");
        assert_eq!(mirror.former_clusters, ["north", "west"]);
        assert_eq!(Mirror::decode(&mirror.encode()), Some(mirror));
    }

    #[test]
    fn reasons_lose_their_control_characters() {
        let reason = Some("a\u{1b}[2J\u{9b}b\u{7}".to_owned());
        let stored = Stored { failure: reason.clone(), ..Stored::default() };
        let text = Status { stored, problem: reason, ..Status::default() }.encode();
        let status = Status::decode(0, &text);
        assert_eq!(status.problem.as_deref(), Some("a [2J b "));
        assert_eq!(status.stored.failure, status.problem);
    }
}
