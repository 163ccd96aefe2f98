//! Tests of the metadata, and the helpers that they share.

mod levels;
mod replay;
mod round_trips;
mod snapshots;

use std::path::Path;

use bytes::Bytes;

use crate::configs::ResourceType;
use crate::features::*;
use crate::records::record_version;
use crate::snapshot::{Contents, SnapshotId, SnapshotWriter};
use crate::store::SnapshotBackup;
use crate::topics::*;
use crate::*;
use vltava_log::files::Files;
use vltava_log::files::memory::MemoryFiles;
use vltava_protocol::random::Random;
use vltava_protocol::types::{NodeId, Uuid};
use vltava_protocol::wire::stored::metadata::*;
use vltava_protocol::wire::stored::raft;

fn id(n: u8) -> Uuid {
    Uuid::from_bytes([n; 16])
}

fn replayed(records: &[MetadataRecord]) -> (Image, Changes) {
    replay_over(&Image::default(), records)
}

fn replay_over(base: &Image, records: &[MetadataRecord]) -> (Image, Changes) {
    let mut delta = Delta::new(base);
    for record in records {
        delta.replay(record).unwrap();
    }
    delta.apply(Provenance { offset: 9, epoch: 2, timestamp: 5 })
}

fn fails(base: &Image, record: MetadataRecord) -> String {
    Delta::new(base).replay(&record).unwrap_err().to_string()
}

fn broker(broker_id: NodeId) -> MetadataRecord {
    MetadataRecord::RegisterBroker(RegisterBrokerRecord {
        broker_id,
        incarnation_id: id(9),
        broker_epoch: 100,
        end_points: vec![BrokerEndpoint {
            name: "PLAINTEXT".into(),
            host: "h".into(),
            port: 65_535,
            security_protocol: 0,
            ..Default::default()
        }],
        features: vec![BrokerFeature {
            name: "metadata.version".into(),
            min_supported_version: 7,
            max_supported_version: 30,
            ..Default::default()
        }],
        rack: Some("r".into()),
        fenced: true,
        log_dirs: vec![id(5), id(4)],
        ..Default::default()
    })
}

fn topic(name: &str, topic_id: Uuid) -> MetadataRecord {
    MetadataRecord::Topic(TopicRecord { name: name.into(), topic_id, ..Default::default() })
}

fn partition(topic_id: Uuid, partition_id: i32) -> MetadataRecord {
    MetadataRecord::Partition(PartitionRecord {
        partition_id,
        topic_id,
        replicas: vec![1, 2],
        isr: vec![1],
        leader: 1,
        leader_epoch: 3,
        partition_epoch: 4,
        directories: vec![id(1), id(2)],
        ..Default::default()
    })
}

fn config(name: &str, key: &str, value: Option<&str>) -> MetadataRecord {
    MetadataRecord::Config(ConfigRecord {
        resource_type: 2,
        resource_name: name.into(),
        name: key.into(),
        value: value.map(Into::into),
        ..Default::default()
    })
}

fn level(name: &str, feature_level: i16) -> MetadataRecord {
    MetadataRecord::FeatureLevel(FeatureLevelRecord {
        name: name.into(),
        feature_level,
        ..Default::default()
    })
}
