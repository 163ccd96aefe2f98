//! The healer's settings, read again before each run of the healer.

use vltava_config::Config;
use vltava_protocol::types::Millis;

/// Whether the healer is off, only suggests moves, or makes them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Level {
    /// The healer is disabled.
    Off,
    /// The healer only reports the moves that it would make.
    Suggest,
    /// The healer makes the moves.
    On,
}

/// The `healer.*` settings.
#[derive(Clone, Debug)]
pub struct Settings {
    /// `healer.level`.
    pub level: Level,
    /// `healer.interval.ms`.
    pub interval_ms: Millis,
    /// `healer.load.window.ms`.
    pub window_ms: Millis,
    /// `healer.broker.gone.ms`: how long a broker may be down before its replicas are replaced.
    pub(super) gone_ms: Millis,
    /// How long disk usage reports may lag behind a move: a broker deletes a replica's files after a delay.
    pub(super) lag_ms: Millis,
    /// `healer.disk.max.percent`.
    pub(super) disk_percent: u64,
    /// `healer.load.imbalance.percent`.
    pub(super) imbalance_percent: u64,
    /// `healer.lost.max.percent`.
    pub(super) lost_percent: usize,
    /// `healer.moves.max`.
    pub(super) moves_max: usize,
    /// `healer.bytes.per.second`.
    pub(super) bytes_per_second: u64,
    /// `healer.exclude.topics`.
    pub(super) excluded: Vec<String>,
}

impl Settings {
    /// Reads the healer's settings from a node's configuration.
    pub(crate) fn from_config(config: &Config) -> Self {
        let delay = config.get("log.segment.delete.delay.ms");
        let delay_ms = delay.and_then(|text| text.trim().parse::<i32>().ok()).unwrap_or(60_000);
        Self {
            level: match config.healer_level() {
                // A move ends with the deletion of a replica, so paused deletions allow none.
                "on" if !config.deletions_paused() => Level::On,
                "on" | "suggest" => Level::Suggest,
                _ => Level::Off,
            },
            interval_ms: config.healer_interval_ms().into(),
            window_ms: config.healer_load_window_ms().into(),
            gone_ms: config.healer_broker_gone_ms(),
            lag_ms: Millis::from(delay_ms) + 4 * Millis::from(config.healer_interval_ms()),
            disk_percent: config.healer_disk_max_percent().unsigned_abs().into(),
            imbalance_percent: config.healer_load_imbalance_percent().unsigned_abs().into(),
            lost_percent: usize::try_from(config.healer_lost_max_percent()).unwrap_or(0),
            moves_max: usize::try_from(config.healer_moves_max()).unwrap_or(1),
            bytes_per_second: config.healer_bytes_per_second().unsigned_abs(),
            excluded: config.healer_exclude_topics().to_vec(),
        }
    }

    /// Whether a topic is excluded from moves, by its name or by a prefix with `*`.
    pub(super) fn excludes(&self, topic: &str) -> bool {
        self.excluded.iter().any(|pattern| match pattern.strip_suffix('*') {
            Some(prefix) => topic.starts_with(prefix),
            None => pattern == topic,
        })
    }
}
