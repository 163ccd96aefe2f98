//! A replica's side of a comparison, in which one broker checks that all replicas of a partition
//! have the same records. The replica reports its offsets, and digests (checksums) of its records.
//! In the background it computes them so slowly that clients do not notice.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::{Instant, sleep};

use super::Comparer;
use crate::partition::replica::Replica;
use vltava_log::digest::Digest;
use vltava_protocol::comparison::{Answer, Extent, Scope};
use vltava_protocol::error::{Error, ErrorCode};

/// In the background, each step is followed by a pause this many times as long.
const PAUSE_FACTOR: u32 = 250;
/// The longest such pause: a step may have waited for a disk that hung.
const PAUSE_MAX: Duration = Duration::from_secs(30);
/// How long a follower may take to learn the high watermark, and how often that is checked.
const COMMITTED_WITHIN: Duration = Duration::from_secs(5);
const POLL_INTERVAL: Duration = Duration::from_millis(50);

impl Comparer {
    /// Answers with the offsets and the size of this broker's replica.
    pub(super) async fn extent(&self, replica: &Replica) -> Result<Answer, Error> {
        let view = replica.device().unless_stuck(replica.view()).await??;
        // A new leader's high watermark may still be below what the last leader had committed.
        if replica.leads() && !replica.knows_committed() {
            return Ok(Answer::Unknown("it has only just begun to lead".into()));
        }

        let removals = view.removals();
        // A log that starts later than any deletion explains has lost records. `explained_start`
        // counts every start that the leader epochs account for. A topic that is only compacted has
        // no retention, so there `deleted_start` applies, which counts only the deletions that a
        // replica has seen. This stricter rule also finds records that were already lost when an
        // earlier release opened the log.
        let explained = if replica.settings().log.only_compacts() {
            removals.deleted_start
        } else {
            removals.explained_start
        };
        Ok(Answer::Extent(Extent {
            start: view.local_start_offset(),
            stable: view.last_stable_offset(),
            committed: view.high_watermark(),
            bytes: view.size(),
            was_compacted: self.logs.cleaned(replica.log_dir(), &replica.name).is_some(),
            has_unexplained_start: removals.start > explained,
        }))
    }

    /// Computes the digest of the replica's records in `scope`, in small steps on the disk's
    /// threads. Waits a while for the replica to commit that far, and reports a damaged batch for
    /// repair.
    pub(super) async fn digest(
        &self,
        replica: &Arc<Replica>,
        scope: Scope,
    ) -> Result<Answer, Error> {
        if !(0 <= scope.from && scope.from <= scope.to && scope.to <= scope.stable) {
            return Err(ErrorCode::InvalidRequest.into());
        }

        let permits = if scope.is_urgent { &self.urgent } else { &self.background };
        let _permit = permits.acquire().await;
        let device = replica.device();
        let state = replica.with_log(|log| (log.view().clone(), log.truncations()));
        let (view, truncations) = device.unless_stuck(state).await??;

        // A follower learns the high watermark only with its next fetch.
        let deadline = Instant::now() + COMMITTED_WITHIN;
        while view.high_watermark() < scope.committed {
            if Instant::now() >= deadline {
                return Ok(Answer::Unknown("its replica lags".into()));
            }
            sleep(POLL_INTERVAL).await;
        }
        // A last stable offset below that of the scope means that a transaction is open here which
        // has ended on another replica. The partition's actor moves the high watermark first and
        // the last stable offset after it, so read inside the actor, never between these two steps.
        let stable =
            device.unless_stuck(replica.with_log(|log| log.view().last_stable_offset())).await??;
        if stable < scope.stable {
            return Ok(Answer::OpenTransaction(stable));
        }

        // The offset up to which the cleaner has compacted this replica.
        let cleaned = self.logs.cleaned(replica.log_dir(), &replica.name).unwrap_or(0);
        let mut digest = device.run(move || Digest::begin(view, scope, cleaned)).await??;
        let mut answer = Answer::Pending;
        while answer == Answer::Pending {
            let began = Instant::now();
            // The digest moves to the disk's thread for one step, and comes back with the result.
            let stepped;
            (stepped, digest) = device.run(move || (digest.step(), digest)).await?;
            answer = stepped?;
            // In the background, rest for a multiple of the time that the step took.
            if !scope.is_urgent {
                sleep((began.elapsed() * PAUSE_FACTOR).min(PAUSE_MAX)).await;
            }
        }

        // If the log was truncated meanwhile, that looks like damage or like different records.
        if device.unless_stuck(replica.with_log(|log| log.truncations())).await?? != truncations {
            return Ok(Answer::Unknown("its log was truncated during the comparison".into()));
        }
        if let Answer::Damaged(offset) = answer
            && replica.can_be_repaired()
        {
            let error = Error::Corrupt(format!("the batch at offset {offset} is damaged"));
            replica.report_damage(offset, &error);
        }
        Ok(answer)
    }
}
