//! Log levels under Kafka's names for its loggers, and what they mean for the modules of this program (KIP-412).
//!
//! Holds only names and levels; the caller supplies the log writer. No behaviour depends on a level.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use parking_lot::Mutex;

/// The root logger, whose level applies where no other is set.
pub(crate) const ROOT: &str = "root";

/// The Kafka loggers that are supported, each with its modules, or with targets that have Kafka's name.
const LOGGERS: [(&str, &[&str]); 21] = [
    ("kafka.authorizer.logger", &["kafka.authorizer.logger", "security", "api::authorize"]),
    ("kafka.cluster.Partition", &["partition::actor"]),
    ("kafka.log.LogManager", &["log::manager"]),
    ("kafka.network.SocketServer", &["net"]),
    ("kafka.server.BrokerServer", &["node"]),
    ("kafka.server.DynamicBrokerConfig", &["broker::settings"]),
    ("kafka.server.KafkaApis", &["api"]),
    ("kafka.server.ReplicaFetcherThread", &["replication"]),
    ("kafka.server.ReplicaManager", &["partition"]),
    ("kafka.server.metadata.BrokerMetadataPublisher", &["broker::publisher_actor"]),
    ("org.apache.kafka.clients.NetworkClient", &["client", "controller::client"]),
    ("org.apache.kafka.common.metrics.Metrics", &["metrics"]),
    ("org.apache.kafka.controller.QuorumController", &["controller"]),
    ("org.apache.kafka.coordinator.common.runtime.CoordinatorRuntime", &["coordinator"]),
    ("org.apache.kafka.coordinator.group.GroupMetadataManager", &["group"]),
    ("org.apache.kafka.coordinator.transaction.RPCProducerIdManager", &["api::producer_ids"]),
    ("org.apache.kafka.image.loader.MetadataLoader", &["metadata"]),
    ("org.apache.kafka.raft.KafkaRaftClient", &["raft"]),
    ("org.apache.kafka.server.BrokerLifecycleManager", &["broker::lifecycle_actor"]),
    ("org.apache.kafka.storage.internals.log.LogLoader", &["log::recovery"]),
    ("org.apache.kafka.storage.internals.log.UnifiedLog", &["log"]),
];

/// Kafka's levels, with their names in the log writer. Nothing here is fatal, so FATAL turns logging off.
const LEVELS: [(&str, &str); 6] = [
    ("DEBUG", "debug"),
    ("ERROR", "error"),
    ("FATAL", "off"),
    ("INFO", "info"),
    ("TRACE", "trace"),
    ("WARN", "warn"),
];

/// Rate-limits a log line to one a minute, for events that clients can trigger repeatedly.
#[derive(Debug)]
pub struct LogRateLimit(Mutex<Option<Instant>>);

impl LogRateLimit {
    const PAUSE: Duration = Duration::from_secs(60);

    /// A limit that lets the first line through.
    pub const fn new() -> Self {
        Self(Mutex::new(None))
    }

    /// Whether a line may be written now; if so, none may for a while.
    pub fn passes(&self) -> bool {
        let now = Instant::now();
        let mut last = self.0.lock();
        let passes = last.is_none_or(|last| now.duration_since(last) >= Self::PAUSE);
        if passes {
            *last = Some(now);
        }
        passes
    }
}

impl Default for LogRateLimit {
    fn default() -> Self {
        Self::new()
    }
}

type Apply = Box<dyn Fn(&str) + Send + Sync>;

/// The current levels, and the function that applies a change. A process has one log.
struct Log {
    levels: Levels,
    apply: Option<Apply>,
}

static LOG: Mutex<Log> = Mutex::new(Log { levels: Levels::new(), apply: None });

/// Registers the initial log directives `base` (in `RUST_LOG` syntax), and the function `apply` that replaces them at
/// run time.
pub fn start(base: &str, apply: impl Fn(&str) + Send + Sync + 'static) {
    let mut log = LOG.lock();
    log.levels = Levels { base: base.to_owned(), ..Levels::new() };
    log.apply = Some(Box::new(apply));
}

/// Every logger with its effective level.
pub fn levels() -> BTreeMap<String, String> {
    LOG.lock().levels.shown()
}

/// Sets the levels of loggers, or removes them where none is given. Unknown loggers and levels are ignored.
pub fn change<'a>(changes: impl IntoIterator<Item = (&'a str, Option<&'a str>)>) {
    let mut log = LOG.lock();
    for (logger, level) in changes {
        log.levels.set(logger, level);
    }
    if let Some(apply) = &log.apply {
        apply(&log.levels.directives());
    }
}

/// The levels that are set. Pure.
struct Levels {
    /// The log directives (in `RUST_LOG` syntax) that the process started with.
    base: String,
    /// The level of each logger that was changed at run time.
    set: BTreeMap<&'static str, &'static str>,
}

impl Levels {
    const fn new() -> Self {
        Self { base: String::new(), set: BTreeMap::new() }
    }

    /// Sets the level of `logger`, or removes it if `level` is missing or unknown.
    fn set(&mut self, logger: &str, level: Option<&str>) {
        let mut names = LOGGERS.iter().map(|(name, _)| *name).chain([ROOT]);
        let Some(logger) = names.find(|name| *name == logger) else { return };
        match level.and_then(|level| LEVELS.iter().find(|(name, _)| *name == level)) {
            Some((level, _)) => {
                self.set.insert(logger, level);
            }
            None => {
                self.set.remove(logger);
            }
        }
    }

    /// The root logger's level: as set, else as in the initial directives, else INFO.
    fn root(&self) -> &'static str {
        let initial = self.base.split(',').map(str::trim).find_map(|directive| {
            LEVELS.iter().find(|(_, ours)| directive.eq_ignore_ascii_case(ours))
        });
        self.set.get(ROOT).copied().or(initial.map(|(level, _)| *level)).unwrap_or("INFO")
    }

    /// Every logger with its effective level.
    fn shown(&self) -> BTreeMap<String, String> {
        let root = self.root();
        let level = |name: &str| self.set.get(name).copied().unwrap_or(root).to_owned();
        let loggers = LOGGERS.iter().map(|(name, _)| ((*name).to_owned(), level(name)));
        loggers.chain([(ROOT.to_owned(), root.to_owned())]).collect()
    }

    /// Whether a level was set at run time for the logger that covers the module `path`.
    fn has_level(&self, path: &str) -> bool {
        LOGGERS.iter().any(|(name, paths)| self.set.contains_key(name) && paths.contains(&path))
    }

    /// Returns the levels as one text in the syntax of `RUST_LOG`, such as
    /// `info,vltava::raft=debug`. Later directives and those of longer paths win.
    fn directives(&self) -> String {
        // The root level, and the initial directives for single modules.
        let mut directives: Vec<String> = self.base.split(',').map(str::to_owned).collect();
        directives.retain(|directive| directive.contains('='));
        directives.insert(0, writer_level(self.root()).to_owned());

        for (name, paths) in LOGGERS {
            for path in paths {
                let parent = path.split_once("::").map(|(parent, _)| parent);
                // A logger without a level of its own follows the root logger, not the one of its parent module.
                let level = match self.set.get(name) {
                    Some(level) => level,
                    None if parent.is_some_and(|parent| self.has_level(parent)) => self.root(),
                    None => continue,
                };
                // A path with a dot is a target under Kafka's name, and no module.
                let prefix = if path.contains('.') { "" } else { "vltava::" };
                directives.push(format!("{prefix}{path}={}", writer_level(level)));
            }
        }
        directives.join(",")
    }
}

/// The log writer's name for one of Kafka's levels.
fn writer_level(level: &str) -> &'static str {
    LEVELS.iter().find(|(name, _)| *name == level).map_or("info", |(_, ours)| *ours)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn levels_become_directives() {
        let mut levels = Levels { base: "warn,sled=error".to_owned(), ..Levels::new() };
        assert_eq!((levels.root(), levels.directives().as_str()), ("WARN", "warn,sled=error"));
        levels.set("kafka.server.ReplicaManager", Some("DEBUG"));
        levels.set("no.such", Some("DEBUG"));
        let shown = levels.shown();
        let shown = |name: &str| shown.get(name).map(String::as_str);
        assert_eq!(shown("kafka.server.ReplicaManager"), Some("DEBUG"));
        assert_eq!(shown("kafka.cluster.Partition"), Some("WARN"));
        assert_eq!(
            levels.directives(),
            "warn,sled=error,vltava::partition::actor=warn,vltava::partition=debug"
        );
        levels.set(ROOT, Some("FATAL"));
        levels.set("kafka.server.ReplicaManager", None);
        levels.set("kafka.authorizer.logger", Some("DEBUG"));
        assert!(
            levels.directives().contains(",kafka.authorizer.logger=debug,vltava::security=debug,")
        );
        levels.set("kafka.authorizer.logger", None);
        assert_eq!((levels.root(), levels.directives().as_str()), ("FATAL", "off,sled=error"));
    }
}
