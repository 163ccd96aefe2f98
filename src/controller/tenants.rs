//! Holds tenants to their limits of partitions. Pure.

use std::collections::BTreeMap;

use vltava_metadata::{Image, tenants};
use vltava_protocol::error::{ApiError, ErrorCode};
use vltava_protocol::tenants::{PARTITIONS, Tenant};
use vltava_protocol::wire::stored::metadata::MetadataRecord;
use vltava_raft::events::VersionedRecord;

/// The partitions of the tenants during one request, whose earlier topics are not in the image yet.
pub(crate) struct Room {
    limits: Vec<Tenant>,
    used: BTreeMap<String, u64>,
}

impl Room {
    pub(crate) fn of(image: &Image) -> Self {
        Self { limits: tenants::limits(image), used: BTreeMap::new() }
    }

    /// Returns the records that add partitions to `topic`, if each tenant with its prefix has room for them.
    pub(crate) fn admit(
        &mut self,
        image: &Image,
        topic: &str,
        records: Vec<VersionedRecord>,
    ) -> Result<Vec<VersionedRecord>, ApiError> {
        let added =
            records.iter().filter(|it| matches!(it.0, MetadataRecord::Partition(_))).count() as u64;
        let mut after = Vec::new();
        for Tenant { prefix, partitions_max, .. } in &self.limits {
            let Some(limit) = partitions_max.filter(|_| added > 0 && topic.starts_with(prefix))
            else {
                continue;
            };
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
