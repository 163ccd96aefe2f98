//! Makes a follower's records durable before their position is reported, in a log with `flush.messages=1`. Its actor
//! does not wait meanwhile.

use std::sync::Arc;

use super::follower_log::sync_if_due;
use crate::partition::journal;
use crate::partition::replica::Replica;
use vltava_log::Log;
use vltava_log::journal::Ticket;
use vltava_protocol::error::Error;
use vltava_protocol::types::Millis;

/// A sync that is due, with its place in the journal if it has one.
pub(super) struct DueSync(Option<Ticket>);

impl DueSync {
    /// Begins the sync that an append has made due, if any. Called in the partition's actor.
    pub(super) fn begin(log: &mut Log, now: Millis) -> Option<Self> {
        let is_due = log.settings().syncs_each() && log.is_flush_due(now);
        if is_due { Some(Self(journal(log))) } else { None }
    }

    /// Waits for the journal. If that has not made the records durable, syncs the log's own files.
    pub(super) async fn finish(self, replica: &Arc<Replica>, now: Millis) -> Result<(), Error> {
        if let Some(ticket) = self.0
            && ticket.await
        {
            return Ok(());
        }
        let synced = Box::pin(replica.with_log_blocking(move |log| sync_if_due(log, now))).await?;
        if synced.as_ref().is_err_and(Error::is_shortage) {
            replica.note_failed_write();
        }
        synced
    }
}
