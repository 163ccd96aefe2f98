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
    /// The offset of the last snapshot or tombstone.
    pub(super) last_whole: Offset,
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
            last_whole: 0,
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

    /// Adds a record to the batch that `out` will write, if it fits.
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

    fn apply_snapshot(&mut self, of: SharePartition, state: Option<Snapshot>, at: Offset) {
        self.last_whole = at;
        let updates_max = self.settings.updates_max;
        match (state, self.states.get_mut(&of)) {
            (None, _) => drop(self.states.remove(&of)),
            (Some(state), Some(known)) => known.replace(state, at, updates_max),
            (Some(state), None) => drop(self.states.insert(of, ShareState::new(state, at))),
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
        let of = &request.partition;
        let reply = match &request.operation {
            Operation::Initialize(wanted) => {
                self.initialize(of, wanted, now, &mut out).map(ShareReply::Initialize)
            }
            Operation::Read(wanted) => self.read(of, wanted, now, &mut out).map(ShareReply::Read),
            Operation::Write(change) => {
                self.write(of, change, now, &mut out).map(ShareReply::Write)
            }
            Operation::Delete(_) => self.delete(of, &mut out).map(ShareReply::Delete),
            Operation::Summary(_) => self.summary(of).map(ShareReply::Summary),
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

    fn apply(&mut self, offset: Offset, _: Millis, record: &StoredRecord) {
        match records::parse(record) {
            Ok(Entry::Snapshot(of, state)) => self.apply_snapshot(of, state, offset),
            Ok(Entry::Update(of, update)) => {
                // An update record should follow a snapshot. Without one, it is taken as the share partition's whole
                // state.
                let unknown = || {
                    let start_offset = Offset::from(NONE);
                    let complete_count = NONE;
                    let snapshot_epoch = update.snapshot_epoch;
                    let state = Snapshot {
                        snapshot_epoch,
                        start_offset,
                        complete_count,
                        ..Default::default()
                    };
                    ShareState::new(state, offset)
                };
                self.states.entry(of).or_insert_with(unknown).update(&update);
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
        self.settings = self.settings_now.as_ref().map_or(self.settings, |now| now());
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
