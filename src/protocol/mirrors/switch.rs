//! A planned switch between two clusters: the state that each of them stores. Values only.
//!
//! ```text
//! destination   awaiting ─────────────▶ opening ─▶ serving           awaiting ─▶ cancelled
//! source                 ╰▶ leaving ─╯                    ╰▶ left     leaving ────────────╰▶ staying
//! ```
//!
//! The destination's controller decides between `opening` and `cancelled`, once. The source only follows that decision.

use serde::{Deserialize, Serialize};

/// The entry by which a change of a topic names its [`SwitchId`].
pub const SWITCH: &str = "switch";
/// The entry by which a failover asks for the fencing of its source.
pub const FENCE: &str = "fence";
/// The entry by which a failover asks for the fencing of its source even if the mirror has stopped before.
pub const FENCE_STOPPED: &str = "fence.stopped";
/// How far the epochs of the cluster that takes over rise above those of the other one. Clients ignore a leader, and
/// partitions a coordinator, whose epoch is lower than one that they know.
pub const EPOCH_JUMP: i32 = 1_000;

/// How far one cluster has come in a switch.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Stage {
    /// The destination prepares itself.
    Awaiting,
    /// The destination has all records and offsets. The switch cannot be taken back any more.
    Opening,
    /// The destination takes writes.
    Serving,
    /// The destination will never open for this switch.
    Cancelled,
    /// The source begins no transactions, and its topics may be fenced.
    Leaving,
    /// The source's topics have moved.
    Left,
    /// The source takes writes again.
    Staying,
}

impl Stage {
    /// Whether the cluster waits for a further step.
    pub const fn is_under_way(self) -> bool {
        matches!(self, Self::Awaiting | Self::Opening | Self::Leaving)
    }

    /// What a cluster in this stage does, as the end of a sentence that goes on with the other cluster.
    pub const fn words(self) -> &'static str {
        match self {
            Self::Awaiting => "prepares to take over from",
            Self::Opening => "takes over from",
            Self::Serving => "has taken over from",
            Self::Cancelled => "does not take over from",
            Self::Leaving => "holds writes back for a switch to",
            Self::Left => "has handed over to",
            Self::Staying => "takes writes again, and does not hand over to",
        }
    }
}

/// What a switch moves. Both clusters store the same.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Terms {
    /// The checksum of the topics' names.
    pub topics: u32,
    /// Whether the source has no other topics. Then its clients and their transactional ids move too.
    pub moves_clients: bool,
    /// Whether the writing side of the schema registry moves.
    pub moves_schemas: bool,
    /// The listeners on which the source sends no client on.
    pub kept_listeners: Vec<String>,
}

/// A cluster's latest switch with one other cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Switch {
    /// Counts the switches between the two clusters, from 1.
    pub serial: i64,
    /// How far this cluster has come.
    pub stage: Stage,
    /// This cluster's link to the other one.
    pub link: String,
    /// What moves.
    pub terms: Terms,
}

impl Switch {
    /// Whether a cluster that has stored the state `stored` may go on to this state. A request that
    /// arrives late is always refused.
    pub fn may_follow(&self, stored: Option<&Self>) -> bool {
        use Stage::{Awaiting, Cancelled, Leaving, Left, Opening, Serving, Staying};
        match stored {
            // The same switch can only go on to its next stage, and an earlier one is over.
            Some(stored) if stored.serial >= self.serial => {
                let is_same_switch = stored.serial == self.serial && stored.terms == self.terms;
                let is_next_stage = matches!(
                    (stored.stage, self.stage),
                    (Awaiting, Opening | Cancelled)
                        | (Opening, Serving)
                        | (Leaving, Left | Staying)
                );
                is_same_switch && is_next_stage
            }
            // A new switch must wait for the end of the previous one.
            Some(stored) if stored.stage.is_under_way() => false,
            _ => self.serial > 0 && matches!(self.stage, Awaiting | Leaving | Staying),
        }
    }
}

/// Names a switch to one of its clusters. A fenced topic stores it as the reason.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SwitchId {
    /// The id of the other cluster.
    pub peer: String,
    /// See [`Switch::serial`]; 0 for a failover.
    pub serial: i64,
}

/// The beginning of a [`SwitchId::last_round_client`]. No link can have a colon in its name.
const LAST_ROUND_CLIENT: &str = "mirror:last-round:";

impl SwitchId {
    /// Whether this names a failover, and not a switch that both clusters have agreed on.
    pub const fn is_failover(&self) -> bool {
        self.serial <= 0
    }

    /// The client id with which the destination, `peer`, reads the source for the last time before
    /// this switch. It tells the source's brokers which metadata they must have.
    pub fn last_round_client(&self) -> String {
        format!("{LAST_ROUND_CLIENT}{}:{}", self.serial, self.peer)
    }

    /// The switch that a [`Self::last_round_client`] names; `None` for any other client id.
    pub fn from_last_round_client(client_id: &str) -> Option<Self> {
        let (serial, peer) = client_id.strip_prefix(LAST_ROUND_CLIENT)?.split_once(':')?;
        Some(Self { peer: peer.to_owned(), serial: serial.parse().ok()? })
    }
}

#[cfg(test)]
mod tests {
    use super::Stage::*;
    use super::*;

    fn at(serial: i64, stage: Stage) -> Switch {
        Switch { serial, stage, link: String::new(), terms: Terms::default() }
    }

    #[test]
    fn a_decision_is_final_and_late_requests_change_nothing() {
        let may = |known: Switch, next: Switch| next.may_follow(Some(&known));
        assert!(may(at(1, Awaiting), at(1, Opening)) && may(at(1, Awaiting), at(1, Cancelled)));
        assert!(!may(at(1, Opening), at(1, Cancelled)) && !may(at(1, Cancelled), at(1, Opening)));
        assert!(!may(at(1, Staying), at(1, Leaving)) && !may(at(2, Leaving), at(1, Staying)));
        assert!(!may(at(1, Leaving), at(2, Staying)) && may(at(1, Left), at(2, Awaiting)));
        // A command with the two clusters mixed up must not lift the fence.
        assert!(!may(at(1, Leaving), at(1, Cancelled)));
        let terms = Terms { topics: 7, ..Terms::default() };
        assert!(!may(at(1, Awaiting), Switch { terms, ..at(1, Opening) }));
    }
}
