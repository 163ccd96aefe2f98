//! Creates the directory of a new log under a `-delete` name, and renames it when it is complete. So a directory with a
//! partition's name always says which topic it belongs to. An existing directory is never touched.
//!
//! ```text
//! t-0.<32 digits>-delete/    incomplete: after a crash the next start removes it, Kafka's too
//!     partition.metadata
//!     leader-epoch-checkpoint
//!     00000000000000000000.log, .index, .timeindex
//! t-0/                       the same, complete
//! ```

use std::path::Path;
use std::sync::Arc;

use crate::epochs::{self, Epochs};
use crate::producers::Producers;
use crate::recovery::Loaded;
use crate::segment::{Place, Segment};
use crate::{OpenOptions, names, partition_metadata};
use vltava_protocol::error::Error;
use vltava_protocol::types::TopicPartition;

/// Creates the directory of `place`, which does not exist, for a log without records.
pub(super) fn make(
    place: &Arc<Place>,
    partition: &TopicPartition,
    options: &OpenOptions,
) -> Result<Loaded, Error> {
    let dir = place.dir();
    let temporary = dir.with_file_name(names::deleted(partition, options.incarnation));
    place.files.create_dir(&temporary).map_err(Error::io(temporary.display()))?;

    place.set_dir(temporary.clone());
    let loaded = fill(place, &temporary, options);
    place.set_dir(dir.to_path_buf());

    let made = loaded.and_then(|loaded| {
        place.files.rename(&temporary, &dir).map_err(Error::io(dir.display()))?;
        Ok(loaded)
    });
    if made.is_err() {
        // If this fails too, the next attempt uses the directory again, or the next start removes it.
        let _ = place.files.remove_dir(&temporary);
    }
    made
}

/// Writes the files of an empty log into `dir`: the topic id, the leader epochs, and a segment at
/// the log start offset. Returns the state of that log.
fn fill(place: &Arc<Place>, dir: &Path, options: &OpenOptions) -> Result<Loaded, Error> {
    let start = options.log_start_offset;
    let owner = &options.owner;
    if let Some(id) = owner.topic_id {
        partition_metadata::write_new(&*place.files, dir, id)?;
    }

    let mut epochs = Epochs::default();
    if let Some(epoch) = owner.leader_epoch {
        epochs.assign(epoch, start);
    }
    epochs::write_new(&*place.files, dir, &epochs)?;

    let segment = Segment::create(place, start)?;
    // Create empty index files, or Apache Kafka logs an error for each partition if started on the directory.
    segment.store_indexes()?;
    segment.close_file();

    Ok(Loaded {
        segments: vec![segment],
        log_start_offset: start,
        // No records are missing before the start of a new log.
        explained_start: start,
        log_end_offset: start,
        // After a crash, only what the checkpoint has recorded is known to be synced.
        recovery_point: if options.clean_shutdown {
            start
        } else {
            options.recovery_point.min(start)
        },
        epochs,
        epochs_stored: true,
        producers: Producers::default(),
        snapshots: Default::default(),
        gap: None,
        was_compacted: false,
        new_dir: true,
        topic_id: owner.topic_id,
    })
}
