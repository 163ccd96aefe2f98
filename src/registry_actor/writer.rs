//! Decides changes of the registry and writes their records, on the leader of the topic.
//!
//! A decision needs a state with every record that is in the log or may still get there. So after a leader change, and
//! after an append with an unknown outcome, the writer first commits a no-op record. Appends keep their order, so each
//! earlier append is either before that record, or never in the log.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use tokio::sync::oneshot;

use crate::effort::{Effort, LIGHT_TIME_MAX, LIGHT_WEIGHT_MAX};
use crate::topic::Place;
use crate::{Asked, Loaded, broken, decide};
use vltava_network::http::Job;
use vltava_protocol::error::{ApiError, ErrorCode};
use vltava_protocol::types::Offset;
use vltava_protocol::wire::records::{BatchBuilder, check};
use vltava_registry::{Answer, Outcome, Record};
use vltava_replicas::partition::append::Append;
use vltava_replicas::partition::replica::Replica;
use vltava_requests::api::context::Context;
use vltava_requests::api::schemas::change::Failure;

/// The result of one attempt to write a change.
pub(crate) enum Step {
    /// The response to the change, with the end offset of the records that it wrote.
    Done(Answer, Offset),
    /// The change is too slow to evaluate while holding the writer. Evaluate it first against this registry state.
    Heavy(Arc<Loaded>),
}

/// The writer of the schemas topic. Its futures may be dropped at any point.
#[derive(Default)]
pub(crate) struct Writer {
    /// The partition leadership (leader and epoch) during which all appends of this writer have succeeded.
    certain_in: Option<Place>,
}

/// Whether two registry states come from the same reading of the topic, and end at the same offset.
fn is_same_state(one: &Loaded, other: &Loaded) -> bool {
    // All states of one reading share its `is_whole` flag.
    Arc::ptr_eq(&one.is_whole, &other.is_whole) && one.next == other.next
}

impl Writer {
    /// Decides a change, which means to work out its answer and its records, and commits these. The
    /// result has the answer and the offset up to which the topic must be read to see the change.
    ///
    /// All other changes wait while the writer is held, so only a *light* change, within small
    /// limits of time and size, is decided here. For any other this returns [`Step::Heavy`] with
    /// the latest state. The caller then decides it without the writer, and calls again with the
    /// result in `decided`. That is reused if the state that it was made on is still the latest.
    pub(crate) async fn write(
        &mut self,
        context: &Arc<Context>,
        place: Place,
        call: &Arc<Asked>,
        decided: Option<(Arc<Loaded>, Outcome)>,
    ) -> Result<Step, Failure> {
        let (replica, loaded) = self.prepare(context, place).await?;
        let store = &context.schemas;
        let end = loaded.next;

        let outcome = match decided {
            Some((basis, outcome)) if is_same_state(&basis, &loaded) => outcome,
            _ if call.is_heavy.load(Ordering::Relaxed) => return Ok(Step::Heavy(loaded)),
            _ => {
                // Try to decide it here, within the limits of a light change.
                let asked = call.clone();
                let node = context.clone();
                let latest = loaded.clone();
                let deciding = move |job: &Job| {
                    let effort = Effort { job: Some(job), weight_max: LIGHT_WEIGHT_MAX };
                    decide(&asked, &node, &latest.state, effort)
                };
                match store.writer.run((), LIGHT_TIME_MAX, deciding).await {
                    Some(outcome) if outcome.is_cut_short => return Ok(Step::Heavy(loaded)),
                    Some(outcome) => outcome,
                    // The evaluation has panicked.
                    None => return Ok(Step::Done(broken(), end)),
                }
            }
        };

        if outcome.records.is_empty() {
            // Nothing is written, so no append would show that this broker is no longer the leader.
            // Confirm it: a replaced leader lacks the changes that the new leader has written.
            return if replica.still_leads().await {
                Ok(Step::Done(outcome.answer, end))
            } else {
                Err(ErrorCode::NotLeaderOrFollower.into())
            };
        }

        let batch = match batch(context, &replica, &outcome.records) {
            Ok(batch) => batch,
            Err(error) => {
                let why =
                    format!("The change is too large for the schemas topic: {}", error.text());
                return Ok(Step::Done(Answer::error(42209, &why), end));
            }
        };
        let end = self.commit(place, &replica, batch, outcome.records.len()).await?;
        store.counts.registered.fetch_add(outcome.registered, Ordering::Relaxed);
        store.counts.deleted.fetch_add(outcome.deleted, Ordering::Relaxed);
        Ok(Step::Done(outcome.answer, end))
    }

    /// Makes sure that the registry state includes the whole log, and that each deleted record has
    /// a tombstone which compaction will match. Returns the leader's replica, and that state: the
    /// store may have another one a moment later.
    pub(crate) async fn prepare(
        &mut self,
        context: &Context,
        place: Place,
    ) -> Result<(Arc<Replica>, Arc<Loaded>), Failure> {
        let store = &context.schemas;
        let replica = context.replica(&place.id)?;
        replica.check_leader(place.epoch)?;
        // Refuse to write to a topic whose settings would lose schemas.
        check_topic(context, &replica)?;

        // Unless all appends in this epoch are known to have succeeded, commit a no-op record first. Any
        // earlier append is then either in the log before it, or never will be.
        let are_appends_certain = self.certain_in == Some(place);
        let mut records = if are_appends_certain { Vec::new() } else { vec![Record::noop()] };
        loop {
            if !records.is_empty() {
                let batch = batch(context, &replica, &records)?;
                let committed = self.commit(place, &replica, batch, records.len()).await;
                // Return only the error, without the flag that the outcome is uncertain. That flag
                // is about the caller's own change, which has certainly not been written.
                committed.map_err(|failure| failure.error)?;
            }

            let end = replica.view().await?.log_end_offset();
            let loaded = tokio::select! {
                loaded = store.reach(Some(place.id.topic_id), end) => loaded,
                () = Place::changed(context, Some(place)) => return Err(ErrorCode::NotLeaderOrFollower.into()),
            };
            if loaded.next > replica.view().await?.log_end_offset() {
                let why = "the topic has lost records, and is being read again";
                return Err(ApiError::new(ErrorCode::LeaderNotAvailable, why).into());
            }

            // Another registry may have serialized a key in other bytes than its tombstone has.
            // Compaction would then keep the record and remove the tombstone, and the deleted
            // schema would come back. Write tombstones with the same bytes, and read again.
            records = loaded.state.repairs();
            if records.is_empty() {
                return Ok((replica, loaded));
            }
        }
    }

    /// Appends a batch of `count` records in the epoch of `place`. Returns the offset after it.
    async fn commit(
        &mut self,
        place: Place,
        replica: &Arc<Replica>,
        batch: Bytes,
        count: usize,
    ) -> Result<Offset, Failure> {
        if !replica.has_enough_in_sync() {
            return Err(ErrorCode::NotEnoughReplicas.into());
        }

        // If the outcome stays unknown, or this future is dropped, the next change must first commit a
        // no-op record.
        self.certain_in = None;
        let (reply, answer) = oneshot::channel();
        let append = Append { leader_epoch: place.epoch, ..Append::from_client(batch, reply) };
        replica.append(append).map_err(Failure::uncertain)?;
        let answer =
            answer.await.map_err(|_| Failure::uncertain(ErrorCode::NotLeaderOrFollower))?;
        let appended = answer.map_err(Failure::uncertain)?;
        self.certain_in = Some(place);
        Ok(appended.base_offset + count as Offset)
    }
}

/// Refuses a schemas topic whose settings would lose schemas. Somebody else may have created it.
fn check_topic(context: &Context, replica: &Replica) -> Result<(), ApiError> {
    let image = context.image.load();
    let settings = replica.settings();
    let name = &replica.name.topic;
    let why = if !settings.config.compact || settings.config.delete {
        format!("the topic {name} would lose schemas: set its cleanup.policy to compact")
    } else if image
        .topics
        .by_id(replica.id.topic_id)
        .is_some_and(|topic| topic.partitions.len() > 1)
    {
        format!("the topic {name} must have one partition")
    } else {
        return Ok(());
    };
    Err(ApiError::new(ErrorCode::InvalidConfig, why))
}

/// Encodes the records as one batch, by the schemas topic's settings, so that a change commits atomically.
fn batch(context: &Context, replica: &Replica, records: &[Record]) -> Result<Bytes, ApiError> {
    let mut batch = BatchBuilder::new();
    let now = context.clock.now();
    for record in records {
        batch.append(now, Some(&record.key), record.value.as_deref());
    }
    let options = replica.settings().check_options(&replica.name.topic, 0, now);
    Ok(check(batch.build(), &options)?.bytes)
}
