//! The election state of a node, in the form of Kafka's file `quorum-state`: one JSON object in version 0 (fixed
//! voters) or 1 (voters in the log, KIP-853). Only the text: the actor makes it durable before a message that depends
//! on it is sent.
//!
//! ```text
//! {"leaderId":1,"leaderEpoch":7,"votedId":-1,"votedDirectoryId":"AAAAAAAAAAAAAAAAAAAAAA","data_version":1}
//! ```
//!
//! A node that forgot its epoch could vote twice in it, and a leader that forgot could lead twice.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use crate::voters::{ReplicaKey, VoterSet};
use vltava_protocol::error::Error;
use vltava_protocol::types::{LeaderEpoch, NONE, NodeId, Uuid};

/// The file's name within the directory of the metadata log.
pub(crate) const FILE: &str = "quorum-state";

/// The election state, which a node must not forget.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ElectionState {
    /// The latest epoch heard of.
    pub epoch: LeaderEpoch,
    /// The leader of this epoch, if known.
    pub leader_id: Option<NodeId>,
    /// The vote of this node in this epoch.
    pub voted: Option<ReplicaKey>,
}

/// The fields of the file that are read, in either version.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Stored {
    leader_id: NodeId,
    leader_epoch: LeaderEpoch,
    voted_id: NodeId,
    voted_directory_id: Option<String>,
    current_voters: Option<Vec<VoterId>>,
    #[serde(rename = "data_version")]
    version: i16,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Version0 {
    cluster_id: &'static str,
    leader_id: NodeId,
    leader_epoch: LeaderEpoch,
    voted_id: NodeId,
    applied_offset: i64,
    current_voters: Vec<VoterId>,
    #[serde(rename = "data_version")]
    version: i16,
}

#[derive(Deserialize, Serialize)]
#[serde(rename_all = "camelCase")]
struct VoterId {
    voter_id: NodeId,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Version1 {
    leader_id: NodeId,
    leader_epoch: LeaderEpoch,
    voted_id: NodeId,
    voted_directory_id: String,
    #[serde(rename = "data_version")]
    version: i16,
}

fn corrupt(why: impl std::fmt::Display) -> Error {
    Error::Corrupt(format!("{FILE}: {why}"))
}

fn read(text: &[u8]) -> Result<Stored, Error> {
    let stored: Stored = serde_json::from_slice(text).map_err(corrupt)?;
    match stored.version {
        0 | 1 => Ok(stored),
        version => Err(corrupt(format!("unknown data_version {version}"))),
    }
}

/// The voters that the file's text names: those of the configuration when it was written. Version 1 names none.
///
/// Errors: as [`ElectionState::parse`].
pub(crate) fn voter_ids(text: &[u8]) -> Result<BTreeSet<NodeId>, Error> {
    let voters = read(text)?.current_voters.unwrap_or_default();
    Ok(voters.into_iter().map(|voter| voter.voter_id).collect())
}

impl ElectionState {
    /// Reads the file's text.
    ///
    /// Errors: text that is not such an object, of an unknown version, or without a possible epoch.
    pub fn parse(text: &[u8]) -> Result<Self, Error> {
        let stored = read(text)?;
        let directory_id = match stored.voted_directory_id.as_deref() {
            None => Uuid::ZERO,
            Some(text) => text
                .parse()
                .map_err(|_| corrupt(format!("votedDirectoryId {text} is not a uuid")))?,
        };
        Ok(Self {
            epoch: stored.leader_epoch.max(0),
            leader_id: (stored.leader_id != NONE).then_some(stored.leader_id),
            voted: (stored.voted_id != NONE)
                .then_some(ReplicaKey::new(stored.voted_id, directory_id)),
        })
    }

    /// Returns the file's text: in version 0 for fixed voters (`kraft_version` 0), which lists
    /// `voters`, and otherwise in version 1, which has the directory id of the vote.
    pub(crate) fn to_text(self, kraft_version: i16, voters: &VoterSet) -> String {
        let leader_id = self.leader_id.unwrap_or(NONE);
        let leader_epoch = self.epoch;
        let voted_id = self.voted.map_or(NONE, |voted| voted.id);

        let text = if kraft_version == 0 {
            serde_json::to_string(&Version0 {
                cluster_id: "",
                leader_id,
                leader_epoch,
                voted_id,
                applied_offset: 0,
                current_voters: voters
                    .iter()
                    .map(|voter| VoterId { voter_id: voter.key.id })
                    .collect(),
                version: 0,
            })
        } else {
            let voted_directory_id =
                self.voted.map_or(Uuid::ZERO, |voted| voted.directory_id).to_string();
            serde_json::to_string(&Version1 {
                leader_id,
                leader_epoch,
                voted_id,
                voted_directory_id,
                version: 1,
            })
        };
        text.expect("numbers and strings have a JSON form")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    // `quorum-state` files as Kafka 4.3.1 wrote them: with controller.quorum.voters, and formatted with --standalone.
    const FIXED: &str = concat!(
        r#"{"clusterId":"","leaderId":1,"leaderEpoch":2,"votedId":-1,"appliedOffset":0,"#,
        r#""currentVoters":[{"voterId":1}],"data_version":0}"#
    );
    const DYNAMIC: &str = concat!(
        r#"{"leaderId":1,"leaderEpoch":1,"votedId":-1,"votedDirectoryId":"AAAAAAAAAAAAAAAAAAAAAA","#,
        r#""data_version":1}"#
    );

    #[test]
    fn both_versions_read_and_write_as_kafka_does() {
        let voters = VoterSet::fixed("CONTROLLER", [(1, "localhost", 9093)]);
        for (version, text, epoch) in [(0, FIXED, 2), (1, DYNAMIC, 1)] {
            let state = ElectionState { epoch, leader_id: Some(1), voted: None };
            assert_eq!(ElectionState::parse(text.as_bytes()).unwrap(), state);
            assert_eq!(state.to_text(version, &voters), text);
        }
        assert_eq!(voter_ids(FIXED.as_bytes()).unwrap(), BTreeSet::from([1]));
        assert!(voter_ids(DYNAMIC.as_bytes()).unwrap().is_empty());
        let voted = ElectionState {
            epoch: 7,
            leader_id: None,
            voted: Some(ReplicaKey::new(3, "xTOiyaRTTbqrErTMCrlKRQ".parse().unwrap())),
        };
        assert_eq!(ElectionState::parse(voted.to_text(1, &voters).as_bytes()).unwrap(), voted);
    }

    #[test]
    fn invalid_files_are_refused() {
        for text in [
            "",
            "{}",
            "[]",
            &FIXED.replace("\"data_version\":0", "\"data_version\":2"),
            &FIXED[..40],
        ] {
            assert!(ElectionState::parse(text.as_bytes()).is_err(), "{text}");
        }
    }
}
