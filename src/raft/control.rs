//! Encodes and decodes the quorum's control records, which name leaders and voters in the log and
//! in snapshots.
//!
//! | record | when |
//! |---|---|
//! | `LeaderChangeMessage` | the first of each epoch |
//! | `KRaftVersionRecord`, `VotersRecord` | behind it in the first epoch, or if the leader has moved; in snapshots |
//! | `VotersRecord` | each change of the voters; with `KRaftVersionRecord` when they leave the configuration |
//! | snapshot header and footer | around a snapshot's records; `metadata::snapshot` reads those |
//!
//! Control batches take up offsets, and carry no metadata.

use bytes::Bytes;

use crate::voters::{Endpoint, ReplicaKey, Voter, VoterSet};
use vltava_protocol::error::Error;
use vltava_protocol::types::{LeaderEpoch, Millis, NodeId, Offset};
use vltava_protocol::wire::codec::{Reader, Writer};
use vltava_protocol::wire::message::Message;
use vltava_protocol::wire::records::{BatchBuilder, ControlType};
use vltava_protocol::wire::stored::raft as stored;
use vltava_protocol::wire::stored::raft::{
    KRaftVersionFeature, KRaftVersionRecord, LeaderChangeMessage, LeaderChangeVoter, VotersRecord,
};

/// The meaning of a control record for the quorum.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Control {
    /// The level of `kraft.version`.
    KraftVersion(i16),
    Voters(VoterSet),
    /// A record that changes no state of the quorum.
    Other,
}

impl Control {
    /// Reads one control record.
    ///
    /// Errors: a key or value that is not of its type.
    pub(crate) fn decode(key: Option<&[u8]>, value: Option<&[u8]>) -> Result<Self, Error> {
        let corrupt =
            |error: &dyn std::fmt::Display| Error::Corrupt(format!("control record: {error}"));
        let kind = ControlType::parse(key).map_err(|error| corrupt(&error))?;
        let mut reader = Reader::new(Bytes::copy_from_slice(value.unwrap_or_default()));
        match kind {
            ControlType::KraftVersion => {
                let record =
                    KRaftVersionRecord::decode(&mut reader, 0).map_err(|error| corrupt(&error))?;
                Ok(Self::KraftVersion(record.kraft_version))
            }
            ControlType::KraftVoters => {
                let record =
                    VotersRecord::decode(&mut reader, 0).map_err(|error| corrupt(&error))?;
                Ok(Self::Voters(voters_from_record(record)))
            }
            _ => Ok(Self::Other),
        }
    }
}

/// Converts a `VotersRecord` into the voter set that it holds.
pub(crate) fn voters_from_record(record: VotersRecord) -> VoterSet {
    VoterSet::new(record.voters.into_iter().map(|voter| {
        let versions = voter.kraft_version_feature;
        Voter {
            key: ReplicaKey::new(voter.voter_id, voter.voter_directory_id),
            endpoints: voter
                .endpoints
                .into_iter()
                .map(|endpoint| Endpoint {
                    name: endpoint.name,
                    host: endpoint.host,
                    port: endpoint.port,
                })
                .collect(),
            kraft_versions: (versions.min_supported_version, versions.max_supported_version),
        }
    }))
}

/// Converts a voter set into the `VotersRecord` that stores it.
pub(crate) fn voters_record(voters: &VoterSet) -> VotersRecord {
    let voters = voters.iter().map(|voter| stored::Voter {
        voter_id: voter.key.id,
        voter_directory_id: voter.key.directory_id,
        endpoints: voter
            .endpoints
            .iter()
            .map(|endpoint| stored::Endpoint {
                name: endpoint.name.clone(),
                host: endpoint.host.clone(),
                port: endpoint.port,
                ..Default::default()
            })
            .collect(),
        kraft_version_feature: KRaftVersionFeature {
            min_supported_version: voter.kraft_versions.0,
            max_supported_version: voter.kraft_versions.1,
            ..Default::default()
        },
        ..Default::default()
    });
    VotersRecord { voters: voters.collect(), ..Default::default() }
}

fn encode(message: &impl Message) -> Bytes {
    let mut writer = Writer::new();
    message.encode(&mut writer, 0).expect("version 0 holds every field that is set");
    writer.freeze()
}

/// The number of offsets that a change of the voters takes up: two if `kraft.version` changes too.
pub const fn voters_len(with_version: bool) -> Offset {
    if with_version { 2 } else { 1 }
}

/// Appends the records that name the voters.
fn append_voters(batch: &mut BatchBuilder, version: Option<i16>, voters: &VoterSet, now: Millis) {
    if let Some(kraft_version) = version {
        let version = KRaftVersionRecord { kraft_version, ..Default::default() };
        batch.append(now, Some(&ControlType::KraftVersion.key()), Some(&encode(&version)));
    }
    let voters = encode(&voters_record(voters));
    batch.append(now, Some(&ControlType::KraftVoters.key()), Some(&voters));
}

fn control_batch(first: Offset, epoch: LeaderEpoch) -> BatchBuilder {
    BatchBuilder::new().base_offset(first).partition_leader_epoch(epoch).control(true)
}

/// Encodes the batch at offset `first` that changes the voters. With a `version`, the batch also
/// sets the level of `kraft.version`.
pub(crate) fn voters_batch(
    first: Offset,
    epoch: LeaderEpoch,
    version: Option<i16>,
    voters: &VoterSet,
    now: Millis,
) -> Bytes {
    let mut batch = control_batch(first, epoch);
    append_voters(&mut batch, version, voters, now);
    batch.build()
}

/// The first batch of an epoch.
#[derive(Clone, Copy, Debug)]
pub struct LeaderChange<'a> {
    pub epoch: LeaderEpoch,
    /// The batch's first offset.
    pub first: Offset,
    pub leader_id: NodeId,
    /// All voters of the quorum when the epoch begins.
    pub voters: &'a VoterSet,
    /// The voters that elected the new leader.
    pub granting: &'a [NodeId],
    /// If set, this level of `kraft.version` and the voters are written too.
    pub bootstrap: Option<i16>,
}

impl LeaderChange<'_> {
    /// Encodes the leader change as a batch with the timestamp `now`.
    pub(crate) fn to_batch(self, now: Millis) -> Bytes {
        let to_entry = |id| LeaderChangeVoter { voter_id: id, ..Default::default() };
        let message = LeaderChangeMessage {
            leader_id: self.leader_id,
            voters: self.voters.iter().map(|voter| to_entry(voter.key.id)).collect(),
            granting_voters: self.granting.iter().copied().map(to_entry).collect(),
            ..Default::default()
        };

        let mut batch = control_batch(self.first, self.epoch);
        batch.append(now, Some(&ControlType::LeaderChange.key()), Some(&encode(&message)));
        if self.bootstrap.is_some() {
            append_voters(&mut batch, self.bootstrap, self.voters, now);
        }
        batch.build()
    }
}
