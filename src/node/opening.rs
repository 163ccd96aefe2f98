//! Opens the log directories when a node starts, and checks that they belong to it.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use crate::format::misread;
use crate::wiring;
use vltava_config::{Config, NO_MASTER_KEYS, SendMode, master_key};
use vltava_log::cache::Limits;
use vltava_log::encryption::{KeyFile, MasterKeys};
use vltava_log::files::{Files, lending};
use vltava_log::manager::LogManager;
use vltava_network::vault::{check_is_private, wait_for};
use vltava_protocol::error::Error;
use vltava_protocol::types::{METADATA_TOPIC, TopicPartition, Uuid};

/// The limits on open files of logs. Most of the process's descriptors are left to connections.
fn limits() -> Limits {
    let allowed = vltava_runtime::system::raise_open_files_limit();
    let usual = Limits::default();
    let files_max = usize::try_from(allowed / 4)
        .map_or(usual.files_max, |quarter| quarter.min(usual.files_max));
    Limits { files_max, ..usual }
}

/// The directories of `log.dirs`, and after them that of the metadata log if it has its own.
fn log_dirs(config: &Config) -> Vec<PathBuf> {
    let mut dirs = config.log_dirs();
    let metadata = config.metadata_log_dir();
    if !dirs.contains(&metadata) {
        dirs.push(metadata);
    }
    dirs
}

/// Opens the log directories and checks that they belong to this node. Returns them with the cluster's id and their own
/// ids.
pub(super) fn directories(
    config: &Config,
    files: Arc<dyn Files>,
) -> Result<(LogManager, String, Vec<Uuid>), Error> {
    let log_dirs = log_dirs(config);
    // Checked before the directories are created: an empty one would block the rename that the advice recommends.
    if let Some(advice) = log_dirs.iter().find_map(|dir| misread::advice(&*files, dir)) {
        return Err(Error::Config(advice));
    }

    check_voters(config, &*files)?;

    let is_disk = files.is_disk();
    let mut logs = LogManager::open(files, &log_dirs, limits())?;
    // Checked before `name_dirs` writes anything, and read again afterwards, when all directories
    // have ids.
    check_identity(config, &logs)?;
    logs.assign_directory_ids()?;
    let logs = logs.with_journals(config.log_journal_bytes().unsigned_abs().into());
    let (cluster_id, directory_ids) = check_identity(config, &logs)?;

    if is_disk && config.is_broker() {
        choose_how_to_send(config, &logs);
    }
    Ok((logs, cluster_id, directory_ids))
}

/// Fails if a controller's `controller.quorum.voters` has changed too much since its last run.
pub(super) fn check_voters(config: &Config, files: &dyn Files) -> Result<(), Error> {
    if !config.is_controller() {
        return Ok(());
    }
    let voters = config.controller_quorum_voters().iter().map(|voter| voter.id).collect();
    let former = config.controller_quorum_former_voters();
    vltava_raft::check_new_voters(files, &config.metadata_log_dir(), &voters, former)
}

/// Finds out for each directory of partitions whether its records can be sent without a copy, and
/// logs how they are sent. No log may be open yet.
fn choose_how_to_send(config: &Config, logs: &LogManager) {
    let mode = config.send_mode();
    let checks = match mode {
        SendMode::Checked | SendMode::Copied => "records are checked",
        SendMode::Unchecked => "records for consumers are not checked",
    };

    let partition_dirs = config.log_dirs();
    for dir in logs.dirs() {
        if dir.is_offline() || !partition_dirs.iter().any(|path| path == dir.path()) {
            continue;
        }

        let obstacle = match mode {
            SendMode::Copied => Some("fetch.send.mode is copied".to_owned()),
            SendMode::Checked | SendMode::Unchecked => {
                lending::enable(dir.path()).err().map(|error| error.to_string())
            }
        };
        let path = dir.path().display();
        match obstacle {
            None => tracing::info!(%path, "{checks}, and are sent from the page cache"),
            Some(reason) => tracing::info!(%path, %reason, "{checks}, and are sent as copies"),
        }
    }
}

/// The master keys for encrypted topics. A broker asks Vault once for the wrapped ones, and can start without them.
pub(super) fn master_keys(config: &Config) -> Result<MasterKeys, Error> {
    let path = Path::new(config.encryption_keys_location());
    if path.as_os_str().is_empty() {
        if config.is_broker() && master_key(config.log_encryption_key()).is_some() {
            return Err(Error::Config(NO_MASTER_KEYS.to_owned()));
        }
        return Ok(MasterKeys::default());
    }
    if log_dirs(config).iter().any(|dir| path.starts_with(dir)) {
        tracing::warn!(path = %path.display(), "the master keys are inside a log directory, so any copy of it contains them: move them elsewhere");
    }

    let keys = KeyFile::open(path)
        .map_err(|why| Error::Config(format!("encryption.keys.location: {why}")))?;
    let keys = MasterKeys::new(Arc::new(keys));
    let wrapped = keys.wrapped();
    if config.is_broker() && !wrapped.is_empty() {
        // A broker starts while Vault is away, but this mistake would never pass by itself.
        let variable = |name: &str| std::env::var(name).ok();
        if let Ok(vault) = vltava_config::vault::Settings::read(config.originals(), &variable) {
            check_is_private(&vault).map_err(Error::Config)?;
        }
        wait_for(wiring::master_keys::ask(config, &keys, &wrapped));
    }
    Ok(keys)
}

/// Returns the cluster's id and the ids of the directories, as `storage format` has written them.
/// Fails unless all working directories are formatted, for this node and for one cluster.
fn check_identity(config: &Config, logs: &LogManager) -> Result<(String, Vec<Uuid>), Error> {
    let mut cluster_id: Option<String> = None;
    let mut directory_ids = Vec::new();
    for dir in logs.dirs().iter().filter(|dir| !dir.is_offline()) {
        let path = dir.path().display();
        let metadata_dir = config.metadata_log_dir();
        let metadata_log = dir.path().join(TopicPartition::new(METADATA_TOPIC, 0).to_string());
        if dir.path() != metadata_dir && logs.files().list(&metadata_log).is_ok() {
            // Refuses to start: a new, empty metadata log in the configured directory would lose all topics.
            return Err(Error::Config(format!(
                "`{}` holds a metadata log, but this node keeps its metadata in {}.",
                metadata_log.display(),
                metadata_dir.display()
            )));
        }

        let Some(properties) = dir.properties() else {
            return Err(Error::Config(format!(
                "No `meta.properties` found in {path} (is its disk mounted? If it is new, run `vltava storage format`)"
            )));
        };
        let stored_node_id = properties.node_id.unwrap_or(vltava_protocol::types::NONE);
        let node_id = config.node_id();
        if stored_node_id != node_id {
            return Err(Error::Config(format!(
                "{path} belongs to node {stored_node_id}, and this is node {node_id}. Correct \
                 node.id or the directories"
            )));
        }

        let id = properties.cluster_id.clone().unwrap_or_default();
        match &cluster_id {
            Some(other) if *other != id => {
                return Err(Error::Config(format!(
                    "{path} belongs to cluster {id}, others to cluster {other}. All \
                     directories of a node must be of one cluster"
                )));
            }
            _ => cluster_id = Some(id),
        }

        // A directory without an id counts as zero, and several may be without one.
        let directory_id = properties.directory_id.unwrap_or(Uuid::ZERO);
        if directory_id != Uuid::ZERO && directory_ids.contains(&directory_id) {
            return Err(Error::Config(format!(
                "{path} has the same directory id {directory_id} as another log directory: is it a copy of that one, \
                 or a second path to it?"
            )));
        }
        directory_ids.push(directory_id);
    }

    let cluster_id =
        cluster_id.ok_or_else(|| Error::Config("there is no usable log directory".to_owned()))?;
    Ok((cluster_id, directory_ids))
}
