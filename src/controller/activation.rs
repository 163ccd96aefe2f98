//! The first records of a new active controller: those of an empty log, or the abort of a transaction that its
//! predecessor left open.
//!
//! If the metadata version has transactions (KIP-868, 3.6), the first records form one: if the controller dies in
//! between, its successor aborts it, and nothing remains.

use vltava_metadata::configs::ResourceType;
use vltava_metadata::features::{ELR_VERSION, METADATA_VERSION};
use vltava_metadata::{Image, MetadataVersion};
use vltava_protocol::wire::stored::metadata::{
    AbortTransactionRecord, BeginTransactionRecord, ConfigRecord, EndTransactionRecord,
    MetadataRecord,
};
use vltava_raft::events::VersionedRecord;

/// Kafka's reason text for aborting the transaction of a previous controller.
const FAILOVER: &str = "Controller failover";
const BOOTSTRAP: &str = "Bootstrap records";

/// The first records of an active controller, given the state `image`.
///
/// `bootstrap` are the records that the cluster was formatted with, `isr_min` is `min.insync.replicas` in this node's
/// configuration file, and `open_transaction` says that the log ends within a metadata transaction.
pub(crate) fn records(
    image: &Image,
    bootstrap: &[VersionedRecord],
    isr_min: i32,
    open_transaction: bool,
) -> Vec<VersionedRecord> {
    let mut records = Vec::new();
    if open_transaction {
        let abort =
            AbortTransactionRecord { reason: Some(FAILOVER.to_owned()), ..Default::default() };
        records.push((MetadataRecord::AbortTransaction(abort), 0));
    }
    if image.features.metadata_version.is_some() {
        return records;
    }
    let version = MetadataVersion::from_level(level(bootstrap, METADATA_VERSION))
        .unwrap_or(MetadataVersion::MINIMUM);
    let transaction = version.is_metadata_transaction_supported();
    if transaction {
        let begin =
            BeginTransactionRecord { name: Some(BOOTSTRAP.to_owned()), ..Default::default() };
        records.push((MetadataRecord::BeginTransaction(begin), 0));
    }
    records.extend_from_slice(bootstrap);
    if level(bootstrap, ELR_VERSION) > 0 {
        // Eligible leader replicas need one `min.insync.replicas` for the whole cluster. From now on the value in the
        // brokers' files is ignored.
        let config = ConfigRecord {
            resource_type: ResourceType::BROKER.0,
            name: "min.insync.replicas".to_owned(),
            value: Some(isr_min.to_string()),
            ..Default::default()
        };
        records.push((MetadataRecord::Config(config), 0));
    }
    if transaction {
        records.push((MetadataRecord::EndTransaction(EndTransactionRecord::default()), 0));
    }
    records
}

fn level(bootstrap: &[VersionedRecord], feature: &str) -> i16 {
    let found = bootstrap.iter().rev().find_map(|(record, _)| match record {
        MetadataRecord::FeatureLevel(record) if record.name == feature => {
            Some(record.feature_level)
        }
        _ => None,
    });
    found.unwrap_or(0)
}
