//! The partitions of a fetcher during a stream (`protocol::stream`). Over a long round trip, a
//! follower sends further fetches before the earlier ones are answered, and the leader goes on from
//! where its last response ended. So records arrive while earlier ones are being written.
//!
//! A stream is only for the usual case: all partitions have caught up, and only append. Anything
//! else is a reason to stop it. The link then ends the stream, the records that wait here are
//! dropped, and ordinary fetches compare the logs.
//!
//! After each job, a log must end where the leader has gone on. So the next records were read for just that position.

use std::collections::BTreeMap;

use super::{Machine, Phase};
use vltava_protocol::stream::Sent;
use vltava_protocol::types::{Millis, TopicIdPartition};
use vltava_protocol::wire::messages::fetch::PartitionData;

/// The most bytes of records that wait for the jobs before them.
const WAITING_BYTES_MAX: usize = 32 << 20;

/// The reason why no stream may go on, in words for the log.
#[derive(Debug, Default)]
pub(super) struct StopReason(Option<&'static str>);

impl StopReason {
    /// Notes `why` if it `has_happened`, unless an earlier reason is noted already.
    pub(super) fn note(&mut self, has_happened: bool, why: &'static str) {
        if has_happened && self.0.is_none() {
            self.0 = Some(why);
        }
    }
}

/// The state of a stream.
#[derive(Debug, Default)]
pub(super) struct Stream {
    /// The partitions that have a job.
    busy: BTreeMap<TopicIdPartition, Busy>,
    /// The bytes of the records in `busy`.
    waiting_bytes: usize,
    /// Whether a log has moved since the last request.
    has_progress: bool,
}

/// A partition whose log has a job, with the records that have arrived since.
#[derive(Debug)]
struct Busy {
    /// The position at which the job must leave the log.
    goal: Sent,
    /// The last answer since the job began, and the position after it.
    next: Option<(PartitionData, Sent)>,
    /// The records of all these answers. They become one job, so that a slow sync serves them all.
    records: Vec<u8>,
}

impl Machine {
    /// Takes the first reason to stop a stream since the last call.
    pub(crate) fn take_stop_reason(&mut self) -> Option<&'static str> {
        self.stop_reason.0.take()
    }

    /// Begins a stream with the next request, if all partitions are in it. No request may be under way.
    pub(crate) fn begin_stream(&mut self) {
        if self.ready == self.partitions.len() && !self.session.is_full() {
            self.stream = Some(Stream::default());
        }
    }

    /// Whether the requests are a stream. It ends with [`Machine::unanswered`].
    pub(crate) const fn streams(&self) -> bool {
        self.stream.is_some()
    }

    /// Whether the next request of a stream would confirm something.
    pub(crate) fn has_progress(&self) -> bool {
        self.stream.as_ref().is_some_and(|stream| stream.has_progress)
    }

    /// Whether any log has a job.
    pub(crate) const fn is_busy(&self) -> bool {
        self.busy > 0
    }

    /// Prepares the session for another request before this one is answered.
    pub(super) fn advance_session_if_streaming(&mut self) {
        if let Some(stream) = &mut self.stream {
            stream.has_progress = false;
            self.session.advance();
        }
    }

    /// Handles a partition of a stream's response. Its records become a job at once if the log is
    /// idle, and wait for the running job otherwise.
    pub(super) fn streamed(&mut self, id: TopicIdPartition, mut data: PartitionData, now: Millis) {
        let (Some(stream), Some(partition)) = (&mut self.stream, self.partitions.get(&id)) else {
            return;
        };

        // The leader says at which position the log must be after these records.
        let sent = Sent::from_response(&data);
        let has_records = data.records.as_ref().is_some_and(|records| !records.is_empty());
        // Each of these conditions ends the stream, and the response is dropped then.
        self.stop_reason.note(data.error_code != 0, "a partition has an error");
        self.stop_reason.note(data.diverging_epoch.epoch >= 0, "the logs diverge");
        self.stop_reason.note(has_records != sent.is_some(), "records and position do not match");
        let StopReason(stop_reason) = self.stop_reason;
        if stop_reason.is_some() {
            return;
        }

        let Some(busy) = stream.busy.get_mut(&id) else {
            // The log is idle. Without records, it must stay at its present position.
            let here = Sent { end: partition.position.end, epoch: partition.position.epoch };
            return self.write(id, data, sent.unwrap_or(here), now);
        };

        // The log is still writing. Collect the records of all responses for one later job. Of the
        // rest, keep only the newest response, with the position that the log must reach. That
        // position stays as it was if this response has no records.
        let records = data.records.take().unwrap_or_default();
        busy.records.extend_from_slice(&records);
        let before = busy.next.as_ref().map_or(busy.goal, |(_, sent)| *sent);
        busy.next = Some((data, sent.unwrap_or(before)));
        stream.waiting_bytes += records.len();
        self.stop_reason.note(stream.waiting_bytes > WAITING_BYTES_MAX, "too many records wait");
    }

    /// Applies the leader's answer. If that starts a job, notes that the log must be at `goal`
    /// afterwards.
    fn write(&mut self, id: TopicIdPartition, data: PartitionData, goal: Sent, now: Millis) {
        self.apply(id, data, now);
        if let Some(stream) = &mut self.stream
            && self.partitions.get(&id).is_some_and(|partition| partition.phase != Phase::Ready)
        {
            stream.busy.insert(id, Busy { goal, next: None, records: Vec::new() });
        }
    }

    /// Goes on with a partition whose job has succeeded.
    pub(super) fn stream_written(&mut self, id: TopicIdPartition, now: Millis) {
        let (Some(stream), Some(partition)) = (&mut self.stream, self.partitions.get(&id)) else {
            return;
        };
        let Some(Busy { goal, next, records }) = stream.busy.remove(&id) else { return };
        stream.waiting_bytes -= records.len();
        stream.has_progress |= self.session.known(&id) != Some(&partition.asked());
        self.stop_reason.note(
            (partition.position.end, partition.position.epoch) != (goal.end, goal.epoch),
            "a log does not end where the leader expects",
        );
        if let Some((data, goal)) = next
            && self.stop_reason.0.is_none()
        {
            self.write(id, PartitionData { records: Some(records.into()), ..data }, goal, now);
        }
    }
}
