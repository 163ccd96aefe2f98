//! The set of voters and their addresses. Knows nothing of the leader.
//!
//! The set is ordered by node id: a node is one voter, whatever directories it has had. Two requests about one node may
//! name different directories, and then only one of them is a voter.

use std::collections::BTreeMap;
use std::fmt;

use vltava_protocol::collect::CollectMap;
use vltava_protocol::error::{ApiError, ErrorCode};
use vltava_protocol::types::{NodeId, Uuid};

/// The levels of `kraft.version` that this build supports.
pub(crate) const KRAFT_VERSIONS: (i16, i16) = (0, 1);

/// A replica of the metadata log: a node, and the directory that holds the log. The directory's id is zero if it is not
/// known: in a configured set of voters, and in requests from before KIP-853.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ReplicaKey {
    /// `node.id`.
    pub id: NodeId,
    /// `directory.id` of the metadata log's directory.
    pub directory_id: Uuid,
}

impl ReplicaKey {
    /// The replica of node `id` in a directory.
    pub const fn new(id: NodeId, directory_id: Uuid) -> Self {
        Self { id, directory_id }
    }
}

/// Formats as Kafka does, for error messages.
impl fmt::Display for ReplicaKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { id, directory_id } = self;
        if directory_id.is_zero() {
            write!(f, "ReplicaKey(id={id}, directoryId=<undefined>)")
        } else {
            write!(f, "ReplicaKey(id={id}, directoryId={directory_id})")
        }
    }
}

/// A listener of a voter.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Endpoint {
    /// The listener's name.
    pub name: String,
    /// Host name or address.
    pub host: String,
    /// The listener's port.
    pub port: u16,
}

impl Endpoint {
    /// Whether the host is a wildcard or `localhost`, which tell other nodes nothing.
    fn has_placeholder_host(&self) -> bool {
        matches!(&*self.host, "" | "0.0.0.0" | "::" | "localhost")
    }
}

/// One voter.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Voter {
    /// The voter's node id and directory id.
    pub key: ReplicaKey,
    /// The voter's listeners, the first controller listener first.
    pub endpoints: Vec<Endpoint>,
    /// The lowest and highest `kraft.version` that the voter supports.
    pub kraft_versions: (i16, i16),
}

impl Voter {
    /// The voter's endpoint for `listener`; its first endpoint if there is no match, or the name is empty.
    pub fn endpoint_for(&self, listener: &str) -> Option<&Endpoint> {
        self.endpoints.iter().find(|endpoint| endpoint.name == listener).or(self.endpoints.first())
    }

    /// Whether the voter has the same endpoints as `other`, in any order.
    pub(crate) fn has_endpoints_of(&self, other: &Self) -> bool {
        self.endpoints.len() == other.endpoints.len()
            && self.endpoints.iter().all(|endpoint| other.endpoints.contains(endpoint))
    }

    /// Whether the voter supports this level of `kraft.version`.
    pub(crate) const fn supports(&self, level: i16) -> bool {
        self.kraft_versions.0 <= level && level <= self.kraft_versions.1
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct VoterSet(BTreeMap<NodeId, Voter>);

/// Formats the keys as Kafka does.
impl fmt::Display for VoterSet {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let keys: Vec<_> = self.0.values().map(|voter| voter.key.to_string()).collect();
        write!(f, "[{}]", keys.join(", "))
    }
}

impl VoterSet {
    /// A set of these voters. If two have the same node id, the later voter replaces the earlier.
    pub(crate) fn new(voters: impl IntoIterator<Item = Voter>) -> Self {
        Self(voters.into_iter().map(|voter| (voter.key.id, voter)).collect_map())
    }

    /// The set of `controller.quorum.voters`: directories are unknown, and only `kraft.version` 0 is supported.
    pub fn fixed<'a>(
        listener: &str,
        voters: impl IntoIterator<Item = (NodeId, &'a str, u16)>,
    ) -> Self {
        Self::new(voters.into_iter().map(|(id, host, port)| Voter {
            key: ReplicaKey::new(id, Uuid::ZERO),
            endpoints: vec![Endpoint { name: listener.to_owned(), host: host.to_owned(), port }],
            kraft_versions: (0, 0),
        }))
    }

    /// The voters by id.
    pub fn iter(&self) -> impl Iterator<Item = &Voter> {
        self.0.values()
    }

    pub fn get(&self, id: NodeId) -> Option<&Voter> {
        self.0.get(&id)
    }

    /// The number of voters.
    pub fn len(&self) -> usize {
        self.0.len()
    }

    /// Whether there are no voters: the node has not found its cluster yet.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Whether `replica` is a voter. The directory counts only if both sides know it.
    pub(crate) fn contains(&self, replica: ReplicaKey) -> bool {
        self.0.get(&replica.id).is_some_and(|voter| {
            let directory_id = voter.key.directory_id;
            directory_id.is_zero()
                || replica.directory_id.is_zero()
                || directory_id == replica.directory_id
        })
    }

    /// Whether the set's entry for `voter` must be updated, because `voter` has other endpoints or
    /// versions.
    ///
    /// A guessed host, or a placeholder such as `localhost`, does not replace a host that an
    /// operator has configured.
    pub(crate) fn is_outdated_by(&self, voter: &Voter, is_host_guessed: bool) -> bool {
        let Some(stored) = self.0.get(&voter.key.id) else { return false };
        if !self.contains(voter.key) || voter.endpoints.is_empty() {
            return false;
        }

        // A stored host that equals the voter's guessed host name was not configured by an operator.
        let has_configured_host = stored.endpoints.iter().any(|old| {
            !old.has_placeholder_host() && voter.endpoints.iter().all(|new| new.host != old.host)
        });
        let is_unreliable =
            is_host_guessed || voter.endpoints.iter().any(Endpoint::has_placeholder_host);
        if is_unreliable && has_configured_host {
            return false;
        }

        !stored.has_endpoints_of(voter) || stored.kraft_versions != voter.kraft_versions
    }

    /// The set with a further voter; none if the node is in it already.
    pub(crate) fn with(&self, voter: Voter) -> Option<Self> {
        let mut voters = self.0.clone();
        voters.insert(voter.key.id, voter).is_none().then_some(Self(voters))
    }

    /// The set without this voter; none if it is not in it, or is the only one.
    pub(crate) fn without(&self, key: ReplicaKey) -> Option<Self> {
        let mut voters = self.0.clone();
        let removed = voters.remove(&key.id)?;
        if removed.key != key || voters.is_empty() {
            return None;
        }
        Some(Self(voters))
    }

    /// The set with one voter updated; none if it is not in the set. Voters that are `fixed` by the configuration keep
    /// their addresses, by which the others reach them, but may have another directory after a disk was lost.
    pub(crate) fn updated(&self, voter: Voter, fixed: bool) -> Option<Self> {
        if !fixed && !self.contains(voter.key) {
            return None;
        }
        let mut voters = self.0.clone();
        let entry = voters.get_mut(&voter.key.id)?;
        let configured = std::mem::replace(entry, voter).endpoints;
        if fixed {
            entry.endpoints = configured;
        }
        Some(Self(voters))
    }

    /// Checks that these fixed voters can be written to the log at that level of `kraft.version`.
    ///
    /// Errors: `INVALID_UPDATE_VERSION`.
    pub(crate) fn check_upgrade(&self, level: i16) -> Result<(), ApiError> {
        let refuse = |why| Err(ApiError::new(ErrorCode::InvalidUpdateVersion, why));
        if self.0.values().any(|voter| !voter.supports(level)) {
            return refuse(format!("A voter does not support kraft.version={level}"));
        }
        if self.0.values().any(|voter| voter.key.directory_id.is_zero()) {
            return refuse(format!("A voter's directory id is not known yet: {self}"));
        }
        Ok(())
    }

    /// Whether `replica` is the only voter, and so a majority by itself.
    pub(crate) fn is_only(&self, replica: ReplicaKey) -> bool {
        self.len() == 1 && self.contains(replica)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_directory_counts_where_it_is_known() {
        let here = Uuid::from_bytes([1; 16]);
        let there = Uuid::from_bytes([2; 16]);
        let fixed = VoterSet::fixed("CONTROLLER", [(1, "a", 1), (2, "b", 2)]);
        assert!(
            fixed.contains(ReplicaKey::new(1, here)) && !fixed.is_only(ReplicaKey::new(1, here))
        );
        let voter =
            Voter { key: ReplicaKey::new(1, here), endpoints: Vec::new(), kraft_versions: (0, 1) };
        let known = VoterSet::new([voter]);
        assert!(
            known.is_only(ReplicaKey::new(1, here))
                && known.is_only(ReplicaKey::new(1, Uuid::ZERO))
        );
        assert!(
            !known.contains(ReplicaKey::new(1, there)) && !known.contains(ReplicaKey::new(2, here))
        );
    }

    #[test]
    fn one_voter_changes_at_a_time() {
        let voter = |id: u8, port| Voter {
            key: ReplicaKey::new(id.into(), Uuid::from_bytes([id; 16])),
            endpoints: vec![Endpoint { name: "C".into(), host: "h".into(), port }],
            kraft_versions: KRAFT_VERSIONS,
        };
        let one = VoterSet::new([voter(1, 1)]);
        let two = one.with(voter(2, 1)).expect("another node");
        assert_eq!(two.with(voter(2, 9)), None, "a node is one voter");
        assert_eq!(two.without(voter(2, 1).key), Some(one.clone()));
        assert_eq!(one.without(voter(1, 1).key), None, "one must stay");
        let elsewhere = ReplicaKey::new(2, Uuid::from_bytes([9; 16]));
        assert_eq!(two.without(elsewhere), None, "another directory");
        assert_eq!(two.updated(Voter { key: elsewhere, ..voter(2, 1) }, false), None);
        assert!(
            two.is_outdated_by(&voter(2, 7), false) && !two.is_outdated_by(&voter(3, 7), false)
        );
        let moved = two.updated(voter(2, 7), false).expect("it is in the set");
        assert!(!moved.is_outdated_by(&voter(2, 7), false));
    }

    #[test]
    fn voters_move_into_the_log_once_their_directories_and_versions_are_known() {
        let fixed = VoterSet::fixed("C", [(1, "a", 1)]);
        let why = |set: &VoterSet| set.check_upgrade(1).map_err(|error| error.text().to_owned());
        assert!(why(&fixed).unwrap_err().ends_with("A voter does not support kraft.version=1"));
        let own = Voter { kraft_versions: KRAFT_VERSIONS, ..fixed.get(1).expect("there").clone() };
        let asked = fixed.updated(own.clone(), true).expect("there");
        assert!(why(&asked).unwrap_err().contains("[ReplicaKey(id=1, directoryId=<undefined>)]"));
        let key = ReplicaKey::new(1, Uuid::from_bytes([1; 16]));
        assert_eq!(why(&asked.updated(Voter { key, ..own }, true).expect("there")), Ok(()));
    }
}
