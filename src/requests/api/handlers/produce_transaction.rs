//! Lets a partition ask the transaction coordinator about a produced batch that begins a
//! transaction. [`verification`](crate::api::verification) makes that request.

use std::sync::Arc;

use crate::api::context::Call;
use crate::api::verification::{Supports, add_or_verify_with_retries};
use vltava_log::producers::{Beginning, VerificationGuard};
use vltava_protocol::wire::records::BatchHeader;
use vltava_replicas::partition::append::{Append, Transactional, Verified};
use vltava_replicas::partition::replica::Replica;

/// Adds to `append` the callback with which the partition verifies a new transaction with its
/// coordinator (KIP-890). The partition calls it only if the batch begins a transaction there. If
/// verification is switched off, `append` is also marked as needing none.
pub(super) fn attach_verification(
    call: &Call,
    transactional_id: &Arc<str>,
    replica: &Replica,
    header: &BatchHeader,
    append: &mut Append,
) {
    let supports = Supports::in_produce(call.version);
    let enabled = call.context.config.load().transaction_partition_verification_enable();
    if !enabled {
        append.verification_guard = VerificationGuard::Waived;
    }
    // Since version 12 the coordinator must be asked even without verification, because that adds
    // the partition.
    if !header.has_producer_id() || (!enabled && !supports.add_partition()) {
        return;
    }

    let beginning = Beginning {
        producer_id: header.producer_id,
        producer_epoch: header.producer_epoch,
        base_sequence: header.base_sequence,
        supports_epoch_bump: supports.add_partition(),
    };
    let context = call.context.clone();
    let transactional_id = transactional_id.clone();
    let partition = (replica.name.clone(), replica.id.topic_id);
    // `ended_by` is the epoch of the coordinator that has ended the producer's last transaction in
    // this partition.
    let verify = Box::new(move |ended_by| -> Verified {
        Box::pin(async move {
            add_or_verify_with_retries(
                &context,
                &transactional_id,
                &beginning,
                partition,
                supports,
                ended_by,
            )
            .await
        })
    });
    append.transaction = Some(Box::new(Transactional { beginning, verify }));
}
