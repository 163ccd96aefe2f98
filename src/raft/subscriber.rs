//! Delivers the committed log to one subscriber, and tracks its position. A slow subscriber holds
//! up nobody: the events that it has not taken are read from the log again.
//!
//! ```text
//! Following ──▶ Loaded(image up to n) ──▶ Committed(n …) ──▶ Committed(…) ──▶ Leading(epoch, next offset)
//!    ▲ as soon as a leader is known           ╰── each once, in order ──╯        if this node leads, after all else
//! ```
//!
//! After `Leading` come the quorum's requests to the active controller, `VotersDue` and `RemovedFromVoters`.
//!
//! A full mailbox is tried again after a few milliseconds. A subscriber that is down starts over from a loaded image,
//! because its successor knows nothing.

use std::collections::VecDeque;
use std::sync::Arc;

use crate::events::{CommittedBatch, QuorumEvent};
use crate::machine::LeaderAndEpoch;
use vltava_metadata::Image;
use vltava_protocol::error::Error;
use vltava_protocol::types::{NodeId, Offset};
use vltava_runtime::supervision::{Port, Refused};

/// The source of the committed log's events for subscribers.
pub(super) trait Source {
    /// The high watermark; none if it is unknown, or while the log catches up after the start.
    fn high_watermark(&self) -> Option<Offset>;
    /// The end of the log, committed or not.
    fn end(&self) -> Offset;
    fn leader(&self) -> (LeaderAndEpoch, NodeId);
    /// The id of the voter change that the active controller must write, if any, and whether that
    /// controller must resign because it was removed from the voters.
    fn requested(&self) -> (Option<u64>, bool);
    /// The committed state, and how many bytes of the log no snapshot covers.
    fn load(&mut self) -> Result<(Arc<Image>, u64), Error>;
    /// The first offset that can be read. Retention removes what a snapshot covers.
    fn start(&self) -> Offset;
    /// Some committed batches from `from` on; at least one while `from` is below the high watermark.
    fn read(&self, from: Offset) -> Result<Vec<Arc<CommittedBatch>>, Error>;
}

/// The outcome of delivering events to a subscriber.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum DeliveryOutcome {
    /// The subscriber has received all events.
    All,
    /// The subscriber's mailbox is full, or it is down: delivery must be retried.
    Again,
}

/// The delivery state of one subscriber.
#[derive(Debug)]
pub(super) struct Subscriber {
    port: Port<QuorumEvent>,
    /// The generation of the subscription with this name.
    pub(super) incarnation: u64,
    /// The next offset to deliver; none before a state was loaded.
    next_offset: Option<Offset>,
    /// The batches that were read from the log and not yet delivered.
    queue: VecDeque<Arc<CommittedBatch>>,
    /// The leader that the subscriber last heard of.
    delivered_leader: Option<LeaderAndEpoch>,
    /// The id of the voter change for which `VotersDue` was last delivered.
    delivered_change: Option<u64>,
    /// Whether `RemovedFromVoters` was delivered.
    is_removal_delivered: bool,
}

impl Subscriber {
    /// A subscriber that has received nothing.
    pub(super) const fn new(port: Port<QuorumEvent>, incarnation: u64) -> Self {
        Self {
            port,
            incarnation,
            next_offset: None,
            queue: VecDeque::new(),
            delivered_leader: None,
            delivered_change: None,
            is_removal_delivered: false,
        }
    }

    /// Starts over from a loaded image.
    pub(super) fn restart(&mut self) {
        self.next_offset = None;
        self.delivered_leader = None;
        self.delivered_change = None;
        self.is_removal_delivered = false;
        self.queue.clear();
    }

    /// The first offset that the subscriber has not received; none before an image was loaded.
    pub(super) const fn next(&self) -> Option<Offset> {
        self.next_offset
    }

    /// Returns whether the subscriber has taken `event`. If it is down, its position is reset.
    fn send(&mut self, event: QuorumEvent) -> bool {
        match self.port.try_send(event) {
            Ok(()) => true,
            Err(Refused::Full(_)) => false,
            Err(Refused::Down(_)) => {
                self.restart();
                false
            }
        }
    }

    /// Delivers all outstanding events, as far as the subscriber's mailbox has room. Returns
    /// `Again` if the mailbox was full.
    ///
    /// Errors: those of `source`.
    pub(super) fn deliver_events(
        &mut self,
        source: &mut dyn Source,
    ) -> Result<DeliveryOutcome, Error> {
        // Tell of another node's leadership at once. This node's own must wait for the log, below.
        let (leader, me) = source.leader();
        if leader.leader_id != Some(me) && self.delivered_leader != Some(leader) {
            if !self.send(QuorumEvent::Following(leader.leader_id)) {
                return Ok(DeliveryOutcome::Again);
            }
            self.delivered_leader = Some(leader);
        }

        let Some(high_watermark) = source.high_watermark() else { return Ok(DeliveryOutcome::All) };

        // A subscriber whose next records were deleted starts over from an image.
        if self.next_offset.is_some_and(|next| next < source.start()) {
            self.restart();
        }
        let needs_image = self.next_offset.is_none();
        if needs_image {
            let (image, log_bytes) = source.load()?;
            let next = image.provenance.snapshot_offset();
            if !self.send(QuorumEvent::Loaded { image, log_bytes }) {
                return Ok(DeliveryOutcome::Again);
            }
            self.next_offset = Some(next);
        }

        // Deliver the committed batches. `queue` has those that were read, but not yet delivered.
        while let Some(next) = self.next_offset.filter(|next| *next < high_watermark) {
            if self.queue.front().is_none_or(|batch| batch.first > next) {
                self.queue = source.read(next)?.into();
            }
            let Some(batch) = self.queue.front().cloned() else { break };
            if batch.last >= high_watermark {
                break;
            }
            debug_assert!(batch.first <= next, "a gap from {next} to {}", batch.first);
            let last = batch.last;
            // A batch that ends before `next` is already in the subscriber's state.
            if last >= next && !self.send(QuorumEvent::Committed(batch)) {
                return Ok(DeliveryOutcome::Again);
            }
            self.queue.pop_front();
            self.next_offset = Some(next.max(last + 1));
        }

        // Send `Leading` only when the whole log is committed: a failed controller may have left uncommitted records,
        // and its successor cannot write before they are committed.
        let is_leader = leader.leader_id == Some(me);
        let has_whole_log =
            self.next_offset == Some(high_watermark) && source.end() == high_watermark;
        if is_leader && has_whole_log && self.delivered_leader != Some(leader) {
            if !self.send(QuorumEvent::Leading(leader.epoch, high_watermark)) {
                return Ok(DeliveryOutcome::Again);
            }
            self.delivered_leader = Some(leader);
            self.delivered_change = None;
            self.is_removal_delivered = false;
        }

        // After `Leading`, the subscriber is the active controller. Pass on the quorum's requests
        // to it: to write changed voters, or to resign because this node is no voter any more.
        if is_leader && self.delivered_leader == Some(leader) {
            let (due_change, is_removed) = source.requested();
            return Ok(self.deliver_requests(due_change, is_removed));
        }
        Ok(DeliveryOutcome::All)
    }

    /// Delivers `VotersDue` and `RemovedFromVoters` to the subscriber, once each.
    fn deliver_requests(&mut self, due_change: Option<u64>, is_removed: bool) -> DeliveryOutcome {
        if due_change.is_some() && self.delivered_change != due_change {
            if !self.send(QuorumEvent::VotersDue) {
                return DeliveryOutcome::Again;
            }
            self.delivered_change = due_change;
        }
        if is_removed && !self.is_removal_delivered {
            if !self.send(QuorumEvent::RemovedFromVoters) {
                return DeliveryOutcome::Again;
            }
            self.is_removal_delivered = true;
        }
        DeliveryOutcome::All
    }
}

#[cfg(test)]
mod tests {
    use parking_lot::Mutex;

    use super::*;
    use vltava_metadata::Provenance;

    /// A source whose log starts at its high watermark.
    struct Shortened {
        start: Offset,
        end: Offset,
    }

    impl Source for Shortened {
        fn high_watermark(&self) -> Option<Offset> {
            Some(self.start)
        }

        fn end(&self) -> Offset {
            self.end
        }

        fn leader(&self) -> (LeaderAndEpoch, NodeId) {
            (LeaderAndEpoch { leader_id: Some(1), epoch: 1 }, 1)
        }

        fn requested(&self) -> (Option<u64>, bool) {
            (None, false)
        }

        fn load(&mut self) -> Result<(Arc<Image>, u64), Error> {
            let provenance = Provenance { offset: self.start - 1, ..Provenance::default() };
            Ok((Arc::new(Image { provenance, ..Image::default() }), 0))
        }

        fn start(&self) -> Offset {
            self.start
        }

        fn read(&self, from: Offset) -> Result<Vec<Arc<CommittedBatch>>, Error> {
            panic!("{from} is gone");
        }
    }

    #[test]
    fn a_subscriber_whose_next_records_are_gone_restarts_from_an_image() {
        let loaded = Arc::new(Mutex::new(Vec::new()));
        let told = Arc::clone(&loaded);
        let port = Port::from_fn(move |event| {
            if let QuorumEvent::Loaded { image, .. } = event {
                told.lock().push(image.provenance.offset);
            }
            Ok(())
        });
        let mut subscriber = Subscriber::new(port, 0);
        for start in [5, 9] {
            subscriber.deliver_events(&mut Shortened { start, end: start }).expect("it is told");
        }
        assert_eq!(*loaded.lock(), [4, 8]);
    }

    #[test]
    fn a_controller_begins_when_all_that_the_last_one_has_written_is_committed() {
        let led = Arc::new(Mutex::new(Vec::new()));
        let told = Arc::clone(&led);
        let port = Port::from_fn(move |event| {
            if let QuorumEvent::Leading(_, next) = event {
                told.lock().push(next);
            }
            Ok(())
        });
        let mut subscriber = Subscriber::new(port, 0);
        subscriber.deliver_events(&mut Shortened { start: 5, end: 7 }).expect("it is told");
        assert!(led.lock().is_empty());
        subscriber.deliver_events(&mut Shortened { start: 7, end: 7 }).expect("it is told");
        assert_eq!(*led.lock(), [7]);
    }
}
