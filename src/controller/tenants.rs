//! Holds tenants to their limits of partitions. A *tenant* is a prefix of topic names, for which an
//! operator has set limits. Pure.

use std::collections::BTreeMap;

use vltava_metadata::{Image, tenants};
use vltava_protocol::error::{ApiError, ErrorCode};
use vltava_protocol::tenants::{PARTITIONS, Tenant};
use vltava_protocol::wire::stored::metadata::MetadataRecord;
use vltava_raft::events::VersionedRecord;

/// The partitions of the tenants during one request, whose earlier topics are not in the image yet.
pub(crate) struct TenantUsage {
    limits: Vec<Tenant>,
    /// The number of partitions by tenant prefix, for the tenants that the request has touched.
    used: BTreeMap<String, u64>,
}

impl TenantUsage {
    pub(crate) fn new(image: &Image) -> Self {
        Self { limits: tenants::limits(image), used: BTreeMap::new() }
    }

    /// Counts the partitions that `records` add to `topic`, and returns the records unchanged.
    /// Fails, and counts nothing, if a tenant whose prefix the topic has would exceed its limit.
    pub(crate) fn admit(
        &mut self,
        image: &Image,
        topic: &str,
        records: Vec<VersionedRecord>,
    ) -> Result<Vec<VersionedRecord>, ApiError> {
        let added = records
            .iter()
            .filter(|(record, _)| matches!(record, MetadataRecord::Partition(_)))
            .count() as u64;

        // Prefixes can be nested, so a topic may belong to several tenants. All must have room.
        let mut after = Vec::new();
        for Tenant { prefix, partitions_max, .. } in &self.limits {
            let Some(limit) = *partitions_max else { continue };
            if added == 0 || !topic.starts_with(prefix) {
                continue;
            }
            let used = *self
                .used
                .entry(prefix.clone())
                .or_insert_with(|| tenants::partitions(image, prefix));
            if used + added > limit {
                let why = format!(
                    "The topics that begin with '{prefix}' have {used} partitions, and {added} more would exceed \
                     {PARTITIONS}{prefix}={limit}."
                );
                return Err(ApiError::new(ErrorCode::PolicyViolation, why));
            }
            after.push((prefix.clone(), used + added));
        }
        self.used.extend(after);
        Ok(records)
    }
}
