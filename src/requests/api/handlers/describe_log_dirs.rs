//! DescribeLogDirs (35), versions 1–5: lists the replicas in each log directory. v4 volume sizes (KIP-827), v5 cordoned
//! directories.
//!
//! A replica that is being moved is listed twice: in its current directory, and with `is_future_key` in the new one,
//! with the number of missing records. KAFKA_STORAGE_ERROR: the directory is offline. A full directory has no
//! usable bytes, whatever is left of its reserve.
//!
//! Vltava's tools and nodes also use this request for questions of their own, in tagged fields
//! ([`crate::api::questions`]).

use std::collections::{BTreeMap, HashMap, HashSet};
use std::path::Path;
use std::sync::Arc;

use crate::api::context::Call;
use crate::api::questions::{self, Question};
use crate::api::{permissions, problems};
use vltava_log::log_dir::LogDir;
use vltava_log::manager::LogManager;
use vltava_protocol::error::ErrorCode;
use vltava_protocol::types::PartitionId;
use vltava_protocol::wire::messages::describe_log_dirs::{
    DescribableLogDirTopic, DescribeLogDirsPartition, DescribeLogDirsRequest,
    DescribeLogDirsResponse, DescribeLogDirsResult, DescribeLogDirsTopic,
};
use vltava_replicas::partition::at_rest;
use vltava_replicas::partition::future_log::Move;
use vltava_replicas::partition::replica::Replica;

/// Answers the question in the request's tagged fields, if it has one, and otherwise describes the
/// directories.
pub(crate) async fn handle(
    call: Call,
    request: DescribeLogDirsRequest,
) -> Result<DescribeLogDirsResponse, ErrorCode> {
    if let Some(question) = Question::find(&request)? {
        return question.answer(&call).await;
    }
    call.check_cluster(&permissions::DESCRIBE_LOG_DIRS).await?;
    describe_directories(call, request).await
}

/// Lists the requested replicas in each directory of `log.dirs`, and adds the node's problems.
async fn describe_directories(
    call: Call,
    request: DescribeLogDirsRequest,
) -> Result<DescribeLogDirsResponse, ErrorCode> {
    let mut response = DescribeLogDirsResponse::default();
    let Some(logs) = &call.context.logs else { return Ok(response) };
    // Find out anew which directories are full, for the usable bytes and the problems below.
    problems::check_free_space(&call.context).await;

    let wanted = request.topics.as_deref().map(by_name);
    let is_wanted = |replica: &Replica| is_wanted(replica, wanted.as_ref());
    let replicas = call.context.partitions.all();
    let config = call.context.config.load_full();
    let image = call.context.image();
    let can_cordon = image.features.metadata_version().is_cordoned_log_dirs_supported();
    let log_dirs = config.log_dirs();

    for (index, dir) in logs.dirs().iter().enumerate() {
        // The metadata log may have a directory of its own, which takes no partitions.
        if log_dirs.iter().all(|path| path != dir.path()) {
            continue;
        }
        let present = replicas
            .iter()
            .filter(|replica| replica.log_dir() == index && is_wanted(replica))
            .cloned()
            .collect();
        // The replicas that are being moved here from another directory of this broker.
        let mut arriving = call.context.partitions.moves();
        arriving.retain(|moving| moving.to == index && is_wanted(&moving.replica));
        let mut result = describe(logs, dir, present, &arriving).await;
        result.is_cordoned = can_cordon && !dir.is_offline() && config.is_cordoned(dir.path());
        response.results.push(result);
    }

    // Vltava's own additions go into tagged fields, which versions before 2 lack.
    if call.version >= 2 {
        let tags = &mut response.unknown_tags;
        questions::add_reports(&call, logs, is_wanted, &request.unknown_tags, tags).await?;
    }
    Ok(response)
}

/// The requested partitions.
type Wanted<'a> = HashMap<&'a str, HashSet<PartitionId>>;

fn by_name(topics: &[DescribableLogDirTopic]) -> Wanted<'_> {
    let mut wanted = Wanted::new();
    for topic in topics {
        wanted.entry(&topic.topic).or_default().extend(&topic.partitions);
    }
    wanted
}

fn is_wanted(replica: &Replica, topics: Option<&Wanted<'_>>) -> bool {
    let Some(topics) = topics else { return true };
    let partitions = topics.get(replica.name.topic.as_str());
    partitions.is_some_and(|partitions| partitions.contains(&replica.name.partition))
}

/// Describes one directory: its `replicas`, the future replicas of the moves that are `arriving` in
/// it, and the space of its volume.
async fn describe(
    logs: &Arc<LogManager>,
    dir: &LogDir,
    replicas: Vec<Arc<Replica>>,
    arriving: &[Arc<Move>],
) -> DescribeLogDirsResult {
    let log_dir = java_path(dir.path());
    if dir.is_offline() {
        return DescribeLogDirsResult {
            error_code: ErrorCode::KafkaStorageError.code(),
            log_dir,
            ..Default::default()
        };
    }

    let mut topics: BTreeMap<String, Vec<DescribeLogDirsPartition>> = BTreeMap::new();
    for (replica, size) in sizes(logs, replicas).await {
        topics.entry(replica.name.topic.clone()).or_default().push(DescribeLogDirsPartition {
            partition_index: replica.name.partition,
            partition_size: i64::try_from(size).unwrap_or(i64::MAX),
            ..Default::default()
        });
    }
    for moving in arriving {
        let replica = &moving.replica;
        // The lag needs the current replica's log. If its disk fails or hangs, the move is left
        // out.
        let Ok(Ok(view)) = replica.device().unless_stuck(replica.view()).await else { continue };
        topics.entry(replica.name.topic.clone()).or_default().push(DescribeLogDirsPartition {
            partition_index: replica.name.partition,
            partition_size: i64::try_from(moving.view().size()).unwrap_or(i64::MAX),
            offset_lag: moving.lag(&view),
            is_future_key: true,
            ..Default::default()
        });
    }
    let topics = topics
        .into_iter()
        .map(|(name, mut partitions)| {
            partitions.sort_unstable_by_key(|partition| partition.partition_index);
            DescribeLogDirsTopic { name, partitions, ..Default::default() }
        })
        .collect();

    // The protocol has -1 for unknown sizes. A full directory has no usable bytes, even if some of
    // its reserve is left.
    let path = dir.path().to_owned();
    let (total_bytes, free_bytes) =
        dir.device().run(move || volume(&path)).await.unwrap_or((-1, -1));
    let usable_bytes = if dir.room().was_full() { 0 } else { free_bytes };
    DescribeLogDirsResult { log_dir, topics, total_bytes, usable_bytes, ..Default::default() }
}

/// The replicas' sizes in bytes, without those whose log cannot be read. A closed log is not opened.
async fn sizes(logs: &Arc<LogManager>, replicas: Vec<Arc<Replica>>) -> Vec<(Arc<Replica>, u64)> {
    let mut sized = Vec::new();
    let mut closed = Vec::new();
    for replica in replicas {
        match replica.open_view() {
            Some(view) => sized.push((replica, view.size())),
            None if replica.is_offline() => {}
            None => closed.push(replica),
        }
    }

    let at_rest = at_rest::read_all(logs, closed).await;
    sized.extend(at_rest.into_iter().map(|(replica, log)| (replica, log.size)));
    sized
}

/// The size and the free space of the volume; −1 if they are not known.
fn volume(dir: &Path) -> (i64, i64) {
    let bytes =
        |blocks: u64, size: u64| i64::try_from(blocks.saturating_mul(size)).unwrap_or(i64::MAX);
    match rustix::fs::statvfs(dir) {
        Ok(volume) => {
            (bytes(volume.f_blocks, volume.f_frsize), bytes(volume.f_bavail, volume.f_frsize))
        }
        Err(_) => (-1, -1),
    }
}

/// The absolute path without needless slashes, as Java gives it. Tools compare it with the paths that they are told.
fn java_path(path: &Path) -> String {
    vltava_config::paths::absolute(path).display().to_string()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn paths_are_reported_without_extra_slashes() {
        let told = ["/data/one", "/data//one/"].map(|path| java_path(Path::new(path)));
        assert_eq!(told, ["/data/one"; 2]);
    }
}
