//! One partition's files, in Kafka's own directory format: no network, no actors, no clock.
//!
//! A [`Log`] has one owner, which writes. All others read through the [`view::PartitionView`] that the log publishes
//! to. Readers never ask the writer, and the writer never waits for a reader. All input and output goes through
//! [`files::Files`], so that tests can run on memory with faults.
//!
//! # The content of a directory
//!
//! ```text
//! orders-0/
//!   00000000000000000000.log         a closed segment: record batches one after the other
//!   00000000000000000000.index       last offsets of some batches → their positions in the .log
//!   00000000000000000000.timeindex   newest timestamp so far → an offset
//!   00000000000000000000.txnindex    the aborted transactions of the segment; missing if there are none
//!   00000000000000004711.log  …      the active segment: the only one that grows
//!   00000000000000004711.snapshot    the producers at that offset
//!   leader-epoch-checkpoint          the first offset of each leader epoch
//!   encryption-keys                  the data keys of encrypted segments; missing if there are none
//!   partition.metadata               the topic's id
//!   cut.1767225600000/               records that a mirror has cut, for a day
//! ```
//!
//! The log directory above has four checkpoint files for all partitions ([`checkpoint`]), the lock, `meta.properties`,
//! `.reserve` ([`room`]), `.probe` for testing whether the disk responds, `.directory-ids` on a node with several,
//! `.sync-failed` after a failed sync, and after a clean stop `.kafka_cleanshutdown` ([`manager`]).
//!
//! # In which order to read
//!
//! 1. [`files`]: the guarantees of a disk, and an in-memory file system that injects faults.
//! 2. [`segment`] with [`index`], [`txn_index`] and [`scan`]: one segment, and how a batch is found in it.
//! 3. [`view`], [`waiters`] and [`news`]: the part that readers share.
//! 4. `writer` ([`Log`]), then its methods: [`append`], `commit`, `roll`, [`flush`], [`retention`], `truncate`,
//!    `replace`, `repair`.
//! 5. [`producers`]: idempotence, and the begin and end of transactions.
//! 6. `recovery` with `tidy` and `rebuild`: opening a directory after a crash.
//! 7. [`cleaner`]: compaction, which runs beside the writer.
//! 8. [`manager`]: the log directories of a node.
//!
//! # The lifecycle of a batch
//!
//! [`Log::append_as_leader`] gives the batch an offset and the leader's epoch, which its crc does not cover, and writes
//! it together with others (`write_buffer`). It is added to the indexes and the producers' state; then the log's end is
//! published, and it can be read. A sync ([`flush::FlushTask`]) moves the recovery point past it. The owner moves the
//! high watermark, which commits it: consumers see it, and if it belongs to a transaction, `read_committed` consumers
//! see it once the marker is committed too. Its segment fills up and is closed (`roll`), perhaps compacted, and in the
//! end deleted by [`retention`]: renamed to `.deleted` at once, removed after `file.delete.delay.ms`.
//!
//! # The offsets of a log
//!
//! ```text
//! log start ≤ last stable offset ≤ high watermark ≤ log end         recovery point ≤ log end
//! log start ≤ local start ≤ high watermark
//! ```
//!
//! * *Log start* only moves forwards. It may be inside of a segment (DeleteRecords), or above the recovery point.
//! * *Local start*: the first offset on the disk. It is above the log start only if remote segments have the records in
//!   between (`tiered`).
//! * *High watermark*: decided by the owner. Only a truncation moves it back.
//! * *Last stable offset*: the first offset of the oldest transaction without a committed marker.
//! * *Recovery point*: all records below it are synced. A check after a crash begins there; it has no other meaning.
//! * Segments are in order and never overlap. Offsets may be missing in them and between them, after a compaction or if
//!   a leader's batches had gaps.
//! * Epochs and their first offsets both grow.
//! * After an error with an unknown effect on the disk, the log is unusable until it is opened again. So there is only
//!   one way to recover, the same as after a crash. A full disk is no such error: the log stays open, and repeats the
//!   write or the sync when there is room.
//!
//! # What is missing
//!
//! Message formats 0 and 1, which Kafka 4 does not write either, but converts when it reads them.

// Encryption of stored records: master keys, data keys, batches.
pub mod encryption;
// The file system: the disk, or memory with injected faults.
pub mod files;

// The settings of one log, from its topic's configuration.
pub mod settings;

// Names of files and directories.
pub mod names;

// Files of `topic partition offset` lines, and how any small file is replaced as a whole.
pub mod checkpoint;

// One log directory: its lock, its properties, its last stop.
pub mod log_dir;

// The offsets of the checkpoint files, in memory.
mod checkpointed_offsets;

// `partition.metadata`: the id of the topic that a directory belongs to.
pub mod partition_metadata;

// `meta.properties`: the cluster, the node and the id of a log directory.
pub mod meta_properties;

// `.sync-failed`: a note for the next process.
mod failed_sync;

// `.directory-ids`: the ids of all directories of the node.
mod directory_ids;

// `leader-epoch-checkpoint`: the first offset of each leader epoch.
pub mod epochs;

// The indexes of a segment: offsets to positions, and timestamps to offsets.
mod index;

// The index of a segment's aborted transactions.
pub mod txn_index;

// Walks over the batches of a file.
pub mod scan;

// Keeps the records after a damaged batch, if there is no other replica.
mod rescue;

// Finds the valid batches of a damaged file.
pub mod salvage;

// One segment: its file of records and its indexes.
pub mod segment;

// Checks records when they are first read.
mod verify;

// Limits open files and loaded indexes, node-wide.
pub mod cache;

// Idempotence and transactions: the last batches of each producer.
pub mod producers;

// Long polls and others that wait for a partition to grow.
pub mod waiters;

// Tells a reader of many partitions which of them have changed.
pub mod news;

// The part of a log that readers share with the writer.
pub mod view;

// The writer of a log: its state, its epochs, its files.
mod writer;

// Opens a log.
mod open;

// Finds offsets by time.
pub mod lookup;

// Appends as a leader: the batches of many producers in one write.
pub mod append;

// Appends as a follower.
mod follow;

// Takes the older records of a follower out of the page cache.
mod eviction;

// The batches that one call writes.
mod write_buffer;

// Writes the buffer and publishes the new end.
mod commit;

// Preallocated space for growing segments.
mod reserve;

// Detects a full disk, and reserves space to recover from it.
pub mod room;

// Closes the active segment and begins the next one.
mod roll;

// Reads and checks a directory after a stop.
mod epoch_recovery;
mod recovery;

// Rebuilds the state of the producers.
mod rebuild;

// Records that only old releases of Kafka write.
pub mod old_format;

// Creates the directory of a new log.
mod making;

// The data keys of a partition, and reading what they encrypt.
pub mod data_keys;

// The data key that a log writes with.
mod encrypting;

// Finishes or undoes interrupted work in a directory.
mod tidy;

// Makes a log durable.
pub mod flush;

// Writes files again after a failed sync.
mod rewrite;

// Truncates a log at its end.
mod truncate;

// Keeps the records that a mirror truncates, for one day.
pub mod aside;

// Checks the batches and the indexes of a remote segment.
pub mod copy;

// Offsets without records at the end of a log.
mod final_gap;

// Deletes from the front: by time, by size, by request.
pub mod retention;

// The log start and local start offsets of a tiered log.
mod tiered;

// A closed segment, checked and ready for upload to remote storage.
pub mod original;

// The stored form of a batch whose records are in a shared object.
pub mod reference;

// Compaction.
pub mod cleaner;

// Puts compacted segments in the place of the old ones.
mod replace;

// Rewrites damaged segments with batches from the leader or from remote segments.
mod repair;

// All log directories of a node.
pub mod manager;

pub use open::{OpenOptions, Owner};
pub use writer::Log;

#[cfg(test)]
mod tests;
