//! Failures of log directories, handled as in Kafka (KIP-112, KIP-858). The replicas in the directory go offline at
//! once, and the controller gives their partitions other leaders, if there are any. The node ends if the metadata log's
//! directory fails, and a broker also if all directories for partitions have failed. A failed directory stays offline
//! until the next start.

use std::sync::Arc;

use crate::parts::NodeParts;
use vltava_broker::lifecycle_actor::DirsFailed;
use vltava_config::Config;
use vltava_log::log_dir::LogDir;
use vltava_log::manager::LogManager;
use vltava_metadata::Image;
use vltava_protocol::types::Uuid;

/// The directories that have failed since the start, by their ids.
pub(super) fn failed(logs: &LogManager) -> Vec<Uuid> {
    let dirs = logs.dirs().iter().filter(|dir| dir.is_offline());
    dirs.filter_map(|dir| dir.properties()?.directory_id).collect()
}

/// The ids of the directories that take no new partitions; none if the cluster's metadata cannot store them.
pub(super) fn cordoned(logs: &LogManager, config: &Config, image: &Image) -> Option<Vec<Uuid>> {
    if !image.features.metadata_version().is_cordoned_log_dirs_supported() {
        return None;
    }
    let log_dirs = config.log_dirs();
    let ids = logs
        .dirs()
        .iter()
        // The metadata log may have a directory of its own, which takes no partitions either.
        .filter(|dir| {
            config.is_cordoned(dir.path()) || log_dirs.iter().all(|path| path != dir.path())
        })
        .filter_map(|dir| dir.properties()?.directory_id)
        .collect();
    Some(ids)
}

/// Handles past and future failures of log directories, and reserves space for the case that a disk gets full.
pub(super) fn watch(parts: &Arc<NodeParts>) {
    for dir in parts.logs.dirs().iter().filter(|dir| !dir.is_offline()) {
        dir.room().keep_reserve();
    }

    // A strong reference would be a cycle: `NodeParts` owns the log directories.
    let weak = Arc::downgrade(parts);
    parts.logs.on_failure(move || {
        if let Some(parts) = weak.upgrade() {
            handle_failures(&parts);
        }
    });
    handle_failures(parts);
}

/// Handles the log directories that have failed so far. Runs on any thread.
fn handle_failures(parts: &NodeParts) {
    let logs = &parts.logs;
    if !logs.dirs().iter().any(LogDir::is_offline) {
        return;
    }

    parts.table.take_offline(|log_dir| logs.dirs().get(log_dir).is_none_or(LogDir::is_offline));
    // If the broker lifecycle actor is down, it reads the failed directories when it starts.
    let _ = parts.features.broker.lifecycle.try_send(DirsFailed);

    let metadata_dir = parts.config.metadata_log_dir();
    let log_dirs = parts.config.log_dirs();
    // A directory for the metadata log alone does not count as usable: if the broker went on with only that directory,
    // new partitions would fill it.
    let mut with_partitions =
        logs.dirs().iter().filter(|dir| log_dirs.iter().any(|path| path == dir.path()));
    if logs.dirs().iter().any(|dir| dir.path() == metadata_dir && dir.is_offline()) {
        parts.lost.send_replace(Some("the directory of the metadata log has failed".to_owned()));
    } else if parts.config.is_broker() && with_partitions.all(LogDir::is_offline) {
        parts.lost.send_replace(Some("all log directories have failed".to_owned()));
    }
}

/// Waits until the node cannot go on, and returns the reason: failed directories, or a failed registration.
pub(super) async fn lost(parts: &NodeParts) -> String {
    let mut lost = parts.lost.subscribe();
    match lost.wait_for(Option::is_some).await.map(|why| why.clone()) {
        Ok(Some(why)) => why,
        // Unreachable: `NodeParts` owns the sender of the `lost` channel.
        _ => std::future::pending().await,
    }
}
