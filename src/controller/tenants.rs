//! Holds tenants to their limits of partitions. A *tenant* is a prefix of topic names, for which an
//! operator has set limits. Pure.

use std::collections::BTreeMap;

use vltava_metadata::{Image, tenants};
use vltava_protocol::error::{ApiError, ErrorCode};
use vltava_protocol::tenants::PARTITIONS;
use vltava_protocol::wire::stored::metadata::MetadataRecord;
use vltava_quotas::Permits;
use vltava_raft::events::VersionedRecord;

/// The partitions of the tenants during one request, whose earlier topics are not in the image yet.
#[derive(Default)]
pub(crate) struct TenantUsage {
    /// The number of partitions by tenant prefix, for the tenants that the request has touched.
    used: BTreeMap<String, u64>,
}

impl TenantUsage {
    /// Counts the partitions that `records` add to `topic`, charges them to the client's quota of
    /// partition changes (`permits`), and returns the records unchanged.
    ///
    /// Fails, and neither counts nor charges anything, if a tenant whose prefix the topic has would
    /// exceed its limit, or if the quota is used up.
    pub(crate) fn admit(
        &mut self,
        image: &Image,
        topic: &str,
        records: Vec<VersionedRecord>,
        permits: Permits<'_>,
    ) -> Result<Vec<VersionedRecord>, ApiError> {
        let added = count_new_partitions(&records) as u64;
        if added == 0 {
            return Ok(records);
        }

        // Prefixes can be nested, so a topic may belong to several tenants. All must have room.
        let mut after = Vec::new();
        for (prefix, limit) in tenants::partition_limits(image, topic) {
            let used = *self
                .used
                .entry(prefix.to_owned())
                .or_insert_with(|| tenants::partitions(image, prefix));
            if used + added > limit {
                let why = format!(
                    "The topics that begin with '{prefix}' have {used} partitions, and {added} more would exceed \
                     {PARTITIONS}{prefix}={limit}."
                );
                return Err(ApiError::new(ErrorCode::PolicyViolation, why));
            }
            after.push((prefix.to_owned(), used + added));
        }

        // The quota comes last, so that a topic that is refused for another reason costs nothing.
        permits.charge(added as usize)?;
        self.used.extend(after);
        Ok(records)
    }
}

/// The number of partitions that `records` create.
pub(crate) fn count_new_partitions(records: &[VersionedRecord]) -> usize {
    records.iter().filter(|(record, _)| matches!(record, MetadataRecord::Partition(_))).count()
}
