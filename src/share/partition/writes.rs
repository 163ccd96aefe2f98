//! Writes the changes of a share partition to the share coordinator, in their order: one request at a time, with all
//! changes that have come together since the last one.
//!
//! Members' changes are rolled back if they cannot be stored. Other changes, such as an expired lock, have already
//! happened. If they cannot be stored, they go with a later request, or the next leader would exceed the delivery
//! limit.

use std::future::Future;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use tokio::sync::oneshot;

use super::handle::{SharePartition, SharedState};
use vltava_protocol::error::ErrorCode;
use vltava_protocol::types::Offset;
use vltava_protocol::wire::messages::write_share_group_state::{
    PartitionData, StateBatch, WriteShareGroupStateRequest, WriteShareGroupStateResponse,
    WriteStateData,
};
use vltava_runtime::faults;

/// The delay before a request retries failed changes, or reports records that are done without an acknowledgement.
const RETRY_DELAY: Duration = Duration::from_secs(5);

/// Changes that are stored together.
pub(super) struct Write {
    changes: Vec<StateBatch>,
    /// Receives the write's result, for a member's changes, which are final only once stored. None for other changes,
    /// which are final already.
    reply: Option<oneshot::Sender<Result<(), ErrorCode>>>,
}

impl Write {
    /// Changes that are final whether they are stored or not: expired locks, and archived records.
    pub(super) fn without_reply(changes: Vec<StateBatch>) -> Self {
        Self { changes, reply: None }
    }
}

/// The changes that wait for the share coordinator.
#[derive(Default)]
pub(super) struct Writes {
    waiting: Vec<Write>,
    /// Whether a task is writing the waiting changes.
    has_writer: bool,
    /// Changes that have happened, but could not be stored.
    missed: Vec<StateBatch>,
    /// Whether a write to the share coordinator is scheduled after the delay [`RETRY_DELAY`].
    is_retry_scheduled: bool,
    /// The start offset and the count of finished records that the share coordinator last stored.
    pub(super) stored: Stored,
}

/// Values that tell whether the share coordinator knows the present state.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Stored {
    /// The first record that is not done.
    pub(super) start: Offset,
    /// How many records are done, those before the start included.
    pub(super) done: i64,
}

impl Writes {
    /// Creates an empty write queue; `stored` is the state that the share coordinator has.
    pub(super) fn new(stored: Stored) -> Self {
        Self { stored, ..Self::default() }
    }

    /// Whether some changes have not reached the share coordinator yet.
    pub(super) const fn is_busy(&self) -> bool {
        self.has_writer || !self.missed.is_empty()
    }

    /// Drops the waiting changes. The members get an error.
    pub(super) fn clear(&mut self) {
        self.waiting.clear();
        self.missed.clear();
    }
}

impl SharePartition {
    /// Queues the changes of a member's acknowledgement. The future resolves when they are stored,
    /// or rolled back.
    pub(super) fn store_acknowledgements(
        self: &Arc<Self>,
        state: &mut SharedState,
        changes: Vec<StateBatch>,
    ) -> impl Future<Output = Result<(), ErrorCode>> + use<> {
        let mut result = None;
        if !changes.is_empty() {
            let (reply, receiver) = oneshot::channel();
            self.write(state, Write { changes, reply: Some(reply) });
            // A deliberate bug, which the simulator must find, answers before the change is stored.
            if !faults::is_planted("accepted-before-stored") {
                result = Some(receiver);
            }
        }

        async move {
            let Some(result) = result else { return Ok(()) };
            // The reply channel closes without a result when the share partition ends.
            result.await.unwrap_or(Err(ErrorCode::NotLeaderOrFollower))
        }
    }

    /// Stores changes, with the next request to the share coordinator.
    pub(super) fn write(self: &Arc<Self>, state: &mut SharedState, write: Write) {
        if !write.changes.is_empty() {
            self.queue(state, write);
        }
    }

    /// Stores the share partition's start offset. Otherwise the next leader would choose a new group's start again, and
    /// skip records that its members have not acknowledged yet.
    pub(super) fn write_start(self: &Arc<Self>) {
        self.queue(&mut self.state.lock(), Write::without_reply(Vec::new()));
    }

    /// Schedules a write if more records are done than the share coordinator knows. No
    /// acknowledgement reports records that were aborted or filtered out, so the group's lag would
    /// otherwise grow.
    pub(super) fn write_progress_later(self: &Arc<Self>, state: &mut SharedState) {
        if state.machine.done() > state.writes.stored.done {
            self.write_later(state);
        }
    }

    /// Schedules a retry of the changes that could not be stored.
    pub(super) fn write_missed_later(self: &Arc<Self>, state: &mut SharedState) {
        if !state.writes.missed.is_empty() {
            self.write_later(state);
        }
    }

    /// Schedules a write after a delay, unless one is scheduled already. It is skipped if nothing
    /// is left to store by then.
    fn write_later(self: &Arc<Self>, state: &mut SharedState) {
        if self.has_ended() || std::mem::replace(&mut state.writes.is_retry_scheduled, true) {
            return;
        }

        let partition = self.clone();
        self.run(async move {
            tokio::time::sleep(RETRY_DELAY).await;
            let mut state = partition.state.lock();
            state.writes.is_retry_scheduled = false;
            let is_behind = state.machine.done() > state.writes.stored.done;
            if is_behind || !state.writes.missed.is_empty() {
                partition.queue(&mut state, Write::without_reply(Vec::new()));
            }
        });
    }

    /// Queues changes for the writer task, and starts that task if necessary.
    fn queue(self: &Arc<Self>, state: &mut SharedState, mut write: Write) {
        if self.has_ended() {
            return;
        }
        if self.is_suspended() {
            // Do not write: if the group was deleted, the stored state belongs to a new group of the same name.
            match write.reply {
                Some(_) => {
                    state.machine.stored(&write.changes, false);
                }
                None => state.writes.missed.append(&mut write.changes),
            }
            return;
        }

        state.writes.waiting.push(write);
        if !std::mem::replace(&mut state.writes.has_writer, true) {
            self.run(self.clone().serve());
        }
    }

    async fn serve(self: Arc<Self>) {
        while let Some((request, writes, stored)) = self.next_request() {
            let response = self.node.persister.write(request).await;
            self.written(writes, error_code_of(&response), stored);
        }
    }

    /// Builds one request of all changes that wait, and of those that an earlier request has failed to
    /// store (`missed`). Also returns the writes that it covers, and the progress that it stores.
    ///
    /// Returns `None` if nothing waits, and notes that the writer task ends.
    pub(super) fn next_request(&self) -> Option<(WriteShareGroupStateRequest, Vec<Write>, Stored)> {
        let mut state = self.state.lock();
        let SharedState { machine, writes: queue, .. } = &mut *state;
        let mut writes = std::mem::take(&mut queue.waiting);
        queue.has_writer = !writes.is_empty();
        if writes.is_empty() {
            return None;
        }

        // The missed changes are older, so they come first. Those before the start no longer matter.
        let missed = std::mem::take(&mut queue.missed)
            .into_iter()
            .filter(|change| change.last_offset >= machine.start)
            .collect();
        writes.insert(0, Write::without_reply(missed));

        let partition = PartitionData {
            partition: self.replica.id.partition,
            state_epoch: self.state_epoch,
            // The share coordinator knows this leader by the epoch in which it has read the state.
            leader_epoch: self.state_read_epoch.load(Ordering::Acquire),
            start_offset: machine.start,
            delivery_complete_count: i32::try_from(machine.runs.complete()).unwrap_or(i32::MAX),
            state_batches: joined(writes.iter().flat_map(|write| &write.changes)),
            ..Default::default()
        };
        let topic = WriteStateData {
            topic_id: self.replica.id.topic_id,
            partitions: vec![partition],
            ..Default::default()
        };
        let request = WriteShareGroupStateRequest {
            group_id: self.group.to_string(),
            topics: vec![topic],
            ..Default::default()
        };
        Some((request, writes, Stored { start: machine.start, done: machine.done() }))
    }

    /// Handles the share coordinator's answer, the error `code`, to a request from
    /// [`Self::next_request`].
    ///
    /// Members' changes become final, or are rolled back, and the members get their replies. Other
    /// changes that were not stored are kept for a later request.
    pub(super) fn written(self: &Arc<Self>, writes: Vec<Write>, code: i16, stored: Stored) {
        let result = result_for_members(code);
        if result.is_err() {
            let group = &self.group;
            let name = &self.replica.name;
            let error = ErrorCode::name_of(code);
            tracing::warn!(%group, partition = %name, %error, "cannot store the state of a share partition");
        }

        let settings = self.settings.now(&self.node, &self.group);
        let mut state = self.state.lock();
        // Where the next fetch would begin, to see afterwards whether records have become
        // available.
        let fetch_offset_before = state.machine.next_fetch_offset(&settings);
        let mut replies = Vec::new();
        for Write { mut changes, reply } in writes {
            match (reply, result) {
                // Only a member's acknowledgement waits for a reply. The records that it gives up
                // may now need dead letters.
                (Some(reply), _) => {
                    let letters = state.machine.stored(&changes, result.is_ok());
                    if result.is_ok() {
                        state.machine.apply_retry_backoff(
                            &changes,
                            self.node.clock.monotonic(),
                            &settings,
                        );
                    }
                    self.queue_dead_letters(&mut state, letters);
                    replies.push(reply);
                }
                // Other changes, such as expired locks, have happened already, and cannot be rolled back.
                (None, Err(_)) => state.writes.missed.append(&mut changes),
                (None, Ok(())) => {}
            }
        }

        if result.is_ok() {
            state.writes.stored = stored;
        } else {
            // Try again after a delay, with the changes that are now in `missed`.
            self.write_later(&mut state);
        }
        // Locks and delays may have changed, and so may the time at which the next one ends.
        self.schedule_expiry(&mut state);
        self.wake_if_available(fetch_offset_before, &state, &settings);
        drop(state);

        if ends_share_partition(code) {
            // The state belongs to another leader, or is gone.
            self.end();
        }
        for reply in replies {
            // The member may be gone.
            let _ = reply.send(result);
        }
    }
}

/// Joins neighbours with the same change.
fn joined<'a>(changes: impl Iterator<Item = &'a StateBatch>) -> Vec<StateBatch> {
    let mut joined: Vec<StateBatch> = Vec::new();
    for change in changes {
        match joined.last_mut() {
            Some(last)
                if last.last_offset + 1 == change.first_offset
                    && last.delivery_state == change.delivery_state
                    && last.delivery_count == change.delivery_count =>
            {
                last.last_offset = change.last_offset;
            }
            _ => joined.push(change.clone()),
        }
    }
    joined
}

fn error_code_of(response: &WriteShareGroupStateResponse) -> i16 {
    let partition = response.results.first().and_then(|topic| topic.partitions.first());
    partition.map_or(ErrorCode::UnknownServerError.code(), |partition| partition.error_code)
}

/// Translates the share coordinator's error code into the result that members get.
pub(super) fn result_for_members(code: i16) -> Result<(), ErrorCode> {
    if code == 0 {
        return Ok(());
    }
    Err(match ErrorCode::from_code(code) {
        Some(
            ErrorCode::NotCoordinator
            | ErrorCode::CoordinatorNotAvailable
            | ErrorCode::CoordinatorLoadInProgress,
        ) => ErrorCode::CoordinatorNotAvailable,
        Some(code @ (ErrorCode::GroupIdNotFound | ErrorCode::UnknownTopicOrPartition)) => code,
        Some(ErrorCode::FencedLeaderEpoch | ErrorCode::FencedStateEpoch) => {
            ErrorCode::NotLeaderOrFollower
        }
        _ => ErrorCode::UnknownServerError,
    })
}

/// Whether the error says that the state belongs to another leader, was initialized again, or is gone.
fn ends_share_partition(code: i16) -> bool {
    matches!(
        ErrorCode::from_code(code),
        Some(
            ErrorCode::FencedLeaderEpoch
                | ErrorCode::FencedStateEpoch
                | ErrorCode::GroupIdNotFound
                | ErrorCode::UnknownTopicOrPartition
                // `INVALID_REQUEST` means that the share coordinator has no state for the share partition.
                | ErrorCode::InvalidRequest
        )
    )
}
