//! A share session with one node: the partitions that the node knows of, and the acknowledgements that it has not got
//! yet. Pure.
//!
//! Each request of a session has the next epoch, so there is one at a time. The first names all partitions, later ones
//! only what has changed. When the node has dropped the session, its acknowledgements are worthless: the records are
//! available to others.

use std::collections::{BTreeMap, BTreeSet};

use super::settings::Settings;
use vltava_protocol::error::ErrorCode;
use vltava_protocol::types::{Offset, TopicIdPartition, Uuid};
use vltava_protocol::wire::messages::share_acknowledge::{
    self, AcknowledgePartition, AcknowledgeTopic, ShareAcknowledgeRequest,
};
use vltava_protocol::wire::messages::share_fetch::{
    self, FetchPartition, FetchTopic, ForgottenTopic, ShareFetchRequest,
};

/// The epoch of the request that ends a session.
const FINAL: i32 = -1;

/// How a member acknowledges a record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum AcknowledgeType {
    /// There is no record at the offset.
    Gap = 0,
    /// The record was processed successfully.
    Accept = 1,
    /// The record is released, and becomes available to others.
    Release = 2,
    /// The record is not delivered again.
    Reject = 3,
    /// The member needs more time, and renews the record's lock.
    Renew = 4,
}

impl AcknowledgeType {
    /// The acknowledgement type's name in Kafka's output.
    pub(crate) const fn name(self) -> &'static str {
        match self {
            Self::Gap => "GAP",
            Self::Accept => "ACCEPT",
            Self::Release => "RELEASE",
            Self::Reject => "REJECT",
            Self::Renew => "RENEW",
        }
    }
}

/// Offsets with the same acknowledgement.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Range {
    pub(crate) first: Offset,
    pub(crate) last: Offset,
    pub(crate) kind: AcknowledgeType,
}

/// The acknowledgements that a request carries.
pub(super) type Acknowledgements = BTreeMap<TopicIdPartition, Vec<Range>>;

/// The client's state of a share session with one node.
#[derive(Debug, Default)]
pub(super) struct Session {
    /// The epoch of the next request; 0 before the session is open.
    epoch: i32,
    /// The partitions that the node has in the session.
    partitions: BTreeSet<TopicIdPartition>,
    /// The acknowledgements for the next request.
    waiting: Acknowledgements,
}

impl Session {
    pub(super) fn is_open(&self) -> bool {
        self.epoch != 0
    }

    /// Whether acknowledgements are pending.
    pub(super) fn is_waiting(&self) -> bool {
        !self.waiting.is_empty()
    }

    /// Whether a fetch without partitions would tell the node nothing.
    pub(super) fn is_idle(&self) -> bool {
        self.partitions.is_empty() && self.waiting.is_empty()
    }

    /// Queues an acknowledgement for the next request. It extends the previous range if it can.
    pub(super) fn acknowledge(&mut self, place: TopicIdPartition, range: Range) {
        let ranges = self.waiting.entry(place).or_default();
        match ranges.last_mut() {
            Some(before)
                if before.kind == range.kind && before.last.checked_add(1) == Some(range.first) =>
            {
                before.last = range.last;
            }
            _ => ranges.push(range),
        }
    }

    /// Builds a fetch that leaves the session with exactly the partitions `wanted`. Returns the
    /// request and the acknowledgements that it carries.
    pub(super) fn fetch(
        &mut self,
        wanted: &BTreeSet<TopicIdPartition>,
        member: &str,
        settings: &Settings,
    ) -> (ShareFetchRequest, Acknowledgements) {
        let acknowledgements = self.take_pending();

        // The request names the partitions that are new to the session, and those with
        // acknowledgements. Naming a partition adds it to the session. So the request also tells
        // the node to forget each partition that would then be in the session and is not wanted.
        let acknowledged: BTreeSet<_> = acknowledgements.keys().copied().collect();
        let named = wanted.difference(&self.partitions).chain(&acknowledged).copied().collect();
        let in_session: BTreeSet<_> = self.partitions.union(&acknowledged).copied().collect();
        let forgotten = in_session.difference(wanted).copied().collect();
        self.partitions.clone_from(wanted);

        let to_fetch_partition = |place: &TopicIdPartition| FetchPartition {
            partition_index: place.partition,
            acknowledgement_batches: batches(
                acknowledgements.get(place),
                |first_offset, last_offset, kind| share_fetch::AcknowledgementBatch {
                    first_offset,
                    last_offset,
                    acknowledge_types: vec![kind],
                    ..Default::default()
                },
            ),
            ..Default::default()
        };
        let topics =
            group_by_topic(&named, to_fetch_partition).into_iter().map(|(topic_id, partitions)| {
                FetchTopic { topic_id, partitions, ..Default::default() }
            });
        let forgotten_topics = group_by_topic(&forgotten, |place| place.partition).into_iter().map(
            |(topic_id, partitions)| ForgottenTopic { topic_id, partitions, ..Default::default() },
        );

        let config = &settings.config;
        let request = ShareFetchRequest {
            group_id: Some(settings.group.clone()),
            member_id: Some(member.to_owned()),
            share_session_epoch: self.epoch,
            max_wait_ms: config.fetch_max_wait_ms(),
            min_bytes: config.fetch_min_bytes(),
            max_bytes: config.fetch_max_bytes(),
            max_records: config.max_poll_records(),
            batch_size: config.max_poll_records(),
            share_acquire_mode: settings.acquire_mode(),
            topics: topics.collect(),
            forgotten_topics_data: forgotten_topics.collect(),
            ..Default::default()
        };
        (request, acknowledgements)
    }

    /// Builds a request that only acknowledges, and that ends the session if `ends_session` is set.
    /// Returns the request and the acknowledgements that it carries.
    pub(super) fn acknowledgements(
        &mut self,
        member: &str,
        group: &str,
        ends_session: bool,
    ) -> (ShareAcknowledgeRequest, Acknowledgements) {
        let sent = self.take_pending();
        let to_acknowledge_partition = |place: &TopicIdPartition| AcknowledgePartition {
            partition_index: place.partition,
            acknowledgement_batches: batches(sent.get(place), |first_offset, last_offset, kind| {
                share_acknowledge::AcknowledgementBatch {
                    first_offset,
                    last_offset,
                    acknowledge_types: vec![kind],
                    ..Default::default()
                }
            }),
            ..Default::default()
        };
        let places = sent.keys().copied().collect();
        let topics = group_by_topic(&places, to_acknowledge_partition).into_iter().map(
            |(topic_id, partitions)| AcknowledgeTopic {
                topic_id,
                partitions,
                ..Default::default()
            },
        );

        let request = ShareAcknowledgeRequest {
            group_id: Some(group.to_owned()),
            member_id: Some(member.to_owned()),
            share_session_epoch: if ends_session { FINAL } else { self.epoch },
            // A `Renew` does not finish a record, but extends its acquisition lock.
            is_renew_ack: sent.values().flatten().any(|range| range.kind == AcknowledgeType::Renew),
            topics: topics.collect(),
            ..Default::default()
        };
        (request, sent)
    }

    /// Handles the error code of a response. Returns whether the node still has the session.
    pub(super) fn handle_response(&mut self, code: ErrorCode) -> bool {
        let is_lost = matches!(
            code,
            ErrorCode::ShareSessionNotFound
                | ErrorCode::InvalidShareSessionEpoch
                | ErrorCode::ShareSessionLimitReached
        );
        if is_lost {
            *self = Self::default();
        } else {
            self.epoch = self.epoch.checked_add(1).unwrap_or(1);
        }
        !is_lost
    }

    /// Takes the pending acknowledgements, sorted by offset within each partition.
    pub(super) fn take_pending(&mut self) -> Acknowledgements {
        let mut sent = std::mem::take(&mut self.waiting);
        for ranges in sent.values_mut() {
            ranges.sort_by_key(|range| range.first);
        }
        sent
    }
}

/// Builds an acknowledgement batch for each range, by calling `batch` with its first offset, its
/// last offset and the code of its type.
fn batches<B>(ranges: Option<&Vec<Range>>, batch: impl Fn(Offset, Offset, i8) -> B) -> Vec<B> {
    let ranges = ranges.into_iter().flatten();
    ranges.map(|range| batch(range.first, range.last, range.kind as i8)).collect()
}

/// Groups per-partition values by topic id.
fn group_by_topic<P>(
    places: &BTreeSet<TopicIdPartition>,
    value: impl Fn(&TopicIdPartition) -> P,
) -> BTreeMap<Uuid, Vec<P>> {
    let mut topics: BTreeMap<Uuid, Vec<P>> = BTreeMap::new();
    for place in places {
        topics.entry(place.topic_id).or_default().push(value(place));
    }
    topics
}

#[cfg(test)]
mod tests {
    use super::*;
    use vltava_protocol::types::PartitionId;

    fn place(partition: PartitionId) -> TopicIdPartition {
        TopicIdPartition { topic_id: Uuid::ONE, partition }
    }

    fn range(first: Offset, last: Offset, kind: AcknowledgeType) -> Range {
        Range { first, last, kind }
    }

    /// The content of the next fetch: its epoch, the partitions with numbers of acknowledgements, and forgotten ones.
    fn next(
        session: &mut Session,
        partitions: &[PartitionId],
    ) -> (i32, Vec<(i32, usize)>, Vec<i32>) {
        let pairs = [("bootstrap.servers", "127.0.0.1:1"), ("group.id", "g")]
            .map(|(name, value)| (name.to_owned(), value.to_owned()));
        let settings = Settings::new("t", &pairs.to_vec()).expect("they make sense");
        let wanted = partitions.iter().map(|partition| place(*partition)).collect();
        let (request, _) = session.fetch(&wanted, "m", &settings);
        session.handle_response(ErrorCode::None);
        let named = request
            .topics
            .iter()
            .flat_map(|topic| &topic.partitions)
            .map(|p| (p.partition_index, p.acknowledgement_batches.len()));
        let forgotten = request.forgotten_topics_data.iter().flat_map(|topic| &topic.partitions);
        (request.share_session_epoch, named.collect(), forgotten.copied().collect())
    }

    #[test]
    fn later_fetches_name_only_changed_partitions() {
        let mut session = Session::default();
        assert_eq!(next(&mut session, &[0, 1]), (0, vec![(0, 0), (1, 0)], vec![]));
        assert_eq!(next(&mut session, &[0, 1]), (1, vec![], vec![]));
        session.acknowledge(place(1), range(4, 4, AcknowledgeType::Accept));
        assert_eq!(next(&mut session, &[0, 2]), (2, vec![(1, 1), (2, 0)], vec![1]));
        assert!(!session.handle_response(ErrorCode::ShareSessionNotFound) && !session.is_open());
        assert_eq!(next(&mut session, &[2]), (0, vec![(2, 0)], vec![]));
    }

    #[test]
    fn acknowledgements_are_ranges_in_order() {
        let mut session = Session::default();
        session.handle_response(ErrorCode::None);
        // Gaps are acknowledged before the records.
        session.acknowledge(place(0), range(6, 9, AcknowledgeType::Gap));
        for offset in [3, 4, 5] {
            session.acknowledge(place(0), range(offset, offset, AcknowledgeType::Accept));
        }
        session.acknowledge(place(0), range(10, 10, AcknowledgeType::Renew));
        let (request, sent) = session.acknowledgements("m", "g", false);
        assert_eq!((request.share_session_epoch, request.is_renew_ack), (1, true));
        let batches = &request.topics[0].partitions[0].acknowledgement_batches;
        let batches =
            batches.iter().map(|b| (b.first_offset, b.last_offset, b.acknowledge_types[0]));
        assert_eq!(batches.collect::<Vec<_>>(), [(3, 5, 1), (6, 9, 0), (10, 10, 4)]);
        assert_eq!(sent.len(), 1);
        let (request, sent) = session.acknowledgements("m", "g", true);
        assert_eq!((request.share_session_epoch, request.topics.len(), sent.len()), (-1, 0, 0));
    }
}
