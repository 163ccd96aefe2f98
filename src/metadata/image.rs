//! The cluster's metadata at one offset of the metadata log. Immutable: a `Delta` makes the next image.
//!
//! A decision must use one image from beginning to end. Two loads may return two different images.

use std::collections::BTreeMap;

use crate::access::{DelegationTokensImage, ScramImage};
use crate::acls::AclsImage;
use crate::cluster::ClusterImage;
use crate::configs::ConfigsImage;
use crate::features::{METADATA_VERSION, MetadataVersion};
use crate::quotas::ClientQuotasImage;
use crate::topics::TopicsImage;
use vltava_protocol::types::{LeaderEpoch, Millis, Offset, TopicId};

/// The most removals of topics that an image remembers.
const REMOVALS_MAX: usize = 100_000;

/// The position in the metadata log that an image reaches.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Provenance {
    /// The offset of the last applied record, or −1.
    pub offset: Offset,
    /// The leader epoch of the last applied record, or −1.
    pub epoch: LeaderEpoch,
    /// The append time of the last applied record, or −1.
    pub timestamp: Millis,
}

impl Provenance {
    /// The provenance of an empty image.
    pub const EMPTY: Self = Self { offset: -1, epoch: -1, timestamp: -1 };

    /// The offset in the name of a snapshot of this image: one beyond its last record.
    pub const fn snapshot_offset(self) -> Offset {
        self.offset + 1
    }
}

impl Default for Provenance {
    fn default() -> Self {
        Self::EMPTY
    }
}

/// The feature levels that the cluster has agreed on.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct FeaturesImage {
    /// `metadata.version`; none before its first record.
    pub metadata_version: Option<MetadataVersion>,
    /// The other features at a level above 0, by name.
    pub finalized: BTreeMap<String, i16>,
}

impl FeaturesImage {
    /// `metadata.version`, or the lowest one if it is not set.
    pub fn metadata_version(&self) -> MetadataVersion {
        self.metadata_version.unwrap_or(MetadataVersion::MINIMUM)
    }

    /// The level of the feature `name`; 0 if it is not set.
    pub fn level(&self, name: &str) -> i16 {
        if name == METADATA_VERSION {
            return self.metadata_version.map_or(0, MetadataVersion::level);
        }
        self.finalized.get(name).copied().unwrap_or(0)
    }

    /// All features with their levels, including `metadata.version`, as ApiVersions responds.
    pub fn iter(&self) -> impl Iterator<Item = (&str, i16)> {
        let metadata_version =
            self.metadata_version.map(|version| (METADATA_VERSION, version.level()));
        metadata_version
            .into_iter()
            .chain(self.finalized.iter().map(|(name, &level)| (name.as_str(), level)))
    }
}

/// The cluster's metadata at one offset of the metadata log. A clone of it, or of a part, costs next to nothing.
#[derive(Clone, PartialEq, Debug, Default)]
#[doc(alias("MetadataImage", "MetadataCache"))]
pub struct Image {
    /// The position in the metadata log.
    pub provenance: Provenance,
    /// Levels of features.
    pub features: FeaturesImage,
    /// Registered nodes.
    pub cluster: ClusterImage,
    /// Topics and partitions.
    pub topics: TopicsImage,
    /// Dynamic configuration.
    pub configs: ConfigsImage,
    pub client_quotas: ClientQuotasImage,
    /// The first producer id that is not allocated yet; 0 before any allocation.
    pub next_producer_id: i64,
    pub acls: AclsImage,
    /// SCRAM credentials.
    pub scram: ScramImage,
    pub delegation_tokens: DelegationTokensImage,
    /// The topics whose deletion was replayed, as proof that they were deleted.
    pub removals: Removals,
}

/// The topics that the replayed records have removed, oldest first. A snapshot has none: a topic's absence from it
/// proves nothing, since it may be older than the topic. They are history and not state, so image comparisons ignore
/// them.
#[derive(Clone, Debug, Default)]
pub struct Removals(imbl::Vector<TopicId>);

impl PartialEq for Removals {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

impl Removals {
    pub(super) fn add(&mut self, topic: TopicId) {
        if self.0.len() == REMOVALS_MAX {
            self.0.pop_front();
        }
        self.0.push_back(topic);
    }

    /// Whether a record has removed the topic.
    pub fn has(&self, topic: TopicId) -> bool {
        self.0.iter().rev().any(|removed| *removed == topic)
    }
}
