//! The searches of a ListOffsets request: for the first record at or after a time, or for the record
//! with the highest timestamp. Only a few short ones in the page cache run on the connection's thread.

use std::sync::Arc;

use super::list_offsets::{Found, MAX_TIMESTAMP, NOTHING};
use vltava_log::lookup::{SearchError, TimedOffset};
use vltava_log::view::PartitionView;
use vltava_protocol::error::ErrorCode;
use vltava_protocol::types::Offset;
use vltava_replicas::partition::bulk::on_disks;
use vltava_replicas::partition::replica::Replica;
use vltava_replicas::partition::table::PartitionTable;
use vltava_replicas::remote_read::readers::Readers;
use vltava_replicas::remote_read::{Remote, first_since, first_with_max_timestamp};

/// The most searches of a request that are tried on the connection's thread. More share one trip to
/// another.
const AT_ONCE_MAX: usize = 4;

/// A search in one partition.
pub(super) struct Search {
    pub(super) replica: Arc<Replica>,
    pub(super) view: Arc<PartitionView>,
    /// A time, or [`MAX_TIMESTAMP`].
    pub(super) timestamp: i64,
    /// The end of the records that the caller may see.
    pub(super) end: Offset,
    /// Whether the leader knew how far its records are committed, before `end` was read.
    pub(super) knows_committed: bool,
}

/// Runs `searches` in the local segments alone, in few jobs. The results are in the same order.
pub(super) async fn run_locally(searches: &[&Search]) -> Vec<Result<Found, ErrorCode>> {
    if searches.len() <= AT_ONCE_MAX
        && let Some(results) = searches.iter().map(|search| search.run_at_once()).collect()
    {
        return results;
    }

    let jobs =
        searches.iter().map(|search| (&*search.replica, (search.view.clone(), search.timestamp)));
    let results = on_disks(jobs, |(view, timestamp)| match timestamp {
        MAX_TIMESTAMP => view.offset_for_max_timestamp(),
        _ => view.offset_for_timestamp(timestamp),
    });

    let results = searches.iter().zip(results.await).map(|(search, result)| {
        search.outcome(result?.map_err(|error| search.replica.search_failed(&error))?)
    });
    results.collect()
}

impl Search {
    /// Whether records of the partition may be in remote storage.
    pub(super) fn is_remote(&self) -> bool {
        self.replica.uses_object_store()
    }

    /// Searches the local segments, if that needs no other thread.
    fn run_at_once(&self) -> Option<Result<Found, ErrorCode>> {
        if self.timestamp == MAX_TIMESTAMP {
            return None;
        }
        Some(self.outcome(self.view.try_offset_for_timestamp(self.timestamp)?))
    }

    /// Searches the remote and the local segments.
    pub(super) async fn run(
        &self,
        table: &PartitionTable,
        readers: &Arc<Readers>,
    ) -> Result<Found, ErrorCode> {
        let log = (&self.replica, &self.view);
        let on_error = |error: &SearchError| self.repair_or_report(table, readers, error);
        // The search future is boxed, because it is large, and most requests only ask for a log's start or end.
        let searching = Box::pin(async {
            match self.timestamp {
                MAX_TIMESTAMP => first_with_max_timestamp(table, log, on_error).await,
                timestamp => first_since(table, log, timestamp, on_error).await,
            }
        });

        let found = if let Some(tier) = table.tier()
            && self.view.log_start_offset() < self.view.local_start_offset()
        {
            // The search may read remote segments, so it needs a place among the remote readers.
            readers.admit(tier).ok_or(ErrorCode::ReplicaNotAvailable)?.run(searching).await
        } else {
            searching.await
        };
        self.outcome(found?)
    }

    /// Returns the client's error for a failed search. If a local segment is damaged and remote storage
    /// can replace it, starts that repair, and returns an error after which the client retries.
    fn repair_or_report(
        &self,
        table: &PartitionTable,
        readers: &Arc<Readers>,
        error: &SearchError,
    ) -> ErrorCode {
        if let Ok(remote) = Remote::new(table, &self.replica, &self.view)
            && self.replica.is_tiered()
            && let Some(damaged_at) = error.damaged_at
            && readers.repair(remote, damaged_at.max(self.view.log_start_offset()))
        {
            return ErrorCode::ReplicaNotAvailable;
        }
        self.replica.search_failed(error)
    }

    /// The answer, if the search has `found` this. A record that the caller cannot read yet counts
    /// as none.
    pub(super) fn outcome(&self, found: Option<TimedOffset>) -> Result<Found, ErrorCode> {
        match found {
            Some(TimedOffset { offset, timestamp, leader_epoch }) if offset < self.end => {
                Ok(Found { offset, timestamp, leader_epoch })
            }
            _ if self.knows_committed => Ok(NOTHING),
            // A record beyond the high watermark may turn out to be committed, so "nothing" could
            // be wrong.
            _ => Err(ErrorCode::OffsetNotAvailable),
        }
    }
}
