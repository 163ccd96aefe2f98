//! Finds the leader epochs of a log that is being opened: in their file, or in the batches.

use std::sync::Arc;

use crate::epochs::{self, Epochs};
use crate::scan::{ScanError, Scanner};
use crate::segment::{Place, Segment};
use crate::settings::LogSettings;
use crate::{OpenOptions, names};
use vltava_protocol::error::Error;
use vltava_protocol::types::Offset;

/// Reads the leader epochs from their file, or from the batches if the file is missing or damaged.
/// The second result is `true` if they come from the file.
pub(super) fn read_epochs(
    place: &Place,
    segments: &[Arc<Segment>],
    has_file: bool,
) -> Result<(Epochs, bool), Error> {
    let why = match epochs::read(&*place.files, &place.dir()) {
        Err(Error::Corrupt(what)) => what,
        Ok(_) if !has_file => format!("{} has no leader epoch file", place.dir().display()),
        other => return Ok((other?, true)),
    };

    let epochs = epochs_of_batches(segments, Offset::MAX)?;
    // Kafka leaves the file empty as long as a log has no records.
    if epochs.latest().is_some() {
        tracing::warn!(%why, "rebuilding the leader epochs from the batches");
    }
    Ok((epochs, false))
}

/// The offset at which the log should start at the latest, by its leader epochs and the checkpoint.
/// If its first segment starts later, records were lost, not deleted. `Offset::MAX` if that is unknown.
///
/// `has_epoch_file` says that `epochs` come from an intact `leader-epoch-checkpoint`.
pub(super) fn explained_start(
    epochs: &Epochs,
    has_epoch_file: bool,
    settings: &LogSettings,
    options: &OpenOptions,
) -> Offset {
    // The epochs of a tiered log reach back into remote storage.
    if settings.tier.is_some() {
        return Offset::MAX;
    }
    let Some(first) = epochs.earliest() else { return Offset::MAX };

    match (has_epoch_file, options.clean_shutdown) {
        (true, true) => first.start_offset,
        // DeleteRecords syncs only the checkpoint.
        (true, false) => first.start_offset.max(options.log_start_offset),
        // A power failure may have torn the epochs' file just after retention has changed it.
        (false, false) if settings.delete => Offset::MAX,
        (false, _) => options.log_start_offset,
    }
}

/// Rebuilds the leader epochs from the headers of the batches below the offset `end`.
fn epochs_of_batches(segments: &[Arc<Segment>], end: Offset) -> Result<Epochs, Error> {
    let mut epochs = Epochs::default();
    for segment in segments.iter().filter(|segment| segment.size() > 0) {
        let file = segment.file()?;
        let mut scanner = Scanner::headers(&*file, 0, segment.size(), segment.base_offset());
        loop {
            let header = match scanner.next_header() {
                Ok(Some(located)) => located.header,
                Err(ScanError::Io(error)) => {
                    return Err(Error::io(segment.path(names::LOG).display())(error));
                }
                // Recovery deals with damaged batches later.
                Ok(None) | Err(_) => break,
            };

            if header.base_offset >= end {
                return Ok(epochs);
            }
            if epochs.latest().is_none_or(|latest| latest.epoch < header.partition_leader_epoch) {
                epochs.assign(header.partition_leader_epoch, header.base_offset);
            }
        }
    }
    Ok(epochs)
}

/// Completes the `stored` leader epochs, so that they cover the whole log from the offset `start`
/// to the offset `end`. The missing ones are read from the batches.
///
/// Deleted records reappear if the log start offset was not checkpointed before a crash, but their
/// epochs may be gone from the file. Without them, a leader would tell a follower that the epoch
/// before the first known one includes these offsets.
pub(super) fn with_earlier_epochs(
    stored: Epochs,
    segments: &[Arc<Segment>],
    start: Offset,
    end: Offset,
) -> Result<Epochs, Error> {
    if stored.earliest().is_none() && start < end {
        return epochs_of_batches(segments, end);
    }

    let first = match stored.earliest() {
        Some(first) if first.start_offset > start => first,
        _ => return Ok(stored),
    };

    let mut merged = epochs_of_batches(segments, first.start_offset)?;
    // The earlier batches have no epoch to add, or contradict the file, which then wins.
    if merged.latest().is_none_or(|last| last.epoch > first.epoch) {
        return Ok(stored);
    }
    for entry in stored.entries() {
        // The first stored epoch may have begun earlier, and is then in `merged` already.
        if merged.latest().is_some_and(|last| last.epoch < entry.epoch) {
            merged.assign(entry.epoch, entry.start_offset);
        }
    }
    Ok(merged)
}
