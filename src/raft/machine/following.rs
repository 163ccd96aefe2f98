//! The machine while it does not lead: sends fetches, and handles their responses. Pure, as all of
//! [`machine`](crate::machine).
//!
//! The position of a fetch tells the leader that everything before it is on this node's disk. So a controller, which
//! may vote some day, fetches only when all of its log is synced.

use crate::control::Control;
use crate::machine::Machine;
use crate::machine::role::{Observer, Resigned, Role};
use crate::machine::shape::OffsetAndEpoch;
use crate::machine::step::{Effect, FetchTarget, Fetched};
use vltava_protocol::types::{Millis, Offset};

/// The backoff before fetching again records that could not be written for lack of disk space or file descriptors.
const SHORTAGE_RETRY_MS: Millis = 500;

impl Machine {
    /// Returns the next fetch of the log or of a snapshot. `None` if the role does not fetch, or if
    /// a node that may vote has unsynced records: it fetches when the sync has ended.
    pub(crate) fn fetch_now(&mut self) -> Option<Effect> {
        self.retry_at = None;
        let epoch = self.epoch();
        let position = self.shape.end();
        let may_vote = self.settings.is_controller() || !matches!(self.role, Role::Observer(_));
        if may_vote && self.shape.synced < self.shape.end {
            return None;
        }

        let leader = match &self.role {
            Role::Leader(_) | Role::Prospective(_) | Role::Candidate(_) => return None,
            Role::Resigned(Resigned { election_at: None, .. }) => return None,
            Role::Observer(Observer { is_leader_lost: true, .. }) => None,
            role => role.known_leader(),
        };
        Some(match leader {
            None => Effect::Fetch { from: FetchTarget::Anyone, epoch, position },
            Some(leader) => match leader.snapshot {
                Some(snapshot) => Effect::FetchSnapshot { from: leader.id, epoch, snapshot },
                None => Effect::Fetch { from: FetchTarget::Leader(leader.id), epoch, position },
            },
        })
    }

    fn next_fetch_effects(&mut self) -> Vec<Effect> {
        self.fetch_now().into_iter().collect()
    }

    /// Schedules the next fetch after `controller.quorum.retry.backoff.ms`, because the last fetch was useless.
    fn back_off(&mut self, now: Millis) -> Vec<Effect> {
        self.schedule_fetch(now + self.settings.retry_backoff_ms)
    }

    fn schedule_fetch(&mut self, time: Millis) -> Vec<Effect> {
        let fetches = match &self.role {
            Role::Unattached(_) | Role::Follower(_) | Role::Observer(_) => true,
            Role::Resigned(role) => role.election_at.is_some(),
            Role::Prospective(_) | Role::Candidate(_) | Role::Leader(_) => false,
        };
        self.retry_at = fetches.then_some(time);
        Vec::new()
    }

    /// A fetch has failed. A voter that has lost the connection to its leader stands for election; an observer asks
    /// others for the leader's successor, in turn with the leader.
    pub(crate) fn fetch_failed(&mut self, disconnected: bool, now: Millis) -> Vec<Effect> {
        match &mut self.role {
            Role::Follower(_) if disconnected => self.ask_for_pre_votes(now),
            Role::Observer(role) => {
                role.is_leader_lost = disconnected && !role.is_leader_lost;
                if let Some(leader) = role.leader.as_mut()
                    && disconnected
                {
                    leader.is_live = false;
                }
                self.back_off(now)
            }
            _ => self.back_off(now),
        }
    }

    /// Part of a fetch could not be written, and is fetched again. The leader still counts as alive, and may have a
    /// later snapshot by then.
    pub(crate) fn unwritten(&mut self, end: Offset, now: Millis) -> Vec<Effect> {
        let timeout_ms = self.settings.fetch_timeout_ms;
        let Some(leader) = self.role.known_leader_mut() else { return Vec::new() };
        leader.deadline = now + timeout_ms;
        leader.snapshot = None;
        self.shape.truncate(end);
        self.history.truncate(end);
        self.schedule_fetch(now + SHORTAGE_RETRY_MS)
    }

    /// Handles the response to this node's fetch: follows a newer leader, or starts to download a
    /// snapshot, or truncates a diverging log, or appends the records. An empty response may still
    /// advance the high watermark.
    pub(crate) fn fetched(&mut self, fetched: &Fetched, now: Millis) -> Vec<Effect> {
        // A response that names a newer leader or epoch only changes the role.
        let effects = self.learn_leader(fetched.leader, now);
        if !effects.is_empty() {
            return effects;
        }

        let end = self.shape.end;
        let epoch = self.epoch();
        let timeout_ms = self.settings.fetch_timeout_ms;
        // An observer that could not reach its leader was asking other nodes. One has answered, so
        // it goes back to the leader.
        if let Role::Observer(role) = &mut self.role {
            role.is_leader_lost = false;
        }
        let Some(leader) = self.role.known_leader_mut() else { return self.back_off(now) };
        if fetched.code.is_some() {
            // After an error, give up the download of a snapshot. The next fetch shows what is
            // needed.
            leader.snapshot = None;
        }
        let is_from_leader =
            fetched.leader.epoch == epoch && fetched.leader.leader_id == Some(leader.id);
        if fetched.code.is_some() || !is_from_leader {
            return self.back_off(now);
        }

        // The leader has answered: restart the fetch timeout, and end any backoff.
        leader.is_live = true;
        // `goal` is the first high watermark that this leader has sent. The node counts as caught
        // up once it reaches that offset.
        leader.goal = leader.goal.or(fetched.high_watermark);
        leader.deadline = now + timeout_ms;
        self.retry_at = None;
        if let Some(snapshot) = fetched.snapshot {
            if self.committed.is_some_and(|committed| snapshot.offset < committed) {
                tracing::error!(
                    snapshot = snapshot.offset,
                    "ignoring the leader's snapshot: it ends before this node's committed offset"
                );
                return self.back_off(now);
            }
            leader.snapshot = Some(snapshot);
        } else if fetched.diverging.is_none() {
            // Only a fetch without divergence proves that this log is a prefix of the leader's.
            leader.high_watermark = fetched.high_watermark.or(leader.high_watermark);
        }
        if let Role::Follower(follower) = &mut self.role {
            // The leader answers, so the backoff of this node's elections starts over.
            follower.retries = 0;
        }

        // A snapshot replaces the log, so a divergence or records beside it do not matter.
        if fetched.snapshot.is_none() {
            if let Some(diverging) = fetched.diverging {
                return self.diverged(diverging, now);
            }
            if !fetched.batches.is_empty() {
                return self.append(fetched, end, now);
            }
        }
        let mut effects = self.follow_high_watermark();
        effects.extend(self.next_fetch_effects());
        effects
    }

    /// The offset up to which this node would keep its metadata, if its leader's response cuts or replaces the log.
    pub(crate) fn retained_offset(&self, fetched: &Fetched) -> Option<Offset> {
        if fetched.code.is_some() || fetched.leader.epoch != self.epoch() {
            return None;
        }
        match fetched.snapshot {
            Some(snapshot) => Some(snapshot.offset),
            None => fetched.diverging.map(|diverging| self.common_end(diverging)),
        }
    }

    /// The offset at which this log must be truncated, by the leader's diverging epoch.
    fn common_end(&self, diverging: OffsetAndEpoch) -> Offset {
        // The leader names an epoch's end in *its* log. Local epochs that it never had are truncated first.
        let unknown = self.shape.epochs.iter().find(|&&(epoch, _)| epoch > diverging.epoch);
        unknown.map_or(diverging.offset, |&(_, start)| start.min(diverging.offset))
    }

    /// Cuts the part of the log that the leader does not have. Committed records are never among it.
    fn diverged(&mut self, diverging: OffsetAndEpoch, now: Millis) -> Vec<Effect> {
        let to = self.common_end(diverging);
        if to < self.committed.unwrap_or(self.shape.start) || to >= self.shape.end {
            tracing::error!(
                to,
                "the leader's log lacks committed records; refusing to truncate the local log"
            );
            return self.back_off(now);
        }
        self.shape.truncate(to);
        self.history.truncate(to);
        let mut effects = vec![Effect::Truncate(to)];
        effects.extend(self.next_fetch_effects());
        effects
    }

    /// Appends the batches of a fetch if they continue the log, which ends at `end`. Otherwise
    /// fetches again: the response may belong to an older request.
    fn append(&mut self, fetched: &Fetched, end: Offset, now: Millis) -> Vec<Effect> {
        // Check all batches first, so that a bad response changes nothing.
        let mut next_offset = end;
        let mut latest = self.shape.last_epoch();
        for &(epoch, first, last) in &fetched.batches {
            if first != next_offset || last < first || last == Offset::MAX {
                tracing::error!(
                    expected = next_offset,
                    first,
                    "the leader's response does not start at the end of the local log"
                );
                return self.back_off(now);
            }
            // Epochs never go down in a log, and a leader has none above its own.
            if epoch < latest || epoch > self.epoch() {
                tracing::error!(epoch, latest, "the leader's response has an impossible epoch");
                return self.back_off(now);
            }
            next_offset = last + 1;
            latest = epoch;
        }

        // Update the log's outline and the history of the voters. The effect writes the bytes.
        for &(epoch, first, last) in &fetched.batches {
            self.shape.append(epoch, last + 1 - first);
        }
        for (offset, control) in &fetched.control {
            self.history.add(*offset, control);
        }
        vec![Effect::AppendFetched]
    }

    /// Advances the committed offset to the leader's high watermark, as far as this node has the records.
    pub(crate) fn follow_high_watermark(&mut self) -> Vec<Effect> {
        let Some(leader) = self.role.known_leader() else { return Vec::new() };
        let Some(high_watermark) = leader.high_watermark else { return Vec::new() };
        // Commit only up to the synced offset: after a power loss this node must not have less than it has delivered to
        // its subscribers.
        let held = high_watermark.min(self.shape.synced);
        if held <= 0 || self.committed.is_some_and(|old| old >= held) {
            return Vec::new();
        }
        self.committed = Some(held);
        vec![Effect::Advance(held)]
    }

    /// Restarts the log at the end of a downloaded snapshot, whose control records are `control`.
    pub(crate) fn snapshot_fetched(
        &mut self,
        snapshot: OffsetAndEpoch,
        control: &[Control],
        now: Millis,
    ) -> Vec<Effect> {
        let timeout_ms = self.settings.fetch_timeout_ms;
        let Some(leader) = self.role.known_leader_mut() else { return Vec::new() };
        leader.snapshot = None;
        leader.deadline = now + timeout_ms;

        self.committed = Some(snapshot.offset);
        self.shape.restart_at(snapshot);
        self.history.restart_at(snapshot.offset, control);
        let mut effects = vec![Effect::Advance(snapshot.offset)];
        effects.extend(self.next_fetch_effects());
        effects
    }
}
