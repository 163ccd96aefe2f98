//! Writes a session's parcels in transactions, and tells the database what is committed.
//!
//! Both run beside the session, on its thread. So the next records are encoded while the last ones are
//! under way, and the database hears from the capture even while that reads nothing.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::convert::Infallible;
use std::time::Duration;

use tokio::sync::{mpsc, watch};
use tokio::time::{Instant, timeout_at};

use crate::failure::{Failure, Result};
use crate::postgres::Lsn;
use crate::postgres::replication::Feedback;
use crate::runner::Job;
use vltava_client::ClientError;
use vltava_client::transactions::{Batches, Writer};
use vltava_protocol::error::ErrorCode;
use vltava_protocol::types::{CAPTURES_TOPIC, Millis, PartitionId};
use vltava_protocol::wire::compression::Compression;

/// How long a transaction may stay open while more records follow at once.
const TRANSACTION_TIME: Duration = Duration::from_millis(200);
/// How often the database is asked how far it has sent its log.
const REPLY_INTERVAL: Duration = Duration::from_secs(1);
const STATES_BATCH_BYTES: usize = 256 << 10;
pub(crate) const TOO_LARGE: &str = "a row is too large for its topic. Raise the topic's \
                                    max.message.bytes, or exclude the large column";

/// New values for the topic of positions, by their keys. `None` deletes a key.
pub(crate) type States = BTreeMap<String, Option<String>>;

/// Records, and the position after them.
pub(crate) struct Parcel {
    /// Counts the parcels of a session from 1.
    pub(crate) number: u64,
    pub(crate) batches: Batches,
    pub(crate) records: u64,
    pub(crate) states: States,
    /// The slot may be confirmed up to here once the parcel is committed.
    pub(crate) lsn: Lsn,
    pub(crate) commit: Commit,
}

/// Whether the transaction ends with a parcel.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Commit {
    Now,
    /// Another parcel follows, so only a transaction that is old enough ends.
    IfDue,
    /// The position could not tell where to go on after this parcel.
    NotYet,
}

/// What a session has committed so far.
#[derive(Clone, Copy, Default)]
pub(crate) struct Committed {
    pub(crate) parcels: u64,
    pub(crate) records: u64,
    pub(crate) lsn: Lsn,
}

/// Writes each parcel, and commits when it asks for that.
pub(crate) async fn send(
    job: &Job,
    mut writer: Writer,
    mut parcels: mpsc::Receiver<Parcel>,
    committed: watch::Sender<Committed>,
) -> Result<Infallible> {
    // The states wait for the commit. An open transaction in the topic of positions would hold up
    // the other captures that start meanwhile.
    let mut states = States::new();
    let mut records = 0;
    let mut began = None;

    while let Some(parcel) = parcels.recv().await {
        let age = began.get_or_insert_with(Instant::now).elapsed();
        writer.write(parcel.batches).await.map_err(|error| explain(job, error))?;
        states.extend(parcel.states);
        records += parcel.records;

        let is_due = parcel.commit == Commit::IfDue && age >= TRANSACTION_TIME;
        if parcel.commit == Commit::Now || is_due {
            commit(&mut writer, job.capture.partition, std::mem::take(&mut states), job.now())
                .await?;
            job.report.lock().records += records;
            committed.send_modify(|so_far| {
                *so_far = Committed {
                    parcels: parcel.number,
                    records: so_far.records + records,
                    lsn: parcel.lsn,
                };
            });
            records = 0;
            began = None;
        }
    }
    // The session has ended, and has the reason.
    std::future::pending().await
}

/// Adds `states` to the open transaction, and commits it. They go to this `partition` of the positions.
pub(crate) async fn commit(
    writer: &mut Writer,
    partition: PartitionId,
    states: States,
    now: Millis,
) -> Result<()> {
    let mut batches = Batches::default();
    for (key, value) in &states {
        let batch = batches.with_room(
            CAPTURES_TOPIC,
            partition,
            STATES_BATCH_BYTES,
            Compression::default(),
        );
        batch.append(now, Some(key.as_bytes()), value.as_ref().map(String::as_bytes));
    }
    writer.write(batches).await?;
    Ok(writer.commit().await?)
}

fn explain(job: &Job, error: ClientError) -> Failure {
    if error.code() == Some(ErrorCode::MessageTooLarge) {
        job.troubles.lock().has_refused_size = true;
        return Failure::Refused(format!("{TOO_LARGE} ({error})"));
    }
    error.into()
}

/// Confirms the slot after each commit, and at least once a second. There is a `limit` to that while the
/// database could take the capture for a synchronous standby.
pub(crate) async fn confirm(
    mut feedback: Feedback,
    mut committed: watch::Receiver<Committed>,
    limit: &Cell<Option<Lsn>>,
) -> Result<Infallible> {
    let mut reply_due_at = Instant::now();
    loop {
        // The reply moves the position of a capture whose tables are idle.
        let wants_reply = Instant::now() >= reply_due_at;
        if wants_reply {
            reply_due_at = Instant::now() + REPLY_INTERVAL;
        }
        let lsn = committed.borrow_and_update().lsn;
        match limit.get() {
            None => feedback.confirm(lsn, wants_reply).await?,
            Some(limit) => feedback.confirm_as_no_standby(lsn.min(limit), lsn, wants_reply).await?,
        }

        if let Ok(Err(_)) = timeout_at(reply_due_at, committed.changed()).await {
            // The sender has failed, and has the reason.
            return std::future::pending().await;
        }
    }
}
