//! The state of the quorum's actor while its files are open: the Raft state machine, the log, and the batches between
//! the two. It is rebuilt at every restart of the actor.
//!
//! Never blocks: the actor syncs the writes, and notifies the subscribers.
//!
//! ```text
//!              first                          high watermark          written     end of the machine's log
//!   ── log ──────┼───────────────────────────────────┼───────────────────┼───────────────┤
//!                ╰── tail: cached until all subscribers have received it ┴── unwritten ──╯
//! ```

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use tokio::sync::oneshot;

use crate::control::{self, LeaderChange};
use crate::events::{CommittedBatch, VersionedRecord};
use crate::machine::role::Role;
use crate::machine::{LeaderAndEpoch, Machine};
use crate::quorum_state::ElectionState;
use crate::store::Store;
use crate::subscriber::{Source, Subscriber};
use crate::{batch, incomplete_mark};
use vltava_metadata::Image;
use vltava_protocol::error::{ApiError, Error, ErrorCode};
use vltava_protocol::types::{LeaderEpoch, Millis, NodeId, Offset};
use vltava_protocol::wire::records::split;

/// The most batches kept in memory for subscribers that have not received them yet; older ones are read from the log.
const TAIL_BATCHES_MAX: usize = 4_096;
/// How many bytes of proposals may wait to be written. Beyond, proposals are refused.
const UNWRITTEN_BYTES_MAX: usize = 256 << 20;
/// How many offsets a cached metadata image may lag behind the log and still be reused for another subscriber.
const LOADED_LAG_MAX: Offset = 1_000;

/// A proposal that the Raft state machine has not yet accepted or refused.
pub(crate) struct Proposal {
    /// For each batch, its records in the log's format.
    pub(crate) encoded: Vec<Vec<Bytes>>,
    /// The same records as values, so that subscribers need not decode them.
    pub(crate) batches: Vec<Vec<VersionedRecord>>,
}

/// The actor's state while its files are open.
pub(crate) struct Core {
    pub(crate) machine: Machine,
    pub(crate) store: Store,
    /// Whether the log has caught up since it was opened. No subscriber starts before that: the leader's snapshot, or a
    /// damaged local log, may be older than the metadata that this node and its partitions had before the restart.
    pub(crate) is_current: bool,
    proposal: Option<Proposal>,
    /// The reply channels of uncommitted proposals, by request id. Dropping them refuses the proposals.
    pub(crate) answers: BTreeMap<u64, oneshot::Sender<Result<Offset, ErrorCode>>>,
    /// The reply channels of requests that change the voters.
    pub(crate) changes: BTreeMap<u64, oneshot::Sender<Result<(), ApiError>>>,
    /// The election state that is on the disk.
    pub(crate) durable: ElectionState,
    /// Batches that have their offsets and wait to be written together.
    unwritten: BytesMut,
    /// The most recent batches of the log, in order and without gaps.
    tail: VecDeque<Arc<CommittedBatch>>,
    /// The image that the last subscriber started from, reused for others that start at the same time.
    loaded: Option<Arc<Image>>,
    /// The bytes of the log that no snapshot covered when it was opened, plus those appended since.
    pub(crate) uncovered_bytes: u64,
}

impl Core {
    pub(crate) fn new(machine: Machine, store: Store, durable: ElectionState) -> Self {
        Self {
            machine,
            uncovered_bytes: store.uncovered_bytes(),
            store,
            is_current: false,
            proposal: None,
            answers: BTreeMap::new(),
            changes: BTreeMap::new(),
            durable,
            unwritten: BytesMut::new(),
            tail: VecDeque::new(),
            loaded: None,
        }
    }

    /// Holds a proposal until the Raft state machine handles it, and its reply channel until the commit.
    pub(crate) fn propose(
        &mut self,
        ticket: u64,
        proposal: Proposal,
        answer: oneshot::Sender<Result<Offset, ErrorCode>>,
    ) {
        self.proposal = Some(proposal);
        self.answers.insert(ticket, answer);
    }

    /// Notes on the disk that the log has caught up. After a failure, the node only has to catch up
    /// once more before it votes freely after its next start.
    pub(crate) fn clear_incomplete_mark(&self) {
        if let Err(error) = incomplete_mark::clear(&**self.store.files(), self.store.dir()) {
            tracing::warn!(%error, "cannot note that the metadata log has caught up");
        }
    }

    /// Whether the backlog of unwritten batches is so large that proposals are refused.
    pub(crate) fn is_congested(&self) -> bool {
        self.unwritten.len() > UNWRITTEN_BYTES_MAX
    }

    pub(crate) fn has_unwritten(&self) -> bool {
        !self.unwritten.is_empty()
    }

    /// Writes the pending batches. If the disk fills up midway, the rest stay pending.
    pub(crate) fn write(&mut self, now: Millis) -> Result<(), Error> {
        if self.unwritten.is_empty() {
            return Ok(());
        }
        let batches = self.unwritten.split().freeze();
        let (written, outcome) = self.append_whole(&batches, now);
        self.unwritten.extend_from_slice(&batches[written..]);
        outcome
    }

    /// Appends batches that have their offsets. Also returns how many bytes were written, which may be some even after
    /// an error.
    pub(crate) fn append_whole(
        &mut self,
        batches: &Bytes,
        now: Millis,
    ) -> (usize, Result<(), Error>) {
        let outcome = self.store.append(batches, now);
        let written = match &outcome {
            Ok(()) => batches.len(),
            Err(_) => count_written_bytes(batches, self.store.log().log_end_offset()),
        };
        self.uncovered_bytes += written as u64;
        (written, outcome)
    }

    /// Queues the first batch of this node's epoch, for which the machine has assigned the offsets.
    pub(crate) fn append_leader_change(
        &mut self,
        epoch: LeaderEpoch,
        first: Offset,
        granting: &[NodeId],
        bootstrap: bool,
        now: Millis,
    ) {
        let bytes = LeaderChange {
            epoch,
            first,
            leader_id: self.machine.me().id,
            voters: self.machine.voters(),
            granting,
            bootstrap: bootstrap.then_some(self.machine.history().kraft_version()),
        }
        .to_batch(now);
        let last = self.machine.shape().end - 1;
        self.append(
            bytes,
            CommittedBatch { first, last, epoch, timestamp: now, bytes: 0, records: Vec::new() },
        );
    }

    /// Queues the batch that stores the machine's current voters.
    pub(crate) fn append_voters(
        &mut self,
        epoch: LeaderEpoch,
        first: Offset,
        version: Option<i16>,
        now: Millis,
    ) {
        let bytes = control::voters_batch(first, epoch, version, self.machine.voters(), now);
        let last = self.machine.shape().end - 1;
        self.append(
            bytes,
            CommittedBatch { first, last, epoch, timestamp: now, bytes: 0, records: Vec::new() },
        );
    }

    /// Queues the batches of the proposal that the machine has just accepted, from offset `first`
    /// on.
    pub(crate) fn append_proposal(&mut self, epoch: LeaderEpoch, mut first: Offset, now: Millis) {
        let Some(Proposal { encoded, batches }) = self.proposal.take() else { return };
        for (encoded, records) in encoded.into_iter().zip(batches) {
            let last = first + Offset::try_from(encoded.len()).unwrap_or(0) - 1;
            let bytes = batch::encode(first, epoch, now, &encoded);
            let records = records.into_iter().map(|(record, _)| record).collect();
            self.append(
                bytes,
                CommittedBatch { first, last, epoch, timestamp: now, bytes: 0, records },
            );
            first = last + 1;
        }
        debug_assert_eq!(
            first,
            self.machine.shape().end,
            "the log and the machine disagree about the end offset"
        );
    }

    /// Queues a batch for the next write, and caches it for subscribers.
    fn append(&mut self, bytes: Bytes, batch: CommittedBatch) {
        debug_assert!(
            self.tail.back().is_none_or(|previous| previous.last + 1 == batch.first),
            "a gap"
        );
        self.tail.push_back(Arc::new(CommittedBatch { bytes: bytes.len(), ..batch }));
        self.unwritten.extend_from_slice(&bytes);
    }

    pub(crate) fn answer(&mut self, ticket: u64, outcome: Result<Offset, ErrorCode>) {
        if let Some(answer) = self.answers.remove(&ticket) {
            // The proposer may have gone.
            let _ = answer.send(outcome);
        }
    }

    /// Cuts the log, and drops what was not written yet. True if snapshots were deleted too.
    pub(crate) fn truncate(&mut self, to: Offset, now: Millis) -> Result<bool, Error> {
        self.unwritten.clear();
        self.tail.clear();
        if to >= self.store.log().log_end_offset() {
            return Ok(false);
        }
        self.store.truncate(to, now)
    }

    /// Clears the cache of recent batches when another node leads, because fetched batches bypass it.
    pub(crate) fn forget_tail(&mut self) {
        self.tail.clear();
    }

    /// Resets the state in memory after the log was replaced by a snapshot.
    pub(crate) fn forget_log(&mut self) {
        self.tail.clear();
        self.loaded = None;
        self.uncovered_bytes = 0;
    }

    /// Drops the cached batches that all subscribers have received, and committed batches beyond
    /// the limit. Also drops the cached image once it lags too far behind.
    pub(crate) fn trim_caches<'a>(&mut self, subscribers: impl Iterator<Item = &'a Subscriber>) {
        let committed = self.machine.high_watermark().unwrap_or(0);
        let delivered =
            subscribers.filter_map(Subscriber::next).min().unwrap_or(committed).min(committed);
        while let Some(oldest) = self.tail.front() {
            let is_excess = oldest.last < committed && self.tail.len() > TAIL_BATCHES_MAX;
            if oldest.last >= delivered && !is_excess {
                break;
            }
            self.tail.pop_front();
        }

        self.loaded.take_if(|image| committed - image.provenance.offset > LOADED_LAG_MAX);
    }
}

impl Source for Core {
    fn high_watermark(&self) -> Option<Offset> {
        if self.is_current { self.machine.high_watermark() } else { None }
    }

    fn end(&self) -> Offset {
        self.machine.shape().end
    }

    fn leader(&self) -> (LeaderAndEpoch, NodeId) {
        let mut leader = self.machine.leader();
        if matches!(self.machine.role(), Role::Leader(leader) if leader.high_watermark.is_none()) {
            // Report no leader until a record of this epoch is committed: the controller cannot become active before
            // that.
            leader.leader_id = None;
        }
        (leader, self.machine.me().id)
    }

    fn requested(&self) -> (Option<u64>, bool) {
        self.machine.requested()
    }

    fn load(&mut self) -> Result<(Arc<Image>, u64), Error> {
        // Reuse the cached image only if the log still has the records that follow it.
        let start = self.start();
        let cached =
            self.loaded.take().filter(|cached| cached.provenance.snapshot_offset() >= start);
        let image = match cached {
            Some(image) => image,
            None => Arc::new(self.store.load(self.machine.high_watermark().unwrap_or(0))?),
        };
        self.loaded = Some(Arc::clone(&image));
        Ok((image, self.uncovered_bytes))
    }

    fn start(&self) -> Offset {
        let start = self.store.log().log_start_offset();
        self.tail.front().map_or(start, |batch| batch.first.min(start))
    }

    fn read(&self, from: Offset) -> Result<Vec<Arc<CommittedBatch>>, Error> {
        let committed = self.machine.high_watermark().unwrap_or(0);
        if self.tail.front().is_some_and(|batch| batch.first <= from) {
            let index = self.tail.partition_point(|batch| batch.last < from);
            let batches = self.tail.range(index..).take_while(|batch| batch.last < committed);
            return Ok(batches.cloned().collect());
        }
        let read = self.store.read(from, committed)?;
        Ok(read.into_iter().map(|decoded| Arc::new(decoded.batch)).collect())
    }
}

/// The number of bytes of `batches` that a log ending at `end` already has.
fn count_written_bytes(batches: &[u8], end: Offset) -> usize {
    split(batches)
        .map_while(Result::ok)
        .take_while(|batch| batch.header().base_offset < end)
        .map(|batch| batch.bytes().len())
        .sum()
}
