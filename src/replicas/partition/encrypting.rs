//! Encrypts the records that a topic had before it got its master key, one segment at a time.
//!
//! A segment of a tiered log is replaced only after its upload, which reads its file. The remote
//! segments are the work of `tiering::encrypting`.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use super::cleaner_actor::{CleanerSpec, CompactionGuard};
use super::compaction::Compaction;
use super::replica::Replica;
use vltava_log::Log;
use vltava_log::cleaner::{Candidate, first_unencrypted};
use vltava_log::view::PartitionView;
use vltava_protocol::error::Error;
use vltava_protocol::types::{Offset, TopicIdPartition};

/// How far the encryption of one log has come.
#[derive(Clone, Copy, Default)]
struct Progress {
    /// All segments before this offset are encrypted.
    encrypted_to: Offset,
    /// Whether the last attempt has failed. Only the first failure of a series is logged.
    has_failed: bool,
}

/// Looks at the open logs of encrypted topics as often as the cleaner does, while `wanted` is set.
/// The upkeep opens each such log that has records.
pub(super) async fn run(spec: CleanerSpec, wanted: Arc<AtomicBool>) {
    let mut known: HashMap<TopicIdPartition, Progress> = HashMap::new();
    loop {
        tokio::time::sleep(spec.backoff()).await;
        let before = std::mem::take(&mut known);
        let mut failures = BTreeMap::new();
        for replica in spec.table.filtered(|replica| may_encrypt(&spec, replica)) {
            let mut progress = before.get(&replica.id).copied().unwrap_or_default();
            let outcome = encrypt(&spec, &wanted, &replica, &mut progress.encrypted_to).await;
            if let Err(error) = &outcome
                && !progress.has_failed
            {
                tracing::warn!(partition = %replica.name, %error, "cannot encrypt older records; will retry");
            }
            // A single failure may only be a truncation or a deletion at the same moment.
            if let Err(error) = &outcome
                && progress.has_failed
            {
                failures.insert(replica.name.to_string(), error.to_string());
            }
            known.insert(replica.id, Progress { has_failed: outcome.is_err(), ..progress });
        }
        *spec.table.unencrypted.lock() = failures;
    }
}

fn may_encrypt(spec: &CleanerSpec, replica: &Replica) -> bool {
    replica.open_view().is_some()
        && replica.settings().log.encryption_key.is_some()
        && spec.may_replace_file(replica)
}

/// Whether remote segments have all records of the closed segment at `base`.
fn is_uploaded(view: &PartitionView, base: Offset) -> bool {
    let segments = view.segments();
    let end = segments.iter().map(|segment| segment.base_offset()).find(|next| *next > base);
    end.zip(view.highest_remote_offset()).is_some_and(|(end, highest)| end <= highest + 1)
}

/// Encrypts the replica's segments from `encrypted_to` on, and moves that offset past them.
async fn encrypt(
    spec: &CleanerSpec,
    wanted: &Arc<AtomicBool>,
    replica: &Arc<Replica>,
    encrypted_to: &mut Offset,
) -> Result<(), Error> {
    let mut last_tried = None;
    while may_encrypt(spec, replica) {
        let view = replica.shared_view().clone();
        let from = *encrypted_to;
        // Only an append adds a segment, and it encrypts that one. So an idle log costs no read.
        let end = view.log_end_offset();
        if from >= end {
            break;
        }
        let Some(base) = replica.device().run(move || first_unencrypted(&view, from)).await??
        else {
            *encrypted_to = end;
            break;
        };

        // The log may not have its new settings yet.
        if last_tried.replace(base) == Some(base) {
            break;
        }
        let Some(guard) = CompactionGuard::if_free(&spec.state, replica.id) else { break };
        let now = spec.clock.now();
        replica.with_log_blocking(move |log: &mut Log| log.close_segment(base, now)).await??;
        if replica.is_tiered() && !is_uploaded(replica.shared_view(), base) {
            break;
        }
        let compaction = Compaction {
            spec: spec.clone(),
            replica: replica.clone(),
            candidate: Candidate::default(),
            wanted: wanted.clone(),
            guard,
        };
        compaction.encrypt_segment(base).await?;
        *encrypted_to = base;
    }
    Ok(())
}
