//! Decides from the claim in a store whether this process belongs to the cluster that owns the
//! objects. Pure.

use std::collections::BTreeSet;

use vltava_protocol::types::{Millis, Uuid};

/// A claim counts as given up after it has not changed for this many of its intervals.
const QUIET_INTERVALS: Millis = 3;

/// The object by which a cluster shows that it runs, and which processes belong to it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Claim {
    /// Each renewal has a new id.
    pub(super) id: Uuid,
    /// The time between two renewals.
    pub(super) interval_ms: Millis,
    /// The incarnation ids of the cluster's brokers.
    pub(super) brokers: BTreeSet<Uuid>,
}

impl Claim {
    /// Encodes the id, the interval and the brokers, each on a line.
    pub(super) fn encode(&self) -> String {
        let brokers: String = self.brokers.iter().map(|broker| format!("{broker}\n")).collect();
        format!("{}\n{}\n{brokers}", self.id, self.interval_ms)
    }

    /// Decodes a claim; none if it is damaged.
    pub(super) fn decode(bytes: &[u8]) -> Option<Self> {
        let mut lines = std::str::from_utf8(bytes).ok()?.lines();
        let id = lines.next()?.parse().ok()?;
        let interval_ms = lines.next()?.parse().ok()?;
        let brokers = lines.map(|line| line.parse().ok()).collect::<Option<_>>()?;
        Some(Self { id, interval_ms, brokers })
    }
}

/// What a broker knows of its cluster at present.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Facts {
    /// The time between two renewals of the claim.
    pub interval_ms: Millis,
    /// The incarnation ids of the registered brokers.
    pub brokers: BTreeSet<Uuid>,
    /// The ids of the claims that the operator lets this cluster take over.
    pub adopted: Vec<Uuid>,
}

/// How a process stands to the objects of its cluster id.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Standing {
    /// The process waits for another broker to name it in the claim.
    Undecided,
    /// The claim was last renewed from these disks. The process waits to see that its writer has ended.
    Successor,
    /// The process belongs to the cluster that owns the objects.
    Owner,
    /// Another cluster keeps renewing the claim.
    Rival,
    /// Nobody renews the claim with this id, but it is not from these disks.
    Abandoned(Uuid),
    /// The claim cannot be read or written, for this reason.
    Unreachable(String),
}

/// What one process has seen of the claim.
#[derive(Debug, Default)]
pub(super) struct Machine {
    /// The id of the claim that was last read or written, and the time since when it is known.
    last: Option<(Uuid, Millis)>,
    /// The time since when this process is registered, and the claim does not name it.
    unnamed_since: Option<Millis>,
}

impl Machine {
    /// Judges the `claim` that the process `own` has just read. `recorded` are the ids of the
    /// claims that its disks know. Returns its standing, and whether it must renew the claim.
    pub(super) fn judge(
        &mut self,
        claim: &Claim,
        own: Uuid,
        facts: &Facts,
        recorded: &[Uuid],
        now: Millis,
    ) -> (Standing, bool) {
        let unchanged = self.last.filter(|(id, _)| *id == claim.id);
        let (_, known_since) = *self.last.insert(unchanged.unwrap_or((claim.id, now)));

        if claim.brokers.contains(&own) {
            self.unnamed_since = None;
            // One renewal in an interval is enough, whichever broker makes it.
            let is_due = unchanged.is_some() || !facts.brokers.is_subset(&claim.brokers);
            return (Standing::Owner, is_due);
        }

        // The other brokers can name only a process that has registered, which may have to wait for the controllers.
        if !facts.brokers.contains(&own) {
            self.unnamed_since = None;
        }
        let unnamed_since = *self.unnamed_since.get_or_insert(now);
        let patience_ms = claim.interval_ms.saturating_mul(QUIET_INTERVALS);
        let is_quiet = now - known_since >= patience_ms;
        let is_recorded = recorded.contains(&claim.id);
        if facts.adopted.contains(&claim.id) || (is_recorded && is_quiet) {
            return (Standing::Owner, true);
        }

        let standing = if is_recorded {
            Standing::Successor
        } else if now - known_since >= patience_ms.saturating_mul(2) {
            // Another broker's disks may know the claim, and that one has had time to go on.
            Standing::Abandoned(claim.id)
        } else if known_since - unnamed_since >= patience_ms {
            Standing::Rival
        } else {
            Standing::Undecided
        };
        (standing, false)
    }

    /// Takes note that this process has written the claim `id`.
    pub(super) const fn renewed(&mut self, id: Uuid, now: Millis) {
        self.last = Some((id, now));
        self.unnamed_since = None;
    }
}
