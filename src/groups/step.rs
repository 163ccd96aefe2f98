//! Collects the results of one decision: records, replies and timers.
//!
//! All replies of a decision wait until its records are committed, so the order in which records and replies are added
//! does not matter.

use std::sync::Arc;

use bytes::Bytes;

use crate::machine::{GroupMachine, Timer};
use crate::request::GroupReply;
use crate::settings::GroupSettings;
use vltava_coordinator::{Decision, StoredRecord, Ticket, batch};
use vltava_metrics::GroupMetrics;
use vltava_protocol::error::ErrorCode;
use vltava_protocol::events::Recorder;
use vltava_protocol::types::Millis;
use vltava_protocol::wire::messages::join_group::JoinGroupResponse;
use vltava_protocol::wire::messages::sync_group::SyncGroupResponse;

/// The size of an empty batch.
const BATCH_HEADER_BYTES: usize = 61;
/// The largest batch before compression. A shard that loads must unpack it.
pub(super) const UNPACKED_BYTES_MAX: usize = 128 << 20;

/// Collects the records, replies and timers of the decision in progress.
pub(crate) struct Step {
    pub(super) settings: GroupSettings,
    pub(super) now: Millis,
    pub(super) metrics: Arc<GroupMetrics>,
    pub(super) events: Recorder,
    /// The size in bytes of the records collected so far.
    bytes: usize,
    pub(super) out: Decision<GroupMachine>,
}

impl Step {
    pub(super) fn new(
        settings: GroupSettings,
        now: Millis,
        metrics: Arc<GroupMetrics>,
        events: Recorder,
    ) -> Self {
        Self { settings, now, metrics, events, bytes: 0, out: Decision::default() }
    }

    pub(super) fn reply(&mut self, ticket: Ticket, reply: GroupReply) {
        self.out.replies.push((ticket, reply));
    }

    /// Whether the collected records fill one batch. Further work can wait for the next decision.
    pub(super) fn is_full(&self) -> bool {
        const RECORDS_MAX: usize = 4_096;
        let records = self.out.records.len();
        records >= RECORDS_MAX || (records > 0 && self.bytes >= self.settings.batch_bytes_max / 2)
    }

    /// Whether the records exceed one batch. The caller must then remove those it added
    /// ([`Step::truncate_records`]).
    pub(super) fn is_too_large(&self) -> bool {
        self.bytes + BATCH_HEADER_BYTES > self.settings.batch_bytes_max
    }

    /// Keeps the first `count` records, and removes the rest.
    pub(super) fn truncate_records(&mut self, count: usize) {
        let removed_bytes: usize =
            self.out.records.drain(count..).map(|record| record.bytes()).sum();
        self.bytes = self.bytes.saturating_sub(removed_bytes);
    }

    /// Whether the batch still fits with one more record. If it is too large uncompressed, it is
    /// compressed to find out.
    pub(super) fn has_room_for(&self, record: &StoredRecord) -> bool {
        let records = self.out.records.iter().chain([record]);
        let limit = self.settings.batch_bytes_max;
        let bytes: usize = records.clone().map(StoredRecord::bytes).sum();
        bytes + BATCH_HEADER_BYTES <= limit
            || (bytes <= UNPACKED_BYTES_MAX
                && batch(records, self.settings.codec, self.now).len() <= limit)
    }

    pub(super) fn record(&mut self, record: StoredRecord) {
        self.bytes += record.bytes();
        self.out.records.push(record);
    }

    /// Sets a timer that comes due in `after_ms`.
    pub(super) fn set_timer(&mut self, timer: Timer, after_ms: Millis) {
        self.out.timers.push((timer, Some(self.now.saturating_add(after_ms.max(0)))));
    }

    pub(super) fn cancel(&mut self, timer: Timer) {
        self.out.timers.push((timer, None));
    }

    /// Sets the timer for a member's session timeout.
    pub(super) fn set_session_timer(
        &mut self,
        group: &Arc<str>,
        member: &Arc<str>,
        after_ms: Millis,
    ) {
        self.set_timer(Timer::Session { group: group.clone(), member: member.clone() }, after_ms);
    }

    pub(super) fn cancel_session_timer(&mut self, group: &Arc<str>, member: &Arc<str>) {
        self.cancel(Timer::Session { group: group.clone(), member: member.clone() });
    }

    /// Cancels all timers of a member of a group with server-side assignment.
    pub(super) fn cancel_all(&mut self, group: &Arc<str>, member: &Arc<str>) {
        self.cancel_session_timer(group, member);
        self.cancel(Timer::Revocation { group: group.clone(), member: member.clone() });
        self.cancel(Timer::ClassicJoin { group: group.clone(), member: member.clone() });
        self.cancel(Timer::ClassicSync { group: group.clone(), member: member.clone() });
    }

    /// Answers a JoinGroup with an error. `member_id` is the client's new member id.
    pub(super) fn refuse_join(&mut self, ticket: Ticket, member_id: &str, code: ErrorCode) {
        let reply = JoinGroupResponse {
            error_code: code.code(),
            generation_id: -1,
            member_id: member_id.into(),
            ..JoinGroupResponse::default()
        };
        self.reply(ticket, GroupReply::Join(reply));
    }

    /// Answers a SyncGroup with an error.
    pub(super) fn refuse_sync(&mut self, ticket: Ticket, code: ErrorCode) {
        let reply = SyncGroupResponse {
            error_code: code.code(),
            assignment: Bytes::new(),
            ..SyncGroupResponse::default()
        };
        self.reply(ticket, GroupReply::Sync(reply));
    }
}
