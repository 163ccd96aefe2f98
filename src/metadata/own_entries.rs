//! The kinds of entries that Vltava stores among the settings of all brokers, where Kafka's nodes keep them.
//!
//! Code that deletes, checks or reports entries matches on [`OwnEntry`] without a wildcard, so a new kind does not
//! compile until each such place has decided about it. The module of each feature makes its entries' names and values.

use crate::configs::ResourceType;
use crate::own_settings::{FORMER_ENCRYPTION_KEY, is_former_mask, is_own};
use crate::switches::MOVED_KEY;
use vltava_protocol::extensions::setting::{CAPTURE, GROUP, MIRROR, TABLE, TOPIC, UNDO};
use vltava_protocol::types::TopicId;

/// What an entry stands for, by its name.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OwnEntry<'a> {
    /// The duplicate of a topic's setting: see [`crate::own_settings`].
    TopicSetting {
        /// The name of the setting.
        key: &'a str,
        /// A topic that may have been deleted since.
        topic: TopicId,
    },
    /// The duplicate of a group's setting.
    GroupSetting {
        /// The name of the setting.
        key: &'a str,
        /// The group's id.
        group: &'a str,
    },
    /// The master key of a topic whose setting was removed.
    FormerMasterKey,
    /// A part of a deleted topic's mask, for the next topic of that name.
    FormerMask,
    /// A deletion that can be undone, or its undoing: see [`crate::undo`].
    Undo,
    /// The Iceberg table of this name: see [`crate::tables`].
    Table(&'a str),
    /// The capture of this name: see [`crate::captures`].
    Capture(&'a str),
    /// A setting of a link: see [`crate::mirrors`].
    LinkSetting {
        /// The link's name.
        link: &'a str,
        /// The name of the setting.
        key: &'a str,
    },
    /// Where something that a link has copied comes from.
    LinkCopy,
    /// The state of a mirrored topic.
    Mirror(TopicId),
    /// The state of a partition of this mirrored topic.
    MirrorPartition(TopicId),
    /// The id of a deleted mirror, which no new topic may get.
    RetiredId,
    /// The fingerprint of a secret for pseudonyms.
    Secret,
    /// The switch with the cluster of this id: see [`crate::switches`].
    Switch(&'a str),
    /// The switch by which this cluster's clients have moved away.
    Moved,
    Fence(TopicId),
    /// An entry of a later release. It is kept as it is.
    Unknown,
}

impl<'a> OwnEntry<'a> {
    /// Returns `None` for the name of an ordinary setting.
    pub fn named(name: &'a str) -> Option<Self> {
        let known = if is_former_mask(name) {
            Some(Self::FormerMask)
        } else if let Some(rest) = name.strip_prefix(TOPIC) {
            Self::of_topic(rest)
        } else if let Some(rest) = name.strip_prefix(GROUP) {
            Self::of_group(rest)
        } else if name == MOVED_KEY {
            Some(Self::Moved)
        } else if let Some(rest) = name.strip_prefix(MIRROR) {
            Self::of_mirrors(rest)
        } else if let Some(table) = name.strip_prefix(TABLE) {
            Some(Self::Table(table))
        } else if let Some(capture) = name.strip_prefix(CAPTURE) {
            Some(Self::Capture(capture))
        } else if name.starts_with(UNDO) {
            Some(Self::Undo)
        } else {
            return None;
        };
        Some(known.unwrap_or(Self::Unknown))
    }

    fn of_topic(name: &'a str) -> Option<Self> {
        let (key, topic) = name.split_once(':')?;
        if key == FORMER_ENCRYPTION_KEY {
            Some(Self::FormerMasterKey)
        } else if is_own(ResourceType::TOPIC, key) {
            Some(Self::TopicSetting { key, topic: topic.parse().ok()? })
        } else {
            None
        }
    }

    fn of_group(name: &'a str) -> Option<Self> {
        let (key, group) = name.split_once(':')?;
        is_own(ResourceType::GROUP, key).then_some(Self::GroupSetting { key, group })
    }

    fn of_mirrors(name: &'a str) -> Option<Self> {
        let (kind, rest) = name.split_once(':')?;
        match kind {
            "link" => rest.split_once(':').map(|(link, key)| Self::LinkSetting { link, key }),
            "copy" => Some(Self::LinkCopy),
            "topic" => rest.parse().ok().map(Self::Mirror),
            "partition" => rest.split_once(':')?.0.parse().ok().map(Self::MirrorPartition),
            "retired" => Some(Self::RetiredId),
            "secret" => Some(Self::Secret),
            "switch" => Some(Self::Switch(rest)),
            "fence" => rest.parse().ok().map(Self::Fence),
            _ => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{captures, mirrors, own_settings, switches};
    use vltava_protocol::types::Uuid;

    #[test]
    fn each_name_that_a_feature_makes_has_its_kind() {
        let topic = Uuid::from_bytes([7; 16]);
        let key = own_settings::ENCRYPTION_KEY;
        let filter = own_settings::group_copy_name("share.filter", "a:b").unwrap();
        for (name, kind) in [
            (own_settings::topic_copy_name(key, topic), OwnEntry::TopicSetting { key, topic }),
            (filter, OwnEntry::GroupSetting { key: "share.filter", group: "a:b" }),
            (
                own_settings::topic_copy_name(FORMER_ENCRYPTION_KEY, topic),
                OwnEntry::FormerMasterKey,
            ),
            (own_settings::former_mask_name(own_settings::HIDDEN_KEYS, "t"), OwnEntry::FormerMask),
            (captures::key("shop"), OwnEntry::Capture("shop")),
            (mirrors::link_key("east", "a.b"), OwnEntry::LinkSetting { link: "east", key: "a.b" }),
            (mirrors::copies_key("east") + "acls:0", OwnEntry::LinkCopy),
            (mirrors::topic_key(topic), OwnEntry::Mirror(topic)),
            (mirrors::partition_key(topic, 3), OwnEntry::MirrorPartition(topic)),
            (mirrors::cut_key(topic, 3), OwnEntry::MirrorPartition(topic)),
            (mirrors::retired_key(topic), OwnEntry::RetiredId),
            (mirrors::secret_key("k"), OwnEntry::Secret),
            (switches::switch_key("peer"), OwnEntry::Switch("peer")),
            (MOVED_KEY.to_owned(), OwnEntry::Moved),
            (switches::fence_key(topic), OwnEntry::Fence(topic)),
            (own_settings::topic_copy_name("of.a.later.release", topic), OwnEntry::Unknown),
            (format!("{MIRROR}later"), OwnEntry::Unknown),
        ] {
            assert_eq!(OwnEntry::named(&name), Some(kind), "{name}");
        }
        assert_eq!(OwnEntry::named("log.retention.ms"), None);
    }
}
