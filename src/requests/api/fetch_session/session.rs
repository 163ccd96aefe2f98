//! One fetch session: its partitions, their order, and the state that the client knows. Other sessions and the order of
//! requests are handled in the module above.

use std::collections::{HashMap, HashSet};
use std::sync::Weak;

use super::{INITIAL_EPOCH, Outcome, SessionRequest, TopicRef, Wanted};
use crate::types::{Millis, Offset, PartitionId};

/// A partition of a session, with the state in the last response.
#[derive(Debug)]
pub(super) struct Remembered {
    pub(super) wanted: Wanted,
    pub(super) high_watermark: Offset,
    pub(super) log_start_offset: Offset,
    /// The last response had an error, so the end of the error must be reported.
    pub(super) error: bool,
}

/// One session.
#[derive(Debug)]
pub(super) struct Session {
    /// The epoch of the next request.
    pub(super) epoch: i32,
    /// Whether its requests name topics by id. A client that changes this must start a new session.
    pub(super) uses_ids: bool,
    /// Whether it belongs to a follower.
    pub(super) privileged: bool,
    /// Dropped with the last connection that used the session; empty before the second request.
    pub(super) connection: Weak<()>,
    /// The time of the last request. After the eviction time the session can be replaced.
    pub(super) last_used: Millis,
    /// The start of the session. For the eviction time it is protected from sessions with a higher priority.
    pub(super) created: Millis,
    /// In reading order. Partitions that had records go to the end, so that none starves.
    pub(super) partitions: Vec<Remembered>,
    /// Their memory, in bytes.
    pub(super) weight: usize,
}

impl Session {
    /// The session after the response to its first request.
    pub(super) fn new(
        request: SessionRequest,
        wanted: &[Wanted],
        outcomes: &[Outcome],
        now: Millis,
    ) -> Self {
        let partitions = wanted.iter().zip(outcomes).map(|(wanted, outcome)| Remembered {
            wanted: wanted.clone(),
            high_watermark: outcome.high_watermark,
            log_start_offset: outcome.log_start_offset,
            error: outcome.error,
        });
        Self {
            epoch: next_epoch(INITIAL_EPOCH),
            uses_ids: request.uses_ids,
            privileged: request.from_follower,
            connection: Weak::new(),
            last_used: now,
            created: now,
            partitions: partitions.collect(),
            weight: wanted.iter().map(Wanted::weight).sum(),
        }
    }

    /// Adds, changes and removes the partitions that a later request names.
    pub(super) fn change(
        &mut self,
        partitions: Vec<Wanted>,
        forgotten: &[(TopicRef, PartitionId)],
    ) {
        // The usual case: a request without changes.
        if partitions.is_empty() && forgotten.is_empty() {
            return;
        }
        let mut places: HashMap<_, _> = self
            .partitions
            .iter()
            .enumerate()
            .map(|(place, known)| ((known.wanted.topic.clone(), known.wanted.partition), place))
            .collect();
        for wanted in partitions {
            match places.get(&(wanted.topic.clone(), wanted.partition)) {
                Some(&place) => self.partitions[place].wanted = wanted,
                None => {
                    places.insert((wanted.topic.clone(), wanted.partition), self.partitions.len());
                    let (high_watermark, log_start_offset) = (-1, -1);
                    self.weight += wanted.weight();
                    self.partitions.push(Remembered {
                        wanted,
                        high_watermark,
                        log_start_offset,
                        error: false,
                    });
                }
            }
        }
        if !forgotten.is_empty() {
            let forgotten: HashSet<_> = forgotten.iter().map(|(topic, id)| (topic, *id)).collect();
            self.partitions.retain(|known| {
                !forgotten.contains(&(&known.wanted.topic, known.wanted.partition))
            });
            self.weight = self.partitions.iter().map(|known| known.wanted.weight()).sum();
        }
    }

    /// Returns which partitions have changed, and remembers their new state.
    pub(super) fn update(&mut self, outcomes: &[Outcome]) -> Vec<bool> {
        debug_assert_eq!(self.partitions.len(), outcomes.len(), "a plan that is not of this epoch");
        let mut included = Vec::with_capacity(outcomes.len());
        for (known, outcome) in self.partitions.iter_mut().zip(outcomes) {
            let changed = outcome.records_bytes > 0
                || outcome.error
                || known.error
                || known.high_watermark != outcome.high_watermark
                || known.log_start_offset != outcome.log_start_offset;
            known.high_watermark = outcome.high_watermark;
            known.log_start_offset = outcome.log_start_offset;
            known.error = outcome.error;
            included.push(changed);
        }
        self.rotate(outcomes);
        included
    }

    /// Moves partitions that had records behind those that had none.
    fn rotate(&mut self, outcomes: &[Outcome]) {
        if self.partitions.len() > 1 {
            let partitions = std::mem::take(&mut self.partitions);
            let (full, empty): (Vec<_>, Vec<_>) = partitions
                .into_iter()
                .zip(outcomes)
                .partition(|(_, outcome)| outcome.records_bytes > 0);
            self.partitions = empty.into_iter().chain(full).map(|(known, _)| known).collect();
        }
    }
}

/// Never 0, the epoch of a new session.
pub(super) fn next_epoch(epoch: i32) -> i32 {
    if epoch == i32::MAX { 1 } else { epoch + 1 }
}
