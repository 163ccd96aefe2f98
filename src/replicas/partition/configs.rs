//! Applies changed configurations, of the broker and of topics, to the replicas and their open logs.

use std::collections::{BTreeSet, HashMap, HashSet};
use std::sync::Arc;

use super::manager_actor::PartitionManager;
use super::replica::Replica;
use super::settings::ReplicaSettings;
use vltava_config::Config;
use vltava_log::settings::LogSettings;
use vltava_log::settings::TierSettings;
use vltava_metadata::configs::ResourceType;
use vltava_metadata::{Image, healer_journal, mirrors, own_settings, switches};
use vltava_protocol::extensions::setting::{TABLE, UNDO};
use vltava_runtime::task;

impl PartitionManager {
    /// Computes the settings of a topic's replicas from the broker's configuration and `image`.
    /// Beside the topic's configuration, they say whether it is a mirror (a read-only copy of a
    /// topic in another cluster), and what `vltava undo` keeps of its deleted records.
    pub(super) fn topic_settings(&mut self, image: &Image, topic: &str) -> ReplicaSettings {
        let overrides = image.configs.topic(topic).map(|overrides| &**overrides);
        // If the topic's master key has vanished from its configuration without an explicit
        // deletion, go on encrypting with the former key.
        let settings = self
            .settings
            .for_overrides(&self.spec.config.load(), overrides)
            .or_encrypted_with(own_settings::former_master_key(image, topic))
            .for_topic(topic);
        if (settings.log.tier.is_some() || settings.log.diskless)
            && self.spec.table.tier().is_none()
        {
            self.settings.warn_of_missing_tier(topic);
        }

        let is_mirrored = mirrors::is_mirrored(image, topic);
        // A mirror compares its last batch with its source's, so that batch stays on the disk.
        let tier =
            settings.log.tier.map(|tier| TierSettings { keeps_last_batch: is_mirrored, ..tier });
        // Topics share their log settings, unless undo or mirroring makes them differ.
        let log = match self.undo_settings(image, topic) {
            None if tier == settings.log.tier => settings.log.clone(),
            undo => Arc::new(LogSettings { undo, tier, ..(*settings.log).clone() }),
        };

        // After a mirror has stopped, these are the offsets at which the topic's own records begin.
        // A planned switch moves a topic's producers from one cluster to the other: the topic is
        // "fenced" where it refuses them, and "switched" where they continue.
        let mirrored_ends = mirrors::mirrored_ends(image, topic).map(Arc::new);
        ReplicaSettings {
            is_mirrored,
            is_fenced: switches::is_fenced(image, topic),
            is_switched: mirrored_ends.is_some() && mirrors::is_switched(image, topic),
            mirrored_ends,
            log,
            ..settings
        }
    }

    /// Gives the replicas their new settings after the metadata has changed from `before` to
    /// `image`. First finds out what has changed, and returns if nothing has. Then recomputes the
    /// settings of the topics concerned. Only a change of the broker's settings, or of a mirror,
    /// visits all replicas.
    pub(super) fn apply_configs(&mut self, before: &Image, image: &Image) {
        let config = self.spec.config.load_full();
        // The healer, which moves replicas by itself, stores its journal among the broker's
        // settings every few seconds. No log depends on the journal, so that is no change here.
        let broker_changed = !Arc::ptr_eq(&config, &self.config)
            && !healer_journal::is_only_change(&self.config, &config);

        // `vltava undo` needs to know when a topic of each name was deleted or restored.
        self.reused_names.update(before, image);
        // A "limit" is a change of retention or cleanup policy that `vltava undo` can still revert,
        // so the logs keep what it deletes. These are the limits that have just begun or ceased to
        // be revertible. One that concerns a broker's default affects all topics.
        let limits = self.update_limits(before, image);
        let broker_changed = broker_changed
            || limits.iter().any(|limit| ResourceType(limit.resource_type) != ResourceType::TOPIC);
        let topics_with_new_limits =
            HashSet::<Arc<str>>::from_iter(limits.into_iter().map(|limit| limit.resource.into()));
        // Mirrors, undo and tables keep their state in special entries of the configuration, the
        // "copies". If only entries of undo and tables differ, no mirror has changed.
        let same_mirrors = image
            .configs
            .differing_copies(&before.configs)
            .all(|key| key.starts_with(UNDO) || key.starts_with(TABLE));
        if !broker_changed
            && topics_with_new_limits.is_empty()
            && same_mirrors
            && image.configs.is_same(&before.configs)
        {
            return;
        }

        self.config = config;
        // The number of logs that may be opened or closed at a time.
        self.opening.set(opening_max(&self.config));
        self.closing.set(opening_max(&self.config));

        let replicas = if broker_changed || !same_mirrors {
            self.spec.table.all()
        } else {
            let changed = image.configs.differing_topics(&before.configs);
            BTreeSet::from_iter(changed.iter().chain(&topics_with_new_limits))
                .into_iter()
                .filter_map(|name| image.topics.by_name(name))
                .flat_map(|topic| topic.registrations().map(|(id, _)| id))
                .filter_map(|id| self.spec.table.get(&id))
                .collect()
        };

        let mut settings_by_topic = HashMap::new();
        for replica in replicas {
            // Replicas of deleted topics keep their settings until they are removed.
            if image.topics.by_id(replica.id.topic_id).is_none() {
                continue;
            }

            let topic = &replica.name.topic;
            let same_mirror = same_mirrors
                || (replica.settings().is_mirrored == mirrors::is_mirrored(image, topic)
                    && replica.settings().is_fenced == switches::is_fenced(image, topic));
            let is_same = has_same_config(before, image, topic) && same_mirror;
            if !broker_changed && !topics_with_new_limits.contains(topic.as_str()) && is_same {
                continue;
            }

            let settings = settings_by_topic
                .entry(topic.clone())
                .or_insert_with(|| self.topic_settings(image, topic));
            self.configure(&replica, settings.clone());
            let id = &replica.id;
            if let Some(partition) = image.topics.partition_by_id(id.topic_id, id.partition) {
                // `min.insync.replicas` may have changed. It decides whether this replica may leave
                // the in-sync set to repair itself, should it find damage.
                replica.update_redundancy(self.spec.node_id, partition);
            }
        }
    }

    /// Gives a replica new settings, and passes them on to its log if that is open.
    fn configure(&self, replica: &Arc<Replica>, settings: ReplicaSettings) {
        let log = settings.log.clone();
        replica.set_settings(settings);
        if !replica.is_alone() {
            // A changed `min.insync.replicas` may let the high watermark advance now.
            replica.request_commit();
        }
        if replica.open_view().is_some() {
            let replica = replica.clone();
            task::spawn(async move {
                // If the log is closed in the meantime, it is opened with the new settings.
                let _ = replica.with_log(move |opened| opened.update_config(log)).await;
            });
        }
    }
}

/// Whether `topic` has the same settings of its own in both images.
fn has_same_config(before: &Image, image: &Image, topic: &str) -> bool {
    let same_overrides = match (before.configs.topic(topic), image.configs.topic(topic)) {
        (Some(old), Some(new)) => Arc::ptr_eq(old, new) || old == new,
        (None, None) => true,
        _ => false,
    };
    // Compare former master keys too: a key may have been set and removed between the two images.
    same_overrides
        && own_settings::former_master_key(before, topic)
            == own_settings::former_master_key(image, topic)
}

/// The number of logs that are opened at a time in one log directory.
pub(super) fn opening_max(config: &Config) -> usize {
    usize::try_from(config.num_recovery_threads_per_data_dir()).unwrap_or(1)
}
