//! Applies changed configurations, of the broker and of topics, to the replicas and their open logs.

use std::collections::{BTreeSet, HashMap, HashSet};
use std::sync::Arc;

use super::manager_actor::PartitionManager;
use super::mirrored::MirrorChanges;
use super::replica::Replica;
use super::settings::ReplicaSettings;
use vltava_config::Config;
use vltava_metadata::{Image, healer_journal, own_settings};
use vltava_runtime::task;

/// What has changed, since the last metadata image, about the settings that replicas depend on.
pub(super) struct Changes {
    /// Whether a setting of the broker has changed, which concerns all topics.
    pub(super) broker: bool,
    /// The topics that need new settings even if their configuration is the same.
    pub(super) topics: HashSet<Arc<str>>,
    mirrors: MirrorChanges,
}

impl Changes {
    /// Whether `replica` needs new settings.
    fn affect(&self, replica: &Replica, before: &Image, image: &Image) -> bool {
        let topic = &replica.name.topic;
        self.broker
            || self.mirrors.affect(replica, image)
            || self.topics.contains(topic.as_str())
            || !has_same_config(before, image, topic)
    }
}

impl PartitionManager {
    /// Computes the settings of a topic's replicas from the broker's configuration and `image`.
    pub(super) fn topic_settings(&mut self, image: &Image, topic: &str) -> ReplicaSettings {
        let overrides = image.configs.topic(topic).map(|overrides| &**overrides);
        // If the topic's master key has vanished from its configuration without an explicit
        // deletion, go on encrypting with the former key.
        let mut settings = self
            .settings
            .for_overrides(&self.spec.config.load(), overrides)
            .or_encrypted_with(own_settings::former_master_key(image, topic))
            .for_topic(topic);
        if (settings.log.tier.is_some() || settings.log.diskless)
            && self.spec.table.tier().is_none()
        {
            self.settings.warn_of_missing_tier(topic);
        }
        settings.configure_mirror(image, topic);
        self.configure_undo(&mut settings.log, image, topic);
        settings
    }

    /// Returns the replicas that `changes` may affect. Only a change of the broker's settings, or
    /// of a mirror, needs a look at all replicas.
    fn replicas_to_check(
        &self,
        changes: &Changes,
        before: &Image,
        image: &Image,
    ) -> Vec<Arc<Replica>> {
        if changes.broker || changes.mirrors.any {
            return self.spec.table.all();
        }
        let changed_topics = image.configs.differing_topics(&before.configs);
        BTreeSet::from_iter(changed_topics.iter().chain(&changes.topics))
            .into_iter()
            .filter_map(|name| image.topics.by_name(name))
            .flat_map(|topic| topic.registrations().map(|(id, _)| id))
            .filter_map(|id| self.spec.table.get(&id))
            .collect()
    }

    /// Gives the replicas their new settings after the metadata has changed from `before` to
    /// `image`.
    pub(super) fn apply_configs(&mut self, before: &Image, image: &Image) {
        let config = self.spec.config.load_full();
        // The healer, which moves replicas by itself, stores its journal among the broker's
        // settings every few seconds. No log depends on the journal, so that is no change here.
        let broker = !Arc::ptr_eq(&config, &self.config)
            && !healer_journal::is_only_change(&self.config, &config);
        let mirrors = MirrorChanges::between(before, image);
        let mut changes = Changes { broker, topics: HashSet::new(), mirrors };
        self.update_undo(before, image, &mut changes);

        let has_changes = changes.broker
            || changes.mirrors.any
            || !changes.topics.is_empty()
            || !image.configs.is_same(&before.configs);
        if !has_changes {
            return;
        }

        self.config = config;
        // The number of logs that may be opened or closed at a time.
        self.opening.set(opening_max(&self.config));
        self.closing.set(opening_max(&self.config));

        let mut settings_by_topic = HashMap::new();
        for replica in self.replicas_to_check(&changes, before, image) {
            // Replicas of deleted topics keep their settings until they are removed.
            let is_deleted = image.topics.by_id(replica.id.topic_id).is_none();
            if is_deleted || !changes.affect(&replica, before, image) {
                continue;
            }

            let topic = &replica.name.topic;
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
