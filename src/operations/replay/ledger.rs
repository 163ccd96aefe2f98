//! What the receipts of a destination say about one source. Pure.
//!
//! The receipts of a source partition form a chain. A *claim* announces one batch, and stays open
//! until a receipt says that the batch is written, or drops it. A claim or a drop counts only if it
//! has the chain's next number. So of two runs that act on the same knowledge, the first one wins,
//! and the other one learns that when it reads on.

use std::collections::BTreeMap;
use std::ops::Range;

use serde::{Deserialize, Serialize};

use crate::records::writing::Producer;
use vltava_protocol::types::{Millis, Offset, PartitionId};

/// The most runs of offsets that are kept beyond those of the present step. The receipts are read
/// again for the others.
const RUNS_MAX: usize = if cfg!(test) { 4 } else { 100_000 };

/// The replays that know of each other's copies.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Route {
    /// The ids of the topics. A later topic of the same name has other records at the same offsets.
    pub(super) source_id: String,
    pub(super) destination_id: String,
    /// The name under which the user has asked for further copies; empty for the first ones.
    pub(super) again: String,
}

/// The announcement of one batch.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Claim {
    /// Writes nothing but this batch.
    pub(super) producer: Producer,
    /// The first and the last offset of each run of the batch's records in the source.
    pub(super) runs: Vec<(Offset, Offset)>,
    /// The partition of the destination, and its end before the batch.
    pub(super) to: PartitionId,
    pub(super) from: Offset,
    /// When the claim was made.
    pub(super) time: Millis,
}

/// What a receipt says.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum Entry {
    /// Opens a claim, or takes the open one over.
    Claim { number: u64, claim: Claim },
    /// The batch of this producer is in the destination.
    Written { producer: Producer },
    /// The batch of the open claim is not in the destination, and will not get there.
    Dropped { number: u64 },
}

/// A record of the topic of receipts.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Receipt {
    pub(super) route: Route,
    /// The partition of the source.
    pub(super) partition: PartitionId,
    pub(super) entry: Entry,
}

/// The state of one source partition's receipts.
#[derive(Clone, Debug, Default)]
pub(super) struct Chain {
    /// How many of its receipts have counted.
    pub(super) number: u64,
    pub(super) open: Option<Claim>,
}

type Place = (PartitionId, Offset);

/// The receipts of one route, for a run that goes through partitions and offsets in rising order.
pub(super) struct Ledger {
    pub(super) route: Route,
    /// The offset of the first receipt that was not read yet.
    pub(super) next: Offset,
    chains: BTreeMap<PartitionId, Chain>,
    /// The last offset of each run of copied records, by its first.
    copied: BTreeMap<Place, Offset>,
    /// The records of the present step. Earlier ones are forgotten.
    focus: Range<Place>,
    /// `copied` lacks the runs from here on.
    horizon: Option<Place>,
}

impl Ledger {
    pub(super) fn new(route: Route) -> Self {
        Self {
            route,
            next: 0,
            chains: BTreeMap::new(),
            copied: BTreeMap::new(),
            focus: (0, 0)..(0, 0),
            horizon: None,
        }
    }

    /// Moves on to these records. The caller must then read the receipts from `next` on.
    pub(super) fn focus(&mut self, partition: PartitionId, offsets: &Range<Offset>) {
        let focus = (partition, offsets.start)..(partition, offsets.end);
        let is_beyond = self.horizon.is_some_and(|horizon| horizon < focus.end);
        if is_beyond || focus.start < self.focus.start {
            *self = Self::new(self.route.clone());
        }
        while let Some(first) = self.copied.first_entry()
            && (first.key().0, *first.get()) < focus.start
        {
            first.remove();
        }
        self.focus = focus;
    }

    pub(super) fn chain(&self, partition: PartitionId) -> Chain {
        self.chains.get(&partition).cloned().unwrap_or_default()
    }

    /// Whether a record of the present step has been copied.
    pub(super) fn is_copied(&self, partition: PartitionId, offset: Offset) -> bool {
        let run = self.copied.range((partition, 0)..=(partition, offset.max(0))).next_back();
        run.is_some_and(|(_, last)| offset <= *last)
    }

    /// Applies the next receipt.
    pub(super) fn take(&mut self, value: Option<&[u8]>) -> Result<(), serde_json::Error> {
        let Some(value) = value else { return Ok(()) };
        let Receipt { route, partition, entry } = serde_json::from_slice(value)?;
        if route == self.route {
            self.apply(partition, entry);
        }
        Ok(())
    }

    pub(super) fn apply(&mut self, partition: PartitionId, entry: Entry) {
        let chain = self.chains.entry(partition).or_default();
        let mut written = Vec::new();
        match entry {
            Entry::Claim { number, claim } if number == chain.number => chain.open = Some(claim),
            Entry::Dropped { number } if number == chain.number => chain.open = None,
            Entry::Written { producer } => {
                let Some(claim) = chain.open.take_if(|open| open.producer == producer) else {
                    return;
                };
                written = claim.runs;
            }
            Entry::Claim { .. } | Entry::Dropped { .. } => return,
        }
        chain.number += 1;

        for (first, last) in written {
            let is_passed = (partition, last) < self.focus.start;
            if !is_passed && self.horizon.is_none_or(|horizon| (partition, first) < horizon) {
                self.copied.insert((partition, first), last);
            }
        }
        while self.copied.len() > RUNS_MAX
            && let Some(last) = self.copied.last_entry()
            && *last.key() >= self.focus.end
        {
            self.horizon = Some(last.remove_entry().0);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ledger() -> Ledger {
        let route = r#"{"sourceId": "a", "destinationId": "b", "again": ""}"#;
        let mut ledger = Ledger::new(serde_json::from_str(route).expect("it is a route"));
        ledger.focus(0, &(0..100));
        ledger
    }

    fn claim(number: u64, id: i64, runs: &[(Offset, Offset)]) -> Entry {
        let producer = Producer { id, epoch: 0 };
        Entry::Claim {
            number,
            claim: Claim { producer, runs: runs.to_vec(), to: 0, from: 0, time: 0 },
        }
    }

    fn written(id: i64) -> Entry {
        Entry::Written { producer: Producer { id, epoch: 0 } }
    }

    fn copied(ledger: &Ledger, offsets: Range<Offset>) -> Vec<Offset> {
        offsets.filter(|offset| ledger.is_copied(0, *offset)).collect()
    }

    #[test]
    fn the_first_of_two_claims_wins_and_a_takeover_forbids_the_drop() {
        let mut ledger = ledger();
        ledger.apply(0, claim(0, 7, &[(1, 2)]));
        ledger.apply(0, claim(0, 8, &[(2, 3)]));
        ledger.apply(0, written(8));
        assert_eq!(ledger.chain(0).open.map(|open| open.producer.id), Some(7));

        // Another run takes the claim over. Its owner was refused, but can no longer drop it.
        ledger.apply(0, claim(1, 7, &[(1, 2)]));
        ledger.apply(0, Entry::Dropped { number: 1 });
        assert!(copied(&ledger, 0..9).is_empty());
        ledger.apply(0, written(7));
        ledger.apply(0, written(7));
        assert_eq!((copied(&ledger, 0..9), ledger.chain(0).number), (vec![1, 2], 3));
        assert!(!ledger.is_copied(1, 1));
    }

    #[test]
    fn stored_receipts_count_only_for_their_route() {
        let mut ledger = ledger();
        let producer = r#"{"id": 7, "epoch": 0}"#;
        for (again, runs) in [("second", "[[1, 1]]"), ("", "[[3, 4]]")] {
            let claim = format!(
                r#"{{"producer": {producer}, "runs": {runs}, "to": 0, "from": 0, "time": 1}}"#
            );
            let entries = [
                format!(r#"{{"claim": {{"number": 0, "claim": {claim}}}}}"#),
                format!(r#"{{"written": {{"producer": {producer}}}}}"#),
                r#"{"dropped": {"number": 0}}"#.to_owned(),
            ];
            for entry in entries {
                let route =
                    format!(r#"{{"sourceId": "a", "destinationId": "b", "again": "{again}"}}"#);
                let receipt = format!(r#"{{"route": {route}, "partition": 0, "entry": {entry}}}"#);
                ledger.take(Some(receipt.as_bytes())).expect("it is a receipt");
            }
        }
        assert_eq!(copied(&ledger, 0..9), [3, 4]);
        assert!(ledger.take(Some(b"{}")).is_err());
    }

    #[test]
    fn runs_that_did_not_fit_are_read_again_when_their_turn_comes() {
        let runs = Vec::from_iter((0..100).map(|index| (index * 3, index * 3 + 1)));
        let mut ledger = ledger();
        let mut readings = 0;
        for start in (0..300).step_by(5) {
            ledger.focus(0, &(start..start + 5));
            if ledger.next == 0 {
                ledger.apply(0, claim(0, 7, &runs));
                ledger.apply(0, written(7));
                ledger.next = 2;
                readings += 1;
            }
            let expected = Vec::from_iter((start..start + 5).filter(|offset| offset % 3 != 2));
            assert_eq!(copied(&ledger, start..start + 5), expected);
            assert!(ledger.copied.len() <= RUNS_MAX);
        }
        assert!((2..60).contains(&readings), "{readings}");
    }
}
