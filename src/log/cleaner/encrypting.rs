//! Encrypts the segments that a log has written before its topic got a master key. Each batch stays
//! as it is otherwise.

use super::Pace;
use super::erasing::rewrite_segment;
use super::output::Replacement;
use super::work::Basis;
use crate::room::check_room_for_copy;
use crate::view::PartitionView;
use vltava_protocol::error::Error;
use vltava_protocol::types::Offset;

/// The base offset of the first segment from `from` on that has unencrypted batches. Reads the disk.
pub fn first_unencrypted(view: &PartitionView, from: Offset) -> Result<Option<Offset>, Error> {
    for segment in view.segments().iter().filter(|segment| segment.base_offset() >= from) {
        if segment.size() > 0 && segment.data_key_id()?.is_none() {
            return Ok(Some(segment.base_offset()));
        }
    }
    Ok(None)
}

/// Writes an encrypted copy of the closed segment at `base`, and returns it as that segment's
/// replacement. `None` if the segment is gone, or the topic has no master key any more.
pub fn encrypt_segment(
    basis: &Basis,
    base: Offset,
    pace: Pace<'_>,
) -> Result<Option<Replacement>, Error> {
    let segments = basis.view.segments();
    let found = segments.windows(2).find(|pair| pair[0].base_offset() == base);
    let (Some([old, next]), Some(_)) = (found, &basis.settings.encryption_key) else {
        return Ok(None);
    };

    // The copy must not take the room that producers need.
    check_room_for_copy(&*basis.place.files, &basis.place.dir(), old.size())?;
    let replacement = rewrite_segment(basis, old, next.base_offset(), pace, |batch, output| {
        Ok(output.push(batch.header(), batch.bytes())?)
    })?;
    Ok(Some(replacement))
}
