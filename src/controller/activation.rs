//! The first records of a new active controller: those of an empty log, or the abort of a transaction that its
//! predecessor left open.
//!
//! If the metadata version has transactions (KIP-868, 3.6), the first records form one: if the controller dies in
//! between, its successor aborts it, and nothing remains.

use vltava_config::Config;
use vltava_metadata::features::{ELR_VERSION, METADATA_VERSION};
use vltava_metadata::{Image, MetadataVersion, own_settings};
use vltava_protocol::wire::stored::metadata::{
    AbortTransactionRecord, BeginTransactionRecord, EndTransactionRecord, MetadataRecord,
};
use vltava_raft::events::VersionedRecord;

/// Kafka's reason text for aborting the transaction of a previous controller.
const FAILOVER: &str = "Controller failover";
const BOOTSTRAP: &str = "Bootstrap records";

/// The first records of an active controller, given the state `image`.
///
/// `bootstrap` are the records that the cluster was formatted with, `config` has the settings that a new cluster
/// stores, and `has_open_transaction` says that the log ends within a metadata transaction.
pub(crate) fn records(
    image: &Image,
    bootstrap: &[VersionedRecord],
    config: &Config,
    has_open_transaction: bool,
) -> Vec<VersionedRecord> {
    let mut records = Vec::new();
    if has_open_transaction {
        let abort =
            AbortTransactionRecord { reason: Some(FAILOVER.to_owned()), ..Default::default() };
        records.push((MetadataRecord::AbortTransaction(abort), 0));
    }

    // A log that has a metadata version has been bootstrapped.
    if image.features.metadata_version.is_some() {
        return records;
    }

    let version = MetadataVersion::from_level(level(bootstrap, METADATA_VERSION))
        .unwrap_or(MetadataVersion::MINIMUM);
    let uses_transaction = version.is_metadata_transaction_supported();
    if uses_transaction {
        let begin =
            BeginTransactionRecord { name: Some(BOOTSTRAP.to_owned()), ..Default::default() };
        records.push((MetadataRecord::BeginTransaction(begin), 0));
    }

    records.extend_from_slice(bootstrap);
    if level(bootstrap, ELR_VERSION) > 0 {
        // Eligible leader replicas need one `min.insync.replicas` for the whole cluster. From now on the value in the
        // brokers' files is ignored.
        records
            .push(setting_record("min.insync.replicas", config.min_insync_replicas().to_string()));
    }
    let initial = crate::additions::initial_settings(config);
    records.extend(initial.map(|(name, value)| setting_record(name, value)));

    if uses_transaction {
        records.push((MetadataRecord::EndTransaction(EndTransactionRecord::default()), 0));
    }
    records
}

/// The record of a cluster-wide broker setting.
fn setting_record(name: &str, value: String) -> VersionedRecord {
    (MetadataRecord::Config(own_settings::record(name.to_owned(), Some(value))), 0)
}

/// The level of `feature` in the bootstrap records; 0 if they do not name it.
fn level(bootstrap: &[VersionedRecord], feature: &str) -> i16 {
    bootstrap
        .iter()
        .rev()
        .find_map(|(record, _)| match record {
            MetadataRecord::FeatureLevel(record) if record.name == feature => {
                Some(record.feature_level)
            }
            _ => None,
        })
        .unwrap_or(0)
}
