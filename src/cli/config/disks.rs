//! Checks the log directories of a node, and the clock against the times of their files.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use super::Findings;
use super::host::{Host, Lack, Volume};
use vltava_config::Config;
use vltava_log::files::Files;
use vltava_log::files::disk::Disk;
use vltava_log::log_dir::LOCK;
use vltava_log::meta_properties::{META_PROPERTIES, MetaProperties};
use vltava_node::format::misread;
use vltava_protocol::advice::quoted;
use vltava_protocol::types::Millis;
use vltava_runtime::system::FileSystem;

/// The free space below which the check warns: a busy node fills this much within hours.
const FREE_BYTES_MIN: u64 = 1 << 30;
/// A system clock that shows a time before this date, 2025-01-01, is wrong.
const EARLIEST: Millis = 1_735_689_600_000;
/// Synchronised clocks differ by less than this.
const CLOCK_MARGIN_MS: Millis = 60_000;

/// Checks the log directories and the clock. Returns whether a node already runs with them.
pub(super) fn check(
    config: &Config,
    file: &str,
    machine: &dyn Host,
    findings: &mut Findings,
) -> bool {
    let directories = config.all_log_dirs();
    let mut formatted = Vec::new();
    let mut unformatted = Vec::new();
    for directory in &directories {
        match MetaProperties::read(&Disk, directory) {
            Ok(Some(properties)) => formatted.push((directory, properties)),
            Ok(None) => unformatted.push(directory),
            Err(error) => findings.error(
                format!("log.dirs: {error}"),
                "make the file readable for the node, or bring it back from a backup",
            ),
        }
    }
    check_identity(config, &formatted, findings);
    report_unformatted(config, file, &unformatted, !formatted.is_empty(), findings);

    let locked = directories.iter().find(|directory| machine.is_locked(&directory.join(LOCK)));
    if let Some(directory) = locked {
        findings.warning(
            format!(
                "log.dirs: a process uses {} already, so ports that are taken are not reported",
                directory.display()
            ),
            "stop that process before the start, unless it is the node that you are checking",
        );
    }

    check_volumes(&directories, machine, findings);
    check_clock(&formatted, machine, findings);
    locked.is_some()
}

/// Checks that all directories belong to this node, and to one cluster.
fn check_identity(
    config: &Config,
    formatted: &[(&PathBuf, MetaProperties)],
    findings: &mut Findings,
) {
    let id = config.node_id();
    for (directory, properties) in formatted {
        let shown = directory.display();
        if let Some(other) = properties.node_id.filter(|other| *other != id) {
            findings.error(
                format!("log.dirs: {shown} belongs to node {other}, and node.id is {id}"),
                "correct node.id, or name this node's own directory",
            );
        }

        let Some((first, first_properties)) = formatted.first() else { continue };
        if properties.cluster_id != first_properties.cluster_id {
            let first_cluster = first_properties.cluster_id.as_deref().unwrap_or_default();
            let cluster = properties.cluster_id.as_deref().unwrap_or_default();
            findings.error(
                format!(
                    "log.dirs: {shown} belongs to the cluster {cluster}, and {} to {first_cluster}",
                    first.display()
                ),
                "leave out the directory of the other cluster",
            );
        }
    }
}

/// Reports each directory in `unformatted`, which has no `meta.properties`, with the command that
/// formats it, unless the node formats it itself. `has_formatted_directory` says whether another
/// directory is formatted.
fn report_unformatted(
    config: &Config,
    file: &str,
    unformatted: &[&PathBuf],
    has_formatted_directory: bool,
    findings: &mut Findings,
) {
    for directory in unformatted {
        // Kafka reads the configuration file as Latin-1, and so garbles a name with other characters
        // than ASCII. If the data is in a directory of that garbled name, do not advise formatting.
        if let Some(advice) = misread::advice(&Disk, directory) {
            findings.error(format!("log.dirs: {} is not formatted", directory.display()), advice);
            continue;
        }
        if config.controller_quorum_auto_format_enable() {
            continue;
        }

        let what = if directory.exists() { "is not formatted" } else { "does not exist" };
        let file = quoted(file);
        let is_dynamic = config.is_controller() && config.controller_quorum_voters().is_empty();
        // The command differs for a further disk of a node, for a controller of a dynamic quorum, and
        // for any other new node.
        let format = if has_formatted_directory {
            format!(
                "vltava storage format -t CLUSTER_ID --ignore-formatted --no-initial-controllers -c {file}"
            )
        } else if is_dynamic {
            format!(
                "vltava storage format --standalone -t \"$(vltava storage random-uuid)\" -c {file}, or with \
                 --no-initial-controllers and the cluster's id if there are controllers already"
            )
        } else {
            format!(
                "vltava storage format -t CLUSTER_ID -c {file}, with the same id on all nodes (`vltava storage \
                 random-uuid` makes one)"
            )
        };
        // Advise mounting first: formatting the mount point of a missing disk would start a new,
        // empty cluster.
        let remedy = format!("mount its disk if it has one; if it is new: {format}");
        findings.error(format!("log.dirs: {} {what}", directory.display()), remedy);
    }
}

/// The directory itself, or the closest one above it that exists.
fn nearest_existing(directory: &Path) -> &Path {
    directory.ancestors().find(|path| path.exists()).unwrap_or(Path::new("."))
}

/// Checks that each directory can be written, has a disk of its own, and lies on a suitable file
/// system.
fn check_volumes(directories: &[PathBuf], machine: &dyn Host, findings: &mut Findings) {
    let mut devices: BTreeMap<u64, &PathBuf> = BTreeMap::new();
    for directory in directories {
        let shown = directory.display();
        // A directory that does not exist yet is judged by its nearest ancestor that does.
        let existing = nearest_existing(directory);
        if !existing.is_dir() {
            let remedy = "name a directory, or remove the file";
            findings.error(format!("log.dirs: {} is not a directory", existing.display()), remedy);
            continue;
        }
        if !machine.may_write(existing) {
            findings.error(
                format!("log.dirs: this user may not write to {}", existing.display()),
                format!("chown the directory to the user of the node: {shown}"),
            );
        }

        let Ok(volume) = machine.volume(existing) else { continue };
        if let Some(other) = devices.insert(volume.device, directory) {
            findings.warning(
                format!("log.dirs: {} and {shown} are on one disk", other.display()),
                "use one directory for each disk: two on one are neither faster nor safer",
            );
        }
        check_durability_and_space(directory, &volume, findings);

        // Try out the features that the node needs. An error is ignored: the trial fails in a directory
        // that is read-only or full, which was reported above.
        for lack in machine.try_volume(existing).unwrap_or_default() {
            let remedy =
                "use a local volume with ext4, XFS or btrfs, unless you can do without that";
            findings
                .warning(format!("log.dirs: the volume of {shown} {}", consequence(lack)), remedy);
        }
    }
}

const fn consequence(lack: Lack) -> &'static str {
    match lack {
        Lack::HardLinks => {
            "has no hard links, so `vltava undo` can bring back deleted topics, but no deleted records"
        }
        Lack::Case => {
            "ignores case, so of two topics whose names differ only by case the second stays offline"
        }
        Lack::RemovingOpenFiles => {
            "cannot remove a file that is open, so deleted records may free their room minutes later"
        }
    }
}

/// Warns if the volume of `directory` may lose its files or stall, or is nearly full.
fn check_durability_and_space(directory: &Path, volume: &Volume, findings: &mut Findings) {
    let shown = directory.display();
    let risk = match volume.kind {
        FileSystem::Memory => Some("is in memory, and is lost when the machine stops"),
        FileSystem::Container => Some("is in the container, and is lost with it"),
        FileSystem::Network => Some("is on a network file system, whose stalls stop this node"),
        FileSystem::Disk if directory.starts_with("/tmp") => {
            Some("is below /tmp, which systems clean up by themselves")
        }
        FileSystem::Disk => None,
    };
    if let Some(why) = risk {
        findings.warning(
            format!("log.dirs: {shown} {why}"),
            "keep records that matter on a local disk, or on a volume of the container",
        );
    }

    let free = volume.free_bytes;
    let total = volume.bytes;
    // Nearly full is below a fixed minimum, or below 5 %. Some file systems do not tell their size.
    if total > 0 && (free < FREE_BYTES_MIN || free < total / 20) {
        let free_mib = free >> 20;
        let total_mib = total >> 20;
        findings.warning(
            format!("log.dirs: the disk of {shown} is nearly full: {free_mib} of {total_mib} MiB are free"),
            "free up space, or set log.retention.bytes: writes are refused when it is full",
        );
    }
}

/// Checks that the system clock is plausible, is not behind the times of the node's own files, and is
/// synchronized.
fn check_clock(
    formatted: &[(&PathBuf, MetaProperties)],
    machine: &dyn Host,
    findings: &mut Findings,
) {
    const REMEDY: &str = "let the system set its clock (chrony, systemd-timesyncd): retention, sessions and \
                        certificates depend on it";
    let now = machine.now();

    let newest_file = formatted
        .iter()
        .flat_map(|(directory, _)| {
            [META_PROPERTIES, "recovery-point-offset-checkpoint", "replication-offset-checkpoint"]
                .map(|name| directory.join(name))
        })
        .filter_map(|path| Some((Disk.modified(&path).ok()?, path)))
        .max();

    if now < EARLIEST {
        findings.error("the clock is years behind", REMEDY);
    } else if let Some((written, path)) = newest_file
        && written > now + CLOCK_MARGIN_MS
    {
        let path = path.display();
        let seconds = (written - now) / 1000;
        findings
            .warning(format!("the clock is {seconds} s behind: {path} was written later"), REMEDY);
    } else if machine.is_clock_set() == Some(false) {
        findings.warning("the clock of this machine is not synchronized yet", REMEDY);
    }
}
