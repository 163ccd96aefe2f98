//! Follows the levels of `log4j2.properties`, which Strimzi changes while the node runs.

use std::path::{Path, PathBuf};
use std::time::Duration;

use vltava_config::strimzi::log_levels;
use vltava_runtime::logging;

/// The time between two reads of the file.
const INTERVAL: Duration = Duration::from_secs(2);

/// Applies the levels of the file now, and whenever it has changed.
pub(super) fn follow(path: PathBuf) {
    let mut known = None;
    let mut look = move || {
        let read = Some(std::fs::read(&path).map_err(|error| error.to_string()));
        if read != known {
            if let Some(Err(why)) = read.clone().map(|read| apply(&path, &read?)) {
                tracing::warn!(path = %path.display(), why, "the levels of the log stay as they are");
            }
            known = read;
        }
    };
    look();
    std::thread::spawn(move || {
        loop {
            std::thread::sleep(INTERVAL);
            look();
        }
    });
}

fn apply(path: &Path, file: &[u8]) -> Result<(), String> {
    let loggers = logging::levels();
    let levels = log_levels(file, loggers.keys().map(String::as_str))?;
    let root = levels.iter().find(|(name, _)| *name == "root").map(|(_, level)| *level);
    // A logger with the root's level goes on following the root, also when a client changes that.
    let own = |name: &str, level| Some(level).filter(|_| name == "root" || Some(level) != root);
    logging::change(levels.iter().map(|(name, level)| (*name, own(name, *level))));
    tracing::info!(path = %path.display(), root, "applied the levels of the log");
    Ok(())
}
