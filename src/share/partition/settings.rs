//! The settings of a share group that its share partitions need.

use std::sync::Arc;

use parking_lot::Mutex;

use super::dependencies::Dependencies;
use super::selection::Selection;
use vltava_config::Config;
use vltava_groups::share::settings::ShareSettings;
use vltava_metadata::Image;
use vltava_metadata::configs::{ConfigMap, ResourceType};
use vltava_metadata::features::SHARE_VERSION;
use vltava_protocol::backoff::Backoff;
use vltava_protocol::types::Millis;

/// The setting of a group that names the topic of its dead letters.
pub const DEAD_LETTER_TOPIC: &str = "errors.deadletterqueue.topic.name";
/// The level of `share.version` that has dead-letter queues.
const WITH_DEAD_LETTERS: i16 = 2;

/// The settings of a share group. They may change at any time, and then hold for the next decision.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct DeliverySettings {
    /// `share.record.lock.duration.ms`: how long a member may hold a record.
    pub(super) lock_ms: i32,
    /// `share.delivery.count.limit`: how often a record is delivered at most.
    pub(super) deliveries_max: i16,
    /// `share.partition.max.record.locks`: how many records may lie between the first and the last one in flight.
    pub(super) in_flight_max: i64,
    /// `share.renew.acknowledge.enable`: whether members may extend their locks.
    pub(super) may_renew: bool,
    /// Whether the group has a dead-letter queue.
    pub(super) has_dead_letters: bool,
    /// `share.retry.backoff.ms`: the first backoff before a record is delivered again; 0 for none.
    pub(super) retry_ms: Millis,
    /// `share.retry.backoff.max.ms`: the longest backoff.
    pub(super) retry_max_ms: Millis,
    /// Whether the group has a [`Selection`].
    pub(super) has_selection: bool,
}

impl DeliverySettings {
    /// The expiry time of a lock that is taken now.
    pub(super) fn lock_end(&self, now: Millis) -> Millis {
        now.saturating_add(Millis::from(self.lock_ms))
    }

    /// The backoff of a record after `deliveries` deliveries. It doubles with each delivery.
    pub(super) fn pause(&self, deliveries: i16) -> Millis {
        let doublings = u32::try_from(deliveries - 1).unwrap_or(0);
        Backoff::new(self.retry_ms, self.retry_max_ms.max(self.retry_ms))
            .after(doublings)
            .delay_ms()
    }

    /// Applies the retry backoff settings from the group's own configuration, the only place that has them.
    fn with_retry_backoff(self, overrides: &ConfigMap) -> Self {
        let ms = |name: &str, default| {
            overrides.get(name).and_then(|ms| ms.trim().parse().ok()).unwrap_or(default)
        };
        let retry_ms = ms("share.retry.backoff.ms", self.retry_ms);
        Self { retry_ms, retry_max_ms: ms("share.retry.backoff.max.ms", self.retry_max_ms), ..self }
    }

    fn new(group: &ShareSettings, has_dead_letters: bool) -> Self {
        Self {
            lock_ms: group.record_lock_duration_ms.value,
            deliveries_max: i16::try_from(group.delivery_count_limit.value).unwrap_or(i16::MAX),
            in_flight_max: i64::from(group.partition_max_record_locks.value),
            may_renew: group.may_renew,
            has_dead_letters,
            retry_ms: 0,
            retry_max_ms: 60_000,
            has_selection: false,
        }
    }
}

impl Default for DeliverySettings {
    /// Kafka's defaults.
    fn default() -> Self {
        Self::new(&ShareSettings::default(), false)
    }
}

/// A group's delivery settings, cached with the configuration and metadata that they were derived from.
struct CachedSettings {
    config: Arc<Config>,
    overrides: Option<Arc<ConfigMap>>,
    settings: DeliverySettings,
    selection: Option<Arc<Selection>>,
}

/// The current settings of one group, recomputed only when their sources have changed.
#[derive(Default)]
pub(super) struct LiveSettings(Mutex<Option<CachedSettings>>);

impl LiveSettings {
    /// Returns the current settings of `group`, from the cache unless the configuration has
    /// changed.
    pub(super) fn now(&self, node: &Dependencies, group: &str) -> DeliverySettings {
        let config = node.config.load_full();
        let image = node.image.load();
        let overrides = image.configs.get(ResourceType::GROUP, group);
        // Dead letters need a writer on this node, and a queue in the group's settings.
        let has_dead_letters = node.letters.is_some() && has_queue(&image, overrides);

        let mut cached = self.0.lock();
        // A change always replaces a configuration as a whole, so comparing addresses is enough.
        if let Some(cached) = cached.as_ref()
            && Arc::ptr_eq(&cached.config, &config)
            && cached.overrides.as_ref().map(Arc::as_ptr) == overrides.map(Arc::as_ptr)
            && cached.settings.has_dead_letters == has_dead_letters
        {
            return cached.settings;
        }

        let group = ShareSettings::from_config(&config).with_group_overrides(&image, group);
        let mut settings = DeliverySettings::new(&group, has_dead_letters);
        if let Some(overrides) = overrides {
            settings = settings.with_retry_backoff(overrides);
        }

        // The group's delays, ordering and filter, if it has any.
        let selection =
            overrides.and_then(|overrides| Selection::from_group_config(overrides)).map(Arc::new);
        settings.has_selection = selection.is_some();
        *cached =
            Some(CachedSettings { config, overrides: overrides.cloned(), settings, selection });
        settings
    }

    /// The selection settings of `group`; none if its records are delivered as in Kafka.
    pub(super) fn selection(&self, node: &Dependencies, group: &str) -> Option<Arc<Selection>> {
        self.now(node, group);
        self.0.lock().as_ref()?.selection.clone()
    }
}

/// Whether the cluster has dead-letter queues, and the group names one.
pub(super) fn has_queue(image: &Image, overrides: Option<&Arc<ConfigMap>>) -> bool {
    let topic = overrides.and_then(|overrides| overrides.get(DEAD_LETTER_TOPIC));
    topic.is_some_and(|topic| !topic.trim().is_empty())
        && image.features.level(SHARE_VERSION) >= WITH_DEAD_LETTERS
}
