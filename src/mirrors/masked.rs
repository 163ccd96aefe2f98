//! Notices records in which the source, the cluster from which this one mirrors, has masked (hidden)
//! fields, because the link's user may not see them. If the mirror took the place of its source,
//! these fields would be lost for everybody.

use std::ops::ControlFlow;

use bytes::Bytes;

use crate::fetching::Shared;
use crate::leading::{Halt, LedPartition};
use vltava_client::internal_topic::for_each_record;
use vltava_metadata::masks;
use vltava_protocol::extensions::header::is_masked;
use vltava_protocol::mirrors::link::ACCEPT_MASKED;
use vltava_protocol::types::Offset;
use vltava_requests::api::context::Context;
use vltava_runtime::blocking::spawn_blocking;

/// The most that one batch is unpacked to. A source builds no larger masked one.
pub(super) const UNPACKED_MAX: usize = 512 << 20;

pub(super) const NEEDS_CONSENT: &str = "The source masks fields for the link's user, or has done so, and a switch would \
    lose them. To stop all the same, set mirror.accept.masked.records=true on the cluster mirror.";

fn has_masked_records(led: &LedPartition) -> bool {
    led.stored.masked_from.or(led.progress.lock().masked_from).is_some()
}

/// Searches `records`, fetched at `fetch_offset`, for the partition's first masked record. If
/// there is one, the error is a report that has the controller store its offset. The records are
/// then fetched again, and pass.
pub(super) async fn check(
    shared: &Shared,
    led: &LedPartition,
    mut fetch_offset: Offset,
    records: &Bytes,
) -> Result<(), Halt> {
    // If the link copies the topic setting `masked.tags`, and the topic does not have it here, then
    // the topic does not have it at the source either.
    let has_tags = masks::settings_of(&shared.context.image(), &led.replica.name.topic).is_some();
    let source_masks_nothing = shared.copies_tags && !has_tags;
    // Unpacking is costly, so skip it then, and also if the first masked record is known already.
    if source_masks_nothing || has_masked_records(led) {
        return Ok(());
    }

    let records = records.clone();
    let searching = spawn_blocking(move || {
        for_each_record(&records, &mut fetch_offset, UNPACKED_MAX, |record| {
            if is_masked(record) {
                ControlFlow::Break(record.offset)
            } else {
                ControlFlow::Continue(())
            }
        })
    });
    // The append deals with batches that are cut off or damaged.
    let Ok(Ok(Some(offset))) = searching.await else { return Ok(()) };

    tracing::warn!(partition = %led.replica.name, offset, "mirrored records lack the fields that the source has masked");
    led.progress.lock().masked_from = Some(offset);
    Err(led.report_progress())
}

/// Whether a graceful stop must wait for the operator's consent.
pub(super) fn needs_consent(context: &Context, led: &LedPartition) -> bool {
    has_masked_records(led) && !led.link(context).is_on(ACCEPT_MASKED)
}
