//! Judges the log directories: their identity, their free space, the metadata log and the records.
//!
//! This is a part of the check before Vltava replaces Kafka on a node (`Way::In`), or the reverse.
//! A finding is an *obstacle* (something will not work), a *difference*, or *unchecked*. Its
//! arguments are a category, its subject, the cause, and the operator's next step.

use std::collections::{BTreeMap, BTreeSet};
use std::io::ErrorKind;

use super::super::Way;
use super::super::look::disks::{Dir, Volume};
use super::super::look::metadata::Stored;
use super::super::look::records::Records;
use super::super::report::{Findings, list_some};
use super::back;
use crate::command::{counted, list};
use crate::units::size;
use vltava_config::Config;
use vltava_log::room::RESERVE_MAX;
use vltava_protocol::error::Error;
use vltava_protocol::types::{NodeId, TopicPartition};

/// Free space below this counts as low: a busy node fills it within hours.
const FREE_BYTES_LOW: u64 = 1 << 30;
const AS_OWNER: &str = "run the check as root, or as the node's user";

/// Checks each of the node's directories, how they fit together, and the metadata log. `stored` is
/// the result of replaying that log.
pub(crate) fn judge(
    config: &Config,
    dirs: &[Dir],
    stored: &Result<Stored, Error>,
    way: Way,
    findings: &mut Findings,
) {
    for dir in dirs {
        check_dir(config, dir, findings);
        if let Some(volume) = dir.volume {
            check_free_space(dir, volume, findings);
        }
        if way != Way::In {
            back::check_dir(dir, findings);
        }
    }

    check_consistency(dirs, findings);
    // The future replicas of moves between this node's directories.
    let arriving: BTreeSet<_> = dirs.iter().flat_map(|dir| dir.arriving.iter().cloned()).collect();
    check_moves(config.node_id(), &arriving, findings);

    match stored {
        Err(Error::Io(error)) if error.kind() == ErrorKind::PermissionDenied => {
            findings.unchecked("metadata-log", "the metadata log", error, AS_OWNER);
        }
        Err(error) => {
            let next = "if it is damaged, let the node fetch it again from the other controllers; if it is of a release \
                 beyond 4.4, wait for a newer Vltava";
            findings.obstacle(
                "metadata-log",
                "the metadata log",
                format!("it cannot be replayed: {error}"),
                next,
            );
        }
        Ok(_) => {}
    }
}

/// Reports the replicas that a broker moves between its log directories.
pub(super) fn check_moves(
    id: NodeId,
    replicas: &BTreeSet<TopicPartition>,
    findings: &mut Findings,
) {
    if !replicas.is_empty() {
        let cause =
            format!("it is moving replicas between its log directories: {}", list_some(replicas));
        findings.obstacle(
            "move",
            format!("broker {id}"),
            cause,
            "wait until `vltava log-dirs` shows no future replica, or cancel the moves",
        );
    }
}

/// Checks that a directory can be read, is formatted for KRaft, and belongs to this node.
fn check_dir(config: &Config, dir: &Dir, findings: &mut Findings) {
    let place = dir.path.display();
    // A closed directory is one that this user may not read completely.
    if dir.is_closed {
        findings.unchecked("directory", &place, "this user may not read all of it", AS_OWNER);
    }
    if !dir.errors.is_empty() {
        findings.obstacle(
            "directory",
            &place,
            list_some(&dir.errors),
            "restore the files, or let the node replicate the partitions again under Kafka",
        );
    }

    let is_for_metadata = dir.path == config.metadata_log_dir();
    if dir.has_metadata_log && !is_for_metadata {
        let cause = format!(
            "it has the metadata log, which the settings expect in {}",
            config.metadata_log_dir().display()
        );
        findings.obstacle(
            "directory",
            &place,
            cause,
            "keep the order of log.dirs and the metadata.log.dir of the running node",
        );
    }

    let Some(properties) = &dir.properties else {
        // The directory is not formatted, unless it could not be read, which is reported above.
        if !dir.is_closed && dir.errors.is_empty() {
            let exists = dir.volume.is_some();
            let cause = if exists { "it has no meta.properties" } else { "it does not exist" };
            findings.obstacle("directory", &place, cause, "name the directories of the running node, and mount their disks; do not format them");
        }
        return;
    };
    if properties.node_id != Some(config.node_id()) {
        let owner = properties.node_id.map_or("no node".to_owned(), |id| format!("node {id}"));
        let cause = format!(
            "by its meta.properties it belongs to {owner}, and node.id is {}",
            config.node_id()
        );
        findings.obstacle(
            "node-id",
            &place,
            cause,
            "keep the node.id and the directories of the running node",
        );
    }

    // A directory migrated from ZooKeeper still has `meta.properties` version 0, but has a metadata log.
    let is_unmigrated = properties.version == 0 && is_for_metadata && !dir.has_metadata_log;
    if is_unmigrated || properties.cluster_id.is_none() {
        let cause = "it is from a broker with ZooKeeper, and has never been used in KRaft mode";
        findings.obstacle(
            "zookeeper",
            &place,
            cause,
            "migrate the cluster to KRaft with Kafka 3.9 first",
        );
    }
}

/// Reports a disk that is read-only or nearly full. Less free space than four times Vltava's
/// reserve file is an obstacle, and otherwise little free space is a difference.
fn check_free_space(dir: &Dir, volume: Volume, findings: &mut Findings) {
    let place = dir.path.display();
    let free = volume.free_bytes;
    let cause = format!("its disk has {} free, of {}", size(free), size(volume.bytes));
    if volume.is_read_only {
        findings.obstacle(
            "disk",
            place,
            "its file system is read-only here",
            "repair it, or mount it for writing",
        );
    } else if volume.bytes == 0 {
        // Nothing to check: some file systems report a size of 0.
    } else if free < 4 * RESERVE_MAX {
        let cause = format!(
            "{cause}: Vltava keeps up to {} of that in the file .reserve, and refuses writes when the rest is used",
            size(RESERVE_MAX)
        );
        findings.obstacle("disk", place, cause, "free up space");
    // Less than 2 % counts as low too.
    } else if free < FREE_BYTES_LOW || free < volume.bytes / 50 {
        findings.difference(
            "disk",
            place,
            format!("{cause}: when it is full, Vltava refuses writes and Kafka exits"),
            "free up space",
        );
    }
}

/// Checks a node's directories against each other: one cluster id, and no duplicate directory ids or partitions.
fn check_consistency(dirs: &[Dir], findings: &mut Findings) {
    let mut formatted = Vec::new();
    for dir in dirs {
        if let Some(properties) = &dir.properties {
            formatted.push((dir.path.display(), properties));
        }
    }

    // Compare each directory's cluster id with that of the first, and its own id with all before it.
    for (index, (place, properties)) in formatted.iter().enumerate() {
        let earlier = &formatted[..index];
        if let Some((first, first_properties)) = earlier.first()
            && let (Some(cluster_id), Some(first_id)) =
                (&properties.cluster_id, &first_properties.cluster_id)
            && cluster_id != first_id
        {
            let cause =
                format!("it belongs to the cluster {cluster_id}, and {first} to {first_id}");
            findings.obstacle(
                "cluster-id",
                place,
                cause,
                "leave out the directory of the other cluster",
            );
        }

        let id = properties.directory_id;
        if let Some((other, _)) =
            earlier.iter().find(|(_, other)| id.is_some() && other.directory_id == id)
        {
            findings.obstacle(
                "directory-id",
                place,
                format!("it has the same directory.id as {other}"),
                "leave out the copy, or the second path to the same directory",
            );
        }
    }

    check_duplicate_partitions(dirs, findings);
}

/// Reports the partitions that are in more than one of a node's directories.
fn check_duplicate_partitions(dirs: &[Dir], findings: &mut Findings) {
    let mut copies: BTreeMap<&TopicPartition, usize> = BTreeMap::new();
    for replica in dirs.iter().flat_map(|dir| &dir.replicas) {
        *copies.entry(&replica.at).or_default() += 1;
    }
    copies.retain(|_, count| *count > 1);
    if !copies.is_empty() {
        let cause =
            format!("these partitions are in more than one of them: {}", list_some(copies.keys()));
        let paths = list(dirs.iter().map(|dir| dir.path.display()));
        findings.obstacle(
            "directory",
            paths,
            cause,
            "move away the copies that the running node does not use",
        );
    }
}

/// Reports the segments that are damaged, that could not be read, or whose format is too old.
pub(crate) fn judge_records(records: &Records, way: Way, findings: &mut Findings) {
    let mut topics: BTreeMap<&str, Vec<_>> = BTreeMap::new();
    // Kafka still reads the old formats, so they matter only for a takeover.
    if way == Way::In {
        for (partition, path) in &records.old {
            topics.entry(&partition.topic).or_default().push(path.display());
        }
    }
    for (topic, paths) in topics {
        let cause = format!(
            "Vltava does not read records of format 0 or 1, from before Kafka 0.11. They are in {}: {}",
            counted(paths.len(), "segment"),
            list_some(paths)
        );
        let next = "let retention or `vltava delete-records` remove them, let Kafka 4 compact them, which rewrites them, or mirror the topic";
        findings.obstacle("old-format", format!("topic {topic}"), cause, next);
    }

    if !records.damaged.is_empty() {
        let place = counted(records.damaged.len(), "damaged segment");
        let next = "if other replicas are in sync, stop the node, remove the partition's directory, and let it copy them";
        findings.obstacle("damage", place, list_some(&records.damaged), next);
    }
    if !records.closed.is_empty() {
        let paths = list_some(records.closed.iter().map(|path| path.display()));
        findings.unchecked("records", paths, "this user may not read them", AS_OWNER);
    }
}
