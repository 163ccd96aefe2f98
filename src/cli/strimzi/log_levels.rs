//! Follows the levels of `log4j2.properties`, which Strimzi changes while the node runs.

use std::path::{Path, PathBuf};
use std::time::Duration;

use vltava_config::strimzi::log_levels;
use vltava_runtime::logging;

/// The time between two reads of the file.
const INTERVAL: Duration = Duration::from_secs(2);

/// Applies the levels of the file now, and whenever it has changed.
pub(super) fn follow(path: PathBuf) {
    let mut last_read = None;
    apply_if_changed(&path, &mut last_read);
    std::thread::spawn(move || {
        loop {
            std::thread::sleep(INTERVAL);
            apply_if_changed(&path, &mut last_read);
        }
    });
}

/// Reads the file, and applies it unless the outcome is the same as `last_read`. So an error too is
/// logged only once.
fn apply_if_changed(path: &Path, last_read: &mut Option<Result<Vec<u8>, String>>) {
    let read = std::fs::read(path).map_err(|error| error.to_string());
    if last_read.as_ref() == Some(&read) {
        return;
    }

    if let Err(why) = read.clone().and_then(|file| apply(path, &file)) {
        tracing::warn!(
            path = %path.display(),
            why,
            "cannot apply log4j2.properties, so the log levels stay as they are"
        );
    }
    *last_read = Some(read);
}

fn apply(path: &Path, file: &[u8]) -> Result<(), String> {
    let loggers = logging::levels();
    let levels = log_levels(file, loggers.keys().map(String::as_str))?;
    let root = levels.iter().find(|(name, _)| *name == "root").map(|(_, level)| *level);

    // A logger with the root's level goes on following the root, also when a client changes that.
    logging::change(levels.iter().map(|&(name, level)| {
        let follows_root = name != "root" && Some(level) == root;
        (name, if follows_root { None } else { Some(level) })
    }));
    tracing::info!(path = %path.display(), root, "applied the levels of the log");
    Ok(())
}
