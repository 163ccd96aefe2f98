//! One shard of the share coordinator: the share partitions whose keys hash to one partition of `__share_group_state`.
//!
//! The records in that topic hold the shard's whole state.

use std::collections::BTreeMap;
use std::sync::Arc;

use tracing::{error, warn};

use super::records::{self, Entry};
use super::request::{Operation, Refusal, ShareReply, ShareRequest};
use super::settings::ShareStateSettings;
use super::state::{SharePartition, ShareState, Snapshot};
use vltava_coordinator::{Decision, Machine, SettingsNow, StoredRecord, Ticket};
use vltava_metadata::Image;
use vltava_metrics::ShareStateMetrics;
use vltava_protocol::error::ErrorCode;
use vltava_protocol::types::{Millis, NONE, Offset};
use vltava_protocol::wire::codec::EncodeError;

/// The timers of a shard.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Timer {
    /// The next deletion of redundant records.
    Prune,
    /// The next search for old snapshots, which are rewritten so that the log can be pruned.
    Cold,
    /// The next batch of tombstones for partitions of deleted topics.
    DeletedTopics,
}

/// The share partitions of one shard.
pub struct ShareMachine {
    pub(super) settings: ShareStateSettings,
    settings_now: Option<SettingsNow<ShareStateSettings>>,
    pub(super) image: Arc<Image>,
    pub(super) metrics: Arc<ShareStateMetrics>,
    pub(super) states: BTreeMap<SharePartition, ShareState>,
    /// The offset of the last snapshot or tombstone in the shard's log.
    pub(super) last_snapshot_offset: Offset,
    /// The offset up to which redundant records were deleted.
    pub(super) pruned_to: Offset,
}

impl ShareMachine {
    /// An empty shard, to be loaded, under the current metadata.
    pub fn new(settings: ShareStateSettings, image: Arc<Image>) -> Self {
        Self {
            settings,
            settings_now: None,
            image,
            metrics: Arc::default(),
            states: BTreeMap::new(),
            last_snapshot_offset: 0,
            pruned_to: 0,
        }
    }

    /// Makes the shard use settings that may change while it runs.
    pub fn with_live_settings(self, settings: SettingsNow<ShareStateSettings>) -> Self {
        Self { settings: settings(), settings_now: Some(settings), ..self }
    }

    /// Makes the shard count its writes in `metrics`.
    pub fn with_metrics(self, metrics: Arc<ShareStateMetrics>) -> Self {
        Self { metrics, ..self }
    }

    /// Adds a record to the batch that `out` will write. Fails if the record could not be encoded,
    /// or takes more than half of a batch.
    pub(super) fn put(
        &self,
        record: Result<StoredRecord, EncodeError>,
        out: &mut Decision<Self>,
    ) -> Result<(), Refusal> {
        let record = record.map_err(|cause| {
            error!(%cause, "cannot encode the state of a share partition");
            ErrorCode::UnknownServerError
        })?;
        if record.bytes() > self.settings.batch_bytes_max / 2 {
            error!("the state of a share partition does not fit into a record batch");
            return Err(ErrorCode::UnknownServerError.into());
        }
        out.records.push(record);
        Ok(())
    }

    /// Whether the batch in `out` is full. Further records must then wait for the next batch.
    pub(super) fn is_full(&self, out: &Decision<Self>) -> bool {
        out.records.iter().map(StoredRecord::bytes).sum::<usize>()
            > self.settings.batch_bytes_max / 4
    }

    /// Applies the snapshot at `offset` of the shard's log, or a tombstone if `snapshot` is `None`.
    fn apply_snapshot(&mut self, key: SharePartition, snapshot: Option<Snapshot>, offset: Offset) {
        self.last_snapshot_offset = offset;
        let Some(snapshot) = snapshot else {
            self.states.remove(&key);
            return;
        };
        match self.states.get_mut(&key) {
            Some(state) => state.replace(snapshot, offset, self.settings.updates_max),
            None => {
                self.states.insert(key, ShareState::new(snapshot, offset));
            }
        }
    }
}

impl Machine for ShareMachine {
    type Request = ShareRequest;
    type Reply = ShareReply;
    type Timer = Timer;

    fn writes(request: &ShareRequest) -> bool {
        !matches!(request.operation, Operation::Summary(_))
    }

    fn decide(&mut self, ticket: Ticket, request: ShareRequest, now: Millis) -> Decision<Self> {
        let mut out = Decision::default();
        let key = &request.partition;
        let reply = match &request.operation {
            Operation::Initialize(data) => {
                self.initialize(key, data, now, &mut out).map(ShareReply::Initialize)
            }
            Operation::Read(data) => self.read(key, data, now, &mut out).map(ShareReply::Read),
            Operation::Write(change) => {
                self.write(key, change, now, &mut out).map(ShareReply::Write)
            }
            Operation::Delete(_) => self.delete(key, &mut out).map(ShareReply::Delete),
            Operation::Summary(_) => self.summary(key).map(ShareReply::Summary),
        };
        out.replies.push((ticket, reply.unwrap_or_else(ShareReply::Refused)));
        out
    }

    fn fire(&mut self, timer: Timer, now: Millis) -> Decision<Self> {
        match timer {
            Timer::Prune => self.prune(now),
            Timer::Cold => self.write_cold_snapshots(now),
            Timer::DeletedTopics => self.end_deleted_topics(now),
        }
    }

    /// Applies a snapshot, a tombstone or an update to the state of its share partition.
    fn apply(&mut self, offset: Offset, _: Millis, record: &StoredRecord) {
        match records::parse(record) {
            Ok(Entry::Snapshot(key, state)) => self.apply_snapshot(key, state, offset),
            Ok(Entry::Update(key, update)) => {
                // An update record should follow a snapshot. Without one, it is taken as the share partition's whole
                // state.
                let state = self.states.entry(key).or_insert_with(|| {
                    let snapshot = Snapshot {
                        snapshot_epoch: update.snapshot_epoch,
                        start_offset: Offset::from(NONE),
                        complete_count: NONE,
                        ..Default::default()
                    };
                    ShareState::new(snapshot, offset)
                });
                state.update(&update);
            }
            Ok(Entry::Unknown) => {}
            Err(cause) => {
                warn!(offset, %cause, "cannot decode a record of the share group state topic")
            }
        }
    }

    fn loaded(&mut self, _: &Image, now: Millis) -> Decision<Self> {
        let mut out = self.end_deleted_topics(now);
        out.timers.push((Timer::Prune, Some(now + self.settings.prune_interval_ms)));
        out.timers.push((Timer::Cold, Some(now + self.settings.cold_interval_ms)));
        out
    }

    fn image_changed(&mut self, image: &Arc<Image>, now: Millis) -> Decision<Self> {
        if let Some(settings_now) = &self.settings_now {
            self.settings = settings_now();
        }
        let before = std::mem::replace(&mut self.image, image.clone());
        if image.topics.has_layout_of(&before.topics) {
            return Decision::default();
        }
        self.end_deleted_topics(now)
    }

    fn refused(_: &ShareRequest, code: ErrorCode) -> ShareReply {
        ShareReply::Refused(code.into())
    }
}
